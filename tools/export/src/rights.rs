//! Makes sure that a folder has every transfer that its client may read, also after the client's rights have changed.
//!
//! An export continues where the last one ended. If the client has since gained the right to read another ledger, the
//! export would miss that ledger's earlier transfers. The folder therefore records a hash of the rights. When the hash
//! changes, the files are compared with the source, which takes as long as reading their rows once.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{Read, Write};
use std::path::Path;

use engine::GroupId;
use engine::changes::Source;
use ledger::detail_lookup::DetailKey;
use ledger::pieces::Subject;
use parquet::errors::ParquetError;
use parquet::file::reader::{FileReader, SerializedFileReader};
use parquet::record::RowAccessor;
use parquet::schema::types::Type;

use crate::error::ExportError;
use crate::folder::Folder;
use crate::transfers;

/// Fails if a group's files lack a transfer that the source gives.
///
/// Returns the hash of the client's rights, which is 0 if the client may read everything, or if the source's version is
/// too old to report rights.
pub(crate) fn check(
    folder: &Folder,
    source: &mut impl Source,
    group: GroupId,
) -> Result<u64, ExportError> {
    let key = DetailKey::new(Subject::ReadRights, 0, 0);
    let Some(found) = source.details(group, vec![key])?.remove(0) else {
        return Ok(0);
    };
    let path = folder.path.join(format!(".rights-{}", group.0));
    let record = format!("{:016x}\n", found.timestamp);
    let mut stored = [0; 17];
    let read = File::open(&path).and_then(|mut file| file.read_exact(&mut stored));
    if read.is_ok() && stored == record.as_bytes() {
        return Ok(found.timestamp);
    }
    for file in transfers::files(folder, group)? {
        let readable = transfers::count_in_source(source, group, &file)?;
        let exported = count_in_file(&file).map_err(ExportError::at(&file))?;
        let lacks_rows = |(ledger, rows): &(u32, u64)| exported.get(ledger) < Some(rows);
        if let Some((ledger, _)) = readable.into_iter().find(lacks_rows) {
            return Err(ExportError::Incomplete(ledger));
        }
    }
    // The hash is written durably. If a crash brought back the earlier hash, rows that were exported with other
    // rights would go unchecked.
    let write = || {
        let mut file = File::create(&path)?;
        file.write_all(record.as_bytes())?;
        file.sync_all()
    };
    write().map_err(ExportError::at(&path))?;
    Ok(found.timestamp)
}

/// Counts the rows of a file by ledger.
fn count_in_file(path: &Path) -> Result<BTreeMap<u32, u64>, ParquetError> {
    let reader = SerializedFileReader::new(File::open(path)?)?;
    let schema = reader.metadata().file_metadata().schema();
    let fields = schema.get_fields().iter();
    let column = fields.filter(|field| field.name() == "ledger").cloned();
    let projection = Type::group_type_builder(schema.name()).with_fields(column.collect());
    let mut counts = BTreeMap::new();
    for row in reader.get_row_iter(Some(projection.build()?))? {
        *counts.entry(row?.get_long(0)? as u32).or_default() += 1;
    }
    Ok(counts)
}
