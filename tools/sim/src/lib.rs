//! Tests Quorate by deterministic simulation, with the production shards on simulated disks,
//! networks and clocks.
//!
//! ```text
//! setup, worlds, traits     the flags of a run, and the worlds that they can name
//! run                       runs one seed from the first event to the result
//!   world, inject           events in simulated time; injects and ends faults
//!     node      client      the process under test; its clients
//!     transport network     the production endpoint over simulated streams
//!     clock     chance      a node's clocks; random numbers
//!     object_store          the simulated object store
//!     key_provider          the encryption keys of its objects
//!   stack                   gateways, sessions, peering, backups and operators, with checkers
//!   actions                 operator actions on single nodes
//!   health_judge            checks `status` and `/ready`
//!   rise                    upgrades a cluster from an old format level
//!   judges, chronicle       check Raft and the state machines after every turn
//!     kept                  the durable state that a replica must have after a restart
//!   budgets                 checks the memory use of processes and state machines
//!   sealed_judges           checks that truncated entries are available and unchanged
//!   finals, history         check what the clients saw
//!     clocks                checks timestamps
//!     archived_log_judge    checks the old log entries that clients read
//!   plan, faults            the configuration, and the choices that the seed makes
//!   topology, atlas, sites  sites and round-trip times, measured or modelled
//!   trace, verdict          events and violations
//! linear                    a linearizability checker for histories without log indexes
//! studies                   measure elections, flapping leaders and a bank of 2,000 nodes
//! exam                      tests the checkers with planted bugs
//! ```
//!
//! A *world* is one simulated system: a topology, a workload, a set of faults and some traits. A
//! *judge* is a checker.
//!
//! - The code under test is the production code. Only its I/O interfaces are simulated.
//! - The same seed and the same binary give the same run, event for event.
//!
//! `docs/internals/simulation.md` explains how to use the simulator.

pub mod actions;
pub mod archived_log_judge;
pub mod atlas;
pub mod bank;
mod bit_rot;
mod budgets;
pub mod chance;
pub mod chronicle;
pub mod client;
pub mod clock;
pub mod clocks;
mod commands;
pub mod counted;
pub mod coverage;
mod damage;
mod demands;
pub mod exam;
pub mod faults;
mod finals;
mod health_judge;
pub mod history;
mod horizon_judge;
mod inject;
mod jsonl;
pub mod judges;
mod kept;
mod key_provider;
mod ledger_reads;
pub mod linear;
mod links;
pub mod machine;
pub mod moods;
mod mutants;
pub mod network;
pub mod node;
mod node_cores;
pub mod object_store;
pub mod object_workload;
pub mod objects;
pub mod plan;
mod planted;
pub mod report;
mod rise;
mod rosters;
pub mod run;
mod scattering;
pub mod sealed_judges;
mod seen;
pub mod setup;
pub mod shrink;
mod stack;
pub mod studies;
mod survey;
pub mod topology;
pub mod trace;
pub mod traits;
pub mod transport;
pub mod verdict;
mod wall_judge;
pub mod workloads;
pub mod world;
pub mod worlds;
