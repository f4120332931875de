//! Runs a TLS handshake with rustls, and extracts the traffic keys.

use rustls::AlertDescription;
use rustls::client::UnbufferedClientConnection;
use rustls::server::UnbufferedServerConnection;
use rustls::unbuffered::{ConnectionState, EncodeError, UnbufferedStatus};

use crate::tls::fault::Fault;
use crate::tls::stream::records::{Keys, Records};

/// A handshake in progress.
pub(super) enum Greeting {
    Client(Box<UnbufferedClientConnection>),
    Server(Box<UnbufferedServerConnection>),
}

impl std::fmt::Debug for Greeting {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.write_str("Greeting")
    }
}

/// The result of one step of the handshake.
enum Step {
    Again,
    /// The handshake needs more bytes from the other side.
    Waits,
    Done,
}

/// The progress of the handshake.
pub(super) struct Progress {
    /// The number of input bytes that the handshake has consumed.
    pub(super) used: usize,
    pub(super) is_done: bool,
}

impl Greeting {
    fn step(&mut self, input: &mut [u8], out: &mut Vec<u8>) -> (usize, Result<Step, Fault>) {
        match self {
            Greeting::Client(tls) => carry_out(tls.process_tls_records(input), out),
            Greeting::Server(tls) => carry_out(tls.process_tls_records(input), out),
        }
    }

    /// Returns whether rustls has bytes to send.
    fn has_words(&self) -> bool {
        match self {
            Greeting::Client(tls) => tls.wants_write(),
            Greeting::Server(tls) => tls.wants_write(),
        }
    }

    /// Advances the handshake with the complete records in `input`. Bytes to send, including the
    /// alert after a failure, are appended to `out`.
    pub(super) fn advance(
        &mut self,
        input: &mut [u8],
        out: &mut Vec<u8>,
    ) -> Result<Progress, Fault> {
        let mut used = 0;
        loop {
            let (taken, step) = self.step(&mut input[used..], out);
            used += taken;
            let is_done = match step {
                Ok(Step::Again) => continue,
                Ok(Step::Waits) => false,
                Ok(Step::Done) => true,
                Err(fault) => {
                    // Only the alert is left to send; rustls must not get the same bytes again.
                    while self.has_words() && self.step(&mut [], out).1.is_ok() {}
                    return Err(fault);
                }
            };
            return Ok(Progress { used, is_done });
        }
    }

    /// Finishes the handshake, and returns the record layer for the connection.
    pub(super) fn end(self) -> Result<Records, Fault> {
        let (secrets, keys) = match self {
            Greeting::Client(tls) => {
                let (secrets, keys) = tls.dangerous_into_kernel_connection()?;
                (secrets, Keys::Client(keys))
            }
            Greeting::Server(tls) => {
                let (secrets, keys) = tls.dangerous_into_kernel_connection()?;
                (secrets, Keys::Server(keys))
            }
        };
        Records::new(keys, secrets)
    }
}

fn carry_out<Data>(
    status: UnbufferedStatus<'_, '_, Data>,
    out: &mut Vec<u8>,
) -> (usize, Result<Step, Fault>) {
    let step = match status.state {
        Ok(ConnectionState::EncodeTlsData(mut data)) => {
            let (begin, mut room) = (out.len(), 0);
            loop {
                out.resize(begin + room, 0);
                match data.encode(&mut out[begin..]) {
                    Ok(written) => {
                        out.truncate(begin + written);
                        break Ok(Step::Again);
                    }
                    Err(EncodeError::InsufficientSize(wanted)) => room = wanted.required_size,
                    Err(EncodeError::AlreadyEncoded) => break Err(Fault::Broken),
                }
            }
        }
        // The bytes are in `out`, which is sent before anything else.
        Ok(ConnectionState::TransmitTlsData(data)) => {
            data.done();
            Ok(Step::Again)
        }
        Ok(ConnectionState::BlockedHandshake) => Ok(Step::Waits),
        Ok(ConnectionState::WriteTraffic(_)) => Ok(Step::Done),
        Ok(ConnectionState::PeerClosed) => Err(Fault::Told(AlertDescription::CloseNotify.into())),
        Ok(_) => Err(Fault::Broken),
        Err(error) => Err(error.into()),
    };
    (status.discard, step)
}
