//! The gateway: threads that accept TigerBeetle's protocol from clients and forward their requests to the cores.
//!
//! A node has one gateway thread for each core, and each connection belongs to one thread.
//!
//! ```text
//! clients --> client_connections --> coordinator --> upstreams --> cores and remote regions
//!
//! acceptor   spreads new connections over the threads
//! serve      the event loop in which each thread drives the three stages above
//! route      splits a request by group, and joins the groups' answers
//! shapes     the body layouts of the operations that clients may call
//! once       the exactly-once variants of the ledger's write operations
//! origins    limits the rate at which clients register sessions
//! counters   the counters and gauges for `quorate status`
//! limits     all limits of the gateway
//! ```
//!
//! - To the cores, the gateway is an ordinary client.
//! - The gateway has no durable state. The groups store the sessions ([`crate::service::sessions`]), so a
//!   client may use any node's gateway, and nothing is lost when a gateway stops.
//! - TigerBeetle's protocol has no authentication, so listening beyond the loopback needs an
//!   explicit option, and connections on the loopback can be limited to certain users.

mod acceptor;
pub(crate) mod client_connections;
pub(crate) mod delegates;
pub mod limits;
pub mod once;
pub mod origins;
pub(crate) mod registrations;
pub mod route;
mod serve;
pub(crate) mod shapes;
pub(crate) mod waits;

use std::io;
use std::net::SocketAddr;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::thread::{self, JoinHandle};

use mio::{Poll, Waker};

use crate::service::gateway::acceptor::Acceptor;
use crate::service::gateway::registrations::Registrations;
use crate::service::gateway::serve::{Common, EventLoop};
use crate::service::region::Region;
use crate::service::region::remote::RemoteRegions;
use crate::service::sessions::Sessions;
use node::application::{GatewayStart, RunningGateway};
use node::config::error::EngineError;
pub use node::config::gateway::GatewayOptions;
use node::network::addresses::lookup::Lookup;
use node::runtime::core::{Stopper, patiently};
use node::runtime::driver::wake::Wake;
use node::runtime::driver::{listen, slice};
use node::security::GatewaySecurity;
pub use node::telemetry::gateway as counters;
use node::telemetry::gateway::Counters;

/// Wraps a ledger in client sessions, which make retried requests execute exactly once. Every node
/// must use the result as the group's state machine, whether or not it runs a gateway.
#[must_use]
pub fn with_sessions(
    group: machine::ids::GroupId,
    ledger: ledger::ledger::Ledger,
) -> Sessions<ledger::ledger::Ledger> {
    Sessions::new(ledger, once::LEDGER_ONCE, group.0 == 0).with_claims(&once::LEDGER_CLAIMS)
}

/// The settings that a gateway gets from its node, in addition to its `GatewayOptions`.
#[derive(Debug, Default)]
pub(crate) struct GatewaySetup {
    pub(crate) security: GatewaySecurity,
    pub(crate) remote: Option<RemoteRegions>,
    /// The bound on the staleness of reads in milliseconds, or `None` if reads must be linearizable.
    pub(crate) stale_reads_ms: Option<u32>,
    pub(crate) lookup: Option<Lookup>,
    pub(crate) awake_ns: u64,
}

/// A running gateway. Dropping it stops the gateway and joins its threads.
#[derive(Debug)]
pub struct Gateway {
    flag: Arc<AtomicBool>,
    wakers: Vec<Arc<Waker>>,
    threads: Vec<JoinHandle<io::Result<()>>>,
    address: SocketAddr,
    counters: Arc<Counters>,
}

impl Gateway {
    pub(crate) fn open(start: GatewayStart<'_>) -> Result<Box<dyn RunningGateway>, EngineError> {
        let (layout, node, counters) = (start.layout, start.node, start.counters);
        let (address, channels, stopper) = (start.options.address, start.channels, start.stopper);
        let remote = Region::of(start.security).map(|region| RemoteRegions::new(region, layout));
        let mut setup = GatewaySetup {
            security: start.admission,
            remote: remote.transpose()?,
            stale_reads_ms: start.stale_reads_ms,
            lookup: Some(start.lookup),
            awake_ns: start.awake_ns,
        };
        let failed = |source| EngineError::Door { address, source };
        let in_use = |error: &io::Error| error.kind() == io::ErrorKind::AddrInUse;
        let listener = patiently(|| listen(address), in_use).map_err(failed)?;
        listener.set_nonblocking(true).map_err(failed)?;
        let address = listener.local_addr().map_err(failed)?;
        let (mut polls, mut wakers) = (Vec::new(), Vec::new());
        for _ in 0..layout.cores {
            let poll = Poll::new().map_err(failed)?;
            wakers.push(Arc::new(
                Waker::new(poll.registry(), serve::WAKER).map_err(failed)?,
            ));
            polls.push(poll);
        }
        let (outlets, inlets): (Vec<_>, Vec<_>) =
            wakers.iter().cloned().map(acceptor::way_to).unzip();
        let listener = mio::net::TcpListener::from_std(listener);
        let users = setup.security.users.take();
        let acceptor = Acceptor::new(listener, polls[0].registry(), users, outlets);
        let mut acceptor = Some(acceptor.map_err(failed)?);
        let index = layout.nodes.iter().position(|known| known.id == node.0);
        let common = Common {
            layout,
            node_index: index.expect("a folder's node is in its layout"),
            setup,
            counters: &counters,
            registrations: Arc::new(Registrations::of(wakers.clone())),
        };
        let mut gateway = Self {
            flag: Arc::default(),
            wakers,
            threads: Vec::new(),
            address,
            counters: Arc::clone(&counters),
        };
        for (number, (poll, inlet)) in polls.into_iter().zip(inlets).enumerate() {
            let pairs = Vec::from_iter(channels.iter().map(|channel| channel.of_thread(number)));
            for pair in &pairs {
                let waker = Arc::clone(&gateway.wakers[number]);
                // Waking fails only if the kernel's event counter is full, and the thread then wakes anyway.
                pair.wakes_gateway(Wake::new(Arc::new(move || drop(waker.wake()))));
            }
            let events = EventLoop::new(&common, poll, acceptor.take(), inlet, &pairs);
            gateway.spawn(events, stopper.clone()).map_err(failed)?;
        }
        Ok(Box::new(gateway))
    }

    fn spawn(&mut self, events: EventLoop, stopper: Stopper) -> io::Result<()> {
        let stop = Arc::clone(&self.flag);
        let body = move || {
            slice::request();
            let ended = catch_unwind(AssertUnwindSafe(|| events.run(&stop)));
            stopper.stop();
            ended.unwrap_or_else(|_| Err(io::Error::other("a thread of the gateway panicked")))
        };
        let thread = thread::Builder::new().name(format!("gateway-{}", self.threads.len()));
        self.threads.push(thread.spawn(body)?);
        Ok(())
    }

    /// Returns the address on which the gateway listens.
    #[must_use]
    pub fn address(&self) -> SocketAddr {
        self.address
    }

    /// Returns the gateway's counters.
    #[must_use]
    pub fn counters(&self) -> &Counters {
        &self.counters
    }

    fn end(&mut self) -> io::Result<()> {
        self.flag.store(true, Ordering::Release);
        // Waking fails only if the kernel's event counter is full, and the thread then wakes anyway.
        self.wakers.iter().for_each(|waker| drop(waker.wake()));
        let mut result = Ok(());
        for thread in self.threads.drain(..) {
            result = result.and(
                thread
                    .join()
                    .expect("the gateway's threads catch their panics"),
            );
        }
        result
    }
}

impl RunningGateway for Gateway {
    fn address(&self) -> SocketAddr {
        self.address
    }

    fn close(mut self: Box<Self>) -> Result<(), EngineError> {
        let address = self.address;
        self.end()
            .map_err(|source| EngineError::Door { address, source })
    }
}

impl Drop for Gateway {
    fn drop(&mut self) {
        let _ = self.end();
    }
}
