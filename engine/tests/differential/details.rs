//! Compares a cluster of several groups with the reference model, on requests with details (attachments, value dates
//! and conditions).

use machine::state_machine::StateMachine;
use std::collections::BTreeMap;

use engine::{
    Account, AccountFlags, CreateResult, Details, StoredDetails, Transfer, TransferFlags as F,
};
use ledger::detail_lookup::{DetailKey, DetailLookup};
use ledger::filter::AccountFilter;
use ledger::instruction::operation as op;
use ledger::ledger_state::{LedgerState, StateChange};
use ledger::pieces::{self, Subject};
use ledger::value_dates::ValueDates;
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use super::cluster::{Cluster, LIMITS};
use super::events::{Events, LEDGERS, ledger_of};
use super::reference::details::{DetailedModel, Expected};
use super::splitter::Splitter;
use super::{REQUESTS_PER_SEED, events_wanted};

struct Run {
    seed: u64,
    random: Events,
    cluster: Cluster,
    model: DetailedModel,
}

impl Run {
    fn new(seed: u64, cluster: Cluster) -> Self {
        let mut run = Self {
            seed,
            random: Events::new(seed),
            cluster,
            model: DetailedModel::new(LIMITS),
        };
        let accounts = run.random.accounts().into_iter();
        run.create_accounts(&Vec::from_iter(
            accounts.map(|one| (one, Details::default())),
        ));
        run
    }

    fn attachment(&mut self) -> Vec<u8> {
        let length = match self.random.below(200) {
            0 => 4_095 + self.random.below(3),
            1..=20 => 100 * self.random.below(8),
            21..=100 => self.random.below(130),
            _ => 0,
        };
        let first = self.random.below(251);
        (first..first + length).map(|at| (at % 251) as u8).collect()
    }

    /// Generates random details. A condition requires the account's current version, which earlier events of the
    /// request may change.
    fn details_for(&mut self, event: &Transfer) -> Details {
        let mut details = Details::attaching(self.attachment());
        details.value_date =
            self.random.below(8).saturating_sub(5) << (40 + 10 * self.random.below(3));
        [details.debit_version, details.credit_version] =
            [event.debit_account_id, event.credit_account_id].map(|id| {
                match self.random.below(30) {
                    0 => self.model.account(id.get()).map_or(1, Account::version),
                    _ => 0,
                }
            });
        details
    }

    fn request(&mut self) -> Vec<(Transfer, Details)> {
        let mut events = self.random.request();
        // If a chain is left open or an import is invalid, the manual does not specify which of several errors is
        // reported.
        events.last_mut().expect("it has an event").flags &= !F::LINKED.0;
        let detailed = |mut event: Transfer| {
            event.flags &= !F::IMPORTED.0;
            if self.model.has_transfer(event.pending_id.get()) && self.random.below(2) == 0 {
                event.ledger.set(0);
            }
            (event, self.details_for(&event))
        };
        events.into_iter().map(detailed).collect()
    }

    /// Sends a write, sometimes retries it, and returns its statuses.
    fn send(&mut self, operation: u8, body: &pieces::Events) -> Vec<u32> {
        let events = <[Transfer]>::ref_from_bytes(&body.bytes).expect("events");
        let fold = |results: Vec<CreateResult>| {
            Vec::from_iter(
                pieces::fold(&results, &body.counts, operation == op::CREATE_ACCOUNTS)
                    .iter()
                    .map(|one| one.status.get()),
            )
        };
        let statuses = fold(self.cluster.call(operation, &[events]));
        // Retry only in the runs with group splits. Only those use a gateway's coordinator, to which a client may send
        // a request twice.
        if self.cluster.splitter.is_some() && self.random.below(4) == 0 {
            assert_eq!(
                self.cluster.repeat(operation, &[events]).map(fold).as_ref(),
                Some(&statuses),
                "seed {}: a retry",
                self.seed
            );
        }
        statuses
    }

    fn look_up(&mut self, subject: Subject, ids: &[u128]) -> Vec<Option<StoredDetails>> {
        let mut lookup = DetailLookup::new(
            ids.iter()
                .map(|id| DetailKey::new(subject, *id, 0).with_ending()),
        );
        while let Some(keys) = lookup.next_request() {
            let parts = self.cluster.call(op::LOOKUP_DETAILS, &[keys]);
            lookup.answered(&parts);
        }
        lookup.finish()
    }

    fn create_transfers(&mut self, events: &[(Transfer, Details)]) -> Vec<u32> {
        let mut body = pieces::Events::default();
        events
            .iter()
            .for_each(|(event, details)| body.transfer(event, details));
        let expected = self.model.create_transfers(self.cluster.wall, events);
        let found = self.send(op::CREATE_TRANSFERS, &body);
        let wrong = (0..events.len()).find(|at| found.get(*at) != expected.get(*at));
        assert_eq!(
            found,
            expected,
            "seed {}: event {wrong:?}: {:?}",
            self.seed,
            wrong.map(|at| &events[at])
        );
        found
    }

    fn create_accounts(&mut self, events: &[(Account, Details)]) {
        let mut body = pieces::Events::default();
        events
            .iter()
            .for_each(|(event, details)| body.account(event, &details.attachment, [7; 16]));
        let expected = self.model.create_accounts(self.cluster.wall, events);
        assert_eq!(
            self.send(op::CREATE_ACCOUNTS, &body),
            expected,
            "seed {}: accounts",
            self.seed
        );
    }

    /// Creates chains of accounts, replaces and erases attachments, and reads them.
    fn change_accounts(&mut self) {
        let ids = Vec::from_iter(100_000..100_030);
        let events = Vec::from_iter((0..8).map(|nth| {
            let id = ids[self.random.below(30) as usize];
            let flags = AccountFlags(u16::from(nth < 7 && id % 3 == 0));
            (
                Account::new(id, ledger_of(id), 1).with_flags(flags),
                Details::attaching(self.attachment()),
            )
        }));
        self.create_accounts(&events);
        // Runs with splits use a gateway's coordinator, and a gateway's clients cannot replace attachments.
        if self.cluster.splitter.is_none() {
            let (mut body, mut expected) = (pieces::Events::default(), Vec::new());
            for _ in 0..6 {
                let (id, attachment) = (ids[self.random.below(30) as usize], self.attachment());
                body.replacement(id, ledger_of(id), &attachment, [8; 16], 0);
                expected.push(self.model.replace(id, &attachment).number());
            }
            assert_eq!(
                self.send(op::PUT_ATTACHMENTS, &body),
                expected,
                "seed {}: replacements",
                self.seed
            );
        }
        for (found, id) in self.look_up(Subject::Account, &ids).into_iter().zip(ids) {
            assert_eq!(
                found.unwrap_or_default().attachment,
                self.model.attachment(id),
                "seed {}: account {id}",
                self.seed
            );
        }
    }

    /// Closes or reopens a ledger's period, at or next to one of the value dates that the test generates.
    fn change_period(&mut self) {
        let ledger = 1 + self.random.below(LEDGERS) as u32;
        let date = (1 + self.random.below(2)) << (40 + 10 * self.random.below(2));
        let time = date - 1 + self.random.below(3);
        let (change, expected) = if self.random.below(3) == 0 {
            let found = self
                .look_up(Subject::LedgerState, &[ledger.into()])
                .remove(0);
            let state = found.and_then(|one| LedgerState::decode(&one.attachment));
            let changed_at = state.map_or(0, |state| state.closed_period().changed_at);
            let change = StateChange::Reopen {
                from: time,
                changed_at,
            };
            (change, self.model.reopen(ledger, time))
        } else {
            let expected = self.model.close(ledger, time, self.cluster.wall);
            (StateChange::Close(time), expected)
        };
        let body = pieces::Events {
            bytes: change.event(ledger).as_bytes().to_vec(),
            counts: vec![0],
        };
        let found = self.send(op::PUT_ATTACHMENTS, &body);
        assert_eq!(found, [expected.number()], "seed {}: {change:?}", self.seed);
    }

    /// Checks that each of these transfers would appear in both of its accounts' statements, if those are selected by
    /// value date.
    fn check_value_dates(&mut self, ids: &[u128]) {
        let transfers: Vec<Transfer> = self.cluster.call(op::LOOKUP_TRANSFERS, &[ids]);
        for one in transfers {
            let (id, booked) = (one.id.get(), one.timestamp.get());
            let date = self.model.details(id).map_or(0, |it| it.value_date);
            if date == 0 {
                continue;
            }
            let accounts = [one.debit_account_id.get(), one.credit_account_id.get()];
            let [near, distant] = [Subject::Account, Subject::DistantDates].map(|subject| {
                let found = self.look_up(subject, &accounts).into_iter();
                found.map(Option::unwrap_or_default)
            });
            for (near, distant) in near.zip(distant) {
                let bounds = ValueDates::new(near.value_date_spread, &distant.attachment);
                let period = bounds.next_period(date, date, booked..=booked);
                assert!(period.is_some(), "seed {}: transfer {id}", self.seed);
            }
        }
    }

    fn compare_reads(&mut self, ids: &[u128]) {
        self.check_value_dates(ids);
        let seen = |one: StoredDetails| Expected {
            versions: one.balances.expect("a transfer").map(|side| side.version()),
            attachment: one.attachment,
            value_date: one.value_date,
            hold: one.hold,
            ended_by: one.ended_by,
        };
        for (found, id) in self.look_up(Subject::Transfer, ids).into_iter().zip(ids) {
            assert_eq!(
                found.map(seen),
                self.model.details(*id),
                "seed {}: transfer {id}",
                self.seed
            );
        }
        for account in (LEDGERS..3 * LEDGERS).map(u128::from) {
            let filter = AccountFilter {
                account_id: account.into(),
                limit: 8_000.into(),
                flags: (AccountFilter::DEBITS | AccountFilter::CREDITS).into(),
                ..AccountFilter::new_zeroed()
            };
            let holds: Vec<Transfer> = self.cluster.call(op::GET_OPEN_HOLDS, &[&[filter]]);
            assert_eq!(
                Vec::from_iter(holds.iter().map(|one| one.id.get())),
                self.model.open_holds(account),
                "seed {}: holds",
                self.seed
            );
        }
    }

    fn run(&mut self, statuses: &mut BTreeMap<u32, usize>) {
        let (mut events, mut ids) = (self.request(), Vec::new());
        for _ in 0..REQUESTS_PER_SEED {
            self.create_transfers(&events)
                .into_iter()
                .for_each(|status| *statuses.entry(status).or_default() += 1);
            ids.extend(events.iter().map(|(event, _)| event.id.get()));
            match self.random.below(16) {
                0 => {}
                1 => events
                    .iter_mut()
                    .for_each(|(event, details)| *details = self.details_for(event)),
                _ => events = self.request(),
            }
            match self.random.below(10) {
                0 => {
                    self.cluster.wall += 1_400_000_000_000;
                    // Send a transfer to every ledger, because an idle group would not process its expiries.
                    self.create_transfers(&Vec::from_iter(
                        (1..=LEDGERS as u32)
                            .map(|at| (Transfer::new(0, at, 1), Details::default())),
                    ));
                }
                1 => self.change_accounts(),
                2 if self.cluster.splitter.is_none() => self.change_period(),
                _ => {}
            }
        }
        self.compare_reads(&ids);
    }
}

/// Returns the number of events that got each status.
fn compare_with_the_model(make: fn(u64) -> Cluster) -> BTreeMap<u32, usize> {
    let (mut seed, mut statuses) = (0, BTreeMap::new());
    while statuses.values().sum::<usize>() < events_wanted() {
        Run::new(seed, make(seed)).run(&mut statuses);
        seed += 1;
    }
    assert!(statuses[&u32::MAX] > events_wanted() / 4, "{statuses:?}");
    assert!(
        [1010, 1011, 1012, 1013, 1016]
            .iter()
            .all(|status| statuses.contains_key(status)),
        "{statuses:?}"
    );
    statuses
}

#[test]
fn four_groups_treat_details_as_the_model_does() {
    let statuses = compare_with_the_model(|_| Cluster::new(4).of_client());
    let period_closed = engine::DetailStatus::PeriodClosed.number();
    assert!(statuses.contains_key(&period_closed), "{statuses:?}");
}

#[test]
fn details_survive_splits_at_random_moments() {
    compare_with_the_model(|seed| {
        let mut cluster = Cluster::new(1);
        cluster.splitter = Some(Splitter::new(seed, 1));
        cluster
    });
}

#[test]
fn damaged_pieces_get_one_result_each_and_leave_no_transaction_open() {
    for seed in 0..events_wanted() as u64 / 1_000 {
        let mut run = Run::new(seed, Cluster::new(4).of_client());
        for operation in [
            op::CREATE_TRANSFERS,
            op::CREATE_TRANSFERS,
            op::CREATE_ACCOUNTS,
            op::PUT_ATTACHMENTS,
        ]
        .repeat(5)
        {
            let (mut body, events) = (pieces::Events::default(), run.request());
            for (event, details) in &events {
                match operation {
                    op::CREATE_TRANSFERS => body.transfer(event, details),
                    op::CREATE_ACCOUNTS => body.account(
                        &Account::new(event.id.get(), event.ledger.get(), 1),
                        &details.attachment,
                        [1; 16],
                    ),
                    _ => body.replacement(
                        event.debit_account_id.get(),
                        event.ledger.get(),
                        &details.attachment,
                        [1; 16],
                        0,
                    ),
                }
            }
            for event in body.bytes.chunks_mut(size_of::<Transfer>()) {
                // These are the offsets of the id, the terms, the ledger, the length, the flags and the tag.
                if let Some(at) =
                    [0, 16, 48, 87, 112, 116, 117, 118, 119, 127].get(run.random.below(80) as usize)
                {
                    event[*at] ^= 1 << run.random.below(8);
                }
            }
            let sent = <[Transfer]>::ref_from_bytes(&body.bytes).expect("events");
            let sent = &sent[..=run.random.below(sent.len() as u64) as usize];
            assert_eq!(
                run.cluster
                    .call::<_, CreateResult>(operation, &[sent])
                    .len(),
                sent.len(),
                "seed {seed}"
            );
            let found = run.look_up(
                Subject::Transfer,
                &Vec::from_iter(events.iter().map(|(event, _)| event.id.get())),
            );
            assert!(
                found
                    .iter()
                    .flatten()
                    .all(|one| one.attachment.len() <= 4096),
                "seed {seed}"
            );
        }
        assert!(
            !run.cluster
                .groups
                .iter()
                .any(|group| group.hooks().waiting.is_unfinished()),
            "seed {seed}"
        );
    }
}
