//! Reads one entry near the end of a stored segment, without downloading the rest.
//!
//! The reader of a sealed segment checks the header, the footer and each block that it uses. So it
//! can be given a file in which the middle is still zeros, and reports damage if it needs more.

use cold::limits::CHUNK_BYTES;
use cold::name::Segment;
use cold::object::{Decoder, HEAD_BYTES_MAX, object_bytes};
use sealed::{OwnedEntry, SegmentReader};

use crate::error::ObjectError;
use crate::ownership::stored_entry;
use crate::runner::Store;

/// The number of chunks at a file's end that are read first.
const CHUNKS_FIRST: u64 = 4;
/// The factor by which each further attempt reads more.
const GROWTH: u64 = 4;

/// Returns an entry of a stored segment. The cost grows with its distance from the segment's end.
pub(crate) async fn entry_near_end(
    store: &Store,
    segment: Segment,
    index: u64,
) -> Result<OwnedEntry, ObjectError> {
    match from_tail(store, segment, index).await {
        Ok(Some(entry)) => Ok(entry),
        // A full download shows whether the damage is in the store or happened in transit.
        Ok(None) | Err(ObjectError::Damaged { .. }) => stored_entry(store, segment, index).await,
        Err(error) => Err(error),
    }
}

/// Returns `None` if the entry cannot be read from much less than the whole file.
async fn from_tail(
    store: &Store,
    segment: Segment,
    index: u64,
) -> Result<Option<OwnedEntry>, ObjectError> {
    let (name, chunks) = (segment.object(), segment.bytes.div_ceil(CHUNK_BYTES as u64));
    if chunks <= 2 * CHUNKS_FIRST {
        return Ok(None);
    }
    let damaged = |error| ObjectError::damaged(&name, error);
    let start = object_bytes(CHUNK_BYTES as u64, HEAD_BYTES_MAX);
    let start = store.read_range(&name, 0..start).await?;
    let key = store.key_of(&name, &start).await?;
    let mut decoder = Decoder::new(&start, key.as_ref(), false).map_err(damaged)?;
    if !decoder.headed().is_of(&segment) {
        return Ok(None);
    }
    let mut file = vec![0; segment.bytes as usize];
    let mut fill = |chunk: u64, part: Vec<u8>| {
        file[chunk as usize * CHUNK_BYTES..][..part.len()].copy_from_slice(&part);
        SegmentReader::open(&file[..]).ok()?.entry(index).ok()?
    };
    let first = start.get(decoder.offset_of(0) as usize..);
    fill(
        0,
        decoder
            .part(0, first.unwrap_or_default())
            .map_err(damaged)?,
    );
    let (mut length, mut end) = (CHUNKS_FIRST, chunks);
    while length <= chunks / 2 {
        let from = chunks - length;
        let range = decoder.offset_of(from)..decoder.offset_of(end);
        let bytes = store.read_range(&name, range).await?;
        if let Some(entry) = fill(from, decoder.part(from, &bytes).map_err(damaged)?) {
            return Ok(Some(entry));
        }
        (length, end) = (length * GROWTH, from);
    }
    Ok(None)
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use cold::jobs::upload::UploadPlan;
    use cold::key::FileKeeper;
    use cold::name::ContentHash;
    use cold::store::memory::Memory;
    use rand_chacha::ChaCha8Rng;
    use rand_core::{Rng, SeedableRng};
    use sealed::{Entry, SegmentSpec, SegmentWriter, Taken};

    use super::*;
    use crate::runner::Runner;

    const LAST: u64 = 40;

    /// Returns a chunk's worth of bytes that cannot be compressed.
    fn payload(index: u64) -> Vec<u8> {
        let mut payload = vec![0; CHUNK_BYTES];
        ChaCha8Rng::seed_from_u64(index).fill_bytes(&mut payload);
        payload
    }

    fn sealed() -> (Segment, Arc<Vec<u8>>) {
        let mut writer = SegmentWriter::new(SegmentSpec::new(7, 0), 1).expect("it is valid");
        let mut file = Vec::new();
        for index in 1..=LAST {
            let payload = &payload(index);
            let entry = Entry {
                index,
                term: 1,
                time: 0,
                head: &[],
                payload,
                payload_crc: crc32fast::hash(payload),
            };
            while writer.append(&entry, 1 << 20, &mut file).expect("it fits") == Taken::Part {}
        }
        while !writer.finish(1 << 20, &mut file).expect("it fits") {}
        let segment = Segment {
            group: 0,
            first: 1,
            last: LAST,
            bytes: file.len() as u64,
            hash: ContentHash::of(&file),
            copy: 0,
        };
        (segment, Arc::new(file))
    }

    #[test]
    fn every_entry_is_found_and_one_near_the_end_without_the_middle_of_its_segment() {
        let (segment, file) = sealed();
        for is_encrypted in [false, true] {
            let key_provider =
                FileKeeper::parse(&format!("key {}", "ab".repeat(32))).expect("a key");
            let mut runner = Runner::new(
                Memory::new().with_keeper(Box::new(key_provider)),
                is_encrypted,
            );
            let store = runner.store();
            let upload = UploadPlan::new(segment, file.clone(), is_encrypted);
            let upload = upload.run(store.port.clone(), Default::default());
            runner.finish(upload, |_| (0, 0)).expect("it is stored");
            let read = |runner: &mut Runner<Memory>, index| {
                let entry = runner.finish(entry_near_end(&store, segment, index), |_| (0, 0));
                entry.map(|entry| entry.payload == payload(index))
            };
            assert_eq!(read(&mut runner, 10), Ok(true));
            let flip = |object: &mut Vec<u8>| object[20 * CHUNK_BYTES] ^= 1;
            runner.objects().damage(&segment.object(), flip);
            for index in [LAST, LAST - 1, LAST - 10] {
                assert_eq!(read(&mut runner, index), Ok(true), "entry {index}");
            }
            assert!(read(&mut runner, 10).is_err_and(|error| error.is_loss()));
        }
    }
}
