//! Opens the port of the HTTP API for `quorate start --http`.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};

use api::Api;
use engine::Options;
use engine::gateway::GatewayOptions;
use engine::local_users::LocalUsers;
use engine::security::Security;

use super::Arguments;
use crate::catalogue::{cluster, usage};
use crate::failure::Failure;

/// Returns the address of the API, if it is turned on and may listen there.
pub(super) fn address(
    arguments: &Arguments,
    security: &Security,
) -> Result<Option<SocketAddr>, Failure> {
    let Some(host) = &arguments.http else {
        return Ok(None);
    };
    let found = host
        .resolve()
        .map_err(|error| cannot_listen(&error, arguments))?;
    match found.first() {
        Some(address) if !Api::may_listen(*address, security) => {
            let cause = "other machines can reach this address, and the node has no --tls";
            Err(Failure::new(
                &usage::HTTP_OPEN,
                cause,
                format!("--http {host}"),
            ))
        }
        address => Ok(address.copied()),
    }
}

/// Makes sure that a node in a region has a gateway, through which the API pays other regions. Without
/// `--tigerbeetle`, the gateway listens on the loopback, and only the node's own user may use it.
pub(super) fn with_gateway(
    arguments: &Arguments,
    options: &mut Options,
    security: Security,
) -> Result<Security, Failure> {
    if arguments.http.is_none() || security.region().is_none() {
        return Ok(security);
    }
    let Some(gateway) = &options.tigerbeetle else {
        let free = TcpListener::bind((Ipv4Addr::LOCALHOST, 0)).and_then(|port| port.local_addr());
        options.tigerbeetle = Some(GatewayOptions {
            address: free.map_err(|error| cannot_listen(&error, arguments))?,
            anywhere: false,
        });
        return Ok(security.with_gateway_users(LocalUsers::new(&[])));
    };
    let ip = gateway.address.ip();
    if ip.is_loopback() || ip.is_unspecified() || gateway.anywhere {
        return Ok(security);
    }
    let cause =
        "the HTTP API pays other regions through the gateway, and reaches it on the loopback";
    let fix = format!("give  --tigerbeetle 0.0.0.0:{}", gateway.address.port());
    Err(
        Failure::new(&usage::VALUES_CONTRADICT, cause, "--http and --tigerbeetle")
            .with_fix(vec![fix]),
    )
}

pub(super) fn cannot_listen(error: &std::io::Error, arguments: &Arguments) -> Failure {
    let location = String::from_iter(
        arguments
            .http
            .iter()
            .map(|location| format!("--http {location}")),
    );
    let fix = vec!["choose a free port on this machine".to_owned()];
    Failure::new(&cluster::CANNOT_LISTEN, error.to_string(), location).with_fix(fix)
}
