//! The steps that move ledgers from one group to another, and the check for writes that still arrive at
//! the former group.
//!
//! ```text
//! group 0: propose --> the former group: release --> the new group: adopt --> group 0: publish
//!                                |
//!                                +-- a ledger has accounts, and it is no split --> group 0: withdraw
//! ```
//!
//! Each group may assign only certain timestamps, called its *lane*. If the new group of a split takes over timestamps
//! of a third group, that group gives them up before the release.
//!
//! Every step can be repeated at any later time. A group that refuses to give up a ledger because it
//! has accounts need not record that refusal: accounts never leave their ledger, so a retry is refused
//! too.

use std::collections::BTreeSet;
use std::sync::Arc;

use journal::inventory::VOLUME_CHILDREN;
use rules::rights::Right;

use crate::records::directory::{Directory, Listing, Reassignment, Step, StepStatus};
use crate::records::limits::Limits;
use crate::records::mutants::{Mutant, is_planted};
use crate::records::transfer::{Transfer, TransferFlags};
use crate::tables::books::Books;
use crate::tables::definitions::Definitions;
use crate::tables::former_accounts::{FormerAccount, FormerAccounts};
use crate::tables::limit_table::{LimitState, VACANT};
use crate::tables::ownership::{Inherited, OwnLedgers};
use crate::tables::partners::Partners;

/// An open transaction of at least this age counts as stalled, that is, as waiting for a group or a
/// region that is down.
const STALLED_NS: u64 = 1_000_000_000;

fn omits_ledger(event: &Transfer) -> bool {
    event.ledger == 0 && event.flags().has(TransferFlags::RESOLVING)
}

impl Books {
    /// Executes a step at the time `now`. Returns its status, and this group's version of the directory, which maps
    /// ledgers to groups.
    pub(crate) fn reassign(
        &mut self,
        step: Step,
        next: &Directory,
        now: u64,
    ) -> (StepStatus, Directory) {
        let own = self.ownership.own.as_ref().map(|own| &own.directory);
        let known = own.filter(|own| own.version() >= next.version());
        match (step, known) {
            (Step::Propose, _) => return (self.propose(next, now), next.clone()),
            (Step::NarrowLane, _) => return self.narrow_lane(next, now),
            (Step::Release | Step::Adopt, Some(own)) => {
                return (StepStatus::Done, own.at(next.version()));
            }
            (Step::Release, None) => return self.release_ledgers(next, now),
            (Step::Adopt, None) => {
                self.ownership.own = Some(OwnLedgers::new(next.last().to, next.clone()))
            }
            (Step::ShareLess, _) => self.share_at_most(next),
            (Step::Publish | Step::Withdraw, _) => {
                let is_next =
                    |one: &mut Directory| one.version() == next.version() && one.has(next);
                if let Some(listing) = &mut self.ownership.listing
                    && listing.proposed.take_if(is_next).is_some()
                    && step == Step::Publish
                {
                    listing.published = next.clone();
                    // The former group has proved that these ledgers had no accounts, and has dropped their states.
                    let last = next.last();
                    for ledger in last.ledgers.iter().filter(|_| !last.is_split) {
                        self.definitions.accept_correction(*ledger);
                    }
                }
            }
        }
        (StepStatus::Done, next.clone())
    }

    /// Gives up the timestamps that the directory `next` assigns to related groups (those split off the same original
    /// group).
    ///
    /// Returns `next` with the time after which this group uses none of these timestamps.
    fn narrow_lane(&mut self, next: &Directory, now: u64) -> (StepStatus, Directory) {
        let table = &mut self.ownership;
        // If this group knows of no split, it has lost a split in a data loss, and must repeat that split first.
        let own = (table.own.as_ref()).filter(|own| own.member.members > 1);
        let Some(own) = own.filter(|_| self.features.exclusive_lanes) else {
            return (StepStatus::Busy, next.clone());
        };
        table.lane_halvings = table.lane_halvings.max(next.member(own.group).halvings());
        let last = next.last();
        let dated = next.clone().dated(now, last.first_chapter, last.volumes);
        (StepStatus::Done, dated)
    }

    fn share_at_most(&mut self, other: &Directory) {
        if let Some(own) = &mut self.ownership.own
            && let Some(lowered) = own.directory.sharing_at_most(other)
        {
            *own = OwnLedgers::new(own.group, lowered);
        }
        if let Some(listing) = &mut self.ownership.listing
            && let Some(lowered) = listing.published.sharing_at_most(other)
        {
            listing.published = lowered;
        }
    }

    fn propose(&mut self, next: &Directory, now: u64) -> StepStatus {
        let first = || Listing {
            published: next.at(0),
            proposed: None,
        };
        let Listing {
            published,
            proposed,
        } = self.ownership.listing.clone().unwrap_or_else(first);
        if proposed.as_ref().unwrap_or(&published).has(next) {
            return StepStatus::Done;
        }
        if proposed.is_some() || published != next.at(next.version() - 1) {
            return StepStatus::Busy;
        }
        let are_parted = |ledgers: &_| next.parts(ledgers);
        // A split that carries a timestamp was committed earlier, and group 0 repeats it after a loss of data. The
        // rules that allowed the split may have been lost too, so only a new split is checked against the rules.
        let is_new = next.last().time == 0;
        if is_new
            && (self.rules.editions()).any(|one| one.policy().total_over(are_parted).is_some())
        {
            return StepStatus::PartsTotal;
        }
        // A proposal lists the files that both groups share only when it repeats a split that this group has lost.
        let proposed = Some(next.clone().dated(
            now,
            next.last().first_chapter,
            next.last().volumes,
        ));
        self.ownership.listing = Some(Listing {
            published,
            proposed,
        });
        StepStatus::Done
    }

    fn release_ledgers(&mut self, next: &Directory, now: u64) -> (StepStatus, Directory) {
        let last = next.last();
        // The new group stores the shared chapters under this group's name. If this group wrote other chapters
        // with those numbers, each group's files would hide the other's.
        let chapters = self
            .transfers
            .rows()
            .old()
            .reader
            .chapter_of(self.transfers.len());
        if last.is_split && chapters < last.volumes * VOLUME_CHILDREN {
            return (StepStatus::LacksSharedHistory, next.clone());
        }
        let leaves = |ledger: u32| last.ledgers.binary_search(&ledger).is_ok();
        // The index of accounts can be searched for only one ledger at a time, so several ledgers need
        // the wildcard 0.
        let only = if last.ledgers.len() == 1 {
            last.ledgers[0]
        } else {
            0
        };
        let open = &self.transactions;
        // Accounts have their `ledger` field at the same offset as transfers, so this also finds
        // transactions that create accounts.
        let intents = open.since.keys().filter_map(|one| open.intents.get(*one));
        let intents = Vec::from_iter(
            intents.filter(|intent| intent.events.iter().any(|event| leaves(event.ledger.get()))),
        );
        if last.is_split {
            // A split must not make local writes wait for another region, nor make any write wait for a
            // stalled transaction.
            let is_stalled = intents
                .iter()
                .any(|one| now.saturating_sub(one.head.since.get()) >= STALLED_NS);
            let kept = (!is_stalled).then(|| OwnLedgers::new(last.from, next.clone()));
            let is_local = intents
                .iter()
                .all(|one| one.head.first_group.get() >> 32 == 0);
            self.ownership.paying_remote = kept.clone().filter(|_| !is_local);
            if self.features.draining_splits && self.ownership.staying.is_none() {
                self.ownership.draining = kept.filter(|_| is_local);
            } else if is_local && !is_stalled {
                self.ownership.staying = kept;
            }
        } else if self
            .accounts
            .candidates(0..self.accounts.len(), only, 0)
            .any(|(_, one)| leaves(one.ledger))
        {
            return (StepStatus::HasAccounts, next.clone());
        }
        if open.has_reservations() || !intents.is_empty() {
            return (StepStatus::Busy, next.clone());
        }
        let (first_chapter, volumes) = self.shared_files(last);
        (self.ledger_states).retain(|ledger| last.is_split || !leaves(ledger));
        let next = next.clone().dated(now, first_chapter, volumes);
        self.ownership.own = Some(OwnLedgers::new(last.from, next.clone()));
        (self.ownership.staying, self.ownership.draining) = (None, None);
        self.ownership.has_foreign_accounts = last.is_split;
        self.ownership.last_account = self.last_account_timestamp();
        self.freeze_foreign_pendings();
        (StepStatus::Done, next)
    }

    /// Returns the number of the first chapter that the new group does not share with this group, and the number of
    /// index volumes before that chapter.
    ///
    /// A repeated split keeps the values of its first execution.
    fn shared_files(&self, split: &Reassignment) -> (u64, u64) {
        let table = self.transfers.rows();
        match split.volumes {
            0 => (
                table.chapter_set().number_at(table.old().rows()),
                table.old().chapters() / VOLUME_CHILDREN,
            ),
            volumes => (split.first_chapter, volumes),
        }
    }

    /// Completes the restore of a snapshot in this group. If the snapshot is that of this group's parent in a split,
    /// this group takes over the reassigned ledgers.
    ///
    /// The open transactions and the payments with other regions stay with the parent.
    pub(crate) fn restored_in(&mut self, group: u64, chapter_rows: usize) {
        let is_parent = |own: &Arc<OwnLedgers>| {
            let last = own.directory.last();
            last.is_split && (last.from, last.to) == (own.group, group)
        };
        if let Some(parent) = self.ownership.own.clone().filter(is_parent) {
            for number in Vec::from_iter(self.transactions.since.keys().copied()) {
                if self.transactions.intents.get(number).is_some() {
                    self.close_intent(number);
                }
            }
            self.transactions.undelegated.clear();
            self.account_details.leave_log();
            self.partners = Partners::default();
            self.definitions = Definitions::default();
            self.former_accounts = FormerAccounts::new(Vec::new(), self.hasher);
            if self.features.lean_splits {
                let timestamp = self.transfers.last_timestamp();
                self.transfers
                    .rows_mut()
                    .pad_chapter(chapter_rows, timestamp);
                self.index();
            }
            let counts = self.transfers.counts();
            self.ownership.inherited = Inherited {
                last_account: self.last_account_timestamp(),
                rows: self.transfers.len() as u64,
                transfers: counts.transfers,
                spent: counts.spent,
                id_sum: counts.id_sum,
            };
            self.ownership.own = Some(OwnLedgers::new(group, parent.directory.clone()));
            (self.ownership.listing, self.ownership.lane_halvings) = (None, 0);
        }
        self.freeze_foreign_pendings();
    }

    /// Returns the timestamp of the newest account that the group has or had.
    pub(crate) fn last_account_timestamp(&self) -> u64 {
        self.accounts
            .last_timestamp()
            .max(self.ownership.last_account)
    }

    /// After a split, removes whatever still belongs to the other group. The split's own log entry cannot do this,
    /// because the state after that entry is also the new group's initial state.
    ///
    /// `first` has the limits with which the cluster was formatted.
    pub(crate) fn remove_foreign_rows(&mut self, first: &Limits) {
        let follows_split = std::mem::take(&mut self.ownership.has_foreign_accounts);
        let is_lean = self.features.lean_splits && !is_planted(Mutant::ExpiresInBothGroups);
        // A split below format level 7 has left the other group's pending transfers here.
        let is_due = follows_split || is_lean && self.ownership.foreign_pendings > 0;
        let Some(own) = self.ownership.own.as_ref().filter(|_| is_due).cloned() else {
            return;
        };
        let is_parent = own.directory.last().from == own.group;
        if !is_lean {
            return self.remove_foreign_accounts(&own, is_parent);
        }
        let before = [self.accounts.len(), self.pendings.open_count()];
        let slots = (self.pendings).retain(self.hasher, |one| own.contains(one.ledger.get()));
        self.ownership.foreign_pendings = 0;
        self.remove_foreign_accounts(&own, is_parent || !follows_split);
        let customers = self.accounts.rows().map(|account| self.party(account));
        let sums = self.rules.totals.rows_of(customers);
        self.rules.totals.retain(&sums, &slots);
        if follows_split {
            self.divide_limits(first, before, is_parent);
        }
    }

    /// Lowers the limits on accounts and on pending transfers after a split. The group gets its share of the parent's
    /// limits (`before`), but at least `first`.
    ///
    /// Both groups' tables are then as full as the parent's were.
    fn divide_limits(&mut self, first: &Limits, before: [usize; 2], is_parent: bool) {
        // The parent counts one row more than it has, so that it keeps the whole limit if the table is empty.
        let share = |most: usize, kept: usize, before: usize| {
            most * (kept + usize::from(is_parent)) / (before + 1)
        };
        let accounts = share(self.accounts.rows_max(), self.accounts.len(), before[0]);
        let pendings = share(self.pendings.most(), self.pendings.open_count(), before[1]);
        self.accounts.set_limit(accounts.max(first.accounts_max));
        self.pendings.set_limit(pendings.max(first.pendings_max));
    }

    /// Removes the accounts that a split has given to the other group. With `keeps_fields`, their constant fields stay,
    /// because the group's stream of changes still shows them.
    fn remove_foreign_accounts(&mut self, own: &OwnLedgers, keeps_fields: bool) {
        let (mut former, mut new_rows, mut kept) =
            (self.former_accounts.rows().to_vec(), Vec::new(), 0);
        self.accounts.retain(|account| {
            // The other group's pending transfers are made to point to account row 0, so that row must
            // exist.
            let is_kept = own.contains(account.ledger)
                || new_rows.is_empty() && self.ownership.foreign_pendings > 0;
            if let Some(row) = account.credit_limit.checked_sub(1) {
                let limit = self.credit_limits.rows.get_mut(row as usize);
                let named = LimitState {
                    amount: account.id,
                    change: limit.change,
                    ..VACANT
                };
                match (is_kept, self.features.lean_splits) {
                    (true, _) => limit.account = kept,
                    (false, true) => self.credit_limits.vacate(row as usize, named),
                    (false, false) => self.credit_limits.vacate(row as usize, VACANT),
                }
            }
            former.extend((keeps_fields && !is_kept).then(|| FormerAccount::of(account)));
            new_rows.push(if is_kept { kept } else { 0 });
            kept += u32::from(is_kept);
            is_kept
        });
        self.pendings
            .renumber_accounts(|row| new_rows[row as usize]);
        self.former_accounts = FormerAccounts::new(former, self.hasher);
        let is_own = |row| own.contains(self.accounts.row(row).ledger);
        self.account_details
            .retain(|id| self.accounts.find(id).is_some_and(is_own));
        self.ledger_states.retain(|ledger| own.contains(ledger));
        self.ownership.renumberings += 1;
    }

    fn freeze_foreign_pendings(&mut self) {
        if let Some(own) = &self.ownership.own
            && !is_planted(Mutant::ExpiresInBothGroups)
        {
            self.ownership.foreign_pendings = self
                .pendings
                .unschedule_all(|one| !own.contains(one.ledger.get()));
        }
    }

    /// Returns whether the group has given one of these ledgers away.
    #[inline]
    pub(crate) fn lacks_any(&self, mut ledgers: impl Iterator<Item = u32>) -> bool {
        let own = self
            .ownership
            .writable()
            .filter(|_| !is_planted(Mutant::MovedLedgerServed));
        own.is_some_and(|own| ledgers.any(|ledger| !own.contains(ledger)))
    }

    /// Returns whether one of these transfers names a ledger that the group has given away, or could post
    /// or void a transfer in such a ledger.
    #[inline]
    pub(crate) fn has_moved(&self, events: &[Transfer]) -> bool {
        self.lacks_any(events.iter().map(|event| self.ledger_of(event)))
    }

    /// Returns whether a transaction with these events must wait for a split to finish, and then go to the new group.
    ///
    /// The answer applies only to this one transaction. So the ledgers can accept transactions again if the split is
    /// delayed. Other writes are never refused for this reason.
    #[inline]
    pub(crate) fn is_draining(&self, events: &[Transfer], are_accounts: bool) -> bool {
        let ledger = |event: &Transfer| match are_accounts {
            true => event.ledger.get(),
            false => self.ledger_of(event),
        };
        (self.ownership.draining.as_ref())
            .is_some_and(|kept| events.iter().any(|event| !kept.contains(ledger(event))))
    }

    #[inline]
    fn ledger_of(&self, event: &Transfer) -> u32 {
        match omits_ledger(event) {
            true if self.transfers.find(event.id.get()).is_none() => {
                // A client without the right to pay in that ledger must not learn that the pending
                // transfer exists.
                self.ledger_of_pending(event)
                    .or_else(|| self.ledger_of_inherited(event))
                    .filter(|ledger| self.rules.allows(Right::Pay, *ledger))
                    .unwrap_or(0)
            }
            _ => event.ledger.get(),
        }
    }

    /// Returns whether this post or void, which names no ledger, might refer to a pending transfer that only another
    /// group knows.
    pub(crate) fn may_miss_pending(&self, events: &[Transfer]) -> bool {
        let unknown = events
            .iter()
            .filter(|one| omits_ledger(one) && self.ledger_of_pending(one).is_none());
        let mut unknown = BTreeSet::from_iter(unknown.map(|one| one.pending_id.get()));
        if !unknown.is_empty() {
            events
                .iter()
                .filter(|one| one.ledger != 0)
                .for_each(|one| _ = unknown.remove(&one.id.get()));
        }
        !unknown.is_empty()
    }

    /// If a post or a void names a transfer from before a split, returns that transfer's ledger. If the other group now
    /// has that ledger, only that group knows whether the transfer is still open.
    #[cold]
    fn ledger_of_inherited(&self, event: &Transfer) -> Option<u32> {
        (self.features.lean_splits && self.ownership.own.is_some()).then_some(())?;
        let row = self.transfers.find_transfer(event.pending_id.get())?;
        Some(self.transfers.row(row).ledger.get())
    }

    fn ledger_of_pending(&self, event: &Transfer) -> Option<u32> {
        let id = event.pending_id.get();
        let slot = self.pendings.find(id, self.hasher.hash(id))?;
        Some(self.pendings.reservation(slot).transfer.ledger.get())
    }
}

#[test]
fn a_split_is_not_repeated_by_a_group_that_has_lost_the_shared_history() {
    use machine::state_machine::{Command, StateMachine};

    let mut ledger = crate::Ledger::new(crate::limits::Limits::default()).expect("valid limits");
    ledger.assign_group(0, 1);
    ledger.raise(u8::MAX);
    let split = Directory::new(1)
        .with(&[2], None)
        .expect("a split")
        .dated(1, 8, 1);
    for (next, expected) in [
        (split.clone(), StepStatus::LacksSharedHistory),
        (split.clone().without_shared_files(), StepStatus::Done),
    ] {
        let (payload, mut reply) = (next.encode(Step::Release as u8), Vec::new());
        let command = Command {
            index: machine::ids::Index(1),
            time: 1_000,
            operation: crate::instruction::operation::REASSIGN,
            payload: &payload,
        };
        ledger.apply(command, &mut reply);
        assert_eq!(
            StepStatus::decode(&reply).map(|(status, _)| status),
            Some(expected)
        );
    }
}

#[test]
fn a_group_stops_sharing_the_files_that_its_parent_has_lost() {
    use machine::state_machine::{Command, StateMachine};

    let mut child = crate::Ledger::new(crate::limits::Limits::default()).expect("valid limits");
    child.assign_group(1, 1);
    child.raise(u8::MAX);
    let original = Directory::new(1)
        .with(&[2], None)
        .expect("a split")
        .dated(1, 16, 2);
    let repeated = original.clone().dated(2, 8, 1);
    for (step, next, shared) in [
        (Step::Adopt, &original, 16),
        (Step::ShareLess, &repeated, 8),
        (Step::ShareLess, &original, 8),
    ] {
        let command = Command {
            index: machine::ids::Index(1),
            time: 1_000,
            operation: crate::instruction::operation::REASSIGN,
            payload: &next.encode(step as u8),
        };
        child.apply(command, &mut Vec::new());
        let splits = child
            .hooks()
            .placement
            .ownership()
            .expect("it was split off")
            .splits();
        assert_eq!((splits[0].first_chapter, splits[0].time), (shared, 1));
    }
}
