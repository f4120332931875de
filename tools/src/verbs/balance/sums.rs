//! Computes the totals of an account's debits and credits by period, for `quorate balance`.
//!
//! The nodes support only periods of a fixed length. Calendar weeks, months and years are therefore
//! added up here from daily totals.

use std::collections::BTreeMap;

use ledger::account::Account;
use ledger::period::{AccountSums, SumsFilter};
use serde::Serialize;

use super::{Arguments, table};
use crate::answer::{Answer, SCHEMA_VERSION, formatted};
use crate::choices::Output;
use crate::client::Ledger;
use crate::failure::Failure;
use crate::moment::{DAY, date_of, days, display_instant};
use crate::quantity::parse_positive_duration;

/// The maximum number of periods in one request.
const AT_ONCE: u32 = 8_000;
/// The first Monday after the Unix epoch, in days since 1970-01-01.
const MONDAY: u64 = 4;

/// The length of the periods by which totals are grouped.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Every {
    /// A fixed length in nanoseconds.
    Length(u64),
    /// A week from Monday to Sunday.
    Week,
    /// A calendar month.
    Month,
    /// A calendar year.
    Year,
}

impl Every {
    /// Returns the length of the periods to request from the nodes, in nanoseconds.
    const fn length(self) -> u64 {
        match self {
            Self::Length(nanos) => nanos,
            Self::Week | Self::Month | Self::Year => DAY,
        }
    }

    /// Returns the start of the period that contains `instant`.
    const fn begin(self, instant: u64) -> u64 {
        let day = instant / DAY;
        let (year, month, _) = date_of(day);
        match self {
            Self::Length(nanos) => instant - instant % nanos,
            // The first days of 1970 belong to a week that began before the epoch.
            Self::Week if day < MONDAY => 0,
            Self::Week => (day - (day - MONDAY) % 7) * DAY,
            Self::Month => days(year, month, 1) * DAY,
            Self::Year => days(year, 1, 1) * DAY,
        }
    }
}

/// Parses `hour`, `day`, `week`, `month`, `year`, or a duration.
pub(crate) fn parse_every(text: &str) -> Result<Every, String> {
    Ok(match text {
        "hour" => Every::Length(DAY / 24),
        "day" => Every::Length(DAY),
        "week" => Every::Week,
        "month" => Every::Month,
        "year" => Every::Year,
        text => {
            let length = parse_positive_duration(text).ok();
            let nanos = length.and_then(|length| u64::try_from(length.as_nanos()).ok());
            let expected = "expected hour, day, week, month, year, or a length as in 15m";
            Every::Length(nanos.ok_or(expected)?)
        }
    })
}

#[derive(Serialize)]
struct Report {
    schema_version: u32,
    /// The start of the requested range, or null if it has none.
    from: Option<String>,
    /// The end of the requested range, or null if it has none.
    to: Option<String>,
    accounts: Vec<Line>,
}

#[derive(Serialize)]
struct Line {
    id: u128,
    ledger: u32,
    /// The periods in which the account had transfers.
    periods: Vec<Period>,
}

/// The totals of one period. Voided and expired transfers are not subtracted from the reserved
/// amounts.
#[derive(Clone, Default, Serialize)]
struct Period {
    begin: String,
    begin_ns: u64,
    debits_count: u64,
    debits_posted: u128,
    credits_count: u64,
    credits_posted: u128,
    debits_reserved_count: u64,
    debits_reserved: u128,
    credits_reserved_count: u64,
    credits_reserved: u128,
}

impl Period {
    fn add(&mut self, sums: &AccountSums) {
        self.debits_count += sums.debits_count.get();
        self.credits_count += sums.credits_count.get();
        self.debits_reserved_count += sums.debits_reserved_count.get();
        self.credits_reserved_count += sums.credits_reserved_count.get();
        let more = [
            (&mut self.debits_posted, sums.debits_posted),
            (&mut self.credits_posted, sums.credits_posted),
            (&mut self.debits_reserved, sums.debits_reserved),
            (&mut self.credits_reserved, sums.credits_reserved),
        ];
        for (sum, amount) in more {
            *sum = sum.saturating_add(amount.get());
        }
    }
}

pub(super) fn run(
    arguments: &Arguments,
    ledger: &Ledger,
    accounts: &[Account],
    output: Output,
) -> Result<Answer, Failure> {
    let line = |account: &Account| {
        Ok(Line {
            id: account.id.get(),
            ledger: account.ledger.get(),
            periods: periods(arguments, ledger, account)?,
        })
    };
    let report = Report {
        schema_version: SCHEMA_VERSION,
        from: arguments.from.map(|from| display_instant(from.first)),
        to: arguments.to.map(|to| display_instant(to.last)),
        accounts: accounts.iter().map(line).collect::<Result<_, Failure>>()?,
    };
    Ok(Answer::done(formatted(output, &report, render)))
}

fn periods(
    arguments: &Arguments,
    ledger: &Ledger,
    account: &Account,
) -> Result<Vec<Period>, Failure> {
    let from = arguments.from.map_or(0, |from| from.first);
    let mut filter = SumsFilter {
        account_id: account.id,
        timestamp_min: from.into(),
        timestamp_max: arguments.to.map_or(0, |to| to.last).into(),
        interval: arguments.every.map_or(0, Every::length).into(),
        limit: AT_ONCE.into(),
        code: arguments.code.unwrap_or(0).into(),
        reserved: [0; 18],
    };
    let mut periods: BTreeMap<u64, Period> = BTreeMap::new();
    loop {
        let told = ledger.ask(|client| client.account_sums(&filter))?;
        for sums in &told {
            let first = sums.timestamp_first.get();
            // The node has found no transfer in the range that it has scanned so far.
            if first == 0 {
                continue;
            }
            // Without `--every` the single period starts at `--from`, or else at the first
            // transfer.
            let begin = match arguments.every {
                Some(every) => every.begin(first).max(from),
                None if from > 0 => from,
                None => periods.keys().next().copied().unwrap_or(first),
            };
            periods.entry(begin).or_default().add(sums);
        }
        match told.last().map_or(0, |last| last.next.get()) {
            0 => break,
            next => filter.timestamp_min = next.into(),
        }
    }
    let named = periods.into_iter().map(|(begin, sums)| Period {
        begin: display_instant(begin),
        begin_ns: begin,
        ..sums
    });
    Ok(named.collect())
}

fn render(report: &Report) -> String {
    let mut rows = vec![
        [
            "account",
            "debits",
            "posted",
            "credits",
            "posted",
            "debits reserved",
            "credits reserved",
            "from",
        ]
        .map(str::to_owned),
    ];
    for account in &report.accounts {
        if account.periods.is_empty() {
            let mut row = ["", "0", "0", "0", "0", "0", "0", "nothing happened"].map(str::to_owned);
            row[0] = account.id.to_string();
            rows.push(row);
        }
        rows.extend(account.periods.iter().map(|period| {
            [
                account.id.to_string(),
                period.debits_count.to_string(),
                period.debits_posted.to_string(),
                period.credits_count.to_string(),
                period.credits_posted.to_string(),
                period.debits_reserved.to_string(),
                period.credits_reserved.to_string(),
                period.begin.clone(),
            ]
        }));
    }
    table(&rows)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::moment::parse_moment;

    #[test]
    fn periods_of_the_calendar_begin_where_people_say() {
        let instant = |text: &str| parse_moment(text).expect("a date").first;
        let begin = |every: &str, text: &str| {
            let every = parse_every(every).expect("a period");
            display_instant(every.begin(instant(text)))
        };
        // This day is a Tuesday.
        let day = "2026-06-30T14:05:00";
        assert_eq!(begin("week", day), "2026-06-29T00:00:00Z");
        assert_eq!(begin("week", "2026-06-29"), "2026-06-29T00:00:00Z");
        assert_eq!(begin("week", "2026-06-28"), "2026-06-22T00:00:00Z");
        assert_eq!(begin("month", day), "2026-06-01T00:00:00Z");
        assert_eq!(begin("year", day), "2026-01-01T00:00:00Z");
        assert_eq!(begin("hour", day), "2026-06-30T14:00:00Z");
        assert_eq!(begin("10m", day), "2026-06-30T14:00:00Z");
        for wrong in ["", "0", "fortnight", "-1h"] {
            assert!(parse_every(wrong).is_err(), "{wrong}");
        }
    }
}
