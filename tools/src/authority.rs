//! The certificate authorities of a cluster, or of a bank's regions, and the certificates that they
//! sign.
//!
//! There are two authorities: one signs for holders that accept connections, and one for clients.
//! Each *holder* (a node, client, auditor, operator or region) gets a folder for `--tls`.
//!
//! ```text
//! OUT/authority/   name nodes.pem nodes.key clients.pem clients.key issued.txt revoked.txt lock
//! OUT/node-1/      cert.pem key.pem nodes.pem clients.pem revoked.txt
//! ```
//!
//! - The authority's folder is never copied to a node.
//! - Private keys are readable only by their owner, and are never printed.
//! - Files are replaced one at a time by renaming. A running node loads them once they match each
//!   other.
//! - An open `Authority` holds an exclusive lock, so commands that run at the same time take turns.
//! - A certificate is in `issued.txt` before its holder has it, so that it can always be revoked.

use std::collections::BTreeSet;
use std::fs::{self, File, OpenOptions};
use std::io::{self, Write};
use std::os::unix::fs::{DirBuilderExt, OpenOptionsExt};
use std::path::{Path, PathBuf};
use std::time::Duration;

use engine::clock::SystemClock;
use engine::tls::{
    AUTHORITIES_BYTES_MAX, LIST_BYTES_MAX, PEM_BYTES_MAX, TlsError, certificate_in,
    certificate_path,
};
use net::tls::certificate::Certificate;
use net::tls::credentials::end_of_authorities;
use net::tls::fault::Date;
use net::tls::name::{Holder, Name};
use net::tls::revoked::Revoked;
use rcgen::{
    BasicConstraints, CertificateParams, DnType, ExtendedKeyUsagePurpose, IsCa, Issuer, KeyPair,
    KeyUsagePurpose, PKCS_ECDSA_P256_SHA256, SanType, date_time_ymd,
};

const DAY: u64 = 86_400;
const AUTHORITY_DAYS: u32 = 3_650;
/// The number of seconds by which a certificate is backdated, to allow for clock skew.
const EARLIER: u64 = 300;
/// The file that holds the authority's domain and cluster number.
const NAME: &str = "name";
const NAME_BYTES_MAX: u64 = 1 << 10;
/// The empty file on which commands take their lock.
const LOCK: &str = "lock";
/// The files that list all issued and all revoked certificates, one per line.
const ISSUED: &str = "issued.txt";
pub(crate) const REVOKED: &str = "revoked.txt";

/// The reason why a certificate could not be created or read.
#[derive(Debug, thiserror::Error)]
pub(crate) enum AuthorityError {
    #[error("cannot {action} {path}: {source}")]
    File {
        action: &'static str,
        path: PathBuf,
        source: io::Error,
    },
    /// The existing files are not an authority's, or are damaged.
    #[error("{path}: {what}")]
    Content { path: PathBuf, what: String },
    /// A holder's certificate cannot be read.
    #[error(transparent)]
    Holder(#[from] TlsError),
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
#[derive(Debug)]
pub(crate) struct Authority {
    dir: PathBuf,
    pub(crate) domain: String,
    pub(crate) cluster: u64,
    _lock: File,
}

impl Authority {
    /// Creates both authorities in a folder that does not exist yet. The folder appears complete or
    /// not at all.
    pub(crate) fn create(dir: &Path, domain: &str, cluster: u64) -> Result<Self, AuthorityError> {
        let parent = parent_of(dir);
        fs::create_dir_all(parent).map_err(file("create", parent))?;
        let partial = dir.with_extension(format!("partial-{:x}", SystemClock.wall()));
        create_private(&partial)?;
        let create = || {
            let authority = Self {
                dir: dir.to_owned(),
                domain: domain.to_owned(),
                cluster,
                _lock: lock(&partial)?,
            };
            authority.generate(&partial)?;
            // A rename does not replace a folder that has files, so only one of two concurrent commands succeeds.
            fs::rename(&partial, dir).map_err(file("create", dir))?;
            sync(parent).map(|()| authority)
        };
        // No certificate depends on these keys yet, so they can be removed safely.
        create().inspect_err(|_| drop(fs::remove_dir_all(&partial)))
    }

    /// Writes the keys, the certificates and the name of new authorities into `dir`.
    fn generate(&self, dir: &Path) -> Result<(), AuthorityError> {
        for kind in ["nodes", "clients"] {
            let key = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256)
                .map_err(|error| content(dir, error))?;
            let mut params = self.params(kind);
            params.subject_alt_names = vec![uri(&format!("spiffe://{}", self.domain), dir)?];
            set_validity(&mut params, AUTHORITY_DAYS, u64::MAX);
            let certificate = params.self_signed(&key);
            let certificate = certificate.map_err(|error| content(dir, error))?;
            write(
                &dir.join(format!("{kind}.key")),
                &key.serialize_pem(),
                0o600,
            )?;
            write(&dir.join(format!("{kind}.pem")), &certificate.pem(), 0o644)?;
        }
        let name = format!("{} {}\n", self.domain, self.cluster);
        write(&dir.join(NAME), &name, 0o644)
    }

    /// Opens the authorities that were created in this folder, and waits until no other command has
    /// them open.
    pub(crate) fn open(dir: &Path) -> Result<Self, AuthorityError> {
        let path = dir.join(NAME);
        let name = text(&path, NAME_BYTES_MAX)?;
        let parts = name.trim().split_once(' ');
        let parts = parts.and_then(|(domain, cluster)| Some((domain, cluster.parse().ok()?)));
        let (domain, cluster) =
            parts.ok_or_else(|| content(&path, "expected a domain and the number of a cluster"))?;
        Ok(Self {
            dir: dir.to_owned(),
            domain: domain.to_owned(),
            cluster,
            _lock: lock(dir)?,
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
            ..
        } = self;
        let own = own.display();
        Err(content(
            dir,
            format!("is for {name}, and {own} signs for cluster {cluster} of {domain}"),
        ))
    }

    /// Returns the parameters of an authority's own certificate. They are rebuilt from the authority's name whenever it
    /// signs, so that its certificate need not be parsed.
    fn params(&self, kind: &str) -> CertificateParams {
        let mut params = CertificateParams::default();
        let name = format!(
            "Quorate {kind} of {}, cluster {}",
            self.domain, self.cluster
        );
        params.distinguished_name.push(DnType::CommonName, name);
        params.is_ca = IsCa::Ca(BasicConstraints::Constrained(0));
        params.key_usages = vec![KeyUsagePurpose::KeyCertSign, KeyUsagePurpose::CrlSign];
        params
    }

    /// Creates a key and a certificate for a holder. The certificate follows the X509-SVID standard,
    /// and expires no later than its authority.
    fn issue(
        &self,
        holder: Holder,
        days: u32,
    ) -> Result<(KeyPair, rcgen::Certificate), AuthorityError> {
        let (kind, root) = match holder.listens() {
            true => ("nodes", "nodes.pem"),
            false => ("clients", "clients.pem"),
        };
        let path = self.dir.join(root);
        let end = end_of_authorities(text(&path, AUTHORITIES_BYTES_MAX)?.as_bytes(), root);
        let end = end.map_err(|error| content(&self.dir, error))?;
        if end <= SystemClock.wall() / 1_000_000_000 {
            let what = format!(
                "this authority ended on {}; create a new one with quorate cert new",
                Date(end)
            );
            return Err(content(&path, what));
        }
        let path = self.dir.join(format!("{kind}.key"));
        let failed = |error: rcgen::Error| content(&path, error);
        let key = KeyPair::from_pem(&text(&path, PEM_BYTES_MAX)?).map_err(failed)?;
        let name = Name {
            domain: self.domain.clone(),
            cluster: self.cluster,
            holder,
        };
        let mut params = CertificateParams::default();
        params.subject_alt_names = vec![uri(&name.to_string(), &self.dir)?];
        if let Holder::Node(id) = holder {
            params
                .subject_alt_names
                .extend(host_names(id, &self.domain));
        }
        params
            .distinguished_name
            .push(DnType::CommonName, holder.to_string());
        params.is_ca = IsCa::ExplicitNoCa;
        params.key_usages = vec![KeyUsagePurpose::DigitalSignature];
        // X509-SVID requires both usages. The holder's role still decides whether it may listen.
        params.extended_key_usages = vec![
            ExtendedKeyUsagePurpose::ClientAuth,
            ExtendedKeyUsagePurpose::ServerAuth,
        ];
        params.use_authority_key_identifier_extension = true;
        set_validity(&mut params, days, end);
        let own = KeyPair::generate_for(&PKCS_ECDSA_P256_SHA256).map_err(failed)?;
        let signed = params.signed_by(&own, &Issuer::new(self.params(kind), key));
        Ok((own, signed.map_err(failed)?))
    }

    /// Creates a key and a certificate for a holder, and writes them to its folder, replacing any
    /// earlier ones.
    pub(crate) fn sign(
        &self,
        holder: Holder,
        days: u32,
        dir: &Path,
    ) -> Result<Certificate, AuthorityError> {
        let (own, signed) = self.issue(holder, days)?;
        let issued = Certificate::read(signed.der());
        let issued = issued.map_err(|fault| content(&self.dir, fault.in_file()))?;
        let mut copies = vec![(REVOKED, self.lines(REVOKED)?)];
        for name in ["nodes.pem", "clients.pem"] {
            copies.push((name, text(&self.dir.join(name), AUTHORITIES_BYTES_MAX)?));
        }
        self.write_list(ISSUED, &(self.lines(ISSUED)? + &line(&issued)))?;
        if !dir.exists() {
            create_private(dir)?;
        }
        for (name, text) in copies {
            write(&dir.join(name), &text, 0o644)?;
        }
        // Make both new files durable before replacing either, because a key is useless without its
        // certificate.
        let (key, certificate) = (dir.join("key.pem"), dir.join("cert.pem"));
        stage(&key, &own.serialize_pem(), 0o600)?;
        stage(&certificate, &signed.pem(), 0o644)?;
        replace(&key)?;
        replace(&certificate)?;
        sync(dir)?;
        Ok(issued)
    }

    /// Returns the lines of `issued.txt` for all certificates that were issued to the holder of this folder. Fails if
    /// there are none.
    pub(crate) fn issued_to(&self, dir: &Path) -> Result<BTreeSet<String>, AuthorityError> {
        // The certificate in the folder may be missing from the list of issued ones, if it is older
        // than the list or was signed elsewhere.
        let shown = certificate_in(dir).ok();
        if let Some(shown) = &shown {
            self.check(&shown.name, dir)?;
        }
        let shown = shown.as_ref().map(line);
        let folder = dir.file_name().unwrap_or_default().to_string_lossy();
        let holder_of = |line: &str| line.split(' ').next().unwrap_or_default().to_owned();
        let is_his = |line: &&str| match &shown {
            Some(shown) => holder_of(line) == holder_of(shown),
            None => !line.is_empty() && holder_of(line).replace('/', "-") == folder,
        };
        let issued = self.lines(ISSUED)? + shown.as_deref().unwrap_or_default();
        let his: BTreeSet<String> = issued.lines().filter(is_his).map(str::to_owned).collect();
        match his.is_empty() {
            true => Err(content(
                dir,
                "this authority has never issued a certificate to that holder",
            )),
            false => Ok(his),
        }
    }

    /// Fails if the certificate in this folder is revoked.
    pub(crate) fn refuse_revoked(&self, dir: &Path) -> Result<(), AuthorityError> {
        let shown = line(&certificate_in(dir)?);
        let is_it = |known: &str| known.split(' ').take(2).eq(shown.split(' ').take(2));
        match self.lines(REVOKED)?.lines().any(is_it) {
            true => Err(content(
                dir,
                "its certificate is revoked; leave this folder out, or renew it alone to admit its holder again",
            )),
            false => Ok(()),
        }
    }

    /// Revokes every certificate that was issued to the holder of this folder, and returns their lines in the list.
    ///
    /// The updated list is copied into the holders' folders that lie next to the authority's folder and belong to this
    /// authority.
    pub(crate) fn revoke(&self, dir: &Path) -> Result<BTreeSet<String>, AuthorityError> {
        let his = self.issued_to(dir)?;
        let mut revoked = self.lines(REVOKED)?;
        for line in &his {
            if !revoked.lines().any(|known| known == line) {
                revoked += &format!("{line}\n");
            }
        }
        // Validate the list first. One bad line would make the nodes reject the whole list, and so revoke nothing.
        let parsed = revoked.parse::<Revoked>();
        parsed.map_err(|error| content(&self.dir.join(REVOKED), error))?;
        self.write_list(REVOKED, &revoked)?;
        let beside = self.dir.join("..");
        for entry in fs::read_dir(&beside).map_err(file("read", &beside))? {
            let dir = entry.map_err(file("read", &beside))?.path();
            let is_foreign = |shown: Certificate| self.check(&shown.name, &dir).is_err();
            if certificate_path(&dir).is_file() && !certificate_in(&dir).is_ok_and(is_foreign) {
                write(&dir.join(REVOKED), &revoked, 0o644)?;
            }
        }
        Ok(his)
    }

    /// Reads one of the authority's lists, and adds a final line break if it lacks one. A missing
    /// file counts as an empty list.
    fn lines(&self, list: &str) -> Result<String, AuthorityError> {
        match text(&self.dir.join(list), LIST_BYTES_MAX) {
            Err(AuthorityError::File { source, .. })
                if source.kind() == io::ErrorKind::NotFound =>
            {
                Ok(String::new())
            }
            Ok(text) if !text.is_empty() && !text.ends_with('\n') => Ok(text + "\n"),
            read => read,
        }
    }

    /// Replaces one of the authority's lists, unless the new list is too long to be read back.
    fn write_list(&self, list: &str, lines: &str) -> Result<(), AuthorityError> {
        let path = self.dir.join(list);
        if lines.len() as u64 > LIST_BYTES_MAX {
            let most = LIST_BYTES_MAX >> 20;
            let what = format!(
                "would be longer than {most} MiB; delete the lines of certificates that have ended"
            );
            return Err(content(&path, what));
        }
        write(&path, lines, 0o644)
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

/// Returns the names under which HTTP clients accept a node's certificate. Quorate ignores them.
fn host_names(node: u32, domain: &str) -> impl Iterator<Item = SanType> {
    let names = [
        format!("node-{node}.{domain}"),
        format!("quorate.{domain}"),
        "localhost".to_owned(),
    ];
    let names = names.into_iter().filter_map(|name| name.try_into().ok());
    names
        .map(SanType::DnsName)
        .chain([SanType::IpAddress([127, 0, 0, 1].into())])
}

fn uri(text: &str, dir: &Path) -> Result<SanType, AuthorityError> {
    let uri = text.try_into().map(SanType::URI);
    uri.map_err(|error| content(dir, error))
}

/// Sets a certificate's validity. It begins shortly before now and lasts this many days, but not beyond the time `end`.
fn set_validity(params: &mut CertificateParams, days: u32, end: u64) {
    let (now, epoch) = (
        SystemClock.wall() / 1_000_000_000,
        date_time_ymd(1970, 1, 1),
    );
    params.not_before = epoch + Duration::from_secs(now.saturating_sub(EARLIER));
    params.not_after = epoch + Duration::from_secs(end.min(now + DAY * u64::from(days)));
}

fn text(path: &Path, bytes_max: u64) -> Result<String, AuthorityError> {
    let bytes = wal::whole_file::read(path, bytes_max).map_err(file("read", path))?;
    String::from_utf8(bytes).map_err(|_| content(path, "is not text in UTF-8"))
}

/// Waits for the lock of the authority in this folder. Closing the returned file releases it.
fn lock(dir: &Path) -> Result<File, AuthorityError> {
    let path = dir.join(LOCK);
    let mut options = OpenOptions::new();
    options.write(true).create(true).truncate(false).mode(0o600);
    let locked = (options.open(&path)).and_then(|lock| lock.lock().map(|()| lock));
    locked.map_err(file("lock", &path))
}

fn create_private(dir: &Path) -> Result<(), AuthorityError> {
    let created = fs::DirBuilder::new().mode(0o700).create(dir);
    created.map_err(file("create", dir))?;
    sync(parent_of(dir))
}

fn parent_of(path: &Path) -> &Path {
    let parent = path.parent().filter(|parent| *parent != Path::new(""));
    parent.unwrap_or(Path::new("."))
}

/// Fsyncs a folder, which makes its entries durable.
fn sync(dir: &Path) -> Result<(), AuthorityError> {
    let synced = File::open(dir).and_then(|dir| dir.sync_all());
    synced.map_err(file("sync", dir))
}

/// Replaces a file atomically and durably, so that a reader sees either the old or the new content.
fn write(path: &Path, text: &str, mode: u32) -> Result<(), AuthorityError> {
    stage(path, text, mode)?;
    replace(path)?;
    sync(parent_of(path))
}

/// Writes the new content of a file durably under a temporary name.
fn stage(path: &Path, text: &str, mode: u32) -> Result<(), AuthorityError> {
    let partial = path.with_extension("partial");
    // A file left by an interrupted command could have wider permissions. If it cannot be removed, the creation
    // below fails.
    let _ = fs::remove_file(&partial);
    let mut options = OpenOptions::new();
    options.write(true).create_new(true).mode(mode);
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
