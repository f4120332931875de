//! `quorate start`: runs the node of a data folder until it is stopped.

pub(crate) mod operation;
mod options;
mod reload;
mod values;

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use clap::Args;
use engine::addresses::place::Place;
use engine::archive::{Compression, Retention};
use engine::config::size::ByteSize;
use engine::error::EngineError;
use engine::gateway::with_sessions;
use engine::losses::{Accepted, Losses};
use engine::region::peering_port::PeeringPort;
use engine::resolver::TransactionResolver;
use engine::security::Security;
use ledger::ledger::Ledger;
use serde::Serialize;

pub(crate) use self::options::driver;
use self::options::{accounts, addresses, ledger_limits, options, prefault, security, waiting_max};
use self::values::{compression, parse_accepted, parse_micros, stay};
use crate::answer::{Answer, SCHEMA_VERSION, to_json};
use crate::catalogue::environment;
use crate::choices::{Io, Output};
use crate::ending::Ending;
use crate::failure::Failure;
use crate::quantity::{parse_cluster, parse_positive_duration};
use crate::refusal;
use crate::verbs::format::{Node, parse_node};

const EXAMPLES: &str = "\
Examples:
  quorate start --data-dir /var/lib/quorate
  quorate start --data-dir /var/lib/quorate --cluster 7 --cpus 2,3
  quorate start --data-dir ./alone --io threads
  quorate start --data-dir ./alone --cold file:///var/lib/quorate/cold --log-keep 1GiB --snapshot-after 512MiB
  quorate start --data-dir ./alone --tigerbeetle 127.0.0.1:3000
  quorate start --data-dir /var/lib/quorate --tls /etc/quorate/node-1
  quorate start --data-dir /var/lib/quorate --map bank.toml --region-tls /etc/quorate/region-de
  quorate start --data-dir /var/lib/quorate --listen [::]:4000 --nodes 2=db2.example:4000,3=10.0.0.9:4000

The folder has the node's number and the addresses of all nodes; --nodes gives addresses that have
changed since. SIGTERM and SIGINT
end the node; nothing acknowledged is lost when it is killed.";

/// Flags of `quorate start`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The node's data folder, prepared by `quorate format`
    #[arg(long, alias = "data", value_name = "DIR", env = "QUORATE_DATA_DIR")]
    pub(crate) data_dir: PathBuf,

    /// What drives disk and sockets [default: glommio where io_uring works, else threads]
    #[arg(long, value_enum, env = "QUORATE_IO")]
    pub(crate) io: Option<Io>,

    /// Processors to pin the cores to, in order [default: from 0 on, where there is one for each;
    /// a node alone on its host begins with the one that its disk interrupts]
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub(crate) cpus: Option<Vec<usize>>,

    /// Connections that one core accepts; more are closed at once [default: the engine's]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=65_535))]
    pub(crate) connections_max: Option<u32>,

    /// Transfers per group to prefault memory for at startup; 0 disables it [default: in the background, a little ahead of the
    /// load]
    #[arg(long, value_name = "N")]
    pub(crate) reserve_transfers: Option<u64>,

    /// Memory for transfers that are not in a chapter on disk yet; when it is full, new transfers wait [default: 512MiB for
    /// each core, at most an eighth of the machine's]
    #[arg(long, value_name = "SIZE", env = "QUORATE_TRANSFER_MEMORY")]
    pub(crate) transfer_memory: Option<ByteSize>,

    /// Keep accounts in unnamed files below this folder, so that those not in use may leave memory [default: all of them in
    /// memory]
    #[arg(long, value_name = "DIR", env = "QUORATE_ACCOUNTS_DIR")]
    pub(crate) accounts_dir: Option<PathBuf>,

    /// Bytes of log that one core may take, as in 16GiB; with all of it in use writes are refused [default: 16GiB]
    #[arg(long, value_name = "SIZE")]
    pub(crate) log_max: Option<ByteSize>,

    /// Growth of a group's log after which a snapshot of the group is taken; 0 never truncates the log [default: 4GiB]
    #[arg(long, alias = "image-after", value_name = "SIZE")]
    pub(crate) snapshot_after: Option<ByteSize>,

    /// Bytes of log that one core keeps for replicas that lag [default: 8GiB]
    #[arg(long, value_name = "SIZE")]
    pub(crate) log_keep: Option<ByteSize>,

    /// Bytes per second that one core fetches from peers or reads for them; 0 is without bound [default: 128MiB]
    #[arg(long, value_name = "SIZE")]
    pub(crate) fetch_rate: Option<ByteSize>,

    /// Bytes per second that one core reads of its log again to find corruption; 0 turns that off [default: 4MiB]
    #[arg(long, value_name = "SIZE")]
    pub(crate) scrub_rate: Option<ByteSize>,

    /// Microseconds that a core busy-polls after requests and durable writes before it sleeps; it yields the processor to others
    /// meanwhile [default: 200]
    #[arg(long, value_name = "N", value_parser = parse_micros, env = "QUORATE_AWAKE_US")]
    pub(crate) awake_us: Option<u64>,

    /// How long a leader may be silent before another is elected; the same on all nodes. It grows by itself where nodes
    /// are far apart [default: 1s]
    #[arg(long, value_name = "TIME", value_parser = values::parse_election_timeout, env = "QUORATE_ELECTION_TIMEOUT")]
    pub(crate) election_timeout: Option<u64>,

    /// Archive entries that are truncated from the log, in sealed segments of at most so many bytes per core; the oldest are
    /// removed [default: off; with --cold 16GiB]
    #[arg(long, value_name = "SIZE")]
    pub(crate) keep_history: Option<ByteSize>,

    /// Upload sealed segments to this object store, file:///folder or s3://bucket/prefix?endpoint=URL&region=NAME; local copies
    /// are removed once the upload is verified and recorded in the groups' logs. Credentials come from the environment
    #[arg(long, value_name = "ADDRESS", env = "QUORATE_COLD")]
    pub(crate) cold: Option<String>,

    /// Encrypt what is stored under keys wrapped by the last key of this file
    #[arg(
        long,
        requires = "cold",
        value_name = "FILE",
        env = "QUORATE_COLD_KEYS"
    )]
    pub(crate) cold_keys: Option<PathBuf>,

    /// How sealed segments are compressed: none, lz4, zstd, or zstd:LEVEL
    #[arg(long, value_name = "CODEC", default_value = "zstd", value_parser = compression)]
    pub(crate) cold_compression: Compression,

    /// How long stored segments are kept: keep, expire:DAYS, or lock:DAYS (nobody can delete them earlier: a bucket with
    /// object lock enforces it, in compliance mode; elsewhere only Quorate does, and `cold verify` shows which). Other
    /// units work, too, as in expire:12h
    #[arg(long, requires = "cold", value_name = "CLASS", default_value = "keep", value_parser = stay)]
    pub(crate) cold_retention: Retention,

    /// Bytes of segments from the object store to cache in memory for readers of the history
    #[arg(long, requires = "cold", value_name = "SIZE", default_value = "256MiB")]
    pub(crate) cold_cache: ByteSize,

    /// How often a leader maintains its groups' segments in the object store: expired ones are removed, small ones merged,
    /// unreferenced objects deleted
    #[arg(long, requires = "cold", value_name = "TIME", default_value = "1h", value_parser = parse_positive_duration)]
    pub(crate) cold_chores_every: Duration,

    /// Age at which unreferenced objects are deleted; an upload must be finished within half of it
    #[arg(long, requires = "cold", value_name = "TIME", default_value = "24h", value_parser = parse_positive_duration)]
    pub(crate) cold_grace: Duration,

    /// Serve clients of TigerBeetle 0.17 here too: all nodes' addresses, in the order of the layout, are the
    /// client's list of replicas [default: off]
    #[arg(long, value_name = "HOST:PORT", env = "QUORATE_TIGERBEETLE")]
    pub(crate) tigerbeetle: Option<Place>,

    /// Allow --tigerbeetle to listen beyond the loopback, although its protocol has no authentication
    #[arg(long, requires = "tigerbeetle")]
    pub(crate) tigerbeetle_anywhere: bool,

    /// Address where core 0 listens, if it differs from the one that other nodes use; 0.0.0.0 or [::] for all addresses of
    /// the machine [default: the node's address in the layout]
    #[arg(long, value_name = "HOST:PORT", env = "QUORATE_LISTEN")]
    pub(crate) listen: Option<Place>,

    /// New addresses of nodes, if they differ from those given to `quorate format` [default: as in the data folder]
    #[arg(long, value_name = "ID=HOST:PORT", value_delimiter = ',', value_parser = parse_node, env = "QUORATE_NODES")]
    pub(crate) nodes: Vec<Node>,

    /// Use TLS with the certificates in this folder, which `quorate cert` makes; without it anybody who can connect can
    /// use the node
    #[arg(long, value_name = "DIR", env = "QUORATE_TLS")]
    pub(crate) tls: Option<PathBuf>,

    /// Encrypt log, files and stored objects, for good, with the keys of file:PATH or command:PROGRAM
    #[arg(
        long,
        value_name = "PROVIDER",
        env = "QUORATE_KEYS",
        hide_env_values = true
    )]
    pub(crate) keys: Option<String>,

    /// Also accept connections without TLS, while the nodes of a cluster get their certificates one by one
    #[arg(long, requires = "tls")]
    pub(crate) plain_too: bool,

    /// The map of regions, the same file on all nodes, for payments to ledgers of other regions
    #[arg(
        long,
        value_name = "FILE",
        requires = "region_tls",
        env = "QUORATE_MAP"
    )]
    pub(crate) map: Option<PathBuf>,

    /// Folder with the region's certificates for other regions, made by `quorate cert new --regions`
    #[arg(long, value_name = "DIR", requires = "map", env = "QUORATE_REGION_TLS")]
    pub(crate) region_tls: Option<PathBuf>,

    /// Listening address of the peering port, if it differs from the one in the map
    #[arg(
        long,
        value_name = "HOST:PORT",
        requires = "map",
        env = "QUORATE_PEERING"
    )]
    pub(crate) peering: Option<Place>,

    /// The network is trusted: start without --tls although the node had it before, and do not report open ports
    #[arg(long)]
    pub(crate) trust_network: bool,

    /// The disk is new, or was restored to an earlier state. A node notices this by itself; the flag saves the time for
    /// that
    #[arg(long)]
    pub(crate) lost_disk: bool,

    /// Let halted groups continue from the reachable node that has the most; later entries are given up, and kept in
    /// DIR/set-aside. `quorate status` names the groups and the node [without a value: all]
    #[arg(long, value_name = "GROUPS", value_parser = parse_accepted, num_args = 0..=1, default_missing_value = "all")]
    pub(crate) accept_loss: Option<Accepted>,

    /// The cluster that the folder must belong to [default: whichever it does]
    #[arg(long, value_name = "ID", value_parser = parse_cluster)]
    pub(crate) cluster: Option<u64>,

    #[command(flatten)]
    pub(crate) operation: operation::Operation,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    admin::events::set_format(arguments.operation.format());
    serve(arguments, output).map_err(|failure| arguments.operation.settings.blame(failure))
}

/// The only function of the subcommand that calls the engine.
fn serve(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let place = arguments.data_dir.display().to_string();
    let ending = Ending::listen(ended(output));
    let ending = ending.map_err(|error| {
        Failure::new(&environment::OPEN_FILES, error.to_string(), place.as_str())
    })?;
    let told = |error: EngineError| refusal::of_engine(&error, &place);
    let options = options(arguments)?;
    let security = security(arguments)?;
    let operated = reload::Operated::start(arguments, &options, security.tls().cloned())?;
    let accounts = accounts(arguments)?;
    let security = options::with_keys(arguments, security)?;
    let waiting_max = waiting_max(arguments);
    let prefault = prefault(arguments, waiting_max);
    let growth = options::growth(arguments);
    let machine = move |group, limits| {
        let ledger = Ledger::new(ledger_limits(limits, waiting_max));
        let mut ledger = ledger.expect("limits within what rows can be numbered");
        ledger.grow_to(growth);
        if let Some(source) = &accounts {
            ledger.draw_accounts_from(Arc::clone(source));
        }
        if let Some(prefault) = &prefault {
            ledger.draw_transfers_from(Arc::clone(prefault));
        }
        with_sessions(group, ledger)
    };
    // A loss is accepted only once, at the start: not for files that are lost while this process runs.
    let mut losses = Losses::default()
        .with_lost_disk(arguments.lost_disk)
        .accepting(arguments.accept_loss.clone().unwrap_or_default());
    loop {
        let (folder, addresses) = (&arguments.data_dir, addresses(arguments));
        let losses = std::mem::take(&mut losses);
        let known = (addresses, losses);
        let secured = security.clone();
        let (monitor, machine) = (Some(&operated.monitor()), machine.clone());
        let node =
            engine::Node::start_monitored(folder, &options, known, secured, monitor, machine);
        let node = node.map_err(told)?;
        ending.stops(node.stopper());
        log::info!("node {} is running, data folder {place}", node.id());
        if let Some(gateway) = node.gateway() {
            log::info!(
                "clients of TigerBeetle can connect to {}",
                gateway.address()
            );
        }
        let beside = beside(&node, &security).map_err(told)?;
        operated.admin.serves();
        let result = node.wait();
        drop(beside);
        let is_asked = ending.is_asked();
        match result {
            Err(error) if error.is_repaired_by_restart() && !is_asked => {
                log::error!(
                    "{error}. The node restarts; `quorate status` names the file, and its peers replace it"
                );
            }
            result => {
                result.map_err(told)?;
                return Ok(Answer::done(ended(output)));
            }
        }
    }
}

/// Starts the resolver of abandoned chains, and the peering port.
fn beside(
    node: &engine::Node,
    security: &Security,
) -> Result<(Option<TransactionResolver>, Option<PeeringPort>), EngineError> {
    let (layout, id, tls) = (node.layout(), node.id(), security.tls().cloned());
    let region = security.region();
    let port = region.map(|region| PeeringPort::open(region, layout, id, tls.clone()));
    let port = port.transpose()?;
    if let Some(port) = &port {
        log::info!("other regions are served on {}", port.address());
    }
    let resolver = TransactionResolver::start_in_region(layout, id, tls, region);
    let resolver = resolver.map_err(|source| EngineError::Start { core: 0, source })?;
    Ok((resolver, port))
}

/// What is said of a node that ended because it was asked to.
fn ended(output: Output) -> String {
    match output {
        Output::Text => String::new(),
        Output::Json => to_json(&Ended {
            schema_version: SCHEMA_VERSION,
            ended: "asked to",
        }),
    }
}

#[derive(Serialize)]
struct Ended {
    schema_version: u32,
    ended: &'static str,
}
