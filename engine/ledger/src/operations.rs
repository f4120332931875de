//! The table of operations. To add an operation, add a row; the compiler then reports the functions that are missing.
//!
//! ```text
//! number NAME Variant  body => element of the reply {its call in Rust, its call in C};
//!
//! [T; max]   up to so many elements          (F)   one filter
//! ()         no body, or no reply            {T}   what `transaction.rs` parses
//! ```
//!
//! A row generates the constant in [`instruction::operation`](crate::instruction::operation), the variant that `Ledger`
//! executes (`Write` may change the state, `Read` may not), the parser of its body, and the [`Operation`] that gateway,
//! clients and simulator use. The calls that it names must exist in `LedgerClient` and in `engine/c`.
//!
//! - Numbers below 200 are TigerBeetle's, with bodies as plain arrays.
//! - Numbers from 240 on belong to sessions, gateway and history; `engine/src/gateway/once.rs` checks that all are unique.
pub use crate::instruction::OPERATIONS;
use crate::selection::Selection;

/// Hands the table to a macro of this name.
#[macro_export]
macro_rules! operations {
    ($to:ident) => {
        $to! {
            writes {
                /// Expires pending transfers whose timeout has passed.
                128 PULSE Pulse () => () {};
                /// New accounts.
                146 CREATE_ACCOUNTS CreateAccounts [Account; EVENTS_MAX] => (CreateResult)
                    {create_accounts, quorate_create_accounts};
                /// New transfers.
                147 CREATE_TRANSFERS CreateTransfers [Transfer; EVENTS_MAX] => (CreateResult)
                    {create_transfers, quorate_create_transfers};
                /// Reserves a group's part of a chain over several groups; see [`crate::transaction`].
                204 RESERVE Reserve {Reserves} => (Answer) {};
                /// Posts or voids such a reservation.
                205 RESOLVE Resolve {Resolves} => (Answer) {};
                /// Takes a timestamp and returns a later one, below those of all later events of the group.
                207 CLOSE_TIME CloseTime {Seen} => (U64) {};
                /// New credit limits of accounts.
                208 SET_CREDIT_LIMITS SetCreditLimits [CreditLimit; EVENTS_MAX] => (CreateResult)
                    {set_credit_limits, quorate_set_credit_limits};
                /// Raises the limits of the group's tables.
                211 RAISE_LIMITS RaiseLimits [TableRows; RAISES_MAX] => (Capacity) {};
                /// Marks payments that another region no longer has, or dismisses such marks.
                216 MARK_PARTNER_PAYMENTS MarkPartnerPayments [PartnerPayment; EVENTS_MAX] => () {};
            }
            reads {
                /// Account changes within a period.
                137 GET_CHANGE_EVENTS GetChangeEvents (ChangeEventsFilter) => (ChangeEvent) {};
                /// Accounts by id.
                140 LOOKUP_ACCOUNTS LookupAccounts [U128; EVENTS_MAX] => (Account)
                    {lookup_accounts, quorate_lookup_accounts};
                /// Transfers by id.
                141 LOOKUP_TRANSFERS LookupTransfers [U128; EVENTS_MAX] => (Transfer)
                    {lookup_transfers, quorate_lookup_transfers};
                /// Transfers of an account.
                142 GET_ACCOUNT_TRANSFERS GetAccountTransfers (AccountFilter) => (Transfer)
                    {account_transfers, quorate_account_transfers};
                /// Balances of an account after its transfers.
                143 GET_ACCOUNT_BALANCES GetAccountBalances (AccountFilter) => (AccountBalance)
                    {account_balances, quorate_account_balances};
                /// Accounts by their fields.
                144 QUERY_ACCOUNTS QueryAccounts (QueryFilter) => (Account)
                    {query_accounts, quorate_query_accounts};
                /// Transfers by their fields.
                145 QUERY_TRANSFERS QueryTransfers (QueryFilter) => (Transfer)
                    {query_transfers, quorate_query_transfers};
                /// Checks the books and returns counts and sums.
                200 AUDIT Audit () => (Audit) {};
                /// Changes in order, from any position on.
                201 GET_CHANGES GetChanges (ChangesFilter) => (Change) {};
                /// Balances of accounts at given moments.
                202 GET_BALANCES_AT GetBalancesAt [Moment; MOMENTS_MAX] => (BalanceAt)
                    {balances_at, quorate_balances_at};
                /// Sums and counts of an account's transfers by period.
                203 GET_ACCOUNT_SUMS GetAccountSums (SumsFilter) => (AccountSums)
                    {account_sums, quorate_account_sums};
                /// Chains over several groups that are not yet resolved in this group.
                206 GET_OPEN_TRANSACTIONS GetOpenTransactions {Open} => (OpenTransaction) {};
                /// Changes of an account's credit limit, the newest first.
                209 GET_CREDIT_LIMITS GetCreditLimits (CreditLimitFilter) => (CreditLimit)
                    {credit_limits, quorate_credit_limits};
                /// Transfers by their fields and their amount.
                210 FIND_TRANSFERS FindTransfers (TransferFilter) => (Transfer)
                    {find_transfers, quorate_find_transfers};
                /// What the group's tables hold, and their limits.
                212 GET_LIMITS GetLimits () => (Capacity) {};
                /// The open reservations of chains that these clusters began.
                213 GET_RESERVED GetReserved [U64; EVENTS_MAX] => (Reserved) {};
                /// The state of transactions, as a request to resolve them would report it.
                214 GET_TRANSACTION_STATES GetTransactionStates {Resolves} => (Answer) {};
                /// The newest payments with other regions; see [`crate::partners`].
                215 GET_PARTNER_PAYMENTS GetPartnerPayments () => (PartnerPayment) {};
            }
        }
    };
}

/// The types and limits that rows of the table name.
pub mod records {
    pub use zerocopy::little_endian::{U64, U128};

    pub use crate::account::{Account, AccountBalance};
    pub use crate::audit::Audit;
    pub use crate::capacity::{Capacity, Reserved, TableRows};
    pub use crate::change::{Change, ChangeEvent, ChangeEventsFilter, ChangesFilter};
    pub use crate::credit_limit::{CreditLimit, CreditLimitFilter};
    pub use crate::filter::{AccountFilter, QueryFilter, TransferFilter};
    pub use crate::limits::{EVENTS_MAX, MOMENTS_MAX, RAISES_MAX};
    pub use crate::partners::PartnerPayment;
    pub use crate::period::{AccountSums, BalanceAt, Moment, SumsFilter};
    pub use crate::status::CreateResult;
    pub use crate::transaction::{Answer, OpenTransaction};
    pub use crate::transfer::Transfer;
}

/// A row of the table, for code that forwards requests without executing them.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    /// Its number.
    pub number: u8,
    /// Its constant's name.
    pub name: &'static str,
    /// May it change the state, so that it has to travel through the log?
    pub writes: bool,
    /// How its body is laid out.
    pub body: Body,
    /// Bytes of an element of the reply.
    pub reply_bytes: usize,
    /// Do clients have a call for it?
    pub has_calls: bool,
}

/// How a request's body is laid out.
#[derive(Clone, Copy, Debug)]
pub enum Body {
    /// Elements of so many bytes, or nothing.
    Elements {
        /// Bytes of an element.
        bytes: usize,
        /// How many there may be.
        elements_max: usize,
    },
    /// One filter.
    Filter {
        /// Its bytes.
        bytes: usize,
        /// Parses what is needed to merge the replies of several groups. `None` if the bytes are not such a filter.
        selection: fn(&[u8]) -> Option<Selection>,
        /// The offset of the timestamp in an element of the reply.
        time_at: usize,
    },
    /// Elements of several kinds.
    Framed,
}

impl Operation {
    /// The operation with this number.
    #[must_use]
    pub const fn find(number: u8) -> Option<&'static Operation> {
        let mut at = 0;
        while at < OPERATIONS.len() {
            if OPERATIONS[at].number == number {
                return Some(&OPERATIONS[at]);
            }
            at += 1;
        }
        None
    }
}

/// What the filter of an operation selects; nothing if the bytes are not such a filter.
#[must_use]
pub fn selection(operation: u8, body: &[u8]) -> Selection {
    let selection = match Operation::find(operation).map(|row| &row.body) {
        Some(Body::Filter { selection, .. }) => selection(body),
        _ => None,
    };
    selection.unwrap_or_default()
}
