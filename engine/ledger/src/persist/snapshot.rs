//! The snapshot of a ledger, which is a sequence of checksummed frames. It holds all state that is not
//! in chapters (immutable files of history).
//!
//! ```text
//! head            160 bytes: the clock, the digest and the size of each table
//! limits          32 bytes; from version 3 on
//! rules           an archive of the versions and the trail's end, if the group has rules
//! horizon         72 bytes, if the group has one
//! accounts        128 bytes each, in the wire format; from version 6 on packed in blocks
//! credit limits   32 bytes each; from version 2 on
//! sums            32 bytes for each customer in each total
//! pending totals  32 bytes for each slot, up to the last that has ever counted in a total
//! owners' marks   20 bytes for each owner who has ever had a mark; from version 7 on
//! outcomes        64 bytes for each 256 rows; from version 3 on numbered, and omitted if empty
//! reservations    144 bytes for each slot, occupied or free
//! partners        40 bytes for each payment with another region; from version 6 on
//! undelegated     16 bytes for each transaction that can be withdrawn; from version 6 on
//! intents         128 bytes for each intent and for each of its events; from version 6 on
//! prefetched      144 bytes for each old row that the leader has prefetched last
//! origin          16 bytes, if the history has one; from version 7 on
//! lost rows       136 bytes for each accepted loss; from version 7 on
//! ownership       an archive of the group's ledgers, if some were reassigned; from version 7 on
//! former accounts 60 bytes for each account that was given to another group; from version 7 on
//! account details 64 bytes for each account that has had details; from version 7 on
//! definitions     the names, currencies and scales of ledgers; from version 7 on
//! distant dates   256 bytes for each account that has had a distant value date; from version 7 on
//! erasures        64 bytes for each account whose attachment was erased; from version 8 on
//! unique ids      1 byte, unless all ids are checked against all groups; from version 8 on
//! ledger states   64 bytes for each ledger that was closed or corrected; from version 8 on
//! rows            256 bytes for each row that is in no attached chapter, with its balances
//! end             48 bytes: the digest after restoring, and the last chapter's checksum
//! ```
//!
//! A frame has a 16-byte header and up to 16 KiB of elements from one section.
//! `docs/internals/formats-ledger.md` specifies the format.
//!
//! - A snapshot depends only on the state and on the number of chapters that were attached when it
//!   began. Replicas that agree on both produce the same bytes, however the output is cut into
//!   pieces.
//! - Commands continue while a snapshot is written. Copy-on-write preserves the state as it was when the snapshot
//!   began.

use std::sync::Arc;
use std::vec::IntoIter;

use journal::lost_rows::LostRows;
use journal::tiering::{Horizon, Origin};
use machine::levels::{
    Features, LANES_LEVEL, LEVEL_MAX, LONG_BOOKS_LEVEL, ORIGINS_LEVEL, PACKING_LEVEL,
    SAFE_RETRIES_LEVEL, SPARSE_LEVEL,
};
use xxhash_rust::xxh3::xxh3_64_with_seed;
use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::execute::capacity::TableRows;
use crate::persist::saved_rules::SavedRules;
use crate::records::erasure::Erasure;
use crate::records::id_check::UniqueIds;
use crate::records::ledger_state::LedgerState;
use crate::records::transfer::Transfer;
use crate::tables::account_details::{AccountEntry, DistantDates};
use crate::tables::active_rules::RuleDecision;
use crate::tables::books::Books;
use crate::tables::date_zones::{DistantRun, ZoneRow};
use crate::tables::digest::Digest;
use crate::tables::former_accounts::FormerAccount;
use crate::tables::horizon::PrefetchedRow;
use crate::tables::intents::{IDS_PER_ELEMENT, IntentHead};
use crate::tables::limit_table::LIMIT_BYTES;
use crate::tables::outcomes::Form;
use crate::tables::owner_marks::OWNER_BYTES;
use crate::tables::partners::PartnerPayment;
use crate::tables::totals;
use crate::tables::waiters::Waiter;

pub(crate) const MAGIC: [u8; 8] = *b"QLEDGIMG";

/// The format version of a snapshot without credit limits.
pub(crate) const SNAPSHOT_VERSION: u32 = 1;

/// The format version of a snapshot with credit limits.
pub(crate) const LIMITS_VERSION: u32 = 2;

/// The format version from [`crate::limits::LONG_BOOKS_LEVEL`] on.
pub(crate) const LONG_BOOKS_VERSION: u32 = 3;

/// The format version from [`crate::limits::LANES_LEVEL`] on. Its frames are the same as in
/// version 3.
pub(crate) const LANES_VERSION: u32 = 4;

/// The format version from [`crate::limits::SPARSE_LEVEL`] on. Its last frame records which indexes
/// are sparse.
pub(crate) const SPARSE_VERSION: u32 = 5;

/// The format version from [`crate::limits::SAFE_RETRIES_LEVEL`] on.
pub(crate) const SAFE_RETRIES_VERSION: u32 = 6;

/// The format version from [`machine::levels::ORIGINS_LEVEL`] on.
const ORIGINS_VERSION: u32 = 7;

/// The format version at [`LEVEL_MAX`].
pub(crate) const NEWEST_VERSION: u32 = 8;

pub(crate) const FRAME_BYTES_MAX: usize = 16 << 10;

/// The replicated state outside the tables: the last timestamp and the running digest.
#[derive(Clone, Copy)]
pub(crate) struct Clock {
    /// The last timestamp that was assigned.
    pub(crate) timestamp: u64,
    pub(crate) digest: Digest,
}

/// A section of a snapshot, which determines the type of a frame's elements.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u32)]
pub(crate) enum Section {
    Head = 1,
    Accounts = 2,
    ReservationOutcomes = 3,
    Reservations = 4,
    Rows = 5,
    End = 6,
    CreditLimits = 7,
    LongBooks = 8,
    NumberedOutcomes = 9,
    PartnerPayments = 10,
    Undelegated = 11,
    Intents = 12,
    Horizon = 13,
    PackedAccounts = 14,
    DatedOutcomes = 15,
    Prefetched = 16,
    Rules = 17,
    Sums = 18,
    PendingTotals = 19,
    Origin = 20,
    LostRows = 21,
    Waiters = 22,
    OwnerMarks = 23,
    Ownership = 24,
    FormerAccounts = 25,
    AccountDetails = 26,
    Definitions = 27,
    DistantDates = 28,
    Erasures = 29,
    UniqueIds = 30,
    LedgerStates = 31,
    OpenZones = 32,
    ClosedZones = 33,
    DistantRun = 34,
}

impl Section {
    /// All sections, in the order in which a snapshot contains them.
    pub(crate) const ALL: [Self; 34] = [
        Self::Head,
        Self::LongBooks,
        Self::Rules,
        Self::Horizon,
        Self::Accounts,
        Self::PackedAccounts,
        Self::CreditLimits,
        Self::Sums,
        Self::PendingTotals,
        Self::OwnerMarks,
        Self::ReservationOutcomes,
        Self::NumberedOutcomes,
        Self::DatedOutcomes,
        Self::Reservations,
        Self::PartnerPayments,
        Self::Undelegated,
        Self::Intents,
        Self::Waiters,
        Self::Prefetched,
        Self::Origin,
        Self::LostRows,
        Self::Ownership,
        Self::FormerAccounts,
        Self::AccountDetails,
        Self::Definitions,
        Self::DistantDates,
        Self::Erasures,
        Self::UniqueIds,
        Self::LedgerStates,
        Self::OpenZones,
        Self::ClosedZones,
        Self::DistantRun,
        Self::Rows,
        Self::End,
    ];

    pub(crate) fn position(self) -> usize {
        let position = Self::ALL.iter().position(|section| *section == self);
        position.expect("all are there")
    }

    pub(crate) const fn element(self) -> usize {
        match self {
            Self::Head => size_of::<Head>(),
            Self::Accounts | Self::Intents => 128,
            Self::CreditLimits => LIMIT_BYTES,
            Self::LongBooks => size_of::<LongBooks>(),
            Self::ReservationOutcomes => 64,
            Self::NumberedOutcomes => 72,
            Self::DatedOutcomes => 80,
            Self::Horizon => size_of::<HorizonFrame>(),
            Self::PackedAccounts | Self::Rules | Self::Ownership | Self::Definitions => 1,
            Self::AccountDetails => size_of::<AccountEntry>(),
            Self::DistantDates => size_of::<DistantDates>(),
            Self::Erasures => size_of::<Erasure>(),
            Self::UniqueIds => size_of::<UniqueIds>(),
            Self::LedgerStates => size_of::<LedgerState>(),
            Self::OpenZones | Self::ClosedZones => size_of::<ZoneRow>(),
            Self::DistantRun => size_of::<DistantRun>(),
            Self::Sums | Self::PendingTotals => totals::ELEMENT_BYTES,
            Self::OwnerMarks => OWNER_BYTES,
            Self::FormerAccounts => size_of::<FormerAccount>(),
            Self::Prefetched => size_of::<PrefetchedRow>(),
            Self::Origin => size_of::<Origin>(),
            Self::LostRows => size_of::<LostRows>(),
            Self::Waiters => size_of::<Waiter>(),
            Self::Reservations => 144,
            Self::PartnerPayments => size_of::<PartnerPayment>(),
            Self::Undelegated => size_of::<U128>(),
            Self::Rows => 256,
            Self::End => size_of::<End>(),
        }
    }

    pub(crate) const fn in_frame(self) -> usize {
        FRAME_BYTES_MAX / self.element()
    }
}

/// The header that precedes the elements of a frame.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub(crate) struct FrameHead {
    /// The total size of the frame's elements, in bytes.
    pub(crate) bytes: U32,
    /// The frame's [`Section`], as a number.
    pub(crate) section: U32,
    pub(crate) checksum: U64,
}

/// Returns the checksum of the frame with sequence number `frame`. It also covers that number, the
/// section and the length, so a missing, repeated or reordered frame is detected.
#[must_use]
pub fn frame_checksum(frame: u64, section: u32, elements: &[u8]) -> u64 {
    let position = frame << 8 | u64::from(section);
    xxh3_64_with_seed(elements, position ^ (elements.len() as u64) << 48)
}

/// The content of a snapshot's first frame.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub(crate) struct Head {
    pub(crate) magic: [u8; 8],
    pub(crate) version: U32,
    /// The base-2 logarithm of the number of rows in a chapter, or 2^32 - 1 if the ledger writes no
    /// chapters.
    pub(crate) row_bits: U32,
    /// The last timestamp that was assigned.
    pub(crate) timestamp: U64,
    /// The timestamp of the newest row in the transfer table.
    pub(crate) last_timestamp: U64,
    /// The running value of the digest.
    pub(crate) digest: U128,
    pub(crate) accounts: U64,
    /// The number of transfer-table rows of all kinds, including those in chapters.
    pub(crate) rows: U64,
    pub(crate) transfers: U64,
    pub(crate) spent: U64,
    pub(crate) expiries: U64,
    pub(crate) outcome_lines: U64,
    pub(crate) id_sum: U128,
    pub(crate) id_max: U128,
    pub(crate) slots: U64,
    pub(crate) open: U64,
    /// The head of the list of free slots for pending transfers.
    pub(crate) free: U32,
    /// The row number from which chapters are packed, plus 1. It is 0 if chapters are not packed.
    pub(crate) packed_from: U32,
    /// The number of chapters that a restore of this snapshot needs.
    pub(crate) chapters: U64,
}

const _: () = assert!(size_of::<Head>() == 160);

/// The content of the second frame from version 3 on: the table limits, and which top-tier indexes are
/// split into parts.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct LongBooks {
    pub(crate) most: TableRows,
    /// The number of top-tier indexes that are single files; see
    /// [`journal::chapter::chapter_order::Shape::whole`].
    pub(crate) whole: U64,
}

/// The content of the frame that describes the horizon (the end of old history).
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
pub(crate) struct HorizonFrame {
    pub(crate) horizon: Horizon,
    /// See [`crate::tables::horizon::OldRows::promised_at`].
    pub(crate) promised_at: U64,
    /// See [`journal::chapter::chapter_order::Shape::indexed`].
    pub(crate) indexed: U64,
    /// The first row of the chapters that a restore of this snapshot needs.
    pub(crate) first_row: U64,
}

/// The number of accounts in one packed block. Such a block fits into a frame even if packing saves nothing.
const PACKED_ACCOUNTS: usize =
    (FRAME_BYTES_MAX - 1 - rows::HEADER_BYTES - rows::SLACK) / rows::ROW_BYTES;

/// The content of a snapshot's last frame.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub(crate) struct End {
    /// The digest that the ledger must have after the restore.
    pub(crate) digest: U128,
    /// The checksum of the last chapter that the snapshot needs, or 0 if it needs none.
    pub(crate) chain: U128,
    /// The number of frames before this one.
    pub(crate) frames: U64,
    /// The ordinal of the first sparse chapter of tier 1; 0 before [`SPARSE_VERSION`].
    pub(crate) sparse_from: U64,
}

const _: () = assert!(size_of::<End>() == 48);

pub(crate) struct Snapshot {
    head: Head,
    long_books: Option<LongBooks>,
    horizon: Option<HorizonFrame>,
    sparse_from: Option<u64>,
    /// The entries of the small tables that remain to be written. These tables were copied when the
    /// snapshot began.
    partner_payments: IntoIter<PartnerPayment>,
    undelegated: IntoIter<u128>,
    intents: IntoIter<Transfer>,
    prefetched: IntoIter<PrefetchedRow>,
    origin: core::option::IntoIter<Origin>,
    losses: IntoIter<LostRows>,
    waiters: IntoIter<Waiter>,
    rules: IntoIter<u8>,
    ownership: IntoIter<u8>,
    definitions: IntoIter<u8>,
    unique_ids: core::option::IntoIter<u8>,
    ledger_states: IntoIter<LedgerState>,
    closed_zones: IntoIter<ZoneRow>,
    distant_run: core::option::IntoIter<DistantRun>,
    /// The accounts that splits have moved to other groups, and the positions of those that are still
    /// to be written.
    former_accounts: (Arc<Vec<FormerAccount>>, core::ops::RangeFrom<usize>),
    /// The ledger's digest when the snapshot began.
    digest: u128,
    /// The checksum of the last chapter that was attached when the snapshot began.
    chain: u128,
    section: Option<Section>,
    frames: u64,
    /// The next row of the transfer table to write.
    row: usize,
    /// The current frame. The caller has received its first `handed` bytes.
    out: Vec<u8>,
    handed: usize,
}

impl Snapshot {
    pub(crate) fn begin(books: &mut Books, clock: &Clock, digest: u128) -> Self {
        books.freeze();
        let chapter_set = books.transfers.rows().chapter_set();
        let (row_bits, chain) = (chapter_set.row_bits(), chapter_set.chain());
        let (row, chapters) = (chapter_set.rows(), chapter_set.shape().count());
        let packed_from = books.transfers.rows().packed_from();
        let counts = books.transfers.counts();
        let (pendings, old) = (&books.pendings, books.transfers.rows().old());
        let long_books = chapter_set.shape().whole.map(|whole| LongBooks {
            most: books.capacity().most,
            whole: whole.into(),
        });
        let sparse_from = books.transfers.rows().sparse_from();
        let head = Head {
            magic: MAGIC,
            version: version(books).into(),
            row_bits: row_bits.unwrap_or(u32::MAX).into(),
            timestamp: clock.timestamp.into(),
            last_timestamp: books.transfers.last_timestamp().into(),
            digest: clock.digest.state().into(),
            accounts: (books.accounts.len() as u64).into(),
            rows: (books.transfers.len() as u64).into(),
            transfers: counts.transfers.into(),
            spent: counts.spent.into(),
            expiries: counts.expiries.into(),
            outcome_lines: (pendings.outcomes().len() as u64).into(),
            id_sum: counts.id_sum.into(),
            id_max: books.transfers.id_max().into(),
            slots: (pendings.slots() as u64).into(),
            open: (pendings.open_count() as u64).into(),
            free: pendings.first_free().into(),
            packed_from: packed_from.map_or(0, |row| row as u32 + 1).into(),
            chapters: chapters.into(),
        };
        Self {
            head,
            long_books,
            horizon: horizon(books),
            origin: old.origin.into_iter(),
            losses: Vec::from_iter(old.losses.all().copied()).into_iter(),
            prefetched: Vec::from_iter(old.all_prefetched()).into_iter(),
            sparse_from,
            partner_payments: Vec::from_iter(books.partners.all().copied()).into_iter(),
            undelegated: Vec::from_iter(books.transactions.undelegated.clone()).into_iter(),
            intents: intents(books).into_iter(),
            waiters: Vec::from(books.transactions.waiters.all()).into_iter(),
            rules: SavedRules::encode(books).into_iter(),
            ownership: books.ownership.encode().into_iter(),
            definitions: books.definitions.encode().into_iter(),
            unique_ids: Some(books.unique_ids as u8)
                .filter(|setting| *setting != 0)
                .into_iter(),
            ledger_states: books.ledger_states.all().into_iter(),
            closed_zones: books.account_details.zones.all_closed().into_iter(),
            distant_run: books.account_details.zones.run().into_iter(),
            former_accounts: (Arc::clone(books.former_accounts.rows()), 0..),
            digest,
            chain,
            section: Some(Section::Head),
            frames: 0,
            row,
            out: Vec::with_capacity(size_of::<FrameHead>() + FRAME_BYTES_MAX),
            handed: 0,
        }
    }

    /// Appends up to `budget` further bytes of the snapshot to `piece`. Returns true when the
    /// snapshot is complete.
    pub(crate) fn next(&mut self, books: &mut Books, budget: usize, piece: &mut Vec<u8>) -> bool {
        let mut left = budget.max(1);
        loop {
            let ready = &self.out[self.handed..];
            let take = ready.len().min(left);
            piece.extend_from_slice(&ready[..take]);
            self.handed += take;
            left -= take;
            if self.handed < self.out.len() {
                return false;
            }
            let Some(section) = self.section else {
                return true;
            };
            if left == 0 {
                return false;
            }
            self.make_frame(books, section);
        }
    }

    /// Writes the next frame of a section, or continues with the next section.
    fn make_frame(&mut self, books: &mut Books, section: Section) {
        self.out.clear();
        self.handed = 0;
        self.out.extend_from_slice(&[0; size_of::<FrameHead>()]);
        let any = self.append_elements(books, section);
        if self.out.len() > size_of::<FrameHead>() {
            self.seal(section);
        } else {
            self.out.clear();
        }
        if !any {
            self.section = Section::ALL.get(section.position() + 1).copied();
        }
    }

    /// Appends the elements of one frame, and returns whether the section may have more.
    fn append_elements(&mut self, books: &mut Books, section: Section) -> bool {
        let count = section.in_frame();
        let out = &mut self.out;
        match section {
            Section::Head => whole(self.head.as_bytes(), out),
            Section::Horizon => whole(self.horizon.as_slice().as_bytes(), out),
            Section::Accounts if self.head.version >= SAFE_RETRIES_VERSION => false,
            Section::Accounts => books.accounts.take_frozen(count, |account| {
                out.extend_from_slice(account.as_bytes());
            }),
            Section::PackedAccounts => pack_accounts(books, out),
            Section::Prefetched => take(&mut self.prefetched, count, out),
            Section::Origin => take(&mut self.origin, count, out),
            Section::LostRows => take(&mut self.losses, count, out),
            Section::Rules => take(&mut self.rules, count, out),
            Section::Ownership => take(&mut self.ownership, count, out),
            Section::FormerAccounts => {
                let (all, rows) = &mut self.former_accounts;
                take(&mut rows.map_while(|row| all.get(row).copied()), count, out)
            }
            Section::Definitions => take(&mut self.definitions, count, out),
            Section::UniqueIds => take(&mut self.unique_ids, count, out),
            Section::LedgerStates => take(&mut self.ledger_states, count, out),
            Section::AccountDetails => books.account_details.entries.take_frozen(count, out),
            Section::DistantDates => books.account_details.distant_dates.take_frozen(count, out),
            Section::OpenZones => books.account_details.zones.open.take_frozen(count, out),
            Section::ClosedZones => take(&mut self.closed_zones, count, out),
            Section::DistantRun => take(&mut self.distant_run, count, out),
            Section::Erasures => books.account_details.erasures.take_frozen(count, out),
            Section::Sums => books.rules.totals.take_frozen_sums(count, out),
            Section::PendingTotals => books.rules.totals.take_frozen_pendings(count, out),
            Section::OwnerMarks => books.rules.owner_marks.take_frozen(count, out),
            Section::CreditLimits => books.credit_limits.take_frozen(count, out),
            Section::LongBooks => whole(self.long_books.as_slice().as_bytes(), out),
            Section::ReservationOutcomes | Section::NumberedOutcomes | Section::DatedOutcomes => {
                let (own, form) = match (&self.long_books, &self.horizon) {
                    (None, _) => (Section::ReservationOutcomes, Form::Plain),
                    (_, None) => (Section::NumberedOutcomes, Form::Numbered),
                    _ => (Section::DatedOutcomes, Form::Dated),
                };
                section == own && books.pendings.outcomes_mut().take_frozen(count, form, out)
            }
            Section::Reservations => books.pendings.take_frozen(count, out),
            Section::PartnerPayments => take(&mut self.partner_payments, count, out),
            Section::Undelegated => take(&mut self.undelegated.by_ref().map(U128::new), count, out),
            Section::Intents => take(&mut self.intents, count, out),
            Section::Waiters => take(&mut self.waiters, count, out),
            Section::Rows => {
                let end = (self.head.rows.get() as usize).min(self.row + count);
                let rows = self.row..end;
                self.row = end;
                take_rows(books, rows, out)
            }
            Section::End => {
                let end = End {
                    digest: self.digest.into(),
                    chain: self.chain.into(),
                    frames: self.frames.into(),
                    sparse_from: self.sparse_from.unwrap_or(0).into(),
                };
                out.extend_from_slice(end.as_bytes());
                false
            }
        }
    }

    /// Fills in the header of the current frame, including its checksum.
    fn seal(&mut self, section: Section) {
        let (head, elements) = self.out.split_at_mut(size_of::<FrameHead>());
        let filled = FrameHead {
            bytes: (elements.len() as u32).into(),
            section: (section as u32).into(),
            checksum: frame_checksum(self.frames, section as u32, elements).into(),
        };
        head.copy_from_slice(filled.as_bytes());
        self.frames += 1;
    }
}

/// The snapshot version for each format level above 1. A new level needs a new version, because a
/// snapshot has no other record of its level.
const VERSIONS: [(u32, u8); LEVEL_MAX as usize - 1] = [
    (NEWEST_VERSION, LEVEL_MAX),
    (ORIGINS_VERSION, ORIGINS_LEVEL),
    (SAFE_RETRIES_VERSION, SAFE_RETRIES_LEVEL),
    (SPARSE_VERSION, SPARSE_LEVEL),
    (LANES_VERSION, LANES_LEVEL),
    (LONG_BOOKS_VERSION, LONG_BOOKS_LEVEL),
];

/// Returns the lowest version that can hold this state.
fn version(books: &Books) -> u32 {
    match VERSIONS
        .iter()
        .find(|(_, level)| *level == books.features.level)
    {
        Some((version, _)) => *version,
        None if books.credit_limits.len() > 0 => LIMITS_VERSION,
        None => SNAPSHOT_VERSION,
    }
}

impl Head {
    /// Returns the features of the level at which the snapshot was taken.
    pub(crate) fn features(&self) -> Features {
        match VERSIONS
            .iter()
            .find(|(version, _)| self.version == *version)
        {
            Some((_, level)) => Features::of(*level),
            None if self.packed_from != 0 => Features::of(PACKING_LEVEL),
            None => Features::default(),
        }
    }
}

fn horizon(books: &Books) -> Option<HorizonFrame> {
    let (table, old) = (books.transfers.rows(), books.transfers.rows().old());
    (old.rows() > 0).then(|| HorizonFrame {
        horizon: old.horizon,
        promised_at: old.promised_at.into(),
        indexed: table.chapter_set().shape().indexed.into(),
        first_row: (table.first_kept() as u64).into(),
    })
}

/// Appends the next accounts as a count and a packed block. Returns false if none were left.
fn pack_accounts(books: &mut Books, out: &mut Vec<u8>) -> bool {
    let mut accounts: Vec<rows::Row> = Vec::with_capacity(PACKED_ACCOUNTS);
    (books.accounts).take_frozen(PACKED_ACCOUNTS, |account| {
        accounts.push(zerocopy::transmute!(*account))
    });
    if !accounts.is_empty() {
        out.push(accounts.len() as u8);
        rows::pack(&accounts, out);
        out.extend_from_slice(&[0; rows::SLACK]);
    }
    !accounts.is_empty()
}

/// Returns the head, the events and the rules' verdicts of each intent (prepared part of a
/// transaction), ordered by transaction number.
fn intents(books: &Books) -> Vec<Transfer> {
    let (open, mut elements) = (&books.transactions, Vec::new());
    for intent in open.since.keys().filter_map(|one| open.intents.get(*one)) {
        let (archive, size) = intent
            .rule_decision
            .as_deref()
            .map(RuleDecision::encode)
            .unwrap_or_default();
        let decision_bytes = size.into();
        elements.push(zerocopy::transmute!(IntentHead {
            decision_bytes,
            ..intent.head
        }));
        elements.extend_from_slice(&intent.events);
        for ids in intent.announced.chunks(IDS_PER_ELEMENT) {
            let padded: [[u8; 16]; IDS_PER_ELEMENT] =
                std::array::from_fn(|at| ids.get(at).map_or([0; 16], |id| id.to_le_bytes()));
            elements.push(zerocopy::transmute!(padded));
        }
        for bytes in archive.chunks(size_of::<Transfer>()) {
            let mut padded = Transfer::default();
            padded.as_mut_bytes()[..bytes.len()].copy_from_slice(bytes);
            elements.push(padded);
        }
    }
    elements
}

/// Appends a section that consists of one frame. Returns false, which means that no further frame follows.
fn whole(bytes: &[u8], out: &mut Vec<u8>) -> bool {
    out.extend_from_slice(bytes);
    false
}

/// Appends up to `count` elements, and returns true if there were any.
fn take<T: IntoBytes + Immutable>(
    elements: &mut impl Iterator<Item = T>,
    count: usize,
    out: &mut Vec<u8>,
) -> bool {
    let before = out.len();
    for element in elements.take(count) {
        out.extend_from_slice(element.as_bytes());
    }
    out.len() > before
}

fn take_rows(books: &Books, rows: core::ops::Range<usize>, out: &mut Vec<u8>) -> bool {
    let any = !rows.is_empty();
    books.transfers.rows().read_whole(rows, |row, both| {
        out.extend_from_slice(row.as_bytes());
        out.extend_from_slice(both.0.map(u128::to_le_bytes).as_flattened());
    });
    any
}
