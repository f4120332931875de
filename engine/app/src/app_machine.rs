//! The state machine that runs an application: its rules, its journal and its timers.
//!
//! - The first entry decides a group's version, and `UPGRADE` raises it. A request of another version changes nothing.
//! - A panic in the rules, or data that the program cannot interpret, make the machine *fail*. It then applies
//!   nothing more, and its node stops.
//! - The machine is not generic, so it is compiled once.

use std::cell::{Cell, OnceCell};
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::{Arc, OnceLock};

use journal::{ChapterSize, Journal, PageCache, ReadError};
use machine::batch::REPLY_BYTES_MAX;
use machine::hooks::{Health, Hooks, Schedule, Upkeep};
use machine::ids::Index;
use machine::old_history::OldHistory;
use machine::state_machine::{
    Admission, Command, QueryProgress, QuerySlice, Refusal, RestoreError, StateMachine,
};
use xxhash_rust::xxh3::xxh3_128;

use crate::app::App;
use crate::codec::Codec;
use crate::context::{Place, Resources};
use crate::counters::Counters;
use crate::replicas::Replicas;
use crate::rules::Rules;
use crate::snapshots::{Head, Loading, Saving, Spawner};
use crate::state::Snapshot;
use crate::timers::{Timer, Timers};
use crate::versions::Versions;
use crate::view::Sources;
use crate::wire::{COMMANDS, FIRE_TIMERS, GET_TAGS, Outcome, QUERIES, Tag, Tags, UPGRADE};

/// The maximum size of the reply to a query.
const ANSWER_BYTES_MAX: usize = 1 << 20;
/// The maximum number of timers that fire in one log entry without a command. The limit lets the core serve its other
/// groups between such entries.
const TIMERS_AT_ONCE: usize = 1_024;
/// The size of the cache of old records, for a state machine that runs outside a node.
const OFFLINE_CACHE_BYTES: usize = 16 << 20;

static CHAPTER_SIZE: OnceLock<ChapterSize> = OnceLock::new();

/// Makes all journals that this process creates from now on use chapters (the units in which records are sealed) of
/// only 64 records, so that a test reaches old history in seconds.
#[cfg(feature = "testing")]
pub fn use_small_chapters() {
    CHAPTER_SIZE.get_or_init(|| ChapterSize::new(64, 1 << 20).expect("it is within the limits"));
}

/// The configuration that all state machines of one node share.
#[derive(Clone, Debug)]
pub(crate) struct Factory {
    pub(crate) versions: Arc<Versions>,
    pub(crate) replicas: Replicas,
    pub(crate) spawner: Spawner,
    chapter_size: ChapterSize,
}

impl Factory {
    pub(crate) fn of<A: App>() -> Self {
        Self {
            versions: Arc::new(Versions::of::<A>()),
            replicas: Replicas::default(),
            spawner: Spawner::default(),
            chapter_size: CHAPTER_SIZE.get().copied().unwrap_or_default(),
        }
    }

    /// Returns an empty state machine that runs outside a node.
    pub(crate) fn offline(&self) -> AppMachine {
        self.machine(PageCache::new(OFFLINE_CACHE_BYTES))
    }

    /// Returns an empty machine, which assumes that it is the only group until `assign_group` is called.
    pub(crate) fn machine(&self, cache: PageCache) -> AppMachine {
        let (group, groups) = (0, 1);
        AppMachine {
            tag: None,
            rules: (self.versions.newest().empty)(),
            resources: Resources {
                place: Place { group, groups },
                now: 0,
                journal: Journal::new(self.chapter_size, cache),
                timers: Timers::default(),
                counters: Counters::default(),
                record: Vec::new(),
            },
            factory: self.clone(),
            state_digest: Cell::new(None),
            saving: None,
            loading: Loading::default(),
            failure: OnceCell::new(),
        }
    }
}

/// One replica of one group.
pub(crate) struct AppMachine {
    /// The version of the application at which the group runs. Until the group has one, `rules` is an empty state
    /// of the program's version.
    tag: Option<Tag>,
    rules: Box<dyn Rules>,
    pub(crate) resources: Resources,
    factory: Factory,
    /// The digest of `rules`, unless they may have changed since it was computed.
    state_digest: Cell<Option<u128>>,
    saving: Option<Saving>,
    loading: Loading,
    failure: OnceCell<String>,
}

impl AppMachine {
    /// Returns a hash of all fields of the application's state, for the test kit.
    pub(crate) fn fingerprint(&self) -> u128 {
        self.tag.map_or(0, |_| self.rules.fingerprint())
    }

    fn run_at(&mut self, tag: Tag) {
        self.tag = Some(tag);
        (self.factory.replicas).note_version(self.resources.place.group, tag);
    }

    fn fail(&self, cause: String) {
        self.failure.get_or_init(|| cause);
    }

    fn fail_by_panic(&self, place: &str, message: &str) {
        let name = self.factory.versions.name();
        self.fail(format!(
            "`{name}` has panicked {place}: {message}; no data are lost, so mend the cause and start the node again"
        ));
    }

    fn admit_request(&self, request: &[u8], admission: Admission) -> Result<Admission, Refusal> {
        let (archive, tag) = Tag::split(request).ok_or(Refusal::MalformedBody)?;
        let (versions, place) = (&self.factory.versions, self.resources.place);
        let is_current = self.tag.is_none_or(|own| own.version <= tag.version);
        let version = versions.get(tag).filter(|_| is_current);
        let version = version.ok_or(Refusal::UnknownOperation)?;
        let is_write = admission == Admission::Write;
        if is_write && caught(|| (version.admits)(place, archive)) != Ok(true) {
            return Err(Refusal::MalformedBody);
        }
        // A request for a newer version waits for the upgrade. It also waits on a replica that has not yet applied
        // the entry which sets the group's version, but only if the program contains several versions.
        let awaits_version = self.tag.map_or(versions.are_several(), |own| own != tag);
        match awaits_version || (is_write && self.resources.journal.is_busy()) {
            true => Err(Refusal::Busy),
            false => Ok(admission),
        }
    }

    fn execute(&mut self, command: Command<'_>, reply: &mut Vec<u8>) -> Result<Outcome, String> {
        self.resources.now = self.resources.now.max(command.time);
        if command.operation == FIRE_TIMERS {
            self.fire_timers(TIMERS_AT_ONCE, reply);
            return Ok(Outcome::Done);
        }
        // All due timers fire first, because the command could otherwise spend something that has expired.
        let next_time = self.resources.timers.next_time();
        if next_time.is_some_and(|time| time <= self.resources.now) {
            self.fire_timers(usize::MAX, reply);
        }
        let is_known = command.operation == UPGRADE || COMMANDS.contains(&command.operation);
        let Some((archive, tag)) = Tag::split(command.payload).filter(|_| is_known) else {
            return Ok(Outcome::Malformed);
        };
        match self.tag {
            None => {
                self.rules = (self.factory.versions.find(tag)?.empty)();
                self.run_at(tag);
            }
            Some(own) if command.operation == UPGRADE && own.version < tag.version => {
                self.upgrade(own, tag)?;
            }
            Some(_) => {}
        }
        Ok(if self.tag != Some(tag) {
            Outcome::OtherVersion
        } else if command.operation == UPGRADE {
            Outcome::Done
        } else {
            self.rules.apply(&mut self.resources, archive, reply)
        })
    }

    /// Applies the commands of up to `most` timers that are due, and discards the replies that they write to
    /// `scratch`.
    fn fire_timers(&mut self, most: usize, scratch: &mut Vec<u8>) {
        let start = scratch.len();
        for _ in 0..most {
            let Some(timer) = self.resources.timers.pop_due(self.resources.now) else {
                return;
            };
            let outcome = self
                .rules
                .apply(&mut self.resources, &timer.command, scratch);
            assert!(outcome == Outcome::Done, "a timer has no valid command");
            scratch.truncate(start);
        }
    }

    fn upgrade(&mut self, from: Tag, to: Tag) -> Result<(), String> {
        let versions = Arc::clone(&self.factory.versions);
        let target = versions.find(to)?;
        let steps = versions.between(from.version, to.version);
        for conversion in steps.filter_map(|version| version.conversion) {
            let old = std::mem::replace(&mut self.rules, (target.empty)());
            self.rules = (conversion.state)(old);
            let timers = self.resources.timers.to_vec().into_iter().map(|timer| {
                let command = (conversion.command)(&timer.command);
                let command = command.expect("a timer has a command of its group's version");
                Timer { command, ..timer }
            });
            self.resources.timers = timers.collect();
        }
        self.run_at(to);
        Ok(())
    }

    /// Appends the reply to a read. While the read waits for old records, this appends nothing and returns `None`.
    fn read(
        &self,
        operation: u8,
        payload: &[u8],
        progress: &mut QueryProgress,
        reply: &mut Vec<u8>,
    ) -> Option<()> {
        if self.resources.journal.query_own(operation, reply) {
            return Some(());
        }
        if operation == GET_TAGS {
            let (group, program) = (self.tag, self.factory.versions.newest().tag);
            Tags { group, program }.append_to(reply);
            return Some(());
        }
        let running = (self.tag).unwrap_or_else(|| self.factory.versions.newest().tag);
        let Some((query, _)) = Tag::split(payload).filter(|(_, tag)| *tag == running) else {
            reply.push(Outcome::OtherVersion as u8);
            return Some(());
        };
        let (start, place) = (reply.len(), self.resources.place);
        let read = self.resources.journal.read(progress, |reading| {
            let sources = Sources {
                reading,
                versions: &self.factory.versions,
                group: place.group,
                lacks_version: Cell::new(false),
            };
            caught(|| self.rules.query(&sources, place, query, reply)).unwrap_or(Outcome::Panicked)
        });
        let Some(read) = read else {
            reply.truncate(start);
            return None;
        };
        let outcome = read.unwrap_or_else(|error| match error {
            ReadError::Lost => Outcome::RecordsLost,
            ReadError::TooMuch => Outcome::ReadsTooMuch,
            _ => Outcome::RecordsDamaged,
        });
        outcome.close(reply, start, ANSWER_BYTES_MAX);
        Some(())
    }

    /// Restores the application's state from the pieces of a snapshot that have been loaded.
    fn restore_rules(&mut self, tag: Tag, mut loading: Loading) -> Result<(), String> {
        let version = self.factory.versions.find(tag)?;
        let restored = caught(|| (version.restore)(&mut loading.state));
        let restored = restored.and_then(|rules| rules.map_err(|error| error.to_string()));
        self.rules = restored.map_err(|cause| {
            let (name, version) = (self.factory.versions.name(), tag.version);
            format!(
                "version {version} of `{name}` cannot read its snapshot: {cause}; \
                 if the type of the state has changed, restore it, and make the change in a new VERSION"
            )
        })?;
        self.run_at(tag);
        Ok(())
    }
}

/// Runs the application's code. If the code panics, returns the panic's message as the error.
fn caught<T>(code: impl FnOnce() -> T) -> Result<T, String> {
    catch_unwind(AssertUnwindSafe(code)).map_err(|panic| match panic.downcast::<String>() {
        Ok(message) => *message,
        Err(panic) => (*panic.downcast_ref::<&str>().unwrap_or(&"no message")).to_owned(),
    })
}

impl StateMachine for AppMachine {
    fn admit(&self, operation: u8, payload: &[u8]) -> Result<Admission, Refusal> {
        match operation {
            _ if COMMANDS.contains(&operation) => self.admit_request(payload, Admission::Write),
            _ if QUERIES.contains(&operation) => self.admit_request(payload, Admission::Read),
            GET_TAGS => Ok(Admission::Read),
            UPGRADE => match Tag::split(payload) {
                Some(([], tag)) if tag == self.factory.versions.newest().tag => {
                    Ok(Admission::Write)
                }
                _ => Err(Refusal::MalformedBody),
            },
            _ => self.resources.journal.admit_own(operation, payload),
        }
    }

    fn apply(&mut self, command: Command<'_>, reply: &mut Vec<u8>) {
        if self.failure.get().is_some() || self.resources.journal.apply_own(command) {
            return;
        }
        self.state_digest.set(None);
        let start = reply.len();
        match caught(|| self.execute(command, reply)) {
            Ok(Ok(outcome)) => return outcome.close(reply, start, REPLY_BYTES_MAX),
            Ok(Err(cause)) => self.fail(cause),
            Err(message) => self.fail_by_panic(&format!("in entry {}", command.index.0), &message),
        }
        reply.truncate(start);
    }

    fn query(&self, operation: u8, payload: &[u8], reply: &mut Vec<u8>) {
        if self.read(operation, payload, &mut None, reply).is_none() {
            reply.push(Outcome::RecordsDamaged as u8);
        }
    }

    fn query_slice(&mut self, slice: QuerySlice<'_>) -> Option<Index> {
        self.read(slice.operation, slice.payload, slice.progress, slice.reply)?;
        Some(slice.applied)
    }

    fn digest(&self) -> u128 {
        let state = self.state_digest.get().or_else(|| {
            let digest = caught(|| self.tag.map_or(0, |_| self.rules.digest()));
            (digest.map_err(|message| self.fail_by_panic("in its digest", &message))).ok()
        });
        self.state_digest.set(state);
        let tag = self.tag.map_or(0, |tag| u64::from_le_bytes(tag.to_bytes()));
        let parts = [
            (u128::from(tag) << 64) | u128::from(self.resources.now),
            state.unwrap_or(0),
            self.resources.timers.digest(),
            self.resources.journal.digest(),
        ];
        xxh3_128(parts.map(u128::to_le_bytes).as_flattened())
    }

    fn begin_snapshot(&mut self) -> bool {
        self.saving = None;
        let state = caught(|| match self.tag {
            Some(_) => self.rules.snapshot(),
            None => Snapshot::of_bytes(Vec::new()),
        });
        let state = state.map_err(|message| self.fail_by_panic("in its snapshot", &message));
        let (Ok(state), None) = (state, self.failure.get()) else {
            return false;
        };
        let journal = self.resources.journal.snapshot();
        let head = Head {
            tag: self.tag,
            now: self.resources.now,
            timers: self.resources.timers.to_vec(),
            journal_bytes: journal.bytes(),
        };
        self.saving = Some(Saving::new(&head, journal, state, &self.factory.spawner));
        true
    }

    fn next_snapshot_piece(&mut self, budget: usize, piece: &mut Vec<u8>) -> bool {
        let Some(saving) = &mut self.saving else {
            return false;
        };
        let is_last = saving.next_piece(budget, piece);
        if !matches!(is_last, Ok(false)) {
            self.saving = None;
        }
        is_last.unwrap_or_else(|error| {
            let name = self.factory.versions.name();
            self.fail(format!("`{name}` cannot write its snapshot: {error}"));
            false
        })
    }

    fn abandon_snapshot(&mut self) {
        self.saving = None;
    }

    fn begin_restore(&mut self) {
        (self.tag, self.rules) = (None, (self.factory.versions.newest().empty)());
        (self.saving, self.loading) = (None, Loading::default());
        (self.resources.now, self.resources.timers) = (0, Timers::default());
        self.resources.journal.begin_restore();
        self.state_digest.set(None);
    }

    fn restore_piece(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        self.loading.add(piece, &mut self.resources.journal)
    }

    fn end_restore(&mut self) -> Result<(), RestoreError> {
        let mut loading = std::mem::take(&mut self.loading);
        let head = loading.head.take().filter(|head| head.journal_bytes == 0);
        let head = head.ok_or(RestoreError::Incomplete)?;
        self.resources.journal.end_restore()?;
        self.resources.now = head.now;
        self.resources.timers = head.timers.into_iter().collect();
        self.state_digest.set(None);
        head.tag.map_or(Ok(()), |tag| {
            self.restore_rules(tag, loading).map_err(|cause| {
                self.fail(cause);
                RestoreError::Version(tag.version)
            })
        })
    }

    machine::forward_chapters!(resources.journal);

    fn old_history(&self) -> Option<&dyn OldHistory> {
        Some(&self.resources.journal)
    }

    fn old_history_mut(&mut self) -> Option<&mut dyn OldHistory> {
        Some(&mut self.resources.journal)
    }

    fn hooks(&self) -> Hooks<'_> {
        Hooks {
            schedule: self,
            health: self,
            ..Hooks::NONE
        }
    }

    fn hooks_mut(&mut self) -> &mut dyn Upkeep {
        self
    }
}

impl Schedule for AppMachine {
    fn time(&self) -> u64 {
        self.resources.now
    }

    fn due(&self) -> Option<(u64, u8)> {
        Some((self.resources.timers.next_time()?, FIRE_TIMERS))
    }
}

impl Health for AppMachine {
    fn failure(&self) -> Option<&str> {
        self.failure.get().map(String::as_str)
    }
}

impl Upkeep for AppMachine {
    fn assign_group(&mut self, group: u64, groups: u64) {
        self.resources.place = Place { group, groups };
        self.resources.counters = self.factory.replicas.add(group);
    }
}
