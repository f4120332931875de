//! Finds a consistent cut through all groups of a cluster, without a write and without stopping one.
//!
//! The cut is that of a restore: every row up to one time, and the rest of each chain that some group has posted by
//! then. A post is later than all intents of its chain, so the cut has no effect without its cause.
//!
//! 1. The time is the latest of the groups' last timestamps, so the cut has all that was acknowledged before.
//! 2. Each group lists its *candidates*, the transactions that are open or were posted after that time. A group whose
//!    clock is behind could still add earlier rows, so this step repeats until no group has.
//! 3. Each group says when it has posted the candidates. This step repeats for a chain of the cut until every group
//!    has posted it.

use ledger::cut::{self, CANDIDATES_MAX, GroupCut, Span};
use ledger::limits::EVENTS_MAX;
use zerocopy::FromBytes;
use zerocopy::little_endian::U128;

use crate::Garbled;

/// The pause before the second repetition of a step. It doubles with each further one.
const PAUSE_NS: u64 = 100_000;
const PAUSE_NS_MAX: u64 = 100_000_000;

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
enum Step {
    #[default]
    Time,
    Candidates,
    Parts,
}

/// The search for one cut. Its caller sends each round's request to all groups as `get_cut`.
#[derive(Debug, Default)]
pub struct CutSearch {
    step: Step,
    time: u64,
    groups: Vec<GroupCut>,
    /// The candidates that are not known to be outside the cut or posted everywhere.
    candidates: Vec<u128>,
    repetitions: u32,
}

impl CutSearch {
    /// Returns the body of this round's request.
    #[must_use]
    pub fn request(&self) -> Vec<u8> {
        match self.step {
            Step::Time => cut::candidates(0),
            Step::Candidates => cut::candidates(self.time),
            Step::Parts => cut::parts(&self.candidates[..self.asked()]),
        }
    }

    fn asked(&self) -> usize {
        self.candidates.len().min(EVENTS_MAX)
    }

    /// Returns the nanoseconds for which this round's request should wait.
    #[must_use]
    pub fn pause_ns(&self) -> u64 {
        match self.repetitions {
            0 | 1 => 0,
            more => PAUSE_NS_MAX.min(PAUSE_NS << (more - 2).min(16)),
        }
    }

    /// Takes the answers of all groups, in the order of their numbers. Returns the cut once it is known.
    ///
    /// # Errors
    /// Fails if an answer does not match the request.
    pub fn answered<B: AsRef<[u8]>>(
        &mut self,
        answers: &[B],
    ) -> Result<Option<Vec<GroupCut>>, Garbled> {
        let answers = answers.iter().map(AsRef::as_ref);
        match self.step {
            Step::Time | Step::Candidates => {
                let lists = answers.map(|one| <[U128]>::ref_from_bytes(one).ok()?.split_first());
                self.listed(&lists.collect::<Option<Vec<_>>>().ok_or(Garbled)?);
            }
            Step::Parts => {
                let spans = |one| <[Span]>::ref_from_bytes_with_elems(one, self.asked()).ok();
                let spans = answers.map(spans).collect::<Option<Vec<_>>>();
                self.located(&spans.ok_or(Garbled)?);
            }
        }
        if self.step != Step::Parts || !self.candidates.is_empty() {
            return Ok(None);
        }
        for group in &mut self.groups {
            group.late.sort_unstable_by_key(|span| span.first);
        }
        Ok(Some(std::mem::take(&mut self.groups)))
    }

    /// Takes each group's time and candidates.
    fn listed(&mut self, lists: &[(&U128, &[U128])]) {
        let ends = lists.iter().map(|(time, _)| GroupCut {
            time: time.get() as u64,
            late: Vec::new(),
        });
        let before = std::mem::replace(&mut self.groups, ends.collect());
        if self.step == Step::Time {
            let latest = self.groups.iter().map(|group| group.time).max();
            (self.step, self.time) = (Step::Candidates, latest.unwrap_or(0).max(1));
        } else if lists.iter().any(|(_, own)| own.len() >= CANDIDATES_MAX) {
            (self.step, self.repetitions) = (Step::Time, self.repetitions + 1);
        } else if self.groups == before || self.groups.iter().all(|one| one.time >= self.time) {
            let all = lists.iter().flat_map(|(_, numbers)| *numbers);
            self.candidates = all.map(|number| number.get()).collect();
            self.candidates.sort_unstable();
            self.candidates.dedup();
            (self.step, self.repetitions) = (Step::Parts, 0);
        } else {
            self.repetitions += 1;
        }
    }

    /// Takes each group's spans of the candidates that were asked for.
    fn located(&mut self, spans: &[&[Span]]) {
        let mut open = Vec::new();
        let asked = self.asked();
        for (at, number) in self.candidates.drain(..asked).enumerate() {
            let parts = || spans.iter().map(|all| all[at]);
            let is_early =
                |(span, group): (Span, &GroupCut)| (1..=group.time).contains(&span.first.get());
            if !parts().zip(&self.groups).any(is_early) {
                continue;
            }
            if parts().any(|span| span == Span::OPEN) {
                open.push(number);
                continue;
            }
            for (span, group) in parts().zip(&mut self.groups) {
                group.late.extend((span.last > group.time).then_some(span));
            }
        }
        self.repetitions += u32::from(!open.is_empty());
        self.candidates.append(&mut open);
    }
}
