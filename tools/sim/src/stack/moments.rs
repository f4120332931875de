//! The production moment maker, which a node runs from the time at which it leads group 0 until it
//! knows another leader.

use std::convert::Infallible;

use backup::maker::{Groups, Settings, make_moments};
use backup::moment::Source;
use backup::runner::{Procedure, Runner};

use crate::chance::Chance;
use crate::node::Node;
use crate::object_store::Way;
use crate::stack::caller::Caller;
use crate::stack::{MILLISECOND, SECOND};
use crate::verdict::Scope;
use crate::world::World;

/// The time between two checks of who leads group 0, as in production. Two makers can overlap for
/// that long even if no fault hides the new leader.
const LOOK_NS: u64 = 500 * MILLISECOND;

/// The thread of one process that makes moments.
#[derive(Default)]
pub(super) struct Moments {
    look_at: u64,
    maker: Option<Maker>,
}

struct Maker {
    runner: Runner<Way>,
    procedure: Procedure<'static, Infallible>,
    groups: Groups,
    caller: Caller,
    due_at: u64,
}

impl Moments {
    /// Does the work that is due, and returns the simulated time at which there is more.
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
        // The periods are short enough for several states and removals within a run.
        let mut chance = Chance::named(world.plan.seed, "moments");
        let mut settings = Settings::new(source, node.groups);
        settings.every = chance.pick(&[300, 600, 1_000]) * MILLISECOND;
        settings.state_every = chance.pick(&[1, 1, 3]) * SECOND;
        (settings.policy, settings.thin_every) = (object_store.policy(), 2 * SECOND);
        let runner = Runner::new(Way::new(object_store), object_store.is_encrypted());
        let (store, groups) = (runner.store(), Groups::default());
        let port = groups.clone();
        Self {
            runner,
            procedure: Box::pin(async move { make_moments(&store, port, settings, |_| {}).await }),
            groups,
            caller: Caller::new(world, node.number, node.cluster),
            due_at: 0,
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
        let _pending = self.runner.poll(self.procedure.as_mut(), local, wall);
        while let Some((token, ask)) = self.groups.next_request() {
            self.caller.ask(token, ask, now);
        }
        let timer = self.runner.wake_at().map(|at| node.clock.world(at));
        let due = timer.into_iter().chain(self.runner.objects().next_at());
        self.due_at = due.min().unwrap_or(u64::MAX);
        self.due_at
    }
}
