//! A simulated cluster of shards with their disks and one client, which runs event by event in
//! virtual time.

use std::collections::BTreeSet;

use machine::ids::{GroupId, NodeId, Time};
use net::frame::Kind;
use net::request::{Consistency, ReplyHead, RequestHead, Status};
use net::transport::{ConnectionId, Event, Outgoing, Remote, Transport};
use raft::change::Change;
use raft::requests::MembershipChange;
use shard::clock::Clock;
use shard::founding::NodeFounding;
use shard::group::sealed_segments::History;
use shard::recovery::open::OpenError;
use shard::setup::{Accepted, RetentionOptions, Setup};
use shard::shard::{NextTurn, Shard};
use wal::archive::memory::MemoryStore;
use wal::archive::{FileKind, Name};
use wal::device::memory::{Crash, MemoryDevice, MemoryDisk};
use wal::{Identity, Options};

use crate::tally::{ADD, LOOK, SPENT_NS, Tally};
use crate::vault::Vault;
use crate::wire::{Wire, WireEnd};

pub(crate) const CLIENT: u32 = 1000;
const SEGMENT_BYTES: u64 = 4 << 20;
pub(crate) const ELECTION_NS: u64 = 300_000_000;
pub(crate) const SECOND: u64 = 1_000_000_000;
/// The wall-clock time at which the virtual time is 0.
pub(crate) const WALL: u64 = 1_700_000_000_000_000_000;
/// The scheduling period of a starved node, which runs only for the first `QUOTA_NS` of each
/// period.
const PERIOD_NS: u64 = SECOND / 10;
const QUOTA_NS: u64 = PERIOD_NS / 20;

type TestShard = Shard<MemoryDevice, WireEnd>;

/// A clock that consists of the node's monotonic time and the offset by which its wall clock is
/// ahead.
struct TestClock(u64, u64);

impl Clock for TestClock {
    fn now(&self) -> Time {
        Time(self.0 + SPENT_NS.get())
    }
    fn wall(&self) -> u64 {
        WALL + self.now().0 + self.1
    }
}

/// The settings of a simulated cluster.
#[derive(Clone, Copy)]
pub(crate) struct WorldOptions {
    pub(crate) retention: RetentionOptions,
    /// The number of payloads per chapter. The value 0 turns off both chapters and snapshots.
    pub(crate) chapter: usize,
    pub(crate) segment_bytes: u64,
    pub(crate) segments_max: u32,
    /// The number of spare nodes, which are not initial members of any group. They are the last nodes of the cluster.
    pub(crate) spares: usize,
}

impl Default for WorldOptions {
    fn default() -> Self {
        Self {
            retention: RetentionOptions::default(),
            chapter: 0,
            segment_bytes: SEGMENT_BYTES,
            segments_max: 32,
            spares: 0,
        }
    }
}

pub(crate) struct World {
    pub(crate) wire: Wire,
    pub(crate) disks: Vec<MemoryDisk>,
    pub(crate) stores: Vec<MemoryStore>,
    pub(crate) foundings: Vec<NodeFounding>,
    /// The node that is told at its start that its disk was replaced.
    pub(crate) rejoining: Option<u32>,
    /// The data losses that the operator accepts on every node that starts from now on.
    pub(crate) accepts: Accepted,
    terms: WorldOptions,
    archived_log: Option<History>,
    /// The scrub rate in bytes per second for nodes that start from now on.
    pub(crate) scrub: u64,
    pub(crate) vault: Option<Vault>,
    shards: Vec<Option<TestShard>>,
    wake: Vec<u64>,
    client: Vec<Option<ConnectionId>>,
    pub(crate) replies: Vec<(ReplyHead, Vec<u8>)>,
    pub(crate) groups: u64,
    pub(crate) next_id: u64,
    incarnation: u64,
    pub(crate) stopped: Vec<bool>,
    /// The nanoseconds by which each node's wall clock is ahead.
    pub(crate) ahead: Vec<u64>,
    /// The nodes that get only a twentieth of their processor time.
    pub(crate) starved: BTreeSet<u32>,
    /// The nodes that are shutting down gracefully.
    leaving: BTreeSet<u32>,
    /// The damage that each node found in its log at its last start.
    pub(crate) found: Vec<Vec<wal::Damage>>,
}

impl World {
    pub(crate) fn new(nodes: u32, groups: u64) -> Self {
        Self::with(nodes, groups, WorldOptions::default())
    }

    pub(crate) fn with(nodes: u32, groups: u64, terms: WorldOptions) -> Self {
        Self::retention(nodes, groups, terms, None, None)
    }

    /// Creates and starts a cluster that keeps truncated entries if `archived_log` is given, and uploads
    /// them if `vault` is given.
    pub(crate) fn retention(
        nodes: u32,
        groups: u64,
        terms: WorldOptions,
        archived_log: Option<History>,
        vault: Option<Vault>,
    ) -> Self {
        let seeds = || 0..u64::from(nodes);
        let disks = seeds().map(|seed| MemoryDisk::new(terms.segment_bytes, seed));
        let stores = seeds().map(MemoryStore::new).collect();
        let mut world = Self::on_disks(disks.collect(), stores, groups, terms);
        (world.archived_log, world.vault) = (archived_log, vault);
        world.wire.0.borrow_mut().now = SECOND;
        world.start_all();
        world
    }

    /// Creates a stopped cluster with one node for each disk.
    fn on_disks(
        disks: Vec<MemoryDisk>,
        stores: Vec<MemoryStore>,
        groups: u64,
        terms: WorldOptions,
    ) -> Self {
        for (disk, store) in disks.iter().zip(&stores) {
            disk.set_latency_ns(50_000, 150_000);
            store.set_latency_ns(50_000, 500_000);
        }
        let count = disks.len();
        Self {
            wire: Wire::default(),
            disks,
            stores,
            foundings: (0..count).map(|_| NodeFounding::default()).collect(),
            rejoining: None,
            accepts: Accepted::Nothing,
            terms,
            archived_log: None,
            scrub: 0,
            vault: None,
            shards: (0..count).map(|_| None).collect(),
            wake: vec![0; count],
            client: vec![None; count],
            replies: Vec::new(),
            groups,
            next_id: 0,
            incarnation: 0,
            stopped: vec![false; count],
            ahead: vec![0; count],
            starved: BTreeSet::new(),
            leaving: BTreeSet::new(),
            found: vec![Vec::new(); count],
        }
    }

    pub(crate) const fn archives_log(&self) -> bool {
        self.archived_log.is_some()
    }

    /// Returns a stopped copy of a single-node cluster as a power failure would leave it. `rule`
    /// decides the fate of the log writes in flight. The first `happened` pending file operations
    /// and the first `arrived` uploads take effect. The original is not affected.
    pub(crate) fn after_crash(&self, rule: Crash, happened: usize, arrived: usize) -> Self {
        let disks = self.disks.iter().map(|disk| disk.after_crash(rule));
        let stores = self.stores.iter().map(|store| store.after_crash(happened));
        let world = Self {
            rejoining: self.rejoining,
            foundings: self.foundings.clone(),
            accepts: self.accepts.clone(),
            archived_log: self.archived_log,
            scrub: self.scrub,
            vault: self.vault.as_ref().map(|vault| vault.copy_after(arrived)),
            ..Self::on_disks(disks.collect(), stores.collect(), self.groups, self.terms)
        };
        world.wire.0.borrow_mut().now = self.now();
        world
    }

    pub(crate) fn now(&self) -> u64 {
        self.wire.0.borrow().now
    }

    pub(crate) fn options(&self, node: u32) -> Options {
        let identity = Identity {
            cluster: 7,
            node: u64::from(node),
            log: 0,
        };
        let mut options = Options::small(identity, 64 * 1024);
        options.segments_max = self.terms.segments_max;
        options.scrub_bytes_per_second = self.scrub;
        options
    }

    fn setup(&self, node: u32) -> Setup {
        Setup {
            node: NodeId(node),
            core: 0,
            cores: 1,
            nodes: (1..=self.shards.len() as u32).map(NodeId).collect(),
            founders: self.shards.len() - self.terms.spares,
            groups: self.groups,
            election_timeout: ELECTION_NS,
            heartbeat_interval: ELECTION_NS / 6,
            stopwatch: true,
            window_bytes: 8 * 1024,
            is_rejoining: self.rejoining == Some(node),
            retention: self.terms.retention,
            seed: u64::from(node) * 77,
        }
    }

    /// Starts a node's process on whatever its disk holds.
    pub(crate) fn start(&mut self, node: u32) {
        self.try_start(node).expect("the log opens");
    }

    /// Starts a node like [`World::start`], but returns the error if its shard cannot be opened.
    pub(crate) fn try_start(&mut self, node: u32) -> Result<(), OpenError> {
        let at = node as usize - 1;
        self.incarnation += 1;
        let transport = self.wire.end(node);
        let device = self.disks[at].device();
        let chapter = self.terms.chapter;
        let (mut shard, opening) = Shard::open(
            self.setup(node)
                .accepting(self.accepts.clone(), self.foundings[at].clone()),
            device,
            Box::new(self.stores[at].archive()),
            self.options(node),
            transport,
            |_| Tally::boxed(chapter),
            Time(self.now()),
        )?;
        self.found[at] = opening.damage;
        shard.make_machines_with(move |_| Tally::boxed(chapter), Default::default());
        if let Some(archived_log) = self.archived_log {
            shard
                .open_history(archived_log)
                .expect("the sealed segments open");
        }
        if let Some(vault) = &self.vault {
            shard.set_store_client(Box::new(vault.store_client()));
        }
        self.shards[at] = Some(shard);
        self.wake[at] = self.now();
        self.connect_all(node);
        Ok(())
    }

    /// Names the site of each running node, in the order of their ids.
    pub(crate) fn set_sites(&mut self, sites: &[&str]) {
        (1..)
            .zip(sites)
            .for_each(|(node, site)| self.shard_mut(node).set_placement(site, None));
    }

    fn connect_all(&mut self, node: u32) {
        let me = Remote::Peer {
            node,
            incarnation: self.incarnation,
        };
        for other in 1..=self.shards.len() as u32 {
            if other != node && self.shards[other as usize - 1].is_some() {
                let them = Remote::Peer {
                    node: other,
                    incarnation: u64::from(other),
                };
                self.wire.connect((node, me), (other, them));
            }
        }
        let (client, _) = self.wire.connect((CLIENT, Remote::Client), (node, me));
        self.client[node as usize - 1] = Some(client);
    }

    /// Kills a node's process. `rule` decides which writes in flight reach the disk.
    pub(crate) fn kill(&mut self, node: u32, rule: Crash) {
        let at = node as usize - 1;
        self.shards[at] = None;
        self.client[at] = None;
        self.disks[at].crash(rule);
        let seed = match rule {
            Crash::Seeded(seed) => seed,
            _ => 1,
        };
        self.stores[at].crash(seed);
        self.wire.isolate(node);
    }

    pub(crate) fn restart(&mut self, node: u32, rule: Crash) {
        self.kill(node, rule);
        self.start(node);
    }

    pub(crate) fn kill_all(&mut self, rule: Crash) {
        (1..=self.shards.len() as u32).for_each(|node| self.kill(node, rule));
    }

    pub(crate) fn start_all(&mut self) {
        (1..=self.shards.len() as u32).for_each(|node| self.start(node));
    }

    pub(crate) fn files(&self, node: u32, kind: FileKind) -> Vec<Name> {
        let names = self.stores[node as usize - 1].names().into_iter();
        names.filter(|name| name.kind == kind).collect()
    }

    /// Replaces the disk of a stopped node by an empty one.
    pub(crate) fn replace_disk(&mut self, node: u32) {
        let at = node as usize - 1;
        assert!(self.shards[at].is_none(), "its process is dead");
        self.disks[at] = MemoryDisk::new(self.terms.segment_bytes, u64::from(node) + 100);
        self.disks[at].set_latency_ns(50_000, 150_000);
        self.stores[at].wipe();
        self.foundings[at] = NodeFounding::default();
    }

    pub(crate) fn is_up(&self, node: u32) -> bool {
        self.shards[node as usize - 1].is_some()
    }

    /// Begins a graceful shutdown of the node, which exits once it has handed over its leaderships.
    pub(crate) fn stop(&mut self, node: u32) {
        self.leaving.insert(node);
        self.wake[node as usize - 1] = self.now();
    }

    /// Breaks all connections of the node without opening new ones.
    pub(crate) fn disconnect(&mut self, node: u32) {
        self.wire.isolate(node);
        self.client[node as usize - 1] = None;
    }

    /// Breaks all connections of the node and opens new ones.
    pub(crate) fn reconnect(&mut self, node: u32) {
        self.wire.isolate(node);
        self.connect_all(node);
    }

    fn turn(&mut self, at: usize) {
        let clock = TestClock(self.now(), self.ahead[at]);
        let Some(shard) = self.shards[at].as_mut() else {
            return;
        };
        let mut latest = u64::MAX;
        if self.leaving.contains(&(at as u32 + 1)) {
            let Some(next) = shard.leave(clock.now()) else {
                self.leaving.remove(&(at as u32 + 1));
                return self.kill(at as u32 + 1, Crash::Everything);
            };
            latest = next.0;
        }
        let next = shard.turn(&clock);
        self.wire.0.borrow_mut().now += SPENT_NS.take();
        match next {
            NextTurn::Again => self.wake[at] = clock.0,
            NextTurn::Wait(wake) => {
                self.wake[at] = wake.map_or(u64::MAX, |wake| wake.0).min(latest);
            }
            NextTurn::Stop => {
                self.stopped[at] = true;
                self.kill(at as u32 + 1, Crash::Everything);
            }
        }
    }

    /// Returns the next time at which a node has an event to handle and gets processor time for it.
    fn due(&self, at: usize) -> u64 {
        if self.shards[at].is_none() {
            return u64::MAX;
        }
        let node = at as u32 + 1;
        let disk = self.disks[at].next_completion_ns();
        let store = self.stores[at].next_completion_ns();
        let events = [disk, store, self.wire.next_event_of(node)];
        let due = events.into_iter().flatten().fold(self.wake[at], u64::min);
        let due = due.max(self.now());
        if due == u64::MAX || !self.starved.contains(&node) || due % PERIOD_NS < QUOTA_NS {
            return due;
        }
        due.next_multiple_of(PERIOD_NS)
    }

    fn next_at(&self) -> u64 {
        let nodes = (0..self.shards.len()).map(|at| self.due(at));
        let client = self.wire.next_event_of(CLIENT);
        let next = nodes.chain(client).min().unwrap_or(u64::MAX);
        next.max(self.now())
    }

    pub(crate) fn step(&mut self) {
        let now = self.next_at();
        self.wire.0.borrow_mut().now = now;
        for at in 0..self.shards.len() {
            if self.due(at) <= now {
                self.turn(at);
            }
        }
        let mut events = Vec::new();
        self.wire.end(CLIENT).poll(&mut events);
        for event in events {
            if let Event::Received(_, frame) = event
                && frame.kind == Kind::REPLY
            {
                let head = ReplyHead::decode(&frame.head).expect("a reply's head");
                self.replies.push((head, frame.bulk.to_vec()));
            }
        }
    }

    /// Runs until `done` returns true, and panics if that takes more than `limit_ns` of virtual
    /// time.
    pub(crate) fn run_until(
        &mut self,
        limit_ns: u64,
        what: &str,
        mut done: impl FnMut(&Self) -> bool,
    ) {
        let end = self.now() + limit_ns;
        while !done(self) {
            assert!(self.now() < end, "not within {limit_ns} ns: {what}");
            self.step();
        }
    }

    pub(crate) fn run_for(&mut self, nanos: u64) {
        let end = self.now() + nanos;
        while self.next_at() <= end {
            self.step();
        }
        let end = end.max(self.now());
        self.wire.0.borrow_mut().now = end;
    }

    /// Sends a request to a node, and returns the request's id.
    pub(crate) fn request(
        &mut self,
        node: u32,
        group: u64,
        operation: u8,
        payload: &[u8],
        local: bool,
    ) -> u64 {
        self.next_id += 1;
        let head = RequestHead {
            id: self.next_id,
            group,
            operation,
            consistency: if local {
                Consistency::Local
            } else {
                Consistency::Linearizable
            },
            sent_at: self.now(),
            client: 5,
            number: self.next_id,
        };
        let connection = self.client[node as usize - 1].expect("the node runs");
        let frame = Outgoing {
            bulk: vec![payload.to_vec().into()],
            bulk_crc: crc32fast::hash(payload),
            ..Outgoing::bare(Kind::REQUEST, &head.encode())
        };
        self.wire.end(CLIENT).send(connection, frame).expect("open");
        self.next_id
    }

    pub(crate) fn reply(&self, id: u64) -> Option<&(ReplyHead, Vec<u8>)> {
        self.replies.iter().find(|(head, _)| head.id == id)
    }

    pub(crate) fn status(&self, id: u64) -> Option<Status> {
        self.reply(id).map(|(head, _)| head.status)
    }

    /// Runs until the reply to a request has arrived, and returns it.
    pub(crate) fn await_reply(&mut self, limit_ns: u64, id: u64) -> (ReplyHead, Vec<u8>) {
        self.run_until(limit_ns, "a reply", |world| world.reply(id).is_some());
        self.reply(id).expect("just seen").clone()
    }

    /// Requests a membership change from a node that leads the group, and returns whether it was
    /// accepted.
    pub(crate) fn change(&mut self, node: u32, group: u64, changes: Vec<Change>) -> bool {
        let at = node as usize - 1;
        let (now, shard) = (Time(self.now()), self.shards[at].as_mut());
        let change = MembershipChange {
            changes,
            ..MembershipChange::default()
        };
        self.wake[at] = now.0;
        shard
            .expect("the node runs")
            .change_membership(GroupId(group), &change, now)
            .is_ok()
    }

    /// Returns the group's leader if it is running and all running nodes agree on it.
    pub(crate) fn leader(&self, group: u64) -> Option<u32> {
        let alive: Vec<&TestShard> = self.shards.iter().flatten().collect();
        let leaders: Vec<u32> = alive
            .iter()
            .filter_map(|shard| shard.leader_of(GroupId(group)))
            .map(|node| node.0)
            .collect();
        let first = *leaders.first()?;
        let agreed = leaders.len() == alive.len() && leaders.iter().all(|leader| *leader == first);
        (agreed && self.shards[first as usize - 1].is_some()).then_some(first)
    }

    pub(crate) fn elect(&mut self) -> u32 {
        let groups = self.groups;
        self.run_until(10 * SECOND, "every group has a leader", |world| {
            (0..groups).all(|group| world.leader(group).is_some())
        });
        self.leader(0).expect("just elected")
    }

    /// Adds a payload through the leader, and retries until it is acknowledged.
    pub(crate) fn add(&mut self, group: u64, payload: &[u8]) {
        for _ in 0..50 {
            self.run_until(10 * SECOND, "a leader", |world| {
                world.leader(group).is_some()
            });
            let leader = self.leader(group).expect("just seen");
            let id = self.request(leader, group, ADD, payload, false);
            self.run_until(10 * SECOND, "an answer", |world| {
                world.reply(id).is_some() || world.client[leader as usize - 1].is_none()
            });
            if self.status(id) == Some(Status::Ok) {
                return;
            }
            self.run_for(ELECTION_NS / 4);
        }
        panic!("no acknowledgement in fifty tries");
    }

    pub(crate) fn look(&mut self, node: u32, group: u64, local: bool) -> Option<(Status, u64)> {
        let id = self.request(node, group, LOOK, &[], local);
        let (head, body) = self.await_reply(10 * SECOND, id);
        let count = body
            .first_chunk::<8>()
            .map_or(0, |bytes| u64::from_le_bytes(*bytes));
        Some((head.status, count))
    }

    pub(crate) fn payloads(&self, node: u32, group: u64) -> Vec<Vec<u8>> {
        let machine = self.shard(node).machine_of(GroupId(group)).map(Tally::of);
        machine.expect("the group is there").all()
    }

    pub(crate) fn shard(&self, node: u32) -> &TestShard {
        self.shards[node as usize - 1]
            .as_ref()
            .expect("the node runs")
    }

    pub(crate) fn shard_mut(&mut self, node: u32) -> &mut TestShard {
        let shard = self.shards[node as usize - 1].as_mut();
        shard.expect("the node runs")
    }

    /// Waits until every running replica of the group has applied the same commands, and returns
    /// them.
    pub(crate) fn settle(&mut self, group: u64) -> Vec<Vec<u8>> {
        self.run_until(20 * SECOND, "replicas agree", |world| {
            let digest = |shard: &TestShard| shard.digest_of(GroupId(group)).expect("there");
            let digests: Vec<_> = world.shards.iter().flatten().map(digest).collect();
            digests.windows(2).all(|pair| pair[0] == pair[1])
        });
        let node = (1..=self.shards.len() as u32).find(|node| self.is_up(*node));
        self.payloads(node.expect("somebody runs"), group)
    }
}
