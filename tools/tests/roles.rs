//! Tests that neither a certificate holder nor a local user can interfere with other clients.

mod local_users;
mod operations;
mod parts;
mod rights;

use std::net::SocketAddr;
use std::path::Path;

use bytes::Bytes;
use engine::clock::SystemClock;
use engine::gateway::GatewayOptions;
use engine::security::Security;
use engine::tls::Tls;
use engine::{Layout, LedgerClient, Server};
use net::checksum::crc;
use net::client::{ClientConnection, ClientError, ClientOptions};
use net::request::{ReplyHead, RequestHead};
use tempfile::TempDir;

use crate::ports::{free_address, free_nodes};
use crate::processes::{CLUSTER, TIMEOUT, quorate};
use crate::shell::Shell;

/// Runs a command in the folder `base`, and returns its output. Panics if it fails.
fn run(base: &Path, line: &str) -> String {
    Shell::new(base).text(line)
}

/// Returns a folder with the certificates of node 1 and of these holders, such as `client a`.
fn certificates(holders: &[&str]) -> TempDir {
    let base = tempfile::tempdir().expect("a temporary folder");
    let new = format!("cert new --domain bank.example --cluster {CLUSTER} --node-count 1");
    run(base.path(), &new);
    for holder in holders {
        run(base.path(), &format!("cert add {holder}"));
    }
    base
}

/// A server with two groups, TLS and a gateway, in this process.
struct Bank {
    server: Server,
    base: TempDir,
}

impl Bank {
    fn open(holders: &[&str], security: Security) -> Self {
        let base = certificates(holders);
        let tls = Tls::open(&base.path().join("tls/node-1")).expect("good certificates");
        let mut layout = Layout::new(CLUSTER, free_nodes(1, 1), 1, 2);
        layout.segment_bytes = 4 << 20;
        let gateway = GatewayOptions {
            address: free_address(1),
            anywhere: false,
        };
        let server = Server::builder(base.path().join("node"))
            .format_if_new(layout, 1)
            .configure(|options| (options.tigerbeetle, options.awake_us) = (Some(gateway), 0))
            .reserve_transfers(0)
            .location("Pune")
            .security(security.with_tls(tls));
        let server = server.start().expect("it starts");
        Self { server, base }
    }

    fn address(&self) -> SocketAddr {
        self.server.layout().nodes[0].address
    }

    fn gateway(&self) -> SocketAddr {
        self.server.gateway_address().expect("it has a gateway")
    }

    fn tls(&self, holder: &str) -> Tls {
        Tls::open(&self.base.path().join("tls").join(holder)).expect("good certificates")
    }

    fn client(&self, holder: &str) -> LedgerClient {
        let client = LedgerClient::connect_with_tls(CLUSTER, &[self.address()], self.tls(holder));
        client.expect("the node answers")
    }

    fn connect(&self, tls: &Tls) -> ClientConnection {
        let options = ClientOptions {
            timeout: TIMEOUT,
            clock: || SystemClock.now().0,
            ..ClientOptions::new(CLUSTER)
        };
        let connected =
            ClientConnection::connect_secured(self.address(), options, tls.credentials());
        connected.expect("the node answers")
    }

    /// Runs a command against the node with a holder's certificate, and returns its output.
    fn run_as(&self, holder: &str, verb: &str) -> String {
        let flags = format!("--cluster {CLUSTER} --addresses {}", self.address());
        run(
            self.base.path(),
            &format!("{verb} {flags} --tls tls/{holder}"),
        )
    }
}

fn head(group: u64, operation: u8) -> RequestHead {
    RequestHead {
        group,
        operation,
        ..RequestHead::default()
    }
}

fn send(connection: &mut ClientConnection, head: &RequestHead, body: &[u8]) {
    let sent = connection.send(head, &[Bytes::copy_from_slice(body)], crc(body));
    sent.expect("the connection is open");
}

fn receive(connection: &mut ClientConnection) -> Result<(ReplyHead, Bytes), ClientError> {
    let frame = connection.receive(TIMEOUT)?;
    let head = ReplyHead::decode(&frame.head).expect("a reply");
    Ok((head, Bytes::copy_from_slice(&frame.bulk)))
}
