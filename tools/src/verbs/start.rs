//! `quorate start`: runs the node of a data folder until it is stopped.

pub(crate) mod http;
pub(crate) mod operation;
mod options;
mod protections;
mod reload;
mod values;

use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use api::Api;
use clap::{Arg, Args, Command};
use cold::location::Location;
use engine::addresses::place::Place;
use engine::archive::{Compression, Retention};
use engine::config::size::ByteSize;
use engine::losses::{Accepted, Losses};
use engine::security::Security;
use engine::{Layout, Options, Server, ServerBuilder};
use serde::Serialize;

pub(crate) use self::options::driver;
use self::options::{addresses, options, security};
use self::values::{compression, parse_accepted, parse_micros, stay};
use crate::answer::{Answer, SCHEMA_VERSION, to_json};
use crate::catalogue::cold::COLD_ADDRESS;
use crate::catalogue::environment;
use crate::choices::{Io, Output};
use crate::ending;
use crate::failure::Failure;
use crate::keys;
use crate::quantity::{parse_cluster, parse_positive_duration};
use crate::refusal;
use crate::verbs::format::{Node, parse_node};

const EXAMPLES: &str = "\
Examples:
  quorate start --data-dir /var/lib/quorate
  quorate start --data-dir /var/lib/quorate --cluster 7 --cpus 2,3
  quorate start --data-dir ./alone --io threads
  quorate start --data-dir ./alone --cold file:///var/lib/quorate/cold --log-keep 1GiB --snapshot-after 512MiB
  quorate start --data-dir ./alone --http 127.0.0.1:8400 --tigerbeetle 127.0.0.1:3000
  quorate start --data-dir /var/lib/quorate --tls /etc/quorate/node-1
  quorate start --data-dir /var/lib/quorate --map bank.toml --region-tls /etc/quorate/region-de
  quorate start --data-dir /var/lib/quorate --listen '[::]:4000' --nodes 2=db2.example:4000,3=10.0.0.9:4000

The data folder records the node's id and the addresses of all nodes. Use --nodes for addresses \
that have changed since it was formatted. SIGTERM or SIGINT stops the node. No acknowledged write \
is lost even if the node is killed.";

/// The flags that `quorate start -h` shows.
const USUAL_FLAGS: &str =
    "data-dir config io cpus listen tls keys cold http tigerbeetle admin lost-disk";

/// Flags of `quorate start`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The node's data folder, which `quorate format` has prepared
    #[arg(long, value_name = "DIR", env = "QUORATE_DATA_DIR")]
    pub(crate) data_dir: PathBuf,

    /// I/O driver for the disk and the network [default: glommio where io_uring works, otherwise
    /// threads]
    #[arg(long, value_enum, env = "QUORATE_IO")]
    pub(crate) io: Option<Io>,

    /// Number of cores of this node, each with its own port; a new number makes the start copy the
    /// logs [default: the number that the node had last]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    pub(crate) cores: Option<u16>,

    /// Processors to pin the cores to, in the order of the cores [default: counting from 0, if
    /// there is a processor for each core; a node that is alone on its host starts with the
    /// processor that handles its disk's interrupts]
    #[arg(long, value_name = "LIST", value_delimiter = ',')]
    pub(crate) cpus: Option<Vec<usize>>,

    /// Maximum number of client connections per core; further clients are refused [default: 4096]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u32).range(1..=65_535))]
    pub(crate) connections_max: Option<u32>,

    /// Number of transfers per group for which memory is prefaulted at startup; 0 disables
    /// prefaulting [default: prefault in the background, slightly ahead of the load]
    #[arg(long, value_name = "N")]
    pub(crate) reserve_transfers: Option<u64>,

    /// Memory for recent transfers that have not yet been written to a chapter file; when it is
    /// full, new transfers wait [default: 512MiB per core, but at most an eighth of the machine's
    /// memory]
    #[arg(long, value_name = "SIZE", env = "QUORATE_TRANSFER_MEMORY")]
    pub(crate) transfer_memory: Option<ByteSize>,

    /// Memory for caching old transfers and the index of random ids, which needs 13 bytes for each
    /// such id [default: a quarter of the machine's memory]
    #[arg(long, value_name = "SIZE")]
    pub(crate) history_cache: Option<ByteSize>,

    /// Keep the accounts in unnamed files in this folder, so that idle accounts can be paged out of
    /// memory [default: all accounts stay in memory]
    #[arg(long, value_name = "DIR", env = "QUORATE_ACCOUNTS_DIR")]
    pub(crate) accounts_dir: Option<PathBuf>,

    /// Maximum disk space for the log of one core; when the log is full, writes are refused
    /// [default: 16GiB]
    #[arg(long, value_name = "SIZE")]
    pub(crate) log_max: Option<ByteSize>,

    /// Take a snapshot of a group when its log has grown by this size, or earlier; with 0, the log
    /// is truncated only to erase an attachment [default: 4GiB]
    #[arg(long, value_name = "SIZE")]
    pub(crate) snapshot_after: Option<ByteSize>,

    /// Amount of log that one core keeps for lagging replicas; at most half of --log-max is used
    /// for this, and with --cold at least 32KiB for each group [default: 8GiB]
    #[arg(long, value_name = "SIZE")]
    pub(crate) log_keep: Option<ByteSize>,

    /// Rate limit, in bytes per second and core, for fetching snapshots from peers and sending
    /// snapshots to them; 0 means unlimited [default: 128MiB]
    #[arg(long, value_name = "SIZE")]
    pub(crate) fetch_rate: Option<ByteSize>,

    /// Rate, in bytes per second and core, at which the log is read again in the background to
    /// detect corruption; 0 disables this scrubbing [default: 4MiB]
    #[arg(long, value_name = "SIZE")]
    pub(crate) scrub_rate: Option<ByteSize>,

    /// Microseconds for which a core busy-polls after a request or a durable write before it
    /// sleeps; it yields the processor to other threads meanwhile [default: 200]
    #[arg(long, value_name = "N", value_parser = parse_micros, env = "QUORATE_AWAKE_US")]
    pub(crate) awake_us: Option<u64>,

    /// Time for which a leader may be silent before the other nodes start an election. Use the same
    /// value on all nodes. It grows automatically if the nodes are far apart [default: 1s]
    #[arg(long, value_name = "TIME", value_parser = values::parse_election_timeout, env = "QUORATE_ELECTION_TIMEOUT")]
    pub(crate) election_timeout: Option<u64>,

    /// Archive the entries that are truncated from the log in sealed segments, using up to this
    /// much disk space per core; beyond that, the oldest segments are removed [default: off, or
    /// 16GiB with --cold]
    #[arg(long, value_name = "SIZE")]
    pub(crate) log_archive_max: Option<ByteSize>,

    /// Upload sealed segments to this object store, given as file:///folder,
    /// s3://bucket/prefix?endpoint=URL&region=NAME, gs://bucket/prefix or
    /// az://account/container/prefix. A local copy is removed after its upload has
    /// been verified and recorded in the group's log. Credentials are read from the environment
    #[arg(long, value_name = "ADDRESS", env = "QUORATE_COLD")]
    pub(crate) cold: Option<String>,

    /// Encrypt the objects in the object store; the last key in this file wraps their data keys
    #[arg(
        long,
        requires = "cold",
        value_name = "FILE",
        env = "QUORATE_COLD_KEYS"
    )]
    pub(crate) cold_keys: Option<PathBuf>,

    /// Compression of sealed segments: none, lz4, zstd, or zstd:LEVEL
    #[arg(long, value_name = "CODEC", default_value = "zstd", value_parser = compression)]
    pub(crate) cold_compression: Compression,

    /// Retention of segments in the object store: keep (forever), expire:DAYS, or lock:DAYS, which
    /// also forbids deleting them earlier, and needs an S3 bucket with object lock. Other units work
    /// too, as in expire:12h
    #[arg(long, requires = "cold", value_name = "CLASS", default_value = "keep", value_parser = stay)]
    pub(crate) cold_retention: Retention,

    /// Interval at which the backup gets a new restore point while the ledger changes. A disaster loses
    /// about this much, plus the time of an upload [default: 2s, and 10s under a light load that goes
    /// on]
    #[arg(long, requires = "cold", value_name = "TIME", value_parser = cold_every)]
    pub(crate) cold_every: Option<Duration>,

    /// Disk space for old transfers that the object store has too; older ones are removed from the
    /// disk, and the store then has their only copy [default: all stay on the disk]
    #[arg(long, requires = "cold", value_name = "SIZE")]
    pub(crate) cold_disk: Option<ByteSize>,

    /// Object store that the cluster used before, or from which it was restored in place; old
    /// transfers are read from there until they have been copied to --cold
    #[arg(long, requires = "cold", value_name = "STORE")]
    pub(crate) cold_previous: Option<String>,

    /// Memory for caching segments from the object store, for clients that read the archived log
    #[arg(long, requires = "cold", value_name = "SIZE", default_value = "256MiB")]
    pub(crate) cold_cache: ByteSize,

    /// Interval at which a leader maintains its groups' segments in the object store: it removes
    /// expired segments, merges small ones, and deletes unreferenced objects
    #[arg(long, requires = "cold", value_name = "TIME", default_value = "1h", value_parser = parse_positive_duration)]
    pub(crate) cold_chores_every: Duration,

    /// Age at which unreferenced objects are deleted from the object store; an upload must finish
    /// within half of this time
    #[arg(long, requires = "cold", value_name = "TIME", default_value = "24h", value_parser = parse_positive_duration)]
    pub(crate) cold_grace: Duration,

    /// Also serve the HTTP/JSON API, at this address. Beyond the loopback, its clients need
    /// certificates (--tls) or tokens (--http-tokens) [default: off]
    #[arg(long, value_name = "HOST:PORT", env = "QUORATE_HTTP")]
    pub(crate) http: Option<Place>,

    #[command(flatten)]
    pub(crate) tokens: http::TokenFlags,

    /// Also serve TigerBeetle clients, at this address. A client may list the nodes' addresses in
    /// any order, but the order of `quorate format --nodes` saves a network hop [default: off]
    #[arg(long, value_name = "HOST:PORT", env = "QUORATE_TIGERBEETLE")]
    pub(crate) tigerbeetle: Option<Place>,

    /// Allow --tigerbeetle to listen on an address other than the loopback, although TigerBeetle's
    /// protocol has no authentication
    #[arg(long, requires = "tigerbeetle")]
    pub(crate) tigerbeetle_anywhere: bool,

    /// Ids of the users whose processes may use the node's ports on the loopback without a
    /// certificate or a token, besides root and the node's own user [default: no further user]
    #[arg(long, value_name = "LIST", value_delimiter = ',', value_parser = crate::relay::parse_user, conflicts_with = "tigerbeetle_anywhere")]
    pub(crate) tigerbeetle_users: Vec<u32>,

    /// Let --tigerbeetle answer reads from this node instead of the leader. A read may then miss what
    /// other clients have written within this time, from 10ms to 1h [default: every read is current]
    #[arg(long, requires = "tigerbeetle", value_name = "TIME", value_parser = staleness)]
    pub(crate) tigerbeetle_stale_reads: Option<Duration>,

    /// Address on which core 0 listens, if it differs from the address that the other nodes connect
    /// to; 0.0.0.0 or [::] means all addresses of the machine [default: the node's address in the
    /// layout]
    #[arg(long, value_name = "HOST:PORT", env = "QUORATE_LISTEN")]
    pub(crate) listen: Option<Place>,

    /// Current addresses of nodes, if they differ from those given to `quorate format` [default:
    /// the addresses in the data folder]
    #[arg(long, value_name = "ID=HOST:PORT", value_delimiter = ',', value_parser = parse_node, env = "QUORATE_NODES")]
    pub(crate) nodes: Vec<Node>,

    /// Use TLS with the certificates in this folder, which `quorate cert` creates
    #[arg(long, value_name = "DIR", env = "QUORATE_TLS")]
    pub(crate) tls: Option<PathBuf>,

    /// Encrypt the log, the files and the stored objects with the keys from file:PATH or
    /// command:PROGRAM. Encryption cannot be turned off again. With none, a new node stays
    /// unencrypted although its peers are encrypted
    #[arg(
        long,
        value_name = "PROVIDER",
        env = "QUORATE_KEYS",
        hide_env_values = true
    )]
    pub(crate) keys: Option<String>,

    /// Also accept connections without TLS, so that a running cluster can move to TLS one node at a
    /// time
    #[arg(long, requires = "tls")]
    pub(crate) plain_too: bool,

    /// File with the map of regions, which enables payments to the ledgers of other regions; use
    /// the same file on all nodes
    #[arg(
        long,
        value_name = "FILE",
        requires = "region_tls",
        env = "QUORATE_MAP"
    )]
    pub(crate) map: Option<PathBuf>,

    /// Folder with the certificates for connections to other regions, which
    /// `quorate cert new --regions` creates
    #[arg(long, value_name = "DIR", requires = "map", env = "QUORATE_REGION_TLS")]
    pub(crate) region_tls: Option<PathBuf>,

    /// Address on which the node accepts payments from other regions, if it differs from the
    /// address in the map
    #[arg(
        long,
        value_name = "HOST:PORT",
        requires = "map",
        env = "QUORATE_PEERING"
    )]
    pub(crate) peering: Option<Place>,

    /// Admit everybody who can reach the node without TLS
    #[arg(long)]
    pub(crate) trust_network: bool,

    /// Declare that the disk was replaced or restored from a backup, so that the node votes only
    /// after its peers have repaired it. Without the flag, the node learns of the loss from them
    #[arg(long)]
    pub(crate) lost_disk: bool,

    /// Let these halted groups continue from the most up-to-date log on any reachable node,
    /// accepting the loss of later entries. A node copies its files to set-aside in its data folder
    /// before it discards entries. `quorate status` names the groups and the node to restart
    /// [without a value: all]
    #[arg(long, value_name = "GROUPS", value_parser = parse_accepted, num_args = 0..=1, default_missing_value = "all")]
    pub(crate) accept_loss: Option<Accepted>,

    /// Declare this copied or moved cluster the real one, which may write to the store
    #[arg(long)]
    pub(crate) take_over: bool,

    /// Refuse to start unless the data folder belongs to this cluster [default: any cluster]
    #[arg(long, value_name = "ID", value_parser = parse_cluster)]
    pub(crate) cluster: Option<u64>,

    #[command(flatten)]
    pub(crate) operation: operation::Operation,
}

/// Hides all but the usual flags if the command is `start`. It avoids clap's own `hide_short_help`, which would switch
/// `--help` to a layout that is twice as long.
pub(crate) fn with_short_help(command: Command) -> Command {
    if command.get_name() != "start" {
        return command;
    }
    let hide_unusual = |flag: Arg| {
        let is_usual = (USUAL_FLAGS.split(' ')).any(|usual| flag.get_long() == Some(usual));
        flag.hide(!is_usual)
    };
    let examples = Vec::from_iter(EXAMPLES.lines().take(4)).join("\n");
    let notes = "These are the usual flags. `quorate start --help` lists all.";
    (command.mut_args(hide_unusual)).after_help(format!("{examples}\n\n{notes}"))
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    admin::events::set_format(arguments.operation.format());
    serve(arguments, output).map_err(|failure| arguments.operation.settings.blame(failure))
}

/// Translates the settings into the builder of a server, for a start and for a check. The builder gets no encryption
/// keys yet, because opening them changes the data folder.
fn builder(arguments: &Arguments, builder: ServerBuilder) -> Result<Prepared, Failure> {
    let (mut options, security) = (options(arguments)?, security(arguments)?);
    let security = http::with_gateway(arguments, &mut options, security)?;
    protections::check(arguments, &options, &security)?;
    let builder = match &arguments.accounts_dir {
        None => builder,
        Some(folder) => builder.accounts_in(folder).map_err(|error| {
            let location = folder.display().to_string();
            Failure::new(&environment::NO_UNNAMED_FILES, error.to_string(), location)
        })?,
    };
    if let Some(dir) = arguments
        .key_provider()
        .and(arguments.accounts_dir.as_ref())
    {
        keys::check_accounts_dir(dir)?;
    }
    if let Some(Err(error)) = arguments
        .cold_previous
        .as_deref()
        .map(str::parse::<Location>)
    {
        return Err(Failure::new(
            &COLD_ADDRESS,
            error.to_string(),
            "--cold-previous",
        ));
    }
    let losses = Losses::default()
        .with_lost_disk(arguments.lost_disk)
        .taking_over(arguments.take_over)
        .accepting(arguments.accept_loss.clone().unwrap_or_default());
    let builder = builder
        .configure(|defaults| *defaults = options.clone())
        .security(security.clone())
        .addresses(addresses(arguments))
        .losses(losses)
        .cores(arguments.cores)
        .location(
            arguments
                .operation
                .location
                .as_deref()
                .unwrap_or_default()
                .trim(),
        )
        .stale_reads(arguments.tigerbeetle_stale_reads)
        .cold_disk(arguments.cold_disk)
        .cold_previous(arguments.cold_previous.clone())
        .history_cache(arguments.history_cache)
        .transfer_memory(arguments.transfer_memory)
        .reserve_transfers(arguments.reserve_transfers);
    let builder = (arguments.cold_every.into_iter()).fold(builder, ServerBuilder::cold_every);
    Ok((builder, options, security))
}

impl Arguments {
    /// Returns the value of `--keys`, unless it turns encryption off.
    fn key_provider(&self) -> Option<&str> {
        self.keys.as_deref().filter(|text| *text != keys::NONE)
    }
}

/// The builder of a server, together with its options and its security settings.
type Prepared = (ServerBuilder, Options, Security);

/// Returns the error with which a start would refuse the settings, or else the cluster's layout. It
/// changes nothing, and the node may be running.
pub(crate) fn check(arguments: &Arguments) -> Result<Layout, Failure> {
    let (dir, operation) = (&arguments.data_dir, &arguments.operation);
    let check = || {
        let (builder, _, security) = builder(arguments, Server::builder(dir))?;
        let (admin, api) = (operation.address()?, http::address(arguments, &security)?);
        operation.profile(admin)?;
        operation::check_transport(admin, &security)?;
        arguments.tokens.open()?;
        let provider = arguments.key_provider().map(keys::provider).transpose()?;
        let layout = builder.check(provider, &Vec::from_iter(admin.into_iter().chain(api)));
        let layout = layout.map_err(|error| keys::failure(&error, &dir.display().to_string()))?;
        admin.map_or(Ok(()), |admin| operation.try_port(dir, admin))?;
        let tried = api.map_or(Ok(()), |api| engine::node::try_port(dir, api));
        tried.map_err(|error| http::cannot_listen(&error, arguments))?;
        Ok(layout)
    };
    check().map_err(|failure| operation.settings.blame(failure))
}

/// Starts the server and waits until it stops.
fn serve(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let location = arguments.data_dir.display().to_string();
    let server = Server::builder(&arguments.data_dir);
    let (stopper, running_api) = (server.stopper(), Arc::new(Mutex::new(None::<Api>)));
    let api_to_stop = Arc::clone(&running_api);
    let stop = move || {
        // Stop the API first, because its requests in flight still need the node.
        let api = api_to_stop
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
            .take();
        api.into_iter().for_each(Api::stop);
        stopper.stop()
    };
    ending::listen(stop, ended(output)).map_err(|error| {
        Failure::new(
            &environment::OPEN_FILES,
            error.to_string(),
            location.as_str(),
        )
    })?;
    let (builder, options, security) = builder(arguments, server)?;
    let operated = reload::Operated::start(arguments, &options, &security)?;
    let (admin, api) = (operated.admin.clone(), http::address(arguments, &security)?);
    let tokens = http::tokens(arguments, admin.clone())?;
    protections::remember(arguments)?;
    let scheme = tokens.as_ref().and_then(api::Tokens::scheme);
    let no_api = |error| http::cannot_listen(&error, arguments);
    let listener = api
        .map(engine::driver::listen)
        .transpose()
        .map_err(no_api)?;
    let refuse = |error| refusal::of_engine(&error, &location);
    let builder = builder.security(options::with_keys(arguments, security.clone())?);
    let server = builder
        .monitor(move || operated.monitor())
        .start()
        .map_err(refuse)?;
    let start_api = |listener| http::start(arguments, listener, &server, &security, tokens);
    let mut running_api = running_api.lock().unwrap_or_else(PoisonError::into_inner);
    *running_api = listener.map(start_api).transpose().map_err(no_api)?;
    drop(running_api);
    if let Some(address) = api {
        let scheme = scheme.unwrap_or(security.tls().map_or("http", |_| "https"));
        let text = format!("the API is at {scheme}://{address}/openapi.json");
        admin::events::say(log::Level::Info, "api.listening", text);
    }
    admin.serves();
    server.wait().map_err(refuse)?;
    Ok(Answer::done(ended(output)))
}

fn staleness(text: &str) -> Result<Duration, String> {
    let bounds = Duration::from_millis(10)..=Duration::from_secs(3_600);
    let bound = Some(parse_positive_duration(text)?).filter(|bound| bounds.contains(bound));
    bound.ok_or_else(|| "expected a time from 10ms to 1h".to_owned())
}

fn cold_every(text: &str) -> Result<Duration, String> {
    let every = Some(parse_positive_duration(text)?);
    let every = every.filter(|every| ServerBuilder::COLD_EVERY.contains(every));
    every.ok_or_else(|| "expected a time from 10ms to 1h".to_owned())
}

/// Returns the output for a node that was stopped on request.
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
