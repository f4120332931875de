//! Tests that the tables in `docs/reference/ledger.md` and `docs/reference/statuses.md` list every
//! operation, flag and status exactly once.

use ledger::account::AccountFlags;
use ledger::customers::{MarkedFilter, TotalsFilter};
use ledger::instruction::operation::{ADOPT_RULES, PUT_RULES};
use ledger::instruction::operation::{PROPOSE_REASSIGNMENT, REASSIGN};
use ledger::ledger::Ledger;
use ledger::limits::Limits;
use ledger::operations::{OPERATIONS, Operation};
use ledger::status::{CreateAccountStatus, CreateTransferStatus, CreditLimitStatus};
use ledger::transfer::TransferFlags;
use machine::state_machine::{Admission, StateMachine};

const LEDGER: &str = include_str!("../../../docs/reference/ledger.md");
const STATUSES: &str = include_str!("../../../docs/reference/statuses.md");

/// Returns the cells of each table row in the section with this heading, without the header row.
fn table(page: &'static str, heading: &str) -> Vec<Vec<&'static str>> {
    let (_, section) = page
        .split_once(&format!("\n## {heading}\n"))
        .unwrap_or_else(|| panic!("there is a section {heading}"));
    let section = section.split("\n## ").next().unwrap_or_default();
    section
        .lines()
        .filter_map(|line| line.strip_prefix("| ")?.strip_suffix('|'))
        .map(|line| {
            line.split(" | ")
                .map(|cell| cell.trim().trim_matches('`'))
                .collect()
        })
        .skip(1)
        .collect()
}

fn number(cell: &str) -> u32 {
    cell.parse()
        .unwrap_or_else(|_| panic!("{cell} is a number"))
}

fn check_statuses(heading: &str, expected: Vec<(u32, &str)>) {
    let rows = table(STATUSES, heading);
    let reported: Vec<(u32, &str)> = rows.iter().map(|row| (number(row[1]), row[0])).collect();
    assert_eq!(
        reported, expected,
        "{heading}: numbers and names, in order of precedence"
    );
}

#[test]
fn every_status_stands_in_its_table_in_order_of_precedence() {
    let accounts = CreateAccountStatus::ALL.iter();
    let accounts = accounts.map(|status| (status.number(), status.name()));
    check_statuses("Accounts", accounts.collect());
    let transfers = CreateTransferStatus::ALL.iter();
    let transfers = transfers.map(|status| (status.number(), status.name()));
    check_statuses("Transfers", transfers.collect());
}

#[test]
fn every_status_of_a_credit_limit_stands_in_its_table() {
    let changes = CreditLimitStatus::ALL.iter();
    let changes = changes.map(|status| (status.number(), status.name()));
    check_statuses("Credit limits", changes.collect());
}

#[test]
fn every_flag_stands_in_its_table() {
    for (heading, reserved) in [
        ("Account flags", AccountFlags::RESERVED.0),
        ("Transfer flags", TransferFlags::RESERVED.0),
    ] {
        let rows = table(LEDGER, heading);
        let named = rows
            .iter()
            .fold(0_u16, |bits, row| bits | 1 << number(row[0]));
        assert_eq!(named, !reserved, "{heading}");
        assert_eq!(
            rows.len() as u32,
            named.count_ones(),
            "{heading}: each once"
        );
    }
}

#[test]
fn every_operation_stands_in_its_table() {
    let rows = table(LEDGER, "Operations");
    let mut reported: Vec<(u32, &str)> = rows.iter().map(|row| (number(row[0]), row[1])).collect();
    let names: Vec<String> = OPERATIONS
        .iter()
        .map(|row| row.name.to_lowercase())
        .collect();
    let numbers = OPERATIONS.iter().map(|row| u32::from(row.number));
    let mut known: Vec<(u32, &str)> = numbers.zip(names.iter().map(String::as_str)).collect();
    known.sort_unstable();
    reported.sort_unstable();
    assert_eq!(reported, known);
}

/// Checks that an operation is admitted to the log exactly if the table of operations marks it as a
/// write.
#[test]
fn a_row_decides_whether_an_operation_enters_the_log() {
    let mut ledger = Ledger::new(Limits::default()).expect("valid limits");
    ledger.raise(u8::MAX);
    // These operations are admitted only with a valid version of the rules or of the directory of
    // ledgers. `rule_decisions.rs` and `splits.rs` test them.
    let versions = [PUT_RULES, ADOPT_RULES, PROPOSE_REASSIGNMENT, REASSIGN];
    for number in (0..=u8::MAX).filter(|number| !versions.contains(number)) {
        let admitted = |body: &[u8]| ledger.admit(number, body).ok();
        let (marked, totals) = (size_of::<MarkedFilter>(), size_of::<TotalsFilter>());
        let bodies = [0, 8, 16, 32, 48, 64, 96, 128, 192, marked, totals].map(|bytes| {
            let mut body = vec![0; bytes];
            // A transaction request needs a non-zero transaction number, and a reserve request also
            // needs one event.
            if let Some(byte) = body.get_mut(15) {
                *byte = 1;
            }
            if let Some(byte) = body.get_mut(32).filter(|_| bytes == 192) {
                *byte = 1;
            }
            body
        });
        let found = bodies
            .iter()
            .find_map(|body| admitted(body))
            .or_else(|| admitted(&[0; 16]));
        let expected = Operation::find(number).map(|row| match row.writes {
            true => Admission::Write,
            false => Admission::Read,
        });
        assert_eq!(found, expected, "operation {number}");
    }
}
