//! The *state* of a ledger: the time up to which its accounting period is closed, and any correction of its currency.
//!
//! Whether the state may change depends on the ledger's accounts and open transactions. So the ledger's own group keeps
//! the state, while group 0 keeps the definitions of all ledgers. States need format level 7.

use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::records::details::LedgerDefinition;
use crate::records::pieces::Subject;
use crate::records::transfer::Transfer;

const CURRENCY_BYTES: usize = LedgerDefinition::CURRENCY_BYTES_MAX;

/// The offset of the currency in an event. The currency takes the place of a transfer's two account ids.
const CURRENCY_OFFSET: usize = 16;

/// The part of a ledger's books that is closed. All times are in nanoseconds since the Unix epoch.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ClosedPeriod {
    /// The last time of the period, or 0 if nothing is closed. No new transfer may take effect at or before it.
    pub through: u64,
    /// The time of the latest closing or reopening, or 0.
    pub changed_at: u64,
    /// The time of the latest reopening, or 0.
    pub reopened_at: u64,
}

/// The state of one ledger, in memory, in a snapshot and in the result of a lookup.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct LedgerState {
    pub(crate) ledger: U32,
    /// The length of the corrected currency, or 0 if the currency in the ledger's definition still applies.
    currency_bytes: U32,
    pub(crate) closed_through: U64,
    pub(crate) changed_at: U64,
    pub(crate) reopened_at: U64,
    currency: [u8; CURRENCY_BYTES],
}

const _: () = assert!(size_of::<LedgerState>() == 64);

impl LedgerState {
    pub(crate) fn new(ledger: u32) -> Self {
        Self {
            ledger: ledger.into(),
            ..Self::new_zeroed()
        }
    }

    /// Parses the attachment that a lookup of [`Subject::LedgerState`] has found.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Option<Self> {
        Self::read_from_bytes(bytes).ok()
    }

    /// Returns the closed period.
    #[must_use]
    pub const fn closed_period(&self) -> ClosedPeriod {
        ClosedPeriod {
            through: self.closed_through.get(),
            changed_at: self.changed_at.get(),
            reopened_at: self.reopened_at.get(),
        }
    }

    /// Gives the ledger's definition the corrected currency, if there is one.
    pub fn correct(&self, definition: &mut LedgerDefinition) {
        if !self.currency().is_empty() {
            self.currency().clone_into(&mut definition.currency);
        }
    }

    pub(crate) fn currency(&self) -> &str {
        let bytes = self.currency.get(..self.currency_bytes.get() as usize);
        str::from_utf8(bytes.unwrap_or_default()).unwrap_or_default()
    }

    pub(crate) fn set_currency(&mut self, currency: &str) {
        self.currency = [0; CURRENCY_BYTES];
        self.currency[..currency.len()].copy_from_slice(currency.as_bytes());
        self.currency_bytes.set(currency.len() as u32);
    }
}

/// A change of a ledger's state, which is an event of `put_attachments`.
///
/// ```text
/// change     user_data_32  user_data_64    further fields
/// close                 1  the last time
/// reopen                2  the first time  `amount` has the demanded `changed_at`
/// currency              3  its length      the bytes of the two accounts have the text
/// ```
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StateChange<'a> {
    /// Extends the closed period up to and including this time.
    Close(u64),
    /// Shortens the closed period.
    Reopen {
        /// The start of the reopened time. The closed period then ends just before it.
        from: u64,
        /// The [`ClosedPeriod::changed_at`] that the period must still have, so that a delayed copy of the change
        /// cannot undo a later closing.
        changed_at: u64,
    },
    /// Corrects the currency of a ledger that has no accounts.
    Currency(&'a str),
}

impl<'a> StateChange<'a> {
    /// Returns the event that makes this change in a ledger. If the currency is too long, the ledger will refuse the
    /// event as malformed.
    #[must_use]
    pub fn event(self, ledger: u32) -> Transfer {
        let mut event = Transfer::new(ledger.into(), ledger, Subject::LedgerState as u16);
        let (kind, value): (u32, u64) = match self {
            Self::Close(through) => (1, through),
            Self::Reopen { from, changed_at } => {
                event.amount.set(changed_at.into());
                (2, from)
            }
            Self::Currency(text) => {
                let room = &mut event.as_mut_bytes()[CURRENCY_OFFSET..][..CURRENCY_BYTES];
                (room.iter_mut().zip(text.bytes())).for_each(|(byte, value)| *byte = value);
                (3, text.len() as u64)
            }
        };
        (event.user_data_32, event.user_data_64) = (kind.into(), value.into());
        event
    }

    /// Parses an event. Returns `None` unless it has the form that [`Self::event`] produces.
    pub(crate) fn of(event: &'a Transfer) -> Option<Self> {
        let value = event.user_data_64.get();
        let change = match event.user_data_32.get() {
            1 => Self::Close(value),
            2 => Self::Reopen {
                from: value,
                changed_at: event.amount.get().try_into().ok()?,
            },
            3 => {
                let room = &event.as_bytes()[CURRENCY_OFFSET..][..CURRENCY_BYTES];
                Self::Currency(str::from_utf8(room.get(..usize::try_from(value).ok()?)?).ok()?)
            }
            _ => return None,
        };
        (event.ledger != 0 && change.event(event.ledger.get()) == *event).then_some(change)
    }
}

#[test]
fn an_event_parses_as_its_change_and_a_damaged_one_as_nothing_else() {
    let reopening = StateChange::Reopen {
        from: 5,
        changed_at: 9,
    };
    for change in [StateChange::Close(7), reopening, StateChange::Currency("€")] {
        let event = change.event(978);
        assert_eq!(StateChange::of(&event), Some(change));
        for bit in 0..8 * size_of::<Transfer>() {
            let mut damaged = event;
            damaged.as_mut_bytes()[bit / 8] ^= 1 << (bit % 8);
            assert!(StateChange::of(&damaged).is_none_or(|other| other.event(978) == damaged));
        }
    }
    let too_long = StateChange::Currency(&"x".repeat(CURRENCY_BYTES + 1)).event(978);
    assert_eq!(StateChange::of(&too_long), None);
}
