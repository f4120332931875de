//! The addresses of the replicas under test, together with the TLS certificates for connecting to
//! them.
//!
//! - The load uses a client's certificate. The verification uses a node's, because no other role
//!   may read both the status and the ledger.

use std::io;
use std::ops::Deref;
use std::path::{Path, PathBuf};

use net::tls::credentials::{Credentials, Files};

use crate::basics::error::BenchError;
use crate::nodes::target::Target;

/// The maximum size of a certificate, a key or a file of authorities.
const FILE_BYTES_MAX: u64 = 1 << 20;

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
            load: open(&folder.join("client-bench"))?,
            inspection: open(&folder.join("node-1"))?,
            folder,
        })
    }

    /// Returns the folder with the certificate of the node with this id.
    pub(crate) fn of_node(&self, node: u32) -> PathBuf {
        self.folder.join(format!("node-{node}"))
    }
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
    Credentials::new(&files)
        .map_err(|error| BenchError::io("opening certificates")(io::Error::other(error)))
}

/// The replicas' addresses, and the certificates for them if they use TLS.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Access<'a> {
    pub(crate) target: &'a Target,
    pub(crate) keys: Option<&'a Keys>,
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
