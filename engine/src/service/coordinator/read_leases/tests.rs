//! Tests three gateways that get copies of one read, with the real read leases of three nodes.

use std::sync::Arc;

use ledger::filter::QueryFilter;
use ledger::instruction::operation::{CLOSE_TIME, LOOKUP_ACCOUNTS, QUERY_TRANSFERS};
use net::request::Status;
use net::tigerbeetle::message::{Envelope, Request};
use net::tigerbeetle::{Release, batches};
use net::transport::ConnectionId;
use shard::shard::reads::claims::Claims;
use shard::shard::reads::{CANCEL, IN_PROGRESS, PROBE};
use zerocopy::{FromZeros, IntoBytes};

use super::*;
use crate::service::coordinator::Coordinator;
use crate::service::sessions::SESSION_OF;
use node::config::{Layout, NodeAddress};

const SESSION: u32 = 5;

/// A cluster with two groups, whose reads last until the test ends them.
#[derive(Default)]
struct Cluster {
    gateways: Vec<Coordinator>,
    leases: [Claims; 3],
    leader: usize,
    /// The format level of group 0.
    level: u32,
    /// True if the nodes grant these gateways no read leases.
    refuses_leases: bool,
    /// True if the cores no longer confirm that reads are in progress.
    is_stuck: bool,
    now: Time,
    /// The sub-requests that have begun to read a group, each with its gateway.
    begun: Vec<(usize, RequestHead)>,
    /// The gateways that have replied.
    replied: Vec<usize>,
    lease_requests: usize,
}

const fn connection(origin: u32) -> ClientConnectionId {
    ClientConnectionId {
        place: origin,
        turn: 0,
        origin,
    }
}

impl Cluster {
    fn new() -> Self {
        let node = |id: u32| NodeAddress {
            id,
            address: ([127, 0, 0, 1], 4_000 + id as u16).into(),
        };
        let layout = Layout::new(1, (1..=3).map(node).collect(), 1, 2);
        let gateway = |node_index| Coordinator::new(layout.clone(), node_index, Arc::default());
        Self {
            gateways: (0..3).map(gateway).collect(),
            level: machine::levels::LEVEL_MIN.into(),
            ..Self::default()
        }
    }

    fn send(&mut self, gateway: usize, origin: u32, number: u32, operation: u8, body: Vec<u8>) {
        // With this view number, every gateway serves the request itself, and does not leave it to the leader's
        // gateway.
        let envelope = Envelope {
            cluster: 1,
            view: u32::MAX,
            release: Release::MAX,
            replica: 0,
        };
        let request = Request {
            parent: 0,
            client: 7,
            session: SESSION.into(),
            timestamp: 0,
            number,
            operation,
            latency: 0,
            checksum: 0,
        };
        let (from, mut out) = (connection(origin), Vec::new());
        self.gateways[gateway].request(from, envelope, request, body.into(), self.now, &mut out);
        self.carry_out(gateway, out);
    }

    /// Sends an ascending query over both groups.
    fn query(&mut self, gateway: usize, origin: u32, number: u32) {
        let mut filter = QueryFilter::new_zeroed();
        filter.limit = 1.into();
        let mut body = filter.as_bytes().to_vec();
        batches::close(&mut body, 0, &[1], size_of::<QueryFilter>());
        self.send(gateway, origin, number, QUERY_TRANSFERS, body);
    }

    fn look_up(&mut self, gateway: usize, ids: usize) {
        let mut body = vec![1; 16 * ids];
        batches::close(&mut body, 0, &[ids as u16], 16);
        self.send(gateway, 1, 1, LOOKUP_ACCOUNTS, body);
    }

    fn carry_out(&mut self, gateway: usize, mut effects: Vec<Effect>) {
        while !effects.is_empty() {
            let Effect::Ask {
                place: node_index,
                head,
                body,
                ..
            } = effects.remove(0)
            else {
                self.replied.push(gateway);
                continue;
            };
            self.lease_requests += usize::from(head.group == CLAIM);
            let (from, leads) = (ConnectionId(gateway as _), node_index == self.leader);
            let answer = match (head.group, head.operation) {
                (CLAIM, _) if self.refuses_leases => Err(Status::UnknownGroup),
                (CLAIM, _) => {
                    (self.leases[node_index].request(from, (&head, &body), leads, self.now))
                        .map(<[u8]>::to_vec)
                }
                (PROBE, _) if !self.is_stuck => Ok(IN_PROGRESS.to_vec()),
                (PROBE | CANCEL, _) => continue,
                (_, SESSION_OF) => Ok([SESSION, 0, 0, self.level].map(u32::to_le_bytes).concat()),
                (_, CLOSE_TIME) => Ok((1 + self.now.0).to_le_bytes().to_vec()),
                _ => {
                    self.begun.push((gateway, head));
                    continue;
                }
            };
            let mut reply = head.reply(answer.clone().err().unwrap_or(Status::Ok));
            reply.leader = self.leader as u32 + 1;
            let body = answer.unwrap_or_default().into();
            self.gateways[gateway].answer(0, &reply, body, self.now, &mut effects);
        }
    }

    fn pass(&mut self, nanos: u64) {
        for _ in 0..nanos / limits::SWEEP_NS {
            self.now = self.now.plus(limits::SWEEP_NS);
            for gateway in 0..3 {
                let mut out = Vec::new();
                self.gateways[gateway].sweep(self.now);
                self.gateways[gateway].tick(false, self.now, &mut out);
                self.carry_out(gateway, out);
            }
        }
    }

    /// Answers one of the sub-requests that have begun.
    fn finish(&mut self, nth: usize) {
        let ((gateway, head), mut out) = (self.begun[nth], Vec::new());
        let reply = head.reply(Status::Ok);
        self.gateways[gateway].answer(0, &reply, Bytes::new(), self.now, &mut out);
        self.carry_out(gateway, out);
    }

    fn readers(&self) -> Vec<usize> {
        self.begun.iter().map(|(gateway, _)| *gateway).collect()
    }
}

#[test]
fn a_read_that_is_repeated_at_every_gateway_is_begun_once() {
    let mut cluster = Cluster::new();
    let repeat = |cluster: &mut Cluster, nanos| {
        for gateway in [1, 0, 2] {
            cluster.query(gateway, 1, 1);
        }
        cluster.pass(nanos);
        assert_eq!(cluster.readers(), [1, 1]);
    };
    repeat(&mut cluster, limits::SWEEP_NS);
    for leader in [2, 1, 0] {
        cluster.leader = leader;
        repeat(&mut cluster, 2 * CLAIM_NS);
    }
    cluster.finish(0);
    repeat(&mut cluster, 2 * CLAIM_NS);
    cluster.finish(1);
    cluster.query(2, 1, 1);
    cluster.pass(2 * CLAIM_NS);
    assert_eq!(
        (cluster.readers(), &cluster.replied),
        (vec![1, 1], &vec![1])
    );
    assert!(
        cluster
            .gateways
            .iter()
            .all(|one| one.read_leases.0.is_empty())
    );
    cluster.query(2, 1, 2);
    assert_eq!(cluster.readers()[2..], [2, 2], "the next request");
}

#[test]
fn another_gateway_takes_over_when_the_connection_or_the_execution_is_gone() {
    let mut cluster = Cluster::new();
    cluster.query(0, 1, 1);
    cluster.gateways[0].gone(connection(1));
    cluster.pass(limits::SWEEP_NS);
    cluster.query(1, 1, 1);
    // If the connection closes, the reply may have been lost.
    (2..4).for_each(|nth| cluster.finish(nth));
    cluster.gateways[1].gone(connection(1));
    cluster.pass(limits::SWEEP_NS);
    cluster.query(2, 1, 1);
    assert_eq!(cluster.readers(), [0, 0, 1, 1, 2, 2]);
    cluster.is_stuck = true;
    cluster.pass(limits::PATIENCE_NS + CLAIM_NS);
    cluster.query(0, 1, 1);
    assert!(cluster.readers().ends_with(&[2, 0, 0]));
}

#[test]
fn a_read_that_one_gateway_refuses_is_begun_by_the_next() {
    let mut cluster = Cluster::new();
    cluster.gateways[0].reads.fill();
    cluster.look_up(0, 600);
    cluster.pass(limits::SWEEP_NS);
    cluster.look_up(1, 600);
    assert_eq!(cluster.readers(), [1, 1]);
}

#[test]
fn a_claim_ends_with_the_connection_to_which_its_request_has_moved() {
    let mut cluster = Cluster::new();
    cluster.query(0, 1, 1);
    cluster.query(0, 2, 1);
    for (closed, readers) in [(1, &[0, 0][..]), (2, &[0, 0, 1, 1])] {
        cluster.gateways[0].gone(connection(closed));
        cluster.pass(limits::SWEEP_NS);
        cluster.query(1, 1, 1);
        assert_eq!(cluster.readers(), readers);
    }
}

#[test]
fn neither_a_client_with_the_same_id_nor_a_refused_lease_suppresses_a_read() {
    for (refuses_leases, origin) in [(false, 2), (true, 1)] {
        let mut cluster = Cluster::new();
        cluster.refuses_leases = refuses_leases;
        cluster.query(0, origin, 9);
        cluster.query(1, 1, 1);
        assert_eq!(cluster.readers(), [0, 0, 1, 1]);
    }
}

#[test]
fn the_smallest_lookup_is_begun_once_too() {
    let mut cluster = Cluster::new();
    cluster.look_up(0, 1);
    cluster.look_up(1, 1);
    assert_eq!((cluster.lease_requests, cluster.readers()), (2, vec![0, 0]));
}

#[test]
fn nothing_is_sent_to_groups_below_the_lowest_level_that_runs() {
    let mut cluster = Cluster::new();
    cluster.level -= 1;
    cluster.look_up(0, 1);
    assert_eq!((cluster.readers(), cluster.replied.len()), (vec![], 0));
    cluster.level += 1;
    cluster.look_up(0, 1);
    assert_eq!(cluster.readers(), [0, 0]);
}
