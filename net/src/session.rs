//! The client's side of the protocol, without a socket: it performs the handshake, queues requests
//! and parses replies.
//!
//! - No request is sent before the node's WELCOME has arrived.
//! - If the node refuses the client, the caller gets the reason, not just a broken connection.

use bytes::Bytes;
use thiserror::Error;

use crate::founding::{self, ExpectedFounding};
use crate::frame::{Codec, FrameError, Kind, VERSION_MAX};
use crate::handshake::{ANY_FOUNDING, CLIENT_VERSION, Hello, Welcome};
use crate::inbound::Inbound;
use crate::inspect::InspectHead;
use crate::limits::{FrameLimits, Limits, MIB};
use crate::outbound::Outbound;
use crate::pool::Pool;
use crate::refusal::Refusal;
use crate::request::{ReplyHead, RequestHead};
use crate::transport::{Frame, Outgoing, SendError};
use crate::waits::Waits;

/// The reason why a client's session has ended.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum SessionError {
    /// The node refused or closed the session, with this reason.
    #[error("refused by the node: {0}")]
    ToldOff(#[source] Refusal),
    /// The node's WELCOME does not match the cluster, version or codec that the client requested.
    #[error("this is not the expected node: {0}")]
    Unfit(#[source] Refusal),
    /// The node sent bytes that are not a valid frame.
    #[error("the node sent invalid data: {0}")]
    Damaged(#[from] FrameError),
    /// The node sent a frame that a client does not expect, or a frame with an invalid head. The field is the frame's
    /// kind.
    #[error("the node sent an unexpected or invalid frame of kind {0}")]
    WrongKind(u8),
}

impl SessionError {
    /// Returns whether the error is permanent: a new connection would fail in the same way until
    /// the caller changes something.
    pub fn is_for_good(&self) -> bool {
        match self {
            SessionError::ToldOff(refusal) => matches!(
                refusal,
                Refusal::WrongCluster(_)
                    | Refusal::UnknownVersion { .. }
                    | Refusal::WrongPort
                    | Refusal::NotAllowed(_)
                    | Refusal::TlsNeeded
                    | Refusal::OtherUser(_)
            ),
            SessionError::Unfit(_) | SessionError::WrongKind(_) => true,
            SessionError::Damaged(error) => *error == FrameError::NotAFrame,
        }
    }
}

/// The client's end of a connection.
#[derive(Debug)]
pub struct Session {
    /// The receiving half, which parses bytes into frames.
    pub inbound: Inbound,
    /// The sending half, which queues frames as bytes to write.
    pub outbound: Outbound,
    hello: Hello,
    founding: ExpectedFounding,
    welcome: Option<Welcome>,
}

impl Session {
    /// The size in bytes of the receive buffer pool for a single client. It holds several of the
    /// longest replies.
    pub const POOL_BYTES: usize = 16 * MIB;

    /// Creates a session with its HELLO already queued. It accepts any node of `cluster` that has the expected founding
    /// id, which distinguishes clusters with the same number.
    pub fn new(cluster: u64, codec: Codec, pool: Pool, founding: ExpectedFounding) -> Session {
        let Limits {
            client_queue_bytes_max,
            queue_frames_max,
            ..
        } = Limits::default();
        let hello = Hello {
            version_max: CLIENT_VERSION,
            layout_digest: match founding.get() {
                0 => ANY_FOUNDING,
                id => id,
            },
            ..Hello::from_client(cluster, codec)
        };
        let limits = FrameLimits::HANDSHAKE;
        let mut outbound = Outbound::new(cluster, limits, client_queue_bytes_max, queue_frames_max);
        outbound
            .push(hello.encode())
            .expect("an empty queue takes a frame");
        // Use the client limits from the start, because a reply may follow the WELCOME in the same
        // read.
        Session {
            inbound: Inbound::new(pool, FrameLimits::CLIENT, cluster),
            outbound,
            hello,
            founding,
            welcome: None,
        }
    }

    /// Returns the node's handshake reply, which identifies the node, or `None` until the handshake
    /// is complete.
    pub fn welcome(&self) -> Option<&Welcome> {
        self.welcome.as_ref()
    }

    /// Returns the next reply or report, or `None` until more bytes have arrived. The call also
    /// processes the node's WELCOME.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, SessionError> {
        while let Some(frame) = self.inbound.next_frame()? {
            match (frame.kind, self.welcome) {
                (Kind::WELCOME, None) => {
                    let welcome = Welcome::decode(&frame.head)
                        .map_err(|_| SessionError::WrongKind(frame.kind))?;
                    welcome.check(&self.hello).map_err(SessionError::Unfit)?;
                    let Limits {
                        client_queue_bytes_max,
                        ..
                    } = Limits::default();
                    self.outbound.agree(
                        welcome.version.min(VERSION_MAX),
                        welcome.codec,
                        FrameLimits::CLIENT,
                        client_queue_bytes_max,
                    );
                    self.welcome = Some(welcome);
                }
                (Kind::REPLY | Kind::REPORT, Some(welcome)) => {
                    let names_leader = || {
                        frame.kind == Kind::REPLY
                            && ReplyHead::decode(&frame.head).is_ok_and(|head| head.leader != 0)
                    };
                    if self.founding.get() == 0 && names_leader() {
                        self.founding.learn(welcome.founding.unwrap_or(0));
                    }
                    return self.check_founding().map(|()| Some(frame));
                }
                (Kind::GOODBYE, _) => {
                    let refusal = Refusal::decode(&frame.head)
                        .map_err(|_| SessionError::WrongKind(frame.kind))?;
                    return Err(SessionError::ToldOff(refusal));
                }
                (kind, _) => return Err(SessionError::WrongKind(kind)),
            }
        }
        self.check_founding().map(|()| None)
    }

    /// Fails if another connection of this client has meanwhile learned a different founding id.
    fn check_founding(&self) -> Result<(), SessionError> {
        let theirs = self.welcome.and_then(|it| it.founding).unwrap_or(0);
        founding::compare(self.founding.get(), theirs).map_err(SessionError::ToldOff)
    }

    /// Queues a request. The pieces of `bulk` form the payload, and `bulk_crc` is the CRC-32 of
    /// their concatenation. Fails with `Closed` before the WELCOME has arrived.
    ///
    /// # Panics
    /// Panics if the bulk exceeds [`FrameLimits::CLIENT`].
    pub fn request(
        &mut self,
        head: &RequestHead,
        bulk: &[Bytes],
        bulk_crc: u32,
    ) -> Result<(), SendError> {
        self.request_for("", head, bulk, bulk_crc)
    }

    /// Acts as [`Self::request`] on behalf of the named caller, or of nobody if the name is empty.
    pub fn request_for(
        &mut self,
        caller: &str,
        head: &RequestHead,
        bulk: &[Bytes],
        bulk_crc: u32,
    ) -> Result<(), SendError> {
        self.request_after(caller, &Waits::default(), 0, head, bulk, bulk_crc)
    }

    /// Acts as [`Self::request_for`], and also reports how long the application calls that were batched into this
    /// request have waited.
    ///
    /// `waits` covers the time until the request was created, and `queued_ns` covers the time since then.
    pub fn request_after(
        &mut self,
        caller: &str,
        waits: &Waits,
        queued_ns: u64,
        head: &RequestHead,
        bulk: &[Bytes],
        bulk_crc: u32,
    ) -> Result<(), SendError> {
        // A node below level 7 would mistake the waiting times for a part of the caller's name. Such a node has sent no
        // founding id in its WELCOME.
        let takes_waits = self.welcome.is_some_and(|it| it.founding.is_some());
        self.send(Kind::REQUEST, bulk, bulk_crc, |out| {
            out.extend_from_slice(&head.encode());
            out.extend_from_slice(caller.as_bytes());
            if takes_waits {
                waits.encode(queued_ns, out);
            }
        })
    }

    /// Queues a request for information about the node itself.
    pub fn inspect(&mut self, head: &InspectHead) -> Result<(), SendError> {
        self.send(Kind::INSPECT, &[], 0, |out| out.extend(head.encode()))
    }

    fn send(
        &mut self,
        kind: u8,
        bulk: &[Bytes],
        bulk_crc: u32,
        write_head: impl FnOnce(&mut Vec<u8>),
    ) -> Result<(), SendError> {
        if self.welcome.is_none() || self.check_founding().is_err() {
            return Err(SendError::Closed);
        }
        let mut frame = self.outbound.spare().unwrap_or_default();
        write_head(&mut frame.head);
        frame.bulk.extend_from_slice(bulk);
        self.outbound.push(Outgoing {
            kind,
            bulk_crc,
            ..frame
        })
    }
}
