//! Encrypts the files of an archive in chunks, so that any part can be read without the rest.
//!
//! ```text
//! header   0 "QRTCIPH1" | 8 4 B key id | 12 12 B salt | 24 u64 group | 32 u64 number | 40 u32 kind | 44 u32 CRC-32
//! chunk    up to 65,536 B, encrypted | 12 B random nonce | 16 B tag | u32 CRC-32 of all that
//! ```
//!
//! - The key is derived from the header, and each tag covers its chunk's number. A chunk therefore
//!   fails authentication in another file or at another position.
//! - Only the last chunk is shorter than 65,536 bytes, and it exists even if it is empty.
//!   Truncation is therefore always detected.
//! - A chunk's checksum is seeded with the header's checksum XOR the chunk's number.

use std::fs::File;
use std::io;
use std::os::unix::fs::FileExt;

use ring::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, FromZeros, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::archive::{FileKind, Name};
use crate::cipher::{DataKeys, Derivation, TAG_BYTES, derive, random};

/// The plaintext size of a chunk in bytes. It is a multiple of every page size.
pub const CHUNK_BYTES: usize = 64 << 10;
/// Bytes of a file's header.
pub const HEADER_BYTES: usize = size_of::<Header>();
/// The stored size of a full chunk in bytes, including its nonce, tag and checksum.
pub const STORED_CHUNK_BYTES: usize = CHUNK_BYTES + size_of::<Trailer>();

const MAGIC: [u8; 8] = *b"QRTCIPH1";

#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct Header {
    magic: [u8; 8],
    derivation: Derivation,
    group: U64,
    number: U64,
    kind: U32,
    crc: U32,
}

#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct Trailer {
    nonce: [u8; NONCE_LEN],
    tag: [u8; TAG_BYTES],
    crc: U32,
}

impl Header {
    fn new(derivation: Derivation, name: Name) -> Self {
        let mut header = Self {
            magic: MAGIC,
            derivation,
            group: name.group.into(),
            number: name.number.into(),
            kind: (name.kind as u32).into(),
            crc: 0.into(),
        };
        header.crc = header.checksum().into();
        header
    }

    fn checksum(&self) -> u32 {
        crc32fast::hash(&self.as_bytes()[..HEADER_BYTES - 4])
    }

    fn cipher(&self, keys: &DataKeys) -> Option<LessSafeKey> {
        Some(derive(keys.find(&self.derivation)?, &[self.as_bytes()]))
    }

    fn chunk_checksum(&self, number: u64, secret: &[u8], trailer: &Trailer) -> u32 {
        let mut hasher = crc32fast::Hasher::new_with_initial(self.crc.get() ^ number as u32);
        hasher.update(secret);
        hasher.update(&trailer.as_bytes()[..NONCE_LEN + TAG_BYTES]);
        hasher.finalize()
    }
}

/// Returns the error for damaged or forged bytes. It does not allocate, so a signal handler may
/// call it.
pub(crate) fn damaged() -> io::Error {
    io::Error::from_raw_os_error(libc::EBADMSG)
}

/// Returns the plaintext length of a file with this stored length, or `None` if the stored length
/// is impossible.
#[must_use]
pub(crate) fn clear_bytes(stored: u64) -> Option<u64> {
    let (body, chunk) = (
        stored.checked_sub(HEADER_BYTES as u64)?,
        STORED_CHUNK_BYTES as u64,
    );
    let last = (body % chunk).checked_sub(size_of::<Trailer>() as u64)?;
    Some(body / chunk * CHUNK_BYTES as u64 + last)
}

/// Encrypts a file piece by piece.
pub struct Encryptor {
    header: Header,
    cipher: LessSafeKey,
    chunks: u64,
    /// The encrypted bytes that have not been written yet, followed by the plaintext of the
    /// incomplete chunk.
    pending: Vec<u8>,
    /// The offset in `pending` at which the incomplete chunk starts.
    ready: usize,
}

impl Encryptor {
    /// Creates the encryptor for a new file with this name.
    ///
    /// # Errors
    /// Fails if the kernel provides no random bytes.
    pub fn new(keys: &DataKeys, name: Name) -> io::Result<Self> {
        let header = Header::new(keys.newest(random()?), name);
        Ok(Self {
            header,
            cipher: header.cipher(keys).ok_or_else(damaged)?,
            chunks: 0,
            pending: header.as_bytes().to_vec(),
            ready: HEADER_BYTES,
        })
    }

    /// Takes the next piece and writes the chunks that it completes. Returns the number of bytes
    /// written.
    ///
    /// # Errors
    /// Returns the errors of `to` and of the random generator. The file must then be written again
    /// from the start.
    pub fn write(
        &mut self,
        mut piece: &[u8],
        is_last: bool,
        mut to: impl io::Write,
    ) -> io::Result<usize> {
        while let Some((part, rest)) =
            piece.split_at_checked(self.ready + CHUNK_BYTES - self.pending.len())
        {
            self.pending.extend_from_slice(part);
            self.end_chunk()?;
            piece = rest;
        }
        self.pending.extend_from_slice(piece);
        if is_last {
            self.end_chunk()?;
        }
        to.write_all(&self.pending[..self.ready])?;
        self.pending.drain(..self.ready);
        Ok(std::mem::take(&mut self.ready))
    }

    fn end_chunk(&mut self) -> io::Result<()> {
        let mut trailer = Trailer::new_zeroed();
        trailer.nonce = random()?;
        let chunk = &mut self.pending[self.ready..];
        let nonce = Nonce::assume_unique_for_key(trailer.nonce);
        let number = Aad::from(self.chunks.to_le_bytes());
        let tag = self.cipher.seal_in_place_separate_tag(nonce, number, chunk);
        let tag = tag.expect("a chunk is far below the cipher's bound");
        trailer.tag.copy_from_slice(tag.as_ref());
        trailer.crc = (self.header.chunk_checksum(self.chunks, chunk, &trailer)).into();
        self.pending.extend_from_slice(trailer.as_bytes());
        (self.ready, self.chunks) = (self.pending.len(), self.chunks + 1);
        Ok(())
    }
}

/// An encrypted file that is opened without keys. Its header and checksums can be verified.
pub struct EncryptedFile {
    file: File,
    header: Header,
    bytes: u64,
}

impl EncryptedFile {
    /// Reads the header. If `name` is given, the header must belong to a file of that name.
    ///
    /// # Errors
    /// Returns the disk's error, or `EBADMSG` if the header or the length is invalid.
    pub fn open(file: File, name: Option<Name>) -> io::Result<Self> {
        let bytes = clear_bytes(file.metadata()?.len()).ok_or_else(damaged)?;
        let mut header = Header::new_zeroed();
        file.read_exact_at(header.as_mut_bytes(), 0)?;
        // A group that was split off inherits its parent's chapters, and gets the parent's snapshot as snapshot number
        // 1. The headers of these files still name the older group.
        let is_inherited = |name: Name| {
            header.group < name.group
                && header.kind == name.kind as u32
                && match name.kind {
                    FileKind::Chapter => header.number == name.number,
                    FileKind::Snapshot => name.number == 1,
                    FileKind::Manifest | FileKind::Sealed => false,
                }
        };
        let is_of = |name| {
            Header::new(header.derivation, name).as_bytes() == header.as_bytes()
                || is_inherited(name)
        };
        if header.magic != MAGIC || header.crc != header.checksum() || !name.is_none_or(is_of) {
            return Err(damaged());
        }
        Ok(Self {
            file,
            header,
            bytes,
        })
    }

    fn chunks(&self) -> u64 {
        self.bytes / CHUNK_BYTES as u64 + 1
    }

    /// Reads a chunk's ciphertext and trailer without checking them.
    fn read<'a>(&self, number: u64, room: &'a mut [u8]) -> io::Result<(&'a mut [u8], Trailer)> {
        let left = self.bytes.checked_sub(number * CHUNK_BYTES as u64);
        let bytes = left.ok_or_else(damaged)?.min(CHUNK_BYTES as u64);
        let (secret, mut trailer) = (&mut room[..bytes as usize], Trailer::new_zeroed());
        self.file.read_exact_at(secret, offset_of(number))?;
        (self.file).read_exact_at(trailer.as_mut_bytes(), offset_of(number) + bytes)?;
        Ok((secret, trailer))
    }

    /// Returns the offsets of the chunks that cannot be read or fail their checksums.
    #[must_use]
    pub fn damage(&self) -> Vec<u64> {
        let mut room = vec![0; CHUNK_BYTES];
        let is_damaged = |&number: &u64| {
            !self.read(number, &mut room).is_ok_and(|(secret, trailer)| {
                trailer.crc == self.header.chunk_checksum(number, secret, &trailer)
            })
        };
        (0..self.chunks())
            .filter(is_damaged)
            .map(offset_of)
            .collect()
    }

    /// Derives the file's key and returns a decryptor.
    ///
    /// # Errors
    /// Returns `ENOKEY` if the file's data key is not among `keys`.
    pub fn with_keys(self, keys: &DataKeys) -> io::Result<Decryptor> {
        let cipher = self.header.cipher(keys);
        let cipher = cipher.ok_or_else(|| io::Error::from_raw_os_error(libc::ENOKEY))?;
        Ok(Decryptor {
            stored: self,
            cipher,
        })
    }
}

const fn offset_of(chunk: u64) -> u64 {
    HEADER_BYTES as u64 + chunk * STORED_CHUNK_BYTES as u64
}

/// A reader of the plaintext of an encrypted file.
pub struct Decryptor {
    stored: EncryptedFile,
    cipher: LessSafeKey,
}

impl Decryptor {
    /// Returns the length of the plaintext in bytes.
    #[must_use]
    pub const fn bytes(&self) -> u64 {
        self.stored.bytes
    }

    /// Decrypts a chunk into the buffer `room`, which must hold [`CHUNK_BYTES`]. It does not
    /// allocate.
    pub(crate) fn chunk<'a>(&self, number: u64, room: &'a mut [u8]) -> io::Result<&'a mut [u8]> {
        let (secret, trailer) = self.stored.read(number, room)?;
        // The tag is the stronger check, but `inspect` has no keys and sees only the checksum.
        // Check it here too, so that a node detects and repairs all damage that `inspect` reports.
        if trailer.crc != self.stored.header.chunk_checksum(number, secret, &trailer) {
            return Err(damaged());
        }
        let nonce = Nonce::assume_unique_for_key(trailer.nonce);
        let (number, tag) = (Aad::from(number.to_le_bytes()), trailer.tag.into());
        let clear = (self.cipher).open_in_place_separate_tag(nonce, number, tag, secret, 0..);
        clear.map_err(|_| damaged())
    }

    /// Verifies the file by decrypting every chunk. Calls `has_read` with the size of each chunk.
    ///
    /// # Errors
    /// Returns the disk's error, or `EBADMSG` for a chunk that is damaged or forged.
    pub fn verify(&self, has_read: &mut dyn FnMut(u64)) -> io::Result<()> {
        let mut room = vec![0; CHUNK_BYTES];
        for number in 0..self.stored.chunks() {
            has_read(self.chunk(number, &mut room)?.len() as u64);
        }
        Ok(())
    }

    /// Returns the plaintext of a range.
    ///
    /// # Errors
    /// Fails like `verify`, and with `UnexpectedEof` if the range exceeds the file.
    pub fn read(&self, offset: u64, bytes: usize) -> io::Result<Vec<u8>> {
        let end = offset
            .checked_add(bytes as u64)
            .filter(|end| *end <= self.bytes());
        let end = end.ok_or(io::ErrorKind::UnexpectedEof)?;
        let chunk = CHUNK_BYTES as u64;
        // A read that reaches the end of the file includes the last chunk even if that chunk is empty, because only
        // that chunk proves that the file was not truncated.
        let chunks = if end == self.bytes() {
            self.stored.chunks()
        } else {
            end.div_ceil(chunk)
        };
        let (mut room, mut found) = (vec![0; CHUNK_BYTES], Vec::with_capacity(bytes));
        for number in offset / chunk..chunks {
            let skipped = offset.saturating_sub(number * chunk) as usize;
            let clear = &self.chunk(number, &mut room)?[skipped..];
            found.extend_from_slice(&clear[..clear.len().min(bytes - found.len())]);
        }
        Ok(found)
    }
}
