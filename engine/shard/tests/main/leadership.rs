//! Tests that a node hands over its leaderships when it is unhealthy or stopping.

use machine::ids::{GroupId, NodeId};
use net::request::Status;
use raft::effects::Role;
use wal::device::memory::Crash;

use shard::metrics::notice::Notice;

use crate::tally::{ADD, SITES, Tally};
use crate::world::{ELECTION_NS, SECOND, World};

/// Returns a cluster of three nodes in which node 1, the preferred leader, leads.
pub(crate) fn led_by_the_first() -> World {
    let mut world = World::new(3, 1);
    world.elect();
    world.run_for(3 * SECOND);
    assert_eq!(world.leader(0), Some(1), "the layout's choice");
    world
}

pub(crate) fn transfers(world: &World) -> u64 {
    let counts = (1..=3).map(|node| world.shard(node).counts().transfers);
    counts.sum()
}

/// Checks that another node takes over soon and keeps leading for a minute, while `strain` is run
/// once per second.
fn check_that_another_leads_and_stays(world: &mut World, mut strain: impl FnMut(&mut World)) {
    let from = world.now();
    while world.leader(0).is_none_or(|leader| leader == 1) {
        assert!(world.now() < from + 8 * SECOND, "it holds on");
        strain(world);
    }
    let (leader, moved) = (world.leader(0), transfers(world));
    for _ in 0..60 {
        strain(world);
        assert_eq!(world.leader(0), leader, "it stays where it is well");
    }
    assert_eq!(transfers(world), moved);
}

/// Runs for one second, in which a client sends ten writes to the leader.
fn a_second_of_writes(world: &mut World) {
    for _ in 0..10 {
        if let Some(leader) = world.leader(0) {
            world.request(leader, 0, ADD, b"x", false);
        }
        world.run_for(SECOND / 10);
    }
}

#[test]
fn a_leader_that_hardly_gets_its_processor_gives_way_and_gets_nothing_back_at_once() {
    let mut world = led_by_the_first();
    world.starved.insert(1);
    check_that_another_leads_and_stays(&mut world, a_second_of_writes);
    // Without a leader's load the node seems healthy at once, but must not get the leadership back
    // yet.
    world.starved.clear();
    world.run_for(60 * SECOND);
    assert_ne!(world.leader(0), Some(1));
    world.run_for(600 * SECOND);
    assert_eq!(world.leader(0), Some(1), "what it gave up is long ago");
}

#[test]
fn a_leader_whose_disk_is_slow_gives_way() {
    let mut world = led_by_the_first();
    world.disks[0].set_latency_ns(150_000_000, 200_000_000);
    check_that_another_leads_and_stays(&mut world, a_second_of_writes);
}

#[test]
fn a_disk_that_stalls_is_in_the_log_and_in_the_status() {
    let mut world = led_by_the_first();
    world.disks[0].set_latency_ns(5 * SECOND, 5 * SECOND);
    world.request(1, 0, crate::tally::ADD, b"slow", false);
    world.run_for(SECOND);
    let mut report = shard::metrics::report::CoreReport::default();
    let now = machine::ids::Time(world.now());
    world.shard(1).report(&mut report, now, 100 * SECOND);
    let slow = report.troubles.iter().find(|it| it.what == "disk_slow");
    assert!(slow.expect("it says so").since_ns.is_some());
    let mut is_reported = false;
    (world.shard_mut(1))
        .take_notices(|notice| is_reported |= matches!(notice, Notice::DiskStalls(_)));
    assert!(is_reported);
}

#[test]
fn a_leader_whose_links_fail_each_second_gives_way() {
    let mut world = led_by_the_first();
    check_that_another_leads_and_stays(&mut world, |world| {
        world.disconnect(1);
        world.run_for(ELECTION_NS * 3 / 4);
        world.reconnect(1);
        world.run_for(SECOND - ELECTION_NS * 3 / 4);
    });
}

#[test]
fn where_all_are_slow_alike_nothing_moves() {
    let mut world = led_by_the_first();
    let before = transfers(&world);
    world.starved.extend([1, 2, 3]);
    for _ in 0..30 {
        a_second_of_writes(&mut world);
    }
    assert_eq!((world.leader(0), transfers(&world)), (Some(1), before));
}

#[test]
fn a_pause_moves_nobody() {
    let mut world = led_by_the_first();
    let before = transfers(&world);
    for _ in 0..10 {
        world.disks[0].set_latency_ns(200_000_000, 200_000_000);
        world.run_for(SECOND / 5);
        world.disks[0].set_latency_ns(50_000, 150_000);
        a_second_of_writes(&mut world);
        a_second_of_writes(&mut world);
    }
    assert_eq!((world.leader(0), transfers(&world)), (Some(1), before));
}

#[test]
fn a_leader_that_stops_hands_over_first_and_clients_hardly_notice() {
    let mut world = led_by_the_first();
    let (mut answered_at, mut longest, mut target) = (world.now(), 0, 1);
    let mut is_stopping = false;
    while !is_stopping || world.is_up(1) || world.payloads(2, 0).len() < 500 {
        assert!(world.now() < answered_at + SECOND, "nobody answers");
        // Act as a client that sends each request to the node that was last named as the leader.
        let id = world.request(target, 0, ADD, b"x", false);
        world.run_until(SECOND, "an answer", |world| {
            world.reply(id).is_some() || !world.is_up(target)
        });
        match world.reply(id).map(|(head, _)| *head) {
            Some(head) if head.status == Status::Ok => {
                longest = longest.max(world.now() - answered_at);
                answered_at = world.now();
            }
            Some(head) if head.leader != 0 => target = head.leader,
            _ => target = target % 3 + 1,
        }
        if !is_stopping && world.payloads(2, 0).len() > 50 {
            is_stopping = true;
            world.stop(1);
        }
    }
    assert!(longest < SECOND / 10, "{longest} ns without an answer");
}

#[test]
fn a_stop_waits_for_nobody_who_cannot_take_over() {
    // The cases are a single node, a node that is cut off from the others, and all three nodes
    // stopping at once.
    let mut alone = World::new(1, 1);
    alone.elect();
    alone.stop(1);
    alone.run_until(ELECTION_NS / 10, "it ends", |world| !world.is_up(1));
    let mut cut_off = led_by_the_first();
    cut_off.wire.cut(1, 2);
    cut_off.wire.cut(1, 3);
    cut_off.stop(1);
    cut_off.run_until(3 * ELECTION_NS, "it ends", |world| !world.is_up(1));
    let mut all = led_by_the_first();
    (1..=3).for_each(|node| all.stop(node));
    all.run_until(3 * ELECTION_NS, "all end", |world| {
        (1..=3).all(|node| !world.is_up(node))
    });
}

#[test]
fn election_timeouts_grow_with_round_trips_and_return_to_the_configured_one() {
    let mut world = World::new(3, 1);
    for (one_way, times) in [(0, 1), (44_000_000, 3), (0, 1)] {
        world.wire.0.borrow_mut().distance = one_way;
        world.run_for(6 * SECOND);
        let timeout = world.shard(2).replicas()[0].raft.config().election_timeout;
        assert_eq!(timeout, times * ELECTION_NS);
    }
}

#[test]
fn a_leader_whose_process_died_is_replaced_before_the_election_timeout() {
    let mut world = led_by_the_first();
    world.kill(1, Crash::Everything);
    world.run_until(ELECTION_NS / 2, "another node leads", |world| {
        world.leader(0).is_some()
    });
}

#[test]
fn a_follower_whose_connections_end_deposes_nobody() {
    let mut world = led_by_the_first();
    let term = |world: &World| world.shard(1).replicas()[0].raft.term();
    let before = term(&world);
    for away in [0, ELECTION_NS / 4, 2 * ELECTION_NS] {
        world.disconnect(2);
        world.run_for(away);
        world.reconnect(2);
        world.run_for(3 * ELECTION_NS);
        assert_eq!((world.leader(0), term(&world)), (Some(1), before));
    }
}

/// Returns the node that leads with the newest term, whatever the others believe.
fn newest_leader(world: &World) -> Option<u32> {
    let raft = |node: &u32| &world.shard(*node).replicas()[0].raft;
    let leaders = (1..=3).filter(|node| world.is_up(*node) && raft(node).role() == Role::Leader);
    leaders.max_by_key(|node| raft(node).term())
}

/// Returns the successor of the leader, node 1, in two cases: after node 1 was killed, and after it was cut off.
fn successors(sites: [&str; 3]) -> [u32; 2] {
    [true, false].map(|is_killed| {
        let mut world = World::new(3, 1);
        world.set_sites(&sites);
        world.run_for(3 * SECOND);
        // Use `newest_leader`, because a node at a forbidden site gets no entries and so never learns who leads.
        assert_eq!(newest_leader(&world), Some(1));
        match is_killed {
            true => world.kill(1, Crash::Everything),
            false => (2..=3).for_each(|other| world.wire.cut(1, other)),
        }
        world.run_until(2 * ELECTION_NS, "another node leads", |world| {
            newest_leader(world) > Some(1)
        });
        newest_leader(&world).expect("just seen")
    })
}

#[test]
fn the_successor_is_at_another_site_and_at_a_permitted_one() {
    assert_eq!(successors(["a", "b", "c"]), [2, 2]);
    assert_eq!(successors(["a", "a", "c"]), [3, 3]);
    SITES.set(1);
    assert_eq!(successors(["a", "abroad", "a"]), [3, 3]);
}

#[test]
fn a_leader_that_hears_fewer_sites_than_a_rule_demands_gives_way_to_one_that_hears_enough() {
    SITES.set(3);
    let mut world = World::new(3, 1);
    world.set_sites(&["a", "b", "c"]);
    world.run_for(3 * SECOND);
    let before = transfers(&world);
    (1..=2).for_each(|other| world.wire.cut(3, other));
    world.run_for(10 * SECOND);
    assert_eq!(
        (newest_leader(&world), transfers(&world)),
        (Some(1), before),
        "nobody hears enough"
    );
    world.wire.heal(3, 2);
    world.reconnect(3);
    world.run_for(60 * SECOND);
    assert_eq!(
        (newest_leader(&world), transfers(&world)),
        (Some(2), before + 1)
    );
}

#[test]
fn a_new_leader_encrypts_nothing_until_it_has_applied_an_entry_of_its_term() {
    let mut world = led_by_the_first();
    world.kill(1, Crash::Everything);
    let leads = |world: &World, node| world.shard(node).leader_of(GroupId(0)) == Some(NodeId(node));
    world.run_until(10 * SECOND, "an election", |world| {
        leads(world, 2) || leads(world, 3)
    });
    let (leader, voter) = if leads(&world, 2) { (2, 3) } else { (3, 2) };
    world.kill(voter, Crash::Everything);
    let id = world.request(leader, 0, ADD, b"personal", false);
    assert_eq!(world.await_reply(SECOND, id).0.status, Status::Busy);
    world.start(1);
    world.start(voter);
    world.add(0, b"personal");
    assert_eq!(world.settle(0), [b"PERSONAL"]);
}

#[test]
fn a_leader_encrypts_no_repetition_of_a_request_that_it_has_not_applied() {
    let mut world = led_by_the_first();
    let id = world.request(1, 0, ADD, b"personal", false);
    world.next_id -= 1;
    world.request(1, 0, ADD, b"personal", false);
    assert_eq!(world.await_reply(SECOND, id).0.status, Status::Busy);
    world.run_for(SECOND);
    assert_eq!(world.settle(0), [b"PERSONAL"]);
}

#[test]
fn a_state_machine_with_secrets_renews_them_twice_an_hour() {
    let mut world = World::new(1, 1);
    world.elect();
    world.run_for(3 * SECOND);
    world.add(0, b"personal");
    let renewals = [29, 2].map(|minutes| {
        world.run_for(minutes * 60 * SECOND);
        world.add(0, b"personal");
        Tally::of(&*world.shard(1).replicas()[0].machine).renewals
    });
    assert_eq!(renewals, [0, 1]);
}
