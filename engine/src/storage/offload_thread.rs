//! The offload thread, one per node, which uploads sealed segments to the object store, reads old
//! entries from it, and runs chores.
//!
//! - Cores submit requests and poll for results, and never block. The outstanding requests of each
//!   core are bounded.
//! - A segment is verified completely before it is uploaded, so that a corrupt copy cannot replace
//!   a valid one.
//! - The thread has a lower priority than those that serve clients. It reports failures, and the
//!   cores retry.
//! - The thread ends with the node, and unfinished work starts again after a restart. Multipart
//!   uploads resume, because the data folder records them.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use cold::chores::Plan;
use cold::jobs::JobError;
use cold::key::{FileKeeper, KeyKeeper};
use cold::limits::LOOKUPS_MAX;
use cold::location::Location;
use cold::lookup::{Answer, Question};
use cold::manifest::PageSizes;
use cold::offload::{Offloads, Policy, UPLOADS_MAX};
use cold::scheduler::{Scheduler, SchedulerCounts};
use cold::store::remote::{OpenError, Remote};
use cold::tier::Tier;
use rustc_hash::FxHashMap;
use sealed::{Damage, SegmentReader};
use shard::merge::merge_segments;
use shard::offload::{LookupOutcome, LookupResult, StoreClient, StoreCounts, Upload, UploadResult};
use shard::receipt::Receipt;
use wal::archive::Contents;

use crate::config::archive::{ArchiveOptions, ColdOptions, Retention};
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
/// The maximum total bytes of the files that the thread works on at once.
const BYTES_MAX: u64 = 256 << 20;
/// The bytes that jobs may process before the thread checks for new requests.
const BUDGET_BYTES: usize = 8 << 20;
/// How long the thread sleeps while tasks wait to be tried again.
const PATIENCE: Duration = Duration::from_millis(50);
/// How long the idle thread sleeps. It wakes only to check whether prefetching for the next hour is
/// due.
const REST: Duration = Duration::from_secs(60);
/// The same refusal is logged once in this many seconds.
const SAID_AGAIN: u64 = 600;
/// The seconds after which a refused upload is no longer reported. A leader retries within seconds,
/// so a core that has not retried for this long has stopped leading the group.
const REFUSED_FOR: u64 = 60;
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
    wake: Arc<dyn Fn() + Send + Sync>,
}

/// A handle to the offload thread. Clones share the thread.
#[derive(Clone, Debug)]
pub(crate) struct OffloadThread(Arc<Coordinator>);

#[derive(Debug)]
struct Coordinator {
    orders: Sender<Order>,
    counters: Arc<Counters>,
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
        options: &ColdOptions,
        keys: Option<&FolderKeys>,
        cold_keys: Option<FileKeeper>,
        dir: &Path,
        notices: Notices,
    ) -> Result<Self, EngineError> {
        let (location, keeper) = (location(options)?, cold_keys.map(boxed));
        let keeper = keeper.or_else(|| Some(Box::new(keys?.provider())));
        let is_secret = keeper.is_some();
        let (orders, inbox) = channel();
        let woken = orders.clone();
        let wake = Arc::new(move || {
            // The send fails only if the offload thread has ended.
            let _ = woken.send(Order::Woken);
        });
        let store = Remote::open(&location, keeper, wake).map_err(unusable(options))?;
        let policy = match options.stay {
            Retention::Keep => Policy::Keep,
            Retention::Expire(stay) => Policy::Expire(stay.as_secs()),
            Retention::Lock(stay) => Policy::Lock(stay.as_secs()),
        };
        let remembered = dir.join(uploads::NAME);
        let offloads = Offloads::new(Tier::new(store, is_secret, BYTES_MAX), policy)
            .with_resumes(uploads::read(&remembered));
        let scheduler = Scheduler::new(offloads, options.cache.0, plan(history, options));
        let counters = Arc::new(Counters::new());
        let offload_thread = Work {
            scheduler,
            remembered,
            counters: Arc::clone(&counters),
            notices,
            next_token: 0,
            askers: FxHashMap::default(),
            finders: FxHashMap::default(),
            pending_uploads: VecDeque::new(),
            questions: VecDeque::new(),
            last_trouble: Arc::from(""),
            refused: None,
            said: (0, Arc::from("")),
        };
        let thread = thread::Builder::new()
            .name("offload".to_owned())
            .spawn(move || offload_thread.run(&inbox))
            .map_err(|source| EngineError::Start { core: 0, source })?;
        let thread = Some(thread);
        Ok(Self(Arc::new(Coordinator {
            orders,
            counters,
            thread,
        })))
    }

    /// Returns the interface through which one core uses the object store.
    pub(crate) fn store_client(&self, wake: &Wake) -> Box<dyn StoreClient> {
        let (sender, answers) = channel();
        let (finder, found) = channel();
        let core = Core {
            answers: sender,
            found: finder,
            wake: wake.function(),
        };
        Box::new(OffloadClient {
            offload_thread: self.clone(),
            core: Arc::new(core),
            answers,
            found,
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
    scheduler: Scheduler<Remote>,
    remembered: PathBuf,
    counters: Arc<Counters>,
    notices: Notices,
    next_token: u64,
    /// Maps the token of each upload in the scheduler to its core and group. `finders` does the
    /// same for lookups, with the core's own token.
    askers: FxHashMap<u64, (Arc<Core>, u64)>,
    finders: FxHashMap<u64, (Arc<Core>, u64)>,
    /// The uploads that wait for capacity in the scheduler.
    pending_uploads: VecDeque<(Arc<Core>, Upload)>,
    questions: VecDeque<(Arc<Core>, Question)>,
    last_trouble: Arc<str>,
    /// The time and the error of the last upload if it failed, or `None` if it succeeded.
    refused: Option<(u64, Arc<str>)>,
    /// The Unix time in seconds and the text of the last refusal that was logged.
    said: (u64, Arc<str>),
}

impl Work {
    /// Takes requests, runs the scheduler, and notifies the cores.
    fn run(mut self, orders: &Receiver<Order>) {
        // The lower priority is optional: without it everything works as well.
        let _ = rustix::process::setpriority_process(None, NICENESS);
        loop {
            let rests = self.scheduler.is_idle()
                && self.pending_uploads.is_empty()
                && self.questions.is_empty();
            let order = orders.recv_timeout(if rests { REST } else { PATIENCE });
            let second = SystemClock.wall() / 1_000_000_000;
            match order {
                Ok(Order::Store(core, upload)) => self.pending_uploads.push_back((core, upload)),
                Ok(Order::AllowPages(group)) => {
                    let tier = self.scheduler.offloads().tier();
                    tier.allow_pages(group, PageSizes::USUAL);
                }
                Ok(Order::Find(core, token, group, index)) => {
                    let question = Question {
                        token,
                        group,
                        index,
                    };
                    self.questions.push_back((core, question));
                }
                Ok(Order::Tend(groups)) => {
                    for group in groups {
                        self.scheduler.tend(group, second);
                    }
                }
                Ok(Order::Woken) | Err(RecvTimeoutError::Timeout) => {}
                Ok(Order::End) | Err(RecvTimeoutError::Disconnected) => return,
            }
            self.hand_over();
            let now = SystemClock.now().0;
            self.scheduler.turn(now, second, BUDGET_BYTES, &mut || now);
            self.tell(second);
        }
    }

    /// Passes waiting uploads and lookups to the scheduler, as far as it has capacity.
    fn hand_over(&mut self) {
        while self.askers.len() < UPLOADS_MAX
            && let Some((core, upload)) = self.pending_uploads.pop_front()
        {
            if let Err(damage) = is_sound(&upload.contents) {
                let (group, first) = (upload.group, upload.first);
                let text = format!(
                    "the sealed segment of group {group} from entry {first} on is damaged and is not stored: {damage}"
                );
                self.notices.say(Severity::Error, "not stored", 0, text);
                let receipt = None;
                // The send fails only if the core has ended.
                let _ = core.answers.send(UploadResult { group, receipt });
                (core.wake)();
                continue;
            }
            self.next_token += 1;
            self.askers.insert(self.next_token, (core, upload.group));
            let upload = cold::offload::SegmentUpload {
                token: self.next_token,
                group: upload.group,
                first: upload.first,
                last: upload.last,
                file: upload.contents,
            };
            if self.scheduler.offer(upload).is_err() {
                unreachable!("as many askers as uploads");
            }
        }
        while self.finders.len() < LOOKUPS_MAX
            && let Some((core, question)) = self.questions.pop_front()
        {
            self.next_token += 1;
            let token = self.next_token;
            self.finders.insert(token, (core, question.token));
            if self.scheduler.ask(Question { token, ..question }).is_err() {
                unreachable!("as many finders as questions");
            }
        }
    }

    fn tell(&mut self, second: u64) {
        if let Some(trouble) = self.scheduler.offloads().tier().next_trouble() {
            let text = format!("the object store: {trouble}");
            self.notices.say(Severity::Warning, "store", 0, text);
            self.last_trouble = trouble.into();
            if let Ok(mut last) = self.counters.trouble.lock() {
                *last = Some((second, Arc::clone(&self.last_trouble)));
            }
        }
        if let Some(changed) = self.scheduler.offloads().changed_resumes()
            && let Err(error) = uploads::write(&self.remembered, changed)
        {
            let place = self.remembered.display();
            let text =
                format!("cannot write {place}, so a restart repeats unfinished uploads: {error}");
            self.notices.say(Severity::Warning, "uploads", 0, text);
        }
        self.counters.tell(&counts(&self.scheduler.counts()));
        while let Some((token, result)) = self.scheduler.next_ended() {
            let refused = result.as_ref().err();
            self.refused = refused.map(|error| (second, error.to_string().into()));
            if let Some((core, group)) = self.askers.remove(&token) {
                tell_upload_result(&core, group, result);
            }
        }
        self.tell_refusal(second);
        while let Some((token, answer)) = self.scheduler.next_answered() {
            if let Some((core, token)) = self.finders.remove(&token) {
                tell_lookup_result(&core, token, answer, &self.notices);
            }
        }
    }
}

impl Work {
    /// Reports since when the store refuses files, and logs when that begins, changes, persists and
    /// ends.
    fn tell_refusal(&mut self, second: u64) {
        let is_stuck = self.scheduler.offloads().tier().is_stuck();
        let stuck = || is_stuck.then(|| Arc::clone(&self.last_trouble));
        let refused = self.refused.as_ref();
        let refused = refused.filter(|refused| second < refused.0 + REFUSED_FOR);
        let refusal = refused.map(|refused| Arc::clone(&refused.1)).or_else(stuck);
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

/// Checks every byte of a sealed segment, as read from the disk.
fn is_sound(file: &Contents) -> Result<(), Damage> {
    let file = SegmentReader::open((**file).as_ref())?;
    file.verify(0, usize::MAX).map(drop)
}

fn tell_upload_result(core: &Core, group: u64, result: Result<cold::offload::Receipt, JobError>) {
    let receipt = match result {
        Ok(receipt) => {
            let segment = receipt.segment;
            Some(Receipt::new(
                receipt.since,
                (segment.first, segment.last),
                segment.bytes,
                receipt.number,
                segment.hash.0,
            ))
        }
        Err(error) => {
            log::debug!("a sealed segment of group {group} is not stored: {error}");
            None
        }
    };
    // The send fails only if the core has ended.
    let _ = core.answers.send(UploadResult { group, receipt });
    (core.wake)();
}

fn tell_lookup_result(
    core: &Core,
    token: u64,
    answer: Result<Answer, JobError>,
    notices: &Notices,
) {
    let found = match answer {
        Ok(Answer::Here(_, file)) => LookupOutcome::File(file),
        Ok(Answer::Nowhere(next)) => LookupOutcome::Nowhere(next),
        Err(error) => {
            let text = format!("an old entry cannot be read from the object store: {error}");
            notices.say(Severity::Warning, "not read", 0, text);
            LookupOutcome::Failed
        }
    };
    // The send fails only if the core has ended.
    let _ = core.found.send(LookupResult { token, found });
    (core.wake)();
}

const fn counts(counts: &SchedulerCounts) -> StoreCounts {
    let (tier, chores) = (&counts.tier, &counts.chores);
    StoreCounts {
        requests: tier.tasks,
        repeated: tier.repeated,
        failed: tier.failed,
        uploaded_bytes: tier.uploaded_bytes,
        downloaded_bytes: tier.downloaded_bytes,
        cache_hits: counts.reader.hits,
        cache_misses: counts.reader.misses,
        cache_bytes: counts.cached_bytes,
        guessed_bytes: counts.guessed.fetched,
        guessed_used_bytes: counts.guessed.used,
        guessed_wasted_bytes: counts.guessed.wasted,
        chores: chores.done,
        chores_failed: chores.failed,
        expired_segments: chores.expired,
        joined_segments: chores.joined,
        swept_objects: chores.swept.deleted,
        locked_objects: chores.swept.locked,
        uploads_given_up: counts.uploads_given_up,
    }
}
