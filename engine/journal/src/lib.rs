//! Stores the history of a replicated state machine. The history grows for years, and is spread over memory, the disk
//! and an object store.
//!
//! Finished rows are written to immutable [`chapter`]s. [`tiering`] moves the older chapters out of
//! memory, and [`volumes`] index, verify, upload, evict and repair them. A state machine either
//! supplies its own row format, as the ledger does, or appends records with keys to a [`Journal`].
//!
//! - The crate uses no clock, disk, network or thread. It gives file commands to its owner.
//! - It knows nothing of accounts or transfers.

pub mod chapter;
mod journal;
pub mod limits;
pub mod lost_rows;
#[cfg(feature = "testing")]
pub mod mutants;
#[cfg(not(feature = "testing"))]
mod mutants;
mod records;
pub mod tiering;
pub mod volumes;

pub use crate::journal::reading::{Order, ReadError, Reading, Unavailable};
pub use crate::journal::snapshot::JournalSnapshot;
pub use crate::journal::{ChapterSize, Journal, TooLarge};
pub use crate::limits::{KEYS_MAX, READ_BYTES_MAX, RECORD_BYTES_MAX};
pub use crate::records::entry::Record;
pub use crate::volumes::cache::PageCache;
pub use crate::volumes::inventory;
