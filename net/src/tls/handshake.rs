//! Provides the credentials to a server that drives rustls on its own connections, such as an HTTP
//! server. Its clients are verified, counted and rechecked like those of every other port.

use std::io;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use rustls::ServerConfig;
use rustls::server::danger::ClientCertVerifier;

use crate::tls::credentials::{Credentials, Tally};
use crate::tls::fault::Fault;
use crate::tls::name::Holder;
use crate::tls::trust::{Belief, Trust};
use crate::tls::verifier::Examiner;

/// One incoming handshake.
#[derive(Debug)]
pub struct Handshake {
    config: Arc<ServerConfig>,
    examiner: Arc<Examiner>,
    tally: Arc<Tally>,
    trust: Arc<Trust>,
}

/// The client of an open connection.
#[derive(Debug)]
pub struct Peer {
    belief: Belief,
    trust: Arc<Trust>,
}

impl Handshake {
    /// Prepares a handshake for the application protocol with this ALPN name.
    ///
    /// # Errors
    /// Fails if rustls refuses the configuration.
    pub fn accept(credentials: &Credentials, protocol: &[u8]) -> Result<Self, Fault> {
        let (config, examiner) = credentials.server_of(protocol.to_vec())?;
        Ok(Self {
            config,
            examiner,
            tally: Arc::clone(credentials.tally()),
            trust: Arc::clone(&credentials.trust),
        })
    }

    /// Returns the configuration, which must serve only this one connection.
    #[must_use]
    pub fn config(&self) -> Arc<ServerConfig> {
        Arc::clone(&self.config)
    }

    /// Returns this handshake's verifier of client certificates, for use in a separate TLS configuration in which a
    /// client certificate is optional.
    #[must_use]
    pub fn optional_verifier(&self) -> Arc<dyn ClientCertVerifier> {
        self.examiner.make_optional();
        self.examiner.clone()
    }

    /// Returns the client, once rustls has completed the handshake.
    ///
    /// # Errors
    /// Fails if the client has shown no valid certificate.
    pub fn succeed(self) -> io::Result<Peer> {
        let chain = self.examiner.take_verdict().ok_or(Fault::NoCertificate)??;
        self.tally.secured.fetch_add(1, Ordering::Relaxed);
        Ok(Peer {
            belief: Belief::new(chain),
            trust: self.trust,
        })
    }

    /// Counts a handshake that has failed.
    pub fn fail(self) {
        self.tally.refused.fetch_add(1, Ordering::Relaxed);
    }
}

impl Peer {
    /// Returns the holder of the client's certificate. Call it for every request.
    ///
    /// # Errors
    /// Fails if the certificate has since been revoked, has expired, or its authority was removed.
    pub fn check(&mut self) -> io::Result<Holder> {
        self.belief.check(&self.trust)?;
        Ok(self.belief.holder)
    }
}
