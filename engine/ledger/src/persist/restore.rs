//! The incremental restore of a ledger from a snapshot and the chapters (immutable files of history)
//! that the snapshot refers to.
//!
//! - A frame's checksum is verified before any of its content is used.
//! - Content that would violate a table's invariants is rejected even if the checksums are correct.
//!   At the end, the digest must equal that of the original ledger.
//! - The chapters may arrive before, between or after the pieces of the snapshot, in any order.

use std::collections::BTreeMap;
use std::slice::ChunksExact;

use journal::chapter::chapter_order::may_have_number;
use journal::lost_rows::LostRows;
use journal::tiering::Origin;
use journal::volumes::names::CHILD_BITS;
use machine::state_machine::RestoreError;
use zerocopy::FromBytes;
use zerocopy::little_endian::U128;

use crate::chapter::Chapter;
use crate::chapter::balances::Both;
use crate::chapter::chapter_set::ChapterSet;
use crate::chapter::event_row::EventRow;
use crate::persist::saved_rules::{SAVED_RULES_BYTES_MAX, SavedRules};
use crate::persist::snapshot::HorizonFrame;
use crate::persist::snapshot::{
    Clock, End, FRAME_BYTES_MAX, FrameHead, Head, LONG_BOOKS_VERSION, LongBooks, MAGIC,
    NEWEST_VERSION, SNAPSHOT_VERSION, Section,
};
use crate::records::account::Account;
use crate::records::directory::ENCODED_BYTES_MAX;
use crate::records::id_check::UniqueIds;
use crate::records::limits::EVENT_ROWS_MAX;
use crate::records::transfer::Transfer;
use crate::tables::active_rules::RuleDecision;
use crate::tables::books::Books;
use crate::tables::definitions::Definitions;
use crate::tables::digest::Digest;
use crate::tables::former_accounts::{FormerAccount, FormerAccounts};
use crate::tables::horizon::PrefetchedRow;
use crate::tables::intents::{IDS_PER_ELEMENT, IntentHead};
use crate::tables::ownership::OwnershipTable;
use crate::tables::partners::PartnerPayment;
use crate::tables::waiters::Waiter;

pub(crate) struct Restore {
    /// The bytes received so far of the current frame.
    partial: Vec<u8>,
    /// The offset of the current frame in the snapshot, for error reports.
    offset: u64,
    frames: u64,
    section: Section,
    head: Option<Head>,
    end: Option<End>,
    /// The first row of the chapters that the snapshot needs.
    first_row: usize,
    /// True once the tables are prepared for the snapshot's rows.
    has_begun_rows: bool,
    chapters: BTreeMap<u64, Chapter>,
    /// The section with the intents (prepared parts of two-phase commits), which can be checked only
    /// when all other tables are complete.
    intents: Vec<u8>,
    ownership: Vec<u8>,
    definitions: Vec<u8>,
    former_accounts: Vec<FormerAccount>,
    /// The bytes of the rules section received so far, and their decoded form once it is complete.
    rules_archive: Vec<u8>,
    rules: Option<SavedRules>,
    /// The index of the table of sums that is being restored, and the number of its sums restored
    /// so far.
    next_sum: (usize, u64),
}

impl Restore {
    pub(crate) fn begin() -> Self {
        Self {
            partial: Vec::new(),
            offset: 0,
            frames: 0,
            section: Section::Head,
            head: None,
            end: None,
            first_row: 0,
            has_begun_rows: false,
            chapters: BTreeMap::new(),
            intents: Vec::new(),
            ownership: Vec::new(),
            definitions: Vec::new(),
            former_accounts: Vec::new(),
            rules_archive: Vec::new(),
            rules: None,
            next_sum: (0, 0),
        }
    }

    fn malformed(&self) -> RestoreError {
        RestoreError::Malformed(self.offset)
    }

    /// Consumes the next bytes of the snapshot, and applies each frame that they complete.
    pub(crate) fn piece(
        &mut self,
        books: &mut Books,
        mut piece: &[u8],
    ) -> Result<(), RestoreError> {
        while !piece.is_empty() {
            if self.end.is_some() {
                return Err(self.malformed());
            }
            let wanted = self.frame_bytes()? - self.partial.len();
            let take = wanted.min(piece.len());
            let (now, later) = piece.split_at(take);
            self.partial.extend_from_slice(now);
            piece = later;
            if self.partial.len() >= size_of::<FrameHead>()
                && self.partial.len() == self.frame_bytes()?
            {
                self.frame(books)?;
                self.offset += self.partial.len() as u64;
                self.partial.clear();
                self.frames += 1;
            }
        }
        Ok(())
    }

    /// Returns the total length of the current frame. Until its header is complete, it returns the
    /// length of the header.
    fn frame_bytes(&self) -> Result<usize, RestoreError> {
        let head_bytes = size_of::<FrameHead>();
        let Ok((head, _)) = FrameHead::read_from_prefix(&self.partial) else {
            return Ok(head_bytes);
        };
        let bytes = head.bytes.get() as usize;
        if bytes == 0 || bytes > FRAME_BYTES_MAX {
            return Err(self.malformed());
        }
        Ok(head_bytes + bytes)
    }

    /// Verifies a complete frame and adds its elements to the tables.
    fn frame(&mut self, books: &mut Books) -> Result<(), RestoreError> {
        let (head, elements) =
            FrameHead::read_from_prefix(&self.partial).map_err(|_| self.malformed())?;
        let section = head.section.get();
        let sum = crate::persist::snapshot::frame_checksum(self.frames, section, elements);
        if head.checksum.get() != sum {
            return Err(self.malformed());
        }
        let section = Section::ALL
            .into_iter()
            .find(|known| *known as u32 == section)
            .ok_or(self.malformed())?;
        let is_long = self
            .head
            .is_some_and(|head| head.version.get() >= LONG_BOOKS_VERSION);
        let in_order = section.position() >= self.section.position()
            && (section == Section::LongBooks) == (is_long && self.section == Section::Head)
            && (self.head.is_some() || section == Section::Head);
        if !in_order || !elements.len().is_multiple_of(section.element()) {
            return Err(self.malformed());
        }
        let elements = elements.to_vec();
        self.section = section;
        if section.position() > Section::Horizon.position()
            && !core::mem::replace(&mut self.has_begun_rows, true)
        {
            if !self.rules_archive.is_empty() {
                let saved = SavedRules::restore(&self.rules_archive, &mut books.rules);
                self.rules = Some(saved.ok_or(self.malformed())?);
            }
            self.begin_rows(books, &self.head.ok_or(self.malformed())?)?;
        }
        self.elements(books, section, &elements)
    }

    fn elements(
        &mut self,
        books: &mut Books,
        section: Section,
        elements: &[u8],
    ) -> Result<(), RestoreError> {
        let malformed = self.malformed();
        let mut each = elements.chunks_exact(section.element());
        let rows = self.head.map_or(0, |head| head.rows.get());
        match section {
            Section::Head => return self.take_head(books, elements),
            Section::LongBooks => {
                let long = LongBooks::read_from_bytes(elements).map_err(|_| malformed)?;
                books.transfers.lengthen(long.whole.get());
                books.raise_limits(&long.most);
            }
            Section::Rules | Section::Sums | Section::PendingTotals | Section::OwnerMarks => {
                return self.take_rules(books, section, elements).ok_or(malformed);
            }
            Section::Horizon => return self.take_horizon(books, elements).ok_or(malformed),
            Section::PackedAccounts => return unpack_accounts(books, elements, malformed),
            Section::Prefetched | Section::Origin | Section::LostRows => {
                return restore_old_rows(books, section, elements).ok_or(malformed);
            }
            Section::Waiters => return restore_waiters(books, elements).ok_or(malformed),
            Section::End => return self.take_end(elements).ok_or(malformed),
            Section::Accounts => return restore_accounts(books, elements, malformed),
            Section::CreditLimits => {
                each.try_for_each(|one| books.restore_limit(one, rows, malformed))?
            }
            Section::ReservationOutcomes | Section::NumberedOutcomes | Section::DatedOutcomes => {
                for element in each {
                    restore_outcomes(books, element, rows).ok_or(malformed)?;
                }
            }
            Section::Reservations => {
                each.try_for_each(|one| books.pendings.restore_slot(one, malformed))?
            }
            Section::PartnerPayments => {
                let payments = <[PartnerPayment]>::ref_from_bytes(elements).unwrap_or_default();
                payments.iter().for_each(|one| books.partners.insert(*one));
            }
            Section::Undelegated => {
                let numbers = <[U128]>::ref_from_bytes(elements).unwrap_or_default();
                (books.transactions.undelegated).extend(numbers.iter().map(|one| one.get()));
            }
            Section::Intents => self.intents.extend_from_slice(elements),
            Section::Ownership if self.ownership.len() > 4 * ENCODED_BYTES_MAX => {
                return Err(malformed);
            }
            Section::Ownership => self.ownership.extend_from_slice(elements),
            Section::FormerAccounts => self
                .former_accounts
                .extend(each.flat_map(FormerAccount::read_from_bytes)),
            Section::AccountDetails => books.account_details.restore(elements),
            Section::DistantDates => books.account_details.restore_distant_dates(elements),
            Section::OpenZones | Section::ClosedZones | Section::DistantRun => {
                return restore_zones(books, section, elements).ok_or(malformed);
            }
            Section::Erasures => books.account_details.restore_erasures(elements),
            Section::Definitions => self.definitions.extend_from_slice(elements),
            Section::UniqueIds => {
                books.unique_ids = UniqueIds::decode(elements).ok_or(malformed)?
            }
            Section::LedgerStates => return books.ledger_states.restore(elements).ok_or(malformed),
            Section::Rows => return self.take_rows(books, each),
        }
        Ok(())
    }

    fn take_rows(
        &self,
        books: &mut Books,
        mut rows: ChunksExact<'_, u8>,
    ) -> Result<(), RestoreError> {
        rows.try_for_each(|row| {
            let (row, both) = parse_row(row).ok_or(self.malformed())?;
            books.restore_row(&row, &both, self.ownership.is_empty(), self.malformed())
        })
    }

    /// Restores the last frame. Returns `None` if it is malformed, or if other frames are missing.
    fn take_end(&mut self, elements: &[u8]) -> Option<()> {
        let end = End::read_from_bytes(elements).ok()?;
        (end.frames == self.frames).then(|| self.end = Some(end))
    }

    /// Restores a frame of one of the sections that belong to the rules. Returns `None` if it is
    /// malformed.
    fn take_rules(&mut self, books: &mut Books, section: Section, elements: &[u8]) -> Option<()> {
        if section == Section::Rules {
            self.rules_archive.extend_from_slice(elements);
            return (self.rules_archive.len() <= SAVED_RULES_BYTES_MAX).then_some(());
        }
        let (tables, (table, taken)) = (&self.rules.as_ref()?.sizes.0, &mut self.next_sum);
        elements
            .chunks_exact(section.element())
            .try_for_each(|element| {
                if section == Section::PendingTotals {
                    return books.rules.totals.restore_pending(element);
                } else if section == Section::OwnerMarks {
                    return books.rules.owner_marks.restore(element);
                }
                while tables.get(*table)?.1 == *taken {
                    (*table, *taken) = (*table + 1, 0);
                }
                *taken += 1;
                books.rules.totals.restore_sum(tables[*table].0, element)
            })
    }

    fn take_head(&mut self, books: &mut Books, elements: &[u8]) -> Result<(), RestoreError> {
        let head = Head::read_from_bytes(elements).map_err(|_| self.malformed())?;
        if head.magic != MAGIC || self.head.is_some() {
            return Err(self.malformed());
        }
        if !(SNAPSHOT_VERSION..=NEWEST_VERSION).contains(&head.version.get()) {
            return Err(RestoreError::Version(head.version.get()));
        }
        let packed_from = (head.packed_from.get() as usize).checked_sub(1);
        books.transfers.pack_from(packed_from);
        books.features = head.features();
        self.head = Some(head);
        if books.features.horizon {
            books.transfers.raise_ceiling();
        }
        Ok(())
    }

    /// Restores the horizon (the end of old history). Returns `None` if it is inconsistent with the
    /// snapshot's first frame.
    fn take_horizon(&mut self, books: &mut Books, elements: &[u8]) -> Option<()> {
        let (frame, head) = (HorizonFrame::read_from_bytes(elements).ok()?, self.head?);
        let (chapters, old) = books.transfers.rows_mut().chapters_and_old();
        let (rows, row_bits) = (frame.horizon.rows.get(), chapters.row_bits()?);
        let is_sound = books.features.horizon
            && (1..head.rows.get()).contains(&rows)
            && frame.first_row.get() <= rows
            && (rows | frame.first_row.get()).is_multiple_of(1 << CHILD_BITS << row_bits)
            && frame.indexed.get() <= head.rows.get() >> row_bits
            && frame.promised_at.get() <= head.rows.get();
        is_sound.then_some(())?;
        chapters.end_indexes_after(frame.indexed.get());
        (old.horizon, old.promised_at) = (frame.horizon, frame.promised_at.get());
        self.first_row = frame.first_row.get() as usize;
        Some(())
    }

    /// Validates the snapshot's row and chapter counts, and prepares the tables for its rows.
    ///
    /// The caller must already have restored the table limits, and the record of which top-tier indexes are split into
    /// parts.
    fn begin_rows(&self, books: &mut Books, head: &Head) -> Result<(), RestoreError> {
        let chapter_set = books.transfers.rows().chapter_set();
        let row_bits = chapter_set.row_bits();
        let rows = usize::try_from(head.rows.get()).map_err(|_| self.malformed())?;
        if head.row_bits.get() != row_bits.unwrap_or(u32::MAX) || head.rows.get() > EVENT_ROWS_MAX {
            return Err(self.malformed());
        }
        let shape = chapter_set
            .shape()
            .first(head.chapters.get(), rows, row_bits);
        let shape = shape.ok_or(self.malformed())?;
        let counts = crate::tables::transfer_table::Counts {
            transfers: head.transfers.get(),
            spent: head.spent.get(),
            expiries: head.expiries.get(),
            trail: self.rules.as_ref().map_or(0, |rules| rules.trail_rows),
            id_sum: head.id_sum.get(),
        };
        let all = [
            counts.transfers,
            counts.spent,
            counts.expiries,
            counts.trail,
        ];
        // The remaining rows are pieces of details.
        let counted: u128 = all.into_iter().map(u128::from).sum();
        if counted > rows as u128 || counted < rows as u128 && !books.features.details {
            return Err(self.malformed());
        }
        books.begin_restore(&shape, counts, head.id_max.get())
    }

    /// Adds a verified chapter that the snapshot may refer to.
    pub(crate) fn attach_chapter(
        &mut self,
        chapter: u64,
        bytes: Chapter,
    ) -> Result<(), RestoreError> {
        if !may_have_number(bytes.name(), chapter) {
            return Err(RestoreError::Malformed(0));
        }
        self.chapters.insert(chapter, bytes);
        Ok(())
    }

    /// Completes the restore after checking that all frames and chapters have arrived. Returns the
    /// clock to continue with, and the digest that the restored ledger must have.
    pub(crate) fn end(mut self, books: &mut Books) -> Result<(Clock, u128), RestoreError> {
        let malformed = self.malformed();
        let (Some(head), Some(end)) = (self.head, self.end) else {
            return Err(RestoreError::Incomplete);
        };
        let empty = books.transfers.rows().chapter_set();
        let mut chapter_set = ChapterSet::new(empty.row_bits());
        chapter_set.split_after(empty.shape().whole);
        chapter_set.end_indexes_after(empty.shape().indexed);
        let first = chapter_set.number_at(self.first_row);
        if first > 0 {
            // The first chapter's `previous` checksum can be trusted here. The footers form a hash
            // chain, whose end is verified below.
            let chapter = self
                .chapters
                .get(&first)
                .ok_or(RestoreError::MissingChapter(first))?;
            chapter_set.start_at(self.first_row, chapter.footer().previous.get());
        }
        for chapter in first..head.chapters.get() {
            let bytes = self.chapters.remove(&chapter);
            chapter_set.add(bytes.ok_or(RestoreError::MissingChapter(chapter))?)?;
        }
        let complete = chapter_set.chain() == end.chain.get()
            && (first == 0 || first < head.chapters.get())
            && books.accounts.len() as u64 == head.accounts.get()
            && books.transfers.len() as u64 == head.rows.get()
            && books.pendings.outcomes().len() as u64 == head.outcome_lines.get()
            && books.pendings.slots() as u64 == head.slots.get()
            && (self.rules.as_ref()).is_none_or(|saved| saved.sizes == books.rules.totals.sizes());
        if !complete {
            return Err(malformed);
        }
        books.end_restore(chapter_set, head.free.get(), head.open.get(), malformed)?;
        if books.transfers.last_timestamp() != head.last_timestamp.get() {
            return Err(malformed);
        }
        restore_intents(books, &self.intents).ok_or(malformed)?;
        books.former_accounts = FormerAccounts::new(self.former_accounts, books.hasher);
        books.definitions = Definitions::decode(&self.definitions).ok_or(malformed)?;
        books.ownership = OwnershipTable::decode(&self.ownership).ok_or(malformed)?;
        if books.features.sparse_indexes {
            books.transfers.thin_out_from(end.sparse_from.get());
        }
        let clock = Clock {
            timestamp: head.timestamp.get(),
            digest: Digest::of(head.digest.get()),
        };
        Ok((clock, end.digest.get()))
    }
}

/// Restores a frame from one of the sections with zones (summaries of transfers with distant value dates). Returns
/// `None` if the frame is malformed.
fn restore_zones(books: &mut Books, section: Section, elements: &[u8]) -> Option<()> {
    let zones = &mut books.account_details.zones;
    match section {
        Section::OpenZones => zones.restore_open(elements),
        Section::ClosedZones => zones.restore_closed(elements),
        _ => zones.restore_run(elements),
    }
}

fn restore_waiters(books: &mut Books, elements: &[u8]) -> Option<()> {
    let waiters = <[Waiter]>::ref_from_bytes(elements)
        .ok()
        .filter(|_| books.features.fair_waiting)?;
    books.transactions.waiters.restore(waiters)
}

/// Restores a frame of one of the sections about old rows. Returns `None` if it is malformed.
fn restore_old_rows(books: &mut Books, section: Section, elements: &[u8]) -> Option<()> {
    let old = books.transfers.rows_mut().old_mut();
    match section {
        Section::Prefetched => {
            let rows = <[PrefetchedRow]>::ref_from_bytes(elements).ok()?;
            rows.iter().for_each(|row| old.add_prefetched(row));
        }
        _ if !books.features.origins => return None,
        Section::Origin => old.origin = Some(Origin::read_from_bytes(elements).ok()?),
        _ => {
            let records = <[LostRows]>::ref_from_bytes(elements).ok()?;
            old.accept_loss(records).then_some(())?;
        }
    }
    Some(())
}

fn unpack_accounts(
    books: &mut Books,
    frame: &[u8],
    malformed: RestoreError,
) -> Result<(), RestoreError> {
    let (count, packed) = frame.split_first().ok_or(malformed)?;
    let block = rows::Block::parse(packed, usize::from(*count)).ok_or(malformed)?;
    let mut unpacked = vec![0; usize::from(*count) * rows::ROW_BYTES];
    block.unpack(&mut unpacked);
    restore_accounts(books, &unpacked, malformed)
}

fn restore_accounts(
    books: &mut Books,
    elements: &[u8],
    malformed: RestoreError,
) -> Result<(), RestoreError> {
    let accounts = <[Account]>::ref_from_bytes(elements).map_err(|_| malformed)?;
    accounts
        .iter()
        .try_for_each(|account| books.accounts.restore(account, malformed))
}

/// Restores one 64-byte line of the table that records how pending transfers ended. Depending on the
/// format, `element` begins with the line's number and the row count at the line's last change.
fn restore_outcomes(books: &mut Books, element: &[u8], rows: u64) -> Option<()> {
    let (outcomes, (before, line)) = (books.pendings.outcomes_mut(), element.split_last_chunk()?);
    let before = |at: usize| {
        before
            .as_chunks()
            .0
            .get(at)
            .copied()
            .map(u64::from_le_bytes)
    };
    let number = before(0).unwrap_or(outcomes.len() as u64);
    outcomes
        .restore(number, &(*line, before(1).unwrap_or(0)), rows)
        .then_some(())
}

/// Opens the intents of a snapshot. Returns `None` if one is malformed.
fn restore_intents(books: &mut Books, mut section: &[u8]) -> Option<()> {
    while let Ok((head, rest)) = IntentHead::read_from_prefix(section) {
        let held = head.held.get() as usize;
        let (events, rest) = <[Transfer]>::ref_from_prefix_with_elems(rest, held).ok()?;
        if head.is_announcement() {
            let (ids, _) = section[size_of::<IntentHead>()..].as_chunks::<16>();
            let ids = ids[..held * IDS_PER_ELEMENT].iter();
            let ids = ids.map(|id| u128::from_le_bytes(*id)).filter(|id| *id != 0);
            (books.is_sound(&head, &[]) && head.decision_bytes == 0).then_some(())?;
            books.open_announcement(head, ids.collect());
            section = rest;
            continue;
        }
        books.is_sound(&head, events).then_some(())?;
        let size = head.decision_bytes.get();
        let bytes = RuleDecision::bytes_of(size);
        let (archive, rest) =
            rest.split_at_checked(bytes.next_multiple_of(size_of::<Transfer>()))?;
        let rule_decision = match bytes {
            0 => None,
            _ => Some(Box::new(RuleDecision::decode(&archive[..bytes], size)?)),
        };
        books.open_intent(head, events.to_vec(), rule_decision);
        section = rest;
    }
    Some(())
}

fn parse_row(bytes: &[u8]) -> Option<(EventRow, Both)> {
    let (row, sums) = EventRow::read_from_prefix(bytes).ok()?;
    let mut both = Both::default();
    for (sum, bytes) in both.0.iter_mut().zip(sums.as_chunks().0) {
        *sum = u128::from_le_bytes(*bytes);
    }
    Some((row, both))
}
