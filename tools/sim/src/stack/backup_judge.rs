//! Checks the backups against the applied log.
//!
//! - Every restore point can be restored as soon as it is stored, and for as long as retention keeps
//!   its time. The same holds for every time that the backup's catalog has listed as restorable.
//! - A restored group equals the original group after one of its entries. Every restored entry began at
//!   or before the restored time, and every change that is left out ended after that time. There is one
//!   exception. If a group was idle, its slow clock may date a new change before an existing restore
//!   point, and that change may be missing.
//! - After a restore, a payment within the cluster is either absent or, once the resolvers have
//!   finished its transaction, complete.
//! - A restore only reads the store.
//! - After the faults have ended, the backup catches up with every change.
//!
//! The checks use the ledgers' own timestamps, and not the rule by which a restore chooses its last
//! entry.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use backup::catalog::{self, Period};
use backup::moment::StoredMoment;
use engine::sessions::Sessions;
use ledger::change::ChangesFilter;
use ledger::instruction::operation::GET_CHANGES;
use ledger::ledger::Ledger;
use machine::state_machine::StateMachine;
use net::placement;
use zerocopy::{FromZeros, IntoBytes};

use super::restored_reads;

use crate::chance::Chance;
use crate::chronicle::Books;
use crate::stack::restore::{Restored, Restorer, empty_stores};
use crate::stack::{MILLISECOND, SECOND, Stack};
use crate::traits::Trait;
use crate::verdict::{Broken, Scope};
use crate::world::World;

/// The maximum difference between the first and the last timestamp of one entry.
const ENTRY_NS: u64 = MILLISECOND / 10;
/// On average, the operator audits a store once in this many of its turns.
const AUDIT_ONE_IN: u64 = 25;
/// The longest time for which a backup may make no progress.
///
/// Progress means uploading more changes, or storing a restore point that has all changes. A request to
/// the store may back off for half of this time.
const RESUMED_NS: u64 = 60 * SECOND;

const KEPT: &str = "kept times can be restored";
const EXACT: &str = "a restore is exact";

/// Builds the violation for a broken guarantee about a cluster's backup.
pub(super) fn broken(promise: &str, cluster: usize, how: impl Display) -> Broken {
    Broken::Panicked(format!("{promise}: cluster {cluster}: {how}"))
}

/// The periods to which each cluster must be restorable, each as its first and its last time. They
/// are the restore points, and the periods that the catalog has listed.
#[derive(Default)]
pub(super) struct Backups(BTreeMap<usize, BTreeSet<(u64, u64)>>);

impl Backups {
    /// Forgets a cluster's periods, because the restored cluster that replaces it has a new store.
    pub(super) fn forget(&mut self, cluster: usize) {
        self.0.remove(&cluster);
    }
}

impl Stack {
    /// Checks the restore points that are new, and sometimes audits a store.
    pub(super) fn judge_backups(&mut self, world: &World) -> Result<(), Broken> {
        for cluster in 0..world.plan.asked.topology.clusters.len() {
            let store = world.backup_of(cluster);
            let (known, restore_points) = (
                self.backups.0.entry(cluster).or_default(),
                store.restore_points(),
            );
            let Some(&newest) = restore_points.first() else {
                match known.is_empty() {
                    true => continue,
                    false => return Err(broken(KEPT, cluster, "all moments are gone")),
                }
            };
            let kept_from = store.kept_from().min(newest);
            for time in restore_points {
                if known.insert((time, time)) && time >= kept_from {
                    world.judge_restore_point(cluster, time)?;
                }
            }
            if self.chance.below(AUDIT_ONE_IN) == 0 {
                self.audit(world, cluster)?;
            }
        }
        Ok(())
    }

    /// Checks that the backup's catalog still lists every time that was restorable and has not expired.
    /// Then restores the oldest such time, and a random time that the catalog lists.
    fn audit(&mut self, world: &World, cluster: usize) -> Result<(), Broken> {
        let (store, periods) = (world.backup_of(cluster), world.periods(cluster)?);
        let promised = self.backups.0.entry(cluster).or_default();
        promised.extend(periods.iter().map(|period| (period.first, period.last)));
        let mut oldest = promised.iter().map(|(_, last)| *last).max().unwrap_or(0);
        let kept_from = store.kept_from().min(oldest);
        for &(first, last) in promised.iter().filter(|(_, last)| *last >= kept_from) {
            let first = first.max(kept_from);
            if !(periods.iter()).any(|period| period.first <= first && last <= period.last) {
                let how = format!("the catalog lists {periods:?}, and not {first}..={last}");
                return Err(broken(KEPT, cluster, how));
            }
            oldest = oldest.min(first);
        }
        let restorer = Restorer::new(world, cluster);
        let listed = world.time_within(&periods, cluster, &mut self.chance);
        for time in [oldest, listed] {
            let stores = empty_stores(self.chance.pick(&[1, 2, 3]));
            let restore = store.inspect(async |it| restorer.restore(it, Some(time), stores).await);
            let restored = restore.map_err(|error| broken(KEPT, cluster, error))?;
            self.judge_restore(world, cluster, &restored)?;
        }
        Ok(())
    }

    /// Checks a restored node, and returns the ledgers of its groups.
    pub(super) fn judge_restore(
        &self,
        world: &World,
        cluster: usize,
        restored: &Restored,
    ) -> Result<Vec<Sessions<Ledger>>, Broken> {
        if world.backup_of(cluster).has_reader_written() {
            return Err(broken("a restore only reads", cluster, "it has written"));
        }
        let (route, cuts) = (&restored.route, restored.groups.iter().map(|it| it.cut));
        world.judge_cuts(cluster, &route.moment, route.time, cuts)?;
        let ledgers = Restorer::new(world, cluster).load(restored);
        let mut ledgers = ledgers.map_err(|error| broken(EXACT, cluster, error))?;
        for (group, ledger) in (0..).zip(&mut ledgers) {
            world.replace_by_twin(Scope { cluster, group }, restored, ledger)?;
        }
        for ((group, part), ledger) in (0..).zip(&restored.groups).zip(&ledgers) {
            let then = world.chronicle.books(Scope { cluster, group }, |all| {
                all.range(..=part.cut).next_back().map(|(_, it)| it.audit)
            });
            // A restore advances the ledger's clock, which can expire pending transfers. Posted sums
            // are unaffected, so only they are compared.
            let is = ledger.inner().audit();
            let is_same = then.map_or(is.accounts == 0, |then| {
                part.digest_at_cut == then.digest.get()
                    && (is.accounts, is.debits_posted) == (then.accounts, then.debits_posted)
            });
            if !is_same || !is.conserves() {
                let how = format!("group {group} is not as it was after entry {}", part.cut);
                return Err(broken(EXACT, cluster, how));
            }
        }
        self.payments.judge_chains(cluster, &ledgers)?;
        Ok(ledgers)
    }
}

impl World {
    /// Checks that a restored ledger, whose old history is on disk, has the same history as the
    /// in-memory reference ledger. Then replaces the restored ledger by the reference ledger.
    fn replace_by_twin(
        &self,
        scope: Scope,
        restored: &Restored,
        ledger: &mut Sessions<Ledger>,
    ) -> Result<(), Broken> {
        let (cut, time) = (
            restored.groups[scope.group as usize].cut,
            restored.route.time,
        );
        let Some(twin) = self.chronicle.restored_twin(scope, cut, time) else {
            return Ok(());
        };
        let core = placement::core_of(scope.group, restored.stores.len() as u16);
        let disk = &restored.stores[usize::from(core)];
        let mut filter = ChangesFilter::new_zeroed();
        filter.limit = u32::MAX.into();
        let (request, mut expected) = ((GET_CHANGES, filter.as_bytes()), Vec::new());
        twin.query(request.0, request.1, &mut expected);
        let how = match restored_reads::read(ledger, disk, scope.group, request) {
            _ if ledger.digest() != twin.digest() => Some("has another digest than its twin"),
            Some(reply) => (reply != expected).then_some("has other changes than its twin"),
            None => Some("cannot read its old history"),
        };
        if let Some(how) = how {
            return Err(broken(
                EXACT,
                scope.cluster,
                format!("group {} {how}", scope.group),
            ));
        }
        *ledger = twin;
        Ok(())
    }

    pub(super) fn periods(&self, cluster: usize) -> Result<Vec<Period>, Broken> {
        let (store, lost) = (self.backup_of(cluster), BTreeSet::new());
        match store.inspect(async |store| catalog::periods(store, &lost).await) {
            Ok(periods) if periods.is_empty() => Err(broken(KEPT, cluster, "none is listed")),
            periods => periods.map_err(|error| broken(KEPT, cluster, error)),
        }
    }

    /// Returns a random time that the catalog of a cluster's store lists.
    pub(super) fn listed_time(&self, cluster: usize, chance: &mut Chance) -> Result<u64, Broken> {
        Ok(self.time_within(&self.periods(cluster)?, cluster, chance))
    }

    /// Returns a time within one of these periods. The time is chosen near an entry, because wrong
    /// clocks can make a period consist mostly of times at which nothing happened.
    fn time_within(&self, periods: &[Period], cluster: usize, chance: &mut Chance) -> u64 {
        let Period { first, last, .. } = chance.pick(periods);
        let group = chance.below(self.nodes_of(cluster)[0].groups);
        let mut times = vec![first, last];
        self.chronicle.books(Scope { cluster, group }, |all| {
            let all = all.values().map(Books::time);
            times.extend(all.filter(|time| (first..last).contains(time)));
        });
        let apart = chance.magnitude(1, 100 * MILLISECOND) - 1;
        let near = chance.pick(&times);
        chance
            .pick(&[near - apart, near + apart])
            .clamp(first, last)
    }

    /// Checks that the store has the objects of a restore point.
    ///
    /// Also checks that each group's log contains every change up to the point's time, at or before
    /// the barrier entry that the point lists for that group.
    fn judge_restore_point(&self, cluster: usize, time: u64) -> Result<(), Broken> {
        let store = self.backup_of(cluster);
        let route = store.inspect(async |store| catalog::route(store, Some(time)).await);
        let restore_point = route.map_err(|error| broken(KEPT, cluster, error))?.moment;
        let cuts = (0..).zip(restore_point.marks()).map(|(group, barrier)| {
            self.chronicle.books(Scope { cluster, group }, |all| {
                let mut marked = all.range(..=barrier.index);
                let last = marked.rfind(|(_, books)| books.time() <= time);
                last.map_or(0, |(index, _)| *index)
            })
        });
        self.judge_cuts(cluster, &restore_point, time, cuts)
    }

    /// Checks that each group's restored entries are exactly its changes up to `time`. A group's
    /// *cut* is the index of its last restored entry.
    fn judge_cuts(
        &self,
        cluster: usize,
        restore_point: &StoredMoment,
        time: u64,
        cuts: impl Iterator<Item = u64>,
    ) -> Result<(), Broken> {
        let made_at = self.made_at(cluster, restore_point);
        for (group, cut) in (0..).zip(cuts) {
            let is_wrong = |(index, books): &(&u64, &Books)| match **index <= cut {
                true => books.has_changed && books.time() > time + ENTRY_NS,
                false => books.has_changed && books.has_begun_by(time) && books.seen_at < made_at,
            };
            let wrong = self.chronicle.books(Scope { cluster, group }, |all| {
                let wrong = all.iter().find(is_wrong);
                wrong.map(|(index, books)| (*index, books.time()))
            });
            if let Some((index, own)) = wrong {
                let how = format!(
                    "the time {time} ends after entry {cut} of group {group}, whose entry {index} has the time {own}"
                );
                return Err(broken(EXACT, cluster, how));
            }
        }
        Ok(())
    }

    /// Returns the earliest simulated time at which the maker of a restore point can have read the idle groups.
    ///
    /// Two things must have happened by then. All barrier entries that the restore point lists were
    /// applied, and some group's clock had reached the restore point's time.
    fn made_at(&self, cluster: usize, restore_point: &StoredMoment) -> u64 {
        let (mut marked_at, mut reached_at) = (0, u64::MAX);
        for (group, barrier) in (0..).zip(restore_point.marks()) {
            self.chronicle.books(Scope { cluster, group }, |all| {
                marked_at =
                    marked_at.max(all.get(&barrier.index).map_or(u64::MAX, |it| it.seen_at));
                let reached = all
                    .values()
                    .find(|books| books.time() >= restore_point.time());
                reached_at = reached_at.min(reached.map_or(u64::MAX, |books| books.seen_at));
            });
        }
        marked_at.max(reached_at)
    }

    /// Waits until every store has a restore point with all changes so far, and audits the stores.
    pub(super) fn judge_last_restore_points(&mut self) -> Result<(), Broken> {
        let changes = Vec::from_iter(self.scopes().map(|it| (it, self.last_change(it))));
        let (mut until, mut backlog) = (0, u64::MAX);
        for (scope, (index, time)) in changes.iter().copied() {
            while !self.has_restore_point_after(scope, index, time) {
                // The deadline moves whenever the upload backlog shrinks. Simulated groups seal a
                // file every few entries, so a backlog can take minutes.
                let unstored = changes.iter().map(|(scope, (index, _))| {
                    index.saturating_sub(self.backup_of(scope.cluster).stored_upto(scope.group))
                });
                let unstored = unstored.sum();
                if unstored < backlog {
                    (until, backlog) = (self.now + RESUMED_NS, unstored);
                }
                if self.now > until {
                    let (group, status) = (scope.group, self.status_text(scope.cluster));
                    let how = format!("none has entry {index} of group {group}\n{status}");
                    return Err(broken("moments resume", scope.cluster, how));
                }
                self.run_until(self.now + 200 * MILLISECOND)?;
            }
        }
        let mut stack = self.stack.take().expect("the world has a stack");
        let mut clusters = 0..self.plan.asked.topology.clusters.len();
        let judged = (stack.judge_backups(self))
            .and_then(|()| clusters.try_for_each(|cluster| stack.audit(self, cluster)));
        let accounts =
            Vec::from_iter((0..stack.bank.ledger_clusters()).map(|it| stack.bank.accounts(it)));
        self.stack = Some(stack);
        judged?;
        if self.plan.has(Trait::Erasures) {
            (accounts.iter().enumerate())
                .try_for_each(|(cluster, all)| self.judge_erasures(cluster, all))?;
        }
        Ok(())
    }

    /// Returns the index and the time of the last entry that has changed a group's ledger.
    pub(super) fn last_change(&self, scope: Scope) -> (u64, u64) {
        self.chronicle.books(scope, |all| {
            let last = all.iter().rfind(|(_, books)| books.has_changed);
            last.map_or((0, 0), |(index, books)| (*index, books.time()))
        })
    }

    /// Returns whether the newest restore point includes a group's entry with this index and time.
    pub(super) fn has_restore_point_after(&self, scope: Scope, index: u64, time: u64) -> bool {
        let store = self.backup_of(scope.cluster);
        let newest = store.restore_points().first().copied();
        newest
            .filter(|newest| *newest >= time)
            .is_some_and(|newest| {
                let restore_point =
                    store.inspect(async |store| StoredMoment::get(store, newest).await);
                let barrier = restore_point
                    .ok()
                    .and_then(|it| it.marks().nth(scope.group as usize));
                barrier.is_some_and(|barrier| barrier.index >= index)
            })
    }
}
