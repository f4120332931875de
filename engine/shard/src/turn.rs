//! The six stages of a *turn* (one pass of the event loop), and the timers that trigger a turn.

pub mod apply;
pub(crate) mod decide;
pub(crate) mod fresh_reads;
pub(crate) mod held_replies;
pub(crate) mod persist;
pub(crate) mod prefetch;
pub(crate) mod prepare;
pub(crate) mod pulse;
pub(crate) mod receive;
pub(crate) mod replicate;
pub mod reply;
pub(crate) mod timers;
mod unsent;

use std::collections::{BTreeMap, VecDeque};

use machine::ids::{NodeId, Time};
use net::transport::Event;
use raft::effects::{Effects, Install};
use raft::message::Message;
use wal::Lsn;

use crate::clock::Clock;
use crate::group::entry::Entry;
use crate::metrics::notice::Notices;
use crate::peers::commit_updates;
use crate::turn::fresh_reads::FreshReads;
use crate::turn::persist::{Persisted, WriteQueue};
use crate::turn::prepare::Preparation;
use crate::turn::pulse::Pulses;
use crate::turn::receive::Waiting;
use crate::turn::reply::Replies;
use crate::turn::timers::Timers;

/// The queues through which the stages of a turn pass work to each other and to the next turn. Each
/// shard has one, and groups are identified by their slots.
pub struct Turn {
    /// The entries and hard states that wait to become durable.
    pub(crate) write_queue: WriteQueue,
    /// The Raft messages that wait to be sent, each with its receiver and the group's slot.
    pub(crate) outbound: Vec<(NodeId, u32, Message)>,
    /// The earliest deadline at which a peer's delayed commit updates are sent in an envelope of their own.
    pub(crate) commit_updates_due: Option<Time>,
    /// The replies that wait to be sent to clients.
    pub(crate) replies: Replies,
    pub(crate) timers: Timers,
    pub(crate) pulses: Pulses,
    /// The state of quorum reads and reads with bounded staleness, for each group that has such
    /// reads.
    pub(crate) fresh_reads: BTreeMap<u32, FreshReads>,
    /// A scratch buffer that is reused whenever the effects of a Raft instance are drained.
    pub(crate) effects: Effects,
    /// The entries that were just proposed or received, which are held here until Raft has accepted
    /// them.
    pub(crate) stash: VecDeque<Entry>,
    /// The number and the bytes of the requests that wait to be proposed.
    pub(crate) waiting: Waiting,
    /// The groups with requests to propose or reads to confirm, in order of arrival.
    pub(crate) deciding: Vec<u32>,
    /// The groups that may be able to continue prefetching old history (past transfers that are not in
    /// memory), or whose horizon (the end of old history) is due to be moved.
    pub(crate) prefetching: std::collections::BTreeSet<u32>,
    /// The groups with entries to apply or confirmed reads to answer, in the order in which they
    /// became ready.
    pub(crate) ready: Vec<u32>,
    /// The groups whose Raft instance has received input since the last `Shard::take_touched`, each
    /// listed once.
    pub(crate) touched: Vec<u32>,
    /// The snapshots that the groups' Raft instances have requested from peers.
    pub(crate) installs: Vec<(u32, Install)>,
    /// The notices that wait to be reported to the operator.
    pub(crate) notices: Notices,
    pub(crate) events: Vec<Event>,
    pub(crate) scratch: Vec<u8>,
    pub(crate) preparation: Preparation,
    /// The transport's count of socket reads that found no free receive buffer, as of the last
    /// heartbeat.
    pub(crate) starved: u64,
    /// The time at which the next heartbeat is due.
    pub(crate) next_heartbeat: Time,
    pub(crate) storage: Persisted,
    pub(crate) activity: Activity,
    /// True if the log must be checked for truncation although it has not grown, because entries
    /// may have become unneeded.
    pub(crate) look_at_log: bool,
    /// True while another core of the node may still load a group that was split off one of this
    /// core's groups. Nothing is proposed and no loss is accepted meanwhile.
    pub(crate) awaits_other_cores: bool,
}

impl Turn {
    /// Creates the state before the first turn of a shard with `groups` groups. The first turn
    /// handles `events`.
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
            commit_updates_due: None,
            timers: Timers::new(groups),
            pulses: Pulses::new(groups),
            fresh_reads: BTreeMap::new(),
            effects: Effects::default(),
            stash: VecDeque::new(),
            waiting: Waiting {
                for_chapters: write_queue.snapshot_bytes > 0,
                ..Waiting::default()
            },
            deciding: Vec::new(),
            prefetching: Default::default(),
            ready: Vec::new(),
            touched: Vec::new(),
            installs: Vec::new(),
            scratch: Vec::new(),
            preparation: Preparation::default(),
            starved: 0,
            next_heartbeat: now,
            storage: Persisted::All,
            activity: Activity::default(),
            look_at_log: false,
            awaits_other_cores: false,
            write_queue,
            replies,
            notices,
            events,
        }
    }

    /// Returns whether the last turn has left no work in any queue.
    pub(crate) fn is_clear(&self) -> bool {
        self.activity.was_done
            && self.write_queue.is_idle()
            && self.outbound.is_empty()
            && self.deciding.is_empty()
            && self.prefetching.is_empty()
            && self.ready.is_empty()
            && self.installs.is_empty()
            && self.replies.is_clear()
    }

    pub(crate) fn has_due_commit_updates(&self, now: Time) -> bool {
        self.commit_updates_due.is_some_and(|due| due <= now)
    }

    /// Returns the time of the next timed event, which is a Raft timer, the heartbeat, the latest
    /// time for delayed commit updates, or a proposal that a state machine has scheduled.
    pub(crate) fn next_deadline(&mut self, clock: &impl Clock) -> Time {
        // Let the updates wait twice their delay, because sleeping for less than a millisecond costs the driver more
        // system calls than sending them does.
        let updates = (self.commit_updates_due).map(|due| due.plus(commit_updates::DELAY_NS));
        let timers = self.timers.earliest().into_iter().chain(updates);
        let wake = timers.fold(self.next_heartbeat, Time::min);
        self.next_pulse(clock).map_or(wake, |pulse| pulse.min(wake))
    }
}

/// A summary of the work in the last turns, which decides whether the shard is idle.
#[derive(Debug, Default)]
pub(crate) struct Activity {
    /// The number of requests and the log's appended and durable positions at the end of the last
    /// turn. `is_new` is true if that turn changed any of them.
    pub(crate) seen: (u64, Lsn, Lsn),
    pub(crate) is_new: bool,
    /// True if anything other than heartbeats arrived in this turn.
    pub(crate) has_news: bool,
    /// True if the last turn left no work behind for the log or for the peers.
    pub(crate) was_done: bool,
    /// The last time at which a turn was idle or no background work was pending.
    pub(crate) unhurried_at: Time,
}
