//! Checks the old log entries that a node returns to a client. They must equal the committed entries.
//!
//! - Entries come in order, without repetition or omission, and each answer's cursor points to
//!   where the answer ended.
//! - A gap in the archived log is reported by an answer without entries. Its cursor says where to
//!   continue, and never points before the requested entry.

use std::collections::BTreeMap;

use bytes::Bytes;
use shard::group::entry::{EntryHead, EntryKind};
use shard::log_archive::{AnswerHead, Cursor, PieceHead};
use zerocopy::{FromBytes, IntoBytes};

use crate::chronicle::Applied;

/// Returns the body of a request for all entries from `index` on.
pub(crate) fn request_from(index: u64) -> Bytes {
    let cursor = Cursor {
        index: index.into(),
        offset: 0.into(),
    };
    Bytes::copy_from_slice(cursor.as_bytes())
}

/// Returns a description of what is wrong with this answer, or `None` if it is valid.
#[must_use]
pub fn wrong(
    group: &BTreeMap<u64, Applied>,
    requested: &[u8],
    reply: &[u8],
) -> Option<&'static str> {
    let Ok(requested) = Cursor::read_from_bytes(requested) else {
        return Some("no question was asked");
    };
    let Ok((head, mut rest)) = AnswerHead::read_from_prefix(reply) else {
        return Some("the answer has no head");
    };
    let mut expected = (requested.index.get(), requested.offset.get());
    let is_empty = rest.is_empty();
    while !rest.is_empty() {
        let Ok((piece, behind)) = PieceHead::read_from_prefix(rest) else {
            return Some("a piece has no head");
        };
        let Some((bytes, next)) = behind.split_at_checked(piece.here.get() as usize) else {
            return Some("a piece is cut short");
        };
        let index = piece.index.get();
        let from = piece.from.get() as usize;
        if (index, from as u64) < expected || index > head.applied.get() {
            return Some("an entry is out of its order");
        }
        if (index, from as u64) > expected {
            return Some("something is left out between two entries");
        }
        let agreed = group.get(&index);
        let is_command =
            EntryHead::parse(&piece.head).map(|head| head.kind() == EntryKind::Command);
        if let (Some(applied), Ok(true)) = (agreed, is_command)
            && !applied.has_bytes(from, bytes)
        {
            return Some("an entry is not the agreed one");
        }
        if is_command.is_err() || agreed.is_some() != (is_command == Ok(true)) {
            return Some("an entry is of another kind than the agreed one");
        }
        let end = from + bytes.len();
        let is_whole = end == piece.bytes.get() as usize;
        expected = if is_whole {
            (index + 1, 0)
        } else {
            (index, end as u64)
        };
        rest = next;
    }
    let next = (head.next.index.get(), head.next.offset.get());
    if next < expected {
        return Some("it would go back");
    }
    (!is_empty && next > expected).then_some("it goes on behind what it left out")
}
