//! Reroutes requests whose ledgers have moved to other groups. The versioned *directory* says which
//! group has each ledger.
//!
//! - Every reply tells its client the newest version of the directory, and the client's next request
//!   names that version. All coordinators split a write by the version that the write names, so every
//!   retry finds the replies and the transactions of the first attempt.
//! - If a group refuses its part of a write, those events run as transactions, because a transaction
//!   can be rerouted to other groups.
//! - A read is split by the newest known version. Each of its sub-requests names the version that the
//!   group is expected to have, and the read begins again if a group has a different one.

use bytes::Bytes;
use ledger::directory::{Directory, Listing};
use ledger::instruction::operation::{GET_DIRECTORY, PUT_ATTACHMENTS, SET_CREDIT_LIMITS};

use crate::service::coordinator::Coordinator;
use crate::service::coordinator::client_request::{ClientRequest, RequestStep};
use crate::service::coordinator::crossing::Crossings;
use crate::service::coordinator::lookups::Fence;
use crate::service::coordinator::plan::{Phase, PlannedRequest};
use crate::service::coordinator::routing::Routing;

/// The upper half of a reply's `context` has this value if the context holds a directory version. Any
/// other context is a checksum. TigerBeetle's clients return the context as the `parent` of their next
/// request.
const VERSIONED: u128 = (u64::from_le_bytes(*b"QRTDIREC") as u128) << 64;

/// Each time a request reads the directory, its pause before the next such read grows by this many
/// nanoseconds.
const PAUSE_NS: u64 = 5_000_000;
const PAUSE_NS_MAX: u64 = 100_000_000;

/// Encodes a directory version as a reply's `context` or a request's `parent`. The lowest 32 bits stay free.
pub(crate) const fn naming(version: u32) -> u128 {
    context(version, 0)
}

/// Encodes a directory version and the mark of a [stale read](super::stale_reads) as a reply's `context`.
pub(super) const fn context(version: u32, mark: u32) -> u128 {
    match (version, mark) {
        (0, 0) => 0,
        _ => VERSIONED | (version as u128) << 32 | mark as u128,
    }
}

/// Splits a `context` or a `parent` into the directory version and the rest of its value.
pub(crate) const fn take_version(field: u128) -> (u32, u128) {
    match field >> 64 == VERSIONED >> 64 {
        true => ((field >> 32) as u32, field as u32 as u128),
        false => (0, field),
    }
}

/// The state of one client request that concerns the directory.
#[derive(Debug, Default)]
pub(super) struct Rerouting {
    /// The directory version by which a write is divided among the groups.
    pub(super) version: u32,
    /// The newest version of the directory when the request was last planned. The request's reads are
    /// split by this version.
    pub(super) directory: Option<std::sync::Arc<Directory>>,
    /// The groups that have refused their parts.
    pub(super) moved: Vec<u64>,
    /// True if a group has refused its sub-request of the current phase.
    pub(super) is_refused: bool,
    /// The transactions that are suspended until their events have been mapped to groups again.
    pub(super) suspended: Option<Box<Crossings>>,
    /// True if no reassignment was in progress at the last read of the directory.
    pub(super) is_settled: bool,
    /// Whether all groups have promised to refuse their parts, because a retry might split the request differently.
    pub(super) fence: Fence,
    reads: u64,
}

impl ClientRequest {
    pub(super) fn read_directory(&mut self) -> RequestStep {
        let pause_ns = PAUSE_NS_MAX.min(self.rerouting.reads * PAUSE_NS);
        self.rerouting.reads += 1;
        let planned = PlannedRequest {
            group: 0,
            operation: GET_DIRECTORY,
            body: Bytes::new(),
        };
        RequestStep::Enter(Phase::Directory(pause_ns), vec![planned])
    }

    /// Returns the step after a phase in which a group has refused its sub-request.
    pub(super) fn after_refusal(&mut self, routing: &Routing) -> RequestStep {
        match std::mem::replace(&mut self.phase, Phase::Session) {
            // A coordinator that knows of only one group has skipped the lookups of pending transfers, so it must read
            // the directory first.
            Phase::Whole | Phase::Spread(_) if routing.directory.groups() == 1 => {}
            // Changes of credit limits and of attachments cannot run as transactions, so their client needs the
            // new version of the directory. Other writes are split again at once.
            Phase::Whole | Phase::Spread(_)
                if ![SET_CREDIT_LIMITS, PUT_ATTACHMENTS].contains(&self.request.operation) =>
            {
                return self.split(routing);
            }
            Phase::Cross(crossings) => self.rerouting.suspended = Some(crossings),
            _ => {}
        }
        self.read_directory()
    }
}

impl Coordinator {
    /// Adopts the directory in group 0's answer, and plans the request with this id again.
    pub(super) fn directory_read(&mut self, id: u64, answer: &[u8]) -> RequestStep {
        let (request, routing) = (self.requests.get_mut(id), &mut self.sub_requests.routing);
        let Some(Listing {
            published,
            proposed,
        }) = Listing::decode(answer)
        else {
            return request.read_directory();
        };
        if published.version() > routing.directory.version() {
            routing.directory = published.into();
            // Clear the cache, because sessions are cached without their client identities while the
            // cluster has only one group.
            self.sessions.known.clear();
        }
        let (newest, is_own_client) = (routing.directory.version(), request.is_of_ledger_client());
        let rerouting = &mut request.rerouting;
        (rerouting.version, rerouting.is_settled) =
            (rerouting.version.min(newest), proposed.is_none());
        if request.request.operation == SET_CREDIT_LIMITS
            && !is_own_client
            && !rerouting.moved.is_empty()
        {
            // Only a ledger client can resend events that are returned to it unexecuted,
            // so any other client's session is evicted.
            return RequestStep::reply(None);
        }
        request.split(routing)
    }
}
