//! Examines the network: kernel support for tests and encryption, and whether the peers can be
//! reached.

use std::io;
use std::net::{SocketAddr, TcpStream};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::Duration;

use engine::tls::Tls;
use net::client::{ClientConnection, ClientError, ClientOptions};
use net::inspect::{InspectHead, Topic};
use net::refusal::Refusal;
use net::session::SessionError;
use serde::Deserialize;
use socket2::SockRef;

use super::check::Check;
use super::kernel;
use super::time::{now_nanos, wall_nanos};
use crate::catalogue::cluster;
use crate::certificates;
use crate::quantity::display_nanos;

/// The number of connections made to a peer. The fastest one gives the round-trip time.
const TRIES: usize = 5;
const TIMEOUT: Duration = Duration::from_secs(2);
/// The round-trip time above which the doctor warns that commits will be slow.
const ROUND_TRIP_NANOS_WISHED: u64 = 10_000_000;
/// The smallest TCP segment size without a warning. An MTU of 1,500 bytes leaves at least this much
/// after TCP options and a common tunnel.
const SEGMENT_BYTES_WISHED: u32 = 1_300;
/// The clock offset above which the doctor warns. Synchronized clocks differ by only a few
/// milliseconds.
const CLOCKS_APART_NANOS_WISHED: u64 = 50_000_000;
const PEER: &str = "peer";

pub(super) fn examine(peers: &[SocketAddr], cluster: Option<u64>, tls: Option<&Tls>) -> Vec<Check> {
    let protocols = kernel::read("/proc/sys/net/ipv4/tcp_available_ulp");
    let mut checks = vec![
        judge_delays(has_netem()),
        judge_offload(protocols.as_deref()),
    ];
    checks.extend(
        peers
            .iter()
            .map(|peer| judge_peer(*peer, &visit(*peer, cluster, tls))),
    );
    checks
}

/// Returns whether the kernel has netem to delay packets, or `None` if its configuration is not
/// available.
fn has_netem() -> Option<bool> {
    if Path::new("/proc/config.gz").exists() {
        let mut command = Command::new("zcat");
        let output = command
            .arg("/proc/config.gz")
            .stdin(Stdio::null())
            .output()
            .ok()?;
        let config = String::from_utf8_lossy(&output.stdout).into_owned();
        return output
            .status
            .success()
            .then(|| is_configured(&config, "CONFIG_NET_SCH_NETEM"));
    }
    let release = kernel::read("/proc/sys/kernel/osrelease")?;
    let modules = kernel::read(format!("/lib/modules/{release}/modules.dep"))?;
    let builtin =
        kernel::read(format!("/lib/modules/{release}/modules.builtin")).unwrap_or_default();
    Some(modules.contains("/sch_netem.ko") || builtin.contains("/sch_netem.ko"))
}

fn is_configured(config: &str, name: &str) -> bool {
    config
        .lines()
        .any(|line| line == format!("{name}=y") || line == format!("{name}=m"))
}

fn judge_delays(has_netem: Option<bool>) -> Check {
    const NAME: &str = "simulated links";
    match has_netem {
        Some(true) => Check::ok(
            NAME,
            "tc netem can delay and drop packets between real hosts",
        ),
        Some(false) => Check::info(
            NAME,
            "no netem in this kernel: the simulator has its own delays (cargo run --release -p sim)",
        ),
        None => Check::info(NAME, "the kernel does not report whether it has netem"),
    }
}

fn judge_offload(protocols: Option<&str>) -> Check {
    const NAME: &str = "kernel TLS";
    let has_tls = protocols.is_some_and(|list| list.split_whitespace().any(|name| name == "tls"));
    if has_tls {
        Check::ok(NAME, "the kernel can encrypt connections")
    } else {
        Check::info(NAME, "not available, and Quorate does not need it")
    }
}

/// The measured properties of the network path to a peer.
#[derive(Clone, Copy, Debug)]
struct Link {
    /// The duration of the fastest TCP handshake.
    round_trip_nanos: u64,
    /// The maximum TCP segment size, which is the path's MTU minus 40 to 60 bytes of headers.
    segment_bytes: u32,
}

/// A node's description of itself.
#[derive(Clone, Debug)]
struct PeerInfo {
    node: u32,
    version: String,
    /// The node's wall clock minus this machine's, accurate to half a round trip.
    ahead_nanos: i64,
}

/// The outcome of contacting a peer.
#[derive(Debug)]
enum PeerProbe {
    /// The connection failed.
    Closed(io::Error),
    /// The port accepts connections; no handshake was attempted.
    Open(Link),
    /// A node of the cluster answered.
    Node(Link, PeerInfo),
    /// The port answers, but not as a node of the cluster.
    Foreign(ClientError),
}

fn visit(peer: SocketAddr, cluster: Option<u64>, tls: Option<&Tls>) -> PeerProbe {
    let mut link = Link {
        round_trip_nanos: u64::MAX,
        segment_bytes: 0,
    };
    for _ in 0..TRIES {
        let before = now_nanos();
        let connected = TcpStream::connect_timeout(&peer, TIMEOUT);
        let elapsed = now_nanos() - before;
        let measured = connected.and_then(|stream| SockRef::from(&stream).tcp_mss());
        match measured {
            Ok(bytes) => {
                link.round_trip_nanos = link.round_trip_nanos.min(elapsed);
                link.segment_bytes = bytes;
            }
            Err(error) => return PeerProbe::Closed(error),
        }
    }
    let Some(cluster) = cluster else {
        return PeerProbe::Open(link);
    };
    let options = ClientOptions {
        timeout: TIMEOUT,
        clock: now_nanos,
        ..ClientOptions::new(cluster)
    };
    let connected = match tls {
        None => ClientConnection::connect_with(peer, options),
        Some(tls) => ClientConnection::connect_secured(peer, options, tls.credentials()),
    };
    let connection = match connected {
        Ok(connection) => connection,
        Err(error) => return PeerProbe::Foreign(error),
    };
    let welcome = connection.welcome();
    if let Err(error) = reach_cores(peer, welcome.cores.saturating_sub(welcome.core)) {
        return PeerProbe::Closed(error);
    }
    greet(connection).map_or_else(PeerProbe::Foreign, |greeting| {
        PeerProbe::Node(link, greeting)
    })
}

/// Connects to the ports after `first`, on which the node's other cores listen.
fn reach_cores(first: SocketAddr, cores: u16) -> io::Result<()> {
    (1..cores).try_for_each(|core| {
        let address = SocketAddr::new(first.ip(), first.port().saturating_add(core));
        let connected = TcpStream::connect_timeout(&address, TIMEOUT);
        connected.map(drop).map_err(|error| {
            let cause = format!("another core of that node listens on {address}: {error}");
            io::Error::new(error.kind(), cause)
        })
    })
}

/// Requests a node's status without its groups, and compares its clock with this machine's.
fn greet(mut connection: ClientConnection) -> Result<PeerInfo, ClientError> {
    let before = wall_nanos();
    connection.ask(&InspectHead {
        id: 1,
        topic: Topic::Status,
        argument: u64::MAX,
    })?;
    let report = connection.receive(TIMEOUT)?;
    let middle = before + (wall_nanos() - before) / 2;
    let status: PeerStatus = serde_json::from_slice(&report.bulk).unwrap_or_default();
    Ok(PeerInfo {
        node: connection.welcome().node,
        ahead_nanos: status
            .wall_ns
            .map_or(0, |wall| wall.wrapping_sub(middle).cast_signed()),
        version: status.version.unwrap_or_else(|| "unknown".to_owned()),
    })
}

/// The fields of a node's status that the doctor compares with its own values.
#[derive(Default, Deserialize)]
struct PeerStatus {
    version: Option<String>,
    wall_ns: Option<u64>,
}

fn judge_link(link: Link, who: String) -> Check {
    let (nanos, bytes) = (link.round_trip_nanos, link.segment_bytes);
    let seen = format!(
        "{who}, round trip {}, segments of {bytes} bytes",
        display_nanos(nanos)
    );
    if nanos > ROUND_TRIP_NANOS_WISHED {
        Check::warn(PEER, seen)
            .because("every commit waits for a round trip to a quorum")
            .fix(["# keep the members of a group in one region, or expect its latency"])
    } else if bytes < SEGMENT_BYTES_WISHED {
        Check::warn(PEER, seen)
            .because("a tunnel or a link on the path has a small MTU, so each batch needs more packets and interrupts")
            .fix([format!("tracepath {}", who.split(' ').next().unwrap_or_default())])
    } else {
        Check::ok(PEER, seen)
    }
}

fn judge_peer(peer: SocketAddr, visit: &PeerProbe) -> Check {
    const NAME: &str = PEER;
    match visit {
        PeerProbe::Open(link) => judge_link(*link, format!("{peer} accepts connections")),
        PeerProbe::Node(link, greeting) => {
            let node = greeting.node;
            let apart = greeting.ahead_nanos;
            let clock = match display_nanos(apart.unsigned_abs()) {
                by if apart < 0 => format!("clock {by} behind"),
                by => format!("clock {by} ahead"),
            };
            let version = &greeting.version;
            let seen = format!("{peer} is node {node} of the cluster, version {version}, {clock}");
            if version != env!("CARGO_PKG_VERSION") {
                Check::warn(NAME, seen)
                    .because("the node runs another version than this tool")
                    .fix(["# bring all nodes to one version, one after the other"])
            } else if apart.unsigned_abs() > CLOCKS_APART_NANOS_WISHED {
                Check::warn(NAME, seen)
                    .because("timestamps of transfers come from the leader's clock and jump when leadership moves")
                    .fix(["sudo systemctl enable --now systemd-timesyncd"])
            } else {
                judge_link(*link, seen)
            }
        }
        PeerProbe::Closed(error) => Check::fatal(NAME, format!("{peer} cannot be reached"))
            .because(error.to_string())
            .fix(
                cluster::NOBODY_ANSWERS
                    .fix
                    .iter()
                    .map(|line| format!("# {line}")),
            )
            .code(&cluster::NOBODY_ANSWERS),
        PeerProbe::Foreign(error) => {
            let entry = match error {
                ClientError::Session(SessionError::ToldOff(Refusal::WrongCluster(_))) => {
                    &cluster::WRONG_CLUSTER
                }
                ClientError::Session(SessionError::ToldOff(
                    Refusal::TlsNeeded | Refusal::NotAllowed(_) | Refusal::OtherUser(_),
                )) => &cluster::CERTIFICATE_REFUSED,
                ClientError::Io(_) if certificates::fault_of(error).is_some() => {
                    &cluster::CERTIFICATE_REFUSED
                }
                ClientError::Session(SessionError::ToldOff(_) | SessionError::Unfit(_)) => {
                    &cluster::WRONG_VERSION
                }
                _ => &cluster::NOBODY_ANSWERS,
            };
            Check::fatal(
                NAME,
                format!("{peer} answers, but not as a node of this cluster"),
            )
            .because(error.to_string())
            .fix(entry.fix.iter().map(|line| format!("# {line}")))
            .code(entry)
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::doctor::check::{Verdict, assert_verdict};

    #[test]
    fn what_the_kernel_lacks_for_tests_is_told_and_no_reason_to_stop() {
        assert_verdict(&judge_delays(Some(false)), Verdict::Info);
        assert_verdict(&judge_delays(Some(true)), Verdict::Ok);
        assert_verdict(&judge_delays(None), Verdict::Info);
        assert_verdict(&judge_offload(Some("espintcp mptcp")), Verdict::Info);
        assert_verdict(&judge_offload(Some("mptcp tls")), Verdict::Ok);
        assert!(is_configured("CONFIG_A=y\nCONFIG_B=m\n", "CONFIG_B"));
        assert!(!is_configured("# CONFIG_A is not set\n", "CONFIG_A"));
    }

    #[test]
    fn a_peer_that_is_away_far_or_of_another_cluster_is_told_by_cause() {
        let peer = SocketAddr::from(([127, 0, 0, 1], 4000));
        let check = |visit, verdict, code| {
            let check = judge_peer(peer, &visit);
            assert_verdict(&check, verdict);
            assert_eq!(check.code, code, "{check}");
        };
        let link = |round_trip_nanos, segment_bytes| Link {
            round_trip_nanos,
            segment_bytes,
        };
        let node = |version: &str, ahead_nanos| PeerInfo {
            node: 2,
            version: version.to_owned(),
            ahead_nanos,
        };
        let ours = env!("CARGO_PKG_VERSION");
        let near = link(90_000, 1448);
        check(PeerProbe::Open(near), Verdict::Ok, None);
        check(PeerProbe::Open(link(90_000, 536)), Verdict::Warn, None);
        check(PeerProbe::Node(near, node(ours, 0)), Verdict::Ok, None);
        check(
            PeerProbe::Node(near, node(ours, -90_000_000)),
            Verdict::Warn,
            None,
        );
        check(PeerProbe::Node(near, node("9.9.9", 0)), Verdict::Warn, None);
        check(
            PeerProbe::Node(link(70_000_000, 1448), node(ours, 0)),
            Verdict::Warn,
            None,
        );
        check(
            PeerProbe::Closed(io::ErrorKind::ConnectionRefused.into()),
            Verdict::Fatal,
            Some("E4002"),
        );
        let refused = |refusal| PeerProbe::Foreign(SessionError::ToldOff(refusal).into());
        check(
            refused(Refusal::WrongCluster(8)),
            Verdict::Fatal,
            Some("E4003"),
        );
        check(
            PeerProbe::Foreign(ClientError::TimedOut),
            Verdict::Fatal,
            Some("E4002"),
        );
    }

    #[test]
    fn nobody_is_found_where_nobody_listens() {
        let listener = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
        let peer = listener.local_addr().expect("it listens");
        assert!(matches!(visit(peer, None, None), PeerProbe::Open(_)));
        drop(listener);
        assert!(matches!(visit(peer, None, None), PeerProbe::Closed(_)));
        let before = SocketAddr::new(peer.ip(), peer.port() - 1);
        let closed = reach_cores(before, 2).expect_err("the second core's port is closed");
        assert!(closed.to_string().contains(&peer.to_string()), "{closed}");
    }
}
