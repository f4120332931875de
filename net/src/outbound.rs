//! The sending half of a connection: a bounded queue of frames, which it hands out as slices to
//! write.
//!
//! - A frame is queued completely or not at all. Beyond the limits, the result is `Busy`.
//! - Frame headers, heads (the message fields) and short pieces of bulk (the payload) are copied into one gather
//!   buffer. Long pieces are shared, never copied.
//! - An empty queue accepts any frame within the frame limits, so every valid frame can be sent
//!   eventually.
//! - A frame's token is returned once its last byte was written, in the order of queueing.
//!
//! This code is on the hot path. Call `push` for each frame, write `slices` (or `next_chunk`), and
//! then call `wrote` and `next_sent`.

use std::collections::VecDeque;
use std::io::IoSlice;

use bytes::{Buf, Bytes, BytesMut};

use crate::checksum::crc;
use crate::codec::{Packer, ThriftyPacker};
use crate::frame::{Codec, Header, Kind, VERSION_HANDSHAKE, padded};
use crate::limits::{
    ALIGNMENT, COMPRESS_BYTES_MIN, COPY_BYTES_MAX, FrameLimits, HEADER_BYTES, KIB,
};
use crate::transport::{Outgoing, SendError};

/// The size in bytes of a gather buffer, into which the short parts of frames are copied.
const GATHER_BYTES: usize = 64 * KIB;
/// The maximum number of emptied frames that are kept for reuse.
const SPARES_MAX: usize = 8;
/// An emptied frame is kept for reuse only if its head buffer has at most this capacity in bytes.
const SPARE_HEAD_BYTES_MAX: usize = 64 * KIB;

/// The sending half of a connection.
#[derive(Debug)]
pub struct Outbound {
    cluster: u64,
    version: u16,
    limits: FrameLimits,
    bytes_max: usize,
    frames_max: usize,
    packer: Option<Packer>,
    /// The adaptive compressor, which is used if the handshake agreed on no codec.
    pub(crate) thrifty: ThriftyPacker,
    /// The immutable pieces that wait to be written, in order. The first may be partly written.
    pieces: VecDeque<Bytes>,
    /// The gather buffer, whose bytes follow the last of `pieces`.
    gathered: BytesMut,
    /// The total number of bytes ever queued. The queue holds this many minus `written`.
    queued: u64,
    written: u64,
    /// For each queued frame, the value of `queued` after its last byte, and its token.
    ends: VecDeque<(u64, u64)>,
    sent: VecDeque<u64>,
    spares: Vec<Outgoing>,
}

impl Outbound {
    /// Creates a queue for frames of `cluster`, which holds at most `bytes_max` bytes and
    /// `frames_max` frames.
    pub fn new(cluster: u64, limits: FrameLimits, bytes_max: usize, frames_max: usize) -> Outbound {
        Outbound {
            cluster,
            version: VERSION_HANDSHAKE,
            limits,
            bytes_max,
            frames_max,
            packer: None,
            thrifty: ThriftyPacker::default(),
            pieces: VecDeque::new(),
            gathered: BytesMut::new(),
            queued: 0,
            written: 0,
            ends: VecDeque::new(),
            sent: VecDeque::new(),
            spares: Vec::new(),
        }
    }

    /// Applies the version, codec and limits that the handshake agreed on, from the next frame on.
    pub fn agree(&mut self, version: u16, codec: Codec, limits: FrameLimits, bytes_max: usize) {
        self.version = version;
        self.packer = (codec == Codec::Lz4).then(Packer::default);
        self.limits = limits;
        self.bytes_max = bytes_max;
    }

    /// Queues a frame, completely or not at all.
    ///
    /// # Panics
    /// Panics if the frame exceeds the limits of this connection.
    pub fn push(&mut self, mut frame: Outgoing) -> Result<(), SendError> {
        self.offer(&mut frame)
    }

    /// Acts as [`Outbound::push`], but borrows the frame. A refused frame stays unchanged, and a
    /// queued one is left empty.
    ///
    /// # Panics
    /// Panics if the frame exceeds the limits of this connection.
    pub(crate) fn offer(&mut self, frame: &mut Outgoing) -> Result<(), SendError> {
        let raw_len: usize = frame.bulk.iter().map(Bytes::len).sum();
        assert!(
            frame.head.len() <= self.limits.head_bytes_max,
            "a head over the limit"
        );
        assert!(
            raw_len <= self.limits.bulk_bytes_max,
            "a bulk over the limit"
        );
        let bytes = HEADER_BYTES + padded(frame.head.len()) + padded(raw_len);
        let full =
            self.bytes_queued() + bytes > self.bytes_max || self.ends.len() >= self.frames_max;
        if full && !self.is_empty() {
            return Err(SendError::Busy);
        }
        let packed = match &mut self.packer {
            Some(packer) if raw_len >= COMPRESS_BYTES_MIN => packer.pack(&frame.bulk),
            None => self.thrifty.pack(&frame.bulk, raw_len),
            Some(_) => None,
        };
        let codec = if packed.is_some() {
            Codec::Lz4
        } else {
            Codec::None
        };
        let bulk_len = packed.as_ref().map_or(raw_len, Bytes::len);
        let length = |len: usize| u32::try_from(len).expect("within the limits");
        let header = Header {
            version: if Kind::is_handshake(frame.kind) {
                VERSION_HANDSHAKE
            } else {
                self.version
            },
            kind: frame.kind,
            codec,
            cluster: self.cluster,
            head_len: length(frame.head.len()),
            bulk_len: length(bulk_len),
            raw_bulk_len: length(raw_len),
            bulk_crc: frame.bulk_crc,
            head_crc: crc(&frame.head),
        };
        self.append(&header.encode());
        self.append_head(&mut frame.head);
        match packed {
            Some(packed) => {
                self.append_piece(packed);
                frame.bulk.clear();
            }
            None => frame
                .bulk
                .drain(..)
                .for_each(|piece| self.append_piece(piece)),
        }
        self.append_padding(bulk_len);
        self.ends.push_back((self.queued, frame.token));
        self.keep_spare(std::mem::take(frame));
        Ok(())
    }

    /// Fills `out` with the next pieces to write, in order, and returns their number.
    pub fn slices<'a>(&'a self, out: &mut [IoSlice<'a>]) -> usize {
        let gathered = Some(&self.gathered[..]).filter(|bytes| !bytes.is_empty());
        let pieces = self.pieces.iter().map(|piece| &piece[..]).chain(gathered);
        out.iter_mut()
            .zip(pieces)
            .map(|(slot, piece)| *slot = IoSlice::new(piece))
            .count()
    }

    /// Returns the next piece to write, which is empty if the queue is empty.
    pub fn next_chunk(&self) -> &[u8] {
        self.pieces
            .front()
            .map_or(&self.gathered[..], |piece| &piece[..])
    }

    /// Removes the first `count` bytes from the queue, because they were written.
    pub fn wrote(&mut self, count: usize) {
        assert!(
            count <= self.bytes_queued(),
            "more bytes written than were queued"
        );
        self.written += count as u64;
        let mut left = count;
        while left > 0 {
            let Some(first) = self.pieces.front_mut() else {
                self.gathered.advance(left);
                break;
            };
            let step = left.min(first.len());
            first.advance(step);
            left -= step;
            if first.is_empty() {
                self.pieces.pop_front();
            }
        }
        if self.is_empty() && self.gathered.capacity() < GATHER_BYTES {
            // Reuse the buffer from its beginning, which is still in the CPU cache.
            let _ = self.gathered.try_reclaim(GATHER_BYTES);
        }
        while let Some((_, token)) = self.ends.pop_front_if(|&mut (end, _)| end <= self.written) {
            if token != 0 {
                self.sent.push_back(token);
            }
        }
    }

    /// Removes and returns the token of the next frame that was written completely.
    pub fn next_sent(&mut self) -> Option<u64> {
        self.sent.pop_front()
    }

    /// Returns the number of bytes in the queue.
    pub fn bytes_queued(&self) -> usize {
        usize::try_from(self.queued - self.written).expect("bounded by the queue")
    }

    /// Returns the number of frames in the queue.
    pub fn frames_queued(&self) -> usize {
        self.ends.len()
    }

    /// Returns whether everything was written.
    pub fn is_empty(&self) -> bool {
        self.queued == self.written
    }

    /// Returns an emptied frame whose memory can be reused, if there is one.
    pub fn spare(&mut self) -> Option<Outgoing> {
        self.spares.pop()
    }

    fn append_head(&mut self, head: &mut Vec<u8>) {
        let len = head.len();
        if len < GATHER_BYTES / 4 {
            self.append(head);
        } else {
            self.append_piece(Bytes::from(std::mem::take(head)));
        }
        self.append_padding(len);
    }

    fn append_piece(&mut self, piece: Bytes) {
        if piece.len() < COPY_BYTES_MAX {
            self.append(&piece);
        } else {
            self.seal();
            self.queued += piece.len() as u64;
            self.pieces.push_back(piece);
        }
    }

    fn append_padding(&mut self, len: usize) {
        self.append(&[0; ALIGNMENT][..padded(len) - len]);
    }

    fn append(&mut self, bytes: &[u8]) {
        if self.gathered.capacity() - self.gathered.len() < bytes.len() {
            self.seal();
            self.gathered.reserve(GATHER_BYTES.max(bytes.len()));
        }
        self.gathered.extend_from_slice(bytes);
        self.queued += bytes.len() as u64;
    }

    fn seal(&mut self) {
        if !self.gathered.is_empty() {
            self.pieces.push_back(self.gathered.split().freeze());
        }
    }

    fn keep_spare(&mut self, mut frame: Outgoing) {
        if self.spares.len() < SPARES_MAX && frame.head.capacity() <= SPARE_HEAD_BYTES_MAX {
            frame.head.clear();
            self.spares.push(Outgoing {
                kind: 0,
                bulk_crc: 0,
                token: 0,
                ..frame
            });
        }
    }
}
