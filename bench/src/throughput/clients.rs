//! Loads a cluster as applications do: through the ledger client, TigerBeetle's protocol or HTTP.
//!
//! ```text
//! mix           the accounts and the requests of the workloads
//! calls         the calls of the load, in each protocol
//! sender        one request of a session, and the reads that go with it
//! verification  opens the accounts before the load, and audits everything after it
//! ```
//!
//! - Every session is a thread with one request in flight. In an open loop, whichever session is free
//!   takes the next scheduled request, and its latency counts from the scheduled time.
//! - A run has its own accounts, in ledgers that only the benchmark uses. So the cluster may be in use,
//!   and several machines may load it at once.
//! - Every transfer must be created, unless it is meant to overdraw. Any other status ends the run with an error.

mod calls;
pub(crate) mod mix;
mod sender;
mod verification;

use std::net::SocketAddr;

use engine::addresses::place::Place;
use engine::client::discovery::Discovery;
use engine::clock::SystemClock;
use engine::{GroupId, LedgerClient};
use ledger::id_check::UniqueIds;
use ledger::instruction::operation::GET_UNIQUE_IDS;
use ledger::status::CreateTransferStatus;
use ledger::transfer::Transfer;
use net::tigerbeetle::client::{self, Client};

use self::calls::{Attaching, Calls, HttpSession};
use self::mix::{Mix, Stream};
use self::sender::Sender;
use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::basics::host;
use crate::basics::options::{BATCH_MAX, Options, in_range};
use crate::basics::progress::Progress;
use crate::basics::schedule::Schedule;
use crate::driver::Driver;
use crate::driver::session::{Session, failed};
use crate::generator::ruled;
use crate::generator::setup::{Observers, Sight, Watch, await_memory, wait_for_leaders};
use crate::generator::supervisor::{Supervisor, Worker};
use crate::measurement::across::Atomicity;
use crate::nodes::target::{Node, Target};
use crate::testbed::free_addresses;
use crate::throughput::assemble::Measured;

/// The first ledger of a run, unless the user names another.
pub const FIRST_LEDGER: u32 = 900_000;
/// The largest number of sessions that a run may use. It is half of a cluster's limit.
const SESSIONS_MAX: u32 = 128;

/// A cluster that is running already.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Existing {
    /// A cluster that is reached through the ledger client.
    Nodes(Discovery),
    /// A cluster that is reached through TigerBeetle's protocol: its number, and its gateways or
    /// TigerBeetle replicas in the cluster's order.
    Gateways(u64, Vec<Place>),
}

impl Existing {
    /// Returns whether an operator has turned off the check that numeric ids are unique across groups.
    ///
    /// TigerBeetle's protocol cannot read that setting, so gateways are probed with an invalid transfer
    /// that is sent to two ledgers. Neither attempt books anything. If the check is on, the second
    /// attempt gets a different status, because the first has used up the id.
    fn exempts_numeric_ids(&self, session: &Session, mix: &Mix) -> bool {
        let Self::Nodes(discovery) = self else {
            let unused = u128::from(mix.run) << 64 | u128::from(u64::MAX >> 1);
            let lacks_account = |ledger: u32| {
                let transfer = Transfer::new(unused, ledger, 1).between(unused, unused - 1);
                let status = Some(CreateTransferStatus::DebitAccountNotFound);
                (session.submit(&[transfer])).is_ok_and(|all| all[0].transfer_status() == status)
            };
            return lacks_account(mix.ledgers.start) && lacks_account(mix.ledgers.start + 1);
        };
        let mut client = engine::Client::discovered(discovery.clone(), SystemClock.wall().into());
        let setting = client.request(GroupId(0), GET_UNIQUE_IDS, Vec::new());
        setting.is_ok_and(|setting| UniqueIds::decode(&setting) == Some(UniqueIds::Names))
            && client.group_count().is_ok_and(|groups| groups > 1)
    }

    /// Opens the sessions. Gateways do not report the numbers of cores and groups, so both numbers are
    /// 0 in the returned `Target` if gateways are used.
    fn connect(&self, options: &Options) -> Result<(Target, Vec<Session>), BenchError> {
        let node = |id, base| Node {
            id,
            base,
            pid: None,
        };
        match self {
            Self::Nodes(discovery) => {
                let layout = discovery.layout();
                let nodes = layout.nodes.iter().map(|one| node(one.id, one.address));
                let target = Target {
                    cluster: layout.cluster,
                    nodes: nodes.collect(),
                    cores: layout.cores.into(),
                    groups: layout.groups as u32,
                };
                let sessions = native(options, || LedgerClient::discovered(discovery.clone()))?;
                Ok((target, sessions))
            }
            Self::Gateways(cluster, gateways) => {
                let resolve = |gateway: &Place| {
                    let first = gateway.resolve().ok().and_then(|all| all.first().copied());
                    first.ok_or_else(|| failed(format!("the host of {gateway} is unknown")))
                };
                let addresses: Vec<SocketAddr> =
                    gateways.iter().map(resolve).collect::<Result<_, _>>()?;
                let nodes = (1..).zip(&addresses).map(|(id, base)| node(id, *base));
                let target = Target {
                    cluster: *cluster,
                    nodes: nodes.collect(),
                    cores: 0,
                    groups: 0,
                };
                Ok((target, at_gateways(*cluster, &addresses, options)?))
            }
        }
    }
}

/// The settings of a load that goes through a client library, as an application's does. The default
/// is plain transfers through the ledger client, on a temporary cluster.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct ClientLoad {
    /// True for the workload `bank`, which mixes several kinds of payments with reads. False for
    /// plain transfers.
    pub is_bank: bool,
    /// True to give plain transfers random ids. The workload `bank` always has random ids.
    pub has_random_ids: bool,
    /// True to use TigerBeetle's protocol.
    pub uses_gateways: bool,
    /// True to send the load to the HTTP API of a temporary cluster without TLS. The ledger client still
    /// opens the accounts and verifies the result.
    pub uses_http: bool,
    /// The percentage of the `bank` workload's requests that contain one payment which the ledger will refuse.
    pub refusing: u8,
    /// The timeout of the `bank` workload's pending transfers (holds), or zero for no timeout. The HTTP
    /// load sends no timeout.
    pub hold_timeout: std::time::Duration,
    /// The bytes attached to each transfer. Only the ledger client supports attachments.
    pub attachment_bytes: u16,
    /// The cluster to load instead of a temporary one. Its accounts and transfers stay there for ever.
    pub existing: Option<Existing>,
    /// The first of the consecutive ledgers to use. `None` selects [`FIRST_LEDGER`].
    pub first_ledger: Option<u32>,
    /// The wall-clock time before which the load does not begin, in nanoseconds since the Unix epoch.
    pub not_before_unix_ns: u64,
}

impl ClientLoad {
    /// Returns the workload's name and the protocol's name.
    pub(crate) const fn names(&self) -> (&'static str, &'static str) {
        (
            if self.is_bank { "bank" } else { "plain" },
            if self.uses_gateways {
                "tigerbeetle"
            } else if self.uses_http {
                "http"
            } else {
                "native"
            },
        )
    }

    /// Checks the options, and adjusts the batch size, the window and the account limit to this
    /// load.
    pub(crate) fn fit(&self, options: &Options) -> Result<Options, BenchError> {
        in_range(
            "--clients",
            options.clients,
            1,
            SESSIONS_MAX,
            "1 to 128 with this workload",
        )?;
        let events_per_transfer =
            1 + u32::from(self.attachment_bytes).div_ceil(ledger::pieces::PIECE_BYTES as u32);
        Ok(Options {
            // A request of the workload `bank` exceeds the batch size by one if it ends with a pair of
            // linked transfers.
            batch: options
                .batch
                .min(BATCH_MAX / events_per_transfer - u32::from(self.is_bank)),
            window: 1,
            accounts_max: options
                .accounts_max
                .or(Some(2 * Mix::accounts_per_ledger(options))),
            ..options.clone()
        })
    }

    /// Returns an address for the gateway or the HTTP API of each replica of a temporary cluster, or none
    /// if the load needs neither.
    pub(crate) fn ports(&self, options: &Options) -> Result<Vec<SocketAddr>, BenchError> {
        match self.uses_gateways || self.uses_http {
            true => free_addresses(options.replicas as usize),
            false => Ok(Vec::new()),
        }
    }

    /// Returns the flag that makes a replica serve the load at `address`, which comes from `ports`.
    pub(crate) fn port_flag(&self, address: &SocketAddr) -> String {
        let flag = if self.uses_http {
            "http"
        } else {
            "tigerbeetle"
        };
        format!("--{flag}={address}")
    }
}

/// Makes one run on a temporary cluster that has just been started.
pub(crate) fn measure_own(
    load: &ClientLoad,
    supervisor: Supervisor,
    ports: &[SocketAddr],
    has_rules: bool,
    progress: &mut dyn Progress,
    watch: Watch,
) -> Result<Measured, BenchError> {
    let Supervisor {
        options,
        target,
        clock,
        ..
    } = supervisor;
    let mut observers = Observers::new(target);
    wait_for_leaders(&mut observers, clock, options.start_limit, progress, watch)?;
    await_memory(&target, progress, watch)?;
    let sessions = match target.client_tls()? {
        _ if load.uses_gateways => at_gateways(target.cluster, ports, options)?,
        None => native(options, || LedgerClient::new(target.layout()))?,
        Some(tls) => {
            let nodes = Vec::from_iter(target.nodes.iter().map(|node| node.base));
            let connect = || LedgerClient::connect_with_tls(target.cluster, &nodes, tls.clone());
            native(options, connect)?
        }
    };
    let mix = &mix_of(load, supervisor)?;
    if has_rules {
        let rules = ruled::many(&target, mix.ledgers.clone());
        ruled::put(target, &rules, clock, options.start_limit)?;
    }
    let http = if load.uses_http { ports } else { &[] };
    let measured = measure(
        mix,
        supervisor,
        &sessions,
        http,
        &mut observers,
        progress,
        watch,
    )?;
    Ok(Measured {
        is_secured: target.keys.is_some(),
        ..measured
    })
}

/// Makes one run on the existing cluster of `load`.
pub(crate) fn measure_existing(
    load: &ClientLoad,
    options: &Options,
    progress: &mut dyn Progress,
) -> Result<Measured, BenchError> {
    let existing = load.existing.as_ref().expect("the caller has checked it");
    let (target, sessions) = existing.connect(options)?;
    let is_secured = matches!(existing, Existing::Nodes(found) if found.caller().is_some());
    let (mut observers, clock) = (Observers::new(&target), Clock::start());
    // Neither a client's certificate nor TigerBeetle's protocol lets anybody read a server's counters.
    observers.sight = if is_secured || target.cores == 0 {
        Sight::None
    } else {
        Sight::Optional
    };
    let not_before = load.not_before_unix_ns.saturating_sub(clock.unix_ns(0));
    let supervisor = Supervisor {
        options,
        target: (&target).into(),
        disk: None,
        clock,
        not_before,
    };
    let mix = &mix_of(load, supervisor)?;
    let measured = measure(
        mix,
        supervisor,
        &sessions,
        &[],
        &mut observers,
        progress,
        &mut |_| Ok(()),
    )?;
    Ok(Measured {
        is_secured,
        is_existing: true,
        skips_id_check: existing.exempts_numeric_ids(&sessions[0], mix),
        ..measured
    })
}

/// Returns sessions that share one ledger client for each of `--threads`.
fn native(
    options: &Options,
    connect: impl Fn() -> Result<LedgerClient, engine::LedgerClientError>,
) -> Result<Vec<Session>, BenchError> {
    let clients =
        (0..options.threads_resolved(host::processors())).map(|_| connect().map_err(failed));
    let clients: Vec<_> = clients.collect::<Result<_, _>>()?;
    let session = |client: &LedgerClient| Session::Native(client.clone(), options.settle_limit);
    Ok(clients
        .iter()
        .cycle()
        .take(options.clients as usize)
        .map(session)
        .collect())
}

/// Registers `options.clients` sessions at these gateways.
fn at_gateways(
    cluster: u64,
    gateways: &[SocketAddr],
    options: &Options,
) -> Result<Vec<Session>, BenchError> {
    let register = |number: u32| {
        let id = u128::from(crate::generator::workload::mix(SystemClock.wall())) << 64
            | u128::from(std::process::id()) << 32
            | u128::from(number);
        let mut client = client::Options::new(cluster.into(), id, || SystemClock.now().0);
        client.timeout = options.settle_limit;
        Ok(Client::connect(gateways, client)?.into())
    };
    (0..options.clients).map(register).collect()
}

/// Returns the workload of a run that begins now.
fn mix_of(load: &ClientLoad, supervisor: Supervisor) -> Result<Mix, BenchError> {
    let groups = match supervisor.target.groups {
        0 => supervisor.options.groups,
        groups => groups,
    };
    // The exact time and the process id keep this run's ids unique. Runs on several machines have
    // the same seed, and may start within the same millisecond.
    let chance =
        crate::generator::workload::mix(SystemClock.now().0 ^ u64::from(std::process::id()) << 40);
    let run = supervisor.clock.started_unix_ms() << 16 | chance >> 48;
    Mix::new(load, supervisor.options, groups, run)
}

/// Opens the accounts, sends the load and verifies it. If `http` has addresses, the load goes to these HTTP APIs.
fn measure(
    mix: &Mix,
    supervisor: Supervisor,
    sessions: &[Session],
    http: &[SocketAddr],
    observers: &mut Observers,
    progress: &mut dyn Progress,
    watch: Watch,
) -> Result<Measured, BenchError> {
    let Supervisor {
        options,
        target,
        clock,
        ..
    } = supervisor;
    verification::open(&sessions[0], mix, progress)?;
    let (seed, batch) = (options.seed ^ mix.run, f64::from(options.batch));
    let schedule = |rate| Schedule::new(seed, 0, 1, options.arrival, rate / batch);
    let driver = &Driver::new(clock, options.rate.map(schedule));
    let mut sent = vec![Vec::new(); sessions.len()];
    let mut workers: Vec<Worker> = Vec::new();
    for (number, (session, sent)) in sessions.iter().zip(&mut sent).enumerate() {
        let calls: Box<dyn Calls> = match http.iter().cycle().nth(number) {
            Some(address) => Box::new(HttpSession::connect(*address, options.settle_limit)?),
            None if mix.attachment_bytes > 0 => {
                Box::new(Attaching::new(session, mix.attachment_bytes))
            }
            None => Box::new(session),
        };
        let sender = Sender {
            calls,
            stream: Stream::new(mix, number),
            sent,
            clock,
        };
        workers.push(Box::new(|signals, gate| {
            sender.run(
                driver.clone(),
                gate.pass()?,
                options.hlog.is_some(),
                signals,
            )
        }));
    }
    let mut loaded = supervisor.run(workers, observers, progress, watch)?;
    // All sessions share one schedule, so the gaps between one session's requests cannot be used to
    // test the arrival process.
    loaded.tally.gaps.clear();
    Ok(Measured {
        correctness: verification::verify(sessions, mix, &sent, clock, progress)?,
        loaded,
        chains: Atomicity::default(),
        clock,
        disk: supervisor.disk.cloned(),
        target: target.target.clone(),
        is_secured: false,
        is_existing: false,
        skips_id_check: false,
        uses_clients: true,
        run_id: mix.run,
        backup: None,
    })
}
