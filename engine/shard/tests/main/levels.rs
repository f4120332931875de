//! Tests that every group runs at least at the lowest supported format level, whatever level its log has.

use machine::ids::{GroupId, NodeId, Time};
use machine::levels::{LEVEL_MAX, LEVEL_MIN};
use net::request::Status;
use raft::target::Target;
use shard::shard::orders::OrderError;
use wal::device::memory::Crash;

use crate::tally::{ADD, Tally};
use crate::world::{SECOND, World};

/// Returns the level at which a node's state machine has applied each payload.
fn levels(world: &World, node: u32) -> &[u8] {
    let machine = world.shard(node).machine_of(GroupId(0)).map(Tally::of);
    &machine.expect("the group is there").levels
}

/// Returns a cluster that has applied one payload at an old level.
fn old_cluster(level: u8) -> World {
    let mut world = World::new(3, 1);
    (1..=3).for_each(|node| world.shard_mut(node).imitate_level(level));
    world.add(0, b"old");
    world.settle(0);
    world
}

#[test]
fn a_new_group_has_its_level_from_its_first_entry() {
    let mut world = World::new(3, 1);
    let leader = world.elect();
    let is_applied = |world: &World| world.shard(leader).replicas()[0].applied.0 == 1;
    world.run_until(SECOND, "the first entry is applied", is_applied);
    assert_eq!(world.shard(leader).replicas()[0].level, LEVEL_MAX);
}

#[test]
fn an_old_group_rises_without_a_client_and_then_writes_nothing() {
    for level in [0, 4, 5] {
        let mut world = old_cluster(level);
        world.kill_all(Crash::Everything);
        world.start_all();
        world.elect();
        world.run_for(SECOND);
        let last = world.shard(1).replicas()[0].raft.last_index();
        world.run_for(2 * SECOND);
        for node in 1..=3 {
            let replica = &world.shard(node).replicas()[0];
            assert_eq!((replica.level, replica.applied), (LEVEL_MIN, last));
            assert_eq!(
                levels(&world, node),
                [level],
                "old entries keep their level"
            );
        }
    }
}

#[test]
fn no_write_runs_at_an_old_level_whenever_all_nodes_die_during_the_rise() {
    let leads = |world: &World, node| world.shard(node).leader_of(GroupId(0)) == Some(NodeId(node));
    for steps in 0.. {
        let mut world = old_cluster(4);
        world.kill_all(Crash::Everything);
        world.start_all();
        world.run_until(10 * SECOND, "a node leads", |world| {
            (1..=3).any(|node| leads(world, node))
        });
        let leader = (1..=3)
            .find(|node| leads(&world, *node))
            .expect("just seen");
        assert!(world.shard(leader).replicas()[0].level < LEVEL_MIN);
        let early = world.request(leader, 0, ADD, b"early", false);
        (0..steps).for_each(|_| world.step());
        let is_acknowledged = world.status(early) == Some(Status::Ok);
        world.kill_all(Crash::Seeded(steps));
        world.start_all();
        world.add(0, b"late");
        let payloads = world.settle(0);
        assert!(payloads.len() == 3 || payloads.len() == 2 && !is_acknowledged);
        for node in 1..=3 {
            let (old, new) = levels(&world, node).split_at(1);
            assert_eq!(
                (old, new),
                (&[4][..], &[LEVEL_MIN; 2][..payloads.len() - 1])
            );
        }
        if is_acknowledged {
            return;
        }
        assert!(steps < 200, "the write is never acknowledged");
    }
}

#[test]
fn an_order_raises_a_running_group_and_names_no_level_that_does_not_run() {
    let mut world = old_cluster(LEVEL_MAX - 1);
    let (leader, now) = (world.elect(), Time(world.now()));
    let mut order = |level| {
        let target = Target {
            number: 1,
            level,
            voters: [1, 2, 3].map(NodeId).into(),
            ..Target::default()
        };
        world.shard_mut(leader).order(GroupId(0), &target, now)
    };
    for level in [LEVEL_MIN - 1, LEVEL_MAX + 1] {
        assert_eq!(order(level), Err(OrderError::Level(level)));
    }
    assert_eq!(order(LEVEL_MAX), Ok(()));
    world.run_for(2 * SECOND);
    world.add(0, b"new");
    world.settle(0);
    for node in 1..=3 {
        assert_eq!(levels(&world, node), [LEVEL_MAX - 1, LEVEL_MAX]);
    }
}
