//! The receiving half of a connection, which parses bytes into complete, verified frames without
//! copying long ones.
//!
//! - Short frames are slices of a shared buffer. A long frame gets its own buffer as soon as its
//!   header has arrived. From then on only that frame's bytes are read, so the kernel writes them
//!   to their final location.
//! - An idle connection holds no buffer, so ten thousand idle connections need no receive memory.
//! - An error is permanent: every later call returns the same error.
//! - The head (the message fields) and the bulk (the payload) of every frame begin at an address divisible by 16.
//!
//! This code is on the hot path. Call `next_frame` until it returns `None`, then read into `space`
//! and call `filled`.

use std::ops::Range;

use bytes::Bytes;

use crate::checksum::Checksum;
use crate::codec::unpack;
use crate::frame::{Codec, FrameError, Header, padded};
use crate::limits::{FrameLimits, HEADER_BYTES, LOOKAHEAD_BYTES, READ_BYTES};
use crate::pool::{Buffer, Pool, PoolExhausted};
use crate::transport::Frame;

/// The receiving half of a connection.
#[derive(Debug)]
pub struct Inbound {
    pool: Pool,
    limits: FrameLimits,
    cluster: u64,
    buffer: Option<Buffer>,
    filled: usize,
    /// The header of the frame at the start of the buffer, once that header has arrived.
    header: Option<Header>,
    /// The running checksum of the bulk received so far. A compressed bulk is checksummed only
    /// after decompression.
    checksum: Checksum,
    /// The buffer into which a compressed bulk will be decompressed.
    unpacked: Option<Buffer>,
    began_at: u64,
    filled_at: u64,
    /// The nanoseconds that the first bytes of the current frame waited in the socket. The next field has the wait of
    /// the latest read. Timeouts exclude these waits, which are not the sender's fault.
    first_waited_ns: u64,
    waited_ns: u64,
    /// True if the last frame was longer than `READ_BYTES`.
    long: bool,
    failed: Option<FrameError>,
    /// True if the pool had no buffer the last time that one was needed.
    is_starved: bool,
}

impl Inbound {
    /// Creates a receiver for frames of `cluster` within `limits`, which takes its buffers from
    /// `pool`.
    pub fn new(pool: Pool, limits: FrameLimits, cluster: u64) -> Inbound {
        Inbound {
            pool,
            limits,
            cluster,
            buffer: None,
            filled: 0,
            header: None,
            checksum: Checksum::new(),
            unpacked: None,
            began_at: 0,
            filled_at: 0,
            first_waited_ns: 0,
            waited_ns: 0,
            long: false,
            failed: None,
            is_starved: false,
        }
    }

    /// Switches to other limits and another pool for later frames. Call it once the handshake has
    /// identified the other side.
    pub(crate) fn set_limits(&mut self, limits: FrameLimits, pool: Pool) {
        self.limits = limits;
        self.pool = pool;
    }

    /// Returns the buffer into which the caller must read next, which is never empty. First call
    /// [`Inbound::next_frame`] until it returns `None`.
    ///
    /// After `PoolExhausted`, stop reading, and try again once frames have been dropped.
    pub fn space(&mut self) -> Result<&mut [u8], PoolExhausted> {
        self.is_starved = true;
        let space = self.find_space()?;
        self.is_starved = false;
        Ok(&mut self.buffer.as_mut().expect("made ready above")[space])
    }

    /// Reports how long received bytes have waited in the socket. The wait applies to the next call of `filled`.
    pub(crate) const fn waited(&mut self, nanos: u64) {
        self.waited_ns = nanos;
    }

    /// Reports that `count` bytes were read into the buffer from `space`. `now` is the monotonic
    /// time in nanoseconds.
    pub fn filled(&mut self, count: usize, now: u64) {
        let len = self.buffer.as_ref().map_or(0, |buffer| buffer.len());
        assert!(
            self.filled + count <= len,
            "more bytes than there was space for"
        );
        if self.filled == 0 {
            (self.began_at, self.first_waited_ns) = (now, self.waited_ns);
        }
        self.filled += count;
        self.filled_at = now;
        if self.filled == 0 {
            self.buffer = None;
        }
    }

    /// Returns the next complete frame with verified checksums, or `None` until more bytes have
    /// arrived.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, FrameError> {
        if let Some(error) = self.failed {
            return Err(error);
        }
        self.parse().inspect_err(|&error| {
            self.failed = Some(error);
            self.abandon();
        })
    }

    /// Returns an empty receive buffer to the pool. Call it when the socket has nothing more to
    /// read.
    pub fn rest(&mut self) {
        if self.filled == 0 {
            self.buffer = None;
        }
    }

    /// Drops all received bytes and buffers, because no more frames are needed.
    pub(crate) fn abandon(&mut self) {
        self.buffer = None;
        self.unpacked = None;
        self.header = None;
        self.filled = 0;
    }

    /// Returns when the first byte of an incomplete frame arrived, or `None` between frames.
    pub fn unfinished_since(&self) -> Option<u64> {
        (self.filled > 0).then_some(self.began_at)
    }

    /// Returns when the latest byte of an incomplete frame arrived. Returns `None` between frames,
    /// and while the frame waits for a buffer, which is not the sender's fault.
    pub(crate) fn idle_since(&self) -> Option<u64> {
        (self.filled > 0 && !self.is_starved).then_some(self.filled_at)
    }

    fn find_space(&mut self) -> Result<Range<usize>, PoolExhausted> {
        let needed = self
            .header
            .map_or(HEADER_BYTES, |header| header.frame_bytes());
        if self.header.is_some() && self.filled >= needed {
            // The frame is complete, but no buffer was free to decompress it. `next_frame` will
            // retry.
            return Err(PoolExhausted);
        }
        if let Some(header) = self.header.filter(|header| header.codec == Codec::Lz4)
            && self.unpacked.is_none()
        {
            self.unpacked = Some(self.pool.take(padded(header.raw_bulk_len as usize))?);
        }
        let len = self.buffer.as_ref().map_or(0, |buffer| buffer.len());
        if len < needed {
            let mut fresh = match self.header {
                Some(_) => self.pool.take(needed)?,
                None => self.pool.take_for_reading()?,
            };
            if let Some(old) = &self.buffer {
                fresh[..self.filled].copy_from_slice(&old[..self.filled]);
            }
            self.buffer = Some(fresh);
        }
        let len = self.buffer.as_ref().map_or(0, |buffer| buffer.len());
        let end = match self.header {
            Some(_) if needed > READ_BYTES => needed,
            None if self.long => len.min(LOOKAHEAD_BYTES),
            _ => len,
        };
        assert!(
            self.filled < end,
            "a whole frame is taken before more is read"
        );
        Ok(self.filled..end)
    }

    fn parse(&mut self) -> Result<Option<Frame>, FrameError> {
        let Some(buffer) = &self.buffer else {
            return Ok(None);
        };
        let received = &buffer[..self.filled];
        let header = match self.header {
            Some(header) => header,
            None => {
                let Some(bytes) = received.first_chunk() else {
                    return Ok(None);
                };
                *self
                    .header
                    .insert(Header::decode(bytes, self.limits, self.cluster)?)
            }
        };
        let bulk = header.bulk_range();
        if header.codec == Codec::None {
            let hashed =
                bulk.start + usize::try_from(self.checksum.len()).expect("within the buffer");
            let there = self.filled.min(bulk.end);
            if hashed < there {
                self.checksum.update(&received[hashed..there]);
            }
        }
        if self.filled < header.frame_bytes() {
            return Ok(None);
        }
        if header.codec == Codec::Lz4 && self.unpacked.is_none() {
            match self.pool.take(padded(header.raw_bulk_len as usize)) {
                Ok(buffer) => self.unpacked = Some(buffer),
                Err(PoolExhausted) => return Ok(None),
            }
        }
        self.finish(header).map(Some)
    }

    /// Verifies a completely received frame, and splits it off the buffer.
    fn finish(&mut self, header: Header) -> Result<Frame, FrameError> {
        let buffer = self.buffer.as_mut().expect("the frame is in it");
        let (head, bulk) = (header.head_range(), header.bulk_range());
        let is_zero = |bytes: &[u8]| bytes.iter().all(|&byte| byte == 0);
        if crate::checksum::crc(&buffer[head.clone()]) != header.head_crc {
            return Err(FrameError::HeadChecksum);
        }
        if !is_zero(&buffer[head.end..bulk.start])
            || !is_zero(&buffer[bulk.end..header.frame_bytes()])
        {
            return Err(FrameError::Padding);
        }
        let raw = match (header.codec, self.unpacked.take()) {
            (Codec::None, _) => None,
            (Codec::Lz4, unpacked) => {
                let mut unpacked = unpacked.expect("taken before");
                let len = header.raw_bulk_len as usize;
                unpack(&buffer[bulk.clone()], &mut unpacked[..len])?;
                self.checksum.update(&unpacked[..len]);
                // Split at the padded length, so that the next frame in a shared buffer is aligned
                // too.
                Some(unpacked.split_to(padded(len)).slice(..len))
            }
        };
        if self.checksum.value() != header.bulk_crc {
            return Err(FrameError::BulkChecksum);
        }
        let frame_bytes = header.frame_bytes();
        let bytes = buffer.split_to(frame_bytes);
        let slice = |range: Range<usize>| {
            if range.is_empty() {
                Bytes::new()
            } else {
                bytes.slice(range)
            }
        };
        let frame = Frame {
            kind: header.kind,
            head: slice(head),
            bulk: raw.unwrap_or_else(|| slice(bulk)),
            bulk_crc: header.bulk_crc,
            began_at: self.began_at.saturating_sub(self.first_waited_ns),
            arrived_at: self.filled_at,
        };
        self.filled -= frame_bytes;
        (self.began_at, self.first_waited_ns) = (self.filled_at, self.waited_ns);
        self.header = None;
        self.checksum = Checksum::new();
        self.long = frame_bytes > READ_BYTES;
        if self.filled == 0 && (self.long || !buffer.has_room()) {
            self.buffer = None;
        }
        Ok(frame)
    }
}
