//! Catch-up: reads entries that are no longer in memory back from the log for a follower that lags.
//!
//! - The number of reads is limited; a message beyond the limit is returned to the core, which tries again later.
//! - A message is sent only when all of its bytes are in memory.
//! - Later entries for the same follower wait behind a read: it would refuse them, and everything would be sent again.

use raft::ids::{Index, NodeId};
use raft::message::{Body, Message};
use rustc_hash::FxHashMap;

use crate::limits;

/// Reads in flight; one per shard.
#[derive(Debug, Default)]
pub struct CatchUp {
    next_token: u64,
    waiting: FxHashMap<u64, Waiting>,
    /// By the peer and group of a read: what is to follow it.
    behind: FxHashMap<(NodeId, u32), Behind>,
    /// Peers and groups whose message was returned to the core.
    given_back: Vec<(NodeId, u32)>,
}

/// A message that waits for its bytes.
#[derive(Debug)]
pub struct Waiting {
    /// The receiving node.
    pub to: NodeId,
    /// Of which group.
    pub slot: u32,
    /// The message.
    pub message: Message,
}

/// Appends that wait for an earlier one; no more than the leader may have in flight.
#[derive(Debug, Default)]
pub(crate) struct Behind {
    pub(crate) messages: Vec<Message>,
    /// The leader has begun elsewhere since: it no longer wants the rest of the earlier one.
    pub(crate) is_anew: bool,
    last: Index,
}

impl CatchUp {
    /// Keeps an append with entries if an earlier one for this follower waits for a read; otherwise returns the message.
    pub(crate) fn line_up(&mut self, to: NodeId, slot: u32, message: Message) -> Option<Message> {
        match (&message.body, self.behind.get_mut(&(to, slot))) {
            (Body::Append(append), Some(behind)) if append.count() > 0 => {
                if std::mem::replace(&mut behind.last, append.last) != append.prev.index {
                    behind.messages.clear();
                    behind.is_anew = true;
                }
                behind.messages.push(message);
                None
            }
            _ => Some(message),
        }
    }

    /// As [`CatchUp::done`], with the appends that waited behind it.
    pub(crate) fn finish(&mut self, token: u64) -> Option<(Waiting, Behind)> {
        let waiting = self.waiting.remove(&token)?;
        let behind = self.behind.remove(&(waiting.to, waiting.slot));
        Some((waiting, behind.unwrap_or_default()))
    }

    /// Whether no message waits for bytes or for a free read.
    #[must_use]
    pub fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.given_back.is_empty()
    }

    /// May another read be started?
    #[must_use]
    pub fn has_room(&self) -> bool {
        self.waiting.len() < limits::CATCH_UP_READS_MAX
    }

    /// Stores a message; its bytes must be requested under the returned token.
    pub fn wait(&mut self, waiting: Waiting) -> u64 {
        self.next_token += 1;
        if let Body::Append(append) = &waiting.message.body {
            self.behind
                .entry((waiting.to, waiting.slot))
                .or_default()
                .last = append.last;
        }
        self.waiting.insert(self.next_token, waiting);
        self.next_token
    }

    /// Records that a message was returned, so that the core is notified when it may try again.
    pub fn gave_back(&mut self, to: NodeId, slot: u32) {
        if !self.given_back.contains(&(to, slot)) {
            self.given_back.push((to, slot));
        }
    }

    /// The groups that may try again: as many as there are free reads.
    pub fn may_ask_again(&mut self) -> Vec<(NodeId, u32)> {
        let room = limits::CATCH_UP_READS_MAX.saturating_sub(self.waiting.len());
        let count = room.min(self.given_back.len());
        self.given_back.drain(..count).collect()
    }

    /// Takes the message whose read is done.
    pub fn done(&mut self, token: u64) -> Option<Waiting> {
        self.finish(token).map(|(waiting, _)| waiting)
    }
}
