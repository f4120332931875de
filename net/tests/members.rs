//! Tests of peers that are added or removed while a core runs, and of peers whose version is too
//! old.

use net::handshake::{Hello, LEVEL_MAX, LEVEL_MIN};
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
fn a_program_is_a_peer_only_while_it_supports_the_level_of_the_cluster() {
    let mut world = World::new(1, 2);
    let hello = Hello::from_peer(&world.node(1).endpoint().context().identity, 2);
    world.nodes[0] = None;
    let greet = |world: &mut World, level: u8| {
        let hello = Hello {
            version_min: 1,
            version_max: level.into(),
            ..hello
        };
        let [from, to] = [1, 2].map(|node| MemoryNetwork::address(node, 0));
        let mut stream = world.network.connect(from, to).expect("it listens");
        stream.write(&bytes_of(CLUSTER, hello.encode()));
        world.run(SECOND / 10);
        stream
    };
    let mut answer = [0; 256];
    greet(&mut world, LEVEL_MIN - 1).read(&mut answer);
    let (min, max) = (LEVEL_MIN.into(), LEVEL_MAX.into());
    assert_eq!(
        Refusal::decode(&answer[HEADER_BYTES..][..16]),
        Ok(Refusal::UnknownVersion { min, max })
    );
    let _open = greet(&mut world, LEVEL_MIN);
    assert!(world.node(2).endpoint().peer(1).is_some());
    world
        .node(2)
        .change_peers(PeerChange::Require(LEVEL_MIN + 1));
    assert!(world.node(2).endpoint().peer(1).is_none());
}
