//! Redacts the segments that a group's manifest references.

use std::collections::BTreeMap;
use std::error::Error;

use cold::manifest::{Manifest, Stored};
use cold::name::Segment;
use machine::redaction::Redactor;
use sealed::{SegmentReader, SegmentWriter, Taken};
use shard::group::redaction::{Erased, Owners, redact};

use super::{Pass, locked};
use crate::error::ObjectError;
use crate::runner::Store;

/// The bytes of entries to process before yielding to the thread's other procedures.
const TURN_BYTES: usize = 4 << 20;

/// Redacts the segments that may have erased keys. `known` caches, for each segment that was read before, the owners of
/// the keys in that segment.
pub(super) async fn redact_all(
    store: &Store,
    group: u64,
    redactor: &dyn Redactor,
    known: &mut BTreeMap<Segment, Owners>,
    pass: &mut Pass,
) -> Result<(), ObjectError> {
    let erased = &Erased::of(redactor, group);
    let listed = store.manifest(Manifest::empty(group), 0..=u64::MAX).await?;
    known.retain(|segment, _| listed.names(segment));
    let mut log = Log {
        store,
        redactor,
        erased,
        manifest: listed.clone(),
    };
    for line in listed.segments() {
        let segment = line.segment;
        if (known.get(&segment)).is_none_or(|owners| owners.may_have(erased)) {
            let mut owners = Owners::default();
            let is_replaced = log.redact(*line, &mut owners).await;
            if is_replaced == Ok(false) {
                known.insert(segment, owners);
            }
            pass.note(is_replaced)?;
        }
    }
    Ok(())
}

/// Replaces a segment by one that has only its entries from `first` on.
pub(super) async fn shorten(
    store: &Store,
    known: Manifest,
    line: Stored,
    first: u64,
) -> Result<(), ObjectError> {
    let name = line.segment.object();
    if line.retention.locked_at(store.second()).is_some() {
        return Err(locked(&name));
    }
    let copy = |file: Vec<u8>| -> Result<Vec<u8>, Box<dyn Error>> {
        let original = SegmentReader::open(file)?;
        let (mut writer, mut copy) = (
            SegmentWriter::new(original.spec().clone(), first)?,
            Vec::new(),
        );
        for entry in original.entries(first) {
            let entry = entry?;
            while writer.append(&entry.borrow(), TURN_BYTES, &mut copy)? == Taken::Part {}
        }
        while !writer.finish(TURN_BYTES, &mut copy)? {}
        let is_equal = {
            let read_back = SegmentReader::open(&copy[..])?;
            let copies = read_back.entries(0).map(Result::ok);
            copies.eq(original.entries(first).map(Result::ok))
        };
        match is_equal {
            true => Ok(copy),
            false => Err("its shortened copy has other entries".into()),
        }
    };
    let file = copy(store.segment(line.segment).await?);
    let file = file.map_err(|cause| ObjectError::damaged(&name, cause))?;
    let replaced = (store.port).replace_segment(known, line, first, file, store.is_encrypted());
    (replaced.await.map(drop)).map_err(|error| ObjectError::of_job(&name, error))
}

struct Log<'a> {
    store: &'a Store,
    redactor: &'a dyn Redactor,
    erased: &'a Erased,
    /// The newest known manifest.
    manifest: Manifest,
}

impl Log<'_> {
    /// Replaces a segment if it has erased keys. Returns true if the manifest now lists a replacement for the segment.
    async fn redact(&mut self, line: Stored, owners: &mut Owners) -> Result<bool, ObjectError> {
        let (store, segment, name) = (self.store, line.segment, line.segment.object());
        let file = match store.segment(segment).await {
            // The segment was merged, has expired or is lost.
            Err(ObjectError::Missing(_)) => return Ok(!self.is_named(segment).await?),
            file => file?,
        };
        let damaged = |cause| ObjectError::damaged(&name, cause);
        let original = SegmentReader::open(file).map_err(|it| damaged(it.into()))?;
        if !self.scan(&original, owners).await.map_err(damaged)? {
            return Ok(false);
        } else if line.retention.locked_at(store.second()).is_some() {
            return Err(locked(&name));
        }
        let file = self.rewrite(&original).await.map_err(damaged)?;
        self.compare(&original, &file).await.map_err(damaged)?;
        if self.is_named(segment).await? {
            let (known, is_secret) = (self.manifest.clone(), store.is_encrypted());
            let newest = store
                .port
                .replace_segment(known, line, segment.first, file, is_secret);
            self.manifest = (newest.await).map_err(|error| ObjectError::of_job(&name, error))?;
        }
        Ok(true)
    }

    async fn is_named(&mut self, segment: Segment) -> Result<bool, ObjectError> {
        let (known, indexes) = (self.manifest.clone(), segment.first..=segment.last);
        self.manifest = self.store.manifest(known, indexes).await?;
        Ok(self.manifest.names(&segment))
    }

    /// Returns whether a segment has erased keys.
    async fn scan(
        &self,
        segment: &SegmentReader<Vec<u8>>,
        owners: &mut Owners,
    ) -> Result<bool, Box<dyn Error>> {
        let mut spent = 0;
        for entry in segment.entries(0) {
            let entry = entry?;
            if owners.scan(self.redactor, self.erased, self.manifest.group, &entry)? {
                return Ok(true);
            }
            self.spend(&mut spent, &entry.payload).await;
        }
        Ok(false)
    }

    async fn rewrite(&self, original: &SegmentReader<Vec<u8>>) -> Result<Vec<u8>, Box<dyn Error>> {
        let mut writer = SegmentWriter::new(original.spec().clone(), original.first())?;
        let (group, mut file, mut spent) = (self.manifest.group, Vec::new(), 0);
        for entry in original.entries(0) {
            let mut entry = entry?;
            redact(self.redactor, group, &mut entry)?;
            while writer.append(&entry.borrow(), TURN_BYTES, &mut file)? == Taken::Part {}
            self.spend(&mut spent, &entry.payload).await;
        }
        while !writer.finish(TURN_BYTES, &mut file)? {}
        Ok(file)
    }

    /// Fails unless `file` holds all entries of the original segment, without their erased keys.
    async fn compare(
        &self,
        original: &SegmentReader<Vec<u8>>,
        file: &[u8],
    ) -> Result<(), Box<dyn Error>> {
        let (group, copy, mut spent) = (self.manifest.group, SegmentReader::open(file)?, 0);
        let mut copies = copy.entries(0);
        let mut is_equal = (copy.spec(), copy.last()) == (original.spec(), original.last());
        for entry in original.entries(0) {
            let mut entry = entry?;
            redact(self.redactor, group, &mut entry)?;
            self.spend(&mut spent, &entry.payload).await;
            is_equal &= copies.next().transpose()? == Some(entry);
        }
        match is_equal {
            true => Ok(()),
            false => Err("its redacted copy has other entries".into()),
        }
    }

    async fn spend(&self, spent: &mut usize, payload: &[u8]) {
        // Charge a multiple of the payload's size, because it has to be unpacked, and a fixed cost
        // for each entry.
        *spent += 4 * payload.len() + 128;
        if *spent >= TURN_BYTES {
            *spent = 0;
            self.store.pause(0).await;
        }
    }
}
