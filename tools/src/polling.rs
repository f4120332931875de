//! The pause between two rounds of a command that polls.

use std::time::Duration;

/// Blocks for the whole duration. `thread::park_timeout` would not do, because the end of a scoped
/// thread unparks its parent, whose next call then returns at once.
#[expect(clippy::disallowed_methods, reason = "a poll has no event to wait for")]
pub(crate) fn pause(duration: Duration) {
    std::thread::sleep(duration);
}
