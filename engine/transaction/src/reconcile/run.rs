//! The procedure of a reconciliation: it finds suspect payments, and repairs them a page at a time.
//!
//! The groups answer at different times, so one round of answers can show a post in one group and no part in another
//! group, although nothing is lost. A part counts as lost only if it is missing in a round that began after a post was
//! seen, because every group reserves before any group posts.

use std::collections::{BTreeMap, BTreeSet};

use ledger::instruction::operation;
use ledger::partners::PartnerPayment;
use ledger::payment::{PaymentPart, PostedFilter};
use ledger::transaction::{Answer, OpenFilter, OpenTransaction, Resolve, State, reservation_id};
use ledger::transfer::Transfer;
use zerocopy::IntoBytes;

use crate::reconcile::booking::Bookkeeper;
use crate::reconcile::exchange::{ByGroup, Exchange};
use crate::reconcile::payment::{
    Payment, all_groups, is_comparable, keeps_ledgers, named_groups, strangers,
};
use crate::reconcile::settlements::Settlements;
use crate::reconcile::{Case, Interrupted, Leg, Obstacle, Options, Outcome, Report};
use crate::regions::Regions;
use crate::{Ask, address};

/// The maximum number of open transactions in a page.
const PAGE: u32 = 4_000;
/// The maximum number of rounds for one payment. The limit is reached only if a group has no room to record the
/// outcome.
const ROUNDS_MAX: usize = 8;

/// The state of the repair of one payment.
#[derive(Default)]
struct Suspect {
    payment: Payment,
    /// True if a post was seen before the current round of answers.
    was_posted: bool,
    /// The parts as they were when the payment was found abandoned.
    abandoned: Option<Payment>,
    /// The transfers of the abandoned parts. They are read first, because voiding an intent (a prepared
    /// part) discards its transfers.
    open_legs: Option<Vec<Leg>>,
}

/// The state of one reconciliation.
pub(super) struct ReconciliationRun {
    map: Regions,
    options: Options,
    exchange: Exchange,
    /// The addresses of all groups, and of those that keep ledgers.
    groups: Vec<u64>,
    ledger_groups: Vec<u64>,
    settlements: Settlements,
    cases: BTreeMap<u128, Case>,
    report: Report,
}

impl ReconciliationRun {
    pub(super) fn new(map: Regions, options: Options, exchange: Exchange) -> Self {
        let groups = Vec::from_iter(all_groups(&map));
        let ledger_groups = groups.iter().filter(|group| keeps_ledgers(&map, **group));
        Self {
            ledger_groups: ledger_groups.copied().collect(),
            groups,
            map,
            options,
            exchange,
            settlements: Settlements::default(),
            cases: BTreeMap::new(),
            report: Report::default(),
        }
    }

    pub(super) async fn finish(mut self) -> Result<Report, Interrupted> {
        let bookkeeper =
            Bookkeeper::new(&self.map, &self.exchange, self.options.is_dry_run).await?;
        self.settlements =
            Settlements::read(&self.map, &self.exchange, &self.ledger_groups).await?;
        // List the open parts before the posted parts. If a resolver posts a part meanwhile, that part then appears in
        // at least one list.
        for group in self.groups.clone() {
            self.check_open(group, &bookkeeper).await?;
        }
        for group in self.ledger_groups.clone() {
            self.check_posted(group, &bookkeeper).await?;
        }
        self.report.cases = std::mem::take(&mut self.cases).into_values().collect();
        self.report.cases.sort_by_key(|case| case.timestamp);
        let Options {
            since, lost_before, ..
        } = self.options;
        self.report.lost_before = (lost_before > since).then_some(lost_before);
        self.dismiss_reports().await?;
        Ok(self.report)
    }

    async fn check_open(&mut self, group: u64, bookkeeper: &Bookkeeper) -> Result<(), Interrupted> {
        let mut filter = OpenFilter {
            before: u64::MAX.into(),
            limit: PAGE.into(),
            ..OpenFilter::default()
        };
        loop {
            let list = operation::GET_OPEN_TRANSACTIONS;
            let page: Vec<OpenTransaction> =
                self.exchange.one(group, list, filter.as_bytes()).await?;
            let across = page
                .iter()
                .filter(|one| address::cluster(one.first_group.get()) != 0);
            self.repair(across.map(|one| one.number.get()).collect(), bookkeeper)
                .await?;
            match page.get(PAGE as usize - 1) {
                Some(last) => filter.from = last.number + 1,
                None => return Ok(()),
            }
        }
    }

    async fn check_posted(
        &mut self,
        group: u64,
        bookkeeper: &Bookkeeper,
    ) -> Result<(), Interrupted> {
        let mut filter = PostedFilter::default();
        (filter.since).set(self.options.since.max(self.options.lost_before));
        loop {
            let list = operation::GET_POSTED_PAYMENTS;
            let mut page: Vec<PaymentPart> =
                self.exchange.one(group, list, filter.as_bytes()).await?;
            let end = page.pop_if(|last| last.number.get() == 0);
            let unknown = page.iter().flat_map(|part| strangers(&self.map, part));
            let unknown = unknown.filter(|cluster| !self.map.has_lost(*cluster));
            self.report.unknown.extend(unknown);
            let listed = page.len();
            page.retain(|part| is_comparable(&self.map, part));
            self.report.checked += page.len() as u64;
            self.report.unchecked += (listed - page.len()) as u64;
            let suspects = self.suspects(group, &page).await?;
            self.repair(suspects, bookkeeper).await?;
            match end {
                Some(end) => filter.page = end.next_page,
                None => return Ok(()),
            }
        }
    }

    /// Returns the transaction numbers of a group's posted parts whose payments may be partial.
    ///
    /// This queries only the groups that the parts name. For most payments, those are all the groups with transfers.
    async fn suspects(&self, group: u64, page: &[PaymentPart]) -> Result<Vec<u128>, Interrupted> {
        let mut queries = ByGroup::new();
        for part in page {
            for other in named_groups(part).filter_map(|one| self.map.current_address(one)) {
                if other != group && self.ledger_groups.contains(&other) {
                    queries.entry(other).or_default().push(part.number.get());
                }
            }
        }
        let mut payments = self.look_up(queries).await?;
        let is_suspect = |part: &&PaymentPart| {
            let payment = payments.entry(part.number.get()).or_default();
            payment.0.insert(group, **part);
            payment.lacking(&self.map) > 0
        };
        Ok(page
            .iter()
            .filter(is_suspect)
            .map(|part| part.number.get())
            .collect())
    }

    /// Queries each group for its parts of these payments.
    async fn look_up(
        &self,
        queries: ByGroup<u128>,
    ) -> Result<BTreeMap<u128, Payment>, Interrupted> {
        let found: ByGroup<PaymentPart> = self
            .exchange
            .look_up(operation::LOOKUP_PAYMENTS, queries)
            .await?;
        let mut payments: BTreeMap<u128, Payment> = BTreeMap::new();
        for (group, parts) in found {
            for part in parts {
                payments
                    .entry(part.number.get())
                    .or_default()
                    .0
                    .insert(group, part);
            }
        }
        Ok(payments)
    }

    /// Ends the open parts of these payments, books the partial ones, and records the cases.
    async fn repair(
        &mut self,
        mut numbers: Vec<u128>,
        bookkeeper: &Bookkeeper,
    ) -> Result<(), Interrupted> {
        let is_partial = |case: &Case| case.outcome == Outcome::Partial;
        numbers.retain(|number| !self.cases.get(number).is_some_and(is_partial));
        let mut suspects: BTreeMap<u128, Suspect> = BTreeMap::new();
        for _ in 0..ROUNDS_MAX {
            let queries = self.groups.iter().map(|group| (*group, numbers.clone()));
            let mut payments = self.look_up(queries.collect()).await?;
            let mut writes = ByGroup::new();
            numbers.retain(|number| {
                let suspect = suspects.entry(*number).or_default();
                suspect.payment = payments.remove(number).unwrap_or_default();
                let next = self.next_writes(*number, suspect);
                for (group, write) in next.iter().flatten() {
                    writes.entry(*group).or_default().push(*write);
                }
                next.is_some()
            });
            self.note_open_legs(&mut suspects).await?;
            let _: ByGroup<Answer> = self.exchange.each(operation::RESOLVE, &writes).await?;
        }
        let mut cases = Vec::new();
        for (number, suspect) in &suspects {
            cases.extend(self.case_of(*number, suspect, numbers.contains(number)));
        }
        self.add_legs(&mut cases, &suspects).await?;
        let partial = cases
            .iter_mut()
            .filter(|case| is_partial(case) && case.obstacle.is_none());
        let partial = partial.map(|case| {
            let payment = &suspects[&case.number].payment;
            (case, payment)
        });
        bookkeeper
            .book(partial.collect(), &self.settlements)
            .await?;
        self.cases
            .extend(cases.into_iter().map(|case| (case.number, case)));
        Ok(())
    }

    /// Returns the writes that a payment needs before it is looked up again, or `None` if its
    /// state is final or it is left to its coordinator.
    fn next_writes(&self, number: u128, suspect: &mut Suspect) -> Option<Vec<(u64, Resolve)>> {
        let (map, payment) = (&self.map, &mut suspect.payment);
        if suspect.abandoned.is_none() && payment.is_abandoned(map, self.options.now) {
            suspect.abandoned = Some(payment.clone());
        }
        let (writes, state) = if payment.post().is_none() {
            suspect.abandoned.as_ref()?;
            (payment.voids(map), State::Void)
        } else if payment.parts(State::Reserved).next().is_none() && payment.lacking(map) == 0 {
            return None;
        } else if !std::mem::replace(&mut suspect.was_posted, true) {
            return Some(Vec::new());
        } else if payment.parts(State::Reserved).next().is_some() {
            (payment.posts(), State::Posted)
        } else {
            (payment.fences(number, &self.ledger_groups), State::Posted)
        };
        if self.options.is_dry_run && !writes.is_empty() {
            payment.assume(state);
            return None;
        }
        Some(writes).filter(|writes| !writes.is_empty())
    }

    /// Returns a payment's report entry, which does not list the transfers yet. Returns `None` if the payment needed no
    /// repair.
    fn case_of(&self, number: u128, suspect: &Suspect, is_stuck: bool) -> Option<Case> {
        let payment = &suspect.payment;
        let outcome = match (payment.post(), payment.lacking(&self.map)) {
            (_, 1..) => Outcome::Partial,
            (Some(_), 0) => suspect.abandoned.as_ref().map(|_| Outcome::Posted)?,
            (None, 0) => suspect.abandoned.as_ref().map(|_| Outcome::Voided)?,
        };
        let open = suspect
            .abandoned
            .iter()
            .flat_map(|was| was.parts(State::Reserved));
        let times = open
            .chain(payment.parts(State::Posted))
            .map(|(_, part)| part.timestamp.get());
        let unknown = payment
            .unknown_decider(&self.map)
            .map(Obstacle::UnknownDecider);
        Some(Case {
            number,
            timestamp: times.min().unwrap_or(0),
            outcome,
            legs: Vec::new(),
            is_settled_by_hand: false,
            obstacle: unknown.or(is_stuck.then_some(Obstacle::Full)),
        })
    }

    /// Reads the transfers of the parts that were just found abandoned. A prepared part (intent) has no
    /// transfers if one of its events has failed, or if a resolver has voided it meanwhile.
    async fn note_open_legs(
        &self,
        suspects: &mut BTreeMap<u128, Suspect>,
    ) -> Result<(), Interrupted> {
        let unread = suspects.values().filter(|one| one.open_legs.is_none());
        let unread = unread.filter_map(|one| one.abandoned.as_ref());
        let (mut legs, _) = self.legs(unread, State::Reserved).await?;
        for (number, suspect) in suspects {
            if suspect.abandoned.is_some() && suspect.open_legs.is_none() {
                suspect.open_legs = Some(legs.remove(number).unwrap_or_default());
            }
        }
        Ok(())
    }

    /// Gives each case the transfers that were voided, or those that are posted.
    async fn add_legs(
        &self,
        cases: &mut [Case],
        suspects: &BTreeMap<u128, Suspect>,
    ) -> Result<(), Interrupted> {
        let payments = cases.iter().map(|case| &suspects[&case.number].payment);
        let (mut posted, lacking) = self.legs(payments, State::Posted).await?;
        for case in cases {
            let legs = match case.outcome {
                Outcome::Voided => suspects[&case.number].open_legs.clone(),
                _ => posted.remove(&case.number),
            };
            case.legs = legs.unwrap_or_default();
        }
        lacking.map_or(Ok(()), |group| Err(Interrupted { group }))
    }

    /// Reads the transfers of the payments' parts that are in this state. Returns the transfers by payment. If some
    /// transfer is missing, it also returns a group that lacks a transfer.
    async fn legs(
        &self,
        payments: impl Iterator<Item = &Payment>,
        state: State,
    ) -> Result<(BTreeMap<u128, Vec<Leg>>, Option<u64>), Interrupted> {
        let (mut queries, mut wanted) = (ByGroup::new(), BTreeMap::new());
        let parts = payments.flat_map(|payment| payment.parts(state));
        for (group, part) in parts.filter(|(group, _)| self.ledger_groups.contains(group)) {
            for event in 0..part.events.get() as usize {
                let id = reservation_id(part.number.get(), event);
                queries.entry(group).or_default().push(id);
                wanted.insert((group, id), (part.number.get(), part.timestamp));
            }
        }
        let found: ByGroup<Transfer> = self
            .exchange
            .look_up(operation::LOOKUP_PAYMENT_TRANSFERS, queries)
            .await?;
        let mut legs: BTreeMap<u128, Vec<Leg>> = BTreeMap::new();
        for (group, reservations) in found {
            for reservation in reservations {
                let position = wanted.remove(&(group, reservation.id.get()));
                let (number, timestamp) = position.ok_or(Interrupted { group })?;
                // Skip a piece of details (extra data for an event), which counts as an event but moves no money.
                if reservation.pending_id == 0 {
                    continue;
                }
                let transfer = Transfer {
                    id: reservation.pending_id,
                    pending_id: 0.into(),
                    flags: 0.into(),
                    timestamp,
                    ..reservation
                };
                legs.entry(number).or_default().push(Leg {
                    group,
                    transfer,
                    entry: None,
                });
            }
        }
        Ok((legs, wanted.keys().next().map(|(group, _)| *group)))
    }

    /// Returns, for each group, the payments that its partners (the remote participants) lack. The result includes
    /// payments that the group's own check has not yet marked as missing.
    async fn missing_payments(&self) -> Result<ByGroup<PartnerPayment>, Interrupted> {
        let mut missing = ByGroup::new();
        for &group in &self.groups {
            let list = operation::GET_PARTNER_PAYMENTS;
            let mut recent: Vec<PartnerPayment> = self.exchange.one(group, list, &[]).await?;
            recent.retain(|one| !one.is_settlement());
            let partner = |one: &PartnerPayment| self.map.current_address(one.partner.get());
            let mut queries = ByGroup::new();
            for (partner, one) in recent.iter().filter_map(|one| Some((partner(one)?, one))) {
                queries.entry(partner).or_default().push(one.number.get());
            }
            // A partner group is gone if a restore has undone the split that created it.
            queries.retain(|partner, _| self.groups.contains(partner));
            let payments = self.look_up(queries).await?;
            recent.retain(|one| {
                let Some(partner) = partner(one) else {
                    return false;
                };
                let part = payments
                    .get(&one.number.get())
                    .and_then(|found| found.0.get(&partner));
                let is_there =
                    part.is_some_and(|part| part.is(State::Posted) || part.is(State::Reserved));
                one.is_missing() || !is_there
            });
            missing.insert(group, recent);
        }
        Ok(missing)
    }

    /// Dismisses the `region_went_back` reports if all payments are settled.
    async fn dismiss_reports(&mut self) -> Result<(), Interrupted> {
        let missing = self.missing_payments().await?;
        let times = missing.values().flatten().map(|one| one.timestamp.get());
        let left_out = self.options.lost_before..self.options.since;
        self.report.missed = times.filter(|time| left_out.contains(time)).min();
        if self.options.is_dry_run || !self.report.is_settled() {
            return Ok(());
        }
        let (mut requests, mut partners) = (Vec::new(), BTreeSet::new());
        for (group, payments) in missing {
            for one in payments {
                if partners.insert((group, one.partner.get())) {
                    let request = Ask {
                        group,
                        operation: operation::MARK_PARTNER_PAYMENTS,
                        body: one.marked(PartnerPayment::DISMISSED).as_bytes().to_vec(),
                    };
                    requests.push((request, [group, one.partner.get()].map(address::cluster)));
                }
            }
        }
        let (requests, clusters): (Vec<Ask>, Vec<[u32; 2]>) = requests.into_iter().unzip();
        let answers = self.exchange.round(requests).await;
        let refused = clusters
            .into_iter()
            .zip(answers)
            .filter(|(_, answer)| answer.is_none());
        self.report.undismissed = refused.map(|(clusters, _)| clusters.into()).collect();
        Ok(())
    }
}
