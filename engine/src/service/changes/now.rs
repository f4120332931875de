//! Finds the end of the stream of changes without reading the stream.

use ledger::account::Account;
use ledger::change::{Change, ChangeKind, ChangesFilter};
use ledger::directory::Directory;
use ledger::filter::QueryFilter;
use ledger::instruction::operation::{GET_CHANGES, QUERY_ACCOUNTS, QUERY_TRANSFERS};
use ledger::limits::CHANGES_MAX;
use ledger::transfer::Transfer;
use machine::ids::GroupId;
use zerocopy::{FromZeros, IntoBytes};

use super::position::{AccountCursor, InGroup};
use super::{ChangesError, Cursor, Position, Source, Stream};
use crate::service::client::Client;

/// The maximum number of changes that are read ahead to find a position that is not inside a chain of linked transfers.
const AHEAD: usize = 2_000;
/// The first step of the backward search for the last change, in nanoseconds. The search ends when its time range is no
/// longer than this.
const FIRST_STEP_NS: u64 = 1_000_000;

impl Position {
    /// Returns the position after everything that has happened so far. The position is never inside a chain of linked
    /// transfers.
    ///
    /// # Errors
    /// Fails if a group cannot be read.
    pub fn now(client: &mut Client) -> Result<Self, ChangesError> {
        let first = Self::ends(client)?;
        if first.0.len() == 1 {
            return Ok(first);
        }
        // Read each group's end twice, because the first result may lie inside a chain. The second read waits for the
        // group's open transactions, so its result lies after those chains. The stream itself tracks the chains that
        // begin between the two reads.
        let second = Self::ends(client)?;
        if first == second {
            return Ok(first);
        }
        Stream::new(client.layout().groups, first, AHEAD)?.skip_beyond(client, &second)
    }

    fn ends(client: &mut Client) -> Result<Self, ChangesError> {
        client.with_directory(|client, directory| {
            let ends = (0..directory.groups())
                .map(|group| Ok((group, end_of(client, directory, GroupId(group))?)));
            ends.collect::<Result<_, _>>().map(Self)
        })?
    }
}

fn end_of(
    client: &mut Client,
    directory: &Directory,
    group: GroupId,
) -> Result<InGroup, ChangesError> {
    let mut newest = newest_one();
    if directory.version_of(group.0) > 0 {
        newest.flags |= QueryFilter::CREATED_HERE;
    }
    // This query comes first, because it waits for the group's open intents.
    let account = client
        .records::<Account>(group, QUERY_ACCOUNTS, newest.as_bytes())?
        .pop();
    let mut filter = ChangesFilter::new_zeroed();
    (filter.limit, filter.reserved[0]) = (1.into(), ChangesFilter::LAST_BOOKMARK);
    let bookmark = client
        .records::<Change>(group, GET_CHANGES, filter.as_bytes())?
        .pop();
    let (cursor, until) = match bookmark {
        Some(bookmark) => (Some(Cursor::of(&bookmark, &bookmark)), 0),
        None => late_change(client, directory, group)?,
    };
    Ok(InGroup {
        change: last_change(client, group, cursor, until)?,
        account: account.as_ref().map(AccountCursor::of),
        is_split_off: group.0 >= directory.founding_groups(),
    })
}

fn newest_one() -> QueryFilter {
    QueryFilter {
        limit: 1.into(),
        flags: QueryFilter::REVERSED.into(),
        ..QueryFilter::new_zeroed()
    }
}

/// Returns the cursor of a change near the end of the group's stream, and an upper bound on the timestamps of the
/// group's transfers.
fn late_change(
    client: &mut Client,
    directory: &Directory,
    group: GroupId,
) -> Result<(Option<Cursor>, u64), ChangesError> {
    // The rows that a group has inherited in a split are not in its stream.
    let mut newest = newest_one();
    newest.timestamp_min.set(directory.born_at(group.0));
    let transfer = client
        .records::<Transfer>(group, QUERY_TRANSFERS, newest.as_bytes())?
        .pop();
    let time = transfer.map_or(0, |one| one.timestamp.get());
    // The query above omits the ledgers that splits have moved to other groups, but their earlier changes are still in
    // this group's stream. The stream may therefore extend to the time of the last split.
    let splits = directory.splits().filter(|split| split.parent == group.0);
    let until = splits.map(|split| split.time).fold(time, u64::max);
    let time = late_change_within(time, until, |since| {
        let change = first_change(client, group, since)?;
        Ok(change.map(|one| one.event.timestamp.get()))
    })?;
    let change =
        first_change(client, group, time)?.filter(|one| time > 0 && one.event.timestamp == time);
    Ok((change.map(|one| Cursor::of(&one, &one)), until))
}

/// Returns the timestamp of a change near the end of `first..=last`, or `first` if there is none.
///
/// `next` returns the timestamp of the first change at or after a given time. The search goes backwards in growing
/// steps, so that it seldom has to read old history from the disk or the store.
fn late_change_within(
    mut first: u64,
    mut last: u64,
    mut next: impl FnMut(u64) -> Result<Option<u64>, ChangesError>,
) -> Result<u64, ChangesError> {
    let mut step = FIRST_STEP_NS;
    while last.saturating_sub(first) > FIRST_STEP_NS {
        let since = last - step.min((last - first) / 2);
        match next(since)?.filter(|time| (since..=last).contains(time)) {
            Some(time) => first = time,
            None => (last, step) = (since - 1, step.saturating_mul(4)),
        }
    }
    Ok(first)
}

fn first_change(
    client: &mut Client,
    group: GroupId,
    since: u64,
) -> Result<Option<Change>, ChangesError> {
    let filter = ChangesFilter {
        timestamp_min: since.into(),
        limit: 1.into(),
        ..ChangesFilter::new_zeroed()
    };
    Ok(client.records(group, GET_CHANGES, filter.as_bytes())?.pop())
}

/// Reads from a cursor on, and returns the cursor before the first transfer after `until`.
fn last_change(
    client: &mut Client,
    group: GroupId,
    mut cursor: Option<Cursor>,
    until: u64,
) -> Result<Option<Cursor>, ChangesError> {
    let is_past = |(change, _): &(Change, Cursor)| {
        change.event.timestamp <= until
            || matches!(
                change.event.kind(),
                Some(ChangeKind::Expired | ChangeKind::Spent)
            )
    };
    loop {
        let page = client.changes_after(group, cursor, CHANGES_MAX - 1)?;
        let past = Vec::from_iter(page.into_iter().take_while(is_past));
        cursor = past.last().map(|(_, cursor)| *cursor).or(cursor);
        if past.len() < CHANGES_MAX - 1 {
            return Ok(cursor);
        }
    }
}

#[test]
fn the_last_change_before_a_split_is_found_without_reading_the_history() {
    const SECOND: u64 = 1_000_000_000;
    // The group has one change every second for a year, and is split a day after the last change.
    let (start, end) = (1_700_000_000 * SECOND, 1_731_536_000 * SECOND);
    let mut asked = Vec::new();
    let found = late_change_within(0, end + 86_400 * SECOND, |since| {
        asked.push(since);
        Ok(Some(since.max(start).next_multiple_of(SECOND)).filter(|time| *time <= end))
    });
    assert_eq!(found.ok(), Some(end));
    assert!(asked.len() < 64 && asked.iter().all(|since| *since > end - 7 * 86_400 * SECOND));
    assert_eq!(late_change_within(0, end, |_| Ok(None)).ok(), Some(0));
}
