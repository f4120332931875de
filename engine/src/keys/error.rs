//! Why the keys of a data folder could not be used. No variant holds a key.

use std::path::PathBuf;

use cold::key::KeyError;
use cold::key::command::CommandError;

use crate::error::EngineError;

/// Why the keys of a data folder could not be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KeysError {
    /// The text names no provider. It is not repeated, since it may be a key.
    #[error("the key provider is neither file:PATH nor command:PROGRAM")]
    Provider,
    /// The key file is wrong, or lacks the key.
    #[error("{0}: {1}")]
    File(PathBuf, KeyError),
    /// The key file has a key of the right name that does not open what was wrapped, or another provider wrapped it.
    #[error("{0}: none of its keys opens the node's keyring")]
    WrongKey(PathBuf),
    /// Other users may read or write the key file.
    #[error("{0} is open to others than its owner (mode {1:03o}): chmod 600 it")]
    OpenFile(PathBuf, u32),
    /// The key file lies in the folder that it is to protect.
    #[error("{0} is in the data folder, so it would be stolen with it: move it to another disk")]
    FileInFolder(PathBuf),
    /// The program gave no key.
    #[error("{0}: {1}")]
    Command(PathBuf, CommandError),
    /// The folder is encrypted, and its keys were not given.
    #[error("the folder is encrypted, and --keys is missing")]
    Forgotten,
    /// The folder was never started with keys.
    #[error("{0} is not encrypted: start its node with --keys")]
    NotEncrypted(PathBuf),
    /// Neither copy of the keyring can be used.
    #[error("{0} and its copy are missing, damaged, or those of another node")]
    Keyring(PathBuf),
    /// An intact file needs a data key that the keyring lacks.
    #[error(
        "{0} needs a data key that the keyring lacks: the file is another node's, or the keyring is an old one"
    )]
    UnknownKey(PathBuf),
    /// The folder cannot be used.
    #[error(transparent)]
    Engine(#[from] EngineError),
}

impl KeysError {
    /// Whether the key provider is away, so that asking again later may help.
    #[must_use]
    pub const fn is_passing(&self) -> bool {
        matches!(self, Self::Command(_, error) if error.is_passing())
    }
}
