//! Finds the rows that the ledger is certain to refuse, before any is sent.
//!
//! Some refusals cannot be undone: a transfer that names a missing account makes its id unusable
//! for ever, and an imported row cannot be booked after a row with a later timestamp. Rules are not
//! judged here, and balances only by a forecast, because other payments may change them.

use std::collections::btree_map::Entry;
use std::collections::{BTreeMap, BTreeSet};

use engine::clock::SystemClock;
use engine::{Account, Transfer};
use ledger::account::AccountFlags;
use ledger::directory::Directory;
use ledger::filter::QueryFilter;
use ledger::transfer::TransferFlags;
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use super::balances::{Forecast, Refusal};
use super::rejections::{Found, Rejection};
use super::stored::{self, Pendings};
use crate::client::Ledger;
use crate::failure::Failure;
use crate::verbs::books::booking::{Booked, ById, IDS_AT_ONCE, lookup};

/// Returns the rejections that can be found without a cluster.
pub(super) fn in_file<T: Booked>(events: &[T]) -> Vec<Found> {
    let now = SystemClock.wall();
    let status = |event: &T| match (event.has("imported"), event.timestamp()) {
        (false, 1..) => Some("timestamp_must_be_zero"),
        (true, 0) => Some("imported_event_timestamp_out_of_range"),
        (true, time) if time >= now => Some("imported_event_timestamp_must_not_advance"),
        (true, _) if event.as_transfer().is_some_and(|one| one.timeout != 0) => {
            Some("imported_event_timeout_must_be_zero")
        }
        _ => event.flaw_name(),
    };
    let rows = events.iter().enumerate();
    let found = Vec::from_iter(
        rows.filter_map(|(at, event)| Some((at, Rejection::Status(status(event)?)))),
    );
    match found.is_empty() {
        true => out_of_order(events, |event| {
            (event.ledger() != 0).then(|| event.ledger().into())
        }),
        false => found,
    }
}

/// Finds the imported rows whose timestamp is not later than that of a preceding row of the same group.
/// A row whose group is not known is left out.
fn out_of_order<T: Booked>(events: &[T], group_of: impl Fn(&T) -> Option<u64>) -> Vec<Found> {
    let (mut latest, mut found) = (BTreeMap::new(), Vec::new());
    for (at, event) in events.iter().enumerate() {
        let Some(group) = group_of(event) else {
            continue;
        };
        // A row that is not imported gets the present time.
        let time = Some(event.timestamp()).filter(|time| *time != 0);
        match (time, latest.get(&group)) {
            (Some(time), Some(&(earlier, row))) if time <= earlier => {
                found.push((at, Rejection::NotAfterRow(row)))
            }
            _ => _ = latest.insert(group, (time.unwrap_or(u64::MAX), at)),
        }
    }
    found
}

/// Returns the rejections that follow from the cluster's accounts and transfers. Rows that are
/// already stored unchanged, or whose id is spent (used up by a failed transfer), are not rejected,
/// so that a file can be loaded a second time. If no row is rejected, it also returns those that the present balances
/// would not cover.
pub(super) fn in_cluster<T: Booked>(
    events: &[T],
    pendings: &Pendings,
    ledger: &Ledger,
    is_dry: bool,
) -> Result<(Vec<Found>, Vec<Refusal>), Failure> {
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
    found.extend(out_of_order(events, group));
    let transfers = events.iter().filter_map(T::as_transfer).enumerate();
    let unbooked = transfers.filter(|(at, _)| !is_booked[*at]);
    let (wrong, accounts) = wrong_references(unbooked, pendings, ledger)?;
    found.extend(wrong);
    found.retain(|at, _| !is_booked[*at]);
    let used = stored::used_ids::<T>(ledger, found.keys().map(|at| events[*at].id()))?;
    found.retain(|at, _| !used.contains(&events[*at].id()));
    found.extend(differing);
    let has_transfers = events.first().and_then(T::as_transfer).is_some();
    if !found.is_empty() || !has_transfers {
        return Ok((Vec::from_iter(found), Vec::new()));
    }
    let forecast = Forecast {
        rows: <[Transfer]>::ref_from_bytes(events.as_bytes()).expect("they are transfers"),
        is_booked: &is_booked,
        accounts: &accounts,
        pendings,
        ledger,
    };
    Ok((Vec::new(), forecast.refusals(is_dry)?))
}

/// The accounts and pending transfers as they will be when a row is booked.
struct Books<'a> {
    accounts: ById<Account>,
    pendings: &'a Pendings,
    /// The accounts and the pending transfers that exist, but that the client may not read.
    hidden_accounts: BTreeSet<u128>,
    hidden_pendings: BTreeSet<u128>,
    closed: BTreeSet<(u128, u32)>,
    /// The pending transfers that earlier rows create. `ended` has those that are already posted or
    /// voided, each with the status that another attempt would get.
    made: BTreeSet<u128>,
    ended: BTreeMap<(u128, u32), &'static str>,
}

/// Finds the rows that would be refused because of the accounts or the pending transfers that they
/// refer to. Also returns those accounts.
fn wrong_references<'a>(
    rows: impl Iterator<Item = (usize, &'a Transfer)> + Clone,
    pendings: &Pendings,
    ledger: &Ledger,
) -> Result<(Vec<Found>, ById<Account>), Failure> {
    let transfers = || rows.clone().map(|(_, transfer)| transfer);
    let ids = BTreeSet::from_iter(transfers().flat_map(sides).filter(|id| *id != 0));
    let accounts = lookup::<Account>(ledger, ids.iter().copied())?;
    let unseen = transfers().filter(|one| one.pending_id != 0 && pendings.find(*one).is_none());
    let closed = accounts
        .values()
        .flatten()
        .filter(|one| one.flags().has(AccountFlags::CLOSED));
    let mut books = Books {
        hidden_accounts: stored::used_ids::<Account>(
            ledger,
            ids.into_iter().filter(|id| !accounts.contains_key(id)),
        )?,
        hidden_pendings: stored::used_ids::<Transfer>(
            ledger,
            unseen.map(|one| one.pending_id.get()),
        )?,
        closed: closed.map(|one| (one.id.get(), one.ledger.get())).collect(),
        accounts,
        pendings,
        made: BTreeSet::new(),
        ended: BTreeMap::new(),
    };
    if let Some(id) = books.hidden_accounts.first() {
        log::warn!(
            "this client may not read account {id} and others like it, so only their existence was checked"
        );
    }
    let found = rows.filter_map(|(at, transfer)| Some((at, books.take(transfer)?)));
    Ok((found.collect(), books.accounts))
}

fn sides(transfer: &Transfer) -> [u128; 2] {
    [
        transfer.debit_account_id.get(),
        transfer.credit_account_id.get(),
    ]
}

/// Returns the accounts that are closed while a transfer is pending, each with its ledger.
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
    /// Takes the next row, and returns the reason why it would be refused.
    fn take(&mut self, transfer: &Transfer) -> Option<Rejection> {
        let flags = transfer.flags();
        if flags.has(TransferFlags::RESOLVING) {
            return self.resolve(transfer);
        }
        let rejection = sides(transfer)
            .into_iter()
            .find_map(|id| self.of_account(transfer, id));
        self.made.extend(
            flags
                .has(TransferFlags::PENDING)
                .then_some(transfer.id.get()),
        );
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
        let status = match self.ended.entry((id, pending.ledger.get())) {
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

/// Finds the imported rows whose timestamps are not later than the newest one of their group, or
/// are already in use.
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

/// For each group that shares history with this one from before a split, returns one of its ledgers and
/// the last timestamp of the shared history.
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
