//! The index of old history, whose *chapters* (immutable files of rows) are neither mapped nor listed
//! anywhere in memory.
//!
//! Eight consecutive tier-0 chapters form a *volume* of height 1, and eight volumes form one of the next height. A
//! volume has a *head*, which describes its eight children, and two *tables*. One table maps an id, and the other a
//! field's value, to the children that contain it. A volume without a parent is a *root*, and a search descends from
//! the roots to a chapter.
//!
//! ```text
//! height 2   [ head, ids, fields                    ]
//! height 1   [ head, ids, fields ] ... [ head, ids, fields ]   [ head, ids, fields ]
//! chapters   c c c c c c c c           c c c c c c c c         c c c c c c c c   c c c
//! ```
//!
//! - Volumes depend only on the chapters. Every replica builds its own, all copies are interchangeable, and a lost
//!   volume can be rebuilt.
//! - No file is ever replaced by a newer one, so nothing in the store needs garbage collection.
//! - Readers see only pages in the cache, and every page was verified on its way there. A reader
//!   that misses a page requests it, and is run again later.

mod band;
mod bins;
pub(crate) mod cache;
mod head;
mod id_filter;
pub mod inventory;
pub mod loader;
pub mod losses;
pub(crate) mod maintenance;
mod making;
pub mod names;
pub mod old_chapter;
mod pages;
pub mod reader;
pub mod row_format;
pub mod sift;
mod table;
