//! Resolves the host name of a peering port or a gateway in the background, so that payments never
//! wait for a name server.
//!
//! Each new connection triggers another lookup, because the port may have moved. The known
//! addresses are used until the result arrives.

use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, TryRecvError, channel};
use std::{io, thread};

use raft::ids::Time;
use transaction::regions::peering::Peering;

use crate::network::addresses::place::Place;

/// Least time between two lookups of one name.
const PAUSE_NS: u64 = 2_000_000_000;

/// The host and port of an entry of the map.
pub(crate) fn place(peering: &Peering) -> Place {
    peering.to_string().parse().expect("the map was checked")
}

/// The resolved addresses of one port, as one gateway or client knows them.
#[derive(Debug)]
pub(crate) struct HostName {
    place: Place,
    found: Vec<SocketAddr>,
    dials: usize,
    lookup: Option<Receiver<io::Result<Vec<SocketAddr>>>>,
    next_lookup: Time,
    has_failed: bool,
    /// True if failed lookups are not logged, because the caller reports them.
    is_quiet: bool,
}

impl HostName {
    pub(crate) fn new(place: Place) -> Self {
        Self {
            place,
            found: Vec::new(),
            dials: 0,
            lookup: None,
            next_lookup: Time(0),
            has_failed: false,
            is_quiet: false,
        }
    }

    /// Creates the name of a client's gateway, and waits for its first lookup.
    pub(crate) fn resolved(place: Place) -> Self {
        Self {
            found: place.resolve().unwrap_or_default(),
            is_quiet: true,
            ..Self::new(place)
        }
    }

    pub(crate) const fn place(&self) -> &Place {
        &self.place
    }

    /// The address for a new connection; several are used in turn. `None` until the name is known.
    pub(crate) fn address(&mut self, now: Time) -> Option<SocketAddr> {
        if let Some(address) = self.place.fixed() {
            return Some(address);
        }
        match self.lookup.as_ref().map(Receiver::try_recv) {
            Some(Ok(outcome)) => self.looked_up(outcome),
            Some(Err(TryRecvError::Disconnected)) => self.lookup = None,
            None if now >= self.next_lookup => self.look_up(now),
            None | Some(Err(TryRecvError::Empty)) => {}
        }
        let address = self.found[self.dials.checked_rem(self.found.len())?];
        self.dials += 1;
        Some(address)
    }

    fn look_up(&mut self, now: Time) {
        let (place, (sender, outcome)) = (self.place.clone(), channel());
        let thread = thread::Builder::new().name("names".to_owned());
        let started = thread.spawn(move || sender.send(place.resolve()));
        self.lookup = started.ok().map(|_| outcome);
        self.next_lookup = now.plus(PAUSE_NS);
    }

    fn looked_up(&mut self, outcome: io::Result<Vec<SocketAddr>>) {
        self.lookup = None;
        let had_failed = std::mem::replace(&mut self.has_failed, outcome.is_err());
        match outcome {
            Ok(found) => self.found = found,
            Err(_) if had_failed || self.is_quiet => {}
            Err(error) => log::warn!("a region is not found: {error}; check `peering` in the map"),
        }
    }
}

#[test]
fn addresses_are_used_in_turn_and_outlive_their_name_server() {
    let at = |last| SocketAddr::from(([127, 0, 0, last], 4900));
    let mut name = HostName::new("localhost:4900".parse().expect("a name"));
    name.next_lookup = Time(u64::MAX);
    assert_eq!(name.address(Time(0)), None);
    name.looked_up(Ok(vec![at(1), at(2)]));
    assert_eq!(name.address(Time(0)), Some(at(1)));
    name.looked_up(Err(io::ErrorKind::TimedOut.into()));
    assert_eq!(name.address(Time(0)), Some(at(2)));
    name.looked_up(Ok(vec![at(3)]));
    assert_eq!(name.address(Time(0)), Some(at(3)));
}
