//! The reads with which a coordinator checks a write to one group for conflicts with another group; see
//! [`crate::id_check`].
//!
//! - Each result holds at the instant at which it is computed, because a used id never becomes free again.
//! - These reads reveal no more than a client could learn by sending the events, so they need no read permission.

use journal::volumes::sift::TOGETHER;
use rules::rights::Right;
use zerocopy::little_endian::U32;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use crate::chapter::sieve::Sifted;
use crate::execute::{create_accounts, credit_limits, resolution};
use crate::query::{SEARCH, cursor};
use crate::records::account::Account;
use crate::records::credit_limit::CreditLimit;
use crate::records::id_check::{Finding, lists_of};
use crate::records::status::{CreateAccountStatus, CreateTransferStatus as S};
use crate::records::transaction::HELD;
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::active_rules::Permit;
use crate::tables::books::Books;
use crate::tables::cursors::{Cursor, Slice};
use crate::tables::transfer_table::Known;

/// The number of ids that are filtered together.
const STEP_IDS: usize = 8 * TOGETHER;

/// The cost of an id that the filters rule out, and of a lookup in memory.
const PROBE: usize = 2;

/// Begins `check_transfer_ids`.
pub(crate) fn check(permit: Permit) -> Box<dyn Cursor> {
    let mut done = 0;
    cursor(move |slice| {
        let (books, [ids, accounts, holds]) = (slice.books, lists_of(slice.body));
        let all = ids.len() + accounts.len() + holds.len();
        while done < ids.len() {
            let step = Vec::from_iter(ids[done..].iter().take(STEP_IDS).map(|id| id.get()));
            if !check_step(slice, &step, &mut done) {
                return done == all;
            }
        }
        for id in accounts.iter().chain(holds).skip(done - ids.len()) {
            let ledger = match done < ids.len() + accounts.len() {
                true => ledger_of_account(books, id.get()),
                false => books.open_pending(id.get()).map(|hold| hold.ledger.get()),
            };
            if !ledger.is_some_and(|ledger| may_pay(&permit, ledger)) {
                slice.reply.extend_from_slice(id.as_bytes());
            }
            done += 1;
            if !(slice.spend)(PROBE) {
                break;
            }
        }
        done == all
    })
}

/// Adds to the reply those ids that are used, or that a prepared transaction holds, and counts each checked id in
/// `done`. Returns false if the time slice is used up.
fn check_step(slice: &mut Slice<'_>, ids: &[u128], done: &mut usize) -> bool {
    let (books, transfers) = (slice.books, &slice.books.transfers);
    // Ids that rise with time are usually above all ids of the group, and one comparison then rules them all out.
    let least = ids.iter().copied().min().unwrap_or(0);
    if books.transactions.is_empty() && transfers.has_only_ids_below(least) {
        *done += ids.len();
        return (slice.spend)(ids.len());
    }
    let (sieve, mut recent) = (transfers.sift_ids(ids), 0);
    for (at, &id) in ids.iter().enumerate() {
        if at.is_multiple_of(TOGETHER) {
            recent = not_in_old_history(books, &ids[at..ids.len().min(at + TOGETHER)]);
        }
        let (is_recent, sifted) = (recent >> (at % TOGETHER) & 1 == 1, sieve.of(at));
        let is_in_memory = is_recent && sifted == Sifted::No;
        let is_ruled_out = is_in_memory
            && !transfers.may_have_in_runs(id, id)
            && transfers.lacks(id, books.hasher.hash(id), sifted);
        if books.transactions.has_promised(id) || !is_ruled_out && is_used(books, id, is_recent) {
            slice.reply.extend_from_slice(&id.to_le_bytes());
        }
        *done += 1;
        if !(slice.spend)(if is_in_memory { PROBE } else { SEARCH }) {
            return false;
        }
    }
    true
}

/// Checks up to [`TOGETHER`] ids without reading a page. Returns a bitmap of the ids that are certainly not in old
/// history.
fn not_in_old_history(books: &Books, ids: &[u128]) -> u64 {
    let old = books.transfers.rows().old();
    let is_above = |(at, id): (usize, &u128)| u64::from(*id > old.horizon.id_max.get()) << at;
    let above: u64 = ids.iter().enumerate().map(is_above).sum();
    match above.count_ones() as usize == ids.len() || !old.losses.is_empty() {
        true => above,
        false => above | old.reader.rule_out(ids, old.rows()),
    }
}

fn is_used(books: &Books, id: u128, is_recent: bool) -> bool {
    match is_recent {
        true => books.transfers.find_mapped(id).is_some(),
        // An open pending transfer keeps its id even if its row is lost.
        false => books.open_pending(id).is_some() || books.transfers.find(id).is_some(),
    }
}

/// Looks an id up. It reads old history only if the id may be there.
fn find(books: &Books, id: u128) -> Option<Known> {
    let is_recent = not_in_old_history(books, &[id]) == 1;
    is_used(books, id, is_recent).then(|| books.transfers.find(id).unwrap_or(Known::Spent))
}

fn ledger_of_account(books: &Books, id: u128) -> Option<u32> {
    Some(books.accounts.row(books.accounts.find(id)?).ledger)
}

fn may_pay(permit: &Permit, ledger: u32) -> bool {
    permit.is_own(ledger) && permit.allows(Right::Pay, ledger)
}

/// Begins `examine_transfers`.
pub(crate) fn examine_transfers(permit: Permit) -> Box<dyn Cursor> {
    each_event(move |books, event: &Transfer| {
        let mut finding = examine_id(books, &permit, event);
        if event.flags().has(TransferFlags::RESOLVING) {
            let status = examine_pending(books, &permit, event);
            finding.pending_status.set(status.map_or(0, S::number));
        } else {
            finding.ledgers = [event.debit_account_id, event.credit_account_id].map(|id| {
                let ledger = ledger_of_account(books, id.get());
                U32::new(ledger.filter(|one| may_pay(&permit, *one)).unwrap_or(0))
            });
        }
        finding
    })
}

fn examine_id(books: &Books, permit: &Permit, event: &Transfer) -> Finding {
    let (id, mut finding) = (event.id.get(), Finding::default());
    let status = match find(books, id) {
        None if books.transactions.has_promised(id) => HELD,
        None => 0,
        Some(Known::Spent) => S::IdAlreadyFailed.number(),
        Some(Known::Transfer(row)) => {
            let existing = books.transfers.row(row);
            match books.compare(event, row) {
                S::Exists => {
                    finding.timestamp = existing.timestamp;
                    S::Exists
                }
                status if permit.allows(Right::Pay, existing.ledger.get()) => status,
                _ => S::ExistsWithDifferentLedger,
            }
            .number()
        }
    };
    finding.id_status.set(status);
    finding
}

fn examine_pending(books: &Books, permit: &Permit, event: &Transfer) -> Option<S> {
    let id = event.pending_id.get();
    let pending = books.open_pending(id).or_else(|| match find(books, id)? {
        Known::Transfer(row) => Some(books.transfers.row(row)),
        Known::Spent => None,
    })?;
    let matches = resolution::matches(event, event.flags(), &pending);
    may_pay(permit, pending.ledger.get()).then(|| matches.err().unwrap_or(S::Created))
}

/// Begins `examine_accounts`.
pub(crate) fn examine_accounts(permit: Permit) -> Box<dyn Cursor> {
    use CreateAccountStatus as A;
    each_event(move |books, event: &Account| {
        let id = event.id.get();
        let status = match books.present_or_former(id) {
            None if books.transactions.intents.escrow(id).is_some() => HELD,
            None => 0,
            Some(existing) => create_accounts::unusable(event)
                .unwrap_or_else(|| match permit.allows(Right::Open, existing.ledger) {
                    true => create_accounts::compare(books, event, &existing),
                    false => A::ExistsWithDifferentLedger,
                })
                .number(),
        };
        let is_same = |_: &u64| status == A::Exists.number();
        let timestamp = books.present_or_former(id).map(|one| one.timestamp);
        Finding {
            timestamp: timestamp.filter(is_same).unwrap_or(0).into(),
            id_status: status.into(),
            ..Finding::default()
        }
    })
}

/// Begins `examine_credit_limits`.
pub(crate) fn examine_credit_limits(permit: Permit) -> Box<dyn Cursor> {
    each_event(move |books, event: &CreditLimit| {
        let may_credit = |ledger| permit.allows(Right::Credit, ledger);
        let id = event.id.get();
        let (status, timestamp) = match find(books, id) {
            _ if credit_limits::flaw(event).is_some() => (0, 0),
            None if books.transactions.has_promised(id) => (HELD, 0),
            None => (0, 0),
            Some(_) => {
                let known = books.transfers.event_of(id).and_then(|row| row.as_limit());
                let (status, timestamp) = credit_limits::compare(event, known, may_credit);
                (status.number(), timestamp)
            }
        };
        let ledger = ledger_of_account(books, event.account_id.get());
        let ledger = ledger.filter(|ledger| permit.is_own(*ledger) && may_credit(*ledger));
        Finding {
            timestamp: timestamp.into(),
            id_status: status.into(),
            ledgers: [ledger.unwrap_or(0), 0].map(U32::new),
            ..Finding::default()
        }
    })
}

/// Makes a cursor that appends one result (a finding) to the reply for each event in the body.
fn each_event<T: FromBytes + Immutable + KnownLayout + 'static>(
    examine: impl Fn(&Books, &T) -> Finding + Clone + Send + 'static,
) -> Box<dyn Cursor> {
    let mut done = 0;
    cursor(move |slice| {
        let events = <[T]>::ref_from_bytes(slice.body).unwrap_or_default();
        for event in events.iter().skip(done) {
            let finding = examine(slice.books, event);
            slice.reply.extend_from_slice(finding.as_bytes());
            done += 1;
            if !(slice.spend)(2 * SEARCH) {
                break;
            }
        }
        done >= events.len()
    })
}
