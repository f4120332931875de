//! Remembers the identity at the other end of each removed connection, until the connection's last
//! frames have been handled.
//!
//! A connection may end before the core's request handler sees its last requests. Those requests must still be
//! attributed to the holder of the certificate. Otherwise they would look like requests without TLS, which may do
//! everything. Likewise, a peer's last frames must be attributed to the right core.

use std::collections::BTreeMap;

use crate::placement::NodeCore;
use crate::tls::name::Holder;
use crate::transport::ConnectionId;

/// The other end of a connection: the holder of its certificate, and its core if it is a peer.
type OtherEnd = (Option<Holder>, Option<NodeCore>);

/// The other ends of the connections that were removed recently.
#[derive(Debug, Default)]
pub(crate) struct Departed {
    /// The connections that were removed since the events were last drained.
    new: BTreeMap<ConnectionId, OtherEnd>,
    /// The connections whose final events were handed out by the latest drain.
    drained: BTreeMap<ConnectionId, OtherEnd>,
}

impl Departed {
    pub(crate) fn add(&mut self, id: ConnectionId, holder: Option<Holder>, core: Option<NodeCore>) {
        if holder.is_some() || core.is_some() {
            self.new.insert(id, (holder, core));
        }
    }

    /// Records that the events were drained, and forgets the connections of the previous drain.
    pub(crate) fn drained(&mut self) {
        self.drained = std::mem::take(&mut self.new);
    }

    pub(crate) fn holder(&self, id: ConnectionId) -> Option<Holder> {
        self.other_end(id)?.0
    }

    pub(crate) fn peer_core(&self, id: ConnectionId) -> Option<NodeCore> {
        self.other_end(id)?.1
    }

    fn other_end(&self, id: ConnectionId) -> Option<&OtherEnd> {
        self.new.get(&id).or_else(|| self.drained.get(&id))
    }
}

#[test]
fn the_other_end_is_known_until_its_last_events_were_handled() {
    let (mut departed, id) = (Departed::default(), ConnectionId(7));
    let (holder, core) = (Some(Holder::Node(2)), Some(NodeCore { core: 1, cores: 3 }));
    departed.add(id, holder, core);
    for expected in [(holder, core), (holder, core), (None, None)] {
        assert_eq!((departed.holder(id), departed.peer_core(id)), expected);
        departed.drained();
    }
}
