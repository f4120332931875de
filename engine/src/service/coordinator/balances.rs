//! Makes the current balances in a reply to `get_balances_at` consistent, if they come from several groups. It reads
//! them again from one consistent snapshot, called a *cut*.
//!
//! An account's balance at a cut is its balance at the cut's time, plus its change during each *late part*. A late part
//! is this group's part of a transaction that another group had committed by the cut's time, but this group only
//! afterwards. All terms of this sum are past balances, so concurrent writes cannot change them.

use std::collections::BTreeMap;

use bytes::Bytes;
use ledger::cut::GroupCut;
use ledger::instruction::operation::GET_BALANCES_AT;
use ledger::period::{BalanceAt, Moment};
use net::tigerbeetle::batches::Batches;
use zerocopy::little_endian::U128;
use zerocopy::{FromBytes, IntoBytes};

use crate::service::coordinator::plan::PlannedRequest;

/// A reply whose present balances were read at different instants.
#[derive(Debug)]
pub(super) struct PresentBalances {
    pub(super) reply: Bytes,
    /// The accounts of each group, with the value of [`Moment::reserved`] for them.
    accounts: BTreeMap<u64, BTreeMap<u128, u64>>,
}

fn rows_in(rows: &[u8]) -> &[BalanceAt] {
    <[BalanceAt]>::ref_from_bytes(rows).unwrap_or_default()
}

fn present(rows: &[u8]) -> impl Iterator<Item = &BalanceAt> {
    rows_in(rows).iter().filter(|row| row.timestamp == 0)
}

const fn sums(row: &mut BalanceAt) -> [&mut U128; 4] {
    [
        &mut row.debits_pending,
        &mut row.debits_posted,
        &mut row.credits_pending,
        &mut row.credits_posted,
    ]
}

/// Returns the time of a cut, and then the times just before and at the end of each later transaction that belongs to
/// the cut.
fn times_of(cut: &GroupCut) -> Vec<u64> {
    let spans = cut.late.iter();
    let ends = spans.flat_map(|span| [cut.time.max(span.first.get() - 1), span.last.get()]);
    [cut.time].into_iter().chain(ends).collect()
}

impl PresentBalances {
    /// Collects the current balances from a reply and from the groups' answers that were joined into it.
    ///
    /// Returns `None` unless one of the reply's batches has current balances from several groups. If an account id
    /// exists in several groups, its rows stay unchanged.
    pub(super) fn of(reply: &Bytes, answers: &[Bytes]) -> Option<Self> {
        answers.iter().filter(|one| !one.is_empty()).nth(1)?;
        let mut homes: BTreeMap<u128, Option<u64>> = BTreeMap::new();
        for (group, answer) in (0..).zip(answers) {
            for row in present(answer) {
                let home = homes.entry(row.account_id.get()).or_insert(Some(group));
                *home = home.filter(|home| *home == group);
            }
        }
        let home_of = |row: &BalanceAt| homes.get(&row.account_id.get()).copied().flatten();
        let batches = Batches::parse(reply, size_of::<BalanceAt>()).ok()?;
        let spans_groups = batches.iter().any(|batch| {
            let mut groups = present(batch).filter_map(home_of);
            let first = groups.next();
            groups.any(|group| Some(group) != first)
        });
        spans_groups.then_some(())?;
        let mut accounts: BTreeMap<u64, BTreeMap<u128, u64>> = BTreeMap::new();
        for row in present(batches.elements()) {
            let Some(group) = home_of(row) else { continue };
            let own = accounts.entry(group).or_default();
            let reserved = (own.entry(row.account_id.get())).or_insert(Moment::WITHOUT_CHANGED);
            if row.changed != 0 {
                *reserved = 0;
            }
        }
        let reply = reply.clone();
        Some(Self { reply, accounts })
    }

    pub(super) fn groups(&self) -> Vec<u64> {
        self.accounts.keys().copied().collect()
    }

    /// Returns the sub-requests that read the balances at each time that is needed to compute the cut.
    pub(super) fn requests(&self, cut: &[GroupCut]) -> Vec<PlannedRequest> {
        let mut planned = Vec::new();
        for (&group, accounts) in &self.accounts {
            for time in times_of(&cut[group as usize]) {
                let moments = accounts.iter().map(|(id, reserved)| Moment {
                    account_id: (*id).into(),
                    timestamp: time.into(),
                    reserved: (*reserved).into(),
                });
                planned.push(PlannedRequest {
                    group,
                    operation: GET_BALANCES_AT,
                    body: Bytes::copy_from_slice(Vec::from_iter(moments).as_bytes()),
                });
            }
        }
        planned
    }

    /// Returns the reply with the balances at the cut, from the answers to [`Self::requests`].
    pub(super) fn at_cut(&self, cut: &[GroupCut], answers: &[Bytes]) -> Bytes {
        let (mut totals, mut answers) = (BTreeMap::new(), answers.iter());
        for group in self.accounts.keys() {
            let mut before = 0;
            let times = times_of(&cut[*group as usize]).into_iter().enumerate();
            for ((nth, time), answer) in times.zip(&mut answers) {
                for mut row in rows_in(answer).iter().copied() {
                    let total = totals.entry(row.account_id.get());
                    let (total, changed): &mut ([u128; 4], u64) = total.or_default();
                    let is_end = nth.is_multiple_of(2);
                    for (sum, term) in total.iter_mut().zip(sums(&mut row)) {
                        *sum = match is_end {
                            true => sum.wrapping_add(term.get()),
                            false => sum.wrapping_sub(term.get()),
                        };
                    }
                    if is_end && row.changed.get() > before {
                        *changed = row.changed.get();
                    }
                }
                before = time;
            }
        }
        let batches = Batches::parse(&self.reply, size_of::<BalanceAt>());
        let rows = batches.expect("it was parsed before").elements();
        let mut body = Vec::with_capacity(self.reply.len());
        for mut row in rows_in(rows).iter().copied() {
            // An account that was created after the cut has no transfers at the cut.
            let total = totals.get(&row.account_id.get());
            if let Some((total, changed)) = total.filter(|_| row.timestamp == 0) {
                (sums(&mut row).into_iter().zip(total)).for_each(|(sum, total)| sum.set(*total));
                row.changed.set(row.changed.get().max(*changed));
            }
            body.extend_from_slice(row.as_bytes());
        }
        body.extend_from_slice(&self.reply[rows.len()..]);
        body.into()
    }
}
