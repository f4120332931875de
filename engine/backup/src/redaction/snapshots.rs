//! Redacts one stored snapshot, block by block. Unchanged blocks are reused.

use std::collections::VecDeque;

use cold::name::ContentHash;
use cold::offload::GRACE;
use cold::store::StoreError;
use machine::redaction::Redactor;
use xxhash_rust::xxh3::Xxh3;

use super::locked;
use crate::error::ObjectError;
use crate::name::{Owner, StateName};
use crate::runner::Store;
use crate::state::{Block, File, State};

/// The longest time between storing the first redacted block and storing the snapshot's new table of blocks.
/// Retention keeps unreferenced new blocks for twice as long.
const DURATION_NS_MAX: u64 = GRACE / 2 * 1_000_000_000;

/// Replaces a stored snapshot if it has erased keys. Returns true if the snapshot may have been replaced. Sets
/// `keeps_data` if the snapshot has erased data that cannot be redacted.
pub(super) async fn redact(
    store: &Store,
    name: StateName,
    redactor: &dyn Redactor,
    keeps_data: &mut bool,
) -> Result<bool, ObjectError> {
    let (object, began) = (name.object(), store.now());
    let (start, content) = match store.get_with_start(&object).await {
        Err(ObjectError::Missing(_)) => return Ok(false),
        read => read?,
    };
    let state = State::decode(&content).filter(|state| state.name() == name);
    let mut state = state.ok_or_else(|| ObjectError::damaged(&object, "it is not this state"))?;
    let snapshot = match redact_file(store, name, &state.snapshot, redactor, keeps_data).await {
        Err(ObjectError::Missing(_)) if !store.has(&object).await? => return Ok(false),
        snapshot => snapshot?,
    };
    if snapshot == state.snapshot {
        return Ok(false);
    } else if store.now() - began > DURATION_NS_MAX {
        let cause = StoreError::Unavailable("the redaction has taken too long".to_owned());
        return Err(ObjectError::of_task(&object, cause));
    }
    state.snapshot = snapshot;
    let content = state.encode();
    if State::decode(&content) != Some(state) {
        let cause = "its redacted table cannot be read";
        return Err(ObjectError::damaged(&object, cause));
    }
    let hash = ContentHash::of(&content);
    store.replace(&object, start, &content, hash).await?;
    Ok(true)
}

/// Stores the blocks that change, and returns the description of the redacted file.
async fn redact_file(
    store: &Store,
    name: StateName,
    file: &File,
    redactor: &dyn Redactor,
    keeps_data: &mut bool,
) -> Result<File, ObjectError> {
    let (group, object) = (name.group, name.object());
    let damaged = |cause| ObjectError::damaged(&object, cause);
    // The second redaction reads the output of the first, and so proves that it is well-formed.
    let (mut redaction, mut check) = (redactor.snapshot(group), redactor.snapshot(group));
    let (mut old_hash, mut new_hash) = (Box::new(Xxh3::new()), Box::new(Xxh3::new()));
    let (mut waiting, mut out, mut blocks) = (VecDeque::new(), Vec::new(), Vec::new());
    for block in &file.blocks {
        let bytes = block.get(store, group, Owner::Snapshot(name.index)).await?;
        old_hash.update(&bytes);
        redaction.push(&bytes, &mut out).map_err(damaged)?;
        waiting.push_back((*block, bytes));
        while let Some((block, old)) = waiting.pop_front_if(|(_, old)| old.len() <= out.len()) {
            let new = Vec::from_iter(out.drain(..old.len()));
            new_hash.update(&new);
            check.push(&new, &mut Vec::new()).map_err(damaged)?;
            blocks.push(match new == old {
                true => block,
                false => put_unless_locked(store, name, block.part, &new).await?,
            });
        }
    }
    redaction.finish().map_err(damaged)?;
    *keeps_data = redaction.keeps_erased_data();
    let is_sound = !check.finish().map_err(damaged)?
        && (waiting.is_empty() && out.is_empty())
        && old_hash.digest128() == file.hash;
    if !is_sound {
        let cause = "its redacted copy does not match it";
        return Err(ObjectError::damaged(&object, cause));
    }
    Ok(File {
        bytes: file.bytes,
        hash: new_hash.digest128(),
        blocks,
    })
}

/// Stores a new block, unless the stored snapshot is locked. The lock must be checked here, because a bucket would
/// accept a replacement of the locked snapshot as a new, unlocked version.
async fn put_unless_locked(
    store: &Store,
    state: StateName,
    part: u32,
    bytes: &[u8],
) -> Result<Block, ObjectError> {
    let name = state.object();
    match store.is_locked(&name).await? {
        true => Err(locked(&name)),
        false => Block::put_redacted(store, state, part, bytes).await,
    }
}
