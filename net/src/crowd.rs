//! Shares the limited client connections fairly among client identities.
//!
//! A client identity is the holder of a certificate, or the IP address of a connection without TLS. At
//! the connection limit, the identity with the most connections loses one to a new client. That happens
//! only if it has at least two more than the new client's identity, so reconnecting clients cannot keep
//! evicting each other.

use std::collections::BTreeMap;
use std::net::IpAddr;

use crate::tls::name::Holder;

/// The identity by which a client's connections are counted.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Origin {
    /// The identity in the client's certificate.
    Holder(Holder),
    /// The IP address of a connection without TLS, or `None` if the transport has no addresses.
    Address(Option<IpAddr>),
}

/// The number of connections of each client identity.
#[derive(Debug, Default)]
pub(crate) struct Crowd {
    counts: BTreeMap<Origin, usize>,
}

impl Crowd {
    pub(crate) fn came(&mut self, origin: Origin) {
        *self.counts.entry(origin).or_default() += 1;
    }

    pub(crate) fn left(&mut self, origin: Origin) {
        if let Some(count) = self.counts.get_mut(&origin) {
            *count -= 1;
            if *count == 0 {
                self.counts.remove(&origin);
            }
        }
    }

    /// Returns the number of connections from `origin`.
    pub(crate) fn count(&self, origin: Origin) -> usize {
        self.counts.get(&origin).copied().unwrap_or_default()
    }

    /// Returns the identity that must give up a connection for a new client from `newcomer`, or `None`
    /// if the new client must be refused.
    pub(crate) fn gives_way(&self, newcomer: Origin) -> Option<Origin> {
        let own = self.count(newcomer);
        let (origin, most) = self.counts.iter().max_by_key(|(_, count)| **count)?;
        (*most > own + 1).then_some(*origin)
    }
}

#[test]
fn who_has_the_most_places_gives_way_to_whoever_has_fewer() {
    let from = |last| Origin::Address(Some(IpAddr::from([10, 0, 0, last])));
    let mut crowd = Crowd::default();
    assert_eq!(crowd.gives_way(from(1)), None);
    (0..3).for_each(|_| crowd.came(from(1)));
    assert_eq!(crowd.gives_way(from(1)), None);
    assert_eq!(crowd.gives_way(from(2)), Some(from(1)));
    crowd.left(from(1));
    crowd.came(from(2));
    assert_eq!(
        crowd.gives_way(from(2)),
        None,
        "one each would only change places"
    );
    assert_eq!(crowd.gives_way(from(3)), Some(from(1)));
}
