//! Examines the files of old history that are suspected to be lost, and repairs the object store where
//! that is possible.
//!
//! ```text
//! the store has it ──────────────────────────────────────► no flaw
//! a disk or the previous store has it ──► upload it again ─► no flaw
//! it is an index ──► make it again from the chapters ──────┘
//! otherwise ──► report the lost rows, and look again later
//! ```
//!
//! Followers repair too. They need not wait for the leader to check the store. Every replica has
//! the same files, and a volume is repaired only if the store is known to hold it for this
//! replica's history.

#![expect(
    clippy::result_large_err,
    reason = "each finding follows a read of a file, which costs far more than its copy"
)]

use core::convert::Infallible;
use std::collections::BTreeMap;
use std::sync::Arc;

use super::files::{Lack, find_file};
use super::{RETRY_NS, Restart, State, Tasks};
use crate::lost_rows::LostRows;
use crate::volumes::head::{Head, Summary};
use crate::volumes::losses::Losses;
use crate::volumes::names::{CHILDREN, HEIGHTS, Table, Volume};
use crate::volumes::pages::Check;

/// The maximum number of suspect files that a replica tracks. The scrub finds further ones once
/// these are resolved.
const FLAWS_MAX: usize = 1_024;

/// The longest time in nanoseconds between two examinations of a suspect file.
const PAUSE_NS_MAX: u64 = 30_000_000_000;

/// The nanoseconds for which the result of an examination is recent enough to be reported to an
/// operator.
const FRESH_NS: u64 = 2_000_000_000;

/// The result of the last examination of a file.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Finding {
    Unexamined,
    /// A source did not answer.
    Unreachable,
    /// The object store lacks the file, and uploading it failed or is not allowed.
    Unrepaired,
    /// No source has the file with this number. It is the examined file, or one that is needed to rebuild it.
    ///
    /// The lost rows are `None` if the file is a table of a volume above height 1, because lost rows are reported for a
    /// lower volume.
    Lost(u64, Option<LostRows>),
}

struct Flaw {
    finding: Finding,
    /// The time of the next examination, and the pause after that.
    due: u64,
    pause: u64,
    /// True while an operator waits for the next examination.
    is_awaited: bool,
}

/// The files that are suspected or known to be lost, by number.
#[derive(Default)]
pub(super) struct Flaws {
    files: BTreeMap<u64, Flaw>,
    /// The rows that the examinations have found to be lost.
    losses: Losses,
    /// The end time of the last examination for which an operator waited.
    refreshed_at: Option<u64>,
}

impl Flaws {
    pub(super) fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    pub(super) fn is_full(&self) -> bool {
        self.files.len() >= FLAWS_MAX
    }

    fn count(&self, finding: Finding) -> usize {
        let flaws = self.files.values();
        flaws.filter(|flaw| flaw.finding == finding).count()
    }

    pub(super) fn are_examined(&self) -> bool {
        self.count(Finding::Unexamined) == 0
    }

    pub(super) fn are_awaited(&self) -> bool {
        self.files.values().any(|flaw| flaw.is_awaited)
    }

    /// Schedules all suspect files for another examination, unless an examination has just ended. A
    /// file may have reappeared, and an operator must then not accept its loss.
    pub(super) fn refresh(&mut self, now: u64) {
        if !self.are_awaited() && self.refreshed_at.is_none_or(|at| now > at + FRESH_NS) {
            for flaw in self.files.values_mut() {
                (flaw.due, flaw.is_awaited) = (0, true);
            }
        }
    }

    pub(super) fn has_unreachable(&self) -> bool {
        self.count(Finding::Unreachable) > 0
    }

    pub(super) fn unrepaired(&self) -> u64 {
        self.count(Finding::Unrepaired) as u64
    }

    pub(super) const fn losses(&self) -> &Losses {
        &self.losses
    }

    /// Returns the lowest number among the files that no source has. If any chapter is lost, that file is a chapter.
    pub(super) fn lost_file(&self) -> Option<u64> {
        let lost = self.files.values().filter_map(|flaw| match flaw.finding {
            Finding::Lost(file, _) => Some(file),
            _ => None,
        });
        lost.min()
    }

    fn due(&self, now: u64) -> Option<u64> {
        let (file, flaw) = self.files.iter().min_by_key(|(_, flaw)| flaw.due)?;
        (flaw.due <= now).then_some(*file)
    }

    fn examined(&mut self, file: u64, result: Result<(), Finding>, now: u64) {
        let Some(Flaw {
            finding: before,
            pause,
            is_awaited,
            ..
        }) = self.files.remove(&file)
        else {
            return;
        };
        if is_awaited {
            self.refreshed_at = Some(now);
        }
        if let Err(finding) = result {
            let (due, pause) = (now + pause, (2 * pause).min(PAUSE_NS_MAX));
            self.files.insert(
                file,
                Flaw {
                    finding,
                    due,
                    pause,
                    is_awaited: false,
                },
            );
        }
        if result != Err(before) {
            let mut records =
                Vec::from_iter(self.files.values().filter_map(|flaw| match flaw.finding {
                    Finding::Lost(_, record) => record,
                    _ => None,
                }));
            // Sort the largest ranges of lost rows first, so that they replace the smaller ranges
            // within them.
            records.sort_by_key(|record| core::cmp::Reverse(record.end.get() - record.first.get()));
            self.losses = Losses::default();
            records
                .into_iter()
                .for_each(|record| _ = self.losses.add(record, u64::MAX));
        }
    }
}

impl State {
    fn is_stored(&self, volume: Volume) -> bool {
        volume.ordinal < self.stored.unwrap_or_default()[volume.height]
    }

    /// Returns the volume whose head describes a file, or `None` if that volume is unverified or
    /// the file's loss was accepted.
    fn owner_of(&self, file: u64) -> Option<Volume> {
        let own = self.volume_of(file)?;
        let is_given_up = own.height == 0 && self.losses.end_around(own.ordinal).is_some();
        let volume = own.ancestor(own.height.max(1));
        (self.is_trusted(volume) && !self.has_gap(volume) && !is_given_up).then_some(volume)
    }

    /// Queues a file for examination, unless it is already tracked as suspect.
    pub(super) fn suspect(&mut self, file: u64) {
        if !self.flaws.is_full() && self.owner_of(file).is_some() {
            self.flaws.files.entry(file).or_insert(Flaw {
                finding: Finding::Unexamined,
                due: 0,
                pause: RETRY_NS,
                is_awaited: false,
            });
        }
    }

    /// Acts as [`Self::suspect`] if the store ought to have the file.
    pub(super) fn suspect_if_stored(&mut self, file: u64) {
        if self
            .owner_of(file)
            .is_some_and(|volume| self.is_stored(volume))
        {
            self.suspect(file);
        }
    }
}

impl Tasks {
    pub(super) async fn repair_store(&self) -> Result<Infallible, Restart> {
        loop {
            let file = self
                .until(|state| state.flaws.due(state.conditions.now))
                .await;
            let result = match self.look(|state| state.owner_of(file)) {
                Some(volume) => self.examine(volume, file).await,
                None => Ok(()),
            };
            self.change(|state| state.flaws.examined(file, result, state.conditions.now));
        }
    }

    async fn examine(&self, volume: Volume, file: u64) -> Result<(), Finding> {
        let head = self.reach_head(volume).await?;
        let Some((part, check)) = find_file(&head, file) else {
            return Ok(());
        };
        if !self.look(|state| state.is_stored(volume)) {
            return self.content(&head, file, check.as_ref()).await.map(drop);
        }
        match self.verify_stored(&head, file, check.as_ref()).await {
            Ok(_) => {}
            Err(Lack::Failed) => return Err(Finding::Unreachable),
            Err(Lack::Lost(_)) => {
                let pieces = self.content(&head, file, check.as_ref()).await?;
                let may_repair = self.look(|state| state.conditions.may_repair);
                if !may_repair || self.store(file, pieces).await.is_err() {
                    return Err(Finding::Unrepaired);
                }
                self.change(|state| state.files_repaired += 1);
            }
        }
        if self.look(|state| state.is_evicted(volume, part)) {
            _ = self.remove_file(&head, file, check).await;
        }
        Ok(())
    }

    /// Descends from the top-level volume to this one, and returns its head. If a volume on that
    /// path is lost, the error reports the highest such volume.
    async fn reach_head(&self, volume: Volume) -> Result<Arc<Head>, Finding> {
        let mut parent: Option<Arc<Head>> = None;
        for next in (volume.height..=HEIGHTS)
            .rev()
            .map(|height| volume.ancestor(height))
        {
            let Some(above) = &parent else {
                let is_next = |root: &&Arc<Head>| root.volume == next;
                parent = self.look(|state| state.roots.iter().find(is_next).cloned());
                continue;
            };
            let summary = above.children[next.ordinal as usize % CHILDREN];
            match self.head_or_rebuild(next, Some(summary.seal.get())).await {
                Ok(head) => parent = Some(head),
                Err(Lack::Lost(file)) => return Err(self.gap(next, &summary, file).await),
                Err(Lack::Failed) => return Err(Finding::Unreachable),
            }
        }
        parent.ok_or(Finding::Unreachable)
    }

    /// Returns the finding that a whole volume is lost, because no source has `file`.
    async fn gap(&self, volume: Volume, summary: &Summary, file: u64) -> Finding {
        let Ok(before) = self.summary_before(volume).await else {
            return Finding::Unreachable;
        };
        let before = before.map_or(0, |before| before.timestamp_last.get());
        Finding::Lost(file, Some(LostRows::of_volume(volume, summary, before)))
    }

    /// Returns a file of a volume from any source. If no source has the file, the error says which rows are lost.
    async fn content(
        &self,
        head: &Arc<Head>,
        file: u64,
        check: Option<&Check>,
    ) -> Result<Vec<Vec<u8>>, Finding> {
        let (volume, Some(check)) = (head.volume, check) else {
            return Ok(vec![head.encode()]);
        };
        let lost = match self.load_or_rebuild(volume, file, check).await {
            Ok(pieces) => return Ok(pieces),
            Err(Lack::Failed) => return Err(Finding::Unreachable),
            Err(Lack::Lost(lost)) => lost,
        };
        Err(match check {
            Check::Chapter(_, child) => {
                // Check the volume's tables too, because they cannot be rebuilt without this
                // chapter.
                let tables = [Table::Ids, Table::Fields].map(|table| volume.piece_file(table, 0));
                self.change(|state| tables.into_iter().for_each(|table| state.suspect(table)));
                Finding::Lost(lost, Some(lost_chapter(head, *child)))
            }
            Check::Table(_) if volume.height == 1 => self.gap(volume, &head.summary, lost).await,
            Check::Table(_) => Finding::Lost(lost, None),
        })
    }
}

fn lost_chapter(head: &Head, child: usize) -> LostRows {
    let (footer, chapter) = (
        &head.chapters[child].footer,
        head.volume.child(child).ordinal,
    );
    LostRows {
        first: chapter.into(),
        end: (chapter + 1).into(),
        timestamp_first: footer.timestamp_first,
        timestamp_last: footer.timestamp_last,
        id_min: footer.id_min,
        id_max: footer.id_max,
        ..LostRows::default()
    }
}
