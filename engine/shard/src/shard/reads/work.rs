//! The progress and the replies of the reads that have begun.
//!
//! A TigerBeetle client sends a slow request again, to other gateways. The copies carry the same
//! client id and request number, so they share one execution, which lasts while any of them does.
//!
//! A copy may join late, because the execution began after its client first sent the request. That
//! holds only if nobody else can begin one in that client's name, so only trusted connections share.

use std::collections::BTreeMap;

use net::request::RequestHead;
use raft::ids::Index;
use raft::state_machine::{QueryProgress, QuerySlice, StateMachine};

use crate::group::replica::{Replica, Request};

/// The name of one execution.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum WorkId {
    /// An execution that no other read can share.
    Own(u64),
    /// An execution that further copies of the request find.
    Shared {
        client: u128,
        number: u64,
        group: u64,
        payload_crc: u32,
        /// The replica's number of restores.
        restores: u64,
    },
}

struct Work {
    /// The request that began the execution.
    request: Request,
    /// The number of reads that wait for the reply.
    readers: usize,
    progress: QueryProgress,
    reply: Vec<u8>,
    /// The index of the state that the reply shows, once the reply is complete.
    index: Option<Index>,
}

/// The executions of one core.
#[derive(Default)]
pub(super) struct Works {
    all: BTreeMap<WorkId, Work>,
    begun: u64,
}

impl Works {
    /// Begins an execution for a request. If `may_share` is given, which is the replica's number of
    /// restores, the request joins the execution of a copy that came over another connection.
    pub(super) fn begin(&mut self, request: &Request, may_share: Option<u64>) -> WorkId {
        let RequestHead {
            client,
            number,
            group,
            ..
        } = request.head;
        let shared = may_share.filter(|_| client != 0 && number != 0);
        let mut id = shared.map(|restores| WorkId::Shared {
            client,
            number,
            group,
            payload_crc: request.payload_crc,
            restores,
        });
        if let Some(shared) = id
            && let Some(work) = self.all.get_mut(&shared)
        {
            if is_copy(request, &work.request) {
                work.readers += 1;
                return shared;
            }
            id = None;
        }
        self.begun += 1;
        let id = id.unwrap_or(WorkId::Own(self.begun));
        let work = Work {
            request: request.clone(),
            readers: 1,
            progress: None,
            reply: Vec::new(),
            index: None,
        };
        self.all.insert(id, work);
        id
    }

    /// Runs a slice, unless the reply is complete. Once it is, returns the index that it shows.
    pub(super) fn advance<M: StateMachine>(
        &mut self,
        id: WorkId,
        replica: &mut Replica<M>,
        spend: &mut dyn FnMut(usize) -> bool,
    ) -> Option<Index> {
        let work = self
            .all
            .get_mut(&id)
            .expect("it lasts as long as its reads");
        if work.index.is_none() {
            let request = (work.request.head.operation, &work.request.payload[..]);
            let (progress, reply) = (&mut work.progress, &mut work.reply);
            let slice = QuerySlice::new(replica.applied, request, progress, reply, spend);
            work.index = replica.machine.query_slice(slice);
        }
        work.index
    }

    /// Ends one read's part in an execution. Returns the reply, if that is complete.
    pub(super) fn end(&mut self, id: WorkId) -> Vec<u8> {
        let work = self
            .all
            .get_mut(&id)
            .expect("it lasts as long as its reads");
        work.readers -= 1;
        if work.readers > 0 {
            return work.index.map_or_else(Vec::new, |_| work.reply.clone());
        }
        let work = self.all.remove(&id).filter(|work| work.index.is_some());
        work.map_or_else(Vec::new, |work| work.reply)
    }
}

/// Returns whether two requests with the same client id and number are the same request. On one
/// connection they are not, because nothing that is in progress there is ever repeated.
fn is_copy(one: &Request, other: &Request) -> bool {
    one.connection != other.connection
        && one.head.operation == other.head.operation
        && one.head.consistency == other.head.consistency
        && one.payload == other.payload
}
