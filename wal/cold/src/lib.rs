//! The cold tier, which keeps immutable files in an object store and reads them back.
//!
//! A sealed segment of a group's log leaves the local disk in three steps. Each step may be
//! interrupted and repeated.
//!
//! 1. **Upload.** The file is encoded as an [`object`], in chunks that are checksummed and
//!    optionally encrypted, and is named after its content. It is uploaded unless it exists, and is
//!    then read back and verified.
//! 2. **Publish.** A numbered edit of the group's [`manifest`] references the object. The edit is created only if no
//!    other writer has used that number.
//! 3. **Receipt.** An entry in the group's log allows the replicas to delete their local copies.
//!    This step is outside this crate.
//!
//! A [`reader`] keeps downloaded segments in a bounded cache and prefetches according to access
//! patterns. Unreferenced objects are deleted after a grace period.
//!
//! All work runs as [`jobs`] in a [`tier`], which never blocks. Jobs send single requests, called tasks, through the
//! [`store`] interface. In production, a background thread implements that interface. Tests use an in-memory store that
//! injects faults.
//!
//! ```
//! use cold::{manifest::{Manifest, Retention}, name::{ContentHash, Segment}, store::memory::Memory, tier};
//!
//! let file = std::sync::Arc::new(b"a sealed segment".to_vec());
//! let hash = ContentHash::of(&file);
//! let segment = Segment { group: 1, first: 1, last: 9, bytes: file.len() as u64, hash, copy: 0 };
//! let mut tier = tier::Tier::new(Memory::new(), false, 64 << 20);
//! let mut finish = |tier: &mut tier::Tier<Memory>| loop {
//!     tier.turn(0, 1 << 20, &mut || 0);
//!     if let Some((_, result)) = tier.next_finished() {
//!         break result;
//!     }
//! };
//! tier.upload(segment, file, None)?;
//! finish(&mut tier)?;
//! tier.publish(tier::stored(segment, Retention::Keep), Manifest::empty(1))?;
//! let tier::Finished::Published(manifest) = finish(&mut tier)? else { unreachable!() };
//! assert!(manifest.names(&segment));
//! # Ok::<(), Box<dyn std::error::Error>>(())
//! ```

pub mod chores;
pub mod encrypting;
#[cfg(feature = "testing")]
pub mod fuzz;
pub mod jobs;
pub mod key;
pub mod kinds;
pub mod limits;
pub mod location;
pub mod lookup;
pub mod manifest;
mod merging;
#[cfg(feature = "testing")]
pub mod mutants;
#[cfg(not(feature = "testing"))]
mod mutants;
pub mod name;
pub mod object;
pub mod offload;
pub mod prefetch;
pub mod reader;
pub mod retry;
pub mod rewrap;
pub mod scheduler;
pub mod store;
pub mod store_port;
pub mod tier;
mod unfinished;
mod workflow;
