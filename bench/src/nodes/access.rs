//! The addresses of the replicas under test, together with the TLS certificates for connecting to
//! them.
//!
//! - The load uses a client's certificate. The verification uses a node's, because no other role
//!   may read both the status and the ledger.

use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};

use engine::tls::Tls;
use net::tls::credentials::{Credentials, Files};

use crate::basics::error::BenchError;
use crate::nodes::target::Target;

/// The maximum size of a file with a certificate, a key or CA certificates.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// The folder with the load's client certificate, which is issued to the name `bench`.
const CLIENT_FOLDER: &str = "client-bench";

/// A function that makes the certificates of a run, given a folder, the cluster id and the number
/// of nodes. It must create the subfolders `node-1`, `node-2` and so on, and `client-bench`, each
/// with the files that `quorate start --tls` expects.
pub type Certify<'a> = &'a dyn Fn(&Path, u64, u32) -> io::Result<()>;

/// The certificates that a run uses for its replicas.
#[derive(Debug)]
pub(crate) struct Keys {
    folder: PathBuf,
    pub(crate) load: Credentials,
    pub(crate) inspection: Credentials,
}

impl Keys {
    /// Creates the certificates in this folder.
    pub(crate) fn new(
        certify: Certify,
        folder: PathBuf,
        cluster: u64,
        nodes: u32,
    ) -> Result<Self, BenchError> {
        certify(&folder, cluster, nodes).map_err(BenchError::io("making certificates"))?;
        Ok(Self {
            load: open(&folder.join(CLIENT_FOLDER))?,
            inspection: open(&folder.join("node-1"))?,
            folder,
        })
    }

    /// Returns the folder with the certificate of the node with this id.
    pub(crate) fn of_node(&self, node: u32) -> PathBuf {
        self.folder.join(format!("node-{node}"))
    }
}

/// Opens a folder of certificates for a client of the engine.
pub(crate) fn tls(folder: &Path) -> Result<Tls, BenchError> {
    Tls::open(folder).map_err(unusable)
}

fn unusable(error: impl std::error::Error + Send + Sync + 'static) -> BenchError {
    BenchError::io("opening certificates")(io::Error::other(error))
}

fn open(folder: &Path) -> Result<Credentials, BenchError> {
    let read = |name| {
        let path = folder.join(name);
        wal::whole_file::read(&path, FILE_BYTES_MAX).map_err(BenchError::file("reading", &path))
    };
    let files = Files {
        certificate: read("cert.pem")?,
        key: read("key.pem")?,
        nodes: read("nodes.pem")?,
        clients: read("clients.pem")?,
        revoked: None,
    };
    Credentials::new(&files).map_err(unusable)
}

/// The replicas' addresses, and the certificates for them if they use TLS.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Access<'a> {
    pub(crate) target: &'a Target,
    pub(crate) keys: Option<&'a Keys>,
}

impl Access<'_> {
    /// Returns the client name that identifies the load generator in the ledger's rules.
    pub(crate) fn client_name(&self) -> &'static str {
        self.keys.map_or("local", |_| "bench")
    }

    /// Returns the certificates of the load's ledger clients, if the cluster has TLS.
    pub(crate) fn client_tls(&self) -> Result<Option<Tls>, BenchError> {
        let folder = self.keys.map(|keys| keys.folder.join(CLIENT_FOLDER));
        folder.as_deref().map(tls).transpose()
    }
}

impl<'a> From<&'a Target> for Access<'a> {
    fn from(target: &'a Target) -> Self {
        Self { target, keys: None }
    }
}

impl Deref for Access<'_> {
    type Target = Target;

    fn deref(&self) -> &Target {
        self.target
    }
}
