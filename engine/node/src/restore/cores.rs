//! The threads of a restore, one for each core of the new node. A state machine stays on the thread that
//! has made it, as in a running node.

use std::panic::resume_unwind;
use std::sync::mpsc::{Sender, channel};
use std::thread::{self, JoinHandle};

use super::RestoreFailure;
use super::core::Core;
use crate::config::error::EngineError;

type Job = Box<dyn FnOnce(&mut Core) + Send>;

/// A message from a core that is at work.
enum News<T> {
    /// The core has processed this many further bytes.
    Progress(u64),
    /// The core with this number has a result.
    Done(usize, T),
}

/// The cores of the node that is being restored. Dropping this value ends their threads.
#[derive(Default)]
pub(super) struct Cores {
    jobs: Vec<Sender<Job>>,
    threads: Vec<JoinHandle<()>>,
}

impl Cores {
    /// Starts the thread of the next core, and waits until it has opened that core.
    pub(super) fn add(
        &mut self,
        open: impl FnOnce() -> Result<Core, RestoreFailure> + Send + 'static,
    ) -> Result<(), RestoreFailure> {
        let core = self.jobs.len() as u16;
        let ((jobs, inbox), (failed, failure)) = (channel::<Job>(), channel());
        let run = move || match open() {
            Ok(mut core) => {
                drop(failed);
                inbox.into_iter().for_each(|job| job(&mut core));
            }
            Err(error) => drop(failed.send(error)),
        };
        let thread = thread::Builder::new().name(format!("restore-{core}"));
        let thread = thread.spawn(run);
        (self.threads).push(thread.map_err(|source| EngineError::Start { core, source })?);
        self.jobs.push(jobs);
        failure.recv().map_or(Ok(()), Err)
    }

    /// Runs `work` on all cores in parallel, and returns the results in the order of the cores.
    ///
    /// The work reports processed bytes through its second argument. `progress` receives those reports on the calling
    /// thread.
    pub(super) fn each_reporting<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut Core, &dyn Fn(u64)) -> T + Clone + Send + 'static,
        mut progress: impl FnMut(u64),
    ) -> Vec<T> {
        let (sender, news) = channel();
        for (number, jobs) in self.jobs.iter().enumerate() {
            let (work, sender) = (work.clone(), sender.clone());
            // A send fails only after a panic, which is passed on below.
            let _ = jobs.send(Box::new(move |core: &mut Core| {
                let result = work(core, &|bytes| drop(sender.send(News::Progress(bytes))));
                let _ = sender.send(News::Done(number, result));
            }));
        }
        drop(sender);
        let mut results = Vec::new();
        for one in news {
            match one {
                News::Progress(bytes) => progress(bytes),
                News::Done(number, result) => results.push((number, result)),
            }
        }
        if results.len() < self.jobs.len() {
            self.join().unwrap_or_else(|panic| resume_unwind(panic));
        }
        results.sort_by_key(|(number, _)| *number);
        results.into_iter().map(|(_, result)| result).collect()
    }

    /// Acts as [`Self::each_reporting`] for work that reports no progress.
    pub(super) fn each<T: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut Core) -> T + Clone + Send + 'static,
    ) -> Vec<T> {
        self.each_reporting(move |core, _| work(core), |_| {})
    }

    /// Acts as [`Self::each`], and returns the error of the first core that has one.
    pub(super) fn try_each<T: Send + 'static, E: Send + 'static>(
        &mut self,
        work: impl FnOnce(&mut Core) -> Result<T, E> + Clone + Send + 'static,
    ) -> Result<Vec<T>, E> {
        self.each(work).into_iter().collect()
    }

    fn join(&mut self) -> thread::Result<()> {
        self.jobs.clear();
        let ended = Vec::from_iter(self.threads.drain(..).map(JoinHandle::join));
        ended.into_iter().collect()
    }
}

impl Drop for Cores {
    fn drop(&mut self) {
        // If a thread has panicked, the panic has been propagated already.
        let _ = self.join();
    }
}
