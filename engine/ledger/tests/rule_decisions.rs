//! Applies random versions of the rules, amendments and transfers to the ledger and to the reference
//! model of the rules, and compares every answer and every explanation.
//!
//! It runs 200,000 events by default, and `LEDGER_EVENTS=10000000` sets their number.

use std::iter::once;

use ledger::account::Account;
use ledger::amendment::Amendment;
use ledger::detail_lookup::{DetailKey, DetailPart};
use ledger::instruction::operation::*;
use ledger::limits::Limits;
use ledger::pieces;
use ledger::regime::TrailFilter;
use ledger::status::{CreateTransferStatus, PutRulesStatus, PutStatus};
use ledger::transaction::{Context, Reserve, Resolve};
use ledger::transfer::{Transfer, TransferFlags};
use machine::caller::{Caller, NAMED};
use machine::state_machine::StateMachine;
use rand_chacha::ChaCha8Rng;
use rand_core::SeedableRng;
use rules::calendar::{Calendar, Every};
use rules::facts::Field;
use rules::judge::Cause;
use rules::numbers::Numbers;
use rules::policy::{Answer, Approver, Conditions, Per, Policy, Rule, Total};
use rules::rights::{Right, Rights};
use rules::trail::{Event, Record, Subject};
use rules::version::{SigningKey, Version};
use rules::zone::Zone;
use zerocopy::IntoBytes;

use crate::aged::Aged;
use crate::commands::command;
use crate::differential::SeededRandom;
use crate::rules_model::{DAY, Model, SECOND, SUMMER_ENDS, Verdict};
use crate::script::results;
use crate::twin::Twin;

const CLIENTS: [&str; 3] = ["client/a", "client/b", "local"];
const MARKS: [&str; 3] = ["frozen", "watched", "unnamed"];
const LEDGERS: u64 = 3;
const ACCOUNTS: u64 = 8;
const CREATED: u32 = CreateTransferStatus::Created.number();

fn keys() -> [SigningKey; 3] {
    [1, 2, 3].map(|seed| SigningKey::from_seed(&[seed; 32]))
}

fn signed(policy: &Policy, signers: &[SigningKey]) -> Vec<u8> {
    let mut version = Version::new("", policy).expect("the policy is valid");
    signers.iter().for_each(|key| version.sign(key));
    version.encode()
}

fn empty_policy(version: u64) -> Policy {
    let mut policy = Policy::default();
    (policy.cluster, policy.version) = (1, version);
    policy.approvers = Vec::from_iter(
        keys()
            .iter()
            .zip(["a", "b", "c"])
            .map(|(key, name)| Approver::new(name, key.public())),
    );
    policy
}

impl SeededRandom {
    fn numbers(&mut self, most: u64) -> Numbers {
        let range = |_| {
            let first = 1 + self.below(most) as u32;
            first..=first + self.below(2) as u32
        };
        (0..2).map(range).collect()
    }

    fn conditions(&mut self) -> Conditions {
        let mut all = Conditions::default();
        for _ in 0..1 + self.below(3) {
            match self.below(8) {
                0 => all.ledgers = Some(self.numbers(LEDGERS)),
                1 => all.codes = Some(self.numbers(6)),
                2 => all.debit_codes = Some(self.numbers(5)),
                3 => all.credit_codes = Some(self.numbers(5)),
                4 => all.debit_marks.push(self.one_of(&MARKS[..2]).to_owned()),
                5 => all.credit_marks.push(self.one_of(&MARKS[..2]).to_owned()),
                6 => all.amount_above = Some(self.below(100).into()),
                _ => all.clients.push(self.one_of(&CLIENTS).to_owned()),
            }
        }
        all
    }

    /// Returns a rule's total (a limit on a customer's running sum) of the given kind. The kinds from 4
    /// on need format level 6.
    fn total(&mut self, kind: u64) -> Total {
        let mut calendar = Calendar::new(Every::Day);
        (calendar.seconds, calendar.offset_seconds) =
            (kind as u32 % 4 * 20_000, 19_800 - kind as i32 % 4 * 18_000);
        let (mut of, mut most) = (Field::ALL[kind as usize % 4 / 3 * 2].1, self.below(3_000));
        match kind {
            4 => (calendar, of, most) = (Calendar::rolling(86_400), Field::Count, most / 50),
            5 => calendar = Calendar::rolling(30_000),
            6 => (calendar.every, calendar.day, most) = (Every::Week, 3, 5 * most),
            7 => {
                calendar = Calendar::new(Every::Day);
                calendar.zone = Zone::new("Europe/Berlin", "CET-1CEST,M3.5.0,M10.5.0/3");
            }
            _ => {}
        }
        let customers = [
            Per::Owner,
            Per::Account,
            Per::CreditOwner,
            Per::CreditAccount,
        ];
        let per = customers[kind as usize % if kind < 4 { 2 } else { 4 }];
        Total::new(of, per, calendar, most.into())
    }

    /// Generates a random rule for this position in the rules file. The kind of its total is usually `first_kind` plus
    /// that position.
    fn rule(&mut self, index: u64, first_kind: u64) -> Rule {
        let (mut rule, fields) = (Rule::default(), Field::ALL.map(|(_, field)| field));
        (rule.name, rule.when) = (format!("rule {index}"), self.conditions());
        (rule.unless, rule.answer) = (
            self.once_in(3).then(|| self.conditions()),
            self.one_of(&Answer::ALL).1,
        );
        match self.below(8) {
            _ if index < 4 => {
                // Most versions define this total like the previous version, so that the amounts counted so far are
                // kept.
                let kind = if self.once_in(4) {
                    self.below(first_kind + 4)
                } else {
                    first_kind + index
                };
                rule.total = Some(self.total(kind));
            }
            0 => rule.refuses = true,
            1 => rule.filled.push(self.one_of(&fields)),
            2 => rule.empty.push(self.one_of(&fields[1..])),
            3 => rule.released_by.push(self.one_of(&CLIENTS).to_owned()),
            _ => rule.sites = 1 + self.below(5) as u8,
        }
        rule
    }

    fn policy(&mut self, version: u64, now: u64, first_kind: u64) -> Policy {
        loop {
            let mut policy = empty_policy(version);
            policy.from = (now / SECOND + self.one_of(&[0, 0, 1, 5_000, 100_000])) * SECOND;
            let count = self.one_of(&[0, 3, 6, 6, 12, 64]);
            policy.rules = (0..count)
                .map(|index| self.rule(index, first_kind))
                .collect();
            let rights = |client: &&str| {
                Right::ALL
                    .iter()
                    .fold(Rights::new(client), |all, (_, right)| {
                        all.with(*right, self.numbers(LEDGERS))
                    })
            };
            let clients = CLIENTS[1..].iter().map(rights).collect();
            policy.clients = self.once_in(4).then_some(clients);
            // A rule that names clients may not have `released_by`.
            policy.rules.retain(|rule| {
                rule.released_by.is_empty() || rule.conditions().all(|all| all.clients.is_empty())
            });
            if policy.check().is_ok() {
                return policy;
            }
        }
    }

    fn transfer(&mut self, id: u128, open: &mut Vec<Transfer>) -> Transfer {
        if !open.is_empty() && self.once_in(5) {
            let pending = open.swap_remove(self.below(open.len() as u64) as usize);
            let (mut event, amount) = (Transfer::new(id, 0, 0), pending.amount.get());
            if self.once_in(3) {
                (event.user_data_64, event.user_data_32) =
                    (self.below(90).into(), (self.below(3) as u32).into());
            }
            return match self.once_in(3) {
                true => event.voiding(pending.id.get()),
                false => event
                    .posting(pending.id.get())
                    .with_amount(self.one_of(&[amount, amount / 2])),
            };
        }
        let (ledger, debit) = (1 + self.below(LEDGERS), self.below(ACCOUNTS));
        let [debit, credit] = [debit, (debit + 1 + self.below(ACCOUNTS - 1)) % ACCOUNTS]
            .map(|at| u128::from(100 * ledger + at));
        let mut event = Transfer::new(id, ledger as u32, 1 + self.below(6) as u16)
            .between(debit, credit)
            .with_amount(self.below(100).into());
        event.user_data_128 = u128::from(self.below(3)).into();
        (event.user_data_64, event.user_data_32) =
            (self.below(90).into(), u32::from(self.once_in(3)).into());
        if self.once_in(4) {
            event.pending(self.one_of(&[1, 3_000, 30_000]))
        } else {
            event
        }
    }
}

/// A refusal that the ledger must be able to explain: the id, the client, the version and the verdict.
type Refused = (u128, &'static str, u64, Verdict);

struct RulesRun {
    random: SeededRandom,
    twin: Twin,
    /// A replica that keeps old history out of memory, and gets the same commands.
    aged: Option<Aged>,
    model: Model,
    now: u64,
    last_id: u128,
    versions: u64,
    /// The `kind` of the first rule's total in most versions of the rules.
    first_kind: u64,
    refused: Vec<Refused>,
}

impl RulesRun {
    fn new(seed: u64, has_horizon: bool) -> Self {
        let limits = Limits {
            chapter_rows: if has_horizon { 16 } else { 1_024 },
            accounts_max: 100,
            transfers_max: 1_000_000,
            pendings_max: 10_000,
            ..Limits::default()
        };
        let mut run = Self {
            random: SeededRandom(ChaCha8Rng::seed_from_u64(seed)),
            twin: Twin::new(limits, seed),
            aged: has_horizon.then(|| Aged::new(limits, seed, 1 << 20, Some(0))),
            model: Model::default(),
            now: (SUMMER_ENDS - 5) * DAY,
            first_kind: 0,
            last_id: 0,
            versions: 0,
            refused: Vec::new(),
        };
        run.twin.upgrade(machine::levels::RULES_LEVEL);
        for (ledger, at) in
            (1..=LEDGERS).flat_map(|ledger| (0..ACCOUNTS).map(move |at| (ledger, at)))
        {
            let mut account = Account::new(
                (100 * ledger + at).into(),
                ledger as u32,
                1 + run.random.below(5) as u16,
            );
            account.user_data_128 = u128::from(run.random.below(5)).into();
            run.model.accounts.insert(account.id.get(), account);
        }
        let accounts = Vec::from_iter(run.model.accounts.values().copied());
        run.send("local", CREATE_ACCOUNTS, accounts.as_bytes());
        run
    }

    fn raise_to_level_6(&mut self, first_kind: u64) {
        self.twin.upgrade(machine::levels::ORIGINS_LEVEL);
        (self.model.is_at_level_6, self.first_kind) = (true, first_kind);
    }

    fn send(&mut self, client: &str, operation: u8, body: &[u8]) -> Vec<u32> {
        let payload = &Caller::new(client).expect("a name").name(operation, body);
        let reply = self.twin.apply(command(1, self.now, NAMED, payload));
        if let Some(aged) = &mut self.aged {
            aged.propose(self.now, NAMED, payload)
                .expect("the store is there");
        }
        results(&reply)
            .iter()
            .map(|result| result.status.get())
            .collect()
    }

    /// Sends one random command, and returns the number of its events.
    fn step(&mut self) -> u64 {
        // The extra 100 µs per command ensure that no expiry and no end of a period falls within a
        // command.
        self.now += self.random.one_of(&[0, 1, 500, 4_000]) * SECOND + 100_000;
        self.model.advance(self.now);
        let client = self.random.one_of(&CLIENTS);
        match self.random.below(40) {
            0 => {
                self.versions += 1;
                let policy = self.random.policy(self.versions, self.now, self.first_kind);
                self.model.put(&policy);
                assert_eq!(
                    self.send("operator/x", PUT_RULES, &signed(&policy, &keys()[1..])),
                    [CREATED]
                );
                1
            }
            1..=6 if self.versions > 0 => self.amend(client),
            7 if self.versions > 0 => self.amend_owner(client),
            _ => self.pay(client),
        }
    }

    fn amend(&mut self, client: &'static str) -> u64 {
        let subject = self.random.one_of(&[
            Subject::Mark,
            Subject::Unmark,
            Subject::Unmark,
            Subject::Count,
        ]);
        let (ledger, value) = (
            1 + self.random.below(LEDGERS),
            self.random.below(500).into(),
        );
        let account = u128::from(100 * ledger + self.random.below(ACCOUNTS));
        let name = self.random.one_of(if subject == Subject::Count {
            &["rule 0", "rule 3", "rule 5"]
        } else {
            &MARKS
        });
        self.last_id += 1;
        let event = Amendment::new(subject, self.last_id, (account, ledger as u32), name, value)
            .expect("it is valid");
        let expected = self.model.amend(client, subject, account, name, value);
        assert_eq!(
            self.send(client, AMEND_ACCOUNTS, event.as_bytes()),
            [expected.number()],
            "{event:?}"
        );
        1
    }

    fn amend_owner(&mut self, client: &'static str) -> u64 {
        let (is_set, owner, name) = (
            self.random.once_in(4),
            self.random.below(5).into(),
            self.random.one_of(&MARKS),
        );
        let subject = if is_set {
            Subject::MarkOwner
        } else {
            Subject::UnmarkOwner
        };
        self.last_id += 1;
        let event =
            Amendment::new(subject, self.last_id, (owner, 0), name, 0).expect("it is valid");
        let expected = self.model.amend_owner(client, is_set, owner, name);
        assert_eq!(
            self.send(client, AMEND_ACCOUNTS, event.as_bytes()),
            [expected.number()],
            "{event:?}"
        );
        1
    }

    fn pay(&mut self, client: &'static str) -> u64 {
        let (mut events, mut verdicts, mut open) = (Vec::new(), Vec::new(), self.model.pendings());
        for _ in 0..=self.random.below(if self.aged.is_some() { 6 } else { 40 }) {
            let first = events.len();
            for last in (0..self.random.one_of(&[1, 1, 1, 1, 1, 2, 3])).rev() {
                self.last_id += 1;
                let mut event = self.random.transfer(self.last_id, &mut open);
                event.flags |= u16::from(last > 0) * TransferFlags::LINKED.0;
                events.push(event);
            }
            verdicts.extend(self.model.chain(client, &events[first..]));
        }
        // Loading a snapshot resets the number of sites at which the rules want this write to be
        // stored. That number is therefore checked only if the ledger under test loads no snapshot
        // during this command.
        let restored = (
            self.twin.ledger.hooks_mut().take_sites(),
            self.twin.restored,
        )
            .1;
        let statuses = self.send(client, CREATE_TRANSFERS, events.as_bytes());
        for ((event, verdict), status) in events.iter().zip(&verdicts).zip(&statuses) {
            assert_eq!(
                *status, verdict.status,
                "{event:?} of {client}: {verdict:?}"
            );
            // At format level 6, a refusal for a missing right leaves the id usable, so its audit
            // record cannot be looked up by id.
            let has_key = verdict.rule.is_some() || !self.model.is_at_level_6;
            if has_key
                && ![CREATED, CreateTransferStatus::LinkedEventFailed.number()].contains(status)
            {
                self.refused
                    .push((event.id.get(), client, self.model.version(), *verdict));
            }
        }
        let sites = verdicts.iter().map(|verdict| verdict.sites).max();
        assert!(
            statuses.len() == events.len()
                && (restored != self.twin.restored
                    || Some(self.twin.ledger.hooks_mut().take_sites()) >= sites)
        );
        events.len() as u64
    }
}

fn check_explanation(mut reply: &[u8], refused: Refused) {
    let (id, client, version, verdict) = refused;
    let record = Record::take(&mut reply).unwrap_or_else(|| panic!("{id} has no explanation"));
    let entry = record.entry().expect("it is valid");
    let Event::Refusal(refusal) = entry.event else {
        panic!("{entry:?}");
    };
    let used = if let Cause::Total { used } = refusal.cause {
        Some(used)
    } else {
        None
    };
    assert_eq!(
        (
            refusal.facts.id,
            &*entry.caller,
            record.head.version.get(),
            refusal.status,
            refusal.rule.map(|rule| (rule, used)),
            reply.len()
        ),
        (id, client, version, verdict.status, verdict.rule, 0)
    );
}

/// Every transfer is judged by the version of the rules that is in force, and no total is exceeded.
#[test]
fn the_ledger_and_the_model_agree() {
    let wanted = std::env::var("LEDGER_EVENTS").map_or(crate::script::cases(100_000), |text| {
        text.parse().expect("a number")
    });
    let (mut events, mut refusals, mut by_totals, mut restored) = (0, 0, 0, 0);
    for seed in 0.. {
        println!("seed {seed}");
        let mut run = RulesRun::new(seed, false);
        // Each run starts at format level 5 and is upgraded midway. Most runs then use the features of
        // level 6.
        let at_level_5 = [0, 50, 500][seed as usize % 3];
        events += (0..at_level_5).map(|_| run.step()).sum::<u64>();
        run.raise_to_level_6([4, 3, 0, 4][seed as usize % 4]);
        events += (at_level_5..1_000).map(|_| run.step()).sum::<u64>();
        for refused in &run.refused {
            let mut reply = Vec::new();
            run.twin
                .ledger
                .query(GET_REFUSALS, &refused.0.to_le_bytes(), &mut reply);
            check_explanation(&reply, *refused);
            by_totals += u64::from(refused.3.rule.is_some_and(|(_, used)| used.is_some()));
        }
        (refusals, restored) = (
            refusals + run.refused.len() as u64,
            restored + run.twin.restored,
        );
        if events >= wanted {
            break;
        }
    }
    println!("{events} events, {refusals} refusals, {by_totals} by totals, {restored} restores");
    assert!(refusals < events / 2 && by_totals > events / 100 && restored > 0);
}

#[test]
fn a_thousand_refusals_are_explained_after_a_restart_and_from_the_store() {
    let mut run = RulesRun::new(1, true);
    while run.refused.len() < 1_000 {
        run.step();
    }
    let aged = run.aged.as_mut().expect("it has one");
    aged.settle();
    aged.restart();
    for refused in &run.refused {
        let reply = aged
            .read(GET_REFUSALS, &refused.0.to_le_bytes())
            .expect("the store is there");
        check_explanation(&reply, *refused);
    }
    assert!(
        aged.compare_query(GET_RULES, &1_u64.to_le_bytes())
            .expect("the store is there")
            > 200
    );
    assert!(aged.store_reads > 0 && aged.report().horizon > 0);
}

#[test]
fn only_the_next_version_with_two_signatures_of_the_last_approvers_is_accepted() {
    use PutRulesStatus as P;
    let (mut run, keys) = (RulesRun::new(0, false), keys());
    let mut put = |encoded: &[u8]| {
        P::from_number(run.send("local", PUT_RULES, encoded)[0]).expect("a status")
    };
    let (first, mut second) = (empty_policy(1), empty_policy(2));
    let once = signed(&first, &keys[..1]);
    assert_eq!(put(&once), P::TooFewSignatures);
    assert_eq!(
        put(&[&once[..], &once[once.len() - 96..]].concat()),
        P::TooFewSignatures,
        "one signer twice"
    );
    let valid = signed(&first, &keys[..2]);
    for at in 0..valid.len() {
        let mut changed = valid.clone();
        changed[at] ^= 1;
        assert!(
            matches!(put(&changed), P::Malformed | P::TooFewSignatures),
            "byte {at}"
        );
    }
    assert_eq!([put(&valid), put(&valid)], [P::Created, P::Exists]);
    let strangers = [7, 8, 9].map(|seed| SigningKey::from_seed(&[seed; 32]));
    second
        .approvers
        .iter_mut()
        .zip(&strangers)
        .for_each(|(one, key)| one.key = key.public());
    assert_eq!(
        put(&signed(&second, &strangers)),
        P::TooFewSignatures,
        "its own approvers"
    );
    assert_eq!(put(&signed(&empty_policy(3), &keys)), P::NotTheNextVersion);
    assert_eq!(put(&signed(&second, &keys)), P::Created);
    assert_eq!(put(&valid), P::NotTheNextVersion, "an old version");
    assert_eq!(
        put(&signed(&empty_policy(3), &keys)),
        P::TooFewSignatures,
        "former approvers"
    );
    run.twin.ledger.belong_to(2);
    let elsewhere = Caller::LOCAL.name(PUT_RULES, &signed(&empty_policy(3), &strangers));
    assert!(run.twin.ledger.admit(NAMED, &elsewhere).is_err());
    run.twin.ledger.belong_to(1);
    assert!(run.twin.ledger.admit(NAMED, &elsewhere).is_ok());
}

#[test]
fn at_level_6_a_new_approver_signs_and_a_weak_key_does_not() {
    use PutRulesStatus as P;
    let (mut run, [a, b, _]) = (RulesRun::new(0, false), keys());
    let put = |run: &mut RulesRun, encoded: &[u8]| {
        P::from_number(run.send("local", PUT_RULES, encoded)[0])
    };
    let mut first = empty_policy(1);
    first.approvers[2].key = [0; 32];
    assert_eq!(
        put(&mut run, &signed(&first, &keys()[..2])),
        Some(P::Created)
    );
    let mut counting = empty_policy(2);
    counting.rules.push(run.random.rule(0, 0));
    counting.rules[0].total = Some(run.random.total(4));
    assert_eq!(
        put(&mut run, &signed(&counting, &keys())),
        Some(P::Malformed),
        "below level 6"
    );
    run.raise_to_level_6(0);
    let forged = (0..).map(|from| {
        let mut second = empty_policy(2);
        second.from = from;
        // The new approver c and one old approver sign. The zeros are the forged signature of a
        // second old approver.
        let [a, _, c] = keys();
        [signed(&second, &[a, c]), vec![0; 96]].concat()
    });
    let fools_level_5 = |encoded: &Vec<u8>| {
        Version::decode(encoded).is_some_and(|one| one.follows(Some(&first)).is_ok())
    };
    let forged = forged
        .take(100)
        .find(fools_level_5)
        .expect("one in four does");
    assert_eq!(put(&mut run, &forged), Some(P::TooFewSignatures));
    assert_eq!(
        put(&mut run, &signed(&counting, &[a, b])),
        Some(P::TooFewSignatures),
        "c is new"
    );
    assert_eq!(put(&mut run, &signed(&counting, &keys())), Some(P::Created));
}

#[test]
fn a_client_uses_up_no_id_of_a_ledger_in_which_it_may_not_pay() {
    let (mut run, mut policy) = (RulesRun::new(0, false), empty_policy(1));
    run.raise_to_level_6(0);
    let rights =
        |client, ledger| Rights::new(client).with(Right::Pay, once(ledger..=ledger).collect());
    policy.clients = Some(vec![rights("client/a", 1), rights("client/b", 2)]);
    assert_eq!(
        run.send("local", PUT_RULES, &signed(&policy, &keys())),
        [CREATED]
    );
    let own = |id| Transfer::new(id, 2, 1).between(200, 201);
    assert_eq!(
        run.send("client/b", CREATE_TRANSFERS, own(9).pending(0).as_bytes()),
        [CREATED]
    );
    let attempts = [
        own(1),
        own(2).between(7, 8),
        Transfer::new(3, 0, 0).posting(9),
        Transfer::new(4, 0, 0).posting(77),
        Transfer::new(5, 1, 1).between(7, 8),
    ];
    assert!(
        !run.send("client/a", CREATE_TRANSFERS, attempts.as_bytes())
            .contains(&CREATED)
    );
    let spent = CreateTransferStatus::IdAlreadyFailed.number();
    assert_eq!(
        run.send(
            "client/b",
            CREATE_TRANSFERS,
            [1, 2, 3, 4, 5].map(own).as_bytes()
        ),
        [CREATED, CREATED, CREATED, CREATED, spent]
    );
}

#[test]
fn a_client_of_one_ledger_reads_a_note_of_the_cluster_but_cannot_write_one() {
    let (mut run, mut policy) = (RulesRun::new(0, false), empty_policy(1));
    run.raise_to_level_6(0);
    policy.clients = Some(vec![
        Rights::new("client/a").with(Right::Pay, once(1..=1).collect()),
        Rights::new("client/b").with(Right::Read, once(0..=u32::MAX).collect()),
    ]);
    assert_eq!(
        run.send("local", PUT_RULES, &signed(&policy, &keys())),
        [CREATED]
    );
    let key = pieces::cluster_note_key("a test", 7);
    for (client, ledger, status) in [
        ("client/a", 1, PutStatus::Forbidden),
        ("client/b", 0, PutStatus::Created),
    ] {
        let mut events = pieces::Events::default();
        events.note(key, &Transfer::new(key, ledger, 0), b"true");
        assert_eq!(
            run.send(client, PUT_ATTACHMENTS, &events.bytes),
            [status.number(); 2]
        );
    }
    let (key, mut reply) = (DetailKey::new(pieces::Subject::Note, key, 0), Vec::new());
    let lookup = Caller::new("client/a")
        .expect("a name")
        .name(LOOKUP_DETAILS, key.as_bytes());
    run.twin.ledger.query(NAMED, &lookup, &mut reply);
    assert_eq!(reply.len(), size_of::<DetailPart>());
}

#[test]
fn a_check_of_ids_counts_as_part_of_a_write_only_for_a_caller_who_may_write() {
    let (mut run, mut policy) = (RulesRun::new(0, false), empty_policy(1));
    run.raise_to_level_6(0);
    policy.clients = Some(vec![
        Rights::new("client/a").with(Right::Pay, once(1..=1).collect()),
        Rights::new("client/b").with(Right::Read, once(0..=u32::MAX).collect()),
    ]);
    assert_eq!(
        run.send("local", PUT_RULES, &signed(&policy, &keys())),
        [CREATED]
    );
    for (client, operation, expected) in [
        ("client/a", CHECK_TRANSFER_IDS, true),
        ("client/a", CHECK_ACCOUNT_IDS, false),
        ("client/a", LOOKUP_TRANSFERS, false),
        ("client/b", CHECK_TRANSFER_IDS, false),
        ("client/b", EXAMINE_TRANSFERS, false),
        ("client/unlisted", CHECK_TRANSFER_IDS, false),
        ("client/a", EXAMINE_TRANSFERS, true),
    ] {
        let read = Caller::new(client)
            .expect("a name")
            .name(operation, &[0; 128]);
        let cost = run.twin.ledger.query_cost(NAMED, &read);
        assert_eq!(cost.is_for_write, expected, "{client}: {operation}");
    }
}

#[test]
fn an_import_that_a_rule_has_stopped_goes_on_without_a_gap() {
    let (mut run, mut policy, mut rule) =
        (RulesRun::new(0, false), empty_policy(1), Rule::default());
    run.raise_to_level_6(0);
    (rule.name, rule.refuses, rule.when.amount_above) = ("large".to_owned(), true, Some(5));
    policy.rules.push(rule);
    assert_eq!(
        run.send("local", PUT_RULES, &signed(&policy, &keys())),
        [CREATED]
    );
    let history = [(1, 1), (2, 9), (3, 1)].map(|(id, amount): (u64, u128)| Transfer {
        timestamp: (run.now + id * SECOND).into(),
        ..(Transfer::new(id.into(), 1, 1)
            .between(100, 101)
            .with_amount(amount))
        .with_flags(TransferFlags::IMPORTED)
    });
    run.now += DAY;
    let [refused, failed, exists] = [
        CreateTransferStatus::ExceedsCredits,
        CreateTransferStatus::LinkedEventFailed,
        CreateTransferStatus::Exists,
    ]
    .map(CreateTransferStatus::number);
    assert_eq!(
        run.send("local", CREATE_TRANSFERS, history.as_bytes()),
        [CREATED, refused, failed]
    );
    assert_eq!(
        run.send("local", PUT_RULES, &signed(&empty_policy(2), &keys())),
        [CREATED]
    );
    assert_eq!(
        run.send("local", CREATE_TRANSFERS, history.as_bytes()),
        [exists, CREATED, CREATED]
    );
}

#[test]
fn a_chain_records_the_releases_of_its_reservation_whatever_is_marked_since() {
    let (mut run, mut policy, mut rule) =
        (RulesRun::new(0, false), empty_policy(1), Rule::default());
    run.raise_to_level_6(0);
    (rule.name, rule.released_by) = ("held".to_owned(), vec!["local".to_owned()]);
    rule.when.debit_marks.push("watched".to_owned());
    policy.rules.push(rule);
    run.send("local", PUT_RULES, &signed(&policy, &keys()));
    let amend = |run: &mut RulesRun, subject, id, account| {
        let amendment = Amendment::new(subject, id, (account, 1), "watched", 0).expect("valid");
        assert_eq!(
            run.send("local", AMEND_ACCOUNTS, amendment.as_bytes()),
            [CREATED]
        );
    };
    let apply = |run: &mut RulesRun, operation, body: &[u8]| {
        let payload = &Caller::LOCAL.name(operation, body);
        run.twin.apply(command(1, run.now, NAMED, payload));
    };
    amend(&mut run, Subject::Mark, 50, 100);
    let holds = [(1, 100), (2, 101)]
        .map(|(id, from)| Transfer::new(id, 1, 1).between(from, 102).pending(0));
    assert_eq!(
        run.send("local", CREATE_TRANSFERS, holds.as_bytes()),
        [CREATED; 2]
    );
    let mut context = Context::default();
    (context.fingerprint, context.flags) = (1.into(), Context::AT_HOME.into());
    let (number, posts) = (
        (1_u128 << 64).into(),
        [1, 2].map(|id| Transfer::new(10 + id, 1, 1).posting(id)),
    );
    let head = Reserve {
        number,
        events: 2.into(),
        reserved: zerocopy::transmute!(context),
        ..Reserve::default()
    };
    apply(
        &mut run,
        RESERVE,
        &[head.as_bytes(), posts.as_bytes()].concat(),
    );
    amend(&mut run, Subject::Unmark, 51, 100);
    amend(&mut run, Subject::Mark, 52, 101);
    // Wait for two restores, so that the second uses a snapshot that began after the reservation.
    let restored = run.twin.restored;
    while run.twin.restored < restored + 2 {
        apply(&mut run, PULSE, &[]);
    }
    apply(
        &mut run,
        RESOLVE,
        Resolve {
            number,
            posts: 1.into(),
            ..Resolve::default()
        }
        .as_bytes(),
    );
    assert_eq!(released(&run), [1]);
}

/// Returns the ids in the audit trail's records of releases, which are posts of transfers that a rule
/// held.
fn released(run: &RulesRun) -> Vec<u128> {
    let (mut reply, filter) = (Vec::new(), TrailFilter::from_position(0));
    (run.twin.ledger).query(GET_TRAIL, filter.as_bytes(), &mut reply);
    let mut rest = &reply[..];
    let events = std::iter::from_fn(|| Some(Record::take(&mut rest)?.entry()?.event));
    let value = |event| match event {
        Event::Change(change) if change.subject == Subject::Release => Some(change.value),
        _ => None,
    };
    events.filter_map(value).collect()
}
