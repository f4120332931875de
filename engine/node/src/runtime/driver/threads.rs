//! The portable driver: one plain thread per core, which sleeps in epoll until a socket, the disk
//! or a timer wakes it.
//!
//! - For machines where io_uring is forbidden or missing.
//! - No wake-up is lost: the waker is a counter in the kernel, and the thread does not sleep while the
//!   transport has events that the shard itself has caused.

use std::net::TcpListener;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use crate::config::clock::SystemClock;
use crate::config::error::EngineError;
use crate::runtime::driver::busy_poll::BusyPoll;
use crate::runtime::driver::contention::Contention;
use crate::runtime::driver::sockets::Sockets;
use crate::runtime::driver::wake::Wake;
use crate::runtime::driver::{Build, CoreConfig, CoreIo, NEVER, run_turns};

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
    if let Some(cpu) = config.cpu
        && !core_affinity::set_for_current(core_affinity::CoreId { id: cpu })
    {
        return Err(EngineError::Pin { core, cpu });
    }
    let mut sockets = Sockets::open(listener, &config, build.reception())?;
    let mut busy_poll = BusyPoll::new(config.awake_ns);
    let start = |source| EngineError::Start { core, source };
    let wake = sockets.wake().map_err(start)?;
    sockets.open_channel(&config, &wake);
    let mut shard = build.build(CoreIo {
        core,
        transport: sockets.clone(),
        wake: wake.clone(),
    })?;
    started(wake);
    while let Some(until) = run_turns(&mut shard, &mut busy_poll, &mut contention, stop, core)? {
        let timeout =
            (until != NEVER).then(|| Duration::from_nanos(until.since(SystemClock.now())));
        sockets.wait(timeout).map_err(start)?;
    }
    sockets.shut_down();
    Ok(())
}
