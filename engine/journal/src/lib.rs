//! The history of a replicated state machine, which grows for years and lies in memory, on the disk and
//! in an object store.
//!
//! Finished rows are written to immutable [`chapter`]s. [`tiering`] moves the older chapters out of
//! memory, and [`volumes`] index, verify, upload, evict and repair them. The state machine supplies the
//! format of its rows.
//!
//! - The crate uses no clock, disk, network or thread. It gives file commands to its owner.
//! - It knows nothing of accounts or transfers.

pub mod chapter;
pub mod limits;
pub mod lost_rows;
#[cfg(feature = "testing")]
pub mod mutants;
#[cfg(not(feature = "testing"))]
mod mutants;
pub mod tiering;
pub mod volumes;

pub use crate::volumes::cache::PageCache;
pub use crate::volumes::inventory;
