//! Tests that a second process with a live node's id is refused, while a restarted node is
//! accepted.

use net::config::TransportConfig;
use net::transport::memory::MemoryNetwork;
use net::transport::{OwnAddress, PeerChange, Transport};

use crate::world::{MILLISECOND, SECOND, World, config, envelope};

/// Connects nodes 1 and 2, and starts a second process with the id 1, which the test addresses as
/// `world.node(3)`.
fn with_second_process() -> World {
    let mut world = World::new(1, 2);
    world
        .node(2)
        .change_peers(PeerChange::KeepIncumbents(SECOND));
    world.run(SECOND / 10);
    world.add(TransportConfig {
        incarnation: 777,
        listen: MemoryNetwork::address(9, 0),
        ..config(1, 2)
    });
    world
}

/// Runs the world while the first process of node 1 sends heartbeats.
fn run_with_heartbeats(world: &mut World, seconds: u64) {
    for beat in 0..10 * seconds {
        world.send(1, 2, envelope(beat, 0));
        world.run(100 * MILLISECOND);
    }
}

fn last_ended(world: &mut World, node: u32) -> Option<String> {
    let ended = std::iter::from_fn(|| world.node(node).next_ended());
    ended.last().map(|ended| ended.to_string())
}

fn check_address(world: &mut World, node: u32) {
    world.node(3).change_peers(PeerChange::CheckOwnAddress {
        address: MemoryNetwork::address(node, 0),
        is_required: true,
    });
}

#[test]
fn a_second_process_is_refused_while_the_first_is_heard_and_accepted_when_it_falls_silent() {
    let mut world = with_second_process();
    run_with_heartbeats(&mut world, 4);
    assert_eq!(world.node(2).counters().peers_opened, 1);
    let refused = last_ended(&mut world, 2).expect("it is reported");
    assert!(
        refused.ends_with("it is a second process that runs as node 1"),
        "{refused}"
    );
    let reported = last_ended(&mut world, 3).expect("it is reported");
    assert!(
        reported.ends_with("another process already runs as node 1"),
        "{reported}"
    );
    world.run(3 * SECOND);
    assert!(world.story(2).contains(&"opened 1 of 777".to_owned()));
}

#[test]
fn a_restart_behind_a_silent_connection_is_not_reported_as_a_second_process() {
    let mut world = with_second_process();
    world.run(2 * SECOND);
    assert!(world.story(2).contains(&"opened 1 of 777".to_owned()));
    assert_eq!(last_ended(&mut world, 3), None);
}

#[test]
fn a_process_that_finds_another_one_at_its_address_stays_out() {
    let mut world = with_second_process();
    check_address(&mut world, 1);
    world.run(SECOND);
    assert_eq!(world.node(3).own_address(), OwnAddress::Taken);
    assert!(last_ended(&mut world, 1).is_some_and(|text| text.contains("second process")));
    world.nodes[0] = None;
    world.run(5 * SECOND);
    assert_eq!(
        world.node(2).counters().peers_opened,
        1,
        "even when the first has ended"
    );
}

#[test]
fn a_process_dials_its_peers_only_once_its_address_has_led_back_to_it() {
    for (address, expected) in [(1, OwnAddress::Unverified), (9, OwnAddress::Accepted)] {
        let mut world = with_second_process();
        world.nodes[0] = None;
        check_address(&mut world, address);
        world.run(3 * SECOND);
        assert_eq!(world.node(3).own_address(), expected);
        let is_connected = world.node(3).endpoint().peer(2).is_some();
        assert_eq!(is_connected, expected == OwnAddress::Accepted);
        assert_eq!(last_ended(&mut world, 3), None);
    }
}
