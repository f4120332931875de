//! A node's peering port, resolver and history check, with the production rules of [`transaction`].
//!
//! In production each of them is a thread that waits for its answers. Here each piece of work is a
//! job, which goes on when all its calls are answered or have timed out.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use ledger::instruction::operation;
use ledger::partners::PartnerPayment;
use net::placement;
use net::request::{Consistency, ReplyHead, RequestHead, Status};
use raft::caller::Caller;
use shard::shard::unfinished::UNFINISHED;
use transaction::border::{self, Border, Verdict};
use transaction::history_check::{HistoryCheck, Inquiry};
use transaction::regions::Regions;
use transaction::resolver::{Home, PATIENCE_NS, Resolver};
use transaction::versions::VersionCarrier;
use transaction::votes::{self, BallotBox};
use transaction::{Ask, address, decisions};
use zerocopy::little_endian::U64;
use zerocopy::{FromBytes, IntoBytes};

use crate::stack::mail::Letter;
use crate::stack::wires::Core;
use crate::stack::{Actor, MILLISECOND, SECOND};
use crate::world::World;

/// The first id of the services' calls. The coordinator's ids stay below it.
const FIRST_ID: u64 = 1 << 62;
/// The timeout after which a call is retried at another node, and below it the timeout after which
/// it is abandoned.
const ATTEMPT_NS: u64 = 700 * MILLISECOND;
const CALL_NS: u64 = 2 * SECOND;
/// The pause between two rounds of the resolver; every other round also checks the partners.
const ROUND_NS: u64 = 500 * MILLISECOND;

/// The recipient of a request.
pub(super) enum Target {
    Core(Core),
    /// A peering port of another cluster. Each retry uses the next port.
    Port {
        cluster: u32,
        tries: usize,
    },
    /// Every peering port of a decision cluster, for votes.
    AllPorts(u32),
}

/// A request of another region, without its body.
#[derive(Clone, Copy)]
struct Visitor {
    /// The index of its region.
    from: usize,
    asker: (Actor, u64),
    head: RequestHead,
}

enum Work {
    /// Creates the accounts of a decision cluster, before its port serves.
    Found,
    /// Answers a request of another region.
    Serve {
        asker: (Actor, u64),
        head: RequestHead,
        verdicts: Vec<Verdict>,
        body: Vec<u8>,
    },
    /// Queries the node's own cores for groups with open transactions.
    ListUnfinished,
    Resolve(u64, Box<Resolver>),
    /// Reads a group's payments with other regions.
    ListPayments(u64),
    Inquire(u64, Inquiry),
    /// Records a missing payment.
    Mark,
    /// Carries the newest version of the rules to all groups.
    Carry,
    /// Sends a request of an officer.
    Submit,
}

struct Job {
    work: Work,
    answers: Vec<Option<Bytes>>,
}

struct Call {
    job: u64,
    index: usize,
    ask: Ask,
    tries: usize,
    again_at: u64,
    until: u64,
}

/// The peering port, resolver and history check of one process.
pub(super) struct Services {
    cluster: u64,
    /// The node's index in its cluster, and the number of nodes there.
    place: usize,
    members: usize,
    cores: u16,
    map: Option<Arc<Regions>>,
    is_founded: bool,
    ballots: BallotBox<Visitor>,
    checks: Vec<HistoryCheck>,
    carrier: VersionCarrier,
    has_rules: bool,
    leaders: BTreeMap<u64, usize>,
    jobs: BTreeMap<u64, Job>,
    calls: BTreeMap<u64, Call>,
    next_id: u64,
    rounds: u64,
    round_at: u64,
    requests: Vec<(Target, RequestHead, Bytes)>,
    letters: Vec<(Actor, Letter)>,
}

impl Services {
    pub(super) fn new(world: &World, node: usize) -> Self {
        let node = &world.nodes[node];
        let cluster = node.cluster_number;
        Self {
            cluster,
            place: node.id.0 as usize - 1,
            members: node.members.len(),
            cores: world.plan.cores,
            is_founded: true,
            ballots: BallotBox::default(),
            map: None,
            checks: (0..node.groups)
                .map(|group| HistoryCheck::new(cluster as u32, group))
                .collect(),
            carrier: VersionCarrier::new(node.groups),
            has_rules: world.plan.has_rules(),
            leaders: BTreeMap::new(),
            jobs: BTreeMap::new(),
            calls: BTreeMap::new(),
            next_id: FIRST_ID,
            rounds: 0,
            round_at: 0,
            requests: Vec::new(),
            letters: Vec::new(),
        }
    }

    pub(super) fn map(&self) -> Option<&Regions> {
        self.map.as_deref()
    }

    /// Takes a map. A decision cluster then first creates the accounts of its regions.
    pub(super) fn take_map(&mut self, map: &Arc<Regions>) {
        self.is_founded = (map.of_cluster(self.cluster as u32)).is_none_or(|own| !own.decides);
        self.map = Some(Arc::clone(map));
    }

    pub(super) const fn has_asked(id: u64) -> bool {
        id >= FIRST_ID
    }

    pub(super) fn take_requests(&mut self) -> Vec<(Target, RequestHead, Bytes)> {
        std::mem::take(&mut self.requests)
    }

    pub(super) fn take_letters(&mut self) -> Vec<(Actor, Letter)> {
        std::mem::take(&mut self.letters)
    }

    /// Sends a request to this node's cluster, and ignores its answer.
    pub(super) fn submit(&mut self, ask: Ask, now: u64) {
        self.begin(Work::Submit, vec![ask], now);
    }

    /// Returns the name under which the call with this id is sent.
    pub(super) fn caller_of(&self, id: u64) -> Option<Caller> {
        match self.jobs.get(&self.calls.get(&id)?.job)?.work {
            Work::Submit => None,
            Work::Found | Work::Serve { .. } => Some(Caller::PEERING),
            _ => Some(Caller::RESOLVER),
        }
    }

    /// Repeats calls, gives up old ones, and begins the next round when it is due.
    pub(super) fn tick(&mut self, world: &World) {
        let now = world.now;
        let late = self.calls.iter().filter(|(_, call)| call.again_at <= now);
        for id in Vec::from_iter(late.map(|(id, _)| *id)) {
            match self.calls.get(&id) {
                Some(call) if call.until <= now => self.finish(id, None, now),
                Some(call) => {
                    self.leaders.remove(&address::group(call.ask.group));
                    self.send(id, now);
                }
                None => {}
            }
        }
        self.release_held(now);
        if now >= self.round_at {
            self.round_at = now + ROUND_NS;
            self.begin_round(now);
        }
    }

    fn begin_round(&mut self, now: u64) {
        self.rounds += 1;
        let groups = self.checks.len() as u64;
        let read = |group, operation| Ask {
            group,
            operation,
            body: Vec::new(),
        };
        // The first groups are on different cores, so one request to each of them reaches every
        // core.
        let cores = (0..groups.min(self.cores.into())).map(|group| read(group, UNFINISHED));
        self.begin(Work::ListUnfinished, cores.collect(), now);
        if self.has_rules
            && !self
                .jobs
                .values()
                .any(|job| matches!(job.work, Work::Carry))
        {
            let ask = self.carrier.begin();
            self.begin(Work::Carry, vec![ask], now);
        }
        let Some(map) = self.map.clone() else {
            return;
        };
        if !self.is_founded {
            let ask = Ask {
                body: decisions::accounts(&map).as_bytes().to_vec(),
                ..read(0, operation::CREATE_ACCOUNTS)
            };
            self.begin(Work::Found, vec![ask], now);
        }
        let is_checked = self.rounds.is_multiple_of(2);
        for group in (0..groups).filter(|_| is_checked) {
            let ask = read(group, operation::GET_PARTNER_PAYMENTS);
            self.begin(Work::ListPayments(group), vec![ask], now);
        }
    }

    /// Handles a request that has arrived at the peering port from the region with the index `from`.
    /// A certificate names a region, whichever number its cluster has.
    pub(super) fn serve(
        &mut self,
        from: usize,
        asker: (Actor, u64),
        head: RequestHead,
        body: &[u8],
        now: u64,
    ) {
        let visitor = Visitor { from, asker, head };
        let sender = self.map.as_ref().and_then(|map| map.all.get(from));
        if sender
            .is_some_and(|one| (self.ballots).count(one.cluster as u32, head.operation, body, now))
            || self.ballots.hold(visitor, head.operation, body, now)
        {
            return self.release_held(now);
        }
        self.admit(visitor, body, now);
    }

    fn release_held(&mut self, now: u64) {
        for (visitor, body) in self.ballots.release(now) {
            self.admit(visitor, &body, now);
        }
    }

    /// Passes what the peering policy allows of a request to its group.
    fn admit(&mut self, Visitor { from, asker, head }: Visitor, body: &[u8], now: u64) {
        let Some(map) = self.map.clone().filter(|_| self.is_founded) else {
            return;
        };
        // The port closes the connection of a region that its map lacks.
        let (Some(from), Some(own)) = (map.all.get(from), map.of_cluster(self.cluster as u32))
        else {
            return;
        };
        let verdicts = Border { regions: &map, own }.judge(from, head.group, head.operation, body);
        let verdicts = verdicts.expect("other regions send valid requests");
        let passed = border::passed(&verdicts);
        let ask = Ask {
            group: head.group,
            operation: border::operation_for(head.operation, &passed),
            body: passed,
        };
        let asks = Vec::from_iter(Some(ask).filter(|ask| !ask.body.is_empty()));
        self.begin(
            Work::Serve {
                asker,
                head,
                verdicts,
                body: body.to_vec(),
            },
            asks,
            now,
        );
    }

    fn begin(&mut self, work: Work, asks: Vec<Ask>, now: u64) {
        if asks.is_empty() {
            return self.go_on(work, &[], now);
        }
        self.next_id += 1;
        let (job, answers) = (self.next_id, vec![None; asks.len()]);
        self.jobs.insert(job, Job { work, answers });
        for (index, ask) in asks.into_iter().enumerate() {
            self.next_id += 1;
            let call = Call {
                job,
                index,
                ask,
                tries: self.place + self.rounds as usize,
                again_at: now,
                until: now + CALL_NS,
            };
            self.calls.insert(self.next_id, call);
            self.send(self.next_id, now);
        }
    }

    fn is_abroad(&self, ask: &Ask) -> bool {
        ![0, self.cluster as u32].contains(&address::cluster(ask.group))
    }

    fn send(&mut self, id: u64, now: u64) {
        let Call { ask, tries, .. } = &self.calls[&id];
        let group = address::group(ask.group);
        let is_local = matches!(
            ask.operation,
            UNFINISHED | operation::GET_OPEN_TRANSACTIONS | operation::GET_PARTNER_PAYMENTS
        );
        let leader = self
            .leaders
            .get(&group)
            .copied()
            .unwrap_or(tries % self.members);
        let target = match self.is_abroad(ask) {
            true => Target::Port {
                cluster: address::cluster(ask.group),
                tries: *tries,
            },
            false => {
                let node = if is_local { self.place } else { leader };
                Target::Core((node, placement::core_of(group, self.cores)))
            }
        };
        let head = RequestHead {
            id,
            group,
            operation: ask.operation,
            consistency: if is_local {
                Consistency::Local
            } else {
                Consistency::Linearizable
            },
            ..RequestHead::default()
        };
        self.requests
            .push((target, head, Bytes::copy_from_slice(&ask.body)));
        let call = self.calls.get_mut(&id).expect("it was just read");
        (call.tries, call.again_at) = (call.tries + 1, now + ATTEMPT_NS);
    }

    pub(super) fn answer(&mut self, head: &ReplyHead, body: Bytes, now: u64) {
        if head.status == Status::Ok {
            return self.finish(head.id, Some(body), now);
        }
        let Some(call) = self.calls.get(&head.id) else {
            return;
        };
        let leader = (head.leader as usize)
            .checked_sub(1)
            .filter(|_| !self.is_abroad(&call.ask));
        match leader.filter(|_| head.status == Status::NotLeader && now < call.until) {
            Some(leader) if self.leaders.insert(head.group, leader) != Some(leader) => {
                self.send(head.id, now)
            }
            _ => {
                self.calls
                    .get_mut(&head.id)
                    .expect("it was just read")
                    .again_at = now
            }
        }
    }

    /// Ends a call. If the local cluster did not answer, the call's job is dropped. If a remote
    /// region did not answer, the job continues with an empty answer.
    fn finish(&mut self, id: u64, answer: Option<Bytes>, now: u64) {
        let Some(call) = self.calls.remove(&id) else {
            return;
        };
        let answer = answer.or(self.is_abroad(&call.ask).then(Bytes::new));
        let Some(mut job) = self.jobs.remove(&call.job).filter(|_| answer.is_some()) else {
            return;
        };
        job.answers[call.index] = answer;
        match job.answers.iter().cloned().collect::<Option<Vec<Bytes>>>() {
            Some(answers) => self.go_on(job.work, &answers, now),
            None => drop(self.jobs.insert(call.job, job)),
        }
    }

    /// Takes the next step of a job whose calls have all ended.
    fn go_on(&mut self, work: Work, answers: &[Bytes], now: u64) {
        let first = answers.first().map_or(&[][..], |answer| answer);
        match work {
            Work::Found => self.is_founded = true,
            Work::Mark | Work::Submit => {}
            Work::Carry => {
                if let Ok(Some(ask)) = self.carrier.answered(first) {
                    self.begin(Work::Carry, vec![ask], now);
                }
            }
            Work::Serve {
                asker,
                head,
                verdicts,
                body,
            } => {
                let own = self
                    .map()
                    .and_then(|map| map.of_cluster(self.cluster as u32));
                let reply = border::reply(
                    &verdicts,
                    &mut { first },
                    own.is_some_and(|own| own.decides),
                );
                self.reply(asker, (head, &body), reply);
            }
            Work::ListUnfinished => {
                let pairs = answers
                    .iter()
                    .flat_map(|one| <[[U64; 2]]>::ref_from_bytes(one).unwrap_or_default());
                for [group, time] in pairs {
                    self.resolve(group.get(), time.get(), now);
                }
            }
            Work::Resolve(group, mut resolver) => {
                let asks = resolver
                    .answered(answers)
                    .expect("groups answer what they were asked");
                if !asks.is_empty() {
                    self.begin(Work::Resolve(group, resolver), asks, now);
                }
            }
            Work::ListPayments(group) => {
                let payments =
                    <[PartnerPayment]>::ref_from_bytes(first).expect("a list of payments");
                let map = self.map.as_ref().expect("only regions have partners");
                for inquiry in self.checks[group as usize].inquiries(payments, map) {
                    let ask = inquiry.ask.clone();
                    self.begin(Work::Inquire(group, inquiry), vec![ask], now);
                }
            }
            Work::Inquire(group, inquiry) => {
                let mark = self.checks[group as usize].answered(&inquiry, first);
                self.begin(Work::Mark, Vec::from_iter(mark), now);
            }
        }
    }

    /// Answers another region's request, and sends the votes that it has asked for.
    fn reply(
        &mut self,
        (to, start): (Actor, u64),
        (head, body): (RequestHead, &[u8]),
        reply: Vec<u8>,
    ) {
        for votes in votes::cast(
            address::of(self.cluster, head.group),
            head.operation,
            body,
            &reply,
        ) {
            let head = RequestHead {
                id: FIRST_ID,
                operation: votes.operation,
                ..RequestHead::default()
            };
            let target = Target::AllPorts(address::cluster(votes.group));
            self.requests.push((target, head, votes.body.into()));
        }
        let (head, body) = (head.reply(Status::Ok), reply.into());
        self.letters
            .push((to, Letter::Answer { start, head, body }));
    }

    /// Begins a round of the resolver for a group at the group's time, unless one is under way.
    fn resolve(&mut self, group: u64, time: u64, now: u64) {
        let is_its = |job: &Job| matches!(job.work, Work::Resolve(of, _) if of == group);
        if self.jobs.values().any(is_its) {
            return;
        }
        let home = self.map.as_ref().map(|map| Home {
            cluster: self.cluster as u32,
            patience_ns: map.patience_ns,
        });
        let rank = placement::ranks_of(group, self.members).position(|ranked| ranked == self.place);
        let head_start = rank.unwrap_or(0) as u64 * PATIENCE_NS / 2;
        let (resolver, list) = Resolver::begin_at(group, time.saturating_sub(head_start), home, 0);
        let mut resolver = resolver.asking_gates();
        if let Some(map) = &self.map {
            resolver = resolver.with_map(map);
        }
        self.begin(Work::Resolve(group, Box::new(resolver)), vec![list], now);
    }
}
