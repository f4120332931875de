//! An application's own counters.

use std::sync::{Arc, Mutex, PoisonError};

/// The maximum number of counters in a group. Counters with further names are ignored.
const NAMES_MAX: usize = 256;

/// The counters of one group's replica since the process started. The core adds to them, and the monitor reads them.
#[derive(Clone, Debug, Default)]
pub(crate) struct Counters(Arc<Mutex<Vec<(&'static str, u64)>>>);

impl Counters {
    pub(crate) fn add(&self, name: &'static str, amount: u64) {
        let mut counters = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        if let Some((_, count)) = counters.iter_mut().find(|(known, _)| *known == name) {
            *count = count.saturating_add(amount);
        } else if counters.len() < NAMES_MAX {
            counters.push((name, amount));
        }
    }

    pub(crate) fn read(&self) -> Vec<(&'static str, u64)> {
        (self.0.lock().unwrap_or_else(PoisonError::into_inner)).clone()
    }
}
