//! A file in the data folder that records which store the node has found at its store's address.
//!
//! If a node starts while its network file system is unmounted, the record keeps it from creating a new
//! store in the empty mount point. A record that is damaged or is for another address counts as
//! missing.

use std::fs::{self, File};
use std::io::{self, Write};
use std::path::{Path, PathBuf};

use backup::identity::{Found, Identity};
use cold::location::Location;
use xxhash_rust::xxh3::xxh3_64;

pub(crate) const NAME: &str = "cold-store";
const BYTES_MAX: u64 = 1_024;
const OWNED: &str = "no identity\n";

/// The data folder's record of which store the node has found at one address.
pub(crate) struct KnownStore {
    path: PathBuf,
    /// The first line, which has a hash of the address.
    first_line: String,
    saved: Found,
}

impl KnownStore {
    pub(crate) fn read(dir: &Path, address: &str) -> Self {
        // A folder is the same with and without a slash at its end.
        let address = match address.parse() {
            Ok(Location::Folder(folder)) => PathBuf::from_iter(folder.components())
                .display()
                .to_string(),
            _ => address.to_owned(),
        };
        let (path, first_line) = (
            dir.join(NAME),
            format!("address {:016x}\n", xxh3_64(address.as_bytes())),
        );
        let text = crate::config::text::read(&path, BYTES_MAX).unwrap_or_default();
        let saved = match text.strip_prefix(&first_line) {
            Some(OWNED) => Found::Owned,
            rest => (rest.and_then(|rest| Identity::parse(rest.as_bytes())))
                .map_or(Found::Empty, Found::Identified),
        };
        Self {
            path,
            first_line,
            saved,
        }
    }

    /// Returns the number of the store that the folder has used last, at any address. Returns 0 if there is no record.
    pub(crate) fn last_number(dir: &Path) -> u64 {
        let text = crate::config::text::read(&dir.join(NAME), BYTES_MAX).unwrap_or_default();
        let identity = text.split_once('\n').map(|(_, rest)| rest.as_bytes());
        identity.and_then(Identity::parse).map_or(0, |it| it.store)
    }

    pub(crate) const fn found(&self) -> Found {
        self.saved
    }

    pub(crate) fn path(&self) -> &Path {
        &self.path
    }

    /// Replaces the record if it has changed. A record that cannot be written is not tried again.
    pub(crate) fn save(&mut self, found: Found) -> io::Result<()> {
        let second_line = match found {
            _ if found == std::mem::replace(&mut self.saved, found) => return Ok(()),
            Found::Identified(identity) => identity.encode(),
            _ => OWNED.to_owned(),
        };
        let new = self.path.with_extension("new");
        let mut file = wal::private::create(&new)?;
        file.write_all([&*self.first_line, &second_line].concat().as_bytes())?;
        file.sync_all()?;
        fs::rename(&new, &self.path)?;
        File::open(self.path.with_file_name("."))?.sync_all()
    }
}

#[test]
fn a_record_holds_only_for_its_own_address() {
    let dir = tempfile::tempdir().unwrap();
    let found = |address| KnownStore::read(dir.path(), address).found();
    assert_eq!(found("file:///mnt/a"), Found::Empty);
    KnownStore::read(dir.path(), "file:///mnt/a")
        .save(Found::Owned)
        .unwrap();
    assert_eq!(found("file:///mnt/a/"), Found::Owned);
    assert_eq!(found("file:///mnt/b"), Found::Empty);
}
