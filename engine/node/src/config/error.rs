//! Errors outside of the shards: folders, sockets, rings and threads.
//!
//! Every variant has the values that show its cause.

pub mod region;

use std::io;
use std::net::SocketAddr;
use std::path::PathBuf;

pub use shard::recovery::open::OpenError;
pub use wal::Shortage;
use wal::{DeviceError, ReadError, WalError};

use crate::config::ConfigError;
use crate::config::error::region::RegionError;

/// The reason why a node could not be formatted, started, or kept running.
#[derive(Debug, thiserror::Error)]
pub enum EngineError {
    /// The layout or the options are invalid.
    #[error("the configuration is refused: {0}")]
    Config(#[from] ConfigError),
    /// The object store's address cannot be parsed.
    #[error("--cold: {source}")]
    ColdAddress {
        /// The address. The message leaves it out, because it may hold a secret.
        address: String,
        /// The reason why the address is invalid.
        source: cold::location::LocationError,
    },
    /// The file of the object store's keys cannot be used.
    #[error("the keys in {path}: {source}")]
    ColdKeys {
        /// The path of the key file.
        path: PathBuf,
        /// The reason why the keys cannot be used.
        source: cold::key::KeyError,
    },
    /// The object store cannot be opened.
    #[error("--cold {address}: {source}")]
    ColdStore {
        /// The object store's address.
        address: String,
        /// The reason why the store cannot be opened.
        source: cold::store::remote::OpenError,
    },
    /// The node was started with TLS before, and is now being started without it.
    #[error("{dir} belongs to a node that was started with --tls before, but --tls is missing now")]
    TlsForgotten {
        /// The node's data folder.
        dir: PathBuf,
    },
    /// The node would listen beyond the loopback without TLS, and the network is not declared trusted.
    #[error("without TLS, whoever reaches {address} could read the ledger and move money")]
    PortOpen {
        /// The address on which the node would listen.
        address: SocketAddr,
        /// The node's cluster.
        cluster: u64,
        /// The highest id among the cluster's nodes, which is the number of certificates to make.
        nodes: u32,
    },
    /// The node would listen beyond the loopback, and has the private key of a certificate authority.
    #[error(
        "{path} can sign any certificate, so it must not be on a node that other machines can reach"
    )]
    AuthorityOnNode {
        /// The path of the key.
        path: PathBuf,
    },
    /// The node's certificate was issued to someone else.
    #[error("{path} is the certificate of {found}; this is node {node} of cluster {cluster}")]
    CertificateOfAnother {
        /// The path of the certificate.
        path: PathBuf,
        /// The certificate's holder.
        found: String,
        /// The node's cluster.
        cluster: u64,
        /// The node's id.
        node: u32,
    },
    /// The map of regions is invalid, or does not have this node.
    #[error("{path}: {source}")]
    Region {
        /// The path of the map file.
        path: PathBuf,
        /// The reason why the map cannot be used.
        source: RegionError,
    },
    /// The gateway for TigerBeetle clients would listen on a non-loopback address, without the option
    /// that allows it.
    #[error(
        "{address} is not on the loopback, and the protocol of TigerBeetle has no authentication"
    )]
    DoorElsewhere {
        /// The requested listening address.
        address: SocketAddr,
    },
    /// The gateway for TigerBeetle clients cannot be opened, or has ended by itself.
    #[error("the gateway for TigerBeetle clients on {address} failed: {source}")]
    Door {
        /// The gateway's listening address.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
    /// `format` found a folder that is not empty.
    #[error("{dir} is not empty")]
    FolderNotEmpty {
        /// The path of the data folder.
        dir: PathBuf,
    },
    /// There is no data folder here: it was never formatted, or formatting was interrupted.
    #[error("{dir} holds no formatted node")]
    FolderNotFormatted {
        /// The path of the data folder.
        dir: PathBuf,
        /// True if the folder contains the remains of an interrupted `format`.
        interrupted: bool,
    },
    /// Another process has the folder open.
    #[error("{dir} is in use by another process")]
    FolderInUse {
        /// The path of the data folder.
        dir: PathBuf,
        /// The process id that the lock file records, if any.
        pid: Option<u32>,
    },
    /// The folder of a cluster's only node was copied while that node was not stopped.
    #[error(
        "{dir} was copied from a node that had not been stopped, so its groups may show different times"
    )]
    CopiedInUse {
        /// The path of the data folder.
        dir: PathBuf,
    },
    /// The folder was written by a newer version of Quorate.
    #[error("{dir} has format {found}; this version reads formats up to {supported}")]
    FolderNewer {
        /// The path of the data folder.
        dir: PathBuf,
        /// The folder's format version.
        found: u64,
        /// The newest format version that this binary reads.
        supported: u64,
    },
    /// The folder's description does not have the checksum it was written with.
    #[error("{path} is damaged: checksum {found:08x}, expected {expected:08x}")]
    FolderDamaged {
        /// The path of the description file.
        path: PathBuf,
        /// The CRC-32 of the file's actual content.
        found: u32,
        /// The CRC-32 that the file's last line records.
        expected: u32,
    },
    /// The folder's description is not in the shape that `format` writes.
    #[error("{path} is not a description of a node")]
    FolderMalformed {
        /// The path of the description file.
        path: PathBuf,
    },
    /// The folder belongs to another cluster.
    #[error("{dir} belongs to cluster {found}, not {asked}")]
    WrongCluster {
        /// The path of the data folder.
        dir: PathBuf,
        /// The cluster to which the folder belongs.
        found: u64,
        /// The requested cluster.
        asked: u64,
    },
    /// The folder holds the data of another state machine.
    #[error("{dir} holds the data of the state machine `{found}`, not of `{asked}`")]
    WrongMachine {
        /// The path of the data folder.
        dir: PathBuf,
        /// The name that the folder has recorded.
        found: String,
        /// The name of the state machine that was to be started.
        asked: String,
    },
    /// The file with the addresses of nodes cannot be used.
    #[error("{path}: {source}")]
    Addresses {
        /// The path of the address file.
        path: PathBuf,
        /// The error in the file.
        source: ConfigError,
    },
    /// A file operation failed.
    #[error("cannot {action} {path}: {source}")]
    File {
        /// The failed operation as a verb, such as create, write, read or lock.
        action: &'static str,
        /// The file or folder.
        path: PathBuf,
        /// The operating system's error.
        source: io::Error,
    },
    /// A core could not listen.
    #[error("core {core} cannot listen on {address}: {source}")]
    Listen {
        /// The core's number.
        core: u16,
        /// The core's listening address.
        address: SocketAddr,
        /// The operating system's error.
        source: io::Error,
    },
    /// The network of a core cannot work as configured.
    #[error("core {core}: {source}")]
    Network {
        /// The core's number.
        core: u16,
        /// The conflict in the network configuration.
        source: net::config::ConfigError,
    },
    /// The limit of locked memory is below what a ring executor needs.
    #[error("{limit} bytes of memory may be locked; core {core} needs {needed}")]
    LockedMemory {
        /// The core's number.
        core: u16,
        /// The current `RLIMIT_MEMLOCK`, in bytes.
        limit: u64,
        /// The bytes of locked memory that one executor needs.
        needed: u64,
    },
    /// io_uring is unavailable, because the kernel lacks it or a seccomp filter or a sysctl forbids
    /// it.
    #[error("core {core} cannot set up io_uring: {source}")]
    Ring {
        /// The core's number.
        core: u16,
        /// The operating system's error.
        source: io::Error,
    },
    /// A core could not be pinned to its CPU.
    #[error("core {core} cannot be pinned to CPU {cpu}")]
    Pin {
        /// The core's number.
        core: u16,
        /// The CPU's number.
        cpu: usize,
    },
    /// The system refuses a thread, a socket pair or an epoll instance.
    #[error("core {core} cannot be started: {source}")]
    Start {
        /// The core's number.
        core: u16,
        /// The operating system's error.
        source: io::Error,
    },
    /// The log of a core could not be made or opened.
    #[error("the log of core {core}: {source}")]
    Log {
        /// The core's number.
        core: u16,
        /// The write-ahead log's error.
        source: wal::WalError,
    },
    /// A core cannot recover, because its files are damaged or were not written by this node.
    #[error("core {core} cannot be opened: {source}")]
    Open {
        /// The core's number.
        core: u16,
        /// The problem that recovery found.
        source: OpenError,
    },
    /// A durable write to a core's log failed. The core stops, because it cannot guarantee
    /// durability any more.
    #[error("a durable write of core {core}'s log failed")]
    LogFailed {
        /// The core's number.
        core: u16,
    },
    /// A group's state in memory is damaged. A restart rebuilds it from the snapshot and the log.
    #[error(
        "the state of group {group} is damaged in this machine's memory or in its files of accounts"
    )]
    StateDamaged {
        /// The group's number.
        group: u64,
    },
    /// A state machine has reported that it cannot go on. A restart would not help.
    #[error("the state machine of group {group} has failed: {reason}")]
    MachineFailed {
        /// The group's number.
        group: u64,
        /// The state machine's explanation.
        reason: String,
    },
    /// The node has stopped cleanly, but its backup may lack changes that were acknowledged.
    #[error(
        "the node has stopped, but its backup {}: {cause}; keep the data folders, and start the nodes again when the store works",
        .newest.map_or("has no known restore point".to_owned(), |time| format!("ends at {}", backup::catalog::utc(time)))
    )]
    BackupIncomplete {
        /// The time of the newest restore point that the node knows, in nanoseconds since the Unix epoch.
        newest: Option<u64>,
        /// The reason why there is no later restore point.
        cause: String,
    },
    /// A core panicked, which is a bug. The other cores were stopped.
    #[error("core {core} panicked: {report}")]
    Panicked {
        /// The core's number.
        core: u16,
        /// The panic's message.
        report: String,
    },
}

impl EngineError {
    /// Returns whether the node ended because a state in memory was damaged, or one of its state files
    /// became unreadable. A restart rebuilds the state, or fetches the file. Valid only for errors that
    /// [`crate::Node::wait`] returned.
    #[must_use]
    pub fn is_repaired_by_restart(&self) -> bool {
        matches!(
            self,
            Self::File { action: "read", .. } | Self::StateDamaged { .. }
        )
    }

    /// Returns the resource that the process lacked, if that is the cause. No file is damaged then.
    #[must_use]
    pub fn shortage(&self) -> Option<Shortage> {
        let of_log = |error: &WalError| match error {
            WalError::Device(DeviceError::Barred(errno)) => {
                Shortage::of(*errno).filter(|lack| *lack == Shortage::Descriptors)
            }
            WalError::Device(error) => error.shortage(),
            _ => None,
        };
        match self {
            Self::File { source, .. } => Shortage::of_io(source),
            Self::Log { source, .. } => of_log(source),
            Self::Open { source, .. } => match source {
                OpenError::Log(source) => of_log(source),
                OpenError::Changed(fault) => fault.why.shortage(),
                OpenError::Archive(error) => error.shortage(),
                OpenError::Unreadable(ReadError::Device(error)) => error.shortage(),
                _ => None,
            },
            // `Shortage::Rights` is about file permissions, so it does not apply to sockets and
            // threads.
            Self::Start { source, .. }
            | Self::Listen { source, .. }
            | Self::Door { source, .. } => {
                Shortage::of_io(source).filter(|lack| *lack != Shortage::Rights)
            }
            // io_uring reports the limit of locked memory as an out-of-memory error, so only a lack of
            // file descriptors counts here.
            Self::Ring { source, .. } => {
                Shortage::of_io(source).filter(|lack| *lack == Shortage::Descriptors)
            }
            _ => None,
        }
    }

    /// Returns a function for `map_err` that wraps an I/O error in `EngineError::File`.
    pub fn file(action: &'static str, path: impl Into<PathBuf>) -> impl FnOnce(io::Error) -> Self {
        let path = path.into();
        move |source| Self::File {
            action,
            path,
            source,
        }
    }
}
