//! Keeps a cluster from writing into the store of another.
//!
//! The first cluster that uses a store creates the object `owner`, which has its number. Earlier
//! versions created no such object, so their stores are recognized by a sealed segment's header.
//!
//! Two clusters can have the same number. The store's [`crate::identity`] tells them apart, unless one cluster runs on
//! a copy of the other's data folders. A node usually knows whether its folder is a copy. A cloned disk looks like its
//! original, so each group's leader also compares its log with the stored one.

use cold::manifest::Manifest;
use cold::name::Segment;
use cold::store::{StoreError, Task};
use sealed::{OwnedEntry, SegmentReader};
use xxhash_rust::xxh3::xxh3_64;

use crate::error::ObjectError;
use crate::runner::Store;

/// The name of the object that says which cluster a store belongs to. It is never encrypted.
pub const OWNER: &str = "owner";

/// The advice for a cluster that must stop writing to its store. That store may hold the only copy of old rows.
pub(crate) const NEW_PREFIX: &str = "start all nodes with a new, empty prefix or folder in --cold. If the nodes have run \
    with --cold-disk or were restored in place, name the store that has their old history in --cold-previous, and \
    keep it until the cluster is healthy";

const LINE_BYTES_MAX: u64 = 128;
/// The number of damaged responses after which the object itself counts as damaged.
const READS_MAX: u32 = 3;

/// The reason why a cluster may not write into a store.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum ClaimError {
    /// The store belongs to another cluster.
    #[error("the store belongs to cluster {owner}, and this is cluster {cluster}; {NEW_PREFIX}")]
    Foreign {
        /// The number of the cluster that owns the store.
        owner: u128,
        /// The number of the cluster that wanted to write.
        cluster: u64,
    },
    /// The store belongs to another cluster that has the same number.
    #[error(
        "the store has the backup of another cluster {0}, which was formatted or restored separately; {NEW_PREFIX}"
    )]
    OtherHistory(u64),
    /// The store has an identity, but the node does not yet know its own timeline, so it cannot compare the two.
    #[error(
        "the store has a backup at level 6, and this node does not know yet whether it is its own; if that lasts, {NEW_PREFIX}"
    )]
    OriginUnknown,
    /// The store that the node knows from this address is no longer there.
    #[error(
        "the store that was at this address is gone; mount its share, or put its objects back. If they are lost, {NEW_PREFIX}"
    )]
    Gone,
    /// The store that the node was using has been replaced by another store of the same cluster.
    #[error(
        "another store of this cluster has taken the place of the one at this address; put that one back, or restart the node"
    )]
    Replaced,
    /// The cluster runs on copies of data folders, and the store belongs to the original cluster.
    #[error(
        "this node runs on a copied data folder, and writes nothing to the store of the original. If this cluster is \
        the real one and the original will never run again, start each node once with --take-over. Otherwise {NEW_PREFIX}"
    )]
    Copy,
    /// The owner could not be determined. A later attempt may succeed.
    #[error(transparent)]
    Object(#[from] ObjectError),
}

impl ClaimError {
    /// Returns whether the store is known to be the wrong one, and not merely unknown.
    pub(crate) const fn is_final(&self) -> bool {
        !matches!(self, Self::Object(_) | Self::OriginUnknown | Self::Copy)
    }
}

/// Makes sure that the store is this cluster's, and takes ownership if it has no owner. Every
/// procedure that writes must call this first.
///
/// # Errors
/// Fails if the store belongs to another cluster or cannot be read.
pub async fn claim(store: &Store, cluster: u64) -> Result<(), ClaimError> {
    if has_owner(store, cluster).await? {
        return Ok(());
    }
    (owner_of_segments(store).await?).map_or(Ok(()), |owner| compare(owner, cluster))?;
    let create = Task::Create {
        name: OWNER.to_owned(),
        pieces: vec![encode(cluster).into()],
    };
    match store.perform(create).await {
        Ok(_) | Err(StoreError::Exists) if has_owner(store, cluster).await? => Ok(()),
        Ok(_) | Err(StoreError::Exists) => Err(ObjectError::Missing(OWNER.to_owned()).into()),
        Err(error) => Err(ObjectError::of_task(OWNER, error).into()),
    }
}

/// Returns whether the store has the object `owner`, and fails if that names another cluster.
pub(crate) async fn has_owner(store: &Store, cluster: u64) -> Result<bool, ClaimError> {
    let owner = read_line(store, OWNER, parse).await?;
    owner.map_or(Ok(false), |owner| {
        compare(owner.into(), cluster).map(|()| true)
    })
}

fn compare(owner: u128, cluster: u64) -> Result<(), ClaimError> {
    match owner == u128::from(cluster) {
        true => Ok(()),
        false => Err(ClaimError::Foreign { owner, cluster }),
    }
}

fn encode(cluster: u64) -> String {
    let checksum = xxh3_64(&cluster.to_le_bytes());
    format!("cluster {cluster} {checksum:016x}\n")
}

fn parse(content: &[u8]) -> Option<u64> {
    let text = str::from_utf8(content).ok()?;
    let cluster = text.split(' ').nth(1)?.parse().ok()?;
    (encode(cluster) == text).then_some(cluster)
}

/// Reads an object that is one line of text, or returns `None` if it does not exist.
pub(crate) async fn read_line<T>(
    store: &Store,
    name: &str,
    parse: fn(&[u8]) -> Option<T>,
) -> Result<Option<T>, ObjectError> {
    for _ in 0..READS_MAX {
        match store
            .read_range(name, 0..LINE_BYTES_MAX)
            .await
            .map(|content| parse(&content))
        {
            Ok(None) => {}
            Err(ObjectError::Missing(_)) => return Ok(None),
            read => return read,
        }
    }
    let cause = "it names no cluster; delete it, and the nodes create it again";
    Err(ObjectError::damaged(name, cause))
}

/// Returns the cluster that wrote the store's segments, or `None` if there are none.
pub(crate) async fn owner_of_segments(store: &Store) -> Result<Option<u128>, ObjectError> {
    let groups = store.port.groups().await;
    let mut unreadable = None;
    for group in groups.map_err(|error| ObjectError::of_job("v1/", error))? {
        let manifest = store.manifest(Manifest::empty(group), u64::MAX..=u64::MAX);
        for stored in manifest.await?.segments().iter().rev().take(3) {
            match open(store, stored.segment).await {
                Ok(segment) => return Ok(Some(segment.spec().cluster)),
                Err(error) if error.is_loss() => unreadable = Some(error),
                Err(error) => return Err(error),
            }
        }
    }
    unreadable.map_or(Ok(None), Err)
}

async fn open(store: &Store, segment: Segment) -> Result<SegmentReader<Vec<u8>>, ObjectError> {
    let file = store.segment(segment).await?;
    SegmentReader::open(file).map_err(|damage| ObjectError::damaged(&segment.object(), damage))
}

/// Downloads a stored segment, and returns one of its entries.
///
/// # Errors
/// Fails if the segment cannot be read, or does not hold this index.
pub(crate) async fn stored_entry(
    store: &Store,
    segment: Segment,
    index: u64,
) -> Result<OwnedEntry, ObjectError> {
    let entry = open(store, segment).await?.entry(index);
    let entry = entry.map_err(|damage| ObjectError::damaged(&segment.object(), damage))?;
    entry.ok_or_else(|| ObjectError::damaged(&segment.object(), format!("it lacks entry {index}")))
}

#[test]
fn every_changed_or_missing_byte_of_the_owner_is_noticed() {
    let content = encode(49).into_bytes();
    assert_eq!(parse(&content), Some(49));
    for at in 0..content.len() {
        assert_eq!(parse(&content[..at]), None);
        for bit in 0..8 {
            let mut changed = content.clone();
            changed[at] ^= 1 << bit;
            assert_eq!(parse(&changed), None);
        }
    }
}
