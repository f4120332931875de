//! The names of the types in a ledger's stream of changes, and the records that a change contains.

pub mod line;

use ledger::account::Account;
use ledger::change::{AttachmentChange, ChangeEvent, ChangeKind, ChangedAccount};
use ledger::transfer::Transfer;

/// The type of a change of a credit limit.
pub const CREDIT_LIMIT: &str = "credit_limit";
/// The type of a change in which a refused transfer has used up its id.
pub(crate) const ID_FAILED: &str = "id_failed";
/// The types of the changes of an account's attachment.
pub(crate) const ATTACHMENT_REPLACED: &str = "attachment_replaced";
pub(crate) const ATTACHMENT_ERASED: &str = "attachment_erased";
/// The names of all types. The types that move money are indexed by the number of their [`ChangeKind`].
pub const TYPES: [&str; 9] = [
    "single_phase",
    "two_phase_pending",
    "two_phase_posted",
    "two_phase_voided",
    "two_phase_expired",
    CREDIT_LIMIT,
    ID_FAILED,
    ATTACHMENT_REPLACED,
    ATTACHMENT_ERASED,
];

/// Returns true if the change is a transfer or an expiry.
#[must_use]
pub fn moves_money(change: &ChangeEvent) -> bool {
    change.kind().is_some_and(|kind| kind != ChangeKind::Spent)
}

/// Returns the name of a change's type.
#[must_use]
pub fn type_name(change: &ChangeEvent) -> &'static str {
    match change.attachment_change() {
        Some(AttachmentChange::Erased) => ATTACHMENT_ERASED,
        Some(_) => ATTACHMENT_REPLACED,
        None if moves_money(change) => TYPES[usize::from(change.kind)],
        None if change.kind().is_some() && change.debit_account.id != 0 => CREDIT_LIMIT,
        None => ID_FAILED,
    }
}

/// Returns the transfer of a change. For an expiry, that is the pending transfer.
#[must_use]
pub fn transfer(change: &ChangeEvent) -> Transfer {
    Transfer {
        id: change.transfer_id,
        debit_account_id: change.debit_account.id,
        credit_account_id: change.credit_account.id,
        amount: change.transfer_amount,
        pending_id: change.transfer_pending_id,
        user_data_128: change.transfer_user_data_128,
        user_data_64: change.transfer_user_data_64,
        user_data_32: change.transfer_user_data_32,
        timeout: change.transfer_timeout,
        ledger: change.ledger,
        code: change.transfer_code,
        flags: change.transfer_flags,
        timestamp: change.transfer_timestamp,
    }
}

/// Returns the debit and the credit account as they were right after a change.
#[must_use]
pub fn accounts(change: &ChangeEvent) -> [Account; 2] {
    let whole = |changed: &ChangedAccount, timestamp| Account {
        id: changed.id,
        debits_pending: changed.debits_pending,
        debits_posted: changed.debits_posted,
        credits_pending: changed.credits_pending,
        credits_posted: changed.credits_posted,
        user_data_128: changed.user_data_128,
        user_data_64: changed.user_data_64,
        user_data_32: changed.user_data_32,
        ledger: change.ledger,
        code: changed.code,
        flags: changed.flags,
        timestamp,
        ..Account::default()
    };
    [
        whole(&change.debit_account, change.debit_account_timestamp),
        whole(&change.credit_account, change.credit_account_timestamp),
    ]
}
