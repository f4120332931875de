//! Opens the key provider that `--keys` names, for all subcommands with that flag.

use std::path::Path;
use std::time::Duration;

use engine::keys::{FolderKeys, KeysError, Provider};

use crate::catalogue::disk;
use crate::failure::Failure;
use crate::polling;
use crate::refusal;

/// The value of `--keys` with which a node or a copy of its data stays unencrypted on purpose.
pub(crate) const NONE: &str = "none";

/// The first and the longest pause of the exponential backoff for an unavailable key provider.
const PAUSES: (Duration, Duration) = (Duration::from_millis(250), Duration::from_secs(10));

pub(crate) fn failure(error: &KeysError, location: &str) -> Failure {
    match error {
        KeysError::Engine(error) => refusal::of_engine(error, location),
        _ => Failure::new(refusal::of_keys(error), error.to_string(), location),
    }
}

pub(crate) fn provider(text: &str) -> Result<Provider, Failure> {
    Provider::new(text).map_err(|error| failure(&error, "--keys"))
}

/// Opens the keys of a data folder. It retries for as long as the provider is unavailable.
pub(crate) fn open(text: &str, dir: &Path, cluster: Option<u64>) -> Result<FolderKeys, Failure> {
    let (provider, mut pause) = (provider(text)?, PAUSES.0);
    loop {
        match FolderKeys::open(dir, cluster, provider.clone()) {
            Err(error) if error.is_passing() => {
                let code = disk::KEY_PROVIDER_AWAY.code;
                log::warn!("waits for the key provider ({code}): {error}");
                polling::pause(pause);
                pause = PAUSES.1.min(pause * 2);
            }
            other => return other.map_err(|error| failure(&error, &dir.display().to_string())),
        }
    }
}

/// Fails unless the folder for accounts is on an encrypted volume. The kernel writes the mapped
/// pages there itself, so Quorate cannot encrypt them.
pub(crate) fn check_accounts_dir(dir: &Path) -> Result<(), Failure> {
    if engine::spill::is_on_encrypted_volume(dir) {
        return Ok(());
    }
    let cause = format!("{} is not on a dm-crypt volume", dir.display());
    Err(Failure::new(
        &disk::ACCOUNTS_IN_CLEAR,
        cause,
        "--accounts-dir",
    ))
}
