//! Keeps a cluster from writing into the store of another.
//!
//! The first cluster that uses a store creates the object `owner`, which has its number. Earlier
//! versions created no such object, so their stores are recognized by a sealed segment's header.
//!
//! Two clusters can have the same number, for example a cluster and a copy of its folders. Only
//! their logs tell them apart, so each group's leader also compares its log with the stored one.

use cold::jobs::groups::Groups;
use cold::manifest::Manifest;
use cold::name::Segment;
use cold::store::{Outcome, StoreError, Task};
use sealed::{OwnedEntry, SegmentReader};
use xxhash_rust::xxh3::xxh3_64;

use crate::error::ObjectError;
use crate::runner::Store;

/// The name of the object that says which cluster a store belongs to. It is never encrypted.
pub const OWNER: &str = "owner";

/// The advice for a cluster whose store has another history.
pub const NEW_PREFIX: &str = "start all nodes with a new, empty prefix or folder in --cold";

const OWNER_BYTES_MAX: u64 = 128;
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
    /// The owner could not be determined. A later attempt may succeed.
    #[error(transparent)]
    Object(#[from] ObjectError),
}

/// Makes sure that the store is this cluster's, and takes it if it is nobody's. Every procedure
/// that writes must call this first.
///
/// # Errors
/// Fails if the store belongs to another cluster or cannot be read.
pub async fn claim(store: &Store, cluster: u64) -> Result<(), ClaimError> {
    let own = |owner: u128| match owner == u128::from(cluster) {
        true => Ok(()),
        false => Err(ClaimError::Foreign { owner, cluster }),
    };
    match read_owner(store).await {
        Err(ObjectError::Missing(_)) => {}
        owner => return own(owner?.into()),
    }
    owner_of_segments(store).await?.map_or(Ok(()), own)?;
    let create = Task::Create {
        name: OWNER.to_owned(),
        pieces: vec![encode(cluster).into()],
    };
    match store.perform(create).await {
        Ok(_) | Err(StoreError::Exists) => own(read_owner(store).await?.into()),
        Err(error) => Err(ObjectError::of_task(OWNER, error).into()),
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

async fn read_owner(store: &Store) -> Result<u64, ObjectError> {
    for _ in 0..READS_MAX {
        let get = Task::Get {
            name: OWNER.to_owned(),
            range: 0..OWNER_BYTES_MAX,
        };
        let outcome = store.perform(get).await;
        if let Outcome::Bytes(content) = outcome.map_err(|it| ObjectError::of_task(OWNER, it))?
            && let Some(cluster) = parse(&content)
        {
            return Ok(cluster);
        }
    }
    let cause = "it names no cluster; delete it, and the nodes create it again";
    Err(ObjectError::damaged(OWNER, cause))
}

/// Returns the cluster that wrote the store's segments, or `None` if there are none.
async fn owner_of_segments(store: &Store) -> Result<Option<u128>, ObjectError> {
    let groups = store.run(Groups::new()).await;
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
pub async fn stored_entry(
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
