//! Determines, while a damaged log is read at startup, what each group has lost.
//!
//! - A replica that lost something which it may have acknowledged counts as damaged, and recovers the lost data from
//!   its peers.
//! - After a group's first lost entry, its later entries are ignored until the log shows that the
//!   lost one was written again.
//! - A lost record whose header is unreadable is *unnamed* and may belong to any group. Every group
//!   then counts as damaged unless its later records prove that it lost nothing. If the gaps in
//!   some groups account for all unnamed records, the other groups are complete.
//! - A hard state that may have been lost counts as lost until a later one is read.

use machine::ids::Index;
use raft::config::Damage;
use wal::Lost;

/// The lost records of one core's log that cannot be attributed to a group.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct Losses {
    /// The number of damaged regions in which the record headers were lost too.
    unnamed: u64,
    /// The number of records in those regions, as far as it is known.
    records: u64,
    /// True if the number of records in some damaged region is unknown.
    is_uncounted: bool,
    /// The number of lost records that gaps in the groups' indexes account for.
    missed: u64,
}

/// The records that one group has lost.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct GroupLosses {
    /// The index of the first lost entry. Later entries are ignored until this one is found again.
    first: Option<Index>,
    /// True if the group's newest hard state may have been lost.
    hard_state: bool,
    /// The value of `Losses::unnamed` when the group's last entry was read.
    unnamed_seen: u64,
}

/// The decision about an entry that was just read from the log.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Verdict {
    /// The entry is used.
    Take,
    /// The entry is ignored, because it follows a lost entry.
    Leave,
    /// The entry does not follow the previous one, and no known loss explains the gap.
    Unexplained,
}

impl Losses {
    /// Records the loss of a region whose record headers are unreadable. `records` is the number of
    /// records in it, if that is known.
    pub(crate) fn unnamed(&mut self, records: Option<u64>) {
        self.unnamed += 1;
        match records {
            Some(records) => self.records += records,
            None => self.is_uncounted = true,
        }
    }

    /// Returns whether gaps in the groups' indexes account for all records that were lost with
    /// their headers.
    fn is_explained(&self) -> bool {
        !self.is_uncounted && self.records == self.missed
    }
}

impl GroupLosses {
    /// Decides whether the entry at `index` can be used, given that the last usable entry is at
    /// `last`.
    pub(crate) fn judge(&mut self, index: Index, last: Index, all: &mut Losses) -> Verdict {
        self.unnamed_seen = all.unnamed;
        if self.first.is_some_and(|first| index > first) {
            return Verdict::Leave;
        }
        if self.first.take().is_none() && index > last.next() {
            if all.unnamed == 0 {
                return Verdict::Unexplained;
            }
            all.missed += index.0 - last.next().0;
            self.first = Some(last.next());
            return Verdict::Leave;
        }
        Verdict::Take
    }

    /// Records that the entry at `index` is lost, which also makes the entries after it unusable.
    pub(crate) fn lose(&mut self, index: Index) {
        self.first = Some(self.first.map_or(index, |first| first.min(index)));
    }

    /// Returns the index of the first lost entry that was not written again later.
    #[must_use]
    pub(crate) fn first(&self) -> Option<Index> {
        self.first
    }

    /// Records that a hard state of the group may have been lost.
    pub(crate) fn lose_hard_state(&mut self) {
        self.hard_state = true;
    }

    /// Returns whether the newest hard state that was read may be outdated.
    #[must_use]
    pub(crate) fn may_lack_hard_state(&self) -> bool {
        self.hard_state
    }

    /// Records that a hard state was read, which makes the loss of older ones harmless.
    pub(crate) fn found_hard_state(&mut self) {
        self.hard_state = false;
    }

    /// Returns whether records that were lost after the group's last entry may have belonged to
    /// this group.
    #[must_use]
    pub(crate) fn may_lack_its_end(&self, all: &Losses) -> bool {
        self.unnamed_seen < all.unnamed && !all.is_explained()
    }

    /// Returns the kind of data that the group has lost. Call it after the entire log was read.
    #[must_use]
    pub(crate) fn damage(&self, all: &Losses) -> Damage {
        if self.hard_state {
            Damage::Votes
        } else if self.first.is_some() || self.may_lack_its_end(all) {
            Damage::Entries
        } else {
            Damage::None
        }
    }
}

/// Returns three values that say how a loss in the log affects one group:
///
/// - the index of the lost entry, if it belongs to the group;
/// - whether the group's hard state may be lost;
/// - whether a lost entry may have superseded entries that were read earlier.
#[must_use]
pub(crate) fn concerns(lost: Lost, group: u64) -> (Option<Index>, bool, bool) {
    match lost {
        Lost::Entry { group: of, index } => ((of == group).then_some(Index(index)), false, false),
        Lost::Metadata { group: of } => (None, of == group, false),
        Lost::End => (None, false, false),
        Lost::Unnamed {
            metadata, turns, ..
        } => (None, metadata, turns),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Simulates reading a log, and returns the losses and the indexes that were used. `Ok` is an
    /// entry, and `Err` is a region of that many records with unreadable headers.
    fn read(entries: &[Result<u64, Option<u64>>]) -> (Losses, GroupLosses, Vec<u64>) {
        let (mut all, mut group) = (Losses::default(), GroupLosses::default());
        let mut taken = Vec::new();
        for entry in entries {
            match *entry {
                Ok(index) => {
                    let last = Index(taken.last().copied().unwrap_or(0));
                    if group.judge(Index(index), last, &mut all) == Verdict::Take {
                        taken.retain(|&at| at < index);
                        taken.push(index);
                    }
                }
                Err(records) => all.unnamed(records),
            }
        }
        (all, group, taken)
    }

    #[test]
    fn a_gap_that_explains_all_that_is_lost_spares_the_others() {
        let (all, group, taken) = read(&[Ok(1), Ok(2), Err(Some(2)), Ok(5), Ok(6)]);
        assert_eq!((group.damage(&all), taken), (Damage::Entries, vec![1, 2]));
        let other = GroupLosses::default();
        assert_eq!(other.damage(&all), Damage::None);
        let (all, _, _) = read(&[Ok(1), Ok(2), Err(Some(3)), Ok(5)]);
        assert_eq!(other.damage(&all), Damage::Entries, "the third may be its");
    }

    #[test]
    fn a_later_entry_proves_that_nothing_is_missing_before_it() {
        let (all, group, taken) = read(&[Ok(1), Err(Some(7)), Ok(2)]);
        assert_eq!((group.damage(&all), taken), (Damage::None, vec![1, 2]));
        let (all, group, _) = read(&[Ok(1), Err(None), Ok(2), Err(None)]);
        assert_eq!(group.damage(&all), Damage::Entries, "and nothing after it");
    }

    #[test]
    fn what_was_written_anew_counts_again() {
        let (all, group, taken) = read(&[Ok(1), Err(Some(1)), Ok(3), Ok(2), Ok(3), Ok(4)]);
        assert_eq!(
            (group.damage(&all), taken),
            (Damage::None, vec![1, 2, 3, 4])
        );
    }

    #[test]
    fn a_gap_without_a_loss_is_no_damage() {
        let (mut all, mut group) = (Losses::default(), GroupLosses::default());
        let verdict = group.judge(Index(3), Index(1), &mut all);
        assert_eq!(verdict, Verdict::Unexplained);
    }

    #[test]
    fn a_hard_state_is_lost_until_a_later_one_is_read() {
        let mut group = GroupLosses::default();
        group.lose_hard_state();
        group.lose(Index(4));
        assert_eq!(group.damage(&Losses::default()), Damage::Votes);
        group.found_hard_state();
        assert_eq!(group.damage(&Losses::default()), Damage::Entries);
    }
}
