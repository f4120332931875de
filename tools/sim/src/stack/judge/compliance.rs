//! Checks that the compliance rules are enforced, using the groups' changes and audit trails and the
//! nodes' logs.
//!
//! - Every version of the rules was signed by two approvers, and all groups of a region end with the
//!   same version.
//! - No limit on a sum of payments is exceeded, no frozen account pays, and no client pays without the
//!   right to do so.
//! - No forbidden transfer reaches another region, and every transfer that reaches another region also
//!   exists in the payer's region.
//! - No answer is sent before enough sites have its log entry, and a node at a site that the rules
//!   forbid receives no entries.
//! - A refusal by a rule has an explanation, and no third region learns why a transfer was refused.
//!
//! A payment is *ruled* if it was first sent after all groups of its region had rules in force.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use engine::changes::Source;
use engine::{ClientError, GroupId};
use ledger::change::{ChangeEvent, ChangeKind};
use ledger::instruction::operation::{RESERVE, RESOLVE};
use ledger::ledger::Ledger;
use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transaction::{reserves, resolves};
use ledger::transfer::TransferFlags;
use machine::caller::{self, Caller};
use machine::ids::Term;
use machine::state_machine::StateMachine;
use rulebook::stored::{self, Recorded};
use rules::policy::Policy;
use rules::rights::Right;
use rules::trail::{Event, Subject};
use rules::version::Version;

use super::{Payment, Payments};
use crate::stack::bank::{Bank, payment_of};
use crate::stack::officers::{
    FORBIDDEN_NODE, LARGE, REMOTE_AMOUNT_MAX, limit, site, sites_demanded,
};
use crate::traits::Trait;
use crate::verdict::{Broken, Scope};
use crate::world::World;

#[derive(Default)]
pub(super) struct Compliance {
    /// For each region, the time since which all its groups have had rules in force.
    ruled_since: BTreeMap<usize, u64>,
    /// The groups in which all nodes know a version of the rules that forbids `FORBIDDEN_NODE`.
    ///
    /// Each record has that version, the Raft term, and the last log index when the record was made. A
    /// new term resets the record, because the forbidden node may have been that term's leader and
    /// written entries.
    exiled: BTreeMap<Scope, ((u64, Option<Term>), u64)>,
}

impl Compliance {
    pub(super) fn went_back(&mut self, cluster: usize) {
        self.ruled_since.remove(&cluster);
        self.exiled.retain(|scope, _| scope.cluster != cluster);
    }
}

/// An adapter through which the production code reads the rules from a ledger.
struct LedgerSource<'a>(&'a Ledger);

impl Source for LedgerSource<'_> {
    fn query(&mut self, _: GroupId, operation: u8, body: &[u8]) -> Result<Bytes, ClientError> {
        let mut reply = Vec::new();
        self.0.query(operation, body, &mut reply);
        Ok(reply.into())
    }
}

fn broken(scope: Scope, id: u128, how: &str) -> Broken {
    Broken::Panicked(format!("the rules hold: {scope}: {id:#x}: {how}"))
}

impl World {
    /// Returns a group's newest policy. The inner `None` means that the group has no policy, and the
    /// outer `None` that no replica could be read.
    pub(in crate::stack) fn newest_policy(&self, scope: Scope) -> Option<Option<Policy>> {
        let (_, accepted) =
            self.newest(scope, |it| stored::newest(&mut LedgerSource(it)).ok())??;
        Some(accepted.map(|one| one.version.policy().clone()))
    }

    /// Returns whether any version of the rules, from the version `since` to the one in force, restricts
    /// the clients' rights. They may then have lacked the right to pay in the region's last ledger.
    pub(super) fn has_withheld_right(&self, scope: Scope, since: u64) -> bool {
        let version = |number| {
            self.newest(scope, |it| {
                stored::version(&mut LedgerSource(it), 0, number).ok()?.1
            })?
        };
        (since..=self.version_in_force(scope))
            .filter_map(version)
            .any(|one| one.version.policy().clients.is_some())
    }

    pub(super) fn version_in_force(&self, scope: Scope) -> u64 {
        let state = self.newest(scope, |it| {
            stored::version(&mut LedgerSource(it), 0, 0).ok()
        });
        state.flatten().map_or(0, |(state, _)| state.in_force.get())
    }

    /// Returns a group's audit trail, oldest record first.
    fn trail(&self, scope: Scope) -> Result<Vec<Recorded>, Broken> {
        let mut all = Vec::new();
        let read = self.newest(scope, |it| {
            stored::trail(&mut LedgerSource(it), 0, |record| all.push(record))
        });
        read.transpose()
            .map_err(|error| broken(scope, 0, &error.to_string()))?;
        all.reverse();
        Ok(all)
    }

    /// Returns the ids of the events that a group has refused because their clients lacked a right.
    pub(super) fn denied(&self, scope: Scope) -> Result<BTreeSet<u128>, Broken> {
        let trail = self.plan.has(Trait::Rules).then(|| self.trail(scope));
        let id = |record: Recorded| match record.entry.event {
            Event::Refusal(refusal) if refusal.rule.is_none() => Some(refusal.facts.id),
            _ => None,
        };
        Ok(trail
            .transpose()?
            .into_iter()
            .flatten()
            .filter_map(id)
            .collect())
    }

    /// Returns a violation if a group lacks the newest version of its region's rules.
    pub(super) fn lagging_rules(&self) -> Option<Broken> {
        let differs = |scope: &Scope| {
            self.newest_policy(*scope) != self.newest_policy(Scope { group: 0, ..*scope })
        };
        let scope = self
            .scopes()
            .filter(|_| self.plan.has(Trait::Rules))
            .find(differs)?;
        Some(broken(scope, 0, "it lacks the newest version"))
    }

    /// Finds the first entry since the time `since` that contains `id`, and returns the number of
    /// sites that may have a copy of it.
    fn sites_with(&self, scope: Scope, id: u128, since: u64) -> Option<usize> {
        let index = self.chronicle.read(|groups| {
            let recent = groups
                .get(&scope)?
                .iter()
                .rev()
                .take_while(|(_, one)| one.seen_at >= since);
            let found =
                recent.filter(|(_, one)| one.payload.windows(16).any(|it| it == id.to_le_bytes()));
            found.map(|(index, _)| *index).min()
        })?;
        let holders = self.holders_of(scope, index);
        Some(BTreeSet::from_iter(holders.map(|node| site(&self.plan, node.id))).len())
    }
}

impl Payments {
    fn is_ruled(&self, payment: &Payment) -> bool {
        let since = self.compliance.ruled_since.get(&payment.local_cluster);
        let is_kept = payment.lost_in.is_empty() && !payment.is_decision_lost;
        is_kept
            && since
                .zip(payment.attempts.first())
                .is_some_and(|(since, first)| first.sent_at > *since)
    }

    /// Notes which regions have rules, and checks that a forbidden node's log does not grow.
    pub(in crate::stack) fn watch_rules(
        &mut self,
        world: &World,
        bank: &Bank,
    ) -> Result<(), Broken> {
        for cluster in 0..bank.ledger_clusters() {
            let mut own = world.scopes().filter(|scope| scope.cluster == cluster);
            if own.all(|scope| world.version_in_force(scope) > 0) {
                self.compliance
                    .ruled_since
                    .entry(cluster)
                    .or_insert(world.now);
            } else {
                self.compliance.went_back(cluster);
            }
        }
        for scope in world
            .scopes()
            .filter(|_| world.plan.asked.faults.is_empty())
        {
            let forbidding = world
                .newest_policy(scope)
                .flatten()
                .filter(|it| it.residency.sites.is_some());
            let nodes = world.nodes_of(scope.cluster).into_iter();
            let replicas =
                Vec::from_iter(nodes.filter_map(|node| Some((node.id, node.replica(scope)?))));
            let is_aware = |one: &(_, &shard::group::replica::Replica)| {
                one.0 == FORBIDDEN_NODE && one.1.raft.leader() != Some(FORBIDDEN_NODE)
                    || one
                        .1
                        .machine
                        .hooks()
                        .placement
                        .residency()
                        .is_some_and(|it| {
                            one.0 != FORBIDDEN_NODE
                                && !it.permits_node(&site(&world.plan, FORBIDDEN_NODE), None, true)
                        })
            };
            let Some(policy) =
                forbidding.filter(|_| replicas.len() == 3 && replicas.iter().all(is_aware))
            else {
                self.compliance.exiled.remove(&scope);
                continue;
            };
            let ends = replicas
                .iter()
                .map(|(node, one)| (*node, one.raft.last_index().0));
            let end = ends.clone().map(|(_, end)| end).max().unwrap_or(0);
            let term = replicas.iter().map(|(_, one)| one.raft.term()).max();
            let now = ((policy.version, term), end);
            let known = self.compliance.exiled.entry(scope).or_insert(now);
            if known.0 != now.0 {
                *known = now;
            }
            if ends
                .into_iter()
                .any(|(node, end)| node == FORBIDDEN_NODE && end > known.1)
            {
                return Err(broken(
                    scope,
                    0,
                    "a node at a forbidden site has received an entry",
                ));
            }
        }
        Ok(())
    }

    /// Checks the answer that a payer has just received for one payment.
    pub(super) fn judge_ruled_answer(
        &self,
        world: &World,
        number: usize,
        results: &[CreateResult],
    ) -> Result<(), Broken> {
        use CreateTransferStatus as S;
        let payment = &self.all[number];
        let own = payment
            .events
            .iter()
            .zip(results)
            .filter(|((scope, _), _)| scope.cluster == payment.local_cluster);
        for ((scope, event), result) in own.filter(|_| self.is_ruled(payment)) {
            let id = event.id.get();
            let is_large = event.amount.get() > LARGE
                && !event
                    .flags()
                    .has(TransferFlags::BALANCING | TransferFlags::RESOLVING);
            match result.transfer_status() {
                Some(S::Created | S::Exists)
                    if is_large && world.has_transfer(&(*scope, *event)) =>
                {
                    let sites = world.sites_with(*scope, id, payment.attempts[0].sent_at);
                    if sites.is_some_and(|sites| sites < sites_demanded(&world.plan)) {
                        return Err(broken(
                            *scope,
                            id,
                            "it was answered before enough sites had it",
                        ));
                    }
                }
                // A failed version condition is also mapped to this status, but has no explanation in
                // the audit trail.
                Some(S::CreditAccountNotFound)
                    if payment.events.len() == 1 && !payment.has_condition() =>
                {
                    let found = world.newest(*scope, |it| {
                        (
                            it.account(event.credit_account_id.get()),
                            rulebook::explanation::why(&mut LedgerSource(it), 1, id).ok(),
                        )
                    });
                    if found.is_some_and(|(account, why)| {
                        account.is_some() && why.is_some_and(|all| all.is_empty())
                    }) && world.is_spent(*scope, id)
                    {
                        return Err(broken(*scope, id, "its refusal has no explanation"));
                    }
                }
                _ => {}
            }
        }
        Ok(())
    }

    /// Checks that a group does not learn why another region's transfer was refused. Other regions may
    /// report a refusal by a rule to this group only for a transfer of the group's own region.
    fn judge_causes(&self, world: &World, scope: Scope) -> Result<(), Broken> {
        let (mut payments, refused) = (
            BTreeMap::new(),
            CreateTransferStatus::CreditAccountNotFound.number(),
        );
        world.chronicle.read(|groups| {
            for entry in groups.get(&scope).into_iter().flat_map(BTreeMap::values) {
                match caller::split(entry.operation, &entry.payload) {
                    (Some(Caller::PEERING), RESERVE, body) => {
                        let all = reserves(body).into_iter().flatten();
                        payments.extend(all.filter_map(|(head, events)| {
                            Some((head.number.get(), payment_of(events[0].id.get())?.0))
                        }));
                    }
                    (Some(Caller::PEERING), RESOLVE, body) => {
                        for void in resolves(body)
                            .into_iter()
                            .flatten()
                            .filter(|one| one.status == refused)
                        {
                            let failed = payments
                                .get(&void.number.get())
                                .and_then(|at| self.transfer_at(*at, void.event.get() as usize));
                            if let Some((_, event)) =
                                failed.filter(|one| one.0.cluster != scope.cluster)
                            {
                                return Err(broken(
                                    scope,
                                    event.id.get(),
                                    "a third region has learned why it was refused",
                                ));
                            }
                        }
                    }
                    _ => {}
                }
            }
            Ok(())
        })
    }

    /// Returns the earliest change number in `scope` at which a transfer can have been reserved.
    ///
    /// The transfer has the position `index` in the payment `at`. Returns `None` if the payment was
    /// never sent in a request for several groups.
    fn earliest_reservation(&self, at: usize, index: usize, scope: Scope) -> Option<&u64> {
        // Reservations are recorded under the group that has the transfer's ledger after all splits.
        let event = self.all.get(at)?.events.get(index);
        let last_holder = event.map_or(scope, |(holder, _)| *holder);
        self.requests.reserved.get(&(last_holder, at))
    }

    /// Compares the history of every group that keeps ledgers with its rules.
    pub(super) fn judge_compliance(&self, world: &World, bank: &Bank) -> Result<(), Broken> {
        let mut kept = BTreeSet::new();
        for scope in world
            .scopes()
            .filter(|one| world.plan.has(Trait::Rules) && bank.keeps_ledgers(one.cluster))
        {
            self.judge_causes(world, scope)?;
            let trail = world.trail(scope)?;
            kept.extend(trail.iter().filter_map(|record| match &record.entry.event {
                Event::Outgoing {
                    transfer,
                    is_posted: true,
                } => Some(transfer.id),
                _ => None,
            }));
            let mut records = trail.iter().peekable();
            let mut state = Replay {
                seed: world.plan.seed,
                ..Replay::default()
            };
            for change in world.changes(scope) {
                state.next = change.number.get();
                while let Some(record) = records.next_if(|it| it.position <= change.number.get()) {
                    state.follow(record).map_err(|how| broken(scope, 0, how))?;
                }
                state
                    .take(self, scope, &change.event)
                    .map_err(|how| broken(scope, change.event.transfer_id.get(), how))?;
            }
            records
                .try_for_each(|record| state.follow(record))
                .map_err(|how| broken(scope, 0, how))?;
        }
        for payment in self.all.iter().filter(|payment| self.is_ruled(payment)) {
            let remote = payment
                .events
                .iter()
                .filter(|one| one.0.cluster != payment.local_cluster && world.has_transfer(one));
            for (scope, event) in remote {
                if event.amount.get() > REMOTE_AMOUNT_MAX || !kept.contains(&event.id.get()) {
                    return Err(broken(
                        *scope,
                        event.id.get(),
                        "its home region has not judged it, or not kept it",
                    ));
                }
            }
        }
        Ok(())
    }
}

impl World {
    /// Returns whether the most advanced running replica has recorded the id of a refused transfer as
    /// used.
    fn is_spent(&self, scope: Scope, id: u128) -> bool {
        self.changes(scope)
            .iter()
            .any(|one| one.event.transfer_id == id)
    }
}

/// One group's rules and the payment totals that the rules limit, at one point of the group's history.
#[derive(Default)]
struct Replay {
    seed: u64,
    /// The number of the change that comes next.
    next: u64,
    policies: BTreeMap<u64, Policy>,
    version: u64,
    /// The number of the first change after each switch to another version of the rules.
    switches: Vec<u64>,
    /// The frozen accounts, each with the number of the first change after it was frozen.
    frozen: BTreeMap<u128, u64>,
    /// The sum that each account has paid or reserved. Payments that may predate the rules are left out.
    used: BTreeMap<u128, u128>,
    /// The amount of each pending transfer that counts in `used`.
    pendings: BTreeMap<u128, u128>,
}

impl Replay {
    fn follow(&mut self, record: &Recorded) -> Result<(), &'static str> {
        match &record.entry.event {
            Event::Version { encoded, .. } => {
                let version = Version::decode(encoded).ok_or("a version is malformed")?;
                if version.signatures.len() < 2 {
                    return Err("a version has only one signature");
                }
                self.policies
                    .insert(record.version, version.policy().clone());
            }
            Event::Switch { .. } => {
                self.version = record.version;
                self.switches.push(self.next);
            }
            Event::Change(change)
                if matches!(change.subject, Subject::Mark | Subject::MarkOwner) =>
            {
                _ = self.frozen.entry(change.account).or_insert(self.next)
            }
            Event::Change(change) => _ = self.frozen.remove(&change.account),
            _ => {}
        }
        Ok(())
    }

    fn take(
        &mut self,
        payments: &Payments,
        scope: Scope,
        event: &ChangeEvent,
    ) -> Result<(), &'static str> {
        let (id, account, amount) = (
            event.transfer_id.get(),
            event.debit_account.id.get(),
            event.transfer_amount.get(),
        );
        let (used, kind) = (
            self.used.entry(account).or_default(),
            event.kind().expect("a known kind"),
        );
        let pending = if kind == ChangeKind::Expired {
            id
        } else {
            event.transfer_pending_id.get()
        };
        if let Some(reserved) = self.pendings.remove(&pending) {
            *used -= reserved
                - if kind == ChangeKind::Posted {
                    amount
                } else {
                    0
                };
        }
        let is_own = |at: &usize| {
            payments
                .all
                .get(*at)
                .is_some_and(|it| it.local_cluster == scope.cluster)
        };
        let payment = payment_of(id).filter(|(at, _)| is_own(at));
        // A cross-group payment is checked against the rules when it is reserved. Its rows do not
        // record that time, so the earliest possible time is used.
        let reserved =
            payment.and_then(|(at, index)| payments.earliest_reservation(at, index, scope));
        let is_judged_after = |change: &u64| reserved.is_none_or(|known| change < known);
        if payment.is_none() || !self.switches.first().is_some_and(is_judged_after) {
            return Ok(());
        }
        if matches!(kind, ChangeKind::SinglePhase | ChangeKind::Pending) {
            *used += amount;
            self.pendings
                .extend((kind == ChangeKind::Pending).then_some((id, amount)));
            if amount > 0 && *used > limit(self.seed, self.version) {
                return Err("it has exceeded a total");
            }
        }
        let rights = self
            .policies
            .get(&self.version)
            .filter(|_| self.switches.last().is_some_and(is_judged_after))
            .and_then(|it| it.rights_of(&Caller::LOCAL));
        match kind {
            ChangeKind::Expired | ChangeKind::Spent => Ok(()),
            _ if rights.is_some_and(|it| !it.ledgers(Right::Pay).contains(event.ledger.get())) => {
                Err("its client lacked the right")
            }
            _ if kind != ChangeKind::Voided
                && self.frozen.get(&account).is_some_and(is_judged_after) =>
            {
                Err("a frozen account has paid")
            }
            _ => Ok(()),
        }
    }
}
