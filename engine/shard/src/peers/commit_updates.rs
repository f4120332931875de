//! Delays the commit updates for one peer. A *commit update* is an append message that carries only a new commit index.
//!
//! Sending such a message and waking its receiver costs as much as replicating a small request, and
//! under load the group's next append carries the same index a moment later.
//!
//! - An update is sent with the next envelope (batch of messages) for the peer. It gets an envelope of its own only
//!   after [`DELAY_NS`], or if a read on the peer waits for it.
//! - No later message of its group overtakes an update, so Raft sees only a slower network.

use std::collections::BTreeMap;

use machine::ids::{GroupId, Index, Time};
use raft::message::{Append, Body, Message};

/// The time for which a commit update waits for an envelope, in nanoseconds.
pub(crate) const DELAY_NS: u64 = 1_000_000;
/// If more than this many bytes of entries are newly committed, the commit update is sent without delay.
///
/// The followers then apply the entries at the same time as the leader, and are free to acknowledge the next append.
pub(crate) const COMMITTED_BYTES_MAX: usize = 256 * 1024;

/// The commit updates that wait for the next envelope on the current connection to one peer.
#[derive(Debug, Default)]
pub(crate) struct CommitUpdates {
    /// The newest update of each group.
    delayed: BTreeMap<GroupId, Message>,
    /// The deadline at which any waiting updates are sent in an envelope of their own.
    due: Option<Time>,
    /// For each group, the log index that must be committed before a quorum read on the peer can proceed.
    awaited: BTreeMap<GroupId, Index>,
}

impl CommitUpdates {
    /// Delays a message for which [`is_commit_update`] is true.
    pub(crate) fn delay(&mut self, group: GroupId, update: Message, now: Time) {
        if self.awaited.contains_key(&group) {
            self.due = Some(now);
        }
        self.due.get_or_insert(now.plus(DELAY_NS));
        self.note_commit(group, &update);
        self.delayed.insert(group, update);
    }

    /// Removes the group's delayed update because the message `next` is about to be sent. Returns the update if it must
    /// be sent before `next`, and `None` if `next` makes it redundant.
    pub(crate) fn take_before(&mut self, group: GroupId, next: &Message) -> Option<Message> {
        self.note_commit(group, next);
        let update = self.delayed.remove(&group)?;
        if self.delayed.is_empty() {
            self.due = None;
        }
        (commit_of(next) < commit_of(&update)).then_some(update)
    }

    /// Removes one update. The caller drains all updates into one envelope this way.
    pub(crate) fn pop(&mut self) -> Option<(GroupId, Message)> {
        self.due = None;
        self.delayed.pop_first()
    }

    /// Stops delaying the group's updates until one of them has announced that the log is committed up to `last`.
    /// `commit` is the present commit index.
    pub(crate) fn hurry(&mut self, group: GroupId, commit: Index, last: Index, now: Time) {
        if self.delayed.contains_key(&group) {
            self.due = Some(now);
        }
        if commit < last {
            self.awaited.insert(group, last);
        }
    }

    pub(crate) const fn due(&self) -> Option<Time> {
        self.due
    }

    fn note_commit(&mut self, group: GroupId, message: &Message) {
        let awaited = self.awaited.get(&group).copied();
        if awaited.is_some() && awaited <= commit_of(message) {
            self.awaited.remove(&group);
        }
    }
}

/// Returns whether a message tells its receiver nothing but the commit index, and asks for no reply.
pub(crate) fn is_commit_update(message: &Message) -> bool {
    let is_bare = |append: &Append| append.count() == 0 && !append.reply && !append.repaired;
    matches!(&message.body, Body::Append(append) if is_bare(append))
}

fn commit_of(message: &Message) -> Option<Index> {
    match &message.body {
        Body::Append(append) => Some(append.commit),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use machine::ids::{EntryId, GroupId, Index, Term, Time};
    use raft::message::{Append, Body, Message};

    use super::{CommitUpdates, DELAY_NS};

    fn message(body: Body) -> Message {
        let term = Term(1);
        Message { term, body }
    }

    fn append(commit: u64) -> Message {
        message(Body::Append(Append {
            prev: EntryId::default(),
            last: Index(0),
            runs: Default::default(),
            commit: Index(commit),
            round: 0,
            reply: false,
            repaired: false,
            configurations: Default::default(),
        }))
    }

    #[test]
    fn an_update_precedes_every_message_that_does_not_carry_its_index() {
        let (mut updates, group) = (CommitUpdates::default(), GroupId(3));
        let resign = message(Body::Resign);
        for (next, precedes) in [(resign, true), (append(4), true), (append(5), false)] {
            updates.delay(group, append(4), Time(0));
            updates.delay(group, append(5), Time(9));
            assert_eq!(updates.take_before(GroupId(2), &next), None);
            assert_eq!(updates.due(), Some(Time(DELAY_NS)));
            let first = updates.take_before(group, &next);
            assert_eq!(first, precedes.then(|| append(5)));
            assert_eq!(updates.due(), None);
        }
    }
}
