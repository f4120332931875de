//! Exchanges announcements of encryption with the peers, and acts on the differences.
//!
//! - A node without data and without keys stops when it meets an encrypted peer, before it stores any data from that
//!   peer.
//! - A node that already has unencrypted data keeps running, so that a cluster can enable encryption
//!   one node at a time. It reports the problem, and uploads nothing.
//! - Different keys are only reported, because they also occur while a new key is handed out.

use bytes::Bytes;
use machine::ids::{Index, NodeId, Time};
use net::fetch::FetchHead;
use net::transport::{ConnectionId, Outgoing, Transport};

use crate::group::Groups;
use crate::metrics::Metrics;
use crate::metrics::incident::Incident;
use crate::peers::cluster::Cluster;
use crate::peers::encryption::{Announcement, DISK, OBJECTS, SAMPLE_BYTES_MAX, Samples};
use crate::peers::frames;
use crate::peers::request_kinds::ENCRYPTION;
use crate::setup::Setup;

/// The interval of the announcements and of the comparisons of keys, in nanoseconds.
const EVERY_NS: u64 = 1_000_000_000;

impl Cluster {
    /// Announces to the peers on a node what this node encrypts, if it encrypts anything.
    pub(crate) fn announce_encryption(&mut self, transport: &mut dyn Transport, node: NodeId) {
        let peers = self.peers.on(node).filter(|_| self.encryption.flags() != 0);
        for connection in Vec::from_iter(peers.filter_map(|peer| peer.connection)) {
            self.announce_on(transport, connection);
        }
    }

    fn announce_on(&mut self, transport: &mut dyn Transport, connection: ConnectionId) {
        let flags = self.encryption.flags();
        let mut frame = frames::request(ENCRYPTION, self.peer_fetch.next_id(), flags);
        let sample = &self.encryption.sample;
        if !sample.is_empty() {
            frame = Outgoing {
                bulk_crc: crc32fast::hash(sample),
                bulk: vec![Bytes::copy_from_slice(sample)],
                ..frame
            };
        }
        // A failure can be ignored: the first send on a new connection always finds room, and later
        // announcements are repeated periodically.
        let _ = transport.send(connection, frame);
    }

    /// Records a peer's announcement. Returns false if the connection must be closed, so that nothing else is accepted
    /// from the peer.
    pub(crate) fn receive_encryption(
        &mut self,
        setup: &Setup,
        groups: &Groups,
        metrics: &mut Metrics,
        connection: ConnectionId,
        head: &FetchHead,
        sample: &[u8],
    ) -> bool {
        let (Some(peer), known) = (self.peers.by_connection(connection), &mut self.encryption)
        else {
            return false;
        };
        if sample.len() > SAMPLE_BYTES_MAX {
            return false;
        }
        let was_known = known.stricter_peer(DISK | OBJECTS).is_some();
        let announcement = Announcement {
            flags: head.number,
            sample: sample.to_vec(),
            incarnation: peer.incarnation,
        };
        known.peers.insert(peer.node, announcement);
        let Some(stricter) = known.stricter_peer(DISK | OBJECTS) else {
            return true;
        };
        let replicas = &groups.replicas;
        let is_empty = || {
            replicas
                .iter()
                .all(|one| one.raft.last_index() == Index(0) && !one.is_vacant())
        };
        // A core without groups never has data, so the other cores decide whether to stop.
        if !known.own.is_optional && !replicas.is_empty() && is_empty() {
            known.refused_by = Some(stricter);
            // This also drops the frames of the connection that have arrived already.
            peer.closed();
            return false;
        }
        if !was_known && setup.core == 0 {
            metrics.report(Incident::NotEncrypted { peer: stricter });
        }
        true
    }

    /// Forgets outdated announcements, compares keys, and repeats this node's announcement. Call it
    /// at every heartbeat.
    pub(crate) fn tend_encryption(
        &mut self,
        metrics: &mut Metrics,
        transport: &mut dyn Transport,
        now: Time,
    ) {
        let (peers, known) = (&self.peers, &mut self.encryption);
        // A restarted peer that still encrypts announces that before any other message. So its old
        // announcement is dropped once the new process has been heard from.
        known.peers.retain(|node, announced| {
            peers.on(*node).any(|peer| {
                peer.incarnation == announced.incarnation || peer.heard <= Some(peer.alive_since)
            })
        });
        known
            .differing
            .retain(|node| known.peers.contains_key(node));
        let is_due = now >= known.next_at && !known.peers.is_empty();
        let Some(compare) = known.own.compare.as_mut().filter(|_| is_due) else {
            return;
        };
        known.next_at = now.plus(EVERY_NS);
        let sampled = known.peers.iter().filter(|(_, one)| !one.sample.is_empty());
        let samples: Samples = sampled
            .map(|(node, one)| (*node, one.sample.clone()))
            .collect();
        if let Some((sample, mut differing)) = compare(samples) {
            differing.retain(|node| known.peers.contains_key(node));
            for &peer in differing.difference(&known.differing) {
                metrics.report(Incident::KeysDiffer { peer });
            }
            (known.sample, known.differing) = (sample, differing);
        }
        for node in Vec::from_iter(known.peers.keys().copied()) {
            self.announce_encryption(transport, node);
        }
    }
}
