//! The worlds in which the object store has the only copy of a ledger's old rows, and sometimes loses
//! it.
//!
//! One small cluster fills its ledgers until the nodes evict old history from their disks. The run then
//! has a few *rounds*. In each, the operator carries out one of the [`procedures`] while [`faults`]
//! strike. The faults then end, and the cluster must settle.
//!
//! | module | job |
//! |---|---|
//! | [`load`] | sends new transfers, and repeats and reads old ones |
//! | [`copies`] | knows where the intact copies are, and checks every removal |
//! | [`judge`] | checks health, repairs and the backup once the faults have ended |
//! | [`rebuilding`] | makes lost chapters again from the stored log |
//! | [`acceptance`] | gives up the rows that are really gone |
//!
//! These worlds have no gateways and no payers, so that a run takes a fraction of a second.

mod acceptance;
mod copies;
mod faults;
mod judge;
mod load;
mod procedures;
mod rebuilding;

use std::cell::RefCell;
use std::fmt::Display;
use std::rc::Rc;

use cold::offload::Policy;
use ledger::lost_rows::LostRows;

use self::copies::Copies;
use self::faults::Faults;
use self::load::Load;
use self::procedures::Procedure;
use crate::chance::Chance;
use crate::machine::SMALL_CHAPTER_ROWS;
use crate::object_store::{KeyRing, SimObjectStore};
use crate::plan::Plan;
use crate::stack::{MILLISECOND, SECOND};
use crate::verdict::{Broken, Scope};
use crate::world::World;

/// The number of clients in these worlds.
pub(crate) const CLIENTS: usize = 3;

/// The time between two steps. Each step sends requests, injects faults and checks the removals of
/// files.
const STEP_NS: u64 = 100 * MILLISECOND;
/// The interval at which a wait polls its condition.
const LOOK_NS: u64 = 500 * MILLISECOND;
/// The time after the last fault within which the cluster must have noticed and repaired everything.
/// A request to the store may back off for half a minute.
const SETTLED_NS: u64 = 120 * SECOND;
/// A retention period, in seconds, that is so long that nothing may expire during a run.
const DAY: u64 = 86_400;
/// The number of rows that the smallest index volume (an index over eight chapter files) covers.
const VOLUME_ROWS: u64 = 8 * SMALL_CHAPTER_ROWS as u64;

fn broken(promise: &str, how: impl Display) -> Broken {
    Broken::Panicked(format!("{promise}: {how}"))
}

/// Creates the store with which the cluster of such a world begins.
pub(crate) fn first_store(plan: &Plan) -> SimObjectStore {
    let first = Procedure::first_of(plan.seed);
    let policy = Chance::named(plan.seed, "retention").pick(match first {
        Procedure::JumpClocks => &[Policy::Expire(DAY)],
        _ => &[
            Policy::Keep,
            Policy::Expire(DAY),
            Policy::Expire(3),
            Policy::Lock(4),
        ][..],
    });
    let keys = Rc::new(RefCell::new(KeyRing::new(plan.seed)));
    let store = SimObjectStore::losing(plan.seed, policy, &keys);
    store.set_encrypted(plan.is_secret || first == Procedure::RotateKeys);
    store
}

/// Returns the limit, in bytes, on the old history that a node keeps on its disk. It applies unless the
/// operator starts the node without a limit.
pub(crate) fn disk_limit(plan: &Plan, node: usize) -> u64 {
    Chance::named(plan.seed ^ (node as u64) << 32, "old history").pick(&[0, 0, 0, 64 << 10])
}

/// Returns the bytes that a core scrubs each second. The rate is 0 unless faults damage files on the disks.
pub(crate) fn disk_scrub_rate(plan: &Plan) -> u64 {
    Chance::named(plan.seed, "disk scrub").pick(&[0, 0, 0, 64 << 10])
}

/// Runs a world through its rounds and its final checks.
pub(crate) fn live(world: &mut World) -> Result<(), Broken> {
    let mut run = StoreRun::new(world);
    run.fill()?;
    let mut procedure = Procedure::first_of(run.world.plan.seed);
    let end = run.world.now + run.world.plan.asked.faulty_ns;
    loop {
        run.begin_faults();
        run.carry_out(procedure)?;
        run.settle()?;
        if run.world.now >= end {
            return run.judge_end();
        }
        procedure = run.chance.pick(Procedure::ALL);
    }
}

/// A run in progress. The operator's procedures are written as sequential code, which advances the
/// simulation whenever it waits.
struct StoreRun<'a> {
    world: &'a mut World,
    chance: Chance,
    /// The object store that all nodes should be configured with.
    store: SimObjectStore,
    /// Another cluster's object store, which some node was given by mistake.
    foreign: Option<SimObjectStore>,
    load: Load,
    faults: Faults,
    copies: Copies,
    /// The ranges of rows whose loss the operator has accepted, each with its group.
    accepted: Vec<(u64, LostRows)>,
    /// An early time that the store must be able to restore until the run ends.
    kept_time: Option<u64>,
}

impl<'a> StoreRun<'a> {
    fn new(world: &'a mut World) -> Self {
        Self {
            chance: Chance::named(world.plan.seed, "stores"),
            store: world.backup_of(0).clone(),
            foreign: None,
            load: Load::new(world),
            faults: Faults::new(&world.plan),
            copies: Copies::default(),
            accepted: Vec::new(),
            kept_time: None,
            world,
        }
    }

    /// Fills the ledgers until the store has old history of every group.
    fn fill(&mut self) -> Result<(), Broken> {
        // Ten index volumes are enough to get one of height 2, which is a merge of eight volumes.
        let volumes = self.chance.pick(&[4, 4, 5, 6, 10]);
        self.load.add(volumes * VOLUME_ROWS);
        let is_stored = |run: &mut Self| {
            let is_stored = |scope: Scope| {
                let report = run.world.nodes[0].old_history(scope);
                report.is_some_and(|report| report.horizon > 0 && report.rows_stored > 0)
            };
            run.load.is_done() && run.world.scopes().all(is_stored)
        };
        if !self.wait_until(SETTLED_NS, is_stored)? {
            let status = self.world.status_text(0);
            return Err(broken("old history reaches the store", status));
        }
        if matches!(self.store.policy(), Policy::Keep | Policy::Expire(DAY)) {
            self.kept_time = self.store.restore_points().last().copied();
        }
        Ok(())
    }

    /// Lets the world run for this long.
    fn pass(&mut self, nanoseconds: u64) -> Result<(), Broken> {
        for _ in 0..nanoseconds.div_ceil(STEP_NS) {
            self.load.step(self.world);
            self.step_faults();
            // The faults and the operator act between events, and may have closed connections.
            self.world.wake();
            self.world.run_until(self.world.now + STEP_NS)?;
            self.judge_removals()?;
        }
        Ok(())
    }

    /// Lets the world run for a random time up to this long.
    fn pass_up_to(&mut self, nanoseconds: u64) -> Result<(), Broken> {
        let time = self.chance.between(1, nanoseconds);
        self.pass(time)
    }

    /// Lets the world run until a condition holds. Returns false if the condition is still false after this time.
    fn wait_until(
        &mut self,
        nanoseconds: u64,
        mut holds: impl FnMut(&mut Self) -> bool,
    ) -> Result<bool, Broken> {
        let end = self.world.now + nanoseconds;
        while self.world.now < end {
            self.pass(LOOK_NS)?;
            if holds(self) {
                return Ok(true);
            }
        }
        Ok(false)
    }
}
