//! Checks the time that leaders write into entries: it must be that of most clocks in the cluster, even if the leader's
//! own is wrong.
//!
//! - Checked after the faults, when all nodes can reach each other; clocks stay as wrong as the faults left them.
//! - If only clocks go wrong, checked all the time until half of them were wrong.
//! - Where no majority of clocks agrees nothing is asked, nor of a cluster that was given a time to come before.
//! - Where nodes come and go, the members that agree must outnumber all nodes that do not, and the last change be over.

use std::collections::BTreeMap;
use std::ops::Range;

use crate::chronicle::Applied;
use crate::clock;
use crate::faults::Kind;
use crate::verdict::{Broken, Scope};
use crate::world::World;

const SECOND: u64 = 1_000_000_000;
/// Clocks that agree differ by less.
const ALIKE_NS: u64 = 100_000_000;
/// How far an entry may be ahead of the majority's clocks: their tolerance, and the time that requests need.
const AHEAD_NS: u64 = SECOND;
/// When every node of a new cluster has asked the others.
const BEGUN_NS: u64 = 3 * SECOND;
/// So far behind: requests may have waited.
const BEHIND_NS: u64 = 30 * SECOND;

/// Checks the entries that were applied after `from`, when all faults had ended, by the world's clock; if nothing but clocks went
/// wrong, also those up to the moment when half of the clocks had been wrong.
///
/// # Errors
/// The first entry with another time than most clocks showed.
pub(crate) fn judge(world: &World, from: u64) -> Result<(), Broken> {
    let mut faults = world.plan.asked.faults.iter();
    let only_clocks = faults.all(|kind| *kind == Kind::ClockStep);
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
            if only_clocks {
                let mut wrong: Vec<u64> = nodes.iter().map(|node| node.clock_wrong_at).collect();
                wrong.sort_unstable();
                let until = wrong[(wrong.len() - 1) / 2];
                entries(*scope, group, written, BEGUN_NS..until, 0)?;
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
                let from = from.max(settled_at + SECOND);
                entries(*scope, group, written, from..u64::MAX, median)?;
            }
        }
        Ok(())
    })
}

/// Checks entries by clocks that are ahead of the world's by so much. `written` has the cluster's latest time at each moment.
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
        // Groups follow one that is ahead, and go no further than it has come since.
        let is_followed = elsewhere > right && applied.time <= elsewhere + applied.seen_at;
        let is_wrong = is_wrong && !(is_followed && applied.time > right);
        // What the group made itself has no time.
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
