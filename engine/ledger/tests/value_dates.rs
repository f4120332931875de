//! Tests that the bounds on an account's value dates give exact balances and pages, while only a few of its transfers
//! are read.

use std::ops::RangeInclusive;

use ledger::account::Account;
use ledger::detail_lookup::{DetailKey, DetailLookup, DetailPart};
use ledger::details::Details;
use ledger::instruction::operation as op;
use ledger::ledger::Ledger;
use ledger::limits::Limits;
use ledger::pieces::{self, Events, Subject};
use ledger::status::CreateResult;
use ledger::transfer::Transfer;
use ledger::value_dates::ValueDates;
use zerocopy::IntoBytes;

use crate::commands::{apply, records, reply_to, restore_pieces, take_snapshot};

const DAY: u64 = 86_400_000_000_000;
/// The time of the first command, and the first day of the imports.
const NOW: u64 = 20_000 * DAY;
const PAST: u64 = 19_000 * DAY;

/// A transfer of account 1, with its booking time, its effective time and the credit that it posts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
struct Line {
    booked: u64,
    date: u64,
    amount: u128,
}

struct Bank {
    ledger: Ledger,
    lines: Vec<Line>,
}

impl Bank {
    fn new() -> Self {
        let mut ledger = Ledger::new(Limits::default()).expect("valid limits");
        ledger.raise(u8::MAX);
        let accounts = [1, 2].map(|id| Account::new(id, 1, 1));
        apply(&mut ledger, NOW, op::CREATE_ACCOUNTS, accounts.as_bytes());
        let lines = Vec::new();
        Self { ledger, lines }
    }

    /// Books a transfer for each value date, where 0 means no value date. Every seventh transfer is pending.
    fn book(&mut self, now: u64, dates: impl Iterator<Item = u64>) {
        for part in Vec::from_iter(dates).chunks(2_000) {
            let (mut events, first) = (Events::default(), self.lines.len() as u128 + 1);
            for (id, date) in (first..).zip(part) {
                let (plain, mut details) = (Transfer::new(id, 1, 1), Details::default());
                let plain = plain.between(2, 1).with_amount(id);
                details.value_date = *date;
                let transfer = if id % 7 == 0 { plain.pending(0) } else { plain };
                events.transfer(&transfer, &details);
            }
            let reply = apply(&mut self.ledger, now, op::CREATE_TRANSFERS, &events.bytes);
            let results = pieces::fold(&records::<CreateResult>(&reply), &events.counts, false);
            for ((id, date), result) in (first..).zip(part).zip(results) {
                assert!(result.is_created());
                let booked = result.timestamp.get();
                self.lines.push(Line {
                    booked,
                    date: if *date == 0 { booked } else { *date },
                    amount: id * u128::from(id % 7 != 0),
                });
            }
        }
    }

    fn restart(&mut self) {
        let snapshot = take_snapshot(&mut self.ledger, 1 << 20);
        self.ledger = Ledger::new(Limits::default()).expect("valid limits");
        restore_pieces(&mut self.ledger, &[], snapshot.chunks(1 << 16)).expect("it is intact");
    }

    fn dates(&self) -> ValueDates {
        let subjects = [Subject::Account, Subject::DistantDates, Subject::DateZones];
        let mut lookup = DetailLookup::new(subjects.map(|one| DetailKey::new(one, 1, 1)));
        while let Some(keys) = lookup.next_request() {
            let reply = reply_to(&self.ledger, op::LOOKUP_DETAILS, keys.as_bytes());
            lookup.answered(&records::<DetailPart>(&reply));
        }
        let found = Vec::from_iter(lookup.finish().into_iter().map(Option::unwrap_or_default));
        ValueDates::new(found[0].value_date_spread, &found[1].attachment)
            .with_zones(&found[2].attachment)
    }

    /// Returns the lines in all periods that `next` names.
    fn read(&self, next: impl Fn(u64) -> Option<RangeInclusive<u64>>) -> Vec<Line> {
        let before = |time: u64| self.lines.partition_point(|one| one.booked < time);
        let periods = std::iter::successors(next(1), |one| next(one.end() + 1));
        let parts = periods.map(|one| &self.lines[before(*one.start())..before(one.end() + 1)]);
        parts.flatten().copied().collect()
    }

    /// Checks the balance at a time, the page before that time and the page after it. Only transfers that were booked
    /// up to `until` count.
    ///
    /// Returns the highest number of transfers that one of these three reads has visited.
    fn check(&self, time: u64, until: u64) -> usize {
        let dates = self.dates();
        let known = self.lines.iter().filter(|one| one.booked <= until);
        let sum = |time_of: fn(&Line) -> u64| -> u128 {
            let passed = known.clone().filter(|one| time_of(one) <= time);
            passed.map(|one| one.amount).sum()
        };
        let mut balance = sum(|one| one.booked).wrapping_add(dates.crossing_sums(time, until)[1]);
        let crossing = self.read(|from| dates.next_crossing(time, from..=until));
        for one in &crossing {
            if !dates.is_summed(time, until, one.booked, one.date) {
                balance = balance
                    .wrapping_add(one.amount * u128::from(one.date <= time))
                    .wrapping_sub(one.amount * u128::from(one.booked <= time));
            }
        }
        assert_eq!(balance, sum(|one| one.date), "{time}");
        let mut most = crossing.len();
        for (range, is_reversed) in [(time..=u64::MAX, false), (1..=time, true)] {
            let page = |mut all: Vec<Line>| {
                all.retain(|one| range.contains(&one.date));
                all.sort_unstable_by_key(|one| (one.date, one.booked));
                if is_reversed {
                    all.reverse();
                }
                all.truncate(100);
                all
            };
            let narrowed = dates.narrowed(range.clone(), 100, until, is_reversed);
            let (first, last) = narrowed.into_inner();
            let read = self.read(|from| dates.next_period(first, last, from..=until));
            most = most.max(read.len());
            assert_eq!(page(read), page(known.clone().copied().collect()), "{time}");
        }
        most
    }

    fn end(&self) -> u64 {
        self.lines.last().expect("there are some").booked
    }
}

#[test]
fn a_page_reads_a_small_part_of_an_import_that_is_ordered_either_way() {
    // The second import is so large that its zones are joined.
    for (count, is_falling) in [(9_000, true), (70_000, false)] {
        let mut bank = Bank::new();
        let date =
            |nth: u64| PAST + (if is_falling { count - nth } else { nth }) * 365 / count * DAY;
        bank.book(NOW, std::iter::repeat_n(0, 3));
        bank.book(NOW, (0..count / 2).map(date));
        bank.restart();
        bank.book(NOW, (count / 2..count).map(date));
        for time in [1, PAST + 150 * DAY, PAST + 364 * DAY, NOW + DAY] {
            let read = bank.check(time, bank.end());
            assert!(read < 1_500, "{read} of {count} at {time}");
        }
    }
}

#[test]
fn any_mixture_of_dates_gives_exact_balances_and_pages() {
    let mut bank = Bank::new();
    for round in 0..24_u64 {
        let now = NOW + round * DAY;
        let date = |nth: u64| match (round % 6, nth % 5) {
            (0, _) => PAST + (round * 10 + nth / 40) * DAY,
            (1, _) => PAST + nth * 7_919 % 1_100 * DAY,
            (2 | 3, 0) => 0,
            (2, 1) => now - 2 * DAY,
            (2 | 4, _) => now + 9 * DAY,
            (3, _) => now - 8 * DAY,
            _ => 0,
        };
        bank.book(now, (0..300 + round).map(date));
    }
    for until in [bank.lines[3_333].booked, bank.end()] {
        let days = (0..300).step_by(50).chain((990..1_040).step_by(3));
        let in_batches = bank.lines.iter().step_by(700).map(|one| one.booked);
        for time in days.map(|day| PAST + day * DAY).chain(in_batches) {
            bank.check(time, until);
        }
    }
}
