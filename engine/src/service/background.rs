//! Runs a node's background services, which are `async` procedures without a thread or a clock.
//!
//! A [`Runner`] polls the procedures, and sends their calls through a coordinator of its own. A node
//! connects it to sockets on one thread (`links`), and the simulator connects it to its own network.

pub(crate) mod links;

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use foundation::executor::{Clock, LocalProcedure, Port, poll};
use ledger::directory::Directory;
use ledger::transaction::{Answer, Resolve};
use machine::caller::Caller;
use machine::ids::Time;
use net::request::{Consistency, ReplyHead, Status};
use shard::shard::unfinished::UNFINISHED;
use transaction::regions::Regions;
use transaction::routes::Routes;
use transaction::{Ask, address};
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, IntoBytes};

use crate::service::coordinator::calls::Outcome;
use crate::service::coordinator::{Coordinator, Effect};
use crate::service::gateway::limits::SWEEP_NS;
use node::config::Layout;

/// The timeout of a call within the cluster.
const TIMEOUT_NS: u64 = 2_000_000_000;
/// The timeout of a call to another region, which may have to try several peering ports.
const REMOTE_TIMEOUT_NS: u64 = 4_000_000_000;
/// The time for which a region is skipped after a call to it has timed out.
const SKIPPED_NS: u64 = 5_000_000_000;
/// After this time without any answer, the next call forgets the cached leaders.
const STALE_NS: u64 = 250_000_000;

struct RunnerState {
    layout: Layout,
    node_index: usize,
    clock: Clock,
    has_pool: Cell<bool>,
    directory: RefCell<Rc<Directory>>,
    map: RefCell<Option<Arc<Regions>>>,
    /// The time until which each cluster is skipped.
    skipped: RefCell<BTreeMap<u32, Time>>,
    spawned: RefCell<Vec<LocalProcedure<'static, ()>>>,
}

/// The handle through which a procedure calls groups and other regions, and reads the time. Clones share one
/// [`Runner`].
#[derive(Clone)]
pub(crate) struct Calls {
    port: Port<(Ask, Consistency), Outcome>,
    shared: Rc<RunnerState>,
}

impl Calls {
    pub(crate) fn layout(&self) -> &Layout {
        &self.shared.layout
    }

    /// Returns the number of groups, including those that are known to have been split off.
    pub(crate) fn groups(&self) -> u64 {
        self.shared.directory.borrow().groups()
    }

    /// Returns the newest version of the directory (the assignment of ledgers to groups) that the
    /// service knows.
    pub(crate) fn directory(&self) -> Rc<Directory> {
        self.shared.directory.borrow().clone()
    }

    pub(crate) fn learn(&self, directory: &Directory) {
        if directory.version() > self.directory().version() {
            self.shared.directory.replace(Rc::new(directory.clone()));
        }
    }

    /// Returns the index of the local node in the layout.
    pub(crate) fn node_index(&self) -> usize {
        self.shared.node_index
    }

    /// Returns whether each group lives on only some of the nodes.
    pub(crate) fn has_pool(&self) -> bool {
        self.shared.has_pool.get()
    }

    /// Returns the current map of regions, if the cluster is a region.
    pub(crate) fn map(&self) -> Option<Arc<Regions>> {
        self.shared.map.borrow().clone()
    }

    pub(crate) fn spawn(&self, procedure: impl Future<Output = ()> + 'static) {
        self.shared.spawned.borrow_mut().push(Box::pin(procedure));
    }

    pub(crate) async fn pause(&self, nanoseconds: u64) {
        self.shared.clock.sleep(nanoseconds).await;
    }

    pub(crate) async fn pause_until(&self, time: Time) {
        self.shared.clock.sleep_until(time.0).await;
    }

    /// Sends a request to the leader of a local group. A timeout has the status `Unavailable`.
    pub(crate) async fn request(&self, group: u64, operation: u8, body: Vec<u8>) -> Outcome {
        let call = Ask {
            group,
            operation,
            body,
        };
        self.port.send((call, Consistency::Linearizable)).await
    }

    /// Reads the local node's replica of a group. The status is `UnknownGroup` if it has none.
    pub(crate) async fn read_local(&self, group: u64, operation: u8, body: Vec<u8>) -> Outcome {
        let call = Ask {
            group,
            operation,
            body,
        };
        self.port.send((call, Consistency::Local)).await
    }

    /// Returns the groups that have open transactions as far as the local node knows, each with its
    /// current time. Cores that do not answer are left out.
    pub(crate) async fn unfinished_groups(&self) -> Vec<(u64, u64)> {
        let (layout, mut groups) = (self.layout(), Vec::new());
        // Each core is addressed through its first group.
        for group in 0..self.groups().min(layout.cores.into()) {
            let answer = self.read_local(group, UNFINISHED, Vec::new()).await;
            let answer = answer.unwrap_or_default();
            let pairs = <[[U64; 2]]>::ref_from_bytes(&answer).unwrap_or_default();
            groups.extend(pairs.iter().map(|[group, time]| (group.get(), time.get())));
        }
        groups
    }

    /// Sends a request to another region. The answer is empty if the region gives none.
    pub(crate) async fn request_region(&self, call: &Ask) -> Bytes {
        let (cluster, Some(map)) = (address::cluster(call.group), self.map()) else {
            return Bytes::new();
        };
        if map.has_lost(cluster) {
            // If the map of regions marks a region as lost, answer as that region would if it had restarted with empty
            // disks.
            let count = call.body.len() / size_of::<Resolve>();
            return Answer::default().as_bytes().repeat(count).into();
        }
        let RunnerState { clock, skipped, .. } = &*self.shared;
        let is_skipped = skipped.borrow().get(&cluster) > Some(&Time(clock.now()));
        if is_skipped || map.of_cluster(cluster).is_none() {
            return Bytes::new();
        }
        let answer = self
            .request(call.group, call.operation, call.body.clone())
            .await;
        if answer.is_err() {
            skipped
                .borrow_mut()
                .insert(cluster, Time(clock.now()).plus(SKIPPED_NS));
        }
        answer.unwrap_or_default()
    }
}

/// The procedures of one service, with their open calls. It does no I/O and reads no clock.
pub struct Runner {
    pub(crate) coordinator: Coordinator,
    pub(crate) calls: Calls,
    caller: Option<Caller>,
    procedures: Vec<LocalProcedure<'static, ()>>,
    /// Maps the id of each open call to its token, its start time and its deadline.
    open: BTreeMap<u64, (u64, Time, Time)>,
    effects: Vec<Effect>,
    swept_at: Time,
    answered_at: Time,
}

impl std::fmt::Debug for Runner {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Runner").finish_non_exhaustive()
    }
}

impl Runner {
    /// Creates a runner without procedures for the node at the index `node_index`. The ids of its
    /// requests begin after `first_id`. The peering ports in the map of regions get their node indexes
    /// as in [`Coordinator::in_region`].
    #[must_use]
    pub fn new(
        layout: &Layout,
        node_index: usize,
        map: Option<&Arc<Regions>>,
        first_id: u64,
    ) -> Self {
        let coordinator =
            Coordinator::new(layout.clone(), node_index, Arc::default()).numbered_from(first_id);
        let shared = RunnerState {
            layout: layout.clone(),
            node_index,
            clock: Clock::default(),
            has_pool: Cell::new(false),
            directory: RefCell::new(Directory::new(layout.groups).into()),
            map: RefCell::new(map.cloned()),
            skipped: RefCell::default(),
            spawned: RefCell::default(),
        };
        Self {
            coordinator: map.into_iter().fold(coordinator, Coordinator::in_region),
            calls: Calls {
                port: Port::default(),
                shared: Rc::new(shared),
            },
            caller: None,
            procedures: Vec::new(),
            open: BTreeMap::new(),
            effects: Vec::new(),
            swept_at: Time(0),
            answered_at: Time(0),
        }
    }

    pub(crate) const fn act_for(&mut self, caller: Caller) {
        self.caller = Some(caller);
    }

    /// Returns the caller in whose name the request with this id must be sent.
    #[must_use]
    pub fn caller_of(&self, id: u64) -> Option<Caller> {
        self.caller.filter(|_| self.open.contains_key(&id))
    }

    /// Replaces the map of regions by one that has passed the check for harmful changes.
    pub fn change_map(&mut self, map: &Arc<Regions>) {
        self.coordinator.change_map(map, Routes::new());
        self.calls.shared.map.replace(Some(Arc::clone(map)));
    }

    /// Sends a request to a local group, and ignores its outcome.
    pub fn submit(&mut self, call: Ask) {
        let calls = self.calls.clone();
        (self.calls)
            .spawn(async move { _ = calls.request(call.group, call.operation, call.body).await });
    }

    /// Handles an answer; see [`Coordinator::answer`].
    pub fn answer(&mut self, from: u32, head: &ReplyHead, body: Bytes, now: Time) {
        self.answered_at = now;
        self.coordinator
            .answer(from, head, body, now, &mut self.effects);
        self.calls.shared.has_pool.set(self.coordinator.has_pool());
    }

    /// Records that the request with this id could not be sent.
    pub fn unreachable(&mut self, id: u64, now: Time) {
        self.coordinator.unreachable(id, now);
    }

    /// Records that the connection to a core or a peering port was lost.
    pub fn upstream_lost(&mut self, node_index: usize, core: u16, now: Time) {
        self.coordinator.upstream_lost(node_index, core, now);
    }

    /// Records how many cores a node has.
    pub fn set_cores(&mut self, node_index: usize, cores: u16, now: Time) {
        self.coordinator.set_cores(node_index, cores, now);
    }

    /// Returns the time at which [`Self::turn`] must next be called, unless an answer arrives earlier.
    #[must_use]
    pub fn next_due(&self) -> Option<Time> {
        let sweep = (!self.open.is_empty()).then(|| self.swept_at.plus(SWEEP_NS));
        let pause = self.calls.shared.clock.wake_at().map(Time);
        let spawned = (!self.calls.shared.spawned.borrow().is_empty()).then_some(Time(0));
        [sweep, pause, spawned, self.coordinator.next_due()]
            .into_iter()
            .flatten()
            .min()
    }

    /// Runs the procedures until they all wait, and returns the requests to send.
    pub fn turn(&mut self, now: Time) -> Vec<Effect> {
        while self.wake(now) {
            let procedures = &mut self.procedures;
            let all = async { procedures.retain_mut(|one| poll(one.as_mut()).is_pending()) };
            _ = self.calls.shared.clock.poll(pin!(all), now.0);
            while let Some((token, (call, consistency))) = self.calls.port.next_request() {
                self.begin(token, call, consistency, now);
            }
        }
        self.coordinator.tick(false, now, &mut self.effects);
        std::mem::take(&mut self.effects)
    }

    /// Runs the procedures until they all wait, and answers their calls at once with the function `answer`.
    #[cfg(test)]
    pub(crate) fn answer_calls(&mut self, now: Time, mut answer: impl FnMut(Ask) -> Outcome) {
        self.procedures.extend(self.calls.shared.spawned.take());
        loop {
            let procedures = &mut self.procedures;
            let all = async { procedures.retain_mut(|one| poll(one.as_mut()).is_pending()) };
            _ = self.calls.shared.clock.poll(pin!(all), now.0);
            let Some((token, (call, _))) = self.calls.port.next_request() else {
                return;
            };
            self.calls.port.answer(token, answer(call));
        }
    }

    /// Tells the procedures which calls and waits have ended, and returns whether any of them can
    /// go on.
    fn wake(&mut self, now: Time) -> bool {
        let mut ended = self.coordinator.take_outcomes();
        if now.since(self.swept_at) >= SWEEP_NS {
            self.swept_at = now;
            self.coordinator.sweep(now);
            let late = self
                .open
                .iter()
                .filter(|(_, (.., deadline))| *deadline <= now);
            ended.extend(late.map(|(id, _)| (*id, Err(Status::Unavailable))));
        }
        let mut has_news = !ended.is_empty();
        for (id, outcome) in ended {
            self.coordinator.end_call(id);
            if let Some((token, ..)) = self.open.remove(&id) {
                self.calls.port.answer(token, outcome);
            }
        }
        has_news |= (self.calls.shared.clock.wake_at()).is_some_and(|end| end <= now.0);
        let spawned = self.calls.shared.spawned.take();
        has_news |= !spawned.is_empty();
        self.procedures.extend(spawned);
        has_news
    }

    fn begin(&mut self, token: u64, call: Ask, consistency: Consistency, now: Time) {
        if now.since(self.answered_at) > STALE_NS {
            self.coordinator.forget_leaders();
        }
        let timeout = match address::cluster(call.group) {
            0 => TIMEOUT_NS,
            _ => REMOTE_TIMEOUT_NS,
        };
        let id = self
            .coordinator
            .call(call, consistency, now, &mut self.effects);
        self.open.insert(id, (token, now, now.plus(timeout)));
    }
}
