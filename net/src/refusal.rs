//! The reasons for refusing or closing a connection, and the GOODBYE frame that carries them.
//!
//! - Every reason has a numeric code and at most one 64-bit detail. Any cluster and version can
//!   read the frame.
//! - Decoding never panics, and every value has exactly one encoding.

use thiserror::Error;
use zerocopy::little_endian::{U16, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::frame::{BadHead, Kind};
use crate::limits::{FrameLimits, HANDSHAKE_HEAD_BYTES_MAX};
use crate::outbound::Outbound;
use crate::tls::pass::rights_of;
use crate::transport::Outgoing;

/// The reason why a connection is refused or closed. The number in parentheses is the code on the
/// wire, and the fields are sent as the detail.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum Refusal {
    /// (1) The two sides belong to different clusters. The detail is the cluster of the refusing
    /// side.
    #[error("the other end belongs to cluster {0}")]
    WrongCluster(u64),
    /// (2) The two sides have no protocol version or format level in common.
    #[error("the other end speaks protocol versions {min} to {max}")]
    UnknownVersion {
        /// The oldest version that the refusing side supports.
        min: u16,
        /// The newest version that the refusing side supports.
        max: u16,
    },
    /// (3) The node with this id is not a member of the cluster.
    #[error("node {0} is not a member of the cluster")]
    UnknownNode(u32),
    /// (4) The two sides differ in their members, groups or limits, or were restored from different backups. The detail
    /// is the refusing side's layout digest.
    #[error(
        "members, groups, limits or applications differ, or the two nodes were not restored to the same \
         time of one backup (the other end's digest is {0:#x})"
    )]
    LayoutDiffers(u64),
    /// (5) The two sides have different core numbers or different numbers of cores.
    #[error("that address belongs to core {core} of {cores}, not to the expected core")]
    WrongCore {
        /// The number of the refusing side's core.
        core: u16,
        /// The number of cores of the refusing side's node.
        cores: u16,
    },
    /// (6) The dialer reached a different node than it expected, or the connection should be opened
    /// in the other direction. The detail is the refusing node.
    #[error("node {0} is listening there and does not expect this connection")]
    NotExpected(u32),
    /// (7) A node dialled itself.
    #[error("a node dialled itself")]
    SelfConnection,
    /// (8) The endpoint has reached its connection limit, which is the detail.
    /// `Refusal::duplicate` uses this code, too.
    #[error("{}", too_many(*.0))]
    TooManyConnections(u64),
    /// (9) The received bytes are not a valid frame, or the frame is not allowed here. The detail
    /// is a `FrameError::number`, or 0 for an unexpected kind or an invalid head.
    #[error("a frame was malformed (check {0} in docs/internals/formats-net.md)")]
    Malformed(u64),
    /// (10) The handshake or a frame was not finished in time, or nothing was read for too long.
    #[error("the connection timed out during the handshake or a frame, or stopped reading")]
    TooSlow,
    /// (11) The node is shutting down.
    #[error("the node is shutting down")]
    ShuttingDown,
    /// (12) A newer connection from the same peer replaces this one.
    #[error("a newer connection replaced it")]
    Superseded,
    /// (13) This port serves TigerBeetle's clients. A Quorate client must use the node's main port.
    #[error(
        "TigerBeetle's clients are served at this port; use the address of the node itself, which `quorate format` was given"
    )]
    WrongPort,
    /// (14) The other side claimed to be the node with this id, but its certificate names someone
    /// else.
    #[error("the certificate shown is not that of node {0}")]
    NotThatNode(u32),
    /// (15) The certificate does not allow the request; the detail identifies the holder's role for `rights_of`.
    #[error("not allowed: {}", rights_of(*.0))]
    NotAllowed(u64),
    /// (16) The refusing side accepts only TLS connections.
    #[error("the node requires TLS; give the certificate with --tls DIR")]
    TlsNeeded,
    /// (17) The two sides have different founding ids, so they belong to different clusters that have the same number.
    #[error(
        "the other end belongs to another cluster with the same number, which was founded separately"
    )]
    OtherFounding,
    /// (18) The connection has no certificate, and comes from a local user who may not connect. The detail is the
    /// user's id, or [`Refusal::UNKNOWN_USER`].
    #[error("{}", other_user(*.0))]
    OtherUser(u32),
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct WireGoodbye {
    code: U16,
    reserved: [u8; 6],
    detail: U64,
}

const _: () = assert!(size_of::<WireGoodbye>() == 16);

/// A flag in the detail of [`Refusal::TooManyConnections`]. If it is set, two processes use the same node id, and the
/// other bits hold that id.
const DUPLICATE: u64 = 1 << 63;

fn too_many(detail: u64) -> String {
    match Refusal::TooManyConnections(detail).duplicate_node() {
        Some(node) => format!("another process already runs as node {node}"),
        None => format!("too many connections (at most {detail})"),
    }
}

fn other_user(user: u32) -> String {
    match user {
        Refusal::UNKNOWN_USER => "the node admits only users of its machine, and finds no process for this connection; it needs --tls or --trust-network".to_owned(),
        _ => format!("the node does not admit user {user} of its machine; run this as the node's user, or list {user} in its --tigerbeetle-users"),
    }
}

impl Refusal {
    /// The id in [`Refusal::OtherUser`] for a connection whose user cannot be established. No real user has this id.
    pub const UNKNOWN_USER: u32 = u32::MAX;

    /// Returns the refusal for a process whose node id another live process already uses.
    #[must_use]
    pub(crate) const fn duplicate(node: u32) -> Refusal {
        Refusal::TooManyConnections(DUPLICATE | node as u64)
    }

    /// Returns the node id that two processes use, if `Refusal::duplicate` made this refusal.
    #[must_use]
    pub const fn duplicate_node(self) -> Option<u32> {
        match self {
            Refusal::TooManyConnections(detail) if detail >> 32 == DUPLICATE >> 32 => {
                Some(detail as u32)
            }
            _ => None,
        }
    }

    /// The length of an array that is indexed by `Refusal::code`.
    pub(crate) const CODES: usize = 19;

    /// The name of each refusal in counters and reports, indexed by its code. Code 0 is unused.
    pub(crate) const NAMES: [&str; Refusal::CODES] = [
        "",
        "wrong_cluster",
        "unknown_version",
        "unknown_node",
        "layout_differs",
        "wrong_core",
        "not_expected",
        "self_connection",
        "too_many_connections",
        "malformed",
        "too_slow",
        "shutting_down",
        "superseded",
        "wrong_port",
        "not_that_node",
        "not_allowed",
        "tls_needed",
        "other_founding",
        "other_user",
    ];

    /// Encodes the refusal as a GOODBYE frame.
    pub fn encode(self) -> Outgoing {
        let (code, detail) = self.parts();
        let wire = WireGoodbye {
            code: code.into(),
            reserved: [0; 6],
            detail: detail.into(),
        };
        Outgoing::bare(Kind::GOODBYE, wire.as_bytes())
    }

    /// Returns the complete bytes of a GOODBYE frame of `cluster`, for a socket that has no send
    /// queue.
    pub fn to_bytes(self, cluster: u64) -> Vec<u8> {
        let mut outbound =
            Outbound::new(cluster, FrameLimits::HANDSHAKE, HANDSHAKE_HEAD_BYTES_MAX, 1);
        outbound
            .push(self.encode())
            .expect("an empty queue takes a frame");
        outbound.next_chunk().to_vec()
    }

    /// Decodes the head of a GOODBYE frame.
    pub fn decode(head: &[u8]) -> Result<Refusal, BadHead> {
        let wire = WireGoodbye::read_from_bytes(head).map_err(|_| BadHead)?;
        let refusal = Refusal::from_parts(wire.code.get(), wire.detail.get()).ok_or(BadHead)?;
        // Unused bits of the detail must be zero, so that each refusal has only one encoding.
        if wire.reserved != [0; 6] || refusal.parts().1 != wire.detail.get() {
            return Err(BadHead);
        }
        Ok(refusal)
    }

    /// Returns the code and the detail that are sent on the wire.
    pub(crate) const fn parts(self) -> (u16, u64) {
        match self {
            Refusal::WrongCluster(cluster) => (1, cluster),
            Refusal::UnknownVersion { min, max } => (2, (min as u64) << 16 | max as u64),
            Refusal::UnknownNode(node) => (3, node as u64),
            Refusal::LayoutDiffers(digest) => (4, digest),
            Refusal::WrongCore { core, cores } => (5, (cores as u64) << 16 | core as u64),
            Refusal::NotExpected(node) => (6, node as u64),
            Refusal::SelfConnection => (7, 0),
            Refusal::TooManyConnections(most) => (8, most),
            Refusal::Malformed(reason) => (9, reason),
            Refusal::TooSlow => (10, 0),
            Refusal::ShuttingDown => (11, 0),
            Refusal::Superseded => (12, 0),
            Refusal::WrongPort => (13, 0),
            Refusal::NotThatNode(node) => (14, node as u64),
            Refusal::NotAllowed(kind) => (15, kind),
            Refusal::TlsNeeded => (16, 0),
            Refusal::OtherFounding => (17, 0),
            Refusal::OtherUser(user) => (18, user as u64),
        }
    }

    /// Returns the code on the wire, which also indexes the counters.
    pub(crate) const fn code(self) -> u16 {
        self.parts().0
    }

    fn from_parts(code: u16, detail: u64) -> Option<Refusal> {
        // These casts drop the upper bits. `decode` compares the full detail afterwards.
        let (high, low) = ((detail >> 16) as u16, detail as u16);
        Some(match code {
            1 => Refusal::WrongCluster(detail),
            2 => Refusal::UnknownVersion {
                min: high,
                max: low,
            },
            3 => Refusal::UnknownNode(detail as u32),
            4 => Refusal::LayoutDiffers(detail),
            5 => Refusal::WrongCore {
                core: low,
                cores: high,
            },
            6 => Refusal::NotExpected(detail as u32),
            7 => Refusal::SelfConnection,
            8 => Refusal::TooManyConnections(detail),
            9 => Refusal::Malformed(detail),
            10 => Refusal::TooSlow,
            11 => Refusal::ShuttingDown,
            12 => Refusal::Superseded,
            13 => Refusal::WrongPort,
            14 => Refusal::NotThatNode(detail as u32),
            15 => Refusal::NotAllowed(detail),
            16 => Refusal::TlsNeeded,
            17 => Refusal::OtherFounding,
            18 => Refusal::OtherUser(detail as u32),
            _ => return None,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn refusals_round_trip() {
        for refusal in [
            Refusal::WrongCluster(u64::MAX),
            Refusal::UnknownVersion { min: 3, max: 9 },
            Refusal::UnknownNode(7),
            Refusal::LayoutDiffers(8),
            Refusal::WrongCore { core: 3, cores: 4 },
            Refusal::NotExpected(5),
            Refusal::SelfConnection,
            Refusal::TooManyConnections(4096),
            Refusal::Malformed(13),
            Refusal::TooSlow,
            Refusal::ShuttingDown,
            Refusal::Superseded,
            Refusal::WrongPort,
            Refusal::NotThatNode(4),
            Refusal::NotAllowed(2),
            Refusal::TlsNeeded,
            Refusal::OtherUser(1001),
        ] {
            assert_eq!(Refusal::decode(&refusal.encode().head), Ok(refusal));
            // The name in reports must be the variant's name in snake case.
            let variant: String = format!("{refusal:?}")
                .chars()
                .take_while(|group_message| group_message.is_alphanumeric())
                .flat_map(|group_message| {
                    let gap = group_message.is_uppercase().then_some('_');
                    gap.into_iter().chain(group_message.to_lowercase())
                })
                .collect();
            assert_eq!(
                Some(Refusal::NAMES[usize::from(refusal.code())]),
                variant.strip_prefix('_')
            );
        }
        for bad in [
            [0u8; 16],
            [255; 16],
            *b"\x07\0\0\0\0\0\0\0\x01\0\0\0\0\0\0\0",
        ] {
            assert_eq!(Refusal::decode(&bad), Err(BadHead));
        }
    }
}
