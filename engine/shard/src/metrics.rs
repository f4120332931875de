//! The counters, latency histograms, health checks and reports of a core.

pub(crate) mod acknowledgements;
pub mod busiest;
pub(crate) mod condition;
pub mod counts;
pub(crate) mod health;
pub mod histograms;
pub mod incident;
pub mod kinds;
pub mod load;
pub mod notice;
pub(crate) mod origins;
pub(crate) mod outages;
pub mod places;
pub mod report;
pub mod slow;
pub(crate) mod space_progress;
pub mod stopwatch;
pub mod trouble;

use crate::group::fault::Fault;
use crate::limits;
use crate::metrics::acknowledgements::Acknowledgements;
use crate::metrics::busiest::Busiest;
use crate::metrics::condition::Condition;
use crate::metrics::counts::{Counts, MaintenanceCounts};
use crate::metrics::health::Health;
use crate::metrics::incident::Incident;
use crate::metrics::slow::SlowRequests;
use crate::metrics::space_progress::SpaceProgress;
use crate::metrics::stopwatch::Stopwatch;

/// A callback that returns the status of components outside the core, such as the gateway. It is
/// called for each status request, and its result is included in the core's status.
pub type StatusExtension = Box<dyn Fn() -> serde_json::Value + Send>;

/// A callback that returns the *annex*, an extra document from outside the shard that is too large
/// to be part of every status.
pub type StatusAnnex = Box<dyn Fn() -> Vec<u8> + Send>;

/// The argument of a status request that selects the `StatusAnnex` instead of a page of groups.
pub const ANNEX: u64 = u64::MAX - 1;

/// A callback that returns a page of the revocations that the node offers to its peers.
pub type RevocationPages = Box<dyn Fn(u32) -> Vec<u8> + Send>;

/// The argument of a status request that selects page 0 of the `RevocationPages`. The other pages follow it.
pub const REVOCATIONS: u64 = 1 << 62;

/// Once a reply has reached this size in bytes, no further histogram is added to it.
const PAGE_BYTES: usize = 256 << 10;

/// The measurements and reported problems of one shard.
pub struct Metrics {
    pub(crate) watch: Stopwatch,
    pub(crate) slow: SlowRequests,
    pub(crate) acknowledgements: Acknowledgements,
    pub(crate) busiest: Busiest,
    pub(crate) counts: Counts,
    pub(crate) maintenance: MaintenanceCounts,
    pub(crate) health: Health,
    pub(crate) condition: Condition,
    /// The progress of the snapshots and sealed segments that will let the log be truncated.
    pub(crate) space: SpaceProgress,
    /// The damaged files that were found when the shard was opened, and the chapters that became
    /// corrupt later.
    pub(crate) faults: Vec<Fault>,
    /// Incidents that the driver has not taken yet.
    pub(crate) incidents: Vec<Incident>,
    /// The callback that adds the status of components outside the core to the core's own.
    pub(crate) status_extension: Option<StatusExtension>,
    pub(crate) status_annex: Option<StatusAnnex>,
    /// The names of the application and of its operations, which clients receive together with the cluster's layout.
    pub(crate) application: Option<serde_json::Value>,
    pub(crate) revocation_pages: Option<RevocationPages>,
    /// The callback that encodes the histograms of components outside the core.
    pub(crate) other_histograms: Option<StatusAnnex>,
}

impl Metrics {
    pub(crate) fn new(watch: Stopwatch, faults: Vec<Fault>) -> Self {
        Self {
            watch,
            slow: SlowRequests::default(),
            acknowledgements: Acknowledgements::default(),
            busiest: Busiest::default(),
            counts: Counts::default(),
            maintenance: MaintenanceCounts::default(),
            health: Health::default(),
            condition: Condition::default(),
            space: SpaceProgress::default(),
            faults,
            incidents: Vec::new(),
            status_extension: None,
            status_annex: None,
            application: None,
            revocation_pages: None,
            other_histograms: None,
        }
    }

    /// Sets the callback whose result appears as the field `beside` in this core's status.
    pub fn set_status_extension(&mut self, status_extension: StatusExtension) {
        self.status_extension = Some(status_extension);
    }

    /// Sets the callback that answers a request for the status with the argument
    /// [`ANNEX`].
    pub fn set_status_annex(&mut self, annex: StatusAnnex) {
        self.status_annex = Some(annex);
    }

    /// Sets the description of the application that clients receive together with the cluster's
    /// layout.
    pub fn set_application(&mut self, names: serde_json::Value) {
        self.application = Some(names);
    }

    /// Sets the callback that supplies pages of revoked certificates. Peers fetch them with status
    /// requests whose argument is at least [`REVOCATIONS`].
    pub fn set_revocation_pages(&mut self, pages: RevocationPages) {
        self.revocation_pages = Some(pages);
    }

    /// Sets the callback that encodes further histograms, which follow the core's own in the reply to a
    /// request for histograms.
    pub fn set_other_histograms(&mut self, encode: StatusAnnex) {
        self.other_histograms = Some(encode);
    }

    /// Sets the function that finds the accounts and the ledgers in a request, so that the busiest can be counted.
    pub fn find_events_with(&mut self, find: busiest::FindEvents) {
        self.busiest.find_events = find;
    }

    /// Encodes the histograms of the request stages if `page` is 0. Otherwise encodes the labelled histograms, skipping
    /// the first `page - 1`.
    pub(crate) fn histograms(&self, page: u64) -> Vec<u8> {
        let mut out = Vec::new();
        match page.checked_sub(1) {
            Some(from) => (self.watch).encode_labelled(from as usize, PAGE_BYTES, &mut out),
            None => {
                self.watch.encode_stages(&mut out);
                out.extend(self.other_histograms.iter().flat_map(|encode| encode()));
            }
        }
        out
    }

    /// Queues an incident for the driver. If the queue is full, the oldest incident is dropped.
    pub(crate) fn report(&mut self, incident: Incident) {
        if self.incidents.len() == limits::NOTICES_MAX {
            self.incidents.remove(0);
        }
        self.incidents.push(incident);
    }
}
