//! A connection's socket, which records when each read's bytes arrived in the kernel.
#![expect(
    unsafe_code,
    reason = "zeroing the buffer would cost more than the read"
)]

use std::io::{self, ErrorKind, IoSlice};
use std::pin::Pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::task::{Context, Poll, ready};

use engine::clock::{SystemClock, Time};
use net::arrival::Arrival;
use tokio::io::{AsyncRead, AsyncWrite, Interest, ReadBuf};
use tokio::net::TcpStream;

/// The time at which the bytes that were last read from a socket had arrived. Clones share it.
#[derive(Clone, Default)]
pub(crate) struct LastArrival(Arc<AtomicU64>);

impl LastArrival {
    pub(crate) fn get(&self) -> Time {
        Time(self.0.load(Ordering::Relaxed))
    }
}

pub(crate) struct TimedSocket {
    stream: TcpStream,
    arrival: Arrival,
    pub(crate) last_arrival: LastArrival,
}

impl TimedSocket {
    pub(crate) fn new(stream: TcpStream) -> Self {
        Self {
            stream,
            arrival: Arrival::default(),
            last_arrival: LastArrival::default(),
        }
    }
}

impl AsyncRead for TimedSocket {
    fn poll_read(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        buffer: &mut ReadBuf<'_>,
    ) -> Poll<io::Result<()>> {
        let (socket, mut received) = (self.get_mut(), None);
        let count = loop {
            ready!(socket.stream.poll_read_ready(context))?;
            let tried = socket.stream.try_io(Interest::READABLE, || {
                // SAFETY: `receive` writes only initialised bytes.
                let space = unsafe { buffer.unfilled_mut() };
                let count = *received.insert(socket.arrival.receive(&socket.stream, space)?);
                // A short read means that the socket is drained. Telling the runtime so saves a read that would fail.
                match (1..space.len()).contains(&count) {
                    true => Err(ErrorKind::WouldBlock.into()),
                    false => Ok(()),
                }
            });
            match (received, tried) {
                (Some(count), _) => break count,
                (_, Err(error)) if error.kind() != ErrorKind::WouldBlock => {
                    return Poll::Ready(Err(error));
                }
                _ => {}
            }
        };
        // SAFETY: `receive` has initialised this many bytes.
        unsafe { buffer.assume_init(count) };
        buffer.advance(count);
        let waited_ns = socket.arrival.waited_ns();
        let arrived = SystemClock.now().0.saturating_sub(waited_ns);
        socket.last_arrival.0.store(arrived, Ordering::Relaxed);
        Poll::Ready(Ok(()))
    }
}

impl AsyncWrite for TimedSocket {
    fn poll_write(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        bytes: &[u8],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write(context, bytes)
    }

    fn poll_write_vectored(
        mut self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        Pin::new(&mut self.stream).poll_write_vectored(context, slices)
    }

    fn is_write_vectored(&self) -> bool {
        self.stream.is_write_vectored()
    }

    fn poll_flush(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_flush(context)
    }

    fn poll_shutdown(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        Pin::new(&mut self.stream).poll_shutdown(context)
    }
}
