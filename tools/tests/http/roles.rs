//! Tests the API over TLS, with an ordinary client that checks the node's host name.

use std::io::BufReader;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::sync::Arc;

use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer};
use rustls::{ClientConfig, ClientConnection, RootCertStore, StreamOwned};
use serde_json::json;

use super::client::{Http, JSON, dial};
use super::{open_accounts, transfer};
use crate::cluster::Cluster;
use crate::processes::{CLUSTER, until};

/// Connects with the certificate of a holder, or with none.
pub(crate) fn connect(
    api: SocketAddr,
    tls: &Path,
    holder: Option<&str>,
) -> Http<StreamOwned<ClientConnection, TcpStream>> {
    connect_to("node-1.bank.example", api, tls, holder)
}

/// Connects like [`connect`], and expects this host name.
pub(crate) fn connect_to(
    host: &str,
    api: SocketAddr,
    tls: &Path,
    holder: Option<&str>,
) -> Http<StreamOwned<ClientConnection, TcpStream>> {
    let host = host.to_owned().try_into().expect("a host name");
    let connection = ClientConnection::new(client_config(tls, holder), host).expect("it is valid");
    Http(BufReader::new(StreamOwned::new(connection, dial(api))))
}

/// Returns the TLS settings of a client that trusts the nodes, and shows the holder's certificate.
pub(crate) fn client_config(tls: &Path, holder: Option<&str>) -> Arc<ClientConfig> {
    let read = |path: &Path| {
        let all = CertificateDer::pem_file_iter(path).expect("it exists");
        Vec::from_iter(all.map(|one| one.expect("it is PEM")))
    };
    let mut roots = RootCertStore::empty();
    roots.add_parsable_certificates(read(&tls.join("node-1/nodes.pem")));
    let builder = ClientConfig::builder_with_provider(net::tls::crypto_provider().into());
    let builder = builder
        .with_safe_default_protocol_versions()
        .expect("ring has them");
    let builder = builder.with_root_certificates(roots);
    let config = match holder.map(|holder| tls.join(holder)) {
        None => builder.with_no_client_auth(),
        Some(dir) => {
            let key = PrivateKeyDer::from_pem_file(dir.join("key.pem")).expect("a key");
            builder
                .with_client_auth_cert(read(&dir.join("cert.pem")), key)
                .expect("they match")
        }
    };
    Arc::new(config)
}

#[test]
fn each_certificate_has_its_roles_rights_until_it_is_revoked() {
    let mut cluster = Cluster::of(1).groups(2).with_http().formatted();
    let shell = cluster.local();
    let cert = |line: &str| _ = shell.text(&format!("cert {line}"));
    for out in ["tls", "other"] {
        cert(&format!(
            "new --domain bank.example --cluster {CLUSTER} --node-count 1 --out {out}"
        ));
        cert(&format!("add client shop --out {out}"));
    }
    cert("add auditor books --out tls");
    let (tls, api) = (cluster.path("tls"), cluster.ports[0].http);
    cluster.start(0, "--tls tls/node-1");
    // Open more silent connections than the node allows to wait for a handshake.
    let _silent = Vec::from_iter((0..270).map(|_| dial(api)));
    let mut shop = connect(api, &tls, Some("client-shop"));
    open_accounts(&mut shop);
    let payment = json!([transfer(10, 1, 2, 50, 1)]).to_string();
    for (holder, expected) in [
        ("auditor-books", [403, 200, 200]),
        ("operator-admin", [403, 403, 200]),
        ("node-1", [403, 403, 403]),
    ] {
        let mut http = connect(api, &tls, Some(holder));
        let lines = [
            "POST /v1/transfers",
            "GET /v1/changes",
            "GET /v1/groups/0/limits",
        ];
        assert_eq!(
            lines.map(|line| http.request(line, JSON, &payment).0),
            expected,
            "{holder}"
        );
    }
    for holder in [None, Some("../other/client-shop")] {
        let mut http = connect(api, &tls, holder);
        let sent = http.send("POST /v1/transfers", JSON, &payment);
        let refusal = sent
            .and_then(|()| http.receive())
            .expect_err("it is refused");
        assert_contains!(refusal.to_string(), "alert");
    }
    assert_eq!(shop.get("/v1/transfers"), json!([]));

    let mut events = connect(api, &tls, Some("client-shop"));
    assert_eq!(
        events
            .request("GET /v1/changes", "Accept: text/event-stream\r\n", "")
            .0,
        200
    );
    cert("revoke tls/client-shop");
    std::fs::copy(
        tls.join("authority/revoked.txt"),
        tls.join("node-1/revoked.txt"),
    )
    .expect("it exists");
    while events.line().expect("the stream says why it ends") != "event: problem" {}
    until("the open connection is refused", || {
        shop.request("GET /v1/accounts/1", "", "").0 == 403
    });
}
