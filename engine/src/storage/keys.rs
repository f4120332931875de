//! Encryption at rest: opens the keys of a data folder, encrypts a folder for the first time, and
//! rotates keys.
//!
//! - The key provider is called before a start, for objects in the object store and to compare keys
//!   with the peers, but never on the path of a request.
//! - Before anything is encrypted, the keyring is made durable and the folder gets a format version
//!   that binaries without encryption refuse. Every step may be interrupted safely.
//! - A node does not start with wrong keys, because it would mistake its files for damaged and
//!   replace them.

mod comparison;
mod core_dumps;
mod error;
mod keyring_files;
mod provider;
mod restoring;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use wal::archive::encrypting;
use wal::archive::folder::OFFERED;
use wal::cipher::DataKeys;
use wal::cipher::file::EncryptedFile;
use wal::cipher::keyring::{Keyring, Stage};
use wal::cipher::log::LogKeys;

pub(crate) use self::comparison::NodeEncryption;
pub use self::core_dumps::forbid_core_dumps;
pub use self::error::KeysError;
use self::keyring_files::KeyringFiles;
pub use self::keyring_files::damaged_keyrings;
pub use self::provider::Provider;
pub(crate) use self::provider::read_cold_keys;
use crate::config::error::EngineError;
use crate::storage::folder::{self, Folder};
use crate::storage::set_aside;

/// The open keys of one data folder, for [`crate::security::Security::with_keys`].
#[derive(Clone, Debug)]
pub struct FolderKeys {
    dir: PathBuf,
    provider: Provider,
    keyring: Keyring,
    /// The number of unencrypted records that the logs contained when they were opened.
    clear_records: Arc<AtomicU64>,
}

impl FolderKeys {
    /// Opens the keys of a folder whose node is not running. The first call creates the keys and
    /// encrypts the folder's files, which cannot be undone.
    ///
    /// # Errors
    /// Fails if the keys or the folder cannot be used. If [`KeysError::is_passing`] is true, the
    /// error is transient and the call can be retried later.
    pub fn open(
        dir: &Path,
        cluster: Option<u64>,
        mut provider: Provider,
    ) -> Result<Self, KeysError> {
        let folder = Folder::open(dir, cluster)?;
        provider.check_apart(dir)?;
        let files = KeyringFiles::lock(dir)?;
        let mut keyring = files.open_or_create(&mut provider)?;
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
        Self::with_keyring(dir, provider, keyring)
    }

    fn with_keyring(dir: &Path, provider: Provider, keyring: Keyring) -> Result<Self, KeysError> {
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

    /// Returns the keys for opening one log, with a fresh random salt.
    pub(crate) fn of_log(&self) -> Result<LogKeys, EngineError> {
        let salt = wal::cipher::random().map_err(EngineError::file("encrypt", &self.dir))?;
        let keys = LogKeys::new(self.keyring.keys(), salt);
        Ok(match self.keyring.stage() {
            Stage::Encrypted => keys,
            _ => keys.accepting_clear(Arc::clone(&self.clear_records)),
        })
    }

    /// Returns whether the logs still contained unencrypted records when the node started.
    pub(crate) fn has_clear_records(&self) -> bool {
        self.clear_records.load(Ordering::Relaxed) > 0
    }

    /// Records, once all logs are open, that none of them had an unencrypted record. Later starts
    /// then refuse such records.
    pub(crate) fn opened(&self) {
        if self.keyring.stage() == Stage::ClearRecords
            && !self.has_clear_records()
            && let Ok(files) = KeyringFiles::lock(&self.dir)
            && let Some(mut keyring) = files.reopen(&self.keyring)
        {
            keyring.reach(Stage::Encrypted);
            // If the write fails, the next start tries again.
            let _ = files.write(&keyring);
        }
    }
}

/// Returns whether a data folder was ever started with keys.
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

/// Returns the encrypted copies of cores' folders that were saved before an accepted loss of data.
/// Each has its own keyring, on which [`check`] and [`rotate`] work as for any folder.
///
/// # Errors
/// Fails if the copies cannot be listed.
pub fn encrypted_copies(dir: &Path) -> Result<Vec<PathBuf>, KeysError> {
    let mut copies = set_aside::copies_in(dir).map_err(EngineError::file("list", dir))?;
    copies.retain(|copy| is_encrypted(copy));
    Ok(copies)
}

/// Checks that the provider can unwrap all keys of a folder. The folder's node may be running.
///
/// # Errors
/// Fails if the folder is not encrypted or its keyring cannot be opened.
pub fn check(dir: &Path, provider: &mut Provider) -> Result<(), KeysError> {
    open_keyring(dir, provider).map(drop)
}

/// Wraps all keys of a folder with the provider's newest key, and adds a data key that is used from the
/// next start on. The node may be running, and no data is rewritten.
///
/// # Errors
/// Fails if the keyring cannot be opened or written. The folder then still opens with the provider's
/// keys.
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
    let offered = archive.join(OFFERED);
    if offered.is_dir() {
        for offer in offered
            .read_dir()
            .map_err(EngineError::file("list", &offered))?
        {
            let offer = offer.map_err(EngineError::file("list", &offered))?.path();
            if offer.is_dir() {
                encrypt_archive(&offer, keys)?;
            }
        }
    }
    let files = encrypting::files(archive).map_err(EngineError::file("list", archive))?;
    if files.is_empty() {
        return Ok(());
    }
    log::info!("encrypts {} files in {}", files.len(), archive.display());
    for (name, path) in files {
        encrypting::encrypt(&path, name, keys).map_err(EngineError::file("encrypt", &path))?;
    }
    let retired =
        wal::archive::retired::folders(archive).map_err(EngineError::file("list", archive))?;
    retired
        .iter()
        .try_for_each(|folder| crate::config::files::sync_dir(folder))?;
    crate::config::files::sync_dir(archive)
}

/// Fails if an intact archive file is encrypted with a key that the keyring lacks. Damaged files
/// are ignored, because the cores detect and replace them.
fn check_archive(archive: &Path, keys: &DataKeys) -> Result<(), KeysError> {
    for (name, path) in encrypting::listed(archive).map_err(EngineError::file("list", archive))? {
        let file = File::open(&path).and_then(|file| EncryptedFile::open(file, Some(name)));
        if file.is_ok_and(|file| file.with_keys(keys).is_err()) {
            return Err(KeysError::UnknownKey(path));
        }
    }
    Ok(())
}

#[test]
fn the_files_that_a_split_has_offered_are_encrypted_too() {
    let archive = tempfile::tempdir().expect("a folder");
    let (offer, name) = (
        archive.path().join(OFFERED).join("1"),
        wal::archive::Name {
            group: 1,
            kind: wal::archive::FileKind::Chapter,
            number: 0,
        },
    );
    let path = offer.join(name.to_string());
    std::fs::create_dir_all(offer)
        .and_then(|()| std::fs::write(&path, "rows"))
        .expect("it is ours");
    encrypt_archive(archive.path(), &DataKeys::new(&[7; 32], &[])).expect("it is writable");
    assert!(
        File::open(path)
            .and_then(|file| EncryptedFile::open(file, Some(name)))
            .is_ok()
    );
}
