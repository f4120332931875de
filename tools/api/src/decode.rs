//! Parses bodies and queries into the ledger's records.
//!
//! It accepts only what the OpenAPI description allows. A name that is unknown or repeated is an
//! error, because a mistyped filter or flag would otherwise go unnoticed.

use std::cell::Cell;
use std::fmt;

use serde::de::{
    Deserialize, DeserializeSeed, Deserializer, Error, MapAccess, SeqAccess, Unexpected, Visitor,
};
use serde_json::Value as Json;
use serde_json::value::RawValue;
use tables::instants::TypedTime;
use tables::notation;
use tables::numbers::EXACT_MAX;
use zerocopy::FromBytes;

use crate::limits::STRING_BYTES_MAX;
use crate::periods::{self, Times};
use crate::plausible;
use crate::problem::{IMPLAUSIBLE, MALFORMED, Problem, TOO_LARGE, quoted};
use crate::records::{BY_VALUE_DATE, Field, FieldKind, Options, Record};
use crate::routes::{Form, Route};

/// The name of the parameter that holds a cursor.
pub(crate) const AFTER: &str = "after";

/// The values of a request's path and query.
#[derive(Debug)]
pub(crate) struct Parameters {
    pub(crate) options: Options,
    /// The key or the filter of the operation, if the route has one.
    pub(crate) record: Vec<u8>,
    pub(crate) after: Option<String>,
    /// The name that the path or the header `Idempotency-Key` gives in place of a numeric id.
    pub(crate) name: Option<String>,
}

impl Parameters {
    /// Returns the id in the path exactly as the request wrote it, for error messages.
    pub(crate) fn named(&self, id: u128) -> String {
        self.name
            .as_ref()
            .map_or_else(|| id.to_string(), |name| quoted(&format!("@{name}")))
    }
}

/// Parses a query, and the segment of the path that fills the route's variable.
pub(crate) fn parameters(
    route: &Route,
    variable: &str,
    query: &str,
) -> Result<Parameters, Problem> {
    let records = [Some(route.options()), route.parameters()];
    let mut filled = records.map(|record| vec![0; record.map_or(0, |record| record.bytes)]);
    let of_record = route
        .parameters()
        .into_iter()
        .flat_map(|record| record.fields);
    let fields = route
        .option_fields()
        .map(|field| (0, field))
        .chain(of_record.map(|field| (1, field)));
    let variable = percent_encoding::percent_decode_str(variable).decode_utf8();
    let variable = &*variable.map_err(|_| MALFORMED.because("the path is not UTF-8"))?;
    let in_path = route.variable().map(|name| (name.into(), variable.into()));
    let in_query = url::form_urlencoded::parse(query.as_bytes());
    let (mut given, mut after, mut times) = (0_u32, None, Times::default());
    for (name, text) in in_path.into_iter().chain(in_query) {
        if route.has_cursor() && name == AFTER && after.is_none() {
            after = Some(text.into_owned());
            continue;
        }
        let mut all = fields.clone().enumerate();
        let found =
            all.find(|(position, (_, field))| field.name == name && given >> position & 1 == 0);
        let Some((position, (at, field))) = found else {
            let names = fields
                .map(|(_, field)| field.name)
                .chain(route.has_cursor().then_some(AFTER));
            let names = Vec::from_iter(names.filter(|name| Some(*name) != route.variable()));
            let (name, names) = (quoted(&name), names.join(", "));
            let cause = format!("the parameter {name} is unknown or repeated; use {names}");
            return Err(MALFORMED.because(cause));
        };
        match field.kind {
            FieldKind::Text => field.set_text(&mut filled[at], &text),
            FieldKind::String => times.set_zone(&text)?,
            _ if field.is_time() => times.push(field.name, time_of_parameter(field, &text)?)?,
            _ => field.set(&mut filled[at], number_of_parameter(field, &text)?),
        }
        given |= 1 << position;
    }
    let by_value_date = BY_VALUE_DATE.value("by_value_date", &filled[0]) > Some(0);
    for (position, (at, field)) in fields.enumerate() {
        if field.is_time() {
            field.set(&mut filled[at], times.of(field.name, by_value_date)?.into());
        } else if given >> position & 1 == 0 {
            field.set(&mut filled[at], field.default.unwrap_or(0).into());
        }
    }
    let [options, record] = filled;
    if let Form::Query(filter, _) = route.form {
        plausible::check_filter(filter, &record)?;
    }
    Ok(Parameters {
        options: Options::read_from_bytes(&options).expect("the record has its size"),
        record,
        after,
        name: notation::name_in(variable).map(str::to_owned),
    })
}

/// Parses a date, a time, a timestamp, or a special number that means "no bound".
fn time_of_parameter(field: &Field, text: &str) -> Result<TypedTime, Problem> {
    match notation::looks_like_date(text) || decimal(text) == Some(u64::MAX.into()) || text == "0" {
        true => periods::parse(text, field.name),
        false => Ok(TypedTime::at(number_of_parameter(field, text)? as u64)),
    }
}

/// Parses and checks the value of a parameter that is not a text.
fn number_of_parameter(field: &Field, text: &str) -> Result<u128, Problem> {
    let name = field.name;
    let refuse = || format!("{name} is {}; give {}", quoted(text), expected(field));
    let value = of_text(field, text).ok_or_else(|| MALFORMED.because(refuse()))?;
    plausible::check_parameter(name, value)?;
    if (name, value) == ("account_id", 0) {
        return Err(IMPLAUSIBLE
            .because("account_id: no account can have this id; use one from 1 to 2^128 - 2"));
    }
    Ok(value)
}

/// Describes the values that a field takes.
fn expected(field: &Field) -> String {
    match field.kind {
        FieldKind::Choice(names) => format!("one of {}", names.join(", ")),
        FieldKind::Flags(names) => format!("a list of names out of {}", names.join(", ")),
        FieldKind::Switch(_) => "true or false".to_owned(),
        FieldKind::Object => "an object".to_owned(),
        _ if !field.is_wide() => {
            let (low, high) = field.bounds();
            format!("a whole number from {low} to {high}, without quotes")
        }
        kind => {
            let other = match (kind, field.bytes) {
                (FieldKind::Amount, _) => {
                    " or \"max\", or with amounts=decimal a string such as \"12.50\""
                }
                _ if field.is_id() => ", a UUID, or @ and a name",
                _ if field.is_time() => " or a time in ISO 8601",
                (_, 16) => " or a UUID",
                _ => "",
            };
            let bits = 8 * field.bytes;
            format!("a whole number of {bits} bits{other}; in JSON it needs quotes from 2^53 on")
        }
    }
}

fn of_text(field: &Field, text: &str) -> Option<u128> {
    let (low, high) = field.bounds();
    // Leading zeros may pad a number only to the length of the field's largest value.
    let is_overlong =
        || text.len() > 1 && text.starts_with('0') && text.len() > high.ilog10() as usize + 1;
    match (field.kind, text) {
        (FieldKind::Switch(bit), "true") => Some(bit.into()),
        (FieldKind::Switch(_), "false") => Some(0),
        (FieldKind::Switch(_) | FieldKind::Flags(_), _) => None,
        (FieldKind::Amount, "max") => Some(high),
        (FieldKind::Choice(names), _) => {
            Some(names.iter().position(|name| *name == text)? as u128 + 1)
        }
        _ if let Some(number) = decimal(text) => {
            Some(number).filter(|one| (low..=high).contains(one) && !is_overlong())
        }
        _ if text.starts_with('@') && field.is_id() => notation::id_of_name(text),
        (FieldKind::Number, _) if field.bytes == 16 => tables::numbers::uuid(text),
        _ => None,
    }
}

/// Parses a string of decimal digits. It works in chunks that fit into 64 bits, because checked 128-bit arithmetic is
/// slow.
fn decimal(text: &str) -> Option<u128> {
    let mut number = 0_u128;
    for digits in text.as_bytes().chunks(u64::MAX.ilog10() as usize) {
        let (mut part, mut scale) = (0_u64, 1_u64);
        for digit in digits {
            part = 10 * part + u64::from(char::from(*digit).to_digit(10)?);
            scale *= 10;
        }
        number = number.checked_mul(scale.into())?.checked_add(part.into())?;
    }
    (!text.is_empty()).then_some(number)
}

/// The elements of a body.
#[derive(Debug, Default)]
pub(crate) struct Parsed {
    pub(crate) records: Vec<u8>,
    /// The values that cannot be stored directly in the records, each with the index of its element.
    pub(crate) extras: Vec<(usize, &'static Field, Json)>,
}

/// Parses a JSON list of at most `most` records.
pub(crate) fn list(record: &Record, most: usize, json: &[u8]) -> Result<Parsed, Problem> {
    let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
    check_strings(json)?;
    let (mut records, position) = (Parsed::default(), Cell::new((None, None)));
    let mut parser = serde_json::Deserializer::from_slice(json);
    let visitor = List {
        record,
        most,
        parsed: &mut records,
        position: &position,
    };
    let parsed = parser.deserialize_seq(visitor).and_then(|()| parser.end());
    let Err(error) = parsed else {
        return Ok(records);
    };
    let pointer = match position.get() {
        (Some(index), _) if index == most => {
            let cause = format!("the list has more than {most} elements; send several requests");
            return Err(TOO_LARGE.because(cause));
        }
        (Some(index), Some(name)) => format!("/{index}/{name}"),
        (Some(index), None) => format!("/{index}"),
        (None, _) => "the body".to_owned(),
    };
    // The parser's own messages can quote a string of any length.
    let error = String::from_iter(error.to_string().chars().take(500));
    Err(MALFORMED.because(format!("{pointer}: {error}")))
}

/// Parses a body that is one JSON object.
pub(crate) fn object(record: &Record, json: &[u8]) -> Result<Parsed, Problem> {
    let json = document::<&RawValue>(json)?.get();
    list(record, 1, ["[", json, "]"].concat().as_bytes()).map_err(|problem| {
        problem
            .kind
            .because(problem.detail.replacen("/0", "the body", 1))
    })
}

/// Parses a body that is one JSON object, with serde's rules.
pub(crate) fn document<'a, T: Deserialize<'a>>(json: &'a [u8]) -> Result<T, Problem> {
    let json = json.strip_prefix("\u{feff}".as_bytes()).unwrap_or(json);
    if !json.trim_ascii_start().starts_with(b"{") {
        return Err(MALFORMED.because("the body must be one object in { }"));
    }
    check_strings(json)?;
    serde_json::from_slice(json)
        .map_err(|error| MALFORMED.because(format!("the body: {:.500}", error.to_string())))
}

/// Refuses a string that is too long for any field. The JSON parser would copy such a string several times, and quote
/// it in an error message with up to six bytes for each input byte.
fn check_strings(json: &[u8]) -> Result<(), Problem> {
    // A string that is too long spans a whole chunk without a quote. In an ordinary body each chunk has a quote
    // near its start, so the scan is short.
    let has_quote = |chunk: &[u8]| (chunk.array_windows()).any(|[a, b]| *a != b'\\' && *b == b'"');
    let (chunks, _) = json.as_chunks::<{ STRING_BYTES_MAX / 2 }>();
    if chunks.iter().all(|chunk| has_quote(chunk)) {
        return Ok(());
    }
    let (mut start, mut bytes) = (None, json.iter().enumerate());
    while let Some((at, byte)) = bytes.next() {
        match (start, byte) {
            (None, b'"') => start = Some(at),
            (Some(_), b'"') => start = None,
            (Some(start), _) if at - start > STRING_BYTES_MAX => {
                let most = STRING_BYTES_MAX >> 10;
                return Err(IMPLAUSIBLE.because(format!(
                    "the string at byte {start} has more than {most} KiB; shorten it"
                )));
            }
            (Some(_), b'\\') => _ = bytes.next(),
            _ => {}
        }
    }
    Ok(())
}

/// The index of the element and the name of the field that are being parsed.
type ParsePosition = Cell<(Option<usize>, Option<&'static str>)>;

struct List<'a> {
    record: &'a Record,
    most: usize,
    parsed: &'a mut Parsed,
    position: &'a ParsePosition,
}

impl<'de> Visitor<'de> for List<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("a list in [ ], even for a single element")
    }

    fn visit_seq<A: SeqAccess<'de>>(mut self, mut elements: A) -> Result<(), A::Error> {
        while elements.next_element_seed(&mut self)?.is_some() {}
        Ok(())
    }
}

/// Parses one element, and appends it to the list.
impl<'de> DeserializeSeed<'de> for &mut List<'_> {
    type Value = ();

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<(), D::Error> {
        let (start, record, position) = (self.parsed.records.len(), self.record, self.position);
        let index = start / record.bytes;
        position.set((Some(index), None));
        if index == self.most {
            return Err(Error::custom("too many elements"));
        }
        self.parsed.records.resize(start + record.bytes, 0);
        let bytes = &mut self.parsed.records[start..];
        match record.bare() {
            Some(field) => field.set(bytes, Value(field).deserialize(parser)?),
            None => {
                parser.deserialize_map(Object(record, bytes, position, &mut self.parsed.extras))?
            }
        }
        position.set((None, None));
        Ok(())
    }
}

struct Object<'a>(
    &'a Record,
    &'a mut [u8],
    &'a ParsePosition,
    &'a mut Vec<(usize, &'static Field, Json)>,
);

impl<'de> Visitor<'de> for Object<'_> {
    type Value = ();

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str("an object")
    }

    fn visit_map<A: MapAccess<'de>>(self, mut members: A) -> Result<(), A::Error> {
        let (Self(record, bytes, position, extras), mut given) = (self, 0_u32);
        let (index, all) = (
            position.get().0,
            record.fields.iter().chain(record.extras()),
        );
        while let Some(at) = members.next_key_seed(OneOf(all.clone().map(|field| field.name)))? {
            let field = all.clone().nth(at).expect("it has that name");
            let mut keep = |value: Option<Json>| {
                extras.extend(value.map(|value| (index.unwrap_or(0), field, value)))
            };
            position.set((index, Some(field.name)));
            if given >> at & 1 == 1 {
                return Err(Error::custom("the field is repeated"));
            }
            match field.kind {
                FieldKind::Text => field.set_text(bytes, &members.next_value::<String>()?),
                FieldKind::Choice(names) => field.set(
                    bytes,
                    members.next_value_seed(OneOf(names.iter().copied()))? as u128 + 1,
                ),
                FieldKind::String => {
                    keep(members.next_value::<Option<String>>()?.map(Json::String))
                }
                FieldKind::Object => match members.next_value::<&RawValue>()?.get() {
                    "null" => {}
                    json if json.starts_with('{') => keep(Some(json.into())),
                    json => return Err(invalid(field, json)),
                },
                _ if field.is_wide() => {
                    let json = members.next_value::<&RawValue>()?.get();
                    match wide(field, json)? {
                        (number, text) if at < record.fields.len() => {
                            field.set(bytes, number);
                            keep(text);
                        }
                        (number, text) => {
                            keep(text.or((json != "null").then(|| (number as u64).into())))
                        }
                    }
                }
                _ if field.default.is_some() => {
                    field.set(bytes, members.next_value_seed(OrNull(Value(field)))?)
                }
                _ => field.set(bytes, members.next_value_seed(Value(field))?),
            }
            given |= 1 << at;
            position.set((index, None));
        }
        let mut fields = record.fields.iter().enumerate();
        match fields.find(|(at, field)| field.default.is_none() && given >> at & 1 == 0) {
            Some((_, field)) => Err(Error::missing_field(field.name)),
            None => Ok(()),
        }
    }
}

/// Parses one of these names into its index.
struct OneOf<I>(I);

impl<'de, I: Iterator<Item = &'static str> + Clone> DeserializeSeed<'de> for OneOf<I> {
    type Value = usize;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<usize, D::Error> {
        parser.deserialize_str(self)
    }
}

impl<I: Iterator<Item = &'static str> + Clone> Visitor<'_> for OneOf<I> {
    type Value = usize;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "one of {}", Vec::from_iter(self.0.clone()).join(", "))
    }

    fn visit_str<E: Error>(self, text: &str) -> Result<usize, E> {
        let found = self.0.clone().position(|name| name == text);
        found.ok_or_else(|| {
            let names = Vec::from_iter(self.0).join(", ");
            E::custom(format!("{} is unknown; use {names}", quoted(text)))
        })
    }
}

/// Parses the value of an optional field. It accepts `null`, which many libraries write for a field that is not set.
struct OrNull(Value);

impl<'de> DeserializeSeed<'de> for OrNull {
    type Value = u128;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<u128, D::Error> {
        parser.deserialize_option(self)
    }
}

impl<'de> Visitor<'de> for OrNull {
    type Value = u128;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.expecting(f)
    }

    fn visit_none<E: Error>(self) -> Result<u128, E> {
        Ok(0)
    }

    fn visit_some<D: Deserializer<'de>>(self, parser: D) -> Result<u128, D::Error> {
        self.0.deserialize(parser)
    }
}

/// Parses the value of a field.
struct Value(&'static Field);

impl<'de> DeserializeSeed<'de> for Value {
    type Value = u128;

    fn deserialize<D: Deserializer<'de>>(self, parser: D) -> Result<u128, D::Error> {
        if matches!(self.0.kind, FieldKind::Flags(_)) {
            return parser.deserialize_seq(self);
        }
        // A number is taken from its text, because a double could round it.
        let json = <&RawValue>::deserialize(parser)?.get();
        of_json(self.0, json).ok_or_else(|| invalid(self.0, json))
    }
}

impl<'de> Visitor<'de> for Value {
    type Value = u128;

    fn expecting(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&expected(self.0))
    }

    fn visit_seq<A: SeqAccess<'de>>(self, mut list: A) -> Result<u128, A::Error> {
        let FieldKind::Flags(names) = self.0.kind else {
            return Err(Error::invalid_type(Unexpected::Seq, &self));
        };
        let mut bits = 0;
        while let Some(bit) = list.next_element_seed(OneOf(names.iter().copied()))? {
            bits |= 1 << bit;
        }
        Ok(bits)
    }
}

fn invalid<E: Error>(field: &Field, json: &str) -> E {
    E::custom(format!(
        "{} is invalid; give {}",
        quoted(json),
        expected(field)
    ))
}

/// Parses a field of more than 32 bits. It also returns the field's text if that needs further processing: a decimal
/// amount, an amount such as `12.00` without quotes, a date, or an `@name` in the element's own `id` field.
fn wide<E: Error>(field: &Field, json: &str) -> Result<(u128, Option<Json>), E> {
    let text = || serde_json::from_str::<String>(json).ok();
    let is_deferred = |text: &String| match field.kind {
        FieldKind::Amount => notation::has_decimal_point(text),
        _ => field.is_time() && notation::looks_like_date(text),
    };
    match of_json(field, json) {
        Some(id) if matches!(json.as_bytes(), [b'"', b'@' | b'\\', ..]) && field.name == "id" => {
            Ok((id, text().map(Json::String)))
        }
        Some(number) if matches!(field.kind, FieldKind::Amount) && json.contains('.') => {
            Ok((number, json.parse().ok().map(Json::Number)))
        }
        Some(number) => Ok((number, None)),
        None if json == "null" && field.default.is_some() => Ok((0, None)),
        None => Ok((
            0,
            Some(
                text()
                    .filter(is_deferred)
                    .ok_or_else(|| invalid(field, json))?
                    .into(),
            ),
        )),
    }
}

fn of_json(field: &Field, json: &str) -> Option<u128> {
    if matches!(field.kind, FieldKind::Switch(_)) {
        return of_text(field, json);
    }
    if let Some(string) = json.strip_prefix('"') {
        let value = match string.contains('\\') {
            true => of_text(field, &serde_json::from_str::<String>(json).ok()?),
            false => of_text(field, string.strip_suffix('"')?),
        };
        return value.filter(|_| field.is_wide());
    }
    // In JSON Schema, 5.0 and -0 are integers.
    let (whole, fraction) = json.split_once('.').unwrap_or((json, ""));
    let number: u64 = if whole == "-0" {
        0
    } else {
        whole.parse().ok()?
    };
    let is_exact = number <= EXACT_MAX && fraction.bytes().all(|digit| digit == b'0');
    Some(number.into()).filter(|number| is_exact && *number <= field.bounds().1)
}

#[cfg(test)]
mod tests;
