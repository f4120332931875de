//! Two versions of the program: the older one writes the sessions in snapshots as version 2 and reads no later version.
//!
//! - The rules are the same in both: otherwise the handshake would refuse (`engine::config::RULES`), and there would be
//!   nothing to simulate.
//! - Version 2 is version 3 without a floor for each origin, which exists only for sessions without an origin in groups
//!   other than 0. So the older program's bytes differ from the newer one's only in the version.

/// The place of the version in a snapshot that begins with sessions, and what precedes it.
const MAGIC: &[u8] = b"QSES";
const VERSION_AT: usize = 4;
/// Where the number of floors stands, four bytes.
const FLOORS_AT: usize = 20;
/// What the older program writes, and reads at most.
const OLDER: u8 = 2;
/// What the newer one writes.
pub const NEWER: u32 = 3;

/// What a program can meet at the beginning of a snapshot that the other one wrote.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Met {
    /// The newer program reads what the older one wrote.
    ReadOlder,
    /// The older program does not read what the newer one wrote.
    RefusedNewer,
}

/// A program, and whether it is at the beginning of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Build {
    /// The older one.
    pub is_older: bool,
    is_at_start: bool,
}

impl Build {
    /// A program of this age.
    #[must_use]
    pub fn new(is_older: bool) -> Self {
        Self {
            is_older,
            is_at_start: false,
        }
    }

    /// A snapshot begins.
    pub fn begin(&mut self) {
        self.is_at_start = true;
    }

    /// The next bytes of a snapshot, as this program writes them.
    ///
    /// # Panics
    /// If the older program could not have written them.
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

    /// The next bytes of a snapshot to read; at its beginning, checks whether the other version wrote it.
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
