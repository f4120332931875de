//! Checks that the time in log entries follows the majority of the cluster's clocks, even if the
//! leader's clock is wrong.
//!
//! - The check covers the period after the faults, when all nodes can reach each other. The simulator
//!   does not correct the clocks after the faults, unless too few of them agree.
//! - If clock steps and restarts are the only faults, it also covers the period until half of the
//!   clocks have been stepped.
//! - Nothing is required if no majority of clocks agrees, or if the cluster has already committed a
//!   time in the future.
//! - If nodes are added and removed, the check applies only once the last membership change is
//!   complete, and only if the members whose clocks agree outnumber all nodes whose clocks do not.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::chronicle::Applied;
use crate::clock;
use crate::faults::Kind;
use crate::verdict::{Broken, Scope};
use crate::world::World;

const SECOND: u64 = 1_000_000_000;
/// The maximum difference between clocks that count as agreeing.
const ALIKE_NS: u64 = 100_000_000;
/// How far an entry's time may be ahead of the majority's clocks. It allows for the clocks' tolerance
/// and for the latency of requests.
const AHEAD_NS: u64 = SECOND;
/// The entries of a restored cluster must have the current time once the cluster has run for this long.
const BEGUN_NS: u64 = 3 * SECOND;
/// How far an entry may be behind the majority's clocks, because its request may have waited.
const BEHIND_NS: u64 = 30 * SECOND;

/// Checks the entries that were applied after the simulated time `from`, when all faults had ended.
/// If clock steps and restarts were the only faults, it also checks the entries up to the time when half of the
/// clocks had been stepped.
///
/// # Errors
/// Returns the first entry whose time disagrees with the majority of the clocks.
pub(crate) fn judge(world: &World, from: u64) -> Result<(), Broken> {
    let mut faults = world.plan.asked.faults.iter();
    let only_clocks =
        faults.all(|kind| matches!(kind, Kind::ClockStep | Kind::Crash | Kind::Blackout));
    world.chronicle.read(|groups| {
        let mut written: BTreeMap<usize, Vec<(u64, u64)>> = BTreeMap::new();
        for (scope, group) in groups {
            let times = group.values().map(|entry| (entry.seen_at, entry.time));
            written.entry(scope.cluster).or_default().extend(times);
        }
        for times in written.values_mut() {
            times.sort_unstable();
            for at in 1..times.len() {
                times[at].1 = times[at].1.max(times[at - 1].1);
            }
        }
        for (scope, group) in groups {
            let (nodes, written) = (world.nodes_of(scope.cluster), &written[&scope.cluster]);
            // A restored cluster is new, and its first entry has the time of the restore point.
            let restored = group.values().next().filter(|_| nodes[0].is_restored());
            let begun_at = restored.map_or(0, |first| first.seen_at + BEGUN_NS);
            if only_clocks {
                let mut wrong: Vec<u64> = nodes.iter().map(|node| node.clock_wrong_at).collect();
                wrong.sort_unstable();
                let until = wrong[(wrong.len() - 1) / 2];
                entries(*scope, group, written, begun_at..until, 0)?;
            }
            let ahead = nodes.iter().map(|node| node.clock.wall_ahead_ns);
            let mut ahead: Vec<i64> = ahead.collect();
            ahead.sort_unstable();
            let median = ahead[ahead.len() / 2];
            let alike = |one: &&i64| one.abs_diff(median) < ALIKE_NS;
            let members = world.members_of(*scope).unwrap_or_default();
            let members = nodes.iter().filter(|node| members.contains(&node.id));
            let agreeing = members
                .map(|node| &node.clock.wall_ahead_ns)
                .filter(alike)
                .count();
            if agreeing + ahead.iter().filter(alike).count() > ahead.len() {
                let settled_at = world.rosters.done_at.max(world.actions.repaired_at);
                let from = from.max(settled_at + SECOND).max(begun_at);
                entries(*scope, group, written, from..u64::MAX, median)?;
            }
        }
        Ok(())
    })
}

/// Checks the times of the entries that were applied in the period `during`.
///
/// The majority's clocks are `ahead_ns` ahead of the true time. `written` lists, for each instant, the
/// highest time in any entry of the cluster so far.
fn entries(
    scope: Scope,
    group: &BTreeMap<u64, Applied>,
    written: &[(u64, u64)],
    during: Range<u64>,
    ahead_ns: i64,
) -> Result<(), Broken> {
    let mut newest = 0;
    for (index, applied) in group {
        let right = (clock::WALL_START_NS + applied.seen_at).saturating_add_signed(ahead_ns);
        let is_wrong = applied.time > right + AHEAD_NS || applied.time + BEHIND_NS < right;
        let before = written.partition_point(|(seen_at, _)| *seen_at < applied.seen_at);
        let elsewhere = written[..before].last().map_or(0, |(_, time)| *time);
        // A group may adopt the time of another group that is ahead. It may exceed that time by at
        // most the duration of the run so far.
        let is_followed = elsewhere > right && applied.time <= elsewhere + applied.seen_at;
        let is_wrong = is_wrong && !(is_followed && applied.time > right);
        // Entries that the group generates itself have the time 0.
        if is_wrong && during.contains(&applied.seen_at) && applied.time > 0 && newest <= right {
            return Err(Broken::WrongTime {
                scope,
                index: *index,
                time: applied.time,
                right,
            });
        }
        newest = newest.max(applied.time);
    }
    Ok(())
}
