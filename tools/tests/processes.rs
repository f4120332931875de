//! The small steps that tests of real processes share: commands, waits, clients and payments.

use std::fs::OpenOptions;
use std::net::SocketAddr;
use std::os::unix::fs::FileExt;
use std::path::{Path, PathBuf};
use std::process::{Child, Command, Output, Stdio};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bench::testbed::Attempt;
use engine::clock::SystemClock;
use engine::{Client, GroupId, Layout};
use foundation::split_mix::SplitMix64;
use ledger::account::Account;
use ledger::instruction::operation;
use ledger::transfer::Transfer;
use net::client::ClientConnection;
use net::inspect::{InspectHead, Topic};
use serde_json::Value;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

pub(crate) const CLUSTER: u64 = 5;

/// The environment variable that selects the miniature configuration for tests.
///
/// Its value is the number of rows in a chapter. All processes that use the files or the store of a cluster need the
/// same value.
pub(crate) const MINIATURE: &str = "QUORATE_MINIATURE";
/// The rows of a chapter (a file of transfers), unless a test chooses another number.
pub(crate) const CHAPTER_ROWS: u128 = 1_024;
/// The number of rows in a chapter in production. This size suits a test that sends very many transfers.
pub(crate) const PRODUCTION_CHAPTER_ROWS: u128 = 65_536;

/// Returns a command that runs `quorate` in the miniature configuration. The benchmarks and the demo
/// start nodes of their own, and keep the configuration that users have.
pub(crate) fn quorate(arguments: &[&str]) -> Command {
    let mut command = Command::new(env!("CARGO_BIN_EXE_quorate"));
    command
        .args(arguments)
        // A value inherited from the test's environment would give all nodes one gateway address.
        .env_remove("QUORATE_TIGERBEETLE")
        .env("QUORATE_ADMIN", "none")
        .stdin(Stdio::null())
        .stdout(Stdio::null());
    if has_miniature(arguments) {
        command.env(MINIATURE, CHAPTER_ROWS.to_string());
    }
    command
}

pub(crate) fn has_miniature(arguments: &[&str]) -> bool {
    !matches!(arguments, ["bench" | "demo", ..])
}

pub(crate) fn client(layout: &Layout, identity: u128) -> Client {
    let mut client = Client::new(layout.clone(), identity);
    client.set_patience(TIMEOUT);
    client
}

/// The timeout of waits in tests, which is generous enough for a busy machine.
pub(crate) const TIMEOUT: Duration = Duration::from_secs(120);

/// Waits until the core at `address` has opened its storage, and returns its status.
pub(crate) fn status(address: SocketAddr) -> Value {
    eventually(|| {
        let report = try_status(address).filter(|report| report["storage"] != "starting");
        report.ok_or_else(|| format!("the core at {address} has not started"))
    })
}

/// Returns the status of the core at `address`, or `None` if it does not answer, as during a
/// restart.
pub(crate) fn try_status(address: SocketAddr) -> Option<Value> {
    let mut connection = ClientConnection::connect(address, CLUSTER, TIMEOUT).ok()?;
    let head = InspectHead {
        id: 1,
        topic: Topic::Status,
        argument: 0,
    };
    connection.ask(&head).ok()?;
    let report = connection.receive(TIMEOUT).ok()?;
    Some(serde_json::from_slice(&report.bulk).expect("a status"))
}

/// Sends a signal to a process. The signal is written as an option of `kill`, such as `-TERM`.
pub(crate) fn signal(pid: u32, signal: &str) {
    let sent = Command::new("kill")
        .args([signal, &pid.to_string()])
        .status();
    assert!(sent.expect("kill is there").success());
}

/// Creates the accounts 1 and 2.
pub(crate) fn create_accounts(client: &mut Client) {
    let accounts: Vec<Account> = (1..=2_u128).map(|id| Account::new(id, 1, 1)).collect();
    let body = accounts.as_bytes().to_vec();
    let created = client.request(GroupId(0), operation::CREATE_ACCOUNTS, body);
    assert_eq!(created.expect("two accounts").len(), 2 * 16);
}

/// Builds `count` transfers of the amount 1 from account 1 to account 2, with consecutive ids from
/// `first`.
pub(crate) fn transfers(first: u128, count: u128) -> Vec<Transfer> {
    let transfer = |id: u128| Transfer::new(id, 1, 1).between(1, 2).with_amount(1);
    (first..first + count).map(transfer).collect()
}

/// Builds the same transfers as `transfers`, but with different user data in each. They cannot be
/// packed well, so the log grows quickly and soon has entries to seal.
pub(crate) fn large_transfers(first: u128, count: u128) -> Vec<Transfer> {
    let mut transfers = transfers(first, count);
    for transfer in &mut transfers {
        let data = u128::from(transfer.id).wrapping_mul(0x9e37_79b9_7f4a_7c15_f39c_c060_5ced_c835);
        transfer.user_data_128 = data.into();
        transfer.user_data_64 = ((data >> 32) as u64).into();
        transfer.user_data_32 = ((data >> 16) as u32).into();
    }
    transfers
}

/// Returns the body of a request that adds `bytes` of incompressible data to the log. Its transfers are invalid, so
/// they add no rows.
pub(crate) fn filler(bytes: usize) -> Vec<u8> {
    let mut random = SplitMix64::new(SystemClock.wall());
    let mut transfer = || {
        // The first two words are the id, which stays 0.
        std::array::from_fn::<_, 16, _>(|word| if word < 2 { 0 } else { random.next_u64() })
    };
    let transfers = Vec::from_iter((0..bytes / size_of::<Transfer>()).map(|_| transfer()));
    transfers.as_bytes().to_vec()
}

/// Makes the log of group 0 grow by at most a megabyte, which brings its next snapshot nearer.
#[track_caller]
pub(crate) fn lengthen_log(client: &mut Client, bytes: usize) {
    let reply = client.request(GroupId(0), operation::CREATE_TRANSFERS, filler(bytes));
    reply.expect("the request is acknowledged");
}

#[track_caller]
pub(crate) fn until(what: &str, mut is_so: impl FnMut() -> bool) {
    eventually(|| is_so().then_some(()).ok_or_else(|| what.to_owned()));
}

/// Repeats an attempt until it succeeds. After the timeout, it fails with the attempt's last error.
#[track_caller]
pub(crate) fn eventually<T>(attempt: impl FnMut() -> Attempt<T>) -> T {
    eventually_within(TIMEOUT, attempt)
}

/// The pauses grow with the wait, so that attempts which start a process leave the processors to the
/// nodes.
#[track_caller]
pub(crate) fn eventually_within<T>(limit: Duration, mut attempt: impl FnMut() -> Attempt<T>) -> T {
    const PAUSES: [Duration; 2] = [Duration::from_millis(5), Duration::from_millis(250)];
    let began = SystemClock.now();
    loop {
        let waited = Duration::from_nanos(SystemClock.now().since(began));
        match attempt() {
            Ok(found) => return found,
            Err(missing) => assert!(waited < limit, "not within {limit:?}: {missing}"),
        }
        std::thread::park_timeout((waited / 6).clamp(PAUSES[0], PAUSES[1]));
    }
}

/// Returns the sum that was credited to account 2.
pub(crate) fn credits(client: &mut Client) -> u128 {
    let id = 2_u128.as_bytes().to_vec();
    let found = client.request(GroupId(0), operation::LOOKUP_ACCOUNTS, id);
    let payee = Account::read_from_bytes(&found.expect("an answer")).expect("the account");
    payee.credits_posted.get()
}

/// Looks up transfers in group 0, and returns the number of those that exist.
pub(crate) fn count_found(client: &mut Client, ids: impl IntoIterator<Item = u128>) -> usize {
    let body = Vec::from_iter(ids.into_iter().flat_map(u128::to_le_bytes));
    let found = client.request(GroupId(0), operation::LOOKUP_TRANSFERS, body);
    found.expect("an answer").len() / size_of::<Transfer>()
}

/// Sends transfers to group 0 in one request. Panics if the request fails.
#[track_caller]
pub(crate) fn create_transfers(client: &mut Client, transfers: &[Transfer]) {
    let body = transfers.as_bytes().to_vec();
    let reply = client.request(GroupId(0), operation::CREATE_TRANSFERS, body);
    reply.expect("the request is acknowledged");
}

/// Waits for the results of a call of the ledger client. Panics if the call fails.
#[track_caller]
pub(crate) fn results_of<R: FromBytes + Immutable + KnownLayout + Unaligned + Clone>(
    call: Result<engine::Pending<R>, engine::LedgerClientError>,
) -> Vec<R> {
    let results = call.and_then(|pending| pending.wait_for(TIMEOUT));
    results.expect("an answer")
}

/// Runs a command to its end and captures its standard output.
#[track_caller]
pub(crate) fn output_of(command: &mut Command) -> Output {
    let output = command.stdout(Stdio::piped()).output();
    output.expect("the binary runs")
}

/// Runs a command, and returns its exit code and all that it has printed.
pub(crate) fn outcome(command: &mut Command) -> (Option<i32>, String) {
    let output = output_of(command);
    let text = String::from_utf8_lossy(&[output.stdout, output.stderr].concat()).into_owned();
    (output.status.code(), text)
}

/// Runs a command, which may fail, and returns the JSON document that it has printed.
#[track_caller]
pub(crate) fn document_of(command: &mut Command) -> Value {
    let output = output_of(command);
    serde_json::from_slice(&output.stdout).unwrap_or_else(|error| panic!("{error}: {output:?}"))
}

/// Returns a command that runs `wrapper` with the path of `quorate` as its next argument.
pub(crate) fn wrapped(wrapper: &[&str]) -> Command {
    let mut command = Command::new(wrapper[0]);
    command.args(&wrapper[1..]).stdin(Stdio::null());
    command.arg(env!("CARGO_BIN_EXE_quorate"));
    command.env(MINIATURE, CHAPTER_ROWS.to_string());
    command
}

/// Returns a command that runs these shell commands, such as `ulimit`, and then `quorate`.
pub(crate) fn limited(limits: &str) -> Command {
    wrapped(&["sh", "-c", &format!("{limits} && exec \"$0\" \"$@\"")])
}

/// Lists the files in a folder and below it, sorted by their paths.
pub(crate) fn files_below(folder: &Path) -> Vec<PathBuf> {
    let entries = std::fs::read_dir(folder).into_iter().flatten().flatten();
    let below = |path: PathBuf| match path.is_dir() {
        true => files_below(&path),
        false => vec![path],
    };
    let mut all = Vec::from_iter(entries.flat_map(|entry| below(entry.path())));
    all.sort_unstable();
    all
}

/// Lists the files like `files_below`, without the temporary files of a folder store. Those have `#` in their names, and
/// are not objects yet: they may be incomplete, and a killed node never publishes them.
pub(crate) fn objects_below(folder: &Path) -> Vec<PathBuf> {
    let mut paths = files_below(folder);
    paths.retain(|path| !path.to_string_lossy().contains('#'));
    paths
}

/// Lists the finished files in the archive of a node's first core whose names begin with `kind`.
pub(crate) fn archive_files(folder: &Path, kind: &str) -> Vec<PathBuf> {
    let mut paths = files_below(&folder.join("core-000/archive"));
    let part = format!("/archive/{kind}");
    paths.retain(|path| path.to_string_lossy().contains(&part) && path.extension().is_none());
    paths
}

/// Flips one bit of a file, even while a node uses the file.
pub(crate) fn flip(path: &Path, offset: u64) {
    let file = OpenOptions::new().read(true).write(true).open(path);
    let file = file.expect("a file of the node");
    let mut byte = [0];
    file.read_exact_at(&mut byte, offset).expect("it is there");
    file.write_all_at(&[byte[0] ^ 0x10], offset)
        .expect("it can be written");
    file.sync_all().expect("it reaches the disk");
}

/// Sets a flag when it is dropped, so that a failed assertion ends the other threads of a scope.
pub(crate) struct SetOnDrop<'a>(pub(crate) &'a AtomicBool);

impl Drop for SetOnDrop<'_> {
    fn drop(&mut self) {
        self.0.store(true, Ordering::Relaxed);
    }
}

/// Copies a folder with all its contents and attributes.
pub(crate) fn copy(from: impl AsRef<Path>, to: impl AsRef<Path>) {
    let paths = [from.as_ref(), to.as_ref()];
    let copied = Command::new("cp").arg("-a").args(paths).status();
    assert!(copied.expect("cp is there").success());
}

/// A process that is killed when this value is dropped.
pub(crate) struct KillOnDrop(pub(crate) Child);

impl Drop for KillOnDrop {
    fn drop(&mut self) {
        // A process that has ended already needs no killing.
        let _ = self.0.kill();
        let _ = self.0.wait();
    }
}
