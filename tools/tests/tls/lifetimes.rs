//! Tests with real nodes that a certificate loses its rights when it expires, when its
//! authority is no longer trusted, and when its node is removed.

use std::fs;
use std::io::{Read, Write};
use std::net::TcpStream;
use std::os::unix::fs::{PermissionsExt, symlink};
use std::time::Duration;

use engine::clock::SystemClock;
use net::client::{ClientConnection, ClientError, ClientOptions};
use net::refusal::Refusal;
use net::session::SessionError;
use net::tigerbeetle::message::Message;
use net::tigerbeetle::operation::REGISTER;
use net::tls::credentials::Protocol;
use net::tls::stream::Wire;
use rcgen::{BasicConstraints, CertificateParams, CertifiedIssuer, IsCa, KeyPair, SanType};

use super::*;
use crate::processes::TIMEOUT;

type Root = CertifiedIssuer<'static, KeyPair>;

fn root(name: &str) -> Root {
    root_until(name, 4000)
}

fn root_until(name: &str, year: i32) -> Root {
    let mut params = CertificateParams::default();
    params.not_after = rcgen::date_time_ymd(year, 1, 1);
    params.is_ca = IsCa::Ca(BasicConstraints::Unconstrained);
    params
        .distinguished_name
        .push(rcgen::DnType::CommonName, name);
    Root::self_signed(params, KeyPair::generate().expect("a key")).expect("a certificate")
}

/// Writes a version of a TLS secret as the kubelet does: into a new folder, to which the link
/// `..data` is then switched. The certificate is valid for `seconds` from now.
fn secret(dir: &Path, holder: &str, issuer: &Root, seconds: u64, trusted: &[&Root]) {
    let mut params = CertificateParams::default();
    let name = format!("spiffe://bank.example/quorate/{CLUSTER}/{holder}");
    params.subject_alt_names = vec![SanType::URI(name.try_into().expect("ASCII"))];
    let now = SystemClock.wall();
    params.not_before = rcgen::date_time_ymd(1970, 1, 1) + Duration::from_nanos(now);
    params.not_after = params.not_before + Duration::from_secs(seconds);
    let key = KeyPair::generate().expect("a key");
    let certificate = params.signed_by(&key, issuer).expect("a certificate");
    let version = format!("..{now}");
    fs::create_dir_all(dir.join(&version)).expect("a new folder");
    let roots = String::from_iter(trusted.iter().map(|root| root.pem()));
    let of_node = (holder.starts_with("node/")).then(|| ("clients.pem", roots.clone()));
    let files = [
        ("tls.crt", certificate.pem()),
        ("tls.key", key.serialize_pem()),
        ("ca.crt", roots),
    ];
    for (name, text) in files.into_iter().chain(of_node) {
        let path = dir.join(&version).join(name);
        fs::write(&path, text).expect("room");
        fs::set_permissions(path, fs::Permissions::from_mode(0o440)).expect("it is ours");
        if !dir.join(name).is_symlink() {
            symlink(format!("..data/{name}"), dir.join(name)).expect("a link");
        }
    }
    symlink(version, dir.join("..data_tmp")).expect("a link");
    fs::rename(dir.join("..data_tmp"), dir.join("..data")).expect("it is ours");
}

fn at_core(address: SocketAddr, tls: &Tls) -> Result<ClientConnection, ClientError> {
    let options = ClientOptions {
        timeout: TIMEOUT,
        ..ClientOptions::new(CLUSTER)
    };
    ClientConnection::connect_secured(address, options, tls.credentials())
}

/// Connects to a gateway over TLS, and sends the registration of this client.
fn at_gateway(address: SocketAddr, tls: &Tls, client: u128) -> Wire<TcpStream> {
    let mut caller = Caller::connect(address, client);
    caller.envelope.cluster = CLUSTER.into();
    let request = caller.bytes_of(0, REGISTER, &[0; 256]);
    caller
        .stream
        .set_read_timeout(Some(TIMEOUT))
        .expect("a socket");
    let wire = Wire::dialled(caller.stream, tls.credentials(), Protocol::TigerBeetle);
    let mut wire = wire.expect("a handshake");
    wire.write_all(&request).expect("it is taken");
    wire
}

/// Runs a command with a node's certificate, in a folder whose certificate authority for clients
/// has expired.
fn assert_needs_no_authority_of_clients(base: &Path, issuer: &Root, line: &str) {
    let local = base.join("tls/local");
    secret(&local, "node/1", issuer, 3_600, &[issuer]);
    let ended = root_until("ended", 2000).pem();
    fs::remove_file(local.join("clients.pem")).expect("it is ours");
    fs::write(local.join("clients.pem"), ended).expect("room");
    Shell::new(base).json(&format!("{line} --tls tls/local"));
}

/// Starts a proxy with the certificate in `folder`, and registers a client through it.
fn through_proxy(base: &Path, folder: &str, gateway: SocketAddr) -> (KillOnDrop, TcpStream) {
    let listen = free_address(1);
    let line = format!("proxy --gateways {gateway} --listen {listen} --tls {folder}");
    let proxy = Shell::new(base).spawn(&line);
    let stream = caller_at(listen, CLUSTER, 9).stream;
    stream.set_read_timeout(Some(TIMEOUT)).expect("a socket");
    (proxy, stream)
}

/// Waits for the reply to the registration, and then for the gateway's `close_notify`.
fn assert_answered_and_closed(mut wire: Wire<TcpStream>, is_writing: bool) {
    let mut bytes = Vec::new();
    wire.read_to_end(&mut bytes).expect("the gateway closes");
    assert_eq!(wire.is_half_closed(), is_writing);
    let mut reader = net::tigerbeetle::reader::Reader::default();
    reader.space()[..bytes.len()].copy_from_slice(&bytes);
    reader.filled(bytes.len());
    let frame = reader.next_frame().expect("a valid message");
    let message = frame.map(|frame| frame.announced.message);
    assert!(matches!(message, Some(Message::Reply(_))), "{message:?}");
}

#[test]
fn a_node_runs_from_a_secret_volume_and_ends_the_connections_that_lose_their_trust() {
    let mut cluster = Cluster::of(1).with_gateways().formatted();
    let base = &cluster.folder().to_owned();
    let (kept, removed, hour) = (root("kept"), root("removed"), 3_600);
    let volume = base.join("tls/node-1");
    secret(&volume, "node/1", &kept, hour, &[&kept, &removed]);
    let (core, gateway) = (cluster.address(0), cluster.ports[0].gateway);
    cluster.start(0, "--tls tls/node-1");
    let holder = |name: &str, issuer: &Root, seconds: u64| {
        let folder = name.replace('/', "-");
        let dir = base.join("tls").join(&folder);
        secret(&dir, name, issuer, seconds, &[&kept]);
        tls(base, &folder)
    };
    holder("operator/a", &kept, hour);
    let status = format!("status --cluster {CLUSTER} --addresses {core}");
    let line = format!("{status} --tls tls/operator-a");
    until("a certificate for an hour is healthy", || {
        cluster.local().succeeds(&line)
    });
    assert_needs_no_authority_of_clients(base, &kept, &status);

    let lasting = holder("client/lasting", &kept, hour);
    let mut last_request = at_gateway(gateway, &lasting, 1);
    last_request.finish().expect("it is taken");
    assert_answered_and_closed(last_request, false);

    let mut open = at_core(core, &lasting).expect("it is trusted");
    let doomed = [
        ("client/brief", (&kept, 4)),
        ("client/orphan", (&removed, hour)),
    ];
    let doomed = [0, 1].map(|at| {
        let (name, (issuer, seconds)) = doomed[at];
        let tls = holder(name, issuer, seconds);
        (
            at_core(core, &tls).expect("it is trusted"),
            at_gateway(gateway, &tls, 2 + at as u128),
            tls,
        )
    });
    let (_proxy, mut proxied) = through_proxy(base, "tls/client-orphan", gateway);
    secret(&volume, "node/1", &kept, hour, &[&kept]);
    assert_eq!(proxied.read(&mut [0]).expect("the proxy closes"), 0);
    for ((mut at_port, wire, tls), cause) in doomed.into_iter().zip(["has ended", "does not trust"])
    {
        let end = at_port.receive(TIMEOUT).map(drop);
        assert!(matches!(end, Err(ClientError::Closed)), "{end:?}");
        assert_answered_and_closed(wire, true);
        let again = at_core(core, &tls).map(drop).expect_err("it is refused");
        assert!(again.to_string().contains(cause), "{again}");
    }
    let topic = net::inspect::Topic::Layout;
    let request = net::inspect::InspectHead {
        id: 1,
        topic,
        argument: 0,
    };
    open.ask(&request).expect("it is open");
    open.receive(TIMEOUT).expect("other connections go on");

    fs::remove_file(volume.join("tls.key")).expect("it is ours");
    fs::copy(base.join("tls/operator-a/tls.key"), volume.join("tls.key")).expect("room");
    let refused = Tls::open(&volume).expect_err("another key").to_string();
    assert!(
        refused.ends_with("tls.key is not the key of the first certificate in tls.crt"),
        "{refused}"
    );
}

#[test]
fn the_authority_of_a_secret_is_not_taken_for_that_of_the_clients() {
    let (dir, only) = (tempfile::tempdir().expect("a folder"), root("only"));
    secret(dir.path(), "node/1", &only, 3_600, &[&only]);
    fs::remove_file(dir.path().join("clients.pem")).expect("it is ours");
    let refused = Tls::open(dir.path()).expect_err("one authority would sign all roles");
    assert!(refused.to_string().contains("clients.pem"), "{refused}");
}

#[test]
fn the_certificate_of_a_removed_node_is_refused_after_a_restart_too() {
    let (mut cluster, ref base) = start(Cluster::of(1));
    let (first, second) = (cluster.address(0), cluster.add().expect("free ports"));
    let shell = cluster
        .local()
        .with(&format!("--cluster {CLUSTER} --tls tls/operator-admin"));
    let (own, removed) = (tls(base, "node-1"), tls(base, "node-2"));
    let is_refused = || {
        let unknown = SessionError::ToldOff(Refusal::UnknownNode(2));
        matches!(at_core(first, &removed), Err(ClientError::Session(told)) if told == unknown)
    };
    until("it listens", || at_core(first, &removed).is_ok());
    shell.json(&format!(
        "format --join {first} --address {second} --node 2 --data-dir node-2"
    ));
    cluster.start(1, "--tls tls/node-2");
    shell.json(&format!(
        "cluster members --add 2={second} --timeout 2m --addresses {first}"
    ));
    shell.json(&format!(
        "cluster members --remove 2 --timeout 2m --addresses {first}"
    ));
    until("it is refused", is_refused);
    cluster.kill_all();
    cluster.start(0, "--tls tls/node-1");
    until("it is refused after the restart", is_refused);
    at_core(first, &own).expect("a member's certificate is accepted");
}
