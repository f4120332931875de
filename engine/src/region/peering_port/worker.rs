//! Sends the requests of other regions to this cluster's groups, combined by group.

use std::sync::Arc;
use std::sync::mpsc::SyncSender;
use std::time::Duration;

use bytes::Bytes;
use ledger::instruction::operation;

use mio::Waker;
use net::request::{RequestHead, Status};
use net::transport::ConnectionId;
use raft::ids::GroupId;
use transaction::border::{self, Verdict};
use transaction::decisions;
use transaction::regions::Regions;
use zerocopy::IntoBytes;

use crate::client::{Client, ClientError};
use crate::clock::SystemClock;
use crate::config::Layout;
use crate::region::peering_port::queue::Queue;
use crate::tls::Tls;

/// Timeout of a group. The other region repeats its request.
const PATIENCE: Duration = Duration::from_secs(2);
const LOOK: Duration = Duration::from_secs(1);

/// A request of another region.
pub(super) struct Question {
    pub(super) connection: ConnectionId,
    /// The region's position in the map.
    pub(super) from: usize,
    pub(super) head: RequestHead,
    pub(super) verdicts: Vec<Verdict>,
    /// The body for the group.
    pub(super) passed: Vec<u8>,
    /// This cluster records decisions.
    pub(super) decides: bool,
}

/// Its answer.
pub(super) struct Done {
    pub(super) connection: ConnectionId,
    pub(super) from: usize,
    pub(super) head: RequestHead,
    pub(super) status: Status,
    pub(super) body: Bytes,
}

pub(super) struct Worker {
    client: Client,
    /// If this cluster decides for other regions: the map, to create their accounts first.
    founds: Option<Arc<Regions>>,
    answers: SyncSender<Done>,
    waker: Arc<Waker>,
}

impl Worker {
    pub(super) fn new(
        layout: &Layout,
        tls: Option<Tls>,
        founds: Option<Arc<Regions>>,
        answers: SyncSender<Done>,
        waker: Arc<Waker>,
    ) -> Self {
        let identity = u128::from(SystemClock.wall()) << 64 | 1 << 63;
        let mut client = Client::new(layout.clone(), identity);
        if let Some(tls) = tls {
            client = client.with_tls(tls);
        }
        client.set_patience(PATIENCE);
        Self {
            client,
            founds,
            answers,
            waker,
        }
    }

    /// Runs until the port is closed.
    pub(super) fn run(mut self, queue: &Queue<Question>) {
        while let Some(regions) = self.founds.as_ref().filter(|_| !queue.is_closed()) {
            let accounts = decisions::accounts(regions).as_bytes().to_vec();
            match self
                .client
                .request(GroupId(0), operation::CREATE_ACCOUNTS, accounts)
            {
                Ok(_) => self.founds = None,
                Err(_) => std::thread::park_timeout(LOOK),
            }
        }
        let mut done = None;
        while let Some((kind, together)) = queue.next(done) {
            self.ask(together);
            done = Some(kind);
        }
    }

    fn ask(&mut self, together: Vec<Question>) {
        let head = together[0].head;
        let body: Vec<u8> = together
            .iter()
            .flat_map(|question| &question.passed)
            .copied()
            .collect();
        let answered = match body.is_empty() {
            true => Ok(Bytes::new()),
            false => self
                .client
                .request(GroupId(head.group), head.operation, body),
        };
        let (status, answers) = match answered {
            Ok(answers) => (Status::Ok, answers),
            Err(ClientError::Refused(status)) => (status, Bytes::new()),
            Err(_) => (Status::Unavailable, Bytes::new()),
        };
        let mut answers = &answers[..];
        for question in together {
            let body = match status {
                Status::Ok => border::reply(&question.verdicts, &mut answers, question.decides),
                _ => Vec::new(),
            };
            let Question {
                connection,
                from,
                head,
                ..
            } = question;
            let body = body.into();
            let done = Done {
                connection,
                from,
                head,
                status,
                body,
            };
            if self.answers.send(done).is_err() {
                return;
            }
        }
        // It fails only when the counter in the kernel is at its end: then the port wakes in any case.
        let _ = self.waker.wake();
    }
}
