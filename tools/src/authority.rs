//! The certificate authorities of a cluster, or of a bank's regions, and the certificates that they
//! sign.
//!
//! There are two authorities: one signs for holders that accept connections, and one for clients.
//! Each *holder* (a node, client, auditor, operator or region) gets a folder for `--tls`.
//!
//! ```text
//! OUT/authority/   name nodes.pem nodes.key clients.pem clients.key issued.txt revoked.txt
//! OUT/node-1/      cert.pem key.pem nodes.pem clients.pem revoked.txt
//! ```
//!
//! - The authority's folder is never copied to a node.
//! - Private keys are readable only by their owner, and are never printed.
//! - Files are replaced one at a time by renaming. A running node loads them once they match each
//!   other.

use std::collections::BTreeSet;
use std::fs::{self, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use engine::clock::SystemClock;
use net::tls::certificate::Certificate;
use net::tls::fault::Date;
use net::tls::name::{Holder, Name};
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType, date_time_ymd,
};
use rustls::pki_types::CertificateDer;
use rustls::pki_types::pem::PemObject;

const DAY: u64 = 86_400;
const AUTHORITY_DAYS: u32 = 3_650;
/// The number of seconds by which a certificate is backdated, to allow for clock skew.
const EARLIER: u64 = 300;
/// The file that holds the authority's domain and cluster number.
const NAME: &str = "name";
/// The files that list all issued and all revoked certificates, one per line.
const ISSUED: &str = "issued.txt";
pub(crate) const REVOKED: &str = "revoked.txt";

/// The reason why a certificate could not be created or read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AuthorityError {
    /// A file operation failed.
    #[error("cannot {action} {path}: {source}")]
    File {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// The existing files are not an authority's, or are damaged.
    #[error("{path}: {what}")]
    Content { path: PathBuf, what: String },
}

fn file(action: &'static str, path: &Path) -> impl FnOnce(io::Error) -> AuthorityError {
    let path = path.to_owned();
    move |source| AuthorityError::File {
        action,
        path,
        source,
    }
}

fn content(path: &Path, what: impl ToString) -> AuthorityError {
    AuthorityError::Content {
        path: path.to_owned(),
        what: what.to_string(),
    }
}

/// The cluster number in certificates for regions, which belong to no single cluster.
pub(crate) const REGIONS: u64 = 0;

/// The folder with the two certificate authorities of a cluster.
#[derive(Clone, Debug)]
pub(crate) struct Authority {
    dir: PathBuf,
    pub(crate) domain: String,
    pub(crate) cluster: u64,
}

impl Authority {
    /// Creates both authorities in a folder that does not exist yet.
    pub(crate) fn create(dir: &Path, domain: &str, cluster: u64) -> Result<Self, AuthorityError> {
        let authority = Self {
            dir: dir.to_owned(),
            domain: domain.to_owned(),
            cluster,
        };
        if let Some(parent) = dir.parent() {
            fs::create_dir_all(parent).map_err(file("create", parent))?;
        }
        let mut private = fs::DirBuilder::new();
        private
            .mode(0o700)
            .create(dir)
            .map_err(file("create", dir))?;
        for kind in ["nodes", "clients"] {
            let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
                .map_err(|error| content(dir, error))?;
            let certificate = authority.params(kind).self_signed(&key);
            let certificate = certificate.map_err(|error| content(dir, error))?;
            write(
                &dir.join(format!("{kind}.key")),
                &key.serialize_pem(),
                0o600,
            )?;
            write(&dir.join(format!("{kind}.pem")), &certificate.pem(), 0o644)?;
        }
        let name = format!("{domain} {cluster}\n");
        write(&dir.join(NAME), &name, 0o644)?;
        Ok(authority)
    }

    /// Opens the authorities that were created in this folder.
    pub(crate) fn open(dir: &Path) -> Result<Self, AuthorityError> {
        let path = dir.join(NAME);
        let name = fs::read_to_string(&path).map_err(file("read", &path))?;
        let parts = name.trim().split_once(' ');
        let parts = parts.and_then(|(domain, cluster)| Some((domain, cluster.parse().ok()?)));
        let (domain, cluster) =
            parts.ok_or_else(|| content(&path, "expected a domain and the number of a cluster"))?;
        Ok(Self {
            dir: dir.to_owned(),
            domain: domain.to_owned(),
            cluster,
        })
    }

    /// Fails unless the certificate's name has this authority's domain and cluster.
    pub(crate) fn check(&self, name: &Name, dir: &Path) -> Result<(), AuthorityError> {
        if (&name.domain, name.cluster) == (&self.domain, self.cluster) {
            return Ok(());
        }
        let Self {
            dir: own,
            domain,
            cluster,
        } = self;
        let own = own.display();
        Err(content(
            dir,
            format!("is for {name}, and {own} signs for cluster {cluster} of {domain}"),
        ))
    }

    /// Returns the parameters of an authority's own certificate. They are derived from its name for
    /// each signature, so the certificate need not be parsed.
    fn params(&self, kind: &str) -> CertificateParams {
        let mut params = CertificateParams::default();
        let name = format!(
            "Quorate {kind} of {}, cluster {}",
            self.domain, self.cluster
        );
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        set_validity(&mut params, AUTHORITY_DAYS);
        params
    }

    /// Creates a key and a certificate for a holder, and writes them to its folder, replacing any
    /// earlier ones.
    pub(crate) fn sign(
        &self,
        holder: Holder,
        days: u32,
        dir: &Path,
    ) -> Result<Certificate, AuthorityError> {
        let kind = if holder.listens() { "nodes" } else { "clients" };
        let path = self.dir.join(format!("{kind}.key"));
        let key = fs::read_to_string(&path).map_err(file("read", &path))?;
        let key = KeyPair::from_pem(&key).map_err(|error| content(&path, error))?;
        let issuer = Issuer::new(self.params(kind), key);
        let name = Name {
            domain: self.domain.clone(),
            cluster: self.cluster,
            holder,
        };
        let mut params = CertificateParams::default();
        let uri = name.to_string().as_str().try_into();
        params.subject_alt_names = vec![SanType::URI(uri.map_err(|error| content(dir, error))?)];
        params
            .distinguished_name
            .push(DnType::CommonName, holder.to_string());
        params.extended_key_usages = vec![ExtendedKeyUsagePurpose::ClientAuth];
        if holder.listens() {
            params
                .extended_key_usages
                .push(ExtendedKeyUsagePurpose::ServerAuth);
        }
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, days);
        let own =
            KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(|error| content(dir, error))?;
        let signed = params.signed_by(&own, &issuer);
        let signed = signed.map_err(|error| content(dir, error))?;
        if !dir.exists() {
            let mut private = fs::DirBuilder::new();
            private
                .mode(0o700)
                .create(dir)
                .map_err(file("create", dir))?;
        }
        // Make both new files durable before replacing either, because a key is useless without its
        // certificate.
        let (key, certificate) = (dir.join("key.pem"), dir.join("cert.pem"));
        stage(&key, &own.serialize_pem(), 0o600)?;
        stage(&certificate, &signed.pem(), 0o644)?;
        replace(&key)?;
        replace(&certificate)?;
        for kind in ["nodes.pem", "clients.pem"] {
            let path = self.dir.join(kind);
            let pem = fs::read_to_string(&path).map_err(file("read", &path))?;
            write(&dir.join(kind), &pem, 0o644)?;
        }
        write(&dir.join(REVOKED), &self.lines(REVOKED)?, 0o644)?;
        let certificate = read(dir)?;
        let issued = self.lines(ISSUED)? + &line(&certificate);
        write(&self.dir.join(ISSUED), &issued, 0o644)?;
        Ok(certificate)
    }

    /// Revokes every certificate that was issued to the holder of this folder, and returns their
    /// lines in the list. The updated list is copied into every holder's folder beside the
    /// authority's.
    pub(crate) fn revoke(&self, dir: &Path) -> Result<BTreeSet<String>, AuthorityError> {
        // The certificate in the folder may be missing from the list of issued ones, if it is older
        // than the list or was signed elsewhere.
        let shown = read(dir).ok();
        if let Some(shown) = &shown {
            self.check(&shown.name, dir)?;
        }
        let shown = shown.as_ref().map(line);
        let folder = dir.file_name().unwrap_or_default().to_string_lossy();
        let holder_of = |line: &str| line.split(' ').next().unwrap_or_default().to_owned();
        let is_his = |line: &&str| match &shown {
            Some(shown) => holder_of(line) == holder_of(shown),
            None => holder_of(line).replace('/', "-") == folder,
        };
        let issued = self.lines(ISSUED)? + shown.as_deref().unwrap_or_default();
        let his: BTreeSet<String> = issued.lines().filter(is_his).map(str::to_owned).collect();
        let mut revoked = self.lines(REVOKED)?;
        for line in &his {
            if !revoked.lines().any(|known| known == line) {
                revoked += &format!("{line}\n");
            }
        }
        write(&self.dir.join(REVOKED), &revoked, 0o644)?;
        let beside = self.dir.join("..");
        for entry in fs::read_dir(&beside).map_err(file("read", &beside))? {
            let dir = entry.map_err(file("read", &beside))?.path();
            if dir.join("cert.pem").is_file() {
                write(&dir.join(REVOKED), &revoked, 0o644)?;
            }
        }
        Ok(his)
    }

    /// Reads one of the authority's lists. A missing file counts as an empty list.
    fn lines(&self, list: &str) -> Result<String, AuthorityError> {
        let path = self.dir.join(list);
        match fs::read_to_string(&path) {
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(String::new()),
            read => read.map_err(file("read", &path)),
        }
    }
}

/// Formats a certificate as a line of the lists of issued and revoked certificates.
fn line(certificate: &Certificate) -> String {
    let Certificate {
        name,
        serial,
        until,
        ..
    } = certificate;
    format!("{} {serial} until {}\n", name.holder, Date(*until))
}

/// Reads the certificate in a holder's folder.
pub(crate) fn read(dir: &Path) -> Result<Certificate, AuthorityError> {
    let path = dir.join("cert.pem");
    let pem = fs::read(&path).map_err(file("read", &path))?;
    let der = CertificateDer::from_pem_slice(&pem);
    let der = der.map_err(|_| content(&path, "holds no certificate in PEM form"))?;
    Certificate::read(&der).map_err(|fault| content(&path, fault))
}

/// Makes a certificate valid from shortly before the current time, for this many days.
fn set_validity(params: &mut CertificateParams, days: u32) {
    let (now, epoch) = (
        SystemClock.wall() / 1_000_000_000,
        date_time_ymd(1970, 1, 1),
    );
    params.not_before = epoch + Duration::from_secs(now.saturating_sub(EARLIER));
    params.not_after = epoch + Duration::from_secs(now + DAY * u64::from(days));
}

/// Replaces a file atomically, so that a reader sees either the old or the new content.
fn write(path: &Path, text: &str, mode: u32) -> Result<(), AuthorityError> {
    stage(path, text, mode)?;
    replace(path)
}

/// Writes the new content of a file durably under a temporary name.
fn stage(path: &Path, text: &str, mode: u32) -> Result<(), AuthorityError> {
    let partial = path.with_extension("partial");
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(true).mode(mode);
    let written = options.open(&partial).and_then(|mut file| {
        file.write_all(text.as_bytes())?;
        file.sync_all()
    });
    written.map_err(file("write", &partial))
}

/// Renames the staged content of a file to its final name.
fn replace(path: &Path) -> Result<(), AuthorityError> {
    fs::rename(path.with_extension("partial"), path).map_err(file("write", path))
}
