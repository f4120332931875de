//! Parses amounts into their ledger's smallest unit, and refuses an amount whose currency conflicts with its ledger.
//!
//! A ledger without a stored definition has a number but no currency. Many users number a ledger with the ISO 4217 code
//! of its currency, such as 978 for the euro. If such a ledger's number is from 100 to 999 and is an ISO 4217 code,
//! this module therefore assumes that currency. It assumes none for numbers below 100, which are more often serial
//! numbers.

use std::collections::{BTreeMap, BTreeSet};

use iso_currency::Currency;

use crate::events::Options;
use crate::fault::Fault;
use crate::numbers::{self, Notation};

/// Common currency signs that consist of letters.
const LETTER_SIGNS: [&str; 7] = ["kr", "kr.", "zł", "Kč", "Ft", "Fr.", "lei"];
const SIGNS: [char; 13] = [
    '€', '$', '£', '¥', '₹', '₩', '₽', '₺', '₪', '₫', '฿', '₴', '₦',
];

fn currency_of(ledger: u32) -> Option<Currency> {
    Currency::from_numeric(u16::try_from(ledger).ok().filter(|number| *number >= 100)?)
}

/// Returns the decimal places of the currency whose ISO 4217 code is this ledger's number.
#[must_use]
pub fn usual_places(ledger: u32) -> Option<u16> {
    currency_of(ledger)?.exponent()
}

/// Splits a cell into the currency before or after its number, which may be empty, and that number.
fn split_currency(cell: &str) -> (&str, &str) {
    let text = numbers::bare(cell);
    let is_of_number = |letter: char| letter.is_ascii_digit() || "+-−()".contains(letter);
    let (before, rest) = text.split_at(text.find(is_of_number).unwrap_or(0));
    let after = text.rsplit(is_of_number).next().unwrap_or_default();
    let is_currency = |word: &str| {
        LETTER_SIGNS.contains(&word)
            || Currency::from_code(word).is_some()
            || word
                .trim_start_matches(|letter: char| letter.is_ascii_uppercase())
                .strip_prefix(SIGNS)
                == Some("")
    };
    match (before.trim(), after.trim()) {
        ("", "") => ("", cell),
        (word, _) if is_currency(word) => (word, rest),
        (_, word) if is_currency(word) => (word, &text[..text.len() - after.len()]),
        _ => ("", cell),
    }
}

/// Returns whether a currency code or sign certainly differs from `currency`.
fn names_another(word: &str, currency: Currency) -> bool {
    let own = currency.symbol().symbol;
    match (Currency::from_code(word), sign_in(word)) {
        (Some(named), _) => named != currency,
        // The letters before a sign abbreviate the country, as in US$.
        (None, Some(sign)) => {
            let country = word.trim_end_matches(sign);
            word != own && !(own.contains(sign) && currency.code().starts_with(country))
        }
        (None, None) => sign_in(&own).is_some(),
    }
}

fn sign_in(text: &str) -> Option<&str> {
    text.matches(SIGNS).next()
}

/// Reads the amounts of one file or one command line.
pub struct AmountReader<'a> {
    options: &'a Options,
    /// The ledgers whose amounts were read with the default number of decimal places, because they have neither their
    /// own number nor a stored definition.
    sharing: BTreeSet<u32>,
    /// The first currency that an amount has named, for each ledger.
    currencies: BTreeMap<u32, String>,
    /// The currency in the name of the amount column, if any. It applies to amounts that name no currency themselves.
    usual_currency: String,
}

impl<'a> AmountReader<'a> {
    /// Begins to read amounts with these options.
    #[must_use]
    pub const fn new(options: &'a Options) -> Self {
        Self {
            options,
            sharing: BTreeSet::new(),
            currencies: BTreeMap::new(),
            usual_currency: String::new(),
        }
    }

    /// Takes the currency from the name of the column of amounts, as in `Amount (€)`.
    pub(crate) fn name_column(&mut self, name: &str) {
        sign_in(name)
            .unwrap_or_default()
            .clone_into(&mut self.usual_currency);
    }

    /// Parses an amount, and returns it in the ledger's smallest unit. The ledger is 0 if it is not known.
    ///
    /// # Errors
    /// Fails if the text is no amount, or its unit is unknown or cannot be the ledger's.
    pub fn read(&mut self, ledger: u32, cell: &str) -> Result<u128, Fault> {
        let (currency, number) = split_currency(cell);
        if numbers::bare(number).eq_ignore_ascii_case("max") {
            return Ok(u128::MAX);
        }
        let (notation, usual) = (self.notation_of(ledger)?, self.usual_currency.clone());
        let currency = if currency.is_empty() {
            &usual
        } else {
            currency
        };
        if !currency.is_empty() {
            let (cause, fix) = match (self.currency_conflict(ledger, currency), notation.decimals) {
                (Some(cause), _) => (
                    cause,
                    "give each currency its own ledger, in a column ledger",
                ),
                (None, Some(0))
                    if self
                        .options
                        .definitions
                        .get(&ledger)
                        .is_some_and(|one| one.scale > 0) =>
                {
                    (
                        format!("is in {currency}, which has decimal places"),
                        "write  --decimals ledger",
                    )
                }
                (None, Some(_)) => return notation.amount(number),
                (None, None) => (
                    format!("is in {currency}, but amounts count the ledger's smallest unit"),
                    "say how many decimal places that unit has, such as  --decimals 2  for cents",
                ),
            };
            return Err(Fault::of_value(numbers::bare(cell), &cause, fix));
        }
        notation.amount(number)
    }

    fn notation_of(&mut self, ledger: u32) -> Result<Notation, Fault> {
        let (by_ledger, mut notation) = (&self.options.decimals_by_ledger, self.options.notation);
        match by_ledger.get(&ledger) {
            Some(decimals) => notation.decimals = Some(*decimals),
            None if !by_ledger.is_empty() && ledger == 0 => {
                let cause = "the decimal places depend on the ledger, and this amount has none";
                return Err(Fault::new(cause, "name its ledger"));
            }
            None if !by_ledger.is_empty() && notation.decimals.is_none() => {
                let cause = format!("--decimals does not name ledger {ledger}");
                return Err(Fault::new(cause, format!("add it, as in  {ledger}=2")));
            }
            None if self.options.definitions.contains_key(&ledger) => {}
            None => self.sharing.extend((ledger != 0).then_some(ledger)),
        }
        match (self.options.definitions.get(&ledger), notation.decimals) {
            (Some(defined), Some(given @ 1..)) if given != defined.scale => {
                let cause = format!(
                    "--decimals gives {given} places, but ledger {ledger} is defined with {}",
                    defined.scale
                );
                Err(Fault::new(cause, "write  --decimals ledger"))
            }
            _ => Ok(notation),
        }
    }

    /// Records the currency of an amount. If that currency cannot be the ledger's, it returns the reason.
    fn currency_conflict(&mut self, ledger: u32, word: &str) -> Option<String> {
        match self.currencies.get(&ledger) {
            Some(first) if first == word || ledger == 0 => return None,
            Some(first) => {
                return Some(format!(
                    "is in {word}, and an earlier amount of ledger {ledger} is in {first}"
                ));
            }
            None => {}
        }
        if let Some(defined) = self.options.definitions.get(&ledger) {
            if Currency::from_code(&defined.currency).is_some_and(|own| names_another(word, own)) {
                return Some(format!(
                    "is in {word}, but ledger {ledger} is defined in {}",
                    defined.currency
                ));
            }
        } else if let Some(own) = currency_of(ledger).filter(|own| names_another(word, *own)) {
            return Some(format!(
                "is in {word}, but ledger {ledger} has the number of {}",
                own.code()
            ));
        }
        self.currencies.insert(ledger, word.to_owned());
        None
    }

    /// Returns a warning if the same decimal places are used for several ledgers whose currencies are not known.
    ///
    /// # Errors
    /// Fails if they were used for a currency that has other decimal places.
    pub fn finish(&self) -> Result<Option<String>, Fault> {
        // A number with neither decimal places nor a currency is already in the smallest unit of any
        // ledger, so it needs no warning.
        let is_converted = |decimals: &u8| *decimals > 0 || !self.currencies.is_empty();
        let Some(decimals) = self.options.notation.decimals.filter(is_converted) else {
            return Ok(None);
        };
        let of_currency = |ledger: &u32| {
            let named = || Currency::from_code(self.currencies.get(ledger)?);
            let currency = currency_of(*ledger).or_else(named)?;
            Some((*ledger, currency.code(), currency.exponent()?))
        };
        let known = Vec::from_iter(self.sharing.iter().filter_map(of_currency));
        let Some((ledger, code, places)) = known.iter().find(|one| one.2 != u16::from(decimals))
        else {
            let warning = format!(
                "--decimals {decimals} is used for {} ledgers alike; to set each, write LEDGER={decimals} with commas between",
                self.sharing.len()
            );
            let is_doubtful = self.sharing.len() > 1 && known.len() < self.sharing.len();
            return Ok(is_doubtful.then_some(warning));
        };
        let evidence = currency_of(*ledger).map_or("amounts in", |_| "the number of");
        let cause = format!(
            "ledger {ledger} has {evidence} {code}, which has {places} decimal places, but its amounts are read with {decimals}"
        );
        let each = Vec::from_iter(known.iter().map(|one| format!("{}={}", one.0, one.2))).join(",");
        let fix = format!(
            "give each ledger its own, as in  --decimals {each};  if its unit really has {decimals} places, write  {ledger}={decimals}"
        );
        Err(Fault::new(cause, fix))
    }
}
