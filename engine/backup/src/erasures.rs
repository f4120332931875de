//! The store's lists of erased attachments. They keep a restore to an earlier time from bringing an erased attachment
//! back.
//!
//! - A restore point is stored only after all erasures up to its barriers have been stored.
//! - A list's name begins with the time of its newest erasure, so a restore reads only the lists that are newer than
//!   the restored time.
//! - The lists may overlap, because every new maker of restore points stores all erasures again.

use std::collections::BTreeMap;

use cold::kinds::Kind;
use cold::name::ContentHash;
use cold::store::Listed;
use zerocopy::little_endian::{U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::error::ObjectError;
use crate::runner::{InOrder, Store};

const ERASURES: &str = Kind::Erasures.row().place;

/// The most erasures in one object.
pub(crate) const ERASURES_MAX: usize = 1 << 16;

/// The number of alternative names under which one list can be stored.
const COPIES_MAX: u8 = 16;

/// The number of objects that are read concurrently.
const OBJECTS_AT_ONCE: usize = 16;

/// The latest erasure of one record's data.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct Erasure {
    /// The record's id.
    pub owner: U128,
    /// The time of the erasure.
    pub time: U64,
    /// Only the state machine reads these bytes.
    rest: [u8; 40],
}

/// The erasures that were made after the restored time, which a restore must apply too.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Later {
    /// The latest erasure of each record, in the order of the ids.
    pub erasures: Vec<Erasure>,
    /// The defects of the lists that cannot be read.
    pub lost: Vec<ObjectError>,
}

/// Stores a list of at most 65,536 erasures, and returns the name of its object.
///
/// # Errors
/// Fails if the store fails.
pub async fn put(store: &Store, cluster: u64, erasures: &[Erasure]) -> Result<String, ObjectError> {
    let time = erasures.iter().map(|one| one.time.get()).max().unwrap_or(0);
    let hash = ContentHash::of(erasures.as_bytes());
    let name = format!(
        "{ERASURES}{time:020}-{cluster:020}-{:.32}",
        hash.to_string()
    );
    // A damaged object may have the name. That must not stop the backup, so the list takes the next free name.
    for copy in 0..COPIES_MAX - 1 {
        let name = format!("{name}-{copy}");
        match store.put(&name, erasures.as_bytes(), hash).await {
            Err(error) if error.is_loss() => {}
            result => return result.map(|()| name),
        }
    }
    let name = format!("{name}-{}", COPIES_MAX - 1);
    store
        .put(&name, erasures.as_bytes(), hash)
        .await
        .map(|()| name)
}

/// Returns the erasures that a cluster has made after this time.
///
/// # Errors
/// Fails if the store or the key provider fails.
pub async fn after(store: &Store, cluster: u64, time: u64) -> Result<Later, ObjectError> {
    let mut listed = store
        .list_from(ERASURES, &format!("{ERASURES}{time:020}"))
        .await?;
    let cluster = format!("{cluster:020}");
    listed.retain(|one| one.name.split('-').nth(1) == Some(&cluster));
    // The copies of one list have the same name up to the last hyphen.
    let copies = listed.chunk_by(|one, next| {
        one.name.rsplit_once('-').map(|it| it.0) == next.name.rsplit_once('-').map(|it| it.0)
    });
    let mut lists = InOrder::new(copies.map(|copies| get_any(store, copies)), OBJECTS_AT_ONCE);
    let (mut latest, mut lost) = (BTreeMap::new(), Vec::new());
    while let Some(list) = lists.next_result().await {
        match list {
            Err(error) if error.is_loss() => lost.push(error),
            list => {
                for erasure in list?.into_iter().filter(|one| one.time > time) {
                    let known = latest.entry(erasure.owner.get()).or_insert(erasure);
                    known.time = known.time.max(erasure.time);
                }
            }
        }
    }
    let erasures = latest.into_values().collect();
    Ok(Later { erasures, lost })
}

/// Reads the first intact copy of a list.
async fn get_any(store: &Store, copies: &[Listed]) -> Result<Vec<Erasure>, ObjectError> {
    let mut list = Ok(Vec::new());
    for copy in copies {
        list = get(store, &copy.name).await;
        if !list.as_ref().is_err_and(ObjectError::is_loss) {
            break;
        }
    }
    list
}

async fn get(store: &Store, name: &str) -> Result<Vec<Erasure>, ObjectError> {
    let content = store.get(name).await?;
    let list = <[Erasure]>::ref_from_bytes(&content).map(<[Erasure]>::to_vec);
    list.map_err(|_| ObjectError::damaged(name, "it is no list of erasures"))
}
