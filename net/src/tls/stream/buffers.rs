//! Buffers for TLS records, shared by the connections of a thread. An idle connection has none.

use std::cell::RefCell;

use crate::tls::fault::Fault;

/// The size of a buffer in bytes. It holds seven TLS records, and is small enough to stay in the CPU cache between the
/// cipher and the system call.
pub(super) const BUFFER_BYTES: usize = 120 << 10;
/// The maximum number of free buffers that a thread keeps.
const KEPT_MAX: usize = 16;

thread_local! {
    static FREE: RefCell<Vec<Vec<u8>>> = const { RefCell::new(Vec::new()) };
}

/// Takes a buffer of [`BUFFER_BYTES`] bytes, with arbitrary content.
pub(super) fn take() -> Vec<u8> {
    let kept = FREE.try_with(|free| free.borrow_mut().pop());
    kept.ok().flatten().unwrap_or_else(|| vec![0; BUFFER_BYTES])
}

/// Puts a buffer back on the thread's free list.
pub(super) fn give(buffer: Vec<u8>) {
    // If the thread is exiting and its free list is gone, the buffer is simply dropped.
    let _ = FREE.try_with(|free| {
        let mut free = free.borrow_mut();
        if buffer.len() == BUFFER_BYTES && free.len() < KEPT_MAX {
            free.push(buffer);
        }
    });
}

/// Moves as many bytes as fit from the start of `source` to `target`, and returns their number.
pub(super) fn drain(source: &mut &[u8], target: &mut [u8]) -> usize {
    let (moved, rest) = source.split_at(source.len().min(target.len()));
    target[..moved.len()].copy_from_slice(moved);
    *source = rest;
    moved.len()
}

/// The encrypted records that wait to be written.
#[derive(Debug, Default)]
pub(super) struct Outgoing {
    pub(super) bytes: Vec<u8>,
    /// The range of `bytes` that has not been written yet.
    pub(super) unsent: std::ops::Range<usize>,
}

impl Outgoing {
    pub(super) const fn room(&self) -> usize {
        BUFFER_BYTES - self.unsent.end
    }

    /// Passes the free space to `write`, which returns how many bytes it has filled. Those bytes are added to the
    /// queue.
    pub(super) fn append<E>(
        &mut self,
        write: impl FnOnce(&mut [u8]) -> Result<usize, E>,
    ) -> Result<(), Fault> {
        if self.bytes.is_empty() {
            self.bytes = take();
        }
        self.unsent.end += write(&mut self.bytes[self.unsent.end..]).map_err(|_| Fault::Broken)?;
        Ok(())
    }
}
