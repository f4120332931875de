//! The parser for region maps, which reports each error with its line.

use std::collections::BTreeMap;
use std::ops::Range;

use toml::Spanned;
use toml::de::{DeTable, DeValue};

use crate::regions::fault::{Fault, KEYS, KEYS_OF_REGION, MapError, is_among};
use crate::regions::peering::Peering;
use crate::regions::sites::{DECIDERS, SITES};
use crate::regions::{MAP_BYTES_MAX, PATIENCE_NS_DEFAULT, REGIONS_MAX, Regions};
use crate::syntax;

/// The maximum number of entries in a list. Lists of accounts have the larger limit below, because
/// a region may need an account for each currency.
const ENTRIES_MAX: usize = 128;
const ACCOUNTS_MAX: usize = 1024;
const SITES_MAX: usize = 1024;
/// Maximum number of groups of a cluster.
const GROUPS_MAX: u64 = 1 << 20;
const NAME_BYTES_MAX: usize = 40;
/// The maximum value of `rate`, which is one transfer per nanosecond.
const RATE_MAX: u64 = 1_000_000_000;
const SECOND: u64 = 1_000_000_000;
/// The valid values of `succeeds` and of `settlement`.
pub(super) const SUCCEEDS: &str =
    "49, or [49, 50]: former numbers of this cluster, which the map names nowhere else";
pub(super) const SETTLEMENT: &str =
    "{ us = [\"1001\"] }, the accounts that record debts with each other region of the map";

pub(super) type Value<'i> = Spanned<DeValue<'i>>;
/// The entries of a list, each with its byte offset in the text.
pub(super) type WithOffsets<T> = Vec<(T, usize)>;

/// The text of a map, from which errors get their line numbers and quotations.
pub(super) struct Source<'a> {
    text: &'a str,
}

/// A region that has been parsed but not yet validated, with the byte offsets of its values.
#[derive(Default)]
pub(super) struct Draft {
    pub(super) at: usize,
    pub(super) name: Option<(String, usize)>,
    pub(super) cluster: Option<(u64, usize)>,
    pub(super) groups: Option<u64>,
    pub(super) ledgers: WithOffsets<(u32, u32)>,
    pub(super) peering: WithOffsets<Peering>,
    pub(super) accounts_of: BTreeMap<String, (Vec<u128>, usize)>,
    pub(super) decides: bool,
    pub(super) succeeds: WithOffsets<u64>,
    pub(super) settlement: BTreeMap<String, (Vec<u128>, usize)>,
    pub(super) suspense: Vec<u128>,
    pub(super) sites: WithOffsets<String>,
    pub(super) deciders: Option<WithOffsets<String>>,
}

pub(super) fn regions(bytes: &[u8]) -> Result<Regions, MapError> {
    let fail = |line, fault| MapError { line, fault };
    if bytes.len() > MAP_BYTES_MAX {
        return Err(fail(1, Fault::TooLong(MAP_BYTES_MAX)));
    }
    let text = foundation::text::decode(bytes).map_err(|error| fail(error.line, Fault::NotText))?;
    let source = Source { text: &text };
    let table = DeTable::parse(&text).map_err(|error| {
        let line = source.line(error.span().unwrap_or(0..0));
        let written = text.lines().nth(line - 1).unwrap_or_default();
        let is_curly = written.contains(syntax::CURLY_QUOTES);
        let fault = match syntax::invisible_character(written) {
            _ if is_curly => Fault::CurlyQuotes,
            Some(cause) => Fault::Syntax(cause),
            None => Fault::Syntax(error.message().to_owned()),
        };
        MapError { line, fault }
    })?;
    let mut timeout_ns = PATIENCE_NS_DEFAULT;
    let (mut rate, mut lost, mut drafts, mut sites) = (None, Vec::new(), Vec::new(), Vec::new());
    for (key, value) in table.get_ref() {
        match key.get_ref().as_ref() {
            "patience" => timeout_ns = source.timeout(value)?,
            "rate" => {
                let expected = "10000, in transfers per second, at most a billion";
                rate = Some(source.bounded(value, "rate", RATE_MAX, expected)?);
            }
            "lost" => {
                let expected = "[49], numbers of clusters";
                for item in source.list(value, "lost", expected)? {
                    let cluster = source.bounded(item, "lost", i64::MAX as u64, expected)?;
                    lost.push((cluster, item.span().start));
                }
            }
            "region" => {
                for item in source.list(value, "region", "[[region]], in double brackets")? {
                    drafts.push(source.region(item)?);
                }
            }
            "site" => {
                for item in source.list(value, "site", "[[site]], in double brackets")? {
                    source.add_site(item, &mut sites)?;
                }
            }
            _ => return Err(source.unknown(key.get_ref(), key.span(), KEYS)),
        }
    }
    if drafts.is_empty() {
        return Err(fail(1, Fault::Empty));
    }
    let mut map = source.finish(timeout_ns, &drafts)?;
    (map.rate, map.sites) = (rate, sites);
    for (cluster, at) in lost {
        if let Some(region) = map.of_cluster(cluster as u32) {
            let region = region.name.clone();
            return Err(source.fail(at, Fault::NotLost { region }));
        }
        map.lost.push(cluster);
    }
    source.add_placements(&mut map, &drafts)?;
    source.add_recovery(&mut map, drafts)?;
    Ok(map)
}

fn too_many(what: &'static str, count: usize, most: usize) -> Result<(), Fault> {
    match count > most {
        true => Err(Fault::TooMany { what, count, most }),
        false => Ok(()),
    }
}

impl Source<'_> {
    pub(super) fn line(&self, span: Range<usize>) -> usize {
        let before = self.text.get(..span.start).unwrap_or(self.text);
        before.matches('\n').count() + 1
    }

    pub(super) fn fail(&self, at: usize, fault: Fault) -> MapError {
        let line = self.line(at..at);
        MapError { line, fault }
    }

    pub(super) fn unknown(&self, key: &str, span: Range<usize>, known: &'static str) -> MapError {
        let key = key.to_owned();
        self.fail(span.start, Fault::UnknownKey { key, known })
    }

    /// Builds the error for an invalid value, and quotes the value as it appears in the file.
    pub(super) fn wrong(
        &self,
        value: &Value<'_>,
        key: &'static str,
        expected: &'static str,
    ) -> MapError {
        let written = self.text.get(value.span()).unwrap_or_default();
        let line = self.text.lines().nth(self.line(value.span()) - 1);
        if syntax::invisible_character(written).is_some()
            && let Some(cause) = line.and_then(syntax::invisible_character)
        {
            return self.fail(value.span().start, Fault::Syntax(cause));
        }
        let short: String = written
            .lines()
            .next()
            .unwrap_or_default()
            .chars()
            .take(60)
            .collect();
        let value_text = match short.is_empty() {
            true => "empty".to_owned(),
            false => short,
        };
        let fault = Fault::WrongValue {
            key,
            value: value_text,
            expected,
        };
        self.fail(value.span().start, fault)
    }

    pub(super) fn list<'v, 'i>(
        &self,
        value: &'v Value<'i>,
        key: &'static str,
        expected: &'static str,
    ) -> Result<&'v [Value<'i>], MapError> {
        let DeValue::Array(items) = value.get_ref() else {
            return Err(self.wrong(value, key, expected));
        };
        let fail = |fault| self.fail(value.span().start, fault);
        let most = match key {
            "accounts_of" | "settlement" | "suspense" => ACCOUNTS_MAX,
            "region" => REGIONS_MAX,
            "site" => SITES_MAX,
            _ => ENTRIES_MAX,
        };
        too_many(key, items.len(), most).map_err(fail)?;
        Ok(items)
    }

    fn timeout(&self, value: &Value<'_>) -> Result<u64, MapError> {
        let text = match value.get_ref() {
            DeValue::String(text) => Some(text.to_string()),
            DeValue::Float(number) => Some(number.as_str().to_owned()),
            _ => self.number(value).map(|number| number.to_string()),
        };
        let found = text.and_then(|text| syntax::duration(&text, "s"));
        let millis = found.and_then(|found| u64::try_from(found.as_millis()).ok());
        let found = millis.and_then(|millis| millis.checked_mul(1_000_000));
        // The minimum is one second, because a timeout shorter than a round trip around the world
        // would cancel payments in progress.
        let fits = found.filter(|timeout| (SECOND..=3_600 * SECOND).contains(timeout));
        fits.ok_or_else(|| self.wrong(value, "patience", "\"10s\", from \"1s\" to \"1h\""))
    }

    fn number(&self, value: &Value<'_>) -> Option<u128> {
        match value.get_ref() {
            DeValue::Integer(number) => u128::from_str_radix(number.as_str(), number.radix()).ok(),
            DeValue::String(text) => text.trim().replace('_', "").parse().ok(),
            _ => None,
        }
    }

    /// Parses a number that is at most `most` and whose lower 32 bits are not all zero.
    fn bounded(
        &self,
        value: &Value<'_>,
        key: &'static str,
        most: u64,
        expected: &'static str,
    ) -> Result<u64, MapError> {
        let number = self
            .number(value)
            .and_then(|number| u64::try_from(number).ok());
        let number = number.filter(|number| *number as u32 > 0 && *number <= most);
        number.ok_or_else(|| self.wrong(value, key, expected))
    }

    fn region(&self, item: &Value<'_>) -> Result<Draft, MapError> {
        let DeValue::Table(table) = item.get_ref() else {
            return Err(self.wrong(item, "region", "[[region]], in double brackets"));
        };
        let mut draft = Draft {
            at: item.span().start,
            ..Draft::default()
        };
        for (key, value) in table {
            let at = value.span().start;
            match key.get_ref().as_ref() {
                "name" => draft.name = Some((self.name(value)?, at)),
                "cluster" => {
                    let expected = "49, a number whose lower 32 bits are not 0";
                    let number = self.bounded(value, "cluster", i64::MAX as u64, expected)?;
                    draft.cluster = Some((number, at));
                }
                "groups" => {
                    let expected = "1, the number given to `quorate format --groups`";
                    draft.groups = Some(self.bounded(value, "groups", GROUPS_MAX, expected)?);
                }
                "ledgers" => draft.ledgers = self.ledgers(value)?,
                "peering" => draft.peering = self.peering(value)?,
                "accounts_of" => {
                    let expected = "{ us = [\"1001\"] }, the accounts that each region may debit";
                    draft.accounts_of = self.accounts(value, "accounts_of", expected)?;
                }
                "settlement" => {
                    draft.settlement = self.accounts(value, "settlement", SETTLEMENT)?
                }
                "suspense" => {
                    let expected = "[\"9\"], the id of one account for each ledger";
                    draft.suspense = self.ids(value, "suspense", expected)?;
                }
                "sites" => draft.sites = self.labels(value, "sites", SITES)?,
                "deciders" => draft.deciders = Some(self.labels(value, "deciders", DECIDERS)?),
                "succeeds" => draft.succeeds = self.succeeds(value)?,
                "decides" => match value.get_ref() {
                    DeValue::Boolean(decides) => draft.decides = *decides,
                    _ => return Err(self.wrong(value, "decides", "true")),
                },
                _ => return Err(self.unknown(key.get_ref(), key.span(), KEYS_OF_REGION)),
            }
        }
        Ok(draft)
    }

    fn name(&self, value: &Value<'_>) -> Result<String, MapError> {
        let is_harmless = |byte: u8| byte.is_ascii_alphanumeric() || b".-_".contains(&byte);
        let is_name = |text: &str| {
            (1..=NAME_BYTES_MAX).contains(&text.len())
                && text.bytes().all(is_harmless)
                && !matches!(text, "." | "..")
        };
        match value.get_ref() {
            DeValue::String(text) if is_name(text) => Ok(text.to_string()),
            _ => Err(self.wrong(
                value,
                "name",
                "\"de\", of letters, digits, dots, hyphens and underscores",
            )),
        }
    }

    fn ledgers(&self, value: &Value<'_>) -> Result<WithOffsets<(u32, u32)>, MapError> {
        const EXPECTED: &str = "[\"4900000..4999999\"], numbers from 1 to 4294967295";
        let one = |item: &Value<'_>| {
            let range = match item.get_ref() {
                DeValue::String(text) => {
                    let ends = text.split_once("..").or_else(|| text.split_once('-'));
                    let (from, to) = ends.unwrap_or((text, text));
                    let end = |text: &str| text.trim().replace('_', "").parse::<u32>().ok();
                    end(from).zip(end(to.trim_start_matches('=')))
                }
                _ => {
                    let number = self
                        .number(item)
                        .and_then(|number| u32::try_from(number).ok());
                    number.map(|number| (number, number))
                }
            };
            let range = range.filter(|(from, to)| *from > 0 && from <= to);
            let range = range.ok_or_else(|| self.wrong(item, "ledgers", EXPECTED))?;
            Ok((range, item.span().start))
        };
        self.list(value, "ledgers", EXPECTED)?
            .iter()
            .map(one)
            .collect()
    }

    fn peering(&self, value: &Value<'_>) -> Result<WithOffsets<Peering>, MapError> {
        const EXPECTED: &str = "[\"203.0.113.7:4900\"], host names or addresses with ports";
        let one = |item: &Value<'_>| {
            let address = match item.get_ref() {
                DeValue::String(text) => Peering::parse(text.trim()),
                _ => None,
            };
            let address = address.ok_or_else(|| self.wrong(item, "peering", EXPECTED))?;
            Ok((address, item.span().start))
        };
        self.list(value, "peering", EXPECTED)?
            .iter()
            .map(one)
            .collect()
    }

    fn succeeds(&self, value: &Value<'_>) -> Result<WithOffsets<u64>, MapError> {
        let items = match value.get_ref().is_array() {
            true => self.list(value, "succeeds", SUCCEEDS)?,
            false => std::slice::from_ref(value),
        };
        let one = |item: &Value<'_>| {
            let cluster = self.bounded(item, "succeeds", i64::MAX as u64, SUCCEEDS)?;
            Ok((cluster, item.span().start))
        };
        items.iter().map(one).collect()
    }

    /// Parses a list of account ids.
    fn ids(
        &self,
        value: &Value<'_>,
        key: &'static str,
        expected: &'static str,
    ) -> Result<Vec<u128>, MapError> {
        let one = |item: &Value<'_>| {
            let id = self.number(item).filter(|id| (1..u128::MAX).contains(id));
            id.ok_or_else(|| self.wrong(item, key, expected))
        };
        self.list(value, key, expected)?.iter().map(one).collect()
    }

    /// Parses a table with a list of account ids for each region's name.
    fn accounts(
        &self,
        value: &Value<'_>,
        key: &'static str,
        expected: &'static str,
    ) -> Result<BTreeMap<String, (Vec<u128>, usize)>, MapError> {
        let DeValue::Table(table) = value.get_ref() else {
            return Err(self.wrong(value, key, expected));
        };
        let mut all = BTreeMap::new();
        for (name, accounts) in table {
            if is_among(KEYS, name.get_ref()) && !accounts.get_ref().is_array() {
                return Err(self.unknown(name.get_ref(), name.span(), KEYS_OF_REGION));
            }
            let accounts = self.ids(accounts, key, expected)?;
            all.insert(name.get_ref().to_string(), (accounts, name.span().start));
        }
        Ok(all)
    }
}
