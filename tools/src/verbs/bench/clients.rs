//! The flags that make `quorate bench` send its load through clients, as applications do. That load may also go to an
//! existing cluster.

use std::path::PathBuf;
use std::time::Duration;

use bench::clients::{ClientLoad, Existing, FIRST_LEDGER};
use clap::{ArgGroup, Args, ValueEnum};
use engine::addresses::place::Place;
use engine::clock::SystemClock;
use jiff::tz::TimeZone;

use crate::catalogue::usage;
use crate::failure::Failure;
use crate::instants::{SECOND, TypedTime, display_instant, parse_instant};
use crate::nodes::Nodes;
use crate::quantity::{parse_cluster, parse_positive_duration};

/// The flags that apply only to the load that is sent directly to the leaders.
const UNHEEDED: [&str; 4] = ["scrape", "across", "connections", "window"];
/// The flags that apply only to a temporary cluster.
const OF_TEMPORARY: [&str; 10] = [
    "tls",
    "rules",
    "replicas",
    "cores",
    "keys",
    "cold",
    "start_flags",
    "reserve_transfers",
    "preallocate",
    "unprepared_too",
];
const DISCOVERY_TIMEOUT: Duration = Duration::from_secs(3);

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Workload {
    Plain,
    Bank,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, ValueEnum)]
enum Protocol {
    Native,
    Tigerbeetle,
    Http,
}

/// Flags of the load through clients. None has an environment variable, so that a cluster is never loaded by accident.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Through clients")]
#[command(group = ArgGroup::new("as_clients").args(["workload", "protocol", "addresses"]).multiple(true).conflicts_with_all(UNHEEDED))]
pub(crate) struct Clients {
    /// Send this mix of requests through clients, as applications do: plain has transfers between
    /// accounts without limits, and bank has random ids, skewed accounts, holds and their posts, fees,
    /// exchanges, balance reads and statements [default: plain]
    #[arg(long, value_enum)]
    workload: Option<Workload>,

    /// Number of requests in 100 in which one payment of the workload bank is refused for lack of funds
    #[arg(long, value_name = "N", requires = "workload", value_parser = clap::value_parser!(u8).range(0..=100))]
    refusals: Option<u8>,

    /// Give the holds of the workload bank this timeout; it must outlast the run [default: none]
    #[arg(long, value_name = "TIME", requires = "workload", conflicts_with = "protocol", value_parser = parse_positive_duration)]
    hold_timeout: Option<Duration>,

    /// Attach this many bytes to every transfer
    #[arg(long, value_name = "BYTES", requires = "workload", conflicts_with = "protocol", value_parser = clap::value_parser!(u16).range(0..=4096))]
    attach: Option<u16>,

    /// Send the load through Quorate's ledger client, in TigerBeetle's protocol through the nodes'
    /// gateways, or to the HTTP API [default: native]
    #[arg(long, value_enum)]
    protocol: Option<Protocol>,

    /// Load the running cluster at these nodes instead of a temporary one. With --protocol tigerbeetle,
    /// name all its gateways, or the replicas of a TigerBeetle
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', conflicts_with_all = OF_TEMPORARY)]
    addresses: Vec<Place>,

    /// Allow the benchmark to add accounts and transfers to that cluster, which can never be removed
    #[arg(long, requires = "addresses")]
    write_for_ever: bool,

    /// Number of that cluster; --protocol tigerbeetle needs it [default: the cluster at the addresses]
    #[arg(long, value_name = "ID", requires = "addresses", value_parser = parse_cluster)]
    cluster: Option<u64>,

    /// Connect to that cluster over TLS, with the client's certificate in this folder
    #[arg(long, value_name = "DIR", requires = "addresses")]
    certificate: Option<PathBuf>,

    /// First of the ledgers to use there, one for each group. They must hold no accounts but the benchmark's
    #[arg(long, value_name = "N", default_value_t = FIRST_LEDGER, requires = "addresses")]
    first_ledger: u32,

    /// Begin the load at this time, as in "2026-06-30 14:05", so that several machines load the cluster
    /// together. It is UTC unless it names a zone
    #[arg(long, value_name = "WHEN", requires = "addresses", conflicts_with = "repeats", value_parser = parse_instant)]
    start_at: Option<TypedTime>,
}

impl Clients {
    pub(super) const fn is_existing(&self) -> bool {
        !self.addresses.is_empty()
    }

    /// Returns the load that the flags describe, or `None` if the load is to bypass the clients and go directly to the
    /// leaders.
    pub(super) fn load(
        &self,
        has_random_ids: bool,
        has_tls: bool,
    ) -> Result<Option<ClientLoad>, Failure> {
        if self.workload.is_none() && self.protocol.is_none() && !self.is_existing() {
            return Ok(None);
        }
        self.check(has_tls)?;
        let mut load = ClientLoad::default();
        load.uses_http = self.protocol == Some(Protocol::Http);
        load.refusing = self.refusals.unwrap_or(0);
        load.hold_timeout = self.hold_timeout.unwrap_or_default();
        load.attachment_bytes = self.attach.unwrap_or(0);
        load.is_bank = self.workload == Some(Workload::Bank);
        load.has_random_ids = has_random_ids;
        load.uses_gateways = self.protocol == Some(Protocol::Tigerbeetle);
        load.first_ledger = Some(self.first_ledger);
        load.not_before_unix_ns = self.start_at.as_ref().map(start).transpose()?.unwrap_or(0);
        load.existing = self
            .is_existing()
            .then(|| self.existing(load.uses_gateways))
            .transpose()?;
        Ok(Some(load))
    }

    /// Rejects invalid combinations of flags that clap cannot detect, because they depend on the flags' values.
    fn check(&self, has_tls: bool) -> Result<(), Failure> {
        let protocol = self.protocol.unwrap_or(Protocol::Native);
        let (cause, flags) = if self.refusals.is_some() && self.workload != Some(Workload::Bank) {
            (
                "only the accounts of the workload bank have limits that refuse a payment",
                "--refusals and --workload",
            )
        } else if self.hold_timeout.is_some() && self.workload != Some(Workload::Bank) {
            (
                "only the workload bank has holds",
                "--hold-timeout and --workload",
            )
        } else if has_tls && protocol != Protocol::Native {
            (
                "the benchmark has TLS only with the protocol native",
                "--with-tls and --protocol",
            )
        } else if self.is_existing() && protocol == Protocol::Http {
            (
                "the benchmark loads only the HTTP API of its own temporary cluster",
                "--addresses and --protocol",
            )
        } else {
            return Ok(());
        };
        Err(Failure::new(&usage::VALUES_CONTRADICT, cause, flags))
    }

    fn existing(&self, uses_gateways: bool) -> Result<Existing, Failure> {
        let refuse = |cause: &str, flag, fix: &str| {
            Err(Failure::new(&usage::COMMAND_LINE, cause, flag).with_fix(vec![fix.to_owned()]))
        };
        if !self.write_for_ever {
            let first = self.first_ledger;
            let cause = format!(
                "the benchmark would slow this cluster, and add accounts and transfers to its ledgers from {first} on; \
                 they stay for ever, also in its backups, exports and stream of changes"
            );
            return refuse(
                &cause,
                "--addresses",
                "if that is what you want, add  --write-for-ever",
            );
        }
        match self.cluster {
            _ if !uses_gateways => {
                let nodes = Nodes::new(
                    self.cluster,
                    self.addresses.clone(),
                    self.certificate.clone(),
                );
                nodes.discover(DISCOVERY_TIMEOUT).map(Existing::Nodes)
            }
            _ if self.certificate.is_some() => refuse(
                "TigerBeetle's clients have no TLS",
                "--certificate",
                "run  quorate proxy  with the certificate, and give its addresses",
            ),
            None => refuse(
                "TigerBeetle's protocol cannot ask for the cluster's number",
                "--protocol",
                "add  --cluster ID",
            ),
            Some(cluster) => Ok(Existing::Gateways(cluster, self.addresses.clone())),
        }
    }
}

/// Returns the wall-clock time of `--start-at`, which must lie within the next day.
fn start(typed: &TypedTime) -> Result<u64, Failure> {
    let (now, wrong) = (SystemClock.wall(), |cause| {
        Failure::new(&usage::COMMAND_LINE, cause, "--start-at")
    });
    let start = typed.resolve(&TimeZone::UTC, now).map_err(wrong)?.first;
    match (now..now + 86_400 * SECOND).contains(&start) {
        true => Ok(start),
        false => Err(wrong(format!(
            "{} is not within the next day; it is {} now",
            display_instant(start),
            display_instant(now)
        ))),
    }
}
