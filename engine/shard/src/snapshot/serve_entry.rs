//! Serves single log entries to peers that lost them or never had them.

use bytes::Bytes;
use machine::ids::{EntryId, Index, Term, Time};
use net::fetch::{FetchHead, PartStatus};
use wal::ReadError;
use zerocopy::IntoBytes;

use crate::context::{Context, Interfaces};
use crate::group::redaction::is_blanked;
use crate::peers::request_kinds::OLD_ENTRY;
use crate::snapshot::Snapshots;
use crate::snapshot::serve::{PeerRequest, READ_BIT};

impl Snapshots {
    /// Answers a request for an entry from memory, the log or a sealed segment. Returns false if
    /// the log is too busy for the read.
    pub(crate) fn begin_to_answer_entry<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        request: PeerRequest,
        slot: Option<u32>,
        now: Time,
    ) -> bool {
        let index = request.head.number;
        let held = slot.and_then(|slot| context.groups[slot].window.get(Index(index)));
        if let Some(entry) = held {
            let (head, payload) = (entry.head.as_bytes(), entry.payload.clone());
            self.serves
                .answer_entry(request, entry.term.0, head, payload);
            return true;
        }
        let token = READ_BIT | self.serves.next_token;
        match context
            .io
            .wal
            .read(request.head.group, index, index, 1, token)
        {
            Ok(()) => {
                self.serves.next_token += 1;
                self.serves.reading.insert(token, request);
                context.io.wal.submit(now.0);
            }
            Err(ReadError::Busy) => return false,
            Err(_) => {
                // A peer that repairs a gap in its log gets no entries from sealed segments. Otherwise a replica that
                // has lost its snapshot would replay the entire archived log.
                let slot = slot.filter(|_| request.term.is_none());
                let sealed = slot.map(|slot| &context.groups[slot].files.sealed);
                let entry = sealed.and_then(|sealed| sealed.entry(index).ok().flatten());
                // Only backfill gets a blanked entry, because a peer that repairs its log may apply what it gets.
                match entry.filter(|entry| request.head.kind == OLD_ENTRY || !is_blanked(entry)) {
                    Some(entry) => {
                        let payload = entry.payload.into();
                        self.serves
                            .answer_entry(request, entry.term, &entry.head, payload);
                    }
                    None => self
                        .serves
                        .answer(request, PartStatus::Missing, Bytes::new()),
                }
            }
        }
        true
    }

    /// Answers a peer's backfill request with the entry, if it is applied on this node and is not
    /// in the object store. Otherwise the reply names the next index to try. Returns false if the
    /// log is too busy for the read.
    pub(crate) fn begin_to_answer_old_entry<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        mut request: PeerRequest,
        slot: u32,
        now: Time,
    ) -> bool {
        let replica = &context.groups[slot];
        let (index, sealed) = (request.head.number, &replica.files.sealed);
        let log = context.io.wal.entries(request.head.group);
        let log = log.map(|(first, count)| (first, first + count - 1));
        let is_here = log.is_some_and(|(first, last)| first <= index && index <= last)
            || sealed.files().iter().any(|file| file.holds(index));
        let is_applied = !replica.is_void && index <= replica.applied.0;
        if is_here && is_applied && sealed.stored().holding(index).is_none() {
            return self.begin_to_answer_entry(context, request, Some(slot), now);
        }
        let begins = sealed.files().iter().map(|file| file.first);
        let begins = begins.chain(log.map(|(first, _)| first));
        let stored = sealed.stored().holding(index).map(|(_, last)| last + 1);
        let next = begins.filter(|first| *first > index).chain(stored).min();
        request.head.number = next.unwrap_or(u64::MAX);
        self.serves
            .answer(request, PartStatus::Missing, Bytes::new());
        true
    }

    /// Returns the term that an entry must have to fill a gap in a peer's log. The peer's request names
    /// the last entry that its log had before the loss. Returns `None` if this replica's entry is
    /// already known to be the right one.
    pub(crate) fn term_leading_to<I: Interfaces>(
        context: &Context<'_, I>,
        slot: u32,
        head: &FetchHead,
    ) -> Option<u64> {
        let replica = &context.groups[slot];
        let (raft, index) = (&replica.raft, Index(head.number));
        let end = EntryId {
            term: Term(head.offset),
            index: Index(head.number.saturating_add(u64::from(head.bytes))),
        };
        let has_end = || raft.term_at(end.index) == Some(end.term);
        let leads_there = |term: Term| term == end.term || index <= raft.commit() || has_end();
        if raft.term_at(index).is_some_and(leads_there) {
            return None;
        }
        // An entry with the same term as `end` and a lower index always precedes `end`, even if
        // this node stores it after a hole in its log or before its snapshot.
        let shown = replica.shown_terms.leading_to(index, end);
        Some(shown.unwrap_or(end.term).0)
    }
}
