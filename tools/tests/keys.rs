//! Tests encryption at rest with real processes: no plaintext in files, key rotation, key
//! destruction, and an unavailable key service.

mod bank;
mod cluster;
mod handling;
mod refusals;
mod rotation;
mod signals;

use std::fs;
use std::os::unix::fs::MetadataExt;
use std::path::Path;

use engine::GroupId;

use self::bank::{Bank, CANARY, files};
use crate::processes::{CLUSTER, until};
use crate::shell::Shell;

const KINDS: [&str; 5] = [
    "/segment-",
    "/image-",
    "/chapter-",
    "/sealed-",
    "/segments/",
];

/// Returns the kinds of the files that contain `CANARY` in plaintext. A file of an unknown kind is
/// listed by its path.
fn leaks(base: &Path) -> Vec<String> {
    let canary = CANARY.to_le_bytes();
    let mut found = Vec::new();
    for (path, bytes) in files(base) {
        if bytes
            .windows(16)
            .any(|it| it[0] == canary[0] && it == canary)
        {
            let kind = KINDS.into_iter().find(|kind| path.contains(kind));
            found.push(kind.map_or(path, str::to_owned));
        }
    }
    found.sort();
    found.dedup();
    found
}

#[test]
fn known_values_are_in_no_file_and_everything_is_read_with_a_new_key_alone() {
    let mut bank = Bank::new();
    let node = bank.start(Some("file:k"));
    bank.fill();
    let old = bank.read("k");
    bank.run("keys new k");
    bank.write("new", &bank.read("k")[old.len()..]);
    let cold = bank.cold();
    bank.fails(
        "keys check --keys file:new --data-dir n",
        &["E3050", "is missing"],
    );
    bank.fails(
        &format!("keys check --keys file:new {cold}"),
        &["UNREADABLE v1/"],
    );
    bank.run("keys rotate --keys file:k --data-dir n");
    drop(node);
    assert_eq!(leaks(bank.path()), [""; 0]);

    let before = files(bank.path());
    bank.run(&format!("keys rotate --keys file:k --data-dir n {cold}"));
    let after = files(bank.path());
    assert!(
        before
            .iter()
            .all(|(path, bytes)| path.contains("/keyring") || after[path] == *bytes)
    );
    bank.run(&format!("keys check --keys file:new --data-dir n {cold}"));
    bank.run(&format!("backup verify --keys file:new {cold}"));
    let node = bank.start(Some("file:new"));
    bank.check();
    bank.pay();
    drop(node);
    bank.write("old", &old);
    bank.fails(
        &format!("start --data-dir n --keys file:old {cold}"),
        &["E3050", "is missing"],
    );

    bank.run("debug inspect integrity n");
    bank.run(&format!("backup verify --without-keys {cold}"));
    for (path, mut bytes) in files(bank.path()) {
        if KINDS[1..].iter().any(|kind| path.contains(kind)) && bytes.len() > 300 {
            bytes[300] ^= 1;
            fs::write(path, bytes).expect("it is ours");
        }
    }
    bank.fails(
        "debug inspect integrity n",
        &["/image-", "/chapter-", "fails its checksum"],
    );
    bank.fails(
        &format!("backup verify --without-keys {cold}"),
        &["is damaged at byte 0"],
    );
}

#[test]
fn without_keys_they_are_in_all_files_and_in_none_once_the_node_is_healthy_with_keys() {
    let mut bank = Bank::new();
    let node = bank.start(None);
    bank.fill();
    drop(node);
    let found = leaks(bank.path());
    // Sealed segments may be absent, because a node deletes them once they are in the object store.
    assert!(
        KINDS
            .iter()
            .all(|kind| found.iter().any(|it| it == kind) || *kind == "/sealed-"),
        "{found:?}"
    );
    let (cold, check) = (bank.cold(), "keys check --keys file:k");
    bank.fails(&format!("{check} {cold}"), &["IN CLEAR"]);

    // An unencrypted safety copy from before the encryption is only reported, because Quorate must never destroy such a
    // copy.
    bank.shell("mkdir -p n/set-aside/1-core-000");
    let node = bank.start(Some("file:k"));
    until("the node names the copy", || {
        (bank.status()["beside"]["troubles"].to_string()).contains("1-core-000 is a copy")
    });
    bank.fails(
        &format!("{check} --data-dir n"),
        &["IN CLEAR n/set-aside/1-core-000"],
    );
    drop(node);

    let node = bank.start(Some("file:k"));
    bank.shell("rm -r n/set-aside");
    let at = format!("--cluster {CLUSTER} --addresses {}", bank.address());
    Shell::new(bank.path()).with(&at).await_health();
    bank.run(&format!("{check} --data-dir n {cold}"));
    bank.check();
    drop(node);
    assert_eq!(leaks(bank.path()), [""; 0]);
    bank.run(&format!("backup verify --keys file:k {cold}"));
}

#[test]
fn a_log_that_cannot_be_copied_is_reported_until_a_later_start_encrypts_it() {
    let bank = Bank::new();
    let node = bank.start_with(None, "");
    bank.open_accounts();
    drop(node);
    // The log of a moved folder counts as complete only after the node has started and confirmed it.
    bank.shell("cp -a n moved && rm -r n && mv moved n");
    let (check, mut is_first) = ("keys check --keys file:k --data-dir n", true);
    until("a start has encrypted the log", || {
        let _node = bank.start_with(Some("file:k"), "--take-over");
        bank.open_accounts();
        let is_clear = bank.status()["beside"]["troubles"][0]["what"] == "clear_data";
        assert!(!std::mem::take(&mut is_first) || is_clear);
        if is_clear {
            bank.fails(check, &["its encryption is incomplete"]);
            // The node confirms its log by writing the new inode number into the file of watermarks.
            let marks = "n/core-000/marks";
            let inode = bank
                .path()
                .join(marks)
                .metadata()
                .expect("it is there")
                .ino();
            until("the log is confirmed", || {
                bank.read(marks)[16..24] == inode.to_le_bytes()
            });
        }
        !is_clear
    });
    bank.run(check);
    assert_eq!(leaks(bank.path()), [""; 0]);
}

#[test]
fn a_folder_of_the_first_release_opens_without_and_with_keys() {
    let mut bank = Bank::new();
    bank.unpack("folder-3cd7a42");
    let digest = String::from_utf8(bank.read("digest")).expect("text");
    for keys in [None, Some("file:k"), Some("file:k")] {
        let _node = bank.start_with(keys, "--log-archive-max 1GiB");
        let entries = bank
            .client()
            .history(GroupId(0), 1)
            .expect("it is kept")
            .entries;
        assert_eq!(entries[0].index, 1);
        until("it has the digest that the first release had", || {
            bank.status()["groups"][0]["digest"] == digest.trim()
        });
    }
    let sealed = "n/core-000/archive/sealed-00000000-00000000000000000001";
    assert!(bank.read(sealed).starts_with(b"QRTCIPH1"));
    bank.run(&format!("debug inspect segment {sealed}"));
    bank.write(sealed, &bank.read(sealed)[1..]);
    bank.fails(
        "debug inspect integrity n",
        &[sealed, "its header or length"],
    );
    // The first release refuses every folder format except 1 before it reads anything else, so format 2
    // keeps it out of an encrypted folder.
    assert!(
        bank.read("n/quorate.toml")
            .starts_with(b"# quorate data folder, format 2\n")
    );
}

#[test]
fn a_folder_and_a_store_of_the_first_encrypted_format_open() {
    let mut bank = Bank::new();
    // The keys of the folder and of the store were rotated, and only the newer key is left.
    bank.unpack("folder-encrypted");
    bank.run(&format!("backup verify --keys file:k {}", bank.cold()));
    let digest = String::from_utf8(bank.read("digest")).expect("text");
    // With a store, the backup's first entries would soon change the digest.
    let node = bank.start_with(Some("file:k"), "--log-archive-max 1GiB");
    until("it has the digest that it had", || {
        bank.status()["groups"][0]["digest"] == digest.trim()
    });
    drop(node);
    let _node = bank.start(Some("file:k"));
    bank.client().history(GroupId(0), 1).expect("it is kept");
}

/// A mock key service as a shell script. It leaks its input to standard error, records the keys
/// that it wraps, and fails while the file `away` exists.
const SERVICE: &str = r#"read -r line; echo "$line" >&2
[ -e away ] && { echo "$line"; echo >> away; exit 1; }
[ "$1" = wrap ] && echo "$line" >> wrapped
echo "$line" | tr A-Za-z N-ZA-Mn-za-m"#;

#[test]
fn a_start_waits_for_the_key_service_a_running_node_does_without_and_no_key_shows() {
    let mut bank = Bank::new();
    bank.program("kms", SERVICE);
    bank.write("away", b"");
    let node = bank.start(Some("command:./kms"));
    until("it has asked twice", || bank.read("away").len() >= 2);
    // `QUORATE_KEYS_AWAY` prolongs the outage by this many seconds, for manual tests of long ones.
    let seconds = std::env::var("QUORATE_KEYS_AWAY").map_or(0, |it| it.parse().expect("seconds"));
    std::thread::park_timeout(std::time::Duration::from_secs(seconds));
    bank.shell("rm away");
    bank.open_accounts();
    bank.write("away", b"");
    until("an upload has asked in vain", || {
        bank.pay();
        !bank.read("away").is_empty()
    });
    bank.pay_for(seconds);
    let mut printed = bank.fails("keys rotate --keys command:./kms --data-dir n", &["E3052"]);
    bank.shell("rm away");
    until("it is stored after all", || bank.has("/manifest/"));
    bank.check();
    printed += &bank.run(&format!(
        "keys rotate --keys command:./kms --data-dir n {}",
        bank.cold()
    ));
    printed += &bank.status().to_string();
    drop(node);
    let everything = format!("--keys file:k --data-dir n {}", bank.cold());
    printed += &bank.run(&format!(
        "keys rotate --previous-keys command:./kms {everything}"
    ));
    printed += &bank.run(&format!("keys check {everything}"));
    printed += &String::from_utf8_lossy(&bank.read("log"));
    assert_contains!(printed, "waits for the key provider (E3052)");

    assert!(!printed.contains(&bank::AMOUNT.to_string()) && !printed.contains(&CANARY.to_string()));
    bank.shell("while read -r key; do echo $key | base64 -d; done < wrapped > raw");
    let (raw, texts) = (
        bank.read("raw"),
        String::from_utf8(bank.read("wrapped")).expect("base64"),
    );
    assert!(raw.len() >= 4 * 32);
    let region = String::from_utf8(bank.read("k")).expect("text");
    let region = region.split_whitespace().max_by_key(|word| word.len());
    assert!(region.is_some_and(|key| key.len() >= 43 && !printed.contains(key)));
    for (key, text) in raw.chunks(32).zip(texts.lines()) {
        assert!(!printed.contains(text) && !bank::shows(&printed, key));
        assert!(!bank.read("n/keyring").windows(32).any(|it| it == key));
    }
}

#[test]
fn the_benchmark_proves_its_run_with_keys() {
    let load = "--clients 2 --batch 500 --accounts 100 --data-dir . --replicas 1 --preallocate 0 --reserve-transfers 0";
    let bank = Bank::new();
    bank.program("kms", SERVICE);
    let line = format!("bench --keys command:./kms {load}");
    Shell::new(bank.path()).measure(&line, &["/claim/accepted"]);
    assert!(!bank.read("wrapped").is_empty());
}
