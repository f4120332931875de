//! Tests the calendar and the data residency checks. The evaluation of rules is covered by the ledger's
//! tests, which compare it with a reference model.

use jiff::Timestamp;
use jiff::tz::{Offset, TimeZone};
use rand_chacha::ChaCha8Rng;
use rand_core::{Rng, SeedableRng};
use rules::calendar::{Calendar, Every};
use rules::residency::{Network, Residency, Site};
use rules::zone::Zone;

const SECOND: u64 = 1_000_000_000;

#[test]
fn periods_adjoin_and_begin_at_the_stated_local_time() {
    let mut random = ChaCha8Rng::seed_from_u64(1);
    let mut below = |bound: u64| random.next_u64() % bound;
    for _ in 0..20_000 {
        let mut calendar =
            Calendar::new([Every::Day, Every::Month, Every::Year][below(3) as usize]);
        if calendar.every != Every::Day {
            calendar.day = 1 + below(28) as u8;
        }
        if calendar.every == Every::Year {
            calendar.month = 1 + below(12) as u8;
        }
        (calendar.seconds, calendar.offset_seconds) =
            (below(86_400) as u32, below(100_000) as i32 - 50_000);
        assert!(calendar.is_sound(), "{calendar:?}");
        let time = (1 << 60) + below(1 << 62);
        let (period, zone) = (
            calendar.period(time),
            TimeZone::fixed(Offset::from_seconds(calendar.offset_seconds).expect("an offset")),
        );
        let next = calendar.period(period.end);
        assert!(period.contains(time) && next.start == period.end && next.number > period.number);
        assert_eq!(
            [
                calendar.period(period.start),
                calendar.period(period.end - 1)
            ],
            [period; 2]
        );
        let local =
            zone.to_datetime(Timestamp::from_nanosecond(period.start.into()).expect("a time"));
        let seconds = local.time().duration_since(jiff::civil::Time::midnight());
        assert_eq!(
            seconds.as_nanos(),
            i128::from(u64::from(calendar.seconds) * SECOND)
        );
        let (days, date) = (
            (period.end - period.start) / (86_400 * SECOND),
            (local.month() as u8, local.day() as u8),
        );
        assert!(match calendar.every {
            Every::Day => days == 1,
            Every::Month => (28..=31).contains(&days) && date.1 == calendar.day,
            _ => (365..=366).contains(&days) && date == (calendar.month, calendar.day),
        });
    }
}

#[test]
fn periods_in_a_time_zone_adjoin_and_begin_when_its_clocks_say() {
    let mut random = ChaCha8Rng::seed_from_u64(2);
    for (name, rule) in [
        ("Europe/Berlin", "CET-1CEST,M3.5.0,M10.5.0/3"),
        ("America/Havana", "CST5CDT,M3.2.0/0,M11.1.0/1"),
        (
            "Australia/Lord_Howe",
            "<+1030>-10:30<+11>-11,M10.1.0,M4.1.0",
        ),
    ] {
        let zone = TimeZone::get(name).expect("it is bundled");
        let changes = zone.following("2027-01-01T00:00Z".parse().expect("a time"));
        for change in changes.take(6).flat_map(|one| [one.timestamp(); 200]) {
            let mut calendar =
                Calendar::new([Every::Day, Every::Week][random.next_u32() as usize % 2]);
            if calendar.every == Every::Week {
                calendar.day += random.next_u32() as u8 % 7;
            }
            (calendar.seconds, calendar.zone) =
                (random.next_u32() % 16 * 900, Zone::new(name, rule));
            let time = change.as_nanosecond() as u64 - 7_200 * SECOND
                + random.next_u64() % (14_400 * SECOND);
            let period = calendar.period(time);
            assert!(
                calendar.is_sound() && period.contains(time),
                "{name} {time}"
            );
            assert_eq!(calendar.period(period.end).start, period.end);
            assert_eq!(calendar.period(period.end - 1), period);
            let start = Timestamp::from_nanosecond(period.start.into()).expect("a time");
            let date = zone.to_datetime(start).date();
            let stated =
                date.at(0, 0, 0, 0) + jiff::SignedDuration::from_secs(calendar.seconds.into());
            assert_eq!(zone.to_timestamp(stated).ok(), Some(start));
            let weekday = date.weekday().to_monday_one_offset() as u8;
            assert!(calendar.every == Every::Day || weekday == calendar.day);
        }
    }
}

#[test]
fn a_node_needs_a_listed_site_and_one_of_its_networks() {
    let address = |text: &str| text.parse().ok();
    let network = Network::new(address("10.1.2.3").expect("an address"), 16).expect("a network");
    assert_eq!(network.to_string(), "10.1.0.0/16");
    let mut residency = Residency::default();
    assert!(residency.permits_node("", None));
    residency.sites = Some(vec![
        Site::new("Pune", vec![network]),
        Site::new("Chennai", Vec::new()),
    ]);
    for (site, at, expected) in [
        ("Pune", "10.1.255.1", true),
        ("Pune", "::ffff:10.1.0.1", true),
        ("Pune", "10.2.0.1", false),
        ("Pune", "unknown", false),
        ("Chennai", "unknown", true),
        ("Virginia", "10.1.0.1", false),
        ("", "10.1.0.1", false),
    ] {
        assert_eq!(
            residency.permits_node(site, address(at)),
            expected,
            "{site} {at}"
        );
    }
}

#[test]
fn a_store_needs_a_listed_path_and_region() {
    let mut residency = Residency::default();
    residency.stores = Some(vec!["s3://ledger-in/?region=ap-south-1".to_owned()]);
    for (store, expected) in [
        ("s3://ledger-in?region=ap-south-1", true),
        ("s3://ledger-in/old?region=ap-south-1", true),
        ("s3://ledger-india?region=ap-south-1", false),
        ("s3://ledger-in/../us?region=ap-south-1", false),
        ("s3://ledger-in?region=us-east-1", false),
        ("s3://ledger-in", false),
        ("s3://ledger-in?region=ap-south-1&region=us-east-1", false),
        ("s3://ledger-in?region=ap-south-1&%65ndpoint=x", false),
        ("s3://ledger-in/%2E%2e/us?region=ap-south-1", false),
        ("s3://ledger-in/..\\us?region=ap-south-1", false),
        (
            "s3://ledger-in?region=ap-south-1&endpoint=https://example.com",
            false,
        ),
    ] {
        assert_eq!(residency.permits_store(store), expected, "{store}");
    }
}
