//! Tests `quorate import` against a source that speaks TigerBeetle's protocol.
//!
//! The source is a Quorate node, or TigerBeetle's own server (0.17.9 or later) if
//! `REAL_TIGERBEETLE` holds the path of its binary.

use std::net::SocketAddr;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};

use engine::LedgerClient;
use ledger::account::{Account, AccountFlags};
use ledger::filter::QueryFilter;
use ledger::status::{CreateAccountStatus, CreateResult, CreateTransferStatus};
use ledger::transfer::{Transfer, TransferFlags as Flags};
use zerocopy::FromZeros;

use crate::caller::{self, Caller, account, transfer};
use crate::cluster::{Cluster, await_port};
use crate::ports::free_address;
use crate::processes::{CLUSTER, KillOnDrop, document_of, quorate, results_of, until};

/// The number of plain payments, which is more than fits into two requests.
const PAYMENTS: u128 = 20_000;
const BATCH: usize = 8_000;

/// The source of an import: a single replica that speaks TigerBeetle's protocol, and is killed when
/// this value is dropped.
pub(crate) struct Source {
    _ours: Option<Cluster>,
    _theirs: Option<KillOnDrop>,
    address: SocketAddr,
}

impl Source {
    pub(crate) fn start(folder: &Path) -> Self {
        let (mut ours, mut theirs, address) = (None, None, free_address(1));
        if let Some(program) = std::env::var_os("REAL_TIGERBEETLE") {
            let mut command = of_theirs(&program.into(), folder, address);
            let replica = command.stdout(Stdio::null()).spawn();
            theirs = Some(KillOnDrop(replica.expect("the server can be run")));
        } else {
            let flags = format!("--tigerbeetle {address}");
            ours = Some(Cluster::of(1).id(caller::CLUSTER).flags(&flags).started());
        }
        await_port(address);
        Self {
            _ours: ours,
            _theirs: theirs,
            address,
        }
    }

    /// Returns the command that imports from this source, without the flags for its target.
    pub(crate) fn import_line(&self) -> String {
        let (address, cluster) = (self.address, caller::CLUSTER);
        format!("import --source {address} --from-cluster {cluster}")
    }

    pub(crate) fn caller(&self, client: u128) -> Caller {
        Caller::registered(self.address, client)
    }
}

fn of_theirs(program: &PathBuf, folder: &Path, address: SocketAddr) -> Command {
    let file = folder.join("0_0.tigerbeetle");
    let cluster = format!("--cluster={}", caller::CLUSTER);
    let format = ["format", &cluster, "--replica=0", "--replica-count=1"];
    let formatted = Command::new(program)
        .args(format)
        .arg(&file)
        .stderr(Stdio::null())
        .status();
    assert!(formatted.expect("the program can be run").success());
    let mut command = Command::new(program);
    command.args(["start", &format!("--addresses={address}")]);
    command.arg(&file).stderr(Stdio::null());
    command
}

/// Builds a transfer that posts or voids the full amount of a pending transfer.
fn resolving(id: u128, pending: u128, flags: Flags) -> Transfer {
    let amount = if flags == Flags::POST_PENDING_TRANSFER {
        u128::MAX
    } else {
        0
    };
    let mut resolving = transfer(id, 0, 0, 0).with_flags(flags);
    (resolving.pending_id, resolving.amount, resolving.code) =
        (pending.into(), amount.into(), 0.into());
    resolving
}

fn create(caller: &mut Caller, transfers: &[Transfer]) {
    for batch in transfers.chunks(BATCH) {
        let statuses = caller.create_transfers(batch);
        let created = CreateTransferStatus::Created.number();
        let wrong = statuses.iter().position(|status| *status != created);
        assert_eq!(wrong.map(|at| (batch[at], statuses[at])), None);
    }
}

/// Creates accounts with all kinds of flags, and returns them as they were sent.
fn open_accounts(caller: &mut Caller) -> Vec<Account> {
    let mut accounts: Vec<Account> = (1..=8).map(|id| account(id, 1)).collect();
    accounts.extend((11..=14).map(|id| account(id, 2)));
    accounts[2].flags = AccountFlags::HISTORY.0.into();
    accounts[3].flags = AccountFlags::DEBITS_MUST_NOT_EXCEED_CREDITS.0.into();
    accounts[7].flags = AccountFlags::CLOSED.0.into();
    accounts[8].flags = AccountFlags::LINKED.0.into();
    accounts[0].user_data_128 = u128::MAX.into();
    let created = CreateAccountStatus::Created.number();
    assert_eq!(
        caller.create_accounts(&accounts),
        vec![created; accounts.len()]
    );
    accounts
}

/// Creates a history with all kinds of transfers, flags, timeouts, chains and closed accounts.
/// Returns the accounts and the transfers as they were sent, except for the plain payments.
fn live(caller: &mut Caller) -> (Vec<Account>, Vec<Transfer>) {
    let accounts = open_accounts(caller);
    let mut payments: Vec<Transfer> = (1_000..1_000 + PAYMENTS)
        .map(|id| transfer(id, 1, 1 + id % 3, 1 + (id + 1) % 3))
        .collect();
    payments[5].user_data_64 = 77.into();
    create(caller, &payments);
    let linked =
        |id, ledger, debit, credit| transfer(id, ledger, debit, credit).with_flags(Flags::LINKED);
    let mut limited = transfer(25, 1, 4, 1).with_flags(Flags::BALANCING_DEBIT);
    limited.amount = 1_000_000.into();
    let mut partly = resolving(32, 31, Flags::POST_PENDING_TRANSFER);
    partly.amount = 0.into();
    let mut timed = [33, 34, 35].map(|id| transfer(id, 1, 2, 3).with_flags(Flags::PENDING));
    (timed[0].timeout, timed[1].timeout, timed[2].timeout) = (1.into(), 3_600.into(), 7_200.into());
    let closing =
        |id, debit| transfer(id, 1, debit, 1).with_flags(Flags::PENDING | Flags::CLOSING_DEBIT);
    let open = Transfer {
        timeout: 86_400.into(),
        ..transfer(45, 2, 11, 12).with_flags(Flags::PENDING | Flags::LINKED)
    };
    // Each balancing transfer reserves the single unit that its account has. The account then spends more than that.
    let balancing = |id, side| Transfer {
        timeout: 86_400.into(),
        amount: 1_000.into(),
        ..transfer(id, 2, 13, 14).with_flags(Flags::PENDING | side)
    };
    let sent = vec![
        linked(20, 1, 1, 2),
        linked(21, 2, 11, 12),
        transfer(22, 1, 2, 4),
        linked(23, 1, 1, 4),
        transfer(24, 1, 3, 4),
        limited,
        transfer(30, 1, 1, 2).with_flags(Flags::PENDING),
        transfer(31, 1, 1, 2).with_flags(Flags::PENDING),
        partly,
        timed[0],
        timed[1],
        resolving(36, 34, Flags::POST_PENDING_TRANSFER),
        closing(40, 5),
        closing(41, 6),
        resolving(42, 41, Flags::VOID_PENDING_TRANSFER),
        transfer(43, 1, 6, 7),
        timed[2],
        transfer(44, 1, 7, 1),
        open,
        transfer(46, 2, 11, 12),
        transfer(60, 2, 14, 13),
        balancing(61, Flags::BALANCING_DEBIT),
        transfer(62, 2, 14, 13),
        balancing(63, Flags::BALANCING_CREDIT),
        transfer(64, 2, 13, 14),
    ];
    create(caller, &sent);
    (accounts, sent)
}

/// Builds the `quorate import` command that imports from `source` into the cluster at `addresses`.
fn import(source: &Source, addresses: &str, more: &[&str]) -> Command {
    import_from(caller::CLUSTER, source, addresses, more)
}

fn import_from(number: u64, source: &Source, addresses: &str, more: &[&str]) -> Command {
    let (from, number) = (source.address.to_string(), number.to_string());
    let cluster = CLUSTER.to_string();
    let mut command = quorate(&["import", "--source", &from, "--from-cluster", &number]);
    command.args(["--cluster", &cluster, "--addresses", addresses]);
    command.args(["--output", "json"]);
    command
        .args(more)
        .stdout(Stdio::piped())
        .stderr(Stdio::piped());
    command
}

fn newest(client: &LedgerClient, limit: u32) -> Vec<Transfer> {
    let filter = QueryFilter {
        limit: limit.into(),
        flags: QueryFilter::REVERSED.into(),
        ..QueryFilter::new_zeroed()
    };
    results_of(client.query_transfers(&filter))
}

#[test]
#[ignore = "slow"]
fn a_cluster_moves_in_with_its_history_however_often_it_is_interrupted() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let source = Source::start(base.path());
    let mut caller = source.caller(7);
    let sent = live(&mut caller);
    let cluster = Cluster::of(3).groups(2).started();
    let addresses = cluster.at();
    let client = LedgerClient::new(cluster.layout()).expect("a client");

    // Account 2 has two pending debits: one expires, and the other stays open.
    until("the short one has expired", || {
        let body = caller.request(140, &caller::batch(&2_u128.to_le_bytes(), 16));
        let (account, _) = <Account as zerocopy::FromBytes>::read_from_prefix(&body).expect("one");
        account.debits_pending.get() == 1
    });

    let mut dry = import(&source, &addresses, &["--dry-run"]);
    let progress = String::from_utf8(dry.output().expect("it runs").stderr).expect("text");
    assert_contains!(progress, "transfers of the history");
    let plan = document_of(&mut dry);
    assert_eq!(
        (plan["expired"].as_u64(), plan["open"].as_u64()),
        (Some(1), Some(4)),
        "{plan}"
    );
    assert!(newest(&client, 1).is_empty(), "nothing was done yet");

    // The first import is killed as soon as it has copied a transfer.
    let mut first = import(&source, &addresses, &["--ahead"])
        .spawn()
        .expect("it runs");
    until("something is there", || !newest(&client, 1).is_empty());
    first.kill().expect("it is ours");
    first.wait().expect("it was killed");
    let ahead = document_of(&mut import(&source, &addresses, &["--ahead"]));
    assert_eq!(ahead["complete"], false, "{ahead}");
    assert!(
        results_of(client.lookup_transfers(&[44])).is_empty(),
        "it was made after one that is still open"
    );

    create(&mut caller, &[transfer(50, 1, 1, 2)]);
    for _ in 0..2 {
        let whole = document_of(&mut import(&source, &addresses, &[]));
        assert_eq!(whole["complete"], true, "{whole}");
        assert_eq!(
            (whole["accounts"].as_u64(), whole["open"].as_u64()),
            (Some(12), Some(4))
        );
    }

    check(&client, &mut caller);
    repeat(&client, &mut caller, &sent);

    // A transfer that exists only in the target makes the import fail. If the source has the same
    // id in another group's ledger, only the final comparison of balances detects it.
    cluster.remote().text("cluster unique-ids --only names");
    for (id, code, cause) in [(21, "E4015", "1: debits_posted differs"), (51, "E4013", "")] {
        until("the client has learnt of the setting", || {
            let results = results_of(client.create_transfers(&[transfer(id, 1, 1, 2)]));
            results[0].status.get() == CreateTransferStatus::Created.number()
        });
        let differs = document_of(&mut import(&source, &addresses, &[]));
        assert_eq!(differs["error"]["code"], code, "{differs}");
        assert!(differs.to_string().contains(cause), "{differs}");
    }
}

/// Sends every event again, to both clusters. They must give the same answers.
fn repeat(client: &LedgerClient, source: &mut Caller, sent: &(Vec<Account>, Vec<Transfer>)) {
    let statuses = |results: Vec<CreateResult>| -> Vec<u32> {
        results.iter().map(|result| result.status.get()).collect()
    };
    let (accounts, transfers) = sent;
    let results = results_of(client.create_accounts(accounts));
    let expected = source.create_accounts(accounts);
    assert_eq!(statuses(results), expected);
    assert_eq!(expected[0], CreateAccountStatus::Exists.number());

    let results = results_of(client.create_transfers(transfers));
    let expected = source.create_transfers(transfers);
    assert_eq!(statuses(results), expected);
    // The first event of a repeated chain already exists, which fails the chain's other events.
    let repeated = [
        CreateTransferStatus::Exists,
        CreateTransferStatus::LinkedEventFailed,
    ];
    assert!(
        expected
            .iter()
            .all(|status| repeated.iter().any(|one| one.number() == *status))
    );
}

/// Checks the transfers that the import has to alter, such as cross-group chains and open pending
/// transfers, and one plain transfer, which must keep its timestamp.
fn check(client: &LedgerClient, caller: &mut Caller) {
    let found = results_of(client.lookup_transfers(&[20, 22, 23, 24, 25, 35, 50, 1_005]));
    let flags: Vec<Flags> = found.iter().map(Transfer::flags).collect();
    let linked = Flags::LINKED | Flags::IMPORTED;
    assert_eq!(
        flags[..4],
        [Flags::IMPORTED, Flags::IMPORTED, linked, Flags::IMPORTED]
    );
    assert_eq!(found[4].amount.get(), 3, "as much as the account had");
    assert_eq!(flags[5], Flags::PENDING);
    assert!(
        (7_000..=7_200).contains(&found[5].timeout.get()),
        "what was left of it"
    );
    assert_eq!(found[7].user_data_64.get(), 77);
    let theirs = caller.request(141, &caller::batch(&1_005_u128.to_le_bytes(), 16));
    let (theirs, _) = <Transfer as zerocopy::FromBytes>::read_from_prefix(&theirs).expect("one");
    assert_eq!(found[7].timestamp, theirs.timestamp);
}

#[test]
fn what_is_no_source_and_what_is_no_place_to_move_in_is_told() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let source = Source::start(base.path());
    let cluster = Cluster::of(1).started();
    let address = cluster.address(0).to_string();
    let client = LedgerClient::new(cluster.layout()).expect("a client");
    assert!(newest(&client, 1).is_empty(), "the nodes have started");
    let empty = document_of(&mut import(&source, &address, &[]));
    assert_eq!(empty["error"]["code"], "E4085", "{empty}");
    let mut caller = source.caller(7);
    caller.create_accounts(&[account(1, 1), account(2, 1)]);
    create(&mut caller, &[transfer(1, 1, 1, 2)]);
    let other_cluster = document_of(&mut import_from(
        78,
        &source,
        &address,
        &["--timeout", "2s"],
    ));
    assert_eq!(other_cluster["error"]["code"], "E4002", "{other_cluster}");
    let fix = other_cluster["error"]["fix"][1]
        .as_str()
        .unwrap_or_default();
    assert!(fix.contains("--from-cluster"), "{other_cluster}");

    let own = results_of(client.create_accounts(&[account(9, 1)]));
    assert_eq!(own.len(), 1);
    let refused = document_of(&mut import(&source, &address, &[]));
    assert_eq!(refused["error"]["code"], "E4013", "{refused}");
    let cause = refused["error"]["cause"].as_str().unwrap_or_default();
    assert_contains!(cause, "account 9");
}
