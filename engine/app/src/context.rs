//! What a command can use besides the state: the time, the journal, timers and counters.

use std::fmt;
use std::marker::PhantomData;
use std::time::Duration;

use journal::{Journal, TooLarge};

use crate::app::App;
use crate::codec::{Codec, encode};
use crate::counters::Counters;
use crate::key::Key;
use crate::timers::{Timer, Timers};
use crate::wire::RecordTrailer;

/// A group's position among the groups of its cluster.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Place {
    pub(crate) group: u64,
    pub(crate) groups: u64,
}

impl Place {
    pub(crate) fn has(self, key: Key<'_>) -> bool {
        key.group_among(self.groups) == self.group
    }
}

/// The parts of a group that the engine keeps for the application.
pub(crate) struct Resources {
    pub(crate) place: Place,
    /// The latest time of any entry, in nanoseconds since the Unix epoch.
    pub(crate) now: u64,
    pub(crate) journal: Journal,
    pub(crate) timers: Timers,
    pub(crate) counters: Counters,
    /// The buffer in which a record is put together.
    pub(crate) record: Vec<u8>,
}

/// The time, the journal, the timers and the counters that a command can use. They are the same on every replica.
pub struct Context<'a, A> {
    resources: &'a mut Resources,
    /// The archive of the command.
    command: &'a [u8],
    app: PhantomData<fn() -> A>,
}

impl<'a, A: App> Context<'a, A> {
    pub(crate) fn new(resources: &'a mut Resources, command: &'a [u8]) -> Self {
        Self {
            resources,
            command,
            app: PhantomData,
        }
    }

    /// Returns the leader's time in nanoseconds since the Unix epoch. It never goes back, and the commands of one
    /// batch share it.
    #[must_use]
    pub fn now(&self) -> u64 {
        self.resources.now
    }

    /// Returns the time that lies this far after [`Self::now`].
    #[must_use]
    pub fn after(&self, delay: Duration) -> u64 {
        let delay = u64::try_from(delay.as_nanos()).unwrap_or(u64::MAX);
        self.now().saturating_add(delay)
    }

    /// Returns the number of this group.
    #[must_use]
    pub fn group(&self) -> u64 {
        self.resources.place.group
    }

    /// Returns whether a key belongs to this group.
    #[must_use]
    pub fn has_key<'k>(&self, key: impl Into<Key<'k>>) -> bool {
        self.resources.place.has(key.into())
    }

    /// Appends a record to the group's journal, and returns its position. Queries can find the record by its position
    /// and by each of its keys.
    ///
    /// # Errors
    /// Appends nothing if the record and its keys exceed 512 KiB, or if it has more than 4,096 keys.
    pub fn append<'k>(
        &mut self,
        keys: impl IntoIterator<Item: Into<Key<'k>>>,
        record: &A::Record,
    ) -> Result<u64, TooLarge> {
        self.resources.record.clear();
        record.append_to(&mut self.resources.record);
        self.append_buffer(keys)
    }

    /// Acts as [`Self::append`] with the present command as the record, and copies it without decoding it.
    ///
    /// # Errors
    /// Fails like [`Self::append`].
    pub fn append_command<'k>(
        &mut self,
        keys: impl IntoIterator<Item: Into<Key<'k>>>,
    ) -> Result<u64, TooLarge>
    where
        A: App<Record = <A as App>::Command>,
    {
        self.resources.record.clear();
        self.resources.record.extend_from_slice(self.command);
        self.append_buffer(keys)
    }

    fn append_buffer<'k>(
        &mut self,
        keys: impl IntoIterator<Item: Into<Key<'k>>>,
    ) -> Result<u64, TooLarge> {
        let resources = &mut *self.resources;
        let trailer = RecordTrailer {
            time: resources.now,
            version: A::VERSION,
        };
        trailer.append_to(&mut resources.record);
        let keys = keys.into_iter().map(Into::<Key<'k>>::into);
        resources.journal.append(keys, &resources.record)
    }

    /// Makes the group apply `command` once at `time`, or later as soon as the group has a leader. The reply is
    /// dropped. The timer replaces any other timer with this name.
    pub fn set_timer<'k>(&mut self, name: impl Into<Key<'k>>, time: u64, command: &A::Command) {
        let name: Key<'k> = name.into();
        self.resources.timers.set(Timer {
            // Clamp the time to just after now, so that a timer that keeps setting itself cannot loop within one entry.
            time: time.max(self.resources.now.saturating_add(1)),
            name: name.as_ref().to_vec(),
            command: encode(command),
        });
    }

    /// Removes a timer. Returns false if there is none with this name, as after it has fired.
    pub fn cancel_timer<'k>(&mut self, name: impl Into<Key<'k>>) -> bool {
        let name: Key<'k> = name.into();
        self.resources.timers.remove(name.as_ref()).is_some()
    }

    /// Adds to a counter that the console and the metrics show. It is not part of the state: each node counts what it
    /// has applied since its process started.
    pub fn count(&mut self, name: &'static str, amount: u64) {
        self.resources.counters.add(name, amount);
    }
}

impl<A> fmt::Debug for Context<'_, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (f.debug_struct("Context").field("now", &self.resources.now)).finish_non_exhaustive()
    }
}
