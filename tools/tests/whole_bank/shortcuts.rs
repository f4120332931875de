//! Tests the shortcut at real peering ports: the payee's region sends its two-phase commit vote
//! straight to the cluster that decides the payment. The test acts as the payer's gateway, because
//! regions on one machine are too near for the shortcut to gain anything.

use std::collections::BTreeMap;

use bytes::Bytes;
use engine::clock::SystemClock;
use engine::tls::Tls;
use engine::{Client, GroupId};
use ledger::transfer::Transfer;
use net::checksum::crc;
use net::client::{ClientConnection, ClientOptions};
use net::request::{ReplyHead, RequestHead, Status};

use transaction::routes::{Route, Routes};
use transaction::sequence::{Across, Chain, IntentCoordinator};
use transaction::{Ask, address, numbers};

use crate::processes::{TIMEOUT, until};
use crate::regions::bank::{Bank, MAP, Plan};
use crate::whole_bank::{DE, US, until_healthy};

const NORTH: u64 = address::of(9001, 0);

/// The connections of a coordinator in the region `de`.
struct Coordinator {
    local: Client,
    ports: BTreeMap<u32, ClientConnection>,
    id: u64,
}

impl Coordinator {
    fn send(&mut self, request: &Ask) -> u64 {
        self.id += 1;
        let head = RequestHead {
            id: self.id,
            operation: request.operation,
            ..RequestHead::default()
        };
        if let Some(port) = self.ports.get_mut(&address::cluster(request.group)) {
            let body = Bytes::from(request.body.clone());
            port.send(&head, std::slice::from_ref(&body), crc(&body))
                .expect("the port is open");
        }
        self.id
    }

    fn answer(&mut self, request: &Ask, id: u64) -> Bytes {
        let Some(port) = self.ports.get_mut(&address::cluster(request.group)) else {
            return (self
                .local
                .request(GroupId(0), request.operation, request.body.clone()))
            .expect("an answer");
        };
        loop {
            let frame = port.receive(TIMEOUT).expect("an answer");
            let head = ReplyHead::decode(&frame.head).expect("a reply");
            if head.id == id {
                assert_eq!(head.status, Status::Ok);
                return Bytes::copy_from_slice(&frame.bulk);
            }
        }
    }

    /// Makes a payment, and returns the number of its rounds that waited for other regions.
    fn pay(&mut self, transfers: &[Transfer]) -> usize {
        let chain = Chain {
            number: numbers::first(49, 7, self.id, 0, transfers.iter()),
            events: [49, 1]
                .map(|cluster| address::of(cluster, 0))
                .into_iter()
                .zip(transfers.to_vec())
                .collect(),
            across: Some(Across {
                home: 49,
                decider: Some(NORTH),
            }),
        };
        let routes = Routes::from([(1, Route::new(NORTH, true))]);
        let (mut sequence, mut trips) = (
            IntentCoordinator::new(vec![chain.into()], 0, &[NORTH]).by_routes(&routes),
            0,
        );
        loop {
            let requests = sequence.asks();
            sequence
                .take_news()
                .iter()
                .for_each(|news| _ = self.send(news));
            if requests.is_empty() {
                assert!(sequence.results()[0].iter().all(|one| one.is_created()));
                return trips;
            }
            let ids = Vec::from_iter(requests.iter().map(|request| self.send(request)));
            let answers = Vec::from_iter(
                requests
                    .iter()
                    .zip(ids)
                    .map(|(request, id)| self.answer(request, id)),
            );
            sequence.answered(&answers).expect("they fit");
            trips += usize::from(
                requests
                    .iter()
                    .any(|request| address::cluster(request.group) != 49),
            );
        }
    }
}

#[test]
fn the_payee_votes_at_the_decision_cluster_also_after_that_has_restarted() {
    let mut bank = Bank::open(Plan::SMALL, &[("de", 49), ("us", 1)], &[("north", 9001)]);
    let tls = Tls::open(&bank.files.certificate("de")).expect("the region's certificate");
    let (mut sent, mut id) = (Vec::new(), 0);
    for _ in 0..2 {
        until_healthy(&bank);
        let connect = |at: usize| {
            let region = &bank.regions[at];
            let options = ClientOptions {
                clock: || SystemClock.now().0,
                ..ClientOptions::new(region.id())
            };
            let port = ClientConnection::connect_secured(
                bank[at].ports[0].peering,
                options,
                tls.credentials(),
            );
            Some((region.id() as u32, port.ok()?))
        };
        let mut ports = None;
        until("the ports are open", || {
            ports = [US, 2].into_iter().map(connect).collect();
            ports.is_some()
        });
        let layout = bank[DE].layout();
        let local = Client::new(layout, u128::from(id) + 1);
        let mut coordinator = Coordinator {
            local,
            ports: ports.expect("just seen"),
            id,
        };
        // Retry, because a payment whose direct vote is lost falls back to the ordinary route.
        until("a payment takes the shortcut", || {
            sent.push(bank.payment(1 + sent.len() as u128, DE, &[US], 5));
            coordinator.pay(&sent[sent.len() - 1]) == 1
        });
        id = coordinator.id;
        bank.start(2, MAP);
    }
    assert_eq!(bank.check(&sent), sent.len());
    until("the node has a route", || {
        bank.document(DE, "status --bank")["routes"]["us"]["decider"] == "north"
    });
}
