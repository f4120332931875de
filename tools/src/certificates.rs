//! Opens the certificate folder that `--tls` names, and translates its errors into those of the
//! catalogue.

use std::path::Path;

use engine::clock::SystemClock;
use engine::tls::{Tls, TlsError, certificate_path};
use net::tls::certificate::Link;
use net::tls::fault::{Date, Fault};

use crate::catalogue::cluster;
use crate::failure::Failure;

/// Loads the certificates and the key from a folder.
pub(crate) fn open(dir: &Path) -> Result<Tls, Failure> {
    let to_failure = |error: TlsError| {
        let location = format!("--tls {}", dir.display());
        let failure = Failure::new(&cluster::CERTIFICATE, error.to_string(), location);
        match error {
            TlsError::OpenKey { path, .. } => failure.with_fix(vec![
                format!("chmod 600 {}", path.display()),
                "or, for a Kubernetes secret volume:  defaultMode: 0440".to_owned(),
            ]),
            _ if dir.read_dir().is_ok_and(|mut files| files.next().is_none()) => failure.with_fix(vec![
                "make certificates once:  quorate cert new --domain DOMAIN --cluster ID --node-count N --out tls".to_owned(),
                format!("copy the files of this holder's folder, such as tls/node-1, into {}", dir.display()),
            ]),
            _ => failure,
        }
    };
    Tls::open(dir).map_err(to_failure)
}

/// Loads a folder like `open`, but fails if its certificate or one of its authorities has expired. Commands that only
/// act as clients use this, because their TLS handshakes would fail anyway.
pub(crate) fn open_valid(dir: &Path) -> Result<Tls, Failure> {
    let tls = open(dir)?;
    // Ignore an expired client authority in a node's folder. It is needed only to accept
    // connections.
    let listens = tls.certificate().name.holder.listens();
    let Some((link, cause)) = expired(&tls, |link| !(listens && link == Link::OtherRoot)) else {
        return Ok(tls);
    };
    let fix = match link {
        Link::Leaf => format!("quorate cert renew {}", dir.display()),
        _ => {
            "renew or replace that authority (docs/reference/security.md, \"Replace an authority\")"
                .to_owned()
        }
    };
    let location = certificate_path(dir).display().to_string();
    Err(Failure::new(&cluster::CERTIFICATE, cause, location).with_fix(vec![fix]))
}

/// Returns which of the certificates behind `tls` has expired, with a sentence that says so. It
/// examines only the certificates for which `count` returns true.
pub(crate) fn expired(tls: &Tls, count: impl Fn(Link) -> bool) -> Option<(Link, String)> {
    let now = SystemClock.wall() / 1_000_000_000;
    let periods = tls.credentials().periods();
    // An expired authority is reported first, because renewing a certificate that it has signed
    // cannot help.
    let ended = periods
        .iter()
        .rfind(|period| count(period.link) && period.until <= now)?;
    let holder = tls.certificate().name.holder;
    let subject = match ended.link {
        Link::Leaf => format!("the certificate of {holder}"),
        Link::Intermediate => format!("the intermediate authority of {holder}"),
        Link::Root => format!("the root authority of {holder}"),
        _ if holder.listens() => "the authority of the clients".to_owned(),
        _ => "the authority of the nodes".to_owned(),
    };
    Some((
        ended.link,
        format!("{subject} expired on {}", Date(ended.until)),
    ))
}

/// Returns the TLS fault behind a failed connection, if that was the cause.
pub(crate) fn fault_of(error: &net::client::ClientError) -> Option<Fault> {
    match error {
        net::client::ClientError::Io(error) => Fault::of(error),
        _ => None,
    }
}
