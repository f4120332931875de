//! The connections through which restores read a store. They record any attempt to change the store.

use backup::runner::{Runner, Store};
use cold::store::{Busy, Ended, ObjectStore, Task};

use super::{SimObjectStore, Way};

/// A connection that is meant only for reads.
pub(crate) struct Reader {
    way: Way,
    /// The queued answers, if this is a checker's connection. Such a connection has neither delays nor faults.
    instant: Option<Vec<Ended>>,
}

impl Reader {
    /// Returns the simulated time of the next answer.
    pub(crate) fn next_at(&self) -> Option<u64> {
        self.way.next_at()
    }
}

impl ObjectStore for Reader {
    fn submit(&mut self, token: u64, task: Task) -> Result<(), Busy> {
        let mut inner = self.way.object_store.0.borrow_mut();
        inner.has_reader_written |= !matches!(
            task,
            Task::Get { .. } | Task::Head { .. } | Task::List { .. } | Task::OpenKey(_)
        );
        let Some(answers) = &mut self.instant else {
            drop(inner);
            return self.way.submit(token, task);
        };
        let result = inner.perform_without_faults(task);
        answers.push(Ended { token, result });
        Ok(())
    }

    fn poll(&mut self, ended: &mut Vec<Ended>) {
        match &mut self.instant {
            Some(answers) => ended.append(answers),
            None => self.way.poll(ended),
        }
    }
}

impl SimObjectStore {
    /// Opens a connection with the store's delays and faults.
    pub(crate) fn reader(&self) -> Reader {
        let (way, instant) = (Way::new(self), None);
        Reader { way, instant }
    }

    /// Runs a procedure on the store as it is, without faults, and without advancing simulated time.
    pub(crate) fn inspect<T>(&self, procedure: impl AsyncFnOnce(&Store) -> T) -> T {
        self.run_at_once(false, procedure)
    }

    /// Works like [`Self::inspect`], but the procedure may store objects. Worlds with trial restores
    /// must not use it, because they check that no reader writes.
    pub(crate) fn amend<T>(&self, procedure: impl AsyncFnOnce(&Store) -> T) -> T {
        self.run_at_once(self.is_encrypted(), procedure)
    }

    fn run_at_once<T>(&self, is_encrypted: bool, procedure: impl AsyncFnOnce(&Store) -> T) -> T {
        let (way, instant) = (Way::new(self), Some(Vec::new()));
        let (mut runner, mut now) = (Runner::new(Reader { way, instant }, is_encrypted), 0);
        let store = runner.store();
        runner.finish(procedure(&store), |until| {
            now = until.unwrap_or(now).max(now);
            (now, 0)
        })
    }

    /// Returns whether a restore or a checker has tried to change the store.
    pub(crate) fn has_reader_written(&self) -> bool {
        self.0.borrow().has_reader_written
    }
}
