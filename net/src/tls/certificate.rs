//! Parses a certificate with x509-parser, to get its holder, serial number, dates and key usage.

use rustls::pki_types::CertificateDer;
use x509_parser::certificate::X509Certificate;
use x509_parser::extensions::{GeneralName, KeyUsage};
use x509_parser::public_key::PublicKey;

use crate::tls::diagnosis::Cause;
use crate::tls::fault::Fault;
use crate::tls::name::Name;

/// The size of the shortest RSA key whose signatures are verified.
const RSA_BITS_MIN: usize = 2048;

/// The fields of an X.509 certificate that Quorate uses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Certificate {
    /// The holder's name.
    pub name: Name,
    /// The serial number, as hexadecimal bytes separated by colons.
    pub serial: String,
    /// The start of the validity period, in seconds since the Unix epoch.
    pub since: u64,
    /// The end of the validity period, in seconds since the Unix epoch.
    pub until: u64,
}

impl Certificate {
    /// Parses a DER-encoded certificate without verifying it.
    ///
    /// # Errors
    /// Returns `Unreadable`, `NoName`, `SeveralNames` or `BadName`.
    pub fn read(der: &CertificateDer<'_>) -> Result<Certificate, Fault> {
        Parsed::new(der).ok_or(Fault::Unreadable)?.certificate()
    }
}

/// The role of a certificate in the chain that a process presents or trusts.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Link {
    /// The certificate that names the holder.
    Leaf,
    /// The certificate of an authority between the leaf and the root.
    Intermediate,
    /// The trusted authority at which the leaf's chain ends.
    Root,
    /// The trusted authority for the other side's certificates. For a node, this is an authority of clients, and for a
    /// client, an authority of nodes. If there are several, it is the last to expire.
    OtherRoot,
}

/// The validity period of one certificate. Both ends belong to the period.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Period {
    /// The certificate's position in its chain.
    pub link: Link,
    /// The start, in seconds since the Unix epoch.
    pub since: u64,
    /// The end, in seconds since the Unix epoch.
    pub until: u64,
}

/// A certificate of a holder or an authority that has been parsed, but not verified.
pub(super) struct Parsed<'a> {
    x509: X509Certificate<'a>,
    /// The key usage extension. Without it, the key may be used for anything.
    usage: Option<KeyUsage>,
}

impl<'a> Parsed<'a> {
    pub(super) fn new(der: &'a [u8]) -> Option<Parsed<'a>> {
        let ([], x509) = x509_parser::parse_x509_certificate(der).ok()? else {
            return None;
        };
        let usage = x509.key_usage().ok()?.map(|usage| *usage.value);
        Some(Parsed { x509, usage })
    }

    pub(super) fn certificate(&self) -> Result<Certificate, Fault> {
        let Period { since, until, .. } = self.period(Link::Leaf);
        Ok(Certificate {
            name: self.name()?,
            serial: self.x509.raw_serial_as_string().to_ascii_uppercase(),
            since,
            until,
        })
    }

    /// Returns the holder's name, which must be the certificate's only URI.
    fn name(&self) -> Result<Name, Fault> {
        let names = self.x509.subject_alternative_name();
        let names = names.map_err(|_| Fault::Unreadable)?;
        let names = names.ok_or(Fault::NoName)?.value.general_names.iter();
        let mut uris = names.filter_map(|name| match name {
            GeneralName::URI(uri) => Some(*uri),
            _ => None,
        });
        let uri = uris.next().ok_or(Fault::NoName)?;
        if uris.next().is_some() {
            return Err(Fault::SeveralNames);
        }
        uri.parse().map_err(|_| Fault::BadName)
    }

    pub(super) fn period(&self, link: Link) -> Period {
        let validity = self.x509.validity();
        let seconds = |timestamp: i64| u64::try_from(timestamp).unwrap_or(0);
        Period {
            link,
            since: seconds(validity.not_before.timestamp()),
            until: seconds(validity.not_after.timestamp()),
        }
    }

    /// Checks a leaf certificate against sections 4.3 and 5.2 of the X509-SVID standard. A leaf without a key usage
    /// passes, because earlier versions of `quorate cert` wrote none.
    pub(super) fn check_leaf(&self) -> Result<(), Cause> {
        let signs_others = |usage: KeyUsage| usage.key_cert_sign() || usage.crl_sign();
        if self.x509.is_ca() || self.usage.is_some_and(signs_others) {
            return Err(Cause::LeafIsAuthority);
        }
        match self.usage.is_none_or(|usage| usage.digital_signature()) {
            true => Ok(()),
            false => Err(Cause::LeafMayNotSign),
        }
    }

    /// Returns whether the key usage allows the signing of certificates.
    pub(super) fn may_certify(&self) -> bool {
        self.usage.is_none_or(|usage| usage.key_cert_sign())
    }

    /// Returns whether this certificate is the issuer of `other` and has an RSA key that is too short to be accepted.
    pub(super) fn is_weak_issuer_of(&self, other: &Parsed<'_>) -> bool {
        let key = self.x509.public_key().parsed();
        self.x509.subject().as_raw() == other.x509.issuer().as_raw()
            && matches!(key, Ok(PublicKey::RSA(key)) if key.key_size() < RSA_BITS_MIN)
    }
}
