//! Measures the load of a core, of its groups and of their ledgers, over intervals of two seconds.
//!
//! - The meter runs when the core's report is refreshed. In between, the event loop only adds up the
//!   time spent on each group.
//! - A group's transfers are counted exactly. Its leader estimates each ledger's share from a
//!   stratified sample of the new rows, so the measurement adds no work per transfer.
//! - Rows that arrive with a snapshot do not count as load.

use std::collections::{BTreeMap, BTreeSet};

use foundation::split_mix::mix;
use machine::ids::Time;
use machine::state_machine::TransferRows;
use serde::{Deserialize, Serialize};

/// The minimum length of a measurement interval. An interval is longer if refreshing the report for all groups takes
/// longer.
pub const INTERVAL_NS: u64 = 2_000_000_000;
/// The maximum number of replicas, and also of ledgers, that a node's load report lists. Each core gets
/// an equal share of that number, but at least `LISTED_MIN`.
const LISTED_MAX: usize = 512;
const LISTED_MIN: usize = 8;
/// The number of rows that one refresh samples. Each group has an equal share of them, but at least
/// `SAMPLES_MIN`.
const SAMPLES: usize = 256;
const SAMPLES_MIN: usize = 4;
/// The maximum number of rows that are searched for the next or previous transfer of a linked chain. Two linked
/// transfers may be separated by rows with the first transfer's details.
const LINK_ROWS_MAX: usize = 64;

/// The placeholder in [`CoreLoad::chains`] for all ledgers that are not listed individually. No real ledger has this
/// number.
pub const OTHER_LEDGERS: u32 = 0;

/// The load of one core during its last complete interval.
#[derive(Clone, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct CoreLoad {
    /// The fraction of the time in which the core was working.
    pub busy_ratio: f64,
    /// The rate at which the core applied transfers.
    pub transfers_per_second: f64,
    /// The busiest replicas, in descending order.
    pub replicas: Vec<ReplicaLoad>,
    /// The fraction of the time that was spent on the other replicas.
    pub unlisted_ratio: f64,
    /// The busiest ledgers of the groups that the core leads, in descending order.
    pub ledgers: Vec<LedgerLoad>,
    /// The pairs of listed ledgers that are most often adjacent in a chain of linked transfers, each with its chains
    /// per second.
    ///
    /// A listed ledger's remaining chains are counted in a pair with [`OTHER_LEDGERS`].
    pub chains: Vec<([u32; 2], f64)>,
}

/// The load of one replica.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct ReplicaLoad {
    /// The id of the group.
    pub group: u64,
    /// True if this node leads the group.
    pub is_leader: bool,
    /// The rate at which the replica applied transfers.
    pub transfers_per_second: f64,
    /// The fraction of the core's time that was spent on applying entries, which every replica does.
    pub apply_ratio: f64,
    /// The fraction of the core's time that was spent on proposing writes and executing reads. That is mostly the
    /// leader's work.
    pub request_ratio: f64,
}

/// The estimated load of one ledger.
#[derive(Clone, Copy, Debug, Default, Deserialize, Serialize)]
#[serde(default)]
pub struct LedgerLoad {
    /// The number of the ledger.
    pub ledger: u32,
    /// The group that keeps the ledger.
    pub group: u64,
    /// The rate of the ledger's transfers.
    pub transfers_per_second: f64,
}

/// The fields of a replica that the meter reads.
pub(crate) struct Observed<'a> {
    pub(crate) group: u64,
    pub(crate) is_leader: bool,
    /// The number of times that the state was replaced, or `None` while there is no valid state.
    pub(crate) restores: Option<u64>,
    pub(crate) apply_ns: u64,
    pub(crate) request_ns: u64,
    pub(crate) rows: Option<&'a dyn TransferRows>,
}

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
struct Counters {
    transfers: u64,
    apply_ns: u64,
    request_ns: u64,
}

#[derive(Clone, Debug, Default)]
struct ReplicaMeter {
    group: u64,
    is_leader: bool,
    restores: Option<u64>,
    /// The first row that has not been sampled.
    next_row: u64,
    at_start: Counters,
    latest: Counters,
}

/// The measurements of a core's current interval.
#[derive(Clone, Debug, Default)]
pub(crate) struct LoadMeter {
    /// The start of the interval, and the core's total working time until then.
    start: Option<(Time, u64)>,
    replicas: Vec<ReplicaMeter>,
    /// The estimated number of transfers, by group and ledger.
    ledgers: BTreeMap<(u64, u32), f64>,
    /// The estimated number of links in chains, by the ledger of the sampled transfer and the other ledger. Each link
    /// counts from both ends.
    chains: BTreeMap<[u32; 2], f64>,
}

impl LoadMeter {
    /// Records the work of the replica in this slot since its last observation. `groups` is the number
    /// of groups that this refresh observes.
    pub(crate) fn observe(&mut self, slot: usize, replica: &Observed<'_>, groups: usize) {
        if slot >= self.replicas.len() {
            self.replicas.resize_with(slot + 1, Default::default);
        }
        let meter = &mut self.replicas[slot];
        let in_memory = replica.rows.map_or(0..0, TransferRows::rows_in_memory);
        (meter.group, meter.is_leader) = (replica.group, replica.is_leader);
        meter.latest = Counters {
            transfers: replica.rows.map_or(0, TransferRows::transfer_count),
            apply_ns: replica.apply_ns,
            request_ns: replica.request_ns,
        };
        let first_new = std::mem::replace(&mut meter.next_row, in_memory.end);
        if replica.restores.is_none() || replica.restores != meter.restores {
            (meter.restores, meter.at_start) = (replica.restores, meter.latest);
            return;
        }
        let Some(rows) = replica.rows.filter(|_| replica.is_leader) else {
            return;
        };
        // Only rows in memory are sampled. The result is scaled up to include the new rows that have
        // already moved to a chapter file.
        let first = first_new.max(in_memory.start);
        let count = in_memory.end.saturating_sub(first);
        let samples = count.min((SAMPLES / groups).max(SAMPLES_MIN) as u64);
        for stratum in 0..samples {
            // Vary the offset, because a fixed stride could always hit the same position in chains of
            // linked transfers.
            let row = first + (stratum * count + mix(first + stratum) % count) / samples;
            if let Some(ledger) = rows.ledger_at(row) {
                let represented = (in_memory.end - first_new) as f64 / samples as f64;
                *self.ledgers.entry((replica.group, ledger)).or_default() += represented;
                for other in linked_ledgers(rows, row).filter(|other| *other != ledger) {
                    *self.chains.entry([ledger, other]).or_default() += represented;
                }
            }
        }
    }

    /// Ends the interval if it is long enough, and returns its load. Call it whenever all replicas have
    /// been observed once more. `busy_ns` is the core's total working time.
    pub(crate) fn finish(&mut self, now: Time, busy_ns: u64, cores: u16) -> Option<CoreLoad> {
        let (start, busy_before) = *self.start.get_or_insert((now, busy_ns));
        if now.since(start) < INTERVAL_NS {
            return None;
        }
        self.start = Some((now, busy_ns));
        let nanos = now.since(start) as f64;
        let mut replicas =
            Vec::from_iter(self.replicas.iter_mut().filter_map(|one| one.finish(nanos)));
        let ledgers = std::mem::take(&mut self.ledgers).into_iter();
        let mut ledgers = Vec::from_iter(ledgers.map(|((group, ledger), transfers)| LedgerLoad {
            ledger,
            group,
            transfers_per_second: transfers * 1e9 / nanos,
        }));
        let ratio = |one: &ReplicaLoad| one.apply_ratio + one.request_ratio;
        let total =
            |of: fn(&ReplicaLoad) -> f64| replicas.iter().fold(0.0, |sum, one| sum + of(one));
        // `busy_ns` omits the event-loop turns that received nothing, so the groups' total time can
        // exceed it. Use the larger of the two.
        let busy_ratio = (busy_ns.wrapping_sub(busy_before) as f64 / nanos).max(total(ratio));
        let transfers_per_second = total(|one| one.transfers_per_second);
        replicas.sort_by(|one, other| ratio(other).total_cmp(&ratio(one)));
        ledgers.sort_by(|one, other| {
            other
                .transfers_per_second
                .total_cmp(&one.transfers_per_second)
        });
        let listed = (LISTED_MAX / usize::from(cores)).max(LISTED_MIN);
        let unlisted = replicas.split_off(listed.min(replicas.len()));
        ledgers.truncate(listed);
        let chains = listed_chains(&std::mem::take(&mut self.chains), &ledgers, listed);
        let per_second = |(pair, count): ([u32; 2], f64)| (pair, count * 1e9 / nanos);
        Some(CoreLoad {
            chains: chains.into_iter().map(per_second).collect(),
            busy_ratio: busy_ratio.min(1.0),
            transfers_per_second,
            replicas,
            unlisted_ratio: unlisted.iter().map(ratio).sum(),
            ledgers,
        })
    }
}

/// Returns the ledgers of the transfers before and after this row in its chain.
fn linked_ledgers(rows: &dyn TransferRows, row: u64) -> impl Iterator<Item = u32> {
    let in_memory = rows.rows_in_memory();
    let transfer = |row| Some((row, rows.ledger_at(row)?));
    let before = (in_memory.start..row)
        .rev()
        .take(LINK_ROWS_MAX)
        .find_map(transfer);
    let before = before.filter(|(row, _)| rows.is_linked(*row));
    let searched = usize::from(rows.is_linked(row)) * LINK_ROWS_MAX;
    let after = (row + 1..in_memory.end).take(searched).find_map(transfer);
    before.into_iter().chain(after).map(|(_, ledger)| ledger)
}

/// Returns the `most` pairs of these ledgers that share the most chains. Each ledger's remaining chains
/// follow as one pair with [`OTHER_LEDGERS`].
fn listed_chains(
    links: &BTreeMap<[u32; 2], f64>,
    ledgers: &[LedgerLoad],
    most: usize,
) -> Vec<([u32; 2], f64)> {
    let listed = BTreeSet::from_iter(ledgers.iter().map(|one| one.ledger));
    let links = || links.iter().filter(|([own, _], _)| listed.contains(own));
    let pair = |[own, other]: [u32; 2]| [own.min(other), own.max(other)];
    let mut pairs = BTreeMap::<_, f64>::new();
    for (link, count) in links().filter(|([_, other], _)| listed.contains(other)) {
        *pairs.entry(pair(*link)).or_default() += count / 2.0;
    }
    let mut chains = Vec::from_iter(pairs);
    chains.sort_by(|one, other| other.1.total_cmp(&one.1));
    chains.truncate(most);
    let pairs = BTreeSet::from_iter(chains.iter().map(|(pair, _)| *pair));
    let mut others = BTreeMap::<_, f64>::new();
    for (link, count) in links().filter(|(link, _)| !pairs.contains(&pair(**link))) {
        *others.entry([OTHER_LEDGERS, link[0]]).or_default() += count;
    }
    chains.extend(others);
    chains
}

impl ReplicaMeter {
    /// Ends an interval of this length. Returns `None` if the replica was idle.
    fn finish(&mut self, nanos: f64) -> Option<ReplicaLoad> {
        let (before, after) = (
            std::mem::replace(&mut self.at_start, self.latest),
            self.latest,
        );
        (before != after).then(|| ReplicaLoad {
            group: self.group,
            is_leader: self.is_leader,
            transfers_per_second: after.transfers.saturating_sub(before.transfers) as f64 * 1e9
                / nanos,
            apply_ratio: (after.apply_ns - before.apply_ns) as f64 / nanos,
            request_ratio: (after.request_ns - before.request_ns) as f64 / nanos,
        })
    }
}

#[cfg(test)]
mod tests {
    use std::ops::Range;

    use super::*;

    /// A table with a repeating pattern of four rows: two transfers in ledger 1, one in ledger 2, and a spent id (a row
    /// without a transfer). Only the newest 8,192 rows are in memory.
    struct Table(u64);

    impl TransferRows for Table {
        fn transfer_count(&self) -> u64 {
            self.0 / 4 * 3
        }

        fn rows_in_memory(&self) -> Range<u64> {
            self.0.saturating_sub(8_192)..self.0
        }

        fn ledger_at(&self, row: u64) -> Option<u32> {
            assert!(self.rows_in_memory().contains(&row));
            [Some(1), Some(1), Some(2), None][row as usize % 4]
        }
    }

    /// Measures an interval of 20 heartbeats. For each heartbeat, `state` returns the number of rows
    /// and the value of `Observed::restores`.
    fn measure(groups: usize, state: impl Fn(u64) -> (u64, Option<u64>)) -> CoreLoad {
        let mut meter = LoadMeter::default();
        let load = (0..=20).find_map(|heartbeat| {
            let (rows, restores) = state(heartbeat);
            for slot in 0..groups {
                let replica = Observed {
                    group: slot as u64,
                    is_leader: true,
                    restores,
                    apply_ns: rows * (slot as u64 + 1),
                    request_ns: 0,
                    rows: Some(&Table(rows)),
                };
                meter.observe(slot, &replica, groups);
            }
            meter.finish(Time(heartbeat * INTERVAL_NS / 20), 0, 2)
        });
        load.expect("the interval has ended")
    }

    #[test]
    fn the_rates_of_ledgers_are_exact_under_a_light_load_and_close_under_a_heavy_one() {
        for (rows, error_max) in [(200, 0.0), (4_096, 0.08), (100_000, 0.08)] {
            let load = measure(1, |heartbeat| (1_000_000 + heartbeat * rows, Some(0)));
            assert_eq!(load.transfers_per_second, 7.5 * rows as f64);
            assert_eq!(
                Vec::from_iter(load.ledgers.iter().map(|one| one.ledger)),
                [1, 2]
            );
            for (ledger, factor) in load.ledgers.iter().zip([5.0, 2.5]) {
                let error = ledger.transfers_per_second / (factor * rows as f64) - 1.0;
                assert!(error.abs() <= error_max, "{rows}: {ledger:?}");
            }
        }
    }

    /// A table of chains of two transfers, whose ledgers are drawn from 100,000.
    struct Exchanges(u64);

    impl TransferRows for Exchanges {
        fn transfer_count(&self) -> u64 {
            self.0
        }

        fn rows_in_memory(&self) -> Range<u64> {
            0..self.0
        }

        fn is_linked(&self, row: u64) -> bool {
            row.is_multiple_of(2)
        }

        fn ledger_at(&self, row: u64) -> Option<u32> {
            Some((1 + row % 2 + 2 * (mix(row) % 50_000)) as u32)
        }
    }

    #[test]
    fn every_chain_of_a_listed_ledger_is_reported_however_many_ledgers_there_are() {
        let mut meter = LoadMeter::default();
        let load = (0..=20).find_map(|heartbeat| {
            let replica = Observed {
                group: 0,
                is_leader: true,
                restores: Some(0),
                apply_ns: 0,
                request_ns: 0,
                rows: Some(&Exchanges(heartbeat * 10_000)),
            };
            meter.observe(0, &replica, 1);
            meter.finish(Time(heartbeat * INTERVAL_NS / 20), 0, 2)
        });
        let load = load.expect("the interval has ended");
        let transfers: f64 = load
            .ledgers
            .iter()
            .map(|one| one.transfers_per_second)
            .sum();
        let ends = |pair: &[u32; 2]| if pair[0] == OTHER_LEDGERS { 1.0 } else { 2.0 };
        let linked: f64 = load
            .chains
            .iter()
            .map(|(pair, rate)| ends(pair) * rate)
            .sum();
        assert_eq!(
            (load.ledgers.len(), linked.round()),
            (256, transfers.round())
        );
    }

    #[test]
    fn the_rows_of_a_snapshot_are_no_load() {
        let load = measure(1, |heartbeat| match heartbeat {
            ..5 => (400, Some(0)),
            5..10 => (heartbeat * 4_000, None),
            10..15 => (80_000, Some(1)),
            _ => (160_000, Some(2)),
        });
        assert!(
            load.replicas.is_empty() && load.ledgers.is_empty(),
            "{load:?}"
        );
    }

    #[test]
    fn a_core_lists_its_busiest_groups_and_counts_all() {
        let load = measure(1_000, |heartbeat| (heartbeat * 4, Some(0)));
        assert!(
            load.replicas
                .iter()
                .map(|one| one.group)
                .eq((744..1_000).rev())
        );
        assert_eq!(
            (load.ledgers.len(), load.transfers_per_second),
            (256, 30_000.0)
        );
        let unlisted_ns = (1..=744)
            .map(|factor| 80.0 * f64::from(factor))
            .sum::<f64>();
        assert_eq!(
            (load.unlisted_ratio * INTERVAL_NS as f64).round(),
            unlisted_ns
        );
    }
}
