//! Merges several groups' answers to a read into one reply.

use std::mem::offset_of;

use bytes::Bytes;
use ledger::period::{BalanceAt, Moment};
use net::tigerbeetle::batches::{self, Batches};
use net::tigerbeetle::operation::{BODY_BYTES_MAX, Shape};

/// Returns true if a row answers this element of a lookup, which is the case if both begin with the
/// same id.
#[must_use]
pub(crate) fn has_id(element: &[u8], row: &[u8]) -> bool {
    row.get(..16) == element.get(..16)
}

/// Returns true if a balance row answers this element of a lookup. The timestamps must match as
/// well as the ids, because one account may be requested at several times.
#[must_use]
pub(crate) fn has_moment(element: &[u8], row: &[u8]) -> bool {
    const QUERY_TIME_AT: usize = offset_of!(Moment, timestamp);
    const ROW_TIME_AT: usize = offset_of!(BalanceAt, timestamp);
    has_id(element, row)
        && row.get(ROW_TIME_AT..ROW_TIME_AT + 8) == element.get(QUERY_TIME_AT..QUERY_TIME_AT + 8)
}

/// Joins the answers of all groups to a lookup. Each element gets the row of the first group that
/// has one, and `answers_it` decides whether a row matches an element.
///
/// Returns `None` if an answer contains an id that was not requested.
#[must_use]
pub(crate) fn join_lookup(
    batches: &Batches<'_>,
    shape: Shape,
    answers: &[Bytes],
    answers_it: fn(&[u8], &[u8]) -> bool,
) -> Option<Bytes> {
    join_rows(batches, shape, answers, answers_it, 0)
}

/// Works like [`join_lookup`], but if several groups have a row for one element, includes all those rows while the
/// reply has room.
pub(crate) fn join_duplicates(
    batches: &Batches<'_>,
    shape: Shape,
    answers: &[Bytes],
    answers_it: fn(&[u8], &[u8]) -> bool,
) -> Option<Bytes> {
    let size = shape.result_bytes;
    let room = (BODY_BYTES_MAX - batches::trailer_bytes(batches.len(), size)) / size;
    let spare = room.saturating_sub(batches.elements().len() / shape.event_bytes);
    join_rows(batches, shape, answers, answers_it, spare)
}

/// Joins the answers to a lookup. Each element gets its first matching row, and the reply has at most `duplicates`
/// further rows in total.
fn join_rows(
    batches: &Batches<'_>,
    shape: Shape,
    answers: &[Bytes],
    answers_it: fn(&[u8], &[u8]) -> bool,
    mut duplicates: usize,
) -> Option<Bytes> {
    let size = shape.result_bytes;
    let mut rest: Vec<&[u8]> = answers.iter().map(|answer| &answer[..]).collect();
    let mut body = Vec::with_capacity(answers.iter().map(Bytes::len).sum::<usize>() + size);
    let mut counts = Vec::with_capacity(batches.len());
    for ids in batches.iter() {
        let before = body.len();
        for element in ids.chunks_exact(shape.event_bytes) {
            let mut found = false;
            for rest in &mut rest {
                if answers_it(element, rest) {
                    let (row, behind) = rest.split_at_checked(size)?;
                    if !found || duplicates > 0 {
                        duplicates -= usize::from(found);
                        body.extend_from_slice(row);
                    }
                    found = true;
                    *rest = behind;
                }
            }
        }
        counts.push(((body.len() - before) / size) as u16);
    }
    if rest.iter().any(|rest| !rest.is_empty()) {
        return None;
    }
    batches::close(&mut body, 0, &counts, size);
    Some(body.into())
}

/// The fields of a filter that merging needs.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Filter {
    /// The ledger that the filter names; 0 for all.
    pub ledger: u32,
    /// The maximum number of results.
    pub limit: usize,
    /// True if the newest result comes first.
    pub reversed: bool,
}

/// Returns how many rows to keep so that the page does not end between two rows with equal timestamps.
///
/// Two groups may assign the same timestamp if they share a lane (a set of timestamps). A client that continues after
/// the last row's timestamp would miss the other row.
fn whole_timestamps(rows: &[(u64, &[u8])], limit: usize) -> usize {
    let next = rows[limit].0;
    let whole = rows[..limit].iter().rposition(|(time, _)| *time != next);
    whole.map_or(limit, |last| last + 1)
}

/// Drops the received rows that [`join_filter`] cannot need, whatever the missing answers contain. One row beyond the
/// limit is kept, because [`join_filter`] reads it.
pub(crate) fn trim_filter(
    filter: &Filter,
    result_bytes: usize,
    time_at: usize,
    answers: &mut [Option<Bytes>],
) {
    let rank = |row: &[u8]| {
        let time = u64::from_le_bytes(row[time_at..time_at + 8].try_into().expect("eight bytes"));
        if filter.reversed { !time } else { time }
    };
    let rows = answers.iter().flatten();
    let mut ranks: Vec<u64> = (rows.flat_map(|answer| answer.chunks_exact(result_bytes)))
        .map(rank)
        .collect();
    if ranks.len() <= filter.limit + 1 {
        return;
    }
    let last = *ranks.select_nth_unstable(filter.limit).1;
    for answer in answers.iter_mut().flatten() {
        let rows = answer.chunks_exact(result_bytes);
        // A malformed answer stays as it is, so that joining refuses it.
        if rows.remainder().is_empty() && rows.clone().any(|row| rank(row) > last) {
            let kept: Vec<&[u8]> = rows.filter(|row| rank(row) <= last).collect();
            *answer = kept.concat().into();
        }
    }
}

/// Merges the groups' answers to one filter in order of time, and keeps at most `limit` rows.
///
/// Returns `None` if an answer is not an array of results.
#[must_use]
pub(crate) fn join_filter(
    filter: &Filter,
    result_bytes: usize,
    time_at: usize,
    answers: &[Bytes],
) -> Option<Bytes> {
    if answers
        .iter()
        .any(|answer| !answer.len().is_multiple_of(result_bytes))
    {
        return None;
    }
    if let [only] = answers {
        return Some(only.slice(..only.len().min(filter.limit * result_bytes)));
    }
    let mut rows: Vec<(u64, &[u8])> = answers
        .iter()
        .flat_map(|answer| answer.chunks_exact(result_bytes))
        .map(|row| {
            let time = row[time_at..time_at + 8].try_into().expect("eight bytes");
            (u64::from_le_bytes(time), row)
        })
        .collect();
    // The order of rows with equal timestamps must not depend on their groups, because a split may move
    // rows to another group between two pages.
    rows.sort_by_key(|(time, row)| {
        (
            if filter.reversed { !time } else { *time },
            row.first_chunk::<16>(),
        )
    });
    if rows.len() > filter.limit {
        rows.truncate(whole_timestamps(&rows, filter.limit));
    }
    let body: Vec<u8> = rows.iter().flat_map(|(_, row)| *row).copied().collect();
    Some(body.into())
}
