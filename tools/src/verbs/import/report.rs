//! The report of an import, with its progress and the ways in which the copy differs from the
//! source.

use serde::Serialize;

use super::history::History;
use super::{Arguments, display_instant};

#[derive(Default, Serialize)]
pub(super) struct ImportReport {
    pub(super) schema_version: u32,
    /// True if everything was copied and every account was found equal.
    pub(super) complete: bool,
    /// The number of accounts that were compared.
    pub(super) accounts: u64,
    /// The number of transfers in the source's history.
    pub(super) transfers: u64,
    /// The number of pending transfers that expired.
    pub(super) expired: u64,
    /// The number of pending transfers with a timeout that are still open.
    pub(super) open: usize,
    /// The number of linked chains that were copied as separate transfers.
    pub(super) unlinked: u64,
    /// The time before which everything has been copied.
    pub(super) until: String,
    pub(super) until_ns: u64,
    /// The ways in which the copy differs from the source.
    pub(super) notes: Vec<String>,
}

/// Describes the ways in which the copy will differ from the source.
pub(super) fn notes(history: &History, groups: u64, is_ahead: bool) -> Vec<String> {
    let open = history.open.len();
    let mut notes = vec![
        "accounts and transfers keep their timestamps and get the flag `imported`".to_owned(),
        "ids of rejected transfers are not imported, because TigerBeetle's clients cannot list them".to_owned(),
    ];
    if history.in_time > 0 {
        let count = history.in_time;
        notes.push(format!(
            "pending transfers that were posted or voided in time lose their timeout: {count}"
        ));
    }
    if history.expired > 0 {
        let count = history.expired;
        notes.push(format!(
            "pending transfers that expired are voided at the time of their expiry, by transfers of their own: {count}"
        ));
    }
    if open > 0 && is_ahead {
        let until = display_instant(history.horizon());
        notes.push(format!(
            "pending transfers with a timeout are open: {open}; the history from the first of them on ({until}) is left for a later run"
        ));
    } else if open > 0 {
        notes.push(format!(
            "open pending transfers with a timeout are recreated at the end, with their remaining time: {open}"
        ));
    }
    if groups > 1 {
        notes.push(
            "transfers that were linked over ledgers of different groups are not linked any more"
                .to_owned(),
        );
    }
    notes
}

pub(super) fn render(report: &ImportReport, arguments: &Arguments) -> String {
    if arguments.dry_run {
        let notes = report.notes.iter().map(|note| format!("  {note}\n"));
        let (transfers, expired) = (report.transfers, report.expired);
        let head =
            format!("transfers that can be taken over: {transfers}, of which expired: {expired}\n");
        return head + &notes.collect::<String>();
    }
    match report.complete {
        true => format!(
            "{} accounts and {} transfers are taken over, and every balance is equal\n",
            report.accounts, report.transfers
        ),
        false => format!("what happened before {} is taken over\n", report.until),
    }
}
