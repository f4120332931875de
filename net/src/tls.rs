//! Mutual TLS 1.3: the identity of a process, the authorities that it trusts, and its encrypted
//! streams.
//!
//! ```text
//! stream        a plain or encrypted socket, which transports and clients read and write
//! handshake     the same checks for a server that brings its own streams
//! credentials   this process's certificate and authorities, which can be replaced at run time
//! verifier      validates the other side's certificate: name, authority, dates, key usage
//! trust         ends open connections whose certificate is no longer valid
//! revoked       the revocation list
//! certificate   the fields of a certificate
//! name          the identity in a certificate
//! pass          the rights that an identity has
//! fault         the reasons why TLS fails
//! diagnosis     the exact cause of a fault, and the alert for it
//! ```
//!
//! - A certificate identifies its holder by one SPIFFE URI. IP addresses and host names are
//!   ignored.
//! - Nodes and regions have one certificate authority, and all other holders have another, so a
//!   client's certificate is never accepted as a node's.
//! - Every connection presents its certificate, because session resumption and early data are
//!   disabled.
//! - This module reads no files. The caller passes their contents.

pub mod certificate;
pub mod credentials;
mod diagnosis;
pub mod fault;
pub mod handshake;
pub mod name;
pub mod pass;
pub mod revoked;
pub mod stream;
mod trust;
mod verifier;

/// Returns the cryptography provider that all TLS connections use.
#[must_use]
#[allow(
    deprecated,
    reason = "the provider lacks only post-quantum key exchange"
)]
pub fn crypto_provider() -> rustls::crypto::CryptoProvider {
    rustls::crypto::ring::default_provider()
}
