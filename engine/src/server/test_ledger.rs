//! A real server with a temporary ledger, for an application's tests. The tests can reset the ledger and advance its
//! clock.
//!
//! It cannot be given a data folder and has no peers, so neither a reset nor a step of the clock can affect real data.

mod scratch;

use std::net::{Ipv4Addr, SocketAddr};
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::{Duration, SystemTime};
use std::{io, thread};

use ledger::instruction::operation::CLOSE_TIME;
use machine::ids::GroupId;
use socket2::Socket;
use zerocopy::FromBytes;
use zerocopy::little_endian::U64;

use self::scratch::Scratch;
use crate::server::Server;
use crate::service::client::Client;
use node::config::clock::TestClock;
use node::config::gateway::GatewayOptions;
use node::config::{Io, Layout, SEGMENT_BYTES_MIN};
use node::runtime::driver::bind;

/// The cluster number that TigerBeetle reserves for tests.
const CLUSTER: u64 = 0;
/// The election timeout. A core notices a jump of its clock at its next heartbeat, and heartbeats are an eighth of this
/// time apart.
const ELECTION_TIMEOUT_MS: u64 = 80;
/// The clock is advanced in steps, each of which ends this long after the next expiry. Holds that were created at about
/// the same time therefore expire in one step.
const OVERSHOOT_NS: u64 = 500_000_000;
/// The start of the year 2200, which leaves 62 years before timestamps overflow.
const TIME_MAX: Duration = Duration::from_secs(7_258_118_400);

/// An empty ledger on free ports of the loopback. Dropping it stops it, and removes its files.
#[derive(Debug)]
pub struct TestLedger {
    // The server must be dropped before its folder.
    server: Server,
    _folder: Scratch,
    clock: Arc<TestClock>,
}

/// Returns a free port, and a socket that reserves the port while it is open.
fn free_port() -> io::Result<(SocketAddr, Socket)> {
    let socket = bind((Ipv4Addr::LOCALHOST, 0).into())?;
    let address = socket.local_addr()?.as_socket();
    Ok((address.expect("it is an IP socket"), socket))
}

impl TestLedger {
    /// Starts the ledger, and returns once the ledger accepts payments.
    ///
    /// # Errors
    /// Fails if the machine has no port, thread or temporary folder for it.
    pub fn start() -> io::Result<Self> {
        let (folder, core, gateway) = (Scratch::new()?, free_port()?, free_port()?);
        let layout = Layout {
            segment_bytes: SEGMENT_BYTES_MIN,
            ..Layout::single_node(CLUSTER, core.0, 1)
        };
        let mut builder = Server::builder(folder.data())
            .format_if_new(layout, 1)
            .reserve_transfers(0)
            .configure(|options| {
                (options.io, options.awake_us) = (Io::Threads, 0);
                options.election_timeout_ms = ELECTION_TIMEOUT_MS;
                options.tigerbeetle = Some(GatewayOptions {
                    address: gateway.0,
                    anywhere: false,
                });
            });
        let clock = Arc::clone(builder.supervisor.node.clock.of_test.insert(Arc::default()));
        let ledger = Self {
            clock,
            server: builder.start().map_err(io::Error::other)?,
            _folder: folder,
        };
        ledger.advance(Duration::ZERO)?;
        Ok(ledger)
    }

    /// Returns the server, which provides clients and its addresses.
    #[must_use]
    pub fn server(&self) -> &Server {
        &self.server
    }

    /// Replaces the ledger by an empty one with the system's time. The new ledger has other ports, so that no late
    /// request of an earlier test reaches it. Get new clients afterwards.
    ///
    /// # Errors
    /// Fails like [`Self::start`], and then changes nothing.
    pub fn reset(&mut self) -> io::Result<()> {
        *self = Self::start()?;
        Ok(())
    }

    /// Returns the time on the ledger's clock, which keeps running.
    #[must_use]
    pub fn now(&self) -> SystemTime {
        SystemTime::UNIX_EPOCH + Duration::from_nanos(self.server.clock().wall())
    }

    /// Advances the ledger's clock, and waits until all holds that become due have expired. Each hold expires at its
    /// own deadline.
    ///
    /// # Errors
    /// Returns `InvalidInput` if the clock would reach the year 2200, and another error if the server does not answer.
    pub fn advance(&self, by: Duration) -> io::Result<()> {
        let clock = self.server.clock();
        if Duration::from_nanos(clock.wall()).saturating_add(by) >= TIME_MAX {
            return Err(io::Error::new(
                io::ErrorKind::InvalidInput,
                "the clock must stay before the year 2200",
            ));
        }
        let (mut client, mut rest) = (self.server.group_client(), by.as_nanos() as u64);
        let groups = client
            .with_directory(|_, directory| directory.groups())
            .map_err(io::Error::other)?;
        loop {
            let (now, next_due) = (clock.wall(), || self.clock.next_due.load(Ordering::Acquire));
            for group in 0..groups {
                while time_of(&mut client, group)? < now || next_due() <= now {
                    thread::park_timeout(Duration::from_millis(1));
                }
            }
            if rest == 0 {
                return Ok(());
            }
            let step = rest.min(next_due().saturating_sub(now).saturating_add(OVERSHOOT_NS));
            self.clock.lead_ns.fetch_add(step, Ordering::Relaxed);
            rest -= step;
        }
    }
}

/// Writes an entry, and returns the time that the group has given it.
fn time_of(client: &mut Client, group: u64) -> io::Result<u64> {
    let reply = client
        .request(GroupId(group), CLOSE_TIME, vec![0; 8])
        .map_err(io::Error::other)?;
    Ok(U64::read_from_bytes(&reply)
        .map_err(|_| io::ErrorKind::UnexpectedEof)?
        .get())
}
