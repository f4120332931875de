//! The errors that prevent a benchmark from running. A wrong result is a failed report, not an
//! error.

use crate::basics::progress::Phase;
use net::tigerbeetle::client::ClientError;
use std::io;
use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::ExitStatus;
use std::time::Duration;
use thiserror::Error;

/// The reason why a benchmark could not be completed.
#[derive(Debug, Error)]
pub enum BenchError {
    /// An option is out of its range.
    #[error("option {option} is {given}; it must be {wanted}")]
    Option {
        /// The name of the option on the command line.
        option: &'static str,
        /// The value that was given.
        given: String,
        /// A description of the allowed values.
        wanted: &'static str,
    },
    /// Not enough consecutive loopback ports are free.
    #[error("cannot find {wanted} consecutive free ports on the loopback interface")]
    NoPorts {
        /// The number of consecutive ports that were needed.
        wanted: u16,
    },
    /// A system call or an I/O operation failed.
    #[error("{doing}: {source}")]
    Io {
        /// The action that failed.
        doing: &'static str,
        /// The underlying error.
        source: io::Error,
    },
    /// A file or folder of the run could not be used.
    #[error("{doing} {}: {source}", path.display())]
    File {
        /// The action that failed.
        doing: &'static str,
        /// The path of the file or folder.
        path: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// The `quorate` binary could not be started.
    #[error("cannot run {}: {source}", program.display())]
    Program {
        /// The path of the binary.
        program: PathBuf,
        /// The error of the operating system.
        source: io::Error,
    },
    /// `quorate format` or `quorate cert new` failed.
    #[error("formatting node {node} failed ({status}); it said:\n{stderr}")]
    Format {
        /// The id of the node, or 0 for `quorate cert new`.
        node: u32,
        /// The exit status of the command.
        status: ExitStatus,
        /// The command's stderr.
        stderr: String,
    },
    /// A node's process exited while it should have been running.
    #[error("node {node} ended during {during} ({status}); it said:\n{stderr}")]
    Exited {
        /// The id of the node.
        node: u32,
        /// The exit status of the process.
        status: ExitStatus,
        /// The phase in which the exit was noticed.
        during: Phase,
        /// The end of the process's stderr.
        stderr: String,
    },
    /// A phase of the benchmark timed out.
    #[error("{phase} did not finish within {limit:?}: {missing}")]
    Late {
        /// The phase that timed out.
        phase: Phase,
        /// The timeout.
        limit: Duration,
        /// A description of what the benchmark was still waiting for.
        missing: String,
    },
    /// A server could not be reached, or did not answer.
    #[error("cannot reach node {node} at {address}: {source}")]
    Connection {
        /// The id of the node.
        node: u32,
        /// The address of the node's core.
        address: SocketAddr,
        /// The error of the connection.
        source: net::client::ClientError,
    },
    /// A server answered in a way the protocol does not allow.
    #[error("node {node} broke the protocol: {fault}")]
    Protocol {
        /// The id of the node.
        node: u32,
        /// The kind of violation.
        fault: ProtocolFault,
    },
    /// A server refused a request that the benchmark cannot do without.
    #[error("node {node} refused {what}: {status:?}")]
    Refused {
        /// The id of the node.
        node: u32,
        /// A description of the request.
        what: &'static str,
        /// The status of the reply.
        status: net::request::Status,
    },
    /// The ledger refused to create an account.
    #[error("node {node} refused an account of group {group}: ledger status {status}")]
    AccountRefused {
        /// The id of the node.
        node: u32,
        /// The group of the account.
        group: u32,
        /// The ledger's status for the account.
        status: u32,
    },
    /// The replicas are full, so the rest of the run would only measure refusals.
    #[error(
        "the replicas were full {after:.1?} after the load began, and refused transfers with the status {status}; raise their limit or shorten --duration"
    )]
    Full {
        /// The name of the status with which transfers were refused.
        status: String,
        /// The time from the start of the load to the first refusal.
        after: Duration,
    },
    /// A thread of the benchmark panicked, which is a bug.
    #[error("a thread of the benchmark panicked: {thread}")]
    Thread {
        /// The name of the thread.
        thread: &'static str,
    },
    /// Another error, together with the replicas' stderr.
    #[error("{error}; the replicas said:\n{stderr}")]
    WithStderr {
        /// The original error.
        error: Box<BenchError>,
        /// The end of each replica's stderr.
        stderr: String,
    },
    /// The user stopped the benchmark.
    #[error("stopped on request during {during}")]
    Cancelled {
        /// The phase in which it was stopped.
        during: Phase,
    },
}

/// The way in which a server violated the protocol.
#[derive(Clone, Copy, Debug, Error, PartialEq, Eq)]
pub enum ProtocolFault {
    /// The server sent bytes that are not a valid frame.
    #[error(transparent)]
    Frame(net::frame::FrameError),
    /// The checksum of a frame's head or records does not match.
    #[error("a checksum does not match")]
    Checksum,
    /// The server sent a compressed frame, although the handshake did not allow compression.
    #[error("a compressed frame")]
    Codec,
    /// The head of a frame is not valid for the frame's kind.
    #[error("a head that is invalid for its kind of frame")]
    Head,
    /// The server refused the connection.
    #[error("refused the connection: {0}")]
    Goodbye(net::refusal::Refusal),
    /// The server sent a kind of frame that is not meant for clients.
    #[error("frame kind {0} is not for clients")]
    Kind(u8),
    /// The server replied to a request that was never sent.
    #[error("reply to unknown request {0}")]
    UnknownReply(u64),
    /// The body of a reply has the wrong length.
    #[error("a reply has {found} bytes instead of {wanted}")]
    Length {
        /// The actual length, in bytes.
        found: usize,
        /// The expected length, in bytes.
        wanted: usize,
    },
    /// The status is not valid JSON, or the named field is missing or invalid.
    #[error("status without a valid {0}")]
    Status(&'static str),
    /// The server's histograms cannot be parsed.
    #[error("histograms that cannot be read")]
    Histograms,
}

impl BenchError {
    /// Wraps an error of the operating system with the action that failed.
    pub(crate) fn io(doing: &'static str) -> impl FnOnce(io::Error) -> Self {
        move |source| Self::Io { doing, source }
    }

    /// Wraps an error of the operating system with the action that failed and its path.
    pub(crate) fn file(doing: &'static str, path: &Path) -> impl FnOnce(io::Error) -> Self + use<> {
        let path = path.to_owned();
        move |source| Self::File {
            doing,
            path,
            source,
        }
    }

    /// Adds the nodes' stderr, which often shows the cause, unless the user has stopped the run.
    pub(crate) fn with_stderr(self, stderr: String) -> Self {
        match self {
            Self::Cancelled { .. } => self,
            _ => Self::WithStderr {
                error: Box::new(self),
                stderr,
            },
        }
    }
}

impl From<ClientError> for BenchError {
    fn from(error: ClientError) -> Self {
        match error {
            ClientError::Stopped => Self::Cancelled {
                during: Phase::Load,
            },
            _ => Self::io("using the ledger")(io::Error::other(error)),
        }
    }
}
