//! Drives a rustls connection through its unbuffered API, from the handshake to the last record.

use std::io::{IoSlice, Read};

use rustls::client::UnbufferedClientConnection;
use rustls::crypto::cipher::OutboundPlainMessage;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, UnbufferedStatus, WriteTraffic};
use rustls::{
    AlertDescription, ConnectionTrafficSecrets, ContentType, ProtocolVersion, SupportedCipherSuite,
};

use crate::tls::fault::Fault;
use crate::tls::stream::buffers::{self, Outgoing};

/// The maximum number of plaintext bytes in a record.
const PLAINTEXT_BYTES_MAX: usize = 16 << 10;
/// The buffer space for a full record, plus a key update before the record and an alert after it.
const RECORD_ROOM: usize = PLAINTEXT_BYTES_MAX + 256;
const FATAL: u8 = 2;

/// The TLS state of one connection.
pub(super) enum Session {
    Client(Box<UnbufferedClientConnection>),
    Server(Box<UnbufferedServerConnection>),
}

/// The `Debug` form leaves out the keys, so that they cannot reach a log.
impl std::fmt::Debug for Session {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Session")
    }
}

/// The work that a caller wants from [`Session::advance`].
pub(super) enum Task<'a> {
    /// Only TLS's own messages are exchanged.
    Protocol,
    /// The plaintext of a record is passed to this function.
    Receive(&'a mut dyn FnMut(&[u8])),
    /// As much of these slices as fits is encrypted.
    Send(&'a [IoSlice<'a>]),
    /// A key update is sent, because it is a record that carries no application data.
    Probe,
    /// `close_notify` is sent.
    Close,
}

/// The result of [`Session::advance`].
#[derive(Default)]
pub(super) struct Progress {
    /// The number of input bytes that rustls has consumed.
    pub(super) used: usize,
    /// The number of plaintext bytes that were encrypted.
    pub(super) sealed: usize,
    /// True if the handshake was found complete.
    pub(super) is_open: bool,
    /// True if the other side's `close_notify` has arrived.
    pub(super) is_ended: bool,
}

impl Session {
    /// Processes the complete records in `input`, and performs the task.
    ///
    /// `input` must begin with all bytes that earlier calls have not consumed. Bytes to send, including the alert after
    /// a failure, go to `out`.
    pub(super) fn advance(
        &mut self,
        input: &mut [u8],
        mut task: Task<'_>,
        out: &mut Outgoing,
    ) -> Result<Progress, Fault> {
        let mut progress = Progress::default();
        loop {
            match self.step(&mut input[progress.used..], &mut task, &mut progress, out) {
                Ok(true) => {}
                Ok(false) => return Ok(progress),
                Err(fault) => {
                    // Only the alert is left to send; rustls must not get the same bytes again.
                    while self.wants_write()
                        && self.step(&mut [], &mut task, &mut progress, out).is_ok()
                    {
                    }
                    return Err(fault);
                }
            }
        }
    }

    /// Returns true if another step is needed.
    fn step(
        &mut self,
        input: &mut [u8],
        task: &mut Task<'_>,
        progress: &mut Progress,
        out: &mut Outgoing,
    ) -> Result<bool, Fault> {
        match self {
            Self::Client(tls) => carry_out(tls.process_tls_records(input), task, progress, out),
            Self::Server(tls) => carry_out(tls.process_tls_records(input), task, progress, out),
        }
    }

    fn wants_write(&self) -> bool {
        match self {
            Self::Client(tls) => tls.wants_write(),
            Self::Server(tls) => tls.wants_write(),
        }
    }

    /// Ends an open connection with the alert `access_denied`. rustls has no call for that, so this
    /// function takes the traffic key from rustls and encrypts the alert itself.
    pub(super) fn deny(self, out: &mut Outgoing) -> Result<(), Fault> {
        use ConnectionTrafficSecrets::{Aes128Gcm, Aes256Gcm, Chacha20Poly1305};
        let (suite, (number, secrets)) = match self {
            Self::Client(tls) => (
                tls.negotiated_cipher_suite(),
                tls.dangerous_into_kernel_connection()?.0.tx,
            ),
            Self::Server(tls) => (
                tls.negotiated_cipher_suite(),
                tls.dangerous_into_kernel_connection()?.0.tx,
            ),
        };
        let (
            Some(SupportedCipherSuite::Tls13(suite)),
            Aes128Gcm { key, iv } | Aes256Gcm { key, iv } | Chacha20Poly1305 { key, iv },
        ) = (suite, secrets)
        else {
            return Err(Fault::Broken);
        };
        let content = [FATAL, u8::from(AlertDescription::AccessDenied)];
        let alert = OutboundPlainMessage {
            typ: ContentType::Alert,
            version: ProtocolVersion::TLSv1_3,
            payload: content.as_slice().into(),
        };
        let record = suite.aead_alg.encrypter(key, iv).encrypt(alert, number)?;
        out.append(|space| record.encode().as_slice().read(space))
    }
}

fn carry_out<Data>(
    status: UnbufferedStatus<'_, '_, Data>,
    task: &mut Task<'_>,
    progress: &mut Progress,
    out: &mut Outgoing,
) -> Result<bool, Fault> {
    progress.used += status.discard;
    match status.state? {
        ConnectionState::EncodeTlsData(mut data) => out.append(|space| data.encode(space))?,
        // The bytes are in `out`, which is sent before anything else.
        ConnectionState::TransmitTlsData(data) => data.done(),
        ConnectionState::PeerClosed => progress.is_ended = true,
        ConnectionState::BlockedHandshake | ConnectionState::Closed => return Ok(false),
        ConnectionState::ReadTraffic(mut traffic) => {
            let Task::Receive(take) = task else {
                return Err(Fault::Broken);
            };
            while let Some(record) = traffic.next_record() {
                let record = record?;
                progress.used += record.discard;
                take(record.payload);
            }
            return Ok(false);
        }
        ConnectionState::WriteTraffic(mut traffic) => {
            progress.is_open = true;
            match std::mem::replace(task, Task::Protocol) {
                Task::Protocol | Task::Receive(_) => {}
                Task::Send(slices) => progress.sealed = encrypt(&mut traffic, slices, out)?,
                Task::Close => out.append(|space| traffic.queue_close_notify(space))?,
                Task::Probe => return Ok(traffic.refresh_traffic_keys().map(|()| true)?),
            }
            return Ok(false);
        }
        _ => return Err(Fault::Broken),
    }
    Ok(true)
}

/// Encrypts as much of `slices` as fits into `out`, and returns the number of plaintext bytes. rustls makes one record
/// from each slice, so short slices are concatenated first.
fn encrypt<Data>(
    traffic: &mut WriteTraffic<'_, Data>,
    slices: &[IoSlice<'_>],
    out: &mut Outgoing,
) -> Result<usize, Fault> {
    let mut slices = slices.iter().map(|slice| &slice[..]);
    let mut rest = slices.next().unwrap_or_default();
    let (mut gathered, mut sealed) = (buffers::take(), 0);
    while out.room() >= RECORD_ROOM {
        let plaintext = match rest.split_off(..PLAINTEXT_BYTES_MAX) {
            Some(whole) => whole,
            None => {
                let mut length = buffers::drain(&mut rest, &mut gathered);
                while length < PLAINTEXT_BYTES_MAX
                    && let Some(next) = slices.next()
                {
                    rest = next;
                    length += buffers::drain(&mut rest, &mut gathered[length..PLAINTEXT_BYTES_MAX]);
                }
                &gathered[..length]
            }
        };
        if plaintext.is_empty() {
            break;
        }
        out.append(|space| traffic.encrypt(plaintext, space))?;
        sealed += plaintext.len();
    }
    buffers::give(gathered);
    Ok(sealed)
}
