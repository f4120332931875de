//! The in-memory index of live records, which maps each group's entries and newest metadata to
//! their positions on disk.
//!
//! - A group's entries are contiguous from `first`. An entry *restarts* its group if it drops all
//!   earlier entries. An entry that was lost to damage has the position [`Position::LOST`].
//! - The index takes twelve bytes per entry, and is rebuilt when the log is opened.
//! - Every position that stops being live is reported to the caller exactly once. The accounting of
//!   space depends on this.

use std::collections::VecDeque;

use rustc_hash::FxHashMap;

use crate::record::{Kind, Record};

/// The position of a record on disk: its segment, offset and length.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Position {
    /// The low 32 bits of the segment's sequence number, which are enough to distinguish the live
    /// segments.
    pub segment: u32,
    /// Offset in the segment in bytes.
    pub offset: u32,
    /// Bytes of the record, header included.
    pub bytes: u32,
}

impl Position {
    /// The position of an entry that was lost to damage.
    pub(crate) const LOST: Self = Self {
        segment: 0,
        offset: 0,
        bytes: 0,
    };
}

const _: () = assert!(
    size_of::<Position>() == 12,
    "the index costs 12 bytes an entry"
);

/// The position and content of a group's newest metadata record.
#[derive(Debug)]
pub(crate) struct Meta {
    pub(crate) position: Position,
    pub(crate) index: u64,
    pub(crate) term: u64,
    pub(crate) head: Vec<u8>,
    pub(crate) payload: Vec<u8>,
    pub(crate) payload_crc: u32,
}

/// One group's live records.
#[derive(Debug)]
pub(crate) struct Group {
    pub(crate) id: u64,
    /// True if the group has had an entry since it was created or last dropped all its entries. Otherwise `first` has
    /// no meaning.
    begun: bool,
    /// The log index of the first entry in `positions`.
    pub(crate) first: u64,
    pub(crate) positions: VecDeque<Position>,
    pub(crate) meta: Option<Meta>,
    /// The total size of the group's live records in bytes.
    pub(crate) bytes: u64,
}

impl Group {
    /// Returns the index after the last entry.
    pub(crate) fn end(&self) -> u64 {
        self.first.saturating_add(self.positions.len() as u64)
    }

    /// Returns the position of an entry, or `None` if the index is outside the held range.
    pub(crate) fn position(&self, index: u64) -> Option<Position> {
        let nth = usize::try_from(index.checked_sub(self.first)?).ok()?;
        self.positions.get(nth).copied()
    }

    /// Returns how a new entry at `index` relates to the entries that the group holds.
    pub(crate) fn fit(&self, index: u64) -> Fit {
        if !self.begun || index < self.first {
            Fit::Restarts
        } else if index > self.end() {
            Fit::Skips(self.end())
        } else {
            Fit::Follows
        }
    }

    /// Records the position of an entry. Calls `killed` for each older entry that the new entry supersedes. If the new
    /// entry restarts the group, it supersedes all older entries.
    ///
    /// It is inlined for the same reason as [`crate::filling::Filling::push`].
    #[inline(always)]
    pub(crate) fn put_entry(
        &mut self,
        index: u64,
        position: Position,
        restarts: bool,
        killed: &mut impl FnMut(Position),
    ) {
        if restarts || self.fit(index) != Fit::Follows {
            self.kill_from(0, killed);
            self.first = index;
            self.begun = true;
        }
        self.kill_from(index, killed);
        self.bytes += u64::from(position.bytes);
        self.positions.push_back(position);
    }

    /// Marks the entries from the group's current end up to `index`, exclusive, as lost.
    pub(crate) fn put_gap(&mut self, index: u64) {
        while self.end() < index {
            self.positions.push_back(Position::LOST);
        }
    }

    fn kill_from(&mut self, index: u64, killed: &mut impl FnMut(Position)) {
        while self.end() > index.max(self.first) {
            let position = self
                .positions
                .pop_back()
                .expect("the end is behind the first");
            self.bytes -= u64::from(position.bytes);
            killed(position);
        }
    }
}

/// Live records of all groups of a log.
#[derive(Debug, Default)]
pub(crate) struct Index {
    numbers: FxHashMap<u64, u32>,
    /// The groups in the order in which the log first saw them.
    groups: Vec<Group>,
}

/// The relation of a new entry to the entries that its group holds.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) enum Fit {
    /// The entry follows the last entry, or supersedes a suffix of the entries.
    Follows,
    /// The group has no entries yet, or the entry precedes all of them, so the group's log restarts at this entry.
    Restarts,
    /// The entry leaves a gap, which starts at this index.
    Skips(u64),
}

impl Index {
    pub(crate) fn group(&self, id: u64) -> Option<&Group> {
        self.numbers
            .get(&id)
            .map(|&number| &self.groups[number as usize])
    }

    pub(crate) fn groups(&self) -> &[Group] {
        &self.groups
    }

    /// Returns the group with this id, and adds it if it is unknown.
    pub(crate) fn group_mut(&mut self, id: u64) -> &mut Group {
        let number = *self.numbers.entry(id).or_insert_with(|| {
            let group = Group {
                id,
                begun: false,
                first: 0,
                positions: VecDeque::new(),
                meta: None,
                bytes: 0,
            };
            self.groups.push(group);
            (self.groups.len() - 1) as u32
        });
        &mut self.groups[number as usize]
    }

    /// Records a group's newest metadata. Calls `killed` with the position of the metadata that it
    /// replaces.
    pub(crate) fn put_meta(
        &mut self,
        record: &Record<'_>,
        position: Position,
        killed: &mut impl FnMut(Position),
    ) {
        debug_assert_eq!(record.kind, Kind::Meta, "entries have places of their own");
        let group = self.group_mut(record.group);
        group.bytes += u64::from(position.bytes);
        let meta = match &mut group.meta {
            Some(meta) => {
                group.bytes -= u64::from(meta.position.bytes);
                killed(meta.position);
                meta
            }
            none => none.insert(Meta {
                position,
                index: 0,
                term: 0,
                head: Vec::new(),
                payload: Vec::new(),
                payload_crc: 0,
            }),
        };
        meta.position = position;
        (meta.index, meta.term, meta.payload_crc) = (record.index, record.term, record.payload_crc);
        meta.head.clear();
        meta.head.extend_from_slice(record.head);
        meta.payload.clear();
        meta.payload.extend_from_slice(record.payload);
    }

    /// Moves the bytes of a group's metadata record out of the index, so that the record can be appended again. A
    /// successful append puts the bytes back. After a failed append, call [`Index::return_meta`].
    pub(crate) fn lend_meta(&mut self, number: u32) -> Option<(Vec<u8>, Vec<u8>)> {
        let meta = self.groups[number as usize].meta.as_mut()?;
        Some((
            std::mem::take(&mut meta.head),
            std::mem::take(&mut meta.payload),
        ))
    }

    /// Puts back the bytes that [`Index::lend_meta`] took.
    pub(crate) fn return_meta(&mut self, number: u32, head: Vec<u8>, payload: Vec<u8>) {
        if let Some(meta) = self.groups[number as usize].meta.as_mut() {
            (meta.head, meta.payload) = (head, payload);
        }
    }

    /// Removes the entries of a group up to and including `upto`, and calls `killed` for each.
    pub(crate) fn release(&mut self, id: u64, upto: u64, killed: &mut impl FnMut(Position)) {
        let Some(&number) = self.numbers.get(&id) else {
            return;
        };
        let group = &mut self.groups[number as usize];
        while group.first <= upto {
            let Some(position) = group.positions.pop_front() else {
                return;
            };
            group.first += 1;
            group.bytes -= u64::from(position.bytes);
            killed(position);
        }
    }

    /// Removes all entries of a group, so that its next entry restarts it.
    pub(crate) fn restart(&mut self, id: u64, killed: &mut impl FnMut(Position)) {
        if let Some(&number) = self.numbers.get(&id) {
            let group = &mut self.groups[number as usize];
            group.kill_from(0, killed);
            group.begun = false;
        }
    }
}
