//! Sealing, which copies entries into sealed segments before they are truncated from the log, and
//! merges small segments.
//!
//! ```text
//! segment durable -> segment listed for its group -> log may be truncated
//!     -> segments that it replaces are deleted
//! ```
//!
//! - One file is built at a time, in small steps that fit the budget of each turn of the event loop.
//! - Only entries that are applied and durable are sealed, because those cannot be superseded.
//! - After a crash, every entry is in the log, in a complete sealed segment, or in both.
//! - An entry that can be neither read nor repaired is counted and requested from peers
//!   ([`crate::log_archive::backfill`]).

use std::collections::VecDeque;

use machine::ids::{GroupId, Index, Time};
use wal::ReadError;
use wal::archive::{Archive, ArchiveError, Contents, FileKind, Name};

use crate::context::{Context, Interfaces, NextRun, Slice};
use crate::group::Groups;
use crate::group::fault::{Fault, FaultKind};
use crate::group::replica::Replica;
use crate::group::sealed_segments::{History, SealCounts, SealedSegment};
use crate::io::LogRead;
use crate::limits;
use crate::log_archive::ArchivedLogs;
use crate::log_archive::redacting::Redactions;
use crate::log_archive::segment_builder::{BuildStep, SegmentBuilder};
use crate::mutants::{Mutant, is_planted};

/// The flag bit in a log read's token which shows that sealing issued the read. The tokens of reads for lagging
/// followers count up from 1.
const READ_BIT: u64 = 1 << 62;

/// The state of one shard's sealing.
#[derive(Default)]
pub(crate) struct Sealing {
    pub(crate) options: Option<History>,
    pub(crate) wanted: VecDeque<u32>,
    pub(crate) builder: Option<SegmentBuilder>,
    pub(crate) redactions: Redactions,
    /// The token of the log read in progress. Results with other tokens are stale.
    token: Option<u64>,
    next_token: u64,
    retry_at: Time,
    /// The index of the current segment's first entry, if that entry could not be read.
    trouble: Option<u64>,
    /// The index of the last entry that could not be read, and the number of consecutive failures.
    failed: (u64, u32),
    /// True if that read failed because the entry is corrupt, and not for another reason.
    is_damaged: bool,
    /// The total bytes of the sealed segments of all groups.
    pub(crate) bytes: u64,
    pub(crate) counts: SealCounts,
}

impl Sealing {
    /// Queues the group so that its log is sealed as far as possible.
    pub(crate) fn want(&mut self, slot: u32, replica: &mut Replica) {
        if self.options.is_some() && !replica.files.wants_sealing {
            replica.files.wants_sealing = true;
            self.wanted.push_back(slot);
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.builder.is_none() && self.wanted.is_empty() && self.redactions.is_idle()
    }

    /// Returns whether a segment of this group is being built from its log or from other segments.
    pub(crate) fn is_sealing(&self, slot: u32) -> bool {
        let builder = self.builder.as_ref();
        builder.is_some_and(|one| one.slot == slot && !one.is_backfill())
    }

    /// Returns whether the segment that is being built has this name. It will replace an existing
    /// file of that name.
    pub(crate) fn is_making(&self, name: Name) -> bool {
        self.builder.as_ref().is_some_and(|one| one.name == name)
    }

    /// Handles the result of a log read if it belongs to sealing, and otherwise returns it to the
    /// caller.
    pub(crate) fn have_read(&mut self, token: u64, read: LogRead) -> Option<(u64, LogRead)> {
        if token & READ_BIT == 0 {
            return Some((token, read));
        }
        self.token.take_if(|pending| *pending == token)?;
        let builder = self.builder.as_mut()?;
        match read {
            Ok(records) => builder.take(records),
            Err(error) => {
                let at = match error {
                    ReadError::Damaged { index, .. } => index,
                    _ => builder.first,
                };
                if at > builder.first && builder.end_before(at) {
                    return None;
                }
                let is_damaged = matches!(error, ReadError::Damaged { .. });
                let first = builder.first;
                self.unreadable(first, is_damaged);
            }
        }
        None
    }

    /// Records that the first entry of the segment being built cannot be read.
    fn unreadable(&mut self, index: u64, is_damaged: bool) {
        let times = 1 + u32::from(self.failed.0 == index) * self.failed.1;
        (self.failed, self.is_damaged) = ((index, times), is_damaged);
        self.trouble = Some(index);
    }

    /// Discards the segment that is being built, if it belongs to this group.
    pub(crate) fn stop(&mut self, slot: u32, archive: &mut dyn Archive, now: Time) {
        if let Some(builder) = self.builder.take_if(|builder| builder.slot == slot) {
            (self.token, self.trouble) = (None, None);
            archive.abandon(now.0, builder.name);
        }
    }
}

impl ArchivedLogs {
    /// Turns on sealing, and opens the sealed segments that already exist.
    ///
    /// # Errors
    /// If the folder cannot be listed. A segment that cannot be opened is added to `faults` and is
    /// no error.
    pub(crate) fn keep(
        &mut self,
        options: History,
        archive: &mut dyn Archive,
        groups: &mut Groups,
        faults: &mut Vec<Fault>,
    ) -> Result<(), ArchiveError> {
        self.sealing.options = Some(options);
        for (name, _) in archive.list_now()? {
            let Some(&slot) = groups.slots.get(&GroupId(name.group)) else {
                continue;
            };
            if name.kind != FileKind::Sealed {
                continue;
            }
            let fault = |why: FaultKind| Fault { name, why };
            let opened = archive.open_now(name).map_err(|error| fault(error.into()));
            let opened = opened.and_then(|contents| {
                let file = SealedSegment::open(options.cluster, name.group, contents);
                let file = file.map_err(|_| fault(FaultKind::Sealed))?;
                if file.first == name.number {
                    Ok(file)
                } else {
                    Err(fault(FaultKind::Sealed))
                }
            });
            match opened {
                Ok(file) => {
                    self.sealing.bytes += file.bytes;
                    groups[slot].files.sealed.insert(file);
                }
                Err(fault) => faults.push(fault),
            }
        }
        self.offloading.look_again = true;
        Ok(())
    }

    /// Returns the index up to which the group's log may be truncated without a gap in the archived
    /// log. Queues the group for sealing if that index is below `last`.
    pub(crate) fn reaches(
        &mut self,
        slot: u32,
        replica: &mut Replica,
        first: u64,
        last: u64,
    ) -> u64 {
        if self.sealing.options.is_none() {
            return u64::MAX;
        }
        let reach = replica.files.sealed.reach(first);
        if is_planted(Mutant::GivenUpUnsealed) {
            return u64::MAX;
        }
        if reach < last {
            self.sealing.want(slot, replica);
        }
        reach
    }

    /// Returns a sealed segment that is partly in the object store, and the range of its remaining
    /// entries, which are to be sealed as a separate file.
    fn cut<'a, I: Interfaces>(
        &self,
        context: &'a Context<'_, I>,
        slot: u32,
    ) -> Option<(&'a SealedSegment, (u64, u64))> {
        let sealed = &context.groups[slot].files.sealed;
        let may_cut = self.offloading.has_store() && !self.offloading.is_under_way(slot);
        (sealed.next_to_store()).filter(|(file, rest)| may_cut && *rest != (file.first, file.last))
    }

    /// Returns a builder for the group's next segment, which takes its entries from existing
    /// segments or from the log.
    fn next_builder<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        options: &History,
    ) -> Option<SegmentBuilder> {
        let replica = &context.groups[slot];
        let (sealed, group) = (&replica.files.sealed, replica.group.0);
        if replica.is_void || replica.files.is_fetching {
            return None;
        }
        let may_replace = !self.offloading.is_under_way(slot);
        let cut = self.cut(context, slot);
        let cut = cut.map(|(file, rest)| (rest, vec![file.clone()]));
        let joined = || {
            let joined = sealed.mergeable(limits::SEALED_MERGE_MIN, options.file_bytes);
            let (first, last) = joined.filter(|_| may_replace)?;
            let files = sealed.files().iter();
            let inside = files.filter(|file| first <= file.first && file.last <= last);
            Some(((first, last), inside.cloned().collect()))
        };
        let of_log = || {
            let (begins, count) = context.io.wal.entries(group)?;
            let end = replica.applied.min(replica.durable).0;
            let first = sealed.reach(begins) + 1;
            let last = end.min(begins + count - 1);
            (first <= last).then_some(((first, last), Vec::new()))
        };
        let ((first, last), files) = cut.or_else(joined).or_else(of_log)?;
        SegmentBuilder::new(slot, group, first, last, files, options).ok()
    }

    /// Continues sealing within the turn's budget. Backfill pauses while a snapshot is being
    /// installed.
    pub(crate) fn seal<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slice: &mut Slice,
        is_installing: bool,
        now: &dyn Fn() -> Time,
    ) -> NextRun {
        let Some(options) = self.sealing.options else {
            return NextRun::Wait(None);
        };
        loop {
            if self.sealing.builder.is_none() {
                if self.sealing.wanted.is_empty() && !self.sealing.redactions.is_idle() {
                    if self.redact_within(context, slice, &options, now()) {
                        continue;
                    }
                    return NextRun::Again;
                }
                if self.sealing.wanted.is_empty() {
                    self.sealing.builder = self.next_backfill(context, &options, is_installing);
                    if self.sealing.builder.is_none() {
                        return NextRun::Wait(None);
                    }
                    continue;
                }
                if now() < self.sealing.retry_at {
                    return NextRun::Wait(Some(self.sealing.retry_at));
                }
                // A partly uploaded file may be split even if there is no room, because it blocks the uploads that
                // would free space. A purge of erased keys does not wait for room either, because `is_cut_off` counts
                // the bytes that the purge seals as part of the log.
                let has_room =
                    self.has_room(context, &options, now()) || context.io.wal.is_purging();
                let may_seal = |slot: &u32| has_room || self.cut(context, *slot).is_some();
                let Some(at) = self.sealing.wanted.iter().position(may_seal) else {
                    if self.sealing.redactions.is_idle() {
                        return NextRun::Wait(Some(now().plus(limits::MAINTENANCE_RETRY_NS)));
                    } else if self.redact_within(context, slice, &options, now()) {
                        continue;
                    }
                    return NextRun::Again;
                };
                let slot = self.sealing.wanted.remove(at).expect("just seen");
                context.groups[slot].files.wants_sealing = false;
                self.sealing.builder = self.next_builder(context, slot, &options);
                continue;
            }
            if let Some(index) = self.sealing.trouble.take() {
                self.pass_over(context, index, now());
                continue;
            }
            if self.sealing.token.is_some() {
                return NextRun::Wait(None);
            }
            if slice.bytes == 0 || now() >= slice.until {
                return NextRun::Again;
            }
            if let Some(wants) = self.seal_step(context, slice, is_installing, now()) {
                return wants;
            }
        }
    }

    /// Performs one step of zeroing erased keys in sealed segments. Returns false if the turn has
    /// no budget left for it.
    fn redact_within<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slice: &mut Slice,
        options: &History,
        now: Time,
    ) -> bool {
        let has_budget = slice.bytes > 0 && now < slice.until;
        if has_budget {
            let bytes = self.redaction_step(context, options);
            slice.bytes = slice.bytes.saturating_sub(bytes.max(1));
        }
        has_budget
    }

    fn seal_step<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slice: &mut Slice,
        is_installing: bool,
        now: Time,
    ) -> Option<NextRun> {
        let sealing = &mut self.sealing;
        let builder = sealing.builder.as_mut().expect("just seen");
        match builder.step(&mut *context.io.archive, now) {
            BuildStep::Continues(bytes) => {
                context.metrics.space.progressed(now);
                slice.bytes = slice.bytes.saturating_sub(bytes.max(1));
                None
            }
            BuildStep::Waits => Some(NextRun::Wait(None)),
            BuildStep::Offers(until) => Some(NextRun::Wait(Some(until))),
            BuildStep::Backfill(next, last) => {
                self.request_backfill(context, next, last, is_installing, now)
            }
            BuildStep::Reads(next, last) => {
                let replica = &context.groups[builder.slot];
                let term = replica.raft.term_at(Index(next));
                if let Some(record) = term.and_then(|term| replica.refetched.get(Index(next), term))
                {
                    builder.take(vec![record]);
                    return None;
                }
                sealing.next_token += 1;
                let token = READ_BIT | sealing.next_token;
                let (group, bytes) = (builder.name.group, limits::CATCH_UP_BYTES);
                match context.io.wal.read(group, next, last, bytes, token) {
                    Ok(()) => {
                        sealing.token = Some(token);
                        context.io.wal.submit(now.0);
                        Some(NextRun::Wait(None))
                    }
                    Err(ReadError::Busy) => {
                        Some(NextRun::Wait(Some(now.plus(limits::SEAL_BUSY_NS))))
                    }
                    Err(_) => {
                        self.seal_failed(context, now);
                        None
                    }
                }
            }
            BuildStep::Unreadable(index) => {
                sealing.unreadable(index, true);
                None
            }
            BuildStep::Fails => {
                self.seal_failed(context, now);
                None
            }
        }
    }

    /// Discards the segment that is being built, and schedules another attempt.
    pub(crate) fn seal_failed<I: Interfaces>(&mut self, context: &mut Context<'_, I>, now: Time) {
        let Some(builder) = self.sealing.builder.take() else {
            return;
        };
        context.io.archive.abandon(now.0, builder.name);
        context.metrics.space.failed();
        self.sealing.token = None;
        self.sealing.counts.seal_failures += 1;
        self.sealing.retry_at = now.plus(limits::MAINTENANCE_RETRY_NS);
        let replica = &mut context.groups[builder.slot];
        self.sealing.want(builder.slot, replica);
    }

    /// Handles a failure to read the first entry of a segment. The read is retried several times. Then the entry is
    /// skipped, and the backfill later fetches it from a peer.
    fn pass_over<I: Interfaces>(&mut self, context: &mut Context<'_, I>, index: u64, now: Time) {
        let Some(slot) = self.sealing.builder.as_ref().map(|builder| builder.slot) else {
            return;
        };
        self.seal_failed(context, now);
        let replica = &context.groups[slot];
        let is_hopeless = replica.files.corrupt.0 >= index;
        let may_be_repaired = || context.io.wal.may_be_repaired(replica.group.0, index);
        let tries = match self.sealing.is_damaged {
            false => limits::SEAL_TRIES_MAX,
            true if !is_hopeless && may_be_repaired() => limits::SEAL_TRIES_CORRUPT,
            true => 1,
        };
        if self.sealing.failed.1 >= tries {
            self.sealing.counts.unsealable_entries += 1;
            context.groups[slot].files.sealed.lose(index);
            self.backfill.look_at = now;
            context.turn.look_at_log = true;
        }
    }

    /// Adds a segment that has become durable to its group, and deletes the segments that it
    /// replaces.
    pub(crate) fn sealed<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        contents: Contents,
        now: Time,
    ) {
        let Some(builder) = self.sealing.builder.take() else {
            return;
        };
        let (slot, name) = (builder.slot, builder.name);
        if builder.is_backfill() {
            self.backfill.look_at = now;
            self.redact_backfill(&context.groups[slot]);
        }
        let replica = &mut context.groups[slot];
        let options = self.sealing.options.as_ref();
        let (cluster, file_bytes) = options.map_or((0, 0), |it| (it.cluster, it.file_bytes));
        let file = SealedSegment::open(cluster, name.group, contents);
        let Some(file) = file.ok().filter(|file| file.first == name.number) else {
            // The disk returned different bytes from those that were written.
            self.sealing.builder = Some(builder);
            self.seal_failed(context, now);
            return;
        };
        context.metrics.space.finished(now);
        let counts = &mut self.sealing.counts;
        counts.sealed_files += 1;
        counts.sealed_bytes += file.bytes;
        counts.sealed_anew += u64::from(builder.is_anew());
        let files = replica.files.sealed.files().iter();
        let replaced = files.filter(|other| other.first == file.first);
        self.sealing.bytes -= replaced.map(|other| other.bytes).sum::<u64>();
        self.sealing.bytes += file.bytes;
        replica.files.sealed.insert(file);
        self.remove_unneeded(context, slot, now);
        self.offloading.look_again = true;
        context.turn.look_at_log = true;
        let replica = &mut context.groups[slot];
        let sealed = &replica.files.sealed;
        if sealed
            .mergeable(limits::SEALED_MERGE_MIN, file_bytes)
            .is_some()
        {
            self.sealing.want(slot, replica);
        }
    }
}
