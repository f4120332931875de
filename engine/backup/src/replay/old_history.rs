//! Carries out the orders of a replayed state machine about its old history, as a shard does. The
//! backup is its previous store, from which it fetches and verifies what the archive lacks.

use std::collections::VecDeque;
use std::future::poll_fn;
use std::task::Poll;

use raft::ids::Index;
use raft::old_history::{Conditions, FileAnswer, FileError, FileOrder, OldHistory, Source, Wait};
use raft::state_machine::{QuerySlice, StateMachine};
use shard::manifest::chapter_name;
use wal::archive::{ArchiveError, Completion, Name};

use super::ReplayError;
use super::files::{Files, POLL_NS};
use crate::error::ObjectError;
use crate::old_history::{self, PartReader};
use crate::runner::Procedure;

/// The bytes that the work of a file produces in one step.
const STEP_BYTES: usize = 256 << 10;

type Download = Procedure<'static, Result<Vec<u8>, ObjectError>>;

/// The orders of one state machine that are in progress.
struct Orders {
    group: u64,
    reader: Option<PartReader>,
    downloads: Vec<(u64, Download)>,
    /// The reads that the archive has not accepted yet: token, file, offset and length.
    reads: VecDeque<(u64, Name, u64, usize)>,
    writes: Vec<(Name, u64)>,
    /// The number of orders that have no answer yet.
    open: usize,
}

impl Orders {
    const fn new(group: u64, reader: Option<PartReader>) -> Self {
        Self {
            group,
            reader,
            downloads: Vec::new(),
            reads: VecDeque::new(),
            writes: Vec::new(),
            open: 0,
        }
    }

    /// Takes the state machine's new orders.
    fn take(&mut self, files: &mut Files<'_>, old: &mut dyn OldHistory) {
        let (mut conditions, mut orders) = (Conditions::default(), Vec::new());
        (conditions.now, conditions.needed_chapter) = (files.store.now(), old.first_chapter());
        conditions.has_previous_store = self.reader.is_some();
        old.advance(&conditions, &mut orders);
        self.open += orders.len();
        for (token, file, order) in orders {
            let (name, reader) = (chapter_name(self.group, file), self.reader.clone());
            match (order, reader) {
                (
                    FileOrder::Read {
                        source: Source::Disk,
                        offset,
                        bytes,
                    },
                    _,
                ) => self.reads.push_back((token, name, offset, bytes)),
                (FileOrder::Read { offset, bytes, .. }, Some(reader)) => {
                    let read = async move { reader.read((name.group, file), offset, bytes).await };
                    self.downloads.push((token, Box::pin(read)));
                }
                (FileOrder::Write(mut work), _) => {
                    let maker = move |piece: &mut Vec<u8>| work.next_piece(STEP_BYTES, piece);
                    files.archive.make(conditions.now, name, Box::new(maker));
                    self.writes.push((name, token));
                }
                _ => self.answer(old, token, Err(FileError::Failed)),
            }
        }
    }

    fn answer(&mut self, old: &mut dyn OldHistory, token: u64, answer: FileAnswer) {
        self.open -= 1;
        old.answer(token, answer);
    }

    /// Lets the archive and the store work for a moment, and delivers their answers.
    async fn wait(
        &mut self,
        files: &mut Files<'_>,
        old: &mut dyn OldHistory,
    ) -> Result<(), ReplayError> {
        while let Some(&(token, name, offset, bytes)) = self.reads.front()
            && (files.archive).read_some(files.store.now(), name, offset, bytes, token)
        {
            self.reads.pop_front();
        }
        let mut ended = Vec::new();
        poll_fn(|context| {
            self.downloads
                .retain_mut(|(token, read)| match read.as_mut().poll(context) {
                    Poll::Ready(result) => {
                        ended.push((*token, result));
                        false
                    }
                    Poll::Pending => true,
                });
            Poll::Ready(())
        })
        .await;
        for (token, result) in ended {
            match result {
                Err(error) if !error.is_loss() => return Err(error.into()),
                result => self.answer(old, token, old_history::answer(result)),
            }
        }
        files.store.pause(POLL_NS).await;
        let mut completions = Vec::new();
        files.archive.poll(files.store.now(), &mut completions);
        completions
            .into_iter()
            .try_for_each(|one| self.completed(files, old, one))
    }

    fn completed(
        &mut self,
        files: &mut Files<'_>,
        old: &mut dyn OldHistory,
        completion: Completion,
    ) -> Result<(), ReplayError> {
        match completion {
            Completion::Read(_, Err(error)) if error.shortage().is_some() => {
                return Err(error.into());
            }
            Completion::Read(token, read) => self.answer(
                old,
                token,
                read.map(Vec::from).map_err(|_| FileError::Missing),
            ),
            Completion::Finished(name, _) => {
                if let Some(at) = self.writes.iter().position(|(own, _)| *own == name) {
                    files.archive.retire_now(name)?;
                    let (_, token) = self.writes.remove(at);
                    self.answer(old, token, Ok(Vec::new()));
                }
            }
            Completion::Failed(_, error) => return Err(error.into()),
            Completion::Removed(..) => {}
        }
        Ok(())
    }

    /// Works until `is_done` holds and no order is open.
    async fn run(
        &mut self,
        files: &mut Files<'_>,
        old: &mut dyn OldHistory,
        is_done: impl Fn(&dyn OldHistory) -> bool,
    ) -> Result<(), ReplayError> {
        files.archive.hurry(true);
        loop {
            self.take(files, old);
            if let Some(file) = old.report().lost_file {
                let group = self.group;
                return Err(ReplayError::OldHistory { group, file });
            }
            if self.open == 0 && is_done(old) {
                return Ok(());
            }
            self.wait(files, old).await?;
        }
    }
}

impl Files<'_> {
    /// Brings all of a state's old history to the archive, unless it is to stay in the store.
    pub(super) async fn copy_old_history(
        &mut self,
        group: u64,
        machine: &mut impl StateMachine,
    ) -> Result<(), ReplayError> {
        let copies =
            |old: &&mut dyn OldHistory| self.copies_old_history && old.report().horizon > 0;
        let Some(old) = machine.old_history_mut().filter(copies) else {
            return Ok(());
        };
        let mut orders = Orders::new(group, Some(PartReader::new(self.store.clone())));
        orders.run(self, old, |old| old.report().is_complete).await
    }

    /// Answers a read, and loads the pages that it needs from the archive.
    pub(super) async fn query(
        &mut self,
        group: u64,
        machine: &mut impl StateMachine,
        request: (u8, &[u8]),
    ) -> Result<Vec<u8>, ReplayError> {
        let (mut progress, mut reply) = (None, Vec::new());
        loop {
            let spend = &mut |_| true;
            let slice = QuerySlice::new(Index(0), request, &mut progress, &mut reply, spend);
            if machine.query_slice(slice).is_some() {
                return Ok(reply);
            }
            if let Some(old) = machine.old_history_mut() {
                let has_ended = |old: &dyn OldHistory| !old.wait_of(&progress).is_for_pages();
                Orders::new(group, None).run(self, old, has_ended).await?;
                if old.wait_of(&progress) == Wait::Failed {
                    return Err(ArchiveError::Missing.into());
                }
            }
        }
    }
}
