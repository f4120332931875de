//! The table of all ledger operations. Adding an operation means adding one row here, after which
//! the compiler reports the functions that are missing.
//!
//! ```text
//! number NAME Variant body => (element of the reply) {Rust method, C function}
//!     by [the roles that may send it] once [its two numbers within a session];
//!
//! [T; max]   an array of up to `max` elements    (F)   one filter
//! ()         no body, or no reply                {T}   a transaction request with its own parser
//! ```
//!
//! A row generates the operation's constant, its parser, the variant that the ledger executes, its access rights and
//! its exactly-once variants. Its routing follows from the row too: the events of a write with `once` go to the groups
//! of their ledgers, a read with an array goes to all groups, and a filter goes to the groups that can match it.
//!
//! - Numbers below 176 are TigerBeetle's operations, with plain arrays as bodies.
//! - `shard::operations` lists the numbers that shards handle themselves. The gateway checks at compile time that no
//!   number occurs twice in the two lists.

/// Invokes a macro with the table of operations, after any further tokens that are given.
#[macro_export]
macro_rules! operation_table {
    ($to:path $(, $first:tt)?) => {
        $to! {
            $($first)?
            writes {
                /// Expires pending transfers whose timeout has passed.
                128 PULSE Pulse () => () {} by [Client];
                /// Creates accounts.
                146 CREATE_ACCOUNTS CreateAccounts [Account; EVENTS_MAX] => (CreateResult)
                    {create_accounts, quorate_create_accounts} by [Client] once [250 252];
                /// Creates transfers.
                147 CREATE_TRANSFERS CreateTransfers [Transfer; EVENTS_MAX] => (CreateResult)
                    {create_transfers, quorate_create_transfers} by [Client] once [251 253];
                /// Reserves this group's part of a cross-group transaction, as the prepare phase of
                /// two-phase commit; see [`crate::transaction`].
                204 RESERVE Reserve {Reserves} => (Answer) {} by [Client];
                /// Posts or voids this group's part of a cross-group transaction.
                205 RESOLVE Resolve {Resolves} => (Answer) {} by [Client];
                /// Advances the group's clock past the given timestamp and returns the new time.
                /// All later events of the group have greater timestamps. An auditor's timestamp is
                /// ignored.
                207 CLOSE_TIME CloseTime {Seen} => (U64) {} by [Client Auditor];
                /// Advances the group's clock, and makes the leader upload the log up to this entry for a backup.
                224 MARK_MOMENT MarkMoment {BarrierBody} => (Marked) {} by [];
                /// Sets the credit limits of accounts.
                208 SET_CREDIT_LIMITS SetCreditLimits [CreditLimit; EVENTS_MAX] => (CreateResult)
                    {set_credit_limits, quorate_set_credit_limits} by [Client] once [248 249];
                /// Raises the limits of the group's tables.
                211 RAISE_LIMITS RaiseLimits [TableRows; RAISES_MAX] => (Capacity) {} by [Operator];
                /// Marks cross-region payments that the other region has lost, or removes such marks.
                216 MARK_PARTNER_PAYMENTS MarkPartnerPayments [PartnerPayment; EVENTS_MAX] => () {}
                    by [Operator];
                /// Gives group 0 the next version of the rules; see `rules::version`.
                228 PUT_RULES PutRules {Signed} => (CreateResult) {} by [Operator];
                /// Gives another group a version of the rules that group 0 has accepted.
                229 ADOPT_RULES AdoptRules {Signed} => (CreateResult) {} by [];
                /// Sets or removes marks of accounts and owners, and adds to their totals.
                230 AMEND_ACCOUNTS AmendAccounts [Amendment; EVENTS_MAX] => (CreateResult) {}
                    by [Client];
                /// Accepts the loss of old rows that are neither on any node nor in the object store.
                235 ACCEPT_LOSS AcceptLoss [LostRows; LOSSES_MAX] => () {} by [Operator];
                /// Gives group 0 the next version of the directory, which says which group has each ledger.
                222 PROPOSE_REASSIGNMENT ProposeReassignment {NextVersion} => (u8) {} by [Operator];
                /// Takes the next step in moving ledgers to another group.
                244 REASSIGN Reassign {NextVersion} => (u8) {} by [];
                /// Replaces the attachments of accounts, defines ledgers and writes notes.
                192 PUT_ATTACHMENTS PutAttachments [AttachmentEvent; EVENTS_MAX] => (CreateResult) {}
                    by [Client] once [193 194];
                /// Sets, in group 0, which transfer ids must be checked for uniqueness across all groups. Returns the
                /// setting.
                185 SET_UNIQUE_IDS SetUniqueIds [u8; SETTING_BYTES] => (u8) {} by [Operator];
                /// Locks the ids of a transaction that this group will decide; see [`crate::id_check`].
                188 ANNOUNCE_IDS AnnounceIds [U128; ANNOUNCEMENT_MAX] => (Answer) {} by [Client];
            }
            reads {
                /// Returns the changes within a time range, in TigerBeetle's format.
                137 GET_CHANGE_EVENTS GetChangeEvents (ChangeEventsFilter) => (ChangeEvent) {}
                    by [Client Auditor];
                /// Returns the accounts with the given ids.
                140 LOOKUP_ACCOUNTS LookupAccounts [U128; EVENTS_MAX] => (Account)
                    {lookup_accounts, quorate_lookup_accounts} by [Client Auditor];
                /// Returns the transfers with the given ids.
                141 LOOKUP_TRANSFERS LookupTransfers [U128; EVENTS_MAX] => (Transfer)
                    {lookup_transfers, quorate_lookup_transfers} by [Client Auditor];
                /// Returns the transfers of one account.
                142 GET_ACCOUNT_TRANSFERS GetAccountTransfers (AccountFilter) => (Transfer)
                    {account_transfers, quorate_account_transfers} by [Client Auditor];
                /// Returns an account's balances after each of its transfers.
                143 GET_ACCOUNT_BALANCES GetAccountBalances (AccountFilter) => (AccountBalance)
                    {account_balances, quorate_account_balances} by [Client Auditor];
                /// Returns the accounts that match a filter.
                144 QUERY_ACCOUNTS QueryAccounts (QueryFilter) => (Account)
                    {query_accounts, quorate_query_accounts} by [Client Auditor];
                /// Returns the transfers that match a filter.
                145 QUERY_TRANSFERS QueryTransfers (QueryFilter) => (Transfer)
                    {query_transfers, quorate_query_transfers} by [Client Auditor];
                /// Checks that debits equal credits, and returns counts and sums.
                200 AUDIT Audit () => (Audit) {} by [Client Auditor];
                /// Returns a page of the trial balance; see [`crate::trial`].
                178 GET_TRIAL_BALANCE GetTrialBalance {TrialPage} => (u8) {} by [Client Auditor];
                /// Returns the change stream from a given sequence number or timestamp on.
                201 GET_CHANGES GetChanges (ChangesFilter) => (Change) {} by [Client Auditor];
                /// Returns the balances of accounts at given points in time.
                202 GET_BALANCES_AT GetBalancesAt [Moment; MOMENTS_MAX] => (BalanceAt)
                    {balances_at, quorate_balances_at} by [Client Auditor];
                /// Returns the sums and counts of an account's transfers for each period.
                203 GET_ACCOUNT_SUMS GetAccountSums (SumsFilter) => (AccountSums)
                    {account_sums, quorate_account_sums} by [Client Auditor];
                /// Returns the cross-group transactions that this group has reserved but not yet
                /// resolved.
                206 GET_OPEN_TRANSACTIONS GetOpenTransactions {Open} => (OpenTransaction) {}
                    by [Client Auditor Operator];
                /// Returns the changes of an account's credit limit, newest first.
                209 GET_CREDIT_LIMITS GetCreditLimits (CreditLimitFilter) => (CreditLimit)
                    {credit_limits, quorate_credit_limits} by [Client Auditor];
                /// Returns the transfers that match a filter and a range of amounts.
                210 FIND_TRANSFERS FindTransfers (TransferFilter) => (Transfer)
                    {find_transfers, quorate_find_transfers} by [Client Auditor];
                /// Returns the group's newest backup barrier, and its changes since then.
                225 GET_MARKS GetMarks () => (Marks) {} by [];
                /// Returns a page of the accounts whose attachments were erased; see [`crate::erasure`].
                198 GET_ERASURES GetErasures [U64; ERASURE_BOUNDS] => (u8) {} by [];
                /// Returns the usage and the limits of the group's tables.
                212 GET_LIMITS GetLimits () => (Capacity) {} by [Client Auditor Operator];
                /// Returns, for each given cluster, how many open reservations belong to transactions that this cluster
                /// began.
                213 GET_RESERVED GetReserved [U64; EVENTS_MAX] => (Reserved) {} by [Client Auditor];
                /// Returns the state of cross-group transactions without changing them.
                214 GET_TRANSACTION_STATES GetTransactionStates {Resolves} => (Answer) {}
                    by [Client Auditor];
                /// Returns the newest payments with other regions; see [`crate::partners`].
                215 GET_PARTNER_PAYMENTS GetPartnerPayments () => (PartnerPayment) {}
                    by [Client Auditor Operator];
                /// Takes one step towards a consistent cut through all groups, or returns accounts as
                /// they are at such a cut; see [`crate::cut`].
                217 GET_CUT GetCut {CutStep} => (u8) {} by [Client Auditor];
                /// Returns this group's posted parts of payments between regions, newest first; see
                /// [`crate::payment`].
                218 GET_POSTED_PAYMENTS GetPostedPayments {Since} => (PaymentPart) {}
                    by [Client Auditor];
                /// Returns this group's parts of the payments with the given numbers.
                219 LOOKUP_PAYMENTS LookupPayments {Numbers} => (PaymentPart) {} by [Client Auditor];
                /// Returns this group's transfers in cross-region payments. Each transfer is looked up by its
                /// reservation id, and is returned as a reservation; see [`crate::transaction::reservation_id`].
                220 LOOKUP_PAYMENT_TRANSFERS LookupPaymentTransfers [U128; EVENTS_MAX] => (Transfer)
                    {} by [Client Auditor];
                /// Returns the times of this group's part of a transaction. The given id is the transaction's number,
                /// or the id of one of its posted or open transfers.
                234 TRACE_PAYMENT TracePayment {EventId} => (PaymentTrace) {}
                    by [Client Auditor Operator];
                /// Returns those of the given ids that belong to a transfer or are used up.
                221 FIND_USED_IDS FindUsedIds [U128; EVENTS_MAX] => (U128) {} by [Client Auditor];
                /// Returns the state of the group's rules, and the record of one version.
                231 GET_RULES GetRules {VersionNumber} => (u8) {} by [Auditor Operator];
                /// Returns records of the group's audit trail, newest first; see `rules::trail`.
                232 GET_TRAIL GetTrail {Trail} => (u8) {} by [Auditor];
                /// Returns the records that explain the refusals of events with the given id.
                233 GET_REFUSALS GetRefusals {EventId} => (u8) {} by [Auditor];
                /// Returns the old rows that are lost, whether or not an operator has accepted their loss.
                236 GET_LOST_ROWS GetLostRows () => (u8) {} by [Client Auditor Operator];
                /// Returns one byte for each of the given account ids: 0 if the id is free,
                /// [`crate::transaction::ID_INTENDED`] or [`crate::transaction::ID_EXISTS`].
                238 CHECK_ACCOUNT_IDS CheckAccountIds [U128; EVENTS_MAX] => (u8) {} by [Client];
                /// Checks a write to another group against this group. Returns the write's ids, accounts and holds that
                /// may conflict; see [`crate::id_check`].
                183 CHECK_TRANSFER_IDS CheckTransferIds [U128; QUESTION_MAX] => (U128) {} by [Client];
                /// Returns what the group knows of each transfer's id, accounts and pending transfer.
                184 EXAMINE_TRANSFERS ExamineTransfers [Transfer; EVENTS_MAX] => (Finding) {}
                    by [Client];
                /// Returns what the group knows of each account's id.
                187 EXAMINE_ACCOUNTS ExamineAccounts [Account; EVENTS_MAX] => (Finding) {} by [Client];
                /// Returns what the group knows of the id and the account of each change of a credit limit.
                189 EXAMINE_CREDIT_LIMITS ExamineCreditLimits [CreditLimit; EVENTS_MAX] => (Finding) {}
                    by [Client];
                /// Returns which transfer ids must be checked for uniqueness across all groups. Only group 0 has this
                /// setting.
                186 GET_UNIQUE_IDS GetUniqueIds () => (u8) {} by [Client Auditor Operator];
                /// Returns a page of the accounts or the owners that have a mark; see
                /// [`crate::customers`].
                239 GET_MARKED GetMarked {WhoHas} => (u8) {} by [Client Auditor];
                /// Returns the running totals of an account or an owner, with the limits that the rules set on them.
                242 GET_TOTALS GetTotals {Customer} => (u8) {} by [Client Auditor];
                /// Returns the rules' restrictions on where copies of the data may be stored; see `rules::residency`.
                243 GET_RESIDENCY GetResidency () => (u8) {} by [Client Auditor Operator];
                /// Returns the directory, which says which group has each ledger. Only group 0 has all of it.
                223 GET_DIRECTORY GetDirectory () => (u8) {} by [Client Auditor Operator];
                /// Returns the details of transfers and accounts, the definitions of ledgers, and notes.
                195 LOOKUP_DETAILS LookupDetails [DetailKey; DETAIL_KEYS_MAX] => (DetailPart) {}
                    by [Client Auditor];
                /// Returns the open pending transfers of one account.
                196 GET_OPEN_HOLDS GetOpenHolds (AccountFilter) => (Transfer)
                    {open_holds, quorate_open_holds} by [Client Auditor];
                /// Returns the transfers with the given ids, but only those that can be found without reading old
                /// history.
                197 LOOKUP_LOCAL_TRANSFERS LookupLocalTransfers [U128; EVENTS_MAX] => (Transfer) {}
                    by [Client Auditor];
            }
        }
    };
}

/// Invokes the macro `$to` with the table of operations, without the columns `by` and `once`.
#[macro_export]
macro_rules! operations {
    ($to:ident) => {
        $crate::operation_table!($crate::operations, $to);
    };
    ($to:ident $($section:ident {$(
        $(#[doc = $doc:literal])*
        $number:literal $NAME:ident $Variant:ident $body:tt => $reply:tt $calls:tt
        by $roles:tt $(once $once:tt)?;
    )*})*) => {
        $to! {
            $($section {$($(#[doc = $doc])* $number $NAME $Variant $body => $reply $calls;)*})*
        }
    };
}
