//! Encryption at rest: opens the keys of a data folder, encrypts a folder for the first time, and rotates keys.
//!
//! - The key provider is asked before a start and for stored objects, never for a request.
//! - The keyring is durable, and the folder has a format that programs without encryption refuse, before anything is
//!   encrypted. Every step may be interrupted.
//! - With wrong keys a node does not start: it would take its files for damaged, and replace them.

mod error;
mod keyring_files;
mod provider;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use wal::archive::encrypting;
use wal::cipher::DataKeys;
use wal::cipher::file::EncryptedFile;
use wal::cipher::keyring::{Keyring, Stage};
use wal::cipher::log::LogKeys;

pub use self::error::KeysError;
use self::keyring_files::KeyringFiles;
pub use self::keyring_files::damaged_keyrings;
pub use self::provider::Provider;
use crate::error::EngineError;
use crate::folder::{self, Folder};
use crate::memory;

/// Decrypted parts of files take at most this part of the memory.
const MEMORY_SHARE: u64 = 8;

/// The open keys of one data folder, for [`crate::security::Security::with_keys`].
#[derive(Clone, Debug)]
pub struct FolderKeys {
    dir: PathBuf,
    provider: Provider,
    keyring: Keyring,
    /// Records from before encryption that the logs have shown.
    clear_records: Arc<AtomicU64>,
}

impl FolderKeys {
    /// Opens the keys of a folder whose node does not run. The first time it makes them and encrypts the folder's files,
    /// for good.
    ///
    /// # Errors
    /// If [`KeysError::is_passing`], call it again later.
    pub fn open(
        dir: &Path,
        cluster: Option<u64>,
        mut provider: Provider,
    ) -> Result<Self, KeysError> {
        let folder = Folder::open(dir, cluster)?;
        provider.check_apart(dir)?;
        let files = KeyringFiles::lock(dir)?;
        let mut keyring = if is_encrypted(dir) {
            files.open(&mut provider)?
        } else {
            let (key, wrapped) = provider.new_key()?;
            let keyring = Keyring::new(key.0, wrapped.0);
            files.write(&keyring)?;
            keyring
        };
        for core in 0..folder.layout().cores {
            if keyring.stage() > Stage::ClearFiles {
                check_archive(&folder.archive_dir(core), &keyring.keys())?;
            }
        }
        files.repair()?;
        folder.mark_encrypted()?;
        if keyring.stage() == Stage::ClearFiles {
            for core in 0..folder.layout().cores {
                encrypt_archive(&folder.archive_dir(core), &keyring.keys())?;
            }
            keyring.reach(Stage::ClearRecords);
            files.write(&keyring)?;
        }
        wal::mapping::decrypted::limit_memory((memory::bytes() / MEMORY_SHARE) as usize);
        Ok(Self {
            dir: dir.canonicalize().map_err(EngineError::file("open", dir))?,
            provider,
            keyring,
            clear_records: Arc::default(),
        })
    }

    /// Refuses to start an encrypted folder without its own keys.
    pub(crate) fn check(keys: Option<&Self>, dir: &Path) -> Result<(), EngineError> {
        let why = match keys {
            None if is_encrypted(dir) => KeysError::Forgotten,
            Some(keys) if !dir.canonicalize().is_ok_and(|dir| dir == keys.dir) => {
                KeysError::Keyring(keys.dir.join("keyring"))
            }
            _ => return Ok(()),
        };
        Err(EngineError::file("decrypt", dir)(io::Error::other(why)))
    }

    pub(crate) fn provider(&self) -> Provider {
        self.provider.clone()
    }

    pub(crate) fn of_files(&self) -> DataKeys {
        self.keyring.keys()
    }

    /// For one opening of one log.
    pub(crate) fn of_log(&self) -> Result<LogKeys, EngineError> {
        let salt = wal::cipher::random().map_err(EngineError::file("encrypt", &self.dir))?;
        let keys = LogKeys::new(self.keyring.keys(), salt);
        Ok(match self.keyring.stage() {
            Stage::Encrypted => keys,
            _ => keys.accepting_clear(Arc::clone(&self.clear_records)),
        })
    }

    /// Whether the logs had records from before encryption at the start.
    pub(crate) fn has_clear_records(&self) -> bool {
        self.clear_records.load(Ordering::Relaxed) > 0
    }

    /// All logs are open: if none had a clear record, later starts accept none.
    pub(crate) fn opened(&self) {
        if self.keyring.stage() == Stage::ClearRecords
            && !self.has_clear_records()
            && let Ok(files) = KeyringFiles::lock(&self.dir)
            && let Some(mut keyring) = files.reopen(&self.keyring)
        {
            keyring.reach(Stage::Encrypted);
            // The next start tries again.
            let _ = files.write(&keyring);
        }
    }
}

/// Whether a data folder was ever started with keys.
#[must_use]
pub fn is_encrypted(dir: &Path) -> bool {
    keyring_files::exist(dir) || folder::is_marked_encrypted(dir)
}

fn open_keyring<'a>(
    dir: &'a Path,
    provider: &mut Provider,
) -> Result<(KeyringFiles<'a>, Keyring), KeysError> {
    let files = KeyringFiles::lock(dir)?;
    if !is_encrypted(dir) {
        return Err(KeysError::NotEncrypted(dir.to_owned()));
    }
    let keyring = files.open(provider)?;
    Ok((files, keyring))
}

/// Checks that the provider opens all keys of a folder, whose node may run.
///
/// # Errors
/// Why it does not.
pub fn check(dir: &Path, provider: &mut Provider) -> Result<(), KeysError> {
    open_keyring(dir, provider).map(drop)
}

/// Puts all keys of a folder under the provider's newest key, and adds a data key that is used from the next start on. The
/// node may run; no data is rewritten.
///
/// # Errors
/// When the keyring cannot be opened or written. The folder still opens with the provider's keys then.
pub fn rotate(dir: &Path, provider: &mut Provider) -> Result<(), KeysError> {
    provider.check_apart(dir)?;
    let (files, mut keyring) = open_keyring(dir, provider)?;
    loop {
        let (key, wrapped) = provider.new_key()?;
        if keyring.add(key.0, wrapped.0) {
            return Ok(files.write(&keyring)?);
        }
    }
}

fn encrypt_archive(archive: &Path, keys: &DataKeys) -> Result<(), EngineError> {
    let files = encrypting::files(archive).map_err(EngineError::file("list", archive))?;
    if files.is_empty() {
        return Ok(());
    }
    log::info!("encrypts {} files in {}", files.len(), archive.display());
    for (name, path) in files {
        encrypting::encrypt(&path, name, keys).map_err(EngineError::file("encrypt", &path))?;
    }
    folder::sync_dir(archive)
}

/// Looks for intact files of unknown keys; damaged ones are the cores' to find and replace.
fn check_archive(archive: &Path, keys: &DataKeys) -> Result<(), KeysError> {
    for (name, path) in encrypting::files(archive).map_err(EngineError::file("list", archive))? {
        let file = File::open(&path).and_then(|file| EncryptedFile::open(file, Some(name)));
        if file.is_ok_and(|file| file.with_keys(keys).is_err()) {
            return Err(KeysError::UnknownKey(path));
        }
    }
    Ok(())
}
