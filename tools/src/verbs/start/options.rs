//! Converts the flags of `quorate start` into the engine's options.

use engine::addresses::Addresses;
use engine::archive::{ArchiveOptions, ColdOptions};
use engine::config::Options;
use engine::folder::Folder;
use engine::gateway::GatewayOptions;
use engine::region::Region;
use engine::security::Security;
use ledger::capacity::TableRows;
use ledger::ledger::ChunkSource;

use super::Arguments;
use crate::catalogue::{cluster, environment};
use crate::certificates;
use crate::choices::Io;
use crate::doctor;
use crate::failure::Failure;
use crate::keys;
use crate::refusal;

/// All options of the engine.
pub(super) fn options(arguments: &Arguments) -> Result<Options, Failure> {
    let mut options = Options {
        io: driver(arguments.io),
        cpus: arguments.cpus.clone(),
        ..Options::default()
    };
    options.cluster = arguments.cluster;
    options.connections_max = arguments.connections_max.unwrap_or(options.connections_max);
    options.log_bytes_max = arguments.log_max.unwrap_or(options.log_bytes_max);
    options.image_after_bytes = arguments
        .snapshot_after
        .unwrap_or(options.image_after_bytes);
    options.log_keep_bytes = arguments.log_keep.unwrap_or(options.log_keep_bytes);
    options.fetch_bytes_per_second = arguments
        .fetch_rate
        .unwrap_or(options.fetch_bytes_per_second);
    let scrub_rate = arguments.scrub_rate;
    options.scrub_bytes_per_second = scrub_rate.unwrap_or(options.scrub_bytes_per_second);
    options.awake_us = arguments.awake_us.unwrap_or(options.awake_us);
    options.election_timeout_ms = arguments
        .election_timeout
        .unwrap_or(options.election_timeout_ms);
    options.history = history(arguments);
    options.tigerbeetle = gateway(arguments)?;
    Ok(options)
}

/// Where clients of TigerBeetle are served, if they are.
pub(super) fn gateway(arguments: &Arguments) -> Result<Option<GatewayOptions>, Failure> {
    let Some(place) = &arguments.tigerbeetle else {
        return Ok(None);
    };
    let found = place.resolve().map_err(|error| {
        let place = format!("--tigerbeetle {place}");
        Failure::new(&cluster::CANNOT_LISTEN, error.to_string(), place)
    })?;
    Ok(found.first().map(|&address| GatewayOptions {
        address,
        anywhere: arguments.tigerbeetle_anywhere,
    }))
}

/// How connections are secured.
pub(super) fn security(arguments: &Arguments) -> Result<Security, Failure> {
    let security = Security::default()
        .taking_plain(arguments.plain_too)
        .trusting_network(arguments.trust_network);
    let security = match &arguments.tls {
        None => security,
        Some(dir) => security.with_tls(certificates::open(dir)?),
    };
    Ok(match region(arguments)? {
        None => security,
        Some(region) => security.in_region(region),
    })
}

/// Adds the folder's keys, if there are any.
pub(super) fn with_keys(arguments: &Arguments, security: Security) -> Result<Security, Failure> {
    let Some(provider) = &arguments.keys else {
        return Ok(security);
    };
    if let Some(dir) = &arguments.accounts_dir {
        keys::check_accounts_dir(dir)?;
    }
    let keys = keys::open(provider, &arguments.data_dir, arguments.cluster)?;
    Ok(security.with_keys(keys))
}

/// The map of regions, if there is one.
fn region(arguments: &Arguments) -> Result<Option<Region>, Failure> {
    let (Some(map), Some(dir)) = (&arguments.map, &arguments.region_tls) else {
        return Ok(None);
    };
    let region = Region::open(map, certificates::open(dir)?);
    let place = format!("--map {}", map.display());
    let region = region.map_err(|error| refusal::of_engine(&error, &place))?;
    let address = arguments.peering.as_ref().map(|place| {
        let found = place.resolve().map_err(|error| {
            let place = format!("--peering {place}");
            Failure::new(&cluster::CANNOT_LISTEN, error.to_string(), place)
        })?;
        Ok(found.first().copied())
    });
    Ok(Some(region.listening_on(address.transpose()?.flatten())))
}

/// Where nodes are found today.
pub(super) fn addresses(arguments: &Arguments) -> Addresses {
    let nodes = arguments.nodes.iter();
    let addresses = nodes.fold(Addresses::default(), |addresses, node| {
        addresses.with_node(node.id, node.place.clone())
    });
    match &arguments.listen {
        Some(place) => addresses.with_listen(place.clone()),
        None => addresses,
    }
}

/// Where accounts lie, if not in memory.
pub(super) fn accounts(arguments: &Arguments) -> Result<Option<ChunkSource>, Failure> {
    let Some(folder) = &arguments.accounts_dir else {
        return Ok(None);
    };
    let source = engine::spill::source(folder).map_err(|error| {
        let place = folder.display().to_string();
        Failure::new(&environment::NO_UNNAMED_FILES, error.to_string(), place)
    })?;
    Ok(Some(source))
}

/// The memory to prefault while the node serves. Nothing depends on it; if the folder cannot be read, the node reports
/// that.
pub(super) fn prefault(arguments: &Arguments, waiting_max: usize) -> Option<ChunkSource> {
    if arguments.reserve_transfers == Some(0) {
        return None;
    }
    let folder = Folder::open(&arguments.data_dir, arguments.cluster).ok()?;
    let limits = ledger_limits(folder.layout().limits, waiting_max);
    let waiting_max = limits.transfers_max.min(limits.unshelved_max) as u64;
    if let Some(transfers) = arguments.reserve_transfers {
        return engine::prefault::reserve(folder.layout(), transfers.min(waiting_max)).ok();
    }
    engine::prefault::begin(folder.layout(), folder.node(), waiting_max).ok()
}

/// How many transfers of each group may wait in memory for their chapter. If the folder cannot be read, the node reports
/// that.
pub(super) fn waiting_max(arguments: &Arguments) -> usize {
    let Ok(folder) = Folder::open(&arguments.data_dir, arguments.cluster) else {
        return 0;
    };
    let rows = match arguments.transfer_memory {
        Some(bytes) => engine::prefault::waiting_within(folder.layout(), bytes.0),
        // Without snapshots no chapter is made, and all transfers stay in memory.
        None if arguments.snapshot_after.is_some_and(|after| after.0 == 0) => {
            engine::prefault::waiting_within(
                folder.layout(),
                engine::prefault::share(folder.layout(), folder.node()),
            )
        }
        None => engine::prefault::waiting_max(folder.layout(), folder.node()),
    };
    usize::try_from(rows).unwrap_or(usize::MAX)
}

/// The history is kept if requested, or if there is an object store.
pub(super) fn history(arguments: &Arguments) -> Option<ArchiveOptions> {
    if arguments.keep_history.is_none() && arguments.cold.is_none() {
        return None;
    }
    let usual = ArchiveOptions::default();
    Some(ArchiveOptions {
        bytes_max: arguments.keep_history.unwrap_or(usual.bytes_max),
        compression: arguments.cold_compression,
        cold: arguments.cold.clone().map(|address| ColdOptions {
            address,
            keys: arguments.cold_keys.clone(),
            stay: arguments.cold_retention,
            cache: arguments.cold_cache,
            chores_every: arguments.cold_chores_every,
            grace: arguments.cold_grace,
        }),
    })
}

/// The requested driver; by default the better one of those that work here.
pub(crate) fn driver(asked: Option<Io>) -> engine::config::Io {
    let io = asked.unwrap_or_else(|| {
        if doctor::ring_works() {
            Io::Glommio
        } else {
            Io::Threads
        }
    });
    match io {
        Io::Glommio => engine::config::Io::Glommio,
        Io::Threads => engine::config::Io::Threads,
    }
}

/// The limits of a group for which none were given: accounts may take a quarter of the memory, pending transfers a sixteenth.
pub(super) fn growth(arguments: &Arguments) -> TableRows {
    let Ok(folder) = Folder::open(&arguments.data_dir, arguments.cluster) else {
        return TableRows::default();
    };
    let (layout, usual) = (folder.layout(), engine::config::Limits::default());
    let eighth = engine::prefault::share(layout, folder.node()) / layout.groups;
    let account_bytes = if arguments.accounts_dir.is_some() {
        18
    } else {
        180
    };
    let unless_given = |is_usual: bool, rows: u64| if is_usual { rows } else { 0 }.into();
    TableRows {
        accounts: unless_given(
            layout.limits.accounts_max == usual.accounts_max,
            2 * eighth / account_bytes,
        ),
        pendings: unless_given(
            layout.limits.transfers_max >= usual.transfers_max,
            eighth / 2 / 190,
        ),
        transfers: 0.into(),
    }
}

/// `waiting_max`: transfers that may wait in memory for their chapter; of each group two chapters may, however many groups there are.
pub(super) fn ledger_limits(
    limits: engine::config::Limits,
    waiting_max: usize,
) -> ledger::limits::Limits {
    let usual = ledger::limits::Limits::default();
    let rows = |limit: u64| {
        usize::try_from(limit)
            .unwrap_or(usize::MAX)
            .min(ledger::limits::ROWS_MAX)
    };
    ledger::limits::Limits {
        accounts_max: rows(limits.accounts_max),
        transfers_max: rows(limits.transfers_max),
        pendings_max: rows(limits.transfers_max).min(usual.pendings_max),
        unshelved_max: waiting_max.max(2 * usual.chapter_rows),
        ..usual
    }
}

#[test]
fn the_flags_of_the_first_release_give_the_options_that_they_gave() {
    use clap::{Args, Command, FromArgMatches};
    use engine::ByteSize;

    let line = "start --data d --io threads --cpus 0,1 --connections-max 9 --log-max 16GiB --image-after 3GiB --log-keep 7GiB \
        --fetch-rate 1MiB --scrub-rate 0 --awake-us 77 --keep-history 1GiB --tigerbeetle 0.0.0.0:3000 --tigerbeetle-anywhere --cluster 7";
    let matches =
        Arguments::augment_args(Command::new("start")).get_matches_from(line.split_whitespace());
    let arguments = Arguments::from_arg_matches(&matches).expect("they were taken then");
    let expected = Options {
        io: engine::Io::Threads,
        cpus: Some(vec![0, 1]),
        connections_max: 9,
        log_bytes_max: ByteSize(16 << 30),
        image_after_bytes: ByteSize(3 << 30),
        log_keep_bytes: ByteSize(7 << 30),
        fetch_bytes_per_second: ByteSize(1 << 20),
        scrub_bytes_per_second: ByteSize(0),
        awake_us: 77,
        cluster: Some(7),
        history: Some(ArchiveOptions {
            bytes_max: ByteSize(1 << 30),
            ..ArchiveOptions::default()
        }),
        tigerbeetle: Some(GatewayOptions {
            address: ([0; 4], 3000).into(),
            anywhere: true,
        }),
        ..Options::default()
    };
    assert_eq!(options(&arguments).ok(), Some(expected));
}
