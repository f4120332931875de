//! Prevents a node from joining the running cluster if it was started from a copy of a data folder, for example as a
//! test.
//!
//! - Peers refuse a second process with the id of a node that is still sending to them.
//! - If a node may be a copy and does not listen at the address that the layout gives it, the node dials that address.
//!   If the original answers there, the copy stays out until it exits.
//! - A possible copy is *withheld* until it has seen a leader. It forwards no requests and reveals
//!   no addresses of other nodes, because its clients would otherwise reach the real ledger through
//!   it.

use std::collections::BTreeMap;
use std::net::{IpAddr, SocketAddr};

use machine::ids::{NodeId, Time};
use net::connection::End;
use net::ended::Ended;
use net::transport::{OwnAddress, PeerChange, Transport};
use wal::marks::Trust;

use crate::metrics::incident::Incident;
use crate::mutants::{Mutant, is_planted};
use crate::peers::cluster::Cluster;
use crate::setup::Setup;
use crate::shard::disk_loss::peer_positions::PeerPositions;
use crate::shard::shared_state::SharedState;

/// The time for which a refused connection is reported as a problem, in nanoseconds. A refused process
/// retries about once a second.
pub(super) const REFUSAL_NS: u64 = 5_000_000_000;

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
    /// This process's connection attempts that other nodes have refused because they regard it as a duplicate.
    pub(crate) was_refused: Option<Refusals>,
}

impl Admission {
    /// Records a connection that either side refused because of a duplicate node id.
    pub(super) fn connection_ended(&mut self, ended: &Ended, now: Time) {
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

    /// Checks whether this node may be a copy whose original still runs at the node's address in the
    /// layout; see [`crate::Shard::listens_apart_from`].
    pub(crate) fn check_own_address(
        &mut self,
        shared: &mut SharedState,
        positions: &PeerPositions,
        transport: &mut dyn Transport,
        address: SocketAddr,
        is_fixed: bool,
    ) {
        // A cloned disk or machine cannot be distinguished from one that lost power, so both count
        // as possible copies.
        let trust = positions.trust();
        let may_be_copy =
            matches!(trust, Trust::Copied | Trust::Likely) && has_peers(&shared.cluster);
        if may_be_copy && !is_planted(Mutant::CopyJoinsUnchecked) {
            let is_required = is_fixed && trust == Trust::Copied;
            transport.change_peers(PeerChange::CheckOwnAddress {
                address,
                is_required,
            });
            self.withhold(shared, true);
        }
    }

    /// Starts refusing duplicates of connected peers, and keeps this node from forwarding client
    /// requests if its data folder is a copy.
    pub(super) fn begin(
        &mut self,
        shared: &mut SharedState,
        positions: &PeerPositions,
        transport: &mut dyn Transport,
    ) {
        keep_incumbents(&shared.setup, transport);
        let is_copy = positions.trust() == Trust::Copied && has_peers(&shared.cluster);
        self.withhold(shared, is_copy);
    }

    /// Forgets old refusals, and lets a node that may be a copy forward client requests again once that node knows a
    /// leader.
    pub(super) fn check(
        &mut self,
        shared: &mut SharedState,
        transport: &mut dyn Transport,
        now: Time,
    ) {
        let is_recent = |refusals: &Refusals| now.since(refusals.last_at) < REFUSAL_NS;
        self.refused.retain(|_, refusals| is_recent(refusals));
        self.was_refused = self.was_refused.filter(is_recent);
        let mut replicas = shared.groups.replicas.iter();
        if transport.own_address() == OwnAddress::Taken {
            self.withhold(shared, true);
        } else if self.is_withheld && replicas.any(|one| one.raft.leader().is_some()) {
            self.withhold(shared, false);
        }
    }

    fn withhold(&mut self, shared: &mut SharedState, is_withheld: bool) {
        // A core without groups never sees a leader, so it leaves the decision to the other cores.
        if is_withheld != self.is_withheld && !shared.groups.replicas.is_empty() {
            self.is_withheld = is_withheld;
            shared.metrics.report(match is_withheld {
                true => Incident::Withheld,
                false => Incident::Admitted,
            });
        }
    }
}

/// Makes the transport refuse a second process with a peer's id for as long as the connected process counts as alive.
pub(crate) fn keep_incumbents(setup: &Setup, transport: &mut dyn Transport) {
    let change = PeerChange::KeepIncumbents(setup.election_timeout);
    transport.change_peers(change);
}

fn has_peers(cluster: &Cluster) -> bool {
    cluster.peers.iter().next().is_some()
}
