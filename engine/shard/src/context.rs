//! The context that the shard lends to its background services, such as snapshots, sealing and log
//! repair.
//!
//! A service borrows the shared parts of the shard through `Context`, works within the budget of a
//! `Slice`, and returns a `NextRun` that says when it has to run again.

use machine::ids::{NodeId, Time};
use net::fetch::FetchHead;
use net::frame::Kind;
use net::transport::{Outgoing, Transport};
use wal::{Damage, Device};

use crate::group::Groups;
use crate::io::Io;
use crate::limits;
use crate::metrics::Metrics;
use crate::metrics::notice::Notice;
use crate::peers::cluster::Cluster;
use crate::setup::Setup;
use crate::turn::Turn;

/// Bundles the disk and transport types of a shard into one type parameter.
pub(crate) trait Interfaces {
    type Device: Device;
    type Transport: Transport;
}

impl<D: Device, T: Transport> Interfaces for (D, T) {
    type Device = D;
    type Transport = T;
}

/// The shared parts of a shard, which a background service borrows for the duration of one call.
pub(crate) struct Context<'a, I: Interfaces> {
    pub(crate) setup: &'a Setup,
    pub(crate) io: &'a mut Io<I::Device, I::Transport>,
    pub(crate) groups: &'a mut Groups,
    pub(crate) cluster: &'a mut Cluster,
    pub(crate) turn: &'a mut Turn,
    pub(crate) metrics: &'a mut Metrics,
}

impl<I: Interfaces> Context<'_, I> {
    /// Returns the next connected node after `from` in round-robin order, or `from` itself if no
    /// node is connected.
    pub(crate) fn other_peer(&self, from: NodeId) -> NodeId {
        self.next_peer(from, &|_| true)
    }

    /// Acts like [`Self::other_peer`], but skips the nodes that have no copy of the group.
    pub(crate) fn other_holder(&self, slot: u32, from: NodeId) -> NodeId {
        let membership = self.groups[slot].known_membership();
        self.next_peer(from, &|node| {
            membership.pool().is_none() || membership.member(node).is_some()
        })
    }

    fn next_peer(&self, from: NodeId, is_wanted: &dyn Fn(NodeId) -> bool) -> NodeId {
        let connected = || {
            let peers = self
                .cluster
                .peers
                .iter()
                .filter(|peer| is_wanted(peer.node));
            (peers.filter(|peer| peer.connection.is_some())).map(|peer| peer.node)
        };
        let after = connected().find(|node| *node > from);
        after.or_else(|| connected().next()).unwrap_or(from)
    }

    /// Reports damage in the log as a notice, and records it for later status requests.
    pub(crate) fn found_damage(&mut self, damage: Damage) {
        self.turn.notices.tell(Notice::LogDamaged(damage));
        let condition = &mut self.metrics.condition;
        condition.damaged += 1;
        if condition.damage.len() < limits::DAMAGE_TOLD_MAX {
            condition.damage.push(damage);
        }
    }

    /// Sends a fetch request for a log entry or for part of a group's file to a peer. Returns the
    /// id of the request, or `None` if it could not be sent.
    pub(crate) fn request_part(
        &mut self,
        to: NodeId,
        slot: u32,
        kind: u8,
        number: u64,
        offset: u64,
        bytes: usize,
    ) -> Option<u64> {
        let connection = self
            .cluster
            .peers
            .of_group(self.groups[slot].group, to)?
            .connection?;
        let head = FetchHead {
            id: self.cluster.peer_fetch.next_id(),
            group: self.groups[slot].group.0,
            number,
            offset,
            bytes: u32::try_from(bytes).expect("a piece is small"),
            kind,
        };
        let outgoing = Outgoing::bare(Kind::FETCH, &head.encode());
        self.io.transport.send(connection, outgoing).ok()?;
        Some(head.id)
    }
}

/// The time at which a background service has to run again.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum NextRun {
    /// The service has work left and needs another turn of the event loop immediately.
    Again,
    /// The service can wait for the next I/O event, but no longer than the deadline, if there is
    /// one.
    Wait(Option<Time>),
}

impl NextRun {
    pub(crate) fn and(self, other: Self) -> Self {
        match (self, other) {
            (Self::Again, _) | (_, Self::Again) => Self::Again,
            (Self::Wait(one), Self::Wait(two)) => Self::Wait(one.into_iter().chain(two).min()),
        }
    }
}

/// The budget of bytes and time that background work may still use in this turn of the event loop.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Slice {
    pub(crate) bytes: usize,
    /// The time at which background work must stop for this turn.
    pub(crate) until: Time,
}

impl Slice {
    /// Returns a budget with half of the remaining time and bytes, and deducts those bytes from this budget.
    pub(crate) fn take_half(&mut self, now: Time) -> Self {
        let bytes = self.bytes / 2;
        self.bytes -= bytes;
        let until = now.plus(self.until.since(now) / 2);
        Self { bytes, until }
    }
}
