//! The integration tests of the Raft crate: simulated groups, scripted scenarios, test data of
//! other Raft libraries, and a model checker.

#![allow(
    clippy::print_stdout,
    reason = "what was run, and what does not apply, is part of the result"
)]

mod allocation;
mod bytes;
mod chaos;
mod cluster;
mod codec;
mod datadriven;
mod election;
mod etcd_spec;
mod etcd_trace;
mod model;
mod peers;
mod peers_quorum;
mod peers_scenarios;
mod quorums;
mod scenario;
mod scenarios;
mod schedule;
#[path = "../../../tools/tests/skipping.rs"]
mod skipping;
mod stranger;
mod strangers;
mod traces;
