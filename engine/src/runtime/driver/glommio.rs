//! The io_uring driver: one pinned glommio executor per core, whose task runs the shard; rings wake
//! it.
//!
//! ```text
//!   shard's task:  turn, turn, ..  nothing left --> poll the sockets --> timed wait
//!                    ^                                     |                     ^
//!   executor sleeps on its ring <-- wake fd <-- sockets ready, log's writes done, stop; notify; timer
//! ```
//!
//! - The executor sleeps in one system call for everything: all other events write to the core's
//!   wake fd.
//! - A running core polls its I/O interfaces itself, without interruptions.
//! - No wake-up is lost: the notification is cleared before a turn polls its I/O, never after, and
//!   an fd poll reports what was ready before it was armed.
//! - When `run` returns every task has ended and every descriptor is closed.

mod fd_poll;
mod notify;
mod timed_wait;
mod wake_fd;
mod yield_guard;

use std::io;
use std::net::TcpListener;
use std::os::fd::{AsRawFd, OwnedFd};
use std::rc::Rc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use ::glommio::{
    BuilderErrorKind, GlommioError, LocalExecutor, LocalExecutorBuilder, Placement,
    ReactorErrorKind, spawn_local,
};
use raft::ids::Time;

use crate::config::clock::SystemClock;
use crate::config::error::EngineError;
use crate::runtime::driver::busy_poll::BusyPoll;
use crate::runtime::driver::contention::Contention;
use crate::runtime::driver::glommio::fd_poll::FdPoll;
use crate::runtime::driver::glommio::notify::Notify;
use crate::runtime::driver::glommio::timed_wait::TimedWait;
use crate::runtime::driver::glommio::yield_guard::YieldGuard;
use crate::runtime::driver::ring::ensure_locked_memory;
use crate::runtime::driver::sockets::Sockets;
use crate::runtime::driver::wake::Wake;
use crate::runtime::driver::{Build, CoreConfig, CoreIo, Course, NextTurn, Turn, stopped};

/// The size of each of the executor's rings, which serve only the wake fd and timers. A full ring
/// of completions would make the executor preempt its task, which triggers the bug described at
/// `PREEMPT_AFTER`.
const RING_ENTRIES: usize = 256;
/// The executor's preemption interval, which is so long that preemption is effectively off. glommio
/// 0.9 may sleep although tasks are ready, if a preemption arrives after it has polled its rings
/// and before the first task has run. With a short interval on a busy host, that happens within
/// seconds. Long-running tasks use `YieldGuard` to yield voluntarily.
const PREEMPT_AFTER: Duration = Duration::from_secs(24 * 3600);
/// A shard that always has work lets the executor poll its rings after this many nanoseconds.
const LOOK_AFTER: u64 = 500_000;
/// The maximum number of wake-up bytes that one read takes from the wake fd.
const WAKES_MAX: usize = 256;

/// Runs a core until `stop` is set and it is woken.
pub(crate) fn run<B: Build>(
    config: CoreConfig,
    listener: TcpListener,
    build: B,
    stop: &AtomicBool,
    started: impl FnOnce(Wake),
) -> Result<(), EngineError> {
    let core = config.core;
    let contention = Contention::before_pinning(config.cpu.is_some() && build.may_leave_cpu());
    let executor = executor(&config)?;
    executor.run(async {
        let start = |source| EngineError::Start { core, source };
        let (wake, end) = Wake::pair().map_err(start)?;
        let wake_fd = wake.socket().map_err(start)?.expect("a pair is a socket");
        let mut sockets = Sockets::open(listener, &config, build.reception())?;
        sockets.open_channel(&config, &wake);
        let fd_poll = FdPoll::over(sockets.as_raw_fd(), wake_fd);
        let mut sleep = Sleep {
            notify: Rc::default(),
            yield_guard: Rc::new(YieldGuard::new(wake.clone())),
            rest: TimedWait::default(),
            fd_poll: fd_poll.map_err(|source| EngineError::Ring { core, source })?,
            sockets: sockets.clone(),
            busy_poll: BusyPoll::new(config.awake_ns),
            contention,
        };
        let (notify, yield_guard) = (Rc::clone(&sleep.notify), Rc::clone(&sleep.yield_guard));
        let hearing = spawn_local(hear(end, notify, yield_guard));
        let io = CoreIo {
            core,
            transport: sockets.clone(),
            wake: wake.clone(),
        };
        let result = match build.build(io) {
            Ok(mut shard) => {
                started(wake);
                serve(&mut shard, &mut sleep, stop, core).await
            }
            Err(error) => Err(error),
        };
        sockets.shut_down();
        hearing.cancel().await;
        result
    })
}

/// The state that a core needs to sleep until a notification, a socket or a timer wakes it.
struct Sleep {
    notify: Rc<Notify>,
    yield_guard: Rc<YieldGuard>,
    rest: TimedWait,
    busy_poll: BusyPoll,
    contention: Contention,
    // This field is declared before `sockets`, so that it is dropped before the descriptor that it
    // polls.
    fd_poll: FdPoll,
    sockets: Sockets,
}

impl Sleep {
    /// Sleeps until a notification arrives, a socket is ready, or the time `until`. Returns false
    /// without sleeping if the sockets already have work.
    async fn until(&mut self, until: Option<Time>) -> io::Result<bool> {
        let Some(due) = self.sockets.rest() else {
            return Ok(false);
        };
        let until = until.map_or(due, |until| until.min(due));
        self.fd_poll.arm()?;
        let until = Some(until).filter(|&until| until.0 != u64::MAX);
        self.rest.wait(&self.notify, until).await;
        Ok(true)
    }
}

/// Runs turn after turn, and waits when the shard has nothing to do.
async fn serve(
    shard: &mut impl Turn,
    sleep: &mut Sleep,
    stop: &AtomicBool,
    core: u16,
) -> Result<(), EngineError> {
    let mut looked_at = SystemClock.now();
    loop {
        let course = Course::of(shard, stop);
        if matches!(course, Course::Ends) {
            return Ok(());
        }
        sleep.notify.hear();
        let next = match shard.turn(SystemClock) {
            NextTurn::Wait(until) => NextTurn::Wait(course.at_latest(until)),
            next => next,
        };
        if shard.has_stirred() {
            let now = SystemClock.now();
            sleep.busy_poll.stirred(now);
            sleep.contention.look(now);
        }
        let has_slept = match next {
            NextTurn::Again => {
                BusyPoll::give_way();
                false
            }
            NextTurn::Wait(until) if sleep.busy_poll.looks_again(until) => false,
            NextTurn::Wait(until) => {
                let slept = sleep.until(until).await;
                slept.map_err(|source| EngineError::Ring { core, source })?
            }
            NextTurn::Stop => return Err(stopped(shard, core)),
        };
        let now = SystemClock.now();
        if has_slept {
            looked_at = now;
        } else if now.since(looked_at) >= LOOK_AFTER {
            sleep.yield_guard.next().await;
            looked_at = SystemClock.now();
        }
    }
}

/// Notifies the shard for each wake-up that comes through the wake fd.
async fn hear(wake_fd: OwnedFd, notify: Rc<Notify>, yield_guard: Rc<YieldGuard>) {
    let mut stream = wake_fd::adopt(wake_fd);
    let mut bytes = [0; WAKES_MAX];
    while wake_fd::read(&mut stream, &mut bytes)
        .await
        .is_ok_and(|count| count > 0)
    {
        yield_guard.begin();
        notify.ring();
    }
}

fn executor(config: &CoreConfig) -> Result<LocalExecutor, EngineError> {
    let core = config.core;
    ensure_locked_memory(core)?;
    // Without /sys, as in a chroot, glommio panics when it is to pin a thread.
    let cpu = config.cpu.filter(|_| glommio::CpuSet::online().is_ok());
    let placement = cpu.map_or(Placement::Unbound, Placement::Fixed);
    let builder = LocalExecutorBuilder::new(placement)
        .name("quorate")
        // glommio does no disk I/O here, so it gets the smallest possible I/O buffer.
        .io_memory(0)
        .ring_depth(RING_ENTRIES)
        .preempt_timer(PREEMPT_AFTER);
    builder.make().map_err(|error| match (error, config.cpu) {
        (GlommioError::ReactorError(ReactorErrorKind::MemLockLimit(limit, needed)), _) => {
            EngineError::LockedMemory {
                core,
                limit,
                needed,
            }
        }
        (GlommioError::BuilderError(BuilderErrorKind::NonExistentCpus { .. }), Some(cpu)) => {
            EngineError::Pin { core, cpu }
        }
        (GlommioError::IoError(source), _) => EngineError::Ring { core, source },
        (other, _) => EngineError::Ring {
            core,
            source: io::Error::from(other),
        },
    })
}
