//! A small script language whose commands run against both the ledger and the reference model.
//!
//! ```text
//! # a comment
//! at 12 +3                               sets the clock for later commands: seconds, nanoseconds
//! upgrade                                raises the ledger to the level that runs
//! account 1 history                      an account; by default ledger=1 code=1
//! account 2 ledger=0                     => ledger_must_not_be_zero
//!
//! transfer 7 1->2 100 pending timeout=5  a transfer from account 1 to account 2
//! transfer 8 0->0 max post pending_id=7 ledger=0 code=0
//!
//! limit 50 1 1000                        change 50 gives account 1 a credit limit of 1000
//!
//! balances 1: 0 100 / 0 0                debits pending, posted / credits pending, posted
//! ```
//!
//! Consecutive events of the same kind form one command, and a blank line ends the command. The
//! expected status follows `=>`, and is `created` if none is given. A number may be written as
//! `max` or `max-1`. After each command, the ledger and the model must agree on every result and
//! balance, and debits must equal credits.

use ledger::account::{Account, AccountFlags};
use ledger::change::{Change, ChangesFilter};
use ledger::credit_limit::CreditLimit;
use ledger::instruction::operation;
use ledger::ledger::Ledger;
use ledger::limits::Limits;
use ledger::status::{CreateAccountStatus, CreateResult, CreateTransferStatus, CreditLimitStatus};
use ledger::transfer::{Transfer, TransferFlags};
use machine::levels::LEVEL_MIN;
use machine::state_machine::StateMachine;
use zerocopy::{FromBytes, IntoBytes};

use crate::commands::{command, execute, records, reply_to};
use crate::reference::Model;
use crate::twin::Twin;

/// Limits that no script reaches by accident.
pub(crate) const ROOMY: Limits = Limits {
    accounts_max: 1_000,
    transfers_max: 10_000,
    pendings_max: 1_000,
    chapter_rows: 16,
    unshelved_max: 10_000,
};

#[track_caller]
pub(crate) fn check(script: &str) {
    check_within(ROOMY, script);
}

#[track_caller]
pub(crate) fn check_within(limits: Limits, script: &str) {
    let mut world = World::new(limits);
    let mut batch = Batch::default();
    for line in script.lines() {
        let line = line.split('#').next().unwrap_or_default().trim();
        let word = line.split_whitespace().next().unwrap_or_default();
        if word != batch.kind {
            batch.run(&mut world);
            batch.kind = word.to_owned();
        }
        match word {
            "" => {}
            "at" => world.time = clock(&line[2..]),
            "account" | "transfer" | "limit" => batch.lines.push(line.to_owned()),
            "balances" => world.check_balances(line),
            "upgrade" => world.upgrade(LEVEL_MIN),
            "pulse" => _ = world.apply(operation::PULSE, &[]),
            _ => panic!("no such line: {line}"),
        }
    }
    batch.run(&mut world);
}

/// Two ledgers and the reference model, which all receive the same commands.
pub(crate) struct World {
    pub(crate) ledger: Ledger,
    pub(crate) model: Model,
    pub(crate) time: u64,
    index: u64,
    /// A second ledger that writes its history to chapters and is repeatedly restored from its own
    /// snapshots.
    pub(crate) twin: Twin,
}

impl World {
    pub(crate) fn new(limits: Limits) -> Self {
        let all_in_memory = Limits {
            chapter_rows: 0,
            ..limits
        };
        Self {
            ledger: Ledger::new(all_in_memory).expect("limits of a test are sound"),
            model: Model::new(limits),
            time: 1_000_000_000,
            index: 0,
            twin: Twin::new(limits, 1),
        }
    }

    /// Creates the accounts that these script lines describe, in one command.
    #[track_caller]
    pub(crate) fn create_accounts(&mut self, lines: &[&str]) {
        self.apply(operation::CREATE_ACCOUNTS, &accounts_body(lines));
    }

    /// Creates the transfers that these script lines describe, in one command.
    #[track_caller]
    pub(crate) fn create_transfers(&mut self, lines: &[&str]) {
        self.apply(operation::CREATE_TRANSFERS, &transfers_body(lines));
    }

    /// Raises the ledgers and the model to a format level from 5 on.
    pub(crate) fn upgrade(&mut self, level: u8) {
        self.ledger.raise(level);
        self.twin.upgrade(level);
        self.model.use_safe_retries();
    }

    /// Applies a command to both ledgers and the model, checks that they agree, and returns the
    /// reply.
    #[track_caller]
    pub(crate) fn apply(&mut self, operation: u8, body: &[u8]) -> Vec<u8> {
        self.index += 1;
        let command = command(self.index, self.time, operation, body);
        let reply = execute(&mut self.ledger, command);
        assert_eq!(self.twin.apply(command), reply, "the twin's reply");
        assert_eq!(self.twin.ledger.digest(), self.ledger.digest());
        let before = self.model.changes().len();
        let expected = self.model.apply(self.time, operation, body);
        assert_eq!(results(&reply).len(), expected.len());
        for (index, (is, model)) in results(&reply).iter().zip(&expected).enumerate() {
            assert_eq!(
                is,
                model,
                "event {index} of operation {operation}: {}",
                describe(operation, is, model)
            );
        }
        for account in self.model.accounts() {
            assert_eq!(self.account(account.id.get()), Some(account));
        }
        self.check_conservation();
        let reported = self.changes(before as u64, 0, u32::MAX);
        let happened = &self.model.changes()[before..];
        assert_eq!(
            reported.len(),
            happened.len(),
            "changes of command {}",
            self.index
        );
        for ((is, model), number) in reported.iter().zip(happened).zip(before as u64..) {
            assert_eq!((is.number.get(), &is.event), (number, model));
        }
        reply
    }

    /// Queries both ledgers, whose replies must be the same, and returns the records of the reply.
    #[track_caller]
    pub(crate) fn query<T: FromBytes>(&self, operation: u8, body: &[u8]) -> Vec<T> {
        let reply = reply_to(&self.ledger, operation, body);
        let other = reply_to(&self.twin.ledger, operation, body);
        assert!(reply == other, "operation {operation} of the twin");
        records(&reply)
    }

    /// Returns up to `limit` changes from the given sequence number and timestamp on.
    pub(crate) fn changes(&self, number_min: u64, timestamp_min: u64, limit: u32) -> Vec<Change> {
        let filter = ChangesFilter {
            number_min: number_min.into(),
            timestamp_min: timestamp_min.into(),
            limit: limit.into(),
            reserved: [0; 44],
        };
        self.query(operation::GET_CHANGES, filter.as_bytes())
    }

    #[track_caller]
    pub(crate) fn check_conservation(&self) {
        assert!(
            self.ledger.totals().conservation_holds(),
            "debits and credits differ"
        );
    }

    pub(crate) fn account(&self, id: u128) -> Option<Account> {
        self.query(operation::LOOKUP_ACCOUNTS, id.as_bytes()).pop()
    }

    pub(crate) fn transfer(&self, id: u128) -> Option<Transfer> {
        self.query(operation::LOOKUP_TRANSFERS, id.as_bytes()).pop()
    }

    #[track_caller]
    fn check_balances(&self, line: &str) {
        let mut words = line
            .split(|c: char| !c.is_alphanumeric() && c != '-')
            .filter(|w| !w.is_empty());
        let numbers: Vec<u128> = words.by_ref().skip(1).map(number).collect();
        let account = self
            .account(numbers[0])
            .unwrap_or_else(|| panic!("no account: {line}"));
        assert_eq!(balances(&account), numbers[1..], "{line}");
    }
}

/// Returns an account's pending debits, posted debits, pending credits and posted credits.
pub(crate) fn balances(account: &Account) -> [u128; 4] {
    [
        account.debits_pending.get(),
        account.debits_posted.get(),
        account.credits_pending.get(),
        account.credits_posted.get(),
    ]
}

pub(crate) fn results(reply: &[u8]) -> &[CreateResult] {
    <[CreateResult]>::ref_from_bytes(reply).expect("records are 16 bytes")
}

fn status_name(operation: u8, status: u32) -> &'static str {
    match operation {
        operation::CREATE_ACCOUNTS => {
            CreateAccountStatus::from_number(status).map_or("?", CreateAccountStatus::name)
        }
        operation::SET_CREDIT_LIMITS => {
            CreditLimitStatus::from_number(status).map_or("?", CreditLimitStatus::name)
        }
        _ => CreateTransferStatus::from_number(status).map_or("?", CreateTransferStatus::name),
    }
}

fn describe(operation: u8, is: &CreateResult, model: &CreateResult) -> String {
    let (is, model) = (is.status.get(), model.status.get());
    format!(
        "ledger says {}, model says {}",
        status_name(operation, is),
        status_name(operation, model)
    )
}

/// Consecutive script lines of one kind, which are applied as one command.
#[derive(Default)]
struct Batch {
    kind: String,
    lines: Vec<String>,
}

impl Batch {
    #[track_caller]
    fn run(&mut self, world: &mut World) {
        let lines = core::mem::take(&mut self.lines);
        if lines.is_empty() {
            return;
        }
        let operation = match &self.kind[..] {
            "account" => operation::CREATE_ACCOUNTS,
            "limit" => operation::SET_CREDIT_LIMITS,
            _ => operation::CREATE_TRANSFERS,
        };
        let mut body = Vec::new();
        for line in &lines {
            let event = line.split("=>").next().unwrap_or_default();
            match operation {
                operation::CREATE_ACCOUNTS => body.extend_from_slice(account(event).as_bytes()),
                operation::SET_CREDIT_LIMITS => body.extend_from_slice(limit(event).as_bytes()),
                _ => body.extend_from_slice(transfer(event).as_bytes()),
            }
        }
        let reply = world.apply(operation, &body);
        for (line, result) in lines.iter().zip(results(&reply)) {
            let expected = line.split("=>").nth(1).map_or("created", str::trim);
            let is = status_name(operation, result.status.get());
            assert_eq!(is, expected, "in the line: {line}");
        }
    }
}

/// Parses a time such as `12` or `12 +3` (seconds, plus optional nanoseconds) into nanoseconds.
fn clock(words: &str) -> u64 {
    let (seconds, nanos) = words.split_once('+').unwrap_or((words, "0"));
    number(seconds) as u64 * 1_000_000_000 + number(nanos) as u64
}

/// Parses a number such as `7`, `max` or `max-1`.
fn number(word: &str) -> u128 {
    let word = word.trim();
    let parsed = if let Some(less) = word.strip_prefix("max") {
        less.trim_start_matches('-')
            .parse()
            .or(Ok(0))
            .map(|less: u128| u128::MAX - less)
    } else {
        word.parse()
    };
    parsed.unwrap_or_else(|_: core::num::ParseIntError| panic!("not a number: {word}"))
}

/// Parses a `limit` line, which must not include the expected status.
pub(crate) fn limit(line: &str) -> CreditLimit {
    let mut words = line.split_whitespace().skip(1);
    let mut next = || number(words.next().expect("a change has id, account and amount"));
    let mut change = CreditLimit {
        id: next().into(),
        account_id: next().into(),
        amount: next().into(),
        ledger: 1.into(),
        ..CreditLimit::default()
    };
    for word in words {
        match word.split_once('=') {
            Some(("ledger", value)) => change.ledger = (number(value) as u32).into(),
            Some(("timestamp", value)) => change.timestamp = (number(value) as u64).into(),
            Some(("reserved", value)) => change.reserved = (number(value) as u32).into(),
            _ => panic!("a change has no {word}: {line}"),
        }
    }
    change
}

/// Parses an `account` line, which must not include the expected status.
pub(crate) fn account(line: &str) -> Account {
    let mut words = line.split_whitespace().skip(1);
    let id = number(words.next().expect("an account has an id"));
    let mut account = Account::new(id, 1, 1);
    let mut flags = AccountFlags::NONE;
    for word in words {
        let (key, value) = word.split_once('=').unwrap_or((word, ""));
        match key {
            "linked" => flags = flags | AccountFlags::LINKED,
            "debits_limited" => flags = flags | AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS,
            "credits_limited" => flags = flags | AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS,
            "history" => flags = flags | AccountFlags::HISTORY,
            "imported" => flags = flags | AccountFlags::IMPORTED,
            "closed" => flags = flags | AccountFlags::CLOSED,
            "flags" => flags = AccountFlags(number(value) as u16),
            "debits_pending" => account.debits_pending = number(value).into(),
            "debits_posted" => account.debits_posted = number(value).into(),
            "credits_pending" => account.credits_pending = number(value).into(),
            "credits_posted" => account.credits_posted = number(value).into(),
            "user_data_128" => account.user_data_128 = number(value).into(),
            "user_data_64" => account.user_data_64 = (number(value) as u64).into(),
            "user_data_32" => account.user_data_32 = (number(value) as u32).into(),
            "reserved" => account.reserved = (number(value) as u32).into(),
            "ledger" => account.ledger = (number(value) as u32).into(),
            "code" => account.code = (number(value) as u16).into(),
            "timestamp" => account.timestamp = (number(value) as u64).into(),
            _ => panic!("an account has no {key}: {line}"),
        }
    }
    account.flags = flags.0.into();
    account
}

/// Parses a `transfer` line, which must not include the expected status.
pub(crate) fn transfer(line: &str) -> Transfer {
    let mut words = line.split_whitespace().skip(1);
    let id = number(words.next().expect("a transfer has an id"));
    let sides = words.next().and_then(|word| word.split_once("->"));
    let (debit, credit) = sides.unwrap_or_else(|| panic!("a transfer has sides: {line}"));
    let amount = number(words.next().expect("a transfer has an amount"));
    let mut transfer = Transfer::new(id, 1, 1)
        .between(number(debit), number(credit))
        .with_amount(amount);
    let mut flags = TransferFlags::NONE;
    for word in words {
        let (key, value) = word.split_once('=').unwrap_or((word, ""));
        match key {
            "linked" => flags = flags | TransferFlags::LINKED,
            "pending" => flags = flags | TransferFlags::PENDING,
            "post" => flags = flags | TransferFlags::POST_PENDING_TRANSFER,
            "void" => flags = flags | TransferFlags::VOID_PENDING_TRANSFER,
            "balancing_debit" => flags = flags | TransferFlags::BALANCING_DEBIT,
            "balancing_credit" => flags = flags | TransferFlags::BALANCING_CREDIT,
            "closing_debit" => flags = flags | TransferFlags::CLOSING_DEBIT,
            "closing_credit" => flags = flags | TransferFlags::CLOSING_CREDIT,
            "imported" => flags = flags | TransferFlags::IMPORTED,
            "flags" => flags = TransferFlags(number(value) as u16),
            "pending_id" => transfer.pending_id = number(value).into(),
            "user_data_128" => transfer.user_data_128 = number(value).into(),
            "user_data_64" => transfer.user_data_64 = (number(value) as u64).into(),
            "user_data_32" => transfer.user_data_32 = (number(value) as u32).into(),
            "timeout" => transfer.timeout = (number(value) as u32).into(),
            "ledger" => transfer.ledger = (number(value) as u32).into(),
            "code" => transfer.code = (number(value) as u16).into(),
            "timestamp" => transfer.timestamp = (number(value) as u64).into(),
            _ => panic!("a transfer has no {key}: {line}"),
        }
    }
    transfer.flags = flags.0.into();
    transfer
}

pub(crate) fn accounts_body(lines: &[&str]) -> Vec<u8> {
    let accounts: Vec<Account> = lines.iter().copied().map(account).collect();
    accounts.as_bytes().to_vec()
}

pub(crate) fn transfers_body(lines: &[&str]) -> Vec<u8> {
    let transfers: Vec<Transfer> = lines.iter().copied().map(transfer).collect();
    transfers.as_bytes().to_vec()
}

/// Returns the number of random cases that a test runs, which `QUORATE_SEEDS_FACTOR` multiplies.
pub(crate) fn cases(by_default: u64) -> u64 {
    let factor = std::env::var("QUORATE_SEEDS_FACTOR").ok();
    let factor = factor.map_or(1, |text| text.parse().expect("the factor is a number"));
    by_default * u64::max(factor, 1)
}
