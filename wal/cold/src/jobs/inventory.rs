//! Lists all objects of a group in the store, whether or not the manifest references them.
//!
//! A listing may be slightly out of date. Callers should look up an absent object by name before
//! they report it as missing.

use super::stepper::Stepper;
use super::{Job, JobError, Step};
use crate::name;
use crate::store::{Listed, Outcome, StoreError};
use crate::store_port::StorePort;

/// The job that lists one group's objects.
#[derive(Debug)]
pub struct Inventory {
    group: u64,
    stepper: Stepper<Vec<Listed>>,
}

impl Inventory {
    /// Creates the job for this group.
    #[must_use]
    pub fn new(group: u64) -> Self {
        let stepper = Stepper::new();
        Self { group, stepper }
    }
}

impl Job for Inventory {
    type Output = Vec<Listed>;

    fn step(&mut self, budget: usize) -> Step<Vec<Listed>> {
        let start = |store| inventory(store, self.group);
        self.stepper.step(budget, std::mem::take, start)
    }

    fn ended(&mut self, result: Result<Outcome, StoreError>) {
        self.stepper.ended(result);
    }
}

pub(crate) async fn inventory(store: StorePort, group: u64) -> Result<Vec<Listed>, JobError> {
    store.list_all(&name::all_of(group), "").await
}
