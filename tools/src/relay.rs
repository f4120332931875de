//! The relay behind `quorate proxy`, which forwards bytes between local plain connections and TLS
//! connections to the nodes.
//!
//! - One thread serves all connections. It applies backpressure: while one side accepts no bytes,
//!   none are read from the other.
//! - That thread never blocks. Other threads check the users of new connections and look up the
//!   nodes' names.
//! - Processes of other users are refused, because they would act with this proxy's certificate.

use std::io::{self, ErrorKind, Read, Write};
use std::net::SocketAddr;
use std::sync::Arc;

use engine::addresses::host_name::HostName;
use engine::addresses::place::Place;
use engine::local_users::{LocalUsers, UserCheck};
use engine::tls::Tls;
use mio::net::{TcpListener, TcpStream};
use mio::{Events, Interest, Poll, Token, Waker};
use net::tls::credentials::Protocol;
use net::tls::fault::Fault;
use net::tls::stream::Wire;

/// The maximum number of client connections. Further ones are closed at once.
const PAIRS_MAX: usize = 256;
/// The size of the buffer for each direction of a connection.
const PIPE_BYTES: usize = 64 << 10;
const EVENTS: usize = 256;
const WAKER: Token = Token(usize::MAX);

/// Parses the id of a user of this machine.
pub(crate) fn parse_user(text: &str) -> Result<u32, &'static str> {
    (text.trim().parse()).map_err(|_| "expected the number of a user, which `id -u NAME` prints")
}

/// The buffer for one direction of a connection.
#[derive(Debug)]
struct Pipe {
    bytes: Box<[u8]>,
    from: usize,
    to: usize,
    is_ended: bool,
    /// True if bytes were read since this flag was last cleared.
    has_read: bool,
}

impl Pipe {
    fn new() -> Self {
        Self {
            bytes: vec![0; PIPE_BYTES].into(),
            from: 0,
            to: 0,
            is_ended: false,
            has_read: false,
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
                    Ok(count) => (self.from, self.to, self.has_read) = (0, count, true),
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
    /// The address at which the node was dialled.
    address: SocketAddr,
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
    name: HostName,
    listener: TcpListener,
    /// The clients that are waiting for the first DNS answer for this node.
    waiting: Vec<TcpStream>,
    /// The last warning logged about this node, kept so that it is not repeated.
    last_warning: Option<String>,
}

impl Node {
    fn say(&mut self, what: String) {
        if self.last_warning.as_ref() != Some(&what) {
            log::warn!("{}: {what}", self.name.place());
            self.last_warning = Some(what);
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
    /// The background check of which user has opened each new connection. Each connection is tagged with its node's
    /// index.
    user_check: UserCheck<usize>,
}

impl Relay {
    /// Opens a listening socket for each node, on consecutive ports starting at `listen`.
    pub(crate) fn open(
        listen: SocketAddr,
        to: &[Place],
        tls: Tls,
        users: LocalUsers,
    ) -> io::Result<Self> {
        let poll = Poll::new()?;
        let waker = Arc::new(Waker::new(poll.registry(), WAKER)?);
        let (mut nodes, mut addresses) = (Vec::new(), Vec::new());
        for (at, host) in to.iter().enumerate() {
            let mut address = listen;
            if listen.port() > 0 {
                address.set_port(listen.port() + at as u16);
            }
            let mut listener = TcpListener::bind(address)?;
            poll.registry()
                .register(&mut listener, Token(at), Interest::READABLE)?;
            addresses.push(listener.local_addr()?);
            let waker = Arc::clone(&waker);
            nodes.push(Node {
                // Waking fails only if the kernel's counter is full, and then the poll ends anyway.
                name: HostName::followed(host.clone(), move || _ = waker.wake())?,
                listener,
                waiting: Vec::new(),
                last_warning: None,
            });
        }
        Ok(Self {
            poll,
            nodes,
            addresses,
            pairs: (0..PAIRS_MAX).map(|_| None).collect(),
            tls,
            user_check: UserCheck::start(users, waker)?,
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
                    _ if event.token() == WAKER => self.woken(),
                    None => self.accept(event.token().0),
                    Some(at) => self.carry(at / 2),
                }
            }
        }
    }

    /// Collects the results of the threads that check users and look up names.
    fn woken(&mut self) {
        while let Some((client, node, user)) = self.user_check.take() {
            match user {
                Ok(_) => self.connect(node, client),
                Err(stranger) => self.nodes[node].say(format!(
                    "a connection was refused: {stranger}; --user allows other users"
                )),
            }
        }
        for node in 0..self.nodes.len() {
            self.looked_up(node);
            // Connections may have stayed in the backlog while the queue of the user check was
            // full.
            self.accept(node);
        }
    }

    /// Takes the latest answer of the name server about a node, if there is a new one.
    fn looked_up(&mut self, at: usize) {
        let node = &mut self.nodes[at];
        match node.name.update() {
            None => return,
            Some(Err(error)) => node.say(error.to_string()),
            // A node that has moved does not close its old connections. So close the connections that are silent and
            // lead to an outdated address. Their clients then reconnect.
            Some(Ok(())) => {
                for pair in &mut self.pairs {
                    pair.take_if(|pair| {
                        let is_silent = pair.node == at && !std::mem::take(&mut pair.down.has_read);
                        is_silent && !node.name.has(pair.address)
                    });
                }
            }
        }
        for client in std::mem::take(&mut node.waiting) {
            self.connect(at, client);
        }
    }

    fn accept(&mut self, node: usize) {
        while self.user_check.has_room() {
            match self.nodes[node].listener.accept() {
                Ok((client, _)) => self.user_check.submit(client, node),
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) if error.kind() == ErrorKind::WouldBlock => return,
                Err(error) => return self.nodes[node].say(error.to_string()),
            }
        }
    }

    /// Connects an allowed client to its node. The client is closed if the node has no address.
    fn connect(&mut self, at: usize, client: TcpStream) {
        let node = &mut self.nodes[at];
        match node.name.address() {
            Some(address) => {
                if let Err(error) = self.dial(at, address, client) {
                    self.nodes[at].name.skip(address);
                    self.nodes[at].say(error.to_string());
                }
            }
            None if node.name.is_awaited() && node.waiting.len() < PAIRS_MAX => {
                node.waiting.push(client);
            }
            None => {}
        }
    }

    fn dial(&mut self, node: usize, address: SocketAddr, mut client: TcpStream) -> io::Result<()> {
        let Some(slot) = self.pairs.iter().position(Option::is_none) else {
            let most = format!("{PAIRS_MAX} connections are open already, one more is closed");
            return Err(io::Error::other(most));
        };
        let stream = TcpStream::connect(address)?;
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
            address,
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
                    node.last_warning = None;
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
        if pair.wire.is_greeting() {
            node.name.skip(pair.address);
        }
        self.pairs[slot] = None;
    }
}
