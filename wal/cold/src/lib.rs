//! Keeps immutable files in an object store, and reads them back.
//!
//! Sealed segments of a group's log leave the local disk in this order; each step may be interrupted and repeated:
//!
//! 1. **upload**: the file becomes an [`object`], checked and optionally encrypted in chunks, named by its content; it is
//!    uploaded if it does not exist, in parts if it is large, then read back and compared;
//! 2. **publish**: a numbered edit of the group's [`manifest`] references it, created only if the number is free;
//! 3. a receipt in the group's log allows replicas to delete their local copies (not in this crate).
//!
//! A [`reader`] keeps downloaded segments in a bounded cache and prefetches by access patterns. Unreferenced objects are
//! deleted after a grace period. Everything runs as [`jobs`] in a [`tier`], which never blocks; the [`store`] interface
//! does the waiting: a background thread in production, memory with faults in tests.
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
pub mod fuzz;
pub mod jobs;
pub mod key;
pub mod limits;
pub mod location;
pub mod lookup;
pub mod manifest;
#[cfg(feature = "mutants")]
pub mod mutants;
#[cfg(not(feature = "mutants"))]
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
pub mod tier;
mod unfinished;
