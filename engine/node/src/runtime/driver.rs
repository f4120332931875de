//! A driver is a core's thread. It waits for I/O and timers, and then runs a *turn*, which is one pass
//! of the shard's event loop.
//!
//! - A driver has no policy: it handles sockets, timers and threads, and the shard handles frames
//!   and records. The same shard runs under every driver and in the simulator.
//! - Waiting costs no CPU, and no event is lost: whatever arrives after a turn began causes another
//!   turn.
//! - A core that is stopping may run some more turns, to transfer leadership ([`Turn::leave`]).
//! - A core without work busy-polls briefly, then sleeps ([`CoreConfig::awake_ns`]).

pub mod busy_poll;
mod contention;
pub mod gateway_channel;
#[cfg(feature = "glommio")]
pub(crate) mod glommio;
pub mod ring;
pub mod slice;
mod sockets;
pub(crate) mod threads;
pub mod wake;

use std::io;
use std::net::{Ipv4Addr, SocketAddr, TcpListener};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use machine::ids::{GroupId, Time};
use net::config::TransportConfig;
use net::tls::pass::Allows;
use net::tls::stream::Reception;
use net::transport::Transport;
pub use shard::shard::{LostState, NextTurn};
use socket2::{Domain, Protocol, Socket, TcpKeepalive, Type};

use crate::config::clock::SystemClock;
use crate::config::error::EngineError;
use crate::network::local_users::UserChecker;
use crate::runtime::driver::busy_poll::BusyPoll;
use crate::runtime::driver::contention::Contention;
use crate::runtime::driver::gateway_channel::GatewayChannel;
use crate::runtime::driver::wake::Wake;

/// The kernel probes a connection that is silent for this long.
const KEEPALIVE: Duration = Duration::from_secs(30);
/// Connections that may wait to be accepted.
const BACKLOG: i32 = 1024;

/// The value that stands for "no deadline".
const NEVER: Time = Time(u64::MAX);

/// The work that a driver runs on a core, normally a shard.
pub trait Turn {
    /// Runs one pass of the event loop: handles the input that has arrived, and returns when the
    /// next turn is needed. Never blocks.
    fn turn(&mut self, clock: SystemClock) -> NextTurn;

    /// Returns whether the last turn handled new requests or completed writes, in which case more
    /// events are likely to follow soon.
    fn has_stirred(&self) -> bool {
        false
    }

    /// If the shard has stopped because a part of its state was lost, returns that part. A restart can repair the loss.
    fn lost_state(&mut self) -> Option<LostState> {
        None
    }

    /// Returns the reason why the shard stopped, if it stopped because this node is not allowed to
    /// store the cluster's data.
    fn refusal(&self) -> Option<io::Error> {
        None
    }

    /// Returns the state machine's error, if such an error has stopped the shard permanently.
    fn failure(&self) -> Option<EngineError> {
        None
    }

    /// Prepares a graceful shutdown. The driver calls this before every turn once a stop has been requested.
    /// Returns `None` when the core may end, and otherwise the deadline for the next turn.
    fn leave(&mut self, _clock: SystemClock) -> Option<Time> {
        None
    }
}

/// Returns the error for a core whose turn has returned `NextTurn::Stop`.
fn stopped(turn: &mut impl Turn, core: u16) -> EngineError {
    const EIO: i32 = 5;
    if let Some(failure) = turn.failure() {
        return failure;
    }
    if let Some(refusal) = turn.refusal() {
        return EngineError::file("write", format!("core-{core:03}"))(refusal);
    }
    match turn.lost_state() {
        Some(LostState::Memory(GroupId(group))) => EngineError::StateDamaged { group },
        Some(LostState::File) => {
            let path = format!("core-{core:03}/archive");
            EngineError::file("read", path)(io::Error::from_raw_os_error(EIO))
        }
        None => EngineError::LogFailed { core },
    }
}

/// Runs turns until the core should sleep. Returns the time at which it must wake up, or `None` if
/// it has shut down.
fn run_turns(
    shard: &mut impl Turn,
    busy_poll: &mut BusyPoll,
    contention: &mut Contention,
    stop: &AtomicBool,
    core: u16,
) -> Result<Option<Time>, EngineError> {
    loop {
        let latest = match stop.load(Ordering::Acquire) {
            true => shard.leave(SystemClock),
            false => Some(NEVER),
        };
        let Some(latest) = latest else {
            return Ok(None);
        };
        let next = shard.turn(SystemClock);
        if shard.has_stirred() {
            let now = SystemClock.now();
            busy_poll.stirred(now);
            contention.look(now);
        }
        match next {
            NextTurn::Stop => return Err(stopped(shard, core)),
            NextTurn::Again => BusyPoll::give_way(),
            NextTurn::Wait(until) => {
                let until = Some(until.unwrap_or(NEVER).min(latest));
                if !busy_poll.looks_again(until) {
                    return Ok(until);
                }
            }
        }
    }
}

/// The I/O interfaces that a driver opens for a core's shard.
#[derive(Debug)]
pub struct CoreIo<T> {
    /// The core's number.
    pub core: u16,
    /// The core's network connections.
    pub transport: T,
    /// The handle with which the disk wakes the core when I/O completes.
    pub wake: Wake,
}

/// Creates the shard of a core, on that core's thread.
pub trait Build: Send + 'static {
    /// Builds the shard. This is called once and may take long, because it runs recovery. No
    /// connection is accepted before it returns.
    ///
    /// # Errors
    /// Fails if the core cannot run. The node then does not start.
    fn build<T: Transport + 'static>(self, io: CoreIo<T>) -> Result<impl Turn, EngineError>;

    /// Returns whether the core's thread may move off its pinned CPU when other threads compete for
    /// that CPU. It returns false if an operator chose the CPU.
    fn may_leave_cpu(&self) -> bool {
        false
    }

    /// Returns the TLS configuration for the core's connections, and the function that says which operations a
    /// certificate may send. Returns `None` for plain TCP.
    fn reception(&self) -> Option<(Reception, Allows)> {
        None
    }
}

/// Configuration of one core: its number, its CPU, and where it listens.
#[derive(Clone, Debug)]
pub struct CoreConfig {
    /// The core's number.
    pub core: u16,
    /// The CPU to which the core is pinned, if any.
    pub cpu: Option<usize>,
    /// The core's listening address and its peers.
    pub network: TransportConfig,
    /// The time in nanoseconds that the core busy-polls after the last event before it sleeps.
    pub awake_ns: u64,
    /// The channel to this node's gateway, if it has one.
    pub hatch: Option<GatewayChannel>,
    /// The check of local users, if only some of them may connect without a certificate.
    pub users: Option<UserChecker>,
}

/// Listens on an address without `SO_REUSEPORT`, so that a second process on the same port gets an
/// error and cannot take connections. `[::]` means all IPv6 and IPv4 addresses, also on a machine without IPv6.
///
/// # Errors
/// Fails if the address is in use, or is not one of this machine.
pub fn listen(address: SocketAddr) -> io::Result<TcpListener> {
    let socket = bind(address)?;
    socket.listen(BACKLOG)?;
    Ok(socket.into())
}

/// Binds a socket without listening. Other sockets can still bind the address until this one
/// listens.
pub fn bind(address: SocketAddr) -> io::Result<Socket> {
    let (socket, address) = socket_for(address)?;
    // A restart may listen while connections of the former process linger.
    socket.set_reuse_address(true)?;
    // Accepted sockets inherit the listener's options.
    socket_options(&socket)?;
    socket.bind(&address.into())?;
    Ok(socket)
}

/// Creates a socket for an address. `[::]` means all IPv6 and IPv4 addresses, and falls back to
/// `0.0.0.0` if IPv6 is disabled.
fn socket_for(address: SocketAddr) -> io::Result<(Socket, SocketAddr)> {
    let open = |address| {
        Socket::new(
            Domain::for_address(address),
            Type::STREAM,
            Some(Protocol::TCP),
        )
    };
    let is_any = address.is_ipv6() && address.ip().is_unspecified();
    match open(address) {
        Err(_) if is_any => {
            let address = SocketAddr::from((Ipv4Addr::UNSPECIFIED, address.port()));
            Ok((open(address)?, address))
        }
        Err(error) => Err(error),
        Ok(socket) => {
            if address.is_ipv6() {
                socket.set_only_v6(!is_any)?;
            }
            Ok((socket, address))
        }
    }
}

/// Sets the options that every connection needs.
///
/// Buffer sizes are deliberately left to the kernel, which grows them with the connection's
/// bandwidth-delay product within `tcp_rmem`, `tcp_wmem` and `tcp_mem`. A buffer with an explicit
/// size never grows, and is capped at `rmem_max` or `wmem_max`, which is too little for long
/// distances.
fn socket_options(socket: &Socket) -> io::Result<()> {
    socket.set_tcp_nodelay(true)?;
    // TCP keepalive detects a remote end that has vanished.
    socket.set_tcp_keepalive(
        &TcpKeepalive::new()
            .with_time(KEEPALIVE)
            .with_interval(KEEPALIVE / 6),
    )
}

#[test]
fn buffers_of_connections_are_left_to_the_kernel() {
    let listener = listen(([127, 0, 0, 1], 0).into()).expect("a port is free");
    let listener = Socket::from(listener);
    let plain = Socket::new(Domain::IPV4, Type::STREAM, Some(Protocol::TCP)).expect("a socket");
    let sizes = |socket: &Socket| {
        (
            socket.recv_buffer_size().ok(),
            socket.send_buffer_size().ok(),
        )
    };
    assert_eq!(sizes(&listener), sizes(&plain));
}

#[cfg(test)]
mod tests {
    use std::net::{Ipv4Addr, TcpStream};

    use super::listen;

    #[test]
    fn the_address_for_all_takes_clients_of_both_families() {
        let listener = listen(([0u16; 8], 0).into()).expect("a free port");
        let port = listener.local_addr().expect("it listens").port();
        TcpStream::connect((Ipv4Addr::LOCALHOST, port)).expect("it takes IPv4");
    }
}
