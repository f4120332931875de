//! The test kit, which runs an application's commands through crashes, snapshots, restores and repetitions.
//!
//! Four replicas apply one log, without threads, disks or a network, and are compared after every entry:
//!
//! | replica | what happens to it | what a difference shows |
//! |---|---|---|
//! | the reference | nothing | |
//! | its twin | nothing | a dependency on something outside the log |
//! | the restored one | a snapshot and a restore after every entry | a part of the state that snapshots lose |
//! | the crashing one | slow snapshots during commands, and crashes at random | a snapshot that later commands change |

mod replica;

use std::borrow::Borrow;
use std::marker::PhantomData;
use std::time::Duration;
use std::{fmt, thread};

use foundation::split_mix::SplitMix64;
use machine::sessions::session_number;
use machine::state_machine::{Asker, Refusal, StateMachine};
use node::Status;
use node::config::clock::SystemClock;

use crate::app::App;
use crate::app_machine::Factory;
use crate::error::Error;
use crate::kit::replica::{Entry, Observation, Replica};
use crate::overflow;
use crate::requests::{Router, result_of};
use crate::wire::UPGRADE;

const SECOND: u64 = 1_000_000_000;
/// The initial time of the kit's clock (the start of the year 2030), and the step by which each command advances it.
const FIRST_TIME: u64 = 1_893_456_000 * SECOND;
const STEP: u64 = 1_000;
/// The shortest time between two entries that fire timers. The next constant limits how many entries in a row may
/// be that close.
const TIMER_STEP: u64 = 1_000_000;
const HASTY_ENTRIES_MAX: usize = 100;
const CLIENT: u128 = 1;

/// What the test kit has found. `commands` counts the commands that had been submitted by then.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[non_exhaustive]
pub enum Finding {
    /// Replicas that have applied the same log differ.
    #[error(
        "after {commands} commands, two replicas have different {what}; look for a clock, a random number, a static variable or the order of a hash table"
    )]
    Nondeterministic {
        /// The number of commands.
        commands: usize,
        /// The part that differs.
        what: &'static str,
    },
    /// A replica that was restored from a snapshot differs from a replica that was never restored.
    #[error(
        "after {commands} commands, a replica that was restored and one that was not have different {what}; look for a field that the snapshot leaves out, or that changes while it is written"
    )]
    LostInSnapshot {
        /// The number of commands.
        commands: usize,
        /// The part that differs.
        what: &'static str,
    },
    /// Timers keep setting timers that are due at once, so a cluster would write log entries without end.
    #[error("a timer keeps setting a timer that is due within a millisecond; give it a later time")]
    EndlessTimers,
    /// A node would have stopped with this message, as after a panic in `App::apply`.
    #[error("a node would stop with the message: {0}")]
    Stopped(String),
    /// A client would have got this error.
    #[error(transparent)]
    Call(#[from] Error),
}

/// An in-memory cluster of one group, for an application's tests. Its clock is simulated, and does not follow real
/// time.
pub struct TestKit<A> {
    group: Group,
    router: Router,
    /// True if integer overflow wraps in this build, so that the kit would not notice it.
    wraps: bool,
    app: PhantomData<fn() -> A>,
}

impl<A: App> TestKit<A> {
    /// Creates an empty group. The seed decides when replicas crash, and which commands are repeated.
    #[must_use]
    pub fn new(seed: u64) -> Self {
        Self::of(Group::new(Factory::of::<A>(), seed))
    }

    fn of(group: Group) -> Self {
        Self {
            group,
            router: Router::of::<A>(1),
            wraps: overflow::wraps::<A>(),
            app: PhantomData,
        }
    }

    /// Applies a command on all replicas, and returns its reply.
    ///
    /// # Errors
    /// Returns what the kit has found.
    pub fn submit(&mut self, command: impl Borrow<A::Command>) -> Result<A::Reply, Finding> {
        if self.wraps {
            return Err(Finding::Stopped(overflow::REFUSAL.to_owned()));
        }
        let mut payload = Vec::new();
        let (_, operation) = self.router.command::<A>(command.borrow(), &mut payload)?;
        Ok(result_of(&self.group.submit(operation, payload)?)?)
    }

    /// Asks all replicas, and returns their answer.
    ///
    /// # Errors
    /// Returns what the kit has found.
    pub fn query(&self, query: impl Borrow<A::Query>) -> Result<A::Answer, Finding> {
        let mut payload = Vec::new();
        let (_, operation) = self.router.query::<A>(query.borrow(), &mut payload)?;
        Ok(result_of(&self.group.query(operation, &payload)?)?)
    }

    /// Moves the clock on, and fires each timer within a millisecond of its time.
    ///
    /// # Errors
    /// Returns what the kit has found.
    pub fn advance(&mut self, time: Duration) -> Result<(), Finding> {
        let time = u64::try_from(time.as_nanos()).unwrap_or(u64::MAX);
        self.group.advance(time)
    }

    /// Restarts all replicas with the program of a newer version, and upgrades the group.
    ///
    /// # Errors
    /// Returns what the kit has found, such as that `New` does not name this version in `App::previous`.
    pub fn upgrade<New: App>(mut self) -> Result<TestKit<New>, Finding> {
        self.group.upgrade(Factory::of::<New>())?;
        Ok(TestKit::of(self.group))
    }

    /// Replays the whole log on another thread, and compares all snapshots. Returns the group's digest, which is the
    /// same for every seed.
    ///
    /// The replay must run in a later second of the real clock than the first command, so this may wait up to a second.
    ///
    /// A test that asserts the digest fails when the rules change, and so reminds you to raise `App::VERSION`.
    ///
    /// # Errors
    /// Returns what the kit has found.
    pub fn finish(mut self) -> Result<u128, Finding> {
        self.group.finish()
    }
}

impl<A> fmt::Debug for TestKit<A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (f.debug_struct("TestKit").field("time", &self.group.time)).finish_non_exhaustive()
    }
}

/// The role of a replica, which is also its index among the replicas.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Role {
    Reference,
    Twin,
    Restored,
    Crashing,
}

const ROLES: [Role; 4] = [Role::Reference, Role::Twin, Role::Restored, Role::Crashing];

impl Role {
    fn finding(self, commands: usize, what: &'static str) -> Finding {
        match self {
            Self::Reference | Self::Twin => Finding::Nondeterministic { commands, what },
            Self::Restored | Self::Crashing => Finding::LostInSnapshot { commands, what },
        }
    }
}

/// A log entry, with the observed state of the reference replica after it.
struct Step {
    entry: Entry,
    commands: usize,
    expected: Observation,
}

/// Applies the entries that a replica lacks, and compares the replica with the reference replica after each entry.
fn catch_up(replica: &mut Replica, role: Role, log: &[Step]) -> Result<(), Finding> {
    for step in &log[replica.applied..] {
        let seen = replica.apply(&step.entry).map_err(Finding::Stopped)?;
        if let Some(what) = seen.difference(&step.expected) {
            return Err(role.finding(step.commands, what));
        }
    }
    Ok(())
}

/// The kit without the application's types.
struct Group {
    factory: Factory,
    replicas: [Replica; 4],
    log: Vec<Step>,
    random: SplitMix64,
    time: u64,
    commands: usize,
    session: u32,
    /// The second of the real clock in which the first entry was applied.
    first_second: u64,
}

impl Group {
    fn new(factory: Factory, seed: u64) -> Self {
        let replicas = ROLES.map(|_| Replica::new(&factory));
        let session = replicas[0].machine.hooks().admitting.next_session(CLIENT);
        Self {
            factory,
            replicas,
            log: Vec::new(),
            random: SplitMix64::new(seed),
            time: FIRST_TIME,
            commands: 0,
            session: session.expect("the machine has sessions"),
            first_second: 0,
        }
    }

    fn submit(&mut self, operation: u8, payload: Vec<u8>) -> Result<Vec<u8>, Finding> {
        match self.replicas[0].app().admit(operation, &payload) {
            // A client would retry after "busy", but in the kit nothing would change meanwhile.
            Ok(_) | Err(Refusal::Busy) => {}
            Err(_) => return Err(Error::Refused(Status::Malformed).into()),
        }
        self.commands += 1;
        self.time = self.time.saturating_add(STEP);
        let asker = Asker {
            client: CLIENT,
            number: session_number(self.session, self.commands as u32),
        };
        let entry = Entry {
            asker: Some(asker),
            time: self.time,
            operation,
            payload,
        };
        let mut reply = self.append(entry.clone())?;
        // This simulates a client that loses the reply, repeats the request, and sees only the second reply.
        while self.random.below(4) == 0 {
            reply = self.append(entry.clone())?;
        }
        Ok(reply)
    }

    /// Applies an entry on all replicas, restores or crashes two of them, and returns the reply.
    fn append(&mut self, entry: Entry) -> Result<Vec<u8>, Finding> {
        let expected = self.replicas[0].apply(&entry).map_err(Finding::Stopped)?;
        if self.log.is_empty() {
            self.first_second = SystemClock.wall() / SECOND;
        }
        let (reply, commands) = (expected.reply.clone(), self.commands);
        self.log.push(Step {
            entry,
            commands,
            expected,
        });
        for role in ROLES {
            catch_up(&mut self.replicas[role as usize], role, &self.log)?;
        }
        let restored = &mut self.replicas[Role::Restored as usize];
        restored.save().map_err(Finding::Stopped)?;
        self.crash(Role::Restored)?;
        for _ in 0..self.random.below(4) {
            let budget = 1 << self.random.below(17);
            let crashing = &mut self.replicas[Role::Crashing as usize];
            crashing.save_piece(budget).map_err(Finding::Stopped)?;
        }
        if self.random.below(8) == 0 {
            self.crash(Role::Crashing)?;
        }
        Ok(reply)
    }

    /// Restarts a replica from its snapshot and the log.
    fn crash(&mut self, role: Role) -> Result<(), Finding> {
        let replica = &mut self.replicas[role as usize];
        let piece_bytes = 1 + self.random.below(4_096) as usize;
        (replica.crash(&self.factory, piece_bytes)).map_err(Finding::Stopped)?;
        if let Some(step) = self.log[..replica.applied].last() {
            let seen = replica.observe(step.expected.reply.clone());
            if let Some(what) = seen.map_err(Finding::Stopped)?.difference(&step.expected) {
                return Err(role.finding(step.commands, what));
            }
        }
        catch_up(replica, role, &self.log)
    }

    fn query(&self, operation: u8, payload: &[u8]) -> Result<Vec<u8>, Finding> {
        let [expected, others @ ..] = self.replicas.each_ref().map(|replica| {
            let mut answer = Vec::new();
            replica.app().query(operation, payload, &mut answer);
            answer
        });
        match others.iter().position(|answer| *answer != expected) {
            Some(other) => Err(ROLES[other + 1].finding(self.commands, "answers")),
            None => Ok(expected),
        }
    }

    fn advance(&mut self, time: u64) -> Result<(), Finding> {
        let (end, mut hasty_entries) = (self.time.saturating_add(time), 0);
        while let Some((due, operation)) = self.replicas[0].machine.hooks().schedule.due()
            && due <= end
        {
            let soonest = self.time.saturating_add(TIMER_STEP);
            hasty_entries = if due < soonest { hasty_entries + 1 } else { 0 };
            if hasty_entries > HASTY_ENTRIES_MAX {
                return Err(Finding::EndlessTimers);
            }
            self.time = due.max(soonest).min(end);
            self.append(Entry {
                asker: None,
                time: self.time,
                operation,
                payload: Vec::new(),
            })?;
        }
        self.time = end;
        Ok(())
    }

    fn upgrade(&mut self, factory: Factory) -> Result<(), Finding> {
        let tag = factory.versions.newest().tag;
        self.factory = factory;
        ROLES.into_iter().try_for_each(|role| self.crash(role))?;
        let entry = Entry {
            asker: None,
            time: self.time,
            operation: UPGRADE,
            payload: tag.to_bytes().to_vec(),
        };
        Ok(result_of(&self.append(entry)?)?)
    }

    fn finish(&mut self) -> Result<u128, Finding> {
        // Wait for the next second. Within one second, rules that wrongly read the real clock in whole seconds would
        // give the same result again.
        while SystemClock.wall() / SECOND == self.first_second {
            thread::park_timeout(Duration::from_nanos(SECOND - SystemClock.wall() % SECOND));
        }
        let (factory, log) = (&self.factory, &self.log);
        let replay = || -> Result<Vec<u8>, Finding> {
            let mut replica = Replica::new(factory);
            catch_up(&mut replica, Role::Twin, log)?;
            Ok(replica.save().map_err(Finding::Stopped)?.to_vec())
        };
        let replayed = thread::scope(|scope| scope.spawn(replay).join());
        let expected = replayed.unwrap_or_else(|panic| std::panic::resume_unwind(panic))?;
        for (role, replica) in ROLES.into_iter().zip(&mut self.replicas) {
            if replica.save().map_err(Finding::Stopped)? != expected {
                return Err(role.finding(self.commands, "snapshots"));
            }
        }
        Ok(self.replicas[0].app().digest())
    }
}
