//! The exactly-once variants of the ledger's write operations, derived from the table of
//! operations.
//!
//! Each variant takes a multi-batch body, and is executed once per session and request number.

use ledger::id_check::{CLAIM_IDS, CLAIM_IDS_TOLD, REVOKE_CLAIMS};
use ledger::instruction::operation::{CHECK_TRANSFER_IDS, CREATE_ACCOUNTS, GET_UNIQUE_IDS};
use ledger::operations::{Body, OPERATIONS};
use shard::operations::RESERVED;

use crate::service::sessions::Once;
use crate::service::sessions::claims::Claims;

/// `create_accounts`, once per request number.
pub const CREATE_ACCOUNTS_ONCE: u8 = once(CREATE_ACCOUNTS).expect("it has a row").operation;
/// Like `CREATE_ACCOUNTS_ONCE`, with the session's client identity appended to the body. Groups
/// other than group 0 learn the client identity this way.
pub const CREATE_ACCOUNTS_TOLD: u8 = once(CREATE_ACCOUNTS).expect("it has a row").told;
/// The exactly-once operations with which a ledger's sessions are configured.
pub const LEDGER_ONCE: &[Once] = COLLECTED.0.split_at(COLLECTED.1).0;

/// The operation numbers with which a session claims transfer ids, so that other groups' writes can detect a conflict.
pub(crate) static LEDGER_CLAIMS: Claims = Claims {
    claim: Once {
        operation: CLAIM_IDS,
        told: CLAIM_IDS_TOLD,
        inner: CHECK_TRANSFER_IDS,
        event_bytes: size_of::<u128>(),
        result_bytes: size_of::<u128>(),
    },
    revoke: REVOKE_CLAIMS,
    setting: GET_UNIQUE_IDS,
};

/// An array that begins with the exactly-once operations, and the number of those operations. Building it checks at
/// compile time that no operation number has two meanings.
const COLLECTED: ([Once; OPERATIONS.len()], usize) = {
    const fn reserve_number(taken: &mut [bool; 256], number: u8) {
        assert!(!taken[number as usize], "an operation number is used twice");
        taken[number as usize] = true;
    }
    let unused = Once {
        operation: 0,
        told: 0,
        inner: 0,
        event_bytes: 0,
        result_bytes: 0,
    };
    let (mut all, mut count) = ([unused; OPERATIONS.len()], 0);
    let (mut taken, mut at) = ([false; 256], 0);
    reserve_number(&mut taken, machine::batch::BATCH);
    reserve_number(&mut taken, CLAIM_IDS);
    reserve_number(&mut taken, CLAIM_IDS_TOLD);
    reserve_number(&mut taken, REVOKE_CLAIMS);
    while at < RESERVED.len() {
        reserve_number(&mut taken, RESERVED[at]);
        at += 1;
    }
    at = 0;
    while at < OPERATIONS.len() {
        let row = &OPERATIONS[at];
        reserve_number(&mut taken, row.number);
        if let (Some([operation, told]), Body::Elements { bytes, .. }) =
            (row.session_numbers(), row.body)
        {
            reserve_number(&mut taken, operation);
            reserve_number(&mut taken, told);
            all[count] = Once {
                operation,
                told,
                inner: row.number,
                event_bytes: bytes,
                result_bytes: row.reply_bytes,
            };
            count += 1;
        } else {
            assert!(
                !(row.writes && row.has_calls),
                "a write that clients call needs `once`"
            );
        }
        at += 1;
    }
    (all, count)
};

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
