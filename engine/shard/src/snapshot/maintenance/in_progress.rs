//! Begins a snapshot or a chapter (an immutable file with a finished part of the state), and produces
//! its pieces.

use super::{Content, InProgress};
use crate::group::chapter_list::ChapterList;
use crate::group::manifest::{FileId, Manifest, chapter_name, snapshot_name};
use crate::group::replica::Replica;
use crate::limits;
use machine::ids::{EntryId, Time};
use machine::state_machine::ChapterWork;
use raft::config::Damage;
use std::collections::BTreeSet;
use std::sync::{Arc, OnceLock};
use wal::archive::{Archive, Maker, Name, Place};
use xxhash_rust::xxh3::Xxh3;

impl InProgress {
    pub(super) fn new(slot: u32, name: Name, what: Content) -> Self {
        Self {
            slot,
            name,
            what,
            hasher: Xxh3::new(),
            length: 0,
            refused: None,
            has_pieces: false,
            has_begun: false,
            is_whole: false,
            is_ahead: false,
            made: None,
        }
    }

    pub(super) fn of_manifest(slot: u32, manifest: Manifest) -> Self {
        let (name, (bytes, digest)) = (manifest.name(), manifest.encode());
        Self::new(
            slot,
            name,
            Content::Manifest {
                manifest,
                digest,
                bytes,
            },
        )
    }

    /// Returns the piece to offer to the archive next, and whether it is the last.
    ///
    /// If the group is in `amid_chapter` before this attempt has begun, an earlier attempt was interrupted. The call
    /// then discards one piece of that earlier attempt and returns `None`.
    pub(super) fn next_piece(
        &mut self,
        replica: &mut Replica,
        amid_chapter: &mut BTreeSet<u32>,
        now: &dyn Fn() -> Time,
    ) -> Option<(Vec<u8>, bool)> {
        if self.refused.is_some() {
            return self.refused.take();
        }
        let mut piece = Vec::with_capacity(limits::SNAPSHOT_PIECE_BYTES);
        let machine = &mut replica.machine;
        let is_last = match &self.what {
            Content::Chapter(_) => {
                let is_last = machine.next_chapter_piece(limits::SNAPSHOT_PIECE_BYTES, &mut piece);
                let was_amid = match is_last {
                    true => amid_chapter.remove(&self.slot),
                    false => !amid_chapter.insert(self.slot),
                };
                if was_amid && !self.has_pieces {
                    return None;
                }
                is_last
            }
            Content::Snapshot { .. } => {
                let began = now();
                let is_last = machine.next_snapshot_piece(limits::SNAPSHOT_PIECE_BYTES, &mut piece);
                replica.replay.snapshot_ns += now().since(began);
                is_last
            }
            Content::Inheritance(..) => unreachable!("an offer has no pieces"),
            Content::Manifest { bytes, .. } => {
                let from = usize::try_from(self.length).expect("it is in memory");
                let end = bytes.len().min(from + limits::SNAPSHOT_PIECE_BYTES);
                piece.extend_from_slice(&bytes[from..end]);
                end == bytes.len()
            }
        };
        assert!(
            piece.len() <= wal::archive::PIECE_BYTES_MAX,
            "a machine keeps to about the budget that it is given"
        );
        self.hasher.update(&piece);
        self.length += piece.len() as u64;
        self.has_pieces = true;
        Some((piece, is_last))
    }

    /// Offers a piece to the archive. Pieces of a snapshot are written at low priority.
    pub(super) fn write(
        &self,
        archive: &mut dyn Archive,
        piece: Vec<u8>,
        position: Place,
        now: Time,
    ) -> Result<(), Vec<u8>> {
        match self.what {
            Content::Snapshot { .. } => archive.write_at_leisure(now.0, self.name, piece, position),
            _ => archive.write(now.0, self.name, piece, position),
        }
    }

    /// Returns false while the file's last piece is still to come.
    pub(super) fn is_produced(&self) -> bool {
        self.made
            .as_ref()
            .map_or(self.is_whole, |made| made.get().is_some())
    }

    pub(super) fn file(&self) -> FileId {
        match &self.made {
            None => file_id(self.length, &self.hasher),
            Some(made) => *made.get().expect("it is told before the file ends"),
        }
    }
}

fn file_id(length: u64, hasher: &Xxh3) -> FileId {
    FileId {
        length,
        hash: hasher.digest128(),
    }
}

/// Returns the closure that produces a chapter on the archive's thread. The closure stores the file's length and hash
/// in `made`.
pub(super) fn maker(mut work: Box<dyn ChapterWork>, made: Arc<OnceLock<FileId>>) -> Maker {
    let (mut hasher, mut length) = (Xxh3::new(), 0);
    Box::new(move |piece| {
        let is_last = work.next_piece(limits::CHAPTER_PIECE_BYTES, piece);
        assert!(
            piece.len() <= wal::archive::PIECE_BYTES_MAX,
            "a machine keeps to about the budget that it is given"
        );
        hasher.update(piece);
        length += piece.len() as u64;
        if is_last {
            made.get_or_init(|| file_id(length, &hasher));
        }
        is_last
    })
}

/// Begins the group's next chapter, skipping the `handed` chapters that the archive's thread is
/// already writing. Returns `None` if no chapter is due or the replica cannot write one.
pub(super) fn begin_chapter(slot: u32, replica: &Replica, handed: u64) -> Option<InProgress> {
    // A damaged replica writes chapters too, or it would run out of memory before it has caught up.
    if replica.is_void || replica.files.is_fetching {
        return None;
    }
    let number = replica.machine.due_chapter()?;
    assert_eq!(
        number,
        replica.files.chapters.end(),
        "chapters come in order"
    );
    let number = number + handed;
    let name = chapter_name(replica.group.0, number);
    let mut making = InProgress::new(slot, name, Content::Chapter(number));
    making.is_ahead = handed > 0;
    Some(making)
}

/// Begins a snapshot at the applied index, unless one already exists there or the replica cannot
/// take one. `recorded` is a durable snapshot whose hard state is still being written.
pub(super) fn begin_snapshot(
    slot: u32,
    replica: &mut Replica,
    recorded: Option<&Manifest>,
) -> Option<InProgress> {
    match replica.heir() {
        Some(_) if replica.raft.is_unconfirmed() => return None,
        Some(heir) if replica.raft.damage() == Damage::Votes => {
            return Some(InProgress::handing_down(slot, replica, heir, None));
        }
        _ => {}
    }
    let index = replica.applied;
    let known = recorded.or(replica.files.manifest.as_ref());
    // Take no snapshot at index 0, even if records of votes have filled the log, because a manifest
    // cannot describe the state before the first entry.
    let is_news = known.map_or(0, |manifest| manifest.last.index.0) < index.0;
    let is_refilled = replica.raft.is_refilled() && !replica.is_void;
    if !(replica.is_sound() || is_refilled) || replica.files.is_fetching || !is_news {
        return None;
    }
    let term = replica.raft.term_at(index)?;
    if !replica.machine.begin_snapshot() {
        replica.files.is_plain = true;
        return None;
    }
    replica.count_from_snapshot();
    let first_chapter = replica
        .machine
        .old_history()
        .map_or(0, |old| old.first_chapter());
    let what = Content::Snapshot {
        last: EntryId { term, index },
        membership: replica.raft.membership_at(index).clone(),
        digest: replica.machine.digest(),
        chapters: first_chapter..replica.files.chapters.end(),
    };
    let name = snapshot_name(replica.group.0, index);
    Some(InProgress::new(slot, name, what))
}
