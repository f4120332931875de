//! One run of a restore or a standby in a locked folder. Each core works on a thread of its own.

use std::collections::BTreeSet;
use std::sync::Arc;

use backup::catalog::Route;
use backup::erasures::Erasure;
use backup::error::ObjectError;
use backup::replay::{Finding, Replay, ReplayError};
use backup::restorable::Restorable;
use backup::standby;
use machine::ids::NodeId;
use raft::membership::Membership;
use shard::group::manifest::Manifest;
use wal::archive::folder::ArchiveThread;
use xxhash_rust::xxh3::xxh3_128;

use super::core::{Core, Goal, OldHistory};
use super::cores::Cores;
use super::record::{self, Backup, Reached, Record};
use super::restorer::check_label;
use super::source::Source;
use super::{Progress, Report, RestoreFailure, RestoreOptions, Restorer};
use crate::config::error::EngineError;
use crate::config::files::sync_dir;
use crate::config::origin::Origin;
use crate::storage::folder::{self, FormatOptions, Lock};
use crate::storage::keys::{self, FolderKeys, KeysError};
use crate::storage::{founding, log};

/// The maximum number of times that a run starts over after it has deleted a damaged local file.
const DAMAGED_FILES_MAX: usize = 64;

/// A restore in progress.
pub(super) struct RestoreRun<'a> {
    options: &'a RestoreOptions,
    report: Report<'a>,
    format: FormatOptions,
    record: Record,
    machines: Arc<dyn Restorable>,
    cores: Cores,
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
        restorer: &Restorer,
        options: &'a RestoreOptions,
        backup: Backup,
        finishes: bool,
        report: Report<'a>,
    ) -> Result<Self, RestoreFailure> {
        let (dir, format) = (&*options.dir, options.format(backup)?);
        let (layout, machines) = (&format.layout, restorer.machines(backup));
        let mut record = Record::new(options, backup, machines.label(), layout.cores, !finishes);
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
        let cores = open_cores(options, &record, keys.as_ref(), &machines)?;
        sync_dir(dir)?;
        Ok(Self {
            options,
            report,
            time: record.saved_at(),
            reached: record.reached.clone(),
            format,
            record,
            machines,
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
    pub(super) fn applied(&mut self) -> Vec<u64> {
        let of_replay = |replay: &Replay| (replay.group(), replay.applied());
        let of_core = move |core: &mut Core| Vec::from_iter(core.replays.iter().map(of_replay));
        let mut all = self.cores.each(of_core).concat();
        all.sort_unstable();
        all.into_iter().map(|(_, applied)| applied).collect()
    }

    /// Fails if the objects in `route` belong to another application, or to another fork of the cluster than
    /// the folder's state.
    pub(super) fn check(&self, source: &mut Source, route: &Route) -> Result<(), RestoreFailure> {
        check_label(route.moment.label(), self.machines.label())?;
        check_timeline(&self.record, self.reached.as_ref(), source, route)
    }

    /// Fails if the folder's state is later than the newest restore point. `route` must lead to that restore point.
    pub(super) fn check_not_behind(&self, route: &Route) -> Result<(), RestoreFailure> {
        let reached = self.reached.as_ref().map(|reached| reached.time);
        check_not_behind(self.time.or(reached).or(self.saved_at()), route)
    }

    /// Restores all groups to the time of `route`, which lists the backup's objects that lead there. If an object is
    /// lost, this looks for other objects that lead to the same time.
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

    /// Fails if the groups' data residency rules forbid this copy. The rules are known only after the data has been
    /// fetched, so forbidden data is then deleted. An earlier checkpoint is kept.
    fn check_residency(&mut self) -> Result<(), RestoreFailure> {
        let (options, has_keys) = (self.options, self.keys.is_some());
        let address = self
            .format
            .layout
            .address_of(NodeId(options.node), 0)
            .map(|one| one.ip());
        let (finishes, location) = (self.finishes, options.location.clone());
        let find_breach = move |core: &mut Core| {
            let states = core.replays.iter().filter_map(Replay::machine);
            let mut residencies = states.filter_map(|state| state.hooks().placement.residency());
            residencies.find_map(|rules| {
                // Only a standby must be at a permitted site. A restore need not, because a disaster
                // may have destroyed those sites.
                let is_permitted = finishes || rules.permits_node(&location, address, true);
                match rules.demands_keys() && !has_keys {
                    true => Some(RestoreFailure::KeysDemanded),
                    false => {
                        (!is_permitted).then(|| RestoreFailure::SiteForbidden(location.clone()))
                    }
                }
            })
        };
        let Some(breach) = self.cores.each(find_breach).into_iter().flatten().next() else {
            return Ok(());
        };
        if let Some((_, saved)) = self.record.manifests() {
            self.cores.try_each(move |core| core.keep_only(&saved))?;
        } else {
            for dir in
                (0..self.format.layout.cores).map(|core| folder::core_dir(&options.dir, core))
            {
                std::fs::remove_dir_all(&dir).map_err(EngineError::file("remove", &dir))?;
            }
        }
        Err(breach)
    }

    /// Checks that the disk has all files of old history, without contacting the object store.
    /// Missing files are tolerated if `accepts_loss` is true.
    pub(super) fn complete_alone(&mut self, accepts_loss: bool) -> Result<(), RestoreFailure> {
        let old_history = self.old_history(accepts_loss);
        (self.cores).try_each(move |core| core.complete_alone(old_history))?;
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
        let findings = self.cores.each(|core| std::mem::take(&mut core.findings));
        for finding in findings.into_iter().flatten() {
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
        let (access, cores) = (source.access(), self.format.layout.cores);
        self.cores.try_each(move |core| core.connect(access))?;
        let goal = Goal {
            route: Arc::new(route.clone()),
            verifies: self.finishes,
            old_history: self.old_history(self.options.accepts_loss),
        };
        let shared = Arc::clone(&goal.route);
        let ahead = self.cores.try_each(move |core| {
            core.follow_splits(&shared, cores);
            core.bytes_ahead(&shared)
        });
        let total: u64 = match ahead {
            Ok(bytes) => bytes.into_iter().sum(),
            Err(error) => return Ok(Err(error.into())),
        };
        let (time, report, mut done) = (route.time, self.report, 0);
        let mut progress = |bytes: u64| {
            done += bytes;
            report(Progress::Working { time, done, total });
        };
        progress(0);
        let results =
            (self.cores).each_reporting(move |core, report| core.advance(&goal, report), progress);
        Ok(results.into_iter().collect())
    }

    /// Returns the snapshots that the cores have written last, in the order of the groups.
    fn written(&mut self) -> Vec<Manifest> {
        let mut all = self.cores.each(|core| core.written.clone()).concat();
        all.sort_by_key(|manifest| manifest.group);
        all
    }

    /// Saves the state in the folder, if all groups are at one time that is not saved yet.
    pub(super) fn checkpoint(&mut self) -> Result<(), RestoreFailure> {
        let Some(time) = self.time.filter(|time| Some(*time) != self.saved_at()) else {
            return Ok(());
        };
        self.cores.try_each(Core::checkpoint)?;
        let manifests = self.written().into_iter().map(|one| one.encode().0);
        self.record.checkpoint = Some((time, manifests.collect()));
        self.record.reached.clone_from(&self.reached);
        self.record.write(&self.options.dir)?;
        self.cores.try_each(Core::tidy)?;
        (self.report)(Progress::Saved(time));
        Ok(())
    }

    /// Completes the folder, so that a node can be started in it. `erasures` are the erasures that came after the
    /// restored time.
    pub(super) fn finish(mut self, erasures: Vec<Erasure>) -> Result<Origin, RestoreFailure> {
        let (dir, time) = (
            &*self.options.dir,
            self.time.expect("the groups have one time"),
        );
        let nodes = Vec::from_iter(self.options.nodes.iter().map(|(id, _)| NodeId(*id)));
        let members = Membership::of_voters(&nodes).expect("the layout was checked");
        (self.cores).try_each(move |core| core.finish(&members, &erasures))?;
        let digests = self.written().into_iter().map(|one| one.digest);
        let origin = Origin {
            cluster: self.record.backup.cluster,
            time,
            digest: xxh3_128(&Vec::from_iter(digests.flat_map(u128::to_le_bytes))),
        };
        let (format, keys) = (self.format.clone(), self.keys.clone());
        (self.cores).try_each(move |core| core.create_log(&format, keys.as_ref()))?;
        if let Some(label) = self.machines.label() {
            founding::reserve(dir, &label.name)?;
        }
        let names = self.options.names();
        if !names.is_empty() {
            names.write(dir)?;
        }
        folder::describe_restored(dir, &self.format, origin, self.keys.is_some())?;
        Record::remove(dir);
        // Delete the checkpoint's files, which were needed up to this point. If that fails, the node
        // deletes them.
        let _ = self.cores.try_each(Core::tidy);
        Ok(origin)
    }
}

/// Returns the folder's earlier record. Fails if the new record contradicts it.
fn continued(options: &RestoreOptions, new: &Record) -> Result<Option<Record>, RestoreFailure> {
    let Some(earlier) = Record::read(&options.dir)? else {
        return Ok(None);
    };
    check_label(earlier.label(), new.label())?;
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

/// Fails if a standby's `time` is later than the newest restore point. `route` must lead to that restore point.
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

/// Opens the cores of a folder, whose groups continue from the record's checkpoint if it has one.
fn open_cores(
    options: &RestoreOptions,
    record: &Record,
    keys: Option<&FolderKeys>,
    machines: &Arc<dyn Restorable>,
) -> Result<Cores, RestoreFailure> {
    let (saved, founding) = (Arc::new(record.manifests()), record.backup.groups);
    let groups = (*saved)
        .as_ref()
        .map_or(founding, |(_, all)| all.len() as u64);
    let thread = ArchiveThread::start(|| {});
    let thread = thread.map_err(|source| EngineError::Start { core: 0, source })?;
    let (mut cores, count) = (Cores::default(), record.cores);
    for core in 0..count {
        let (dir, thread, keys) = (options.dir.clone(), thread.clone(), keys.cloned());
        let (saved, machines) = (Arc::clone(&saved), Arc::clone(machines));
        cores.add(move || {
            let replay = |group: u64| match &*saved {
                Some((time, all)) => Replay::resume(all[group as usize].clone(), founding, *time),
                None => Replay::new(group, founding),
            };
            let replays = net::placement::groups_of(core, count, groups).map(replay);
            Core::open(
                &dir,
                core,
                thread,
                keys.as_ref(),
                machines,
                replays.collect(),
            )
        })?;
    }
    Ok(cores)
}
