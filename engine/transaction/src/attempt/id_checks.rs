//! Checks a chain's events against the groups that take no part in the chain. This keeps ids unique in the cluster.
//!
//! A chain first reserves its events as intents (prepared parts of the two-phase commit), and then queries all other
//! groups for its ids. If two chains race for an id, at least one thus sees the other's intent or row. If each sees the
//! other's intent, the chain in the higher-numbered group gives way. The events for which this query finds a possible
//! conflict are *suspects*, and only they are then examined in full.
//!
//! A deciding group that votes last (the *last agent*) prepares nothing before it decides. While the other groups
//! reserve, it therefore only locks the ids of its events. This is called *announcing* the ids. The group gets the
//! events themselves after the check.

use std::collections::BTreeSet;

use ledger::account::{Account, AccountFlags};
use ledger::id_check::Announcement;
use ledger::instruction::operation::ANNOUNCE_IDS;
use ledger::pieces::is_piece;
use ledger::status::{CreateAccountStatus, CreateTransferStatus};
use ledger::transaction::{Context, HAS_SIBLINGS, ID_EXISTS, ID_INTENDED};
use ledger::transfer::Transfer;

use crate::address;
use crate::attempt::{
    CommitAttempt, CommitStep, HELD_ROUNDS_MAX, MOVED, RESTARTED, Reason, SubRequest,
};
use crate::id_check::{Conflict, Findings, mentions};
use crate::mutants::{Mutant, is_planted};
use crate::part::Part;

/// The status of an account whose id already exists in another group, if that group's format level is too old to
/// compare the two accounts.
const TAKEN: u32 = CreateAccountStatus::ExistsWithDifferentLedger.number();

/// The highest byte of the internal status that redirects the failed event to another group. The other bytes hold that
/// group's number. Clients never see such a status.
const REDIRECTED: u32 = 2 << 24;

/// The name prefixes of the statuses that take precedence over any conflict with another group. An event gets such a
/// status before its id is looked up, or because the event's own group has that id.
const BEFORE_OTHER_GROUPS: [&str; 11] = [
    "linked_event_chain_open",
    "imported_event_expected",
    "imported_event_not_expected",
    "timestamp_must_be_zero",
    "imported_event_timestamp_out_of_range",
    "imported_event_timestamp_must_not_advance",
    "reserved_f",
    "id_must_not_be_zero",
    "id_must_not_be_int_max",
    "id_already_failed",
    "exists",
];

/// The position of an event in its chain, and the number of its group (without the cluster).
type Place = (usize, u64);

/// The progress of locking the ids in the deciding group, before that group gets its events.
#[derive(Clone, Copy, Default, PartialEq, Eq)]
pub(super) enum Announced {
    /// The ids have yet to be checked, and the deciding group has been asked only to lock them.
    #[default]
    Unchecked,
    /// No other group has one of the ids, so the deciding group may commit.
    Checked,
    /// The deciding group has declined to lock the ids without their events, so it prepares its events like any other
    /// group.
    Declined,
}

/// The progress of an attempt's checks.
#[derive(Default)]
pub(super) struct IdChecks {
    pub(super) announced: Announced,
    suspects: Vec<Place>,
    /// True if the chain's first account is compared with the other groups before anything is reserved.
    is_screening: bool,
    /// True once the attempt has waited for another transaction that has one of the attempt's ids, or has restarted
    /// because of that transaction.
    pub(super) has_raced: bool,
    /// If the failed event repeats a record in another group, this is that record's timestamp. Otherwise it is 0.
    pub(super) existing: u64,
}

/// If a void with this status redirects the failed event to another group, returns that group.
pub(super) fn redirection(status: u32) -> Option<u64> {
    (status >> 24 == REDIRECTED >> 24).then(|| u64::from(status - REDIRECTED))
}

impl CommitAttempt {
    /// Makes the chain check its ids before it is decided. `groups` is the number of groups that the coordinator knows
    /// of.
    pub(crate) fn check_ids(&mut self, groups: u64) {
        self.intents.checks_ids = true;
        self.intents.knows_siblings = groups > 1 || self.has_accounts();
        if self.has_accounts() {
            self.step = CommitStep::Screen;
        }
    }

    pub(crate) const fn has_accounts(&self) -> bool {
        self.intents.flags & Context::ACCOUNTS != 0
    }

    pub(crate) fn ids(&self) -> impl Iterator<Item = u128> {
        self.events.iter().map(|event| event.id.get())
    }

    /// Records whether the chain uses one of the `shared` ids. These are the ids that the request uses in more than one
    /// group.
    pub(crate) fn note_shared(&mut self, shared: &BTreeSet<u128>) {
        let has_accounts = self.has_accounts();
        let is_shared = |event| mentions(event, has_accounts).any(|id| shared.contains(&id));
        let shares_ids = self.events.iter().any(is_shared);
        self.intents.shares_ids = shares_ids;
    }

    pub(crate) const fn shares_ids(&self) -> bool {
        self.intents.shares_ids
    }

    /// Returns whether the part with this index is the deciding group, and has so far been asked only to lock its ids.
    pub(super) fn announces(&self, at: usize) -> bool {
        at == self.decider
            && self.intents.has_last_agent
            && self.intents.checks_ids
            && self.checks.announced == Announced::Unchecked
    }

    pub(super) fn announcement(&self, at: usize) -> SubRequest {
        let part = &self.parts[at];
        let events = part.positions.iter().map(|at| &self.events[*at]);
        let own = events.filter(|event| !is_piece(event));
        let announcement = Announcement {
            number: self.number,
            fingerprint: self.intents.fingerprint,
            decider: part.group,
            ids: own.map(|event| event.id.get()).collect(),
        };
        SubRequest {
            part: at,
            group: part.group,
            operation: ANNOUNCE_IDS,
            bytes: announcement.encode(),
        }
    }

    /// Notes that a group has refused a request. Returns true if the request only asked the group to lock ids, in which
    /// case the refusal is harmless.
    pub(crate) fn declines(&mut self, at: usize) -> bool {
        let was_announcement = self.step == CommitStep::Reserve && self.announces(at);
        if was_announcement {
            self.checks.announced = Announced::Declined;
        }
        was_announcement
    }

    /// Returns whether the other groups must be asked, now that the local groups have answered.
    pub(super) fn needs_check(&self) -> bool {
        let has_siblings = |part: &Part| part.answer.is_some_and(|one| one.skipped == HAS_SIBLINGS);
        let is_final =
            |reason: Reason| Some(reason) == self.first_failed_event() && reason.1 != MOVED;
        self.intents.checks_ids
            && self.checks.announced != Announced::Checked
            && (self.intents.knows_siblings || self.local_parts().any(has_siblings))
            && self.local_parts().all(Part::is_reserved)
            && self.abort_reason.is_none_or(is_final)
            && !self.open_to_conflicts().is_empty()
    }

    /// Returns, in order, the local events whose results could change because of a conflict in another group. Events
    /// after a failed event are left out.
    fn open_to_conflicts(&self) -> Vec<Place> {
        let end = match self.abort_reason {
            Some((failed, status)) if self.is_beyond_doubt(status) => failed,
            Some((failed, _)) => self.owner_from(failed) + 1,
            None => self.events.len(),
        };
        let mut places = Vec::new();
        for part in self.local_parts() {
            let own = part.positions.iter().copied();
            let own = own.filter(|at| *at < end && !is_piece(&self.events[*at]));
            places.extend(own.map(|at| (at, address::group(part.group))));
        }
        // The stable sort merges the parts' ascending runs.
        places.sort();
        places
    }

    fn is_beyond_doubt(&self, status: u32) -> bool {
        let name = match self.has_accounts() {
            true => CreateAccountStatus::from_number(status).map(CreateAccountStatus::name),
            false => CreateTransferStatus::from_number(status).map(CreateTransferStatus::name),
        };
        name.is_some_and(|name| BEFORE_OTHER_GROUPS.iter().any(|one| name.starts_with(one)))
    }

    /// Returns the position of the first event from this position on that is not a piece of details. Such pieces carry
    /// extra data for the event that follows them.
    fn owner_from(&self, position: usize) -> usize {
        let pieces = self.events[position..]
            .iter()
            .take_while(|one| is_piece(one));
        (position + pieces.count()).min(self.events.len() - 1)
    }

    /// Returns whether the event at this position has failed for lack of an account or of its pending transfer.
    fn lacks_reference(&self, position: usize) -> bool {
        use CreateTransferStatus as S;
        let lacks = [
            S::DebitAccountNotFound,
            S::CreditAccountNotFound,
            S::PendingTransferNotFound,
        ];
        let is_reason = |status: S| self.abort_reason == Some((position, status.number()));
        !self.has_accounts() && lacks.into_iter().any(is_reason)
    }

    /// Returns the transfer ids about which the other groups are queried. Each id comes with the group of its transfer.
    pub(crate) fn checked_ids(&self) -> impl Iterator<Item = (u128, u64)> {
        let places = self.open_to_conflicts().into_iter();
        places.map(|(at, group)| (self.events[at].id.get(), group))
    }

    /// Takes the ids that the groups have reported for [`Self::checked_ids`].
    pub(crate) fn transfer_ids_checked(&mut self, suspicious: &BTreeSet<u128>) {
        let mut suspects = match suspicious.is_empty() && self.abort_reason.is_none() {
            true => Vec::new(),
            false => self.open_to_conflicts(),
        };
        suspects.retain(|(at, _)| {
            suspicious.contains(&self.events[*at].id.get()) || self.lacks_reference(*at)
        });
        match suspects.is_empty() {
            true => _ = self.conclude(None),
            false => (self.checks.suspects, self.step) = (suspects, CommitStep::Examine),
        }
    }

    /// Takes each group's answer about the accounts' [`Self::ids`]. Returns true if the chain has to repeat the query.
    pub(crate) fn account_ids_checked(&mut self, answers: &[&[u8]]) -> bool {
        let elsewhere = |(at, own): Place, wanted: u8| {
            let has = |states: &&[u8], state: u8| states[at] == state;
            let is_own = (answers.get(own as usize)).is_some_and(|states| has(states, ID_EXISTS));
            let mut all = (0..).zip(answers).filter(|(group, _)| *group != own);
            all.find(|(_, states)| !is_own && has(states, wanted))
                .map(|(group, _)| group)
        };
        let is_screening = self.step == CommitStep::Screen;
        let places = match is_screening {
            true => Vec::from_iter(self.screened()),
            false => self.open_to_conflicts(),
        };
        let taken = (places.iter()).find(|place| elsewhere(**place, ID_EXISTS).is_some());
        if let Some(taken) = taken {
            (self.checks.suspects, self.checks.is_screening) = (vec![*taken], is_screening);
            self.step = CommitStep::Examine;
            return false;
        } else if is_screening {
            self.step = CommitStep::Reserve;
            return false;
        }
        let rival =
            |place: &Place| Some((*place, Conflict::Rival(elsewhere(*place, ID_INTENDED)?)));
        let is_seen = self.abort_reason.is_none() && !is_planted(Mutant::RacingAccountUnseen);
        self.conclude(places.iter().find_map(rival).filter(|_| is_seen))
    }

    /// Returns the chain's first account, if its id is to be checked before anything is reserved.
    ///
    /// If another group has that id, the chain fails at once, without a transaction record. That is safe, because no
    /// attempt can have committed the chain, or ever will. A record is still needed if a later chain of the request may
    /// create that account, because a retry must get the first answer again. Any other malformed chain within one group
    /// gets no record, so it is always checked here.
    fn screened(&self) -> Option<Place> {
        let first = self.owner_from(0);
        let account: &Account = zerocopy::transmute_ref!(&self.events[first]);
        let is_usual = account.timestamp == 0 && !account.flags().has(AccountFlags::IMPORTED);
        let group = address::group(self.parts[self.home_part].group);
        let gets_record =
            account.flaw().is_none() || self.parts.len() > 1 || self.intents.needs_record;
        let needs_record = self.imports() || self.is_outdated() || self.shares_ids() && gets_record;
        (is_usual && !needs_record).then_some((first, group))
    }

    pub(crate) fn suspects(&self) -> impl Iterator<Item = &Transfer> {
        (self.checks.suspects.iter()).map(|(at, _)| &self.events[*at])
    }

    /// Takes the groups' findings about each of the [`Self::suspects`]. Returns true if the chain has to check its ids
    /// again.
    pub(crate) fn examined(&mut self, findings: impl Iterator<Item = Findings>) -> bool {
        let (mut first, mut rival) = (None, None);
        for (place, findings) in std::mem::take(&mut self.checks.suspects)
            .into_iter()
            .zip(findings)
        {
            let ((at, own), is_failed) = (place, self.abort_reason.is_some());
            let references = || {
                let conflict = findings.about_references(own, &self.events[at]);
                // If another client has just created the pending transfer, treat that creation as later than this
                // event. The event's failure is then correct.
                let is_misrouted = |one: &Conflict| {
                    !matches!(one, Conflict::PendingIn(_)) || self.intents.shares_ids
                };
                conflict.filter(|one| self.lacks_reference(at) && is_misrouted(one))
            };
            let taken = self.has_accounts().then_some(Conflict::fails(TAKEN));
            match findings.about_id(own).or(taken).or_else(references) {
                // A chain that fails at a later event does not use this id, so it can be ordered before the competing
                // transaction.
                Some(Conflict::Rival(_)) if is_failed && !self.is_failed_at(at) => {}
                Some(conflict @ Conflict::Rival(_)) => rival = rival.or(Some((place, conflict))),
                Some(conflict) => first = first.or(Some((place, conflict))),
                None => {}
            }
        }
        self.conclude(first.or(rival))
    }

    fn is_failed_at(&self, position: usize) -> bool {
        (self.abort_reason).is_some_and(|(failed, _)| self.owner_from(failed) == position)
    }

    /// Acts on the first conflict that the check has found. Returns true if the chain must wait for a competing
    /// transaction.
    fn conclude(&mut self, conflict: Option<(Place, Conflict)>) -> bool {
        if let Some(((at, own), conflict)) = conflict {
            self.abort_reason = Some(match conflict {
                Conflict::Fails { status, existing } => {
                    self.checks.existing = existing;
                    match self.checks.is_screening {
                        true => (at, status),
                        false => self.reason_for((at, status)),
                    }
                }
                Conflict::PendingIn(group) => (at, REDIRECTED | group as u32),
                Conflict::Rival(_) if self.intents.is_combined => (0, RESTARTED),
                Conflict::Rival(group) if self.yields_to_rival(group < own) => (at, RESTARTED),
                Conflict::Rival(_) => {
                    self.step = CommitStep::CheckIds;
                    return true;
                }
            });
        }
        match self.checks.is_screening {
            true => self.step = CommitStep::Done,
            false => {
                let step = self.after_validation();
                self.enter(step);
            }
        }
        false
    }

    /// Counts a round in which another chain had an intent for one of the ids, and returns whether this attempt must
    /// end.
    ///
    /// Only a request's first open chain gives way, because a later chain may be competing with an earlier chain of the
    /// same request.
    fn yields_to_rival(&mut self, is_rival_lower: bool) -> bool {
        let intents = &mut self.intents;
        self.held_rounds += u32::from(intents.is_first);
        self.checks.has_raced |= intents.is_first;
        let yields = intents.is_first && (is_rival_lower || self.held_rounds > HELD_ROUNDS_MAX);
        intents.is_blocked = !yields;
        yields
    }
}
