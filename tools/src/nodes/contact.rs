//! Works out which cluster a command talks to, from its flags or from a node's settings file.
//!
//! - Without addresses, or with `--config`, the settings file and its data folder supply the
//!   cluster's number, the addresses and the certificates.
//! - Without a cluster's number, the certificate or the nodes themselves supply it.

use std::env;
use std::path::{Path, PathBuf};
use std::time::Duration;

use engine::addresses::Addresses;
use engine::addresses::place::Place;
use engine::folder::Folder;
use engine::tls::Tls;
use net::handshake::WHICH_CLUSTER;

use super::{Nodes, QueryError, connect, in_parallel, typed, unanswered};
use crate::catalogue::usage;
use crate::certificates;
use crate::failure::Failure;
use crate::settings::given::USUAL_FILE;
use crate::verbs::start;

/// The timeout for finding out who listens at an address.
const TIMEOUT: Duration = Duration::from_secs(3);

/// The cluster that a command talks to.
#[derive(Clone, Debug)]
pub(crate) struct Contact {
    pub(crate) cluster: u64,
    pub(crate) addresses: Vec<Place>,
    pub(crate) tls: Option<Tls>,
}

/// The details for contacting a cluster, read from a node's settings file and data folder.
struct Settings {
    cluster: u64,
    /// The node's own addresses, followed by the other nodes' addresses as of the time when this node was formatted.
    addresses: Vec<Place>,
    tls: Option<PathBuf>,
}

impl Contact {
    pub(super) fn of(flags: &Nodes) -> Result<Self, Failure> {
        let is_read = flags.config.is_some() || flags.addresses.is_empty();
        let settings = is_read
            .then(|| Settings::read(flags.config.as_deref()))
            .transpose()?;
        let folder = flags
            .tls
            .as_ref()
            .or_else(|| settings.as_ref()?.tls.as_ref());
        let tls = folder
            .map(|dir| certificates::open_valid(dir))
            .transpose()?;
        let known = (flags.cluster)
            .or_else(|| Some(settings.as_ref()?.cluster))
            .or_else(|| Some(tls.as_ref()?.certificate().name.cluster));
        let cluster = known.map_or_else(|| cluster_at(&flags.addresses), Ok)?;
        // A file that is named on the command line wins over addresses from the environment.
        let is_typed = typed("--addresses").is_some();
        let addresses = match settings.filter(|_| !is_typed) {
            Some(settings) => vec![first_to_answer(settings.addresses, cluster, tls.as_ref())?],
            None => flags.addresses.clone(),
        };
        Ok(Self {
            cluster,
            addresses,
            tls,
        })
    }
}

impl Settings {
    fn read(file: Option<&Path>) -> Result<Self, Failure> {
        let is_set = |name| env::var_os(name).is_some();
        let has_node = file.is_some() || is_set("QUORATE_CONFIG") || is_set("QUORATE_DATA_DIR");
        if !has_node && !Path::new(USUAL_FILE).try_exists().unwrap_or(true) {
            let cause = format!("no address is given, and there is no settings file {USUAL_FILE}");
            return Err(Failure::new(
                &usage::NO_CLUSTER_NAMED,
                cause,
                "the command line",
            ));
        }
        let node = start::operation::read_file(file)?;
        let given = (node.nodes.iter()).fold(Addresses::default(), |given, moved| {
            given.with_node(moved.id, moved.address.clone())
        });
        let contacts = Folder::contacts(&node.data_dir, given, node.listen.as_ref());
        let (cluster, addresses) = contacts.map_err(|error| {
            let cause = format!("{error}, or this user may not read it");
            Failure::new(
                &usage::NO_CLUSTER_NAMED,
                cause,
                node.data_dir.display().to_string(),
            )
        })?;
        Ok(Self {
            cluster,
            addresses,
            tls: node.tls.clone(),
        })
    }
}

/// Returns the first of the addresses at which a node answers. The other addresses may belong to former members, and
/// the node that answers lists the current members anyway.
fn first_to_answer(
    mut addresses: Vec<Place>,
    cluster: u64,
    tls: Option<&Tls>,
) -> Result<Place, Failure> {
    addresses.dedup();
    let mut silent = Vec::new();
    for host in addresses {
        match Nodes::query_at(&host, |address| {
            Ok(connect(cluster, tls, address, TIMEOUT)?)
        }) {
            Ok(_) => return Ok(host),
            Err(silence) => silent.push((host, silence)),
        }
    }
    Err(unanswered(silent))
}

/// Returns the number of the cluster at these addresses. A node has that number in its refusal of
/// [`WHICH_CLUSTER`].
fn cluster_at(addresses: &[Place]) -> Result<u64, Failure> {
    let answers = in_parallel(addresses, |host| {
        match Nodes::query_at(host, |address| {
            Ok(connect(WHICH_CLUSTER, None, address, TIMEOUT)?)
        }) {
            Ok(_) => Ok(WHICH_CLUSTER),
            Err(silence) => silence.other_cluster().ok_or(silence),
        }
    });
    let (mut found, mut silent) = (
        Vec::<(&Place, u64)>::new(),
        Vec::<(&Place, QueryError)>::new(),
    );
    for (host, answer) in addresses.iter().zip(answers) {
        match answer {
            Ok(cluster) => found.push((host, cluster)),
            Err(silence) => silent.push((host, silence)),
        }
    }
    let Some(&(first, cluster)) = found.first() else {
        return Err(unanswered(silent));
    };
    match found.iter().find(|(_, other)| *other != cluster) {
        None => Ok(cluster),
        Some((host, other)) => {
            let cause =
                format!("{first} belongs to cluster {cluster}, but {host} to cluster {other}");
            let fix = "give the addresses of one cluster, or choose one with --cluster".to_owned();
            Err(Failure::new(&usage::NO_CLUSTER_NAMED, cause, "--addresses").with_fix(vec![fix]))
        }
    }
}
