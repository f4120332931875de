//! Exports attachments, value dates and the definitions of ledgers.
//!
//! These have tables of their own. Adding them as columns would give the old and the new files in one folder different
//! schemas, which most Parquet readers refuse.

use std::collections::BTreeMap;
use std::fs::File;
use std::path::Path;

use engine::changes::Source;
use engine::{GroupId, LedgerDefinition, StoredDetails};
use ledger::detail_lookup::DetailKey;
use ledger::ledger_state::LedgerState;
use ledger::pieces::Subject;
use parquet::file::reader::SerializedFileReader;
use parquet::record::RowAccessor;
use tables::attachment::Attachment;

use crate::columns::{Column, ColumnKind, Row};
use crate::error::ExportError;
use crate::folder::{self, Folder, Writer};

/// The footer key for the watermark of a file of account details: the file has every attachment change up to that time.
const ATTACHED_AT: &str = "quorate.attached_at";

struct Described {
    id: u128,
    ledger: u32,
    value_date: u64,
    transaction: u128,
    texts: [Option<String>; 4],
}

impl Described {
    /// Reads an account's row of a file with the [`COLUMNS`].
    fn of_account(row: &parquet::record::Row) -> Option<Self> {
        let id = |at| {
            Some(u128::from_be_bytes(
                row.get_bytes(at).ok()?.data().try_into().ok()?,
            ))
        };
        Some(Self {
            ledger: row.get_long(0).ok()?.try_into().ok()?,
            id: id(1)?,
            texts: [2, 3, 4, 5].map(|at| row.get_string(at).ok().cloned()),
            value_date: 0,
            transaction: id(7).unwrap_or(0),
        })
    }
}

impl Row for Described {
    const GROUP_ROWS: usize = 1 << 13;

    fn text(&self, index: usize) -> Option<&str> {
        self.texts[index].as_deref()
    }
}

const COLUMNS: &[Column<Described>] = &[
    ("ledger", ColumnKind::Long, |row| row.ledger.into()),
    ("id", ColumnKind::Id, |row| row.id),
    ("name", ColumnKind::Text, |_| 0),
    ("description", ColumnKind::Text, |_| 1),
    ("metadata", ColumnKind::Text, |_| 2),
    ("attachment_hex", ColumnKind::Text, |_| 3),
    ("value_date", ColumnKind::Date, |row| row.value_date.into()),
    ("transaction_id", ColumnKind::Id, |row| row.transaction),
];

/// The file that holds the details for the rows of an accounts or transfers file. It exists only if some row has
/// details.
pub(crate) struct DetailsFile<'a>(&'a Folder, Option<Writer<'a, Described>>);

impl<'a> DetailsFile<'a> {
    pub(crate) const fn new(folder: &'a Folder) -> Self {
        Self(folder, None)
    }

    pub(crate) fn push(
        &mut self,
        id: u128,
        ledger: u32,
        details: Option<StoredDetails>,
    ) -> Result<(), ExportError> {
        let Some(details) = details.filter(|one| one.value_date != 0 || !one.attachment.is_empty())
        else {
            return Ok(());
        };
        let one = Attachment::decode(&details.attachment);
        let transaction = one
            .transaction_id
            .and_then(|id| id.parse().ok())
            .unwrap_or(0);
        self.writer()?.push(Described {
            id,
            ledger,
            value_date: details.value_date,
            transaction,
            texts: [one.name, one.description, one.metadata, one.attachment_hex],
        })
    }

    fn writer(&mut self) -> Result<&mut Writer<'a, Described>, ExportError> {
        match &mut self.1 {
            Some(file) => Ok(file),
            none => Ok(none.insert(self.0.begin(COLUMNS)?)),
        }
    }

    /// Copies rows from an earlier file of account details. `is_wanted` selects them by id and ledger.
    pub(crate) fn copy_accounts(
        &mut self,
        earlier: &Path,
        is_wanted: impl Fn(u128, u32) -> bool,
    ) -> Result<(), ExportError> {
        if !earlier.exists() {
            return Ok(());
        }
        let damaged = || ExportError::Foreign(earlier.to_owned());
        let file = File::open(earlier).map_err(ExportError::at(earlier))?;
        for row in SerializedFileReader::new(file).map_err(|_| damaged())? {
            let row = row.ok().filter(|row| row.len() == COLUMNS.len());
            let row = (row.as_ref().and_then(Described::of_account)).ok_or_else(damaged)?;
            if is_wanted(row.id, row.ledger) {
                self.writer()?.push(row)?;
            }
        }
        Ok(())
    }

    /// Finishes the file of details. Call it before finishing the corresponding file of accounts or transfers, because
    /// that file records the export's progress.
    pub(crate) fn finish(self, path: &Path, attached_at: Option<u64>) -> Result<(), ExportError> {
        let values = attached_at.map(|time| (ATTACHED_AT, time.to_string()));
        match self.1 {
            Some(file) => file.finish(path, values.as_slice()),
            None if path.exists() => self.0.begin(COLUMNS)?.finish(path, &[]),
            None => Ok(()),
        }
    }
}

/// Returns the watermark of a file of account details: the file has every attachment change up to that time.
pub(crate) fn attached_at(path: &Path) -> Result<Option<u64>, ExportError> {
    let time = folder::footer(path)?.values.remove(ATTACHED_AT);
    Ok(time.and_then(|time| time.parse().ok()))
}

impl Row for LedgerDefinition {
    fn text(&self, index: usize) -> Option<&str> {
        Some([&self.name, &self.currency][index])
    }
}

const LEDGER_COLUMNS: &[Column<LedgerDefinition>] = &[
    ("ledger", ColumnKind::Long, |row| row.ledger.into()),
    ("name", ColumnKind::Text, |_| 0),
    ("currency", ColumnKind::Text, |_| 1),
    ("scale", ColumnKind::Short, |row| row.scale.into()),
];

/// The ledgers' definitions (name, currency and scale), which group 0 stores. It also has each ledger's state from the
/// ledger's own group, because a corrected currency is stored there.
#[derive(Debug, Default)]
pub(crate) struct Ledgers {
    definitions: Vec<LedgerDefinition>,
    states: BTreeMap<u32, LedgerState>,
}

impl Ledgers {
    /// Reads what a group knows of the ledgers, and writes the file of ledgers unless it would be empty.
    pub(crate) fn update(
        &mut self,
        folder: &Folder,
        source: &mut impl Source,
        group: GroupId,
    ) -> Result<(), ExportError> {
        let mut is_due = group.0 == 0;
        if is_due {
            self.definitions = definitions(source)?;
        }
        let key =
            |one: &LedgerDefinition| DetailKey::new(Subject::LedgerState, one.ledger.into(), 0);
        let found = source.details(group, self.definitions.iter().map(key).collect())?;
        for (one, found) in self.definitions.iter().zip(found) {
            if let Some(state) = found.and_then(|found| LedgerState::decode(&found.attachment)) {
                is_due |= self.states.insert(one.ledger, state) != Some(state);
            }
        }
        let path = folder.path.join("ledgers/ledgers.parquet");
        if !is_due || self.definitions.is_empty() && !path.exists() {
            return Ok(());
        }
        let mut file = folder.begin(LEDGER_COLUMNS)?;
        for mut one in self.definitions.iter().cloned() {
            if let Some(state) = self.states.get(&one.ledger) {
                state.correct(&mut one);
            }
            file.push(one)?;
        }
        file.finish(&path, &[])
    }
}

fn definitions(source: &mut impl Source) -> Result<Vec<LedgerDefinition>, ExportError> {
    let mut all = Vec::new();
    while all.last().is_none_or(Option::is_some) {
        let keys = (all.len()..2 * all.len() + 64)
            .map(|at| DetailKey::new(Subject::NthLedger, at as u128, 0));
        all.extend(source.details(GroupId(0), keys.collect())?);
    }
    let found = all.iter().flatten();
    Ok(found
        .filter_map(|one| LedgerDefinition::take(&mut &one.attachment[..]))
        .collect())
}
