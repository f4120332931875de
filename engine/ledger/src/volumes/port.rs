//! The small executor on which the keeper's `async` tasks run. It has no thread, clock or waker.
//!
//! A task puts its orders into the [`Port`] and waits for the answers. The owner polls all tasks
//! again whenever an answer has arrived or anything else has changed.

use core::future::poll_fn;
use core::pin::Pin;
use core::task::Poll;
use std::collections::BTreeMap;

use raft::old_history::{FileAnswer, FileOrder};

use crate::volumes::making::Shared;

pub(super) type Task<'a, T> = Pin<Box<dyn Future<Output = T> + Send + 'a>>;

#[derive(Default)]
pub(super) struct Queues {
    last_token: u64,
    /// The token, the file and the order of everything that the owner has not taken yet.
    pub(super) orders: Vec<(u64, u64, FileOrder)>,
    /// One entry for each order that a task still waits for.
    answers: BTreeMap<u64, Option<FileAnswer>>,
}

impl Queues {
    /// Queues an order, and returns its token.
    pub(super) fn order(&mut self, file: u64, order: FileOrder) -> u64 {
        self.last_token += 1;
        self.orders.push((self.last_token, file, order));
        self.last_token
    }

    pub(super) fn answer(&mut self, token: u64, answer: FileAnswer) {
        if let Some(place) = self.answers.get_mut(&token) {
            *place = Some(answer);
        }
    }
}

pub(super) type Port = Shared<Queues>;

/// Forgets an order when its task is dropped.
struct Waiting(Port, u64);

impl Drop for Waiting {
    fn drop(&mut self) {
        self.0.lock().answers.remove(&self.1);
    }
}

impl Port {
    /// Queues an order at once, and returns a future for its answer.
    pub(super) fn ask(
        &self,
        file: u64,
        order: FileOrder,
    ) -> impl Future<Output = FileAnswer> + Send + use<> {
        let token = self.lock().order(file, order);
        self.lock().answers.insert(token, None);
        let waiting = Waiting(self.clone(), token);
        poll_fn(move |_| {
            let Waiting(port, token) = &waiting;
            let answer = port.lock().answers.get_mut(token).and_then(Option::take);
            answer.map_or(Poll::Pending, Poll::Ready)
        })
    }
}

/// Runs the tasks concurrently, and returns their results in order, or the first error.
pub(super) async fn all<T, E>(tasks: Vec<Task<'_, Result<T, E>>>) -> Result<Vec<T>, E> {
    let mut tasks = Vec::from_iter(tasks.into_iter().map(|task| (task, None)));
    poll_fn(|context| {
        for (task, result) in tasks.iter_mut().filter(|(_, result)| result.is_none()) {
            if let Poll::Ready(ended) = task.as_mut().poll(context) {
                *result = Some(ended?);
            }
        }
        match tasks.iter().all(|(_, result)| result.is_some()) {
            true => Poll::Ready(Ok(tasks
                .drain(..)
                .filter_map(|(_, result)| result)
                .collect())),
            false => Poll::Pending,
        }
    })
    .await
}
