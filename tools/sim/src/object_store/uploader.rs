//! The production [`Uploader`] of a node that makes backups, and the clients by which its cores
//! reach it.
//!
//! In production the uploader has a thread, and the cores reach it through channels. Here the simulator schedules the
//! uploader's turns separately from the cores', and the answers wait in one inbox for each core.

use std::cell::RefCell;
use std::rc::Rc;
use std::sync::Arc;

use backup::identity::{Expectation, Found};
use backup::uploader::{Answer, Settings, Uploader};
use net::placement;
use shard::group::receipt::Receipt;
use shard::group::sealed_segments::History;
use shard::log_archive::offload::{LookupResult, StoreClient, StoreCounts, Upload, UploadResult};
use shard::log_archive::orders::{Event, Order};

use super::{BUDGET_BYTES, BYTES_MAX, CACHE_BYTES, PAGE_SIZES, SECOND, WAITING_MAX};
use super::{SimObjectStore, Way, maintenance_plan};
use crate::chance::Chance;
use crate::clock::NodeClock;
use crate::node::Node;

/// The answers that wait for one core, and the number of that core's uploads that are still unanswered.
#[derive(Default)]
struct Inbox {
    uploads: Vec<UploadResult>,
    lookups: Vec<LookupResult>,
    events: Vec<(u64, Event)>,
    waiting: usize,
}

struct Thread {
    object_store: SimObjectStore,
    previous: Option<SimObjectStore>,
    uploader: Uploader<Way>,
    expectation: Expectation,
    /// The Unix time in seconds since which the store has been refusing some requests, and the cause.
    refusal: Option<(u64, Arc<str>)>,
    chance: Chance,
    inboxes: Vec<Inbox>,
    /// The groups whose leaders have requested store maintenance since the last turn.
    tended: Vec<u64>,
    /// True if a core has sent something since the last turn.
    is_woken: bool,
}

/// The uploader of one node, for the lifetime of its process. Clones share it.
#[derive(Clone)]
pub(crate) struct NodeUploader(Rc<RefCell<Thread>>);

impl NodeUploader {
    pub(crate) fn new(node: &Node, archived_log: History, cores: u16, seed: u64) -> Self {
        let store = node.backup();
        let mut settings = Settings::new(maintenance_plan(archived_log));
        (settings.policy, settings.is_encrypted) = (store.policy(), store.is_encrypted());
        (settings.cache_bytes, settings.transfer_bytes) = (CACHE_BYTES, BYTES_MAX);
        settings.page_sizes = PAGE_SIZES;
        let known = node.known_store.as_ref().filter(|it| it.0.is_same(store));
        let expectation = Expectation::new(
            node.cluster_number,
            known.map_or(Found::Empty, |it| it.1),
            node.founding.clone(),
        );
        settings.expectation = Some(expectation.clone());
        let mut uploader = Uploader::new(Way::of_node(store, node.number), settings);
        if let Some(previous) = &node.previous_store {
            uploader.read_also(Way::new(previous));
        }
        Self(Rc::new(RefCell::new(Thread {
            previous: node.previous_store.clone(),
            object_store: store.clone(),
            uploader,
            expectation,
            refusal: None,
            chance: Chance::named(seed, "uploader"),
            inboxes: (0..cores).map(|_| Inbox::default()).collect(),
            tended: Vec::new(),
            is_woken: false,
        })))
    }

    /// Returns the facts by which the node recognises its own object store. The thread that makes
    /// restore points uses the same facts.
    pub(crate) fn expectation(&self) -> Expectation {
        self.0.borrow().expectation.clone()
    }

    /// Returns the object store and its owner (a cluster number or an identity), as the process has
    /// found them and as the node's data folder records them.
    pub(crate) fn record(&self) -> Option<(SimObjectStore, Found)> {
        let thread = self.0.borrow();
        let found = thread.expectation.remembered();
        (found != Found::Empty).then(|| (thread.object_store.clone(), found))
    }

    pub(crate) fn client(&self, core: u16) -> Box<dyn StoreClient> {
        Box::new(CoreClient(self.clone(), core.into()))
    }

    /// Returns whether a core has sent something that the uploader has not seen yet.
    pub(crate) fn is_woken(&self) -> bool {
        self.0.borrow().is_woken
    }

    /// Runs one turn. Returns whether a core got an answer, and the simulated time of the next turn.
    pub(crate) fn turn(&self, clock: &NodeClock, now: u64) -> (bool, Option<u64>) {
        let thread = &mut *self.0.borrow_mut();
        let (local, wall) = thread.object_store.begin_turn(clock, now);
        if let Some(previous) = &thread.previous {
            previous.set_now(now);
        }
        let (uploader, chance) = (&mut thread.uploader, &mut thread.chance);
        thread.is_woken = false;
        for group in thread.tended.drain(..) {
            uploader.tend(group, wall / SECOND);
        }
        uploader.turn(local, wall, BUDGET_BYTES, &mut || chance.roll());
        let since = thread.refusal.as_ref().map_or(wall / SECOND, |it| it.0);
        thread.refusal = thread.uploader.refusal().map(|why| (since, why.into()));
        let mut has_answered = false;
        while let Some((group, answer)) = thread.uploader.next_answer() {
            thread.deliver(group, answer);
            has_answered = true;
        }
        let timer = thread.uploader.wake_at(local).map(|at| clock.world(at));
        let answer_at = thread.uploader.objects().next_at();
        (has_answered, timer.into_iter().chain(answer_at).min())
    }
}

impl Thread {
    fn deliver(&mut self, group: u64, answer: Answer) {
        let core = placement::core_of(group, self.inboxes.len() as u16);
        let inbox = &mut self.inboxes[usize::from(core)];
        let confirm = |receipt: Option<Receipt>| {
            if let Some((since, last)) = receipt.map(|receipt| receipt.range()) {
                self.object_store.confirm(group, since, last);
            }
        };
        match answer {
            Answer::Uploaded(result) => {
                confirm(result.receipt);
                inbox.waiting -= 1;
                inbox.uploads.push(result);
            }
            Answer::Found(result) => inbox.lookups.push(result),
            Answer::Event(event) => {
                if let Event::Surveyed { log: Some(log), .. } = &event {
                    confirm(log.receipt);
                }
                inbox.events.push((group, event));
            }
        }
    }
}

/// One core's handle to the uploader. The second field is the number of the core.
struct CoreClient(NodeUploader, usize);

impl CoreClient {
    fn send(&self, request: impl FnOnce(&mut Thread)) {
        let thread = &mut *self.0.0.borrow_mut();
        thread.is_woken = true;
        request(thread);
    }

    fn inbox<T>(&self, read: impl FnOnce(&mut Inbox) -> T) -> T {
        read(&mut self.0.0.borrow_mut().inboxes[self.1])
    }
}

impl StoreClient for CoreClient {
    fn offer(&mut self, upload: Upload) -> Result<(), Upload> {
        if self.inbox(|inbox| inbox.waiting >= WAITING_MAX) {
            return Err(upload);
        }
        self.inbox(|inbox| inbox.waiting += 1);
        self.send(|thread| thread.uploader.offer(upload));
        Ok(())
    }

    fn poll(&mut self, upload_results: &mut Vec<UploadResult>) {
        self.inbox(|inbox| upload_results.append(&mut inbox.uploads));
    }

    fn find(&mut self, token: u64, group: u64, index: u64) -> bool {
        self.send(|thread| thread.uploader.find(token, group, index));
        true
    }

    fn poll_found(&mut self, lookup_results: &mut Vec<LookupResult>) {
        self.inbox(|inbox| lookup_results.append(&mut inbox.lookups));
    }

    fn tend(&mut self, groups: &[u64]) {
        if !groups.is_empty() {
            self.send(|thread| thread.tended.extend(groups));
        }
    }

    fn has_previous_store(&self) -> bool {
        self.0.0.borrow().previous.is_some()
    }

    fn refusal(&self) -> Option<(u64, Arc<str>)> {
        self.0.0.borrow().refusal.clone()
    }

    fn takes_orders(&self) -> bool {
        true
    }

    fn order(&mut self, group: u64, command: Order) {
        self.send(|thread| thread.uploader.order(group, command));
    }

    fn poll_events(&mut self, events: &mut Vec<(u64, Event)>) {
        self.inbox(|inbox| events.append(&mut inbox.events));
    }

    fn counts(&self) -> StoreCounts {
        StoreCounts::default()
    }
}
