//! The interface of a load thread: its assignment, its shared counters, and its results.

use crate::basics::schedule::Schedule;
use crate::generator::acks::StreamLog;
use crate::generator::carrier::Party;
use crate::generator::chains::ChainLog;
use crate::measurement::tally::Tally;
use std::sync::atomic::{AtomicBool, AtomicU64};

/// The assignment of one load thread.
#[derive(Clone, Debug)]
pub(crate) struct Task {
    /// The number and the group of each of the thread's streams. A stream is the sequence of batches
    /// from this thread to one group.
    pub(crate) streams: Vec<(u16, u32)>,
    /// The thread's connections. Each has an index into `streams`, the node index of its group's
    /// leader, and the sessions that share it.
    pub(crate) carriers: Vec<(usize, usize, Party)>,
    /// The number of cross-group chains per thousand requests, and the node index of each group's
    /// leader. It is `None` if the load has no chains.
    pub(crate) chains: Option<(u32, Vec<usize>)>,
    /// The schedule of an open loop, or `None` for a closed loop.
    pub(crate) schedule: Option<Schedule>,
    /// True if the thread keeps a latency histogram for each second.
    pub(crate) intervals: bool,
    /// The processor to which the thread is pinned.
    pub(crate) pin: Option<usize>,
}

/// The state that the main thread and a load thread share.
#[derive(Debug, Default)]
pub(crate) struct Signals {
    /// The number of transfers that were acknowledged since the load began.
    pub(crate) acknowledged: AtomicU64,
    /// The main thread sets this flag to end the load thread, even with requests in flight.
    pub(crate) stop: AtomicBool,
}

/// The results of a load thread.
#[derive(Debug)]
pub(crate) struct Done {
    pub(crate) tally: Tally,
    pub(crate) logs: Vec<StreamLog>,
    pub(crate) chains: Option<ChainLog>,
}
