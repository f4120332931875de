//! Tests that a reservation of one minute still ends after about a minute when wall clocks are or
//! were wrong, or when the group is never idle.

use std::sync::Arc;
use std::sync::atomic::AtomicU64;

use machine::ids::GroupId;
use machine::state_machine::StateMachine;
use shard::shard::unfinished::UNFINISHED;

use crate::accepted_loss::troubles;
use crate::tally::{ADD, HOLD, Tally};
use crate::world::{SECOND, World};

const DAY: u64 = 86_400 * SECOND;
const MINUTE: u64 = 60 * SECOND;

fn is_held(world: &World) -> bool {
    let node = (1..=3).find(|&node| world.is_up(node));
    let shard = world.shard(node.expect("somebody runs"));
    let machine = shard
        .machine_of(GroupId(0))
        .map(Tally::of)
        .expect("it is there");
    machine.held_until.is_some()
}

/// Makes a reservation of one minute, and returns how long it was held in nanoseconds.
fn held_for(world: &mut World) -> u64 {
    let leader = world.elect();
    let id = world.request(leader, 0, HOLD, &MINUTE.to_le_bytes(), false);
    world.run_until(SECOND, "an answer", |world| world.reply(id).is_some());
    world.run_for(SECOND / 10);
    assert!(is_held(world));
    let from = world.now();
    world.run_until(DAY, "it is let go", |world| !is_held(world));
    world.now() - from
}

#[test]
fn a_scheduled_operation_is_proposed_although_every_turn_brings_a_command() {
    let mut world = World::new(1, 1);
    world.elect();
    let until = hold(&mut world, 0) + MINUTE;
    world.run_for(MINUTE - SECOND);
    let is_held = |world: &World| {
        let machine = world.shard(1).machine_of(GroupId(0)).map(Tally::of);
        machine.expect("it is there").held_until == Some(until)
    };
    assert!(is_held(&world));
    for _ in 0..200 {
        world.request(1, 0, ADD, b"load", false);
        world.wire.0.borrow_mut().now += SECOND / 100;
        world.step();
    }
    assert!(!is_held(&world));
}

#[test]
fn a_clock_that_was_ahead_holds_nothing_longer() {
    let mut world = World::new(3, 1);
    let near = MINUTE - SECOND..MINUTE + SECOND;
    assert!(near.contains(&held_for(&mut world)));
    // Set all clocks ahead by 30 days, and later set them back.
    world.ahead.fill(30 * DAY);
    world.run_for(2 * SECOND);
    assert!(near.contains(&held_for(&mut world)));
    world.ahead.fill(0);
    world.run_for(2 * SECOND);
    let about = MINUTE - SECOND..MINUTE * 10 / 9 + SECOND;
    assert!(about.contains(&held_for(&mut world)));
    // The next leader continues with the group's time too.
    let leader = world.elect();
    world.kill(leader, wal::device::memory::Crash::Everything);
    assert!(about.contains(&held_for(&mut world)));
}

#[test]
fn a_node_whose_clock_alone_is_wrong_uses_the_others_time_and_gives_way() {
    let mut world = World::new(3, 1);
    world.elect();
    world.run_for(3 * SECOND);
    let leader = world.leader(0).expect("somebody leads");
    world.ahead[leader as usize - 1] = 30 * DAY;
    let near = MINUTE - SECOND..MINUTE + SECOND;
    assert!(near.contains(&held_for(&mut world)));
    assert_ne!(world.leader(0), Some(leader), "others lead");
    let away = |world: &World| world.shard(leader).clock_error();
    assert!(away(&world).is_some_and(|by| by.unsigned_abs() > 29 * DAY));
    assert!(troubles(&world, leader).contains(&"clock_wrong".to_owned()));
    world.ahead[leader as usize - 1] = 0;
    world.run_for(5 * SECOND);
    assert_eq!(away(&world), None);
}

#[test]
fn a_node_that_has_started_stamps_nothing_until_a_majority_of_clocks_agrees() {
    let mut world = World::new(3, 1);
    world.elect();
    let began = hold(&mut world, 0);
    world.kill_all(wal::device::memory::Crash::Everything);
    world.ahead[0] = 365 * DAY;
    (1..=2).for_each(|node| world.start(node));
    // Send writes continuously, so that one would hit any gap between the election and the comparison of clocks.
    let write_until = |world: &mut World, nanos| {
        let end = world.now() + nanos;
        while world.now() < end {
            world.request(1, 0, ADD, b"early", false);
            world.request(2, 0, ADD, b"early", false);
            world.run_for(SECOND / 500);
        }
    };
    write_until(&mut world, 5 * SECOND);
    assert!(world.payloads(1, 0).is_empty() && world.payloads(2, 0).is_empty());
    world.start(3);
    write_until(&mut world, 2 * SECOND);
    assert!(is_held(&world) && !world.settle(0).is_empty());
    assert!(hold(&mut world, 0) < began + MINUTE);
}

/// Makes a reservation of one minute in a group, and returns the timestamp of its entry.
fn hold(world: &mut World, group: u64) -> u64 {
    let leader = world.leader(group).expect("somebody leads");
    let id = world.request(leader, group, HOLD, &MINUTE.to_le_bytes(), false);
    world.run_until(SECOND, "an answer", |world| world.reply(id).is_some());
    let machine = world
        .shard(leader)
        .machine_of(GroupId(group))
        .map(Tally::of);
    machine.expect("it is there").hooks().schedule.time()
}

/// Returns the time of group 0, as a node reports it to its transaction resolver. The resolver measures
/// the age of reservations by this time.
fn resolvers_time(world: &mut World, node: u32) -> u64 {
    world.run_for(SECOND / 10);
    let id = world.request(node, 0, UNFINISHED, &[], true);
    let (_, body) = world.await_reply(SECOND, id);
    let (numbers, _) = body.as_chunks();
    assert_eq!(u64::from_le_bytes(numbers[0]), 0, "the group");
    u64::from_le_bytes(numbers[1])
}

#[test]
fn a_group_that_was_idle_while_clocks_were_ahead_follows_the_others() {
    let mut world = World::new(3, 2);
    world.elect();
    world.ahead.fill(30 * DAY);
    world.run_for(5 * SECOND);
    let ahead = hold(&mut world, 0);
    world.ahead.fill(0);
    world.run_for(5 * SECOND);
    let (second, first) = (hold(&mut world, 1), hold(&mut world, 0));
    assert!((ahead..ahead + 6 * SECOND).contains(&second), "{second}");
    assert!(first.abs_diff(second) < SECOND);
}

#[test]
fn a_group_follows_those_of_other_cores_although_its_leaders_clock_is_further_ahead() {
    let mut world = World::new(3, 1);
    // No two clocks agree, so the leader keeps its group and writes the time of the earliest clock.
    let leader = world.elect();
    world.ahead[1] = 20 * DAY;
    world.run_for(2 * SECOND);
    world.ahead[0] = 30 * DAY;
    assert_ne!(leader, 3, "the leader's clock is ahead");
    world.run_for(5 * SECOND);
    let of_other_core = hold(&mut world, 0) + 10 * DAY;
    let newest = Arc::new(AtomicU64::new(of_other_core));
    world.shard_mut(leader).share_time(newest);
    world.run_for(2 * SECOND);
    assert_eq!(world.leader(0), Some(leader));
    assert!(hold(&mut world, 0) >= of_other_core);
}

#[test]
fn reservations_grow_old_by_their_groups_time_whatever_a_clock_shows() {
    let mut world = World::new(3, 1);
    let follower = 1 + world.elect() % 3;
    world.ahead[follower as usize - 1] = 30 * DAY;
    world.run_for(5 * SECOND);
    let since = hold(&mut world, 0);
    assert!(resolvers_time(&mut world, follower) < since + SECOND);
    world.ahead.fill(30 * DAY);
    world.run_for(5 * SECOND);
    let since = hold(&mut world, 0);
    world.ahead.fill(0);
    world.run_for(5 * SECOND);
    let age = resolvers_time(&mut world, follower) - since;
    assert!((3 * SECOND..6 * SECOND).contains(&age), "{age}");
}

#[test]
fn a_time_that_is_ahead_of_the_clocks_is_a_trouble_until_they_catch_up() {
    let mut world = World::new(3, 1);
    let follower = 1 + world.elect() % 3;
    let reported = |world: &World| {
        let mut report = shard::metrics::report::CoreReport::default();
        let now = machine::ids::Time(world.now());
        world.shard(follower).report(&mut report, now, 1);
        let is_reported = report.troubles.iter().any(|it| it.what == "ledger_ahead");
        (is_reported, report.ahead_ns / SECOND)
    };
    world.ahead.fill(20 * SECOND);
    world.run_for(5 * SECOND);
    world.ahead[follower as usize - 1] = 0;
    hold(&mut world, 0);
    world.run_for(3 * SECOND);
    assert_eq!(reported(&world), (false, 0), "only its own clock is behind");
    hold(&mut world, 0);
    world.ahead.fill(0);
    world.run_for(5 * SECOND);
    assert!(matches!(reported(&world), (true, 14..=16)));
    world.run_for(20 * SECOND);
    assert_eq!(reported(&world), (false, 0));
}
