//! The offload thread, one per node, which runs the [`Uploader`]. That stores sealed segments and
//! states in the object store, reads old entries from it, and runs retention and chores.
//!
//! - Cores submit requests and poll for results, and never block. The outstanding requests of each
//!   core are bounded.
//! - The thread has a lower priority than those that serve clients. It reports failures, and the
//!   cores retry.
//! - The thread ends with the node, and unfinished work starts again after a restart. Multipart
//!   uploads resume, because the data folder records them.

use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use backup::uploader::{Answer, Settings, Uploader};
use cold::chores::Plan;
use cold::key::{FileKeeper, KeyKeeper};
use cold::location::Location;
use cold::store::remote::{OpenError, Remote};
use rustc_hash::FxHashMap;
use shard::history::orders::{self, Event};
use shard::merge::merge_segments;
use shard::offload::{LookupResult, StoreClient, StoreCounts, Upload, UploadResult};

use crate::config::archive::{ArchiveOptions, ColdOptions};
use crate::config::clock::SystemClock;
use crate::config::error::EngineError;
use crate::runtime::driver::wake::Wake;
use crate::storage::keys::{FolderKeys, read_cold_keys};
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
const SAID_AGAIN: u64 = 600;
/// The thread's nice value, which gives it a lower priority than the threads that serve clients.
const NICENESS: i32 = 10;

const COUNTS: usize = size_of::<StoreCounts>() / size_of::<u64>();

/// The thread's statistics, read by all cores.
#[derive(Debug)]
struct Counters {
    counts: [AtomicU64; COUNTS],
    /// The Unix time in seconds and the text of the last error. Cores read it for status requests,
    /// without blocking.
    trouble: Mutex<Option<(u64, Arc<str>)>>,
    /// The Unix time in seconds since which the store has refused uploads, and its last answer.
    refusal: Mutex<Option<(u64, Arc<str>)>>,
}

impl Counters {
    fn new() -> Self {
        Self {
            counts: std::array::from_fn(|_| AtomicU64::new(0)),
            trouble: Mutex::default(),
            refusal: Mutex::default(),
        }
    }

    fn tell(&self, counts: &StoreCounts) {
        let values: [u64; COUNTS] = zerocopy::transmute!(*counts);
        for (counter, value) in self.counts.iter().zip(values) {
            counter.store(value, Ordering::Relaxed);
        }
    }

    fn told(&self) -> StoreCounts {
        let values: [u64; COUNTS] =
            std::array::from_fn(|nth| self.counts[nth].load(Ordering::Relaxed));
        zerocopy::transmute!(values)
    }
}

enum Order {
    /// Upload a core's sealed segment.
    Store(Arc<Core>, Upload),
    /// Let the manifest of this group have pages.
    AllowPages(u64),
    /// Find the file that holds an entry. The numbers are the core's token, the group and the
    /// entry's index.
    Find(Arc<Core>, u64, u64, u64),
    /// Carry out an order of the leader of this group.
    Leader(Arc<Core>, u64, orders::Order),
    /// Run the chores of these groups, which this node leads.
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

/// A handle to the offload thread. Clones share the thread.
#[derive(Clone, Debug)]
pub(crate) struct OffloadThread(Arc<Coordinator>);

#[derive(Debug)]
struct Coordinator {
    orders: Sender<Order>,
    counters: Arc<Counters>,
    has_previous_store: bool,
    thread: Option<JoinHandle<()>>,
}

impl OffloadThread {
    /// Opens the store and starts the thread of the node that lives in `dir`. Nothing is contacted
    /// yet.
    ///
    /// # Errors
    /// `ColdAddress`, `ColdStore`, and `Start` when the system has no thread left.
    pub(crate) fn start(
        history: &ArchiveOptions,
        (options, previous): (&ColdOptions, Option<&str>),
        keys: Option<&FolderKeys>,
        cold_keys: Option<FileKeeper>,
        dir: &Path,
        notices: Notices,
    ) -> Result<Self, EngineError> {
        let is_secret = cold_keys.is_some() || keys.is_some();
        let (orders, inbox) = channel();
        let open = |options: &ColdOptions| {
            let keeper =
                (cold_keys.clone().map(boxed)).or_else(|| Some(Box::new(keys?.provider())));
            let woken = orders.clone();
            let wake = Arc::new(move || {
                // The send fails only if the offload thread has ended.
                let _ = woken.send(Order::Woken);
            });
            Remote::open(&location(options)?, keeper, wake).map_err(unusable(options))
        };
        let store = open(options)?;
        let previous = previous
            .map(|address| open(&ColdOptions::at(address.to_owned())))
            .transpose()?;
        let has_previous_store = previous.is_some();
        let policy = options.stay.policy();
        let remembered = dir.join(uploads::NAME);
        let mut settings = Settings::new(plan(history, options));
        (settings.policy, settings.is_encrypted) = (policy, is_secret);
        (settings.cache_bytes, settings.resumes) = (options.cache.0, uploads::read(&remembered));
        let counters = Arc::new(Counters::new());
        let shared = Arc::clone(&counters);
        let run = move || {
            let mut uploader = Uploader::new(store, settings);
            previous
                .into_iter()
                .for_each(|previous| uploader.read_also(previous));
            let work = Work {
                uploader,
                remembered,
                counters: shared,
                notices,
                cores: FxHashMap::default(),
                said: (0, Arc::from("")),
            };
            work.run(&inbox);
        };
        let thread = thread::Builder::new()
            .name("offload".to_owned())
            .spawn(run)
            .map_err(|source| EngineError::Start { core: 0, source })?;
        let thread = Some(thread);
        Ok(Self(Arc::new(Coordinator {
            orders,
            counters,
            has_previous_store,
            thread,
        })))
    }

    /// Returns the interface through which one core uses the object store.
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
        Box::new(OffloadClient {
            offload_thread: self.clone(),
            core: Arc::new(core),
            answers,
            found,
            events,
            waiting: 0,
            finding: 0,
        })
    }
}

fn location(options: &ColdOptions) -> Result<Location, EngineError> {
    (options.address.parse()).map_err(|source| EngineError::ColdAddress {
        address: options.address.clone(),
        source,
    })
}

fn boxed(keeper: FileKeeper) -> Box<dyn KeyKeeper> {
    Box::new(keeper)
}

fn unusable(options: &ColdOptions) -> impl FnOnce(OpenError) -> EngineError + use<> {
    let address = options.address.clone();
    move |source| EngineError::ColdStore { address, source }
}

/// Returns the error with which a start would refuse these options. It contacts and creates
/// nothing.
pub(crate) fn check(options: &ColdOptions) -> Result<(), EngineError> {
    let opened = match (location(options)?, read_cold_keys(options)?.map(boxed)) {
        (Location::Folder(folder), _) if !folder.is_dir() => {
            // A start creates the folder, below the part of its path that exists.
            let mut above = folder.ancestors();
            let above = above.find(|above| above.symlink_metadata().is_ok());
            let above = above.unwrap_or(&folder).join(".");
            rustix::fs::access(above, rustix::fs::Access::WRITE_OK)
                .map_err(|errno| OpenError::Folder(folder.display().to_string(), errno.into()))
        }
        (location, keeper) => Remote::open(&location, keeper, Arc::new(|| {})).map(drop),
    };
    opened.map_err(unusable(options))
}

impl Drop for Coordinator {
    fn drop(&mut self) {
        // The send fails if the thread has already ended, which is fine.
        let _ = self.orders.send(Order::End);
        if let Some(thread) = self.thread.take() {
            // The panic was already printed, and there is nothing to undo.
            let _ = thread.join();
        }
    }
}

/// Returns the configuration of chores. Small files are merged up to the normal size of a sealed
/// segment.
fn plan(history: &ArchiveOptions, options: &ColdOptions) -> Plan {
    let shape = history.of_core(0);
    Plan {
        grace: options.grace.as_secs(),
        every: options.chores_every.as_secs(),
        merge_bytes: shape.file_bytes,
        merge: Box::new(move |files| merge_segments(files, &shape)),
    }
}

struct OffloadClient {
    offload_thread: OffloadThread,
    core: Arc<Core>,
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
        let order = Order::Store(Arc::clone(&self.core), upload);
        match self.offload_thread.0.orders.send(order) {
            Ok(()) => {
                self.waiting += 1;
                Ok(())
            }
            Err(failed) => match failed.0 {
                Order::Store(_, upload) => Err(upload),
                _ => unreachable!("what was sent comes back"),
            },
        }
    }

    fn allow_pages(&mut self, group: u64) {
        // If the thread has ended, nothing is uploaded any more.
        let _ = self.offload_thread.0.orders.send(Order::AllowPages(group));
    }

    fn poll(&mut self, upload_results: &mut Vec<UploadResult>) {
        while let Ok(upload_result) = self.answers.try_recv() {
            self.waiting -= 1;
            upload_results.push(upload_result);
        }
    }

    fn find(&mut self, token: u64, group: u64, index: u64) -> bool {
        let has_room = self.finding < FINDING_MAX;
        let order = Order::Find(Arc::clone(&self.core), token, group, index);
        let is_sent = has_room && self.offload_thread.0.orders.send(order).is_ok();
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
        // If the thread has ended, no chores run any more.
        let _ = self
            .offload_thread
            .0
            .orders
            .send(Order::Tend(groups.to_vec()));
    }

    fn has_previous_store(&self) -> bool {
        self.offload_thread.0.has_previous_store
    }

    fn takes_orders(&self) -> bool {
        true
    }

    fn order(&mut self, group: u64, order: orders::Order) {
        let order = Order::Leader(Arc::clone(&self.core), group, order);
        // If the thread has ended, nothing is uploaded any more.
        let _ = self.offload_thread.0.orders.send(order);
    }

    fn poll_events(&mut self, events: &mut Vec<(u64, Event)>) {
        events.extend(self.events.try_iter());
    }

    fn counts(&self) -> StoreCounts {
        self.offload_thread.0.counters.told()
    }

    fn trouble(&self) -> Option<(u64, Arc<str>)> {
        let trouble = self.offload_thread.0.counters.trouble.try_lock();
        trouble.ok().and_then(|trouble| trouble.clone())
    }

    fn refusal(&self) -> Option<(u64, Arc<str>)> {
        let refusal = self.offload_thread.0.counters.refusal.try_lock();
        refusal.ok().and_then(|refusal| refusal.clone())
    }
}

/// The state of the offload thread.
struct Work {
    uploader: Uploader<Remote>,
    remembered: PathBuf,
    counters: Arc<Counters>,
    notices: Notices,
    /// The core of each group for which a request has arrived.
    cores: FxHashMap<u64, Arc<Core>>,
    /// The Unix time in seconds and the text of the last refusal that was logged.
    said: (u64, Arc<str>),
}

impl Work {
    /// Takes requests, runs the uploader, and notifies the cores.
    fn run(mut self, orders: &Receiver<Order>) {
        // The lower priority is optional: without it everything works as well.
        let _ = rustix::process::setpriority_process(None, NICENESS);
        loop {
            let now = SystemClock.now().0;
            let wake_at = self.uploader.wake_at(now);
            let first = match orders
                .recv_timeout(wake_at.map_or(REST, |at| Duration::from_nanos(at - now)))
            {
                Ok(order) => order,
                Err(RecvTimeoutError::Timeout) => Order::Woken,
                Err(RecvTimeoutError::Disconnected) => return,
            };
            if !std::iter::once(first)
                .chain(orders.try_iter())
                .all(|order| self.take(order))
            {
                return;
            }
            let (now, wall) = (SystemClock.now().0, SystemClock.wall());
            self.uploader.turn(now, wall, BUDGET_BYTES, &mut || now);
            self.tell(wall / 1_000_000_000);
        }
    }

    /// Passes a request to the uploader. Returns false if the thread must end.
    fn take(&mut self, order: Order) -> bool {
        match order {
            Order::Store(core, upload) => {
                self.cores.insert(upload.group, core);
                self.uploader.offer(upload);
            }
            Order::AllowPages(group) => self.uploader.allow_pages(group),
            Order::Find(core, token, group, index) => {
                self.cores.insert(group, core);
                self.uploader.find(token, group, index);
            }
            Order::Leader(core, group, order) => {
                self.cores.insert(group, core);
                self.uploader.order(group, order);
            }
            Order::Tend(groups) => {
                for group in groups {
                    self.uploader
                        .tend(group, SystemClock.wall() / 1_000_000_000);
                }
            }
            Order::Woken => {}
            Order::End => return false,
        }
        true
    }

    fn tell(&mut self, second: u64) {
        if let Some(trouble) = self.uploader.next_trouble() {
            let text = format!("the object store: {trouble}");
            self.notices.say(Severity::Warning, "store", 0, text);
            if let Ok(mut last) = self.counters.trouble.lock() {
                *last = Some((second, trouble.into()));
            }
        }
        if let Some(changed) = self.uploader.changed_resumes()
            && let Err(error) = uploads::write(&self.remembered, changed)
        {
            let place = self.remembered.display();
            let text =
                format!("cannot write {place}, so a restart repeats unfinished uploads: {error}");
            self.notices.say(Severity::Warning, "uploads", 0, text);
        }
        self.counters.tell(&self.uploader.counts());
        self.tell_refusal(second);
        while let Some((group, answer)) = self.uploader.next_answer() {
            let Some(core) = self.cores.get(&group) else {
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

    /// Reports since when the store refuses files, and logs when that begins, changes, persists and
    /// ends.
    fn tell_refusal(&mut self, second: u64) {
        let refusal = self.uploader.refusal().map(Arc::<str>::from);
        let Ok(mut told) = self.counters.refusal.lock() else {
            return;
        };
        let since = told.as_ref().map_or(second, |told| told.0);
        match &refusal {
            Some(why) if self.said.1 != *why || second >= self.said.0 + SAID_AGAIN => {
                let text = format!(
                    "the object store has refused sealed segments since second {since}; they stay on this node: {why}"
                );
                self.notices.say(Severity::Warning, "not stored", 0, text);
                self.said = (second, Arc::clone(why));
            }
            None if told.is_some() => {
                let text = "the object store accepts sealed segments again".to_owned();
                self.notices.say(Severity::Info, "stored", 0, text);
                self.said = (0, Arc::from(""));
            }
            _ => {}
        }
        *told = refusal.map(|why| (since, why));
    }
}
