//! The marks (labels such as `frozen`) of account owners. Every group has all of them, because an owner
//! may open an account in any group.

use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use crate::memory::freezing::{Freeze, Freezing};
use crate::memory::id_index::{IdHasher, IdIndex};
use crate::records::mutants::{Mutant, is_planted};

/// The size in bytes of one owner's entry in a snapshot.
pub(crate) const OWNER_BYTES: usize = 20;

/// The expected number of owners, which sets the number of the index's partitions.
const OWNERS_EXPECTED: usize = 1 << 20;

/// An owner who has ever had a mark.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C)]
pub(crate) struct MarkedOwner {
    pub(crate) owner: u128,
    /// The owner's marks, as a bit set. [`crate::tables::active_rules::ActiveRules::marks`] has the name of each bit.
    pub(crate) marks: u32,
    padding: [u32; 3],
}

impl Freeze for MarkedOwner {}

/// All owners who have ever had a mark, in the order in which they first got one.
pub(crate) struct OwnerMarks {
    pub(crate) rows: Freezing<MarkedOwner>,
    index: IdIndex,
    hasher: IdHasher,
}

impl OwnerMarks {
    pub(crate) fn new(hasher: IdHasher) -> Self {
        Self {
            rows: Freezing::new(),
            index: IdIndex::new(OWNERS_EXPECTED),
            hasher,
        }
    }

    #[inline(never)]
    fn find(&self, owner: u128) -> Option<usize> {
        let is_it = |row| self.rows.get(row as usize).owner == owner;
        Some(self.index.find(self.hasher.hash(owner), is_it)? as usize)
    }

    #[inline(always)]
    pub(crate) fn of(&self, owner: u128) -> u32 {
        match self.rows.len() {
            0 => 0,
            _ if is_planted(Mutant::OwnerMarksIgnored) => 0,
            _ => self.find(owner).map_or(0, |row| self.rows.get(row).marks),
        }
    }

    /// Returns the marks of an owner for changing them, and adds the owner if it has never had any.
    pub(crate) fn of_mut(&mut self, owner: u128) -> &mut u32 {
        let row = self.find(owner).unwrap_or_else(|| {
            let (row, marks, padding) = (self.rows.len(), 0, [0; 3]);
            self.rows.push(MarkedOwner {
                owner,
                marks,
                padding,
            });
            self.index.insert(self.hasher.hash(owner), row as u32);
            row
        });
        &mut self.rows.get_mut(row).marks
    }

    /// Appends up to `count` further entries to `out`, as they were when the snapshot began. Returns false if none were
    /// left.
    pub(crate) fn take_frozen(&mut self, count: usize, out: &mut Vec<u8>) -> bool {
        self.rows.take_frozen(count, |row| {
            out.extend(row.owner.to_le_bytes());
            out.extend(row.marks.to_le_bytes());
        })
    }

    /// Restores the next owner's entry from a snapshot. Returns `None` if the table already has that owner.
    pub(crate) fn restore(&mut self, element: &[u8]) -> Option<()> {
        let (owner, marks) = element.split_first_chunk()?;
        let (owner, marks) = (u128::from_le_bytes(*owner), marks.first_chunk()?);
        (self.find(owner).is_none()).then(|| *self.of_mut(owner) = u32::from_le_bytes(*marks))
    }

    pub(crate) fn bytes(&self) -> usize {
        self.rows.bytes() + self.index.bytes()
    }
}
