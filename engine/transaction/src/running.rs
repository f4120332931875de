//! One attempt of a chain in progress: the groups' answers, and the next requests.
//!
//! This is the coordinator of a two-phase commit. Several coordinators may run the same attempt at
//! once, so each of them takes the outcome from a record and never from its own intention.
//!
//! ```text
//! Reserve --> ReserveAbroad --> Gate --> Decide --> Follow --> Done
//! ```
//!
//! The *gate* is the chain's first group in the client's region. A chain with retries (level 5)
//! passes the step `Gate` if another cluster decides, or if it is given up before the gate has
//! reserved. Such a chain starts another attempt if, and only if, the gate's record says
//! [`RESTARTED`], so all coordinators of a request agree on whether it has ended.

mod questions;

use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transaction::{Answer, HELD, State};
use ledger::transfer::Transfer;

pub(crate) use self::questions::Question;
use crate::carrier::Across;
use crate::mutants::{Mutant, is_planted};
use crate::part::Part;
use crate::{Garbled, address, numbers};

/// How often a group may be busy before the chain fails: some seconds, by the pauses between.
const BUSY_MAX: u32 = 2_000;
/// The same for a group of another region, where each attempt costs a round trip.
const BUSY_ABROAD_MAX: u32 = 20;
/// Rounds, about a third of a second, for which an attempt keeps its reservations while it waits for
/// held ids. It must let go long before resolvers take it for abandoned.
const HELD_ROUNDS_MAX: u32 = 8;
/// Attempts of one chain. Another region that keeps its ids held could make it start again for ever.
const ATTEMPTS_MAX: u32 = 64;
/// The status of a chain that is cancelled although no event broke it.
pub(crate) const GIVEN_UP: u32 = CreateTransferStatus::PendingTransferExpired.number();
/// The status of an attempt that is cancelled in favour of the next one. No client sees it.
pub(crate) const RESTARTED: u32 = 1103;

/// The step of a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Every group reserves its own events; in a chain over several regions first those of the client's region.
    Reserve,
    /// Groups of other regions reserve theirs.
    ReserveAbroad,
    /// The gate delegates the transaction to its decider, or withdraws it.
    Gate,
    /// One group decides.
    Decide,
    /// The others follow; groups of other regions are notified without waiting for them.
    Follow,
    Done,
}

/// How long the next requests should wait.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Wait {
    No,
    /// A table is full; the number of such rounds is limited.
    Briefly,
    /// The chain waits for another process, which may take long.
    Patiently,
}

/// The reason why a chain did not happen: the event that broke it, and its status.
type Reason = (usize, u32);

/// The state that a chain with retries takes from one attempt to the next.
struct Retries {
    fingerprint: u64,
    attempts: u32,
    /// No request of this attempt has been sent yet, so its decider can still be chosen.
    is_new: bool,
    /// The part whose ids were held in the last attempt. It is reserved before all others, so that
    /// the chain holds nothing while it waits.
    contended: Option<usize>,
}

/// A chain in progress.
pub(crate) struct Running {
    number: u128,
    events: Vec<Transfer>,
    across: Option<Across>,
    parts: Vec<Part>,
    /// The first part in the client's region.
    gate: usize,
    /// The part that decides.
    decider: usize,
    /// The groups have recorded another decider than this coordinator has chosen.
    is_redirected: bool,
    /// The decider did not answer when it was asked to decide.
    is_decider_silent: bool,
    step: Step,
    /// `None` as long as no group refuses.
    broken: Option<Reason>,
    busy: u32,
    held_rounds: u32,
    retries: Option<Retries>,
}

impl Running {
    /// A chain; `groups` has the group of each event.
    pub(crate) fn new(
        number: u128,
        events: Vec<Transfer>,
        groups: &[u64],
        across: Option<Across>,
    ) -> Self {
        let mut parts: Vec<Part> = Vec::new();
        for (place, &group) in groups.iter().enumerate() {
            match parts.iter_mut().find(|part| part.group == group) {
                Some(part) => part.places.push(place),
                None => parts.push(Part::new(group, vec![place], across)),
            }
        }
        let gate = parts.iter().position(|part| !part.is_abroad);
        let gate = gate.expect("a chain has an event at home");
        let mut running = Self {
            number,
            events,
            across,
            parts,
            gate,
            decider: gate,
            is_redirected: false,
            is_decider_silent: false,
            step: Step::Reserve,
            broken: None,
            busy: 0,
            held_rounds: 0,
            retries: None,
        };
        if let Some(decider) = across.and_then(|across| across.decider) {
            running.decides(decider);
        }
        running
    }

    /// Lets the chain take several attempts.
    pub(crate) fn allow_retries(&mut self) {
        self.retries = Some(Retries {
            fingerprint: numbers::fingerprint(self.events.iter()),
            attempts: 1,
            is_new: true,
            contended: None,
        });
    }

    /// Gives an attempt that has not begun the preferred one of these decision clusters.
    pub(crate) fn begin(&mut self, deciders: &[u64]) {
        let is_new =
            (self.retries.as_mut()).is_some_and(|retries| std::mem::take(&mut retries.is_new));
        if let Some(decider) = deciders.first().filter(|_| is_new && self.across.is_some()) {
            self.parts.retain(|part| !part.places.is_empty());
            self.decides(*decider);
        }
    }

    /// Returns the next attempt, if this one has ended in favour of it.
    pub(crate) fn next_attempt(&self) -> Option<Self> {
        let retries = self.retries.as_ref()?;
        let is_restarted = self.is_done() && self.parts[self.gate].status() == RESTARTED;
        if !is_restarted || retries.attempts == ATTEMPTS_MAX {
            return None;
        }
        let mut groups = vec![0; self.events.len()];
        for part in &self.parts {
            part.places
                .iter()
                .for_each(|place| groups[*place] = part.group);
        }
        let number = numbers::next(self.number, retries.fingerprint);
        let contended = |part: &Part| part.is_held && !part.is_abroad;
        Some(Self {
            retries: Some(Retries {
                attempts: retries.attempts + 1,
                is_new: true,
                contended: self.parts.iter().position(contended),
                ..*retries
            }),
            ..Self::new(number, self.events.clone(), &groups, self.across)
        })
    }

    /// Makes this group the decider: one with a part in the chain, or one that only records decisions.
    fn decides(&mut self, group: u64) {
        let known = self.parts.iter().position(|part| part.group == group);
        self.decider = known.unwrap_or_else(|| {
            self.parts.push(Part {
                is_abroad: true,
                ..Part::new(group, Vec::new(), None)
            });
            self.parts.len() - 1
        });
    }

    pub(crate) fn is_done(&self) -> bool {
        self.step == Step::Done
    }

    pub(crate) fn is_abroad(&self, part: usize) -> bool {
        self.parts[part].is_abroad
    }

    fn at_home(&self) -> impl Iterator<Item = &Part> {
        self.parts.iter().filter(|part| !part.is_abroad)
    }

    fn is_reserving(&self) -> bool {
        matches!(self.step, Step::Reserve | Step::ReserveAbroad)
    }

    /// Takes the answer of a part, and returns how long a repeated request should wait.
    pub(crate) fn answered(&mut self, at: usize, answer: Answer) -> Result<Wait, Garbled> {
        let state = State::from_number(answer.state.get()).ok_or(Garbled)?;
        let (step, is_reserving) = (self.step, self.is_reserving());
        let part = self.parts.get_mut(at).ok_or(Garbled)?;
        if is_reserving {
            let is_held = state == State::Busy && answer.status.get() == HELD;
            part.is_held = is_held && self.retries.is_some();
        }
        if state == State::Busy {
            return Ok(self.busy(at));
        }
        part.answer = Some(answer);
        if state == State::Unknown {
            match step {
                // The answer does not fit the request.
                Step::ReserveAbroad => self.unheard(at, &mut Vec::new()),
                // The group has lost its reservation with its data, so it can neither post nor follow.
                Step::Gate | Step::Decide => drop(self.broken.get_or_insert((0, GIVEN_UP))),
                Step::Follow => part.is_left = true,
                Step::Reserve | Step::Done => {}
            }
        }
        Ok(Wait::No)
    }

    /// Counts an answer "busy", and gives the chain up after too many.
    fn busy(&mut self, at: usize) -> Wait {
        if !self.is_reserving() {
            return Wait::Patiently;
        }
        let part = &mut self.parts[at];
        self.busy += u32::from(!part.is_held);
        let status = match (part.is_held, part.is_abroad) {
            // The holder may be the same chain, so a refusal could be untrue.
            (true, false) => is_planted(Mutant::HolderNotAwaited).then_some(GIVEN_UP),
            (true, true) => (self.held_rounds > HELD_ROUNDS_MAX).then_some(RESTARTED),
            (false, false) => (self.busy > BUSY_MAX).then_some(GIVEN_UP),
            (false, true) => (self.busy > BUSY_ABROAD_MAX).then_some(GIVEN_UP),
        };
        if let Some(status) = status {
            self.broken.get_or_insert((part.first_place(), status));
            part.answer = Some(Answer::default());
        }
        match part.is_held {
            true => Wait::Patiently,
            false => Wait::Briefly,
        }
    }

    /// A group of another region did not answer. If it has reserved, its reservation ends with the decision.
    /// A silent decider is removed from `deciders`, which the request's later attempts choose from.
    pub(crate) fn unheard(&mut self, at: usize, deciders: &mut Vec<u64>) {
        self.is_decider_silent |= self.step == Step::Decide;
        if self.step != Step::ReserveAbroad {
            return;
        }
        let part = &mut self.parts[at];
        part.answer = Some(Answer::default());
        if is_planted(Mutant::SilenceIsConsent) {
            return;
        }
        let mut status = GIVEN_UP;
        if at == self.decider {
            deciders.retain(|decider| *decider != part.group);
            if !deciders.is_empty() && !is_planted(Mutant::SilentDeciderKept) {
                status = RESTARTED;
            }
        }
        // Another decider does not help if a region with events is silent too.
        if self.broken.is_none_or(|(_, status)| status == RESTARTED) {
            self.broken = Some((part.first_place(), status));
        }
    }

    /// All requests of this step are answered, some of them with "busy": chooses the next step.
    pub(crate) fn advance(&mut self) {
        let next = match self.step {
            Step::Reserve => self.after_home(),
            Step::ReserveAbroad => self.after_abroad(),
            Step::Gate => self.after_gate(),
            Step::Decide => self.outcome_at(self.decider).or_else(|| {
                // A resolver with a way to the decider may have brought the outcome to the gate.
                self.retries.as_ref()?;
                self.outcome_at(self.gate)
            }),
            Step::Follow | Step::Done => None,
        };
        if next == Some(Step::Gate) {
            // Only a new answer shows that the gate has taken the request.
            self.parts[self.gate].answer = None;
        }
        self.step = next.unwrap_or(self.step);
        if self.step == Step::Follow {
            let mut followed = self.parts.iter().filter(|part| part.is_followed());
            if followed.all(Part::has_ended) || is_planted(Mutant::FollowForgotten) {
                self.step = Step::Done;
            }
        }
    }

    /// Returns the step after the groups at home were asked to reserve; `None` to ask them again.
    fn after_home(&mut self) -> Option<Step> {
        if self.at_home().any(|part| part.answer.is_none()) {
            let held = self.gives_way()?;
            self.broken.get_or_insert((held, RESTARTED));
        }
        self.broken = self.reason().or(self.broken);
        self.agree();
        if let Some(part) = self
            .parts
            .iter()
            .find(|part| part.group == address::NOWHERE)
        {
            let status = CreateTransferStatus::DebitAccountNotFound.number();
            self.broken.get_or_insert((part.first_place(), status));
        }
        if self.across.is_some() && self.broken.is_none() && self.at_home().all(Part::is_reserved) {
            // Other regions have limits of their own.
            (self.busy, self.held_rounds) = (0, 0);
            return Some(Step::ReserveAbroad);
        }
        Some(self.after_reserving())
    }

    /// Returns the first event of a held part, if this attempt has to release its reservations.
    ///
    /// Two requests for the same ids may each have reserved in another group. To avoid a deadlock, an
    /// attempt waits only for groups above all those in which it has reserved (wait-die).
    fn gives_way(&mut self) -> Option<usize> {
        let held = self.at_home().filter(|part| part.is_held);
        let (group, place) = held.map(|part| (part.group, part.first_place())).min()?;
        let reserved = self.at_home().filter(|part| part.is_reserved());
        let highest = reserved.map(|part| part.group).max()?;
        self.held_rounds += 1;
        (highest > group || self.held_rounds > HELD_ROUNDS_MAX).then_some(place)
    }

    /// Returns the step after other regions were asked to reserve; `None` to ask them again.
    fn after_abroad(&mut self) -> Option<Step> {
        let mut asked = self.parts.iter().filter(|part| !part.is_left);
        if asked.any(|part| part.answer.is_none()) {
            self.held_rounds += u32::from(self.parts.iter().any(|part| part.is_held));
            return None;
        }
        self.broken = self.reason().or(self.broken);
        self.agree();
        Some(self.after_reserving())
    }

    /// Returns the step after the gate was asked to delegate or to withdraw; `None` to ask it again.
    fn after_gate(&mut self) -> Option<Step> {
        if !self.parts[self.gate].is_reserved() {
            return self.outcome_at(self.gate);
        }
        self.agree();
        Some(Step::Decide)
    }

    /// Takes the outcome from a part that has ended, whatever the request to it was.
    fn outcome_at(&mut self, at: usize) -> Option<Step> {
        self.broken = match self.parts[at].state()? {
            State::Posted => None,
            State::Void | State::Refused => self.reason().or(self.broken).or(Some((0, GIVEN_UP))),
            State::Unknown | State::Reserved | State::Busy => return None,
        };
        Some(Step::Follow)
    }

    /// Returns the step that brings about the decision, or follows it if it exists already.
    fn after_reserving(&mut self) -> Step {
        // Of other regions, only the answer of one that decides counts.
        let counts = |at: usize, part: &Part| !part.is_abroad || at == self.decider;
        let parts = self.parts.iter().enumerate();
        let ended = parts.filter(|(at, part)| counts(*at, part) && part.has_ended());
        let ended: Vec<Option<State>> = ended.map(|(_, part)| part.state()).collect();
        if ended.contains(&Some(State::Posted)) {
            self.broken = None;
        }
        let (gate, decider) = (&self.parts[self.gate], &self.parts[self.decider]);
        let step = match (&self.retries, gate.state(), decider.state()) {
            // The record at the gate is that of another chain, and says nothing about the other parts.
            (Some(_), Some(State::Refused), _) if gate.status() == RESTARTED => Step::Done,
            (Some(_), ..) if gate.has_ended() => Step::Follow,
            (Some(_), Some(State::Reserved), _) if self.decider == self.gate => Step::Decide,
            (Some(_), ..) => Step::Gate,
            (None, _, Some(State::Reserved | State::Unknown)) => Step::Decide,
            // A peering port refuses by its own map, and records nothing.
            (None, _, Some(State::Refused)) if decider.is_abroad => Step::Decide,
            // The decider was not asked. A group that has ended the transaction keeps it from ever
            // being posted, unless another map has sent the events to other groups.
            (None, _, None) if ended.is_empty() || self.is_redirected => Step::Decide,
            (None, ..) => Step::Follow,
        };
        if is_planted(Mutant::PostsOnOneYes) && step == Step::Decide {
            self.broken = None;
        }
        step
    }

    /// A group keeps the first decider that it is given, perhaps by another process with another map,
    /// and only that decider may end the transaction. If groups have different ones, it cannot happen.
    fn agree(&mut self) {
        let first = self.at_home().find(|part| part.is_reserved());
        let recorded = first.and_then(Part::decider);
        let Some(recorded) = recorded.filter(|_| !is_planted(Mutant::DeciderForgotten)) else {
            return;
        };
        let decider = self.own_name_of(recorded);
        if self.parts[self.decider].group != decider {
            let former = &mut self.parts[self.decider];
            former.is_left |= former.places.is_empty();
            self.decides(decider);
            self.is_redirected = true;
        }
        let has_retries = self.retries.is_some();
        let mut differs = (address::cluster(recorded) != 0) != self.across.is_some();
        for part in &mut self.parts {
            if part.is_reserved() && part.decider() != Some(recorded) {
                // Without a gate this part may be left only to the decider that it has recorded.
                part.is_left = !has_retries;
                differs = true;
            }
        }
        if differs {
            let status = if has_retries { RESTARTED } else { GIVEN_UP };
            self.broken.get_or_insert((0, status));
        }
    }

    /// Returns the address of a group as this chain has it: one at home may omit its cluster.
    fn own_name_of(&self, group: u64) -> u64 {
        let is_at_home = [0, address::owner(self.number)].contains(&address::cluster(group));
        let is_it =
            |part: &&Part| is_at_home && address::group(part.group) == address::group(group);
        self.at_home().find(is_it).map_or(group, |part| part.group)
    }

    /// The first event that a group refused, or for which the chain was voided.
    fn reason(&self) -> Option<Reason> {
        let reasons = self.parts.iter().enumerate().filter_map(|(at, part)| {
            let event = part.answer?.event.get() as usize;
            match part.state()? {
                State::Refused => {
                    let place = part.places.get(event).copied();
                    Some((place.unwrap_or(part.first_place()), part.status()))
                }
                // Another region speaks for its own events only, unless it decides.
                State::Void
                    if part.is_abroad && at != self.decider && !part.places.contains(&event) =>
                {
                    Some((part.first_place(), GIVEN_UP))
                }
                State::Void => Some((event, part.status())),
                _ => None,
            }
        });
        let (event, status) = reasons.min()?;
        Some((event.min(self.events.len() - 1), status))
    }

    /// A result for each event, in order. Those of other regions have the timestamp of the decision.
    pub(crate) fn results(&self) -> Vec<CreateResult> {
        let mut results = vec![CreateResult::new(0, 0); self.events.len()];
        let moment = |part: &Part| part.answer.map_or(0, |answer| answer.timestamp.get());
        let here = moment(&self.parts[self.gate]);
        for part in &self.parts {
            let at = if part.is_abroad { here } else { moment(part) };
            let own_answer = part.answer.filter(|_| !part.is_abroad);
            let step = 1 + own_answer.map_or(0, |answer| u64::from(answer.skipped.get()));
            for (own, &place) in part.places.iter().enumerate() {
                results[place] = match self.broken {
                    None => CreateResult::new(
                        at + own as u64 * step,
                        CreateTransferStatus::Created.number(),
                    ),
                    Some((event, RESTARTED)) if event == place => CreateResult::new(at, GIVEN_UP),
                    Some((event, status)) if event == place => CreateResult::new(at, status),
                    Some(_) => {
                        CreateResult::new(at, CreateTransferStatus::LinkedEventFailed.number())
                    }
                };
            }
        }
        results
    }
}
