//! The handshake, which identifies both sides of a connection, checks that they are compatible, and
//! agrees on a version and a codec.
//!
//! ```text
//! dialer                       acceptor
//!    | -- HELLO ------------------> |   versions, cluster, role, node, core, incarnation, layout
//!    | <------------------ WELCOME -|   the version and codec chosen, the acceptor's own identity
//!    | -- WELCOME ----------------> |   between nodes from level 7 on: the dialer's identity
//!    |            or                |
//!    | <------------------ GOODBYE -|   the reason, then it closes
//! ```
//!
//! - The acceptor validates the HELLO, and the dialer validates the WELCOME by the same rules.
//! - A refusal has a typed reason that is sent to the other side, so that its user learns the
//!   cause.
//! - Two nodes with different layouts (members, groups, limits) never exchange an envelope.
//! - Two sides that know different [founding ids](crate::founding) never exchange a frame.
//! - This module performs no I/O and reads no clock.

use zerocopy::little_endian::{U16, U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::founding;
use crate::frame::{BadHead, Codec, Kind, VERSION_MAX, VERSION_MIN};
use crate::limits::HANDSHAKE_HEAD_BYTES_MAX;
use crate::placement::NodeCore;
use crate::refusal::Refusal;
use crate::transport::{Outgoing, Remote};

/// The highest format level that this version supports.
///
/// A cluster's level determines which formats and operations it may use. In a handshake between nodes, the version
/// fields carry levels. The frame format is the same at all levels.
pub const LEVEL_MAX: u8 = 7;

/// The first format level at which the handshake between nodes compares their founding ids.
pub(crate) const FOUNDING_LEVEL: u16 = 7;

/// The value that a client sends in place of a founding id if it knows none yet. It asks for the node's founding id.
pub(crate) const ANY_FOUNDING: u64 = u64::MAX;

/// The cluster that a client names in order to learn a node's cluster. No cluster has this number, so the node answers
/// with [`Refusal::WrongCluster`], which has its own. The node neither logs nor counts that refusal.
pub const WHICH_CLUSTER: u64 = u64::MAX;

/// The lowest format level at which a cluster runs, which every peer must therefore support.
pub const LEVEL_MIN: u8 = 6;

/// The newest version of the protocol between a client and a node. In this version a request may name, after its head,
/// the caller for whom the client acts.
pub(crate) const CLIENT_VERSION: u16 = 5;

/// Returns whether two cores may be connected as peers.
fn may_be_peers(own: NodeCore, other: NodeCore) -> bool {
    own == other || own.is_peer_of(other)
}

/// The conditions that a peer must meet to be accepted. They may change while the core runs.
#[derive(Clone, Debug)]
pub(crate) struct Demands {
    /// The format level that every peer must support.
    pub(crate) level: u8,
    /// The nodes that were removed from the cluster and must be refused.
    pub(crate) removed: Vec<u32>,
    /// The ids and incarnations of connected, live peers. Another process with one of these ids is
    /// refused.
    pub(crate) incumbents: Vec<(u32, u64)>,
}

impl Default for Demands {
    fn default() -> Self {
        Self {
            level: LEVEL_MIN,
            removed: Vec::new(),
            incumbents: Vec::new(),
        }
    }
}

impl Demands {
    /// Fails if another process with the dialer's node id is connected and alive.
    pub(crate) fn refuse_rival(&self, hello: &Hello) -> Result<(), Refusal> {
        let mut incumbents = self.incumbents.iter();
        match incumbents.any(|one| one.0 == hello.node && one.1 != hello.incarnation) {
            true => Err(Refusal::duplicate(hello.node)),
            false => Ok(()),
        }
    }
}

/// The role of the side that opens a connection.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[repr(u8)]
pub enum Role {
    /// A core of a node of the cluster.
    Peer = 0,
    /// A client.
    Client = 1,
}

/// The identity that a core presents in handshakes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Identity {
    /// The id of the core's cluster.
    pub cluster: u64,
    /// The id of the core's node.
    pub node: u32,
    /// The core's number on its node.
    pub core: u16,
    /// The number of cores of the node.
    pub cores: u16,
    /// A random number that is chosen at every start of the process.
    pub incarnation: u64,
    /// A digest of the cluster's members, groups and limits, on which peers must agree.
    pub layout_digest: u64,
    /// The founding id of the core's cluster, or 0 while the node knows none.
    pub founding: u64,
    /// The preferred compression between nodes. It is used if both nodes prefer the same codec.
    pub codec: Codec,
}

/// The first frame of a connection, sent by the side that connects (the dialer).
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Hello {
    /// The oldest version that the dialer supports.
    pub version_min: u16,
    /// The newest version that the dialer supports.
    pub version_max: u16,
    /// The dialer's role: a peer or a client.
    pub role: Role,
    /// The compression that the dialer prefers.
    pub codec: Codec,
    /// The number of the dialer's core, or 0 for a client.
    pub core: u16,
    /// The number of cores of the dialer's node, or 0 for a client.
    pub cores: u16,
    /// The node that the dialer expects to reach, or 0 for a client, which accepts any node.
    pub expected: u32,
    /// The dialer's node id, or 0 for a client.
    pub node: u32,
    /// The cluster that the dialer expects to reach.
    pub cluster: u64,
    /// The incarnation of the dialer's process, or 0 for a client.
    pub incarnation: u64,
    /// The digest of the dialer's layout. A client uses this field for the founding id that it expects, or `u64::MAX`
    /// if it knows none.
    pub layout_digest: u64,
}

/// The frame with which the accepting side (the acceptor) answers a valid HELLO.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Welcome {
    /// The version of all later frames.
    pub version: u16,
    /// The compression that both sides use for later frames.
    pub codec: Codec,
    /// The number of the acceptor's core.
    pub core: u16,
    /// The number of cores of the acceptor's node.
    pub cores: u16,
    /// The acceptor's node id.
    pub node: u32,
    /// The id of the acceptor's cluster.
    pub cluster: u64,
    /// The incarnation of the acceptor's process.
    pub incarnation: u64,
    /// The digest of the acceptor's layout.
    pub layout_digest: u64,
    /// The founding id of the acceptor, or 0 if it knows none. It is `None` if either side
    /// does not support level 7.
    pub founding: Option<u64>,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct WireHello {
    version_min: U16,
    version_max: U16,
    role: u8,
    codec: u8,
    core: U16,
    cores: U16,
    reserved: [u8; 2],
    expected: U32,
    node: U32,
    reserved_too: [u8; 4],
    cluster: U64,
    incarnation: U64,
    layout_digest: U64,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct WireWelcome {
    version: U16,
    codec: u8,
    reserved: u8,
    core: U16,
    cores: U16,
    node: U32,
    reserved_too: [u8; 4],
    cluster: U64,
    incarnation: U64,
    layout_digest: U64,
}

const _: () =
    assert!(size_of::<WireHello>() == 48 && size_of::<WireHello>() <= HANDSHAKE_HEAD_BYTES_MAX);
const _: () = assert!(size_of::<WireWelcome>() == 40);

impl Identity {
    pub(crate) const fn node_core(&self) -> NodeCore {
        let (core, cores) = (self.core, self.cores);
        NodeCore { core, cores }
    }

    /// Returns the WELCOME that presents this core to a peer.
    pub fn welcome(&self, version: u16, codec: Codec) -> Welcome {
        Welcome {
            version,
            codec,
            core: self.core,
            cores: self.cores,
            node: self.node,
            cluster: self.cluster,
            incarnation: self.incarnation,
            layout_digest: self.layout_digest,
            founding: (version >= FOUNDING_LEVEL).then_some(self.founding),
        }
    }
}

impl Hello {
    pub(crate) const fn node_core(&self) -> NodeCore {
        let (core, cores) = (self.core, self.cores);
        NodeCore { core, cores }
    }

    /// Returns the description of the dialer that the accepting core reports in its `Opened` event.
    pub(crate) const fn remote(&self) -> Remote {
        let (node, incarnation) = (self.node, self.incarnation);
        match self.role {
            Role::Peer => Remote::Peer { node, incarnation },
            Role::Client => Remote::Client,
        }
    }

    /// Returns the HELLO that the core `identity` sends when it dials `node`.
    pub fn from_peer(identity: &Identity, node: u32) -> Hello {
        Hello {
            version_min: LEVEL_MIN.into(),
            version_max: LEVEL_MAX.into(),
            role: Role::Peer,
            codec: identity.codec,
            core: identity.core,
            cores: identity.cores,
            expected: node,
            node: identity.node,
            cluster: identity.cluster,
            incarnation: identity.incarnation,
            layout_digest: identity.layout_digest,
        }
    }

    /// Returns the HELLO that a client sends.
    pub fn from_client(cluster: u64, codec: Codec) -> Hello {
        Hello {
            version_min: VERSION_MIN,
            version_max: VERSION_MAX,
            role: Role::Client,
            codec,
            core: 0,
            cores: 0,
            expected: 0,
            node: 0,
            cluster,
            incarnation: 0,
            layout_digest: 0,
        }
    }

    /// Encodes the HELLO as a frame.
    pub fn encode(&self) -> Outgoing {
        let wire = WireHello {
            version_min: self.version_min.into(),
            version_max: self.version_max.into(),
            role: self.role as u8,
            codec: self.codec as u8,
            core: self.core.into(),
            cores: self.cores.into(),
            reserved: [0; 2],
            expected: self.expected.into(),
            node: self.node.into(),
            reserved_too: [0; 4],
            cluster: self.cluster.into(),
            incarnation: self.incarnation.into(),
            layout_digest: self.layout_digest.into(),
        };
        Outgoing::bare(Kind::HELLO, wire.as_bytes())
    }

    /// Decodes the head of a HELLO frame.
    pub fn decode(head: &[u8]) -> Result<Hello, BadHead> {
        let wire = WireHello::read_from_bytes(head).map_err(|_| BadHead)?;
        if wire.reserved != [0; 2] || wire.reserved_too != [0; 4] {
            return Err(BadHead);
        }
        Ok(Hello {
            version_min: wire.version_min.get(),
            version_max: wire.version_max.get(),
            role: match wire.role {
                0 => Role::Peer,
                1 => Role::Client,
                _ => return Err(BadHead),
            },
            codec: Codec::try_from(wire.codec).map_err(|_| BadHead)?,
            core: wire.core.get(),
            cores: wire.cores.get(),
            expected: wire.expected.get(),
            node: wire.node.get(),
            cluster: wire.cluster.get(),
            incarnation: wire.incarnation.get(),
            layout_digest: wire.layout_digest.get(),
        })
    }

    /// Validates the HELLO on the accepting side, and returns the WELCOME or the reason to refuse.
    /// `is_member` reports whether a node may belong to the cluster.
    pub fn answer(
        &self,
        own: &Identity,
        is_member: impl FnOnce(u32) -> bool,
    ) -> Result<Welcome, Refusal> {
        self.answer_demanding(own, is_member, LEVEL_MIN)
    }

    /// Acts as `answer`, but accepts only peers that support this format level.
    pub(crate) fn answer_demanding(
        &self,
        own: &Identity,
        is_member: impl FnOnce(u32) -> bool,
        level: u8,
    ) -> Result<Welcome, Refusal> {
        let (min, max) = match self.role {
            Role::Peer => (level.into(), LEVEL_MAX.into()),
            Role::Client if self.version_max == CLIENT_VERSION => (VERSION_MIN, CLIENT_VERSION),
            Role::Client => (VERSION_MIN, VERSION_MAX),
        };
        if self.cluster != own.cluster {
            return Err(Refusal::WrongCluster(own.cluster));
        }
        let version = self.version_max.min(max);
        if version < self.version_min.max(min) {
            return Err(Refusal::UnknownVersion { min, max });
        }
        if self.role == Role::Peer {
            if self.node == own.node {
                let checks_address = self.expected == own.node;
                return Err(
                    match checks_address && self.incarnation != own.incarnation {
                        true => Refusal::duplicate(own.node),
                        false => Refusal::SelfConnection,
                    },
                );
            }
            if !is_member(self.node) {
                return Err(Refusal::UnknownNode(self.node));
            }
            if self.expected != own.node {
                return Err(Refusal::NotExpected(own.node));
            }
            if !may_be_peers(own.node_core(), self.node_core()) {
                return Err(Refusal::WrongCore {
                    core: own.core,
                    cores: own.cores,
                });
            }
            if self.layout_digest != own.layout_digest {
                return Err(Refusal::LayoutDiffers(own.layout_digest));
            }
        }
        if self.role == Role::Client {
            return self.welcome_client(own, version);
        }
        // Two nodes use a codec only if both prefer it.
        let codec = [Codec::None, self.codec][usize::from(self.codec == own.codec)];
        Ok(own.welcome(version, codec))
    }

    fn welcome_client(&self, own: &Identity, version: u16) -> Result<Welcome, Refusal> {
        if self.layout_digest != ANY_FOUNDING {
            founding::compare(own.founding, self.layout_digest)?;
        }
        Ok(Welcome {
            // A client of version 0.1.3 sends 0 in this field, and would refuse a WELCOME that has a founding id.
            founding: (self.layout_digest != 0).then_some(own.founding),
            ..own.welcome(version, self.codec)
        })
    }
}

/// Returns whether node `from` dials node `to`. The lower id dials the higher, so that a pair of
/// cores has one connection.
pub(crate) const fn dials(from: u32, to: u32) -> bool {
    from < to
}

impl Welcome {
    pub(crate) const fn node_core(&self) -> NodeCore {
        let (core, cores) = (self.core, self.cores);
        NodeCore { core, cores }
    }

    /// Encodes the WELCOME as a frame.
    pub fn encode(&self) -> Outgoing {
        let wire = WireWelcome {
            version: self.version.into(),
            codec: self.codec as u8,
            reserved: 0,
            core: self.core.into(),
            cores: self.cores.into(),
            node: self.node.into(),
            reserved_too: [0; 4],
            cluster: self.cluster.into(),
            incarnation: self.incarnation.into(),
            layout_digest: self.layout_digest.into(),
        };
        let mut frame = Outgoing::bare(Kind::WELCOME, wire.as_bytes());
        let founding = self.founding.into_iter().flat_map(u64::to_le_bytes);
        frame.head.extend(founding);
        frame
    }

    /// Decodes the head of a WELCOME frame.
    pub fn decode(head: &[u8]) -> Result<Welcome, BadHead> {
        let (wire, rest) = WireWelcome::read_from_prefix(head).map_err(|_| BadHead)?;
        let founding = match rest {
            [] => None,
            _ => Some(u64::from_le_bytes(rest.try_into().map_err(|_| BadHead)?)),
        };
        if wire.reserved != 0 || wire.reserved_too != [0; 4] {
            return Err(BadHead);
        }
        Ok(Welcome {
            version: wire.version.get(),
            codec: Codec::try_from(wire.codec).map_err(|_| BadHead)?,
            core: wire.core.get(),
            cores: wire.cores.get(),
            node: wire.node.get(),
            cluster: wire.cluster.get(),
            incarnation: wire.incarnation.get(),
            layout_digest: wire.layout_digest.get(),
            founding,
        })
    }

    /// Validates the WELCOME on the dialling side, against the `hello` that it answers.
    pub(crate) fn check(&self, hello: &Hello) -> Result<(), Refusal> {
        if self.cluster != hello.cluster {
            return Err(Refusal::WrongCluster(hello.cluster));
        }
        if !(hello.version_min..=hello.version_max).contains(&self.version) {
            return Err(Refusal::UnknownVersion {
                min: hello.version_min,
                max: hello.version_max,
            });
        }
        if self.codec != Codec::None && self.codec != hello.codec {
            return Err(Refusal::Malformed(0));
        }
        if hello.role == Role::Client {
            return Ok(());
        }
        if self.founding.is_some() != (self.version >= FOUNDING_LEVEL) {
            return Err(Refusal::Malformed(0));
        }
        if self.node == hello.node {
            return Err(Refusal::SelfConnection);
        }
        if self.node != hello.expected {
            return Err(Refusal::NotExpected(hello.node));
        }
        if !may_be_peers(hello.node_core(), self.node_core()) {
            return Err(Refusal::WrongCore {
                core: hello.core,
                cores: hello.cores,
            });
        }
        if self.layout_digest != hello.layout_digest {
            return Err(Refusal::LayoutDiffers(hello.layout_digest));
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn own() -> Identity {
        Identity {
            cluster: 0xC1,
            node: 2,
            core: 1,
            cores: 4,
            incarnation: 77,
            layout_digest: 0xD1,
            founding: 0xF1,
            codec: Codec::None,
        }
    }

    fn hello() -> Hello {
        Hello::from_peer(
            &Identity {
                node: 1,
                incarnation: 66,
                ..own()
            },
            2,
        )
    }

    fn answer(hello: Hello) -> Result<Welcome, Refusal> {
        let hello = Hello::decode(&hello.encode().head).expect("what was encoded");
        hello.answer(&own(), |node| node <= 3)
    }

    #[test]
    fn those_who_belong_together_agree() {
        let welcome = answer(hello()).expect("all matches");
        assert_eq!(
            (welcome.version, welcome.node, welcome.incarnation),
            (LEVEL_MAX.into(), 2, 77)
        );
        let decoded = Welcome::decode(&welcome.encode().head);
        assert_eq!(decoded, Ok(welcome));
        assert_eq!(welcome.check(&hello()), Ok(()));
        let client = Hello::from_client(0xC1, Codec::Lz4);
        assert_eq!(answer(client).map(|welcome| welcome.codec), Ok(Codec::Lz4));
        assert_eq!(
            answer(client)
                .expect("clients need no layout")
                .check(&client),
            Ok(())
        );
    }

    #[test]
    fn the_acceptor_refuses_by_name() {
        let check = |change: fn(&mut Hello), refusal| {
            let mut hello = hello();
            change(&mut hello);
            assert_eq!(answer(hello), Err(refusal));
        };
        let version = Refusal::UnknownVersion { min: 6, max: 7 };
        let core = Refusal::WrongCore { core: 1, cores: 4 };
        check(|it| it.cluster = 5, Refusal::WrongCluster(0xC1));
        check(|it| (it.version_min, it.version_max) = (8, 9), version);
        check(|it| (it.version_min, it.version_max) = (1, 5), version);
        check(|it| it.node = 9, Refusal::UnknownNode(9));
        check(|it| it.layout_digest = 1, Refusal::LayoutDiffers(0xD1));
        check(|it| it.core = 0, core);
        check(|it| it.expected = 3, Refusal::NotExpected(2));
        check(
            |it| *it = Hello::from_peer(&own(), 2),
            Refusal::SelfConnection,
        );
        check(|it| it.node = 2, Refusal::duplicate(2));
    }

    #[test]
    fn nodes_with_different_numbers_of_cores_connect_the_cores_that_share_groups() {
        for (core, cores, is_accepted) in [(1, 2, true), (2, 3, true), (0, 2, false), (0, 0, false)]
        {
            let hello = Hello {
                core,
                cores,
                ..hello()
            };
            let welcome = answer(hello);
            assert_eq!(
                welcome.and_then(|welcome| welcome.check(&hello)).is_ok(),
                is_accepted,
                "{hello:?}"
            );
        }
    }

    #[test]
    fn the_dialer_refuses_by_name() {
        let check = |change: fn(&mut Welcome), refusal| {
            let mut welcome = answer(hello()).expect("all matches");
            change(&mut welcome);
            assert_eq!(welcome.check(&hello()), Err(refusal));
        };
        check(|it| it.cluster = 5, Refusal::WrongCluster(0xC1));
        check(
            |it| it.version = 5,
            Refusal::UnknownVersion { min: 6, max: 7 },
        );
        check(|it| it.codec = Codec::Lz4, Refusal::Malformed(0));
        check(|it| it.node = 1, Refusal::SelfConnection);
        check(|it| it.node = 3, Refusal::NotExpected(1));
        check(|it| it.core = 0, Refusal::WrongCore { core: 1, cores: 4 });
        check(|it| it.layout_digest = 1, Refusal::LayoutDiffers(0xD1));
    }
}
