//! Tests that a new cluster starts only once all its initial nodes agree, and that nodes with different founding ids
//! never work together.

use machine::ids::GroupId;
use machine::levels::{LEVEL_MAX, LEVEL_MIN};
use shard::founding::{FoundingRecord, NodeFounding, StoredHistory};
use wal::device::memory::Crash;

use crate::accepted_loss::troubles;
use crate::world::{SECOND, World, WorldOptions};

fn has_trouble(world: &World, node: u32, what: &str) -> bool {
    troubles(world, node).iter().any(|one| one == what)
}

fn has_no_leader(world: &World, nodes: &[u32]) -> bool {
    (nodes.iter()).all(|node| world.shard(*node).leader_of(GroupId(0)).is_none())
}

fn ids(world: &World) -> Vec<u64> {
    world.foundings.iter().map(NodeFounding::id).collect()
}

#[test]
fn a_founding_waits_for_all_founders_and_begins_at_the_newest_level() {
    for late in 1..=3 {
        let mut world = World::new(3, 1);
        world.kill(late, Crash::Everything);
        world.run_for(10 * SECOND);
        let others = [1 + late % 3, 1 + (late + 1) % 3];
        assert!(has_no_leader(&world, &others) && has_trouble(&world, others[0], "not_founded"));
        world.start(late);
        world.add(0, b"first");
        assert!(ids(&world)[0] != 0 && ids(&world) == [ids(&world)[0]; 3]);
        world.settle(0);
        assert_eq!(world.shard(late).replicas()[0].level, LEVEL_MAX);
    }
}

#[test]
fn a_founder_with_a_replaced_disk_consents_and_gets_the_ledger_from_the_others() {
    for replaced in 1..=3 {
        let mut world = World::new(3, 1);
        world.kill(replaced, Crash::Everything);
        world.rejoining = Some(replaced);
        world.start(replaced);
        world.add(0, b"first");
        assert_eq!(world.settle(0).len(), 1);
        assert!(ids(&world)[0] != 0 && ids(&world) == [ids(&world)[0]; 3]);
    }
}

#[test]
fn a_replaced_disk_without_a_source_reports_the_history_in_its_store() {
    let mut world = World::new(1, 1);
    world.kill_all(Crash::Everything);
    world.foundings[0].set_stored_history(StoredHistory::Present);
    world.rejoining = Some(1);
    world.start(1);
    world.run_for(5 * SECOND);
    assert!(has_trouble(&world, 1, "not_founded"));
}

#[test]
fn a_folder_with_data_that_has_lost_its_id_takes_none_from_a_new_cluster() {
    let mut world = World::new(3, 1);
    world.add(0, b"whose?");
    world.settle(0);
    world.run_for(SECOND);
    world.kill(3, Crash::Everything);
    world.foundings[2] = NodeFounding::default();
    world.start(3);
    world.run_for(2 * SECOND);
    assert!(ids(&world)[2] == 0 && has_trouble(&world, 3, "other_cluster"));
    // The nodes disconnect each other repeatedly, with valid frames still on their way.
    world.run_for(20 * SECOND);
    assert!((1..=3).all(|node| world.shard(node).counts().malformed == 0));
}

/// Nodes on new disks never start an empty cluster in place of a ledger that another founding node still has.
#[test]
fn two_new_disks_found_nothing_whenever_the_survivor_returns() {
    for away_ns in [0, SECOND / 1_000, 10 * SECOND] {
        let mut world = World::new(3, 1);
        world.add(0, b"paid");
        world.settle(0);
        world.run_for(SECOND);
        let id = ids(&world)[2];
        world.kill_all(Crash::Everything);
        for node in [1, 2] {
            world.replace_disk(node);
            world.start(node);
        }
        world.run_for(away_ns);
        world.start(3);
        world.run_for(10 * SECOND);
        assert!(has_no_leader(&world, &[1, 2, 3]));
        assert_eq!(ids(&world), [id; 3]);
    }
}

#[test]
fn a_founder_begins_only_once_its_store_has_shown_no_history() {
    for nodes in [1, 3] {
        let mut world = World::new(nodes, 1);
        world.kill_all(Crash::Everything);
        let last = world.foundings[nodes as usize - 1].clone();
        last.set_stored_history(StoredHistory::Unknown);
        world.start_all();
        for stored_history in [StoredHistory::Unknown, StoredHistory::Present] {
            last.set_stored_history(stored_history);
            world.run_for(5 * SECOND);
            assert!(has_no_leader(&world, &[1]) && has_trouble(&world, nodes, "not_founded"));
        }
        last.set_stored_history(StoredHistory::Absent);
        world.add(0, b"first");
    }
}

/// Two separately founded clusters never mix, even under the same cluster number.
#[test]
fn a_node_of_another_founding_gets_no_entry_and_gives_no_vote() {
    let mut world = World::new(3, 1);
    world.add(0, b"common");
    world.settle(0);
    let log = world.shard(3).log_of(GroupId(0));
    world.kill(3, Crash::Everything);
    let mut record = world.foundings[2].record();
    record.id += 1;
    world.foundings[2] = NodeFounding::new(Some(record), 0, None);
    world.start(3);
    world.run_for(2 * SECOND);
    assert!((1..=3).all(|node| has_trouble(&world, node, "other_cluster")));
    let leader = world
        .shard(1)
        .leader_of(GroupId(0))
        .expect("two of three")
        .0;
    let id = world.request(leader, 0, crate::tally::ADD, b"ours", false);
    world.await_reply(SECOND, id);
    world.kill(leader, Crash::Everything);
    world.reconnect(3);
    world.run_for(5 * SECOND);
    assert!(has_no_leader(&world, &[3 - leader, 3]));
    assert_eq!(world.shard(3).log_of(GroupId(0)), log);
}

/// Returns a cluster whose data has the previous format level, and whose nodes know no founding id.
fn older_cluster() -> World {
    let mut world = World::new(3, 1);
    (1..=3).for_each(|node| world.shard_mut(node).imitate_level(LEVEL_MIN));
    world.add(0, b"old");
    world.run_for(SECOND);
    world.kill_all(Crash::Everything);
    world.foundings.fill_with(NodeFounding::default);
    world
}

#[test]
fn an_older_cluster_gets_its_id_while_it_serves_and_keeps_its_level() {
    let mut world = older_cluster();
    (1..=2).for_each(|node| world.start(node));
    world.add(0, b"without an id");
    assert_eq!(ids(&world), [0; 3], "the third node might have one");
    world.start(3);
    world.run_for(2 * SECOND);
    assert!(ids(&world)[0] != 0 && ids(&world) == [ids(&world)[0]; 3]);
    world.add(0, b"with an id");
    assert_eq!(world.settle(0).len(), 3);
    assert_eq!(world.shard(1).replicas()[0].level, LEVEL_MIN);
}

#[test]
fn a_node_of_an_older_cluster_does_not_take_the_id_of_a_new_founding() {
    let mut world = older_cluster();
    let record = FoundingRecord {
        id: 5,
        level: LEVEL_MAX,
        ..FoundingRecord::default()
    };
    world.foundings[0] = NodeFounding::new(Some(record), 0, None);
    world.start_all();
    world.run_for(2 * SECOND);
    assert_eq!(ids(&world), [5, 0, 0]);
    assert!(has_no_leader(&world, &[1]));
}

#[test]
fn a_sole_founder_that_is_formatted_again_stops_when_its_cluster_finds_it() {
    let options = WorldOptions {
        spares: 1,
        ..WorldOptions::default()
    };
    let mut world = World::with(2, 1, options);
    world.run_for(SECOND);
    world.kill_all(Crash::Everything);
    world.replace_disk(1);
    world.start(1);
    world.add(0, b"lost");
    world.start(2);
    world.run_for(2 * SECOND);
    assert!(has_no_leader(&world, &[1]) && has_trouble(&world, 1, "replica_diverged"));
}
