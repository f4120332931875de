//! The four ways in which users reach the ledger, behind one trait.

use std::collections::BTreeMap;
use std::net::TcpStream;

use engine::{
    Account, CreateTransferStatus as Status, LedgerClient, LedgerClientError, Transfer,
    TransferFlags,
};
use foundation::split_mix::SplitMix64;
use ledger::filter::AccountFilter;
use net::tigerbeetle::batches::Batches;
use net::tigerbeetle::operation::{GET_ACCOUNT_TRANSFERS, LOOKUP_ACCOUNTS, LOOKUP_TRANSFERS};
use rustls::{ClientConnection, StreamOwned};
use serde_json::{Value, json};
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use super::deployment::{Deployment, Node, SHOP};
use super::model::{Balances, DOLLARS, Row, row_of};
use crate::caller::{Caller, batch};
use crate::http::client::Http;
use crate::processes::{TIMEOUT, eventually, results_of};
use crate::regions::bank::look_up;
use crate::shell::Shell;

const LINES_MAX: u32 = 8_000;
pub(super) const ROW_FIELDS: [&str; 4] = ["id", "debit_account_id", "credit_account_id", "amount"];
pub(super) const BALANCE_FIELDS: [&str; 4] = [
    "debits_pending",
    "debits_posted",
    "credits_pending",
    "credits_posted",
];

pub(super) trait Interface {
    fn name(&self) -> &'static str;

    /// Returns whether the manual promises that this interface can send the chain.
    fn takes(&self, _chain: &[Transfer]) -> bool {
        true
    }

    /// Sends a chain, and returns its outcome: success, or the status of the transfer that made it fail.
    fn send(&mut self, chain: &[Transfer]) -> String;

    fn accounts(&mut self, ids: &[u128]) -> BTreeMap<u128, Balances>;

    /// Returns those of the transfers that exist, each with its timestamp.
    fn transfers(&mut self, ids: &[u128]) -> Vec<(Row, u64)>;

    /// Returns the ids of an account's transfers.
    fn statement(&mut self, account: u128) -> Vec<u128>;
}

/// Connects through every interface, to a random node and in a random order.
pub(super) fn connect(deployment: &Deployment, random: &mut SplitMix64) -> Vec<Box<dyn Interface>> {
    let node = &deployment.nodes[random.below(deployment.nodes.len() as u64) as usize];
    let mut http = http_of(deployment, node, SHOP);
    // Send a request at once, because a connection times out sooner before its first request than later.
    http.accounts(&[super::features::CASH]);
    let mut all: Vec<Box<dyn Interface>> = vec![
        Box::new(node.caller(deployment.cluster)),
        Box::new(deployment.ledger_client(SHOP)),
        Box::new(http),
        Box::new(deployment.shell(SHOP)),
    ];
    let first = random.below(all.len() as u64) as usize;
    all.rotate_left(first);
    all
}

pub(super) fn http_of(
    deployment: &Deployment,
    node: &Node,
    holder: &str,
) -> Http<StreamOwned<ClientConnection, TcpStream>> {
    let tls = deployment.path(&deployment.certificates());
    crate::http::roles::connect_to(&node.host(), node.http, &tls, Some(holder))
}

fn is_local(chain: &[Transfer]) -> bool {
    chain.iter().all(|one| one.ledger != DOLLARS)
}

pub(super) fn deciding<'a>(statuses: impl IntoIterator<Item = &'a str>) -> String {
    let mut statuses = statuses.into_iter();
    let status = statuses.find(|one| *one != "linked_event_failed");
    status.expect("a transfer decides the chain").to_owned()
}

fn status_name(number: u32) -> &'static str {
    Status::from_number(number).expect("a status").name()
}

fn balances(accounts: &[Account]) -> BTreeMap<u128, Balances> {
    let of = |one: &Account| {
        let (debits, credits) = (one.debits_posted, one.credits_posted);
        let balances = [one.debits_pending, debits, one.credits_pending, credits];
        (one.id.get(), balances.map(u128::from))
    };
    accounts.iter().map(of).collect()
}

fn rows(transfers: &[Transfer]) -> Vec<(Row, u64)> {
    let of = |one: &Transfer| (row_of(one), one.timestamp.get());
    transfers.iter().map(of).collect()
}

fn filter(account: u128) -> AccountFilter {
    AccountFilter {
        account_id: account.into(),
        limit: LINES_MAX.into(),
        flags: (AccountFilter::DEBITS | AccountFilter::CREDITS).into(),
        ..AccountFilter::new_zeroed()
    }
}

/// Returns the value of a JSON number, or of a number in a JSON string.
#[track_caller]
pub(super) fn number(value: &Value) -> u128 {
    let number = value.to_string().trim_matches('"').parse();
    number.unwrap_or_else(|_| panic!("{value} is no number"))
}

#[track_caller]
pub(super) fn list(value: &Value) -> impl Iterator<Item = &Value> {
    let list = value.as_array();
    list.unwrap_or_else(|| panic!("{value} is no list")).iter()
}

fn balances_in(accounts: &Value) -> BTreeMap<u128, Balances> {
    let of = |one: &Value| {
        (
            number(&one["id"]),
            BALANCE_FIELDS.map(|it| number(&one[it])),
        )
    };
    list(accounts).map(of).collect()
}

/// Returns a transfer in the JSON form that the API and the files of `transfer load` use.
pub(super) fn to_json(transfer: &Transfer) -> Value {
    let flags = [
        (TransferFlags::LINKED, "linked"),
        (TransferFlags::PENDING, "pending"),
        (
            TransferFlags::POST_PENDING_TRANSFER,
            "post_pending_transfer",
        ),
        (
            TransferFlags::VOID_PENDING_TRANSFER,
            "void_pending_transfer",
        ),
    ];
    let flags = flags.iter().filter(|flag| transfer.flags().has(flag.0));
    let mut event = json!({
        "ledger": transfer.ledger.get(),
        "code": transfer.code.get(),
        "flags": Vec::from_iter(flags.map(|flag| flag.1)),
        "pending_id": transfer.pending_id.to_string(),
        "user_data_128": transfer.user_data_128.to_string(),
    });
    for (field, value) in ROW_FIELDS.into_iter().zip(row_of(transfer)) {
        event[field] = value.to_string().into();
    }
    event
}

impl Interface for Caller {
    fn name(&self) -> &'static str {
        "TigerBeetle's protocol"
    }

    fn send(&mut self, chain: &[Transfer]) -> String {
        deciding(self.create_transfers(chain).into_iter().map(status_name))
    }

    fn accounts(&mut self, ids: &[u128]) -> BTreeMap<u128, Balances> {
        balances(&look_up(self, LOOKUP_ACCOUNTS, ids))
    }

    fn transfers(&mut self, ids: &[u128]) -> Vec<(Row, u64)> {
        rows(&look_up(self, LOOKUP_TRANSFERS, ids))
    }

    fn statement(&mut self, account: u128) -> Vec<u128> {
        let body = batch(filter(account).as_bytes(), size_of::<AccountFilter>());
        let reply = self.request(GET_ACCOUNT_TRANSFERS, &body);
        let reply = Batches::parse(&reply, size_of::<Transfer>()).expect("results");
        let lines = <[Transfer]>::ref_from_bytes(reply.elements()).expect("transfers");
        lines.iter().map(|one| one.id.get()).collect()
    }
}

impl Interface for LedgerClient {
    fn name(&self) -> &'static str {
        "the Rust client"
    }

    fn takes(&self, chain: &[Transfer]) -> bool {
        is_local(chain)
    }

    fn send(&mut self, chain: &[Transfer]) -> String {
        // Every command with the same certificate registers sessions, which may evict this client's session. The test
        // then repeats the call, as an application would.
        let results = eventually(|| {
            let call = self.create_transfers(chain);
            match call.and_then(|pending| pending.wait_for(TIMEOUT)) {
                Err(error @ LedgerClientError::Forgotten) => Err(error.to_string()),
                results => Ok(results.expect("an answer")),
            }
        });
        deciding(results.iter().map(|one| status_name(one.status.get())))
    }

    fn accounts(&mut self, ids: &[u128]) -> BTreeMap<u128, Balances> {
        balances(&results_of(self.lookup_accounts(ids)))
    }

    fn transfers(&mut self, ids: &[u128]) -> Vec<(Row, u64)> {
        rows(&results_of(self.lookup_transfers(ids)))
    }

    fn statement(&mut self, account: u128) -> Vec<u128> {
        let lines = results_of(self.account_transfers(&filter(account)));
        lines.iter().map(|one| one.id.get()).collect()
    }
}

impl Interface for Http<StreamOwned<ClientConnection, TcpStream>> {
    fn name(&self) -> &'static str {
        "HTTP"
    }

    fn send(&mut self, chain: &[Transfer]) -> String {
        let events = Value::from_iter(chain.iter().map(to_json));
        let statuses = self.write("/v1/transfers?timeout_ms=60000", &events);
        deciding(statuses.iter().map(String::as_str))
    }

    fn accounts(&mut self, ids: &[u128]) -> BTreeMap<u128, Balances> {
        let ids = Value::from_iter(ids.iter().map(u128::to_string));
        balances_in(&self.post("/v1/lookup/accounts?timeout_ms=60000", &ids))
    }

    fn transfers(&mut self, ids: &[u128]) -> Vec<(Row, u64)> {
        let ids = Value::from_iter(ids.iter().map(u128::to_string));
        let of = |one: &Value| {
            let row = ROW_FIELDS.map(|field| number(&one[field]));
            (row, number(&one["timestamp"]) as u64)
        };
        let found = self.post("/v1/lookup/transfers?timeout_ms=60000", &ids);
        list(&found).map(of).collect()
    }

    fn statement(&mut self, account: u128) -> Vec<u128> {
        let path = format!("/v1/accounts/{account}/transfers?limit={LINES_MAX}&timeout_ms=60000");
        let lines = self.get(&path);
        list(&lines).map(|one| number(&one["id"])).collect()
    }
}

fn words(ids: &[u128]) -> String {
    Vec::from_iter(ids.iter().map(u128::to_string)).join(" ")
}

impl Interface for Shell {
    fn name(&self) -> &'static str {
        "the commands"
    }

    fn takes(&self, chain: &[Transfer]) -> bool {
        is_local(chain)
    }

    fn send(&mut self, chain: &[Transfer]) -> String {
        let report = self.load(chain);
        let refused =
            Vec::from_iter(list(&report["refused"]).filter_map(|it| it["status"].as_str()));
        match refused.is_empty() {
            false => deciding(refused),
            true if report["ledgers"][0]["existed"] == 0 => "created".to_owned(),
            true => "exists".to_owned(),
        }
    }

    fn accounts(&mut self, ids: &[u128]) -> BTreeMap<u128, Balances> {
        balances_in(&self.json(&format!("account show {}", words(ids)))["accounts"])
    }

    /// The command fails if any transfer is missing, and the result is then empty.
    fn transfers(&mut self, ids: &[u128]) -> Vec<(Row, u64)> {
        let report = self.report(&format!("transfer show {}", words(ids))).1;
        if report["error"]["code"] == "E4100" {
            return Vec::new();
        }
        let of = |one: &Value| {
            let time = one["time"].as_str().expect("a time");
            let time: jiff::Timestamp = time.parse().expect("a time");
            let row = ROW_FIELDS.map(|field| number(&one[field]));
            (row, time.as_nanosecond() as u64)
        };
        list(&report["transfers"]).map(of).collect()
    }

    fn statement(&mut self, account: u128) -> Vec<u128> {
        let text = self.text(&format!("account statement {account} --output csv"));
        let id = |line: &str| {
            line.split(',')
                .nth(2)?
                .trim_matches(['"', '\''])
                .parse()
                .ok()
        };
        text.lines().filter_map(id).collect()
    }
}

impl Shell {
    /// Loads a file with these transfers, and returns the command's report.
    pub(super) fn load(&self, transfers: &[Transfer]) -> Value {
        let lines = String::from_iter(transfers.iter().map(|one| format!("{}\n", to_json(one))));
        std::fs::write(self.base.join("rows.jsonl"), lines).expect("it is writable");
        self.report("transfer load rows.jsonl").1
    }
}
