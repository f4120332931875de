//! Tests how key files are read, changed and kept secret, and that a check fails if it finds
//! nothing to check.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Write;
use std::net::TcpStream;
use std::os::unix::fs::MetadataExt;
use std::os::unix::process::CommandExt;
use std::process::{Child, Stdio};

use super::bank::Bank;
use crate::ports::free_address;
use crate::processes::{CLUSTER, KillOnDrop, output_of, try_status, until};

/// Returns whether a process waits for the lock of a file.
fn waits_for_lock(process: &Child) -> bool {
    let locks = fs::read_to_string("/proc/locks").expect("Linux");
    let pid = format!(" {} ", process.id());
    (locks.lines()).any(|line| line.contains("->") && line.contains(&pid))
}

#[test]
fn keys_and_the_token_come_from_a_secret_volume_and_follow_its_updates() {
    let bank = Bank::new();
    // Kubernetes links each name into a hidden folder, and replaces the link to that folder.
    bank.shell(
        "mkdir -p secret/..one; cd secret; cp ../k ..one/keys; echo 0123456789abcdef > ..one/token
         chmod 440 ..one/*; ln -s ..one ..data; ln -s ..data/keys ..data/token .",
    );
    let flags = format!(
        "--admin {} --admin-token-file secret/token",
        free_address(1)
    );
    let _node = bank.start_with(Some("file:secret/keys"), &flags);
    bank.open_accounts();
    bank.run("keys new k");
    bank.shell(
        "umask 077; tail -n 1 k > new; cd secret; cp -r ..one ..two; cp -f ../k ..two/keys
         chmod 640 ..two/*; ln -s ..two ..next; mv -T ..next ..data; rm -rf ..one",
    );
    bank.run("keys rotate --keys file:secret/keys --data-dir n");
    bank.run("keys check --keys file:new --data-dir n");
}

#[test]
fn commands_that_change_keys_run_at_the_same_time() {
    let bank = Bank::new();
    let provider = engine::keys::Provider::new(&format!("file:{}/k", bank.path().display()));
    engine::keys::FolderKeys::open(&bank.path().join("n"), None, provider.expect("a key"))
        .expect("it is encrypted");
    // The test acts as another writer of the key file that has written only half of its line.
    let file = File::options().append(true).open(bank.path().join("k"));
    let mut file = file.expect("it is ours");
    file.lock().expect("nobody else has it");
    file.write_all(b"half 00").expect("room");
    let lines = ["keys new k", "keys rotate --keys file:k --data-dir n"].repeat(4);
    let spawn = |line| KillOnDrop(bank.command(line).spawn().expect("the binary runs"));
    let commands: Vec<KillOnDrop> = lines.into_iter().map(spawn).collect();
    until("all wait", || {
        commands.iter().all(|it| waits_for_lock(&it.0))
    });
    file.write_all(&[b'1'; 62]).expect("room");
    file.unlock().expect("it is ours");
    for mut command in commands {
        assert!(command.0.wait().expect("it is ours").success());
    }
    let text = String::from_utf8(bank.read("k")).expect("text");
    let names: BTreeSet<_> = text.lines().map(|line| line.split(' ').next()).collect();
    assert_eq!((names.len(), text.lines().count()), (6, 6));
    bank.run("keys check --keys file:k --data-dir n");
    let keyring = bank.read("n/keyring");
    assert_eq!(keyring, bank.read("n/keyring.copy"));
    let stored = wal::cipher::keyring::StoredKeyring::parse(&keyring).expect("it is sound");
    assert!(stored.edition() > 4, "no rotation is lost");

    bank.shell("rm n/keyring; truncate -s 1T n/keyring");
    bank.fails(
        "debug inspect integrity n",
        &["n/keyring: missing or damaged"],
    );
    bank.run("keys check --keys file:k --data-dir n");
}

#[test]
fn a_process_with_a_key_cannot_be_dumped() {
    let bank = Bank::new();
    let spawn = |line: &str| {
        let mut command = bank.command(line);
        if rustix::process::geteuid().is_root() {
            command.gid(65_534);
        }
        let (input, mut feed) = std::io::pipe().expect("a pipe");
        std::io::Write::write_all(&mut feed, &bank.read("k")).expect("room");
        KillOnDrop(
            command
                .stdin(input)
                .stderr(Stdio::null())
                .spawn()
                .expect("the binary runs"),
        )
    };
    // The `/proc` files of a process that is not dumpable belong to root's user and group.
    let is_dumpable = |process: &KillOnDrop| {
        let about = fs::metadata(format!("/proc/{}/status", process.0.id())).expect("it runs");
        (about.uid(), about.gid()) != (0, 0)
    };
    let start = "start --data-dir n --io threads --reserve-transfers 0";
    let cold_keys = format!("{} --cold-keys k", bank.cold());
    bank.program(
        "kms",
        "grep core /proc/self/limits > limit; tr A-Za-z N-ZA-Mn-za-m",
    );
    // The node's standard input is a pipe with the keys, which can be read only once.
    let piped_keys = format!("{} --cold-keys /dev/stdin", bank.cold());
    for flags in ["", &piped_keys, "--keys command:./kms"] {
        bank.shell("rm -f n/cold-used");
        let node = spawn(&format!("{start} {flags}"));
        until("it runs", || try_status(bank.address()).is_some());
        assert_eq!(is_dumpable(&node), flags.is_empty(), "{flags}");
    }
    let limit = String::from_utf8(bank.read("limit")).expect("text");
    let limits: Vec<&str> = limit.split_whitespace().skip(4).take(2).collect();
    assert!(limits[0] == "1" || limits[1] == "0", "{limit}");

    bank.run(&format!(
        "cert new --domain bank.example --cluster {CLUSTER} --node-count 2 --out tls"
    ));
    let address = free_address(1);
    bank.run(&format!(
        "format --data-dir m --cluster {CLUSTER} --node 1 --nodes 1={address} --segment 4MiB"
    ));
    let node = spawn("start --data-dir m --io threads --reserve-transfers 0 --tls tls/node-1");
    until("it listens", || TcpStream::connect(address).is_ok());
    assert!(!is_dumpable(&node));

    let file = File::open(bank.path().join("k")).expect("it is ours");
    file.lock().expect("nobody else has it");
    for line in ["keys new k", &format!("backup ls {cold_keys}")] {
        let command = spawn(line);
        until("it waits for the key", || waits_for_lock(&command.0));
        assert!(!is_dumpable(&command), "{line}");
    }
}

#[test]
fn a_check_that_finds_nothing_does_not_pass() {
    let bank = Bank::new();
    bank.shell("mkdir cold empty; echo text > empty/notes");
    for (line, exit, part) in [
        (
            &*format!("keys check --keys file:k {}", bank.cold()),
            3,
            "NOTHING was opened",
        ),
        (
            &format!("backup verify {}", bank.cold()),
            3,
            "nothing is stored",
        ),
        ("debug inspect integrity empty", 3, "NOTHING to verify"),
        (
            "debug inspect manifest --data-dir n",
            3,
            "NOTHING to verify",
        ),
        (
            "debug inspect manifest --data-dir n --core 1",
            2,
            "has 1 core",
        ),
        ("debug inspect wal --data-dir n --core 1", 2, "has 1 core"),
        ("debug inspect --data-dir n --core 1", 2, "has 1 core"),
    ] {
        bank.fails(line, &[part]);
        assert_eq!(
            output_of(&mut bank.command(line)).status.code(),
            Some(exit),
            "{line}"
        );
    }
    bank.run("debug inspect --data-dir n");
    bank.shell("rm n/core-000/segment-*");
    bank.fails("debug inspect --data-dir n", &["NOTHING to verify"]);
    bank.fails("debug inspect integrity n", &["NOTHING to verify"]);
}
