//! The flags `--region NAME=…` and `--tls NAME=…`, with which a command reaches several clusters.

use std::path::{Path, PathBuf};

use engine::addresses::place::Place;
use engine::tls::Tls;
use net::tls::name::Holder;

use crate::catalogue::usage;
use crate::certificates;
use crate::failure::Failure;
use crate::nodes::Nodes;

/// The values of a flag like `--region` or `--tls`, each with the name of its region.
pub(crate) type Named<'a> = &'a [(String, String)];

pub(crate) fn parse_named(text: &str) -> Result<(String, String), String> {
    let halves = text
        .split_once('=')
        .filter(|(name, value)| !name.is_empty() && !value.is_empty());
    let (name, value) =
        halves.ok_or("begin with the region's name and an equals sign, as in de=")?;
    Ok((name.to_owned(), value.to_owned()))
}

/// Returns the values that a flag gives for a region.
pub(crate) fn given<'a>(values: Named<'a>, region: &'a str) -> impl Iterator<Item = &'a str> {
    let own = values.iter().filter(move |(name, _)| name == region);
    own.map(|(_, value)| value.as_str())
}

/// Returns the nodes of a region, and its operator's certificate if one is given. The nodes are reached
/// with a client's or a node's certificate if there is one.
pub(crate) fn nodes_of(
    hosts: Named<'_>,
    tls: Named<'_>,
    region: &str,
    cluster: Option<u64>,
) -> Result<(Nodes, Option<Tls>), Failure> {
    let (mut addresses, mut config) = (Vec::new(), None);
    for value in given(hosts, region) {
        if Path::new(value).is_file() {
            config = Some(PathBuf::from(value));
            continue;
        }
        for address in value.split(',') {
            addresses.push(address.parse::<Place>().map_err(|error| {
                let cause = format!("{address} is neither a file nor an address: {error}");
                let fix = "give HOST:PORT of a node, or its settings file".to_owned();
                Failure::new(&usage::CONFIGURATION, cause, "--region").with_fix(vec![fix])
            })?);
        }
    }
    let (mut client, mut operator) = (None, None);
    for dir in given(tls, region).map(PathBuf::from) {
        let tls = certificates::open_valid(&dir)?;
        match tls.certificate().name.holder {
            Holder::Operator(_) => operator = Some((dir, tls)),
            _ => client = Some(dir),
        }
    }
    let dir = client.or_else(|| Some(operator.as_ref()?.0.clone()));
    let nodes = Nodes::new(cluster, addresses, dir).with_config(config);
    Ok((nodes, operator.map(|(_, tls)| tls)))
}
