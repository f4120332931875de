//! The feature "details and transactions": attachments, value dates, a defined ledger and the states of holds.

use std::path::Path;

use engine::Transfer;
use serde_json::{Value, json};

use super::Bank;
use super::deployment::{SHOP, TELLER};
use super::features::{CASH, CUSTOMER, MERCHANT, PENNILESS};
use super::interfaces::{http_of, list, number};
use super::model::EUROS;
use crate::export;
use crate::http::client::JSON;
use crate::processes::files_below;
use crate::rules::border::has_bytes;

const SECRET: &str = "a-secret-purpose";
const TRANSACTIONS: &str = "/v1/transactions?amounts=decimal&timeout_ms=60000";
/// The id of a transaction that is refused.
const REFUSED: u128 = 1 << 70;

fn transaction(id: u128, payer: u128, amount: &str) -> Value {
    json!({
        "id": id.to_string(), "description": format!("{SECRET} {id} ").repeat(20), "value_date": "2020-02-29",
        "legs": [{ "debit_account_id": payer, "credit_account_id": MERCHANT, "amount": amount }],
    })
}

pub(super) fn define(bank: &mut Bank) {
    let shell = bank.deployment.shell(SHOP);
    shell.text(&format!(
        "account ledger {EUROS} --name Euro --currency EUR --scale 2"
    ));
    for account in [MERCHANT, CUSTOMER, CASH] {
        shell.text(&format!(
            "account describe {account} --description {SECRET}-0"
        ));
    }
    shell.text(&format!("account describe {CASH} --erase"));
}

/// Gives the penniless account a description. It is to be erased, so the next [`exercise`] must not find it.
pub(super) fn describe(bank: &Bank) {
    let line = format!("account describe {PENNILESS} --description {SECRET}-erased");
    bank.deployment.shell(SHOP).text(&line);
}

/// Erases the description of [`describe`].
pub(super) fn erase(bank: &Bank) {
    let line = format!("account describe {PENNILESS} --erase");
    bank.deployment.shell(SHOP).text(&line);
}

pub(super) fn exercise(bank: &mut Bank) {
    let (deployment, round) = (&bank.deployment, bank.memory.described.len());
    let (mut http, shell) = (
        http_of(deployment, &deployment.nodes[0], SHOP),
        deployment.shell(SHOP),
    );
    let accounts = http.post(
        "/v1/lookup/accounts?details=true&timeout_ms=60000",
        &json!([MERCHANT, CUSTOMER, CASH, PENNILESS]),
    );
    let found = Value::from_iter(list(&accounts).map(|one| one["description"].clone()));
    assert_eq!(
        found,
        json!([
            format!("{SECRET}-0"),
            format!("{SECRET}-{round}"),
            null,
            null
        ])
    );
    shell.text(&format!(
        "account describe {CUSTOMER} --description {SECRET}-{}",
        round + 1
    ));

    let new = bank.model.transfer(CASH, MERCHANT, 150);
    bank.model.record(new);
    bank.memory.described.push(new);
    let ends = [
        bank.memory.described[0],
        bank.memory.described[round.saturating_sub(1)],
        new,
    ];
    for id in ends.map(|one| one.id.get()) {
        let sent = transaction(id, CASH, "1.50");
        let reply = http.post(TRANSACTIONS, &sent);
        assert_eq!(
            (&reply["status"], &reply["description"]),
            (&json!("booked"), &sent["description"])
        );
        assert_eq!(
            http.request(
                &format!("POST {TRANSACTIONS}"),
                JSON,
                &transaction(id, CASH, "1.51").to_string()
            )
            .0,
            409
        );
        assert_contains!(
            shell.text(&format!("transfer show {id} --details --output csv")),
            SECRET
        );
    }
    assert_eq!(
        http.post(TRANSACTIONS, &transaction(REFUSED, PENNILESS, "1"))["reason"],
        "exceeds_credits"
    );

    check_reads(bank);
}

fn check_reads(bank: &Bank) {
    let deployment = &bank.deployment;
    let mut http = http_of(deployment, &deployment.nodes[0], SHOP);
    let read = |holder, transfers: &[Transfer]| {
        let client = deployment.ledger_client(holder);
        client
            .transfer_details(transfers)
            .wait()
            .expect("an answer")
    };
    assert!(read(SHOP, &bank.memory.described).iter().all(|one| {
        one.as_ref()
            .is_some_and(|one| one.value_date == 1_582_934_400_000_000_000)
    }));
    assert!(
        read(TELLER, &bank.memory.described)
            .iter()
            .all(Option::is_none)
    );
    let holds = http.get(&format!("/v1/accounts/{CUSTOMER}/holds?timeout_ms=60000"));
    assert!(
        list(&holds).map(|one| number(&one["id"])).eq(bank
            .memory
            .holds
            .iter()
            .map(|one| one.id.get())),
        "{holds}"
    );
    let posts = Vec::from_iter(
        bank.model
            .transfers
            .iter()
            .filter(|one| one.pending_id != 0),
    );
    let ended = read(
        SHOP,
        &Vec::from_iter(
            posts
                .iter()
                .map(|one| Transfer::new(one.pending_id.get(), EUROS, 0)),
        ),
    );
    assert!(
        ended
            .into_iter()
            .flatten()
            .map(|one| one.ended_by)
            .eq(posts.iter().map(|one| one.id.get()))
    );
    let secret = SECRET.as_bytes().try_into().expect("it has 16 bytes");
    assert!(!has_bytes(
        &deployment.path(&deployment.nodes[0].folder),
        &[secret]
    ));
}

pub(super) fn check_export(bank: &Bank, lake: &Path) {
    if bank.memory.described.is_empty() {
        return;
    }
    let files = files_below(&lake.join("transfer_details"));
    let mut ids = Vec::from_iter(
        files
            .iter()
            .flat_map(|file| export::rows_in(file))
            .map(|row| export::number(&row, "id")),
    );
    ids.sort_unstable();
    let mut expected = Vec::from_iter(bank.memory.described.iter().map(|one| one.id.get()));
    expected.extend(bank.memory.customers.iter().flat_map(|all| &all.described));
    expected.sort_unstable();
    assert_eq!(ids, expected);
}
