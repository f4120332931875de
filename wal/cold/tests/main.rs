//! Tests of the cold tier: a store that fails in every way, several writers, kills at every step, a real folder.

mod driving;
mod faults;
mod folder;
mod nonsense;
mod offloads;
mod reads;
mod rewrapping;
mod s3;
mod schedulers;
mod served;
mod server;
mod sharing;
mod sweeps;
mod writers;
