//! The write-ahead log, which makes the records of all Raft groups of a core durable and recovers
//! them after a restart.
//!
//! A *record* is one entry, or the newest metadata, of one group. Records that arrive while writes
//! are in flight are collected in a *block*, which is one durable write (group commit). Blocks fill
//! *segments*, which are files of equal size that are filled with zeros before their first use and
//! later recycled. The number of a segment's file is its *slot*.
//!
//! Opening the log reads the segments, returns every record that survived, truncates a torn tail
//! and reports damage. Each opening starts a new *incarnation* of the log.
//!
//! | module | purpose |
//! |---|---|
//! | `limits` | all limits, and the relations between them |
//! | `identity` | the log's identity, and the seeds that bind checksums to a location |
//! | `record`, `block`, `segment` | the three formats, which docs/internals/formats.md also describes |
//! | `index` | the positions of each group's live records |
//! | `space` | tracks which segments are used, retired, free or being created |
//! | `wal` | append, submit and poll |
//! | `filling`, `flight` | the block being filled, and the blocks being written |
//! | `reading` | reads entries for a follower that lags |
//! | `recovery`, `damage` | opens a log, and reports what survived and what is damaged |
//! | `marks` | the watermarks: a separate file that records how far the log was durable |
//! | `scrub`, `inspect` | find corruption in a running log and in a stopped log |
//! | `offline` | reads a stopped log and writes a new one, with blocking calls |
//! | `repair` | rewrites corrupt blocks in place |
//! | `device` | the disk interface, implemented with io_uring, with threads and in memory |
//! | `archive` | immutable files next to the log: snapshots, chapters and sealed segments |
//! | `cipher` | the encryption of records and files, and the keyring |
//! | `mapping` | memory-mapped files that tolerate disk errors |
//! | `whole_file` | reads a file into memory, up to a limit |
//! | `private` | creates files and folders that are closed to other users |
//! | `shortage` | errors that come from the limits or permissions of the process |
//!
//! The log knows nothing about Raft's rules, the network or the meaning of a payload.

pub mod archive;
pub mod block;
pub mod cipher;
pub mod damage;
pub mod device;
pub mod error;
pub mod identity;
mod index;
pub mod inspect;
pub mod limits;
pub mod mapping;
pub mod marks;
#[cfg(feature = "testing")]
pub mod mutants;
#[cfg(not(feature = "testing"))]
mod mutants;
pub mod offline;
pub mod private;
pub mod record;
pub mod recovery;
mod segment;
pub mod shortage;
pub mod stats;
pub mod wal;
pub mod whole_file;

mod filling;
mod flight;
mod purge;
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
