//! Splits a byte stream into verified TigerBeetle messages.
//!
//! - A header is verified before its body is read, and a body is verified before it is returned.
//! - Short messages are copied out of one small buffer. A long message is read directly into a
//!   buffer from the pool, or into a new allocation if the pool is exhausted.
//! - After the first error, no further message is returned.

use bytes::{Bytes, BytesMut};

use crate::pool::{Buffer, Pool};
use crate::tigerbeetle::header::{BadMessage, HEADER_BYTES};
use crate::tigerbeetle::message::Announced;
use crate::tigerbeetle::operation::MESSAGE_BYTES_MAX;

/// The size in bytes of the small buffer. A longer message gets a buffer of its own.
const READ_BYTES: usize = 16 << 10;

/// A complete TigerBeetle message.
#[derive(Clone, Debug)]
pub struct Frame {
    /// The message's decoded header.
    pub announced: Announced,
    /// The message's body, whose checksum has been verified.
    pub body: Bytes,
}

/// The parser of one connection, which holds the received bytes that are not yet returned as
/// messages.
#[derive(Debug)]
pub struct Reader {
    pool: Pool,
    /// The buffer for short messages, which is allocated at the first read.
    small: Box<[u8]>,
    /// The start and end offsets of the unparsed bytes in `small`.
    held: (usize, usize),
    announced: Option<Announced>,
    /// The long message that is in progress.
    long: Option<Long>,
    failed: Option<BadMessage>,
}

#[derive(Debug)]
struct Long {
    room: Room,
    filled: usize,
    whole: usize,
}

#[derive(Debug)]
enum Room {
    Pooled(Buffer),
    Own(BytesMut),
}

impl Long {
    fn room(&mut self) -> &mut [u8] {
        match &mut self.room {
            Room::Pooled(buffer) => &mut buffer[..self.whole],
            Room::Own(bytes) => &mut bytes[..self.whole],
        }
    }

    fn into_bytes(self) -> Bytes {
        match self.room {
            Room::Pooled(mut buffer) => buffer.split_to(self.whole),
            Room::Own(bytes) => bytes.freeze(),
        }
    }
}

impl Default for Reader {
    /// Creates a reader without a pool, which allocates memory for each long message.
    fn default() -> Self {
        Self::new(Pool::new(0))
    }
}

impl Reader {
    /// Creates a reader that reads long messages into buffers from `pool`.
    #[must_use]
    pub fn new(pool: Pool) -> Self {
        Self {
            pool,
            small: Box::default(),
            held: (0, 0),
            announced: None,
            long: None,
            failed: None,
        }
    }

    /// Returns the buffer into which the caller must read next: exactly the rest of a long message,
    /// or otherwise the free part of the small buffer. It is never empty after `next_frame` has
    /// returned `None`.
    pub fn space(&mut self) -> &mut [u8] {
        if let Some(long) = &mut self.long {
            let filled = long.filled;
            return &mut long.room()[filled..];
        }
        if self.small.is_empty() {
            self.small = vec![0; READ_BYTES].into();
        }
        let (start, end) = self.held;
        self.small.copy_within(start..end, 0);
        self.held = (0, end - start);
        &mut self.small[end - start..]
    }

    /// Reports that `count` bytes were read into the buffer from `space`.
    pub fn filled(&mut self, count: usize) {
        let (filled, most) = match &mut self.long {
            Some(long) => (&mut long.filled, long.whole),
            None => (&mut self.held.1, self.small.len()),
        };
        *filled += count;
        assert!(*filled <= most, "more than there was space for");
    }

    /// Returns the number of received bytes that have not been returned as messages.
    #[must_use]
    pub(crate) fn held(&self) -> usize {
        let long = self.long.as_ref().map_or(0, |long| long.filled);
        long + self.held.1 - self.held.0
    }

    /// Returns the unparsed bytes in the small buffer, without consuming them.
    #[must_use]
    pub fn peek(&self) -> &[u8] {
        &self.small[self.held.0..self.held.1]
    }

    /// Returns whether the reader holds bytes of a message that it has not returned yet.
    #[must_use]
    pub fn is_midway(&self) -> bool {
        self.held() > 0
    }

    /// Returns the next complete message, or `None` until more bytes have arrived.
    ///
    /// # Errors
    /// Returns the first error in the stream, on this and every later call.
    pub fn next_frame(&mut self) -> Result<Option<Frame>, BadMessage> {
        if let Some(failed) = self.failed {
            return Err(failed);
        }
        self.advance()
            .inspect_err(|&error| self.failed = Some(error))
    }

    fn advance(&mut self) -> Result<Option<Frame>, BadMessage> {
        if self.long.is_some() {
            return self.advance_long();
        }
        let (start, end) = self.held;
        let held = &self.small[start..end];
        let announced = match self.announced {
            Some(announced) => announced,
            None => {
                let Some(header) = held.first_chunk::<HEADER_BYTES>() else {
                    return Ok(None);
                };
                *self.announced.insert(Announced::parse(header)?)
            }
        };
        let whole = HEADER_BYTES + announced.body_bytes;
        if whole > READ_BYTES {
            self.begin_long(whole);
            return self.advance_long();
        }
        if held.len() < whole {
            return Ok(None);
        }
        let body = &held[HEADER_BYTES..whole];
        self.announced = None;
        announced.prove(body)?;
        let body = Bytes::copy_from_slice(body);
        self.held.0 += whole;
        Ok(Some(Frame { announced, body }))
    }

    /// Moves the received part of a long message into a buffer that fits the entire message.
    fn begin_long(&mut self, whole: usize) {
        let room = match self.pool.take(whole) {
            Ok(buffer) => Room::Pooled(buffer),
            Err(_) => Room::Own(BytesMut::zeroed(whole)),
        };
        let (start, end) = self.held;
        let filled = (end - start).min(whole);
        let long = self.long.insert(Long {
            room,
            filled,
            whole,
        });
        long.room()[..filled].copy_from_slice(&self.small[start..start + filled]);
        self.held.0 += filled;
    }

    fn advance_long(&mut self) -> Result<Option<Frame>, BadMessage> {
        let Some(mut long) = self.long.take_if(|long| long.filled == long.whole) else {
            return Ok(None);
        };
        let announced = self.announced.take();
        let announced = announced.expect("a long message was announced");
        announced.prove(&long.room()[HEADER_BYTES..])?;
        let body = long.into_bytes().split_off(HEADER_BYTES);
        Ok(Some(Frame { announced, body }))
    }
}

const _: () = assert!(READ_BYTES < MESSAGE_BYTES_MAX);

/// Feeds an arbitrary stream to a reader in pieces of `cut` bytes. The property test and the fuzz
/// target share this check.
///
/// # Panics
/// Panics if an accepted message encodes to different bytes, the reader holds too much, or it
/// continues after an error.
pub fn check(stream: &[u8], cut: usize) {
    for pool_bytes in [0, 4 * MESSAGE_BYTES_MAX] {
        check_with(Reader::new(Pool::new(pool_bytes)), stream, cut.max(1));
    }
}

fn check_with(mut reader: Reader, stream: &[u8], cut: usize) {
    let mut offset = 0;
    for piece in stream.chunks(cut) {
        let mut piece = piece;
        while !piece.is_empty() {
            let space = reader.space();
            let count = space.len().min(piece.len());
            space[..count].copy_from_slice(&piece[..count]);
            assert!(count > 0, "there is always space for something");
            reader.filled(count);
            piece = &piece[count..];
            if !take_all(&mut reader, stream, &mut offset) {
                return;
            }
            assert!(reader.held() < MESSAGE_BYTES_MAX + READ_BYTES);
        }
    }
}

/// Takes all complete messages from the reader and compares their encodings with `stream`. Returns
/// false at the first error.
fn take_all(reader: &mut Reader, stream: &[u8], offset: &mut usize) -> bool {
    loop {
        let frame = match reader.next_frame() {
            Ok(Some(frame)) => frame,
            Ok(None) => return true,
            Err(error) => {
                assert_eq!(reader.next_frame().err(), Some(error));
                return false;
            }
        };
        let Announced {
            envelope, message, ..
        } = frame.announced;
        let header = message.encode(&envelope, &frame.body);
        let (body, end) = (
            *offset + HEADER_BYTES,
            *offset + HEADER_BYTES + frame.body.len(),
        );
        assert_eq!(header[..], stream[*offset..body]);
        assert_eq!(frame.body[..], stream[body..end]);
        *offset = end;
    }
}
