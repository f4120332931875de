//! Lists the current problems (*troubles*) of a core, each with the time at which it began and its
//! remedy.

use machine::ids::Time;
use net::transport::OwnAddress;
use raft::config::Damage;
use raft::effects::Role;

use crate::group::replica::Replica;
use crate::limits;
use crate::metrics::condition::SpaceLeft;
use crate::metrics::incident::Incident;
use crate::metrics::kinds;
use crate::metrics::notice::{Notice, Severity};
use crate::metrics::trouble::Trouble;
use crate::peers::cluster_time::ClusterTime;
use crate::peers::encryption::{DISK, OBJECTS};
use crate::shard::status::{ShardView, condition};

const FREE_SPACE: &str = "free disk space, or raise the log's limit: quorate start --log-max";
const STORE_REMEDY: &str =
    "read the store's last error; check its address, credentials, their rights, and free space";
const LOOK_AT_DISK: &str =
    "look for the device in the kernel's log (dmesg), and for other programs that use it";
const SET_CLOCK: &str = "set the machine's clock: check the time server with timedatectl, and the offset with chronyc tracking";
const AWAIT_CLOCKS: &str = "check the nodes' clocks with timedatectl, and set them if they are behind. If they are right, wait: \
    timestamps never go back, so the ledger's time runs a tenth slower until the clocks have caught up";
const LARGER_LIMITS: &str = "raise the limit while the cluster runs: quorate cluster limits --accounts-max, --transfers-max or --pendings-max";
const KEEP_PEERS: &str = "start all nodes of the cluster: they restore what is missing. If they all run and the group still has no leader, \
    `quorate status` names the node to start with --accept-loss";
const CHOOSE_TIMELINE: &str = "to keep the group's timeline, stop this node, move its folder aside, and replace its disk. To keep this replica's timeline, \
    do that with the other nodes, and start this one with --accept-loss";
const FIND_STALL: &str = "look for hanging or full disks, and for nodes that lag or are damaged; if there are none, restart this node";
/// The time that a new leader gets to apply or repeat a split, before the missing split is
/// reported.
const REPEAT_SPLIT_NS: u64 = 2_000_000_000;
const REPEAT_SPLIT: &str = "the nodes repeat it when all groups have leaders and all other regions answer. \
    If that does not happen, a node's log says why the split cannot be repeated; restore the backup";
const CONTINUE_CHILD: &str = "start the new group's nodes, or accept its loss if it has halted. \
    If no node has the new group's data any more, restart the nodes one after the other";
const STOP_DUPLICATE: &str = "stop the process that is not meant to run. To try out copies, give each of them the addresses of all copies with --nodes";
const NAME_ADDRESS: &str = "if the node has moved, give it and the other nodes its new address: quorate start --nodes ID=HOST:PORT. \
    To try out copies, give each of them the addresses of all copies";
const MAKE_ROOM_ASIDE: &str = "free disk space, or make set-aside in the data folder a link to a folder on another disk; the node tries again";
const GIVE_KEYS: &str = "restart this node with the --keys or --cold-keys of its peers; between the restarts of several nodes, wait for `quorate status --until replicated`";
const SHARE_KEYS: &str = "give all nodes the same key file or key service. If their files have different keys, \
    put all of these keys into one file, and copy it to every node";

/// Returns the troubles of the core and of these replicas, as many as fit on a page, and their
/// total number.
pub(crate) fn troubles(
    shard: &ShardView<'_>,
    replicas: &[Replica],
    now: Time,
    wall: u64,
) -> (Vec<Trouble>, u64) {
    let since = |at: Time| Some(wall.saturating_sub(now.since(at)));
    let of = |what, notice: &Notice, since_ns, what_to_do| Trouble {
        is_failure: notice.severity() >= Severity::Error,
        since_ns,
        ..Trouble::warning(what, notice.to_string(), what_to_do)
    };
    let condition = &shard.metrics.condition;
    let mut found = Vec::new();
    let room_since = since(condition.room_since);
    match condition.room {
        SpaceLeft::Enough => {}
        SpaceLeft::Full => found.push(of(
            kinds::LOG_FULL,
            &Notice::LogFull,
            room_since,
            FREE_SPACE,
        )),
        SpaceLeft::HeldUp => {
            let notice = Notice::StoreHoldsUp;
            found.push(of(kinds::LOG_FULL, &notice, room_since, STORE_REMEDY));
        }
    }
    if let Some(at) = condition.stalls_since {
        let notice = Notice::DiskStalls(now.since(at));
        found.push(of(kinds::DISK_SLOW, &notice, since(at), LOOK_AT_DISK));
    }
    if let Some((at, by)) = shard.cluster.time.away() {
        let notice = Notice::ClockWrong(by);
        found.push(of(kinds::CLOCK_WRONG, &notice, since(at), SET_CLOCK));
    }
    found.extend(of_lead(&shard.cluster.time, &since));
    found.extend(of_store(shard, &since));
    shard.add_file_troubles(&mut found, replicas, &since);
    shard.add_safety_troubles(&mut found, replicas, now, &since);
    found.extend(of_repairs(shard, &since));
    found.extend(of_encryption(shard));
    found.extend(
        shard
            .sites
            .residency_troubles(shard.setup, shard.groups, shard.cluster, now),
    );
    let mut count = found.len() as u64;
    for replica in replicas.iter().filter(|one| !one.is_absent()) {
        let own = of_replica(replica, now, &since).into_iter().flatten();
        let own = own.map(|(what, notice, since_ns, fix)| of(what, &notice, since_ns, fix));
        for trouble in own.chain(of_progress(shard, replica, now, &since)) {
            count += 1;
            if found.len() < limits::TROUBLES_MAX {
                found.push(Trouble {
                    group: Some(replica.group.0),
                    is_failure: trouble.is_failure || trouble.what == kinds::TABLE_FULL,
                    ..trouble
                });
            }
        }
    }
    (found, count)
}

fn failure(
    what: &'static str,
    text: String,
    since_ns: Option<u64>,
    what_to_do: &'static str,
) -> Trouble {
    Trouble {
        since_ns,
        ..Trouble::failure(what, text, what_to_do)
    }
}

/// Reports that the object store fails, or is not this cluster's.
fn of_store(shard: &ShardView<'_>, since: &impl Fn(Time) -> Option<u64>) -> Option<Trouble> {
    let offloading = &shard.archived_log.offloading;
    let (store, fault) = (offloading.store()?, offloading.standing.fault.clone());
    // The store may refuse one group while it accepts the files of others.
    let refusal = store.refusal();
    let refused_since = (refusal.as_ref()).map(|it| it.0.saturating_mul(1_000_000_000));
    let since_ns = refused_since.or(shard
        .metrics
        .condition
        .store
        .failing_since()
        .and_then(since));
    (since_ns.is_some() || fault.is_some()).then_some(())?;
    let text = match fault.or_else(|| Some(refusal.or_else(|| store.trouble())?.1)) {
        Some(error) => format!("{}: {error}", Notice::StoreFails),
        None => Notice::StoreFails.to_string(),
    };
    Some(failure(kinds::STORE_FAILS, text, since_ns, STORE_REMEDY))
}

/// Returns the troubles about the differences between this node's encryption and its peers'.
fn of_encryption(shard: &ShardView<'_>) -> impl Iterator<Item = Trouble> {
    let known = &shard.cluster.encryption;
    let lacking = known.stricter_peer(DISK | OBJECTS).map(|peer| {
        let mut text = Incident::NotEncrypted { peer }.to_string();
        if known.withholds_uploads() && shard.archived_log.offloading.has_store() {
            text += "; it uploads nothing, so its groups refuse writes once its log is full";
        }
        Trouble::failure(kinds::KEYS_MISSING, text, GIVE_KEYS)
    });
    let differing = known.differing.first().map(|&peer| {
        let text = Incident::KeysDiffer { peer }.to_string();
        Trouble::warning(kinds::KEYS_DIFFER, text, SHARE_KEYS)
    });
    lacking.into_iter().chain(differing)
}

/// Reports that the groups' latest timestamp is ahead of the nodes' wall clocks.
fn of_lead(time: &ClusterTime, since: &impl Fn(Time) -> Option<u64>) -> Option<Trouble> {
    let since_ns = since(time.leads_since?);
    let text = format!(
        "the ledger's time is {} s ahead of the clocks: new transfers get timestamps in the future",
        time.lead / 1_000_000_000
    );
    Some(Trouble {
        is_failure: false,
        ..failure(kinds::LEDGER_AHEAD, text, since_ns, AWAIT_CLOCKS)
    })
}

/// Lists the troubles that follow from an operator's repairs, such as duplicate processes, copied
/// folders and accepted losses.
fn of_repairs(shard: &ShardView<'_>, since: &impl Fn(Time) -> Option<u64>) -> Vec<Trouble> {
    let (admission, own) = (&shard.disk_loss.admission, shard.setup.node);
    let own_address = shard.transport.own_address();
    let mut found = Vec::new();
    if admission.was_refused.is_some() || own_address == OwnAddress::Taken {
        let text = format!("this process is refused, because another one runs as node {own}");
        let since_ns = admission.was_refused.and_then(|one| since(one.first_at));
        found.push(failure(kinds::NODE_TWICE, text, since_ns, STOP_DUPLICATE));
    } else if own_address == OwnAddress::Unverified {
        let text = format!(
            "the data folder is a copy, and the address of node {own} does not lead to this process"
        );
        let since_ns = since(shard.metrics.condition.opened_at);
        found.push(failure(kinds::COPY_ELSEWHERE, text, since_ns, NAME_ADDRESS));
    }
    for (node, refusals) in &admission.refused {
        let from = refusals
            .from
            .map(|from| format!(" at {}", from.to_canonical()));
        let from = from.unwrap_or_default();
        let text = format!("a second process{from} runs as node {node}, and is refused");
        found.push(Trouble {
            is_failure: false,
            ..failure(
                kinds::NODE_TWICE,
                text,
                since(refusals.first_at),
                STOP_DUPLICATE,
            )
        });
    }
    if let Some((_, reason)) = &shard.disk_loss.comparisons.failure {
        let text = format!(
            "an accepted loss or a rebuild waits, because the data that it discards cannot be set aside: {reason}"
        );
        found.push(failure(kinds::LOSS_WAITS, text, None, MAKE_ROOM_ASIDE));
    }
    found
}

/// For a replica that has lost a split's log entry, returns a description of what it waits for, and the advice for the
/// operator.
fn lost_split(replica: &Replica) -> Option<(String, &'static str)> {
    if let Some(child) = replica.halted_child() {
        let what = format!("group {child}, which was split off it, has a leader");
        return Some((what, CONTINUE_CHILD));
    }
    let what = "the group repeats a split that it has lost";
    (replica.lacks_split()).then(|| (what.to_owned(), REPEAT_SPLIT))
}

/// Returns the reason why a replica makes no progress, unless the reason is damage or a missing leader.
fn of_progress(
    shard: &ShardView<'_>,
    replica: &Replica,
    now: Time,
    since: &impl Fn(Time) -> Option<u64>,
) -> Option<Trouble> {
    let (group, commit) = (replica.group, replica.raft.commit());
    // A group that has lost a split refuses writes at once, so it never counts as stalled and needs this report.
    let is_settled = now.since(replica.led_since) >= REPEAT_SPLIT_NS;
    if replica.raft.role() == Role::Leader
        && is_settled
        && let Some((what, fix)) = lost_split(replica)
    {
        let text = format!("group {group}: writes wait until {what}");
        let since_ns = since(replica.led_since);
        return Some(failure(kinds::WRITES_STALL, text, since_ns, fix));
    }
    let stalled_at = condition::stalled_since(shard.setup, replica, now)?;
    let slot = *shard.groups.slots.get(&group)?;
    if let Some(at) = shard.disk_loss.comparisons.diverged_at(slot) {
        let text = Incident::Diverged { group, commit }.to_string();
        return Some(failure(
            kinds::REPLICA_DIVERGED,
            text,
            since(at),
            CHOOSE_TIMELINE,
        ));
    }
    // A full log also stalls writes, but is reported as a separate trouble.
    let has_room = shard.metrics.condition.room == SpaceLeft::Enough;
    (replica.raft.role() == Role::Leader && has_room).then(|| {
        let text = format!("group {group}: this node leads, but writes do not succeed");
        failure(kinds::WRITES_STALL, text, since(stalled_at), FIND_STALL)
    })
}

type OfReplica = (&'static str, Notice, Option<u64>, &'static str);

fn of_replica(
    replica: &Replica,
    now: Time,
    since: &impl Fn(Time) -> Option<u64>,
) -> [Option<OfReplica>; 2] {
    let (group, lost) = (replica.group, replica.raft.damage());
    let damaged = (lost != Damage::None).then(|| {
        let notice = Notice::of_damage(replica);
        (
            kinds::REPLICA_DAMAGED,
            notice,
            since(replica.damaged_since),
            KEEP_PEERS,
        )
    });
    let refusing = replica.filling.refuses_since(now);
    let refusing =
        refusing.and_then(|at| Some((replica.machine.hooks().health.fullest_table()?, at)));
    let crowded = refusing.or(replica.crowded).map(|(table, at)| {
        let notice = Notice::TableFills { group, table };
        let is_full = refusing.is_some() || notice.severity() >= Severity::Error;
        let what = if is_full {
            kinds::TABLE_FULL
        } else {
            kinds::TABLE_FILLS
        };
        (what, notice, since(at), LARGER_LIMITS)
    });
    [damaged, crowded]
}
