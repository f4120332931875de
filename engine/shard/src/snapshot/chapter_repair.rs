//! Replaces the damaged file of a chapter (an immutable file of state) while its group keeps running.
//!
//! ```text
//! pieces from memory, a peer or a store -> hash equals the manifest's -> file durable
//!     -> state machine switches to the new copy
//! ```
//!
//! - The copy in memory is tried first, so a single node repairs its files too.
//! - A chapter has the same bytes on every replica, so any source will do if the length and the hash
//!   match.
//! - If no source can supply the chapter, the repair is abandoned. The scrub starts a new repair in its next pass.

use bytes::Bytes;
use machine::ids::{NodeId, Time};
use machine::old_history::Source;
use wal::archive::{Contents, Name};

use crate::context::{Context, Interfaces};
use crate::group::chapter_list::ChapterList;
use crate::group::manifest::FileId;
use crate::limits;
use crate::log_archive::offload::Offloading;
use crate::peers::request_kinds::kind_number;
use crate::snapshot::fetch::inward::{IncomingFile, Piece};
use crate::snapshot::fetch::stores::store_for_attempt;
use crate::snapshot::old_history::OldHistories;

/// The repair of one chapter.
pub(super) struct ChapterRepair {
    pub(super) slot: u32,
    pub(super) inward: IncomingFile,
    /// The chapter's copy in memory. It becomes `None` if that copy turns out to be damaged too.
    copy: Option<Contents>,
    /// The peer from which pieces are requested, unless they come from memory or from an object
    /// store.
    from: NodeId,
    progress_at: Time,
    tries: u32,
}

impl ChapterRepair {
    pub(super) fn new<I: Interfaces>(
        context: &mut Context<'_, I>,
        slot: u32,
        name: Name,
        file: FileId,
        now: Time,
    ) -> Self {
        let copy = context.io.archive.copy_in_memory(name);
        Self {
            slot,
            inward: IncomingFile::new(name, file),
            copy: copy.filter(|copy| copy.as_ref().as_ref().len() as u64 == file.length),
            from: context.other_holder(slot, context.setup.node),
            progress_at: now,
            tries: 0,
        }
    }

    /// Requests and writes further pieces. Returns false if the repair was given up.
    pub(super) fn step<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        old: &mut OldHistories,
        offloading: &mut Offloading,
        now: Time,
    ) -> bool {
        let IncomingFile { name, file, .. } = self.inward;
        if !self.inward.is_whole && now.since(self.progress_at) > context.setup.patience() {
            self.begin_anew(context, now);
        }
        let files = &context.groups[self.slot].files;
        let is_wanted = files.chapters.chapter(name.number) == Some(file) && !files.is_fetching;
        if !is_wanted || self.tries > limits::FETCH_TRIES_MAX {
            context.io.archive.abandon(now.0, name);
            return false;
        }
        self.inward.write(&mut *context.io.archive, now);
        let store = store_for_attempt(self.tries as usize, offloading);
        while self.inward.wants_pieces() {
            let Some(piece) = self.request(context, old, offloading, store) else {
                break;
            };
            if piece.got.is_some() {
                self.progress_at = now;
            }
            self.inward.requested_upto += piece.bytes as u64;
            self.inward.requested.push_back(piece);
        }
        if self.inward.take() {
            self.inward.write(&mut *context.io.archive, now);
        } else {
            // This source's copy is damaged too.
            context.metrics.maintenance.corrupt_files += 1;
            self.begin_anew(context, now);
        }
        true
    }

    /// Asks the current source for the next piece. Returns `None` if the peer cannot be asked now.
    fn request<I: Interfaces>(
        &self,
        context: &mut Context<'_, I>,
        old: &mut OldHistories,
        offloading: &mut Offloading,
        store: Option<Source>,
    ) -> Option<Piece> {
        let (name, offset) = (self.inward.name, self.inward.requested_upto);
        let bytes =
            (self.inward.file.length - offset).min(limits::FETCH_PIECE_BYTES as u64) as usize;
        let (id, got) = match (&self.copy, store) {
            (Some(copy), _) => {
                let piece = &copy.as_ref().as_ref()[offset as usize..][..bytes];
                (0, Some(Bytes::copy_from_slice(piece)))
            }
            (None, Some(store)) => (
                old.read_for_fetch(offloading, store, name, offset, bytes),
                None,
            ),
            (None, None) => {
                let (kind, number) = (kind_number(name.kind), name.number);
                let id = context.request_part(self.from, self.slot, kind, number, offset, bytes);
                (id?, None)
            }
        };
        Some(Piece { id, bytes, got })
    }

    /// Handles the answer to a request. `answer` is `None` if the source has failed. Returns false if the repair has no
    /// request with this id.
    pub(super) fn answer(&mut self, id: u64, answer: Option<&Bytes>, now: Time) -> bool {
        let Some(piece) = self.inward.requested.iter_mut().find(|it| it.id == id) else {
            return false;
        };
        if let Some(bytes) = answer.filter(|bytes| bytes.len() == piece.bytes) {
            (piece.got, self.progress_at) = (Some(bytes.clone()), now);
        }
        true
    }

    /// Discards the pieces that have arrived, and turns to the next source.
    fn begin_anew<I: Interfaces>(&mut self, context: &mut Context<'_, I>, now: Time) {
        let IncomingFile { name, file, .. } = self.inward;
        context.io.archive.abandon(now.0, name);
        self.inward = IncomingFile::new(name, file);
        self.from = context.other_holder(self.slot, self.from);
        (self.copy, self.progress_at) = (None, now);
        self.tries += 1;
    }
}
