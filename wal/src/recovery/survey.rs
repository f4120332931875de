//! The first pass of recovery, which finds out which segment each file holds and which files are
//! free.
//!
//! - A file without a readable header is identified by its first valid block.
//! - If two files hold the same segment, the file of the later incarnation (opening of the log) wins, because recovery
//!   has discarded the earlier file's content. Within one incarnation, the file with a valid header wins, because the
//!   other holds a misdirected block.

use std::collections::BTreeMap;

use crate::block::{self, BLOCK_HEADER_BYTES, BlockHeader};
use crate::device::{ALIGNMENT, Source};
use crate::error::WalError;
use crate::identity::Life;
use crate::limits::Options;
use crate::recovery::window::Window;
use crate::segment::{self, Read, SEGMENT_HEADER_BYTES, SEGMENT_VERSION, SegmentHeader};

/// A file that holds a segment.
#[derive(Debug, Clone, Copy)]
pub(crate) struct Candidate {
    pub(crate) slot: u32,
    pub(crate) segment: u64,
    pub(crate) incarnation: u32,
    pub(crate) first_block: u64,
    /// The segment's header, or `None` if it is invalid.
    pub(crate) header: Option<SegmentHeader>,
    /// The offset of the first readable block.
    pub(crate) first_offset: u64,
    pub(crate) first_lsn: u64,
    pub(crate) live: u64,
    origin: u64,
    birth: u64,
}

impl Candidate {
    /// Returns the lowest sequence number that the segment's first block can have had. Each page
    /// before the first readable block may have held one block.
    pub(crate) fn begins_at_least(&self) -> u64 {
        let before = (self.first_offset - SEGMENT_HEADER_BYTES as u64) / ALIGNMENT as u64;
        self.first_block.saturating_sub(before).max(1)
    }
}

/// The sequence number of the first block of each known incarnation.
#[derive(Debug, Clone, Default)]
pub(crate) struct Origins(BTreeMap<u32, u64>);

impl Origins {
    pub(crate) fn learn(&mut self, incarnation: u32, origin: u64) {
        self.0.entry(incarnation).or_insert(origin);
    }

    /// Returns whether a block is invalid because a later incarnation started at or before its
    /// sequence number.
    pub(crate) fn is_void(&self, incarnation: u32, sequence: u64) -> bool {
        self.0
            .range(incarnation.saturating_add(1)..)
            .any(|(_, &origin)| origin <= sequence)
    }

    pub(crate) fn newest(&self) -> u32 {
        self.0.keys().next_back().copied().unwrap_or(0)
    }
}

/// The result of the first pass over all files of a log.
#[derive(Debug)]
pub(crate) struct Survey {
    /// The log's identity and creation time, or `None` if no file holds a segment.
    pub(crate) life: Option<Life>,
    /// The valid segments that may still be needed, in order.
    pub(crate) segments: Vec<Candidate>,
    /// The files that hold no needed segment.
    pub(crate) free: Vec<u32>,
    /// The file numbers below the highest one for which no file exists.
    pub(crate) missing: Vec<u32>,
    pub(crate) next_slot: u32,
    pub(crate) origins: Origins,
    /// The oldest needed segment, according to the highest `live` value in any header that was
    /// read.
    pub(crate) live: u64,
}

/// Reads the beginning of every file.
///
/// `is_known` is true if the separate watermark file proves that a log existed here. Unreadable files then count as a
/// log that lost everything, and not as another program's data.
pub(crate) fn survey<D: Source>(
    window: &mut Window<'_, D>,
    slots: &[u32],
    options: &Options,
    is_known: bool,
) -> Result<Survey, WalError> {
    let mut candidates = Vec::new();
    let mut free = Vec::new();
    let mut garbage = None;
    for &slot in slots {
        match look(window, slot, options)? {
            FileContent::Segment(candidate) => candidates.push(*candidate),
            FileContent::Blank => free.push(slot),
            FileContent::Garbage { is_large } => {
                free.push(slot);
                garbage = garbage.or(is_large.then_some(slot));
            }
        }
    }
    window.shortage.map_or(Ok(()), Err)?;
    if let (true, Some(slot), false) = (candidates.is_empty(), garbage, is_known) {
        return Err(WalError::Unreadable { slot });
    }
    let birth = candidates.first().map(|candidate| candidate.birth);
    if let Some(other) = candidates
        .iter()
        .find(|candidate| Some(candidate.birth) != birth)
    {
        return Err(WalError::MixedLogs { slot: other.slot });
    }
    let mut origins = Origins::default();
    for candidate in &candidates {
        origins.learn(candidate.incarnation, candidate.origin);
    }
    if let Some(birth) = birth {
        let identity = options.identity;
        learn_resumed(window, &Life { identity, birth }, &candidates, &mut origins);
    }
    let next_slot = slots.last().map_or(0, |&last| last + 1);
    let missing = (0..next_slot)
        .filter(|slot| slots.binary_search(slot).is_err())
        .collect();
    let live = candidates
        .iter()
        .map(|candidate| candidate.live)
        .max()
        .unwrap_or(0);
    let first_slot = candidates.first().map(|candidate| candidate.slot);
    let segments = choose(candidates, live, &origins, &mut free);
    if let (true, Some(slot), false) = (segments.is_empty(), first_slot, is_known) {
        return Err(WalError::Unreadable { slot });
    }
    free.sort_unstable();
    let life = birth.map(|birth| Life {
        identity: options.identity,
        birth,
    });
    Ok(Survey {
        life,
        segments,
        free,
        missing,
        next_slot,
        origins,
        live,
    })
}

/// Finds incarnations (openings of the log) that began to write in a segment beyond the end that the next segment's
/// header records for it.
///
/// If the first write of a segment is torn, the next incarnation continues in the rest of the
/// previous segment. The header of the torn segment must not hide those blocks.
fn learn_resumed<D: Source>(
    window: &mut Window<'_, D>,
    life: &Life,
    candidates: &[Candidate],
    origins: &mut Origins,
) {
    let headers = || candidates.iter().filter_map(|candidate| candidate.header);
    let durable = headers().map(|header| header.durable.get()).max();
    for header in headers().filter(|header| Some(header.first_block.get()) > durable) {
        let previous = header.segment.get().checked_sub(1);
        for before in candidates
            .iter()
            .filter(|one| Some(one.segment) == previous)
        {
            let rest = u64::from(header.previous_end.get())..window.segment_bytes();
            for offset in rest.step_by(ALIGNMENT) {
                if let Some(block) = header_at(window, life, before, offset) {
                    origins.learn(block.incarnation.get(), block.origin.get());
                }
            }
        }
    }
}

/// Returns the one valid file of each needed segment, and adds the other files to `free`.
fn choose(
    candidates: Vec<Candidate>,
    live: u64,
    origins: &Origins,
    free: &mut Vec<u32>,
) -> Vec<Candidate> {
    let mut chosen: BTreeMap<u64, Candidate> = BTreeMap::new();
    for candidate in candidates {
        let is_void = origins.is_void(candidate.incarnation, candidate.first_block);
        if is_void || candidate.segment < live {
            free.push(candidate.slot);
            continue;
        }
        if let Some(other) = chosen.insert(candidate.segment, candidate) {
            let rank = |one: &Candidate| (one.incarnation, one.header.is_some());
            let (kept, dropped) = if rank(&other) > rank(&candidate) {
                (other, candidate)
            } else {
                (candidate, other)
            };
            chosen.insert(kept.segment, kept);
            free.push(dropped.slot);
        }
    }
    chosen.into_values().collect()
}

enum FileContent {
    Segment(Box<Candidate>),
    Blank,
    /// The file holds data but no segment. `is_large` is true if there is too much data for the file to be merely the
    /// torn first write of an empty block.
    Garbage {
        is_large: bool,
    },
}

fn look<D: Source>(
    window: &mut Window<'_, D>,
    slot: u32,
    options: &Options,
) -> Result<FileContent, WalError> {
    let segment_bytes = window.segment_bytes();
    let page = window.view(slot, 0, SEGMENT_HEADER_BYTES + ALIGNMENT);
    match segment::decode_header(page) {
        Read::Newer(found) => {
            return Err(WalError::NewerFormat {
                slot,
                found,
                supported: SEGMENT_VERSION,
            });
        }
        Read::Header(header)
            if header.slot.get() == slot && header.segment_bytes.get() == segment_bytes =>
        {
            let found = header.life().identity;
            if found != options.identity {
                return Err(WalError::WrongIdentity {
                    found,
                    expected: options.identity,
                });
            }
            if let Some(block) = used_again(window, slot, &header, options) {
                return Ok(FileContent::Segment(Box::new(from_block(slot, &block))));
            }
            return Ok(FileContent::Segment(Box::new(Candidate {
                slot,
                segment: header.segment.get(),
                incarnation: header.incarnation.get(),
                first_block: header.first_block.get(),
                header: Some(header),
                first_offset: SEGMENT_HEADER_BYTES as u64,
                first_lsn: header.first_lsn.get(),
                live: header.live.get(),
                origin: header.origin.get(),
                birth: header.birth.get(),
            })));
        }
        Read::Blank => {
            // The header may be blank because the segment's first write was lost. The second write
            // would start in this range, so check all of it.
            let viewed = window.view(slot, 0, options.block_bytes_max + ALIGNMENT);
            if viewed.iter().all(|&byte| byte == 0) {
                return Ok(FileContent::Blank);
            }
        }
        Read::Header(header) => {
            let foreign = Some(header.segment.get());
            return Ok(salvage(window, slot, foreign, options));
        }
        Read::Damaged => {}
    }
    Ok(salvage(window, slot, None, options))
}

/// Detects a recycled file that still has the header of an older segment, because the newer segment's first write was
/// lost.
///
/// Returns the first block of the newer segment that declares the older segment unneeded.
///
/// The newer segment's second write starts within the length of one block, so only that range is
/// searched.
fn used_again<D: Source>(
    window: &mut Window<'_, D>,
    slot: u32,
    header: &SegmentHeader,
    options: &Options,
) -> Option<BlockHeader> {
    let segment_bytes = window.segment_bytes();
    let (life, older) = (header.life(), header.segment.get());
    let first = SEGMENT_HEADER_BYTES as u64;
    // The range has hundreds of pages, so it is fetched in one read.
    let viewed = window.view(slot, first, options.block_bytes_max + ALIGNMENT);
    let pages = viewed.as_chunks::<ALIGNMENT>().0.iter().zip(0_u64..);
    let mut blocks = pages.filter_map(|(page, nth)| {
        let offset = first + nth * ALIGNMENT as u64;
        block::decode_header(
            page,
            &life,
            offset as u32,
            (segment_bytes - offset) as usize,
        )
    });
    blocks.find(|block| block.segment.get() > older && block.live.get() > older)
}

/// Searches for valid blocks in a file whose header is invalid.
///
/// If there are blocks of several segments, the highest segment wins: the others stem from an earlier use of the file
/// or from misdirected writes. If the file starts with another file's header, `foreign` is the segment that this header
/// names. The block that was written together with that foreign header counts only if the file holds no other block.
fn salvage<D: Source>(
    window: &mut Window<'_, D>,
    slot: u32,
    foreign: Option<u64>,
    options: &Options,
) -> FileContent {
    let life = Life {
        identity: options.identity,
        birth: 0,
    };
    let segment_bytes = window.segment_bytes();
    let mut is_large = false;
    let (mut found, mut astray) = (None::<BlockHeader>, None);
    let mut offset = SEGMENT_HEADER_BYTES as u64;
    while offset < segment_bytes {
        // A file has thousands of pages, so read as much at a time as possible.
        let piece = window.view(slot, offset, options.block_bytes_max);
        let (pages, _) = piece.as_chunks::<ALIGNMENT>();
        let end = offset + piece.len() as u64;
        for (page, offset) in pages.iter().zip((offset..).step_by(ALIGNMENT)) {
            let is_first = offset == SEGMENT_HEADER_BYTES as u64;
            is_large |= !is_first && page.iter().any(|&byte| byte != 0);
            let room = (segment_bytes - offset) as usize;
            let header = block::decode_header_unborn(page, &life, offset as u32, room);
            let Some(header) = header else { continue };
            if is_first && foreign == Some(header.segment.get()) {
                astray = Some(header);
            } else if found.is_none_or(|found| found.segment.get() < header.segment.get()) {
                found = Some(header);
            }
        }
        offset = end;
    }
    let chosen = match (astray, found) {
        (Some(first), Some(found)) if found.segment != first.segment => Some(found),
        // Either both blocks belong to the same segment, so the file was only renamed, or at most
        // one block was found.
        (first, found) => first.or(found),
    };
    match chosen {
        Some(header) => FileContent::Segment(Box::new(from_block(slot, &header))),
        None => FileContent::Garbage { is_large },
    }
}

fn from_block(slot: u32, header: &BlockHeader) -> Candidate {
    Candidate {
        slot,
        segment: header.segment.get(),
        incarnation: header.incarnation.get(),
        first_block: header.sequence.get(),
        header: None,
        first_offset: u64::from(header.offset.get()),
        first_lsn: header.first_lsn.get(),
        live: header.live.get(),
        origin: header.origin.get(),
        birth: header.birth.get(),
    }
}

/// Returns the block header at this offset of a candidate's file, if it is valid and belongs to the
/// candidate's segment.
pub(crate) fn header_at<D: Source>(
    window: &mut Window<'_, D>,
    life: &Life,
    candidate: &Candidate,
    offset: u64,
) -> Option<BlockHeader> {
    let room = window.segment_bytes().checked_sub(offset)? as usize;
    if room < ALIGNMENT {
        return None;
    }
    let page = window.view(candidate.slot, offset, BLOCK_HEADER_BYTES);
    let header = block::decode_header(page, life, offset as u32, room)?;
    (header.segment.get() == candidate.segment).then_some(header)
}
