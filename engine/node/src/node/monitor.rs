//! Gives other threads access to a running node's reports and events.
//!
//! - A core refreshes its report between two turns of its event loop, once per heartbeat. It never
//!   blocks: if a reader holds the report, that refresh is skipped.
//! - A [`Monitor`] changes nothing in the node. Only the [`Reloader`] does.

pub mod histograms;

use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};

use machine::ids::Time;
pub use machine::state_machine::TableFill;
use net::transport::Transport;
use serde_json::Value;
use shard::Shard;
pub use shard::metrics::busiest::BusiestReport;
pub use shard::metrics::load;
pub use shard::metrics::places::Places;
pub use shard::metrics::report::{CoreReport, GroupReport, PeerReport};
pub use shard::metrics::stopwatch::{BUCKET_BOUNDS_NS, Buckets, STAGES, Stage};
pub use shard::metrics::trouble::Trouble;
pub use shard::metrics::{ANNEX, kinds, slow};
use shard::setup::RetentionOptions;
pub use shard::status_document;
use wal::Device;
pub use wal::mapping::cache::memory_bytes as chapter_memory_bytes;

use self::histograms::{Histograms, Readers, tagged};
use crate::config::Options;
use crate::config::clock::SystemClock;
use crate::network::addresses::Addresses;
use crate::network::addresses::place::Place;
use crate::node::application::Application;
use crate::node::security::SecurityReport;
use crate::storage::folder::Folder;
use crate::telemetry::bank::{Bank, NodeReport};
pub use crate::telemetry::front_ends;
use crate::telemetry::front_ends::FrontEnds;
use crate::telemetry::notices::event::Event;

/// A read-only view of a running node. Each start needs a new monitor, and clones share it.
#[derive(Clone, Debug)]
pub struct Monitor(Arc<Inner>);

/// Gives a running node changed options.
#[derive(Clone, Debug)]
pub struct Reloader(Arc<Inner>);

#[derive(Debug)]
struct Inner {
    on_event: fn(Event),
    opened: OnceLock<Opened>,
    published: Mutex<Value>,
    /// The number of reloads so far, and the options of the latest one.
    retention: Mutex<(u64, RetentionOptions)>,
    slow_requests_max: AtomicUsize,
    front_ends: Mutex<FrontEnds>,
}

#[derive(Debug)]
struct Opened {
    identity: Identity,
    network: SecurityReport,
    cores: Vec<Mutex<CoreReport>>,
    slow_requests: Vec<Mutex<Vec<slow::SlowRequest>>>,
    histogram_readers: Vec<Readers>,
}

/// The identity of the monitored node.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Identity {
    /// The cluster number.
    pub cluster: u64,
    /// The node's id.
    pub node: u32,
    /// The folder of core 0's log.
    pub log_dir: PathBuf,
    /// Nodes that are known by a host name.
    pub names: Vec<(u32, Place)>,
}

impl Monitor {
    /// Creates a monitor and its reloader. `on_event` receives the node's log lines in place of the
    /// `log` crate, and is called on a separate thread.
    #[must_use]
    pub fn new(on_event: fn(Event)) -> (Self, Reloader) {
        let inner = Arc::new(Inner {
            on_event,
            opened: OnceLock::new(),
            published: Mutex::default(),
            retention: Mutex::default(),
            slow_requests_max: AtomicUsize::new(0),
            front_ends: Mutex::default(),
        });
        (Self(Arc::clone(&inner)), Reloader(inner))
    }

    /// Returns the node's identity, or `None` until the node has opened its folder.
    #[must_use]
    pub fn identity(&self) -> Option<&Identity> {
        Some(&self.0.opened.get()?.identity)
    }

    /// Returns the description of the node's application, or `None` until the node has opened its folder.
    #[must_use]
    pub fn application(&self) -> Option<&Application> {
        Some(&self.0.opened.get()?.network.application)
    }

    /// Calls `read` with the report of each core, in order.
    pub fn read(&self, mut read: impl FnMut(&CoreReport)) {
        for core in self
            .0
            .opened
            .get()
            .into_iter()
            .flat_map(|opened| &opened.cores)
        {
            read(&lock(core));
        }
    }

    /// Returns the slow requests that the cores [keep](Reloader::keep_slow_requests), slowest first. Each comes with
    /// its core's number.
    #[must_use]
    pub fn slow_requests(&self) -> Vec<(u16, slow::SlowRequest)> {
        let cores = self
            .0
            .opened
            .get()
            .into_iter()
            .flat_map(|opened| &opened.slow_requests);
        let mut all = Vec::new();
        for (core, requests) in (0..).zip(cores) {
            all.extend(lock(requests).iter().map(|one| (core, one.clone())));
        }
        all.sort_by_key(|(_, one)| std::cmp::Reverse(one.ended.since(one.began)));
        all
    }

    /// Returns the node's latency [`histograms`] since its start. It blocks until each core has had its next
    /// heartbeat, and returns `None` if some core does not run.
    #[must_use]
    pub fn histograms(&self) -> Option<Histograms> {
        let opened = self.0.opened.get()?;
        let of_cores = Readers::collect(&opened.histogram_readers)?;
        let application = &opened.network.application;
        Some(tagged(&of_cores, |number| application.name_of(number)))
    }

    /// Returns the latencies of the requests at the gateway and at the HTTP API.
    #[must_use]
    pub fn front_ends(&self) -> FrontEnds {
        lock(&self.0.front_ends).clone()
    }

    /// Sets the latency records that [`Self::front_ends`] returns.
    pub(crate) fn shows(&self, front_ends: &FrontEnds) {
        let mut shown = lock(&self.0.front_ends);
        front_ends.list(self.0.slow_requests_max.load(Ordering::Relaxed));
        *shown = front_ends.clone();
    }

    /// Returns the gateway's counters, the certificates and the related troubles, as the status of
    /// core 0 shows them.
    #[must_use]
    pub fn network(&self) -> Value {
        self.0
            .opened
            .get()
            .map_or(Value::Null, |opened| opened.network.to_json())
    }

    /// Publishes a summary that core 0 adds to its status as `beside.summary`, for other nodes and
    /// `quorate status`.
    pub fn publish(&self, summary: Value) {
        let _before = std::mem::replace(&mut *lock(&self.0.published), summary);
    }

    /// Returns the node's view of all regions, or `None` if it is in no region or is still starting.
    #[must_use]
    pub fn bank(&self) -> Option<Arc<Bank>> {
        self.0.opened.get()?.network.region()?.bank()
    }

    /// Lets `describe` fill in the node's site and health in the report that other regions get. `describe` is not
    /// called if the node is in no region.
    pub fn describe(&self, mut describe: impl FnMut(&mut NodeReport)) {
        if let Some(region) = self
            .0
            .opened
            .get()
            .and_then(|opened| opened.network.region())
        {
            region.describe(&mut describe);
        }
    }

    pub(crate) fn on_event(&self) -> fn(Event) {
        self.0.on_event
    }

    /// Returns the reporter for one core. The first call also records the node's identity.
    pub(crate) fn of_core(
        &self,
        core: u16,
        folder: &Folder,
        addresses: &Addresses,
        network: &SecurityReport,
    ) -> Reporter {
        self.0.opened.get_or_init(|| Opened {
            identity: Identity {
                cluster: folder.layout().cluster,
                node: folder.node().0,
                log_dir: folder.core_dir(0),
                names: addresses
                    .endpoints()
                    .filter(|(_, endpoint)| endpoint.fixed().is_none())
                    .map(|(node, endpoint)| (node.0, endpoint.clone()))
                    .collect(),
            },
            network: network.clone(),
            cores: (0..folder.layout().cores)
                .map(|_| Mutex::default())
                .collect(),
            slow_requests: (0..folder.layout().cores)
                .map(|_| Mutex::default())
                .collect(),
            histogram_readers: (0..folder.layout().cores)
                .map(|_| Readers::default())
                .collect(),
        });
        Reporter {
            monitor: self.clone(),
            core: core.into(),
            heartbeat: Time(0),
            reloads: 0,
        }
    }
}

impl Reloader {
    /// Applies `fetch_bytes_per_second`, `log_keep_bytes` and `image_after_bytes` at each core's
    /// next heartbeat. `image_after_bytes` cannot be changed from or to 0.
    pub fn reload(&self, options: &Options) {
        let mut changed = lock(&self.0.retention);
        *changed = (changed.0 + 1, retention(options));
    }

    /// Makes each core keep its `most` slowest recent writes and its `most` slowest recent reads, from its next
    /// heartbeat on. With 0, which is the default, the cores record nothing.
    pub fn keep_slow_requests(&self, most: usize) {
        self.0.slow_requests_max.store(most, Ordering::Relaxed);
        lock(&self.0.front_ends).list(most);
    }
}

/// The options that can change while a node runs.
pub(crate) fn retention(options: &Options) -> RetentionOptions {
    RetentionOptions {
        snapshot_bytes: options.image_after_bytes.0,
        log_bytes: options.log_keep_bytes.0,
        fetch_bytes_per_second: options.fetch_bytes_per_second.0,
        serve_bytes_per_second: options.fetch_bytes_per_second.0,
    }
}

/// A core's end of the monitor.
#[derive(Clone, Debug)]
pub(crate) struct Reporter {
    monitor: Monitor,
    core: usize,
    heartbeat: Time,
    reloads: u64,
}

impl Reporter {
    /// Refreshes the core's report and applies reloaded options if the last turn had a heartbeat.
    /// Otherwise this costs one comparison.
    pub(crate) fn between_turns<D: Device, T: Transport>(&mut self, shard: &mut Shard<D, T>) {
        if shard.next_heartbeat() != self.heartbeat {
            self.heartbeat = shard.next_heartbeat();
            self.exchange(shard);
        }
    }

    #[cold]
    fn exchange<D: Device, T: Transport>(&mut self, shard: &mut Shard<D, T>) {
        let (inner, now) = (&self.monitor.0, SystemClock.now());
        if let Ok(changed) = inner.retention.try_lock()
            && changed.0 != self.reloads
        {
            self.reloads = changed.0;
            shard.set_retention(changed.1, now);
        }
        let Some(opened) = inner.opened.get() else {
            return;
        };
        if let Some(Ok(mut copy)) = opened.slow_requests.get(self.core).map(Mutex::try_lock) {
            shard.slow_requests(
                inner.slow_requests_max.load(Ordering::Relaxed),
                &mut copy,
                now,
            );
        }
        if let Some(readers) = opened.histogram_readers.get(self.core) {
            readers.answer(|| shard.histograms());
        }
        if let Some(Ok(mut report)) = opened.cores.get(self.core).map(Mutex::try_lock) {
            shard.report(&mut report, now, SystemClock.wall());
            report.reporting_ns += SystemClock.now().since(now);
        }
    }

    /// Returns the network report and the published summary, which core 0 adds to its status.
    pub(crate) fn beside(&self) -> Value {
        let mut beside = self.monitor.network();
        if let Ok(summary) = self.monitor.0.published.try_lock()
            && !summary.is_null()
        {
            beside["summary"] = summary.clone();
        }
        beside
    }
}

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
