//! The interface through which a shard reads the time.

use machine::ids::Time;

/// A source of time. The shard reads it a few times per turn of its event loop and passes the readings
/// to Raft, which never reads a clock itself.
pub trait Clock {
    /// Returns the reading of this node's monotonic clock, in nanoseconds.
    fn now(&self) -> Time;

    /// Returns the wall-clock time in nanoseconds since the Unix epoch. It may jump in either
    /// direction, so a state machine treats it only as a hint.
    fn wall(&self) -> u64;

    /// Returns the processor time that the calling thread has used, in nanoseconds, if that is known. A reading
    /// may cost a system call.
    fn thread_ns(&self) -> Option<u64> {
        None
    }
}
