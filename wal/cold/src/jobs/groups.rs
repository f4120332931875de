//! Finds the groups that have any object in the store.

use super::stepper::Stepper;
use super::{Job, JobError, Step};
use crate::store::{Outcome, StoreError};
use crate::store_port::StorePort;

/// The job that finds all groups. After each group that it finds, it continues the listing after
/// that group's objects.
#[derive(Debug, Default)]
pub struct Groups {
    stepper: Stepper<Vec<u64>>,
}

impl Groups {
    /// Creates the job.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }
}

impl Job for Groups {
    type Output = Vec<u64>;

    fn step(&mut self, budget: usize) -> Step<Vec<u64>> {
        let start = |store: StorePort| async move { store.groups().await };
        self.stepper.step(budget, std::mem::take, start)
    }

    fn ended(&mut self, result: Result<Outcome, StoreError>) {
        self.stepper.ended(result);
    }
}

impl StorePort {
    /// Returns the groups that have any object in the store, ascending.
    ///
    /// # Errors
    /// Fails if the store fails.
    pub async fn groups(&self) -> Result<Vec<u64>, JobError> {
        let (mut found, mut after) = (Vec::new(), String::new());
        loop {
            let (listed, _) = self.list("v1/", &after).await?;
            let mut groups = listed.iter().filter_map(|object| group_of(&object.name));
            let Some(group) = groups.find(|group| found.last() < Some(group)) else {
                return Ok(found);
            };
            // The character `0` sorts after the slash, and so after all names of this group.
            after = format!("v1/{group:016x}0");
            found.push(group);
        }
    }
}

fn group_of(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("v1/")?.get(..16)?;
    u64::from_str_radix(digits, 16).ok()
}
