//! What a query can read besides the state: the records of the journal.

use std::cell::Cell;
use std::fmt;
use std::marker::PhantomData;
use std::ops::RangeBounds;

use journal::{Order, Reading};
use rkyv::{Archive, Deserialize, Serialize};

use crate::app::App;
use crate::codec::decode;
use crate::key::Key;
use crate::versions::Versions;
use crate::wire::RecordTrailer;

/// A record of the journal, with its position and its time.
#[derive(Archive, Serialize, Deserialize, Clone, Debug, PartialEq, Eq)]
pub struct Stored<R> {
    /// The record's position, which is the number of earlier records in its group.
    pub position: u64,
    /// The time of the command that appended it, in nanoseconds since the Unix epoch.
    pub time: u64,
    /// The record.
    pub record: R,
}

/// The records that a query needs must be fetched first. Pass this error on with `?`, because any answer would be
/// discarded.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error("the records are not at hand")]
pub struct Unavailable(());

/// The part of a [`View`] that does not depend on the application's types.
pub(crate) struct Sources<'a> {
    pub(crate) reading: &'a Reading<'a>,
    pub(crate) versions: &'a Versions,
    pub(crate) group: u64,
    /// True once the query has met a record of a version that the program lacks.
    pub(crate) lacks_version: Cell<bool>,
}

/// The journal of one group, as a query sees it. Records of earlier versions are converted as they are read.
pub struct View<'a, A> {
    sources: &'a Sources<'a>,
    app: PhantomData<fn() -> A>,
}

impl<'a, A: App> View<'a, A> {
    pub(crate) fn new(sources: &'a Sources<'a>) -> Self {
        let app = PhantomData;
        Self { sources, app }
    }

    /// Returns the number of this group.
    #[must_use]
    pub fn group(&self) -> u64 {
        self.sources.group
    }

    /// Returns the number of records, which is the position of the next one.
    #[must_use]
    pub fn record_count(&self) -> u64 {
        self.sources.reading.len()
    }

    /// Returns the record at a position, or `None` if the journal is not that long.
    ///
    /// # Errors
    /// Fails if the record must be fetched first.
    pub fn record(&self, position: u64) -> Result<Option<Stored<A::Record>>, Unavailable> {
        let found = self.sources.reading.get(position);
        let found = found.map_err(|_| Unavailable(()))?;
        found.map(|record| self.decode(&record)).transpose()
    }

    /// Returns up to `limit` records from this range of positions. A shorter result means that the range has no more
    /// records.
    ///
    /// # Errors
    /// Fails if the records must be fetched first.
    pub fn records(
        &self,
        positions: impl RangeBounds<u64>,
        order: Order,
        limit: usize,
    ) -> Result<Vec<Stored<A::Record>>, Unavailable> {
        let found = self.sources.reading.range(positions, order, limit);
        let found = found.map_err(|_| Unavailable(()))?;
        found.iter().map(|record| self.decode(record)).collect()
    }

    /// Acts as [`Self::records`] for the records that were appended with this key.
    ///
    /// # Errors
    /// Fails if the records must be fetched first.
    pub fn records_of<'k>(
        &self,
        key: impl Into<Key<'k>>,
        positions: impl RangeBounds<u64>,
        order: Order,
        limit: usize,
    ) -> Result<Vec<Stored<A::Record>>, Unavailable> {
        let (key, reading): (Key<'k>, _) = (key.into(), self.sources.reading);
        let found = reading.with_key(key.as_ref(), positions, order, limit);
        let found = found.map_err(|_| Unavailable(()))?;
        found.iter().map(|record| self.decode(record)).collect()
    }

    fn decode(&self, stored: &journal::Record<'_>) -> Result<Stored<A::Record>, Unavailable> {
        let decoded = RecordTrailer::split(stored.bytes).and_then(|(archive, trailer)| {
            let versions = self.sources.versions;
            let archive = versions.convert_record(archive, trailer.version, A::VERSION)?;
            Some(Stored {
                position: stored.position,
                time: trailer.time,
                record: decode::<A::Record>(&archive)?,
            })
        });
        decoded.ok_or_else(|| {
            self.sources.lacks_version.set(true);
            Unavailable(())
        })
    }
}

impl<A> fmt::Debug for View<'_, A> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        (f.debug_struct("View").field("group", &self.sources.group)).finish_non_exhaustive()
    }
}
