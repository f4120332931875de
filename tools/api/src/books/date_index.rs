//! A cache of transfers' effective times (value date, or else booking time) for statements ordered by value date.
//!
//! The ledger knows only bounds on an account's value dates. After a backdated import with unordered dates, any
//! transfer of the account may belong on any page, so each page would have to read them all. To avoid that, a page
//! caches what it has read as a sorted *run*, and later pages look up only their own lines. The history never changes,
//! so the cache needs no invalidation.

use std::collections::VecDeque;
use std::ops::RangeInclusive;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use engine::{Caller, Transfer};

/// The maximum number of transfers in all runs together, at 32 bytes each. The next constant limits the number of
/// runs.
const ENTRIES_MAX: usize = 2 << 20;
const RUNS_MAX: usize = 1_024;
/// The size range of a run. A smaller run is not worth storing. A larger run is truncated, to bound the memory of a
/// request.
const RUN_ENTRIES: RangeInclusive<usize> = 64..=16_000;

/// The sort key of a line: its effective time, and then its transfer's timestamp.
pub(super) type Key = (u64, u64);

/// The key of the cache: an account, its ledger and the reader. Readers share no entries, because their rights may
/// differ.
pub(super) type Owner = (u128, u32, Option<Caller>);

/// All transfers of an account that were booked in one period.
#[derive(Debug)]
pub(super) struct Run {
    owner: Owner,
    pub(super) booked: RangeInclusive<u64>,
    /// The key and the id of each transfer. They are sorted once the run is in the index.
    entries: Vec<(Key, u128)>,
}

impl Run {
    /// Returns the entries up to this key, and those after it.
    pub(super) fn around(&self, key: Key) -> [&[(Key, u128)]; 2] {
        let at = self.entries.partition_point(|(own, _)| *own <= key);
        self.entries.split_at(at).into()
    }
}

/// The cached runs of all accounts. The oldest run is evicted first.
#[derive(Debug, Default)]
pub(crate) struct DateIndex(Mutex<VecDeque<Arc<Run>>>);

impl DateIndex {
    fn runs(&self) -> MutexGuard<'_, VecDeque<Arc<Run>>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns a run whose period contains this booking time.
    pub(super) fn find(&self, owner: &Owner, booked: u64) -> Option<Arc<Run>> {
        let has_it = |run: &&Arc<Run>| run.owner == *owner && run.booked.contains(&booked);
        self.runs().iter().find(has_it).cloned()
    }

    pub(super) fn forget(&self, owner: &Owner) {
        self.runs().retain(|run| run.owner != *owner);
    }

    /// Adds the transfers of a period to the `open` run. Begins a new run if the period is not adjacent to the open
    /// run.
    pub(super) fn extend(
        &self,
        open: &mut Option<Run>,
        owner: Owner,
        booked: RangeInclusive<u64>,
        transfers: &[(u64, Transfer)],
    ) {
        // An empty reply may also mean that the reader has just lost the right to read the account.
        if transfers.is_empty() {
            return;
        }
        let adjoins = |run: &mut Run| {
            run.booked.end() + 1 == *booked.start() || booked.end() + 1 == *run.booked.start()
        };
        self.insert(open.take_if(|run| !adjoins(run) || run.entries.len() >= *RUN_ENTRIES.end()));
        let run = open.get_or_insert_with(|| Run {
            owner,
            booked: booked.clone(),
            entries: Vec::new(),
        });
        run.booked = *run.booked.start().min(booked.start())..=*run.booked.end().max(booked.end());
        let entry = |(time, one): &(u64, Transfer)| ((*time, one.timestamp.get()), one.id.get());
        run.entries.extend(transfers.iter().map(entry));
    }

    pub(super) fn insert(&self, run: Option<Run>) {
        let Some(mut run) = run.filter(|run| run.entries.len() >= *RUN_ENTRIES.start()) else {
            return;
        };
        run.entries.sort_unstable();
        run.entries.shrink_to_fit();
        let mut runs = self.runs();
        runs.push_back(Arc::new(run));
        let mut entries: usize = runs.iter().map(|run| run.entries.len()).sum();
        while entries > ENTRIES_MAX || runs.len() > RUNS_MAX {
            entries -= runs.pop_front().map_or(0, |run| run.entries.len());
        }
    }
}

#[test]
fn adjoining_reads_become_one_sorted_run_and_the_oldest_runs_give_way() {
    let (index, owner, mut open) = (DateIndex::default(), (1, 1, None), None);
    let read = |booked: RangeInclusive<u64>| {
        let transfer = |time: u64| Transfer {
            timestamp: time.into(),
            ..Transfer::new(time.into(), 1, 1)
        };
        Vec::from_iter(booked.map(|time| (1_000 - time % 1_000, transfer(time))))
    };
    for booked in [101..=200, 1..=100, 301..=400] {
        index.extend(&mut open, owner, booked.clone(), &read(booked));
    }
    index.insert(open.take());
    let run = index.find(&owner, 150).expect("it was read");
    let [before, after] = run.around((900, u64::MAX));
    assert_eq!(
        (before.len(), after[0].1, run.booked.clone()),
        (101, 99, 1..=200)
    );
    assert!(index.find(&owner, 250).is_none() && index.find(&(2, 1, None), 150).is_none());
    for first in (1_000..).step_by(1_000).take(RUNS_MAX - 1) {
        index.extend(
            &mut open,
            owner,
            first..=first + 99,
            &read(first..=first + 99),
        );
    }
    index.insert(open);
    assert!(index.find(&owner, 150).is_none() && index.find(&owner, 350).is_some());
}
