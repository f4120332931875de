//! The number of a row in the transfer table, and the record of a transaction that a row can hold.

use crate::records::status::CreateTransferStatus;

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct TransferRow(pub(crate) u64);

impl TransferRow {
    #[inline]
    pub(crate) const fn new(row: usize) -> Self {
        Self(row as u64)
    }

    /// Splits the row number into its lower and upper 32 bits, for formats that originally had
    /// 32-bit row numbers.
    #[inline]
    pub(crate) const fn halves(self) -> (u32, u32) {
        (self.0 as u32, (self.0 >> 32) as u32)
    }

    /// Joins the two values that [`Self::halves`] returns.
    #[inline]
    pub(crate) const fn of_halves(lower: u32, upper: u32) -> Self {
        Self((upper as u64) << 32 | lower as u64)
    }
}

/// A group's record of a transaction for which it has received a reserve request.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Record {
    /// The index and the non-zero status of the event that failed, if the transaction was refused,
    /// or was voided without having reservations.
    pub(crate) refusal: Option<(u32, u32)>,
    /// The address of the group that decides the transaction's outcome.
    pub(crate) first_group: u64,
    /// The number of the transaction's events in this group.
    pub(crate) events: u32,
    /// This field and the next three are copied from the request's `Context`. They are zero unless the
    /// group has prepared the transaction as an intent (see `tables::intents`).
    pub(crate) fingerprint: u64,
    pub(crate) gate: u64,
    pub(crate) partner: u64,
    pub(crate) groups: u16,
    /// The hash of the group's events if the transaction had an intent, and otherwise 0. After a void, it is the
    /// fingerprint of the chain's failed event, or 1 if no event caused the void.
    pub(crate) events_hash: u64,
    /// The timestamps of the transaction's ended intent. It is `None` if the transaction uses
    /// reservations, whose rows show its state.
    pub(crate) ending: Option<Ending>,
}

/// The timestamps that a group reports for a transaction after its intent was posted or voided.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Ending {
    /// The timestamp of the group's first event, or of the failed event's result.
    pub(crate) timestamp: u64,
    /// The number of nanoseconds between the timestamps of consecutive events, minus one.
    pub(crate) skipped: u32,
    /// The timestamp at which the intent was made or last renewed, or 0 if there was none.
    pub(crate) since: u64,
}

impl Record {
    pub(crate) const fn is_of_intent(&self) -> bool {
        self.events_hash != 0
    }

    /// Returns whether the transaction involves only this cluster. It checks the decider's address too, because older
    /// coordinators record no home group in a payment between regions.
    pub(crate) const fn is_within_cluster(&self) -> bool {
        self.gate == 0 && self.first_group >> 32 == 0
    }

    /// The record that stands in when a client has already used the transaction's number as the id of another row. The
    /// group then refuses the transaction.
    pub(crate) const FOREIGN: Self = Self {
        refusal: Some((0, CreateTransferStatus::IdAlreadyFailed.number())),
        first_group: 0,
        events: 1,
        fingerprint: 0,
        gate: 0,
        partner: 0,
        groups: 0,
        events_hash: 0,
        ending: None,
    };
}
