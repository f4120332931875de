//! The thread that encrypts the objects which the store has from before the cluster had keys.
//!
//! - Every node with keys checks its store once, and records the result in its folder.
//! - Objects are replaced only while all members have the same keys, because the store may have the only
//!   copy of old transfers that a member reads.
//! - The node reports a failure until it has finished. A lock is only a warning, because nothing can be
//!   done about it.

use std::io;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use cold::encrypting::{LeftInClear, Pass, find_clear};
use cold::jobs::JobError;
use cold::store::StoreError;
use net::tls::fault::Date;
use serde_json::Value;
use shard::metrics::kinds::{CLEAR_DATA, KEYS_DIFFER, KEYS_MISSING};
use shard::metrics::trouble::Trouble;

use super::{LOOK_EVERY, PAUSE_FIRST, PAUSE_MAX, RestorePoints, on_store, pause};
use crate::client::Client;
use crate::config::clock::SystemClock;
use crate::service::background::thread::ServiceThread;
use crate::storage::keys::StoreRecord;
use crate::telemetry::notices::TARGET;

const SECOND: u64 = 1_000_000_000;

/// The number of checks in a row at which the members must agree. Nodes compare their keys once a
/// second, so they notice a difference only some seconds after a start.
const AGREEMENTS_MIN: u32 = 8;

/// The pause while only locks remain. Each attempt takes a request for every object.
const PAUSE_LOCKED: Duration = Duration::from_secs(6 * 3_600);

const CHECK_STORE: &str = "check the store and the node's rights there; the node tries again by itself, and at once after a restart";

/// Starts the thread, unless the node has no keys or knows that its store is encrypted.
pub(crate) fn start(node: &RestorePoints, dir: &Path) -> io::Result<Option<ServiceThread>> {
    let (node, record) = (node.clone(), StoreRecord::of(dir));
    if !node.has_keys() || record.is_encrypted(&node.cold.address) {
        return Ok(None);
    }
    let body = move |stop: &AtomicBool| {
        let mut encrypter = Encrypter {
            client: node.client(),
            progress: record.trouble(),
            node,
            record,
            stop,
        };
        encrypter.run();
    };
    ServiceThread::start("encrypting", LOOK_EVERY, body).map(Some)
}

struct Encrypter<'a> {
    node: RestorePoints,
    client: Client,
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
                Ok(None) => {
                    self.record.set_encrypted(&self.node.cold.address);
                    return self.node.age.set_clear_objects(None);
                }
                Ok(Some(left)) => match trouble_of(&left) {
                    Some(locked) if !locked.is_failure => (Some(locked), PAUSE_LOCKED),
                    // Unless the store has refused something, the next attempt confirms the result.
                    trouble => (trouble.or(self.record.trouble()), backoff),
                },
                // Nothing suggests objects in clear, so repeating a refused check is not worth its cost.
                Err(JobError::Store(StoreError::Denied(_))) if self.progress.is_none() => return,
                Err(error) => {
                    let text =
                        format!("objects from before the encryption may be in clear: {error}");
                    let failure = Trouble::failure(CLEAR_DATA, text, CHECK_STORE);
                    (self.progress.is_some().then_some(failure), backoff)
                }
            };
            self.node.age.set_clear_objects(trouble.clone());
            (self.progress, backoff) = (trouble, PAUSE_MAX.min(2 * backoff));
            pause(self.stop, time);
        }
    }

    /// Returns `None` if nothing is in clear. Otherwise it encrypts what it can, and returns the rest.
    fn attempt(&mut self) -> Result<Option<LeftInClear>, JobError> {
        let Some(name) = on_store(self.node.open_store(), self.stop, find_clear)? else {
            return Ok(None);
        };
        self.record.set_clear();
        self.progress = self.progress.take().or(self.record.trouble());
        self.await_members();
        log::info!(target: TARGET, "encrypts the objects that were stored in clear, from {name} on");
        let (policy, second) = (self.node.cold.stay.policy(), &|| {
            SystemClock.wall() / SECOND
        });
        let left = on_store(self.node.open_store(), self.stop, async |store| {
            let pass = Pass {
                store,
                policy,
                second,
            };
            pass.run().await
        });
        left.map(Some)
    }

    /// Waits until every member can read what this node encrypts, and this node may write to the store.
    fn await_members(&mut self) {
        let mut agreements = 0;
        while agreements < AGREEMENTS_MIN && !self.is_stopped() {
            let members = self.count_agreeing_members();
            let trouble = members.clone().err().or(self.progress.clone());
            self.node.age.set_clear_objects(trouble);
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
