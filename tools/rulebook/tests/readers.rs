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
    // This version knows the mark, and its rule matches nothing.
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
        (1, "2027-04-02T04:59Z", 1, 900_000),
        (2, "2027-04-02T05:00Z", 1, 600_000),
        (3, "2027-04-02T12:00Z", 3, 1_000_000),
        (4, "2027-04-03T04:59Z", 2, 400_001),
        (5, "2027-04-03T05:00Z", 3, 1),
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

/// A cluster in which the record with this position was removed, or has one of its bytes changed.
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

/// Returns a bank whose trail has a version, its switch, 49 marks and 49 refusals.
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
