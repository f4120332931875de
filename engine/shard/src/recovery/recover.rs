//! Replays a core's log once, from front to back, and rebuilds the state of every group.
//!
//! - A group begins with the state of its newest valid snapshot, or with the empty state, and the
//!   log is replayed on top of that.
//! - A later entry of a group supersedes the earlier entry at the same index and everything after
//!   it.
//! - An entry is applied and dropped from memory as soon as a later record shows that it is
//!   committed. Only the short uncommitted tail stays in memory.
//! - Entries that the snapshot covers are not applied again, but stay in the log for lagging
//!   followers.
//! - A group that lost a record keeps the entries before the loss, and counts as damaged.
//! - A log that does not continue from the state machine's last applied entry is *adrift*. Its entries
//!   are dropped, and the group counts as damaged until a leader has sent them again. Terms and votes
//!   are never dropped.

mod ending;
mod error;
mod reading;

use std::collections::{BTreeMap, VecDeque};

use machine::ids::{EntryId, GroupId, Index};
use machine::state_machine::StateMachine;
use raft::config::Damage;
use raft::membership::Membership;
use raft::term_log::TermLog;
use wal::{Lost, Record, Recovered, Visit};

pub use self::error::RecoverError;
use crate::group::entry::Entry;
use crate::group::hard_state::HardStateRecord;
use crate::group::manifest::Manifest;
use crate::group::receipt::Receipt;
use crate::group::shown_terms::ShownTerms;
use crate::recovery::losses::{GroupLosses, Losses};

/// The state of one group during and after the replay of the log.
#[derive(Debug)]
pub(crate) struct Recovering {
    /// The group's state machine, to which all entries up to `applied` have been applied.
    pub machine: Box<dyn StateMachine>,
    /// The highest format level that was passed to the state machine.
    pub(crate) level: u8,
    /// The newest hard state that was read.
    pub hard_state: HardStateRecord,
    /// The kind of data that the group is known to have lost.
    pub damage: Damage,
    losses: GroupLosses,
    /// The entries after `applied`, which have not been applied yet.
    pub tail: VecDeque<Entry>,
    /// The highest index that is known to be committed.
    commit: Index,
    /// The last entry applied to `machine`.
    applied: EntryId,
    /// The unpacked bytes of the entries that were applied to `machine`.
    pub(crate) replayed_bytes: u64,
    /// The last entry that the loaded snapshot covers. Its index is 0 without a snapshot.
    snapshot: EntryId,
    /// The hash of the loaded snapshot's manifest.
    snapshot_digest: u128,
    /// The configuration at the beginning of `log`. `None` stands for the initial configuration
    /// from the layout.
    membership: Option<Membership>,
    /// The terms of the entries that were accepted so far.
    log: TermLog,
    /// The upload receipts that were found in applied entries.
    pub receipts: Vec<Receipt>,
    /// The configuration entries in the log, with their indexes.
    configurations: Vec<(Index, Membership)>,
    /// The newest configuration among the entries that are ignored because they follow a lost
    /// entry.
    pub(crate) behind_loss: Option<Membership>,
    /// True if the entries in the log do not continue from the state machine's last applied entry.
    is_adrift: bool,
    /// True if an entry that was already applied appears again later in the log, as after a
    /// snapshot installation. The group's log must then be replayed a second time.
    is_doubtful: bool,
    /// The last entry of the log before it was damaged, if that is known.
    lost_end: Option<EntryId>,
    /// The last entry of the log before a loss, as the newest hard state records it.
    recorded_end: Option<EntryId>,
    /// The terms of the entries that were found after the first loss.
    shown_terms: ShownTerms,
    /// The last entry that was found in the log, even if it is ignored. It is `None` if a later
    /// entry may have been lost.
    shown_end: Option<EntryId>,
    /// True if a lost record may have superseded entries, so that the entries which were found
    /// around the loss may be outdated.
    pub is_ambiguous: bool,
    /// True if an operator has accepted the loss, so that the lost entries count as never
    /// acknowledged.
    is_accepted: bool,
    /// True if the state machine does not hold the snapshot's state. All later entries then stay in
    /// `tail`.
    is_void: bool,
    /// True if the group's last record says that the replica has given up its data.
    pub(crate) is_vacant: bool,
    /// True if the watermarks file beside the log had a newer term or vote than the log. The term and
    /// vote must then be written to the log again.
    pub(crate) is_restated: bool,
    /// True if `hard_state` names a base snapshot that has not been recorded in the log yet.
    pub(crate) is_base_unwritten: bool,
    /// The index up to which the log's entries may differ from the committed ones and must be
    /// discarded. Either a snapshot from a peer replaced them, or the entries that superseded them
    /// are lost.
    overtaken: Option<Index>,
}

/// The entries of a group that are still in the log but must be discarded, because a snapshot has
/// superseded them.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Overtaken {
    /// The entries up to and including this index.
    Upto(Index),
    /// All entries of the group.
    All,
}

/// The state of all groups of a core during the replay of its log.
#[derive(Debug)]
pub(crate) struct Recovery {
    groups: BTreeMap<GroupId, Recovering>,
    losses: Losses,
    error: Option<RecoverError>,
    /// True if the end of the log is lost, so that only the watermarks beside the log record the
    /// last position.
    lacks_end: bool,
}

impl Visit for Recovery {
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
            recovering.lost(lost, *group);
        }
    }
}

impl Recovery {
    /// Prepares the replay for these groups. Each state machine is either empty or holds the
    /// snapshot of the given manifest.
    #[must_use]
    pub(crate) fn new<'a>(
        groups: impl Iterator<Item = (GroupId, Box<dyn StateMachine>, Option<&'a Manifest>)>,
    ) -> Self {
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

    /// Returns whether the end of the log is lost, so that only the watermarks beside the log
    /// record the last position.
    #[must_use]
    pub(crate) fn lacks_end(&self) -> bool {
        self.lacks_end
    }

    /// Prevents the group's entries from being applied, because its state machine is still empty.
    pub(crate) fn keep_unapplied(&mut self, group: GroupId) {
        if let Some(recovering) = self.groups.get_mut(&group) {
            recovering.is_void = true;
        }
    }

    /// Adds a group that has no snapshot, unless the group was added before.
    pub(crate) fn add_group(
        &mut self,
        group: GroupId,
        machine: impl FnOnce() -> Box<dyn StateMachine>,
    ) {
        self.groups
            .entry(group)
            .or_insert_with(|| Recovering::begin(machine(), None));
    }

    pub(crate) fn machine_mut(&mut self, group: GroupId) -> Option<&mut dyn StateMachine> {
        Some(&mut *self.groups.get_mut(&group)?.machine)
    }

    /// Processes the next record of the log. After the first error, further records are ignored and
    /// `finish` returns that error.
    pub(crate) fn take(&mut self, record: &Record<'_>) {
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

    /// Ends the replay, determines each group's damage, and returns the recovered groups by id.
    pub(crate) fn finish(mut self) -> Result<BTreeMap<GroupId, Recovering>, RecoverError> {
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

/// Returns the more severe of two kinds of damage. Lost votes are worse than lost entries.
pub(crate) fn worse(one: Damage, other: Damage) -> Damage {
    match (one, other) {
        (Damage::Votes, _) | (_, Damage::Votes) => Damage::Votes,
        (Damage::Entries, _) | (_, Damage::Entries) => Damage::Entries,
        (Damage::None, Damage::None) => Damage::None,
    }
}

#[cfg(test)]
mod tests {
    use machine::ids::{NodeId, Term};
    use wal::Kind;
    use wal::marks::GroupMark;
    use zerocopy::IntoBytes;

    use super::*;
    use crate::group::entry::EntryHead;
    use crate::group::hard_state::Base;
    use crate::group::manifest::FileId;

    const fn id(index: u64, term: u64) -> EntryId {
        EntryId {
            index: Index(index),
            term: Term(term),
        }
    }

    fn voter() -> Membership {
        Membership::of_voters(&[NodeId(1)]).expect("a voter")
    }

    /// Replays these entries and losses on top of a snapshot that ends at index 8 in term 3. Each
    /// entry names its predecessor as the commit index.
    fn try_read(log: &[Result<(u64, u64), Lost>]) -> Result<Recovering, RecoverError> {
        let manifest = Manifest {
            group: 0,
            last: id(8, 3),
            digest: 0,
            membership: voter(),
            image: FileId::default(),
            chapters: Vec::new(),
            sealed: Vec::new(),
        };
        let mut recovery =
            Recovery::new([(GroupId(0), crate::group::idle(), Some(&manifest))].into_iter());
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
        Ok(recovery.finish()?.remove(&GroupId(0)).expect("it is there"))
    }

    fn read(log: &[Result<(u64, u64), Lost>]) -> Recovering {
        try_read(log).expect("the log is this node's")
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
    fn an_older_watermark_does_not_cancel_the_end_that_an_accepted_loss_has_recorded() {
        let mut group = read(&[Ok((9, 3))]);
        (group.hard_state.damage, group.recorded_end) = (Damage::Entries, Some(id(69, 3)));
        group.compare(Some(&GroupMark::default()), false);
        assert_eq!(group.damage, Damage::Entries);
        assert_eq!(group.lost_end(), Some(id(69, 3)));
    }

    #[test]
    fn a_snapshot_of_its_own_behind_a_state_from_a_peer_is_no_loss() {
        let watermark = GroupMark {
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
            group.compare(Some(&watermark), false);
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
        // If a lost entry's header can be read, its index is known, and the entry can have overwritten only the entries
        // from its index on.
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
    fn a_snapshot_that_the_log_does_not_lead_to_is_recorded_as_fetched() {
        let fetched = Some((id(8, 3), true));
        for (last, term, expected) in [(6, 2, fetched), (9, 2, fetched), (9, 3, None)] {
            let mut group = read(&Vec::from_iter((3..=last).map(|index| Ok((index, term)))));
            group.restored(&voter(), Some(Index(3)));
            let base = group.hard_state.base.map(|it| (it.last, it.is_fetched));
            assert_eq!(base, expected, "up to {last} in term {term}");
            assert_eq!(group.is_restated(), expected.is_some());
        }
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

    #[test]
    fn an_applied_entry_may_be_given_again_after_a_gap_has_emptied_the_log() {
        let log = [9, 10, 11, 20, 9].map(|index| Ok((index, 3)));
        assert!(!read(&log[..4]).is_doubtful());
        assert!(read(&log).is_doubtful());
    }

    #[test]
    fn a_log_that_overwrites_an_applied_entry_in_another_term_is_refused() {
        let log = [(9, 3), (10, 3), (11, 3), (9, 4)].map(Ok);
        assert!(matches!(
            try_read(&log),
            Err(RecoverError::CommittedOverwritten { group: 0, index: 9 })
        ));
    }
}
