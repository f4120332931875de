//! Exports a group's transfers and expiries, in files of one day and at most a million rows.
//!
//! The newest file is rewritten with the new rows until it is full, so that a continuous export leaves no small files.
//! A rewrite requires that the source still returns the file's old rows. That is not the case after an accepted loss,
//! or if the caller's rights have changed.
//!
//! An export ends at a consistent cut across all groups. A *late part* is a leg whose chain belongs to the cut,
//! although its group posted the leg after the cut. Late parts are out of order in the group's stream of changes, so
//! they go into a separate file. The next export empties that file, and writes them at their regular positions.

use std::collections::{BTreeMap, VecDeque};
use std::path::{Path, PathBuf};

use engine::GroupId;
use engine::changes::{Cursor, Source};
use jiff::Timestamp;
use jiff::tz::Offset;
use ledger::change::{Change, ChangeEvent, ChangeKind, ChangesFilter};
use ledger::cut::GroupCut;
use ledger::details::StoredDetails;
use ledger::filter::QueryFilter;
use ledger::instruction::operation::{GET_CHANGES, QUERY_TRANSFERS};
use ledger::limits::CHANGES_MAX;
use ledger::transfer::Transfer;
use tables::changes::{TYPES, moves_money};
use zerocopy::{FromZeros, IntoBytes};

use crate::columns::{Column, ColumnKind};
use crate::details::DetailsFile;
use crate::error::ExportError;
use crate::folder::{self, Folder, Footer};
use crate::losses::Remains;

const FILE_ROWS_MAX: u64 = 1_000_000;
const PAGE: usize = CHANGES_MAX - 1;
const LATE_FILE: &str = "late.parquet";
const DAY_NS: u64 = 86_400_000_000_000;

/// The footer's keys for the cursor before the first row, the cursor of the last row, the last row's
/// time, and the number of the group's rows that were lost when the file was written.
const AFTER: &str = "quorate.after";
const LAST: &str = "quorate.last";
const TIME: &str = "quorate.time";
const ROWS_LOST: &str = "quorate.rows_lost";

const COLUMNS: &[Column<ChangeEvent>] = &[
    ("type", ColumnKind::Word(&TYPES), |row| row.kind.into()),
    ("timestamp", ColumnKind::Time, |row| {
        row.timestamp.get().into()
    }),
    ("id", ColumnKind::Id, |row| row.transfer_id.get()),
    ("debit_account_id", ColumnKind::Id, |row| {
        row.debit_account.id.get()
    }),
    ("credit_account_id", ColumnKind::Id, |row| {
        row.credit_account.id.get()
    }),
    ("amount", ColumnKind::Amount, |row| {
        row.transfer_amount.get()
    }),
    ("ledger", ColumnKind::Long, |row| row.ledger.get().into()),
    ("code", ColumnKind::Short, |row| {
        row.transfer_code.get().into()
    }),
    ("flags", ColumnKind::Short, |row| {
        row.transfer_flags.get().into()
    }),
    ("pending_id", ColumnKind::Id, |row| {
        row.transfer_pending_id.get()
    }),
    ("timeout", ColumnKind::Long, |row| {
        row.transfer_timeout.get().into()
    }),
    ("user_data_128", ColumnKind::Id, |row| {
        row.transfer_user_data_128.get()
    }),
    ("user_data_64", ColumnKind::Unsigned64, |row| {
        row.transfer_user_data_64.get().into()
    }),
    ("user_data_32", ColumnKind::Long, |row| {
        row.transfer_user_data_32.get().into()
    }),
];

impl crate::columns::Row for ChangeEvent {}

/// The position at which a group's exported rows end. It is read from the newest file's footer.
#[derive(Clone, Copy, Debug, Default)]
struct End {
    after: Option<Cursor>,
    last: Option<Cursor>,
    time: u64,
    rows: u64,
    rows_lost: u64,
    /// The number of the file's first change. The file is named after this number.
    first: Option<u64>,
}

impl End {
    fn find(dir: &Path) -> Result<Self, ExportError> {
        for day in folder::newest_first(dir, "day=", "")? {
            if let Some(path) = folder::newest_first(&day, "0", ".parquet")?.first() {
                return Self::read(path);
            }
        }
        Ok(Self::default())
    }

    fn read(path: &Path) -> Result<Self, ExportError> {
        Self::of(&folder::footer(path)?, path).ok_or_else(|| ExportError::Foreign(path.to_owned()))
    }

    fn of(footer: &Footer, path: &Path) -> Option<Self> {
        let rows_lost = footer.values.get(ROWS_LOST);
        let after = footer.values.get(AFTER).map(|text| text.parse());
        Some(Self {
            after: after.transpose().ok()?,
            last: Some(footer.values.get(LAST)?.parse().ok()?),
            time: footer.values.get(TIME)?.parse().ok()?,
            rows: footer.rows,
            rows_lost: rows_lost.map_or(Some(0), |text| text.parse().ok())?,
            first: path.file_stem()?.to_str()?.parse().ok(),
        })
    }

    fn values(&self) -> Vec<(&'static str, String)> {
        let cursors = [(AFTER, self.after), (LAST, self.last)].into_iter();
        let cursors = cursors.filter_map(|(key, cursor)| Some((key, cursor?.to_string())));
        let numbers = [(TIME, self.time), (ROWS_LOST, self.rows_lost)];
        cursors
            .chain(numbers.map(|(key, number)| (key, number.to_string())))
            .collect()
    }

    /// Returns true if the newest file can take a row of this time.
    const fn has_room(&self, time: u64) -> bool {
        self.rows > 0 && self.rows < FILE_ROWS_MAX && self.time / DAY_NS == time / DAY_NS
    }
}

/// A reader of the rows that a group had when the update began, and perhaps of a few more.
struct Rows<'a, S> {
    source: &'a mut S,
    group: GroupId,
    progress: &'a dyn Fn(u64),
    /// The timestamp of the newest transfer when the update began.
    newest: u64,
    /// The timestamp after which no row is read.
    until: u64,
    page: VecDeque<(Change, Cursor)>,
    details: BTreeMap<u64, StoredDetails>,
    after: Option<Cursor>,
    has_ended: bool,
}

impl<S: Source> Rows<'_, S> {
    fn seek(&mut self, after: Option<Cursor>) {
        (self.after, self.has_ended) = (after, false);
        self.page.clear();
    }

    fn peek(&mut self) -> Result<Option<(Change, Cursor)>, ExportError> {
        while self.page.is_empty() && !self.has_ended {
            let page = self.source.changes_after(self.group, self.after, PAGE)?;
            self.after = page.last().map(|(_, cursor)| *cursor).or(self.after);
            self.has_ended = page.len() < PAGE;
            self.details = self.source.details_of_changes(self.group, &page)?;
            self.page.extend(
                page.into_iter()
                    .filter(|(change, _)| moves_money(&change.event)),
            );
            let is_new = |event: &ChangeEvent| {
                event.timestamp > self.newest && event.kind() != Some(ChangeKind::Expired)
            };
            self.has_ended |= self.page.iter().any(|(change, _)| is_new(&change.event));
            let read = self.page.len();
            (self.page).retain(|(change, _)| change.event.timestamp <= self.until);
            self.has_ended |= self.page.len() < read;
            (self.progress)(self.page.len() as u64);
        }
        Ok(self.page.front().copied())
    }
}

fn dir_of(folder: &Folder, group: GroupId) -> PathBuf {
    folder.path.join(format!("transfers/group={}", group.0))
}

/// Returns a group's files, the newest first.
pub(crate) fn files(folder: &Folder, group: GroupId) -> Result<Vec<PathBuf>, ExportError> {
    let mut files = Vec::new();
    for day in folder::newest_first(&dir_of(folder, group), "day=", "")? {
        files.extend(folder::newest_first(&day, "0", ".parquet")?);
    }
    Ok(files)
}

/// Counts by ledger the rows that the source now gives for the part of the stream that a file covers.
pub(crate) fn count_in_source(
    source: &mut impl Source,
    group: GroupId,
    file: &Path,
) -> Result<BTreeMap<u32, u64>, ExportError> {
    let End { after, last, .. } = End::read(file)?;
    let [start, end] = [after, last].map(|cursor| cursor.map_or(0, Cursor::next));
    // The cursors are not verified, because the changes that they point to may since have been lost, or hidden from
    // this client.
    let (mut filter, mut counts) = (ChangesFilter::new_zeroed(), BTreeMap::new());
    (filter.number_min, filter.limit) = (start.into(), (PAGE as u32).into());
    filter.reserved[0] = ChangesFilter::WITHOUT_PLACEHOLDERS;
    while filter.number_min < end {
        let page: Vec<Change> = source.records(group, GET_CHANGES, filter.as_bytes())?;
        let rows = page
            .iter()
            .filter(|one| one.number < end && moves_money(&one.event));
        rows.for_each(|one| *counts.entry(one.event.ledger.get()).or_default() += 1);
        filter.number_min = page.last().map_or(end.into(), |last| last.number + 1);
    }
    Ok(counts)
}

/// Exports the new rows of a group. Returns their number, and the time of the last exported row.
pub(crate) fn update(
    folder: &Folder,
    source: &mut Remains<'_, impl Source>,
    group: GroupId,
    split_at: u64,
    cut: Option<&GroupCut>,
    progress: &dyn Fn(u64),
) -> Result<(u64, u64), ExportError> {
    let dir = dir_of(folder, group);
    let (mut end, mut filter) = (End::find(&dir)?, QueryFilter::new_zeroed());
    (filter.limit, filter.flags) = (1.into(), QueryFilter::REVERSED.into());
    let newest: Vec<Transfer> = source.records(group, QUERY_TRANSFERS, filter.as_bytes())?;
    let rows_lost = source.rows_lost;
    empty_late_file(folder, group)?;
    let mut rows = Rows {
        source,
        group,
        progress,
        // Read at least up to the time at which the group was split, because the query for the newest
        // transfer omits the ledgers that have moved to other groups.
        newest: newest
            .first()
            .map_or(0, |newest| newest.timestamp.get())
            .max(split_at),
        until: cut.map_or(u64::MAX, |cut| cut.time),
        page: VecDeque::new(),
        details: BTreeMap::new(),
        after: end.last,
        has_ended: false,
    };
    let (mut added, mut replaced) = (0, None);
    let fits = |(next, _): (Change, Cursor)| end.has_room(next.event.timestamp.get());
    if rows.peek()?.is_some_and(fits) && end.rows_lost == rows_lost {
        (replaced, end.last) = (Some(end), end.after);
        rows.seek(end.after);
    }
    while rows.peek()?.is_some() {
        end.rows_lost = rows_lost;
        match write_file(folder, &mut rows, &mut end, replaced.as_ref())? {
            true => added += end.rows - replaced.take().map_or(0, |old| old.rows),
            false => {
                end = replaced.take().expect("only a replacement is given up");
                rows.seek(end.last);
            }
        }
    }
    let Some(cut) = cut.filter(|cut| !cut.late.is_empty()) else {
        return Ok((added, end.time));
    };
    (rows.newest, rows.until) = (cut.end(), cut.end());
    rows.seek(end.last);
    Ok((
        added,
        end.time.max(write_late_file(folder, &mut rows, cut)?),
    ))
}

/// Writes the late parts: legs whose chains belong to this export, but that were posted after its cut. Returns the time
/// of the last such leg, or 0.
fn write_late_file(
    folder: &Folder,
    rows: &mut Rows<'_, impl Source>,
    cut: &GroupCut,
) -> Result<u64, ExportError> {
    let (mut file, mut details, mut time) = (folder.begin(COLUMNS)?, DetailsFile::new(folder), 0);
    while let Some((row, _)) = rows.peek()? {
        rows.page.pop_front();
        if cut.has(row.event.timestamp.get()) {
            file.push(row.event)?;
            let stored = rows.details.remove(&row.number.get());
            details.push(row.event.transfer_id.get(), row.event.ledger.get(), stored)?;
            time = row.event.timestamp.get();
        }
    }
    if time > 0 {
        let name = day_of(rows.group, time).join(LATE_FILE);
        details.finish(&folder.path.join("transfer_details").join(&name), None)?;
        file.finish(&folder.path.join("transfers").join(name), &[])?;
    }
    Ok(time)
}

/// Empties the newest file of legs that were posted late. The file is not deleted, because a synchronised copy of the
/// folder might keep the deleted file, and would then have its rows twice.
fn empty_late_file(folder: &Folder, group: GroupId) -> Result<(), ExportError> {
    let days = folder::newest_first(&dir_of(folder, group), "day=", "")?;
    let mut files = days.iter().map(|day| day.join(LATE_FILE));
    let Some(path) = files.find(|path| path.exists()) else {
        return Ok(());
    };
    if folder::footer(&path)?.rows > 0 {
        let name = path.strip_prefix(folder.path.join("transfers"));
        let details = folder.path.join("transfer_details");
        DetailsFile::new(folder).finish(&details.join(name.expect("it was found there")), None)?;
        folder.begin(COLUMNS)?.finish(&path, &[])?;
    }
    Ok(())
}

/// Returns the folder for a group's rows of this time, relative to the table's folder.
fn day_of(group: GroupId, time: u64) -> PathBuf {
    let instant = Timestamp::from_nanosecond(time.into()).expect("it has 63 bits");
    let day = Offset::UTC.to_datetime(instant).date();
    format!("group={}/day={day}", group.0).into()
}

/// Writes a file with the next rows, and advances `end` past them. Returns false and writes nothing if the new rows do
/// not begin with the rows of the `replaced` file.
fn write_file(
    folder: &Folder,
    rows: &mut Rows<'_, impl Source>,
    end: &mut End,
    replaced: Option<&End>,
) -> Result<bool, ExportError> {
    let (mut file, mut details) = (folder.begin(COLUMNS)?, DetailsFile::new(folder));
    let exported = replaced.and_then(|old| old.last).map_or(0, Cursor::next);
    let mut repeated = 0;
    (end.after, end.rows, end.first) = (end.last, 0, None);
    while let Some((row, cursor)) = rows.peek()?
        && (end.rows == 0 || end.has_room(row.event.timestamp.get()))
    {
        rows.page.pop_front();
        file.push(row.event)?;
        let stored = rows.details.remove(&row.number.get());
        details.push(row.event.transfer_id.get(), row.event.ledger.get(), stored)?;
        (end.last, end.time, end.rows) = (Some(cursor), row.event.timestamp.get(), end.rows + 1);
        end.first.get_or_insert(row.number.get());
        repeated += u64::from(row.number < exported);
    }
    if replaced.is_some_and(|old| (old.first, old.rows) != (end.first, repeated)) {
        return Ok(false);
    }
    let name = day_of(rows.group, end.time).join(format!("{:020}.parquet", end.first.unwrap_or(0)));
    details.finish(&folder.path.join("transfer_details").join(&name), None)?;
    file.finish(&folder.path.join("transfers").join(name), &end.values())?;
    Ok(true)
}
