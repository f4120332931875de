//! Names every public item of the crate `ledger` in the first public version (commit 3cd7a42).
//!
//! The list was derived from rustdoc's JSON output for that commit, and only has to compile.

use ledger::account::{Account as _, AccountBalance as _, AccountFlags as _};
use ledger::audit::{Audit as _, LedgerTotals as _, Sum as _, Totals as _};
use ledger::change::{
    Change as _, ChangeEvent as _, ChangeEventsFilter as _, ChangeKind as _, ChangedAccount as _,
    ChangesFilter as _,
};
use ledger::chapter::CHAPTER_VERSION as _;
use ledger::filter::{AccountFilter as _, QueryFilter as _};
use ledger::id_index::id_hash as _;
use ledger::image::{IMAGE_VERSION as _, frame_checksum as _};
use ledger::instruction::operation::{
    AUDIT as _, CREATE_ACCOUNTS as _, CREATE_TRANSFERS as _, GET_ACCOUNT_BALANCES as _,
    GET_ACCOUNT_SUMS as _, GET_ACCOUNT_TRANSFERS as _, GET_BALANCES_AT as _,
    GET_CHANGE_EVENTS as _, GET_CHANGES as _, LOOKUP_ACCOUNTS as _, LOOKUP_TRANSFERS as _,
    PULSE as _, QUERY_ACCOUNTS as _, QUERY_TRANSFERS as _,
};
use ledger::instruction::{Instruction as _, InstructionError as _, operation as _};
use ledger::ledger::{CHUNK_BYTES as _, ChunkSource as _, Ledger as _};
use ledger::limits::{
    CHANGE_EVENTS_MAX as _, CHANGES_MAX as _, COMMAND_TIME_MAX as _, EVENTS_MAX as _,
    EXPIRIES_MAX as _, Limits as _, LimitsError as _, MOMENTS_MAX as _, RESULTS_MAX as _,
    ROWS_MAX as _, SUMS_VISITS_MAX as _, TIMESTAMP_MAX as _,
};
use ledger::period::{AccountSums as _, BalanceAt as _, Moment as _, SumsFilter as _};
use ledger::status::{CreateAccountStatus as _, CreateResult as _, CreateTransferStatus as _};
use ledger::transfer::{NANOS_PER_SECOND as _, Transfer as _, TransferFlags as _};
use ledger::{
    account as _, audit as _, change as _, chapter as _, filter as _, id_index as _, image as _,
    instruction as _, ledger as _, limits as _, period as _, status as _, transfer as _,
};

names! {
    ledger::account::Account: flags;
    ledger::account::AccountFlags: NONE LINKED DEBITS_MUST_NOT_EXCEED_CREDITS CREDITS_MUST_NOT_EXCEED_DEBITS HISTORY
    IMPORTED CLOSED RESERVED has with without;
    ledger::audit::Sum: add;
    ledger::audit::LedgerTotals: balanced;
    ledger::audit::Totals: conservation_holds;
    ledger::audit::Audit: conserves;
    ledger::change::ChangeKind: from_number;
    ledger::filter::AccountFilter: DEBITS CREDITS REVERSED;
    ledger::filter::QueryFilter: REVERSED;
    ledger::instruction::Instruction: parse writes;
    ledger::ledger::Ledger: new reserve with_seed draw_accounts_from draw_transfers_from account transfer totals audit
    next_expiry unshelved bytes;
    ledger::limits::Limits: check;
    ledger::status::CreateAccountStatus: ALL number from_number name;
    ledger::status::CreateTransferStatus: ALL number from_number name spends_id;
    ledger::status::CreateResult: new account_status transfer_status;
    ledger::transfer::Transfer: flags expires_at;
    ledger::transfer::TransferFlags: NONE LINKED PENDING POST_PENDING_TRANSFER VOID_PENDING_TRANSFER BALANCING_DEBIT
    BALANCING_CREDIT CLOSING_DEBIT CLOSING_CREDIT IMPORTED RESERVED RESOLVING BALANCING CLOSING has with;
}

fields! {
    ledger::account::Account: id debits_pending debits_posted credits_pending credits_posted user_data_128
    user_data_64 user_data_32 reserved ledger code flags timestamp;
    ledger::account::AccountBalance: debits_pending debits_posted credits_pending credits_posted timestamp reserved;
    ledger::audit::Sum: carry low;
    ledger::audit::LedgerTotals: debits_pending debits_posted credits_pending credits_posted;
    ledger::audit::Totals: ledgers;
    ledger::audit::Audit: accounts transfers pendings_open ids_spent timestamp conservation_holds reserved
    transfer_id_sum debits_pending debits_posted credits_pending credits_posted digest reserved_end;
    ledger::change::ChangedAccount: id debits_pending debits_posted credits_pending credits_posted user_data_128
    user_data_64 user_data_32 code flags;
    ledger::change::ChangeEvent: transfer_id transfer_amount transfer_pending_id transfer_user_data_128
    transfer_user_data_64 transfer_user_data_32 transfer_timeout transfer_code transfer_flags ledger kind reserved
    debit_account credit_account timestamp transfer_timestamp debit_account_timestamp credit_account_timestamp;
    ledger::change::ChangeEventsFilter: timestamp_min timestamp_max limit reserved;
    ledger::change::ChangesFilter: number_min timestamp_min limit reserved;
    ledger::change::Change: number reserved event;
    ledger::filter::AccountFilter: account_id user_data_128 user_data_64 user_data_32 code reserved timestamp_min
    timestamp_max limit flags;
    ledger::filter::QueryFilter: user_data_128 user_data_64 user_data_32 ledger code reserved timestamp_min
    timestamp_max limit flags;
    ledger::limits::Limits: accounts_max transfers_max pendings_max chapter_rows unshelved_max;
    ledger::period::Moment: account_id timestamp reserved;
    ledger::period::BalanceAt: account_id debits_pending debits_posted credits_pending credits_posted timestamp
    changed;
    ledger::period::SumsFilter: account_id timestamp_min timestamp_max interval limit code reserved;
    ledger::period::AccountSums: timestamp_first timestamp_last debits_count credits_count debits_posted
    credits_posted debits_reserved_count credits_reserved_count debits_reserved credits_reserved next reserved;
    ledger::status::CreateResult: timestamp status reserved;
    ledger::transfer::Transfer: id debit_account_id credit_account_id amount pending_id user_data_128 user_data_64
    user_data_32 timeout ledger code flags timestamp;
}

variants! {
    ledger::change::ChangeKind: SinglePhase() Pending() Posted() Voided() Expired() Spent();
    ledger::instruction::Instruction: Pulse() CreateAccounts() CreateTransfers() LookupAccounts() LookupTransfers()
    GetAccountTransfers() GetAccountBalances() QueryAccounts() QueryTransfers() GetChangeEvents() Audit() GetChanges()
    GetBalancesAt() GetAccountSums();
    ledger::instruction::InstructionError: UnknownOperation() UnevenBody(bytes element) TooMany(elements elements_max)
    NoFilter();
    ledger::limits::LimitsError: TooManyRows(asked) ChapterRows(asked) FewUnshelved(asked);
    ledger::status::CreateAccountStatus: Created() LinkedEventFailed() LinkedEventChainOpen() ImportedEventExpected()
    ImportedEventNotExpected() TimestampMustBeZero() ImportedEventTimestampOutOfRange()
    ImportedEventTimestampMustNotAdvance() ReservedField() ReservedFlag() IdMustNotBeZero() IdMustNotBeIntMax()
    ExistsWithDifferentFlags() ExistsWithDifferentUserData128() ExistsWithDifferentUserData64()
    ExistsWithDifferentUserData32() ExistsWithDifferentLedger() ExistsWithDifferentCode() Exists() AccountsFull()
    FlagsAreMutuallyExclusive() DebitsPendingMustBeZero() DebitsPostedMustBeZero() CreditsPendingMustBeZero()
    CreditsPostedMustBeZero() LedgerMustNotBeZero() CodeMustNotBeZero() ImportedEventTimestampMustNotRegress();
    ledger::status::CreateTransferStatus: Created() LinkedEventFailed() LinkedEventChainOpen() ImportedEventExpected()
    ImportedEventNotExpected() TimestampMustBeZero() ImportedEventTimestampOutOfRange()
    ImportedEventTimestampMustNotAdvance() ReservedFlag() IdMustNotBeZero() IdMustNotBeIntMax()
    ExistsWithDifferentFlags() ExistsWithDifferentPendingId() ExistsWithDifferentTimeout()
    ExistsWithDifferentDebitAccountId() ExistsWithDifferentCreditAccountId() ExistsWithDifferentAmount()
    ExistsWithDifferentUserData128() ExistsWithDifferentUserData64() ExistsWithDifferentUserData32()
    ExistsWithDifferentLedger() ExistsWithDifferentCode() Exists() IdAlreadyFailed() TransfersFull()
    FlagsAreMutuallyExclusive() DebitAccountIdMustNotBeZero() DebitAccountIdMustNotBeIntMax()
    CreditAccountIdMustNotBeZero() CreditAccountIdMustNotBeIntMax() AccountsMustBeDifferent() PendingIdMustBeZero()
    PendingIdMustNotBeZero() PendingIdMustNotBeIntMax() PendingIdMustBeDifferent() TimeoutReservedForPendingTransfer()
    ClosingTransferMustBePending() LedgerMustNotBeZero() CodeMustNotBeZero() DebitAccountNotFound()
    CreditAccountNotFound() AccountsMustHaveTheSameLedger() TransferMustHaveTheSameLedgerAsAccounts()
    PendingTransferNotFound() PendingTransferNotPending() PendingTransferHasDifferentDebitAccountId()
    PendingTransferHasDifferentCreditAccountId() PendingTransferHasDifferentLedger() PendingTransferHasDifferentCode()
    ExceedsPendingTransferAmount() PendingTransferHasDifferentAmount() PendingTransferAlreadyPosted()
    PendingTransferAlreadyVoided() PendingTransferExpired() ImportedEventTimestampMustNotRegress()
    ImportedEventTimestampMustPostdateDebitAccount() ImportedEventTimestampMustPostdateCreditAccount()
    ImportedEventTimeoutMustBeZero() DebitAccountAlreadyClosed() CreditAccountAlreadyClosed() OverflowsDebitsPending()
    OverflowsCreditsPending() OverflowsDebitsPosted() OverflowsCreditsPosted() OverflowsDebits() OverflowsCredits()
    OverflowsTimeout() ExceedsCredits() ExceedsDebits() PendingsFull();
}
