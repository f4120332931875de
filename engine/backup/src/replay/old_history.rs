//! Executes a replayed state machine's requests for the files of its old history, as a running node does.
//!
//! The state machine's *volume maintenance*, the task that builds the indexes (volumes) of old history, fetches and
//! verifies the files that the local disk lacks. That task treats the backup like a cluster's previous object store.

use std::collections::{BTreeMap, VecDeque};
use std::future::poll_fn;
use std::task::Poll;

use machine::ids::Index;
use machine::old_history::{
    Conditions, FileAnswer, FileError, FileOrder, INDEX_FILES, OldHistory, Source, Wait,
};
use machine::state_machine::{QuerySlice, StateMachine};
use shard::group::manifest::chapter_name;
use wal::archive::{ArchiveError, Completion, Name};

use super::ReplayError;
use super::files::{Files, Finding, POLL_NS};
use crate::error::ObjectError;
use crate::name;
use crate::old_history::PartReader;
use crate::runner::Procedure;

/// The bytes of a file that are produced in one step.
const STEP_BYTES: usize = 256 << 10;

/// The time for which volume maintenance may pause without making progress. It pauses and starts over
/// whenever it finds files of a cluster whose history has diverged from this one.
const IDLE_NS_MAX: u64 = 5_000_000_000;

/// The most nanoseconds that one poll adds to the idle time. The cap keeps a suspended process from reaching
/// `IDLE_NS_MAX` at once.
const IDLE_NS_OF_POLL: u64 = 50_000_000;

/// The store's files that volume maintenance may use.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum Trust {
    Everything,
    Chapters,
    Nothing,
}

/// The reason why volume maintenance cannot go on.
pub(super) enum Stop {
    /// No source has an intact copy of this file.
    Lost(u64, ObjectError),
    /// Volume maintenance makes no progress, and reports no file as lost.
    Stuck,
}

type Download = Procedure<'static, Result<Vec<u8>, ObjectError>>;

/// The requests of one state machine that are in progress.
struct FileRequests {
    group: u64,
    reader: Option<PartReader>,
    trust: Trust,
    /// The reads from the store, each with its token and its file.
    downloads: Vec<(u64, u64, Download)>,
    /// The defect of each file that could not be read from the store.
    defects: BTreeMap<u64, ObjectError>,
    /// A failure of the store itself, which ends the work as soon as no request is open.
    failure: Option<ObjectError>,
    /// The reads that the archive has not accepted yet: token, file, offset and length.
    reads: VecDeque<(u64, Name, u64, usize)>,
    writes: Vec<(Name, u64)>,
    /// The number of requests that have no answer yet.
    open: usize,
}

impl FileRequests {
    const fn new(group: u64, reader: Option<PartReader>, trust: Trust) -> Self {
        Self {
            group,
            reader,
            trust,
            downloads: Vec::new(),
            defects: BTreeMap::new(),
            failure: None,
            reads: VecDeque::new(),
            writes: Vec::new(),
            open: 0,
        }
    }

    fn take(&mut self, files: &mut Files<'_>, old: &mut dyn OldHistory) {
        let (mut conditions, mut requests) = (Conditions::default(), Vec::new());
        (conditions.now, conditions.needed_chapter) = (files.store.now(), old.first_chapter());
        conditions.has_previous_store = self.reader.is_some();
        old.advance(&conditions, &mut requests);
        self.open += requests.len();
        for (token, file, request) in requests {
            let (name, reader) = (chapter_name(self.group, file), self.reader.clone());
            match (request, reader) {
                (
                    FileOrder::Read {
                        source: Source::Disk,
                        offset,
                        bytes,
                    },
                    _,
                ) => self.reads.push_back((token, name, offset, bytes)),
                (FileOrder::Read { .. }, Some(_)) if !self.is_trusted(file) => {
                    self.answer(old, token, Err(FileError::Missing));
                }
                (FileOrder::Read { offset, bytes, .. }, Some(reader)) => {
                    let read = async move { reader.read((name.group, file), offset, bytes).await };
                    self.downloads.push((token, file, Box::pin(read)));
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

    const fn is_trusted(&self, file: u64) -> bool {
        match self.trust {
            Trust::Everything => true,
            Trust::Chapters => file < INDEX_FILES,
            Trust::Nothing => false,
        }
    }

    fn answer(&mut self, old: &mut dyn OldHistory, token: u64, answer: FileAnswer) {
        self.open -= 1;
        old.answer(token, answer);
    }

    /// Lets the archive and the store work briefly, and delivers their answers.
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
                .retain_mut(|(token, file, read)| match read.as_mut().poll(context) {
                    Poll::Ready(result) => {
                        ended.push((*token, *file, result));
                        false
                    }
                    Poll::Pending => true,
                });
            Poll::Ready(())
        })
        .await;
        for (token, file, result) in ended {
            let answer = result.map_err(|error| match error.is_permanent() {
                true => {
                    self.defects.insert(file, error);
                    FileError::Missing
                }
                false => {
                    self.failure = Some(error);
                    FileError::Failed
                }
            });
            self.answer(old, token, answer);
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

    /// Works until `is_done` holds or volume maintenance cannot go on. No request is open
    /// afterwards, unless the archive has failed.
    async fn run(
        &mut self,
        files: &mut Files<'_>,
        old: &mut dyn OldHistory,
        is_done: impl Fn(&dyn OldHistory) -> bool,
    ) -> Result<Option<Stop>, ReplayError> {
        files.archive.hurry(true);
        let (mut furthest, mut idle_ns) = (0, 0);
        let lost_file = loop {
            self.take(files, old);
            let (report, began) = (old.report(), files.store.now());
            if self.open == 0 && is_done(old) {
                return Ok(None);
            }
            if report.lost_file.is_some() || self.failure.is_some() || idle_ns > IDLE_NS_MAX {
                break report.lost_file;
            }
            let (progress, is_idle) = (report.rows_indexed + report.disk_bytes, self.open == 0);
            if progress > furthest {
                (furthest, idle_ns) = (progress, 0);
            }
            self.wait(files, old).await?;
            if is_idle && self.reader.is_some() {
                idle_ns += IDLE_NS_OF_POLL.min(files.store.now() - began);
            }
        };
        while self.open > 0 {
            self.wait(files, old).await?;
        }
        if let Some(failure) = self.failure.take() {
            return Err(failure.into());
        }
        Ok(Some(lost_file.map_or(Stop::Stuck, |file| {
            let name = name::history_block(self.group, file, 0, 0);
            let swapped = || ObjectError::damaged(&name, "it is not this file");
            Stop::Lost(file, self.defects.remove(&file).unwrap_or_else(swapped))
        })))
    }
}

impl Files<'_> {
    /// Copies as much of a state's old history to the archive as possible. Of the store's files, it uses only those
    /// that `Trust` permits.
    pub(super) async fn copy_old_history(
        &mut self,
        group: u64,
        machine: &mut dyn StateMachine,
        trust: Trust,
    ) -> Result<Option<Stop>, ReplayError> {
        let has_any = |old: &&mut dyn OldHistory| old.report().horizon > 0;
        let Some(old) = machine.old_history_mut().filter(has_any) else {
            return Ok(None);
        };
        let mut requests =
            FileRequests::new(group, Some(PartReader::new(self.store.clone())), trust);
        let stop = requests
            .run(self, old, |old| old.report().is_complete)
            .await?;
        // Maintenance probes for index volumes that need not exist, so a missing one is no defect.
        let defects = requests.defects.split_off(&INDEX_FILES).into_values();
        let defects = defects.filter(|defect| !matches!(defect, ObjectError::Missing(_)));
        self.findings.extend(defects.map(Finding::PassedOver));
        Ok(stop)
    }

    /// Answers a read, and loads the pages that it needs from the archive.
    pub(super) async fn query(
        &mut self,
        group: u64,
        machine: &mut dyn StateMachine,
        request: (u8, &[u8]),
    ) -> Result<Vec<u8>, ReplayError> {
        let (mut progress, mut reply) = (None, Vec::new());
        if let Some(old) = machine.old_history_mut() {
            // Pass the present time to the state machine first. After a long pause between two reads, it
            // would otherwise consider its new page loads timed out.
            let mut requests = FileRequests::new(group, None, Trust::Nothing);
            requests.run(self, old, |_| true).await?;
        }
        loop {
            let spend = &mut |_| true;
            let slice = QuerySlice::new(Index(0), request, &mut progress, &mut reply, spend);
            if machine.query_slice(slice).is_some() {
                return Ok(reply);
            }
            if let Some(old) = machine.old_history_mut() {
                let has_ended = |old: &dyn OldHistory| !old.wait_of(&progress).is_for_pages();
                let mut requests = FileRequests::new(group, None, Trust::Nothing);
                if let Some(Stop::Lost(file, _)) = requests.run(self, old, has_ended).await? {
                    return Err(ReplayError::OldHistory { group, file });
                }
                if old.wait_of(&progress) == Wait::Failed {
                    return Err(ArchiveError::Missing.into());
                }
            }
        }
    }
}
