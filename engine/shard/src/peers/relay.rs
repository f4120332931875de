//! The label of a relayed packet. The leader sends such a packet to one node at a distant site, which forwards it to
//! the other nodes of that site.
//!
//! ```text
//! u32 2^32 - 1 | u32 leader | u32 count | count times u32 receiver | packet
//! ```

use machine::ids::NodeId;
use raft::membership::MEMBERS_MAX;

/// The marker that begins a label, in the position where an ordinary packet has the length of its
/// message.
const LABEL_MARKER: u32 = u32::MAX;

/// The sender and the final receivers of a relayed packet.
#[derive(Debug, PartialEq, Eq)]
pub(crate) struct Label {
    pub(crate) leader: NodeId,
    pub(crate) receivers: Vec<NodeId>,
}

impl Label {
    pub(crate) fn encode(&self) -> Vec<u8> {
        let head = [LABEL_MARKER, self.leader.0, self.receivers.len() as u32].into_iter();
        let words = head.chain(self.receivers.iter().map(|node| node.0));
        words.flat_map(u32::to_le_bytes).collect()
    }

    /// Splits `bytes` into a label and the packet that follows it. Returns `None` if they do not
    /// begin with a valid label.
    pub(crate) fn parse(bytes: &[u8]) -> Option<(Self, &[u8])> {
        let rest = bytes.strip_prefix(&LABEL_MARKER.to_le_bytes())?;
        let (leader, rest) = rest.split_first_chunk()?;
        let (count, rest) = rest.split_first_chunk()?;
        let count =
            Some(u32::from_le_bytes(*count) as usize).filter(|count| *count <= MEMBERS_MAX)?;
        let (receivers, packet) = rest.split_at_checked(4 * count)?;
        let node = |word: &[u8; 4]| NodeId(u32::from_le_bytes(*word));
        let label = Self {
            leader: node(leader),
            receivers: receivers.as_chunks().0.iter().map(node).collect(),
        };
        Some((label, packet))
    }
}

#[test]
fn a_label_is_read_whole_or_not_at_all() {
    let label = Label {
        leader: NodeId(1),
        receivers: vec![NodeId(4), NodeId(5)],
    };
    let bytes = label.encode();
    assert!((0..bytes.len()).all(|end| Label::parse(&bytes[..end]).is_none()));
    let bytes = [&bytes[..], b"packet"].concat();
    assert_eq!(Label::parse(&bytes), Some((label, &b"packet"[..])));
}
