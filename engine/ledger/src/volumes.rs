//! The ledger's part in its old history, whose index volumes, page cache and upkeep are those of
//! [`journal::volumes`].

pub(crate) mod old_chapter;
pub(crate) mod row_format;
pub(crate) mod searches;
