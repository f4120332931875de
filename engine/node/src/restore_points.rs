//! The thread that creates the backup's restore points while its node leads group 0. On other nodes, the thread tracks
//! the backup's age.
//!
//! The *maker* is the procedure that creates restore points. It reaches the groups as an ordinary client, through a
//! second thread. Each time the node becomes the leader, it starts a new maker with a new connection to the store.

mod comparison;
mod encrypting;
mod last;
pub(crate) mod rebuilding;
mod store_checks;

use std::cell::RefCell;
use std::path::Path;
use std::pin::{Pin, pin};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::task::Poll;
use std::time::Duration;
use std::{io, thread};

use backup::clocked::{self, Clocked};
use backup::guard::Guard;
use backup::identity::Expectation;
use backup::maker::{Groups, Obstacle, Report, Settings, make_moments};
use backup::moment::Source;
use backup::restorable::Restorable;
use backup::runner::{Runner, Store};
use bytes::Bytes;
use cold::jobs::JobError;
use cold::key::{FileKeeper, KeyKeeper};
use cold::kinds::Enforced;
use cold::location::Location;
use cold::offload::Policy;
use cold::store::StoreError;
use cold::store::remote::Remote;
use machine::Ask;
use machine::barriers::{GET_MARKS, Marks};
use machine::ids::{GroupId, NodeId, Time};
use machine::ownership::Split;
use zerocopy::FromBytes;

use self::comparison::Comparison;
use self::last::FinalRestorePoint;
use self::rebuilding::Rebuilding;
use crate::client::Client;
use crate::client::discovery::Discovery;
use crate::config::Layout;
use crate::config::archive::{ColdOptions, Periods};
use crate::config::clock::SystemClock;
use crate::config::error::EngineError;
use crate::config::origin::Origin;
use crate::runtime::core::Stopper;
use crate::runtime::service_thread::ServiceThread;
use crate::storage::keys::FolderKeys;
use crate::telemetry::backup::BackupAge;
use crate::telemetry::notices::TARGET;

/// The time between two checks of who leads group 0.
const LOOK_EVERY: Duration = Duration::from_millis(500);
/// The time after which requests to groups are given up.
const TIMEOUT: Duration = Duration::from_secs(5);
/// The first and the longest pause before a failed procedure on a store is repeated.
const PAUSE_FIRST: Duration = Duration::from_secs(1);
const PAUSE_MAX: Duration = Duration::from_secs(600);

/// A connection to an object store, wrapped in the checks that every request from a node must pass.
pub(crate) type NodeStore = Enforced<Guard<Remote>>;

#[derive(Clone)]
pub(crate) struct RestorePoints {
    pub(crate) layout: Layout,
    pub(crate) discovery: Discovery,
    pub(crate) machines: Arc<dyn Restorable>,
    /// The number of cores with which the cluster was founded. Restore points record this number, and it is the same on
    /// every node.
    pub(crate) founding_cores: u16,
    pub(crate) node: NodeId,
    pub(crate) cold: ColdOptions,
    pub(crate) expectation: Expectation,
    /// The keys of the object store. Without them, the store is encrypted with the data folder's keys,
    /// if there are any.
    pub(crate) cold_keys: Option<FileKeeper>,
    pub(crate) folder_keys: Option<FolderKeys>,
    pub(crate) periods: Periods,
    pub(crate) age: BackupAge,
}

/// Requests to groups, and their answers, each with its token.
type Requests = Vec<(u64, Ask)>;
type Answers = Vec<(u64, Option<Bytes>)>;

/// The threads that a node runs for its object store. Dropping this value stops them.
#[derive(Debug, Default)]
pub(crate) struct BackupThreads {
    threads: Vec<ServiceThread>,
    last: Option<FinalRestorePoint>,
    /// True if a stop fails, and does not merely warn, when the backup lacks the node's last
    /// changes.
    pub(crate) demands_last: bool,
}

impl BackupThreads {
    /// Makes a stop of the cores wait for the final restore point.
    pub(crate) fn awaited_by(&self, cores: Stopper) -> Stopper {
        let Some(last) = self.last.clone() else {
            return cores;
        };
        cores.awaiting(Arc::new(last))
    }

    /// Stops the threads of a node that has ended, and warns if the backup lacks its last changes.
    pub(crate) fn end(self) -> Result<(), EngineError> {
        let reported = self.last.as_ref().map_or(Ok(()), FinalRestorePoint::report);
        drop(self.threads);
        if self.demands_last { reported } else { Ok(()) }
    }
}

impl RestorePoints {
    /// Starts the threads of the node in the folder `dir`. `previous` is the store that the cluster has used
    /// before, and `origin` is the backup from which it was restored.
    pub(crate) fn start(
        self,
        dir: &Path,
        previous: Option<&str>,
        origin: Option<Origin>,
    ) -> io::Result<BackupThreads> {
        let mut threads = encrypting::start(&self, dir, previous)?;
        threads.extend(store_checks::start(&self)?);
        if let Err((cause, fix)) = self.check_machine() {
            log::warn!(target: TARGET, "the object store gets no backup: {cause}; {fix}");
            self.age.rule_out(cause, fix);
            return Ok(BackupThreads {
                threads,
                ..BackupThreads::default()
            });
        }
        let rebuilding = Rebuilding {
            node: self.clone(),
            dir: dir.to_owned(),
            previous_store: previous.map(str::to_owned),
            origin,
        };
        threads.insert(0, rebuilding.start()?);
        let restore_points = Arc::new(self);
        let last = Some(FinalRestorePoint::start(Arc::clone(&restore_points))?);
        let run = move |stop: &AtomicBool| restore_points.run(stop);
        threads.push(ServiceThread::start("moments", Duration::MAX, run)?);
        Ok(BackupThreads {
            threads,
            last,
            demands_last: false,
        })
    }

    /// Fails with the cause and its remedy if the state machine cannot be backed up.
    fn check_machine(&self) -> Result<(), (&'static str, &'static str)> {
        if self.machines.label().is_none() {
            return Ok(());
        }
        let mut state = self.machines.machine(0);
        if state.downcast_ref::<Clocked>().is_none() {
            let cause = "only a `Server` makes restore points of the built-in ledger";
            return Err((cause, "start a `Server` instead of a `Node`"));
        }
        state.hooks_mut().assign_group(0, self.layout.groups);
        let has_snapshots = state.begin_snapshot();
        state.abandon_snapshot();
        has_snapshots.then_some(()).ok_or((
            "the state machine has no snapshots",
            "implement `StateMachine::begin_snapshot` and its related methods, or start the node without a store",
        ))
    }

    fn run(&self, stop: &AtomicBool) {
        let (mut client, mut comparison) = (self.client(), Comparison::new());
        while !stop.load(Ordering::Acquire) {
            match self.leader(&mut client) {
                Err(obstacle) => self.age.hindered(&obstacle),
                Ok(leader) if leader != self.node => {
                    let status = client.status_of(leader);
                    self.age
                        .record_leader_status(leader, status.as_ref(), SystemClock.now());
                    comparison.advance(self, &mut client, stop);
                }
                Ok(_) => {
                    let led = self.check_store(&mut client).and_then(|()| {
                        let led = self.lead(&mut client, stop);
                        led.map_err(|error| Obstacle::Store(error.to_string()))
                    });
                    if let Err(obstacle) = led {
                        self.age.hindered(&obstacle);
                    }
                }
            }
            if !stop.load(Ordering::Acquire) {
                thread::park_timeout(LOOK_EVERY);
            }
        }
    }

    pub(crate) fn client(&self) -> Client {
        let mut client = Client::of_node(self.discovery.clone(), self.node);
        client.set_patience(TIMEOUT);
        client
    }

    /// Returns one of the requests of [`machine::barriers`], with default arguments.
    fn request(&self, group: usize, operation: u8) -> Ask {
        self.machines.barrier_request(group as u64, operation, 0)
    }

    /// Returns group 0's leader as this node knows it. Also returns the group's format level if that level is too low
    /// for backup barriers.
    ///
    /// At such a level, some nodes might pass the backup's requests on to the application.
    fn read_first_group(&self, client: &mut Client) -> Option<(Option<NodeId>, Option<u64>)> {
        let (reply, leader) = client.read_with_leader(self.node, &self.request(0, GET_MARKS))?;
        let level = Marks::read_from_bytes(&reply).map_or(0, |marks| marks.level.get());
        let is_too_low = level < u64::from(clocked::LEVEL) && self.machines.label().is_some();
        Some((leader, is_too_low.then_some(level)))
    }

    /// Returns the leader of group 0, if restore points can be made.
    fn leader(&self, client: &mut Client) -> Result<NodeId, Obstacle> {
        match self.read_first_group(client) {
            Some((Some(leader), None)) => Ok(leader),
            Some((Some(_), Some(level))) => Err(Obstacle::Level(level)),
            _ => Err(Obstacle::Silent(0)),
        }
    }

    /// Returns the splits by which the cluster has gained groups, or `None` if group 0 does not answer.
    fn splits(&self, client: &mut Client) -> Option<Vec<Split>> {
        let Some(read) = self.machines.splits() else {
            return Some(Vec::new());
        };
        let reply = client.request(GroupId(0), read.operation, Vec::new());
        Some((read.decode)(&reply.ok()?)?.published)
    }

    /// Fails unless this node may write into its store.
    pub(crate) fn check_store(&self, client: &mut Client) -> Result<(), Obstacle> {
        // Do a linearizable read first, so that a new leader has applied every version of the rules
        // that may forbid this store.
        let read = [self.request(0, GET_MARKS)];
        let is_current = client.request_all(&read).pop().flatten().is_some();
        match client.placement_of(self.node).filter(|_| is_current) {
            Some(placement) if placement.withholds_uploads => Err(Obstacle::Store(
                "the rules do not list it, or this node lacks the keys of the others".to_owned(),
            )),
            Some(_) => Ok(()),
            None => Err(Obstacle::Silent(0)),
        }
    }

    /// Makes restore points until the node stops, another node leads group 0, or the store is forbidden.
    fn lead(&self, client: &mut Client, stop: &AtomicBool) -> io::Result<()> {
        let (mut runner, groups) = (self.open_store()?, Groups::default());
        let (store, (sub_requests, answers)) = (runner.store(), self.start_requester()?);
        let reported = RefCell::new(None);
        let on_report = |report: &Report| {
            self.age.made(report, Time(store.now()));
            if reported.replace(report.thinning_error.clone()) != report.thinning_error
                && let Some(error) = &report.thinning_error
            {
                log::warn!(target: TARGET, "old restore points were not removed from the store: {error}");
            }
        };
        let mut maker = pin!(make_moments(
            &store,
            groups.clone(),
            &*self.machines,
            self.settings(),
            on_report
        ));
        let mut look_at = 0;
        while !stop.load(Ordering::Acquire) {
            if SystemClock.now().0 >= look_at {
                // A busy core may miss one query, and that must not stop the creation of restore
                // points.
                if self.leader(client).is_ok_and(|leader| leader != self.node)
                    || (client.placement_of(self.node)).is_some_and(|own| own.withholds_uploads)
                {
                    break;
                }
                look_at = SystemClock.now().0 + LOOK_EVERY.as_nanos() as u64;
            }
            for (token, answer) in answers.try_iter().flatten() {
                groups.answer(token, answer);
            }
            let _pending = poll_now(&mut runner, maker.as_mut());
            let requests = Vec::from_iter(std::iter::from_fn(|| groups.next_request()));
            if !requests.is_empty() {
                sub_requests.send(requests).map_err(io::Error::other)?;
            }
            let until = runner.wake_at().map_or(look_at, |at| at.min(look_at));
            thread::park_timeout(Duration::from_nanos(
                until.saturating_sub(SystemClock.now().0),
            ));
        }
        Ok(())
    }

    fn settings(&self) -> Settings {
        let (mut source, layout) = (Source::default(), &self.layout);
        (source.cluster, source.cores) = (layout.cluster, self.founding_cores.into());
        source.accounts_max = layout.limits.accounts_max;
        source.transfers_max = layout.limits.transfers_max;
        let mut settings = Settings::new(source, layout.groups);
        (settings.every, settings.light_every) = (self.periods.usual, self.periods.light);
        settings.policy = self.cold.stay.policy();
        settings.thin_every = u64::try_from(self.cold.chores_every.as_nanos()).unwrap_or(u64::MAX);
        if let Policy::Expire(seconds) | Policy::Lock(seconds) = settings.policy {
            // The stored log expires only up to a stored snapshot, so a short retention needs frequent
            // snapshots.
            let quarter = seconds.saturating_mul(250_000_000);
            settings.state_every = settings.state_every.min(quarter);
        }
        settings
    }

    const fn has_keys(&self) -> bool {
        self.cold_keys.is_some() || self.folder_keys.is_some()
    }

    pub(crate) fn open_store(&self) -> io::Result<Runner<NodeStore>> {
        self.open_store_at(&self.cold.address, self.expectation.clone())
    }

    /// Opens a store with the node's keys. The store's answers wake the calling thread.
    pub(crate) fn open_store_at(
        &self,
        address: &str,
        expectation: Expectation,
    ) -> io::Result<Runner<NodeStore>> {
        let key_provider: Option<Box<dyn KeyKeeper>> = match (&self.cold_keys, &self.folder_keys) {
            (Some(keys), _) => Some(Box::new(keys.clone())),
            (None, Some(keys)) => Some(Box::new(keys.provider())),
            (None, None) => None,
        };
        let location: Location = address.parse().map_err(io::Error::other)?;
        let (is_encrypted, this) = (key_provider.is_some(), thread::current());
        let store = Remote::open(&location, key_provider, Arc::new(move || this.unpark()));
        let guard = Guard::new(store.map_err(io::Error::other)?, is_encrypted, expectation);
        Ok(Runner::new(
            Enforced::new(guard, is_encrypted),
            is_encrypted,
        ))
    }

    /// Starts the thread that sends requests to the groups. It ends when the channels are dropped.
    fn start_requester(&self) -> io::Result<(Sender<Requests>, Receiver<Answers>)> {
        let ((requests, inbox), (outbox, answers)) = (channel::<Requests>(), channel());
        let (mut client, maker) = (self.client(), thread::current());
        let serve = move || {
            while let Ok(first) = inbox.recv() {
                let all = first.into_iter().chain(inbox.try_iter().flatten());
                let (tokens, requests): (Vec<u64>, Vec<Ask>) = all.unzip();
                let answers = tokens.into_iter().zip(client.request_all(&requests));
                if outbox.send(answers.collect()).is_err() {
                    break;
                }
                maker.unpark();
            }
        };
        thread::Builder::new()
            .name("moment-marks".to_owned())
            .spawn(serve)?;
        Ok((requests, answers))
    }
}

/// Runs a procedure on a store that was just opened, until it ends or the node stops.
fn on_store<T>(
    opened: io::Result<Runner<NodeStore>>,
    stop: &AtomicBool,
    procedure: impl AsyncFnOnce(&Store) -> Result<T, JobError>,
) -> Result<T, JobError> {
    let unavailable = |cause: String| JobError::Store(StoreError::Unavailable(cause));
    let mut runner = opened.map_err(|error| unavailable(error.to_string()))?;
    let store = runner.store();
    block_on(&mut runner, procedure(&store), || {
        match stop.load(Ordering::Acquire) {
            true => Err(unavailable("the node stops".to_owned())),
            false => Ok(LOOK_EVERY),
        }
    })?
}

/// Sleeps for this time, or until the node stops.
fn pause(stop: &AtomicBool, time: Duration) {
    let end = SystemClock.now().plus(time.as_nanos() as u64);
    while SystemClock.now() < end && !stop.load(Ordering::Acquire) {
        thread::park_timeout(Duration::from_nanos(end.since(SystemClock.now())));
    }
}

/// Runs a procedure on a store until the procedure ends or `longest_wait` fails. `longest_wait` is called before each
/// poll, and returns how long the thread may sleep after that poll.
pub(crate) fn block_on<T, E>(
    runner: &mut Runner<NodeStore>,
    procedure: impl Future<Output = T>,
    mut longest_wait: impl FnMut() -> Result<Duration, E>,
) -> Result<T, E> {
    let mut procedure = pin!(procedure);
    loop {
        let longest = longest_wait()?;
        if let Poll::Ready(output) = poll_now(runner, procedure.as_mut()) {
            return Ok(output);
        }
        let rest = (runner.wake_at().unwrap_or(u64::MAX)).saturating_sub(SystemClock.now().0);
        thread::park_timeout(longest.min(Duration::from_nanos(rest)));
    }
}

fn poll_now<F: Future>(runner: &mut Runner<NodeStore>, procedure: Pin<&mut F>) -> Poll<F::Output> {
    let (now, wall) = (SystemClock.now().0, SystemClock.wall());
    runner.objects().objects().set_time(now, wall);
    runner.poll(procedure, now, wall)
}
