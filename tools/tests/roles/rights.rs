//! Sends every operation of the ledger's table with a certificate whose rights exclude two ledgers,
//! through a core, through the gateway behind the proxy, and through the HTTP API.

use std::io::{Read, Write};
use std::net::TcpListener;

use engine::{Account, AccountFlags, Client, GroupId, Holder, Transfer, TransferFlags};
use ledger::amendment::Amendment;
use ledger::change::{ChangeEventsFilter, ChangesFilter};
use ledger::credit_limit::{CreditLimit, CreditLimitFilter};
use ledger::customers::{MarkedFilter, Name, TotalsFilter};
use ledger::cut::GroupCut;
use ledger::detail_lookup::DetailKey;
use ledger::filter::{AccountFilter, QueryFilter, TransferFilter};
use ledger::instruction::operation::GET_DIRECTORY;
use ledger::instruction::operation::*;
use ledger::ledger_state::StateChange;
use ledger::operations::{Body, OPERATIONS, Operation};
use ledger::period::{Moment, SumsFilter};
use ledger::pieces;
use ledger::transaction::Reserve;
use ledger::trial::TrialBalance;
use net::tls::name::Label;
use rules::trail::Subject;
use serde_json::json;
use zerocopy::{FromZeros, IntoBytes};

use super::*;
use crate::caller::{Caller, batch};
use crate::http::client::{Http, JSON};
use crate::processes::results_of;
use crate::rules::Office;

/// A value that reveals a leak. It is the amount or a balance in every row of a forbidden ledger, and
/// also the id of a marked owner.
const SECRET: u128 = 0x5EC2_E75E_C2E7;
/// The id of an account, and that of a transfer, in the forbidden ledger 2.
const HIDDEN: u128 = 20;

const RULES: &str = "[residency]\nsites = ['Pune']
[clients]
wide = { read = '*', pay = '*', open = '*', credit = '*', mark = '*' }
narrow = { read = [4], pay = [4], open = [4], credit = [4], mark = [4], unmark = [4], count = [4] }
[[rule]]\nname = 'sum'\nwhen = { ledgers = [2] }\ntotal = { most = 900_000_000_000_000, per = 'owner', last = '30 days' }
[[rule]]\nname = 'frozen'\nwhen = { debit_marks = ['frozen'] }\nrefuse = true\n";

/// The reads that every client may send, because they show no row.
const WITHOUT_ROWS: [u8; 10] = [
    GET_LIMITS,
    GET_DIRECTORY,
    GET_RESIDENCY,
    FIND_USED_IDS,
    CHECK_ACCOUNT_IDS,
    CHECK_TRANSFER_IDS,
    EXAMINE_TRANSFERS,
    EXAMINE_ACCOUNTS,
    EXAMINE_CREDIT_LIMITS,
    GET_UNIQUE_IDS,
];

fn definition(name: &str) -> engine::LedgerDefinition {
    engine::LedgerDefinition::new(2, name, "EUR", 2).expect("it is valid")
}

/// Fills the forbidden ledgers 2 and 3, which lie in different groups, and the permitted ledger 4.
fn open() -> Bank {
    let bank = Bank::open(
        &["client wide", "client narrow", "auditor a"],
        Security::default(),
    );
    let flags = format!(
        "--cluster {CLUSTER} --addresses {} --tls tls/operator-admin",
        bank.address()
    );
    Office::open(Shell::new(bank.base.path()).with(&flags), CLUSTER).put(1, RULES);
    let (client, flags) = (
        bank.client("client-wide"),
        AccountFlags::HISTORY | AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS,
    );
    let mut chain = Vec::new();
    for (ledger, amount) in [(2, SECRET), (3, SECRET), (4, 7)] {
        let id = u128::from(10 * ledger);
        let accounts = [
            Account {
                flags: flags.0.into(),
                user_data_128: id.into(),
                ..Account::new(id, ledger, 1)
            },
            Account::new(id + 1, ledger, 1),
        ];
        let limit = CreditLimit {
            id: (id + 2).into(),
            account_id: id.into(),
            amount: amount.into(),
            ledger: ledger.into(),
            ..CreditLimit::default()
        };
        results_of(client.create_accounts(&accounts));
        results_of(client.set_credit_limits(&[limit]));
        chain.push(
            Transfer::new(id, ledger, 1)
                .between(id, id + 1)
                .with_amount(amount),
        );
    }
    chain[0].flags = TransferFlags::LINKED.0.into();
    let results = results_of(client.create_transfers(&chain));
    assert!(results.iter().all(|one| one.is_created()));
    let hold = Transfer {
        user_data_128: SECRET.into(),
        ..Transfer::new(23, 2, 1)
            .between(HIDDEN, HIDDEN + 1)
            .pending(0)
    };
    results_of(client.create_transfers(&[hold]));
    results_of(client.replace_attachment(HIDDEN, 2, &SECRET.to_le_bytes()));
    results_of(client.define_ledger(&definition(&SECRET.to_string())));
    bank.run_as(
        "client-wide",
        &format!("rules mark frozen --owner {SECRET}"),
    );
    bank
}

/// Returns a request body that addresses the forbidden ledger, and whether the reply could contain that
/// ledger's rows.
fn body(row: &Operation) -> (Vec<u8>, bool) {
    macro_rules! filter {
        ($type:ty, $($($field:ident).+ = $value:expr),*) => {{
            let mut filter = <$type>::new_zeroed();
            $(filter.$($field).+.set($value);)*
            (filter.as_bytes().to_vec(), true)
        }};
    }
    let payment = Transfer::new(99, 2, 1)
        .between(HIDDEN, HIDDEN + 1)
        .with_amount(1);
    let write = |bytes: &[u8]| (bytes.to_vec(), false);
    match row.number {
        LOOKUP_ACCOUNTS | LOOKUP_TRANSFERS | LOOKUP_LOCAL_TRANSFERS => {
            (HIDDEN.to_le_bytes().to_vec(), true)
        }
        LOOKUP_DETAILS => {
            let subjects = [pieces::Subject::Account, pieces::Subject::Transfer];
            let keys = subjects.map(|of| DetailKey::new(of, HIDDEN, 0));
            (keys.as_bytes().to_vec(), true)
        }
        GET_CUT => (NOW.accounts(&[HIDDEN]), true),
        GET_TRIAL_BALANCE => (trial_balance_of_hidden_ledger(), true),
        PUT_ATTACHMENTS => write(&changes_of_details()),
        GET_OPEN_HOLDS | GET_ACCOUNT_TRANSFERS | GET_ACCOUNT_BALANCES => filter!(
            AccountFilter,
            account_id = HIDDEN,
            limit = 9,
            flags = AccountFilter::DEBITS
        ),
        QUERY_ACCOUNTS | QUERY_TRANSFERS => filter!(QueryFilter, limit = 9),
        FIND_TRANSFERS => filter!(TransferFilter, query.limit = 9, query.ledger = 2),
        GET_CHANGE_EVENTS => filter!(ChangeEventsFilter, limit = 9),
        GET_CHANGES => filter!(ChangesFilter, limit = 99),
        GET_BALANCES_AT => filter!(Moment, account_id = HIDDEN),
        GET_ACCOUNT_SUMS => filter!(SumsFilter, account_id = HIDDEN, limit = 9),
        GET_CREDIT_LIMITS => filter!(CreditLimitFilter, account_id = HIDDEN, limit = 9),
        GET_MARKED => {
            let filter = MarkedFilter::new(Name::new("frozen").expect("a name"), true, 0);
            (filter.as_bytes().to_vec(), true)
        }
        GET_TOTALS => (TotalsFilter::new(HIDDEN, true, 0).as_bytes().to_vec(), true),
        CREATE_ACCOUNTS => write(Account::new(99, 2, 1).as_bytes()),
        CREATE_TRANSFERS => write(payment.as_bytes()),
        SET_CREDIT_LIMITS => {
            write(&filter!(CreditLimit, id = 98, account_id = HIDDEN, ledger = 2).0)
        }
        AMEND_ACCOUNTS => write(
            Amendment::new(Subject::Mark, 97, (HIDDEN, 2), "frozen", 0)
                .expect("it is valid")
                .as_bytes(),
        ),
        RESERVE => write(
            &[
                &filter!(Reserve, number = 1 << 64, events = 1).0[..],
                payment.with_amount(2).as_bytes(),
            ]
            .concat(),
        ),
        PULSE | RESOLVE | CLOSE_TIME | GET_LIMITS | ANNOUNCE_IDS => {
            write(&super::operations::bodies(row).swap_remove(0))
        }
        // The remaining reads cannot leave out single ledgers, so they must be refused.
        _ if !row.writes => write(&super::operations::bodies(row).swap_remove(0)),
        _ => panic!("{} needs a body in this test", row.name),
    }
}

const NOW: GroupCut = GroupCut {
    time: u64::MAX,
    late: Vec::new(),
};

fn trial_balance_of_hidden_ledger() -> Vec<u8> {
    let trial = TrialBalance::new(NOW, 2, true);
    trial.request().expect("it is new")
}

fn changes_of_details() -> Vec<u8> {
    let mut events = pieces::Events::default();
    events.replacement(HIDDEN, 2, b"other", [1; 16], 0);
    events.definition(&definition("other"), false);
    events.bytes
}

fn of_clients() -> impl Iterator<Item = &'static Operation> {
    let holder = Holder::Client(Label::new("wide").expect("a name"));
    OPERATIONS
        .iter()
        .filter(move |row| engine::access::allows(&holder, row.number))
}

fn has_secret(reply: &[u8]) -> bool {
    reply.windows(16).any(|bytes| bytes == SECRET.to_le_bytes())
}

/// Checks that the forbidden ledger is as it was made.
fn check_unchanged(bank: &Bank) {
    let client = bank.client("client-wide");
    let accounts = results_of(client.lookup_accounts(&[HIDDEN, 99]));
    assert_eq!(
        Vec::from_iter(
            accounts
                .iter()
                .map(|one| (one.debits_posted.get(), one.debits_pending.get()))
        ),
        [(SECRET, 0)]
    );
    let attachment = client
        .account_attachments(&[HIDDEN])
        .wait()
        .expect("answered");
    assert_eq!(attachment, [Some(SECRET.to_le_bytes().to_vec())]);
    let defined = client.ledger_definitions(&[2]).wait().expect("answered");
    assert_eq!(defined, [Some(definition(&SECRET.to_string()))]);
    let log = bank.run_as("auditor-a", "rules log");
    assert!(
        log.contains("client/narrow was refused by the rights")
            && !log.contains("client/narrow marked")
            && !log.contains("client/narrow set"),
        "{log}"
    );
    assert!(bank.run_as("auditor-a", "rules why 99").contains("may not"));
}

#[test]
fn no_operation_at_a_core_reaches_a_forbidden_ledger() {
    let bank = open();
    let [mut wide, mut narrow] = ["client-wide", "client-narrow"]
        .map(|name| Client::new(bank.server.layout().clone(), 1).with_tls(bank.tls(name)));
    // Only a node may send requests on behalf of another client.
    narrow.act_for(engine::Caller::new("client/wide"));
    let [seen, hidden] = [&mut wide, &mut narrow].map(|client| {
        let used = client.request(GroupId(0), FIND_USED_IDS, HIDDEN.to_le_bytes().to_vec());
        used.expect("answered")
    });
    assert_eq!(
        (&seen[..], &hidden[..]),
        (&HIDDEN.to_le_bytes()[..], &[][..])
    );
    for row in of_clients() {
        let (body, has_rows) = body(row);
        let reply = narrow.request(GroupId(0), row.number, body.clone());
        assert!(
            !reply.as_ref().is_ok_and(|reply| has_secret(reply)),
            "{}",
            row.name
        );
        assert!(
            row.writes || has_rows || WITHOUT_ROWS.contains(&row.number) || reply.is_err(),
            "{}",
            row.name
        );
        assert!(
            !has_rows
                || has_secret(
                    &wide
                        .request(GroupId(0), row.number, body)
                        .expect("answered")
                ),
            "{}",
            row.name
        );
    }
    let named = engine::Caller::new("client/wide")
        .expect("a name")
        .name(LOOKUP_ACCOUNTS, &HIDDEN.to_le_bytes());
    narrow.set_patience(std::time::Duration::from_secs(1));
    assert!(
        narrow
            .request(GroupId(0), machine::caller::NAMED, named)
            .is_err()
    );
    check_unchanged(&bank);
    assert_contains!(
        bank.run_as("auditor-a", "rules why 20"),
        "attachment of account 20"
    );
    let own = bank
        .client("client-narrow")
        .lookup_transfers(&[40])
        .expect("room")
        .wait();
    assert_eq!(own.expect("answered").len(), 1);
}

#[test]
fn no_operation_through_the_proxy_and_the_gateway_reaches_a_forbidden_ledger() {
    let bank = open();
    for (name, client) in [("wide", 1), ("narrow", 2)] {
        let listen = free_address(1);
        let mut command = quorate(&[
            "proxy",
            "--tls",
            &format!("tls/client-{name}"),
            "--gateways",
            &bank.gateway().to_string(),
        ]);
        let _proxy = crate::processes::KillOnDrop(
            command
                .args(["--listen", &listen.to_string()])
                .current_dir(bank.base.path())
                .spawn()
                .expect("it runs"),
        );
        drop(crate::http::client::dial(listen));
        let mut caller = Caller::connect(listen, client);
        caller.envelope.cluster = CLUSTER.into();
        caller.register();
        for row in of_clients().filter(|row| {
            (row.has_calls || row.number == GET_CHANGE_EVENTS) && (name == "narrow" || !row.writes)
        }) {
            let body = match row.body {
                Body::Elements { bytes, .. } | Body::Filter { bytes, .. } if row.has_calls => {
                    batch(&body(row).0, bytes)
                }
                _ => body(row).0,
            };
            assert_eq!(
                has_secret(&caller.request(row.number, &body)),
                name == "wide",
                "{name}: {}",
                row.name
            );
        }
    }
    check_unchanged(&bank);
}

#[test]
fn a_client_exports_within_the_residency_although_it_may_not_read_the_rules() {
    let bank = open();
    let flags = format!("--addresses {} --tls tls/", bank.address());
    let shell = Shell::new(bank.base.path()).with(&format!("{flags}client-wide"));
    let office = Office::open(shell, CLUSTER);
    office.expect(
        "export --out lake --location Virginia",
        1,
        "keep the data at Pune",
    );
    office.expect("export --out lake --location Pune", 0, "4 new transfers");
}

#[test]
fn an_export_fails_once_its_client_may_read_earlier_transfers_that_it_lacks() {
    let bank = open();
    let client = bank.client("client-wide");
    let pay = |id, ledger: u32| {
        let account = u128::from(10 * ledger);
        results_of(
            client.create_transfers(&[Transfer::new(id, ledger, 1).between(account + 1, account)]),
        );
    };
    let shell = |holder: &str| {
        let flags = format!(
            "--cluster {CLUSTER} --addresses {} --tls tls/{holder}",
            bank.address()
        );
        Shell::new(bank.base.path()).with(&flags)
    };
    let (office, mut versions) = (Office::open(shell("operator-admin"), CLUSTER), 2..);
    let mut export = |ledgers: &str, out: &str, code, part: &str| {
        let rules = RULES.replace("read = [4]", &format!("read = [{ledgers}]"));
        office.put(versions.next().expect("endless"), &rules);
        shell("client-narrow").ends(
            &format!("export --out {out} --location Pune"),
            code,
            &[part],
        );
    };
    let lack = "lacks earlier transfers of ledger 2";
    export("4", "small", 0, "1 new transfer");
    export("4, 9", "small", 0, "0 new transfers");
    export("2, 4", "small", 1, lack);

    // The rights shrink and grow again. The first time, the export misses no transfer meanwhile. The second time, it
    // misses one.
    pay(100, 4);
    export("2, 4", "whole", 0, "4 new transfers");
    for ledgers in ["4", "2, 4"] {
        export(ledgers, "whole", 0, "0 new transfers");
    }
    pay(101, 2);
    pay(102, 4);
    export("4", "whole", 0, "1 new transfer");
    export("2, 4", "whole", 1, lack);
}

#[test]
fn a_client_that_may_read_one_leg_of_an_exchange_sees_that_leg_alone() {
    let (bank, address) = (open(), free_address(1));
    let security = Security::default().with_tls(bank.tls("node-1"));
    let port = TcpListener::bind(address).expect("a free port");
    let _api = api::Api::start(port, &bank.server, &security).expect("it starts");
    let [mut wide, mut narrow] = ["client-wide", "client-narrow"].map(|name| {
        crate::http::roles::connect(address, &bank.base.path().join("tls"), Some(name))
    });
    let leg = |account: u64| json!({ "debit_account_id": account + 1, "credit_account_id": account, "amount": 0 });
    for (id, accounts) in [(70, [20, 40]), (71, [40, 20]), (72, [20, 30])] {
        let body = json!({ "id": id, "description": "Exchange", "legs": accounts.map(leg) });
        assert_eq!(wide.post("/v1/transactions", &body)["status"], "booked");
    }
    for id in [70, 71] {
        let part = narrow.get(&format!("/v1/transactions/{id}"));
        let facts = json!([part["status"], part["partial"], part["description"]]);
        assert_eq!(facts, json!(["booked", true, "Exchange"]));
        assert_eq!(
            crate::http::client::column(&part["legs"], "credit_account_id"),
            ["40"]
        );
        assert!(wide.get(&format!("/v1/transactions/{id}"))["partial"].is_null());
    }
    assert_eq!(narrow.request("GET /v1/transactions/72", "", "").0, 404);
}

#[test]
fn no_route_of_the_api_reaches_a_forbidden_ledger() {
    let (bank, address) = (open(), free_address(1));
    let security = Security::default().with_tls(bank.tls("node-1"));
    let _api = api::Api::start(
        TcpListener::bind(address).expect("a free port"),
        &bank.server,
        &security,
    )
    .expect("it starts");
    let [mut wide, mut narrow] = ["client-wide", "client-narrow"].map(|name| {
        crate::http::roles::connect(address, &bank.base.path().join("tls"), Some(name))
    });
    let transaction = body_of("post", "/v1/transactions")
        .0
        .replace("96", "25")
        .replace("text", &SECRET.to_string());
    wide.request("POST /v1/transactions", JSON, &transaction);
    let description = wide.get("/openapi.json");
    for (path, methods) in description["paths"].as_object().expect("a table") {
        let filled = path
            .replace("transactions/{id}", "transactions/25")
            .replace("holds/{id}", "holds/23")
            .replace("{ledger}/reopen", "2/reopen?timestamp_min=2020-01")
            .replace("{ledger}", "2")
            .replace("{id}", "20")
            .replace("{account_id}", "20")
            .replace("{name}", "frozen")
            .replace("{group}", "0");
        for method in methods.as_object().expect("a table").keys() {
            let (body, has_rows) = body_of(method, path);
            let (line, json) = (format!("{} {filled}", method.to_uppercase()), JSON);
            let (status, reply) = narrow.request(&line, json, body);
            assert!(
                !reply.to_string().contains(&SECRET.to_string()) && status < 500,
                "{line}: {reply}"
            );
            assert!(
                status == 403 || !path.ends_with("audit") && !path.contains("refusals"),
                "{line}"
            );
            assert!(
                !has_rows
                    || wide
                        .request(&line, json, body)
                        .1
                        .to_string()
                        .contains(&SECRET.to_string()),
                "{line}"
            );
        }
    }
    check_unchanged(&bank);
    assert!(wide.get("/v1/transactions/25")["reversed_by"].is_null());
    assert_eq!(wide.request("GET /v1/transfers/96", "", "").0, 404);
    assert_eq!(narrow.get("/v1/transfers/40")["amount"], "7");
    for (id, event) in [(96, "transfer"), (2, "definition of ledger")] {
        assert_contains!(
            bank.run_as("auditor-a", &format!("rules why {id} --output json")),
            event
        );
    }
    check_repetitions_without_the_right(&mut wide, &mut narrow);
}

#[test]
fn closing_a_period_needs_the_right_to_mark_and_reopening_it_the_right_to_unmark() {
    let bank = open();
    let put = |name: &str, change: StateChange<'_>| {
        let mut events = pieces::Events::default();
        events.bytes.extend_from_slice(change.event(2).as_bytes());
        let client = bank.client(name);
        let results: Vec<engine::CreateResult> =
            results_of(client.submit_events(PUT_ATTACHMENTS, events));
        results[0]
    };
    let forbidden = Some(engine::PutStatus::Forbidden);
    assert_eq!(
        put("client-narrow", StateChange::Close(1 << 60)).put_status(),
        forbidden
    );
    let closed = put("client-wide", StateChange::Close(1 << 60));
    assert!(closed.is_created());
    let (from, changed_at) = (1, closed.timestamp.get());
    let reopened = put("client-wide", StateChange::Reopen { from, changed_at });
    assert_eq!(reopened.put_status(), forbidden);
    assert_contains!(
        bank.run_as("auditor-a", "rules log"),
        "closed ledger 2 through 2006"
    );
}

/// Checks a request that a client repeats without having the right. The answer must not reveal whether the description
/// matches the stored one, and must not report an unknown outcome.
fn check_repetitions_without_the_right<S: Read + Write>(wide: &mut Http<S>, narrow: &mut Http<S>) {
    let transfer = json!({ "id": 95, "debit_account_id": 20, "credit_account_id": 21, "amount": 0, "ledger": 2, "code": 1 });
    let account = json!({ "id": 95, "ledger": 2, "code": 1 });
    for (path, event) in [("/v1/transfers", transfer), ("/v1/accounts", account)] {
        let described = |text: &str| {
            let mut event = event.clone();
            event["description"] = text.into();
            json!([event])
        };
        assert_eq!(wide.write(path, &described("right")), ["created"]);
        assert_eq!(
            wide.write(path, &described("wrong")),
            ["exists_with_different_attachment"]
        );
        assert_eq!(narrow.write(path, &described("right")), ["exists"]);
        assert_eq!(narrow.write(path, &described("wrong")), ["exists"]);
    }
    let legs =
        json!([{ "debit_account_id": 20, "credit_account_id": 404, "amount": 1, "ledger": 2 }]);
    let refused = json!({ "id": 94, "legs": legs });
    assert_eq!(wide.post("/v1/transactions", &refused)["status"], "refused");
    let (status, reply) = narrow.request("POST /v1/transactions", JSON, &refused.to_string());
    assert_eq!(status, 403, "{reply}");
}

/// Acts as [`body`] for a route of the API.
fn body_of(method: &str, path: &str) -> (&'static str, bool) {
    match (method, path) {
        ("get", "/v1/holds/{id}" | "/v1/ledgers/{ledger}/closed-period") => ("", false),
        (_, "/v1/ledgers/{ledger}/close" | "/v1/ledgers/{ledger}/reopen") => ("{}", false),
        (_, "/v1/holds/{id}/changes" | "/v1/holds/{id}/captures") => {
            (r#"{"id":92,"amount":0}"#, false)
        }
        ("get", _) => ("", !path.contains("groups") && !path.contains("refusals")),
        (_, "/v1/lookup/balances") => (r#"[{"account_id":20}]"#, true),
        (_, "/v1/lookup/accounts" | "/v1/lookup/transfers") => ("[20]", true),
        (_, "/v1/accounts") => (r#"[{"id":99,"ledger":2,"code":1}]"#, false),
        (_, "/v1/transfers") => (
            r#"[{"id":99,"debit_account_id":20,"credit_account_id":21,"amount":1,"ledger":2,"code":1}]"#,
            false,
        ),
        (_, "/v1/credit-limits") => (
            r#"[{"id":98,"account_id":20,"ledger":2,"amount":1}]"#,
            false,
        ),
        (_, "/v1/amendments") => (
            r#"[{"id":97,"account_id":20,"ledger":2,"kind":"mark","name":"frozen"}]"#,
            false,
        ),
        (_, "/v1/accounts/{id}/attachment" | "/v1/transactions/{id}/reversal") => ("{}", false),
        (_, "/v1/transactions/{id}/reversals") => (r#"{"id":93}"#, false),
        (_, "/v1/ledgers/{ledger}") => (r#"{"name":"other","currency":"EUR","scale":2}"#, false),
        (_, "/v1/transactions") => (
            r#"{"id":96,"description":"text","legs":[{"debit_account_id":20,"credit_account_id":21,"amount":0,"ledger":2}]}"#,
            false,
        ),
        _ => panic!("{path} needs a body in this test"),
    }
}
