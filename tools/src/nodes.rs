//! The flags that identify a running cluster, the connections to its nodes, and the errors for
//! nodes that do not answer.

mod contact;
pub(crate) mod regions;

use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;
use std::{env, thread};

use clap::Args;
use engine::Client;
use engine::addresses::place::Place;
use engine::client::discovery::Discovery;
use engine::clock::SystemClock;
use engine::tls::Tls;
use ledger::directory::Directory;
use net::client::{ClientConnection, ClientError, ClientOptions};
use net::refusal::Refusal;
use net::session::SessionError;

pub(crate) use self::contact::Contact;
use crate::catalogue::cluster;
use crate::certificates;
use crate::failure::Failure;
use crate::quantity::parse_cluster;

/// The flags that name a cluster and the addresses of its nodes.
#[derive(Clone, Debug, Args)]
pub(crate) struct Nodes {
    /// Number of the cluster; nodes of any other cluster refuse the command [default: the cluster
    /// at the addresses]
    #[arg(long, value_name = "ID", env = "QUORATE_CLUSTER", value_parser = parse_cluster)]
    cluster: Option<u64>,

    /// Addresses of nodes (the port of core 0), separated by commas. One is enough, because a node
    /// names the others [default: from the settings file]
    #[arg(
        long,
        value_name = "HOST:PORT",
        value_delimiter = ',',
        env = "QUORATE_ADDRESSES"
    )]
    addresses: Vec<Place>,

    /// Connect over TLS with the certificate in this folder, which `quorate cert` creates
    #[arg(long, value_name = "DIR", env = "QUORATE_TLS")]
    tls: Option<PathBuf>,

    /// Settings file of a node on this machine, which supplies the cluster, the addresses and the
    /// certificates [default: without addresses, the file that `quorate start` reads]
    #[arg(long, value_name = "FILE")]
    config: Option<PathBuf>,

    /// The cluster that the flags name, once it has been worked out.
    #[arg(skip)]
    contact: OnceLock<Contact>,
}

/// The reason why a node's state is unknown.
#[derive(Debug, thiserror::Error)]
pub(crate) enum QueryError {
    #[error(transparent)]
    Connection(#[from] ClientError),
    /// The node's answer cannot be parsed.
    #[error("its answer cannot be read: this tool and the node have different versions")]
    Report,
    /// The node has no answer yet.
    #[error("it is still starting")]
    Starting,
}

impl QueryError {
    /// Returns whether the TLS handshake failed, or the certificate does not permit the request.
    fn is_insecure(&self) -> bool {
        match self {
            Self::Connection(ClientError::Session(SessionError::ToldOff(refusal))) => {
                matches!(
                    refusal,
                    Refusal::TlsNeeded | Refusal::NotAllowed(_) | Refusal::OtherUser(_)
                )
            }
            Self::Connection(error) => certificates::fault_of(error).is_some(),
            Self::Report | Self::Starting => false,
        }
    }

    /// Returns the number of the node's cluster, if the node answered that it belongs to a different cluster.
    pub(crate) const fn other_cluster(&self) -> Option<u64> {
        match self {
            Self::Connection(ClientError::Session(SessionError::ToldOff(
                Refusal::WrongCluster(theirs),
            ))) => Some(*theirs),
            _ => None,
        }
    }
}

impl Nodes {
    pub(crate) fn new(cluster: Option<u64>, addresses: Vec<Place>, tls: Option<PathBuf>) -> Self {
        Self {
            cluster,
            addresses,
            tls,
            config: None,
            contact: OnceLock::new(),
        }
    }

    /// Takes the addresses from this settings file. The certificates come from the file too, unless a flag has named
    /// them.
    pub(crate) fn with_config(mut self, config: Option<PathBuf>) -> Self {
        self.config = config;
        self
    }

    /// Returns the cluster's number, addresses and certificates.
    pub(crate) fn contact(&self) -> Result<&Contact, Failure> {
        if let Some(contact) = self.contact.get() {
            return Ok(contact);
        }
        let contact = Contact::of(self)?;
        Ok(self.contact.get_or_init(|| contact))
    }

    /// Acts as [`Self::discover_any`], for a command that needs the built-in ledger.
    pub(crate) fn discover(&self, timeout: Duration) -> Result<Discovery, Failure> {
        let discovery = self.discover_any(timeout)?;
        let Some(application) = &discovery.application else {
            return Ok(discovery);
        };
        let cause = format!(
            "this command needs the built-in ledger, and the cluster runs the application {}",
            admin::words::printable(&application.name)
        );
        Err(Failure::new(
            &cluster::NO_LEDGER,
            cause,
            self.addresses_text(),
        ))
    }

    /// Learns the cluster's layout and all its nodes from any node that answers, whichever application it runs.
    pub(crate) fn discover_any(&self, timeout: Duration) -> Result<Discovery, Failure> {
        let Contact {
            cluster,
            addresses,
            tls,
        } = self.contact()?;
        Discovery::new(*cluster, addresses, tls.clone(), timeout).map_err(|error| {
            let causes = error.causes.into_iter();
            unanswered(causes.map(|(host, cause)| (host, cause.into())))
        })
    }

    /// Returns a client for a cluster that runs the built-in ledger. The client's requests have this timeout.
    pub(crate) fn client(&self, timeout: Duration) -> Result<Client, Failure> {
        Ok(client_of(self.discover(timeout)?, timeout))
    }

    /// Acts as [`Self::client`], for a command that works with any application.
    pub(crate) fn client_of_any(&self, timeout: Duration) -> Result<Client, Failure> {
        Ok(client_of(self.discover_any(timeout)?, timeout))
    }

    /// Returns which group has each ledger.
    pub(crate) fn directory(&self, client: &mut Client) -> Result<Directory, Failure> {
        client.directory().map_err(|error| {
            crate::client::unanswered(&error, format!("group 0 at {}", self.addresses_text()))
        })
    }

    /// Calls `query` with each IP address of a host name until one succeeds. If all fail, a refusal
    /// by a node is returned in preference to a connection error, because it is more informative.
    pub(crate) fn query_at<T>(
        host: &Place,
        mut query: impl FnMut(SocketAddr) -> Result<T, QueryError>,
    ) -> Result<(SocketAddr, T), QueryError> {
        let mut failure: Option<QueryError> = None;
        for address in host.resolve().map_err(ClientError::Io)? {
            match query(address) {
                Ok(reply) => return Ok((address, reply)),
                Err(error) => {
                    let is_refusal =
                        matches!(error, QueryError::Connection(ClientError::Session(_)));
                    failure = failure.filter(|_| !is_refusal).or(Some(error));
                }
            }
        }
        Err(failure.expect("a name that was found has an address"))
    }

    /// Returns all addresses as text for error messages.
    pub(crate) fn addresses_text(&self) -> String {
        let addresses = self
            .contact
            .get()
            .map_or(&self.addresses, |contact| &contact.addresses);
        let texts: Vec<String> = addresses.iter().map(ToString::to_string).collect();
        texts.join(", ")
    }
}

impl Contact {
    /// Connects to the core that listens at this address.
    pub(crate) fn connect(
        &self,
        address: SocketAddr,
        timeout: Duration,
    ) -> Result<ClientConnection, ClientError> {
        connect(self.cluster, self.tls.as_ref(), address, timeout)
    }
}

fn client_of(discovery: Discovery, timeout: Duration) -> Client {
    let mut client = Client::discovered(discovery, u128::from(SystemClock.wall()));
    client.set_patience(timeout);
    client
}

fn connect(
    cluster: u64,
    tls: Option<&Tls>,
    address: SocketAddr,
    timeout: Duration,
) -> Result<ClientConnection, ClientError> {
    let options = ClientOptions {
        timeout,
        clock: || SystemClock.now().0,
        ..ClientOptions::new(cluster)
    };
    match tls {
        None => ClientConnection::connect_with(address, options),
        Some(tls) => ClientConnection::connect_secured(address, options, tls.credentials()),
    }
}

/// Calls `query` for all addresses at once, so that an unreachable node delays no other.
pub(crate) fn in_parallel<T: Send>(
    addresses: &[Place],
    query: impl Fn(&Place) -> T + Sync,
) -> Vec<T> {
    thread::scope(|scope| {
        let query = &query;
        let threads: Vec<_> = addresses
            .iter()
            .map(|host| scope.spawn(move || query(host)))
            .collect();
        let answers = threads.into_iter().map(thread::ScopedJoinHandle::join);
        answers
            .map(|answer| answer.expect("asking does not panic"))
            .collect()
    })
}

/// Returns the error for the case that none of the addresses answered as a node of the cluster,
/// with the reason for each.
pub(crate) fn unanswered(silent: impl IntoIterator<Item = (impl ToString, QueryError)>) -> Failure {
    let (mut addresses, mut causes, mut theirs, mut is_insecure) =
        (Vec::new(), Vec::new(), None, false);
    for (host, silence) in silent {
        let host = host.to_string();
        causes.push(format!("{host}: {silence}"));
        addresses.push(host);
        theirs = theirs.or(silence.other_cluster());
        is_insecure |= silence.is_insecure();
    }
    let (cause, addresses) = (causes.join("\n"), addresses.join(", "));
    if is_insecure {
        return Failure::new(&cluster::CERTIFICATE_REFUSED, cause, addresses);
    }
    let Some(theirs) = theirs else {
        return Failure::new(&cluster::NOBODY_ANSWERS, cause, addresses);
    };
    let variable = env::var("QUORATE_CLUSTER").ok();
    let variable = variable.map(|value| format!("QUORATE_CLUSTER={value} in the environment"));
    let origin = typed("--cluster").or(variable).unwrap_or(addresses);
    Failure::new(&cluster::WRONG_CLUSTER, cause, origin).with_fix(vec![
        format!("if the addresses are right, use --cluster {theirs}"),
        "if the cluster is right, give --addresses of its own nodes".to_owned(),
    ])
}

/// Returns a flag with its value, if it is on the command line and not taken from the environment.
fn typed(flag: &str) -> Option<String> {
    let words = env::args_os().map(|word| word.to_string_lossy().into_owned());
    let mut words = words.skip_while(|word| word.split('=').next() != Some(flag));
    match words.next()? {
        joined if joined.contains('=') => Some(joined),
        _ => Some(format!("{flag} {}", words.next()?)),
    }
}
