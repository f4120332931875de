//! Checks that unfinished chains of linked transfers are invisible to other requests, and that a
//! request's chains keep their order.
//!
//! - No account is overdrawn, and every change is one that a client or a reconciliation has caused.
//! - A transfer may be refused for its balance, a closed account or a missing pending transfer. The
//!   posted state must then justify the refusal at some point between the request and the row that
//!   records the failed id. So a chain that is voided later never causes a refusal, and a transfer can
//!   spend the money that its own chain pays in.
//! - A chain sees the effects of all earlier chains of its request, and its rows come after the rows of
//!   those chains.
//! - A failed chain uses up only one id, which belongs to the transfer that the answer names as the cause.
//!
//! A resolver of abandoned transactions, or a reconciliation, ends each transaction without regard to
//! the rest of its request. The last two checks therefore cover only *undisturbed* requests, and only the
//! groups of the client's region. A request is undisturbed if it was answered before a resolver or a
//! reconciliation could take part, and no restore has undone it.

use std::collections::{BTreeMap, BTreeSet};

use ledger::change::ChangeKind;
use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transfer::Transfer;
use transaction::resolver::PATIENCE_NS;

use super::Payments;
use super::balances::{Balances, Journal};
use crate::faults::Kind;

use crate::stack::bank::{Bank, is_counter_entry, payment_of};
use crate::stack::payer::contests::is_contested;
use crate::traits::Trait;
use crate::verdict::{Broken, Scope};
use crate::world::World;

/// A request that is answered within this time cannot have been touched by a resolver of abandoned
/// transactions. The value leaves a margin for clock errors.
const UNDISTURBED_NS: u64 = PATIENCE_NS / 3;

/// One request for transfers.
struct Request {
    payer: usize,
    local_cluster: usize,
    sent_at: u64,
    payments: Vec<usize>,
    /// For each group of the request, a change number. All changes below that number happened before
    /// the request was sent. Groups that were restored since then are left out.
    known: BTreeMap<Scope, u64>,
    /// The status of each transfer. The list is empty until the request is answered.
    statuses: Vec<Option<CreateTransferStatus>>,
    is_undisturbed: bool,
    /// The group in which the client may lack the right to pay, and the version of that group's rules
    /// when the request was sent.
    ///
    /// When the answer arrives, the field is cleared if the client had the right throughout.
    restricted: Option<(Scope, u64)>,
}

/// A transfer of an answered request.
struct Judged<'a> {
    scope: Scope,
    event: &'a Transfer,
    status: CreateTransferStatus,
    /// The transfers before it in its chain.
    earlier: &'a [(Scope, Transfer)],
}

/// Every request of a run.
#[derive(Default)]
pub(super) struct Requests {
    all: Vec<Request>,
    /// For each group, the number of the latest change that was seen, plus one.
    seen: BTreeMap<Scope, u64>,
    /// The payments that were sent in a request for several groups, and so may have been reserved.
    ///
    /// The value is a change number of the group. All changes below it happened before the first such request.
    pub(super) reserved: BTreeMap<(Scope, usize), u64>,
}

impl Requests {
    /// Records a new request of a payer in the region `local_cluster`, which has transfers in these groups.
    pub(super) fn sent(
        &mut self,
        world: &World,
        payer: usize,
        local_cluster: usize,
        payments: &[usize],
        scopes: BTreeSet<Scope>,
    ) {
        let known = |scope: Scope| {
            let seen = self.seen.entry(scope).or_default();
            let last = world
                .whole_changes(scope, *seen)
                .into_iter()
                .rfind(|one| world.is_ledger_of(scope, one.event.ledger.get()));
            *seen = last.map_or(*seen, |last| last.number.get() + 1);
            (scope, *seen)
        };
        let known: BTreeMap<Scope, u64> = scopes.into_iter().map(known).collect();
        for (scope, number) in known.iter().filter(|_| known.len() > 1) {
            for payment in payments {
                let least = self.reserved.entry((*scope, *payment)).or_insert(*number);
                *least = (*least).min(*number);
            }
        }
        let last = Scope::new(
            local_cluster,
            world.plan.asked.topology.clusters[local_cluster].groups - 1,
        );
        self.all.push(Request {
            payer,
            local_cluster,
            sent_at: world.now,
            payments: payments.to_vec(),
            known,
            statuses: Vec::new(),
            is_undisturbed: false,
            restricted: world
                .plan
                .has(Trait::Rules)
                .then(|| (last, world.version_in_force(last))),
        });
    }

    /// Records the answer to a payer's latest request.
    pub(super) fn answered(
        &mut self,
        world: &World,
        payer: usize,
        results: &[CreateResult],
        may_reconcile: bool,
    ) {
        let request = self.all.iter_mut().rfind(|one| one.payer == payer);
        let request = request.expect("the payer has sent it");
        request.statuses = results.iter().map(CreateResult::transfer_status).collect();
        request
            .restricted
            .take_if(|(scope, since)| !world.has_withheld_right(*scope, *since));
        // After a clock jump, a resolver may mistake a recent transaction for an abandoned one.
        let has_jumps = [Kind::ClockStep, Kind::Strobe, Kind::Freeze]
            .iter()
            .any(|kind| world.faults.contains_key(kind.name()));
        let may_end_early = has_jumps || may_reconcile || world.plan.has_early_resolvers();
        request.is_undisturbed = world.now - request.sent_at < UNDISTURBED_NS && !may_end_early;
    }

    /// Forgets the history of a cluster that was restored. `complete` has the payments that had finished
    /// when the backup was taken.
    ///
    /// A request with any other payment no longer counts as undisturbed. The restored cluster may
    /// receive a delayed duplicate of that request and execute it again. If a transfer fails then, its
    /// id is spent, but the client has its answer already and ignores the second answer.
    pub(super) fn went_back(&mut self, cluster: usize, complete: &BTreeSet<usize>) {
        for request in self
            .all
            .iter_mut()
            .filter(|one| one.local_cluster == cluster)
        {
            request.is_undisturbed &= request.payments.iter().all(|one| complete.contains(one));
        }
        let known = self.all.iter_mut().map(|request| &mut request.known);
        for numbers in known.chain([&mut self.seen]) {
            numbers.retain(|scope, _| scope.cluster != cluster);
        }
    }
}

impl Payments {
    /// Compares the answers with the history of every group that keeps ledgers.
    pub(super) fn judge_isolation(&self, world: &World, bank: &Bank) -> Result<(), Broken> {
        let ledger_clusters = world.scopes().filter(|one| bank.keeps_ledgers(one.cluster));
        for scope in ledger_clusters {
            let mut changes = world.whole_changes(scope, 0);
            let meant_for = |id| {
                payment_of(id).and_then(|(number, index)| self.all.get(number)?.events.get(index))
            };
            changes.retain(|one| {
                !world.plan.has_splits()
                    || meant_for(one.event.transfer_id.get()).is_none_or(|event| event.0 == scope)
            });
            let journal = Journal::new(&changes, self);
            if let Some(after) = journal.states.iter().position(Balances::has_overdraft) {
                let id = journal.rows[after - 1].id;
                return Err(broken(scope, id, "it has overdrawn an account"));
            }
            let is_booked =
                |id: u128| is_contested(id) || world.plan.has_backup() && is_counter_entry(id);
            if let Some(id) = journal.foreign.iter().find(|id| !is_booked(**id)) {
                return Err(broken(scope, *id, "it is a change that nobody asked for"));
            }
            // A group split does not wait for a refused transaction, so the refusal's audit record may
            // be in the group that had the ledger before the split.
            let mut denied = BTreeSet::new();
            for ancestor in world.plan.lineage(scope) {
                denied.extend(world.denied(ancestor)?);
            }
            for request in &self.requests.all {
                self.judge_request(request, scope, &journal, &denied)?;
            }
            self.judge_spent_ids(scope, &journal)?;
        }
        self.judge_accounts_found(world, bank)
    }

    /// Checks that no group split has made a transfer fail with `DebitAccountNotFound`. Runs with
    /// rules, other regions or restores are skipped, because that status can be correct there.
    fn judge_accounts_found(&self, world: &World, bank: &Bank) -> Result<(), Broken> {
        if !world.plan.has_splits()
            || world.plan.has(Trait::Rules)
            || bank.map(false).is_some()
            || !self.restored.is_empty()
        {
            return Ok(());
        }
        let mut all = self
            .requests
            .all
            .iter()
            .flat_map(|request| self.judged(request));
        let refused = all.find(|one| one.status == CreateTransferStatus::DebitAccountNotFound);
        refused.map_or(Ok(()), |one| {
            Err(broken(
                one.scope,
                one.event.id.get(),
                "its account was not found",
            ))
        })
    }

    /// Returns a request's transfers with their statuses, or nothing if it was not answered.
    fn judged<'a>(&'a self, request: &'a Request) -> impl Iterator<Item = Judged<'a>> {
        let indexes = request.payments.iter().flat_map(move |&payment| {
            (0..self.all[payment].events.len()).map(move |index| (payment, index))
        });
        let answered = indexes.zip(&request.statuses);
        answered.filter_map(move |((payment, index), status)| {
            let events = &self.all[payment].events;
            Some(Judged {
                scope: events[index].0,
                event: &events[index].1,
                status: (*status)?,
                earlier: &events[..index],
            })
        })
    }

    /// Checks the refusals and the order of a request's transfers in one group. `denied` has the ids of
    /// the transfers that were refused because the client lacked a permission.
    fn judge_request(
        &self,
        request: &Request,
        scope: Scope,
        journal: &Journal,
        denied: &BTreeSet<u128>,
    ) -> Result<(), Broken> {
        let Some(known) = request.known.get(&scope) else {
            return Ok(());
        };
        let first = journal.rows.partition_point(|row| row.number < *known);
        let keeps_order = request.is_undisturbed && scope.cluster == request.local_cluster;
        // These are the indexes of the rows that the request has added so far.
        let mut own: Vec<usize> = Vec::new();
        for judged in self.judged(request).filter(|one| one.scope == scope) {
            let id = judged.event.id.get();
            if !denied.contains(&id) && !self.is_true(&judged, journal, first, &own) {
                let how = format!(
                    "it was refused for a reason that the posted books never gave: {:?}",
                    judged.status
                );
                return Err(broken(scope, id, &how));
            }
            // A refusal for a missing permission leaves the id free, so a later request may add its row. The audit
            // trail does not record such a refusal if the pending transfer is also missing.
            let is_unrecorded = judged.status == CreateTransferStatus::PendingTransferNotFound
                && request.restricted.is_some_and(|one| one.0 == scope);
            let adds_row = judged.status == CreateTransferStatus::Created
                || judged.status.spends_id() && !denied.contains(&id) && !is_unrecorded;
            if let Some(&index) = journal
                .row_indexes
                .get(&id)
                .filter(|_| adds_row && keeps_order)
            {
                if own.last().is_some_and(|last| *last > index) {
                    return Err(broken(scope, id, &self.overtaking(request, journal)));
                }
                own.push(index);
            }
        }
        Ok(())
    }

    /// Describes, for a failure report, all requests that share a payment with `request`, whose rows
    /// are out of order.
    fn overtaking(&self, request: &Request, journal: &Journal) -> String {
        let mut text = format!(
            "it has overtaken an earlier transfer of its request from {} ns",
            request.sent_at
        );
        for other in self
            .requests
            .all
            .iter()
            .filter(|one| one.payments.iter().any(|it| request.payments.contains(it)))
        {
            text += &format!(
                "\n  request from {} ns, payments {:x?}",
                other.sent_at, other.payments
            );
            for Judged {
                scope,
                event,
                status,
                ..
            } in self.judged(other)
            {
                let (id, ledger, flags) = (event.id.get(), event.ledger, event.flags);
                let row = journal
                    .row_indexes
                    .get(&id)
                    .map(|at| journal.rows[*at].number);
                text += &format!(
                    "\n    {id:#x}, {scope}, ledger {ledger}, flags {flags}: {status:?}, row {row:?}"
                );
            }
        }
        text
    }

    /// Returns whether the ledger's state justified a transfer's status at some point from the row
    /// `first` on. The rows in `own` are included in every such state, because earlier chains of
    /// the same request added them.
    fn is_true(&self, judged: &Judged<'_>, journal: &Journal, first: usize, own: &[usize]) -> bool {
        use CreateTransferStatus as S;
        let event = judged.event;
        let state_at = |point: usize| {
            let mut balances = journal.states[point];
            for index in own.iter().filter(|index| **index >= point) {
                balances.apply(&journal.rows[*index].movement);
            }
            for (_, earlier) in judged.earlier.iter().filter(|one| one.0 == judged.scope) {
                balances.execute(earlier, self);
            }
            balances
        };
        let spent_at = journal.row_indexes.get(&event.id.get()).copied();
        let mut states = (first..=spent_at.unwrap_or(journal.rows.len())).map(state_at);
        match judged.status {
            S::ExceedsCredits => states.any(|state| {
                state.available(event.debit_account_id.get()) < event.amount.get() as i128
            }),
            S::DebitAccountAlreadyClosed | S::CreditAccountAlreadyClosed => {
                states.any(|state| state.has_closed_account())
            }
            S::PendingTransferNotFound => {
                let pending = journal.row_indexes.get(&event.pending_id.get());
                pending.is_none_or(|index| {
                    let is_stored = journal.rows[*index].movement.kind == ChangeKind::Pending;
                    !is_stored || *index >= first && !own.contains(index)
                })
            }
            _ => true,
        }
    }

    /// Checks that every id that a group has recorded as failed was reported as failed to a payer of
    /// the group's region.
    fn judge_spent_ids(&self, scope: Scope, journal: &Journal) -> Result<(), Broken> {
        let (mut reported, mut checked) = (BTreeSet::new(), BTreeMap::new());
        for request in &self.requests.all {
            let spending = self.judged(request).filter(|one| one.status.spends_id());
            reported.extend(spending.map(|one| one.event.id.get()));
            for payment in &request.payments {
                *checked.entry(*payment).or_insert(true) &=
                    request.is_undisturbed && request.local_cluster == scope.cluster;
            }
        }
        let rows = journal.rows.iter();
        let mut spent = rows.filter(|row| row.movement.kind == ChangeKind::Spent);
        let is_checked = |(payment, _)| checked.get(&payment) == Some(&true);
        let unreported = spent
            .find(|row| payment_of(row.id).is_some_and(is_checked) && !reported.contains(&row.id));
        let how = "its id is spent, although no answer blamed it";
        unreported.map_or(Ok(()), |row| Err(broken(scope, row.id, how)))
    }
}

fn broken(scope: Scope, id: u128, how: &str) -> Broken {
    Broken::Panicked(format!(
        "chains are isolated: {scope}: transfer {id:#x}: {how}"
    ))
}
