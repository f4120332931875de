//! The requests of a client, by workload.

use crate::bank::BankWorkload;
use crate::history::{Done, Request};
use crate::machine::{Model, Workload};
use crate::object_workload::ObjectWorkload;
use crate::stack::probe::ChainsWorkload;

/// The request generator of one client.
#[derive(Debug)]
pub enum RequestSource {
    /// The generator of the `bank` workload.
    BankWorkload(Box<BankWorkload>),
    /// The generator of the `chains` workload.
    ChainsWorkload(Box<ChainsWorkload>),
    /// The generator of the `register`, `append` and `set` workloads.
    ObjectWorkload(Box<ObjectWorkload>),
}

impl RequestSource {
    #[must_use]
    pub(crate) fn new(model: Model, client: usize, cluster: usize, groups: u64, seed: u64) -> Self {
        match model.workload {
            Workload::Bank => {
                let workload = BankWorkload::new(client, cluster, groups, seed, model.traits);
                Self::BankWorkload(Box::new(workload))
            }
            Workload::Chains => {
                let workload = ChainsWorkload::new(client, cluster, groups);
                Self::ChainsWorkload(Box::new(workload))
            }
            workload => Self::ObjectWorkload(Box::new(ObjectWorkload::new(
                workload, client, cluster, groups, seed,
            ))),
        }
    }

    pub(crate) fn next_request(&mut self) -> Request {
        match self {
            Self::BankWorkload(workload) => workload.next_request(),
            Self::ChainsWorkload(workload) => workload.next_request(),
            Self::ObjectWorkload(workload) => workload.next_request(),
        }
    }

    /// Returns the next request, for the given group if the workload allows it.
    pub(crate) fn next_for(&mut self, group: u64) -> Request {
        match self {
            Self::BankWorkload(workload) => workload.next_for(group),
            Self::ChainsWorkload(workload) => workload.write_to(group),
            Self::ObjectWorkload(workload) => workload.next_for(group),
        }
    }

    /// Returns a write to the given group that is retried until it is answered.
    pub(crate) fn write_to(&mut self, group: u64) -> Request {
        match self {
            Self::BankWorkload(workload) => workload.write_to(group),
            Self::ChainsWorkload(workload) => workload.write_to(group),
            Self::ObjectWorkload(workload) => workload.write_to(group),
        }
    }

    /// Updates the client's knowledge from an answer.
    pub(crate) fn learn(&mut self, done: &Done) {
        match self {
            Self::BankWorkload(workload) => workload.learn(done),
            // No probe depends on an earlier one.
            Self::ChainsWorkload(_) => {}
            Self::ObjectWorkload(workload) => workload.learn(done),
        }
    }
}
