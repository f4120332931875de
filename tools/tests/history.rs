//! Tests what real nodes leave in their object store, and what they do when it has lost old history.

mod last_restore_point;
mod lost_chapters;
