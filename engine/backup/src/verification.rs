//! Reads every moment, state and block of a backup, and checks all their hashes.
//!
//! It never writes. Retention may run at the same time, so an object counts as missing only if the
//! state that names it still exists.

use std::collections::BTreeSet;

use cold::store::Listed;

use crate::catalog::moments::page;
use crate::error::ObjectError;
use crate::moment::StoredMoment;
use crate::name::{self, StateName};
use crate::runner::{InOrder, Store};
use crate::state::{self, StoredState};

/// The numbers of moments and of blocks that are read concurrently.
const MOMENTS_AT_ONCE: usize = 32;
const BLOCKS_AT_ONCE: usize = 8;

/// A verification in progress, and its result so far.
pub struct Verification<'a> {
    store: &'a Store,
    has_keys: bool,
    progress: &'a dyn Fn(u64),
    /// The number of moments that were read.
    pub moments: u64,
    /// The number of states that were read.
    pub states: u64,
    /// The number of blocks that were read. A chapter that several states share counts once.
    pub blocks: u64,
    /// The objects that are missing or damaged.
    pub defects: Vec<ObjectError>,
}

impl<'a> Verification<'a> {
    /// Begins a verification, which calls `progress` with the number of objects that it has read.
    /// Without keys, it checks only the checksums of encrypted objects, and misses absent blocks.
    #[must_use]
    pub fn new(store: &'a Store, has_keys: bool, progress: &'a dyn Fn(u64)) -> Self {
        Self {
            store,
            has_keys,
            progress,
            moments: 0,
            states: 0,
            blocks: 0,
            defects: Vec::new(),
        }
    }

    fn note(&mut self, result: Result<(), ObjectError>) -> Result<(), ObjectError> {
        (self.progress)(self.moments + self.states + self.blocks);
        match result {
            Err(error) if error.is_loss() => self.defects.push(error),
            result => result?,
        }
        Ok(())
    }

    /// Checks all moments.
    ///
    /// # Errors
    /// Fails if the store or the key provider fails.
    pub async fn check_moments(&mut self) -> Result<(), ObjectError> {
        let (store, has_keys, mut from) = (self.store, self.has_keys, Some(u64::MAX));
        let check = |time| async move {
            match StoredMoment::get(store, time).await {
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
            let mut checks = InOrder::new(times.into_iter().map(check), MOMENTS_AT_ONCE);
            while let Some(result) = checks.next_result().await {
                if !matches!(result, Err(ObjectError::Missing(_))) {
                    self.moments += 1;
                    self.note(result)?;
                }
            }
        }
        Ok(())
    }

    /// Checks all states of a group, the blocks that they name, and the checksums of its old
    /// history. Only a replay finds out whether that is complete.
    ///
    /// # Errors
    /// Fails if the store or the key provider fails.
    pub async fn check_group(&mut self, group: u64) -> Result<(), ObjectError> {
        let (store, mut seen, mut lacks_keys) = (self.store, BTreeSet::new(), false);
        let mut first_chapter = 0;
        for state in state::list(store, group).await? {
            let result = match StoredState::get(store, state).await {
                Err(ObjectError::Missing(_)) => continue,
                Err(error) if error.is_of_keys() && !self.has_keys => {
                    lacks_keys = true;
                    store.check_without_keys(&state.object()).await
                }
                Err(error) => Err(error),
                Ok(stored) => {
                    first_chapter = first_chapter.max(stored.archive().first_chapter.to_native());
                    self.check_blocks(state, &stored, &mut seen).await
                }
            };
            self.states += 1;
            self.note(result)?;
        }
        if lacks_keys {
            let blocks = store.list_all(&name::blocks_of(group)).await?;
            self.check_listed(&blocks, &seen).await?;
        }
        if lacks_keys || first_chapter > 0 {
            let check = async |blocks: &[Listed]| self.check_listed(blocks, &seen).await;
            crate::old_history::each_page(store, group, check).await?;
        }
        Ok(())
    }

    /// Checks the blocks among these whose names are not in `seen`.
    async fn check_listed(
        &mut self,
        blocks: &[Listed],
        seen: &BTreeSet<String>,
    ) -> Result<(), ObjectError> {
        let store = self.store;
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

    /// Checks the blocks of a state whose names are not in `seen`, and adds their names.
    async fn check_blocks(
        &mut self,
        state: StateName,
        stored: &StoredState,
        seen: &mut BTreeSet<String>,
    ) -> Result<(), ObjectError> {
        let (store, has_keys, group) = (self.store, self.has_keys, state.group);
        let blocks = stored.archive().blocks();
        let blocks = blocks.filter(|(owner, block)| seen.insert(block.object(group, *owner)));
        let checks = blocks.map(|(owner, block)| async move {
            match block.get(store, group, owner).await {
                Err(error) if error.is_of_keys() && !has_keys => {
                    store.check_without_keys(&block.object(group, owner)).await
                }
                read => read.map(drop),
            }
        });
        let (mut checks, own) = (
            InOrder::new(checks, BLOCKS_AT_ONCE),
            [state.object()].into(),
        );
        while let Some(result) = checks.next_result().await {
            let is_removed = matches!(result, Err(ObjectError::Missing(_)))
                && !(store.missing(&name::states_of(group), &own).await?).is_empty();
            if !is_removed {
                self.blocks += 1;
                self.note(result)?;
            }
        }
        Ok(())
    }
}
