//! An object of the backup as the scrub sees it. The scrub reads the object, and checks whether anything still needs
//! it.

use cold::manifest::Manifest;
use cold::name::{Segment, edits_of};
use cold::store::StoreError;

use super::SECOND;
use crate::error::ObjectError;
use crate::moment::StoredMoment;
use crate::name::{Owner, StateName};
use crate::runner::Store;
use crate::state::{self, Block, StoredState};

/// The number of failed reads, each with its own retries, after which an object counts as lost.
const FAILURES_MAX: u32 = 3;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Object {
    /// The restore point of this time.
    RestorePoint(u64),
    /// The edits and pages of a group's manifest that lead to the segment with this index.
    Manifest {
        group: u64,
        index: u64,
    },
    Segment(Segment),
    /// The top-level object of a stored snapshot, which lists the snapshot's blocks.
    State(StateName),
    /// A block of a stored snapshot's file or of one of its chapters.
    Block(StateName, Owner, Block),
}

impl Object {
    /// Returns the stored snapshot's own object and then its blocks, if it can be read.
    pub(super) async fn of_state(store: &Store, state: StateName) -> Vec<Self> {
        // The caller meets the error again when it checks the first object.
        let stored = StoredState::get(store, state).await.ok();
        let blocks = stored.iter().flat_map(|stored| stored.archive().blocks());
        let blocks = blocks.map(|(owner, block)| Self::Block(state, owner, block));
        [Self::State(state)].into_iter().chain(blocks).collect()
    }

    /// Returns the bytes that a check reads, or 0 for the kinds of objects that are always small.
    pub(super) const fn bytes(self) -> u64 {
        match self {
            Self::Segment(segment) => segment.bytes,
            Self::Block(.., block) => block.stored_bytes as u64,
            Self::RestorePoint(_) | Self::Manifest { .. } | Self::State(_) => 0,
        }
    }

    /// Reads the whole object, and returns its defect if it is lost although it is needed. An object that
    /// cannot be decrypted has no defect.
    pub(super) async fn defect(self, store: &Store) -> Result<Option<ObjectError>, ObjectError> {
        self.judge(store, self.read(store).await).await
    }

    async fn judge(
        self,
        store: &Store,
        outcome: Result<(), ObjectError>,
    ) -> Result<Option<ObjectError>, ObjectError> {
        match outcome {
            Err(error) if error.is_loss() => {
                Ok(self.is_needed(store, &error).await?.then_some(error))
            }
            Err(error) if !error.is_of_keys() => Err(error),
            _ => Ok(None),
        }
    }

    /// Like [`Self::defect`], but stricter.
    ///
    /// An object also counts as lost if its key is lost, or if reads of it keep failing while the store serves the
    /// restore point with the time `witness`. Older objects are not checked this strictly, because their keys may have
    /// been destroyed on purpose, or a bucket's rules may have moved them to an archive.
    pub(super) async fn strict_defect(
        self,
        store: &Store,
        witness: Option<u64>,
    ) -> Result<Option<ObjectError>, ObjectError> {
        let mut failures = 0;
        loop {
            let error = match self.read(store).await {
                Err(error) if self.is_replaceable() && !error.is_permanent() => error,
                Err(error) if self.is_replaceable() => {
                    return self.judge(store, Err(error.counting_lost_keys())).await;
                }
                outcome => return self.judge(store, outcome).await,
            };
            let ObjectError::Store { name, source } = &error else {
                return Err(error);
            };
            let Some(witness) = witness.filter(|_| !matches!(source, StoreError::Key(_))) else {
                return Err(error);
            };
            StoredMoment::get(store, witness).await?;
            failures += 1;
            if failures == FAILURES_MAX {
                let defect = ObjectError::damaged(name, source);
                return Ok(self.is_needed(store, &defect).await?.then_some(defect));
            }
            store.pause(SECOND).await;
        }
    }

    /// Returns whether a new stored snapshot can take the object's place.
    const fn is_replaceable(self) -> bool {
        matches!(self, Self::Segment(_) | Self::State(_) | Self::Block(..))
    }

    async fn read(self, store: &Store) -> Result<(), ObjectError> {
        match self {
            Self::RestorePoint(time) => StoredMoment::get(store, time).await.map(drop),
            Self::Manifest { group, index } => manifest_around(store, group, index).await.map(drop),
            Self::Segment(segment) => store.segment(segment).await.map(drop),
            Self::State(state) => StoredState::get(store, state).await.map(drop),
            Self::Block(state, owner, block) => {
                block.get(store, state.group, owner).await.map(drop)
            }
        }
    }

    /// Returns false if retention, a merge, a redaction or a repair has done away with the object.
    async fn is_needed(self, store: &Store, defect: &ObjectError) -> Result<bool, ObjectError> {
        match self {
            // No other object refers to these kinds, so a lost one cannot be distinguished from one
            // that retention has removed.
            Self::RestorePoint(_) | Self::State(_) => {
                Ok(!matches!(defect, ObjectError::Missing(_)))
            }
            Self::Manifest { .. } => Ok(true),
            Self::Segment(segment) => {
                match manifest_around(store, segment.group, segment.first).await {
                    Err(error) if error.is_loss() => Ok(true),
                    manifest => Ok(manifest?.names(&segment)),
                }
            }
            // The old copy is not needed if a newer stored snapshot has verified the chapter, or has left it to the old
            // history, which is scrubbed separately.
            Self::Block(state, Owner::Chapter(_), _) => {
                Ok(state::list(store, state.group).await?.last() == Some(&state))
            }
            Self::Block(state, _, block) => block.is_in(store, state).await,
        }
    }
}

/// Reads the part of a group's manifest that lists the segment with this index. If a manifest page on the path to that
/// segment is lost, it is stored again.
pub(super) async fn manifest_around(
    store: &Store,
    group: u64,
    index: u64,
) -> Result<Manifest, ObjectError> {
    let manifest = (store.port).repair_manifest(Manifest::empty(group), index..=index);
    (manifest.await).map_err(|error| ObjectError::of_job(&edits_of(group), error))
}
