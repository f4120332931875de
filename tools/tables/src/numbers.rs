//! Parses ids and amounts as people and spreadsheets write them.

use std::borrow::Cow;

use crate::fault::Fault;
use crate::notation::id_of_name;

/// The number of digits that a spreadsheet keeps of a number. It replaces the others by zeros.
pub const SPREADSHEET_DIGITS: usize = 15;

/// The largest integer that a double distinguishes from its neighbours.
pub const EXACT_MAX: u64 = (1 << 53) - 1;

/// The characters that can stand between the thousands of a number.
const SEPARATORS: [char; 9] = [
    ',', '.', ' ', '\u{a0}', '\u{202f}', '\u{2009}', '\'', '’', '_',
];
const DECIMAL_SEPARATORS: [char; 2] = ['.', ','];

/// The way in which amounts are written.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct Notation {
    /// The number of decimal places of the ledger's smallest unit, such as 2 for cents. Without it,
    /// an amount counts smallest units and has no decimal separator.
    pub decimals: Option<u8>,
    /// The decimal separator, if the user has named it.
    pub mark: Option<char>,
}

/// One way to read a number: its digits before the decimal separator, and those after it.
#[derive(PartialEq, Eq)]
pub(crate) struct NumberReading<'a> {
    whole: String,
    fraction: Cow<'a, str>,
}

impl NumberReading<'_> {
    /// Returns the number times 10^`decimals`, if that is a whole number of at most 128 bits.
    pub(crate) fn scaled(&self, decimals: usize) -> Option<u128> {
        let (whole, fraction) = (&self.whole, self.fraction.trim_end_matches('0'));
        let digits =
            (fraction.len() <= decimals).then(|| format!("0{whole}{fraction:0<decimals$}"));
        digits?.parse().ok()
    }
}

/// Returns a cell's value without spaces and quotes, and without the characters that force a spreadsheet to treat the
/// value as text.
pub(crate) fn bare(cell: &str) -> &str {
    let text = cell.trim();
    let quoted = text.strip_prefix('=').unwrap_or(text).strip_prefix('"');
    let quoted = quoted.and_then(|rest| rest.strip_suffix('"'));
    quoted
        .unwrap_or(text.strip_prefix('\'').unwrap_or(text))
        .trim()
}

/// Returns whether a cell has no value. That includes the words, such as `NULL`, that SQL tools and R write for a
/// missing value.
pub(crate) fn is_missing(cell: &str) -> bool {
    bare(cell).is_empty() || ["NULL", "null", "\\N", "NA"].contains(&cell.trim())
}

/// Returns whether a spreadsheet may have rounded this cell, or `None` if the cell is too short to be rounded or is
/// marked as text.
pub(crate) fn looks_rounded(cell: &str) -> Option<bool> {
    let text = cell.trim();
    let is_number = |letter: char| letter.is_ascii_digit() || SEPARATORS.contains(&letter);
    if text.len() <= SPREADSHEET_DIGITS || text.starts_with('\'') || !text.chars().all(is_number) {
        return None;
    }
    let digits = text.bytes().filter(u8::is_ascii_digit);
    let mut lost = (digits
        .skip_while(|digit| *digit == b'0')
        .skip(SPREADSHEET_DIGITS))
    .peekable();
    lost.peek()?;
    Some(lost.all(|digit| digit == b'0'))
}

pub(crate) fn is_digits(text: &str) -> bool {
    !text.is_empty() && text.bytes().all(|byte| byte.is_ascii_digit())
}

/// Reads a number on the assumption that `decimal_separator` is its decimal separator.
pub(crate) fn reading(text: &str, decimal_separator: char) -> Option<NumberReading<'_>> {
    let (whole, fraction) = match text.split_once(decimal_separator) {
        Some((_, fraction)) if !is_digits(fraction) => return None,
        Some(parts) => parts,
        None if text.is_empty() => return None,
        None => (text, ""),
    };
    let fraction = fraction.into();
    let Some(separator) = whole.chars().find(|letter| !letter.is_ascii_digit()) else {
        let whole = whole.to_owned();
        return Some(NumberReading { whole, fraction });
    };
    let groups: Vec<&str> = whole.split(separator).collect();
    let [first, middle @ .., last] = &groups[..] else {
        return None;
    };
    // In India, the groups before the last have two digits.
    let has_size = |size| first.len() <= size && middle.iter().all(|group| group.len() == size);
    let is_grouped = SEPARATORS.contains(&separator)
        && groups.iter().all(|group| is_digits(group))
        && !first.starts_with('0')
        && last.len() == 3
        && (has_size(3) || has_size(2));
    let whole = groups.concat();
    is_grouped.then_some(NumberReading { whole, fraction })
}

/// Expands a number such as `1e+05`, but only in the form in which R writes exact numbers.
///
/// R uses an exponent only where that is shorter. Other forms may be rounded, and are refused: a
/// spreadsheet writes a capital `E`, and C's `%g` keeps six digits.
fn without_exponent(text: &str) -> Option<NumberReading<'static>> {
    let (mantissa, exponent) = text.split_once('e')?;
    let (first, more) = mantissa
        .split_once(DECIMAL_SEPARATORS)
        .unwrap_or((mantissa, ""));
    let digits = [first, more].concat();
    let is_valid = first.len() == 1 && is_digits(&digits) && exponent.starts_with(['+', '-']);
    let exponent: i8 = exponent
        .parse()
        .ok()
        .filter(|_| is_valid && digits.len() < 6)?;
    let shift = usize::from(exponent.unsigned_abs());
    let (whole, fraction) = match exponent {
        ..0 => (String::new(), "0".repeat(shift - 1) + &digits),
        _ => (
            format!("{digits:0<width$}", width = shift + 1),
            String::new(),
        ),
    };
    let is_exact = text.len() < whole.len().max(fraction.len() + 2) && shift < SPREADSHEET_DIGITS;
    is_exact.then_some(NumberReading {
        whole,
        fraction: fraction.into(),
    })
}

/// Returns the distinct interpretations of a number under each of these decimal separators.
fn readings<'a>(text: &'a str, separators: &[char]) -> Vec<NumberReading<'a>> {
    let mut all = Vec::from_iter(
        separators
            .iter()
            .filter_map(|decimal_separator| reading(text, *decimal_separator)),
    );
    all.dedup();
    all.extend(without_exponent(text));
    all
}

/// Returns the fault of a text that cannot be read as a number. `fix` is the advice if no likelier cause is found.
fn unreadable(text: &str, fix: &str) -> Fault {
    let mantissa = text.split_once(['e', 'E']).map(|(mantissa, _)| mantissa);
    let has_exponent = text.replace(',', ".").parse::<f64>().is_ok() && mantissa.is_some();
    if has_exponent {
        let fix =
            "take the value from its source again, and format the spreadsheet's column as text";
        return Fault::of_value(
            text,
            "has an exponent, so a spreadsheet has probably rounded it",
            fix,
        );
    }
    match text.starts_with(['-', '−', '(']) || text.ends_with('-') {
        true => Fault::of_value(
            text,
            "is negative",
            "write no sign; to reverse a transfer, swap its accounts",
        ),
        false => Fault::of_value(text, "is not a number", fix),
    }
}

fn too_large(text: &str) -> Fault {
    Fault::of_value(text, "needs more than 128 bits", "use a smaller number")
}

fn hexadecimal(digits: &str) -> Option<u128> {
    let is_valid = digits.bytes().all(|one| one.is_ascii_hexdigit());
    u128::from_str_radix(digits, 16).ok().filter(|_| is_valid)
}

/// Parses a UUID in its usual form, with hyphens.
#[must_use]
pub fn uuid(text: &str) -> Option<u128> {
    let is_uuid = text.split('-').map(str::len).eq([8, 4, 4, 4, 12]);
    is_uuid.then(|| hexadecimal(&text.replace('-', "")))?
}

/// Parses a whole number without separators: in decimal, in hexadecimal with `0x`, or as a UUID.
#[must_use]
pub fn plain(text: &str) -> Option<u128> {
    match text.strip_prefix("0x").or(text.strip_prefix("0X")) {
        Some(digits) => hexadecimal(digits),
        None if is_digits(text) => text.parse().ok(),
        None => uuid(text).or_else(|| id_of_name(text)),
    }
}

/// Parses an id or another whole number in a cell, where it may also have thousands separators.
///
/// # Errors
/// Fails if the text is no such number, or has two readings.
pub fn whole(cell: &str) -> Result<u128, Fault> {
    const FIX: &str =
        "write a whole number, hexadecimal digits after 0x, or a UUID; a name begins with @";
    let text = bare(cell);
    let digits = text.strip_prefix("0x").or(text.strip_prefix("0X"));
    let is_hexadecimal =
        |digits: &str| !digits.is_empty() && digits.bytes().all(|one| one.is_ascii_hexdigit());
    if is_digits(text) || digits.is_some_and(is_hexadecimal) {
        return plain(text).ok_or_else(|| too_large(text));
    }
    if let Some(value) = uuid(text).or_else(|| id_of_name(text)) {
        return Ok(value);
    }
    // A long number with decimals is refused, because it has passed through floating point and may be
    // rounded.
    let mut all = readings(text, &DECIMAL_SEPARATORS);
    all.retain(|one| one.fraction.is_empty() || one.whole.len() <= SPREADSHEET_DIGITS);
    match Vec::from_iter(all.iter().filter_map(|one| one.scaled(0)))[..] {
        [value] => Ok(value),
        [one, other] => {
            let cause = format!("can mean {one} or {other}");
            Err(Fault::of_value(text, &cause, "write only the digits"))
        }
        _ if all.is_empty() => Err(unreadable(text, FIX)),
        _ => Err(Fault::of_value(
            text,
            "is not a whole number of 128 bits",
            FIX,
        )),
    }
}

impl Notation {
    /// Parses an amount, and returns it in the ledger's smallest unit. The word `max` stands for the
    /// largest amount.
    ///
    /// # Errors
    /// Fails if the text is no amount, has two readings, or has too many decimals.
    pub fn amount(self, cell: &str) -> Result<u128, Fault> {
        let (text, decimals) = (bare(cell), self.decimals.unwrap_or(0).into());
        if text.eq_ignore_ascii_case("max") {
            return Ok(u128::MAX);
        }
        let separators = self
            .mark
            .as_ref()
            .map_or(&DECIMAL_SEPARATORS[..], std::slice::from_ref);
        match &readings(text.strip_prefix('+').unwrap_or(text), separators)[..] {
            [] => Err(unreadable(
                text,
                "write only the number and perhaps its currency, and check --decimal-mark",
            )),
            [one] if self.decimals.is_none() && !one.fraction.is_empty() => Err(Fault::of_value(
                text,
                "has decimals, but amounts count the ledger's smallest unit",
                match one.scaled(0) {
                    // pandas writes a whole number as `5.0` if its column has an empty cell.
                    Some(_) => {
                        "give  --decimals ledger  if the ledger is defined with a scale, or for example  --decimals 2  if a unit has 100 cents; \
                         give  --decimals 0  only if 12.00 means 12 cents"
                    }
                    None => {
                        "say how many decimal places that unit has, such as  --decimals 2  for cents"
                    }
                },
            )),
            [one] if one.fraction.trim_end_matches('0').len() > decimals => {
                let cause = format!("has more than {decimals} decimal places");
                Err(Fault::of_value(
                    text,
                    &cause,
                    "round it yourself, or correct --decimals",
                ))
            }
            [one] => one.scaled(decimals).ok_or_else(|| too_large(text)),
            _ => Err(Fault::of_value(
                text,
                "is ambiguous, because its mark may stand before decimals or between thousands",
                "name the decimal mark:  --decimal-mark point  or  --decimal-mark comma",
            )),
        }
    }
}
