//! Sealing: before entries are truncated from the log, they are written to sealed segments; small segments are merged.
//!
//! ```text
//! segment durable under its name -> in the group's list -> the log may be truncated -> segments that it replaces are removed
//! ```
//!
//! - One file at a time, a slice of a turn at a time.
//! - Only applied and durable entries are sealed: they cannot be superseded.
//! - A crash leaves the entries in the log, or in a file with its name, or in both.
//! - An entry that can neither be read nor repaired is counted and requested from peers ([`crate::history::backfill`]).

use std::collections::VecDeque;

use raft::ids::{GroupId, Index, Time};
use wal::archive::{Archive, ArchiveError, Contents, FileKind, Name};
use wal::{OwnedRecord, ReadError};

use crate::context::{Context, Interfaces, Slice, Wants};
use crate::group::Groups;
use crate::group::fault::{Fault, FaultKind};
use crate::group::replica::Replica;
use crate::group::sealed_segments::{History, SealCounts, SealedSegment};
use crate::history::Histories;
use crate::history::segment_builder::{BuildStep, SegmentBuilder, taste};
use crate::limits;
use crate::mutants::{Mutant, is_planted};

/// Tokens of our reads of the log have this bit; those of followers that lag count from 1.
const READ_BIT: u64 = 1 << 62;

/// What a read of the log came to.
type Read = Result<Vec<OwnedRecord>, ReadError>;

/// One per shard.
#[derive(Default)]
pub(crate) struct Sealing {
    pub(crate) history: Option<History>,
    pub(crate) wanted: VecDeque<u32>,
    pub(crate) builder: Option<SegmentBuilder>,
    /// A read of the log is in progress; answers of others are stale.
    token: Option<u64>,
    next_token: u64,
    retry_at: Time,
    /// The segment's first entry could not be read.
    trouble: Option<u64>,
    /// How many times in a row the read of this entry failed.
    failed: (u64, u32),
    /// It was there, and is damaged.
    is_damaged: bool,
    /// Bytes of all sealed segments.
    pub(crate) bytes: u64,
    pub(crate) counts: SealCounts,
}

impl Sealing {
    /// Requests that the group's log is sealed as far as possible.
    pub(crate) fn want<M>(&mut self, slot: u32, replica: &mut Replica<M>) {
        if self.history.is_some() && !replica.files.wants_sealing {
            replica.files.wants_sealing = true;
            self.wanted.push_back(slot);
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.builder.is_none() && self.wanted.is_empty()
    }

    /// The file that is being made, or would be replaced under the same name.
    pub(crate) fn is_making(&self, name: Name) -> bool {
        self.builder.as_ref().is_some_and(|one| one.name == name)
    }

    /// Handles a result of the log if sealing waits for it; otherwise returns it.
    pub(crate) fn have_read(&mut self, token: u64, read: Read) -> Option<(u64, Read)> {
        if token & READ_BIT == 0 {
            return Some((token, read));
        }
        self.token.take_if(|asked| *asked == token)?;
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

    /// The first entry of the segment cannot be read.
    fn unreadable(&mut self, index: u64, is_damaged: bool) {
        let times = 1 + u32::from(self.failed.0 == index) * self.failed.1;
        (self.failed, self.is_damaged) = ((index, times), is_damaged);
        self.trouble = Some(index);
    }

    /// Discards the file in progress for this group.
    pub(crate) fn stop(&mut self, slot: u32, archive: &mut dyn Archive, now: Time) {
        if let Some(builder) = self.builder.take_if(|builder| builder.slot == slot) {
            (self.token, self.trouble) = (None, None);
            archive.abandon(now.0, builder.name);
        }
    }
}

impl Histories {
    /// Keeps truncated entries from here on, and opens existing sealed segments.
    ///
    /// # Errors
    /// When the folder cannot be listed. Segments that cannot be opened are added to `faults`.
    pub(crate) fn keep<M>(
        &mut self,
        history: History,
        archive: &mut dyn Archive,
        groups: &mut Groups<M>,
        faults: &mut Vec<Fault>,
    ) -> Result<(), ArchiveError> {
        self.sealing.history = Some(history);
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
                let file = SealedSegment::open(history.cluster, name.group, contents);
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
                    groups.replicas[slot as usize].files.sealed.insert(file);
                }
                Err(fault) => faults.push(fault),
            }
        }
        self.offloading.look_again = true;
        Ok(())
    }

    /// The entry up to which the group's log may be truncated without losing history.
    pub(crate) fn reaches<M>(
        &mut self,
        slot: u32,
        replica: &mut Replica<M>,
        first: u64,
        last: u64,
    ) -> u64 {
        if self.sealing.history.is_none() {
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

    /// The next segment of the group: from its log, or from smaller files.
    fn next_builder<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        history: &History,
    ) -> Option<SegmentBuilder> {
        let replica = &context.groups.replicas[slot as usize];
        let (sealed, group) = (&replica.files.sealed, replica.group.0);
        if replica.is_void || replica.files.is_fetching {
            return None;
        }
        let may_replace = !self.offloading.is_under_way(slot);
        // A file that is partly in the object store is cut anew.
        let cut = sealed.next_to_store().filter(|(file, rest)| {
            let is_whole = *rest == (file.first, file.last);
            may_replace && self.offloading.has_store() && !is_whole
        });
        let cut = cut.map(|(file, rest)| (rest, vec![file.clone()]));
        let joined = || {
            let joined = sealed.mergeable(limits::SEALED_MERGE_MIN, history.file_bytes);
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
        let (builder, files) = cut.or_else(joined).or_else(of_log)?;
        let history = &taste(history, context.setup.node);
        SegmentBuilder::new(slot, group, builder, files, history).ok()
    }

    /// Continues sealing within the slice. While states are installed nothing is backfilled.
    pub(crate) fn seal<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slice: &mut Slice,
        is_installing: bool,
        now: &dyn Fn() -> Time,
    ) -> Wants {
        let Some(history) = self.sealing.history else {
            return Wants::Wait(None);
        };
        loop {
            if self.sealing.builder.is_none() {
                if self.sealing.wanted.is_empty() {
                    self.sealing.builder = self.next_backfill(context, &history, is_installing);
                    if self.sealing.builder.is_none() {
                        return Wants::Wait(None);
                    }
                    continue;
                }
                if now() < self.sealing.retry_at {
                    return Wants::Wait(Some(self.sealing.retry_at));
                }
                if !self.has_room(context, &history, now()) {
                    return Wants::Wait(Some(now().plus(limits::MAINTENANCE_RETRY_NS)));
                }
                let slot = self.sealing.wanted.pop_front().expect("just seen");
                context.groups.replicas[slot as usize].files.wants_sealing = false;
                self.sealing.builder = self.next_builder(context, slot, &history);
                continue;
            }
            if let Some(index) = self.sealing.trouble.take() {
                self.pass_over(context, index, now());
                continue;
            }
            if self.sealing.token.is_some() {
                return Wants::Wait(None);
            }
            if slice.bytes == 0 || now() >= slice.until {
                return Wants::Again;
            }
            if let Some(wants) = self.seal_step(context, slice, is_installing, now()) {
                return wants;
            }
        }
    }

    fn seal_step<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slice: &mut Slice,
        is_installing: bool,
        now: Time,
    ) -> Option<Wants> {
        let sealing = &mut self.sealing;
        let builder = sealing.builder.as_mut().expect("just seen");
        match builder.step(&mut *context.io.archive, now) {
            BuildStep::Goes(bytes) => {
                context.metrics.space.progressed(now);
                slice.bytes = slice.bytes.saturating_sub(bytes.max(1));
                None
            }
            BuildStep::Waits => Some(Wants::Wait(None)),
            BuildStep::Backfill(next, last) => {
                self.request_backfill(context, (next, last), is_installing, now)
            }
            BuildStep::Reads(next, last) => {
                let replica = &context.groups.replicas[builder.slot as usize];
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
                        Some(Wants::Wait(None))
                    }
                    Err(ReadError::Busy) => Some(Wants::Wait(Some(now.plus(limits::SEAL_BUSY_NS)))),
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

    /// Discards the segment; it is begun anew later.
    pub(crate) fn seal_failed<I: Interfaces>(&mut self, context: &mut Context<'_, I>, now: Time) {
        let Some(builder) = self.sealing.builder.take() else {
            return;
        };
        context.io.archive.abandon(now.0, builder.name);
        context.metrics.space.failed();
        self.sealing.token = None;
        self.sealing.counts.seal_failures += 1;
        self.sealing.retry_at = now.plus(limits::MAINTENANCE_RETRY_NS);
        let replica = &mut context.groups.replicas[builder.slot as usize];
        self.sealing.want(builder.slot, replica);
    }

    /// Skips the segment's first entry, which could not be read, or tries it again.
    fn pass_over<I: Interfaces>(&mut self, context: &mut Context<'_, I>, index: u64, now: Time) {
        let Some(slot) = self.sealing.builder.as_ref().map(|builder| builder.slot) else {
            return;
        };
        self.seal_failed(context, now);
        let replica = &context.groups.replicas[slot as usize];
        let is_hopeless = replica.files.corrupt.0 >= index;
        let may_be_repaired = || context.io.wal.may_be_repaired(replica.group.0, index);
        let tries = match self.sealing.is_damaged {
            false => limits::SEAL_TRIES_MAX,
            true if !is_hopeless && may_be_repaired() => limits::SEAL_TRIES_CORRUPT,
            true => 1,
        };
        if self.sealing.failed.1 >= tries {
            self.sealing.counts.unsealable_entries += 1;
            context.groups.replicas[slot as usize]
                .files
                .sealed
                .lose(index);
            self.backfill.look_at = now;
            context.turn.look_at_log = true;
        }
    }

    /// A sealed segment is durable.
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
        }
        let replica = &mut context.groups.replicas[slot as usize];
        let history = self.sealing.history.as_ref();
        let (cluster, file_bytes) = history.map_or((0, 0), |it| (it.cluster, it.file_bytes));
        let file = SealedSegment::open(cluster, name.group, contents);
        let Some(file) = file.ok().filter(|file| file.first == name.number) else {
            // The disk returned other bytes than were written.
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
        let replica = &mut context.groups.replicas[slot as usize];
        let sealed = &replica.files.sealed;
        if sealed
            .mergeable(limits::SEALED_MERGE_MIN, file_bytes)
            .is_some()
        {
            self.sealing.want(slot, replica);
        }
    }
}
