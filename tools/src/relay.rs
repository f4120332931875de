//! The relay behind `quorate proxy`, which forwards bytes between local plain connections and TLS
//! connections to the nodes.
//!
//! - One thread serves all connections. It applies backpressure: while one side accepts no bytes,
//!   none are read from the other.
//! - Processes of other users are refused, because they would act with this proxy's certificate.

use std::fs;
use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;

use engine::addresses::place::Place;
use engine::tls::Tls;
use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token};
use net::tls::credentials::Protocol;
use net::tls::fault::Fault;
use net::tls::stream::Wire;

/// The maximum number of client connections. Further ones are closed at once.
const PAIRS_MAX: usize = 256;
/// The size of the buffer for each direction of a connection.
const PIPE_BYTES: usize = 64 << 10;
const EVENTS: usize = 256;
/// The kernel's table of IPv4 TCP connections, which names the user that owns each.
const CONNECTIONS: &str = "/proc/net/tcp";

/// The ids of the users who may connect.
#[derive(Debug)]
pub(crate) struct Users(Vec<u32>);

impl Users {
    /// Allows the user of this process, root, and the given other users.
    pub(crate) fn of_this_process(others: &[u32]) -> Self {
        let own = rustix::process::getuid().as_raw();
        Self([&[own, 0], others].concat())
    }

    /// Returns whether the process at the other end of a connection belongs to an allowed user.
    fn let_in(&self, from: SocketAddr, here: SocketAddr) -> bool {
        let connections = fs::read_to_string(CONNECTIONS).unwrap_or_default();
        owner(&connections, from, here).is_some_and(|user| self.0.contains(&user))
    }
}

/// Looks up the user that owns the socket from `from` to `to` in the kernel's table.
fn owner(connections: &str, from: SocketAddr, to: SocketAddr) -> Option<u32> {
    let written = |address| match address {
        SocketAddr::V4(address) => {
            let ip = u32::from_ne_bytes(address.ip().octets());
            Some(format!("{ip:08X}:{:04X}", address.port()))
        }
        SocketAddr::V6(_) => None,
    };
    let (from, to) = (written(from)?, written(to)?);
    connections.lines().find_map(|line| {
        let fields: Vec<&str> = line.split_whitespace().collect();
        let is_it = fields.get(1) == Some(&&*from) && fields.get(2) == Some(&&*to);
        is_it.then(|| fields.get(7)?.parse().ok())?
    })
}

/// The buffer for one direction of a connection.
#[derive(Debug)]
struct Pipe {
    bytes: Box<[u8]>,
    from: usize,
    to: usize,
    is_ended: bool,
}

impl Pipe {
    fn new() -> Self {
        Self {
            bytes: vec![0; PIPE_BYTES].into(),
            from: 0,
            to: 0,
            is_ended: false,
        }
    }

    /// Copies bytes until either side would block. Returns true once the source has ended and all
    /// its bytes are written.
    fn carry(&mut self, source: &mut impl Read, target: &mut impl Write) -> io::Result<bool> {
        loop {
            if self.from == self.to {
                if self.is_ended {
                    return Ok(true);
                }
                match source.read(&mut self.bytes) {
                    Ok(0) => self.is_ended = true,
                    Ok(count) => (self.from, self.to) = (0, count),
                    Err(error) if is_wait(&error) => return Ok(false),
                    Err(error) => return Err(error),
                }
                continue;
            }
            match target.write(&self.bytes[self.from..self.to]) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => self.from += count,
                Err(error) if is_wait(&error) => return Ok(false),
                Err(error) => return Err(error),
            }
        }
    }
}

/// Returns whether an error only means that the socket is not ready or is still connecting.
fn is_wait(error: &io::Error) -> bool {
    matches!(
        error.kind(),
        ErrorKind::WouldBlock | ErrorKind::NotConnected | ErrorKind::Interrupted
    )
}

/// A client's connection and the corresponding connection to a node.
#[derive(Debug)]
struct Pair {
    node: usize,
    client: TcpStream,
    wire: Wire<TcpStream>,
    up: Pipe,
    down: Pipe,
}

impl Pair {
    /// Copies bytes in both directions. Returns true if either side has closed its connection.
    fn carry(&mut self) -> io::Result<bool> {
        let up = self.up.carry(&mut self.client, &mut self.wire)?;
        let down = self.down.carry(&mut self.wire, &mut self.client)?;
        // The bytes just received may have completed the TLS handshake, so try the client's waiting
        // bytes again.
        let up = up || self.up.carry(&mut self.client, &mut self.wire)?;
        Ok(up || down)
    }
}

#[derive(Debug)]
struct Node {
    place: Place,
    listener: TcpListener,
    /// The last warning logged about this node, kept so that it is not repeated.
    said: Option<String>,
}

impl Node {
    fn say(&mut self, what: String) {
        if self.said.as_ref() != Some(&what) {
            log::warn!("{}: {what}", self.place);
            self.said = Some(what);
        }
    }
}

/// The proxy, with one listening socket for each node.
#[derive(Debug)]
pub(crate) struct Relay {
    poll: Poll,
    nodes: Vec<Node>,
    addresses: Vec<SocketAddr>,
    pairs: Vec<Option<Pair>>,
    tls: Tls,
    users: Users,
}

impl Relay {
    /// Opens a listening socket for each node, on consecutive ports starting at `listen`.
    pub(crate) fn open(
        listen: SocketAddr,
        to: &[Place],
        tls: Tls,
        users: Users,
    ) -> io::Result<Self> {
        let poll = Poll::new()?;
        let (mut nodes, mut addresses) = (Vec::new(), Vec::new());
        for (at, place) in to.iter().enumerate() {
            let mut address = listen;
            if listen.port() > 0 {
                address.set_port(listen.port() + at as u16);
            }
            let mut listener = TcpListener::bind(address)?;
            poll.registry()
                .register(&mut listener, Token(at), Interest::READABLE)?;
            addresses.push(listener.local_addr()?);
            nodes.push(Node {
                place: place.clone(),
                listener,
                said: None,
            });
        }
        Ok(Self {
            poll,
            nodes,
            addresses,
            pairs: (0..PAIRS_MAX).map(|_| None).collect(),
            tls,
            users,
        })
    }

    /// Returns the listening addresses, in the order of the nodes.
    pub(crate) fn addresses(&self) -> &[SocketAddr] {
        &self.addresses
    }

    /// Forwards bytes until polling fails, and returns that error.
    pub(crate) fn run(mut self) -> io::Error {
        let mut events = Events::with_capacity(EVENTS);
        loop {
            match self.poll.poll(&mut events, None) {
                Err(error) if error.kind() != ErrorKind::Interrupted => return error,
                _ => {}
            }
            for event in &events {
                match event.token().0.checked_sub(self.nodes.len()) {
                    None => self.accept(event.token().0),
                    Some(at) => self.carry(at / 2),
                }
            }
        }
    }

    fn accept(&mut self, node: usize) {
        loop {
            match self.nodes[node].listener.accept() {
                Ok((client, from)) => {
                    if let Err(error) = self.connect(node, client, from) {
                        self.nodes[node].say(error.to_string());
                    }
                }
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) => return self.nodes[node].say(error.to_string()),
            }
        }
    }

    fn connect(&mut self, node: usize, mut client: TcpStream, from: SocketAddr) -> io::Result<()> {
        if !self.users.let_in(from, self.addresses[node]) {
            return Err(io::Error::other(
                "a process of another user was refused; --user allows other users",
            ));
        }
        let Some(slot) = self.pairs.iter().position(Option::is_none) else {
            let most = format!("{PAIRS_MAX} connections are open already, one more is closed");
            return Err(io::Error::other(most));
        };
        let address = self.nodes[node].place.resolve()?;
        let address = address.first().ok_or(ErrorKind::AddrNotAvailable)?;
        let stream = TcpStream::connect(*address)?;
        client.set_nodelay(true)?;
        stream.set_nodelay(true)?;
        let credentials = self.tls.credentials();
        let mut wire = Wire::dialled(stream, credentials, Protocol::TigerBeetle)?;
        let token = self.nodes.len() + 2 * slot;
        let interest = Interest::READABLE | Interest::WRITABLE;
        let registry = self.poll.registry();
        registry.register(&mut client, Token(token), interest)?;
        registry.register(wire.socket_mut(), Token(token + 1), interest)?;
        self.pairs[slot] = Some(Pair {
            node,
            client,
            wire,
            up: Pipe::new(),
            down: Pipe::new(),
        });
        Ok(())
    }

    fn carry(&mut self, slot: usize) {
        let Some(pair) = &mut self.pairs[slot] else {
            return;
        };
        let node = &mut self.nodes[pair.node];
        match pair.carry() {
            Ok(false) => {
                if pair.wire.holder().is_some() {
                    node.said = None;
                }
                return;
            }
            Ok(true) => {}
            Err(error) => match Fault::of(&error) {
                Some(fault) => node.say(fault.to_string()),
                None if pair.wire.is_greeting() => node.say(format!("cannot be reached: {error}")),
                None => {}
            },
        }
        self.pairs[slot] = None;
    }
}

#[test]
fn the_owner_of_a_connection_is_found_in_the_kernels_table() {
    let table = "  sl  local_address rem_address   st tx_queue rx_queue tr tm->when retrnsmt   uid  timeout inode\n   \
                 0: 0100007F:0BB8 0100007F:A001 01 00000000:00000000 00:00000000 00000000     7        0 1 1 0 20 4 30 10 -1\n   \
                 1: 0100007F:A001 0100007F:0BB8 01 00000000:00000000 00:00000000 00000000  1001        0 2 1 0 20 4 30 10 -1\n";
    let at = |port| SocketAddr::from(([127, 0, 0, 1], port));
    assert_eq!(owner(table, at(0xA001), at(3000)), Some(1001));
    assert_eq!(owner(table, at(0xA002), at(3000)), None);
}
