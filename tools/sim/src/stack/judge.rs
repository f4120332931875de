//! Checks that the gateways' answers are truthful, and that the ledgers are consistent at the end.
//!
//! - If a payment is refused, it was not booked before the request was sent, and that request does not
//!   book it. A payment that is answered `created` or `exists` is complete.
//! - Without faults no payment expires, and none waits for a decision cluster that was dead before the
//!   payment began. If a site stops answering, this must hold again a few seconds later.
//! - A closed account has no balance, and no reservation stays open.
//! - No two groups of a cluster assign the same timestamp.
//! - A region reports any partner region that lacks one of its payments. No such report occurs unless a
//!   cluster was restored.
//!
//! Only the payments that a restore has lost are exempt from these checks. If the restored region was a
//! payee, the payment is exempt in that region. If the commit decision was lost, the payment is exempt
//! everywhere. In worlds with backups, the module `restored` checks those payments too. `isolation`
//! checks the reasons for refusals, and the order within a request. `lookups` and `balance_reads` check
//! what readers see.

mod balance_reads;
mod balances;
mod compliance;
mod details;
mod isolation;
mod lookups;
mod restored;

use std::collections::{BTreeMap, BTreeSet};
use std::convert::Infallible;

use engine::changes::Cursor;
use ledger::account::AccountFlags;
use ledger::change::Change;
use ledger::details::Details;
use ledger::instruction::operation;
use ledger::ledger::Ledger;
use ledger::partners::PartnerPayment;
use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transaction::OpenTransaction;
use ledger::transfer::{Transfer, TransferFlags};
use transaction::address;
use zerocopy::FromBytes;

use self::compliance::Compliance;
use self::isolation::Requests;
use self::lookups::Lookups;
use crate::chance::Chance;
use crate::chronicle::Watched;
use crate::ledger_reads::{changes, open_transactions, read};
use crate::node::cluster_id;
use crate::stack::bank::{CLOSED_ACCOUNT, Events, account_id, payment_of};
use crate::stack::{MILLISECOND, SECOND, Stack, worlds};
use crate::traits::Trait;
use crate::verdict::{Broken, Scope};
use crate::world::World;

/// The time after the faults within which payers must have their answers and resolvers must have
/// ended all transactions.
const SETTLED_NS: u64 = 40 * SECOND;
/// The time within which every node has compared its payments with its partner regions.
const CHECKED_NS: u64 = 4 * SECOND;
/// The time within which a request must fail over from a dead decision cluster, even if its
/// payments wait for each other.
const FAILOVER_NS: u64 = 8 * SECOND;
/// When a site stops answering, its outage may disturb requests for at most this long.
const DARK_NS: u64 = 5 * SECOND;

#[derive(Clone, Copy, PartialEq, Eq)]
enum PaymentAnswer {
    Created,
    Exists,
    Refused,
}

struct PaymentRequest {
    payer: usize,
    sent_at: u64,
    /// True if a part of the payment was already in a ledger when the request was sent.
    had_happened: bool,
    answer: Option<PaymentAnswer>,
}

struct Payment {
    local_cluster: usize,
    events: Events,
    /// The details (attachments, value dates and conditions) of each event. The list is empty if the
    /// payment has none.
    details: Vec<Details>,
    attempts: Vec<PaymentRequest>,
    /// The clusters that may have lost their part of the payment in a restore.
    lost_in: BTreeSet<usize>,
    is_decision_lost: bool,
}

/// Every payment of a run, with the answers that clients received for it.
#[derive(Default)]
pub(super) struct Payments {
    all: Vec<Payment>,
    requests: Requests,
    compliance: Compliance,
    lookups: Lookups,
    balance_reads: balance_reads::BalanceReads,
    restored: BTreeSet<usize>,
    /// The time at which a site stopped answering in a world without faults.
    pub(super) dark_at: Option<u64>,
    /// True if a decision cluster is dead, so that the bank is not healthy.
    pub(super) has_dead_decider: bool,
    /// For each account, the time of the last answer to a request with a balancing or closing transfer
    /// on that account. It is recorded only while a decision cluster is dead.
    released_at: BTreeMap<(Scope, u128), u64>,
    /// The changes that a reader had seen in a group just before the group's cluster was restored.
    readers: Vec<(Scope, Vec<Change>)>,
}

impl Payments {
    /// Adds a payment and returns its number. The payment is built from that number.
    pub(super) fn add(
        &mut self,
        local_cluster: usize,
        events: impl FnOnce(u64) -> Events,
    ) -> usize {
        self.all.push(Payment {
            local_cluster,
            events: events(self.all.len() as u64),
            details: Vec::new(),
            attempts: Vec::new(),
            lost_in: BTreeSet::new(),
            is_decision_lost: false,
        });
        self.all.len() - 1
    }

    /// Returns whether the run has as many payments as its limit on requests allows.
    pub(super) fn are_enough(&self, world: &World) -> bool {
        (world.plan.asked.requests_max).is_some_and(|most| self.all.len() as u64 >= most)
    }

    /// Picks an earlier payment at random, and returns it if it originates in the region
    /// `local_cluster`.
    ///
    /// The choice is limited to the latest payments, except in worlds that move old history out of memory.
    pub(super) fn earlier(
        &self,
        world: &World,
        local_cluster: usize,
        chance: &mut Chance,
    ) -> Option<usize> {
        let back = match world.plan.has(Trait::Horizon) && chance.permille(700) {
            true => 1 + chance.place(self.all.len() + 1),
            false => chance.magnitude(1, 64) as usize,
        };
        let number = self.all.len().checked_sub(back)?;
        (self.all[number].local_cluster == local_cluster).then_some(number)
    }

    /// Finds the latest payment from the region `local_cluster` that leaves transfers pending, and
    /// returns those transfers. A returned transfer has its timestamp if it is already stored.
    pub(super) fn pendings(&self, world: &World, local_cluster: usize) -> Events {
        let left = |events: &Events| -> Events {
            let is_left = |(_, event): &&(Scope, Transfer)| {
                event.flags().has(TransferFlags::PENDING)
                    && events.iter().all(|(_, other)| other.pending_id != event.id)
            };
            let stored = |&(scope, event): &(Scope, Transfer)| {
                (scope, world.stored(scope, &event).unwrap_or(event))
            };
            events.iter().filter(is_left).map(stored).collect()
        };
        // To exercise old history, every second payment searches only the first half of the run.
        let is_old = world.plan.has(Trait::Horizon) && self.all.len().is_multiple_of(2);
        let end = self.all.len() >> u8::from(is_old);
        let own = self.all[..end]
            .iter()
            .rev()
            .filter(|one| one.local_cluster == local_cluster);
        let found = own.map(|one| left(&one.events)).find(|all| !all.is_empty());
        found.unwrap_or_default()
    }

    /// Picks a random pending transfer from the region `local_cluster` that was sent alone, and not as
    /// part of a chain.
    pub(super) fn any_hold(
        &self,
        local_cluster: usize,
        chance: &mut Chance,
    ) -> Option<(Scope, Transfer)> {
        let own = self
            .all
            .iter()
            .filter(|one| one.local_cluster == local_cluster && one.events.len() == 1);
        let events = own.map(|one| one.events[0]);
        let holds = Vec::from_iter(events.filter(|one| one.1.flags().has(TransferFlags::PENDING)));
        (!holds.is_empty()).then(|| chance.pick(&holds))
    }

    /// Returns whether a request that was sent at this time may be slow or expire, because of a
    /// fault or of the world's distances and load.
    pub(super) fn is_excused(&self, world: &World, sent_at: u64) -> bool {
        !world.plan.asked.faults.is_empty()
            || !world.plan.has(Trait::Regions)
            || self.dark_at.is_some_and(|at| sent_at < at + DARK_NS)
    }

    /// Returns the transfer of a payment that has this id.
    fn transfer(&self, id: u128) -> Option<&Transfer> {
        let (number, index) = payment_of(id)?;
        Some(&self.all.get(number)?.events.get(index)?.1)
    }

    /// Records that a payer sends a new request with these payments, and returns their transfers.
    pub(super) fn sent(
        &mut self,
        world: &World,
        payer: usize,
        payments: &[usize],
    ) -> Vec<Transfer> {
        let events = payments.iter().flat_map(|number| &self.all[*number].events);
        let scopes = events.map(|(scope, _)| *scope).collect();
        let local_cluster = self.all[payments[0]].local_cluster;
        self.requests
            .sent(world, payer, local_cluster, payments, scopes);
        let mut transfers = Vec::new();
        for number in payments {
            let payment = &mut self.all[*number];
            if payment.attempts.is_empty() {
                payment.draw_details(world, *number);
            }
            let had_happened = payment.events.iter().any(|event| world.has_transfer(event));
            payment.attempts.push(PaymentRequest {
                payer,
                sent_at: world.now,
                had_happened,
                answer: None,
            });
            transfers.extend(payment.events.iter().map(|(_, event)| *event));
            if let ([(scope, _)], [_], [event]) = (
                &payment.events[..],
                &payment.attempts[..],
                &mut transfers[..],
            ) && payments.len() == 1
            {
                *event = world.as_import(*scope, *event).unwrap_or(*event);
            }
        }
        self.with_details(payments, &transfers)
    }

    /// Returns whether the request with these payments has waited too long. It is called when the answer arrives.
    fn has_waited_too_long(&mut self, payments: &[usize], sent_at: u64, now: u64) -> bool {
        if !self.has_dead_decider {
            return now - sent_at > FAILOVER_NS;
        }
        let payments = || payments.iter().map(|number| &self.all[*number]);
        let events = || payments().flat_map(|payment| &payment.events);
        let accounts = |(scope, event): &(Scope, Transfer)| {
            [event.debit_account_id, event.credit_account_id].map(|id| (*scope, id.get()))
        };
        // A balancing or closing transfer waits for all open payments on its account. Each payment's
        // gateway may have to detect by itself that the decision cluster is dead.
        let exclusive = TransferFlags::BALANCING | TransferFlags::CLOSING;
        let exclusive = events().filter(|(_, event)| event.flags().has(exclusive));
        let held = Vec::from_iter(exclusive.flat_map(accounts));
        (self.released_at).extend(held.iter().map(|account| (*account, now)));
        // If a request is queued behind such a transfer, its wait counts from the answer to that
        // transfer.
        let released = (events().flat_map(accounts)).filter_map(|one| self.released_at.get(&one));
        let began_at = released.fold(sent_at, |latest, at| latest.max(*at));
        // A request also waits for another session that has sent one of its payments.
        let sessions = 1 + u64::from(payments().any(|payment| payment.attempts.len() > 1));
        now - began_at > sessions * FAILOVER_NS
    }

    /// Records the answer to a payer's request, and runs the checks that need not wait for the end
    /// of the run.
    pub(super) fn answered(
        &mut self,
        world: &World,
        payer: usize,
        payments: &[usize],
        results: &[CreateResult],
    ) -> Result<(), Broken> {
        use CreateTransferStatus as S;
        let mut results = &self.without_pieces(payments, results)[..];
        let may_reconcile = world.plan.has_backup() && !self.restored.is_empty();
        self.requests.answered(world, payer, results, may_reconcile);
        for &number in payments {
            let own = results
                .split_off(..self.all[number].events.len())
                .expect("a result for each transfer");
            self.judge_ruled_answer(world, number, own)?;
            let payment = &mut self.all[number];
            let has = |status: S| {
                own.iter()
                    .any(|result| result.status.get() == status.number())
            };
            let answer = match (has(S::Created), has(S::Exists)) {
                (true, _) => PaymentAnswer::Created,
                (false, true) => PaymentAnswer::Exists,
                (false, false) => PaymentAnswer::Refused,
            };
            let attempt = payment
                .attempts
                .iter_mut()
                .rfind(|attempt| attempt.payer == payer);
            let attempt = attempt.expect("the payer has sent it");
            attempt.answer = Some(answer);
            if answer != PaymentAnswer::Refused {
                self.lookups.confirmed_at.entry(number).or_insert(world.now);
            }
            let sent_at = attempt.sent_at;
            let had_happened = attempt.had_happened;
            let is_late = self.has_waited_too_long(payments, sent_at, world.now);
            let payment = &self.all[number];
            let is_untrue = answer == PaymentAnswer::Refused && had_happened;
            if is_untrue && !payment.is_decision_lost && payment.lost_in.is_empty() {
                return Err(
                    payment.broken(number, "it was refused, although it had happened before")
                );
            }
            if answer == PaymentAnswer::Exists
                && payment.attempts.len() == 1
                && world.plan.has(Trait::LedgerClient)
            {
                return Err(payment.broken(
                    number,
                    "it was said to exist, although it was sent only once",
                ));
            }
            let has_expired = payment.events.iter().zip(own).any(|(event, result)| {
                result.transfer_status() == Some(S::PendingTransferExpired)
                    && !world.resolves_too_late(event.0, &event.1, result.timestamp.get())
            });
            if (has_expired || is_late) && !self.is_excused(world, sent_at) {
                return Err(self.all[number].broken(
                    number,
                    "it expired or hung, although nothing was in its way",
                ));
            }
        }
        Ok(())
    }

    /// Returns the payments whose transfers are all in the ledgers.
    pub(super) fn complete(&self, world: &World) -> BTreeSet<usize> {
        let is_complete = |number: &usize| {
            self.all[*number]
                .events
                .iter()
                .all(|one| world.has_transfer(one))
        };
        (0..self.all.len()).filter(is_complete).collect()
    }

    /// Records all changes of the cluster's first group, as a reader of its stream of changes would see
    /// them.
    pub(super) fn read_changes(&mut self, world: &World, cluster: usize) {
        let scope = Scope { cluster, group: 0 };
        self.readers.push((scope, world.changes(scope)));
    }

    /// Checks that a reader's cursor is refused if the restored ledger lacks a change that the reader
    /// has seen.
    fn judge_readers(&self, world: &World) -> Result<(), Broken> {
        for (scope, seen) in &self.readers {
            let (now, mut anchor) = (world.changes(*scope), None);
            let cursor = seen
                .iter()
                .fold(None, |_, one| Some(Cursor::advance(&mut anchor, one)));
            let from = |number: u64| now.iter().find(|one| one.number.get() >= number);
            let read = |number| Ok::<_, Infallible>(from(number).copied());
            let continues = cursor
                .zip(seen.last().and_then(|last| from(last.number.get())))
                .is_some_and(|(cursor, found)| cursor.verify(found, read) != Ok(None));
            // Changes without a timestamp only record the ids of failed transfers. A cursor does not
            // cover such changes at the end of the stream, so they are not compared.
            let anchor = seen.iter().rposition(|one| one.event.timestamp.get() != 0);
            let is_truthful = if continues {
                now.starts_with(&seen[..anchor.map_or(0, |at| at + 1)])
            } else {
                seen.is_empty() || !now.starts_with(seen)
            };
            if !is_truthful {
                return Err(Broken::Acknowledged {
                    scope: *scope,
                    request: 0,
                    index: 0,
                    how: "a reader of changes is not told truthfully whether the ledger went back",
                });
            }
        }
        Ok(())
    }

    /// Records that a cluster was restored from a copy. Only the payments in `complete` were fully
    /// booked when the copy was made.
    pub(super) fn went_back(
        &mut self,
        cluster: usize,
        keeps_ledgers: bool,
        complete: &BTreeSet<usize>,
    ) {
        self.restored.insert(cluster);
        self.requests.went_back(cluster, complete);
        self.compliance.went_back(cluster);
        let all = self.all.iter_mut().enumerate();
        for (_, payment) in all.filter(|(number, _)| !complete.contains(number)) {
            let has_part_in = |is_it: &dyn Fn(usize) -> bool| {
                payment.events.iter().any(|one| is_it(one.0.cluster))
            };
            let is_across = has_part_in(&|other| other != payment.local_cluster);
            if has_part_in(&|other| other == cluster) {
                payment.lost_in.insert(cluster);
            }
            payment.is_decision_lost |=
                cluster == payment.local_cluster || is_across && !keeps_ledgers;
        }
    }
}

impl Payment {
    fn broken(&self, number: usize, how: &'static str) -> Broken {
        Broken::Acknowledged {
            scope: self.events[0].0,
            request: number as u64,
            index: 0,
            how,
        }
    }

    fn count(&self, answer: Option<PaymentAnswer>) -> usize {
        self.attempts
            .iter()
            .filter(|attempt| attempt.answer == answer)
            .count()
    }

    /// Compares the answers with the ledgers at the end.
    fn judge(&self, world: &World, number: usize) -> Result<(), Broken> {
        let kept = self
            .events
            .iter()
            .filter(|(scope, _)| !self.lost_in.contains(&scope.cluster));
        let (length, there) = (
            kept.clone().count(),
            kept.filter(|one| world.has_transfer(one)).count(),
        );
        if self.is_decision_lost {
            return Ok(());
        }
        if there != 0 && there != length {
            return Err(Broken::HalfAChain {
                scope: self.events[0].0,
                chain: number as u128,
                there: there as u64,
                length: length as u64,
            });
        }
        let created = self.count(Some(PaymentAnswer::Created));
        let how = match there {
            0 if created + self.count(Some(PaymentAnswer::Exists)) > 0 => {
                "it was confirmed, and is not in the books"
            }
            _ if created > 1 => "two requests were told that they had created it",
            1.. if created + self.count(None) == 0 => {
                "it happened, and no request was told that it had created it"
            }
            _ => return Ok(()),
        };
        Err(self.broken(number, how))
    }

    /// Returns a region that has posted this payment and a region that lacks it. Returns `None` if
    /// there is no such pair, or if the payment involves a third region.
    fn disagreement(&self, world: &World) -> Option<(Scope, usize)> {
        let has = self.events.iter().find(|one| world.has_transfer(one))?.0;
        let lacks = self.events.iter().find(|one| !world.has_transfer(one))?.0;
        let is_of_two = self
            .events
            .iter()
            .all(|(scope, _)| [has.cluster, lacks.cluster].contains(&scope.cluster));
        is_of_two.then_some((has, lacks.cluster))
    }
}

impl Stack {
    /// Returns a violation for a transaction that is still open or a request that is still
    /// unanswered, if there is any.
    fn unrest(&self, world: &World, waited_ms: u64) -> Option<Broken> {
        // A restored region may have forgotten a payment that its decision cluster never heard of. Such
        // an orphaned transaction may stay open, unless the regions are reconciled.
        let is_orphan = |open: &OpenTransaction| {
            let owner = address::owner(open.number.get());
            let mut restored = self.payments.restored.iter();
            !world.plan.has_backup() && restored.any(|cluster| cluster_id(*cluster) as u32 == owner)
        };
        if !self.disasters.are_over() {
            let mut text = format!("restores and reconciliations end: not within {waited_ms} ms");
            let mut cases = self
                .disasters
                .report
                .iter()
                .flat_map(|report| &report.cases);
            if let Some(case) = cases.find(|case| case.obstacle.is_some()) {
                text += &format!("; this payment is not settled: {case:?}");
            }
            return Some(Broken::Panicked(text));
        }
        if let Some(broken) = world.lagging_rules() {
            return Some(broken);
        }
        let mut has_orphans = false;
        for scope in world.scopes() {
            let open = world.newest(scope, open_transactions).unwrap_or_default();
            if !open.iter().all(is_orphan) {
                return Some(Broken::NotConserved {
                    scope,
                    node: usize::MAX,
                });
            }
            has_orphans |= !open.is_empty();
        }
        // A request may stay unanswered if its result depends on an orphaned transaction.
        let number = self
            .payers
            .iter()
            .find_map(|payer| payer.waits_for())
            .filter(|_| !has_orphans)?;
        Some(Broken::Unanswered {
            scope: self.payments.all[number].events[0].0,
            request: number as u64,
            waited_ms,
        })
    }

    fn judge_reports(&self, world: &World) -> Result<(), Broken> {
        let mut reported = BTreeSet::new();
        for scope in world.scopes() {
            let payments: Vec<PartnerPayment> =
                world.read(scope, operation::GET_PARTNER_PAYMENTS, &[]);
            let missing = payments.iter().filter(|payment| payment.is_missing());
            reported
                .extend(missing.map(|one| (scope.cluster, address::cluster(one.partner.get()))));
        }
        let Payments { all, restored, .. } = &self.payments;
        if restored.is_empty() && !reported.is_empty() {
            return Err(all[0].broken(
                0,
                "a region reports a lost payment, although none was restored",
            ));
        }
        for (number, payment) in all.iter().enumerate() {
            if let Some((has, lacks)) = payment.disagreement(world)
                && !restored.contains(&has.cluster)
                && !reported
                    .iter()
                    .any(|(reporter, _)| *reporter == has.cluster)
                && restored.contains(&lacks)
            {
                return Err(
                    payment.broken(number, "a region lost it, and its partner reports nothing")
                );
            }
        }
        Ok(())
    }
}

impl World {
    /// Lets the payers and resolvers finish, and then checks the answers and the ledgers.
    pub(crate) fn judge_stack(&mut self) -> Result<(), Broken> {
        let Some(stack) = &mut self.stack else {
            return Ok(());
        };
        stack.operator.is_closing = true;
        let began_at = self.now;
        // A reconciliation reads the whole old history, one page after the other. Rules may make it
        // do that twice.
        let runs = 1 + u64::from(self.plan.has(Trait::Rules));
        let settled_ns = SETTLED_NS
            * if self.plan.has(Trait::Horizon) {
                4 * runs
            } else {
                1
            };
        while let Some(broken) = self
            .the_stack()
            .unrest(self, (self.now - began_at) / MILLISECOND)
        {
            if self.now - began_at > settled_ns {
                return Err(broken);
            }
            self.run_until(self.now + 200 * MILLISECOND)?;
        }
        if !self.the_stack().payments.restored.is_empty() {
            self.run_until(self.now + CHECKED_NS)?;
        }
        let stack = self.the_stack();
        for (number, payment) in stack.payments.all.iter().enumerate() {
            payment.judge(self, number)?;
            payment.judge_details(self, number)?;
        }
        self.judge_contested_accounts()?;
        self.judge_contested_transfers()?;
        if stack.payments.restored.is_empty() && !self.plan.has_backup() {
            self.judge_timestamps()?;
        }
        self.judge_splits()?;
        stack.payments.judge_readers(self)?;
        stack.payments.judge_lookups()?;
        stack.payments.judge_balance_reads(self)?;
        stack.payments.judge_isolation(self, &stack.bank)?;
        stack.payments.judge_compliance(self, &stack.bank)?;
        if !self.plan.has_backup() {
            return stack.judge_reports(self);
        }
        stack.judge_settlement(self)?;
        self.judge_last_restore_points()
    }

    /// Checks that no two changes in a cluster have the same timestamp.
    fn judge_timestamps(&self) -> Result<(), Broken> {
        let mut seen = BTreeSet::new();
        for scope in self.scopes() {
            let times = self
                .changes(scope)
                .into_iter()
                .map(|one| one.event.timestamp.get());
            // The record of a failed transfer's id has no timestamp.
            let mut times = times.filter(|time| *time > 0);
            if let Some(timestamp) = times.find(|time| !seen.insert((scope.cluster, *time))) {
                return Err(Broken::TimestampTwice { scope, timestamp });
            }
        }
        Ok(())
    }

    /// Returns the number of answers that payers got, and how many of those answers were refusals.
    pub(crate) fn payments_answered(&self) -> (u64, u64) {
        let payments = self.stack.iter().flat_map(|stack| &stack.payments.all);
        let answers = payments
            .flat_map(|payment| &payment.attempts)
            .filter_map(|attempt| attempt.answer);
        let refused = answers
            .clone()
            .filter(|answer| *answer == PaymentAnswer::Refused);
        (answers.count() as u64, refused.count() as u64)
    }

    /// Checks that the account which payers occasionally close has no balance while it is closed.
    pub(super) fn judge_closed_accounts(&self, ledger_clusters: usize) -> Result<(), Broken> {
        for scope in self
            .scopes()
            .filter(|scope| scope.cluster < ledger_clusters)
        {
            let id = account_id(scope.group, CLOSED_ACCOUNT);
            if let Some(account) = self.newest(scope, |ledger| ledger.account(id)).flatten()
                && account.flags().has(AccountFlags::CLOSED)
                && account.credits_posted != account.debits_posted
            {
                let how = "an account that was emptied and closed has a balance";
                return Err(Broken::Acknowledged {
                    scope,
                    request: 0,
                    index: 0,
                    how,
                });
            }
        }
        Ok(())
    }

    /// Returns the transfer as `quorate import` would send it, in the worlds that have imports.
    /// Repetitions of the transfer lack the `IMPORTED` flag, as if an application sent them.
    fn as_import(&self, scope: Scope, event: Transfer) -> Option<Transfer> {
        let has_imports = self.plan.seed % 16 == 5 || worlds::has_imports(&self.plan.asked.planted);
        let is_plain = event.flags() == TransferFlags::NONE;
        let changes = (has_imports && is_plain).then(|| self.changes(scope))?;
        let newest = changes.iter().map(|one| one.event.timestamp.get()).max()?;
        Some(Transfer {
            // The offset is a multiple of the number of timestamp lanes (the residue classes that
            // groups use), so this group may assign the resulting timestamp.
            timestamp: (newest + 192).into(),
            ..event.with_flags(TransferFlags::IMPORTED)
        })
    }

    fn changes(&self, scope: Scope) -> Vec<Change> {
        self.newest(scope, |ledger| changes(ledger, 0))
            .unwrap_or_default()
    }

    fn the_stack(&self) -> &Stack {
        self.stack.as_ref().expect("the world has a stack")
    }

    pub(crate) fn scopes(&self) -> impl Iterator<Item = Scope> {
        let clusters = self.plan.asked.topology.clusters.iter().enumerate();
        clusters
            .flat_map(|(cluster, one)| (0..one.groups).map(move |group| Scope { cluster, group }))
    }

    /// Calls `look` with the group's reference ledger if it has one, and otherwise with the ledger of
    /// the running replica that has applied the most.
    pub(super) fn newest<T>(&self, scope: Scope, look: impl FnOnce(&Ledger) -> T) -> Option<T> {
        let scope = self.holder(scope);
        let newest = self.replicas_of(scope).max_by_key(|one| one.applied)?;
        Some((self.chronicle).whole(scope, Watched::of(newest).machine().ledger()?, look))
    }

    fn stored(&self, scope: Scope, event: &Transfer) -> Option<Transfer> {
        self.newest(scope, |ledger| ledger.transfer(event.id.get()))?
    }

    fn has_transfer(&self, event: &(Scope, Transfer)) -> bool {
        self.stored(event.0, &event.1).is_some()
    }

    /// Returns whether an event posts or voids a pending transfer whose timeout has passed at `time`.
    fn resolves_too_late(&self, scope: Scope, event: &Transfer, time: u64) -> bool {
        let expiry = self.newest(scope, |it| {
            it.transfer(event.pending_id.get())?.expires_at()
        });
        expiry.flatten().is_some_and(|expiry| expiry <= time)
    }

    fn read<T: FromBytes>(&self, scope: Scope, operation: u8, body: &[u8]) -> Vec<T> {
        self.newest(scope, |ledger| read(ledger, operation, body))
            .unwrap_or_default()
    }
}
