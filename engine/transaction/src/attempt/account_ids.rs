//! Keeps the ids of accounts unique in the cluster.
//!
//! A chain first reserves its accounts as intents (prepared parts of the two-phase commit), and then
//! queries all other groups for its ids. Of two chains that race for an id, at least one thus sees the
//! other's intent or account. If each sees the other's intent, the chain in the higher-numbered group
//! gives way.

use std::collections::BTreeMap;

use ledger::status::CreateAccountStatus;
use ledger::transaction::{ID_EXISTS, ID_INTENDED};

use crate::attempt::{CommitAttempt, CommitStep, HELD_ROUNDS_MAX, RESTARTED};
use crate::mutants::{Mutant, is_planted};

const TAKEN: u32 = CreateAccountStatus::ExistsWithDifferentLedger.number();

impl CommitAttempt {
    /// Makes the chain check its ids before it is decided.
    pub(crate) fn check_ids(&mut self) {
        self.intents.checks_ids = true;
        self.step = CommitStep::Screen;
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = u128> {
        self.events.iter().map(|event| event.id.get())
    }

    /// Takes what each group has answered about [`Self::ids`]. Returns true if the chain has to repeat
    /// the query.
    pub(crate) fn ids_checked(&mut self, answers: &[&[u8]]) -> bool {
        if self.step == CommitStep::Screen {
            self.screen(answers);
            return false;
        }
        let groups = self.groups();
        let (mut first_groups, mut rivals) = (BTreeMap::new(), Vec::new());
        let mut taken = None;
        for (position, (id, own)) in self.ids().zip(groups).enumerate() {
            let others = (0..).zip(answers).filter(|(group, _)| *group != own);
            let mut others = others.map(|(group, states)| (group, states[position]));
            let is_repeated = *first_groups.entry(id).or_insert(own) != own;
            if is_repeated || others.clone().any(|(_, state)| state == ID_EXISTS) {
                taken = Some(position);
                break;
            }
            let rival = others.find(|(_, state)| *state == ID_INTENDED);
            rivals.extend(rival.map(|(group, _)| (position, group < own)));
        }
        if is_planted(Mutant::RacingAccountUnseen) {
            rivals.clear();
        }
        self.abort_reason = match (taken, rivals.first()) {
            (None, None) => None,
            _ if self.intents.is_combined => Some((0, RESTARTED)),
            (Some(position), _) => Some((position, TAKEN)),
            (None, Some(&(position, is_lower))) if self.yields_to_rival(is_lower) => {
                Some((position, RESTARTED))
            }
            (None, Some(_)) => return true,
        };
        let step = self.after_reserving();
        self.enter(step);
        false
    }

    /// Fails the chain at once if its first account id exists in another group, but not in its own.
    /// No attempt can then have posted the chain, or ever will.
    fn screen(&mut self, answers: &[&[u8]]) {
        let exists = |states: &&[u8]| states[0] == ID_EXISTS;
        let is_own = answers
            .get(self.parts[self.home_part].group as usize)
            .is_some_and(exists);
        self.abort_reason =
            (!is_own && !self.is_outdated() && answers.iter().any(exists)).then_some((0, TAKEN));
        self.step = self
            .abort_reason
            .map_or(CommitStep::Reserve, |_| CommitStep::Done);
    }

    /// Counts a round in which another chain had an intent for one of the ids, and returns whether this
    /// attempt must end. Only the first open chain of a request gives way, because a later one may be
    /// competing with an earlier chain of the same request.
    fn yields_to_rival(&mut self, is_rival_lower: bool) -> bool {
        let intents = &mut self.intents;
        self.held_rounds += u32::from(intents.is_first);
        let yields = intents.is_first && (is_rival_lower || self.held_rounds > HELD_ROUNDS_MAX);
        intents.is_blocked = !yields;
        yields
    }
}
