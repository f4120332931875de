//! The log's guarantees, tested on every device and against every crash and fault of the simulated disk.

mod chapters;
mod common_promises;
mod corruption;
mod crash;
mod decoding;
mod encryption;
mod formats;
mod inspecting;
mod kill;
mod moving;
mod pressure;
mod purging;
mod repairing;
mod scrubbing;
#[path = "../../tools/tests/skipping.rs"]
mod skipping;
mod support;
mod torn_segment;
mod waking;
mod watermarks;
mod worked_example;
