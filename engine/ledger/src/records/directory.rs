//! The directory, which maps each ledger to its group.
//!
//! A ledger is in the group `ledger mod groups`, unless it was *reassigned*. `groups` is the number of *founding*
//! groups, with which the cluster was formatted. The directory is the list of all reassignments, and its *version* is
//! the length of that list. The list only grows, so it contains all earlier versions.

pub(crate) mod family;

use std::collections::BTreeSet;

use machine::ownership::Split;
use rkyv::rancor::Failure;
use rkyv::{Archive, Deserialize, Serialize};
use rules::numbers::Numbers;

use crate::records::transaction::Framed;

/// The maximum number of reassignments in a cluster.
pub const REASSIGNMENTS_MAX: usize = machine::ownership::SPLITS_MAX as usize;

/// The most ledgers that all reassignments may name together. The directory must fit into one request.
pub const LEDGERS_MAX: usize = 100_000;

/// An upper bound on the bytes of an encoded directory.
pub(crate) const ENCODED_BYTES_MAX: usize = 64 * REASSIGNMENTS_MAX + 4 * LEDGERS_MAX;

/// The most groups with which a cluster can be formatted.
const FOUNDING_GROUPS_MAX: u64 = 1 << 20;

/// The move of some ledgers from one group to another.
#[derive(Clone, Debug, Default, PartialEq, Eq, Archive, Serialize, Deserialize)]
pub struct Reassignment {
    /// The ledgers, in ascending order.
    pub ledgers: Vec<u32>,
    /// The group that gives the ledgers away.
    pub from: u64,
    /// The group that gets them.
    pub to: u64,
    /// True if `to` is a new group, which begins as a clone of `from`. Otherwise the ledgers are empty.
    pub is_split: bool,
    /// The timestamp at which the group `from` released the ledgers. Before the release, it is the timestamp of the
    /// proposal.
    pub time: u64,
    /// See [`Split::first_chapter`].
    pub(crate) first_chapter: u64,
    /// See [`Split::volumes`].
    pub(crate) volumes: u64,
}

/// A reason to refuse a reassignment, regardless of what the ledgers contain.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[expect(missing_docs, reason = "each message documents its variant")]
pub enum Flaw {
    #[error("no ledger is named, or the ledger 0; ledgers are numbered from 1")]
    NoLedger,
    #[error(
        "ledger {0} is in group {1}, but ledger {2} is in group {3}; give the ledgers of one group at a time"
    )]
    SeveralGroups(u32, u64, u32, u64),
    #[error("the cluster has no group {0}; give a group from 0 to {1}")]
    NoSuchGroup(u64, u64),
    #[error(
        "ledger {0} is or was in group {1}, and a ledger never returns to a group; give another group"
    )]
    Returns(u32, u64),
    #[error(
        "a cluster can have {REASSIGNMENTS_MAX} splits and assignments, with {LEDGERS_MAX} ledgers in all; name fewer ledgers"
    )]
    TooMany,
    #[error(
        "the new group could assign fewer than 950 timestamps a second, because the cluster has so many groups; split a group that descends from another one of the formatted groups"
    )]
    LaneTooNarrow,
}

/// The group of each ledger, in one version of the directory and in all earlier ones.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Directory {
    founding_groups: u64,
    reassignments: Vec<Reassignment>,
    /// A pair `(ledger, version)` for each version that has reassigned a ledger.
    by_ledger: BTreeSet<(u32, u32)>,
    /// A pair `(group, version)` for each version that has changed a group's ledgers.
    by_group: BTreeSet<(u64, u32)>,
    /// For each group that a split has created, the directory version of that split.
    births: Vec<u32>,
}

impl Directory {
    /// Returns version 0 for a cluster that was formatted with this many groups.
    #[must_use]
    pub const fn new(founding_groups: u64) -> Self {
        Self {
            founding_groups,
            reassignments: Vec::new(),
            by_ledger: BTreeSet::new(),
            by_group: BTreeSet::new(),
            births: Vec::new(),
        }
    }

    /// Returns the number of reassignments.
    #[must_use]
    pub const fn version(&self) -> u32 {
        self.reassignments.len() as u32
    }

    /// Returns the number of groups with which the cluster was formatted.
    #[must_use]
    pub const fn founding_groups(&self) -> u64 {
        self.founding_groups
    }

    /// Returns the number of all groups.
    #[must_use]
    pub const fn groups(&self) -> u64 {
        self.founding_groups + self.births.len() as u64
    }

    /// Returns the number of groups in an earlier version.
    #[must_use]
    pub fn groups_at(&self, version: u32) -> u64 {
        self.founding_groups + self.births.partition_point(|birth| *birth <= version) as u64
    }

    /// Returns the reassignments in their order. The first one has made version 1.
    #[must_use]
    pub fn reassignments(&self) -> &[Reassignment] {
        &self.reassignments
    }

    /// Returns the group that has a ledger.
    #[inline]
    #[must_use]
    pub fn group_of(&self, ledger: u32) -> u64 {
        self.group_at(ledger, self.version())
    }

    /// Returns the group that had a ledger in an earlier version.
    #[inline]
    #[must_use]
    pub fn group_at(&self, ledger: u32, version: u32) -> u64 {
        let last = (version > 0).then(|| self.destinations(ledger, version).next_back());
        last.flatten()
            .unwrap_or_else(|| u64::from(ledger) % self.founding_groups)
    }

    /// Returns the groups to which a ledger was reassigned up to a version, in that order.
    fn destinations(&self, ledger: u32, version: u32) -> impl DoubleEndedIterator<Item = u64> {
        let versions = self.by_ledger.range((ledger, 0)..=(ledger, version));
        versions.map(|(_, version)| self.reassignments[*version as usize - 1].to)
    }

    /// Returns the group that held this group's data in an earlier version. That is the group itself if it already
    /// existed, and otherwise the ancestor from which it was later split off.
    #[must_use]
    pub fn ancestor_at(&self, mut group: u64, version: u32) -> u64 {
        while (self.groups_at(version)..self.groups()).contains(&group) {
            let birth = self.births[(group - self.founding_groups) as usize];
            group = self.reassignments[birth as usize - 1].from;
        }
        group
    }

    /// Returns a group and all groups that descend from it by splits.
    #[must_use]
    pub fn descendants(&self, group: u64) -> Vec<u64> {
        let parent = |child: &u64| Some(self.birth_of(*child)?.from);
        let descends =
            |other: &u64| std::iter::successors(Some(*other), parent).any(|one| one == group);
        (group..self.groups()).filter(descends).collect()
    }

    /// Returns the last version that has changed a group's ledgers.
    #[must_use]
    pub fn version_of(&self, group: u64) -> u32 {
        let mut versions = self.by_group.range((group, 0)..=(group, u32::MAX));
        versions.next_back().map_or(0, |(_, version)| *version)
    }

    /// Returns the splits that have created the groups after the founding ones.
    pub fn splits(&self) -> impl Iterator<Item = Split> {
        let splits = self.reassignments.iter().filter(|one| one.is_split);
        splits.map(|one| Split {
            parent: one.from,
            child: one.to,
            time: one.time,
            first_chapter: one.first_chapter,
            volumes: one.volumes,
        })
    }

    /// Returns the time of the split that has made a group, or 0 for a founding group.
    #[must_use]
    pub fn born_at(&self, group: u64) -> u64 {
        self.birth_of(group).map_or(0, |split| split.time)
    }

    /// Returns the split that has made a group, unless it is a founding group.
    pub(crate) fn birth_of(&self, group: u64) -> Option<&Reassignment> {
        let version = self
            .births
            .get(group.checked_sub(self.founding_groups)? as usize)?;
        Some(&self.reassignments[*version as usize - 1])
    }

    /// Returns the ledgers that were reassigned to a group and are still there, in ascending order.
    #[must_use]
    pub fn reassigned_to(&self, group: u64) -> Vec<u32> {
        let received = self
            .reassignments
            .iter()
            .filter(|one| one.to == group)
            .flat_map(|one| &one.ledgers);
        let mut ledgers =
            Vec::from_iter(received.copied().filter(|one| self.group_of(*one) == group));
        ledgers.sort_unstable();
        ledgers
    }

    /// Returns whether these ledgers are in more than one group.
    #[must_use]
    pub fn parts(&self, ledgers: &Numbers) -> bool {
        // A ledger that was never reassigned is in the group `ledger mod groups`. If there are several founding groups,
        // two consecutive ledgers are in different groups. So it is enough to check the first few ledgers of each
        // range.
        let reassigned = self.by_ledger.iter().map(|(ledger, _)| *ledger);
        let samples = ledgers
            .ranges()
            .flat_map(|range| range.take(2 * self.by_ledger.len() + 2));
        let all = reassigned
            .filter(|one| ledgers.contains(*one))
            .chain(samples);
        let mut groups = all.map(|ledger| self.group_of(ledger));
        groups
            .next()
            .is_some_and(|first| groups.any(|other| other != first))
    }

    /// Returns the next version, in which these ledgers are in the group `to`, or in a new group.
    ///
    /// # Errors
    /// Fails if the reassignment is invalid for this directory, whatever the ledgers contain.
    pub fn with(&self, ledgers: &[u32], to: Option<u64>) -> Result<Self, Flaw> {
        let mut next = self.clone();
        next.push(Reassignment {
            from: ledgers.iter().min().map_or(0, |one| self.group_of(*one)),
            ledgers: Vec::from_iter(BTreeSet::from_iter(ledgers.iter().copied())),
            to: to.unwrap_or(self.groups()),
            is_split: to.is_none(),
            ..Reassignment::default()
        })?;
        let newest = next.member(next.groups() - 1);
        match to.is_none() && newest.step(newest.halvings()) > FOUNDING_GROUPS_MAX {
            true => Err(Flaw::LaneTooNarrow),
            false => Ok(next),
        }
    }

    fn push(&mut self, next: Reassignment) -> Result<(), Flaw> {
        let first = next.ledgers.first().copied().unwrap_or(0);
        if first == 0 || !next.ledgers.is_sorted_by(|one, other| one < other) {
            return Err(Flaw::NoLedger);
        }
        if self.reassignments.len() == REASSIGNMENTS_MAX
            || self.by_ledger.len() + next.ledgers.len() > LEDGERS_MAX
        {
            return Err(Flaw::TooMany);
        }
        if next.to > self.groups() || (next.to == self.groups()) != next.is_split {
            return Err(Flaw::NoSuchGroup(next.to, self.groups() - 1));
        }
        for &ledger in &next.ledgers {
            if self.group_of(ledger) != next.from {
                return Err(Flaw::SeveralGroups(
                    first,
                    next.from,
                    ledger,
                    self.group_of(ledger),
                ));
            }
            // A ledger must never return to a former group, because coordinators treat the answer "moved" as final.
            let mut groups = self
                .destinations(ledger, u32::MAX)
                .chain([self.group_at(ledger, 0)]);
            if groups.any(|group| group == next.to) {
                return Err(Flaw::Returns(ledger, next.to));
            }
        }
        let version = self.version() + 1;
        self.by_ledger
            .extend(next.ledgers.iter().map(|ledger| (*ledger, version)));
        self.by_group
            .extend([(next.from, version), (next.to, version)]);
        self.births.extend(next.is_split.then_some(version));
        self.reassignments.push(next);
        Ok(())
    }

    fn of(founding_groups: u64, all: impl IntoIterator<Item = Reassignment>) -> Option<Self> {
        let mut directory = Self::new(founding_groups);
        (1..=FOUNDING_GROUPS_MAX)
            .contains(&founding_groups)
            .then_some(())?;
        all.into_iter()
            .try_for_each(|one| directory.push(one))
            .ok()?;
        Some(directory)
    }

    /// Returns the directory as it was in an earlier version.
    #[must_use]
    pub fn at(&self, version: u32) -> Self {
        let earlier = self.reassignments.iter().take(version as usize).cloned();
        Self::of(self.founding_groups, earlier).expect("each version was checked")
    }

    /// Returns whether the last reassignment of `proposal` is in this directory, under the same version.
    #[must_use]
    pub fn has(&self, proposal: &Self) -> bool {
        let own = self
            .reassignments
            .get((proposal.version() as usize).wrapping_sub(1));
        own.zip(proposal.reassignments.last())
            .is_some_and(|(own, other)| (&own.ledgers, own.to) == (&other.ledgers, other.to))
    }

    /// If `later` continues this directory, returns the next version as `later` records it.
    ///
    /// The two directories may have different times for a reassignment, because a reassignment that is repeated after a
    /// data loss gets a new time.
    #[must_use]
    pub fn continued_by(&self, later: &Self) -> Option<Self> {
        let mut pairs = self.reassignments.iter().zip(&later.reassignments);
        let is_same =
            pairs.all(|(own, other)| (&own.ledgers, own.to) == (&other.ledgers, other.to));
        let next = later.reassignments.get(self.reassignments.len());
        let mut continued = self.clone();
        continued.push(next.filter(|_| is_same)?.clone()).ok()?;
        Some(continued)
    }

    /// Returns the last reassignment. There must be one.
    pub(crate) fn last(&self) -> &Reassignment {
        &self.reassignments[self.reassignments.len() - 1]
    }

    /// Records the time of the last reassignment and, for a split, which files of old history the two
    /// groups share.
    pub(crate) fn dated(mut self, time: u64, first_chapter: u64, volumes: u64) -> Self {
        if let Some(last) = self.reassignments.last_mut() {
            (last.time, last.first_chapter, last.volumes) = (time, first_chapter, volumes);
        }
        self
    }

    /// Forgets which files of old history the groups of the last reassignment share.
    #[must_use]
    pub fn without_shared_files(self) -> Self {
        let time = self.reassignments.last().map_or(0, |last| last.time);
        self.dated(time, 0, 0)
    }

    /// Returns a copy in which each split shares no more files of old history than it does in `other`. Returns `None`
    /// if that changes nothing.
    #[must_use]
    pub fn sharing_at_most(&self, other: &Self) -> Option<Self> {
        let is_less = |own: &Reassignment, other: &Reassignment| {
            own.is_split
                && (own.from, own.to) == (other.from, other.to)
                && other.volumes < own.volumes
        };
        let mut pairs = self.reassignments.iter().zip(&other.reassignments);
        let mut lowered = pairs
            .any(|(own, other)| is_less(own, other))
            .then(|| self.clone())?;
        for (own, other) in lowered.reassignments.iter_mut().zip(&other.reassignments) {
            if is_less(own, other) {
                (own.first_chapter, own.volumes) = (other.first_chapter, other.volumes);
            }
        }
        Some(lowered)
    }

    /// Encodes the byte `tag`, followed by the directory. The tag's meaning depends on the request or
    /// the reply.
    #[must_use]
    pub fn encode(&self, tag: u8) -> Vec<u8> {
        let archive =
            rkyv::to_bytes::<Failure>(&(self.founding_groups, self.reassignments.clone()));
        [&[tag], &archive.expect("it is far below 2 GiB")[..]].concat()
    }

    /// Decodes the tag and the directory that [`Self::encode`] has written, unless the bytes are
    /// malformed.
    #[must_use]
    pub(crate) fn decode(bytes: &[u8]) -> Option<(u8, Self)> {
        let (tag, archive) = bytes.split_first()?;
        let (founding_groups, all) =
            rkyv::from_bytes::<(u64, Vec<Reassignment>), Failure>(archive).ok()?;
        Some((*tag, Self::of(founding_groups, all)?))
    }
}

/// The reply to `get_directory`.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Listing {
    /// The version by which requests are routed.
    pub published: Directory,
    /// The next version, while the groups are changing to it.
    pub proposed: Option<Directory>,
}

impl Listing {
    /// Parses the reply, unless it is malformed.
    #[must_use]
    pub fn decode(reply: &[u8]) -> Option<Self> {
        Some(match Directory::decode(reply)? {
            (0, published) => Self {
                published,
                proposed: None,
            },
            (_, proposed) => Self {
                published: proposed.at(proposed.version().checked_sub(1)?),
                proposed: Some(proposed),
            },
        })
    }

    /// Returns the version in progress, or else the published one.
    #[must_use]
    pub fn newest(&self) -> &Directory {
        self.proposed.as_ref().unwrap_or(&self.published)
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        self.newest().encode(self.proposed.is_some().into())
    }
}

/// A step of a reassignment. A request encodes it in the tag byte before the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Step {
    /// Group 0 accepts the next version, unless another is in progress.
    Propose,
    /// The group that has the ledgers gives them up. This is the commit point of the reassignment.
    Release,
    /// The group that gets the ledgers records the reassignment. A group that a split has created knows its ledgers
    /// already, so for it the step only proves that the group can commit entries.
    Adopt,
    /// Group 0 publishes the new version, so that requests are routed by it.
    Publish,
    /// Group 0 drops a version whose ledgers can never be released.
    Withdraw,
    /// Tells a group that a repeated split shares fewer files of old history than the original split did.
    ShareLess,
    /// A group gives half of its lane (its set of timestamps) to a new group; see [`Directory::lane_donors`]. This step
    /// comes before `Release`, which gets a later timestamp.
    NarrowLane,
}

/// The result of a step. A reply encodes it in the tag byte before the directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepStatus {
    /// The step was taken, now or earlier.
    Done,
    /// Another version is in progress or was published first, or transactions are open in the ledgers.
    Busy,
    /// A ledger has accounts, so only a split can move it.
    HasAccounts,
    /// A rule sums each owner's transfers over several ledgers, which the reassignment would put into
    /// different groups.
    PartsTotal,
    /// The group must repeat a split, but has lost old history that it shares with the new group.
    LacksSharedHistory,
}

impl StepStatus {
    /// Parses the reply to a step, unless it is malformed.
    #[must_use]
    pub fn decode(reply: &[u8]) -> Option<(Self, Directory)> {
        let (tag, directory) = Directory::decode(reply)?;
        let all = [
            Self::Done,
            Self::Busy,
            Self::HasAccounts,
            Self::PartsTotal,
            Self::LacksSharedHistory,
        ];
        Some((*all.get(usize::from(tag))?, directory))
    }
}

/// The body of `propose_reassignment` and of `reassign`.
pub(crate) type NextVersion<'a> = (Step, Box<Directory>);

impl Framed<'_> for NextVersion<'_> {
    const ELEMENT_BYTES: usize = 1;

    fn parse(body: &[u8]) -> Option<Self> {
        let (tag, directory) = Directory::decode(body).filter(|(_, one)| one.version() > 0)?;
        let all = [
            Step::Propose,
            Step::Release,
            Step::Adopt,
            Step::Publish,
            Step::Withdraw,
            Step::ShareLess,
            Step::NarrowLane,
        ];
        Some((*all.get(usize::from(tag))?, Box::new(directory)))
    }
}

#[cfg(test)]
mod tests;
