//! Authorisation: the rights that a certificate grants on a connection to a node.
//!
//! | holder | may |
//! |---|---|
//! | node | take part in Raft as that node, fetch files, and send its gateway's requests |
//! | client | use the ledger, and read the cluster's layout |
//! | auditor | read the ledger, the status of nodes and the list of members |
//! | operator | read the status of nodes, and administer the cluster |
//! | region | take part in transfers between regions at a peering port, and nothing else |

use crate::frame::{BadHead, Kind};
use crate::handshake::{Hello, Role};
use crate::inspect::{InspectHead, Topic};
use crate::refusal::Refusal;
use crate::request::{CORE, RequestHead};
use crate::tls::name::Holder;
use crate::transport::Frame;

/// A function that returns whether a holder may request an operation. The engine supplies it,
/// because only the engine knows the operations.
pub type Allows = fn(&Holder, u8) -> bool;

/// The identity and the rights of a connection's other side, taken from its verified certificate.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Pass {
    pub holder: Holder,
    /// The function that decides which operations the holder may request.
    pub allows: Allows,
}

impl Pass {
    /// Checks that the holder may send this HELLO. A peer must present the certificate of the node
    /// that it claims to be.
    ///
    /// # Errors
    /// Returns `NotThatNode` otherwise.
    pub(crate) fn check_hello(&self, hello: &Hello) -> Result<(), Refusal> {
        match hello.role {
            Role::Peer => self.check_node(hello.node),
            Role::Client => Ok(()),
        }
    }

    /// Checks that the certificate belongs to `node`.
    ///
    /// # Errors
    /// Returns `NotThatNode` otherwise.
    pub(crate) fn check_node(&self, node: u32) -> Result<(), Refusal> {
        match self.holder == Holder::Node(node) {
            true => Ok(()),
            false => Err(Refusal::NotThatNode(node)),
        }
    }

    /// Checks that the holder may send this frame on a client connection.
    ///
    /// # Errors
    /// Returns `NotAllowed` if the holder lacks the right, and `Malformed` if the frame's head is
    /// invalid.
    pub(crate) fn check_frame(&self, frame: &Frame) -> Result<(), Refusal> {
        let malformed = |BadHead| Refusal::Malformed(0);
        let is_allowed = match (frame.kind, self.holder) {
            (_, Holder::Node(_)) => true,
            (Kind::INSPECT, Holder::Client(_)) => {
                let head = InspectHead::decode(&frame.head).map_err(malformed)?;
                head.topic == Topic::Layout
            }
            (Kind::INSPECT, Holder::Operator(_)) => {
                let head = InspectHead::decode(&frame.head).map_err(malformed)?;
                head.topic != Topic::Busiest
            }
            (Kind::INSPECT, Holder::Region(_)) => false,
            (Kind::INSPECT, _) => true,
            _ => {
                let (head, _name) = RequestHead::split_name(&frame.head);
                let head = RequestHead::decode(head).map_err(malformed)?;
                let is_report = head.group == CORE && frame.bulk.is_empty();
                is_report && matches!(self.holder, Holder::Auditor(_))
                    || (self.allows)(&self.holder, head.operation)
            }
        };
        match is_allowed {
            true => Ok(()),
            false => Err(Refusal::NotAllowed(kind_of(&self.holder))),
        }
    }
}

/// Returns the code of the holder's role, which `Refusal::NotAllowed` carries.
const fn kind_of(holder: &Holder) -> u64 {
    match holder {
        Holder::Node(_) => 0,
        Holder::Client(_) => 1,
        Holder::Auditor(_) => 2,
        Holder::Operator(_) => 3,
        Holder::Region(_) => 4,
    }
}

/// Returns a text that explains the rights of the role with the code `kind`, for a `NotAllowed`
/// refusal.
#[must_use]
pub(crate) const fn rights_of(kind: u64) -> &'static str {
    match kind {
        1 => "a client's certificate only uses the ledger; use that of an operator or auditor",
        2 => "an auditor's certificate only reads",
        3 => {
            "an operator's certificate reads the state of nodes and administers the cluster; it cannot use the ledger"
        }
        4 => "a region's certificate is only for peering ports",
        _ => "one end has refused the other's certificate; the node's log says which",
    }
}
