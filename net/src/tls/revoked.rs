//! The list of revoked certificates, which a running process reloads when it changes.
//!
//! Each line gives a holder and a serial number. The rest of the line is ignored, and so is a line
//! that begins with `#`.
//!
//! ```text
//! client/payments 5F:3A:07 until 2027-12-21T00:00:00Z
//! ```
//!
//! Serial numbers are compared by value, and may have any form in which OpenSSL prints them.

use std::collections::BTreeSet;
use std::fmt;
use std::str::FromStr;

use crate::tls::name::Holder;

/// A set of revoked certificates, each identified by its holder and serial number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revoked(BTreeSet<(Holder, Vec<u8>)>);

/// The error for an invalid line in a revocation list, with the line's number counted from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {0} is not ROLE/NAME and a serial number as in 5F:3A:07 or 0x5F3A07")]
pub struct BadLine(pub usize);

impl FromStr for Revoked {
    type Err = BadLine;

    fn from_str(text: &str) -> Result<Revoked, BadLine> {
        let lines = (1..).zip(text.lines().map(str::trim));
        let lines = lines.filter(|(_, line)| !line.is_empty() && !line.starts_with('#'));
        let row = |line: &str| {
            let mut words = line.split_whitespace();
            let holder: Holder = words.next()?.parse().ok()?;
            let serial = serial_in(words.next()?, words.next())?;
            Some((holder, without_leading_zeros(&serial).to_vec()))
        };
        let rows = lines.map(|(number, line)| row(line).ok_or(BadLine(number)));
        rows.collect::<Result<_, _>>().map(Revoked)
    }
}

/// Writes the list in a form that `from_str` reads.
impl fmt::Display for Revoked {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (holder, serial) in &self.0 {
            // The leading zero ensures that the number has at least one digit.
            write!(f, "{holder} 0x0")?;
            serial.iter().try_for_each(|byte| write!(f, "{byte:02X}"))?;
            writeln!(f)?;
        }
        Ok(())
    }
}

/// Parses the serial number in `word`, and returns its magnitude. `next` is the following word of the line, if any.
fn serial_in(word: &str, next: Option<&str>) -> Option<Vec<u8>> {
    // OpenSSL prints a small number in decimal and then in hexadecimal, as in `4096 (0x1000)`.
    let repeated = next.and_then(|next| next.strip_prefix('(')?.strip_suffix(')'));
    let repeated = repeated.filter(|text| text.trim_start_matches('-').starts_with("0x"));
    let word = repeated.unwrap_or(word).trim_start_matches("(Negative)");
    let word = word.trim_start_matches('-');
    if let Some(digits) = word.strip_prefix("0x").or(word.strip_prefix("serial=")) {
        return bytes_of_digits(digits.trim_start_matches('-'));
    }
    // A bare number without a hexadecimal letter is refused, because it could be decimal.
    let has_letter = word.bytes().any(|digit| digit.is_ascii_alphabetic());
    bytes_with_colons(word).or_else(|| bytes_of_digits(word).filter(|_| has_letter))
}

/// Parses hexadecimal bytes that are separated by colons.
fn bytes_with_colons(text: &str) -> Option<Vec<u8>> {
    let is_well_formed = text.split(':').all(|part| part.len() == 2);
    bytes_of_digits(&text.replace(':', "")).filter(|_| is_well_formed)
}

/// Parses a hexadecimal number into big-endian bytes.
fn bytes_of_digits(text: &str) -> Option<Vec<u8>> {
    let digits: Option<Vec<u32>> = text.chars().map(|digit| digit.to_digit(16)).collect();
    let digits = digits.filter(|digits| !digits.is_empty())?;
    let byte = |pair: &[u32]| pair.iter().fold(0, |byte, digit| byte * 16 + digit) as u8;
    Some(digits.rchunks(2).rev().map(byte).collect())
}

/// Drops the zero bytes at the start. DER puts one before a number whose top bit is set, and
/// OpenSSL does not print it.
fn without_leading_zeros(bytes: &[u8]) -> &[u8] {
    &bytes[bytes.iter().take_while(|byte| **byte == 0).count()..]
}

/// Returns the two's complement of a big-endian number.
fn negated(bytes: &[u8]) -> Vec<u8> {
    let (mut negated, mut carry) = (bytes.to_vec(), true);
    for byte in negated.iter_mut().rev() {
        (*byte, carry) = (!*byte).overflowing_add(u8::from(carry));
    }
    negated
}

impl Revoked {
    /// Returns whether the certificate with this holder and serial number is on the list.
    #[must_use]
    pub(crate) fn holds(&self, holder: Holder, serial: &str) -> bool {
        let is_listed = |bytes: &[u8]| {
            self.0
                .contains(&(holder, without_leading_zeros(bytes).to_vec()))
        };
        // If an authority omits DER's leading zero byte, the serial number is negative, and OpenSSL prints its
        // magnitude.
        let is_either =
            |bytes: Vec<u8>| is_listed(&bytes) || bytes[0] >= 0x80 && is_listed(&negated(&bytes));
        bytes_with_colons(serial).is_some_and(is_either)
    }

    /// Adds the certificates of another list, and returns whether any of them is new.
    pub(crate) fn add(&mut self, more: Revoked) -> bool {
        let before = self.len();
        self.0.extend(more.0);
        self.len() > before
    }

    /// Returns the number of certificates on the list.
    #[must_use]
    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_serial_number_is_found_in_every_form_that_openssl_prints() {
        for (written, serial) in [
            (
                "8a:3f:01:02:03:04:05:06:07",
                "00:8A:3F:01:02:03:04:05:06:07",
            ),
            ("00:8A:3F", "00:8A:3F"),
            ("8A3F", "00:8A:3F"),
            ("serial=8001", "00:80:01"),
            ("32769 (0x8001)", "00:80:01"),
            ("16 (0x10)", "10"),
            ("0x100", "01:00"),
            ("-32512 (-0x7f00)", "81:00"),
            ("(Negative)75:c0:ff", "8A:3F:01"),
        ] {
            let list: Revoked = format!("node/3 {written}").parse().expect(written);
            assert!(list.holds(Holder::Node(3), serial), "{written}");
            assert_eq!(list.to_string().parse().as_ref(), Ok(&list));
            assert!(!list.holds(Holder::Node(3), &format!("{serial}:00")));
            assert!(!list.holds(Holder::Node(3), "16"), "{written}");
        }
    }

    #[test]
    fn a_list_names_certificates_and_everything_else_is_refused() {
        let text = "# stolen\n\nclient/payments 5f:3A:07 until 2027-12-21T00:00:00Z\nnode/3 01\n";
        let list: Revoked = text.parse().expect("two lines");
        let holds = |holder: &str, serial| list.holds(holder.parse().expect("a name"), serial);
        assert_eq!(list.len(), 2);
        assert!(holds("client/payments", "5F:3A:07"));
        assert!(!holds("client/payments", "5F:3A:08"));
        assert!(!holds("auditor/payments", "5F:3A:07"));
        for (text, line) in [
            ("node/3", 1),
            ("\nnode/0 01", 2),
            ("node/3 01\npayments 01", 2),
            ("node/3 1", 1),
            ("node/3 01:", 1),
            ("node/3 0g", 1),
            ("node/3 4096", 1),
            ("node/3 0x", 1),
        ] {
            assert_eq!(text.parse::<Revoked>(), Err(BadLine(line)), "{text}");
        }
    }
}
