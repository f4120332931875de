//! Keeps a group's data from the nodes that its state machine's residency forbids.
//!
//! - No entry, snapshot or file is sent or relayed to such a node, however it came to be there.
//! - Receiving is never refused, so that a node with outdated rules can learn the new ones.
//! - A node that finds itself at a forbidden place hands its groups over, and takes no writes for them.

use std::net::IpAddr;

use bytes::Bytes;
use net::transport::{ConnectionId, Outgoing, Transport};
use raft::effects::Role;
use raft::ids::{NodeId, Time};
use raft::levels::Features;
use raft::message::{Body, Message};
use raft::state_machine::StateMachine;
use raft::target::Target;
use wal::Device;

use crate::group::replica::Replica;
use crate::metrics::kinds;
use crate::metrics::report::Trouble;
use crate::peers::inquiry;
use crate::peers::placement::{Placement, SITE_BYTES_MAX};
use crate::peers::question::SITE;
use crate::shard::Shard;
use crate::shard::orders::OrderError;
use crate::turn::decide;

const MOVE_NODE: &str = "start the node at a permitted site with its `location` and keys, replace it with \
    `quorate members`, or put a version of the rules that permits it";
const CHANGE_STORE: &str = "restart the node with a --cold that the rules list under `stores`, or put a \
    version that lists this one";
const ADD_KEYS: &str =
    "restart the node with --keys, or put a version of the rules without `encrypted`";
const ADD_SITES: &str = "bring back the nodes of another site, or add one there with `quorate members`; \
    each node's `location` names its site";

impl<D: Device, T: Transport, M: StateMachine> Shard<D, T, M> {
    /// Sets this node's site and the address of its object store. Call it before the first turn.
    pub fn set_placement(&mut self, site: &str, store: Option<&str>) {
        let own = &mut self.cluster.placements.own;
        own.site = site[..site.floor_char_boundary(SITE_BYTES_MAX)].to_owned();
        own.store = store.map(str::to_owned);
    }

    fn own_address(&self) -> Option<IpAddr> {
        Some(self.cluster.directory.address(self.setup.node, 0)?.ip())
    }

    pub(super) fn placement(&self) -> Placement {
        Placement {
            has_keys: self.cluster.encryption.own.of_disk,
            address: self.own_address(),
            withholds_uploads: (self.groups.replicas.iter())
                .any(|replica| !self.cluster.may_upload(&replica.machine)),
            ..self.cluster.placements.own.clone()
        }
    }

    /// Forgets what a peer has told on an earlier connection, because it may have moved since.
    pub(super) fn locate_peer(&mut self, connection: ConnectionId, node: NodeId) {
        let listed = || Some(self.cluster.directory.address(node, 0)?.ip());
        let address = self.io.transport.remote_address(connection).or_else(listed);
        let known = &mut self.cluster.placements;
        known.sites.remove(&node);
        known.informed.remove(&node);
        known.addresses.remove(&node);
        known
            .addresses
            .extend(address.map(|address| (node, address)));
    }

    /// Records the site that a peer has told. Returns false if the frame is malformed.
    pub(super) fn heard_site(&mut self, node: NodeId, site: &[u8], now: Time) -> bool {
        let Some(site) = str::from_utf8(site)
            .ok()
            .filter(|site| site.len() <= SITE_BYTES_MAX)
        else {
            return false;
        };
        self.cluster.placements.sites.insert(node, site.to_owned());
        self.resume_permitted(now);
        true
    }

    /// Returns true if a message must not be sent, because it would bring the group's data to a
    /// forbidden node.
    #[inline]
    pub(super) fn withholds(
        &mut self,
        to: NodeId,
        slot: u32,
        message: &Message,
        now: Time,
    ) -> bool {
        let is_withheld = matches!(message.body, Body::Append(_) | Body::Snapshot { .. })
            && !(self.cluster).permits_peer(&self.groups.replicas[slot as usize].machine, to);
        if is_withheld {
            self.cluster
                .placements
                .withheld
                .entry((to, slot))
                .or_insert(now);
        }
        is_withheld
    }

    /// Restarts the replication to the peers that have become permitted, and forgets those that no
    /// longer need any from this node.
    fn resume_permitted(&mut self, now: Time) {
        for (node, slot) in Vec::from_iter(self.cluster.placements.withheld.keys().copied()) {
            let replica = &mut self.groups.replicas[slot as usize];
            let is_follower = replica.raft.role() == Role::Leader
                && replica.raft.peers().any(|one| one.node == node);
            if !is_follower || self.cluster.permits_peer(&replica.machine, node) {
                self.cluster.placements.withheld.remove(&(node, slot));
                if is_follower {
                    replica.raft.peer_reset(node, now);
                    decide::carry(replica, slot, &mut self.turn, now);
                }
            }
        }
    }

    /// Tells new peers this node's site, and acts on changes of the residency. Call it at every heartbeat.
    pub(super) fn tend_residency(&mut self, now: Time) {
        let mut machines = self.groups.replicas.iter().map(|replica| &replica.machine);
        // Only rules ask where a node is, but a node with a new disk does not know whether there are any.
        if !self.cluster.placements.own.site.is_empty()
            || machines.any(|one| one.residency().is_some())
        {
            self.tell_site();
        }
        self.resume_permitted(now);
        self.leave_forbidden_groups(now);
    }

    fn tell_site(&mut self) {
        let known = &mut self.cluster.placements;
        // Older versions expect no bulk in a request.
        let peers = self.cluster.peers.iter();
        for peer in peers.filter(|peer| Features::of(peer.level).rules) {
            if let Some(connection) = peer.connection
                && !known.informed.contains(&peer.node)
            {
                let site = Bytes::from(known.own.site.clone());
                let frame = Outgoing {
                    bulk_crc: crc32fast::hash(&site),
                    bulk: Vec::from_iter((!site.is_empty()).then_some(site)),
                    ..inquiry::ask(SITE, 0, 0)
                };
                if self.io.transport.send(connection, frame).is_ok() {
                    known.informed.insert(peer.node);
                }
            }
        }
    }

    /// Returns whether a group's residency forbids this node itself.
    pub(super) fn is_outside(&self, replica: &Replica<M>) -> bool {
        replica.machine.residency().is_some_and(|residency| {
            let (own, encryption) = (&self.cluster.placements.own, &self.cluster.encryption.own);
            !residency.permits_node(&own.site, self.own_address(), encryption.of_disk)
        })
    }

    fn leave_forbidden_groups(&mut self, now: Time) {
        self.cluster.placements.outside.clear();
        for slot in 0..self.groups.replicas.len() {
            if !self.is_outside(&self.groups.replicas[slot]) {
                continue;
            }
            self.cluster.placements.outside.insert(slot as u32);
            if let Some(successor) = self.permitted_successor(&self.groups.replicas[slot]) {
                let replica = &mut self.groups.replicas[slot];
                // A transfer that Raft refuses is tried again at the next heartbeat.
                let _ = replica.raft.transfer(successor, now);
                decide::carry(replica, slot as u32, &mut self.turn, now);
            }
        }
    }

    /// Returns a live voter at a permitted place, if this node leads the group and there is one.
    fn permitted_successor(&self, replica: &Replica<M>) -> Option<NodeId> {
        let (raft, own) = (&replica.raft, self.setup.node);
        let peers = raft
            .peers()
            .filter(|peer| peer.live && raft.role() == Role::Leader);
        let mut voters = peers
            .map(|peer| peer.node)
            .filter(|node| raft.membership().is_voter(*node));
        voters.find(|node| *node != own && self.cluster.permits_peer(&replica.machine, *node))
    }

    /// Returns whether this node must take no request for a group, because it is about to hand it over.
    /// If all live voters are known to be forbidden it goes on, because it could otherwise never be given
    /// other rules.
    pub(super) fn is_handing_over(&self, slot: usize) -> bool {
        let (replica, cluster) = (&self.groups.replicas[slot], &self.cluster);
        let may_be_permitted = |node| {
            !cluster.placements.sites.contains_key(&node)
                || cluster.permits_peer(&replica.machine, node)
        };
        let voters = cluster.peers.iter().filter(|peer| peer.alive);
        let mut voters = voters.filter(|peer| replica.raft.membership().is_voter(peer.node));
        replica.raft.role() == Role::Leader
            && self.is_outside(replica)
            && voters.any(|peer| may_be_permitted(peer.node))
    }

    /// Checks a target's voters against the residency, as far as their sites are known.
    pub(super) fn check_residency(
        &self,
        replica: &Replica<M>,
        target: &Target,
    ) -> Result<(), OrderError> {
        let (Some(residency), known) = (replica.machine.residency(), &self.cluster.placements)
        else {
            return Ok(());
        };
        let is_known = |node: &NodeId| known.site_of(self.setup.node, *node).is_some();
        let mut newcomers = target
            .voters
            .iter()
            .filter(|node| !replica.raft.membership().is_voter(**node));
        if let Some(node) = newcomers
            .find(|node| is_known(node) && !self.cluster.permits_peer(&replica.machine, **node))
        {
            return Err(OrderError::OutsideResidency(node.0));
        }
        let unknown = target.voters.iter().filter(|node| !is_known(node)).count();
        let most = known.count_sites(self.setup.node, target.voters.iter().copied()) + unknown;
        match most < residency.sites_max().into() {
            true => Err(OrderError::TooFewSites(most, residency.sites_max())),
            false => Ok(()),
        }
    }

    /// Returns whether this node hears fewer sites than a rule demands copies at. As a leader, it could not
    /// answer the payments that the rule matches.
    pub(super) fn lacks_sites(&self) -> bool {
        let (own, known) = (self.setup.node, &self.cluster.placements);
        if known.own.site.is_empty() {
            return false;
        }
        let rules = self
            .groups
            .replicas
            .iter()
            .filter_map(|one| one.machine.residency());
        let heard = self.cluster.peers.iter().filter(|peer| peer.is_up());
        rules
            .map(|rules| rules.sites_max())
            .max()
            .is_some_and(|demanded| {
                known.count_sites(own, heard.map(|peer| peer.node).chain([own])) < demanded.into()
            })
    }

    /// Returns one trouble for each forbidden node or store, and one if answers wait for sites.
    pub(super) fn residency_troubles(&self, now: Time) -> Vec<Trouble> {
        let (known, replicas) = (&self.cluster.placements, &self.groups.replicas);
        let trouble = |what, text, what_to_do| Trouble {
            what,
            is_failure: true,
            group: None,
            since_ns: None,
            text,
            what_to_do,
        };
        let is_lasting = |since: &Time| now.since(*since) > self.setup.patience();
        let peers = known.withheld.iter().filter(|(_, since)| is_lasting(since));
        let mut nodes = Vec::from_iter(peers.map(|((node, _), _)| *node));
        nodes.dedup();
        nodes.retain(|node| self.cluster.peers.get(*node).is_some_and(|peer| peer.alive));
        nodes.extend(known.outside.first().map(|_| self.setup.node));
        let mut found = Vec::from_iter(nodes.into_iter().map(|node| {
            let site = known.site_of(self.setup.node, node).unwrap_or_default();
            let text = format!(
                "node {} receives no data, because the rules forbid its site {site:?} or its address, or demand keys that it lacks",
                node.0
            );
            trouble(kinds::OUTSIDE_RESIDENCY, text, MOVE_NODE)
        }));
        if replicas
            .iter()
            .any(|one| !self.cluster.permits_store(&one.machine))
        {
            let text = "the rules do not list this node's object store, so it uploads nothing and makes no backup";
            found.push(trouble(
                kinds::OUTSIDE_RESIDENCY,
                text.to_owned(),
                CHANGE_STORE,
            ));
        }
        let mut residencies = replicas.iter().filter_map(|one| one.machine.residency());
        let lacks_keys = !self.cluster.encryption.own.of_disk && known.outside.is_empty();
        if lacks_keys && residencies.any(|one| one.demands_keys()) {
            let text = "the rules demand encrypted disks, and this node has no keys";
            found.push(trouble(kinds::OUTSIDE_RESIDENCY, text.to_owned(), ADD_KEYS));
        }
        found.extend(replicas.iter().find_map(|replica| {
            let demanded = replica.machine.residency()?.sites_max();
            let is_settled = replica.raft.role() == Role::Leader && is_lasting(&replica.led_since);
            let live = replica.raft.peers().filter(|peer| peer.live && !peer.damaged);
            let sites = is_settled.then(|| known.count_sites(self.setup.node, live.map(|peer| peer.node)))?;
            let text = || format!("a rule demands copies at {demanded} sites and {sites} are alive, so the payments that it matches wait");
            (sites < demanded.into()).then(|| trouble(kinds::COPIES_WAIT, text(), ADD_SITES))
        }));
        found
    }
}
