//! One run of the production [`Reconciler`] on a node's machine, as a client of all clusters.

use transaction::address;
use transaction::reconcile::{Interrupted, Options, Reconciler, Report, Step};
use transaction::regions::Regions;

use crate::clock::WALL_START_NS;
use crate::stack::caller::Caller;
use crate::traits::Trait;
use crate::world::World;

pub(super) struct Reconciliation {
    reconciler: Reconciler,
    /// A client of each cluster in the region map, with that cluster's number.
    callers: Vec<(u32, Caller)>,
    /// The answers of the current round of requests. The next two fields are the token of the round's
    /// first request, and the number of its unfinished requests.
    answers: Vec<Option<Vec<u8>>>,
    first_token: u64,
    open: usize,
    /// The number of groups that the first cluster had at the beginning.
    groups: u64,
    /// The result, once the run has ended.
    pub(super) result: Option<Result<Report, Interrupted>>,
}

impl Reconciliation {
    pub(super) fn new(world: &World, node: usize, map: &Regions) -> Self {
        let clusters = map.all.iter().enumerate();
        let callers = clusters.map(|(at, one)| {
            let mut caller = Caller::new(world, node, at);
            // The timeouts are longer, because the simulated cache is so small that a read of old
            // history must make its storage requests one at a time.
            if world.is_calm && world.plan.has(Trait::Horizon) {
                caller.timeout_factor = 30;
            }
            (one.cluster as u32, caller)
        });
        let (mut with_splits, groups) = (map.clone(), world.groups_after_splits());
        with_splits.all[0].groups = groups;
        Self {
            reconciler: Reconciler::new(&with_splits, Options::new(WALL_START_NS + world.now)),
            callers: callers.collect(),
            answers: Vec::new(),
            first_token: 1,
            open: 0,
            groups,
            result: None,
        }
    }

    /// Collects answers, and sends the next round of requests when the previous round has ended.
    pub(super) fn turn(&mut self, world: &World, now: u64) {
        for (_, caller) in &mut self.callers {
            for (token, answer) in caller.drive(now) {
                self.answers[(token - self.first_token) as usize] = answer.map(Vec::from);
                self.open -= 1;
            }
        }
        while self.open == 0 && self.result.is_none() {
            // After a group split, the production command's reads would be refused, so the answers are
            // dropped.
            if world.groups_after_splits() > self.groups {
                self.answers.fill(None);
            }
            self.first_token += self.answers.len() as u64;
            let requests = match self.reconciler.step(std::mem::take(&mut self.answers)) {
                Step::Ask(requests) => requests,
                Step::Done(result) => return self.result = Some(result),
            };
            (self.answers, self.open) = (vec![None; requests.len()], requests.len());
            for (token, request) in (self.first_token..).zip(requests) {
                let mut callers = self.callers.iter_mut();
                let found =
                    callers.find(|(cluster, _)| *cluster == address::cluster(request.group));
                let (_, caller) = found.expect("only the map's clusters are asked");
                caller.submit(token, request, now);
            }
        }
    }
}
