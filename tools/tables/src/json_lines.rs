//! Reads the rows of a file that has one JSON object for each row.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;

use crate::events::Builder;
use crate::fault::Fault;
use crate::fields::Event;
use crate::numbers::EXACT_MAX;

/// The members of an object, including those whose name is repeated.
struct Object(Vec<(String, Value)>);

impl<'de> Deserialize<'de> for Object {
    fn deserialize<D: Deserializer<'de>>(deserializer: D) -> Result<Self, D::Error> {
        deserializer.deserialize_map(Self(Vec::new()))
    }
}

impl<'de> Visitor<'de> for Object {
    type Value = Self;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(mut self, mut map: A) -> Result<Self, A::Error> {
        while let Some(member) = map.next_entry()? {
            self.0.push(member);
        }
        Ok(self)
    }
}

/// Returns a value as the cell of a CSV file. A string is marked as text, which nobody has rounded.
fn cell(value: &Value, field: &str) -> Result<String, Fault> {
    match value {
        Value::Null => Ok(String::new()),
        Value::String(text) => Ok(format!("'{text}")),
        Value::Number(number) if number.as_u64().is_some_and(|one| one <= EXACT_MAX) => {
            Ok(format!("'{number}"))
        }
        Value::Number(number) if number.as_i64().is_some_and(|one| one < 0) => {
            Ok(number.to_string())
        }
        Value::Number(_) => Err(Fault::new(
            "the number has decimals or more than 53 bits, so a program may have rounded it",
            "write it as a string, in quotes",
        )),
        Value::Array(names) if field == "flags" && names.iter().all(Value::is_string) => {
            Ok(Vec::from_iter(names.iter().filter_map(Value::as_str)).join(" "))
        }
        other => Err(Fault::of_value(
            &other.to_string(),
            "is neither a number nor a string",
            "write the value itself",
        )),
    }
}

fn cells<T: Event>(
    object: &Object,
    builder: &Builder<'_, T>,
) -> Result<Vec<(usize, String)>, Fault> {
    let mut cells: Vec<(usize, String)> = Vec::new();
    for (name, value) in &object.0 {
        let Some(at) = builder.column(name)? else {
            continue;
        };
        if cells.iter().any(|(other, _)| *other == at) {
            return Err(Fault::of_value(
                name,
                "names a field for the second time",
                "remove one of the two",
            ));
        }
        let field = T::FIELDS[at].name();
        cells.push((
            at,
            cell(value, field).map_err(|fault| fault.in_column(field))?,
        ));
    }
    Ok(cells)
}

/// Passes all rows to the builder. An error ends the reading.
pub(crate) fn read<T: Event>(text: &str, builder: &mut Builder<'_, T>) -> Result<(), Fault> {
    let mut objects = serde_json::Deserializer::from_str(text).into_iter::<Object>();
    let (mut line, mut end) = (1, 0);
    while let Some(object) = objects.next().filter(|_| !builder.has_given_up()) {
        let object = object.map_err(|error| {
            let cause = format!("the JSON is invalid: {error}");
            Fault::new(cause, "write one object on each line").at(error.line().max(1))
        })?;
        let raw = &text[std::mem::replace(&mut end, objects.byte_offset())..end];
        line += raw.matches('\n').count();
        let first = line - raw.trim_start().matches('\n').count();
        match cells(&object, builder) {
            Ok(cells) => builder.row(first, cells.iter().map(|(at, cell)| (*at, cell.as_str()))),
            Err(fault) => builder.refuse(fault.at(first)),
        }
    }
    Ok(())
}
