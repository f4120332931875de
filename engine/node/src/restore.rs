//! Restores a backup into the data folder of a node of a new cluster, and keeps a standby.
//!
//! Every node of the new cluster is restored to the same point in time, and is then started like any
//! other.
//!
//! - The store is only read.
//! - The folder cannot be started or formatted until the restore is complete. An interrupted restore
//!   can be repeated, and keeps the files that it has fetched.
//! - A standby is a restore that does not finish: [`Restorer::follow`] applies each new restore point, and
//!   [`Restorer::restore`] on the same folder takes over.
//! - A restore produces the state at the requested time with its whole history, or fails. It never
//!   falls back to an earlier time unless the caller names that time.

mod copy;
mod core;
mod cores;
mod error;
mod options;
mod record;
mod restorer;
mod run;
mod source;
mod standby;
mod verify;

use std::collections::BTreeSet;
use std::ops::Range;
use std::path::Path;
use std::time::Duration;

use backup::catalog::Route;
pub use backup::catalog::{Period, RouteError};
use backup::erasures;
pub use backup::error::ObjectError;
pub use backup::replay::ReplayError;
pub use backup::restorable::Label;

pub use self::copy::GroupCopy;
pub use self::error::RestoreFailure;
pub use self::options::RestoreOptions;
use self::record::Record;
pub use self::restorer::Restorer;
use self::run::RestoreRun;
use self::source::Source;
pub use self::standby::{Standby, StandbyStatus};
pub use self::verify::Verified;
use crate::config::clock::SystemClock;
pub use crate::config::origin::Origin;
use crate::storage::folder;
use crate::telemetry::notices::TARGET;

/// How often a standby checks whether it should stop, and whether it is time to look at the store.
const FOLLOW_EVERY: Duration = Duration::from_millis(500);

/// The least time between two checkpoints of a standby, in nanoseconds.
const CHECKPOINT_EVERY_NS: u64 = 10_000_000_000;

/// A standby spends at most `1 / CHECKPOINT_SHARE` of its time on checkpoints.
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
    /// This object is lost, and the restore continues without it.
    PassedOver(&'a ObjectError),
    /// These chapters (files of a group's old rows) are lost, and the restore continues without
    /// them because [`RestoreOptions::accepts_loss`] is set.
    Lost {
        /// The group whose history is incomplete.
        group: u64,
        /// The numbers of the chapters.
        chapters: Range<u64>,
    },
    /// The standby has applied everything up to this time, and has found nothing newer.
    Following(u64),
    /// The standby has saved its state at this time in the folder.
    Saved(u64),
    /// The standby cannot follow, and will try again.
    Stalled(&'a RestoreFailure),
}

impl Progress<'_> {
    /// Logs a warning if the report is about a loss.
    pub fn log(&self) {
        match self {
            Self::PassedOver(error) => {
                log::warn!(target: TARGET, "{error}; the restore does without it");
            }
            Self::Lost { group, chapters } => {
                log::warn!(target: TARGET, "the restore does without the chapters {chapters:?} of group {group}");
            }
            _ => {}
        }
    }
}

/// The function that receives the reports.
pub type Report<'a> = &'a (dyn Fn(Progress<'_>) + Sync);

/// Returns true if the folder holds a standby or a restore that has not finished.
#[must_use]
pub fn is_unfinished(dir: &Path) -> bool {
    Record::exists(dir) && !folder::is_described(dir)
}

impl Restorer {
    /// Restores the time `at`, in nanoseconds since the Unix epoch, or else the newest restore point.
    /// The other nodes must be restored to the time in the result.
    ///
    /// A standby that runs in the folder is stopped once that time has been found in the store, and the
    /// restore continues from its state. The time of a standby's last checkpoint can be restored
    /// without the store.
    ///
    /// # Errors
    /// Fails if the options, the folder or the store cannot be used, if another application has made the
    /// backup, or if the backup does not cover the time.
    /// Without `at`, it also fails if the newest restore point is lost, or is earlier than the
    /// standby's state.
    pub fn restore(
        &self,
        options: &RestoreOptions,
        at: Option<u64>,
        report: Report<'_>,
    ) -> Result<Origin, RestoreFailure> {
        let earlier = Record::read(&options.dir)?;
        let saved = (earlier.as_ref()).filter(|record| at.is_some() && at == record.saved_at());
        let mut lacks_old_history = false;
        if let Some(record) = saved {
            match restore_saved(self, options, record, false, report) {
                Ok(Some(origin)) => return Ok(origin),
                // The checkpoint is damaged or has been replaced, so the store is needed after all.
                Ok(None) | Err(RestoreFailure::Replay(ReplayError::File(_))) => {}
                Err(RestoreFailure::Replay(error)) if error.is_of_backup() => {
                    lacks_old_history = true
                }
                Err(error) => return Err(error),
            }
        }
        let error = match restore_stored(self, options, earlier.as_ref(), at, report) {
            Ok(origin) => return Ok(origin),
            Err(error) => error,
        };
        let is_away = matches!(error, RestoreFailure::Route(_) | RestoreFailure::NoStore(_));
        let Some(record) = saved.filter(|_| lacks_old_history && is_away) else {
            // A standby may have saved a later time since the record was read.
            let record = Record::read(&options.dir).ok().flatten();
            return Err(error.offering(record.and_then(|record| record.saved_at())));
        };
        let origin = match options.is_in_place && options.accepts_loss {
            true => restore_saved(self, options, record, true, report)?,
            false => None,
        };
        let cause = Box::new(error);
        origin.ok_or(RestoreFailure::OldHistoryAway { cause })
    }

    /// Keeps the folder as a standby, which applies every new restore point of the backup. It returns
    /// when a [restore](Self::restore) of the same folder takes over, or when `is_stopped` returns true.
    ///
    /// # Errors
    /// Fails if the folder or the keys cannot be used, or if the backup is not the expected one. A store
    /// that fails is an error only before the folder has become a standby.
    pub fn follow(
        &self,
        options: &RestoreOptions,
        is_stopped: &dyn Fn() -> bool,
        report: Report<'_>,
    ) -> Result<(), RestoreFailure> {
        let (mut source, backup) = match Record::read(&options.dir)? {
            Some(record) => (None, record.backup),
            None => {
                let mut source = Source::open(options)?;
                let route = source.route(None, &BTreeSet::new())?;
                self.machines_of(&route)?;
                (Some(source), record::Backup::of(&route))
            }
        };
        let mut run = RestoreRun::open(self, options, backup, false, report)?;
        let is_over = || is_stopped() || record::is_taken_over(&options.dir);
        let (mut checkpoint_at, mut is_stalled) = (0, false);
        while !is_over() {
            if source.as_mut().is_none_or(|source| source.is_due(&is_over)) {
                let caught_up = catch_up(options, &mut run, &mut source, &is_over);
                is_stalled = caught_up.is_err();
                match caught_up {
                    Ok(()) => {}
                    Err(error) if error.may_pass() => report(Progress::Stalled(&error)),
                    Err(error) => return Err(keeping_state(&mut run, error)),
                }
            }
            if let Some(time) = run.time().filter(|_| !is_stalled) {
                report(Progress::Following(time));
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
}

/// Completes a restore from a standby's checkpoint, without the store. Returns `None` if the
/// standby was still running, and saved a later checkpoint when it stopped.
fn restore_saved(
    restorer: &Restorer,
    options: &RestoreOptions,
    record: &Record,
    accepts_loss: bool,
    report: Report<'_>,
) -> Result<Option<Origin>, RestoreFailure> {
    let mut run = RestoreRun::open(restorer, options, record.backup, true, report)?;
    if run.time() != record.saved_at() {
        return Ok(None);
    }
    run.complete_alone(accepts_loss)?;
    // Other nodes that restore this time from the store also apply the erasures that came after it. This node must do
    // the same to get the same result.
    let later = Source::open(options)
        .ok()
        .zip(run.time())
        .and_then(|(mut source, time)| {
            let cluster = record.backup.cluster;
            source.run_within(STORE_PATIENCE_NS, async |store| {
                erasures::after(&store.with_attempts(2), cluster, time)
                    .await
                    .ok()
            })?
        });
    run.finish(later.unwrap_or_default().erasures).map(Some)
}

/// How long the restore of a standby's checkpoint waits for the store, which may be gone.
const STORE_PATIENCE_NS: u64 = 5_000_000_000;

/// Restores a point in time from the store. `earlier` is the record that an unfinished restore has left
/// in the folder.
fn restore_stored(
    restorer: &Restorer,
    options: &RestoreOptions,
    earlier: Option<&Record>,
    at: Option<u64>,
    report: Report<'_>,
) -> Result<Origin, RestoreFailure> {
    let mut source = Source::open(options)?;
    let applied = earlier.map(Record::applied).unwrap_or_default();
    // Check that the time can be restored before creating files or stopping a standby.
    let mut route = match at {
        Some(_) => source.route(at, &BTreeSet::new())?,
        None => newest_route(&mut source, &applied)?,
    };
    restorer.machines_of(&route)?;
    if let Some(record) = earlier {
        run::check_timeline(record, record.reached.as_ref(), &mut source, &route)?;
        run::check_not_behind(record.saved_at().filter(|_| at.is_none()), &route)?;
    }
    if at.is_none() {
        source.check_newest(&route)?;
    }
    let mut run = RestoreRun::open(restorer, options, record::Backup::of(&route), true, report)?;
    // A standby may have advanced beyond the chosen restore point meanwhile.
    if at.is_none() && run.saved_at().is_some() {
        route = newest_route(&mut source, &run.applied())?;
        run.check_not_behind(&route)?;
        route.check_listed()?;
    }
    let (cluster, time) = (route.moment.source().cluster, route.time);
    run.advance(&mut source, route)?;
    let later = source.run(async |store| erasures::after(store, cluster, time).await)?;
    for defect in later.lost {
        if !options.accepts_loss {
            return Err(defect.into());
        }
        report(Progress::PassedOver(&defect));
    }
    run.finish(later.erasures)
}

fn newest_route(source: &mut Source, applied: &[u64]) -> Result<Route, RouteError> {
    let route = source.route_onward(applied, &|| false)?;
    Ok(route.expect("nothing cancels it"))
}

/// Saves the state of a standby that ends with an error, because the store may be unable to restore
/// that state.
fn keeping_state(run: &mut RestoreRun<'_>, mut error: RestoreFailure) -> RestoreFailure {
    // Ignore a failure to save, because the error that ends the standby is more informative.
    let _ = run.checkpoint();
    if let RestoreFailure::OtherHistory { saved_at, .. } = &mut error {
        *saved_at = run.saved_at();
    }
    error
}

/// Brings a standby to the newest restore point.
fn catch_up(
    options: &RestoreOptions,
    run: &mut RestoreRun<'_>,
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
    let is_newest = route.check_listed();
    if run.check_not_behind(&route).is_ok() && run.time() != Some(route.time) {
        run.advance(source, route)?;
    } else {
        run.check(source, &route)?;
        run.check_not_behind(&route)?;
    }
    Ok(is_newest?)
}
