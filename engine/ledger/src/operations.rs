//! The table of all ledger operations, from which their constants, parsers and metadata are
//! generated.
//!
//! To add an operation, add a row. The compiler then reports the functions that are missing.
//!
//! ```text
//! number NAME Variant  body => element of the reply {Rust client method, C function};
//!
//! [T; max]   an array of up to `max` elements    (F)   one filter
//! ()         no body, or no reply                {T}   a transaction request with its own parser
//! ```
//!
//! A row generates the constant in [`instruction::operation`](crate::instruction::operation), the
//! variant that `Ledger` executes (`Write` may change the state, `Read` may not), the parser of its
//! body, and the [`Operation`] that the gateway, the clients and the simulator use. The functions
//! that it names must exist in `LedgerClient` and in `engine/c`.
//!
//! - Numbers below 200 are TigerBeetle's operations, with plain arrays as bodies.
//! - Numbers from 240 on belong to sessions, the gateway and the history. The gateway checks that
//!   all numbers are unique.
pub use crate::instruction::OPERATIONS;
use crate::records::selection::Selection;

/// Invokes the macro `$to` with the table of operations as its input.
#[macro_export]
macro_rules! operations {
    ($to:ident) => {
        $to! {
            writes {
                /// Expires pending transfers whose timeout has passed.
                128 PULSE Pulse () => () {};
                /// Creates accounts.
                146 CREATE_ACCOUNTS CreateAccounts [Account; EVENTS_MAX] => (CreateResult)
                    {create_accounts, quorate_create_accounts};
                /// Creates transfers.
                147 CREATE_TRANSFERS CreateTransfers [Transfer; EVENTS_MAX] => (CreateResult)
                    {create_transfers, quorate_create_transfers};
                /// Reserves this group's part of a cross-group transaction, as the prepare phase of
                /// two-phase commit; see [`crate::transaction`].
                204 RESERVE Reserve {Reserves} => (Answer) {};
                /// Posts or voids this group's part of a cross-group transaction.
                205 RESOLVE Resolve {Resolves} => (Answer) {};
                /// Advances the group's clock past the given timestamp and returns the new time.
                /// All later events of the group have greater timestamps.
                207 CLOSE_TIME CloseTime {Seen} => (U64) {};
                /// Sets the credit limits of accounts.
                208 SET_CREDIT_LIMITS SetCreditLimits [CreditLimit; EVENTS_MAX] => (CreateResult)
                    {set_credit_limits, quorate_set_credit_limits};
                /// Raises the limits of the group's tables.
                211 RAISE_LIMITS RaiseLimits [TableRows; RAISES_MAX] => (Capacity) {};
                /// Marks payments that another region no longer has, or dismisses such marks.
                216 MARK_PARTNER_PAYMENTS MarkPartnerPayments [PartnerPayment; EVENTS_MAX] => () {};
            }
            reads {
                /// Returns the changes within a time range, in TigerBeetle's format.
                137 GET_CHANGE_EVENTS GetChangeEvents (ChangeEventsFilter) => (ChangeEvent) {};
                /// Returns the accounts with the given ids.
                140 LOOKUP_ACCOUNTS LookupAccounts [U128; EVENTS_MAX] => (Account)
                    {lookup_accounts, quorate_lookup_accounts};
                /// Returns the transfers with the given ids.
                141 LOOKUP_TRANSFERS LookupTransfers [U128; EVENTS_MAX] => (Transfer)
                    {lookup_transfers, quorate_lookup_transfers};
                /// Returns the transfers of one account.
                142 GET_ACCOUNT_TRANSFERS GetAccountTransfers (AccountFilter) => (Transfer)
                    {account_transfers, quorate_account_transfers};
                /// Returns an account's balances after each of its transfers.
                143 GET_ACCOUNT_BALANCES GetAccountBalances (AccountFilter) => (AccountBalance)
                    {account_balances, quorate_account_balances};
                /// Returns the accounts that match a filter.
                144 QUERY_ACCOUNTS QueryAccounts (QueryFilter) => (Account)
                    {query_accounts, quorate_query_accounts};
                /// Returns the transfers that match a filter.
                145 QUERY_TRANSFERS QueryTransfers (QueryFilter) => (Transfer)
                    {query_transfers, quorate_query_transfers};
                /// Checks the books and returns counts and sums.
                200 AUDIT Audit () => (Audit) {};
                /// Returns the change stream from a given sequence number or timestamp on.
                201 GET_CHANGES GetChanges (ChangesFilter) => (Change) {};
                /// Returns the balances of accounts at given points in time.
                202 GET_BALANCES_AT GetBalancesAt [Moment; MOMENTS_MAX] => (BalanceAt)
                    {balances_at, quorate_balances_at};
                /// Returns the sums and counts of an account's transfers for each period.
                203 GET_ACCOUNT_SUMS GetAccountSums (SumsFilter) => (AccountSums)
                    {account_sums, quorate_account_sums};
                /// Returns the cross-group transactions that this group has reserved but not yet
                /// resolved.
                206 GET_OPEN_TRANSACTIONS GetOpenTransactions {Open} => (OpenTransaction) {};
                /// Returns the changes of an account's credit limit, newest first.
                209 GET_CREDIT_LIMITS GetCreditLimits (CreditLimitFilter) => (CreditLimit)
                    {credit_limits, quorate_credit_limits};
                /// Returns the transfers that match a filter and a range of amounts.
                210 FIND_TRANSFERS FindTransfers (TransferFilter) => (Transfer)
                    {find_transfers, quorate_find_transfers};
                /// Returns the usage and the limits of the group's tables.
                212 GET_LIMITS GetLimits () => (Capacity) {};
                /// Returns, for each given cluster, the number of open reservations of the
                /// transactions that it began.
                213 GET_RESERVED GetReserved [U64; EVENTS_MAX] => (Reserved) {};
                /// Returns the state of cross-group transactions without changing them.
                214 GET_TRANSACTION_STATES GetTransactionStates {Resolves} => (Answer) {};
                /// Returns the newest payments with other regions; see [`crate::partners`].
                215 GET_PARTNER_PAYMENTS GetPartnerPayments () => (PartnerPayment) {};
            }
        }
    };
}

/// The types and limits that the table of operations refers to.
pub mod records {
    pub use zerocopy::little_endian::{U64, U128};

    pub use crate::execute::capacity::{Capacity, Reserved, TableRows};
    pub use crate::query::audit::Audit;
    pub use crate::records::account::{Account, AccountBalance};
    pub use crate::records::change::{Change, ChangeEvent, ChangeEventsFilter, ChangesFilter};
    pub use crate::records::credit_limit::{CreditLimit, CreditLimitFilter};
    pub use crate::records::filter::{AccountFilter, QueryFilter, TransferFilter};
    pub use crate::records::limits::{EVENTS_MAX, MOMENTS_MAX, RAISES_MAX};
    pub use crate::records::period::{AccountSums, BalanceAt, Moment, SumsFilter};
    pub use crate::records::status::CreateResult;
    pub use crate::records::transaction::{Answer, OpenTransaction};
    pub use crate::records::transfer::Transfer;
    pub use crate::tables::partners::PartnerPayment;
}

/// The description of an operation, for code that forwards requests without executing them.
#[derive(Clone, Copy, Debug)]
pub struct Operation {
    /// The operation's number on the wire.
    pub number: u8,
    /// The name of the operation's constant, such as `CREATE_ACCOUNTS`.
    pub name: &'static str,
    /// True if the operation may change the state, and must therefore go through the log.
    pub writes: bool,
    /// The layout of the request body.
    pub body: Body,
    /// The size of one element of the reply, in bytes.
    pub reply_bytes: usize,
    /// True if the Rust and C clients have a function for this operation.
    pub has_calls: bool,
}

/// The layout of a request's body.
#[derive(Clone, Copy, Debug)]
pub enum Body {
    /// The body is an array of fixed-size elements, or is empty.
    Elements {
        /// The size of one element in bytes.
        bytes: usize,
        /// The maximum number of elements.
        elements_max: usize,
    },
    /// The body is a single filter.
    Filter {
        /// The size of the filter in bytes.
        bytes: usize,
        /// Extracts the fields that are needed to merge the replies of several groups. It returns
        /// `None` if the bytes are not such a filter.
        selection: fn(&[u8]) -> Option<Selection>,
        /// The offset of the timestamp in an element of the reply.
        time_at: usize,
    },
    /// The body has a structure of its own, such as headers that are each followed by events.
    Framed,
}

impl Operation {
    /// Returns the operation with this number, or `None` if there is none.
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

/// Returns the ledger, limit and order of an operation's filter. Returns the default value if the
/// body is not such a filter.
#[must_use]
pub fn selection(operation: u8, body: &[u8]) -> Selection {
    let selection = match Operation::find(operation).map(|row| &row.body) {
        Some(Body::Filter { selection, .. }) => selection(body),
        _ => None,
    };
    selection.unwrap_or_default()
}
