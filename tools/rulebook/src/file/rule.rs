//! Reads one `[[rule]]` of a file.

use rules::facts::Field;
use rules::policy::{Answer, Conditions, Report, Rule};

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
/// The keys that `when` accepts. `unless` accepts all of them but the last.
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
            // Require `when`, because a rule whose conditions were omitted by mistake would apply
            // to everybody.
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
}
