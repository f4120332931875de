//! One chain in progress: the groups' answers, and the next requests.

use ledger::instruction::operation;
use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transaction::{Answer, Reserve, Resolve, State};
use ledger::transfer::Transfer;
use zerocopy::IntoBytes;

use crate::carrier::Across;
use crate::mutants::{Mutant, is_planted};
use crate::part::Part;
use crate::{Garbled, decisions};

/// How often a group may be busy before the chain fails: some seconds, by the pauses between.
const BUSY_MAX: u32 = 2_000;
/// The same for a group of another region, where each attempt costs a round trip.
const BUSY_ABROAD_MAX: u32 = 20;
/// The status of a chain that is cancelled although no event broke it.
pub(crate) const GIVEN_UP: u32 = CreateTransferStatus::PendingTransferExpired.number();

/// The step of a chain.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    /// Every group reserves its own events; in a chain over several regions first those of the client's region.
    Reserve,
    /// Groups of other regions reserve theirs.
    ReserveAbroad,
    /// One group decides.
    Decide,
    /// The others follow; groups of other regions are notified without waiting for them.
    Follow,
    Done,
}

/// The reason why a chain did not happen: the event that broke it, and its status.
type Reason = (usize, u32);

/// A chain in progress.
pub(crate) struct Running {
    number: u128,
    events: Vec<Transfer>,
    parts: Vec<Part>,
    /// The part that decides.
    decider: usize,
    is_across: bool,
    step: Step,
    /// `None` as long as no group refuses.
    broken: Option<Reason>,
    busy: u32,
}

/// A request for this chain: the part that it concerns, and its bytes.
pub(crate) struct Question {
    pub(crate) part: usize,
    pub(crate) group: u64,
    pub(crate) operation: u8,
    pub(crate) bytes: Vec<u8>,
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
        let at_home = parts.iter().position(|part| !part.is_abroad);
        let mut running = Self {
            number,
            events,
            parts,
            decider: at_home.expect("a chain has an event at home"),
            is_across: across.is_some(),
            step: Step::Reserve,
            broken: None,
            busy: 0,
        };
        if let Some(decider) = across.and_then(|across| across.decider) {
            running.decides(decider);
        }
        running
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

    /// The next requests; `after` is the latest timestamp seen.
    pub(crate) fn questions(&self, after: u64) -> Vec<Question> {
        let parts = self.parts.iter().enumerate();
        let asked = parts.filter(|(at, part)| match self.step {
            Step::Reserve => !part.is_abroad && part.is_open(),
            Step::ReserveAbroad => part.is_abroad && !part.is_left && part.is_open(),
            Step::Decide => *at == self.decider || is_planted(Mutant::PostsUndecided),
            Step::Follow => *at != self.decider && part.is_followed() && !part.has_ended(),
            Step::Done => false,
        });
        let reserves = matches!(self.step, Step::Reserve | Step::ReserveAbroad);
        asked
            .map(|(at, part)| match reserves {
                true => self.reserve(at, part, after),
                false => self.resolve(at, part, after),
            })
            .collect()
    }

    /// Notifications for groups of other regions after the chain has ended. A group that does not get them asks the
    /// decider.
    pub(crate) fn news(&self) -> Vec<Question> {
        let parts = self.parts.iter().enumerate();
        let told = parts.filter(|(at, part)| {
            let waits = part.is_abroad && !part.is_left && part.answer.is_some();
            *at != self.decider && waits && !part.has_ended()
        });
        told.map(|(at, part)| self.resolve(at, part, 0)).collect()
    }

    fn reserve(&self, at: usize, part: &Part, after: u64) -> Question {
        let events: Vec<Transfer> = match part.places.is_empty() {
            true => vec![decisions::event(self.number)],
            false => part
                .places
                .iter()
                .map(|&place| self.events[place])
                .collect(),
        };
        let head = Reserve {
            number: self.number.into(),
            after: part.moment(after).into(),
            first_group: self.parts[self.decider].group.into(),
            events: (events.len() as u32).into(),
            ..Reserve::default()
        };
        Question {
            part: at,
            group: part.group,
            operation: operation::RESERVE,
            bytes: [head.as_bytes(), events.as_bytes()].concat(),
        }
    }

    fn resolve(&self, at: usize, part: &Part, after: u64) -> Question {
        let (event, status) = self.broken.unwrap_or_default();
        let resolve = Resolve {
            number: self.number.into(),
            after: part.moment(after).into(),
            posts: u32::from(self.broken.is_none()).into(),
            event: (event as u32).into(),
            status: status.into(),
            ..Resolve::default()
        };
        Question {
            part: at,
            group: part.group,
            operation: operation::RESOLVE,
            bytes: resolve.as_bytes().to_vec(),
        }
    }

    /// Takes the answer of a part. Returns whether the request has to be repeated later.
    pub(crate) fn answered(&mut self, at: usize, answer: Answer) -> Result<bool, Garbled> {
        let state = State::from_number(answer.state.get()).ok_or(Garbled)?;
        let part = self.parts.get_mut(at).ok_or(Garbled)?;
        if state == State::Busy {
            self.busy += 1;
            let most = if part.is_abroad {
                BUSY_ABROAD_MAX
            } else {
                BUSY_MAX
            };
            if self.busy > most && matches!(self.step, Step::Reserve | Step::ReserveAbroad) {
                let place = part.places.first().copied().unwrap_or(0);
                self.broken.get_or_insert((place, GIVEN_UP));
                part.answer = Some(Answer::default());
            }
            return Ok(true);
        }
        part.answer = Some(answer);
        if state == State::Unknown && part.is_abroad {
            // The answer does not fit the request.
            self.unheard(at);
        }
        Ok(false)
    }

    /// A group of another region did not answer. If it has reserved, its reservation ends with the decision.
    pub(crate) fn unheard(&mut self, part: usize) {
        if self.step != Step::ReserveAbroad {
            return;
        }
        let part = &mut self.parts[part];
        part.answer = Some(Answer::default());
        if !is_planted(Mutant::SilenceIsConsent) {
            let place = part.places.first().copied().unwrap_or(0);
            self.broken.get_or_insert((place, GIVEN_UP));
        }
    }

    /// All requests of this step are answered, some of them with "busy": chooses the next step.
    pub(crate) fn advance(&mut self) {
        match self.step {
            Step::Reserve => {
                let mut at_home = self.parts.iter().filter(|part| !part.is_abroad);
                if at_home.any(|part| part.answer.is_none()) {
                    return;
                }
                self.broken = self.reason().or(self.broken);
                if self.is_across {
                    self.agree();
                    let mut at_home = self.parts.iter().filter(|part| !part.is_abroad);
                    if self.broken.is_none() && at_home.all(Part::is_reserved) {
                        // Other regions have limits of their own.
                        self.busy = 0;
                        self.step = Step::ReserveAbroad;
                        return;
                    }
                }
                self.step = self.after_reserving();
            }
            Step::ReserveAbroad => {
                let mut asked = self.parts.iter().filter(|part| !part.is_left);
                if asked.any(|part| part.answer.is_none()) {
                    return;
                }
                self.broken = self.reason().or(self.broken);
                self.agree();
                self.step = self.after_reserving();
            }
            Step::Decide => {
                match self.parts[self.decider].state() {
                    // Whatever the request was, the answer is the decision.
                    Some(State::Posted) => self.broken = None,
                    Some(State::Void | State::Refused) => {
                        self.broken = self.reason().or(self.broken).or(Some((0, GIVEN_UP)));
                    }
                    _ => return,
                }
                self.step = Step::Follow;
            }
            Step::Follow | Step::Done => {}
        }
        if self.step == Step::Follow {
            let ended = |part: &Part| match part.state() {
                Some(State::Posted) => true,
                Some(State::Void | State::Refused) => self.broken.is_some(),
                _ => false,
            };
            let mut followed = self.parts.iter().filter(|part| part.is_followed());
            if followed.all(ended) || is_planted(Mutant::FollowForgotten) {
                self.step = Step::Done;
            }
        }
    }

    /// Whether there is something to decide, or the decision exists already.
    fn after_reserving(&mut self) -> Step {
        // Of other regions, only the answer of one that decides counts.
        let counts = |at: usize, part: &Part| !part.is_abroad || at == self.decider;
        let parts = self.parts.iter().enumerate();
        let ended = parts.filter(|(at, part)| counts(*at, part) && part.has_ended());
        let ended: Vec<Option<State>> = ended.map(|(_, part)| part.state()).collect();
        let has_ended = !ended.is_empty();
        if ended.contains(&Some(State::Posted)) {
            self.broken = None;
        }
        let step = match self.parts[self.decider].state() {
            Some(State::Reserved | State::Unknown) => Step::Decide,
            // It was not asked, and a transaction that one group has ended cannot be decided differently.
            None if !has_ended => Step::Decide,
            _ => Step::Follow,
        };
        if is_planted(Mutant::PostsOnOneYes) && step == Step::Decide {
            self.broken = None;
        }
        step
    }

    /// A group keeps the first decider that it is given, perhaps by another process with another map. If the groups have
    /// different ones, the chain cannot happen, and the resolvers end its reservations.
    fn agree(&mut self) {
        if is_planted(Mutant::DeciderForgotten) {
            return;
        }
        let mut at_home = self.parts.iter().filter(|part| !part.is_abroad);
        let first = at_home.find(|part| part.is_reserved());
        let Some(decider) = first.and_then(Part::decider) else {
            return;
        };
        if self.parts[self.decider].group != decider {
            let former = &mut self.parts[self.decider];
            former.is_left |= former.places.is_empty();
            self.decides(decider);
        }
        let others = self.parts.iter_mut();
        for part in others.filter(|part| part.is_reserved() && part.decider() != Some(decider)) {
            part.is_left = true;
            self.broken.get_or_insert((0, GIVEN_UP));
        }
    }

    /// The first event that a group refused, or for which the chain was voided.
    fn reason(&self) -> Option<Reason> {
        let reasons = self.parts.iter().enumerate().filter_map(|(at, part)| {
            let event = part.answer?.event.get() as usize;
            match part.state()? {
                State::Refused => {
                    let place = part.places.get(event).or(part.places.first());
                    Some((place.copied().unwrap_or(0), part.status()))
                }
                // Another region speaks for its own events only, unless it decides.
                State::Void
                    if part.is_abroad && at != self.decider && !part.places.contains(&event) =>
                {
                    Some((part.places.first().copied().unwrap_or(0), GIVEN_UP))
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
        let mut at_home = self.parts.iter().filter(|part| !part.is_abroad);
        let here = at_home.next().map_or(0, moment);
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
