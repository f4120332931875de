//! The uploader's procedures, which *survey* a group (read the end of its stored log), upload its
//! snapshot and apply its retention.

use std::collections::VecDeque;
use std::pin::pin;
use std::task::Poll;

use cold::manifest::Manifest;
use cold::store::ObjectStore;
use foundation::executor;
use shard::log_archive::orders::{Event, Mismatch, Order, StoredLog};

use super::survey::{explain, survey};
use super::{Answer, OTHER_STORE_FOR_NS, Uploader, Work};
use crate::catalog::newest_moment;
use crate::error::ObjectError;
use crate::ownership::ClaimError;
use crate::retention::{period_of, thin_group_with_grace};
use crate::runner::Procedure;
use crate::state;
use crate::uploads::{StateUpload, UploadError, store_state};

/// The number of attempts of a survey's request, after which the store is reported as refusing.
const SURVEY_ATTEMPTS: u32 = 5;

pub(super) enum Done {
    /// A survey for the leader of this term has ended.
    Survey(u64, Result<(StoredLog, Manifest), ClaimError>),
    State(StateUpload, Result<(), UploadError>),
    /// Retention has found the highest index that may expire, which is `None` without a backup.
    Retention(Result<Option<u64>, ObjectError>),
    /// The read or the upload of old history with this token has ended.
    OldRead(u64, Result<Vec<u8>, ObjectError>),
    OldUpload(u64, Result<(), ObjectError>),
}

/// A queue of procedures, each with its group. Only the procedures at the front of the queue run.
pub(super) struct Queue {
    procedures: VecDeque<(u64, Procedure<'static, Done>)>,
    at_once: usize,
}

impl Queue {
    pub(super) const fn new(at_once: usize) -> Self {
        let procedures = VecDeque::new();
        Self {
            procedures,
            at_once,
        }
    }

    pub(super) fn is_empty(&self) -> bool {
        self.procedures.is_empty()
    }

    pub(super) fn push(&mut self, group: u64, procedure: impl Future<Output = Done> + 'static) {
        self.procedures.push_back((group, Box::pin(procedure)));
    }

    fn remove(&mut self, group: u64) {
        self.procedures.retain(|(of, _)| *of != group);
    }

    pub(super) fn poll(&mut self, done: &mut Vec<(u64, Done)>) {
        let mut nth = 0;
        while nth < self.at_once
            && let Some((group, procedure)) = self.procedures.get_mut(nth)
        {
            if let Poll::Ready(result) = executor::poll(procedure.as_mut()) {
                done.push((*group, result));
                self.procedures.remove(nth);
            } else {
                nth += 1;
            }
        }
    }
}

impl<S: ObjectStore> Uploader<S> {
    /// Carries out a command of a group's leader.
    pub fn order(&mut self, group: u64, command: Order) {
        self.is_ready = true;
        match command {
            Order::Survey { cluster, term } => self.begin_survey(group, cluster as u64, term),
            Order::Identify {
                cluster,
                origin,
                is_surveyed,
            } => {
                self.expectation.set_cluster(cluster);
                self.identifications.push((group, origin, is_surveyed));
            }
            Order::Accept(last) => {
                self.scheduler().offloads().trust_upto(group, last);
                self.refusals.remove(&(group, Work::Survey));
            }
            Order::Refuse(mismatch) => {
                self.fail(group, Work::Survey, explain(group, mismatch));
                if mismatch == Mismatch::OtherStore
                    && let Some((until, _)) = self.refusals.get_mut(&(group, Work::Survey))
                {
                    *until = self.now + OTHER_STORE_FOR_NS;
                }
            }
            Order::KeepForBackup => self.keep_for_backup(group),
            Order::StoreState {
                cluster,
                manifest,
                time,
            } => self.begin_state(StateUpload::new(cluster as u64, *manifest, time)),
            Order::AbandonState => self.states.remove(group),
            Order::Piece(token, bytes) => self.files.answer(token, bytes),
            command => self.submit_old_history(group, command),
        }
    }

    fn begin_survey(&mut self, group: u64, cluster: u64, term: u64) {
        let store = self.store.with_attempts(SURVEY_ATTEMPTS);
        let known = self.scheduler().offloads().known(group).cloned();
        let known = known.unwrap_or_else(|| Manifest::empty(group));
        let expectation = self.expectation.clone();
        expectation.set_cluster(cluster);
        let expires = period_of(self.policy).is_some();
        let result = async move {
            expectation.look(&store, true).await?;
            if expires {
                // Read the store's clock, because a segment's retention period is measured by it.
                store.read_clock().await?;
            }
            Ok(survey(&store, known).await?)
        };
        (self.surveys).push(group, async move { Done::Survey(term, result.await) });
    }

    fn begin_state(&mut self, mut upload: StateUpload) {
        let (store, files, policy) = (self.store.clone(), self.files.clone(), self.policy);
        let group = upload.manifest.group;
        let kept = self.groups.entry(group).or_default();
        upload.stored_chapters = std::mem::take(&mut kept.stored_chapters);
        self.states.remove(group);
        self.states.push(group, async move {
            let result = store_state(&store, &files, &mut upload, policy).await;
            Done::State(upload, result)
        });
    }

    /// Keeps the group's whole log from expiring until retention has computed how much may expire.
    fn keep_for_backup(&mut self, group: u64) {
        let kept = self.groups.entry(group).or_default();
        if !std::mem::replace(&mut kept.has_backup, true) {
            self.scheduler().limit_expiry(group, Some(0));
        }
    }

    /// Runs a group's retention and then its store maintenance, if they are due. The group's leader may
    /// call this as often as it likes, but only after it has verified that the stored log matches its
    /// own. `second` is the Unix time.
    pub fn tend(&mut self, group: u64, second: u64) {
        let kept = self.groups.entry(group).or_default();
        // A clock that has gone back must not suspend retention and store maintenance.
        let wait = kept.maintenance_at.saturating_sub(second);
        if kept.maintenance_at == u64::MAX
            || (1..=self.maintenance_every.saturating_mul(2)).contains(&wait)
        {
            return;
        }
        (kept.maintenance_at, self.is_ready) = (u64::MAX, true);
        let (store, policy, has_barriers) = (self.store.clone(), self.policy, kept.has_backup);
        let grace = self.grace;
        let result = async move {
            store.read_clock().await?;
            // After a restart, the node learns that a backup exists only from the next barrier (the log
            // entry for a restore point). Until then it must look for a backup in the store.
            let has_backup = has_barriers
                || newest_moment(&store, u64::MAX).await?.is_some()
                || !state::list(&store, group).await?.is_empty();
            match has_backup {
                true => thin_group_with_grace(&store, group, policy, grace)
                    .await
                    .map(Some),
                false => Ok(None),
            }
        };
        (self.retentions).push(group, async move { Done::Retention(result.await) });
    }

    pub(super) fn run_procedures(&mut self, now: u64, wall: u64) {
        let mut done = Vec::new();
        let queues = [
            &mut self.old_reads,
            &mut self.surveys,
            &mut self.old_uploads,
            &mut self.states,
            &mut self.retentions,
        ];
        let all = async { queues.into_iter().for_each(|queue| queue.poll(&mut done)) };
        // The future above is always ready, and its results are in `done`.
        let _ = self.store.poll(pin!(all), now, wall);
        self.tier().submit_shared();
        while let Some((token, (name, offset, bytes))) = self.files.next_request() {
            let read = Event::Read {
                token,
                name,
                offset,
                bytes,
            };
            self.answers.push_back((name.group, Answer::Event(read)));
        }
        for (group, done) in done {
            match done {
                Done::Survey(term, result) => self.surveyed(group, term, result),
                Done::State(upload, result) => self.state_ended(upload, &result),
                Done::Retention(result) => self.retention_ended(group, result),
                Done::OldRead(token, result) => self.old_read(group, token, result),
                Done::OldUpload(token, result) => self.old_uploaded(group, token, result),
            }
        }
    }

    fn surveyed(
        &mut self,
        group: u64,
        term: u64,
        result: Result<(StoredLog, Manifest), ClaimError>,
    ) {
        let log = match result {
            Ok((log, manifest)) => {
                self.scheduler().offloads().remember(manifest);
                Some(log)
            }
            Err(error) => {
                self.fail(group, Work::Survey, error.to_string());
                None
            }
        };
        let event = Event::Surveyed { term, log };
        self.answers.push_back((group, Answer::Event(event)));
    }

    fn state_ended(&mut self, upload: StateUpload, result: &Result<(), UploadError>) {
        let (group, index) = (upload.manifest.group, upload.manifest.last.index.0);
        self.refusals.remove(&(group, Work::State));
        if let Err(error) = result {
            self.groups.entry(group).or_default().stored_chapters = upload.stored_chapters;
            self.fail(
                group,
                Work::State,
                format!("the state of group {group}: {error}"),
            );
        }
        let is_stored = result.is_ok();
        let event = Event::StateEnded { index, is_stored };
        self.answers.push_back((group, Answer::Event(event)));
    }

    fn retention_ended(&mut self, group: u64, result: Result<Option<u64>, ObjectError>) {
        let kept = self.groups.entry(group).or_default();
        kept.maintenance_at = self.second.saturating_add(self.maintenance_every);
        kept.has_backup |= matches!(result, Ok(Some(_)));
        // Without a backup, only the store's clock tells the age of a segment. So nothing may expire if
        // that clock has jumped ahead within the retention period.
        let period = period_of(self.policy).unwrap_or(0) / 1_000_000_000;
        let is_in_doubt = self.store.has_jumped_within(period);
        let upto = match result {
            Ok(upto) => upto.or((kept.has_backup || is_in_doubt).then_some(0)),
            Err(error) => {
                self.trouble = Some(format!("the retention of group {group}: {error}"));
                self.retentions_failed += 1;
                Some(0)
            }
        };
        self.scheduler().limit_expiry(group, upto);
        self.scheduler.get_mut().tend(group, self.second);
    }
}
