//! Presents a future that uses the object store as a [`super::Job`], whose caller sends and retries the
//! requests to the store.

use std::fmt;
use std::task::Poll;

use foundation::executor::{Procedure, Shared};

use super::{JobError, Step};
use crate::store::{Outcome, StoreError, Task};
use crate::store_port::StorePort;

type JobProcedure<T> = Procedure<'static, Result<T, JobError>>;

/// A procedure that starts at the first step, so that a job can be created in a `const fn`.
pub(super) struct Stepper<T> {
    /// The lock makes a job `Sync` and unwind-safe, which a bare procedure is not.
    running: Option<(StorePort, Shared<JobProcedure<T>>)>,
    /// The task that the procedure waits for, with its token.
    task: Option<(u64, Task)>,
    result: Option<Result<T, JobError>>,
}

impl<T> Stepper<T> {
    pub(super) const fn new() -> Self {
        Self {
            running: None,
            task: None,
            result: None,
        }
    }

    /// Advances the procedure that `start` creates. `output` copies or takes its result.
    pub(super) fn step<F: Future<Output = Result<T, JobError>> + Send + 'static>(
        &mut self,
        budget: usize,
        output: fn(&mut T) -> T,
        start: impl FnOnce(StorePort) -> F,
    ) -> Step<T> {
        if self.running.is_none() && self.result.is_none() {
            let store = StorePort::new(1);
            self.running = Some((store.clone(), Shared::new(Box::pin(start(store)))));
        }
        self.poll(budget.max(1));
        match (&mut self.result, &self.task) {
            (Some(Ok(result)), _) => Step::Done(output(result)),
            (Some(Err(error)), _) => Step::Failed(error.clone()),
            (None, Some((_, task))) => Step::Ask(task.clone()),
            (None, None) => Step::Again,
        }
    }

    /// Passes the result of its task to the procedure, and polls the procedure with a work budget of 0.
    pub(super) fn ended(&mut self, result: Result<Outcome, StoreError>) {
        if let (Some((store, _)), Some((token, _))) = (&self.running, self.task.take()) {
            store.answer(token, result);
            self.poll(0);
        }
    }

    fn poll(&mut self, budget: usize) {
        let Some((store, procedure)) = &self.running else {
            return;
        };
        let progress = store.poll(procedure.lock().as_mut(), 0, budget);
        store.submit(|token, task| {
            self.task = Some((token, task));
            Ok(())
        });
        if let Poll::Ready(result) = progress {
            (self.running, self.result) = (None, Some(result));
        }
    }
}

impl<T> Default for Stepper<T> {
    fn default() -> Self {
        Self::new()
    }
}

impl<T> fmt::Debug for Stepper<T> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Stepper").finish_non_exhaustive()
    }
}
