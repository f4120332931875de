//! The test kit passes correct rules, and finds each kind of dependency on something outside the log.

#![allow(clippy::disallowed_methods, clippy::disallowed_types)]

use std::collections::HashSet;
use std::hash::{BuildHasher, RandomState};
use std::time::{Duration, SystemTime};

use foundation::split_mix::SplitMix64;
use quorate_app::{App, Context, Error, Finding, TestKit, Unavailable, View};
use rkyv::{Archive, Archived, Deserialize, Serialize};

use crate::books::{Books, Entry, Reply};
use crate::cluster::payment;
use crate::wallets::{Command, Wallets};

#[derive(Archive, Serialize, Deserialize, Clone, Copy)]
enum Flaw {
    Absent,
    Clock,
    ClockInSeconds,
    RandomNumber,
    RandomRecord,
    HashOrder,
    SkippedField,
    EndlessTimer,
    Panic,
    Overflow,
}

/// An application whose commands say which mistake it makes.
#[derive(Archive, Serialize, Deserialize, Default, Hash)]
struct Flawed {
    numbers: Vec<u64>,
    #[rkyv(with = rkyv::with::Skip)]
    skipped: u64,
}

impl App for Flawed {
    const NAME: &'static str = "flawed";
    const VERSION: u32 = 1;
    type Command = Flaw;
    type Reply = ();
    type Query = ();
    type Answer = u64;
    type Record = u64;

    fn apply(&mut self, at: &mut Context<'_, Self>, flaw: &Archived<Flaw>) {
        let clock = SystemTime::UNIX_EPOCH.elapsed().expect("it is after 1970");
        let random = RandomState::new().hash_one(0);
        match flaw {
            ArchivedFlaw::Absent => self.numbers.push(at.now()),
            ArchivedFlaw::Clock => self.numbers.push(clock.as_nanos() as u64),
            ArchivedFlaw::ClockInSeconds => self.numbers.push(clock.as_secs()),
            ArchivedFlaw::RandomNumber => self.numbers.push(random),
            ArchivedFlaw::RandomRecord => assert_eq!(at.append(["key"], &random), Ok(0)),
            ArchivedFlaw::HashOrder => self.numbers.extend((0..50).collect::<HashSet<u64>>()),
            ArchivedFlaw::SkippedField => self.skipped += 1,
            ArchivedFlaw::EndlessTimer => at.set_timer("again", at.now(), &Flaw::EndlessTimer),
            ArchivedFlaw::Panic => panic!("the books do not balance"),
            ArchivedFlaw::Overflow => self.numbers[0] += u64::MAX,
        }
    }

    fn query(&self, _: &View<'_, Self>, _: &()) -> Result<u64, Unavailable> {
        Ok(RandomState::new().hash_one(0))
    }
}

fn run(flaw: Flaw) -> Result<u128, Finding> {
    let mut kit = TestKit::<Flawed>::new(3);
    kit.submit(Flaw::Absent)?;
    kit.submit(flaw)?;
    kit.advance(Duration::from_secs(3_600))?;
    kit.finish()
}

#[test]
fn a_clock_a_random_number_and_the_order_of_a_hash_table_are_found() {
    let (commands, what) = (2, "states");
    for flaw in [Flaw::Clock, Flaw::RandomNumber, Flaw::HashOrder] {
        assert_eq!(run(flaw), Err(Finding::Nondeterministic { commands, what }));
    }
    // The second may end while any of the replicas applies the command, so the kind of finding varies.
    assert!(run(Flaw::ClockInSeconds).is_err());
    let what = "digests, records or timers";
    assert_eq!(
        run(Flaw::RandomRecord),
        Err(Finding::Nondeterministic { commands, what })
    );
    let (commands, what) = (0, "answers");
    let answer = TestKit::<Flawed>::new(1).query(());
    assert_eq!(answer, Err(Finding::Nondeterministic { commands, what }));
    assert!(run(Flaw::Absent).is_ok());
}

#[test]
fn a_field_that_the_snapshot_leaves_out_is_found_before_anything_reads_it() {
    let (commands, what) = (2, "states");
    assert_eq!(
        run(Flaw::SkippedField),
        Err(Finding::LostInSnapshot { commands, what })
    );
}

#[test]
fn a_timer_that_is_always_due_is_reported() {
    assert_eq!(run(Flaw::EndlessTimer), Err(Finding::EndlessTimers));
}

#[test]
fn a_panic_is_reported_with_its_message() {
    let finding = run(Flaw::Panic).expect_err("it panics");
    assert!(matches!(finding, Finding::Stopped(_)), "{finding}");
    assert!(finding.to_string().contains("the books do not balance"));
}

#[test]
fn an_overflow_is_reported() {
    let finding = run(Flaw::Overflow).expect_err("it overflows").to_string();
    assert!(
        finding.contains("attempt to add with overflow"),
        "{finding}"
    );
}

#[test]
fn the_books_pass_with_one_digest_for_all_seeds() {
    quorate_app::use_small_chapters();
    let digests = [1, 2].map(|seed| {
        let mut kit = TestKit::<Books>::new(seed);
        for number in 0..150 {
            assert_eq!(kit.submit(payment(number)), Ok(Reply::Booked(number)));
        }
        let legs = vec![
            ("customer/0".to_owned(), -99_999),
            ("new".to_owned(), 99_999),
        ];
        assert_eq!(kit.submit(Entry { legs }), Ok(Reply::Overdrawn));
        let unbalanced = kit.submit(Entry { legs: Vec::new() });
        assert!(matches!(unbalanced, Err(Finding::Call(Error::Invalid(_)))));
        let (balance, entries) = kit
            .query(("customer/0".to_owned(), 140))
            .expect("an answer");
        let positions = Vec::from_iter(entries.iter().map(|stored| stored.position));
        assert_eq!((balance, positions), (1_639, vec![140, 147]));
        kit.finish().expect("no finding")
    });
    assert_eq!(digests[0], digests[1]);
}

#[test]
fn a_record_that_is_too_large_is_refused_and_leaves_no_trace() {
    let mut kit = TestKit::<Books>::new(1);
    let name = "x".repeat(300 << 10);
    let legs = vec![("bank/cash".to_owned(), -1), (name, 1)];
    assert_eq!(kit.submit(Entry { legs }), Ok(Reply::TooLarge));
    assert_eq!(kit.query(("bank/cash".to_owned(), 0)), Ok((0, Vec::new())));
    assert_eq!(kit.submit(payment(0)), Ok(Reply::Booked(0)));
}

/// Capturing a hold succeeds if and only if the hold's timer has neither fired nor been cancelled.
#[test]
fn timers_fire_once_at_their_time_through_crashes_and_restores() {
    let (mut kit, mut random) = (TestKit::<Wallets>::new(5), SplitMix64::new(5));
    let (mut seconds, mut expiries, mut totals) = (0_u64, [None::<u64>; 4], [500_u64; 4]);
    for wallet in 0..4 {
        assert_eq!(
            kit.submit(Command::Deposit {
                wallet,
                amount: 500
            }),
            Ok(true)
        );
    }
    for _ in 0..300 {
        let wallet = random.below(4);
        let (expiry, total) = (&mut expiries[wallet as usize], &mut totals[wallet as usize]);
        let is_held = expiry.is_some_and(|expiry| seconds < expiry);
        match random.below(3) {
            0 => {
                let lasts = 1 + random.below(9);
                let (amount, millis) = (1, lasts * 1_000 - 500);
                assert_eq!(
                    kit.submit(Command::Hold {
                        wallet,
                        amount,
                        millis
                    }),
                    Ok(!is_held)
                );
                *expiry = if is_held {
                    *expiry
                } else {
                    Some(seconds + lasts)
                };
            }
            1 => {
                assert_eq!(kit.submit(Command::Capture { wallet }), Ok(is_held));
                (*expiry, *total) = (None, *total - u64::from(is_held));
            }
            _ => {
                kit.advance(Duration::from_secs(1)).expect("no finding");
                seconds += 1;
            }
        }
        let held = u32::from(expiry.is_some_and(|expiry| seconds < expiry));
        let (found, _) = kit.query(wallet).expect("an answer");
        assert_eq!((found.free, found.held), (*total - u64::from(held), held));
    }
    kit.finish().expect("no finding");
}

/// An application whose command sets the given number of timers, and replies with the number of timers that have
/// fired.
#[derive(Archive, Serialize, Deserialize, Default, Hash)]
struct Alarms(u32);

impl App for Alarms {
    const NAME: &'static str = "alarms";
    const VERSION: u32 = 1;
    type Command = u32;
    type Reply = u32;
    type Query = ();
    type Answer = ();
    type Record = ();

    fn apply(&mut self, at: &mut Context<'_, Self>, timers: &Archived<u32>) -> u32 {
        self.0 += u32::from(timers.to_native() == 0);
        for name in 0..timers.to_native() {
            at.set_timer(name, at.now(), &0);
        }
        self.0
    }

    fn query(&self, _: &View<'_, Self>, _: &()) -> Result<(), Unavailable> {
        Ok(())
    }
}

#[test]
fn no_command_overtakes_a_timer_however_many_are_due() {
    let mut kit = TestKit::<Alarms>::new(1);
    assert_eq!(kit.submit(3_000), Ok(0));
    assert_eq!(kit.submit(3_000), Ok(3_000));
    assert_eq!(kit.advance(Duration::from_secs(1)), Ok(()));
    assert_eq!(kit.submit(1), Ok(6_000));
}

#[test]
fn the_examples_pass_their_own_tests() {
    assert_eq!(crate::wallets::main(), Ok(()));
    assert_eq!(crate::large_state::main(), Ok(()));
}
