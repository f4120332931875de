//! Prepares a cluster for the load: waits until every group has a leader, and creates the accounts.

use crate::basics::clock::{Clock, nanos};
use crate::basics::error::{BenchError, ProtocolFault};
use crate::basics::host;
use crate::basics::options::BATCH_MAX;
use crate::basics::progress::{Phase, Progress};
use crate::basics::ticker::Ticker;
use crate::basics::worker::check_cancelled;
use crate::generator::workload::{RECORD_SIZE, Workload};
use crate::nodes::access::Access;
use crate::nodes::control::{Control, RequestKind};
use crate::nodes::status;
use crate::nodes::target::Target;
use ledger::instruction::operation::CREATE_ACCOUNTS;
use ledger::status::{CreateAccountStatus, CreateResult};
use net::request::{Consistency, Status};
use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::time::Duration;
use zerocopy::FromBytes;

/// The interval at which the replicas are polled, in nanoseconds.
const POLL_NS: u64 = 20_000_000;
/// The name of the thread in a replica that prefaults memory. The thread exits when that work is done.
const MEMORY_THREAD: &str = "prefault";
/// The largest number of unreachable nodes and leaderless groups that an error lists.
const MISSING_MAX: usize = 8;

/// A callback that checks the processes of a run in the given phase. An error ends the run.
pub(crate) type Watch<'a> = &'a mut dyn FnMut(Phase) -> Result<(), BenchError>;

/// Determines whether a run fetches metrics from the servers, and what happens when a server does not answer.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Sight {
    /// The run fetches the metrics, and fails if a server does not answer.
    Needed,
    /// The run fetches the metrics, but skips a server from the first time that it fails to answer.
    Optional,
    /// The run fetches no metrics, because its protocol or its certificate does not allow that.
    None,
}

/// A cache of control connections, with at most one to each core of each node.
pub(crate) struct Observers<'a> {
    target: Access<'a>,
    connections: BTreeMap<(usize, u32), Control>,
    pub(crate) sight: Sight,
    /// The indexes of the nodes that have not answered, which are not queried again.
    pub(crate) silent: Vec<usize>,
}

impl<'a> Observers<'a> {
    /// Creates the cache without opening any connection.
    pub(crate) fn new(target: impl Into<Access<'a>>) -> Self {
        Self {
            target: target.into(),
            connections: BTreeMap::new(),
            sight: Sight::Needed,
            silent: Vec::new(),
        }
    }

    /// Returns the connection to a core of the node with this index, and opens it if necessary.
    pub(crate) fn connection(
        &mut self,
        node: usize,
        core: u32,
    ) -> Result<&mut Control, BenchError> {
        Ok(match self.connections.entry((node, core)) {
            Entry::Occupied(open) => open.into_mut(),
            Entry::Vacant(slot) => slot.insert(Control::connect(self.target, node, core)?),
        })
    }

    /// Returns the number of cores of the node with this index. Nodes may have different numbers of cores.
    pub(crate) fn cores(&mut self, node: usize) -> Result<u32, BenchError> {
        Ok(self.connection(node, 0)?.cores())
    }

    /// Calls `with_connection` with the connection to a core. After an error it drops the connection, so that
    /// the next call opens a new one.
    pub(crate) fn with_connection<T>(
        &mut self,
        node: usize,
        core: u32,
        with_connection: impl FnOnce(&mut Control) -> Result<T, BenchError>,
    ) -> Result<T, BenchError> {
        let answer = self.connection(node, core).and_then(with_connection);
        if answer.is_err() {
            self.connections.remove(&(node, core));
        }
        answer
    }

    /// Requests the status of each core of the node with this index.
    pub(crate) fn statuses(&mut self, node: usize) -> Result<Vec<status::Status>, BenchError> {
        (0..self.cores(node)?)
            .map(|core| self.with_connection(node, core, Control::status))
            .collect()
    }
}

/// Waits until every replica answers and every group has a leader. Returns the node index of each
/// group's leader.
pub(crate) fn wait_for_leaders(
    observers: &mut Observers,
    clock: Clock,
    limit: Duration,
    progress: &mut dyn Progress,
    watch: Watch,
) -> Result<Vec<usize>, BenchError> {
    let target = observers.target;
    progress.begin(Phase::Start, target.groups.into());
    let deadline = clock.now().saturating_add(nanos(limit));
    let ticker = Ticker::every(POLL_NS)?;
    loop {
        watch(Phase::Start)?;
        check_cancelled(progress, Phase::Start)?;
        let mut leaders: Vec<Option<usize>> = vec![None; target.groups as usize];
        let mut missing = Vec::new();
        for node in 0..target.nodes.len() {
            match observers.statuses(node) {
                Ok(statuses) => note_leaders(node, &statuses, &mut leaders),
                Err(error @ BenchError::Connection { .. }) => missing.push(error.to_string()),
                Err(error) => return Err(error),
            }
        }
        let leaderless = (0..).zip(&leaders).filter(|(_, leader)| leader.is_none());
        missing
            .extend(leaderless.map(|(group, _): (u32, _)| format!("group {group} has no leader")));
        progress.advance(leaders.iter().flatten().count() as u64, 0);
        if missing.is_empty() {
            return Ok(leaders.into_iter().flatten().collect());
        }
        if clock.now() > deadline {
            let more = missing.len().saturating_sub(MISSING_MAX);
            missing.truncate(MISSING_MAX);
            let more = if more > 0 {
                format!("; and {more} more")
            } else {
                String::new()
            };
            let missing = missing.join("; ") + &more;
            return Err(BenchError::Late {
                phase: Phase::Start,
                limit,
                missing,
            });
        }
        ticker.wait();
    }
}

fn note_leaders(node: usize, statuses: &[status::Status], leaders: &mut [Option<usize>]) {
    for (&group, status) in statuses.iter().flat_map(|status| &status.groups) {
        if status.leads
            && let Some(leader) = leaders.get_mut(group as usize)
        {
            *leader = Some(node);
        }
    }
}

/// Creates the accounts of every group, and updates `leaders` if a leader changes.
pub(crate) fn create_accounts(
    observers: &mut Observers,
    workload: &Workload,
    leaders: &mut [usize],
    clock: Clock,
    limit: Duration,
    progress: &mut dyn Progress,
    watch: Watch,
) -> Result<(), BenchError> {
    let per_group = workload.accounts();
    progress.begin(Phase::Accounts, u64::from(per_group) * leaders.len() as u64);
    let ticker = Ticker::every(POLL_NS)?;
    let mut done = 0;
    for (group, leader) in (0u32..).zip(leaders) {
        let mut from = 0;
        let mut deadline = clock.now().saturating_add(nanos(limit));
        while from < per_group {
            check_cancelled(progress, Phase::Accounts)?;
            let count = (per_group - from).min(BATCH_MAX);
            if try_accounts(observers, workload, group, leader, from, count)? {
                from += count;
                done += u64::from(count);
                progress.advance(done, 0);
                deadline = clock.now().saturating_add(nanos(limit));
                continue;
            }
            watch(Phase::Accounts)?;
            if clock.now() > deadline {
                let missing = format!("group {group} does not accept new accounts");
                return Err(BenchError::Late {
                    phase: Phase::Accounts,
                    limit,
                    missing,
                });
            }
            ticker.wait();
        }
    }
    Ok(())
}

/// Waits until the replicas have prefaulted their memory, so that this work is not measured.
pub(crate) fn await_memory(
    target: &Target,
    progress: &mut dyn Progress,
    watch: Watch,
) -> Result<(), BenchError> {
    let pids: Vec<u32> = target.nodes.iter().filter_map(|node| node.pid).collect();
    let ticker = Ticker::every(POLL_NS)?;
    while pids.iter().any(|&pid| host::has_thread(pid, MEMORY_THREAD)) {
        watch(Phase::Accounts)?;
        check_cancelled(progress, Phase::Accounts)?;
        ticker.wait();
    }
    Ok(())
}

/// Makes one attempt to create a batch of accounts, and returns whether it succeeded. Updates `leader`
/// if the next attempt should go to another node.
fn try_accounts(
    observers: &mut Observers,
    workload: &Workload,
    group: u32,
    leader: &mut usize,
    from: u32,
    count: u32,
) -> Result<bool, BenchError> {
    let target = observers.target;
    let request = RequestKind {
        group,
        operation: CREATE_ACCOUNTS,
        consistency: Consistency::Linearizable,
    };
    let result = observers.with_connection(*leader, target.core_of(group), |control| {
        let bulk = count as usize * RECORD_SIZE;
        let reply = control.request(request, bulk, |records| {
            workload.fill_accounts(group, from, records)
        })?;
        let is_done = reply.status == Status::Ok;
        let refused = if is_done {
            first_refused(control.records(), count)
        } else {
            Ok(None)
        };
        let refused = refused.map_err(|fault| control.fault(fault))?;
        Ok((reply, refused, control.node()))
    });
    let (reply, refused, node) = match result {
        Ok(answer) => answer,
        Err(BenchError::Connection { .. }) => {
            *leader = target.next_node(*leader);
            return Ok(false);
        }
        Err(error) => return Err(error),
    };
    match reply.status {
        Status::Ok => match refused {
            None => Ok(true),
            Some(status) => Err(BenchError::AccountRefused {
                node,
                group,
                status,
            }),
        },
        Status::NotLeader | Status::ShuttingDown => {
            *leader = target
                .position(reply.leader)
                .unwrap_or(target.next_node(*leader));
            Ok(false)
        }
        Status::Busy | Status::Unavailable => Ok(false),
        status => Err(BenchError::Refused {
            node,
            what: "accounts",
            status,
        }),
    }
}

/// Returns the status of the first account that was refused. An account that already existed does not
/// count as refused.
fn first_refused(results: &[u8], count: u32) -> Result<Option<u32>, ProtocolFault> {
    let wanted = count as usize * size_of::<CreateResult>();
    let whole = <[CreateResult]>::ref_from_bytes(results).ok();
    let results =
        whole
            .filter(|whole| whole.len() == count as usize)
            .ok_or(ProtocolFault::Length {
                found: results.len(),
                wanted,
            })?;
    let there = [
        CreateAccountStatus::Created.number(),
        CreateAccountStatus::Exists.number(),
    ];
    Ok(results
        .iter()
        .map(|result| result.status.get())
        .find(|status| !there.contains(status)))
}
