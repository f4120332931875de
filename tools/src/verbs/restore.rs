//! `quorate backup restore` prepares a node of a new cluster from a backup, or keeps a standby for it.

mod display;

use std::path::PathBuf;

use backup::catalog::utc;
use clap::Args;
use engine::clock::SystemClock;
use engine::restore::{
    self, ObjectError, Origin, ReplayError, RestoreFailure, RestoreOptions, RouteError,
};
use jiff::tz::TimeZone;
use serde::Serialize;
use wal::archive::ArchiveError;

use self::display::{Display, Lost, TARGET};
use crate::answer::{Answer, SCHEMA_VERSION, formatted};
use crate::catalogue::{Entry, cluster, cold, disk, restore as entries, usage};
use crate::choices::Output;
use crate::failure::Failure;
use crate::instants::{TypedTime, parse_instant, parse_zone};
use crate::quantity::{parse_cluster, parse_size};
use crate::verbs::format::{Node, parse_node};
use crate::{keys, refusal};

const EXAMPLES: &str = "\
Examples:
  quorate backup restore --store s3://bank/de --cluster 50 --node 1 --nodes 1=10.1.0.1:4000,2=10.1.0.2:4000,3=10.1.0.3:4000 --data-dir node
  quorate backup restore --store file:///backup --at 2026-12-20T02:00:00Z --cluster 51 --node 1 --nodes 1=127.0.0.1:5000 --data-dir trial
  quorate backup restore --follow --store s3://bank/de --cluster 50 --node 1 --nodes 1=10.1.0.1:4000 --data-dir standby
  quorate backup restore --take-over --data-dir standby

Run the command once for each node of the new cluster, all with the same --at, and then start the \
nodes with a new, empty store in --cold, and after --in-place with the old one in --cold-previous. \
The number of groups and the limits come from the backup. \
The store is only read. An interrupted command can be repeated, and keeps what it has fetched.";

/// Flags of `quorate backup restore`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// The new node's data folder
    #[arg(long, value_name = "DIR", env = "QUORATE_DATA_DIR")]
    data_dir: PathBuf,

    /// The old cluster's store: file:///folder, s3://bucket/prefix?endpoint=URL&region=NAME,
    /// gs://bucket/prefix or az://account/container/prefix
    #[arg(long, value_name = "STORE", required_unless_present = "take_over")]
    store: Option<String>,

    /// Time to restore, such as 2026-12-20T02:00:00Z or "10m ago"; a day or a minute means its end
    /// [default: the newest restore point]
    #[arg(long, value_name = "TIME", value_parser = parse_instant, conflicts_with = "follow")]
    at: Option<TypedTime>,

    /// Time zone of a time that names none, such as Europe/Berlin or local [default: UTC]
    #[arg(long, value_name = "ZONE", value_parser = parse_zone, env = "QUORATE_TIME_ZONE", allow_hyphen_values = true)]
    time_zone: Option<TimeZone>,

    /// Refuse the store unless the cluster with this number made the backup
    #[arg(long, value_name = "ID", value_parser = parse_cluster)]
    from_cluster: Option<u64>,

    /// Number of the new cluster, which must differ from the old one's
    #[arg(long, value_name = "ID", required_unless_present = "take_over", value_parser = parse_cluster)]
    cluster: Option<u64>,

    /// Id of the node that will use this folder
    #[arg(long, value_name = "ID", required_unless_present = "take_over")]
    node: Option<u32>,

    /// All nodes of the new cluster
    #[arg(long, value_name = "ID=HOST:PORT", value_delimiter = ',', required_unless_present = "take_over", value_parser = parse_node)]
    nodes: Vec<Node>,

    /// Number of cores of each new node [default: as in the old cluster]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u16).range(1..=256))]
    cores: Option<u16>,

    /// Leave the old transfers in the store instead of copying them; start the new nodes with this
    /// store in --cold-previous, and keep it until they have copied it
    #[arg(long)]
    in_place: bool,

    /// Finish an --in-place restore even if some old transfers are missing from the store or cannot
    /// be read. The balances are still right, but lookups and statements lack those transfers, and a
    /// repeated one could be paid twice. After the start, `quorate backup accept-loss` lists them
    /// and gives them up
    #[arg(long, requires = "in_place")]
    accept_loss: bool,

    /// Keep applying new restore points, and leave the folder unfinished until --take-over
    #[arg(long, help_heading = "Standby")]
    follow: bool,

    /// Finish the standby or the interrupted restore in --data-dir, with the settings that it had;
    /// a standby that still runs is stopped
    #[arg(long, conflicts_with = "follow", help_heading = "Standby")]
    take_over: bool,

    /// Name of the standby's site, which the rules must permit if they list sites
    #[arg(
        long,
        value_name = "TEXT",
        env = "QUORATE_LOCATION",
        help_heading = "Standby"
    )]
    location: Option<String>,

    /// Key provider (file:PATH or command:PROGRAM) that encrypts the new folder; it also decrypts
    /// the backup, unless --cold-keys is given. With none, the folder is unencrypted on purpose
    #[arg(
        long,
        value_name = "PROVIDER",
        env = "QUORATE_KEYS",
        hide_env_values = true,
        help_heading = "Keys"
    )]
    keys: Option<String>,

    /// Key file that decrypts the backup, if --keys does not; it needs --keys too
    #[arg(
        long,
        value_name = "FILE",
        env = "QUORATE_COLD_KEYS",
        help_heading = "Keys"
    )]
    cold_keys: Option<PathBuf>,

    /// Size of one log segment, as in `quorate format`
    #[arg(long, value_name = "SIZE", value_parser = parse_size, help_heading = "Limits")]
    segment: Option<u64>,

    /// Disk space to preallocate for the log of each core, as in `quorate format`
    #[arg(long, value_name = "SIZE", value_parser = parse_size, help_heading = "Limits")]
    preallocate: Option<u64>,

    /// Folder for accounts that do not fit into memory, as in `quorate start`
    #[arg(
        long,
        value_name = "DIR",
        env = "QUORATE_ACCOUNTS_DIR",
        help_heading = "Limits"
    )]
    accounts_dir: Option<PathBuf>,
}

#[derive(Serialize)]
struct Restored {
    schema_version: u32,
    cluster: u64,
    node: u32,
    data_dir: String,
    from_cluster: u64,
    /// The restored time, in the format of `--at`.
    time: String,
    time_ns: u64,
    /// A hash of the restored state, which is equal on all nodes.
    state: String,
    /// The commands that restore the other nodes.
    other_nodes: Vec<String>,
    /// The lost old history that the restore has skipped because of `--accept-loss`.
    lost: Vec<Lost>,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let (at, options) = (time(arguments)?, options(arguments)?);
    let (display, location) = (Display::new(), options.dir.display().to_string());
    let report = |progress: restore::Progress<'_>| display.show(&progress);
    if arguments.follow {
        restore::follow(&options, &|| false, &report)
            .map_err(|error| failure(&error, &location))?;
        log::info!(target: TARGET, "the standby has stopped, because another process takes over");
        return Ok(Answer::done(String::new()));
    }
    let origin = restore::restore(&options, at, &report);
    let lost = display.finish();
    let origin = origin.map_err(|error| failure(&error, &location))?;
    let restored = Restored {
        schema_version: SCHEMA_VERSION,
        cluster: options.cluster,
        node: options.node,
        data_dir: location,
        from_cluster: origin.cluster,
        time: utc(origin.time),
        time_ns: origin.time,
        state: format!("{:032x}", origin.digest),
        other_nodes: other_nodes(arguments, &options, origin),
        lost,
    };
    Ok(Answer::done(formatted(output, &restored, |restored| {
        let Restored {
            node,
            cluster,
            data_dir,
            other_nodes,
            ..
        } = restored;
        let mut text =
            format!("node {node} of cluster {cluster} is restored in {data_dir}\nfrom {origin}\n");
        text.extend(restored.lost.iter().map(|lost| format!("LOST: {lost}\n")));
        if !other_nodes.is_empty() {
            text += "restore the other nodes to the same time, each in its own folder:\n";
            text.extend(other_nodes.iter().map(|command| format!("  {command}\n")));
        }
        text += "then start each node, with a new, empty store in --cold";
        text.extend(
            arguments
                .in_place
                .then_some(" and this store in --cold-previous"),
        );
        let accepts = ", and give the lost transfers up with quorate backup accept-loss";
        text.extend((!restored.lost.is_empty()).then_some(accepts));
        text + "\n"
    })))
}

/// Returns the last nanosecond of the time in `--at`, which is how `quorate account balance` interprets that flag too.
fn time(arguments: &Arguments) -> Result<Option<u64>, Failure> {
    let zone = arguments.time_zone.clone().unwrap_or(TimeZone::UTC);
    let resolve = |typed: &TypedTime| typed.resolve(&zone, SystemClock.wall());
    let span = arguments.at.as_ref().map(resolve).transpose();
    let span = span.map_err(|cause| Failure::new(&usage::COMMAND_LINE, cause, "--at"))?;
    Ok(span.map(|span| span.last))
}

/// Returns the options of the restore. When a standby takes over, its own options are the defaults, and
/// flags override them.
fn options(arguments: &Arguments) -> Result<RestoreOptions, Failure> {
    let dir = &arguments.data_dir;
    let mut options = match arguments.take_over {
        true => RestoreOptions::of_standby(dir)
            .map_err(|error| failure(&error, &dir.display().to_string()))?,
        false => RestoreOptions::new(dir, "", 0, 0, Vec::new()),
    };
    options.from = arguments.store.clone().unwrap_or(options.from);
    options.cluster = arguments.cluster.unwrap_or(options.cluster);
    options.node = arguments.node.unwrap_or(options.node);
    if !arguments.nodes.is_empty() {
        let nodes = arguments.nodes.iter();
        options.nodes = nodes.map(|node| (node.id, node.address.clone())).collect();
    }
    if !options.nodes.iter().any(|(id, _)| *id == options.node) {
        let cause = format!("node {} is not among --nodes", options.node);
        return Err(Failure::new(
            &usage::VALUES_CONTRADICT,
            cause,
            "--node and --nodes",
        ));
    }
    options.from_cluster = arguments.from_cluster;
    options.location = arguments
        .location
        .as_deref()
        .unwrap_or_default()
        .trim()
        .to_owned();
    options.cores = arguments.cores.or(options.cores);
    options.segment_bytes = arguments.segment.or(options.segment_bytes);
    options.prewrite_bytes = arguments.preallocate.unwrap_or(options.prewrite_bytes);
    let provider = arguments.keys.as_deref().filter(|text| *text != keys::NONE);
    options.keys = provider.map(keys::provider).transpose()?;
    options.stores_clear = arguments.keys.as_deref() == Some(keys::NONE);
    options.cold_keys.clone_from(&arguments.cold_keys);
    (options.is_in_place, options.accepts_loss) = (arguments.in_place, arguments.accept_loss);
    options.accounts_dir.clone_from(&arguments.accounts_dir);
    if let Some(dir) = options.accounts_dir.as_ref().filter(|_| provider.is_some()) {
        keys::check_accounts_dir(dir)?;
    }
    Ok(options)
}

/// Returns the commands that give the other nodes the same state.
fn other_nodes(arguments: &Arguments, options: &RestoreOptions, origin: Origin) -> Vec<String> {
    let nodes = options
        .nodes
        .iter()
        .map(|(id, address)| format!("{id}={address}"));
    let text = |path: &PathBuf| path.display().to_string();
    let is_whole = !arguments.take_over;
    let flags = [
        ("--store", arguments.store.clone()),
        (
            "--from-cluster",
            is_whole.then(|| origin.cluster.to_string()),
        ),
        ("--at", Some(utc(origin.time))),
        (
            "--cluster",
            arguments.cluster.map(|number| number.to_string()),
        ),
        (
            "--nodes",
            (!arguments.nodes.is_empty()).then(|| Vec::from_iter(nodes).join(",")),
        ),
        ("--cores", arguments.cores.map(|cores| cores.to_string())),
        (
            "--segment",
            arguments.segment.map(|bytes| bytes.to_string()),
        ),
        (
            "--preallocate",
            arguments.preallocate.map(|bytes| bytes.to_string()),
        ),
        ("--keys", arguments.keys.clone()),
        ("--cold-keys", arguments.cold_keys.as_ref().map(text)),
        ("--accounts-dir", arguments.accounts_dir.as_ref().map(text)),
    ];
    let mut command = format!(
        "quorate backup restore{}",
        if is_whole { "" } else { " --take-over" }
    );
    for (flag, value) in flags {
        command.extend(value.map(|value| format!(" {flag} {}", quoted(&value))));
    }
    command.extend(arguments.in_place.then_some(" --in-place"));
    command.extend(arguments.accept_loss.then_some(" --accept-loss"));
    let others = options.nodes.iter().filter(|(id, _)| *id != options.node);
    let of_node = |(id, _): &(u32, _)| format!("{command} --node {id} --data-dir DIR");
    others.map(of_node).collect()
}

/// Quotes a word for the shell if necessary.
fn quoted(word: &str) -> String {
    match word
        .chars()
        .all(|one| one.is_alphanumeric() || "/:.,=-_@+".contains(one))
    {
        true => word.to_owned(),
        false => format!("'{}'", word.replace('\'', r"'\''")),
    }
}

fn of_object(error: &ObjectError) -> &'static Entry {
    match error {
        _ if error.is_loss() => &cold::COLD_DAMAGED,
        _ if error.is_of_keys() => &cold::COLD_KEY,
        _ => &cold::COLD_UNREACHABLE,
    }
}

/// Returns the catalogue's entry and the possible next steps for an error after which the operator
/// has to choose.
fn choice(error: &RestoreFailure) -> Option<(&'static Entry, Vec<String>)> {
    let at = |words: &str, time: &u64| format!("{words}:  --at {}", utc(*time));
    let give_up = "or give the old transfers up:  --in-place --accept-loss".to_owned();
    let reach = "make the store reachable, or name a copy of it with --store".to_owned();
    Some(match error {
        RestoreFailure::OnlySaved { saved_at, .. } => {
            let several =
                "if the standbys have different times, see \"Take over\" in docs/backup.md";
            let saved = at("or give up all that is later", saved_at);
            (
                &cold::COLD_UNREACHABLE,
                vec![reach, saved, several.to_owned()],
            )
        }
        RestoreFailure::StoreBehind { standby_at, stored } => {
            let fix = vec![
                "name a newer copy of the store with --store".to_owned(),
                at("or take over with the standby's own state", standby_at),
                at(
                    "or go back, and give up the transfers that only the standby has",
                    stored,
                ),
            ];
            (&entries::STORE_BEHIND, fix)
        }
        RestoreFailure::OtherHistory { saved_at, .. } => {
            let mut fix =
                vec!["name the store that this folder has followed with --store".to_owned()];
            let saved = saved_at.iter();
            fix.extend(saved.map(|time| at("or take over with the standby's own state", time)));
            fix.push("to restore the other timeline, choose an empty folder".to_owned());
            (&entries::OTHER_RESTORE, fix)
        }
        RestoreFailure::OldHistoryLost { cause, nearest, .. } => {
            let mut fix = vec![match cause.is_of_keys() {
                true => "give the key of that object too".to_owned(),
                false => "bring the object back from another copy of the store".to_owned(),
            }];
            fix.push(give_up);
            let nearest = nearest.iter();
            fix.extend(nearest.map(|time| at("or restore a time that does not need them", time)));
            (&entries::OLD_HISTORY_LOST, fix)
        }
        RestoreFailure::OldHistoryAway { .. } => (&entries::OLD_HISTORY_LOST, vec![reach, give_up]),
        _ => return None,
    })
}

/// Returns the failure of a restore that has no keys for its folder, with another way out if there is one.
fn lacks_keys(entry: &'static Entry, error: &RestoreFailure, other: Option<&str>) -> Failure {
    let give = "repeat the command with --keys file:<path>, and start the node with the same";
    let fix = [give].into_iter().chain(other).map(str::to_owned);
    Failure::new(entry, error.to_string(), "--keys").with_fix(fix.collect())
}

/// Translates an error into one of the catalogue's errors. `dir` is the data folder.
pub(super) fn failure(error: &RestoreFailure, dir: &str) -> Failure {
    if let Some((entry, fix)) = choice(error) {
        return Failure::new(entry, error.to_string(), "--store").with_fix(fix);
    }
    let (entry, location) = match error {
        RestoreFailure::Engine(engine::EngineError::ColdAddress { source, .. }) => {
            return Failure::new(&cold::COLD_ADDRESS, source.to_string(), "--store");
        }
        RestoreFailure::Engine(error) => return refusal::of_engine(error, dir),
        RestoreFailure::Keys(error) => return keys::failure(error, dir),
        RestoreFailure::NoStore(_) => (&cold::COLD_ADDRESS, "--store"),
        RestoreFailure::Route(
            RouteError::Lost { cause, .. }
            | RouteError::Keys { cause, .. }
            | RouteError::Store(cause),
        )
        | RestoreFailure::Replay(ReplayError::Object(cause)) => (of_object(cause), "--store"),
        RestoreFailure::Replay(ReplayError::ChapterLost { cause, .. }) => {
            (of_object(cause), "--store")
        }
        RestoreFailure::Replay(ReplayError::OldHistory { .. }) => (&cold::COLD_DAMAGED, "--store"),
        RestoreFailure::Route(
            RouteError::NewestUnusable { .. } | RouteError::MomentsMissing { .. },
        ) => (&entries::NEWEST_LOST, "--store"),
        RestoreFailure::Route(_) => (&entries::TIME_NOT_RESTORED, "--store and --at"),
        RestoreFailure::Replay(ReplayError::Disk(ArchiveError::Full)) => {
            let fix = "free space on that file system, and repeat the command".to_owned();
            return Failure::new(&disk::DISK_FULL, error.to_string(), dir).with_fix(vec![fix]);
        }
        RestoreFailure::Replay(ReplayError::Disk(cause)) => match cause.shortage() {
            Some(shortage) => return Failure::of_shortage(shortage, &error.to_string(), dir),
            None => (&disk::DISK_FAILED, dir),
        },
        RestoreFailure::Replay(ReplayError::File(_)) => (&disk::DISK_FAILED, dir),
        RestoreFailure::KeysDemanded => return lacks_keys(&cluster::COPY_FORBIDDEN, error, None),
        RestoreFailure::KeysMissing => {
            let or_clear = "or, if the folder is to be unencrypted, with  --keys none";
            return lacks_keys(&disk::CLUSTER_ENCRYPTED, error, Some(or_clear));
        }
        RestoreFailure::SiteForbidden(_) => (&cluster::COPY_FORBIDDEN, "--location"),
        RestoreFailure::SameCluster(_) => (&entries::SAME_CLUSTER, "--cluster"),
        RestoreFailure::OtherSource { .. } => {
            (&entries::OTHER_BACKUP, "--store and --from-cluster")
        }
        RestoreFailure::OtherApplication { .. } => (&entries::OTHER_APPLICATION, "--store"),
        RestoreFailure::OtherRestore(_) => (&entries::OTHER_RESTORE, dir),
        RestoreFailure::Finished(_) => (&entries::ALREADY_RESTORED, dir),
        RestoreFailure::NoStandby(_) => (&entries::NO_STANDBY, dir),
        _ => (&entries::REPLAY_DIFFERS, dir),
    };
    let failure = Failure::new(entry, error.to_string(), location);
    let nearest = match error {
        RestoreFailure::Route(error) => error.nearest(),
        _ => None,
    };
    let offer =
        nearest.map(|time| format!("restore the nearest time that works:  --at {}", utc(time)));
    let usual = entry.fix.iter().map(|&line| line.to_owned());
    failure.with_fix(usual.chain(offer).collect())
}

#[test]
fn an_address_with_parameters_is_quoted_for_the_shell() {
    assert_eq!(quoted("file:///a/b-1"), "file:///a/b-1");
    assert_eq!(quoted("s3://b?a=1&c='"), r"'s3://b?a=1&c='\'''");
}
