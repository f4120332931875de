//! The SIGBUS handler, and the rules by which it shares that signal with the host program.
//!
//! A process has one handler per signal, and reading an evicted or encrypted file depends on Quorate's handler being
//! that one.
//!
//! - Our handler must run first. If the program installs its own, [`keep`] installs ours again, and
//!   ours passes on every fault that is not in one of our mappings.
//! - The displaced handler may call or reinstall its own predecessor, which is our handler. To avoid an
//!   endless loop between the two, ours has a separate entry point for each displaced handler.
//! - A SIGBUS that is sent explicitly, as by `kill`, is not a fault, and our handler never ends the
//!   process for it.
//! - The kernel kills a thread that faults while it blocks SIGBUS, so each reader unblocks it.
#![expect(unsafe_code, reason = "signal handlers have no safe form")]

use std::cell::Cell;
use std::io;
use std::mem::{transmute, zeroed};
use std::ptr::{null, null_mut};
use std::sync::atomic::Ordering::SeqCst;
use std::sync::atomic::{AtomicBool, AtomicU64};

use libc::{SA_RESETHAND, SA_RESTART, SA_SIGINFO, SIGBUS, c_int, c_void, siginfo_t};

use super::cache;

type Handler = extern "C" fn(c_int, *mut siginfo_t, *mut c_void);

/// The number of different foreign handlers that our handler can replace and remember. Beyond that number, handlers
/// share the last slot.
const SLOTS: usize = 8;
/// The flags of a slot, which are stored in the bits above its handler's address.
const IS_USED: u64 = 1 << 63;
const TAKES_INFO: u64 = 1 << 62;
/// The handler was installed with `SA_RESETHAND`, so the default action follows its first call.
const IS_ONE_SHOT: u64 = 1 << 61;
const WAS_CALLED: u64 = 1 << 60;
const FLAGS: u64 = IS_USED | TAKES_INFO | IS_ONE_SHOT | WAS_CALLED;

/// The entry points of our handler. Each passes signals on to the handler in the same slot of
/// `DISPLACED`.
static ENTRIES: [Handler; SLOTS] = [
    entry::<0>, entry::<1>, entry::<2>, entry::<3>, entry::<4>, entry::<5>, entry::<6>, entry::<7>,
];
static DISPLACED: [AtomicU64; SLOTS] = [const { AtomicU64::new(0) }; SLOTS];
/// True once a fault has found no handler, so that the default action must end the process.
static IS_ENDING: AtomicBool = AtomicBool::new(false);

thread_local! {
    static IS_UNBLOCKED: Cell<bool> = const { Cell::new(false) };
}

/// Reinstalls our SIGBUS handler if the host program has replaced it. The check costs one system
/// call, and is skipped in a process that has never had to page in a file.
///
/// Call it before work that may read a mapped file. Also call it periodically from a thread that reads no mapped file,
/// because a thread that faults under a foreign handler repeats the fault until our handler is reinstalled.
pub fn keep() {
    if cache::is_paging() {
        install();
    }
}

/// Installs the handler unless it is in place. It takes no lock, so the handler may call it.
pub(super) fn install() {
    let mut found = exchange(SIGBUS, None);
    while !IS_ENDING.load(SeqCst) {
        let is_found = |entry: &Handler| *entry as usize == found.sa_sigaction;
        let slot = match ENTRIES.iter().position(is_found) {
            Some(_) if found.sa_flags & SA_SIGINFO != 0 => return,
            // The host program has restored our handler but dropped its flags, as the C function `signal` does.
            Some(slot) => slot,
            None => remember(&found),
        };
        // The handler runs on the thread's own stack, because the signal stack is too small for
        // decryption.
        let ours = action(ENTRIES[slot] as usize, SA_SIGINFO | SA_RESTART);
        let replaced = exchange(SIGBUS, Some(&ours));
        if replaced.sa_sigaction == found.sa_sigaction {
            return;
        }
        // Another thread has installed a handler since the first call. Restore that handler and start again.
        exchange(SIGBUS, Some(&replaced));
        found = replaced;
    }
}

/// Records a handler that is about to be displaced, and returns its slot.
fn remember(displaced: &libc::sigaction) -> usize {
    let takes_info = u64::from(displaced.sa_flags & SA_SIGINFO != 0) * TAKES_INFO;
    let is_one_shot = u64::from(displaced.sa_flags & SA_RESETHAND != 0) * IS_ONE_SHOT;
    let value = displaced.sa_sigaction as u64 | takes_info | is_one_shot | IS_USED;
    // If the same handler is installed again, it keeps its slot and counts as not yet called.
    let fits = |there: u64| (there == 0 || there & !WAS_CALLED == value).then_some(value);
    let takes = |slot: &AtomicU64| slot.try_update(SeqCst, SeqCst, fits).is_ok();
    DISPLACED.iter().position(takes).unwrap_or_else(|| {
        DISPLACED[SLOTS - 1].store(value, SeqCst);
        SLOTS - 1
    })
}

/// Lets this thread receive SIGBUS. A thread inherits its signal mask, even through `exec`.
#[inline]
pub(super) fn unblock() {
    if IS_UNBLOCKED.replace(true) {
        return;
    }
    // SAFETY: zeros are a valid set of signals, and the set outlives the calls.
    unsafe {
        let mut set: libc::sigset_t = zeroed();
        libc::sigemptyset(&raw mut set);
        libc::sigaddset(&raw mut set, SIGBUS);
        libc::pthread_sigmask(libc::SIG_UNBLOCK, &raw const set, null_mut());
    }
}

fn action(handler: usize, flags: c_int) -> libc::sigaction {
    // SAFETY: zeros are valid for this structure of integers, and make its set of signals empty.
    let mut action: libc::sigaction = unsafe { zeroed() };
    (action.sa_sigaction, action.sa_flags) = (handler, flags);
    action
}

/// Returns a signal's current action, and replaces it by `new` if that is given. If the system call fails, returns the
/// default action.
fn exchange(signal: c_int, new: Option<&libc::sigaction>) -> libc::sigaction {
    let mut old = action(libc::SIG_DFL, 0);
    // SAFETY: both structures outlive the call, and the callers pass only handlers whose signature
    // fits their flags.
    unsafe { libc::sigaction(signal, new.map_or(null(), std::ptr::from_ref), &raw mut old) };
    old
}

extern "C" fn entry<const SLOT: usize>(_: c_int, info: *mut siginfo_t, context: *mut c_void) {
    handle(SLOT, info, context);
}

/// Handles SIGBUS on the thread that received it. It can interrupt any code.
fn handle(slot: usize, info: *mut siginfo_t, context: *mut c_void) {
    let failed_before = io::Error::last_os_error().raw_os_error();
    // SAFETY: the kernel hands over a valid description of the signal, with an address when it
    // comes from the kernel itself.
    let fault = unsafe { ((*info).si_code > 0).then(|| (*info).si_addr() as usize) };
    if !fault.is_some_and(super::provide) {
        pass_on(&DISPLACED[slot], fault.is_some(), info, context);
    }
    #[cfg(target_os = "linux")]
    // SAFETY: the address of the calling thread's own error number is always valid.
    unsafe {
        *libc::__errno_location() = failed_before.unwrap_or(0);
    }
}

/// Passes a signal that does not concern our mappings to the handler that ours has replaced.
fn pass_on(slot: &AtomicU64, is_fault: bool, info: *mut siginfo_t, context: *mut c_void) {
    let displaced = slot.load(SeqCst);
    let handler = (displaced & !FLAGS) as usize;
    // Do not pass an explicitly sent SIGBUS to a crash reporter such as Rust's. We recognise a reporter by the fact
    // that it also handles SIGSEGV. It would end the process, or restore the default action while other threads still
    // depend on our handler.
    if !is_fault && exchange(libc::SIGSEGV, None).sa_sigaction == handler {
        return;
    }
    let is_spent =
        displaced & IS_ONE_SHOT != 0 && slot.fetch_or(WAS_CALLED, SeqCst) & WAS_CALLED != 0;
    if is_spent || handler == libc::SIG_DFL || handler == libc::SIG_IGN {
        if is_fault {
            // The instruction faults again, and the default action ends the process.
            IS_ENDING.store(true, SeqCst);
            exchange(SIGBUS, Some(&action(libc::SIG_DFL, 0)));
        }
        return;
    }
    // SAFETY: the kernel reported this function as the handler, and the flag `TAKES_INFO` says which of
    // the two signatures it has.
    unsafe {
        match displaced & TAKES_INFO {
            0 => transmute::<usize, extern "C" fn(c_int)>(handler)(SIGBUS),
            _ => transmute::<usize, Handler>(handler)(SIGBUS, info, context),
        }
    }
    // Many handlers reset the signal's action when they run, which uninstalls ours.
    install();
}
