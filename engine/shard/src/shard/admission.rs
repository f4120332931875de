//! Keeps a copy of a node's folder that is started for a trial out of the running cluster.
//!
//! - Peers refuse a second process with the number of a node that they still hear.
//! - A possible copy that does not listen at its address in the layout dials that address. If the
//!   original answers there, the copy stays out until it ends.
//! - A possible copy passes on no requests and names no addresses of other nodes until it has seen
//!   a leader, because its clients would otherwise reach the real ledger through it.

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

/// A refusal is reported for this long. A refused process tries again about once a second.
const REFUSAL_NS: u64 = 5_000_000_000;

/// The attempts of a process that were refused because its node number is in use.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Refusals {
    pub(crate) first_at: Time,
    last_at: Time,
    /// The other end of the latest attempt, if it came from there.
    pub(crate) from: Option<IpAddr>,
}

/// One per shard.
#[derive(Debug, Default)]
pub(crate) struct Admission {
    /// The node must not lead clients to the other nodes.
    pub(crate) is_withheld: bool,
    /// The second processes that this core has refused, by node.
    pub(crate) refused: BTreeMap<NodeId, Refusals>,
    /// The attempts of this process that others have refused.
    pub(crate) was_refused: Option<Refusals>,
}

impl Admission {
    /// Records a refusal of a second process, by this end or of this end.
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
    /// Tells a core that does not listen at its address in the layout which address that is. Call
    /// it before the first turn.
    ///
    /// If the folder is a copy and the address `is_fixed`, the core dials no peer until the address
    /// has led back to it. An address that was found by name may be out of date, so it is not fixed.
    pub fn listens_apart_from(&mut self, address: SocketAddr, is_fixed: bool) {
        // A cloned disk or machine looks like one that has lost its power.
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
    /// pass on the requests of clients.
    #[must_use]
    pub const fn is_withheld(&self) -> bool {
        self.admission.is_withheld
    }

    /// Begins to protect the places of connected peers, and withholds a copy.
    pub(crate) fn begin_admission(&mut self) {
        self.keep_incumbents();
        self.withhold(self.peer_positions.trust() == Trust::Copied && self.has_peers());
    }

    /// Lets a connected peer keep its place for as long as it counts as alive.
    pub(super) fn keep_incumbents(&mut self) {
        let change = PeerChange::KeepIncumbents(self.setup.election_timeout);
        self.io.transport.change_peers(change);
    }

    /// Admits the node once it knows a leader, and forgets old refusals.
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
        // A core without groups never sees a leader, so it leaves the decision to the others.
        if is_withheld != self.is_withheld() && !self.groups.replicas.is_empty() {
            self.admission.is_withheld = is_withheld;
            self.metrics.report(match is_withheld {
                true => Incident::Withheld,
                false => Incident::Admitted,
            });
        }
    }
}
