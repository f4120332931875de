//! The list of revoked certificates, which a running process reloads when it changes.
//!
//! Each line gives a holder and a serial number. The rest of the line is ignored, and so is a line
//! that begins with `#`.
//!
//! ```text
//! client/payments 5F:3A:07 until 2027-12-21T00:00:00Z
//! ```
//!
//! Open connections are checked against the list again whenever it has changed. Otherwise a check
//! only compares a version number.

use std::collections::BTreeSet;
use std::str::FromStr;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{PoisonError, RwLock};

use crate::tls::certificate::Certificate;
use crate::tls::fault::Fault;
use crate::tls::name::Holder;

/// A set of revoked certificates, each identified by its holder and serial number.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Revoked(BTreeSet<(String, String)>);

/// The error for an invalid line in a revocation list, with the line's number counted from 1.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("line {0} is not ROLE/NAME and a serial number as in 5F:3A:07")]
pub struct BadLine(pub usize);

impl FromStr for Revoked {
    type Err = BadLine;

    fn from_str(text: &str) -> Result<Revoked, BadLine> {
        let lines = (1..).zip(text.lines());
        let lines = lines.filter(|(_, line)| !line.trim().is_empty() && !line.starts_with('#'));
        let row = |(number, line): (usize, &str)| {
            let mut words = line.split_whitespace();
            let (holder, serial) = words.next().zip(words.next()).ok_or(BadLine(number))?;
            let holder: Holder = holder.parse().map_err(|_| BadLine(number))?;
            match is_serial(serial) {
                true => Ok((holder.to_string(), serial.to_ascii_uppercase())),
                false => Err(BadLine(number)),
            }
        };
        lines.map(row).collect::<Result<_, _>>().map(Revoked)
    }
}

/// Returns whether `text` consists of hexadecimal bytes separated by colons.
fn is_serial(text: &str) -> bool {
    let is_byte =
        |part: &str| part.len() == 2 && part.bytes().all(|digit| digit.is_ascii_hexdigit());
    text.split(':').all(is_byte)
}

impl Revoked {
    /// Returns whether the certificate with this holder and serial number is on the list.
    #[must_use]
    pub fn holds(&self, holder: Holder, serial: &str) -> bool {
        !self.0.is_empty() && self.0.contains(&(holder.to_string(), serial.to_owned()))
    }

    /// Returns the number of certificates on the list.
    #[must_use]
    pub fn len(&self) -> usize {
        self.0.len()
    }

    /// Returns whether the list is empty.
    #[must_use]
    pub fn is_empty(&self) -> bool {
        self.0.is_empty()
    }
}

/// The current revocation list, which all connections of a process share.
#[derive(Debug, Default)]
pub(super) struct Revocations {
    /// The version of the list, which increases with every change.
    round: AtomicU64,
    list: RwLock<Revoked>,
}

impl Revocations {
    pub(super) fn set(&self, new: Revoked) {
        let mut list = self.list.write().unwrap_or_else(PoisonError::into_inner);
        if *list != new {
            *list = new;
            self.round.fetch_add(1, Ordering::Release);
        }
    }

    /// Returns the number of revoked certificates.
    pub(super) fn len(&self) -> usize {
        let list = self.list.read().unwrap_or_else(PoisonError::into_inner);
        list.len()
    }

    /// Returns the holder if this certificate is not on the list.
    pub(super) fn check(&self, holder: Holder, serial: &str) -> Result<Holder, Fault> {
        let list = self.list.read().unwrap_or_else(PoisonError::into_inner);
        match list.holds(holder, serial) {
            true => Err(Fault::Revoked(holder)),
            false => Ok(holder),
        }
    }
}

/// The other side's certificate on an open connection, and the version of the revocation list
/// against which it was last checked.
#[derive(Debug)]
pub(super) struct Belief {
    pub(super) holder: Holder,
    serial: String,
    round: u64,
}

impl Belief {
    pub(super) fn new(certificate: Certificate) -> Belief {
        Belief {
            holder: certificate.name.holder,
            serial: certificate.serial,
            // Start at version 0 to force a check, because the list may have changed during the
            // handshake.
            round: 0,
        }
    }

    /// Fails if the certificate has been revoked since the last check.
    pub(super) fn check(&mut self, revocations: &Revocations) -> Result<(), Fault> {
        let round = revocations.round.load(Ordering::Acquire);
        if round != self.round {
            revocations.check(self.holder, &self.serial)?;
            self.round = round;
        }
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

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
        ] {
            assert_eq!(text.parse::<Revoked>(), Err(BadLine(line)), "{text}");
        }
    }
}
