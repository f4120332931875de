//! Tests that a node refuses every kind of invalid client certificate, and logs the right reason.

use std::io::{Read, Write};
use std::net::{SocketAddr, TcpStream};
use std::sync::Arc;

use rcgen::ExtendedKeyUsagePurpose;
use rustls::client::danger::{HandshakeSignatureValid, ServerCertVerified, ServerCertVerifier};
use rustls::pki_types::pem::PemObject;
use rustls::pki_types::{CertificateDer, PrivateKeyDer, ServerName, UnixTime};
use rustls::{ClientConfig, DigitallySignedStruct, SignatureScheme, StreamOwned};

use super::{node, reasons};
use crate::authority::{Authorities, Authority, Wish};
use crate::sockets::{TIMEOUT, serve_on};
use crate::world::client_hello;

/// A verifier that accepts any server. The tests use it in a plain rustls client, so that they can present certificates
/// that Quorate's client would refuse to load.
#[derive(Debug)]
struct Credulous;

impl ServerCertVerifier for Credulous {
    fn verify_server_cert(
        &self,
        _: &CertificateDer<'_>,
        _: &[CertificateDer<'_>],
        _: &ServerName<'_>,
        _: &[u8],
        _: UnixTime,
    ) -> Result<ServerCertVerified, rustls::Error> {
        Ok(ServerCertVerified::assertion())
    }

    fn verify_tls12_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn verify_tls13_signature(
        &self,
        _: &[u8],
        _: &CertificateDer<'_>,
        _: &DigitallySignedStruct,
    ) -> Result<HandshakeSignatureValid, rustls::Error> {
        Ok(HandshakeSignatureValid::assertion())
    }

    fn supported_verify_schemes(&self) -> Vec<SignatureScheme> {
        let provider = net::tls::crypto_provider();
        provider
            .signature_verification_algorithms
            .supported_schemes()
    }
}

/// A certificate and its key.
pub(super) type Shown = (Vec<u8>, Vec<u8>);

/// A connection made with plain rustls, as a third-party client would make it.
pub(super) type Stranger = StreamOwned<rustls::ClientConnection, TcpStream>;

/// Creates a rustls client that presents this certificate, or none.
pub(super) fn greeting(shown: Option<Shown>) -> rustls::ClientConnection {
    let name = ServerName::try_from("any").expect("a name");
    rustls::ClientConnection::new(Arc::new(config(shown)), name).expect("a handshake")
}

pub(super) fn config(shown: Option<Shown>) -> ClientConfig {
    let provider = Arc::new(net::tls::crypto_provider());
    let builder = ClientConfig::builder_with_provider(provider);
    let builder = builder
        .with_safe_default_protocol_versions()
        .expect("TLS 1.3");
    let builder = builder
        .dangerous()
        .with_custom_certificate_verifier(Arc::new(Credulous));
    let mut config = match shown {
        None => builder.with_no_client_auth(),
        Some((certificate, key)) => {
            let chain: Result<_, _> = CertificateDer::pem_slice_iter(&certificate).collect();
            let key = PrivateKeyDer::from_pem_slice(&key).expect("a key");
            let config = builder.with_client_auth_cert(chain.expect("certificates"), key);
            config.expect("they belong together")
        }
    };
    config.alpn_protocols = vec![b"quorate".to_vec()];
    config
}

/// Connects to a node with this certificate.
pub(super) fn stranger(address: SocketAddr, shown: Option<Shown>) -> Stranger {
    let stream = TcpStream::connect(address).expect("the node listens");
    stream
        .set_read_timeout(Some(TIMEOUT))
        .expect("a live socket");
    StreamOwned::new(greeting(shown), stream)
}

/// Connects to a node with this certificate, and asserts that the node ends the connection with a
/// TLS alert.
fn show(address: SocketAddr, shown: Option<Shown>) {
    let mut stream = stranger(address, shown);
    // The write may fail, because the node may already have refused the certificate.
    let _ = stream.write_all(&client_hello());
    let refused = stream
        .read(&mut [0; 100])
        .expect_err("a wrong certificate is refused");
    let alert = refused
        .get_ref()
        .and_then(|error| error.downcast_ref::<rustls::Error>());
    assert!(
        matches!(alert, Some(rustls::Error::AlertReceived(_))),
        "{refused}"
    );
}

/// Returns a certificate of each invalid kind, with the reason that the node must log.
fn wrong(authorities: &Authorities) -> Vec<(Option<Shown>, &'static str)> {
    let Authorities { nodes, clients } = authorities;
    let stranger = Authority::new("clients");
    let good = || Wish::holder("client/payments");
    let named = |uris: &[&str]| Wish {
        uris: uris.iter().map(ToString::to_string).collect(),
        ..good()
    };
    let of = |years| Wish { years, ..good() };
    let uses = |use_of| Wish {
        uses: vec![use_of],
        ..good()
    };
    let elsewhere = "spiffe://bank.example/quorate/5/client/payments";
    let other_domain = "spiffe://test.example/quorate/193/client/payments";
    let twice = [elsewhere, other_domain];
    let cases = [
        (
            &stranger,
            good(),
            "client/payments is not signed by an authority in clients.pem",
        ),
        (
            nodes,
            good(),
            "client/payments is not signed by an authority in clients.pem",
        ),
        (
            clients,
            Wish::holder("node/1"),
            "node/1 is not signed by an authority in nodes.pem",
        ),
        (
            clients,
            of((2020, 2021)),
            "client/payments ended on 2021-01-01",
        ),
        (
            clients,
            of((2400, 2401)),
            "client/payments begins on 2400-01-01",
        ),
        (
            clients,
            named(&[elsewhere]),
            "client/payments is for cluster 5",
        ),
        (
            clients,
            named(&[other_domain]),
            "client/payments is for another domain",
        ),
        (clients, Wish::holder("owner/payments"), "is not spiffe:"),
        (clients, named(&[]), "has no URI"),
        (clients, named(&twice), "has several URIs"),
        (clients, named(&["https://bank.example"]), "is not spiffe:"),
        (
            clients,
            uses(ExtendedKeyUsagePurpose::ServerAuth),
            "not made for this end",
        ),
    ];
    let cases = cases
        .into_iter()
        .map(|(signer, wish, reason)| (Some(signer.sign(&wish)), reason));
    cases.chain([(None, "shows no certificate")]).collect()
}

#[test]
fn every_wrong_certificate_is_refused_and_the_node_knows_why() {
    let authorities = Authorities::new();
    let (certificates, expected): (Vec<_>, Vec<_>) = wrong(&authorities).into_iter().unzip();
    let count = certificates.len() as u64;
    let ((), mut node) = serve_on(node(&authorities, false), move |address| {
        certificates
            .into_iter()
            .for_each(|shown| show(address, shown));
    });
    let reasons = reasons(&mut node);
    assert_eq!(reasons.len(), expected.len(), "{reasons:#?}");
    for (reason, expected) in reasons.iter().zip(expected) {
        assert!(reason.starts_with("connection from 127.0.0.1 refused: "));
        assert!(reason.contains(expected), "{reason}\nlacks: {expected}");
    }
    assert_eq!(node.counters().insecure, count);
    assert_eq!(node.counters().clients_opened, 0);
}
