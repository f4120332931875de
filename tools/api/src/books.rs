//! Computes statements and past balances, by the time of booking or by value date. The command-line tool uses this
//! module too.
//!
//! The history is stored in the order of booking. For a result by value date, the account's [`ValueDates`] bound
//! the booking times of the relevant transfers, and only those periods are read.

pub(crate) mod date_index;

use std::cmp::Ordering;
use std::collections::BTreeMap;
use std::fmt;
use std::future::poll_fn;
use std::ops::RangeInclusive;
use std::pin::pin;
use std::str::FromStr;
use std::sync::Arc;
use std::task::Poll;
use std::time::Duration;

use engine::{
    Account, Caller, LedgerClient, LedgerClientError, LedgerDefinition, StoredDetails, Transfer,
    TransferFlags,
};
use ledger::credit_limit::CreditLimitFilter;
use ledger::detail_lookup::DetailKey;
use ledger::filter::AccountFilter;
use ledger::ledger_state::LedgerState;
use ledger::limits::TIMESTAMP_MAX;
use ledger::period::{BalanceAt, Moment};
use ledger::pieces::Subject;
use ledger::value_dates::ValueDates;
use tables::attachment::Attachment;
use zerocopy::FromZeros;

use self::date_index::{DateIndex, Key, Owner};
use crate::limits::ROW_BYTES;

type Result<T> = std::result::Result<T, LedgerClientError>;

/// The number of transfers that are read at once.
const PAGE: usize = 2_000;
/// The number of value dates that are read at once. Each comes with its transfer's attachment.
const DATES_PAGE: usize = 500;

/// Runs one of this module's functions on the calling thread. It fails if `time` passes without any answer from the
/// ledger, so the whole work may take longer than `time`.
pub fn wait_for<T>(time: Duration, work: impl Future<Output = Result<T>>) -> Result<T> {
    let runtime = tokio::runtime::Builder::new_current_thread()
        .enable_time()
        .build();
    let timed = async {
        let (mut work, mut silence) = (pin!(work), pin!(tokio::time::sleep(time)));
        poll_fn(|context| {
            if silence.is_elapsed() {
                return Poll::Ready(Err(LedgerClientError::TimedOut));
            }
            let progress = work.as_mut().poll(context);
            silence.set(tokio::time::sleep(time));
            if silence.as_mut().poll(context).is_ready() {
                context.waker().wake_by_ref();
            }
            progress
        })
        .await
    };
    runtime.map_err(LedgerClientError::Thread)?.block_on(timed)
}

/// Returns an account's attachment if `is_needed`, and the time of the attachment's last change, or 1 if the account
/// never had one. Pass that time with a replacement to make it a compare-and-swap.
pub async fn attachment_of(
    client: &LedgerClient,
    account: &Account,
    is_needed: bool,
) -> Result<(Attachment, u64)> {
    let key = DetailKey::new(Subject::Account, account.id.get(), account.ledger.get());
    let key = if is_needed {
        key
    } else {
        key.without_attachment()
    };
    let found = client
        .details([key], Some)
        .await?
        .remove(0)
        .unwrap_or_default();
    Ok((
        Attachment::decode(&found.attachment),
        attachment_version(&found),
    ))
}

/// Returns the time at which an account's attachment last changed, or 1 if it never has. A replacement can be made
/// conditional on this value.
pub(crate) fn attachment_version(stored: &StoredDetails) -> u64 {
    stored.timestamp.max(1)
}

/// Returns the time of the last history row that this ledger's group has lost, if an operator has accepted the loss.
pub(crate) async fn last_loss(client: &LedgerClient, ledger: u32) -> Result<Option<u64>> {
    let key = DetailKey::new(Subject::LastLoss, 0, ledger);
    let found = client.details([key], |found| Some(found.timestamp));
    Ok(found.await?.remove(0))
}

/// Returns the amount by which an account may be overdrawn.
pub async fn credit_limit(client: &LedgerClient, account: &Account) -> Result<u128> {
    let client = client.clone().reading_group_of(account.ledger.get());
    let filter = CreditLimitFilter {
        account_id: account.id,
        timestamp_max: 0.into(),
        limit: 1.into(),
        reserved: CreditLimitFilter::ONLY_AMOUNT.into(),
    };
    let in_force = client.credit_limits(&filter)?.await?;
    Ok(in_force.first().map_or(0, |limit| limit.amount.get()))
}

/// Returns whether the client has the right to read this ledger.
pub(crate) async fn may_read(client: &LedgerClient, ledger: u32) -> Result<bool> {
    let key = DetailKey::new(Subject::Readable, 0, ledger);
    Ok(client.details([key], |_| Some(())).await?[0].is_some())
}

/// Returns all definitions of ledgers that the client may see, in the order of their numbers.
pub async fn definitions(client: &LedgerClient) -> Result<Vec<LedgerDefinition>> {
    definitions_within(client, |_| Ok(())).await
}

/// Acts as [`definitions`], but calls `reserve` before each read with the memory that the read will need.
pub(crate) async fn definitions_within<E: From<LedgerClientError>>(
    client: &LedgerClient,
    reserve: impl Fn(usize) -> std::result::Result<(), E>,
) -> std::result::Result<Vec<LedgerDefinition>, E> {
    let (mut all, mut positions, mut bytes) = (Vec::new(), 0..64, 0);
    loop {
        reserve(bytes + positions.len() * ROW_BYTES)?;
        let keys = (positions.clone()).map(|at| DetailKey::new(Subject::NthLedger, at as u128, 0));
        let read = client.details(keys, |found| {
            Some(LedgerDefinition::take(&mut &found.attachment[..]))
        });
        let page = read.await?;
        let is_last = page.contains(&None);
        let page = Vec::from_iter(page.into_iter().flatten().flatten());
        let keys = Vec::from_iter(
            (page.iter()).map(|one| DetailKey::new(Subject::LedgerState, one.ledger.into(), 0)),
        );
        let states = client.details(keys, |found| LedgerState::decode(&found.attachment));
        let states = states.await?;
        all.reserve_exact(page.len());
        for (mut one, state) in page.into_iter().zip(states) {
            state.iter().for_each(|state| state.correct(&mut one));
            bytes += size_of_val(&one) + one.name.len() + one.currency.len();
            all.push(one);
        }
        if is_last {
            all.sort_unstable_by_key(|one| one.ledger);
            return Ok(all);
        }
        positions = positions.end..positions.end + positions.end.min(PAGE);
    }
}

/// Returns the label that a statement shows for this kind of transfer, and whether the transfer changes posted
/// balances.
#[must_use]
pub fn kind_of(transfer: &Transfer) -> (&'static str, bool) {
    match transfer.flags() {
        flags if flags.has(TransferFlags::PENDING) => ("pending", false),
        flags if flags.has(TransferFlags::VOID_PENDING_TRANSFER) => ("void", false),
        flags if flags.has(TransferFlags::POST_PENDING_TRANSFER) => ("post", true),
        _ => ("transfer", true),
    }
}

/// Returns the details and the attachments of a statement's transfers. A post or a void without a description gets the
/// description of its hold.
pub async fn describe(
    client: &LedgerClient,
    transfers: &[Transfer],
) -> Result<Vec<(StoredDetails, Attachment)>> {
    let found = client
        .transfer_details(transfers)
        .await?
        .into_iter()
        .map(Option::unwrap_or_default);
    let mut all =
        Vec::from_iter(found.map(|one| (one.clone(), Attachment::decode(&one.attachment))));
    let lacking = Vec::from_iter(
        (0..all.len())
            .filter(|at| transfers[*at].pending_id != 0 && all[*at].1.description.is_none()),
    );
    let hold = |at: &usize| {
        DetailKey::new(
            Subject::Transfer,
            transfers[*at].pending_id.get(),
            transfers[*at].ledger.get(),
        )
    };
    let read = client.details(lacking.iter().map(hold), |found| {
        Attachment::decode(&found.attachment).description
    });
    read.await?
        .into_iter()
        .zip(lacking)
        .for_each(|(description, at)| all[at].1.description = description);
    Ok(all)
}

/// The posted sums of an account. They are displayed as its balance, which is the credits minus the debits.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Posted {
    /// The posted debits.
    pub debits: u128,
    /// The posted credits.
    pub credits: u128,
}

impl Posted {
    pub(crate) const fn of(account: &Account) -> Self {
        Self {
            debits: account.debits_posted.get(),
            credits: account.credits_posted.get(),
        }
    }

    /// Adds other sums to these, with saturating arithmetic.
    pub const fn add(&mut self, other: Self) {
        self.debits = self.debits.saturating_add(other.debits);
        self.credits = self.credits.saturating_add(other.credits);
    }

    /// Compares the balances, which may need 129 bits.
    pub(crate) fn cmp_balance(&self, other: &Self) -> Ordering {
        let sum = |one: u128, other: u128| {
            let (low, carry) = one.overflowing_add(other);
            (carry, low)
        };
        sum(self.credits, other.debits).cmp(&sum(other.credits, self.debits))
    }

    /// Applies `change` to the account's debits or credits, whichever this transfer affects, if any.
    pub(crate) fn count(
        &mut self,
        account: &Account,
        transfer: &Transfer,
        change: fn(u128, u128) -> u128,
    ) {
        let sum = if transfer.debit_account_id == account.id {
            &mut self.debits
        } else {
            &mut self.credits
        };
        if kind_of(transfer).1 {
            *sum = change(*sum, transfer.amount.get());
        }
    }
}

impl fmt::Display for Posted {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(
            f,
            "{}{}",
            if self.debits > self.credits { "-" } else { "" },
            self.credits.abs_diff(self.debits)
        )
    }
}

/// The times that a statement covers, and its direction.
#[derive(Clone, Copy, Debug)]
pub struct Selection {
    /// The earliest effective time to include.
    pub first: u64,
    /// The latest effective time to include.
    pub last: u64,
    /// True if the newest line comes first.
    pub is_reversed: bool,
}

/// A line of a statement.
#[derive(Clone, Copy, Debug)]
pub struct Line {
    /// The effective time, which is the value date or the time of booking.
    pub time: u64,
    /// The transfer.
    pub transfer: Transfer,
    /// The account's sums after the transfer.
    pub posted: Posted,
}

/// The position between two lines at which a statement continues.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct StatementCursor {
    /// The timestamp of the account's latest change at the time when the statement's first page was read. Later
    /// transfers are left out, so that the pages add up.
    pub(crate) until: u64,
    /// The highest sort key of the lines before this point. A key is a line's effective time, followed by its
    /// transfer's timestamp.
    pub(crate) after: (u64, u64),
    /// The sums after all lines before this point.
    pub posted: Posted,
}

impl fmt::Display for StatementCursor {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let Self {
            until,
            after: (time, booked),
            posted: Posted { debits, credits },
        } = self;
        write!(f, "{until:x}-{time:x}-{booked:x}-{debits:x}-{credits:x}")
    }
}

impl FromStr for StatementCursor {
    type Err = ();

    fn from_str(text: &str) -> std::result::Result<Self, ()> {
        let numbers = text
            .splitn(5, '-')
            .map_while(|digits| u128::from_str_radix(digits, 16).ok());
        let [until, time, booked, debits, credits] =
            Vec::from_iter(numbers).try_into().map_err(drop)?;
        let [until, time, booked] =
            [until, time, booked].map(|one: u128| u64::try_from(one).map_err(drop));
        Ok(Self {
            until: until?,
            after: (time?, booked?),
            posted: Posted { debits, credits },
        })
    }
}

/// The transfers of an account, in the order of their value dates or of their booking.
#[derive(Debug)]
pub struct History {
    client: LedgerClient,
    account: Account,
    until: u64,
    /// The bounds on the account's value dates. They are empty if the history is read in the order of booking.
    value_dates: ValueDates,
    /// The time of the last row that the account's group has lost.
    last_loss: Option<u64>,
    /// The shared index of value dates, and the key of this account and reader in it.
    index: Option<(Arc<DateIndex>, Owner)>,
}

/// Collects the lines that are nearest to a cursor, out of all lines seen so far.
struct Nearest {
    after: Key,
    count: usize,
    /// The range of times in which a line can still be among the nearest. It narrows once enough lines are found.
    selection: Selection,
    /// The id of each line's transfer, and the transfer itself if it has been read. A line from the index has only
    /// the id.
    found: BTreeMap<Key, (u128, Option<Transfer>)>,
}

impl Nearest {
    fn offer(&mut self, key: Key, id: u128, transfer: Option<Transfer>) {
        let Selection {
            first,
            last,
            is_reversed,
        } = &mut self.selection;
        if !(*first..=*last).contains(&key.0) || (key <= self.after) != *is_reversed {
            return;
        }
        self.found.insert(key, (id, transfer));
        if self.found.len() > self.count {
            match is_reversed {
                true => self.found.pop_first(),
                false => self.found.pop_last(),
            };
        }
        let (bound, farthest) = match is_reversed {
            true => (first, self.found.first_key_value()),
            false => (last, self.found.last_key_value()),
        };
        if let Some(((time, _), _)) = farthest.filter(|_| self.found.len() == self.count) {
            *bound = *time;
        }
    }

    /// Considers the lines of an indexed period that are nearest to the cursor. Lines booked after `until` are ignored.
    fn offer_run(&mut self, run: &date_index::Run, until: u64) {
        let ([before, after], count) = (run.around(self.after), self.count);
        let is_booked = |(key, _): &&(Key, u128)| key.1 <= until;
        let is_reversed = self.selection.is_reversed;
        let offer = |(key, id): &(Key, u128)| self.offer(*key, *id, None);
        match is_reversed {
            true => before
                .iter()
                .rev()
                .filter(is_booked)
                .take(count)
                .for_each(offer),
            false => after.iter().filter(is_booked).take(count).for_each(offer),
        }
    }
}

impl History {
    /// Opens an account's history as it is now. Transfers that are booked later are left out.
    pub async fn open(
        client: &LedgerClient,
        account: &Account,
        by_value_date: bool,
    ) -> Result<Self> {
        let client = client.clone().reading_group_of(account.ledger.get());
        let mut history = Self {
            last_loss: last_loss(&client, account.ledger.get()).await?,
            client,
            account: *account,
            until: 0,
            value_dates: ValueDates::default(),
            index: None,
        };
        history.until = history.booked_at(0).await?.1;
        // The value dates are read after `until` is set, so that they cover every transfer booked up to that time.
        if by_value_date {
            let keys =
                [Subject::Account, Subject::DistantDates, Subject::DateZones].map(|subject| {
                    DetailKey::new(subject, account.id.get(), account.ledger.get())
                        .without_attachment()
                });
            let mut found = history.client.details(keys, Some).await?;
            // The finer bounds on value dates (the zones) also cover rows that are lost, so they are not used after
            // a loss.
            found[2].take_if(|_| history.last_loss.is_some());
            let [near, distant, zones] = [0, 1, 2].map(|at| found[at].take().unwrap_or_default());
            history.value_dates = ValueDates::new(near.value_date_spread, &distant.attachment)
                .with_zones(&zones.attachment);
        }
        Ok(history)
    }

    /// Makes this history use a shared index of value dates for its pages, and add to that index.
    pub(crate) fn with_index(self, index: &Arc<DateIndex>, caller: Option<Caller>) -> Self {
        let owner = (self.account.id.get(), self.account.ledger.get(), caller);
        let index = (!self.value_dates.is_empty()).then(|| (Arc::clone(index), owner));
        Self { index, ..self }
    }

    /// Returns whether the account's history still contains the change at which the statement ends. A restore may
    /// have removed it.
    pub(crate) async fn continues(&self, cursor: &StatementCursor) -> Result<bool> {
        Ok(cursor.until == self.until
            || cursor.until < self.until && self.booked_at(cursor.until).await?.1 == cursor.until)
    }

    /// Returns the posted sums at a time, or now if it is 0, and the time of the account's last change until then.
    ///
    /// The row that records this change may be lost. The sums are then derived from the account's first transfer after
    /// the lost rows, and the time of the last lost row is returned as the time of the change.
    async fn booked_at(&self, time: u64) -> Result<(Posted, u64)> {
        let end = if time == 0 { u64::MAX } else { time };
        let Some(last_loss) = self.last_loss.filter(|loss| *loss <= end) else {
            return self.stored_sums(time).await;
        };
        let mut later = last_loss + 1..=TIMESTAMP_MAX;
        match self.transfers(&mut later, false, 1).await?.pop() {
            None => Ok((Posted::of(&self.account), last_loss)),
            Some(first) if first.timestamp > end => {
                let (mut posted, _) = self.stored_sums(first.timestamp.get()).await?;
                posted.count(&self.account, &first, u128::wrapping_sub);
                Ok((posted, last_loss))
            }
            Some(_) => self.stored_sums(time).await,
        }
    }

    /// Acts as [`Self::booked_at`], but works only if the row of the last change is not lost.
    async fn stored_sums(&self, time: u64) -> Result<(Posted, u64)> {
        let moment = Moment {
            account_id: self.account.id,
            timestamp: time.into(),
            reserved: 0.into(),
        };
        let found = self.client.balances_at(&[moment])?.await?.pop();
        let found = found.unwrap_or_else(BalanceAt::new_zeroed);
        let posted = Posted {
            debits: found.debits_posted.get(),
            credits: found.credits_posted.get(),
        };
        Ok((posted, found.changed.get()))
    }

    /// Reads the next transfers that were booked in this period, and shrinks the period to the part that is still
    /// unread.
    async fn transfers(
        &self,
        period: &mut RangeInclusive<u64>,
        is_reversed: bool,
        limit: usize,
    ) -> Result<Vec<Transfer>> {
        let mut filter = AccountFilter {
            account_id: self.account.id,
            limit: (limit as u32).into(),
            ..AccountFilter::new_zeroed()
        };
        let direction = u32::from(is_reversed) * AccountFilter::REVERSED;
        (filter.flags).set(AccountFilter::DEBITS | AccountFilter::CREDITS | direction);
        let (start, end) = (*period.start(), *period.end());
        (filter.timestamp_min, filter.timestamp_max) = (start.into(), end.into());
        let page = self.client.account_transfers(&filter)?.await?;
        let reached = page.get(limit - 1).map(|last| last.timestamp.get());
        *period = match is_reversed {
            true => start..=reached.unwrap_or(start) - 1,
            false => reached.unwrap_or(end) + 1..=end,
        };
        Ok(page)
    }

    /// Reads the next transfers that were booked in this period, each with its effective time.
    ///
    /// The effective time is the value date if the history is ordered by value date and the transfer has one. Otherwise
    /// it is the booking time.
    async fn read(
        &self,
        period: &mut RangeInclusive<u64>,
        is_reversed: bool,
        limit: usize,
    ) -> Result<Vec<(u64, Transfer)>> {
        let page = self.transfers(period, is_reversed, limit).await?;
        let dated = if self.value_dates.is_empty() {
            &[][..]
        } else {
            &page
        };
        let mut dates = Vec::new();
        for part in dated.chunks(DATES_PAGE) {
            let key =
                |one: &Transfer| DetailKey::new(Subject::Transfer, one.id.get(), one.ledger.get());
            let read = self.client.details(part.iter().map(key), |found| {
                Some(found.value_date).filter(|date| *date != 0)
            });
            dates.extend(read.await?);
        }
        let mut dates = dates.into_iter();
        Ok(page
            .into_iter()
            .map(|one| (dates.next().flatten().unwrap_or(one.timestamp.get()), one))
            .collect())
    }

    /// Returns the cursor after all transfers whose effective time is at most `time`.
    pub(crate) async fn at(&self, time: u64) -> Result<StatementCursor> {
        let mut cursor = StatementCursor {
            until: self.until,
            after: (time, u64::MAX),
            posted: Posted::default(),
        };
        if time == 0 {
            return Ok(cursor);
        }
        let (dates, until, posted) = (&self.value_dates, self.until, &mut cursor.posted);
        let (booked, _) = self.booked_at(time.min(until)).await?;
        let [debits, credits] = dates.crossing_sums(time, until);
        posted.debits = booked.debits.wrapping_add(debits);
        posted.credits = booked.credits.wrapping_add(credits);
        let mut from = 1;
        while let Some(mut period) = dates.next_crossing(time, from..=until) {
            for (counts_at, transfer) in self.read(&mut period, false, PAGE).await? {
                match (transfer.timestamp <= time, counts_at <= time) {
                    _ if dates.is_summed(time, until, transfer.timestamp.get(), counts_at) => {}
                    (true, false) => posted.count(&self.account, &transfer, u128::wrapping_sub),
                    (false, true) => posted.count(&self.account, &transfer, u128::wrapping_add),
                    _ => {}
                }
            }
            from = *period.start();
        }
        Ok(cursor)
    }

    /// Returns the cursor before the first line of a statement.
    pub async fn begin(&self, selection: Selection) -> Result<StatementCursor> {
        match selection.is_reversed {
            true => self.at(selection.last).await,
            false => self.at(selection.first.saturating_sub(1)).await,
        }
    }

    /// Returns the next part of the period `booked` that may contain lines of the selection.
    fn next_period(
        &self,
        selection: Selection,
        booked: &RangeInclusive<u64>,
    ) -> Option<RangeInclusive<u64>> {
        let Selection { first, last, .. } = selection;
        let from = |start| (self.value_dates).next_period(first, last, start..=*booked.end());
        let mut all = std::iter::successors(from(*booked.start()), |one| from(one.end() + 1));
        match selection.is_reversed {
            true => all.last(),
            false => all.next(),
        }
    }

    /// Finds the next `count` lines beyond the cursor.
    async fn nearest(
        &self,
        cursor: &StatementCursor,
        mut selection: Selection,
        count: usize,
        index: Option<&(Arc<DateIndex>, Owner)>,
    ) -> Result<Nearest> {
        let (is_reversed, until) = (selection.is_reversed, cursor.until.min(self.until));
        match is_reversed {
            true => selection.last = cursor.after.0,
            false => selection.first = cursor.after.0,
        }
        let dates = selection.first..=selection.last;
        let dates = self.value_dates.narrowed(dates, count, until, is_reversed);
        (selection.first, selection.last) = dates.into_inner();
        let mut nearest = Nearest {
            after: cursor.after,
            count,
            selection,
            found: BTreeMap::new(),
        };
        // No transfer is older than its account, so a young account needs no old history.
        let (mut booked, mut open) = (self.account.timestamp.get().max(1)..=until, None);
        while let Some(mut period) = self.next_period(nearest.selection, &booked) {
            let (start, end) = (*period.start(), *period.end());
            let edge = if is_reversed { end } else { start };
            let passed = if let Some(run) = index.and_then(|(index, owner)| index.find(owner, edge))
            {
                nearest.offer_run(&run, until);
                run.booked.clone()
            } else {
                let at_once = match self.value_dates.is_empty() {
                    true => PAGE.min(count + 1 - nearest.found.len()),
                    false => PAGE,
                };
                let transfers = self.read(&mut period, is_reversed, at_once).await?;
                for (time, one) in &transfers {
                    nearest.offer((*time, one.timestamp.get()), one.id.get(), Some(*one));
                }
                let passed = match is_reversed {
                    true => period.end() + 1..=end,
                    false => start..=period.start() - 1,
                };
                if let Some((index, owner)) = index {
                    index.extend(&mut open, *owner, passed.clone(), &transfers);
                }
                passed
            };
            booked = match is_reversed {
                true => *booked.start()..=passed.start() - 1,
                false => passed.end() + 1..=*booked.end(),
            };
        }
        if let Some((index, _)) = index {
            index.insert(open);
        }
        Ok(nearest)
    }

    /// Returns the transfers of the next `count` lines, by their sort keys.
    async fn next_transfers(
        &self,
        cursor: &StatementCursor,
        selection: Selection,
        count: usize,
    ) -> Result<Vec<(Key, Transfer)>> {
        let mut index = self.index.as_ref();
        loop {
            let found = self.nearest(cursor, selection, count, index).await?.found;
            let lacking = found.values().filter(|(_, one)| one.is_none());
            let (ids, mut read) = (Vec::from_iter(lacking.map(|(id, _)| *id)), Vec::new());
            for part in ids.chunks(PAGE) {
                read.extend(self.client.lookup_transfers(part)?.await?);
            }
            // Rows may have been lost since they were indexed. In that case the history itself is read, which
            // reports or skips the loss.
            if let Some((index, owner)) = index.take_if(|_| read.len() != ids.len()) {
                index.forget(owner);
                continue;
            }
            let mut read = read.into_iter();
            let line = |(key, (_, one)): (Key, (u128, Option<Transfer>))| {
                Some((key, one.or_else(|| read.next())?))
            };
            return Ok(found.into_iter().filter_map(line).collect());
        }
    }

    /// Returns the next `limit` lines, and whether more follow. It moves the cursor past those lines.
    pub async fn page(
        &self,
        cursor: &mut StatementCursor,
        selection: Selection,
        limit: usize,
    ) -> Result<(Vec<Line>, bool)> {
        let found = self.next_transfers(cursor, selection, limit + 1).await?;
        let has_more = found.len() > limit;
        let line = |((time, booked), transfer): (Key, Transfer)| {
            let before = cursor.posted;
            let posted = if selection.is_reversed {
                cursor.after = (time, booked - 1);
                (cursor.posted).count(&self.account, &transfer, u128::wrapping_sub);
                before
            } else {
                cursor.after = (time, booked);
                (cursor.posted).count(&self.account, &transfer, u128::wrapping_add);
                cursor.posted
            };
            Line {
                time,
                transfer,
                posted,
            }
        };
        let lines = match selection.is_reversed {
            true => found.into_iter().rev().take(limit).map(line).collect(),
            false => found.into_iter().take(limit).map(line).collect(),
        };
        Ok((lines, has_more))
    }
}
