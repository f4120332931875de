//! The counts and latencies that a run records, and the types of the report that presents them.

pub mod across;
pub(crate) mod hiccup;
pub(crate) mod hlog;
pub(crate) mod honesty;
pub mod report;
pub(crate) mod seconds;
pub mod stages;
pub(crate) mod tally;
pub mod trend;
pub mod verdict;
pub mod warning;
