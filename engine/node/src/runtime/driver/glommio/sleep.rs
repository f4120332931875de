//! The sleep of a core between two turns of its event loop.
//!
//! - Every event makes the epoll of the core's sockets ready.
//! - A core under load waits in that epoll itself. Parking the executor takes several system calls
//!   more, and one of them, `membarrier`, interrupts every other running thread of the process.
//! - The executor handles only the long sleeps of a core without load.

use std::io;
use std::os::fd::AsRawFd;
use std::os::unix::net::UnixStream;
use std::time::Duration;

use futures_lite::future;
use glommio::timer::Timer;
use machine::ids::Time;

use crate::config::clock::SystemClock;
use crate::runtime::driver::NEVER;
use crate::runtime::driver::glommio::fd_poll::FdPoll;
use crate::runtime::driver::glommio::wake_fd;
use crate::runtime::driver::sockets::{EPOLL_RESOLUTION, Sockets};

const MILLISECOND_NS: u64 = 1_000_000;
/// A core is under load for this long after its last request or write.
const LOADED_NS: u64 = 50 * MILLISECOND_NS;

pub(super) struct Sleep {
    // This field is declared before `sockets`, so that it is dropped before the descriptor that it
    // polls.
    fd_poll: FdPoll,
    /// The socket on which `fd_poll` wakes the executor.
    polled: glommio::net::UnixStream,
    sockets: Sockets,
}

impl Sleep {
    pub(super) fn new(sockets: Sockets) -> io::Result<Self> {
        let (sender, receiver) = UnixStream::pair()?;
        receiver.set_nonblocking(true)?;
        Ok(Self {
            fd_poll: FdPoll::over(sockets.as_raw_fd(), sender.into())?,
            polled: wake_fd::adopt(receiver.into()),
            sockets,
        })
    }

    /// Sleeps until an event arrives, or at most until the time `until`.
    pub(super) async fn until(&mut self, until: Time, last_event: Time) -> io::Result<()> {
        let Some(until) = self.sockets.rest().map(|due| due.min(until)) else {
            return Ok(());
        };
        let (now, mut bytes) = (SystemClock.now(), [0; 16]);
        let milliseconds = until.min(last_event.plus(LOADED_NS)).since(now) / MILLISECOND_NS;
        let left = Duration::from_nanos(until.since(now));
        if milliseconds > 0 {
            self.sockets
                .wait(Some(Duration::from_millis(milliseconds)))?;
        } else if left < EPOLL_RESOLUTION {
            self.sockets.wait(Some(left))?;
        } else {
            self.fd_poll.arm()?;
            let deadline = async {
                match until {
                    NEVER => future::pending().await,
                    _ => Timer::new(left).await,
                };
                Ok(0)
            };
            future::or(wake_fd::read(&mut self.polled, &mut bytes), deadline).await?;
        }
        Ok(())
    }
}
