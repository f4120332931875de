//! Recovery: reads a core's log once, front to back, and restores every group.
//!
//! - A group begins with the state of its newest sound snapshot, or empty; the log is read on top of it.
//! - A later record of a group at an index supersedes that one and everything after it.
//! - Entries up to the commit index in any later record are applied at once and dropped; only the short tail above it
//!   stays in memory.
//! - Entries that the snapshot covers are not applied again, but stay in the log for followers that lag.
//! - A group that lost something keeps the entries before it, and counts as damaged (`losses`).
//! - A log that does not continue the state is *adrift*: its entries are dropped, and the group is damaged until a leader
//!   has sent everything again. Votes and terms are never dropped.

mod ending;
mod error;
mod reading;

use std::collections::{BTreeMap, VecDeque};

use raft::config::Damage;
use raft::ids::{EntryId, GroupId, Index};
use raft::membership::Membership;
use raft::state_machine::StateMachine;
use raft::term_log::TermLog;
use wal::{Lost, Record, Recovered, Visit};

pub use self::error::RecoverError;
use crate::group::entry::Entry;
use crate::group::hard_state::HardStateRecord;
use crate::group::manifest::Manifest;
use crate::group::receipt::Receipt;
use crate::group::shown_terms::ShownTerms;
use crate::recovery::losses::{self, GroupLosses, Losses};

/// What was recovered of one group.
#[derive(Debug)]
pub struct Recovering<M> {
    /// Its state machine, applied up to `applied`.
    pub machine: M,
    /// The highest level that the state machine knows.
    pub(crate) level: u8,
    /// The newest hard state.
    pub hard_state: HardStateRecord,
    /// The loss, as far as it is known.
    pub damage: Damage,
    losses: GroupLosses,
    /// Entries above `applied`.
    pub tail: VecDeque<Entry>,
    /// Known committed.
    commit: Index,
    /// The last entry applied to `machine`.
    applied: EntryId,
    /// What the snapshot reaches up to; index 0 without one.
    snapshot: EntryId,
    /// The configuration as of `log`'s beginning; `None` is that of the layout.
    membership: Option<Membership>,
    /// The terms of the entries held.
    log: TermLog,
    /// Receipts in applied entries.
    pub receipts: Vec<Receipt>,
    /// Configuration entries in the log.
    configurations: Vec<(Index, Membership)>,
    /// The newest one of those that do not count, since something before them is lost.
    pub(crate) behind_loss: Option<Membership>,
    /// The log does not lead on from the state.
    is_adrift: bool,
    /// What was applied was written again later: an installation took the log back, and it must be read anew.
    is_doubtful: bool,
    /// Where the log ended before it was damaged, if that is known.
    lost_end: Option<EntryId>,
    /// The same according to the newest hard state.
    recorded_end: Option<EntryId>,
    /// The entries that the log shows behind its first loss.
    shown_terms: ShownTerms,
    /// The last entry that the log shows, counted or not, as long as nothing was lost behind it.
    shown_end: Option<EntryId>,
    /// Something may be lost that superseded entries: what the log shows behind a loss may not be what was there last.
    pub is_ambiguous: bool,
    /// An operator declared the lost entries as never promised.
    is_accepted: bool,
    /// The state machine lacks the snapshot's state, so all later entries stay in `tail`.
    is_void: bool,
    /// Term and vote are newer than in the log.
    is_restated: bool,
    /// Entries up to here may not be what was agreed: a state came from a peer that the log before it does not lead to, or
    /// what superseded them is lost.
    overtaken: Option<Index>,
}

/// What the log shows of a group and does not count, since a state took its place.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Overtaken {
    /// Entries up to this one.
    Upto(Index),
    /// All entries.
    All,
}

/// All groups of a core while its log is read.
#[derive(Debug)]
pub struct Recovery<M> {
    groups: BTreeMap<GroupId, Recovering<M>>,
    losses: Losses,
    error: Option<RecoverError>,
    /// The end of the log is lost; only its marks have the last position.
    lacks_end: bool,
}

impl<M: StateMachine> Visit for Recovery<M> {
    fn shown(&mut self, recovered: &Recovered<'_>) {
        self.take(&recovered.record);
    }

    fn lost(&mut self, lost: Lost) {
        if let Lost::Unnamed { records, .. } = lost {
            self.losses.unnamed(records);
        }
        self.lacks_end |= lost == Lost::End;
        for (group, recovering) in &mut self.groups {
            recovering.is_ambiguous |= lost == Lost::End;
            recovering.lost(losses::concerns(lost, group.0));
        }
    }
}

impl<M: StateMachine> Recovery<M> {
    /// For these groups, each with its machine: empty, or as the snapshot that this manifest lists left it.
    #[must_use]
    pub fn new<'a>(groups: impl Iterator<Item = (GroupId, M, Option<&'a Manifest>)>) -> Self {
        let groups = groups
            .map(|(group, machine, manifest)| (group, Recovering::begin(machine, manifest)))
            .collect();
        Self {
            groups,
            losses: Losses::default(),
            error: None,
            lacks_end: false,
        }
    }

    /// Whether the end of the log is lost and only its marks have the last position.
    #[must_use]
    pub fn lacks_end(&self) -> bool {
        self.lacks_end
    }

    /// Keeps the group's entries from being applied, because its state machine is still empty.
    pub(crate) fn keep_unapplied(&mut self, group: GroupId) {
        if let Some(recovering) = self.groups.get_mut(&group) {
            recovering.is_void = true;
        }
    }

    pub(crate) fn machine_mut(&mut self, group: GroupId) -> Option<&mut M> {
        Some(&mut self.groups.get_mut(&group)?.machine)
    }

    /// Takes one record, in log order. After the first error nothing more is taken.
    pub fn take(&mut self, record: &Record<'_>) {
        if self.error.is_none() {
            self.error = self.try_take(record).err();
        }
    }

    fn try_take(&mut self, record: &Record<'_>) -> Result<(), RecoverError> {
        let group = GroupId(record.group);
        let recovering = self
            .groups
            .get_mut(&group)
            .ok_or(RecoverError::UnknownGroup(group.0))?;
        recovering.take(group, record, &mut self.losses)
    }

    /// What each group recovered, in the order of group ids.
    pub fn finish(mut self) -> Result<BTreeMap<GroupId, Recovering<M>>, RecoverError> {
        if let Some(error) = self.error {
            return Err(error);
        }
        for recovering in self.groups.values_mut() {
            let found = recovering.losses.damage(&self.losses);
            if recovering.losses.may_lack_its_end(&self.losses) {
                recovering.shown_end = None;
            }
            recovering.damage = worse(found, recovering.hard_state.damage);
        }
        Ok(self.groups)
    }
}

/// Lost votes are worse than lost entries.
pub(crate) fn worse(one: Damage, other: Damage) -> Damage {
    match (one, other) {
        (Damage::Votes, _) | (_, Damage::Votes) => Damage::Votes,
        (Damage::Entries, _) | (_, Damage::Entries) => Damage::Entries,
        (Damage::None, Damage::None) => Damage::None,
    }
}

#[cfg(test)]
mod tests {
    use raft::ids::{NodeId, Term};
    use raft::state_machine::{Admission, Command, Refusal};
    use wal::Kind;
    use wal::marks::GroupMark;
    use zerocopy::IntoBytes;

    use super::*;
    use crate::group::entry::EntryHead;
    use crate::group::hard_state::Base;
    use crate::group::manifest::FileId;

    /// A machine without a state.
    struct Idle;

    impl StateMachine for Idle {
        fn admit(&self, _operation: u8, _payload: &[u8]) -> Result<Admission, Refusal> {
            Err(Refusal::UnknownOperation)
        }

        fn apply(&mut self, _command: Command<'_>, _reply: &mut Vec<u8>) {}

        fn query(&self, _operation: u8, _payload: &[u8], _reply: &mut Vec<u8>) {}

        fn digest(&self) -> u128 {
            0
        }
    }

    const fn id(index: u64, term: u64) -> EntryId {
        EntryId {
            index: Index(index),
            term: Term(term),
        }
    }

    fn voter() -> Membership {
        Membership::of_voters(&[NodeId(1)]).expect("a voter")
    }

    /// A group after these entries were read or lost, with a snapshot up to entry 8 of term 3. Each entry has its
    /// predecessor as commit index.
    fn read(log: &[Result<(u64, u64), Lost>]) -> Recovering<Idle> {
        let manifest = Manifest {
            group: 0,
            last: id(8, 3),
            digest: 0,
            membership: voter(),
            image: FileId::default(),
            chapters: Vec::new(),
            sealed: Vec::new(),
        };
        let mut recovery = Recovery::new([(GroupId(0), Idle, Some(&manifest))].into_iter());
        for one in log {
            match *one {
                Ok((index, term)) => recovery.take(&Record {
                    group: 0,
                    index,
                    term,
                    kind: Kind::Entry,
                    head: EntryHead::command(Index(index - 1), 0, 0, 0, 0).as_bytes(),
                    payload: &[],
                    payload_crc: 0,
                }),
                Err(lost) => recovery.lost(lost),
            }
        }
        let mut groups = recovery.finish().expect("the log is this node's");
        groups.remove(&GroupId(0)).expect("it is there")
    }

    #[test]
    fn without_marks_the_log_says_where_it_ended_if_something_stands_behind_the_loss() {
        let named = |index| Err(Lost::Entry { group: 0, index });
        let turns = Err(Lost::Unnamed {
            records: Some(1),
            metadata: false,
            turns: true,
        });
        let cases = [
            (vec![Ok((9, 3)), named(10), Ok((11, 3))], Some(id(11, 3))),
            (vec![Ok((9, 3)), Ok((10, 3)), named(11)], None),
            (vec![Ok((9, 3)), turns, Ok((11, 3))], None),
        ];
        for (log, ended) in cases {
            let mut group = read(&log);
            assert_eq!(group.damage, Damage::Entries, "{log:?}");
            group.compare(None, false);
            assert_eq!(group.lost_end(), ended, "{log:?}");
        }
    }

    #[test]
    fn a_snapshot_of_its_own_behind_a_state_from_a_peer_is_no_loss() {
        let mark = GroupMark {
            term: 3,
            last_term: 3,
            last_index: 9,
            base: 6,
            ..GroupMark::default()
        };
        for (own, damage) in [(8, Damage::None), (5, Damage::Votes)] {
            let mut group = read(&[Ok((8, 3)), Ok((9, 3))]);
            group.hard_state.base = Some(Base {
                last: id(own, 3),
                digest: 0,
                is_fetched: false,
            });
            group.compare(Some(&mark), false);
            assert_eq!(group.damage, damage);
        }
    }

    #[test]
    fn what_superseded_entries_below_the_snapshot_is_lost_and_they_do_not_stand_in_for_it() {
        let unnamed = Lost::Unnamed {
            records: Some(1),
            metadata: false,
            turns: true,
        };
        // What has a name took the place of the entries from there on, and of no others.
        let named = Lost::Entry { group: 0, index: 5 };
        let old = [(3, 2), (4, 2), (5, 2), (6, 2)].map(Ok);
        let new = [(6, 3), (7, 3), (8, 3), (9, 3)].map(Ok);
        let upto = Some(Overtaken::Upto(Index(6)));
        for (lost, overtaken, held) in [(unnamed, upto, 7), (named, None, 3)] {
            let log: Vec<_> = [&old[..], &[Err(lost)], &new].concat();
            let mut group = read(&log);
            assert_eq!(group.overtaken(), overtaken, "{lost:?}");
            let restored = group.restored(&voter(), Some(Index(held)));
            assert_eq!(restored.snapshot, id(6, 3), "{lost:?}");
        }
        let mut group = read(&[&old[..], &new].concat());
        assert_eq!(group.overtaken(), None);
        let restored = group.restored(&voter(), Some(Index(3)));
        assert_eq!(restored.snapshot, id(3, 2));
    }

    #[test]
    fn what_a_leader_gave_again_from_below_the_snapshot_has_the_log_read_anew() {
        let log: Vec<_> = (5..=11).chain(6..=12).map(|index| Ok((index, 3))).collect();
        assert!(!read(&log[..7]).is_doubtful());
        assert!(read(&log).is_doubtful());
        let lost = Lost::Entry { group: 0, index: 6 };
        let given_and_lost = [&log[..7], &[Err(lost)]].concat();
        assert!(read(&given_and_lost).is_doubtful());
    }
}
