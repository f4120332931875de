//! Deletes the old versions that a versioned bucket keeps of segments and blocks, once the backup no longer refers to
//! those objects.
//!
//! Any of them may have an erased key: a redacted original, a segment that was merged, or a block of a snapshot that was
//! thinned. The old version of an object that is still referred to stays, because it undoes a wrong deletion.

use std::collections::BTreeSet;

use cold::kinds::{Kind, remnant_of};
use cold::manifest::Manifest;
use cold::name::range_of;
use cold::offload::GRACE;
use cold::store::Task;

use super::{Pass, is_refusal, locked};
use crate::error::ObjectError;
use crate::name::index_of_block;
use crate::runner::{InOrder, Store};
use crate::state::{self, StoredState};

/// The number of old versions that are deleted concurrently.
const VERSIONS_AT_ONCE: usize = 16;

/// An old version, or the temporary file of a writer that was killed.
struct Remnant<'a> {
    name: &'a str,
    object: &'a str,
    kind: Kind,
    group: u64,
}

impl<'a> Remnant<'a> {
    fn of(name: &'a str) -> Option<Self> {
        let (object, _) = remnant_of(name)?;
        let kind = Kind::of(object).filter(|kind| matches!(kind, Kind::Segment | Kind::Block))?;
        let group = u64::from_str_radix(object.split('/').nth(1)?, 16).ok()?;
        Some(Self {
            name,
            object,
            kind,
            group,
        })
    }
}

/// Deletes the old versions of unreferenced segments and blocks, except for locked versions.
///
/// # Errors
/// Fails if the store cannot be reached or refuses a request. Otherwise it returns the first obstacle, such as a lock,
/// after it has dealt with all other versions.
pub async fn delete_old_versions(store: &Store) -> Result<(), ObjectError> {
    store.read_clock().await?;
    let (mut pass, mut after) = (Pass::default(), String::new());
    loop {
        let (page, has_more) = store.list_remnants(&after).await?;
        // A recent temporary file may belong to a write in progress.
        let is_old = |written: u64| written.saturating_add(GRACE) < store.second();
        let old = page.iter().filter(|one| is_old(one.written));
        let old = Vec::from_iter(old.filter_map(|one| Remnant::of(&one.name)));
        for alike in old.chunk_by(|one, next| (one.kind, one.group) == (next.kind, next.group)) {
            match unreferenced(store, alike).await {
                Ok(names) => delete_all(store, names, &mut pass).await?,
                Err(error) => pass.note(Err(error))?,
            }
        }
        match page.last().filter(|_| has_more) {
            Some(last) => after.clone_from(&last.name),
            None => return pass.obstacle.map_or(Ok(()), Err),
        }
    }
}

/// Returns the names of the remnants that belong to unreferenced objects. All remnants are of one group and one kind.
///
/// Objects beyond the end of the manifest or after the newest stored snapshot are left out, because their references
/// may have been deleted.
async fn unreferenced<'a>(store: &Store, all: &[Remnant<'a>]) -> Result<Vec<&'a str>, ObjectError> {
    let (kind, group, mut referenced) = (all[0].kind, all[0].group, BTreeSet::new());
    let index_of = |one: &Remnant<'_>| match kind {
        Kind::Segment => range_of(group, one.object).map(|(_, last)| last),
        _ => index_of_block(group, one.object),
    };
    let indexes = BTreeSet::from_iter(all.iter().filter_map(index_of));
    let (Some(&first), Some(&last)) = (indexes.first(), indexes.last()) else {
        return Ok(Vec::new());
    };
    let end = if kind == Kind::Segment {
        let manifest = store.manifest(Manifest::empty(group), first..=last).await?;
        referenced.extend(manifest.segments().iter().map(|line| line.segment.object()));
        manifest.last_index()
    } else {
        let states = state::list(store, group).await?;
        for state in states.iter().filter(|state| indexes.contains(&state.index)) {
            let stored = StoredState::get(store, *state).await?;
            let blocks = stored.archive().blocks();
            referenced.extend(blocks.map(|(owner, block)| block.object(group, owner)));
        }
        states.last().map_or(0, |newest| newest.index)
    };
    let is_garbage = |one: &&Remnant<'a>| {
        index_of(one).is_some_and(|index| index <= end) && !referenced.contains(one.object)
    };
    Ok(Vec::from_iter(
        all.iter().filter(is_garbage).map(|one| one.name),
    ))
}

async fn delete_all(store: &Store, names: Vec<&str>, pass: &mut Pass) -> Result<(), ObjectError> {
    let deletions = names.into_iter().map(|name| delete(store, name));
    let mut deletions = InOrder::new(deletions, VERSIONS_AT_ONCE);
    while let Some(deleted) = deletions.next_result().await {
        match deleted {
            Err(error) if is_refusal(&error) => return Err(error),
            deleted => pass.note(deleted.map(|()| false))?,
        }
    }
    Ok(())
}

async fn delete(store: &Store, name: &str) -> Result<(), ObjectError> {
    if store.is_locked(name).await? {
        return Err(locked(name));
    }
    let deleted = store.perform(Task::Delete { name: name.into() }).await;
    deleted
        .map(drop)
        .map_err(|error| ObjectError::of_task(name, error))
}
