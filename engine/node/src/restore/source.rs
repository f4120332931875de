//! The store from which a restore reads. It refuses every request that would change the store.

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::task::Poll;
use std::time::Duration;

use backup::catalog::{self, Route, RouteError};
use backup::runner::{Runner, Store};
use backup::standby::{self, Pace};
use cold::key::{FileKeeper, KeyKeeper};
use cold::location::Location;
use cold::manifest::Manifest;
use cold::store::remote::{Remote, Wake};
use cold::store::{Busy, Ended, ObjectStore, StoreError, Task};

use super::{RestoreFailure, RestoreOptions};
use crate::config::archive::ColdOptions;
use crate::config::clock::SystemClock;
use crate::config::error::EngineError;
use crate::storage::keys::{Provider, read_cold_keys};

/// The number of attempts for each request while a restore looks for the objects that it needs. The attempts take about
/// two seconds if the store refuses connections. Downloads retry as usual.
const ROUTE_ATTEMPTS: u32 = 5;

/// The longest time between two polls of a procedure (an `async` function that uses the store), in
/// nanoseconds.
const POLL_NS_MAX: u64 = 50_000_000;

/// The number of low bits in a store request's token that a procedure may use. The high bits hold the
/// procedure's number.
const TOKEN_BITS: u32 = 32;

/// One thread's connection to the store.
pub(super) struct Source {
    access: Access,
    store: ReadOnly,
    woken: Receiver<()>,
    /// The manifests that a standby has read last.
    manifests: Vec<Manifest>,
    pace: Pace,
}

/// The address and the keys of the store.
#[derive(Clone)]
pub(super) struct Access {
    location: Location,
    cold_keys: Option<FileKeeper>,
    keys: Option<Provider>,
}

struct ReadOnly {
    remote: Remote,
    /// The number of the current procedure, by which late answers to earlier procedures are recognized.
    procedure: u64,
    refused: Vec<Ended>,
}

impl ObjectStore for &mut ReadOnly {
    fn submit(&mut self, token: u64, task: Task) -> Result<(), Busy> {
        if let Task::Get { .. } | Task::Head { .. } | Task::List { .. } | Task::OpenKey(_) = task {
            return (self.remote).submit(self.procedure << TOKEN_BITS | token, task);
        }
        let result = Err(StoreError::Denied("a restore only reads".to_owned()));
        self.refused.push(Ended { token, result });
        Ok(())
    }

    fn poll(&mut self, ended: &mut Vec<Ended>) {
        let mut all = Vec::new();
        self.remote.poll(&mut all);
        for Ended { token, result } in all {
            let token = token ^ self.procedure << TOKEN_BITS;
            if token >> TOKEN_BITS == 0 {
                ended.push(Ended { token, result });
            }
        }
        ended.append(&mut self.refused);
    }
}

impl Source {
    pub(super) fn open(options: &RestoreOptions) -> Result<Self, RestoreFailure> {
        Self::open_at(
            &options.from,
            options.cold_keys.clone(),
            options.keys.clone(),
        )
    }

    /// Opens a store with the keys in the file `cold_keys`, or else with `keys`.
    pub(super) fn open_at(
        address: &str,
        cold_keys: Option<PathBuf>,
        keys: Option<Provider>,
    ) -> Result<Self, RestoreFailure> {
        let mut cold = ColdOptions::at(address.to_owned());
        cold.keys = cold_keys;
        let location = address.parse().map_err(|source| {
            let address = address.to_owned();
            EngineError::ColdAddress { address, source }
        })?;
        Self::with(Access {
            location,
            cold_keys: read_cold_keys(&cold)?,
            keys,
        })
    }

    /// Returns what another thread needs to open the store.
    pub(super) fn access(&self) -> Access {
        self.access.clone()
    }

    pub(super) fn with(access: Access) -> Result<Self, RestoreFailure> {
        // Refuse a missing folder, which would otherwise look like an empty store.
        if let Location::Folder(folder) = &access.location
            && !folder.is_dir()
        {
            return Err(RestoreFailure::NoStore(folder.clone()));
        }
        let key_provider: Option<Box<dyn KeyKeeper>> = match access.clone() {
            Access {
                cold_keys: Some(file),
                ..
            } => Some(Box::new(file)),
            Access { keys, .. } => keys.map(|provider| Box::new(provider) as _),
        };
        let (wake, woken) = channel();
        // The send fails only if the source was dropped.
        let wake: Wake = Arc::new(move || wake.send(()).unwrap_or_default());
        let remote = Remote::open(&access.location, key_provider, wake).map_err(|source| {
            let address = access.location.to_string();
            EngineError::ColdStore { address, source }
        })?;
        let store = ReadOnly {
            remote: remote.finding_all_hidden(),
            procedure: 0,
            refused: Vec::new(),
        };
        Ok(Self {
            access,
            store,
            woken,
            manifests: Vec::new(),
            pace: Pace::default(),
        })
    }

    /// Runs a procedure to its end.
    pub(super) fn run<T>(&mut self, procedure: impl AsyncFnOnce(&Store) -> T) -> T {
        let output = self.run_unless(&|| false, procedure);
        output.expect("nothing cancels it")
    }

    /// Runs a procedure, and drops it if it has not ended after this many nanoseconds.
    pub(super) fn run_within<T>(
        &mut self,
        nanoseconds: u64,
        procedure: impl AsyncFnOnce(&Store) -> T,
    ) -> Option<T> {
        let end = SystemClock.now().plus(nanoseconds);
        self.run_unless(&|| SystemClock.now() >= end, procedure)
    }

    /// Runs a procedure, and drops it as soon as `is_cancelled` returns true.
    fn run_unless<T>(
        &mut self,
        is_cancelled: &dyn Fn() -> bool,
        procedure: impl AsyncFnOnce(&Store) -> T,
    ) -> Option<T> {
        self.store.procedure += 1;
        let runner = Runner::new(&mut self.store, false);
        let wait = |time| {
            // The procedure is polled after a timeout too, so the result does not matter.
            let _ = self.woken.recv_timeout(time);
            self.woken.try_iter().for_each(drop);
            !is_cancelled()
        };
        drive(runner, procedure, wait)
    }

    /// Returns the objects from which a time can be restored, avoiding the objects in `lost`.
    pub(super) fn route(
        &mut self,
        at: Option<u64>,
        lost: &BTreeSet<String>,
    ) -> Result<Route, RouteError> {
        self.run(async |store| {
            catalog::route_avoiding(&store.with_attempts(ROUTE_ATTEMPTS), at, lost).await
        })
    }

    /// Returns the objects that take the groups from these applied indexes to the newest restore
    /// point. Returns `None` if it was cancelled.
    pub(super) fn route_onward(
        &mut self,
        applied: &[u64],
        is_cancelled: &dyn Fn() -> bool,
    ) -> Result<Option<Route>, RouteError> {
        let mut manifests = std::mem::take(&mut self.manifests);
        let route = self.run_unless(is_cancelled, async |store| {
            let store = store.with_attempts(ROUTE_ATTEMPTS);
            // A group without any state is restored faster from a base snapshot.
            let onward = match applied.iter().all(|index| *index == 0) {
                true => Ok(None),
                false => standby::route_onward(&store, applied, &mut manifests).await,
            };
            match onward {
                Ok(Some(route)) => Ok(route),
                Err(error) if !error.is_permanent() => Err(error.into()),
                _ => catalog::route(&store, None).await,
            }
        });
        self.manifests = manifests;
        let route = route.transpose()?;
        route.iter().for_each(|route| self.pace.saw(route));
        Ok(route)
    }

    /// Fails if `route` leads to an earlier restore point than the newest that the backup ever had.
    pub(super) fn check_newest(&mut self, route: &Route) -> Result<(), RouteError> {
        self.run(async |store| {
            route
                .check_newest(&store.with_attempts(ROUTE_ATTEMPTS))
                .await
        })
    }

    /// Returns true if it is time for a standby to look for a new restore point.
    pub(super) fn is_due(&mut self, is_cancelled: &dyn Fn() -> bool) -> bool {
        let mut manifests = std::mem::take(&mut self.manifests);
        let mut pace = std::mem::take(&mut self.pace);
        let is_due = self.run_unless(is_cancelled, async |store| {
            (pace.is_due(&store.with_attempts(ROUTE_ATTEMPTS), &mut manifests)).await
        });
        (self.manifests, self.pace) = (manifests, pace);
        is_due == Some(true)
    }
}

/// Runs a procedure that uses the clock of a store, but none of its objects.
pub(super) fn run_locally<T>(procedure: impl AsyncFnOnce(&Store) -> T) -> T {
    let wait = |time| {
        std::thread::park_timeout(time);
        true
    };
    let runner = Runner::new(NoStore, false);
    drive(runner, procedure, wait).expect("nothing cancels it")
}

struct NoStore;

impl ObjectStore for NoStore {
    fn submit(&mut self, _: u64, _: Task) -> Result<(), Busy> {
        unreachable!("a local procedure uses no objects")
    }

    fn poll(&mut self, _: &mut Vec<Ended>) {}
}

/// Polls a procedure until it ends, or until `wait` returns false.
fn drive<T>(
    mut runner: Runner<impl ObjectStore>,
    procedure: impl AsyncFnOnce(&Store) -> T,
    mut wait: impl FnMut(Duration) -> bool,
) -> Option<T> {
    let store = runner.store();
    let mut procedure = std::pin::pin!(procedure(&store));
    loop {
        let (now, wall) = (SystemClock.now().0, SystemClock.wall());
        if let Poll::Ready(output) = runner.poll(procedure.as_mut(), now, wall) {
            return Some(output);
        }
        let until = runner.wake_at().unwrap_or(u64::MAX);
        let time = until.saturating_sub(SystemClock.now().0).min(POLL_NS_MAX);
        if !wait(Duration::from_nanos(time)) {
            return None;
        }
    }
}
