//! Records of connections that were refused or closed with an error, for the node's log.

use std::fmt;
use std::net::IpAddr;

use crate::connection::End;
use crate::refusal::Refusal;
use crate::tls::name::Holder;
use crate::tls::pass::rights_of;

/// A connection that was refused or closed, with the other side's identity and the reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Ended {
    /// The remote IP address, if the connection was incoming.
    pub from: Option<IpAddr>,
    /// The node that was dialled, if the connection was outgoing.
    pub dialled: Option<u32>,
    /// The identity in the other side's verified certificate.
    pub holder: Option<Holder>,
    /// The reason why the connection ended.
    pub why: End,
}

impl Ended {
    /// Returns whether the reason is routine and not worth logging: a node shut down, or a newer
    /// connection replaced this one.
    #[must_use]
    pub const fn is_everyday(&self) -> bool {
        matches!(
            self.why,
            End::Refused(Refusal::ShuttingDown | Refusal::Superseded)
                | End::Told(Refusal::ShuttingDown | Refusal::Superseded)
        )
    }
}

impl fmt::Display for Ended {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.dialled, self.from) {
            (Some(node), _) => write!(f, "connection to node {node}")?,
            (None, Some(from)) => write!(f, "connection from {}", from.to_canonical())?,
            (None, None) => f.write_str("connection from an unknown address")?,
        }
        if let (Some(holder), None) = (self.holder, self.dialled) {
            write!(f, " ({holder})")?;
        }
        match self.why {
            End::Refused(refusal) => {
                f.write_str(" refused: ")?;
                write_refusal(f, refusal)
            }
            End::Damaged(error) => write!(f, " closed, the received data is invalid: {error}"),
            End::Insecure(fault) if fault.is_told() => write!(f, " closed: {fault}"),
            End::Insecure(fault) => write!(f, " refused: {fault}"),
            End::Told(refusal) => write!(f, " closed by the other end, it says: {refusal}"),
        }
    }
}

/// Describes a refusal for the log of the side that refused. The `Display` text of `Refusal` does not fit there,
/// because it is worded for the side that was refused.
fn write_refusal(f: &mut fmt::Formatter<'_>, refusal: Refusal) -> fmt::Result {
    match refusal {
        Refusal::WrongCluster(ours) => {
            write!(f, "it is for another cluster, this one is {ours}")
        }
        Refusal::UnknownVersion { min, max } => write!(
            f,
            "it supports none of the protocol versions {min} to {max}; upgrade the older side"
        ),
        Refusal::UnknownNode(node) => write!(f, "node {node} is no member of this cluster"),
        Refusal::LayoutDiffers(_) => f.write_str(
            "its members, groups, limits, rules or application differ from those of this node, \
                 or the two were not restored to the same time of one backup",
        ),
        Refusal::WrongCore { core, cores } => {
            write!(
                f,
                "it expects another core, but this is core {core} of {cores}; check the addresses and the number of cores"
            )
        }
        Refusal::NotExpected(node) => {
            write!(
                f,
                "it expects another node, or node {node} should open this connection; check the addresses"
            )
        }
        Refusal::SelfConnection => f.write_str("this node connected to itself"),
        Refusal::TooManyConnections(most) => match refusal.duplicate_node() {
            Some(node) => write!(f, "it is a second process that runs as node {node}"),
            None => write!(f, "there are too many connections, at most {most}"),
        },
        Refusal::Malformed(_) => f.write_str("it sent a malformed or unexpected frame"),
        Refusal::TooSlow => f.write_str("the other end is too slow, or silent"),
        Refusal::ShuttingDown => f.write_str("this node is shutting down"),
        Refusal::Superseded => f.write_str("a newer connection replaced it"),
        Refusal::NotThatNode(node) => {
            write!(f, "it claims to be node {node} without its certificate")
        }
        Refusal::NotAllowed(kind) => f.write_str(rights_of(kind)),
        Refusal::TlsNeeded => f.write_str("it does not use TLS, which this node requires"),
        Refusal::OtherFounding => {
            f.write_str("it belongs to another cluster with the same number; check the addresses")
        }
        Refusal::OtherUser(_) => write!(f, "{refusal}"),
        Refusal::WrongPort => f.write_str("this port serves only TigerBeetle clients"),
    }
}

#[test]
fn it_says_who_and_why() {
    let from = Some(IpAddr::from([10, 0, 0, 7]));
    let ended = |from, dialled, why| {
        let holder = Some(Holder::Node(3));
        let ended = Ended {
            from,
            dialled,
            holder,
            why,
        };
        ended.to_string()
    };
    assert_eq!(
        ended(from, None, End::Refused(Refusal::WrongCluster(7))),
        "connection from 10.0.0.7 (node/3) refused: it is for another cluster, this one is 7"
    );
    assert_eq!(
        ended(None, Some(2), End::Told(Refusal::UnknownNode(3))),
        "connection to node 2 closed by the other end, it says: node 3 is not a member of the cluster"
    );
}
