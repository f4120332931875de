//! Tracks cross-group transactions in the stream of changes, so that a reader never stops in the middle of one. A
//! *part* is a transaction's rows in one group.
//!
//! A *page* is a batch of changes and new accounts that was read from one group. It does not say which of them belong
//! to a transaction. The stream therefore asks that group for the transactions on the page, and then asks all groups
//! for the timestamps of their parts. Once the stream has returned a change of one part, each group *owes* the changes
//! up to the end of its own part, which means that the reader must not stop before them.
//!
//! - A reader's position stores none of this. If a reader begins within a transaction, the earlier parts count as read.
//! - A reader may lack the right to see a part, so a group also stops owing if its page does not contain the owed
//!   changes.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use ledger::account::Account;
use ledger::change::Change;
use ledger::cut::{self, Span};
use ledger::directory::Directory;
use ledger::instruction::operation::GET_CUT;
use ledger::limits::EVENTS_MAX;
use machine::ids::GroupId;
use node::client::ClientError;
use zerocopy::little_endian::U128;

use crate::service::changes::Source;

/// The groups of a transaction, each with the timestamp of its last row.
type Ends = Arc<[(usize, u64)]>;

/// The stream's progress in one group, in timestamps.
#[derive(Debug, Default)]
struct Progress {
    /// The parts of transactions that the stream has not finished, keyed by their last timestamps. Each value has the
    /// part's first timestamp.
    ahead: BTreeMap<u64, (u64, Ends)>,
    /// The stream has passed all of the group's changes up to this time.
    passed: u64,
    /// The last timestamp of the latest part that is known to be committed. `posted_at_read` is the value that this
    /// field had when the group's page was read.
    posted: u64,
    posted_at_read: u64,
}

impl Progress {
    fn pass(&mut self, time: u64) {
        self.passed = self.passed.max(time);
        while let Some(part) = self.ahead.first_entry().filter(|it| *it.key() <= time) {
            part.remove();
        }
    }
}

/// What a stream knows about the transactions on its pages.
#[derive(Debug, Default)]
pub(super) struct Parts {
    /// The numbers of the transactions whose parts have yet to be located.
    listed: BTreeSet<u128>,
    groups: BTreeMap<usize, Progress>,
    /// For each group, the timestamp up to which its changes must be returned to complete the transactions that have
    /// begun.
    owed: BTreeMap<usize, u64>,
}

impl Parts {
    /// Records that a group's page is about to be read. The page will include all parts that are known to be committed
    /// by now.
    pub(super) fn begin_page(&mut self, group: usize) {
        if let Some(own) = self.groups.get_mut(&group) {
            own.posted_at_read = own.posted;
        }
    }

    /// Asks a group for the transactions to which these changes of its page belong.
    pub(super) fn list<'a>(
        &mut self,
        source: &mut impl Source,
        group: GroupId,
        changes: impl Iterator<Item = &'a Change>,
    ) -> Result<(), ClientError> {
        let rows = changes.map(|change| (change.number.get(), change.event.timestamp.get()));
        let rows = Vec::from_iter(rows.filter(|(_, time)| *time > 0));
        // The group scans all rows between two timestamps, so start a new range after each long run of rows that the
        // reader does not see.
        for run in rows.chunk_by(|one, next| next.0.saturating_sub(one.0) <= EVENTS_MAX as u64) {
            let span = Span::new(run[0].1, run[run.len() - 1].1);
            self.ask(source, group, &cut::posted(span))?;
        }
        Ok(())
    }

    /// Asks a group which cross-group transactions created the accounts on its page.
    pub(super) fn list_creators<'a>(
        &mut self,
        source: &mut impl Source,
        group: GroupId,
        accounts: impl Iterator<Item = &'a Account>,
    ) -> Result<(), ClientError> {
        for ids in Vec::from_iter(accounts.map(|account| account.id.get())).chunks(EVENTS_MAX) {
            self.ask(source, group, &cut::creators(ids))?;
        }
        Ok(())
    }

    fn ask(
        &mut self,
        source: &mut impl Source,
        group: GroupId,
        question: &[u8],
    ) -> Result<(), ClientError> {
        match source.records::<U128>(group, GET_CUT, question) {
            Err(error) if error.is_unknown_operation() => {}
            numbers => self.listed.extend(numbers?.iter().map(|one| one.get())),
        }
        Ok(())
    }

    pub(super) fn has_listed(&self) -> bool {
        !self.listed.is_empty()
    }

    /// Asks all groups for their parts of the listed transactions. A group answers when it has posted them.
    pub(super) fn locate(
        &mut self,
        source: &mut impl Source,
        directory: &Directory,
    ) -> Result<(), ClientError> {
        for numbers in Vec::from_iter(self.listed.iter().copied()).chunks(EVENTS_MAX) {
            let (body, mut parts) = (cut::ended_parts(numbers), vec![Vec::new(); numbers.len()]);
            for group in 0..directory.groups() {
                let spans = match source.records::<Span>(GroupId(group), GET_CUT, &body) {
                    Err(error) if error.is_unknown_operation() => continue,
                    spans => spans?,
                };
                // The rows that a group has inherited in a split are in its parent group's stream.
                let own_times = directory.born_at(group) + 1..Span::OPEN.first.get();
                for (parts, span) in parts.iter_mut().zip(spans) {
                    let is_own = own_times.contains(&span.first.get());
                    parts.extend(is_own.then_some((group as usize, span)));
                }
            }
            parts.iter().for_each(|parts| self.add(parts));
        }
        self.listed.clear();
        Ok(())
    }

    fn add(&mut self, parts: &[(usize, Span)]) {
        let ends = Ends::from_iter(parts.iter().map(|(group, span)| (*group, span.last.get())));
        for (group, span) in parts {
            let (own, last) = (self.groups.entry(*group).or_default(), span.last.get());
            own.posted = own.posted.max(last);
            if last > own.passed {
                own.ahead
                    .insert(last, (span.first.get(), Arc::clone(&ends)));
            }
        }
    }

    /// Finds the transaction that contains the group's change with this timestamp. Returns the last timestamp of each
    /// of that transaction's parts.
    fn transaction_at(&self, group: usize, time: u64) -> Option<&Ends> {
        let (_, (first, ends)) = self.groups.get(&group)?.ahead.range(time..).next()?;
        (*first <= time).then_some(ends)
    }

    fn is_unread(&self, group: usize, last: u64) -> bool {
        let own = self.groups.get(&group);
        own.is_some_and(|own| last > own.passed.max(own.posted_at_read))
    }

    /// Returns the groups whose pages may lack their part of this change's transaction, because they were read before
    /// that part was committed.
    pub(super) fn unread_with(&self, group: usize, time: u64) -> Vec<usize> {
        let ends = self.transaction_at(group, time);
        let unread = (ends.into_iter().flat_map(|ends| ends.iter()))
            .filter(|(other, last)| self.is_unread(*other, *last));
        unread.map(|(other, _)| *other).collect()
    }

    /// Returns whether a partly returned transaction needs changes that this group may have committed after its page
    /// was read.
    pub(super) fn owes_unread(&self, group: usize) -> bool {
        (self.owed.get(&group)).is_some_and(|last| self.is_unread(group, *last))
    }

    pub(super) fn owes(&self, group: usize) -> bool {
        self.owed.contains_key(&group)
    }

    /// Notes that the stream returns a group's event with this timestamp. Returns whether the event belongs to a
    /// transaction.
    pub(super) fn pass(&mut self, group: usize, time: u64) -> bool {
        let ends = self.transaction_at(group, time).cloned();
        for (other, last) in ends.iter().flat_map(|ends| ends.iter()) {
            let owed = self.owed.entry(*other).or_default();
            *owed = (*owed).max(*last);
        }
        if let Some(own) = self.groups.get_mut(&group) {
            own.pass(time);
        }
        ends.is_some()
    }

    /// Stops waiting for the groups that have no more changes of any partly returned transaction. Returns whether all
    /// such transactions are now complete.
    ///
    /// `next` gives the timestamp of a group's next event, 0 if that is unknown, or `None` if the group has no further
    /// event.
    pub(super) fn settle(&mut self, next: impl Fn(usize) -> Option<u64>) -> bool {
        self.owed.retain(|group, last| {
            let own = self.groups.entry(*group).or_default();
            let is_over = match next(*group) {
                _ if own.passed >= *last => true,
                Some(time) => time > *last,
                None => own.posted_at_read >= *last,
            };
            if is_over {
                own.pass(*last);
            }
            !is_over
        });
        self.owed.is_empty()
    }
}
