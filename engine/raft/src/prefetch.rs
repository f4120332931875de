//! Prefetches a replica's frequently used state into the processor's cache before the shard handles
//! its group.
//!
//! This is the only file of the crate with unsafe code.
//!
//! - A prefetch is only a hint: it changes nothing and cannot fault.
//! - Prefetching follows pointers in three stages: the replica, then its leader state, then the
//!   members' progress. Each stage reads a pointer that the previous stage has fetched.

#![expect(
    unsafe_code,
    reason = "prefetching has no safe interface; it reads nothing and cannot fault"
)]

use core::mem::offset_of;

use crate::config::Config;
use crate::leader_state::LeaderState;
use crate::raft::Raft;

/// The size of a cache line in bytes.
const LINE: usize = 64;

/// The number of bytes at the start of a `Raft` that handling an entry touches.
const REPLICA: usize = 5 * LINE;
/// The number of bytes at the start of a `LeaderState` that handling an entry touches.
const LEADING: usize = 3 * LINE;
/// The number of bytes at the start of a `Progress` that handling an entry touches.
const PROGRESS: usize = 2 * LINE;

// These assertions check the cache-line layout that the comments on the structs describe.
const _: () = assert!(offset_of!(Raft, log) == LINE);
const _: () = assert!(offset_of!(Raft, follower_state) == 2 * LINE);
const _: () = assert!(offset_of!(Raft, storage) == 3 * LINE);
const _: () = assert!(offset_of!(Raft, vote) == REPLICA);
const _: () =
    assert!((offset_of!(Raft, config) + offset_of!(Config, election_timeout)).is_multiple_of(LINE));
const _: () = assert!((offset_of!(Raft, configurations) + 8).is_multiple_of(LINE));
const _: () = assert!(offset_of!(LeaderState, tail) == LINE);
const _: () = assert!(offset_of!(LeaderState, reads) <= LEADING - 16);

/// Hints to the processor that the first `bytes` bytes of `value` will be used soon. It never
/// prefetches beyond the end of `value`.
#[inline(always)]
fn prefetch<T>(value: &T, bytes: usize) {
    #[cfg(target_arch = "x86_64")]
    {
        use core::arch::x86_64::{_MM_HINT_T0, _mm_prefetch};
        let address = core::ptr::from_ref(value).cast::<i8>();
        let mut offset = 0;
        while offset < bytes.min(size_of::<T>()) {
            // SAFETY: the address lies inside `value`, which is borrowed, and the instruction only
            // hints: it never faults, reads into no register and writes nothing.
            unsafe { _mm_prefetch::<_MM_HINT_T0>(address.wrapping_add(offset)) };
            offset += LINE;
        }
    }
    #[cfg(not(target_arch = "x86_64"))]
    {
        let _ = (value, bytes, LINE);
    }
}

impl Raft {
    /// Prefetches the replica's own hot fields. This is the first stage; call it about three groups
    /// before the replica is handled.
    #[inline]
    pub fn prefetch(&self) {
        prefetch(self, REPLICA);
    }

    /// Prefetches the limits and the state of a leader. This is the second stage; call it two
    /// groups before the replica is handled.
    #[inline]
    pub fn prefetch_leader_state(&self) {
        if let Some(leader_state) = self.leader_state.as_deref() {
            prefetch(&self.config.election_timeout, LINE);
            prefetch(leader_state, LEADING);
        }
    }

    /// Prefetches a leader's progress records. This is the third stage; call it one group before
    /// the replica is handled.
    #[inline]
    pub fn prefetch_peers(&self) {
        if let Some(leader_state) = self.leader_state.as_deref() {
            for progress in &leader_state.peers {
                prefetch(progress, PROGRESS);
            }
        }
    }
}
