//! The status of one event, which is either `created` or the first rule that the event broke.
//!
//! - The numbers are those of TigerBeetle 0.17. Quorate's additional statuses begin at 1001.
//! - Variants are in order of precedence: if an event breaks several rules, it gets the first
//!   status listed.
//! - A status is an outcome, not an error: it depends on the log alone and is the same on every
//!   replica.
//! - Some failures *spend the id*: the ledger remembers the id as failed, and refuses every retry
//!   with it.

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

macro_rules! statuses {
    ($(#[$doc:meta])* $name:ident { $($(#[$variant_doc:meta])* $variant:ident = $number:literal, $text:literal;)* }) => {
        $(#[$doc])*
        #[derive(Clone, Copy, Debug, PartialEq, Eq)]
        #[repr(u32)]
        pub enum $name {
            $($(#[$variant_doc])* $variant = $number,)*
        }

        impl $name {
            /// Every status, in order of precedence.
            pub const ALL: &[Self] = &[$(Self::$variant,)*];

            /// Returns the number that represents this status on the wire.
            #[must_use]
            pub const fn number(self) -> u32 {
                self as u32
            }

            /// Returns the status with this wire number, if there is one.
            #[must_use]
            pub const fn from_number(number: u32) -> Option<Self> {
                match number {
                    $($number => Some(Self::$variant),)*
                    _ => None,
                }
            }

            /// Returns the name that the documentation uses, such as `linked_event_failed`.
            #[must_use]
            pub const fn name(self) -> &'static str {
                match self {
                    $(Self::$variant => $text,)*
                }
            }
        }

        impl core::fmt::Display for $name {
            fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
                f.pad(self.name())
            }
        }
    };
}

statuses! {
    /// The answer to one event of `create_accounts`.
    CreateAccountStatus {
        /// The account was created.
        Created = 0xFFFF_FFFF, "created";
        /// Another event of its chain failed.
        LinkedEventFailed = 1, "linked_event_failed";
        /// The last event of the request has the flag `linked`, so its chain has no end.
        LinkedEventChainOpen = 2, "linked_event_chain_open";
        /// The request's first event is imported, but this event is not.
        ImportedEventExpected = 22, "imported_event_expected";
        /// This event is imported, but the request's first event is not.
        ImportedEventNotExpected = 23, "imported_event_not_expected";
        /// The timestamp is not 0. Only an imported event may set its timestamp.
        TimestampMustBeZero = 3, "timestamp_must_be_zero";
        /// The timestamp is 0 or above 2^63 - 1.
        ImportedEventTimestampOutOfRange = 24, "imported_event_timestamp_out_of_range";
        /// The timestamp is not in the past.
        ImportedEventTimestampMustNotAdvance = 25, "imported_event_timestamp_must_not_advance";
        /// The reserved field is not zero.
        ReservedField = 4, "reserved_field";
        /// An undefined flag is set.
        ReservedFlag = 5, "reserved_flag";
        /// The id is 0.
        IdMustNotBeZero = 6, "id_must_not_be_zero";
        /// The id is 2^128 - 1.
        IdMustNotBeIntMax = 7, "id_must_not_be_int_max";
        /// The id is taken by an account with other flags.
        ExistsWithDifferentFlags = 15, "exists_with_different_flags";
        /// The id is taken by an account with another `user_data_128`.
        ExistsWithDifferentUserData128 = 16, "exists_with_different_user_data_128";
        /// The id is taken by an account with another `user_data_64`.
        ExistsWithDifferentUserData64 = 17, "exists_with_different_user_data_64";
        /// The id is taken by an account with another `user_data_32`.
        ExistsWithDifferentUserData32 = 18, "exists_with_different_user_data_32";
        /// The id is taken by an account of another ledger.
        ExistsWithDifferentLedger = 19, "exists_with_different_ledger";
        /// The id is taken by an account with another code.
        ExistsWithDifferentCode = 20, "exists_with_different_code";
        /// An identical account exists already.
        Exists = 21, "exists";
        /// The group has reached its limit of accounts. TigerBeetle does not have this status.
        AccountsFull = 1001, "accounts_full";
        /// Both balance limits are set.
        FlagsAreMutuallyExclusive = 8, "flags_are_mutually_exclusive";
        /// `debits_pending` is not 0. A new account must have no balance.
        DebitsPendingMustBeZero = 9, "debits_pending_must_be_zero";
        /// `debits_posted` is not 0. A new account must have no balance.
        DebitsPostedMustBeZero = 10, "debits_posted_must_be_zero";
        /// `credits_pending` is not 0. A new account must have no balance.
        CreditsPendingMustBeZero = 11, "credits_pending_must_be_zero";
        /// `credits_posted` is not 0. A new account must have no balance.
        CreditsPostedMustBeZero = 12, "credits_posted_must_be_zero";
        /// The ledger is 0.
        LedgerMustNotBeZero = 13, "ledger_must_not_be_zero";
        /// The code is 0.
        CodeMustNotBeZero = 14, "code_must_not_be_zero";
        /// The imported timestamp is not later than that of every existing account, or it equals
        /// the timestamp of a transfer.
        ImportedEventTimestampMustNotRegress = 26, "imported_event_timestamp_must_not_regress";
    }
}

statuses! {
    /// The answer to one event of `create_transfers`.
    CreateTransferStatus {
        /// The transfer was created.
        Created = 0xFFFF_FFFF, "created";
        /// Another event of its chain failed.
        LinkedEventFailed = 1, "linked_event_failed";
        /// The last event of the request has the flag `linked`, so its chain has no end.
        LinkedEventChainOpen = 2, "linked_event_chain_open";
        /// The request's first event is imported, but this event is not.
        ImportedEventExpected = 56, "imported_event_expected";
        /// This event is imported, but the request's first event is not.
        ImportedEventNotExpected = 57, "imported_event_not_expected";
        /// The timestamp is not 0. Only an imported event may set its timestamp.
        TimestampMustBeZero = 3, "timestamp_must_be_zero";
        /// The timestamp is 0 or above 2^63 - 1.
        ImportedEventTimestampOutOfRange = 58, "imported_event_timestamp_out_of_range";
        /// The timestamp is not in the past.
        ImportedEventTimestampMustNotAdvance = 59, "imported_event_timestamp_must_not_advance";
        /// An undefined flag is set.
        ReservedFlag = 4, "reserved_flag";
        /// The id is 0.
        IdMustNotBeZero = 5, "id_must_not_be_zero";
        /// The id is 2^128 - 1.
        IdMustNotBeIntMax = 6, "id_must_not_be_int_max";
        /// The id is taken by a transfer with other flags.
        ExistsWithDifferentFlags = 36, "exists_with_different_flags";
        /// The id is taken by a transfer with another `pending_id`.
        ExistsWithDifferentPendingId = 40, "exists_with_different_pending_id";
        /// The id is taken by a transfer with another timeout.
        ExistsWithDifferentTimeout = 44, "exists_with_different_timeout";
        /// The id is taken by a transfer with another debit account.
        ExistsWithDifferentDebitAccountId = 37, "exists_with_different_debit_account_id";
        /// The id is taken by a transfer with another credit account.
        ExistsWithDifferentCreditAccountId = 38, "exists_with_different_credit_account_id";
        /// The id is taken by a transfer of another amount.
        ExistsWithDifferentAmount = 39, "exists_with_different_amount";
        /// The id is taken by a transfer with another `user_data_128`.
        ExistsWithDifferentUserData128 = 41, "exists_with_different_user_data_128";
        /// The id is taken by a transfer with another `user_data_64`.
        ExistsWithDifferentUserData64 = 42, "exists_with_different_user_data_64";
        /// The id is taken by a transfer with another `user_data_32`.
        ExistsWithDifferentUserData32 = 43, "exists_with_different_user_data_32";
        /// The id is taken by a transfer of another ledger.
        ExistsWithDifferentLedger = 67, "exists_with_different_ledger";
        /// The id is taken by a transfer with another code.
        ExistsWithDifferentCode = 45, "exists_with_different_code";
        /// An identical transfer exists already.
        Exists = 46, "exists";
        /// An earlier transfer with this id failed for a transient reason, so the id cannot be used
        /// again.
        IdAlreadyFailed = 68, "id_already_failed";
        /// The rows that may have had this id, or that say how the pending transfer has ended, are lost. An earlier
        /// attempt may have succeeded. TigerBeetle does not have this status.
        OutcomeLost = 1023, "outcome_lost";
        /// The group has reached its limit of transfers. TigerBeetle does not have this status.
        TransfersFull = 1002, "transfers_full";
        /// The flags contradict each other.
        FlagsAreMutuallyExclusive = 7, "flags_are_mutually_exclusive";
        /// The debit account's id is 0.
        DebitAccountIdMustNotBeZero = 8, "debit_account_id_must_not_be_zero";
        /// The debit account's id is 2^128 - 1.
        DebitAccountIdMustNotBeIntMax = 9, "debit_account_id_must_not_be_int_max";
        /// The credit account's id is 0.
        CreditAccountIdMustNotBeZero = 10, "credit_account_id_must_not_be_zero";
        /// The credit account's id is 2^128 - 1.
        CreditAccountIdMustNotBeIntMax = 11, "credit_account_id_must_not_be_int_max";
        /// The debit account and the credit account are the same.
        AccountsMustBeDifferent = 12, "accounts_must_be_different";
        /// `pending_id` is set, but the transfer neither posts nor voids a pending transfer.
        PendingIdMustBeZero = 13, "pending_id_must_be_zero";
        /// The transfer posts or voids a pending transfer, but `pending_id` is 0.
        PendingIdMustNotBeZero = 14, "pending_id_must_not_be_zero";
        /// The pending id is 2^128 - 1.
        PendingIdMustNotBeIntMax = 15, "pending_id_must_not_be_int_max";
        /// `pending_id` equals the transfer's own id.
        PendingIdMustBeDifferent = 16, "pending_id_must_be_different";
        /// The transfer has a timeout but is not pending.
        TimeoutReservedForPendingTransfer = 17, "timeout_reserved_for_pending_transfer";
        /// The transfer closes an account but is not pending.
        ClosingTransferMustBePending = 64, "closing_transfer_must_be_pending";
        /// The ledger is 0.
        LedgerMustNotBeZero = 19, "ledger_must_not_be_zero";
        /// The code is 0.
        CodeMustNotBeZero = 20, "code_must_not_be_zero";
        /// The debit account does not exist. The transfer's id cannot be used again.
        DebitAccountNotFound = 21, "debit_account_not_found";
        /// The credit account does not exist. The transfer's id cannot be used again.
        CreditAccountNotFound = 22, "credit_account_not_found";
        /// The two accounts belong to different ledgers.
        AccountsMustHaveTheSameLedger = 23, "accounts_must_have_the_same_ledger";
        /// The transfer's ledger differs from the ledger of its accounts.
        TransferMustHaveTheSameLedgerAsAccounts = 24, "transfer_must_have_the_same_ledger_as_accounts";
        /// No transfer has the id `pending_id`. The transfer's own id cannot be used again.
        PendingTransferNotFound = 25, "pending_transfer_not_found";
        /// The transfer to resolve was never pending.
        PendingTransferNotPending = 26, "pending_transfer_not_pending";
        /// The pending transfer has another debit account.
        PendingTransferHasDifferentDebitAccountId = 27, "pending_transfer_has_different_debit_account_id";
        /// The pending transfer has another credit account.
        PendingTransferHasDifferentCreditAccountId = 28, "pending_transfer_has_different_credit_account_id";
        /// The pending transfer is of another ledger.
        PendingTransferHasDifferentLedger = 29, "pending_transfer_has_different_ledger";
        /// The pending transfer has another code.
        PendingTransferHasDifferentCode = 30, "pending_transfer_has_different_code";
        /// The amount to post is larger than the pending amount.
        ExceedsPendingTransferAmount = 31, "exceeds_pending_transfer_amount";
        /// The amount to void differs from the pending amount. A void always releases the full
        /// amount.
        PendingTransferHasDifferentAmount = 32, "pending_transfer_has_different_amount";
        /// The pending transfer was posted.
        PendingTransferAlreadyPosted = 33, "pending_transfer_already_posted";
        /// The pending transfer was voided.
        PendingTransferAlreadyVoided = 34, "pending_transfer_already_voided";
        /// The pending transfer has expired.
        PendingTransferExpired = 35, "pending_transfer_expired";
        /// The imported timestamp is not later than that of every existing transfer, or it equals
        /// the timestamp of an account.
        ImportedEventTimestampMustNotRegress = 60, "imported_event_timestamp_must_not_regress";
        /// The transfer is older than its debit account.
        ImportedEventTimestampMustPostdateDebitAccount = 61, "imported_event_timestamp_must_postdate_debit_account";
        /// The transfer is older than its credit account.
        ImportedEventTimestampMustPostdateCreditAccount = 62, "imported_event_timestamp_must_postdate_credit_account";
        /// The transfer is imported and has a timeout. Imported transfers cannot expire.
        ImportedEventTimeoutMustBeZero = 63, "imported_event_timeout_must_be_zero";
        /// The debit account is closed. The transfer's id cannot be used again.
        DebitAccountAlreadyClosed = 65, "debit_account_already_closed";
        /// The credit account is closed. The transfer's id cannot be used again.
        CreditAccountAlreadyClosed = 66, "credit_account_already_closed";
        /// The debit account's pending debits would pass 2^128 - 1.
        OverflowsDebitsPending = 47, "overflows_debits_pending";
        /// The credit account's pending credits would pass 2^128 - 1.
        OverflowsCreditsPending = 48, "overflows_credits_pending";
        /// The debit account's posted debits would pass 2^128 - 1.
        OverflowsDebitsPosted = 49, "overflows_debits_posted";
        /// The credit account's posted credits would pass 2^128 - 1.
        OverflowsCreditsPosted = 50, "overflows_credits_posted";
        /// The sum of the debit account's pending and posted debits would exceed 2^128 - 1.
        OverflowsDebits = 51, "overflows_debits";
        /// The sum of the credit account's pending and posted credits would exceed 2^128 - 1.
        OverflowsCredits = 52, "overflows_credits";
        /// The transfer's expiry time would exceed the largest timestamp, 2^63 - 1.
        OverflowsTimeout = 53, "overflows_timeout";
        /// The debit account's debits would exceed its credits by more than its credit limit (0 by default). The
        /// transfer's id cannot be used again.
        ExceedsCredits = 54, "exceeds_credits";
        /// The credit account's credits would exceed its debits by more than its credit limit (0 by default). The
        /// transfer's id cannot be used again.
        ExceedsDebits = 55, "exceeds_debits";
        /// The group has reached its limit of unresolved pending transfers. TigerBeetle does not
        /// have this status.
        PendingsFull = 1003, "pendings_full";
    }
}

statuses! {
    /// The answer to one event of `set_credit_limits`. A number that `create_transfers` also uses
    /// has the corresponding meaning.
    CreditLimitStatus {
        /// The limit is in force from now on.
        Created = 0xFFFF_FFFF, "created";
        /// The timestamp is not 0. The ledger assigns the timestamp.
        TimestampMustBeZero = 3, "timestamp_must_be_zero";
        /// The reserved field is not zero.
        ReservedField = 4, "reserved_field";
        /// The id is 0.
        IdMustNotBeZero = 5, "id_must_not_be_zero";
        /// The id is 2^128 - 1.
        IdMustNotBeIntMax = 6, "id_must_not_be_int_max";
        /// The id is taken by a transfer, or by a transfer that failed.
        IdAlreadyTaken = 36, "id_already_taken";
        /// The id is taken by a change of another account's limit.
        ExistsWithDifferentAccountId = 37, "exists_with_different_account_id";
        /// The id is taken by a change that sets a different limit.
        ExistsWithDifferentAmount = 39, "exists_with_different_amount";
        /// An identical change exists already. The limit may have been changed again since then.
        Exists = 46, "exists";
        /// The group holds as many transfers as it was configured for, and changes of limits are
        /// counted among them.
        TransfersFull = 1002, "transfers_full";
        /// There is no such account.
        AccountNotFound = 21, "account_not_found";
        /// The account is of another ledger.
        MustHaveTheSameLedgerAsAccount = 24, "must_have_the_same_ledger_as_account";
        /// The account has neither `debits_must_not_exceed_credits` nor
        /// `credits_must_not_exceed_debits`, so a credit limit would have no effect.
        AccountIsUnlimited = 1004, "account_is_unlimited";
    }
}

statuses! {
    /// The answer to one event of `amend_accounts`. A number that `set_credit_limits` also uses has
    /// the corresponding meaning.
    #[non_exhaustive]
    AmendmentStatus {
        /// The amendment is in force from now on.
        Created = 0xFFFF_FFFF, "created";
        /// An identical amendment exists already.
        Exists = 46, "exists";
        /// The id is taken by a transfer, or by another change.
        IdAlreadyTaken = 36, "id_already_taken";
        /// The id, the kind, the name or the reserved field is invalid.
        Malformed = 4, "malformed";
        /// The group holds as many transfers as it was configured for, and amendments are counted
        /// among them.
        TransfersFull = 1002, "transfers_full";
        /// There is no such account, or the client lacks the right in its ledger.
        AccountNotFound = 21, "account_not_found";
        /// The account is of another ledger.
        MustHaveTheSameLedgerAsAccount = 24, "must_have_the_same_ledger_as_account";
        /// No version of the rules names this mark, or no rule with a total has this name.
        NameNotFound = 1005, "name_not_found";
        /// Only some groups have applied the amendment, because a later group refused it.
        ///
        /// This can happen to a mark (a label such as `frozen`) on an owner of accounts, which the client sends to
        /// every group in turn. The client derives this status from the groups' answers, and no group returns it.
        PartlyMade = 1009, "partly_made";
    }
}

statuses! {
    /// The answer to `put_rules` and `adopt_rules`.
    #[non_exhaustive]
    PutRulesStatus {
        /// The group has accepted the version.
        Created = 0xFFFF_FFFF, "created";
        /// The body is not a valid version of the rules.
        Malformed = 4, "malformed";
        /// This version is the group's newest already.
        Exists = 46, "exists";
        /// The version's number does not directly follow the number of the group's newest version.
        NotTheNextVersion = 1006, "not_the_next_version";
        /// Fewer than two of the previous version's approvers have signed this version.
        TooFewSignatures = 1007, "too_few_signatures";
        /// This version and the earlier ones together name more than 32 marks.
        TooManyMarks = 1008, "too_many_marks";
    }
}

statuses! {
    /// The additional statuses that can result from creating an account or a transfer that has
    /// [details](crate::details).
    #[non_exhaustive]
    DetailStatus {
        /// The cluster, or the region of the transfer, is below format level 6.
        DetailsNeedUpgrade = 1015, "details_need_upgrade";
        /// The attachment is too long, the value date is out of range, or a condition is on an
        /// account that the transfer does not name.
        MalformedDetails = 1016, "malformed_details";
        /// The id is taken by an account or a transfer that has the same fields but another attachment.
        ExistsWithDifferentAttachment = 1010, "exists_with_different_attachment";
        /// The id is taken by a transfer that differs only in its value date.
        ExistsWithDifferentValueDate = 1011, "exists_with_different_value_date";
        /// The debit account has another version. The transfer's id cannot be used again.
        DebitAccountChanged = 1012, "debit_account_changed";
        /// The credit account has another version. The transfer's id cannot be used again.
        CreditAccountChanged = 1013, "credit_account_changed";
        /// The transfer is for another region, to which the rules permit no attachments.
        AttachmentMustNotLeaveRegion = 1014, "attachment_must_not_leave_region";
        /// The value date lies in the ledger's closed period. The transfer's id cannot be used again.
        PeriodClosed = 1020, "period_closed";
    }
}

statuses! {
    /// The answer to the replacement of an account's attachment, to the definition of a ledger, or to the closing or the
    /// reopening of its period.
    #[non_exhaustive]
    PutStatus {
        /// The change is in force from now on.
        Created = 0xFFFF_FFFF, "created";
        /// The attachment or the definition is too long, or is otherwise invalid.
        MalformedDetails = 1016, "malformed_details";
        /// The client lacks the right in that ledger.
        Forbidden = 1017, "forbidden";
        /// That ledger has no such account.
        AccountNotFound = 21, "account_not_found";
        /// The same bytes are stored already.
        Exists = 46, "exists";
        /// Different bytes are already stored, and this write may not replace them.
        ExistsWithDifferentAttachment = 1010, "exists_with_different_attachment";
        /// The ledger is defined with another scale.
        ScaleMustNotChange = 1018, "scale_must_not_change";
        /// The ledger is defined with another currency.
        CurrencyMustNotChange = 1019, "currency_must_not_change";
        /// The group has reached its limit of transfers, or of defined ledgers.
        Full = 1002, "full";
        /// The period that is to be closed has not ended yet.
        PeriodNotOver = 1021, "period_not_over";
        /// An open cross-group transaction may still book something that the change would forbid. Send the change
        /// again.
        TryAgain = 1022, "try_again";
    }
}

impl CreateTransferStatus {
    /// Returns whether this failure makes the transfer's id unusable. Its cause is transient, so a
    /// retry could otherwise succeed. To keep the outcome of an id final, the ledger remembers the
    /// id as failed and answers a retry with `id_already_failed`.
    #[must_use]
    pub const fn spends_id(self) -> bool {
        matches!(
            self,
            Self::DebitAccountNotFound
                | Self::CreditAccountNotFound
                | Self::PendingTransferNotFound
                | Self::ExceedsCredits
                | Self::ExceedsDebits
                | Self::DebitAccountAlreadyClosed
                | Self::CreditAccountAlreadyClosed
        )
    }
}

/// The result of one event of `create_accounts`, `create_transfers` or `set_credit_limits`. A reply
/// has one 16-byte result per event, in the order of the events.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct CreateResult {
    /// The timestamp of the account, transfer or limit if it was created or already existed. Otherwise it is the time
    /// at which the event was refused.
    pub timestamp: U64,
    /// A [`CreateAccountStatus`] or [`CreateTransferStatus`], by number.
    pub status: U32,
    /// Always zero.
    pub reserved: U32,
}

const _: () = assert!(size_of::<CreateResult>() == 16);

impl CreateResult {
    /// Returns true if this request created the account, transfer or credit limit.
    ///
    /// A repeated request answers `exists` instead, which is a success too:
    ///
    /// ```
    /// use ledger::status::{CreateResult, CreateTransferStatus::{Created, Exists}};
    ///
    /// let repeated = CreateResult::new(1, Exists.number());
    /// assert!(!repeated.is_created());
    /// assert!(matches!(repeated.transfer_status(), Some(Created | Exists)));
    /// ```
    #[must_use]
    pub fn is_created(&self) -> bool {
        self.transfer_status() == Some(CreateTransferStatus::Created)
    }

    /// Creates a result from a timestamp and a status number.
    #[inline]
    #[must_use]
    pub fn new(timestamp: u64, status: u32) -> Self {
        Self {
            timestamp: U64::new(timestamp),
            status: U32::new(status),
            reserved: U32::ZERO,
        }
    }

    /// Interprets the status as that of a `create_accounts` event.
    #[must_use]
    pub fn account_status(&self) -> Option<CreateAccountStatus> {
        CreateAccountStatus::from_number(self.status.get())
    }

    /// Returns the status if it concerns the details of an account or a transfer.
    #[must_use]
    pub fn detail_status(&self) -> Option<DetailStatus> {
        DetailStatus::from_number(self.status.get())
    }

    /// Interprets the status as that of a replaced attachment or a defined ledger.
    #[must_use]
    pub fn put_status(&self) -> Option<PutStatus> {
        PutStatus::from_number(self.status.get())
    }

    /// Interprets the status as that of a `set_credit_limits` event.
    #[must_use]
    pub fn credit_limit_status(&self) -> Option<CreditLimitStatus> {
        CreditLimitStatus::from_number(self.status.get())
    }

    /// Interprets the status as that of a `create_transfers` event.
    #[must_use]
    pub fn transfer_status(&self) -> Option<CreateTransferStatus> {
        CreateTransferStatus::from_number(self.status.get())
    }
}

#[cfg(test)]
mod tests {
    use super::{CreateAccountStatus, CreateTransferStatus};

    #[test]
    fn numbers_are_unique_and_leave_no_gap_below_ours() {
        let mut accounts: Vec<u32> = CreateAccountStatus::ALL
            .iter()
            .map(|s| s.number())
            .collect();
        accounts.sort_unstable();
        let expected: Vec<u32> = (1..=26).chain([1001, u32::MAX]).collect();
        assert_eq!(accounts, expected);

        let mut transfers: Vec<u32> = CreateTransferStatus::ALL
            .iter()
            .map(|s| s.number())
            .collect();
        transfers.sort_unstable();
        // TigerBeetle removed the rule with the number 18: the amount of a transfer may be 0.
        let expected: Vec<u32> = (1..=68)
            .filter(|n| *n != 18)
            .chain([1002, 1003, 1023, u32::MAX])
            .collect();
        assert_eq!(transfers, expected);
    }

    #[test]
    fn a_number_names_its_status() {
        for status in CreateTransferStatus::ALL {
            assert_eq!(
                CreateTransferStatus::from_number(status.number()),
                Some(*status)
            );
        }
        for status in CreateAccountStatus::ALL {
            assert_eq!(
                CreateAccountStatus::from_number(status.number()),
                Some(*status)
            );
        }
        assert_eq!(CreateTransferStatus::from_number(18), None);
        assert_eq!(CreateTransferStatus::from_number(0), None);
    }
}
