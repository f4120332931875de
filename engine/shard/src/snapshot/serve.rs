//! Serves pieces of this node's snapshots and chapters to lagging peers, at a limited rate and with
//! the lowest priority.
//!
//! - Requests wait in one bounded queue, and are answered with "busy" when it is full.
//! - Files are read on a thread of the archive (the core's store of immutable files). A piece is sent
//!   only when no envelope of Raft messages waits for that peer.
//! - A snapshot that a peer is fetching is *pinned*. Its files stay for a while after the last request, and so do the
//!   log entries after the snapshot, as long as there is space. The number of pins is limited.

use std::collections::VecDeque;

use bytes::Bytes;
use foundation::token_bucket::TokenBucket;
use machine::ids::{GroupId, Index, NodeId, Time};
use machine::old_history::INDEX_FILES;
use net::fetch::{FetchHead, PartHead, PartStatus};
use net::frame::Kind;
use net::transport::{ConnectionId, Outgoing, SendError, Transport};
use rustc_hash::FxHashMap;
use wal::archive::{ArchiveError, FileKind, Name};

use crate::context::{Context, Interfaces, NextRun};
use crate::group::chapter_list::ChapterList;
use crate::group::lone_entry::lone_head;
use crate::group::manifest::FileId;
use crate::io::LogRead;
use crate::limits;
use crate::peers::request_kinds::{ENTRY, LEADING_TO, NEWEST, OLD_ENTRY, kind_of};
use crate::snapshot::Snapshots;

/// The bit that marks the token of a log read as belonging to a peer's request.
pub(crate) const READ_BIT: u64 = 1 << 60;

#[derive(Clone, Copy)]
pub(crate) struct PeerRequest {
    connection: ConnectionId,
    node: NodeId,
    pub(crate) head: FetchHead,
    /// The length of the entire file in bytes, once it is known.
    total: u64,
    /// The term that the requested entry must have in order to be sent, if there is such a
    /// condition.
    pub(crate) term: Option<u64>,
}

/// A snapshot that is kept because a peer is fetching it.
#[derive(Clone, Copy)]
struct Pin {
    node: NodeId,
    slot: u32,
    index: u64,
    until: Time,
}

/// The requests of peers for files and entries that one shard is serving.
pub(crate) struct Serves {
    waiting: VecDeque<PeerRequest>,
    pub(crate) reading: FxHashMap<u64, PeerRequest>,
    ready: VecDeque<(ConnectionId, NodeId, Outgoing)>,
    pub(crate) next_token: u64,
    pub(crate) bucket: TokenBucket,
    pins: Vec<Pin>,
}

impl Serves {
    pub(crate) fn new(bytes_per_second: u64, now: Time) -> Self {
        Self {
            waiting: VecDeque::new(),
            reading: FxHashMap::default(),
            ready: VecDeque::new(),
            next_token: 0,
            bucket: TokenBucket::of_bytes(bytes_per_second, now.0),
            pins: Vec::new(),
        }
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.waiting.is_empty() && self.reading.is_empty() && self.ready.is_empty()
    }

    /// Returns whether a peer is fetching the group's snapshot at this index.
    pub(crate) fn is_pinned(&self, slot: u32, index: u64) -> bool {
        self.pins
            .iter()
            .any(|pin| (pin.slot, pin.index) == (slot, index))
    }

    /// Returns the lowest index of the group's snapshots that peers are fetching, or `u64::MAX` if
    /// there is none. Those peers will need the log after that index.
    pub(crate) fn wanted_from(&self, slot: u32) -> u64 {
        let wanted = self.pins.iter().filter(|pin| pin.slot == slot);
        wanted.map(|pin| pin.index).min().unwrap_or(u64::MAX)
    }

    pub(crate) fn pins(&self) -> usize {
        self.pins.len()
    }

    fn pin(&mut self, node: NodeId, slot: u32, index: u64, now: Time) {
        let until = now.plus(limits::PIN_NS);
        let pin = Pin {
            node,
            slot,
            index,
            until,
        };
        let same = |other: &&mut Pin| other.node == node && other.slot == slot;
        if let Some(older) = self.pins.iter_mut().find(same) {
            *older = pin;
            return;
        }
        if self.pins.len() == limits::PINS_MAX {
            let longest = (0..self.pins.len()).min_by_key(|&at| self.pins[at].until);
            self.pins.swap_remove(longest.expect("there are some"));
        }
        self.pins.push(pin);
    }

    /// Extends the time for which a snapshot is kept for a peer that is still fetching it.
    fn refresh(&mut self, node: NodeId, slot: u32, now: Time) {
        let same = |pin: &&mut Pin| pin.node == node && pin.slot == slot;
        if let Some(pin) = self.pins.iter_mut().find(same) {
            pin.until = now.plus(limits::PIN_NS);
        }
    }

    /// Drops the expired pins, and returns whether there were any.
    pub(crate) fn unpin(&mut self, now: Time) -> bool {
        let before = self.pins.len();
        self.pins.retain(|pin| pin.until > now);
        self.pins.len() < before
    }

    /// Handles the result of a log read if it belongs to a peer's request, and otherwise returns it
    /// to the caller.
    pub(crate) fn have_read_log(&mut self, token: u64, read: LogRead) -> Option<(u64, LogRead)> {
        if token & READ_BIT == 0 {
            return Some((token, read));
        }
        let request = self.reading.remove(&token)?;
        let records = read.unwrap_or_default();
        match records
            .first()
            .filter(|one| one.index == request.head.number)
        {
            Some(one) => self.answer_entry(request, one.term, &one.head, one.payload.clone()),
            None => self.answer(request, PartStatus::Missing, Bytes::new()),
        }
        None
    }

    /// Queues the reply with a single entry, or with `Missing` if the entry does not have the
    /// required term.
    pub(crate) fn answer_entry(
        &mut self,
        mut request: PeerRequest,
        term: u64,
        head: &[u8],
        payload: Bytes,
    ) {
        if request.term.is_some_and(|wanted| wanted != term) {
            return self.answer(request, PartStatus::Missing, Bytes::new());
        }
        let head = lone_head(term, head);
        request.total = (head.len() + payload.len()) as u64;
        self.answer_in_parts(request, PartStatus::Ok, vec![head.into(), payload]);
    }

    /// Queues the reply to a peer after the archive has read the requested piece or has failed to.
    pub(crate) fn have_read(&mut self, token: u64, result: Result<Bytes, ArchiveError>) {
        let Some(request) = self.reading.remove(&token) else {
            return;
        };
        if request.total == 0 {
            // The length of a file of old history is not known in advance, so refund the rate limiter for the bytes
            // that were not read.
            let requested = (request.head.bytes as usize).min(limits::FETCH_PIECE_BYTES);
            let read = result.as_ref().map_or(0, Bytes::len);
            self.bucket.give_back(requested.saturating_sub(read) as u64);
        }
        match result {
            Ok(part) => self.answer(request, PartStatus::Ok, part),
            Err(_) => self.answer(request, PartStatus::Missing, Bytes::new()),
        }
    }

    pub(crate) fn answer(&mut self, request: PeerRequest, status: PartStatus, part: Bytes) {
        self.answer_in_parts(request, status, vec![part]);
    }

    /// Answers with up to `wanted` bytes of a file that is in memory.
    fn answer_from_memory(&mut self, request: PeerRequest, file: Vec<u8>, wanted: u64) {
        match part_of(request.total, request.head.offset, wanted) {
            Some(part) => self.answer(request, PartStatus::Ok, Bytes::from(file).slice(part)),
            None => self.answer(request, PartStatus::Missing, Bytes::new()),
        }
    }

    fn answer_in_parts(&mut self, request: PeerRequest, status: PartStatus, mut parts: Vec<Bytes>) {
        parts.retain(|part| !part.is_empty());
        let mut hasher = crc32fast::Hasher::new();
        parts.iter().for_each(|part| hasher.update(part));
        let head = PartHead {
            id: request.head.id,
            group: request.head.group,
            number: request.head.number,
            total: request.total,
            status,
        };
        let outgoing = Outgoing {
            kind: Kind::PART,
            head: head.encode().to_vec(),
            bulk_crc: hasher.finalize(),
            bulk: parts,
            token: 0,
        };
        self.ready
            .push_back((request.connection, request.node, outgoing));
    }
}

/// The result of looking up the file that a peer requests.
enum FileLookup {
    /// The index and the bytes of the newest manifest.
    Manifest(u64, Vec<u8>),
    /// A snapshot or a chapter on the disk, with its length and hash.
    File(Name, FileId),
    /// A file of old history. The disk may have a copy of it, whose length is unknown.
    Old(Name),
    Nothing,
}

impl Snapshots {
    /// Queues a peer's request for an entry or for part of a file, or answers "busy" if the queue
    /// is full or the peer is not permitted to have the group's data.
    pub(crate) fn queue_request(
        &mut self,
        connection: ConnectionId,
        node: NodeId,
        is_permitted: bool,
        head: FetchHead,
    ) {
        let request = PeerRequest {
            connection,
            node,
            head,
            total: 0,
            term: None,
        };
        let serves = &mut self.serves;
        let waiting = serves.waiting.len() + serves.reading.len() + serves.ready.len();
        if waiting < limits::SERVE_QUEUE_MAX && is_permitted {
            serves.waiting.push_back(request);
        } else if serves.ready.len() < 2 * limits::SERVE_QUEUE_MAX {
            serves.answer(request, PartStatus::Busy, Bytes::new());
        }
    }

    /// Answers requests of peers, as far as the rate limit and the connections allow.
    pub(crate) fn serve<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        now: Time,
    ) -> NextRun {
        let mut later = None;
        while let Some(request) = self.serves.waiting.front().copied() {
            let bytes = u64::from(request.head.bytes).min(limits::FETCH_PIECE_BYTES as u64);
            if let Err(at) = self.serves.bucket.take(bytes, now.0) {
                later = Some(Time(at));
                break;
            }
            if !self.begin_to_answer(context, request, now) {
                break;
            }
            self.serves.waiting.pop_front();
        }
        for _ in 0..self.serves.ready.len() {
            let Some((connection, node, outgoing)) = self.serves.ready.pop_front() else {
                break;
            };
            let peers = &context.cluster.peers;
            let peer = peers
                .on(node)
                .find(|peer| peer.connection == Some(connection));
            let bytes: usize = outgoing.bulk.iter().map(Bytes::len).sum();
            if peer.is_none() && peers.get(node).is_some() {
                continue;
            }
            let is_behind = peer.is_some_and(|peer| !peer.is_clear());
            if is_behind {
                self.serves.ready.push_back((connection, node, outgoing));
                continue;
            }
            match context.io.transport.send(connection, outgoing.clone()) {
                Ok(()) => context.metrics.maintenance.served_bytes += bytes as u64,
                Err(SendError::Busy) => {
                    self.serves.ready.push_back((connection, node, outgoing));
                }
                Err(SendError::Closed) => {}
            }
        }
        NextRun::Wait(later)
    }

    /// Starts reading the requested part, or answers immediately. Returns false if the archive or
    /// the log is too busy for the read.
    fn begin_to_answer<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        mut request: PeerRequest,
        now: Time,
    ) -> bool {
        let head = request.head;
        let slot = context.groups.slots.get(&GroupId(head.group)).copied();
        if head.kind == ENTRY {
            return self.begin_to_answer_entry(context, request, slot, now);
        }
        if head.kind == LEADING_TO {
            let term = slot.map_or(Some(head.offset), |slot| {
                Self::term_leading_to(context, slot, &head)
            });
            return self.begin_to_answer_entry(context, PeerRequest { term, ..request }, slot, now);
        }
        if let Some(slot) = slot.filter(|_| head.kind == OLD_ENTRY) {
            return self.begin_to_answer_old_entry(context, request, slot, now);
        }
        let found = slot.map_or(FileLookup::Nothing, |slot| self.find(context, slot, &head));
        if let Some(slot) = slot {
            self.serves.refresh(request.node, slot, now);
        }
        let wanted = (head.bytes as usize).min(limits::FETCH_PIECE_BYTES) as u64;
        match found {
            FileLookup::Manifest(index, bytes) => {
                if let Some(slot) = slot {
                    self.serves.pin(request.node, slot, index, now);
                }
                (request.head.number, request.total) = (index, bytes.len() as u64);
                // The rate limit was charged for a full-sized read. Refund the rest, or many groups would stall.
                self.serves
                    .bucket
                    .give_back(wanted.saturating_sub(request.total));
                self.serves.answer_from_memory(request, bytes, wanted);
            }
            FileLookup::File(name, file) => {
                request.total = file.length;
                let Some(part) = part_of(file.length, head.offset, wanted) else {
                    self.serves
                        .answer(request, PartStatus::Missing, Bytes::new());
                    return true;
                };
                if part.is_empty() {
                    self.serves.answer(request, PartStatus::Ok, Bytes::new());
                    return true;
                }
                let token = self.serves.next_token;
                let archive = &mut context.io.archive;
                if !archive.read(now.0, name, head.offset, part.len(), token) {
                    return false;
                }
                self.serves.next_token += 1;
                self.serves.reading.insert(token, request);
            }
            FileLookup::Old(name) => {
                let (archive, token) = (&mut context.io.archive, self.serves.next_token);
                if !archive.read_some(now.0, name, head.offset, wanted as usize, token) {
                    return false;
                }
                self.serves.next_token += 1;
                self.serves.reading.insert(token, request);
            }
            FileLookup::Nothing => self
                .serves
                .answer(request, PartStatus::Missing, Bytes::new()),
        }
        true
    }

    fn find<I: Interfaces>(
        &self,
        context: &Context<'_, I>,
        slot: u32,
        head: &FetchHead,
    ) -> FileLookup {
        let replica = &context.groups[slot];
        let files = &replica.files;
        let name = |kind, number| Name {
            group: head.group,
            kind,
            number,
        };
        // Chapters can be served without a manifest, since they exist long before the first one.
        match (kind_of(head.kind), &files.manifest) {
            (Some(FileKind::Manifest), Some(manifest))
                if [NEWEST, manifest.last.index.0].contains(&head.number) =>
            {
                FileLookup::Manifest(manifest.last.index.0, manifest.encode().0)
            }
            (Some(FileKind::Chapter), _) => {
                // Unused chapters are served too, because a replica that cannot load its snapshot
                // may have the last copy of one. The receiver checks the hash.
                let name = name(FileKind::Chapter, head.number);
                if !(files.chapters.listed().0..INDEX_FILES).contains(&head.number) {
                    return FileLookup::Old(name);
                }
                let expected =
                    (files.manifest.as_ref()).and_then(|own| own.chapters.chapter(head.number));
                let file = files.on_disk(name);
                let file = file.filter(|file| expected.is_none_or(|expected| expected == *file));
                file.map_or(FileLookup::Nothing, |file| FileLookup::File(name, file))
            }
            (Some(FileKind::Snapshot), Some(manifest))
                if manifest.last.index == Index(head.number) =>
            {
                FileLookup::File(name(FileKind::Snapshot, head.number), manifest.image)
            }
            (Some(FileKind::Snapshot), _) => {
                let retired = files.retired.iter().find(|older| older.0 == head.number);
                retired.map_or(FileLookup::Nothing, |older| {
                    FileLookup::File(name(FileKind::Snapshot, head.number), older.1)
                })
            }
            _ => FileLookup::Nothing,
        }
    }
}

/// Returns the byte range of `wanted` bytes at `offset` in a file of `total` bytes, shortened at
/// the end of the file. Returns `None` if `offset` is beyond the end.
fn part_of(total: u64, offset: u64, wanted: u64) -> Option<std::ops::Range<usize>> {
    let left = total.checked_sub(offset)?;
    let from = usize::try_from(offset).ok()?;
    let bytes = usize::try_from(left.min(wanted)).ok()?;
    Some(from..from.checked_add(bytes)?)
}
