//! The loop that waits for a condition.

use crate::basics::clock::{Clock, nanos};
use crate::basics::error::BenchError;
use crate::basics::progress::Phase;
use std::time::Duration;

/// The usual pause between two attempts, which leaves the processors to the nodes.
pub const PERIOD: Duration = Duration::from_millis(10);

/// The result of one attempt: what was found, or a description of what is still missing.
pub type Attempt<T> = Result<T, String>;

/// Repeats an attempt until it returns a value or fails. A timeout error says what was still
/// missing at the last attempt.
pub fn poll<T, E: From<BenchError>>(
    timeout: Duration,
    period: Duration,
    mut attempt: impl FnMut() -> Result<Attempt<T>, E>,
) -> Result<T, E> {
    let clock = Clock::start();
    loop {
        match attempt()? {
            Ok(found) => return Ok(found),
            Err(missing) if clock.now() > nanos(timeout) => {
                return Err(E::from(BenchError::Late {
                    phase: Phase::Load,
                    limit: timeout,
                    missing,
                }));
            }
            Err(_) => std::thread::park_timeout(period),
        }
    }
}
