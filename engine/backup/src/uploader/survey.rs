//! Reads the end of a group's stored log, so that a new leader can compare it with its own log.

use cold::manifest::Manifest;
use shard::group::receipt::Receipt;
use shard::log_archive::orders::{Mismatch, StoredLog};

use crate::error::ObjectError;
use crate::ownership::{NEW_PREFIX, stored_entry};
use crate::runner::Store;
use crate::state;

/// The number of segments that are tried, newest first, until one can be read.
const SEGMENTS_TRIED: usize = 3;

/// Returns the end of the stored log, and the newest manifest. `known` is an earlier version of the manifest.
pub(super) async fn survey(
    store: &Store,
    known: Manifest,
) -> Result<(StoredLog, Manifest), ObjectError> {
    let mut log = StoredLog::default();
    let states = state::list(store, known.group).await?;
    log.newest_state = states.last().map_or(0, |state| state.index);
    let mut manifest = store.manifest(known, u64::MAX..=u64::MAX).await?;
    if manifest.number > 0 && manifest.holding(manifest.last_index()).is_none() {
        let last = manifest.last_index();
        manifest = store.manifest(manifest, last..=u64::MAX).await?;
    }
    (log.last, log.is_new) = (manifest.last_index(), manifest.number == 0);
    for line in manifest.segments().iter().rev().take(SEGMENTS_TRIED) {
        let segment = line.segment;
        let entry = match stored_entry(store, segment, segment.last).await {
            Err(error) if error.is_loss() && segment.last == log.last => {
                log.lost_after = Some(manifest.index_before(segment.first).unwrap_or(0));
                continue;
            }
            Err(error) if error.is_permanent() => continue,
            entry => entry?,
        };
        log.entry = Some(entry);
        log.receipt = (segment.last == log.last).then(|| {
            receipt(&cold::offload::Receipt {
                since: manifest.unbroken_before(segment.first),
                segment,
                number: manifest.number,
            })
        });
        break;
    }
    Ok((log, manifest))
}

/// Converts the cold tier's upload receipt to the form that the group's log records.
pub(super) fn receipt(receipt: &cold::offload::Receipt) -> Receipt {
    let segment = receipt.segment;
    let range = (segment.first, segment.last);
    Receipt::new(
        receipt.since,
        range,
        segment.bytes,
        receipt.number,
        segment.hash.0,
    )
}

/// Returns the cause and the fix of a refusal.
pub(super) fn explain(group: u64, mismatch: Mismatch) -> String {
    let found = match mismatch {
        Mismatch::Beyond { stored, own } => {
            format!("its log reaches entry {stored}, and this cluster's only entry {own}")
        }
        Mismatch::Differs(index) => format!("its entry {index} is not this cluster's"),
        Mismatch::Unreadable(index) => {
            return format!(
                "entry {index} of group {group} cannot be read from the store, so it may belong to \
                 another timeline; give this node the keys of the store, or {NEW_PREFIX}"
            );
        }
        Mismatch::OtherStore => {
            return format!(
                "other nodes of group {group} have another store, so this node does not upload \
                 the group's log; give all nodes the same store in --cold"
            );
        }
        _ => "its log is not this cluster's".to_owned(),
    };
    format!(
        "the store has another timeline of group {group}: {found}. This cluster was copied, put back \
         from a copy, formatted again or has accepted a loss; {NEW_PREFIX}"
    )
}
