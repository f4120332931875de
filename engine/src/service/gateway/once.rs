//! The exactly-once variants of the ledger's write operations.
//!
//! Each variant takes a multi-batch body, and is executed once per session and request number.

use ledger::account::Account;
use ledger::credit_limit::CreditLimit;
use ledger::instruction::operation;
use ledger::operations::{Body, OPERATIONS, Operation};
use ledger::status::CreateResult;
use ledger::transfer::Transfer;
use shard::history::ENTRIES;
use shard::sessions::{Once, REGISTER, SESSION_OF};

/// `create_accounts`, once per request number.
pub const CREATE_ACCOUNTS_ONCE: u8 = 250;
/// `create_transfers`, once per request number.
pub const CREATE_TRANSFERS_ONCE: u8 = 251;

/// Like `CREATE_ACCOUNTS_ONCE`, with the session's origin appended to the body. Groups other than
/// group 0 learn the origin this way.
pub const CREATE_ACCOUNTS_TOLD: u8 = 252;
/// The counterpart of [`CREATE_ACCOUNTS_TOLD`] for transfers.
pub const CREATE_TRANSFERS_TOLD: u8 = 253;

/// `set_credit_limits`, once per request number.
pub const SET_CREDIT_LIMITS_ONCE: u8 = 248;
/// The counterpart of [`CREATE_ACCOUNTS_TOLD`] for credit limits.
pub const SET_CREDIT_LIMITS_TOLD: u8 = 249;

/// The table of exactly-once operations with which a ledger's sessions are configured.
pub const LEDGER_ONCE: &[Once] = &[
    Once {
        operation: CREATE_ACCOUNTS_ONCE,
        told: CREATE_ACCOUNTS_TOLD,
        inner: operation::CREATE_ACCOUNTS,
        event_bytes: size_of::<Account>(),
        result_bytes: size_of::<CreateResult>(),
    },
    Once {
        operation: CREATE_TRANSFERS_ONCE,
        told: CREATE_TRANSFERS_TOLD,
        inner: operation::CREATE_TRANSFERS,
        event_bytes: size_of::<Transfer>(),
        result_bytes: size_of::<CreateResult>(),
    },
    Once {
        operation: SET_CREDIT_LIMITS_ONCE,
        told: SET_CREDIT_LIMITS_TOLD,
        inner: operation::SET_CREDIT_LIMITS,
        event_bytes: size_of::<CreditLimit>(),
        result_bytes: size_of::<CreateResult>(),
    },
];

/// Returns the exactly-once variant of a ledger operation, if it has one.
pub(crate) const fn once(inner: u8) -> Option<&'static Once> {
    let mut at = 0;
    while at < LEDGER_ONCE.len() {
        if LEDGER_ONCE[at].inner == inner {
            return Some(&LEDGER_ONCE[at]);
        }
        at += 1;
    }
    None
}

// Check that every write that clients can call has an exactly-once variant with matching sizes.
const _: () = {
    let mut at = 0;
    while at < OPERATIONS.len() {
        let row = &OPERATIONS[at];
        if row.writes && row.has_calls {
            let once = once(row.number).expect("a row in LEDGER_ONCE");
            let Body::Elements { bytes, .. } = row.body else {
                panic!("a list of events");
            };
            assert!(once.event_bytes == bytes && once.result_bytes == row.reply_bytes);
        }
        at += 1;
    }
};

// Check that no operation number is used twice.
const _: () = {
    let (mut taken, mut at) = ([false; 256], 0);
    taken[REGISTER as usize] = true;
    taken[SESSION_OF as usize] = true;
    taken[ENTRIES as usize] = true;
    while at < LEDGER_ONCE.len() {
        let Once {
            operation, told, ..
        } = LEDGER_ONCE[at];
        assert!(!taken[operation as usize] && !taken[told as usize] && operation != told);
        taken[operation as usize] = true;
        taken[told as usize] = true;
        at += 1;
    }
    at = 0;
    while at < OPERATIONS.len() {
        let Operation { number, .. } = OPERATIONS[at];
        assert!(!taken[number as usize], "the number is taken");
        taken[number as usize] = true;
        at += 1;
    }
};
