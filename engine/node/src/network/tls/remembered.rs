//! Stores the revoked certificates that a node knows of in the node's data folder.

use std::path::Path;
use std::sync::PoisonError;

use super::{Tls, Watched};
use crate::config::error::EngineError;
use crate::network::revocations::RevocationFile;

impl Tls {
    /// Revokes the certificates in the file `name` of a data folder, and keeps all revocations in that
    /// file from now on.
    pub(crate) fn remember_revocations(
        &self,
        dir: &Path,
        name: &'static str,
    ) -> Result<(), EngineError> {
        let mut kept = (self.watched.remembered.lock()).unwrap_or_else(PoisonError::into_inner);
        let (file, revoked) = RevocationFile::open(dir, name, str::parse)?;
        self.credentials().revoke(revoked);
        *kept = Some(file);
        drop(kept);
        self.watched.remember()
    }
}

impl Watched {
    /// Writes new revocations to the data folder, if these are a node's certificates.
    pub(super) fn remember(&self) -> Result<(), EngineError> {
        let mut kept = (self.remembered.lock()).unwrap_or_else(PoisonError::into_inner);
        let (count, list) = (self.credentials.revoked(), || {
            self.credentials.revocation_list().to_string()
        });
        kept.as_mut()
            .map_or(Ok(()), |file| file.update(count, list))
    }
}
