//! The monitoring of a node: log lines, metrics, health checks and the web console.
//!
//! ```text
//! cores --reports--> watch (each second) --> /live /ready /metrics /status, the console, systemd
//!       --notices--> events ---------------> standard error, the console
//! ```
//!
//! The crate reads the node through an [`node::monitor::Monitor`], and has no means to change the
//! node. It shows any application. The pages about regions and the figures about transfers appear only
//! for the built-in ledger.

pub mod access;
mod backup;
pub mod bank;
pub mod cluster;
mod console;
pub mod embedded;
pub mod events;
#[cfg(any(test, feature = "testing"))]
pub mod fuzz;
mod histogram;
mod http;
pub mod json;
pub mod kinds;
pub mod labels;
pub mod load;
pub mod metrics;
mod peers;
pub mod profiler;
pub mod readiness;
mod reading;
mod routes;
pub mod service;
pub mod settings_file;
mod slow_requests;
pub mod summary;
mod systemd;
mod troubles;
mod watch;
pub mod words;

use std::sync::{Mutex, MutexGuard, PoisonError};

const SECOND: u64 = 1_000_000_000;

/// Locks a mutex and ignores poisoning, because data that is only displayed remains useful after
/// another thread has panicked.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
