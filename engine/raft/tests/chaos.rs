//! Property tests that run a group under random schedules of faults.
//!
//! The schedules lose, duplicate and reorder messages, delay disks, crash and restart nodes,
//! partition the network, compact logs, and change the configuration. All invariants are checked
//! after every step. Once the faults stop, the group must agree and commit again.

use proptest::prelude::*;
use proptest::test_runner::RngSeed;

use crate::schedule::{self, Event};

/// A schedule that prints on one line, ready to be pasted into a test.
#[derive(Clone)]
struct Events(Vec<Event>);

impl core::fmt::Debug for Events {
    fn fmt(&self, f: &mut core::fmt::Formatter<'_>) -> core::fmt::Result {
        for event in &self.0 {
            write!(f, "{event:?}, ")?;
        }
        Ok(())
    }
}

fn event() -> impl Strategy<Value = Event> {
    prop_oneof![
        30 => any::<u16>().prop_map(Event::Deliver),
        2 => any::<u16>().prop_map(Event::Duplicate),
        2 => any::<u16>().prop_map(Event::Lose),
        15 => any::<u8>().prop_map(Event::Complete),
        8 => (1..12_u8).prop_map(Event::Pass),
        10 => any::<u8>().prop_map(Event::Propose),
        2 => any::<u8>().prop_map(Event::Crash),
        3 => any::<u8>().prop_map(Event::Restart),
        1 => any::<(u8, u8)>().prop_map(|(a, b)| Event::Sever(a, b)),
        1 => Just(Event::Heal),
        2 => any::<u8>().prop_map(Event::Compact),
        1 => any::<(u8, u8)>().prop_map(|(a, b)| Event::Transfer(a, b)),
        3 => any::<u8>().prop_map(Event::Read),
        2 => any::<(u8, u8)>().prop_map(|(a, b)| Event::Member(a, b)),
        1 => any::<(u8, u8)>().prop_map(|(a, b)| Event::Sizes(a, b)),
        1 => any::<u8>().prop_map(Event::Campaign),
        3 => any::<u16>().prop_map(Event::QuorumRead),
        1 => any::<(u8, u8)>().prop_map(|(a, b)| Event::LoseEntries(a, b)),
        1 => any::<u8>().prop_map(Event::LoseDisk),
        1 => any::<u8>().prop_map(Event::PutAside),
        1 => any::<u8>().prop_map(Event::PutBack),
    ]
}

/// Returns the proptest settings. `QUORATE_CASES` overrides the `usual` number of cases, and
/// `QUORATE_SEED` overrides the fixed seed.
pub(crate) fn cases(usual: u32) -> ProptestConfig {
    let requested = std::env::var("QUORATE_CASES")
        .ok()
        .and_then(|cases| cases.parse().ok());
    let seed = std::env::var("QUORATE_SEED")
        .ok()
        .and_then(|seed| seed.parse().ok());
    ProptestConfig {
        cases: requested.unwrap_or(usual),
        rng_seed: RngSeed::Fixed(seed.unwrap_or(1)),
        failure_persistence: None,
        ..ProptestConfig::default()
    }
}

proptest! {
    #![proptest_config(cases(300))]

    #[test]
    fn any_schedule_is_safe_and_recovers(
        count in 1..=5_u32,
        drifts in any::<bool>(),
        events in proptest::collection::vec(event(), 0..400).prop_map(Events),
    ) {
        schedule::check(count, drifts, &events.0);
    }

    #[test]
    fn any_bytes_are_a_schedule(bytes in proptest::collection::vec(any::<u8>(), 0..400)) {
        schedule::check_bytes(&bytes);
    }
}
