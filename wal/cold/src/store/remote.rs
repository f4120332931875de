//! The production store: a folder or a bucket, accessed by one background thread.
//!
//! - The thread has a single-threaded runtime. Calls that may block, which are those to a folder
//!   and to the key provider, run on further threads. The caller only submits tasks and polls results.
//! - Every task has a deadline. After a timeout or a broken connection, a change is reported as
//!   unknown, and a read as unavailable.
//! - Opening and dropping a store take a bounded time, whatever the store does.
//! - Nothing is retried here. The caller, `Tier`, does that.

use std::path::PathBuf;
use std::sync::Arc;
use std::sync::mpsc::{Receiver, Sender, channel};
use std::time::Duration;

use thiserror::Error as ThisError;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};

use super::backend::Backend;
use super::keys::Keys;
use super::{Busy, Ended, ObjectStore, Outcome, StoreError, Task};
use crate::key::KeyKeeper;
use crate::limits::TASKS_MAX;
use crate::location::Location;

/// The longest time that dropping a store waits for its threads. Threads that hang are left to end later.
const CLOSING: Duration = Duration::from_millis(200);

/// The reason why a store could not be opened.
#[derive(Debug, ThisError)]
pub enum OpenError {
    /// The path cannot be used as a folder.
    #[error("the folder {0} cannot be used: {1}")]
    Folder(String, std::io::Error),
    /// The certificate file in `AWS_CA_BUNDLE` cannot be read.
    #[error(
        "AWS_CA_BUNDLE names {0}, which cannot be read: {1}; name a file of certificates in PEM form, or unset the variable"
    )]
    Certificates(PathBuf, std::io::Error),
    /// An environment variable with credentials cannot be used. The error never quotes a secret in its value.
    #[error("the environment variable {name} {flaw}")]
    Variable {
        /// The variable's name.
        name: String,
        /// What is wrong with its value, and how to mend that.
        flaw: String,
    },
    /// The client library refuses the settings.
    #[cfg(feature = "clouds")]
    #[error("the store cannot be used: {0}")]
    Client(#[from] object_store::Error),
    /// The address names a bucket, and the program has no client for buckets.
    #[error(
        "this program can use only file:// stores; build it with the Cargo feature `clouds` of quorate-app or quorate-node"
    )]
    NoClouds,
    /// The background thread or its runtime could not be started.
    #[error("the thread for the store could not be started: {0}")]
    Thread(#[from] std::io::Error),
}

/// A function that the background thread calls when a task has ended, to wake the thread that
/// polls.
pub type Wake = Arc<dyn Fn() + Send + Sync>;

fn environment() -> impl Iterator<Item = (String, String)> {
    let all = std::env::vars_os();
    all.filter_map(|(name, value)| Some((name.into_string().ok()?, value.into_string().ok()?)))
}

/// Returns a store's address with the endpoint from the environment filled in, so that the address alone says where the
/// objects go.
#[must_use]
pub fn effective_address(address: &str) -> String {
    let endpoint: Option<String> = match address.parse::<Location>() {
        #[cfg(feature = "clouds")]
        Ok(Location::Bucket(bucket))
            if bucket.service().0 == crate::location::Service::S3 && bucket.endpoint.is_none() =>
        {
            super::bucket::endpoint_of(&bucket, environment())
        }
        _ => None,
    };
    let separator = if address.contains('?') { '&' } else { '?' };
    endpoint.map_or(address.to_owned(), |endpoint| {
        format!(
            "{address}{separator}endpoint={}",
            endpoint.trim_end_matches('/')
        )
    })
}

/// The handle of a folder or bucket store and of its background thread.
pub struct Remote {
    tasks: Option<UnboundedSender<(u64, Task)>>,
    ended: Receiver<Ended>,
    under_way: usize,
    side: Arc<WorkerState>,
    /// A channel that closes when all threads of the store have ended.
    closed: Receiver<()>,
}

impl Remote {
    /// Opens the store at this address, with credentials and settings from the environment. A
    /// server is not contacted before the first task, and a folder is created with its first object.
    ///
    /// # Errors
    /// Fails if the address or the settings cannot be used.
    pub fn open(
        location: &Location,
        provider: Option<Box<dyn KeyKeeper>>,
        wake: Wake,
    ) -> Result<Self, OpenError> {
        Self::open_with(location, provider, wake, environment())
    }

    /// Opens the store like `open`, but takes the settings from `variables` and not from the
    /// environment.
    ///
    /// # Errors
    /// Fails if the address or the settings cannot be used.
    pub fn open_with(
        location: &Location,
        provider: Option<Box<dyn KeyKeeper>>,
        wake: Wake,
        variables: impl IntoIterator<Item = (String, String)>,
    ) -> Result<Self, OpenError> {
        let (outbox, ended) = channel();
        let side = Arc::new(WorkerState {
            backend: Backend::open(location, variables)?,
            keys: Keys::new(provider),
            outbox,
            wake,
        });
        let ((tasks, inbox), (alive, closed)) = (unbounded_channel(), channel());
        let runtime = tokio::runtime::Builder::new_current_thread()
            .enable_all()
            .build()?;
        let serving = Arc::clone(&side).serve(inbox);
        std::thread::Builder::new()
            .name("cold".to_owned())
            .spawn(move || {
                runtime.block_on(serving);
                // Dropping the runtime waits for its blocking calls.
                drop((runtime, alive));
            })?;
        Ok(Self {
            tasks: Some(tasks),
            ended,
            under_way: 0,
            side,
            closed,
        })
    }

    /// Makes the store find objects of every kind that were deleted while they were locked. By default, the store looks
    /// only for the kinds that Quorate never deletes, so that a node's listings stay cheap.
    #[must_use]
    pub fn finding_all_hidden(self) -> Self {
        self.side.backend.find_all_hidden();
        self
    }
}

impl Drop for Remote {
    fn drop(&mut self) {
        // Closing the channel ends the thread, which abandons its tasks at their next `await`.
        self.tasks = None;
        // Nothing is ever sent, so this returns when the threads have ended or the time is over.
        let _ = self.closed.recv_timeout(CLOSING);
    }
}

impl ObjectStore for Remote {
    fn submit(&mut self, token: u64, task: Task) -> Result<(), Busy> {
        if self.under_way >= TASKS_MAX {
            return Err(Busy);
        }
        let tasks = self.tasks.as_ref().ok_or(Busy)?;
        tasks.send((token, task)).map_err(|_| Busy)?;
        self.under_way += 1;
        Ok(())
    }

    fn poll(&mut self, ended: &mut Vec<Ended>) {
        let before = ended.len();
        ended.extend(self.ended.try_iter());
        self.under_way -= ended.len() - before;
    }
}

/// The state that the tasks on the background thread share.
struct WorkerState {
    backend: Backend,
    keys: Keys,
    outbox: Sender<Ended>,
    wake: Wake,
}

impl WorkerState {
    async fn serve(self: Arc<Self>, mut inbox: UnboundedReceiver<(u64, Task)>) {
        while let Some((token, task)) = inbox.recv().await {
            let side = Arc::clone(&self);
            // Dropping the handle detaches the task, which the runtime runs to its end.
            drop(tokio::spawn(async move {
                let result = side.perform(task).await;
                // The send fails only if the store's handle was dropped.
                let _ = side.outbox.send(Ended { token, result });
                (side.wake)();
            }));
        }
    }

    async fn perform(&self, task: Task) -> Result<Outcome, StoreError> {
        let (key, wrapped) = match task {
            Task::NewKey => self.keys.generate(&self.backend).await?,
            Task::OpenKey(wrapped) => (self.keys.open(&self.backend, &wrapped).await?, wrapped),
            Task::Create { ref pieces, .. } | Task::Replace { ref pieces, .. } => {
                let start = pieces.first().cloned().unwrap_or_default();
                let created = self.backend.perform(task).await;
                return created.inspect(|_| self.keys.stored(&start));
            }
            task => return self.backend.perform(task).await,
        };
        Ok(Outcome::Key(key, wrapped))
    }
}
