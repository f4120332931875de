//! Checks the payments in restored ledgers, and the ledgers of all regions after a reconciliation.
//!
//! - A restore leaves no payment within one cluster partial.
//! - A payment between regions is whole or absent everywhere, or the last reconciliation lists it as
//!   partial. A payment may be partial because a part was lost, but never because a part was voided.
//! - No part of a posted payment is voided, with one exception. A restore may lose the payment's
//!   transfers in its deciding group or its home group (its first group in the client's region), and
//!   that group then records an abort. If a second restore brings back a reservation in another group,
//!   that reservation is voided.
//! - Every two regions record the same debts with each other, and no region still reports a loss.

use std::collections::{BTreeMap, BTreeSet};

use engine::sessions::Sessions;
use ledger::instruction::operation;
use ledger::ledger::Ledger;
use ledger::partners::PartnerPayment;
use ledger::payment::PaymentPart;
use ledger::status::CreateTransferStatus;
use ledger::transaction::{OpenTransaction, State, reservation_id};
use ledger::transfer::Transfer;
use transaction::address;
use transaction::reconcile::{Case, Outcome};

use super::{Payment, Payments};
use crate::ledger_reads::{open_transactions, read, state_of};
use crate::stack::Stack;
use crate::stack::backup_judge::broken;
use crate::stack::bank::{Bank, OWED_BY, OWED_TO, account_id};
use crate::verdict::{Broken, Scope};
use crate::world::World;

const SETTLED: &str = "regions agree after a reconciliation";

/// Returns, by transfer id, the open transaction of each transfer that is reserved in a ledger.
fn reserved(ledger: &Ledger) -> BTreeMap<u128, OpenTransaction> {
    let transfers = open_transactions(ledger).into_iter().flat_map(|open| {
        let ids = (0..).map(move |event| reservation_id(open.number.get(), event));
        let look_up = operation::LOOKUP_PAYMENT_TRANSFERS;
        let reservations =
            ids.map_while(move |id| read::<Transfer>(ledger, look_up, &id.to_le_bytes()).pop());
        reservations.map(move |reservation| (reservation.pending_id.get(), open))
    });
    transfers.collect()
}

/// Returns whether a transaction's part was voided because one of its own transfers broke a rule.
fn has_objected(ledger: &Ledger, number: u128) -> bool {
    let status = CreateTransferStatus::from_number(state_of(ledger, number).status.get());
    status.is_some_and(CreateTransferStatus::spends_id)
}

impl Payment {
    fn is_within(&self, cluster: usize) -> bool {
        (self.events.iter()).all(|(scope, _)| scope.cluster == cluster)
    }

    fn halved(&self, number: usize, there: usize) -> Broken {
        Broken::HalfAChain {
            scope: self.events[0].0,
            chain: number as u128,
            there: there as u64,
            length: self.events.len() as u64,
        }
    }
}

impl Payments {
    /// Checks that a payment will become complete if any part of it is posted in a restored cluster.
    /// The other parts must be posted too, or be reserved with a recorded decision to post.
    pub(in crate::stack) fn judge_chains(
        &self,
        cluster: usize,
        ledgers: &[Sessions<Ledger>],
    ) -> Result<(), Broken> {
        let reserved = Vec::from_iter(ledgers.iter().map(|one| reserved(one.inner())));
        let all = self.all.iter().enumerate();
        for (number, payment) in all.filter(|(_, payment)| payment.is_within(cluster)) {
            let (posted, others): (Vec<&(Scope, Transfer)>, Vec<_>) =
                payment.events.iter().partition(|one| has(ledgers, &one.1));
            let is_decided = |(_, event): &(Scope, Transfer)| {
                let open = reserved.iter().find_map(|group| group.get(&event.id.get()));
                open.is_some_and(|open| {
                    let decider = &ledgers[address::group(open.first_group.get()) as usize];
                    state_of(decider.inner(), open.number.get()).state == State::Posted as u32
                })
            };
            if !posted.is_empty() && !others.into_iter().all(is_decided) {
                return Err(payment.halved(number, posted.len()));
            }
        }
        Ok(())
    }

    /// Records that a cluster was restored from its backup, and now has these ledgers.
    pub(in crate::stack) fn restored_to(
        &mut self,
        world: &World,
        cluster: usize,
        ledgers: &[Sessions<Ledger>],
        bank: &Bank,
    ) {
        let exists = |one: &(Scope, Transfer)| match one.0.cluster == cluster {
            true => has(ledgers, &one.1),
            false => world.has_transfer(one),
        };
        let is_complete = |number: &usize| self.all[*number].events.iter().all(exists);
        let complete: BTreeSet<usize> = (0..self.all.len()).filter(is_complete).collect();
        self.went_back(cluster, bank.keeps_ledgers(cluster), &complete);
    }
}

fn has(ledgers: &[Sessions<Ledger>], event: &Transfer) -> bool {
    ledgers
        .iter()
        .any(|one| one.inner().transfer(event.id.get()).is_some())
}

impl Stack {
    /// Checks the ledgers of a world with backups, when all restores and payments have ended.
    pub(super) fn judge_settlement(&self, world: &World) -> Result<(), Broken> {
        let report = self.disasters.report.clone().unwrap_or_default();
        if !report.is_settled() {
            return Err(broken(SETTLED, 0, format!("it is not settled: {report:?}")));
        }
        let is_partial = |case: &&Case| case.outcome == Outcome::Partial;
        let partial = Vec::from_iter(report.cases.iter().filter(is_partial));
        let legs = partial.iter().flat_map(|case| &case.legs);
        let listed = BTreeSet::from_iter(legs.map(|leg| leg.transfer.id.get()));
        for (number, payment) in self.payments.all.iter().enumerate() {
            let events = payment.events.iter();
            let there = events.clone().filter(|one| world.has_transfer(one)).count();
            let named = events.filter(|(_, event)| listed.contains(&event.id.get()));
            let is_halved = (1..payment.events.len()).contains(&there);
            match (is_halved, named.count()) {
                (false, 0) => {}
                (false, _) => return Err(payment.broken(number, "it is wrongly listed as partial")),
                (true, named) if named == there && !payment.is_within(payment.local_cluster) => {}
                (true, _) => return Err(payment.halved(number, there)),
            }
        }
        for case in partial {
            self.judge_voids(world, case.number)?;
        }
        for scope in world.scopes() {
            let payments: Vec<PartnerPayment> =
                world.read(scope, operation::GET_PARTNER_PAYMENTS, &[]);
            if payments.iter().any(PartnerPayment::is_missing) {
                return Err(broken(SETTLED, scope.cluster, "it reports a lost payment"));
            }
        }
        self.judge_debts(world)
    }

    /// Checks the voided parts of a transaction that some group has posted.
    fn judge_voids(&self, world: &World, number: u128) -> Result<(), Broken> {
        let voids = world.scopes().filter_map(|scope| {
            let parts: Vec<PaymentPart> =
                world.read(scope, operation::LOOKUP_PAYMENTS, &number.to_le_bytes());
            Some((scope, *parts.iter().find(|part| part.is(State::Void))?))
        });
        // A tombstone is the abort record of a part that was never reserved, so it has no events.
        let (tombstones, mut voided): (Vec<_>, Vec<_>) =
            voids.partition(|(_, part)| part.events == 0);
        // A part may be voided if one of its own transfers failed. A retry may have resent a lost part,
        // which the ledger then refused.
        voided
            .retain(|(scope, _)| world.newest(*scope, |it| has_objected(it, number)) != Some(true));
        let map = self.bank.map(false);
        for (scope, part) in voided {
            let requested =
                [part.decider, part.gate].map(|group| map.as_ref()?.current_address(group.get()));
            let is_decider_lost = tombstones.iter().any(|(at, _)| {
                let address = address::of(world.cluster_number(at.cluster), at.group);
                self.bank.keeps_ledgers(at.cluster) && requested.contains(&Some(address))
            });
            if !is_decider_lost || !self.payments.restored.contains(&scope.cluster) {
                let how = format!("it has voided {number:x}, which another had posted");
                return Err(broken(SETTLED, scope.cluster, how));
            }
        }
        Ok(())
    }

    fn judge_debts(&self, world: &World) -> Result<(), Broken> {
        let balance = |cluster: usize, number: u64| {
            let scopes = world.scopes().filter(|scope| scope.cluster == cluster);
            let accounts = scopes.filter_map(|scope| {
                world.newest(scope, |it| it.account(account_id(scope.group, number)))?
            });
            let balances = accounts
                .map(|one| one.credits_posted.get() as i128 - one.debits_posted.get() as i128);
            balances.sum::<i128>()
        };
        for debtor in 0..self.bank.ledger_clusters() {
            for creditor in 0..self.bank.ledger_clusters() {
                let owed = balance(debtor, OWED_TO + creditor as u64);
                let claimed = -balance(creditor, OWED_BY + debtor as u64);
                if owed != claimed {
                    let how =
                        format!("it owes {owed} to cluster {creditor}, which claims {claimed}");
                    return Err(broken(SETTLED, debtor, how));
                }
            }
        }
        Ok(())
    }
}
