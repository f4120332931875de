//! The flags that identify a running cluster, the connections to its nodes, and the errors for
//! nodes that do not answer.

use std::env;
use std::net::SocketAddr;
use std::path::PathBuf;
use std::sync::OnceLock;
use std::time::Duration;

use clap::Args;
use engine::addresses::place::Place;
use engine::clock::SystemClock;
use engine::tls::Tls;
use engine::{Client, Layout};
use net::client::{ClientConnection, ClientError, ClientOptions};
use net::refusal::Refusal;
use net::session::SessionError;

use crate::catalogue::cluster;
use crate::certificates;
use crate::failure::Failure;
use crate::quantity::parse_cluster;

/// The flags that name a cluster and the addresses of its nodes.
#[derive(Clone, Debug, Args)]
pub(crate) struct Nodes {
    /// Number of the cluster
    #[arg(long, value_name = "ID", env = "QUORATE_CLUSTER", value_parser = parse_cluster)]
    pub(crate) cluster: u64,

    /// Addresses of the nodes (the port of core 0), separated by commas
    #[arg(
        long,
        value_name = "HOST:PORT",
        value_delimiter = ',',
        required = true,
        env = "QUORATE_ADDRESSES"
    )]
    pub(crate) addresses: Vec<Place>,

    /// Connect over TLS with the certificate in this folder, which `quorate cert` creates
    #[arg(long, value_name = "DIR", env = "QUORATE_TLS")]
    pub(crate) tls: Option<PathBuf>,

    /// The certificates from the `--tls` folder, once they are loaded.
    #[arg(skip)]
    opened: OnceLock<Tls>,
}

/// The reason why a node's state is unknown.
#[derive(Debug, thiserror::Error)]
pub(crate) enum Silence {
    /// The query failed.
    #[error(transparent)]
    Connection(#[from] ClientError),
    /// The node's answer cannot be parsed.
    #[error("its answer cannot be read: this tool and the node have different versions")]
    Report,
}

impl Silence {
    /// Returns whether the TLS handshake failed, or the certificate does not permit the request.
    fn is_insecure(&self) -> bool {
        match self {
            Self::Connection(ClientError::Session(SessionError::ToldOff(refusal))) => {
                matches!(refusal, Refusal::TlsNeeded | Refusal::NotAllowed(_))
            }
            Self::Connection(error) => certificates::fault_of(error).is_some(),
            Self::Report => false,
        }
    }

    /// Returns the node's cluster, if the node answered that it belongs to another one.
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
    pub(crate) fn new(cluster: u64, addresses: Vec<Place>, tls: Option<PathBuf>) -> Self {
        Self {
            cluster,
            addresses,
            tls,
            opened: OnceLock::new(),
        }
    }

    /// Loads the certificates that `--tls` names. Call it before any request.
    pub(crate) fn open_certificates(&self) -> Result<(), Failure> {
        if let (Some(dir), None) = (&self.tls, self.opened.get()) {
            let tls = certificates::open_valid(dir)?;
            self.opened.get_or_init(|| tls);
        }
        Ok(())
    }

    /// Returns the certificates, if `--tls` was given and they have been loaded.
    pub(crate) fn tls(&self) -> Option<&Tls> {
        self.opened.get()
    }

    /// Returns a client of the cluster that uses these certificates.
    pub(crate) fn client(&self, layout: Layout) -> Client {
        let client = Client::new(layout, u128::from(SystemClock.wall()));
        match self.opened.get() {
            Some(tls) => client.with_tls(tls.clone()),
            None => client,
        }
    }

    /// Calls `ask` with each IP address of a host name until one succeeds. If all fail, a refusal
    /// by a node is returned in preference to a connection error, because it is more informative.
    pub(crate) fn ask_at<T>(
        place: &Place,
        mut ask: impl FnMut(SocketAddr) -> Result<T, Silence>,
    ) -> Result<(SocketAddr, T), Silence> {
        let mut failure: Option<Silence> = None;
        for address in place.resolve().map_err(ClientError::Io)? {
            match ask(address) {
                Ok(told) => return Ok((address, told)),
                Err(error) => {
                    let is_told = matches!(error, Silence::Connection(ClientError::Session(_)));
                    failure = failure.filter(|_| !is_told).or(Some(error));
                }
            }
        }
        Err(failure.expect("a name that was found has an address"))
    }

    /// Returns the error for the case that none of the addresses answered as a node of the cluster,
    /// with the reason for each.
    pub(crate) fn unanswered<'a>(
        &self,
        silent: impl Iterator<Item = (&'a str, &'a Silence)>,
    ) -> Failure {
        let (mut causes, mut theirs, mut is_insecure) = (Vec::new(), None, false);
        for (address, silence) in silent {
            causes.push(format!("{address}: {silence}"));
            theirs = theirs.or(silence.other_cluster());
            is_insecure |= silence.is_insecure();
        }
        let cause = causes.join("\n");
        if is_insecure {
            return Failure::new(&cluster::CERTIFICATE_REFUSED, cause, self.places());
        }
        let Some(theirs) = theirs else {
            return Failure::new(&cluster::NOBODY_ANSWERS, cause, self.places());
        };
        Failure::new(&cluster::WRONG_CLUSTER, cause, cluster_as_given()).with_fix(vec![
            format!("if the addresses are right, use --cluster {theirs}"),
            "if the cluster is right, give --addresses of its own nodes".to_owned(),
        ])
    }

    /// Connects to the core that listens at this address.
    pub(crate) fn connect(
        &self,
        address: SocketAddr,
        timeout: Duration,
    ) -> Result<ClientConnection, ClientError> {
        let options = ClientOptions {
            timeout,
            clock: || SystemClock.now().0,
            ..ClientOptions::new(self.cluster)
        };
        match self.opened.get() {
            None => ClientConnection::connect_with(address, options),
            Some(tls) => ClientConnection::connect_secured(address, options, tls.credentials()),
        }
    }

    /// Returns all addresses as text for error messages.
    pub(crate) fn places(&self) -> String {
        let places: Vec<String> = self.addresses.iter().map(ToString::to_string).collect();
        places.join(", ")
    }
}

/// Describes where the cluster number came from: the command line, or else the environment.
fn cluster_as_given() -> String {
    let words = env::args_os().map(|word| word.to_string_lossy().into_owned());
    let mut words = words.skip_while(|word| word != "--cluster" && !word.starts_with("--cluster="));
    match (words.next(), words.next()) {
        (Some(flag), _) if flag.contains('=') => flag,
        (Some(flag), Some(value)) => format!("{flag} {value}"),
        _ => format!(
            "QUORATE_CLUSTER={} in the environment",
            env::var("QUORATE_CLUSTER").unwrap_or_default()
        ),
    }
}
