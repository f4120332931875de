//! The verification that a cluster has exactly the history up to a time.
//!
//! A restore never splits a log entry, and a chain follows its decision, which is the post of its
//! first transfer. So one rule covers batches and chains: a request is there as a whole if its
//! first transfer is not later than the time, and otherwise none of it is there.
//!
//! The balances must equal the sums of these transfers, so the cluster has no other transfer.

use crate::drill::load::{BATCH_MAX, Fate, Script, Sent, TIMEOUT, connect, failed};
use crate::error::BenchError;
use crate::proof::as_sent;
use crate::roll::fleet::Fleet;
use engine::LedgerClient;
use ledger::account::Account;
use ledger::transfer::Transfer;
use std::collections::BTreeMap;

/// The results of a verification.
#[derive(Debug, Default)]
pub(super) struct Tally {
    /// The numbers of transfers and of chains that the cluster has.
    pub(super) transfers: u64,
    pub(super) chains: u64,
    /// The number of acknowledged transfers that are later than the time.
    pub(super) transfers_after: u64,
    pub(super) faults: Vec<String>,
    /// For each request, the timestamp of its first transfer if the cluster has it.
    timestamps: Vec<Option<u64>>,
}

/// Verifies the cluster that got the load, and replaces each doubt by the outcome in that cluster.
pub(super) fn settle_doubts(
    fleet: &mut Fleet,
    script: &Script,
    sent: &mut [Sent],
) -> Result<Vec<String>, BenchError> {
    let tally = check(fleet, script, sent, u64::MAX)?;
    for (one, timestamp) in sent.iter_mut().zip(tally.timestamps) {
        if one.fate == Fate::InDoubt {
            one.fate = timestamp.map_or(Fate::Refused, Fate::Created);
        }
    }
    Ok(tally.faults)
}

/// Waits until the cluster has ended all open chains, and compares it with the history up to `time`.
pub(super) fn check(
    fleet: &mut Fleet,
    script: &Script,
    sent: &[Sent],
    time: u64,
) -> Result<Tally, BenchError> {
    let client = connect(fleet)?;
    fleet.until("the end of all open chains", |fleet| {
        fleet.nodes.have_ended_all_chains().then_some(())
    })?;
    let (mut tally, mut wrong) = (Tally::default(), BTreeMap::new());
    let mut sums = vec![[0; 2]; script.last_account() as usize + 1];
    let longest = sent.iter().map(|one| script.len(one.number)).max();
    for some in sent.chunks((BATCH_MAX / longest.unwrap_or(1) as usize).max(1)) {
        fleet.wait(std::time::Duration::from_millis(1))?;
        let wanted = Vec::from_iter(some.iter().map(|one| script.transfers(one.number)));
        let ids = Vec::from_iter(wanted.iter().flatten().map(|one| one.id.get()));
        let call = client.lookup_transfers(&ids).map_err(failed)?;
        let found = call.wait_for(TIMEOUT).map_err(failed)?;
        let mut rest = &found[..];
        for (one, wanted) in some.iter().zip(&wanted) {
            let last = wanted.last().map_or(0, |last| last.id.get());
            let rows;
            (rows, rest) = rest.split_at(rest.partition_point(|row| row.id.get() <= last));
            if let Some(fault) = judge(one.fate, wanted, rows, time) {
                wrong.entry(fault).or_insert((one.number, 0)).1 += 1;
            }
            for (row, _) in wanted.iter().zip(rows) {
                sums[row.debit_account_id.get() as usize][0] += row.amount.get();
                sums[row.credit_account_id.get() as usize][1] += row.amount.get();
            }
            tally.transfers += rows.len() as u64;
            tally.chains += u64::from(script.is_chain(one.number) && !rows.is_empty());
            tally.transfers_after += wanted.len() as u64 * u64::from(one.timestamp() > Some(time));
            (tally.timestamps).push(rows.first().map(|row| row.timestamp.get()));
        }
    }
    for (fault, (first, count)) in wrong {
        (tally.faults).push(format!("{count} requests {fault}, first request {first}"));
    }
    let is_right = |one: &&Account| {
        let balances = [one.debits_posted.get(), one.credits_posted.get()];
        let pending = [one.debits_pending.get(), one.credits_pending.get()];
        sums.get(one.id.get() as usize) == Some(&balances) && pending == [0; 2]
    };
    let right = accounts(&client, script)?.iter().filter(is_right).count();
    if let wrong @ 1.. = script.last_account() - right as u64 {
        let fault =
            format!("{wrong} accounts are missing, or differ from the sums of their transfers");
        tally.faults.push(fault);
    }
    tally.faults.extend(fleet.differences()?);
    Ok(tally)
}

fn accounts(client: &LedgerClient, script: &Script) -> Result<Vec<Account>, BenchError> {
    let mut accounts = Vec::new();
    for ids in Vec::from_iter(1..=u128::from(script.last_account())).chunks(BATCH_MAX) {
        let call = client.lookup_accounts(ids).map_err(failed)?;
        accounts.extend(call.wait_for(TIMEOUT).map_err(failed)?);
    }
    Ok(accounts)
}

/// Compares a request with the rows that a cluster of this time has for it, and names the fault.
fn judge(fate: Fate, wanted: &[Transfer], rows: &[Transfer], time: u64) -> Option<&'static str> {
    let first = rows.first().map(|row| row.timestamp.get());
    match (fate, first) {
        (Fate::Created(acknowledged), None) if acknowledged <= time => Some("are missing"),
        (_, None) => None,
        _ if rows.len() < wanted.len() => Some("are there only in part"),
        _ if !rows.iter().map(as_sent).eq(wanted.iter().copied()) => Some("have other fields"),
        (Fate::Refused, _) => Some("were refused and are there"),
        (_, Some(first)) if first > time => Some("are later than the time"),
        (Fate::Created(acknowledged), Some(first)) if acknowledged != first => {
            Some("have another timestamp")
        }
        _ => None,
    }
}

#[test]
fn a_request_must_be_whole_up_to_the_time_and_absent_after_it() {
    use Fate::{Created, InDoubt, Refused};
    let wanted = [1, 2].map(|id| Transfer::new(id, 1, 1).between(1, 2).with_amount(5));
    let mut rows = wanted;
    (rows[0].timestamp, rows[1].timestamp) = (10.into(), 20.into());
    let altered = [rows[0], rows[1].with_amount(6)];
    let mut flagged = rows;
    flagged[1].flags = 4.into();
    for (fate, rows, time, fault) in [
        (Created(10), &rows[..], 10, None),
        (Created(10), &[], 9, None),
        (InDoubt, &rows, 10, None),
        (InDoubt, &[], 10, None),
        (Refused, &[], 10, None),
        (Created(10), &[], 10, Some("are missing")),
        (Created(10), &rows[..1], 10, Some("are there only in part")),
        (InDoubt, &rows[1..], 30, Some("are there only in part")),
        (Created(10), &altered, 10, Some("have other fields")),
        (Created(10), &flagged, 10, Some("have other fields")),
        (Refused, &rows, 10, Some("were refused and are there")),
        (Created(10), &rows, 9, Some("are later than the time")),
        (InDoubt, &rows, 9, Some("are later than the time")),
        (Created(9), &rows, 10, Some("have another timestamp")),
    ] {
        assert_eq!(
            judge(fate, &wanted, rows, time),
            fault,
            "{fate:?} at {time}"
        );
    }
}
