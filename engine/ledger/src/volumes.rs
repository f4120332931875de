//! The ledger-specific code for reading old history. The index volumes, the page cache and their maintenance are in
//! [`journal::volumes`].

pub(crate) mod old_chapter;
pub(crate) mod row_format;
pub(crate) mod searches;
