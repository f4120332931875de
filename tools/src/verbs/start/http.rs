//! Opens the port of the HTTP API for `quorate start --http`.

use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::path::PathBuf;

use admin::service::Admin;
use api::{Api, Tokens};
use clap::Args;
use engine::gateway::GatewayOptions;
use engine::security::Security;
use engine::{Options, Server};

use super::Arguments;
use crate::catalogue::{cluster, usage};
use crate::failure::Failure;

/// The flags for bearer tokens.
#[derive(Clone, Debug, Args)]
pub(crate) struct TokenFlags {
    /// Require bearer tokens in the HTTP API, as this file describes them; certificates keep working
    #[arg(long, value_name = "FILE", requires = "http")]
    http_tokens: Option<PathBuf>,

    /// Serve the HTTP API with the ordinary server certificate in this folder [default: the node's
    /// certificate from --tls]
    #[arg(long, value_name = "DIR", requires = "http_tokens")]
    http_tls: Option<PathBuf>,

    /// Serve the HTTP API without TLS to a proxy that ends TLS, or that replaces tokens on the loopback
    #[arg(long, requires = "http", conflicts_with = "http_tls")]
    http_behind_proxy: bool,
}

impl TokenFlags {
    pub(crate) fn open(&self) -> Result<Option<Tokens>, Failure> {
        let Some(path) = &self.http_tokens else {
            return Ok(None);
        };
        let failed = |flag: &'static str| {
            move |error: std::io::Error| Failure::new(&usage::TOKENS, error.to_string(), flag)
        };
        let tokens = Tokens::open(path).map_err(failed("--http-tokens"))?;
        Ok(Some(match &self.http_tls {
            Some(folder) => tokens
                .with_certificate(folder)
                .map_err(failed("--http-tls"))?,
            None if self.http_behind_proxy => tokens.behind_proxy(),
            None => tokens,
        }))
    }

    pub(super) const fn is_given(&self) -> bool {
        self.http_tokens.is_some()
    }

    /// Fails unless the API may listen at this address.
    pub(crate) fn check(&self, address: SocketAddr, security: &Security) -> Result<(), Failure> {
        let cause = match self.http_tokens {
            None if self.http_behind_proxy && security.tls().is_some() => {
                "with --tls, the API serves a proxy without TLS only if it has --http-tokens"
            }
            _ if Api::may_listen(address, security) => return Ok(()),
            Some(_) if self.http_tls.is_some() || self.http_behind_proxy => return Ok(()),
            Some(_) => {
                "other machines can reach this address, and could read the tokens on their way"
            }
            None => "other machines can reach this address, and the node has no --tls",
        };
        Err(Failure::new(
            &usage::HTTP_OPEN,
            cause,
            format!("--http {address}"),
        ))
    }
}

pub(super) fn tokens(arguments: &Arguments, admin: Admin) -> Result<Option<Tokens>, Failure> {
    let tokens = arguments.tokens.open()?;
    Ok(tokens.map(|tokens| {
        tokens.reporting(move |causes, is_failure| admin.report_api(causes, is_failure))
    }))
}

pub(super) fn start(
    arguments: &Arguments,
    listener: TcpListener,
    server: &Server,
    security: &Security,
    tokens: Option<Tokens>,
) -> std::io::Result<Api> {
    match tokens {
        None if arguments.tokens.http_behind_proxy => {
            Api::start_behind_proxy(listener, server, security)
        }
        tokens => Api::start_with_tokens(listener, server, security, tokens),
    }
}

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
    let checked = |address: &SocketAddr| {
        arguments
            .tokens
            .check(*address, security)
            .map(|()| *address)
    };
    found.first().map(checked).transpose()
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
        return Ok(security.with_private_gateway());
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
