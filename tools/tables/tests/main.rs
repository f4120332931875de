//! Tests that files are read as people and spreadsheets save them, and that nothing is guessed.

use foundation::text::Encoding;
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
        JSON.replace("\"id\":1,", "\"id\":1.0,"),
        format!("[\n{}]\n", JSON.replace("\n{", ",\n{")),
        CSV.replace("pending,\n", "pending,NULL\n")
            .replace(",,,,,,", ",NA,\\N,NULL,,,"),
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
    for text in [CSV, JSON].map(|text| format!("\u{feff}{text}")) {
        files.extend([u16::to_le_bytes, u16::to_be_bytes].map(|unit| wide(&text, unit)));
    }
    for file in files {
        let read = Transfer::read(&file, &Options::default());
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
fn another_encoding_is_refused_until_it_is_named() {
    let file = |description: &[u8]| [b"id,ledger,code,description\n1,1,1,", description].concat();
    let without_mark = wide("id,ledger,code,description\n1,1,1,Иван", u16::to_le_bytes);
    for (label, file, description) in [
        ("windows-1252", file(b"Z\xfcrich \x80"), "Zürich €"),
        ("windows-1251", file(b"\xc8\xe2\xe0\xed"), "Иван"),
        ("shift_jis", file(b"\x93\x8c\x8b\x9e"), "東京"),
        ("utf-16le", without_mark, "Иван"),
    ] {
        let mut options = Options::default();
        let faults = Account::read(&file, &options).expect_err(label);
        assert!(faults[0].fix.contains("--encoding"), "{faults:?}");

        options.encoding = Encoding::for_label(label.as_bytes());
        let read = Account::read(&file, &options).expect(label);
        let in_utf8 = format!("id,ledger,code,description\n1,1,1,{description}");
        let expected = Account::read(in_utf8.as_bytes(), &Options::default());
        assert_eq!(read.details.len(), 1);
        assert_eq!(read.details, expected.expect("UTF-8").details);
    }
}

#[test]
fn a_fault_names_its_line_its_column_and_its_cause() {
    let row = |cells: &str| format!("Title\n\n{HEADER}\n1,1,2,5,1,1,,\n\n{cells}\n");
    let cases = [
        (row("2,1,2,1.234,1,1,,"), Some("amount"), "is ambiguous"),
        (row("2,1,2,12.00,1,1,,"), Some("amount"), "has decimals"),
        (row("2,1,2,-5,1,1,,"), Some("amount"), "is negative"),
        (row("2,1,2,€5,1,1,,"), Some("amount"), "is in €, but"),
        (row("2,1,2,five,1,1,,"), Some("amount"), "not a number"),
        (row("2,1,2,NaN,1,1,,"), Some("amount"), "not a number"),
        (row("2,1,2,max,1,1,,"), Some("amount"), "no flag limits"),
        (
            row("Total,,,6,,,,"),
            None,
            "not the total of the rows above",
        ),
        (
            format!("[\n\n\n\n\n{}", JSON.replace("\n{", " {")),
            None,
            "expected a comma",
        ),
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
        let faults = Transfer::read(text.as_bytes(), &Options::default());
        let fault = &faults.expect_err(&text)[0];
        assert_eq!((fault.line, fault.column), (Some(6), column), "{text}");
        assert!(fault.cause.contains(cause), "{fault:?}");
    }
}

#[test]
fn a_file_that_is_no_table_is_refused_as_a_whole() {
    for file in [&b""[..], b"1,2,3", b"PK\x03\x04", b"\0\0\0"] {
        let faults = Transfer::read(file, &Options::default());
        assert_eq!(faults.expect_err("no table")[0].line, None);
    }
}

#[test]
fn long_numbers_that_end_in_zeros_pass_if_something_shows_that_they_are_exact() {
    let mut options = Options::default();
    (options.ledger, options.code) = (Some(1), Some(1));
    let ids = |text: &str, options: &Options| {
        let events = Account::read(format!("id\n{text}").as_bytes(), options);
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
        ("1e+05", None, None, Some(100_000)),
        ("1.5e+07", Some(2), None, Some(1_500_000_000)),
        ("1e-04", Some(4), None, Some(1)),
        ("1E+05", None, None, None),
        ("1e+02", None, None, None),
        ("1.23457e+12", None, None, None),
        ("1e+18", None, None, None),
        ("4", Some(38), None, None),
    ];
    for (text, decimals, separator, expected) in cases {
        let mut notation = Notation::default();
        (notation.decimals, notation.mark) = (decimals, separator);
        assert_eq!(notation.amount(text).ok(), expected, "{text}");
    }
}

/// Returns the options of `--ledger 978 --code 1 --decimals 2 --ignore memo`.
fn in_euros() -> Options {
    let mut options = Options::default();
    (options.ledger, options.code) = (Some(978), Some(1));
    (options.notation.decimals, options.ignored) = (Some(2), vec!["memo".to_owned()]);
    options
}

/// Returns the amounts of a file with its warning, or the cause of its first fault.
fn amounts(file: &[u8], options: &Options) -> Result<(Vec<u128>, Option<String>), String> {
    let events = Transfer::read(file, options).map_err(|faults| faults[0].cause.clone())?;
    let amounts = events.all.iter().map(|one| one.amount.get());
    Ok((amounts.collect(), events.remarks.warning))
}

#[test]
fn the_files_of_excel_pandas_and_r_have_the_same_amounts() {
    for file in [
        &b"ID;Debit;Credit;Amount\r\n1;1;2;1,50 \x80\r\n2;1;2;100.000,00 \x80\r\n"[..],
        b"ID;Debit;Credit;Amount\r\n1;1;2;1,50\xa0\x80\r\n2;1;2;100\xa0000,00\xa0\x80\r\n",
        b"id,debit,credit,amount\n1,1,2,EUR 1.50\n2,1,2,\"EUR 100,000.00\"\n",
        b",id,debit,credit,amount\n0,1,1,2,1.5\n1,2,1,2,100000.0\n",
        b"\"\",\"id\",\"debit\",\"credit\",\"amount\"\n\"1\",1,1,2,1.5\n\"2\",2e+05,1,2,1e+05\n",
        b"memo,id,debit,credit,amount\n\"Flat 2,\nHigh Street\",1,1,2,1.50\nrent,2,1,2,100000\n",
    ] {
        let expected = Ok((vec![150, 10_000_000], None));
        let mut options = in_euros();
        options.encoding = Encoding::for_label(b"windows-1252");
        assert_eq!(amounts(file, &options), expected, "{}", file.escape_ascii());
    }
    let with_totals = "June\n;;;\nID;Debit;Credit;Amount\n1;1;2;1,50\nRent;;;1,50\n2;1;2;2\n;;;2\nTotal;2;4;3,50\n";
    let events = Transfer::read(with_totals.as_bytes(), &in_euros()).expect("it adds up");
    assert_eq!(events.lines, [4, 6]);
    assert_eq!(
        events.remarks.ignored,
        [
            (1, "a title"),
            (5, "a total"),
            (7, "a total"),
            (8, "a total")
        ]
    );
}

#[test]
fn an_amount_in_another_unit_is_refused_or_gets_a_warning() {
    let read = |rows: [(&str, u32); 2], options: &Options| {
        let rows = (1..)
            .zip(rows)
            .map(|(id, (amount, ledger))| format!("{id},1,2,{amount},{ledger}\n"));
        amounts(
            format!("id,debit,credit,amount,ledger\n{}", String::from_iter(rows)).as_bytes(),
            options,
        )
    };
    let mut options = in_euros();
    for (rows, words) in [
        (
            [("12.50", 978), ("1200", 392)],
            "Err(\"ledger 392 has the number of JPY",
        ),
        ([("12", 392), ("1200", 392)], "Err(\"ledger 392 has the"),
        (
            [("5 JPY", 1), ("1", 1)],
            "Err(\"ledger 1 has amounts in JPY",
        ),
        ([("12", 1), ("1200", 2)], "2 ledgers alike"),
        ([("12", 978), ("$5", 840)], "Ok(([1200, 500], None))"),
        ([("$5", 978), ("1", 978)], "has the number of EUR"),
        ([("5 USD", 978), ("1", 978)], "has the number of EUR"),
        ([("5 zł", 978), ("1", 978)], "has the number of EUR"),
        ([("R$5", 840), ("1", 840)], "has the number of USD"),
        ([("US$5", 840), ("5 zł", 985)], "Ok(([500, 500], None))"),
        (
            [("€5", 1), ("£5", 1)],
            "an earlier amount of ledger 1 is in €",
        ),
        ([("€-5", 1), ("1", 1)], "is negative"),
    ] {
        let outcome = format!("{:?}", read(rows, &options));
        assert!(outcome.contains(words), "{rows:?}: {outcome}");
    }
    let in_dollars = amounts(b"id,debit,credit,Amount ($)\n1,1,2,500\n", &options);
    assert!(in_dollars.is_err_and(|cause| cause.contains("is in $")));
    options.decimals_by_ledger.insert(392, 0);
    let both = [("12.50", 978), ("1200", 392)];
    assert_eq!(read(both, &options), Ok((vec![1_250, 1_200], None)));
    options.notation.decimals = None;
    assert_eq!(
        read(both, &options),
        Err("--decimals does not name ledger 978".to_owned())
    );
}

#[test]
fn a_description_keeps_an_apostrophe_that_hides_no_formula() {
    for (cell, description) in [("'24 season", "'24 season"), ("'=1;'-2", "=1;-2")] {
        let file = format!("id,description\n1,{cell}");
        let events = Account::read(file.as_bytes(), &in_euros()).expect(cell);
        let stored = tables::attachment::Attachment::decode(&events.details[&0].attachment);
        assert_eq!(stored.description.as_deref(), Some(description));
    }
}

#[test]
fn a_chain_that_is_too_long_only_with_its_names_says_so() {
    let rows = (0..BATCH_MAX / 2).map(|at| format!("@row-{at},linked\n"));
    let file = format!("id,flags\n{}@last,\n", String::from_iter(rows));
    let faults = Account::read(file.as_bytes(), &in_euros()).expect_err("it is too long");
    let expected = "with the names in its ids and its other details, it counts as 12003 rows";
    assert!(faults[0].cause.ends_with(expected), "{faults:?}");
}

#[test]
fn a_timestamp_counts_nanoseconds_or_is_a_time_with_an_offset() {
    let read = |cell: &str, options: &Options| {
        let events = Account::read(format!("id,timestamp\n1,{cell}").as_bytes(), options);
        events.ok().map(|events| events.all[0].timestamp.get())
    };
    let (mut options, second) = (in_euros(), 1_760_000_000_000_000_000);
    for cell in [
        &second.to_string(),
        "2025-10-09T10:53:20+02:00",
        "2025-10-09 08:53:20Z",
    ] {
        assert_eq!(read(cell, &options), Some(second), "{cell}");
    }
    for cell in [
        "1760000000",
        "1760000000000",
        "45939",
        "2025-10-09 08:53:20",
        "1760000000123450000",
    ] {
        assert_eq!(read(cell, &options), None, "{cell}");
    }
    options.is_exact = true;
    assert_eq!(read("5", &options), Some(5));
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
    let events = Account::read(text.as_bytes(), &Options::default());
    let batches = events.expect("accounts").batches();
    assert_eq!(
        Vec::from_iter(batches.iter().map(|one| one.len())),
        [BATCH_MAX - 1, 2, 2]
    );
}

#[test]
fn a_long_file_comes_in_parts_of_whole_chains_until_its_reader_stops() {
    let row = |id: usize| {
        format!(
            "{id},1,1,{}\r\n",
            if id.is_multiple_of(3) { "" } else { "linked" }
        )
    };
    let text = "id,ledger,code,flags\r\n".to_owned() + &String::from_iter((1..=75_000).map(row));
    for (parts_max, rows) in [(usize::MAX, 75_000), (1, 32_001)] {
        let (mut parts, mut lines) = (0, Vec::new());
        let read = Account::read_parts(&mut text.as_bytes(), &Options::default(), &mut |part| {
            assert!(part.all.len() < 5 * BATCH_MAX && part.all.len().is_multiple_of(3));
            lines.extend(part.lines);
            parts += 1;
            parts < parts_max
        });
        assert!(
            read.is_ok() && lines.into_iter().eq(2..rows + 2),
            "{read:?}"
        );
    }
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
    fn damaged_quoting_hides_no_row(
        memos in prop::collection::vec(select(&["rent", "", "\"a, b\"", "\"two\nlines\"", "\"27\"\" wide\""][..]), 2..9),
        (separator, memo_column) in (select(&[",", ";", "\t"][..]), 0..5_usize),
        edits in prop::collection::vec((any::<Index>(), any::<bool>()), 0..4),
    ) {
        let line = |cells: [&str; 4], memo| {
            let mut cells = cells.to_vec();
            cells.insert(memo_column, memo);
            cells.join(separator) + "\n"
        };
        let rows = (1..).zip(&memos).map(|(id, memo): (u32, _)| line([&id.to_string(), "1", "2", "50"], memo));
        let mut rows = String::from_iter(rows).into_bytes();
        for (at, is_removal) in &edits {
            let at = at.index(rows.len());
            match rows[at..].iter().position(|byte| *byte == b'"').filter(|_| *is_removal) {
                Some(quote) => _ = rows.remove(at + quote),
                None => rows.insert(at, b'"'),
            }
        }
        let file = [line(["id", "debit", "credit", "amount"], "memo").into_bytes(), rows].concat();
        match amounts(&file, &in_euros()) {
            Ok((read, _)) => prop_assert_eq!(read, vec![5_000; memos.len()], "{}", file.escape_ascii()),
            Err(cause) => prop_assert!(!edits.is_empty(), "{cause}"),
        }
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
