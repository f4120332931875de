//! A cluster of real ledgers in simulated time, whose leaders upload to a store in memory. A *barrier*
//! is the log entry that the restore point maker writes to a group.

use std::cell::{Cell, RefCell};
use std::collections::VecDeque;
use std::future::poll_fn;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;
use std::task::Poll;

use backup::catalog;
use backup::error::ObjectError;
use backup::maker::{Groups, Report, Settings, make_moments};
use backup::moment::{Source, StoredMoment};
use backup::name::{self, Owner};
use backup::runner::{Procedure, Runner, Store};
use backup::state::{Block, File, State};
use cold::jobs::publish::Change;
use cold::jobs::upload::UploadPlan;
use cold::manifest::{Manifest, Retention, Stored};
use cold::name::Segment;
use cold::store::memory::Memory;
use cold::store::{Busy, Ended, ObjectStore, StoreError, Task};
use ledger::Ledger;
use ledger::account::Account;
use ledger::instruction::operation as op;
use ledger::limits::Limits;
use machine::ids::Index;
use machine::state_machine::{Admission, StateMachine};
use sealed::Entry;
use transaction::Ask;
use zerocopy::IntoBytes;

use crate::backups::commands::{command, execute, restore_pieces, take_snapshot};
use crate::backups::fake_backup::{seal, with_key};
use crate::backups::replay::LEDGERS;
use crate::backups::simulated_time::EPOCH;

pub(super) const SECOND: u64 = 1_000_000_000;
const STEP: u64 = SECOND / 50;

/// An object store with latency: each request takes several simulated steps.
#[derive(Default)]
pub(super) struct Distant {
    pub(super) memory: Option<Memory>,
    pub(super) latency: u64,
    pub(super) is_down: bool,
    /// The name of an object that the store lists, but refuses to read.
    pub(super) unreadable: Option<String>,
    pub(super) requests: u64,
    pub(super) now: u64,
    waiting: VecDeque<(u64, u64, Task)>,
}

impl ObjectStore for Distant {
    fn submit(&mut self, token: u64, task: Task) -> Result<(), Busy> {
        self.requests += 1;
        self.waiting
            .push_back((self.now + self.latency, token, task));
        Ok(())
    }

    fn poll(&mut self, ended: &mut Vec<Ended>) {
        let memory = self.memory.get_or_insert_with(Memory::new);
        while self.waiting.front().is_some_and(|next| next.0 <= self.now) {
            let (_, token, task) = self.waiting.pop_front().unwrap();
            if self.is_down {
                let result = Err(StoreError::Unavailable("it is down".to_owned()));
                ended.push(Ended { token, result });
            } else if matches!(&task, Task::Get { name, .. } if self.unreadable.as_ref() == Some(name))
            {
                let result = Err(StoreError::Denied("permission denied".to_owned()));
                ended.push(Ended { token, result });
            } else {
                memory.submit(token, task).unwrap();
                memory.poll(ended);
            }
        }
    }
}

pub(super) struct Group {
    pub(super) ledger: Ledger,
    /// The first timestamp and the payload of each entry.
    pub(super) log: Vec<(u64, Vec<u8>)>,
    /// The nanoseconds by which the leader's clock is ahead.
    pub(super) skew: i64,
    pub(super) is_silent: bool,
    pub(super) uploads: bool,
    /// While this is true, the leader uploads no snapshot.
    pub(super) holds_snapshots: bool,
    /// The index of the last entry that counts as stored. The leader uploads the entries after it.
    pub(super) stored: u64,
}

impl Group {
    /// Applies an entry, and returns the reply.
    pub(super) fn apply(&mut self, time: u64, operation: u8, payload: &[u8]) -> Vec<u8> {
        let first = self.ledger.first_timestamp(time, operation, payload);
        self.log.push((first, payload.to_vec()));
        let index = self.log.len() as u64;
        execute(&mut self.ledger, command(index, time, operation, payload))
    }

    /// Replaces the group's ledger by one that is loaded from a snapshot, as a restart does.
    pub(super) fn restart(&mut self) {
        let snapshot = take_snapshot(&mut self.ledger, 1 << 20);
        restore_pieces(&mut self.ledger, &[], [&snapshot[..]]).unwrap();
    }

    /// Returns a sealed segment with the entries that have not been uploaded yet, up to the newest barrier.
    pub(super) fn seal(&self, group: u64) -> Option<(Segment, Vec<u8>)> {
        let (first, last) = (
            self.stored + 1,
            self.ledger.hooks().schedule.backup_mark()?.index.0,
        );
        if first > last {
            return None;
        }
        let entries = (first..=last).map(|index: u64| {
            let (time, payload) = &self.log[index as usize - 1];
            let payload_crc = crc32fast::hash(payload);
            Entry {
                index,
                term: 1,
                time: *time,
                head: &[],
                payload,
                payload_crc,
            }
        });
        Some(seal(7, group, &Vec::from_iter(entries)))
    }
}

/// Uploads a group's log up to its newest barrier, and a stored snapshot when a barrier requests one.
async fn lead(store: Store, number: u64, group: Rc<RefCell<Group>>) {
    let (mut manifest, mut state) = (Manifest::empty(number), State::default());
    loop {
        store.pause(0).await;
        let uploads = group.borrow().uploads;
        let sealed = uploads.then(|| group.borrow().seal(number)).flatten();
        if let Some((segment, file)) = sealed {
            let put = Change::Put(Stored {
                segment,
                retention: Retention::Keep,
            });
            if UploadPlan::new(segment, Arc::new(file), false)
                .run(store.port().clone(), Default::default())
                .await
                .is_ok()
                && let Ok(newer) = store.port().publish(put, manifest.clone()).await
            {
                (manifest, group.borrow_mut().stored) = (newer, segment.last);
            }
        }
        let barrier = group.borrow().ledger.hooks().schedule.backup_mark();
        let barrier = barrier.filter(|_| !group.borrow().holds_snapshots);
        if barrier.and_then(|barrier| barrier.snapshot_at) > Some(Index(state.index)) {
            // Apply an entry that changes nothing, as an upload receipt would, before the snapshot is taken.
            group.borrow_mut().apply(0, op::PULSE, &[]);
            let mut next = State::default();
            (next.cluster, next.group, next.index) = (7, number, group.borrow().log.len() as u64);
            next.time = group.borrow().ledger.audit().timestamp.get();
            if put_with_files(&store, &mut next).await.is_ok() {
                state = next;
            }
        }
    }
}

/// Stores a snapshot with one chapter. The snapshot's file and the chapter have one block each.
async fn put_with_files(store: &Store, state: &mut State) -> Result<(), ObjectError> {
    let mut chapter = File::default();
    let snapshot = (Owner::Snapshot(state.index), &mut state.snapshot);
    for (owner, file) in [snapshot, (Owner::Chapter(0), &mut chapter)] {
        let block = Block::put(store, state.group, (owner, 0), b"rows").await?;
        (file.bytes, file.blocks) = (4, vec![block]);
    }
    state.chapters = vec![chapter];
    state.put(store).await
}

pub(super) struct Maker {
    port: Groups,
    pub(super) report: Rc<RefCell<Report>>,
    procedure: Procedure<'static, ()>,
}

pub(super) struct Cluster {
    runner: Runner<Distant>,
    pub(super) groups: Vec<Rc<RefCell<Group>>>,
    pub(super) settings: Settings,
    pub(super) makers: Vec<Maker>,
    leaders: Vec<Procedure<'static, ()>>,
    pub(super) now: u64,
    /// The nanoseconds by which the makers' clock is ahead.
    pub(super) skew: i64,
    /// True if the store's clock is correct. Otherwise the store's clock has the same skew as the makers' clock.
    pub(super) has_store_clock: bool,
    /// The number of requests to groups.
    pub(super) group_requests: u64,
}

impl Cluster {
    pub(super) fn new(groups: u64) -> Self {
        Self::with_encryption(groups, false)
    }

    /// An encrypted cluster needs a key; see [`Self::set_key`].
    pub(super) fn with_encryption(groups: u64, is_encrypted: bool) -> Self {
        let runner = Runner::new(Distant::default(), is_encrypted);
        let new_group = |number| {
            let mut ledger = Ledger::new(Limits::default()).unwrap();
            ledger.assign_group(number, groups);
            ledger.raise(machine::levels::LEVEL_MAX);
            let (log, is_silent, uploads) = (Vec::new(), false, true);
            Rc::new(RefCell::new(Group {
                ledger,
                log,
                skew: 0,
                is_silent,
                uploads,
                holds_snapshots: false,
                stored: 0,
            }))
        };
        let groups = Vec::from_iter((0..groups).map(new_group));
        let leader = |(number, group)| -> Procedure<'static, ()> {
            Box::pin(lead(runner.store(), number, Rc::clone(group)))
        };
        let mut source = Source::default();
        source.cluster = 7;
        Self {
            leaders: (0..).zip(&groups).map(leader).collect(),
            settings: Settings::new(source, groups.len() as u64),
            makers: Vec::new(),
            runner,
            groups,
            now: 0,
            skew: 0,
            has_store_clock: false,
            group_requests: 0,
        }
    }

    pub(super) fn start_maker(&mut self) {
        let (port, report) = (Groups::default(), Rc::<RefCell<Report>>::default());
        let (store, settings) = (self.runner.store(), self.settings);
        let (groups, newest) = (port.clone(), Rc::clone(&report));
        let procedure = Box::pin(async move {
            let on_report = |report: &Report| newest.borrow_mut().clone_from(report);
            make_moments(&store, groups, &*LEDGERS, settings, on_report).await;
        });
        self.makers.push(Maker {
            port,
            report,
            procedure,
        });
    }

    pub(super) fn store(&mut self) -> &mut Distant {
        self.runner.objects()
    }

    pub(super) fn memory(&mut self) -> &mut Memory {
        self.store().memory.get_or_insert_with(Memory::new)
    }

    /// Replaces the store's only encryption key.
    pub(super) fn set_key(&mut self, name: &str, digits: &str) {
        let memory = std::mem::take(self.memory());
        *self.memory() = with_key(memory, name, digits);
    }

    pub(super) fn report(&self) -> Report {
        self.makers[0].report.borrow().clone()
    }

    pub(super) fn age(&self) -> u64 {
        self.report().age(self.now).unwrap_or(u64::MAX)
    }

    /// Creates an account with a timestamp above `after`. Returns its index and timestamp.
    pub(super) fn write(&self, group: usize, after: u64) -> (u64, u64) {
        let mut group = self.groups[group].borrow_mut();
        let index = group.log.len() as u64 + 1;
        let time = (EPOCH + self.now)
            .saturating_add_signed(group.skew)
            .max(after + 1);
        group.apply(
            time,
            op::CREATE_ACCOUNTS,
            Account::new(index.into(), 1, 1).as_bytes(),
        );
        (index, group.log[index as usize - 1].0)
    }

    const fn wall(&self) -> u64 {
        (EPOCH + self.now).saturating_add_signed(self.skew)
    }

    /// Lets a little time pass. `before` is called before each request to a group is executed.
    pub(super) fn step(&mut self, mut before: impl FnMut(&Self, &Ask)) {
        for nth in 0..self.makers.len() {
            while let Some((token, request)) = self.makers[nth].port.next_request() {
                self.group_requests += 1;
                before(self, &request);
                let (mut group, mut reply) =
                    (self.groups[request.group as usize].borrow_mut(), Vec::new());
                let time = (EPOCH + self.now).saturating_add_signed(group.skew);
                match group
                    .ledger
                    .admit(request.operation, &request.body)
                    .unwrap()
                {
                    _ if group.is_silent => continue,
                    Admission::Read => {
                        group
                            .ledger
                            .query(request.operation, &request.body, &mut reply)
                    }
                    Admission::Write => reply = group.apply(time, request.operation, &request.body),
                }
                self.makers[nth].port.answer(token, Some(reply.into()));
            }
        }
        self.now += STEP;
        self.runner.objects().now = self.now;
        let wall = self.wall();
        let of_store = if self.has_store_clock {
            EPOCH + self.now
        } else {
            wall
        };
        self.memory().now = of_store / SECOND;
        let makers = self.makers.iter_mut().map(|maker| &mut maker.procedure);
        let mut all = Vec::from_iter(makers.chain(&mut self.leaders));
        let all = poll_fn(|context| {
            all.iter_mut()
                .for_each(|one| assert!(one.as_mut().poll(context).is_pending()));
            Poll::<()>::Pending
        });
        assert!(self.runner.poll(pin!(all), self.now, wall).is_pending());
    }

    /// Lets seconds pass, with a write to each of the `busy` groups at every step. Returns the highest
    /// age of the backup in that time.
    pub(super) fn pass(&mut self, seconds: u64, busy: &[usize]) -> u64 {
        let ages = (0..seconds * SECOND / STEP).map(|_| {
            for group in busy {
                self.write(*group, 0);
            }
            self.step(|_, _| {});
            self.age()
        });
        ages.max().unwrap_or(0)
    }

    /// Runs an async procedure to completion, without advancing the cluster.
    pub(super) fn run<T>(&mut self, procedure: impl AsyncFnOnce(&Store) -> T) -> T {
        let (memory, polls) = (self.store().memory.take(), Cell::new(0));
        let mut runner = Runner::new(
            Distant {
                memory,
                ..Distant::default()
            },
            false,
        );
        let (store, wall) = (runner.store(), self.wall());
        let output = runner.finish(procedure(&store), |_| {
            (polls.replace(polls.get() + 1), wall)
        });
        self.store().memory = runner.objects().memory.take();
        output
    }

    /// Returns all restore points, oldest first, and checks that the store has the objects that each of them needs.
    pub(super) fn restore_points(&mut self) -> Vec<StoredMoment> {
        let names = self.memory().objects().map(|(name, _)| name);
        let mut times = Vec::from_iter(names.filter_map(name::time_of_moment));
        times.sort_unstable();
        let route = |time| self.run(async |store| catalog::route(store, Some(time)).await);
        times
            .into_iter()
            .map(route)
            .map(|route| route.unwrap().moment)
            .collect()
    }
}
