//! The exact cause of a TLS failure, for cases in which a `Fault` gives only the category.
//!
//! Programs match on `Fault`, so its variants are fixed. A `Diagnosis` adds the detail that a
//! person needs, and chooses the alert for the other side (RFC 8446, section 6.2).

use std::{fmt, io};

use rustls::CertificateError;

use crate::tls::certificate::{Link, Period};
use crate::tls::fault::{Date, Fault};
use crate::tls::name::Holder;

/// The check that a certificate or its chain has failed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cause {
    /// An authority's certificate expired at this time.
    AuthorityEnded(Link, u64),
    /// An authority's certificate becomes valid at this time.
    AuthorityBegins(Link, u64),
    LeafIsAuthority,
    LeafMayNotSign,
    IssuerMayNotCertify,
    Algorithm,
    NameConstraints,
    ChainTooLong,
    CriticalExtension,
    Malformed,
    /// The other side's handshake signature does not match the key in its certificate.
    KeyNotHeld,
}

/// A fault, with the certificate's holder and the exact cause if the fault alone does not identify the
/// cause.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct Diagnosis {
    pub(super) fault: Fault,
    pub(super) cause: Option<(Holder, Cause)>,
}

impl Cause {
    /// Returns the cause for an authority whose validity period does not contain `now`.
    pub(super) fn of_period(period: Period, now: u64) -> Option<Cause> {
        if now > period.until {
            return Some(Cause::AuthorityEnded(period.link, period.until));
        }
        (now < period.since).then_some(Cause::AuthorityBegins(period.link, period.since))
    }

    /// Adds the holder of the refused certificate to this diagnosis.
    pub(super) fn of(self, holder: Holder) -> Diagnosis {
        let fault = match self {
            Cause::AuthorityEnded(_, at) => Fault::Expired(holder, at),
            Cause::AuthorityBegins(_, at) => Fault::NotYetValid(holder, at),
            Cause::LeafIsAuthority | Cause::LeafMayNotSign => Fault::WrongUse(holder),
            _ => Fault::Unproven(holder),
        };
        let cause = Some((holder, self));
        Diagnosis { fault, cause }
    }
}

/// Writes the rest of a sentence that begins with "the certificate of HOLDER".
impl fmt::Display for Cause {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let authority = |link| match link {
            Link::Intermediate => "an intermediate authority",
            _ => "a root authority",
        };
        match *self {
            Cause::AuthorityEnded(link, at) => write!(
                f,
                "depends on {} whose own certificate ended on {}; renew or replace that authority",
                authority(link),
                Date(at)
            ),
            Cause::AuthorityBegins(link, at) => write!(
                f,
                "depends on {} whose own certificate begins on {}; compare the clocks",
                authority(link),
                Date(at)
            ),
            Cause::LeafIsAuthority => f.write_str(
                "is that of an authority; issue it without CA:TRUE, and without the key usages keyCertSign and cRLSign",
            ),
            Cause::LeafMayNotSign => {
                f.write_str("lacks the key usage digitalSignature, which TLS needs; issue it with that usage")
            }
            Cause::IssuerMayNotCertify => f.write_str(
                "depends on an issuer that may not sign certificates; an authority needs CA:TRUE and the key usage keyCertSign",
            ),
            Cause::Algorithm => f.write_str(
                "has an unsupported algorithm or key in its chain; use ECDSA with P-256 or P-384, Ed25519, \
                 or RSA with 2048 to 8192 bits, and SHA-256 or SHA-384",
            ),
            Cause::NameConstraints => f.write_str(
                "does not pass the name constraints of its authority; constraints on URIs are not supported, so issue the authority without them",
            ),
            Cause::ChainTooLong => f.write_str(
                "has more intermediate authorities than its chain allows (pathlen, and at most 6); shorten the chain",
            ),
            Cause::CriticalExtension => f.write_str(
                "has an unsupported critical extension in its chain; issue the certificates without it",
            ),
            Cause::Malformed => {
                f.write_str("has a malformed X.509 field in its chain; examine the chain with openssl verify")
            }
            Cause::KeyNotHeld => {
                f.write_str("was shown by a process that did not prove that it has the private key")
            }
        }
    }
}

impl fmt::Display for Diagnosis {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.cause {
            Some((holder, cause)) => write!(f, "the certificate of {holder} {cause}"),
            None => self.fault.fmt(f),
        }
    }
}

impl std::error::Error for Diagnosis {}

impl From<Fault> for Diagnosis {
    fn from(fault: Fault) -> Diagnosis {
        Diagnosis { fault, cause: None }
    }
}

impl From<Diagnosis> for io::Error {
    fn from(diagnosis: Diagnosis) -> io::Error {
        match diagnosis.cause {
            Some(_) => io::Error::new(io::ErrorKind::InvalidData, diagnosis),
            None => diagnosis.fault.into(),
        }
    }
}

impl Diagnosis {
    /// Returns the error that makes rustls send the right TLS alert for this diagnosis.
    pub(super) fn alert(&self) -> rustls::Error {
        let error = match (self.fault, self.cause) {
            (_, Some((_, Cause::KeyNotHeld))) => CertificateError::BadSignature,
            (Fault::WrongUse(_), _)
            | (_, Some((_, Cause::Algorithm | Cause::CriticalExtension))) => {
                CertificateError::InvalidPurpose
            }
            (Fault::Expired(..) | Fault::NotYetValid(..), _) => CertificateError::Expired,
            (Fault::Revoked(_), _) => CertificateError::Revoked,
            (Fault::UnknownAuthority(_), _) => CertificateError::UnknownIssuer,
            (Fault::OtherDomain(_) | Fault::OtherCluster(..) | Fault::NotANode(_), _) => {
                CertificateError::ApplicationVerificationFailure
            }
            _ => CertificateError::BadEncoding,
        };
        error.into()
    }
}
