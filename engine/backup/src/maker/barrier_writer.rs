//! Writes barriers to the groups each period, and turns them into drafts of restore points. A *barrier* is a log entry
//! that makes a group's leader upload its log immediately, up to that entry.
//!
//! A draft's time T is the earliest time among its new barriers. So in a group with a new barrier, every change up to T
//! precedes the barrier. Every other group is read *after* all new barriers are written. It keeps its old barrier if
//! the read shows no change between that barrier and T. Otherwise it gets a new barrier too, and the remaining groups
//! are read again. If an entry in the draft depends on a change in another group, that change was applied earlier, so
//! these reads find it.

use std::cell::Cell;

use std::rc::Rc;

use futures_lite::future::or;
use machine::barriers::{CLOSE_TIME, GET_MARKS, MARK_MOMENT, Marked, Marks};
use machine::levels::Features;
use machine::ownership::Split;
use zerocopy::FromBytes;
use zerocopy::little_endian::U64;

use super::pace::Pace;
use super::{Draft, MakerState, Obstacle, SECOND};
use crate::moment::{Mark, Moment, StoredMoment};
use crate::mutants::{Mutant, is_planted};
use crate::runner::InOrder;

/// The number of groups to which requests are sent concurrently.
const AT_ONCE: usize = 256;
/// The time between two restore points of an idle cluster.
const IDLE_NS: u64 = 60 * SECOND;
/// The time after which a snapshot that has not arrived is requested again.
const SNAPSHOT_TIMEOUT_NS: u64 = 600 * SECOND;
/// The time between two checks of whether another node requests a restore point.
const LISTEN_NS: u64 = SECOND / 4;
/// The number of drafts that may wait for the store.
const DRAFTS_MAX: usize = 8;

/// The barrier writer's knowledge of one group.
#[derive(Clone, Copy, Default)]
struct Group {
    /// The group's newest barrier that the barrier writer knows. Its index is 0 if there is none.
    barrier: Mark,
    tag: u64,
    /// The group's answer to the last read.
    barrier_status: Marks,
    /// The monotonic time at which the newest request for a snapshot was first seen.
    snapshot_requested_at: u64,
    /// The time of the newest erasure that was read, and the index of the barrier after which it was read.
    erased_at: u64,
    erasures_upto: u64,
}

impl Group {
    /// Returns whether the log up to the known barrier may lack a change that began at or before
    /// `time`. It also returns true if the group reports another barrier as its newest. The group's log
    /// may then have diverged, or its leader may have forgotten the barrier and would not upload the
    /// log.
    fn has_changed_by(&self, time: u64) -> bool {
        let (barrier, barrier_status) = (self.barrier, self.barrier_status);
        let is_newest = barrier_status.marked_at == barrier.index
            && barrier_status.marked_time == barrier.time
            && barrier_status.marked_digest == barrier.digest;
        let has_change =
            barrier_status.changed_at >= barrier.index && barrier_status.first_change <= time;
        barrier.index == 0 || !is_newest || has_change
    }
}

pub(super) struct BarrierWriter<'a> {
    shared: &'a MakerState<'a>,
    groups: Vec<Group>,
    /// The time of the last draft, or of the store's newest restore point.
    last_time: u64,
    /// The monotonic time of the last draft.
    drafted_at: u64,
    /// The time of the first draft that includes every change up to the current barriers.
    whole_from: Option<u64>,
    pace: Pace,
    /// The pause before a restore point is drafted again, if the last draft could not be published because the object
    /// store lacked a group's snapshot.
    retry_ns: u64,
    /// The list of all splits of groups. It is set once a further split has happened.
    new_splits: Option<Vec<Split>>,
}

impl<'a> BarrierWriter<'a> {
    pub(super) fn new(shared: &'a MakerState<'a>) -> Self {
        Self {
            shared,
            groups: vec![Group::default(); shared.summaries.len()],
            last_time: 0,
            drafted_at: 0,
            whole_from: None,
            new_splits: None,
            retry_ns: LISTEN_NS,
            pace: Pace::new(shared.settings.light_every),
        }
    }

    /// Adopts the barriers of the store's newest restore point. An idle group that still reports the same barrier needs
    /// no new one.
    pub(super) fn continue_from(&mut self, time: u64, restore_point: Option<&StoredMoment>) {
        self.last_time = time;
        let barriers = restore_point.into_iter().flat_map(StoredMoment::marks);
        for (group, barrier) in self.groups.iter_mut().zip(barriers) {
            group.barrier = barrier;
        }
    }

    /// Writes barriers until a group has been split, and then returns all splits.
    pub(super) async fn run(mut self) -> Vec<Split> {
        let MakerState {
            store, settings, ..
        } = self.shared;
        loop {
            let began = store.now();
            let obstacle = self.round(began).await.err();
            if let Some(splits) = self.new_splits {
                return splits;
            }
            self.shared.report(|report| report.of_barriers = obstacle);
            let rest = settings.every.saturating_sub(store.now() - began);
            or(store.pause(rest), self.listen()).await;
        }
    }

    /// Waits until another node requests a restore point, as a node does when it shuts down, or until it is time to
    /// retry a restore point that could not be published because the object store lacked a group's snapshot. The pause
    /// doubles with each retry.
    async fn listen(&mut self) {
        let since = self.shared.store.now();
        loop {
            self.shared.store.pause(LISTEN_NS).await;
            let lacks_snapshot = matches!(
                self.shared.report.borrow().of_store,
                Some(Obstacle::State(_))
            );
            if self.shared.published.get().is_some() {
                self.retry_ns = LISTEN_NS;
            } else if lacks_snapshot
                && self.shared.drafts.borrow().is_empty()
                && self.shared.store.now() - since >= self.retry_ns
            {
                self.retry_ns *= 2;
                return;
            }
            let barrier_status = self.send_to::<Marks>(0, GET_MARKS, 0).await;
            if barrier_status.is_ok_and(|barrier_status| self.is_request(barrier_status)) {
                return;
            }
        }
    }

    /// Returns whether another node has requested a restore point. That is the case if the newest barrier in group 0's
    /// log has a higher index than the barrier that this writer has recorded for that group.
    fn is_request(&self, barrier_status: Marks) -> bool {
        barrier_status.marked_at.get() > self.groups[0].barrier.index
    }

    async fn round(&mut self, began: u64) -> Result<(), Obstacle> {
        self.read_all().await?;
        if self.is_request(self.groups[0].barrier_status) {
            // A draft's time is that of its earliest new barrier. So write an extra round of barriers first. The
            // requested restore point then includes every change up to that round.
            let due = (0..self.groups.len()).filter(|group| self.needs_barrier(*group));
            self.write_barriers(&Vec::from_iter(due)).await?;
            self.read_all().await?;
        } else if self.must_wait(began) {
            return Ok(());
        }
        self.write_barriers_and_draft(began).await
    }

    /// Returns whether there are too few changes to write barriers yet. Otherwise it spends a token
    /// of the rate limit.
    fn must_wait(&mut self, now: u64) -> bool {
        let summaries = self.shared.summaries.iter().filter_map(Cell::get);
        let bytes = summaries.map(|summary| summary.added_bytes).sum();
        let changes = self
            .groups
            .iter()
            .map(|group| group.barrier_status.changed_at.get());
        self.pace
            .look(now, bytes, changes.fold(0, u64::wrapping_add));
        self.shared.published.get().is_some()
            && (0..self.groups.len()).any(|group| self.needs_barrier(group))
            && !self.pace.spend()
    }

    /// Writes a barrier to each group that needs one according to the last read, and drafts a restore point.
    async fn write_barriers_and_draft(&mut self, began: u64) -> Result<(), Obstacle> {
        let (mut due, mut unmarked): (Vec<_>, Vec<_>) =
            (0..self.groups.len()).partition(|group| self.needs_barrier(*group));
        if due.is_empty() && self.rests(began) {
            return Ok(());
        }
        let mut earliest = match due.is_empty() {
            true => (self.send_to::<U64>(0, CLOSE_TIME, 0).await?.get(), 0),
            false => (u64::MAX, 0),
        };
        loop {
            earliest = earliest.min(self.write_barriers(&due).await?);
            if is_planted(Mutant::IdleGroupUnconfirmed) {
                break;
            }
            self.read(&unmarked).await?;
            let has_changed = |group: &mut usize| self.groups[*group].has_changed_by(earliest.0);
            due = unmarked.extract_if(.., has_changed).collect();
            if due.is_empty() {
                break;
            }
        }
        let (time, group) = earliest;
        if time <= self.last_time {
            return Err(Obstacle::Time(group as u64));
        }
        self.check_groups().await?;
        self.read_erasures().await?;
        self.draft(time, began);
        Ok(())
    }

    /// Fails if a group was split before its barrier was written, and the maker does not know the new group yet.
    async fn check_groups(&mut self) -> Result<(), Obstacle> {
        let MakerState {
            requests, machines, ..
        } = self.shared;
        let splits = requests.splits(machines.splits()).await?;
        let known = self.shared.splits.len();
        self.new_splits = Some(splits.published).filter(|all| all.len() > known);
        (splits.proposed.get(known)).map_or(Ok(()), |split| Err(Obstacle::Silent(split.child)))
    }

    /// Reads the new erasures of attachments from each group that has a new barrier. The publisher
    /// stores them, and the redactor removes their keys from the backup.
    async fn read_erasures(&mut self) -> Result<(), Obstacle> {
        let is_due = |group: &usize| {
            let known = &self.groups[*group];
            Features::of(known.barrier_status.level.get()).erasures
                && known.erasures_upto != known.barrier.index
        };
        let due = Vec::from_iter((0..self.groups.len()).filter(is_due));
        let mut answers = Vec::new();
        {
            let read = |&group: &usize| {
                let (shared, after) = (self.shared, self.groups[group].erased_at);
                (shared.machines).erasures(&shared.requests, group as u64, after)
            };
            let mut reads = InOrder::new(due.iter().map(read), AT_ONCE);
            while let Some(answer) = reads.next_result().await {
                answers.push(answer?);
            }
        }
        for (group, (newest, erasures)) in due.into_iter().zip(answers) {
            let known = &mut self.groups[group];
            (known.erased_at, known.erasures_upto) = (newest, known.barrier.index);
            self.shared.erased.note(group as u64, &erasures);
            self.shared.erasures.borrow_mut().extend(erasures);
        }
        Ok(())
    }

    /// Returns whether the cluster is idle and needs no new draft yet.
    fn rests(&self, began: u64) -> bool {
        if self.whole_from.is_none() {
            return false;
        }
        let published = self.shared.published.get();
        if published >= self.whole_from {
            self.shared.report(|report| report.complete(began.into()));
        }
        let is_alive = published == Some(self.last_time) || !self.shared.drafts.borrow().is_empty();
        is_alive && began - self.drafted_at < IDLE_NS
    }

    fn draft(&mut self, time: u64, began: u64) {
        let now = self.shared.store.now();
        let barriers = Vec::from_iter(self.groups.iter().map(|group| group.barrier));
        // If one group's clock is ahead of the others, some changes before its barrier have timestamps
        // after the draft's time. The restore point lacks those changes, so `complete_at` must allow
        // for that lead.
        let ahead = barriers
            .iter()
            .map(|barrier| barrier.time.saturating_sub(time))
            .max();
        let ahead = ahead.unwrap_or(0);
        (self.last_time, self.drafted_at) = (time, now);
        self.whole_from = self.whole_from.or((ahead == 0).then_some(time));
        let draft = Draft {
            restore_point: Moment {
                source: self.shared.settings.source,
                time,
                marks: barriers,
            },
            tags: self.groups.iter().map(|group| group.tag).collect(),
            complete_at: i128::from(began).min(i128::from(now) - i128::from(ahead)),
            marked_at: now,
        };
        // If too many drafts wait, the oldest are kept, so that even a slow store completes one. The
        // times of the dropped drafts can still be restored from a later restore point.
        let mut drafts = self.shared.drafts.borrow_mut();
        drafts.truncate(DRAFTS_MAX - 1);
        drafts.push_back(Rc::new(draft));
    }

    fn needs_barrier(&self, group: usize) -> bool {
        // A barrier that precedes the newest stored snapshot must be replaced. A replay could reach it
        // only from older snapshots, which retention will remove.
        let state = self.shared.summaries[group]
            .get()
            .and_then(|summary| summary.newest);
        self.groups[group].has_changed_by(u64::MAX)
            || state.is_some_and(|state| state.index > self.groups[group].barrier.index)
            || self.wants_snapshot(group)
            || self.shared.damage.wants_edits(group)
    }

    fn wants_snapshot(&self, group: usize) -> bool {
        let (Some(summary), known) = (self.shared.summaries[group].get(), &self.groups[group])
        else {
            // The log of a group that a split created lacks the group's initial state, so its first restore point needs
            // a snapshot.
            let is_split_off = group as u64 >= self.shared.settings.groups;
            return is_split_off && self.groups[group].barrier.index == 0;
        };
        let is_coming = known.barrier_status.snapshot_at > summary.highest_seen
            && self.shared.store.now() - known.snapshot_requested_at < SNAPSHOT_TIMEOUT_NS;
        let age = (summary.newest).map(|state| self.last_time.saturating_sub(state.time));
        let is_old = age.is_none_or(|age| age > self.shared.settings.state_every);
        // A group that has fallen quiet needs a last snapshot too. Otherwise the log of its last changes, which may
        // have an erased attachment, would never expire.
        let changed_at = known.barrier_status.changed_at.get();
        let lacks_changes = summary.newest.is_some_and(|state| state.index < changed_at);
        let is_stale = is_old && (lacks_changes || known.has_changed_by(u64::MAX));
        let base = summary.newest.map_or(0, |state| state.index);
        let is_broken = summary.lacks_base || self.shared.damage.wants_snapshot(group, base);
        !is_coming && (is_broken || summary.is_far_behind || is_stale)
    }

    pub(super) async fn read_all(&mut self) -> Result<(), Obstacle> {
        self.read(&Vec::from_iter(0..self.groups.len())).await
    }

    async fn read(&mut self, groups: &[usize]) -> Result<(), Obstacle> {
        let answers: Vec<Marks> = self.send_to_each(groups, GET_MARKS, |_| 0).await?;
        for (&group, barrier_status) in groups.iter().zip(answers) {
            let known = &mut self.groups[group];
            if barrier_status.snapshot_at != known.barrier_status.snapshot_at {
                known.snapshot_requested_at = self.shared.store.now();
                self.shared.snapshots_at[group].set(barrier_status.snapshot_at.get());
            }
            known.barrier_status = barrier_status;
            (self.shared.level).update(|level| level.max(barrier_status.level.get()));
        }
        Ok(())
    }

    /// Writes a barrier to each of these groups. Returns the earliest time among the barriers, and its group.
    async fn write_barriers(&mut self, groups: &[usize]) -> Result<(u64, usize), Obstacle> {
        self.whole_from.take_if(|_| !groups.is_empty());
        let tag = (self.shared.store.wall() | 1) << 1;
        let tags = groups
            .iter()
            .map(|group| tag | u64::from(self.wants_snapshot(*group)));
        let tags = Vec::from_iter(tags);
        let answers: Vec<Marked> = self
            .send_to_each(groups, MARK_MOMENT, |at| tags[at])
            .await?;
        let mut earliest = (u64::MAX, 0);
        for ((&group, marked), tag) in groups.iter().zip(answers).zip(tags) {
            let barrier = Mark {
                index: marked.index.get(),
                time: marked.time.get(),
                digest: marked.digest.get(),
            };
            (self.groups[group].barrier, self.groups[group].tag) = (barrier, tag);
            earliest = earliest.min((barrier.time, group));
        }
        Ok(earliest)
    }

    /// Sends an operation to each of these groups. `body` is called with each group's position in `groups`.
    async fn send_to_each<A: FromBytes>(
        &self,
        groups: &[usize],
        operation: u8,
        body: impl Fn(usize) -> u64,
    ) -> Result<Vec<A>, Obstacle> {
        let requests = (groups.iter().enumerate())
            .map(|(at, group)| self.send_to(*group, operation, body(at)));
        let (mut requests, mut answers) = (InOrder::new(requests, AT_ONCE), Vec::new());
        while let Some(answer) = requests.next_result().await {
            answers.push(answer?);
        }
        Ok(answers)
    }

    async fn send_to<A: FromBytes>(
        &self,
        group: usize,
        operation: u8,
        body: u64,
    ) -> Result<A, Obstacle> {
        let request = (self.shared.machines).barrier_request(group as u64, operation, body);
        let decode = |reply: &[u8]| A::read_from_bytes(reply).ok();
        self.shared.requests.send(request, decode).await
    }
}
