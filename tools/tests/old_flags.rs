//! Every flag and every environment variable of the first public version (commit 3cd7a42) works as
//! it did then.

use crate::command_line::command as quorate;

/// Commands of version 1 with all their flags, as in existing scripts.
const COMMANDS: [&str; 17] = [
    "--output text --log info start --data d --io threads --cpus 0,1 --connections-max 9 --reserve-transfers 0 --accounts-dir d \
     --log-max 16GiB --image-after 4GiB --log-keep 8GiB --fetch-rate 1MiB --scrub-rate 0 --awake-us 200 --keep-history 1GiB \
     --cold file:///d --cold-keys k --cold-compression zstd:3 --cold-retention expire:30 --cold-cache 1MiB \
     --cold-chores-every 1h --cold-grace 24h --tigerbeetle 127.0.0.1:3000 --tigerbeetle-anywhere --cluster 7",
    "start --data-dir d",
    "format --data-dir d --cluster 7 --node 1 --nodes 1=127.0.0.1:4000 --cores 1 --groups 1 --accounts-max 9 \
     --transfers-max 9 --segment 64MiB --preallocate 0",
    "format --data d",
    "status --cluster 7 --addresses 127.0.0.1:4000 --timeout 2s",
    "history --cluster 7 --addresses 127.0.0.1:4000 --group 0 --from 1 --count 9 --timeout 2s",
    "bench --replicas 3 --cores 1 --groups 1 --io threads --data-dir d --clients 8 --connections 8 --window 1 --batch 9 \
     --accounts 9 --zipf 0.9 --rate 9 --duration 1s --warmup 1s --seed 42 --threads 1 --start-flag=--image-after=0 \
     --reserve-transfers 0 --preallocate 0 --unprepared-too --repeats 1 --hlog f",
    "cold ls --cold file:///d --cold-keys k --group 0",
    "cold verify --cold file:///d --cold-keys k --group 0",
    "cold fetch --cold file:///d --group 0 --index 9 --to f",
    "doctor --data-dir d --io threads --cores 1 --watch 1s --peers 127.0.0.1:4000 --cluster 7 --fix",
    "inspect wal --data-dir d --core 0",
    "inspect manifest --data-dir d --core 0",
    "inspect --data-dir d --core 0",
    "completion",
    "explain",
    "examples",
];

const VARIABLES: [(&str, &[(&str, &str)]); 6] = [
    (
        "start",
        &[
            ("QUORATE_DATA_DIR", "a-folder"),
            ("QUORATE_IO", "threads"),
            ("QUORATE_ACCOUNTS_DIR", "a-folder"),
            ("QUORATE_AWAKE_US", "77"),
            ("QUORATE_COLD", "file:///cold"),
            ("QUORATE_COLD_KEYS", "a-file"),
            ("QUORATE_TIGERBEETLE", "127.0.0.1:3000"),
            ("QUORATE_LOG", "info"),
            ("QUORATE_OUTPUT", "json"),
        ],
    ),
    ("format", &[("QUORATE_DATA_DIR", "a-folder")]),
    (
        "status",
        &[
            ("QUORATE_CLUSTER", "7"),
            ("QUORATE_ADDRESSES", "127.0.0.1:4000"),
        ],
    ),
    (
        "bench",
        &[("QUORATE_IO", "threads"), ("QUORATE_BENCH_DIR", "a-folder")],
    ),
    (
        "cold ls",
        &[
            ("QUORATE_COLD", "file:///cold"),
            ("QUORATE_COLD_KEYS", "a-file"),
        ],
    ),
    (
        "doctor",
        &[
            ("QUORATE_DATA_DIR", "a-folder"),
            ("QUORATE_IO", "threads"),
            ("QUORATE_CLUSTER", "7"),
        ],
    ),
];

/// Appends `--help` to each command, which succeeds only if all flags before it are valid.
#[test]
fn old_flags_are_taken() {
    for line in COMMANDS {
        let output = quorate(line).arg("--help").output().expect("it runs");
        let error = String::from_utf8_lossy(&output.stderr);
        assert!(output.status.success(), "{line}: {error}");
        let unknown = quorate(line).args(["--no-such-flag", "--help"]).output();
        let output = unknown.expect("it runs");
        assert_eq!(output.status.code(), Some(2), "{line}");
    }
}

/// The help of a flag shows the value of its environment variable.
#[test]
fn old_variables_are_read() {
    for (verb, variables) in VARIABLES {
        let mut command = quorate(verb);
        command.arg("--help").envs(variables.iter().copied());
        let output = command.output().expect("it runs");
        let help = String::from_utf8_lossy(&output.stdout).replace(char::is_whitespace, "");
        for (name, value) in variables {
            assert!(help.contains(&format!("{name}={value}")), "{verb}: {name}");
        }
    }
}

#[test]
fn a_renamed_setting_keeps_its_key_and_its_variable() {
    let folder = tempfile::tempdir().expect("a temporary folder");
    let variable = ("QUORATE_KEEP_HISTORY", "3GiB");
    for (line, variable) in [("keep_history = '3GiB'", None), ("", Some(variable))] {
        let file = folder.path().join("node.toml");
        std::fs::write(&file, format!("data_dir = 'd'\n{line}")).expect("a file");
        let mut show = quorate("config show --config");
        let report = bench::testbed::report_of(show.arg(file).envs(variable)).expect("it is valid");
        let rows = report["settings"].as_array().expect("a list").iter();
        let rows = rows.filter(|row| row["value"] == "3GiB");
        let keys = Vec::from_iter(rows.map(|row| &row["key"]));
        assert_eq!(keys, ["log_archive_max", "keep_history"]);
    }
}
