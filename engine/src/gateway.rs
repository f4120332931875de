//! The gateway for TigerBeetle clients: one thread that speaks TigerBeetle's protocol with clients and Quorate's with the
//! cores.
//!
//! ```text
//!   clients --> client_connections --> coordinator --> upstreams --> cores, of this node and of others
//!                 serve runs them; route splits and joins; limits has all limits
//! ```
//!
//! - To the cores it is a client like any other.
//! - It has no state that must survive: sessions belong to the groups ([`shard::sessions`]), so a client may use any
//!   node's gateway, and nothing is lost when one ends.
//! - The protocol has no authentication: addresses beyond the loopback need an option.

pub mod client_connections;
pub mod coordinator;
pub mod counters;
pub mod limits;
pub mod once;
pub mod origins;
pub mod route;
mod serve;
pub(crate) mod shapes;
pub mod upstreams;

use std::io;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use mio::{Poll, Waker};
use net::tls::stream::Reception;
use raft::ids::NodeId;
use shard::sessions::Sessions;

use crate::addresses::lookup::Lookup;
use crate::config::Layout;
use crate::core::{Stopper, patiently};
use crate::driver::gateway_channel::GatewayChannel;
use crate::driver::wake::Wake;
use crate::driver::{listen, slice};
use crate::error::EngineError;
use crate::gateway::counters::Counters;
use crate::region::abroad::Abroad;

/// The ledger with the sessions of its clients, as one group's machine: the same on every node, gateway or no gateway.
#[must_use]
pub fn with_sessions(
    group: raft::ids::GroupId,
    ledger: ledger::ledger::Ledger,
) -> Sessions<ledger::ledger::Ledger> {
    Sessions::new(ledger, once::LEDGER_ONCE, group.0 == 0)
}

/// Where the gateway is, and what it may do.
#[derive(Clone, Copy, Debug, PartialEq, Eq, serde::Deserialize)]
pub struct GatewayOptions {
    /// Where it listens.
    pub address: SocketAddr,
    /// Allows addresses beyond the loopback. Anybody who can connect can then move money.
    #[serde(default)]
    pub anywhere: bool,
}

impl GatewayOptions {
    /// Checks whether a gateway may listen at its address.
    ///
    /// # Errors
    /// `DoorElsewhere` for an address beyond the loopback without the option that allows it.
    pub fn check(&self) -> Result<(), EngineError> {
        let address = self.address;
        if address.ip().is_loopback() || self.anywhere {
            return Ok(());
        }
        Err(EngineError::DoorElsewhere { address })
    }
}

/// How the ways of a gateway are secured.
#[derive(Clone, Debug)]
pub(crate) struct GatewaySecurity {
    /// From clients.
    pub(crate) clients: Reception,
    /// How it connects to the cores of other nodes; without TLS to those that do not support it, where that is allowed.
    pub(crate) cores: Reception,
}

/// A gateway that is open. Dropping it closes it and waits for its thread.
#[derive(Debug)]
pub struct Gateway {
    flag: Arc<AtomicBool>,
    waker: Arc<Waker>,
    thread: Option<JoinHandle<io::Result<()>>>,
    address: SocketAddr,
    counters: Arc<Counters>,
}

impl Gateway {
    /// Opens the gateway. If it ends by itself, which it never should, the node is stopped.
    ///
    /// # Errors
    /// `DoorElsewhere` for an address beyond the loopback without the option that allows it, `Door`.
    pub fn open(
        options: &GatewayOptions,
        layout: &Layout,
        node: NodeId,
        awake_ns: u64,
        counters: Arc<Counters>,
        channels: &[GatewayChannel],
        stopper: Stopper,
    ) -> Result<Self, EngineError> {
        let layout = (layout, None);
        options.check()?;
        Self::open_among(
            (options, None, None),
            layout,
            node,
            awake_ns,
            counters,
            channels,
            stopper,
        )
    }

    /// The same among nodes that are known by name and may move, with connections that are secured, or in one of several regions. Whether it may be at its
    /// address was checked.
    pub(crate) fn open_among(
        (options, security, abroad): (&GatewayOptions, Option<GatewaySecurity>, Option<Abroad>),
        (layout, lookup): (&Layout, Option<Lookup>),
        node: NodeId,
        awake_ns: u64,
        counters: Arc<Counters>,
        channels: &[GatewayChannel],
        stopper: Stopper,
    ) -> Result<Self, EngineError> {
        let address = options.address;
        let failed = |source| EngineError::Door { address, source };
        let in_use = |error: &io::Error| error.kind() == io::ErrorKind::AddrInUse;
        let listener = patiently(|| listen(address), in_use).map_err(failed)?;
        listener.set_nonblocking(true).map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let poll = Poll::new().map_err(failed)?;
        let waker = Arc::new(Waker::new(poll.registry(), serve::WAKER).map_err(failed)?);
        let place = layout.nodes.iter().position(|known| known.id == node.0);
        let place = place.expect("a folder's node is in its layout");
        for channel in channels {
            let waker = Arc::clone(&waker);
            // An error means that the counter in the kernel is full: then the gateway wakes in any case.
            channel.wakes_gateway(Wake::new(Arc::new(move || drop(waker.wake()))));
        }
        let listener = mio::net::TcpListener::from_std(listener);
        let gateway = serve::EventLoop::new(
            poll,
            listener,
            (layout, place, abroad),
            channels,
            awake_ns,
            &counters,
        );
        let mut gateway = gateway.map_err(failed)?;
        gateway.lookup = lookup;
        if let Some(security) = security {
            gateway.secure(security);
        }
        let flag = Arc::new(AtomicBool::new(false));
        let stop = Arc::clone(&flag);
        let body = move || {
            slice::ask();
            let ended = catch_unwind(AssertUnwindSafe(|| gateway.run(&stop)));
            stopper.stop();
            ended.unwrap_or_else(|_| Err(io::Error::other("the gateway's thread panicked")))
        };
        let thread = thread::Builder::new().name("quorate-gateway".to_owned());
        Ok(Self {
            flag,
            waker,
            thread: Some(thread.spawn(body).map_err(failed)?),
            address,
            counters,
        })
    }

    /// Where it listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// What it has done.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    /// Closes it.
    ///
    /// # Errors
    /// `Door`, if it had already ended with an error.
    pub fn close(mut self) -> Result<(), EngineError> {
        let address = self.address;
        self.end()
            .map_err(|source| EngineError::Door { address, source })
    }

    fn end(&mut self) -> io::Result<()> {
        self.flag.store(true, Ordering::Release);
        // An error means that the counter in the kernel is full: then the thread wakes in any case.
        let _ = self.waker.wake();
        match self.thread.take() {
            Some(thread) => thread
                .join()
                .expect("the gateway's thread catches its panics"),
            None => Ok(()),
        }
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        let _ = self.end();
    }
}
