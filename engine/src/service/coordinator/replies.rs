//! Encodes the messages to clients.

use bytes::Bytes;
use net::tigerbeetle::Release;
use net::tigerbeetle::message::{Envelope, Message, Reply};
use rustc_hash::FxHashMap;

use crate::service::coordinator::client_request::ClientRequest;
use crate::service::coordinator::rerouting;
use crate::service::coordinator::routing::Routing;
use crate::service::coordinator::{ClientConnectionId, Effect};

#[derive(Debug, Default)]
pub(super) struct Replies {
    /// The cluster number that each connection's client sends. Several of TigerBeetle's 128-bit numbers
    /// map to this cluster's 64-bit number, and a client accepts only replies with the number that it
    /// has sent.
    pub(super) clusters: FxHashMap<ClientConnectionId, u128>,
    /// The wall-clock time in nanoseconds since the Unix epoch. It is used for replies whose
    /// answers carry no timestamp.
    pub(super) wall: u64,
}

impl Replies {
    /// Returns the effect that replies to a request. `mark` is that of a [stale read](super::stale_reads), or 0.
    pub(super) fn reply(
        &self,
        to: &ClientRequest,
        body: Bytes,
        mark: u32,
        routing: &Routing,
    ) -> Effect {
        let (operation, body) = match to.older {
            Some(older) => (older.number, older.reply(&body)),
            None => (to.request.operation, body),
        };
        let reply = Reply {
            request_checksum: to.request.checksum,
            context: rerouting::context(routing.directory.version(), mark),
            client: to.request.client,
            commit: to.index.max(1),
            timestamp: match to.time {
                0 => self.wall.max(1),
                time => time,
            },
            number: to.request.number,
            operation,
        };
        let envelope = self.envelope(to.connection, to.release, routing);
        Effect::Say {
            guest: to.connection,
            header: match reply.context {
                0 => Message::encode_reply(reply, &envelope, &body),
                _ => Message::Reply(reply).encode(&envelope, &body),
            },
            body,
        }
    }

    /// Returns the effect that sends a message without a body.
    pub(super) fn message(
        &self,
        to: ClientConnectionId,
        message: Message,
        routing: &Routing,
    ) -> Effect {
        Effect::Say {
            guest: to,
            header: message.encode(&self.envelope(to, Release::MAX, routing), &[]),
            body: Bytes::new(),
        }
    }

    fn envelope(&self, to: ClientConnectionId, release: Release, routing: &Routing) -> Envelope {
        let cluster = self.clusters.get(&to).copied();
        let rank = routing.own.and_then(|own| routing.roster.rank_of(own));
        Envelope {
            cluster: cluster.unwrap_or(routing.layout.cluster.into()),
            view: routing.view,
            release,
            replica: rank.unwrap_or(0) as u8,
        }
    }
}
