//! The log: makes records durable, one log for all groups of a core, and finds them again.
//!
//! A *record* is one entry (or the newest metadata) of one group. Records that arrive while writes are in flight are
//! collected in a *block*, which is one durable write. Blocks fill *segments*, files of equal size that are filled with
//! zeros before use and then recycled. Opening reads the segments, returns every record that survived, cuts an incomplete
//! end and reports damage.
//!
//! | file | holds |
//! |---|---|
//! | `limits` | every bound, with the relations between them |
//! | `identity` | the log's identity, and the seeds that bind checksums to their place |
//! | `record`, `block`, `segment` | the three formats, drawn in docs/formats.md |
//! | `index` | the places of live records, per group |
//! | `space` | which segments are used, retired, free or being made |
//! | `wal` | append, submit, poll |
//! | `filling`, `flight` | the block being filled, the blocks being written |
//! | `reading` | reading entries for a follower that lags |
//! | `recovery`, `damage` | opening: what survived, what was cut, what is damaged |
//! | `marks` | how far the log was durable, kept apart from it |
//! | `scrub`, `inspect` | finding corruption in a running log; examining a stopped one |
//! | `repair` | rewriting corrupt blocks in place |
//! | `device` | the disk interface and its three implementations: io_uring, plain threads, memory |
//! | `archive` | the interface to immutable files beside the log: snapshots, chapters, sealed segments |
//! | `cipher` | encryption of records and files, and the keyring |
//! | `mapping` | files read in place on disks that may fail |
//! | `shortage` | errors that come from the limits or rights of the process |
//!
//! The log knows nothing of Raft, the network or the meaning of a group.

pub mod archive;
pub mod block;
pub mod cipher;
pub mod damage;
pub mod device;
pub mod error;
pub mod identity;
pub mod index;
pub mod inspect;
pub mod limits;
pub mod mapping;
pub mod marks;
#[cfg(feature = "mutants")]
pub mod mutants;
#[cfg(not(feature = "mutants"))]
mod mutants;
pub mod record;
pub mod recovery;
pub mod segment;
pub mod shortage;
pub mod stats;
pub mod wal;

mod filling;
mod flight;
mod reading;
mod repair;
mod scrub;
mod space;

pub use crate::damage::{Damage, DamageKind};
pub use crate::device::{Device, DeviceError};
pub use crate::error::{AppendError, Failure, ReadError, WalError};
pub use crate::identity::Identity;
pub use crate::limits::{HEAD_BYTES_MAX, META_BYTES_MAX, Options, RECORD_PAYLOAD_MAX};
pub use crate::record::{Kind, OwnedRecord, Record};
pub use crate::recovery::{Cut, Lost, Opening, Recovered, Visit};
pub use crate::repair::CorruptBlock;
pub use crate::shortage::Shortage;
pub use crate::stats::{Progress, Stats};
pub use crate::wal::{Lsn, Wal};
