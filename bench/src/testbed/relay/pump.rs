//! The one thread that moves the bytes of all relays of this process.
//!
//! A bank of twenty regions has thousands of connections, which is too many for one thread per connection.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BinaryHeap, VecDeque};
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::os::fd::AsRawFd;
use std::sync::{Mutex, MutexGuard, PoisonError};

use mio::net::{TcpListener, TcpStream};
use mio::unix::SourceFd;
use mio::{Events, Interest, Poll, Registry, Token};
use rustix::process::{Resource, getrlimit, setrlimit};

use super::State;
use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::basics::ticker::Ticker;
use crate::basics::worker::spawn;

const CHUNK_BYTES: usize = 64 * 1024;
const QUEUE_CHUNKS: usize = 4096;
/// The timer's poll token. A listener's token is twice its number, and a connection's two sockets
/// have twice its number plus 0 or 1.
const TIMER: Token = Token(0);

/// The state of the forwarding thread. It is created with the first relay, and lives until the
/// process ends.
static PUMP: Mutex<Option<Pump>> = Mutex::new(None);

fn lock() -> MutexGuard<'static, Option<Pump>> {
    PUMP.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs `work` under the pump's lock, so no bytes move meanwhile. Call [`start`] first.
pub(super) fn with<T>(work: impl FnOnce(&mut Pump) -> T) -> T {
    work(lock().as_mut().expect("the first relay has started it"))
}

/// Starts the forwarding thread unless it is running.
pub(super) fn start() -> Result<(), BenchError> {
    let mut pump = lock();
    if pump.is_some() {
        return Ok(());
    }
    // The usual 1,024 descriptors suffice only for a few regions.
    let mut limit = getrlimit(Resource::Nofile);
    limit.current = limit.maximum;
    let _ = setrlimit(Resource::Nofile, limit);
    let timer = Ticker::unset()?;
    let open = || {
        let poll = Poll::new()?;
        let registry = poll.registry().try_clone()?;
        registry.register(&mut SourceFd(&timer.as_raw_fd()), TIMER, Interest::READABLE)?;
        Ok((poll, registry))
    };
    let (mut poll, registry) = open().map_err(BenchError::io("starting the relays"))?;
    spawn("relay", move || {
        let mut events = Events::with_capacity(1024);
        loop {
            // Polling fails only when a signal interrupts it, and then there are no events.
            let _ = poll.poll(&mut events, None);
            with(|pump| pump.turn(&events));
        }
    })?;
    *pump = Some(Pump {
        registry,
        timer,
        clock: Clock::start(),
        numbers: 0,
        relays: BTreeMap::new(),
        listeners: BTreeMap::new(),
        connections: BTreeMap::new(),
        due: BinaryHeap::new(),
        buffer: vec![0; CHUNK_BYTES],
    });
    Ok(())
}

/// All relays with their sockets, each under a number that is never used again.
pub(super) struct Pump {
    registry: Registry,
    timer: Ticker,
    clock: Clock,
    numbers: usize,
    relays: BTreeMap<usize, Link>,
    listeners: BTreeMap<usize, Listener>,
    connections: BTreeMap<usize, Connection>,
    /// The time at which each queued chunk is due, with its connection.
    due: BinaryHeap<Reverse<(u64, usize)>>,
    buffer: Vec<u8>,
}

/// The link that a relay simulates.
struct Link {
    delay_ns: u64,
    state: State,
    /// The number of bytes received, in both directions.
    bytes: u64,
}

struct Listener {
    relay: usize,
    socket: TcpListener,
    to: SocketAddr,
}

struct Connection {
    relay: usize,
    /// The client's side and the server's.
    sides: [Side; 2],
}

/// A socket, and the chunks that were read from it. Each chunk has the time at which it must be
/// forwarded. An empty chunk stands for the end of the stream.
struct Side {
    socket: TcpStream,
    /// True from the socket's last event until a read finds nothing.
    is_readable: bool,
    has_ended: bool,
    chunks: VecDeque<(u64, Vec<u8>)>,
}

impl Pump {
    fn next_number(&mut self) -> usize {
        self.numbers += 1;
        self.numbers
    }

    /// Adds an open relay without ports, and returns its number.
    pub(super) fn add(&mut self, delay_ns: u64) -> usize {
        let (number, state) = (self.next_number(), State::Open);
        let link = Link {
            delay_ns,
            state,
            bytes: 0,
        };
        self.relays.insert(number, link);
        number
    }

    /// Lets a relay forward the connections of this socket to the address `to`.
    pub(super) fn listen(
        &mut self,
        relay: usize,
        socket: std::net::TcpListener,
        to: SocketAddr,
    ) -> io::Result<()> {
        socket.set_nonblocking(true)?;
        let (number, mut socket) = (self.next_number(), TcpListener::from_std(socket));
        self.registry
            .register(&mut socket, Token(2 * number), Interest::READABLE)?;
        self.listeners
            .insert(number, Listener { relay, socket, to });
        Ok(())
    }

    pub(super) fn remove(&mut self, relay: usize) {
        self.set(relay, State::Closed);
        self.listeners.retain(|_, one| one.relay != relay);
        self.relays.remove(&relay);
    }

    pub(super) fn bytes(&self, relay: usize) -> u64 {
        self.relays[&relay].bytes
    }

    pub(super) fn set(&mut self, relay: usize, state: State) {
        self.relays
            .entry(relay)
            .and_modify(|link| link.state = state);
        let own = self
            .connections
            .iter()
            .filter(|(_, one)| one.relay == relay);
        for number in Vec::from_iter(own.map(|(number, _)| *number)) {
            match state {
                State::Closed => drop(self.connections.remove(&number)),
                State::Open | State::Held => self.advance(number),
            }
        }
        self.set_timer();
    }

    fn turn(&mut self, events: &Events) {
        for event in events {
            let (number, side) = (event.token().0 / 2, event.token().0 % 2);
            match self.connections.get_mut(&number) {
                Some(connection) => connection.sides[side].is_readable = true,
                None => self.accept(number),
            }
            self.advance(number);
        }
        let now = self.clock.now();
        while let Some(&Reverse((_, number))) = self.due.peek().filter(|next| next.0.0 <= now) {
            self.due.pop();
            self.advance(number);
        }
        self.set_timer();
    }

    fn set_timer(&self) {
        if let Some(Reverse((due, _))) = self.due.peek() {
            let set = self.timer.once_in(due.saturating_sub(self.clock.now()));
            set.expect("the timer is open, and the time is valid");
        }
    }

    /// Accepts the waiting connections of a listener. A connection that cannot be forwarded is dropped,
    /// and its client will reconnect.
    fn accept(&mut self, number: usize) {
        while let Some(listener) = self.listeners.get(&number)
            && let Ok((client, _)) = listener.socket.accept()
        {
            let (relay, to) = (listener.relay, listener.to);
            if self.relays[&relay].state != State::Closed {
                let _ = self.connect(relay, client, to);
            }
        }
    }

    fn connect(&mut self, relay: usize, client: TcpStream, to: SocketAddr) -> io::Result<()> {
        let number = self.next_number();
        let side = |mut socket: TcpStream, side: usize| {
            // Nagle's algorithm would delay some requests by 40 ms.
            socket.set_nodelay(true)?;
            let both = Interest::READABLE | Interest::WRITABLE;
            self.registry
                .register(&mut socket, Token(2 * number + side), both)?;
            io::Result::Ok(Side {
                socket,
                is_readable: false,
                has_ended: false,
                chunks: VecDeque::new(),
            })
        };
        let sides = [side(client, 0)?, side(TcpStream::connect(to)?, 1)?];
        self.connections.insert(number, Connection { relay, sides });
        Ok(())
    }

    /// Forwards the due chunks of a connection, and queues what has arrived.
    fn advance(&mut self, number: usize) {
        let Some(Connection { relay, sides }) = self.connections.get_mut(&number) else {
            return;
        };
        let link = self
            .relays
            .get_mut(relay)
            .expect("its connections end first");
        let (now, [client, server]) = (self.clock.now(), &mut *sides);
        if link.state == State::Open
            && !(client.forward(&server.socket, now) && server.forward(&client.socket, now))
        {
            self.connections.remove(&number);
            return;
        }
        for side in sides {
            while let Some(count) = side.read(&mut self.buffer) {
                let due = self.clock.now() + link.delay_ns;
                link.bytes += count as u64;
                side.chunks.push_back((due, self.buffer[..count].to_vec()));
                self.due.push(Reverse((due, number)));
            }
        }
    }
}

impl Side {
    /// Reads the next chunk if there is one and the queue has room, and returns its length.
    fn read(&mut self, buffer: &mut [u8]) -> Option<usize> {
        if !self.is_readable || self.has_ended || self.chunks.len() >= QUEUE_CHUNKS {
            return None;
        }
        match self.socket.read(buffer) {
            Err(error) if error.kind() == ErrorKind::WouldBlock => {
                self.is_readable = false;
                None
            }
            Ok(count @ 1..) => Some(count),
            Ok(0) | Err(_) => {
                self.has_ended = true;
                Some(0)
            }
        }
    }

    /// Writes the due chunks to the other socket. Returns false when the end of the stream is due.
    fn forward(&mut self, mut to: &TcpStream, now: u64) -> bool {
        while let Some((_, chunk)) = self.chunks.front_mut().filter(|(due, _)| *due <= now) {
            if chunk.is_empty() {
                return false;
            }
            match to.write(chunk) {
                Err(error) if error.kind() == ErrorKind::WouldBlock => break,
                Ok(count) if count < chunk.len() => drop(chunk.drain(..count)),
                // A chunk that cannot be written is dropped. The connection stays open until the
                // remaining bytes in the opposite direction have been delivered.
                Ok(_) | Err(_) => drop(self.chunks.pop_front()),
            }
        }
        true
    }
}
