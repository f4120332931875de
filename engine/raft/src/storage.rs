//! Tracks which of a replica's state is durable, which writes are in flight, and which messages
//! wait for them.
//!
//! - Persist requests are numbered, and the completion of one implies that of all earlier ones.
//! - `durable` never exceeds the end of the log. Truncating the log also caps every request in
//!   flight, so a late completion for an overwritten entry acknowledges nothing.
//! - A withheld message is released when the request that carries its term and vote has completed.

use core::hash::{Hash, Hasher};

use crate::effects::{Append, HardState, Made, Persist};
use crate::message::Message;
use crate::rare::Rare;
use crate::ring::Ring;
use machine::ids::{Index, NodeId, PersistSeq};

/// One replica's persist requests, and the messages that wait for them.
#[derive(Clone, Debug, Default)]
#[repr(C)]
pub(crate) struct Storage {
    durable: Index,
    /// The first index that the next request must append, or 0 if there are no new entries.
    append_from: Index,
    issued: PersistSeq,
    done: PersistSeq,
    /// The number of the request that carries the current term and vote.
    hard_state_seq: PersistSeq,
    hard_state_dirty: bool,
    made: Rare<(Index, Made)>,
    withheld: Rare<(PersistSeq, NodeId, Message)>,
    in_flight: Ring<(PersistSeq, Index), 2>,
}

impl Hash for Storage {
    /// Hashes request numbers relative to the latest one, so that the model checker merges states
    /// that differ only in how many requests came before.
    fn hash<H: Hasher>(&self, state: &mut H) {
        let ago = |seq: PersistSeq| self.issued.0 - seq.0.min(self.issued.0);
        (
            self.durable,
            self.append_from,
            ago(self.done),
            self.hard_state_dirty,
        )
            .hash(state);
        (ago(self.hard_state_seq).min(ago(self.done) + 1), &self.made).hash(state);
        for at in 0..self.in_flight.len() {
            self.in_flight
                .get(at)
                .map(|(seq, last)| (ago(*seq), last))
                .hash(state);
        }
        for (seq, to, message) in &self.withheld {
            (ago(*seq), to, message).hash(state);
        }
    }
}

impl Storage {
    /// Creates the state for a log that was read from disk, and is thus durable, up to `last`.
    pub(crate) fn restored(last: Index) -> Self {
        Self {
            durable: last,
            ..Self::default()
        }
    }

    pub(crate) fn durable(&self) -> Index {
        self.durable
    }

    /// Records that the term or vote has changed, and drops the messages that waited for the old
    /// values.
    pub(crate) fn hard_state_changed(&mut self) {
        self.hard_state_dirty = true;
        self.withheld.clear();
    }

    /// Returns whether the current term and vote are durable.
    pub(crate) fn holds_hard_state(&self) -> bool {
        !self.hard_state_dirty && self.hard_state_seq <= self.done
    }

    /// Records that entries were appended from `first` on, so that the next request persists them.
    pub(crate) fn appended(&mut self, first: Index) {
        if self.append_from == Index(0) || first < self.append_from {
            self.append_from = first;
        }
    }

    /// Records an entry that the leader created itself, so that the next request carries its
    /// content.
    pub(crate) fn made(&mut self, index: Index, made: Made) {
        self.made.push((index, made));
    }

    /// Records that the entries from `from` on were removed from the log.
    pub(crate) fn truncated(&mut self, from: Index) {
        let last = from.prev();
        self.durable = self.durable.min(last);
        self.cap(last);
        self.made.retain(|(index, _)| *index < from);
        if self.append_from >= from {
            self.append_from = Index(0);
        }
    }

    /// Records that the log is durable up to `last` without a persist request, for example through
    /// an installed snapshot.
    pub(crate) fn installed(&mut self, last: Index) {
        self.durable = self.durable.max(last);
        if self.append_from <= last {
            self.append_from = Index(0);
        }
        self.made.retain(|(index, _)| *index > last);
    }

    fn cap(&mut self, last: Index) {
        for (_, upto) in self.in_flight.iter_mut() {
            *upto = (*upto).min(last);
        }
    }

    /// Keeps a message until the present term and vote are durable.
    pub(crate) fn withhold(&mut self, to: NodeId, message: Message) {
        let seq = if self.hard_state_dirty {
            PersistSeq(self.issued.0 + 1)
        } else {
            self.hard_state_seq
        };
        // Keep one message of each kind per node, so that repeated requests do not pile up replies.
        let kind = core::mem::discriminant(&message.body);
        let same = |(_, node, old): &&mut (PersistSeq, NodeId, Message)| {
            *node == to && core::mem::discriminant(&old.body) == kind
        };
        match self.withheld.iter_mut().find(same) {
            Some(old) => *old = (seq, to, message),
            None => self.withheld.push((seq, to, message)),
        }
    }

    /// Returns whether there is state that needs a new persist request.
    pub(crate) fn wants(&self) -> bool {
        self.hard_state_dirty || self.append_from > Index(0)
    }

    /// Builds the persist request for everything that changed since the last one. It is constructed
    /// directly in `into`, to avoid a copy.
    #[inline]
    pub(crate) fn request(
        &mut self,
        hard_state: HardState,
        last: Index,
        into: &mut Option<Persist>,
    ) {
        self.issued.0 += 1;
        let seq = self.issued;
        let persist = into.insert(Persist {
            seq,
            hard_state: None,
            append: None,
        });
        if self.hard_state_dirty {
            persist.hard_state = Some(hard_state);
            self.hard_state_dirty = false;
            self.hard_state_seq = seq;
        }
        if self.append_from > Index(0) {
            persist.append = Some(Append {
                first: self.append_from,
                last,
                made: core::mem::take(&mut self.made),
            });
            self.append_from = Index(0);
            self.in_flight.push((seq, last));
        }
    }

    /// Records that the request `seq` and all earlier ones are durable.
    #[inline]
    pub(crate) fn persisted(&mut self, seq: PersistSeq) {
        assert!(seq <= self.issued, "only what was asked for completes");
        self.done = self.done.max(seq);
        while let Some((_, upto)) = self.in_flight.front().copied().filter(|(at, _)| *at <= seq) {
            self.in_flight.pop();
            self.durable = self.durable.max(upto);
        }
    }

    /// Returns whether any message waits for the term and vote to become durable.
    #[inline]
    pub(crate) fn withholds(&self) -> bool {
        !self.withheld.is_empty()
    }

    /// Moves the withheld messages whose persist request has completed to `send`.
    pub(crate) fn release(&mut self, send: &mut Vec<(NodeId, Message)>) {
        let done = self.done;
        self.withheld.edit(|withheld| {
            let released = withheld.extract_if(.., |(at, _, _)| *at <= done);
            send.extend(released.map(|(_, to, message)| (to, message)));
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn request(storage: &mut Storage, first: u64, last: u64) -> PersistSeq {
        storage.appended(Index(first));
        let mut persist = None;
        storage.request(HardState::default(), Index(last), &mut persist);
        persist.expect("something to append").seq
    }

    #[test]
    fn a_late_completion_for_an_overwritten_entry_acknowledges_nothing() {
        let mut storage = Storage::restored(Index(2));
        let old = request(&mut storage, 3, 5);
        storage.truncated(Index(4));
        let new = request(&mut storage, 4, 6);
        storage.persisted(old);
        assert_eq!(storage.durable(), Index(3));
        storage.persisted(new);
        assert_eq!(storage.durable(), Index(6));
    }

    #[test]
    fn a_later_completion_implies_the_earlier_ones() {
        let mut storage = Storage::restored(Index(0));
        request(&mut storage, 1, 1);
        request(&mut storage, 2, 4);
        let last = request(&mut storage, 5, 5);
        storage.persisted(last);
        assert_eq!(storage.durable(), Index(5));
    }
}
