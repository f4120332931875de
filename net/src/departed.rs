//! Remembers the certificates of removed connections until their last frames have been handled.
//!
//! A connection may end before the shard sees its last requests. Those requests must still count as
//! the certificate holder's, and not as requests of a connection without TLS, on which everything
//! is allowed.

use std::collections::BTreeMap;

use crate::tls::name::Holder;
use crate::transport::ConnectionId;

/// The certificate holders of the connections that were removed recently.
#[derive(Debug, Default)]
pub(crate) struct Departed {
    /// The connections that were removed since the events were last drained.
    new: BTreeMap<ConnectionId, Holder>,
    /// The connections whose final events were handed out by the latest drain.
    drained: BTreeMap<ConnectionId, Holder>,
}

impl Departed {
    pub(crate) fn add(&mut self, id: ConnectionId, holder: Option<Holder>) {
        self.new.extend(holder.map(|holder| (id, holder)));
    }

    /// Records that the events were drained, and forgets the connections of the previous drain.
    pub(crate) fn drained(&mut self) {
        self.drained = std::mem::take(&mut self.new);
    }

    pub(crate) fn holder(&self, id: ConnectionId) -> Option<Holder> {
        self.new.get(&id).or_else(|| self.drained.get(&id)).copied()
    }
}

#[test]
fn a_holder_is_known_until_its_last_events_were_handled() {
    let (mut departed, id) = (Departed::default(), ConnectionId(7));
    departed.add(id, Some(Holder::Node(2)));
    assert_eq!(departed.holder(id), Some(Holder::Node(2)));
    departed.drained();
    assert_eq!(departed.holder(id), Some(Holder::Node(2)));
    departed.drained();
    assert_eq!(departed.holder(id), None);
}
