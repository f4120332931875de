//! Requests a long scheduler slice, so that kernel workers can preempt the node's threads.
//!
//! - A kernel worker completes a durable write on the CPU that handles the disk's interrupts. Under
//!   the EEVDF scheduler (Linux 6.12), a woken thread preempts the running one only if its own
//!   slice is shorter. Otherwise it waits for the next tick, 1 to 10 ms later. A longer slice for
//!   the node's threads avoids this delay and does not change their share of the CPU.
//! - The request is best effort: kernels before 6.12 ignore it, and a refusal changes nothing.
#![expect(unsafe_code, reason = "attributes of a thread have no safe call")]

use std::mem::{size_of, zeroed};

/// The requested slice in nanoseconds: several times the default of 0.7 to 2.8 ms.
const SLICE_NS: u64 = 10_000_000;

/// Sets the slice of the calling thread, if it has the default scheduling policy.
pub fn request() {
    if let Some(mut now) = attributes()
        && now.sched_policy == libc::SCHED_OTHER.cast_unsigned()
    {
        now.sched_runtime = SLICE_NS;
        // SAFETY: thread 0 is the calling one; the kernel reads as many bytes as the size field
        // says, all of them initialised.
        let _ = unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const now, 0) };
    }
}

/// Returns the scheduling attributes of the calling thread.
fn attributes() -> Option<libc::sched_attr> {
    // SAFETY: the struct contains only integers, for which zero is a valid value.
    let mut found: libc::sched_attr = unsafe { zeroed() };
    let bytes = size_of::<libc::sched_attr>();
    // SAFETY: thread 0 is the calling one; the kernel writes at most the given number of bytes.
    let result = unsafe { libc::syscall(libc::SYS_sched_getattr, 0, &raw mut found, bytes, 0) };
    found.size = u32::try_from(bytes).expect("some dozens of bytes");
    (result == 0).then_some(found)
}

#[cfg(test)]
mod tests {
    use super::{SLICE_NS, attributes, request};

    #[test]
    fn policy_and_priority_stay_and_the_slice_is_the_one_asked_for_where_there_are_slices() {
        let before = attributes().expect("every Linux tells");
        request();
        let after = attributes().expect("every Linux tells");
        assert_eq!(before.sched_policy, after.sched_policy);
        assert_eq!(before.sched_nice, after.sched_nice);
        if before.sched_runtime != 0 {
            assert_eq!(after.sched_runtime, SLICE_NS);
        }
    }
}
