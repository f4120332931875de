//! Everything that a peering port does between a request's arrival and its reply. It does no I/O and reads
//! no clock, so the simulator runs it too.

use std::cell::{Cell, RefCell};
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use bytes::Bytes;
use ledger::instruction::operation;
use machine::caller::Caller;
use machine::ids::Time;
use net::request::{ReplyHead, RequestHead, Status};
use transaction::border::{Border, Verdict, operation_for, passed};
use transaction::regions::Regions;
use transaction::votes::{self, BallotBox};
use transaction::{Ask, address};

use crate::service::background::Runner;
use crate::service::coordinator::Effect;
use crate::service::region::name_of;
use crate::service::region::peering_port::forward::{Forwarder, PeeringRequest, create_accounts};
use crate::service::region::peering_port::queue::Queue;
use crate::service::region::peering_port::rates::Rates;
use crate::service::region::peering_port::shares::Shares;

/// The maximum number of unanswered requests per remote region.
const WAITING_PER_REGION: usize = 256;
/// The number of batches with the same group and operation that may be in flight, if the cluster has several groups.
///
/// `BATCHES_PER_KIND_ONE_GROUP` applies to a cluster with one group. That is usually a decision cluster, whose commits
/// are slow.
const BATCHES_PER_KIND: usize = 3;
const BATCHES_PER_KIND_ONE_GROUP: usize = 7;
/// The minimum delay between a payment's reservation and its commit decision, if the payee's region has voted directly.
///
/// The reservation and the decision are in different batches, and a decision that arrives first costs another commit.
const HEAD_START_NS: u64 = 3_000_000;

/// Something that the owner of a [`PeeringService`] must send or record.
#[derive(Debug)]
#[non_exhaustive]
pub enum Output<C> {
    /// The reply to a request that has arrived on this connection.
    Reply(C, ReplyHead, Bytes),
    /// Votes for every peering port of a decision cluster.
    Votes(Ask),
    /// A cluster has sent this many payments.
    Received(u64, u64),
    /// A line for the log.
    Warning(String),
}

/// The sender of a request, and its head.
#[derive(Clone, Copy)]
struct Arrival<C> {
    connection: C,
    cluster: u64,
    head: RequestHead,
    at: Time,
}

/// The state of a peering port whose connections have the type `C`.
pub struct PeeringService<C> {
    /// The runner through which the port reaches its groups. The service's owner passes the groups' answers to it.
    pub runner: Runner,
    map: Arc<Regions>,
    forwarder: Rc<Forwarder<C>>,
    queue: Rc<RefCell<Queue<PeeringRequest<C>>>>,
    /// The number of running procedures that create a decision cluster's accounts, one for each new map
    /// of regions. These accounts record the decisions, so requests wait until the number is 0.
    unprepared_maps: Rc<Cell<usize>>,
    /// The number of unanswered requests of each remote region, by its cluster.
    waiting: BTreeMap<u64, usize>,
    rates: Rates,
    /// The votes, and the requests that wait for them.
    ballots: BallotBox<Arrival<C>>,
    outputs: Vec<Output<C>>,
    /// A reference time, and the age that the node's data folder had at that time.
    folder_age: (Time, u64),
}

/// The output omits the requests, so that no amounts are printed.
impl<C> std::fmt::Debug for PeeringService<C> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("PeeringService").finish_non_exhaustive()
    }
}

impl<C: Copy + 'static> PeeringService<C> {
    /// Creates the service on a new runner that has this map of regions.
    #[must_use]
    pub fn new(mut runner: Runner, map: &Arc<Regions>) -> Self {
        runner.act_for(Caller::PEERING);
        let layout = runner.calls.layout();
        let queue = Queue::new(match layout.groups {
            1 => BATCHES_PER_KIND_ONE_GROUP,
            _ => BATCHES_PER_KIND,
        });
        let forwarder = Forwarder {
            calls: runner.calls.clone(),
            shares: Shares::new(layout.nodes.len()),
            done: RefCell::default(),
        };
        let service = Self {
            runner,
            map: Arc::clone(map),
            forwarder: Rc::new(forwarder),
            queue: Rc::new(RefCell::new(queue)),
            unprepared_maps: Rc::default(),
            waiting: BTreeMap::new(),
            rates: Rates::default(),
            ballots: BallotBox::default(),
            outputs: Vec::new(),
            folder_age: (Time(0), u64::MAX),
        };
        service.prepare();
        service
    }

    /// Sets how long ago the node's data folder was last formatted or replaced by a copy. Without this call, the
    /// cluster is assumed to remember all its decisions.
    #[must_use]
    pub const fn with_folder_age(mut self, age_ns: u64, now: Time) -> Self {
        self.folder_age = (now, age_ns);
        self
    }

    /// Returns the map of regions that is in force.
    #[must_use]
    pub const fn map(&self) -> &Arc<Regions> {
        &self.map
    }

    /// Switches to this map of regions, unless it is already in use.
    pub fn change_map(&mut self, map: &Arc<Regions>) {
        if !Arc::ptr_eq(map, &self.map) {
            self.map = Arc::clone(map);
            self.runner.change_map(map);
            self.prepare();
        }
    }

    fn cluster(&self) -> u64 {
        self.runner.calls.layout().cluster
    }

    fn decides(&self) -> bool {
        (self.map.of_cluster(self.cluster() as u32)).is_some_and(|own| own.decides)
    }

    /// In a decision cluster, starts to create the accounts that record the decisions for each region
    /// of the map.
    fn prepare(&self) {
        if !self.decides() {
            return;
        }
        let (calls, map) = (self.runner.calls.clone(), Arc::clone(&self.map));
        let unprepared = Rc::clone(&self.unprepared_maps);
        unprepared.update(|count| count + 1);
        self.runner.calls.spawn(async move {
            create_accounts(&calls, &map).await;
            unprepared.update(|count| count - 1);
        });
    }

    /// Handles a request from the region with this cluster number.
    pub fn receive(
        &mut self,
        connection: C,
        cluster: u64,
        head: RequestHead,
        body: &Bytes,
        now: Time,
    ) {
        let arrival = Arrival {
            connection,
            cluster,
            head,
            at: now,
        };
        let decides = self.decides();
        let waiting = self.waiting.entry(cluster).or_default();
        if decides
            && self
                .ballots
                .count(cluster as u32, head.operation, body, now.0)
        {
            // A vote gets no answer.
        } else if decides
            && *waiting < WAITING_PER_REGION
            && self.ballots.hold(arrival, head.operation, body, now.0)
        {
            *waiting += 1;
        } else {
            self.enqueue(arrival, body, None, now);
        }
    }

    /// Returns the time at which [`Self::turn`] must next be called, unless something arrives earlier.
    #[must_use]
    pub fn next_due(&self) -> Option<Time> {
        let held = self.ballots.next_due().map(Time);
        held.into_iter().chain(self.runner.next_due()).min()
    }

    /// Advances all requests, and returns those that must be sent to the groups.
    pub fn turn(&mut self, now: Time) -> Vec<Effect> {
        for (arrival, body) in self.ballots.release(now.0) {
            self.waits_no_longer(arrival.cluster);
            self.enqueue(
                arrival,
                &body.into(),
                Some(arrival.at.plus(HEAD_START_NS)),
                now,
            );
        }
        let mut effects = self.runner.turn(now);
        while self.begin_batches() {
            effects.append(&mut self.runner.turn(now));
        }
        for (request, reply) in self.forwarder.done.take() {
            self.reply(request, reply);
        }
        effects
    }

    /// Returns everything that has to be sent to other regions or recorded.
    pub fn take_outputs(&mut self) -> Vec<Output<C>> {
        std::mem::take(&mut self.outputs)
    }

    /// Begins to forward the batches that may be sent, and returns whether there were any.
    fn begin_batches(&self) -> bool {
        let next = || (self.unprepared_maps.get() == 0).then(|| self.queue.borrow_mut().take())?;
        let begin = |(kind, together): ((u64, u8), _)| {
            let (forwarder, queue) = (Rc::clone(&self.forwarder), Rc::clone(&self.queue));
            self.runner.calls.spawn(async move {
                forwarder.forward(kind.1, together).await;
                queue.borrow_mut().finish(kind);
            });
        };
        std::iter::from_fn(next).map(begin).count() > 0
    }

    fn reply(&mut self, request: PeeringRequest<C>, reply: Result<Vec<u8>, Status>) {
        let PeeringRequest {
            connection,
            cluster,
            head,
            ..
        } = request;
        self.waits_no_longer(cluster);
        if reply == Err(Status::Busy) {
            let (region, group) = (name_of(&self.map, cluster as u32), head.group);
            self.outputs.push(Output::Warning(format!(
                "{region} has to wait: its open payments fill its share of group {group}; `quorate cluster limits --pendings-max` raises all shares"
            )));
        }
        let (status, body) =
            reply.map_or_else(|status| (status, Vec::new()), |body| (Status::Ok, body));
        let voter = address::of(self.cluster(), head.group);
        let votes = votes::cast(voter, head.operation, &request.body, &body);
        self.outputs.extend(votes.into_iter().map(Output::Votes));
        self.outputs
            .push(Output::Reply(connection, head.reply(status), body.into()));
    }

    fn waits_no_longer(&mut self, cluster: u64) {
        self.waiting
            .entry(cluster)
            .and_modify(|count| *count = count.saturating_sub(1));
    }

    /// Queues a request for its group, or refuses it.
    fn enqueue(&mut self, arrival: Arrival<C>, body: &Bytes, not_before: Option<Time>, now: Time) {
        let Arrival {
            connection,
            cluster,
            head,
            ..
        } = arrival;
        let verdicts = match self.admit(&arrival, body, now) {
            Ok(verdicts) => verdicts,
            Err(status) => {
                return self.outputs.push(Output::Reply(
                    connection,
                    head.reply(status),
                    Bytes::new(),
                ));
            }
        };
        if head.operation == operation::RESERVE {
            self.outputs
                .push(Output::Received(cluster, verdicts.len() as u64));
        }
        let request = PeeringRequest {
            connection,
            cluster,
            head,
            body: body.clone(),
            passed: passed(&verdicts),
            decides: self.decides(),
            verdicts,
            not_before,
        };
        *self.waiting.entry(cluster).or_default() += 1;
        let kind = (head.group, operation_for(head.operation, &request.passed));
        self.queue
            .borrow_mut()
            .push(kind, request.passed.len(), request);
    }

    /// Applies the limits and the peering policy to a request, and returns the verdict on each of its parts.
    fn admit(
        &mut self,
        arrival: &Arrival<C>,
        body: &[u8],
        now: Time,
    ) -> Result<Vec<Verdict>, Status> {
        let (map, head) = (Arc::clone(&self.map), arrival.head);
        let ends = map
            .of_cluster(arrival.cluster as u32)
            .zip(map.of_cluster(self.cluster() as u32));
        let (from, own) = ends.ok_or(Status::Unavailable)?;
        let (region, group) = (&from.name, head.group);
        let mut warn = |text| self.outputs.push(Output::Warning(text));
        // A group that a split has created accepts no reservations from other regions, but answers
        // `RESOLVE` with the states of its own payments.
        let splits = if head.operation == operation::RESOLVE {
            machine::ownership::SPLITS_MAX
        } else {
            0
        };
        if group >= self.runner.calls.layout().groups + splits {
            warn(format!(
                "region {region} asks for group {group}, which does not exist: the maps differ"
            ));
            return Err(Status::UnknownGroup);
        }
        let key = (from.cluster, operation_for(head.operation, body));
        if let Some(rate) = map.rate
            && !self.rates.admits(key, body.len(), rate, now)
        {
            warn(format!(
                "region {region} has to wait: it exceeds rate = {rate}"
            ));
            return Err(Status::Busy);
        }
        let (border, (at, age_ns)) = (Border { regions: &map, own }, self.folder_age);
        let memory_ns = age_ns.saturating_add(now.since(at));
        let verdicts = border.judge_remembering(memory_ns, from, group, head.operation, body);
        let verdicts = verdicts.ok_or(Status::Malformed)?;
        let refusal = verdicts.iter().find_map(|verdict| match verdict {
            Verdict::Refused(_, reason) => Some(reason),
            Verdict::Passes(_) => None,
        });
        if let Some(reason) = refusal {
            warn(format!(
                "a payment from region {region} is refused: {reason}"
            ));
        }
        match self.waiting.get(&from.cluster) >= Some(&WAITING_PER_REGION) {
            true => Err(Status::Busy),
            false => Ok(verdicts),
        }
    }
}
