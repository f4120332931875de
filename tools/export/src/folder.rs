//! The folder of an export, in which Parquet files are replaced atomically.

use std::collections::BTreeMap;
use std::fs::{self, File, TryLockError};
use std::io::ErrorKind;
use std::os::unix::fs::OpenOptionsExt;
use std::path::{Path, PathBuf};

use parquet::basic::{Compression, Type};
use parquet::errors::ParquetError;
use parquet::file::metadata::{KeyValue, ParquetMetaDataReader};
use parquet::file::properties::WriterProperties;
use parquet::file::writer::SerializedFileWriter;
use parquet::schema::parser::parse_message_type;

use crate::columns::{self, Column, Row};
use crate::error::ExportError;

/// The names of the export's own files. Readers of Parquet skip names that begin with a dot.
const LOCK: &str = ".lock";
const UNFINISHED: &str = ".unfinished";

/// The number of a file's rows, and the values that its writer has left for the next export.
#[derive(Debug, Default)]
pub(crate) struct Footer {
    pub(crate) rows: u64,
    pub(crate) values: BTreeMap<String, String>,
}

/// A folder that this process has locked.
#[derive(Debug)]
pub(crate) struct Folder {
    pub(crate) path: PathBuf,
    _lock: File,
}

impl Folder {
    pub(crate) fn open(path: &Path) -> Result<Self, ExportError> {
        fs::create_dir_all(path).map_err(ExportError::at(path))?;
        let lock = File::create(path.join(LOCK)).map_err(ExportError::at(path))?;
        lock.try_lock().map_err(|error| match error {
            TryLockError::WouldBlock => ExportError::InUse(path.to_owned()),
            TryLockError::Error(error) => ExportError::at(path)(error),
        })?;
        Ok(Self {
            path: path.to_owned(),
            _lock: lock,
        })
    }

    /// Begins a file under a temporary name. Only one file of each table can be unfinished at a time.
    pub(crate) fn begin<R>(
        &self,
        columns: &'static [Column<R>],
    ) -> Result<Writer<'_, R>, ExportError> {
        // A table and its table of details are written at the same time. Their first columns have different names,
        // which keeps the names of their temporary files apart.
        let path = self.path.join(format!("{UNFINISHED}-{}", columns[0].0));
        let schema = parse_message_type(&columns::schema(columns)).expect("the schema is valid");
        let mut properties = WriterProperties::builder().set_compression(Compression::SNAPPY);
        for field in schema.get_fields() {
            // Ids and amounts seldom repeat, so a dictionary of them would only cost time.
            let repeats = field.get_physical_type() != Type::FIXED_LEN_BYTE_ARRAY
                && !field.name().starts_with("timestamp");
            properties = properties.set_column_dictionary_enabled(field.name().into(), repeats);
        }
        let mut options = File::options();
        // Other users must not read the ledger.
        options.write(true).create(true).truncate(true).mode(0o660);
        let file = options.open(&path).map_err(ExportError::at(&path))?;
        let file = SerializedFileWriter::new(file, schema.into(), properties.build().into());
        Ok(Writer {
            folder: &self.path,
            file: file.map_err(ExportError::at(&path))?,
            columns,
            rows: Vec::new(),
            unfinished: path,
        })
    }
}

/// Lists the entries of a folder whose names have this prefix and this suffix, in descending order of name.
pub(crate) fn newest_first(
    dir: &Path,
    start: &str,
    end: &str,
) -> Result<Vec<PathBuf>, ExportError> {
    let entries = match fs::read_dir(dir) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Vec::new()),
        entries => entries.map_err(ExportError::at(dir))?,
    };
    let mut paths = Vec::new();
    for entry in entries {
        let name = entry.map_err(ExportError::at(dir))?.file_name();
        let is_wanted = |name: &str| name.starts_with(start) && name.ends_with(end);
        paths.extend(
            name.to_str()
                .is_some_and(is_wanted)
                .then(|| dir.join(&name)),
        );
    }
    paths.sort_unstable_by(|one, other| other.cmp(one));
    Ok(paths)
}

/// Reads the footer of a file. For a file that is not Parquet, it returns an empty footer.
pub(crate) fn footer(path: &Path) -> Result<Footer, ExportError> {
    let file = match File::open(path) {
        Err(error) if error.kind() == ErrorKind::NotFound => return Ok(Footer::default()),
        file => file.map_err(ExportError::at(path))?,
    };
    let Ok(metadata) = ParquetMetaDataReader::new().parse_and_finish(&file) else {
        return Ok(Footer::default());
    };
    let pairs = metadata
        .file_metadata()
        .key_value_metadata()
        .into_iter()
        .flatten();
    Ok(Footer {
        rows: metadata.file_metadata().num_rows() as u64,
        values: pairs
            .filter_map(|pair| Some((pair.key.clone(), pair.value.clone()?)))
            .collect(),
    })
}

pub(crate) struct Writer<'a, R: 'static> {
    folder: &'a Path,
    file: SerializedFileWriter<File>,
    columns: &'static [Column<R>],
    rows: Vec<R>,
    unfinished: PathBuf,
}

impl<R: Row> Writer<'_, R> {
    pub(crate) fn push(&mut self, row: R) -> Result<(), ExportError> {
        if self.rows.len() == R::GROUP_ROWS {
            self.flush().map_err(ExportError::at(self.folder))?;
        }
        self.rows.push(row);
        Ok(())
    }

    fn flush(&mut self) -> Result<(), ParquetError> {
        let mut group = self.file.next_row_group()?;
        columns::write(&mut group, self.columns, &self.rows)?;
        self.rows.clear();
        group.close().map(drop)
    }

    /// Writes the footer with these values, and makes the file durable at `path`.
    pub(crate) fn finish(
        mut self,
        path: &Path,
        values: &[(&str, String)],
    ) -> Result<(), ExportError> {
        self.flush().map_err(ExportError::at(path))?;
        for (key, value) in values {
            (self.file).append_key_value_metadata(KeyValue::new((*key).to_owned(), value.clone()));
        }
        let file = self.file.into_inner().map_err(ExportError::at(path))?;
        let publish = || {
            file.sync_all()?;
            fs::create_dir_all(path.parent().expect("it is in the folder"))?;
            fs::rename(&self.unfinished, path)?;
            let mut parents = path
                .ancestors()
                .skip(1)
                .take_while(|dir| dir.starts_with(self.folder));
            parents.try_for_each(|dir| File::open(dir)?.sync_all())
        };
        publish().map_err(ExportError::at(path))
    }
}
