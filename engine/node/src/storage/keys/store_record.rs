//! A file in the data folder that records whether one of the node's object stores has unencrypted objects.
//!
//! Finding that out takes a request for each object, so the answer is kept over restarts.

use std::path::{Path, PathBuf};

use shard::metrics::kinds;
use shard::metrics::trouble::Trouble;
use xxhash_rust::xxh3::xxh3_64;

use crate::config::files::replace_file;
use crate::config::text;
use crate::telemetry::notices::TARGET;

const BYTES_MAX: u64 = 64;
const CLEAR: &str = "clear\n";

/// The data folder's record of whether one object store has unencrypted objects.
#[derive(Clone, Debug)]
pub struct StoreRecord {
    dir: PathBuf,
    name: &'static str,
}

impl StoreRecord {
    /// Returns the record about the store in `--cold`.
    pub fn of(dir: &Path) -> Self {
        let (dir, name) = (dir.to_owned(), "cold-encryption");
        Self { dir, name }
    }

    /// Returns the record about the store in `--cold-previous`.
    pub fn of_previous(dir: &Path) -> Self {
        let (dir, name) = (dir.to_owned(), "cold-previous-encryption");
        Self { dir, name }
    }

    /// Returns whether the node has stored or found unencrypted objects, and has not yet seen them encrypted.
    pub fn is_clear(&self) -> bool {
        self.read() == CLEAR
    }

    /// Returns whether the node has checked all objects at this address, and found none in clear.
    pub fn is_encrypted(&self, address: &str) -> bool {
        self.read() == encrypted(address)
    }

    /// Records that the store may have objects in clear.
    pub fn set_clear(&self) {
        self.write(CLEAR);
    }

    /// Records that all objects of the store at this address are encrypted.
    pub fn set_encrypted(&self, address: &str) {
        self.write(&encrypted(address));
    }

    /// If the store may have unencrypted objects, returns the trouble that a node with keys reports from its start on.
    pub fn trouble(&self) -> Option<Trouble> {
        let text =
            "the object store has objects from before the encryption, which this node encrypts";
        let wait = "wait; the time grows with the size of the store";
        (self.is_clear()).then(|| Trouble::failure(kinds::CLEAR_DATA, text.to_owned(), wait))
    }

    fn read(&self) -> String {
        text::read(&self.dir.join(self.name), BYTES_MAX).unwrap_or_default()
    }

    /// Replaces the record. A failure must not stop the node, which may have to start on a full disk.
    fn write(&self, record: &str) {
        if self.read() != record
            && let Err(error) = replace_file(&self.dir, self.name, record)
        {
            log::warn!(target: TARGET, "{error}");
        }
    }
}

fn encrypted(address: &str) -> String {
    format!("encrypted {:016x}\n", xxh3_64(address.as_bytes()))
}
