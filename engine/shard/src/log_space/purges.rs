//! Decides when a core *purges* its log, which removes from the disk the secrets that its state machines have
//! discarded.
//!
//! The log overwrites its own files once truncation has released their entries. Truncation needs new snapshots, so a
//! purge also replaces every older snapshot.

use machine::ids::Time;

use crate::context::{Context, Interfaces};
use crate::log_archive::ArchivedLogs;

const MINUTE_NS: u64 = 60_000_000_000;

/// The minimum time between the starts of two purges. Each purge costs a snapshot of every group that has changed.
const INTERVAL_NS: u64 = 30 * MINUTE_NS;

/// The delay of the first purge after a start. That purge makes up for any that the previous
/// process did not finish.
const AFTER_START_NS: u64 = 5 * MINUTE_NS;

/// The time for which a purge waits for lagging followers, and for the leader's uploads of the log.
const PATIENCE_NS: u64 = MINUTE_NS / 2;

/// A summary of what the state machines of a core report in [`machine::hooks::Secrets::discards`].
#[derive(Clone, Copy, Default)]
struct Secrets {
    /// The number of groups with secrets, which falls if such a group leaves the node.
    groups: usize,
    discards: u64,
}

/// The schedule of one shard's purges.
#[derive(Default)]
pub(crate) struct Purges {
    seen: Option<Secrets>,
    due_at: Option<Time>,
    began_at: Option<Time>,
    /// True once the purge in progress has waited long enough for other nodes.
    pub(super) is_overdue: bool,
}

impl Purges {
    /// Begins a purge if one is due. It is called at every heartbeat.
    pub(crate) fn tend<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        archived_log: &mut ArchivedLogs,
        now: Time,
    ) {
        let mut secrets = Secrets::default();
        for replica in &mut context.groups.replicas {
            if let Some(discards) = replica.machine.hooks().secrets.discards() {
                secrets.groups += 1;
                secrets.discards = secrets.discards.wrapping_add(discards);
                replica.tend_secret(now);
            }
        }
        if self.is_due(secrets, now) {
            context.io.wal.begin_purge();
            archived_log.purge_began(context);
        }
        if !context.io.wal.is_purging() {
            archived_log.sealing.redactions.purge_ended();
        }
        // Without regular snapshots, nothing else would ask for a truncation.
        context.turn.look_at_log |= context.io.wal.is_purging();
        let is_late = self
            .began_at
            .is_some_and(|began| now.since(began) >= PATIENCE_NS);
        self.is_overdue = is_late && context.io.wal.is_purging();
    }

    fn is_due(&mut self, secrets: Secrets, now: Time) -> bool {
        match self.seen.replace(secrets) {
            None if secrets.discards > 0 => self.due_at = Some(now.plus(AFTER_START_NS)),
            Some(seen) if seen.discards != secrets.discards || seen.groups > secrets.groups => {
                self.due_at = Some(self.began_at.map_or(now, |began| began.plus(INTERVAL_NS)));
            }
            _ => {}
        }
        let is_due = self.due_at.take_if(|at| *at <= now).is_some();
        if is_due {
            self.began_at = Some(now);
        }
        is_due
    }
}

#[test]
fn a_purge_follows_each_discard_and_start_but_at_most_twice_an_hour() {
    // The node starts with a snapshot that has secrets, and that group leaves the node after 150
    // minutes.
    let (mut purges, discarded_at) = (Purges::default(), [0, 10, 11, 12, 100]);
    let minutes = (0..300).filter(|minute| {
        let secrets = Secrets {
            groups: usize::from(*minute < 150),
            discards: discarded_at.iter().filter(|at| *at <= minute).count() as u64,
        };
        purges.is_due(secrets, Time(minute * MINUTE_NS))
    });
    assert_eq!(Vec::from_iter(minutes), [5, 35, 100, 150]);
}
