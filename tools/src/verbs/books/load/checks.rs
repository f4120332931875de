//! Finds the rows that the ledger is certain to refuse, before any is sent.
//!
//! Some refusals cannot be undone: a transfer that names a missing account makes its id unusable for ever, and an
//! imported row cannot be booked after a row with a later timestamp. The region's rules are not checked here. Balances
//! are only forecast, because other payments may change them.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use engine::clock::SystemClock;
use engine::{Account, Transfer};
use ledger::account::AccountFlags;
use ledger::directory::Directory;
use ledger::filter::QueryFilter;
use ledger::transfer::TransferFlags;
use tables::events::Events;
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use super::balances::{Forecast, Part, Refusal, Stored};
use super::rejections::{Found, Rejection, Rejections};
use super::stored::{self, Pendings};
use crate::client::Ledger;
use crate::failure::Failure;
use crate::verbs::books::booking::{Booked, ById, IDS_AT_ONCE, lookup};

/// The checks that need no cluster.
pub(super) struct InFile {
    now: u64,
    flawed: Rejections,
    order: ImportOrder,
    misordered: Rejections,
}

impl InFile {
    pub(super) fn new() -> Self {
        Self {
            now: SystemClock.wall(),
            flawed: Rejections::default(),
            order: ImportOrder::default(),
            misordered: Rejections::default(),
        }
    }

    /// Checks the next part of the file.
    pub(super) fn take<T: Booked>(&mut self, part: &Events<T>) {
        let status = |event: &T| match (event.has("imported"), event.timestamp()) {
            (false, 1..) => Some("timestamp_must_be_zero"),
            (true, 0) => Some("imported_event_timestamp_out_of_range"),
            (true, time) if time >= self.now => Some("imported_event_timestamp_must_not_advance"),
            (true, _) if event.as_transfer().is_some_and(|one| one.timeout != 0) => {
                Some("imported_event_timeout_must_be_zero")
            }
            _ => event.flaw_name(),
        };
        let rows = part.all.iter().zip(&part.lines);
        let flawed = Vec::from_iter(
            rows.filter_map(|(event, line)| Some((*line, Rejection::Status(status(event)?)))),
        );
        self.flawed.extend(flawed);
        let found = (self.order).take(part, |event| {
            (event.ledger() != 0).then(|| event.ledger().into())
        });
        (self.misordered).extend(found.into_iter().map(|(at, why)| (part.lines[at], why)));
    }

    pub(super) fn rejections(self) -> Rejections {
        match self.flawed.is_empty() {
            true => self.misordered,
            false => self.flawed,
        }
    }
}

/// The timestamp and the line of the latest row of each group. A row that is not imported has no timestamp, and gets
/// the present time.
#[derive(Default)]
struct ImportOrder(BTreeMap<u64, (u64, usize)>);

impl ImportOrder {
    /// Finds the imported rows in the next part that are out of order: their timestamp is not later than that of a
    /// preceding row in the same group. Rows whose group is unknown are skipped.
    fn take<T: Booked>(
        &mut self,
        part: &Events<T>,
        group_of: impl Fn(&T) -> Option<u64>,
    ) -> Vec<Found> {
        let mut found = Vec::new();
        for (at, event) in part.all.iter().enumerate() {
            let Some(group) = group_of(event) else {
                continue;
            };
            match (event.timestamp(), self.0.get(&group).copied()) {
                (1.., Some((0, line))) => found.push((at, Rejection::AfterOrdinary(line))),
                (time @ 1.., Some((earlier, line))) if time <= earlier => {
                    found.push((at, Rejection::NotAfterImport(line)))
                }
                (time, _) => _ = self.0.insert(group, (time, part.lines[at])),
            }
        }
        found
    }
}

/// The checks against the cluster's accounts and transfers. So that a file can be loaded twice, a row passes if it is
/// already stored unchanged, or if its id is spent (used up by a failed transfer).
pub(super) struct InCluster<'a> {
    ledger: &'a Ledger<'a>,
    order: ImportOrder,
    books: Books<'a>,
    rejections: Rejections,
    forecast: Forecast,
}

impl<'a> InCluster<'a> {
    pub(super) fn new(
        ledger: &'a Ledger<'a>,
        pendings: &'a Pendings,
        finds_spent_ids: bool,
    ) -> Self {
        Self {
            ledger,
            order: ImportOrder::default(),
            books: Books {
                accounts: ById::new(),
                pendings,
                hidden_accounts: BTreeSet::new(),
                hidden_pendings: BTreeSet::new(),
                closed: BTreeSet::new(),
                made: BTreeSet::new(),
                ended: BTreeMap::new(),
            },
            rejections: Rejections::default(),
            forecast: Forecast::new(finds_spent_ids),
        }
    }

    /// Checks the next part of the file.
    pub(super) fn take<T: Booked>(&mut self, part: &Events<T>) -> Result<(), Failure> {
        let (events, ledger, pendings) = (&part.all[..], self.ledger, self.books.pendings);
        let directory = ledger.directory()?;
        let group = |event: &T| {
            Some(pendings.ledger_of(event))
                .filter(|own| *own != 0)
                .map(|own| directory.group_of(own))
        };
        let (mut is_booked, mut differing) = (vec![false; events.len()], Vec::new());
        for (first, rows) in (0..).step_by(IDS_AT_ONCE).zip(events.chunks(IDS_AT_ONCE)) {
            let booked = lookup::<T>(ledger, rows.iter().map(T::id))?;
            let with_stored = |(at, row): (usize, _)| Some((at, row, booked.get(&T::id(row))?));
            for (at, row, same_id) in (first..).zip(rows).filter_map(with_stored) {
                is_booked[at] = true;
                if same_id.iter().all(|one| row.contradicts(one)) {
                    differing.push((at, Rejection::StoredDifferently(same_id[0].ledger())));
                }
            }
        }
        let mut found = BTreeMap::from_iter(misplaced_imports(events, pendings, ledger)?);
        found.extend(self.order.take(part, group));
        let transfers = events.iter().filter_map(T::as_transfer).enumerate();
        let unbooked = transfers.filter(|(at, _)| !is_booked[*at]);
        (self.books).look_up(unbooked.clone().map(|(_, transfer)| transfer), ledger)?;
        found.extend(unbooked.filter_map(|(at, transfer)| Some((at, self.books.take(transfer)?))));
        found.extend(in_closed_periods(part, pendings, ledger)?);
        found.retain(|at, _| !is_booked[*at]);
        let used = stored::used_ids::<T>(ledger, found.keys().map(|at| events[*at].id()))?;
        found.retain(|at, _| !used.contains(&events[*at].id()));
        found.extend(differing);
        (self.rejections).extend(found.into_iter().map(|(at, why)| (part.lines[at], why)));
        if !self.rejections.is_empty() || events.first().and_then(T::as_transfer).is_none() {
            return Ok(());
        }
        let part = Part {
            rows: <[Transfer]>::ref_from_bytes(events.as_bytes()).expect("they are transfers"),
            lines: &part.lines,
            is_booked: &is_booked,
        };
        self.forecast.take(&part, self.books.stored(ledger))
    }

    /// Fails if a row was rejected. Otherwise returns the rows that the present balances would not cover.
    pub(super) fn finish<T: Booked>(self, file: &str) -> Result<Vec<Refusal>, Failure> {
        self.rejections.refuse::<T>(file)?;
        self.forecast.finish(self.books.stored(self.ledger))
    }
}

/// The accounts and pending transfers as they will be when a row is booked.
struct Books<'a> {
    accounts: ById<Account>,
    pendings: &'a Pendings,
    /// The accounts and the pending transfers that exist, but that the client may not read.
    hidden_accounts: BTreeSet<u128>,
    hidden_pendings: BTreeSet<u128>,
    closed: BTreeSet<(u128, u32)>,
    /// The pending transfers that earlier rows create and that some row posts or voids.
    ///
    /// `ended` has the pending transfers that are already posted or voided, each with the status that another attempt
    /// would get.
    made: BTreeSet<u128>,
    ended: BTreeMap<(u128, u32), &'static str>,
}

fn sides(transfer: &Transfer) -> [u128; 2] {
    [
        transfer.debit_account_id.get(),
        transfer.credit_account_id.get(),
    ]
}

/// Returns the accounts that this closing transfer keeps closed while it is pending, each with its ledger.
fn closed_by(transfer: &Transfer) -> impl Iterator<Item = (u128, u32)> {
    let flags = [TransferFlags::CLOSING_DEBIT, TransferFlags::CLOSING_CREDIT];
    let all = sides(transfer).into_iter().zip(flags);
    all.filter_map(|(id, flag)| {
        transfer
            .flags()
            .has(flag)
            .then_some((id, transfer.ledger.get()))
    })
}

impl Books<'_> {
    /// Looks up the accounts and the pending transfers to which these rows refer, except those already looked up for
    /// earlier rows.
    fn look_up<'r>(
        &mut self,
        rows: impl Iterator<Item = &'r Transfer> + Clone,
        ledger: &Ledger,
    ) -> Result<(), Failure> {
        let is_new = |id: &u128| {
            *id != 0 && !self.accounts.contains_key(id) && !self.hidden_accounts.contains(id)
        };
        let ids = BTreeSet::from_iter(rows.clone().flat_map(sides).filter(is_new));
        let mut accounts = lookup::<Account>(ledger, ids.iter().copied())?;
        let closed =
            (accounts.values().flatten()).filter(|one| one.flags().has(AccountFlags::CLOSED));
        (self.closed).extend(closed.map(|one| (one.id.get(), one.ledger.get())));
        let missing = ids.into_iter().filter(|id| !accounts.contains_key(id));
        let hidden = stored::used_ids::<Account>(ledger, missing)?;
        if let Some(id) = hidden.first().filter(|_| self.hidden_accounts.is_empty()) {
            log::warn!(
                "this client may not read account {id} and others like it, so only their existence was checked"
            );
        }
        self.hidden_accounts.extend(hidden);
        accounts.values_mut().for_each(Vec::shrink_to_fit);
        self.accounts.extend(accounts);
        let unseen = rows.filter(|one| one.pending_id != 0 && self.pendings.find(*one).is_none());
        let hidden = stored::used_ids::<Transfer>(ledger, unseen.map(|one| one.pending_id.get()))?;
        self.hidden_pendings.extend(hidden);
        Ok(())
    }

    const fn stored<'s>(&'s self, ledger: &'s Ledger<'s>) -> Stored<'s> {
        Stored {
            accounts: &self.accounts,
            pendings: self.pendings,
            ledger,
        }
    }

    /// Takes the next row, and returns the reason why it would be refused.
    fn take(&mut self, transfer: &Transfer) -> Option<Rejection> {
        let flags = transfer.flags();
        if flags.has(TransferFlags::RESOLVING) {
            return self.resolve(transfer);
        }
        let rejection = sides(transfer)
            .into_iter()
            .find_map(|id| self.of_account(transfer, id));
        let is_made = flags.has(TransferFlags::PENDING) && self.pendings.is_named(transfer);
        self.made.extend(is_made.then_some(transfer.id.get()));
        self.closed.extend(closed_by(transfer));
        rejection
    }

    fn of_account(&self, transfer: &Transfer, id: u128) -> Option<Rejection> {
        let Some(stored) = self.accounts.get(&id) else {
            return (!self.hidden_accounts.contains(&id)).then_some(Rejection::NoAccount(id));
        };
        match stored
            .iter()
            .find(|account| account.ledger == transfer.ledger)
        {
            None => Some(Rejection::AccountInLedger(id, stored[0].ledger.get())),
            Some(own) if self.closed.contains(&(id, own.ledger.get())) => {
                Some(Rejection::AccountClosed(id))
            }
            Some(own) => (1..=own.timestamp.get())
                .contains(&transfer.timestamp.get())
                .then_some(Rejection::NotAfterAccount(id)),
        }
    }

    fn resolve(&mut self, event: &Transfer) -> Option<Rejection> {
        let (id, is_void) = (
            event.pending_id.get(),
            event.flags().has(TransferFlags::VOID_PENDING_TRANSFER),
        );
        let is_there = self.made.contains(&id) || self.pendings.stored.contains_key(&id);
        let pending = self.pendings.find(event).filter(|_| is_there);
        let Some(pending) = pending else {
            return (!self.hidden_pendings.contains(&id)).then_some(Rejection::NoPending(id));
        };
        for account in closed_by(pending).filter(|_| is_void) {
            self.closed.remove(&account);
        }
        let ending = if is_void {
            "pending_transfer_already_voided"
        } else {
            "pending_transfer_already_posted"
        };
        let status = match self.ended.entry((pending.id.get(), pending.ledger.get())) {
            _ if !pending.flags().has(TransferFlags::PENDING) => "pending_transfer_not_pending",
            _ if ![0, pending.ledger.get()].contains(&event.ledger.get()) => {
                "pending_transfer_has_different_ledger"
            }
            _ if event.amount != u128::MAX && event.amount > pending.amount => {
                "exceeds_pending_transfer_amount"
            }
            Entry::Occupied(earlier) => *earlier.get(),
            Entry::Vacant(first) => {
                first.insert(ending);
                return None;
            }
        };
        Some(Rejection::Status(status))
    }
}

/// Finds the transfers whose value date or imported timestamp lies in the closed period of their ledger.
fn in_closed_periods<T: Booked>(
    part: &Events<T>,
    pendings: &Pendings,
    ledger: &Ledger,
) -> Result<Vec<Found>, Failure> {
    let mut dated = Vec::new();
    for (at, event) in part.all.iter().enumerate() {
        let value_date = part.details.get(&at).map_or(0, |own| own.value_date);
        let times = [
            (
                event.timestamp(),
                "imported_event_timestamp_must_not_regress",
            ),
            (value_date, "period_closed"),
        ];
        let given = (times.into_iter()).filter(|time| time.0 != 0 && event.as_transfer().is_some());
        dated.extend(given.map(|(time, status)| (at, pendings.ledger_of(event), time, status)));
    }
    if dated.is_empty() {
        return Ok(Vec::new());
    }
    let ledgers = Vec::from_iter(BTreeSet::from_iter(dated.iter().map(|row| row.1)));
    let periods = ledger.read(async |client| client.closed_periods(&ledgers).await)?;
    let periods = BTreeMap::from_iter(ledgers.into_iter().zip(periods));
    dated.retain(|(_, own, time, _)| periods[own].is_some_and(|period| *time <= period.through));
    let rejected = dated
        .into_iter()
        .map(|row| (row.0, Rejection::Status(row.3)));
    Ok(rejected.collect())
}

/// Finds the imported rows whose timestamp is already in use, or is not later than the newest timestamp in their group.
fn misplaced_imports<T: Booked>(
    events: &[T],
    pendings: &Pendings,
    ledger: &Ledger,
) -> Result<Vec<Found>, Failure> {
    let directory = ledger.directory()?;
    let mut groups: BTreeMap<u64, BTreeMap<u64, usize>> = BTreeMap::new();
    let imports = events
        .iter()
        .enumerate()
        .filter(|(_, event)| event.timestamp() != 0);
    for (at, event) in
        imports.filter(|(_, event)| (1..u32::MAX).contains(&pendings.ledger_of(*event)))
    {
        let rows = groups
            .entry(directory.group_of(pendings.ledger_of(event)))
            .or_default();
        rows.insert(event.timestamp(), at);
    }
    let mut found = Vec::new();
    for (group, rows) in &groups {
        let Some(((first, _), (last, _))) = rows.first_key_value().zip(rows.last_key_value())
        else {
            continue;
        };
        let (relatives, mut newest) = (relatives(directory, *group), 0);
        let mut filter = QueryFilter::new_zeroed();
        (filter.limit, filter.flags) = (1.into(), QueryFilter::REVERSED.into());
        for &(own, until) in &relatives {
            filter.timestamp_max = until.into();
            newest = timestamps::<T>(ledger, own, &filter)?
                .into_iter()
                .fold(newest, u64::max);
        }
        found.extend(
            rows.range(..=newest)
                .map(|(_, at)| (*at, Rejection::NotAfterNewest(newest))),
        );
        (filter.limit, filter.flags) = (u32::MAX.into(), 0.into());
        for (own, until) in relatives {
            (filter.timestamp_min, filter.timestamp_max) =
                ((newest + 1).max(*first).into(), until.min(*last).into());
            while let page @ [.., end] = &timestamps::<T::Other>(ledger, own, &filter)?[..] {
                let taken = page.iter().filter_map(|time| rows.get(time));
                found.extend(taken.map(|at| (*at, Rejection::TimestampTaken)));
                filter.timestamp_min = (end + 1).into();
            }
        }
    }
    Ok(found)
}

/// Finds the groups that share history with this group from before a split. For each, it returns one of that group's
/// ledgers and the last timestamp of the shared history.
fn relatives(directory: &Directory, group: u64) -> Vec<(u32, u64)> {
    let founding = directory.founding_groups();
    let relative = |other: u64| {
        let differs = |version| {
            directory.ancestor_at(other, version) != directory.ancestor_at(group, version)
        };
        (!differs(0)).then_some(())?;
        let parted = (1..)
            .zip(directory.reassignments())
            .find(|(version, _)| differs(*version));
        let by_formula = (other as u32..)
            .step_by(founding as usize)
            .take_while(|_| other < founding);
        let mut ledgers = directory.reassigned_to(other).into_iter().chain(by_formula);
        Some((
            ledgers.find(|one| *one != 0 && directory.group_of(*one) == other)?,
            parted.map_or(ledger::limits::TIMESTAMP_MAX, |(_, one)| one.time),
        ))
    };
    (0..directory.groups()).filter_map(relative).collect()
}

/// Returns the timestamps of the stored events that a filter selects in the group of the ledger `own`.
fn timestamps<T: Booked>(
    ledger: &Ledger,
    own: u32,
    filter: &QueryFilter,
) -> Result<Vec<u64>, Failure> {
    let stored =
        ledger.request(|client| T::query(&client.clone().reading_group_of(own), filter))?;
    Ok(stored.iter().map(T::timestamp).collect())
}
