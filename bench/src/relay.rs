//! TCP relays on the loopback interface, which simulate slow and failing network links.
//!
//! ```text
//! client --> relay's port --> reader thread --> queue --> writer thread --> server's port
//! ```
//!
//! Each direction of a connection has such a queue. The writer thread forwards a chunk of bytes
//! once half of the round trip has passed and the relay is open.
//!
//! - Only bytes are delayed. Connections open at once, and bandwidth is not limited.

use crate::clock::Clock;
use crate::error::BenchError;
use crate::ports::{free_ports, loopback};
use crate::worker::spawn;
use std::io::{Read, Write};
use std::net::{Shutdown, SocketAddr, TcpListener, TcpStream};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::mpsc::sync_channel;
use std::sync::{Arc, Condvar, Mutex, MutexGuard, PoisonError, Weak};
use std::time::Duration;

/// The largest number of bytes in one chunk.
const CHUNK_BYTES: usize = 64 * 1024;
/// The largest number of chunks that are queued in one direction of a connection.
const QUEUE_CHUNKS: usize = 4096;

/// The state of a relay.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// The relay forwards all bytes.
    Open,
    /// The relay delivers nothing and reports no error, like a network that drops packets. It
    /// delivers the queued bytes when it is open again.
    Held,
    /// The relay closes its connections, and every new one at once.
    Closed,
}

/// A relay to one or more consecutive ports, such as those of the cores of a node.
#[derive(Debug)]
pub(crate) struct Relay {
    /// The address that stands in for the first port.
    pub(crate) address: SocketAddr,
    listeners: Vec<Arc<TcpListener>>,
    shared: Arc<Shared>,
}

/// The data that the threads of a relay share.
#[derive(Debug)]
struct Shared {
    clock: Clock,
    delay_ns: u64,
    /// The number of bytes that the relay has received, in both directions.
    bytes: AtomicU64,
    /// The state, and the sockets to shut down when it becomes `Closed`.
    state: Mutex<(State, Vec<Weak<TcpStream>>)>,
    changed: Condvar,
}

impl Relay {
    /// Opens a relay to `ports` consecutive ports, of which the first is at `to`.
    pub(crate) fn open(to: SocketAddr, ports: u32, round_trip_ms: f64) -> Result<Self, BenchError> {
        let (port, listeners) = free_ports(ports)?;
        let relay = Self {
            address: loopback(port),
            listeners: listeners.into_iter().map(Arc::new).collect(),
            shared: Arc::new(Shared {
                clock: Clock::start(),
                delay_ns: (round_trip_ms * 500_000.0) as u64,
                bytes: AtomicU64::new(0),
                state: Mutex::new((State::Open, Vec::new())),
                changed: Condvar::new(),
            }),
        };
        for (offset, listener) in (0..).zip(&relay.listeners) {
            let (listener, shared) = (Arc::clone(listener), Arc::clone(&relay.shared));
            let to = SocketAddr::new(to.ip(), to.port() + offset);
            spawn("relay", move || shared.accept(&listener, to))?;
        }
        Ok(relay)
    }

    /// Changes the state of the relay.
    pub(crate) fn set(&self, state: State) {
        let mut guard = self.shared.lock();
        guard.0 = state;
        if state == State::Closed {
            for stream in guard.1.iter().filter_map(Weak::upgrade) {
                // This fails only if the connection has already ended.
                let _ = stream.shutdown(Shutdown::Both);
            }
        }
        self.shared.changed.notify_all();
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        self.set(State::Closed);
        for listener in &self.listeners {
            // This wakes and ends the thread that accepts connections.
            let _ = rustix::net::shutdown(listener, rustix::net::Shutdown::Both);
        }
    }
}

impl Shared {
    fn lock(&self) -> MutexGuard<'_, (State, Vec<Weak<TcpStream>>)> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Accepts connections until the listener is shut down. A connection that cannot be forwarded
    /// is dropped, and its client will reconnect.
    fn accept(self: Arc<Self>, listener: &TcpListener, to: SocketAddr) {
        while let Ok((client, _)) = listener.accept() {
            let Ok(server) = TcpStream::connect(to) else {
                continue;
            };
            // Nagle's algorithm would delay some requests by 40 ms.
            let _ = client.set_nodelay(true).and(server.set_nodelay(true));
            let [client, server] = [client, server].map(Arc::new);
            let mut guard = self.lock();
            if guard.0 != State::Closed {
                guard.1.retain(|stream| stream.strong_count() > 0);
                guard.1.extend([&client, &server].map(Arc::downgrade));
                let forth = self.forward(Arc::clone(&client), Arc::clone(&server));
                let _ = forth.and_then(|()| self.forward(server, client));
            }
        }
    }

    /// Starts the two threads that forward one direction of a connection.
    fn forward(
        self: &Arc<Self>,
        from: Arc<TcpStream>,
        to: Arc<TcpStream>,
    ) -> Result<(), BenchError> {
        let (sender, receiver) = sync_channel(QUEUE_CHUNKS);
        let (reader, writer) = (Arc::clone(self), Arc::clone(self));
        spawn("relay", move || {
            let mut chunk = vec![0; CHUNK_BYTES];
            while let Ok(count @ 1..) = (&*from).read(&mut chunk) {
                reader.bytes.fetch_add(count as u64, Ordering::Relaxed);
                let due = reader.clock.now() + reader.delay_ns;
                if sender.send((due, chunk[..count].to_vec())).is_err() {
                    break;
                }
            }
        })?;
        spawn("relay", move || {
            for (due, chunk) in receiver {
                if !writer.wait(due) || (&*to).write_all(&chunk).is_err() {
                    break;
                }
            }
            // This also ends the opposite direction, which reads from the same socket.
            let _ = to.shutdown(Shutdown::Both);
        })?;
        Ok(())
    }

    /// Waits until the time `due`, and then while the relay is held. Returns true if it is open.
    fn wait(&self, due: u64) -> bool {
        while let left @ 1.. = due.saturating_sub(self.clock.now()) {
            std::thread::park_timeout(Duration::from_nanos(left));
        }
        let is_held = |guard: &mut (State, _)| guard.0 == State::Held;
        let guard = self.changed.wait_while(self.lock(), is_held);
        guard.unwrap_or_else(PoisonError::into_inner).0 == State::Open
    }
}

/// The relays between numbered parties, which are either nodes or regions. Each relay carries the
/// connections that one party opens to another. Clones share the same relays.
#[derive(Clone, Debug, Default)]
pub(crate) struct Links(Vec<([usize; 2], Arc<Relay>)>);

impl Links {
    /// Opens a relay through which `from` reaches ports of `to`, and returns its address.
    pub(crate) fn open(
        &mut self,
        from: usize,
        to: usize,
        address: SocketAddr,
        ports: u32,
        round_trip_ms: f64,
    ) -> Result<SocketAddr, BenchError> {
        let relay = Arc::new(Relay::open(address, ports, round_trip_ms)?);
        self.0.push(([from, to], Arc::clone(&relay)));
        Ok(relay.address)
    }

    /// Returns the address of the first relay through which `from` reaches `to`.
    pub(crate) fn address(&self, from: usize, to: usize) -> Option<SocketAddr> {
        let link = self.0.iter().find(|(ends, _)| *ends == [from, to]);
        link.map(|(_, relay)| relay.address)
    }

    /// Selects the relays from and to one party.
    pub(crate) fn of(&self, party: usize) -> Self {
        let links = self.0.iter().filter(|(ends, _)| ends.contains(&party));
        Self(links.cloned().collect())
    }

    /// Changes the state of all these relays.
    pub(crate) fn set(&self, state: State) {
        self.0.iter().for_each(|(_, relay)| relay.set(state));
    }

    /// Returns the number of bytes that these relays have received, in both directions.
    pub(crate) fn bytes(&self) -> u64 {
        let counts = self.0.iter().map(|(_, relay)| &relay.shared.bytes);
        counts.map(|count| count.load(Ordering::Relaxed)).sum()
    }
}

#[test]
fn a_relay_delays_holds_and_closes() {
    let server = TcpListener::bind(loopback(0)).expect("a free port");
    let address = server.local_addr().expect("it is bound");
    std::thread::spawn(move || {
        while let Ok((stream, _)) = server.accept() {
            std::thread::spawn(move || std::io::copy(&mut &stream, &mut &stream));
        }
    });
    let (mut links, clock) = (Links::default(), Clock::start());
    let address = links.open(0, 1, address, 1, 20.0).expect("a free port");
    let connect = || TcpStream::connect(address).expect("the relay listens");
    let echo = |mut stream: &TcpStream| {
        let mut byte = [0];
        stream.read_exact(&mut byte).ok().map(|()| byte[0])
    };
    let mut stream = connect();
    links.of(2).set(State::Closed);
    stream.write_all(&[1]).expect("it accepts bytes");
    assert_eq!((echo(&stream), links.bytes()), (Some(1), 2));
    assert!(clock.now() >= 20_000_000, "the round trip has passed");

    links.of(1).set(State::Held);
    stream.write_all(&[2]).expect("it accepts bytes");
    let timeout = Some(Duration::from_millis(60));
    stream.set_read_timeout(timeout).expect("a socket");
    assert_eq!(echo(&stream), None, "the byte is held");
    stream.set_read_timeout(None).expect("a socket");
    links.set(State::Open);
    assert_eq!(echo(&stream), Some(2));

    links.set(State::Closed);
    assert_eq!((echo(&stream), echo(&connect())), (None, None));
    links.set(State::Open);
    stream = connect();
    stream.write_all(&[3]).expect("it accepts bytes");
    assert_eq!(echo(&stream), Some(3));
}
