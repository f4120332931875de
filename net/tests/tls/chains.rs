//! Tests of certificates from third-party authorities: chains, key usage, and the closing of open
//! connections. Both ends run in memory.

use net::tls::certificate::Link;
use net::tls::credentials::Protocol;
use net::tls::stream::Wire;
use rcgen::KeyUsagePurpose::{CrlSign, DigitalSignature, KeyCertSign, KeyEncipherment};
use rcgen::{BasicConstraints, CertificateParams, IsCa, date_time_ymd};
use rustls::AlertDescription;

use super::altered::{Pipe, deliver, is_waiting};
use super::*;
use crate::authority::Authority;

/// A change to the contents of a certificate.
type Change = fn(&mut CertificateParams);

const AS_USUAL: Change = |_| ();
const ENDED: Change = |params| params.not_after = date_time_ymd(2021, 1, 1);
const ENDS_IN_2400: Change = |params| params.not_after = date_time_ymd(2400, 1, 1);
const YEAR_2400: u64 = 13_569_465_600;

/// Returns the TLS files of a holder that has its own root and intermediate authority. The three changes apply to the
/// root, the intermediate certificate and the leaf.
fn chained(holder: &str, [root, middle, leaf]: [Change; 3]) -> Files {
    let root = Authority::with("root", None, root);
    let middle = Authority::with("middle", Some(&root), middle);
    let (certificate, key) = middle.sign_with(&Wish::holder(holder), leaf);
    Files {
        certificate: [certificate, middle.pem()].concat(),
        key,
        nodes: root.pem(),
        clients: root.pem(),
        revoked: None,
    }
}

fn listening(files: &Files) -> (Wire<Pipe>, Arc<Credentials>) {
    let credentials = Arc::new(Credentials::new(files).expect("good files"));
    let reception = Reception {
        credentials: Arc::clone(&credentials),
        takes_plain: false,
    };
    let wire = Wire::accepted(Pipe::default(), Some(&reception), Protocol::Quorate);
    (wire, credentials)
}

/// Shows the certificate in `files` to a node that trusts its root. Returns the node's error, the
/// alert that the client receives, and the causes that the node keeps for its log.
fn refusal(files: &Files) -> (String, rustls::Error, Vec<String>) {
    let (mut node, credentials) = listening(&Files {
        clients: files.clients.clone(),
        ..Authorities::new().files("node/1")
    });
    let mut client = wrong::greeting(Some((files.certificate.clone(), files.key.clone())));
    loop {
        assert!(client.wants_write(), "it is accepted");
        deliver(&mut node, &mut client);
        let error = node.read(&mut [0; 100]).expect_err("no data was sent");
        let answer = std::mem::take(&mut node.socket_mut().left);
        client.read_tls(&mut &answer[..]).expect("memory gives it");
        if let Err(alert) = client.process_new_packets() {
            assert!(Fault::of(&error).is_some());
            return (error.to_string(), alert, credentials.take_causes());
        }
    }
}

/// Returns a list of defects. Each has the index of the affected certificate in `chained`, the change
/// that causes the defect, its description and its alert.
fn defects() -> Vec<(usize, Change, &'static str, AlertDescription)> {
    use AlertDescription::{BadCertificate, CertificateExpired, UnsupportedCertificate};
    let (authority, issuer) = ("is that of an authority", "may not sign certificates");
    let root_ended = "a root authority whose own certificate ended on 2021";
    let middle_ended = "an intermediate authority whose own certificate ended";
    let early: Change = |it| it.not_before = date_time_ymd(2600, 1, 1);
    let certifies: Change = |it| it.key_usages = vec![DigitalSignature, KeyCertSign];
    let revokes: Change = |it| it.key_usages = vec![DigitalSignature, CrlSign];
    let encrypts: Change = |it| it.key_usages = vec![KeyEncipherment];
    let signs: Change = |it| it.key_usages = vec![DigitalSignature];
    let is_ca: Change = |it| it.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    let is_no_ca: Change = |it| it.is_ca = IsCa::ExplicitNoCa;
    let critical: Change = |params| {
        let mut unknown = rcgen::CustomExtension::from_oid_content(&[1, 2, 3, 4], vec![5, 0]);
        unknown.set_criticality(true);
        params.custom_extensions = vec![unknown];
    };
    vec![
        (0, ENDED, root_ended, CertificateExpired),
        (1, ENDED, middle_ended, CertificateExpired),
        (0, early, "begins on 2600", CertificateExpired),
        (2, certifies, authority, UnsupportedCertificate),
        (2, revokes, authority, UnsupportedCertificate),
        (2, is_ca, authority, UnsupportedCertificate),
        (2, encrypts, "lacks the key usage", UnsupportedCertificate),
        (1, signs, issuer, BadCertificate),
        (0, signs, issuer, BadCertificate),
        (1, is_no_ca, issuer, BadCertificate),
        (1, critical, "critical extension", UnsupportedCertificate),
    ]
}

#[test]
fn each_defect_of_a_chain_is_refused_with_its_cause_and_its_alert() {
    for (position, defect, cause, alert) in defects() {
        let mut changes = [AS_USUAL; 3];
        changes[position] = defect;
        let files = chained("client/a", changes);
        let (message, received_alert, logged) = refusal(&files);
        assert!(
            message.starts_with("the certificate of client/a ") && message.contains(cause),
            "{message}"
        );
        assert_eq!(
            received_alert,
            rustls::Error::AlertReceived(alert),
            "{message}"
        );
        assert_eq!(logged, [message.as_str()]);
        // A process that uses these files itself gets the same error, on loading or reloading them.
        let own = Credentials::load(&files).and_then(|own| own.reload(&files, 1_700_000_000));
        assert_eq!(
            own.expect_err(cause).to_string(),
            format!("cert.pem: {message}")
        );
    }
}

#[test]
fn a_file_that_is_refused_is_not_blamed_on_the_other_end() {
    let good = chained("node/1", [AS_USUAL; 3]);
    let leaf_alone = Authority::new("middle").sign(&Wish::holder("node/1")).0;
    let root_first = [good.nodes.clone(), good.certificate.clone()].concat();
    let other_key = chained("node/1", [AS_USUAL; 3]).key;
    for (certificate, key, cause) in [
        (
            &leaf_alone,
            &good.key,
            "append that authority's certificate",
        ),
        (
            &root_first,
            &good.key,
            "must come before those of authorities",
        ),
        (&good.certificate, &other_key, "key.pem is not the key of"),
    ] {
        let files = Files {
            certificate: certificate.clone(),
            key: key.clone(),
            ..good.clone()
        };
        let message = Credentials::new(&files).expect_err(cause).to_string();
        assert!(
            message.contains(cause) && !message.contains("other end"),
            "{message}"
        );
    }
}

/// Returns both ends of an open connection with their credentials, the node first.
fn connected(node: &Files, client: &Files) -> [(Wire<Pipe>, Arc<Credentials>); 2] {
    let own = Arc::new(Credentials::new(client).expect("good files"));
    let dialled = Wire::dialled(Pipe::default(), &own, Protocol::Quorate).expect("a client");
    let mut ends = [listening(node), (dialled, own)];
    for at in [1, 0, 1, 0] {
        let read = ends[at].0.read(&mut [0; 100]);
        assert!(is_waiting(&read), "{read:?}");
        let sent = std::mem::take(&mut ends[at].0.socket_mut().left);
        ends[1 - at].0.socket_mut().came.extend(sent);
    }
    assert!(ends.iter().all(|(wire, _)| wire.holder().is_some()));
    ends
}

/// Returns the files of a node and a client that trust each other. The changes apply to both.
fn acquainted(changes: [Change; 3]) -> [Files; 2] {
    let [mut node, mut client] = ["node/1", "client/a"].map(|holder| chained(holder, changes));
    (node.clients, client.nodes) = (client.clients.clone(), node.nodes.clone());
    [node, client]
}

/// Asserts that the end `at` neither reads nor writes any more, and that the other end sees a clean
/// close. Neither end may report a `Fault`, because that would keep a client from connecting again.
fn assert_ended(ends: &mut [(Wire<Pipe>, Arc<Credentials>); 2], at: usize, cause: &str) {
    let wire = &mut ends[at].0;
    assert!(wire.is_distrusted());
    for error in [wire.write(b"x"), wire.read(&mut [0; 9])].map(|it| it.expect_err(cause)) {
        assert!(error.to_string().contains(cause), "{error}");
        assert_eq!(Fault::of(&error), None);
    }
    let sent = std::mem::take(&mut wire.socket_mut().left);
    let other = &mut ends[1 - at].0;
    other.socket_mut().came.extend(sent);
    assert_eq!(other.read(&mut [0; 9]).expect("close_notify"), 0);
}

#[test]
fn a_chain_and_its_connections_last_until_the_first_of_its_certificates_ends() {
    for (position, link) in [Link::Root, Link::Intermediate, Link::Leaf]
        .into_iter()
        .enumerate()
    {
        let mut changes = [AS_USUAL; 3];
        changes[position] = ENDS_IN_2400;
        let [node, client] = acquainted(changes);
        for at in [0, 1] {
            let mut ends = connected(&node, &client);
            let first = ends[at].1.periods().into_iter().min_by_key(|one| one.until);
            assert_eq!(
                first.map(|one| (one.link, one.until)),
                Some((link, YEAR_2400))
            );
            ends[at].1.set_time(YEAR_2400);
            assert!(!ends[at].0.is_distrusted());
            ends[at].1.set_time(YEAR_2400 + 1);
            assert_ended(&mut ends, at, "valid only until 2400-01-01");
        }
    }
}

#[test]
fn a_connection_ends_when_its_authority_is_removed_and_not_when_one_is_added() {
    let files = acquainted([AS_USUAL; 3]);
    let new = Authority::new("new").pem();
    for at in [0, 1] {
        let mut ends = connected(&files[0], &files[1]);
        let trusting = |old: bool| {
            let mut files = files[at].clone();
            let of_other = if at == 0 {
                &mut files.clients
            } else {
                &mut files.nodes
            };
            of_other.retain(|_| old);
            of_other.extend(&new);
            files
        };
        ends[at].1.exchange(&trusting(true), 0).expect("good files");
        assert!(!ends[at].0.is_distrusted());
        ends[at]
            .1
            .exchange(&trusting(false), 0)
            .expect("good files");
        assert_ended(&mut ends, at, "authority that was removed");
    }
}

#[test]
fn a_serial_number_with_its_top_bit_set_is_revoked_as_openssl_prints_it() {
    let high: Change = |params| params.serial_number = Some(vec![0x8a, 0x3f, 0x07].into());
    let [mut node, client] = acquainted([AS_USUAL, AS_USUAL, high]);
    let mut ends = connected(&node, &client);
    // Older nodes compare serial numbers as text, so the revocation lists that Quorate writes keep the
    // leading zero byte.
    assert_eq!(ends[1].1.certificate().serial, "00:8A:3F:07");
    node.revoked = Some(b"client/a 8a:3f:07".to_vec());
    ends[0].1.exchange(&node, 0).expect("a good list");
    let error = ends[0].0.read(&mut [0; 9]).expect_err("it is revoked");
    assert!(matches!(Fault::of(&error), Some(Fault::Revoked(_))));
}

#[test]
fn idle_peers_are_parted_when_a_certificate_ends() {
    let authorities = Authorities::new();
    let shown = ["node/1", "node/2"].map(|holder| authorities.credentials(holder));
    let mut nodes = connected_nodes(&shown);
    let connection = nodes.peer(0, 2);
    shown[0].set_time(shown[1].certificate().until + 1);
    nodes.until("the connection has ended", |nodes| {
        nodes.peer(0, 2) != connection
    });
}
