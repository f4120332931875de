//! A core's measurements and reports.

pub(crate) mod condition;
pub mod counts;
pub(crate) mod health;
pub mod incident;
pub mod notice;
pub mod report;
pub(crate) mod space_progress;
pub mod stopwatch;

use crate::group::fault::Fault;
use crate::limits;
use crate::metrics::condition::Condition;
use crate::metrics::counts::{Counts, MaintenanceCounts};
use crate::metrics::health::Health;
use crate::metrics::incident::Incident;
use crate::metrics::space_progress::SpaceProgress;
use crate::metrics::stopwatch::Stopwatch;

/// Adds to a core's status what something beside the core reports; called for each status request.
pub type StatusExtension = Box<dyn Fn() -> serde_json::Value + Send>;

/// One per shard.
pub(crate) struct Metrics {
    pub(crate) watch: Stopwatch,
    pub(crate) counts: Counts,
    pub(crate) maintenance: MaintenanceCounts,
    pub(crate) health: Health,
    pub(crate) condition: Condition,
    /// Whether files that give the log space are being finished.
    pub(crate) space: SpaceProgress,
    /// Damaged files found when the shard was opened, and chapters that became corrupt later.
    pub(crate) faults: Vec<Fault>,
    /// Incidents that the driver has not taken yet.
    pub(crate) incidents: Vec<Incident>,
    /// Status of what runs beside the core, reported with the core's own.
    pub(crate) status_extension: Option<StatusExtension>,
}

impl Metrics {
    pub(crate) fn new(watch: Stopwatch, faults: Vec<Fault>) -> Self {
        Self {
            watch,
            counts: Counts::default(),
            maintenance: MaintenanceCounts::default(),
            health: Health::default(),
            condition: Condition::default(),
            space: SpaceProgress::default(),
            faults,
            incidents: Vec::new(),
            status_extension: None,
        }
    }

    /// Queues an incident. A driver that never takes them loses the oldest.
    pub(crate) fn report(&mut self, incident: Incident) {
        if self.incidents.len() == limits::NOTICES_MAX {
            self.incidents.remove(0);
        }
        self.incidents.push(incident);
    }
}
