//! The table of [zones](crate::records::date_zone), from format level 7 on. A zone summarizes consecutive transfers of
//! one account whose value dates are distant from their booking times.
//!
//! - An account's newest zone is open, and receives the account's next transfer with a distant value date. Readers see
//!   only the closed zones, which change seldom.
//! - An account has a bounded number of closed zones. When it reaches that bound, adjacent zones are merged, and later
//!   zones grow to the size of the merged zones.
//! - The zones of an account are in the order of booking, and they cover every distant value date from the first zone
//!   to the last.

use std::collections::BTreeMap;

use zerocopy::little_endian::{U64, U128};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::memory::freezing::Freeze;
use crate::memory::id_index::IdHasher;
use crate::records::date_zone::Zone;
use crate::records::transfer::{Transfer, TransferFlags};
use crate::records::value_dates::Spread;
use crate::tables::by_account::{ByAccount, OfAccount};

/// The minimum number of transfers in a closed zone.
const TRANSFERS_MIN: u64 = 128;
/// When an account has this many closed zones, adjacent zones are merged.
const ACCOUNT_ZONES_MAX: usize = 512;
/// The maximum number of closed zones in a group. It is bounded because a snapshot copies them all at once. At this
/// limit, open zones stay open.
const ZONES_MAX: usize = 1 << 17;
/// The expected number of accounts with an open zone.
const OPEN_EXPECTED: usize = 1 << 18;

const _: () = assert!(ACCOUNT_ZONES_MAX * size_of::<Zone>() <= u16::MAX as usize);

/// A zone with its account, in a snapshot and in the table of open zones.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct ZoneRow {
    account: U128,
    zone: Zone,
    /// The size of a table's row must be a power of two.
    reserved: [u8; 32],
}

const _: () = assert!(size_of::<ZoneRow>() == 128);

impl ZoneRow {
    const fn new(account: U128, zone: Zone) -> Self {
        Self {
            account,
            zone,
            reserved: [0; 32],
        }
    }
}

impl Freeze for ZoneRow {}

impl OfAccount for ZoneRow {
    fn account(&self) -> u128 {
        self.account.get()
    }
}

/// The group's latest run of transfers that all have distant value dates.
#[derive(Clone, Copy, Debug, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct DistantRun {
    since: U64,
    /// The group's total number of transfers at the end of the run, or 0 if there has been no run.
    transfers: U64,
}

pub(crate) struct DateZones {
    pub(crate) open: ByAccount<ZoneRow>,
    closed: BTreeMap<u128, Vec<Zone>>,
    closed_count: usize,
    run: DistantRun,
}

impl DateZones {
    pub(crate) fn new(hasher: IdHasher) -> Self {
        Self {
            open: ByAccount::new(hasher, OPEN_EXPECTED),
            closed: BTreeMap::new(),
            closed_count: 0,
            run: DistantRun::new_zeroed(),
        }
    }

    /// Returns the closed zones of an account.
    pub(crate) fn of(&self, account: u128) -> &[Zone] {
        self.closed.get(&account).map_or(&[], Vec::as_slice)
    }

    /// Adds a chain's transfers that have value dates, in order. `transfers` is the group's number of transfers
    /// including this chain, and `end` is the time at which the group's history ends.
    pub(crate) fn add(
        &mut self,
        dated: impl Iterator<Item = (Transfer, u64)> + Clone,
        transfers: u64,
        end: u64,
    ) {
        let distant = dated.filter(|(one, date)| !Spread::of(one.timestamp.get(), *date).is_near());
        let count = distant.clone().count() as u64;
        if count == 0 {
            return;
        }
        if self.run.transfers.get() + count != transfers {
            self.run.since.set(end + 1);
        }
        self.run.transfers.set(transfers);
        for (transfer, date) in distant {
            let posts = !(transfer.flags())
                .has(TransferFlags::PENDING | TransferFlags::VOID_PENDING_TRANSFER);
            let accounts = [transfer.debit_account_id, transfer.credit_account_id];
            for (side, account) in accounts.into_iter().enumerate() {
                let mut zone = Zone {
                    first: transfer.timestamp,
                    last: transfer.timestamp,
                    earliest: date.into(),
                    latest: date.into(),
                    only_distant_since: self.run.since,
                    transfers: U64::new(1),
                    posted: [U128::ZERO; 2],
                };
                zone.posted[side].set(transfer.amount.get() * u128::from(posts));
                self.extend(account, zone);
            }
        }
    }

    /// Adds the zone of one transfer to an account's open zone, and closes the open zone if it is full.
    fn extend(&mut self, account: U128, new: Zone) {
        let open = (self.open.find(account.get())).filter(|row| row.zone.transfers != 0);
        let mut zone = open.map_or(new, |row| row.zone.joined(new));
        let is_full = zone.transfers >= TRANSFERS_MIN
            && self.closed_count < ZONES_MAX
            && (self.of(account.get()).first()).is_none_or(|one| zone.transfers >= one.transfers);
        if is_full {
            let closed = self.closed.entry(account.get()).or_default();
            self.closed_count -= closed.len();
            closed.push(std::mem::replace(&mut zone, Zone::new_zeroed()));
            if closed.len() == ACCOUNT_ZONES_MAX {
                let pairs = closed.as_chunks::<2>().0.iter();
                *closed = pairs.map(|[one, next]| one.joined(*next)).collect();
            }
            self.closed_count += closed.len();
        }
        self.open.put(ZoneRow::new(account, zone));
    }

    /// Removes the zones of the accounts for which `keep` is false.
    pub(crate) fn retain(&mut self, keep: impl Fn(u128) -> bool) {
        self.open.retain(&keep);
        self.closed.retain(|account, _| keep(*account));
        self.closed_count = self.closed.values().map(Vec::len).sum();
    }

    /// Returns the closed zones of all accounts, for a snapshot.
    pub(crate) fn all_closed(&self) -> Vec<ZoneRow> {
        let mut rows = Vec::with_capacity(self.closed_count);
        for (account, zones) in &self.closed {
            let account = U128::new(*account);
            rows.extend(zones.iter().map(|zone| ZoneRow::new(account, *zone)));
        }
        rows
    }

    /// Returns the latest run, for a snapshot.
    pub(crate) fn run(&self) -> Option<DistantRun> {
        Some(self.run).filter(|run| run.transfers != 0)
    }

    /// Restores the open zones in one frame of a snapshot. Like the next two functions, it returns `None` if the frame
    /// is malformed.
    pub(crate) fn restore_open(&mut self, frame: &[u8]) -> Option<()> {
        let rows = <[ZoneRow]>::ref_from_bytes(frame).ok()?;
        rows.iter().for_each(|row| self.open.put(*row));
        Some(())
    }

    pub(crate) fn restore_closed(&mut self, frame: &[u8]) -> Option<()> {
        for row in <[ZoneRow]>::ref_from_bytes(frame).ok()? {
            let closed = self.closed.entry(row.account.get()).or_default();
            closed.push(row.zone);
            self.closed_count += 1;
            (closed.len() < ACCOUNT_ZONES_MAX).then_some(())?;
        }
        Some(())
    }

    pub(crate) fn restore_run(&mut self, frame: &[u8]) -> Option<()> {
        self.run = DistantRun::read_from_bytes(frame).ok()?;
        Some(())
    }

    pub(crate) fn bytes(&self) -> usize {
        self.open.bytes() + self.closed_count * size_of::<Zone>()
    }
}
