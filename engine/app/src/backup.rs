//! Restores an application's backup, keeps a standby from it, or verifies it.

// The size of the error depends on the features, so the lint does not always fire.
#![allow(clippy::result_large_err, reason = "a restore returns once")]

use std::io;
use std::path::Path;

use node::EngineError;
use node::restore::{Origin, RestoreFailure, RestoreOptions, Restorer, Standby, Verified};
use node::storage::keys::Provider;

use crate::app::App;
use crate::app_machine::Factory;
use crate::host::Host;

impl<A: App> Host<A> {
    /// Restores a backup into the folder of a node of a new cluster, which is then started like any other. `at` is a
    /// time in nanoseconds since the Unix epoch, or `None` for the newest restore point. The other nodes must be
    /// restored to the time in the result.
    ///
    /// # Errors
    /// Fails if the options, the folder or the store cannot be used, if another application or a later version has
    /// made the backup, or if the backup does not cover the time.
    pub fn restore(options: &RestoreOptions, at: Option<u64>) -> Result<Origin, RestoreFailure> {
        let restored = Self::restorer().restore(options, at, &|progress| progress.log());
        restored.map_err(without_flags)
    }

    /// Runs a standby in the folder. The standby applies every new restore point until it is
    /// [promoted](Standby::promote).
    ///
    /// # Errors
    /// Fails at once if a restore with these options would fail. [`Standby::status`] shows later errors.
    pub fn standby(options: RestoreOptions) -> Result<Standby, RestoreFailure> {
        Self::restorer().standby(options).map_err(without_flags)
    }

    /// Reads every object of a backup, and replays its newest restore point. The cluster may be running.
    ///
    /// # Errors
    /// Fails if an object is missing or damaged, or if the replay does not give the state that the cluster had.
    pub fn verify(store: &str, keys: Option<Provider>) -> Result<Verified, RestoreFailure> {
        Self::restorer().verify(store, keys).map_err(without_flags)
    }

    /// Returns the restorer behind `restore`, `standby` and `verify`, for a caller that wants to show their
    /// progress.
    #[must_use]
    pub fn restorer() -> Restorer {
        restorer(Factory::of::<A>())
    }
}

/// Fails if the folder holds a standby or an unfinished restore.
pub(crate) fn check_finished(dir: &Path) -> Result<(), EngineError> {
    let cause =
        "it holds a standby or an unfinished restore; promote it, or call `Host::restore` again";
    match node::restore::is_unfinished(dir) {
        true => Err(EngineError::file("open", dir)(io::Error::other(cause))),
        false => Ok(()),
    }
}

/// Rewrites the errors that call the store `--cold`, because a restore gets its store as an argument.
fn without_flags(failure: RestoreFailure) -> RestoreFailure {
    let (store, cause) = match failure {
        RestoreFailure::Engine(EngineError::ColdAddress { source, .. }) => {
            ("the object store".to_owned(), source.to_string())
        }
        RestoreFailure::Engine(EngineError::ColdStore { address, source }) => {
            (address, source.to_string())
        }
        other => return other,
    };
    EngineError::file("open", store)(io::Error::other(cause)).into()
}

fn restorer(factory: Factory) -> Restorer {
    let (name, version) = (
        factory.versions.name(),
        factory.versions.newest().tag.version,
    );
    Restorer::named(name, version, move |_, _| Box::new(factory.offline()))
}
