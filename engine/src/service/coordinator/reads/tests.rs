//! Tests how a coordinator sends, tracks and ends reads. The tests answer in place of the cores.

use std::sync::Arc;

use ledger::filter::{AccountFilter, QueryFilter};
use ledger::instruction::operation::{CREATE_TRANSFERS, GET_ACCOUNT_TRANSFERS, QUERY_TRANSFERS};
use ledger::transfer::Transfer;
use net::request::RequestHead;
use net::tigerbeetle::Release;
use net::tigerbeetle::batches::{self, Batches};
use net::tigerbeetle::message::{Announced, Envelope, Message, Ping, Request};
use net::tigerbeetle::reader::Frame;
use shard::shard::orders::CORE;
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use super::*;
use crate::service::coordinator::{Coordinator, IS_READING, READING};
use node::config::{Layout, NodeAddress};

const ENVELOPE: Envelope = Envelope {
    cluster: 1,
    view: 0,
    release: Release::MAX,
    replica: 0,
};

/// A coordinator with the time and the effects so far.
struct Rig {
    coordinator: Coordinator,
    now: Time,
    effects: Vec<Effect>,
}

const fn connection(index: u32) -> ClientConnectionId {
    ClientConnectionId {
        place: index,
        turn: 0,
        origin: index / 1_000,
    }
}

/// Returns a filter for the newest transfers of all ledgers up to a fixed time. Such a query needs no consistent cut.
fn newest(limit: u32) -> QueryFilter {
    let mut filter = QueryFilter::new_zeroed();
    (filter.limit, filter.flags) = (limit.into(), QueryFilter::REVERSED.into());
    filter.timestamp_max.set(1 << 60);
    filter
}

impl Rig {
    fn new(groups: u64) -> Self {
        let node = |id: u32| NodeAddress {
            id,
            address: ([127, 0, 0, 1], 4_000 + id as u16).into(),
        };
        let layout = Layout::new(1, (1..=3).map(node).collect(), 1, groups);
        Self {
            coordinator: Coordinator::of_client(layout, Arc::default()),
            now: Time(1),
            effects: Vec::new(),
        }
    }

    /// Sends a request of a client, in which each element is a batch.
    fn request<T: IntoBytes + zerocopy::Immutable>(
        &mut self,
        index: u32,
        client: u128,
        operation: u8,
        elements: &[T],
    ) {
        let mut body = elements.as_bytes().to_vec();
        batches::close(&mut body, 0, &vec![1; elements.len()], size_of::<T>());
        let request = Request {
            parent: 0,
            client,
            session: 0,
            timestamp: 0,
            number: 1,
            operation,
            latency: 0,
            checksum: 0,
        };
        self.coordinator.admit_reader(client, self.now);
        let (from, out) = (connection(index), &mut self.effects);
        (self.coordinator).request(from, ENVELOPE, request, body.into(), self.now, out);
    }

    /// Advances the time. Returns the requests that were sent to cores since the last call, each with its node.
    fn sent(&mut self, nanos: u64) -> Vec<(usize, RequestHead)> {
        self.now = self.now.plus(nanos);
        self.coordinator.sweep(self.now);
        self.coordinator.tick(false, self.now, &mut self.effects);
        let sends = self
            .effects
            .extract_if(.., |one| matches!(one, Effect::Ask { .. }));
        let to_core = |effect| match effect {
            Effect::Ask {
                place: index, head, ..
            } if head.group != CORE => Some((index, head)),
            _ => None,
        };
        sends.filter_map(to_core).collect()
    }

    /// Queries with a ping whether the read of a client is in progress.
    fn is_reading(&mut self, client: u128) -> bool {
        let ping = Message::Ping(Ping {
            client,
            session: 0,
            sent_at: IS_READING,
        });
        let frame = Frame {
            announced: Announced::parse(&ping.encode(&ENVELOPE, &[])).expect("a ping"),
            body: Bytes::new(),
        };
        (self.coordinator).message(connection(0), frame, self.now, &mut self.effects);
        let Some(Effect::Say { header, .. }) = self.effects.pop() else {
            panic!("a pong");
        };
        let pong = Announced::parse(&header).expect("a pong").message;
        matches!(pong, Message::Pong(pong) if pong.sent_at == READING)
    }

    fn answer(&mut self, head: &ReplyHead, body: &[u8]) {
        let body = Bytes::copy_from_slice(body);
        (self.coordinator).answer(0, head, body, self.now, &mut self.effects);
    }
}

#[test]
fn a_slow_read_is_not_sent_again_while_its_core_works_on_it() {
    let mut rig = Rig::new(1);
    rig.request(0, 1, QUERY_TRANSFERS, &[newest(1)]);
    let (index, read) = rig.sent(0)[0];
    let mut elsewhere = RequestHead::default().reply(Status::NotLeader);
    elsewhere.leader = 2;
    for _ in 0..40 {
        let probe = reads::about(&read, PROBE, read.id | PROBE_BIT);
        assert_eq!(rig.sent(limits::PROBE_NS), [(index, probe)]);
        rig.answer(&probe.reply(Status::Ok), IN_PROGRESS);
        rig.answer(&elsewhere, &[]);
        assert!(rig.is_reading(1));
        assert!(!rig.is_reading(2));
    }
    rig.answer(&read.reply(Status::Ok), &[]);
    assert!(matches!(rig.effects[..], [Effect::Say { .. }]));
    assert_eq!(rig.sent(limits::PATIENCE_NS), []);
}

#[test]
fn a_read_that_no_core_confirms_is_cancelled_and_then_sent_once_more() {
    for status in [Status::Ok, Status::Unavailable] {
        let mut rig = Rig::new(1);
        rig.request(0, 1, QUERY_TRANSFERS, &[newest(1)]);
        let (index, read) = rig.sent(0)[0];
        let (_, probe) = rig.sent(limits::PROBE_NS)[0];
        rig.answer(&probe.reply(status), &[]);
        assert!(!rig.is_reading(1));
        let cancel = reads::about(&read, CANCEL, read.id | CANCEL_BIT);
        assert_eq!(rig.sent(3 * limits::PROBE_NS), [(index, cancel)]);
        let again = rig.sent(node::client::leaders::PAUSE_NS_MAX);
        assert!(matches!(again[..], [(other, head)] if other != index && head.id == read.id));
        rig.answer(&read.reply(Status::Unavailable), &[]);
        assert_eq!(rig.sent(node::client::leaders::PAUSE_NS_MAX), []);
    }
}

#[test]
fn the_reads_of_a_client_that_has_gone_are_cancelled() {
    let mut rig = Rig::new(2);
    rig.request(0, 1, QUERY_TRANSFERS, &[newest(8_000)]);
    let cancel = |(index, read): (usize, RequestHead)| {
        (index, reads::about(&read, CANCEL, read.id | CANCEL_BIT))
    };
    let cancels: Vec<_> = rig.sent(0).into_iter().map(cancel).collect();
    rig.coordinator.gone(connection(0));
    assert_eq!(rig.coordinator.next_due(), Some(Time(0)));
    assert_eq!((cancels.len(), rig.sent(0)), (2, cancels));
    let reads = &rig.coordinator.reads;
    assert_eq!((reads.windows, reads.bytes, reads.all.len()), (0, 0, 0));
}

#[test]
fn a_flood_of_reads_leaves_room_for_writes_and_for_other_readers() {
    for (filters, most) in [
        (vec![newest(1); 1_000], limits::READ_WINDOWS_MAX),
        (vec![newest(8_000)], limits::READ_BYTES_MAX / (8_000 * 128)),
    ] {
        let mut rig = Rig::new(2);
        for client in 1..=60 {
            rig.request(0, client, QUERY_TRANSFERS, &filters);
        }
        let mut sent = rig.sent(0);
        assert!((most - 2..=most).contains(&sent.len()), "{}", sent.len());
        rig.request(1, 100, QUERY_TRANSFERS, &filters);
        rig.request(0, 101, CREATE_TRANSFERS, &[Transfer::new(1, 1, 1)]);
        let clients: Vec<u128> = rig.sent(0).iter().map(|(_, head)| head.client).collect();
        assert_eq!(clients, [100, 101]);
        while !sent.is_empty() {
            assert!(sent.len() <= most);
            for (_, read) in &sent {
                rig.answer(&read.reply(Status::Ok), &[]);
            }
            sent = rig.sent(0);
        }
        assert_eq!(rig.effects.len(), 60, "every read gets its reply");
    }
}

impl Reads {
    /// Uses up the memory for requests.
    pub(in crate::service::coordinator) const fn fill(&mut self) {
        self.request_bytes = limits::READ_REQUEST_BYTES_MAX;
    }
}

#[test]
fn large_requests_to_read_never_stop_a_gateway_from_taking_others() {
    let mut rig = Rig::new(1);
    // The gateway of a single node needs no read leases.
    let mut layout = rig.coordinator.sub_requests.routing.layout.clone();
    layout.nodes.truncate(1);
    rig.coordinator = Coordinator::new(layout, 0, Arc::default());
    // A filter with the limit 0 uses memory, but is sent to no group.
    let mut filters = vec![AccountFilter::new_zeroed(); 8_000];
    filters[0].limit = 1.into();
    for client in 1..300 {
        rig.request(client as u32, client, GET_ACCOUNT_TRANSFERS, &filters);
        assert!(rig.coordinator.has_room());
    }
    assert!((50..75).contains(&rig.sent(0).len()));
    rig.request(0, 300, GET_ACCOUNT_TRANSFERS, &filters[..1]);
    assert_eq!(rig.sent(0).len(), 1, "a small read");
    rig.request(1_000, 301, GET_ACCOUNT_TRANSFERS, &filters);
    assert_eq!(rig.sent(0).len(), 1, "a large read from another origin");
    (0..=1_000).for_each(|index| rig.coordinator.gone(connection(index)));
    assert!(rig.coordinator.reads.request_bytes_of.is_empty());
}

#[test]
fn a_query_over_many_groups_keeps_only_the_rows_that_its_reply_can_have() {
    const GROUPS: u64 = 24;
    const LIMIT: u64 = 4_000;
    let mut rig = Rig::new(GROUPS);
    rig.request(0, 1, QUERY_TRANSFERS, &[newest(LIMIT as u32)]);
    let mut sent = VecDeque::from(rig.sent(0));
    while let Some((_, read)) = sent.pop_front() {
        let row = |at: u64| Transfer {
            timestamp: (1 + at * GROUPS + read.group).into(),
            ..Transfer::default()
        };
        let rows: Vec<Transfer> = (0..LIMIT).rev().map(row).collect();
        rig.answer(&read.reply(Status::Ok), rows.as_bytes());
        sent.extend(rig.sent(0));
        assert!(sent.len() * rows.as_bytes().len() <= limits::READ_WINDOW_BYTES);
        let requests = rig.coordinator.requests.all.values();
        let kept = requests.flat_map(|one| one.answers.iter().flatten());
        assert!(kept.map(Bytes::len).sum::<usize>() <= KEPT_BYTES);
    }
    let [Effect::Say { body, .. }] = &rig.effects[..] else {
        panic!("one reply");
    };
    let reply = Batches::parse(body, size_of::<Transfer>()).expect("one batch");
    let rows = <[Transfer]>::ref_from_bytes(reply.elements()).expect("transfers");
    let newest = (1..=GROUPS * LIMIT).rev().take(LIMIT as usize);
    assert!(rows.iter().map(|row| row.timestamp.get()).eq(newest));
}
