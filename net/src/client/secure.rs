//! Opens a client's connection over TLS.

use std::io::ErrorKind;
use std::net::SocketAddr;

use super::{ClientConnection, ClientError, ClientOptions, is_wait};
use crate::tls::credentials::{Credentials, Protocol};
use crate::tls::name::Holder;
use crate::tls::stream::Wire;

impl ClientConnection {
    /// Acts as [`ClientConnection::connect_with`], but over TLS. If either side refuses a
    /// certificate, the result is an I/O error that contains a [`Fault`](crate::tls::fault::Fault).
    pub fn connect_secured(
        address: SocketAddr,
        options: ClientOptions,
        credentials: &Credentials,
    ) -> Result<ClientConnection, ClientError> {
        ClientConnection::open(address, options, |stream| {
            let wire = Wire::dialled(stream, credentials, Protocol::Quorate);
            Ok(wire.map_err(std::io::Error::from)?)
        })
    }

    /// Returns the identity in the node's verified certificate, or `None` for a connection without
    /// TLS.
    pub fn holder(&self) -> Option<Holder> {
        self.wire.holder()
    }

    /// Runs the TLS handshake until it completes or the deadline passes.
    pub(super) fn greet_until(&mut self, deadline: u64) -> Result<(), ClientError> {
        while self.wire.is_greeting() {
            self.may_write_until(deadline)?;
            self.may_read_until(deadline)?;
            match self.wire.greet() {
                Err(error) if is_wait(error.kind()) => {}
                Err(error) if error.kind() == ErrorKind::UnexpectedEof => {
                    return Err(ClientError::Closed);
                }
                greeted => greeted?,
            }
        }
        Ok(())
    }
}
