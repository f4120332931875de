//! Tests files of rules as people type and save them, with their mistakes, and with random damage.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;
use rulebook::examples::*;
use rulebook::file::File;
use rulebook::{differences, fuzz, keys};

use crate::bank::signed;

const ALL: [&str; 4] = [UNITED_STATES, EUROPEAN_UNION, INDIA, CHINA];

#[test]
fn encoding_and_line_ends_do_not_change_what_is_signed() {
    for example in ALL {
        assert!(example.contains("not legal advice"));
        let windows = format!("\u{feff}{}", example.replace('\n', "\r\n"));
        let wide =
            |order: fn(u16) -> [u8; 2]| Vec::from_iter(windows.encode_utf16().flat_map(order));
        let hash = |bytes: &[u8]| File::parse(bytes).expect("it is valid").version.hash();
        for saved in [
            windows.clone().into_bytes(),
            wide(u16::to_le_bytes),
            wide(u16::to_be_bytes),
        ] {
            assert_eq!(hash(&saved), hash(example.as_bytes()));
        }
    }
}

#[test]
fn a_mistake_is_named_with_its_line_and_a_fix() {
    for (right, wrong, expected) in [
        ("debit_codes = [200]", "debit_code = [200]", "`debit_codes`"),
        (
            "most = 25_000_000, per",
            "most = 250000.00, per",
            "smallest unit",
        ),
        (
            "ledgers = [356]",
            "ledgers = [\"356..300\"]",
            "ranges such as",
        ),
        ("ledgers = [356]", "ledgers = []", "ledgers"),
        ("\"04-01T00:00+05:30\"", "\"04-01\"", "its offset from UTC"),
        (
            "from = 2026-04-01T00:00:00+05:30",
            "from = 2026-04-01",
            "offset",
        ),
        (
            "per = \"owner\"",
            "per = \"customer\"",
            "\"owner\", \"account\"",
        ),
        ("refuse = true", "refuse = \"maybe\"", "true or false"),
        (
            "answer = \"debit_account_already_closed\"",
            "answer = \"frozen\"",
            "\"exceeds_credits\"",
        ),
        (
            "name = \"frozen accounts\"",
            "name = \"frozen\u{202e}\"",
            "visible name",
        ),
        (
            "name = \"frozen accounts\"",
            "name = \u{201c}frozen\u{201d}",
            "quot",
        ),
        ("sites = 3", "sites = 0", "from 1 to"),
        ("Chennai = []", "Chennai = [\"10.0.0.0/33\"]", "10.1.0.0/16"),
        ("s3://ledger-in?region=ap-south-1", "ftp://ledger", "--cold"),
        ("ed25519:11111", "ed25519:1111", "quorate rules key"),
    ] {
        let line = 1 + INDIA[..INDIA.find(right).expect(right)]
            .matches('\n')
            .count();
        let error = File::parse(INDIA.replacen(right, wrong, 1).as_bytes()).expect_err(wrong);
        assert!(
            error.line == line && error.cause.contains(expected),
            "{wrong}: {error}"
        );
    }
    for (right, wrong, expected) in [
        (
            "name = \"frozen accounts\"",
            "name = \"payments abroad\"",
            "same name",
        ),
        ("when = { debit_marks = [\"frozen\"] }\n", "", "no `when`"),
        ("refuse = true\n", "", "refuses nothing"),
        ("version = 1\n", "", "`version` is missing"),
        ("safe =", "# safe =", "3 to 32 approvers"),
    ] {
        let error = File::parse(INDIA.replacen(right, wrong, 1).as_bytes()).expect_err(right);
        assert!(error.cause.contains(expected), "{right}: {error}");
    }
}

#[test]
fn a_total_of_owners_must_lie_in_one_group() {
    let file = signed(&CHINA.replacen("ledgers = [156]", "ledgers = [156, 158]", 1));
    assert!(file.check_groups(2).is_ok());
    assert!(
        file.check_groups(4)
            .expect_err("two groups")
            .cause
            .contains("once in each")
    );
}

#[test]
fn every_change_of_meaning_is_listed_in_words() {
    let old = signed(INDIA);
    for (before, after, part, words) in [
        (
            "25_000_000",
            "30_000_000",
            "yearly remittances",
            "30,000,000",
        ),
        ("Pune = []", "Pune = [\"10.2.0.0/16\"]", "", "10.2.0.0/16"),
        ("sites = 3", "sites = 2", "payments abroad", "2 sites"),
        (
            "[residency]",
            "[clients]\nshop = { pay = [356] }\n[residency]",
            "client/shop",
            "356",
        ),
        (
            "04-01T00:00+05:30",
            "04-01T00:00Z",
            "yearly remittances",
            "April",
        ),
    ] {
        let found = differences::between(
            Some(old.policy()),
            signed(&INDIA.replacen(before, after, 1)).policy(),
        );
        let says_it = |one: &differences::Difference| {
            one.part.contains(part) && one.after.as_ref().is_some_and(|text| text.contains(words))
        };
        assert!(found.iter().any(says_it), "{after}: {found:?}");
    }
    let commented = signed(&format!("# A remark.\n{INDIA}"));
    assert_eq!(
        differences::between(Some(old.policy()), commented.policy()),
        []
    );
}

#[test]
fn keys_and_joined_signatures_are_read_back() {
    let key = keys::parse_private(
        keys::private_text(&[1; 32])
            .replace('\n', "\r\n")
            .as_bytes(),
    )
    .expect("a key");
    let signatures = signed(CHINA).version.signatures;
    assert_eq!(key.public(), signatures[0].key);
    let joined = [&signatures[..1], &signatures]
        .map(|some| format!("\u{feff}{}\r\n", keys::signatures_text(some)))
        .concat();
    assert_eq!(keys::parse_signatures(joined.as_bytes()), Ok(signatures));
    assert_eq!(keys::parse_signatures(b"\nhello"), Err(2));
}

proptest! {
    #![proptest_config(ProptestConfig { cases: 1_000, rng_seed: RngSeed::Fixed(1), failure_persistence: None, ..ProptestConfig::default() })]

    #[test]
    fn no_damage_to_a_file_or_its_encoding_panics(example in 0..4_usize, edits in prop::collection::vec(any::<(usize, u8)>(), 1..4)) {
        let file = signed(ALL[example]);
        for (mut bytes, is_text) in [(ALL[example].as_bytes().to_vec(), true), (file.policy().encode(), false), (file.version.encode(), false)] {
            for (at, byte) in &edits {
                let at = at % bytes.len();
                bytes[at] = if is_text { byte % 128 } else { *byte };
            }
            let _ = (fuzz::check(&bytes), rules::fuzz::check(&bytes));
        }
    }
}
