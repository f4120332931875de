//! Shares the limited client connections fairly among client identities.
//!
//! A client identity is the holder of a certificate, or the IP address of a connection without TLS. At the connection
//! limit, a new client evicts a connection of the identity that has the most connections. That happens only if that
//! identity has at least two more connections than the new client's identity, so reconnecting clients cannot keep
//! evicting each other.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::tls::name::Holder;

/// The identity by which a client's connections are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum ClientIdentity {
    /// The identity in the client's certificate.
    Holder(Holder),
    /// The IP address of a connection without TLS, or `None` if the transport has no addresses.
    Address(Option<IpAddr>),
}

/// The number of connections of each client identity.
#[derive(Debug, Default)]
pub(crate) struct ConnectionCounts {
    counts: BTreeMap<ClientIdentity, usize>,
}

impl ConnectionCounts {
    pub(crate) fn add(&mut self, identity: ClientIdentity) {
        *self.counts.entry(identity).or_default() += 1;
    }

    pub(crate) fn remove(&mut self, identity: ClientIdentity) {
        if let Some(count) = self.counts.get_mut(&identity) {
            *count -= 1;
            if *count == 0 {
                self.counts.remove(&identity);
            }
        }
    }

    pub(crate) fn count(&self, identity: ClientIdentity) -> usize {
        self.counts.get(&identity).copied().unwrap_or_default()
    }

    /// Returns the identity that must give up a connection for a new client from `newcomer`, or `None`
    /// if the new client must be refused.
    pub(crate) fn identity_to_evict(&self, newcomer: ClientIdentity) -> Option<ClientIdentity> {
        let own = self.count(newcomer);
        let (identity, most) = self.counts.iter().max_by_key(|(_, count)| **count)?;
        (*most > own + 1).then_some(*identity)
    }
}

#[test]
fn who_has_the_most_places_gives_way_to_whoever_has_fewer() {
    let from = |last| ClientIdentity::Address(Some(IpAddr::from([10, 0, 0, last])));
    let mut crowd = ConnectionCounts::default();
    assert_eq!(crowd.identity_to_evict(from(1)), None);
    (0..3).for_each(|_| crowd.add(from(1)));
    assert_eq!(crowd.identity_to_evict(from(1)), None);
    assert_eq!(crowd.identity_to_evict(from(2)), Some(from(1)));
    crowd.remove(from(1));
    crowd.add(from(2));
    assert_eq!(
        crowd.identity_to_evict(from(2)),
        None,
        "one each would only change places"
    );
    assert_eq!(crowd.identity_to_evict(from(3)), Some(from(1)));
}
