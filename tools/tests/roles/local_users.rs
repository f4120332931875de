//! Tests the restriction to listed local users at a node's ports and at the proxy, and the proxy's
//! name lookups.

use std::io::{BufRead, BufReader, ErrorKind, Read, Write};
use std::net::{TcpListener, TcpStream};
use std::process::{Command, Stdio};

use bench::options::Io;
use engine::local_users::LocalUsers;
use net::frame::Codec;
use net::pool::Pool;
use net::refusal::Refusal;
use net::session::{Session, SessionError};
use socket2::{Domain, Socket, Type};

use super::*;
use crate::caller::Caller;
use crate::cluster::{Cluster, usual_driver};
use crate::http::client::Http;
use crate::processes::{KillOnDrop, signal, until};
use crate::skipping::skip;

const ALLOWED: u32 = 40_001;
const OTHER: u32 = 40_002;

/// Connects through a socket that belongs to `user`. Returns `None` unless the test runs as root.
fn connect_as(user: u32, address: SocketAddr) -> Option<TcpStream> {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).expect("a socket");
    std::os::unix::fs::fchown(&socket, Some(user), None).ok()?;
    socket.connect(&address.into()).expect("the port is open");
    socket.set_read_timeout(Some(TIMEOUT)).expect("a socket");
    Some(socket.into())
}

#[test]
fn a_gateway_with_tls_refuses_other_users_by_default() {
    let bank = Bank::open(&[], Security::default());
    let mut caller = Caller::connect(bank.gateway(), 1);
    caller.envelope.cluster = CLUSTER.into();
    caller.ping();
    is_refused_as_another_user(&mut caller, bank.gateway());
}

/// Greets the first node's main port, and returns the refusal if the node does not welcome the client.
fn refusal_at_main_port(cluster: &Cluster, mut stream: TcpStream) -> Option<Refusal> {
    let (number, pool) = (cluster.layout().cluster, Pool::new(Session::POOL_BYTES));
    let mut session = Session::new(number, Codec::None, pool, Default::default());
    let hello = session.outbound.next_chunk();
    stream.write_all(hello).expect("room");
    loop {
        match session.next_frame().map(drop) {
            Err(SessionError::ToldOff(refusal)) => return Some(refusal),
            other => other.expect("a valid answer"),
        }
        if session.welcome().is_some() {
            return None;
        }
        let count = stream.read(session.inbound.space().expect("room"));
        let count = count.expect("the node answers");
        assert!(
            count > 0,
            "the node has closed the connection without a reason"
        );
        session.inbound.filled(count, 0);
    }
}

#[test]
fn a_main_port_without_tls_admits_no_other_user() {
    for io in [Io::Threads, usual_driver()] {
        let mut cluster = Cluster::of(1).io(io).started();
        cluster.remote().await_health();
        let Some(stream) = connect_as(OTHER, cluster.address(0)) else {
            return skip("root", "only root can give a socket to another user");
        };
        let refusal = refusal_at_main_port(&cluster, stream);
        assert_eq!(refusal, Some(Refusal::OtherUser(OTHER)));
        cluster.log(0).says("does not admit user 40002");
        cluster.kill(0);
    }
}

/// Returns whether the main port, the gateway, the HTTP API and the admin port serve a user.
fn ports_that_serve(cluster: &Cluster, user: u32) -> Option<[bool; 4]> {
    let ports = cluster.ports[0];
    let main = refusal_at_main_port(cluster, connect_as(user, cluster.address(0))?);
    let mut caller = Caller::connect(ports.gateway, 1);
    (caller.envelope.cluster, caller.stream) = (CLUSTER.into(), connect_as(user, ports.gateway)?);
    let register = caller.bytes_of(0, net::tigerbeetle::operation::REGISTER, &[0; 256]);
    caller.send(&register);
    let mut http = Http(BufReader::new(connect_as(user, ports.http)?));
    let admin = |path: &str| {
        let (mut stream, mut answer) = (connect_as(user, ports.admin)?, String::new());
        let request = format!("GET {path} HTTP/1.0\r\n\r\n");
        stream.write_all(request.as_bytes()).expect("it is open");
        stream.read_to_string(&mut answer).expect("an answer");
        Some(answer.contains("200 OK"))
    };
    assert!(admin("/live")?, "a health check needs no rights");
    Some([
        main.is_none(),
        caller.receive().is_some(),
        http.request("GET /v1/accounts", "", "").0 == 200,
        admin("/status")?,
    ])
}

/// By default, a port without credentials admits only root, the node's user and the listed users.
#[test]
fn every_port_without_credentials_serves_the_same_users() {
    let mut cluster = Cluster::of(1).with_gateways().with_http().formatted();
    for (flags, served) in [
        ("", [false, false]),
        ("--trust-network", [true, true]),
        ("--tigerbeetle-users 40001", [true, false]),
        ("--tigerbeetle-users 40001 --trust-network", [true, false]),
    ] {
        cluster.start_all(&format!("--admin {} {flags}", cluster.ports[0].admin));
        cluster.remote().await_health();
        for (user, is_served) in [ALLOWED, OTHER].into_iter().zip(served) {
            let Some(found) = ports_that_serve(&cluster, user) else {
                return skip("root", "only root can give a socket to another user");
            };
            assert_eq!(found, [is_served; 4], "user {user} with {flags:?}");
        }
    }
}

#[test]
fn a_node_that_also_accepts_plain_connections_demands_tls_of_other_users() {
    let mut cluster = Cluster::of(1).formatted();
    let new = format!("cert new --domain bank.example --cluster {CLUSTER} --node-count 1");
    cluster.local().text(&new);
    cluster.start(0, "--tls tls/node-1 --plain-too");
    cluster.remote().await_health();
    let Some(stream) = connect_as(OTHER, cluster.address(0)) else {
        return skip("root", "only root can give a socket to another user");
    };
    assert_eq!(
        refusal_at_main_port(&cluster, stream),
        Some(Refusal::TlsNeeded)
    );
}

fn is_refused_as_another_user(caller: &mut Caller, gateway: SocketAddr) {
    let Some(stream) = connect_as(OTHER, gateway) else {
        return skip("root", "only root can give a socket to another user");
    };
    caller.stream = stream;
    let register = caller.bytes_of(0, net::tigerbeetle::operation::REGISTER, &[0; 256]);
    caller.send(&register);
    assert!(caller.receive().is_none(), "it is closed unanswered");
}

#[test]
fn a_gateway_with_tls_serves_only_the_listed_users() {
    let security = Security::default().with_gateway_users(LocalUsers::new(&[ALLOWED]));
    let bank = Bank::open(&[], security);
    let caller = |client| {
        let mut caller = Caller::connect(bank.gateway(), client);
        caller.envelope.cluster = CLUSTER.into();
        caller
    };
    // Open more connections at once than the queue of the user check can hold.
    let mut callers: Vec<Caller> = (1..=100).map(caller).collect();
    for caller in &mut callers {
        caller.ping();
    }
    let Some(stream) = connect_as(ALLOWED, bank.gateway()) else {
        return skip("root", "only root can give a socket to another user");
    };
    callers[0].stream = stream;
    callers[0].register();
    is_refused_as_another_user(&mut callers[1], bank.gateway());
}

/// A listener that stands in for a node's gateway.
struct Gateway(TcpListener);

impl Gateway {
    fn at(address: SocketAddr) -> Self {
        let listener = TcpListener::bind(address).expect("a free port");
        listener.set_nonblocking(true).expect("a socket");
        Self(listener)
    }

    /// Waits until the proxy has connected and begun a TLS handshake.
    fn accept(&self) -> TcpStream {
        let mut accepted = None;
        until("the proxy connects", || {
            accepted = self.0.accept().ok();
            accepted.is_some()
        });
        let (mut stream, mut first) = (accepted.expect("it came").0, [0]);
        stream.read_exact(&mut first).expect("a record");
        assert_eq!(first, [22], "the type of a handshake record");
        stream
    }
}

/// Starts `quorate proxy` through `command`, and returns once it listens. Returns `None` if it ends
/// before that.
fn proxy(mut command: Command, base: &Path, listen: SocketAddr, to: &str) -> Option<KillOnDrop> {
    command.args(["proxy", "--tls", "tls/client-a", "--gateways", to]);
    command
        .args(["--listen", &listen.to_string()])
        .current_dir(base);
    let child = command
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn();
    let (mut proxy, mut line) = (KillOnDrop(child.ok()?), String::new());
    let mut output = BufReader::new(proxy.0.stdout.take().expect("a pipe"));
    output.read_line(&mut line).expect("text");
    line.contains(&listen.to_string()).then_some(proxy)
}

#[test]
fn the_proxy_forwards_nothing_of_a_connection_that_was_closed_at_once() {
    let (base, listen, to) = (
        certificates(&["client a"]),
        free_address(1),
        free_address(1),
    );
    let gateway = Gateway::at(to);
    let mut proxy = proxy(quorate(&[]), base.path(), listen, &to.to_string()).expect("it starts");
    let pid = proxy.0.id();
    signal(pid, "-STOP");
    let is_stopped = || std::fs::read_to_string(format!("/proc/{pid}/stat"));
    until("it is stopped", || {
        is_stopped().expect("it runs").contains(") T ")
    });
    let stranger = connect_as(OTHER, listen);
    let mut closed = stranger.unwrap_or_else(|| TcpStream::connect(listen).expect("it listens"));
    closed.write_all(b"a payment").expect("it is open");
    // A process that another test starts may hold a copy of the socket for a moment.
    let inode = rustix::fs::fstat(&closed).expect("a socket").st_ino;
    drop(closed);
    let table = || std::fs::read_to_string("/proc/net/tcp").expect("a table");
    until("it is closed", || !table().contains(&format!(" {inode} ")));
    let _own = TcpStream::connect(listen).expect("it listens");
    signal(pid, "-CONT");
    let _forwarded = gateway.accept();
    let second = gateway.0.accept().map_err(|error| error.kind());
    assert_eq!(second.err(), Some(ErrorKind::WouldBlock));
    let log = BufReader::new(proxy.0.stderr.take().expect("a pipe"));
    let line = log.lines().next().expect("a line").expect("text");
    assert_contains!(line, "closed before its user was known");
}

/// Returns a command that runs `quorate` with the file `hosts` as its only source of names.
fn with_hosts(hosts: &str) -> Command {
    let script = r#"echo 'hosts: files' >sources && mount --bind sources /etc/nsswitch.conf &&
        mount --bind "$0" /etc/hosts && exec "$@""#;
    let mut command = Command::new("unshare");
    command.args([
        "--user",
        "--map-root-user",
        "--mount",
        "sh",
        "-c",
        script,
        hosts,
    ]);
    command.arg(env!("CARGO_BIN_EXE_quorate"));
    command
}

#[test]
fn the_proxy_follows_a_name_and_does_not_wait_for_a_slow_one() {
    let (base, listen, old) = (
        certificates(&["client a"]),
        free_address(2),
        free_address(1),
    );
    let (base, new) = (base.path(), SocketAddr::from(([127, 0, 0, 2], old.port())));
    let (at_old, at_new) = (Gateway::at(old), Gateway::at(new));
    let to = format!("node.test:{},{old}", old.port());
    let name = |address: SocketAddr| {
        let line = format!("{} node.test\n", address.ip());
        std::fs::write(base.join("hosts"), line).expect("it is ours");
    };
    name(old);
    let Some(following) = proxy(with_hosts("hosts"), base, listen, &to) else {
        return skip("namespaces", "the proxy cannot get its own /etc/hosts");
    };
    let mut client = TcpStream::connect(listen).expect("it listens");
    client.set_read_timeout(Some(TIMEOUT)).expect("a socket");
    let _silent = at_old.accept();
    name(new);
    assert_eq!(client.read(&mut [0]).ok(), Some(0), "the proxy closes it");
    let _client = TcpStream::connect(listen).expect("it listens");
    at_new.accept();
    drop(following);

    // A lookup never ends, because opening a pipe blocks until somebody writes to it.
    let made = Command::new("mkfifo").arg(base.join("pipe")).status();
    assert!(made.expect("mkfifo is there").success());
    let _stalled = proxy(with_hosts("pipe"), base, listen, &to).expect("it started before");
    let _waiting = TcpStream::connect(listen).expect("it listens");
    let _served = TcpStream::connect((listen.ip(), listen.port() + 1)).expect("it listens");
    at_old.accept();
}
