//! A bounded pool of receive buffers. Frames share the buffers without copying, and the pool reclaims them
//! automatically.
//!
//! - The total size of all buffers, whether free, being filled or used by frames, never exceeds the
//!   pool's limit.
//! - A frame is a reference-counted slice of a buffer, and may be dropped on any core. The pool
//!   keeps a handle to every buffer, and reuses the buffer once no slice is left.
//! - Small buffers take at most half of the limit. Otherwise the beginnings of many long frames
//!   could use up the memory that is needed to complete them.
//! - Every buffer begins at an address divisible by 64.
//! - The pool's lock is taken once per buffer, not per frame, and only by the core that owns the
//!   pool.
//!
//! Each core has one pool for peers and one for clients, so a flood of clients cannot take the
//! peers' memory.

#![expect(
    unsafe_code,
    reason = "buffers are zeroed once and reused without zeroing again"
)]

use std::collections::VecDeque;
use std::ops::{Deref, DerefMut};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use bytes::{Buf, Bytes, BytesMut};
use thiserror::Error;

use crate::limits::{FrameLimits, KIB, READ_BYTES};

const ADDRESS_ALIGNMENT: usize = 64;
/// The extra bytes in the larger size classes, so that a payload whose size is a power of two fits together with the
/// rest of its frame.
const SLACK_BYTES: usize = 16 * KIB;
/// The number of size classes: seven that double from 64 KiB to 4 MiB, and one for the longest
/// frame.
const CLASSES: usize = 8;
/// A partly used buffer is reused for another connection's short frames only if it has at least this many bytes left.
const ROOM_BYTES_MIN: usize = 16 * KIB;
/// The number of shared buffers that the pool tries to reclaim before it allocates a new one.
const LOOKS: usize = 8;

const fn class_bytes(class: usize) -> usize {
    if class + 1 == CLASSES {
        FrameLimits::PEER
            .frame_bytes_max()
            .next_multiple_of(ADDRESS_ALIGNMENT)
    } else if class == 0 {
        READ_BYTES
    } else {
        (READ_BYTES << class) + SLACK_BYTES
    }
}

const _: () = assert!(class_bytes(CLASSES - 1) > class_bytes(CLASSES - 2));
const _: () = assert!(ROOM_BYTES_MIN < READ_BYTES);

/// The error when all receive buffers are in use. The caller should stop reading until frames are
/// dropped.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[error("all receive buffers are in use")]
pub struct PoolExhausted;

/// A bounded pool of receive buffers. A clone is another handle to the same pool.
#[derive(Clone, Debug)]
pub struct Pool {
    free_lists: Arc<Mutex<FreeLists>>,
}

/// A receive buffer that is being filled. It returns to its pool when it is dropped.
#[derive(Debug)]
pub(crate) struct Buffer {
    bytes: BytesMut,
    class: usize,
    pool: Pool,
}

#[derive(Debug)]
struct FreeLists {
    free_list: [FreeList; CLASSES],
    bytes_max: usize,
    bytes_allocated: usize,
    /// The part of `bytes_allocated` that belongs to the smallest size class.
    bytes_small: usize,
    exhausted: u64,
}

#[derive(Debug, Default)]
struct FreeList {
    /// The buffers that are entirely unused.
    free: Vec<BytesMut>,
    /// The partly used buffers that have space left for short frames.
    roomy: Vec<BytesMut>,
    /// The buffers that frames still referred to when they were last checked.
    lent: VecDeque<BytesMut>,
}

impl Pool {
    /// Creates a pool that never holds more than `bytes_max` bytes. Memory is allocated on demand
    /// and then kept.
    pub fn new(bytes_max: usize) -> Pool {
        let free_lists = FreeLists {
            free_list: std::array::from_fn(|_| FreeList::default()),
            bytes_max,
            bytes_allocated: 0,
            bytes_small: 0,
            exhausted: 0,
        };
        Pool {
            free_lists: Arc::new(Mutex::new(free_lists)),
        }
    }

    /// Returns a buffer of at least `bytes` bytes, with arbitrary content.
    pub(crate) fn take(&self, bytes: usize) -> Result<Buffer, PoolExhausted> {
        let class = (0..CLASSES)
            .find(|&class| class_bytes(class) >= bytes)
            .expect("limits were checked: no frame is longer than the largest class");
        let taken = self.lock().take(class, bytes)?;
        Ok(Buffer {
            bytes: taken,
            class,
            pool: self.clone(),
        })
    }

    /// Returns a buffer for a read of unknown length: the rest of a partly used buffer, or one of
    /// the smallest class.
    pub(crate) fn take_for_reading(&self) -> Result<Buffer, PoolExhausted> {
        self.take(ROOM_BYTES_MIN)
    }

    /// Returns the total size of all allocated buffers in bytes.
    pub fn bytes_allocated(&self) -> usize {
        self.lock().bytes_allocated
    }

    /// Returns how often a request for a buffer has failed.
    pub fn exhausted(&self) -> u64 {
        self.lock().exhausted
    }

    fn lock(&self) -> MutexGuard<'_, FreeLists> {
        self.free_lists
            .lock()
            .unwrap_or_else(PoisonError::into_inner)
    }
}

impl FreeLists {
    fn take(&mut self, class: usize, bytes: usize) -> Result<BytesMut, PoolExhausted> {
        let free_list = &mut self.free_list[class];
        if let Some(mut found) = free_list.roomy.pop_if(|buffer| buffer.len() >= bytes) {
            // If no frame uses the buffer any more, restart at its beginning, which is still in the
            // cache.
            reclaimed(&mut found, class);
            return Ok(found);
        }
        if let Some(found) = free_list.free.pop() {
            return Ok(found);
        }
        free_list.reclaim(class, LOOKS);
        if let Some(found) = free_list.free.pop() {
            return Ok(found);
        }
        if !self.has_room(class) {
            self.make_room(class);
        }
        if let Some(found) = self.free_list[class].free.pop() {
            return Ok(found);
        }
        if !self.has_room(class) {
            self.exhausted += 1;
            return Err(PoolExhausted);
        }
        self.bytes_allocated += class_bytes(class);
        self.bytes_small += if class == 0 { class_bytes(0) } else { 0 };
        let whole = BytesMut::zeroed(class_bytes(class) + ADDRESS_ALIGNMENT);
        assert_eq!(
            whole.capacity(),
            class_bytes(class) + ADDRESS_ALIGNMENT,
            "no byte beyond the zeroed ones"
        );
        Ok(aligned(whole))
    }

    /// Returns whether the limits allow allocating another buffer of this size class.
    fn has_room(&self, class: usize) -> bool {
        let may_grow = class > 0 || self.bytes_small + class_bytes(0) <= self.bytes_max / 2;
        may_grow && self.bytes_allocated + class_bytes(class) <= self.bytes_max
    }

    /// Reclaims all buffers that no frame uses. If none of them is of `class`, frees unused buffers of other classes
    /// until a buffer of `class` fits within the limit.
    fn make_room(&mut self, class: usize) {
        for (each, free_list) in self.free_list.iter_mut().enumerate() {
            free_list.reclaim(each, usize::MAX);
        }
        if !self.free_list[class].free.is_empty() {
            return;
        }
        for each in (0..CLASSES).rev() {
            while !self.has_room(class) && self.free_list[each].free.pop().is_some() {
                self.bytes_allocated -= class_bytes(each);
                self.bytes_small -= if each == 0 { class_bytes(0) } else { 0 };
            }
        }
    }

    fn put(&mut self, class: usize, mut bytes: BytesMut) {
        let free_list = &mut self.free_list[class];
        // Share the rest of a buffer only in the smallest class, so that a short frame never pins a
        // large buffer.
        if class == 0 && bytes.len() >= ROOM_BYTES_MIN && bytes.len() < class_bytes(class) {
            free_list.roomy.push(bytes);
        } else if reclaimed(&mut bytes, class) {
            free_list.free.push(bytes);
        } else {
            free_list.lent.push_back(bytes);
        }
    }
}

impl FreeList {
    fn reclaim(&mut self, class: usize, looks: usize) {
        for _ in 0..looks.min(self.lent.len()) {
            let mut bytes = self.lent.pop_front().expect("counted above");
            if reclaimed(&mut bytes, class) {
                self.free.push(bytes);
            } else {
                self.lent.push_back(bytes);
            }
        }
        if looks == usize::MAX {
            for at in (0..self.roomy.len()).rev() {
                if reclaimed(&mut self.roomy[at], class) {
                    self.free.push(self.roomy.swap_remove(at));
                }
            }
        }
    }
}

/// Restores the buffer to its full size and returns true, if no frame refers to it. Otherwise
/// leaves the buffer unchanged.
fn reclaimed(bytes: &mut BytesMut, class: usize) -> bool {
    let whole = class_bytes(class) + ADDRESS_ALIGNMENT;
    let len = bytes.len();
    bytes.clear();
    let unshared = bytes.try_reclaim(whole);
    let len = if unshared { whole } else { len };
    // SAFETY: the allocation has exactly `whole` bytes, all zeroed when it was made, and
    // initialised bytes stay initialised: `aligned` and `split_to` only move the start of the
    // handle, nothing reallocates. If reclaimed, the handle spans the whole allocation; if not, its
    // start and capacity are as they were when it had `len` bytes.
    unsafe { bytes.set_len(len) };
    if unshared {
        let whole = std::mem::take(bytes);
        *bytes = aligned(whole);
    }
    unshared
}

/// Moves the start to an address divisible by `ADDRESS_ALIGNMENT` and cuts the end to the class's
/// size.
fn aligned(mut bytes: BytesMut) -> BytesMut {
    let usable = bytes.len() - ADDRESS_ALIGNMENT;
    bytes.advance(bytes.as_ptr().align_offset(ADDRESS_ALIGNMENT));
    bytes.truncate(usable);
    bytes
}

impl Buffer {
    /// Splits off the first `bytes` bytes as an immutable slice that shares the buffer's memory.
    pub(crate) fn split_to(&mut self, bytes: usize) -> Bytes {
        self.bytes.split_to(bytes).freeze()
    }

    /// Returns whether the buffer has enough space left for another read.
    pub(crate) fn has_room(&self) -> bool {
        self.bytes.len() >= ROOM_BYTES_MIN
    }
}

impl Deref for Buffer {
    type Target = [u8];

    fn deref(&self) -> &[u8] {
        &self.bytes
    }
}

impl DerefMut for Buffer {
    fn deref_mut(&mut self) -> &mut [u8] {
        &mut self.bytes
    }
}

impl Drop for Buffer {
    fn drop(&mut self) {
        let bytes = std::mem::take(&mut self.bytes);
        self.pool.lock().put(self.class, bytes);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn memory_comes_back_when_the_last_slice_is_dropped() {
        let pool = Pool::new(2 * class_bytes(0));
        let mut buffer = pool.take(READ_BYTES).expect("the first fits");
        let address = buffer.as_ptr();
        assert_eq!(address.align_offset(ADDRESS_ALIGNMENT), 0);
        buffer[..3].copy_from_slice(b"abc");
        let frame = buffer.split_to(3);
        let copy = frame.clone();
        drop(buffer);
        assert_eq!(pool.take(READ_BYTES).err(), Some(PoolExhausted));
        drop(frame);
        assert_eq!(pool.take(READ_BYTES).err(), Some(PoolExhausted));
        assert_eq!(&copy[..], b"abc");
        std::thread::spawn(move || drop(copy))
            .join()
            .expect("dropping does not panic");
        let again = pool.take(READ_BYTES).expect("the memory is back");
        assert_eq!((again.as_ptr(), again.len()), (address, READ_BYTES));
        assert_eq!(
            (pool.bytes_allocated(), pool.exhausted()),
            (class_bytes(0), 2)
        );
    }

    #[test]
    fn short_frames_of_many_connections_share_a_buffer() {
        let pool = Pool::new(2 * class_bytes(0));
        let mut frames = Vec::new();
        for _ in 0..48 {
            let mut buffer = pool.take_for_reading().expect("there is room left");
            frames.push(buffer.split_to(1024));
        }
        assert_eq!(pool.bytes_allocated(), class_bytes(0));
        let mut buffer = pool.take_for_reading().expect("the last 16 KiB");
        frames.push(buffer.split_to(1));
        drop(buffer);
        assert!(pool.take_for_reading().is_err());
        frames.clear();
        assert!(pool.take_for_reading().is_ok());
    }

    #[test]
    fn free_buffers_of_one_size_make_room_for_another() {
        let pool = Pool::new(class_bytes(4) + class_bytes(0));
        drop(pool.take(class_bytes(4)).expect("the first fits"));
        let small: Vec<_> = (0..4)
            .map(|_| pool.take(READ_BYTES).expect("the large one gave way"))
            .collect();
        assert_eq!(pool.bytes_allocated(), 4 * class_bytes(0));
        assert!(pool.take(class_bytes(4)).is_err());
        drop(small);
        let large = pool.take(class_bytes(4)).expect("the small ones gave way");
        assert!(pool.bytes_allocated() <= class_bytes(4) + class_bytes(0));
        assert_eq!(large.len(), class_bytes(4));
    }

    #[test]
    fn small_buffers_leave_half_of_the_room() {
        let pool = Pool::new(16 * class_bytes(0));
        let small: Vec<_> = std::iter::from_fn(|| pool.take(READ_BYTES).ok()).collect();
        assert_eq!(small.len(), 8);
        let long = pool.take(2 * READ_BYTES).expect("the other half");
        drop(small);
        let small: Vec<_> = std::iter::from_fn(|| pool.take(READ_BYTES).ok()).collect();
        assert_eq!(small.len(), 8);
        drop((small, long));
        assert!(
            pool.take(class_bytes(3)).is_ok(),
            "room given up is counted back"
        );
        assert!(pool.take(READ_BYTES).is_ok());
    }

    #[test]
    fn every_frame_within_limits_has_a_class() {
        let pool = Pool::new(usize::MAX);
        let longest = pool
            .take(FrameLimits::PEER.frame_bytes_max())
            .expect("unbounded");
        assert!(longest.len() >= FrameLimits::PEER.frame_bytes_max());
        let batch = pool.take(HEADERS_AND_BATCH).expect("unbounded");
        assert_eq!(
            batch.len(),
            class_bytes(4),
            "a full client batch does not spill into 2 MiB"
        );
    }

    const HEADERS_AND_BATCH: usize = 64 + 64 + 8190 * 128;
}
