//! Converts the fields of records into Parquet columns.

use std::fs::File;

use bytes::Bytes;
use parquet::data_type::{
    ByteArrayType, DataType, FixedLenByteArray, FixedLenByteArrayType, Int32Type, Int64Type,
};
use parquet::errors::ParquetError;
use parquet::file::writer::SerializedColumnWriter;
use parquet::file::writer::SerializedRowGroupWriter;

/// The first number that `DECIMAL(38,0)` cannot hold.
const DECIMAL_END: u128 = 10_u128.pow(38);

/// The way in which a field is stored.
#[derive(Clone, Copy, Debug)]
pub(crate) enum ColumnKind {
    /// Sixteen bytes, big-endian, or null for 0.
    Id,
    /// A decimal, or null if the amount has 39 digits. Such an amount goes into a second column, as sixteen bytes.
    Amount,
    /// A number of up to 16 bits.
    Short,
    /// A number of up to 63 bits.
    Long,
    Unsigned64,
    /// A timestamp in microseconds, with its exact nanoseconds in a second column.
    Time,
    /// The word at this index of the list.
    Word(&'static [&'static str]),
    /// The text with this index among the row's [`Row::text`], or null.
    Text,
    /// A timestamp in microseconds, or null for 0.
    Date,
}

/// The name and the kind of a field, and the function that takes it from a row.
pub(crate) type Column<R> = (&'static str, ColumnKind, fn(&R) -> u128);

pub(crate) trait Row {
    /// The number of rows in a row group, all of which are in memory while it is written.
    const GROUP_ROWS: usize = 1 << 16;

    fn text(&self, _index: usize) -> Option<&str> {
        None
    }
}

/// Returns the schema in Parquet's text form.
pub(crate) fn schema<R>(columns: &[Column<R>]) -> String {
    let fields = columns.iter().map(|(name, kind, _)| match kind {
        ColumnKind::Id => format!("optional fixed_len_byte_array(16) {name};"),
        ColumnKind::Amount => format!(
            "optional fixed_len_byte_array(16) {name} (DECIMAL(38,0));
             optional fixed_len_byte_array(16) {name}_exact;"
        ),
        ColumnKind::Short => format!("required int32 {name};"),
        ColumnKind::Long => format!("required int64 {name};"),
        ColumnKind::Unsigned64 => format!("required int64 {name} (INTEGER(64,false));"),
        ColumnKind::Time => {
            format!("required int64 {name} (TIMESTAMP(MICROS,true)); required int64 {name}_ns;")
        }
        ColumnKind::Text => format!("optional binary {name} (STRING);"),
        ColumnKind::Date => format!("optional int64 {name} (TIMESTAMP(MICROS,true));"),
        ColumnKind::Word(_) => format!("required binary {name} (STRING);"),
    });
    format!("message row {{ {} }}", String::from_iter(fields))
}

/// Writes rows as all columns of a row group.
pub(crate) fn write<R: Row>(
    group: &mut SerializedRowGroupWriter<'_, File>,
    columns: &[Column<R>],
    rows: &[R],
) -> Result<(), ParquetError> {
    for (_, kind, field) in columns {
        let values = rows.iter().map(field);
        match kind {
            ColumnKind::Id => wide(group, values, |value| value != 0)?,
            ColumnKind::Amount => {
                wide(group, values.clone(), |value| value < DECIMAL_END)?;
                wide(group, values, |value| value >= DECIMAL_END)?;
            }
            ColumnKind::Short => put::<Int32Type>(group, values.map(|value| value as i32), None)?,
            ColumnKind::Long | ColumnKind::Unsigned64 => {
                put::<Int64Type>(group, values.map(|value| value as i64), None)?
            }
            ColumnKind::Time => {
                put::<Int64Type>(
                    group,
                    values.clone().map(|nanos| nanos as i64 / 1_000),
                    None,
                )?;
                put::<Int64Type>(group, values.map(|nanos| nanos as i64), None)?;
            }
            ColumnKind::Text => optional::<ByteArrayType>(
                group,
                rows.iter()
                    .zip(values)
                    .map(|(row, at)| Some(row.text(at as usize)?.into())),
            )?,
            ColumnKind::Date => optional::<Int64Type>(
                group,
                values.map(|nanos| (nanos > 0).then_some(nanos as i64 / 1_000)),
            )?,
            ColumnKind::Word(words) => {
                let word = |at: u128| Bytes::from_static(words[at as usize].as_bytes()).into();
                put::<ByteArrayType>(group, values.map(word), None)?;
            }
        }
    }
    Ok(())
}

/// Writes a column of sixteen-byte values. A value becomes null if `is_kept` returns false for it.
fn wide(
    group: &mut SerializedRowGroupWriter<'_, File>,
    values: impl Iterator<Item = u128> + Clone,
    is_kept: fn(u128) -> bool,
) -> Result<(), ParquetError> {
    let levels = Vec::from_iter(values.clone().map(|value| i16::from(is_kept(value))));
    let kept = Vec::from_iter(
        values
            .filter(|value| is_kept(*value))
            .map(u128::to_be_bytes),
    );
    let bytes = Bytes::from(kept.into_flattened());
    let value = |at| {
        FixedLenByteArray::from(parquet::data_type::ByteArray::from(
            bytes.slice(at..at + 16),
        ))
    };
    put::<FixedLenByteArrayType>(
        group,
        (0..bytes.len()).step_by(16).map(value),
        Some(&levels),
    )
}

fn optional<T: DataType>(
    group: &mut SerializedRowGroupWriter<'_, File>,
    values: impl Iterator<Item = Option<T::T>>,
) -> Result<(), ParquetError> {
    let (levels, values): (Vec<_>, Vec<_>) = values
        .map(|value| (i16::from(value.is_some()), value))
        .unzip();
    put::<T>(group, values.into_iter().flatten(), Some(&levels))
}

fn put<T: DataType>(
    group: &mut SerializedRowGroupWriter<'_, File>,
    values: impl Iterator<Item = T::T>,
    levels: Option<&[i16]>,
) -> Result<(), ParquetError> {
    let mut column: SerializedColumnWriter<'_> = group.next_column()?.expect("the schema has it");
    column
        .typed::<T>()
        .write_batch(&Vec::from_iter(values), levels, None)?;
    column.close()
}
