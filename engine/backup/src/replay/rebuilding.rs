//! Rebuilds a lost chapter (a file of past transfers) in the local file archive, by replaying the
//! stored log from the newest base snapshot before the chapter.
//!
//! - A chapter depends only on the log, so the result has the bytes of the lost file.
//! - It needs only the log from that base to the chapter's last row. It needs no restore point.
//! - The replay's state is kept between calls, so that several consecutive lost chapters cost one pass over the log.

use std::collections::BTreeSet;
use std::ops::Range;

use cold::offload::Policy;
use journal::inventory::{Link, Position, VolumeHead};
use machine::old_history::PEER_READ_BYTES;
use shard::group::chapter_list::ChapterList;
use shard::group::manifest::chapter_name;
use wal::archive::Contents;

use super::{Files, Replay, ReplayError, remove_all_but};
use crate::catalog::group::{ChapterRoute, GroupObjects};
use crate::error::ObjectError;
use crate::name;
use crate::old_history::{self, PartReader};
use crate::runner::Store;

/// The number of chapters after which a rebuilder with an archive of its own deletes the older ones.
const CHAPTERS_KEPT: u64 = 256;

/// A replay that rebuilds one group's lost chapters from one store.
pub struct Rebuilder {
    replay: Replay,
    /// The cluster whose stored snapshots the replay may start from. `None` allows any cluster, for a caller that
    /// verifies the chapters itself.
    cluster: Option<u64>,
    /// The time after which the stored log diverges from the history to which the chapters belong.
    until: u64,
    has_own_archive: bool,
    route: Option<ChapterRoute>,
    /// The objects that turned out to be unusable.
    lost: BTreeSet<String>,
    /// The last failure to rebuild a chapter, with the range of chapters that need the same part of the
    /// log.
    failed: Option<(Range<u64>, ReplayError)>,
}

impl Rebuilder {
    /// Prepares to replay the log that `cluster` has stored, up to the time `until`. The archive must
    /// be used for nothing else, because the rebuilder empties it.
    #[must_use]
    pub const fn new((group, groups): (u64, u64), cluster: u64, until: u64) -> Self {
        Self {
            replay: Replay::new(group, groups),
            cluster: Some(cluster),
            until,
            has_own_archive: true,
            route: None,
            failed: None,
            lost: BTreeSet::new(),
        }
    }

    /// Prepares to rebuild chapters that `replay` has already passed, in that replay's archive.
    pub(super) const fn beside(replay: &Replay) -> Self {
        Self {
            replay: Replay::new(replay.group, replay.groups),
            cluster: None,
            until: u64::MAX,
            has_own_archive: false,
            route: None,
            failed: None,
            lost: BTreeSet::new(),
        }
    }

    /// Rebuilds the chapter with this number in the archive, and returns it.
    ///
    /// # Errors
    /// Fails with `Gap` or with a lost object if the store lacks the snapshot or the log that the chapter needs. Also
    /// fails if the store or the archive fails.
    pub async fn chapter(
        &mut self,
        files: &mut Files<'_>,
        number: u64,
    ) -> Result<Contents, ReplayError> {
        if let Some((_, error)) = self.failed.as_ref().filter(|it| it.0.contains(&number)) {
            return Err(error.clone());
        }
        let mut first_loss = None;
        while self.replay.chapters.chapter(number).is_none() {
            let Err(error) = self.approach(files, number).await else {
                continue;
            };
            match error {
                ReplayError::Object(cause)
                    if cause.is_permanent() && self.lost.insert(cause.object().to_owned()) =>
                {
                    self.route = None;
                    first_loss = first_loss.or(Some(cause.into()));
                }
                ReplayError::Gap { .. } => {
                    let end = self.route.as_ref().map_or(number, |it| it.chapters.end);
                    let error = first_loss.unwrap_or(error);
                    self.failed = Some((number..end, error.clone()));
                    return Err(error);
                }
                _ => return Err(error),
            }
        }
        let name = chapter_name(self.replay.group, number);
        Ok(files.archive.open_now(name)?)
    }

    /// Replays the log up to the chapter, or as far as the archive has room.
    async fn approach(&mut self, files: &mut Files<'_>, number: u64) -> Result<(), ReplayError> {
        let replay = &mut self.replay;
        let route = match self.route.take() {
            Some(route) if route.chapters.contains(&number) => route,
            _ => {
                let mut objects = GroupObjects::new(files.store, &self.lost, replay.group);
                (objects.route_to_chapter(self.cluster, self.until, number)).await?
            }
        };
        let route = &self.route.insert(route).route;
        let (root, base) = route.root(replay.group);
        // A group has a higher number than the groups from which it was split off, so pairs of a group
        // and a log index sort in the order in which the replay reaches them.
        let is_behind = (replay.ancestor, replay.applied)
            < (root, base.base.map_or(0, |base| base.index))
            || replay.applied == 0 && root != replay.ancestor;
        if is_behind || replay.chapters.end() > number {
            if self.has_own_archive {
                *replay = Replay::new(replay.group, replay.groups);
                remove_all_but(files.archive, &[])?;
            }
            replay.load_base(files, route).await?;
        }
        replay.load_saved(files)?;
        let last = match self.has_own_archive {
            true => number.min(replay.chapters.end() + CHAPTERS_KEPT),
            false => number,
        };
        replay.last_chapter = last;
        replay.write_chapters(files).await?;
        if replay.chapters.end() <= last {
            replay.pass_splits(files, route).await?;
        }
        replay.time = self.until;
        if replay.chapters.end() <= last {
            replay.apply_log(files, route, false).await?;
        }
        match replay.chapters.end() {
            end if end <= last => Err(replay.gap()),
            end if end <= number => self.shed(files).await,
            _ => Ok(()),
        }
    }

    /// Deletes the chapters that have become old history. The state is loaded again, because a deleted
    /// file keeps its disk space while it is mapped.
    async fn shed(&mut self, files: &mut Files<'_>) -> Result<(), ReplayError> {
        let first = self.replay.chapters.listed().0;
        let saved = self.replay.reload(files).await?;
        for number in first..saved.chapters.listed().0 {
            let name = chapter_name(saved.group, number);
            files.archive.evict(files.store.now(), name);
        }
        Ok(remove_all_but(files.archive, &[saved])?)
    }

    /// Moves the chapters with a number below `first` to the archive's old history.
    pub(super) fn retire_before(
        &self,
        files: &mut Files<'_>,
        first: u64,
    ) -> Result<(), ReplayError> {
        let Replay {
            group, chapters, ..
        } = &self.replay;
        let mut numbers = chapters.listed().0..chapters.end().min(first);
        Ok(
            numbers
                .try_for_each(|number| files.archive.retire_now(chapter_name(*group, number)))?,
        )
    }
}

/// Uploads a rebuilt chapter, unless the stored index (volume) that covers it describes a different
/// chapter.
///
/// # Errors
/// Fails with `Damaged` if the chapter belongs to a different history than the store's. Also fails if
/// the store fails.
pub async fn store_chapter(
    store: &Store,
    (group, number): (u64, u64),
    chapter: &[u8],
    policy: Policy,
) -> Result<(), ObjectError> {
    let link = Link::at_end_of(chapter);
    if let Some((link, volume)) = link.and_then(|link| Some((link, link.volume?))) {
        let (position, reader) = (Position::new(1, volume), PartReader::new(store.clone()));
        let head = match (reader.read((group, position.head_file()), 0, PEER_READ_BYTES)).await {
            Err(error) if error.is_permanent() => None,
            bytes => VolumeHead::parse(position, &bytes?),
        };
        if head.is_some_and(|head| head.chapters().all(|one| one != (number, link.checksum))) {
            let cause = "the stored log gives another chapter than its volume had";
            let name = name::history_block(group, number, 0, 0);
            return Err(ObjectError::damaged(&name, cause));
        }
    }
    old_history::put(store, (group, number), chapter, policy).await
}
