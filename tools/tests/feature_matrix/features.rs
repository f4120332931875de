//! The table of ledger features that the test sets up and exercises.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use engine::clock::SystemClock;
use engine::{
    Account, AccountFlags, CreateTransferStatus as Status, GroupId, Transfer, TransferFlags,
};
use ledger::credit_limit::CreditLimit;
use ledger::instruction::operation::{RESERVE, RESOLVE};
use ledger::transaction::{Answer, Context, Reserve, Resolve, State};
use serde_json::Value;
use zerocopy::{FromBytes, IntoBytes};

use super::customers::Customers;
use super::deployment::{
    AUDITOR, CHAPTER_ROWS, KEYS, OPERATOR, REMOTE, SETTLEMENT_REMOTE, SHOP, SITES, TELLER,
};
use super::interfaces::{Interface, list, number};
use super::model::{DOLLARS, EUROS, POINTS, ledger_of, row_of};
use super::{Bank, details};
use crate::caller::account;
use crate::export;
use crate::import::Source;
use crate::processes::{
    CLUSTER, KillOnDrop, eventually, files_below, lengthen_log, results_of, until,
};
use crate::regions::bank::CREATED;
use crate::rules::Office;
use crate::rules::border::has_bytes;

pub(super) struct Feature {
    pub(super) name: &'static str,
    /// Gives the ledger the feature.
    pub(super) begin: fn(&mut Bank),
    /// Checks what earlier calls have left, and uses the feature again. It runs after `begin`, and
    /// after each procedure.
    pub(super) exercise: fn(&mut Bank),
}

/// The order matters. The first rows of each feature that precedes the feature "evicted history" are evicted from the
/// disk together with that history.
#[rustfmt::skip]
pub(super) const FEATURES: &[Feature] = &[
    feature("imported rows",                import,               |_| ()),
    feature("several groups",               open_accounts,        pay_in_each_group),
    feature("open holds",                   open_holds,           post_the_oldest_hold),
    feature("spent ids",                    |_| (),               spend_an_id),
    feature("random ids",                   |_| (),               pay_with_a_random_id),
    feature("chains over groups",           |_| (),               pay_across_groups),
    feature("credit limits",                raise_the_limit,      use_up_the_limit),
    feature("payments with another region", open_remote_accounts, pay_remote),
    feature("encrypted disks and objects",  |_| (),               keep_a_secret),
    feature("open transactions",            |_| (),               renew_the_transaction),
    feature("rules and residency",          put_rules,            read_the_rules),
    feature("totals",                       |_| (),               use_up_the_total),
    feature("marks",                        |_| (),               move_the_mark),
    feature("rights",                       |_| (),               stay_within_rights),
    feature("details and transactions",     details::define,      details::exercise),
    feature("evicted history",              write_history,        await_eviction),
    feature("readers of changes",           |_| (),               read_changes),
    feature("an export that follows",       |_| (),               follow_the_export),
];

const fn feature(name: &'static str, begin: fn(&mut Bank), exercise: fn(&mut Bank)) -> Feature {
    Feature {
        name,
        begin,
        exercise,
    }
}

/// The account ids. An id divided by 100 is its ledger. The customer's statement is compared with
/// the model.
pub(super) const CASH: u128 = 201;
pub(super) const CUSTOMER: u128 = 202;
const BORROWER: u128 = 203;
pub(super) const PENNILESS: u128 = 204;
const SPENDER: u128 = 205;
const SUSPECTS: [u128; 2] = [206, 207];
pub(super) const MERCHANT: u128 = 208;
const SETTLEMENT: u128 = 209;
pub(super) const IMPORTED: (u128, u128) = (210, 211);
pub(super) const SCHEME: (u128, u128) = (301, 302);
const PAYEE_REMOTE: u128 = 100_002;

/// The code by which the rule with a spending limit matches the spender.
const SPENDER_CODE: u16 = 7;

/// The number of batches in the *long history*, a bulk of transfers that fills 31 chapter files. That makes the first
/// eight chapters old enough to be evicted.
const HISTORY_BATCHES: usize = 250;
const BATCH_ROWS: u128 = CHAPTER_ROWS / 8;

/// The state that the features carry from one step to the next, besides the model.
#[derive(Default)]
pub(super) struct Memory {
    pub(super) source: Option<Source>,
    pub(super) export: Option<KillOnDrop>,
    /// The simulated customers of the scenario test. Their transfers are not in the bank's model.
    pub(super) customers: Option<Customers>,
    /// The time to which the last procedure restored the ledger, if that restore lost the customers' later payments.
    pub(super) restored_to: Option<u64>,
    /// The group that has the ledger of euros. After a split, this is the newest group.
    pub(super) group_of_euros: u64,
    /// The number of the open transaction.
    transaction: Option<u128>,
    /// The number of the newest version of the rules, and the cluster that it was signed for.
    pub(super) rules: (u64, u64),
    /// The month in which the yearly spending limit resets.
    first_month: Option<i8>,
    /// The checkpoint of the audit trail. The next field is the id of the first transfer that the spending limit
    /// refused.
    checkpoint: Option<String>,
    refusal: Option<u128>,
    pub(super) holds: Vec<Transfer>,
    /// The first leg of each transaction that was booked over HTTP.
    pub(super) described: Vec<Transfer>,
    secret: Option<[u8; 16]>,
    /// For each ledger, the cursor of the reader of changes, and the number of the model's transfers before that
    /// cursor.
    cursors: BTreeMap<u32, (String, usize)>,
    oldest_changes: Option<String>,
}

fn import(bank: &mut Bank) {
    let source = Source::start(&bank.deployment.path(""));
    let (mut caller, ids) = (source.caller(1), <[u128; 2]>::from(IMPORTED));
    let accounts = ids.map(|id| account(id, EUROS));
    assert_eq!(caller.create_accounts(&accounts), [CREATED; 2]);
    bank.model.accounts.extend(ids.map(|id| (id, [0; 4])));
    let transfers = [10, 20, 30].map(|amount| bank.model.transfer(IMPORTED.0, IMPORTED.1, amount));
    assert_eq!(caller.create_transfers(&transfers), [CREATED; 3]);
    transfers.into_iter().for_each(|one| bank.model.record(one));
    bank.deployment.shell(SHOP).text(&source.import_line());
    bank.memory.source = Some(source);
}

fn open_accounts(bank: &mut Bank) {
    let ids = (CASH..=SETTLEMENT).chain(<[u128; 2]>::from(SCHEME));
    let limited = [BORROWER, PENNILESS];
    let accounts = Vec::from_iter(ids.clone().map(|id| match id {
        SPENDER => Account::new(id, EUROS, SPENDER_CODE),
        _ if SUSPECTS.contains(&id) => Account {
            user_data_128: id.into(),
            ..account(id, EUROS)
        },
        _ if limited.contains(&id) => {
            account(id, EUROS).with_flags(AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS)
        }
        _ => account(id, ledger_of(id)),
    }));
    let mut caller = bank.deployment.nodes[0].caller(CLUSTER);
    assert_eq!(
        caller.create_accounts(&accounts),
        vec![CREATED; accounts.len()]
    );
    bank.model.accounts.extend(ids.map(|id| (id, [0; 4])));
    bank.model.credit_limits.extend(limited.map(|id| (id, 0)));
}

pub(super) fn pay_in_each_group(bank: &mut Bank) {
    bank.pay((CASH, CUSTOMER), 100, Status::Created);
    bank.pay(SCHEME, 7, Status::Created);
}

/// Creates a pending transfer for each procedure, so that every post has to read evicted history.
fn open_holds(bank: &mut Bank) {
    let count = super::SEQUENCE_STEPS + super::PROCEDURES.len();
    let holds = (0..count).map(|_| bank.model.transfer(CUSTOMER, CASH, 9).pending(0));
    let holds = Vec::from_iter(holds);
    let mut caller = bank.deployment.nodes[0].caller(CLUSTER);
    assert_eq!(caller.create_transfers(&holds), vec![CREATED; count]);
    holds.iter().for_each(|hold| bank.model.record(*hold));
    bank.memory.holds = holds;
}

fn post_the_oldest_hold(bank: &mut Bank) {
    let hold = bank.memory.holds.remove(0);
    let post = bank.model.transfer(CUSTOMER, CASH, 0);
    let post = post.posting(hold.id.get()).with_amount(4);
    assert_eq!(bank.send(&[post]), Status::Created);
}

fn spend_an_id(bank: &mut Bank) {
    bank.pay((PENNILESS, CASH), 1, Status::ExceedsCredits);
}

/// The id has 64 bits, because the test's JSON parser would round a longer one.
fn pay_with_a_random_id(bank: &mut Bank) {
    let mut transfer = bank.model.transfer(CASH, CUSTOMER, 3);
    transfer.id = u128::from(bank.random.next_u64()).into();
    assert_eq!(bank.send(&[transfer]), Status::Created);
}

fn chain(bank: &mut Bank, first: (u128, u128), second: (u128, u128)) -> [Transfer; 2] {
    let first = bank.model.transfer(first.0, first.1, 5);
    [
        first.with_flags(TransferFlags::LINKED),
        bank.model.transfer(second.0, second.1, 6),
    ]
}

pub(super) fn pay_across_groups(bank: &mut Bank) {
    for (payer, status) in [(CASH, Status::Created), (PENNILESS, Status::ExceedsCredits)] {
        let chain = chain(bank, SCHEME, (payer, MERCHANT));
        assert_eq!(bank.send(&chain), status);
    }
}

/// Raises the borrower's credit limit so that it can pay five more units.
fn raise_the_limit(bank: &mut Bank) {
    let amount = bank.model.credit_limits[&BORROWER] + 5;
    let limit = CreditLimit {
        id: bank.model.ids(1).into(),
        account_id: BORROWER.into(),
        amount: amount.into(),
        ledger: EUROS.into(),
        ..CreditLimit::default()
    };
    let client = bank.deployment.ledger_client(SHOP);
    assert!(results_of(client.set_credit_limits(&[limit]))[0].is_created());
    bank.model.credit_limits.insert(BORROWER, amount);
}

fn use_up_the_limit(bank: &mut Bank) {
    bank.pay((BORROWER, CASH), 6, Status::ExceedsCredits);
    bank.pay((BORROWER, CASH), 5, Status::Created);
    raise_the_limit(bank);
}

fn open_remote_accounts(bank: &mut Bank) {
    let ids = [SETTLEMENT_REMOTE, PAYEE_REMOTE];
    let mut caller = bank.deployment.remote.caller(REMOTE);
    let accounts = ids.map(|id| account(id, DOLLARS));
    assert_eq!(caller.create_accounts(&accounts), [CREATED; 2]);
    bank.model.accounts.extend(ids.map(|id| (id, [0; 4])));
}

pub(super) fn remote_payment(bank: &mut Bank) -> [Transfer; 2] {
    chain(bank, (CASH, SETTLEMENT), (SETTLEMENT_REMOTE, PAYEE_REMOTE))
}

fn pay_remote(bank: &mut Bank) {
    let (ids, payment) = ([SETTLEMENT_REMOTE, PAYEE_REMOTE], remote_payment(bank));
    assert_eq!(bank.send(&payment), Status::Created);
    let expected = BTreeMap::from(ids.map(|id| (id, bank.model.accounts[&id])));
    let mut caller = bank.deployment.remote.caller(REMOTE);
    eventually(|| same(caller.accounts(&ids), &expected));
}

fn same<T: PartialEq + std::fmt::Debug>(found: T, expected: &T) -> Result<(), String> {
    let error = || format!("found {found:?}\nexpected {expected:?}");
    (found == *expected).then_some(()).ok_or_else(error)
}

/// Checks that no file contains the previous call's user data in plaintext, and that the current
/// key decrypts all data folders.
fn keep_a_secret(bank: &mut Bank) {
    let deployment = &bank.deployment;
    let folders = deployment.nodes.iter().map(|node| &node.folder[..]);
    for folder in folders.clone().chain(["stores"]) {
        let is_shown = |secret| has_bytes(&deployment.path(folder), &[secret]);
        assert!(!bank.memory.secret.is_some_and(is_shown), "{folder}");
    }
    folders.for_each(|it| drop(deployment.run(&format!("keys check {KEYS} --data-dir {it}"))));
    let mut transfer = bank.model.transfer(CASH, MERCHANT, 1);
    let [high, low] = [(); 2].map(|()| u128::from(bank.random.next_u64()));
    transfer.user_data_128 = (high << 64 | low).into();
    assert_eq!(bank.send(&[transfer]), Status::Created);
    bank.memory.secret = Some(transfer.user_data_128.to_bytes());
}

fn transact(bank: &Bank, operation: u8, body: &[u8]) -> Option<State> {
    let reply = bank.deployment.client(SHOP).request(
        GroupId(bank.memory.group_of_euros),
        operation,
        body.to_vec(),
    );
    State::from_number(
        Answer::read_from_prefix(&reply.expect("an answer"))
            .ok()?
            .0
            .state
            .get(),
    )
}

pub(super) fn void_the_transaction(bank: &mut Bank) {
    let expected = usize::from(bank.memory.transaction.is_some());
    // The transactions of a running load are open for a moment too.
    (bank.deployment.shell(SHOP)).until("payments transactions", |_, open| {
        list(&open["transactions"]).count() == expected
    });
    if let Some(number) = bank.memory.transaction.take() {
        let void = Resolve {
            number: number.into(),
            ..Resolve::default()
        };
        assert_eq!(transact(bank, RESOLVE, void.as_bytes()), Some(State::Void));
    }
}

/// Voids the open transaction, and opens another.
///
/// The test acts as the transaction's coordinator, and leaves the commit decision to the other region. No node
/// therefore ends the transaction before the timeout in the map of regions.
fn renew_the_transaction(bank: &mut Bank) {
    void_the_transaction(bank);
    let transfer = bank.model.transfer(CASH, MERCHANT, 8);
    let number = ledger::transaction::number(REMOTE, 1, transfer.id.get() as u32, 0);
    let head = Reserve {
        number: number.into(),
        first_group: transaction::address::of(REMOTE, 0).into(),
        events: 1.into(),
        ..Reserve::default()
    };
    let mut context = Context::default();
    context.fingerprint = 1.into();
    let head = head.with_context(context);
    let body = [head.as_bytes(), transfer.as_bytes()].concat();
    assert_eq!(transact(bank, RESERVE, &body), Some(State::Reserved));
    bank.memory.transaction = Some(number);
}

/// Installs the next version of the rules, which lets the spender pay another hundred.
pub(super) fn put_rules(bank: &mut Bank) {
    let (deployment, version) = (&bank.deployment, bank.memory.rules.0 + 1);
    let (most, stores) = (100 * u128::from(version), deployment.store_roots());
    // The yearly total starts in a month far from today, so that it never resets during a test.
    let today = jiff::Timestamp::from_nanosecond(SystemClock.wall().into()).expect("a time");
    let month: i8 = today.strftime("%m").to_string().parse().expect("a month");
    let month = (month + 5) % 12 + 1;
    let begins = format!(
        "{:02}-01T00:00Z",
        bank.memory.first_month.get_or_insert(month)
    );
    let all = "{ read = '*', pay = '*', open = '*', credit = '*', mark = '*', unmark = '*' }";
    let rules = format!(
        "[clients]\nshop = {all}\nwallet = {all}\nlocal = {all}\nteller = {{ read = [{POINTS}] }}\n\
         [residency]\nsites = {SITES:?}\nstores = {stores:?}\nencrypted = true\n\
         [[rule]]\nname = 'yearly'\nwhen = {{ ledgers = [{EUROS}], debit_codes = [{SPENDER_CODE}] }}\n\
         total = {{ most = {most}, per = 'account', every = 'year', begins = '{begins}' }}\n\
         [[rule]]\nname = 'frozen accounts'\nwhen = {{ debit_marks = ['frozen'] }}\nrefuse = true\n\
         answer = 'debit_account_already_closed'\n"
    );
    let shell = deployment.shell(OPERATOR);
    Office::open(shell.clone(), deployment.cluster).put(version, &rules);
    bank.memory.rules = (version, deployment.cluster);
    bank.model.totals.insert(SPENDER, most);
}

/// Checks the version of the rules in force, and that the audit trail still matches its last checkpoint.
fn read_the_rules(bank: &mut Bank) {
    let shell = bank.deployment.shell(AUDITOR);
    let file = std::fs::read_to_string(bank.deployment.path("r.toml")).expect("it was put");
    assert_eq!(shell.text("rules show"), file);
    let since = bank
        .memory
        .checkpoint
        .iter()
        .map(|it| format!("--checkpoint {it}"));
    let log = shell.json(&format!("rules log {}", String::from_iter(since)));
    bank.memory.checkpoint = Some(log["checkpoint"].as_str().expect("a checkpoint").to_owned());
}

/// Checks that the spender can pay exactly the rest of its limit, and that the first refusal can
/// still be explained.
fn use_up_the_total(bank: &mut Bank) {
    bank.pay((SPENDER, CASH), 1, Status::Created);
    let rest = bank.model.totals[&SPENDER] - bank.model.accounts[&SPENDER][1];
    let refused = bank.pay((SPENDER, CASH), rest + 1, Status::ExceedsCredits);
    let hold = bank.model.transfer(SPENDER, CASH, rest).pending(0);
    let void = bank.model.transfer(SPENDER, CASH, rest);
    for transfer in [hold, void.voiding(hold.id.get())] {
        assert_eq!(bank.send(&[transfer]), Status::Created);
    }
    let first = *bank.memory.refusal.get_or_insert(refused.id.get());
    let why = bank
        .deployment
        .shell(AUDITOR)
        .text(&format!("rules why {first}"));
    assert_contains!(why, "had used 1 of 100");
}

/// Pays from both suspect accounts, and then moves the mark `frozen` from one to the other. The
/// second account is frozen by marking its owner, whose id equals the account's.
fn move_the_mark(bank: &mut Bank) {
    for suspect in SUSPECTS {
        let transfer = bank.model.transfer(suspect, CASH, 1);
        bank.send(&[transfer]);
    }
    let next = SUSPECTS[usize::from(bank.model.frozen.contains(&SUSPECTS[0]))];
    let earlier = std::mem::replace(&mut bank.model.frozen, BTreeSet::from([next]));
    let unmarked = earlier.into_iter().map(|id| ("unmark", id));
    for (verb, id) in unmarked.chain([("mark", next)]) {
        let whose = if id == SUSPECTS[1] {
            "--owner".to_owned()
        } else {
            format!("--ledger {EUROS}")
        };
        bank.deployment
            .shell(SHOP)
            .text(&format!("rules {verb} frozen {id} {whose}"));
    }
}

/// Checks that the teller may read the ledger of points and nothing else.
fn stay_within_rights(bank: &mut Bank) {
    let mut teller = bank.deployment.ledger_client(TELLER);
    let points = BTreeMap::from([(SCHEME.0, bank.model.accounts[&SCHEME.0])]);
    assert_eq!(teller.accounts(&[CASH, SCHEME.0]), points);
    let oldest = bank.model.transfers[0].id.get();
    assert!(teller.transfers(&[oldest]).is_empty());
    let transfer = bank.model.transfer(SCHEME.0, SCHEME.1, 1);
    assert_eq!(teller.send(&[transfer]), "debit_account_not_found");
}

fn write_history(bank: &mut Bank) {
    let client = bank.deployment.ledger_client(SHOP);
    for _ in 0..HISTORY_BATCHES {
        let first = bank.model.ids(BATCH_ROWS);
        let transfer = |id| {
            Transfer::new(id, EUROS, 1)
                .between(CASH, MERCHANT)
                .with_amount(1)
        };
        let batch = Vec::from_iter((first..first + BATCH_ROWS).map(transfer));
        let results = results_of(client.create_transfers(&batch));
        assert!(results.iter().all(|result| result.is_created()));
        bank.model.record_history(&batch);
    }
    // A chapter leaves the disk only when no snapshot needs it. The nodes must also drop the log entries of the long
    // history, so that a new disk cannot get those rows from the log.
    let mut client = bank.deployment.client(SHOP);
    (0..12).for_each(|_| lengthen_log(&mut client, 1_000_000));
    until("all nodes have evicted old history", || {
        lengthen_log(&mut client, 1_000_000);
        have_evicted(&bank.deployment.shell(OPERATOR).document("status"))
    });
}

/// Waits until every node has evicted the oldest rows, so that the next procedure also runs on evicted history.
fn await_eviction(bank: &mut Bank) {
    bank.deployment.shell(OPERATOR).status_when(have_evicted);
}

fn have_evicted(status: &Value) -> bool {
    let nodes = status["nodes"].as_array().into_iter().flatten();
    let has_evicted = |node: &&Value| node["history"]["rows_elsewhere"].as_u64() > Some(0);
    nodes.filter(has_evicted).count() >= SITES.len()
}

/// For each group, resumes a reader of changes after its cursor, and also reads the oldest changes again.
fn read_changes(bank: &mut Bank) {
    let shell = bank.deployment.shell(AUDITOR);
    let oldest = shell.text(&format!("changes --ledger {EUROS} --count 50"));
    assert_eq!(oldest.lines().count(), 50);
    assert_eq!(
        &oldest,
        bank.memory.oldest_changes.get_or_insert(oldest.clone())
    );
    let transfers = &bank.model.transfers;
    for ledger in [EUROS, POINTS] {
        let earlier = bank.memory.cursors.remove(&ledger);
        let start = match &earlier {
            Some((cursor, _)) => format!("--after {cursor}"),
            // A new reader leaves out most of the long history.
            None if ledger == EUROS => format!("--first {}", bank.model.unsampled),
            None => String::new(),
        };
        let text = shell.text(&format!("changes --ledger {ledger} {start}"));
        let parse = |line| serde_json::from_str(line).expect("it is JSON");
        let lines: Vec<Value> = text.lines().map(parse).collect();
        if let Some((_, known)) = earlier {
            let new = transfers[known..].iter().filter(|one| one.ledger == ledger);
            // The stream covers the whole group, which may have the customers' ledgers too.
            let is_transfer = |line: &&Value| {
                line["type"].to_string().contains("phase") && line["ledger"] == ledger
            };
            let found = lines.iter().filter(is_transfer);
            let found = Vec::from_iter(found.map(|line| number(&line["transfer"]["id"])));
            assert_eq!(found, Vec::from_iter(new.map(|one| one.id.get())));
        }
        let cursor = lines.last().and_then(|line| line["cursor"].as_str());
        let cursor = cursor.expect("each step changes each ledger").to_owned();
        bank.memory
            .cursors
            .insert(ledger, (cursor, transfers.len()));
    }
}

/// Starts the export unless it is running, and waits until its files match the model.
fn follow_the_export(bank: &mut Bank) {
    let shell = bank.deployment.shell(AUDITOR);
    let export = bank.memory.export.get_or_insert_with(|| {
        let mut command =
            shell.command("export --out lake --follow --interval 200ms --timeout 10m --keys none");
        KillOnDrop(command.spawn().expect("the binary runs"))
    });
    let (lake, accounts) = (bank.deployment.path("lake"), bank.model.local_accounts());
    eventually(|| {
        assert_eq!(
            export.0.try_wait().expect("it is ours"),
            None,
            "the export has ended"
        );
        same(exported_accounts(&lake), &accounts)
    });
    check_exported_transfers(bank, &lake);
    details::check_export(bank, &lake);
}

fn exported_accounts(lake: &Path) -> BTreeMap<u128, [u128; 4]> {
    let files = Vec::from_iter(
        (0..2 + super::SEQUENCE_STEPS)
            .map(|group| lake.join(format!("accounts/group={group}/accounts.parquet"))),
    );
    let rows = files
        .iter()
        .filter(|file| file.exists())
        .flat_map(|file| export::rows_in(file));
    let balances = |row: export::Row| {
        let fields = super::interfaces::BALANCE_FIELDS;
        (
            export::number(&row, "id"),
            fields.map(|field| export::number(&row, field)),
        )
    };
    rows.map(balances).collect()
}

/// Counts the exported transfers, and compares those that are newer than the long history.
pub(super) fn check_exported_transfers(bank: &Bank, lake: &Path) {
    let mut files = files_below(&lake.join("transfers"));
    files.retain(|file| file.extension() == Some("parquet".as_ref()));
    let fields = |row| super::interfaces::ROW_FIELDS.map(|field| export::number(&row, field));
    let rows = Vec::from_iter(
        files
            .iter()
            .flat_map(|file| export::rows_in(file))
            .map(fields),
    );
    let model = &bank.model;
    let customers = bank.memory.customers.iter();
    let of_customers: usize = customers.map(|all| all.model.transfers.len()).sum();
    let known = model.local_transfers().count() + model.unsampled + of_customers;
    assert_eq!(rows.len(), known);
    for row in model.newer_than_history().map(row_of) {
        assert!(rows.contains(&row), "{row:?}");
    }
}
