//! A simulated network in memory, in which tests can delay, partition, corrupt or reset the
//! connections between cores.
//!
//! - The network is deterministic: the same seed, calls and times deliver the same bytes at the
//!   same times.
//! - Time passes only when `advance` is called.
//! - Every byte goes through the `Endpoint` that production uses. Frames are split, joined,
//!   corrupted and lost as they can be in a TCP stream.
//! - At most `window_bytes` are in flight per connection and direction, so a blocked link
//!   eventually makes its sender's queue return `Busy`.
//!
//! The network is single-threaded, and is meant for tests and the simulator.

use std::cell::RefCell;
use std::collections::{BTreeMap, VecDeque};
use std::io::IoSlice;
use std::net::SocketAddr;
use std::rc::Rc;

use crate::config::{ConfigError, TransportConfig};
use crate::counters::Counters;
use crate::ended::Ended;
use crate::endpoint::{Endpoint, Order};
use crate::placement::NodeCore;
use crate::refusal::Refusal;
use crate::session::{Session, SessionError};
use crate::transport::{
    ConnectionId, Event, Frame, Outgoing, OwnAddress, PeerChange, SendError, Transport,
};

mod wire;

pub use wire::Link;
use wire::{Taken, WireEnd, World};

/// A simulated network. A clone is another handle to the same network.
#[derive(Clone, Debug)]
pub struct MemoryNetwork {
    world: Rc<RefCell<World>>,
}

/// One core's transport in the simulated network. Dropping it simulates a crash: its connections
/// are reset, and nothing listens at its address.
#[derive(Debug)]
pub struct MemoryTransport {
    world: Rc<RefCell<World>>,
    endpoint: Endpoint,
    address: SocketAddr,
    /// The end of the simulated wire that each connection uses.
    ends: BTreeMap<ConnectionId, WireEnd>,
}

/// A raw end of a connection, for clients and for tests that send invalid bytes.
#[derive(Debug)]
pub struct MemoryStream {
    world: Rc<RefCell<World>>,
    end: WireEnd,
}

impl MemoryNetwork {
    /// Creates an empty network whose clock shows 0.
    pub fn new(seed: u64) -> MemoryNetwork {
        MemoryNetwork {
            world: Rc::new(RefCell::new(World::new(seed))),
        }
    }

    /// Returns a conventional address for a core: the node id selects an IP address in 10.0.0.0/8,
    /// and the core selects the port.
    pub fn address(node: u32, core: u16) -> SocketAddr {
        let [_, a, b, c] = node.to_be_bytes();
        SocketAddr::from(([10, a, b, c], 1000 + core))
    }

    /// Adds a core at `config.listen`. An earlier one at that address must have been dropped.
    pub fn join(&self, config: TransportConfig) -> Result<MemoryTransport, ConfigError> {
        let address = config.listen;
        let now = self.world.borrow().now;
        let endpoint = Endpoint::new(config, now)?;
        let before = self
            .world
            .borrow_mut()
            .listeners
            .insert(address, VecDeque::new());
        assert!(before.is_none(), "two cores at one address");
        let world = self.world.clone();
        Ok(MemoryTransport {
            world,
            endpoint,
            address,
            ends: BTreeMap::new(),
        })
    }

    /// Opens a raw connection from `from` to the core at `to`. Returns `None` if nothing listens
    /// there.
    pub fn connect(&self, from: SocketAddr, to: SocketAddr) -> Option<MemoryStream> {
        let wire = self.world.borrow_mut().dial(from, to)?;
        Some(MemoryStream {
            world: self.world.clone(),
            end: WireEnd { wire, side: 0 },
        })
    }

    /// Advances the time to `now`; it never goes back.
    pub fn advance(&self, now: u64) {
        let mut world = self.world.borrow_mut();
        assert!(now >= world.now, "time goes one way");
        world.now = now;
    }

    /// Returns the simulated time in nanoseconds.
    pub fn now(&self) -> u64 {
        self.world.borrow().now
    }

    /// Sets the default behaviour of links.
    pub fn set_links(&self, link: Link) {
        self.world.borrow_mut().link = link;
    }

    /// Blocks delivery from `from` to `to` until `heal` is called. Senders fill their window and
    /// then wait.
    pub fn cut(&self, from: SocketAddr, to: SocketAddr) {
        self.change(from, to, |link| link.is_cut = true);
    }

    /// Resumes delivery from `from` to `to` after `cut`.
    pub fn heal(&self, from: SocketAddr, to: SocketAddr) {
        self.change(from, to, |link| link.is_cut = false);
    }

    fn change(&self, from: SocketAddr, to: SocketAddr, change: impl FnOnce(&mut Link)) {
        let mut world = self.world.borrow_mut();
        let mut link = world.link(from, to);
        change(&mut link);
        world.links.insert((from, to), link);
    }
}

impl MemoryTransport {
    /// Returns the core's endpoint, for reports.
    pub fn endpoint(&self) -> &Endpoint {
        &self.endpoint
    }

    fn accept(&mut self, now: u64) {
        let mut world = self.world.borrow_mut();
        let waiting = world
            .listeners
            .get_mut(&self.address)
            .map(std::mem::take)
            .unwrap_or_default();
        for wire in waiting {
            let end = WireEnd { wire, side: 1 };
            let Some(from) = world.wires.get(&wire).map(|wire| wire.addresses[0]) else {
                continue;
            };
            if world.link(from, self.address).is_cut {
                world
                    .listeners
                    .entry(self.address)
                    .or_default()
                    .push_back(wire);
                continue;
            }
            match self.endpoint.accept(Some(from.ip()), now) {
                Ok(id) => {
                    self.ends.insert(id, end);
                }
                Err(refusal) => {
                    world.write(
                        end,
                        &refusal.to_bytes(self.endpoint.context().identity.cluster),
                    );
                    world.close(end);
                }
            }
        }
    }

    fn read_all(&mut self, now: u64) {
        let ends: Vec<_> = self.ends.iter().map(|(id, end)| (*id, *end)).collect();
        for (id, end) in ends {
            loop {
                let Ok(space) = self.endpoint.space(id) else {
                    self.endpoint.resume(id, now);
                    break;
                };
                let taken = self.world.borrow_mut().read(end, space);
                match taken {
                    Taken::Bytes(count) => self.endpoint.filled(id, count, now),
                    Taken::Nothing => {
                        self.endpoint.rest(id);
                        break;
                    }
                    Taken::End => {
                        self.endpoint.lost(id, now);
                        self.forget(id);
                        break;
                    }
                }
            }
        }
    }

    fn write_all(&mut self, now: u64) {
        while let Some(command) = self.endpoint.next_order() {
            match command {
                Order::Dial(id, address) => {
                    let wire = self.world.borrow_mut().dial(self.address, address);
                    match wire {
                        Some(wire) => drop(self.ends.insert(id, WireEnd { wire, side: 0 })),
                        None => self.endpoint.lost(id, now),
                    }
                }
                // The loop below writes the queues of all connections, so this command needs no action.
                Order::Write(_) => {}
                Order::Shutdown(id) => {
                    if let Some(&end) = self.ends.get(&id) {
                        self.world.borrow_mut().shut(end);
                    }
                }
                Order::Close(id) => self.forget(id),
            }
        }
        for (&id, &end) in &self.ends {
            loop {
                let mut slices = [IoSlice::new(&[])];
                if self.endpoint.slices(id, &mut slices) == 0 {
                    break;
                }
                let written = self.world.borrow_mut().write(end, &slices[0]);
                if written == 0 {
                    break;
                }
                self.endpoint.wrote(id, written, now);
            }
        }
    }

    fn forget(&mut self, id: ConnectionId) {
        if let Some(end) = self.ends.remove(&id) {
            self.world.borrow_mut().close(end);
        }
    }
}

impl Transport for MemoryTransport {
    fn poll(&mut self, events: &mut Vec<Event>) {
        let now = self.world.borrow().now;
        self.endpoint.tick(now);
        self.accept(now);
        self.read_all(now);
        // Write twice, because finishing a write can produce a new command to shut the connection down.
        self.write_all(now);
        self.write_all(now);
        self.endpoint.drain_events(events);
    }

    fn peer_core(&self, connection: ConnectionId) -> Option<NodeCore> {
        self.endpoint.peer_core(connection)
    }

    fn offer(&mut self, to: ConnectionId, frame: &mut Outgoing) -> Result<(), SendError> {
        self.endpoint.offer(to, frame)
    }

    fn flush(&mut self) {
        let now = self.world.borrow().now;
        self.write_all(now);
    }

    fn close(&mut self, connection: ConnectionId) {
        self.endpoint.close(connection, Refusal::ShuttingDown);
    }

    fn own_address(&self) -> OwnAddress {
        self.endpoint.own_address()
    }

    fn change_peers(&mut self, change: PeerChange) {
        self.endpoint.change_peers(change);
    }

    fn spare(&mut self) -> Outgoing {
        self.endpoint.spare()
    }

    fn next_ended(&mut self) -> Option<Ended> {
        self.endpoint.next_ended()
    }

    fn counters(&self) -> Counters {
        self.endpoint.counters().clone()
    }
}

impl Drop for MemoryTransport {
    fn drop(&mut self) {
        let mut world = self.world.borrow_mut();
        let waiting = world.listeners.remove(&self.address).unwrap_or_default();
        let waiting = waiting.into_iter().map(|wire| WireEnd { wire, side: 1 });
        for end in self.ends.values().copied().chain(waiting) {
            if let Some(wire) = world.wires.get_mut(&end.wire) {
                wire.is_torn = true;
            }
            world.close(end);
        }
    }
}

impl MemoryStream {
    /// Sends as many bytes as fit into the window, and returns their number.
    pub fn write(&mut self, bytes: &[u8]) -> usize {
        self.world.borrow_mut().write(self.end, bytes)
    }

    /// Reads bytes that have arrived and returns their number, which is 0 if there are none yet.
    /// Returns `None` at the end of the stream.
    pub fn read(&mut self, space: &mut [u8]) -> Option<usize> {
        match self.world.borrow_mut().read(self.end, space) {
            Taken::Bytes(count) => Some(count),
            Taken::Nothing => Some(0),
            Taken::End => None,
        }
    }

    /// Moves bytes in both directions between a client's session and this connection, and appends
    /// the received frames to `frames`. Returns whether the connection is still open, or the error
    /// that ended the session.
    pub fn drive(
        &mut self,
        session: &mut Session,
        frames: &mut Vec<Frame>,
    ) -> Result<bool, SessionError> {
        let now = self.world.borrow().now;
        loop {
            while !session.outbound.is_empty() {
                let written = self.write(session.outbound.next_chunk());
                if written == 0 {
                    break;
                }
                session.outbound.wrote(written);
            }
            while let Some(frame) = session.next_frame()? {
                frames.push(frame);
            }
            let Ok(space) = session.inbound.space() else {
                return Ok(true);
            };
            match self.world.borrow_mut().read(self.end, space) {
                Taken::Bytes(count) => session.inbound.filled(count, now),
                Taken::Nothing => return Ok(true),
                Taken::End => return Ok(false),
            }
        }
    }
}

impl Drop for MemoryStream {
    fn drop(&mut self) {
        self.world.borrow_mut().close(self.end);
    }
}
