//! Restores a backup into the data folder of a node of a new cluster, and keeps a standby.
//!
//! Every node of the new cluster restores the same time, and is then started like any other.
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
//!
//! - The store is only read.
//! - The folder cannot be started or formatted until the restore is complete. An interrupted restore
//!   can be repeated, and keeps the files that it has fetched.
//! - A standby is a restore that does not finish: [`follow`] applies each new moment, and
//!   [`restore`] on the same folder takes over.

mod copy;
mod core;
mod error;
mod options;
mod record;
mod run;
mod source;

use std::collections::BTreeSet;
use std::path::Path;
use std::time::Duration;

pub use backup::catalog::RouteError;
pub use backup::error::ObjectError;
pub use backup::replay::ReplayError;

pub use self::copy::GroupCopy;
pub use self::error::RestoreFailure;
pub use self::options::RestoreOptions;
use self::record::Record;
use self::run::Run;
use self::source::Source;
use crate::config::clock::SystemClock;
pub use crate::config::origin::Origin;
use crate::storage::folder;

/// The time between two looks of a standby at the store.
const FOLLOW_EVERY: Duration = Duration::from_millis(500);

/// The least time between two checkpoints of a standby, in nanoseconds.
const CHECKPOINT_EVERY_NS: u64 = 10_000_000_000;

/// A standby spends at most one part in this many of its time on checkpoints.
const CHECKPOINT_SHARE: u64 = 10;

/// A report of a running restore or standby. Times are in nanoseconds since the Unix epoch.
#[derive(Debug)]
#[non_exhaustive]
pub enum Progress<'a> {
    /// The restore is on its way to `time`, and has handled `done` of about `total` bytes.
    Working {
        /// The time that is being restored.
        time: u64,
        /// The bytes that were fetched and applied, or found in the folder.
        done: u64,
        /// An upper bound of the bytes that are needed.
        total: u64,
    },
    /// This object is lost, and the restore does without it.
    PassedOver(&'a ObjectError),
    /// The standby has applied everything up to this time, and has found nothing newer.
    Following(u64),
    /// The standby has saved its state at this time in the folder.
    Saved(u64),
    /// The standby cannot follow, and will try again.
    Stalled(&'a RestoreFailure),
}

/// The function that receives the reports. Several threads call it.
pub type Report<'a> = &'a (dyn Fn(Progress<'_>) + Sync);

/// Returns true if the folder holds a standby or a restore that has not finished.
#[must_use]
pub fn is_unfinished(dir: &Path) -> bool {
    Record::exists(dir) && !folder::is_described(dir)
}

/// Restores the time `at`, in nanoseconds since the Unix epoch, or else the newest moment. The other
/// nodes must be restored to the time in the result.
///
/// A standby that runs in the folder is stopped once that time has been found in the store, and the
/// restore continues from its state. The time that a standby saved last needs no store.
///
/// # Errors
/// Fails if the options, the folder or the store cannot be used, or if the time is not kept.
pub fn restore(
    options: &RestoreOptions,
    at: Option<u64>,
    report: Report<'_>,
) -> Result<Origin, RestoreFailure> {
    let earlier = Record::read(&options.dir)?;
    let saved_at = earlier.as_ref().and_then(Record::saved_at);
    if let Some(record) = earlier.as_ref().filter(|_| at.is_some() && at == saved_at) {
        let run = Run::open(options, record.backup, true, report)?;
        // A standby that was still running has saved a later time when it stopped.
        if run.time() == at {
            match run.finish() {
                // The checkpoint is damaged, so the store is needed after all.
                Err(RestoreFailure::Replay(ReplayError::File(_))) => {}
                result => return result,
            }
        }
    }
    let attempt = || {
        let mut source = Source::open(options)?;
        // Nothing is created or stopped for a time that cannot be restored.
        let route = source.route(at, &BTreeSet::new())?;
        let mut run = Run::open(options, record::Backup::of(&route), true, report)?;
        // A standby may have passed the route's moment meanwhile.
        let route = match at.is_none() && run.saved_at().is_some() {
            true => source.route_onward(&run.applied(), &|| false)?,
            false => Some(route),
        };
        run.advance(&mut source, route.expect("nothing cancels it"))?;
        run.finish()
    };
    // A standby may have saved a later time since the record was read.
    let saved_at = || Record::read(&options.dir).ok()??.saved_at();
    attempt().map_err(|error: RestoreFailure| error.offering(saved_at()))
}

/// Keeps the folder as a standby, which applies every new moment of the backup. It returns when a
/// [`restore`] of the same folder takes over, or when `is_stopped` returns true.
///
/// # Errors
/// Fails if the folder or the keys cannot be used, or if the backup is not the expected one. A store
/// that fails is an error only before the folder has become a standby.
pub fn follow(
    options: &RestoreOptions,
    is_stopped: &dyn Fn() -> bool,
    report: Report<'_>,
) -> Result<(), RestoreFailure> {
    let (mut source, backup) = match Record::read(&options.dir)? {
        Some(record) => (None, record.backup),
        None => {
            let mut source = Source::open(options)?;
            let backup = record::Backup::of(&source.route(None, &BTreeSet::new())?);
            (Some(source), backup)
        }
    };
    let mut run = Run::open(options, backup, false, report)?;
    let is_over = || is_stopped() || record::is_taken_over(&options.dir);
    let mut checkpoint_at = 0;
    while !is_over() {
        match catch_up(options, &mut run, &mut source, &is_over) {
            Ok(()) => run
                .time()
                .into_iter()
                .for_each(|time| report(Progress::Following(time))),
            Err(error) if error.may_pass() => report(Progress::Stalled(&error)),
            Err(error) => return Err(error),
        }
        let began = SystemClock.now().0;
        if began >= checkpoint_at {
            run.checkpoint()?;
            let now = SystemClock.now().0;
            checkpoint_at = now + CHECKPOINT_EVERY_NS.max((now - began) * CHECKPOINT_SHARE);
        }
        std::thread::park_timeout(FOLLOW_EVERY);
    }
    run.checkpoint()
}

/// Brings a standby to the newest moment.
fn catch_up(
    options: &RestoreOptions,
    run: &mut Run<'_>,
    source: &mut Option<Source>,
    is_over: &dyn Fn() -> bool,
) -> Result<(), RestoreFailure> {
    let source = match source {
        Some(source) => source,
        None => source.insert(Source::open(options)?),
    };
    let Some(route) = source.route_onward(&run.applied(), is_over)? else {
        return Ok(());
    };
    run.check(&route)?;
    match run.time().is_none_or(|time| time < route.time) {
        true => run.advance(source, route),
        false => Ok(()),
    }
}
