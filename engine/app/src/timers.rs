//! The timers of one group, which are part of its replicated state.
//!
//! Timers fire in the order of their times, and those with equal times in the order of their names.

use std::collections::BTreeMap;

use rkyv::{Archive, Deserialize, Serialize};
use xxhash_rust::xxh3::{xxh3_64_with_seed, xxh3_128_with_seed};

/// One timer, in the form in which a snapshot stores it.
#[derive(Archive, Serialize, Deserialize)]
pub(crate) struct Timer {
    pub(crate) time: u64,
    pub(crate) name: Vec<u8>,
    /// The archive of the command that is applied at that time.
    pub(crate) command: Vec<u8>,
}

impl Timer {
    fn hash(&self) -> u128 {
        xxh3_128_with_seed(&self.command, xxh3_64_with_seed(&self.name, self.time))
    }
}

#[derive(Default)]
pub(crate) struct Timers {
    times: BTreeMap<Vec<u8>, u64>,
    commands: BTreeMap<(u64, Vec<u8>), Vec<u8>>,
    /// The sum of the timers' hashes.
    digest: u128,
}

impl Timers {
    /// Adds a timer, in place of any with the same name.
    pub(crate) fn set(&mut self, timer: Timer) {
        self.remove(&timer.name);
        self.digest = self.digest.wrapping_add(timer.hash());
        self.times.insert(timer.name.clone(), timer.time);
        self.commands
            .insert((timer.time, timer.name), timer.command);
    }

    pub(crate) fn remove(&mut self, name: &[u8]) -> Option<Timer> {
        let (name, time) = self.times.remove_entry(name)?;
        let ((time, name), command) = self.commands.remove_entry(&(time, name))?;
        let timer = Timer {
            time,
            name,
            command,
        };
        self.digest = self.digest.wrapping_sub(timer.hash());
        Some(timer)
    }

    /// Returns the time of the first timer.
    pub(crate) fn next_time(&self) -> Option<u64> {
        self.commands.first_key_value().map(|((time, _), _)| *time)
    }

    /// Removes and returns the first timer, if its time has come.
    pub(crate) fn pop_due(&mut self, now: u64) -> Option<Timer> {
        let ((time, name), _) = self.commands.first_key_value()?;
        let name = (*time <= now).then(|| name.clone())?;
        self.remove(&name)
    }

    pub(crate) fn to_vec(&self) -> Vec<Timer> {
        let timers = self.commands.iter().map(|((time, name), command)| Timer {
            time: *time,
            name: name.clone(),
            command: command.clone(),
        });
        timers.collect()
    }

    pub(crate) fn digest(&self) -> u128 {
        self.digest
    }
}

impl FromIterator<Timer> for Timers {
    fn from_iter<I: IntoIterator<Item = Timer>>(all: I) -> Self {
        let mut timers = Self::default();
        all.into_iter().for_each(|timer| timers.set(timer));
        timers
    }
}
