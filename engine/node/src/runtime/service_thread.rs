//! The thread of a background service, which is signalled to stop when its handle is dropped.

use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, channel};
use std::sync::{Arc, Mutex};
use std::time::Duration;
use std::{io, thread};

use mio::Waker;

/// The handle of one service's thread.
#[derive(Debug)]
pub struct ServiceThread {
    stop: Arc<AtomicBool>,
    thread: thread::Thread,
    waker: Option<Arc<Waker>>,
    /// The thread drops the sender when it ends. The mutex only keeps the handle `Sync`.
    ended: Mutex<Receiver<()>>,
    stop_timeout: Duration,
}

impl ServiceThread {
    /// Starts a thread whose body must return soon after its flag is set. Dropping the handle sets the
    /// flag, unparks the thread, and waits up to `stop_timeout` for its end.
    pub fn start(
        name: &str,
        stop_timeout: Duration,
        body: impl FnOnce(&AtomicBool) + Send + 'static,
    ) -> io::Result<Self> {
        let (stop, (running, ended)) = (Arc::<AtomicBool>::default(), channel());
        let (flag, builder) = (Arc::clone(&stop), thread::Builder::new());
        let handle = builder.name(name.to_owned()).spawn(move || {
            body(&flag);
            drop(running);
        })?;
        Ok(Self {
            stop,
            thread: handle.thread().clone(),
            waker: None,
            ended: Mutex::new(ended),
            stop_timeout,
        })
    }

    /// Makes a stop also end the thread's wait for its sockets.
    pub fn woken_by(mut self, waker: Arc<Waker>) -> Self {
        self.waker = Some(waker);
        self
    }
}

impl Drop for ServiceThread {
    fn drop(&mut self) {
        self.stop.store(true, Ordering::Release);
        self.thread.unpark();
        if let Some(waker) = &self.waker {
            // Waking fails only if the kernel's counter is full, and then the thread wakes anyway.
            let _ = waker.wake();
        }
        if let Ok(ended) = self.ended.get_mut() {
            let _ = ended.recv_timeout(self.stop_timeout);
        }
    }
}
