//! A test fixture with one node in a temporary folder, which holds its data folder `n`, its object
//! store `cold`, a key file `k` and its output `log`.

use std::collections::BTreeMap;
use std::fs::{self, File};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::process::Command;

use bench::testbed::Process;
use engine::clock::SystemClock;
use engine::{Client, GroupId, Layout, NodeAddress};
use ledger::account::Account;
use ledger::instruction::operation;
use serde_json::Value;
use zerocopy::IntoBytes;

use crate::cluster::TIMERS;
use crate::ports::free_address;
use crate::processes::{
    CHAPTER_ROWS, CLUSTER, PRODUCTION_CHAPTER_ROWS, client, count_found, create_transfers,
    files_below, large_transfers, objects_below, outcome, status, until,
};
use crate::shell::{Shell, words};

/// A recognizable value in the user data of accounts and transfers, by which tests find plaintext
/// in files.
pub(super) const CANARY: u128 = u128::from_le_bytes(*b"a secret of ours");
pub(super) const AMOUNT: u128 = 765_432_198_713;
const BATCH: u128 = CHAPTER_ROWS / 2;

pub(super) struct Bank {
    base: tempfile::TempDir,
    layout: Layout,
    transfers: u128,
    chapter_rows: u128,
}

/// A running node and the path of its log's lock file. Dropping it kills the node and waits for the
/// lock.
pub(super) struct RunningNode(Option<Process>, PathBuf);

impl Drop for RunningNode {
    fn drop(&mut self) {
        drop(self.0.take());
        // A killed process's io_uring outlives the process briefly. Until it ends, its writes stay in flight and the
        // lock stays held.
        let _ = File::open(&self.1).and_then(|lock| lock.lock().and_then(|()| lock.unlock()));
    }
}

/// Reads all files below a folder, except those named `LOCK`.
pub(super) fn files(folder: &Path) -> BTreeMap<String, Vec<u8>> {
    let read = |path: PathBuf| {
        (
            path.display().to_string(),
            fs::read(path).expect("it is ours"),
        )
    };
    files_below(folder)
        .into_iter()
        .filter(|path| !path.ends_with("LOCK"))
        .map(read)
        .collect()
}

/// Returns whether `text` contains `key` in hexadecimal, as a list of numbers, or as raw bytes.
pub(super) fn shows(text: &str, key: &[u8]) -> bool {
    let hex: String = key[..8].iter().map(|byte| format!("{byte:02x}")).collect();
    text.to_lowercase().contains(&hex)
        || text.contains(format!("{:?}", &key[..8]).trim_matches(['[', ']']))
        || text.contains(&*String::from_utf8_lossy(key))
}

/// Creates `count` transfers whose ids follow `after`.
pub(super) fn pay(client: &mut Client, after: u128, count: u128) {
    let mut transfers = large_transfers(after + 1, count);
    // Only every second transfer gets `CANARY`. If all transfers had it, the compact encoding of rows could split the
    // value up, and a search would miss it.
    transfers
        .iter_mut()
        .step_by(2)
        .for_each(|it| (it.user_data_128, it.amount) = (CANARY.into(), AMOUNT.into()));
    create_transfers(client, &transfers);
}

impl Bank {
    pub(super) fn new() -> Self {
        let address = free_address(1);
        let bank = Self {
            base: tempfile::tempdir().expect("a temporary folder"),
            layout: Layout::new(CLUSTER, vec![NodeAddress { id: 1, address }], 1, 1),
            transfers: 0,
            chapter_rows: CHAPTER_ROWS,
        };
        bank.run(&format!(
            "format --data-dir n --cluster {CLUSTER} --node 1 --nodes 1={address} --segment 4MiB"
        ));
        bank.run("keys new k");
        bank
    }

    pub(super) fn path(&self) -> &Path {
        self.base.path()
    }

    pub(super) fn cold(&self) -> String {
        format!("--cold file://{}/cold", self.path().display())
    }

    pub(super) fn read(&self, name: &str) -> Vec<u8> {
        fs::read(self.path().join(name)).expect(name)
    }

    pub(super) fn write(&self, name: &str, bytes: &[u8]) {
        let path = self.path().join(name);
        fs::write(&path, bytes).expect("room");
        fs::set_permissions(path, PermissionsExt::from_mode(0o600)).expect("it is ours");
    }

    /// Creates an executable shell script. Another process writes it, because a child forked by
    /// another test could inherit the open file, which would make running it fail (`ETXTBSY`).
    pub(super) fn program(&self, name: &str, script: &str) {
        self.shell(&format!(
            "cat > {name} <<'END'\n#!/bin/sh\n{script}\nEND\nchmod +x {name}"
        ));
    }

    pub(super) fn shell(&self, script: &str) {
        let ended = Command::new("sh")
            .args(["-ec", script])
            .current_dir(self.path())
            .status();
        assert!(ended.expect("a shell").success(), "{script}");
    }

    /// Replaces the data folder by one that an earlier version wrote. The unpacked file `digest`
    /// contains the digest of that folder's state.
    pub(super) fn unpack(&mut self, name: &str) {
        self.chapter_rows = PRODUCTION_CHAPTER_ROWS;
        let packed = format!("{}/tests/keys/{name}.tar.gz", env!("CARGO_MANIFEST_DIR"));
        self.shell(&format!("rm -r n && tar -xzf '{packed}' --no-same-owner"));
    }

    pub(super) fn command(&self, line: &str) -> Command {
        Shell::new(self.path())
            .with_chapter_rows(self.chapter_rows)
            .with("--log trace")
            .command(line)
    }

    fn output_text(&self, line: &str, succeeds: bool) -> String {
        let (code, output_text) = outcome(&mut self.command(line));
        assert_eq!(code == Some(0), succeeds, "{line}: {output_text}");
        output_text
    }

    /// Runs a command that must succeed, and returns all its output.
    pub(super) fn run(&self, line: &str) -> String {
        self.output_text(line, true)
    }

    /// Runs a command that must fail and print all of `parts`, and returns its output.
    pub(super) fn fails(&self, line: &str, parts: &[&str]) -> String {
        let output_text = self.output_text(line, false);
        let text = output_text.split_whitespace().collect::<Vec<_>>().join(" ");
        assert!(
            parts.iter().all(|part| text.contains(part)),
            "{line}: {parts:?}: {output_text}"
        );
        output_text
    }

    /// Starts the node with settings that soon make it write files of all kinds.
    pub(super) fn start(&self, keys: Option<&str>) -> RunningNode {
        self.start_with(
            keys,
            &format!(
                "{} --cold-compression none --snapshot-after 32KiB --log-keep 2MiB",
                self.cold()
            ),
        )
    }

    pub(super) fn start_with(&self, keys: Option<&str>, flags: &str) -> RunningNode {
        let keys = keys
            .map(|keys| format!("--keys={keys}"))
            .unwrap_or_default();
        let flags = format!("--nodes 1={} {flags} {keys}", self.address());
        let mut command = self.command("");
        command.envs(TIMERS);
        let flags = words(self.path(), &format!("--reserve-transfers 0 {flags}"));
        let process = Process::start_node(command, Path::new("n"), &flags, self.path().join("log"));
        let process = process.expect("the binary runs");
        RunningNode(Some(process), self.path().join("n/core-000/lock"))
    }

    pub(super) fn address(&self) -> std::net::SocketAddr {
        self.layout.nodes[0].address
    }

    pub(super) fn client(&self) -> Client {
        client(&self.layout, SystemClock.wall().into())
    }

    pub(super) fn status(&self) -> Value {
        status(self.layout.nodes[0].address)
    }

    /// Returns whether the path of any finished file contains `part`.
    pub(super) fn has(&self, part: &str) -> bool {
        let is_it =
            |path: &PathBuf| path.extension().is_none() && path.to_string_lossy().contains(part);
        objects_below(self.path()).iter().any(is_it)
    }

    pub(super) fn open_accounts(&self) {
        let accounts = [1_u128, 2].map(|id| Account {
            user_data_128: CANARY.into(),
            ..Account::new(id, 1, 1)
        });
        let body = accounts.as_bytes().to_vec();
        self.client()
            .request(GroupId(0), operation::CREATE_ACCOUNTS, body)
            .expect("two accounts");
    }

    pub(super) fn pay(&mut self) {
        pay(&mut self.client(), self.transfers, BATCH);
        self.transfers += BATCH;
    }

    /// Sends one transfer every 100 ms for at least `seconds`.
    #[expect(clippy::disallowed_methods, reason = "it paces a load")]
    pub(super) fn pay_for(&mut self, seconds: u64) {
        for _ in 0..=seconds * 10 {
            pay(&mut self.client(), self.transfers, 1);
            self.transfers += 1;
            std::thread::sleep(std::time::Duration::from_millis(100));
        }
    }

    /// Pays until there are files of all kinds, and waits until the backup has the first payments.
    pub(super) fn fill(&mut self) {
        self.open_accounts();
        self.pay();
        let paid = SystemClock.wall();
        until("there is a sealed segment", || {
            self.pay();
            self.transfers > 2 * CHAPTER_ROWS && (self.has("/sealed-") || self.has("/segments/"))
        });
        until("it is stored", || {
            let kinds = ["/manifest-", "/chapter-", "/manifest/"];
            kinds.iter().all(|it| self.has(it))
                && self.status()["beside"]["backup"]["newest_ns"].as_u64() >= Some(paid)
        });
    }

    /// Checks that transfers of all ages can be looked up.
    pub(super) fn look_up(&self) {
        let ids = (1..=self.transfers).step_by(97);
        assert_eq!(count_found(&mut self.client(), ids.clone()), ids.count());
    }

    /// Checks the transfers like `look_up`, and that the archived log has no gap.
    pub(super) fn check(&self) {
        self.look_up();
        let (mut client, mut next) = (self.client(), 1);
        loop {
            let reply = client.history(GroupId(0), next).expect("it is kept");
            if reply.entries.is_empty() {
                return assert!(next > reply.applied, "entry {next} is kept nowhere");
            }
            next = reply.next;
        }
    }
}
