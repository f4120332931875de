//! Redaction, which removes the keys of erased attachments from the backup. It replaces each stored segment or snapshot
//! that has such a key by a copy without the key.
//!
//! - A replacement is stored and read back before anything refers to it. The reference then changes atomically,
//!   and only if it still names the original. So a pass may be interrupted, and two may run at once.
//! - Redaction deletes nothing. The store's garbage collection (the sweep and retention) deletes the originals like any
//!   unreferenced object. [`delete_old_versions`] deletes the old versions that a bucket keeps of them.
//! - The exception is an attachment that was written below format level 7. To erase it, `in_clear` deletes the oldest
//!   part of the backup.
//! - An object that is locked, damaged or cannot be decrypted stays as it is, and the pass goes on.

mod in_clear;
mod segments;
mod snapshots;
mod versions;

use std::collections::BTreeMap;

use cold::name::Segment;
use cold::store::{StoreError, Task};
use machine::redaction::Redactor;
use shard::group::redaction::Owners;

use self::in_clear::Notices;
pub use self::versions::delete_old_versions;
use crate::error::ObjectError;
use crate::name::StateName;
use crate::runner::Store;

/// The result of one pass over a group's objects.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct Pass {
    /// The number of segments and stored snapshots that were replaced, by this pass or meanwhile by another writer.
    pub replaced: u64,
    /// The reason why the pass left an object unchanged that may have an erased key. Only the first such reason is
    /// kept.
    pub obstacle: Option<ObjectError>,
}

impl Pass {
    /// Records the outcome for one object. Fails if the store or the key provider cannot be reached.
    fn note(&mut self, is_replaced: Result<bool, ObjectError>) -> Result<(), ObjectError> {
        match is_replaced {
            Ok(is_replaced) => self.replaced += u64::from(is_replaced),
            Err(error) if is_passing(&error) => return Err(error),
            Err(error) => _ = self.obstacle.get_or_insert(error),
        }
        Ok(())
    }
}

/// The redaction of one group, which remembers what its passes have read.
#[derive(Debug, Default)]
pub struct GroupRedaction {
    owners: BTreeMap<Segment, Owners>,
    /// The stored snapshots in which the current redactor found no key to zero. The value is true if the snapshot still
    /// has erased data that cannot be redacted.
    clean: BTreeMap<StateName, bool>,
    /// The retention period of the backup in seconds, if it has one.
    pub period: Option<u64>,
}

impl GroupRedaction {
    /// Forgets which snapshots were found clean, because further attachments have been erased
    /// since.
    pub fn restart(&mut self) {
        self.clean.clear();
    }

    /// Redacts a group's segments and stored snapshots. A merge or an upload in progress may store an erased key
    /// again, so the caller repeats the pass until it replaces nothing.
    ///
    /// # Errors
    /// Fails if the store or the key provider cannot be reached, or if the group's objects cannot be listed.
    pub async fn pass(
        &mut self,
        store: &Store,
        group: u64,
        redactor: &dyn Redactor,
    ) -> Result<Pass, ObjectError> {
        store.read_clock().await?;
        let mut pass = Pass::default();
        let notices = Notices::read(store, group, self.period).await?;
        pass.note(notices.carry_out().await.map(|()| false))?;
        segments::redact_all(store, group, redactor, &mut self.owners, &mut pass).await?;
        let of_log = self.owners.values().map(|owners| owners.last_in_clear);
        let mut last_in_clear = of_log.max().unwrap_or(0);
        for state in crate::state::list(store, group).await? {
            if !self.clean.contains_key(&state) {
                let mut keeps_data = false;
                let is_replaced = snapshots::redact(store, state, redactor, &mut keeps_data).await;
                (self.clean).extend((is_replaced == Ok(false)).then_some((state, keeps_data)));
                pass.note(is_replaced)?;
            }
            if self.clean.get(&state) == Some(&true) {
                last_in_clear = last_in_clear.max(state.index);
            }
        }
        if last_in_clear > 0 {
            // If the removal has failed, keep its error in preference to this one.
            (pass.obstacle).get_or_insert(notices.give(last_in_clear).await?);
        }
        Ok(pass)
    }
}

/// Creates an empty object, unless it exists. Its name carries all the information.
pub(crate) async fn create_empty(store: &Store, name: &str) -> Result<(), ObjectError> {
    let create = Task::Create {
        name: name.to_owned(),
        pieces: Vec::new(),
    };
    match store.perform(create).await {
        Ok(_) | Err(StoreError::Exists) => Ok(()),
        Err(error) => Err(ObjectError::of_task(name, error)),
    }
}

pub(crate) fn is_passing(error: &ObjectError) -> bool {
    matches!(error, ObjectError::Store { source, .. } if source.is_passing())
}

/// Returns whether the store has refused a request, for example for lack of a permission. A refusal because of a known
/// lock does not count.
#[must_use]
pub fn is_refusal(error: &ObjectError) -> bool {
    matches!(error, ObjectError::Store { source: source @ StoreError::Denied(why), .. } if why != LOCKED && !source.is_retained())
}

const LOCKED: &str = "it is locked";

fn locked(name: &str) -> ObjectError {
    ObjectError::of_task(name, StoreError::Denied(LOCKED.to_owned()))
}
