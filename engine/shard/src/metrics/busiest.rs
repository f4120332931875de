//! Finds the busiest accounts, clients, ledgers and operations of a core, in bounded time and memory.
//!
//! An *event* is one element of a request, such as a transfer or the id in a lookup. Operations are counted
//! exactly, once for each request. The rest comes from a random sample of the events, which feeds three
//! sketches of frequent items.
//!
//! - The distance between samples (the *stride*) adapts to the load, so that a core takes about `SAMPLES` in each
//!   eighth of a second. Under a lighter load every event counts. An event that is not sampled is never looked at.
//! - A sample's weight is the stride, so the estimates are unbiased at any load.
//! - The figures cover the present window of ten seconds and the one before.
//! - Events count as they were sent, whether or not the ledger accepts them.

mod sketch;

use std::collections::BTreeMap;

use foundation::split_mix::SplitMix64;
use machine::batch::Batch;
use machine::ids::Time;
use serde::{Deserialize, Serialize};

use self::sketch::Sketch;

/// The number of samples that a core aims at in each period, and the length of a period in nanoseconds.
const SAMPLES: u64 = 16;
const PERIOD_NS: u64 = 125_000_000;
/// The number of samples after which the sampling stride is increased early, so that a burst stays
/// cheap.
const BURST_SAMPLES: u64 = 512;
/// The length of a window in nanoseconds.
const WINDOW_NS: u64 = 10_000_000_000;
/// The maximum length of each list (accounts, clients and ledgers) that a core reports.
pub const LISTED_MAX: usize = 100;

/// A run of consecutive events in a request.
#[derive(Clone, Copy, Debug)]
pub struct Events<'a> {
    /// The bytes of all events.
    pub bytes: &'a [u8],
    /// The size of one event, which is not 0.
    pub event_bytes: usize,
    /// The offsets of the ids of accounts in an event, each of which is a little-endian `u128`.
    pub accounts_at: &'static [usize],
    /// The offset of the ledger in an event, which is a little-endian `u32`.
    pub ledger_at: Option<usize>,
}

impl Events<'_> {
    /// The placeholder for a request that names no account and no ledger. Such a request counts as one event.
    const OPAQUE: Events<'static> = Events {
        bytes: &[0],
        event_bytes: 1,
        accounts_at: &[],
        ledger_at: None,
    };
}

/// A function that passes the events of a request with this operation and body to a callback. The body has not
/// been validated.
pub type FindEvents = fn(u8, &[u8], &mut dyn FnMut(Events<'_>));

/// The busiest accounts, clients, ledgers and operations of one core.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct BusiestReport {
    /// The nanoseconds that the figures cover, up to now.
    pub covered_ns: u64,
    /// The ids of accounts with their estimated numbers of events, the busiest first.
    pub accounts: Vec<(String, u64)>,
    /// The names of callers with their estimated numbers of events, the busiest first.
    pub clients: Vec<(String, u64)>,
    /// The ledgers with their estimated numbers of events, the busiest first.
    pub ledgers: Vec<(String, u64)>,
    /// Each operation's code, with the exact counts of its calls and its events.
    pub operations: Vec<(u8, [u64; 2])>,
}

#[derive(Debug, Default)]
struct Window {
    /// The start of the window divided by its length.
    number: u64,
    accounts: Sketch<u128>,
    clients: Sketch<String>,
    ledgers: Sketch<u32>,
    /// The counts of calls and of events, indexed by operation code.
    operations: Vec<[u64; 2]>,
}

/// Chooses the events that are sampled.
#[derive(Debug)]
struct Sampler {
    random: SplitMix64,
    /// The mean distance between two samples. `skip` is the number of events to skip before the next sample.
    stride: u64,
    skip: u64,
    /// The start of the sampling period, followed by its number of events and its number of samples
    /// at the present stride.
    began: Time,
    events: u64,
    samples: u64,
}

impl Sampler {
    fn set_stride(&mut self, stride: u64) {
        (self.stride, self.samples) = (stride, 0);
        self.skip = self.random.below(stride);
    }

    /// Begins a new period, with a stride that is computed from the previous period's load.
    fn next_period(&mut self, now: Time) {
        let periods = now.since(std::mem::replace(&mut self.began, now)) / PERIOD_NS;
        let events = std::mem::take(&mut self.events) / periods.max(1);
        self.set_stride((events / SAMPLES).max(1));
    }

    /// Passes the position and the weight of each sample among the next `count` events to `take`.
    #[inline]
    fn pass(&mut self, count: u64, mut take: impl FnMut(usize, u64)) {
        self.events += count;
        let mut at = 0;
        while self.skip < count - at {
            at += self.skip + 1;
            take(at as usize - 1, self.stride);
            self.samples += 1;
            match self.samples < BURST_SAMPLES {
                // A fixed distance could always hit the same position in chains of linked transfers.
                true => self.skip = self.random.below(2 * self.stride - 1),
                false => self.set_stride(4 * self.stride),
            }
        }
        self.skip -= count - at;
    }
}

/// The counter of one core's busiest accounts, clients, ledgers and operations.
#[derive(Debug)]
pub(crate) struct Busiest {
    pub(crate) find_events: FindEvents,
    sampler: Sampler,
    /// The present window, and the one before.
    windows: [Window; 2],
}

impl Default for Busiest {
    fn default() -> Self {
        Self {
            find_events: |_, _, _| {},
            sampler: Sampler {
                random: SplitMix64::new(0),
                stride: 1,
                skip: 0,
                began: Time(0),
                events: 0,
                samples: 0,
            },
            windows: Default::default(),
        }
    }
}

impl Busiest {
    /// Counts a request into which a client has batched this many calls. `caller` is called only if
    /// the request is sampled.
    #[inline(never)]
    pub(crate) fn count(
        &mut self,
        operation: u8,
        body: &[u8],
        calls: u64,
        caller: &dyn Fn() -> String,
        now: Time,
    ) {
        self.count_with(self.find_events, operation, body, calls, caller, now);
    }

    /// Counts a request to a state machine other than the ledger. Each command of a batch counts as a call with one
    /// event.
    #[inline(never)]
    pub(crate) fn count_commands(
        &mut self,
        operation: u8,
        body: &[u8],
        caller: &dyn Fn() -> String,
        now: Time,
    ) {
        let Some(batch) = Batch::of(operation, body) else {
            return self.count_with(|_, _, _| {}, operation, body, 1, caller, now);
        };
        let each_byte: FindEvents = |_, bytes, each| {
            each(Events {
                bytes,
                ..Events::OPAQUE
            })
        };
        let operations = Vec::from_iter(batch.map(|(operation, _)| operation));
        for run in operations.chunk_by(PartialEq::eq) {
            self.count_with(each_byte, run[0], run, run.len() as u64, caller, now);
        }
    }

    #[inline]
    fn count_with(
        &mut self,
        find_events: FindEvents,
        operation: u8,
        body: &[u8],
        calls: u64,
        caller: &dyn Fn() -> String,
        now: Time,
    ) {
        if now.since(self.sampler.began) >= PERIOD_NS {
            self.sampler.next_period(now);
        }
        let (sampler, [window, before]) = (&mut self.sampler, &mut self.windows);
        if window.number != now.0 / WINDOW_NS || window.operations.is_empty() {
            *before = std::mem::take(window);
            (window.number, window.operations) = (now.0 / WINDOW_NS, vec![[0; 2]; 256]);
        }
        let (mut weight, events_before) = (0, sampler.events);
        let mut sample = |events: Events<'_>, sampler: &mut Sampler| {
            let count = (events.bytes.len() / events.event_bytes) as u64;
            sampler.pass(count, |nth, stride| {
                window.add(&events, nth, stride);
                weight += stride;
            });
        };
        find_events(operation, body, &mut |events| sample(events, sampler));
        if sampler.events == events_before {
            sample(Events::OPAQUE, sampler);
        }
        let [all_calls, all_events] = &mut window.operations[usize::from(operation)];
        *all_calls += calls;
        *all_events += sampler.events - events_before;
        if weight > 0 {
            window.clients.add(caller(), weight, sampler.stride);
        }
    }

    /// Returns the figures as of `now`. `opened_at` is the time at which the core started.
    pub(crate) fn report(&self, opened_at: Time, now: Time) -> BusiestReport {
        let first = (now.0 / WINDOW_NS).saturating_sub(1);
        let windows = || self.windows.iter().filter(|window| window.number >= first);
        let mut operations = BTreeMap::<u8, [u64; 2]>::new();
        for (operation, counts) in windows().flat_map(|one| (0..=u8::MAX).zip(&one.operations)) {
            if counts[0] > 0 {
                let [calls, events] = operations.entry(operation).or_default();
                (*calls, *events) = (*calls + counts[0], *events + counts[1]);
            }
        }
        BusiestReport {
            covered_ns: now.since(opened_at.max(Time(first * WINDOW_NS))),
            accounts: Sketch::most(windows().map(|window| &window.accounts), LISTED_MAX),
            clients: Sketch::most(windows().map(|window| &window.clients), LISTED_MAX),
            ledgers: Sketch::most(windows().map(|window| &window.ledgers), LISTED_MAX),
            operations: operations.into_iter().collect(),
        }
    }
}

impl Window {
    /// Counts one sampled event. The number 0 stands for no account or ledger, for example in an event that posts a
    /// pending transfer.
    fn add(&mut self, events: &Events<'_>, nth: usize, stride: u64) {
        let event = &events.bytes[nth * events.event_bytes..][..events.event_bytes];
        let account = |at: &usize| Some(u128::from_le_bytes(*event.get(*at..)?.first_chunk()?));
        let ledger = |at: usize| Some(u32::from_le_bytes(*event.get(at..)?.first_chunk()?));
        for account in events.accounts_at.iter().filter_map(account) {
            if account != 0 {
                self.accounts.add(account, stride, stride);
            }
        }
        if let Some(ledger @ 1..) = events.ledger_at.and_then(ledger) {
            self.ledgers.add(ledger, stride, stride);
        }
    }
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;

    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// Returns a counter for events that consist of an account and a ledger.
    fn counter() -> Busiest {
        Busiest {
            find_events: |_, bytes, each| {
                each(Events {
                    bytes,
                    event_bytes: 20,
                    accounts_at: &[0],
                    ledger_at: Some(16),
                });
            },
            ..Busiest::default()
        }
    }

    fn event(account: u128, ledger: u32) -> Vec<u8> {
        [&account.to_le_bytes()[..], &ledger.to_le_bytes()].concat()
    }

    fn named(all: &[(&str, u64)]) -> Vec<(String, u64)> {
        Vec::from_iter(all.iter().map(|(name, count)| ((*name).to_owned(), *count)))
    }

    #[test]
    fn the_commands_of_an_application_are_counted_one_by_one_and_name_no_account() {
        let (mut busiest, mut commands) = (counter(), machine::batch::Commands::default());
        for operation in [16, 16, 17, 16] {
            commands.push(operation, &[7; 40]);
        }
        let (caller, now) = (|| "books".to_owned(), Time(SECOND));
        busiest.count_commands(machine::batch::BATCH, &commands.payload(0..4), &caller, now);
        busiest.count_commands(80, &[7; 40], &caller, now);
        let report = busiest.report(Time(0), now);
        assert_eq!(
            report.operations,
            [(16, [3, 3]), (17, [1, 1]), (80, [1, 1])]
        );
        assert_eq!(report.clients, [("books".to_owned(), 5)]);
        assert!(report.accounts.is_empty() && report.ledgers.is_empty());
    }

    #[test]
    fn a_light_load_is_counted_exactly_and_forgotten_after_two_windows() {
        let mut busiest = counter();
        let body = [event(7, 1), event(8, 2), event(7, 1), event(0, 0)].concat();
        busiest.count(147, &body, 2, &|| "cards".to_owned(), Time(9 * SECOND));
        busiest.count(200, &[], 1, &|| "audit".to_owned(), Time(11 * SECOND));
        let report = busiest.report(Time(SECOND), Time(12 * SECOND));
        assert_eq!(report.covered_ns, 11 * SECOND);
        assert_eq!(report.accounts, named(&[("7", 2), ("8", 1)]));
        assert_eq!(report.ledgers, named(&[("1", 2), ("2", 1)]));
        assert_eq!(report.clients, named(&[("cards", 4), ("audit", 1)]));
        assert_eq!(report.operations, [(147, [2, 4]), (200, [1, 1])]);
        let later = busiest.report(Time(SECOND), Time(25 * SECOND));
        assert_eq!((later.covered_ns, later.accounts.len()), (15 * SECOND, 0));
        assert_eq!(later.operations, [(200, [1, 1])]);
    }

    #[test]
    fn a_heavy_load_takes_few_samples_and_the_hot_accounts_stand_out() {
        let (mut busiest, mut random) = (counter(), SplitMix64::new(3));
        let mut account = |nth: u64| match nth % 20 {
            0..4 => 1,
            4..6 => 2,
            _ => u128::from(random.next_u64()),
        };
        let mut body = || Vec::from_iter((0..100).flat_map(|nth| event(account(nth), 5)));
        let (bodies, sampled) = (Vec::from_iter((0..500).map(|_| body())), Cell::new(0));
        let caller = || {
            sampled.set(sampled.get() + 1);
            "cards".to_owned()
        };
        for (nth, body) in (0..190_000).zip(bodies.iter().cycle()) {
            busiest.count(147, body, 1, &caller, Time(nth * SECOND / 10_000));
        }
        // The load begins with a burst, until the stride has adapted.
        let most = 3 * BURST_SAMPLES + 19 * 8 * SAMPLES;
        assert!(sampled.get() < most, "{}", sampled.get());
        let report = busiest.report(Time(0), Time(19 * SECOND));
        assert_eq!(report.operations, [(147, [190_000, 19_000_000])]);
        assert_eq!(report.accounts.len(), 2, "{:?}", report.accounts);
        let all = [&report.accounts[..], &report.ledgers, &report.clients].concat();
        let truth = [("1", 3.8e6), ("2", 1.9e6), ("5", 19e6), ("cards", 19e6)];
        for ((name, count), (true_name, true_count)) in all.iter().zip(truth) {
            let error = *count as f64 / true_count - 1.0;
            assert!(name == true_name && error.abs() < 0.15, "{all:?}");
        }
    }
}
