//! Tests explanations, trials, reports and the verification of the audit trail.

use bytes::Bytes;
use engine::changes::Source;
use engine::{ClientError, GroupId, Transfer};
use ledger::amendment::Amendment;
use ledger::instruction::operation::{AMEND_ACCOUNTS, GET_TRAIL};
use rulebook::examples::{INDIA, UNITED_STATES};
use rulebook::report::{self, Day};
use rulebook::stored::ReadError;
use rulebook::{audit, explanation, trial};
use rules::trail::{Record, Subject};
use zerocopy::IntoBytes;

use crate::bank::{Bank, CREATED, HOUR, signed, time};

fn remittance(id: u128, from: u128, cents: u64) -> Transfer {
    Transfer {
        user_data_64: cents.into(),
        ..Transfer::new(id, 356, 1)
            .between(from, 9)
            .with_amount(83 * u128::from(cents))
    }
}

fn mark(bank: &mut Bank, subject: Subject, id: u128, account: u128) {
    let event = Amendment::new(subject, id, (account, 356), "frozen", 88).expect("it is valid");
    assert_eq!(bank.send(AMEND_ACCOUNTS, event.as_bytes()), [CREATED]);
}

#[test]
fn a_refusal_is_explained_by_the_version_that_made_it() {
    let mut bank = Bank::open(356);
    bank.put(&signed(INDIA));
    assert_eq!(
        [
            bank.pay(remittance(1, 1, 24_900_000)),
            bank.pay(remittance(2, 2, 300_000))
        ],
        [CREATED, 54]
    );
    bank.put(&signed(
        &INDIA
            .replace("version = 1", "version = 2")
            .replace("25_000_000", "26_000_000"),
    ));
    assert_eq!(bank.pay(remittance(3, 2, 300_000)), CREATED);
    let text = explanation::why(&mut bank, 1, 2).expect("it answers")[0].text();
    let expected = "\
transfer 2 of client/shop was refused at 2027-03-30T12:00:00Z and answered exceeds_credits
  rule \"yearly remittances\" of version 1, approved by compliance and risk
  owner 5001 had used 24,900,000 of 25,000,000 since 2026-03-31T18:30:00Z, and asked for 300,000\n";
    assert!(text.starts_with(expected), "{text}");
    assert_eq!(explanation::why(&mut bank, 1, 3).expect("it answers"), []);
}

#[test]
fn a_trial_refuses_exactly_what_the_rules_would_have() {
    let (file, mut ruled, mut plain) = (
        signed(&INDIA.replace("version = 1", "version = 2")),
        Bank::open(356),
        Bank::open(356),
    );
    ruled.put(&file);
    // This version of the rules names the mark `frozen`, but its rule matches no transfer.
    let harmless =
        "[[rule]]\nname = 'x'\nwhen = { codes = [9], debit_marks = ['frozen'] }\nrefuse = true\n";
    plain.put(&signed(
        &(INDIA.split("[[rule]]").next().expect("a head").to_owned() + harmless),
    ));
    let (start, mut refused, mut pendings) = (plain.now, Vec::new(), Vec::new());
    for id in 1..5_000_u128 {
        let roll = id.wrapping_mul(0x9E37_79B9_7F4A_7C15_F39C_C060_5CED_C835) >> 64;
        let (account, cents) = (1 + roll % 8, (roll >> 8) as u64 % 200_000);
        [&mut ruled, &mut plain]
            .into_iter()
            .for_each(|bank| bank.now += HOUR / 60);
        let event = match ((roll >> 32) % 20, pendings.pop()) {
            (0, _) => {
                let subject = if roll >> 40 & 3 == 0 {
                    Subject::Mark
                } else {
                    Subject::Unmark
                };
                [&mut ruled, &mut plain]
                    .into_iter()
                    .for_each(|bank| mark(bank, subject, id, account));
                continue;
            }
            (1..=8, Some(pending)) => Transfer::new(id, 356, 1).voiding(pending),
            (9..=14, Some(pending)) => Transfer::new(id, 356, 1).posting(pending).with_amount(0),
            (15.., _) => remittance(id, account, cents).pending(600),
            _ => remittance(id, account, cents),
        };
        assert_eq!(plain.pay(event), CREATED);
        match ruled.pay(event) {
            CREATED => pendings.extend((event.timeout != 0).then_some(id)),
            _ => refused.push(id),
        }
    }
    let end = plain.now + HOUR;
    let tried = trial::run(&mut plain, 1, file.policy(), start..end, 10_000).expect("it answers");
    assert_eq!(
        Vec::from_iter(tried.refused.iter().map(|one| one.id)),
        refused
    );
    assert!(
        tried.refusals[0] > 100 && tried.refusals[2] > 100,
        "{:?}",
        tried.refusals
    );
}

#[test]
fn a_report_sums_one_persons_cash_within_the_rules_day() {
    let mut bank = Bank::open(840);
    bank.put(&signed(UNITED_STATES));
    for (id, at, account, cents) in [
        (1, "2027-04-02T03:59Z", 1, 900_000),
        (2, "2027-04-02T04:00Z", 1, 600_000),
        (3, "2027-04-02T12:00Z", 3, 1_000_000),
        (4, "2027-04-03T03:59Z", 2, 400_001),
        (5, "2027-04-03T04:00Z", 3, 1),
    ] {
        bank.now = time(at);
        assert_eq!(
            bank.pay(
                Transfer::new(id, 840, 10)
                    .between(account, 9)
                    .with_amount(cents)
            ),
            CREATED
        );
    }
    let midnight = time("2027-04-02T00:00Z");
    let items = report::run(
        &mut bank,
        1,
        &Day::new(midnight..midnight + 24 * HOUR, midnight + 12 * HOUR),
    )
    .expect("it answers");
    assert_eq!(
        Vec::from_iter(
            items
                .iter()
                .map(|one| (one.kind, one.id, one.value, one.transfers))
        ),
        [("owner", 5_001, 1_000_001, 2)]
    );
}

#[test]
fn structured_deposits_are_reported_and_machines_have_rolling_limits() {
    let mut bank = Bank::open(840);
    bank.put(&signed(UNITED_STATES));
    let mut ids = 1..;
    let mut pay = |bank: &mut Bank, at: &str, code, (debit, credit), cents| {
        bank.now = time(&format!("2027-04-{at}Z"));
        let transfer = Transfer::new(ids.next().expect("endless"), 840, code);
        bank.pay(transfer.between(debit, credit).with_amount(cents)) == CREATED
    };
    for (at, account, cents) in [
        ("01T09:00", 3, 900_000),
        ("01T10:00", 1, 900_000),
        ("05T10:00", 5, 2_000_000),
        ("08T09:30", 2, 900_000),
        ("08T09:30", 4, 900_000),
    ] {
        assert!(pay(&mut bank, at, 11, (9, account), cents));
    }
    let midnight = time("2027-04-08T00:00Z");
    let day = Day::new(midnight..midnight + 24 * HOUR, midnight + 12 * HOUR);
    let items = report::run(&mut bank, 1, &day).expect("it answers");
    let found = Vec::from_iter(
        items
            .iter()
            .map(|one| (&*one.rule, one.id, one.value, one.transfers)),
    );
    assert_eq!(found, [("structured deposits", 5_001, 1_800_000, 2)]);

    let withdrawals = [
        ("10T23:00", 1, 60_000, true),
        ("11T01:00", 2, 40_001, false),
        ("11T22:59", 2, 40_001, false),
        ("11T23:49", 2, 40_001, true),
    ];
    for (at, account, cents, is_allowed) in withdrawals {
        assert_eq!(
            pay(&mut bank, at, 12, (account, 9), cents),
            is_allowed,
            "{at}"
        );
    }
    let small = [(); 5].map(|()| pay(&mut bank, "12T08:00", 12, (1, 9), 1));
    assert_eq!(small, [true, true, true, true, false]);
}

#[test]
fn a_report_keeps_its_sums_when_its_rule_is_renamed_and_a_replacement_is_warned_of() {
    let file = |version, name: &str, codes: &str| {
        let report =
            "report = { above = 10_000, per = 'account', every = 'day', begins = '00:00Z' }";
        let head = INDIA.split("[[rule]]").next().expect("a head");
        let head = head.replace("version = 1", &format!("version = {version}"));
        signed(&format!(
            "{head}[[rule]]\nname = '{name}'\nwhen = {{ ledgers = [356], codes = [{codes}] }}\n{report}\n"
        ))
    };
    let mut bank = Bank::open(356);
    let files = [
        file(1, "csah", "1"),
        file(2, "cash", "1"),
        file(3, "csah", "1, 2"),
    ];
    for (id, file) in (1..).zip(&files) {
        bank.put(file);
        let payment = Transfer::new(id, 356, 1).between(1, 9).with_amount(6_000);
        assert_eq!(bank.pay(payment), CREATED);
    }
    let midnight = time("2027-03-30T00:00Z");
    let day = Day::new(midnight..midnight + 24 * HOUR, midnight + 12 * HOUR);
    let items = report::run(&mut bank, 1, &day).expect("it answers");
    let found = Vec::from_iter(items.iter().map(|one| (&*one.rule, one.value)));
    assert_eq!(found, [("cash", 12_000)]);
    let warns = |at: usize| {
        let [old, new] = [at, at + 1].map(|at| files[at].policy());
        let warnings = rulebook::differences::warnings(Some(old), new, None);
        warnings
            .iter()
            .any(|text| text.contains("reports begin at zero"))
    };
    assert_eq!([0, 1].map(warns), [false, true]);
}

/// Returns a version for the ledger 356 with one rule.
fn with_rule(version: u64, rule: &str) -> rulebook::file::File {
    let head = INDIA.split("[[rule]]").next().expect("a head");
    let head = head.replace("version = 1", &format!("version = {version}"));
    signed(&format!("{head}[[rule]]\nname = 'r'\n{rule}\n"))
}

#[test]
fn a_list_of_counts_has_nothing_that_a_total_has_already() {
    let yearly = |version, codes: &str, begins: &str| {
        let total =
            format!("total = {{ most = 9_000, per = 'account', every = 'year', {begins} }}");
        with_rule(version, &format!("when = {{ codes = {codes} }}\n{total}"))
    };
    let (mut bank, offset) = (Bank::open(356), "begins = '01-01T00:00+01:00'");
    let pay = |bank: &mut Bank, amount: u128, code| {
        bank.pay(
            Transfer::new(amount, 356, code)
                .between(1, 9)
                .with_amount(amount),
        )
    };
    let count = |bank: &mut Bank, file: &rulebook::file::File| {
        bank.put(file);
        let now = bank.now + 1;
        let used = trial::run(bank, 1, file.policy(), now..now, 0)
            .expect("it answers")
            .used;
        let Some((id, value)) = used.first().map(|one| (one.id, one.value)) else {
            return 0;
        };
        let count = Amendment::new(Subject::Count, id, (1, 356), "r", value).expect("it is valid");
        assert_eq!(bank.send(AMEND_ACCOUNTS, count.as_bytes()), [CREATED]);
        value
    };
    assert_eq!([pay(&mut bank, 1, 1), pay(&mut bank, 20, 2)], [CREATED; 2]);
    assert_eq!(count(&mut bank, &yearly(1, "[1]", offset)), 1);
    assert_eq!(
        [pay(&mut bank, 300, 1), pay(&mut bank, 4_000, 2)],
        [CREATED; 2]
    );
    assert_eq!(count(&mut bank, &yearly(2, "[1]", offset)), 0);
    // The new version names a time zone in place of the fixed offset. The sums must be kept.
    let zone = "begins = '01-01T00:00', time_zone = 'Europe/Berlin'";
    assert_eq!(count(&mut bank, &yearly(3, "[1, 2]", zone)), 4_020);
    assert_eq!(
        [pay(&mut bank, 4_680, 1), pay(&mut bank, 4_679, 1)],
        [54, CREATED]
    );
}

#[test]
fn a_total_holds_in_a_new_zone_that_is_still_in_the_day_before() {
    let daily = |version, begins: &str| {
        with_rule(
            version,
            &format!(
                "when = {{}}\ntotal = {{ most = 1_000, per = 'account', every = 'day', {begins} }}"
            ),
        )
    };
    let mut bank = Bank::open(356);
    let pay = |bank: &mut Bank, amount| {
        bank.pay(
            Transfer::new(amount, 356, 1)
                .between(1, 9)
                .with_amount(amount),
        )
    };
    bank.put(&daily(1, "begins = '10:00Z'"));
    assert_eq!(pay(&mut bank, 900), CREATED);
    bank.put(&daily(
        2,
        "begins = '10:00', time_zone = 'America/New_York'",
    ));
    assert_eq!(
        [101, 100, 1].map(|amount| pay(&mut bank, amount)),
        [54, CREATED, 54]
    );
    bank.now += 3 * HOUR;
    assert_eq!(pay(&mut bank, 1_000), CREATED);
}

#[test]
fn a_value_that_empty_forbids_is_in_no_record() {
    const CARD: u64 = 4_111_111_111_111_111;
    let mut bank = Bank::open(356);
    let rules = "when = { codes = [1] }\nrefuse = true\n[[rule]]\nname = 'cards'\nwhen = {}\nempty = ['user_data_64']";
    bank.put(&with_rule(1, rules));
    let plain = |id, code| Transfer::new(id, 356, code).between(1, 9);
    assert_eq!(bank.pay(plain(9, 2).pending(0)), CREATED);
    for event in [
        plain(1, 1),
        plain(2, 2),
        plain(3, 2).posting(9),
        plain(4, 2).voiding(9),
    ] {
        let user_data_64 = CARD.into();
        assert_eq!(
            bank.pay(Transfer {
                user_data_64,
                ..event
            }),
            54
        );
        let why = explanation::why(&mut bank, 1, event.id.get()).expect("it answers");
        assert!(!why[0].text().contains("4111"));
    }
    let all = ledger::regime::TrailFilter::from_position(0);
    let trail = bank
        .query(GroupId(0), GET_TRAIL, all.as_bytes())
        .expect("it answers");
    assert!(trail.len() > 1_000 && !trail.windows(8).any(|bytes| bytes == CARD.to_le_bytes()));
}

/// Wraps a cluster so that the audit record at this position is missing, or has one byte changed.
struct Tampered<'a>(&'a mut Bank, u64, Option<usize>);

impl Source for Tampered<'_> {
    fn query(&mut self, group: GroupId, operation: u8, body: &[u8]) -> Result<Bytes, ClientError> {
        let reply = self.0.query(group, operation, body)?;
        let (mut rest, mut changed) = (&reply[..], Vec::new());
        while let Some(record) = Record::take(&mut rest).filter(|_| operation == GET_TRAIL) {
            let mut bytes = record.bytes.to_vec();
            match self.2 {
                _ if record.head.position != self.1 => {}
                Some(at) => bytes[at % record.bytes.len()] ^= 1,
                None => bytes.clear(),
            }
            changed.extend(bytes);
        }
        Ok(if operation == GET_TRAIL {
            changed.into()
        } else {
            reply
        })
    }
}

/// Returns a bank whose audit trail records a version of the rules, the switch to that version, 49
/// marks and 49 refusals.
fn with_trail(first_account: u128) -> Bank {
    let mut bank = Bank::open(356);
    bank.put(&signed(INDIA));
    for id in 1..50 {
        mark(
            &mut bank,
            Subject::Mark,
            100 + id,
            if id == 1 { first_account } else { 1 },
        );
        assert_ne!(bank.pay(remittance(id, 1, 30_000_000)), CREATED);
    }
    bank
}

#[test]
fn every_altered_or_removed_record_is_found() {
    let mut bank = with_trail(1);
    let log = audit::log(&mut bank, 1, None, 1_000).expect("it is intact");
    assert_eq!((log.verified, log.lines.len()), (100, 100));
    assert_eq!(
        log.lines[2].text,
        "client/shop marked account 1 in ledger 356 as \"frozen\", in case 88"
    );
    let newest = ledger::regime::TrailFilter::from_position(0);
    let reply = bank
        .query(GroupId(0), GET_TRAIL, newest.as_bytes())
        .expect("it answers");
    let mut rest = &reply[..];
    let positions = Vec::from_iter(std::iter::from_fn(|| {
        Some(Record::take(&mut rest)?.head.position.get())
    }));
    assert_eq!(positions.len(), 100);
    for (at, position) in positions.into_iter().enumerate() {
        for change in [None, Some(7 * at)] {
            let found = audit::log(
                &mut Tampered(&mut bank, position, change),
                1,
                Some(log.checkpoint),
                0,
            );
            assert!(
                matches!(found, Err(ReadError::Tampered(0, named)) if named == position),
                "{at}: {found:?}"
            );
        }
    }
    mark(&mut bank, Subject::Unmark, 999, 1);
    let later = audit::log(&mut bank, 1, log.checkpoint.to_string().parse().ok(), 10)
        .expect("it is intact");
    assert_eq!((later.new, later.lines[0].kind), (1, "unmark"));
    let rewritten = audit::log(&mut with_trail(2), 1, Some(log.checkpoint), 0);
    assert!(
        matches!(rewritten, Err(ReadError::NotTheCheckpoint(_))),
        "{rewritten:?}"
    );
}
