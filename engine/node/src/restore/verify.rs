//! Verifies a backup by reading all its objects and replaying its newest restore point.

use std::collections::BTreeSet;
use std::fs;
use std::path::PathBuf;

use backup::catalog::{self, Period, Route};
use backup::name::StateName;
use backup::restorable::Restorable;
use backup::runner::Store;
use backup::verification::Verification;

use super::source::Source;
use super::{RestoreFailure, Restorer};
use crate::config::error::EngineError;
use crate::storage::keys::Provider;

/// A backup in which no object is missing or damaged. Times are in nanoseconds since the Unix epoch.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Verified {
    /// The number of the cluster that made the backup.
    pub cluster: u64,
    /// The time of the newest restore point. Replaying it has reproduced the state that the cluster had.
    pub newest: u64,
    /// The periods that can be restored, oldest first.
    pub periods: Vec<Period>,
}

impl Restorer {
    /// Reads every object of the backup at this address, and then replays one group at a time in the temporary
    /// folder. The store is only read, and its cluster may be running.
    ///
    /// # Errors
    /// Fails with `Damaged` if objects are missing or damaged, and otherwise as a restore of the newest time would.
    pub fn verify(&self, store: &str, keys: Option<Provider>) -> Result<Verified, RestoreFailure> {
        let is_secret = keys.is_some();
        let mut source = Source::open_at(store, None, keys)?;
        let route = source.route(None, &BTreeSet::new())?;
        let machines = self.machines_of(&route)?;
        let periods = source.run(async |store| read_all(store, &route, &*machines).await)?;
        source.check_newest(&route)?;
        for group in 0..route.groups.len() as u64 {
            let scratch = Scratch::create()?;
            let mut copy = self.copy(&route, group, &scratch.0, is_secret)?;
            source.run(async |store| copy.advance(store, &route, &|_| {}).await)?;
        }
        Ok(Verified {
            cluster: route.moment.source().cluster,
            newest: route.time,
            periods,
        })
    }
}

/// Reads every object, and returns the periods that can be restored.
async fn read_all(
    store: &Store,
    route: &Route,
    machines: &dyn Restorable,
) -> Result<Vec<Period>, RestoreFailure> {
    store.learn_splits(&route.moment.splits());
    let mut verification = Verification::new(store, true, &|_| {}).of(machines);
    verification.check_moments().await?;
    for group in 0..route.groups.len() as u64 {
        verification.check_group(group).await?;
        verification.check_log(group).await?;
    }
    if !verification.defects.is_empty() {
        return Err(RestoreFailure::Damaged(verification.defects));
    }
    let outdated = BTreeSet::from_iter(verification.outdated.iter().map(StateName::object));
    Ok(catalog::periods(store, &outdated).await?)
}

/// A private folder with an unguessable name, which is removed when this value is dropped.
struct Scratch(PathBuf);

impl Scratch {
    fn create() -> Result<Self, EngineError> {
        let random = ring::rand::generate(&ring::rand::SystemRandom::new());
        let random = u128::from_le_bytes(random.expect("the kernel has random bytes").expose());
        let dir = std::env::temp_dir().join(format!("quorate-replay-{random:032x}"));
        wal::private::create_dir_all(&dir).map_err(EngineError::file("create", &dir))?;
        Ok(Self(dir))
    }
}

impl Drop for Scratch {
    fn drop(&mut self) {
        // Ignore errors, because the system eventually clears its temporary folder.
        let _ = fs::remove_dir_all(&self.0);
    }
}
