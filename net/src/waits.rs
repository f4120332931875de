//! The number of application calls that are batched into a request, and how long each call had waited before the
//! request was sent.
//!
//! The ledger client, which the HTTP API also uses, batches its queued calls into one request. Without the calls'
//! waiting times, a core would count a stall as one slow request, however many calls the stall has delayed. The waits
//! follow the head of a REQUEST frame and the caller's name, in runs of calls that arrived at about the same time:
//!
//! ```text
//! bytes  field
//!     1  0, which no name contains
//!     2  u16 the calls of the first run
//!     4  u32 the microseconds for which the oldest of them had waited
//!    6n  further runs
//! ```
//!
//! - The waits are only measured. No result depends on them, and any bytes can be read as waits.
//! - A request without waits is one call that was sent at once.

use bytes::Bytes;

use crate::request::REQUEST_HEAD_BYTES;

/// A wait below this many nanoseconds is not sent, and calls that arrived this close together share a run.
const RESOLUTION_NS: u64 = 50_000;
/// Calls also share a run if their waits differ by less than `longest wait / PARTS`.
const PARTS: u64 = 64;
/// The maximum number of runs that one request carries.
const RUNS_MAX: usize = 2 * PARTS as usize;
const RUN_BYTES: usize = 6;

/// A run: application calls that were queued at about the same time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Run {
    /// The number of calls.
    pub calls: u16,
    /// The nanoseconds for which the oldest call of the run had waited.
    pub waited_ns: u64,
}

/// The number of application calls that are batched into a request, and how long they had waited when the request was
/// created.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Waits(Vec<Run>);

impl Waits {
    /// The run that stands for a request which carries no waiting times: one call, sent at once.
    const AT_ONCE: Run = Run {
        calls: 1,
        waited_ns: 0,
    };

    /// Groups calls into runs by their waiting times in nanoseconds. The oldest call usually comes first.
    pub fn of(waits: impl IntoIterator<Item = u64>) -> Self {
        let mut waits = waits.into_iter().peekable();
        let first = waits.next().unwrap_or(0);
        if first < RESOLUTION_NS && waits.peek().is_none() {
            return Self::default();
        }
        let (mut runs, near) = (Vec::<Run>::new(), RESOLUTION_NS.max(first / PARTS));
        for waited_ns in [first].into_iter().chain(waits) {
            let is_full = runs.len() == RUNS_MAX;
            match runs.last_mut() {
                Some(run) if is_full || run.waited_ns.abs_diff(waited_ns) < near => {
                    run.calls = run.calls.saturating_add(1);
                    run.waited_ns = run.waited_ns.max(waited_ns);
                }
                _ => runs.push(Run {
                    calls: 1,
                    waited_ns,
                }),
            }
        }
        Self(runs)
    }

    /// Returns whether the request is one call that was sent at once.
    #[must_use]
    pub fn is_none(&self) -> bool {
        self.0.is_empty()
    }

    /// Returns the runs, of which there is at least one.
    #[must_use]
    pub fn runs(&self) -> &[Run] {
        match self.is_none() {
            true => &[Self::AT_ONCE],
            false => &self.0,
        }
    }

    /// Returns the number of all calls.
    #[must_use]
    pub fn calls(&self) -> u64 {
        self.runs().iter().map(|run| u64::from(run.calls)).sum()
    }

    /// Encodes the waits after the request's head and the caller's name. `queued_ns` is the additional time that the
    /// request has waited since its creation.
    pub fn encode(&self, queued_ns: u64, head: &mut Vec<u8>) {
        if self.is_none() && queued_ns < RESOLUTION_NS {
            return;
        }
        head.push(0);
        for run in self.runs() {
            let micros = run.waited_ns.saturating_add(queued_ns) / 1_000;
            head.extend(run.calls.to_le_bytes());
            head.extend(u32::try_from(micros).unwrap_or(u32::MAX).to_le_bytes());
        }
    }

    /// Removes the waits from the head of a REQUEST frame, and returns them. Calls beyond `calls_max` are left out, so
    /// that no client can report more calls than its request can hold.
    #[inline]
    pub fn take(head: &mut Bytes, mut calls_max: u16) -> Self {
        let rest = head.get(REQUEST_HEAD_BYTES..).unwrap_or_default();
        let Some(name_bytes) = rest.iter().position(|byte| *byte == 0) else {
            return Self::default();
        };
        let encoded = rest[name_bytes + 1..].as_chunks::<RUN_BYTES>().0;
        let runs = encoded.iter().take(RUNS_MAX).filter_map(|run| {
            let [low, high, micros @ ..] = *run;
            let calls = u16::from_le_bytes([low, high]).min(calls_max);
            calls_max -= calls;
            let waited_ns = 1_000 * u64::from(u32::from_le_bytes(micros));
            (calls > 0).then_some(Run { calls, waited_ns })
        });
        let waits = Self(runs.collect());
        head.truncate(REQUEST_HEAD_BYTES + name_bytes);
        waits
    }
}

/// Checks that arbitrary bytes after a request's head decode to bounded waits, and that those waits survive a round
/// trip.
///
/// # Panics
/// Panics if the check fails.
#[cfg(any(test, feature = "testing"))]
pub fn check(tail: &[u8]) {
    let mut head = Bytes::from([&[1; REQUEST_HEAD_BYTES], tail].concat());
    let waits = Waits::take(&mut head, 500);
    assert!((1..=500).contains(&waits.calls()) && !head.contains(&0));
    let mut again = head.to_vec();
    waits.encode(0, &mut again);
    assert_eq!(Waits::take(&mut again.into(), 500), waits);
}

#[cfg(test)]
mod tests {
    use foundation::split_mix::SplitMix64;

    use super::*;

    const MILLISECOND: u64 = 1_000_000;

    #[test]
    fn the_waits_of_joined_calls_arrive_behind_the_name() {
        let named = [&[0; REQUEST_HEAD_BYTES][..], b"client/cards"].concat();
        let mut head = named.clone();
        Waits::of([30, 30, 20, 10].map(|one| one * MILLISECOND)).encode(MILLISECOND, &mut head);
        let mut head = Bytes::from(head);
        let waits = Waits::take(&mut head, u16::MAX);
        let runs = waits.runs().iter();
        let runs = Vec::from_iter(runs.map(|run| (run.calls, run.waited_ns / MILLISECOND)));
        assert_eq!(
            (runs, &head[..]),
            (vec![(2, 31), (1, 21), (1, 11)], &named[..])
        );
    }

    #[test]
    fn one_call_that_is_sent_at_once_adds_no_byte() {
        let mut head = Vec::new();
        Waits::of([RESOLUTION_NS - 1]).encode(0, &mut head);
        assert!(head.is_empty());
    }

    #[test]
    fn many_calls_take_few_runs_and_none_seems_to_have_waited_less() {
        let all = Vec::from_iter((0..8_000).rev().map(|nth| nth * MILLISECOND));
        let waits = Waits::of(all.iter().copied());
        assert!(waits.runs().len() <= PARTS as usize + 1 && waits.calls() == 8_000);
        let each = |run: &Run| std::iter::repeat_n(run.waited_ns, run.calls.into());
        for (told, waited) in waits.runs().iter().flat_map(each).zip(&all) {
            assert!((*waited..=waited + all[0] / PARTS).contains(&told));
        }
    }

    #[test]
    fn any_bytes_yield_bounded_waits() {
        let mut random = SplitMix64::new(7);
        for _ in 0..2_000 {
            let length = random.below(900);
            check(&Vec::from_iter((0..length).map(|_| {
                random.next_u64() as u8 & [0, 3, 255][random.below(3) as usize]
            })));
        }
    }
}
