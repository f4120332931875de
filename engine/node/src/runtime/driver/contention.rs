//! Detects that a pinned core shares its CPU with other busy threads, and then unpins it.
//!
//! - Nodes in other containers may pin a core to the same processor, and this node cannot see them. But the kernel
//!   counts how long a thread was ready to run and waited.
//! - The check runs once a second while there is work. Two busy cores on one processor each wait half
//!   of the time, whereas occasional other work causes only short waits.
//! - An unpinned core stays unpinned: the scheduler places it. If an operator chose the processor, the core stays
//!   pinned.
#![expect(unsafe_code, reason = "the processors of a thread have no safe call")]

use std::fs::File;
use std::mem::{size_of, zeroed};
use std::os::unix::fs::FileExt;

use machine::ids::Time;

/// The interval between checks, in nanoseconds.
const LOOK_NS: u64 = 1_000_000_000;
/// A check that comes more than this long after the previous one follows an idle period, and is
/// ignored.
const REST_NS: u64 = 2 * LOOK_NS;
/// The CPU is contended if the thread waited for it for more than `1 / WAITED_PART` of the time.
const WAITED_PART: u64 = 3;
/// The number of consecutive checks that must find contention before the core is unpinned.
const LOOKS: u32 = 3;

/// The contention detector of one core.
#[derive(Debug)]
pub(crate) struct Contention {
    pinned: Option<Pinned>,
}

struct Pinned {
    /// The CPUs that the thread was allowed to use before it was pinned.
    before: libc::cpu_set_t,
    /// The thread's `schedstat` file in `/proc`.
    schedstat: File,
    looked_at: Time,
    waited_ns: u64,
    crowded: u32,
}

impl std::fmt::Debug for Pinned {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Pinned")
            .field("crowded", &self.crowded)
            .finish_non_exhaustive()
    }
}

impl Contention {
    /// Creates the detector for the calling thread, which must not be pinned yet. If `may_leave` is
    /// false, the detector does nothing.
    pub(crate) fn before_pinning(may_leave: bool) -> Self {
        let pinned = || {
            // SAFETY: a set of bits, for which zeros are valid; the kernel writes at most the given
            // number of bytes. Thread 0 is the calling one.
            let before = unsafe {
                let mut before: libc::cpu_set_t = zeroed();
                let bytes = size_of::<libc::cpu_set_t>();
                (libc::sched_getaffinity(0, bytes, &raw mut before) == 0).then_some(before)?
            };
            Some(Pinned {
                before,
                schedstat: File::open("/proc/thread-self/schedstat").ok()?,
                looked_at: Time(0),
                waited_ns: 0,
                crowded: 0,
            })
        };
        Self {
            pinned: may_leave.then(pinned).flatten(),
        }
    }

    /// Checks at most once per second whether other threads keep the CPU busy, and unpins the
    /// thread if they do. Call this while the core has work.
    pub(crate) fn look(&mut self, now: Time) {
        let Some(pinned) = &mut self.pinned else {
            return;
        };
        if now.since(pinned.looked_at) < LOOK_NS {
            return;
        }
        if !pinned.is_crowded(now) {
            return;
        }
        // SAFETY: thread 0 is the calling thread, and the kernel reads only the given number of
        // bytes from a valid CPU set.
        let _ = unsafe {
            libc::sched_setaffinity(0, size_of::<libc::cpu_set_t>(), &raw const pinned.before)
        };
        log::info!(
            "a core shares its processor with other busy threads, and is no longer pinned to it"
        );
        self.pinned = None;
    }
}

impl Pinned {
    fn is_crowded(&mut self, now: Time) -> bool {
        let mut bytes = [0; 96];
        let count = self.schedstat.read_at(&mut bytes, 0).unwrap_or(0);
        let Some(waited_ns) = waited(&bytes[..count]) else {
            return false;
        };
        let elapsed = now.since(std::mem::replace(&mut self.looked_at, now));
        let waited = waited_ns.saturating_sub(std::mem::replace(&mut self.waited_ns, waited_ns));
        self.note(elapsed, waited)
    }

    fn note(&mut self, elapsed_ns: u64, waited_ns: u64) -> bool {
        let is_crowded = elapsed_ns <= REST_NS && waited_ns > elapsed_ns / WAITED_PART;
        self.crowded = if is_crowded { self.crowded + 1 } else { 0 };
        self.crowded >= LOOKS
    }
}

/// Parses a `schedstat` line. Its second number is the total time in nanoseconds that the thread
/// has waited for a CPU.
fn waited(schedstat: &[u8]) -> Option<u64> {
    let schedstat = std::str::from_utf8(schedstat).ok()?;
    schedstat.split_whitespace().nth(1)?.parse().ok()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_core_leaves_a_processor_on_which_it_waits_second_after_second() {
        let mut contention = Contention::before_pinning(true);
        let pinned = contention.pinned.as_mut().expect("every Linux tells");
        let mut note = |waited_ns| pinned.note(LOOK_NS, waited_ns);
        assert!(!note(LOOK_NS / 2) && !note(LOOK_NS / 2));
        assert!(!note(LOOK_NS / 100), "it was for a moment");
        assert!(!note(LOOK_NS / 2) && !note(LOOK_NS / 2) && note(LOOK_NS / 2));
        assert!(!pinned.note(60 * LOOK_NS, 30 * LOOK_NS), "it rested");
    }

    #[test]
    fn one_whose_processor_was_named_stays() {
        assert!(Contention::before_pinning(false).pinned.is_none());
        assert_eq!(waited(b"317856 8545 2\n"), Some(8545));
        assert_eq!(waited(b""), None);
    }
}
