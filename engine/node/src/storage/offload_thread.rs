//! The offload thread, one per core, which runs the [`Uploader`].
//!
//! The uploader stores sealed segments and snapshots in the object store, reads old entries from it, and runs retention
//! and store maintenance.
//!
//! - Cores submit requests and poll for results, and never block. The outstanding requests of each
//!   core are bounded.
//! - The thread has a lower priority than those that serve clients. It reports failures, and the
//!   cores retry.
//! - The thread ends with the node, and unfinished work starts again after a restart. Multipart
//!   uploads resume, because the data folder records them.

mod statistics;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use backup::identity::Expectation;
use backup::uploader::{Answer, Settings, Uploader};
use cold::chores::Plan;
use cold::key::{FileKeeper, KeyKeeper};
use cold::location::{Location, LocationError};
use cold::store::remote::{OpenError, Remote};
use shard::founding::NodeFounding;
use shard::log_archive::merge::merge_segments;
use shard::log_archive::offload::{LookupResult, StoreClient, StoreCounts, Upload, UploadResult};
use shard::log_archive::orders::{self, Event};

use self::statistics::Statistics;
use crate::config::Layout;
use crate::config::archive::{ArchiveOptions, ColdOptions, Retention};
use crate::config::clock::SystemClock;
use crate::config::error::EngineError;
use crate::runtime::driver::wake::Wake;
use crate::storage::keys::{FolderKeys, read_cold_keys};
use crate::storage::known_store::KnownStore;
use crate::storage::uploads;
use crate::telemetry::notices::{Notices, Severity};

/// The maximum number of outstanding uploads per core.
const WAITING_MAX: usize = 4;
/// The maximum number of outstanding lookups of old entries per core.
const FINDING_MAX: usize = 8;
/// The bytes that jobs may process before the thread checks for new requests.
const BUDGET_BYTES: usize = 8 << 20;
/// How long the idle thread sleeps. It wakes only to check whether prefetching for the next hour is
/// due.
const REST: Duration = Duration::from_secs(60);
/// The same refusal is logged once in this many seconds.
const LOG_AGAIN_SECONDS: u64 = 600;
/// The thread's nice value, which gives it a lower priority than the threads that serve clients.
const NICENESS: i32 = 10;

enum OffloadCommand {
    /// Send all results to this core.
    Connect(Core),
    /// Upload a sealed segment.
    Store(Upload),
    /// Find the file that holds an entry. The numbers are the core's token, the group and the
    /// entry's index.
    Find(u64, u64, u64),
    /// Carry out a command of the leader of this group.
    Leader(u64, orders::Order),
    /// Run store maintenance for these groups, which this node leads.
    Tend(Vec<u64>),
    /// A request to the store has completed.
    Woken,
    /// The node is stopping.
    End,
}

/// The channels through which results are returned to a core.
struct Core {
    answers: Sender<UploadResult>,
    found: Sender<LookupResult>,
    events: Sender<(u64, Event)>,
    wake: Arc<dyn Fn() + Send + Sync>,
}

/// The node whose files the threads store.
#[derive(Clone, Copy)]
pub(crate) struct Owner<'a> {
    pub(crate) dir: &'a Path,
    pub(crate) layout: &'a Layout,
    pub(crate) node_founding: &'a NodeFounding,
}

/// A handle to the offload thread. Clones share the thread.
#[derive(Clone, Debug)]
pub(crate) struct OffloadThread(Arc<Coordinator>);

#[derive(Debug)]
struct Coordinator {
    commands: Sender<OffloadCommand>,
    /// The statistics of all offload threads of the node.
    statistics: Arc<[Statistics]>,
    has_previous_store: bool,
    expectation: Expectation,
    thread: Option<JoinHandle<()>>,
}

impl<'a> Owner<'a> {
    pub(crate) const fn new(
        dir: &'a Path,
        layout: &'a Layout,
        node_founding: &'a NodeFounding,
    ) -> Self {
        Self {
            dir,
            layout,
            node_founding,
        }
    }
}

impl OffloadThread {
    /// Opens the store and starts a thread for each core of the node. Nothing is
    /// contacted yet. A node without a store gets no threads.
    ///
    /// # Errors
    /// `ColdAddress`, `ColdStore`, and `Start` when the system has no thread left.
    pub(crate) fn start_all(
        archive: &ArchiveOptions,
        previous: Option<&str>,
        keys: Option<&FolderKeys>,
        cold_keys: Option<FileKeeper>,
        owner: Owner<'_>,
        notices: &Notices,
    ) -> Result<Vec<Self>, EngineError> {
        let Some(options) = &archive.cold else {
            return Ok(Vec::new());
        };
        let (dir, layout) = (owner.dir, owner.layout);
        let is_secret = cold_keys.is_some() || keys.is_some();
        let open = |options: &ColdOptions, commands: &Sender<OffloadCommand>| {
            let key_provider =
                (cold_keys.clone().map(boxed)).or_else(|| Some(Box::new(keys?.provider())));
            Remote::open(&location(options)?, key_provider, waker(commands))
                .map_err(unusable(options))
        };
        let statistics: Arc<[_]> = (0..layout.cores).map(|_| Statistics::default()).collect();
        let known_store = || KnownStore::read(dir, &options.address);
        let founding = owner.node_founding.clone();
        let expectation = Expectation::new(layout.cluster, known_store().found(), founding);
        let start = |core: u16| {
            let (commands, inbox) = channel();
            let store = open(options, &commands)?;
            let previous = previous
                .map(|address| open(&ColdOptions::at(address.to_owned()), &commands))
                .transpose()?;
            let has_previous_store = previous.is_some();
            let mut settings = Settings::new(plan(archive, options));
            (settings.policy, settings.is_encrypted) = (options.stay.policy(), is_secret);
            // Give each core enough cache for two files. With less, it would download them for
            // every read.
            let least = options.cache.0.min(2 * archive.of_core(0).file_bytes);
            settings.cache_bytes = least.max(options.cache.0 / u64::from(layout.cores));
            settings.resumes = uploads::of_core(dir, layout, core);
            settings.expectation = Some(expectation.clone());
            let known_store = (core == 0).then(|| (known_store(), expectation.clone()));
            let (remembered, shared) = (uploads::path(dir, core), Arc::clone(&statistics));
            let notices = notices.clone();
            let run = move || {
                let mut uploader = Uploader::new(store, settings);
                previous.into_iter().for_each(|it| uploader.read_also(it));
                let work = Work {
                    uploader,
                    remembered,
                    known_store,
                    statistics: &shared[usize::from(core)],
                    notices,
                    core: None,
                    last_logged: (0, Arc::from("")),
                };
                work.run(&inbox);
            };
            let thread = thread::Builder::new().name(format!("offload-{core}"));
            let thread = thread
                .spawn(run)
                .map_err(|source| EngineError::Start { core, source })?;
            Ok(Self(Arc::new(Coordinator {
                commands,
                statistics: Arc::clone(&statistics),
                has_previous_store,
                expectation: expectation.clone(),
                thread: Some(thread),
            })))
        };
        (0..layout.cores).map(start).collect()
    }

    /// Returns the facts by which the node recognizes its own object store.
    pub(crate) fn expectation(&self) -> Expectation {
        self.0.expectation.clone()
    }

    /// Returns the interface through which the thread's core uses the object store.
    pub(crate) fn store_client(&self, wake: &Wake) -> Box<dyn StoreClient> {
        let (sender, answers) = channel();
        let (finder, found) = channel();
        let (reporter, events) = channel();
        let core = Core {
            answers: sender,
            found: finder,
            events: reporter,
            wake: wake.function(),
        };
        // If the thread has ended, no results come any more.
        let _ = self.0.commands.send(OffloadCommand::Connect(core));
        Box::new(OffloadClient {
            offload_thread: self.clone(),
            answers,
            found,
            events,
            waiting: 0,
            finding: 0,
        })
    }
}

fn location(options: &ColdOptions) -> Result<Location, EngineError> {
    let needs_locks = matches!(options.stay, Retention::Lock(_));
    let location = match options.address.parse::<Location>() {
        Ok(location) if needs_locks && !location.can_lock() => Err(LocationError::NoLocks),
        parsed => parsed,
    };
    location.map_err(|source| EngineError::ColdAddress {
        address: options.address.clone(),
        source,
    })
}

/// Returns the function with which a store wakes the offload thread.
fn waker(commands: &Sender<OffloadCommand>) -> Arc<dyn Fn() + Send + Sync> {
    let commands = commands.clone();
    // The send fails only if the offload thread has ended.
    Arc::new(move || drop(commands.send(OffloadCommand::Woken)))
}

fn boxed(key_provider: FileKeeper) -> Box<dyn KeyKeeper> {
    Box::new(key_provider)
}

fn unusable(options: &ColdOptions) -> impl FnOnce(OpenError) -> EngineError + use<> {
    let address = options.address.clone();
    move |source| EngineError::ColdStore { address, source }
}

/// Returns the error with which a start would refuse these options. It contacts and creates
/// nothing.
pub(crate) fn check(options: &ColdOptions) -> Result<(), EngineError> {
    let (location, key_provider) = (location(options)?, read_cold_keys(options)?.map(boxed));
    let opened = Remote::open(&location, key_provider, Arc::new(|| {}));
    opened.map(drop).map_err(unusable(options))
}

impl Drop for Coordinator {
    fn drop(&mut self) {
        // The send fails if the thread has already ended, which is fine.
        let _ = self.commands.send(OffloadCommand::End);
        if let Some(thread) = self.thread.take() {
            // The panic was already printed, and there is nothing to undo.
            let _ = thread.join();
        }
    }
}

/// Returns the configuration of store maintenance. Small files are merged up to the normal size of
/// a sealed segment.
fn plan(archive: &ArchiveOptions, options: &ColdOptions) -> Plan {
    let shape = archive.of_core(0);
    Plan {
        grace: options.grace.as_secs(),
        every: options.chores_every.as_secs(),
        merge_bytes: shape.file_bytes,
        merge: Box::new(move |files| merge_segments(files, &shape)),
    }
}

struct OffloadClient {
    offload_thread: OffloadThread,
    answers: Receiver<UploadResult>,
    found: Receiver<LookupResult>,
    events: Receiver<(u64, Event)>,
    waiting: usize,
    finding: usize,
}

impl StoreClient for OffloadClient {
    fn offer(&mut self, upload: Upload) -> Result<(), Upload> {
        if self.waiting >= WAITING_MAX {
            return Err(upload);
        }
        let command = OffloadCommand::Store(upload);
        match self.offload_thread.0.commands.send(command) {
            Ok(()) => {
                self.waiting += 1;
                Ok(())
            }
            Err(failed) => match failed.0 {
                OffloadCommand::Store(upload) => Err(upload),
                _ => unreachable!("what was sent comes back"),
            },
        }
    }

    fn poll(&mut self, upload_results: &mut Vec<UploadResult>) {
        while let Ok(upload_result) = self.answers.try_recv() {
            self.waiting -= 1;
            upload_results.push(upload_result);
        }
    }

    fn find(&mut self, token: u64, group: u64, index: u64) -> bool {
        let has_room = self.finding < FINDING_MAX;
        let command = OffloadCommand::Find(token, group, index);
        let is_sent = has_room && self.offload_thread.0.commands.send(command).is_ok();
        self.finding += usize::from(is_sent);
        is_sent
    }

    fn poll_found(&mut self, lookup_results: &mut Vec<LookupResult>) {
        while let Ok(lookup_result) = self.found.try_recv() {
            self.finding -= 1;
            lookup_results.push(lookup_result);
        }
    }

    fn tend(&mut self, groups: &[u64]) {
        // If the thread has ended, no store maintenance runs any more.
        let _ = self
            .offload_thread
            .0
            .commands
            .send(OffloadCommand::Tend(groups.to_vec()));
    }

    fn has_previous_store(&self) -> bool {
        self.offload_thread.0.has_previous_store
    }

    fn takes_orders(&self) -> bool {
        true
    }

    fn order(&mut self, group: u64, command: orders::Order) {
        let command = OffloadCommand::Leader(group, command);
        // If the thread has ended, nothing is uploaded any more.
        let _ = self.offload_thread.0.commands.send(command);
    }

    fn poll_events(&mut self, events: &mut Vec<(u64, Event)>) {
        events.extend(self.events.try_iter());
    }

    fn counts(&self) -> StoreCounts {
        statistics::counts(&self.offload_thread.0.statistics)
    }

    fn trouble(&self) -> Option<(u64, Arc<str>)> {
        statistics::trouble(&self.offload_thread.0.statistics)
    }

    fn refusal(&self) -> Option<(u64, Arc<str>)> {
        statistics::refusal(&self.offload_thread.0.statistics)
    }
}

struct Work<'a> {
    uploader: Uploader<Remote>,
    remembered: PathBuf,
    /// The data folder's record of which store the node has found at its store's address, and the `Expectation` from
    /// which that record is updated. Only the thread of core 0 has this value.
    known_store: Option<(KnownStore, Expectation)>,
    statistics: &'a Statistics,
    notices: Notices,
    /// The channels back to the core, once the core has connected.
    core: Option<Core>,
    /// The Unix time in seconds and the text of the last refusal that was logged.
    last_logged: (u64, Arc<str>),
}

impl Work<'_> {
    /// Takes requests, runs the uploader, and notifies the core.
    fn run(mut self, commands: &Receiver<OffloadCommand>) {
        // The lower priority is optional: without it everything works as well.
        let _ = rustix::process::setpriority_process(None, NICENESS);
        loop {
            let now = SystemClock.now().0;
            let wake_at = self.uploader.wake_at(now);
            let first = match commands
                .recv_timeout(wake_at.map_or(REST, |at| Duration::from_nanos(at - now)))
            {
                Ok(command) => command,
                Err(RecvTimeoutError::Timeout) => OffloadCommand::Woken,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            if !std::iter::once(first)
                .chain(commands.try_iter())
                .all(|command| self.take(command))
            {
                return;
            }
            let (now, wall) = (SystemClock.now().0, SystemClock.wall());
            self.uploader.turn(now, wall, BUDGET_BYTES, &mut || now);
            self.publish(wall / 1_000_000_000);
        }
    }

    /// Passes a request to the uploader. Returns false if the thread must end.
    fn take(&mut self, command: OffloadCommand) -> bool {
        match command {
            OffloadCommand::Connect(core) => self.core = Some(core),
            OffloadCommand::Store(upload) => self.uploader.offer(upload),
            OffloadCommand::Find(token, group, index) => self.uploader.find(token, group, index),
            OffloadCommand::Leader(group, command) => self.uploader.order(group, command),
            OffloadCommand::Tend(groups) => {
                for group in groups {
                    self.uploader
                        .tend(group, SystemClock.wall() / 1_000_000_000);
                }
            }
            OffloadCommand::Woken => {}
            OffloadCommand::End => return false,
        }
        true
    }

    fn publish(&mut self, second: u64) {
        if let Some(trouble) = self.uploader.next_trouble() {
            let text = format!("the object store: {trouble}");
            self.notices.say(Severity::Warning, "store", 0, text);
            if let Ok(mut last) = self.statistics.trouble.lock() {
                *last = Some((second, trouble.into()));
            }
        }
        if let Some(changed) = self.uploader.changed_resumes()
            && let Err(error) = uploads::write(&self.remembered, changed)
        {
            let path = self.remembered.display();
            let text =
                format!("cannot write {path}, so a restart repeats unfinished uploads: {error}");
            self.notices.say(Severity::Warning, "uploads", 0, text);
        }
        if let Some((record, expectation)) = &mut self.known_store
            && let Err(error) = record.save(expectation.remembered())
        {
            let path = record.path().display();
            let text = format!(
                "cannot write {path}, so the next start would take an empty mount point for a new store: {error}"
            );
            self.notices.say(Severity::Warning, "store record", 0, text);
        }
        self.statistics.set_counts(&self.uploader.counts());
        self.report_refusal(second);
        while let Some((group, answer)) = self.uploader.next_answer() {
            let Some(core) = &self.core else {
                continue;
            };
            let is_sent = match answer {
                Answer::Uploaded(result) => core.answers.send(result).is_ok(),
                Answer::Found(result) => core.found.send(result).is_ok(),
                Answer::Event(event) => core.events.send((group, event)).is_ok(),
            };
            if is_sent {
                (core.wake)();
            }
        }
    }

    /// Publishes the time since which the store has refused files. Logs when the refusal begins, changes, persists and
    /// ends.
    fn report_refusal(&mut self, second: u64) {
        let refusal = self.uploader.refusal().map(Arc::<str>::from);
        let Ok(mut reported) = self.statistics.refusal.lock() else {
            return;
        };
        let since = reported.as_ref().map_or(second, |reported| reported.0);
        match &refusal {
            Some(why)
                if self.last_logged.1 != *why
                    || second >= self.last_logged.0 + LOG_AGAIN_SECONDS =>
            {
                let text = format!(
                    "the object store has refused sealed segments since second {since}; they stay on this node: {why}"
                );
                self.notices.say(Severity::Warning, "not stored", 0, text);
                self.last_logged = (second, Arc::clone(why));
            }
            None if reported.is_some() => {
                let text = "the object store accepts sealed segments again".to_owned();
                self.notices.say(Severity::Info, "stored", 0, text);
                self.last_logged = (0, Arc::from(""));
            }
            _ => {}
        }
        *reported = refusal.map(|why| (since, why));
    }
}
