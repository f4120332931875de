//! The five messages that a TigerBeetle client sends or receives.
//!
//! | command | message | from | body |
//! |---:|---|---|---|
//! | 3 | ping | client | none |
//! | 4 | pong | replica | none |
//! | 5 | request | client | the operation's events |
//! | 8 | reply | replica | the operation's results |
//! | 18 | eviction | replica | none |
//!
//! Decoding validates the fields, and every accepted message encodes to the same bytes again.

mod own;

use crate::tigerbeetle::Release;
use crate::tigerbeetle::checksum::{OF_NOTHING, checksum};
use crate::tigerbeetle::header::{BadMessage, HEADER_BYTES, Header};

const PING: u8 = 3;
const PONG: u8 = 4;
const REQUEST: u8 = 5;
const REPLY: u8 = 8;
const EVICTION: u8 = 18;

/// The header fields that every TigerBeetle message has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Envelope {
    /// The id of the cluster to which the message belongs.
    pub cluster: u128,
    /// The newest view that the sender knows. A client derives the leader from it.
    pub view: u32,
    /// The client's release, or the cluster's release in a pong or an eviction.
    pub release: Release,
    /// The index of the sending replica, or 0 if a client sends the message.
    pub replica: u8,
}

/// A message without its body.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Message {
    /// A client checks whether the node is alive, and learns the current view.
    Ping(Ping),
    /// A replica answers a ping.
    Pong(Pong),
    /// A client requests an operation.
    Request(Request),
    /// A replica returns the results of a request.
    Reply(Reply),
    /// A replica ends a client's session.
    Eviction(Eviction),
}

/// A client's heartbeat.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ping {
    /// The client's id.
    pub client: u128,
    /// The time on the client's monotonic clock, which the pong repeats.
    pub sent_at: u64,
    /// The client's session number. It is 0 before the client has registered, and always 0 before
    /// release 0.17.6.
    pub session: u64,
}

/// The answer to a ping.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Pong {
    /// The `sent_at` time of the ping that this pong answers.
    pub sent_at: u64,
}

/// A client's request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Request {
    /// The `context` of the reply to the previous request, which chains the requests of a session.
    pub parent: u128,
    /// The client's id.
    pub client: u128,
    /// The client's session number, or 0 in a REGISTER request.
    pub session: u64,
    /// A commit timestamp chosen by the sender, which is normally 0. Only TigerBeetle's recovery sets it, and Quorate
    /// does not offer that recovery.
    pub timestamp: u64,
    /// The request's sequence number within the session. REGISTER has the number 0.
    pub number: u32,
    /// The operation code.
    pub operation: u8,
    /// The latency of the previous request, as the client measured it.
    pub latency: u32,
    /// The checksum of this request's header, which the reply repeats to identify the request.
    pub checksum: u128,
}

/// The answer to a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reply {
    /// The header checksum of the request that this reply answers.
    pub request_checksum: u128,
    /// The value that the session's next request must send as its `parent`.
    pub context: u128,
    /// The client that the reply is for.
    pub client: u128,
    /// The request's position in the log. In the reply to REGISTER, it is the new session's number.
    pub commit: u64,
    /// The timestamp of the commit, which is never 0.
    pub timestamp: u64,
    /// The sequence number of the request that this reply answers.
    pub number: u32,
    /// The operation code of the request that this reply answers.
    pub operation: u8,
}

/// The message that ends a client's session.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Eviction {
    /// The client whose session ends.
    pub client: u128,
    /// The reason why the session ends.
    pub reason: Reason,
}

/// The reason why a client is evicted.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Reason {
    /// The session was never registered, or was dropped to admit a newer client.
    NoSession = 1,
    /// The client's release is older than the oldest supported one.
    ReleaseTooLow = 2,
    /// The client's release is newer than the newest supported one.
    ReleaseTooHigh = 3,
    /// The operation code is unknown.
    InvalidOperation = 4,
    /// The body is not valid for its operation.
    InvalidBody = 5,
    /// The body is too long, or REGISTER has none.
    InvalidBodySize = 6,
    /// The client has a newer session.
    SessionTooLow = 7,
    /// The session was registered by another release.
    ReleaseMismatch = 8,
}

impl Reason {
    const ALL: [Reason; 8] = [
        Reason::NoSession,
        Reason::ReleaseTooLow,
        Reason::ReleaseTooHigh,
        Reason::InvalidOperation,
        Reason::InvalidBody,
        Reason::InvalidBodySize,
        Reason::SessionTooLow,
        Reason::ReleaseMismatch,
    ];
}

/// A verified header, decoded into its message and the length of the body that follows.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Announced {
    /// The header fields that every message has.
    pub envelope: Envelope,
    /// The fields that are specific to the message's command.
    pub message: Message,
    /// The size in bytes of the body that follows the header.
    pub body_bytes: usize,
    body_checksum: u128,
}

impl Announced {
    /// Decodes and validates a header.
    ///
    /// # Errors
    /// Returns any `BadMessage`. `BodyChecksum` occurs only for a message without a body; `prove`
    /// checks other bodies.
    pub fn parse(bytes: &[u8; HEADER_BYTES]) -> Result<Self, BadMessage> {
        let header = Header::parse(bytes)?;
        let envelope = Envelope {
            cluster: header.cluster.get(),
            view: header.view.get(),
            release: Release(header.release.get()),
            replica: header.replica,
        };
        let message = match header.command {
            PING => Message::Ping(own::ping(&header.own)?),
            PONG => Message::Pong(own::pong(&header.own)?),
            REQUEST => Message::Request(own::request(header)?),
            REPLY => Message::Reply(own::reply(header)?),
            EVICTION => Message::Eviction(own::eviction(&header.own)?),
            other => return Err(BadMessage::Command(other)),
        };
        let from_client = matches!(message, Message::Ping(_) | Message::Request(_));
        let bare = !matches!(message, Message::Request(_) | Message::Reply(_));
        if envelope.release.0 == 0
            || from_client && envelope.replica != 0
            || matches!(message, Message::Ping(_)) && envelope.view != 0
        {
            return Err(BadMessage::Field);
        }
        if bare && header.body_bytes() != 0 {
            return Err(BadMessage::Size(header.size.get()));
        }
        if header.body_bytes() == 0 && header.checksum_body.get() != OF_NOTHING {
            return Err(BadMessage::BodyChecksum);
        }
        Ok(Self {
            envelope,
            message,
            body_bytes: header.body_bytes(),
            body_checksum: header.checksum_body.get(),
        })
    }

    /// Verifies that `body` has the length and the checksum that the header announced.
    ///
    /// # Errors
    /// Returns `BodyChecksum` if it does not.
    pub fn prove(&self, body: &[u8]) -> Result<(), BadMessage> {
        if body.len() != self.body_bytes || checksum(body) != self.body_checksum {
            return Err(BadMessage::BodyChecksum);
        }
        Ok(())
    }
}

impl Message {
    /// Encodes this message as the header for `body`, and computes both checksums. The `checksum`
    /// field of a `Request` is ignored.
    ///
    /// # Panics
    /// Panics if the message's size does not fit into the header's size field.
    #[must_use]
    pub fn encode(&self, envelope: &Envelope, body: &[u8]) -> [u8; HEADER_BYTES] {
        let command = match self {
            Self::Ping(_) => PING,
            Self::Pong(_) => PONG,
            Self::Request(_) => REQUEST,
            Self::Reply(_) => REPLY,
            Self::Eviction(_) => EVICTION,
        };
        let Envelope {
            cluster,
            view,
            release,
            replica,
        } = *envelope;
        let mut header = Header::new(command, cluster, view, release.0, replica);
        header.own = self.own();
        header.seal(body)
    }

    /// Encodes a reply as the header for `body`, and computes its `context`.
    ///
    /// The context is the checksum that the header would have in view 0 and without a context. It
    /// therefore stays the same when another leader sends the reply again.
    ///
    /// # Panics
    /// Panics if the message's size does not fit into the header's size field.
    #[must_use]
    pub fn encode_reply(reply: Reply, envelope: &Envelope, body: &[u8]) -> [u8; HEADER_BYTES] {
        let (bare, first_view) = (
            Reply {
                context: 0,
                ..reply
            },
            Envelope {
                view: 0,
                replica: 0,
                ..*envelope
            },
        );
        let stable = Self::Reply(bare).encode(&first_view, body);
        let (context, _) = stable
            .split_first_chunk::<16>()
            .expect("a header is longer");
        let mut header = Header::new(
            REPLY,
            envelope.cluster,
            envelope.view,
            envelope.release.0,
            envelope.replica,
        );
        header.own = Self::Reply(Reply {
            context: u128::from_le_bytes(*context),
            ..reply
        })
        .own();
        header.seal_again(&stable)
    }
}
