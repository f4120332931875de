//! The reading end of the wake fd on which an executor sleeps.
//!
//! glommio accepts sockets only as raw descriptors, so handing it the socket needs unsafe code.
#![expect(unsafe_code, reason = "glommio takes descriptors only in raw form")]

use std::future::poll_fn;
use std::io;
use std::os::fd::{FromRawFd, IntoRawFd, OwnedFd};
use std::pin::Pin;

use futures_lite::AsyncRead;
use glommio::net::UnixStream;

/// Gives one end of a socket pair to this thread's executor.
pub(super) fn adopt(socket: OwnedFd) -> UnixStream {
    // SAFETY: `into_raw_fd` gives up the only owner, so the stream is the descriptor's only owner.
    unsafe { UnixStream::from_raw_fd(socket.into_raw_fd()) }
}

/// Waits for bytes and reads them. Returns 0 when the other end is closed.
pub(super) async fn read(stream: &mut UnixStream, space: &mut [u8]) -> io::Result<usize> {
    poll_fn(|context| Pin::new(&mut *stream).poll_read(context, space)).await
}
