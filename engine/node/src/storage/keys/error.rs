//! The errors of opening and rotating a data folder's keys.
//!
//! No variant contains a key.

use std::path::PathBuf;

use cold::key::KeyError;
use cold::key::command::CommandError;

use crate::config::error::EngineError;

/// The reason why the keys of a data folder could not be used.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum KeysError {
    /// The provider's specification is invalid. The error omits the text, since it may be a key
    /// given by mistake.
    #[error("the key provider is neither file:PATH nor command:PROGRAM")]
    Provider,
    /// The key file is invalid, is open to other users, or lacks the required key.
    #[error("{0}: {1}")]
    File(PathBuf, KeyError),
    /// The key file cannot unwrap the keyring. Either the file has a different key under the required name, or another
    /// provider wrapped the keyring.
    #[error("{0}: none of its keys opens the node's keyring")]
    WrongKey(PathBuf),
    /// The key file lies in the folder that it is to protect.
    #[error("{0} is in the data folder, so it would be stolen with it: move it to another disk")]
    FileInFolder(PathBuf),
    /// The key provider's program did not return a key.
    #[error("{0}: {1}")]
    Command(PathBuf, CommandError),
    /// A crash of the key provider's program would hand its memory to a crash reporter.
    #[error(
        "the hard limit on the size of core dumps is 0, with which the kernel still pipes a dump of the key program to the crash reporter: set the limit to 1 byte, as with LimitCORE=1 in systemd or --ulimit core=1 in Docker"
    )]
    ProgramDumps,
    /// The folder is encrypted, and its keys were not given.
    #[error("the folder is encrypted, and --keys is missing")]
    Forgotten,
    /// This node has no keys, but would join a cluster whose data is encrypted. The number is the id of a node that
    /// encrypts.
    #[error("node {0} encrypts the cluster's data, and this node has no keys")]
    ClusterEncrypted(u32),
    /// The folder was never started with keys.
    #[error("{0} is not encrypted: start its node with --keys")]
    NotEncrypted(PathBuf),
    /// Neither copy of the keyring can be used.
    #[error("{0} and its copy are missing, damaged, or belong to another node")]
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
    /// Returns whether the error is transient, because the key provider is only temporarily
    /// unavailable.
    #[must_use]
    pub const fn is_passing(&self) -> bool {
        matches!(self, Self::Command(_, error) if error.is_passing())
    }
}
