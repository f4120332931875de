//! A simulated object store with injectable faults, and the production client code through which
//! each core uses it.
//!
//! - Every operation takes a random time. Faults make the store busy or slow, lose its answers,
//!   truncate or corrupt its reads, or outdate its listings.
//! - The operations of a process that has died are executed later, or never.
//! - Only the faults in the module `losses` destroy an acknowledged object. In a world without them, a
//!   missing object is a bug in the code that deletes objects.

mod backups;
mod contents;
mod key_ring;
mod losses;
mod reader;
mod uploader;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use cold::chores::Plan;
use cold::jobs::publish::Change;
use cold::limits::TASKS_MAX;
use cold::lookup::{Answer, Question};
use cold::manifest::{Manifest, PageSizes};
use cold::name::Segment;
use cold::offload::{Offloads, Policy};
use cold::scheduler::Scheduler;
use cold::store::memory::{Faults, Memory};
use cold::store::{Busy, Ended, ObjectStore, Outcome, StoreError, Task};
use cold::tier::{Finished, Tier};
use shard::group::receipt::Receipt;
use shard::group::sealed_segments::{History, IndexRanges};
use shard::log_archive::merge::merge_segments;
use shard::log_archive::offload::{
    LookupOutcome, LookupResult, StoreClient, StoreCounts, Upload, UploadResult,
};

pub(crate) use self::contents::{File, Version, file_of};
pub(crate) use self::key_ring::KeyRing;
use self::losses::Losses;
pub(crate) use self::reader::Reader;
pub(crate) use self::uploader::NodeUploader;
use crate::chance::Chance;
use crate::faults::Kind;
use crate::key_provider::SimKeyProvider;
use crate::traits::Trait;

const MILLISECOND: u64 = 1_000_000;
const SECOND: u64 = 1_000 * MILLISECOND;
/// The maximum number of files that wait for upload on one core, as in production.
const WAITING_MAX: usize = 4;
/// The maximum total size of the files that one core transfers at a time.
const BYTES_MAX: u64 = 64 << 20;
/// The number of bytes that a core's transfers may process in one turn.
const BUDGET_BYTES: usize = 1 << 20;
/// The size of each core's cache of downloaded files.
const CACHE_BYTES: u64 = 1 << 20;
/// The minimum age at which an unreferenced object is deleted. The next constant is the interval of a
/// group's store maintenance. Both are in seconds, and short enough to take effect within a run.
const GRACE: u64 = 8;
const EVERY: u64 = 2;
/// The sizes of a manifest's pages. They are so small that a manifest grows into a tree of pages within
/// a run.
const PAGE_SIZES: PageSizes = PageSizes::new(2, 2);
/// The interval at which the client polls while operations wait for a retry, as in production.
const RETRY_POLL_NS: u64 = 50 * MILLISECOND;

/// A group's manifest, and every file that it names.
pub(crate) type ReadBack = (Manifest, Vec<(Segment, Vec<u8>)>);

struct Inner {
    store: Memory,
    faults: Faults,
    slow_ns: u64,
    latency_ns: (u64, u64),
    chance: Chance,
    now: u64,
    /// The operations of dead processes, each with the time at which it reaches the store.
    late: Vec<(u64, Task)>,
    /// The entries that the cores were told are stored, by group.
    reported: BTreeMap<u64, IndexRanges>,
    /// The last entry of each group that was stored before the backup began.
    before_backup: BTreeMap<u64, u64>,
    /// The provider of the keys for stored objects.
    key_provider: Option<SimKeyProvider>,
    /// The number of segments that were merged.
    joined: u64,
    /// The reading of the store's clock at the start of the run, in nanoseconds.
    epoch: u64,
    /// The retention of the cluster's backup.
    policy: Policy,
    /// The latest Unix time that any thread has seen while it applied the retention policy.
    wall_max: u64,
    has_reader_written: bool,
    is_encrypted: bool,
    losses: Option<Losses>,
}

/// The store of a cluster; clones share it.
#[derive(Clone)]
pub struct SimObjectStore(Rc<RefCell<Inner>>);

impl SimObjectStore {
    /// Creates the empty store of a cluster. `number` distinguishes it from the run's other stores.
    pub(crate) fn of_cluster(plan: &crate::plan::Plan, number: u64) -> Self {
        if plan.has(Trait::StoreLosses) {
            return crate::stack::stores::first_store(plan);
        }
        let (seed, repeats) = (plan.seed ^ number << 40, plan.asked.planted.keys_repeat);
        let key_provider = plan.is_secret.then(|| SimKeyProvider::new(seed, repeats));
        let store = Self::new(seed, (MILLISECOND, 60 * MILLISECOND), key_provider);
        // The retention periods are short enough for objects to expire within a run.
        let policies = [
            Policy::Keep,
            Policy::Expire(3),
            Policy::Expire(6),
            Policy::Lock(4),
        ];
        match plan.has_backup() {
            true => store.for_backup(Chance::named(seed, "retention").pick(&policies)),
            false => store,
        }
    }

    fn new(seed: u64, latency_ns: (u64, u64), key_provider: Option<SimKeyProvider>) -> Self {
        let mut random = Chance::named(seed, "object store");
        let random = Box::new(move || random.roll());
        let mut store = Memory::with_faults(Faults::default(), random);
        if let Some(key_provider) = key_provider.clone() {
            store = store.with_keeper(Box::new(key_provider));
        }
        Self(Rc::new(RefCell::new(Inner {
            store,
            is_encrypted: key_provider.is_some(),
            losses: None,
            key_provider,
            joined: 0,
            faults: Faults::default(),
            slow_ns: 0,
            latency_ns,
            chance: Chance::named(seed, "way to the object store"),
            now: 0,
            late: Vec::new(),
            reported: BTreeMap::new(),
            before_backup: BTreeMap::new(),
            epoch: 0,
            policy: Policy::Keep,
            wall_max: 0,
            has_reader_written: false,
        })))
    }

    pub(crate) fn set_now(&self, now: u64) {
        let mut inner = self.0.borrow_mut();
        inner.now = now;
        inner.store.now = (inner.epoch + now) / SECOND;
    }

    pub(crate) fn is_same(&self, other: &Self) -> bool {
        Rc::ptr_eq(&self.0, &other.0)
    }

    pub(crate) fn is_encrypted(&self) -> bool {
        self.0.borrow().is_encrypted
    }

    /// Records that a core has been told that the store has a group's entries in this range.
    fn confirm(&self, group: u64, since: u64, last: u64) {
        self.note_if_before_backup(group, last);
        let reported = &mut self.0.borrow_mut().reported;
        reported.entry(group).or_default().insert(since, last);
    }

    /// Returns the end of the contiguous range of stored entries that contains `index`. Only entries
    /// that were reported to the cores as stored count.
    #[must_use]
    pub(crate) fn reach(&self, group: u64, index: u64) -> Option<u64> {
        let inner = self.0.borrow();
        let (_, end) = inner.reported.get(&group)?.holding(index)?;
        Some(end)
    }

    /// Returns the number of segments that were merged.
    #[must_use]
    pub(crate) fn joined(&self) -> u64 {
        self.0.borrow().joined
    }

    /// Returns a description of an object that shares its encryption key with another one, if there
    /// is any.
    pub(crate) fn repeats_a_nonce(&self) -> Option<String> {
        let inner = self.0.borrow();
        let objects = inner.store.objects().map(|(_, bytes)| bytes);
        let segment = inner.key_provider.as_ref()?.repeated(objects)?;
        let (group, first, last) = (segment.group, segment.first, segment.last);
        Some(format!(
            "the key of {first}..={last} of group {group} serves another object too"
        ))
    }

    /// Starts a fault of this kind. The random number `roll` determines its severity.
    pub(crate) fn strike(&self, kind: Kind, roll: u64) {
        let mut inner = self.0.borrow_mut();
        let odds = [60, 130, 250][(roll % 3) as usize];
        let faults = &mut inner.faults;
        match kind {
            Kind::StoreBusy => faults.unavailable = odds,
            Kind::StoreShort => (faults.truncated, faults.flipped) = (odds, odds / 2),
            Kind::StoreStale => faults.stale_listing = odds,
            Kind::StoreMute => (faults.lost_answer, faults.lost_task) = (odds / 2, odds / 3),
            _ => inner.slow_ns = (1 + roll % 50) * 100 * MILLISECOND,
        }
        let faults = inner.faults;
        inner.store.set_faults(faults);
    }

    /// Ends the fault of this kind.
    pub(crate) fn heal(&self, kind: Kind) {
        let mut inner = self.0.borrow_mut();
        let faults = &mut inner.faults;
        match kind {
            Kind::StoreBusy => faults.unavailable = 0,
            Kind::StoreShort => (faults.truncated, faults.flipped) = (0, 0),
            Kind::StoreStale => faults.stale_listing = 0,
            Kind::StoreMute => (faults.lost_answer, faults.lost_task) = (0, 0),
            _ => inner.slow_ns = 0,
        }
        let faults = inner.faults;
        inner.store.set_faults(faults);
    }

    /// Downloads the manifests of all groups and every file that they name, with faults disabled.
    ///
    /// # Errors
    /// Returns a description of what could not be read.
    pub(crate) fn read_back(&self, groups: u64) -> Result<Vec<ReadBack>, String> {
        self.0.borrow_mut().store.set_faults(Faults::default());
        let mut tier = Tier::new(Way::new(self), false, BYTES_MAX);
        let mut all = Vec::new();
        for group in 0..groups {
            let read = tier.publish(Change::Read, Manifest::empty(group));
            read.map_err(|busy| busy.to_string())?;
            let Finished::Published(manifest) = self.finish(&mut tier)? else {
                return Err(format!("group {group}: no manifest"));
            };
            let mut files = Vec::new();
            for stored in manifest.segments() {
                let begun = tier.download(stored.segment);
                begun.map_err(|busy| busy.to_string())?;
                let Finished::Downloaded(segment, file) = self.finish(&mut tier)? else {
                    return Err(format!("group {group}: no file"));
                };
                files.push((segment, file));
            }
            all.push((manifest, files));
        }
        let faults = self.0.borrow().faults;
        self.0.borrow_mut().store.set_faults(faults);
        Ok(all)
    }

    fn finish(&self, tier: &mut Tier<Way>) -> Result<Finished, String> {
        let begun = self.0.borrow().now;
        let mut now = begun;
        loop {
            tier.turn(now, BUDGET_BYTES, &mut || 0);
            if let Some((_, result)) = tier.next_finished() {
                self.set_now(begun);
                return result.map_err(|error| error.to_string());
            }
            now += RETRY_POLL_NS;
            self.set_now(now);
        }
    }
}

impl Inner {
    fn takes(&mut self) -> u64 {
        let (least, most) = self.latency_ns;
        let slow = self.chance.below(self.slow_ns + 1);
        self.chance.between(least, most) + slow
    }

    /// Performs a task. If a node's uploader has sent the task, `node` is that node.
    fn perform(&mut self, node: Option<usize>, task: Task) -> Result<Outcome, StoreError> {
        let now = self.now;
        let late = self.late.extract_if(.., |(at, _)| *at <= now);
        let late: Vec<Task> = late.map(|(_, task)| task).collect();
        for task in late {
            // The process that sent the operation is dead, so its result is dropped.
            self.note(None, &task);
            let _ = self.perform_directly(task);
        }
        self.note(node, &task);
        self.perform_directly(task)
    }

    fn perform_directly(&mut self, task: Task) -> Result<Outcome, StoreError> {
        if let Some(result) = self.perform_on_key_ring(&task) {
            return result;
        }
        let mut ended = Vec::new();
        let taken = self.store.submit(0, task);
        assert!(taken.is_ok(), "one task at a time");
        self.store.poll(&mut ended);
        ended
            .pop()
            .expect("a store that is not slow answers")
            .result
    }
}

/// One thread's connection to the store, which delays every operation.
pub(crate) struct Way {
    object_store: SimObjectStore,
    /// The node whose uploader owns the connection, if an uploader does.
    node: Option<usize>,
    /// True once the connection has seen the mounted store, as opposed to its empty mount point.
    knows_store: bool,
    waiting: Vec<(u64, u64, Task)>,
}

impl Way {
    pub(crate) fn new(object_store: &SimObjectStore) -> Self {
        Self {
            object_store: object_store.clone(),
            node: None,
            knows_store: false,
            waiting: Vec::new(),
        }
    }

    fn of_node(object_store: &SimObjectStore, node: usize) -> Self {
        let mut way = Self::new(object_store);
        way.node = Some(node);
        way
    }

    /// Returns the simulated time of the next answer.
    pub(crate) fn next_at(&self) -> Option<u64> {
        self.waiting.iter().map(|(at, ..)| *at).min()
    }
}

impl ObjectStore for Way {
    fn submit(&mut self, token: u64, task: Task) -> Result<(), Busy> {
        if self.waiting.len() >= TASKS_MAX {
            return Err(Busy);
        }
        let mut inner = self.object_store.0.borrow_mut();
        let at = inner.now + inner.takes();
        self.waiting.push((at, token, task));
        Ok(())
    }

    fn poll(&mut self, ended: &mut Vec<Ended>) {
        let mut inner = self.object_store.0.borrow_mut();
        let now = inner.now;
        for (_, token, task) in self.waiting.extract_if(.., |(at, ..)| *at <= now) {
            self.knows_store |= !inner.is_unmounted();
            let is_for_keys = matches!(task, Task::NewKey | Task::OpenKey(_));
            let result = match self.knows_store && inner.is_unmounted() && !is_for_keys {
                true => Err(StoreError::Unavailable("the share is not mounted".into())),
                false => inner.perform(self.node, task),
            };
            ended.push(Ended { token, result });
        }
    }
}

impl Drop for Way {
    fn drop(&mut self) {
        let mut inner = self.object_store.0.borrow_mut();
        for (at, _, task) in self.waiting.drain(..) {
            if inner.chance.permille(500) {
                inner.late.push((at, task));
            }
        }
    }
}

/// Returns the settings of store maintenance. `archived_log` gives the size and compression of merged
/// files.
fn maintenance_plan(archived_log: History) -> Plan {
    Plan {
        grace: GRACE,
        every: EVERY,
        merge_bytes: archived_log.file_bytes,
        merge: Box::new(move |files| merge_segments(files, &archived_log)),
    }
}

struct OffloadWorker {
    object_store: SimObjectStore,
    scheduler: Scheduler<Way>,
    chance: Chance,
    /// The group of each file in progress, by the file's token.
    groups: BTreeMap<u64, u64>,
    /// The lookups in progress. It maps the scheduler's token of each lookup to the core's token.
    finding: BTreeMap<u64, u64>,
    next_token: u64,
    /// The number of merged segments that were already added to the store's count.
    joined: u64,
}

/// The object store client of one core, for the lifetime of its process. Clones share the same
/// client.
#[derive(Clone)]
pub struct SimStoreClient(Rc<RefCell<OffloadWorker>>);

impl SimStoreClient {
    /// Creates the client of a core that has just started. `archived_log` gives the size and compression
    /// of merged files.
    #[must_use]
    pub(crate) fn new(object_store: &SimObjectStore, archived_log: History, seed: u64) -> Self {
        let (is_secret, plan) = (object_store.is_encrypted(), maintenance_plan(archived_log));
        let tier = Tier::new(Way::new(object_store), is_secret, BYTES_MAX);
        Self(Rc::new(RefCell::new(OffloadWorker {
            object_store: object_store.clone(),
            scheduler: Scheduler::new(Offloads::new(tier, Policy::Keep), CACHE_BYTES, plan),
            chance: Chance::named(seed, "courier"),
            groups: BTreeMap::new(),
            finding: BTreeMap::new(),
            next_token: 0,
            joined: 0,
        })))
    }

    /// Advances the client's transfers even if the core does not poll it, as the production thread
    /// does.
    pub(crate) fn drive(&self) {
        let worker = &mut *self.0.borrow_mut();
        let now = worker.object_store.0.borrow().now;
        let chance = &mut worker.chance;
        let second = now / (1_000 * MILLISECOND);
        worker
            .scheduler
            .turn(now, second, BUDGET_BYTES, &mut || chance.roll());
        let joined = worker.scheduler.counts().chores.joined;
        worker.object_store.0.borrow_mut().joined += joined - worker.joined;
        worker.joined = joined;
    }

    /// Returns the simulated time of the next completion or retry, or `None` if the client is idle.
    #[must_use]
    pub(crate) fn next_at(&self) -> Option<u64> {
        let worker = &mut *self.0.borrow_mut();
        if worker.scheduler.is_idle() {
            return None;
        }
        let now = worker.object_store.0.borrow().now;
        let next = worker.scheduler.offloads().tier().store().next_at();
        Some(next.unwrap_or(u64::MAX).min(now + RETRY_POLL_NS))
    }
}

impl StoreClient for SimStoreClient {
    fn offer(&mut self, upload: Upload) -> Result<(), Upload> {
        let mut worker = self.0.borrow_mut();
        if worker.groups.len() >= WAITING_MAX {
            return Err(upload);
        }
        worker.next_token += 1;
        let token = worker.next_token;
        let tier = worker.scheduler.offloads().tier();
        tier.allow_pages(upload.group, PAGE_SIZES);
        let offered = worker.scheduler.offer(cold::offload::SegmentUpload {
            token,
            group: upload.group,
            first: upload.first,
            last: upload.last,
            file: upload.contents.clone(),
        });
        if offered.is_err() {
            return Err(upload);
        }
        worker.groups.insert(token, upload.group);
        Ok(())
    }

    fn poll(&mut self, upload_results: &mut Vec<UploadResult>) {
        let worker = &mut *self.0.borrow_mut();
        while let Some((token, result)) = worker.scheduler.next_ended() {
            let Some(group) = worker.groups.remove(&token) else {
                continue;
            };
            let receipt = result.ok().map(|receipt| {
                let segment = receipt.segment;
                (worker.object_store).confirm(group, receipt.since, segment.last);
                Receipt::new(
                    receipt.since,
                    (segment.first, segment.last),
                    segment.bytes,
                    receipt.number,
                    segment.hash.0,
                )
            });
            upload_results.push(UploadResult {
                group,
                receipt,
                blanked: Vec::new(),
            });
        }
    }

    fn find(&mut self, token: u64, group: u64, index: u64) -> bool {
        let mut worker = self.0.borrow_mut();
        worker.next_token += 1;
        let own = worker.next_token;
        let request = Question {
            token: own,
            group,
            index,
        };
        let is_taken = worker.scheduler.ask(request).is_ok();
        if is_taken {
            worker.finding.insert(own, token);
        }
        is_taken
    }

    fn poll_found(&mut self, lookup_results: &mut Vec<LookupResult>) {
        let worker = &mut *self.0.borrow_mut();
        while let Some((own, answer)) = worker.scheduler.next_answered() {
            let Some(token) = worker.finding.remove(&own) else {
                continue;
            };
            let found = match answer {
                Ok(Answer::Here(_, file)) => LookupOutcome::File(file),
                Ok(Answer::Nowhere(next)) => LookupOutcome::Nowhere(next),
                Err(_) => LookupOutcome::Failed,
            };
            lookup_results.push(LookupResult { token, found });
        }
    }

    fn tend(&mut self, groups: &[u64]) {
        let mut worker = self.0.borrow_mut();
        let second = worker.object_store.0.borrow().now / (1_000 * MILLISECOND);
        for group in groups {
            worker.scheduler.tend(*group, second);
        }
    }

    fn counts(&self) -> StoreCounts {
        StoreCounts::default()
    }
}
