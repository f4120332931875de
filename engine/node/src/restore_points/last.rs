//! The final restore point of a stopping node. That restore point brings every acknowledged change into the backup.
//!
//! The node's cores hand over their leaderships as usual. They refuse changes in the groups that
//! they still lead, and keep running until the store has a restore point after all earlier changes,
//! or until [`STOP_TIMEOUT`] has passed. The node requests that restore point by writing a backup
//! barrier into group 0's log, because another node may be the one that creates restore points.

use std::sync::Arc;
use std::sync::mpsc::{Sender, channel};
use std::time::Duration;
use std::{io, thread};

use backup::catalog::newest_moment;
use backup::moment::StoredMoment;
use backup::runner::Runner;
use machine::barriers::{CLOSE_TIME, GET_MARKS, MARK_MOMENT, Marked, Marks};
use machine::levels::BACKUP_LEVEL;
use net::tls::fault::Date;
use zerocopy::FromBytes;

use super::{NodeStore, RestorePoints, block_on};
use crate::client::Client;
use crate::config::clock::SystemClock;
use crate::config::error::EngineError;
use crate::runtime::core::AwaitedAtStop;
use crate::telemetry::backup::BackupAge;
use crate::telemetry::notices::TARGET;

/// The time for which a stopping node waits for the backup.
const STOP_TIMEOUT: Duration = Duration::from_secs(5);
/// After this time, a request to a group is no longer repeated, so that a node without a quorum soon falls back to its
/// own replicas.
const REQUEST_TIMEOUT: Duration = Duration::from_millis(500);
/// The first pause between two checks of the store. Each further pause grows by this amount.
const PAUSE: Duration = Duration::from_millis(20);

/// A handle to the thread that awaits the final restore point. Clones share the thread.
#[derive(Clone, Debug)]
pub(crate) struct FinalRestorePoint {
    begin: Sender<()>,
    age: BackupAge,
}

impl FinalRestorePoint {
    /// Starts the thread. Nobody joins it, because a store that hangs must not delay a stop.
    pub(super) fn start(restore_points: Arc<RestorePoints>) -> io::Result<Self> {
        let ((begin, begun), age) = (channel(), restore_points.age.clone());
        let run = move || {
            if begun.recv().is_ok() {
                restore_points.await_last();
            }
        };
        let thread = thread::Builder::new().name("last-moment".to_owned());
        thread.spawn(run).map(|_| Self { begin, age })
    }
}

impl AwaitedAtStop for FinalRestorePoint {
    fn stop(&self, stop_cores: &dyn Fn()) {
        let until = SystemClock.now().plus(STOP_TIMEOUT.as_nanos() as u64);
        self.age.begin_stop(until);
        stop_cores();
        // The send fails if the thread has already ended after an earlier call.
        let _ = self.begin.send(());
    }
}

impl FinalRestorePoint {
    /// Warns and fails if the node has stopped before the backup had everything.
    pub(super) fn report(&self) -> Result<(), EngineError> {
        let (Some(cause), newest) = (self.age.cause_of_lack(), self.age.newest()) else {
            return Ok(());
        };
        let lack = match newest.map(|time| Date(time / 1_000_000_000)) {
            Some(date) => format!("the backup may lack the transfers since {date}"),
            None => {
                "no restore point of the backup is known, so it may lack all transfers".to_owned()
            }
        };
        log::warn!(target: TARGET,
            "{lack}: {cause}. Keep the nodes' data folders until the cluster runs and `quorate status` shows a small age of the backup"
        );
        Err(EngineError::BackupIncomplete { newest, cause })
    }
}

/// The point up to which the backup must cover one group.
#[derive(Clone, Copy)]
struct Need {
    /// A time at or after the group's last change.
    time: u64,
    /// A log index at or after the group's last change.
    index: u64,
}

impl Need {
    /// Returns how far the backup must cover a group. `closed` is the timestamp that the group has just closed, if any.
    /// Closing a timestamp is a promise to assign only later timestamps.
    fn of(barriers: Marks, closed: Option<u64>) -> Option<Self> {
        let (changed_at, marked_at) = (barriers.changed_at.get(), barriers.marked_at.get());
        let time = match closed {
            // A replica that is still below the format level that backups need has nothing to back
            // up.
            _ if u64::from(barriers.level) < BACKUP_LEVEL.into() => 0,
            _ if changed_at < marked_at => barriers.marked_time.get(),
            closed => closed?,
        };
        // A replica that knows no backup barrier does not know the index of its last change either, so
        // assume the highest index.
        let index = if marked_at > 0 { changed_at } else { u64::MAX };
        Some(Self { time, index })
    }
}

impl RestorePoints {
    fn await_last(&self) {
        let mut client = self.client();
        client.set_patience(REQUEST_TIMEOUT);
        if let Some((_, Some(_too_low))) = self.read_first_group(&mut client) {
            return self.age.end_stop();
        }
        let splits = self.splits(&mut client).unwrap_or_default();
        let published = self.layout.groups + splits.len() as u64;
        // The last node to stop has no quorum for reading the directory, but its cores know their groups.
        let of_core =
            |core| client.status_page((self.node, core), u64::MAX)?["groups_total"].as_u64();
        let groups = (0..self.layout.cores)
            .filter_map(of_core)
            .fold(published, u64::max);
        let (mut needs, mut runner) = (vec![None; groups as usize], None);
        let (mut restore_point, mut queried_at, mut pause) = (None, 0, Duration::ZERO);
        while let Some(until) = self.age.awaited_until(SystemClock.now()) {
            self.find_needs(&mut client, &mut needs);
            if !self.is_met(&needs, restore_point.as_ref()) {
                runner = runner.or_else(|| self.open_store().ok());
                let known = restore_point.as_ref().map(StoredMoment::time);
                let later = runner
                    .as_mut()
                    .and_then(|it| self.later_restore_point(it, known, until.0));
                restore_point = later.or(restore_point);
                self.age
                    .found(restore_point.as_ref().map(StoredMoment::time));
            }
            if self.is_met(&needs, restore_point.as_ref()) {
                return self.age.end_stop();
            }
            // Request another restore point once the previously requested one exists. The previous one may have been
            // too early for a group whose timestamps are ahead.
            if queried_at <= self.age.newest().unwrap_or(0)
                && let [Some(reply)] = &client.request_all(&[self.request(0, MARK_MOMENT)])[..]
                && let Ok(marked) = Marked::read_from_bytes(reply)
            {
                queried_at = marked.time.get();
            }
            pause += PAUSE;
            thread::park_timeout(pause);
        }
    }

    /// Returns whether the newest known restore point covers the last change of every group. `read`
    /// is that restore point or an earlier one.
    fn is_met(&self, needs: &[Option<Need>], read: Option<&StoredMoment>) -> bool {
        let newest = self.age.newest().unwrap_or(0);
        let mut barriers = read.into_iter().flat_map(StoredMoment::marks);
        needs.iter().all(|need| {
            let barrier = barriers.next().filter(|barrier| barrier.time <= newest);
            need.is_some_and(|it| {
                it.time <= newest || barrier.is_some_and(|barrier| it.index < barrier.index)
            })
        })
    }

    /// Finds how far the backup must cover each group for which that is not known yet.
    fn find_needs(&self, client: &mut Client, needs: &mut [Option<Need>]) {
        let open = Vec::from_iter((0..needs.len()).filter(|group| needs[*group].is_none()));
        // This write is ordered after all writes that the leader has accepted, even unacknowledged
        // ones.
        let closes = Vec::from_iter(open.iter().map(|group| self.request(*group, CLOSE_TIME)));
        let closed = Vec::from_iter(open.into_iter().zip(client.request_all(&closes)));
        let led = closed.iter().filter(|(_, time)| time.is_some());
        let reads = Vec::from_iter(led.map(|(group, _)| self.request(*group, GET_MARKS)));
        let mut of_leaders = client.request_all(&reads).into_iter();
        for (group, time) in closed {
            let reply = match time {
                Some(_) => of_leaders.next().flatten(),
                // Do not wait for a group that lives on other nodes and does not answer. Those nodes
                // may have stopped already, and they wait for the backup of its last changes
                // themselves.
                None if client.lacks_copy(self.node, &self.request(group, GET_MARKS)) => {
                    needs[group] = Some(Need { time: 0, index: 0 });
                    continue;
                }
                None => (client.read_with_leader(self.node, &self.request(group, GET_MARKS)))
                    .map(|it| it.0),
            };
            let closed = time.and_then(|time| Some(u64::from_le_bytes(*time.first_chunk()?)));
            let barriers = reply.and_then(|reply| Marks::read_from_bytes(&reply).ok());
            needs[group] = barriers.and_then(|barriers| Need::of(barriers, closed));
        }
    }

    /// Returns the store's newest restore point, if it belongs to this cluster and is later than `known`. The search
    /// gives up at the monotonic time `until`.
    fn later_restore_point(
        &self,
        runner: &mut Runner<NodeStore>,
        known: Option<u64>,
        until: u64,
    ) -> Option<StoredMoment> {
        let store = runner.store().with_attempts(1);
        let search = async {
            let newest = newest_moment(&store, u64::MAX).await.ok()?;
            let time = newest.filter(|_| newest > known)?;
            let restore_point = StoredMoment::get(&store, time).await.ok()?;
            (restore_point.source().cluster == self.layout.cluster).then_some(restore_point)
        };
        let found = block_on(runner, search, || {
            let left = until.checked_sub(SystemClock.now().0).ok_or(());
            left.map(|left| PAUSE.min(Duration::from_nanos(left)))
        });
        found.ok()?
    }
}
