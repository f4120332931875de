//! Remembers a node's *protections*, which are the security settings that it has run with, so that a start that omits
//! one is refused.
//!
//! Each protection has a marker file in the data folder. TLS and the disk's keys are remembered by
//! [`Security`] and by the keyring.

use std::io;
use std::path::{Path, PathBuf};

use crate::config::Options;
use crate::config::archive::Retention;
use crate::config::error::EngineError;
use crate::config::files::sync_dir;
use crate::node::security::Security;
use crate::storage::{founding, known_store};

/// The value of `action` in the [`EngineError::File`] that refuses a start for a missing protection.
pub const START: &str = "start the node of";
/// The file in the data folder that holds the last valid map of regions. The file is empty until a map has passed the
/// checks.
pub const MAP_FILE: &str = "map-used";
const COLD_MARKER: &str = "cold-used";

/// A security setting that a node remembers, and whether the present start has it and needs it.
#[derive(Clone, Copy, Debug)]
pub struct Protection {
    /// The setting's flag in `quorate start`.
    pub flag: &'static str,
    /// The name of the marker file.
    pub marker: &'static str,
    /// What the node would do without the setting, as in "serve everybody".
    pub consequence: &'static str,
    /// True if this start has the setting.
    pub is_given: bool,
    /// True if this start has something for the setting to protect, and nothing else protects it.
    pub is_needed: bool,
}

/// The error for a start that lacks a protection which the node had before.
#[derive(Debug, thiserror::Error)]
#[error("this node has run with {flag} before, and would now {consequence}")]
#[non_exhaustive]
pub struct Forgotten {
    /// The flag of the missing setting.
    pub flag: &'static str,
    consequence: &'static str,
    /// The file that the operator deletes to give the protection up.
    pub marker: PathBuf,
}

/// Returns the protections among a node's settings. `has_keys` is true if the node encrypts its disk,
/// even if those keys are not in `security` yet.
#[must_use]
pub fn of_node(options: &Options, security: &Security, has_keys: bool) -> [Protection; 5] {
    let cold = options.history.as_ref().and_then(|it| it.cold.as_ref());
    let is_gateway_open =
        security.trusts_network() && security.tls().is_none() && !security.is_gateway_private;
    [
        Protection {
            flag: "--tigerbeetle-users",
            marker: "gateway-users-used",
            consequence: "serve everybody",
            is_given: security.gateway_users.is_some() && !security.is_gateway_private,
            is_needed: is_gateway_open && options.tigerbeetle.is_some_and(|it| !it.anywhere),
        },
        Protection {
            flag: "--map",
            marker: MAP_FILE,
            consequence: "run outside its region",
            is_given: security.region().is_some(),
            is_needed: true,
        },
        Protection {
            flag: "--cold-keys",
            marker: "cold-keys-used",
            consequence: "store objects in clear",
            is_given: cold.is_some_and(|cold| cold.keys.is_some()),
            is_needed: cold.is_some() && !has_keys,
        },
        Protection {
            flag: "--cold-retention lock:TIME",
            marker: "cold-lock-used",
            consequence: "store objects without a lock",
            is_given: cold.is_some_and(|cold| matches!(cold.stay, Retention::Lock(_))),
            is_needed: cold.is_some(),
        },
        Protection {
            flag: "--cold",
            marker: COLD_MARKER,
            consequence: "make no backup",
            is_given: cold.is_some(),
            is_needed: true,
        },
    ]
}

/// Checks that a start has every protection that the node of the folder `dir` has had.
///
/// # Errors
/// Returns the first protection that is missing.
pub fn check(dir: &Path, protections: &[Protection]) -> Result<(), Forgotten> {
    let mut missing = (protections.iter()).filter(|one| one.is_needed && !one.is_given);
    match missing.find(|one| dir.join(one.marker).exists()) {
        None => Ok(()),
        Some(one) => Err(Forgotten {
            flag: one.flag,
            consequence: one.consequence,
            marker: dir.join(one.marker),
        }),
    }
}

/// Records the given protections in a formatted data folder.
///
/// # Errors
/// Fails if a marker file cannot be written.
pub fn remember(dir: &Path, protections: &[Protection]) -> Result<(), EngineError> {
    let mut given = protections.iter().filter(|one| one.is_given);
    given.try_for_each(|one| mark(dir, one.marker))
}

/// Records the protection `--cold` for a folder that had an object store under version 0.1.3. This happens only once,
/// so that the operator can delete the marker.
pub(super) fn inherit(dir: &Path) -> Result<(), EngineError> {
    const DONE: &str = "cold-inherited";
    let has = |name| dir.join(name).exists();
    if has(known_store::NAME) && !has(founding::NAME) && !has(DONE) {
        mark(dir, COLD_MARKER)?;
        mark(dir, DONE)?;
    }
    Ok(())
}

fn mark(dir: &Path, name: &str) -> Result<(), EngineError> {
    let marker = dir.join(name);
    if marker.exists() {
        return Ok(());
    }
    wal::private::create(&marker).map_err(EngineError::file("create", &marker))?;
    sync_dir(dir)
}

/// Acts as [`check`], but the error also tells the user how to give the protection up.
pub(super) fn require(dir: &Path, protections: &[Protection]) -> Result<(), EngineError> {
    check(dir, protections).map_err(|forgotten| {
        let marker = forgotten.marker.display();
        let cause = format!("{forgotten}; if that is intended, delete {marker}");
        EngineError::file(START, dir)(io::Error::other(cause))
    })
}
