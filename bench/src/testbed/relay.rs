//! TCP relays on the loopback interface, which simulate slow and failing network links.
//!
//! ```text
//! client --> relay's port --> queue --> server's port
//! ```
//!
//! Each direction of a connection has such a queue. A chunk of bytes leaves it once half of the
//! round trip has passed and the relay is open.
//!
//! - Only bytes are delayed. Connections open at once, and bandwidth is not limited.

mod pump;

use crate::basics::error::BenchError;
use crate::testbed::{free_ports, loopback};
use std::net::SocketAddr;
use std::sync::Arc;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum State {
    /// The relay forwards all bytes.
    Open,
    /// The relay delivers nothing and reports no error, like a network that drops packets. It
    /// delivers the queued bytes when it is open again.
    Held,
    /// The relay closes its connections, and closes every new connection at once.
    Closed,
}

/// A relay to one or more consecutive ports, such as those of the cores of a node.
#[derive(Debug)]
pub(crate) struct Relay {
    /// The relay's own address for the first of these ports.
    pub(crate) address: SocketAddr,
    /// The relay's number in the forwarding thread (`pump`).
    number: usize,
}

impl Relay {
    /// Opens a relay to `ports` consecutive ports, of which the first is at `to`.
    pub(crate) fn open(to: SocketAddr, ports: u32, round_trip_ms: f64) -> Result<Self, BenchError> {
        pump::start()?;
        let (port, listeners) = free_ports(ports)?;
        let relay = Self {
            address: loopback(port),
            number: pump::with(|pump| pump.add((round_trip_ms * 500_000.0) as u64)),
        };
        for (offset, listener) in (0..).zip(listeners) {
            let to = SocketAddr::new(to.ip(), to.port() + offset);
            pump::with(|pump| pump.listen(relay.number, listener, to))
                .map_err(BenchError::io("opening a relay"))?;
        }
        Ok(relay)
    }

    pub(crate) fn set(&self, state: State) {
        pump::with(|pump| pump.set(self.number, state));
    }
}

impl Drop for Relay {
    fn drop(&mut self) {
        pump::with(|pump| pump.remove(self.number));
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

    pub(crate) fn set(&self, state: State) {
        self.0.iter().for_each(|(_, relay)| relay.set(state));
    }

    /// Returns the number of bytes that these relays have received, in both directions.
    pub(crate) fn bytes(&self) -> u64 {
        let bytes = |(_, relay): &(_, Arc<Relay>)| pump::with(|pump| pump.bytes(relay.number));
        self.0.iter().map(bytes).sum()
    }
}

#[test]
fn a_relay_delivers_more_than_the_sockets_hold_and_then_the_end() {
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    let server = TcpListener::bind(loopback(0)).expect("a free port");
    let relay = Relay::open(server.local_addr().expect("it is bound"), 1, 2.0).expect("a port");
    let sent = Vec::from_iter((0..4_000_000_u32).flat_map(u32::to_le_bytes));
    let mut client = TcpStream::connect(relay.address).expect("the relay listens");
    // The server reads nothing yet, so most of the bytes have to wait in the relay.
    client.write_all(&sent).expect("it accepts bytes");
    drop(client);
    let (mut stream, mut received) = (server.accept().expect("a connection").0, Vec::new());
    stream.read_to_end(&mut received).expect("the stream ends");
    assert!(received == sent, "{} bytes differ", received.len());
}

#[test]
fn a_relay_delays_holds_and_closes() {
    use crate::basics::clock::Clock;
    use std::io::{Read, Write};
    use std::net::{TcpListener, TcpStream};
    use std::time::Duration;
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
