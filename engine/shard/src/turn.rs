//! The six stages of a turn, and the deadlines that start one.

pub mod apply;
pub mod decide;
pub(crate) mod fresh_reads;
pub(crate) mod held_replies;
pub mod persist;
pub(crate) mod pulse;
pub mod receive;
pub mod replicate;
pub mod reply;
pub mod timers;

use std::collections::{BTreeMap, VecDeque};

use net::transport::Event;
use raft::effects::{Effects, Install};
use raft::ids::{NodeId, Time};
use raft::message::Message;
use wal::Lsn;

use crate::group::entry::Entry;
use crate::metrics::notice::Notices;
use crate::turn::fresh_reads::FreshReads;
use crate::turn::persist::{Persisted, WriteQueue};
use crate::turn::pulse::Pulses;
use crate::turn::receive::Waiting;
use crate::turn::reply::Replies;
use crate::turn::timers::Timers;

/// What the stages of a turn hand to each other, and to the next turn. One per shard; groups are named by their slots.
pub struct Turn {
    /// What must become durable.
    pub(crate) write_queue: WriteQueue,
    /// What must be sent.
    pub(crate) outbound: Vec<(NodeId, u32, Message)>,
    /// Answers to clients.
    pub(crate) replies: Replies,
    pub(crate) timers: Timers,
    pub(crate) pulses: Pulses,
    /// Of groups that are read without their leader.
    pub(crate) fresh_reads: BTreeMap<u32, FreshReads>,
    /// Reused for every drain of a group's core.
    pub(crate) effects: Effects,
    /// Entries in progress: the ones just proposed, or just received.
    pub(crate) stash: VecDeque<Entry>,
    /// Requests that wait to be proposed.
    pub(crate) waiting: Waiting,
    /// Groups with requests to propose or reads to confirm, in order of arrival.
    pub(crate) asking: Vec<u32>,
    /// Groups with something to apply or to read, in order of commitment.
    pub(crate) ready: Vec<u32>,
    /// Groups whose core has new input since the last call, each once.
    pub(crate) touched: Vec<u32>,
    /// States that groups' cores request.
    pub(crate) installs: Vec<(u32, Install)>,
    /// Events for the operator.
    pub(crate) notices: Notices,
    pub(crate) events: Vec<Event>,
    pub(crate) scratch: Vec<u8>,
    /// For a payload that is unpacked.
    pub(crate) unpacked: Vec<u8>,
    /// How often the transport had found no receive buffer by the last heartbeat.
    pub(crate) starved: u64,
    /// When the next heartbeat is due.
    pub(crate) next_heartbeat: Time,
    pub(crate) storage: Persisted,
    pub(crate) activity: Activity,
    /// Entries of the log may have become unneeded: check it although it has not grown.
    pub(crate) look_at_log: bool,
}

impl Turn {
    /// The state before the first turn of this many groups, with these events waiting.
    pub(crate) fn new(
        groups: usize,
        write_queue: WriteQueue,
        replies: Replies,
        notices: Notices,
        events: Vec<Event>,
        now: Time,
    ) -> Self {
        Self {
            outbound: Vec::new(),
            timers: Timers::new(groups),
            pulses: Pulses::new(groups),
            fresh_reads: BTreeMap::new(),
            effects: Effects::default(),
            stash: VecDeque::new(),
            waiting: Waiting {
                for_chapters: write_queue.snapshot_bytes > 0,
                ..Waiting::default()
            },
            asking: Vec::new(),
            ready: Vec::new(),
            touched: Vec::new(),
            installs: Vec::new(),
            scratch: Vec::new(),
            unpacked: Vec::new(),
            starved: 0,
            next_heartbeat: now,
            storage: Persisted::All,
            activity: Activity::default(),
            look_at_log: false,
            write_queue,
            replies,
            notices,
            events,
        }
    }
}

/// What the last turns had to do.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// Requests taken, records written and records durable at the end of the last turn, and whether they had grown.
    pub(crate) seen: (u64, Lsn, Lsn),
    pub(crate) is_new: bool,
    /// More than heartbeats arrived in this turn.
    pub(crate) has_news: bool,
    /// The last turn left no work behind, neither for the log nor for the peers.
    pub(crate) was_done: bool,
    /// When background work last had a turn in which no request waited, or had nothing to do.
    pub(crate) unhurried_at: Time,
}
