//! The uploader's work on old history. It stores a leader's files of old history, and reads parts of those files for
//! any replica.

use std::pin::pin;
use std::task::Poll;

use cold::store::ObjectStore;
use machine::old_history::FileError;
use shard::founding::StoredHistory;
use shard::log_archive::orders::{Event, Order};

use super::procedures::{Done, Queue};
use super::{Answer, Uploader, Work};
use crate::error::ObjectError;
use crate::identity::Expectation;
use crate::old_history::{self, PartReader};
use crate::runner::{Procedure, Runner};

pub(super) const OLD_READS_AT_ONCE: usize = 64;
pub(super) const OLD_UPLOADS_AT_ONCE: usize = 10;

/// The number of attempts of a request that reads old history. It is low, because a client may be
/// waiting, and another replica may have the data.
pub(super) const OLD_READ_ATTEMPTS: u32 = 2;

/// A store that the cluster used before, and that is only read.
pub(super) struct PreviousStore<S> {
    runner: Runner<S>,
    reader: PartReader,
    reads: Queue,
    /// The running check whether this store has a backup of the cluster. A new cluster waits for this check before it
    /// starts.
    search: Option<Procedure<'static, Result<StoredHistory, ObjectError>>>,
    /// The monotonic time at which the next search begins, while one is needed.
    search_at: Option<u64>,
}

/// The pause after a search that has failed.
const SEARCH_PAUSE_NS: u64 = 1_000_000_000;

impl<S> PreviousStore<S> {
    pub(super) fn is_idle(&self) -> bool {
        self.reads.is_empty() && self.search.is_none() && self.search_at.is_none()
    }
}

impl<S: ObjectStore> PreviousStore<S> {
    /// Checks whether this store has a backup of a cluster with this number, and passes the result to a new node, which
    /// needs it before it starts the cluster.
    fn look_for_history(&mut self, expectation: &Expectation, now: u64, wall: u64) {
        if self.search_at.take_if(|at| *at <= now).is_some()
            && expectation.node_founding().id() == 0
        {
            let (store, expectation) = (self.runner.store().with_attempts(1), expectation.clone());
            self.search = Some(Box::pin(
                async move { expectation.history_in(&store).await },
            ));
        }
        if let Some(search) = &mut self.search
            && let Poll::Ready(found) = self.runner.poll(search.as_mut(), now, wall)
        {
            self.search = None;
            match found {
                Ok(history) => expectation.node_founding().set_previous_history(history),
                Err(_) => self.search_at = Some(now + SEARCH_PAUSE_NS),
            }
        }
    }
}

impl<S: ObjectStore> Uploader<S> {
    /// Lets replicas read from the store `previous` any old history that the current store lacks.
    pub fn read_also(&mut self, previous: S) {
        let runner = Runner::new(previous, self.store.is_encrypted());
        let node_founding = self.expectation.node_founding();
        let may_found =
            node_founding.id() == 0 && node_founding.stored_history() != StoredHistory::Absent;
        if may_found {
            node_founding.set_previous_history(StoredHistory::Unknown);
        }
        self.previous = Some(PreviousStore {
            search: None,
            search_at: may_found.then_some(0),
            reader: PartReader::new(runner.store().with_attempts(OLD_READ_ATTEMPTS)),
            reads: Queue::new(OLD_READS_AT_ONCE),
            runner,
        });
    }

    pub(super) fn submit_old_history(&mut self, group: u64, command: Order) {
        match command {
            Order::ReadOld {
                token,
                is_previous,
                file,
                offset,
                bytes,
            } => {
                let (reader, reads) = match self.previous.as_mut().filter(|_| is_previous) {
                    Some(previous) => (previous.reader.clone(), &mut previous.reads),
                    None => (self.old_reader.clone(), &mut self.old_reads),
                };
                reads.push(group, async move {
                    Done::OldRead(token, reader.read((group, file), offset, bytes).await)
                });
            }
            Order::LearnSplits(splits) => {
                self.store.learn_splits(&splits);
                self.previous
                    .iter()
                    .for_each(|previous| previous.runner.store().learn_splits(&splits));
            }
            Order::ListOld { token, file } => {
                let store = self.store.with_attempts(OLD_READ_ATTEMPTS);
                self.old_reads.push(group, async move {
                    Done::OldRead(token, old_history::list_chapters(&store, group, file).await)
                });
            }
            Order::StoreOld {
                token,
                file,
                pieces,
            } => {
                let (store, policy) = (self.store.clone(), self.policy);
                self.old_uploads.push(group, async move {
                    let content = { pieces }.concat();
                    Done::OldUpload(
                        token,
                        old_history::put(&store, (group, file), &content, policy).await,
                    )
                });
            }
            _ => {}
        }
    }

    pub(super) fn read_previous(&mut self, now: u64, wall: u64) {
        let mut done = Vec::new();
        if let Some(previous) = &mut self.previous {
            previous.look_for_history(&self.expectation, now, wall);
        }
        if let Some(PreviousStore { runner, reads, .. }) = &mut self.previous {
            let all = async { reads.poll(&mut done) };
            // The future above is always ready, and its results are in `done`.
            let _ = runner.poll(pin!(all), now, wall);
        }
        for (group, done) in done {
            if let Done::OldRead(token, result) = done {
                self.old_read(group, token, result);
            }
        }
    }

    pub(super) fn old_read(
        &mut self,
        group: u64,
        token: u64,
        result: Result<Vec<u8>, ObjectError>,
    ) {
        match &result {
            Ok(_) | Err(ObjectError::Missing(_)) => {}
            Err(error) => {
                self.trouble = Some(format!(
                    "the old history of group {group} cannot be read: {error}"
                ))
            }
        }
        // A file whose key was destroyed counts as missing. That does not apply on a node without any
        // keys, which cannot tell whether the key still exists.
        let has_keys = self.store.is_encrypted();
        let answer = match result {
            Err(error) if has_keys && error.is_of_keys() => Err(FileError::Missing),
            result => old_history::answer(result),
        };
        let event = Event::Old(token, answer);
        self.answers.push_back((group, Answer::Event(event)));
    }

    pub(super) fn old_uploaded(&mut self, group: u64, token: u64, result: Result<(), ObjectError>) {
        self.refusals.remove(&(group, Work::OldHistory));
        if let Err(error) = &result {
            self.fail(
                group,
                Work::OldHistory,
                format!("the old history of group {group}: {error}"),
            );
        }
        let event = Event::Old(token, old_history::answer(result.map(|()| Vec::new())));
        self.answers.push_back((group, Answer::Event(event)));
    }
}
