//! Opens the keys of a folder that is being restored, so that no file is ever written in the clear.

use std::path::Path;
use std::sync::Arc;

use wal::cipher::keyring::{Keyring, Stage};

use super::keyring_files::KeyringFiles;
use super::{
    FolderKeys, KeysError, MEMORY_SHARE, Provider, encrypt_archive, is_encrypted, keep_handler,
};
use crate::config::error::EngineError;
use crate::runtime::memory;
use crate::storage::folder::{self, ARCHIVE, FormatOptions};

impl FolderKeys {
    /// Opens or creates the keys of a locked folder that has neither a description nor logs yet.
    pub(crate) fn open_restoring(
        dir: &Path,
        FormatOptions { layout, node, .. }: &FormatOptions,
        mut provider: Provider,
    ) -> Result<Self, KeysError> {
        provider.check_apart(dir)?;
        let files = KeyringFiles::lock_as(dir, (layout.cluster, *node))?;
        let mut keyring = if is_encrypted(dir) {
            files.open(&mut provider)?
        } else {
            let (key, wrapped) = provider.new_key()?;
            let keyring = Keyring::new(key.0, wrapped.0);
            files.write(&keyring)?;
            keyring
        };
        files.repair()?;
        if keyring.stage() == Stage::ClearFiles {
            // An earlier run may have had no keys.
            for core in 0..layout.cores {
                encrypt_archive(&folder::core_dir(dir, core).join(ARCHIVE), &keyring.keys())?;
            }
            keyring.reach(Stage::Encrypted);
            files.write(&keyring)?;
        }
        wal::mapping::decrypted::limit_memory((memory::bytes() / MEMORY_SHARE) as usize);
        Ok(Self {
            dir: dir.canonicalize().map_err(EngineError::file("open", dir))?,
            provider,
            keyring,
            clear_records: Arc::default(),
            _alive: keep_handler()?,
        })
    }
}
