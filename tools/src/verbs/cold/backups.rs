//! The part of `quorate backup ls` and `verify` that concerns the backup: the times that can be
//! restored, the stored snapshots, and an estimate of how long a restore takes.

use std::collections::BTreeSet;
use std::time::Duration;

use admin::words::{count, display_size, lasting};
use backup::catalog::{self, Route, RouteError};
use backup::error::ObjectError;
use backup::name::StateName;
use backup::runner::{Runner, Store};
use backup::state::{self, StoredState};
use backup::verification::Verification;
use cold::kinds::Kind;
use cold::store::remote::Remote;
use cold::store::{Busy, Ended, ObjectStore, Task};
use engine::clock::SystemClock;
use engine::restore::Ledgers;
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;

use super::Session;
use super::replay::Replayed;
use crate::failure::Failure;
use crate::instants::display_instant;
use crate::verbs::restore;

/// The rates in bytes per second that the estimate assumes. A transfer of `quorate bench` takes 8 to
/// 23 bytes of compressed log, and a core applies more than a million per second.
const STATE_RATE: u64 = 100 << 20;
const LOG_RATE: u64 = 10 << 20;

/// The remedy for a restore point, a stored snapshot or a block that cannot be read.
const BRING_BACK: &str = "bring the object back from another copy of the store: until then a restore uses a later restore point or an older snapshot, and only the listed times can be restored";

/// The remedies for an unreadable chapter (a file of old transfers), and for an unreadable file of the
/// index over such chapters.
const BRING_CHAPTER_BACK: &str = "a running cluster stores it again from a node's disk or from the log, and a restore uses that log too; otherwise bring the object back from another copy of the store";
const MADE_AGAIN: &str =
    "no transfer is lost: a running cluster and a restore make this file again from the chapters";

/// How closely a command looks at the backup.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Depth {
    Listed,
    Checksums,
    Hashes,
}

#[derive(Default, Serialize)]
pub(super) struct Backup {
    /// True if any time can be restored, or `None` if the keys to find that out are missing.
    restorable: Option<bool>,
    /// The reason why no time is listed.
    #[serde(skip_serializing_if = "Option::is_none")]
    cause: Option<String>,
    /// The cluster that made the backup.
    #[serde(skip_serializing_if = "Option::is_none")]
    cluster: Option<u64>,
    /// The application that made the backup, unless it is the built-in ledger.
    #[serde(skip_serializing_if = "Option::is_none")]
    application: Option<String>,
    periods: Vec<Period>,
    /// The reason why the restorable times end before the newest restore point that the cluster has
    /// stored.
    #[serde(skip_serializing_if = "Option::is_none")]
    shortfall: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    old_history: Option<OldHistory>,
    states: Vec<StateLine>,
    /// The estimate for a restore of the newest time.
    #[serde(skip_serializing_if = "Option::is_none")]
    estimate: Option<Estimate>,
    #[serde(skip_serializing_if = "Option::is_none")]
    verified: Option<Verified>,
    damaged: Vec<Damage>,
    #[serde(skip_serializing_if = "Option::is_none")]
    pub(super) replay: Option<Replayed>,
    /// True if no time can be restored, although the store belongs to a cluster that makes backups.
    #[serde(skip)]
    is_broken: bool,
    #[serde(skip)]
    defects: Vec<ObjectError>,
    /// The stored snapshots that need lost chapters (files of old rows). An operator accepted the loss after the
    /// snapshot was made.
    #[serde(skip)]
    outdated: Vec<StateName>,
}

#[derive(Serialize)]
struct Period {
    first: String,
    last: String,
}

#[derive(Serialize)]
struct StateLine {
    object: String,
    group: u64,
    index: u64,
    time: String,
}

#[derive(Serialize)]
struct Estimate {
    seconds: u64,
    state_bytes: u64,
    log_bytes: u64,
    assumed_state_bytes_per_second: u64,
    assumed_log_bytes_per_second: u64,
}

/// The numbers of objects that were read completely.
#[derive(Serialize)]
struct Verified {
    moments: u64,
    states: u64,
    blocks: u64,
}

/// The files of old history in the store, and how thoroughly they were examined.
#[derive(Serialize)]
struct OldHistory {
    chapters: u64,
    volume_files: u64,
    missing_files: u64,
    chapters_given_up: u64,
    /// One of `names`, `checksums` and `content`.
    examined: &'static str,
}

#[derive(Serialize)]
struct Damage {
    object: String,
    damage: String,
    what_to_do: &'static str,
}

/// The session's object store, while it is lent to the runner of an async procedure.
struct Borrowed<'a> {
    store: &'a mut Remote,
    unanswered: usize,
}

impl ObjectStore for Borrowed<'_> {
    fn submit(&mut self, token: u64, task: Task) -> Result<(), Busy> {
        self.store.submit(token, task)?;
        self.unanswered += 1;
        Ok(())
    }

    fn poll(&mut self, ended: &mut Vec<Ended>) {
        let before = ended.len();
        self.store.poll(ended);
        self.unanswered -= ended.len() - before;
    }
}

impl Session {
    /// Runs an async procedure to completion.
    pub(crate) fn run<T>(&mut self, procedure: impl AsyncFnOnce(&Store) -> T) -> T {
        let (store, unanswered) = (self.tier.store(), 0);
        let mut runner = Runner::new(Borrowed { store, unanswered }, false);
        let store = runner.store();
        let output = runner.finish(procedure(&store), |until| {
            let rest = until.map_or(u64::MAX, |at| at.saturating_sub(SystemClock.now().0));
            // The wait ends when the store answers, or when the procedure's next timer is due.
            let _ = self.woken.recv_timeout(Duration::from_nanos(rest));
            (SystemClock.now().0, SystemClock.wall())
        });
        // Drain the answers to abandoned requests, so that the next user of the store does not receive them.
        while runner.objects().unanswered > 0 && self.woken.recv().is_ok() {
            runner.objects().poll(&mut Vec::new());
        }
        output
    }

    pub(crate) fn refusal(&self, error: RouteError) -> Failure {
        restore::failure(&error.into(), "").at(&self.address)
    }
}

async fn has_identity(store: &Store) -> Result<bool, ObjectError> {
    match backup::identity::read(store).await {
        Err(error) if error.is_loss() => Ok(true),
        read => read.map(|identity| identity.is_some()),
    }
}

impl Backup {
    /// Examines the backup. `groups` are the groups that have a manifest, and `only` is the group that the user has
    /// selected. `lost` has the names of the objects that are known to be lost.
    pub(super) async fn examine(
        store: &Store,
        groups: &[u64],
        only: Option<u64>,
        depth: Depth,
        mut lost: BTreeSet<String>,
    ) -> Result<Self, RouteError> {
        let (mut backup, mut groups) = (Self::default(), BTreeSet::from_iter(groups.to_vec()));
        let mut route = catalog::route_avoiding(store, None, &lost).await;
        if groups.iter().any(|group| *group > 0) {
            store.find_splits().await?;
        }
        if let (Ok(route), None) = (&route, only) {
            groups.extend(0..route.groups.len() as u64);
        }
        for group in &groups {
            let states = state::list(store, *group).await?;
            backup.states.extend(states.iter().map(StateLine::of));
        }
        backup.verify(store, &groups, only.is_none(), depth).await?;
        if depth != Depth::Listed || backup.lost().next().is_some() {
            lost.extend(backup.lost());
            route = catalog::route_avoiding(store, None, &lost).await;
        }
        let route = match route {
            Ok(route) => route,
            Err(error @ RouteError::Store(_)) => return Err(error),
            Err(error @ RouteError::Keys { .. }) if depth == Depth::Hashes => return Err(error),
            Err(error) => {
                backup.restorable = (!matches!(error, RouteError::Keys { .. })).then_some(false);
                backup.is_broken = match error {
                    RouteError::Lost { .. } | RouteError::Incomplete => true,
                    // A cluster below format level 5 stores only its log, and makes no backup.
                    RouteError::Empty | RouteError::NoMoments => {
                        !backup.states.is_empty() || has_identity(store).await?
                    }
                    _ => false,
                };
                backup.cause = Some(error.with_cause_among(&backup.defects).to_string());
                return Ok(backup);
            }
        };
        backup.cluster = Some(route.moment.source().cluster);
        backup.application = route.moment.label().map(|label| label.to_string());
        backup.shortfall = match route.check_newest(store).await {
            Err(error @ RouteError::Store(_)) => return Err(error),
            checked => checked.err().map(|error| error.to_string()),
        };
        let periods = catalog::periods(store, &lost).await?;
        backup.periods.extend(periods.iter().map(|period| Period {
            first: display_instant(period.first),
            last: display_instant(period.last),
        }));
        (backup.restorable, backup.estimate) = (Some(true), Some(estimate(store, &route).await?));
        Ok(backup)
    }

    async fn verify(
        &mut self,
        store: &Store,
        groups: &BTreeSet<u64>,
        has_restore_points: bool,
        depth: Depth,
    ) -> Result<(), ObjectError> {
        let style = ProgressStyle::with_template("verifying the backup: {human_pos} objects");
        let bar = ProgressBar::no_length().with_style(style.expect("the template is valid"));
        let progress = |objects| bar.set_position(objects);
        let ledgers = Ledgers::within(engine::Limits::default(), None);
        let mut done = Verification::new(store, depth == Depth::Hashes, &progress).of(&ledgers);
        if has_restore_points && depth != Depth::Listed {
            done.check_moments().await?;
        }
        for group in groups {
            match depth {
                Depth::Listed => done.list_group(*group).await?,
                _ => done.check_group(*group).await?,
            }
        }
        bar.finish_and_clear();
        self.verified = (depth != Depth::Listed).then_some(Verified {
            moments: done.moments,
            states: done.states,
            blocks: done.blocks,
        });
        let old = done.old_history;
        self.old_history = (old != Default::default()).then_some(OldHistory {
            chapters: old.chapters,
            volume_files: old.volume_files,
            missing_files: old.missing_files,
            chapters_given_up: old.chapters_given_up,
            examined: match depth {
                Depth::Listed => "names",
                _ if done.has_lacked_keys => "checksums",
                _ => "content",
            },
        });
        self.damaged.extend(done.defects.iter().map(Damage::of));
        (self.defects, self.outdated) = (done.defects, done.outdated);
        Ok(())
    }

    pub(super) fn lost(&self) -> impl Iterator<Item = String> {
        let damaged = self.damaged.iter().map(|one| one.object.clone());
        damaged.chain(self.outdated.iter().map(StateName::object))
    }

    pub(super) const fn is_empty(&self) -> bool {
        self.states.is_empty() && self.periods.is_empty()
    }

    /// Returns true if an object is damaged, or if the newest restore point cannot be restored.
    pub(super) const fn is_damaged(&self) -> bool {
        !self.damaged.is_empty() || self.is_broken || self.shortfall.is_some()
    }

    pub(super) fn lines(&self) -> Vec<String> {
        let states = self.states.iter().map(|state| {
            let StateLine {
                group, index, time, ..
            } = state;
            format!("  group {group:<6} snapshot at {index:<12} {time}")
        });
        let mut lines = Vec::from_iter(states);
        let damage = |one: &Damage| {
            format!(
                "  DAMAGE {}: {}; {}",
                one.object, one.damage, one.what_to_do
            )
        };
        lines.extend(self.damaged.iter().map(damage));
        lines.extend(self.cause.iter().map(|cause| match self.restorable {
            None => format!(
                "the times that can be restored are unknown (see --keys and --cold-keys): {cause}"
            ),
            Some(_) => format!("NOT A BACKUP: {cause}"),
        }));
        if let Some(done) = self
            .verified
            .as_ref()
            .filter(|done| done.moments + done.states > 0)
        {
            let (restore_points, states) = (
                count(done.moments, "restore point"),
                count(done.states, "snapshot"),
            );
            lines.push(format!(
                "verified {restore_points}, {states} and {}",
                count(done.blocks, "block")
            ));
        }
        lines.extend(self.old_history.iter().map(OldHistory::line));
        lines.extend(
            self.shortfall
                .iter()
                .map(|why| format!("INCOMPLETE: {why}")),
        );
        let cluster = self.cluster.unwrap_or_default();
        let period = |Period { first, last }: &Period| {
            format!("the backup of cluster {cluster} can be restored: {first} to {last}")
        };
        lines.extend(self.periods.iter().map(period));
        lines.extend(self.application.iter().map(|application| {
            format!("it was made by {application}, and only a program with that application can restore it")
        }));
        lines.extend(self.estimate.iter().map(|estimate| {
            format!(
                "estimate: restoring the newest time takes about {} on one core, assuming {}/s for {} of snapshots and {}/s for {} of log",
                lasting(estimate.seconds),
                display_size(STATE_RATE),
                display_size(estimate.state_bytes),
                display_size(LOG_RATE),
                display_size(estimate.log_bytes),
            )
        }));
        lines.extend(self.replay.iter().map(Replayed::line));
        lines
    }
}

impl Damage {
    fn of(defect: &ObjectError) -> Self {
        Self {
            object: defect.object().to_owned(),
            damage: match defect {
                ObjectError::Damaged { cause, .. } => cause.clone(),
                ObjectError::Store { source, .. } => source.to_string(),
                _ => "no such object".to_owned(),
            },
            what_to_do: match Kind::of(defect.object()) {
                Some(Kind::Chapter) => BRING_CHAPTER_BACK,
                Some(Kind::Volume) => MADE_AGAIN,
                _ => BRING_BACK,
            },
        }
    }
}

impl OldHistory {
    fn line(&self) -> String {
        let examined = match self.examined {
            "names" => "only their names were examined, and quorate backup verify reads them",
            "checksums" => {
                "without keys, files that changed places or were given up cannot be told"
            }
            _ => "each was read, and compared with its position in the history",
        };
        let given_up = match self.chapters_given_up {
            0 => String::new(),
            chapters => format!(" and {} given up", count(chapters, "chapter")),
        };
        format!(
            "old history: {} and {} of volumes, {} missing{given_up}; {examined}",
            count(self.chapters, "chapter"),
            count(self.volume_files, "file"),
            self.missing_files
        )
    }
}

impl StateLine {
    fn of(state: &StateName) -> Self {
        Self {
            object: state.object(),
            group: state.group,
            index: state.index,
            time: display_instant(state.time),
        }
    }
}

async fn estimate(store: &Store, route: &Route) -> Result<Estimate, ObjectError> {
    let mut state_bytes = 0;
    for base in route.groups.iter().filter_map(|group| group.base) {
        let state = StoredState::get(store, base).await?;
        let blocks = state.archive().blocks();
        state_bytes += blocks.map(|(_, block)| u64::from(block.bytes)).sum::<u64>();
    }
    let segments = route.groups.iter().flat_map(|group| &group.segments);
    let log_bytes: u64 = segments.map(|segment| segment.bytes).sum();
    let seconds = state_bytes as f64 / STATE_RATE as f64 + log_bytes as f64 / LOG_RATE as f64;
    Ok(Estimate {
        seconds: (seconds.ceil() as u64).max(1),
        state_bytes,
        log_bytes,
        assumed_state_bytes_per_second: STATE_RATE,
        assumed_log_bytes_per_second: LOG_RATE,
    })
}
