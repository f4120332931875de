//! Simulates clusters with the real shards: one seed, virtual time, every fault, and checks.
//!
//! ```text
//! run                       one seed from the first event to the verdict
//!   world, inject           events in virtual time; injection and repair of faults
//!     node      client      the process under test, run as in production; its clients
//!     transport network     the endpoint of production over simulated streams
//!     clock     chance      a node's clocks; random numbers
//!     object_store keeper   the object store, with production's client; its keys
//!   stack                   gateways, sessions, peering and operators above the shards, with their judge
//!   actions                 what an operator does to nodes, among the faults
//!   health_judge            `status` and `/ready` tell the truth; levels follow orders
//!   judges, chronicle       checks after every turn
//!     kept                  what a replica knew to be durable, and must have after a restart
//!   budgets                 memory limits of processes and states
//!   sealed_judges           truncated entries are available and unchanged
//!   finals, history         checks of what the clients saw
//!     clocks    told        timestamps in the ledgers; histories read by clients
//!   plan, faults            the arguments, and the choices of the seed
//!   topology, atlas, sites  sites and round trips, measured or modelled, and their check
//!   trace, verdict          events and results
//! linear                    a linearizability checker for histories without indexes
//! exam                      tests the checks with planted bugs
//! ```
//!
//! - The code under test is that of production: only its I/O interfaces are simulated.
//! - The same seed and the same binary give the same run, event for event.
//!
//! How to use it: `docs/simulation.md`.

pub mod actions;
pub mod arguments;
pub mod atlas;
pub mod bank;
mod budgets;
pub mod build;
pub mod campaign;
mod chain_judge;
mod chains;
pub mod chance;
pub mod chronicle;
pub mod client;
pub mod clock;
mod clocks;
mod commands;
pub mod counted;
pub mod coverage;
mod damage;
pub mod demands;
pub mod exam;
pub mod faults;
mod federation;
pub mod finals;
mod health_judge;
pub mod history;
mod inject;
pub mod jsonl;
pub mod judges;
mod keeper;
mod kept;
pub mod linear;
mod links;
pub mod machine;
pub mod moods;
mod mutants;
pub mod network;
pub mod node;
pub mod object_store;
pub mod object_workload;
pub mod objects;
#[doc(hidden)]
pub mod old_names;
mod outages;
pub mod plan;
mod planted;
pub mod reckoning;
pub mod replay;
pub mod report;
mod rosters;
pub mod run;
mod scattering;
pub mod sealed_judges;
mod seen;
pub mod shrink;
pub mod sites;
pub mod stack;
pub mod survey;
mod told;
pub mod topology;
pub mod trace;
pub mod transport;
pub mod verdict;
mod wall_judge;
pub mod workloads;
pub mod world;
