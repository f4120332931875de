//! The record with which a replica describes its log to a peer, when replicas compare their logs.
//!
//! ```text
//!  0  u64  group
//!  8  u64  term
//! 16  u64  term, u64 index  of the last entry
//! 32  u64  term, u64 index  of the last entry known to be committed
//! 48  u64  term, u64 index  of the most up-to-date log end that the sender knows of
//! 64  u64  flags
//! ```

use machine::ids::{EntryId, GroupId, Index, Term};
use raft::message::NUMBER_MAX;
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, IntoBytes};

/// Flag: the operator of the sending node has accepted the group's loss of data.
pub(crate) const ACCEPTS_LOSS: u64 = 1;
/// Flag: the replica has lost nothing, and is not waiting for peers to confirm its log.
pub(crate) const IS_COMPLETE: u64 = 2;
/// Flag: the replica has not lost its votes.
pub(crate) const HAS_VOTES: u64 = 4;
/// Flag: the replica is the leader.
pub(crate) const IS_LEADER: u64 = 8;
/// Flag: the replica can reach a quorum, but the group cannot work because too many of those replicas are damaged.
pub(crate) const IS_HALTED: u64 = 16;
/// Flag in a reply: the replier's log contains the requester's last entry.
pub(crate) const HAS_LAST: u64 = 32;
/// Flag in a reply: the replier's log lacks the requester's last committed entry, or has a different entry at that
/// index.
pub(crate) const LACKS_COMMIT: u64 = 64;

type Wire = [U64; 9];

/// A replica's summary of its term, its log and its health.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct Standing {
    pub(crate) group: GroupId,
    pub(crate) term: Term,
    pub(crate) last: EntryId,
    pub(crate) commit: EntryId,
    pub(crate) best: EntryId,
    pub(crate) flags: u64,
}

impl Standing {
    pub(crate) const fn has(&self, flag: u64) -> bool {
        self.flags & flag != 0
    }

    pub(crate) fn encode(&self, to: &mut Vec<u8>) {
        let Self {
            last, commit, best, ..
        } = self;
        let wire: Wire = [
            self.group.0,
            self.term.0,
            last.term.0,
            last.index.0,
            commit.term.0,
            commit.index.0,
            best.term.0,
            best.index.0,
            self.flags,
        ]
        .map(U64::new);
        to.extend_from_slice(wire.as_bytes());
    }

    /// Parses a list of records. Returns `None` if one is incomplete or has an impossible number.
    pub(crate) fn parse_all(bytes: &[u8]) -> Option<Vec<Self>> {
        let id = |term, index| EntryId {
            term: Term(term),
            index: Index(index),
        };
        let parse = |wire: &Wire| {
            let numbers = wire.map(U64::get);
            let is_plausible = numbers[1..8].iter().all(|number| *number <= NUMBER_MAX / 2);
            is_plausible.then(|| Self {
                group: GroupId(numbers[0]),
                term: Term(numbers[1]),
                last: id(numbers[2], numbers[3]),
                commit: id(numbers[4], numbers[5]),
                best: id(numbers[6], numbers[7]),
                flags: numbers[8],
            })
        };
        let records = <[Wire]>::ref_from_bytes(bytes).ok()?;
        records.iter().map(parse).collect()
    }
}

#[test]
fn a_standing_survives_the_round_trip_and_bad_bytes_are_refused() {
    let mut bytes: Vec<u8> = (1..=9_u64).flat_map(u64::to_le_bytes).collect();
    let parsed = Standing::parse_all(&bytes).expect("one record");
    assert_eq!(
        (parsed[0].last.term, parsed[0].best.index),
        (Term(3), Index(8))
    );
    let mut again = Vec::new();
    parsed[0].encode(&mut again);
    assert_eq!(again, bytes);
    assert_eq!(Standing::parse_all(&bytes[1..]), None);
    bytes[15] = 0xff;
    assert_eq!(Standing::parse_all(&bytes), None, "no term is that high");
}
