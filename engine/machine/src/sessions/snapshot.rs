//! Encodes and restores the session table, which precedes the inner state machine's data in a
//! snapshot.
//!
//! The format is described in `docs/internals/formats-shard.md` under "Sessions".
//!
//! - Two replicas at the same index write the same bytes.
//! - The older versions can still be read. Version 1 has no client identities, and version 2 has a
//!   single eviction floor (highest evicted session number) for all of them.
//! - Every length is checked against its limit before memory is allocated for it.

use std::collections::BTreeMap;

use zerocopy::little_endian::{U32, U64, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::sessions::table::{Entry, Table};
use crate::sessions::{FLOORS_MAX, KEPT_BYTES_MAX, SESSIONS_MAX};
use crate::state_machine::RestoreError;

const MAGIC: [u8; 4] = *b"QSES";
const VERSION: u32 = 3;
/// The oldest format version that can be read.
const VERSION_MIN: u32 = 1;

#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct Head {
    magic: [u8; 4],
    version: U32,
    given: U32,
    floor: U32,
    count: U32,
    /// The number of client identities that have their own eviction floor (highest evicted session
    /// number). It is zero before version 3.
    floors: U32,
}

/// The highest number of an evicted session of one client identity.
#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct Floor {
    origin: U32,
    session: U32,
}

#[derive(FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
struct Row {
    client: U128,
    session: U32,
    request: U32,
    used_at: U64,
    reply_bytes: U32,
    /// The client identity of the session. It is zero in version 1.
    origin: U32,
}

const HEAD_BYTES: usize = size_of::<Head>();
const ROW_BYTES: usize = size_of::<Row>();
const FLOOR_BYTES: usize = size_of::<Floor>();
const _: () = assert!(HEAD_BYTES == 24 && ROW_BYTES == 40 && FLOOR_BYTES == 8);

/// Encodes a session table for a snapshot.
pub(crate) fn encode(table: &Table) -> Vec<u8> {
    let entries = table.in_order();
    let head = Head {
        magic: MAGIC,
        version: VERSION.into(),
        given: table.given().into(),
        floor: table.floor().into(),
        count: (entries.len() as u32).into(),
        floors: (table.floors().len() as u32).into(),
    };
    let mut bytes = head.as_bytes().to_vec();
    for (&origin, &session) in table.floors() {
        let floor = Floor {
            origin: origin.into(),
            session: session.into(),
        };
        bytes.extend_from_slice(floor.as_bytes());
    }
    for (client, entry) in entries {
        let row = Row {
            client: client.into(),
            session: entry.session.into(),
            request: entry.request.into(),
            used_at: entry.used_at.into(),
            reply_bytes: (entry.reply.len() as u32).into(),
            origin: entry.origin.into(),
        };
        bytes.extend_from_slice(row.as_bytes());
        bytes.extend_from_slice(&entry.reply);
    }
    bytes
}

/// The parsed head of an encoded session table.
#[derive(Clone, Copy, Debug)]
struct Begun {
    version: u32,
    given: u32,
    floor: u32,
    count: usize,
    floors: usize,
}

/// An incremental parser that restores a session table from the pieces of a snapshot.
#[derive(Debug, Default)]
pub struct Restoring {
    held: Vec<u8>,
    offset: u64,
    begun: Option<Begun>,
    floors: BTreeMap<u32, u32>,
    entries: Vec<(u128, Entry)>,
    done: bool,
}

impl Restoring {
    /// Returns whether the entire table has been read.
    #[must_use]
    pub fn is_done(&self) -> bool {
        self.done
    }

    /// Parses the next piece of a snapshot, and returns the part of it that follows the session
    /// table.
    ///
    /// # Errors
    /// If the table has an unsupported version, is malformed, or has too many sessions.
    pub fn take<'a>(
        &mut self,
        piece: &'a [u8],
        table: &mut Table,
    ) -> Result<&'a [u8], RestoreError> {
        let mut rest = piece;
        while !self.done {
            let wanted = self.wanted()?;
            let missing = wanted - self.held.len();
            let (taken, behind) = rest.split_at(missing.min(rest.len()));
            self.held.extend_from_slice(taken);
            rest = behind;
            if self.held.len() < wanted {
                break;
            }
            self.step(table)?;
        }
        Ok(rest)
    }

    /// Returns the size in bytes of the next item to parse, which is the head, the list of floors,
    /// or a row. Once a row's fixed part has arrived, the size includes its reply.
    fn wanted(&self) -> Result<usize, RestoreError> {
        let Some(begun) = self.begun else {
            return Ok(HEAD_BYTES);
        };
        if self.floors.len() < begun.floors {
            return Ok(begun.floors * FLOOR_BYTES);
        }
        let Ok((row, _)) = Row::ref_from_prefix(&self.held) else {
            return Ok(ROW_BYTES);
        };
        let reply = row.reply_bytes.get() as usize;
        if reply > KEPT_BYTES_MAX || begun.version < 2 && row.origin.get() != 0 {
            return Err(RestoreError::Malformed(self.offset));
        }
        Ok(ROW_BYTES + reply)
    }

    fn step(&mut self, table: &mut Table) -> Result<(), RestoreError> {
        let malformed = RestoreError::Malformed(self.offset);
        if self.begun.is_none() {
            let head = Head::ref_from_bytes(&self.held).map_err(|_| malformed)?;
            self.begin(*head, table.entries_max())?;
            return self.finish(table, malformed);
        }
        if self.floors.len() < self.begun.map_or(0, |begun| begun.floors) {
            self.take_floors().ok_or(malformed)?;
            return self.finish(table, malformed);
        }
        let (row, reply) = Row::ref_from_prefix(&self.held).map_err(|_| malformed)?;
        if reply.len() < row.reply_bytes.get() as usize {
            // Only the fixed part of the row has arrived, and its reply comes next.
            return Ok(());
        }
        let entry = Entry::new(
            row.session.get(),
            row.request.get(),
            row.origin.get(),
            row.used_at.get(),
            reply.to_vec(),
        );
        self.entries.push((row.client.get(), entry));
        self.offset += self.held.len() as u64;
        self.held.clear();
        self.finish(table, malformed)
    }

    fn begin(&mut self, head: Head, count_max: usize) -> Result<(), RestoreError> {
        let malformed = RestoreError::Malformed(self.offset);
        if head.magic != MAGIC {
            return Err(malformed);
        }
        let version = head.version.get();
        if !(VERSION_MIN..=VERSION).contains(&version) {
            return Err(RestoreError::Version(version));
        }
        let (count, floors) = (head.count.get() as usize, head.floors.get() as usize);
        if version < 3 && floors > 0 {
            return Err(malformed);
        }
        if count > count_max || floors > FLOORS_MAX {
            return Err(RestoreError::Full);
        }
        self.begun = Some(Begun {
            version,
            given: head.given.get(),
            floor: head.floor.get(),
            count,
            floors,
        });
        self.offset += HEAD_BYTES as u64;
        self.held.clear();
        Ok(())
    }

    /// Parses the list of eviction floors. Returns `None` unless they are sorted by client identity
    /// and each is above the common floor.
    fn take_floors(&mut self) -> Option<()> {
        let (floors, begun) = (<[Floor]>::ref_from_bytes(&self.held).ok()?, self.begun?);
        let rise = floors.is_sorted_by(|one, next| one.origin.get() < next.origin.get());
        let above = floors.iter().all(|of| of.session.get() > begun.floor);
        if !rise || !above {
            return None;
        }
        let pairs = floors.iter().map(|of| (of.origin.get(), of.session.get()));
        self.floors = pairs.collect();
        self.offset += self.held.len() as u64;
        self.held.clear();
        Some(())
    }

    fn finish(&mut self, table: &mut Table, malformed: RestoreError) -> Result<(), RestoreError> {
        let begun = self.begun.expect("the head was read");
        if self.floors.len() < begun.floors || self.entries.len() < begun.count {
            return Ok(());
        }
        let entries = std::mem::take(&mut self.entries);
        let floors = std::mem::take(&mut self.floors);
        if !table.restore(begun.given, begun.floor, floors, entries) {
            return Err(malformed);
        }
        self.done = true;
        Ok(())
    }
}

/// Parses `bytes` as the session table of a snapshot, in pieces of `cut` bytes and after a valid
/// magic number and version.
///
/// # Panics
/// If the table is accepted but cannot be written and read back.
pub fn check(bytes: &[u8], cut: usize) {
    let sealed = [&MAGIC[..], &VERSION.to_le_bytes(), bytes].concat();
    let restored = |bytes: &[u8], cut: usize| {
        let (mut table, mut restoring) = (Table::new(SESSIONS_MAX, true), Restoring::default());
        for piece in bytes.chunks(cut) {
            restoring.take(piece, &mut table).ok()?;
        }
        restoring.is_done().then_some(table)
    };
    if let Some(table) = restored(&sealed, cut.max(1)) {
        let again = encode(&table);
        let other = restored(&again, again.len()).expect("what was written can be read");
        assert_eq!(encode(&other), again);
    }
}
