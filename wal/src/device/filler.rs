//! Preallocates segment files on a background thread, so that a core never waits while a file is
//! filled with zeros.

use std::sync::Arc;
use std::sync::mpsc::{self, Receiver, Sender};
use std::thread::{self, JoinHandle};

use crate::device::DeviceError;
use crate::device::folder::Maker;

/// A function that a background thread calls when an operation has completed.
pub type Waker = Arc<dyn Fn() + Send + Sync>;

/// A thread that creates one file at a time. It ends when this handle is dropped.
#[derive(Debug)]
pub(crate) struct Filler {
    requests: Option<Sender<u32>>,
    made: Receiver<(u32, Result<(), DeviceError>)>,
    thread: Option<JoinHandle<()>>,
}

impl Filler {
    pub(crate) fn start(maker: Maker, waker: Option<Waker>) -> std::io::Result<Self> {
        let (requests, ordered) = mpsc::channel::<u32>();
        let (report, made) = mpsc::channel();
        let thread = thread::Builder::new()
            .name("log-filler".into())
            .spawn(move || {
                for slot in ordered {
                    if report.send((slot, maker.make(slot, true))).is_err() {
                        return;
                    }
                    if let Some(wake) = &waker {
                        wake();
                    }
                }
            })?;
        Ok(Self {
            requests: Some(requests),
            made,
            thread: Some(thread),
        })
    }

    pub(crate) fn request(&self, slot: u32) {
        let requests = self.requests.as_ref().expect("taken only by drop");
        requests
            .send(slot)
            .expect("the thread lives as long as its orders can be sent");
    }

    /// Returns the slot and the result of the next creation that has ended, if any.
    pub(crate) fn next_made(&self) -> Option<(u32, Result<(), DeviceError>)> {
        self.made.try_recv().ok()
    }
}

impl Drop for Filler {
    fn drop(&mut self) {
        drop(self.requests.take());
        if let Some(thread) = self.thread.take() {
            // If the thread panicked, the panic has been printed, and there is nothing to undo.
            let _ = thread.join();
        }
    }
}
