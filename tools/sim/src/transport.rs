//! A core's transport in the simulator, which runs the production endpoint over simulated streams.
//!
//! - Every byte of every frame goes through the endpoint, so handshakes, limits, timeouts and
//!   reconnection are the production code.
//! - This adapter makes no decisions. It only moves bytes and executes the endpoint's commands.

use std::collections::BTreeSet;
use std::io::IoSlice;
use std::net::{IpAddr, SocketAddr};

use net::config::{ConfigError, TransportConfig};
use net::counters::Counters;
use net::ended::Ended;
use net::endpoint::{Endpoint, Order};
use net::placement::NodeCore;
use net::refusal::Refusal;
use net::transport::{ConnectionId, Event, Outgoing, OwnAddress, PeerChange, SendError, Transport};

use crate::network::{End, Machine, Network, Place, Taken};

/// The transport of one core, for the lifetime of its process. Dropping it resets its streams, as
/// the death of a process does.
#[derive(Debug)]
pub struct SimTransport {
    network: Network,
    endpoint: Endpoint,
    address: SocketAddr,
    network_endpoint: Place,
    machine: Machine,
    /// The stream of each connection, sorted by connection id.
    ends: Vec<(ConnectionId, End)>,
    /// The connections that may have bytes to write.
    dirty: Vec<ConnectionId>,
    /// The connections that stopped reading because no receive buffer was free.
    stalled: BTreeSet<ConnectionId>,
    ready: Vec<(ConnectionId, End)>,
    /// The time of the current turn of the core's event loop, on the node's clock.
    now: u64,
}

/// Returns the simulated address of a machine's core.
#[must_use]
pub(crate) fn address(machine: Machine, core: u16) -> SocketAddr {
    let [_, a, b, c] = u32::try_from(machine + 1)
        .expect("machines are few")
        .to_be_bytes();
    SocketAddr::from(([10, a, b, c], 1000 + core))
}

fn ip_of(machine: Machine) -> IpAddr {
    address(machine, 0).ip()
}

impl SimTransport {
    /// Creates a core's transport and starts listening.
    ///
    /// # Errors
    /// Fails if the configuration is invalid.
    pub(crate) fn open(
        network: &Network,
        network_endpoint: Place,
        machine: Machine,
        config: TransportConfig,
        now: u64,
    ) -> Result<Self, ConfigError> {
        let address = config.listen;
        let endpoint = Endpoint::new(config, now)?;
        network.listen(address, network_endpoint, machine);
        Ok(Self {
            network: network.clone(),
            endpoint,
            address,
            network_endpoint,
            machine,
            ends: Vec::new(),
            dirty: Vec::new(),
            stalled: BTreeSet::new(),
            ready: Vec::new(),
            now,
        })
    }

    /// Sets the time of the next turn, on the node's clock.
    pub(crate) fn turn_at(&mut self, now: u64) {
        self.now = now;
    }

    /// Returns the time by which the transport must be polled if nothing arrives, on the node's
    /// clock.
    #[must_use]
    pub(crate) fn next_tick_at(&self) -> u64 {
        self.endpoint.next_tick_at()
    }

    /// Returns whether the last turn produced events that need another poll.
    #[must_use]
    pub(crate) fn owes_poll(&self) -> bool {
        self.endpoint.has_events()
    }

    /// Returns the bytes of memory that the connections hold.
    #[must_use]
    pub(crate) fn memory(&self) -> usize {
        self.endpoint.memory()
    }

    fn end_of(&self, id: ConnectionId) -> Option<End> {
        let at = self.ends.binary_search_by_key(&id, |(id, _)| *id).ok()?;
        Some(self.ends[at].1)
    }

    fn keep(&mut self, id: ConnectionId, end: End) {
        match self.ends.binary_search_by_key(&id, |(id, _)| *id) {
            Ok(at) => self.ends[at].1 = end,
            Err(at) => self.ends.insert(at, (id, end)),
        }
    }

    fn accept(&mut self) {
        while let Some((end, from)) = self.network.accept(self.address) {
            match self.endpoint.accept(Some(ip_of(from)), self.now) {
                Ok(id) => self.keep(id, end),
                Err(refusal) => {
                    self.network.write(
                        end,
                        &refusal.to_bytes(self.endpoint.context().identity.cluster),
                    );
                    self.network.close(end, false);
                }
            }
        }
    }

    fn read_all(&mut self) {
        let mut ready = std::mem::take(&mut self.ready);
        while let Some(id) = self.stalled.pop_first() {
            ready.extend(self.end_of(id).map(|end| (id, end)));
        }
        self.network.ready(&self.ends, &mut ready);
        for (id, end) in ready.drain(..) {
            self.read_one(id, end);
        }
        self.ready = ready;
    }

    fn read_one(&mut self, id: ConnectionId, end: End) {
        while self.network.is_ready(end) {
            let Ok(space) = self.endpoint.space(id) else {
                self.endpoint.resume(id, self.now);
                self.stalled.insert(id);
                return;
            };
            match self.network.read(end, space) {
                Taken::Bytes(count) => self.endpoint.filled(id, count, self.now),
                Taken::Nothing => break,
                Taken::Ended => {
                    self.endpoint.lost(id, self.now);
                    self.forget(id);
                    return;
                }
            }
        }
        self.endpoint.rest(id);
    }

    fn write_all(&mut self) {
        while let Some(command) = self.endpoint.next_order() {
            match command {
                Order::Dial(id, address) => {
                    match self
                        .network
                        .dial(self.network_endpoint, self.machine, address)
                    {
                        Some(end) => {
                            self.keep(id, end);
                            self.dirty.push(id);
                        }
                        None => self.endpoint.lost(id, self.now),
                    }
                }
                Order::Write(id) => self.dirty.push(id),
                Order::Shutdown(id) => {
                    if let Some(end) = self.end_of(id) {
                        self.network.shut(end);
                    }
                }
                Order::Close(id) => self.forget(id),
            }
        }
        if self.dirty.is_empty() {
            return;
        }
        let mut dirty = std::mem::take(&mut self.dirty);
        dirty.sort_unstable();
        dirty.dedup();
        dirty.retain(|&id| match self.end_of(id) {
            Some(end) => !self.write_one(id, end),
            None => false,
        });
        self.dirty = dirty;
    }

    /// Writes the queued bytes of a connection. Returns false if the stream's window filled up
    /// first.
    fn write_one(&mut self, id: ConnectionId, end: End) -> bool {
        loop {
            let mut slices = [IoSlice::new(&[]); 8];
            let count = self.endpoint.slices(id, &mut slices);
            if count == 0 {
                return true;
            }
            let written = self.network.write_all(end, &slices[..count]);
            if written == 0 {
                return false;
            }
            self.endpoint.wrote(id, written, self.now);
        }
    }

    fn forget(&mut self, id: ConnectionId) {
        if let Ok(at) = self.ends.binary_search_by_key(&id, |(id, _)| *id) {
            let (_, end) = self.ends.remove(at);
            self.network.close(end, false);
        }
    }
}

impl Transport for SimTransport {
    fn poll(&mut self, events: &mut Vec<Event>) {
        self.endpoint.tick(self.now);
        self.accept();
        self.read_all();
        // A write may close a connection, which gives the endpoint another command to execute. A second
        // pass handles it.
        self.write_all();
        self.write_all();
        self.endpoint.drain_events(events);
    }

    fn offer(&mut self, to: ConnectionId, frame: &mut Outgoing) -> Result<(), SendError> {
        self.endpoint.offer(to, frame)
    }

    fn flush(&mut self) {
        self.write_all();
    }

    fn close(&mut self, connection: ConnectionId) {
        self.endpoint.close(connection, Refusal::ShuttingDown);
    }

    fn peer_core(&self, connection: ConnectionId) -> Option<NodeCore> {
        self.endpoint.peer_core(connection)
    }

    fn own_address(&self) -> OwnAddress {
        self.endpoint.own_address()
    }

    fn change_peers(&mut self, change: PeerChange) {
        self.endpoint.change_peers(change);
    }

    fn compress(&mut self, connection: ConnectionId, is_long: bool) {
        self.endpoint.compress(connection, is_long);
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

impl Drop for SimTransport {
    fn drop(&mut self) {
        self.network.deafen(self.address);
        for (_, end) in &self.ends {
            self.network.close(*end, true);
        }
    }
}
