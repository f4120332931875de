//! A time zone in the form in which a policy (a compiled file of rules) stores it.
//!
//! The zone is looked up when the file of rules is compiled, and the approvers sign its daylight saving
//! rule as part of the policy. Replicas compute with that rule alone, so differences between their own
//! zone files cannot make them diverge.

use jiff::tz::TimeZone;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::flaws::is_name;

/// The name of a time zone and its daylight saving rule. Both are text, padded with zeros.
#[derive(
    Clone, Copy, Debug, PartialEq, Eq, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned,
)]
#[repr(C)]
pub struct Zone {
    name: [u8; 40],
    rule: [u8; 56],
}

fn padded<const N: usize>(text: &str) -> Option<[u8; N]> {
    let mut bytes = [0; N];
    (bytes.get_mut(..text.len())?).copy_from_slice(text.as_bytes());
    Some(bytes)
}

fn unpadded(bytes: &[u8]) -> &str {
    let text = str::from_utf8(bytes).unwrap_or_default();
    text.trim_end_matches('\0')
}

impl Zone {
    /// Creates a zone. The rule has the syntax of the POSIX variable `TZ`, such as `CET-1CEST,M3.5.0,M10.5.0/3`.
    /// Returns `None` if the name or the rule is invalid.
    #[must_use]
    pub fn new(name: &str, rule: &str) -> Option<Self> {
        let (name, rule) = (padded(name)?, padded(rule)?);
        let zone = Self { name, rule };
        zone.time_zone().map(|_| zone)
    }

    /// Returns the zone's name, such as `Europe/Berlin`.
    #[must_use]
    pub fn name(&self) -> &str {
        unpadded(&self.name)
    }

    /// Returns the zone's rule.
    #[must_use]
    pub fn rule(&self) -> &str {
        unpadded(&self.rule)
    }

    /// Returns the zone for computing with it, or `None` if it is invalid.
    pub(crate) fn time_zone(&self) -> Option<TimeZone> {
        (TimeZone::posix(self.rule()).ok()).filter(|_| is_name(self.name()))
    }
}
