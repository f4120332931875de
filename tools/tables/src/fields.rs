//! The names of the fields and flags of accounts and transfers.

use std::io::Read;
use std::mem::offset_of;

use ledger::account::Account;
use ledger::transfer::{Transfer, TransferFlags};
use zerocopy::little_endian::{U32, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes};

use crate::events::{Events, Options, Parts, Remarks};
use crate::fault::Fault;
use crate::{numbers, plausibility};

/// A field that a file may give.
#[derive(Debug)]
pub struct Field {
    /// The field's name, followed by the other names that its column may have.
    pub(crate) names: &'static [&'static str],
    pub(crate) offset: usize,
    pub(crate) bytes: usize,
}

impl Field {
    /// Returns whether the field belongs to the event's details, and not to its record.
    pub(crate) const fn is_detail(&self) -> bool {
        self.bytes == 0
    }

    pub(crate) const fn name(&self) -> &'static str {
        self.names[0]
    }
}

macro_rules! fields {
    ($event:ty: $($name:ident $bytes:literal $($alias:literal)*,)* $(; $($detail:ident)*)?) => {
        &[$(Field {
            names: &[stringify!($name), $($alias),*],
            offset: offset_of!($event, $name),
            bytes: $bytes,
        },)* $($(Field { names: &[stringify!($detail)], offset: 0, bytes: 0 },)*)?]
    };
}

/// The content of one row of a file: an account, a transfer, a `Count` or a `Customer`.
pub trait Event: Copy + Default + FromBytes + IntoBytes + Immutable {
    /// The fields that a file may give, beginning with the id.
    const FIELDS: &'static [Field];
    /// The name of each flag, by its bit. The first is `linked`.
    const FLAGS: &'static [&'static str];
    /// True if a file replaces a complete list of ids, in which case skipping or misreading an id would remove it from
    /// that list.
    const IS_LIST: bool = false;

    /// Reads the events of a file, which is JSON lines, a JSON array of objects, or CSV.
    ///
    /// # Errors
    /// Returns the first few faults.
    fn read(bytes: &[u8], options: &Options) -> Result<Events<Self>, Vec<Fault>> {
        crate::read_whole(bytes, crate::text::PIECE_BYTES, options)
    }

    /// Acts as [`Self::read`], but passes the events on in parts of whole chains, up to the first fault. It does not
    /// look for [repeated ids](crate::repeats).
    ///
    /// # Errors
    /// Returns the first few faults.
    // A default body would be compiled in the caller's crate, which is not optimized for speed.
    fn read_parts(
        input: &mut dyn Read,
        options: &Options,
        each: Parts<'_, Self>,
    ) -> Result<Remarks, Vec<Fault>>;

    /// Returns the id.
    fn id(&self) -> u128;

    /// Returns the ledger.
    fn ledger(&self) -> u32;

    /// Returns the flags as bits.
    fn bits(&self) -> u16;

    /// Returns the fields that must have a value, besides the id.
    fn required(&self) -> &'static [&'static str];

    /// Sets the default amount of an event whose row gives none.
    fn without_amount(&mut self) {}

    /// Returns a fault if the event has a value that the ledger would accept, but that is probably a mistake.
    fn implausibility(&self) -> Option<Fault> {
        None
    }

    /// Returns whether the flag with this name is set.
    fn has(&self, flag: &str) -> bool {
        flag_names(Self::FLAGS, self.bits()).any(|name| name == flag)
    }
}

impl Event for Account {
    const FIELDS: &'static [Field] = fields!(Self:
        id 16 "account_id" "account", ledger 4, code 2, flags 2,
        user_data_128 16, user_data_64 8, user_data_32 4, timestamp 8,
        ; description metadata
    );
    const FLAGS: &'static [&'static str] = &[
        "linked",
        "debits_must_not_exceed_credits",
        "credits_must_not_exceed_debits",
        "history",
        "imported",
        "closed",
    ];

    fn read_parts(
        input: &mut dyn Read,
        options: &Options,
        each: Parts<'_, Self>,
    ) -> Result<Remarks, Vec<Fault>> {
        crate::read_parts(input, options, each)
    }

    fn id(&self) -> u128 {
        self.id.get()
    }

    fn ledger(&self) -> u32 {
        self.ledger.get()
    }

    fn bits(&self) -> u16 {
        self.flags.get()
    }

    fn required(&self) -> &'static [&'static str] {
        &["ledger", "code"]
    }

    fn implausibility(&self) -> Option<Fault> {
        plausibility::of_timestamp(self.timestamp.get())
    }
}

/// An amount that counts towards a rule's limit on a customer's total payments, although it was paid
/// before the rule existed, or at another bank.
#[derive(Clone, Copy, Debug, Default, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
#[non_exhaustive]
pub struct Count {
    /// The idempotency key.
    pub id: U128,
    /// One of the customer's accounts.
    pub account_id: U128,
    /// The value that is added to the total.
    pub amount: U128,
    /// The account's ledger.
    pub ledger: U32,
}

impl Event for Count {
    const FIELDS: &'static [Field] =
        fields!(Self: id 16, account_id 16 "account", ledger 4, amount 16,);
    const FLAGS: &'static [&'static str] = &[];

    fn read_parts(
        input: &mut dyn Read,
        options: &Options,
        each: Parts<'_, Self>,
    ) -> Result<Remarks, Vec<Fault>> {
        crate::read_parts(input, options, each)
    }

    fn id(&self) -> u128 {
        self.id.get()
    }

    fn ledger(&self) -> u32 {
        self.ledger.get()
    }

    fn bits(&self) -> u16 {
        0
    }

    fn required(&self) -> &'static [&'static str] {
        &["account_id", "ledger", "amount"]
    }
}

/// An account or an owner in a list of those that must have a mark (a label such as `frozen`).
#[derive(Clone, Copy, Debug, Default, FromBytes, IntoBytes, Immutable)]
#[repr(C)]
#[non_exhaustive]
pub struct Customer<const IS_OWNER: bool> {
    /// The id of the account or of the owner.
    pub id: U128,
}

impl<const IS_OWNER: bool> Event for Customer<IS_OWNER> {
    const FIELDS: &'static [Field] = match IS_OWNER {
        true => fields!(Customer<true>: id 16 "owner" "owner_id" "user_data_128",),
        false => fields!(Customer<false>: id 16 "account_id" "account",),
    };
    const IS_LIST: bool = true;
    const FLAGS: &'static [&'static str] = &[];

    fn read_parts(
        input: &mut dyn Read,
        options: &Options,
        each: Parts<'_, Self>,
    ) -> Result<Remarks, Vec<Fault>> {
        crate::read_parts(input, options, each)
    }

    fn id(&self) -> u128 {
        self.id.get()
    }

    fn ledger(&self) -> u32 {
        0
    }

    fn bits(&self) -> u16 {
        0
    }

    fn required(&self) -> &'static [&'static str] {
        &[]
    }
}

impl Event for Transfer {
    const FIELDS: &'static [Field] = fields!(Self:
        id 16 "transfer_id", debit_account_id 16 "debit_account" "debit",
        credit_account_id 16 "credit_account" "credit", amount 16, ledger 4, code 2, flags 2,
        pending_id 16, timeout 4, user_data_128 16, user_data_64 8, user_data_32 4, timestamp 8,
        ; description metadata value_date
    );
    const FLAGS: &'static [&'static str] = &[
        "linked",
        "pending",
        "post_pending_transfer",
        "void_pending_transfer",
        "balancing_debit",
        "balancing_credit",
        "closing_debit",
        "closing_credit",
        "imported",
    ];

    fn read_parts(
        input: &mut dyn Read,
        options: &Options,
        each: Parts<'_, Self>,
    ) -> Result<Remarks, Vec<Fault>> {
        crate::read_parts(input, options, each)
    }

    fn id(&self) -> u128 {
        self.id.get()
    }

    fn ledger(&self) -> u32 {
        self.ledger.get()
    }

    fn bits(&self) -> u16 {
        self.flags.get()
    }

    fn required(&self) -> &'static [&'static str] {
        match self.flags().has(TransferFlags::RESOLVING) {
            true => &["pending_id"],
            false => &[
                "debit_account_id",
                "credit_account_id",
                "amount",
                "ledger",
                "code",
            ],
        }
    }

    fn without_amount(&mut self) {
        if self.flags().has(TransferFlags::POST_PENDING_TRANSFER) {
            self.amount.set(u128::MAX);
        }
    }

    fn implausibility(&self) -> Option<Fault> {
        plausibility::of_transfer(self).or_else(|| plausibility::of_timestamp(self.timestamp.get()))
    }
}

/// Returns whether two names are the same apart from case, spaces and punctuation.
pub(crate) fn is_same_name(one: &str, other: &str) -> bool {
    fn letters(name: &str) -> impl Iterator<Item = char> {
        let letters = name.chars().filter(|letter| letter.is_alphanumeric());
        letters.flat_map(char::to_lowercase)
    }
    one == other || letters(one).eq(letters(other))
}

/// Returns the index of the field that has this name.
pub(crate) fn find<T: Event>(name: &str) -> Option<usize> {
    let is_named = |field: &Field| field.names.iter().any(|one| is_same_name(one, name));
    T::FIELDS.iter().position(is_named)
}

/// Lists the names of the fields for a message.
pub(crate) fn listed<T: Event>() -> String {
    Vec::from_iter(T::FIELDS.iter().map(Field::name)).join(", ")
}

/// Returns the names of the flags that are set. `all` has the name of each bit.
pub fn flag_names(all: &'static [&'static str], bits: u16) -> impl Iterator<Item = &'static str> {
    let named = all
        .iter()
        .zip(0..)
        .filter(move |(_, bit)| bits >> bit & 1 == 1);
    named.map(|(name, _)| *name)
}

/// Parses flags, which are names with spaces, commas or bars between them, or one number.
///
/// # Errors
/// Fails if a flag is unknown.
pub fn flags<T: Event>(cell: &str) -> Result<u16, Fault> {
    let unknown = |word| {
        let fix = format!("the flags are {}", T::FLAGS.join(", "));
        Fault::of_value(word, "is not a flag", fix)
    };
    let text = numbers::bare(cell);
    if text.starts_with(|letter: char| letter.is_ascii_digit()) {
        let bits = numbers::whole(text)
            .ok()
            .filter(|bits| bits >> T::FLAGS.len() == 0);
        return bits.map(|bits| bits as u16).ok_or_else(|| unknown(text));
    }
    let words = text.split(|letter: char| letter.is_whitespace() || ",;|+".contains(letter));
    let mut words = words.filter(|word| !word.is_empty() && !is_same_name(word, "none"));
    words.try_fold(0, |bits, word| {
        let bit = T::FLAGS.iter().position(|name| is_same_name(name, word));
        Ok(bits | 1 << bit.ok_or_else(|| unknown(word))?)
    })
}
