//! The contents of a certificate: its holder, serial number and dates.

use std::time::Duration;

use rustls::pki_types::{CertificateDer, UnixTime};
use webpki::{EndEntityCert, KeyUsage};

use crate::tls::fault::Fault;
use crate::tls::name::Name;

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
        let certificate = EndEntityCert::try_from(der).map_err(|_| Fault::Unreadable)?;
        let (since, until) = dates(&certificate).ok_or(Fault::Unreadable)?;
        Ok(Certificate {
            name: name_in(&certificate)?,
            serial: serial_of(&certificate),
            since,
            until,
        })
    }
}

/// Returns the holder's name, which must be the certificate's only URI.
pub(super) fn name_in(certificate: &EndEntityCert<'_>) -> Result<Name, Fault> {
    let mut names = certificate.valid_uri_names();
    let name = names.next().ok_or(Fault::NoName)?;
    if names.next().is_some() {
        return Err(Fault::SeveralNames);
    }
    name.parse().map_err(|_| Fault::BadName)
}

/// Returns the certificate's serial number as hexadecimal bytes separated by colons.
pub(super) fn serial_of(certificate: &EndEntityCert<'_>) -> String {
    let bytes = certificate.serial().iter();
    let bytes: Vec<String> = bytes.map(|byte| format!("{byte:02X}")).collect();
    bytes.join(":")
}

/// Returns the start and end of the validity period.
///
/// webpki reveals these dates only in its errors. The function therefore verifies the certificate
/// at the earliest and the latest possible time, and reads the dates from the two failures.
fn dates(certificate: &EndEntityCert<'_>) -> Option<(u64, u64)> {
    let verdict = |seconds| {
        let time = UnixTime::since_unix_epoch(Duration::from_secs(seconds));
        let usage = KeyUsage::client_auth();
        let verdict = certificate.verify_for_usage(&[], &[], &[], time, usage, None, None);
        verdict.err()
    };
    let since = match verdict(0)? {
        webpki::Error::CertNotValidYet { not_before, .. } => not_before.as_secs(),
        // The certificate is already valid at the Unix epoch.
        _ => 0,
    };
    match verdict(u64::MAX)? {
        webpki::Error::CertExpired { not_after, .. } => Some((since, not_after.as_secs())),
        _ => None,
    }
}
