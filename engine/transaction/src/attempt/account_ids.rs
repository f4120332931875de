//! Keeps the ids of accounts unique in the cluster, from level 6 on.
//!
//! A chain first gets its intents, and then queries all other groups for its ids. Of two chains that
//! race for an id, at least one thus sees the other's intent or account. If each sees the other's
//! intent, the one in the higher group gives way.

use std::collections::BTreeMap;

use ledger::status::CreateAccountStatus;
use ledger::transaction::{ID_EXISTS, ID_INTENDED};

use crate::attempt::{CommitAttempt, HELD_ROUNDS_MAX, RESTARTED, Step};
use crate::mutants::{Mutant, is_planted};

const TAKEN: u32 = CreateAccountStatus::ExistsWithDifferentLedger.number();

impl CommitAttempt {
    /// Makes the chain check its ids before it is decided.
    pub(crate) fn check_ids(&mut self) {
        self.order
            .iter_mut()
            .for_each(|order| order.checks_ids = true);
        self.step = Step::Screen;
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = u128> {
        self.events.iter().map(|event| event.id.get())
    }

    /// Takes what each group has answered about [`Self::ids`]. Returns true if the chain has to repeat
    /// the query.
    pub(crate) fn ids_checked(&mut self, answers: &[&[u8]]) -> bool {
        if self.step == Step::Screen {
            self.screen(answers);
            return false;
        }
        let groups = self.groups();
        let (mut first_groups, mut rivals) = (BTreeMap::new(), Vec::new());
        let mut taken = None;
        for (place, (id, own)) in self.ids().zip(groups).enumerate() {
            let others = (0..).zip(answers).filter(|(group, _)| *group != own);
            let mut others = others.map(|(group, states)| (group, states[place]));
            let is_repeated = *first_groups.entry(id).or_insert(own) != own;
            if is_repeated || others.clone().any(|(_, state)| state == ID_EXISTS) {
                taken = Some(place);
                break;
            }
            let rival = others.find(|(_, state)| *state == ID_INTENDED);
            rivals.extend(rival.map(|(group, _)| (place, group < own)));
        }
        if is_planted(Mutant::RacingAccountUnseen) {
            rivals.clear();
        }
        self.broken = match (taken, rivals.first()) {
            (None, None) => None,
            _ if self.is_trial() => Some((0, RESTARTED)),
            (Some(place), _) => Some((place, TAKEN)),
            (None, Some(&(place, is_lower))) if self.yields_to_rival(is_lower) => {
                Some((place, RESTARTED))
            }
            (None, Some(_)) => return true,
        };
        let step = self.after_reserving();
        self.enter(step);
        false
    }

    /// Ends the chain if only another group has its first id. No attempt can then have posted it, or ever will.
    fn screen(&mut self, answers: &[&[u8]]) {
        let exists = |states: &&[u8]| states[0] == ID_EXISTS;
        let is_own = answers
            .get(self.parts[self.gate].group as usize)
            .is_some_and(exists);
        self.broken = (!is_own && answers.iter().any(exists)).then_some((0, TAKEN));
        self.step = self.broken.map_or(Step::Reserve, |_| Step::Done);
    }

    /// Counts a round in which another chain had an intent for one of the ids, and returns whether this
    /// attempt must end. Only the first open chain of a request gives way, because a later one may be
    /// competing with an earlier chain of the same request.
    fn yields_to_rival(&mut self, is_rival_lower: bool) -> bool {
        let order = self
            .order
            .as_mut()
            .expect("only chains with intents check ids");
        self.held_rounds += u32::from(order.is_first);
        let yields = order.is_first && (is_rival_lower || self.held_rounds > HELD_ROUNDS_MAX);
        order.is_blocked = !yields;
        yields
    }
}
