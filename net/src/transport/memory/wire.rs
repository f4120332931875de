//! The connections of the simulated network, called wires: the bytes in flight, their delays, and
//! injected faults.
//!
//! - Like TCP, a wire delivers bytes in order, and loses bytes only on a reset, which discards those in flight.
//! - At most the link's `window_bytes` are in flight in each direction.

use std::collections::{BTreeMap, VecDeque};
use std::net::SocketAddr;

use bytes::{Buf, Bytes};
use foundation::split_mix::SplitMix64;

use crate::limits::{KIB, MIB};

/// The behaviour of the simulated link between two addresses, in one direction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Link {
    /// The one-way latency in nanoseconds.
    pub delay_ns: u64,
    /// The bound on a random extra delay, in nanoseconds. Jitter never reorders bytes.
    pub jitter_ns: u64,
    /// The bandwidth in bytes per second, or 0 for no limit.
    pub bytes_per_second: u64,
    /// True if the link delivers nothing. Bytes in flight arrive once the link is healed.
    pub is_cut: bool,
    /// The maximum number of bytes in flight. A sender with more must wait.
    pub window_bytes: usize,
    /// The maximum size in bytes of a piece. Writes are split into pieces, which arrive separately.
    pub chunk_bytes_max: usize,
    /// On average, one in this many pieces has a bit flipped. With 0, none has.
    pub flip_one_in: u64,
    /// On average, one in this many pieces resets its connection. With 0, none does.
    pub tear_one_in: u64,
}

impl Default for Link {
    fn default() -> Link {
        Link {
            delay_ns: 0,
            jitter_ns: 0,
            bytes_per_second: 0,
            is_cut: false,
            window_bytes: MIB,
            chunk_bytes_max: 64 * KIB,
            flip_one_in: 0,
            tear_one_in: 0,
        }
    }
}

/// One end of a wire: side 0 is the dialer's, side 1 the acceptor's.
#[derive(Clone, Copy, Debug)]
pub(super) struct WireEnd {
    pub(super) wire: u64,
    pub(super) side: usize,
}

#[derive(Debug)]
pub(super) struct World {
    pub(super) now: u64,
    random: SplitMix64,
    pub(super) links: BTreeMap<(SocketAddr, SocketAddr), Link>,
    pub(super) link: Link,
    /// The listening addresses, each with its backlog of wires that have not been accepted yet.
    pub(super) listeners: BTreeMap<SocketAddr, VecDeque<u64>>,
    pub(super) wires: BTreeMap<u64, Wire>,
    next_wire: u64,
}

#[derive(Debug)]
pub(super) struct Wire {
    /// The address of the dialer, then that of the acceptor.
    pub(super) addresses: [SocketAddr; 2],
    /// The bytes in flight towards each end.
    pipes: [Pipe; 2],
    /// True for each end that has been closed.
    pub(super) is_closed: [bool; 2],
    pub(super) is_torn: bool,
}

#[derive(Debug, Default)]
struct Pipe {
    pieces: VecDeque<Piece>,
    bytes: usize,
    /// The arrival time of the last piece. No later piece may arrive earlier.
    last_at: u64,
    /// The time at which the link has finished transmitting all earlier pieces at its bandwidth.
    free_at: u64,
    /// True if the sender has shut down its write side.
    is_shut: bool,
}

#[derive(Debug)]
struct Piece {
    arrives_at: u64,
    bytes: Bytes,
}

/// The result of a read from a wire.
#[derive(Debug, PartialEq, Eq)]
pub(super) enum Taken {
    Bytes(usize),
    Nothing,
    End,
}

impl World {
    pub(super) fn new(seed: u64) -> World {
        World {
            now: 0,
            random: SplitMix64::new(seed),
            links: BTreeMap::new(),
            link: Link::default(),
            listeners: BTreeMap::new(),
            wires: BTreeMap::new(),
            next_wire: 1,
        }
    }

    pub(super) fn link(&self, from: SocketAddr, to: SocketAddr) -> Link {
        self.links.get(&(from, to)).copied().unwrap_or(self.link)
    }

    pub(super) fn dial(&mut self, from: SocketAddr, to: SocketAddr) -> Option<u64> {
        let listener = self.listeners.get_mut(&to)?;
        let number = self.next_wire;
        self.next_wire += 1;
        listener.push_back(number);
        let addresses = [from, to];
        let wire = Wire {
            addresses,
            pipes: Default::default(),
            is_closed: [false; 2],
            is_torn: false,
        };
        self.wires.insert(number, wire);
        Some(number)
    }

    /// Sends as many bytes from `end` as fit into the window, and returns their number.
    pub(super) fn write(&mut self, end: WireEnd, bytes: &[u8]) -> usize {
        let Some(wire) = self.wires.get(&end.wire) else {
            return bytes.len();
        };
        let (from, to) = (end.side, 1 - end.side);
        if wire.is_torn || wire.is_closed[to] {
            // Like a real kernel, accept the bytes and report the broken connection only later.
            return bytes.len();
        }
        let link = self.link(wire.addresses[from], wire.addresses[to]);
        let wire = self.wires.get_mut(&end.wire).expect("found above");
        let pipe = &mut wire.pipes[to];
        let mut written = 0;
        for piece in bytes.chunks(link.chunk_bytes_max.max(1)) {
            let room = link.window_bytes.saturating_sub(pipe.bytes);
            let mut piece = piece[..piece.len().min(room)].to_vec();
            if piece.is_empty() {
                break;
            }
            wire.is_torn |= self.random.one_in(link.tear_one_in);
            if self.random.one_in(link.flip_one_in) {
                let bit = self.random.below(piece.len() as u64 * 8) as usize;
                piece[bit / 8] ^= 1 << (bit % 8);
            }
            let on_line = (piece.len() as u64 * 1_000_000_000)
                .checked_div(link.bytes_per_second)
                .unwrap_or(0);
            pipe.free_at = pipe.free_at.max(self.now) + on_line;
            let delay = link.delay_ns + self.random.below(link.jitter_ns);
            pipe.last_at = pipe.last_at.max(pipe.free_at + delay);
            written += piece.len();
            pipe.bytes += piece.len();
            pipe.pieces.push_back(Piece {
                arrives_at: pipe.last_at,
                bytes: piece.into(),
            });
        }
        written
    }

    /// Reads bytes that have arrived at `end`, from at most one piece.
    pub(super) fn read(&mut self, end: WireEnd, space: &mut [u8]) -> Taken {
        let Some(wire) = self.wires.get(&end.wire).filter(|wire| !wire.is_torn) else {
            return Taken::End;
        };
        if self
            .link(wire.addresses[1 - end.side], wire.addresses[end.side])
            .is_cut
        {
            return Taken::Nothing;
        }
        let now = self.now;
        let pipe = &mut self.wires.get_mut(&end.wire).expect("found above").pipes[end.side];
        match pipe.pieces.front_mut() {
            Some(piece) if piece.arrives_at <= now => {
                let count = piece.bytes.len().min(space.len());
                piece.bytes.copy_to_slice(&mut space[..count]);
                if piece.bytes.is_empty() {
                    pipe.pieces.pop_front();
                }
                pipe.bytes -= count;
                Taken::Bytes(count)
            }
            None if pipe.is_shut => Taken::End,
            _ => Taken::Nothing,
        }
    }

    /// Shuts down the write side of `end`.
    pub(super) fn shut(&mut self, end: WireEnd) {
        if let Some(wire) = self.wires.get_mut(&end.wire) {
            wire.pipes[1 - end.side].is_shut = true;
        }
    }

    /// Closes `end`. The other side receives the bytes in flight, and then the end of the stream.
    pub(super) fn close(&mut self, end: WireEnd) {
        self.shut(end);
        let Some(wire) = self.wires.get_mut(&end.wire) else {
            return;
        };
        wire.is_closed[end.side] = true;
        wire.pipes[end.side] = Pipe::default();
        if wire.is_closed == [true; 2] {
            self.wires.remove(&end.wire);
        }
    }
}
