//! The subcommands of `quorate backup` that list, verify and download what is in the object store,
//! and change nothing there. `accept-loss` lets a cluster go on without old rows that are lost.

mod accept_loss;
mod backups;
mod replay;

use std::collections::BTreeSet;
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, channel};
use std::time::Duration;

use clap::{Args, Subcommand};
use cold::jobs::JobError;
use cold::jobs::publish::Change;
use cold::key::KeyKeeper;
use cold::location::Location;
use cold::manifest::{Manifest, Retention, Stored};
use cold::name;
use cold::offload::GRACE;
use cold::store::remote::Remote;
use cold::store::{Listed, Outcome, StoreError, Task};
use cold::tier::{Finished, JobId, Tier, TierBusy};
use engine::clock::SystemClock;
use indicatif::{ProgressBar, ProgressStyle};
use serde::Serialize;

use self::backups::{Backup, Depth};
use crate::answer::{Answer, SCHEMA_VERSION, to_json};
use crate::catalogue::{Entry, cold as entries, disk};
use crate::choices::Output;
use crate::failure::Failure;
use crate::instants::{TypedTime, parse_instant};

/// The flags that name an object store, its keys and a group in it.
#[derive(Clone, Debug, Args)]
pub(crate) struct StoreFlags {
    /// Address of the object store: file:///folder, s3://bucket/prefix?endpoint=URL&region=NAME,
    /// gs://bucket/prefix or az://account/container/prefix
    #[arg(long, value_name = "ADDRESS", env = "QUORATE_COLD")]
    cold: Option<String>,

    /// Key file, if the nodes encrypt objects with --cold-keys
    #[arg(long, value_name = "FILE", env = "QUORATE_COLD_KEYS")]
    cold_keys: Option<PathBuf>,

    /// Key provider (file:PATH or command:PROGRAM), if the nodes encrypt objects with --keys
    #[arg(
        long,
        value_name = "PROVIDER",
        env = "QUORATE_KEYS",
        hide_env_values = true
    )]
    keys: Option<String>,

    /// Use only this group [default: all groups]
    #[arg(long, value_name = "N")]
    group: Option<u64>,
}

#[derive(Clone, Debug, Subcommand)]
pub(crate) enum Action {
    /// List the segments and states, the times that can be restored, and an estimate of how long a
    /// restore takes
    Ls(StoreFlags),
    /// Read every segment, snapshot, restore point and file of old history, and check it against its checksums and its name
    Verify {
        #[command(flatten)]
        store: StoreFlags,
        /// Check encrypted objects only by their checksums, which detects damage but not forgery
        #[arg(long)]
        without_keys: bool,
        /// Also rebuild the ledger in a temporary folder (see TMPDIR), compare each group's digest
        /// with the cluster's, and measure the time
        #[arg(long, conflicts_with = "without_keys")]
        replay: bool,
        /// The time to replay, such as 2026-06-30T14:05:00Z or "2h ago" [default: the newest]
        #[arg(long, requires = "replay", value_name = "TIME", value_parser = parse_instant)]
        at: Option<TypedTime>,
    },
    /// Download one sealed segment into a file
    Fetch {
        #[command(flatten)]
        store: StoreFlags,
        /// Any log index that the segment contains
        #[arg(long, value_name = "INDEX")]
        index: u64,
        /// The file to write, which must not exist yet
        #[arg(long, value_name = "FILE")]
        out: PathBuf,
    },
    /// Show the old rows that no node and no store has, and give them up, so that the cluster has a
    /// backup again
    AcceptLoss(accept_loss::Arguments),
}

impl StoreFlags {
    fn open(&self) -> Result<Session, Failure> {
        let address = self.cold.as_deref().unwrap_or_default();
        Session::with_keys(
            address,
            "--cold",
            self.cold_keys.as_deref(),
            self.keys.as_deref(),
        )
    }
}

pub(crate) fn run(action: &Action, output: Output) -> Result<Answer, Failure> {
    match action {
        Action::Ls(store) => store.open()?.list(store.group, output),
        Action::AcceptLoss(arguments) => accept_loss::run(arguments, output),
        Action::Verify {
            store,
            without_keys,
            replay,
            at,
        } => {
            let mut session = store.open()?;
            let (group, at) = (store.group, at.as_ref().map(replay::time).transpose()?);
            if *replay {
                // Refuse a time that cannot be restored before reading the whole store.
                session.route(at, group, &BTreeSet::new())?;
            }
            let mut report = session.verify(group, *without_keys)?;
            let lost = report.lost();
            if let Some(backup) = report.backup.as_mut().filter(|_| *replay) {
                let route = session.route(at, group, &lost)?;
                backup.replay = Some(session.replay(&route, group)?);
            }
            Ok(Answer::looked(report.text(output), report.intact))
        }
        Action::Fetch { store, index, out } => {
            let group = store.group.ok_or_else(|| {
                Failure::new(
                    &crate::catalogue::usage::COMMAND_LINE,
                    "fetch needs the group that the index belongs to",
                    "--group",
                )
            })?;
            store.open()?.fetch(group, *index, out, output)
        }
    }
}

#[derive(Serialize)]
struct StoreReport {
    schema_version: u32,
    location: String,
    /// True if objects exist and none is known to be damaged. Only `verify` checks their content.
    intact: bool,
    /// True if the store has none of the requested objects.
    empty: bool,
    #[serde(skip)]
    is_verified: bool,
    segments: Vec<SegmentLine>,
    /// Missing or damaged objects of the groups' manifests. Only `verify` looks for them.
    manifests: Vec<Damage>,
    /// The number of objects that no manifest references. Interrupted uploads and merges leave such objects, and a
    /// group's leader deletes them after a grace period.
    unnamed_objects: u64,
    /// The stored snapshots, and the times that can be restored; `fetch` does not look for them.
    #[serde(skip_serializing_if = "Option::is_none")]
    backup: Option<Backup>,
}

/// A missing or damaged object of a group's manifest: an edit (one change) or a page (a part of its
/// list of segments).
#[derive(Serialize)]
struct Damage {
    object: String,
    group: u64,
    damage: String,
    what_to_do: &'static str,
}

/// The remedy for a segment that cannot be read.
const BRING_BACK: &str = "bring the object back from another copy of the store: until then these entries cannot be read from here; a node that still has the file stores it again";

/// The remedy for a manifest that cannot be read.
const BRING_EDIT_BACK: &str = "bring the object back from another copy of the store, under the same name: without this edit the manifest's list of segments is unknown; the nodes keep their files meanwhile";

/// The remedy for a page of a manifest that cannot be read.
const BRING_PAGE_BACK: &str = "no entry is lost, but reading the manifest takes longer; bring the object back from another copy of the store, or wait until the group's leader needs it and replaces it";

/// The hint for a store that holds nothing.
const NOTHING: &str = "  if nodes have stored entries (see quorate status), the address is wrong: compare it, its prefix and its region with their --cold";

/// The remedy for segments without a manifest.
const WITHOUT_MANIFEST: &str = "bring the manifest's edits back from another copy of the store: without them it is unknown what is stored, and nothing here is deleted";

#[derive(Serialize)]
struct SegmentLine {
    object: String,
    group: u64,
    first: u64,
    last: u64,
    bytes: u64,
    retention: Retention,
    /// For a verified segment with a retention lock: the Unix time in seconds until which the store
    /// itself enforces the lock, or 0 if only Quorate enforces it.
    #[serde(skip_serializing_if = "Option::is_none")]
    store_lock: Option<u64>,
    /// The problem of the segment; absent if it was not verified or is intact.
    #[serde(skip_serializing_if = "Option::is_none")]
    damage: Option<String>,
    #[serde(skip_serializing_if = "Option::is_none")]
    what_to_do: Option<&'static str>,
}

/// A blocking client of the object store.
pub(super) struct Session {
    tier: Tier<Remote>,
    woken: Receiver<()>,
    pub(super) has_keys: bool,
    pub(super) address: String,
}

impl Session {
    /// Opens the store at the address that the given flag has named. It uses the keys of `--cold-keys`, or else the
    /// keys of `--keys`.
    pub(super) fn with_keys(
        address: &str,
        flag: &str,
        cold_keys: Option<&Path>,
        keys: Option<&str>,
    ) -> Result<Self, Failure> {
        let key_provider = match cold_keys {
            None => {
                let keys = keys.filter(|text| *text != crate::keys::NONE);
                let provider = keys.map(crate::keys::provider).transpose()?;
                provider.map(|provider| Box::new(provider) as _)
            }
            Some(path) => {
                let location = path.display().to_string();
                let key_provider = cold::key::FileKeeper::open(path).map_err(|error| {
                    Failure::new(&entries::COLD_KEY, error.to_string(), location)
                })?;
                Some(Box::new(key_provider) as Box<dyn KeyKeeper>)
            }
        };
        Self::at(address, key_provider).map_err(|failure| failure.at(flag))
    }

    pub(super) fn at(
        address: &str,
        key_provider: Option<Box<dyn KeyKeeper>>,
    ) -> Result<Self, Failure> {
        let wrong = |cause: String| Failure::new(&entries::COLD_ADDRESS, cause, "--cold");
        let location: Location = address
            .parse()
            .map_err(|error: cold::location::LocationError| wrong(error.to_string()))?;
        if let Location::Folder(folder) = &location
            && !folder.is_dir()
        {
            return Err(wrong(format!("there is no folder {}", folder.display())));
        }
        let ((wake, woken), has_keys) = (channel(), key_provider.is_some());
        let wake = Arc::new(move || {
            // The session may already have been dropped.
            let _ = wake.send(());
        });
        let store = Remote::open(&location, key_provider, wake)
            .map_err(|error| wrong(error.to_string()))?;
        Ok(Self {
            tier: Tier::new(store.finding_all_hidden(), false, 256 << 20),
            woken,
            has_keys,
            address: location.to_string(),
        })
    }

    /// Runs one task on the store, and retries it up to four times after transient failures.
    pub(super) fn perform(&mut self, task: &Task) -> Result<Outcome, StoreError> {
        self.run(async |store| store.with_attempts(5).perform(task.clone()).await)
    }

    fn finish(&mut self, job: Result<JobId, TierBusy>) -> Result<Finished, JobError> {
        let busy = |_| JobError::Store(StoreError::Unavailable("the store is busy".to_owned()));
        job.map_err(busy)?;
        loop {
            let now = SystemClock.now().0;
            self.tier.turn(now, 8 << 20, &mut || now);
            if let Some((_, result)) = self.tier.next_finished() {
                return result;
            }
            // Wait for an answer from the store, or until a failed request may be due for a retry.
            let _ = self.woken.recv_timeout(Duration::from_millis(100));
        }
    }

    pub(super) fn failure(&self, error: &JobError) -> Failure {
        let entry: &'static Entry = match error {
            JobError::Store(StoreError::Key(_)) => &entries::COLD_KEY,
            JobError::Object { .. } | JobError::Manifest { .. } => &entries::COLD_DAMAGED,
            _ => &entries::COLD_UNREACHABLE,
        };
        Failure::new(entry, error.to_string(), self.address.clone())
    }

    /// Reads a group's manifest, with at least the segments that overlap `indexes`.
    fn manifest(&mut self, group: u64, indexes: RangeInclusive<u64>) -> Result<Manifest, Failure> {
        let job = self
            .tier
            .publish_around(Change::Read, Manifest::empty(group), indexes);
        match self.finish(job) {
            Ok(Finished::Published(manifest)) => Ok(manifest),
            Ok(_) => Err(self.failure(&JobError::Confused)),
            Err(error) => Err(self.failure(&error)),
        }
    }

    fn groups(&mut self, group: Option<u64>) -> Result<Vec<u64>, Failure> {
        if let Some(group) = group {
            return Ok(vec![group]);
        }
        let job = self.tier.groups();
        match self.finish(job) {
            Ok(Finished::Groups(groups)) => Ok(groups),
            Ok(_) => Err(self.failure(&JobError::Confused)),
            Err(error) => Err(self.failure(&error)),
        }
    }

    fn list(&mut self, group: Option<u64>, output: Output) -> Result<Answer, Failure> {
        let mut report = self.report();
        let groups = self.groups(group)?;
        for group in &groups {
            let manifest = self.manifest(*group, 0..=u64::MAX)?;
            let stored = manifest.segments().iter();
            report
                .segments
                .extend(stored.map(|stored| line(stored, None)));
        }
        self.conclude(&mut report, &groups, group, Depth::Listed)?;
        Ok(Answer::looked(
            report.text(output),
            report.intact || report.empty,
        ))
    }

    /// Adds the backup and the verdict to a report that has the segments and manifests.
    fn conclude(
        &mut self,
        report: &mut StoreReport,
        groups: &[u64],
        only: Option<u64>,
        depth: Depth,
    ) -> Result<(), Failure> {
        let lost = report.lost();
        let backup =
            self.run(async |store| Backup::examine(store, groups, only, depth, lost).await);
        let backup = backup.map_err(|error| self.refusal(error))?;
        let are_whole = report.segments.iter().all(|line| line.damage.is_none());
        report.empty = report.segments.is_empty() && backup.is_empty() && !backup.is_damaged();
        report.intact =
            are_whole && report.manifests.is_empty() && !backup.is_damaged() && !report.empty;
        (report.is_verified, report.backup) = (depth != Depth::Listed, Some(backup));
        Ok(())
    }

    /// Returns the segments listed in the readable part of a group's manifest, and adds the manifest's problems to the
    /// report.
    fn named(&mut self, group: u64, report: &mut StoreReport) -> Result<Vec<Stored>, Failure> {
        let mut damaged = |object: String, damage: String| {
            report.manifests.push(Damage {
                object,
                group,
                damage,
                what_to_do: BRING_EDIT_BACK,
            });
        };
        let job = self.tier.publish(Change::Read, Manifest::empty(group));
        let manifest = match self.finish(job) {
            Ok(Finished::Published(manifest)) => Some(manifest),
            Ok(_) => return Err(self.failure(&JobError::Confused)),
            Err(JobError::Manifest { name, error }) => {
                damaged(name, error.to_string());
                None
            }
            // An edit in the middle of the manifest is missing, which the loop below reports.
            Err(JobError::Store(StoreError::NotFound)) => None,
            Err(error) => return Err(self.failure(&error)),
        };
        let job = self.tier.inventory(group);
        let all = match self.finish(job) {
            Ok(Finished::Inventory(all)) => all,
            Ok(_) => return Err(self.failure(&JobError::Confused)),
            Err(error) => return Err(self.failure(&error)),
        };
        let number = |object: &Listed| name::number_of_edit(group, &object.name);
        let edits: BTreeSet<u64> = all.iter().filter_map(number).collect();
        let newest = edits.last().copied().unwrap_or(0);
        for missing in (1..newest).filter(|number| !edits.contains(number)) {
            let damage = format!("no such object, and edits up to {newest} are there");
            damaged(name::edit(group, missing), damage);
        }
        // While a group's first segment is being uploaded, the group has no manifest yet. So only segments older than
        // the grace period count.
        let day_ago = (SystemClock.wall() / 1_000_000_000).saturating_sub(GRACE);
        let is_segment = |object: &&Listed| object.name.starts_with(&name::segments_of(group));
        let old = all
            .iter()
            .filter(is_segment)
            .filter(|object| object.written < day_ago);
        let old = old.count();
        if newest == 0 && old > 0 {
            report.manifests.push(Damage {
                object: name::edit(group, 1),
                group,
                damage: format!("no such object, and {old} segments are there"),
                what_to_do: WITHOUT_MANIFEST,
            });
        }
        let pages = manifest.iter().flat_map(Manifest::damaged_pages);
        report.manifests.extend(pages.map(|page| Damage {
            object: page.clone(),
            group,
            damage: "this page of the manifest is missing or damaged".to_owned(),
            what_to_do: BRING_PAGE_BACK,
        }));
        let stored = manifest.map_or_else(Vec::new, |manifest| manifest.segments().to_vec());
        let names: BTreeSet<String> = stored.iter().map(|one| one.segment.object()).collect();
        let segments = all.iter().map(|object| &object.name);
        let segments = segments.filter(|name| name.starts_with(&name::segments_of(group)));
        report.unnamed_objects += segments.filter(|name| !names.contains(*name)).count() as u64;
        Ok(stored)
    }

    fn verify(&mut self, group: Option<u64>, without_keys: bool) -> Result<StoreReport, Failure> {
        let mut report = self.report();
        let (mut stored, groups) = (Vec::new(), self.groups(group)?);
        for group in &groups {
            stored.extend(self.named(*group, &mut report)?);
        }
        let bytes = stored.iter().map(|stored| stored.segment.bytes).sum();
        // The bar is drawn on standard error, and only if that is a terminal.
        let bar = ProgressBar::new(bytes).with_style(
            ProgressStyle::with_template("verifying {bar:40} {bytes}/{total_bytes} {eta}")
                .expect("the template is valid"),
        );
        for stored in &stored {
            let job = match without_keys {
                true => self.tier.verify_without_keys(stored.segment),
                false => self.tier.verify(stored.segment),
            };
            let damage = match self.finish(job) {
                Ok(_) => None,
                Err(JobError::Store(StoreError::NotFound)) if self.is_dropped(stored) => continue,
                Err(error @ (JobError::Object { .. } | JobError::Store(StoreError::NotFound))) => {
                    Some(error.to_string())
                }
                Err(error) => return Err(self.failure(&error)),
            };
            let store_lock = match stored.retention {
                Retention::Locked(_) if damage.is_none() => Some(self.lock_of(stored)?),
                _ => None,
            };
            bar.inc(stored.segment.bytes);
            report.segments.push(SegmentLine {
                store_lock,
                ..line(stored, damage)
            });
        }
        bar.finish_and_clear();
        let depth = match without_keys {
            true => Depth::Checksums,
            false => Depth::Hashes,
        };
        self.conclude(&mut report, &groups, group, depth)?;
        Ok(report)
    }

    /// Returns whether a segment is no longer in its manifest, because it was redacted, was merged or has expired.
    fn is_dropped(&mut self, Stored { segment, .. }: &Stored) -> bool {
        let manifest = self.manifest(segment.group, segment.first..=segment.last);
        manifest.is_ok_and(|manifest| !manifest.names(segment))
    }

    /// Returns the Unix time in seconds until which the store locks a segment, or 0 if it does not.
    fn lock_of(&mut self, stored: &Stored) -> Result<u64, Failure> {
        let job = self.tier.lock_of(stored.segment);
        match self.finish(job) {
            Ok(Finished::LockedUntil(_, until)) => Ok(until),
            Ok(_) => Err(self.failure(&JobError::Confused)),
            Err(error) => Err(self.failure(&error)),
        }
    }

    fn fetch(
        &mut self,
        group: u64,
        index: u64,
        to: &Path,
        output: Output,
    ) -> Result<Answer, Failure> {
        let manifest = self.manifest(group, index..=index)?;
        let Some(stored) = manifest.holding(index).copied() else {
            let cause = format!("group {group} has no segment with index {index}");
            let location = self.address.clone();
            return Err(Failure::new(
                &entries::COLD_UNKNOWN_SEGMENT,
                cause,
                location,
            ));
        };
        let job = self.tier.download(stored.segment);
        let file = match self.finish(job) {
            Ok(Finished::Downloaded(_, file)) => file,
            Ok(_) => return Err(self.failure(&JobError::Confused)),
            Err(JobError::Store(StoreError::NotFound)) => {
                let object = stored.segment.object();
                let cause = format!("{object}: no such object, although the manifest names it");
                let location = self.address.clone();
                return Err(Failure::new(&entries::COLD_DAMAGED, cause, location));
            }
            Err(error) => return Err(self.failure(&error)),
        };
        self.check_cluster(&file, &stored)?;
        crate::private::write_new(to, &file).map_err(|error| {
            let location = to.display().to_string();
            Failure::new(&disk::FOLDER_UNUSABLE, error.to_string(), location)
        })?;
        let mut report = self.report();
        report.segments.push(line(&stored, None));
        report.is_verified = true;
        Ok(Answer::looked(report.text(output), true))
    }

    /// Fails if a segment's file was made by a cluster other than the one that owns the store.
    fn check_cluster(&mut self, file: &[u8], stored: &Stored) -> Result<(), Failure> {
        let identity = self.run(async |store| backup::identity::read(store).await);
        let identity = identity.or_else(|error| {
            if error.is_loss() {
                Ok(None)
            } else {
                Err(error)
            }
        });
        let identity = identity.map_err(|error| self.refusal(error.into()))?;
        let maker = sealed::SegmentReader::open(file).map(|reader| reader.spec().cluster);
        match (identity.map(|identity| identity.cluster), maker) {
            (Some(own), Ok(maker)) if maker != u128::from(own) => {
                let object = stored.segment.object();
                let cause =
                    format!("{object} belongs to cluster {maker}, and the store to cluster {own}");
                Err(Failure::new(
                    &entries::COLD_DAMAGED,
                    cause,
                    self.address.clone(),
                ))
            }
            _ => Ok(()),
        }
    }

    fn report(&self) -> StoreReport {
        StoreReport {
            schema_version: SCHEMA_VERSION,
            location: self.address.clone(),
            intact: true,
            empty: false,
            is_verified: false,
            segments: Vec::new(),
            manifests: Vec::new(),
            unnamed_objects: 0,
            backup: None,
        }
    }
}

impl StoreReport {
    /// Returns the names of the segments, restore points, stored snapshots and blocks that were
    /// found lost.
    fn lost(&self) -> BTreeSet<String> {
        let segments = self.segments.iter().filter(|line| line.damage.is_some());
        let others = self.backup.iter().flat_map(Backup::lost);
        segments
            .map(|line| line.object.clone())
            .chain(others)
            .collect()
    }

    fn text(&self, output: Output) -> String {
        match output {
            Output::Text => render(self),
            Output::Json => to_json(self),
        }
    }

    const fn verdict(&self) -> &'static str {
        match (self.empty && self.manifests.is_empty(), self.is_verified) {
            (true, _) => "nothing is stored here",
            (false, false) if self.intact => "listed, not verified",
            (false, true) if self.intact => "intact",
            (false, _) => "DAMAGED",
        }
    }
}

fn line(stored: &Stored, damage: Option<String>) -> SegmentLine {
    let segment = stored.segment;
    SegmentLine {
        object: segment.object(),
        group: segment.group,
        first: segment.first,
        last: segment.last,
        bytes: segment.bytes,
        retention: stored.retention,
        what_to_do: damage.is_some().then_some(BRING_BACK),
        store_lock: None,
        damage,
    }
}

/// Describes until when a segment is locked, and who enforces the lock. `store` is the store's own
/// lock time, or `None` if it was not queried.
fn locked(second: u64, store: Option<u64>) -> String {
    let by = match store {
        None => "",
        Some(until) if until >= second => ", by the store",
        Some(_) => ", by Quorate alone",
    };
    format!("locked until {second}{by}")
}

fn render(report: &StoreReport) -> String {
    let total: u64 = report.segments.iter().map(|line| line.bytes).sum();
    let mut lines = vec![format!(
        "{}: {} segment(s), {total} bytes, {}",
        report.location,
        report.segments.len(),
        report.verdict()
    )];
    if report.empty && report.manifests.is_empty() {
        lines.push(NOTHING.to_owned());
    }
    for line in &report.segments {
        lines.push(format!(
            "  group {:<6} {:>12} to {:<12} {:>12} bytes  {}",
            line.group,
            line.first,
            line.last,
            line.bytes,
            match line.retention {
                Retention::Keep => "kept".to_owned(),
                Retention::Until(second) => format!("until {second}"),
                Retention::Locked(second) => locked(second, line.store_lock),
            }
        ));
        if let Some(damage) = &line.damage {
            lines.push(format!(
                "    DAMAGE {}: {damage}; {}",
                line.object,
                line.what_to_do.unwrap_or_default()
            ));
        }
    }
    lines.extend(report.manifests.iter().map(|one| {
        format!(
            "  group {:<6} DAMAGE {}: {}; {}",
            one.group, one.object, one.damage, one.what_to_do
        )
    }));
    if report.unnamed_objects > 0 {
        lines.push(format!(
            "  {} unreferenced object(s), which will be deleted when they are old enough",
            report.unnamed_objects
        ));
    }
    lines.extend(report.backup.iter().flat_map(Backup::lines));
    lines.join("\n") + "\n"
}
