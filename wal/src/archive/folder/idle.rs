//! A worker thread that runs small steps of background work only on idle processors, so that requests never wait for
//! that work.
//!
//! - The worker runs under `SCHED_IDLE`, which an unprivileged thread cannot leave. The calling thread
//!   therefore keeps its normal priority. If a step is urgent or the worker is starved, the calling
//!   thread runs that step and the next 64 itself.
//! - Once the worker has started a step, the caller cannot run that step itself. If the cores end up
//!   waiting for the step, their processors become idle and the worker can finish it.
//! - If the system refuses `SCHED_IDLE`, the worker is an ordinary thread.
#![expect(unsafe_code, reason = "attributes of a thread have no safe call")]

use std::io;
use std::sync::mpsc::{Receiver, Sender, channel, sync_channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

/// The average time allowed for one step, including waits for the disk and for bursts of requests. Time beyond that
/// counts as delay.
const ALLOWED: Duration = Duration::from_millis(10);

/// The accumulated delay, in multiples of `ALLOWED`, at which the worker counts as starved.
const STARVED_DELAY: u32 = 50;

/// The delay, in multiples of `ALLOWED`, that is tolerated when a starved worker is tried again. It
/// is short because the processors may still be busy.
const RETRY_DELAY: u32 = 5;

/// The number of steps that the caller runs itself after a step was urgent or the worker was starved. Under heavy load,
/// these steps last up to a second.
const OWN_STEPS: u32 = 64;

/// The handle of an idle-priority worker. The worker ends when the handle is dropped.
pub(super) struct Idle {
    steps: Sender<Box<dyn FnOnce() + Send>>,
    own_steps: u32,
    /// The accumulated delay. It rises whenever [`ALLOWED`] passes without a result, and falls with
    /// each step that the worker completes.
    late: u32,
    pause_max: Duration,
}

impl Idle {
    /// Starts the worker. Before the caller runs a non-urgent step itself, it waits up to `pause_max` for an idle
    /// processor.
    pub(super) fn start(name: &str, pause_max: Duration) -> io::Result<Self> {
        let (steps, offered) = channel::<Box<dyn FnOnce() + Send>>();
        thread::Builder::new().name(name.to_owned()).spawn(|| {
            run_when_idle();
            offered.into_iter().for_each(|step| step());
        })?;
        Ok(Self {
            steps,
            own_steps: 0,
            late: 0,
            pause_max,
        })
    }

    /// Returns the worker's queue, for steps that nobody waits for. The worker keeps running while the returned sender
    /// exists.
    pub(super) fn queue(&self) -> Sender<Box<dyn FnOnce() + Send>> {
        self.steps.clone()
    }

    /// Runs the step exactly once, on the worker or on the calling thread, and returns its result.
    pub(super) fn run<T: Send + 'static>(
        &mut self,
        is_urgent: impl Fn() -> bool,
        step: impl FnOnce() -> T + Send + 'static,
    ) -> T {
        if is_urgent() {
            self.own_steps = OWN_STEPS;
            return step();
        }
        if self.own_steps > 0 {
            self.own_steps -= 1;
            if !self.pause_max.is_zero() {
                // Wait until a processor is idle or the pause ends. The step runs next in either case.
                let _ = self.offer(|| ()).recv_timeout(self.pause_max);
            }
            return step();
        }
        let ours = Arc::new(Mutex::new(Some(step)));
        let theirs = Arc::clone(&ours);
        let done = self.offer(move || take_step(&theirs).map(|step| step()));
        while self.late < STARVED_DELAY && !is_urgent() {
            if let Ok(Some(result)) = done.recv_timeout(ALLOWED) {
                self.late = self.late.saturating_sub(1);
                return result;
            }
            self.late += 1;
        }
        self.own_steps = OWN_STEPS;
        self.late = self.late.min(STARVED_DELAY - RETRY_DELAY);
        match take_step(&ours) {
            Some(step) => step(),
            None => done.recv().ok().flatten().expect("a step does not panic"),
        }
    }

    fn offer<T: Send + 'static>(&self, step: impl FnOnce() -> T + Send + 'static) -> Receiver<T> {
        let (answer, done) = sync_channel(1);
        // The send fails if the caller has stopped waiting for the result, which is harmless.
        let answered = move || drop(answer.send(step()));
        let sent = self.steps.send(Box::new(answered));
        sent.expect("the thread ends after its caller");
        done
    }
}

fn take_step<S>(step: &Mutex<Option<S>>) -> Option<S> {
    step.lock().expect("taking does not panic").take()
}

fn run_when_idle() {
    #[cfg(target_os = "linux")]
    {
        // SAFETY: the structure holds only integers, for which zero is a valid value.
        let mut wanted: libc::sched_attr = unsafe { std::mem::zeroed() };
        wanted.size = size_of::<libc::sched_attr>() as u32;
        wanted.sched_policy = libc::SCHED_IDLE.cast_unsigned();
        // SAFETY: thread 0 is the calling one; the kernel reads as many bytes as the size field
        // says, all of them initialised.
        let _ = unsafe { libc::syscall(libc::SYS_sched_setattr, 0, &raw const wanted, 0) };
    }
}

#[cfg(all(test, target_os = "linux"))]
mod tests {
    use super::*;

    fn policy() -> i32 {
        let stat = std::fs::read_to_string("/proc/thread-self/stat").expect("Linux tells");
        let (_, fields) = stat.rsplit_once(") ").expect("behind the name");
        // The policy is field 41, and `fields` starts at field 3.
        let policy = fields.split(' ').nth(38).expect("it has so many");
        policy.parse().expect("a number")
    }

    #[test]
    fn urgent_steps_and_those_after_them_keep_the_policy_of_the_caller() {
        let (mut idle, own) = (Idle::start("test", Duration::ZERO).unwrap(), policy());
        assert_eq!(idle.offer(policy).recv(), Ok(libc::SCHED_IDLE));
        assert_eq!(idle.run(|| true, policy), own);
        assert!((0..OWN_STEPS).all(|_| idle.run(|| false, policy) == own));
        // On a busy machine, the worker may need several tries to get a processor.
        assert!((0..1_000_000).any(|_| idle.run(|| false, policy) == libc::SCHED_IDLE));
    }

    #[test]
    fn a_step_that_becomes_urgent_while_it_waits_is_taken_back() {
        let mut idle = Idle::start("test", Duration::ZERO).unwrap();
        let (release, held) = channel::<()>();
        let blocked = idle.offer(move || held.recv());
        let checks = std::cell::Cell::new(0);
        let is_urgent = || checks.replace(checks.get() + 1) > 0;
        let caller = thread::current().id();
        assert_eq!(idle.run(is_urgent, || thread::current().id()), caller);
        assert_eq!(checks.get(), 2);
        drop(release);
        assert!(blocked.recv().is_ok());
    }

    #[test]
    fn a_step_that_gets_no_processor_is_taken_back() {
        let mut idle = Idle::start("test", Duration::from_millis(1)).unwrap();
        let (release, held) = channel::<()>();
        let blocked = idle.offer(move || held.recv());
        let caller = thread::current().id();
        for _ in 0..3 {
            assert_eq!(idle.run(|| false, || thread::current().id()), caller);
        }
        assert_eq!(idle.own_steps, OWN_STEPS - 2);
        drop(release);
        assert!(blocked.recv().is_ok());
    }
}
