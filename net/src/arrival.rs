//! Finds out how long received bytes have waited in a socket's buffer, from the kernel's receive
//! timestamps (`SO_TIMESTAMPNS`).
//!
//! A thread that was paused or busy reads a request late, so the time of the read would hide exactly
//! the longest waits. The timestamp comes with the read itself, and costs no further system call.
//!
//! - A read that returns several segments has the timestamp of the last one.
//! - The kernel stamps with the wall clock, which can jump. A wait that is negative or very long therefore counts as
//!   zero.
#![expect(unsafe_code, reason = "control messages have no safe call")]

use std::io::{self, IoSlice, Read, Write};
use std::mem::{MaybeUninit, zeroed};
use std::os::fd::{AsFd, AsRawFd};
use std::time::{Duration, SystemTime};

use crate::tls::stream::Socket;

/// The longest plausible wait. A longer wait means that the wall clock has jumped.
const WAIT_MAX: Duration = Duration::from_secs(60);

/// Makes the kernel timestamp the bytes that a socket receives from now on. Accepted sockets inherit this option from
/// their listener. If the kernel refuses the option, all waits count as zero.
pub fn stamp_segments(socket: impl AsFd) {
    let (descriptor, on): (_, libc::c_int) = (socket.as_fd().as_raw_fd(), 1);
    let (level, name) = (libc::SOL_SOCKET, libc::SO_TIMESTAMPNS);
    let bytes = size_of_val(&on) as libc::socklen_t;
    // SAFETY: the descriptor is open, and the kernel reads only the given bytes of a live integer.
    let _ = unsafe { libc::setsockopt(descriptor, level, name, (&raw const on).cast(), bytes) };
}

/// The arrival time of the bytes that were last read from one socket.
#[derive(Debug, Default)]
pub struct Arrival {
    is_stamped: bool,
    since_epoch: Option<Duration>,
}

impl Arrival {
    /// Reads from a socket, and records when the bytes arrived. Returns the number of bytes read, which are now
    /// initialised at the start of `space`.
    ///
    /// # Errors
    /// Fails as a read does.
    pub fn receive(
        &mut self,
        socket: impl AsFd,
        space: &mut [MaybeUninit<u8>],
    ) -> io::Result<usize> {
        if !std::mem::replace(&mut self.is_stamped, true) {
            stamp_segments(&socket);
        }
        let mut slice = libc::iovec {
            iov_base: space.as_mut_ptr().cast(),
            iov_len: space.len(),
        };
        // An array of `u64` has the alignment that a control message needs.
        let mut control = [0_u64; 8];
        // SAFETY: the header has only numbers and pointers, for which zeros are valid.
        let mut message: libc::msghdr = unsafe { zeroed() };
        (message.msg_iov, message.msg_iovlen) = (&raw mut slice, 1);
        message.msg_control = control.as_mut_ptr().cast();
        message.msg_controllen = size_of_val(&control) as _;
        // SAFETY: the header points to two buffers that outlive the call, and has their true lengths.
        let count = unsafe { libc::recvmsg(socket.as_fd().as_raw_fd(), &raw mut message, 0) };
        let count = usize::try_from(count).map_err(|_| io::Error::last_os_error())?;
        // SAFETY: the first header is null or lies in `control`, where the kernel has written it. A message
        // of this level and type is followed by a `timespec`, for which `control` has room.
        let stamp = unsafe {
            let first = libc::CMSG_FIRSTHDR(&raw const message);
            let kind = first.as_ref().map(|it| (it.cmsg_level, it.cmsg_type));
            (kind == Some((libc::SOL_SOCKET, libc::SCM_TIMESTAMPNS))).then(|| {
                libc::CMSG_DATA(first)
                    .cast::<libc::timespec>()
                    .read_unaligned()
            })
        };
        self.since_epoch = stamp.and_then(|stamp| {
            let (seconds, nanos) = (stamp.tv_sec.try_into().ok()?, stamp.tv_nsec as u32);
            Some(Duration::new(seconds, nanos))
        });
        Ok(count)
    }

    /// Returns the nanoseconds since the bytes of the last read arrived, or 0 if that is unknown.
    #[must_use]
    #[expect(clippy::disallowed_methods, reason = "the kernel stamps by this clock")]
    pub fn waited_ns(&self) -> u64 {
        let waited = self.since_epoch.and_then(|stamp| {
            let now = SystemTime::now().duration_since(SystemTime::UNIX_EPOCH);
            now.ok()?.checked_sub(stamp).filter(|one| *one <= WAIT_MAX)
        });
        waited.map_or(0, |waited| waited.as_nanos() as u64)
    }
}

/// A socket whose reads record when their bytes arrived; see [`Arrival`].
pub(crate) struct Stamping<'a, S>(pub(crate) &'a mut S, pub(crate) &'a mut Arrival);

impl<S: AsFd> Read for Stamping<'_, S> {
    fn read(&mut self, space: &mut [u8]) -> io::Result<usize> {
        // SAFETY: both types have the same layout, and `receive` writes only initialised bytes.
        let space = unsafe { &mut *(&raw mut *space as *mut [MaybeUninit<u8>]) };
        self.1.receive(&*self.0, space)
    }
}

impl<S: Write> Write for Stamping<'_, S> {
    fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
        self.0.write(bytes)
    }

    fn flush(&mut self) -> io::Result<()> {
        self.0.flush()
    }
}

impl<S: Socket + AsFd> Socket for Stamping<'_, S> {
    fn peek(&self, space: &mut [u8]) -> io::Result<usize> {
        self.0.peek(space)
    }

    fn stop_waiting(&self) {
        self.0.stop_waiting();
    }

    fn send_vectored(&mut self, slices: &[IoSlice<'_>]) -> io::Result<usize> {
        self.0.send_vectored(slices)
    }
}

#[test]
fn bytes_that_are_read_later_keep_the_time_of_their_arrival() {
    use std::net::{TcpListener, TcpStream};

    let listener = TcpListener::bind("127.0.0.1:0").expect("a port");
    stamp_segments(&listener);
    let connect = || {
        let sender = TcpStream::connect(listener.local_addr().expect("it listens"));
        let (receiver, _) = listener.accept().expect("a connection");
        (sender.expect("it listens"), receiver, Arrival::default())
    };
    let mut both = [connect(), connect()];
    // Timestamps begin only shortly after the first socket on the machine has enabled them.
    let stamps = std::iter::repeat_with(|| {
        for (sender, receiver, _) in &mut both {
            sender.write_all(b"x").expect("it is open");
            receiver.peek(&mut [0]).expect("it arrives");
        }
        for (_, receiver, arrival) in both.iter_mut().rev() {
            assert_eq!(Stamping(receiver, arrival).read(&mut [0; 8]).ok(), Some(1));
        }
        both[0].2.since_epoch.zip(both[1].2.since_epoch)
    });
    let (first, second) = (stamps.take(1_000_000).flatten().next()).expect("the kernel stamps");
    assert!(
        first < second,
        "the first to arrive was the last to be read"
    );
}
