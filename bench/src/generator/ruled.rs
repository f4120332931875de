//! Signs and installs the ledger rules under which a benchmark runs.

use std::fmt::Write;
use std::io;
use std::ops::Range;
use std::time::Duration;

use engine::{Client, GroupId};
use ledger::instruction::operation::PUT_RULES;
use rulebook::file::File;
use rulebook::{keys, stored};
use rules::limits::LEDGER_RULES_MAX;
use rules::version::SigningKey;

use crate::basics::clock::{Clock, nanos};
use crate::basics::error::BenchError;
use crate::basics::progress::Phase;
use crate::basics::ticker::Ticker;
use crate::generator::workload::CODE;
use crate::nodes::access::{Access, tls};

const POLL_NS: u64 = 20_000_000;
/// The first code that no workload gives to its transfers or accounts.
const UNUSED_CODE: usize = 100;

/// Returns the header of a rules file, which precedes the clients' rights and the rules.
fn head(cluster: u64, approvers: &[SigningKey]) -> String {
    let mut text =
        format!("cluster = \"{cluster}\"\nversion = 1\nfrom = 2000-01-01T00:00:00Z\n[approvers]\n");
    for (at, key) in approvers.iter().enumerate() {
        _ = writeln!(
            text,
            "approver-{at} = \"{}\"",
            keys::public_text(&key.public())
        );
    }
    text
}

/// Returns the rules for `quorate bench --with-rules`. Their number is the maximum that a ledger
/// allows. One of them tracks a daily total for every account. No rule refuses a transfer of the load.
pub(crate) fn many(target: &Access, ledgers: Range<u32>) -> String {
    let (client, ledgers) = (target.client_name(), Vec::from_iter(ledgers));
    let mut text = format!(
        "[clients]\n{client} = {{ read = \"*\", pay = {ledgers:?}, open = {ledgers:?} }}\n"
    );
    for at in 0..LEDGER_RULES_MAX {
        let (other, high) = (UNUSED_CODE + at, (1_u64 << 40) + at as u64);
        let (when, demand) = match at % 6 {
            _ if at == 0 => (
                format!("codes = [{CODE}]"),
                format!(
                    "total = {{ most = {}, per = \"account\", every = \"day\", begins = \"00:00Z\" }}",
                    i64::MAX
                ),
            ),
            0 => (
                format!("debit_marks = [\"mark-{at}\"]"),
                "refuse = true".to_owned(),
            ),
            1 => (
                format!("credit_marks = [\"mark-{at}\"]"),
                "refuse = true".to_owned(),
            ),
            2 => (
                format!("codes = [{other}]"),
                "filled = [\"user_data_128\"]".to_owned(),
            ),
            3 => (
                format!("debit_codes = [{CODE}], credit_codes = [{other}]"),
                "refuse = true".to_owned(),
            ),
            4 => (
                format!("amount_above = {high}"),
                format!("released_by = [\"{client}\"]"),
            ),
            _ => (
                format!("debit_codes = [{other}], amount_above = 10"),
                "empty = [\"user_data_64\"]".to_owned(),
            ),
        };
        _ = writeln!(
            text,
            "[[rule]]\nname = \"rule {at}\"\nwhen = {{ ledgers = {ledgers:?}, {when} }}\n{demand}"
        );
    }
    text
}

/// Installs the rules, and waits until they are in force in every group.
pub(crate) fn put(
    target: Access,
    rules: &str,
    clock: Clock,
    limit: Duration,
) -> Result<(), BenchError> {
    let failed =
        |cause: &dyn ToString| BenchError::io("put the rules")(io::Error::other(cause.to_string()));
    let approvers = [1, 2, 3].map(|seed| SigningKey::from_seed(&[seed; 32]));
    let mut version = File::parse((head(target.cluster, &approvers) + rules).as_bytes())
        .expect("the file is valid")
        .version;
    approvers.iter().for_each(|key| version.sign(key));
    let mut client = Client::new(target.layout(), clock.started_unix_ms().into());
    if let Some(keys) = target.keys {
        client = client.with_tls(tls(&keys.of_node(1))?);
    }
    client.set_patience(limit);
    client
        .request(GroupId(0), PUT_RULES, version.encode())
        .map_err(|error| failed(&error))?;
    let (deadline, ticker) = (
        clock.now().saturating_add(nanos(limit)),
        Ticker::every(POLL_NS)?,
    );
    for group in 0..target.groups.into() {
        while stored::version(&mut client, group, 0)
            .map_err(|error| failed(&error))?
            .0
            .in_force
            == 0
        {
            if clock.now() > deadline {
                let (phase, missing) = (
                    Phase::Accounts,
                    format!("the rules are not in force in group {group}"),
                );
                return Err(BenchError::Late {
                    phase,
                    limit,
                    missing,
                });
            }
            ticker.wait();
        }
    }
    Ok(())
}
