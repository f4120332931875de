//! The network of one core: its sockets and, if the node has a gateway, the channel to it.
//!
//! The shard and the driver share this state through a `RefCell`. Borrows never overlap, because
//! both run on one thread and neither holds a borrow while the other runs.

use std::cell::RefCell;
use std::io;
use std::net::{SocketAddr, TcpListener};
use std::os::fd::{AsRawFd, RawFd};
use std::rc::Rc;
use std::time::Duration;

use machine::ids::Time;
use net::counters::Counters;
use net::ended::Ended;
use net::placement::NodeCore;
use net::tls::name::Holder;
use net::tls::pass::Allows;
use net::tls::stream::Reception;
use net::transport::tcp::{TcpError, TcpTransport};
use net::transport::{ConnectionId, Event, Outgoing, OwnAddress, PeerChange, SendError, Transport};
use rustix::event::{PollFd, PollFlags, Timespec};
use rustix::io::Errno;

use crate::config::clock::SystemClock;
use crate::config::error::EngineError;
use crate::runtime::driver::CoreConfig;
use crate::runtime::driver::gateway_channel::{CoreEnd, GatewayChannel};
use crate::runtime::driver::wake::Wake;

/// The resolution of epoll's timeout.
pub(super) const EPOLL_RESOLUTION: Duration = Duration::from_millis(1);

/// The network of a core.
#[derive(Clone)]
pub(super) struct Sockets {
    tcp: Rc<RefCell<TcpTransport>>,
    core_end: Option<Rc<RefCell<CoreEnd>>>,
    /// The id of this node, whose gateway is at the other end of the channel.
    node: u32,
}

impl Sockets {
    /// Creates the transport from a bound listener. `config` lists the peers to dial.
    pub(super) fn open(
        listener: TcpListener,
        config: &CoreConfig,
        reception: Option<(Reception, Allows)>,
    ) -> Result<Self, EngineError> {
        let core = config.core;
        let tcp = TcpTransport::on(listener, config.network.clone(), || SystemClock.now().0);
        let tcp = tcp.map_err(|error| match error {
            TcpError::Config(source) => EngineError::Network { core, source },
            TcpError::Listen { address, source } => EngineError::Listen {
                core,
                address,
                source,
            },
            TcpError::Poll(source) => EngineError::Start { core, source },
        })?;
        let mut tcp = match reception {
            Some((reception, allows)) => tcp.secured(reception, allows),
            None => tcp,
        };
        if let Some(users) = &config.users {
            tcp.admit_by(users.queue(tcp.waker()));
        }
        Ok(Self {
            tcp: Rc::new(RefCell::new(tcp)),
            core_end: None,
            node: config.network.node,
        })
    }

    /// Attaches the channel from the gateway, if there is one. A request on the channel calls
    /// `wake`.
    pub(super) fn open_channel(&mut self, config: &CoreConfig, wake: &Wake) {
        let core_end = |channel: &GatewayChannel| CoreEnd::of(channel.clone(), wake.clone());
        let core_end = config.hatch.as_ref().map(core_end);
        self.core_end = core_end.map(|core_end| Rc::new(RefCell::new(core_end)));
    }

    /// Returns the queue pair of the gateway's channel that has this connection id, if any has.
    fn pair_of(&self, connection: ConnectionId) -> Option<usize> {
        self.core_end.as_ref()?.borrow().pair_of(connection)
    }

    /// Returns true if no request from the gateway is queued. The next request then wakes the core.
    fn may_sleep(&self) -> bool {
        let core_end = self.core_end.as_ref();
        core_end.is_none_or(|core_end| core_end.borrow().may_sleep())
    }

    /// Returns a handle that interrupts `wait` from any thread, or from the kernel.
    pub(super) fn wake(&self) -> io::Result<Wake> {
        Wake::of(&self.tcp.borrow())
    }

    /// Sleeps until an event arrives or the timeout passes.
    pub(super) fn wait(&self, timeout: Option<Duration>) -> io::Result<()> {
        let timeout = match timeout {
            Some(short) if short < EPOLL_RESOLUTION => {
                self.wait_briefly(short)?;
                Some(Duration::ZERO)
            }
            _ if self.may_sleep() => timeout,
            _ => Some(Duration::ZERO),
        };
        self.tcp.borrow_mut().wait(timeout)
    }

    /// Sleeps until the epoll has an event, or for a timeout so short that epoll's own timeout would round it up.
    fn wait_briefly(&self, timeout: Duration) -> io::Result<()> {
        if timeout.is_zero() || self.rest().is_none() {
            return Ok(());
        }
        let timeout = Timespec::try_from(timeout).map_err(io::Error::other)?;
        let tcp = self.tcp.borrow();
        match rustix::event::poll(&mut [PollFd::new(&*tcp, PollFlags::IN)], Some(&timeout)) {
            Ok(_) | Err(Errno::INTR) => Ok(()),
            Err(error) => Err(error.into()),
        }
    }

    /// Returns the time by which the sockets must be polled again even without an event, or `None`
    /// if they must be polled at once.
    pub(super) fn rest(&self) -> Option<Time> {
        let due = self.tcp.borrow_mut().rest().map(Time)?;
        self.may_sleep().then_some(due)
    }

    /// Sends a goodbye frame on every connection, as far as that is possible without blocking.
    pub(super) fn shut_down(&self) {
        let mut tcp = self.tcp.borrow_mut();
        tcp.shut_down();
        tcp.flush();
    }
}

/// The descriptor is readable when a socket has an event.
impl AsRawFd for Sockets {
    fn as_raw_fd(&self) -> RawFd {
        self.tcp.borrow().as_raw_fd()
    }
}

impl Transport for Sockets {
    fn poll(&mut self, events: &mut Vec<Event>) {
        self.tcp.borrow_mut().poll(events);
        if let Some(core_end) = &self.core_end {
            core_end.borrow_mut().poll(events);
        }
    }

    fn offer(&mut self, to: ConnectionId, frame: &mut Outgoing) -> Result<(), SendError> {
        match self.core_end.as_ref().zip(self.pair_of(to)) {
            Some((core_end, pair)) => {
                core_end.borrow_mut().send(pair, std::mem::take(frame));
                Ok(())
            }
            None => self.tcp.borrow_mut().offer(to, frame),
        }
    }

    fn flush(&mut self) {
        self.tcp.borrow_mut().flush();
        if let Some(core_end) = &self.core_end {
            core_end.borrow_mut().flush(|| SystemClock.now());
        }
    }

    fn close(&mut self, connection: ConnectionId) {
        // Only sockets are closed. The channel to the gateway stays open, and the gateway repeats its
        // unanswered requests.
        self.tcp.borrow_mut().close(connection);
    }

    fn peer_core(&self, connection: ConnectionId) -> Option<NodeCore> {
        self.tcp.borrow().peer_core(connection)
    }

    fn holder(&self, connection: ConnectionId) -> Option<Holder> {
        match self.pair_of(connection) {
            Some(_) => Some(Holder::Node(self.node)),
            None => self.tcp.borrow().holder(connection),
        }
    }

    fn remote_address(&self, connection: ConnectionId) -> Option<std::net::IpAddr> {
        self.tcp.borrow().remote_address(connection)
    }

    fn own_address(&self) -> OwnAddress {
        self.tcp.borrow().own_address()
    }

    fn change_peers(&mut self, change: PeerChange) {
        self.tcp.borrow_mut().change_peers(change);
    }

    fn compress(&mut self, connection: ConnectionId, is_long: bool) {
        self.tcp.borrow_mut().compress(connection, is_long);
    }

    fn spare(&mut self) -> Outgoing {
        self.tcp.borrow_mut().spare()
    }

    fn moved(&mut self, node: u32, address: SocketAddr) {
        self.tcp.borrow_mut().moved(node, address);
    }

    fn next_ended(&mut self) -> Option<Ended> {
        self.tcp.borrow_mut().next_ended()
    }

    fn counters(&self) -> Counters {
        self.tcp.borrow().counters().clone()
    }
}
