//! The chapter scrub. It rereads a running node's chapters (immutable files of state) from the disk, and starts a
//! [repair](super::chapter_repair) if one is corrupt.
//!
//! - The state machine reads verified copies, so a corrupt file changes no answer. But the next start,
//!   the peers and the backup need the file.
//! - The scrub reads piece by piece on the file archive's thread, at the same rate as the log's scrub. Turning off the
//!   log's scrub turns the chapter scrub off too.
//! - A corrupt chapter is reported as a problem until it is repaired or found intact.
//! - One chapter is read and one is repaired at a time.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use foundation::token_bucket::TokenBucket;
use machine::ids::Time;
use net::fetch::{PartHead, PartStatus};
use wal::archive::{ArchiveError, Contents, Name};
use xxhash_rust::xxh3::Xxh3;

use crate::context::{Context, Interfaces};
use crate::group::chapter_list::ChapterList;
use crate::group::fault::{Fault, FaultKind};
use crate::group::group_files::Lent;
use crate::group::manifest::{FileId, chapter_name};
use crate::limits;
use crate::log_archive::offload::Offloading;
use crate::metrics::Metrics;
use crate::mutants::{Mutant, is_planted};
use crate::snapshot::Snapshots;
use crate::snapshot::chapter_repair::ChapterRepair;

/// The token of the scrub's reads from the archive. The tokens of reads for peers count up from 0.
pub(crate) const TOKEN: u64 = 1 << 59;

/// The progress of one shard's chapter scrub.
pub(crate) struct ChapterScrub {
    bucket: Option<TokenBucket>,
    slot: u32,
    chapter: usize,
    /// The chapter's length and hash when its first piece was requested.
    file: Option<FileId>,
    offset: u64,
    hasher: Xxh3,
    is_requested: bool,
    pub(super) repair: Option<ChapterRepair>,
    /// The chapters whose files are corrupt, each with the time at which that was found.
    pub(crate) damaged: BTreeMap<Name, Time>,
}

impl ChapterScrub {
    /// Creates a scrub that reads `bytes_per_second`. A rate of 0 turns it off.
    pub(crate) fn new(bytes_per_second: u64, now: Time) -> Self {
        Self {
            bucket: (bytes_per_second > 0).then(|| TokenBucket::of_bytes(bytes_per_second, now.0)),
            slot: 0,
            chapter: 0,
            file: None,
            offset: 0,
            hasher: Xxh3::new(),
            is_requested: false,
            repair: None,
            damaged: BTreeMap::new(),
        }
    }

    pub(crate) const fn is_idle(&self) -> bool {
        !self.is_requested && self.repair.is_none()
    }

    /// Stops reporting a chapter, because its file is intact or no longer listed.
    pub(super) fn forget(&mut self, name: Name, metrics: &mut Metrics) {
        self.damaged.remove(&name);
        metrics.faults.retain(|fault| fault.name != name);
    }

    /// Moves the scrub to the first byte of a chapter.
    fn turn_to(&mut self, slot: u32, chapter: usize) {
        (self.slot, self.chapter) = (slot, chapter);
        (self.file, self.offset) = (None, 0);
        self.hasher.reset();
    }
}

fn name_of<I: Interfaces>(context: &Context<'_, I>, slot: u32, chapter: usize) -> Name {
    chapter_name(context.groups[slot].group.0, chapter as u64)
}

impl Snapshots {
    /// Continues reading and repairing chapters.
    pub(crate) fn scrub_chapters<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        offloading: &mut Offloading,
        now: Time,
    ) {
        (self.chapter_scrub.repair)
            .take_if(|repair| !repair.step(context, &mut self.old, offloading, now));
        if self.chapter_scrub.is_requested || self.chapter_scrub.bucket.is_none() {
            return;
        }
        let Some(file) = self.next_chapter(context) else {
            return;
        };
        let chapter_scrub = &mut self.chapter_scrub;
        let left = file.length - chapter_scrub.offset;
        let bytes = left.min(limits::FETCH_PIECE_BYTES as u64);
        let bucket = chapter_scrub.bucket.as_mut().expect("just seen");
        if bucket.take(bytes, now.0).is_err() {
            return;
        }
        let name = name_of(context, self.chapter_scrub.slot, self.chapter_scrub.chapter);
        let bytes = usize::try_from(bytes).expect("a piece is small");
        let offset = self.chapter_scrub.offset;
        self.chapter_scrub.is_requested =
            context.io.archive.read(now.0, name, offset, bytes, TOKEN);
    }

    /// Returns the chapter that is being scrubbed, moving on to the next group if necessary.
    /// Returns `None` if no group has a chapter to scrub.
    fn next_chapter<I: Interfaces>(&mut self, context: &mut Context<'_, I>) -> Option<FileId> {
        for _ in 0..=context.groups.replicas.len() + 1 {
            let chapter_scrub = &mut self.chapter_scrub;
            let replica = context.groups.replicas.get(chapter_scrub.slot as usize);
            let is_steady = |replica: &&crate::group::replica::Replica| {
                !replica.is_void && !replica.files.is_fetching
            };
            let chapters = replica.filter(is_steady).map(|one| &one.files.chapters);
            let first = chapters.map_or(0, |chapters| chapters.listed().0 as usize);
            if chapter_scrub.chapter < first {
                chapter_scrub.turn_to(chapter_scrub.slot, first);
            }
            let file = chapters.and_then(|chapters| chapters.chapter(chapter_scrub.chapter as u64));
            let Some(file) = file.filter(|file| file.length > 0) else {
                let next = chapter_scrub.slot + 1;
                let is_end = next as usize >= context.groups.replicas.len();
                chapter_scrub.turn_to(if is_end { 0 } else { next }, 0);
                continue;
            };
            let is_replaced = |repair: &ChapterRepair| {
                (repair.slot, repair.inward.name.number)
                    == (chapter_scrub.slot, chapter_scrub.chapter as u64)
            };
            if chapter_scrub.repair.as_ref().is_some_and(is_replaced) {
                // Skip a chapter that is being replaced. The scrub could otherwise hash pieces of
                // both files, and report the intact replacement as corrupt.
                chapter_scrub.turn_to(chapter_scrub.slot, chapter_scrub.chapter + 1);
                continue;
            }
            if chapter_scrub.file.is_some_and(|before| before != file) {
                // An installed snapshot has replaced the chapter meanwhile, so begin it again.
                chapter_scrub.turn_to(chapter_scrub.slot, chapter_scrub.chapter);
            }
            chapter_scrub.file = Some(file);
            return Some(file);
        }
        None
    }

    /// Handles the result of reading one piece of a chapter, and verifies the chapter's hash after
    /// the last piece.
    pub(crate) fn have_scrubbed<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        piece: Result<Bytes, ArchiveError>,
        now: Time,
    ) {
        let chapter_scrub = &mut self.chapter_scrub;
        chapter_scrub.is_requested = false;
        let (slot, chapter) = (chapter_scrub.slot, chapter_scrub.chapter);
        let Some(file) = chapter_scrub.file else {
            return;
        };
        let replica = &context.groups[slot];
        if replica.files.chapters.chapter(chapter as u64) != Some(file) {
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
                let name = name_of(context, slot, chapter);
                if self.maintenance.shortages.note(name, error, false, now) {
                    // The process lacked a resource, so the chapter may be intact. The next pass
                    // reads it again.
                    return self.chapter_scrub.turn_to(slot, chapter + 1);
                }
                false
            }
        };
        self.chapter_scrub.turn_to(slot, chapter + 1);
        context.metrics.maintenance.chapters_scrubbed += 1;
        let name = name_of(context, slot, chapter);
        // The next pass must read the disk, and not the page cache.
        context.io.archive.cool(now.0, name);
        match found {
            true => self.chapter_scrub.forget(name, context.metrics),
            false => self.chapter_corrupted(context, slot, name, file, now),
        }
    }

    /// Reports a corrupt chapter, and begins to repair it unless another one is being repaired.
    fn chapter_corrupted<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        name: Name,
        file: FileId,
        now: Time,
    ) {
        context.metrics.maintenance.chapters_corrupt += 1;
        self.chapter_scrub.damaged.entry(name).or_insert(now);
        let mut faults = context.metrics.faults.iter();
        let is_reported = faults.any(|fault| fault.name == name);
        if !is_reported && context.metrics.faults.len() < limits::DAMAGE_TOLD_MAX {
            let why = FaultKind::Hash;
            context.metrics.faults.push(Fault { name, why });
        }
        if self.chapter_scrub.repair.is_none() && !is_planted(Mutant::ChapterUnrepaired) {
            self.chapter_scrub.repair = Some(ChapterRepair::new(context, slot, name, file, now));
        }
    }

    /// Handles a piece of a replacement chapter from a peer. Returns false if the repair has no
    /// request with the reply's id.
    pub(crate) fn chapter_part_came<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        head: &PartHead,
        bulk: &Bytes,
        now: Time,
    ) -> bool {
        let answer = (head.status == PartStatus::Ok).then_some(bulk);
        let repair = self.chapter_scrub.repair.as_mut();
        let is_awaited = repair.is_some_and(|repair| repair.answer(head.id, answer, now));
        if is_awaited {
            context.metrics.maintenance.fetched_bytes += bulk.len() as u64;
        }
        is_awaited
    }

    /// Handles a file that has become durable. If it is the repaired chapter, passes it to the state
    /// machine and returns true.
    pub(crate) fn repaired<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        name: Name,
        contents: &Contents,
    ) -> bool {
        let is_it = |one: &mut ChapterRepair| one.inward.name == name && one.inward.is_whole;
        let Some(repair) = self.chapter_scrub.repair.take_if(is_it) else {
            return false;
        };
        // The state machine may refuse the new copy. It then either no longer needs the chapter, or keeps its own
        // verified copy.
        let lent = Arc::new(Lent(contents.clone()));
        let machine = &mut context.groups[repair.slot].machine;
        let _ = machine.replace_chapter(name.number, lent);
        context.metrics.maintenance.chapters_repaired += 1;
        self.chapter_scrub.forget(name, context.metrics);
        true
    }

    /// Handles a file that could not be written. If it is the chapter under repair, returns true. The next pass of the
    /// scrub then tries again.
    pub(crate) fn repair_failed(&mut self, metrics: &mut Metrics, name: Name) -> bool {
        let is_it = |one: &mut ChapterRepair| one.inward.name == name;
        let has_failed = self.chapter_scrub.repair.take_if(is_it).is_some();
        metrics.maintenance.archive_failures += u64::from(has_failed);
        has_failed
    }
}
