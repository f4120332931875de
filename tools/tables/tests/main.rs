//! Tests that files are read as people and spreadsheets save them, and that nothing is guessed.

use ledger::account::{Account, AccountFlags};
use ledger::transfer::{Transfer, TransferFlags as F};
use proptest::prelude::*;
use proptest::sample::{Index, select};
use proptest::test_runner::RngSeed;
use tables::events::{BATCH_MAX, Options};
use tables::fields::{self, Event};
use tables::numbers::{self, Notation};

const HEADER: &str = "id,debit_account_id,credit_account_id,amount,ledger,code,flags,pending_id";
const CSV: &str = "id,debit_account_id,credit_account_id,amount,ledger,code,flags,pending_id
1,10,20,1234567,978,2,linked pending,
2,,,,,,post_pending_transfer,1
";
const JSON: &str = r#"{"id":1,"debit":"10","credit":20,"amount":1234567,"ledger":978,"code":2,"flags":["linked","pending"]}
{"id":"0x2","flags":4,"pendingId":1,"amount":null}
"#;

fn expected() -> [Transfer; 2] {
    let first = Transfer::new(1, 978, 2)
        .between(10, 20)
        .with_amount(1_234_567);
    [
        first.pending(0).with_flags(F::LINKED),
        Transfer::new(2, 0, 0).posting(1),
    ]
}

fn wide(text: &str, unit: fn(u16) -> [u8; 2]) -> Vec<u8> {
    text.encode_utf16().flat_map(unit).collect()
}

#[test]
fn every_way_to_save_a_file_gives_the_same_transfers() {
    let other_order = "Flags;Amount;Pending ID;Transfer-ID;Debit;Credit;LEDGER;code;\n\
        \"Linked, Pending\";1.234.567;;'1;10.0;=\"20\";978;2;\n;;;;;;;;\n4;;1;2;;;;;\n";
    let texts = [
        CSV.to_owned(),
        JSON.to_owned(),
        other_order.to_owned(),
        CSV.replace('\n', "\r\n"),
        CSV.replace('\n', "\r"),
        CSV.replace('\n', "\n\n"),
        CSV.replace(',', "\t"),
        CSV.replace(',', " | "),
        CSV.replace("1234567", "\"12,34,567\""),
        CSV.replace("\n2,", &format!("\n{HEADER}\n2,")),
        format!("\u{feff}{}", CSV.trim_end()),
        format!("sep=,\n\"Payments, Zürich\n\n{CSV}"),
    ];
    let mut files = Vec::from_iter(texts.map(String::into_bytes));
    for text in [CSV.to_owned(), format!("\u{feff}{JSON}")] {
        files.extend([u16::to_le_bytes, u16::to_be_bytes].map(|unit| wide(&text, unit)));
    }
    let (before, after) = CSV.split_once("1234567").expect("the amount");
    files.push(
        [
            b"Z\xfcrich\n",
            before.as_bytes(),
            b"1\x92234\x92567",
            after.as_bytes(),
        ]
        .concat(),
    );
    for file in files {
        let read = tables::read::<Transfer>(&file, &Options::default());
        let all = read.map(|events| events.all);
        assert_eq!(
            all,
            Ok(expected().to_vec()),
            "{}",
            String::from_utf8_lossy(&file)
        );
    }
}

#[test]
fn a_fault_names_its_line_its_column_and_its_cause() {
    let row = |cells: &str| format!("Title\n\n{HEADER}\n1,1,2,5,1,1,,\n\n{cells}\n");
    let cases = [
        (row("2,1,2,1.234,1,1,,"), Some("amount"), "is ambiguous"),
        (row("2,1,2,12.00,1,1,,"), Some("amount"), "has decimals"),
        (row("2,1,2,-5,1,1,,"), Some("amount"), "is negative"),
        (row("2,1,2,€5,1,1,,"), Some("amount"), "not a number"),
        (row("2,1,2,,1,1,,"), Some("amount"), "is missing"),
        (row("2,1,2,1,234,1,1,,"), None, "this row has 9"),
        (row("2,1,2,5,1,1"), None, "this row has 6"),
        (row("1.23457E+18,1,2,5,1,1,,"), Some("id"), "rounded"),
        (
            row("1234567890123450000,1,2,5,1,1,,"),
            Some("id"),
            "rounded",
        ),
        (
            row("2,1.000,2,5,1,1,,"),
            Some("debit_account_id"),
            "can mean 1 or 1000",
        ),
        (row("1,1,2,5,1,1,,"), Some("id"), "line 4 has the id 1 too"),
        (row("0,1,2,5,1,1,,"), Some("id"), "cannot be an id"),
        (row("2,1,2,5,1,65536,,"), Some("code"), "too large"),
        (row("2,1,2,5,1,1,pendng,"), Some("flags"), "not a flag"),
        (
            row("2,1,2,5,1,1,linked,"),
            Some("flags"),
            "last row is linked",
        ),
        (row("2,1,2,5,1,1,,\"\n3,1,2,5,1,1,,"), None, "never closed"),
        (
            format!("\n\n\n\n\n{HEADER},flgs"),
            None,
            "not a known column",
        ),
        (
            format!("{JSON}\n\n\n{{\"id\":9007199254740993}}"),
            Some("id"),
            "53 bits",
        ),
        (
            format!("{JSON}\n\n\n{{\"id\":3,\"ID\":4}}"),
            None,
            "second time",
        ),
        (format!("{JSON}\n\n\n{{\"id\":3"), None, "JSON is invalid"),
    ];
    for (text, column, cause) in cases {
        let faults = tables::read::<Transfer>(text.as_bytes(), &Options::default());
        let fault = &faults.expect_err(&text)[0];
        assert_eq!((fault.line, fault.column), (Some(6), column), "{text}");
        assert!(fault.cause.contains(cause), "{fault:?}");
    }
    for file in [
        &b""[..],
        b"1,2,3",
        b"PK\x03\x04",
        b"[{\"id\":1}]",
        b"\0\0\0",
    ] {
        let faults = tables::read::<Transfer>(file, &Options::default());
        assert_eq!(faults.expect_err("no table")[0].line, None);
    }
}

#[test]
fn long_numbers_that_end_in_zeros_pass_if_something_shows_that_they_are_exact() {
    let mut options = Options::default();
    (options.ledger, options.code) = (Some(1), Some(1));
    let ids = |text: &str, options: &Options| {
        let events = tables::read::<Account>(format!("id\n{text}").as_bytes(), options);
        events.ok().map(|events| events.all[0].id.get())
    };
    let long = 1_234_567_890_123_450_000;
    assert_eq!(ids(&format!("{long}\n7"), &options), None);
    for text in [
        format!("{long}\n{}", long + 1),
        format!("'{long}"),
        format!("{long:#x}"),
    ] {
        assert_eq!(ids(&text, &options), Some(long));
    }
    options.is_exact = true;
    assert_eq!(ids(&long.to_string(), &options), Some(long));
    let uuid = numbers::whole("00000001-0000-0000-0000-0000000000fF");
    assert_eq!(uuid, Ok(1 << 96 | 255));
}

#[test]
fn amounts_have_one_reading_or_none() {
    let cases = [
        ("12.5", Some(2), None, Some(1_250)),
        ("12,50", Some(2), None, Some(1_250)),
        ("12", Some(2), None, Some(1_200)),
        ("0,125", Some(3), None, Some(125)),
        ("1.234,50", Some(2), None, Some(123_450)),
        ("1 234.50", Some(2), None, Some(123_450)),
        ("1,234", Some(3), Some(','), Some(1_234)),
        ("1,234", Some(3), Some('.'), Some(1_234_000)),
        ("12.00", Some(0), None, Some(12)),
        ("1,234", Some(2), None, None),
        ("12,50", Some(2), Some('.'), None),
        ("0.125", Some(2), None, None),
        ("1,23,4", None, None, None),
        ("12.", Some(2), None, None),
        ("1e3", None, None, None),
        ("4", Some(38), None, None),
    ];
    for (text, decimals, mark, expected) in cases {
        let mut notation = Notation::default();
        (notation.decimals, notation.mark) = (decimals, mark);
        assert_eq!(notation.amount(text).ok(), expected, "{text}");
    }
}

#[test]
fn the_last_names_of_the_flags_have_the_ledgers_bits() {
    assert_eq!(fields::flags::<Transfer>("imported"), Ok(F::IMPORTED.0));
    assert_eq!(
        fields::flags::<Account>("closed"),
        Ok(AccountFlags::CLOSED.0)
    );
    assert_eq!(u16::MAX << Transfer::FLAGS.len(), F::RESERVED.0);
    assert_eq!(u16::MAX << Account::FLAGS.len(), AccountFlags::RESERVED.0);
}

#[test]
fn a_request_holds_whole_chains_that_are_all_imported_or_not() {
    let flags = |id| match id {
        _ if id == BATCH_MAX => "linked",
        _ if id > BATCH_MAX + 1 => "imported",
        _ => "",
    };
    let rows = (1..BATCH_MAX + 4).map(|id| format!("{id},1,1,{}\n", flags(id)));
    let text = "id,ledger,code,flags\n".to_owned() + &rows.collect::<String>();
    let events = tables::read::<Account>(text.as_bytes(), &Options::default());
    let batches = events.expect("accounts").batches();
    assert_eq!(
        Vec::from_iter(batches.iter().map(|one| one.len())),
        [BATCH_MAX - 1, 2, 2]
    );
}

proptest! {
    #![proptest_config(ProptestConfig {
        cases: 2_000,
        rng_seed: RngSeed::Fixed(44),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_damaged_file_is_read_or_refused(
        sample in select(&[CSV, JSON][..]),
        edits in prop::collection::vec((any::<Index>(), select(&b"\"',;.\n\r\0{}[0 9e-\xff\xa0"[..])), 1..6),
    ) {
        let mut bytes = sample.as_bytes().to_vec();
        edits.iter().for_each(|(at, byte)| bytes.insert(at.index(bytes.len()), *byte));
        tables::fuzz::check(&bytes);
    }

    #[test]
    fn an_amount_is_read_as_it_was_written_or_not_at_all(
        (cents, shift) in (any::<u128>(), 0..128),
        (separator, mark) in select(&[(",", "."), (".", ","), (" ", ","), ("'", "."), ("", ".")][..]),
    ) {
        let cents: u128 = cents >> shift;
        let digits = Vec::from_iter((cents / 100).to_string().chars());
        let groups = Vec::from_iter(digits.rchunks(3).rev().map(String::from_iter));
        let mut notation = Notation::default();
        notation.decimals = Some(2);
        let whole = groups.join(separator);
        prop_assert_eq!(notation.amount(&format!("{whole}{mark}{:02}", cents % 100)), Ok(cents));
        prop_assert!(notation.amount(&whole).ok().is_none_or(|read| read == cents / 100 * 100));
    }
}
