//! The optional hooks of a state machine, in small traits behind [`StateMachine::hooks`].
//!
//! Every method has a default, so a state machine implements only what it needs:
//!
//! ```text
//! fn hooks(&self) -> Hooks<'_> { Hooks { schedule: self, ..Hooks::NONE } }
//! ```
//!
//! A wrapper returns the inner state machine's hooks. To override some methods of a trait, the wrapper implements those
//! methods and `wrapped`. By default, the other methods forward to the hooks that `wrapped` returns.

use std::sync::Arc;

use crate::caller::Caller;
use crate::ownership::Ownership;
use crate::redaction::Redactor;
use crate::residency::Residency;
use crate::sender::Sender;
use crate::state_machine::{
    Admission, Asker, BackupMark, Command, Refusal, StateMachine, TableFill, TransferRows,
};

/// The hooks that only read a state machine.
#[derive(Clone, Copy)]
pub struct Hooks<'a> {
    /// Decides what a request may do, depending on its sender.
    pub admitting: &'a dyn Admitting,
    /// Makes requests wait for capacity or for unfinished work.
    pub waiting: &'a dyn Waiting,
    /// Gives the state's time, its scheduled commands and its backup barrier.
    pub schedule: &'a dyn Schedule,
    /// Limits the sites and stores that may hold the group's data, and says which keys the group owns.
    pub placement: &'a dyn Placement,
    /// Encrypts and erases parts of the log.
    pub secrets: &'a dyn Secrets,
    /// Reports the state's condition.
    pub health: &'a dyn Health,
}

impl Hooks<'_> {
    /// The hooks of a state machine that has none.
    pub const NONE: Self = Self {
        admitting: &(),
        waiting: &(),
        schedule: &(),
        placement: &(),
        secrets: &(),
        health: &(),
    };
}

/// Returns the [`Upkeep`] of a state machine that needs none.
#[must_use]
pub fn no_upkeep() -> &'static mut dyn Upkeep {
    // Boxing a zero-sized value allocates nothing, so this leaks no memory.
    Box::leak(Box::new(()))
}

/// Validates and classifies the request of a client.
///
/// # Errors
/// Returns the reason why the request is refused.
pub fn admit_for(
    machine: &dyn StateMachine,
    requester: Asker,
    operation: u8,
    payload: &[u8],
) -> Result<Admission, Refusal> {
    let decided = (machine.hooks().admitting).admit_for(requester, operation, payload);
    decided.unwrap_or_else(|| machine.admit(operation, payload))
}

/// The part of a request's admission that depends on its sender.
pub trait Admitting {
    /// Returns the hooks to which the other methods forward.
    fn wrapped(&self) -> Option<&dyn Admitting> {
        None
    }

    /// Replaces [`StateMachine::admit`] for requests whose admission depends on the client's session.
    fn admit_for(
        &self,
        requester: Asker,
        operation: u8,
        payload: &[u8],
    ) -> Option<Result<Admission, Refusal>> {
        self.wrapped()?.admit_for(requester, operation, payload)
    }

    /// Returns true if the state machine deduplicates retried writes itself, so that the node need not wrap it in
    /// [sessions](crate::sessions).
    fn recognises_repetitions(&self) -> bool {
        self.wrapped().is_some_and(|it| it.recognises_repetitions())
    }

    /// Returns the session number to offer to a client that asks for a session.
    fn next_session(&self, client: u128) -> Option<u32> {
        self.wrapped()?.next_session(client)
    }

    /// Rewrites a request so that its use of a session or a timestamp cannot affect other senders. Returns the new
    /// operation and payload. `None` keeps the request as it is.
    ///
    /// This method is called before [`StateMachine::admit`] for the requests of clients and auditors with certificates.
    /// An auditor's write is refused unless this method replaces it.
    fn confine(&self, sender: Sender, operation: u8, payload: &[u8]) -> Option<(u8, Vec<u8>)> {
        self.wrapped()?.confine(sender, operation, payload)
    }

    /// Returns whether a request needs a timestamp that [`Admitting::confine`] would deny its
    /// sender now, but will allow shortly. Such a request is refused as "busy", so that it is
    /// repeated.
    fn is_early(&self, sender: Sender, operation: u8, payload: &[u8]) -> bool {
        (self.wrapped()).is_some_and(|it| it.is_early(sender, operation, payload))
    }

    /// Returns whether a request with this operation must name its caller; see [`crate::caller`]. The
    /// result must depend only on the log, and never change back to false. A state machine that may
    /// ever need a name must always return true for [`crate::caller::NAMED`], so that no client can
    /// supply a name of its own choice.
    ///
    /// Applying an entry that needs a name and has none must change nothing. Its client must send the
    /// request again.
    fn needs_caller(&self, operation: u8) -> bool {
        self.wrapped().is_some_and(|it| it.needs_caller(operation))
    }

    /// Estimates what [`Upkeep::take_sites`] would return if this request were applied now.
    ///
    /// While fewer sites than that are alive, the leader defers the request, because it could execute the request but
    /// not reply.
    fn expected_sites(&self, operation: u8, payload: &[u8]) -> u8 {
        (self.wrapped()).map_or(0, |it| it.expected_sites(operation, payload))
    }
}

/// The reasons for which a request has to wait.
pub trait Waiting {
    /// Returns whether the tables have capacity for all `events` of this operation. The result may
    /// decide what an entry does, so it must depend only on the log.
    fn has_room(&self, operation: u8, events: &[u8]) -> bool {
        let _ = (operation, events);
        true
    }

    /// Returns true if these events of an operation have to wait for unfinished work, such as a
    /// prepared cross-group transaction. Like [`Waiting::has_room`], it depends on the log alone.
    fn is_held(&self, operation: u8, events: &[u8]) -> bool {
        let _ = (operation, events);
        false
    }

    /// Returns whether the state contains work that another process must finish, such as a prepared
    /// cross-group transaction. It is called often and must be as cheap as reading a counter.
    fn is_unfinished(&self) -> bool {
        false
    }

    /// Returns the ids of the unfinished work, such as prepared transactions, that must end before this linearizable
    /// read begins.
    fn awaited_by(&self, operation: u8, payload: &[u8]) -> Vec<u128> {
        let _ = (operation, payload);
        Vec::new()
    }

    /// Returns whether the work with this number is still unfinished.
    fn is_open(&self, number: u128) -> bool {
        let _ = number;
        false
    }
}

/// The hooks for the state's clock, for commands that the leader proposes by itself, and for the backup's barriers.
pub trait Schedule {
    /// Returns the hooks to which the other methods forward.
    fn wrapped(&self) -> Option<&dyn Schedule> {
        None
    }

    /// Returns the latest timestamp in the state, in nanoseconds since the Unix epoch, or 0 if the
    /// state has none. A new leader continues from that time.
    fn time(&self) -> u64 {
        self.wrapped().map_or(0, |it| it.time())
    }

    /// Returns whether the state has no unused timestamp left for an entry with this time. The leader then answers
    /// "busy" to writes until its clock has advanced.
    fn lacks_timestamps(&self, time: u64) -> bool {
        self.wrapped().is_some_and(|it| it.lacks_timestamps(time))
    }

    /// Returns the time and the operation of the next scheduled change, such as an expiry, which no
    /// client requests. The time is in nanoseconds, as in [`Command::time`]. At that time the
    /// leader proposes the operation, unless it proposes something else.
    fn due(&self) -> Option<(u64, u8)> {
        self.wrapped()?.due()
    }

    /// Returns the payload for the operation that is [due](Self::due).
    fn due_body(&self, operation: u8) -> Vec<u8> {
        self.wrapped().map_or_default(|it| it.due_body(operation))
    }

    /// Returns true if the state machine answers the backup's requests for [barriers](crate::barriers) itself.
    fn has_barriers(&self) -> bool {
        self.wrapped().is_some_and(|it| it.has_barriers())
    }

    /// Returns the backup barrier, up to which a leader must upload the group's log to the object store
    /// without waiting for the log's truncation. The barrier need not survive a restart, because
    /// whoever waits for the upload sets another. The method is called often and must be as cheap as
    /// reading a counter.
    fn backup_mark(&self) -> Option<BackupMark> {
        self.wrapped()?.backup_mark()
    }
}

/// The hooks that say where a group's data may be stored, and which keys belong to the group.
pub trait Placement {
    /// Returns the limits on where the group's data may be, if there are any.
    fn residency(&self) -> Option<&dyn Residency> {
        None
    }

    /// Returns the record of the keys that were reassigned to or from this group, or `None` if it still
    /// has exactly its initial keys.
    fn ownership(&self) -> Option<&dyn Ownership> {
        None
    }

    /// Returns the interface through which the load of ledgers is measured, if there is one.
    fn transfer_rows(&self) -> Option<&dyn TransferRows> {
        None
    }
}

/// The encryption of parts of the log, whose keys can be erased.
pub trait Secrets {
    /// Returns the hooks to which the other methods forward.
    fn wrapped(&self) -> Option<&dyn Secrets> {
        None
    }

    /// Returns the payload to store in the log for an admitted write, if part of the payload must be encrypted or
    /// depends on what only the leader knows. The new payload has the same length as the original.
    ///
    /// The shard calls this only for entries from format level 7 on. It uses the result only after the state has
    /// applied all entries of earlier terms and levels, and all entries from before the last renewal of the secret. So
    /// every entry that is still unapplied was encrypted by this replica.
    fn encrypt(&self, operation: u8, payload: &[u8]) -> Option<Vec<u8>> {
        self.wrapped()?.encrypt(operation, payload)
    }

    /// Returns true if the state has already executed this request, or a later request of the same requester. The
    /// request will not be executed again, so its log entry needs no keys.
    fn has_executed(&self, requester: Asker, operation: u8, payload: &[u8]) -> bool {
        (self.wrapped()).is_some_and(|it| it.has_executed(requester, operation, payload))
    }

    /// Returns a number that changes whenever the state has discarded a secret, or `None` if it has had no secrets.
    /// The node then removes every earlier snapshot and log entry from its disk. Replicas may have different numbers.
    fn discards(&self) -> Option<u64> {
        self.wrapped()?.discards()
    }

    /// Returns the object that removes erased keys from stored entries and snapshots, for the erasures after the time
    /// `after`. Returns `None` if the state machine encrypts nothing. With `u64::MAX` the object knows no erasures,
    /// and only locates keys.
    fn redactor(&self, after: u64) -> Option<Arc<dyn Redactor>> {
        self.wrapped()?.redactor(after)
    }
}

/// The hooks that report damage, failures and full tables.
pub trait Health {
    /// Returns the hooks to which the other methods forward.
    fn wrapped(&self) -> Option<&dyn Health> {
        None
    }

    /// Returns the highest format level that the state has reached, if the state machine keeps that
    /// in its snapshots, and otherwise 0.
    fn level(&self) -> u8 {
        self.wrapped().map_or(0, |it| it.level())
    }

    /// Returns whether any method has found the state in memory damaged. The node then sends no further reply, and
    /// restarts from its snapshot and log. The method must be as cheap as reading a counter.
    fn is_damaged(&self) -> bool {
        self.wrapped().is_some_and(|it| it.is_damaged())
    }

    /// Returns why the state machine cannot go on, if a restart would not help. The node then sends no further reply,
    /// and exits with this message. The method must be as cheap as reading a counter.
    fn failure(&self) -> Option<&str> {
        self.wrapped()?.failure()
    }

    /// Returns the table that is closest to its limit, for monitoring, or `None` if no table has a
    /// limit. It is called often and must be as cheap as comparing counters.
    fn fullest_table(&self) -> Option<TableFill> {
        self.wrapped()?.fullest_table()
    }

    /// Calls `each` for every table that has a limit, always in the same order. It must be as cheap
    /// as [`Health::fullest_table`].
    fn tables(&self, each: &mut dyn FnMut(TableFill)) {
        match self.wrapped() {
            Some(it) => it.tables(each),
            None => self.fullest_table().into_iter().for_each(each),
        }
    }
}

/// The hooks that change a state machine.
pub trait Upkeep {
    /// Returns the hooks to which the other methods forward.
    fn wrapped(&mut self) -> Option<&mut dyn Upkeep> {
        None
    }

    /// Informs the state machine of its group's number and of the number of groups in the cluster.
    /// Called once, before anything is applied or restored.
    fn assign_group(&mut self, group: u64, groups: u64) {
        if let Some(it) = self.wrapped() {
            it.assign_group(group, groups);
        }
    }

    /// Raises the format level: from the next command on, every replica's version supports the
    /// formats of `level`, so the state machine may use them.
    ///
    /// Levels rise from 0, and are reported again after a restore. A log entry raises the level, so
    /// all replicas switch at the same index.
    fn raise(&mut self, level: u8) {
        if let Some(it) = self.wrapped() {
            it.raise(level);
        }
    }

    /// Replaces the secret from which [`Secrets::encrypt`] derives keys, so that the earlier one cannot be recovered.
    fn renew_secret(&mut self) {
        if let Some(it) = self.wrapped() {
            it.renew_secret();
        }
    }

    /// Acts as [`StateMachine::apply`] for a command whose caller is passed separately, and not within
    /// the payload. A state machine that [needs callers](Admitting::needs_caller) must implement it. A
    /// wrapper uses it to pass parts of a payload on without copying them.
    fn apply_named(&mut self, caller: Caller, command: Command<'_>, reply: &mut Vec<u8>) {
        if let Some(it) = self.wrapped() {
            it.apply_named(caller, command, reply);
        }
    }

    /// Is called instead of [`StateMachine::apply`] for a command whose events [have to wait](Waiting::is_held).
    fn note_held(&mut self, command: Command<'_>) {
        if let Some(it) = self.wrapped() {
            it.note_held(command);
        }
    }

    /// Is called with the events of a whole request before its batches are applied as separate commands, and with
    /// `None` afterwards.
    ///
    /// The request as a whole has been checked and need not wait. So the state machine must not make a later batch of
    /// that request wait either.
    fn note_batches(&mut self, all: Option<Command<'_>>) {
        if let Some(it) = self.wrapped() {
            it.note_batches(all);
        }
    }

    /// Returns how many sites must store the entry just applied before its reply is sent, or 0 if a
    /// commit is enough. It is called once after each entry.
    fn take_sites(&mut self) -> u8 {
        self.wrapped().map_or(0, |it| it.take_sites())
    }

    /// Returns true if the entry just applied was not executed, because its group no longer knows whether the request
    /// is a retry. It is called once after each entry.
    fn take_forgotten(&mut self) -> bool {
        self.wrapped().is_some_and(|it| it.take_forgotten())
    }

    /// Verifies about `budget` further bytes of the state in memory, and subtracts them from `budget`. It covers the
    /// parts of the state that the digest does not read.
    ///
    /// Returns true at the end of a pass, and then begins the next one.
    fn scrub(&mut self, budget: &mut usize) -> bool {
        self.wrapped().is_none_or(|it| it.scrub(budget))
    }
}

impl Admitting for () {}
impl Waiting for () {}
impl Schedule for () {}
impl Placement for () {}
impl Secrets for () {}
impl Health for () {}
impl Upkeep for () {}
