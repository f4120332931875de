//! The tests of the cold tier, which cover faulty stores, concurrent writers, kills at every step
//! and real stores.

mod clouds;
mod driving;
mod encrypting;
mod faults;
mod folder;
mod hidden;
mod key_service;
mod kinds;
mod nonsense;
mod offloads;
mod pages;
mod reads;
mod released;
mod rewrapping;
mod s3;
mod schedulers;
mod served;
mod server;
mod shares;
mod sharing;
#[path = "../../../tools/tests/skipping.rs"]
mod skipping;
mod sweeps;
mod writers;
