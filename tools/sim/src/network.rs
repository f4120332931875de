//! The simulated network, which carries byte streams with the delays between the sites. It can inject
//! every fault that TCP does not hide from an application.
//!
//! - A stream keeps its order, and loses only its tail when it breaks. Bytes that a partition holds
//!   back arrive after it has healed, like retransmissions.
//! - A machine that loses power closes no streams. The other end notices when it writes to the
//!   restarted machine.
//! - At most `WINDOW_BYTES` are in flight in each direction of a stream. Beyond that the sender
//!   must wait.
//! - Whenever a receiver has something to handle, the network records a wake-up, which the simulation
//!   turns into an event.

use std::cell::RefCell;
use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::io::IoSlice;
use std::net::SocketAddr;
use std::rc::Rc;

use crate::chance::Chance;

/// The maximum number of bytes in flight in one direction of a stream.
const WINDOW_BYTES: usize = 1 << 20;
/// The maximum size of a piece, the unit in which bytes are delivered.
const PIECE_BYTES: usize = 64 << 10;
/// The maximum number of buffers that are kept for reuse, and the maximum size of each.
const SPARES_MAX: usize = 64;
const SPARE_BYTES_MAX: usize = 16 << 10;
/// The maximum delay of a retransmission after a partition has healed.
const RETRANSMIT_NS_MAX: u64 = 300_000_000;

/// The number of a network endpoint, which is a core or a client.
pub(crate) type Place = usize;
/// The number of a machine, which hosts all cores of a node, or one client.
pub type Machine = usize;

/// The behaviour of the link from one machine to another, in one direction.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(crate) struct Link {
    /// The one-way delay in nanoseconds.
    pub delay_ns: u64,
    /// The maximum random addition to the delay.
    pub jitter_ns: u64,
    /// The bandwidth in bytes per second, or 0 for no limit.
    pub bytes_per_second: u64,
    /// True while a partition blocks the link.
    pub is_cut: bool,
    /// The extra delay while the link is congested.
    pub clog_ns: u64,
    /// One in this many pieces has a bit flipped that TCP does not detect. 0 disables the fault.
    pub flip_one_in: u64,
    /// The connection is reset at one in this many pieces. 0 disables the fault.
    pub tear_one_in: u64,
}

/// One end of a stream: side 0 dialled, side 1 accepted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) struct End {
    /// The number of the stream.
    pub wire: usize,
    /// The side of the stream, 0 or 1.
    pub side: usize,
}

/// The result of a read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Taken {
    /// This many bytes were read.
    Bytes(usize),
    /// No bytes have arrived yet.
    Nothing,
    /// The stream was closed or reset.
    Ended,
}

/// Counters of the network's traffic, for reports.
#[derive(Clone, Copy, Debug, Default, serde::Serialize)]
pub struct Traffic {
    /// The number of pieces that were sent.
    pub pieces: u64,
    /// The number of bytes that were sent.
    pub bytes: u64,
    /// The number of connections that were opened.
    pub connections: u64,
    /// The number of connections that a fault broke.
    pub torn: u64,
    /// The number of pieces with a flipped bit.
    pub flipped: u64,
}

#[derive(Debug)]
struct Piece {
    arrives_at: u64,
    bytes: Vec<u8>,
    /// The number of bytes that have been read.
    read: usize,
}

#[derive(Debug, Default)]
struct Pipe {
    pieces: VecDeque<Piece>,
    bytes: usize,
    /// The arrival time of the last piece. No later piece may overtake it.
    last_at: u64,
    /// The time at which the link has transmitted everything that is queued.
    free_at: u64,
    /// The arrival time of the end of the stream.
    shut_at: Option<u64>,
    /// True if the sender found the window full and is waiting.
    is_awaited: bool,
}

#[derive(Debug)]
struct Wire {
    endpoints: [Place; 2],
    machines: [Machine; 2],
    /// The bytes in flight towards each end.
    pipes: [Pipe; 2],
    /// True for each end that was closed.
    is_gone: [bool; 2],
    /// The time from which each end sees the connection as reset.
    torn_at: [Option<u64>; 2],
}

/// For each end of a stream, the time from which a read returns data, the end of the stream or a
/// reset, unless the link is cut. `u64::MAX` means never.
type News = [u64; 2];

#[derive(Debug)]
struct World {
    now: u64,
    chance: Chance,
    machines: usize,
    links: Vec<Link>,
    has_power: Vec<bool>,
    /// The listening endpoints by address, each with its incoming connections and their arrival
    /// times.
    listeners: BTreeMap<SocketAddr, Listener>,
    /// The number of incoming connections of all listeners together.
    arriving: usize,
    wires: Vec<Wire>,
    /// The readiness times of each stream. They are stored apart from `wires` for speed, because
    /// most polls find nothing.
    news: Vec<News>,
    /// The buffers of pieces that were read, kept for reuse.
    spares: Vec<Vec<u8>>,
    live: BTreeSet<usize>,
    wakes: Vec<(u64, Place)>,
    traffic: Traffic,
    /// Bytes sent over each link.
    carried: Vec<u64>,
}

#[derive(Debug)]
struct Listener {
    endpoint: Place,
    machine: Machine,
    is_open: bool,
    waiting: VecDeque<(u64, usize)>,
}

/// The network; clones share it.
#[derive(Clone, Debug)]
pub struct Network(Rc<RefCell<World>>);

impl Network {
    /// Creates a network of this many machines, whose links have no delay and no faults.
    #[must_use]
    pub(crate) fn new(machines: usize, seed: u64) -> Self {
        Self(Rc::new(RefCell::new(World {
            now: 0,
            chance: Chance::named(seed, "network"),
            machines,
            links: vec![Link::default(); machines * machines],
            has_power: vec![true; machines],
            listeners: BTreeMap::new(),
            arriving: 0,
            wires: Vec::new(),
            news: Vec::new(),
            spares: Vec::new(),
            live: BTreeSet::new(),
            wakes: Vec::new(),
            traffic: Traffic::default(),
            carried: vec![0; machines * machines],
        })))
    }

    pub(crate) fn advance(&self, now: u64) {
        let mut world = self.0.borrow_mut();
        assert!(now >= world.now, "time goes one way");
        world.now = now;
    }

    /// Moves pending wake-ups, with their times, to `wakes`.
    pub(crate) fn take_wakes(&self, wakes: &mut Vec<(u64, Place)>) {
        wakes.append(&mut self.0.borrow_mut().wakes);
    }

    #[must_use]
    pub(crate) fn traffic(&self) -> Traffic {
        self.0.borrow().traffic
    }

    /// Returns the number of bytes that one machine has sent to another.
    #[must_use]
    pub fn carried(&self, from: Machine, to: Machine) -> u64 {
        let world = self.0.borrow();
        world.carried[from * world.machines + to]
    }

    // ---- Links and their faults.

    /// Returns the behaviour of a directed link.
    #[must_use]
    pub(crate) fn link(&self, from: Machine, to: Machine) -> Link {
        let world = self.0.borrow();
        world.links[from * world.machines + to]
    }

    /// Changes the behaviour of a directed link. When a cut heals, the bytes that it held back are
    /// delivered.
    pub(crate) fn change(&self, from: Machine, to: Machine, change: impl FnOnce(&mut Link)) {
        let mut world = self.0.borrow_mut();
        let at = from * world.machines + to;
        let was = world.links[at];
        change(&mut world.links[at]);
        if was.is_cut && !world.links[at].is_cut {
            world.healed(from, to);
        }
        if was.bytes_per_second > 0 && world.links[at].bytes_per_second == 0 {
            world.widened(from, to);
        }
    }

    /// Breaks all streams between two machines; each end notices as soon as possible.
    pub(crate) fn tear(&self, one: Machine, other: Machine) {
        let mut world = self.0.borrow_mut();
        let between =
            world.streams(|machines| machines == [one, other] || machines == [other, one]);
        for wire in between {
            world.traffic.torn += 1;
            world.tear(wire, 0);
            world.tear(wire, 1);
        }
    }

    /// Makes the streams between two machines half open. The first machine sees them as reset, and
    /// the other does not notice.
    pub(crate) fn half_open(&self, one: Machine, other: Machine) {
        let mut world = self.0.borrow_mut();
        let now = world.now;
        for wire in world.streams(|machines| machines == [one, other] || machines == [other, one]) {
            world.traffic.torn += 1;
            let state = &mut world.wires[wire];
            let side = usize::from(state.machines[1] == one);
            state.is_gone[side] = true;
            state.pipes[side] = Pipe::default();
            state.torn_at[side].get_or_insert(now);
            let endpoint = state.endpoints[side];
            world.wakes.push((now, endpoint));
            world.look(wire, side);
            world.bury(wire);
        }
    }

    /// Powers a machine off. Its streams end without any notice to the other ends.
    pub(crate) fn power_off(&self, machine: Machine) {
        let mut world = self.0.borrow_mut();
        world.has_power[machine] = false;
        for wire in world.streams(|machines| machines.contains(&machine)) {
            for side in 0..2 {
                if world.wires[wire].machines[side] == machine {
                    world.wires[wire].is_gone[side] = true;
                    world.wires[wire].pipes[side] = Pipe::default();
                    world.look(wire, side);
                }
            }
            world.bury(wire);
        }
    }

    /// Powers a machine on. It answers writes to its former streams with a reset.
    pub(crate) fn power_on(&self, machine: Machine) {
        self.0.borrow_mut().has_power[machine] = true;
    }

    // ---- Streams.

    /// Lets an endpoint listen at `address`.
    pub(crate) fn listen(&self, address: SocketAddr, endpoint: Place, machine: Machine) {
        let mut world = self.0.borrow_mut();
        let listener = world.listeners.entry(address).or_insert(Listener {
            endpoint,
            machine,
            is_open: false,
            waiting: VecDeque::new(),
        });
        assert!(!listener.is_open, "two processes at one address");
        listener.is_open = true;
    }

    /// Stops listening at `address`, and resets the streams that were not accepted yet.
    pub(crate) fn deafen(&self, address: SocketAddr) {
        let mut world = self.0.borrow_mut();
        let Some(listener) = world.listeners.get_mut(&address) else {
            return;
        };
        listener.is_open = false;
        let waiting = std::mem::take(&mut listener.waiting);
        world.arriving -= waiting.len();
        for (_, wire) in waiting {
            world.let_go(End { wire, side: 1 }, true);
        }
    }

    /// Opens a stream. If something listens at `address`, the listener can accept the stream after the
    /// one-way delay. Otherwise the stream is reset, or stays silent if the machine is unreachable.
    pub(crate) fn dial(
        &self,
        endpoint: Place,
        machine: Machine,
        address: SocketAddr,
    ) -> Option<End> {
        self.0.borrow_mut().dial(endpoint, machine, address)
    }

    /// Returns the next stream that has arrived at `address`, and the machine that opened it.
    pub(crate) fn accept(&self, address: SocketAddr) -> Option<(End, Machine)> {
        let mut world = self.0.borrow_mut();
        if world.arriving == 0 {
            return None;
        }
        let (now, machines) = (world.now, world.machines);
        let World {
            listeners,
            arriving,
            wires,
            links,
            ..
        } = &mut *world;
        let listener = listeners.get_mut(&address)?;
        let ready = |&(at, wire): &(u64, usize)| {
            at <= now && !links[wires[wire].machines[0] * machines + listener.machine].is_cut
        };
        let nth = listener.waiting.iter().position(ready)?;
        let (_, wire) = listener.waiting.remove(nth)?;
        *arriving -= 1;
        Some((End { wire, side: 1 }, wires[wire].machines[0]))
    }

    /// Writes as many bytes as the window allows, and returns their number.
    pub(crate) fn write(&self, end: End, bytes: &[u8]) -> usize {
        self.0.borrow_mut().write(end, bytes)
    }

    /// Writes several slices in order, like [`Network::write`].
    pub(crate) fn write_all(&self, end: End, slices: &[IoSlice<'_>]) -> usize {
        let mut world = self.0.borrow_mut();
        if let [one] = slices {
            return world.write(end, one);
        }
        let mut whole = world.spares.pop().unwrap_or_default();
        slices
            .iter()
            .for_each(|slice| whole.extend_from_slice(slice));
        let written = world.write(end, &whole);
        world.spare(whole);
        written
    }

    /// Reads bytes that have arrived, from at most one piece.
    pub(crate) fn read(&self, end: End, space: &mut [u8]) -> Taken {
        self.0.borrow_mut().read(end, space)
    }

    /// Appends to `ready` each of `ends` that is readable.
    pub(crate) fn ready<K: Copy>(&self, ends: &[(K, End)], ready: &mut Vec<(K, End)>) {
        let world = self.0.borrow();
        ready.extend(ends.iter().filter(|(_, end)| world.is_ready(*end)));
    }

    /// Returns whether this end is readable, which includes the end of the stream.
    pub(crate) fn is_ready(&self, end: End) -> bool {
        self.0.borrow().is_ready(end)
    }

    /// Shuts down the sending direction of this end.
    pub(crate) fn shut(&self, end: End) {
        self.0.borrow_mut().shut(end);
    }

    /// Closes this end. The other end receives the bytes in flight and then the end of the stream,
    /// or a reset if `reset` is true.
    pub(crate) fn close(&self, end: End, reset: bool) {
        self.0.borrow_mut().let_go(end, reset);
    }
}

impl World {
    fn link(&self, from: Machine, to: Machine) -> Link {
        self.links[from * self.machines + to]
    }

    fn streams(&self, which: impl Fn([Machine; 2]) -> bool) -> Vec<usize> {
        self.live
            .iter()
            .copied()
            .filter(|&wire| which(self.wires[wire].machines))
            .collect()
    }

    fn way(&mut self, link: Link) -> u64 {
        link.delay_ns + link.clog_ns + self.chance.below(link.jitter_ns + 1)
    }

    fn dial(&mut self, endpoint: Place, machine: Machine, address: SocketAddr) -> Option<End> {
        let (target, owner, is_open) = {
            let listener = self.listeners.get(&address)?;
            (listener.machine, listener.endpoint, listener.is_open)
        };
        let there = self.link(machine, target);
        let back = self.link(target, machine);
        let arrives = self.now + self.way(there);
        let made = arrives + self.way(back);
        let wire = self.wires.len();
        self.traffic.connections += 1;
        let pipe = |last_at| Pipe {
            last_at,
            ..Pipe::default()
        };
        let one_way = made - arrives;
        self.wires.push(Wire {
            endpoints: [endpoint, owner],
            machines: [machine, target],
            pipes: [pipe(arrives + one_way), pipe(made + (arrives - self.now))],
            is_gone: [false; 2],
            torn_at: [None; 2],
        });
        self.news.push([u64::MAX; 2]);
        self.live.insert(wire);
        if is_open {
            let listener = self.listeners.get_mut(&address).expect("found above");
            listener.waiting.push_back((arrives, wire));
            self.arriving += 1;
            self.wakes.push((arrives, owner));
        } else {
            self.wires[wire].is_gone[1] = true;
            if self.has_power[target] && !there.is_cut && !back.is_cut {
                self.wires[wire].torn_at[0] = Some(made);
                self.look(wire, 0);
                self.wakes.push((made, endpoint));
            }
        }
        Some(End { wire, side: 0 })
    }

    fn write(&mut self, end: End, bytes: &[u8]) -> usize {
        let (from, to) = (end.side, 1 - end.side);
        let [sender, receiver] = [
            self.wires[end.wire].machines[from],
            self.wires[end.wire].machines[to],
        ];
        let (link, back) = (self.link(sender, receiver), self.link(receiver, sender));
        let wire = &mut self.wires[end.wire];
        if wire.torn_at[from].is_some() {
            return bytes.len();
        }
        if wire.is_gone[to] {
            // The write succeeds locally. If the other machine is reachable, it does not know the
            // stream and resets it.
            if self.has_power[receiver] && !link.is_cut && !back.is_cut {
                let noticed_at = self.now + self.way(link) + self.way(back);
                self.wires[end.wire].torn_at[from] = Some(noticed_at);
                self.look(end.wire, from);
                self.wakes
                    .push((noticed_at, self.wires[end.wire].endpoints[from]));
            }
            return bytes.len();
        }
        let mut written = 0;
        for piece in bytes.chunks(PIECE_BYTES) {
            let room = WINDOW_BYTES.saturating_sub(self.wires[end.wire].pipes[to].bytes);
            let piece = &piece[..piece.len().min(room)];
            if piece.is_empty() {
                self.wires[end.wire].pipes[to].is_awaited = true;
                break;
            }
            written += piece.len();
            self.send(end.wire, to, link, piece);
        }
        written
    }

    fn send(&mut self, wire: usize, to: usize, link: Link, piece: &[u8]) {
        let ends = self.wires[wire].machines;
        self.carried[ends[1 - to] * self.machines + ends[to]] += piece.len() as u64;
        self.traffic.pieces += 1;
        self.traffic.bytes += piece.len() as u64;
        let on_line = (piece.len() as u64 * 1_000_000_000)
            .checked_div(link.bytes_per_second)
            .unwrap_or(0);
        let way = self.way(link);
        let mut bytes = self.spares.pop().unwrap_or_default();
        bytes.extend_from_slice(piece);
        if link.flip_one_in > 0 && self.chance.below(link.flip_one_in) == 0 {
            let bit = self.chance.place(bytes.len() * 8);
            bytes[bit / 8] ^= 1 << (bit % 8);
            self.traffic.flipped += 1;
        }
        let pipe = &mut self.wires[wire].pipes[to];
        pipe.free_at = pipe.free_at.max(self.now) + on_line;
        pipe.last_at = pipe.last_at.max(pipe.free_at + way);
        pipe.bytes += bytes.len();
        pipe.pieces.push_back(Piece {
            arrives_at: pipe.last_at,
            bytes,
            read: 0,
        });
        if pipe.pieces.len() == 1 {
            self.look(wire, to);
        }
        let pipe = &self.wires[wire].pipes[to];
        self.wakes
            .push((pipe.last_at, self.wires[wire].endpoints[to]));
        if link.tear_one_in > 0 && self.chance.below(link.tear_one_in) == 0 {
            self.traffic.torn += 1;
            self.tear(wire, 0);
            self.tear(wire, 1);
        }
    }

    /// Recomputes the time from which this end is readable.
    fn look(&mut self, wire: usize, side: usize) {
        let state = &self.wires[wire];
        let pipe = &state.pipes[side];
        let first = pipe.pieces.front().map(|piece| piece.arrives_at);
        let first = first.or(pipe.shut_at).unwrap_or(u64::MAX);
        self.news[wire][side] = first.min(state.torn_at[side].unwrap_or(u64::MAX));
    }

    fn is_ready(&self, end: End) -> bool {
        if self.news[end.wire][end.side] > self.now {
            return false;
        }
        let wire = &self.wires[end.wire];
        let [sender, receiver] = [wire.machines[1 - end.side], wire.machines[end.side]];
        wire.torn_at[end.side].is_some_and(|at| at <= self.now)
            || !self.links[sender * self.machines + receiver].is_cut
    }

    fn read(&mut self, end: End, space: &mut [u8]) -> Taken {
        let now = self.now;
        if !self.is_ready(end) {
            return Taken::Nothing;
        }
        let wire = &mut self.wires[end.wire];
        if wire.torn_at[end.side].is_some_and(|at| at <= now) {
            return Taken::Ended;
        }
        let pipe = &mut wire.pipes[end.side];
        let Some(piece) = pipe.pieces.front_mut() else {
            return Taken::Ended;
        };
        let left = &piece.bytes[piece.read..];
        let count = left.len().min(space.len());
        space[..count].copy_from_slice(&left[..count]);
        piece.read += count;
        pipe.bytes -= count;
        if std::mem::take(&mut pipe.is_awaited) {
            let [sender, receiver] = [wire.machines[1 - end.side], wire.machines[end.side]];
            let back = self.links[receiver * self.machines + sender].delay_ns;
            self.wakes.push((now + back, wire.endpoints[1 - end.side]));
        }
        if piece.read == piece.bytes.len() {
            let piece = pipe.pieces.pop_front().expect("it was just read");
            self.spare(piece.bytes);
            self.look(end.wire, end.side);
        }
        Taken::Bytes(count)
    }

    /// Keeps a buffer for reuse, unless it is large or enough are kept already.
    fn spare(&mut self, mut bytes: Vec<u8>) {
        if self.spares.len() < SPARES_MAX && bytes.capacity() <= SPARE_BYTES_MAX {
            bytes.clear();
            self.spares.push(bytes);
        }
    }

    fn shut(&mut self, end: End) {
        let to = 1 - end.side;
        let machines = self.wires[end.wire].machines;
        let way = self.way(self.link(machines[end.side], machines[to]));
        let wire = &mut self.wires[end.wire];
        let pipe = &mut wire.pipes[to];
        if pipe.shut_at.is_none() {
            let at = pipe.last_at.max(self.now + way);
            pipe.shut_at = Some(at);
            self.wakes.push((at, wire.endpoints[to]));
            self.look(end.wire, to);
        }
    }

    fn let_go(&mut self, end: End, reset: bool) {
        if self.wires[end.wire].is_gone[end.side] {
            return;
        }
        if reset {
            self.tear(end.wire, 1 - end.side);
        } else {
            self.shut(end);
        }
        self.wires[end.wire].is_gone[end.side] = true;
        self.wires[end.wire].pipes[end.side] = Pipe::default();
        self.look(end.wire, end.side);
        self.bury(end.wire);
    }

    /// Notifies the end at `side` that the stream is reset, unless the link to it is cut.
    fn tear(&mut self, wire: usize, side: usize) {
        let machines = self.wires[wire].machines;
        let link = self.link(machines[1 - side], machines[side]);
        if link.is_cut || self.wires[wire].torn_at[side].is_some() {
            return;
        }
        let at = self.now + self.way(link);
        self.wires[wire].torn_at[side] = Some(at);
        self.look(wire, side);
        self.wakes.push((at, self.wires[wire].endpoints[side]));
    }

    fn bury(&mut self, wire: usize) {
        let gone = &mut self.wires[wire];
        if gone.is_gone == [true; 2] {
            gone.pipes = Default::default();
            self.look(wire, 0);
            self.look(wire, 1);
            self.live.remove(&wire);
        }
    }

    /// Delivers the queued bytes of a link within one delay, after its bandwidth limit was lifted.
    fn widened(&mut self, from: Machine, to: Machine) {
        let soon = self.now + self.way(self.link(from, to));
        for wire in self.streams(|machines| machines == [from, to] || machines == [to, from]) {
            let state = &mut self.wires[wire];
            let to_side = usize::from(state.machines[1] == to);
            let pipe = &mut state.pipes[to_side];
            for piece in &mut pipe.pieces {
                piece.arrives_at = piece.arrives_at.min(soon);
            }
            pipe.free_at = pipe.free_at.min(self.now);
            pipe.last_at = pipe.last_at.min(soon);
            pipe.shut_at = pipe.shut_at.map(|at| at.min(soon));
            self.wakes.push((soon, state.endpoints[to_side]));
            self.look(wire, to_side);
        }
    }

    /// Handles the healing of a cut link. Bytes that were held back arrive after a retransmission
    /// delay, and a stream is reset if one of its ends has vanished meanwhile.
    fn healed(&mut self, from: Machine, to: Machine) {
        for wire in self.streams(|machines| machines == [from, to] || machines == [to, from]) {
            let to_side = usize::from(self.wires[wire].machines[1] == to);
            let again =
                self.now + self.chance.below(RETRANSMIT_NS_MAX) + self.way(self.link(from, to));
            let state = &mut self.wires[wire];
            if state.is_gone[to_side] {
                // Bytes sent meanwhile reach a machine that does not know the stream.
                if self.has_power[to] {
                    state.torn_at[1 - to_side].get_or_insert(again);
                    self.wakes.push((again, state.endpoints[1 - to_side]));
                    self.look(wire, 1 - to_side);
                }
                continue;
            }
            if state.is_gone[1 - to_side]
                && self.has_power[from]
                && state.pipes[to_side].shut_at.is_none()
            {
                state.torn_at[to_side].get_or_insert(again);
            }
            let pipe = &mut state.pipes[to_side];
            for piece in &mut pipe.pieces {
                piece.arrives_at = piece.arrives_at.max(again);
            }
            pipe.last_at = pipe.last_at.max(again);
            pipe.shut_at = pipe.shut_at.map(|at| at.max(again));
            self.wakes.push((again, state.endpoints[to_side]));
            self.look(wire, to_side);
        }
        let listeners: Vec<Place> = self
            .listeners
            .values()
            .filter(|listener| listener.machine == to)
            .map(|listener| listener.endpoint)
            .collect();
        self.wakes
            .extend(listeners.into_iter().map(|endpoint| (self.now, endpoint)));
    }
}
