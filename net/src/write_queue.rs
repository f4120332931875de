//! Writes queued bytes to a socket, many pieces in one system call.
//!
//! All connections write through [`write_some`]: those of cores, clients and the gateway, plain or
//! encrypted.

use std::io::{self, ErrorKind, IoSlice, Write};

use crate::outbound::Outbound;

/// The maximum number of pieces in one vectored write.
const SLICES: usize = 64;

/// A queue of bytes that wait to be written, in pieces.
pub trait WriteQueue {
    /// Fills `out` with the next pieces, in order; returns their number, 0 if nothing waits.
    fn slices<'a>(&'a self, out: &mut [IoSlice<'a>]) -> usize;

    /// Removes the first `count` bytes from the queue, because they were written.
    fn wrote(&mut self, count: usize);
}

impl WriteQueue for Outbound {
    fn slices<'a>(&'a self, out: &mut [IoSlice<'a>]) -> usize {
        Outbound::slices(self, out)
    }

    fn wrote(&mut self, count: usize) {
        Outbound::wrote(self, count);
    }
}

/// Performs one vectored write. Returns true if the caller should call again, and false if the
/// queue is empty.
///
/// # Errors
/// Returns `WouldBlock` while the socket accepts no more bytes, `WriteZero` if it never will, or
/// any other error of the socket.
pub fn write_some(socket: &mut impl Write, queue: &mut impl WriteQueue) -> io::Result<bool> {
    let mut slices = [IoSlice::new(&[]); SLICES];
    let count = queue.slices(&mut slices);
    if count == 0 {
        return Ok(false);
    }
    match socket.write_vectored(&slices[..count]) {
        Ok(0) => Err(ErrorKind::WriteZero.into()),
        Ok(written) => {
            queue.wrote(written);
            Ok(true)
        }
        Err(error) if error.kind() == ErrorKind::Interrupted => Ok(true),
        Err(error) => Err(error),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// A mock socket. Its first list scripts how many bytes each write accepts, and `None` there simulates an
    /// interruption.
    struct Slow(Vec<Option<usize>>, Vec<u8>);

    impl Write for Slow {
        fn write(&mut self, bytes: &[u8]) -> io::Result<usize> {
            let most = self.0.pop().ok_or(ErrorKind::WouldBlock)?;
            let count = most.ok_or(ErrorKind::Interrupted)?.min(bytes.len());
            self.1.extend_from_slice(&bytes[..count]);
            Ok(count)
        }

        fn flush(&mut self) -> io::Result<()> {
            Ok(())
        }
    }

    struct Queue(Vec<u8>);

    impl WriteQueue for Queue {
        fn slices<'a>(&'a self, out: &mut [IoSlice<'a>]) -> usize {
            out[0] = IoSlice::new(&self.0);
            usize::from(!self.0.is_empty())
        }

        fn wrote(&mut self, count: usize) {
            self.0.drain(..count);
        }
    }

    #[test]
    fn everything_is_written_once_however_the_socket_takes_it() {
        let mut queue = Queue(b"hello".to_vec());
        let mut socket = Slow(vec![Some(9), None, Some(2)], Vec::new());
        while write_some(&mut socket, &mut queue).expect("it takes bytes") {}
        assert_eq!(socket.1, b"hello");
        let mut queue = Queue(b"more".to_vec());
        let mut kinds = [vec![], vec![Some(0)]].map(|takes| {
            write_some(&mut Slow(takes, Vec::new()), &mut queue).map_err(|e| e.kind())
        });
        kinds.reverse();
        assert_eq!(
            kinds,
            [Err(ErrorKind::WriteZero), Err(ErrorKind::WouldBlock)]
        );
        assert_eq!(queue.0, b"more");
    }
}
