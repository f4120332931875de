//! Catch-up: when a lagging follower needs entries that are no longer in memory, the leader reads them from the log.
//!
//! - The number of concurrent reads is limited. A message beyond the limit is returned to Raft,
//!   which retries later.
//! - A message is sent only when all of its entries are in memory.
//! - Later appends for the same follower wait until the read has finished. The follower would
//!   reject them if they arrived first, and everything would be sent again.
//! - Waiting appends are merged into one. Their entries may be evicted from memory meanwhile, and a separate log read
//!   for each small append would keep the follower behind for as long as the load lasts.

use machine::ids::{Index, NodeId};
use raft::message::{Append, Body, Message};
use rustc_hash::FxHashMap;

use crate::limits;

/// One shard's append messages that wait for their entries to be read from the log.
#[derive(Debug, Default)]
pub(crate) struct CatchUp {
    next_token: u64,
    waiting: FxHashMap<u64, Waiting>,
    /// For each follower and slot with a read in progress, the appends that must be sent after it.
    behind: FxHashMap<(NodeId, u32), Behind>,
    /// The followers and slots whose message could not be sent and was returned to Raft.
    given_back: Vec<(NodeId, u32)>,
}

/// An append message that waits for its entries to be read from the log.
#[derive(Debug)]
pub(crate) struct Waiting {
    /// The receiving node.
    pub to: NodeId,
    /// The slot of the group to which the message belongs.
    pub slot: u32,
    /// The message to send once its entries have been read.
    pub message: Message,
}

/// The appends that wait for an earlier append to the same follower. Raft's limit on messages in
/// flight bounds their number.
#[derive(Debug, Default)]
pub(crate) struct Behind {
    pub(crate) messages: Vec<Message>,
    /// True if the leader has since restarted replication at another index, so that the rest of the
    /// earlier append is obsolete.
    pub(crate) is_anew: bool,
    last: Index,
}

impl CatchUp {
    /// Queues an append with entries if an earlier append to the same follower waits for a log
    /// read. Otherwise returns the message, which can be sent now.
    pub(crate) fn line_up(&mut self, to: NodeId, slot: u32, message: Message) -> Option<Message> {
        match (&message.body, self.behind.get_mut(&(to, slot))) {
            (Body::Append(append), Some(behind)) if append.count() > 0 => {
                if std::mem::replace(&mut behind.last, append.last) != append.prev.index {
                    behind.messages.clear();
                    behind.is_anew = true;
                }
                let last = behind.messages.last_mut();
                if !last.is_some_and(|last| join(last, &message)) {
                    behind.messages.push(message);
                }
                None
            }
            _ => Some(message),
        }
    }

    /// Does the same as [`CatchUp::done`], and also returns the appends that were queued after the
    /// message.
    pub(crate) fn finish(&mut self, token: u64) -> Option<(Waiting, Behind)> {
        let waiting = self.waiting.remove(&token)?;
        let behind = self.behind.remove(&(waiting.to, waiting.slot));
        Some((waiting, behind.unwrap_or_default()))
    }

    /// Returns whether no message waits for a log read or for the chance to start one.
    #[must_use]
    pub(crate) fn is_idle(&self) -> bool {
        self.waiting.is_empty() && self.given_back.is_empty()
    }

    /// Returns the followers and slots with a read in progress.
    pub(crate) fn loading(&self) -> impl Iterator<Item = (NodeId, u32)> {
        self.behind.keys().copied()
    }

    /// Returns whether another log read may be started.
    #[must_use]
    pub(crate) fn has_room(&self) -> bool {
        self.waiting.len() < limits::CATCH_UP_READS_MAX
    }

    /// Stores a message until its entries are read. The caller must start the log read with the
    /// returned token.
    pub(crate) fn wait(&mut self, waiting: Waiting) -> u64 {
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

    /// Records that a message was returned to Raft unsent, so that Raft can be notified when it may
    /// retry.
    pub(crate) fn gave_back(&mut self, to: NodeId, slot: u32) {
        if !self.given_back.contains(&(to, slot)) {
            self.given_back.push((to, slot));
        }
    }

    /// Returns the followers and slots for which Raft may retry a returned message, at most as many
    /// as reads can be started.
    pub(crate) fn may_ask_again(&mut self) -> Vec<(NodeId, u32)> {
        let room = limits::CATCH_UP_READS_MAX.saturating_sub(self.waiting.len());
        let count = room.min(self.given_back.len());
        self.given_back.drain(..count).collect()
    }

    /// Removes and returns the message whose log read has finished.
    pub(crate) fn done(&mut self, token: u64) -> Option<Waiting> {
        self.finish(token).map(|(waiting, _)| waiting)
    }
}

/// Merges `next` into the append `front`, if its entries continue the last term of `front` and the result is not too
/// large. Otherwise changes nothing and returns false.
fn join(front: &mut Message, next: &Message) -> bool {
    let (Body::Append(joined), Body::Append(append)) = (&mut front.body, &next.body) else {
        return false;
    };
    let is_plain = |append: &Append| append.configurations.is_empty() && !append.repaired;
    let continues = front.term == next.term
        && joined.last == append.prev.index
        && matches!(append.runs.as_slice(), [run] if run.term == append.prev.term);
    let fits = joined.count() + append.count() <= u64::from(limits::APPEND_ENTRIES_MAX);
    if !(continues && fits && is_plain(joined) && is_plain(append)) {
        return false;
    }
    (joined.last, joined.commit, joined.round) = (append.last, append.commit, append.round);
    joined.reply |= append.reply;
    true
}

#[cfg(test)]
mod tests {
    use machine::ids::{EntryId, Term};
    use raft::message::Runs;

    use super::*;

    const TO: NodeId = NodeId(2);

    /// Returns an append of the entries `first..=last`. Those from the index 3,000 on have the term 2.
    fn append(first: u64, last: u64) -> Message {
        let id = |index| EntryId {
            term: Term(1 + index / 3_000),
            index: Index(index),
        };
        let mut runs = Runs::default();
        runs.push(id(first));
        let body = Body::Append(Append {
            prev: id(first - 1),
            last: Index(last),
            runs,
            commit: Index(last - 1),
            round: last,
            reply: (first..=last).contains(&700),
            repaired: false,
            configurations: Default::default(),
        });
        let term = Term(2);
        Message { term, body }
    }

    #[test]
    fn small_appends_behind_a_read_need_few_further_reads() {
        let mut catch_up = CatchUp::default();
        let token = catch_up.wait(Waiting {
            to: TO,
            slot: 0,
            message: append(1, 100),
        });
        for index in 101..3_100 {
            assert_eq!(catch_up.line_up(TO, 0, append(index, index)), None);
        }
        let (_, behind) = catch_up.finish(token).unwrap();
        let joined = [(101, 1_124), (1_125, 2_148), (2_149, 2_999), (3_000, 3_099)];
        let joined = joined.map(|(first, last)| append(first, last));
        assert_eq!(behind.messages, joined);
    }
}
