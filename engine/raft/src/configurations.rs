//! The membership configurations in a replica's log, of which the newest is in effect.
//!
//! - A configuration takes effect when it is appended, before it is committed (Raft dissertation,
//!   section 4.1). If its entry is overwritten, the previous configuration applies again.
//! - The indexes of the configurations increase strictly and lie after the snapshot. Their
//!   generations increase by one.
//! - Only the newest configuration can be uncommitted, because a leader proposes one at a time.

use crate::membership::Membership;
use crate::rare::Rare;
use crate::wire::CONFIGURATIONS_MAX;
use machine::ids::Index;

/// The maximum size in bytes of the configurations in one `Append`. The limit leaves room for the descriptions of the
/// message's entries.
const APPEND_BYTES_MAX: usize = 6_000;

/// The configuration as of the snapshot, and those in the log after it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
#[repr(C)]
pub(crate) struct Configurations {
    /// The log index of the newest configuration, cached here to avoid following a pointer.
    latest_index: Index,
    base: Membership,
    base_index: Index,
    newer: Vec<(Index, Membership)>,
}

impl Configurations {
    pub(crate) fn new(
        base: Membership,
        base_index: Index,
        newer: Vec<(Index, Membership)>,
    ) -> Option<Self> {
        let mut expected = base_index;
        for (index, _) in &newer {
            if *index <= expected {
                return None;
            }
            expected = *index;
        }
        Some(Self {
            base,
            base_index,
            newer,
            latest_index: expected,
        })
    }

    /// Returns the configuration in effect.
    pub(crate) fn latest(&self) -> &Membership {
        self.newer
            .last()
            .map_or(&self.base, |(_, membership)| membership)
    }

    /// Returns the log index of the configuration in effect, or the snapshot's index if the log
    /// contains no configuration.
    pub(crate) fn latest_index(&self) -> Index {
        self.latest_index
    }

    fn note_latest(&mut self) {
        self.latest_index = self
            .newer
            .last()
            .map_or(self.base_index, |(index, _)| *index);
    }

    /// Returns the configuration that was in effect at `index`.
    pub(crate) fn at(&self, index: Index) -> &Membership {
        let upto = self.newer.partition_point(|(at, _)| *at <= index);
        if upto == 0 {
            &self.base
        } else {
            &self.newer[upto - 1].1
        }
    }

    pub(crate) fn push(&mut self, index: Index, membership: Membership) {
        assert!(
            index > self.latest_index(),
            "configurations enter in the order of the log"
        );
        self.newer.push((index, membership));
        self.latest_index = index;
    }

    /// Drops the configurations at index `from` and later. Returns true if there were any.
    pub(crate) fn truncate(&mut self, from: Index) -> bool {
        let keep = self.newer.partition_point(|(at, _)| *at < from);
        let cut = keep < self.newer.len();
        self.newer.truncate(keep);
        self.note_latest();
        cut
    }

    /// Records that the log was compacted up to `upto`. The last configuration up to that index
    /// becomes the base.
    pub(crate) fn compact(&mut self, upto: Index) {
        let covered = self.newer.partition_point(|(at, _)| *at <= upto);
        if let Some((_, membership)) = self.newer.drain(..covered).next_back() {
            self.base = membership;
        }
        self.base_index = upto;
        self.note_latest();
    }

    /// Drops all configurations, because a snapshot with the configuration `base` has replaced the
    /// log.
    pub(crate) fn reset(&mut self, base: Membership, index: Index) {
        self.base = base;
        self.base_index = index;
        self.newer.clear();
        self.note_latest();
    }

    /// Returns the last index of an `Append` that begins at `first`. It is at most `last`, and lower if the
    /// configurations would not fit.
    ///
    /// A configuration that is too large to share an `Append` is sent alone.
    #[inline]
    pub(crate) fn fit(&self, first: Index, last: Index) -> Index {
        if self.latest_index() < first {
            return last;
        }
        let from = self.newer.partition_point(|(at, _)| *at < first);
        let mut within = self.newer[from..]
            .iter()
            .take_while(|(at, _)| *at <= last)
            .enumerate();
        let mut bytes = Vec::new();
        let excess = within.find(|(count, (_, membership))| {
            membership.encode(&mut bytes);
            *count == CONFIGURATIONS_MAX || bytes.len() > APPEND_BYTES_MAX
        });
        excess.map_or(last, |(_, (at, _))| at.prev().max(first))
    }

    /// Returns the configurations among the entries `first..=last`.
    #[inline]
    pub(crate) fn within(&self, first: Index, last: Index) -> Rare<(Index, Membership)> {
        if self.latest_index() < first {
            return Rare::new();
        }
        self.some_within(first, last)
    }

    #[cold]
    fn some_within(&self, first: Index, last: Index) -> Rare<(Index, Membership)> {
        let from = self.newer.partition_point(|(at, _)| *at < first);
        let upto = self.newer.partition_point(|(at, _)| *at <= last);
        self.newer[from..upto.max(from)].to_vec().into()
    }
}

#[test]
fn an_append_has_no_more_configurations_than_its_receiver_reads() {
    use crate::target::Target;
    use machine::ids::NodeId;

    let small = Membership::of_voters(&[NodeId(1)]).expect("one voter");
    let mut large = small.clone();
    let addresses = (1..=40)
        .map(|node| (NodeId(node), "h".repeat(200)))
        .collect();
    large.target = Some(Box::new(Target {
        addresses,
        ..Target::default()
    }));
    let newer = (1..=100).map(|index| (Index(index), small.clone()));
    let newer = newer.chain([(Index(200), large)]).collect();
    let all = Configurations::new(small, Index(0), newer).expect("they are in order");
    let ends = [1, 65, 200, 201].map(|first| all.fit(Index(first), Index(300)).0);
    assert_eq!(ends, [64, 199, 200, 300]);
}
