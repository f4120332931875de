//! The interface through which a backup uses a state machine. The defaults suit a state machine that runs within
//! [`Clocked`], and in which each command affects only one group.
//!
//! A restore to the time T includes the part of each group's log before the first entry whose
//! [first timestamp](Restorable::first_timestamp) is above T. That position is called the *cut*. A state
//! machine whose groups depend on each other must give every effect a later timestamp than its cause.

use std::collections::BTreeSet;
use std::fmt;
use std::future::ready;

use journal::inventory::ChapterOrder;
use machine::Ask;
use machine::barriers::{GET_MARKS, SUFFIX};
use machine::ownership::Split;
use machine::redaction::Redactor;
use machine::state_machine::{Asker, Command, StateMachine};

use crate::clocked::{Clocked, replicated};
use crate::erasures::Erasure;
use crate::maker::{Obstacle, Requests};
use crate::runner::Procedure;

/// The application that has made a backup, as its restore points record it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Label {
    /// The name of the state machine.
    pub name: String,
    /// The version of its rules and formats, or 0 if it has none.
    pub version: u32,
}

impl fmt::Display for Label {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "the application {:?}", self.name)?;
        match self.version {
            0 => Ok(()),
            version => write!(f, " in version {version}"),
        }
    }
}

/// The splits of groups that a cluster has made or is about to make.
#[derive(Clone, Debug, Default)]
pub struct Splits {
    /// The splits that are complete, in their order.
    pub published: Vec<Split>,
    /// The complete splits, followed by those that may be under way.
    pub proposed: Vec<Split>,
}

/// The read by which group 0 lists the splits.
#[derive(Clone, Copy, Debug)]
pub struct SplitsRead {
    /// The operation, which has no body.
    pub operation: u8,
    /// Parses the reply.
    pub decode: fn(&[u8]) -> Option<Splits>,
}

/// The erased keys that one redaction removes from a backup.
pub struct Redaction {
    /// The component that finds the erased keys in entries and snapshots.
    pub redactor: Box<dyn Redactor>,
    /// The groups whose backups may contain erased keys, each with a hash of the erasures that
    /// concern it.
    pub groups: Vec<(u64, u128)>,
}

/// A procedure that sends requests to the groups and returns a result.
pub type Inquiry<'a, T> = Procedure<'a, Result<T, Obstacle>>;

/// A kind of state machine whose groups can be backed up and restored. Every `state` argument was created by
/// [`Self::machine`].
pub trait Restorable: fmt::Debug + Send + Sync {
    /// Returns the application, or `None` for the built-in ledger.
    fn label(&self) -> Option<Label>;

    /// Creates the empty state machine of a group, [as a node runs it](replicated).
    fn machine(&self, group: u64) -> Box<dyn StateMachine>;

    /// Returns the request that lists the splits of groups, or `None` if groups cannot be split.
    fn splits(&self) -> Option<SplitsRead> {
        None
    }

    /// Reads a group's erasures after the time `after`. Returns the time up to which the result is complete, and the
    /// erasures.
    fn erasures<'a>(
        &self,
        _requests: &'a Requests,
        _group: u64,
        after: u64,
    ) -> Inquiry<'a, (u64, Vec<Erasure>)> {
        Box::pin(ready(Ok((after, Vec::new()))))
    }

    /// Returns the redaction of the erasures that these groups have made up to `time`.
    fn redaction<'a>(
        &self,
        _requests: &'a Requests,
        _groups: BTreeSet<u64>,
        _time: u64,
    ) -> Inquiry<'a, Option<Redaction>> {
        Box::pin(ready(Ok(None)))
    }

    /// Returns the first timestamp that an entry would take if it were applied next, or 0 if it would
    /// take none.
    ///
    /// An entry without a timestamp must not end the restored part of the log. It does not advance the
    /// group's clock, so later entries from a leader with a slower clock may still have timestamps up to
    /// the restored time.
    fn first_timestamp(
        &self,
        state: &dyn StateMachine,
        _requester: Asker,
        command: Command<'_>,
    ) -> u64 {
        (state.downcast_ref::<Clocked>()).map_or(command.time, |it| it.timestamp(command.time))
    }

    /// Returns the digest that a barrier would record.
    fn digest(&self, state: &dyn StateMachine) -> u128 {
        state.digest()
    }

    /// Turns the state at the cut into the first state of a new cluster.
    ///
    /// The new cluster's timestamps are after `time`, even if its clocks are behind. `erasures` lists the attachments
    /// that the old cluster erased after that time.
    fn found(&self, state: &mut dyn StateMachine, time: u64, _erasures: &[Erasure]) {
        if let Some(state) = state.downcast_mut::<Clocked>() {
            state.found(time);
        }
    }

    /// Returns which chapters the state's old history needs.
    fn chapter_order(&self, state: &dyn StateMachine) -> ChapterOrder {
        (state.old_history().and_then(ChapterOrder::of)).unwrap_or_default()
    }
}

impl dyn Restorable + '_ {
    /// Returns one of the requests of [`machine::barriers`]. `number` is the body of a write.
    #[must_use]
    pub fn barrier_request(&self, group: u64, operation: u8, number: u64) -> Ask {
        let mut body = Vec::new();
        if operation != GET_MARKS {
            body.extend(number.to_le_bytes());
        }
        if self.label().is_some() {
            body.extend(SUFFIX);
        }
        Ask {
            group,
            operation,
            body,
        }
    }
}

/// The state machines of an application other than the built-in ledger.
pub struct Labelled {
    label: Label,
    make: Box<dyn Fn(u64) -> Box<dyn StateMachine> + Send + Sync>,
}

impl Labelled {
    /// Describes an application. `make` creates the application's empty state machine for a group.
    #[must_use]
    pub fn new(
        label: Label,
        make: impl Fn(u64) -> Box<dyn StateMachine> + Send + Sync + 'static,
    ) -> Self {
        let make = Box::new(make);
        Self { label, make }
    }
}

impl Restorable for Labelled {
    fn label(&self) -> Option<Label> {
        Some(self.label.clone())
    }

    fn machine(&self, group: u64) -> Box<dyn StateMachine> {
        replicated((self.make)(group))
    }
}

impl fmt::Debug for Labelled {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (f.debug_struct("Labelled").field("label", &self.label)).finish_non_exhaustive()
    }
}
