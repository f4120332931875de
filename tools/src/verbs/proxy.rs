//! `quorate proxy`: forwards connections of TigerBeetle's clients, which have no TLS, to nodes over
//! TLS.

use std::io::{self, Write};
use std::net::SocketAddr;
use std::path::PathBuf;

use clap::Args;
use engine::addresses::place::Place;
use engine::local_users::LocalUsers;
use net::tls::name::Holder;
use serde::Serialize;

use crate::answer::{Answer, SCHEMA_VERSION, to_json};
use crate::catalogue::{cluster, environment, internal, usage};
use crate::certificates;
use crate::choices::Output;
use crate::ending;
use crate::failure::Failure;
use crate::relay::{Relay, parse_user};

const EXAMPLES: &str = "\
Examples:
  quorate proxy --gateways 10.0.0.1:3000,10.0.0.2:3000,10.0.0.3:3000 --tls tls/client-payments
  quorate proxy --gateways 10.0.0.1:3000 --tls tls/client-payments --listen 127.0.0.1:3100

The command prints the addresses to give to the client, one for each address in --gateways. It runs \
until it receives SIGTERM or SIGINT.";

/// Flags of `quorate proxy`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    /// Addresses of the nodes' TigerBeetle gateways (`quorate start --tigerbeetle`). Any order
    /// works, but the order of `quorate format --nodes` saves a network hop
    #[arg(long, value_name = "HOST:PORT", value_delimiter = ',', required = true)]
    pub(crate) gateways: Vec<Place>,

    /// Folder with a client certificate, which `quorate cert add client` creates
    #[arg(long, value_name = "DIR", env = "QUORATE_TLS")]
    pub(crate) tls: PathBuf,

    /// Loopback address to listen on for the first node; the other nodes get the following ports
    #[arg(long, value_name = "IP:PORT", default_value = "127.0.0.1:3000", value_parser = parse_loopback)]
    pub(crate) listen: SocketAddr,

    /// Ids of further users whose processes may connect, besides root and the user of the proxy
    #[arg(long, value_name = "UID", value_delimiter = ',', value_parser = parse_user)]
    pub(crate) user: Vec<u32>,
}

#[derive(Serialize)]
struct Listening {
    schema_version: u32,
    addresses: Vec<SocketAddr>,
}

pub(crate) fn run(arguments: &Arguments, output: Output) -> Result<Answer, Failure> {
    let location = format!("--listen {}", arguments.listen);
    let ending = ending::listen(|| false, String::new());
    ending.map_err(|error| {
        Failure::new(
            &environment::OPEN_FILES,
            error.to_string(),
            location.as_str(),
        )
    })?;
    let tls = certificates::open_valid(&arguments.tls)?;
    let holder = tls.certificate().name.holder;
    if !matches!(holder, Holder::Client(_)) {
        let cause = format!(
            "the certificate is that of {holder}, and only a client's certificate can move money"
        );
        let fix = vec!["quorate cert add client NAME".to_owned()];
        let location = arguments.tls.display().to_string();
        return Err(Failure::new(&cluster::CERTIFICATE, cause, location).with_fix(fix));
    }
    if usize::from(u16::MAX - arguments.listen.port()) < arguments.gateways.len() {
        let cause = "the proxy needs one port for each node, and there are too few above this one";
        return Err(Failure::new(&usage::VALUES_CONTRADICT, cause, location));
    }
    let users = LocalUsers::new(&arguments.user);
    let relay = Relay::open(arguments.listen, &arguments.gateways, tls, users);
    let relay = relay
        .map_err(|error| Failure::new(&cluster::CANNOT_LISTEN, error.to_string(), &*location))?;
    let addresses = relay.addresses().to_vec();
    let announcement = match output {
        Output::Text => {
            let addresses: Vec<String> = addresses.iter().map(ToString::to_string).collect();
            format!("addresses for your client: {}\n", addresses.join(","))
        }
        Output::Json => to_json(&Listening {
            schema_version: SCHEMA_VERSION,
            addresses,
        }),
    };
    // If the reader has closed the pipe, the output is not needed.
    let _ = io::stdout().lock().write_all(announcement.as_bytes());
    let ended = relay.run();
    Err(Failure::new(
        &internal::RUN_FAILED,
        format!("the proxy has failed: {ended}"),
        location,
    ))
}

fn parse_loopback(text: &str) -> Result<SocketAddr, String> {
    let address: Result<SocketAddr, _> = text.parse();
    let address = address.map_err(|_| "expected an address with a port, as 127.0.0.1:3000")?;
    match address {
        SocketAddr::V4(address) if address.ip().is_loopback() => Ok(address.into()),
        _ => Err("expected an address of the loopback, as 127.0.0.1:3000, because the client's connection is not encrypted".to_owned()),
    }
}
