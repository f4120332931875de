//! The state of one read of the archived log: the reply so far, and the source of the next entry.

use crate::group::entry::{EntryHead, HEAD_BYTES};
use crate::group::group_files::Lent;
use crate::limits;
use crate::log_archive::answer::{AnswerHead, PieceHead};
use crate::mutants::{Mutant, is_planted};
use machine::ids::Time;
use net::request::RequestHead;
use net::transport::ConnectionId;
use sealed::{OwnedEntry, SegmentEntries, SegmentReader};
use std::sync::Arc;
use wal::archive::Contents;
use zerocopy::IntoBytes;
use zerocopy::little_endian::U32;

type Walk = SegmentEntries<Arc<SegmentReader<Lent>>, Lent>;

pub(super) enum Source {
    /// The source of the next entry has yet to be determined.
    Look,
    /// The read waits for a log read with this token.
    Log(u64),
    /// The next entry is in a sealed segment, which is local or came from the object store.
    File { walk: Box<Walk>, is_stored: bool },
    /// The read waits for a lookup in the object store with this token.
    Store(u64),
}

pub(super) struct ArchivedRead {
    pub(super) connection: ConnectionId,
    pub(super) head: RequestHead,
    pub(super) slot: u32,
    pub(super) began: Time,
    pub(super) next: u64,
    pub(super) offset: usize,
    /// The index of the last entry that the reply may include.
    pub(super) last: u64,
    /// The applied index when the request arrived. If the reply named a later index, the client
    /// would mistake an empty reply for a gap.
    pub(super) applied: u64,
    pub(super) out: Vec<u8>,
    pub(super) source: Source,
    /// True if the local copy of the next entry is damaged, so that only the object store can
    /// supply it.
    pub(super) is_damaged: bool,
    /// True if no source could supply the next entry.
    pub(super) has_failed: bool,
}

impl ArchivedRead {
    pub(super) fn is_full(&self) -> bool {
        let is_cut = self.offset > 0 && !self.is_fresh();
        is_cut || self.out.len() + size_of::<PieceHead>() >= limits::HISTORY_REPLY_BYTES
    }

    /// Returns whether the read has taken so long that it should reply with the entries that it has. A slow disk thus
    /// causes shorter replies instead of timeouts.
    pub(super) fn is_late(&self, now: Time) -> bool {
        let is_between_reads = matches!(self.source, Source::Look) && !self.is_fresh();
        is_between_reads && now.since(self.began) >= limits::HISTORY_WAIT_NS / 10
    }

    /// Returns whether the reply contains no entry yet.
    pub(super) fn is_fresh(&self) -> bool {
        self.out.len() == size_of::<AnswerHead>()
    }

    /// Appends as much of an entry as fits into the reply, unpacked as the client sent it.
    pub(super) fn give(&mut self, index: u64, term: u64, head: &[u8], crc: u32, payload: &[u8]) {
        let Ok(entry_head) = EntryHead::parse(head) else {
            return self.give_plain(index, term, head, crc, payload);
        };
        let mut room = Vec::new();
        let unpacked = entry_head.unpack(payload, crc, &mut room);
        let (payload, crc) = unpacked.unwrap_or((payload, crc));
        // The client gets the original, unpacked payload, so clear the packing flag and the format level in the head.
        self.give_plain(index, term, entry_head.plain().as_bytes(), crc, payload);
    }

    fn give_plain(&mut self, index: u64, term: u64, head: &[u8], crc: u32, payload: &[u8]) {
        self.offset = self.offset.min(payload.len());
        let rest = &payload[self.offset..];
        let room = limits::HISTORY_REPLY_BYTES - self.out.len() - size_of::<PieceHead>();
        let piece = &rest[..rest.len().min(room)];
        let mut entry_head = [0; HEAD_BYTES];
        let known = head.len().min(HEAD_BYTES);
        entry_head[..known].copy_from_slice(&head[..known]);
        let bounded = |bytes: usize| U32::new(u32::try_from(bytes).unwrap_or(u32::MAX));
        let piece_head = PieceHead {
            index: index.into(),
            term: term.into(),
            bytes: bounded(payload.len()),
            crc: crc.into(),
            from: bounded(self.offset),
            here: bounded(piece.len()),
            head: entry_head,
        };
        self.out.extend_from_slice(piece_head.as_bytes());
        self.out.extend_from_slice(piece);
        if is_planted(Mutant::HistoryToldOtherwise) && index.is_multiple_of(4) && !piece.is_empty()
        {
            let last = self.out.len() - 1;
            self.out[last] ^= 1;
        }
        if piece.len() < rest.len() {
            self.offset += piece.len();
        } else {
            self.offset = 0;
            self.next = index + 1;
        }
    }

    pub(super) fn give_owned(&mut self, entry: &OwnedEntry) {
        let (index, term) = (entry.index, entry.term);
        self.give(index, term, &entry.head, entry.payload_crc, &entry.payload);
    }

    /// Continues the read from a sealed segment. Returns false if the segment is invalid or does
    /// not hold the next entry.
    pub(super) fn open(&mut self, group: u64, contents: Contents, is_stored: bool) -> bool {
        let Ok(segment) = SegmentReader::open(Lent(contents)) else {
            return false;
        };
        let holds = (segment.first()..=segment.last()).contains(&self.next);
        if !holds || segment.spec().group != group {
            return false;
        }
        let walk = Box::new(SegmentReader::walk(Arc::new(segment), self.next));
        self.source = Source::File { walk, is_stored };
        true
    }
}
