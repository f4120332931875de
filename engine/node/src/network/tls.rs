//! Loads TLS certificates from a folder, and reloads them while the process runs.
//!
//! - Changed files take effect within ten seconds. If they do not match each other, the old ones
//!   stay in force and the problem is reported.
//! - The thread that watches the files also passes the time to the credentials, so that open
//!   connections close when their certificates expire.
//! - The private key is passed only to the TLS library.

mod ending;
mod folder;
mod remembered;

use std::io::ErrorKind;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::Duration;

use net::tls::certificate::Certificate;
use net::tls::credentials::{Credentials, CredentialsError, Files};
use net::tls::stream::Reception;

use crate::config::clock::SystemClock;
use crate::config::miniature;
use crate::network::revocations::RevocationFile;
use crate::network::tls::folder::Folder;
pub use crate::network::tls::folder::{
    AUTHORITIES_BYTES_MAX, LIST_BYTES_MAX, PEM_BYTES_MAX, certificate_in, certificate_path,
};

/// How often the files are checked. An error is reported only when it is seen twice, because the files are replaced one
/// after the other and may briefly not match.
fn look_every() -> Duration {
    Duration::from_millis(if miniature::is_on() { 250 } else { 4_000 })
}

/// The reason why a folder of certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read or is too long. If the kind of `source` is `InvalidData`, `path` is the
    /// folder, and `source` names a file in it that cannot be used.
    #[error("{}{path}: {source}", if .source.kind() == ErrorKind::InvalidData { "" } else { "cannot read " })]
    File {
        /// The path of the file, or of its folder.
        path: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// The private key's file is writable by its Unix group, or accessible to other users.
    #[error(
        "{path} is accessible to users other than its owner (mode {mode:o}); at most its group may read it"
    )]
    OpenKey {
        /// The path of the key file.
        path: PathBuf,
        /// The key file's permission bits.
        mode: u32,
    },
    /// The files do not form a usable certificate with its key.
    #[error("{dir}: {source}")]
    Credentials {
        /// The folder of the certificates.
        dir: PathBuf,
        /// The problem with the files.
        source: CredentialsError,
    },
    /// The system cannot start the thread that watches the files.
    #[error("the certificates cannot be watched: {0}")]
    Thread(#[source] std::io::Error),
}

/// The certificates of a folder. They are reloaded on change for as long as any clone of this value
/// exists.
#[derive(Clone, Debug)]
pub struct Tls {
    watched: Arc<Watched>,
    /// True while the node that owns these certificates also accepts connections without TLS. The node's own clients
    /// may then connect without TLS too, to reach the nodes that have no certificates yet.
    pub takes_plain: bool,
}

#[derive(Debug)]
struct Watched {
    dir: PathBuf,
    credentials: Arc<Credentials>,
    /// The reason why the files now in the folder could not be loaded, if any.
    trouble: Mutex<Option<String>>,
    /// The file in which a node keeps its revocations.
    remembered: Mutex<Option<RevocationFile>>,
    /// Dropping this sender ends the watcher thread.
    _alive: Sender<()>,
}

impl Tls {
    /// Reads `cert.pem`, `key.pem`, `nodes.pem` and `clients.pem` from this folder, and
    /// `revoked.txt` if it exists. Only nodes need `clients.pem`. In place of the first three, it
    /// also reads `tls.crt`, `tls.key` or `ca.crt`, which are the names in a Kubernetes TLS secret.
    ///
    /// # Errors
    /// Returns a `TlsError` if the files cannot be read or used.
    pub fn open(dir: &Path) -> Result<Self, TlsError> {
        let folder = Folder::new(dir);
        let mut files = folder.read()?;
        let credentials = Credentials::load(&files).or_else(|_| {
            // Read the files once more, because they may have been replaced while they were being read.
            files = folder.read()?;
            Credentials::load(&files).map_err(|unusable| folder.refuse(unusable))
        })?;
        let (alive, end) = channel();
        let watched = Arc::new(Watched {
            dir: dir.to_owned(),
            credentials: Arc::new(credentials),
            trouble: Mutex::default(),
            remembered: Mutex::default(),
            _alive: alive,
        });
        let weak = Arc::downgrade(&watched);
        let thread = thread::Builder::new().name("quorate-tls".to_owned());
        let watch = move || watch(&weak, &end, folder, files);
        thread.spawn(watch).map_err(TlsError::Thread)?;
        Ok(Self {
            watched,
            takes_plain: false,
        })
    }

    /// Returns the TLS configuration of connections to and from the cluster's cores.
    pub fn reception(&self) -> Reception {
        Reception {
            credentials: Arc::clone(self.credentials()),
            takes_plain: self.takes_plain,
        }
    }

    /// The certificate that connections show, and the authorities that they trust.
    #[must_use]
    pub fn credentials(&self) -> &Arc<Credentials> {
        &self.watched.credentials
    }

    /// Returns the certificate that is currently in force.
    #[must_use]
    pub fn certificate(&self) -> Certificate {
        self.watched.credentials.certificate()
    }

    /// Returns the folder of the certificates.
    #[must_use]
    pub fn dir(&self) -> &Path {
        &self.watched.dir
    }

    /// Returns the reason why the files now in the folder could not be loaded, or `None` if they
    /// are in force.
    #[must_use]
    pub fn trouble(&self) -> Option<String> {
        let trouble = self.watched.trouble.lock();
        trouble.unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// Checks the files periodically until the last `Tls` handle is dropped.
fn watch(watched: &Weak<Watched>, end: &Receiver<()>, mut folder: Folder, mut in_force: Files) {
    let mut seen = None;
    while end.recv_timeout(look_every()) == Err(RecvTimeoutError::Timeout) {
        let Some(watched) = watched.upgrade() else {
            return;
        };
        let now = SystemClock.wall() / 1_000_000_000;
        watched.credentials.set_time(now);
        for cause in watched.credentials.take_causes() {
            log::warn!("certificate refused: {cause}");
        }
        folder.look_again();
        let trouble = watched.reload(&folder, &mut in_force, now).err();
        let unwritten = watched.remember().err().map(|error| error.to_string());
        watched.report(trouble.or(unwritten), &mut seen);
    }
}

impl Watched {
    /// Reloads the files if they have changed.
    fn reload(&self, folder: &Folder, in_force: &mut Files, now: u64) -> Result<(), String> {
        let files = folder.read().map_err(|error| {
            // Apply the revocation list even while another file in the folder is unusable.
            if let Ok(revoked) = folder.read_revoked() {
                let old = in_force.clone();
                // Ignore an error here, because the error that this function returns already reports the folder.
                let _ = self.credentials.reload(&Files { revoked, ..old }, now);
            }
            error.to_string()
        })?;
        if files == *in_force {
            return Ok(());
        }
        let reloaded = self.credentials.reload(&files, now);
        reloaded.map_err(|unusable| folder.describe(&unusable))?;
        if files.revoked != in_force.revoked {
            let count = self.credentials.revoked();
            log::info!("revoked certificates: {count}; connections that present one are refused");
        }
        if files.certificate != in_force.certificate {
            let certificate = self.credentials.certificate();
            log::info!("new certificates are in force: {certificate}");
        }
        if (&files.nodes, &files.clients) != (&in_force.nodes, &in_force.clients) {
            log::info!("new authorities are in force; connections that need a removed one end");
        }
        *in_force = files;
        Ok(())
    }

    /// Records the result of a reload. `seen` holds the error of the previous reload, because an error is reported only
    /// when it occurs twice in a row.
    fn report(&self, trouble: Option<String>, seen: &mut Option<String>) {
        let mut reported = self.trouble.lock().unwrap_or_else(PoisonError::into_inner);
        if trouble.is_none() || trouble == *seen {
            if let Some(trouble) = trouble.as_ref().filter(|_| *reported != trouble) {
                let dir = self.dir.display();
                log::error!(
                    "the certificates in {dir} are invalid, the old ones stay in force: {trouble}"
                );
            }
            reported.clone_from(&trouble);
        }
        *seen = trouble;
    }
}
