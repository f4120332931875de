//! The encrypted mode of a `Wire`, which moves TLS records to and from a socket and plaintext to
//! and from its caller.
//!
//! - An idle connection holds no buffer.
//! - After a TLS failure, incoming bytes are discarded until the socket closes.
//! - `close_notify` ends one direction only, so this side can still send its replies.

use std::io::{self, ErrorKind, IoSlice};
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustls::AlertDescription;

use crate::tls::credentials::{Credentials, Tally};
use crate::tls::fault::Fault;
use crate::tls::stream::Socket;
use crate::tls::stream::buffers::{self, BUFFER_BYTES};
use crate::tls::stream::greeting::Greeting;
use crate::tls::stream::records::{
    Content, RECORD_BYTES_MAX, Records, may_be_record, record_bytes,
};
use crate::tls::trust::{Belief, Trust};
use crate::tls::verifier::Examiner;

/// The maximum number of bytes that one read discards after a TLS failure. The read then reports
/// the end of the stream, so that a flood cannot keep the core busy.
const DISCARDED_BYTES_MAX: usize = 2 << 20;

const _: () = assert!(RECORD_BYTES_MAX <= BUFFER_BYTES);

#[derive(Debug)]
pub(super) struct Secured {
    stage: Stage,
    pub(super) tally: Arc<Tally>,
    trust: Arc<Trust>,
    /// The other side's verified certificate, or `None` until the handshake is complete.
    pub(super) belief: Option<Belief>,
    incoming: Incoming,
    /// The encrypted records that wait to be written. The first `sent` bytes are already written.
    out: Vec<u8>,
    sent: usize,
    /// The number of plaintext bytes that are encrypted in `out`, but not yet reported to the
    /// caller as written.
    sealed: usize,
    /// A failure that was found after valid plaintext in the same read. The next read returns it.
    failed: Option<Fault>,
    /// True if the other side has sent `close_notify`.
    is_ended: bool,
    /// True if `is_heard` has sent its probe.
    is_probed: bool,
}

#[derive(Debug)]
enum Stage {
    /// The handshake is running. The number is the size of the complete records that rustls was
    /// offered but has not consumed.
    Greeting(Greeting, usize, Arc<Examiner>),
    Open(Box<Records>),
    /// TLS has failed on this connection.
    Over,
}

/// The received bytes that have not been passed to the caller yet.
#[derive(Debug, Default)]
struct Incoming {
    /// The receive buffer, which is empty and unallocated while no bytes are pending.
    bytes: Vec<u8>,
    filled: usize,
    /// The range of `bytes` that holds the unread plaintext of the last decrypted record.
    clear: Range<usize>,
    /// The offset in `bytes` at which the next record begins.
    next: usize,
}

impl Incoming {
    /// Reads more bytes from the socket and returns their number, which is 0 at the end of the
    /// stream.
    fn fill(&mut self, socket: &mut impl Socket) -> io::Result<usize> {
        if self.bytes.is_empty() {
            self.bytes = buffers::take_whole();
        }
        if self.next > 0 {
            self.bytes.copy_within(self.next..self.filled, 0);
            self.filled -= self.next;
            (self.clear, self.next) = (0..0, 0);
        }
        let read = loop {
            match socket.read(&mut self.bytes[self.filled..]) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => break read,
            }
        };
        self.filled += *read.as_ref().unwrap_or(&0);
        if self.filled == 0 {
            buffers::give_whole(std::mem::take(&mut self.bytes));
        }
        read
    }

    /// Returns the size of the handshake's record at offset `at`, if that record has arrived
    /// completely. rustls judges the size, and sends the alert for it.
    fn record(&self, at: usize) -> Result<Option<usize>, Fault> {
        let rest = &self.bytes[at..self.filled];
        match may_be_record(rest) {
            true => Ok(record_bytes(rest).filter(|bytes| *bytes <= rest.len())),
            false => Err(Fault::NotTls),
        }
    }

    /// Decrypts the next record, if it has arrived completely.
    fn open(&mut self, records: &mut Records, out: &mut Vec<u8>) -> Result<Option<Content>, Fault> {
        let start = self.next;
        let Some((size, content)) = records.open(&mut self.bytes[start..self.filled], out)? else {
            return Ok(None);
        };
        self.next += size;
        if let Content::Data(clear) = &content {
            self.clear = start + clear.start..start + clear.end;
        }
        Ok(Some(content))
    }

    /// Copies unread plaintext into `space`, and returns the number of bytes.
    fn give(&mut self, space: &mut [u8]) -> usize {
        let count = self.clear.len().min(space.len());
        let from = self.clear.start;
        space[..count].copy_from_slice(&self.bytes[from..from + count]);
        self.clear.start += count;
        count
    }
}

impl Secured {
    pub(super) fn new(
        greeting: Greeting,
        examiner: Arc<Examiner>,
        credentials: &Credentials,
    ) -> Secured {
        Secured {
            stage: Stage::Greeting(greeting, 0, examiner),
            tally: Arc::clone(credentials.tally()),
            trust: Arc::clone(&credentials.trust),
            belief: None,
            incoming: Incoming::default(),
            out: Vec::new(),
            sent: 0,
            sealed: 0,
            failed: None,
            is_ended: false,
            is_probed: false,
        }
    }

    pub(super) fn greet(&mut self, socket: &mut impl Socket) -> io::Result<()> {
        while let Stage::Greeting(greeting, seen, examiner) = &mut self.stage {
            let input = self.incoming.next..self.incoming.next + *seen;
            let advanced = greeting.advance(&mut self.incoming.bytes[input], &mut self.out);
            let is_done = match advanced {
                Ok(progress) => {
                    self.incoming.next += progress.used;
                    *seen -= progress.used;
                    progress.is_done
                }
                Err(fault) => {
                    let refused = examiner.take_verdict().and_then(Result::err);
                    // Try once to send the alert, so that the other side learns the reason.
                    let _ = self.push(socket);
                    return Err(refused.unwrap_or(fault.into()).into());
                }
            };
            if is_done {
                self.open()?;
                break;
            }
            self.push(socket)?;
            self.show_more(socket)?;
        }
        match self.push(socket) {
            // The remaining handshake bytes are written before the first application data.
            Err(error) if is_wait(&error) => Ok(()),
            pushed => pushed,
        }
    }

    /// Makes one more complete record available to the handshake, and reads from the socket if
    /// necessary.
    fn show_more(&mut self, socket: &mut impl Socket) -> io::Result<()> {
        let Stage::Greeting(_, seen, _) = &mut self.stage else {
            return Ok(());
        };
        loop {
            if let Some(size) = self.incoming.record(self.incoming.next + *seen)? {
                *seen += size;
                return Ok(());
            }
            if self.incoming.filled - self.incoming.next == BUFFER_BYTES {
                return Err(Fault::Broken.into());
            }
            if self.incoming.fill(socket)? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// Switches from the completed handshake to exchanging application data.
    fn open(&mut self) -> io::Result<()> {
        let Stage::Greeting(greeting, _, examiner) =
            std::mem::replace(&mut self.stage, Stage::Over)
        else {
            return Ok(());
        };
        let chain = examiner.take_verdict().ok_or(Fault::NoCertificate)??;
        let records = greeting.end()?;
        self.belief = Some(Belief::new(chain));
        self.stage = Stage::Open(Box::new(records));
        self.tally.secured.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Writes all records that are ready.
    pub(super) fn push(&mut self, socket: &mut impl Socket) -> io::Result<()> {
        while self.sent < self.out.len() {
            match socket.write(&self.out[self.sent..]) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => self.sent += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        self.sent = 0;
        buffers::give_empty(std::mem::take(&mut self.out));
        Ok(())
    }

    /// Fails if the other side's certificate has lost its trust since the handshake.
    pub(super) fn check(&mut self) -> io::Result<()> {
        match (&self.stage, &mut self.belief) {
            (Stage::Open(_), Some(belief)) => belief.check(&self.trust),
            _ => Ok(()),
        }
    }

    /// Sends this side's last record, unless one was sent before.
    pub(super) fn close(
        &mut self,
        socket: &mut impl Socket,
        alert: AlertDescription,
    ) -> io::Result<()> {
        if let Stage::Open(records) = &mut self.stage {
            records.close(alert, &mut self.out);
        }
        self.push(socket)
    }

    /// Sends `close_notify` before the socket is dropped, without waiting. A stream that is cut off
    /// within its data gets none, so that the other side can tell.
    pub(super) fn leave(&mut self, socket: &mut impl Socket) {
        if matches!(self.stage, Stage::Open(_)) && self.sealed == 0 {
            socket.stop_waiting();
            // The connection is over, so an error does not matter.
            let _ = self.close(socket, AlertDescription::CloseNotify);
        }
    }

    pub(super) fn is_half_closed(&self) -> bool {
        self.is_ended && matches!(&self.stage, Stage::Open(records) if !records.is_closed())
    }

    /// Returns whether the other side may still be reading after its `close_notify`.
    pub(super) fn is_heard(&mut self, socket: &mut impl Socket) -> bool {
        // A socket that was closed looks like one that has only ended its writing, until it answers
        // a record with a reset.
        let is_due =
            self.is_half_closed() && !self.is_probed && matches!(socket.peek(&mut [0]), Ok(0));
        if is_due && let Stage::Open(records) = &mut self.stage {
            self.is_probed = true;
            if records.probe(&mut self.out).is_err() {
                return false;
            }
        }
        // A write of no bytes reports the reset.
        match self.push(socket).and_then(|()| socket.write(&[])) {
            Ok(_) => true,
            Err(error) => is_wait(&error),
        }
    }

    pub(super) fn read(&mut self, socket: &mut impl Socket, space: &mut [u8]) -> io::Result<usize> {
        let checked = match self.failed.take() {
            Some(fault) => Err(fault.into()),
            None => self.check(),
        };
        let is_distrusted = checked.is_err();
        let read = checked.and_then(|()| self.read_on(socket, space));
        if is_distrusted || matches!(&read, Err(error) if Fault::of(error).is_some()) {
            // After an invalid record, its alert is already queued. A certificate that has lost its
            // trust gets no error alert, so that its holder connects again with a renewed one.
            let _ = self.close(socket, AlertDescription::CloseNotify);
            self.stage = Stage::Over;
        }
        read
    }

    /// Decrypts buffered records into `space`, and returns the number of bytes. It reads from the
    /// socket only while it has no plaintext to return.
    fn read_on(&mut self, socket: &mut impl Socket, space: &mut [u8]) -> io::Result<usize> {
        let mut given = 0;
        while !self.is_ended
            && let Stage::Open(records) = &mut self.stage
        {
            given += self.incoming.give(&mut space[given..]);
            if given == space.len() {
                return Ok(given);
            }
            match self.incoming.open(records, &mut self.out) {
                Ok(Some(Content::End)) => self.is_ended = true,
                Ok(Some(_)) => {}
                Ok(None) if given > 0 => return Ok(given),
                // Treat an end without `close_notify` as a normal end. Frames carry their length,
                // so truncation is detected anyway.
                Ok(None) => match self.incoming.fill(socket)? {
                    0 => return Ok(0),
                    _ => continue,
                },
                Err(fault) if given > 0 => {
                    self.failed = Some(fault);
                    return Ok(given);
                }
                Err(fault) => return Err(fault.into()),
            }
        }
        if given == 0 && matches!(self.stage, Stage::Over) {
            let mut rest = [0; 4096];
            for _ in 0..DISCARDED_BYTES_MAX / rest.len() {
                if socket.read(&mut rest)? == 0 {
                    break;
                }
            }
        }
        Ok(given)
    }

    pub(super) fn write(
        &mut self,
        socket: &mut impl Socket,
        slices: &[IoSlice<'_>],
    ) -> io::Result<usize> {
        self.check()?;
        if self.sealed == 0 {
            self.push(socket)?;
            let records = match &mut self.stage {
                Stage::Open(records) if !records.is_closed() => records,
                _ => return Err(ErrorKind::BrokenPipe.into()),
            };
            self.out = buffers::take_empty();
            self.sealed = records.seal(slices, &mut self.out, BUFFER_BYTES)?;
        }
        self.push(socket)?;
        Ok(std::mem::take(&mut self.sealed))
    }
}

/// Returns the buffers to the thread's free lists, for other connections to use.
impl Drop for Secured {
    fn drop(&mut self) {
        buffers::give_whole(std::mem::take(&mut self.incoming.bytes));
        buffers::give_empty(std::mem::take(&mut self.out));
    }
}

fn is_wait(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}
