//! Reads every restore point, stored snapshot, block and file of old history of a backup, and
//! checks all their hashes.
//!
//! It never writes. Retention and redaction may run at the same time, so an object counts as missing only if a stored
//! snapshot still references it.

mod old_history;

use std::collections::{BTreeMap, BTreeSet};

use cold::manifest::Manifest;
use journal::inventory::Link;

use self::old_history::OfStates;
use crate::catalog::restore_points::page;
use crate::catalog::{check_cluster, identity_of, own_restore_point};
use crate::error::ObjectError;
use crate::identity;
use crate::name::{self, Owner, StateName};
use crate::restorable::Restorable;
use crate::runner::{InOrder, Store};
use crate::state::{self, StoredState};

/// The numbers of restore points and of blocks that are read concurrently.
const RESTORE_POINTS_AT_ONCE: usize = 32;
const BLOCKS_AT_ONCE: usize = 8;

/// A verification in progress, and its result so far.
pub struct Verification<'a> {
    store: &'a Store,
    has_keys: bool,
    progress: &'a dyn Fn(u64),
    machines: Option<&'a dyn Restorable>,
    /// The current group's files that could not be decrypted, keyed by the hash of their content.
    sealed: BTreeMap<[u8; 32], String>,
    /// The number of restore points that were read.
    pub moments: u64,
    /// The number of stored snapshots that were read.
    pub states: u64,
    /// The number of blocks that were read. A chapter that several stored snapshots share counts once.
    pub blocks: u64,
    /// The objects that are missing or damaged, and the files of old history whose key is gone.
    pub defects: Vec<ObjectError>,
    /// The stored snapshots that need lost chapter files, because they were taken before an operator
    /// accepted that loss.
    pub outdated: Vec<StateName>,
    /// The counts of the files of old history.
    pub old_history: OldHistory,
    /// True if some objects could not be decrypted, so that only their checksums were checked.
    pub has_lacked_keys: bool,
}

/// The counts of the files of old history that a verification has looked for. Chapters hold past
/// transfers, and volumes index the chapters.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct OldHistory {
    /// The chapters that the store lists, including those that stored snapshots have.
    pub chapters: u64,
    /// The files of index volumes that the store lists.
    pub volume_files: u64,
    /// The number of missing chapters and volume files. Only the first of these files are listed as defects.
    pub missing_files: u64,
    /// The chapters whose loss an operator has accepted. They do not count as missing.
    pub chapters_given_up: u64,
}

impl<'a> Verification<'a> {
    /// Begins a verification, which calls `progress` with the number of objects that it has read.
    ///
    /// Without keys, the verification checks only the checksums of encrypted objects. It then cannot detect missing
    /// blocks of snapshots, or files of old history that were swapped with each other.
    #[must_use]
    pub fn new(store: &'a Store, has_keys: bool, progress: &'a dyn Fn(u64)) -> Self {
        Self {
            store,
            has_keys,
            progress,
            machines: None,
            sealed: BTreeMap::new(),
            moments: 0,
            states: 0,
            blocks: 0,
            defects: Vec::new(),
            outdated: Vec::new(),
            old_history: OldHistory::default(),
            has_lacked_keys: false,
        }
    }

    /// Sets the backup's kind of state machine. It is needed to read snapshots, which alone say whether a missing
    /// chapter held no rows, or whether an operator has accepted its loss.
    #[must_use]
    pub const fn of(mut self, machines: &'a dyn Restorable) -> Self {
        self.machines = Some(machines);
        self
    }

    fn report_progress(&self) {
        (self.progress)(self.moments + self.states + self.blocks);
    }

    /// Adds a defect, unless its object has one already.
    fn add(&mut self, defect: ObjectError) {
        if (self.defects.iter()).all(|known| known.object() != defect.object()) {
            self.defects.push(defect);
        }
    }

    fn note(&mut self, result: Result<(), ObjectError>) -> Result<(), ObjectError> {
        self.report_progress();
        match result {
            Err(error) if error.is_loss() => self.add(error),
            result => result?,
        }
        Ok(())
    }

    /// Checks the store's identity and all restore points.
    ///
    /// # Errors
    /// Fails if the store or the key provider fails.
    pub async fn check_moments(&mut self) -> Result<(), ObjectError> {
        let (store, has_keys, mut from) = (self.store, self.has_keys, Some(u64::MAX));
        let identity = identity::read(store).await;
        self.note(identity.clone().map(drop))?;
        let identity = identity.unwrap_or_default();
        let check = |time| async move {
            match own_restore_point(store, identity, time).await {
                Err(error) if error.is_of_keys() && !has_keys => {
                    store.check_without_keys(&name::moment(time)).await
                }
                read => read.map(drop),
            }
        };
        while let Some(newest) = from {
            let (times, has_more) = page(store, newest).await?;
            let oldest = times.last().filter(|_| has_more);
            from = oldest.and_then(|oldest| oldest.checked_sub(1));
            let mut checks = InOrder::new(times.into_iter().map(check), RESTORE_POINTS_AT_ONCE);
            while let Some(result) = checks.next_result().await {
                if !matches!(result, Err(ObjectError::Missing(_))) {
                    self.moments += 1;
                    self.note(result)?;
                }
            }
        }
        Ok(())
    }

    /// Checks by listings that the store has a group's old history, and reads only a few of its files.
    ///
    /// # Errors
    /// Fails if the store or the key provider fails.
    pub async fn list_group(&mut self, group: u64) -> Result<(), ObjectError> {
        let mut states = state::list(self.store, group).await?;
        while let Some(newest) = states.last() {
            match StoredState::get(self.store, *newest).await {
                Err(error) if error.is_permanent() => self.has_lacked_keys |= error.is_of_keys(),
                Err(error) => return Err(error),
                Ok(_) => break,
            }
            states.pop();
        }
        let listing = self.list_old_history(group, &states).await?;
        match states.is_empty() {
            true => Ok(()),
            false => self.sample_old_history(&listing).await,
        }
    }

    /// Checks all stored snapshots of a group, the blocks that they name, and its old history.
    ///
    /// # Errors
    /// Fails if the store or the key provider fails.
    pub async fn check_group(&mut self, group: u64) -> Result<(), ObjectError> {
        let (store, mut seen, mut lacks_keys) = (self.store, BTreeSet::new(), false);
        let (mut readable, mut chapters) = (Vec::new(), OfStates::new());
        let identity = identity_of(store).await?;
        for state in state::list(store, group).await? {
            let own = |stored: StoredState| {
                let cluster = stored.archive().cluster.to_native();
                check_cluster(identity, &state.object(), cluster).map(|()| stored)
            };
            let result = match StoredState::get(store, state).await.and_then(own) {
                Err(ObjectError::Missing(_)) => continue,
                Err(error) if error.is_of_keys() && !self.has_keys => {
                    lacks_keys = true;
                    store.check_without_keys(&state.object()).await
                }
                Err(error) => Err(error),
                Ok(stored) => {
                    readable.push(state);
                    (self.check_blocks(state, &stored, &mut seen, &mut chapters)).await
                }
            };
            self.states += 1;
            self.note(result)?;
        }
        if lacks_keys {
            self.check_other_blocks(group, &seen).await?;
        }
        let listing = self.list_old_history(group, &readable).await?;
        self.check_old_history(&listing, &chapters).await?;
        self.has_lacked_keys |= lacks_keys || !std::mem::take(&mut self.sealed).is_empty();
        Ok(())
    }

    /// Reads every segment of a group's stored log. It needs the keys.
    ///
    /// # Errors
    /// Fails if the store or the key provider fails.
    pub async fn check_log(&mut self, group: u64) -> Result<(), ObjectError> {
        let store = self.store;
        let manifest = match store.manifest(Manifest::empty(group), 0..=u64::MAX).await {
            Ok(manifest) => manifest,
            Err(error) => return self.note(Err(error)),
        };
        let checks = manifest.segments().iter().map(|line| async move {
            let Err(error) = store.segment(line.segment).await else {
                return Ok(());
            };
            // The segment may have expired, or may have been merged into another.
            let indexes = line.segment.first..=line.segment.first;
            let newer = store.manifest(Manifest::empty(group), indexes).await?;
            (!newer.names(&line.segment)).then_some(()).ok_or(error)
        });
        let mut checks = InOrder::new(checks, BLOCKS_AT_ONCE);
        while let Some(result) = checks.next_result().await {
            self.note(result)?;
        }
        Ok(())
    }

    /// Checks the checksums of the snapshot blocks that are not in `seen`.
    async fn check_other_blocks(
        &mut self,
        group: u64,
        seen: &BTreeSet<String>,
    ) -> Result<(), ObjectError> {
        let store = self.store;
        let blocks = store.list_all(&name::blocks_of(group)).await?;
        let blocks = blocks.iter().filter(|block| !seen.contains(&block.name));
        let checks = blocks.map(|block| store.check_without_keys(&block.name));
        let mut checks = InOrder::new(checks, BLOCKS_AT_ONCE);
        while let Some(result) = checks.next_result().await {
            if !matches!(result, Err(ObjectError::Missing(_))) {
                self.blocks += 1;
                self.note(result)?;
            }
        }
        Ok(())
    }

    /// Checks each block of a stored snapshot that is not in `seen`, and adds the block's name to `seen`. It also adds
    /// the stored snapshot's chapters to `chapters`.
    async fn check_blocks(
        &mut self,
        state: StateName,
        stored: &StoredState,
        seen: &mut BTreeSet<String>,
        chapters: &mut OfStates,
    ) -> Result<(), ObjectError> {
        let (store, has_keys, group) = (self.store, self.has_keys, state.group);
        let blocks = stored.archive().blocks();
        let blocks = blocks.filter(|(owner, block)| seen.insert(block.object(group, *owner)));
        let checks = blocks.map(|(owner, block)| async move {
            let link = match block.get(store, group, owner).await {
                Err(error) if error.is_of_keys() && !has_keys => {
                    let name = block.object(group, owner);
                    store.check_without_keys(&name).await.map(|()| None)
                }
                read => read.map(|bytes| Link::at_end_of(&bytes)),
            };
            (owner, block, link)
        });
        let (mut checks, own) = (
            InOrder::new(checks, BLOCKS_AT_ONCE),
            [state.object()].into(),
        );
        while let Some((owner, block, link)) = checks.next_result().await {
            if let Owner::Chapter(number) = owner {
                chapters.insert(number, link.clone().unwrap_or_default());
            }
            let is_removed = matches!(link, Err(ObjectError::Missing(_)))
                && (!(store.missing(&name::states_of(group), &own).await?).is_empty()
                    || matches!(owner, Owner::Snapshot(_)) && !block.is_in(store, state).await?);
            if !is_removed {
                self.blocks += 1;
                self.note(link.map(drop))?;
            }
        }
        Ok(())
    }
}
