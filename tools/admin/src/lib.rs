//! What operators see of a node: log lines, metrics, health checks and the console.
//!
//! ```text
//! cores --reports--> watch (each second) --> /live /ready /metrics /status, the console, systemd
//!       --notices--> events ---------------> standard error, the console
//! ```
//!
//! It is given the node's [`engine::monitor::Monitor`], and nothing by which it could change the node.

pub mod access;
pub mod cluster;
mod console;
pub mod events;
#[doc(hidden)]
pub mod fuzz;
mod histogram;
mod http;
pub mod json;
pub mod kinds;
pub mod metrics;
mod peers;
pub mod readiness;
mod reading;
mod routes;
pub mod service;
pub mod settings_file;
pub mod summary;
mod systemd;
mod troubles;
mod watch;
pub mod words;

use std::sync::{Mutex, MutexGuard, PoisonError};

/// Nanoseconds.
const SECOND: u64 = 1_000_000_000;

/// What is only displayed is still of use after a panic of another thread.
fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
