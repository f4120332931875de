//! The io_uring driver: one pinned glommio executor per core, whose task runs the shard.
//!
//! ```text
//!   turn, turn, ..  nothing left --> under load: wait in epoll <-- sockets, the log's writes, other threads
//!                               \--> otherwise: the executor sleeps on its ring <-- that epoll, a timer
//! ```
//!
//! - A running core polls its I/O interfaces itself, without interruptions.
//! - When `run` returns, every descriptor is closed.

mod fd_poll;
mod sleep;
mod wake_fd;

use std::io;
use std::net::TcpListener;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use ::glommio::{
    BuilderErrorKind, GlommioError, LocalExecutor, LocalExecutorBuilder, Placement,
    ReactorErrorKind,
};

use crate::config::error::EngineError;
use crate::runtime::driver::busy_poll::BusyPoll;
use crate::runtime::driver::contention::Contention;
use crate::runtime::driver::glommio::sleep::Sleep;
use crate::runtime::driver::ring::ensure_locked_memory;
use crate::runtime::driver::sockets::Sockets;
use crate::runtime::driver::wake::Wake;
use crate::runtime::driver::{Build, CoreConfig, CoreIo, run_turns};

/// The size of each of the executor's rings, which serve only the wake fd and timers. A full ring
/// of completions would make the executor preempt its task, which triggers the bug described at
/// `PREEMPT_AFTER`.
const RING_ENTRIES: usize = 256;
/// The executor's preemption interval, which is so long that preemption is effectively off. glommio
/// 0.9 may sleep although tasks are ready, if a preemption arrives after it has polled its rings
/// and before the first task has run. With a short interval on a busy host, that happens within
/// seconds.
const PREEMPT_AFTER: Duration = Duration::from_secs(24 * 3600);

/// Runs a core until `stop` is set and the core is woken.
pub(crate) fn run<B: Build>(
    config: CoreConfig,
    listener: TcpListener,
    build: B,
    stop: &AtomicBool,
    started: impl FnOnce(Wake),
) -> Result<(), EngineError> {
    let core = config.core;
    let mut contention = Contention::before_pinning(config.cpu.is_some() && build.may_leave_cpu());
    let executor = executor(&config)?;
    executor.run(async {
        let start = |source| EngineError::Start { core, source };
        let ring = |source| EngineError::Ring { core, source };
        let mut sockets = Sockets::open(listener, &config, build.reception())?;
        let wake = sockets.wake().map_err(start)?;
        sockets.open_channel(&config, &wake);
        let mut sleep = Sleep::new(sockets.clone()).map_err(ring)?;
        let mut busy_poll = BusyPoll::new(config.awake_ns);
        let io = CoreIo {
            core,
            transport: sockets.clone(),
            wake: wake.clone(),
        };
        let serve = async {
            let mut shard = build.build(io)?;
            started(wake);
            while let Some(until) =
                run_turns(&mut shard, &mut busy_poll, &mut contention, stop, core)?
            {
                sleep
                    .until(until, busy_poll.last_event())
                    .await
                    .map_err(ring)?;
            }
            Ok(())
        };
        let result = serve.await;
        sockets.shut_down();
        result
    })
}

fn executor(config: &CoreConfig) -> Result<LocalExecutor, EngineError> {
    let core = config.core;
    ensure_locked_memory(core)?;
    // glommio panics if it has to pin a thread without /sys, as in a chroot, so the core then stays
    // unpinned.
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
