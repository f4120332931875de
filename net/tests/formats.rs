//! Tests that the code writes and reads exactly the bytes of the worked examples of
//! `docs/internals/formats-net.md`.
//!
//! A failure here means that the protocol has changed.

use bytes::Bytes;
use net::checksum::crc;
use net::envelope::{Envelope, EnvelopeBuilder, Heartbeat};
use net::fetch::{FetchHead, PartHead, PartStatus};
use net::frame::{Codec, Kind};
use net::handshake::{Hello, Identity, Welcome};
use net::inbound::Inbound;
use net::inspect::{InspectHead, ReportHead, Topic};
use net::limits::{FrameLimits, MIB};
use net::pool::Pool;
use net::refusal::Refusal;
use net::request::{Consistency, ReplyHead, RequestHead, Status};
use net::transport::{Frame, Outgoing};

use crate::world::bytes_of;

const CLUSTER: u64 = 0x0102_0304_0506_0708;
const HEADER_BYTES: usize = 64;
const PAGE: &str = include_str!("vectors/frames.txt");

fn identity() -> Identity {
    Identity {
        cluster: CLUSTER,
        node: 2,
        core: 1,
        cores: 4,
        incarnation: 0xA1A2_A3A4_A5A6_A7A8,
        layout_digest: 0xD1D2_D3D4_D5D6_D7D8,
        founding: 0xF1F2_F3F4_F5F6_F7F8,
        codec: Codec::None,
    }
}

fn hello() -> Hello {
    Hello::from_peer(
        &Identity {
            node: 1,
            incarnation: 0xB1B2_B3B4_B5B6_B7B8,
            ..identity()
        },
        2,
    )
}

/// The examples have fixed version numbers, so that their bytes are the same at every level.
fn example_hello() -> Hello {
    Hello {
        version_min: 1,
        version_max: 1,
        ..hello()
    }
}

fn request() -> RequestHead {
    RequestHead {
        id: 7,
        group: 3,
        operation: 0x82,
        consistency: Consistency::Local,
        sent_at: 1000,
        client: 0xC1C2_C3C4_C5C6_C7C8_C9CA_CBCC_CDCE_CFD0,
        number: 41,
    }
}

fn reply() -> ReplyHead {
    ReplyHead {
        status: Status::NotLeader,
        core: 1,
        leader: 3,
        index: 500,
        term: 9,
        arrived_at: 2000,
        replied_at: 2500,
        ..request().reply(Status::Ok)
    }
}

fn with_bulk(kind: u8, head: &[u8], bulk: &'static [u8]) -> Outgoing {
    Outgoing {
        bulk: vec![Bytes::from_static(bulk)],
        bulk_crc: crc(bulk),
        ..Outgoing::bare(kind, head)
    }
}

fn envelope() -> Outgoing {
    let mut builder = EnvelopeBuilder::new();
    builder.begin(Heartbeat {
        sequence: 5,
        sent_at: 1000,
        echo: 900,
        echo_delay: 20,
        ..Heartbeat::default()
    });
    assert!(builder.push(3, b"vote", []));
    let payload = Bytes::from_static(b"entry");
    assert!(builder.push(4, b"append", [(payload.clone(), crc(&payload))]));
    builder.finish()
}

/// Returns every example frame, with the name of its heading.
fn examples() -> Vec<(&'static str, Outgoing)> {
    let welcome = hello()
        .answer(&identity(), |_| true)
        .expect("they belong together");
    let welcome = Welcome {
        founding: None,
        version: 1,
        ..welcome
    };
    let inspect = InspectHead {
        id: 8,
        topic: Topic::Digests,
        argument: u64::MAX,
    };
    let report = ReportHead {
        id: 8,
        status: Status::Ok,
    };
    let fetch = FetchHead {
        id: 9,
        group: 3,
        number: 12,
        offset: 262_144,
        bytes: 4,
        kind: 2,
    };
    let part = PartHead {
        id: 9,
        group: 3,
        number: 12,
        total: 262_148,
        status: PartStatus::Ok,
    };
    vec![
        ("HELLO", example_hello().encode()),
        ("WELCOME", welcome.encode()),
        ("ENVELOPE", envelope()),
        (
            "REQUEST",
            with_bulk(Kind::REQUEST, &request().encode(), b"record"),
        ),
        ("REPLY", Outgoing::bare(Kind::REPLY, &reply().encode())),
        ("INSPECT", Outgoing::bare(Kind::INSPECT, &inspect.encode())),
        ("REPORT", with_bulk(Kind::REPORT, &report.encode(), b"{}")),
        ("FETCH", Outgoing::bare(Kind::FETCH, &fetch.encode())),
        ("PART", with_bulk(Kind::PART, &part.encode(), b"part")),
        ("GOODBYE", Refusal::WrongCore { core: 1, cores: 4 }.encode()),
    ]
}

fn decode(bytes: &[u8]) -> Frame {
    let mut inbound = Inbound::new(Pool::new(MIB), FrameLimits::PEER, CLUSTER);
    inbound.space().expect("room")[..bytes.len()].copy_from_slice(bytes);
    inbound.filled(bytes.len(), 1);
    inbound.next_frame().expect("a frame").expect("whole")
}

/// Formats bytes as the examples show them: an offset, then sixteen bytes per line in groups of
/// four.
fn dump(bytes: &[u8]) -> String {
    let line = |(at, chunk): (usize, &[u8])| {
        let groups: Vec<_> = chunk.chunks(4).map(hex::encode).collect();
        format!("{:04x}  {}\n", at * 16, groups.join(" "))
    };
    bytes.chunks(16).enumerate().map(line).collect()
}

/// Returns the hex dump under the heading `name`, without the notes at the ends of its lines.
fn shown(name: &str) -> String {
    let (_, section) = PAGE
        .split_once(&format!("### {name} "))
        .unwrap_or_else(|| panic!("no heading for {name}"));
    let (_, example) = section
        .split_once("```hex\n")
        .expect("an example in each section");
    let (example, _) = example.split_once("```").expect("an end of the example");
    let bytes = |line: &str| {
        line.split('|')
            .next()
            .map(|bytes| format!("{}\n", bytes.trim_end()))
            .expect("a line")
    };
    example.lines().map(bytes).collect()
}

/// Returns how many leading bytes an example omits. Only the first example shows the frame's
/// header.
fn hidden(name: &str) -> usize {
    if name == "HELLO" { 0 } else { HEADER_BYTES }
}

#[test]
fn the_page_shows_what_the_code_writes() {
    for (name, frame) in examples() {
        let dump = dump(&bytes_of(CLUSTER, frame));
        let lines: Vec<_> = dump.split_inclusive('\n').skip(hidden(name) / 16).collect();
        assert_eq!(shown(name), lines.concat(), "{name}");
    }
}

#[test]
fn what_the_page_shows_is_read_back() {
    for (name, frame) in examples() {
        let page = shown(name);
        let groups = page
            .lines()
            .flat_map(|line| line.split_whitespace().skip(1));
        let digits: String = groups.collect();
        let mut bytes = bytes_of(CLUSTER, frame.clone())[..hidden(name)].to_vec();
        bytes.extend(hex::decode(digits).expect("whole bytes"));
        let read = decode(&bytes);
        assert_eq!(
            (read.kind, &read.head[..]),
            (frame.kind, &frame.head[..]),
            "{name}"
        );
        assert_eq!(read.bulk, frame.bulk.concat(), "{name}");
        match read.kind {
            Kind::HELLO => assert_eq!(Hello::decode(&read.head), Ok(example_hello())),
            Kind::REQUEST => assert_eq!(RequestHead::decode(&read.head), Ok(request())),
            Kind::REPLY => assert_eq!(ReplyHead::decode(&read.head), Ok(reply())),
            Kind::ENVELOPE => {
                let envelope = Envelope::parse(&read).expect("an envelope");
                let messages: Vec<_> = envelope
                    .messages()
                    .map(|group_message| (group_message.group, group_message.message))
                    .collect();
                assert_eq!(messages, [(3, "vote".into()), (4, "append".into())]);
            }
            _ => {}
        }
    }
}
