//! Waits for the results of a write, and keeps its memory reserved for as long as the cluster may execute it.

use engine::Pending;
use tokio::runtime::Handle;
use tokio::time::{Instant, timeout_at};

use super::{failed_write, outcome_unknown};
use crate::problem::Problem;
use crate::response::Reply;

/// A write that was handed to a ledger client. It cannot be cancelled, so if the HTTP request ends first, a background
/// task keeps the write's memory reserved.
pub(super) struct SentWrite {
    /// The pending results, and the reply that holds the write's reserved memory.
    unanswered: Option<(Pending<u8>, Reply)>,
    deadline: Instant,
}

impl SentWrite {
    pub(super) const fn new(pending: Pending<u8>, reply: Reply, deadline: Instant) -> Self {
        Self {
            unanswered: Some((pending, reply)),
            deadline,
        }
    }

    /// Waits until the deadline for the results, and returns them with the reply.
    pub(super) async fn results(&mut self) -> Result<(Vec<u8>, Reply), Problem> {
        let (pending, _) = self.unanswered.as_mut().expect("it is awaited once");
        let late = |_| outcome_unknown("the cluster has not answered in time");
        let results = timeout_at(self.deadline, pending).await.map_err(late)?;
        let (_, reply) = self.unanswered.take().expect("it was just awaited");
        Ok((results.map_err(failed_write)?, reply))
    }
}

impl Drop for SentWrite {
    fn drop(&mut self) {
        // A runtime is missing only while the API shuts down, when reservations no longer matter.
        if let Some((mut pending, reply)) = self.unanswered.take()
            && let Ok(runtime) = Handle::try_current()
        {
            let deadline = self.deadline;
            runtime.spawn(async move {
                if timeout_at(deadline, &mut pending).await.is_err() && !pending.is_repetition() {
                    drop(pending.await);
                }
                drop(reply);
            });
        }
    }
}

#[test]
fn only_a_write_whose_request_has_ended_needs_a_task_and_it_keeps_its_memory() {
    use engine::{Account, Layout, LedgerClient};
    use futures_lite::future::poll_once;

    let silent = std::net::TcpListener::bind("127.0.0.1:0").expect("a free port");
    let layout = Layout::single_node(1, silent.local_addr().expect("it is bound"), 1);
    let client = LedgerClient::new(layout).expect("its thread starts");
    let budget = crate::budget::Budget::new(1, "it is full");
    let mut builder = tokio::runtime::Builder::new_current_thread();
    let runtime = builder.enable_time().build().expect("it starts");
    let tasks = || runtime.metrics().num_alive_tasks();
    runtime.block_on(async {
        let pending = client.create_accounts(&[Account::new(1, 1, 1)]);
        let pending = pending.expect("there is room").into_bytes();
        let reply = Reply::new(budget.take(None, 1).expect("it is empty"));
        let deadline = Instant::now() + std::time::Duration::from_secs(3_600);
        let mut sent = SentWrite::new(pending, reply, deadline);
        assert!(poll_once(sent.results()).await.is_none());
        assert_eq!(tasks(), 0);
        drop(sent);
        tokio::task::yield_now().await;
        assert!(tasks() == 1 && budget.take(None, 1).is_err());
        // This ends the write with an error.
        drop(client);
        tokio::task::yield_now().await;
        assert!(tasks() == 0 && budget.take(None, 1).is_ok());
    });
}
