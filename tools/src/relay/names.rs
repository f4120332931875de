//! Follows the addresses of a node's host name, without ever waiting for the name server.
//!
//! Each name has a thread of its own that looks it up every few seconds, so a slow answer about one
//! node delays no other. While lookups fail, the last known addresses stay in use.

use std::io;
use std::net::SocketAddr;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, sync_channel};
use std::thread;
use std::time::Duration;

use engine::addresses::place::Place;
use mio::Waker;

/// The pause between two lookups of a name.
const EVERY: Duration = Duration::from_secs(2);

/// The known addresses of one node.
#[derive(Debug)]
pub(super) struct Name {
    /// The addresses in the order in which they are tried.
    addresses: Vec<SocketAddr>,
    /// The answers of the lookup thread, or `None` if the node is given by its address.
    answers: Option<Receiver<io::Result<Vec<SocketAddr>>>>,
    is_awaited: bool,
}

impl Name {
    /// Starts to look the place up if it has a name. `waker` is called after each answer.
    pub(super) fn follow(place: &Place, waker: &Arc<Waker>) -> io::Result<Self> {
        let mut name = Self {
            addresses: place.fixed().into_iter().collect(),
            answers: None,
            is_awaited: place.fixed().is_none(),
        };
        if name.is_awaited {
            let ((found, answers), place, waker) = (sync_channel(1), place.clone(), waker.clone());
            let run = move || {
                while found.send(place.resolve()).is_ok() {
                    // Waking fails only if the kernel's counter is full, and then the poll ends
                    // anyway.
                    let _ = waker.wake();
                    thread::park_timeout(EVERY);
                }
            };
            thread::Builder::new().name("names".to_owned()).spawn(run)?;
            name.answers = Some(answers);
        }
        Ok(name)
    }

    /// Takes the outcome of the next lookup, or returns `None` if no further one has ended.
    pub(super) fn update(&mut self) -> Option<io::Result<()>> {
        let answer = self.answers.as_ref()?.try_recv().ok()?;
        self.is_awaited = false;
        Some(answer.map(|mut found| {
            // The address in use stays first for as long as the name has it.
            found.sort_by_key(|address| Some(*address) != self.address());
            self.addresses = found;
        }))
    }

    /// Returns true until the first lookup has ended.
    pub(super) const fn is_awaited(&self) -> bool {
        self.is_awaited
    }

    /// Returns the address to dial, if one is known.
    pub(super) fn address(&self) -> Option<SocketAddr> {
        self.addresses.first().copied()
    }

    pub(super) fn has(&self, address: SocketAddr) -> bool {
        self.addresses.contains(&address)
    }

    /// Records that the node was not reached at `address`, so that its next address is tried.
    pub(super) fn failed(&mut self, address: SocketAddr) {
        if self.address() == Some(address) {
            self.addresses.rotate_left(1);
        }
    }
}
