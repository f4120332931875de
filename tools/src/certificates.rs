//! Opens the certificate folder that `--tls` names, and translates its errors into those of the
//! catalogue.

use std::path::Path;

use engine::clock::SystemClock;
use engine::tls::{Tls, TlsError};
use net::tls::fault::{Date, Fault};

use crate::catalogue::cluster;
use crate::failure::Failure;

/// Loads the certificates and the key from a folder.
pub(crate) fn open(dir: &Path) -> Result<Tls, Failure> {
    let told = |error: TlsError| {
        let place = format!("--tls {}", dir.display());
        let failure = Failure::new(&cluster::CERTIFICATE, error.to_string(), place);
        match error {
            TlsError::OpenKey { path, .. } => {
                failure.with_fix(vec![format!("chmod 600 {}", path.display())])
            }
            _ => failure,
        }
    };
    Tls::open(dir).map_err(told)
}

/// Loads a folder like `open`, but fails if its certificate has expired. Commands that only connect
/// use this, because every node would refuse them.
pub(crate) fn open_valid(dir: &Path) -> Result<Tls, Failure> {
    let tls = open(dir)?;
    let certificate = tls.certificate();
    if certificate.until > SystemClock.wall() / 1_000_000_000 {
        return Ok(tls);
    }
    let cause = format!(
        "the certificate of {} expired on {}",
        certificate.name.holder,
        Date(certificate.until)
    );
    let place = dir.join("cert.pem").display().to_string();
    let fix = vec![format!("quorate cert renew {}", dir.display())];
    Err(Failure::new(&cluster::CERTIFICATE, cause, place).with_fix(fix))
}

/// Returns the TLS fault behind a failed connection, if that was the cause.
pub(crate) fn fault_of(error: &net::client::ClientError) -> Option<Fault> {
    match error {
        net::client::ClientError::Io(error) => Fault::of(error),
        _ => None,
    }
}
