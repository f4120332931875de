//! The report of `quorate payments reconcile`, as a JSON document and as text.

use std::fmt::Write;

use engine::region::reconcile::{self, Options, Outcome};
use ledger::transfer::Transfer;
use serde::Serialize;
use transaction::address;
use transaction::regions::Regions;

use crate::answer::SCHEMA_VERSION;
use crate::instants::display_instant;

/// The maximum number of payments in the text. The JSON document has all.
const CASES_MAX: usize = 100;

#[derive(Serialize)]
pub(super) struct ReconcileReport {
    schema_version: u32,
    dry_run: bool,
    /// True if nothing remains to be done.
    pub(super) settled: bool,
    since: Option<String>,
    checked_parts: u64,
    unchecked_parts: u64,
    /// The time before which nothing was checked, because a region has lost old rows.
    unchecked_before: Option<String>,
    payments: Vec<Payment>,
    /// The things that remain to be done apart from single payments.
    remaining: Vec<String>,
}

#[derive(Serialize)]
struct Payment {
    number: String,
    time: String,
    outcome: &'static str,
    /// True if the loss was dismissed with `quorate payments transactions --dismiss`.
    settled_by_hand: bool,
    obstacle: Option<String>,
    transfers: Vec<Leg>,
}

#[derive(Serialize)]
struct Leg {
    region: String,
    #[serde(flatten)]
    transfer: Booking,
    counter_entry: Option<Booking>,
}

#[derive(Serialize)]
struct Booking {
    id: String,
    ledger: u32,
    debit_account_id: String,
    credit_account_id: String,
    amount: String,
    /// For a correcting transfer, true if no earlier run has booked it.
    #[serde(skip_serializing_if = "Option::is_none")]
    new: Option<bool>,
}

impl Booking {
    fn new(transfer: &Transfer, new: Option<bool>) -> Self {
        Self {
            id: transfer.id.to_string(),
            ledger: transfer.ledger.get(),
            debit_account_id: transfer.debit_account_id.to_string(),
            credit_account_id: transfer.credit_account_id.to_string(),
            amount: transfer.amount.to_string(),
            new,
        }
    }

    fn text(&self) -> String {
        format!(
            "{} of {} from account {} to {} in ledger {}",
            self.id, self.amount, self.debit_account_id, self.credit_account_id, self.ledger
        )
    }
}

impl ReconcileReport {
    pub(super) fn new(map: &Regions, found: &reconcile::Report, options: Options) -> Self {
        let name = |cluster| map.of_cluster(cluster).map_or("", |region| &region.name);
        let leg = |leg: &reconcile::Leg| Leg {
            region: name(address::cluster(leg.group)).to_owned(),
            transfer: Booking::new(&leg.transfer, None),
            counter_entry: (leg.entry)
                .map(|entry| Booking::new(&entry.transfer, Some(entry.is_new))),
        };
        let payment = |case: &reconcile::Case| Payment {
            number: case.number.to_string(),
            time: display_instant(case.timestamp),
            outcome: match case.outcome {
                Outcome::Posted => "posted",
                Outcome::Voided => "voided",
                _ => "partial",
            },
            settled_by_hand: case.is_settled_by_hand,
            obstacle: case.obstacle.as_ref().map(ToString::to_string),
            transfers: case.legs.iter().map(leg).collect(),
        };
        let missed = found.missed.map(display_instant).map(|time| {
            format!("a partner lacks a payment of {time}, which is before the period; give an earlier --since")
        });
        let undismissed = found.undismissed.iter().map(|(cluster, partner)| {
            format!(
                "region {} still reports that cluster {partner} went back; run this command again",
                name(*cluster)
            )
        });
        let unknown = found.unknown.iter().map(|cluster| {
            format!("the payments with cluster {cluster} were not checked, because the map lacks it; name it in `succeeds` or in `lost`")
        });
        let remaining: Vec<String> = unknown.chain(missed).chain(undismissed).collect();
        let needs_writes = |case: &reconcile::Case| {
            let mut entries = case.legs.iter().filter_map(|leg| leg.entry);
            case.outcome != Outcome::Partial || entries.any(|entry| entry.is_new)
        };
        let is_left = options.is_dry_run && found.cases.iter().any(needs_writes);
        Self {
            schema_version: SCHEMA_VERSION,
            dry_run: options.is_dry_run,
            settled: found.is_settled() && remaining.is_empty() && !is_left,
            since: (options.since > 0).then(|| display_instant(options.since)),
            checked_parts: found.checked,
            unchecked_parts: found.unchecked,
            unchecked_before: found.lost_before.map(display_instant),
            payments: found.cases.iter().map(payment).collect(),
            remaining,
        }
    }
}

pub(super) fn render(report: &ReconcileReport) -> String {
    let mut text = String::new();
    // Payments with an obstacle come first, so that the limit on lines does not hide them.
    let mut payments: Vec<&Payment> = report.payments.iter().collect();
    payments.sort_by_key(|payment| payment.obstacle.is_none());
    for payment in payments.iter().take(CASES_MAX) {
        render_payment(&mut text, payment);
    }
    if let more @ 1.. = payments.len().saturating_sub(CASES_MAX) {
        _ = writeln!(text, "and {more} more payments; --output json lists all");
    }
    let count = |outcome| payments.iter().filter(|one| one.outcome == outcome).count();
    let period = (report.since.as_ref()).map_or("in the whole history".to_owned(), |time| {
        format!("since {time}")
    });
    _ = writeln!(
        text,
        "parts of payments checked {period}: {}; payments posted: {}, voided: {}, partial: {}",
        report.checked_parts,
        count("posted"),
        count("voided"),
        count("partial")
    );
    if report.unchecked_parts > 0 {
        let count = report.unchecked_parts;
        _ = writeln!(
            text,
            "parts not checked, from below level 5 or with a region that the map lacks: {count}"
        );
    }
    if let Some(time) = &report.unchecked_before {
        _ = writeln!(
            text,
            "payments before {time} were not checked, because a region has accepted the loss of old rows"
        );
    }
    report
        .remaining
        .iter()
        .for_each(|line| _ = writeln!(text, "{line}"));
    text + match (report.settled, report.dry_run) {
        (true, _) => "all is settled\n",
        (false, true) => "not settled: this was a dry run, which changed nothing\n",
        (false, false) => "not settled: remove the causes above, and run the same command again\n",
    }
}

fn render_payment(text: &mut String, payment: &Payment) {
    _ = writeln!(
        text,
        "{}  payment {}: {}",
        payment.time, payment.number, payment.outcome
    );
    for leg in &payment.transfers {
        _ = writeln!(text, "  {}: transfer {}", leg.region, leg.transfer.text());
        if let Some(entry) = &leg.counter_entry {
            let when = if entry.new == Some(true) {
                ""
            } else {
                ", booked earlier"
            };
            _ = writeln!(
                text,
                "  {}: counter-entry {}{when}",
                leg.region,
                entry.text()
            );
        }
    }
    if payment.settled_by_hand {
        *text += "  not booked: its loss was dismissed as settled by hand\n";
    }
    if let Some(obstacle) = &payment.obstacle {
        _ = writeln!(text, "  not settled: {obstacle}");
    }
}
