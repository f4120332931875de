//! Looks up host names for subscribers that must not wait for a name server.
//!
//! Each subscription has a thread, so a slow answer about one name delays no other. Nobody joins these
//! threads, because a lookup cannot be interrupted.

use std::net::SocketAddr;
use std::sync::mpsc::{RecvTimeoutError, SyncSender, sync_channel};
use std::time::Duration;
use std::{io, thread};

use crate::network::addresses::place::Place;

/// The usual pause between two lookups of one name.
pub(super) const PAUSE: Duration = Duration::from_secs(2);

/// The result of one lookup, which has at least one address unless it is an error.
pub(crate) type LookupResult = io::Result<Vec<SocketAddr>>;

/// A subscription to the addresses of one name. Dropping the subscription ends the lookups.
#[derive(Debug)]
pub(crate) struct Subscription(SyncSender<()>);

/// Looks up `endpoint`, and calls `subscriber` with the answer on the subscription's thread. The subscriber
/// returns the pause before the next lookup, or `None` to end the subscription.
///
/// # Errors
/// Fails if the system cannot start a thread.
pub(crate) fn subscribe(
    endpoint: Place,
    mut subscriber: impl FnMut(LookupResult) -> Option<Duration> + Send + 'static,
) -> io::Result<Subscription> {
    let (sender, refreshes) = sync_channel(1);
    let run = move || {
        while let Some(pause) = subscriber(endpoint.resolve())
            && refreshes.recv_timeout(pause) != Err(RecvTimeoutError::Disconnected)
        {}
    };
    thread::Builder::new().name("names".to_owned()).spawn(run)?;
    Ok(Subscription(sender))
}

impl Subscription {
    /// Ends the pause before the next lookup. A burst of calls causes only one lookup.
    pub(super) fn refresh(&self) {
        let _ = self.0.try_send(());
    }
}
