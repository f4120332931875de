//! The format in which the API and the commands store an attachment: one JSON object with a name, a description and
//! metadata.
//!
//! Metadata is kept as JSON text. Parsed into a tree of values, it could take a hundred times its size, and its numbers
//! would be rounded.

use std::collections::BTreeMap;

use ledger::details::ATTACHMENT_BYTES_MAX;
use serde::{Deserialize, Deserializer, Serialize, Serializer};
use serde_json::Value;
use serde_json::value::RawValue;

use crate::fault::Fault;

/// The deepest nesting of metadata. It leaves room below the limits of common JSON parsers.
const DEPTH_MAX: usize = 32;
/// The size limit of metadata before its white space and its escapes are removed.
const UNTRIMMED_BYTES_MAX: usize = 8 * ATTACHMENT_BYTES_MAX;

/// The members of an attachment.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Attachment {
    /// The name from which the id was derived, without its `@`.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub name: Option<String>,
    /// A text for people.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub description: Option<String>,
    /// The application's own data, as [`Self::parse_metadata`] returns it.
    #[serde(
        default,
        skip_serializing_if = "Option::is_none",
        serialize_with = "write_metadata",
        deserialize_with = "read_metadata"
    )]
    pub metadata: Option<String>,
    /// The id of the transaction whose leg the transfer is.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub transaction_id: Option<String>,
    /// The id of the hold that this pending transfer continues, after a change or a capture.
    #[serde(skip_serializing_if = "Option::is_none")]
    pub hold_id: Option<String>,
    /// The bytes of an attachment that is not text, in hexadecimal.
    #[serde(skip_serializing_if = "Option::is_none", skip_deserializing)]
    pub attachment_hex: Option<String>,
}

fn write_metadata<S: Serializer>(text: &Option<String>, out: S) -> Result<S::Ok, S::Error> {
    text.as_deref()
        .and_then(|text| serde_json::from_str::<&RawValue>(text).ok())
        .serialize(out)
}

fn read_metadata<'de, D: Deserializer<'de>>(parser: D) -> Result<Option<String>, D::Error> {
    let json = <&RawValue>::deserialize(parser)?;
    let is_object = json.get().starts_with('{') && json.get().len() <= UNTRIMMED_BYTES_MAX;
    match is_object.then(|| canonical(json, 0)).flatten() {
        None => Err(serde::de::Error::custom("invalid metadata")),
        metadata => Ok(metadata),
    }
}

/// Returns valid JSON with sorted members and without white space, or `None` if common parsers would fail on it.
fn canonical(json: &RawValue, depth: usize) -> Option<String> {
    let (text, inner) = (json.get(), |value| canonical(value, depth + 1));
    match text.as_bytes()[0] {
        b'{' | b'[' if depth == DEPTH_MAX => None,
        b'{' => {
            let members: BTreeMap<String, &RawValue> = serde_json::from_str(text).ok()?;
            // Refuse member names that begin with `$serde_json::`. serde_json, which Rust clients use too, treats such
            // a name as an instruction to parse the member's value again.
            let member = |(name, value): (String, _)| {
                (!name.starts_with("$serde_json::")).then_some(format!(
                    "{}:{}",
                    Value::String(name),
                    inner(value)?
                ))
            };
            Some(format!(
                "{{{}}}",
                members
                    .into_iter()
                    .map(member)
                    .collect::<Option<Vec<_>>>()?
                    .join(",")
            ))
        }
        b'[' => {
            let elements: Vec<&RawValue> = serde_json::from_str(text).ok()?;
            Some(format!(
                "[{}]",
                elements
                    .into_iter()
                    .map(inner)
                    .collect::<Option<Vec<_>>>()?
                    .join(",")
            ))
        }
        // A valid string without escapes has no character that needs one.
        b'"' if !text.contains('\\') => Some(text.to_owned()),
        _ => Some(match serde_json::from_str(text).ok()? {
            Value::Number(_) => text.to_owned(),
            other => other.to_string(),
        }),
    }
}

fn too_long(bytes: usize) -> Fault {
    Fault::new(
        format!(
            "name, description and metadata take {bytes} bytes as JSON, and the limit is {ATTACHMENT_BYTES_MAX}"
        ),
        "shorten them",
    )
}

impl Attachment {
    /// Returns the bytes to store.
    ///
    /// # Errors
    /// Fails if the encoded attachment is too long, or if the name ends in white space, which files and commands would
    /// strip, so that it would stand for another id.
    pub fn encode(mut self) -> Result<Vec<u8>, Fault> {
        self.description.take_if(|text| text.is_empty());
        if let Some(name) = self
            .name
            .as_ref()
            .filter(|name| name.ends_with(char::is_whitespace))
        {
            return Err(Fault::of_value(
                name,
                "is a name that ends in white space",
                "remove that",
            ));
        }
        match serde_json::to_vec(&self).expect("its keys are strings") {
            _ if self == Self::default() => Ok(Vec::new()),
            bytes if bytes.len() > ATTACHMENT_BYTES_MAX => Err(too_long(bytes.len())),
            bytes => Ok(bytes),
        }
    }

    /// Interprets stored bytes. A text that is not in this format counts as a description, because programs may attach
    /// anything.
    #[must_use]
    pub fn decode(bytes: &[u8]) -> Self {
        let is_sound = |one: &Self| {
            let mut ids = one.transaction_id.iter().chain(&one.hold_id);
            bytes.starts_with(b"{") && ids.all(|id| crate::numbers::is_digits(id))
        };
        serde_json::from_slice(bytes)
            .ok()
            .filter(is_sound)
            .unwrap_or_else(|| match str::from_utf8(bytes) {
                Ok(text) => Self {
                    description: (!text.is_empty()).then(|| text.to_owned()),
                    ..Self::default()
                },
                Err(_) => Self {
                    attachment_hex: Some(hex::encode(bytes)),
                    ..Self::default()
                },
            })
    }

    /// Returns metadata in a form that depends neither on its white space nor on the order of its members.
    ///
    /// # Errors
    /// Fails unless the text is a JSON object within the limits.
    pub fn parse_metadata(text: &str) -> Result<String, Fault> {
        if text.len() > UNTRIMMED_BYTES_MAX {
            return Err(too_long(text.len()));
        }
        let object = serde_json::from_str::<&RawValue>(text)
            .ok()
            .filter(|json| json.get().starts_with('{'));
        let object = object.ok_or_else(|| {
            Fault::of_value(text, "is no JSON object", r#"write it as in {"order": 17}"#)
        })?;
        canonical(object, 0).ok_or_else(|| {
            let cause = format!(
                "has more than {DEPTH_MAX} levels, or a number, a name or an escape that JSON parsers refuse"
            );
            Fault::of_value(text, &cause, "write that part as a string")
        })
    }
}

#[test]
fn metadata_keeps_its_numbers_and_has_one_form() {
    let metadata = Attachment::parse_metadata(
        "{\"b\": [7.800e-28, 1.00000000000000000001],\n \"\\u0061\": {}}",
    )
    .ok();
    assert_eq!(
        metadata.as_deref(),
        Some(r#"{"a":{},"b":[7.800e-28,1.00000000000000000001]}"#)
    );
    assert_eq!(
        Attachment::parse_metadata(r#"{"a": "é/", "b": "\u00e9\/"}"#)
            .ok()
            .as_deref(),
        Some(r#"{"a":"é/","b":"é/"}"#)
    );
    let one = Attachment {
        metadata,
        ..Attachment::default()
    };
    assert_eq!(
        Attachment::decode(&one.clone().encode().expect("it fits")),
        one
    );
    for value in [
        r#"{"\u0024serde_json::private::RawValue":"x"}"#,
        "1e999",
        &("[".repeat(1_000) + &"]".repeat(1_000)),
    ] {
        assert!(Attachment::parse_metadata(&format!("{{\"a\":{value}}}")).is_err());
        assert!(
            Attachment::decode(format!("{{\"metadata\":{{\"a\":{value}}}}}").as_bytes())
                .description
                .is_some()
        );
    }
}
