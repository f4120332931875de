//! The records of damaged objects, which keep retention from relying on them.
//!
//! Retention only lists objects, so a damaged one looks intact to it. Retention would then remove the newer stored
//! snapshot that has repaired the backup. A record is an empty object whose name contains the damaged object's name.
//! Records are never removed, because a needless record costs only one extra stored snapshot and one extra restore
//! point.

use std::collections::BTreeSet;

use cold::kinds::Kind;
use cold::store::{StoreError, Task};

use crate::error::ObjectError;
use crate::runner::Store;

const LOSSES: &str = Kind::Loss.row().place;

/// Records that the object with this name is damaged, if it is a segment or belongs to one stored snapshot.
/// A chapter needs no record, because its repair mends all stored snapshots that share it.
pub(crate) async fn record_loss(store: &Store, object: &str) -> Result<(), ObjectError> {
    let name = format!("{LOSSES}{}", object.replace('/', "_"));
    let is_relied_on = matches!(
        Kind::of(object),
        Some(Kind::Segment | Kind::State | Kind::Block)
    );
    if !is_relied_on || store.has(&name).await? {
        return Ok(());
    }
    let create = Task::Create {
        name: name.clone(),
        pieces: Vec::new(),
    };
    match store.perform(create).await {
        Ok(_) | Err(StoreError::Exists) => Ok(()),
        Err(error) => Err(ObjectError::of_task(&name, error)),
    }
}

/// Returns the names of the objects that were found damaged.
pub(super) async fn recorded_losses(store: &Store) -> Result<BTreeSet<String>, ObjectError> {
    let records = store.list_all(LOSSES).await?;
    let names = records
        .iter()
        .filter_map(|one| one.name.strip_prefix(LOSSES));
    Ok(names.map(|name| name.replace('_', "/")).collect())
}
