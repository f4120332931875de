//! The table of the records that the API reads and writes, with the name and the offset of each field.
//!
//! The parser, the writer and the OpenAPI description all work from this table, so they agree.

use std::mem::offset_of;

use ledger::account::{Account, AccountBalance};
use ledger::audit::Audit;
use ledger::capacity::Capacity;
use ledger::credit_limit::{CreditLimit, CreditLimitFilter};
use ledger::filter::{AccountFilter, QueryFilter, TransferFilter};
use ledger::period::{AccountSums, BalanceAt, Moment, SumsFilter};
use ledger::transfer::Transfer;
use tables::fields::Event;
use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, Immutable, KnownLayout, Unaligned};

use crate::limits::ROWS_MAX;

/// The way in which a field's value is written.
#[derive(Clone, Copy, Debug)]
pub(crate) enum FieldKind {
    /// Any number that fits. It is a string if the field has more than 32 bits.
    Number,
    /// A number of 128 bits, which a request may also give as `max`.
    Amount,
    /// A number from the first to the second value.
    Between(u32, u32),
    /// A list of names, with one name for each bit.
    Flags(&'static [&'static str]),
    /// `true` or `false`, for this bit.
    Switch(u32),
    /// One of these names, of which the first stands for 1.
    Choice(&'static [&'static str]),
    /// A text, padded with zeros. Such a field is not a number, and occurs only in requests.
    Text,
    /// A string of any length, or a JSON object. The record has no room for it, so the parser only passes it on.
    String,
    Object,
}

/// One field of a record, which is an unsigned little-endian number.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Field {
    pub(crate) name: &'static str,
    pub(crate) description: &'static str,
    pub(crate) kind: FieldKind,
    /// The value if a request leaves the field out, or `None` if it is required.
    pub(crate) default: Option<u32>,
    offset: usize,
    pub(crate) bytes: usize,
}

impl Field {
    const fn required(mut self) -> Self {
        self.default = None;
        self
    }

    const fn or(mut self, default: u32) -> Self {
        self.default = Some(default);
        self
    }

    const fn being(mut self, kind: FieldKind) -> Self {
        self.kind = kind;
        self
    }

    const fn named(mut self, name: &'static str) -> Self {
        self.name = name;
        self
    }

    /// Returns true if the value can have more bits than a double.
    pub(crate) const fn is_wide(&self) -> bool {
        self.bytes > 4
    }

    /// Returns whether a request may give a name in place of the value.
    pub(crate) fn is_id(&self) -> bool {
        self.bytes == 16 && (self.name.ends_with("id") || self.name == "user_data_128")
    }

    pub(crate) fn is_time(&self) -> bool {
        self.name.starts_with("timestamp") || self.name == "value_date"
    }

    /// Returns the lowest and the highest value.
    pub(crate) const fn bounds(&self) -> (u128, u128) {
        match self.kind {
            FieldKind::Between(low, high) => (low as u128, high as u128),
            _ => (0, u128::MAX >> (128 - 8 * self.bytes)),
        }
    }

    pub(crate) fn get(&self, record: &[u8]) -> u128 {
        let mut bytes = [0; 16];
        bytes[..self.bytes].copy_from_slice(&record[self.offset..][..self.bytes]);
        u128::from_le_bytes(bytes)
    }

    pub(crate) fn text<'a>(&self, record: &'a [u8]) -> &'a str {
        let padded = str::from_utf8(&record[self.offset..][..self.bytes]);
        padded.unwrap_or_default().trim_end_matches('\0')
    }

    /// Stores a text. A text that does not fit is omitted, and the ledger then refuses the event.
    pub(crate) fn set_text(&self, record: &mut [u8], text: &str) {
        if text.len() <= self.bytes && !text.contains('\0') {
            record[self.offset..][..text.len()].copy_from_slice(text.as_bytes());
        }
    }

    pub(crate) fn replace(&self, record: &mut [u8], value: u128) {
        record[self.offset..][..self.bytes].copy_from_slice(&value.to_le_bytes()[..self.bytes]);
    }

    /// Sets the bits of `value` in the field and keeps the other bits, because several switches may share one field.
    pub(crate) fn set(&self, record: &mut [u8], value: u128) {
        self.replace(record, self.get(record) | value);
    }
}

/// A record of fixed size.
#[derive(Debug)]
pub(crate) struct Record {
    /// The name of its schema in the OpenAPI description.
    pub(crate) name: &'static str,
    pub(crate) bytes: usize,
    pub(crate) fields: &'static [Field],
}

impl Record {
    pub(crate) fn field(&self, name: &str) -> Option<&'static Field> {
        self.fields.iter().find(|field| field.name == name)
    }

    /// Returns the value of a field in each of these records, or nothing if the record has no such field.
    pub(crate) fn column<'a>(
        &self,
        name: &str,
        records: &'a [u8],
    ) -> impl Iterator<Item = u128> + use<'a> {
        let field = self.field(name);
        (records.chunks_exact(self.bytes)).filter_map(move |record| Some(field?.get(record)))
    }

    /// Returns the value of a field in one record. For a `Switch` field, that is its bit if the bit is
    /// set, and otherwise 0.
    pub(crate) fn value(&self, name: &str, record: &[u8]) -> Option<u128> {
        self.field(name).map(|field| match field.kind {
            FieldKind::Switch(bit) => field.get(record) & u128::from(bit),
            _ => field.get(record),
        })
    }

    /// Returns the fields that a request may give besides the record's own.
    pub(crate) fn extras(&self) -> &'static [Field] {
        match self.name {
            "NewTransfer" => EXTRAS.fields,
            "NewTransaction" | "NewCapture" => &EXTRAS.fields[..3],
            "NewAccount" | "NewAttachment" | "NewHoldChange" => &EXTRAS.fields[..2],
            "NewLeg" => &EXTRAS.fields[3..],
            _ => &[],
        }
    }

    /// Returns the field of a single-field record, which JSON shows as a bare value.
    pub(crate) fn bare(&self) -> Option<&'static Field> {
        match self.fields {
            [only] if self.extras().is_empty() => Some(only),
            _ => None,
        }
    }
}

const fn size_of_field<R, F>(_: fn(&R) -> &F) -> usize {
    size_of::<F>()
}

/// Defines a record. Each line has a field's path, its description, and optional builder calls.
/// Without calls, the field is an optional number under its own name.
macro_rules! record {
    ($record:ident $name:literal $type:ty {
        $($($path:ident).+ $description:literal $(.$change:ident($($value:expr)?))*;)*
    }) => {
        pub(crate) const $record: Record = Record {
            name: $name,
            bytes: size_of::<$type>(),
            fields: &[$(Field {
                name: *[$(stringify!($path)),+].last().expect("a path has a name"),
                description: $description,
                kind: FieldKind::Number,
                default: Some(0),
                offset: offset_of!($type, $($path).+),
                bytes: size_of_field(|record: &$type| &record.$($path).+),
            }$(.$change($($value)?))*),*],
        };
    };
}

const LIMIT: FieldKind = FieldKind::Between(1, ROWS_MAX as u32);
const LIMIT_DEFAULT: u32 = 100;

record!(ACCOUNT "Account" Account {
    id "The account's id, which the client chooses." .required();
    ledger "The ledger, for example a currency. Transfers stay within one ledger." .required();
    code "The kind of account, in the application's own numbers. It must not be 0." .required();
    flags "The rules of the account." .being(FieldKind::Flags(Account::FLAGS));
    user_data_128 "A value for the application's own use.";
    user_data_64 "A value for the application's own use.";
    user_data_32 "A value for the application's own use.";
    timestamp "The time of creation. A request gives it only with the flag `imported`.";
    debits_pending "The sum of the open pending transfers that debit the account.";
    debits_posted "The sum of the posted transfers that debit the account.";
    credits_pending "The sum of the open pending transfers that credit the account.";
    credits_posted "The sum of the posted transfers that credit the account.";
});
pub(crate) const NEW_ACCOUNT: Record = Record {
    name: "NewAccount",
    fields: ACCOUNT.fields.split_at(ACCOUNT.fields.len() - 4).0,
    ..ACCOUNT
};

record!(TRANSFER "Transfer" Transfer {
    id "The transfer's id, which the client chooses. It is the idempotency key." .required();
    debit_account_id "The account that is debited. A post or a void may leave it out.";
    credit_account_id "The account that is credited. A post or a void may leave it out.";
    amount "The amount in the ledger's smallest unit. A post of `max` posts all, and a void gives 0."
        .being(FieldKind::Amount) .required();
    ledger "The ledger of both accounts. A post or a void may leave it out.";
    code "The reason for the transfer, in the application's own numbers. A post or a void may leave it out.";
    flags "The kind of transfer." .being(FieldKind::Flags(Transfer::FLAGS));
    pending_id "The pending transfer that a post or a void resolves.";
    timeout "The seconds after which a pending transfer expires, or 0 for never.";
    user_data_128 "A value for the application's own use.";
    user_data_64 "A value for the application's own use.";
    user_data_32 "A value for the application's own use.";
    timestamp "The time of creation. A request gives it only with the flag `imported`.";
});
pub(crate) const NEW_TRANSFER: Record = Record {
    name: "NewTransfer",
    ..TRANSFER
};

#[repr(C)]
struct Extras {
    description: (),
    metadata: (),
    value_date: U64,
    debit_account_version: U64,
    credit_account_version: U64,
}

record!(EXTRAS "Extras" Extras {
    description "A text for people. Together with the name and the metadata, it may take 4,096 bytes as JSON." .being(FieldKind::String);
    metadata "The application's own data." .being(FieldKind::Object);
    value_date "The time from which the amount counts in statements by value date.";
    debit_account_version "Refuse the transfer unless its debit account still has this version.";
    credit_account_version "Refuse the transfer unless its credit account still has this version.";
});

record!(NEW_LEG "NewLeg" Transfer {
    debit_account_id "The account that is debited. A post or a void may leave it out.";
    credit_account_id "The account that is credited. A post or a void may leave it out.";
    amount "The amount. A post of `max` posts all, and a void gives 0." .being(FieldKind::Amount) .required();
    ledger "The ledger of both accounts. Without it, the ledger is looked up.";
    code "The reason for the transfer, in the application's own numbers. It is 1 if it is left out.";
    flags "The kind of transfer. The legs are always linked." .being(FieldKind::Flags(Transfer::FLAGS));
    pending_id "The pending transfer that a post or a void resolves.";
    timeout "The seconds after which a pending transfer expires, or 0 for never.";
    user_data_128 "A value for the application's own use.";
    user_data_64 "A value for the application's own use.";
    user_data_32 "A value for the application's own use.";
});

// This record is laid out as a transfer, so that the parser of legs can read it. The unused `timeout` holds `leg`.
record!(NEW_REVERSAL_LEG "NewReversalLeg" Transfer {
    timeout "The position of a leg in the reversed transaction, from 0." .named("leg") .required();
    amount "The amount to pay back, or `max` for all that is left of that leg." .being(FieldKind::Amount) .required();
});

record!(NEW_HOLD_CHANGE "NewHoldChange" Transfer {
    id "The idempotency key of this change, which is a transaction." .required();
    amount "The hold's new total, including what has been captured. If that leaves nothing, the hold ends. Without it, the amount stays."
        .being(FieldKind::Amount);
    timeout "The seconds from now after which the hold expires, or 0 for never. Without it, the hold keeps its end.";
});

// This record is laid out as a transfer, so that the parser of amounts can read it. A capture takes its user data from
// its hold.
record!(NEW_CAPTURE "NewCapture" Transfer {
    id "The idempotency key of this capture, which is a transaction." .required();
    amount "The amount to post, or `max` for all that is still reserved." .being(FieldKind::Amount) .required();
    user_data_32 "Release the rest of the hold, which otherwise stays reserved." .named("final") .being(FieldKind::Switch(1));
});

record!(NEW_TRANSACTION "NewTransaction" Id {
    id "The transaction's idempotency key, which is also the id of its first leg. The header `Idempotency-Key` may give it instead." .required();
});

pub(crate) const NEW_ATTACHMENT: Record = Record {
    name: "NewAttachment",
    bytes: 1,
    fields: &[],
};

record!(CREDIT_LIMIT "CreditLimit" CreditLimit {
    id "The idempotency key of this change. It must differ from the ids of all transfers." .required();
    account_id "The account, which must have a flag that limits its balance." .required();
    ledger "The account's ledger." .required();
    amount "The amount by which the account may be overdrawn." .being(FieldKind::Amount) .required();
    timestamp "The time of the change.";
});
pub(crate) const NEW_CREDIT_LIMIT: Record = Record {
    name: "NewCreditLimit",
    fields: CREDIT_LIMIT
        .fields
        .split_at(CREDIT_LIMIT.fields.len() - 1)
        .0,
    ..CREDIT_LIMIT
};

/// A copy of the layout of `ledger::amendment::Amendment`, because that type hides some of its fields.
#[repr(C)]
struct NewAmendment {
    id: U128,
    account_id: U128,
    value: U128,
    ledger: U32,
    kind: U32,
    reserved: [u8; 8],
    name: [u8; 64],
}
const _: () = assert!(size_of::<NewAmendment>() == size_of::<ledger::amendment::Amendment>());

record!(NEW_AMENDMENT "NewAmendment" NewAmendment {
    id "The idempotency key of this change. It must differ from the ids of all transfers." .required();
    account_id "The account, or for `mark_owner` and `unmark_owner` the owner." .required();
    ledger "The account's ledger, or 0 for an owner." .required();
    kind "Whether a mark is set or removed, or a total is added to." .being(FieldKind::Choice(&["mark", "unmark", "count", "mark_owner", "unmark_owner"])) .required();
    name "The name of the mark, or of the rule that has the total." .being(FieldKind::Text) .required();
    value "The number of a mark's case, or what a count adds.";
});

record!(BALANCE "Balance" AccountBalance {
    timestamp "The time of the transfer that led to these balances.";
    debits_pending "The pending debits after the transfer.";
    debits_posted "The posted debits after the transfer.";
    credits_pending "The pending credits after the transfer.";
    credits_posted "The posted credits after the transfer.";
});

record!(MOMENT "Moment" Moment {
    account_id "The account." .required();
    timestamp "The time, or 0 for the present.";
});

record!(BALANCE_AT "BalanceAt" BalanceAt {
    account_id "The account.";
    timestamp "The time that the request has named.";
    changed "The time of the last change before, or of the account's creation.";
    debits_pending "The pending debits at that time.";
    debits_posted "The posted debits at that time.";
    credits_pending "The pending credits at that time.";
    credits_posted "The posted credits at that time.";
});

record!(SUMS "Sums" AccountSums {
    timestamp_first "The time of the period's first transfer.";
    timestamp_last "The time of the period's last transfer.";
    debits_count "The number of posted debits.";
    debits_posted "The sum of posted debits.";
    credits_count "The number of posted credits.";
    credits_posted "The sum of posted credits.";
    debits_reserved_count "The number of pending debits that were created.";
    debits_reserved "The sum of pending debits that were created.";
    credits_reserved_count "The number of pending credits that were created.";
    credits_reserved "The sum of pending credits that were created.";
    next "If it is not 0, the reply is incomplete, and the next page begins at this time.";
});

record!(AUDIT_REPORT "Audit" Audit {
    conservation_holds "True if debits equal credits in every ledger." .being(FieldKind::Switch(1));
    accounts "The number of accounts.";
    transfers "The number of transfers.";
    pendings_open "The number of open pending transfers.";
    ids_spent "The number of ids that are used up without being transfers.";
    timestamp "The last timestamp that the group has given out.";
    debits_pending "The pending debits of all ledgers, modulo 2^128.";
    debits_posted "The posted debits of all ledgers, modulo 2^128.";
    credits_pending "The pending credits of all ledgers, modulo 2^128.";
    credits_posted "The posted credits of all ledgers, modulo 2^128.";
    digest "The hash of the group's state.";
});

record!(LIMITS "Limits" Capacity {
    used.accounts "The number of accounts.";
    most.accounts "The limit on accounts." .named("accounts_max");
    used.transfers "The number of transfers and spent ids.";
    most.transfers "The limit on transfers and spent ids." .named("transfers_max");
    used.pendings "The number of open pending transfers.";
    most.pendings "The limit on open pending transfers." .named("pendings_max");
});

record!(ACCOUNT_FILTER "AccountFilter" AccountFilter {
    account_id "The account." .required();
    flags "Include the transfers that debit the account."
        .named("debits") .being(FieldKind::Switch(AccountFilter::DEBITS)) .or(AccountFilter::DEBITS);
    flags "Include the transfers that credit the account."
        .named("credits") .being(FieldKind::Switch(AccountFilter::CREDITS)) .or(AccountFilter::CREDITS);
    code "Select only this code.";
    user_data_128 "Select only this value.";
    user_data_64 "Select only this value.";
    user_data_32 "Select only this value.";
    timestamp_min "The earliest time to include.";
    timestamp_max "The latest time to include.";
    limit "The most results." .being(LIMIT) .or(LIMIT_DEFAULT);
    flags "Return the newest first." .named("reversed") .being(FieldKind::Switch(AccountFilter::REVERSED));
});

record!(TRANSFER_FILTER "TransferFilter" TransferFilter {
    query.ledger "Select only this ledger.";
    query.code "Select only this code.";
    query.user_data_128 "Select only this value.";
    query.user_data_64 "Select only this value.";
    query.user_data_32 "Select only this value.";
    query.timestamp_min "The earliest time to include.";
    query.timestamp_max "The latest time to include.";
    query.limit "The most results." .being(LIMIT) .or(LIMIT_DEFAULT);
    query.flags "Return the newest first." .named("reversed") .being(FieldKind::Switch(QueryFilter::REVERSED));
    amount_min "The smallest amount to include.";
    amount_max "The largest amount to include.";
});
const _: () = assert!(offset_of!(TransferFilter, query) == 0);
pub(crate) const QUERY_FILTER: Record = Record {
    name: "QueryFilter",
    bytes: size_of::<QueryFilter>(),
    fields: (TRANSFER_FILTER.fields)
        .split_at(TRANSFER_FILTER.fields.len() - 2)
        .0,
};

record!(SUMS_FILTER "SumsFilter" SumsFilter {
    account_id "The account." .required();
    interval "The length of a period in nanoseconds. Without it, all transfers are one period.";
    code "Count only the transfers with this code.";
    timestamp_min "The earliest time to include.";
    timestamp_max "The latest time to include.";
    limit "The most periods." .being(LIMIT) .or(LIMIT_DEFAULT);
});

record!(CREDIT_LIMIT_FILTER "CreditLimitFilter" CreditLimitFilter {
    account_id "The account." .required();
    timestamp_max "The latest time to include.";
    limit "The most results." .being(LIMIT) .or(LIMIT_DEFAULT);
});

#[repr(C)]
struct Id {
    id: U128,
}

record!(ID "Id" Id {
    id "The id." .required();
});

#[repr(C)]
struct MarkFilter {
    name: [u8; 64],
    after: [u8; 8],
}

record!(MARK_FILTER "MarkFilter" MarkFilter {
    name "The name of the mark." .being(FieldKind::Text) .required();
    after "The `cursor` of the page before.";
});

/// The parameters of a request that are not part of the ledger's operation.
#[derive(Clone, Copy, Debug, FromBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct Options {
    pub(crate) timeout_ms: U32,
    pub(crate) max_staleness_ms: U32,
    pub(crate) copies: U32,
    pub(crate) copy_on: U32,
    pub(crate) group: U32,
    pub(crate) limit: U32,
    pub(crate) wait_ms: U32,
    pub(crate) ledger: U32,
    pub(crate) id: U128,
    pub(crate) timestamp_min: U64,
    pub(crate) timestamp_max: U64,
    /// The parser applies the zone to the request's times, and does not store it.
    time_zone: (),
    pub(crate) by_value_date: U32,
    pub(crate) reversed: U32,
    pub(crate) by_account: U32,
    pub(crate) details: U32,
    pub(crate) amounts: U32,
    pub(crate) times: U32,
    pub(crate) id_form: U32,
    pub(crate) attempt: U32,
    pub(crate) attachment_version: U64,
}

record!(PRESENTATION "Presentation" Options {
    amounts "Whether amounts count the smallest unit, or are decimals in the scale of their ledger." .being(FieldKind::Choice(&["integer", "decimal"]));
    times "The form of the times in the reply." .being(FieldKind::Choice(&["nanoseconds", "iso"]));
    id_form "The form of the ids in the reply." .being(FieldKind::Choice(&["decimal", "uuid"]));
    details "Add names, descriptions, metadata, value dates, the states of holds, versions, and the balances that transfers have left." .being(FieldKind::Switch(1));
});

record!(BY_VALUE_DATE "ByValueDate" Options {
    by_value_date "Count each posted transfer at its value date, if it has one." .being(FieldKind::Switch(1));
});

record!(TIME_ZONE "TimeZone" Options {
    time_zone "The zone of the dates and times in the query that name none, such as Europe/Berlin. It is UTC if it is left out." .being(FieldKind::String);
});

/// The name of the exclusive end, which a request may give in place of `timestamp_max`.
pub(crate) const BEFORE: &str = "timestamp_before";

pub(crate) const EXCLUSIVE_END: Record = Record {
    name: "ExclusiveEnd",
    bytes: size_of::<Options>(),
    fields: &[Field {
        description: "The earliest time to leave out, in place of `timestamp_max`.",
        ..STATEMENT_PERIOD.fields[1].named(BEFORE)
    }],
};

record!(OF_ACCOUNT "OfAccount" Options {
    id "The id, or `@` and the name." .required();
    ledger "The account's ledger, which chooses among duplicates of its id." .being(FieldKind::Between(1, u32::MAX - 1));
});

record!(OF_ID "OfId" Options { id "The id, or `@` and the name." .required(); });

record!(ATTACHMENT_OPTIONS "AttachmentOptions" Options {
    attachment_version "Change nothing unless the account still has this `attachment_version`.";
});

record!(REVERSAL_OPTIONS "ReversalOptions" Options {
    attempt "The number of the attempt, from 0. To try again after a refusal, give the transaction's `refused_reversals`.";
});

record!(OF_LEDGER "OfLedger" Options { ledger "The ledger's number." .being(FieldKind::Between(1, u32::MAX)) .required(); });

record!(CLOSING_OPTIONS "ClosingOptions" Options {
    timestamp_max "The last month, day or time to close, in UTC.";
});

record!(REOPENING_OPTIONS "ReopeningOptions" Options {
    timestamp_min "The first month, day or time to reopen, in UTC.";
});

record!(STATEMENT_PERIOD "StatementPeriod" Options {
    timestamp_min "The earliest time to include.";
    timestamp_max "The latest time to include.";
    limit "The most lines." .being(FieldKind::Between(1, 1_000)) .or(LIMIT_DEFAULT);
    reversed "Return the newest first." .being(FieldKind::Switch(1));
});

record!(TRANSACTION_FILTER "TransactionFilter" Options {
    ledger "Select only the transactions with a leg in this ledger." .being(FieldKind::Between(1, u32::MAX - 1));
    id "Select only the transactions with a leg of this account." .named("account_id");
    timestamp_min "The earliest time to include.";
    timestamp_max "The latest time to include.";
    limit "The most transactions." .being(FieldKind::Between(1, 100)) .or(25);
    reversed "Return the newest first." .being(FieldKind::Switch(1));
});

record!(TRIAL_BALANCE_OPTIONS "TrialBalanceOptions" Options {
    timestamp_max "The time, or 0 for the present." .named("timestamp");
    by_account "Give each account a line, and not each code." .being(FieldKind::Switch(1));
    limit "The most lines of accounts in a page." .being(LIMIT) .or(ROWS_MAX as u32);
});

/// The value of `max_staleness_ms` for a read that goes to the leaders.
pub(crate) const FROM_LEADERS: u32 = u32::MAX;
const TIMEOUT: FieldKind = FieldKind::Between(1_000, 60_000);
pub(crate) const TIMEOUT_MS_DEFAULT: u32 = 15_000;

record!(READ_OPTIONS "ReadOptions" Options {
    max_staleness_ms "Let the nearest node answer. It may miss the writes of this many milliseconds."
        .being(FieldKind::Between(0, 3_600_000)) .or(FROM_LEADERS);
    timeout_ms "The time after which the request fails." .being(TIMEOUT) .or(TIMEOUT_MS_DEFAULT);
});

record!(ACCOUNT_OPTIONS "AccountOptions" Options {
    ledger "The account's ledger, which chooses among duplicates of its id." .being(FieldKind::Between(1, u32::MAX - 1));
    max_staleness_ms "Let the nearest node answer. It may miss the writes of this many milliseconds."
        .being(FieldKind::Between(0, 3_600_000)) .or(FROM_LEADERS);
    timeout_ms "The time after which the request fails." .being(TIMEOUT) .or(TIMEOUT_MS_DEFAULT);
});

record!(WRITE_OPTIONS "WriteOptions" Options {
    copies "Answer only when this many nodes have stored the write." .being(FieldKind::Between(1, 255));
    copy_on "Answer only when the node with this id has stored the write too."
        .being(FieldKind::Between(1, u32::MAX));
    timeout_ms "The time after which the answer is `outcome-unknown`." .being(TIMEOUT) .or(TIMEOUT_MS_DEFAULT);
});

record!(RULES_OPTIONS "RulesOptions" Options {
    timeout_ms "The time after which the request fails." .being(TIMEOUT) .or(TIMEOUT_MS_DEFAULT);
});

record!(GROUP_OPTIONS "GroupOptions" Options {
    group "The number of the group, from 0." .required();
    timeout_ms "The time after which the request fails." .being(TIMEOUT) .or(TIMEOUT_MS_DEFAULT);
});

record!(CHANGES_OPTIONS "ChangesOptions" Options {
    ledger "Select only the changes in this ledger." .being(FieldKind::Between(1, u32::MAX));
    id "Select only the changes of this account." .named("account_id");
    limit "The most changes in a page." .being(FieldKind::Between(1, 2_000)) .or(LIMIT_DEFAULT);
    wait_ms "If there is no change yet, wait this long for one." .being(FieldKind::Between(0, 60_000));
});
