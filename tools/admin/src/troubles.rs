//! Finds what is wrong: what the engine reports, and what shows only over time or beside the cores.
//!
//! Every threshold stands here or in the engine, once: alerts read `quorate_troubles`.

use engine::monitor::Stage;

use crate::summary::Trouble;
use crate::watch::{STUCK_NS, Watch};
use crate::words::{count, display_nanos, display_size, percent, ratio, thousands};
use crate::{SECOND, histogram};

/// From here on a disk, a log or a core's time is nearly used up.
pub(crate) const CROWDED: f64 = 0.9;
/// A disk with less space than this, and less than a hundredth, is full.
const FULL_BYTES: u64 = 64 << 20;
/// Nodes that one trouble names.
const NAMED_MAX: usize = 5;

/// Each trouble with the seconds that it must last before it is shown.
pub(crate) fn find(watch: &Watch) -> Vec<(Trouble, u64)> {
    let silent = watch.reading.cores.iter().map(|core| core.silent_ns).max();
    let since_ns = silent.map(|silent| watch.wall.saturating_sub(silent));
    let stuck = watch.silent_core(STUCK_NS).map(|text| Trouble {
        since_ns,
        ..Trouble::core_stuck(text)
    });
    let settings = watch.profile.not_taken.clone().map(|text| {
        let fix =
            "run `quorate config check`; then correct the file and reload, or restart the node";
        Trouble::warning("settings_not_taken", text, fix)
    });
    // Nodes that start together need a moment to find each other.
    let patience = if watch.has_caught_up { 0 } else { 5 };
    // A core renews some 2,000 groups a second, so an election that is over shows for so long.
    let lag = watch.reading.groups.total / watch.reading.cores.len().max(1) as u64 / 2_000;
    let own = [
        (stuck, 0),
        (settings, 0),
        (no_answer(watch), patience),
        (no_leader(watch), patience + lag + 3),
        (leaders_move(watch), 0),
        (disk(watch), 0),
        (files_fail(watch), 0),
        (mappings_fill(watch), 0),
        (log_fills(watch), 10),
        (core_busy(watch), 30),
        (requests_slow(watch), 30),
        (requests_refused(watch), 30),
    ];
    let own = own
        .into_iter()
        .filter_map(|(trouble, after)| Some((trouble?, after)));
    own.chain(
        of_engine(&watch.reading.troubles)
            .into_iter()
            .map(|trouble| (trouble, 0)),
    )
    .collect()
}

/// The worst of each kind: cores and groups share their fate.
fn of_engine(troubles: &[Trouble]) -> Vec<Trouble> {
    let mut troubles: Vec<&Trouble> = troubles.iter().collect();
    troubles.sort_by_key(|trouble| (&trouble.what, !trouble.is_failure));
    let kinds = troubles.chunk_by(|one, other| one.what == other.what);
    let first = |kind: &[&Trouble]| {
        let mut first = kind[0].clone();
        if first.group.is_some() && kind.len() > 1 {
            first.text += &format!(
                "; likewise at least {}",
                count(kind.len() as u64 - 1, "more group")
            );
        }
        first
    };
    kinds.map(first).collect()
}

fn no_answer(watch: &Watch) -> Option<Trouble> {
    let silent = watch.reading.peers.iter().filter(|(_, peer)| !peer.is_up());
    let mut names: Vec<String> = silent
        .map(
            |(node, peer)| match (peer.cores_up, watch.reading.place_of(*node)) {
                (0, Some(place)) => format!("node {node} ({place})"),
                (0, None) => format!("node {node}"),
                _ => format!("{} of node {node}", count(peer.cores_silent.into(), "core")),
            },
        )
        .collect();
    if names.len() > NAMED_MAX {
        let more = names.split_off(NAMED_MAX).len();
        names.push(format!("{more} more"));
    }
    let last = names.pop()?;
    let text = match names.is_empty() {
        true => format!("no answer from {last}"),
        false => format!("no answer from {} and {last}", names.join(", ")),
    };
    let fix = "start Quorate there again: `systemctl restart quorate`. If it runs, check the network and the firewall";
    Some(Trouble::failure("no_answer", text, fix))
}

fn no_leader(watch: &Watch) -> Option<Trouble> {
    let groups = &watch.reading.groups;
    let text = format!(
        "requests wait in {} of {}",
        thousands(groups.leaderless),
        count(groups.total, "group")
    );
    let fix = "start the missing nodes: a group elects a leader by itself once most of its replicas run, undamaged";
    (groups.leaderless > 0).then(|| Trouble::failure("no_leader", text, fix))
}

fn leaders_move(watch: &Watch) -> Option<Trouble> {
    let changes = watch
        .history
        .back()?
        .leader_changes
        .saturating_sub(watch.history.front()?.leader_changes);
    let text = format!(
        "leaders changed {} times within 15 minutes",
        thousands(changes)
    );
    let fix =
        "look in the events for a node that comes and goes, a slow disk, or a link that breaks";
    // A rolling upgrade moves each leader a few times.
    (changes > 8 * watch.reading.groups.total).then(|| Trouble::warning("leaders_move", text, fix))
}

fn disk(watch: &Watch) -> Option<Trouble> {
    let (disk, dir) = (watch.reading.disk, &watch.reading.identity.log_dir);
    let (free, size) = (
        display_size(disk.free_bytes()),
        display_size(disk.size_bytes),
    );
    let mut text = format!(
        "{free} of {size} are free on the disk of {}",
        dir.parent().unwrap_or(dir).display()
    );
    let days = watch.disk_days_left().filter(|days| *days < 30);
    text.extend(
        days.map(|days| format!("; at this rate it is full in {}", count(days + 1, "day"))),
    );
    let fix = "enlarge the disk, or delete other programs' files on it; never delete files of the data folder";
    match disk.free_bytes() < FULL_BYTES.min(disk.size_bytes / 100) {
        true => Some(Trouble::failure("disk_full", text, fix)),
        false => (disk.ratio() >= CROWDED || days.is_some())
            .then(|| Trouble::warning("disk_fills", text, fix)),
    }
}

fn files_fail(watch: &Watch) -> Option<Trouble> {
    let text =
        "the disk refused a file; writes stop when the memory for transfers or the log is used up"
            .to_owned();
    let fix = "free disk space, and check the data folder's rights and dmesg; the node tries again by itself";
    watch
        .reading
        .files_fail
        .then(|| Trouble::failure("files_fail", text, fix))
}

fn mappings_fill(watch: &Watch) -> Option<Trouble> {
    let (files, most) = (watch.reading.mappings, watch.reading.mappings_max?);
    let text = format!(
        "{} files are mapped into memory, and the system allows {} mappings",
        thousands(files),
        thousands(most)
    );
    let fix = "run `sysctl -w vm.max_map_count=16777216`, and put that setting into /etc/sysctl.d";
    // Allocations and threads need mappings, too.
    (files >= most / 4 * 3).then(|| Trouble::warning("mappings_fill", text, fix))
}

fn log_fills(watch: &Watch) -> Option<Trouble> {
    let log = watch.reading.log;
    let text = format!(
        "a core's log has {} of at most {}",
        display_size(log.used_bytes),
        display_size(log.size_bytes)
    );
    let fix = "lower `snapshot_after` and `log_keep` and reload, or raise `log_max` and restart";
    (log.ratio() >= CROWDED).then(|| Trouble::warning("log_fills", text, fix))
}

fn core_busy(watch: &Watch) -> Option<Trouble> {
    let (core, found) = watch
        .reading
        .cores
        .iter()
        .enumerate()
        .find(|(_, core)| core.busy_ratio >= CROWDED)?;
    let text = format!(
        "core {core} worked {} of the last minute",
        percent(found.busy_ratio)
    );
    Some(Trouble::warning(
        "core_busy",
        text,
        "send larger batches, or spread ledgers over more groups and cores",
    ))
}

fn requests_slow(watch: &Watch) -> Option<Trouble> {
    let p99 = histogram::quantile(&watch.recent[Stage::Server as usize], 0.99)
        .filter(|p99| *p99 > SECOND)?;
    let text = format!("p99 of the last minute is {}", display_nanos(p99));
    let fix = "see which stage is slow in the console: persist is this disk, replicate the network or the other disks";
    Some(Trouble::warning("requests_slow", text, fix))
}

fn requests_refused(watch: &Watch) -> Option<Trouble> {
    let (answered, busy) = watch.recent_requests;
    let share = ratio(busy, answered.saturating_add(busy));
    let text = format!(
        "{} of the last minute's requests found a queue full",
        percent(share)
    );
    (share > 0.01).then(|| {
        Trouble::warning(
            "requests_refused",
            text,
            "let clients send fewer, larger requests at a time",
        )
    })
}
