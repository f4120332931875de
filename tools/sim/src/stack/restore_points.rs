//! Runs the production code that makes restore points (the *maker*). A node starts its maker when it
//! becomes leader of group 0, and stops it when it learns of another leader.

use std::cell::RefCell;
use std::convert::Infallible;
use std::rc::Rc;

use backup::guard::Guard;
use backup::maker::{Groups, Obstacle, Report, Settings, make_moments};
use backup::moment::Source;
use backup::runner::{Procedure, Runner};

use crate::chance::Chance;
use crate::node::Node;
use crate::object_store::Way;
use crate::stack::caller::Caller;
use crate::stack::restore::ledgers_of;
use crate::stack::{MILLISECOND, SECOND};
use crate::verdict::Scope;
use crate::world::World;

/// The time between two checks of who leads group 0, as in production. Two makers can overlap for
/// that long even if no fault hides the new leader.
const LOOK_NS: u64 = 500 * MILLISECOND;

/// The thread of one process that makes restore points.
#[derive(Default)]
pub(super) struct RestorePointMaker {
    look_at: u64,
    maker: Option<Maker>,
}

struct Maker {
    runner: Runner<Guard<Way>>,
    procedure: Procedure<'static, Infallible>,
    groups: Groups,
    caller: Caller,
    due_at: u64,
    report: Rc<RefCell<Report>>,
}

impl RestorePointMaker {
    /// Returns why this process's maker is waiting, or `None` if it is not waiting.
    pub(super) fn obstacle(&self) -> Option<Obstacle> {
        self.maker.as_ref()?.report.borrow().obstacle().cloned()
    }

    /// Does the work that is due, and returns the simulated time at which more work is due.
    pub(super) fn turn(&mut self, world: &World, node: &Node) -> u64 {
        if world.now >= self.look_at {
            self.look_at = world.now + LOOK_NS;
            let (cluster, group) = (node.cluster, 0);
            let replica = node.replica(Scope { cluster, group });
            match replica.and_then(|replica| replica.raft.leader()) {
                Some(leader) if leader != node.id => self.maker = None,
                Some(_) if self.maker.is_none() => self.maker = Some(Maker::new(world, node)),
                _ => {}
            }
        }
        let maker = self.maker.as_mut();
        maker.map_or(u64::MAX, |maker| maker.turn(node, world.now))
    }
}

impl Maker {
    fn new(world: &World, node: &Node) -> Self {
        let (object_store, mut source) = (node.backup(), Source::default());
        (source.cluster, source.cores) = (node.cluster_number, world.plan.cores.into());
        // The periods are short enough for a run to store and remove several snapshots.
        let mut chance = Chance::named(world.plan.seed, "moments");
        let mut settings = Settings::new(source, world.plan.founding_groups(node.cluster));
        settings.every = chance.pick(&[300, 600, 1_000]) * MILLISECOND;
        settings.state_every = chance.pick(&[1, 1, 3]) * SECOND;
        (settings.policy, settings.thin_every) = (object_store.policy(), 2 * SECOND);
        let uploader = node.uploader.as_ref().expect("the node has a store");
        let is_encrypted = object_store.is_encrypted();
        let guard = Guard::new(Way::new(object_store), is_encrypted, uploader.expectation());
        let runner = Runner::new(guard, is_encrypted);
        let (store, groups) = (runner.store(), Groups::default());
        let (port, report) = (groups.clone(), Rc::<RefCell<Report>>::default());
        let latest = Rc::clone(&report);
        let keep = move |report: &Report| latest.borrow_mut().clone_from(report);
        let ledgers = ledgers_of(world.plan.model());
        Self {
            runner,
            procedure: Box::pin(async move {
                make_moments(&store, port, &ledgers, settings, keep).await
            }),
            groups,
            caller: Caller::new(world, node.number, node.cluster),
            due_at: 0,
            report,
        }
    }

    fn turn(&mut self, node: &Node, now: u64) -> u64 {
        for (token, answer) in self.caller.drive(now) {
            self.groups.answer(token, answer);
            self.due_at = now;
        }
        if now < self.due_at {
            return self.due_at;
        }
        let (local, wall) = node.backup().begin_turn(&node.clock, now);
        self.runner.objects().set_time(local, wall);
        let _pending = self.runner.poll(self.procedure.as_mut(), local, wall);
        while let Some((token, request)) = self.groups.next_request() {
            self.caller.submit(token, request, now);
        }
        let timer = self.runner.wake_at().map(|at| node.clock.world(at));
        let due = timer
            .into_iter()
            .chain(self.runner.objects().objects().next_at());
        // The production thread also polls every `LOOK_NS`. Some requests fail the check of the store's
        // identity and are never sent, and only polling collects their results.
        self.due_at = due.fold(now + LOOK_NS, u64::min);
        self.due_at
    }
}
