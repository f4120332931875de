//! Marks a text with apostrophes so that a spreadsheet keeps it as text, and removes those marks again.
//!
//! An apostrophe is a mark only where a spreadsheet would otherwise see a formula or a value. Any other apostrophe, as
//! in `'24 season ticket`, belongs to the text. A text that seems to be marked already gets a further mark, so that
//! [`unmarked`] undoes [`marked`] for every text.

use crate::numbers;

/// The characters at which some spreadsheets begin a new cell.
///
/// A spreadsheet that splits at semicolons or tabs ignores the quotes around a text, because the opening quote follows
/// a comma and so is not at the start of a cell.
const SEPARATORS: [char; 4] = [';', '\t', '\r', '\n'];

/// Returns the text with an apostrophe wherever a spreadsheet could take it for something else.
#[must_use]
pub fn marked(text: &str) -> String {
    let mut parts = text.split_inclusive(SEPARATORS);
    let mut safe = String::from_iter(needs_mark(text).then_some('\''));
    safe.extend(parts.next());
    for part in parts {
        safe.extend(is_formula(part).then_some('\''));
        safe.push_str(part);
    }
    safe
}

/// Returns the text that a cell stands for.
#[must_use]
pub fn unmarked(cell: &str) -> String {
    let mut parts = cell.split_inclusive(SEPARATORS);
    let mut text = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let rest = part.strip_prefix('\'').filter(|rest| is_formula(rest));
        text.push_str(rest.unwrap_or(part));
    }
    if text.strip_prefix('\'').is_some_and(needs_mark) {
        text.remove(0);
    }
    text
}

fn is_formula(text: &str) -> bool {
    let is_skipped = |letter: char| letter == '"' || letter == '\'' || letter.is_whitespace();
    (text.trim_start_matches(is_skipped)).starts_with(['=', '+', '-', '@', '＝', '＋', '－', '＠'])
}

/// Returns whether a spreadsheet would read this whole cell as a formula, a number, a date or an empty value.
fn needs_mark(text: &str) -> bool {
    let inner = text.trim_start_matches('\'');
    let is_value = !inner.contains(char::is_alphabetic) || inner.parse::<f64>().is_ok();
    !text.is_empty() && (is_formula(inner) || is_value || numbers::is_missing(inner))
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[test]
    fn only_what_could_be_a_formula_or_a_value_is_marked() {
        for (text, cell) in [
            ("=1+1", "'=1+1"),
            ("Thanks;=1+1;", "Thanks;'=1+1;"),
            ("a\n@b\t -c", "a\n'@b\t' -c"),
            ("a;\"+b", "a;'\"+b"),
            ("'=x", "''=x"),
            ("007", "'007"),
            ("1e5", "'1e5"),
            ("NA", "'NA"),
            ("Rent; May - June", "Rent; May - June"),
            ("'24 season ticket", "'24 season ticket"),
            ("24 rolls", "24 rolls"),
        ] {
            assert_eq!((&*marked(text), &*unmarked(cell)), (cell, text));
        }
    }

    proptest! {
        #![proptest_config(ProptestConfig {
            rng_seed: proptest::test_runner::RngSeed::Fixed(1),
            failure_persistence: None,
            ..ProptestConfig::with_cases(5_000)
        })]

        #[test]
        fn every_text_is_read_back_and_no_part_of_it_is_a_formula(text in "['\"=;\n 1ea-]{0,7}") {
            let cell = marked(&text);
            prop_assert_eq!(unmarked(&cell), text);
            for part in cell.split(SEPARATORS) {
                prop_assert!(part.starts_with('\'') || !is_formula(part), "{:?}", cell);
            }
        }
    }
}
