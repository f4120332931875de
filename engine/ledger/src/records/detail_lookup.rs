//! The wire format of `lookup_details`, and the client's side of that read.
//!
//! A result has a fixed size, so that the replies of several groups are joined like those of any lookup. A
//! long attachment therefore takes a second request, which asks for its remaining parts.

use std::collections::VecDeque;

use zerocopy::little_endian::{U16, U32, U64, U128};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::records::account::AccountBalance;
use crate::records::details::{HoldState, StoredDetails};
use crate::records::pieces::Subject;
use crate::records::value_dates::Spread;

/// The maximum number of keys in one request. That many results fit into one reply.
pub(crate) const DETAIL_KEYS_MAX: usize = 2_000;
/// The bytes of an attachment that one result holds.
pub(crate) const PART_BYTES: usize = 300;

/// An element of the body of `lookup_details`.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub struct DetailKey {
    pub(crate) id: U128,
    /// The ledger that the subject must have, or 0 for any.
    pub(crate) ledger: U32,
    pub(crate) subject: U16,
    /// The offset in the attachment at which the result begins.
    pub(crate) offset: U16,
    /// The client's own number for the key.
    pub(crate) position: U32,
    /// 1 if the result is to say when and by which transfer a pending transfer has ended.
    pub(crate) wants_ending: U16,
    /// 1 if the result is to leave an account's attachment out.
    pub(crate) skips_attachment: U16,
}

impl DetailKey {
    /// Returns the key of a subject that has this ledger, or any ledger if that is 0.
    #[must_use]
    pub fn new(subject: Subject, id: u128, ledger: u32) -> Self {
        Self {
            id: id.into(),
            ledger: ledger.into(),
            subject: (subject as u16).into(),
            ..Self::new_zeroed()
        }
    }

    /// Returns the ledger that the subject must have, or 0.
    #[must_use]
    pub const fn ledger(&self) -> u32 {
        self.ledger.get()
    }

    /// Leaves out the account's attachment and asks only for the details that are kept in memory, so that the read
    /// never needs the object store.
    #[must_use]
    pub const fn without_attachment(self) -> Self {
        Self {
            skips_attachment: U16::new(1),
            ..self
        }
    }

    /// Also asks when and by which transfer a pending transfer has ended, which takes a search through later transfers.
    #[must_use]
    pub const fn with_ending(self) -> Self {
        Self {
            wants_ending: U16::new(1),
            ..self
        }
    }
}

/// A result of `lookup_details`. The fields have the same meaning as in [`StoredDetails`].
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub struct DetailPart {
    pub(crate) key: DetailKey,
    pub(crate) ended_by: U128,
    pub(crate) balances: [[U128; 4]; 2],
    pub(crate) timestamp: U64,
    pub(crate) value_date: U64,
    pub(crate) ended_at: U64,
    pub(crate) value_date_spread: Spread,
    /// The length of the whole attachment.
    pub(crate) length: U16,
    pub(crate) hold: U16,
    pub(crate) bytes: [u8; PART_BYTES],
}

const _: () = assert!(size_of::<DetailKey>() == 32 && size_of::<DetailPart>() == 512);

impl DetailPart {
    /// Returns the details, with zeros in place of the attachment.
    fn details(&self) -> StoredDetails {
        let balance = |[
            debits_pending,
            debits_posted,
            credits_pending,
            credits_posted,
        ]: [U128; 4]| AccountBalance {
            debits_pending,
            debits_posted,
            credits_pending,
            credits_posted,
            timestamp: self.timestamp,
            ..AccountBalance::new_zeroed()
        };
        StoredDetails {
            attachment: vec![0; self.length.get().into()],
            timestamp: self.timestamp.get(),
            value_date: self.value_date.get(),
            hold: HoldState::ALL
                .iter()
                .copied()
                .find(|state| self.hold == *state as u16),
            ended_by: self.ended_by.get(),
            ended_at: self.ended_at.get(),
            balances: (self.key.subject == Subject::Transfer as u16)
                .then(|| self.balances.map(balance)),
            value_date_spread: self.value_date_spread.nanoseconds(),
        }
    }
}

/// The progress of a lookup of any number of keys. It does no I/O.
#[derive(Debug, Default)]
pub struct DetailLookup {
    unsent: VecDeque<DetailKey>,
    sent: Vec<DetailKey>,
    found: Vec<Option<StoredDetails>>,
}

impl DetailLookup {
    /// Begins the lookup of these keys.
    pub fn new(keys: impl IntoIterator<Item = DetailKey>) -> Self {
        let unsent = VecDeque::from_iter((0..).zip(keys).map(|(position, key)| DetailKey {
            position: U32::new(position),
            ..key
        }));
        Self {
            found: vec![None; unsent.len()],
            sent: Vec::new(),
            unsent,
        }
    }

    /// Returns the body of the next request, or `None` if the lookup is complete.
    pub fn next_request(&mut self) -> Option<&[DetailKey]> {
        self.sent = self
            .unsent
            .drain(..self.unsent.len().min(DETAIL_KEYS_MAX))
            .collect();
        Some(&self.sent[..]).filter(|keys| !keys.is_empty())
    }

    /// Takes the reply to the last request.
    pub fn answered(&mut self, parts: &[DetailPart]) {
        let mut parts = parts.iter().peekable();
        for key in std::mem::take(&mut self.sent) {
            let part = parts.next_if(|part| part.key.as_bytes() == key.as_bytes());
            let found = &mut self.found[key.position.get() as usize];
            if let Some(part) = part.filter(|_| key.offset == 0) {
                *found = Some(part.details());
                let offsets = (0..part.length.get()).step_by(PART_BYTES).skip(1);
                self.unsent.extend(offsets.map(|offset| DetailKey {
                    offset: offset.into(),
                    ..key
                }));
            }
            match (part, found.as_mut()) {
                (_, None) => {}
                (Some(part), Some(known)) if part.timestamp == known.timestamp => {
                    let rest = known.attachment.iter_mut().skip(key.offset.get().into());
                    rest.zip(part.bytes).for_each(|(byte, value)| *byte = value);
                }
                // The attachment was replaced between two requests, so it is read again from its start.
                _ => {
                    *found = None;
                    self.unsent.push_back(DetailKey {
                        offset: U16::ZERO,
                        ..key
                    });
                }
            }
        }
    }

    /// Returns what was found for each key.
    #[must_use]
    pub fn finish(self) -> Vec<Option<StoredDetails>> {
        self.found
    }
}
