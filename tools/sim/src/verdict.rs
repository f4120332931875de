//! The guarantees that the simulator checks, and the ways in which a run can violate them.

use std::fmt;

use raft::invariants::Violation;
use thiserror::Error;

/// A group of a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Scope {
    /// The index of the cluster.
    pub cluster: usize,
    /// The number of the group within its cluster.
    pub group: u64,
}

impl Scope {
    pub(crate) const fn new(cluster: usize, group: u64) -> Self {
        Self { cluster, group }
    }
}

impl fmt::Display for Scope {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "group {} of cluster {}", self.group, self.cluster)
    }
}

/// A violation of a guarantee, with the details that locate it.
#[derive(Clone, Debug, PartialEq, Eq, Error)]
pub enum Broken {
    /// An invariant of Raft was violated.
    #[error("consensus: {scope}: {violation}")]
    Raft {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The invariant that was violated.
        violation: Violation,
    },
    /// A replica's term or one of its indexes decreased, or its vote changed within a term, while
    /// its process was running.
    #[error("no regress: {scope}: the {what} of node {node} went back from {before} to {after}")]
    Regress {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The number of the node.
        node: usize,
        /// The name of the value.
        what: &'static str,
        /// The earlier value.
        before: u64,
        /// The later value.
        after: u64,
    },
    /// A restarted replica lacks something that it knew to be durable.
    #[error(
        "durable: {scope}: node {node} lost its {what}, which was {before} before its restart and {after} after it"
    )]
    Forgot {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The number of the node.
        node: usize,
        /// The name of the value that was lost.
        what: &'static str,
        /// The value before the restart.
        before: u64,
        /// The value after the restart.
        after: u64,
    },
    /// A leader committed an entry of an earlier term by counting replicas.
    #[error(
        "own terms only: {scope}: node {node} committed entry {index} of an earlier term by counting replicas"
    )]
    CountedOldTerm {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The leader.
        node: usize,
        /// The index of the entry.
        index: u64,
    },
    /// A ledger is in a state that its rules forbid.
    #[error("the books are right: {scope}: at index {index}: {what}")]
    WrongBooks {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The index of the entry.
        index: u64,
        /// A description of the difference.
        what: String,
    },
    /// Two replicas applied different commands at one index.
    #[error(
        "one history: {scope}: node {node} applied a different command at index {index} than another replica"
    )]
    OtherCommand {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The node that applied the entry later.
        node: usize,
        /// The index of the entry.
        index: u64,
    },
    /// Two replicas have different state hashes after the same entry.
    #[error(
        "one state: {scope}: node {node} has a different digest after index {index} than another replica"
    )]
    OtherDigest {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The node that applied the entry later.
        node: usize,
        /// The index of the entry.
        index: u64,
    },
    /// Two replicas answer one command differently.
    #[error(
        "one answer: {scope}: node {node} gave a different reply at index {index} than another replica"
    )]
    OtherReply {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The node that applied the entry later.
        node: usize,
        /// The index of the entry.
        index: u64,
    },
    /// An entry was applied twice or out of order.
    #[error(
        "applied once, in order: {scope}: node {node} applied entry {index} after entry {last}"
    )]
    AppliedOutOfOrder {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The number of the node.
        node: usize,
        /// The index that was applied before.
        last: u64,
        /// The index that was applied after it.
        index: u64,
    },
    /// An acknowledged write is missing from the log, or differs from what was acknowledged.
    #[error(
        "nothing acknowledged is lost: {scope}: request {request}, acknowledged at index {index}: {how}"
    )]
    Acknowledged {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The number of the request.
        request: u64,
        /// The log index at which the request took effect.
        index: u64,
        /// A description of the problem.
        how: &'static str,
    },
    /// A request that was definitely refused is in the log.
    #[error(
        "nothing refused happens: {scope}: request {request} was refused, but is in the log at index {index}"
    )]
    Refused {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The number of the request.
        request: u64,
        /// The log index at which the request took effect.
        index: u64,
    },
    /// A read returned something other than the state at its index.
    #[error(
        "reads tell the truth: {scope}: request {request} returned something other than the state at index {index}"
    )]
    ReadWrong {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The number of the request.
        request: u64,
        /// The log index at which the request took effect.
        index: u64,
    },
    /// An operation was ordered before one that had been acknowledged before it began.
    #[error(
        "linearizable: {scope}: request {request} took effect at index {index}, but index {known} was acknowledged before it began"
    )]
    NotLinear {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The number of the request.
        request: u64,
        /// The log index at which the request took effect.
        index: u64,
        /// The highest index that was acknowledged before the request began.
        known: u64,
    },
    /// A cross-group transaction took effect in only some of its groups.
    #[error(
        "a chain is whole or absent: {scope} and others: only {there} of the {length} transfers of chain {chain:x} took effect"
    )]
    HalfAChain {
        /// One of the transaction's groups.
        scope: Scope,
        /// The number of the transaction.
        chain: u128,
        /// The number of its transfers that exist.
        there: u64,
        /// The total number of its transfers.
        length: u64,
    },
    /// Two groups of a cluster assigned the same timestamp, so that paging by time would skip a
    /// change.
    #[error(
        "timestamps are unique in a cluster: {scope} and another group both assigned the timestamp {timestamp}"
    )]
    TimestampTwice {
        /// One of the groups.
        scope: Scope,
        /// The timestamp.
        timestamp: u64,
    },
    /// Money was created or lost, or stayed reserved at the end.
    #[error("money is conserved: {scope}: debits and credits differ at node {node}")]
    NotConserved {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The number of the node.
        node: usize,
    },
    /// Replaying the committed log from the beginning gives a different state or reply.
    #[error(
        "the state follows from the history: {scope}: replaying the log gives a different result at index {index}"
    )]
    NotReproduced {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The first index with a difference.
        index: u64,
    },
    /// A replica has not converged with the others, although all faults have ended and the clients
    /// have stopped.
    #[error(
        "replicas become equal: {scope}: node {node} has not converged: its applied index is {applied}, and that of the first replica is {expected}"
    )]
    NotEqual {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The number of the node.
        node: usize,
        /// The replica's applied index.
        applied: u64,
        /// The applied index of the group's first replica.
        expected: u64,
    },
    /// A joining node became a voter before it had the log. It then raises the quorum size, but cannot
    /// help to form a quorum.
    #[error("it goes on: {scope}: node {id} became a voter before it had the log")]
    VotesEarly {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The joining node's id in the cluster.
        id: u32,
    },
    /// A membership change did not complete, although all faults have ended.
    #[error("it goes on: {scope}: the membership change is not complete after {waited_ms} ms")]
    NotMoved {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The time since the faults ended, in milliseconds.
        waited_ms: u64,
    },
    /// A group accepts no write, although all faults have ended.
    #[error(
        "it goes on: {scope}: no write was accepted within {waited_ms} ms after the last fault was healed"
    )]
    NotLive {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The time since the faults ended, in milliseconds.
        waited_ms: u64,
    },
    /// A request is not answered, although all faults have ended.
    #[error(
        "it answers: {scope}: request {request} has no answer {waited_ms} ms after the last fault was healed"
    )]
    Unanswered {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The number of the request.
        request: u64,
        /// The time that was waited, in milliseconds.
        waited_ms: u64,
    },
    /// A log cannot be opened after a fault that the node must survive.
    #[error("it starts again: node {node}, core {core}: {error}")]
    CannotOpen {
        /// The number of the node.
        node: usize,
        /// The number of the core.
        core: u16,
        /// The error message.
        error: String,
    },
    /// A process stopped itself without a fault of its disk.
    #[error("it stops only for its disk: node {node}, core {core} stopped without a disk fault")]
    Stopped {
        /// The number of the node.
        node: usize,
        /// The number of the core.
        core: u16,
    },
    /// A process did not stop when its log had failed.
    #[error(
        "it stops when its disk fails: node {node}, core {core} kept running after its log had failed"
    )]
    WentOn {
        /// The number of the node.
        node: usize,
        /// The number of the core.
        core: u16,
    },
    /// An election was won without the durable votes of a quorum.
    #[error(
        "votes are durable: {scope}: node {node} leads term {term} without the durable votes of a quorum"
    )]
    VotesNotKept {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The leader.
        node: usize,
        /// The leader's term.
        term: u64,
    },
    /// A queue grew beyond its bound.
    #[error(
        "queues are bounded: node {node}, core {core}: {what}: {size} exceeds the limit of {most}"
    )]
    Unbounded {
        /// The number of the node.
        node: usize,
        /// The number of the core.
        core: u16,
        /// The name of the queue.
        what: &'static str,
        /// The length of the queue.
        size: u64,
        /// The maximum length.
        most: u64,
    },
    /// A message could not be read by its receiver though no bit was flipped.
    #[error(
        "peers understand each other: node {node}, core {core} received {count} frames that it could not decode"
    )]
    Malformed {
        /// The number of the node.
        node: usize,
        /// The number of the core.
        core: u16,
        /// The number of unreadable frames.
        count: u64,
    },
    /// An entry that was applied is in no log, no sealed segment and not in the object store.
    #[error(
        "the past is within reach: {scope}: entry {index} is in no log, no sealed segment and no object store"
    )]
    OutOfReach {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The index of the entry.
        index: u64,
    },
    /// A log reports damage although its disk was not damaged.
    #[error(
        "no false alarms: node {node}, core {core} reported a damaged log, but its disk was not damaged"
    )]
    FalseAlarm {
        /// The number of the node.
        node: usize,
        /// The number of the core.
        core: u16,
    },
    /// A timestamp is not above all earlier ones.
    #[error(
        "time rises: {scope}: the timestamp {after} of entry {index} is not above {before}, in ledger {ledger}"
    )]
    TimeStoodStill {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The index of the entry.
        index: u64,
        /// The ledger, or 0 for all ledgers of the group together.
        ledger: u32,
        /// The highest earlier timestamp.
        before: u64,
        /// The timestamp that was assigned.
        after: u64,
    },
    /// The time in an entry disagrees with the majority of the cluster's clocks.
    #[error(
        "time is the majority's: {scope}: entry {index} has the time {time}, but most clocks showed {right}"
    )]
    WrongTime {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The index of the entry.
        index: u64,
        /// The time in the entry.
        time: u64,
        /// The time of the majority's clocks when the entry was applied.
        right: u64,
    },
    /// A replica's cache of recent entries exceeds its limit. Only applied and durable entries count.
    #[error(
        "memory is bounded: {scope}: node {node} keeps {bytes} bytes of applied and durable entries in memory, but the limit is {most}"
    )]
    Hoards {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The node of the replica.
        node: usize,
        /// The memory in use, in bytes.
        bytes: u64,
        /// The limit in bytes.
        most: u64,
    },
    /// A replica changed although its shard did not report it as touched.
    #[error(
        "every change is noticed: {scope}: node {node} changed its replica's {what} without reporting the change"
    )]
    Unnoticed {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The node of the replica.
        node: usize,
        /// The name of the value that changed.
        what: &'static str,
    },
    /// A state machine uses more memory than its committed commands justify.
    #[error(
        "memory follows what was agreed: {scope}: node {node}: the state holds {bytes} bytes, but its budget is {most}"
    )]
    StateOverBudget {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The node that runs the state machine.
        node: usize,
        /// The memory in use, in bytes.
        bytes: u64,
        /// The limit in bytes.
        most: u64,
    },
    /// A process exceeds its memory budget.
    #[error(
        "memory is bounded: the process of node {node} holds {bytes} bytes, but its budget is {most}"
    )]
    OverBudget {
        /// The node of the process.
        node: usize,
        /// The memory in use, in bytes.
        bytes: u64,
        /// The limit in bytes.
        most: u64,
    },
    /// Two nodes have segments of the same range whose contents differ.
    #[error(
        "sealed files are the same everywhere: {scope}: nodes {node} and {other} have different contents in their segments of the entries {first}..={last}"
    )]
    SealedApart {
        /// The group in which the violation occurred.
        scope: Scope,
        /// One node.
        node: usize,
        /// The node that sealed the range first.
        other: usize,
        /// The first index of the range.
        first: u64,
        /// The last index of the range.
        last: u64,
    },
    /// The bytes of a sealed segment have changed.
    #[error(
        "sealed is sealed: {scope}: node {node}: the bytes of the segment that begins at index {first} have changed"
    )]
    SealedChanged {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The node of the file.
        node: usize,
        /// The first index in the file.
        first: u64,
    },
    /// A sealed entry differs from the committed one.
    #[error(
        "sealed is what was agreed: {scope}: node {node}: the sealed entry {index} differs from the committed one"
    )]
    SealedOtherwise {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The node that sealed the entry, or `usize::MAX` for the object store.
        node: usize,
        /// The index of the entry.
        index: u64,
    },
    /// The log says that an entry is in the object store, but it is not.
    #[error(
        "stored is stored: {scope}: node {node} records entry {index} as uploaded, but no manifest lists it"
    )]
    NotStored {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The node.
        node: usize,
        /// The index of the entry.
        index: u64,
    },
    /// A manifest, or a file that it names, cannot be read back from the object store.
    #[error("stored is stored: cluster {cluster}: {why}")]
    StoreUnreadable {
        /// The cluster of the store.
        cluster: usize,
        /// The error message.
        why: String,
    },
    /// A node returned entries of a group's archived log that differ from the committed entries.
    #[error("the past is told as it was: {scope}: request {request}: {how}")]
    ToldWrong {
        /// The group in which the violation occurred.
        scope: Scope,
        /// The number of the request.
        request: u64,
        /// A description of the problem.
        how: &'static str,
    },
    /// Two different objects are encrypted with the same key and nonce.
    #[error("a nonce serves once: cluster {cluster}: {why}")]
    NonceTwice {
        /// The cluster of the store.
        cluster: usize,
        /// A description of one of the objects.
        why: String,
    },
    /// An assertion in the production code failed, or a check failed that has no variant of its own.
    #[error("no assertion fails: {0}")]
    Panicked(String),
    /// Two runs of the same seed gave these different trace hashes.
    #[error("one seed, one run: two runs gave the trace hashes {0:016x} and {1:016x}")]
    NotDeterministic(u64, u64),
    /// The network's delays differ from those of the topology.
    #[error(
        "the map holds: a round trip from {from} to {to} should take {injected_us} us, but took {observed_us} us"
    )]
    OffTheMap {
        /// The name of the first site.
        from: String,
        /// The name of the second site.
        to: String,
        /// The round-trip time according to the topology, in microseconds.
        injected_us: u64,
        /// The observed round-trip time, in microseconds.
        observed_us: u64,
    },
}

impl Broken {
    /// Returns the group that the violation concerns, if it names one.
    #[must_use]
    pub(crate) fn scope(&self) -> Option<Scope> {
        match self {
            Self::Raft { scope, .. }
            | Self::Regress { scope, .. }
            | Self::Forgot { scope, .. }
            | Self::CountedOldTerm { scope, .. }
            | Self::WrongBooks { scope, .. }
            | Self::OtherCommand { scope, .. }
            | Self::OtherDigest { scope, .. }
            | Self::OtherReply { scope, .. }
            | Self::AppliedOutOfOrder { scope, .. }
            | Self::Acknowledged { scope, .. }
            | Self::Refused { scope, .. }
            | Self::ReadWrong { scope, .. }
            | Self::NotLinear { scope, .. }
            | Self::NotConserved { scope, .. }
            | Self::HalfAChain { scope, .. }
            | Self::TimestampTwice { scope, .. }
            | Self::NotReproduced { scope, .. }
            | Self::NotEqual { scope, .. }
            | Self::NotMoved { scope, .. }
            | Self::VotesEarly { scope, .. }
            | Self::NotLive { scope, .. }
            | Self::Unanswered { scope, .. }
            | Self::VotesNotKept { scope, .. }
            | Self::OutOfReach { scope, .. }
            | Self::TimeStoodStill { scope, .. }
            | Self::WrongTime { scope, .. }
            | Self::Hoards { scope, .. }
            | Self::Unnoticed { scope, .. }
            | Self::SealedApart { scope, .. }
            | Self::SealedChanged { scope, .. }
            | Self::SealedOtherwise { scope, .. }
            | Self::NotStored { scope, .. }
            | Self::ToldWrong { scope, .. } => Some(*scope),
            _ => None,
        }
    }
}
