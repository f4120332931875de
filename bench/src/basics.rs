//! The options, errors, clock, threads and progress that every part of a run uses.

pub mod clock;
pub(crate) mod dice;
pub mod error;
pub mod host;
pub mod options;
pub mod program;
pub mod progress;
pub mod schedule;
pub mod text;
pub mod ticker;
pub(crate) mod worker;
