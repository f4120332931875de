//! Reads the rows of a file that has one JSON object for each row, on lines of their own or in one array.

use std::fmt;

use serde::de::{Deserialize, Deserializer, MapAccess, Visitor};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::events::{Builder, VERBATIM};
use crate::fault::Fault;
use crate::fields::{Event, is_same_name};
use crate::numbers::EXACT_MAX;
use crate::text::Text;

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
        while let Some(name) = map.next_key::<String>()? {
            let json: Box<RawValue> = map.next_value()?;
            // An object stays text, so that the numbers in metadata keep their digits.
            let value = match json.get() {
                text if text.starts_with('{') && is_same_name(&name, "metadata") => text.into(),
                text => serde_json::from_str(text).map_err(serde::de::Error::custom)?,
            };
            self.0.push((name, value));
        }
        Ok(self)
    }
}

/// Converts a JSON value to a CSV cell. A string is marked as text, which exempts it from the check for
/// numbers that a spreadsheet has rounded.
fn cell(value: &Value, field: &str) -> Result<String, Fault> {
    match value {
        Value::Null => Ok(String::new()),
        Value::String(text) if ["description", "metadata"].contains(&field) => {
            Ok(format!("{VERBATIM}{text}"))
        }
        Value::String(text) => Ok(format!("'{text}")),
        Value::Number(number) if number.as_u64().is_some_and(|one| one <= EXACT_MAX) => {
            Ok(format!("'{number}"))
        }
        Value::Number(number) if number.as_i64().is_some_and(|one| one < 0) => {
            Ok(number.to_string())
        }
        // pandas writes a whole number as `5.0` if its column has an empty cell.
        Value::Number(number)
            if number
                .as_f64()
                .is_some_and(|one| one.fract() == 0.0 && one < 1e15) =>
        {
            Ok(format!("'{number}"))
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

/// The text that has not been read yet, and the line on which it begins.
struct Rest<'a> {
    text: Text<'a>,
    line: usize,
}

impl<'a> Rest<'a> {
    fn of(text: Text<'a>) -> Result<Self, Fault> {
        let mut rest = Self { text, line: 1 };
        rest.advance(0).map(|()| rest)
    }

    /// Moves past this many bytes, and past the white space after them. The text is then empty only at the file's end.
    fn advance(&mut self, mut bytes: usize) -> Result<(), Fault> {
        loop {
            let rest = self.text.rest();
            let passed = rest.len() - rest[bytes..].trim_start().len();
            self.line += self.text.take_text(passed).matches('\n').count();
            if !self.is_empty() || !self.text.extend()? {
                return Ok(());
            }
            bytes = 0;
        }
    }

    fn is_empty(&self) -> bool {
        self.text.rest().is_empty()
    }

    /// Moves past this character if it is the next one, and returns whether it was.
    fn take(&mut self, wanted: char) -> Result<bool, Fault> {
        let is_next = self.text.rest().starts_with(wanted);
        self.advance(is_next.into()).map(|()| is_next)
    }

    fn invalid(&self, cause: impl fmt::Display) -> Fault {
        let fix = "write one object for each row, on lines of their own or in one array";
        Fault::new(format!("the JSON is invalid: {cause}"), fix).at(self.line)
    }

    /// Passes the next object to the builder.
    fn read_row<T: Event>(&mut self, builder: &mut Builder<'_, T>) -> Result<(), Fault> {
        let (object, bytes) = loop {
            let mut objects =
                serde_json::Deserializer::from_str(self.text.rest()).into_iter::<Object>();
            let (object, bytes) = (objects.next(), objects.byte_offset());
            // The parser reports a truncated number as invalid, not as the end of the input.
            let may_end_in_number = self.text.rest().ends_with(['.', '-', '+', 'e', 'E']);
            let is_cut_off =
                matches!(&object, Some(Err(error)) if error.is_eof() || may_end_in_number);
            if !is_cut_off || !self.text.extend()? {
                break (object, bytes);
            }
        };
        let object = object.ok_or_else(|| self.invalid("the file ends too early"))?;
        let object = object.map_err(|error| {
            // The parser has counted its lines and columns from the start of the object.
            let (text, line) = (error.to_string(), self.line + error.line().max(1) - 1);
            let cause = text
                .rsplit_once(" at line ")
                .map_or(&*text, |(cause, _)| cause);
            self.invalid(cause).at(line)
        })?;
        match cells(&object, builder) {
            Ok(cells) => builder.row(
                self.line,
                cells.iter().map(|(at, cell)| (*at, cell.as_str())),
            ),
            Err(fault) => builder.refuse(fault.at(self.line)),
        }
        self.advance(bytes)
    }
}

/// Passes all rows of JSON lines to the builder. An error ends the reading.
pub(crate) fn read_lines<T: Event>(
    text: Text<'_>,
    builder: &mut Builder<'_, T>,
) -> Result<(), Fault> {
    let mut rest = Rest::of(text)?;
    while !rest.is_empty() && !builder.has_given_up() {
        rest.read_row(builder)?;
    }
    Ok(())
}

/// Passes all rows of a JSON array to the builder. An error ends the reading.
pub(crate) fn read_array<T: Event>(
    text: Text<'_>,
    builder: &mut Builder<'_, T>,
) -> Result<(), Fault> {
    let mut rest = Rest::of(text)?;
    let mut has_more = rest.take('[')? && !rest.text.rest().starts_with(']');
    while has_more {
        if builder.has_given_up() {
            return Ok(());
        }
        rest.read_row(builder)?;
        has_more = rest.take(',')?;
    }
    match rest.take(']')? {
        false => Err(rest.invalid("expected a comma, or the end of the array")),
        true if !rest.is_empty() => Err(rest.invalid("the file goes on after the array")),
        true => Ok(()),
    }
}
