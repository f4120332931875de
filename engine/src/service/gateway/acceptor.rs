//! Accepts the gateway's connections, and hands each to the thread that has the fewest connections.
//!
//! The kernel could spread connections over several listeners, but it chooses by a hash. A few busy
//! clients would then often share one thread while others are idle.

use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::AtomicU64;
use std::sync::atomic::Ordering::Relaxed;
use std::sync::mpsc::{Receiver, SyncSender, sync_channel};

use mio::net::{TcpListener, TcpStream};
use mio::{Interest, Registry, Token, Waker};

use crate::service::gateway::limits::CLIENT_CONNECTIONS_MAX;
use node::network::local_users::{LocalUsers, Stranger, UserCheck};

/// The poll token of the listener.
pub(super) const LISTENER: Token = Token(usize::MAX);
const ACCEPTS_PER_TURN: usize = 64;

/// A new connection, its source address, and its user if users are checked.
type Arrival = (TcpStream, (IpAddr, Option<Result<u32, Stranger>>));

/// The receiving end of the channel through which a thread gets its new connections.
pub(super) struct Inlet {
    arrivals: Receiver<Arrival>,
    /// The number of the thread's connections, including those that are still in the channel.
    load: Arc<AtomicU64>,
    /// The number of connections in `load` that the thread has taken from the channel.
    arrived: u64,
}

/// The acceptor's end of an [`Inlet`].
pub(super) struct Outlet {
    arrivals: SyncSender<Arrival>,
    load: Arc<AtomicU64>,
    waker: Arc<Waker>,
}

/// Creates the channel that carries new connections to the thread with this waker.
pub(super) fn way_to(waker: Arc<Waker>) -> (Outlet, Inlet) {
    let ((sender, arrivals), load) = (sync_channel(CLIENT_CONNECTIONS_MAX), Arc::default());
    let outlet = Outlet {
        arrivals: sender,
        load: Arc::clone(&load),
        waker,
    };
    (
        outlet,
        Inlet {
            arrivals,
            load,
            arrived: 0,
        },
    )
}

impl Inlet {
    pub(super) fn take(&mut self) -> Option<Arrival> {
        let arrival = self.arrivals.try_recv().ok()?;
        self.arrived += 1;
        Some(arrival)
    }

    /// Reports to the acceptor how many of the connections that have arrived are still open.
    pub(super) fn has_open(&mut self, open: u64) {
        if open != self.arrived {
            self.load.fetch_sub(self.arrived - open, Relaxed);
            self.arrived = open;
        }
    }
}

/// The listener of a gateway.
pub(super) struct Acceptor {
    listener: TcpListener,
    /// The check of new connections, if only certain local users may connect without a certificate.
    user_check: Option<UserCheck<IpAddr>>,
    outlets: Vec<Outlet>,
    /// True while the listener may have more connections. The poll is edge-triggered, so `accept` must be called until
    /// it would block.
    has_more: bool,
    /// True if connections cannot be accepted at the moment, and no event will signal when they
    /// can.
    must_retry: bool,
}

impl Acceptor {
    /// Registers the listener with the poll of the thread that has the first outlet.
    pub(super) fn new(
        mut listener: TcpListener,
        registry: &Registry,
        users: Option<LocalUsers>,
        outlets: Vec<Outlet>,
    ) -> io::Result<Self> {
        registry.register(&mut listener, LISTENER, Interest::READABLE)?;
        let start = |users| UserCheck::start(users, Arc::clone(&outlets[0].waker));
        Ok(Self {
            listener,
            user_check: users.map(start).transpose()?,
            outlets,
            has_more: true,
            must_retry: false,
        })
    }

    pub(super) const fn has_more(&self) -> bool {
        self.has_more
    }

    pub(super) const fn must_retry(&self) -> bool {
        self.must_retry
    }

    /// Handles the kernel's report that the listener has a connection.
    pub(super) const fn woken(&mut self) {
        self.has_more = true;
    }

    /// Hands a bounded number of connections to the threads.
    ///
    /// While `is_withheld` is true, as when the node may be a copy of another node, new connections stay in the
    /// listener's backlog.
    pub(super) fn accept(&mut self, is_withheld: bool) {
        while let Some((stream, from, user)) = self.user_check.as_mut().and_then(UserCheck::take) {
            self.hand_over((stream, (from, Some(user))));
        }
        self.has_more |= std::mem::take(&mut self.must_retry);
        if !self.has_more {
            return;
        }
        for _ in 0..ACCEPTS_PER_TURN {
            if is_withheld || (self.user_check.as_ref()).is_some_and(|check| !check.has_room()) {
                (self.has_more, self.must_retry) = (false, true);
                return;
            }
            match self.listener.accept() {
                Ok((stream, from)) => match &mut self.user_check {
                    Some(check) if from.ip().to_canonical().is_loopback() => {
                        check.submit(stream, from.ip());
                    }
                    check => {
                        let user = check.is_some().then_some(Err(Stranger::Unknown));
                        self.hand_over((stream, (from.ip(), user)));
                    }
                },
                // The client closed the connection before it was accepted.
                Err(error)
                    if matches!(
                        error.kind(),
                        ErrorKind::Interrupted | ErrorKind::ConnectionAborted
                    ) => {}
                Err(error) => {
                    self.has_more = false;
                    self.must_retry = error.kind() != ErrorKind::WouldBlock;
                    return;
                }
            }
        }
    }

    /// Passes a connection to the least loaded thread, or closes it if that thread's queue is full.
    fn hand_over(&self, arrival: Arrival) {
        let outlet = (self.outlets.iter()).min_by_key(|outlet| outlet.load.load(Relaxed));
        let outlet = outlet.expect("a gateway has a thread");
        outlet.load.fetch_add(1, Relaxed);
        if outlet.arrivals.try_send(arrival).is_err() {
            outlet.load.fetch_sub(1, Relaxed);
        }
        // Waking fails only if the kernel's event counter is full, and the thread then wakes anyway.
        let _ = outlet.waker.wake();
    }
}

#[test]
fn a_new_connection_goes_to_the_thread_with_the_fewest() {
    let polls = [(); 3].map(|()| mio::Poll::new().unwrap());
    let way = |poll: &mio::Poll| way_to(Arc::new(Waker::new(poll.registry(), Token(0)).unwrap()));
    let (outlets, mut inlets): (Vec<_>, Vec<_>) = polls.iter().map(way).unzip();
    let listener = TcpListener::bind(([127, 0, 0, 1], 0).into()).unwrap();
    let address = listener.local_addr().unwrap();
    let acceptor = Acceptor::new(listener, polls[0].registry(), None, outlets).unwrap();
    let connect = |count, inlets: &mut [Inlet]| {
        for _ in 0..count {
            acceptor.hand_over((TcpStream::connect(address).unwrap(), (address.ip(), None)));
        }
        Vec::from_iter(
            inlets
                .iter_mut()
                .map(|inlet| std::iter::from_fn(|| inlet.take()).count()),
        )
    };
    assert_eq!(connect(7, &mut inlets), [3, 2, 2]);
    inlets[2].has_open(0);
    assert_eq!(connect(4, &mut inlets), [0, 1, 3]);
}
