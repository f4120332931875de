//! Injects a slow follower, a slow disk, a paused core and a long query. Tests that the record of the slowest requests
//! names each as the cause.

use machine::ids::Time;
use net::request::Status;
use net::tls::name::{Holder, Label};
use net::transport::ConnectionId;
use shard::metrics::histograms::Histograms;
use shard::metrics::slow::{Cause, SlowRequest};

use crate::tally::{ADD, SCAN, SCANS_END, SLICE_NS};
use crate::world::{SECOND, World};

const MILLISECOND: u64 = SECOND / 1_000;

/// Returns a cluster and its leader. The leader records its slowest requests.
fn watched(nodes: u32) -> (World, u32) {
    let mut world = World::new(nodes, 1);
    let leader = world.elect();
    world.add(0, b"first");
    kept(&mut world, leader);
    world.run_for(SECOND / 5);
    (world, leader)
}

fn kept(world: &mut World, node: u32) -> Vec<SlowRequest> {
    let (now, mut all) = (Time(world.now()), Vec::new());
    world.shard_mut(node).slow_requests(8, &mut all, now);
    all.sort_by_key(|one| std::cmp::Reverse(one.ended.since(one.began)));
    all
}

/// Makes one write, and returns the leader's record of it as a slow request.
fn slow_write(world: &mut World, leader: u32) -> SlowRequest {
    let id = world.request(leader, 0, ADD, b"slow", false);
    assert_eq!(world.await_reply(SECOND, id).0.status, Status::Ok);
    world.run_for(SECOND / 5);
    kept(world, leader).remove(0)
}

fn slow_down(world: &World, node: u32, millis: u64) {
    let nanos = millis * MILLISECOND;
    world.disks[node as usize - 1].set_latency_ns(nanos, nanos);
}

#[test]
fn a_slow_follower_is_named_and_shows_even_if_the_quorum_does_not_need_it() {
    let (mut world, leader) = watched(3);
    let (slow, slower) = (leader % 3 + 1, (leader + 1) % 3 + 1);
    slow_down(&world, slow, 20);
    slow_down(&world, slower, 60);
    let write = slow_write(&mut world, leader);
    assert_eq!(write.cause, Cause::Follower(Some(slow)), "{write:?}");
    let all = Histograms::parse(&world.shard(leader).histograms()).expect("valid");
    let millis = |tag: String| all.get(&tag).expect("it has values").max() / MILLISECOND;
    let of_peers = [slow, slower].map(|peer| millis(format!("acknowledge/peer={peer}")));
    assert!(
        (20..60).contains(&of_peers[0]) && of_peers[1] >= 60,
        "{of_peers:?}"
    );
    assert!((19..60).contains(&millis(format!("replicate/operation={ADD}/group=0"))));
}

#[test]
fn a_slow_disk_is_named() {
    let (mut world, leader) = watched(1);
    slow_down(&world, leader, 40);
    let write = slow_write(&mut world, leader);
    assert_eq!(
        (&write.cause, write.absent_ns()),
        (&Cause::Disk, 0),
        "{write:?}"
    );
}

#[test]
fn a_core_without_a_processor_is_named() {
    let (mut world, leader) = watched(1);
    // A starved node runs only in the first 5 ms of each tenth of a second.
    world.run_for(world.now().next_multiple_of(SECOND / 10) - world.now() + 10 * MILLISECOND);
    world.starved.insert(leader);
    let write = slow_write(&mut world, leader);
    assert_eq!(write.cause, Cause::Paused, "{write:?}");
    assert_eq!(write.absent_ns() / MILLISECOND, 89, "{write:?}");
}

#[test]
fn a_long_query_is_named_with_its_caller_also_by_the_writes_that_it_delays() {
    let (mut world, leader) = watched(1);
    let auditor = Holder::Auditor(Label::new("anna").expect("a name"));
    (world.wire.0.borrow_mut().holders).insert(ConnectionId(2), auditor);
    SLICE_NS.set(5 * MILLISECOND);
    SCANS_END.set(false);
    let scan = world.request(leader, 0, SCAN, &[], false);
    (0..20).for_each(|_| world.add(0, b"delayed"));
    SCANS_END.set(true);
    world.await_reply(SECOND, scan);
    world.run_for(SECOND / 5);
    let (all, query) = (
        kept(&mut world, leader),
        Cause::Query {
            operation: SCAN,
            caller: "auditor/anna".to_owned(),
        },
    );
    for is_read in [true, false] {
        let slowest = all.iter().find(|one| one.is_read == is_read);
        assert_eq!(slowest.map(|one| &one.cause), Some(&query), "{slowest:?}");
    }
}
