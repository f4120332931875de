//! Decides how long a node waits between two fetches of the identity provider's keys.

use std::time::Duration;

use jiff::fmt::rfc2822::DateTimeParser;

const SHORTEST: Duration = Duration::from_secs(2);
/// The pause after a successful fetch. It also caps a provider's `Retry-After`, because the node fetches at this
/// rate anyway.
const LONGEST: Duration = Duration::from_secs(300);
/// The longest pause after failures. It also applies if a provider throttles the node without a `Retry-After`.
const BACKOFF_MAX: Duration = Duration::from_secs(60);

/// The pauses that follow a fetch.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Pauses {
    /// The shortest pause, which applies once a token with an unknown key has arrived.
    pub(super) least: Duration,
    pub(super) usual: Duration,
}

impl Pauses {
    pub(super) const AFTER_SUCCESS: Self = Self {
        least: SHORTEST,
        usual: LONGEST,
    };

    /// Returns the pauses after `count` failures in a row.
    ///
    /// `asked` is the pause that the provider has asked for. A node without keys does not back off, because it cannot
    /// accept any of the provider's tokens until a fetch succeeds.
    pub(super) fn after_failures(count: u32, has_keys: bool, asked: Option<Duration>) -> Self {
        let least = asked.unwrap_or_default().clamp(SHORTEST, LONGEST);
        let backoff = Duration::from_secs(2_u64.saturating_pow(count)).min(BACKOFF_MAX);
        let usual = if has_keys { backoff.max(least) } else { least };
        Self { least, usual }
    }
}

/// Returns the pause that a response asks for. `Retry-After` is a number of seconds or a date (RFC 9110, 10.2.3), and
/// `now` counts seconds since the Unix epoch.
pub(super) fn asked(status: u16, retry_after: Option<&str>, now: u64) -> Option<Duration> {
    let seconds = |text: &str| {
        text.parse::<u64>().ok().or_else(|| {
            let date = DateTimeParser::new().parse_timestamp(text).ok()?;
            Some(u64::try_from(date.as_second()).ok()?.saturating_sub(now))
        })
    };
    let named = retry_after.map(str::trim).and_then(seconds);
    (named.map(Duration::from_secs)).or((status == 429).then_some(BACKOFF_MAX))
}

#[test]
fn a_node_pauses_as_the_provider_asks_and_backs_off_while_it_has_keys() {
    const NOW: u64 = 1_445_412_400;
    for (status, retry_after, count, has_keys, expected) in [
        (429, Some("120"), 1, true, [120, 120]),
        (503, Some(" 30"), 1, false, [30, 30]),
        (
            429,
            Some("Wed, 21 Oct 2015 07:28:00 GMT"),
            1,
            true,
            [80, 80],
        ),
        (429, Some("Tue, 20 Oct 2015 07:28:00 GMT"), 1, true, [2, 2]),
        (429, Some("18446744073709551615"), 1, true, [300, 300]),
        (429, Some("soon"), 1, true, [60, 60]),
        (500, None, 3, true, [2, 8]),
        (500, None, u32::MAX, true, [2, 60]),
        (500, None, 9, false, [2, 2]),
    ] {
        let pauses = Pauses::after_failures(count, has_keys, asked(status, retry_after, NOW));
        let seconds = [pauses.least, pauses.usual].map(|pause| pause.as_secs());
        assert_eq!(seconds, expected, "{status} {retry_after:?} {count}");
    }
}
