//! Simulates two versions of Quorate with different snapshot formats, to test rolling upgrades.
//!
//! The older version writes the sessions in a snapshot in format 2, and cannot read a later format.
//!
//! - Both versions apply commands by the same rules. Otherwise the handshake would refuse the
//!   connection (`engine::config::RULES`), and there would be nothing to simulate.
//! - Format 3 adds an eviction floor (the highest evicted session number) for each client identity.
//!   Simulated snapshots have no such floors, so those of the two versions differ only in the format
//!   number.

/// The magic bytes of a snapshot that begins with sessions. The format number follows them.
const MAGIC: &[u8] = b"QSES";
const VERSION_AT: usize = 4;
/// The offset of the four-byte count of eviction floors, each of which is a client identity's
/// highest evicted session number.
const FLOORS_AT: usize = 20;
/// The format that the older version writes, which is also the newest that it reads.
const OLDER: u8 = 2;
/// The format that the newer version writes.
pub const NEWER: u32 = 3;

/// The outcome of reading a snapshot that the other version wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Met {
    /// The newer version read a snapshot of the older one.
    ReadOlder,
    /// The older version refused a snapshot of the newer one.
    RefusedNewer,
}

/// The version that a replica runs, and whether the next piece is the first of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Build {
    /// True for the older version.
    pub is_older: bool,
    is_at_start: bool,
}

impl Build {
    /// Creates the older or the newer version.
    #[must_use]
    pub fn new(is_older: bool) -> Self {
        Self {
            is_older,
            is_at_start: false,
        }
    }

    /// Notes that the next piece is the first of a snapshot.
    pub fn begin(&mut self) {
        self.is_at_start = true;
    }

    /// Rewrites the next piece of a snapshot into this version's format.
    ///
    /// # Panics
    /// Panics if the older version could not have written these bytes.
    pub fn wrote(&mut self, bytes: &mut [u8]) {
        if std::mem::take(&mut self.is_at_start) && self.is_older {
            assert!(bytes.starts_with(MAGIC), "a snapshot begins with sessions");
            assert_eq!(
                bytes[FLOORS_AT..FLOORS_AT + 4],
                [0; 4],
                "version 2 has no floors"
            );
            bytes[VERSION_AT] = OLDER;
        }
    }

    /// Inspects the next piece of a snapshot that is being restored. Returns an outcome if it is
    /// the first piece and the other version wrote it.
    #[must_use]
    pub fn reads(&mut self, bytes: &[u8]) -> Option<Met> {
        if !std::mem::take(&mut self.is_at_start) {
            return None;
        }
        let version = bytes.get(VERSION_AT).copied()?;
        match (self.is_older, version > OLDER) {
            (true, true) => Some(Met::RefusedNewer),
            (false, false) => Some(Met::ReadOlder),
            _ => None,
        }
    }
}
