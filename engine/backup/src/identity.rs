//! The identity of an object store, which says whose data it holds (docs/internals/formats-cold.md). It
//! names a cluster and its *timeline*, which changes when the cluster is formatted again or restored.
//!
//! The object `owner` has only the cluster's number, which stays the same if the cluster is formatted again. From
//! format level 6 on, the object `identity` adds the timeline's id, called its *origin*, and a number for the store
//! itself. The leader of group 0 creates `identity` after verifying that the stored log matches the leader's log.
//!
//! A node remembers which store it has found at an address. If `owner`, `identity` and the log later
//! vanish from there, the node assumes an unmounted network share or an emptied bucket, and does not
//! create a new store.

use std::fmt;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use cold::store::{StoreError, Task};
use shard::founding::{NodeFounding, StoredHistory};
use shard::log_archive::orders::Standing;
use xxhash_rust::xxh3::xxh3_64;

use crate::error::ObjectError;
use crate::mutants::{Mutant, is_planted};
use crate::ownership::{self, ClaimError};
use crate::runner::Store;

/// The name of the object. It is never encrypted.
pub const IDENTITY: &str = "identity";

const SECOND: u64 = 1_000_000_000;

/// The nanoseconds between two checks of a store that is fully set up for this cluster. The next
/// constant applies to any other store.
const CHECK_EVERY_NS: u64 = 10 * SECOND;
const RECHECK_EVERY_NS: u64 = SECOND / 2;

/// The nanoseconds for which a transient error or a store without an identity is not reported.
const SETTLE_NS: u64 = 5 * SECOND;

/// The content of the object `identity`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Identity {
    /// The cluster's number.
    pub cluster: u64,
    /// The id of the cluster's timeline, which changes when the cluster is restored or formatted
    /// again.
    pub origin: u64,
    /// A number that tells this store from other stores of the same timeline.
    pub store: u64,
}

impl fmt::Display for Identity {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            cluster,
            origin,
            store,
        } = self;
        write!(f, "cluster {cluster} origin {origin} store {store:016x}")
    }
}

impl Identity {
    /// Returns the content of the object.
    #[must_use]
    pub fn encode(&self) -> String {
        let text = self.to_string();
        format!("{text} {:016x}\n", xxh3_64(text.as_bytes()))
    }

    /// Returns `None` unless the bytes are an intact identity.
    #[must_use]
    pub fn parse(content: &[u8]) -> Option<Self> {
        let text = str::from_utf8(content).ok()?;
        let mut values = text.split(' ').skip(1).step_by(2);
        let identity = Self {
            cluster: values.next()?.parse().ok()?,
            origin: values.next()?.parse().ok()?,
            store: u64::from_str_radix(values.next()?, 16).ok()?,
        };
        (identity.encode() == text).then_some(identity)
    }
}

/// Returns the identity of a store, or `None` if no cluster at format level 6 has used it.
///
/// # Errors
/// Fails if the store fails or the object is damaged.
pub async fn read(store: &Store) -> Result<Option<Identity>, ObjectError> {
    ownership::read_line(store, IDENTITY, Identity::parse).await
}

/// The state in which a cluster may find a store that it is allowed to use.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Found {
    /// The store has no owner.
    #[default]
    Empty,
    /// The store has the cluster's number, and no identity.
    Owned,
    /// The store has the cluster's identity.
    Identified(Identity),
}

/// The result of a check.
pub(crate) type Verdict = Result<Found, ClaimError>;

#[derive(Debug, Default)]
struct Knowledge {
    cluster: Option<u64>,
    node_founding: NodeFounding,
    origin: Option<u64>,
    /// True while this node leads group 0, and has verified that the stored log matches its own log.
    is_surveyed: bool,
    /// The most advanced state (empty, owned or identified) in which this node has ever found the store
    /// at this address.
    remembered: Found,
    /// The identity that this process has found first.
    seen: Option<Identity>,
    /// The time and the result of the newest check. `since` is the time from which all checks have had
    /// that result.
    checked: Option<(u64, Verdict)>,
    since: u64,
}

/// The facts by which a node recognizes its own store. The node's threads share them as clones.
#[derive(Clone, Debug, Default)]
pub struct Expectation(Arc<Mutex<Knowledge>>);

impl Expectation {
    /// Creates a node's expectation. `remembered` is what the node has found at the store's address before.
    ///
    /// A new node starts a cluster only after it has checked that the store holds no backup with the same cluster
    /// number.
    #[must_use]
    pub fn new(cluster: u64, remembered: Found, node_founding: NodeFounding) -> Self {
        if node_founding.id() == 0 {
            node_founding.set_stored_history(StoredHistory::Unknown);
        }
        let cluster = Some(cluster);
        let known = Knowledge {
            cluster,
            node_founding,
            remembered,
            ..Knowledge::default()
        };
        Self(Arc::new(Mutex::new(known)))
    }

    fn known(&self) -> MutexGuard<'_, Knowledge> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns what the node must remember across a restart.
    #[must_use]
    pub fn remembered(&self) -> Found {
        self.known().remembered
    }

    pub(crate) fn has_cluster(&self) -> bool {
        self.known().cluster.is_some()
    }

    pub(crate) fn set_cluster(&self, cluster: u64) {
        self.known().cluster = Some(cluster);
    }

    /// Records the origin of group 0's timeline, and whether this node leads group 0 and has verified that the stored
    /// log matches its own log. Returns true if the store must be checked again.
    pub(crate) fn set_timeline(&self, origin: Option<u64>, is_surveyed: bool, now: u64) -> bool {
        let mut known = self.known();
        // Group 0 cannot report the id of the cluster's timeline (`origin`) while it installs a
        // snapshot, so keep the last known id.
        let (origin, before) = (origin.or(known.origin), (known.origin, known.is_surveyed));
        if origin != known.origin {
            known.since = now;
        }
        (known.origin, known.is_surveyed) = (origin, is_surveyed);
        let is_complete = matches!(known.checked, Some((_, Ok(Found::Identified(_)))));
        origin != before.0 || is_surveyed && !before.1 && !is_complete
    }

    /// Records an origin that another node has reported, unless one is known. Returns true if the store
    /// must be checked again.
    pub(crate) fn adopt_origin(&self, origin: Option<u64>) -> bool {
        let mut known = self.known();
        let is_new = known.origin.is_none() && origin.is_some();
        known.origin = known.origin.or(origin);
        is_new
    }

    /// Returns whether the last check of the store, by any of the node's threads, is too old.
    pub(crate) fn is_check_due(&self, now: u64) -> bool {
        let known = self.known();
        known.checked.as_ref().is_none_or(|(at, verdict)| {
            let is_complete = match verdict {
                Ok(Found::Identified(_)) => true,
                Ok(Found::Owned) => known.origin.is_none(),
                _ => false,
            };
            now >= at
                + if is_complete {
                    CHECK_EVERY_NS
                } else {
                    RECHECK_EVERY_NS
                }
        })
    }

    pub(crate) fn standing(&self, now: u64) -> Standing {
        let (known, mut standing) = (self.known(), Standing::default());
        if let Found::Identified(identity) = known.remembered {
            standing.store = identity.store;
        }
        let Some((at, verdict)) = &known.checked else {
            return standing;
        };
        let has_settled = now >= known.since + SETTLE_NS;
        match verdict {
            _ if now > at + 3 * CHECK_EVERY_NS => {
                standing.fault = Some("it does not answer".into())
            }
            Ok(Found::Identified(identity)) => {
                (standing.is_own, standing.identity) = (true, Some(identity.to_string().into()));
                standing.origin = Some(identity.origin);
            }
            Ok(found) => {
                standing.is_own = *found == Found::Owned && known.remembered == Found::Owned;
                let text = if *found == Found::Owned {
                    "no identity"
                } else {
                    "empty"
                };
                standing.identity = has_settled.then(|| text.into());
            }
            Err(error) => {
                standing.lacks_origin = has_settled && *error == ClaimError::OriginUnknown;
                standing.fault =
                    (has_settled || error.is_final()).then(|| error.to_string().into());
            }
        }
        standing
    }

    /// Acts as [`Self::look`], and records the result for the whole node.
    pub(crate) async fn check(&self, store: &Store, will_write: bool) -> Verdict {
        let verdict = match self.look_for_history(store).await {
            Ok(()) => self.look(store, will_write).await,
            Err(error) => Err(error.into()),
        };
        let known = &mut *self.known();
        let before = known.checked.replace((store.now(), verdict.clone()));
        if before.map(|(_, verdict)| verdict.ok()) != Some(verdict.clone().ok()) {
            known.since = store.now();
        }
        match verdict {
            Ok(Found::Identified(identity)) => {
                (known.remembered, known.seen) = (Found::Identified(identity), Some(identity));
            }
            Ok(Found::Owned) if known.remembered == Found::Empty => known.remembered = Found::Owned,
            _ => {}
        }
        verdict
    }

    /// Checks whether the store has a backup of a cluster with this number, and passes the result to a new node, which
    /// needs it before it starts the cluster.
    async fn look_for_history(&self, store: &Store) -> Result<(), ObjectError> {
        let node_founding = self.node_founding();
        if node_founding.id() == 0 && node_founding.stored_history() == StoredHistory::Unknown {
            node_founding.set_stored_history(self.history_in(store).await?);
        }
        Ok(())
    }

    /// Returns whether `other` is a store that this same cluster used before its present store. No other cluster can
    /// then depend on `other`.
    ///
    /// Returns `None` while the present store has no identity to compare with.
    ///
    /// # Errors
    /// Fails if that store fails or its identity is damaged.
    pub async fn has_used(&self, other: &Store) -> Result<Option<bool>, ObjectError> {
        let Some(identity) = read(other).await? else {
            return Ok(Some(false));
        };
        let known = self.known();
        let Found::Identified(own) = known.remembered else {
            return Ok(None);
        };
        let is_copy = known.node_founding.may_be_of_original(identity.store);
        let is_same = (own.cluster, own.origin) == (identity.cluster, identity.origin);
        Ok(Some(is_same && !is_copy))
    }

    pub(crate) fn node_founding(&self) -> NodeFounding {
        self.known().node_founding.clone()
    }

    /// Finds out whether a store has a backup of a cluster with this node's cluster number.
    pub(crate) async fn history_in(&self, store: &Store) -> Result<StoredHistory, ObjectError> {
        let owner = match read(store).await? {
            Some(identity) => Some(identity.cluster.into()),
            None => ownership::owner_of_segments(store).await?,
        };
        let cluster = self.known().cluster.map(u128::from);
        Ok(match owner.is_some() && owner == cluster {
            true => StoredHistory::Present,
            false => StoredHistory::Absent,
        })
    }

    /// Checks that the store is this cluster's or has no owner. With `will_write`, it also takes
    /// ownership of a store that has no owner.
    pub(crate) async fn look(&self, store: &Store, will_write: bool) -> Verdict {
        let identity = read(store).await?;
        if let Some(identity) = identity.filter(|_| !is_planted(Mutant::IdentityUnchecked)) {
            return self.judge(identity);
        }
        let (cluster, remembered) = {
            let known = self.known();
            (known.cluster.unwrap_or_default(), known.remembered)
        };
        let was_there = remembered != Found::Empty && !is_planted(Mutant::IdentityUnchecked);
        if !ownership::has_owner(store, cluster).await? {
            if was_there && ownership::owner_of_segments(store).await?.is_none() {
                return Err(ClaimError::Gone);
            } else if !was_there && !will_write {
                return Ok(Found::Empty);
            }
            ownership::claim(store, cluster).await?;
        }
        let Some(identity) = self.new_identity(cluster, store) else {
            return Ok(Found::Owned);
        };
        let create = Task::Create {
            name: IDENTITY.to_owned(),
            pieces: vec![identity.encode().into()],
        };
        match store.perform(create).await {
            Ok(_) | Err(StoreError::Exists) => {}
            Err(error) => return Err(ObjectError::of_task(IDENTITY, error).into()),
        }
        read(store)
            .await?
            .map_or(Ok(Found::Owned), |stored| self.judge(stored))
    }

    /// Returns the identity for a store that has none, if this node may create it.
    fn new_identity(&self, cluster: u64, store: &Store) -> Option<Identity> {
        let known = self.known();
        let origin = known.origin.filter(|_| known.is_surveyed)?;
        let store = match known.remembered {
            Found::Identified(lost) => lost.store,
            _ => xxh3_64(
                [store.wall(), store.now()]
                    .map(u64::to_le_bytes)
                    .as_flattened(),
            ),
        };
        Some(Identity {
            cluster,
            origin,
            store,
        })
    }

    fn judge(&self, identity: Identity) -> Verdict {
        let known = self.known();
        let cluster = known.cluster.unwrap_or_default();
        let origin = known.origin.or(match known.remembered {
            Found::Identified(remembered) => Some(remembered.origin),
            _ => None,
        });
        match origin {
            _ if identity.cluster != cluster => Err(ClaimError::Foreign {
                owner: identity.cluster.into(),
                cluster,
            }),
            None => Err(ClaimError::OriginUnknown),
            Some(origin) if origin != identity.origin => Err(ClaimError::OtherHistory(cluster)),
            Some(_) if known.seen.is_some_and(|seen| seen != identity) => Err(ClaimError::Replaced),
            Some(_) if known.node_founding.may_be_of_original(identity.store) => {
                Err(ClaimError::Copy)
            }
            Some(_) => Ok(Found::Identified(identity)),
        }
    }
}

#[test]
fn every_changed_or_missing_byte_of_an_identity_is_noticed() {
    let identity = Identity {
        cluster: 49,
        origin: 1_798_000_000_123_456_789,
        store: 0xfeed,
    };
    let content = identity.encode().into_bytes();
    assert_eq!(Identity::parse(&content), Some(identity));
    for at in 0..content.len() {
        assert_eq!(Identity::parse(&content[..at]), None);
        for bit in 0..8 {
            let mut changed = content.clone();
            changed[at] ^= 1 << bit;
            assert_eq!(Identity::parse(&changed), None);
        }
    }
}
