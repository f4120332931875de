//! Sends the requests of other regions to this cluster's groups, combined by group.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;

use bytes::Bytes;
use ledger::capacity::Reserved;
use ledger::instruction::operation;
use ledger::transaction::{Answer, State, reserves};
use mio::Waker;
use net::request::{RequestHead, Status};
use net::transport::ConnectionId;
use raft::caller::Caller;
use raft::ids::{GroupId, Time};
use transaction::border::{self, Verdict};
use transaction::regions::Regions;
use transaction::{Ask, address, decisions, votes};
use zerocopy::{FromBytes, IntoBytes};

use crate::client::{Client, ClientError};
use crate::config::Layout;
use crate::config::clock::SystemClock;
use crate::network::tls::Tls;
use crate::service::region::Region;
use crate::service::region::peering_port::queue::Queue;
use crate::service::region::peering_port::shares::Shares;

/// The timeout for a request to a local group. After it, the remote region retries.
const PATIENCE: Duration = Duration::from_secs(2);
const LOOK: Duration = Duration::from_secs(1);

/// A request of another region.
pub(super) struct Question {
    pub(super) connection: ConnectionId,
    pub(super) cluster: u64,
    pub(super) head: RequestHead,
    pub(super) verdicts: Vec<Verdict>,
    /// The body as it has arrived, which may ask for votes.
    pub(super) body: Bytes,
    /// The part of the body that passed the peering policy and goes to the group.
    pub(super) passed: Vec<u8>,
    /// True if the local cluster is a decision cluster.
    pub(super) decides: bool,
    /// For a decision on the shortcut, the time by which its reservation is probably in the log.
    pub(super) not_before: Option<Time>,
}

/// The answer to a remote region's request.
pub(super) struct Done {
    pub(super) connection: ConnectionId,
    /// The cluster that has asked.
    pub(super) from: u64,
    pub(super) head: RequestHead,
    pub(super) status: Status,
    pub(super) body: Bytes,
    pub(super) is_beyond_share: bool,
    /// The votes that the request has asked for.
    pub(super) votes: Vec<Ask>,
}

pub(super) struct Worker {
    client: Client,
    region: Region,
    /// The map for whose regions this cluster has the accounts in which it records their decisions.
    founded: Option<Arc<Regions>>,
    shares: Arc<Shares>,
    answers: Sender<Done>,
    waker: Arc<Waker>,
}

impl Worker {
    pub(super) fn new(
        layout: &Layout,
        tls: Option<Tls>,
        region: Region,
        shares: Arc<Shares>,
        (answers, waker): (Sender<Done>, Arc<Waker>),
    ) -> Self {
        let identity = u128::from(SystemClock.wall()) << 64 | 1 << 63;
        let mut client = Client::new(layout.clone(), identity);
        if let Some(tls) = tls {
            client = client.with_tls(tls);
        }
        client.set_patience(PATIENCE);
        client.act_for(Some(Caller::PEERING));
        Self {
            client,
            region,
            founded: None,
            shares,
            answers,
            waker,
        }
    }

    /// Runs until the port is closed.
    pub(super) fn run(mut self, queue: &Queue<Question>) {
        self.follow_map(queue);
        let mut done = None;
        while let Some((kind, together)) = queue.next(done) {
            self.follow_map(queue);
            self.ask(kind.1, together);
            done = Some(kind);
        }
    }

    /// Takes the map that is in force. A decision cluster then creates the accounts of new regions.
    fn follow_map(&mut self, queue: &Queue<Question>) {
        self.region.refresh();
        let map = Arc::clone(self.region.map());
        if (self.founded.as_ref()).is_some_and(|founded| Arc::ptr_eq(founded, &map)) {
            return;
        }
        let own = map.of_cluster(self.client.layout().cluster as u32);
        while own.is_some_and(|own| own.decides) && !queue.is_closed() {
            let accounts = decisions::accounts(&map).as_bytes().to_vec();
            match self
                .client
                .request(GroupId(0), operation::CREATE_ACCOUNTS, accounts)
            {
                Ok(_) => break,
                Err(_) => std::thread::park_timeout(LOOK),
            }
        }
        self.founded = Some(map);
    }

    fn ask(&mut self, operation: u8, mut together: Vec<Question>) {
        let head = together[0].head;
        for (cluster, events) in reservations(&together) {
            let status = match self.fits((head.group, cluster), events) {
                Ok(true) => continue,
                Ok(false) => Status::Busy,
                Err(status) => status,
            };
            for question in together.extract_if(.., |question| question.cluster == cluster) {
                self.answer(&question, status, Vec::new(), status == Status::Busy);
            }
        }
        let body: Vec<u8> = together
            .iter()
            .flat_map(|question| &question.passed)
            .copied()
            .collect();
        let (group, body) = (GroupId(head.group), Bytes::from(body));
        let not_before = together.iter().filter_map(|one| one.not_before).max();
        let answered = match (body.is_empty(), not_before) {
            (true, _) => Ok(Bytes::new()),
            (false, None) => self.client.request(group, operation, body.clone()),
            (false, Some(time)) => self.decide(group, &body, time),
        };
        let answered = match answered {
            // A leader of an older version does not know the read-only operation that was
            // substituted, so send the original operation.
            Err(ClientError::Refused(Status::UnknownOperation)) if operation != head.operation => {
                self.client.request(group, head.operation, body)
            }
            answered => answered,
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
            self.answer(&question, status, body, false);
        }
        // Waking fails only if the kernel's counter is full, and then the port wakes anyway.
        let _ = self.waker.wake();
    }

    /// Sends decisions on the shortcut, and repeats them if one has overtaken its reservation.
    fn decide(
        &mut self,
        group: GroupId,
        body: &Bytes,
        not_before: Time,
    ) -> Result<Bytes, ClientError> {
        std::thread::park_timeout(Duration::from_nanos(not_before.since(SystemClock.now())));
        let mut send = || self.client.request(group, operation::RESOLVE, body.clone());
        let reply = send()?;
        let answers = <[Answer]>::ref_from_bytes(&reply).unwrap_or_default();
        let is_unknown = |answer: &Answer| answer.state.get() == State::Unknown as u32;
        match answers.iter().any(is_unknown) {
            true => send(),
            false => Ok(reply),
        }
    }

    /// Returns whether `events` more reservations of a remote cluster fit into its share of a
    /// group.
    fn fits(&mut self, key @ (group, cluster): (u64, u64), events: u64) -> Result<bool, Status> {
        if self.shares.take(key, events) {
            return Ok(true);
        }
        let body = cluster.to_le_bytes().to_vec();
        match self
            .client
            .request(GroupId(group), operation::GET_RESERVED, body)
        {
            Ok(answer) => {
                let reserved =
                    Reserved::read_from_bytes(&answer).map_err(|_| Status::Unavailable)?;
                let regions = self.region.map().all.len() as u64;
                Ok(self.shares.grant(key, events, reserved, regions))
            }
            // The leader runs an older version that does not count reservations, so no limit
            // applies.
            Err(ClientError::Refused(Status::UnknownOperation)) => Ok(true),
            Err(_) => Err(Status::Unavailable),
        }
    }

    fn answer(&self, question: &Question, status: Status, body: Vec<u8>, is_beyond_share: bool) {
        let voter = address::of(self.client.layout().cluster, question.head.group);
        let votes = votes::cast(voter, question.head.operation, &question.body, &body);
        // The send fails only if the port has closed.
        let _ = self.answers.send(Done {
            connection: question.connection,
            from: question.cluster,
            head: question.head,
            status,
            body: body.into(),
            is_beyond_share,
            votes,
        });
    }
}

/// Returns the number of reservations that these requests ask for, by cluster.
fn reservations(questions: &[Question]) -> BTreeMap<u64, u64> {
    let mut counts = BTreeMap::new();
    for question in questions {
        let asked =
            (question.head.operation == operation::RESERVE).then(|| reserves(&question.passed));
        for (_, events) in asked.flatten().into_iter().flatten() {
            *counts.entry(question.cluster).or_default() += events.len() as u64;
        }
    }
    counts
}
