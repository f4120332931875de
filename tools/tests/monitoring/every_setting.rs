//! Tests that what the manual says about settings holds for every setting and every log format, and
//! that `quorate config check` and `quorate start` agree.

use std::net::TcpListener;

use bench::testbed::{MapEntry, map_text};

use super::*;
use crate::processes::outcome;

/// Each setting with a valid value, and with a second value for a reload. An empty value means the default, and `@`
/// means a free address. Paths are relative to the folder of the settings file.
const VALUES: &str = "\
data_dir node-1 ./node-1
io threads
cores  1
cpus 0
connections_max 9 10
reserve_transfers 0 1
transfer_memory 64MiB 65MiB
history_cache 64MiB 65MiB
accounts_dir  .
log_max 1GiB 2GiB
snapshot_after 1GiB 2GiB
log_keep 1GiB 2GiB
fetch_rate 1MiB 2MiB
scrub_rate 1MiB 2MiB
awake_us 0 1
election_timeout 2s 3s
log_archive_max 1GiB 2GiB
cold file://BASE/cold file://BASE/other
cold_keys cold.keys ./cold.keys
cold_compression lz4 zstd
cold_retention expire:9 keep
cold_every 3s 4s
cold_disk 1GiB 2GiB
cold_previous file://BASE/earlier file://BASE/former
cold_cache 1MiB 2MiB
cold_chores_every 2h 3h
cold_grace 2d 3d
http @ @
http_tokens tokens.toml ./tokens.toml
http_tls tls/node-1 ./tls/node-1
http_behind_proxy  false
tigerbeetle @ @
tigerbeetle_anywhere true false
tigerbeetle_users  0
tigerbeetle_stale_reads 1s 2s
listen @ @
nodes 1=@ 1=@
tls tls/node-1 ./tls/node-1
keys file:node.keys
plain_too true false
map bank.toml ./bank.toml
region_tls bank/region-de ./bank/region-de
peering @ @
trust_network true false
cluster 5
log_format json journal
admin @ @
admin_token_file token ./token
admin_names a.example,b.example c.example
location Oslo Bergen
coordinates -33.9,18.4 60.4,5.3
slow_requests 0 4
log info debug";

const FORMATS: [&str; 3] = ["json", "journal", "text"];

/// Creates a data folder and the files that the settings name, in the folder `etc` below `base`.
fn prepare(base: &Path) -> PathBuf {
    let etc = base.join("etc");
    crate::operator::format(&etc.join("node-1"), "1", &format!("1={}", free_address(1)));
    for line in [
        "cert new --domain bank.example --cluster 5 --node-count 2 --out tls",
        "cert new --domain bank.example --regions de,us --out bank",
        "keys new node.keys",
        "keys new cold.keys",
        "cert token add client shop",
    ] {
        let (code, printed) = outcome(command(&etc).args(line.split(' ')));
        assert_eq!(code, Some(0), "{printed}");
    }
    let mut region = MapEntry {
        name: "de".to_owned(),
        cluster: CLUSTER,
        peering: vec![free_address(1)],
        ..MapEntry::default()
    };
    region.ledgers.push(1..=1);
    let map = map_text("", &[region]);
    fs::write(etc.join("bank.toml"), map).expect("a file");
    fs::write(etc.join("token"), "sixteen-letters-or-more").expect("a file");
    etc
}

fn command(dir: &Path) -> Command {
    let mut command = quorate(&[]);
    command.env_clear().current_dir(dir);
    command
}

/// Returns the settings with their values from one column of `VALUES`.
fn values(column: usize, base: &Path) -> Vec<(&'static str, String)> {
    let setting = |line: &'static str| {
        let words: Vec<&str> = line.split(' ').collect();
        let value = words.get(column).unwrap_or(&"");
        let value = match value.strip_suffix('@') {
            Some(before) => format!("{before}{}", free_address(1)),
            None => value.replace("BASE", &base.display().to_string()),
        };
        (words[0], value)
    };
    VALUES.lines().map(setting).collect()
}

fn write(etc: &Path, settings: &[(&str, String)]) {
    let lines = settings
        .iter()
        .map(|(key, value)| format!("{key} = '{value}'\n"));
    fs::write(etc.join("node.toml"), lines.collect::<String>()).expect("a file");
}

/// Returns the settings in one row of the manual's table, `reload` or `restart`.
fn in_manual(row: &str) -> Vec<&'static str> {
    let mut lines = include_str!("../../../docs/reference/monitoring.md").lines();
    let line = lines.find(|line| line.starts_with(&format!("| {row} |")));
    line.expect("a row").split('`').skip(1).step_by(2).collect()
}

/// Starts a node with the settings file, and returns it with a function that reads its log.
fn start(mut command: Command, base: &Path) -> (KillOnDrop, impl Fn() -> String) {
    let path = base.join("log");
    command.stderr(File::create(&path).expect("a file"));
    let child = command.args(["--config", "etc/node.toml"]).spawn();
    let read = move || {
        let log = fs::read_to_string(&path).expect("text");
        assert!(!log.contains("error[E"), "{log}");
        log[..log.rfind('\n').map_or(0, |end| end + 1)].to_owned()
    };
    (KillOnDrop(child.expect("the binary runs")), read)
}

fn has_format(line: &str, format: &str) -> bool {
    let begins = |starts: &[&str]| starts.iter().any(|start| line.starts_with(start));
    match format {
        "json" => serde_json::from_str::<Value>(line).is_ok_and(|line| {
            ["time", "level", "event", "message"].map(|key| line[key].is_string()) == [true; 4]
        }),
        "journal" => begins(&["<3>", "<4>", "<6>", "<7>"]),
        _ => begins(&["error", "warn ", "info ", "debug", "  "]),
    }
}

#[test]
fn every_setting_can_be_a_key_in_a_table_and_a_variable_overrides_it() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let (base, etc) = (base.path(), prepare(base.path()));
    let mut settings = values(1, base);
    let mut listed = [in_manual("reload"), in_manual("restart")].concat();
    listed.retain(|key| !settings.iter().any(|(known, _)| known == key));
    assert_eq!(listed, [""; 0], "these settings need a row in VALUES");
    for (setting, (_, second)) in settings.iter_mut().zip(values(2, base)) {
        if setting.1.is_empty() {
            setting.1 = second;
        }
    }
    // `tigerbeetle_anywhere` cannot be on together with a list of users.
    let anywhere = settings
        .iter_mut()
        .find(|(key, _)| *key == "tigerbeetle_anywhere");
    anywhere.expect("a setting").1 = "false".to_owned();
    let variables = settings
        .iter()
        .map(|(key, value)| (format!("QUORATE_{}", key.to_uppercase()), value));
    let show = ["config", "show", "--config", "etc/node.toml"];
    // Every key is written as a table: `log.max` is `max` in the table `[log]`.
    let dotted = |(key, value): &(&str, String)| {
        let is_table = settings
            .iter()
            .any(|(other, _)| other.starts_with(&format!("{key}_")));
        let key = if is_table && !key.contains('_') {
            format!("{key}_address")
        } else {
            (*key).to_owned()
        };
        format!("{} = '{value}'\n", key.replacen('_', ".", 1))
    };
    fs::write(
        etc.join("node.toml"),
        settings.iter().map(dotted).collect::<String>(),
    )
    .expect("a file");
    let from_file = outcome(command(base).args(show)).1;
    let from_variables = outcome(command(base).args(show).envs(variables.clone())).1;
    let origin = |shown: &str, key: &str| {
        let line = shown
            .lines()
            .find(|line| line.starts_with(&format!("{key} = ")));
        line.unwrap_or_else(|| panic!("no {key} in {shown}"))
            .rsplit('(')
            .next()
            .map(str::to_owned)
    };
    for (line, (key, _)) in (1..).zip(&settings) {
        let in_file = Some(format!("etc/node.toml, line {line})"));
        assert_eq!(origin(&from_file, key), in_file);
        let variable = Some(format!(
            "QUORATE_{} in the environment)",
            key.to_uppercase()
        ));
        assert_eq!(
            origin(&from_variables, key),
            if *key == "cluster" { in_file } else { variable }
        );
    }
}

#[test]
fn every_setting_can_be_a_flag_which_overrides_its_variable_and_its_key() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let (base, etc) = (base.path(), prepare(base.path()));
    let mut settings = values(1, base);
    // The accounts cannot be in an unencrypted folder if there are keys.
    // Nor can the gateway be open to anybody if it has a list of users.
    settings.retain(|(key, value)| {
        !value.is_empty() && !matches!(*key, "keys" | "tigerbeetle_anywhere")
    });
    settings.extend([
        ("accounts_dir", ".".to_owned()),
        ("tigerbeetle_users", "0".to_owned()),
    ]);
    write(&etc, &settings);
    let mut flagged = command(&etc);
    flagged.arg("start").envs(
        settings
            .iter()
            .map(|(key, _)| (format!("QUORATE_{}", key.to_uppercase()), "wrong")),
    );
    let flag = |key: &str| format!("--{}", key.replace('_', "-"));
    for (key, value) in &settings {
        flagged.arg(if value == "true" {
            flag(key)
        } else {
            format!("{}={value}", flag(key))
        });
    }
    std::os::unix::fs::symlink(".", etc.join("etc")).expect("a link");
    let (_node, log) = start(flagged, base);
    let log = until_has(&["is running"], log);
    for (key, _) in &settings {
        assert!(log.contains(&format!("({})", flag(key))), "{key}: {log}");
    }
}

#[test]
fn a_reload_changes_the_settings_that_the_manual_names_and_every_line_has_the_chosen_format() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let (base, etc) = (base.path(), prepare(base.path()));
    write(&etc, &values(1, base));
    let check = || outcome(command(base).args(["config", "check", "--config", "etc/node.toml"]));
    let (code, printed) = check();
    assert_eq!(code, Some(0), "{printed}");
    assert!(!base.join("cold").exists() && !etc.join("node-1/tls").exists());
    assert!(!engine::keys::is_encrypted(&etc.join("node-1")));
    let mut starting = command(base);
    starting.arg("start");
    let (node, log) = start(starting, base);
    until_has(&["is running"], &log);
    assert_eq!(check().0, Some(0), "its ports are its own");

    // Without its keys the node could not restart, so this reload is refused.
    let mut changed = values(2, base);
    let mut reload = |change: &[(&str, &str)], awaited: &str| {
        for (key, value) in change {
            let setting = changed.iter_mut().find(|(known, _)| known == key);
            setting.expect("a setting").1 = (*value).to_owned();
        }
        write(&etc, &changed);
        processes::signal(node.0.id(), "-HUP");
        until_has(&[awaited], &log)
    };
    reload(&[], "config.refused");
    let printed = reload(
        &[("keys", "file:./node.keys"), ("accounts_dir", "")],
        "only a restart",
    );
    for (row, start) in [
        ("reload", "the reload changed"),
        ("restart", "only a restart"),
    ] {
        let line = printed
            .lines()
            .find(|line| line.contains(start))
            .expect("a line");
        for key in in_manual(row)
            .into_iter()
            .filter(|key| *key != "accounts_dir")
        {
            assert!(line.contains(&format!(" {key} from ")), "{key}: {line}");
        }
    }
    let printed = reload(&[("log_format", "text")], "from journal to text");
    let mut lines = printed.lines().peekable();
    for format in FORMATS {
        let of_format = std::iter::from_fn(|| lines.next_if(|line| has_format(line, format)));
        assert!(of_format.count() > 0, "{format}: {printed}");
    }
    assert_eq!(lines.next(), None);
}

#[test]
fn a_refused_start_is_logged_in_the_chosen_format() {
    let base = tempfile::tempdir().expect("a temporary folder");
    // These mistakes are caught, in order, by the file's parser, by a flag's parser, and by the
    // starting node.
    let mistakes = ["log_max =", "log_max = 'much'", "log = 'off'"];
    for (nth, format) in FORMATS.into_iter().enumerate() {
        for (way, mistake) in (nth..).zip(mistakes) {
            let mut start = command(base.path());
            start.args(["start", "--config", "node.toml"]);
            let mut file = "data_dir = 'none'\n".to_owned();
            match way % 3 {
                0 => file += &format!("log_format = '{format}'\n"),
                1 => _ = start.env("QUORATE_LOG_FORMAT", format),
                _ => _ = start.args(["--log-format", format]),
            }
            fs::write(base.path().join("node.toml"), file + mistake).expect("a file");
            let printed = outcome(start.args(["--admin", "none"])).1;
            let is_formatted = printed.lines().all(|line| has_format(line, format));
            assert!(
                printed.contains("error[E") && is_formatted,
                "{format}: {printed}"
            );
        }
    }
}

#[test]
fn a_check_refuses_what_a_start_refuses_and_a_file_without_settings() {
    let base = tempfile::tempdir().expect("a temporary folder");
    let etc = prepare(base.path());
    let taken = TcpListener::bind("127.0.0.1:0").expect("a port");
    let (taken, free) = (taken.local_addr().expect("an address"), free_address(1));
    let map = "map = 'bank.toml'\nregion_tls = 'bank/region";
    let refusal = |verb: &[&str]| {
        let (code, printed) = outcome(
            command(&etc)
                .args(verb)
                .args(["--config", "node.toml"])
                .env("QUORATE_DATA_DIR", "node-1"),
        );
        let title = printed.lines().find(|line| line.starts_with("error[E"));
        (
            code,
            title.unwrap_or_else(|| panic!("{printed}")).to_owned(),
        )
    };
    for wrong in [
        "keys = 'file:typo.keys'".to_owned(),
        "keys = 'command:./typo'".to_owned(),
        "accounts_dir = 'no/such/folder'".to_owned(),
        "tls = 'tls/node-2'".to_owned(),
        "cpus = [1024]".to_owned(),
        "cold = 'ftp://store'".to_owned(),
        format!("cold = 'file://{}/token/below'", etc.display()),
        format!(
            "cold = 'file://{}'\ncold_keys = 'token'",
            base.path().display()
        ),
        format!("{map}-us'"),
        format!("{map}-de'\npeering = '{taken}'"),
        format!("admin = '{taken}'"),
    ] {
        let admin = if wrong.contains("admin") {
            ""
        } else {
            "admin = 'none'"
        };
        let file = format!("io = 'threads'\nreserve_transfers = 0\n{admin}\n{wrong}");
        fs::write(etc.join("node.toml"), file).expect("a file");
        assert_eq!(
            refusal(&["config", "check"]),
            refusal(&["start"]),
            "{wrong}"
        );
        // A start that fails at the peering port has already recorded its map of regions, so remove that record.
        let _ = fs::remove_file(etc.join("node-1/map-used"));
    }
    // These cases run only `config check`, because `start` would wait five seconds for a port that is
    // in use before it fails.
    for (file, title) in [
        (format!("tigerbeetle = '{taken}'"), "listen"),
        (format!("listen = '{taken}'"), "listen"),
        (
            format!("admin = '{free}'\ntigerbeetle = '{free}'"),
            "listen",
        ),
        ("#log_max = '1GiB'".to_owned(), "E1095"),
    ] {
        fs::write(etc.join("node.toml"), &file).expect("a file");
        assert!(refusal(&["config", "check"]).1.contains(title), "{file}");
    }
}
