//! Tests `account`, `transfer` and `trial-balance` on a cluster with two groups.

use std::fmt::Write;
use std::os::fd::OwnedFd;
use std::os::unix::net::UnixStream;
use std::path::PathBuf;
use std::process::{Command, Stdio};
use std::time::Duration;

use engine::{LedgerClient, Transfer};
use rustix::process::Signal;
use serde_json::{Value, json};

use crate::cluster::Cluster;
use crate::processes::{PRODUCTION_CHAPTER_ROWS, outcome, output_of, quorate, results_of, until};

/// A cluster with the accounts 1, 2 and 3 in ledger 1, and 4 and 5 in ledger 2. Only 1 and 4 may be
/// overdrawn.
struct Bank {
    cluster: Cluster,
    client: LedgerClient,
}

impl Bank {
    fn open() -> Self {
        Self::of(1)
    }

    fn of(nodes: u32) -> Self {
        let plan = Cluster::of(nodes)
            .groups(2)
            .chapter_rows(PRODUCTION_CHAPTER_ROWS);
        let cluster = plan.started();
        let client = LedgerClient::new(cluster.layout()).expect("a client");
        let bank = Self { cluster, client };
        bank.run("status --until healthy", 0);
        let accounts =
            "Account;Ledger;Flags\r\n1;;\r\n2;;2\r\n4;2;\r\n5;2;debits_must_not_exceed_credits\r\n";
        let file = bank.file(accounts);
        bank.csv(
            &format!("account load {} --ledger 1 --code 1", file.display()),
            0,
        );
        bank.csv(
            "account create 3 --ledger 1 --code 2 --flags debits_must_not_exceed_credits,history",
            0,
        );
        bank
    }

    fn file(&self, text: &str) -> PathBuf {
        let path = self.cluster.path("rows.csv");
        std::fs::write(&path, text).expect("room");
        path
    }

    fn command(&self, line: &str) -> Command {
        let mut command = self.cluster.local().command(line);
        command.env("QUORATE_ADDRESSES", self.cluster.at());
        command
    }

    /// Runs a command that must end with this exit code, and returns all that it has printed.
    fn run(&self, line: &str, code: i32) -> String {
        let (found, text) = outcome(&mut self.command(line));
        assert_eq!(found, Some(code), "{line}: {text}");
        text
    }

    /// Returns the rows of a command's CSV, without the header.
    fn csv(&self, line: &str, code: i32) -> Vec<String> {
        let text = self.run(&format!("{line} --output csv"), code);
        text.lines().skip(1).map(str::to_owned).collect()
    }

    fn json(&self, line: &str, code: i32) -> Value {
        serde_json::from_str(&self.run(&format!("{line} --output json"), code)).expect("a document")
    }

    fn balance(&self, account: u128) -> Value {
        self.json(&format!("account show {account}"), 0)["accounts"][0]["balance"].take()
    }
}

/// Makes, posts and voids transfers and chains, and repeats some.
fn trade(bank: &Bank) {
    let pay = "transfer make --debit 1 --credit 2 --amount 12.50 --decimals 2 --id 10";
    assert_eq!(
        [bank.csv(pay, 0), bank.csv(pay, 0)],
        [["10,created"], ["10,exists"]]
    );
    let refused = bank.run("transfer make --debit 2 --credit 3 --amount 1251", 1);
    assert_contains!(refused, "\nexceeds_credits: ");
    bank.csv(
        "transfer make --debit 2 --credit 3 --amount 300 --pending --expires 1h --id 11",
        0,
    );
    bank.csv("transfer post 11 --amount 250 --id 12", 0);
    bank.csv("transfer chain 2:3:100 4:5:110 --pending --id 20", 0);
    assert_eq!(
        bank.csv("transfer void 20 21 --id 30", 0),
        ["30,created", "31,created"]
    );
    let chain = "transfer chain 2:3:100 4:5:110 --id 40";
    assert_eq!(bank.csv(chain, 0), ["40,created", "41,created"]);
    assert_eq!(bank.csv(chain, 0), ["40,exists", "41,exists"]);
    let edited = bank.csv("transfer chain 2:3:100 4:5:111 --id 40", 1);
    assert_eq!(
        edited,
        ["40,linked_event_failed", "41,exists_with_different_chain"]
    );
    let failed = bank.csv("transfer chain 2:3:1 5:4:111 --id 50", 1);
    assert_eq!(failed, ["50,linked_event_failed", "51,exceeds_credits"]);
    assert!(bank.run("transfer show 50", 1).starts_with("error[E4100]"));
}

#[test]
fn transfers_and_chains_are_made_posted_voided_and_reported() {
    let bank = Bank::open();
    trade(&bank);
    bank.run("account credit --ledger 1 --account 2 --set 70", 0);
    let shown = bank.csv("account show 1 2", 0);
    assert!(
        shown[0].starts_with("1,1,1,-1250,0,0,,,1250,0,"),
        "{shown:?}"
    );
    assert!(
        shown[1].starts_with("2,1,1,900,0,0,70,debits_must_not_exceed_credits,"),
        "{shown:?}"
    );

    let without_times = |rows: Vec<String>| {
        Vec::from_iter(
            rows.iter()
                .map(|row| row.split_once(',').expect("a time").1.to_owned()),
        )
    };
    let statement = [
        "opening,,,,,,,0",
        "transfer,10,1,1,,1250,,1250",
        "pending,11,3,1,,,300,1250",
        "post,12,3,1,250,,,1000",
        "pending,20,3,1,,,100,1000",
        "void,30,3,1,,,100,1000",
        "transfer,40,3,1,100,,,900",
    ];
    assert_eq!(without_times(bank.csv("account statement 2", 0)), statement);
    let posted = bank.json("transfer show 12", 0)["transfers"][0]["time"].take();
    let posted = posted.as_str().expect("a time");
    assert_eq!(
        without_times(bank.csv(&format!("account statement 2 --before {posted}"), 0)),
        statement[..3]
    );
    let rest = without_times(bank.csv(&format!("account statement 2 --since {posted}"), 0));
    assert_eq!(rest, [&["opening,,,,,,,1250"], &statement[3..]].concat());

    let now = [
        "1,account,1,1,1250,",
        "1,account,1,2,,900",
        "1,account,2,3,,350",
        "1,total,,,1250,1250",
    ];
    assert_eq!(bank.csv("trial-balance --ledger 1", 0), now);
    let then = [
        "1,code,1,,1250,1000",
        "1,code,2,,,250",
        "1,total,,,1250,1250",
    ];
    assert_eq!(
        bank.csv(&format!("trial-balance --by code --at {posted}"), 0),
        then
    );
}

#[test]
fn long_numbers_survive_a_spreadsheet_and_an_unanswered_transfer_names_its_id() {
    let bank = Bank::of(3);
    let long = 10_u128.pow(20);
    let made = bank.csv(
        &format!("transfer make --debit 1 --credit 2 --amount {long} --id {long}"),
        0,
    );
    assert_eq!(made, [format!("'{long},created")]);
    let file = bank.file(&bank.run(&format!("transfer show {long} --output csv"), 0));
    let loaded = bank.json(
        &format!("transfer load {} --ignore time", file.display()),
        0,
    );
    assert_eq!(loaded["ledgers"][0]["existed"], 1, "{loaded}");
    assert_eq!(bank.balance(1), format!("-{long}"));
    assert!(bank.run("status --output csv", 2).contains("print CSV"));

    (1..3).for_each(|node| bank.cluster.signal(node, Signal::KILL));
    let open = bank.run(
        "transfer make --debit 1 --credit 2 --amount 1 --ledger 1 --timeout 1s",
        3,
    );
    assert_contains!(open, "outcome is unknown", "--id ");
}

#[test]
#[ignore = "slow"]
fn a_load_that_is_interrupted_and_repeated_books_each_row_once() {
    const ROWS: u128 = 60_000;
    let bank = Bank::open();
    let mut text = "id,debit,credit,amount,ledger,flags\n".to_owned();
    for id in (1..ROWS).step_by(3) {
        _ = writeln!(
            text,
            "{id},1,2,1,1,\n{},1,3,2,1,linked\n{},4,5,3,2,",
            id + 1,
            id + 2
        );
    }
    let load = |text: &str| format!("transfer load {} --code 1", bank.file(text).display());
    let faulty = bank.run(&load(&format!("{text}70000,1,2,1.500,1,\n")), 2);
    assert_contains!(faulty, "line 60002, column amount: \"1.500\" is ambiguous");
    let load = load(&format!("{text}70000,2,1,999999,1,\n"));
    let totals = bank.csv(&format!("{load} --dry-run"), 1);
    assert_eq!(totals, ["1,40001,1059999,0,0,1", "2,20000,60000,0,0,0"]);
    assert_eq!(bank.balance(1), "0");

    let mut first = bank
        .command(&load)
        .stdout(Stdio::null())
        .spawn()
        .expect("it starts");
    let is_booked = || !results_of(bank.client.lookup_transfers(&[1])).is_empty();
    until("the first rows are booked", is_booked);
    first.kill().and_then(|()| first.wait()).expect("it ends");
    bank.run(&load, 1);
    let again = bank.json(&load, 1);
    assert_eq!(
        again["refused"],
        json!([{ "line": 60_002, "id": 70_000, "status": "id_already_failed" }])
    );
    assert_eq!(
        [
            &again["ledgers"][0]["existed"],
            &again["ledgers"][1]["existed"]
        ],
        [40_000, 20_000]
    );
    assert_eq!(
        [1, 2, 3, 5].map(|id| bank.balance(id)),
        ["-60000", "20000", "40000", "60000"]
    );
    let statement = bank.csv("account statement 1", 0);
    assert!(statement.len() == 40_001 && statement[40_000].ends_with(",-60000"));
}

#[test]
fn a_load_in_the_wrong_order_sends_nothing_and_can_be_repeated() {
    let bank = Bank::open();
    bank.run(
        "transfer make --debit 1 --credit 3 --amount 0 --pending --flags closing_credit --id 9",
        0,
    );
    let load = |rows: &str| {
        let file = bank.file(&format!(
            "id,debit,credit,amount,flags,pending_id\n10,1,2,5,,\n{rows}"
        ));
        format!("transfer load {} --ledger 1 --code 1", file.display())
    };
    for (rows, words) in [
        ("11,1,7,5,,", "line 3: there is no account 7"),
        ("11,1,4,5,,", "line 3: account 4 is in ledger 2"),
        ("11,1,3,5,,", "line 3: account 3 is closed"),
        (
            "11,1,1,5,,",
            "line 3: the ledger would answer accounts_must_be_different",
        ),
        (
            "11,1,2,0,pending closing_credit,\n12,1,2,5,,",
            "line 4: account 2 is closed",
        ),
        (
            "11,,,1,post_pending_transfer,9",
            "line 3: the ledger would answer exceeds_pending",
        ),
        (
            "11,,,,void_pending_transfer,9\n12,,,,void_pending_transfer,9",
            "line 4: the ledger would answer pending_transfer_already",
        ),
        (
            "9,1,2,5,,",
            "line 3: the id is already booked with other values",
        ),
        (
            "11,,,,post_pending_transfer,12\n12,1,2,5,pending,",
            "line 3: there is no transfer 12",
        ),
    ] {
        for flag in ["", " --dry-run"] {
            let printed = bank.run(&(load(rows) + flag), 2);
            assert_contains!(printed, words);
        }
    }
    assert_eq!(bank.balance(2), "0");
    bank.run("account create 7 --ledger 1", 0);
    bank.run(
        &load("11,1,7,5,,\n12,,,,void_pending_transfer,9\n13,1,3,5,,"),
        0,
    );
    assert_eq!([2, 3, 7].map(|id| bank.balance(id)), ["5"; 3]);
}

#[test]
fn a_file_with_its_newest_row_first_spends_no_id() {
    let bank = Bank::open();
    let load = |rows: &str| {
        let file = bank.file(&format!("id,debit,credit,amount\n{rows}"));
        format!("transfer load {} --ledger 1 --code 1", file.display())
    };
    for flag in ["", " --dry-run"] {
        let printed = bank.run(&(load("11,2,3,5\n10,1,2,5\n") + flag), 2);
        assert_contains!(
            printed,
            "line 2: account 2 would be overdrawn",
            "oldest row first"
        );
    }
    let forced = bank.json(&(load("11,2,3,5\n10,1,2,5\n") + " --exact --dry-run"), 1);
    assert_eq!(forced["refused"][0]["status"], "exceeds_credits");
    bank.run(&load("10,1,2,5\n11,2,3,5\n"), 0);
    assert_eq!(bank.balance(3), "5");
}

#[test]
fn a_dry_run_foresees_the_rows_that_the_balances_do_not_cover() {
    let bank = Bank::open();
    bank.run("account credit --ledger 1 --account 2 --set 10", 0);
    bank.run("transfer make --debit 3 --credit 1 --amount 1 --id 5", 1);
    let rows = [
        "5,1,2,1,,",
        "10,1,2,100,,",
        "11,2,3,60,pending,",
        "12,2,3,5100,,",
        "13,,,20,post_pending_transfer,11",
        "14,2,3,80,linked,",
        "15,3,1,9000,,",
        "16,2,3,max,balancing_debit,",
        "17,2,1,10,,",
        "18,2,1,1,pending,",
        "19,,,,post_pending_transfer,18",
    ];
    let file = bank.file(&format!(
        "id,debit,credit,amount,flags,pending_id\n{}",
        rows.join("\n")
    ));
    let load = format!("transfer load {} --ledger 1 --code 1", file.display());
    let printed = bank.run(&format!("{load} --dry-run"), 1);
    assert_contains!(printed, "would be refused. Nothing was sent.");
    let foreseen = bank.json(&format!("{load} --dry-run"), 1)["refused"].take();
    let ids = foreseen
        .as_array()
        .expect("a list")
        .iter()
        .map(|row| &row["id"]);
    assert_eq!(Vec::from_iter(ids), [5, 12, 15, 18, 19]);
    assert_eq!(bank.json(&load, 1)["refused"], foreseen);
}

#[test]
fn history_that_would_leave_a_hole_is_not_begun() {
    const SECOND: u64 = 1_760_000_000_000_000_000;
    let cluster = Cluster::of(1).groups(2).started();
    let shell = cluster.remote();
    shell.text("status --until=healthy");
    let load = |kind: &str, header: &str, rows: &[(&str, u64)]| {
        let rows = rows
            .iter()
            .map(|(cells, nanos)| format!("{cells},imported,{}\n", SECOND + nanos));
        let text = format!("{header},flags,timestamp\n{}", String::from_iter(rows));
        std::fs::write(cluster.path("rows"), text).expect("room");
        shell
            .run(&format!("{kind} load rows --ledger=1 --code=1"))
            .1
    };
    load("account", "id", &[("1", 10), ("2", 20), ("3", 35)]);
    let printed = load("account", "id", &[("4", 30)]);
    assert_contains!(printed, "not later than the newest of its group's accounts");
    for (times, words) in [
        (
            [30, 30, 40],
            "line 3: the timestamp is not later than that of line 2",
        ),
        (
            [15, 30, 40],
            "line 2: the timestamp is not later than that of account 2",
        ),
        (
            [30, 35, 40],
            "line 3: an account and a transfer would have the same",
        ),
        ([30, 31, 40], "1     3    1103        3        0        0"),
        ([30, 31, 40], "1     3    1103        0        3        0"),
    ] {
        let rows = Vec::from_iter(
            ["1,1,2,100", "2,1,2,3", "3,1,2,1000"]
                .into_iter()
                .zip(times),
        );
        let printed = load("transfer", "id,debit,credit,amount", &rows);
        assert!(printed.contains(words), "{times:?}: {printed}");
    }
}

#[test]
fn the_unit_of_an_amount_follows_its_ledger_on_the_command_line() {
    let bank = Bank::open();
    bank.run("account create 11 12 --ledger 978", 0);
    bank.run("account create 21 22 --ledger 392", 0);
    let exchange = "transfer chain 11:12:7.50 21:22:1200 --decimals";
    assert_contains!(
        bank.run(&format!("{exchange} 2"), 2),
        "--decimals 392=0,978=2"
    );
    bank.run(&format!("{exchange} 2,392=0 --pending --id 30"), 0);
    let posts = bank.file("id,flags,pending_id,amount\n40,post_pending_transfer,30,7\n41,post_pending_transfer,31,5\n");
    let printed = bank.run(
        &format!("transfer load {} --decimals 2", posts.display()),
        2,
    );
    assert_contains!(printed, "ledger 392 has the number of JPY");
    bank.run("transfer post 30 --amount 7 --decimals 392=0,978=2", 0);
    bank.run("transfer post 31", 0);
    let printed = bank.run(
        "transfer make --debit 21 --credit 22 --amount 500JPY --decimals 2",
        2,
    );
    assert_contains!(printed, "--decimals 392=0");
    let printed = bank.run("transfer make --debit 11 --credit 12 --amount max", 2);
    assert_contains!(printed, "no flag limits it");
    assert_eq!([12, 22].map(|id| bank.balance(id)), ["700", "1200"]);
}

#[test]
#[ignore = "slow"]
fn a_load_reads_a_socket_that_is_silent_for_longer_than_other_files_may_be() {
    let (mut ours, theirs) = UnixStream::pair().expect("a pair of sockets");
    let mut command = quorate(&[
        "transfer",
        "load",
        "-",
        "--ledger=1",
        "--code=1",
        "--dry-run",
        "--output=csv",
    ]);
    let load = command
        .stdin(OwnedFd::from(theirs))
        .stdout(Stdio::piped())
        .spawn();
    drop(command);
    // Stall the command's input. The command never writes to this socket, so the test's read must time out unless the
    // command has exited.
    ours.set_read_timeout(Some(Duration::from_secs(12)))
        .expect("it is open");
    assert!(std::io::Read::read(&mut ours, &mut [0]).is_err());
    std::io::Write::write_all(&mut ours, b"id,debit,credit,amount\n1,1,2,100\n")
        .expect("it is open");
    drop(ours);
    let output = load
        .and_then(|load| load.wait_with_output())
        .expect("the binary runs");
    assert!(output.stdout.ends_with(b"\n1,1,100,0,0,0\n"), "{output:?}");
}

#[test]
fn a_full_disk_behind_the_output_is_named() {
    let bank = Bank::open();
    bank.run("transfer make --debit 1 --credit 2 --amount 5", 0);
    for line in [
        "account statement 2",
        "changes --ledger 1",
        "changes --all",
        "status --watch 1s",
    ] {
        let full = std::fs::File::create("/dev/full").expect("Linux has this device");
        let output = bank
            .command(line)
            .stdout(full)
            .stderr(Stdio::piped())
            .output();
        let output = output.expect("the binary runs");
        let printed = String::from_utf8_lossy(&output.stderr);
        let is_named = printed.contains("E3016")
            && printed.contains("No space left")
            && !printed.contains("format");
        assert!(
            output.status.code() == Some(1) && is_named,
            "{line}: {printed}"
        );
    }
}

#[test]
#[ignore = "slow"]
fn a_trial_balance_adds_up_while_payments_go_on() {
    const ACCOUNTS: u128 = 9_000;
    let bank = Bank::open();
    let ids = Vec::from_iter((10..10 + ACCOUNTS).map(|id| id.to_string()));
    let file = bank.file(&format!("id\n{}", ids.join("\n")));
    bank.run(
        &format!("account load {} --ledger 1 --code 3", file.display()),
        0,
    );
    let mut next = 0;
    let mut pay = || {
        let payment = |id| {
            Transfer::new(id, 1, 1)
                .between(1, 10 + id % ACCOUNTS)
                .with_amount(1)
        };
        let payments = Vec::from_iter((next + 1..=next + 1_000).map(payment));
        results_of(bank.client.create_transfers(&payments));
        next += 1_000;
    };
    (0..ACCOUNTS / 1_000).for_each(|_| pay());
    let rows = std::thread::scope(|scope| {
        let report = scope.spawn(|| bank.csv("trial-balance", 0));
        while !report.is_finished() {
            pay();
        }
        report.join().expect("the totals agree")
    });
    assert_eq!(rows.len() as u128, ACCOUNTS + 2);
}

#[test]
fn text_shows_the_names_that_were_given_and_csv_shows_their_ids() {
    let bank = Bank::open();
    // The test's shell would take a word that begins with `@` for a folder.
    let named = |line: &str, name: &str| outcome(bank.command(line).arg(name)).1;
    let created = named("account create --ledger 1", "@zoë");
    assert_eq!(created, "  id  status\n@zoë  created\n");
    let pay = "transfer make --debit 1 --credit=@zoë --amount 5 --id=@rent";
    assert_contains!(bank.run(pay, 0), "@rent  created");
    let id = engine::id_of_name("rent");
    assert_eq!(bank.csv(pay, 0), [format!("'{id},exists")]);
    for line in ["account show", "account balance"] {
        assert_contains!(named(line, "@zoë"), "\n@zoë ");
        assert_contains!(named(line, "@nobody"), "has no account @nobody");
    }
}

#[test]
fn a_status_is_explained_by_its_name() {
    let printed = |name| String::from_utf8(output_of(&mut quorate(&["explain", name])).stdout);
    let text = printed("Exceeds-Credits").expect("text");
    assert!(
        text.starts_with("exceeds_credits: status 54 of transfers\n"),
        "{text}"
    );
    let wrong = output_of(&mut quorate(&["explain", "exceed_credit"])).stderr;
    assert!(String::from_utf8_lossy(&wrong).contains("the status exceeds_credits?"));
}

#[test]
fn the_checks_of_a_long_file_span_its_parts() {
    let bank = Bank::open();
    // The 33,000 rows in the middle make the first row and the last row fall into different parts of the load.
    let middle = String::from_iter((100..33_100).map(|id| format!("{id},4,5,1,2,,\n")));
    let load = |first: &str, last: &str| {
        let header = "id,debit,credit,amount,ledger,flags,pending_id";
        let file = bank.file(&format!("{header}\n{first}\n{middle}{last}\n"));
        format!("transfer load {} --code 1", file.display())
    };
    let (hold, post) = ("10,1,2,5,1,pending,", "11,,,,,post_pending_transfer,10");
    for (first, last, cause) in [
        (hold, "10,1,2,5,1,,", "line 2 has the id 10 too"),
        (post, hold, "line 2: there is no transfer 10"),
        (
            "10,2,3,5,1,,",
            "11,1,2,5,1,,",
            "line 2: account 2 would be overdrawn",
        ),
    ] {
        assert_contains!(bank.run(&load(first, last), 2), cause);
    }
    bank.run(&load(hold, post), 0);
    assert_eq!([2, 5].map(|id| bank.balance(id)), ["5", "33000"]);
}
