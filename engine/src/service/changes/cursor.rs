//! A cursor is a reader's position in the stream of changes, with a hash that detects a restored
//! ledger.
//!
//! ```text
//! 120000-0-5f3c09d1a2b47e66   the change's number, the distance to its anchor, and a hash of both
//! ```
//!
//! After a restore, new changes get new timestamps, so they differ from the lost changes. But the change that records a
//! failed transfer's id has no timestamp, so an identical change could appear under the same number. The hash therefore
//! also covers the *anchor*, which is the latest change with a timestamp. A bookmark is its own anchor.

use std::fmt;
use std::str::FromStr;

use ledger::change::Change;
use transaction::mutants::{Mutant, is_planted};
use xxhash_rust::xxh3::{xxh3_64, xxh3_64_with_seed};
use zerocopy::IntoBytes;

/// The position immediately after one change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Cursor {
    pub(super) number: u64,
    pub(super) distance: u64,
    pub(super) hash: u64,
}

impl Cursor {
    /// Checks that `found`, the ledger's change with this cursor's number, is the change that the cursor was made for.
    ///
    /// Returns the change's anchor if it matches, and `None` if the ledger's history has diverged. `read` returns the
    /// ledger's change with a given number.
    ///
    /// # Errors
    /// Returns the error of `read`.
    pub fn verify<E>(
        self,
        found: &Change,
        read: impl FnOnce(u64) -> Result<Option<Change>, E>,
    ) -> Result<Option<Change>, E> {
        let anchor = match self.distance {
            0 => Some(*found),
            _ => read(self.number - self.distance)?,
        };
        let is_same =
            |anchor: &Change| forms(found).iter().any(|one| Self::of(one, anchor) == self);
        let mut anchors = anchor.iter().flat_map(forms);
        Ok(anchors.find(|anchor| is_same(anchor) || is_planted(Mutant::CursorUnchecked)))
    }

    /// Returns the cursor of `change`. `anchor` is `change` itself if that has a timestamp, and otherwise the latest
    /// earlier change with a timestamp.
    #[must_use]
    pub fn of(change: &Change, anchor: &Change) -> Self {
        Self {
            number: change.number.get(),
            distance: change.number.get().saturating_sub(anchor.number.get()),
            hash: xxh3_64_with_seed(change.as_bytes(), xxh3_64(anchor.as_bytes())),
        }
    }

    /// Returns the cursor of `change`, the next change in the stream. If `change` has a timestamp, it becomes the new
    /// `anchor`.
    pub fn advance(anchor: &mut Option<Change>, change: &Change) -> Self {
        let earlier = anchor.filter(|_| change.event.timestamp.get() == 0);
        Self::of(change, anchor.insert(earlier.unwrap_or(*change)))
    }

    /// Returns the number of the first change that the reader has not seen.
    #[must_use]
    pub const fn next(self) -> u64 {
        self.number.saturating_add(1)
    }
}

/// Returns the two forms in which a reader may have seen a change, either of which its cursor may hash.
///
/// A bookmark may have been shown as a plain placeholder. A transfer was shown as a bookmark if the reader had no right
/// to read its ledger.
fn forms(change: &Change) -> [Change; 2] {
    let number = change.number.get();
    match change.is_bookmark() {
        true => [*change, Change::placeholder(number)],
        false => [
            *change,
            Change::bookmark(number, change.event.timestamp.get()),
        ],
    }
}

impl fmt::Display for Cursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}-{:016x}", self.number, self.distance, self.hash)
    }
}

impl FromStr for Cursor {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = || {
            let (number, rest) = text.split_once('-')?;
            let (distance, hash) = rest.split_once('-')?;
            let cursor = Self {
                number: number.parse().ok()?,
                distance: distance.parse().ok()?,
                hash: u64::from_str_radix(hash, 16).ok()?,
            };
            (cursor.distance <= cursor.number && hash.len() == 16).then_some(cursor)
        };
        parse().ok_or("give the field \"cursor\" of a line, such as 120000-0-5f3c09d1a2b47e66")
    }
}

#[test]
fn a_cursor_is_read_as_it_is_printed_and_other_text_is_refused() {
    let text = "12-3-00000000000000ff";
    assert_eq!(
        text.parse::<Cursor>().map(|it| it.to_string()),
        Ok(text.to_owned())
    );
    for wrong in [
        "",
        "12",
        "12-3",
        "12-3-ff",
        "2-3-00000000000000ff",
        "a-0-00000000000000ff",
    ] {
        assert!(wrong.parse::<Cursor>().is_err(), "{wrong}");
    }
}
