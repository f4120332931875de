//! Writes JSON in which every integer beyond 2^53 - 1 is followed by a copy as a string.
//!
//! ```json
//! { "time_ns": 1767225600123456789, "time_ns_text": "1767225600123456789" }
//! ```
//!
//! - JavaScript and other readers that store numbers as doubles round the number, but not the
//!   string.
//! - The string's key is the number's key with the suffix `_text`. A list that contains such a
//!   number is followed by a list of strings.
//! - This applies to every document that the binary prints. Smaller numbers get no copy.

use std::fmt::Display;
use std::io::{self, Write};

use serde::Serialize;
use serde_json::Serializer;
use serde_json::ser::{CharEscape, Formatter, PrettyFormatter};

/// The largest integer that a double distinguishes from its neighbours.
const EXACT_MAX: u64 = (1 << 53) - 1;

/// Serializes a document as indented JSON that ends with a line break.
pub fn write(document: &impl Serialize) -> String {
    let mut bytes = Vec::new();
    let mut serializer = Serializer::with_formatter(&mut bytes, Exact::default());
    document
        .serialize(&mut serializer)
        .expect("documents have string keys and no failing fields");
    bytes.push(b'\n');
    crate::words::printable_json(str::from_utf8(&bytes).expect("JSON is text"))
}

/// An object or a list that the writer has opened and not yet closed.
enum Level {
    Object {
        /// The key of the value that is being written, without its quotes.
        key: String,
        /// The string copy to write after the current value, if that value needs one.
        text: Option<String>,
    },
    List {
        /// The integers of the list so far, as strings.
        numbers: Vec<String>,
        /// True if one of the integers is too large for a double.
        is_long: bool,
    },
}

/// A formatter that writes like `PrettyFormatter` and adds the string copies.
#[derive(Default)]
struct Exact {
    pretty: PrettyFormatter<'static>,
    levels: Vec<Level>,
    in_key: bool,
}

impl Exact {
    fn number<W: ?Sized + Write>(
        &mut self,
        writer: &mut W,
        number: impl Display,
        is_beyond: bool,
    ) -> io::Result<()> {
        match self.levels.last_mut() {
            // A number that is used as a key is already written as a string.
            Some(Level::Object { key, .. }) if self.in_key => key.push_str(&number.to_string()),
            Some(Level::Object { text, .. }) if is_beyond => *text = Some(format!("\"{number}\"")),
            Some(Level::List { numbers, is_long }) => {
                numbers.push(format!("\"{number}\""));
                *is_long |= is_beyond;
            }
            _ => {}
        }
        write!(writer, "{number}")
    }
}

impl Formatter for Exact {
    fn write_i64<W: ?Sized + Write>(&mut self, writer: &mut W, value: i64) -> io::Result<()> {
        let is_beyond = value.unsigned_abs() > EXACT_MAX;
        self.number(writer, value, is_beyond)
    }

    fn write_u64<W: ?Sized + Write>(&mut self, writer: &mut W, value: u64) -> io::Result<()> {
        self.number(writer, value, value > EXACT_MAX)
    }

    fn write_u128<W: ?Sized + Write>(&mut self, writer: &mut W, value: u128) -> io::Result<()> {
        self.number(writer, value, value > EXACT_MAX.into())
    }

    fn write_string_fragment<W: ?Sized + Write>(
        &mut self,
        writer: &mut W,
        fragment: &str,
    ) -> io::Result<()> {
        if let (true, Some(Level::Object { key, .. })) = (self.in_key, self.levels.last_mut()) {
            key.push_str(fragment);
        }
        self.pretty.write_string_fragment(writer, fragment)
    }

    fn write_char_escape<W: ?Sized + Write>(
        &mut self,
        writer: &mut W,
        escape: CharEscape,
    ) -> io::Result<()> {
        let mut escaped = Vec::new();
        self.pretty.write_char_escape(&mut escaped, escape)?;
        if let (true, Some(Level::Object { key, .. })) = (self.in_key, self.levels.last_mut()) {
            key.push_str(&String::from_utf8_lossy(&escaped));
        }
        writer.write_all(&escaped)
    }

    fn begin_array<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.levels.push(Level::List {
            numbers: Vec::new(),
            is_long: false,
        });
        self.pretty.begin_array(writer)
    }

    fn end_array<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        if let Some(Level::List { numbers, is_long }) = self.levels.pop()
            && is_long
            && let Some(Level::Object { text, .. }) = self.levels.last_mut()
        {
            *text = Some(format!("[{}]", numbers.join(", ")));
        }
        self.pretty.end_array(writer)
    }

    fn begin_array_value<W: ?Sized + Write>(
        &mut self,
        writer: &mut W,
        first: bool,
    ) -> io::Result<()> {
        self.pretty.begin_array_value(writer, first)
    }

    fn end_array_value<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.pretty.end_array_value(writer)
    }

    fn begin_object<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.levels.push(Level::Object {
            key: String::new(),
            text: None,
        });
        self.pretty.begin_object(writer)
    }

    fn end_object<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.levels.pop();
        self.pretty.end_object(writer)
    }

    fn begin_object_key<W: ?Sized + Write>(
        &mut self,
        writer: &mut W,
        first: bool,
    ) -> io::Result<()> {
        if let Some(Level::Object { key, .. }) = self.levels.last_mut() {
            key.clear();
        }
        self.in_key = true;
        self.pretty.begin_object_key(writer, first)
    }

    fn end_object_key<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.in_key = false;
        self.pretty.end_object_key(writer)
    }

    fn begin_object_value<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.pretty.begin_object_value(writer)
    }

    fn end_object_value<W: ?Sized + Write>(&mut self, writer: &mut W) -> io::Result<()> {
        self.pretty.end_object_value(writer)?;
        let Some(Level::Object { key, text }) = self.levels.last_mut() else {
            return Ok(());
        };
        let Some(text) = text.take() else {
            return Ok(());
        };
        self.pretty.begin_object_key(writer, false)?;
        write!(writer, "\"{key}_text\"")?;
        self.pretty.end_object_key(writer)?;
        self.pretty.begin_object_value(writer)?;
        writer.write_all(text.as_bytes())?;
        self.pretty.end_object_value(writer)
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use serde_json::{Value, json};

    use super::*;

    #[test]
    fn long_numbers_have_a_text_beside_them_and_short_ones_stand_alone() {
        let (long, short) = ((1_u64 << 53) + 1, (1_u64 << 53) - 1);
        let document = json!({
            "time_ns": long,
            "small": short,
            "least": i64::MIN,
            "list": [1, long],
            "by_number": BTreeMap::from([(7, long)]),
            "in": { "a\"b": u64::MAX, "names": ["x"], "ratio": 0.5 },
        });
        let text = write(&document);
        let read: Value = serde_json::from_str(&text).expect("one JSON document");
        assert_eq!(read["time_ns"], document["time_ns"], "{text}");
        assert_eq!(read["time_ns_text"], "9007199254740993");
        assert_eq!(read["small"], document["small"]);
        assert_eq!(read.get("small_text"), None);
        assert_eq!(read["least_text"], "-9223372036854775808");
        assert_eq!(read["list_text"], json!(["1", "9007199254740993"]));
        assert_eq!(read["in"]["a\"b_text"], "18446744073709551615");
        assert_eq!(read["by_number"]["7_text"], "9007199254740993");
        assert_eq!(read["in"].as_object().map(serde_json::Map::len), Some(4));
    }

    #[test]
    fn amounts_of_128_bits_are_told_whole() {
        let text = write(&BTreeMap::from([("amount", u128::MAX), ("small", 7)]));
        let digits = u128::MAX.to_string();
        assert!(text.contains(&format!("\"amount\": {digits},")), "{text}");
        assert!(
            text.contains(&format!("\"amount_text\": \"{digits}\"")),
            "{text}"
        );
        assert!(!text.contains("small_text"), "{text}");
    }

    #[test]
    fn a_document_without_long_numbers_is_printed_as_ever() {
        let document = json!({ "a": [], "b": {}, "c": [{ "d": "\n\u{1}x" }, null], "e": 7 });
        let usual = serde_json::to_string_pretty(&document).expect("a document");
        assert_eq!(write(&document), usual + "\n");
    }
}
