//! The `bank` workload, in which clients create accounts, move money between them, read, and repeat
//! old requests.
//!
//! - Ids are unique within a run, and a retry carries the same bytes.
//! - All kinds of transfer occur: plain, linked and pending ones, posts, voids and refused ones, in
//!   small and large batches.

use std::collections::BTreeMap;

use bytes::Bytes;
use engine::sessions::REGISTER;
use ledger::account::{Account, AccountFlags};
use ledger::credit_limit::CreditLimit;
use ledger::instruction::operation;
use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transfer::{Transfer, TransferFlags};
use net::request::Consistency;
use shard::log_archive::ENTRIES;
use zerocopy::FromBytes;
use zerocopy::IntoBytes;
use zerocopy::little_endian::{U16, U32, U64, U128};

use crate::archived_log_judge;
use crate::chance::Chance;
use crate::history::{Done, Request};
use crate::machine::is_write;
use crate::traits::{Trait, Traits};
use crate::verdict::Scope;

/// The number of accounts in each group.
const ACCOUNTS: u64 = 12;
/// The maximum length of each list of past requests or transfers that a client keeps for a group.
const REMEMBERED: usize = 64;
/// The largest number of ids in a long lookup, which a replica executes in several slices.
const LONG_LOOKUP_IDS: u64 = 200;

/// The generator of `bank` requests. There is one per client.
#[derive(Debug)]
pub struct BankWorkload {
    chance: Chance,
    client: usize,
    cluster: usize,
    groups: u64,
    requests: u64,
    transfers: u64,
    /// The maximum number of ids in a lookup of accounts.
    lookup_ids_max: u64,
    groups_known: BTreeMap<u64, GroupKnowledge>,
}

#[derive(Debug, Default)]
struct GroupKnowledge {
    has_accounts: bool,
    /// The highest log index that a reply has named.
    newest: u64,
    /// The ids of transfers that are known to exist.
    known: Vec<u128>,
    /// The ids of pending transfers that this client has neither posted nor voided.
    reserved: Vec<u128>,
    /// The operation and body of acknowledged writes, which the client may repeat.
    written: Vec<(u8, Bytes)>,
}

impl BankWorkload {
    #[must_use]
    pub(crate) fn new(
        client: usize,
        cluster: usize,
        groups: u64,
        seed: u64,
        traits: Traits,
    ) -> Self {
        let chance = Chance::named(seed.wrapping_add(client as u64), "teller");
        Self {
            chance,
            client,
            cluster,
            groups,
            requests: 0,
            transfers: 0,
            lookup_ids_max: match traits.has(Trait::LongLookups) {
                true => LONG_LOOKUP_IDS,
                false => ACCOUNTS,
            },
            groups_known: BTreeMap::new(),
        }
    }

    pub(crate) fn next_request(&mut self) -> Request {
        let group = self.chance.below(self.groups);
        self.next_for(group)
    }

    /// Returns the next request for the given group.
    pub(crate) fn next_for(&mut self, group: u64) -> Request {
        let has_accounts = self.groups_known.entry(group).or_default().has_accounts;
        let draw = self.chance.below(100);
        let (operation, payload) = match draw {
            _ if !has_accounts => (
                operation::CREATE_ACCOUNTS,
                accounts(group, self.ledger(group)),
            ),
            0..=54 => (operation::CREATE_TRANSFERS, self.batch(group, 4)),
            55..=57 => (operation::CREATE_TRANSFERS, self.batch(group, 120)),
            58..=71 => (operation::LOOKUP_ACCOUNTS, self.account_ids(group)),
            72..=83 => (operation::LOOKUP_TRANSFERS, self.transfer_ids(group)),
            84..=86 => (operation::AUDIT, Bytes::new()),
            87 => (
                ENTRIES,
                archived_log_judge::request_from(self.old_index(group)),
            ),
            88 if group == 0 => {
                let origin = self.client as u32 % 3;
                (REGISTER, Bytes::copy_from_slice(&origin.to_le_bytes()))
            }
            88 => (operation::PULSE, Bytes::new()),
            89 => (operation::SET_CREDIT_LIMITS, self.limit(group)),
            _ => self.again(group),
        };
        let mut request = self.request(group, operation, payload);
        request.is_repeat = has_accounts && draw >= 90;
        request
    }

    /// Returns a write to the given group that is retried until it is answered.
    pub(crate) fn write_to(&mut self, group: u64) -> Request {
        let payload = self.batch(group, 2);
        let mut request = self.request(group, operation::CREATE_TRANSFERS, payload);
        request.is_once = false;
        request
    }

    fn request(&mut self, group: u64, operation: u8, payload: Bytes) -> Request {
        self.requests += 1;
        // Any replica may answer a request for a group's archived log.
        let is_local = operation == ENTRIES || !is_write(operation) && self.chance.permille(200);
        Request {
            number: (self.client as u64 + 1) << 32 | self.requests,
            scope: Scope::new(self.cluster, group),
            operation,
            payload,
            consistency: if is_local {
                Consistency::Local
            } else {
                Consistency::Linearizable
            },
            is_once: self.chance.permille(100),
            is_repeat: false,
        }
    }

    /// Updates the client's knowledge from an answer.
    pub(crate) fn learn(&mut self, done: &Done) {
        let knowledge = self
            .groups_known
            .entry(done.request.scope.group)
            .or_default();
        knowledge.newest = knowledge.newest.max(done.index);
        match done.request.operation {
            operation::CREATE_ACCOUNTS => knowledge.has_accounts = true,
            operation::SET_CREDIT_LIMITS => {}
            operation::CREATE_TRANSFERS => knowledge.learn(&done.request.payload, &done.reply),
            _ => return,
        }
        let written = (done.request.operation, done.request.payload.clone());
        remember(&mut knowledge.written, written, self.chance.roll());
    }

    /// Returns an earlier write, byte for byte, to test idempotency.
    fn again(&mut self, group: u64) -> (u8, Bytes) {
        let written = &self.groups_known.entry(group).or_default().written;
        if written.is_empty() {
            return (
                operation::CREATE_ACCOUNTS,
                accounts(group, self.ledger(group)),
            );
        }
        written[self.chance.place(written.len())].clone()
    }

    /// Returns a uniformly random index of the group's log. The entry at that index may have been truncated already.
    fn old_index(&mut self, group: u64) -> u64 {
        let newest = self.groups_known.entry(group).or_default().newest;
        1 + self.chance.below(newest.max(1))
    }

    /// Returns a request that changes a credit limit. It mostly names the account that may not be
    /// overdrawn, and sometimes one without that restriction.
    fn limit(&mut self, group: u64) -> Bytes {
        self.transfers += 1;
        let change = CreditLimit {
            id: U128::new(self.event_id(group)),
            account_id: U128::new(account_id(group, u64::from(self.chance.permille(100)))),
            amount: U128::new(u128::from(self.chance.below(5_000))),
            ledger: self.ledger(group),
            ..CreditLimit::default()
        };
        Bytes::copy_from_slice(change.as_bytes())
    }

    /// Returns a group's ledger. A ledger's group is the ledger's number modulo the number of groups.
    fn ledger(&self, group: u64) -> U32 {
        U32::new((self.groups + group) as u32)
    }

    /// Returns the id of the newest transfer or credit limit change.
    fn event_id(&self, group: u64) -> u128 {
        u128::from(group + 1) << 96 | (self.client as u128 + 1) << 64 | u128::from(self.transfers)
    }

    fn account_ids(&mut self, group: u64) -> Bytes {
        let count = self.chance.between(1, self.lookup_ids_max);
        // The range includes one account that does not exist.
        let ids: Vec<U128> = (0..count)
            .map(|_| U128::new(account_id(group, self.chance.below(ACCOUNTS + 1))))
            .collect();
        Bytes::copy_from_slice(ids.as_bytes())
    }

    fn transfer_ids(&mut self, group: u64) -> Bytes {
        let known = &self.groups_known.entry(group).or_default().known;
        let mut ids = vec![U128::new(u128::from(self.chance.roll()) << 64 | 7)];
        if !known.is_empty() {
            ids.extend(
                (0..self.chance.between(1, 8))
                    .map(|_| U128::new(known[self.chance.place(known.len())])),
            );
        }
        Bytes::copy_from_slice(ids.as_bytes())
    }

    fn batch(&mut self, group: u64, most: u64) -> Bytes {
        let count = self.chance.between(1, most);
        let mut batch: Vec<Transfer> = (0..count).map(|_| self.transfer(group)).collect();
        if count > 1 && self.chance.permille(150) {
            for transfer in &mut batch[..count as usize - 1] {
                transfer.flags = U16::new(transfer.flags.get() | TransferFlags::LINKED.0);
            }
        }
        Bytes::copy_from_slice(batch.as_bytes())
    }

    fn transfer(&mut self, group: u64) -> Transfer {
        self.transfers += 1;
        let (id, ledger) = (self.event_id(group), self.ledger(group));
        let chance = &mut self.chance;
        let debit = chance.below(ACCOUNTS);
        // Occasionally both accounts are the same, so that the ledger refuses the transfer.
        let credit = (debit + chance.below(ACCOUNTS)) % ACCOUNTS;
        let mut transfer = Transfer {
            id: U128::new(id),
            debit_account_id: U128::new(account_id(group, debit)),
            credit_account_id: U128::new(account_id(group, credit)),
            amount: U128::new(u128::from(chance.between(1, 1000))),
            user_data_64: U64::new(chance.roll()),
            ledger,
            code: U16::new(7),
            ..Transfer::default()
        };
        let reserved = &mut self.groups_known.entry(group).or_default().reserved;
        match chance.below(10) {
            0 | 1 => {
                transfer.flags = U16::new(TransferFlags::PENDING.0);
                transfer.timeout = U32::new(u32::try_from(chance.below(4)).expect("small"));
            }
            2 if !reserved.is_empty() => {
                let way = [
                    TransferFlags::POST_PENDING_TRANSFER,
                    TransferFlags::VOID_PENDING_TRANSFER,
                ];
                let way = chance.pick(&way);
                let whole = if way == TransferFlags::POST_PENDING_TRANSFER {
                    u128::MAX
                } else {
                    0
                };
                let index = chance.place(reserved.len());
                transfer = Transfer {
                    id: transfer.id,
                    pending_id: U128::new(reserved.swap_remove(index)),
                    amount: U128::new(whole),
                    flags: U16::new(way.0),
                    ..Transfer::default()
                };
            }
            _ => {}
        }
        transfer
    }
}

impl GroupKnowledge {
    fn learn(&mut self, payload: &[u8], reply: &[u8]) {
        let Ok(transfers) = <[Transfer]>::ref_from_bytes(payload) else {
            return;
        };
        let Ok(results) = <[CreateResult]>::ref_from_bytes(reply) else {
            return;
        };
        for (transfer, result) in transfers.iter().zip(results) {
            if result.transfer_status() == Some(CreateTransferStatus::Created) {
                let id = transfer.id.get();
                remember(&mut self.known, id, id as u64);
                if transfer.flags.get() & TransferFlags::PENDING.0 != 0 {
                    remember(&mut self.reserved, id, id as u64);
                }
            }
        }
    }
}

fn account_id(group: u64, number: u64) -> u128 {
    u128::from(group + 1) << 64 | u128::from(number + 1)
}

/// Returns the request body that creates a group's accounts. One of them may not be overdrawn.
fn accounts(group: u64, ledger: U32) -> Bytes {
    let account = |number| Account {
        id: U128::new(account_id(group, number)),
        ledger,
        code: U16::new(3),
        flags: U16::new(match number {
            0 => AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS.0,
            1 => AccountFlags::HISTORY.0,
            _ => 0,
        }),
        ..Account::default()
    };
    let all: Vec<Account> = (0..ACCOUNTS).map(account).collect();
    Bytes::copy_from_slice(all.as_bytes())
}

fn remember<T>(list: &mut Vec<T>, item: T, roll: u64) {
    if list.len() < REMEMBERED {
        list.push(item);
    } else {
        let index = usize::try_from(roll % REMEMBERED as u64).expect("small");
        list[index] = item;
    }
}
