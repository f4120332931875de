//! Tests the parser of region maps with handwritten and random input.

use proptest::collection::vec;
use proptest::prelude::{Just, Strategy, any, prop_oneof};
use proptest::{prop_compose, proptest};
use transaction::regions::fault::Fault;
use transaction::regions::{Regions, check};

const GOOD: &str = r#"
patience = "5s"

[[region]]
name = "de"
cluster = 49
ledgers = ["4900000..4999999", 7]
peering = ["127.0.0.1:4900", "[::1]:4900"]
accounts_of = { us = ["1001", 340282366920938463463374607431768211454] }

[[region]]
name = "us"
cluster = 1
groups = 4
ledgers = ["1000000-1999999"]
peering = ["127.0.0.1:1900"]

[[region]]
name = "north"
cluster = 9001
decides = true
peering = ["127.0.0.1:9900"]
"#;

#[test]
fn a_map_says_who_keeps_a_ledger() {
    let map = Regions::parse(GOOD.as_bytes()).expect("a good map");
    let owner = |ledger| {
        map.keeper_of(ledger)
            .map(|index| map.all[index].name.as_str())
    };
    for (ledger, name) in [
        (4_900_000, Some("de")),
        (4_999_999, Some("de")),
        (5_000_000, None),
        (7, Some("de")),
        (8, None),
        (1_500_000, Some("us")),
        (u32::MAX, None),
    ] {
        assert_eq!(owner(ledger), name, "{ledger}");
    }
    assert_eq!(map.patience_ns, 5_000_000_000);
    assert_eq!(map.all[0].accounts_of["us"], [1001, u128::MAX - 1]);
}

#[test]
fn editors_may_save_it_as_they_like() {
    let map = Regions::parse(GOOD.as_bytes()).expect("a good map");
    let windows = GOOD.replace('\n', "\r\n");
    let wide = |number: fn(u16) -> [u8; 2]| -> Vec<u8> {
        let units = "\u{feff}".encode_utf16().chain(windows.encode_utf16());
        units.flat_map(number).collect()
    };
    for saved in [
        windows.clone().into_bytes(),
        GOOD.replace('\n', "\r").into_bytes(),
        format!("\u{feff}{windows}").into_bytes(),
        wide(u16::to_le_bytes),
        wide(u16::to_be_bytes),
        format!("# f\u{fc}r alle\n{GOOD}\n\n# end").into_bytes(),
    ] {
        let read = Regions::parse(&saved);
        assert_eq!(read.as_ref(), Ok(&map));
        assert_eq!(read.map(|read| read.digest()), Ok(map.digest()));
    }
}

#[test]
fn patience_is_written_like_every_other_time() {
    for (text, millis) in [
        ("\"1m30s\"", 90_000),
        ("\"1h\"", 3_600_000),
        ("\"1.5s\"", 1_500),
        ("\"60min\"", 3_600_000),
        ("10", 10_000),
        ("2.5", 2_500),
    ] {
        let map = Regions::parse(GOOD.replace("\"5s\"", text).as_bytes()).expect(text);
        assert_eq!(map.patience_ns, millis * 1_000_000, "{text}");
    }
}

#[test]
fn mistakes_that_an_editor_does_not_show_are_named() {
    let check = |text: String, parts: &[&str]| {
        let error = Regions::parse(text.as_bytes()).expect_err("a mistake");
        let message = format!("{error}; {}", error.fault.remedy());
        assert!(parts.iter().all(|part| message.contains(part)), "{message}");
    };
    let no_break = "line 2: column 11 has a no-break space (U+00A0)";
    check(GOOD.replacen("= ", "=\u{a0}", 1), &[no_break]);
    check(
        GOOD.replacen("\"de", "\"\u{200b}de", 1),
        &["line 5", "U+200B"],
    );
    let move_up = "above the first [[region]]";
    check(
        format!("{GOOD}\nlost = [3]"),
        &["line 24", "whole map", move_up],
    );
    for last in ["rate = 5", "lost = [3]"] {
        let text = GOOD.replace("decides = true", "ledgers = [9]");
        check(format!("{text}[region.accounts_of]\n{last}"), &[move_up]);
    }
    check(format!("cluster = 49{GOOD}"), &["below its [[region]]"]);
}

#[test]
fn a_map_has_room_for_as_many_regions_as_it_says() {
    let map = |regions: usize| {
        let region = |at: usize| {
            format!(
                "[[region]]\nname = \"r{at}\"\ncluster = {at}\nledgers = [{at}]\npeering = [\"127.0.0.1:{}\"]\n",
                4000 + at
            )
        };
        (1..=regions).map(region).collect::<String>()
    };
    let most = transaction::regions::REGIONS_MAX;
    assert_eq!(
        Regions::parse(map(most).as_bytes())
            .expect("a map")
            .all
            .len(),
        most
    );
    let error = Regions::parse(map(most + 1).as_bytes()).expect_err("one too many");
    assert!(matches!(error.fault, Fault::TooMany { .. }), "{error}");
}

#[test]
fn what_is_wrong_is_told_with_line_value_and_remedy() {
    for (old, new, line, expected, remedy) in [
        (
            "\"5s\"",
            "true",
            2,
            "patience is true",
            "write patience = \"10s\"",
        ),
        ("\"5s\"", "\"1ms\"", 2, "patience is \"1ms\"", "\"1s\""),
        ("\"de\"\n", "\u{201c}de\u{201d}\n", 5, "curly", "straight"),
        (
            "cluster = 49",
            "cluster = 4294967296",
            6,
            "4294967296",
            "lower 32 bits",
        ),
        ("cluster = 49", "clutser = 49", 6, "`clutser`", "cluster"),
        ("cluster = 49\n", "", 4, "de has no cluster", "cluster = 49"),
        (
            "cluster = 1\n",
            "cluster = 4294967345\n",
            13,
            "also that of region de",
            "lower 32 bits",
        ),
        (
            "4900000..",
            "4900000.",
            7,
            "4900000.4999999",
            "4900000..4999999",
        ),
        (", 7]", ", 0]", 7, "ledgers is 0", "from 1"),
        (
            ", 7]",
            ", 1000000]",
            15,
            "1000000..1999999 are also kept by region de",
            "one region",
        ),
        (
            "127.0.0.1:1900",
            "db1.example",
            16,
            "db1.example",
            "203.0.113.7:4900",
        ),
        (
            "127.0.0.1:1900",
            "127.0.0.1:4900",
            16,
            "127.0.0.1:4900 is also that of region de",
            "own",
        ),
        ("{ us =", "{ usa =", 9, "region usa", "[[region]]"),
        (
            "decides = true",
            "decides = true\nledgers = [5]",
            18,
            "decides, and has ledgers",
            "remove",
        ),
        (
            "decides = true",
            "",
            18,
            "north has no ledgers",
            "decides = true",
        ),
        (
            "name = \"us\"",
            "name = \"de\"",
            12,
            "name de is also",
            "own name",
        ),
    ] {
        let text = GOOD.replacen(old, new, 1);
        let error = Regions::parse(text.as_bytes()).expect_err(new);
        let shown = error.to_string();
        assert!(shown.contains(expected), "{new}: {shown}");
        assert!(
            error.fault.remedy().contains(remedy),
            "{shown}: {}",
            error.fault.remedy()
        );
        assert_eq!(error.line, line, "{shown}");
    }
    let latin = [GOOD.as_bytes(), b"# f\xfcr"].concat();
    let error = Regions::parse(&latin).expect_err("no UTF-8");
    assert_eq!((error.line, error.fault), (23, Fault::NotText));
    assert_eq!(
        Regions::parse(b"").map_err(|error| error.fault),
        Err(Fault::Empty)
    );
}

prop_compose! {
    /// Generates text from random lines of a map, which is often nearly valid.
    fn nearly_a_map()(
        pieces in vec(prop_oneof![
            Just("[[region]]\n".to_owned()),
            (0..3_u8).prop_map(|name| format!("name = \"r{name}\"\n")),
            (0..9_u64).prop_map(|cluster| format!("cluster = {cluster}\n")),
            (0..40_u32, 0..40_u32).prop_map(|(from, to)| format!("ledgers = [\"{from}..{to}\", {to}]\n")),
            (0..9_u16).prop_map(|port| format!("peering = [\"127.0.0.1:{port}\"]\n")),
            (0..3_u8).prop_map(|name| format!("accounts_of = {{ r{name} = [\"1\"] }}\n")),
            Just("decides = true\n".to_owned()),
            "[ -~]{0,3}".prop_map(|name| format!("sites = ['{name}']\n[[site]]\nname = '{name}'\n")),
            any::<(f32, i8)>().prop_map(|(north, east)| format!("coordinates = [{north:?}, {east}]\n")),
            (0..3_u8).prop_map(|name| format!("deciders = ['r{name}']\n")),
            "[ -~]{0,8}\n",
        ], 0..20),
    ) -> String {
        pieces.concat()
    }
}

prop_compose! {
    /// Generates a list of well-formed regions, whose clusters, ports or ledgers may conflict.
    fn regions()(
        all in vec((0..9_u64, 0..50_u32, 0..20_u32, any::<bool>(), 1..99_u16), 1..5),
    ) -> String {
        let region = |(place, (cluster, from, length, decides, port)): (usize, &(u64, u32, u32, bool, u16))| {
            let keeps = match decides {
                true => "decides = true".to_owned(),
                false => format!("ledgers = [\"{from}..{}\"]", from + length),
            };
            format!("[[region]]\nname = \"r{place}\"\ncluster = {cluster}\n{keeps}\npeering = [\"127.0.0.1:{port}\"]\n")
        };
        all.iter().enumerate().map(region).collect()
    }
}

proptest! {
    #[test]
    fn any_bytes_are_a_map_or_an_error(bytes in vec(any::<u8>(), 0..200)) {
        check(&bytes);
    }

    #[test]
    fn what_is_read_is_written_back(text in prop_oneof![nearly_a_map(), regions()]) {
        check(text.as_bytes());
    }
}

#[test]
fn a_successor_answers_for_former_clusters_and_only_that_changes_the_digest() {
    let with = |keys: &str| GOOD.replace("cluster = 49", &format!("cluster = 49\n{keys}"));
    let parse = |keys: &str| Regions::parse(with(keys).as_bytes());
    let digest = |keys: &str| parse(keys).expect("a good map").digest();
    let accounts = "settlement = { us = [5] }\nsuspense = ['9']";
    assert_eq!(digest(accounts), digest(""));
    assert_ne!(digest("succeeds = 48"), digest(""));
    let keys = format!("succeeds = [47, 48]\n{accounts}");
    check(with(&keys).as_bytes());
    let map = parse(&keys).expect("a good map");
    let current = |cluster: u64| map.current_address(cluster << 32 | 3);
    assert_eq!(
        [46, 47, 49].map(current),
        [None, Some(49 << 32 | 3), Some(49 << 32 | 3)]
    );
    for (keys, cause) in [
        ("succeeds = 49", "line 7: succeeds is 49"),
        ("succeeds = 9001", "line 7: succeeds is 9001"),
        ("succeeds = [48, 48]", "line 7: succeeds is 48"),
        ("succeeds = 0", "line 7: succeeds is 0"),
        (
            "settlement = { uk = [5] }",
            "line 7: settlement is given for region uk",
        ),
        ("suspense = 9", "line 7: suspense is 9"),
    ] {
        assert_eq!(parse(keys).expect_err(keys).to_string(), cause);
    }
    let lost = format!("lost = [48]{}", with("succeeds = 48"));
    assert!(Regions::parse(lost.as_bytes()).is_err());
}

#[test]
fn a_map_knows_sites_and_the_deciders_of_each_region() {
    let site =
        "[[site]]\nname = 'S\u{e3}o \"Paulo\\'\ncountry = 'BR'\ncoordinates = [-23.5, -46]\n";
    let keys = "groups = 4\nsites = ['S\u{e3}o \"Paulo\\']\ndeciders = []\n";
    let text = GOOD.replace("groups = 4\n", keys) + site;
    let parse = |text: &str| Regions::parse(text.as_bytes());
    let (map, plain) = (parse(&text).expect("a map"), parse(GOOD).expect("a map"));
    transaction::regions::check(text.as_bytes());
    assert_eq!(
        Vec::from_iter(map.sites_of(&map.all[1]).map(|it| it.coordinates)),
        [Some((-23.5, -46.0))]
    );
    assert_eq!([0, 1].map(|at| map.deciders_of(&map.all[at]).len()), [1, 0]);
    assert_ne!(
        map.digest_without_addresses(),
        plain.digest_without_addresses()
    );
    let moved = parse(&GOOD.replace(":1900", ":1901")).expect("a map");
    assert_eq!(
        moved.digest_without_addresses(),
        plain.digest_without_addresses()
    );
    for (wrong, error) in [
        (
            text.replace("[]", "['de']"),
            "line 16: deciders is given with \"de\"",
        ),
        (
            text.replace("[]", "['north', 'north']"),
            "line 16: deciders is given with \"north\"",
        ),
        (text.replace(site, ""), "line 15: sites is given with"),
        (
            text.replace("-23.5", "nan"),
            "line 28: coordinates is [nan, -46]",
        ),
        (
            text.replace("-23.5", "-123.5"),
            "line 28: coordinates is [-123.5, -46]",
        ),
        (
            text.replace("country", "cluster"),
            "line 27: a [[site]] has no key `cluster`",
        ),
        (text.clone() + site, "line 30: name is 'S"),
    ] {
        let found = parse(&wrong).expect_err(error).to_string();
        assert!(found.starts_with(error), "{found}");
    }
}
