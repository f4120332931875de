//! Reports certificates that expire soon: the certificate of the process, and those of its certificate authorities.
//!
//! "Soon" is a share of the certificate's lifetime, up to a fixed number of days. Automatic issuers renew at half or
//! two thirds of the lifetime, so a report comes only when a renewal is overdue.

use net::tls::certificate::{Link, Period};
use net::tls::fault::Date;
use shard::metrics::kinds;
use shard::metrics::trouble::Trouble;

use crate::network::tls::Tls;

const DAY: u64 = 86_400;

/// The urgency of a certificate's expiry.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Urgency {
    Warning,
    Failure,
}

fn urgency(since: u64, until: u64, now: u64) -> Option<Urgency> {
    let (lifetime, left) = (until.saturating_sub(since), until.saturating_sub(now));
    if left <= (lifetime / 10).min(7 * DAY) {
        return Some(Urgency::Failure);
    }
    (left <= (lifetime / 4).min(30 * DAY)).then_some(Urgency::Warning)
}

impl Tls {
    /// Returns a trouble (a problem for the status report) about the most urgent of the certificates
    /// that expire soon after `now`. `whose` names the process's own certificate.
    pub(crate) fn ending(&self, whose: &str, now: u64) -> Option<Trouble> {
        let periods = self.credentials().periods().into_iter();
        let near = periods.filter_map(|one| Some((urgency(one.since, one.until, now)?, one)));
        let (urgency, period) =
            near.max_by_key(|(urgency, one)| (*urgency, u64::MAX - one.until))?;
        let (Period { link, until, .. }, dir) = (period, self.dir().display());
        let subject = match link {
            Link::Leaf => whose.to_owned(),
            Link::Intermediate => format!("the intermediate authority of {whose}"),
            Link::Root => format!("the root authority of {whose}"),
            _ => "the authority of its clients' certificates".to_owned(),
        };
        let first_step = match link {
            Link::Leaf => "renew it (quorate cert renew), then copy it and its key",
            _ => {
                "renew or replace that authority (docs/reference/security.md, \"Replace an authority\"), then copy the new files"
            }
        };
        let ends = if now >= until { "ended" } else { "ends" };
        Some(Trouble {
            is_failure: urgency == Urgency::Failure,
            ..Trouble::warning(
                kinds::CERTIFICATE_ENDS,
                format!("{subject} {ends} on {}", Date(until)),
                &format!("{first_step} to {dir}: the node reads them while it runs"),
            )
        })
    }
}

#[test]
fn the_warning_and_the_failure_begin_later_for_a_short_lifetime() {
    const HOUR: u64 = 3_600;
    for (lifetime, warning, failure) in [
        (365 * DAY, 30 * DAY, 7 * DAY),
        (2 * DAY, 12 * HOUR, 17_280),
        (HOUR, 900, 360),
    ] {
        let with_left = |left: u64| urgency(0, lifetime, lifetime - left);
        assert_eq!(with_left(warning + 1), None);
        assert_eq!(with_left(warning), Some(Urgency::Warning));
        assert_eq!(with_left(failure + 1), Some(Urgency::Warning));
        assert_eq!(with_left(failure), Some(Urgency::Failure));
        assert_eq!(urgency(0, lifetime, lifetime + 1), Some(Urgency::Failure));
    }
}
