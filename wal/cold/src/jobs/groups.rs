//! Finds the groups that have any object in the store.

use super::{Job, JobError, Step};
use crate::store::{Outcome, StoreError, Task};

/// The job that finds all groups. After each group that it finds, it continues the listing after
/// that group's objects.
#[derive(Debug, Default)]
pub struct Groups {
    found: Vec<u64>,
    after: String,
    is_done: bool,
    failed: Option<JobError>,
}

impl Groups {
    /// Creates the job.
    #[must_use]
    pub fn new() -> Self {
        Self::default()
    }
}

/// Returns the group that an object's name belongs to.
fn group_of(name: &str) -> Option<u64> {
    let digits = name.strip_prefix("v1/")?.get(..16)?;
    u64::from_str_radix(digits, 16).ok()
}

impl Job for Groups {
    type Output = Vec<u64>;

    fn step(&mut self, _budget: usize) -> Step<Vec<u64>> {
        match &self.failed {
            Some(error) => Step::Failed(error.clone()),
            None if self.is_done => Step::Done(std::mem::take(&mut self.found)),
            None => Step::Ask(Task::List {
                prefix: "v1/".to_owned(),
                after: self.after.clone(),
            }),
        }
    }

    fn ended(&mut self, result: Result<Outcome, StoreError>) {
        match result {
            Ok(Outcome::Listed(listed, _)) => {
                let newest = self.found.last().copied();
                let next = listed
                    .iter()
                    .filter_map(|listed| group_of(&listed.name))
                    .find(|group| newest.is_none_or(|newest| *group > newest));
                match next {
                    // The character `0` sorts after the slash, and so after all names of this
                    // group.
                    Some(group) => {
                        self.after = format!("v1/{group:016x}0");
                        self.found.push(group);
                    }
                    None => self.is_done = true,
                }
            }
            Ok(_) => self.failed = Some(JobError::Confused),
            Err(error) => self.failed = Some(error.into()),
        }
    }
}
