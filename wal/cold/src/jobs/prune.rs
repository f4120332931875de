//! The last step of a sweep (garbage collection), which deletes the roots and pages that a manifest no
//! longer needs.
//!
//! A checkpoint is a manifest edit that names the root of a tree of pages. Each page is written for one edit, whose
//! number is in the page's name. Only that edit can add the page to the tree. So if a checkpoint's tree lacks an older
//! page, all later trees lack it too. Such a page can be deleted without an edit that first marks it for deletion.
//!
//! - The pages of the second-newest checkpoint are kept, because readers fall back on that checkpoint.
//! - If any page of that checkpoint cannot be read, nothing more is deleted.

use std::collections::BTreeSet;

use super::JobError;
use super::opening::{OnDamage, Opener};
use super::publish::read_checkpoint;
use crate::limits::REFUSALS_MAX;
use crate::manifest::Manifest;
use crate::name;
use crate::store_port::StorePort;

/// Deletes old roots and pages that the checkpoint `kept` does not need, and returns their number.
///
/// Old means written before the Unix time `before`. The function requests one listing of pages from each log index in
/// `starts`, or lists all pages if `starts` is empty.
pub(super) async fn prune(
    store: &StorePort,
    group: u64,
    kept: u64,
    before: u64,
    starts: &[u64],
) -> Result<u64, JobError> {
    let Some(checkpoint) = read_checkpoint(store, group, kept).await? else {
        return Ok(0);
    };
    let (pages, roots) = (name::pages_of(group), name::roots_of(group));
    let is_complete = starts.is_empty();
    let starts = if is_complete { &[0] } else { starts };
    let from = |first: &u64| (pages.clone(), format!("{pages}{first:020}"));
    let mut listings = Vec::from_iter(starts.iter().map(from));
    listings.push((roots.clone(), String::new()));
    let (mut opener, mut deleted, mut refused) = (Opener::new(OnDamage::Fail), 0, 0);
    while let Some((prefix, after)) = listings.pop() {
        let (listed, has_more) = store.list(&prefix, &after).await?;
        if let Some(last) = listed.last()
            && has_more
            && (is_complete || prefix == roots)
        {
            listings.push((prefix, last.name.clone()));
        }
        let (mut doomed, mut candidates) = (Vec::new(), Vec::new());
        for object in listed.into_iter().filter(|object| object.written < before) {
            if name::number_of_root(group, &object.name).is_some_and(|number| number < kept) {
                doomed.push(object.name);
            } else if let Some((first, number)) = name::parts_of_page(group, &object.name)
                && number <= kept
            {
                candidates.push((first, object.name));
            }
        }
        match unused_pages(store, &mut opener, &checkpoint, candidates).await {
            Err(_) if !opener.damaged.is_empty() => break,
            unused => doomed.extend(unused?),
        }
        while let Some(name) = doomed.pop() {
            match store.delete(name).await? {
                true => deleted += 1,
                false => refused += 1,
            }
            if refused >= REFUSALS_MAX {
                return Ok(deleted);
            }
        }
    }
    Ok(deleted)
}

/// Returns the given pages that are not in the checkpoint's tree. Each page is given with its first log index.
async fn unused_pages(
    store: &StorePort,
    opener: &mut Opener,
    checkpoint: &Manifest,
    pages: Vec<(u64, String)>,
) -> Result<Vec<String>, JobError> {
    let firsts = || pages.iter().map(|(first, _)| *first);
    let (Some(from), Some(to)) = (firsts().min(), firsts().max()) else {
        return Ok(Vec::new());
    };
    let (group, mut tree, mut live) = (checkpoint.group, checkpoint.clone(), BTreeSet::new());
    let next_branch = |tree: &Manifest| {
        let mut links = tree.links().iter().copied();
        let branch = links.find(|link| link.height > 1 && link.overlaps(from, to))?;
        live.extend(branch.objects(group));
        Some(branch)
    };
    opener.open(store, &mut tree, next_branch).await?;
    live.extend(tree.links().iter().flat_map(|link| link.objects(group)));
    let names = pages.into_iter().map(|(_, name)| name);
    Ok(names.filter(|name| !live.contains(name)).collect())
}
