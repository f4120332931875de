//! The log record that stores a replica's hard state: its term, its vote, a known commit index, and
//! the snapshot on which its log is based.
//!
//! ```text
//!  0  u64  term
//!  8  u64  commit   an index that was known to be committed when the record was written
//! 16  u32  vote     node id, or 0 for no vote
//! 20  u32  flags    1: this replica has lost entries that it acknowledged
//!                   2: a base follows
//!                   4: the base was fetched from a peer
//!                   8: this replica may have forgotten a later term or vote
//!    with flag 2:
//! 24  u64  index    the base: a snapshot replaces the entries up to this index
//! 32  u64  term     the term of the entry at that index
//! 40  u128 digest   XXH3 of the snapshot's manifest
//! ```
//!
//! - Each record contains the full hard state, so only a group's newest record matters.
//! - With flag 1 (entries lost), the index and term in the log's record header say where the log ended
//!   before the loss. The index is 0 if that is unknown.
//! - With flag 8 (votes lost), an index of 1 in the record header says that the replica is vacant: its
//!   group lives on other nodes, and its earlier entries and its files are obsolete.

use machine::ids::{EntryId, Index, NodeId, Term};
use raft::config::Damage;
use raft::effects::HardState;
use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

/// The size in bytes of an encoded hard state that names no snapshot as its base.
pub(crate) const HARD_STATE_BYTES: usize = size_of::<Fixed>();
/// The size in bytes of an encoded hard state that names a snapshot as its base.
pub(crate) const HARD_STATE_BYTES_MAX: usize = HARD_STATE_BYTES + size_of::<WireBase>();

/// The index in the record header of a vacant replica's hard state.
pub(crate) const VACANT: Index = Index(1);

const ENTRIES_LOST: u32 = 1;
const VOTES_LOST: u32 = 8;
const BASED: u32 = 2;
const FETCHED: u32 = 4;

/// A replica's hard state as it is stored in the log.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct HardStateRecord {
    /// The replica's current term and its vote in that term.
    pub state: HardState,
    /// An index that is known to be committed. A restart may apply the entries up to this index,
    /// provided that they precede this record in the log.
    pub commit: Index,
    /// The kind of data that this replica has lost and not yet recovered.
    pub damage: Damage,
    /// The snapshot on which the log is based, if there is one.
    pub base: Option<Base>,
}

/// The durable snapshot that replaces a group's log entries up to an index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Base {
    /// The last entry that the snapshot covers.
    pub last: EntryId,
    /// The XXH3 hash of the snapshot's manifest.
    pub digest: u128,
    /// True if the snapshot was fetched from a peer. The entries that precede it in this node's log may
    /// then differ from those that the group committed.
    pub is_fetched: bool,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct Fixed {
    term: U64,
    commit: U64,
    vote: U32,
    flags: U32,
}

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct WireBase {
    index: U64,
    term: U64,
    digest: U128,
}

const _: () = assert!(HARD_STATE_BYTES == 24 && HARD_STATE_BYTES_MAX == 56);
const _: () = assert!(HARD_STATE_BYTES_MAX <= wal::HEAD_BYTES_MAX);

/// The error for bytes that are not a valid hard state record. It holds their length.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the log record with the term and vote ({0} bytes) is invalid")]
pub struct HardStateError(pub usize);

impl HardStateRecord {
    /// Appends the encoded record to `to`.
    pub fn encode(&self, to: &mut Vec<u8>) {
        let mut flags = match self.damage {
            Damage::None => 0,
            Damage::Entries => ENTRIES_LOST,
            Damage::Votes => VOTES_LOST,
        };
        if let Some(base) = self.base {
            flags |= BASED | if base.is_fetched { FETCHED } else { 0 };
        }
        let fixed = Fixed {
            term: self.state.term.0.into(),
            commit: self.commit.0.into(),
            vote: self.state.vote.map_or(0, |node| node.0).into(),
            flags: flags.into(),
        };
        to.extend_from_slice(fixed.as_bytes());
        if let Some(base) = self.base {
            let base = WireBase {
                index: base.last.index.0.into(),
                term: base.last.term.0.into(),
                digest: base.digest.into(),
            };
            to.extend_from_slice(base.as_bytes());
        }
    }

    /// Parses a record that was read from the disk.
    ///
    /// # Errors
    /// If its length or one of its values is invalid.
    pub fn parse(bytes: &[u8]) -> Result<Self, HardStateError> {
        let error = HardStateError(bytes.len());
        let (fixed, rest) = Fixed::read_from_prefix(bytes).map_err(|_| error)?;
        let flags = fixed.flags.get();
        let damage = match flags & !(BASED | FETCHED) {
            0 => Damage::None,
            ENTRIES_LOST => Damage::Entries,
            VOTES_LOST => Damage::Votes,
            _ => return Err(error),
        };
        let fits = flags & FETCHED == 0 || flags & BASED != 0;
        if !fits {
            return Err(error);
        }
        let base = if flags & BASED != 0 {
            let base = WireBase::read_from_bytes(rest).map_err(|_| error)?;
            Some(Base {
                last: EntryId {
                    index: Index(base.index.get()),
                    term: Term(base.term.get()),
                },
                digest: base.digest.get(),
                is_fetched: flags & FETCHED != 0,
            })
        } else if rest.is_empty() {
            None
        } else {
            return Err(error);
        };
        let vote = fixed.vote.get();
        Ok(Self {
            state: HardState {
                term: Term(fixed.term.get()),
                vote: (vote != 0).then_some(NodeId(vote)),
            },
            commit: Index(fixed.commit.get()),
            damage,
            base,
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_hard_state_survives_the_round_trip() {
        let base = |is_fetched| Base {
            last: EntryId {
                index: Index(70),
                term: Term(8),
            },
            digest: 0xabcd,
            is_fetched,
        };
        for vote in [None, Some(NodeId(3))] {
            for base in [None, Some(base(false)), Some(base(true))] {
                for damage in [Damage::None, Damage::Entries, Damage::Votes] {
                    let hard_state = HardStateRecord {
                        state: HardState {
                            term: Term(9),
                            vote,
                        },
                        commit: Index(4),
                        damage,
                        base,
                    };
                    let mut bytes = Vec::new();
                    hard_state.encode(&mut bytes);
                    assert_eq!(HardStateRecord::parse(&bytes), Ok(hard_state));
                    for end in 0..bytes.len() {
                        assert!(
                            HardStateRecord::parse(&bytes[..end]).is_err(),
                            "cut at {end}"
                        );
                    }
                    bytes[21] = 1;
                    assert!(HardStateRecord::parse(&bytes).is_err(), "an unknown flag");
                }
            }
        }
        assert_eq!(HardStateRecord::parse(&[0; 23]), Err(HardStateError(23)));
        assert_eq!(HardStateRecord::parse(&[0; 25]), Err(HardStateError(25)));
        let mut fetched = [0; 24];
        fetched[20] = 4;
        assert!(
            HardStateRecord::parse(&fetched).is_err(),
            "fetched, and nothing there"
        );
    }
}
