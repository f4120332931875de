//! The threads that encrypt the objects that were uploaded to a node's stores before the cluster had keys.
//!
//! - Every node with keys checks its store once, and records the result in its folder. It checks the store in
//!   `--cold-previous` at every start, because an unmounted network share at that address would look like an empty
//!   store.
//! - The previous store is changed only if this very cluster has written it. After a restore it belongs to another
//!   cluster, which may still run and would lose its backup.
//! - Objects are replaced only while all members have the same keys, because the store may have the only
//!   copy of old transfers that a member reads.
//! - The node reports a failure until it has finished. An object that is locked against changes causes only a warning,
//!   because nothing can be done about the lock.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use backup::identity::Expectation;
use backup::runner::{Runner, Store};
use cold::encrypting::{LeftInClear, Pass, find_clear};
use cold::jobs::JobError;
use cold::offload::Policy;
use cold::store::StoreError;
use net::tls::fault::Date;
use serde_json::Value;
use shard::metrics::kinds::{CLEAR_DATA, KEYS_DIFFER, KEYS_MISSING};
use shard::metrics::trouble::Trouble;

use super::{LOOK_EVERY, NodeStore, PAUSE_FIRST, PAUSE_MAX, RestorePoints, on_store, pause};
use crate::client::Client;
use crate::config::clock::SystemClock;
use crate::runtime::service_thread::ServiceThread;
use crate::storage::keys::StoreRecord;
use crate::telemetry::notices::TARGET;

const SECOND: u64 = 1_000_000_000;

/// The number of checks in a row at which the members must have the same keys. Nodes compare their keys once a second,
/// so they notice a difference only some seconds after a start.
const AGREEMENTS_MIN: u32 = 8;

/// The pause between attempts while only locked objects remain unencrypted. Each attempt costs one request for every
/// object.
const PAUSE_LOCKED: Duration = Duration::from_secs(6 * 3_600);

const CHECK_STORE: &str = "check the store and the node's rights there; the node tries again by itself, and at once after a restart";
const DELETE_PREVIOUS: &str = "keep that store until all nodes run and this is the only failure, because it may have the only copy of old transfers; then restart the nodes without --cold-previous, and delete the store (see \"Keep the old store\" in docs/reference/disasters.md)";

/// Starts a thread for each store that may have objects in clear, if the node has keys. `previous` is the address
/// in `--cold-previous`.
pub(super) fn start(
    node: &RestorePoints,
    dir: &Path,
    previous: Option<&str>,
) -> io::Result<Vec<ServiceThread>> {
    let (own, mut stores) = (StoreRecord::of(dir), Vec::new());
    if !node.has_keys() {
        return Ok(Vec::new());
    } else if let Some(address) = previous {
        let record = StoreRecord::of_previous(dir);
        // A node that has stored unencrypted objects must not seem healthy until both stores have answered.
        if own.is_clear() {
            record.set_clear();
        }
        (node.age).set_clear_previous(record.trouble().map(about_previous));
        stores.push((record, Some(address.to_owned())));
    }
    if !own.is_encrypted(&node.cold.address) {
        stores.push((own, None));
    }
    let mut threads = Vec::new();
    for (record, previous) in stores {
        let node = node.clone();
        let body = move |stop: &AtomicBool| {
            let mut encrypter = Encrypter {
                client: node.client(),
                progress: record.trouble(),
                node,
                previous,
                record,
                stop,
            };
            encrypter.run();
        };
        threads.push(ServiceThread::start("encrypting", LOOK_EVERY, body)?);
    }
    Ok(threads)
}

fn about_previous(trouble: Trouble) -> Trouble {
    let text = format!("--cold-previous: {}", trouble.text);
    Trouble { text, ..trouble }
}

/// The outcome of one attempt to encrypt a store.
enum Attempt {
    NothingInClear,
    /// The store may belong to another cluster, and the object with this name is unencrypted.
    Foreign(String),
    Encrypted(LeftInClear),
}

struct Encrypter<'a> {
    node: RestorePoints,
    client: Client,
    /// The address of the store, if it is the one in `--cold-previous`.
    previous: Option<String>,
    record: StoreRecord,
    /// The trouble that describes the objects in clear, or `None` while none is known.
    progress: Option<Trouble>,
    stop: &'a AtomicBool,
}

impl Encrypter<'_> {
    fn run(&mut self) {
        let mut backoff = PAUSE_FIRST;
        while !self.is_stopped() {
            let (trouble, time) = match self.attempt() {
                Ok(Attempt::NothingInClear) => {
                    let address = self.previous.as_ref();
                    (self.record).set_encrypted(address.unwrap_or(&self.node.cold.address));
                    return self.report(None);
                }
                Ok(Attempt::Foreign(name)) => {
                    let text = format!(
                        "the store has objects in clear, such as {name}, and may be the backup of another cluster"
                    );
                    return self.report(Some(Trouble::failure(CLEAR_DATA, text, DELETE_PREVIOUS)));
                }
                Ok(Attempt::Encrypted(left)) => match trouble_of(&left) {
                    Some(locked) if !locked.is_failure => (Some(locked), PAUSE_LOCKED),
                    // Unless the store has refused something, the next attempt confirms the result.
                    trouble => (trouble.or(self.record.trouble()), backoff),
                },
                // The store has denied the check, and nothing suggests that it has unencrypted objects,
                // so do not keep retrying.
                Err(JobError::Store(StoreError::Denied(_))) if self.progress.is_none() => return,
                Err(error) => {
                    let text =
                        format!("objects from before the encryption may be in clear: {error}");
                    let failure = Trouble::failure(CLEAR_DATA, text, CHECK_STORE);
                    (self.progress.is_some().then_some(failure), backoff)
                }
            };
            self.report(trouble.clone());
            (self.progress, backoff) = (trouble, PAUSE_MAX.min(2 * backoff));
            pause(self.stop, time);
        }
    }

    fn report(&self, trouble: Option<Trouble>) {
        match self.previous {
            Some(_) => (self.node.age).set_clear_previous(trouble.map(about_previous)),
            None => self.node.age.set_clear_objects(trouble),
        }
    }

    fn open_store(&self) -> io::Result<Runner<NodeStore>> {
        match &self.previous {
            // `Expectation::default()` turns off the check of the store's identity.
            Some(address) => self.node.open_store_at(address, Expectation::default()),
            None => self.node.open_store(),
        }
    }

    fn attempt(&mut self) -> Result<Attempt, JobError> {
        let find = async |store: &Store| find_clear(store.port()).await;
        let Some(name) = on_store(self.open_store(), self.stop, find)? else {
            return Ok(Attempt::NothingInClear);
        };
        self.record.set_clear();
        self.progress = self.progress.take().or(self.record.trouble());
        self.await_members();
        if self.previous.is_some() && !self.has_used_previous()? {
            return Ok(Attempt::Foreign(name));
        }
        log::info!(target: TARGET, "encrypts the objects that were stored in clear, from {name} on");
        // The backup's retention does not rely on the previous store, so the locks there need not be
        // extended.
        let own = self.node.cold.stay.policy();
        let policy = self.previous.as_ref().map_or(own, |_| Policy::Keep);
        let encrypt = async |store: &Store| {
            let pass = Pass {
                store: store.port(),
                policy,
                second: &|| SystemClock.wall() / SECOND,
            };
            pass.run().await
        };
        on_store(self.open_store(), self.stop, encrypt).map(Attempt::Encrypted)
    }

    fn has_used_previous(&self) -> Result<bool, JobError> {
        let unavailable = |cause: String| JobError::Store(StoreError::Unavailable(cause));
        on_store(self.open_store(), self.stop, async |store: &Store| {
            let has_used = self.node.expectation.has_used(store).await;
            (has_used.map_err(|error| unavailable(error.to_string()))?)
                .ok_or_else(|| unavailable("the store in --cold is not set up yet".to_owned()))
        })
    }

    /// Waits until every member can read what this node encrypts, and this node may write to the store.
    fn await_members(&mut self) {
        let mut agreements = 0;
        while agreements < AGREEMENTS_MIN && !self.is_stopped() {
            let members = self.count_agreeing_members();
            let trouble = members.clone().err().or(self.progress.clone());
            self.report(trouble);
            agreements = match members {
                Ok(1) => return,
                Ok(_) => agreements + 1,
                Err(_) => 0,
            };
            pause(self.stop, LOOK_EVERY);
        }
    }

    /// Returns the number of members if all have the same keys, and otherwise the trouble to report.
    fn count_agreeing_members(&mut self) -> Result<usize, Trouble> {
        let waiting = |cause: String| {
            format!("the object store has objects in clear, which are encrypted once {cause}")
        };
        let members = self.client.members_at(self.node.node).unwrap_or_default();
        for &member in &members {
            let status = self.client.status_of(member);
            let reports = |kind: &str| {
                let troubles = status.as_ref().and_then(|it| it["troubles"].as_array());
                (troubles.into_iter().flatten()).any(|it: &Value| it["what"] == kind)
            };
            if reports(KEYS_MISSING) {
                let text = waiting(format!("node {member} has keys too"));
                return Err(Trouble::failure(
                    CLEAR_DATA,
                    text,
                    "restart that node with the same keys",
                ));
            } else if reports(KEYS_DIFFER) {
                let text = waiting("all nodes have the same keys".to_owned());
                return Err(Trouble::failure(
                    CLEAR_DATA,
                    text,
                    "give all nodes the same key file",
                ));
            } else if status.is_none() {
                let text = waiting(format!("node {member} answers"));
                return Err(Trouble::failure(
                    CLEAR_DATA,
                    text,
                    "start that node, or remove it from the cluster",
                ));
            }
        }
        match self.node.check_store(&mut self.client) {
            Ok(()) if !members.is_empty() => Ok(members.len()),
            _ => {
                let text =
                    waiting("group 0 has a leader and the rules permit the store".to_owned());
                Err(Trouble::failure(
                    CLEAR_DATA,
                    text,
                    "wait, and see the other troubles if this lasts",
                ))
            }
        }
    }

    fn is_stopped(&self) -> bool {
        self.stop.load(Ordering::Acquire)
    }
}

/// Returns the trouble that names the objects which a pass has left in clear.
fn trouble_of(left: &LeftInClear) -> Option<Trouble> {
    let (failed, locked) = (&left.failed, &left.locked);
    if failed.count > 0 {
        let (count, first) = (failed.count, &failed.first);
        let text = format!("{count} object(s) in the store stay in clear; the first: {first}");
        let fix = "give the node the right that it lacks, or replace or delete the damaged object; `quorate keys check --cold` shows what is left";
        return Some(Trouble::failure(CLEAR_DATA, text, fix));
    }
    let until = match left.locked_until {
        0 => String::new(),
        until => format!(" until {} at the latest", Date(until)),
    };
    let text = format!(
        "the bucket's locks keep {} object(s) or old version(s) in clear{until}, such as {}",
        locked.count, locked.first
    );
    let fix = "restrict who may read the bucket; the node removes them when their locks have ended";
    (locked.count > 0).then(|| Trouble::warning(CLEAR_DATA, text, fix))
}
