//! Reads the trial balance of one group in pages, by the time of booking or by value date. The command-line tool uses
//! this module too.
//!
//! The ledger computes the trial balance by booking time. To get the trial balance by value date, this module corrects
//! each balance as a statement does. The corrections come from the transfers that were booked on one side of the
//! requested date and have their value date on the other. The accounts' [`ValueDates`] say which periods can contain
//! such transfers, and each of those periods is read once for all accounts.

use std::collections::BTreeMap;
use std::ops::RangeInclusive;

use engine::changes::Source;
use engine::{Account, ClientError, GroupId, Transfer};
use ledger::detail_lookup::DetailKey;
use ledger::filter::QueryFilter;
use ledger::instruction::operation::{
    GET_BALANCES_AT, GET_TRIAL_BALANCE, QUERY_ACCOUNTS, QUERY_TRANSFERS,
};
use ledger::limits::{MOMENTS_MAX, TIMESTAMP_MAX};
use ledger::period::{BalanceAt, Moment};
use ledger::pieces::Subject;
use ledger::trial::TrialBalance;
use ledger::value_dates::ValueDates;
use net::request::Status;
use zerocopy::{FromZeros, IntoBytes};

use crate::books::{Posted, kind_of};

/// The most accounts or transfers that a trial balance by value date reads at once. Each comes with its details.
const PAGE: u32 = 1_000;
const MALFORMED: ClientError = ClientError::Refused(Status::Malformed);

/// The error text for a group whose leader runs a version that is too old to compute a trial balance.
pub const OLD_LEADER: &str =
    "the group's leader runs an earlier version, which cannot compute this trial balance";

/// The sums of the debit balances and of the credit balances, by ledger, code and account. The account is 0 in the sums
/// of a code.
pub type Lines = BTreeMap<(u32, u16, u128), Posted>;

/// A trial balance that is being read.
#[derive(Debug)]
pub struct Trial {
    /// The request, with the position of the next page. In a trial balance by value date, that position is the
    /// timestamp of an account.
    pub read: TrialBalance,
    /// The last value date to include, or `None` for a trial balance by booking time.
    value_date: Option<u64>,
    /// The periods of booking time whose transfers are already counted in `corrections`, as a map from start to end.
    scanned: BTreeMap<u64, u64>,
    /// The amounts to add to each account's booked sums, modulo 2^128.
    corrections: BTreeMap<(u32, u128), Posted>,
    has_begun: bool,
}

impl Trial {
    /// Begins a trial balance. Even a trial balance by value date ignores the transfers that were booked after the time
    /// in `read`.
    #[must_use]
    pub const fn new(read: TrialBalance, value_date: Option<u64>) -> Self {
        Self {
            read,
            value_date,
            scanned: BTreeMap::new(),
            corrections: BTreeMap::new(),
            has_begun: false,
        }
    }

    /// Returns the number of entries that are kept between pages.
    pub(crate) fn entries(&self) -> usize {
        self.scanned.len() + self.corrections.len()
    }

    /// Adds the next page to the lines. No page is left if `read.from` is `None`.
    ///
    /// # Errors
    /// Fails if the group cannot be read.
    pub fn next_page(
        &mut self,
        source: &mut impl Source,
        group: GroupId,
        lines: &mut Lines,
    ) -> Result<(), ClientError> {
        let Some(date) = self.value_date else {
            return booked_page(&mut self.read, source, group, lines);
        };
        if !std::mem::replace(&mut self.has_begun, true) {
            // Reading one line first fixes the instant at which all balances are taken.
            let mut first = TrialBalance::new(self.read.cut.clone(), self.read.ledger, true);
            first.limit = 1;
            booked_page(&mut first, source, group, &mut Lines::new())?;
            self.read.cut = first.cut;
        }
        let (limit, end) = (
            self.read.limit.min(PAGE),
            self.read.cut.end().min(TIMESTAMP_MAX),
        );
        let Some(from) = self.read.from.take().filter(|from| (*from).max(1) <= end) else {
            return Ok(());
        };
        let filter = self.filter(&(from..=end), limit);
        let mut accounts: Vec<Account> =
            source.records(group, QUERY_ACCOUNTS, filter.as_bytes())?;
        self.read.from = accounts
            .get(limit as usize - 1)
            .map(|last| last.timestamp.get() + 1);
        accounts.retain(|one| one.debits_posted != 0 || one.credits_posted != 0);
        for period in self.periods_of(source, group, &accounts, date)? {
            self.scan(source, group, period, date)?;
        }
        let booked = balances_at(source, group, &accounts, date.min(self.read.cut.time))?;
        for account in &accounts {
            let (id, ledger) = (account.id.get(), account.ledger.get());
            let [booked, correction] = [booked.get(&id), self.corrections.get(&(ledger, id))]
                .map(|sums| sums.copied().unwrap_or_default());
            let debits = booked.debits.wrapping_add(correction.debits);
            let credits = booked.credits.wrapping_add(correction.credits);
            let balance = Posted {
                debits: debits.saturating_sub(credits),
                credits: credits.saturating_sub(debits),
            };
            if debits != credits {
                let key = (
                    ledger,
                    account.code.get(),
                    if self.read.by_account { id } else { 0 },
                );
                lines.entry(key).or_default().add(balance);
            }
        }
        Ok(())
    }

    fn filter(&self, period: &RangeInclusive<u64>, limit: u32) -> QueryFilter {
        QueryFilter {
            ledger: self.read.ledger.into(),
            timestamp_min: (*period.start()).into(),
            timestamp_max: (*period.end()).into(),
            limit: limit.into(),
            ..QueryFilter::new_zeroed()
        }
    }

    /// Returns the periods that may hold transfers of these accounts whose booking time and value date lie on
    /// different sides of the date.
    fn periods_of(
        &self,
        source: &mut impl Source,
        group: GroupId,
        accounts: &[Account],
        date: u64,
    ) -> Result<Vec<RangeInclusive<u64>>, ClientError> {
        let keys = accounts.iter().flat_map(|one| {
            [Subject::Account, Subject::DistantDates].map(|subject| {
                DetailKey::new(subject, one.id.get(), one.ledger.get()).without_attachment()
            })
        });
        let (found, cut) = (source.details(group, keys.collect())?, &self.read.cut);
        // The booked balances lack the legs of chains that had committed by this instant but were posted after it.
        let mut periods = Vec::from_iter(
            cut.late
                .iter()
                .map(|span| span.first.get()..=span.last.get()),
        );
        for [near, distant] in found.as_chunks().0 {
            let near = near.as_ref().map_or([0; 2], |one| one.value_date_spread);
            let dates = ValueDates::new(
                near,
                distant.as_ref().map_or(&[][..], |one| &one.attachment[..]),
            );
            let from = |start| dates.next_crossing(date, start..=cut.time);
            periods.extend(std::iter::successors(from(1), |one| from(one.end() + 1)));
        }
        // After sorting, a period that lies within an earlier period needs no request.
        periods.sort_unstable_by_key(|period| (*period.start(), std::cmp::Reverse(*period.end())));
        Ok(periods)
    }

    /// Adds the transfers of a period to the corrections, except for the parts of the period that were scanned
    /// already.
    fn scan(
        &mut self,
        source: &mut impl Source,
        group: GroupId,
        period: RangeInclusive<u64>,
        date: u64,
    ) -> Result<(), ClientError> {
        let (mut start, end) = period.into_inner();
        while start <= end {
            let before = self
                .scanned
                .range(..=start)
                .next_back()
                .map(|(first, last)| (*first, *last));
            if let Some((_, last)) = before.filter(|(_, last)| *last >= start) {
                start = last + 1;
                continue;
            }
            let next = self.scanned.range(start..).next();
            let last = next.map_or(end, |(first, _)| end.min(first - 1));
            let filter = self.filter(&(start..=last), PAGE);
            let page: Vec<Transfer> = source.records(group, QUERY_TRANSFERS, filter.as_bytes())?;
            let last = page
                .get(PAGE as usize - 1)
                .map_or(last, |one| one.timestamp.get());
            self.correct(source, group, page, date)?;
            let adjoining = before.filter(|(_, earlier)| earlier + 1 == start);
            self.scanned
                .insert(adjoining.map_or(start, |(first, _)| first), last);
            start = last + 1;
        }
        Ok(())
    }

    fn correct(
        &mut self,
        source: &mut impl Source,
        group: GroupId,
        mut page: Vec<Transfer>,
        date: u64,
    ) -> Result<(), ClientError> {
        page.retain(|one| kind_of(one).1);
        let key =
            |one: &Transfer| DetailKey::new(Subject::Transfer, one.id.get(), one.ledger.get());
        let found = source.details(group, page.iter().map(key).collect())?;
        for (transfer, stored) in page.iter().zip(found) {
            let (booked, amount) = (transfer.timestamp.get(), transfer.amount.get());
            let own_date = stored.map(|one| one.value_date).filter(|date| *date != 0);
            let change = match (
                booked <= date.min(self.read.cut.time),
                own_date.unwrap_or(booked) <= date,
            ) {
                (true, false) => amount.wrapping_neg(),
                (false, true) => amount,
                _ => continue,
            };
            let [debit, credit] = [transfer.debit_account_id, transfer.credit_account_id]
                .map(|id| (transfer.ledger.get(), id.get()));
            let sums = self.corrections.entry(debit).or_default();
            sums.debits = sums.debits.wrapping_add(change);
            let sums = self.corrections.entry(credit).or_default();
            sums.credits = sums.credits.wrapping_add(change);
        }
        Ok(())
    }
}

fn booked_page(
    read: &mut TrialBalance,
    source: &mut impl Source,
    group: GroupId,
    lines: &mut Lines,
) -> Result<(), ClientError> {
    let Some(body) = read.request() else {
        return Ok(());
    };
    let reply = source.query(group, GET_TRIAL_BALANCE, &body)?;
    for line in read.answered(&reply).ok_or(MALFORMED)? {
        let key = (line.ledger.get(), line.code.get(), line.account_id.get());
        lines.entry(key).or_default().add(Posted {
            debits: line.debits.get(),
            credits: line.credits.get(),
        });
    }
    Ok(())
}

/// Returns the posted sums that accounts had at a time. Accounts that did not exist yet are left out.
fn balances_at(
    source: &mut impl Source,
    group: GroupId,
    accounts: &[Account],
    time: u64,
) -> Result<BTreeMap<u128, Posted>, ClientError> {
    let moment = |account: &Account| Moment {
        account_id: account.id,
        timestamp: time.into(),
        reserved: Moment::WITHOUT_CHANGED.into(),
    };
    let moments = Vec::from_iter(
        accounts
            .iter()
            .filter(|one| one.timestamp <= time)
            .map(moment),
    );
    let mut all = BTreeMap::new();
    for part in moments.chunks(MOMENTS_MAX) {
        let found: Vec<BalanceAt> = source.records(group, GET_BALANCES_AT, part.as_bytes())?;
        if found.len() != part.len() {
            return Err(ClientError::Unavailable(Status::Unavailable));
        }
        for one in found {
            let (debits, credits) = (one.debits_posted.get(), one.credits_posted.get());
            all.insert(one.account_id.get(), Posted { debits, credits });
        }
    }
    Ok(all)
}
