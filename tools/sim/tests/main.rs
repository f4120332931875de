//! The simulator's own tests: seeds that must pass, runs that must be deterministic, and planted
//! bugs that must be caught.

mod actions;
mod exam;
mod histories;
mod leaders;
mod maps;
mod parts;
mod porcupine;
mod regions;
mod relays;
mod seeds;
mod shrinking;
#[path = "../../../tools/tests/skipping.rs"]
mod skipping;
mod stack;
mod studies;
mod worlds;
