//! Checks that the payers' lookups and payments are strictly serializable, whichever groups they concern.
//!
//! Each lookup and each payment must take effect at one instant between its request and its answer. A
//! lookup must find all transfers of the payments before its instant, and no others. Payments between
//! regions are never looked up, and lookups stop once a cluster was restored.

use std::collections::{BTreeMap, BTreeSet};

use ledger::transfer::Transfer;

use super::Payments;
use crate::chance::Chance;
use crate::stack::bank::payment_of;
use crate::verdict::Broken;

/// A lookup chooses among this many of the latest payments.
const RECENT: usize = 24;

struct Lookup {
    sent_at: u64,
    answered_at: u64,
    /// The payments that the lookup asked for, each with whether it was found.
    payments: Vec<(usize, bool)>,
}

#[derive(Default)]
pub(super) struct Lookups {
    /// The time and the payments of each payer's latest lookup.
    open: BTreeMap<usize, (u64, Vec<usize>)>,
    answered: Vec<Lookup>,
    /// The time at which each payment was first confirmed to a payer.
    pub(super) confirmed_at: BTreeMap<usize, u64>,
}

/// A payment or a lookup, with the earliest and the latest time at which it can have taken effect.
#[derive(Clone, Default)]
struct Instant {
    earliest: u64,
    latest: u64,
    followers: Vec<usize>,
    unplaced_predecessors: usize,
}

/// Orders the payments and lookups topologically, each as early as possible. Returns the index of a
/// payment or lookup that cannot be placed, if there is any.
fn misplaced(instants: &mut [Instant]) -> Option<usize> {
    let is_free = |at: &usize| instants[*at].unplaced_predecessors == 0;
    let mut free = Vec::from_iter((0..instants.len()).filter(is_free));
    while let Some(at) = free.pop() {
        let earliest = instants[at].earliest;
        for next in std::mem::take(&mut instants[at].followers) {
            let follower = &mut instants[next];
            follower.earliest = follower.earliest.max(earliest);
            follower.unplaced_predecessors -= 1;
            free.extend((follower.unplaced_predecessors == 0).then_some(next));
        }
    }
    (instants.iter()).position(|one| one.unplaced_predecessors > 0 || one.earliest > one.latest)
}

impl Payments {
    /// Chooses recent payments within a cluster for a payer's lookup, and returns the ids of their transfers.
    pub(in crate::stack) fn look_up(
        &mut self,
        payer: usize,
        cluster: usize,
        now: u64,
        chance: &mut Chance,
    ) -> Vec<u128> {
        let is_local = |number: &usize| {
            let mut events = self.all[*number].events.iter();
            events.all(|(scope, _)| scope.cluster == cluster)
        };
        let recent = (0..self.all.len()).rev().filter(is_local).take(RECENT);
        let most = chance.pick(&[1, 2, RECENT]);
        let chosen = Vec::from_iter(recent.filter(|_| chance.permille(800)).take(most));
        let events = chosen.iter().flat_map(|number| &self.all[*number].events);
        let ids = events.map(|(_, event)| event.id.get()).collect();
        self.lookups.open.insert(payer, (now, chosen));
        ids
    }

    /// Records the answer to a payer's lookup, and checks that it contains no partial chain.
    pub(in crate::stack) fn looked_up(
        &mut self,
        payer: usize,
        found: &[Transfer],
        now: u64,
    ) -> Result<(), Broken> {
        let (sent_at, chosen) = self.lookups.open.remove(&payer).expect("it has asked");
        if !self.restored.is_empty() {
            return Ok(());
        }
        let found = BTreeSet::from_iter(found.iter().filter_map(|one| payment_of(one.id.get())));
        let mut payments = Vec::new();
        for number in chosen {
            let (payment, own) = (&self.all[number], (number, 0)..(number + 1, 0));
            let there = found.range(own).count();
            if there != 0 && there != payment.events.len() {
                return Err(payment.broken(number, "a lookup has found only a part of it"));
            }
            payments.push((number, there > 0));
        }
        self.lookups.answered.push(Lookup {
            sent_at,
            answered_at: now,
            payments,
        });
        Ok(())
    }

    /// Checks that one order of all payments and lookups explains the lookups' answers.
    pub(super) fn judge_lookups(&self) -> Result<(), Broken> {
        let of_payment = |(number, payment): (usize, &super::Payment)| Instant {
            earliest: payment.attempts.first().map_or(u64::MAX, |one| one.sent_at),
            latest: *self.lookups.confirmed_at.get(&number).unwrap_or(&u64::MAX),
            ..Instant::default()
        };
        let mut instants = Vec::from_iter(self.all.iter().enumerate().map(of_payment));
        for lookup in &self.lookups.answered {
            let own = instants.len();
            instants.push(Instant {
                earliest: lookup.sent_at,
                latest: lookup.answered_at,
                ..Instant::default()
            });
            for &(number, is_found) in &lookup.payments {
                let (first, second) = if is_found {
                    (number, own)
                } else {
                    (own, number)
                };
                instants[first].followers.push(second);
                instants[second].unplaced_predecessors += 1;
            }
        }
        let Some(at) = misplaced(&mut instants) else {
            return Ok(());
        };
        let number = match at.checked_sub(self.all.len()) {
            Some(lookup) => self.lookups.answered[lookup].payments[0].0,
            None => at,
        };
        Err(self.all[number].broken(number, "no order of the payments explains the lookups"))
    }
}

#[test]
fn a_cycle_and_an_order_against_the_clock_have_no_place() {
    let check = |bounds: [(u64, u64); 3], edges: &[(usize, usize)]| {
        let mut instants = bounds.map(|(earliest, latest)| Instant {
            earliest,
            latest,
            ..Instant::default()
        });
        for &(first, second) in edges {
            instants[first].followers.push(second);
            instants[second].unplaced_predecessors += 1;
        }
        misplaced(&mut instants)
    };
    let (chain, cycle) = ([(0, 1), (1, 2)], [(0, 1), (1, 2), (2, 1)]);
    assert_eq!(check([(5, 6), (0, 9), (1, 5)], &chain), None);
    assert_eq!(check([(5, 6), (0, 9), (1, 4)], &chain), Some(2));
    assert_eq!(check([(0, 9); 3], &cycle), Some(1));
}
