//! Finds a consistent cut without stopping any write. A *cut* is a snapshot of all groups that contains each chain
//! either completely or not at all.
//!
//! The cut has every row up to one time. If any group has posted its part of a chain by that time, the cut also has the
//! rest of that chain. A restore uses the same definition. A post is later than all intents of its chain, so the cut
//! has no effect without its cause.
//!
//! 1. The cut's time is that of the latest row in any group, so the cut has every write that was acknowledged before
//!    the search.
//! 2. Each group lists its *candidates*, the transactions that are open or were posted after that time.
//! 3. A group whose time is behind could still add earlier rows. It is asked to *close its time*, that is, to assign
//!    only later timestamps, and step 2 repeats. There is then only one cut for each time, so a later cut always
//!    contains an earlier cut.
//! 4. Each group says when it has posted the candidates. For a chain that belongs to the cut, this step repeats until
//!    every group has posted the chain.
//!
//! A search that cannot write skips step 3, and repeats step 2 until no group has added a row.

use ledger::cut::{self, CANDIDATES_MAX, GroupCut, Span};
use ledger::instruction::operation::{CLOSE_TIME, GET_CUT};
use ledger::limits::EVENTS_MAX;
use zerocopy::FromBytes;
use zerocopy::little_endian::U128;

use crate::mutants::{Mutant, is_planted};
use crate::{Ask, Garbled};

/// The pause before the second repetition of a step. The pause doubles with each further repetition.
const PAUSE_NS: u64 = 100_000;
const PAUSE_NS_MAX: u64 = 100_000_000;

#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Step {
    #[default]
    Time,
    Candidates,
    /// These groups are asked to assign only timestamps after the cut from now on.
    Close(Vec<u64>),
    Parts,
}

/// What a search does if some groups' clocks are still before the time of the cut.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
enum Method {
    /// The search only waits for those groups.
    #[default]
    Reading,
    /// The search advances those groups' clocks. The list has the groups whose rows the reader needs.
    Closing(Vec<u64>),
    /// The groups are copies that never change, so the search moves the cut back to before their unfinished chains.
    Retreating,
}

/// The search for one cut. `CutSearch::default()` finds the present cut by reads alone.
#[derive(Debug, Default)]
pub struct CutSearch {
    step: Step,
    method: Method,
    time: u64,
    groups: Vec<GroupCut>,
    /// The transactions near the cut that are not yet known to be outside it, or to be committed in all groups.
    candidates: Vec<u128>,
    repetitions: u32,
}

impl CutSearch {
    /// Begins the search for the present cut. `needed` lists the groups whose rows the reader needs. No later write
    /// changes those groups' rows in the cut.
    #[must_use]
    pub fn closing(needed: Vec<u64>) -> Self {
        match is_planted(Mutant::CutNotClosed) {
            true => Self::default(),
            false => Self {
                method: Method::Closing(needed),
                ..Self::default()
            },
        }
    }

    /// Begins the search for the cut at `time`. The caller must ensure that no group can add an earlier row any more.
    #[must_use]
    pub fn at(time: u64) -> Self {
        Self {
            step: Step::Candidates,
            time: time.max(1),
            ..Self::default()
        }
    }

    /// Begins the search for the latest cut in which read-only copies of the groups contain every chain completely.
    /// Each copy has all its rows up to `time`.
    #[must_use]
    pub fn in_copies(time: u64) -> Self {
        Self {
            method: Method::Retreating,
            ..Self::at(time)
        }
    }

    /// Makes the search go on by reads alone.
    pub fn stop_closing(&mut self) {
        if matches!(self.method, Method::Closing(_)) {
            self.method = Method::Reading;
        }
    }

    /// Returns this round's requests in a cluster with this many groups.
    #[must_use]
    pub fn asks(&self, groups: u64) -> Vec<Ask> {
        let (operation, body) = match &self.step {
            Step::Time => (GET_CUT, cut::candidates(0)),
            Step::Candidates => (GET_CUT, cut::candidates(self.time)),
            Step::Close(_) => (CLOSE_TIME, self.time.to_le_bytes().to_vec()),
            Step::Parts => (GET_CUT, cut::parts(&self.candidates[..self.asked()])),
        };
        let ask = |group| Ask {
            group,
            operation,
            body: body.clone(),
        };
        match &self.step {
            Step::Close(behind) => behind.iter().copied().map(ask).collect(),
            _ => (0..groups).map(ask).collect(),
        }
    }

    fn asked(&self) -> usize {
        self.candidates.len().min(EVENTS_MAX)
    }

    /// Returns the nanoseconds for which this round's requests should wait.
    #[must_use]
    pub fn pause_ns(&self) -> u64 {
        match self.repetitions {
            0 | 1 => 0,
            more => PAUSE_NS_MAX.min(PAUSE_NS << (more - 2).min(16)),
        }
    }

    /// Takes the answers to [`Self::asks`], in the same order. Returns the cut once it is known. Pass an empty answer
    /// for a group that cannot close its time, as with a full disk. The search then goes on by reads alone.
    ///
    /// # Errors
    /// Fails if an answer does not match its request, or if copies have too many transactions after the cut.
    pub fn answered<B: AsRef<[u8]>>(
        &mut self,
        answers: &[B],
    ) -> Result<Option<Vec<GroupCut>>, Garbled> {
        let mut answers = answers.iter().map(AsRef::as_ref);
        match self.step {
            Step::Time | Step::Candidates => {
                let lists = answers.map(|one| <[U128]>::ref_from_bytes(one).ok()?.split_first());
                self.listed(&lists.collect::<Option<Vec<_>>>().ok_or(Garbled)?)?;
            }
            Step::Close(_) => {
                if answers.any(<[u8]>::is_empty) {
                    self.stop_closing();
                }
                self.step = Step::Candidates;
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

    /// Handles each group's last timestamp and list of transactions near the cut. In the first step, the list holds the
    /// time of the group's last row instead.
    fn listed(&mut self, lists: &[(&U128, &[U128])]) -> Result<(), Garbled> {
        let ends = lists.iter().map(|(time, _)| GroupCut {
            time: time.get() as u64,
            late: Vec::new(),
        });
        let before = std::mem::replace(&mut self.groups, ends.collect());
        let is_closing = matches!(self.method, Method::Closing(_));
        if self.step == Step::Time {
            // Use the time of the last row and not the group's last timestamp, which each search advances. In an idle
            // cluster, every read would otherwise cause another write.
            let times = lists.iter().map(|&(last, of_row)| match is_closing {
                true => of_row.first().unwrap_or(last).get() as u64,
                false => last.get() as u64,
            });
            (self.step, self.time) = (Step::Candidates, times.fold(1, u64::max));
            return Ok(());
        }
        if lists.iter().any(|(_, own)| own.len() >= CANDIDATES_MAX) {
            (self.step, self.repetitions) = (Step::Time, self.repetitions + 1);
            return (self.method != Method::Retreating)
                .then_some(())
                .ok_or(Garbled);
        }
        let behind = self.behind(lists);
        if behind.is_empty() || !is_closing && self.groups == before {
            let all = lists.iter().flat_map(|(_, numbers)| *numbers);
            self.candidates = all.map(|number| number.get()).collect();
            self.candidates.sort_unstable();
            self.candidates.dedup();
            (self.step, self.repetitions) = (Step::Parts, 0);
        } else {
            self.repetitions += 1;
            if is_closing {
                self.step = Step::Close(behind);
            }
        }
        Ok(())
    }

    /// Returns the groups that could still change the part of the cut that the reader needs.
    ///
    /// A group whose rows the reader does not need matters only if it could still commit a transaction that involves a
    /// needed group.
    fn behind(&self, lists: &[(&U128, &[U128])]) -> Vec<u64> {
        let is_settled = |group: &u64| {
            let list = lists.get(*group as usize);
            list.is_some_and(|(_, candidates)| candidates.is_empty())
        };
        let mut groups = match &self.method {
            Method::Closing(needed) if needed.iter().all(is_settled) => needed.clone(),
            _ => Vec::from_iter(0..self.groups.len() as u64),
        };
        groups.retain(|group| self.groups[*group as usize].time < self.time);
        groups
    }

    /// Handles each group's answer about the timestamps at which it has committed the listed transactions.
    fn located(&mut self, spans: &[&[Span]]) {
        let (mut open, mut first_of_open) = (Vec::new(), self.time);
        let asked = self.asked();
        for (at, number) in self.candidates.drain(..asked).enumerate() {
            let parts = || spans.iter().map(|all| all[at]);
            let is_early =
                |(span, group): (Span, &GroupCut)| (1..=group.time).contains(&span.first.get());
            if !parts().zip(&self.groups).any(is_early) {
                continue;
            }
            if parts().any(|span| span == Span::OPEN) {
                let posts = parts()
                    .map(|span| span.first.get())
                    .filter(|first| *first > 0);
                first_of_open = posts.fold(first_of_open, u64::min);
                open.push(number);
                continue;
            }
            for (span, group) in parts().zip(&mut self.groups) {
                group.late.extend((span.last > group.time).then_some(span));
            }
        }
        if self.method == Method::Retreating && !open.is_empty() {
            *self = Self::in_copies(first_of_open - 1);
            return;
        }
        self.repetitions += u32::from(!open.is_empty());
        self.candidates.append(&mut open);
    }
}
