//! The table with the details of accounts, such as their attachments. An account without details has no entry.
//!
//! An account's attachment lies in rows of the history, which never change. To allow an erasure anyway, those rows are
//! encrypted with a key that only this table has (crypto-shredding). The log and earlier snapshots have the key too, so
//! the table also records each erasure. After an erasure, a node purges its files, the stored copies are
//! [redacted](crate::redaction), and a restore repeats the erasure.

use zerocopy::little_endian::{U64, U128};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::memory::freezing::Freeze;
use crate::memory::id_index::IdHasher;
use crate::records::encryption::{Fingerprint, Key};
use crate::records::erasure::Erasure;
use crate::records::value_dates::{Spread, Stretches};
use crate::tables::by_account::{ByAccount, OfAccount};
use crate::tables::date_zones::DateZones;

/// The expected numbers of accounts with details, with distant value dates, and with an erasure.
const ENTRIES_EXPECTED: usize = 1 << 20;
const DISTANT_DATES_EXPECTED: usize = 1 << 18;
const ERASURES_EXPECTED: usize = 1 << 16;

/// The details of one account, in memory and in a snapshot.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct AccountEntry {
    pub(crate) account: U128,
    pub(crate) key: Key,
    /// The row of the attachment's first piece plus 1, or 0 if there is no attachment.
    pub(crate) position: U64,
    /// A keyed hash of the attachment. It lets a write compare a new attachment with this one without reading old rows.
    pub(crate) fingerprint: Fingerprint,
    pub(crate) changed_at: U64,
    /// How far the account's value dates lie from their booking, not counting the distant ones.
    pub(crate) value_date_spread: Spread,
}

impl Freeze for AccountEntry {}

impl OfAccount for AccountEntry {
    fn account(&self) -> u128 {
        self.account.get()
    }
}

/// The ranges of history in which an account has value dates far from their booking. Few accounts have any, so they are
/// kept in a separate table.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct DistantDates {
    account: U128,
    pub(crate) stretches: Stretches,
}

impl Freeze for DistantDates {}

impl OfAccount for DistantDates {
    fn account(&self) -> u128 {
        self.account.get()
    }
}

impl Freeze for Erasure {}

impl OfAccount for Erasure {
    fn account(&self) -> u128 {
        self.account.get()
    }
}

pub(crate) struct AccountDetails {
    pub(crate) entries: ByAccount<AccountEntry>,
    pub(crate) distant_dates: ByAccount<DistantDates>,
    pub(crate) zones: DateZones,
    /// The latest `changed_at` of all entries.
    pub(crate) changed_at: u64,
    /// The latest erasure of each account that has had one. It stays here if the account moves to another group.
    pub(crate) erasures: ByAccount<Erasure>,
    /// The latest time in `erasures`.
    pub(crate) erased_at: u64,
    /// A counter that increases whenever the table may have discarded an encryption key. It is not replicated.
    pub(crate) discards: u64,
}

impl AccountDetails {
    pub(crate) fn new(hasher: IdHasher) -> Self {
        Self {
            entries: ByAccount::new(hasher, ENTRIES_EXPECTED),
            distant_dates: ByAccount::new(hasher, DISTANT_DATES_EXPECTED),
            zones: DateZones::new(hasher),
            changed_at: 0,
            erasures: ByAccount::new(hasher, ERASURES_EXPECTED),
            erased_at: 0,
            discards: 0,
        }
    }

    /// Returns an account's entry, which is empty if the table has none.
    pub(crate) fn of(&self, account: u128) -> AccountEntry {
        self.entries.find(account).unwrap_or(AccountEntry {
            account: account.into(),
            ..AccountEntry::new_zeroed()
        })
    }

    pub(crate) fn put(&mut self, entry: AccountEntry) {
        self.entries.put(entry);
        self.changed_at = self.changed_at.max(entry.changed_at.get());
    }

    pub(crate) fn record_erasure(&mut self, erasure: Erasure) {
        self.erasures.put(erasure);
        self.erased_at = self.erased_at.max(erasure.time.get());
    }

    /// Notes that the log entry at `index` has changed an account's attachment.
    ///
    /// An erasure also covers the keys in its own log entry, except for the key of the attachment that the account has
    /// after that entry.
    pub(crate) fn bound_erasure(&mut self, account: u128, index: u64) {
        let entry = self.of(account);
        if let Some(mut erasure) = self.erasures.find(account)
            && (entry.position == 0 || erasure.log_end == index + 1)
        {
            (erasure.log_end, erasure.kept) = ((index + 1).into(), entry.fingerprint);
            self.erasures.put(erasure);
        }
    }

    /// Clears the log indexes of all erasures, because they refer to a log that this state no longer follows.
    pub(crate) fn leave_log(&mut self) {
        for row in 0..self.erasures.rows.len() {
            self.erasures.rows.get_mut(row).log_end = U64::ZERO;
        }
    }

    /// Adds records for the erasures that happened at a format level that kept no such records. An erasure can be
    /// recognized only if the account has had no attachment since.
    pub(crate) fn record_earlier_erasures(&mut self) {
        for row in 0..self.entries.rows.len() {
            let entry = *self.entries.rows.get(row);
            if entry.position == 0 && entry.changed_at != 0 {
                self.record_erasure(Erasure::new(entry.account.get(), entry.changed_at.get()));
            }
        }
    }

    /// Widens the bounds on an account's value dates, so that they cover this transfer.
    pub(crate) fn cover(&mut self, account: u128, booked: u64, value_date: u64) {
        let spread = Spread::of(booked, value_date);
        if spread.is_near() {
            let mut entry = self.of(account);
            if !entry.value_date_spread.covers(spread) {
                entry.value_date_spread = entry.value_date_spread.joined(spread);
                self.put(entry);
            }
        } else {
            let mut dates = self.distant_dates.find(account).unwrap_or(DistantDates {
                account: account.into(),
                stretches: Stretches::new_zeroed(),
            });
            dates.stretches.add(booked, spread);
            self.distant_dates.put(dates);
        }
    }

    /// Removes the entries, including the encryption keys, of the accounts for which `keep` is false.
    pub(crate) fn retain(&mut self, keep: impl Fn(u128) -> bool) {
        self.discards += u64::from(self.changed_at > 0);
        self.distant_dates.retain(&keep);
        self.zones.retain(&keep);
        self.entries.retain(&keep);
        let times = self.entries.iter().map(|entry| entry.changed_at.get());
        self.changed_at = times.max().unwrap_or(0);
    }

    pub(crate) fn freeze(&mut self) {
        self.entries.rows.freeze();
        self.distant_dates.rows.freeze();
        self.zones.open.rows.freeze();
        self.erasures.rows.freeze();
    }

    pub(crate) fn thaw(&mut self) {
        self.entries.rows.thaw();
        self.distant_dates.rows.thaw();
        self.zones.open.rows.thaw();
        self.erasures.rows.thaw();
    }

    /// Restores the entries in one frame of a snapshot.
    pub(crate) fn restore(&mut self, frame: &[u8]) {
        let entries = <[AccountEntry]>::ref_from_bytes(frame).unwrap_or_default();
        entries.iter().for_each(|entry| self.put(*entry));
        // The snapshot does not say which keys were discarded, and the node's older files may have any of them.
        self.discards = self.changed_at;
    }

    /// Restores the erasures in one frame of a snapshot.
    pub(crate) fn restore_erasures(&mut self, frame: &[u8]) {
        let all = <[Erasure]>::ref_from_bytes(frame).unwrap_or_default();
        all.iter().for_each(|erasure| self.record_erasure(*erasure));
    }

    /// Restores the distant dates in one frame of a snapshot.
    pub(crate) fn restore_distant_dates(&mut self, frame: &[u8]) {
        let all = <[DistantDates]>::ref_from_bytes(frame).unwrap_or_default();
        all.iter().for_each(|dates| self.distant_dates.put(*dates));
    }

    pub(crate) fn bytes(&self) -> usize {
        self.entries.bytes()
            + self.distant_dates.bytes()
            + self.zones.bytes()
            + self.erasures.bytes()
    }
}
