//! Distinguishes a restarted peer from a second process with the same node id.
//!
//! Both connect with a new incarnation (a random number that identifies the process) while the old connection, the
//! incumbent, is still open. After a restart the old connection stays silent, whereas a process that still runs keeps
//! sending heartbeats.

/// An attempt to replace a connection counts as a first attempt if the previous one was this many nanoseconds ago or
/// more. The value exceeds the longest pause between two dials.
const CHALLENGE_GAP_NS: u64 = 5_000_000_000;

/// The liveness of a peer's open connection, and the attempts of other processes to replace it.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Incumbent {
    /// The time at which the last frame arrived.
    pub(crate) last_frame_at: u64,
    /// The times of the first and the latest attempt by another process to replace the connection.
    challenge: Option<(u64, u64)>,
}

impl Incumbent {
    /// Returns whether another process may replace this connection. The first attempt always fails,
    /// because this core may itself have been paused and may not have read the incumbent's frames
    /// yet.
    pub(crate) fn gives_way(&self, timeout: u64, now: u64) -> bool {
        self.challenged_since(now).is_some() && now.saturating_sub(self.last_frame_at) >= timeout
    }

    /// Records a refused attempt to replace this connection. Returns true if both processes are certainly alive,
    /// because a frame arrived on this connection a full timeout after the first attempt.
    pub(crate) fn challenged(&mut self, timeout: u64, now: u64) -> bool {
        let first = self.challenged_since(now).unwrap_or(now);
        self.challenge = Some((first, now));
        self.last_frame_at >= first.saturating_add(timeout)
    }

    fn challenged_since(&self, now: u64) -> Option<u64> {
        let (first, latest) = self.challenge?;
        (now.saturating_sub(latest) < CHALLENGE_GAP_NS).then_some(first)
    }
}
