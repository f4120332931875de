//! Tests that a spare node takes part only once a configuration contains it, and that removed nodes
//! do no harm.

use machine::ids::NodeId;
use net::transport::{Event, Remote, Transport};
use raft::change::Change;
use raft::effects::Role;
use raft::raft::Raft;
use raft::target::{Sizes, Target};
use shard::setup::RetentionOptions;
use shard::shard::NodeSplits;
use shard::shard::orders::{CORE, ORDER, order_body};
use wal::device::memory::Crash;

use crate::disks;
use crate::snapshots::{SMALL, numbers, payload};
use crate::tally::{ADD, SITES, Tally};
use crate::world::{ELECTION_NS, SECOND, World, WorldOptions};

const BYTES: usize = 9_000;

fn raft(world: &World, node: u32) -> &Raft {
    &world.shard(node).replicas()[0].raft
}

/// Waits until one of these nodes leads, and returns it.
fn leader(world: &mut World, nodes: &[u32]) -> u32 {
    let leads = |world: &World| {
        let leads = |node: &&u32| world.is_up(**node) && raft(world, **node).role() == Role::Leader;
        nodes.iter().find(leads).copied()
    };
    world.run_until(20 * SECOND, "somebody leads", |world| {
        leads(world).is_some()
    });
    leads(world).expect("just seen")
}

/// Adds the payloads with these numbers through the leader, and repeats each request until it is
/// acknowledged.
fn add(world: &mut World, nodes: &[u32], numbers: std::ops::Range<u32>) {
    for number in numbers {
        let is_added = (0..50).any(|_| {
            let node = leader(world, nodes);
            let id = world.request(node, 0, ADD, &payload(number, BYTES), false);
            world.run_for(ELECTION_NS);
            let reply = world.reply(id);
            reply.is_some_and(|(head, _)| head.status == net::request::Status::Ok)
        });
        assert!(is_added, "no acknowledgement in fifty tries");
    }
}

/// Requests a membership change until the leader accepts it, and waits until the final
/// configuration is committed.
fn change(world: &mut World, nodes: &[u32], changes: &[Change]) {
    let is_granted = (0..50).any(|_| {
        let node = leader(world, nodes);
        let is_granted = world.change(node, 0, changes.to_vec());
        world.run_for(ELECTION_NS);
        is_granted
    });
    assert!(is_granted, "no change in fifty tries");
    let node = leader(world, nodes);
    world.run_until(20 * SECOND, "the configuration is alone", |world| {
        let raft = raft(world, node);
        !raft.membership().is_joint() && raft.commit() >= raft.membership_index()
    });
}

/// Waits until these nodes have applied the payloads with the numbers `0..end`.
fn settled(world: &mut World, nodes: &[u32], end: u32) {
    world.run_until(60 * SECOND, "replicas agree", |world| {
        let is_whole = |node: &u32| world.payloads(*node, 0).len() >= end as usize;
        nodes.iter().all(is_whole)
    });
    for node in nodes {
        let found = numbers(&world.payloads(*node, 0));
        assert_eq!(found, (0..end).collect::<Vec<_>>(), "node {node}");
    }
}

#[test]
fn a_spare_node_takes_the_place_of_a_founder_that_comes_back_in_vain() {
    let terms = WorldOptions { spares: 1, ..SMALL };
    let mut world = World::with(4, 1, terms);
    add(&mut world, &[1, 2, 3], 0..60);
    let spare = raft(&world, 4);
    assert!(!spare.membership().is_voter(NodeId(4)));
    assert_eq!((spare.last_index().0, spare.role()), (0, Role::Follower));

    change(&mut world, &[1, 2, 3], &[Change::learner(NodeId(4))]);
    settled(&mut world, &[1, 2, 3, 4], 60);
    let gone = leader(&mut world, &[1, 2, 3]) % 3 + 1;
    let exchange = [
        Change::voter(NodeId(4)),
        Change::Remove { node: NodeId(gone) },
    ];
    change(&mut world, &[1, 2, 3], &exchange);
    world.kill(gone, Crash::Everything);
    let left: Vec<u32> = (1..=4).filter(|node| *node != gone).collect();
    add(&mut world, &left, 60..120);
    settled(&mut world, &left, 120);

    // The removed node restarts believing that it is still a voter, and must not disturb the
    // others.
    let term = raft(&world, left[0]).term();
    world.start(gone);
    world.run_for(20 * ELECTION_NS);
    assert_ne!(raft(&world, gone).role(), Role::Leader);
    assert_eq!(raft(&world, left[0]).term(), term, "nobody is disturbed");
    let node = leader(&mut world, &left);
    let back = vec![Change::learner(NodeId(gone))];
    assert!(!world.change(node, 0, back), "its id is spent");

    // The node that joined still knows after a restart that it is a voter.
    world.restart(4, Crash::Everything);
    assert!(raft(&world, 4).membership().is_voter(NodeId(4)));
    add(&mut world, &left, 120..130);
    settled(&mut world, &left, 130);
}

#[test]
fn a_group_moves_to_nodes_that_never_had_it() {
    let retention = RetentionOptions {
        log_bytes: 0,
        ..SMALL.retention
    };
    let terms = WorldOptions {
        spares: 3,
        retention,
        ..SMALL
    };
    let mut world = World::with(6, 1, terms);
    let (old, new) = ([1, 2, 3], [4, 5, 6]);
    add(&mut world, &old, 0..120);
    let learn = new.map(|node| Change::learner(NodeId(node)));
    change(&mut world, &old, &learn);
    settled(&mut world, &new, 120);
    let votes = new.map(|node| Change::voter(NodeId(node)));
    let gone = old.map(|node| Change::Remove { node: NodeId(node) });
    let node = leader(&mut world, &old);
    assert!(world.change(node, 0, [votes, gone].concat()));
    add(&mut world, &new, 120..130);
    old.iter()
        .for_each(|node| world.kill(*node, Crash::Everything));
    add(&mut world, &new, 130..140);
    settled(&mut world, &new, 140);
    // The removed nodes together form a quorum of their old configuration, but must still elect no
    // leader.
    old.iter().for_each(|node| world.start(*node));
    world.run_for(20 * ELECTION_NS);
    let leads = |node: &u32| raft(&world, *node).role() == Role::Leader;
    assert!(!old.iter().any(leads));
    add(&mut world, &new, 140..150);
    settled(&mut world, &new, 150);
}

/// Returns three founders and this many spare nodes, none of which takes snapshots.
fn with_spares(spares: usize) -> World {
    let terms = WorldOptions {
        spares,
        ..WorldOptions::default()
    };
    World::with(3 + spares as u32, 1, terms)
}

fn address(node: u32) -> (NodeId, String) {
    (NodeId(node), format!("db{node}.invalid:4000"))
}

/// Tells the leader among the founding nodes to make these nodes the voters, and passes it their addresses.
fn order_voters(world: &mut World, voters: &[u32]) {
    let target = Target {
        number: 1,
        level: machine::levels::LEVEL_MIN,
        voters: voters.iter().copied().map(NodeId).collect(),
        addresses: voters.iter().copied().map(address).collect(),
        ..Target::default()
    };
    let node = leader(world, &[1, 2, 3]);
    world.request(node, CORE, ORDER, &order_body(1, &target), false);
}

/// Two simulated clusters stand for two cores of the same nodes. Only the two cores of node 1 share their knowledge of
/// removed nodes.
#[test]
fn a_core_refuses_a_node_only_after_the_other_cores_have_removed_it_too() {
    let (mut cores, shared) = ([0, 0].map(with_spares), NodeSplits::default());
    for core in &mut cores {
        let make = |_| Tally::boxed(0);
        core.shard_mut(1).make_machines_with(make, shared.clone());
        core.run_for(SECOND);
    }
    let remove = |core: &mut World| {
        order_voters(core, &[1, 2]);
        core.run_until(10 * SECOND, "node 2 refuses node 3", |core| {
            !core.wire.are_connected(2, 3)
        });
        core.run_for(SECOND);
    };
    remove(&mut cores[0]);
    assert!(cores[0].wire.are_connected(1, 3));
    remove(&mut cores[1]);
    cores[0].run_until(SECOND, "node 1 refuses node 3", |core| {
        !core.wire.are_connected(1, 3)
    });
}

/// The founders are gone, so the new voters can fetch their lost entries only from each other.
#[test]
fn new_voters_know_each_others_addresses_although_they_lost_an_earlier_entry() {
    let (mut world, new) = (with_spares(3), [4, 5, 6]);
    world.run_for(3 * SECOND);
    for number in 0..3 {
        let node = leader(&mut world, &[1, 2, 3]);
        let id = world.request(node, 0, ADD, &disks::payload(number), false);
        world.await_reply(SECOND, id);
    }
    order_voters(&mut world, &new);
    leader(&mut world, &new);
    world.run_for(SECOND);
    world.kill_all(Crash::Everything);
    for (node, number) in new.into_iter().zip(0..) {
        let (slot, at) = disks::locate(&world, node, number);
        world.disks[node as usize - 1].flip(slot, at as u64 + 7, 1);
        // Each node runs alone, so it can learn the addresses only from its own log.
        world.start(node);
        world.run_for(ELECTION_NS);
        let target = raft(&world, node).membership().target();
        assert_eq!(target, None, "the configuration is after the loss");
        let known = world.shard_mut(node).take_nodes().unwrap_or_default();
        let knows_all = new.iter().all(|other| known.contains(&address(*other)));
        assert!(knows_all, "node {node} knows {known:?}");
        world.kill(node, Crash::Everything);
    }
}

/// A voter that loses power before it has recorded that its log is complete may count as having lost
/// its disk.
#[test]
fn a_joining_node_becomes_a_voter_only_after_it_has_recorded_that_its_log_is_complete() {
    let mut world = with_spares(1);
    world.kill(4, Crash::Everything);
    world.replace_disk(4);
    world.run_for(3 * SECOND);
    order_voters(&mut world, &[1, 2, 3, 4]);
    world.run_for(SECOND);
    // The log is short, so the node catches up long before it records that its log is complete.
    world.start(4);
    world.run_until(10 * SECOND, "node 4 is a voter", |world| {
        (1..=3).any(|node| raft(world, node).membership().is_voter(NodeId(4)))
    });
    assert!(world.shard(4).remembers_all());
}

/// A node with a new disk does not know the voters that joined later. On a long link, their first
/// heartbeat arrives several heartbeat intervals after the connection has opened.
#[test]
fn an_unknown_node_has_an_election_timeout_to_send_its_first_heartbeat() {
    let mut world = World::new(3, 1);
    world.elect();
    let [stranger, called] = [9, 3].map(|node| {
        let incarnation = 1;
        (node, Remote::Peer { node, incarnation })
    });
    world.wire.connect(stranger, called);
    let mut is_closed_after = |nanos| {
        world.run_for(nanos);
        let mut events = Vec::new();
        world.wire.end(9).poll(&mut events);
        events.iter().any(|event| matches!(event, Event::Closed(_)))
    };
    assert!(!is_closed_after(ELECTION_NS * 5 / 6), "it may be far away");
    assert!(is_closed_after(ELECTION_NS), "it has stayed silent");
}

/// Returns five nodes with automatic quorums. Node 1 leads, and the last three nodes have this extra network latency.
fn automatic(sites: [&str; 5], remoteness_ns: u64) -> World {
    let mut world = World::new(5, 1);
    world.set_sites(&sites);
    let remoteness = [2_000_000, remoteness_ns, remoteness_ns, remoteness_ns];
    world
        .wire
        .0
        .borrow_mut()
        .remoteness
        .extend((2..).zip(remoteness));
    world.run_for(3 * SECOND);
    let target = Target {
        number: 1,
        level: machine::levels::LEVEL_MIN,
        voters: (1..=5).map(NodeId).collect(),
        sizes: Sizes::Auto,
        ..Target::default()
    };
    world.request(1, CORE, ORDER, &order_body(1, &target), false);
    world
}

/// Returns the sizes of the election quorum and of the commit quorum after this time.
fn sizes_after(world: &mut World, seconds: u64) -> (usize, usize) {
    world.run_for(seconds * SECOND);
    let quorum = raft(world, 1).membership().quorum();
    (quorum.election(), quorum.commit())
}

const APART: [&str; 5] = ["a", "b", "c", "d", "e"];

#[test]
fn automatic_quorums_shrink_after_a_quiet_minute_and_grow_when_a_voter_fails() {
    let mut world = automatic(APART, 5_000_000);
    assert_eq!(sizes_after(&mut world, 50), (3, 3));
    assert_eq!(sizes_after(&mut world, 15), (4, 2));
    world.kill(2, Crash::Everything);
    assert_eq!(sizes_after(&mut world, 1), (3, 3));
}

#[test]
fn automatic_quorums_are_smaller_only_while_that_is_faster() {
    let mut world = automatic(APART, 2_000_000);
    assert_eq!(sizes_after(&mut world, 65), (3, 3));
    world.wire.0.borrow_mut().remoteness.insert(2, 1_000_000);
    assert_eq!(sizes_after(&mut world, 5), (4, 2));
    world.wire.0.borrow_mut().remoteness.insert(2, 2_000_000);
    assert_eq!(sizes_after(&mut world, 5), (3, 3));
}

#[test]
fn automatic_quorums_survive_the_loss_of_a_site_and_obey_the_rules() {
    let sizes = |sites| sizes_after(&mut automatic(sites, 5_000_000), 65);
    assert_eq!(sizes(["a", "b", "c", "d", "d"]), (3, 3));
    assert_eq!(sizes([""; 5]), (4, 2), "the round trips show five sites");
    SITES.set(1);
    assert_eq!(sizes(APART), (4, 2));
    assert_eq!(sizes([""; 5]), (3, 3), "rules count only named sites");
    assert_eq!(sizes(["a", "b", "c", "d", "abroad"]), (3, 3));
}
