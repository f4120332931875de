//! The two copies of a node's keyring in its data folder.
//!
//! - The copies are replaced atomically, one after the other. The valid copy with the higher
//!   edition number is authoritative.
//! - A key is used only once both copies have it.
//! - Readers and writers lock the directory itself. A running node does not hold that lock, so keys
//!   can be rotated while it runs.

use std::fs::{self, File};
use std::io::{self, Write};
use std::os::unix::fs::{MetadataExt, fchown};
use std::path::{Path, PathBuf};

use cold::key::WrappedKey;
use wal::cipher::keyring::{Keyring, StoredKeyring};

use crate::config::error::EngineError;
use crate::storage::folder;
use crate::storage::keys::error::KeysError;
use crate::storage::keys::provider::Provider;

const NAMES: [&str; 2] = ["keyring", "keyring.copy"];
/// The size limit of a keyring, which allows a rotation every hour for fifty years.
const BYTES_MAX: u64 = 16 << 20;

/// Returns whether the folder has a keyring file, valid or not.
pub(crate) fn exist(dir: &Path) -> bool {
    NAMES.iter().any(|name| dir.join(name).exists())
}

fn read(path: &Path) -> io::Result<Vec<u8>> {
    wal::whole_file::read(path, BYTES_MAX)
}

/// Returns the paths of an encrypted folder's keyring copies that are missing or damaged. This
/// needs no keys.
#[must_use]
pub fn damaged_keyrings(dir: &Path) -> Vec<PathBuf> {
    let is_sound =
        |path: &Path| read(path).is_ok_and(|bytes| StoredKeyring::parse(&bytes).is_some());
    let paths = NAMES.iter().map(|name| dir.join(name));
    paths.filter(|path| !is_sound(path)).collect()
}

/// Exclusive access to both copies of a keyring.
pub(crate) struct KeyringFiles<'a> {
    dir: &'a Path,
    /// The cluster number and the node id to which the keyring must belong.
    owner: (u64, u32),
    lock: File,
}

impl<'a> KeyringFiles<'a> {
    pub(crate) fn lock(dir: &'a Path) -> Result<Self, EngineError> {
        Self::lock_as(dir, folder::owner(dir)?)
    }

    /// Locks the keyring of a folder that has no description (`quorate.toml`) yet. The caller therefore names the
    /// cluster and the node.
    pub(crate) fn lock_as(dir: &'a Path, owner: (u64, u32)) -> Result<Self, EngineError> {
        let lock = File::open(dir).and_then(|lock| lock.lock().map(|()| lock));
        let lock = lock.map_err(EngineError::file("lock", dir))?;
        Ok(Self { dir, owner, lock })
    }

    fn unusable(&self) -> KeysError {
        KeysError::Keyring(self.dir.join(NAMES[0]))
    }

    /// Returns the bytes of the valid copy with the highest edition.
    fn newest(&self) -> Result<Vec<u8>, KeysError> {
        let mut copies = Vec::new();
        for path in NAMES.map(|name| self.dir.join(name)) {
            match read(&path) {
                // A copy that is unreadable for lack of resources may be intact and newer, so the
                // other copy must not replace it.
                Err(error) if wal::Shortage::of_io(&error).is_some() => {
                    return Err(EngineError::file("open", path)(error).into());
                }
                other => copies.extend(other),
            }
        }
        let edition = |bytes: &Vec<u8>| StoredKeyring::parse(bytes).map(|it| it.edition());
        copies
            .into_iter()
            .max_by_key(edition)
            .ok_or_else(|| self.unusable())
    }

    /// Reads the keyring and decrypts it with the provider's help.
    pub(crate) fn open(&self, provider: &mut Provider) -> Result<Keyring, KeysError> {
        let bytes = self.newest()?;
        let stored = StoredKeyring::parse(&bytes).ok_or_else(|| self.unusable())?;
        let key = provider.open_key(&WrappedKey(stored.wrapped().to_vec()))?;
        stored
            .open(key.0, self.owner)
            .ok_or_else(|| self.unusable())
    }

    /// Opens the keyring like [`Self::open`], or creates it if the folder has none.
    pub(crate) fn open_or_create(&self, provider: &mut Provider) -> Result<Keyring, KeysError> {
        if super::is_encrypted(self.dir) {
            return self.open(provider);
        }
        let (key, wrapped) = provider.new_key()?;
        let keyring = Keyring::new(key.0, wrapped.0);
        self.write(&keyring)?;
        Ok(keyring)
    }

    /// Replaces a copy that is missing, damaged or older.
    pub(crate) fn repair(&self) -> Result<(), KeysError> {
        Ok(self.replace(&self.newest()?)?)
    }

    pub(crate) fn write(&self, keyring: &Keyring) -> Result<(), EngineError> {
        let nonce = wal::cipher::random().map_err(EngineError::file("encrypt", self.dir))?;
        self.replace(&keyring.encode(self.owner, nonce))
    }

    fn replace(&self, bytes: &[u8]) -> Result<(), EngineError> {
        let aside = self.dir.join("keyring.partial");
        let write = |path: &Path| {
            if bytes.len() as u64 > BYTES_MAX {
                return Err(io::Error::other("a keyring may have at most 16 MiB"));
            }
            if !read(path).is_ok_and(|there| there == bytes) {
                let (mut file, folder) = (wal::private::create(&aside)?, self.lock.metadata()?);
                // Root may rotate the keys of another user's node, so keep the folder's owner.
                // Other users cannot change the owner and do not need to.
                let _ = fchown(&file, Some(folder.uid()), Some(folder.gid()));
                file.write_all(bytes)?;
                file.sync_all()?;
                fs::rename(&aside, path)?;
            }
            // Sync even if nothing changed, because an earlier process may have been killed between
            // its rename and its sync.
            self.lock.sync_all()
        };
        for path in NAMES.map(|name| self.dir.join(name)) {
            write(&path).map_err(EngineError::file("write", &path))?;
        }
        Ok(())
    }
}
