//! The states and transitions of the model, which has one attempt at one payment between regions.

use super::Fault;

/// The groups. The first two are in the client's region, and the last two are decision clusters.
pub(super) const GATE: u8 = 0;
pub(super) const LOCAL: u8 = 1;
pub(super) const PAYEE: u8 = 2;
pub(super) const DECIDERS: [u8; 2] = [3, 4];
const PARTS: [u8; 3] = [GATE, LOCAL, PAYEE];

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum State {
    #[default]
    Unknown,
    Open,
    Posted,
    Void,
}

/// A group's record of the transaction, which is also its answer.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Record {
    pub(super) state: State,
    decider: Option<u8>,
    objects: bool,
    is_undelegated: bool,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Request {
    Reserve(u8),
    Post,
    Void,
    Delegate,
    Withdraw,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum CommitStep {
    Reserve,
    ReserveRemote,
    HomeGroup,
    Decide,
    Follow,
    Done,
    Crashed,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
struct Coordinator {
    step: CommitStep,
    decider: u8,
    is_broken: bool,
    /// The groups that have answered in this step, one bit for each.
    responded: u8,
    /// The home group's answer to the request to reserve.
    at_home_group: Record,
    /// The decider that the other local group has recorded.
    at_local: Option<u8>,
    /// The groups whose requests to reserve may still arrive, because nobody waited for them.
    late: u8,
}

/// The settings of one search.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scenario {
    /// For each coordinator, the cluster that makes the commit decision according to its map of regions.
    pub(super) maps: &'static [u8],
    /// The groups of a cluster that may be restored once. The next field says whether the restored cluster gets a new
    /// number.
    pub(super) restored: &'static [u8],
    pub(super) has_successor: bool,
    pub(super) fault: Option<Fault>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct System {
    pub(super) groups: [Record; 5],
    coordinators: [Coordinator; 2],
    pub(super) is_restored: bool,
    /// True if every part survived the restore and a post is still recorded, so that the payment can
    /// still be completed.
    can_be_whole: bool,
    /// The number of parts that a finished reconciliation has found posted.
    pub(super) reconciled: Option<u8>,
}

impl Coordinator {
    fn requests(&self, scenario: &Scenario) -> Vec<(u8, Request)> {
        let outcome = if self.is_broken {
            Request::Void
        } else {
            Request::Post
        };
        let mut all = match self.step {
            CommitStep::Reserve => vec![GATE, LOCAL],
            CommitStep::ReserveRemote if self.decider == GATE => vec![PAYEE],
            CommitStep::ReserveRemote => vec![PAYEE, self.decider],
            CommitStep::HomeGroup if self.is_broken => return vec![(GATE, Request::Withdraw)],
            CommitStep::HomeGroup => return vec![(GATE, Request::Delegate)],
            CommitStep::Decide => vec![self.decider],
            CommitStep::Follow => vec![GATE, LOCAL],
            // The last step sends the notifications, and nobody waits for their answers.
            CommitStep::Done => vec![PAYEE],
            CommitStep::Crashed => Vec::new(),
        };
        if self.step == CommitStep::Decide && scenario.fault == Some(Fault::PostsUndecided) {
            all.push(LOCAL);
        }
        all.retain(|group| self.responded >> group & 1 == 0);
        let is_reserving = self.step < CommitStep::HomeGroup;
        let request = if is_reserving {
            Request::Reserve(self.decider)
        } else {
            outcome
        };
        all.into_iter().map(|group| (group, request)).collect()
    }

    fn enter(&mut self, step: CommitStep) {
        (self.step, self.responded, self.at_local) = (step, 0, None);
        if step >= CommitStep::HomeGroup {
            self.at_home_group = Record::default();
        }
    }

    /// Adopts the decider that a group has recorded.
    fn agree(&mut self, recorded: Option<u8>, scenario: &Scenario) {
        if scenario.fault != Some(Fault::DeciderForgotten) {
            self.decider = recorded.unwrap_or(self.decider);
        }
    }

    fn answered(&mut self, group: u8, answer: Record, scenario: &Scenario) {
        let recorded = answer.decider.filter(|_| answer.state == State::Open);
        match (self.step, answer.state) {
            (CommitStep::Reserve | CommitStep::ReserveRemote, _) => {
                self.responded |= 1 << group;
                self.is_broken |= answer.objects || answer.state == State::Void;
                match group {
                    GATE => self.at_home_group = answer,
                    LOCAL => self.at_local = recorded,
                    _ => self.is_broken |= recorded.is_some_and(|one| one != self.decider),
                }
                if self.requests(scenario).is_empty() {
                    self.end_reserving(scenario);
                }
            }
            (CommitStep::HomeGroup, State::Open) => {
                self.agree(recorded, scenario);
                self.enter(CommitStep::Decide);
            }
            (CommitStep::HomeGroup | CommitStep::Decide, State::Unknown) => self.is_broken = true,
            (CommitStep::HomeGroup | CommitStep::Decide, State::Posted | State::Void) => {
                self.is_broken = answer.state == State::Void;
                self.enter(CommitStep::Follow);
            }
            (CommitStep::Follow, _) if group <= LOCAL => {
                self.responded |= 1 << group;
                if self.responded == 0b11 || scenario.fault == Some(Fault::FollowForgotten) {
                    self.enter(CommitStep::Done);
                }
            }
            _ => {}
        }
    }

    fn end_reserving(&mut self, scenario: &Scenario) {
        let home_record = self.at_home_group;
        self.agree(home_record.decider.or(self.at_local), scenario);
        let differs = self.at_local.is_some_and(|one| one != self.decider);
        self.is_broken |= differs && scenario.fault != Some(Fault::DeciderForgotten);
        let step = match home_record.state {
            State::Posted | State::Void => CommitStep::Follow,
            State::Open if self.step == CommitStep::Reserve && !self.is_broken => {
                CommitStep::ReserveRemote
            }
            State::Open if self.decider == GATE => CommitStep::Decide,
            State::Open | State::Unknown => CommitStep::HomeGroup,
        };
        self.is_broken &= home_record.state != State::Posted;
        self.enter(step);
    }

    /// Aborts the attempt, because a group is busy, is silent, or refuses because of its own map of
    /// regions.
    fn give_up(&mut self, scenario: &Scenario) {
        self.is_broken |= scenario.fault != Some(Fault::SilenceIsConsent);
        if self.step < CommitStep::HomeGroup {
            for (group, _) in self.requests(scenario) {
                self.late |= 1 << group;
            }
            self.end_reserving(scenario);
        }
    }
}

impl System {
    pub(super) fn new(scenario: &Scenario) -> Self {
        let coordinator = |at: usize| Coordinator {
            step: scenario
                .maps
                .get(at)
                .map_or(CommitStep::Crashed, |_| CommitStep::Reserve),
            decider: scenario.maps.get(at).copied().unwrap_or(GATE),
            is_broken: false,
            responded: 0,
            at_home_group: Record::default(),
            at_local: None,
            late: 0,
        };
        Self {
            groups: [Record::default(); 5],
            coordinators: [0, 1].map(coordinator),
            is_restored: false,
            can_be_whole: false,
            reconciled: None,
        }
    }

    fn at(&self, group: u8) -> Record {
        self.groups[usize::from(group)]
    }

    /// Returns how many of the groups with transfers are in this state.
    fn parts(&self, state: State) -> u8 {
        PARTS
            .iter()
            .filter(|one| self.at(**one).state == state)
            .count() as u8
    }

    /// Returns, for each finished coordinator, whether it has told its client that the payment was made.
    pub(super) fn reported_outcomes(&self) -> impl Iterator<Item = bool> {
        let done = self
            .coordinators
            .iter()
            .filter(|one| one.step == CommitStep::Done);
        done.map(|one| !one.is_broken)
    }

    /// Executes a request in a group, and returns the new system and the group's answer.
    fn execute(mut self, group: u8, request: Request, scenario: &Scenario) -> (Self, Record) {
        let mut record = self.at(group);
        let is_withdrawn = record.is_undelegated
            || scenario.fault == Some(Fault::WithdrawsAfterDelegation)
                && record.decider != Some(GATE);
        let was = record.state;
        record.state = match (was, request) {
            (State::Unknown, Request::Reserve(decider)) => {
                record.decider = Some(decider);
                record.is_undelegated = group == GATE && decider != GATE;
                State::Open
            }
            (State::Unknown, Request::Void | Request::Withdraw) => State::Void,
            (State::Open, Request::Post) if !record.objects => State::Posted,
            (State::Open, Request::Post | Request::Void) => State::Void,
            (State::Open, Request::Withdraw) if is_withdrawn => State::Void,
            _ => was,
        };
        record.is_undelegated &= matches!(request, Request::Reserve(_));
        // Only a restore can make the details of an ended transaction matter again.
        if record.state > State::Open && (self.is_restored || !scenario.restored.contains(&group)) {
            (record.decider, record.objects) = (None, false);
        }
        let is_forgotten = was == State::Unknown && record.state == State::Void;
        if !(is_forgotten && scenario.fault == Some(Fault::NoFence)) {
            self.groups[usize::from(group)] = record;
        }
        (self, record)
    }

    fn is_succeeded(&self, group: u8, scenario: &Scenario) -> bool {
        self.is_restored && scenario.has_successor && scenario.restored.contains(&group)
    }

    /// Appends to `next` each state that can follow when one request of a coordinator is delivered. The request's
    /// answer may arrive or be lost.
    pub(super) fn coordinate(&self, scenario: &Scenario, next: &mut Vec<Self>) {
        for (at, coordinator) in self.coordinators.iter().enumerate() {
            let late = (0..5).filter(|group| coordinator.late >> group & 1 == 1);
            for group in late.filter(|group| !self.is_succeeded(*group, scenario)) {
                next.push(
                    self.execute(group, Request::Reserve(scenario.maps[at]), scenario)
                        .0,
                );
            }
            for (group, request) in coordinator.requests(scenario) {
                if self.is_succeeded(group, scenario) {
                    continue;
                }
                let (mut system, answer) = self.execute(group, request, scenario);
                next.push(system);
                if group == PAYEE
                    && self.at(group).state == State::Unknown
                    && answer.state == State::Open
                {
                    let mut objecting = system;
                    objecting.groups[usize::from(group)].objects = true;
                    next.push(objecting);
                }
                system.coordinators[at].answered(group, answer, scenario);
                next.push(system);
            }
            if coordinator.step < CommitStep::HomeGroup {
                let mut system = *self;
                system.coordinators[at].give_up(scenario);
                next.push(system);
            }
        }
    }

    /// Appends to `next` each state that can follow when a resolver queries a decider or the home group.
    pub(super) fn resolve(&self, scenario: &Scenario, next: &mut Vec<Self>) {
        for group in (0..5).filter(|group| self.at(*group).state == State::Open) {
            let decider = match scenario.fault {
                Some(Fault::VoidsAlone) => group,
                _ => self.at(group).decider.expect("an intent has one"),
            };
            let is_in_doubt = self.is_succeeded(decider, scenario)
                && scenario.fault != Some(Fault::SuccessorDecides);
            // Peering ports accept a void only from the client's cluster, and not from a restored
            // cluster that replaces it.
            let is_own = decider == group || decider == GATE && group == LOCAL;
            let may_void = is_own || group <= LOCAL && !self.is_succeeded(GATE, scenario);
            let (queried, mut decided) = match may_void && !is_in_doubt {
                true => self.execute(decider, Request::Void, scenario),
                false => (*self, self.at(decider)),
            };
            let is_final = decider == GATE || scenario.fault == Some(Fault::UnknownIsAnEnd);
            if decided.state == State::Unknown && is_final && !is_in_doubt {
                decided.state = State::Void;
            }
            next.push(queried);
            for (system, answer) in [(queried, decided), (*self, self.at(GATE))] {
                match answer.state {
                    State::Posted => next.push(system.execute(group, Request::Post, scenario).0),
                    State::Void => next.push(system.execute(group, Request::Void, scenario).0),
                    State::Unknown | State::Open => {}
                }
            }
            if group == GATE && !self.is_succeeded(GATE, scenario) {
                next.push(self.execute(GATE, Request::Withdraw, scenario).0);
            }
        }
    }

    /// Appends to `next` each state that can follow a restore, which takes each restored group back to any earlier
    /// state.
    pub(super) fn restore(&self, scenario: &Scenario, next: &mut Vec<Self>) {
        if self.is_restored || scenario.restored.is_empty() {
            return;
        }
        for choices in 0..3_u8.pow(scenario.restored.len() as u32) {
            let mut system = Self {
                is_restored: true,
                ..*self
            };
            for (at, group) in (0..).zip(scenario.restored) {
                let record = &mut system.groups[usize::from(*group)];
                match (choices / 3_u8.pow(at) % 3, record.decider) {
                    (0, _) => *record = Record::default(),
                    (1, Some(decider)) => {
                        record.state = State::Open;
                        record.is_undelegated = *group == GATE && decider != GATE;
                    }
                    _ => {}
                }
            }
            if scenario.restored.contains(&GATE) {
                system.coordinators = Self::new(&Scenario {
                    maps: &[],
                    ..*scenario
                })
                .coordinators;
            }
            system.can_be_whole = scenario.has_successor
                && system.groups.iter().any(|one| one.state == State::Posted)
                && system.parts(State::Open) + system.parts(State::Posted) == 3;
            next.push(system);
        }
    }

    /// Appends to `next` each state that can follow when a reconciliation reads all groups and then makes one write or
    /// ends.
    pub(super) fn reconcile(&self, scenario: &Scenario, next: &mut Vec<Self>) {
        if !self.is_restored || self.reconciled.is_some() {
            return;
        }
        let has_post = self.groups.iter().any(|one| one.state == State::Posted);
        let with = |state| (0..5).filter(move |group| self.at(*group).state == state);
        let write = |group| match self.at(group).decider {
            _ if has_post => (group, Request::Post),
            Some(decider) if self.at(decider).state != State::Void => (decider, Request::Void),
            _ => (group, Request::Void),
        };
        let mut writes: Vec<(u8, Request)> = with(State::Open).map(write).collect();
        let posted = self.parts(State::Posted);
        if writes.is_empty() && posted > 0 {
            let gaps = with(State::Unknown).filter(|group| PARTS.contains(group));
            writes.extend(gaps.map(|group| (group, Request::Void)));
        }
        // A decider that is restored under its old cluster number can lose a void. A coordinator that
        // has stalled since then may still post, so the last reconciliation must wait for that
        // coordinator.
        let may_post = |one: &Coordinator| {
            one.step < CommitStep::Follow
                && one.decider != GATE
                && scenario.restored == [one.decider]
        };
        let is_early = !scenario.has_successor && self.coordinators.iter().any(may_post);
        if writes.is_empty() && !is_early {
            next.push(Self {
                reconciled: Some(posted),
                ..*self
            });
        }
        next.extend(
            writes
                .into_iter()
                .map(|(group, request)| self.execute(group, request, scenario).0),
        );
    }

    /// Returns the invariant that this state violates, if any.
    pub(super) fn broken_promise(&self) -> Option<&'static str> {
        let (posted, void) = (self.parts(State::Posted), self.parts(State::Void));
        let is_split = posted > 0 && (void > 0 || self.parts(State::Unknown) > 0);
        let is_local_posted = [GATE, LOCAL]
            .iter()
            .all(|one| self.at(*one).state == State::Posted);
        let is_false = |is_made| {
            if is_made {
                !is_local_posted
            } else {
                posted > 0
            }
        };
        match self.reconciled {
            _ if self.can_be_whole && void > 0 => Some("no post is given up needlessly"),
            Some(found @ 1..) if found != posted => Some("a reconciled payment stays as it is"),
            Some(0) if is_split => Some("every partial payment is found"),
            _ if self.is_restored => None,
            _ if is_split => Some("a payment is atomic"),
            _ if self.reported_outcomes().any(is_false) => Some("answers are truthful"),
            _ => None,
        }
    }
}
