//! The timers and the signal handler that record stacks.
//!
//! Each thread gets a timer on its own processor time, which sends `SIGPROF` to that thread alone. One
//! timer for the whole process could not fire more often than the kernel's tick, however many cores work.
//!
//! The handler allocates nothing and takes no lock of this program. It appends a record to a static buffer:
//! the record's length, the thread's number, the sample's weight, and the return addresses from the inside out.
#![expect(
    unsafe_code,
    reason = "signal handlers and the timers of threads have no safe interface"
)]

use std::ffi::{c_int, c_void};
use std::sync::atomic::Ordering::{Acquire, Relaxed, Release};
use std::sync::atomic::{AtomicBool, AtomicUsize};
use std::{io, mem, ptr};

use super::SAMPLES_PER_SECOND;
use crate::SECOND;

const HEAD_WORDS: usize = 3;
/// The deepest stack that is recorded. A deeper one loses its outermost functions.
const FRAMES_MAX: usize = 96;

/// The records. There is room for about 100,000, and the system commits only the pages that are used.
static WORDS: [AtomicUsize; 1 << 21] = [const { AtomicUsize::new(0) }; 1 << 21];
static USED: AtomicUsize = AtomicUsize::new(0);
/// The weight of the samples for which there was no room.
static LOST: AtomicUsize = AtomicUsize::new(0);
static IS_ON: AtomicBool = AtomicBool::new(false);

/// The running timers. Only one `Sampling` may exist at a time.
pub(super) struct Sampling {
    timers: Vec<libc::timer_t>,
    threads: usize,
}

impl Sampling {
    /// Starts a sampling, to which no thread has been added yet.
    pub(super) fn start() -> io::Result<Self> {
        // The first walk initialises the unwinder, which must not happen in the handler.
        backtrace::trace(|_| true);
        let used = USED.swap(0, Relaxed).min(WORDS.len());
        WORDS[..used].iter().for_each(|word| word.store(0, Relaxed));
        LOST.store(0, Relaxed);
        // SAFETY: Zeros are a valid `sigaction` with an empty mask, and the handler has the signature that
        // `SA_SIGINFO` demands. It stays installed, because a late signal would otherwise end the process.
        checked(unsafe {
            let mut action: libc::sigaction = mem::zeroed();
            action.sa_sigaction = on_signal as *const () as usize;
            action.sa_flags = libc::SA_SIGINFO | libc::SA_RESTART;
            libc::sigaction(libc::SIGPROF, &raw const action, ptr::null_mut())
        })?;
        IS_ON.store(true, Release);
        Ok(Self {
            timers: Vec::new(),
            threads: 0,
        })
    }

    /// Begins to sample the thread with this id. Samples identify the thread by a sequence number, which is assigned
    /// here.
    pub(super) fn add(&mut self, thread: i32) -> io::Result<()> {
        self.threads += 1;
        match self.add_timer(self.threads - 1, thread) {
            // The thread has ended meanwhile.
            Err(error) if matches!(error.raw_os_error(), Some(libc::EINVAL | libc::ESRCH)) => {
                Ok(())
            }
            added => added,
        }
    }

    fn add_timer(&mut self, number: usize, thread: i32) -> io::Result<()> {
        // This is Linux's id for the clock of a thread's processor time, as `pthread_getcpuclockid` forms it.
        let clock = (!thread << 3) | 6;
        let mut timer: libc::timer_t = ptr::null_mut();
        // SAFETY: Zeros are a valid `sigevent`, and both pointers refer to local variables.
        checked(unsafe {
            let mut event: libc::sigevent = mem::zeroed();
            (event.sigev_notify, event.sigev_signo) = (libc::SIGEV_THREAD_ID, libc::SIGPROF);
            event.sigev_notify_thread_id = thread;
            event.sigev_value.sival_ptr = ptr::without_provenance_mut(number);
            libc::timer_create(clock, &raw mut event, &raw mut timer)
        })?;
        self.timers.push(timer);
        let period = libc::timespec {
            tv_sec: 0,
            tv_nsec: (SECOND / SAMPLES_PER_SECOND) as _,
        };
        let times = libc::itimerspec {
            it_interval: period,
            it_value: period,
        };
        // SAFETY: The timer was just created, and `times` is a local variable.
        checked(unsafe { libc::timer_settime(timer, 0, &raw const times, ptr::null_mut()) })
    }

    /// Stops the timers, and passes the thread's number, the weight and the addresses of each sample to
    /// `take`. Returns the weight of the samples for which there was no room.
    pub(super) fn finish(self, mut take: impl FnMut(usize, u64, &[usize])) -> u64 {
        let threads = self.threads;
        drop(self);
        let mut rest = &WORDS[..];
        // A record's length is written last, so an unfinished one ends the list.
        while let Some(length @ HEAD_WORDS..) = rest.first().map(|word| word.load(Acquire)) {
            let Some((record, later)) = rest.split_at_checked(length) else {
                break;
            };
            let words = Vec::from_iter(record.iter().map(|word| word.load(Relaxed)));
            if words[1] < threads {
                take(words[1], words[2] as u64, &words[HEAD_WORDS..]);
            }
            rest = later;
        }
        LOST.load(Relaxed) as u64
    }
}

impl Drop for Sampling {
    fn drop(&mut self) {
        IS_ON.store(false, Release);
        for timer in self.timers.drain(..) {
            // SAFETY: The timer was created by `add_timer`, and is deleted only here.
            unsafe { libc::timer_delete(timer) };
        }
    }
}

fn checked(result: c_int) -> io::Result<()> {
    (result == 0)
        .then_some(())
        .ok_or_else(io::Error::last_os_error)
}

#[inline(never)]
extern "C" fn on_signal(_: c_int, info: *mut libc::siginfo_t, _: *mut c_void) {
    // SAFETY: The kernel passes a valid `siginfo_t` to a handler with `SA_SIGINFO`.
    let info = unsafe { &*info };
    if info.si_code != libc::SI_TIMER || !IS_ON.load(Acquire) {
        return;
    }
    // SAFETY: The signal comes from a timer, so it has a value, and its overrun count is at the offset
    // that `si_uid` reads.
    let (thread, overrun) = unsafe { (info.si_value().sival_ptr.addr(), info.si_uid()) };
    let mut record = [0; HEAD_WORDS + FRAMES_MAX];
    let length = HEAD_WORDS + walk(&mut record[HEAD_WORDS..]);
    // The kernel looks at timers only at its ticks, so one signal may stand for several periods.
    (record[1], record[2]) = (thread, 1 + overrun as usize);
    let start = USED.fetch_add(length, Relaxed);
    let Some(words) = WORDS.get(start..start + length) else {
        LOST.fetch_add(record[2], Relaxed);
        return;
    };
    (words.iter().zip(record).skip(1)).for_each(|(word, value)| word.store(value, Relaxed));
    words[0].store(length, Release);
}

/// Writes the return addresses of the interrupted code into `addresses`, and returns their number.
fn walk(addresses: &mut [usize]) -> usize {
    // The frames up to the handler's, and the kernel's trampoline after it, are left out.
    let (mut beyond_handler, mut count) = (0, 0);
    let visit = |frame: &backtrace::Frame| {
        let address = frame.ip().addr();
        if beyond_handler < 2 {
            let is_handler = || frame.symbol_address().addr() == on_signal as *const () as usize;
            beyond_handler += usize::from(beyond_handler > 0 || is_handler());
        } else if address != 0 {
            // The symbol lookup expects return addresses and subtracts 1. The innermost address is
            // the interrupted instruction itself, so add 1 to it.
            addresses[count] = address + usize::from(count == 0);
            count += 1;
        }
        count < addresses.len()
    };
    // SAFETY: On Linux this calls only the system's unwinder, which several threads may use at once, and
    // which follows the unwinding tables from any instruction. `visit` neither allocates nor panics.
    unsafe { backtrace::trace_unsynchronized(visit) };
    count
}
