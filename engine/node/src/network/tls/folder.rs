//! Finds and reads the files in a folder of certificates, each up to a limit of size.
//!
//! A file that is missing under its usual name is looked for under the name that it has in a
//! Kubernetes TLS secret. Symbolic links are followed at every read, so a secret's update is seen.

use std::fs;
use std::io::{self, ErrorKind};
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};

use net::tls::certificate::Certificate;
use net::tls::credentials::{Files, Unusable, first_certificate};

use crate::network::tls::TlsError;

/// The maximum size of a certificate with its chain, and of a private key. A longer chain would not
/// fit into a TLS handshake.
pub const PEM_BYTES_MAX: u64 = 64 << 10;
/// The maximum size of a file of authorities.
pub const AUTHORITIES_BYTES_MAX: u64 = 1 << 20;
/// The maximum size of a list of certificates, which has room for 100,000 lines.
pub const LIST_BYTES_MAX: u64 = 16 << 20;
/// The permission bits that a private key's file must not have. The file's Unix group may read it,
/// because that is how Kubernetes gives a secret to a process that is not root.
const OTHERS: u32 = 0o037;

const REVOKED: &str = "revoked.txt";
/// The names of the certificate, the key, the nodes' authorities and the clients' authorities.
const USUAL: [&str; 4] = ["cert.pem", "key.pem", "nodes.pem", "clients.pem"];
/// The names that the first three files have in a Kubernetes TLS secret.
///
/// `ca.crt` does not also replace `clients.pem`, because anyone who may request a client certificate could then request
/// a node certificate.
const OF_SECRET: [&str; 3] = ["tls.crt", "tls.key", "ca.crt"];

/// A folder of certificates, and the names that its files have.
#[derive(Clone, Debug)]
pub(super) struct Folder {
    dir: PathBuf,
    names: [&'static str; 4],
}

impl Folder {
    pub(super) fn new(dir: &Path) -> Folder {
        let mut folder = Folder {
            dir: dir.to_owned(),
            names: USUAL,
        };
        for (at, name) in OF_SECRET.into_iter().enumerate() {
            if !folder.has(USUAL[at]) && folder.has(name) {
                folder.names[at] = name;
            }
        }
        folder
    }

    fn has(&self, name: &str) -> bool {
        self.dir.join(name).symlink_metadata().is_ok()
    }

    /// Switches from a file's Kubernetes name to its usual name once a file with the usual name exists.
    /// It never switches back, because `ca.crt` may trust more certificate authorities than a file that
    /// has gone missing.
    pub(super) fn look_again(&mut self) {
        for (at, name) in USUAL.into_iter().enumerate() {
            if self.has(name) {
                self.names[at] = name;
            }
        }
    }

    pub(super) fn read(&self) -> Result<Files, TlsError> {
        let [certificate, key, nodes, clients] = self.names;
        let certificate = self.read_file(certificate, PEM_BYTES_MAX)?;
        let path = self.dir.join(key);
        let key = self.read_file(key, PEM_BYTES_MAX)?;
        let mode = fs::metadata(&path).map(|about| about.permissions().mode() & 0o7777);
        if let Ok(mode) = mode
            && mode & OTHERS != 0
        {
            return Err(TlsError::OpenKey { path, mode });
        }
        let clients = self.read_if_there(clients, AUTHORITIES_BYTES_MAX)?;
        Ok(Files {
            certificate,
            key,
            nodes: self.read_file(nodes, AUTHORITIES_BYTES_MAX)?,
            clients: clients.unwrap_or_default(),
            revoked: self.read_revoked()?,
        })
    }

    pub(super) fn read_revoked(&self) -> Result<Option<Vec<u8>>, TlsError> {
        self.read_if_there(REVOKED, LIST_BYTES_MAX)
    }

    fn read_file(&self, name: &str, bytes_max: u64) -> Result<Vec<u8>, TlsError> {
        let path = self.dir.join(name);
        wal::whole_file::read(&path, bytes_max).map_err(|source| TlsError::File { path, source })
    }

    /// Reads a file that may be absent. A link that leads nowhere is an error, not an absence.
    fn read_if_there(&self, name: &str, bytes_max: u64) -> Result<Option<Vec<u8>>, TlsError> {
        match self.read_file(name, bytes_max) {
            Err(TlsError::File { source, .. })
                if source.kind() == ErrorKind::NotFound && !self.has(name) =>
            {
                Ok(None)
            }
            read => read.map(Some),
        }
    }

    /// Returns the text of a failure, with the names that the files have in this folder.
    pub(super) fn describe(&self, unusable: &Unusable) -> String {
        let renamed = USUAL.into_iter().zip(self.names);
        renamed.fold(unusable.to_string(), |text, (usual, name)| {
            text.replace(usual, name)
        })
    }

    /// Converts a failure to a `TlsError`. The result is `Credentials` if that variant's message describes the failure
    /// completely. Otherwise it is `File`, with the full description.
    pub(super) fn refuse(&self, unusable: Unusable) -> TlsError {
        let (dir, text) = (self.dir.clone(), self.describe(&unusable));
        if text == unusable.error.to_string() {
            let source = unusable.error;
            return TlsError::Credentials { dir, source };
        }
        let source = io::Error::new(ErrorKind::InvalidData, text);
        TlsError::File { path: dir, source }
    }
}

/// Returns the path of the certificate in this folder: `cert.pem`, or `tls.crt` if only that exists.
#[must_use]
pub fn certificate_path(dir: &Path) -> PathBuf {
    dir.join(Folder::new(dir).names[0])
}

/// Reads the certificate in this folder without verifying it. It needs none of the other files.
///
/// # Errors
/// Returns a `TlsError` if the file cannot be read or parsed.
pub fn certificate_in(dir: &Path) -> Result<Certificate, TlsError> {
    let folder = Folder::new(dir);
    let pem = folder.read_file(folder.names[0], PEM_BYTES_MAX)?;
    first_certificate(&pem).map_err(|error| folder.refuse(error.into()))
}
