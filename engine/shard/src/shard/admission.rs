//! Keeps a node that was started from a copy of a data folder, for example as a test, out of the
//! running cluster.
//!
//! - Peers refuse a second process with the id of a node that is still sending to them.
//! - A possible copy that does not listen at its address in the layout dials that address. If the
//!   original answers there, the copy stays out until it exits.
//! - A possible copy is *withheld* until it has seen a leader. It forwards no requests and reveals
//!   no addresses of other nodes, because its clients would otherwise reach the real ledger through
//!   it.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use net::connection::End;
use net::ended::Ended;
use net::transport::{OwnAddress, PeerChange, Transport};
use raft::ids::{NodeId, Time};
use raft::state_machine::StateMachine;
use wal::Device;
use wal::marks::Trust;

use crate::metrics::incident::Incident;
use crate::mutants::{Mutant, is_planted};
use crate::shard::Shard;

/// The time for which a refused connection is reported as a trouble, in nanoseconds. A refused
/// process retries about once a second.
const REFUSAL_NS: u64 = 5_000_000_000;

/// The connection attempts of a process that were refused because its node id is already in use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Refusals {
    pub(crate) first_at: Time,
    last_at: Time,
    /// The IP address from which the latest attempt came, if it was an incoming connection.
    pub(crate) from: Option<IpAddr>,
}

/// One shard's state for detecting duplicate and copied nodes.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    /// True while this node may be a copy, and must not direct clients to the other nodes.
    pub(crate) is_withheld: bool,
    /// The duplicate processes that this core has refused, by node id.
    pub(crate) refused: BTreeMap<NodeId, Refusals>,
    /// The connection attempts of this process that other nodes have refused as those of a
    /// duplicate.
    pub(crate) was_refused: Option<Refusals>,
}

impl Admission {
    /// Records a connection that either side refused because of a duplicate node id.
    pub(crate) fn connection_ended(&mut self, ended: &Ended, now: Time) {
        let (End::Refused(refusal) | End::Told(refusal)) = ended.why else {
            return;
        };
        let Some(node) = refusal.duplicate_node().map(NodeId) else {
            return;
        };
        let latest = Refusals {
            first_at: now,
            last_at: now,
            from: ended.from,
        };
        let known = match ended.why {
            End::Refused(_) => self.refused.entry(node).or_insert(latest),
            _ => self.was_refused.get_or_insert(latest),
        };
        (known.last_at, known.from) = (now, ended.from);
    }
}

impl<D: Device, T: Transport, M: StateMachine> Shard<D, T, M> {
    /// Informs a core that it does not listen at `address`, which is its address in the layout.
    /// Call it before the first turn.
    ///
    /// If the data folder is a copy and `is_fixed` is true, the core dials no peer until it has
    /// verified that the address leads back to itself. An address that was resolved from a host
    /// name may be out of date, so it does not count as fixed.
    pub fn listens_apart_from(&mut self, address: SocketAddr, is_fixed: bool) {
        // A cloned disk or machine cannot be distinguished from one that lost power, so both count
        // as possible copies.
        let trust = self.peer_positions.trust();
        let may_be_copy = matches!(trust, Trust::Copied | Trust::Likely) && self.has_peers();
        if may_be_copy && !is_planted(Mutant::CopyJoinsUnchecked) {
            let is_required = is_fixed && trust == Trust::Copied;
            self.io.transport.change_peers(PeerChange::CheckOwnAddress {
                address,
                is_required,
            });
            self.withhold(true);
        }
    }

    /// Returns whether the node may be a copy that does not belong to the cluster. It must then not
    /// forward client requests.
    #[must_use]
    pub const fn is_withheld(&self) -> bool {
        self.admission.is_withheld
    }

    /// Starts refusing duplicates of connected peers, and withholds this node if its data folder is
    /// a copy.
    pub(crate) fn begin_admission(&mut self) {
        self.keep_incumbents();
        self.withhold(self.peer_positions.trust() == Trust::Copied && self.has_peers());
    }

    /// Makes the transport refuse a second process with a peer's id for as long as the connected
    /// one counts as alive.
    pub(super) fn keep_incumbents(&mut self) {
        let change = PeerChange::KeepIncumbents(self.setup.election_timeout);
        self.io.transport.change_peers(change);
    }

    /// Stops withholding the node once it knows a leader, and forgets old refusals.
    pub(super) fn check_admission(&mut self, now: Time) {
        let is_recent = |refusals: &Refusals| now.since(refusals.last_at) < REFUSAL_NS;
        let admission = &mut self.admission;
        admission.refused.retain(|_, refusals| is_recent(refusals));
        admission.was_refused = admission.was_refused.filter(is_recent);
        let mut replicas = self.groups.replicas.iter();
        if self.io.transport.own_address() == OwnAddress::Taken {
            self.withhold(true);
        } else if self.is_withheld() && replicas.any(|one| one.raft.leader().is_some()) {
            self.withhold(false);
        }
    }

    fn has_peers(&self) -> bool {
        self.cluster.peers.iter().next().is_some()
    }

    fn withhold(&mut self, is_withheld: bool) {
        // A core without groups never sees a leader, so it leaves the decision to the other cores.
        if is_withheld != self.is_withheld() && !self.groups.replicas.is_empty() {
            self.admission.is_withheld = is_withheld;
            self.metrics.report(match is_withheld {
                true => Incident::Withheld,
                false => Incident::Admitted,
            });
        }
    }
}
