//! Tests that wrong keys and keyrings are refused, and that an interrupted rotation loses nothing.

use engine::Server;
use engine::keys::{FolderKeys, Provider};
use engine::security::Security;

use super::bank::{Bank, files, shows};
use crate::processes::{outcome, until};

/// Returns a stopped node whose accounts are encrypted with the key file `k`.
fn encrypted() -> Bank {
    let bank = Bank::new();
    let _node = bank.start_with(Some("file:k"), "");
    bank.open_accounts();
    bank
}

#[test]
fn wrong_providers_are_refused_with_their_cause_and_change_nothing() {
    let bank = Bank::new();
    bank.shell("cp k open; chmod 644 open; cp -p k n/inside; head -c 70 k > short");
    bank.shell("cp k shared; chmod 660 shared; truncate -s 1T huge");
    bank.program("same", "cat");
    bank.program("silent", "true");
    bank.program("endless", "head -c 9999 /dev/zero");
    bank.program(
        "flood",
        "trap '' PIPE; while :; do head -c 9999 /dev/zero; done",
    );
    bank.program("lossy", "head -c 32 /dev/urandom | base64");
    bank.program("refuses", "exit 65");
    let (before, mut printed) = (files(&bank.path().join("n")), String::new());
    let line = String::from_utf8(bank.read("k")).expect("text");
    let hex = line.split_whitespace().last().expect("a key");
    for (provider, cause) in [
        (hex, "neither file:PATH nor command:PROGRAM"),
        ("file:gone", "gone: the key file cannot be read"),
        ("file:short", "short: line 1"),
        ("file:/dev/zero", "16 MiB"),
        ("file:open", "chmod 600"),
        ("file:n/inside", "in the data folder"),
        ("command:./gone", "cannot be run"),
        ("command:./same", "printed the key itself"),
        ("command:./silent", "did not print one line"),
        ("command:./endless", "did not print one line"),
        ("command:./flood", "more than 64 KiB"),
        ("file:shared", "mode 660"),
        ("command:./lossy", "another key"),
        ("command:./refuses", "refuses the key"),
    ] {
        printed += &bank.fails(
            &format!("start --data-dir n --keys {provider}"),
            &["E3050", cause],
        );
    }
    printed += &bank.fails("keys new short", &["E3050", "line 1"]);
    bank.fails("keys new /dev/null", &["E3050", "not a regular file"]);
    bank.fails("keys new huge", &["E3050", "16 MiB"]);
    bank.fails(
        "keys rotate --keys file:k --data-dir n",
        &["is not encrypted"],
    );
    bank.fails(
        "start --data-dir n --keys file:k --accounts-dir /dev/shm",
        &["E3054"],
    );
    assert!(files(&bank.path().join("n")) == before);

    let provider = Provider::new(&format!("file:{}/k", bank.path().display())).expect("a key");
    printed += &format!(
        "{:?}",
        FolderKeys::open(&bank.path().join("n"), None, provider).expect("it opens")
    );
    let key = (0..32).map(|at| u8::from_str_radix(&hex[2 * at..][..2], 16).expect("hex"));
    let key: Vec<u8> = key.collect();
    assert!(shows(&line, &key) && !shows(&printed, &key), "{printed}");
}

#[test]
fn no_command_uses_a_key_file_that_other_users_can_read() {
    let bank = Bank::new();
    bank.shell("mkdir cold; chmod 644 k");
    let (before, cold) = (bank.read("k"), bank.cold());
    let store = cold.replace("--cold", "--store");
    let node = "--cluster 9 --node 1 --nodes 1=127.0.0.1:1 --data-dir restored";
    for line in [
        "keys new k",
        &format!("start --data-dir n {cold} --cold-keys k"),
        &format!("backup ls {cold} --cold-keys k"),
        &format!("backup restore {store} {node} --cold-keys k --keys none"),
        &format!("export {store} --out lake --cold-keys k"),
    ] {
        bank.fails(line, &["mode 644", "chmod 600"]);
    }
    assert_eq!(bank.read("k"), before);
}

#[test]
fn a_restore_or_a_standby_drops_the_encryption_only_if_told() {
    let bank = Bank::new();
    let (node, cold) = (bank.start(Some("file:k")), bank.cold());
    bank.open_accounts();
    let verify = format!("backup verify --replay --keys file:k {cold}");
    until("there is a restore point", || {
        bank.has("/moments/") && outcome(&mut bank.command(&verify)).0 == Some(0)
    });
    drop(node);
    let restore = format!(
        "backup restore {} --cold-keys k --cluster 9 --node 1 --nodes 1=127.0.0.1:1 --segment 4MiB --data-dir restored",
        cold.replace("--cold", "--store")
    );
    for flag in ["", "--follow"] {
        bank.fails(&format!("{restore} {flag}"), &["E3085", "--keys none"]);
        assert!(!bank.path().join("restored").exists());
    }
    bank.run(&format!("{restore} --keys none"));
    assert!(!engine::keys::is_encrypted(&bank.path().join("restored")));
}

#[test]
fn an_embedded_server_with_keys_pages_no_account_out_in_clear() {
    let bank = Bank::new();
    let provider = Provider::new(&format!("file:{}/k", bank.path().display())).expect("a key");
    let dir = bank.path().join("n");
    let keys = FolderKeys::open(&dir, None, provider).expect("it opens");
    let builder = Server::builder(dir).security(Security::default().with_keys(keys));
    let builder = builder
        .accounts_in("/dev/shm".as_ref())
        .expect("it has unnamed files");
    let refusal = builder.start().expect_err("that is no encrypted volume");
    assert!(refusal.to_string().contains("dm-crypt"), "{refusal}");
}

#[test]
fn an_encrypted_folder_starts_only_with_its_own_keys_and_keyring() {
    let bank = encrypted();
    let logs = || files(&bank.path().join("n/core-000"));
    let before = logs();
    bank.fails("start --data-dir n", &["E3051"]);
    bank.shell(&format!(
        "cp -p k other; sed -i 's/ .*/ {:064}/' other; mv n/keyring n/keyring.copy .",
        1
    ));
    bank.fails("start --data-dir n", &["E3051"]);
    bank.fails("start --data-dir n --keys file:k", &["E3053", "n/keyring"]);
    bank.shell("cp keyring.copy n; head -c 50 keyring > n/keyring");
    bank.fails(
        "start --data-dir n --keys file:other",
        &["E3050", "none of its keys"],
    );
    bank.fails(
        "debug inspect integrity n",
        &["n/keyring: missing or damaged"],
    );
    assert!(logs() == before);

    bank.run("keys rotate --keys file:k --data-dir n");
    let node = bank.start_with(Some("file:k"), "");
    bank.open_accounts();
    drop(node);
    bank.shell("cp keyring keyring.copy n");
    let before = logs();
    bank.fails("start --data-dir n --keys file:k", &["E3053"]);
    assert!(logs() == before, "an old keyring harms no data");
}

#[test]
fn a_rotation_that_is_killed_at_any_step_is_repeated() {
    let mut bank = encrypted();
    let old = bank.read("n/keyring");
    // The key file is saved as PowerShell saves it, in UTF-16 with a byte order mark.
    let text = format!(
        "\u{feff}{}",
        String::from_utf8_lossy(&bank.read("k")).trim()
    );
    let wide: Vec<u8> = text.encode_utf16().flat_map(u16::to_le_bytes).collect();
    bank.write("k", &wide);
    bank.run("keys new k");
    bank.write("new", &[&wide[..2], &bank.read("k")[wide.len()..]].concat());
    bank.run("keys rotate --keys file:k --data-dir n");
    let new = bank.read("n/keyring");
    // These are all states in which a kill can leave the two writes and two renames of a rotation.
    for first in [&old, &new] {
        for aside in [&new[..0], &new[..50], &new] {
            bank.write("n/keyring", first);
            bank.write("n/keyring.copy", &old);
            bank.write("n/keyring.partial", aside);
            bank.run("keys rotate --keys file:k --data-dir n");
            bank.run("keys check --keys file:new --data-dir n");
        }
    }
    bank.write("n/keyring.copy", &old);
    let _node = bank.start(Some("file:new"));
    bank.pay();
    bank.check();
    until("both copies are the newer one", || {
        bank.read("n/keyring") == bank.read("n/keyring.copy")
    });
}
