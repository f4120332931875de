//! Tests that `quorate account balance` shows past balances and totals by period, for times in the forms
//! that people type.

use engine::LedgerClient;
use ledger::account::{Account, AccountFlags};
use ledger::transfer::{Transfer, TransferFlags};
use serde_json::Value;

use crate::cluster::Cluster;
use crate::ports::free_address;
use crate::processes::{document_of, output_of, quorate, results_of};
use crate::shell::Shell;

/// The time 2026-06-01T00:00:00Z, in nanoseconds since the Unix epoch.
const JUNE: u64 = 1_780_272_000_000_000_000;
const DAY: u64 = 86_400_000_000_000;

fn json(shell: &Shell, line: &str) -> Value {
    shell.document(&format!("account balance {line}"))
}

/// Imports the test's history. Accounts 1001 and 1002 date from the end of May, and account 7 from
/// 11 June. On day `n` of June, account 1001 pays the amount `n` to account 1002.
fn live(client: &LedgerClient) {
    let account = |id: u128, ledger: u32, timestamp: u64| Account {
        timestamp: timestamp.into(),
        ..Account::new(id, ledger, 1).with_flags(AccountFlags::IMPORTED)
    };
    let accounts = [
        account(1001, 1, JUNE - 2),
        account(1002, 1, JUNE - 1),
        account(7, 2, JUNE + 10 * DAY),
    ];
    assert_eq!(results_of(client.create_accounts(&accounts)).len(), 3);
    let payment = |day: u64| Transfer {
        timestamp: (JUNE + day * DAY + 1).into(),
        ..Transfer::new(u128::from(day + 1), 1, 1)
            .between(1001, 1002)
            .with_amount(u128::from(day + 1))
            .with_flags(TransferFlags::IMPORTED)
    };
    let payments: Vec<Transfer> = (0..30).map(payment).collect();
    let created = results_of(client.create_transfers(&payments));
    assert!(created.iter().all(|one| one.status.get() == u32::MAX));
}

/// Asserts that `--config` finds the node in `folder`, even with `--at` and with a wrong
/// `QUORATE_ADDRESSES`.
fn assert_same_by_settings(folder: &str, then: &Value) {
    let file = format!("{folder}.toml");
    std::fs::write(&file, format!("data_dir = '{folder}'")).expect("room");
    let unused = free_address(1).to_string();
    for variable in [None, Some(("QUORATE_ADDRESSES", &unused))] {
        let mut command = quorate(&["account", "balance", "1001", "7", "--at", "2026-06-03"]);
        command.args(["--output", "json", "--config"]).arg(&file);
        let report = document_of(command.envs(variable));
        assert_eq!(report["accounts"], then["accounts"], "{report}");
    }
}

#[test]
fn balances_are_told_at_any_date_and_sums_for_any_period() {
    let cluster = Cluster::of(1).groups(2).started();
    let shell = cluster.remote();
    live(&LedgerClient::new(cluster.layout()).expect("a client"));

    let now = json(&shell, "1001 0x3ea");
    assert_eq!(now["accounts"][0]["debits_posted"], 465, "{now}");
    assert_eq!(now["accounts"][1]["credits_posted"], 465);
    let then = json(&shell, "1001 7 --at 2026-06-03");
    assert_eq!(then["at"], "2026-06-03T23:59:59.999999999Z");
    assert_eq!(then["accounts"][0]["debits_posted"], 6);
    assert_eq!(then["accounts"][1]["existed"], false, "{then}");
    assert_same_by_settings(&cluster.folder_of(0).display().to_string(), &then);
    let text = shell.text("account balance 1001 7 --at 2026-06-03T00:00Z");
    let lines: Vec<&str> = text.lines().collect();
    assert_eq!(lines.len(), 3, "{text}");
    assert!(
        lines[1].starts_with("1001 ") && lines[1].contains(" 3 "),
        "{text}"
    );
    assert!(
        lines[2].ends_with("created later, 2026-06-11T00:00:00Z"),
        "{text}"
    );

    let weeks = json(
        &shell,
        "1001 --since 2026-06-03 --to 2026-06-14 --every week",
    );
    let weeks = &weeks["accounts"][0]["periods"];
    // The first period runs from Wednesday to Sunday, and the second is a complete week.
    assert_eq!(
        (&weeks[0]["begin"], &weeks[0]["debits_posted"]),
        (&"2026-06-03T00:00:00Z".into(), &25.into()),
        "{weeks}"
    );
    assert_eq!(
        (&weeks[1]["begin"], &weeks[1]["debits_count"]),
        (&"2026-06-08T00:00:00Z".into(), &7.into())
    );
    assert_eq!(weeks[2], Value::Null);
    let all = json(&shell, "1002 --to 2026-06");
    assert_eq!(
        all["accounts"][0]["periods"][0]["credits_posted"], 465,
        "{all}"
    );
    let none = json(&shell, "1002 --to 2026-05");
    assert_eq!(none["accounts"][0]["periods"], Value::Array(Vec::new()));
}

#[test]
fn wrong_questions_are_answered_with_value_origin_cause_and_fix() {
    let cluster = Cluster::of(1).groups(2).started();
    let shell = cluster.remote();
    live(&LedgerClient::new(cluster.layout()).expect("a client"));
    for (line, code, part) in [
        ("1001 --at 30.06.2026", "E1001", "30.06.2026"),
        ("3e9", "E1001", "0x3e9"),
        ("1001 --at 2199-01-01", "E1002", "is in the future"),
        (
            "1001 --since 2026-06-02 --to 2026-06-01",
            "E1002",
            "ends before that",
        ),
        ("1001 --at 2026-06 --every day", "E1001", "--every"),
        ("1001 99", "E4012", "no account 99"),
    ] {
        let report = json(&shell, line);
        let error = &report["error"];
        assert_eq!(error["code"], code, "{report}");
        assert!(
            error["cause"]
                .as_str()
                .is_some_and(|cause| cause.contains(part)),
            "{report}"
        );
        assert!(error["fix"].as_array().is_some_and(|fix| !fix.is_empty()));
    }
}

/// Starts a node whose account 2 was credited the amounts 1, 10, 100 and so on at these times.
fn credited(times: &[&str]) -> Cluster {
    let cluster = Cluster::of(1).flags("--log off").started();
    let client = LedgerClient::new(cluster.layout()).expect("a client");
    let accounts = [1, 2].map(|id| Account {
        timestamp: (DAY + id).into(),
        ..Account::new(id.into(), 1, 1).with_flags(AccountFlags::IMPORTED)
    });
    results_of(client.create_accounts(&accounts));
    let payment = |(nth, time): (u32, &&str)| {
        let time: jiff::Timestamp = time.parse().expect("a time");
        let payment = Transfer::new((nth + 1).into(), 1, 1).between(1, 2);
        Transfer {
            timestamp: (time.as_nanosecond() as u64).into(),
            ..(payment.with_amount(10_u128.pow(nth))).with_flags(TransferFlags::IMPORTED)
        }
    };
    let payments: Vec<Transfer> = (0..).zip(times).map(payment).collect();
    results_of(client.create_transfers(&payments));
    cluster
}

#[test]
fn statements_follow_their_time_zone_and_adjoining_ones_count_every_transfer_once() {
    // In Berlin, 26 October 2025 had 25 hours.
    let times = [
        "2025-09-30T23:59:59.5+02:00",
        "2025-10-01T00:00:00+02:00",
        "2025-10-26T02:30:00+02:00",
        "2025-10-26T02:30:00+01:00",
        "2025-10-26T23:30:00+01:00",
        "2025-11-01T00:30:00+01:00",
    ];
    let cluster = credited(&times);
    let query = |line: &str| json(&cluster.remote(), line);
    #[rustfmt::skip]
    let cases: [(&str, &[u64]); 12] = [
        ("--every month", &[11, 111_100]),
        ("--every month --time-zone Europe/Berlin", &[1, 11_110, 100_000]),
        ("--every month --since 2025-09[Europe/Berlin]", &[1, 11_110, 100_000]),
        ("--every month --since 2025-09-01T00:00+02:00 --to now", &[1, 11_110, 100_000]),
        ("--every day --time-zone Europe/Berlin", &[1, 10, 11_100, 100_000]),
        ("--every hour --time-zone Europe/Berlin --since 2025-10-26 --to 2025-10-26", &[100, 1_000, 10_000]),
        ("--every hour --time-zone -05:30", &[11, 100, 1_000, 10_000, 100_000]),
        ("--to 2025-09-30T23:59:59+02:00", &[1]),
        ("--before 2025-10-01T00:00+02:00", &[1]),
        ("--since 2025-10-01T00:00+02:00 --to 9999-12-31", &[111_110]),
        ("--to 1970-01-01T00:00Z", &[]),
        ("--since 1970-01-01+09:00", &[111_111]),
    ];
    for (line, expected) in cases {
        let report = query(&format!("2 {line}"));
        let periods = report["accounts"][0]["periods"].as_array().expect(line);
        let sums = periods
            .iter()
            .filter_map(|it| it["credits_posted"].as_u64());
        assert_eq!(sums.collect::<Vec<_>>(), expected, "{line}");
    }
    let report = query("2 --every month --since 2025-11 --time-zone Europe/Berlin");
    let november = &report["accounts"][0]["periods"][0];
    assert_eq!(november["begin"], "2025-10-31T23:00:00Z");
    assert_eq!(november["begin_local"], "2025-11-01T00:00:00+01:00");
    assert_eq!(
        query("2 --at 1970-01-01T00:00:00Z")["accounts"][0]["existed"],
        false
    );
    let mixed = query("2 --every day --since 2025-09-01+02:00 --to 2025-11-30+01:00");
    assert_eq!(mixed["error"]["code"], "E1002", "{mixed}");
    let mut shared = cluster
        .remote()
        .command("account balance 2 --to 2025-10-01T00:00+02:00");
    let warning = output_of(shared.env_remove("QUORATE_LOG")).stderr;
    assert!(String::from_utf8_lossy(&warning).contains("end this one with --before"));
}
