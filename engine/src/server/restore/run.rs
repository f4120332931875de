//! One run of a restore or a standby in a locked folder. Each core works on a thread of its own.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicU64, Ordering};
use std::thread;

use backup::catalog::Route;
use backup::error::ObjectError;
use backup::replay::{Finding, Replay, ReplayError};
use backup::standby;
use ledger::erasure::Erasure;
use ledger::ledger::Ledger;
use machine::ids::{GroupId, NodeId};
use machine::state_machine::StateMachine;
use raft::membership::Membership;
use shard::group::manifest::Manifest;
use shard::sessions::Sessions;
use wal::archive::folder::ArchiveThread;
use xxhash_rust::xxh3::xxh3_128;

use super::core::{Core, Goal, NewMachine, OldHistory};
use super::record::{self, Backup, Reached, Record};
use super::source::Source;
use super::{Progress, Report, RestoreFailure, RestoreOptions};
use crate::server::ledgers;
use crate::service::gateway::with_sessions;
use crate::service::spill;
use node::config::error::EngineError;
use node::config::files::sync_dir;
use node::config::origin::Origin;
use node::storage::folder::{self, FormatOptions, Lock};
use node::storage::keys::{self, FolderKeys, KeysError};
use node::storage::log;

/// The number of times that a run starts over after it has deleted a damaged local file.
const DAMAGED_FILES_MAX: usize = 64;

/// A restore in progress.
pub(super) struct RestoreRun<'a> {
    options: &'a RestoreOptions,
    report: Report<'a>,
    format: FormatOptions,
    record: Record,
    machine: Box<dyn Fn(u64) -> Sessions<Ledger> + Sync>,
    cores: Vec<Core>,
    /// The time to which all groups are restored, or `None` if their times differ.
    time: Option<u64>,
    /// The last restore point that all groups have reached.
    reached: Option<Reached>,
    /// True if the run completes the restore. It is false for a standby, which cannot afford to take a
    /// snapshot to verify each restore point.
    finishes: bool,
    keys: Option<FolderKeys>,
    _lock: Lock,
}

impl<'a> RestoreRun<'a> {
    /// Validates the options, locks the folder, and continues from its checkpoint if it has one. A
    /// run that `finishes` stops a standby in the folder.
    pub(super) fn open(
        options: &'a RestoreOptions,
        backup: Backup,
        finishes: bool,
        report: Report<'a>,
    ) -> Result<Self, RestoreFailure> {
        let (dir, format) = (&*options.dir, options.format(backup)?);
        let (layout, machine) = (&format.layout, machines(options, &format)?);
        let mut record = Record::new(options, backup, layout.cores, !finishes);
        log::check_space(dir, &format)?;
        // Check this before locking, so that a restore which would be refused does not stop a
        // standby.
        continued(options, &record)?;
        match options.keys.clone() {
            None if keys::is_encrypted(dir) => return Err(KeysError::Forgotten.into()),
            None if options.cold_keys.is_some() && !options.stores_clear => {
                return Err(RestoreFailure::KeysMissing);
            }
            Some(mut provider) => drop(provider.new_key()?),
            None => {}
        }
        let lock = record::lock(dir, finishes)?;
        if let Some(earlier) = continued(options, &record)? {
            (record.checkpoint, record.reached) = (earlier.checkpoint, earlier.reached);
            record.history = earlier.history;
        }
        // Write `restore.json` first, because the folder must never hold other files without it.
        if !Record::exists(dir) {
            record.write(dir)?;
        }
        let open_keys = |provider| FolderKeys::open_restoring(dir, &format, provider);
        let keys = options.keys.clone().map(open_keys).transpose()?;
        record.write(dir)?;
        let saved = record.manifests();
        let groups = saved
            .as_ref()
            .map_or(backup.groups, |(_, all)| all.len() as u64);
        let replay = |group: u64| match &saved {
            Some((time, all)) => Replay::resume(all[group as usize].clone(), backup.groups, *time),
            None => Replay::new(group, backup.groups),
        };
        let thread = ArchiveThread::start(|| {});
        let thread = thread.map_err(|source| EngineError::Start { core: 0, source })?;
        let cores = (0..layout.cores).map(|core| {
            let replays = net::placement::groups_of(core, layout.cores, groups)
                .map(replay)
                .collect();
            Core::open(dir, core, thread.clone(), keys.as_ref(), replays)
        });
        let cores = cores.collect::<Result<_, _>>()?;
        sync_dir(dir)?;
        Ok(Self {
            options,
            report,
            time: saved.map(|(time, _)| time),
            reached: record.reached.clone(),
            format,
            record,
            machine,
            cores,
            finishes,
            keys,
            _lock: lock,
        })
    }

    pub(super) const fn time(&self) -> Option<u64> {
        self.time
    }

    pub(super) fn saved_at(&self) -> Option<u64> {
        self.record.checkpoint.as_ref().map(|(time, _)| *time)
    }

    /// Returns the index that each group has applied, in the order of the groups.
    pub(super) fn applied(&self) -> Vec<u64> {
        let mut all = Vec::from_iter(self.cores.iter().flat_map(|core| &core.replays));
        all.sort_by_key(|replay| replay.group());
        all.iter().map(|replay| replay.applied()).collect()
    }

    /// Fails if the objects in `route` belong to another fork of the cluster than the folder's
    /// state.
    pub(super) fn check(&self, source: &mut Source, route: &Route) -> Result<(), RestoreFailure> {
        check_timeline(&self.record, self.reached.as_ref(), source, route)
    }

    /// Fails if the folder's state is later than the newest restore point, to which `route` leads.
    pub(super) fn check_not_behind(&self, route: &Route) -> Result<(), RestoreFailure> {
        let reached = self.reached.as_ref().map(|reached| reached.time);
        check_not_behind(self.time.or(reached).or(self.saved_at()), route)
    }

    /// Restores all groups to the time of `route`. If an object is lost, it looks for other objects
    /// that lead to the same time.
    pub(super) fn advance(
        &mut self,
        source: &mut Source,
        mut route: Route,
    ) -> Result<(), RestoreFailure> {
        let (mut lost, mut causes, mut damaged_files) = (BTreeSet::new(), Vec::new(), 0);
        self.check(source, &route)?;
        if let (None, Some(identity)) = (self.record.history, route.identity) {
            self.record.history = Some(identity.origin);
            self.record.write(&self.options.dir)?;
        }
        self.time = None;
        loop {
            match self.take(source, &route)? {
                Ok(()) => break,
                Err(ReplayError::Object(error)) => {
                    if !(error.is_permanent() && lost.insert(error.object().to_owned())) {
                        return Err(error.into());
                    }
                    causes.push(error);
                }
                Err(ReplayError::File(_)) if damaged_files < DAMAGED_FILES_MAX => {
                    damaged_files += 1
                }
                Err(ReplayError::ChapterLost { group, cause }) => {
                    lost.insert(cause.object().to_owned());
                    let nearest = source.route(Some(route.time), &lost).err();
                    let nearest = nearest.and_then(|error| error.nearest());
                    return Err(RestoreFailure::OldHistoryLost {
                        group,
                        cause,
                        nearest,
                    });
                }
                Err(error) => return Err(error.into()),
            }
            let other = source.route(Some(route.time), &lost);
            route = other.map_err(|error| error.with_cause_among(&causes))?;
            self.check(source, &route)?;
        }
        self.check_residency()?;
        let is_news = |error: &&ObjectError| !lost.contains(error.object());
        let passed_over = causes
            .iter()
            .chain(route.passed_over.iter().filter(is_news));
        passed_over.for_each(|error| (self.report)(Progress::PassedOver(error)));
        self.report_findings();
        (self.time, self.reached) = (Some(route.time), Some(Reached::of(&route)));
        Ok(())
    }

    /// Fails if the groups' data residency rules forbid this copy. The rules are known only after
    /// the data has been fetched, so a forbidden copy is removed again, except for an earlier
    /// checkpoint.
    fn check_residency(&mut self) -> Result<(), RestoreFailure> {
        let (options, has_keys) = (self.options, self.keys.is_some());
        let address = self
            .format
            .layout
            .address_of(NodeId(options.node), 0)
            .map(|one| one.ip());
        let replays = self.cores.iter().flat_map(|core| &core.replays);
        let mut residencies = replays.filter_map(|replay| replay.machine()?.residency());
        let breach = residencies.find_map(|rules| {
            // Only a standby must be at a permitted site. A restore need not, because a disaster
            // may have destroyed those sites.
            let is_permitted =
                self.finishes || rules.permits_node(&options.location, address, true);
            match rules.demands_keys() && !has_keys {
                true => Some(RestoreFailure::KeysDemanded),
                false => {
                    (!is_permitted).then(|| RestoreFailure::SiteForbidden(options.location.clone()))
                }
            }
        });
        let Some(breach) = breach else {
            return Ok(());
        };
        if let Some((_, saved)) = self.record.manifests() {
            (self.cores.iter_mut()).try_for_each(|core| core.keep_only(&saved))?;
        } else {
            for dir in
                (0..self.format.layout.cores).map(|core| folder::core_dir(&options.dir, core))
            {
                std::fs::remove_dir_all(&dir).map_err(EngineError::file("remove", &dir))?;
            }
        }
        Err(breach)
    }

    /// Checks that the disk has all files of old transfers, without contacting the object store.
    /// Missing files are tolerated if `accepts_loss` is true.
    pub(super) fn complete_alone(&mut self, accepts_loss: bool) -> Result<(), RestoreFailure> {
        let old_history = self.old_history(accepts_loss);
        self.on_all_cores(|core, machine| core.complete_alone(old_history, machine))??;
        self.report_findings();
        Ok(())
    }

    const fn old_history(&self, accepts_loss: bool) -> OldHistory {
        OldHistory {
            is_copied: !self.options.is_in_place,
            accepts_loss,
        }
    }

    fn report_findings(&mut self) {
        for finding in self.cores.iter_mut().flat_map(|it| it.findings.drain(..)) {
            match finding {
                Finding::PassedOver(error) => (self.report)(Progress::PassedOver(&error)),
                Finding::Lost { group, chapters } => {
                    (self.report)(Progress::Lost { group, chapters });
                }
                _ => {}
            }
        }
    }

    /// Replays the backup's objects that one route lists. The inner error is that of the replay.
    fn take(
        &mut self,
        source: &mut Source,
        route: &Route,
    ) -> Result<Result<(), ReplayError>, RestoreFailure> {
        let mut total = 0;
        for core in &mut self.cores {
            core.follow_splits(route, self.format.layout.cores);
            if core.source.is_none() {
                core.source = Some(source.another()?);
            }
            match source.run(async |store| core.bytes_ahead(store, route).await) {
                Ok(bytes) => total += bytes,
                Err(error) => return Ok(Err(error.into())),
            }
        }
        let (time, report, sum) = (route.time, self.report, AtomicU64::new(0));
        let progress = |bytes| {
            let done = sum.fetch_add(bytes, Ordering::Relaxed) + bytes;
            report(Progress::Working { time, done, total });
        };
        progress(0);
        let goal = Goal {
            route,
            verifies: self.finishes,
            old_history: self.old_history(self.options.accepts_loss),
        };
        self.on_all_cores(|core, machine| core.advance(goal, machine, &progress))
    }

    fn on_all_cores(
        &mut self,
        work: impl Fn(&mut Core, NewMachine<'_>) -> Result<(), ReplayError> + Sync,
    ) -> Result<Result<(), ReplayError>, RestoreFailure> {
        let (work, machine) = (&work, &*self.machine);
        thread::scope(|scope| {
            let mut threads = Vec::new();
            for (core, part) in (0..).zip(&mut self.cores) {
                let thread = thread::Builder::new().name(format!("restore-{core}"));
                let thread = thread.spawn_scoped(scope, move || work(part, machine));
                threads.push(thread.map_err(|source| EngineError::Start { core, source })?);
            }
            let mut results = threads.into_iter().map(thread::ScopedJoinHandle::join);
            Ok(results
                .try_for_each(|it| it.unwrap_or_else(|panic| std::panic::resume_unwind(panic))))
        })
    }

    /// Returns the snapshots that the cores have written last, in the order of the groups.
    fn written(&self) -> Vec<&Manifest> {
        let mut all = Vec::from_iter(self.cores.iter().flat_map(|core| &core.written));
        all.sort_by_key(|manifest| manifest.group);
        all
    }

    /// Saves the state in the folder, if all groups are at one time that is not saved yet.
    pub(super) fn checkpoint(&mut self) -> Result<(), RestoreFailure> {
        let Some(time) = self.time.filter(|time| Some(*time) != self.saved_at()) else {
            return Ok(());
        };
        self.on_all_cores(Core::checkpoint)??;
        let manifests = self.written().into_iter().map(|one| one.encode().0);
        self.record.checkpoint = Some((time, manifests.collect()));
        self.record.reached.clone_from(&self.reached);
        self.record.write(&self.options.dir)?;
        self.cores.iter_mut().try_for_each(Core::tidy)?;
        (self.report)(Progress::Saved(time));
        Ok(())
    }

    /// Turns the folder into that of a node which can be started. `erasures` are those after the restored time.
    pub(super) fn finish(mut self, erasures: &[Erasure]) -> Result<Origin, RestoreFailure> {
        let (dir, time) = (
            &*self.options.dir,
            self.time.expect("the groups have one time"),
        );
        let nodes = Vec::from_iter(self.options.nodes.iter().map(|(id, _)| NodeId(*id)));
        let members = Membership::of_voters(&nodes).expect("the layout was checked");
        self.on_all_cores(|core, machine| core.finish(machine, &members, erasures))??;
        let digests = self.written().into_iter().map(|one| one.digest);
        let origin = Origin {
            cluster: self.record.backup.cluster,
            time,
            digest: xxh3_128(&Vec::from_iter(digests.flat_map(u128::to_le_bytes))),
        };
        for core in &self.cores {
            core.create_log(&self.format, self.keys.as_ref())?;
        }
        let names = self.options.names();
        if !names.is_empty() {
            names.write(dir)?;
        }
        folder::describe_restored(dir, &self.format, origin, self.keys.is_some())?;
        Record::remove(dir);
        // Delete the checkpoint's files, which were needed up to this point. If that fails, the node
        // deletes them.
        let _ = self.cores.iter_mut().try_for_each(Core::tidy);
        Ok(origin)
    }
}

/// Returns the folder's earlier record, unless the new one contradicts it.
fn continued(options: &RestoreOptions, new: &Record) -> Result<Option<Record>, RestoreFailure> {
    let Some(earlier) = Record::read(&options.dir)? else {
        return Ok(None);
    };
    check_backup(earlier.backup, new.backup)?;
    if earlier.cores != new.cores {
        let why = format!("for {} cores, and not for {}", earlier.cores, new.cores);
        return Err(RestoreFailure::OtherRestore(why));
    }
    Ok(Some(earlier))
}

/// Fails unless `route` is on the same timeline (fork of the cluster) as the restore point that a
/// folder has reached.
pub(super) fn check_timeline(
    record: &Record,
    reached: Option<&Reached>,
    source: &mut Source,
    route: &Route,
) -> Result<(), RestoreFailure> {
    check_backup(record.backup, Backup::of(route))?;
    let origins = record.history.zip(route.identity);
    let is_own = match reached.filter(|own| own.time < route.moment.time()) {
        _ if origins.is_some_and(|(own, identity)| own != identity.origin) => false,
        Some(Reached {
            time,
            marks: barriers,
        }) => {
            source.run(async |store| standby::continues(store, (*time, barriers), route).await)?
        }
        None => true,
    };
    match is_own {
        true => Ok(()),
        false => Err(RestoreFailure::OtherHistory {
            cluster: record.backup.cluster,
            saved_at: record.saved_at(),
        }),
    }
}

/// Fails if a standby's `time` is later than the newest restore point, to which `route` leads.
pub(super) fn check_not_behind(time: Option<u64>, route: &Route) -> Result<(), RestoreFailure> {
    let later = time.filter(|time| *time > route.time);
    later.map_or(Ok(()), |standby_at| {
        let stored = route.time;
        Err(RestoreFailure::StoreBehind { standby_at, stored })
    })
}

fn check_backup(own: Backup, found: Backup) -> Result<(), RestoreFailure> {
    if own == found {
        return Ok(());
    }
    Err(RestoreFailure::OtherRestore(format!(
        "of cluster {} with {} groups, but the store has the backup of another cluster: number {} with {} groups",
        own.cluster, own.groups, found.cluster, found.groups
    )))
}

/// Returns the function that creates a group's empty state machine.
fn machines(
    options: &RestoreOptions,
    format: &FormatOptions,
) -> Result<Box<dyn Fn(u64) -> Sessions<Ledger> + Sync>, EngineError> {
    let limits = ledgers::limits(format.layout.limits, 0);
    let accounts = options.accounts_dir.as_ref();
    let accounts = accounts.map(|dir| spill::source(dir).map_err(EngineError::file("use", dir)));
    let accounts = accounts.transpose()?;
    Ok(Box::new(move |group| {
        let mut ledger = Ledger::new(limits).expect("the limits are within `ROWS_MAX`");
        if let Some(source) = accounts.clone() {
            ledger.draw_accounts_from(source);
        }
        with_sessions(GroupId(group), ledger)
    }))
}
