//! A reader's position in the changes of all groups. The reader stores it as one string.
//!
//! ```text
//! 0_120000-0-5f3c09d1a2b47e66_1798520000000000000-1a2b3c4d.3__1798520000000000007-99e0c1d2
//! ```
//!
//! Dots separate the groups from which the reader has seen events. Each item has the group's number, the [`Cursor`] of
//! its last change, and the timestamp and the hash of its last account. The position before everything is written
//! `start`. An `s` precedes the number of a group that was split off another.
//!
//! A position in many groups is [packed] instead, to less than half of that length.

mod packed;

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use ledger::account::Account;
use xxhash_rust::xxh3::xxh3_64;
use zerocopy::IntoBytes;

use crate::service::changes::cursor::Cursor;

const START: &str = "start";

/// A position that covers more groups than this is written in the packed form.
const PLAIN_GROUPS_MAX: usize = 64;

/// The position immediately after one event of a [`Stream`](super::Stream).
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Position(pub(super) BTreeMap<u64, InGroup>);

impl Position {
    /// Returns the maximum length of the text of a position that covers this many groups.
    #[must_use]
    pub const fn text_bytes_max(groups: u64) -> usize {
        // A group that is not packed has four numbers of up to 20 digits, two hashes and seven other characters.
        let plain = PLAIN_GROUPS_MAX * (4 * 20 + 16 + 8 + 7);
        plain + groups as usize * packed::GROUP_CHARACTERS_MAX
    }

    /// Returns the position of a reader that has seen the changes of group 0 up to a cursor, and nothing else.
    #[must_use]
    pub fn in_first_group(change: Option<Cursor>) -> Self {
        let seen = InGroup {
            change,
            ..InGroup::default()
        };
        Self(change.map(|_| (0, seen)).into_iter().collect())
    }
}

/// The last change and the last account that the reader has seen of one group.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) struct InGroup {
    pub(super) change: Option<Cursor>,
    pub(super) account: Option<AccountCursor>,
    pub(super) is_split_off: bool,
}

/// Identifies the last account that a reader has seen, so that the reader notices if a restore has removed that
/// account.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct AccountCursor {
    pub(super) timestamp: u64,
    hash: u32,
}

impl AccountCursor {
    pub(super) fn of(account: &Account) -> Self {
        Self {
            timestamp: account.timestamp.get(),
            hash: xxh3_64(account.id.as_bytes()) as u32,
        }
    }

    fn parse(text: &str) -> Option<Self> {
        let (timestamp, hash) = text.split_once('-').filter(|(_, hash)| hash.len() == 8)?;
        Some(Self {
            timestamp: timestamp.parse().ok()?,
            hash: u32::from_str_radix(hash, 16).ok()?,
        })
    }
}

impl fmt::Display for Position {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        if self.0.is_empty() {
            return f.write_str(START);
        } else if self.0.len() > PLAIN_GROUPS_MAX {
            return f.write_str(&packed::encode(self));
        }
        for (at, (group, seen)) in self.0.iter().enumerate() {
            write!(
                f,
                "{}{}{group}_",
                if at > 0 { "." } else { "" },
                if seen.is_split_off { "s" } else { "" }
            )?;
            seen.change.iter().try_for_each(|cursor| cursor.fmt(f))?;
            f.write_str("_")?;
            if let Some(AccountCursor { timestamp, hash }) = seen.account {
                write!(f, "{timestamp}-{hash:08x}")?;
            }
        }
        Ok(())
    }
}

impl FromStr for Position {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        fn optional<T>(text: &str, parse: impl Fn(&str) -> Option<T>) -> Option<Option<T>> {
            match text {
                "" => Some(None),
                _ => parse(text).map(Some),
            }
        }
        let group = |piece: &str| {
            let (group, rest) = piece.split_once('_')?;
            let (change, account) = rest.split_once('_')?;
            let change = optional(change, |text| text.parse().ok())?;
            let account = optional(account, AccountCursor::parse)?;
            let (number, is_split_off) = (
                group.strip_prefix('s').unwrap_or(group),
                group.starts_with('s'),
            );
            Some((
                number.parse().ok()?,
                InGroup {
                    change,
                    account,
                    is_split_off,
                },
            ))
        };
        let parsed = match text {
            START => Some(Self::default()),
            _ if text.starts_with(packed::PREFIX) => packed::decode(text),
            _ => text.split('.').map(group).collect::<Option<_>>().map(Self),
        };
        parsed.ok_or("give the whole field \"cursor\" as it was printed, or \"start\"")
    }
}

#[test]
fn a_position_is_read_as_it_is_printed_and_other_text_is_refused() {
    let both = "0_12-3-00000000000000ff_17-0000000a.3__18-0000000b.s4_1-0-00000000000000ff_";
    for text in [START, both] {
        let printed = text.parse::<Position>().map(|one| one.to_string());
        assert_eq!(printed.as_deref(), Ok(text));
    }
    for wrong in [
        "",
        "0",
        "0_",
        "12-3-00000000000000ff",
        "0__17-0a",
        "0__.",
        "x__",
    ] {
        assert!(wrong.parse::<Position>().is_err(), "{wrong}");
    }
}
