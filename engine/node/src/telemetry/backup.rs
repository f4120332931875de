//! The age of the backup as one node knows it, and the trouble (a problem in the status report) that the node reports
//! if the backup is old or damaged.
//!
//! The node that creates the restore points measures the age. The other nodes copy the age from that
//! node's status, and let it grow with time while that node is unreachable. So every node knows the
//! age, and a new leader continues from it.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use backup::error::ObjectError;
use backup::maker::{Obstacle, Report};
use backup::redaction::is_refusal;
use machine::ids::{NodeId, Time};
use serde_json::{Value, json};
use shard::metrics::kinds;
use shard::metrics::trouble::Trouble;

const SECOND: u64 = 1_000_000_000;
/// The backup's age causes a warning once it reaches this many intervals between restore points.
/// The threshold is at least `OLD_NS_MIN`, and at least twice the interval under a light load.
const OLD_PERIODS: u64 = 5;
const OLD_NS_MIN: u64 = 10 * SECOND;
/// The backup's age counts as a failure once it reaches this multiple of the warning threshold. The interval under a
/// light load is ignored here.
const FAILURE_FACTOR: u64 = 6;

/// The cause that is reported for a late backup when no other is known.
const SLOW: &str = "the store is slow";

/// The remedies for damage that affects the newest restore point, and for damage to older objects.
const AWAIT_SNAPSHOT: &str =
    "wait for the new snapshot that the cluster is storing; if this lasts, check the store";
const PUT_BACK: &str = "`quorate backup verify` lists the times that can be restored; put the objects back from a replica of the store, or give the cluster a new store";

/// The remedy for an object that cannot be redacted (rewritten without the keys of erased attachments).
const FREE_OBJECT: &str = "check that object, the keys and the node's rights in the store; the node tries again by itself, and at once after a restart";

/// The remedy for old versions that the store refuses to list or to delete.
const GRANT_RIGHT: &str = "grant the nodes that right; they try again every minute";

/// The advice for a backup whose oldest part will be deleted because it contains an erased
/// attachment.
const KEEP_TIMES: &str = "every transfer stays; to keep those times and the text, give all nodes a long --cold-retention expire:TIME, or choose a short one to end the wait sooner";

/// A handle to a node's knowledge of the backup. Clones share it.
#[derive(Clone, Debug)]
pub(crate) struct BackupAge(Arc<Mutex<Known>>);

#[derive(Debug)]
struct Known {
    started: Time,
    /// The ages at which the backup causes a warning and a failure.
    old_ns: u64,
    failure_ns: u64,
    /// The newest restore point contains every change before this monotonic time. If there is no restore point yet,
    /// this is the time at which the wait for the first began.
    complete_at: i128,
    newest: Option<u64>,
    is_maker: bool,
    /// The reason why the next restore point is not complete yet, as a name and a description.
    cause: Option<(String, String)>,
    /// The description of the objects that the scrub has found lost.
    damage: Option<String>,
    /// True while that damage keeps the newest restore point from being restored.
    is_broken: bool,
    stop: Stop,
    /// True if this node's store lacks a restore point that the leader has written to the leader's store.
    lacks_restore_point: bool,
    /// For each group, the last chapter (a file of past transfers) that this node has failed to rebuild
    /// from the log.
    unrebuilt: BTreeMap<u64, Value>,
    /// The trouble to report while the store has objects from before the encryption.
    clear_objects: Option<Trouble>,
    /// The trouble to report while the store in `--cold-previous` has objects from before the
    /// encryption.
    clear_previous: Option<Trouble>,
    /// The trouble to report while the bucket lacks the object lock that the retention needs.
    missing_locks: Option<Trouble>,
    /// The trouble to report while this node fails to redact the backup.
    unredacted: Option<Trouble>,
    /// The trouble to report if the state machine can have no backup at all.
    ruled_out: Option<Trouble>,
}

/// The progress of a node's wait for its final restore point.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Stop {
    NotRequested,
    Until(Time),
    Met,
}

impl BackupAge {
    /// Creates the state of a node that has just started. The first two arguments give the interval between restore
    /// points: normally, and under a light load.
    pub(crate) fn new(every_ns: u64, light_every_ns: u64, now: Time) -> Self {
        let old_ns = every_ns.saturating_mul(OLD_PERIODS).max(OLD_NS_MIN);
        Self(Arc::new(Mutex::new(Known {
            started: now,
            old_ns: old_ns.max(2 * light_every_ns),
            failure_ns: old_ns.saturating_mul(FAILURE_FACTOR),
            complete_at: now.0.into(),
            newest: None,
            is_maker: false,
            cause: None,
            damage: None,
            is_broken: false,
            stop: Stop::NotRequested,
            lacks_restore_point: false,
            unrebuilt: BTreeMap::new(),
            clear_objects: None,
            clear_previous: None,
            missing_locks: None,
            unredacted: None,
            ruled_out: None,
        })))
    }

    fn known(&self) -> MutexGuard<'_, Known> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Records a report from the procedure that creates restore points on this node.
    pub(crate) fn made(&self, report: &Report, now: Time) {
        let mut known = self.known();
        if let Some(age) = report.age(now.0) {
            let complete_at = i128::from(now.0) - i128::from(age);
            known.complete_at = match (known.newest, report.is_inherited()) {
                _ if report.is_broken() => complete_at,
                (None, false) => complete_at,
                (None, true) => known.complete_at.min(complete_at),
                (Some(_), false) => known.complete_at.max(complete_at),
                // Keep the known value. A new leader knows only the restore point's time, and not how long the backup
                // stayed complete after that time.
                (Some(_), true) => known.complete_at,
            };
            known.newest = report.newest;
        }
        (known.is_maker, known.cause) = (true, report.obstacle().map(cause_of));
        (known.damage, known.is_broken) = (damage_of(report), report.is_broken());
        known.unredacted = unredacted_of(report);
    }

    /// Records why this node cannot begin to create restore points.
    pub(crate) fn hindered(&self, obstacle: &Obstacle) {
        let mut known = self.known();
        (known.is_maker, known.cause) = (false, Some(cause_of(obstacle)));
    }

    /// Records why this node will never create restore points, and the remedy.
    pub(crate) fn rule_out(&self, cause: &str, what_to_do: &'static str) {
        let mut known = self.known();
        let text = format!("the object store has no backup: {cause}");
        known.ruled_out = Some(Trouble::failure(kinds::BACKUP_OLD, text, what_to_do));
        known.cause = Some(("machine".to_owned(), cause.to_owned()));
    }

    /// Records the status of the other node that leads group 0, or `None` if it has not answered.
    pub(crate) fn record_leader_status(&self, leader: NodeId, status: Option<&Value>, now: Time) {
        let (mut known, reported) = (
            self.known(),
            status.map(|status| &status["beside"]["backup"]),
        );
        let leader = |text| {
            Some((
                "leader".to_owned(),
                format!("node {leader} leads group 0 {text}"),
            ))
        };
        (known.is_maker, known.unredacted) = (false, None);
        known.cause = match reported {
            None => leader("and does not answer"),
            Some(Value::Null) => leader("and has no --cold"),
            Some(reported) => {
                let newest = reported["newest_ns"].as_u64();
                if let Some(age) = reported["age_ns"].as_u64()
                    && (newest.is_some() || known.newest.is_none())
                {
                    (known.complete_at, known.newest) =
                        (i128::from(now.0) - i128::from(age), newest);
                }
                let text = |name: &str| reported[name].as_str().map(str::to_owned);
                (known.damage, known.is_broken) = (text("damage"), reported["is_broken"] == true);
                text("waits_for").zip(text("cause"))
            }
        };
    }

    /// Returns the time of the newest restore point that the node knows.
    pub(crate) fn newest(&self) -> Option<u64> {
        self.known().newest
    }

    /// Returns the time of the newest restore point, but only if the backup is up to date. That restore point is then
    /// certain to exist.
    pub(crate) fn current(&self, now: Time) -> Option<u64> {
        let known = self.known();
        let age = i128::from(now.0) - known.complete_at;
        known
            .newest
            .filter(|_| age < i128::from(OLD_NS_MIN) && known.cause.is_none())
    }

    /// Records whether this node's store lacks the leader's newest restore point.
    pub(crate) fn set_lacks_restore_point(&self, lacks_restore_point: bool) {
        self.known().lacks_restore_point = lacks_restore_point;
    }

    /// Returns the troubles about protections that the node's stores lack.
    pub(crate) fn store_troubles(&self) -> Vec<Trouble> {
        let known = self.known();
        let all = [
            &known.clear_objects,
            &known.clear_previous,
            &known.missing_locks,
            &known.unredacted,
        ];
        let mut troubles = Vec::from_iter(all.into_iter().flatten().cloned());
        // `quorate status` shows only a node's first trouble of each kind, and a warning must hide no failure.
        troubles.sort_by_key(|trouble| !trouble.is_failure);
        troubles
    }

    /// Sets the trouble about objects in clear in the store.
    pub(crate) fn set_clear_objects(&self, trouble: Option<Trouble>) {
        self.known().clear_objects = trouble;
    }

    /// Sets the trouble about objects in clear in the previous store.
    pub(crate) fn set_clear_previous(&self, trouble: Option<Trouble>) {
        self.known().clear_previous = trouble;
    }

    /// Sets the trouble about objects that lack their lock.
    pub(crate) fn set_missing_locks(&self, trouble: Option<Trouble>) {
        self.known().missing_locks = trouble;
    }

    /// Records why a chapter was not rebuilt. `has_looked` is false if the previous object store was
    /// empty, and so could not be searched.
    pub(crate) fn not_rebuilt(&self, group: u64, chapter: u64, cause: &str, has_looked: bool) {
        let failure =
            json!({ "group": group, "chapter": chapter, "cause": cause, "has_looked": has_looked });
        self.known().unrebuilt.insert(group, failure);
    }

    /// Records the newest restore point that a stopping node has found in the store.
    pub(crate) fn found(&self, newest: Option<u64>) {
        let mut known = self.known();
        known.newest = known.newest.max(newest);
    }

    /// Records that the node stops, and waits for its final restore point at most until this time.
    pub(crate) fn begin_stop(&self, until: Time) {
        let mut known = self.known();
        if known.stop == Stop::NotRequested {
            known.stop = Stop::Until(until);
        }
    }

    /// Records that the store has the final restore point.
    pub(crate) fn end_stop(&self) {
        self.known().stop = Stop::Met;
    }

    /// Returns the end of the wait for the final restore point, while that wait lasts.
    pub(crate) fn awaited_until(&self, now: Time) -> Option<Time> {
        match self.known().stop {
            Stop::Until(until) if now < until => Some(until),
            _ => None,
        }
    }

    /// Returns why the backup lacks a usable final restore point: the node has waited for it in vain, or it cannot be
    /// restored.
    pub(crate) fn cause_of_lack(&self) -> Option<String> {
        let known = self.known();
        if known.is_broken && known.stop != Stop::NotRequested {
            return Some(known.breakage().to_owned());
        }
        let cause = known.cause.as_ref().map_or(SLOW, |(_, cause)| cause);
        matches!(known.stop, Stop::Until(_)).then(|| cause.to_owned())
    }

    /// Returns the section `backup` of the node's status.
    pub(crate) fn to_json(&self, now: Time) -> Value {
        let known = self.known();
        let age = u64::try_from(i128::from(now.0) - known.complete_at).unwrap_or(0);
        let (waits_for, cause) = known.cause.clone().unzip();
        json!({
            "age_ns": age,
            "newest_ns": known.newest,
            "is_maker": known.is_maker,
            "lacks_moment": known.lacks_restore_point && !known.is_maker,
            "unrebuilt": Vec::from_iter(known.unrebuilt.values()),
            "waits_for": waits_for,
            "cause": cause,
            "damage": known.damage,
            "is_broken": known.is_broken,
            "trouble": known.trouble(age, now),
        })
    }
}

impl Known {
    fn trouble(&self, age: u64, now: Time) -> Option<Trouble> {
        if self.ruled_out.is_some() {
            return self.ruled_out.clone();
        } else if self.is_broken {
            let damage = self.breakage();
            let text = format!(
                "the last {} s of the backup cannot be restored: {damage}",
                age / SECOND
            );
            return Some(Trouble::failure(kinds::BACKUP_OLD, text, AWAIT_SNAPSHOT));
        }
        self.of_age(age, now).or_else(|| {
            let text = format!(
                "some earlier times of the backup may be lost: {}",
                self.damage.as_ref()?
            );
            Some(Trouble::warning(kinds::STORE_DAMAGED, text, PUT_BACK))
        })
    }

    /// Returns the reason why the backup is broken.
    fn breakage(&self) -> &str {
        self.damage.as_deref().unwrap_or("the stored log has a gap")
    }

    fn of_age(&self, age: u64, now: Time) -> Option<Trouble> {
        // Count only the time since the start, because the backup needs time to catch up after a
        // stop.
        if age.min(now.since(self.started)) < self.old_ns {
            return None;
        }
        let usual = ("store".to_owned(), SLOW.to_owned());
        let (waits_for, cause) = self.cause.as_ref().unwrap_or(&usual);
        let text = match self.newest {
            Some(_) => format!("the backup lacks the last {} s: {cause}", age / SECOND),
            None => format!("no restore point of the backup is known: {cause}"),
        };
        let what_to_do = match waits_for.as_str() {
            "group" => "start the missing nodes, so that every group has a leader",
            "leader" => "start every node with the same --cold, and check the network between them",
            "level" => "run the same version on all nodes, and then `quorate cluster upgrade`",
            "time" => "set the clocks of the nodes, for example with NTP",
            _ => {
                "check the store, its credentials and the network; `quorate status` shows each node's last error"
            }
        };
        Some(Trouble {
            is_failure: age >= self.failure_ns,
            ..Trouble::warning(kinds::BACKUP_OLD, text, what_to_do)
        })
    }
}

/// Returns the trouble about keys of erased attachments that are still in the store.
///
/// If the store refuses to delete old object versions, that counts as a failure. The refusal affects every erasure, and
/// the operator can end it by granting a permission.
fn unredacted_of(report: &Report) -> Option<Trouble> {
    let versions = report.versions_error.as_ref();
    if let Some(error) = versions.filter(|error| is_refusal(error)) {
        let text =
            format!("the bucket's old versions keep the keys of erased attachments: {error}");
        return Some(Trouble::failure(kinds::ERASURE_OVERDUE, text, GRANT_RIGHT));
    }
    let error = report.redaction_error.as_ref().or(versions)?;
    if let ObjectError::InClear { is_last_call, .. } = error {
        return Some(Trouble {
            is_failure: *is_last_call,
            ..Trouble::warning(kinds::ERASURE_OVERDUE, error.to_string(), KEEP_TIMES)
        });
    }
    let text = format!("the backup may still have the key of an erased attachment: {error}");
    Some(Trouble::warning(kinds::ERASURE_OVERDUE, text, FREE_OBJECT))
}

fn damage_of(report: &Report) -> Option<String> {
    let (last, others) = report.defects.split_last()?;
    Some(match others.len() {
        0 => last.to_string(),
        count => format!("{last}; further lost objects: {count}"),
    })
}

fn cause_of(obstacle: &Obstacle) -> (String, String) {
    let name = match obstacle {
        Obstacle::Silent(_) => "group",
        Obstacle::Log(_) | Obstacle::State(_) => "upload",
        Obstacle::Time(_) => "time",
        Obstacle::Level(_) => "level",
        _ => "store",
    };
    (name.to_owned(), obstacle.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    const fn at(seconds: u64) -> Time {
        Time(seconds * SECOND)
    }

    #[test]
    fn a_cluster_that_never_made_a_moment_is_warned_and_then_fails() {
        let age = BackupAge::new(2 * SECOND, 10 * SECOND, at(0));
        let trouble = |seconds| age.to_json(at(seconds))["trouble"].clone();
        age.hindered(&Obstacle::Silent(3));
        assert_eq!(
            [19, 20, 60].map(|it| trouble(it)["is_failure"].as_bool()),
            [None, Some(false), Some(true)]
        );
        assert_eq!(
            trouble(20)["text"],
            "no restore point of the backup is known: group 3 does not answer"
        );
    }

    #[test]
    fn damage_is_a_failure_at_once_and_a_warning_after_its_repair() {
        let age = BackupAge::new(2 * SECOND, 0, at(0));
        for (is_broken, kind) in [(true, kinds::BACKUP_OLD), (false, kinds::STORE_DAMAGED)] {
            let backup = json!({"age_ns": 0, "newest_ns": 77, "damage": "x is missing", "is_broken": is_broken});
            let reported = json!({"beside": {"backup": backup}});
            age.record_leader_status(NodeId(2), Some(&reported), at(1));
            let trouble = age.to_json(at(1))["trouble"].take();
            assert_eq!(
                (&trouble["what"], &trouble["is_failure"]),
                (&json!(kind), &json!(is_broken))
            );
            assert!(trouble["text"].to_string().contains("x is missing"));
        }
    }

    #[test]
    fn a_follower_copies_the_age_and_keeps_counting_when_it_takes_over() {
        let age = BackupAge::new(2 * SECOND, 0, at(0));
        let reported = json!({"beside": {"backup": {"age_ns": 3 * SECOND, "newest_ns": 77}}});
        age.record_leader_status(NodeId(2), Some(&reported), at(100));
        assert_eq!(age.to_json(at(101))["age_ns"], 4 * SECOND);
        age.record_leader_status(NodeId(3), Some(&json!({})), at(102));
        assert_eq!(
            age.to_json(at(117))["trouble"]["text"],
            "the backup lacks the last 20 s: node 3 leads group 0 and has no --cold"
        );
        // This node takes over the backup but cannot read the store, so it finds no restore point.
        age.made(&Report::default(), at(118));
        let shown = age.to_json(at(127));
        assert_eq!(
            (&shown["age_ns"], &shown["newest_ns"]),
            (&json!(30 * SECOND), &json!(77))
        );
    }
}
