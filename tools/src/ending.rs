//! Handles the signals that stop a node's process.
//!
//! The handlers are installed at once when the process starts, because process 1 of a container has
//! no default handlers. SIGTERM and SIGINT stop a running node cleanly. A node that is still
//! starting has acknowledged nothing, so its process exits immediately with code 0.

use std::io::{self, Write};
use std::process::exit;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::thread;

use engine::core::Stopper;
use signal_hook::consts::{SIGINT, SIGTERM};
use signal_hook::iterator::Signals;

#[derive(Debug, Default)]
struct State {
    is_asked: bool,
    /// The handle that stops the node, or `None` while no node is running.
    stopper: Option<Stopper>,
}

/// The signal handler of a process that runs a node. There is one per process.
#[derive(Clone, Debug, Default)]
pub(crate) struct Ending(Arc<Mutex<State>>);

impl Ending {
    /// Installs the handlers. `answer` is printed if a signal ends the process while no node is
    /// running.
    pub(crate) fn listen(answer: String) -> io::Result<Self> {
        let mut signals = Signals::new([SIGTERM, SIGINT])?;
        let ending = Self::default();
        let told = ending.clone();
        let wait = move || {
            for _ in signals.forever() {
                let mut state = told.state();
                state.is_asked = true;
                match &state.stopper {
                    Some(stopper) => stopper.stop(),
                    None => {
                        // If the reader has closed the pipe, the output is not needed.
                        let _ = io::stdout().lock().write_all(answer.as_bytes());
                        exit(0);
                    }
                }
            }
        };
        let thread = thread::Builder::new().name("signals".to_owned());
        thread.spawn(wait)?;
        Ok(ending)
    }

    /// Registers a running node, so that a signal stops it cleanly.
    pub(crate) fn stops(&self, stopper: Stopper) {
        self.state().stopper = Some(stopper);
    }

    /// Unregisters the node and returns whether a signal has arrived. If none has, the caller may
    /// start the node again.
    pub(crate) fn is_asked(&self) -> bool {
        let mut state = self.state();
        state.stopper = None;
        state.is_asked
    }

    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
