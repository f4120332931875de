//! Decides when the backup is [redacted](crate::redaction), and records each completed redaction in the store.
//!
//! - An erasure is redacted only after a restore point has included it. Every restore then erases the attachment too.
//! - A redaction reads much of the backup, so it handles all erasures since the previous redaction in one batch.
//! - A locked backup is not redacted. Its objects expire when their locks end.
//! - From a cluster's first erasure on, the old versions that a bucket keeps are deleted as often as a redaction runs.

use std::cell::{Cell, RefCell};
use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use cold::kinds::Kind;
use cold::name::segments_of;
use cold::offload::Policy;
use cold::store::StoreError;
use foundation::executor::until;
use futures_lite::future::or;

use super::{MakerState, SECOND};
use crate::erasures::Erasure;
use crate::error::ObjectError;
use crate::redaction::{GroupRedaction, create_empty, delete_old_versions, is_passing, is_refusal};
use crate::restorable::Redaction;
use crate::retention::period_of;

/// The number of maintenance periods between two redactions. With the default period, that is one day.
const PERIODS_BETWEEN: u64 = 24;
/// The most passes over a group in one redaction.
const PASSES_MAX: usize = 4;
/// The longest pause after the store or a group could not be reached.
const RETRY_NS: u64 = 60 * SECOND;

/// The groups that have reported erasures.
#[derive(Default)]
pub(super) struct Erased {
    groups: RefCell<BTreeSet<u64>>,
    /// The time of the newest erasure.
    newest: Cell<u64>,
    is_due: Cell<bool>,
}

impl Erased {
    pub(super) fn note(&self, group: u64, erasures: &[Erasure]) {
        if let Some(time) = erasures.iter().map(|one| one.time.get()).max() {
            self.groups.borrow_mut().insert(group);
            self.newest.update(|newest| newest.max(time));
            self.is_due.set(true);
        }
    }
}

pub(super) async fn run(shared: &MakerState<'_>) -> Infallible {
    or(keep_redacting(shared), keep_deleting_versions(shared)).await
}

async fn keep_deleting_versions(shared: &MakerState<'_>) -> Infallible {
    let has_erasures = || shared.erased.newest.get() > 0;
    until(|| shared.published.get().filter(|_| has_erasures())).await;
    loop {
        let error = delete_old_versions(&shared.store).await.err();
        let every = shared.settings.thin_every;
        let pause = match &error {
            // Retry soon if the store denies access. That makes the cluster unhealthy until the
            // permission is granted and this code notices it.
            Some(error) if is_passing(error) || is_refusal(error) => every.min(RETRY_NS),
            _ => every.saturating_mul(PERIODS_BETWEEN),
        };
        shared.report(|report| report.versions_error = error);
        shared.store.pause(pause).await;
    }
}

async fn keep_redacting(shared: &MakerState<'_>) -> Infallible {
    let (erased, settings) = (&shared.erased, &shared.settings);
    let (is_locked, mut groups) = (matches!(settings.policy, Policy::Lock(_)), BTreeMap::new());
    let retry_ns = settings.thin_every.min(RETRY_NS);
    loop {
        until(|| (!is_locked && erased.is_due.take()).then_some(())).await;
        let newest = erased.newest.get();
        let time = until(|| shared.published.get().filter(|time| *time >= newest)).await;
        let erasing = erased.groups.borrow().clone();
        let batch = match (shared.machines.redaction(&shared.requests, erasing, time)).await {
            Ok(Some(batch)) => batch,
            Ok(None) => continue,
            Err(_) => {
                erased.is_due.set(true);
                shared.store.pause(retry_ns).await;
                continue;
            }
        };
        let outcome = redact(shared, batch, &mut groups).await;
        let pause = match &outcome {
            Ok(false) => 0,
            Err(error) if is_passing(error) => retry_ns,
            _ => settings.thin_every.saturating_mul(PERIODS_BETWEEN),
        };
        erased.is_due.update(|is_due| is_due || outcome.is_err());
        shared.report(|report| report.redaction_error = outcome.err());
        shared.store.pause(pause).await;
    }
}

/// Removes the keys of erased attachments from each group's backup, unless the store records that the group is already
/// redacted. Returns false if no group needed it.
async fn redact(
    shared: &MakerState<'_>,
    batch: Redaction,
    groups: &mut BTreeMap<u64, GroupRedaction>,
) -> Result<bool, ObjectError> {
    let (store, redactor, mut due) = (&shared.store, &*batch.redactor, Vec::new());
    let is_backed_up = |(group, _): &&(u64, u128)| *group < shared.summaries.len() as u64;
    for &(group, hash) in batch.groups.iter().filter(is_backed_up) {
        let name = format!("{}{hash:032x}", Kind::Redaction.prefix(group));
        if !store.has(&name).await? {
            let redaction = groups.entry(group).or_default();
            redaction.period = period_of(shared.settings.policy).map(|period| period / SECOND);
            redaction.restart();
            due.push((group, name));
        }
    }
    let (had_work, mut obstacle) = (!due.is_empty(), None);
    for nth in 0..PASSES_MAX {
        if nth > 0 && !due.is_empty() {
            // Wait for the merges and uploads that began before the last pass, because they may
            // store an erased key again.
            store.pause(shared.settings.thin_every).await;
        }
        for (group, name) in std::mem::take(&mut due) {
            let redaction = groups.entry(group).or_default();
            match redaction.pass(store, group, redactor).await {
                Err(error) if is_passing(&error) => return Err(error),
                Err(error) => obstacle = Some(error),
                Ok(pass) if nth == 0 || pass.replaced > 0 => due.push((group, name)),
                Ok(pass) if pass.obstacle.is_some() => obstacle = pass.obstacle,
                Ok(_) => create_empty(store, &name).await?,
            }
        }
    }
    if let Some((group, _)) = due.first() {
        let cause = StoreError::Denied("objects with erased keys keep coming back".to_owned());
        return Err(ObjectError::of_task(&segments_of(*group), cause));
    }
    obstacle.map_or(Ok(had_work), Err)
}
