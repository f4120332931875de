//! Opens the keys of a folder that is being restored, so that no file is ever written in the clear.

use std::path::Path;

use wal::cipher::keyring::Stage;

use super::keyring_files::KeyringFiles;
use super::{FolderKeys, KeysError, Provider, encrypt_archive};
use crate::storage::folder::{self, ARCHIVE, FormatOptions};

impl FolderKeys {
    /// Opens or creates the keys of a locked folder that has neither a description nor logs yet.
    pub fn open_restoring(
        dir: &Path,
        FormatOptions { layout, node, .. }: &FormatOptions,
        mut provider: Provider,
    ) -> Result<Self, KeysError> {
        provider.check_apart(dir)?;
        let files = KeyringFiles::lock_as(dir, (layout.cluster, *node))?;
        let mut keyring = files.open_or_create(&mut provider)?;
        files.repair()?;
        if keyring.stage() == Stage::ClearFiles {
            // Encrypt the existing files, because an earlier run of the restore may have had no keys.
            for core in 0..layout.cores {
                encrypt_archive(&folder::core_dir(dir, core).join(ARCHIVE), &keyring.keys())?;
            }
            keyring.reach(Stage::Encrypted);
            files.write(&keyring)?;
        }
        Self::with_keyring(dir, provider, keyring)
    }
}
