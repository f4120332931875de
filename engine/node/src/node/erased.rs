//! A core's log device and transport behind trait objects.
//!
//! `Shard` is generic over both, and the compiler would otherwise generate all of it four times.
//! A virtual call for each write or frame costs almost nothing compared with its system call.

#![deny(
    clippy::missing_trait_methods,
    reason = "a default would hide the inner method"
)]

use std::net::{IpAddr, SocketAddr};

use net::counters::Counters;
use net::ended::Ended;
use net::placement::NodeCore;
use net::tls::name::Holder;
use net::transport::{ConnectionId, Event, Outgoing, OwnAddress, PeerChange, SendError, Transport};
use wal::block::buffer::Buffer;
use wal::cipher::log::LogKeys;
use wal::device::{Completion, Device, DeviceError, Operation, Source, Traits};
use wal::marks::MarkStore;

pub(super) struct ErasedDevice(pub(super) Box<dyn Device>);

pub(super) struct ErasedTransport(pub(super) Box<dyn Transport>);

impl Source for ErasedDevice {
    fn segment_bytes(&self) -> u64 {
        self.0.segment_bytes()
    }

    fn slots_now(&mut self) -> Result<Vec<u32>, DeviceError> {
        self.0.slots_now()
    }

    fn read_now(
        &mut self,
        slot: u32,
        offset: u64,
        bytes: usize,
        buffer: &mut Buffer,
    ) -> Result<(), DeviceError> {
        self.0.read_now(slot, offset, bytes, buffer)
    }

    fn read_ahead(&mut self, operation: Operation) -> Result<(), Operation> {
        self.0.read_ahead(operation)
    }

    fn await_ahead(&mut self) -> Option<(Operation, Result<(), DeviceError>)> {
        self.0.await_ahead()
    }
}

impl Device for ErasedDevice {
    fn traits(&self) -> Traits {
        self.0.traits()
    }

    fn marks(&mut self) -> Option<Box<dyn MarkStore>> {
        self.0.marks()
    }

    fn keys(&mut self) -> Option<LogKeys> {
        self.0.keys()
    }

    fn create_now(&mut self, slot: u32) -> Result<(), DeviceError> {
        self.0.create_now(slot)
    }

    fn write_now(
        &mut self,
        slot: u32,
        offset: u64,
        bytes: usize,
        buffer: &Buffer,
    ) -> Result<(), DeviceError> {
        self.0.write_now(slot, offset, bytes, buffer)
    }

    fn sync_now(&mut self, slot: u32) -> Result<(), DeviceError> {
        self.0.sync_now(slot)
    }

    fn allocate(&mut self, count: usize, bytes: usize) -> Vec<Buffer> {
        self.0.allocate(count, bytes)
    }

    fn create(&mut self, now_ns: u64, slot: u32) {
        self.0.create(now_ns, slot);
    }

    fn write(&mut self, now_ns: u64, operation: Operation) -> Result<(), Operation> {
        self.0.write(now_ns, operation)
    }

    fn read(&mut self, now_ns: u64, operation: Operation) -> Result<(), Operation> {
        self.0.read(now_ns, operation)
    }

    fn submit(&mut self, now_ns: u64) {
        self.0.submit(now_ns);
    }

    fn wait(&mut self) {
        self.0.wait();
    }

    fn poll(&mut self, now_ns: u64, completions: &mut Vec<Completion>) {
        self.0.poll(now_ns, completions);
    }
}

impl Transport for ErasedTransport {
    fn poll(&mut self, events: &mut Vec<Event>) {
        self.0.poll(events);
    }

    fn offer(&mut self, to: ConnectionId, frame: &mut Outgoing) -> Result<(), SendError> {
        self.0.offer(to, frame)
    }

    fn send(&mut self, to: ConnectionId, frame: Outgoing) -> Result<(), SendError> {
        self.0.send(to, frame)
    }

    fn flush(&mut self) {
        self.0.flush();
    }

    fn close(&mut self, connection: ConnectionId) {
        self.0.close(connection);
    }

    fn peer_core(&self, connection: ConnectionId) -> Option<NodeCore> {
        self.0.peer_core(connection)
    }

    fn holder(&self, connection: ConnectionId) -> Option<Holder> {
        self.0.holder(connection)
    }

    fn remote_address(&self, connection: ConnectionId) -> Option<IpAddr> {
        self.0.remote_address(connection)
    }

    fn moved(&mut self, node: u32, address: SocketAddr) {
        self.0.moved(node, address);
    }

    fn change_peers(&mut self, change: PeerChange) {
        self.0.change_peers(change);
    }

    fn own_address(&self) -> OwnAddress {
        self.0.own_address()
    }

    fn compress(&mut self, connection: ConnectionId, is_long: bool) {
        self.0.compress(connection, is_long);
    }

    fn spare(&mut self) -> Outgoing {
        self.0.spare()
    }

    fn next_ended(&mut self) -> Option<Ended> {
        self.0.next_ended()
    }

    fn counters(&self) -> Counters {
        self.0.counters()
    }
}
