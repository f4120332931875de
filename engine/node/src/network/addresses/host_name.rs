//! The known addresses of a host name, in the order in which they are dialled.
//!
//! The caller never waits for the name server. The last known addresses stay in use until a lookup
//! succeeds, and the first address stays first for as long as the name resolves to it.

use std::io;
use std::net::SocketAddr;
use std::sync::mpsc::{Receiver, TryRecvError, sync_channel};
use std::time::Duration;

use machine::ids::Time;

use crate::network::addresses::name_resolver::{self, LookupResult, PAUSE, Subscription};
use crate::network::addresses::place::Place;

/// The cached addresses of one host and port. An IP address is never looked up.
#[derive(Debug)]
pub struct HostName {
    endpoint: Place,
    addresses: Vec<SocketAddr>,
    lookups: Option<(Subscription, Receiver<LookupResult>)>,
    /// The time from which a new connection triggers a lookup.
    next_lookup: Time,
    /// True if the last lookup has failed.
    has_failed: bool,
}

impl HostName {
    /// Creates a name that has not been looked up yet.
    pub fn new(endpoint: Place) -> Self {
        Self {
            addresses: endpoint.fixed().into_iter().collect(),
            endpoint,
            lookups: None,
            next_lookup: Time(0),
            has_failed: false,
        }
    }

    /// Creates a name, and waits for its first lookup.
    pub fn resolved(endpoint: Place) -> Self {
        Self {
            addresses: endpoint.resolve().unwrap_or_default(),
            ..Self::new(endpoint)
        }
    }

    /// Creates a name that is looked up every few seconds. `wake` is called after each lookup, and
    /// the caller must then call [`Self::update`].
    ///
    /// # Errors
    /// Fails if the system cannot start a thread.
    pub fn followed(endpoint: Place, wake: impl Fn() + Send + 'static) -> io::Result<Self> {
        let mut name = Self::new(endpoint);
        name.subscribe(Some(PAUSE), wake)?;
        Ok(name)
    }

    /// Returns the host and the port.
    #[must_use]
    pub const fn place(&self) -> &Place {
        &self.endpoint
    }

    /// Returns the address to dial, if one is known.
    #[must_use]
    pub fn address(&self) -> Option<SocketAddr> {
        self.addresses.first().copied()
    }

    /// Returns whether this is one of the known addresses.
    #[must_use]
    pub fn has(&self, address: SocketAddr) -> bool {
        self.addresses.contains(&address)
    }

    /// Returns true until the first lookup has ended.
    #[must_use]
    pub const fn is_awaited(&self) -> bool {
        self.addresses.is_empty() && !self.has_failed
    }

    /// Moves on to the next address, if `address` is the one that would be dialled.
    pub fn skip(&mut self, address: SocketAddr) {
        if self.address() == Some(address) {
            self.addresses.rotate_left(1);
        }
    }

    /// Applies the next completed lookup and returns its outcome, or `None` if there is none.
    pub fn update(&mut self) -> Option<io::Result<()>> {
        let answer = self.lookups.as_ref()?.1.try_recv();
        if matches!(answer, Err(TryRecvError::Disconnected)) {
            self.lookups = None;
        }
        Some(self.take_answer(answer.ok()?))
    }

    /// Returns the next address in round-robin order for a new connection, and looks the name up again,
    /// because the host may have moved. `warn` gets only the first error of a series of failed lookups.
    pub fn next_address(&mut self, now: Time, warn: impl FnOnce(io::Error)) -> Option<SocketAddr> {
        let had_failed = self.has_failed;
        if let Some(Err(error)) = self.update().filter(|_| !had_failed) {
            warn(error);
        }
        if self.lookups.is_none() && now >= self.next_lookup {
            self.next_lookup = now.plus(PAUSE.as_nanos() as u64);
            // A later connection tries again to start the thread.
            let _ = self.subscribe(None, || {});
        }
        self.address().inspect(|address| self.skip(*address))
    }

    pub(super) fn take_answer(&mut self, answer: LookupResult) -> io::Result<()> {
        self.has_failed = answer.is_err();
        let mut found = answer?;
        let in_use = found.iter().position(|one| Some(*one) == self.address());
        found.rotate_left(in_use.unwrap_or(0));
        self.addresses = found;
        Ok(())
    }

    /// Begins to look up the name: once if there is no pause, and otherwise repeatedly with that pause.
    fn subscribe(
        &mut self,
        pause: Option<Duration>,
        wake: impl Fn() + Send + 'static,
    ) -> io::Result<()> {
        if self.endpoint.fixed().is_none() {
            let (sender, answers) = sync_channel(1);
            let subscription = name_resolver::subscribe(self.endpoint.clone(), move |answer| {
                sender.send(answer).ok()?;
                wake();
                pause
            })?;
            self.lookups = Some((subscription, answers));
        }
        Ok(())
    }
}

#[test]
fn addresses_are_used_in_turn_and_outlive_their_name_server() {
    let at = |last| SocketAddr::from(([127, 0, 0, last], 4900));
    let mut name = HostName::new("localhost:4900".parse().expect("a name"));
    name.next_lookup = Time(u64::MAX);
    assert_eq!(name.next_address(Time(0), drop), None);
    let mut next_after = |answer: LookupResult| {
        _ = name.take_answer(answer);
        name.next_address(Time(0), drop)
    };
    assert_eq!(next_after(Ok(vec![at(1), at(2)])), Some(at(1)));
    assert_eq!(next_after(Err(io::ErrorKind::TimedOut.into())), Some(at(2)));
    for last in [3, 4, 5, 3] {
        assert_eq!(next_after(Ok(vec![at(3), at(4), at(5)])), Some(at(last)));
    }
}
