//! The current problems of a core: since when, and what to do.

use net::transport::Transport;
use raft::config::Damage;
use raft::ids::Time;
use raft::state_machine::StateMachine;
use wal::Device;

use crate::group::replica::Replica;
use crate::limits;
use crate::metrics::condition::SpaceLeft;
use crate::metrics::notice::{Notice, Severity};
use crate::metrics::report::Trouble;
use crate::shard::Shard;

const FREE_SPACE: &str = "free disk space, or raise the log's limit: quorate start --log-max";
const STORE_REMEDY: &str =
    "read the store's last error; check its address, credentials, their rights, and free space";
const LOOK_AT_DISK: &str =
    "look for the device in the kernel's log (dmesg), and for other programs that use it";
const SET_CLOCK: &str = "set the machine's clock: check the time server with timedatectl, and the offset with chronyc tracking";
const LARGER_LIMITS: &str = "raise the limit while the cluster runs: quorate limits --accounts-max, --transfers-max or --pendings-max";
const KEEP_PEERS: &str = "start all nodes of the cluster: they restore what is missing. If they all run and the group still has no leader, \
    no copy is left: `quorate start --accept-loss GROUP` on each of them goes on without it";

/// Those of the core and of these replicas, as many as fit a page, and how many there are.
pub(crate) fn troubles<D: Device, T: Transport, M: StateMachine>(
    shard: &Shard<D, T, M>,
    replicas: &[Replica<M>],
    now: Time,
    wall: u64,
) -> (Vec<Trouble>, u64) {
    let since = |at: Time| Some(wall.saturating_sub(now.since(at)));
    let of = |what, notice: &Notice, since_ns, what_to_do| Trouble {
        what,
        is_failure: notice.severity() >= Severity::Error,
        group: None,
        since_ns,
        text: notice.to_string(),
        what_to_do,
    };
    let condition = &shard.metrics.condition;
    let mut found = Vec::new();
    let room_since = since(condition.room_since);
    match condition.room {
        SpaceLeft::Enough => {}
        SpaceLeft::Full => found.push(of("log_full", &Notice::LogFull, room_since, FREE_SPACE)),
        SpaceLeft::HeldUp => {
            let notice = Notice::StoreHoldsUp;
            found.push(of("log_full", &notice, room_since, STORE_REMEDY));
        }
    }
    if let Some(at) = condition.stalls_since {
        let notice = Notice::DiskStalls(now.since(at));
        found.push(of("disk_slow", &notice, since(at), LOOK_AT_DISK));
    }
    if let Some((at, by)) = shard.cluster.time.away() {
        let notice = Notice::ClockWrong(by);
        found.push(of("clock_wrong", &notice, since(at), SET_CLOCK));
    }
    if let Some(at) = condition.store.fails_since {
        let mut fails = of("store_fails", &Notice::StoreFails, since(at), STORE_REMEDY);
        fails.is_failure = true;
        let last = shard
            .history
            .offloading
            .store()
            .and_then(|store| store.trouble());
        if let Some((_, error)) = last {
            fails.text = format!("{}: {error}", fails.text);
        }
        found.push(fails);
    }
    shard.add_file_troubles(&mut found, replicas, &since);
    let mut count = found.len() as u64;
    for replica in replicas {
        for (what, notice, since_ns, what_to_do) in
            of_replica(replica, now, &since).into_iter().flatten()
        {
            count += 1;
            if found.len() < limits::TROUBLES_MAX {
                let trouble = of(what, &notice, since_ns, what_to_do);
                let group = Some(replica.group.0);
                let is_failure = trouble.is_failure || what == TABLE_FULL;
                found.push(Trouble {
                    group,
                    is_failure,
                    ..trouble
                });
            }
        }
    }
    (found, count)
}

const TABLE_FULL: &str = "table_full";

type OfReplica = (&'static str, Notice, Option<u64>, &'static str);

fn of_replica<M: StateMachine>(
    replica: &Replica<M>,
    now: Time,
    since: &impl Fn(Time) -> Option<u64>,
) -> [Option<OfReplica>; 2] {
    let (group, lost) = (replica.group, replica.raft.damage());
    let damaged = (lost != Damage::None).then(|| {
        let notice = Notice::of_damage(replica);
        (
            "replica_damaged",
            notice,
            since(replica.damaged_since),
            KEEP_PEERS,
        )
    });
    let refusing = replica.filling.refuses_since(now);
    let refusing = refusing.and_then(|at| Some((replica.machine.fullest_table()?, at)));
    let crowded = refusing.or(replica.crowded).map(|(table, at)| {
        let notice = Notice::TableFills { group, table };
        let is_full = refusing.is_some() || notice.severity() >= Severity::Error;
        let what = if is_full { TABLE_FULL } else { "table_fills" };
        (what, notice, since(at), LARGER_LIMITS)
    });
    [damaged, crowded]
}
