//! The encrypted mode of a `Wire`, which moves TLS records to and from a socket and plaintext to
//! and from its caller.
//!
//! - An idle connection holds no buffer.
//! - After a TLS failure, incoming bytes are discarded until the socket closes.
//! - `close_notify` ends one direction only, so this side can still send its replies.

use std::collections::VecDeque;
use std::io::{self, ErrorKind, IoSlice, Read};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustls::AlertDescription;

use crate::tls::credentials::{Credentials, Tally};
use crate::tls::fault::Fault;
use crate::tls::stream::Socket;
use crate::tls::stream::buffers::{self, BUFFER_BYTES, Outgoing};
use crate::tls::stream::session::{Progress, Session, Task};
use crate::tls::trust::{Belief, Trust};
use crate::tls::verifier::Examiner;

/// The maximum number of bytes that one read discards after a TLS failure. The read then reports
/// the end of the stream, so that a flood cannot keep the core busy.
const DISCARDED_BYTES_MAX: usize = 2 << 20;
/// The maximum number of consecutive records without application data in one read. Exceeding it ends the connection.
/// rustls limits each kind of such record separately, but not a mixture of kinds.
const IDLE_RECORDS_MAX: usize = 32;
/// The size of a record's header, which ends with the length of the rest.
const HEADER_BYTES: usize = 5;

#[derive(Debug)]
pub(super) struct Secured {
    stage: Stage,
    pub(super) tally: Arc<Tally>,
    trust: Arc<Trust>,
    /// The other side's verified certificate, or `None` until the handshake is complete.
    pub(super) belief: Option<Belief>,
    incoming: Incoming,
    /// The part of the last record's plaintext that did not fit into the caller's buffer.
    unread: VecDeque<u8>,
    out: Outgoing,
    /// The number of plaintext bytes that are encrypted in `out`, but not yet reported to the
    /// caller as written.
    sealed: usize,
    /// A failure that was found after valid plaintext in the same read. The next read returns it.
    failed: Option<Fault>,
    /// True if the other side has sent `close_notify`.
    is_ended: bool,
    /// True once this side has sent its last record, or TLS has failed.
    is_closed: bool,
    /// True if `is_heard` has sent its probe.
    is_probed: bool,
}

#[derive(Debug)]
enum Stage {
    Greeting(Session, Arc<Examiner>),
    Open(Session),
    /// TLS has failed on this connection.
    Over,
}

/// The received bytes that rustls has not consumed yet.
#[derive(Debug, Default)]
struct Incoming {
    /// The receive buffer, which is empty and unallocated while no bytes are pending.
    bytes: Vec<u8>,
    filled: usize,
    /// The offset in `bytes` of the first byte that rustls has not consumed.
    next: usize,
    /// The total size of the complete records, from `next` on, that are passed to rustls.
    offered: usize,
}

impl Incoming {
    /// Reads more bytes from the socket and returns their number, which is 0 at the end of the
    /// stream.
    fn fill(&mut self, socket: &mut impl Socket) -> io::Result<usize> {
        if self.bytes.is_empty() {
            self.bytes = buffers::take();
        }
        if self.next > 0 {
            self.bytes.copy_within(self.next..self.filled, 0);
            self.filled -= self.next;
            self.next = 0;
        }
        if self.filled == BUFFER_BYTES {
            return Err(Fault::Broken.into());
        }
        let read = loop {
            match socket.read(&mut self.bytes[self.filled..]) {
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                read => break read,
            }
        };
        self.filled += *read.as_ref().unwrap_or(&0);
        if self.filled == 0 {
            buffers::give(std::mem::take(&mut self.bytes));
        }
        read
    }

    /// Returns the bytes that follow the offered records.
    fn rest(&self) -> &[u8] {
        &self.bytes[self.next + self.offered..self.filled]
    }

    /// Makes one more record available to rustls, if it has arrived completely. rustls checks the record's size, and
    /// sends an alert if the record is too long.
    fn offer(&mut self) -> bool {
        let [_, _, _, high, low, body @ ..] = self.rest() else {
            return false;
        };
        let length = usize::from(u16::from_be_bytes([*high, *low]));
        let is_complete = length <= body.len();
        if is_complete {
            self.offered += HEADER_BYTES + length;
        }
        is_complete
    }
}

impl Secured {
    pub(super) fn new(
        session: Session,
        examiner: Arc<Examiner>,
        credentials: &Credentials,
    ) -> Secured {
        Secured {
            stage: Stage::Greeting(session, examiner),
            tally: Arc::clone(credentials.tally()),
            trust: Arc::clone(&credentials.trust),
            belief: None,
            incoming: Incoming::default(),
            unread: VecDeque::new(),
            out: Outgoing::default(),
            sealed: 0,
            failed: None,
            is_ended: false,
            is_closed: false,
            is_probed: false,
        }
    }

    /// Lets rustls process the offered records and perform a task. It is not called again after a failure.
    fn advance(&mut self, task: Task<'_>) -> Result<Progress, Fault> {
        let (Stage::Greeting(session, _) | Stage::Open(session)) = &mut self.stage else {
            return Err(Fault::Broken);
        };
        let incoming = &mut self.incoming;
        let input = &mut incoming.bytes[incoming.next..][..incoming.offered];
        let advanced = session.advance(input, task, &mut self.out);
        let progress = advanced.inspect_err(|_| self.is_closed = true)?;
        incoming.next += progress.used;
        incoming.offered -= progress.used;
        self.is_ended |= progress.is_ended;
        Ok(progress)
    }

    pub(super) fn greet(&mut self, socket: &mut impl Socket) -> io::Result<()> {
        while let Stage::Greeting(_, examiner) = &self.stage {
            let examiner = Arc::clone(examiner);
            match self.advance(Task::Protocol) {
                Ok(_) if self.is_ended => {
                    return Err(Fault::Told(AlertDescription::CloseNotify.into()).into());
                }
                Ok(progress) if progress.is_open => self.open()?,
                Ok(_) => self.push(socket).and_then(|()| self.show_more(socket))?,
                Err(fault) => {
                    let refused = examiner.take_verdict().and_then(Result::err);
                    // Try once to send the alert, so that the other side learns the reason.
                    let _ = self.push(socket);
                    return Err(refused.unwrap_or(fault.into()).into());
                }
            }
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
        loop {
            if !matches!(self.incoming.rest(), [] | [20..=23] | [20..=23, 3, ..]) {
                return Err(Fault::NotTls.into());
            }
            if self.incoming.offer() {
                return Ok(());
            }
            if self.incoming.fill(socket)? == 0 {
                return Err(ErrorKind::UnexpectedEof.into());
            }
        }
    }

    /// Switches from the completed handshake to exchanging application data.
    fn open(&mut self) -> io::Result<()> {
        let Stage::Greeting(session, examiner) = std::mem::replace(&mut self.stage, Stage::Over)
        else {
            return Ok(());
        };
        let chain = examiner.take_verdict().ok_or(Fault::NoCertificate)??;
        self.belief = Some(Belief::new(chain));
        self.stage = Stage::Open(session);
        self.tally.secured.fetch_add(1, Ordering::Relaxed);
        Ok(())
    }

    /// Writes all records that are ready.
    pub(super) fn push(&mut self, socket: &mut impl Socket) -> io::Result<()> {
        while !self.out.unsent.is_empty() {
            match socket.write(&self.out.bytes[self.out.unsent.clone()]) {
                Ok(0) => return Err(ErrorKind::WriteZero.into()),
                Ok(count) => self.out.unsent.start += count,
                Err(error) if error.kind() == ErrorKind::Interrupted => {}
                Err(error) => return Err(error),
            }
        }
        buffers::give(std::mem::take(&mut self.out).bytes);
        Ok(())
    }

    /// Fails if the other side's certificate has become invalid since the handshake.
    pub(super) fn check(&mut self) -> io::Result<()> {
        match (&self.stage, &mut self.belief) {
            (Stage::Open(_), Some(belief)) => belief.check(&self.trust),
            _ => Ok(()),
        }
    }

    const fn may_send(&self) -> bool {
        matches!(self.stage, Stage::Open(_)) && !self.is_closed
    }

    /// Sends `close_notify`, unless this side has already sent its last record.
    pub(super) fn close(&mut self, socket: &mut impl Socket) -> io::Result<()> {
        if self.may_send() {
            self.is_closed = true;
            self.advance(Task::Close)?;
        }
        self.push(socket)
    }

    /// Sends `access_denied`, unless this side has already sent its last record.
    pub(super) fn deny(&mut self, socket: &mut impl Socket) -> io::Result<()> {
        if self.may_send()
            && let Stage::Open(session) = std::mem::replace(&mut self.stage, Stage::Over)
        {
            session.deny(&mut self.out)?;
        }
        self.push(socket)
    }

    /// Sends `close_notify` before the socket is dropped, without waiting. If a write is unfinished, no `close_notify`
    /// is sent, so that the other side can detect the truncation.
    pub(super) fn leave(&mut self, socket: &mut impl Socket) {
        if matches!(self.stage, Stage::Open(_)) && self.sealed == 0 {
            socket.stop_waiting();
            // The connection is over, so an error does not matter.
            let _ = self.close(socket);
        }
    }

    pub(super) fn is_half_closed(&self) -> bool {
        self.is_ended && self.may_send()
    }

    /// Returns whether the other side may still be reading after its `close_notify`.
    pub(super) fn is_heard(&mut self, socket: &mut impl Socket) -> bool {
        // A read cannot tell whether the other side has closed its socket or only its write side.
        // So send a probe record, which a closed socket answers with a TCP reset.
        let is_due =
            self.is_half_closed() && !self.is_probed && matches!(socket.peek(&mut [0]), Ok(0));
        if is_due {
            self.is_probed = true;
            if self.advance(Task::Probe).is_err() {
                return false;
            }
        }
        // If a TCP reset has arrived, even an empty write reports it.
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
            // If a record was invalid, rustls has already queued an alert. If the certificate has become invalid, send
            // no error alert, so that its holder reconnects with a renewed certificate.
            let _ = self.close(socket);
            self.stage = Stage::Over;
        }
        read
    }

    /// Decrypts buffered records into `space`, and returns the number of bytes. It reads from the
    /// socket only while it has no plaintext to return.
    fn read_on(&mut self, socket: &mut impl Socket, space: &mut [u8]) -> io::Result<usize> {
        let (mut given, mut idle) = (0, 0);
        if matches!(self.stage, Stage::Open(_)) {
            given = self.unread.read(space)?;
        }
        while given < space.len() && !self.is_ended && matches!(self.stage, Stage::Open(_)) {
            if !self.incoming.offer() {
                // Treat an end without `close_notify` as a normal end. Frames carry their length,
                // so truncation is detected anyway.
                if given > 0 || self.incoming.fill(socket)? == 0 {
                    break;
                }
                continue;
            }
            let (mut unread, before) = (VecDeque::new(), given);
            let advanced = self.advance(Task::Receive(&mut |mut plaintext: &[u8]| {
                given += buffers::drain(&mut plaintext, &mut space[given..]);
                unread.extend(plaintext);
            }));
            self.unread = unread;
            idle = if given > before { 0 } else { idle + 1 };
            let fault = match advanced {
                Ok(_) if idle <= IDLE_RECORDS_MAX => continue,
                Ok(_) => {
                    self.is_closed = true;
                    Fault::Broken
                }
                Err(fault @ Fault::Told(_)) => fault,
                Err(_) => Fault::Broken,
            };
            if given == 0 {
                return Err(fault.into());
            }
            self.failed = Some(fault);
            break;
        }
        if self.unread.is_empty() {
            self.unread = VecDeque::new();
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
            if !self.may_send() {
                return Err(ErrorKind::BrokenPipe.into());
            }
            self.sealed = self.advance(Task::Send(slices))?.sealed;
        }
        self.push(socket)?;
        Ok(std::mem::take(&mut self.sealed))
    }
}

/// Returns the buffers to the thread's free lists, for other connections to use.
impl Drop for Secured {
    fn drop(&mut self) {
        buffers::give(std::mem::take(&mut self.incoming.bytes));
        buffers::give(std::mem::take(&mut self.out).bytes);
    }
}

fn is_wait(error: &io::Error) -> bool {
    matches!(error.kind(), ErrorKind::WouldBlock | ErrorKind::TimedOut)
}
