//! Tests that every read can be cut into small time slices, and still reflects the state at a single
//! instant.

use std::collections::BTreeMap;

use ledger::account::{Account, AccountFlags};
use ledger::change::{ChangeEventsFilter, ChangesFilter};
use ledger::credit_limit::{CreditLimit, CreditLimitFilter};
use ledger::filter::{AccountFilter, QueryFilter, TransferFilter};
use ledger::instruction::{OPERATIONS, operation as op};
use ledger::ledger::Ledger;
use ledger::limits::{Limits, SAFE_RETRIES_LEVEL};
use ledger::period::{Moment, SumsFilter};
use ledger::transaction::{OpenFilter, Reserve, Resolve, number, reservation_id};
use ledger::transfer::{Transfer, TransferFlags};
use machine::ids::Index;
use machine::state_machine::{QueryProgress, QuerySlice, StateMachine};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use zerocopy::{FromZeros, IntoBytes};

use crate::commands::{attach_due, attach_next, command, execute, reply_to};

/// The number of cross-group transactions that a `Bank` may begin.
const TRANSACTIONS: u64 = 60;

/// A ledger whose tables keep changing in every way.
struct Bank {
    ledger: Ledger,
    random: ChaCha8Rng,
    index: u64,
    accounts: u64,
    ids: u64,
}

struct Read {
    operation: u8,
    body: Vec<u8>,
    progress: QueryProgress,
    reply: Vec<u8>,
    slices: usize,
}

impl Read {
    fn new(operation: u8, body: &[u8]) -> Self {
        Self {
            operation,
            body: body.to_vec(),
            progress: None,
            reply: Vec::new(),
            slices: 0,
        }
    }
}

impl Bank {
    fn new(seed: u64, chapter_rows: usize, accounts: u64) -> Self {
        let limits = Limits {
            chapter_rows,
            ..Limits::default()
        };
        let mut bank = Self {
            ledger: Ledger::new(limits).expect("sound limits"),
            random: ChaCha8Rng::seed_from_u64(seed),
            index: 0,
            accounts: 0,
            ids: 0,
        };
        // Format level 1 has dense indexes, and level 5 has sparse ones.
        (bank.ledger).raise([SAFE_RETRIES_LEVEL, 1][seed as usize % 2]);
        bank.open_accounts(accounts);
        bank
    }

    fn below(&mut self, bound: u64) -> u64 {
        self.random.next_u64() % bound
    }

    fn apply(&mut self, operation: u8, payload: &[u8]) {
        self.index += 1;
        let command = command(self.index, self.index * 100_000_000, operation, payload);
        assert!(self.ledger.admit(operation, payload).is_ok(), "{operation}");
        execute(&mut self.ledger, command);
    }

    fn open_accounts(&mut self, count: u64) {
        let account = |id: u64| Account {
            user_data_64: (id % 3).into(),
            ..Account::new(id.into(), 1, 1).with_flags(match id {
                3 => AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS,
                _ => AccountFlags::HISTORY,
            })
        };
        let ids = self.accounts + 1..=self.accounts + count;
        let accounts: Vec<Account> = ids.map(account).collect();
        self.accounts += count;
        self.apply(op::CREATE_ACCOUNTS, accounts.as_bytes());
    }

    /// Returns one of a few busy accounts, or any account, or one that does not exist yet.
    fn account(&mut self) -> u128 {
        let bound = [4, self.accounts + 3][self.below(2) as usize];
        u128::from(1 + self.below(bound))
    }

    fn plain(&mut self) -> Transfer {
        self.ids += 1;
        Transfer::new(self.ids.into(), 1, 1 + self.below(3) as u16)
            .between(self.account(), self.account())
            .with_amount(1 << self.below(6))
    }

    fn transfer(&mut self) -> Transfer {
        let mut one = self.plain();
        one.user_data_32 = (self.below(4) as u32).into();
        let earlier = u128::from(self.ids.saturating_sub(self.below(20)));
        match self.below(40) {
            0..8 => one.pending(self.below(3) as u32),
            8 => (one.pending(1)).with_flags(TransferFlags::PENDING | TransferFlags::CLOSING_DEBIT),
            9..14 => Transfer::new(one.id.get(), 0, 0).posting(earlier),
            14..19 => Transfer::new(one.id.get(), 0, 0).voiding(earlier),
            19..22 => one.with_flags(TransferFlags::LINKED),
            _ => one,
        }
    }

    fn resolve(&mut self) -> Resolve {
        Resolve {
            number: number(1, 1, 1 + self.below(TRANSACTIONS) as u32, 0).into(),
            posts: (self.below(2) as u32).into(),
            ..Resolve::default()
        }
    }

    /// Applies one command of any kind, and may write a chapter, or begin or end a snapshot.
    fn change(&mut self) {
        match self.below(20) {
            0 => self.open_accounts(2),
            1 => {
                let mut limit = CreditLimit::new_zeroed();
                (limit.id, limit.account_id) = (self.plain().id, 3.into());
                (limit.amount, limit.ledger) = (self.plain().amount, 1.into());
                self.apply(op::SET_CREDIT_LIMITS, limit.as_bytes());
            }
            2..5 => {
                let mut head = Reserve::new_zeroed();
                (head.number, head.events) = (self.resolve().number, 1.into());
                head.first_group = (1 << 32).into();
                let body = [head.as_bytes(), self.plain().as_bytes()].concat();
                self.apply(op::RESERVE, &body);
            }
            // Reserve and post a payment between regions, under a fresh transaction number.
            6 => {
                let (mut head, mut post) = (Reserve::new_zeroed(), Resolve::new_zeroed());
                head.number = number(1, 2, self.index as u32, 0).into();
                (head.first_group, head.events) = ((1 << 32).into(), 1.into());
                (post.number, post.posts) = (head.number, 1.into());
                let body = [head.as_bytes(), self.plain().as_bytes()].concat();
                self.apply(op::RESERVE, &body);
                self.apply(op::RESOLVE, post.as_bytes());
            }
            5 => {
                let resolve = self.resolve();
                self.apply(op::RESOLVE, resolve.as_bytes());
            }
            _ => {
                let transfers: Vec<Transfer> = (0..8).map(|_| self.transfer()).collect();
                self.apply(op::CREATE_TRANSFERS, transfers.as_bytes());
            }
        }
        match self.below(16) {
            0 => _ = self.ledger.begin_snapshot(),
            1 => self.ledger.abandon_snapshot(),
            2..12 => _ = attach_next(&mut self.ledger, 1 << 20),
            _ => {}
        }
    }

    /// Returns a random body for a read operation.
    fn body(&mut self, operation: u8) -> Vec<u8> {
        let limit = [3, 40, 8_190][self.below(3) as usize].into();
        let reversed = self.below(2) as u32;
        let mut account = AccountFilter::new_zeroed();
        (account.account_id, account.limit) = (self.account().into(), limit);
        account.flags = (3 + 4 * reversed).into();
        let mut find = TransferFilter::new_zeroed();
        (find.query.limit, find.query.flags) = (limit, reversed.into());
        match operation {
            op::QUERY_ACCOUNTS => find.query.user_data_64 = self.below(3).into(),
            _ if self.below(2) == 0 => find.query.user_data_32 = 2.into(),
            _ => (find.query.code, find.amount_min) = (2.into(), 8.into()),
        }
        let mut many = |count, one: fn(&mut Self) -> Vec<u8>| -> Vec<u8> {
            (0..count).flat_map(|_| one(self)).collect()
        };
        let mut sums = SumsFilter::new_zeroed();
        (sums.account_id, sums.limit) = (account.account_id, limit);
        sums.interval = 1_000_000_000.into();
        let (mut changes, mut events) = (
            ChangesFilter::new_zeroed(),
            ChangeEventsFilter::new_zeroed(),
        );
        (changes.limit, events.limit) = (limit, limit);
        let (mut limits, mut open) = (CreditLimitFilter::new_zeroed(), OpenFilter::new_zeroed());
        (limits.account_id, limits.limit) = (3.into(), limit);
        (open.before, open.limit) = (u64::MAX.into(), limit);
        match operation {
            op::LOOKUP_ACCOUNTS => many(400, |bank| bank.account().as_bytes().to_vec()),
            op::LOOKUP_TRANSFERS | op::LOOKUP_LOCAL_TRANSFERS | op::FIND_USED_IDS => {
                many(30, |bank| {
                    let id = (bank.ids + 60).saturating_sub(bank.below(200));
                    u128::from(id).as_bytes().to_vec()
                })
            }
            op::GET_BALANCES_AT => many(8, |bank| {
                let mut instant = Moment::new_zeroed();
                instant.account_id = bank.account().into();
                instant.as_bytes().to_vec()
            }),
            op::GET_TRANSACTION_STATES => many(60, |bank| bank.resolve().as_bytes().to_vec()),
            op::LOOKUP_PAYMENTS => many(60, |bank| bank.resolve().number.as_bytes().to_vec()),
            op::LOOKUP_PAYMENT_TRANSFERS => many(60, |bank| {
                let id = reservation_id(bank.resolve().number.get(), 0);
                id.as_bytes().to_vec()
            }),
            op::GET_POSTED_PAYMENTS => ledger::payment::PostedFilter::default().as_bytes().to_vec(),
            op::GET_TRIAL_BALANCE => crate::trial::at(u64::MAX, reversed == 1)
                .request()
                .expect("new"),
            op::GET_RESERVED => 1_u64.to_le_bytes().to_vec(),
            op::GET_ACCOUNT_TRANSFERS | op::GET_ACCOUNT_BALANCES => account.as_bytes().to_vec(),
            op::QUERY_ACCOUNTS | op::QUERY_TRANSFERS => find.query.as_bytes().to_vec(),
            op::FIND_TRANSFERS => find.as_bytes().to_vec(),
            op::GET_ACCOUNT_SUMS => sums.as_bytes().to_vec(),
            op::GET_CHANGES => changes.as_bytes().to_vec(),
            op::GET_CHANGE_EVENTS => events.as_bytes().to_vec(),
            op::GET_CREDIT_LIMITS => limits.as_bytes().to_vec(),
            op::GET_OPEN_TRANSACTIONS => open.as_bytes().to_vec(),
            _ => Vec::new(),
        }
    }

    /// Runs a slice of one step.
    fn slice(&mut self, read: &mut Read) -> Option<Index> {
        let (request, spend) = ((read.operation, &read.body[..]), &mut |_| false);
        let (progress, reply) = (&mut read.progress, &mut read.reply);
        read.slices += 1;
        (self.ledger).query_slice(QuerySlice::new(
            Index(self.index),
            request,
            progress,
            reply,
            spend,
        ))
    }

    fn answer(&self, read: &Read) -> (Index, Vec<u8>) {
        let reply = reply_to(&self.ledger, read.operation, &read.body);
        (Index(self.index), reply)
    }
}

/// The reads that the next test leaves out. That test's ledger has no rules or splits, so the reads about them would
/// find nothing.
///
/// `trace_payment` and the checks of ids show the newest states, and need not reflect a single instant.
/// `lookup_details` and `get_open_holds` show each result as it is when they reach it. `get_cut` shows an instant that
/// its request names.
const LEFT_OUT: [u8; 17] = [
    op::GET_CUT,
    op::LOOKUP_DETAILS,
    op::GET_OPEN_HOLDS,
    op::GET_DIRECTORY,
    op::GET_RULES,
    op::GET_RESIDENCY,
    op::GET_TRAIL,
    op::GET_REFUSALS,
    op::GET_MARKED,
    op::GET_TOTALS,
    op::TRACE_PAYMENT,
    op::CHECK_ACCOUNT_IDS,
    op::CHECK_TRANSFER_IDS,
    op::EXAMINE_TRANSFERS,
    op::EXAMINE_ACCOUNTS,
    op::EXAMINE_CREDIT_LIMITS,
    op::GET_UNIQUE_IDS,
];

#[test]
fn every_read_answers_as_of_one_moment_while_the_books_change() {
    // For each operation, the number of reads whose answer would have been altered by the commands
    // between their slices.
    let mut disturbed: BTreeMap<u8, usize> = BTreeMap::new();
    let operations = || {
        OPERATIONS
            .iter()
            .filter(|row| !row.writes && !LEFT_OUT.contains(&row.number))
    };
    for seed in 0..12 {
        let mut bank = Bank::new(seed, 16, 600);
        for _ in 0..4 {
            let mut reads = Vec::new();
            for row in operations() {
                let mut read = Read::new(row.number, &bank.body(row.number));
                assert!(
                    bank.ledger.admit(row.number, &read.body).is_ok(),
                    "{}",
                    row.name
                );
                let (first, done) = (bank.answer(&read), bank.slice(&mut read));
                reads.push((read, first, done));
            }
            for round in 0.. {
                reads.retain_mut(|(read, first, done)| {
                    let Some(index) = *done else { return true };
                    let last = bank.answer(read);
                    let expected = if index == first.0 { &*first } else { &last };
                    let name = (seed, read.operation);
                    assert!(
                        (index, &read.reply) == (expected.0, &expected.1),
                        "{name:?}"
                    );
                    let cost = bank.ledger.query_cost(read.operation, &read.body);
                    assert!(read.reply.len() <= cost.reply_bytes_max, "{name:?}");
                    *disturbed.entry(read.operation).or_default() += usize::from(first.1 != last.1);
                    false
                });
                if reads.is_empty() {
                    break;
                }
                if round < 30 || round % 40 == 0 {
                    bank.change();
                }
                for (read, _, done) in &mut reads {
                    *done = bank.slice(read);
                }
            }
        }
        assert!(bank.ledger.chapters() > 33, "indexes were merged");
    }
    let at_once = [
        op::GET_ERASURES,
        op::GET_LIMITS,
        op::GET_LOST_ROWS,
        op::GET_RESERVED,
        op::GET_PARTNER_PAYMENTS,
    ];
    for row in operations() {
        let is_sliced = !at_once.contains(&row.number) && row.number != op::GET_MARKS;
        assert_eq!(disturbed[&row.number] > 0, is_sliced, "{}", row.name);
    }
}

#[test]
fn a_step_of_a_search_that_finds_nothing_reads_a_bounded_number_of_rows() {
    const ROWS: usize = 8_000;
    for chapter_rows in [0, 64] {
        let mut bank = Bank::new(0, chapter_rows, ROWS as u64);
        let transfer = |id: usize| Transfer {
            user_data_32: 7.into(),
            ..Transfer::new(id as u128, 1, 1).between(1, 2).with_amount(4)
        };
        let transfers: Vec<Transfer> = (1..=ROWS).map(transfer).collect();
        bank.apply(op::CREATE_TRANSFERS, transfers.as_bytes());
        attach_due(&mut bank.ledger, 1 << 20);
        let mut account = AccountFilter::new_zeroed();
        (account.account_id, account.code) = (1.into(), 9.into());
        (account.limit, account.flags) = (1.into(), 3.into());
        let mut amounts = TransferFilter::new_zeroed();
        (amounts.query.limit, amounts.amount_min) = (1.into(), 5.into());
        let mut query: QueryFilter = amounts.query;
        query.user_data_32 = 7.into();
        let mut of_code = query;
        of_code.code = 9.into();
        // The skip index of accounts cannot distinguish ledger 128 from ledger 1.
        (query.user_data_32, query.ledger) = (0.into(), 128.into());
        for (operation, body) in [
            (op::GET_ACCOUNT_TRANSFERS, account.as_bytes()),
            (op::GET_ACCOUNT_BALANCES, account.as_bytes()),
            (op::QUERY_ACCOUNTS, query.as_bytes()),
            (op::QUERY_TRANSFERS, of_code.as_bytes()),
            (op::FIND_TRANSFERS, amounts.as_bytes()),
            (op::AUDIT, &[]),
        ] {
            let mut read = Read::new(operation, body);
            while bank.slice(&mut read).is_none() {}
            assert!(read.slices >= ROWS / 128, "{operation}: {}", read.slices);
            assert_eq!(read.reply.is_empty(), operation != op::AUDIT);
            assert!(bank.ledger.query_cost(operation, body).is_scan);
        }
    }
}

#[test]
fn a_fifth_scan_of_the_accounts_begins_when_another_is_abandoned() {
    let mut bank = Bank::new(0, 0, 1_000);
    let mut audits: Vec<Read> = (0..5).map(|_| Read::new(op::AUDIT, &[])).collect();
    for audit in &mut audits {
        assert_eq!(bank.slice(audit), None);
    }
    let mut fifth = audits.pop().expect("five");
    for _ in 0..50 {
        bank.change();
        assert_eq!(bank.slice(&mut fifth), None);
    }
    audits.pop();
    let expected = bank.answer(&fifth);
    let index = loop {
        match bank.slice(&mut fifth) {
            Some(index) => break index,
            None => bank.change(),
        }
    };
    assert_eq!((index, fifth.reply), expected);
}
