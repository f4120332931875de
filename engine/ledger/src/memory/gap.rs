//! A cursor into a sorted list of ids, from which the next search can start.
//!
//! It holds two adjacent ids of the list, so no id of the list lies between them.

/// The two adjacent ids between which the last search ended.
#[derive(Clone, Copy)]
pub(crate) struct Gap {
    /// The list index of the smaller id, `after`.
    pub(crate) index: usize,
    pub(crate) after: u128,
    pub(crate) before: u128,
}

impl Gap {
    /// An empty cursor that matches no id.
    pub(crate) const NONE: Self = Self {
        index: 0,
        after: u128::MAX,
        before: 0,
    };
}
