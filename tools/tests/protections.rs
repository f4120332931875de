//! Tests that a node refuses to start without a protection that it had before, and that other users cannot read its
//! data.

use std::fs;
use std::io::{BufRead, BufReader, Write};
use std::net::TcpListener;
use std::os::unix::fs::MetadataExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use crate::cluster::Cluster;
use crate::ports::free_address;
use crate::processes::{
    CLUSTER, create_accounts, create_transfers, files_below, outcome, quorate, transfers, until,
};
use crate::shell::trouble;

const CREDENTIALS: &[(&str, &str)] = &[("AWS_ACCESS_KEY_ID", "x"), ("AWS_SECRET_ACCESS_KEY", "y")];

/// Returns the flag `--cold` for a mock S3 bucket without object lock, which answers that nothing is found.
fn bucket_without_locks() -> String {
    let server = TcpListener::bind("127.0.0.1:0").expect("a free port");
    let address = server.local_addr().expect("it is bound");
    std::thread::spawn(move || {
        for mut stream in server.incoming().flatten() {
            let head = BufReader::new(&stream).lines().map_while(Result::ok);
            head.take_while(|line| !line.is_empty()).for_each(drop);
            let body = "<Error><Code>NoSuchKey</Code></Error>";
            let reply = format!(
                "HTTP/1.1 404 Not Found\r\nConnection: close\r\nContent-Length: {}\r\n\r\n{body}",
                body.len()
            );
            // The node may have been killed meanwhile.
            let _ = stream.write_all(reply.as_bytes());
        }
    });
    format!("--cold s3://ledger?region=r&endpoint=http://{address}")
}

fn with_credentials() -> Command {
    let mut command = quorate(&[]);
    command.envs(CREDENTIALS.iter().copied());
    command
}

#[test]
fn a_start_without_a_protection_that_the_node_has_had_is_refused() {
    let mut cluster = Cluster::of(1).formatted();
    fs::write(cluster.path("token"), "sixteen-letters-or-more").expect("a file");
    let ports = format!(
        "--admin {} --tigerbeetle {} --trust-network",
        free_address(1),
        free_address(1)
    );
    let (token, users) = ("--admin-token-file token", "--tigerbeetle-users 0");
    cluster.start(0, &format!("{ports} {token} {users}"));
    cluster.remote().await_health();
    let about = cluster.path("token").metadata().expect("it is there");
    assert_eq!(about.mode() & 0o007, 0, "other users cannot read the token");
    cluster.kill(0);
    let folder = cluster.folder_of(0);
    for (given, missing) in [
        (token, "--tigerbeetle-users"),
        (users, "--admin-token-file"),
    ] {
        let start = format!("start --data-dir {} {ports} {given}", folder.display());
        cluster.local().ends(&start, 2, &["E1008", missing]);
    }
    fs::remove_file(folder.join("admin-token-used")).expect("it was written");
    cluster.start(0, &format!("{ports} {users}"));
    cluster.remote().await_health();
}

#[test]
fn the_protections_of_a_store_and_of_a_region_are_remembered_by_an_embedded_server_too() {
    let mut cluster = Cluster::of(1).id(7).formatted();
    let (mut shell, folder) = (cluster.local(), cluster.folder_of(0));
    shell.variables = CREDENTIALS;
    shell.text("keys new k");
    shell.text("cert new --domain bank.example --regions de,us --out bank");
    let region = |name: &str, cluster: u8| {
        let peering = free_address(1);
        format!(
            "[[region]]\nname = '{name}'\ncluster = {cluster}\nledgers = ['{cluster}0..{cluster}9']\npeering = ['{peering}']\n"
        )
    };
    fs::write(
        cluster.path("bank.toml"),
        region("de", 7) + &region("us", 8),
    )
    .expect("a file");
    let all = [
        "--map bank.toml --region-tls bank/region-de",
        "--cold-keys k",
        "--cold-retention lock:1",
    ];
    let cold = bucket_without_locks();
    cluster
        .start_as(with_credentials(), 0, &format!("{cold} {}", all.join(" ")))
        .says("is running");
    cluster.kill(0);
    for missing in all {
        let given = all.join(" ").replace(missing, "");
        let start = format!("start --data-dir {} {cold} {given}", folder.display());
        let flag = missing.split(' ').next().expect("a flag");
        shell.ends(&start, 2, &["E1008", flag]);
    }
    let refusal = engine::Server::builder(&folder)
        .start()
        .expect_err("it has no map");
    assert!(refusal.to_string().contains("map-used"), "{refusal}");
}

#[test]
fn a_node_goes_without_its_backup_only_on_purpose() {
    let mut cluster = Cluster::of(1).formatted();
    cluster.start(0, "--cold @store").says("is running");
    cluster.kill(0);
    let shell = cluster.local();
    shell.ends(
        "start --data-dir node-1",
        2,
        &["E1008", "--cold", "cold-used"],
    );
    fs::remove_file(cluster.path("node-1/cold-used")).expect("it was written");
    cluster.start(0, "").says("is running");
}

#[test]
fn the_backup_of_the_last_release_is_remembered_too() {
    let mut cluster = Cluster::of(1).formatted();
    // That release wrote this file once it had found its store, but wrote no separate marker that a store was used.
    fs::write(cluster.path("node-1/cold-store"), "").expect("a file");
    for _ in 0..2 {
        let parts = ["E1008", "--cold", "cold-used"];
        cluster.local().ends("start --data-dir node-1", 2, &parts);
    }
    fs::remove_file(cluster.path("node-1/cold-used")).expect("it was written");
    cluster.start(0, "").says("is running");
}

#[test]
fn a_lock_that_the_store_cannot_enforce_is_refused_or_a_failure() {
    let mut cluster = Cluster::of(1).formatted();
    let lock = "--cold-retention lock:1";
    let start = format!("start --data-dir node-1 --cold @store {lock}");
    cluster.local().refused(&start, &["E6001", "expire:TIME"]);

    let flags = format!("{} {lock}", bucket_without_locks());
    cluster.start_as(with_credentials(), 0, &flags);
    // The mock also fails other requests, and `quorate status` shows only one trouble of each kind.
    until("the node reports the missing lock", || {
        trouble(
            &cluster.status(0)["beside"],
            "store_fails",
            "has no object lock",
        )
        .is_some_and(|it| it["is_failure"] == true)
    });
}

/// Returns a command that runs `quorate` with a umask that withholds no permission.
fn without_umask() -> Command {
    let (program, mut command) = (quorate(&[]), Command::new("sh"));
    command.args(["-c", r#"umask 000; exec "$0" "$@""#]);
    let variables = program
        .get_envs()
        .filter_map(|(name, value)| Some((name, value?)));
    command.arg(program.get_program()).envs(variables);
    command
}

/// Asserts that a folder and all that is below it have none of these permission bits.
fn assert_lacks(path: &Path, bits: u32) {
    let mode = path.metadata().expect("it is there").mode();
    assert_eq!(mode & bits, 0, "{}: {mode:o}", path.display());
    for entry in fs::read_dir(path).into_iter().flatten().flatten() {
        assert_lacks(&entry.path(), bits);
    }
}

#[test]
fn a_lax_umask_opens_nothing_to_other_users() {
    let mut cluster = Cluster::of(1).formatted();
    cluster.start_as(without_umask(), 0, "--snapshot-after 32KiB");
    let (mut client, folder) = (cluster.client(1), cluster.folder_of(0));
    create_accounts(&mut client);
    let mut firsts = (1..).step_by(500);
    until("there is a chapter", || {
        let first = firsts.next().expect("it has no end");
        create_transfers(&mut client, &transfers(first, 500));
        let is_chapter = |path: &PathBuf| path.to_string_lossy().contains("/chapter-");
        files_below(&folder).iter().any(is_chapter)
    });
    for line in [
        &format!("export --out lake --addresses {}", cluster.at()),
        "cert new --domain bank.example --cluster 5 --node-count 2 --out tls",
    ] {
        let mut command = without_umask();
        let (code, printed) = outcome(command.args(line.split(' ')).current_dir(cluster.folder()));
        assert_eq!(code, Some(0), "{printed}");
    }
    cluster.kill(0);
    assert_lacks(&folder, 0o007);
    assert_lacks(&cluster.path("lake"), 0o007);
    assert_lacks(&cluster.path("tls"), 0o022);
}

#[test]
fn an_encrypted_ledger_is_exported_in_clear_only_on_purpose() {
    let mut cluster = Cluster::of(1).formatted();
    let shell = cluster.local();
    shell.text("keys new k");
    shell.text(&format!(
        "cert new --domain bank.example --cluster {CLUSTER} --node-count 1"
    ));
    shell.text("cert add client books");
    cluster.start(
        0,
        "--keys file:k --cold @store --cold-every 100ms --tls tls/node-1",
    );
    let nodes = format!("--addresses {} --tls tls/client-books", cluster.at());
    until("the accounts exist", || {
        shell.succeeds(&format!("account create 1 2 --ledger 1 {nodes}"))
    });
    until("there is a restore point", || {
        shell.succeeds("backup verify --replay --cold @store --keys file:k")
    });
    // Shared memory is on no dm-crypt volume, whatever the machine's disks are.
    let clear = tempfile::tempdir_in("/dev/shm").expect("a folder");
    let export = |name| format!("export --out {}/{name}", clear.path().display());
    let lines = [
        format!("{} {nodes}", export("of-nodes")),
        format!("{} --store @store --cold-keys k", export("of-store")),
    ];
    for line in &lines {
        shell.ends(line, 2, &["E3056", "--keys none"]);
    }
    let is_parquet = |path: &PathBuf| path.extension().is_some_and(|end| end == "parquet");
    assert!(!files_below(clear.path()).iter().any(is_parquet));
    for line in &lines {
        assert_contains!(shell.text(&format!("{line} --keys none")), "wrote");
    }
    assert!(files_below(clear.path()).iter().any(is_parquet));
}

#[test]
fn other_users_cannot_read_a_folder_store_or_an_export() {
    let mut cluster = Cluster::of(1).formatted();
    let (store, lake) = (cluster.path("store"), cluster.path("lake"));
    cluster.start(0, &format!("--cold file://{}", store.display()));
    create_accounts(&mut cluster.client(1));
    until("the log is backed up", || files_below(&store).len() > 2);
    cluster.remote().text("export --out lake");
    cluster.kill(0);
    let files = [files_below(&store), files_below(&lake)].concat();
    assert!(files.iter().any(|file| file.starts_with(&lake)));
    for file in files {
        let about = file.metadata().expect("it is there");
        let is_closed = about.len() == 0 || about.mode() & 0o007 == 0;
        assert!(is_closed, "{}", file.display());
    }
}
