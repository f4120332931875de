//! Tests an object store that accepts no uploads until every log is full.
//!
//! Clients must get "storage full", and writes must resume once uploads succeed, despite restarts
//! and leader changes in between.

use machine::ids::Time;
use net::request::Status;
use sealed::Codec;
use shard::group::sealed_segments::History;
use shard::metrics::report::CoreReport;
use wal::device::memory::Crash;

use crate::sealed_segments::{TINY, whole_archived_log};
use crate::snapshots::{SMALL, numbers, payload};
use crate::tally::ADD;
use crate::vault::Vault;
use crate::world::{SECOND, WALL, World};

const ARCHIVED_LOG: History = History {
    codec: Codec::Plain,
    bytes_max: 300 << 10,
    ..TINY
};

struct Cut {
    world: World,
    vault: Vault,
    nodes: u32,
    sent: u32,
    acknowledged: Vec<u32>,
}

/// Returns the numbers of all upload attempts that a test can make, so that the store can fail all of them.
fn all_steps() -> Vec<u64> {
    (0..1_000_000).collect()
}

impl Cut {
    fn new(nodes: u32, vault: Vault) -> Self {
        let world = World::retention(nodes, 1, SMALL, Some(ARCHIVED_LOG), Some(vault.clone()));
        Self {
            world,
            vault,
            nodes,
            sent: 0,
            acknowledged: Vec::new(),
        }
    }

    /// Sends one write without retrying it, and returns its status if a reply arrives.
    fn write_once(&mut self) -> Option<Status> {
        let leader = self.world.elect();
        let body = payload(self.sent, 30_000);
        let id = self.world.request(leader, 0, ADD, &body, false);
        for _ in 0..40 {
            self.world.run_for(SECOND / 20);
            if self.world.reply(id).is_some() {
                break;
            }
        }
        let status = self.world.status(id);
        if status == Some(Status::Ok) {
            self.acknowledged.push(self.sent);
        }
        if status == Some(Status::StorageFull) {
            self.world.run_for(SECOND / 2);
        }
        // A refused payload is sent again. An unanswered one is not, because its outcome is
        // unknown.
        self.sent += u32::from(status != Some(Status::StorageFull));
        status
    }

    /// Sends writes until ten of them were refused with "storage full".
    fn fill(&mut self) {
        let mut refused = 0;
        while refused < 10 {
            refused += u32::from(self.write_once() == Some(Status::StorageFull));
            assert!(self.sent < 600, "the log holds no more than this");
        }
    }

    /// Checks that `count` more writes are acknowledged within `tries` attempts.
    fn goes_on(&mut self, count: usize, tries: usize) {
        let wanted = self.acknowledged.len() + count;
        for _ in 0..tries {
            if self.acknowledged.len() >= wanted {
                return;
            }
            self.write_once();
        }
        let counts = self.world.shard(1).seal_counts();
        panic!("{} of {wanted}: {counts:?}", self.acknowledged.len());
    }

    /// Checks that every acknowledged payload was applied, and that every node can read its entire
    /// archived log.
    fn ends_well(mut self) {
        let found = numbers(&self.world.settle(0));
        let is_there = |number: &u32| found.contains(number);
        assert!(self.acknowledged.iter().all(is_there), "{found:?}");
        // A node that has just fetched a snapshot needs up to two backfill intervals to fetch the
        // earlier entries.
        self.world.run_for(5 * SECOND);
        for node in 1..=self.nodes {
            assert!(found.starts_with(&whole_archived_log(&self.world, node, 0)));
        }
    }
}

#[test]
fn a_store_that_takes_one_file_in_five_is_enough() {
    let vault = Vault::default();
    let failing = all_steps().into_iter().filter(|step| step % 5 != 0);
    vault.fail(&failing.collect::<Vec<u64>>(), &[]);
    let mut cut = Cut::new(3, vault);
    cut.goes_on(100, 2_000);
    cut.ends_well();
}

#[test]
fn a_store_that_comes_and_goes_while_the_log_is_at_its_bound_is_enough() {
    let vault = Vault::default();
    vault.fail(&all_steps(), &[]);
    let mut cut = Cut::new(3, vault);
    cut.fill();
    for _ in 0..3 {
        cut.vault.fail(&[], &[]);
        cut.goes_on(5, 400);
        let steps = cut.vault.steps();
        cut.vault
            .fail(&(steps..steps + 1_000_000).collect::<Vec<u64>>(), &[]);
        cut.fill();
    }
    cut.vault.fail(&[], &[]);
    cut.goes_on(30, 1_000);
    cut.ends_well();
}

#[test]
fn leaders_that_change_while_nothing_leaves_change_nothing() {
    let vault = Vault::default();
    vault.fail(&all_steps(), &[]);
    let mut cut = Cut::new(3, vault);
    cut.fill();
    for round in 0..2 {
        let leader = cut.world.elect();
        cut.world.kill(leader, Crash::Seeded(round));
        cut.world.run_until(30 * SECOND, "another leader", |world| {
            world.leader(0).is_some_and(|other| other != leader)
        });
        assert_eq!(
            cut.write_once(),
            Some(Status::StorageFull),
            "it has no room either"
        );
        cut.world.start(leader);
        cut.world.run_for(3 * SECOND);
        cut.fill();
    }
    cut.vault.fail(&[], &[]);
    cut.goes_on(30, 1_000);
    cut.ends_well();
}

#[test]
fn a_restart_while_nothing_leaves_takes_nothing_more_and_loses_nothing() {
    for nodes in [1, 3] {
        let vault = Vault::default();
        vault.fail(&all_steps(), &[]);
        let mut cut = Cut::new(nodes, vault);
        cut.fill();
        for round in 0..2_u64 {
            for node in 1..=nodes {
                cut.world
                    .kill(node, Crash::Seeded(round * 7 + u64::from(node)));
            }
            cut.world.start_all();
            cut.fill();
        }
        cut.vault.fail(&[], &[]);
        cut.goes_on(30, 1_000);
        cut.ends_well();
    }
}

/// The leader is the only node that cannot reach the store. Writes are refused until another node leads, and then
/// continue.
#[test]
fn a_leader_that_reaches_the_store_goes_on_where_its_predecessor_did_not() {
    let vault = Vault::default();
    let mut cut = Cut::new(3, vault);
    let leader = cut.world.elect();
    cut.vault.cut(&[u64::from(leader)]);
    cut.fill();
    cut.world.kill(leader, Crash::Everything);
    cut.goes_on(40, 400);
    cut.world.start(leader);
    cut.goes_on(20, 400);
    cut.ends_well();
}

#[test]
fn followers_report_a_stall_while_their_leader_waits_for_the_store() {
    let stalls = |world: &World| {
        [1, 2, 3].map(|node| {
            let (mut report, now) = (CoreReport::default(), world.now());
            world.shard(node).report(&mut report, Time(now), WALL + now);
            report.groups[0].is_stalled
        })
    };
    let vault = Vault::default();
    vault.fail(&all_steps(), &[]);
    let mut cut = Cut::new(3, vault);
    cut.fill();
    cut.world.run_for(5 * SECOND);
    assert_eq!(stalls(&cut.world), [true; 3]);
    cut.vault.fail(&[], &[]);
    cut.goes_on(5, 400);
    cut.world.run_for(5 * SECOND);
    assert_eq!(stalls(&cut.world), [false; 3]);
}
