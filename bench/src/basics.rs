//! The options, errors, clock, threads and progress that every part of a run uses.

pub mod clock;
pub mod error;
pub mod host;
pub mod options;
pub mod progress;
pub(crate) mod random;
pub mod schedule;
pub mod text;
pub(crate) mod ticker;
pub(crate) mod worker;
