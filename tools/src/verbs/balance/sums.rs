//! Computes the totals of an account's debits and credits by period, for `quorate account balance`.
//!
//! The nodes support only periods of a fixed length. The periods of a calendar are therefore added
//! up here from shorter ones.

use std::collections::BTreeMap;

use ledger::account::Account;
use ledger::period::{AccountSums, SumsFilter};
use serde::Serialize;

use super::times::Times;
use super::{Arguments, table};
use crate::answer::{Answer, SCHEMA_VERSION, formatted};
use crate::choices::Output;
use crate::client::Ledger;
use crate::failure::Failure;
use crate::instants::{SECOND, display_instant, display_local, display_zone};
use crate::names::display_id;

/// The maximum number of periods in one request.
const AT_ONCE: u32 = 8_000;

#[derive(Serialize)]
struct SumsReport {
    schema_version: u32,
    /// The start of the requested range, or null if it has none.
    from: Option<String>,
    /// The end of the requested range, or null if it has none.
    to: Option<String>,
    /// The zone of the periods, and of `begin_local`. The other times are in UTC.
    time_zone: String,
    accounts: Vec<SumsLine>,
}

#[derive(Serialize)]
struct SumsLine {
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
    begin_local: String,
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
    times: &Times,
    ledger: &Ledger,
    accounts: &[Account],
    output: Output,
) -> Result<Answer, Failure> {
    let line = |account: &Account| {
        Ok(SumsLine {
            id: account.id.get(),
            ledger: account.ledger.get(),
            periods: periods(arguments, times, ledger, account)?,
        })
    };
    let report = SumsReport {
        schema_version: SCHEMA_VERSION,
        from: times.first.map(display_instant),
        to: times.last.map(display_instant),
        time_zone: display_zone(&times.zone),
        accounts: accounts.iter().map(line).collect::<Result<_, Failure>>()?,
    };
    Ok(Answer::done(formatted(output, &report, render)))
}

fn periods(
    arguments: &Arguments,
    times: &Times,
    ledger: &Ledger,
    account: &Account,
) -> Result<Vec<Period>, Failure> {
    // Nothing happened up to time 0, and the nodes would read 0 as "no upper bound".
    if times.last == Some(0) {
        return Ok(Vec::new());
    }
    let (from, zone) = (times.first.unwrap_or(0), &times.zone);
    let (earliest, latest) = (
        from.max(account.timestamp.get()),
        times.last.unwrap_or(u64::MAX),
    );
    let interval = arguments
        .every
        .map(|every| every.interval(zone, earliest, latest));
    let mut filter = SumsFilter {
        account_id: account.id,
        timestamp_min: from.into(),
        timestamp_max: times.last.unwrap_or(0).into(),
        interval: interval.unwrap_or(0).into(),
        limit: AT_ONCE.into(),
        code: arguments.code.unwrap_or(0).into(),
        reserved: [0; 18],
    };
    let mut periods: BTreeMap<u64, Period> = BTreeMap::new();
    loop {
        let reply = ledger.request(|client| client.account_sums(&filter))?;
        for sums in &reply {
            let first = sums.timestamp_first.get();
            // The node has found no transfer in the range that it has scanned so far.
            if first == 0 {
                continue;
            }
            // Without `--every` the single period starts at `--since`, or else at the first
            // transfer.
            let begin = match arguments.every {
                Some(every) => every.begin(first, zone).max(from),
                None if from > 0 => from,
                None => periods.keys().next().copied().unwrap_or(first),
            };
            periods.entry(begin).or_default().add(sums);
            if sums.timestamp_last.get() == latest && latest.is_multiple_of(SECOND) {
                log::warn!(
                    "account {} has a transfer at exactly {}, which --to includes; if the next range \
                     begins then, end this one with --before",
                    display_id(account.id.get()),
                    display_local(latest, zone)
                );
            }
        }
        match reply.last().map_or(0, |last| last.next.get()) {
            0 => break,
            next => filter.timestamp_min = next.into(),
        }
    }
    let named = periods.into_iter().map(|(begin, sums)| Period {
        begin: display_instant(begin),
        begin_local: display_local(begin, zone),
        begin_ns: begin,
        ..sums
    });
    Ok(named.collect())
}

fn render(report: &SumsReport) -> String {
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
            row[0] = display_id(account.id);
            rows.push(row);
        }
        rows.extend(account.periods.iter().map(|period| {
            [
                display_id(account.id),
                period.debits_count.to_string(),
                period.debits_posted.to_string(),
                period.credits_count.to_string(),
                period.credits_posted.to_string(),
                period.debits_reserved.to_string(),
                period.credits_reserved.to_string(),
                period.begin_local.clone(),
            ]
        }));
    }
    table(&rows)
}
