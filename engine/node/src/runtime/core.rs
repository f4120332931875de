//! The cores of a node: one thread each, started and stopped together.
//!
//! - All cores run or none: if one cannot start, the others are stopped and the cause is returned.
//! - A core that fails or panics stops the others; the first cause is what `wait` returns.
//! - Listening sockets are opened before any thread, so that an address in use is reported at once.

use std::any::Any;
use std::fmt::Debug;
use std::io;
use std::os::fd::AsFd;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::mpsc::{Receiver, Sender, channel};
use std::thread::{self, JoinHandle};
use std::time::Duration;

use crate::config::Io;
use crate::config::error::EngineError;
use crate::runtime::descriptors;
#[cfg(feature = "glommio")]
use crate::runtime::driver::glommio;
use crate::runtime::driver::wake::Wake;
use crate::runtime::driver::{Build, CoreConfig, listen, slice, threads};

/// A core's reports to the thread that started it.
enum News {
    /// The core is running its event loop. The handle wakes it.
    Started(Wake),
    /// The core's thread has ended with this result.
    Ended(Result<(), EngineError>),
}

/// The running cores of one node. Dropping this value stops them and joins their threads.
#[derive(Debug)]
pub struct Cores {
    threads: Vec<JoinHandle<()>>,
    news: Receiver<(u16, News)>,
    stopper: Stopper,
    running: usize,
}

/// Stops the cores. May be used from any thread and repeatedly.
#[derive(Clone, Debug)]
pub struct Stopper {
    flag: Arc<AtomicBool>,
    wakes: Vec<Wake>,
    awaited: Option<Arc<dyn AwaitedAtStop>>,
}

/// Work for which stopping cores wait, such as the backup's final restore point.
pub(crate) trait AwaitedAtStop: Debug + Send + Sync {
    /// Makes the cores wait, signals them with `stop_cores`, and begins the work.
    fn stop(&self, stop_cores: &dyn Fn());
}

impl Stopper {
    /// Signals every core to transfer its leaderships and then stop. The transfer takes at most two
    /// election timeouts. A node with an object store also waits up to five seconds until the backup has every
    /// acknowledged change.
    pub fn stop(&self) {
        let stop_cores = || {
            self.flag.store(true, Ordering::Release);
            self.wakes.iter().for_each(Wake::wake);
        };
        match &self.awaited {
            Some(awaited) => awaited.stop(&stop_cores),
            None => stop_cores(),
        }
    }

    pub(crate) fn awaiting(mut self, awaited: Arc<dyn AwaitedAtStop>) -> Self {
        self.awaited = Some(awaited);
        self
    }
}

/// How long a starting node waits for the ports and the log lock of an earlier process that was
/// killed. The kernel releases a process's io_uring instances, which hold these resources, only
/// some time after the process has exited.
const GHOST: Duration = Duration::from_secs(5);
const GHOST_PAUSE: Duration = Duration::from_millis(10);

/// Retries `attempt` for a few seconds while `may_pass` accepts its error, because an earlier
/// process that was killed may still hold the resource.
#[expect(
    clippy::disallowed_methods,
    reason = "the kernel tells nobody when it has taken a dead ring apart"
)]
pub fn patiently<T, E>(
    mut attempt: impl FnMut() -> Result<T, E>,
    may_pass: impl Fn(&E) -> bool,
) -> Result<T, E> {
    let tries = GHOST.as_millis() / GHOST_PAUSE.as_millis();
    for _ in 0..tries {
        match attempt() {
            Err(error) if may_pass(&error) => thread::sleep(GHOST_PAUSE),
            result => return result,
        }
    }
    attempt()
}

/// A lower bound on the number of descriptors that a core with glommio needs.
const DESCRIPTORS_MIN: usize = 8;

fn is_in_use(error: &io::Error) -> bool {
    error.kind() == io::ErrorKind::AddrInUse
}

impl Cores {
    /// Starts one core per configuration, and returns when all of them run their event loops.
    ///
    /// # Errors
    /// Returns `Listen`, `Start`, `Pin`, `LockedMemory`, `Ring`, `Panicked`, or the error of
    /// `build`.
    pub fn start<B: Build>(io: Io, configs: Vec<(CoreConfig, B)>) -> Result<Self, EngineError> {
        let (sender, news) = channel();
        let stopper = Stopper {
            flag: Arc::default(),
            wakes: Vec::new(),
            awaited: None,
        };
        let mut cores = Self {
            threads: Vec::new(),
            news,
            stopper,
            running: 0,
        };
        let mut bound = Vec::with_capacity(configs.len());
        for (config, build) in configs {
            let (core, address) = (config.core, config.network.listen);
            let listener =
                patiently(|| listen(address), is_in_use).map_err(|source| EngineError::Listen {
                    core,
                    address,
                    source,
                })?;
            bound.push((config, build, listener));
        }
        // glommio panics if it has no descriptor for the ring with which it probes the kernel.
        if let (Io::Glommio, Some((.., listener))) = (io, bound.first()) {
            descriptors::check_spare(listener.as_fd(), DESCRIPTORS_MIN * bound.len())
                .map_err(|source| EngineError::Start { core: 0, source })?;
        }
        for (config, build, listener) in bound {
            let core = config.core;
            let spawned = cores.spawn(io, config, build, listener, sender.clone());
            if let Err(source) = spawned {
                return Err(cores.end(EngineError::Start { core, source }));
            }
        }
        drop(sender);
        cores.await_start()
    }

    /// Returns a handle that stops these cores.
    #[must_use]
    pub fn stopper(&self) -> Stopper {
        self.stopper.clone()
    }

    /// Waits until every core has ended.
    ///
    /// # Errors
    /// Returns the error of the first core that failed.
    pub fn wait(mut self) -> Result<(), EngineError> {
        let mut cause = Ok(());
        while self.running > 0 {
            let Ok((_, news)) = self.news.recv() else {
                break;
            };
            if let News::Ended(result) = news {
                self.running -= 1;
                self.stopper.stop();
                cause = cause.and(result);
            }
        }
        self.join();
        cause
    }

    fn spawn<B: Build>(
        &mut self,
        io: Io,
        config: CoreConfig,
        build: B,
        listener: std::net::TcpListener,
        news: Sender<(u16, News)>,
    ) -> io::Result<()> {
        let (core, flag) = (config.core, Arc::clone(&self.stopper.flag));
        let body = move || {
            let started = |wake| {
                // The receiver is gone if another core failed to start. The stop flag is set in
                // that case.
                let _ = news.send((core, News::Started(wake)));
            };
            slice::request();
            let run = || match io {
                #[cfg(feature = "glommio")]
                Io::Glommio => glommio::run(config, listener, build, &flag, started),
                #[cfg(not(feature = "glommio"))]
                Io::Glommio => Err(EngineError::Ring {
                    core,
                    source: io::Error::other(
                        "the Cargo feature `glommio` is off; use `Io::Threads`",
                    ),
                }),
                Io::Threads => threads::run(config, listener, build, &flag, started),
            };
            let panicked = |panic: Box<dyn Any + Send>| EngineError::Panicked {
                core,
                report: report(&*panic),
            };
            let result = catch_unwind(AssertUnwindSafe(run))
                .map_err(panicked)
                .flatten();
            let _ = news.send((core, News::Ended(result)));
        };
        self.threads.push(
            thread::Builder::new()
                .name(format!("quorate-{core}"))
                .spawn(body)?,
        );
        self.running += 1;
        Ok(())
    }

    fn await_start(mut self) -> Result<Self, EngineError> {
        while self.stopper.wakes.len() < self.threads.len() {
            match self.news.recv() {
                Ok((_, News::Started(wake))) => self.stopper.wakes.push(wake),
                Ok((core, News::Ended(result))) => {
                    self.running -= 1;
                    let nothing = || EngineError::Start {
                        core,
                        source: io::ErrorKind::Interrupted.into(),
                    };
                    let cause = result.err().unwrap_or_else(nothing);
                    return Err(self.end(cause));
                }
                Err(_) => unreachable!("a core says that it ended before it lets go of its sender"),
            }
        }
        Ok(self)
    }

    /// Stops all cores, including those that are still starting, and returns the cause.
    fn end(mut self, cause: EngineError) -> EngineError {
        self.stopper.stop();
        while self.running > 0 {
            match self.news.recv() {
                // Wake this core, because `stop` did not wake it, and it may have checked the stop flag before the flag
                // was set.
                Ok((_, News::Started(wake))) => wake.wake(),
                Ok((_, News::Ended(_))) => self.running -= 1,
                Err(_) => break,
            }
        }
        self.join();
        cause
    }

    fn join(&mut self) {
        for thread in self.threads.drain(..) {
            thread
                .join()
                .expect("the body of a core catches its panics");
        }
    }
}

impl Drop for Cores {
    fn drop(&mut self) {
        self.stopper.stop();
        self.join();
    }
}

fn report(panic: &(dyn Any + Send)) -> String {
    let text = panic.downcast_ref::<&str>().map(|text| (*text).to_owned());
    text.or_else(|| panic.downcast_ref::<String>().cloned())
        .unwrap_or_default()
}
