//! Tests of peers that are added or removed while a core runs, and of peers whose version is too
//! old.

use net::handshake::Hello;
use net::limits::HEADER_BYTES;
use net::refusal::Refusal;
use net::transport::memory::MemoryNetwork;
use net::transport::{PeerChange, Transport};

use crate::world::{CLUSTER, SECOND, World, bytes_of, config};

fn meet(world: &mut World, node: u32, other: u32) {
    world
        .node(node)
        .change_peers(PeerChange::Meet(other, MemoryNetwork::address(other, 0)));
}

#[test]
fn it_is_enough_that_one_of_two_knows_the_other_until_one_is_refused() {
    for (seed, knowing) in (0..).zip([&[(1, 2)][..], &[(2, 1)], &[(1, 2), (2, 1)]]) {
        let mut world = World::new(seed, 1);
        let mut alone = config(2, 2);
        alone.peers.clear();
        world.add(alone);
        knowing
            .iter()
            .for_each(|&(node, other)| meet(&mut world, node, other));
        for opened in 1..=3 {
            world.run(5 * SECOND);
            assert_eq!(world.node(1).counters().peers_opened, opened, "{knowing:?}");
            let connection = world.node(1).endpoint().peer(2).expect("it is open");
            world.node(1).close(connection);
        }
        world.node(1).change_peers(PeerChange::Refuse(2));
        world.run(5 * SECOND);
        assert_eq!(world.node(1).counters().peers_opened, 3, "{knowing:?}");
    }
}

#[test]
fn an_older_program_is_a_peer_until_the_level_is_raised() {
    let mut world = World::new(1, 2);
    // This HELLO offers only version 1, like that of a binary from before format level 2.
    let hello = Hello::from_peer(&world.node(1).endpoint().context().identity, 2);
    world.nodes[0] = None;
    let greet = |world: &mut World| {
        let [from, to] = [1, 2].map(|node| MemoryNetwork::address(node, 0));
        let mut stream = world.network.connect(from, to).expect("it listens");
        stream.write(&bytes_of(CLUSTER, hello.encode()));
        world.run(SECOND / 10);
        stream
    };
    let _first = greet(&mut world);
    assert!(world.node(2).endpoint().peer(1).is_some());
    world.node(2).change_peers(PeerChange::Require(2));
    assert!(world.node(2).endpoint().peer(1).is_none());
    let mut answer = [0; 256];
    greet(&mut world).read(&mut answer);
    assert_eq!(
        Refusal::decode(&answer[HEADER_BYTES..][..16]),
        Ok(Refusal::UnknownVersion { min: 2, max: 6 })
    );
}
