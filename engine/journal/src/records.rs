//! The row format of a [`crate::Journal`], whose rows are records of any length.
//!
//! Each chapter has a fixed number of rows, but may close before records fill them all. A record therefore has two
//! numbers: its *position*, which counts all records, and its *row*, which index volumes use and which skips the unused
//! rows. A record's *slot* is its index in its chapter. In a footer, the position plus one takes the place of the
//! timestamp, so a search by position uses the volumes' search by timestamp.

pub(crate) mod chapter_format;
pub(crate) mod draft;
pub(crate) mod entry;
pub(crate) mod loaded;
pub(crate) mod mapped;
pub(crate) mod writer;
