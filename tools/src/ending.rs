//! Handles the signals that stop a node's process.
//!
//! The handlers are installed at once when the process starts, because process 1 of a container has
//! no default handlers. SIGTERM and SIGINT stop a running node cleanly. A node that is still
//! starting has acknowledged nothing, so its process exits immediately with code 0.

use std::io::{self, Write};
use std::process::exit;
use std::thread;

use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

/// Installs the handlers, which call `stop`. If `stop` returns false because nothing is running, the handlers print
/// `answer` and end the process.
pub(crate) fn listen(stop: impl Fn() -> bool + Send + 'static, answer: String) -> io::Result<()> {
    let mut signals = Signals::new([SIGTERM, SIGINT])?;
    let wait = move || {
        for _ in signals.forever() {
            if !stop() {
                // If the reader has closed the pipe, the output is not needed.
                let _ = io::stdout().lock().write_all(answer.as_bytes());
                exit(0);
            }
        }
    };
    thread::Builder::new()
        .name("signals".to_owned())
        .spawn(wait)
        .map(drop)
}
