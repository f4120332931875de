//! The format of sealed segments, which are immutable, compressed files with a range of one group's
//! log entries.
//!
//! The crate contains formats and algorithms, and does no I/O. A writer works incrementally: each
//! call appends about the requested number of bytes to a buffer. A reader works on a byte slice,
//! which is a mapped file in production and a `Vec` in the simulator.
//!
//! - No input makes a reader panic, and every result comes from bytes whose checksum matched.
//! - Another release may compress the same entries differently. Segments are therefore compared by
//!   [`SegmentReader::entries_hash`].
//! - The crate uses no log, disk, clock or thread.
//!
//! | module | purpose |
//! |---|---|
//! | `limits` | all limits, and the relations between them |
//! | `damage` | reports of damage, and their remedies |
//! | `fuzz` | entry points for fuzz targets and property tests |
//! | `kind` | recognises a sealed segment |
//! | `segment` | the layout of the file, with its header and envelope |
//! | `segment/record`, `segment/block`, `segment/columns` | entries in checksummed, compressed blocks |
//! | `segment/footer`, `merkle` | the index of blocks and terms, and the Merkle tree |
//! | `segment/write`, `segment/merge` | write a segment from entries or from adjacent segments |
//! | `segment/open`, `segment/read`, `segment/entries` | validate a segment and read its entries |
//!
//! # Example
//!
//! ```
//! use sealed::{Entry, SegmentReader, SegmentSpec, SegmentWriter, Taken};
//!
//! let mut writer = SegmentWriter::new(SegmentSpec::new(1, 7), 100)?;
//! let mut file = Vec::new();
//! for index in 100..200 {
//!     let payload = [index as u8; 1_280];
//!     let payload_crc = crc32fast::hash(&payload);
//!     let entry = Entry { index, term: 3, time: index * 10, head: &[1; 48], payload: &payload, payload_crc };
//!     // Each call takes about 64 KiB, so a large entry is passed again until all of it is taken.
//!     while writer.append(&entry, 64 << 10, &mut file)? == Taken::Part {}
//! }
//! while !writer.finish(64 << 10, &mut file)? {}
//!
//! let segment = SegmentReader::open(file)?;
//! assert_eq!((segment.first(), segment.last(), segment.term_at(150)), (100, 199, Some(3)));
//! let entry = segment.entry(150)?.expect("an entry of the segment");
//! assert_eq!((entry.time, entry.payload), (1_500, vec![150; 1_280]));
//! assert_eq!(segment.entries(190).count(), 10);
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod damage;
#[cfg(feature = "testing")]
pub mod fuzz;
pub mod kind;
mod limits;
pub mod merkle;
pub mod segment;

pub use crate::damage::{Damage, DamageKind, Part, Remedy};
pub use crate::kind::is_sealed;
pub use crate::segment::entries::SegmentEntries;
pub use crate::segment::footer::TermRun;
pub use crate::segment::merge::{Merge, MergeError};
pub use crate::segment::read::SegmentReader;
pub use crate::segment::record::{Entry, OwnedEntry};
pub use crate::segment::write::{SegmentSummary, SegmentWriter, Taken};
pub use crate::segment::{Codec, SegmentError, SegmentSpec};
