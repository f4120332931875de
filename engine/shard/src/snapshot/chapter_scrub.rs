//! The chapter scrub: verifies the chapters of a running node again and replaces a corrupt one by a copy from a peer.
//!
//! ```text
//! read, hashed, differs from the manifest -> reported -> fetched, durable under its name -> the state machine reads it there
//! ```
//!
//! - Chapters are read in place as long as their group exists, and are verified when they are made or opened. This finds
//!   later corruption. It runs at the scrubber's rate, piece by piece, on the archive thread, and not at all if that is
//!   off.
//! - A chapter has the same bytes on every replica: a copy from any peer is accepted if length and hash are right.
//! - The group keeps running. A chapter that no peer has stays reported, and is requested again in the next pass.
//! - One chapter is read, and one is fetched, at a time. A new process begins with the one that was read the longest ago,
//!   so that frequent restarts skip none.

use std::sync::Arc;

use bytes::Bytes;
use net::fetch::{PartHead, PartStatus};
use raft::ids::{NodeId, Time};
use raft::state_machine::StateMachine;
use wal::archive::{ArchiveError, Contents, FileKind, Name};
use xxhash_rust::xxh3::Xxh3;

use crate::bucket::Bucket;
use crate::context::{Context, Interfaces};
use crate::group::fault::{Fault, FaultKind};
use crate::group::group_files::Lent;
use crate::group::manifest::FileId;
use crate::limits;
use crate::peers::question::kind_number;
use crate::snapshot::Snapshots;
use crate::snapshot::fetch::inward::{Inward, Piece};

/// The token of our reads of the archive; those for peers count from 0.
pub(crate) const TOKEN: u64 = 1 << 59;

/// A chapter that is fetched.
struct Refetch {
    slot: u32,
    inward: Inward,
    from: NodeId,
    progress_at: Time,
    tries: u32,
}

/// One per shard.
pub(crate) struct ChapterScrub {
    bucket: Option<Bucket>,
    slot: u32,
    chapter: usize,
    /// The chapter's length and hash when its first piece was requested.
    file: Option<FileId>,
    offset: u64,
    hasher: Xxh3,
    is_asked: bool,
    refetch: Option<Refetch>,
}

impl ChapterScrub {
    /// At this many bytes per second; 0: never. Begins with this chapter.
    pub(crate) fn new(bytes_per_second: u64, (slot, chapter): (u32, usize), now: Time) -> Self {
        Self {
            bucket: (bytes_per_second > 0).then(|| Bucket::new(bytes_per_second, now)),
            slot,
            chapter,
            file: None,
            offset: 0,
            hasher: Xxh3::new(),
            is_asked: false,
            refetch: None,
        }
    }

    /// Nothing is on its way.
    pub(crate) const fn is_idle(&self) -> bool {
        !self.is_asked && self.refetch.is_none()
    }

    /// Goes to a chapter and begins with its first byte.
    fn turn_to(&mut self, slot: u32, chapter: usize) {
        (self.slot, self.chapter) = (slot, chapter);
        (self.file, self.offset) = (None, 0);
        self.hasher.reset();
    }
}

impl Snapshots {
    fn chapter_name<I: Interfaces>(
        &self,
        context: &Context<'_, I>,
        slot: u32,
        chapter: usize,
    ) -> Name {
        Name {
            group: context.groups.replicas[slot as usize].group.0,
            kind: FileKind::Chapter,
            number: chapter as u64,
        }
    }

    /// Continues reading chapters and fetching replacements.
    pub(crate) fn scrub_chapters<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        now: Time,
    ) {
        self.step_refetch(context, now);
        if self.chapter_scrub.is_asked || self.chapter_scrub.bucket.is_none() {
            return;
        }
        let Some(file) = self.next_chapter(context) else {
            return;
        };
        let chapter_scrub = &mut self.chapter_scrub;
        let left = file.length - chapter_scrub.offset;
        let bytes = left.min(limits::FETCH_PIECE_BYTES as u64);
        let bucket = chapter_scrub.bucket.as_mut().expect("just seen");
        if bucket.take(bytes, now).is_err() {
            return;
        }
        let name = self.chapter_name(context, self.chapter_scrub.slot, self.chapter_scrub.chapter);
        let bytes = usize::try_from(bytes).expect("a piece is small");
        let offset = self.chapter_scrub.offset;
        self.chapter_scrub.is_asked = context.io.archive.read(now.0, name, offset, bytes, TOKEN);
    }

    /// The chapter that is being read, or the next one of all groups; `None` when there is none.
    fn next_chapter<I: Interfaces>(&mut self, context: &mut Context<'_, I>) -> Option<FileId> {
        for _ in 0..=context.groups.replicas.len() + 1 {
            let chapter_scrub = &mut self.chapter_scrub;
            let replica = context.groups.replicas.get(chapter_scrub.slot as usize);
            let is_steady = |replica: &&crate::group::replica::Replica<_>| {
                !replica.is_void && !replica.files.is_fetching
            };
            let chapters = replica.filter(is_steady).map(|one| &one.files.chapters);
            let file = chapters.and_then(|chapters| chapters.get(chapter_scrub.chapter).copied());
            let Some(file) = file.filter(|file| file.length > 0) else {
                let next = chapter_scrub.slot + 1;
                let is_end = next as usize >= context.groups.replicas.len();
                chapter_scrub.turn_to(if is_end { 0 } else { next }, 0);
                continue;
            };
            if chapter_scrub.file.is_some_and(|before| before != file) {
                // Another state was installed meanwhile.
                chapter_scrub.turn_to(chapter_scrub.slot, chapter_scrub.chapter);
            }
            chapter_scrub.file = Some(file);
            return Some(file);
        }
        None
    }

    /// A piece was read, or could not be.
    pub(crate) fn have_scrubbed<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        piece: Result<Bytes, ArchiveError>,
        now: Time,
    ) {
        let chapter_scrub = &mut self.chapter_scrub;
        chapter_scrub.is_asked = false;
        let (slot, chapter) = (chapter_scrub.slot, chapter_scrub.chapter);
        let Some(file) = chapter_scrub.file else {
            return;
        };
        let replica = &context.groups.replicas[slot as usize];
        if replica.files.chapters.get(chapter) != Some(&file) {
            chapter_scrub.turn_to(slot, chapter);
            return;
        }
        let found = match piece {
            Ok(piece) => {
                chapter_scrub.offset += piece.len() as u64;
                chapter_scrub.hasher.update(&piece);
                if piece.is_empty() || chapter_scrub.offset < file.length {
                    return;
                }
                chapter_scrub.hasher.digest128() == file.hash
            }
            Err(error) => {
                let name = self.chapter_name(context, slot, chapter);
                if self.maintenance.shortages.note(name, error, false, now) {
                    // The chapter may be intact. The next pass reads it again.
                    return self.chapter_scrub.turn_to(slot, chapter + 1);
                }
                false
            }
        };
        self.chapter_scrub.turn_to(slot, chapter + 1);
        context.metrics.maintenance.chapters_scrubbed += 1;
        context
            .io
            .archive
            .judge(self.chapter_name(context, slot, chapter), found);
        if !found {
            self.chapter_corrupted(context, slot, chapter, file, now);
        }
    }

    /// A chapter is not what it was: it is named, and fetched if nothing else is.
    fn chapter_corrupted<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        chapter: usize,
        file: FileId,
        now: Time,
    ) {
        let name = self.chapter_name(context, slot, chapter);
        context.metrics.maintenance.chapters_corrupt += 1;
        let is_told = context
            .metrics
            .faults
            .iter()
            .any(|fault| fault.name == name);
        if !is_told && context.metrics.faults.len() < limits::DAMAGE_TOLD_MAX {
            let why = FaultKind::Hash;
            context.metrics.faults.push(Fault { name, why });
        }
        if self.chapter_scrub.refetch.is_none() {
            self.chapter_scrub.refetch = Some(Refetch {
                slot,
                inward: Inward::new(name, file),
                from: context.other_peer(context.setup.node),
                progress_at: now,
                tries: 0,
            });
            self.step_refetch(context, now);
        }
    }

    fn step_refetch<I: Interfaces>(&mut self, context: &mut Context<'_, I>, now: Time) {
        let Some(mut refetch) = self.chapter_scrub.refetch.take() else {
            return;
        };
        let files = &context.groups.replicas[refetch.slot as usize].files;
        let number = refetch.inward.name.number as usize;
        let is_wanted = files.chapters.get(number) == Some(&refetch.inward.file);
        let patience = context.setup.patience();
        let is_stuck = !refetch.inward.is_whole && now.since(refetch.progress_at) > patience;
        refetch.tries += u32::from(is_stuck);
        if !is_wanted || files.is_fetching || refetch.tries > limits::FETCH_TRIES_MAX {
            context.io.archive.abandon(now.0, refetch.inward.name);
            return;
        }
        if is_stuck {
            self.begin_refetch_anew(context, &mut refetch, now);
        }
        let Inward { name, file, .. } = refetch.inward;
        while refetch.inward.asked.len() < limits::FETCH_WINDOW
            && refetch.inward.asked_upto < file.length
        {
            let offset = refetch.inward.asked_upto;
            let bytes = (file.length - offset).min(limits::FETCH_PIECE_BYTES as u64);
            let count = usize::try_from(bytes).expect("a piece is small");
            let which = (kind_number(name.kind), name.number);
            let Some(id) = context.ask(refetch.from, refetch.slot, which, offset, count) else {
                break;
            };
            refetch.inward.asked.push_back(Piece {
                id,
                bytes: count,
                got: None,
            });
            refetch.inward.asked_upto += bytes;
        }
        if refetch.inward.take() {
            refetch.inward.write(&mut *context.io.archive, now);
        } else {
            // The peer's is corrupt, too.
            context.metrics.maintenance.corrupt_files += 1;
            refetch.tries += 1;
            self.begin_refetch_anew(context, &mut refetch, now);
        }
        self.chapter_scrub.refetch = Some(refetch);
    }

    fn begin_refetch_anew<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        refetch: &mut Refetch,
        now: Time,
    ) {
        let (name, file) = (refetch.inward.name, refetch.inward.file);
        context.io.archive.abandon(now.0, name);
        refetch.inward = Inward::new(name, file);
        refetch.from = context.other_peer(refetch.from);
        refetch.progress_at = now;
    }

    /// Handles a piece of a chapter from a peer; false if none was requested under this number.
    pub(crate) fn chapter_part_came<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        head: &PartHead,
        bulk: &Bytes,
        now: Time,
    ) -> bool {
        let Some(refetch) = &mut self.chapter_scrub.refetch else {
            return false;
        };
        let mut asked = refetch.inward.asked.iter_mut();
        let Some(piece) = asked.find(|piece| piece.id == head.id) else {
            return false;
        };
        if head.status == PartStatus::Ok && bulk.len() == piece.bytes {
            context.metrics.maintenance.fetched_bytes += bulk.len() as u64;
            piece.got = Some(bulk.clone());
            refetch.progress_at = now;
        }
        self.step_refetch(context, now);
        true
    }

    /// A file is durable; true when it is the chapter that was fetched here.
    pub(crate) fn refetched<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        name: Name,
        contents: &Contents,
    ) -> bool {
        let is_it = |one: &mut Refetch| one.inward.name == name && one.inward.is_whole;
        let Some(refetch) = self.chapter_scrub.refetch.take_if(is_it) else {
            return false;
        };
        let replica = &mut context.groups.replicas[refetch.slot as usize];
        let lent = Arc::new(Lent(contents.clone()));
        if replica.machine.replace_chapter(name.number, lent).is_ok() {
            context.metrics.maintenance.chapters_repaired += 1;
            context.metrics.faults.retain(|fault| fault.name != name);
        } else {
            context.metrics.maintenance.archive_failures += 1;
        }
        true
    }

    /// A file could not be written; true when it is the chapter that was fetched here: it is tried again.
    pub(crate) fn refetch_failed<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        name: Name,
        now: Time,
    ) -> bool {
        let is_it = |one: &mut Refetch| one.inward.name == name;
        let Some(mut refetch) = self.chapter_scrub.refetch.take_if(is_it) else {
            return false;
        };
        context.metrics.maintenance.archive_failures += 1;
        refetch.tries += 1;
        self.begin_refetch_anew(context, &mut refetch, now);
        self.chapter_scrub.refetch = Some(refetch);
        true
    }
}
