//! Buffers for TLS records, shared by the connections of a thread. An idle connection has none.

use std::cell::RefCell;
use std::thread::LocalKey;

/// The size of a buffer in bytes. It holds seven TLS records, which is little enough to stay in the
/// processor's cache between the cipher and the socket.
pub(super) const BUFFER_BYTES: usize = 120 << 10;
/// The maximum number of free buffers of each kind that a thread keeps.
const KEPT_MAX: usize = 8;

type Kept = RefCell<Vec<Vec<u8>>>;

thread_local! {
    /// The free read buffers, whose length equals their capacity. `EMPTY` holds the free write
    /// buffers.
    static WHOLE: Kept = const { RefCell::new(Vec::new()) };
    static EMPTY: Kept = const { RefCell::new(Vec::new()) };
}

/// Takes a buffer to read into, with arbitrary content.
pub(super) fn take_whole() -> Vec<u8> {
    let kept = WHOLE.with_borrow_mut(Vec::pop);
    kept.unwrap_or_else(|| vec![0; BUFFER_BYTES])
}

/// Takes an empty buffer to append records to.
pub(super) fn take_empty() -> Vec<u8> {
    let kept = EMPTY.with_borrow_mut(Vec::pop);
    kept.unwrap_or_else(|| Vec::with_capacity(BUFFER_BYTES))
}

/// Puts a read buffer back on the thread's free list.
pub(super) fn give_whole(buffer: Vec<u8>) {
    give(&WHOLE, buffer);
}

/// Clears a write buffer and puts it back on the thread's free list.
pub(super) fn give_empty(mut buffer: Vec<u8>) {
    buffer.clear();
    give(&EMPTY, buffer);
}

fn give(to: &'static LocalKey<Kept>, buffer: Vec<u8>) {
    // If the thread is exiting and its free list is gone, the buffer is simply dropped.
    let _ = to.try_with(|kept| {
        let mut kept = kept.borrow_mut();
        if buffer.capacity() == BUFFER_BYTES && kept.len() < KEPT_MAX {
            kept.push(buffer);
        }
    });
}
