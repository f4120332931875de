//! Detects the troubles (lasting health problems) of one node. The engine reports some itself. This
//! module adds those that show only over time or outside the cores, such as a disk that is filling up.
//!
//! Every threshold is defined once, here or in the engine. The Prometheus alerts have no thresholds of their own, and
//! only read `quorate_troubles`.

use node::monitor::{STAGES, Stage, Trouble};

use crate::watch::{STUCK_NS, Watch};
use crate::words::{count, display_nanos, display_size, percent, ratio, thousands};
use crate::{SECOND, histogram, kinds};

/// The used fraction at which a disk, a log or a core's time counts as nearly exhausted.
pub(crate) const CROWDED: f64 = 0.9;
/// A disk counts as full when its free space is below both this size and 1 % of the disk.
const FULL_BYTES: u64 = 64 << 20;
/// The maximum number of nodes that the text of one trouble names.
const NAMED_MAX: usize = 5;

/// Returns the current troubles, each with the number of seconds that it must last before it is
/// shown.
pub(crate) fn find(watch: &Watch) -> Vec<(Trouble, u64)> {
    let silent = watch.reading.cores.iter().map(|core| core.silent_ns).max();
    let since_ns = silent.map(|silent| watch.wall.saturating_sub(silent));
    let stuck = watch.silent_core(STUCK_NS).map(|text| Trouble {
        since_ns,
        ..crate::summary::core_stuck(text)
    });
    let settings = watch.profile.not_taken.clone().map(|text| {
        let fix =
            "run `quorate config check`; then correct the file and reload, or restart the node";
        Trouble::warning(kinds::SETTINGS_NOT_TAKEN, text, fix)
    });
    // Nodes that start together need a moment to find each other.
    let delay = if watch.has_caught_up { 0 } else { 5 };
    // A core refreshes the reports of about 2,000 groups a second, so a group may still appear
    // leaderless for this many seconds after its election.
    let lag = watch.reading.groups.total / watch.reading.cores.len().max(1) as u64 / 2_000;
    let own = [
        (stuck, 0),
        (settings, 0),
        (watch.api_trouble.clone(), 0),
        (no_answer(watch), delay),
        (no_leader(watch), delay + lag + 3),
        (leaders_move(watch), 0),
        (disk(watch), 0),
        (files_fail(watch), 0),
        (mappings_fill(watch), 0),
        (descriptors_fill(watch), 0),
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

/// Reduces the engine's troubles to the most severe one of each kind, because cores and groups
/// usually fail for the same reason.
fn of_engine(troubles: &[Trouble]) -> Vec<Trouble> {
    let mut troubles: Vec<&Trouble> = troubles.iter().collect();
    troubles.sort_by_key(|trouble| (&trouble.what, !trouble.is_failure));
    let kinds = troubles.chunk_by(|one, other| one.what == other.what);
    let first = |kind: &[&Trouble]| {
        let mut first = kind[0].clone();
        if first.group.is_some() && kind.len() > 1 {
            first.text += &format!(
                "; the same applies to at least {}",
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
            |(node, peer)| match (peer.cores_up, watch.reading.address_of(*node)) {
                (0, Some(address)) => format!("node {node} ({address})"),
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
    let mut peers = watch.reading.peers.values();
    let fix = match peers.all(|peer| peer.is_up() || peer.cores_up > 0) {
        true => {
            "restart no node yet, because these run. Each core needs a port of its own, so check the firewalls at both ends, and run `quorate status`"
        }
        false => {
            "start Quorate there again: `systemctl restart quorate`. If it runs, check the network, and that the firewall lets through one port for each core"
        }
    };
    Some(Trouble::failure(kinds::NO_ANSWER, text, fix))
}

fn no_leader(watch: &Watch) -> Option<Trouble> {
    let groups = &watch.reading.groups;
    let text = format!(
        "requests wait in {} of {}",
        thousands(groups.leaderless),
        count(groups.total, "group")
    );
    let fix = "start the missing nodes: a group elects a leader by itself once most of its replicas run, undamaged";
    (groups.leaderless > 0).then(|| Trouble::failure(kinds::NO_LEADER, text, fix))
}

fn leaders_move(watch: &Watch) -> Option<Trouble> {
    let changes = watch
        .points
        .back()?
        .leader_changes
        .saturating_sub(watch.points.front()?.leader_changes);
    let text = format!(
        "leaders changed {} times within 15 minutes",
        thousands(changes)
    );
    let fix = "check the events for a node that keeps restarting, a slow disk, or an unstable network link";
    // The threshold allows for a rolling upgrade, which moves each leader a few times.
    (changes > 8 * watch.reading.groups.total)
        .then(|| Trouble::warning(kinds::LEADERS_MOVE, text, fix))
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
        true => Some(Trouble::failure(kinds::DISK_FULL, text, fix)),
        false => (disk.ratio() >= CROWDED || days.is_some())
            .then(|| Trouble::warning(kinds::DISK_FILLS, text, fix)),
    }
}

fn files_fail(watch: &Watch) -> Option<Trouble> {
    let text =
        "a snapshot or chapter could not be written; writes stop when the memory for new rows or the log is used up"
            .to_owned();
    let fix = "free disk space, and check the data folder's permissions and dmesg; the node retries by itself";
    watch
        .reading
        .files_fail
        .then(|| Trouble::failure(kinds::FILES_FAIL, text, fix))
}

fn mappings_fill(watch: &Watch) -> Option<Trouble> {
    let (files, most) = (watch.reading.mappings, watch.reading.mappings_max?);
    let text = format!(
        "{} files are mapped into memory, and the system allows {} mappings",
        thousands(files),
        thousands(most)
    );
    let fix = "run `sysctl -w vm.max_map_count=16777216`, and put that setting into /etc/sysctl.d";
    // Warn early, because allocations and threads also count against the limit of mappings.
    (files >= most / 4 * 3).then(|| Trouble::warning(kinds::MAPPINGS_FILL, text, fix))
}

fn descriptors_fill(watch: &Watch) -> Option<Trouble> {
    let (open, most) = watch.reading.descriptors?;
    let text = format!(
        "{} of at most {} files and connections are open; at the limit, the node accepts no clients and its log cannot grow",
        thousands(open),
        thousands(most)
    );
    let fix = "look for a client that leaks connections, or raise the limit (`LimitNOFILE=` under systemd) and restart";
    match ratio(open, most) {
        0.99.. => Some(Trouble::failure(kinds::DESCRIPTORS_FILL, text, fix)),
        CROWDED.. => Some(Trouble::warning(kinds::DESCRIPTORS_FILL, text, fix)),
        _ => None,
    }
}

fn log_fills(watch: &Watch) -> Option<Trouble> {
    let log = watch.reading.log;
    let text = format!(
        "a core's log uses {} of its limit of {}",
        display_size(log.used_bytes),
        display_size(log.size_bytes)
    );
    let fix = "lower `snapshot_after` and `log_keep` and reload, or raise `log_max` and restart";
    (log.ratio() >= CROWDED).then(|| Trouble::warning(kinds::LOG_FILLS, text, fix))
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
        kinds::CORE_BUSY,
        text,
        match watch.reading.has_ledger() {
            true => "send larger batches, or spread ledgers over more groups and cores",
            false => "send larger batches, or spread the data over more groups and cores",
        },
    ))
}

fn requests_slow(watch: &Watch) -> Option<Trouble> {
    let p99_of = |stage: Stage| histogram::quantile(&watch.recent[stage as usize], 0.99);
    let p99 = p99_of(Stage::Server)?;
    // The waiting time that a client reports is excluded, so that a client cannot raise an alarm by inflating it.
    let own = STAGES[Stage::Receive as usize..Stage::Server as usize].iter();
    let longest = own.filter_map(|stage| p99_of(*stage)).max();
    let after_arrival = p99.saturating_sub(p99_of(Stage::Arrive).unwrap_or(0));
    (after_arrival.max(longest.unwrap_or(0)) > SECOND).then_some(())?;
    let text = format!("p99 of the last minute is {}", display_nanos(p99));
    let fix = "find the slow stage in the console: persist means this node's disk, and replicate means the network or the followers' disks";
    Some(Trouble::warning(kinds::REQUESTS_SLOW, text, fix))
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
            kinds::REQUESTS_REFUSED,
            text,
            "let clients send fewer, larger requests at a time",
        )
    })
}
