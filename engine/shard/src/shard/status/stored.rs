//! The status of sealed segments and the object store.

use serde::Serialize;

use crate::log_archive::offload::StoreCounts;
use crate::shard::status::ShardView;
use crate::shard::status::document::SealedTotals;

/// A node's object store counters and errors since it started. All of its cores report the same
/// values.
#[derive(Debug, Serialize)]
pub(super) struct Store {
    #[serde(flatten)]
    counts: StoreCounts,
    /// The store's last error. `last_error_at` is its time, in seconds since the Unix epoch.
    #[serde(skip_serializing_if = "Option::is_none")]
    last_error: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    last_error_at: Option<u64>,
    /// The time since which the store has refused files, in seconds since the Unix epoch. `refusal`
    /// is its last response. Both are absent while it accepts files.
    #[serde(skip_serializing_if = "Option::is_none")]
    refusing_since: Option<u64>,
    #[serde(skip_serializing_if = "Option::is_none")]
    refusal: Option<String>,
    /// The store's identity as text, once this node has verified it. It is equal on all nodes that use
    /// the same store.
    #[serde(skip_serializing_if = "Option::is_none")]
    identity: Option<String>,
}

/// Returns the status of the object store, or `None` if no store is configured.
pub(super) fn store(shard: &ShardView<'_>) -> Option<Store> {
    let store_client = shard.archived_log.offloading.store()?;
    let (at, error) = store_client.trouble().unzip();
    let (since, refusal) = store_client.refusal().unzip();
    Some(Store {
        counts: store_client.counts(),
        last_error: error.map(|error| error.to_string()),
        last_error_at: at,
        refusing_since: since,
        refusal: refusal.map(|refusal| refusal.to_string()),
        identity: (shard.archived_log.offloading.standing.identity.as_deref()).map(str::to_owned),
    })
}

pub(super) fn sealed(shard: &ShardView<'_>) -> SealedTotals {
    let mut sealed = SealedTotals::default();
    for replica in &shard.groups.replicas {
        let segments = &replica.files.sealed;
        sealed.stored_entries += segments.stored().entries();
        for file in segments.files() {
            let is_stored = segments.stored().rest_of(file.first, file.last).is_none();
            sealed.files += 1;
            sealed.bytes += file.bytes;
            sealed.local_only_bytes += if is_stored { 0 } else { file.bytes };
        }
    }
    sealed
}
