//! One read of a group's history: its result so far, and where it continues.

use crate::group::entry::{EntryHead, HEAD_BYTES};
use crate::group::group_files::Lent;
use crate::group::packing::Packed;
use crate::history::answer::{AnswerHead, PieceHead};
use crate::limits;
use crate::mutants::{Mutant, is_planted};
use net::request::RequestHead;
use net::transport::ConnectionId;
use raft::ids::Time;
use sealed::{OwnedEntry, SegmentEntries, SegmentReader};
use std::sync::Arc;
use wal::archive::Contents;
use zerocopy::IntoBytes;
use zerocopy::little_endian::U32;

type Walk = SegmentEntries<Arc<SegmentReader<Lent>>, Lent>;

pub(super) enum Source {
    /// It is looked for.
    Look,
    /// Waits for a read of the log with this token.
    Log(u64),
    /// In a file, of this node or of the store.
    File { walk: Box<Walk>, is_stored: bool },
    /// Waits for a lookup in the store with this token.
    Store(u64),
}

pub(super) struct Reading {
    pub(super) connection: ConnectionId,
    pub(super) head: RequestHead,
    pub(super) slot: u32,
    pub(super) began: Time,
    pub(super) next: u64,
    pub(super) offset: usize,
    /// The last entry that may be given.
    pub(super) last: u64,
    /// What was applied when the request came. With a later index, an empty answer would look like a gap.
    pub(super) applied: u64,
    pub(super) out: Vec<u8>,
    pub(super) source: Source,
    /// A file of this node is damaged there: the store may have it.
    pub(super) is_damaged: bool,
    /// Every source has failed.
    pub(super) has_failed: bool,
}

impl Reading {
    pub(super) fn is_full(&self) -> bool {
        let is_cut = self.offset > 0 && !self.is_fresh();
        is_cut || self.out.len() + size_of::<PieceHead>() >= limits::HISTORY_REPLY_BYTES
    }

    /// It has taken long, and answers with what it has: a slow disk makes answers shorter instead of letting them time out.
    pub(super) fn is_late(&self, now: Time) -> bool {
        let is_between_reads = matches!(self.source, Source::Look) && !self.is_fresh();
        is_between_reads && now.since(self.began) >= limits::HISTORY_WAIT_NS / 10
    }

    /// Nothing was given yet.
    pub(super) fn is_fresh(&self) -> bool {
        self.out.len() == size_of::<AnswerHead>()
    }

    /// Appends what fits of an entry, as its client sent it.
    pub(super) fn give(&mut self, of: (u64, u64), head: &[u8], crc: u32, payload: &[u8]) {
        let Ok(entry_head) = EntryHead::parse(head) else {
            return self.give_plain(of, head, crc, payload);
        };
        let packed = entry_head.is_packed().then(|| Packed::parse(payload));
        // Clients of the first version know neither packing nor levels.
        let head = entry_head.plain();
        match packed.flatten() {
            None => self.give_plain(of, head.as_bytes(), crc, payload),
            Some(packed) => {
                let mut plain = Vec::new();
                let payload = packed.unpack(&mut plain);
                self.give_plain(of, head.as_bytes(), packed.crc(), payload);
            }
        }
    }

    fn give_plain(&mut self, (index, term): (u64, u64), head: &[u8], crc: u32, payload: &[u8]) {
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
        let of = (entry.index, entry.term);
        self.give(of, &entry.head, entry.payload_crc, &entry.payload);
    }

    /// Goes into a file, if it is one that holds the next entry.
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
