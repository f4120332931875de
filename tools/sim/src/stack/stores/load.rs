//! The requests of a world whose store loses objects.
//!
//! One client sends batches of valid transfers, one after the other. The n-th transfer of a group is
//! therefore the group's n-th row, until some transfer is booked twice. A second client repeats and
//! reads old transfers. A third client sends the operator's requests.

use std::collections::BTreeMap;

use bytes::Bytes;
use ledger::account::Account;
use ledger::instruction::operation::{CREATE_ACCOUNTS, CREATE_TRANSFERS, LOOKUP_TRANSFERS};
use ledger::status::CreateResult;
use ledger::transfer::Transfer;
use net::request::Consistency;
use xxhash_rust::xxh3::xxh3_64;
use zerocopy::little_endian::U128;
use zerocopy::{FromBytes, IntoBytes};

use crate::chance::Chance;
use crate::history::{Done, Request};
use crate::verdict::Scope;
use crate::world::World;

/// The numbers of the clients.
const WRITER: usize = 0;
const READER: usize = 1;
const OPERATOR: usize = 2;
/// The number of accounts in each group.
const ACCOUNTS: u64 = 4;

pub(super) struct Load {
    chance: Chance,
    has_random_ids: bool,
    /// The probability that a step sends a request for an old transfer, in permille. Without such
    /// requests, only the scrubber can find a loss.
    old_permille: u64,
    /// The number of transfers that were sent to each group. The next field is the number that each group should get.
    sent: Vec<u64>,
    wanted: u64,
    /// The group and the row of each transfer that is to be repeated.
    repeats: Vec<(u64, u64)>,
    is_waiting: bool,
    requests: u64,
}

impl Load {
    pub(super) fn new(world: &mut World) -> Self {
        let mut chance = Chance::named(world.plan.seed, "load");
        let mut load = Self {
            has_random_ids: chance.permille(400),
            old_permille: chance.pick(&[0, 100]),
            chance,
            sent: vec![0; world.nodes[0].groups as usize],
            wanted: 0,
            repeats: Vec::new(),
            is_waiting: true,
            requests: 0,
        };
        world.clients[WRITER].is_patient = true;
        for group in 0..world.nodes[0].groups {
            let account = |number| Account {
                id: account_id(group, number).into(),
                ledger: 1.into(),
                code: 1.into(),
                ..Account::default()
            };
            let accounts = Vec::from_iter((0..ACCOUNTS).map(account));
            load.send(world, WRITER, group, CREATE_ACCOUNTS, accounts.as_bytes());
        }
        load
    }

    /// Schedules this many more transfers for each group.
    pub(super) const fn add(&mut self, transfers: u64) {
        self.wanted += transfers;
    }

    /// Schedules a repeat of the transfers that are stored in these rows.
    pub(super) fn repeat(&mut self, group: u64, rows: [u64; 3]) {
        self.repeats.extend(rows.map(|row| (group, row)));
    }

    /// Returns whether all new transfers were answered, and all planned repeats were sent.
    pub(super) fn is_done(&self) -> bool {
        let is_sent = self.repeats.is_empty() && self.sent.iter().all(|sent| *sent >= self.wanted);
        is_sent && !self.is_waiting
    }

    pub(super) fn step(&mut self, world: &mut World) {
        self.is_waiting = !is_idle(world, WRITER);
        if !self.is_waiting {
            (0..self.sent.len()).for_each(|group| self.send_new(world, group));
        }
        if is_idle(world, READER) {
            if let Some((group, row)) = self.repeats.pop() {
                self.request_old_row(world, group, row, CREATE_TRANSFERS);
            } else if self.chance.permille(self.old_permille) {
                let group = self.chance.below(self.sent.len() as u64);
                let row = self.chance.below(world.horizon_of(group).max(1));
                let operation = self.chance.pick(&[CREATE_TRANSFERS, LOOKUP_TRANSFERS]);
                self.request_old_row(world, group, row, operation);
            }
        }
    }

    fn send_new(&mut self, world: &mut World, group: usize) {
        let first = self.sent[group];
        let end = self.wanted.min(first + self.chance.between(16, 80));
        if first < end {
            (self.sent[group], self.is_waiting) = (end, true);
            let group = group as u64;
            let batch = Vec::from_iter((first..end).map(|row| self.transfer(group, row)));
            self.send(world, WRITER, group, CREATE_TRANSFERS, batch.as_bytes());
        }
    }

    fn request_old_row(&mut self, world: &mut World, group: u64, row: u64, operation: u8) {
        let old = self.transfer(group, row);
        let body = match operation {
            LOOKUP_TRANSFERS => old.id.as_bytes(),
            _ => old.as_bytes(),
        };
        if row < world.horizon_of(group) {
            self.send(world, READER, group, operation, body);
        }
    }

    /// Sends an operator's request without retries, and returns its number.
    pub(super) fn send_for_operator(
        &mut self,
        world: &mut World,
        group: u64,
        operation: u8,
        body: &[u8],
    ) -> u64 {
        self.send(world, OPERATOR, group, operation, body);
        self.requests
    }

    pub(super) fn is_operator_idle(world: &World) -> bool {
        is_idle(world, OPERATOR)
    }

    /// Returns the group, the id and the original timestamp of each old transfer that the ledger has
    /// forgotten. A transfer counts as forgotten if a lookup or a retry did not return that timestamp.
    pub(super) fn forgotten(world: &World) -> Vec<(u64, u128, u64)> {
        let (mut timestamps, mut forgotten) = (BTreeMap::new(), Vec::new());
        let of = |client| {
            world
                .history
                .done
                .iter()
                .filter(move |it| it.client == client)
        };
        let results = |done: &Done| {
            let transfers = <[Transfer]>::ref_from_bytes(&done.request.payload).expect("transfers");
            let results = <[CreateResult]>::ref_from_bytes(&done.reply).expect("results");
            let pairs = transfers.iter().zip(results);
            Vec::from_iter(pairs.map(|(transfer, it)| (transfer.id.get(), it.timestamp.get())))
        };
        for done in of(WRITER).filter(|it| it.request.operation == CREATE_TRANSFERS) {
            timestamps.extend(results(done));
        }
        for done in of(READER) {
            let (id, _) =
                U128::read_from_prefix(&done.request.payload).expect("it begins with an id");
            let timestamp = match done.request.operation {
                CREATE_TRANSFERS => Some(results(done)[0].1),
                _ => Transfer::read_from_bytes(&done.reply)
                    .ok()
                    .map(|it| it.timestamp.get()),
            };
            let first = timestamps[&id.get()];
            if timestamp != Some(first) {
                forgotten.push((done.request.scope.group, id.get(), first));
            }
        }
        forgotten
    }

    /// Returns the transfer that becomes this row.
    fn transfer(&self, group: u64, row: u64) -> Transfer {
        let scattered = xxh3_64([group, row].as_bytes());
        let high = if self.has_random_ids {
            scattered >> 1
        } else {
            group
        };
        Transfer {
            id: (u128::from(high) << 64 | u128::from(row + 1)).into(),
            debit_account_id: account_id(group, row % ACCOUNTS).into(),
            credit_account_id: account_id(group, (row + 1) % ACCOUNTS).into(),
            amount: u128::from(1 + scattered % 1_000).into(),
            user_data_64: scattered.into(),
            ledger: 1.into(),
            code: 1.into(),
            ..Transfer::default()
        }
    }

    fn send(&mut self, world: &mut World, client: usize, group: u64, operation: u8, body: &[u8]) {
        self.requests += 1;
        world.clients[client].requests.push(Request {
            number: self.requests,
            scope: Scope { cluster: 0, group },
            operation,
            payload: Bytes::copy_from_slice(body),
            consistency: Consistency::Linearizable,
            is_once: client == OPERATOR,
            is_repeat: false,
        });
        world.alarm(client, world.now + 1);
    }
}

fn is_idle(world: &World, number: usize) -> bool {
    let client = &world.clients[number];
    client.waits_for().is_none() && client.requests.is_empty()
}

fn account_id(group: u64, number: u64) -> u128 {
    u128::from(group + 1) << 64 | u128::from(number + 1)
}
