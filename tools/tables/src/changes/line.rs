//! The line of JSON that `quorate changes` prints for one change of a group.
//!
//! It has the fields of TigerBeetle's change data capture, the number of the change, and a cursor.

use ledger::change::{Change, ChangeEvent, ChangedAccount};
use serde::{Serialize, Serializer};
use serde_json::json;

use crate::changes::{ATTACHMENT_ERASED, ATTACHMENT_REPLACED, CREDIT_LIMIT, ID_FAILED, type_name};
use crate::numbers::EXACT_MAX;

/// Appends the line of a change, with its line end.
pub fn write(out: &mut Vec<u8>, change: &Change, cursor: &str) {
    let event = &change.event;
    let (number, id) = (exact(change.number.get()), exact(event.transfer_id.get()));
    let written = match type_name(event) {
        CREDIT_LIMIT => {
            let line = json!({
                "account": { "id": exact(event.debit_account.id.get()) },
                "cursor": cursor,
                "id": id,
                "ledger": event.ledger.get(),
                "limit": exact(event.transfer_amount.get()),
                "number": number,
                "timestamp": exact(event.timestamp.get()),
                "type": CREDIT_LIMIT,
            });
            serde_json::to_writer(&mut *out, &line)
        }
        kind @ (ATTACHMENT_REPLACED | ATTACHMENT_ERASED) => {
            let line = json!({
                "account": { "id": exact(event.debit_account.id.get()) },
                "cursor": cursor,
                "ledger": event.ledger.get(),
                "number": number,
                "timestamp": exact(event.timestamp.get()),
                "type": kind,
            });
            serde_json::to_writer(&mut *out, &line)
        }
        ID_FAILED => {
            let line = json!({ "cursor": cursor, "number": number, "transfer": { "id": id }, "type": ID_FAILED });
            serde_json::to_writer(&mut *out, &line)
        }
        kind => {
            let line = Movement {
                credit_account: Account::of(
                    &event.credit_account,
                    event.credit_account_timestamp.get(),
                ),
                cursor,
                debit_account: Account::of(
                    &event.debit_account,
                    event.debit_account_timestamp.get(),
                ),
                ledger: event.ledger.get(),
                number,
                timestamp: exact(event.timestamp.get()),
                transfer: Transfer::of(event),
                r#type: kind,
            };
            serde_json::to_writer(&mut *out, &line)
        }
    };
    written.expect("memory takes any write");
    out.push(b'\n');
}

/// A change that is a transfer or an expiry, as nearly all changes are.
#[derive(Serialize)]
struct Movement<'a> {
    credit_account: Account,
    cursor: &'a str,
    debit_account: Account,
    ledger: u32,
    number: Exact,
    timestamp: Exact,
    transfer: Transfer,
    r#type: &'static str,
}

#[derive(Serialize)]
struct Account {
    code: u16,
    credits_pending: Exact,
    credits_posted: Exact,
    debits_pending: Exact,
    debits_posted: Exact,
    flags: u16,
    id: Exact,
    timestamp: Exact,
    user_data_128: Exact,
    user_data_32: u32,
    user_data_64: Exact,
}

impl Account {
    fn of(account: &ChangedAccount, timestamp: u64) -> Self {
        Self {
            code: account.code.get(),
            credits_pending: exact(account.credits_pending.get()),
            credits_posted: exact(account.credits_posted.get()),
            debits_pending: exact(account.debits_pending.get()),
            debits_posted: exact(account.debits_posted.get()),
            flags: account.flags.get(),
            id: exact(account.id.get()),
            timestamp: exact(timestamp),
            user_data_128: exact(account.user_data_128.get()),
            user_data_32: account.user_data_32.get(),
            user_data_64: exact(account.user_data_64.get()),
        }
    }
}

#[derive(Serialize)]
struct Transfer {
    amount: Exact,
    code: u16,
    flags: u16,
    id: Exact,
    pending_id: Exact,
    timeout: u32,
    timestamp: Exact,
    user_data_128: Exact,
    user_data_32: u32,
    user_data_64: Exact,
}

impl Transfer {
    fn of(event: &ChangeEvent) -> Self {
        Self {
            amount: exact(event.transfer_amount.get()),
            code: event.transfer_code.get(),
            flags: event.transfer_flags.get(),
            id: exact(event.transfer_id.get()),
            pending_id: exact(event.transfer_pending_id.get()),
            timeout: event.transfer_timeout.get(),
            timestamp: exact(event.transfer_timestamp.get()),
            user_data_128: exact(event.transfer_user_data_128.get()),
            user_data_32: event.transfer_user_data_32.get(),
            user_data_64: exact(event.transfer_user_data_64.get()),
        }
    }
}

/// An integer, which is written as a string if a double could not hold it exactly.
struct Exact(u128);

fn exact(value: impl Into<u128>) -> Exact {
    Exact(value.into())
}

impl Serialize for Exact {
    fn serialize<S: Serializer>(&self, serializer: S) -> Result<S::Ok, S::Error> {
        match u64::try_from(self.0) {
            Ok(small) if small <= EXACT_MAX => serializer.serialize_u64(small),
            _ => serializer.collect_str(&self.0),
        }
    }
}
