//! Runs a ledger client as a task of a thread that serves connections.
//!
//! The task runs after all requests that became ready at the same time, so those requests share a batch.
#![expect(unsafe_code, reason = "tokio cannot know that a descriptor stays open")]

use std::future::{pending, poll_fn};
use std::io;
use std::ops::ControlFlow;
use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use engine::ledger_client::PolledWorker;
use engine::{LedgerClient, Server};
use futures_lite::FutureExt;
use tokio::io::Interest;
use tokio::io::unix::AsyncFd;
use tokio::runtime::Handle;
use tokio::sync::Notify;
use tokio::time::{Instant, sleep};

/// Returns a client whose worker runs in this runtime, until the client or the runtime is dropped.
pub(crate) fn spawn(server: &Server, runtime: &Handle) -> io::Result<LedgerClient> {
    let woken = Arc::new(Notify::new());
    let wake = Arc::clone(&woken);
    let (client, worker) =
        (server.polled_client(move || wake.notify_one())).map_err(io::Error::other)?;
    let _within = runtime.enter();
    // SAFETY: A `PolledWorker` keeps its one descriptor open until it is dropped, and `run` never replaces it.
    let worker = unsafe { AsyncFd::register_with_interest(worker, Interest::READABLE) }?;
    runtime.spawn(run(worker, woken));
    Ok(client)
}

async fn run(mut worker: AsyncFd<PolledWorker>, woken: Arc<Notify>) {
    // Resetting one timer costs less than creating a new timer for each iteration.
    let (mut timer, mut is_readable) = (pin!(sleep(Duration::ZERO)), false);
    while let ControlFlow::Continue(timeout) = worker.get_mut().turn(is_readable) {
        let readable = poll_fn(|context| {
            // Clear the readiness before the worker takes its events, so that an event that arrives later is not
            // missed.
            let ready = worker.poll_read_ready_mut(context);
            ready.map(|ready| ready.map(|mut ready| ready.clear_ready()).is_ok())
        });
        let due = async {
            match timeout {
                None => pending().await,
                Some(Duration::ZERO) => tokio::task::yield_now().await,
                Some(timeout) => {
                    timer.as_mut().reset(Instant::now() + timeout);
                    timer.as_mut().await;
                }
            }
        };
        let otherwise = async {
            woken.notified().or(due).await;
            false
        };
        is_readable = readable.or(otherwise).await;
    }
}
