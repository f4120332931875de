//! Encryption at rest: opens the keys of a data folder, encrypts a folder for the first time, and
//! rotates keys.
//!
//! - The key provider is called in three cases: before a start, for objects in the object store, and to compare keys
//!   with the peers. It is never called on the path of a request.
//! - Before anything is encrypted, the keyring is made durable and the folder gets a format version
//!   that binaries without encryption refuse. Every step may be interrupted safely.
//! - A node does not start with wrong keys, because it would mistake its files for damaged and
//!   replace them.

mod comparison;
mod core_dumps;
mod error;
mod keyring_files;
mod logs;
mod provider;
mod restoring;
mod store_record;

use std::fs::File;
use std::io;
use std::path::{Path, PathBuf};

use shard::metrics::kinds;
use shard::metrics::trouble::Trouble;
use wal::archive::folder::{OFFERED, UNFINISHED};
use wal::archive::{Name, encrypting};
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
pub use self::provider::read_cold_keys;
pub use self::store_record::StoreRecord;
use crate::config::error::EngineError;
use crate::storage::core_change::{SET_ASIDE, entries};
use crate::storage::folder::{self, Folder};
use crate::storage::known_store::KnownStore;
use crate::storage::set_aside;

/// The open keys of one data folder, for [`crate::security::Security::with_keys`].
#[derive(Clone, Debug)]
pub struct FolderKeys {
    dir: PathBuf,
    provider: Provider,
    keyring: Keyring,
    /// The reason why the logs could not be encrypted at this start.
    logs_obstacle: Option<String>,
    /// The copies in `set-aside` that were made before the encryption.
    clear_copies: Vec<PathBuf>,
}

impl FolderKeys {
    /// Opens the keys of a folder whose node is not running. The first call creates the keys and
    /// encrypts the folder's files and logs, which cannot be undone. Logs that cannot be copied yet, for
    /// example because they are damaged, are left to a later call, and the node reports that.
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
            set_aside::remove_partial_copies(dir).map_err(EngineError::file("tidy", dir))?;
            if KnownStore::last_number(dir) != 0 {
                StoreRecord::of(dir).set_clear();
            }
            keyring.reach(Stage::ClearRecords);
            files.write(&keyring)?;
        }
        let mut keys = Self::with_keyring(dir, provider, keyring)?;
        if keys.has_clear_records() {
            keys.logs_obstacle = logs::encrypt(&folder, &keys)?;
            if keys.logs_obstacle.is_none() {
                keys.keyring.reach(Stage::Encrypted);
                files.write(&keys.keyring)?;
            }
        }
        // `set-aside` may be a link to a disk that is not mounted, which must not prevent a start.
        keys.clear_copies = clear_copies(dir, &mut keys.provider).unwrap_or_default();
        Ok(keys)
    }

    fn with_keyring(dir: &Path, provider: Provider, keyring: Keyring) -> Result<Self, KeysError> {
        Ok(Self {
            dir: dir.canonicalize().map_err(EngineError::file("open", dir))?,
            provider,
            keyring,
            logs_obstacle: None,
            clear_copies: Vec::new(),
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

    /// Returns the provider with which the keys were opened.
    pub fn provider(&self) -> Provider {
        self.provider.clone()
    }

    /// Returns the keys of snapshots and chapters.
    pub fn of_files(&self) -> DataKeys {
        self.keyring.keys()
    }

    /// Returns the keys for opening one log, with a fresh random salt.
    pub fn of_log(&self) -> Result<LogKeys, EngineError> {
        let salt = wal::cipher::random().map_err(EngineError::file("encrypt", &self.dir))?;
        let keys = LogKeys::new(self.keyring.keys(), salt);
        Ok(match self.keyring.stage() {
            Stage::Encrypted => keys,
            _ => keys.accepting_clear(),
        })
    }

    /// Returns whether the logs may still contain unencrypted records.
    pub(crate) fn has_clear_records(&self) -> bool {
        self.keyring.stage() < Stage::Encrypted
    }

    /// Returns a trouble for each part of the folder that is still in clear.
    pub(crate) fn troubles(&self) -> impl Iterator<Item = Trouble> {
        let logs = self.logs_obstacle.iter().map(|cause| {
            let text = format!("the log has records in clear, and could not be encrypted at the start: {cause}");
            let fix = "restart the node when it has caught up and its disk has room for a copy of the log; if the log stays damaged, give the node a new disk";
            Trouble::failure(kinds::CLEAR_DATA, text, fix)
        });
        let copies = self.clear_copies.iter().filter(|copy| copy.exists());
        logs.chain(copies.map(|copy| {
            let text = format!("{} is a copy from before the encryption", copy.display());
            let fix = "move it to a safe place, or delete it if you no longer need it";
            Trouble::failure(kinds::CLEAR_DATA, text, fix)
        }))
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

/// Returns the copies in a folder's `set-aside` that were made before its encryption was complete.
///
/// # Errors
/// Fails if the copies cannot be listed.
pub fn clear_copies(dir: &Path, provider: &mut Provider) -> Result<Vec<PathBuf>, KeysError> {
    let mut copies = set_aside::copies_in(dir).map_err(EngineError::file("list", dir))?;
    copies.retain(|copy| !is_encrypted(copy) || is_partly_clear(copy, provider).unwrap_or(false));
    Ok(copies)
}

/// Returns whether an encrypted folder still has files or log records in clear.
///
/// # Errors
/// Fails like [`check`].
pub fn is_partly_clear(dir: &Path, provider: &mut Provider) -> Result<bool, KeysError> {
    Ok(open_keyring(dir, provider)?.1.stage() < Stage::Encrypted)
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
    let mut files = encrypting::files(archive).map_err(EngineError::file("list", archive))?;
    let aside = archive.join(SET_ASIDE);
    for path in entries(&aside).map_err(EngineError::file("list", &aside))? {
        let name = (path.file_stem()).and_then(|stem| Name::parse(stem.to_str()?));
        let is_numbered = path.extension().is_some_and(|number| number != UNFINISHED);
        files.extend(name.filter(|_| is_numbered).map(|name| (name, path)));
    }
    if files.is_empty() {
        return Ok(());
    }
    log::info!("encrypts {} files in {}", files.len(), archive.display());
    for (name, path) in files {
        encrypting::encrypt(&path, name, keys).map_err(EngineError::file("encrypt", &path))?;
    }
    let retired =
        wal::archive::retired::folders(archive).map_err(EngineError::file("list", archive))?;
    (retired.iter().chain(aside.exists().then_some(&aside)))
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
fn the_files_that_were_offered_or_set_aside_are_encrypted_too() {
    let archive = tempfile::tempdir().expect("a folder");
    let (offer, name) = (
        archive.path().join(OFFERED).join("1"),
        wal::archive::Name {
            group: 1,
            kind: wal::archive::FileKind::Chapter,
            number: 0,
        },
    );
    let aside = archive.path().join(SET_ASIDE).join(format!("{name}.1"));
    let paths = [offer.join(name.to_string()), aside];
    for path in &paths {
        std::fs::create_dir_all(path.with_file_name(""))
            .and_then(|()| std::fs::write(path, "rows"))
            .expect("it is ours");
    }
    encrypt_archive(archive.path(), &DataKeys::new(&[7; 32], &[])).expect("it is writable");
    for path in paths {
        let file = File::open(path).and_then(|file| EncryptedFile::open(file, Some(name)));
        assert!(file.is_ok());
    }
}
