//! The readiness check behind `/ready`, for callers that collect the cores' reports themselves,
//! such as the simulator.

use node::monitor::CoreReport;

use crate::reading::NodeReading;
use crate::watch::Watch;

/// The readiness of one node. Create a new value for each start of the node.
#[derive(Debug, Default)]
pub struct Readiness(Watch);

impl Readiness {
    /// Takes the reports of all cores. Call it about once a second, with both clocks in
    /// nanoseconds.
    pub fn take<'a>(
        &mut self,
        cores: impl IntoIterator<Item = &'a CoreReport>,
        now: u64,
        wall: u64,
    ) {
        let mut reading = NodeReading::default();
        cores.into_iter().for_each(|core| reading.add(core));
        self.0.take(reading, now, wall);
    }

    /// Returns whether `/ready` would answer 200.
    #[must_use]
    pub fn is_ready(&self) -> bool {
        self.0.unready().is_none()
    }
}
