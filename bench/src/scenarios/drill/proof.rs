//! Verifies that a cluster has all of the load's transfers up to a given time, and no others.

use crate::basics::error::BenchError;
use crate::driver::audit::Sent;
use crate::driver::history::{Outcome, Record};
use crate::driver::script::Script;
use crate::driver::session::Session;
use crate::scenarios::drill::load::connect;
use crate::scenarios::fleet::Fleet;
use ledger::transfer::Transfer;

#[derive(Debug, Default)]
pub(super) struct Tally {
    /// The numbers of transfers and of chains that the cluster has.
    pub(super) transfers: u64,
    pub(super) chains: u64,
    /// The number of acknowledged transfers that are later than the restored time.
    pub(super) transfers_after: u64,
    pub(super) faults: Vec<String>,
    /// For each request, the timestamp of its first transfer if the cluster has it.
    timestamps: Vec<Option<u64>>,
}

/// Verifies the original cluster, which received the load. Updates each unanswered request with its
/// actual outcome in that cluster.
pub(super) fn settle_doubts(
    fleet: &mut Fleet,
    script: &Script,
    sent: &mut [Record],
) -> Result<Vec<String>, BenchError> {
    let tally = check(fleet, script, sent, u64::MAX)?;
    for (one, timestamp) in sent.iter_mut().zip(tally.timestamps) {
        if one.outcome == Outcome::InDoubt {
            one.outcome = timestamp.map_or(Outcome::Refused, Outcome::Created);
        }
    }
    Ok(tally.faults)
}

/// Waits until the cluster has no open cross-group transaction, and compares its ledgers with the
/// requests in `sent` up to `time`.
pub(super) fn check(
    fleet: &mut Fleet,
    script: &Script,
    sent: &[Record],
    time: u64,
) -> Result<Tally, BenchError> {
    let session = Session::from(connect(fleet)?);
    fleet.until("the end of all open chains", |fleet| {
        fleet.nodes.have_ended_all_chains().then_some(())
    })?;
    let (mut tally, mut audit) = (Tally::default(), script.audit());
    audit.restore_point = Some(time);
    let count = |one: &Sent, rows: &[Transfer]| {
        let is_later = one.outcome.timestamp() > Some(time);
        tally.transfers += rows.len() as u64;
        tally.chains += u64::from(script.is_chain(one.number) && !rows.is_empty());
        tally.transfers_after += one.transfers.len() as u64 * u64::from(is_later);
        (tally.timestamps).push(rows.first().map(|row| row.timestamp.get()));
    };
    audit.check_requests(&session, script.replay(sent), || fleet.check(), count)?;
    audit.check_balances(&session)?;
    tally.faults = [audit.faults(), fleet.differences()?].concat();
    Ok(tally)
}
