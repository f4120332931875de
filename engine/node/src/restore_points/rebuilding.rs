//! The thread that rebuilds a lost chapter (a file of past rows) from the log in the object
//! store.
//!
//! A chapter is lost if no node and no store has it. The thread runs at the lowest priority, and handles the groups
//! that its node leads, one group at a time. It only uploads the rebuilt chapter. The maintenance of the group's index
//! volumes (the indexes over its chapters) then finds the chapter in the store, and verifies it like any other.
//!
//! - The thread replays the log into a separate folder. If the node has keys, these files are encrypted
//!   with a key that is never stored. A replay is abandoned before it fills the disk.
//! - The thread writes to the store only while the node's own uploads are allowed.
//! - A node that stops does not wait for a replay to finish.
//! - The node's status reports each failed attempt. `quorate backup accept-loss` waits for that
//!   report.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;
use std::{fs, io, thread};

use backup::catalog::{self, RouteError, lost_chapters};
use backup::identity::{Expectation, Found};
use backup::replay::{Files, Rebuilder, ReplayError, store_chapter};
use backup::runner::{Runner, Store};
use machine::old_history::INDEX_FILES;
use serde_json::Value;
use shard::metrics::kinds::HISTORY_MISSING;
use wal::archive::folder::{ArchiveThread, FolderArchive};
use wal::cipher::{self, DataKeys};

use crate::client::Client;
use crate::config::clock::SystemClock;
use crate::config::origin::Origin;
use crate::restore_points::{NodeStore, RestorePoints, block_on};
use crate::runtime::service_thread::ServiceThread;
use crate::telemetry::notices::TARGET;

/// The folder in the data folder that has the files of a replay.
const FOLDER: &str = "rebuilding";

const SECOND: u64 = 1_000_000_000;
const NICENESS: i32 = 19;

/// The time between two checks of the node's troubles, and of the disk during a replay.
const LOOK_EVERY: Duration = Duration::from_secs(2);

/// The first and the longest pause before the same chapter is tried again. The first pause is long enough for the
/// maintenance of index volumes to find a rebuilt chapter.
const PAUSE_NS_MIN: u64 = 60 * SECOND;
const PAUSE_NS_MAX: u64 = 3_600 * SECOND;

/// The pause between attempts while a needed log entry has not been uploaded yet, and the longest wait for one entry.
const UPLOAD_PAUSE_NS: u64 = 5 * SECOND;
const UPLOAD_NS_MAX: u64 = 15 * SECOND;

/// A replay is abandoned after this many consecutive checks find that its group lacks no chapter.
const LOOKS_UNWANTED: u32 = 30;

/// The free bytes on the disk that a replay leaves to the node.
const FREE_BYTES_MIN: u64 = 1 << 30;

/// How long a stopping node waits for the thread to remove its files. If a step of the replay takes longer, the next
/// start removes the files.
const STOP_TIMEOUT: Duration = Duration::from_millis(500);

pub(super) struct Rebuilding {
    /// The settings of the node and its object store, which the backup's threads also use.
    pub(super) node: RestorePoints,
    pub(super) dir: PathBuf,
    pub(super) previous_store: Option<String>,
    pub(super) origin: Option<Origin>,
}

/// Removes the files of a replay that was interrupted.
pub(crate) fn tidy(dir: &Path) {
    // Ignore errors: the folder is usually absent, and otherwise a later start tries again.
    let _ = fs::remove_dir_all(dir.join(FOLDER));
}

/// The reason why an attempt has not rebuilt its chapters, in the form in which it is logged.
type Failure = Box<dyn std::error::Error>;

/// The error of an attempt that has not examined all of the stored log, and so proves no loss.
#[derive(Debug, thiserror::Error)]
enum NotExamined {
    #[error("{0} in --cold-previous is empty; check its address, and that its share is mounted")]
    EmptyStore(String),
    #[error("only {0} MiB of the disk are free; make room")]
    FullDisk(u64),
}

/// The error of an attempt that has examined the stored log, and cannot rebuild the chapter from it.
#[derive(Debug, thiserror::Error)]
#[error("{cause}")]
struct NotInLog {
    cause: String,
    /// The entry that the node's store lacks, if that is the cause.
    missing_entry: Option<u64>,
}

/// A group's last attempt.
struct Tried {
    chapter: u64,
    next_at: u64,
    /// The pause after the attempt, or 0 while an upload is awaited.
    pause: u64,
    /// The entry that the store lacked, and the time at which the wait for that entry began.
    awaited: Option<(u64, u64)>,
}

impl Tried {
    /// Schedules the next attempt after a failure.
    ///
    /// The log entry that the attempt lacked may still be uploaded, for example after a move to a new store. The
    /// attempt is then repeated soon, and its failure is reported only when the stored log has stopped growing.
    fn after(last: Option<&Self>, chapter: u64, awaited: Option<u64>, now: u64) -> Self {
        let earlier = last.and_then(|last| last.awaited);
        let awaited =
            awaited.map(|index| earlier.filter(|one| one.0 == index).unwrap_or((index, now)));
        let pause = match awaited {
            Some((_, since)) if now - since < UPLOAD_NS_MAX => 0,
            _ => last
                .map_or(0, |last| 2 * last.pause)
                .clamp(PAUSE_NS_MIN, PAUSE_NS_MAX),
        };
        Self {
            chapter,
            next_at: now + pause.max(UPLOAD_PAUSE_NS),
            pause,
            awaited,
        }
    }
}

impl Rebuilding {
    pub(super) fn start(self) -> io::Result<ServiceThread> {
        ServiceThread::start("rebuilding", STOP_TIMEOUT, move |stop| self.run(stop))
    }

    fn run(&self, stop: &AtomicBool) {
        // On Linux this affects only the calling thread, and the threads that it starts.
        let _ = rustix::process::setpriority_process(None, NICENESS);
        let mut client = self.node.client();
        let mut tried = BTreeMap::<u64, Tried>::new();
        while !stop.load(Ordering::Acquire) {
            for (group, chapter) in self.lost_chapters(&mut client) {
                let now = SystemClock.now().0;
                let last = tried.get(&group).filter(|last| last.chapter == chapter);
                if last.is_some_and(|last| now < last.next_at) {
                    continue;
                }
                let result = self.attempt(&mut client, stop, group, chapter);
                let awaited = (result.as_ref().err())
                    .and_then(|cause| cause.downcast_ref::<NotInLog>()?.missing_entry);
                let next = Tried::after(last, chapter, awaited, SystemClock.now().0);
                if stop.load(Ordering::Acquire) {
                    return;
                } else if let Some(cause) = result.err().filter(|_| next.pause > 0) {
                    log::warn!(target: TARGET,
                        "chapter {chapter} of group {group} was not rebuilt: {cause}; the node tries again in {} s",
                        next.pause / SECOND
                    );
                    let has_looked = !cause.is::<NotExamined>();
                    self.node
                        .age
                        .not_rebuilt(group, chapter, &cause.to_string(), has_looked);
                }
                tried.insert(group, next);
            }
            thread::park_timeout(LOOK_EVERY);
        }
    }

    /// Returns, for each group that this node leads, the first chapter that no node or store has.
    fn lost_chapters(&self, client: &mut Client) -> BTreeMap<u64, u64> {
        let list = |status: &Value, name| status[name].as_array().cloned().unwrap_or_default();
        let mut lost = BTreeMap::new();
        for core in 0..self.node.layout.cores {
            let mut page = |from| client.status_page((self.node.node, core), from);
            let troubles = list(&page(u64::MAX).unwrap_or_default(), "troubles");
            let is_missing = troubles.iter().any(|one| one["what"] == HISTORY_MISSING);
            let mut from = is_missing.then_some(0);
            while let Some(status) = from.and_then(&mut page) {
                let groups = list(&status, "groups");
                let led = groups.iter().filter(|group| group["role"] == "leader");
                let files = led.filter_map(|it| it["group"].as_u64().zip(it["lost_file"].as_u64()));
                lost.extend(files.filter(|(_, file)| *file < INDEX_FILES));
                from = status["next"].as_u64();
            }
        }
        lost
    }

    /// Rebuilds a chapter. The same replay also rebuilds all other chapters of that group that the store lacks.
    fn attempt(
        &self,
        client: &mut Client,
        stop: &AtomicBool,
        group: u64,
        chapter: u64,
    ) -> Result<(), Failure> {
        log::info!(target: TARGET,
            "no node and no store has chapter {chapter} of group {group}, so this node replays the stored log to rebuild it"
        );
        // Use a new folder, because the thread of an earlier start may still be using the old folder.
        let scratch = (self.dir.join(FOLDER)).join(SystemClock.wall().to_string());
        let watch = Watch {
            rebuilding: self,
            client,
            stop,
            group,
            looked_at: 0,
            unwanted: 0,
        };
        let mut attempt = Attempt {
            watch,
            own: self.node.open_store()?,
            archive: self.open_archive(&scratch)?,
        };
        let result = attempt.run(chapter);
        drop(attempt);
        // The next start removes what is left.
        let _ = fs::remove_dir_all(&scratch).and_then(|()| fs::remove_dir(self.dir.join(FOLDER)));
        result
    }

    fn open_archive(&self, dir: &Path) -> Result<FolderArchive, Failure> {
        wal::private::create_dir_all(dir).map_err(|error| format!("{}: {error}", dir.display()))?;
        let is_secret = self.node.cold_keys.is_some() || self.node.folder_keys.is_some();
        let key = is_secret.then(cipher::random).transpose()?;
        let keys = key.map(|key| DataKeys::new(&key, &[]));
        let archive = FolderArchive::open_with_keys(dir, ArchiveThread::start(|| {})?, None, keys);
        Ok(archive?)
    }

    /// Returns the number of the cluster whose log is in the previous object store, and the time up to
    /// which that log is also this cluster's history.
    async fn timeline_in_previous(&self, store: &Store) -> Result<(u64, u64), Failure> {
        let route = catalog::route(store, None).await?;
        let (cluster, own) = (route.moment.source().cluster, self.node.layout.cluster);
        let is_other = match (self.node.expectation.remembered(), route.identity) {
            (Found::Identified(own), Some(identity)) => own.origin != identity.origin,
            _ => false,
        };
        match self.origin {
            Some(origin) if origin.cluster == cluster => Ok((cluster, origin.time)),
            _ if cluster == own && !is_other => Ok((cluster, u64::MAX)),
            _ => Err(format!("it has another timeline, of cluster {cluster}").into()),
        }
    }
}

/// The work on the lost chapters of one group.
struct Attempt<'a> {
    watch: Watch<'a>,
    own: Runner<NodeStore>,
    archive: FolderArchive,
}

impl Attempt<'_> {
    fn run(&mut self, chapter: u64) -> Result<(), Failure> {
        let (rebuilding, group) = (self.watch.rebuilding, self.watch.group);
        self.own.store().learn_splits(&self.watch.splits()?);
        let listed = async |store: &Store| lost_chapters(store, group).await;
        let mut wanted = self.watch.run(&mut self.own, listed)??;
        wanted.insert(chapter);
        let (mut wanted, node) = (Vec::from_iter(wanted), &rebuilding.node);
        let own = node.layout.cluster;
        let failures = self.replay(&mut node.open_store()?, own, u64::MAX, &mut wanted)?;
        let Some(failure) = failures.get(&chapter) else {
            return self.replay_previous(chapter, &mut wanted).map(drop);
        };
        let cause = match self.replay_previous(chapter, &mut wanted)? {
            _ if !wanted.contains(&chapter) => return Ok(()),
            Some(more) => format!("{failure}, and in the previous store: {more}"),
            None => failure.to_string(),
        };
        let missing_entry = match failure {
            ReplayError::Gap { index, .. } => Some(*index),
            _ => None,
        };
        Err(NotInLog {
            cause,
            missing_entry,
        }
        .into())
    }

    /// Acts as [`Self::replay`] with the previous store, if there is one. Returns why `chapter` could not be rebuilt
    /// from that store.
    fn replay_previous(
        &mut self,
        chapter: u64,
        wanted: &mut Vec<u64>,
    ) -> Result<Option<String>, Failure> {
        let rebuilding = self.watch.rebuilding;
        let Some(address) = rebuilding
            .previous_store
            .as_ref()
            .filter(|_| !wanted.is_empty())
        else {
            return Ok(None);
        };
        // `Expectation::default()` turns off the check of the store's identity, which would refuse
        // any store but the node's own.
        let mut previous = rebuilding
            .node
            .open_store_at(address, Expectation::default())?;
        let timeline = async |store: &Store| rebuilding.timeline_in_previous(store).await;
        match self.watch.run(&mut previous, timeline)? {
            Ok((cluster, until)) => {
                let failures = self.replay(&mut previous, cluster, until, wanted)?;
                Ok(failures.get(&chapter).map(ReplayError::to_string))
            }
            Err(cause) if matches!(cause.downcast_ref(), Some(RouteError::Empty)) => {
                Err(NotExamined::EmptyStore(address.clone()).into())
            }
            Err(cause) => Ok(Some(cause.to_string())),
        }
    }

    /// Rebuilds as many of the `wanted` chapters as possible from one store's log, uploads them,
    /// and removes them from the list. Returns the reason why each remaining chapter failed.
    fn replay(
        &mut self,
        source: &mut Runner<NodeStore>,
        cluster: u64,
        until: u64,
        wanted: &mut Vec<u64>,
    ) -> Result<BTreeMap<u64, ReplayError>, Failure> {
        let (rebuilding, group) = (self.watch.rebuilding, self.watch.group);
        let node = &rebuilding.node;
        source.store().learn_splits(&self.watch.splits()?);
        let mut rebuilder = Rebuilder::new((group, node.layout.groups), cluster, until);
        let mut causes = BTreeMap::new();
        for number in wanted.clone() {
            let rebuilt = self.watch.run(source, async |store| {
                let mut files = Files::new(store, &mut self.archive, &*node.machines, &|_| {});
                rebuilder.chapter(&mut files, number).await
            })?;
            let chapter = match rebuilt {
                Err(error) if error.is_of_backup() => {
                    causes.insert(number, error);
                    continue;
                }
                rebuilt => rebuilt?,
            };
            (node.check_store(self.watch.client)).map_err(|obstacle| obstacle.to_string())?;
            let (bytes, policy) = (chapter.as_ref().as_ref(), node.cold.stay.policy());
            let put =
                async |store: &Store| store_chapter(store, (group, number), bytes, policy).await;
            self.watch.run(&mut self.own, put)??;
            log::info!(target: TARGET, "chapter {number} of group {group} is rebuilt and stored");
            wanted.retain(|other| *other != number);
        }
        Ok(causes)
    }
}

/// The conditions under which an attempt is abandoned. They are checked while it runs.
struct Watch<'a> {
    rebuilding: &'a Rebuilding,
    client: &'a mut Client,
    stop: &'a AtomicBool,
    group: u64,
    looked_at: u64,
    /// The number of consecutive checks at which the group lacked no chapter, or had another leader.
    unwanted: u32,
}

impl Watch<'_> {
    fn splits(&mut self) -> Result<Vec<machine::ownership::Split>, Failure> {
        let splits = self.rebuilding.node.splits(self.client);
        Ok(splits.ok_or("group 0 does not answer")?)
    }

    fn run<T>(
        &mut self,
        runner: &mut Runner<NodeStore>,
        procedure: impl AsyncFnOnce(&Store) -> T,
    ) -> Result<T, Failure> {
        let store = runner.store();
        let longest_wait = || self.check().map(|()| Duration::from_secs(1));
        block_on(runner, procedure(&store), longest_wait)
    }

    fn check(&mut self) -> Result<(), Failure> {
        let now = SystemClock.now().0;
        if self.stop.load(Ordering::Acquire) {
            return Err("the node stops".into());
        } else if now < self.looked_at + LOOK_EVERY.as_nanos() as u64 {
            return Ok(());
        }
        let lost = self.rebuilding.lost_chapters(self.client);
        let is_wanted = lost.contains_key(&self.group);
        (self.looked_at, self.unwanted) = (now, if is_wanted { 0 } else { self.unwanted + 1 });
        let disk = rustix::fs::statvfs(&self.rebuilding.dir)?;
        match disk.f_bavail.saturating_mul(disk.f_frsize) {
            _ if self.unwanted >= LOOKS_UNWANTED => {
                Err("the group has the chapter again, or has another leader".into())
            }
            free if free < FREE_BYTES_MIN && disk.f_blocks > 0 => {
                Err(NotExamined::FullDisk(free >> 20).into())
            }
            _ => Ok(()),
        }
    }
}

#[test]
fn a_failure_is_not_reported_while_the_node_may_yet_upload_the_missing_entry() {
    let first = Tried::after(None, 0, Some(1), 0);
    let further = Tried::after(Some(&first), 0, Some(9), UPLOAD_NS_MAX);
    let overdue = Tried::after(Some(&further), 0, Some(9), 2 * UPLOAD_NS_MAX);
    let other_cause = Tried::after(Some(&overdue), 0, None, 3 * UPLOAD_NS_MAX);
    let pauses = [first, further, overdue, other_cause].map(|one| one.pause);
    assert_eq!(pauses, [0, 0, PAUSE_NS_MIN, 2 * PAUSE_NS_MIN]);
}
