//! Restores a backup into the data folder of a node of a new cluster, and keeps a standby.
//!
//! Every node of the new cluster is restored to the same point in time, and is then started like any
//! other. The functions of this module do that for the built-in ledger, and a [`Restorer`] for any other
//! state machine.
//!
//! ```no_run
//! use engine::Server;
//! use engine::restore::{self, RestoreOptions};
//!
//! let nodes = vec![(1, "10.0.0.1:4000".parse()?)];
//! let options = RestoreOptions::new("node", "s3://bank/de", 50, 1, nodes);
//! let origin = restore::restore(&options, None, &|_| {})?;
//! println!("restored {origin}");
//! let server = Server::builder("node").start()?;
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

#![expect(clippy::result_large_err, reason = "a restore returns once")]

mod ledgers;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use machine::ids::GroupId;
use net::request::Status;
use node::client::ClientError;
use node::config::error::EngineError;
pub use node::restore::{
    GroupCopy, Label, ObjectError, Origin, Period, Progress, ReplayError, Report, RestoreFailure,
    RestoreOptions, Restorer, RouteError, Standby, StandbyStatus, Verified, is_unfinished,
};

pub use self::ledgers::Ledgers;
pub use crate::server::ledgers::chapter_rows;
use crate::service::changes::Source;
use crate::service::spill;

/// Returns the restorer of the built-in ledger. If `accounts_dir` is given, the ledger keeps its accounts in files in
/// that folder.
///
/// # Errors
/// Fails if such a file cannot be created there.
pub fn restorer(accounts_dir: Option<&Path>) -> Result<Restorer, RestoreFailure> {
    let open = |dir| spill::source(dir).map_err(EngineError::file("use", dir));
    let accounts = accounts_dir.map(open).transpose()?;
    Ok(Restorer::with(move |limits| {
        Arc::new(Ledgers::within(limits, accounts.clone()))
    }))
}

/// Restores the ledger to the time `at`, or else to the newest restore point; see [`Restorer::restore`].
///
/// # Errors
/// Returns the errors of that method.
pub fn restore(
    options: &RestoreOptions,
    at: Option<u64>,
    report: Report<'_>,
) -> Result<Origin, RestoreFailure> {
    restorer(options.accounts_dir.as_deref())?.restore(options, at, report)
}

/// Runs a standby, which keeps the folder up to date with the ledger's backup; see [`Restorer::follow`].
///
/// # Errors
/// Returns the errors of that method.
pub fn follow(
    options: &RestoreOptions,
    is_stopped: &dyn Fn() -> bool,
    report: Report<'_>,
) -> Result<(), RestoreFailure> {
    restorer(options.accounts_dir.as_deref())?.follow(options, is_stopped, report)
}

impl Source for GroupCopy {
    fn query(&mut self, group: GroupId, operation: u8, body: &[u8]) -> Result<Bytes, ClientError> {
        if self.group() != Some(group.0) {
            return Err(ClientError::Refused(Status::UnknownGroup));
        }
        let reply = self.read(operation, body).map(Bytes::from);
        reply.map_err(|_| ClientError::Refused(Status::Unavailable))
    }
}
