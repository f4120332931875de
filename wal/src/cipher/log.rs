//! Encrypts each payload of a log separately, so that a flipped bit destroys only one record, as in
//! a plaintext log.
//!
//! ```text
//! stored payload   payload and its u32 CRC-32, encrypted | 4 B key id | 12 B salt | 12 B nonce | 16 B tag
//! ```
//!
//! - A key serves one segment during one *opening* of the log, which lasts until the log is closed. Each opening has a
//!   new salt. So a different key is used when an offset is written again after a crash, in a restored disk image, or
//!   in a copy of the log.
//! - The authentication tag also covers the record's offset, its header and its head (the small opaque
//!   part next to the payload).
//! - The nonce is an HMAC of those fields and of the payload's checksum. A repair therefore reproduces the same bytes.
//!   If a running process is cloned, and the clones write different records at the same offset, their nonces differ.
//! - An append allocates nothing, because it is on the hot path.

use ring::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};
use ring::hmac;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::cipher::{DataKeys, Derivation, SALT_BYTES, TAG_BYTES, derive, expand};
use crate::identity::{Life, Seeds};
use crate::limits::HEAD_BYTES_MAX;
use crate::record::{self, FLAG_ENCRYPTED, Found, Record};

const CRC_BYTES: usize = 4;

/// Bytes by which encryption makes a payload longer.
pub const OVERHEAD_BYTES: usize = CRC_BYTES + size_of::<Trailer>();

const _: () = assert!(OVERHEAD_BYTES.is_multiple_of(8), "padding stays the same");

#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct Trailer {
    derivation: Derivation,
    nonce: [u8; NONCE_LEN],
    tag: [u8; TAG_BYTES],
}

/// The keys and the salt that are used from one opening of a log until it is closed.
#[derive(Debug, Clone)]
pub struct LogKeys {
    keys: DataKeys,
    own: Derivation,
    /// True if plaintext records that predate encryption are accepted.
    accepts_clear: bool,
}

impl LogKeys {
    /// Creates the keys for one opening. `salt` must be random and must not be reused. Plaintext
    /// records count as damaged.
    #[must_use]
    pub fn new(keys: DataKeys, salt: [u8; SALT_BYTES]) -> Self {
        Self {
            own: keys.newest(salt),
            keys,
            accepts_clear: false,
        }
    }

    /// Accepts plaintext records that precede the first encrypted record.
    #[must_use]
    pub const fn accepting_clear(mut self) -> Self {
        self.accepts_clear = true;
        self
    }
}

/// The derived keys for one segment during one opening of the log.
pub(crate) struct SegmentKey {
    segment: u64,
    derivation: Derivation,
    cipher: LessSafeKey,
    nonces: hmac::Key,
}

/// Builds the associated data of a record, which the tag authenticates in addition to the payload.
fn associated<'a>(
    record: &Record<'_>,
    flags: u8,
    offset: u32,
    room: &'a mut [u8; 32 + HEAD_BYTES_MAX],
) -> &'a [u8] {
    let end = 32 + record.head.len();
    room[..8].copy_from_slice(&record.group.to_le_bytes());
    room[8..16].copy_from_slice(&record.index.to_le_bytes());
    room[16..24].copy_from_slice(&record.term.to_le_bytes());
    room[24..28].copy_from_slice(&offset.to_le_bytes());
    room[28..32].copy_from_slice(&[record.kind.code(), flags, 0, 0]);
    room[32..end].copy_from_slice(record.head);
    &room[..end]
}

impl SegmentKey {
    /// Derives the keys of a segment. Returns `None` if the data key is missing.
    fn new(keys: &DataKeys, life: &Life, segment: u64, derivation: Derivation) -> Option<Self> {
        let key = keys.find(&derivation)?;
        let mut context: [&[u8]; 7] = [
            b"log",
            &derivation.salt,
            &life.identity.cluster.to_le_bytes(),
            &life.identity.node.to_le_bytes(),
            &life.identity.log.to_le_bytes(),
            &life.birth.to_le_bytes(),
            &segment.to_le_bytes(),
        ];
        let cipher = derive(key, &context);
        context[0] = b"nonce";
        Some(Self {
            segment,
            derivation,
            cipher,
            nonces: expand(key, &context, hmac::HMAC_SHA256).into(),
        })
    }

    /// Encodes a record like [`record::encode`], and encrypts the payload in place in `into`.
    #[inline(never)]
    pub(crate) fn encode(
        &self,
        record: &Record<'_>,
        flags: u8,
        seeds: Seeds,
        offset: u32,
        into: &mut [u8],
    ) -> u32 {
        let mut room = [0; _];
        let associated = associated(record, flags, offset, &mut room);
        let crc = record.payload_crc.to_le_bytes();
        let mut mac = hmac::Context::with_key(&self.nonces);
        mac.update(associated);
        mac.update(&crc);
        let mut nonce = [0; NONCE_LEN];
        nonce.copy_from_slice(&mac.sign().as_ref()[..NONCE_LEN]);

        let (front, rest) = into.split_at_mut(record::record_bytes(record.head.len(), 0));
        let (clear, stored) = (record.payload.len(), record.payload.len() + OVERHEAD_BYTES);
        record::fill(&mut rest[..stored.next_multiple_of(8)], record.payload);
        let (secret, end) = rest[..stored].split_at_mut(clear + CRC_BYTES);
        secret[clear..].copy_from_slice(&crc);
        let unique = Nonce::assume_unique_for_key(nonce);
        let tag = (self.cipher).seal_in_place_separate_tag(unique, Aad::from(associated), secret);
        let tag = tag.expect("a record is far below the cipher's bound");
        let trailer = Trailer {
            derivation: self.derivation,
            nonce,
            tag: tag.as_ref().try_into().expect("a tag has 16 bytes"),
        };
        end.copy_from_slice(trailer.as_bytes());
        let record = Record {
            payload: &rest[..stored],
            payload_crc: crc32fast::hash(&rest[..stored]),
            ..*record
        };
        record::encode_header(&record, flags | FLAG_ENCRYPTED, seeds, offset, front)
    }
}

/// The encryption state of one open log. Without keys, it returns records as they are stored.
pub(crate) struct LogCipher {
    keys: Option<LogKeys>,
    life: Life,
    writing: Option<Box<SegmentKey>>,
    reading: Option<Box<SegmentKey>>,
    /// One element for each time that the log was opened, in log order. It has the segment and offset at which that
    /// opening began to write, and the inputs from which its keys are derived.
    openings: Vec<((u64, u32), Derivation)>,
    /// The buffer that holds the most recently decrypted payload.
    payload: Vec<u8>,
    /// True if an intact record was found that is encrypted with a missing data key.
    pub(crate) lacks_key: bool,
}

impl LogCipher {
    pub(crate) const fn new(keys: Option<LogKeys>, life: Life) -> Self {
        Self {
            keys,
            life,
            writing: None,
            reading: None,
            openings: Vec::new(),
            payload: Vec::new(),
            lacks_key: false,
        }
    }

    /// Returns the number of bytes that encryption adds to each appended record.
    #[inline]
    pub(crate) const fn overhead(&self) -> usize {
        if self.keys.is_some() {
            OVERHEAD_BYTES
        } else {
            0
        }
    }

    /// Records that the records from the given segment and offset on are encrypted with the keys of the current opening
    /// of the log.
    pub(crate) fn begin(&mut self, segment: u64, offset: u32) {
        let own = self.keys.as_ref().map(|keys| ((segment, offset), keys.own));
        self.openings.extend(own);
    }

    /// Returns the key for appends to this segment, or `None` if the log is not encrypted.
    #[inline]
    pub(crate) fn writing(&mut self, segment: u64) -> Option<&SegmentKey> {
        let keys = self.keys.as_ref()?;
        if (self.writing.as_ref()).is_none_or(|key| key.segment != segment) {
            let key = SegmentKey::new(&keys.keys, &self.life, segment, keys.own);
            self.writing = Some(Box::new(key.expect("the newest key is there")));
        }
        self.writing.as_deref()
    }

    fn derivation_at(&self, position: (u64, u32)) -> Option<Derivation> {
        let found = self.openings.iter().rfind(|(from, _)| *from <= position);
        found.map(|(_, derivation)| *derivation)
    }

    /// Returns the key with which the record at this offset was written, or `None` for a plaintext
    /// record.
    pub(crate) fn written(&self, segment: u64, offset: u32) -> Option<SegmentKey> {
        let derivation = self.derivation_at((segment, offset))?;
        SegmentKey::new(&self.keys.as_ref()?.keys, &self.life, segment, derivation)
    }

    /// Returns the record as it was appended, or `None` if it is damaged or forged. `stored` must
    /// start with the record's stored bytes.
    #[inline]
    pub(crate) fn open<'a>(
        &'a mut self,
        found: &Found<'a>,
        stored: &[u8],
        segment: u64,
    ) -> Option<Record<'a>> {
        if !found.intact {
            return None;
        }
        let is_encrypted = record::is_encrypted(stored);
        match &self.keys {
            None => self.lacks_key |= is_encrypted,
            Some(_) if is_encrypted => return self.decrypt(found, segment),
            Some(_) if self.derivation_at((segment, found.offset)).is_some() => return None,
            Some(keys) if !keys.accepts_clear => return None,
            Some(_) => {}
        }
        Some(found.record)
    }

    fn decrypt<'a>(&'a mut self, found: &Found<'a>, segment: u64) -> Option<Record<'a>> {
        let (secret, trailer) = Trailer::ref_from_suffix(found.record.payload).ok()?;
        let derivation = trailer.derivation;
        let known = self.reading.as_ref();
        if known.is_none_or(|key| (key.segment, key.derivation) != (segment, derivation)) {
            let key = SegmentKey::new(&self.keys.as_ref()?.keys, &self.life, segment, derivation);
            self.lacks_key |= key.is_none();
            self.reading = key.map(Box::new);
        }
        let cipher = &self.reading.as_ref()?.cipher;
        self.payload.clear();
        self.payload.extend_from_slice(secret);
        self.payload.extend_from_slice(&trailer.tag);
        let mut room = [0; _];
        let associated = associated(&found.record, found.flags(), found.offset, &mut room);
        let nonce = Nonce::assume_unique_for_key(trailer.nonce);
        let clear = cipher.open_in_place(nonce, Aad::from(associated), &mut self.payload);
        let (payload, crc) = clear.ok()?.split_last_chunk::<CRC_BYTES>()?;
        let position = (segment, found.offset);
        if (self.openings.last()).is_none_or(|last| last.0 < position && last.1 != derivation) {
            self.openings.push((position, derivation));
        }
        let payload_crc = u32::from_le_bytes(*crc);
        // Check the payload's original checksum too, because it detects corruption that happened before the encryption.
        (crc32fast::hash(payload) == payload_crc).then_some(Record {
            payload,
            payload_crc,
            ..found.record
        })
    }
}
