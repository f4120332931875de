//! Tests the parser with the mistakes that people make, and with seeded random input.

use ledger::filter::AccountFilter;
use ledger::transfer::{Transfer, TransferFlags};
use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use zerocopy::IntoBytes;

use super::*;
use crate::records::NEW_TRANSFER;
use crate::routes::ROUTES;
use crate::{encode, fuzz};

fn transfers(json: &str) -> Result<Vec<u8>, Problem> {
    list(&NEW_TRANSFER, 2, json.as_bytes()).map(|parsed| parsed.records)
}

#[test]
fn numbers_strings_uuids_and_flags_are_read() {
    let json = r#"[{"id": "00000000-0000-0000-0000-0000000000Ff", "amount": "max", "pending_id": 7.0, "code": null,
        "flags": ["post_pending_transfer", "linked"], "user_data_64": "18446744073709551615"}]"#;
    let mut expected = Transfer::new(255, 0, 0).with_amount(u128::MAX);
    expected.flags = (TransferFlags::POST_PENDING_TRANSFER.0 | 1).into();
    (expected.pending_id, expected.user_data_64) = (7.into(), u64::MAX.into());
    assert_eq!(transfers(json).expect("it is valid"), expected.as_bytes());
}

#[test]
fn numbers_of_every_length_are_read_up_to_the_largest() {
    let id = &NEW_TRANSFER.fields[0];
    let largest = u128::MAX.to_string();
    for length in 0..=largest.len() + 1 {
        for digits in [&largest, &"9".repeat(40)] {
            let text = &digits[..length.min(digits.len())];
            assert_eq!(of_text(id, text), text.parse().ok(), "{text}");
        }
    }
    assert_eq!(of_text(id, "340282366920938463463374607431768211456"), None);
    assert_eq!(of_text(id, &format!("{:039}", 7)), Some(7));
    assert_eq!(of_text(id, &format!("{:040}", 7)), None);
}

#[test]
fn a_refusal_names_the_place_the_value_and_the_fix() {
    for (members, expected) in [
        (r#""amount": 12.5"#, "/1/amount: `12.5` is invalid"),
        (r#""amount": null"#, "/1/amount: `null` is invalid"),
        (r#""amount": 1.00000000000000001"#, "is invalid"),
        (r#""amount": 1.0e2"#, "is invalid"),
        (r#""amount": -1"#, "/1/amount: `-1` is invalid"),
        (r#""amount": 9007199254740993"#, "needs quotes from 2^53"),
        (r#""amount": "1,000""#, r#"`"1,000"` is invalid"#),
        (r#""amount": "+1""#, r#"`"+1"` is invalid"#),
        (r#""amount": """#, r#"`""` is invalid"#),
        (r#""amount": 1, "amount": 2"#, "/1/amount: the field is rep"),
        (r#""amonut": 1"#, "/1: `amonut` is unknown; use id, debit"),
        (r#""code": 65536"#, "from 0 to 65535"),
        (r#""code": "1""#, "without quotes"),
        (r#""flags": 2"#, "a list of names out of linked, pending"),
        (r#""flags": ["pendng"]"#, "/1/flags: `pendng` is unknown"),
        (r#""ledger": 1"#, "/1: missing field `amount`"),
    ] {
        let json = format!(r#"[{{"id": 1, "amount": 1}}, {{"id": 2, {members}}}]"#);
        let problem = transfers(&json).expect_err(members);
        assert!(problem.detail.contains(expected), "{}", problem.detail);
    }
    let alone = transfers(r#"{"id": 1, "amount": 1}"#).expect_err("it is no list");
    assert!(alone.detail.contains("a list in [ ]"), "{}", alone.detail);
    let three = [r#"{"id": 1, "amount": 1}"#; 3].join(",");
    let too_many = transfers(&format!("[{three}]")).expect_err("two fit");
    assert_eq!(*too_many.kind, TOO_LARGE);
}

#[test]
fn a_query_fills_the_filter_and_refuses_what_it_does_not_know() {
    let is_wanted = |route: &&Route| route.name == "list_account_transfers";
    let route = ROUTES.iter().find(is_wanted).expect("it exists");
    let parsed = parameters(route, "7", "debits=false&reversed=true&max_staleness_ms=0");
    let parsed = parsed.expect("it is valid");
    let filter = AccountFilter::read_from_bytes(&parsed.record).expect("a filter");
    assert_eq!((filter.account_id.get(), filter.limit.get()), (7, 100));
    assert_eq!(
        filter.flags,
        AccountFilter::CREDITS | AccountFilter::REVERSED
    );
    assert_eq!(parsed.options.max_staleness_ms, 0);
    for query in [
        "limit=0",
        "limt=5",
        "code=1&code=2",
        "account_id=8",
        "debits",
        "copies=2",
    ] {
        assert!(parameters(route, "7", query).is_err(), "{query}");
    }
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::with_cases(2_000)
    })]

    #[test]
    fn a_transfer_is_read_as_it_was_written_and_damage_causes_no_panic(
        bytes in any::<[u8; 128]>(),
        (place, byte) in any::<(prop::sample::Index, u8)>(),
    ) {
        let mut transfer = Transfer::read_from_bytes(&bytes).expect("it has this size");
        transfer.flags &= 0x1ff;
        let mut json = Vec::new();
        encode::list(&mut json, &NEW_TRANSFER, transfer.as_bytes());
        prop_assert_eq!(list(&NEW_TRANSFER, 1, &json).expect("it is valid").records, transfer.as_bytes());
        *place.get_mut(&mut json) = byte;
        fuzz::check(&json);
    }

    #[test]
    fn no_query_causes_a_panic(
        query in "((limit|after|code|timestamp_min|debits|copies|%..)=[0-9a-f._%-]{0,45}&){0,4}",
    ) {
        fuzz::check(query.as_bytes());
    }
}
