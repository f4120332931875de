//! Polls a descriptor on a separate ring while the executor sleeps. When the descriptor is ready, the ring writes to
//! the executor's wake fd.
//!
//! - The poll is armed only before the core sleeps. A running core checks the descriptor itself, and is
//!   not interrupted.
//! - The poll is hard-linked to a write of one byte to the wake fd. It also fires if the descriptor was
//!   ready before the poll was armed.
//! - It fires once, and is armed again before the next sleep.
#![expect(unsafe_code, reason = "the ring is shared memory with the kernel")]

use std::io;
use std::os::fd::{AsRawFd, OwnedFd, RawFd};

use io_uring::squeue::Flags;
use io_uring::{IoUring, opcode, types};

/// The size of the ring, which has to hold only one poll and its linked write.
const RING_ENTRIES: u32 = 4;
const POLL: u64 = 1;
const WAKE: u64 = 2;
static BYTE: u8 = 1;

/// Wakes the core when one descriptor becomes readable.
pub(super) struct FdPoll {
    ring: IoUring,
    watched: RawFd,
    wake_fd: OwnedFd,
    is_armed: bool,
}

impl FdPoll {
    /// Creates a poll that writes to `wake_fd` when `watched` is readable. `watched` must outlive
    /// the result.
    pub(super) fn over(watched: RawFd, wake_fd: OwnedFd) -> io::Result<Self> {
        // Cooperative task running (Linux 5.19) keeps completions from interrupting a running core.
        // Older kernels get a plain ring.
        let ring = IoUring::builder()
            .setup_coop_taskrun()
            .build(RING_ENTRIES)
            .or_else(|_| IoUring::new(RING_ENTRIES))?;
        Ok(Self {
            ring,
            watched,
            wake_fd,
            is_armed: false,
        })
    }

    /// Arms the poll, so that the wake fd is written to as soon as the descriptor is readable, even
    /// if it already is.
    pub(super) fn arm(&mut self) -> io::Result<()> {
        while let Some(entry) = self.ring.completion().next() {
            self.is_armed &= entry.user_data() != POLL;
        }
        if self.is_armed {
            return Ok(());
        }
        let poll = opcode::PollAdd::new(types::Fd(self.watched), libc::POLLIN as u32)
            .build()
            .flags(Flags::IO_HARDLINK)
            .user_data(POLL);
        let pull = opcode::Send::new(types::Fd(self.wake_fd.as_raw_fd()), &raw const BYTE, 1)
            .flags(libc::MSG_DONTWAIT | libc::MSG_NOSIGNAL)
            .build()
            .user_data(WAKE);
        let mut queue = self.ring.submission();
        // SAFETY: the byte is static, this object owns the wake fd, which lives as long as the
        // ring, and the watched descriptor lives longer; a poll accesses no memory.
        let pushed = unsafe { queue.push(&poll).and_then(|()| queue.push(&pull)) };
        pushed.expect("an unarmed ring is empty");
        drop(queue);
        self.is_armed = true;
        loop {
            match self.ring.submit() {
                Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
                other => return other.map(drop),
            }
        }
    }
}
