//! Tests of connections in the simulated network: handshakes, refusals, limits and faults.

use bytes::Bytes;
use net::checksum::crc;
use net::config::{ConfigError, TransportConfig};
use net::dialer::PeerReport;
use net::founding::ExpectedFounding;
use net::frame::{Codec, FrameError, HEADER_CRC_AT, Header, Kind};
use net::handshake::{Hello, Identity};
use net::inspect::{InspectHead, Topic};
use net::limits::{FrameLimits, Limits, MIB};
use net::pool::Pool;
use net::refusal::Refusal;
use net::request::{ReplyHead, RequestHead, Status};
use net::session::{Session, SessionError};
use net::transport::memory::{Link, MemoryNetwork, MemoryStream};
use net::transport::{Event, Outgoing, PeerChange, Remote, SendError, Transport};

use crate::world::*;

fn session() -> Session {
    Session::new(
        CLUSTER,
        Codec::None,
        Pool::new(Session::POOL_BYTES),
        Default::default(),
    )
}

/// Returns node 1's report about its attempts to connect to node 2.
fn first_report(world: &mut World) -> PeerReport {
    let report = world.node(1).endpoint().peer_reports().next();
    report.expect("node 1 dials node 2")
}

fn client(world: &World, number: u16) -> MemoryStream {
    world
        .network
        .connect(client_address(number), MemoryNetwork::address(1, 0))
        .expect("node 1 listens")
}

fn identity(node: u32, incarnation: u64) -> Identity {
    Identity {
        cluster: CLUSTER,
        founding: 0,
        node,
        core: 0,
        cores: 1,
        incarnation,
        layout_digest: 0xD1,
        codec: Codec::None,
    }
}

/// Sends raw `bytes` to node 1. Returns the error that a client would see, and whether the node
/// sent nothing after it.
fn response_to(world: &mut World, bytes: &[u8]) -> (Option<SessionError>, bool) {
    let mut stream = client(world, 99);
    let mut written = stream.write(bytes);
    // Discard the session's own HELLO, so that it only parses the node's answer.
    let mut session = session();
    let hello = session.outbound.bytes_queued();
    session.outbound.wrote(hello);
    let mut answer = None;
    for _ in 0..100 {
        world.step(MILLISECOND);
        written += stream.write(&bytes[written..]);
        match stream.drive(&mut session, &mut Vec::new()) {
            Ok(true) => {}
            Ok(false) => return (answer, true),
            Err(error) => answer = Some(error),
        }
        if answer.is_some() {
            return (
                answer,
                stream.read(&mut [0; 10]).is_none_or(|count| count == 0),
            );
        }
    }
    (answer, false)
}

#[test]
fn a_pair_has_one_connection_and_frames_go_both_ways() {
    let mut world = World::new(1, 3);
    world.run(10 * MILLISECOND);
    assert_eq!(world.story(1), ["opened 2 of 200", "opened 3 of 300"]);
    assert_eq!(world.story(2), ["opened 3 of 300", "opened 1 of 100"]);
    assert_eq!(world.story(3), ["opened 1 of 100", "opened 2 of 200"]);
    for (from, to, sequence) in [(1, 2, 1), (2, 1, 2), (3, 1, 3), (1, 3, 4)] {
        let frame = Outgoing {
            token: sequence + 10,
            ..envelope(sequence, 100_000)
        };
        world.send(from, to, frame);
    }
    world.run(10 * MILLISECOND);
    let sorted = |mut story: Vec<String>| {
        story.sort();
        story
    };
    assert_eq!(
        sorted(world.story(1)),
        ["received 2", "received 3", "sent 11", "sent 14"]
    );
    assert_eq!(sorted(world.story(2)), ["received 1", "sent 12"]);
    assert_eq!(sorted(world.story(3)), ["received 4", "sent 13"]);
}

/// Sends traffic between three nodes over faulty links, and checks that every frame that arrives is
/// intact and in order. Returns the log of events and the number of corrupt streams.
fn traffic(seed: u64, link: Link, codec: Codec) -> (Vec<String>, u64) {
    let mut world = World::new(seed, 0);
    world.network.set_links(link);
    for node in 1..=3 {
        world.add(TransportConfig {
            codec,
            ..config(node, 3)
        });
    }
    let mut story = Vec::new();
    let mut newest = [[0u64; 4]; 4];
    let mut sequence = 0;
    for round in 0..300 {
        for from in 1..=3 {
            for to in (1..=3).filter(|&to| to != from) {
                let Some(connection) = world.node(from).endpoint().peer(to) else {
                    continue;
                };
                sequence += 1;
                let len = [0, 10, 5000, 70_000, 300_000][(sequence * 7 + round) as usize % 5];
                match world.node(from).send(connection, envelope(sequence, len)) {
                    Ok(()) | Err(SendError::Busy) => {}
                    Err(SendError::Closed) => panic!("an open connection takes frames"),
                }
            }
        }
        world.step(MILLISECOND);
        for (node, event) in std::mem::take(&mut world.log) {
            match event {
                Event::Received(id, frame) => {
                    let sequence = check_envelope(&frame);
                    let from =
                        (1..=3).find(|&peer| world.node(node).endpoint().peer(peer) == Some(id));
                    if let Some(from) = from {
                        let newest = &mut newest[node as usize][from as usize];
                        assert!(*newest < sequence, "order is kept");
                        *newest = sequence;
                    }
                    story.push(format!("{round} {node} {sequence}"));
                }
                Event::Opened(..) => story.push(format!("{round} {node} opened")),
                Event::Closed(_) => story.push(format!("{round} {node} closed")),
                Event::Sent(..) => {}
            }
        }
    }
    let damaged = |node| world.counters(node).damaged.iter().sum::<u64>();
    (story, (1..=3).map(damaged).sum())
}

#[test]
fn over_good_links_everything_arrives() {
    let link = Link {
        delay_ns: 3 * MILLISECOND,
        jitter_ns: 4 * MILLISECOND,
        chunk_bytes_max: 1009,
        ..Link::default()
    };
    for codec in [Codec::None, Codec::Lz4] {
        let (story, damaged) = traffic(5, link, codec);
        assert_eq!(
            story.iter().filter(|line| line.ends_with("opened")).count(),
            6
        );
        assert!(story.iter().all(|line| !line.ends_with("closed")));
        assert!(story.len() > 500, "{} frames", story.len());
        assert_eq!(damaged, 0);
    }
}

#[test]
fn flipped_bits_are_found_and_connections_come_back() {
    let link = Link {
        delay_ns: MILLISECOND,
        flip_one_in: 200,
        chunk_bytes_max: 5000,
        ..Link::default()
    };
    let (story, damaged) = traffic(6, link, Codec::None);
    assert!(damaged > 5, "{damaged} streams were damaged");
    assert!(story.iter().filter(|line| line.ends_with("opened")).count() > 10);
}

#[test]
fn torn_connections_come_back() {
    let link = Link {
        delay_ns: MILLISECOND,
        tear_one_in: 300,
        ..Link::default()
    };
    let (story, damaged) = traffic(7, link, Codec::None);
    assert_eq!(damaged, 0);
    assert!(story.iter().filter(|line| line.ends_with("opened")).count() > 10);
}

#[test]
fn one_seed_one_story() {
    let link = Link {
        jitter_ns: 5 * MILLISECOND,
        flip_one_in: 300,
        tear_one_in: 300,
        ..Link::default()
    };
    let stories = [8, 8, 9].map(|seed| traffic(seed, link, Codec::None));
    assert_eq!(stories[0], stories[1]);
    assert_ne!(stories[0], stories[2]);
}

#[test]
fn a_dialer_refuses_another_core_than_the_one_that_it_has_dialled() {
    let mut world = World::new(1, 0);
    let mut second = config(2, 2);
    (second.core, second.cores) = (1, 2);
    world.add(config(1, 2));
    world.add(second);
    world.run(100 * MILLISECOND);
    let refusal = Refusal::WrongCore { core: 0, cores: 1 };
    assert_eq!(first_report(&mut world).refusal, Some(refusal));
}

#[test]
fn nodes_that_do_not_belong_together_tell_each_other_why() {
    let check = |change: &dyn Fn(&mut TransportConfig), refusal: Refusal| {
        let mut world = World::new(1, 0);
        let mut second = config(2, 2);
        change(&mut second);
        world.add(config(1, 2));
        world.add(second);
        world.run(100 * MILLISECOND);
        assert!(world.log.is_empty(), "{refusal:?}: nothing opened");
        assert!(
            world.counters(2).refused_for(refusal) > 0,
            "{refusal:?}: refused"
        );
        assert!(world.counters(1).told_for(refusal) > 0, "{refusal:?}: told");
        let report = first_report(&mut world);
        assert_eq!(report.refusal, Some(refusal));
        assert!(report.failures > 1, "it goes on trying");
    };
    check(&|config| config.cluster = 9, Refusal::WrongCluster(9));
    check(
        &|config| config.layout_digest = 9,
        Refusal::LayoutDiffers(9),
    );
    check(&|config| config.node = 3, Refusal::NotExpected(3));
    check(
        &|config| (config.node, config.peers[0].0) = (1, 2),
        Refusal::SelfConnection,
    );
}

#[test]
fn nodes_of_two_foundings_open_no_connection() {
    for (ids, opens) in [
        ([5, 6], false),
        ([5, 5], true),
        ([0, 5], true),
        ([5, 0], true),
    ] {
        let mut world = World::new(1, 0);
        for (node, id) in (1..).zip(ids) {
            world.add(config(node, 2));
            world.node(node).change_peers(PeerChange::Founded(id));
        }
        world.run(100 * MILLISECOND);
        let opened = [1, 2].map(|node| world.counters(node).peers_opened);
        assert_eq!(opened, [u64::from(opens); 2], "{ids:?}");
        assert_eq!(
            world.counters(2).told_for(Refusal::OtherFounding) == 0,
            opens
        );
    }
}

#[test]
fn a_client_stays_with_the_first_founding_that_has_a_leader() {
    let (mut world, expected) = (World::new(1, 1), ExpectedFounding::default());
    let head = RequestHead::decode(&request_frame(Bytes::new()).head).expect("a request");
    let mut ask = |id, leader| {
        world.node(1).change_peers(PeerChange::Founded(id));
        let pool = Pool::new(Session::POOL_BYTES);
        let mut session = Session::new(CLUSTER, Codec::None, pool, expected.clone());
        let (mut stream, mut frames) = (client(&world, 1), Vec::new());
        while frames.is_empty() {
            stream.drive(&mut session, &mut frames)?;
            world.step(MILLISECOND);
            for (_, event) in std::mem::take(&mut world.log) {
                if let Event::Opened(connection, _) = event {
                    let mut reply = head.reply(Status::NotLeader);
                    reply.leader = leader;
                    let frame = Outgoing::bare(Kind::REPLY, &reply.encode());
                    world.node(1).send(connection, frame).expect("room");
                }
            }
        }
        Ok(session)
    };
    let refusal = SessionError::ToldOff(Refusal::OtherFounding);
    ask(0, 1).expect("a node without an id");
    let mut lone = ask(6, 0).expect("a node without a leader");
    ask(5, 1).expect("the first cluster with a leader");
    assert_eq!(ask(6, 1).err(), Some(refusal));
    assert_eq!(lone.request(&head, &[], 0), Err(SendError::Closed));
    assert_eq!(lone.next_frame().err(), Some(refusal));
    ask(0, 1).and(ask(5, 0)).expect("both may be its own");
}

#[test]
fn streams_of_nonsense_are_told_what_is_wrong() {
    let mut world = World::new(1, 1);
    let hello = Hello::from_client(CLUSTER, Codec::None);
    let greeting = client_hello();
    let mut forged = |at: usize, value: u8, refusal| {
        let mut bytes = greeting.clone();
        bytes[at] = value;
        let sum = crc(&bytes[..HEADER_CRC_AT]);
        bytes[HEADER_CRC_AT..64].copy_from_slice(&sum.to_le_bytes());
        assert_eq!(
            response_to(&mut world, &bytes),
            (Some(SessionError::ToldOff(refusal)), true),
            "byte {at}"
        );
    };
    forged(4, 7, Refusal::UnknownVersion { min: 1, max: 1 });
    forged(26, 1, malformed(FrameError::HeadTooLong(0)));
    forged(30, 1, malformed(FrameError::BulkTooLong(0)));
    forged(6, Kind::REQUEST, Refusal::Malformed(0));
    forged(6, Kind::WELCOME, Refusal::Malformed(0));
    let mut check = |bytes: &[u8], refusal| {
        assert_eq!(
            response_to(&mut world, bytes),
            (Some(SessionError::ToldOff(refusal)), true)
        );
    };
    check(&[b'G'; 64], malformed(FrameError::NotAFrame));
    let mut damaged = greeting.clone();
    damaged[70] ^= 1;
    check(&damaged, malformed(FrameError::HeadChecksum));
    let versions = Hello {
        version_min: 5,
        version_max: 6,
        ..hello
    };
    check(
        &bytes_of(CLUSTER, versions.encode()),
        Refusal::UnknownVersion { min: 1, max: 1 },
    );
    let elsewhere = Hello {
        cluster: 5,
        ..hello
    };
    check(
        &bytes_of(5, elsewhere.encode()),
        Refusal::WrongCluster(CLUSTER),
    );
    assert!(world.log.is_empty(), "nobody opened");
    // These clients complete the handshake, and then send a frame that is not allowed.
    let wrong = [
        (bytes_of(CLUSTER, envelope(1, 10)), Refusal::Malformed(0)),
        (client_hello(), Refusal::Malformed(0)),
        (bytes_of(6, envelope(1, 10)), Refusal::WrongCluster(CLUSTER)),
        (
            bytes_of(CLUSTER, envelope(1, MIB + 1)),
            malformed(FrameError::BulkTooLong(0)),
        ),
    ];
    for (bytes, refusal) in wrong {
        let answer = response_to(&mut world, &[greeting.clone(), bytes].concat());
        assert_eq!(answer, (Some(SessionError::ToldOff(refusal)), true));
    }
    assert_eq!(world.story(1), ["opened a client", "closed"].repeat(4));
    assert_eq!(world.counters(1).damaged_by(FrameError::NotAFrame), 1);
}

#[test]
fn a_client_asks_and_is_answered() {
    let mut world = World::new(1, 1);
    let (mut stream, mut session, mut frames) = (client(&world, 1), session(), Vec::new());
    let head = RequestHead {
        id: 7,
        group: 3,
        operation: 4,
        sent_at: 99,
        ..RequestHead::default()
    };
    assert_eq!(
        session.request(&head, &[], 0),
        Err(SendError::Closed),
        "not before the WELCOME"
    );
    while session.welcome().is_none() {
        assert_eq!(stream.drive(&mut session, &mut frames), Ok(true));
        world.step(MILLISECOND);
    }
    let bulk = bulk(1, 8190 * 128);
    session
        .request(&head, &[bulk.slice(..5000), bulk.slice(5000..)], crc(&bulk))
        .expect("room");
    session
        .inspect(&InspectHead {
            id: 8,
            topic: Topic::Status,
            argument: 0,
        })
        .expect("room");
    while frames.is_empty() {
        assert_eq!(stream.drive(&mut session, &mut frames), Ok(true));
        world.step(MILLISECOND);
        for (_, event) in std::mem::take(&mut world.log) {
            match event {
                Event::Received(id, frame) if frame.kind == Kind::REQUEST => {
                    echo(world.node(1), id, &frame).expect("room")
                }
                Event::Received(_, frame) => {
                    assert_eq!(frame.kind, Kind::INSPECT);
                    assert_eq!(InspectHead::decode(&frame.head).map(|head| head.id), Ok(8));
                }
                _ => {}
            }
        }
    }
    let reply = ReplyHead::decode(&frames[0].head).expect("a reply");
    assert_eq!(
        (reply.id, reply.group, reply.status, reply.sent_at),
        (7, 3, Status::Ok, 99)
    );
    assert_eq!(frames[0].bulk, bulk);
}

#[test]
fn a_full_endpoint_turns_clients_away_and_peers_still_come_in() {
    let mut world = World::new(1, 2);
    world.nodes[1] = None;
    world.run(5 * MILLISECOND);
    let mut client_connections = Vec::new();
    for number in 0..20 {
        let mut client_connection = (client(&world, number), session());
        assert_eq!(
            client_connection
                .0
                .drive(&mut client_connection.1, &mut Vec::new()),
            Ok(true)
        );
        client_connections.push(client_connection);
        world.step(MILLISECOND);
    }
    let mut refused = 0;
    for _ in 0..200 {
        client_connections.retain_mut(|(stream, session)| {
            match stream.drive(session, &mut Vec::new()) {
                Ok(true) => true,
                Ok(false) => panic!("turned away without a word"),
                Err(SessionError::ToldOff(Refusal::TooManyConnections(_))) => {
                    refused += 1;
                    false
                }
                Err(other) => panic!("{other}"),
            }
        });
        world.step(MILLISECOND);
    }
    assert_eq!((client_connections.len(), refused), (8, 12));
    assert_eq!(world.node(1).endpoint().clients(), 8);
    // Connections that never send a HELLO must not keep the peer from connecting.
    let _silent: Vec<_> = (0..10).map(|number| client(&world, 100 + number)).collect();
    world.step(MILLISECOND);
    world.restart(config(2, 2));
    world.run(3 * SECOND);
    assert!(world.node(1).endpoint().peer(2).is_some());
    // Once a client has left, a new one is accepted.
    client_connections.truncate(7);
    world.run(3 * SECOND);
    let mut late = (client(&world, 50), session());
    while late.1.welcome().is_none() {
        assert_eq!(late.0.drive(&mut late.1, &mut Vec::new()), Ok(true));
        world.step(MILLISECOND);
    }
}

#[test]
fn a_peer_that_does_not_read_makes_us_busy_and_is_given_up() {
    let mut world = World::new(1, 2);
    world.run(5 * MILLISECOND);
    let connection = world.node(1).endpoint().peer(2).expect("open");
    let (one, two) = (MemoryNetwork::address(1, 0), MemoryNetwork::address(2, 0));
    world.network.cut(one, two);
    let frame = envelope(1, MIB);
    let mut taken = 0;
    while world.node(1).send(connection, frame.clone()) == Ok(()) {
        taken += 1;
        world.step(MILLISECOND);
    }
    assert_eq!(taken, 8, "one in flight, seven in a queue of 8 MiB");
    assert_eq!(world.node(1).send(connection, frame), Err(SendError::Busy));
    assert_eq!(world.counters(1).busy, 2);
    world.network.heal(one, two);
    world.run(100 * MILLISECOND);
    assert_eq!(world.story(2)[1..], ["received 1"; 8]);
    // If the peer never reads again, its connection is closed.
    world.network.cut(one, two);
    world.send(1, 2, envelope(2, 2 * MIB));
    world.run(31 * SECOND);
    assert_eq!(world.counters(1).refused_for(Refusal::TooSlow), 1);
    assert_eq!(world.node(1).endpoint().peer(2), None);
    world.network.heal(one, two);
    world.run(5 * SECOND);
    assert!(world.node(1).endpoint().peer(2).is_some());
}

#[test]
fn whoever_stops_in_the_middle_is_ended() {
    let mut world = World::new(1, 1);
    let greeting = client_hello();
    let half = bytes_of(CLUSTER, Outgoing::bare(Kind::REQUEST, &[0; 64]))[..100].to_vec();
    let (mut silent, mut slow, mut idle) =
        (client(&world, 1), client(&world, 2), client(&world, 3));
    silent.write(&greeting[..30]);
    slow.write(&[greeting.clone(), half].concat());
    idle.write(&greeting);
    world.run(SECOND);
    assert_eq!(world.story(1), ["opened a client", "opened a client"]);
    world.run(3 * SECOND);
    assert_eq!(
        world.counters(1).refused_for(Refusal::TooSlow),
        1,
        "no handshake in time"
    );
    world.run(40 * SECOND);
    assert_eq!(
        world.counters(1).refused_for(Refusal::TooSlow),
        2,
        "no frame in time"
    );
    assert_eq!(world.story(1), ["closed"]);
    assert_eq!(
        world.node(1).endpoint().clients(),
        1,
        "whoever is merely idle stays"
    );
    drop((silent, slow, idle));
    world.run(SECOND);
    assert_eq!(world.node(1).endpoint().clients(), 0);
}

#[test]
fn a_peer_that_cannot_be_reached_is_dialled_again_and_again() {
    let mut world = World::new(1, 0);
    let (one, two) = (MemoryNetwork::address(1, 0), MemoryNetwork::address(2, 0));
    world.network.cut(one, two);
    world.add(config(1, 2));
    world.add(config(2, 2));
    world.run(20 * SECOND);
    let dialled = world.counters(1).dialled;
    assert!(
        (5..=10).contains(&dialled),
        "a dial each timeout and pause: {}",
        dialled
    );
    let report = first_report(&mut world);
    assert_eq!(
        (u64::from(report.failures) + 1, report.refusal),
        (dialled, Some(Refusal::TooSlow))
    );
    assert_eq!(world.story(1), [""; 0]);
    world.network.heal(one, two);
    world.run(5 * SECOND);
    assert_eq!(world.story(1), ["opened 2 of 200"]);
    let report = first_report(&mut world);
    assert_eq!((report.failures, report.refusal), (0, None));
}

#[test]
fn a_restarted_peer_shows_a_new_incarnation() {
    let mut world = World::new(1, 2);
    world.run(10 * MILLISECOND);
    world.nodes[0] = None;
    world.run(10 * MILLISECOND);
    assert_eq!(world.story(2), ["opened 1 of 100", "closed"]);
    world.restart(TransportConfig {
        incarnation: 101,
        ..config(1, 2)
    });
    world.run(10 * MILLISECOND);
    assert_eq!(world.story(2), ["opened 1 of 101"]);
    // When the dialled node restarts, the dialer reconnects automatically.
    world.nodes[1] = None;
    world.run(SECOND);
    world.restart(config(2, 2));
    world.run(2 * SECOND);
    assert_eq!(
        world.story(1).last().map(String::as_str),
        Some("opened 2 of 200")
    );
}

#[test]
fn a_newer_connection_of_a_peer_takes_the_place() {
    let mut world = World::new(1, 0);
    world.add(config(2, 2));
    let to = MemoryNetwork::address(2, 0);
    let mut dial = |incarnation| {
        let mut stream = world
            .network
            .connect(client_address(1), to)
            .expect("node 2 listens");
        let hello = Hello::from_peer(&identity(1, incarnation), 2);
        let welcome = identity(1, incarnation).welcome(hello.version_max, Codec::None);
        for frame in [hello.encode(), welcome.encode()] {
            stream.write(&bytes_of(CLUSTER, frame));
        }
        world.step(MILLISECOND);
        world.step(MILLISECOND);
        stream
    };
    let (_older, _newer) = (dial(1), dial(2));
    assert_eq!(world.story(1), ["opened 1 of 1", "closed", "opened 1 of 2"]);
    let counters = world.nodes[0].as_ref().expect("runs").endpoint().counters();
    assert_eq!(
        (counters.refused_for(Refusal::Superseded), counters.closed),
        (1, 1)
    );
}

#[test]
fn memory_of_clients_is_bounded_and_peers_have_their_own() {
    let mut world = World::new(1, 2);
    world.run(5 * MILLISECOND);
    let (mut stream, mut session, mut held) = (client(&world, 1), session(), Vec::new());
    let bulk = bulk(1, MIB);
    for _ in 0..400 {
        assert_eq!(stream.drive(&mut session, &mut Vec::new()), Ok(true));
        if session.welcome().is_some() {
            let _ = session.request(
                &RequestHead::default(),
                std::slice::from_ref(&bulk),
                crc(&bulk),
            );
        }
        world.step(MILLISECOND);
        held.extend(std::mem::take(&mut world.log).into_iter().filter_map(
            |(_, event)| match event {
                Event::Received(_, frame) => Some(frame),
                _ => None,
            },
        ));
    }
    assert_eq!(held.len(), 3, "as many as fit into 4 MiB");
    let context = world.node(1).endpoint().context().clone();
    assert!(context.client_pool.bytes_allocated() <= 4 * MIB);
    assert!(world.counters(1).starved > 0);
    world.send(2, 1, envelope(5, MIB));
    world.run(10 * MILLISECOND);
    assert_eq!(
        world.story(1),
        ["received 5"],
        "the peer is heard all the same"
    );
    held.clear();
    for _ in 0..20 {
        assert_eq!(stream.drive(&mut session, &mut Vec::new()), Ok(true));
        world.step(MILLISECOND);
    }
    assert!(
        world
            .log
            .iter()
            .any(|(_, event)| matches!(event, Event::Received(..))),
        "and reading goes on"
    );
}

#[test]
fn a_closed_connection_says_why_and_takes_no_more() {
    let mut world = World::new(1, 2);
    world.run(5 * MILLISECOND);
    world.log.clear();
    let connection = world.node(1).endpoint().peer(2).expect("open");
    world.node(1).close(connection);
    assert_eq!(
        world.node(1).send(connection, envelope(1, 1)),
        Err(SendError::Closed)
    );
    world.run(5 * MILLISECOND);
    assert_eq!(world.story(1), ["closed"]);
    assert_eq!(world.story(2), ["closed"]);
    assert_eq!(world.counters(2).told_for(Refusal::ShuttingDown), 1);
    world.run(SECOND);
    assert_eq!(world.story(1), ["opened 2 of 200"], "and is dialled again");
    assert_ne!(
        world.node(1).endpoint().peer(2),
        Some(connection),
        "under another id"
    );
}

#[test]
fn configurations_that_cannot_work_are_named() {
    let network = MemoryNetwork::new(1);
    let check = |change: &dyn Fn(&mut TransportConfig), error| {
        let mut config = config(1, 3);
        change(&mut config);
        assert_eq!(network.join(config).err(), Some(error));
    };
    check(&|config| config.node = 0, ConfigError::NodeZero);
    check(&|config| config.node = 2, ConfigError::NodeTwice(2));
    check(&|config| config.peers[0].0 = 3, ConfigError::NodeTwice(3));
    check(
        &|config| config.core = 1,
        ConfigError::NoSuchCore { core: 1, cores: 1 },
    );
    let limits = Limits {
        clients_max: 70_000,
        ..limits()
    };
    check(
        &|config| config.limits = limits.clone(),
        ConfigError::TooManyConnections(70_014),
    );
}

#[test]
fn remotes_are_told_apart() {
    let mut world = World::new(1, 2);
    world.run(5 * MILLISECOND);
    let mut stream = client(&world, 1);
    stream.write(&client_hello());
    world.step(MILLISECOND);
    let remotes = world.log.iter().filter_map(|(node, event)| match event {
        Event::Opened(_, remote) if *node == 1 => Some(*remote),
        _ => None,
    });
    let expected = [
        Remote::Peer {
            node: 2,
            incarnation: 200,
        },
        Remote::Client,
    ];
    assert_eq!(remotes.collect::<Vec<_>>(), expected);
    let bytes = bytes_of(CLUSTER, request_frame(Bytes::from_static(b"records")));
    assert_eq!(
        Header::decode(
            bytes.first_chunk().expect("a header"),
            FrameLimits::CLIENT,
            CLUSTER
        )
        .map(|h| h.kind),
        Ok(4)
    );
    stream.write(&bytes);
    world.log.clear();
    world.step(MILLISECOND);
    assert!(matches!(&world.log[0].1, Event::Received(_, frame) if frame.bulk == b"records"[..]));
}
