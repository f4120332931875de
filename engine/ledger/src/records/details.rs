//! The *details* of a transfer or an account, which are the data that does not fit into TigerBeetle's 128-byte record.
//!
//! They are an attachment, a value date, and the condition that an account is unchanged. Details need format level 6.

use std::sync::Arc;

use xxhash_rust::xxh3::xxh3_64;
use zerocopy::IntoBytes;

use crate::records::account::{Account, AccountBalance};

/// The size limit of an attachment.
pub const ATTACHMENT_BYTES_MAX: usize = 4096;

/// A function that returns the scale (number of decimal places) of a ledger that another region keeps, if this node
/// knows that scale.
pub type RemoteScales = Arc<dyn Fn(u32) -> Option<u8> + Send + Sync>;

/// Returns the id that a name stands for: the first 16 bytes of its BLAKE3 hash, big-endian. The commands and
/// the HTTP API write `@alice` for `id_of_name("alice")`.
#[must_use]
pub fn id_of_name(name: impl AsRef<[u8]>) -> u128 {
    u128::from_be_bytes(
        *blake3::hash(name.as_ref())
            .as_bytes()
            .first_chunk()
            .expect("it has 32 bytes"),
    )
}

/// The details of a new transfer. In each number, 0 means "none".
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Details {
    /// Up to [`ATTACHMENT_BYTES_MAX`] of the application's bytes.
    pub attachment: Vec<u8>,
    /// The time from which the transfer counts in statements by value date, in nanoseconds since the Unix epoch.
    pub value_date: u64,
    /// The transfer fails unless its debit account has this [version](Account::version).
    pub debit_version: u64,
    /// The transfer fails unless its credit account has this [version](Account::version).
    pub credit_version: u64,
}

impl Details {
    /// Returns details that have only this attachment.
    #[must_use]
    pub fn attaching(attachment: impl Into<Vec<u8>>) -> Self {
        Self {
            attachment: attachment.into(),
            ..Self::default()
        }
    }
}

/// The data that the ledger has about a transfer or an account besides its record.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct StoredDetails {
    /// The attachment, which may be empty.
    pub attachment: Vec<u8>,
    /// The time at which the transfer was booked, or the account's attachment last changed.
    pub timestamp: u64,
    /// The transfer's value date, or 0 if it has none.
    pub value_date: u64,
    /// The state of a pending transfer.
    pub hold: Option<HoldState>,
    /// The id of the transfer that has posted or voided a pending transfer, or 0.
    pub ended_by: u128,
    /// The time at which a pending transfer has ended, or 0.
    pub ended_at: u64,
    /// The balances of the debit account and of the credit account directly after the transfer.
    pub balances: Option<[AccountBalance; 2]>,
    /// The largest distance by which a value date on this account lies before its booking time, and the largest by
    /// which one lies after it, in nanoseconds.
    ///
    /// Value dates that are more than a few days away are tracked separately.
    pub value_date_spread: [u64; 2],
}

/// The state of a pending transfer, which is also called a hold.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum HoldState {
    /// Its amount is still reserved.
    Open = 1,
    /// A transfer has posted all or a part of it.
    Posted,
    /// A transfer has voided it.
    Voided,
    /// Its timeout has passed.
    Expired,
}

impl HoldState {
    /// All states, in the order of their numbers.
    pub const ALL: &[Self] = &[Self::Open, Self::Posted, Self::Voided, Self::Expired];

    /// Returns the state's name in lower case.
    #[must_use]
    pub const fn name(self) -> &'static str {
        ["open", "posted", "voided", "expired"][self as usize - 1]
    }
}

impl Account {
    /// Returns a hash of the account's four balances, which is never 0.
    #[must_use]
    pub fn version(&self) -> u64 {
        xxh3_64(
            [
                self.debits_pending,
                self.debits_posted,
                self.credits_pending,
                self.credits_posted,
            ]
            .as_bytes(),
        )
        .max(1)
    }
}

impl AccountBalance {
    /// Returns the [version](Account::version) of an account with these balances.
    #[must_use]
    pub fn version(&self) -> u64 {
        let Self {
            debits_pending,
            debits_posted,
            credits_pending,
            credits_posted,
            ..
        } = *self;
        Account {
            debits_pending,
            debits_posted,
            credits_pending,
            credits_posted,
            ..Account::default()
        }
        .version()
    }
}

/// The name, the currency and the scale of a ledger.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct LedgerDefinition {
    /// The ledger's number, which is not 0.
    pub ledger: u32,
    /// A human-readable name of at most [`Self::NAME_BYTES_MAX`] bytes.
    pub name: String,
    /// A code such as `EUR`, of up to [`Self::CURRENCY_BYTES_MAX`].
    pub currency: String,
    /// The number of an amount's digits that stand after the decimal point. It can never change.
    pub scale: u8,
}

impl LedgerDefinition {
    /// The size limit of a name.
    pub const NAME_BYTES_MAX: usize = 200;
    /// The size limit of a currency.
    pub const CURRENCY_BYTES_MAX: usize = 32;
    /// The highest scale at which one whole unit of the currency still fits into an amount.
    pub const SCALE_MAX: u8 = 38;

    /// Returns a definition, or `None` if a value is out of its bounds.
    #[must_use]
    pub fn new(ledger: u32, name: &str, currency: &str, scale: u8) -> Option<Self> {
        let fits = ledger != 0
            && name.len() <= Self::NAME_BYTES_MAX
            && currency.len() <= Self::CURRENCY_BYTES_MAX
            && scale <= Self::SCALE_MAX;
        fits.then(|| Self {
            ledger,
            name: name.to_owned(),
            currency: currency.to_owned(),
            scale,
        })
    }

    /// Encodes the definition: the ledger number, the scale, the lengths of the currency and the name, and then those
    /// two texts.
    #[must_use]
    pub(crate) fn encode(&self) -> Vec<u8> {
        let sizes = [self.scale, self.currency.len() as u8, self.name.len() as u8];
        [
            &self.ledger.to_le_bytes()[..],
            &sizes,
            self.currency.as_bytes(),
            self.name.as_bytes(),
        ]
        .concat()
    }

    /// Takes one encoded definition from the front of `bytes`.
    pub fn take(bytes: &mut &[u8]) -> Option<Self> {
        let [ledger @ .., scale, currency, name] = *bytes.split_off(..7)?.first_chunk::<7>()?;
        let mut text = |length: u8| str::from_utf8(bytes.split_off(..usize::from(length))?).ok();
        let (currency, name) = (text(currency)?, text(name)?);
        Self::new(u32::from_le_bytes(ledger), name, currency, scale)
    }
}
