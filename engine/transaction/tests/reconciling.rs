//! Tests that reconciliation makes the ledgers of regions agree after clusters have lost data.

use ledger::instruction::operation;
use ledger::partners::PartnerPayment;
use ledger::status::{CreateResult, CreateTransferStatus as S};
use ledger::transaction::{Reserve, State};
use ledger::transfer::{Transfer, TransferFlags};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use transaction::reconcile::{Obstacle, Options, Outcome, Reconciler, Report, Step};
use transaction::regions::Regions;
use transaction::sequence::IntentCoordinator;
use transaction::{Ask, address};
use zerocopy::{FromBytes, IntoBytes};

use crate::bank::seeds;
use crate::restored_bank::{
    Bank, CUSTOMER, DECIDER, FEES, GroupLocation, OWED_BY, OWED_TO, Payment, SUSPENSE, ledger_of,
};
use crate::world::transfer;

const DE: GroupLocation = (0, 0);
const US: GroupLocation = (1, 0);
const IN: GroupLocation = (2, 0);

/// A bank with random payments, some of which are in flight.
struct Traffic {
    random: ChaCha8Rng,
    bank: Bank,
    payments: Vec<(u128, Payment)>,
    in_flight: Vec<(usize, IntentCoordinator)>,
}

impl Traffic {
    fn new(seed: u64) -> Self {
        let mut random = ChaCha8Rng::seed_from_u64(seed);
        let groups = [(); 3].map(|()| 1 + random.next_u64() % 2);
        let bank = Bank::new(groups, random.next_u64() % 2 == 0);
        Self {
            random,
            bank,
            payments: Vec::new(),
            in_flight: Vec::new(),
        }
    }

    fn below(&mut self, bound: usize) -> usize {
        self.random.next_u64() as usize % bound
    }

    fn random_location(&mut self, region: usize) -> GroupLocation {
        (
            region,
            self.below(self.bank.map.all[region].groups as usize) as u64,
        )
    }

    /// Begins a payment, or advances one by a round.
    fn step(&mut self) {
        if self.in_flight.is_empty() || self.below(4) == 0 {
            let local_region = self.below(3);
            let mut regions = vec![(local_region + 1 + self.below(2)) % 3];
            (0..self.below(3)).for_each(|_| regions.push(self.below(3)));
            let others: Vec<GroupLocation> = regions
                .into_iter()
                .map(|at| self.random_location(at))
                .collect();
            let (location, amount) = (
                self.random_location(local_region),
                1 + self.below(1_000) as u128,
            );
            let payment = self.bank.payment(location, &others, amount);
            let (number, carrier) = self.bank.coordinator(1, &payment);
            self.payments.push((number, payment));
            self.in_flight.push((local_region, carrier));
        }
        let at = self.below(self.in_flight.len());
        let (local_region, carrier) = &mut self.in_flight[at];
        if self.bank.advance(*local_region, carrier) {
            self.in_flight.swap_remove(at);
        }
    }

    /// Runs payments, and then restores a random cluster so that it loses a random part of them.
    /// Returns the payments that can still be completed. If the cluster keeps its number, resolvers may
    /// void those payments, so the list is empty.
    fn lose(&mut self) -> Vec<Payment> {
        let lost = self.below(self.bank.map.all.len());
        let first = self.bank.log_length(lost);
        (0..50).for_each(|_| self.step());
        self.in_flight.clear();
        let log_length = first + self.below(self.bank.log_length(lost) - first + 1);
        let is_renumbered = self.below(3) > 0;
        self.bank.restore(lost, log_length, is_renumbered);
        let can_be_whole = |(number, payment): &&(u128, Payment)| {
            let states = self.bank.states(*number);
            let has =
                |location| matches!(states.get(location), Some(State::Reserved | State::Posted));
            states.values().any(|state| *state == State::Posted)
                && payment.iter().all(|(location, _)| has(location))
        };
        let payments = self
            .payments
            .iter()
            .filter(|_| is_renumbered)
            .filter(can_be_whole);
        payments.map(|(_, payment)| payment.clone()).collect()
    }

    /// Runs a reconciliation during which one cluster is down, either from the start or after some number of requests.
    fn reconcile_in_part(&mut self) {
        let silent = self.below(self.bank.map.all.len());
        let silent = self.bank.map.all[silent].cluster as u32;
        let mut answers = self.below(2) * self.below(30);
        let answer = |bank: &mut Bank, request: &Ask| {
            if address::cluster(request.group) == silent {
                answers = answers.checked_sub(1)?;
            }
            bank.try_execute(request)
        };
        if let Err(error) = self
            .bank
            .reconcile_with(Options::new(self.bank.now), answer)
        {
            assert_eq!(address::cluster(error.group), silent);
        }
    }
}

fn check(holds: bool, property: &str) -> Result<(), String> {
    holds
        .then_some(())
        .ok_or(format!("it is not true that {property}"))
}

/// Loses a cluster twice, reconciles after each loss, and returns the outcomes of all cases.
fn lose_and_reconcile(seed: u64) -> Result<Vec<Outcome>, String> {
    let (mut traffic, mut outcomes) = (Traffic::new(seed), Vec::new());
    for _ in 0..2 {
        let can_be_whole = traffic.lose();
        (0..traffic.below(3)).for_each(|_| traffic.bank.resolve());
        traffic.bank.reports_a_loss();
        traffic.bank.now += 2 * traffic.bank.map.patience_ns;
        if traffic.below(2) == 0 {
            traffic.reconcile_in_part();
        }
        let bank = &mut traffic.bank;
        let (before, mut dry) = (bank.digests(), Options::new(bank.now));
        dry.is_dry_run = true;
        let plan = bank
            .reconcile_with(dry, Bank::try_execute)
            .expect("all answer");
        check(bank.digests() == before, "a dry run changes nothing")?;
        let report = bank.reconcile();
        check(
            summary(&plan) == summary(&report),
            "a dry run foretells the real one",
        )?;
        check(report.is_settled() && bank.books_agree(), "the books agree")?;
        check(!bank.reports_a_loss(), "no loss is reported any more")?;
        for payment in &can_be_whole {
            check(
                bank.posted(payment) == payment.len(),
                "no post is given up needlessly",
            )?;
        }
        for (number, payment) in &traffic.payments {
            let is_partial = (1..payment.len()).contains(&bank.posted(payment));
            let is_listed = (report.cases.iter())
                .any(|case| case.number == *number && case.outcome == Outcome::Partial);
            check(
                is_partial == is_listed,
                "exactly the partial payments are listed",
            )?;
            let is_open = bank
                .states(*number)
                .values()
                .any(|state| *state == State::Reserved);
            check(!is_open, "nothing stays open")?;
        }
        let settled = bank.digests();
        check(
            bank.reconcile().is_settled() && bank.digests() == settled,
            "a repetition writes nothing",
        )?;
        outcomes.extend(report.cases.iter().map(|case| case.outcome));
    }
    Ok(outcomes)
}

/// Returns the number of each case with the id and the amount of each counter-entry.
fn summary(report: &Report) -> std::collections::BTreeMap<u128, Vec<(u128, u128)>> {
    let cases = report.cases.iter().map(|case| {
        let entries = case.legs.iter().filter_map(|leg| Some(leg.entry?.transfer));
        (
            case.number,
            entries
                .map(|one| (one.id.get(), one.amount.get()))
                .collect(),
        )
    });
    cases.collect()
}

#[test]
fn after_any_loss_every_payment_is_whole_absent_or_listed_and_the_books_agree() {
    let run =
        |seed| lose_and_reconcile(seed).unwrap_or_else(|wrong| panic!("seed {seed}: {wrong}"));
    let outcomes: Vec<Outcome> = seeds(60).flat_map(run).collect();
    for outcome in [Outcome::Posted, Outcome::Voided, Outcome::Partial] {
        let count = outcomes.iter().filter(|one| **one == outcome).count();
        assert!(count > 6, "{count} cases of {outcome:?}");
    }
}

#[test]
fn payments_in_flight_and_the_edge_of_the_period_raise_no_alarm() {
    for seed in seeds(20) {
        let mut traffic = Traffic::new(seed);
        (0..30).for_each(|_| traffic.step());
        let mut options = Options::new(traffic.bank.now);
        options.since = traffic.bank.now - 20_000_000;
        let reconciler = Reconciler::new(&traffic.bank.map, options);
        let mut answer = |request: &Ask| {
            (0..traffic.below(4)).for_each(|_| traffic.step());
            traffic.bank.try_execute(request)
        };
        let report = reconciler
            .run(|requests| requests.iter().map(&mut answer).collect())
            .expect("all answer");
        assert!(
            report.cases.is_empty() && report.is_settled(),
            "seed {seed}: {report:?}"
        );
        for (local_region, mut carrier) in traffic.in_flight {
            while !traffic.bank.advance(local_region, &mut carrier) {}
        }
        for (_, payment) in &traffic.payments {
            assert_eq!(traffic.bank.posted(payment), payment.len(), "seed {seed}");
        }
    }
}

/// Returns a bank in which the cluster `lost` has lost a payment of 7 from the region `DE` to the given groups.
fn with_lost_payment(
    lost: GroupLocation,
    payees: &[GroupLocation],
    is_renumbered: bool,
) -> (Bank, Payment) {
    let mut bank = Bank::new([1; 3], false);
    let (log_length, payment) = (bank.log_length(lost.0), bank.payment(DE, payees, 7));
    assert!(
        bank.pay(1, &payment)
            .iter()
            .all(|status| *status == S::Created)
    );
    bank.restore(lost.0, log_length, is_renumbered);
    (bank, payment)
}

#[test]
fn a_chain_over_three_regions_keeps_the_debt_between_the_two_that_lost_nothing() {
    let (mut bank, payment) = with_lost_payment(IN, &[US, IN], true);
    assert!(bank.reports_a_loss() || !bank.books_agree());
    let report = bank.reconcile();
    let entries: Vec<_> = report.cases[0]
        .legs
        .iter()
        .filter_map(|leg| leg.entry)
        .collect();
    assert_eq!(entries.len(), 1, "{report:?}");
    assert_eq!(entries[0].transfer.user_data_128, payment[2].1.id);
    let balances = [(0, CUSTOMER), (0, SUSPENSE), (1, CUSTOMER), (1, OWED_BY)];
    assert_eq!(
        balances.map(|(at, kind)| bank.balance(at, kind)),
        [-14, 7, 7, -7]
    );
}

#[test]
fn a_client_that_repeats_a_lost_payment_pays_nobody_twice() {
    for (lost, is_renumbered) in [(DE, true), (US, true), (DE, false), (US, false)] {
        let (mut bank, payment) = with_lost_payment(lost, &[US], is_renumbered);
        assert!(bank.reports_a_loss());
        assert!(bank.pay(2, &payment).contains(&S::Exists));
        assert_eq!(bank.reconcile().cases.len(), 1);
        assert!(bank.pay(3, &payment).contains(&S::Exists));
        // The first client's repeated request gets the same transaction number as the lost payment.
        bank.pay(1, &payment);
        bank.resolve();
        assert_eq!(bank.posted(&payment), 1);
        assert!(bank.books_agree());
    }
}

/// Dismisses the losses that a group reports, as an operator does after settling them by hand.
fn dismiss(bank: &mut Bank, location: GroupLocation) {
    dismiss_own_report(bank, location);
    assert!(!bank.reports_a_loss());
}

/// Dismisses the loss in one group, while other groups may go on reporting it.
fn dismiss_own_report(bank: &mut Bank, location: GroupLocation) {
    assert!(bank.reports_a_loss());
    let payments: Vec<PartnerPayment> = bank.call(location, operation::GET_PARTNER_PAYMENTS, &[]);
    let missing = payments.into_iter().find(PartnerPayment::is_missing);
    let mut missing = missing.expect("this group reports it");
    missing.timestamp.set(bank.now);
    let marks = [PartnerPayment::SETTLED, PartnerPayment::DISMISSED];
    let marks = marks.map(|mark| missing.marked(mark));
    bank.call::<u8>(location, operation::MARK_PARTNER_PAYMENTS, marks.as_bytes());
}

#[test]
fn a_settlement_by_hand_leaves_the_repair_of_another_payee_to_the_reconciliation() {
    let (mut bank, _) = with_lost_payment(DE, &[US, IN], true);
    dismiss_own_report(&mut bank, US);
    for _ in 0..2 {
        let report = bank.reconcile();
        assert!(report.is_settled() && !report.cases[0].is_settled_by_hand);
        assert_eq!(bank.balance(US.0, SUSPENSE), 0);
        assert_eq!(bank.balance(IN.0, SUSPENSE).abs(), 7);
    }
}

#[test]
fn a_loss_that_was_settled_by_hand_is_never_booked_but_a_later_one_is() {
    for (lost, partner, is_renumbered) in [(DE, US, true), (US, DE, true), (DE, US, false)] {
        let (mut bank, _) = with_lost_payment(lost, &[US], is_renumbered);
        dismiss(&mut bank, partner);
        let report = bank.reconcile();
        assert!(report.is_settled() && report.cases[0].is_settled_by_hand);
        assert_eq!(bank.balance(partner.0, SUSPENSE), 0);

        let (log_length, payment) = (bank.log_length(lost.0), bank.payment(DE, &[US], 30));
        assert_eq!(bank.pay(2, &payment), [S::Created; 2]);
        bank.restore(lost.0, log_length, is_renumbered);
        assert!(bank.reports_a_loss());
        for _ in 0..2 {
            assert!(bank.reconcile().is_settled() && !bank.reports_a_loss());
            assert_eq!(bank.balance(partner.0, SUSPENSE).abs(), 30);
        }
    }
}

#[test]
fn a_settlement_by_hand_does_not_cover_the_loss_of_another_region() {
    let mut bank = Bank::new([1; 3], false);
    let log_lengths = [US, IN].map(|location| bank.log_length(location.0));
    for (payee, amount) in [(IN, 30), (US, 7)] {
        let payment = bank.payment(DE, &[payee], amount);
        assert_eq!(bank.pay(1, &payment), [S::Created; 2]);
    }
    bank.restore(US.0, log_lengths[0], true);
    dismiss(&mut bank, DE);
    bank.restore(IN.0, log_lengths[1], true);
    assert!(bank.reconcile().is_settled());
    assert_eq!(bank.balance(DE.0, SUSPENSE), 30);
}

#[test]
fn a_counter_entry_that_is_refused_is_booked_once_by_a_later_run() {
    let (mut bank, payment) = with_lost_payment(DE, &[US], true);
    let create = |bank: &mut Bank, event: Transfer| {
        let results: Vec<CreateResult> =
            bank.call(US, operation::CREATE_TRANSFERS, event.as_bytes());
        assert!(results[0].is_created(), "{results:?}");
    };
    let flags = TransferFlags::PENDING.with(TransferFlags::CLOSING_DEBIT);
    create(
        &mut bank,
        transfer(900, (SUSPENSE, FEES), 0, ledger_of(US)).with_flags(flags),
    );
    let refusal = Obstacle::Refused(
        "r1".to_owned(),
        payment[1].1.id.get(),
        S::DebitAccountAlreadyClosed,
    );
    for _ in 0..20 {
        let report = bank.reconcile();
        assert_eq!(report.cases[0].obstacle.as_ref(), Some(&refusal));
        assert!(!report.is_settled() && bank.reports_a_loss());
    }
    create(&mut bank, Transfer::new(901, 0, 0).voiding(900));
    for is_new in [true, false] {
        let entry = bank.reconcile().cases[0].legs[0]
            .entry
            .expect("it is booked");
        assert_eq!((entry.is_new, bank.balance(US.0, SUSPENSE)), (is_new, -7));
    }
}

#[test]
fn missing_accounts_and_a_short_period_leave_the_loss_reported() {
    let (mut bank, _) = with_lost_payment(US, &[US], false);
    let complete = bank.map.to_toml();
    for (key, obstacle) in [
        ("settlement", Obstacle::NoSettlementAccount("r0".to_owned())),
        (
            "suspense",
            Obstacle::NoSuspenseAccount("r0".to_owned(), 1000),
        ),
    ] {
        bank.map = Regions::parse(complete.replace(key, "#").as_bytes()).expect("a good map");
        assert_eq!(bank.reconcile().cases[0].obstacle, Some(obstacle));
    }
    bank.map = Regions::parse(complete.as_bytes()).expect("a good map");
    let mut options = Options::new(bank.now);
    options.since = bank.now;
    let report = bank
        .reconcile_with(options, Bank::try_execute)
        .expect("all answer");
    assert!(report.missed.is_some() && !report.is_settled() && bank.reports_a_loss());
    assert!(bank.reconcile().is_settled() && !bank.reports_a_loss());
}

#[test]
fn a_debt_on_an_account_that_the_map_omits_is_not_called_settled() {
    for (groups, payees) in [(1, &[IN][..]), (2, &[IN]), (1, &[US, IN])] {
        let mut bank = Bank::new([groups; 3], false);
        let (log_length, payment) = (bank.log_length(IN.0), bank.payment(DE, payees, 7));
        bank.pay(1, &payment);
        bank.restore(IN.0, log_length, true);
        let complete = bank.map.clone();
        let text = complete.to_toml().replacen("[\"12\"", "[\"77\"", 1);
        bank.map = Regions::parse(text.as_bytes()).expect("a good map");
        let unlisted = Obstacle::NoSettlementAccount("r0".to_owned());
        assert_eq!(bank.reconcile().cases[0].obstacle, Some(unlisted));
        bank.map = complete;
        assert!(bank.reconcile().is_settled() && bank.books_agree());
    }
}

#[test]
fn a_map_that_omits_a_former_number_settles_nothing() {
    for (lost, former) in [(DE, 1), (US, 2)] {
        let (mut bank, _) = with_lost_payment(lost, &[US], true);
        let text = bank.map.to_toml().replace("succeeds", "#");
        bank.map = Regions::parse(text.as_bytes()).expect("a good map");
        let report = bank.reconcile();
        assert!(!report.is_settled());
        assert_eq!(report.unknown, [former].into());
        let text = format!("lost = [{former}]\n{text}");
        bank.map = Regions::parse(text.as_bytes()).expect("a good map");
        assert!(bank.reconcile().is_settled());
    }
}

#[test]
fn a_part_with_no_count_or_too_low_a_count_hides_no_loss() {
    for count in [0, 1] {
        let mut bank = Bank::new([1; 3], false);
        let (log_length, payment) = (bank.log_length(IN.0), bank.payment(US, &[DE, IN], 7));
        let (_, mut carrier) = bank.coordinator(1, &payment);
        for _ in 0..2 {
            let answer = |mut request: Ask| {
                if request.group == bank.address(DE) {
                    let (head, _) = Reserve::mut_from_prefix(&mut request.body).expect("a head");
                    let mut context = head.context();
                    context.groups.set(count);
                    *head = head.with_context(context);
                }
                bank.execute_from(US.0, &request)
            };
            let answers = Vec::from_iter(carrier.asks().into_iter().map(answer));
            carrier.answered(&answers).expect("valid answers");
        }
        while !bank.advance(US.0, &mut carrier) {}
        assert!(bank.reconcile().cases.is_empty());
        bank.restore(IN.0, log_length, true);
        assert_eq!(bank.reconcile().cases.len(), 1);
        assert!(bank.books_agree());
    }
}

#[test]
fn a_second_loss_clears_the_other_side_of_a_transfer_between_two_settlement_accounts() {
    let mut bank = Bank::new([1; 3], false);
    let log_lengths = [IN, US].map(|location| (location.0, bank.log_length(location.0)));
    let mut payment = bank.payment(DE, &[US, IN], 7);
    payment.remove(2);
    payment[0].1.debit_account_id.set(OWED_BY + 1);
    payment[0].1.credit_account_id.set(OWED_TO + 2);
    assert_eq!(bank.pay(1, &payment), [S::Created; 3]);
    for ((lost, log_length), balances) in log_lengths.into_iter().zip([[-7, 0, 7], [0, 0, 0]]) {
        bank.restore(lost, log_length, true);
        for _ in 0..2 {
            assert!(bank.reconcile().is_settled());
            let kinds = [OWED_BY + 1, OWED_TO + 2, SUSPENSE];
            assert_eq!(kinds.map(|kind| bank.balance(DE.0, kind)), balances);
        }
    }
}

#[test]
fn two_reconciliations_at_once_book_each_entry_once() {
    for seed in seeds(20) {
        let mut traffic = Traffic::new(seed);
        traffic.lose();
        traffic.bank.now += 2 * traffic.bank.map.patience_ns;
        let begin = || Reconciler::new(&traffic.bank.map, Options::new(traffic.bank.now));
        let mut runs = vec![(begin(), Vec::new()), (begin(), Vec::new())];
        while !runs.is_empty() {
            let at = traffic.below(runs.len());
            let (mut run, answers) = runs.swap_remove(at);
            match run.step(answers) {
                Step::Ask(requests) => {
                    runs.push((
                        run,
                        requests
                            .iter()
                            .map(|request| traffic.bank.try_execute(request))
                            .collect(),
                    ));
                }
                Step::Done(report) => assert!(report.expect("all answer").is_settled()),
            }
        }
        assert!(traffic.bank.books_agree(), "seed {seed}");
    }
}

#[test]
fn a_survivor_of_the_old_cluster_can_neither_pay_nor_decide_and_the_successor_pays_at_once() {
    for has_decider in [false, true] {
        let mut bank = Bank::new([1; 3], has_decider);
        let [begun, new] = [5, 6].map(|amount| bank.payment(DE, &[US], amount));
        let [(number, mut first), (_, mut second)] =
            [&begun, &new].map(|one| bank.coordinator(1, one));
        // A surviving node of the replaced cluster keeps the old ledger, in which both coordinators
        // reserve.
        let mut survivor = Bank::new([1; 3], has_decider);
        for _ in 0..2 {
            let requests = first.asks();
            let answer = |request: &Ask| {
                (
                    survivor.execute_from(0, request),
                    bank.execute_from(0, request),
                )
                    .1
            };
            first
                .answered(&Vec::from_iter(requests.iter().map(answer)))
                .expect("valid answers");
        }
        bank.restore(DE.0, bank.log_length(DE.0), true);
        let (before, old) = (bank.states(number), survivor.address(DE));
        for carrier in [&mut first, &mut second] {
            for _ in 0..10 {
                let mut answer = |request: &Ask| match request.group == old {
                    true => survivor.execute_from(0, request),
                    false => bank.execute_from(0, request),
                };
                let answers = Vec::from_iter(carrier.asks().iter().map(&mut answer));
                carrier
                    .take_news()
                    .iter()
                    .for_each(|request| drop(answer(request)));
                if answers.is_empty() {
                    break;
                }
                carrier.answered(&answers).expect("valid answers");
            }
        }
        assert_eq!(before.contains_key(&(DECIDER, 0)), has_decider);
        assert_eq!((bank.states(number), bank.posted(&new)), (before, 0));
        assert_eq!(bank.pay(1, &new), [S::Created; 2]);
    }
}

#[test]
fn a_payment_that_waits_through_the_restore_of_its_decider_is_decided_by_the_successor() {
    let mut bank = Bank::new([1; 3], true);
    let payment = bank.payment(DE, &[US], 5);
    let [(_, mut holder), (_, mut waiter)] =
        [1, 2].map(|client| bank.coordinator(client, &payment));
    // The transaction that holds the ids has handed over its decision, so only a reconciliation can release the ids.
    for _ in 0..2 {
        assert!(!bank.advance(DE.0, &mut holder));
    }
    assert!(!bank.advance(DE.0, &mut waiter));
    bank.restore(DECIDER, bank.log_length(DECIDER), true);
    assert_eq!(bank.reconcile().cases[0].outcome, Outcome::Voided);
    let has_ended = (0..50).any(|_| {
        waiter.follow_successors(&bank.map);
        bank.advance(DE.0, &mut waiter)
    });
    assert!(has_ended);
    assert_eq!(bank.posted(&payment), 2);
}

#[test]
fn a_period_of_many_pages_is_checked_completely() {
    let mut bank = Bank::new([1; 3], false);
    let mut log_length = 0;
    for paid in 0..4_500 {
        let payment = bank.payment(DE, &[US], 1);
        bank.pay(1, &payment);
        log_length = if paid == 199 {
            bank.log_length(US.0)
        } else {
            log_length
        };
    }
    assert_eq!(bank.reconcile().checked, 9_000);
    bank.restore(US.0, log_length, true);
    assert_eq!(bank.reconcile().cases.len(), 4_300);
    assert!(bank.books_agree());
}
