//! Tests the precedence of flags, environment variables and the settings file, their errors, and a
//! reload under load.

use super::*;
use crate::processes::{create_accounts, outcome, until};

fn config(base: &Path, action: &str, file: impl AsRef<[u8]>) -> Command {
    fs::write(base.join("node.toml"), file).expect("a file");
    let mut command = quorate(&["config", action, "--config", "node.toml"]);
    command.env_clear().current_dir(base);
    command
}

/// Invalid settings that follow `data_dir` in a file, each with a part of the expected error. The
/// error must also name the file's last line.
#[rustfmt::skip]
const BAD: [(&str, &str); 43] = [
    ("log_mxa = '1GiB'", "write log_max"),
    ("QUORATE_LOG_MAX = '1GiB'", "write log_max"),
    ("colour = 'red'", "there is no setting colour"),
    ("\"a\\u001b\" = 1", "there is no setting a\\u{1b}"),
    ("[cold]\nkeyz = 'k'", "write cold_keys"),
    ("[admin]\nlisten = 'a:1'", "move it above"),
    ("log_max = 16GiB", "log_max = 16GiB"),
    ("log_max: '16GiB'", "write TOML"),
    ("location = “Oslo”", "straight quotes"),
    ("location = 'Oslo", "write TOML"),
    ("location =\u{a0}'Oslo'", "column 11 has a no-break space"),
    ("[cold", "write TOML"),
    ("io =", "write TOML"),
    ("data_dir = 'b'", "duplicate key"),
    ("log_max = '1GiB'\n[log]\nmax = '2GiB'", "log_max = 1GiB (node.toml, line 2) is set a second time"),
    ("snapshot_after = 0\nsnapshot-after = 1", "a second time"),
    ("log_max = 'much'", "log_max = \"much\""),
    ("log_max = -1", "log_max = \"-1\""),
    ("log_max = [1, 500]", "not a list"),
    ("log_max = 2026-01-01", "must be text"),
    ("log_max = '1MiB'", "log_max is 1048576, but must be"),
    ("log = 'loud'", "expected off, error"),
    ("log_format = 'xml'", "expected text or journal or json"),
    ("io = 'fast'", "expected glommio or threads"),
    ("cpus = [0, 'x']", "cpus = \"0,x\""),
    ("cpus = [0, 1]", "2 CPUs are named for 1 cores"),
    ("connections_max = 0", "connections_max = \"0\""),
    ("awake_us = '1h'", "awake_us = 1h"),
    ("listen = 4000", "listen = \"4000\""),
    ("nodes = { 2 = 'a' }", "nodes = \"2=a\""),
    ("trust_network = 'perhaps'", "expected true or false"),
    ("lost_disk = true", "give --lost-disk"),
    ("accept_loss = 'all'", "for one start"),
    ("cold_grace = '1h'", "needs cold, which is not set"),
    ("plain_too = true", "needs tls, which is not set"),
    ("log_archive_max = '1GiB'\nsnapshot_after = 0", "snapshot_after is 0"),
    ("cluster = 99", "E3006"),
    ("tls = 'none'", "E4010"),
    ("tigerbeetle = '0.0.0.0:3000'", "E1006"),
    ("admin = '0.0.0.0:9640'", "there is no token"),
    ("admin_token_file = 'node.toml'", "one word"),
    ("coordinates = [91, 0]", "latitude of -90 to 90"),
    ("location = \"a\\nb\"", "one line"),
];

#[test]
fn every_error_names_the_value_and_where_it_came_from() {
    let cluster = Cluster::of(1).formatted();
    let base = cluster.folder();
    let wrong = BAD.iter().filter_map(|(bad, part)| {
        let (code, printed) = outcome(&mut config(
            base,
            "check",
            format!("data_dir = 'node-1'\n{bad}\n"),
        ));
        let origin = format!("node.toml, line {}", 1 + bad.lines().count());
        (!matches!(code, Some(1 | 2)) || !printed.contains(part) || !printed.contains(&origin))
            .then(|| format!("{bad}\n{printed}"))
    });
    let wrong: String = wrong.collect();
    assert!(wrong.is_empty(), "{wrong}");
    assert_contains!(
        outcome(&mut config(base, "check", "")).1,
        "data_dir is not set"
    );
    assert_contains!(
        outcome(&mut config(base, "check", b"\xe4")).1,
        "neither UTF-8"
    );
    for (name, value) in [("QUORATE_IO", "fast"), ("QUORATE_LOG_MAX", "1MiB")] {
        let (code, printed) =
            outcome(config(base, "check", "data_dir = 'node-1'").env(name, value));
        assert!(
            code == Some(2)
                && printed.contains(value)
                && printed.contains(&format!("{name} in the environment")),
            "{printed}"
        );
    }
}

#[test]
fn a_flag_counts_before_the_environment_and_that_before_the_file() {
    let cluster = Cluster::of(1).formatted();
    fs::write(
        cluster.path("node.toml"),
        "data_dir = 'node-1'\nlog_max = 1",
    )
    .expect("a file");
    for (variable, flags, expected) in [("", &[][..], 1), ("2", &[], 2), ("2", &["--log-max=3"], 3)]
    {
        let mut command = quorate(&["--log", "off", "start", "--config", "node.toml"]);
        // `start` must ignore `QUORATE_CLUSTER`, which is meant for other commands.
        command
            .env("QUORATE_CLUSTER", "99")
            .env("QUORATE_LOG_MAX", variable);
        let printed = outcome(command.args(flags).current_dir(cluster.folder())).1;
        assert_contains!(printed, &format!("log_max is {expected},"));
    }
}

#[test]
fn an_open_gateway_overrides_the_users_of_the_file() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let file = "data_dir = 'n'\ntigerbeetle = '127.0.0.1:1'\ntigerbeetle_users = [0]";
    for (anywhere, has_users) in [("true", false), ("false", true)] {
        let mut show = config(base.path(), "show", file);
        let (code, printed) = outcome(show.env("QUORATE_TIGERBEETLE_ANYWHERE", anywhere));
        let found = (code, printed.contains("tigerbeetle_users"));
        assert_eq!(found, (Some(0), has_users), "{printed}");
    }
    let mut start = quorate(&["start", "--config", "node.toml", "--tigerbeetle-anywhere"]);
    let printed = outcome(start.current_dir(&base)).1;
    assert_contains!(printed, "holds no formatted node");
}

#[test]
fn keys_are_beside_the_file_unless_they_are_only_in_the_working_directory() {
    let cluster = Cluster::of(1).formatted();
    let put = |name: &str, text: &str| fs::write(cluster.path(name), text).expect("a file");
    fs::create_dir(cluster.path("etc")).expect("a folder");
    put("etc/node.toml", "data_dir = '../node-1'\nkeys = 'file:k'");
    for (name, text, cause) in [("k", "", "holds no key"), ("etc/k", "x", "line 1 of")] {
        put(name, text);
        let mut check = quorate(&["config", "check", "--config", "etc/node.toml"]);
        let printed = outcome(check.current_dir(cluster.folder())).1;
        assert_contains!(printed, cause);
    }
}

#[test]
fn a_file_is_read_as_people_and_windows_save_it() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let file = "data-dir = 'Zürich'\nnodes = { 2 = 'b:1' }\nplain_too = false\nlisten = ''\n[log]\nlevel = 'warn'\nmax = 1_000\n\
                [cold]\naddress = 's3://me:secret@bucket'\n";
    let expected = "data_dir = Zürich (node.toml, line 1)\nnodes = 2=b:1 (node.toml, line 2)\nplain_too = false (node.toml, line 3)\n\
                    log = warn (node.toml, line 6)\nlog_max = 1000 (node.toml, line 7)\ncold = (hidden) (node.toml, line 9)\n";
    let windows = format!("\u{feff}{}", file.replace('\n', "\r\n"));
    let wide: Vec<u8> = windows.encode_utf16().flat_map(u16::to_le_bytes).collect();
    let commented = file.to_owned() + &outcome(&mut quorate(&["config", "default"])).1;
    for bytes in [
        file.as_bytes(),
        windows.as_bytes(),
        &wide,
        commented.as_bytes(),
    ] {
        assert_eq!(
            outcome(&mut config(base.path(), "show", bytes)),
            (Some(0), expected.to_owned())
        );
    }
}

#[test]
fn a_reload_under_load_changes_what_can_change_and_a_bad_file_nothing() {
    let cluster = Cluster::of(1)
        .chapter_rows(PRODUCTION_CHAPTER_ROWS)
        .formatted();
    let node = Node::start(&cluster, 1, "location = 'Oslo'");
    let mut payer = cluster.client(1);
    create_accounts(&mut payer);
    let mut paid = 0;
    let mut pay_until = |what: &str, is_so: &dyn Fn() -> bool| {
        until(what, || {
            (paid..paid + 25).for_each(|nth| pay(&mut payer, nth));
            paid += 25;
            is_so()
        });
    };
    pay_until("the log has grown", &|| {
        node.metric("quorate_log_used_bytes") > f64::from(16 << 20)
    });
    assert_eq!(node.metric("quorate_snapshots_total"), 0.0);
    node.reload(
        "'Oslo'",
        "'Bergen'\nsnapshot_after = '4MiB'\nlog_keep = '4MiB'\nfetch_rate = 0\nlog_max = '1GiB'",
    );
    pay_until("a snapshot is taken", &|| {
        node.metric("quorate_snapshots_total") > 0.0
    });
    assert_contains!(
        node.logs("config.reloaded")["message"].to_string(),
        "location from Oslo to Bergen"
    );
    assert_eq!(
        node.logs("config.needs_restart")["message"],
        "only a restart changes log_max from the default to 1GiB"
    );
    assert_eq!(
        node.metric("quorate_log_limit_bytes"),
        (16_u64 << 30) as f64
    );

    node.reload("'Bergen'", "'Tromsø'\nlog = 'loud'");
    pay_until("the file is refused", &|| {
        node.log().contains("config.refused")
    });
    node.shows(
        "/",
        &[
            "Bergen",
            "The settings file is not in force",
            "node-1.toml, line 7",
        ],
    );
    node.shows(
        "/metrics",
        &[&format!("\nquorate_transfers_total {}\n", paid * 1_000)],
    );
    until_has(&["true"], || {
        (node.metric("quorate_log_used_bytes") <= f64::from(16 << 20)).to_string()
    });
}
