//! Converts the flags of `quorate start` into the engine's options.

use engine::addresses::Addresses;
use engine::archive::{ArchiveOptions, ColdOptions};
use engine::config::Options;
use engine::gateway::GatewayOptions;
use engine::local_users::LocalUsers;
use engine::region::Region;
use engine::security::Security;

use super::Arguments;
use crate::catalogue::cluster;
use crate::certificates;
use crate::choices::Io;
use crate::failure::Failure;
use crate::keys;
use crate::refusal;

/// Returns the engine's options, with the engine's default for every flag that is absent.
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
    options.history = archive_options(arguments);
    options.tigerbeetle = gateway(arguments)?;
    Ok(options)
}

/// Returns the options of the gateway for TigerBeetle clients, or `None` without `--tigerbeetle`.
pub(super) fn gateway(arguments: &Arguments) -> Result<Option<GatewayOptions>, Failure> {
    let Some(host) = &arguments.tigerbeetle else {
        return Ok(None);
    };
    let found = host.resolve().map_err(|error| {
        let host = format!("--tigerbeetle {host}");
        Failure::new(&cluster::CANNOT_LISTEN, error.to_string(), host)
    })?;
    Ok(found.first().map(|&address| GatewayOptions {
        address,
        anywhere: arguments.tigerbeetle_anywhere,
    }))
}

/// Returns the security settings for connections, with the certificates and the map of regions
/// loaded.
pub(super) fn security(arguments: &Arguments) -> Result<Security, Failure> {
    let security = Security::default()
        .taking_plain(arguments.plain_too)
        .trusting_network(arguments.trust_network);
    let security = match &arguments.tigerbeetle_users[..] {
        [] => security,
        users => security.with_gateway_users(LocalUsers::new(users)),
    };
    let security = match &arguments.tls {
        None => security,
        Some(dir) => security.with_tls(certificates::open(dir)?),
    };
    Ok(match region(arguments)? {
        None => security,
        Some(region) => security.in_region(region),
    })
}

/// Adds the keys for encryption at rest to `security`, if `--keys` is given.
pub(super) fn with_keys(arguments: &Arguments, security: Security) -> Result<Security, Failure> {
    let Some(provider) = &arguments.keys else {
        return Ok(security);
    };
    if provider == keys::NONE {
        return Ok(security.storing_clear(true));
    }
    let keys = keys::open(provider, &arguments.data_dir, arguments.cluster)?;
    Ok(security.with_keys(keys))
}

/// Loads the map of regions and the region's certificates, or returns `None` without `--map`.
fn region(arguments: &Arguments) -> Result<Option<Region>, Failure> {
    let (Some(map), Some(dir)) = (&arguments.map, &arguments.region_tls) else {
        return Ok(None);
    };
    let region = Region::open(map, certificates::open(dir)?);
    let location = format!("--map {}", map.display());
    let region = region.map_err(|error| refusal::of_engine(&error, &location))?;
    let address = arguments.peering.as_ref().map(|location| {
        let found = location.resolve().map_err(|error| {
            let location = format!("--peering {location}");
            Failure::new(&cluster::CANNOT_LISTEN, error.to_string(), location)
        })?;
        Ok(found.first().copied())
    });
    Ok(Some(region.listening_on(address.transpose()?.flatten())))
}

/// Returns the addresses from `--nodes` and `--listen`, which override those in the data folder.
pub(super) fn addresses(arguments: &Arguments) -> Addresses {
    let nodes = arguments.nodes.iter();
    let addresses = nodes.fold(Addresses::default(), |addresses, node| {
        addresses.with_node(node.id, node.address.clone())
    });
    match &arguments.listen {
        Some(host) => addresses.with_listen(host.clone()),
        None => addresses,
    }
}

/// Returns the options of the archived log, or `None` unless `--log-archive-max` or `--cold` enables
/// it.
pub(super) fn archive_options(arguments: &Arguments) -> Option<ArchiveOptions> {
    if arguments.log_archive_max.is_none() && arguments.cold.is_none() {
        return None;
    }
    let usual = ArchiveOptions::default();
    Some(ArchiveOptions {
        bytes_max: arguments.log_archive_max.unwrap_or(usual.bytes_max),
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

/// Returns the requested I/O driver, or by default the best driver that works on this machine.
pub(crate) fn driver(requested: Option<Io>) -> engine::config::Io {
    match requested {
        None => engine::config::Io::detect(),
        Some(Io::Glommio) => engine::config::Io::Glommio,
        Some(Io::Threads) => engine::config::Io::Threads,
    }
}

#[test]
fn each_flag_sets_its_option() {
    use clap::{Args, Command, FromArgMatches};
    use engine::ByteSize;

    let line = "start --data-dir d --io threads --cpus 0,1 --connections-max 9 --log-max 16GiB --snapshot-after 3GiB --log-keep 7GiB \
        --fetch-rate 1MiB --scrub-rate 0 --awake-us 77 --log-archive-max 1GiB --tigerbeetle 0.0.0.0:3000 --tigerbeetle-anywhere --cluster 7";
    let matches =
        Arguments::augment_args(Command::new("start")).get_matches_from(line.split_whitespace());
    let arguments = Arguments::from_arg_matches(&matches).expect("the flags are valid");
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
