//! Loads TLS certificates from a folder, and reloads them while the process runs.
//!
//! - Changed files take effect within ten seconds. If they do not match each other, the old ones
//!   stay in force and the problem is reported.
//! - The private key is passed only to the TLS library.

use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex, PoisonError, Weak};
use std::thread;
use std::time::Duration;

use net::tls::certificate::Certificate;
use net::tls::credentials::{Credentials, CredentialsError, Files};

use crate::config::clock::SystemClock;

/// How often the files are checked. An error is reported when it is seen twice, because files are
/// replaced one after the other.
const LOOK: Duration = Duration::from_secs(4);
/// The permission bits that a private key must not have: any access for group or others.
const OTHERS: u32 = 0o077;

/// The reason why a folder of certificates cannot be used.
#[derive(Debug, thiserror::Error)]
pub enum TlsError {
    /// A file cannot be read.
    #[error("cannot read {path}: {source}")]
    File {
        /// The path of the file.
        path: PathBuf,
        /// The operating system's error.
        source: std::io::Error,
    },
    /// Users other than the owner have access to the private key.
    #[error("{path} is accessible to users other than its owner (mode {mode:o})")]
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
}

#[derive(Debug)]
struct Watched {
    dir: PathBuf,
    credentials: Arc<Credentials>,
    /// The reason why the files now in the folder could not be loaded, if any.
    trouble: Mutex<Option<String>>,
    /// Dropping this sender ends the watcher thread.
    _alive: Sender<()>,
}

impl Tls {
    /// Reads `cert.pem`, `key.pem`, `nodes.pem` and `clients.pem` from this folder, and
    /// `revoked.txt` if it exists. Only nodes need `clients.pem`.
    ///
    /// # Errors
    /// Returns a `TlsError` if the files cannot be read or used.
    pub fn open(dir: &Path) -> Result<Self, TlsError> {
        let files = read(dir)?;
        let credentials = Credentials::new(&files).map_err(|source| TlsError::Credentials {
            dir: dir.to_owned(),
            source,
        })?;
        let (alive, end) = channel();
        let watched = Arc::new(Watched {
            dir: dir.to_owned(),
            credentials: Arc::new(credentials),
            trouble: Mutex::default(),
            _alive: alive,
        });
        let weak = Arc::downgrade(&watched);
        let thread = thread::Builder::new().name("quorate-tls".to_owned());
        let watch = move || watch(&weak, &end, files);
        thread.spawn(watch).map_err(TlsError::Thread)?;
        Ok(Self { watched })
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
fn watch(watched: &Weak<Watched>, end: &Receiver<()>, mut in_force: Files) {
    let mut seen = None;
    while end.recv_timeout(LOOK) == Err(RecvTimeoutError::Timeout) {
        let Some(watched) = watched.upgrade() else {
            return;
        };
        watched.look(&mut in_force, &mut seen);
    }
}

impl Watched {
    /// Reloads the files if they have changed. `seen` holds the previous check's error, because an
    /// error is reported only when it occurs twice in a row.
    fn look(&self, in_force: &mut Files, seen: &mut Option<String>) {
        let found = match read(&self.dir) {
            Ok(files) if files == *in_force => Ok(()),
            Ok(files) => {
                let now = SystemClock.wall() / 1_000_000_000;
                let exchanged = self.credentials.exchange(&files, now);
                exchanged.map_err(|source| source.to_string()).map(|()| {
                    if files.revoked != in_force.revoked {
                        let count = self.credentials.revoked();
                        log::info!("revoked certificates: {count}; connections that present one are refused");
                    }
                    if files.certificate != in_force.certificate {
                        let certificate = self.credentials.certificate();
                        log::info!("new certificates are in force: {certificate}");
                    }
                    *in_force = files;
                })
            }
            Err(error) => Err(error.to_string()),
        };
        let trouble = found.err();
        let mut told = self.trouble.lock().unwrap_or_else(PoisonError::into_inner);
        if trouble.is_none() || trouble == *seen {
            if let Some(trouble) = trouble.as_ref().filter(|_| *told != trouble) {
                let dir = self.dir.display();
                log::error!(
                    "the certificates in {dir} are invalid, the old ones stay in force: {trouble}"
                );
            }
            told.clone_from(&trouble);
        }
        *seen = trouble;
    }
}

fn read(dir: &Path) -> Result<Files, TlsError> {
    let read = |name: &str| {
        let path = dir.join(name);
        fs::read(&path).map_err(|source| TlsError::File { path, source })
    };
    let path = dir.join("key.pem");
    let mode = fs::metadata(&path).map(|about| about.permissions().mode() & 0o7777);
    if let Ok(mode) = mode
        && mode & OTHERS != 0
    {
        return Err(TlsError::OpenKey { path, mode });
    }
    let read_if_there = |name| match read(name) {
        Err(TlsError::File { source, .. }) if source.kind() == std::io::ErrorKind::NotFound => {
            Ok(None)
        }
        read => read.map(Some),
    };
    Ok(Files {
        certificate: read("cert.pem")?,
        key: read("key.pem")?,
        nodes: read("nodes.pem")?,
        clients: read_if_there("clients.pem")?.unwrap_or_default(),
        revoked: read_if_there("revoked.txt")?,
    })
}
