//! The reasons why TLS fails on a connection: a defect in the other side's certificate, an alert
//! from that side, or a protocol error.
//!
//! - A `Fault` is small and `Copy`, like the other reasons for the end of a connection.
//! - It contains no text from the other side, except a holder's name that passed the syntax check.

use std::fmt;
use std::io;

use rustls::{AlertDescription, CertificateError, InvalidMessage, OtherError};

use crate::tls::diagnosis::Diagnosis;
use crate::tls::name::Holder;

/// The reason why TLS failed on a connection. A `Holder` in a variant is the unverified identity that
/// the refused certificate claims.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Fault {
    /// The other side presented no certificate.
    NoCertificate,
    /// The certificate cannot be parsed.
    Unreadable,
    /// The certificate has no URI among its subject alternative names.
    NoName,
    /// The certificate has more than one URI among its names.
    SeveralNames,
    /// The certificate's URI is not a valid Quorate name.
    BadName,
    /// The certificate belongs to another trust domain.
    OtherDomain(Holder),
    /// The certificate belongs to another cluster, whose id is the second field.
    OtherCluster(Holder, u64),
    /// The certificate is not signed by a trusted authority for its kind of holder.
    UnknownAuthority(Holder),
    /// The certificate is on the revocation list.
    Revoked(Holder),
    /// The certificate or one of its authorities expired at this time, in seconds since the Unix epoch.
    Expired(Holder, u64),
    /// The certificate or one of its authorities is not valid before this time, in seconds since the Unix epoch.
    NotYetValid(Holder, u64),
    /// The certificate's key usage does not allow its role in this connection, as client or server.
    WrongUse(Holder),
    /// The listener's certificate is not that of a node or, for a connection between regions, of a
    /// region.
    NotANode(Holder),
    /// The holder's role may not use this port.
    WrongPort(Holder),
    /// The certificate failed another check of its signatures or its chain. The text of the I/O
    /// error names the check.
    Unproven(Holder),
    /// The other side refused this side's certificate, or the handshake, with this TLS alert.
    Told(u8),
    /// The other end does not use TLS.
    NotTls,
    /// This end requires TLS, and the other end does not use it.
    PlainRefused,
    /// The other end serves a different application protocol at this port.
    OtherProtocol,
    /// The other side does not support TLS 1.3, or violates the protocol.
    Broken,
}

impl std::error::Error for Fault {}

impl fmt::Display for Fault {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Fault::NoCertificate => f.write_str("the other end shows no certificate; give it one with --tls DIR"),
            Fault::Unreadable => f.write_str("the other end's certificate cannot be read"),
            Fault::NoName => f.write_str("the other end's certificate has no URI that names its holder"),
            Fault::SeveralNames => f.write_str("the other end's certificate has several URIs; one must name its holder"),
            Fault::BadName => f.write_str(
                "the URI in the other end's certificate is not spiffe://DOMAIN/quorate/CLUSTER/ROLE/NAME",
            ),
            Fault::OtherDomain(holder) => write!(f, "the certificate of {holder} is for another domain than this end's own"),
            Fault::OtherCluster(holder, cluster) => {
                write!(f, "the certificate of {holder} is for cluster {cluster}, not for this cluster")
            }
            Fault::UnknownAuthority(holder) => {
                let (file, other) = (file_of(holder), if holder.listens() { " (or ca.crt)" } else { "" });
                write!(f, "the certificate of {holder} is not signed by an authority in {file}{other} of this end")
            }
            Fault::Revoked(holder) => write!(
                f,
                "the certificate of {holder} is revoked (revoked.txt); issue a new one with quorate cert renew"
            ),
            Fault::Expired(holder, at) => {
                write!(f, "the certificate of {holder} ended on {}, or its authority did, if the clock here is right; renew it: quorate cert renew", Date(at))
            }
            Fault::NotYetValid(holder, at) => {
                write!(f, "the certificate of {holder} begins on {}, or its authority does; compare the clocks", Date(at))
            }
            Fault::WrongUse(holder) => write!(
                f,
                "the certificate of {holder} is not made for this end of a connection (key usage, or extended key usage)"
            ),
            Fault::NotANode(holder) => write!(f, "a node, or another region, was expected, and the certificate is that of {holder}"),
            Fault::WrongPort(holder) => {
                write!(f, "the certificate of {holder} does not allow the use of this port, which needs client/NAME")
            }
            Fault::Unproven(holder) => write!(
                f,
                "the certificate of {holder} fails a check of its chain or its key; the next `certificate refused` line in the log names the check"
            ),
            Fault::Told(alert) => describe_alert(f, alert),
            Fault::NotTls => f.write_str("the other end does not use TLS; start it with --tls, or omit --tls here"),
            Fault::PlainRefused => f.write_str("the other end does not use TLS, which this one requires; give it --tls DIR"),
            Fault::OtherProtocol => f.write_str(
                "the other end serves another protocol at this port; TigerBeetle clients and Quorate clients use different ports",
            ),
            Fault::Broken => f.write_str("the other end does not speak TLS 1.3 correctly, or its bytes were altered on the way"),
        }
    }
}

/// Returns the name of the file with the authorities for this holder.
fn file_of(holder: Holder) -> &'static str {
    match holder.listens() {
        true => "nodes.pem",
        false => "clients.pem",
    }
}

/// Explains a TLS alert that the other side sent, for the user of this side.
fn describe_alert(f: &mut fmt::Formatter<'_>, alert: u8) -> fmt::Result {
    let why = match AlertDescription::from(alert) {
        AlertDescription::CertificateRequired => {
            return f.write_str("the other end requires a certificate; give one with --tls DIR");
        }
        AlertDescription::NoApplicationProtocol => {
            return fmt::Display::fmt(&Fault::OtherProtocol, f);
        }
        AlertDescription::ProtocolVersion => {
            return f.write_str("the other end does not support TLS 1.3");
        }
        AlertDescription::CertificateUnknown => "",
        AlertDescription::UnknownCA => ", because it does not trust the authority",
        AlertDescription::BadCertificate => " as invalid",
        AlertDescription::AccessDenied => " for its domain, cluster or role",
        AlertDescription::CertificateExpired => {
            ", because it or its authority has ended or has not begun"
        }
        AlertDescription::CertificateRevoked => " as revoked",
        AlertDescription::UnsupportedCertificate => " for its key usage, algorithm or extensions",
        name => {
            return write!(
                f,
                "the other end ends the connection with TLS alert {alert} ({name:?})"
            );
        }
    };
    write!(
        f,
        "the other end refuses this end's certificate{why}; its log says more"
    )
}

/// A time in seconds since the Unix epoch, which is displayed in RFC 3339 format.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Date(pub u64);

impl fmt::Display for Date {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let at =
            (self.0.try_into().ok()).and_then(|second| jiff::Timestamp::from_second(second).ok());
        write!(f, "{:.0}", at.unwrap_or(jiff::Timestamp::MAX))
    }
}

impl From<Fault> for rustls::Error {
    fn from(fault: Fault) -> rustls::Error {
        CertificateError::Other(OtherError(std::sync::Arc::new(fault))).into()
    }
}

impl From<rustls::Error> for Fault {
    fn from(error: rustls::Error) -> Fault {
        match error {
            rustls::Error::InvalidCertificate(CertificateError::Other(OtherError(own))) => {
                own.downcast_ref().copied().unwrap_or(Fault::Broken)
            }
            rustls::Error::NoCertificatesPresented => Fault::NoCertificate,
            rustls::Error::AlertReceived(alert) => Fault::Told(alert.into()),
            rustls::Error::NoApplicationProtocol => Fault::OtherProtocol,
            rustls::Error::InvalidMessage(InvalidMessage::InvalidContentType) => Fault::NotTls,
            _ => Fault::Broken,
        }
    }
}

/// Wraps the fault in an I/O error, from which [`Fault::of`] can extract it.
impl From<Fault> for io::Error {
    fn from(fault: Fault) -> io::Error {
        io::Error::new(io::ErrorKind::InvalidData, fault)
    }
}

impl Fault {
    /// Returns the fault inside an I/O error, if a TLS failure caused the error.
    #[must_use]
    pub fn of(error: &io::Error) -> Option<Fault> {
        let inner = error.get_ref()?;
        let diagnosed = inner.downcast_ref().map(|found: &Diagnosis| found.fault);
        diagnosed.or_else(|| inner.downcast_ref().copied())
    }

    /// Describes the fault for a certificate that was read from a file. The `Display` text speaks
    /// of the other end of a connection.
    #[must_use]
    pub fn in_file(&self) -> String {
        const FORM: &str = "spiffe://DOMAIN/quorate/CLUSTER/ROLE/NAME";
        match *self {
            Fault::Unreadable => "its first certificate is not valid X.509".to_owned(),
            Fault::NoName => format!(
                "its first certificate has no URI {FORM} among its subject alternative names; the holder's certificate must come before those of authorities"
            ),
            Fault::SeveralNames => {
                "its first certificate has several URIs; issue it with the one that names its holder".to_owned()
            }
            Fault::BadName => format!(
                "the URI in its first certificate is not {FORM}; the holder's certificate must come before those of authorities"
            ),
            Fault::UnknownAuthority(holder) => format!(
                "the certificate of {holder} is not signed by an authority in {}; if an intermediate authority signed it, append that authority's certificate",
                file_of(holder)
            ),
            Fault::WrongUse(holder) => format!(
                "the extended key usage of the certificate of {holder}, or of its authority, lacks clientAuth or serverAuth; issue it with both"
            ),
            other => other.to_string(),
        }
    }

    /// Returns whether the other side reported the failure, which points to a problem with this
    /// side's certificate or settings.
    #[must_use]
    pub(crate) const fn is_told(&self) -> bool {
        matches!(self, Fault::Told(_))
    }
}

#[test]
fn a_fault_survives_its_way_through_errors() {
    let fault = Fault::Expired(Holder::Node(3), 1_800_000_000);
    assert_eq!(Fault::from(rustls::Error::from(fault)), fault);
    assert_eq!(Fault::of(&io::Error::from(fault)), Some(fault));
    assert_eq!(
        fault.to_string(),
        "the certificate of node/3 ended on 2027-01-15T08:00:00Z, or its authority did, if the clock here is right; renew it: quorate cert renew"
    );
}
