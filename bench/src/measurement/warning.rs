//! The warnings of a report, each with a name for the JSON output and a sentence for the terminal.

use serde::Serialize;

/// A warning that affects the meaning of the numbers.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize)]
#[serde(rename_all = "snake_case")]
pub enum Warning {
    /// Acknowledged transfers do not survive a power failure.
    NotDurable,
    /// The data folder is in memory, so no write is durable.
    InMemory,
    /// The servers do not report how they make records durable.
    DurabilityUnstated,
    /// More durable writes were started than completed, beyond those that can be in flight.
    FsyncsUncompleted,
    /// The disk has a volatile cache, but completed no flush in the measured window.
    NoDeviceFlush,
    /// The machine's scheduling jitter exceeds half of the reported latency, at the 99.9th
    /// percentile.
    HostLimited,
    /// The load generator sent at least one percent of the requests late.
    GeneratorLate,
    /// Some scheduled requests were never sent.
    LoadDropped,
    /// The hypervisor gave more than one percent of the CPU time to other virtual machines.
    HostBusy,
    /// The binary was built without optimisation.
    DebugBuild,
    /// Some transfers were refused.
    Rejections,
    /// The sum of the stages differs from the end-to-end latency by more than one percent.
    NotClosed,
    /// The servers reported no latencies by stage.
    NoStages,
    /// Some servers did not answer, so their latencies and counters are missing.
    ServersMissing,
    /// An election took place in the measured window.
    Elections,
    /// There were fewer than five runs, so drift in the machine's speed cannot be excluded.
    FewRepeats,
    /// The load's ids were not checked against the other groups, which makes it faster than an
    /// application's default.
    IdsUnchecked,
}

impl Warning {
    /// All warnings.
    pub const ALL: [Warning; 17] = [
        Warning::NotDurable,
        Warning::InMemory,
        Warning::DurabilityUnstated,
        Warning::FsyncsUncompleted,
        Warning::NoDeviceFlush,
        Warning::HostLimited,
        Warning::GeneratorLate,
        Warning::LoadDropped,
        Warning::HostBusy,
        Warning::DebugBuild,
        Warning::Rejections,
        Warning::NotClosed,
        Warning::NoStages,
        Warning::ServersMissing,
        Warning::Elections,
        Warning::FewRepeats,
        Warning::IdsUnchecked,
    ];
}

impl Warning {
    /// Returns the warning as a sentence for the terminal.
    pub fn sentence(self) -> &'static str {
        match self {
            Warning::NotDurable => {
                "NOT DURABLE: acknowledged transfers do not survive a power failure"
            }
            Warning::InMemory => "NOT DURABLE: the data folder is in memory",
            Warning::DurabilityUnstated => "the servers do not say how they make records durable",
            Warning::FsyncsUncompleted => "durable writes were begun that did not complete",
            Warning::NoDeviceFlush => "the device saw no flush although its cache is volatile",
            Warning::HostLimited => {
                "host-limited: the machine's own delays reach half of the p99.9 above"
            }
            Warning::GeneratorLate => "the generator was late: latencies are not valid",
            Warning::LoadDropped => "some scheduled requests were never sent",
            Warning::HostBusy => "the hypervisor took processor time from this machine",
            Warning::DebugBuild => "built without optimisation: no number here means anything",
            Warning::Rejections => "some transfers were refused",
            Warning::NotClosed => {
                "the sum of the stages differs from the total latency by over one percent"
            }
            Warning::NoStages => "the servers reported no latencies by stage",
            Warning::ServersMissing => "some servers did not answer, and the stages omit them",
            Warning::Elections => "leadership changed during the window",
            Warning::FewRepeats => "fewer than five runs: the machine's speed may have drifted",
            Warning::IdsUnchecked => "numeric ids were unique only within their groups",
        }
    }
}
