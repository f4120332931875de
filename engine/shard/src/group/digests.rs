//! A replica's recent digests (hashes of its state), and those of the other replicas at the same
//! log indexes.
//!
//! Replicas can compare their states only at equal indexes, and no log entry says at which indexes to do so. So a
//! replica takes a *sample* after each entry whose timestamp is the first in a new fixed-length period, after receipts
//! (which have no timestamp), and once more when its group has become idle. All replicas thus take the same samples.

use std::collections::VecDeque;

use machine::ids::{EntryId, Index, NodeId, Time};
use raft::membership::Membership;

/// The base-2 logarithm of the sampling period in nanoseconds. The period is about two seconds.
const PERIOD_BITS: u32 = 31;
/// The pause between two samples is at least this many times the time needed to compute one sample.
const PAUSE_FACTOR: u64 = 100;
/// The time that is assumed between two receipts, as a power of two of nanoseconds. That is about an eighth of a second.
const RECEIPT_BITS: u32 = 27;
/// The number of samples that are kept for replicas that lag.
const SAMPLES_MAX: usize = 8;

/// The digest of a replica's state after one entry.
#[derive(Debug)]
pub(crate) struct Sample {
    pub(crate) after: EntryId,
    pub(crate) digest: u128,
    /// The digests of the other replicas after the same entry.
    others: Vec<(NodeId, u128)>,
}

impl Sample {
    pub(crate) fn is_answered_by(&self, node: NodeId) -> bool {
        self.others.iter().any(|(other, _)| *other == node)
    }
}

/// The result of the latest comparison of digests that was conclusive.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// No difference is known, or a majority of the voters has this replica's digest.
    #[default]
    Agreed,
    /// Since this time, the named node's digest has differed from this replica's. It is not known which of the two, if
    /// either, has a majority.
    Disputed(NodeId, Time),
    /// Since this time, a majority of the voters has been known to agree on a digest that differs from this replica's.
    Outvoted(Time),
}

/// The samples of one replica.
#[derive(Debug, Default)]
pub(crate) struct Digests {
    samples: VecDeque<Sample>,
    /// The timestamp of the last applied entry that had a timestamp.
    entry_time: u64,
    /// The minimum time between two samples in nanoseconds. It keeps an expensive digest from
    /// slowing its core.
    pause_ns: u64,
    sampled_at: Time,
    /// The applied index at the last round of comparisons.
    pub(crate) seen: Index,
    pub(crate) verdict: Verdict,
    /// True while the replica suspects that its own state is corrupt. Its samples then match no other replica's, so the
    /// replica is rebuilt if, and only if, the other replicas form a majority that agrees.
    pub(crate) is_doubtful: bool,
}

impl Digests {
    /// Returns a copy without the samples, for a replica that discards its state.
    pub(crate) fn emptied(&self) -> Self {
        let verdict = match self.verdict {
            Verdict::Outvoted(_) => self.verdict,
            _ => Verdict::Agreed,
        };
        Self {
            verdict,
            ..Self::default()
        }
    }

    /// Records the time of an applied entry, and returns whether a sample is due after it.
    #[inline]
    pub(crate) fn applies(&mut self, time: u64) -> bool {
        // Periods are powers of two, so replicas with different periods still take some samples at the
        // same entries.
        let bits = PERIOD_BITS.max(self.pause_ns.max(1).ilog2());
        time != 0 && (std::mem::replace(&mut self.entry_time, time) ^ time) >> bits != 0
    }

    /// Returns whether a sample is due after the receipt at this index. If a group has only receipts, its replicas can
    /// find it idle at different indexes for ever, and no snapshot would be confirmed for the backup.
    pub(crate) fn is_due_after_receipt(&self, index: Index) -> bool {
        (index.0).is_multiple_of((self.pause_ns >> RECEIPT_BITS).next_power_of_two())
    }

    /// Returns whether an idle replica may take another sample.
    pub(crate) fn has_paused(&self, now: Time) -> bool {
        now.since(self.sampled_at) >= self.pause_ns
    }

    /// Records a digest whose computation `began` and `ended` at these times.
    pub(crate) fn sample(&mut self, after: EntryId, digest: u128, began: Time, ended: Time) {
        (self.sampled_at, self.pause_ns) = (ended, ended.since(began).saturating_mul(PAUSE_FACTOR));
        // A state that changes without an entry is damaged, and must be compared again.
        (self.samples).pop_back_if(|last| last.after == after && last.digest != digest);
        if self.newest().is_none_or(|last| last.after != after) {
            if self.samples.len() == SAMPLES_MAX {
                self.samples.pop_front();
            }
            self.samples.push_back(Sample {
                after,
                digest,
                others: Vec::new(),
            });
        }
    }

    pub(crate) fn newest(&self) -> Option<&Sample> {
        self.samples.back()
    }

    /// Returns whether a majority of the voters confirms a snapshot of this replica.
    ///
    /// A voter confirms it by matching the snapshot's digest at the snapshot's entry, or this replica's digest at a
    /// later entry. The voters for which `is_exempt` is true count without a comparison.
    pub(crate) fn confirm(
        &self,
        snapshot: &Compared,
        membership: &Membership,
        is_exempt: impl Fn(NodeId) -> bool,
    ) -> bool {
        let covers = |sample: &Sample| {
            sample.after.index > snapshot.after.index
                || (sample.after, sample.digest) == (snapshot.after, snapshot.digest)
        };
        let agrees = |node, sample: &Sample| {
            covers(sample) && sample.others.contains(&(node, sample.digest))
        };
        membership
            .is_majority(|node| is_exempt(node) || self.samples.iter().any(|it| agrees(node, it)))
    }

    /// Records the digest that the node `from` had after an entry, and updates the verdict on this
    /// replica's state. Returns this replica's digest at that entry, if it has a sample there.
    pub(crate) fn compare(
        &mut self,
        from: NodeId,
        theirs: &Compared,
        own: NodeId,
        membership: &Membership,
        now: Time,
    ) -> Option<u128> {
        let sample = (self.samples.iter_mut()).find(|sample| sample.after == theirs.after)?;
        sample.others.retain(|(node, _)| *node != from);
        sample.others.push((from, theirs.digest));
        let has_majority = |digest: u128| {
            membership.is_majority(|node| match node == own {
                true => sample.digest == digest,
                false => sample.others.contains(&(node, digest)),
            })
        };
        self.verdict = match self.verdict {
            Verdict::Outvoted(_) => self.verdict,
            _ if has_majority(sample.digest) => Verdict::Agreed,
            _ if has_majority(theirs.digest) => Verdict::Outvoted(now),
            Verdict::Agreed if theirs.digest != sample.digest => Verdict::Disputed(from, now),
            Verdict::Disputed(node, _) if node == from && theirs.digest == sample.digest => {
                Verdict::Agreed
            }
            unchanged => unchanged,
        };
        Some(sample.digest)
    }
}

/// A digest that a peer or a snapshot reports.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Compared {
    pub(crate) after: EntryId,
    pub(crate) digest: u128,
}

#[test]
fn a_slow_digest_is_sampled_less_often_at_entries_that_a_fast_one_samples_too() {
    let sampled = |cost_ns| {
        let mut digests = Digests::default();
        digests.sample(EntryId::default(), 0, Time(0), Time(cost_ns));
        Vec::from_iter((1..1_000).filter(|second| digests.applies(second * 1_000_000_000)))
    };
    let (fast, slow) = (sampled(1_000), sampled(1_000_000_000));
    assert_eq!((fast.len(), slow.len()), (465, 14));
    assert!(slow.iter().all(|second| fast.contains(second)));
}

#[test]
fn a_fast_digest_is_sampled_after_every_receipt_and_a_slow_one_after_some() {
    let sampled = |cost_ns| {
        let mut digests = Digests::default();
        digests.sample(EntryId::default(), 0, Time(0), Time(cost_ns));
        Vec::from_iter((1..=20).filter(|index| digests.is_due_after_receipt(Index(*index))))
    };
    assert_eq!(sampled(1_000), Vec::from_iter(1..=20));
    assert_eq!(sampled(10_000_000), [8, 16]);
}
