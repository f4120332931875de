//! Serves clients that read a group's entries from any index on, using the log, sealed segments and
//! the object store.
//!
//! - Any undamaged replica answers, with the entries that it has applied. A gap is never skipped
//!   silently: the reply names the next index that is kept.
//! - The event loop never blocks. Reads of the log and the store are submitted and polled, and files
//!   are decompressed within the budget for background work.
//! - The number and the duration of reads are limited. Beyond the limits the reply is "busy" or
//!   "unavailable", and the client retries.

mod reading;
mod reply;

use std::collections::VecDeque;

use machine::ids::Time;
use net::request::RequestHead;
use net::transport::{ConnectionId, Frame};
use wal::ReadError;
use zerocopy::FromBytes;

use self::reading::{ArchivedRead, Source};
use crate::context::{Context, Interfaces, NextRun, Slice};
use crate::group::sealed_segments::SealedSegments;
use crate::io::LogRead;
use crate::limits;
use crate::log_archive::ArchivedLogs;
use crate::log_archive::answer::{AnswerHead, Cursor};
use crate::log_archive::offload::{LookupOutcome, LookupResult};
use crate::metrics::counts::HistoryCounts;
use crate::turn::reply::Status;

/// The flag bit in a log read's token which shows that the read serves a client of the archived log.
const READ_BIT: u64 = 1 << 61;
/// The number of entries that one log read covers at most, since each may need a separate disk
/// read.
const STEP_ENTRIES: u64 = 128;

/// The reads of the archived log that are in progress on one shard.
#[derive(Default)]
pub(crate) struct Reads {
    reading: VecDeque<ArchivedRead>,
    next_token: u64,
    lookup_results: Vec<LookupResult>,
    pub(crate) counts: HistoryCounts,
}

/// The outcome of one step of a read of the archived log.
enum ReadStep {
    /// The read can continue immediately.
    Continues,
    /// The read waits for a result from the log or the object store.
    Waits,
    /// The log or the object store is busy, so the step is retried shortly.
    Later,
    Reply,
    Refuse,
}

impl Reads {
    pub(crate) fn is_empty(&self) -> bool {
        self.reading.is_empty()
    }

    /// Drops the reads of a connection that was closed.
    pub(crate) fn closed(&mut self, connection: ConnectionId) {
        self.reading
            .retain(|reading| reading.connection != connection);
    }

    /// Handles the result of a log read if that read serves a client of the archived log. Otherwise returns the result
    /// to the caller.
    pub(crate) fn have_read(&mut self, token: u64, read: LogRead) -> Option<(u64, LogRead)> {
        if token & READ_BIT == 0 {
            return Some((token, read));
        }
        let waits =
            |reading: &&mut ArchivedRead| matches!(reading.source, Source::Log(of) if of == token);
        let reading = self.reading.iter_mut().find(waits)?;
        reading.source = Source::Look;
        match read {
            Ok(records) => {
                for record in records {
                    let is_next = record.index == reading.next && !reading.is_full();
                    if !is_next || reading.next > reading.last {
                        break;
                    }
                    self.counts.history_from_log += 1;
                    let (index, term, crc) = (record.index, record.term, record.payload_crc);
                    reading.give(index, term, &record.head, crc, &record.payload);
                }
            }
            Err(ReadError::Damaged { .. }) => reading.is_damaged = true,
            // The entry was truncated meanwhile, so the next step looks for it in another source.
            Err(_) => {}
        }
        None
    }
}

/// Returns the first index after `index` that this node keeps in a sealed segment or in the log.
fn kept_after(sealed: &SealedSegments, log: Option<(u64, u64)>, index: u64) -> Option<u64> {
    let files = sealed.files().iter().map(|file| file.first);
    files
        .chain(log.map(|(first, _)| first))
        .filter(|first| *first > index)
        .min()
}

impl ArchivedLogs {
    /// Validates a client's request to read a group's archived log, and queues or refuses it.
    pub(crate) fn queue_read<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        connection: ConnectionId,
        head: &RequestHead,
        frame: &Frame,
        slot: u32,
        now: Time,
    ) {
        let replica = &context.groups[slot];
        let leader = replica.raft.leader();
        let from = Cursor::read_from_bytes(&frame.bulk).ok();
        let from = from.filter(|from| from.index.get() > 0);
        let refused = match from {
            None => Some(Status::Malformed),
            Some(_) if !replica.is_sound() => Some(Status::Unavailable),
            // The request is for the rest of an entry whose beginning came from a replica that is
            // ahead of this one.
            Some(from) if from.offset.get() > 0 && from.index.get() > replica.applied.0 => {
                Some(Status::Unavailable)
            }
            Some(_) if self.reads.reading.len() >= limits::HISTORY_READS_MAX => Some(Status::Busy),
            Some(_) => None,
        };
        if let Some(status) = refused {
            self.reads.counts.history_refused += 1;
            let replies = &mut context.turn.replies;
            replies.refuse(connection, head, status, leader);
            return;
        }
        let from = from.expect("refused otherwise");
        self.reads.reading.push_back(ArchivedRead {
            connection,
            head: *head,
            slot,
            began: now,
            next: from.index.get(),
            offset: usize::try_from(from.offset.get()).unwrap_or(usize::MAX),
            last: replica.applied.0,
            applied: replica.applied.0,
            out: vec![0; size_of::<AnswerHead>()],
            source: Source::Look,
            is_damaged: false,
            has_failed: false,
        });
    }

    /// Advances all reads of the archived log as far as the budget of this event-loop turn allows.
    pub(crate) fn advance_reads<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slice: &mut Slice,
        now: &dyn Fn() -> Time,
    ) -> NextRun {
        if self.reads.reading.is_empty() {
            return NextRun::Wait(None);
        }
        self.arrived(context);
        let mut wants = NextRun::Wait(None);
        for _ in 0..self.reads.reading.len() {
            let Some(mut reading) = self.reads.reading.pop_front() else {
                break;
            };
            let deadline = reading.began.plus(limits::HISTORY_WAIT_NS);
            loop {
                if slice.bytes == 0 || now() >= slice.until {
                    wants = NextRun::Again;
                    self.reads.reading.push_back(reading);
                    break;
                }
                let step = match reading.is_late(now()) {
                    true => ReadStep::Reply,
                    false => self.read_on(context, &mut reading, slice),
                };
                match step {
                    ReadStep::Continues => {}
                    ReadStep::Reply => {
                        self.answer_read(context, &mut reading, now());
                        break;
                    }
                    ReadStep::Waits | ReadStep::Later if now() >= deadline => {
                        self.refuse_read(context, &reading);
                        break;
                    }
                    ReadStep::Refuse => {
                        self.refuse_read(context, &reading);
                        break;
                    }
                    step @ (ReadStep::Waits | ReadStep::Later) => {
                        let later = now().plus(limits::SEAL_BUSY_NS);
                        let at = if matches!(step, ReadStep::Later) {
                            later.min(deadline)
                        } else {
                            deadline
                        };
                        wants = wants.and(NextRun::Wait(Some(at)));
                        self.reads.reading.push_back(reading);
                        break;
                    }
                }
            }
        }
        wants
    }

    /// Passes finished lookups in the object store to the reads of the archived log that wait for
    /// them.
    fn arrived<I: Interfaces>(&mut self, context: &mut Context<'_, I>) {
        let mut lookup_results = std::mem::take(&mut self.reads.lookup_results);
        if let Some(store_client) = self.offloading.store_client() {
            store_client.poll_found(&mut lookup_results);
        }
        for LookupResult { token, found } in lookup_results.drain(..) {
            let waits =
                |one: &&mut ArchivedRead| matches!(one.source, Source::Store(of) if of == token);
            let Some(reading) = self.reads.reading.iter_mut().find(waits) else {
                continue;
            };
            reading.source = Source::Look;
            let group = context.groups[reading.slot].group.0;
            match found {
                LookupOutcome::File(contents) => {
                    // If the file is invalid, the read is repeated until it times out.
                    reading.open(group, contents, true);
                }
                // The local copy is damaged, but another replica may have the entry, so this must
                // not be reported as a gap.
                LookupOutcome::Nowhere(_) if reading.is_damaged => reading.has_failed = true,
                LookupOutcome::Nowhere(next) => {
                    self.reads.counts.history_gaps += 1;
                    let log = context.io.wal.entries(group);
                    let sealed = &context.groups[reading.slot].files.sealed;
                    let kept = kept_after(sealed, log, reading.next).into_iter();
                    let next = kept.chain(next).min();
                    // Do not skip beyond the last applied entry.
                    reading.next = next.unwrap_or(reading.last + 1).min(reading.last + 1);
                    (reading.offset, reading.last) = (0, 0);
                }
                LookupOutcome::Failed => reading.has_failed = true,
            }
        }
        self.reads.lookup_results = lookup_results;
    }

    fn read_on<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        reading: &mut ArchivedRead,
        slice: &mut Slice,
    ) -> ReadStep {
        if reading.has_failed {
            return ReadStep::Refuse;
        }
        if reading.is_full() || reading.next > reading.last {
            return ReadStep::Reply;
        }
        let group = context.groups[reading.slot].group.0;
        match &mut reading.source {
            Source::Log(_) | Source::Store(_) => ReadStep::Waits,
            Source::File { walk, is_stored } => {
                let is_stored = *is_stored;
                match walk.next() {
                    Some(Ok(entry)) => {
                        let bytes = entry.payload.len().max(1);
                        slice.bytes = slice.bytes.saturating_sub(bytes);
                        let counts = &mut self.reads.counts;
                        if is_stored {
                            counts.history_from_store += 1;
                        } else {
                            counts.history_from_files += 1;
                        }
                        reading.give_owned(&entry);
                    }
                    None => reading.source = Source::Look,
                    Some(Err(_)) if is_stored => return ReadStep::Refuse,
                    Some(Err(_)) => {
                        reading.is_damaged = true;
                        reading.source = Source::Look;
                    }
                }
                ReadStep::Continues
            }
            Source::Look => self.look_for(context, reading, group),
        }
    }

    /// Looks for the read's next entry in the log, then in the sealed segments, then in the object
    /// store. Reports a gap if none has it.
    fn look_for<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        reading: &mut ArchivedRead,
        group: u64,
    ) -> ReadStep {
        let next = reading.next;
        let log = context.io.wal.entries(group);
        let in_log = log.is_some_and(|(first, count)| (first..first + count).contains(&next));
        if in_log && !reading.is_damaged {
            self.reads.next_token += 1;
            let token = READ_BIT | self.reads.next_token;
            let last = reading.last.min(next + STEP_ENTRIES);
            let bytes = limits::CATCH_UP_BYTES;
            return match context.io.wal.read(group, next, last, bytes, token) {
                Ok(()) => {
                    reading.source = Source::Log(token);
                    context.io.wal.submit(reading.began.0);
                    ReadStep::Waits
                }
                Err(ReadError::Busy) => ReadStep::Later,
                Err(_) => ReadStep::Refuse,
            };
        }
        let sealed = &context.groups[reading.slot].files.sealed;
        let file = sealed.files().iter().find(|file| file.holds(next));
        if let Some(file) = file.filter(|_| !reading.is_damaged) {
            let contents = file.contents.clone();
            reading.is_damaged = !reading.open(group, contents, false);
            return ReadStep::Continues;
        }
        if !reading.is_fresh() {
            return ReadStep::Reply;
        }
        self.reads.next_token += 1;
        let token = self.reads.next_token;
        let store_client = self.offloading.store_client();
        match store_client.map(|store_client| store_client.find(token, group, next)) {
            Some(true) => {
                reading.source = Source::Store(token);
                ReadStep::Waits
            }
            Some(false) => ReadStep::Later,
            None if reading.is_damaged => ReadStep::Refuse,
            None => {
                self.reads.counts.history_gaps += 1;
                let kept = kept_after(sealed, log, next).unwrap_or(reading.last + 1);
                reading.next = kept.min(reading.last + 1);
                reading.offset = 0;
                ReadStep::Reply
            }
        }
    }
}
