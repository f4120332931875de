//! Reads one `[[rule]]` of a file.

use jiff::fmt::temporal::Pieces;
use rules::calendar::{Calendar, Every};
use rules::facts::Field;
use rules::limits::TOTAL_MAX;
use rules::policy::{Answer, Conditions, Per, Report, Rule, Total};

use crate::file::FileError;
use crate::file::values::{Reader, Value};

const KEYS: &[&str] = &[
    "name",
    "when",
    "unless",
    "refuse",
    "total",
    "filled",
    "empty",
    "released_by",
    "report",
    "sites",
    "answer",
];
/// The keys of `when`. All but the last are also those of `unless`.
const CONDITIONS: &[&str] = &[
    "ledgers",
    "payer_ledgers",
    "codes",
    "debit_codes",
    "credit_codes",
    "debit_marks",
    "credit_marks",
    "amount_above",
    "clients",
    "outgoing",
];
const SITES_MAX: u128 = 64;

impl Reader<'_> {
    pub(super) fn rule(&self, item: &Value<'_>) -> Result<Rule, FileError> {
        let (mut rule, table) = (
            Rule::default(),
            self.table(item, "rule", "[[rule]], in double brackets")?,
        );
        let fields = |value, key| -> Result<Vec<Field>, _> {
            self.some_items(value, key)?
                .iter()
                .map(|item| self.choice(item, key, &Field::ALL))
                .collect()
        };
        for (key, value) in self.entries(table, KEYS)? {
            match key {
                "name" => rule.name = self.name(value, key)?,
                "when" => {
                    (rule.when, rule.is_outgoing) = self.conditions(value, key, CONDITIONS)?
                }
                "unless" => {
                    rule.unless = Some(
                        self.conditions(value, key, &CONDITIONS[..CONDITIONS.len() - 1])?
                            .0,
                    )
                }
                "refuse" => rule.refuses = self.boolean(value, key)?,
                "total" => rule.total = Some(self.total(value, key, "most")?),
                "filled" => rule.filled = fields(value, key)?,
                "empty" => rule.empty = fields(value, key)?,
                "released_by" => rule.released_by = self.client_list(value, key)?,
                "report" => {
                    rule.report = match value.get_ref().as_bool() {
                        Some(is_reported) => is_reported.then_some(Report::Each),
                        None => Some(Report::Above(self.total(value, key, "above")?)),
                    }
                }
                "sites" => rule.sites = self.number(value, key, 1..=SITES_MAX)? as u8,
                _ => rule.answer = self.choice(value, key, &Answer::ALL)?,
            }
        }
        let missing = match table.get("answer") {
            _ if rule.name.is_empty() => {
                Some("the rule has no `name`; add one, because refusals are explained by it")
            }
            // A rule that has lost its conditions would apply to everybody.
            _ if !table.contains_key("when") => {
                Some("the rule has no `when`; write  when = {}  if it is meant for every transfer")
            }
            Some(_) if !rule.can_refuse() => Some(
                "the rule has an `answer` but refuses nothing; add  refuse = true  or remove it",
            ),
            _ => None,
        };
        missing.map_or(Ok(rule), |cause| {
            Err(self.fail(item.span().start, cause.to_owned()))
        })
    }

    fn client_list(&self, value: &Value<'_>, key: &str) -> Result<Vec<String>, FileError> {
        let client = |item: &Value<'_>| self.client(&self.name(item, key)?, item.span().start);
        self.some_items(value, key)?.iter().map(client).collect()
    }

    /// Reads `when` or `unless`, and returns whether it has `outgoing = true`.
    fn conditions(
        &self,
        value: &Value<'_>,
        key: &str,
        known: &[&'static str],
    ) -> Result<(Conditions, bool), FileError> {
        let (mut all, mut is_outgoing) = (Conditions::default(), false);
        let table = self.table(
            value,
            key,
            "conditions such as { ledgers = [840], codes = [1] }",
        )?;
        for (key, value) in self.entries(table, known)? {
            let numbers = |most: u32| {
                self.some_items(value, key)
                    .and_then(|_| self.numbers(value, key, most))
                    .map(Some)
            };
            match key {
                "ledgers" => all.ledgers = numbers(u32::MAX)?,
                "payer_ledgers" => all.payer_ledgers = numbers(u32::MAX)?,
                "codes" => all.codes = numbers(u16::MAX.into())?,
                "debit_codes" => all.debit_codes = numbers(u16::MAX.into())?,
                "credit_codes" => all.credit_codes = numbers(u16::MAX.into())?,
                "debit_marks" => all.debit_marks = self.names(value, key)?,
                "credit_marks" => all.credit_marks = self.names(value, key)?,
                "amount_above" => {
                    all.amount_above = Some(self.number(value, key, 0..=u128::MAX - 1)?)
                }
                "clients" => all.clients = self.client_list(value, key)?,
                _ => is_outgoing = self.boolean(value, key)?,
            }
        }
        Ok((all, is_outgoing))
    }

    /// Reads the table of `total` or `report`, whose bound has the key `bound`.
    fn total(&self, value: &Value<'_>, key: &str, bound: &'static str) -> Result<Total, FileError> {
        let example = format!(
            "{{ {bound} = 1_000_000, per = \"owner\", every = \"day\", begins = \"00:00+01:00\" }}"
        );
        let table = self.table(value, key, &example)?;
        self.entries(table, &[bound, "of", "per", "every", "begins"])?;
        let needed = |inner: &str| {
            let cause = || format!("`{key}` lacks `{inner}`; write it like  {example}");
            table
                .get(inner)
                .ok_or_else(|| self.fail(value.span().start, cause()))
        };
        let of = table.get("of").map_or(Ok(Field::Amount), |value| {
            self.choice(value, "of", &Field::ALL)
        })?;
        let most = self.number(needed(bound)?, bound, 0..=TOTAL_MAX)?;
        let per = self.choice(
            needed("per")?,
            "per",
            &[("owner", Per::Owner), ("account", Per::Account)],
        )?;
        let every = self.choice(
            needed("every")?,
            "every",
            &[
                ("day", Every::Day),
                ("month", Every::Month),
                ("year", Every::Year),
            ],
        )?;
        let (lacking, expected) = match every {
            Every::Day => (
                "1970-01-01T",
                "a time of day with its offset from UTC, such as \"00:00-05:00\"",
            ),
            Every::Month => (
                "1970-01-",
                "a day up to 28, a time and its offset from UTC, such as \"01T00:00+01:00\"",
            ),
            _ => (
                "1970-",
                "a month and day other than 02-29, a time and its offset from UTC, such as \"04-01T00:00+05:30\"",
            ),
        };
        let begins = needed("begins")?;
        let calendar = begins
            .get_ref()
            .as_str()
            .and_then(|text| calendar(every, &format!("{lacking}{}", text.trim())));
        Ok(Total::new(
            of,
            per,
            calendar.ok_or_else(|| self.wrong(begins, "begins", expected))?,
            most,
        ))
    }
}

/// Returns the calendar of which one period begins at this moment of the year 1970.
fn calendar(every: Every, moment: &str) -> Option<Calendar> {
    let pieces = Pieces::parse(moment)
        .ok()
        .filter(|pieces| pieces.time_zone_annotation().is_none())?;
    let (mut calendar, time) = (
        Calendar::new(every),
        pieces.time().filter(|time| time.subsec_nanosecond() == 0)?,
    );
    (calendar.month, calendar.day) = (pieces.date().month() as u8, pieces.date().day() as u8);
    calendar.seconds = time.duration_since(jiff::civil::Time::midnight()).as_secs() as u32;
    calendar.offset_seconds = pieces.to_numeric_offset()?.seconds();
    calendar.is_sound().then_some(calendar)
}
