//! Admits a connection without credentials only if it comes from a process of an allowed user of
//! this machine. All ports of a node, and `quorate proxy`, share this rule.
//!
//! - A separate thread asks the kernel who owns the waiting connections, in one batch. Open connections are served
//!   meanwhile.
//! - If the owner of the other end cannot be established, the connection is refused.

mod owners;

use std::collections::VecDeque;
use std::future::poll_fn;
use std::io::{self, ErrorKind};
use std::net::IpAddr;
use std::os::fd::AsFd;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError};
use std::task::{self, Poll};
use std::thread;

use mio::Waker;
use mio::net::TcpStream;
use net::refusal::Refusal;
use net::transport::tcp::{Admission, Verdict};
use socket2::SockRef;

use self::owners::{Ends, Owner, Owners};

const TABLE: &str = "/proc/net/tcp";
/// The maximum number of connections that wait in one [`UserCheck`].
const WAITING_MAX: usize = 64;

/// The headers by which proxies mark the HTTP requests that they forward. For such a request, the connection's user and
/// certificate identify the proxy and not the original sender.
pub const PROXY_HEADERS: [&str; 6] = [
    "forwarded",
    "via",
    "x-forwarded-for",
    "x-forwarded-host",
    "x-forwarded-proto",
    "x-real-ip",
];

/// The users of this machine whose processes may connect without credentials.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalUsers(Vec<u32>);

impl LocalUsers {
    /// Allows the users with these ids. Root and the user of this process are always allowed,
    /// because they can read the process's files and keys anyway.
    #[must_use]
    pub fn new(others: &[u32]) -> Self {
        let own = rustix::process::geteuid().as_raw();
        Self([&[own, 0], others].concat())
    }
}

/// The reason why a connection is not accepted as coming from an allowed user.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Stranger {
    /// The connection belongs to the user with this id, who is not allowed.
    #[error("it belongs to user {0}, who is not allowed")]
    OtherUser(u32),
    /// The other end was closed before its owner was established.
    #[error("it was closed before its user was known")]
    Closed,
    /// No socket of this machine is the other end.
    #[error("it does not come from a process of this machine")]
    Unknown,
    /// The kernel's tables cannot be read.
    #[error("its user is unknown, because {TABLE} cannot be read: {0}")]
    Unreadable(ErrorKind),
}

/// A request to look up the user at the other end of a connection, with the receiver of the answer.
type Question = (Option<Ends>, Box<dyn FnOnce(Owner) + Send>);

/// The handle to a thread that checks accepted connections. The thread ends with the last clone.
#[derive(Clone, Debug)]
pub struct UserChecker(Sender<Question>);

impl UserChecker {
    /// Starts the thread, which inherits the caller's CPU affinity.
    ///
    /// # Errors
    /// Fails if the kernel's tables cannot be opened, or if the system cannot start a thread.
    pub fn start(users: LocalUsers) -> io::Result<Self> {
        let owners = Owners::open().map_err(|error| {
            let cause = format!("local users cannot be told apart without {TABLE}: {error}");
            io::Error::new(error.kind(), cause)
        })?;
        let (questions, asked) = channel::<Question>();
        let allowed = move |user| match users.0.contains(&user) {
            true => Ok(user),
            false => Err(Stranger::OtherUser(user)),
        };
        let run = move || {
            while let Ok(first) = asked.recv() {
                let all = [first].into_iter().chain(asked.try_iter());
                let (connections, answers): (Vec<_>, Vec<_>) = all.unzip();
                for (answer, owner) in answers.into_iter().zip(owners.of(&connections)) {
                    answer(owner.and_then(&allowed));
                }
            }
        };
        let thread = thread::Builder::new().name("quorate-users".to_owned());
        thread.spawn(run)?;
        Ok(Self(questions))
    }

    /// Returns the id of the user at the other end of an accepted connection, if that user is allowed.
    ///
    /// # Errors
    /// Returns the reason to refuse the connection.
    pub async fn user_of(&self, socket: &(impl AsFd + Sync)) -> Result<u32, Stranger> {
        let state = Arc::new(Mutex::new((None, task::Waker::noop().clone())));
        let shared = Arc::clone(&state);
        self.ask(socket, move |owner| {
            let mut state = shared.lock().unwrap_or_else(PoisonError::into_inner);
            state.0 = Some(owner);
            state.1.wake_by_ref();
        });
        let answer = poll_fn(|context| {
            let mut state = state.lock().unwrap_or_else(PoisonError::into_inner);
            state.1.clone_from(context.waker());
            state.0.map_or(Poll::Pending, Poll::Ready)
        });
        unless_reset(socket, answer.await)
    }

    /// Returns a queue for an event loop, which `waker` wakes when a connection has been checked.
    #[must_use]
    pub fn queue<T>(&self, waker: Arc<Waker>) -> UserCheck<T> {
        let (answers, answered) = channel();
        UserCheck {
            checker: self.clone(),
            waker,
            waiting: VecDeque::new(),
            answers,
            answered,
        }
    }

    fn ask(&self, socket: &impl AsFd, answer: impl FnOnce(Owner) + Send + 'static) {
        let asked = self.0.send((ends_of(socket), Box::new(answer)));
        asked.expect("the thread runs while it has a handle");
    }
}

/// Returns the addresses of an accepted connection, or `None` if it was reset.
fn ends_of(socket: &impl AsFd) -> Option<Ends> {
    let socket = SockRef::from(socket);
    Some(Ends {
        from: socket.peer_addr().ok()?.as_socket()?,
        to: socket.local_addr().ok()?.as_socket()?,
    })
}

/// Once a connection has been reset, another user's socket may reuse its addresses, so the owner that was
/// found cannot be trusted.
fn unless_reset(socket: &impl AsFd, owner: Owner) -> Owner {
    ends_of(socket).map_or(Err(Stranger::Closed), |_| owner)
}

/// A connection, the caller's tag for it, and either the id of its user or the reason to refuse it.
pub type Checked<T> = (TcpStream, T, Result<u32, Stranger>);

/// The connections of one event loop that wait for their check.
#[derive(Debug)]
pub struct UserCheck<T> {
    checker: UserChecker,
    waker: Arc<Waker>,
    waiting: VecDeque<(TcpStream, T)>,
    answers: Sender<Owner>,
    /// The answers, in the same order as `waiting`.
    answered: Receiver<Owner>,
}

impl<T> UserCheck<T> {
    /// Starts a thread that serves only this queue.
    ///
    /// # Errors
    /// Fails like [`UserChecker::start`].
    pub fn start(users: LocalUsers, waker: Arc<Waker>) -> io::Result<Self> {
        Ok(UserChecker::start(users)?.queue(waker))
    }

    /// Returns whether another connection may be submitted. If not, the caller should leave new
    /// connections in the listener's backlog until it is woken.
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.waiting.len() < WAITING_MAX
    }

    /// Begins the check of a connection. If the queue is full, the connection is closed.
    pub fn submit(&mut self, stream: TcpStream, tag: T) {
        if !self.has_room() {
            return;
        }
        let (answers, waker) = (self.answers.clone(), Arc::clone(&self.waker));
        self.checker.ask(&stream, move |owner| {
            // The send fails if the queue is gone. Waking fails only if the kernel's counter is full,
            // and then the poll ends anyway.
            let _ = (answers.send(owner), waker.wake());
        });
        self.waiting.push_back((stream, tag));
    }

    /// Returns the next connection whose check has ended.
    pub fn take(&mut self) -> Option<Checked<T>> {
        self.waiting.front()?;
        let owner = self.answered.try_recv().ok()?;
        let (stream, tag) = self.waiting.pop_front()?;
        let owner = unless_reset(&stream, owner);
        Some((stream, tag, owner))
    }
}

impl Admission for UserCheck<IpAddr> {
    fn has_room(&self) -> bool {
        Self::has_room(self)
    }

    fn submit(&mut self, stream: TcpStream, from: IpAddr) {
        Self::submit(self, stream, from);
    }

    fn take(&mut self) -> Option<Verdict> {
        loop {
            let (stream, from, owner) = Self::take(self)?;
            let refusal = match owner {
                Ok(_) => None,
                // Drop a closed connection silently. No client is left to get a refusal, and health
                // checks close theirs at once.
                Err(Stranger::Closed) => continue,
                Err(Stranger::OtherUser(user)) => Some(Refusal::OtherUser(user)),
                Err(_) => Some(Refusal::OtherUser(Refusal::UNKNOWN_USER)),
            };
            return Some((stream, from, refusal));
        }
    }
}
