//! Reads single values of a file of rules as people type them, and formulates the errors about them.

use std::borrow::Cow;
use std::ops::RangeInclusive;

use engine::Caller;
use rules::flaws::is_name;
use rules::limits::NAME_BYTES_MAX;
use rules::numbers::Numbers;
use toml::Spanned;
use toml::de::{DeTable, DeValue};
use transaction::syntax;

use crate::file::FileError;
use crate::words::grouped;

pub(super) type Value<'i> = Spanned<DeValue<'i>>;

/// The number of characters of a wrong value that an error quotes.
const QUOTED_MAX: usize = 60;

/// The text of a file. Error messages take their line numbers and quotations from it.
pub(super) struct Reader<'a> {
    text: &'a str,
    /// The offset of each line end.
    ends: Vec<usize>,
}

/// Parses decimal digits, which may be grouped by underscores.
fn digits(text: &str) -> Option<u128> {
    let text = text.trim().replace('_', "");
    text.bytes()
        .all(|byte| byte.is_ascii_digit())
        .then(|| text.parse().ok())?
}

fn whole(value: &DeValue<'_>) -> Option<u128> {
    match value {
        DeValue::Integer(number) => u128::from_str_radix(number.as_str(), number.radix()).ok(),
        DeValue::String(text) => digits(text),
        _ => None,
    }
}

fn quoted(text: &str) -> String {
    let line = text.lines().next().unwrap_or_default().chars();
    line.take(QUOTED_MAX)
        .map(|letter| if letter.is_control() { ' ' } else { letter })
        .collect()
}

impl<'a> Reader<'a> {
    pub(super) fn new(text: &'a str) -> Self {
        let ends = text.match_indices('\n').map(|(at, _)| at).collect();
        Self { text, ends }
    }

    pub(super) fn line(&self, at: usize) -> usize {
        self.ends.partition_point(|end| *end < at) + 1
    }

    pub(super) fn fail(&self, at: usize, cause: String) -> FileError {
        FileError {
            line: self.line(at),
            cause,
        }
    }

    pub(super) fn syntax_error(&self, error: &toml::de::Error) -> FileError {
        let at = error.span().map_or(0, |span| span.start);
        let written = self.text.lines().nth(self.line(at) - 1).unwrap_or_default();
        let is_grouped = |five: &[u8]| {
            matches!(
                five,
                [
                    b'0'..=b'9',
                    b',' | b'.' | b' ',
                    b'0'..=b'9',
                    b'0'..=b'9',
                    b'0'..=b'9'
                ]
            )
        };
        let cause = match syntax::invisible_character(written) {
            _ if written.contains(syntax::CURLY_QUOTES) => {
                "it has curly quotes; type straight ones (\") instead".to_owned()
            }
            Some(cause) => cause,
            None if written.as_bytes().windows(5).any(is_grouped) => {
                format!(
                    "{}; group digits with underscores, as in 1_000_000",
                    error.message()
                )
            }
            None => format!(
                "{}; the file must be TOML, as `quorate examples rules-india` shows",
                error.message()
            ),
        };
        self.fail(at, cause)
    }

    /// Builds the error for an invalid value, and quotes the value as the file has it.
    pub(super) fn wrong(&self, value: &Value<'_>, key: &str, expected: &str) -> FileError {
        let written = self.text.get(value.span()).unwrap_or_default();
        let hidden = syntax::invisible_character(written)
            .map(|_| ", without invisible characters or typographic spaces");
        let cause = format!(
            "`{}` cannot be {}; write {expected}{}",
            quoted(key),
            quoted(written),
            hidden.unwrap_or_default()
        );
        self.fail(value.span().start, cause)
    }

    pub(super) fn table<'v, 'i>(
        &self,
        value: &'v Value<'i>,
        key: &str,
        expected: &str,
    ) -> Result<&'v DeTable<'i>, FileError> {
        value
            .get_ref()
            .as_table()
            .ok_or_else(|| self.wrong(value, key, expected))
    }

    pub(super) fn tables<'v, 'i>(
        &self,
        value: &'v Value<'i>,
        expected: &str,
    ) -> Result<&'v [Value<'i>], FileError> {
        let all = value.get_ref().as_array().map(|all| &all[..]);
        all.ok_or_else(|| self.wrong(value, "rule", expected))
    }

    /// Returns the entries of a table in the order of the file, if all its keys are known.
    pub(super) fn entries<'v, 'i>(
        &self,
        table: &'v DeTable<'i>,
        known: &[&'static str],
    ) -> Result<Vec<(&'static str, &'v Value<'i>)>, FileError> {
        let mut entries = Vec::from_iter(table);
        entries.sort_by_key(|(key, _)| key.span().start);
        let entry = |(key, value): (&Spanned<Cow<'_, str>>, &'v Value<'i>)| {
            if let Some(found) = known.iter().find(|one| *key.get_ref() == **one) {
                return Ok((*found, value));
            }
            let typed = quoted(key.get_ref());
            let near = known
                .iter()
                .find(|one| strsim::damerau_levenshtein(one, &typed.to_lowercase()) <= 2);
            let fix = near.map_or_else(
                || format!("the keys here are {}", known.join(", ")),
                |near| format!("write `{near}`"),
            );
            Err(self.fail(
                key.span().start,
                format!("the key `{typed}` is unknown in this place; {fix}"),
            ))
        };
        entries.into_iter().map(entry).collect()
    }

    /// Returns the items of a list. A single value counts as a list of one.
    pub(super) fn items<'v, 'i>(&self, value: &'v Value<'i>) -> &'v [Value<'i>] {
        value
            .get_ref()
            .as_array()
            .map_or(std::slice::from_ref(value), |all| &all[..])
    }

    /// Like [`Self::items`], but refuses an empty list, which would silently disable a rule.
    pub(super) fn some_items<'v, 'i>(
        &self,
        value: &'v Value<'i>,
        key: &str,
    ) -> Result<&'v [Value<'i>], FileError> {
        let items = Some(self.items(value)).filter(|items| !items.is_empty());
        items.ok_or_else(|| self.wrong(value, key, "at least one value, or remove the key"))
    }

    pub(super) fn boolean(&self, value: &Value<'_>, key: &str) -> Result<bool, FileError> {
        value
            .get_ref()
            .as_bool()
            .ok_or_else(|| self.wrong(value, key, "true or false, without quotes"))
    }

    pub(super) fn number(
        &self,
        value: &Value<'_>,
        key: &str,
        range: RangeInclusive<u128>,
    ) -> Result<u128, FileError> {
        whole(value.get_ref())
            .filter(|number| range.contains(number))
            .ok_or_else(|| {
                let unit = if value.get_ref().is_float() {
                    "; an amount is given in the ledger's smallest unit"
                } else {
                    ""
                };
                self.wrong(
                    value,
                    key,
                    &format!(
                        "a whole number from {} to {}{unit}",
                        range.start(),
                        grouped(*range.end())
                    ),
                )
            })
    }

    /// Reads ledgers or codes: numbers, ranges such as `"100..199"` that include both ends, and `"*"`.
    pub(super) fn numbers(
        &self,
        value: &Value<'_>,
        key: &str,
        most: u32,
    ) -> Result<Numbers, FileError> {
        let range = |item: &Value<'_>| {
            let text = item.get_ref().as_str().map(str::trim);
            let ends = text.and_then(|text| {
                ["..=", "..", "-", "\u{2013}"]
                    .iter()
                    .find_map(|separator| text.split_once(separator))
            });
            let (first, last) = match ends {
                _ if text == Some("*") => (1, most.into()),
                Some((first, last)) => (digits(first)?, digits(last)?),
                None => whole(item.get_ref()).map(|one| (one, one))?,
            };
            (1 <= first && first <= last && last <= most.into())
                .then_some(first as u32..=last as u32)
        };
        let expected =
            format!("numbers from 1 to {most}, ranges such as \"100..199\", or \"*\" for all");
        self.items(value)
            .iter()
            .map(|item| range(item).ok_or_else(|| self.wrong(item, key, &expected)))
            .collect()
    }

    /// Reads one of a few words.
    pub(super) fn choice<T: Copy>(
        &self,
        value: &Value<'_>,
        key: &str,
        choices: &[(&str, T)],
    ) -> Result<T, FileError> {
        let typed = value.get_ref().as_str().unwrap_or_default().trim();
        let found = choices
            .iter()
            .find(|(name, _)| name.eq_ignore_ascii_case(typed));
        found.map(|(_, choice)| *choice).ok_or_else(|| {
            let names = Vec::from_iter(choices.iter().map(|(name, _)| format!("\"{name}\"")));
            self.wrong(value, key, &format!("one of {}", names.join(", ")))
        })
    }

    pub(super) fn name(&self, value: &Value<'_>, key: &str) -> Result<String, FileError> {
        let text = value
            .get_ref()
            .as_str()
            .map(str::trim)
            .filter(|text| is_name(text));
        let expected = format!("a visible name of 1 to {NAME_BYTES_MAX} bytes in quotes");
        Ok(text
            .ok_or_else(|| self.wrong(value, key, &expected))?
            .to_owned())
    }

    pub(super) fn names(&self, value: &Value<'_>, key: &str) -> Result<Vec<String>, FileError> {
        self.some_items(value, key)?
            .iter()
            .map(|item| self.name(item, key))
            .collect()
    }

    pub(super) fn key_as_name<'k>(
        &self,
        key: &'k Spanned<Cow<'_, str>>,
    ) -> Result<&'k str, FileError> {
        let cause = || {
            format!(
                "{:?} is no name; write 1 to {NAME_BYTES_MAX} bytes without invisible characters",
                quoted(key.get_ref())
            )
        };
        Some(&**key.get_ref())
            .filter(|name| is_name(name))
            .ok_or_else(|| self.fail(key.span().start, cause()))
    }

    /// Returns the full name of a client: `local`, `peering`, or `client/` and the name of its holder.
    pub(super) fn client(&self, typed: &str, at: usize) -> Result<String, FileError> {
        if [Caller::LOCAL, Caller::PEERING]
            .iter()
            .any(|own| own.as_str() == typed)
        {
            return Ok(typed.to_owned());
        }
        let has_other_role =
            !typed.starts_with("client/") && typed.parse::<engine::Holder>().is_ok();
        let name = typed.strip_prefix("client/").unwrap_or(typed);
        match crate::subjects::written("client", name) {
            Some(holder) if !has_other_role => Ok(holder.to_string()),
            _ => Err(self.fail(at, format!(
                "{:?} names no client; write the name in its certificate, or the subject of its token, without spaces",
                quoted(typed)
            ))),
        }
    }

    pub(super) fn instant(&self, value: &Value<'_>) -> Result<u64, FileError> {
        let text = match value.get_ref() {
            DeValue::Datetime(instant) => Some(instant.to_string()),
            other => other.as_str().map(|text| text.trim().to_owned()),
        };
        let nanos = text
            .and_then(|text| text.parse::<jiff::Timestamp>().ok())
            .map(jiff::Timestamp::as_nanosecond);
        let nanos =
            nanos.filter(|nanos| (0..=ledger::limits::COMMAND_TIME_MAX.into()).contains(nanos));
        let expected =
            "a time from 1970 on with its offset from UTC, such as 2027-04-01T00:00:00+05:30";
        Ok(nanos.ok_or_else(|| self.wrong(value, "from", expected))? as u64)
    }
}
