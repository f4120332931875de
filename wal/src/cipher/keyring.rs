//! The keyring: all data keys of a node as they are stored, the newest wrapped by a key provider, the others by the newest.
//!
//! ```text
//! 0 "QRTKEYS1" | 8 u64 edition | 16 12 B nonce | 28 u32 bytes of the wrapped key | 32 the wrapped key
//! encrypted: u8 stage, the older keys | 16 B tag | u32 CRC-32 of all before
//! ```
//!
//! - It names no file, so writing and removing data never changes it.
//! - It opens only for the cluster and node that it was made for.

use ring::aead::{Aad, LessSafeKey, NONCE_LEN, Nonce};
use zerocopy::little_endian::{U32, U64};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::cipher::{DataKeys, KEY_BYTES, derive};

const MAGIC: [u8; 8] = *b"QRTKEYS1";

#[derive(FromBytes, IntoBytes, Immutable, KnownLayout, Unaligned)]
#[repr(C)]
struct Header {
    magic: [u8; 8],
    edition: U64,
    nonce: [u8; NONCE_LEN],
    wrapped_bytes: U32,
}

/// What a node still accepts in clear. It is under the keyring's tag, so nobody without keys can set it back.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// Files are being encrypted.
    ClearFiles,
    /// All files are encrypted; logs may begin with clear records.
    ClearRecords,
    /// Nothing.
    Encrypted,
}

/// An open keyring.
#[derive(Clone)]
pub struct Keyring {
    /// Rises with each change: of two copies the higher one counts.
    edition: u64,
    stage: Stage,
    wrapped: Vec<u8>,
    newest: [u8; KEY_BYTES],
    older: Vec<[u8; KEY_BYTES]>,
}

impl std::fmt::Debug for Keyring {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        write!(f, "Keyring(edition {}, {:?})", self.edition, self.stage)
    }
}

fn cipher(newest: &[u8; KEY_BYTES], (cluster, node): (u64, u32)) -> LessSafeKey {
    let place: [&[u8]; 3] = [b"keyring", &cluster.to_le_bytes(), &node.to_le_bytes()];
    derive(&DataKeys::new(newest, &[]).0[0].1, &place)
}

impl Keyring {
    /// With a first key, open and wrapped.
    #[must_use]
    pub const fn new(newest: [u8; KEY_BYTES], wrapped: Vec<u8>) -> Self {
        Self {
            edition: 1,
            stage: Stage::ClearFiles,
            wrapped,
            newest,
            older: Vec::new(),
        }
    }

    /// Makes this key the newest. False, and nothing changes, if another one has its id.
    #[must_use]
    pub fn add(&mut self, key: [u8; KEY_BYTES], wrapped: Vec<u8>) -> bool {
        let derivation = DataKeys::new(&key, &[]).newest([0; _]);
        if self.keys().find(&derivation).is_some() {
            return false;
        }
        self.older.push(std::mem::replace(&mut self.newest, key));
        (self.wrapped, self.edition) = (wrapped, self.edition + 1);
        true
    }

    /// Moves on to a later stage.
    pub fn reach(&mut self, stage: Stage) {
        (self.stage, self.edition) = (self.stage.max(stage), self.edition + 1);
    }

    /// What is still accepted in clear.
    #[must_use]
    pub const fn stage(&self) -> Stage {
        self.stage
    }

    /// Its keys.
    #[must_use]
    pub fn keys(&self) -> DataKeys {
        DataKeys::new(&self.newest, &self.older)
    }

    /// Opens another edition, unless that has another newest key.
    #[must_use]
    pub fn reopen(&self, stored: &StoredKeyring<'_>, owner: (u64, u32)) -> Option<Self> {
        stored.open(self.newest, owner)
    }

    /// Its bytes for this cluster and node; `nonce` is random.
    ///
    /// # Panics
    /// With gigabytes of keys.
    #[must_use]
    pub fn encode(&self, owner: (u64, u32), nonce: [u8; NONCE_LEN]) -> Vec<u8> {
        let header = Header {
            magic: MAGIC,
            edition: self.edition.into(),
            nonce,
            wrapped_bytes: (self.wrapped.len() as u32).into(),
        };
        let mut bytes = [header.as_bytes(), &self.wrapped].concat();
        let mut secret = [&[self.stage as u8], self.older.as_flattened()].concat();
        let nonce = Nonce::assume_unique_for_key(nonce);
        cipher(&self.newest, owner)
            .seal_in_place_append_tag(nonce, Aad::from(&bytes), &mut secret)
            .expect("a keyring is far below the cipher's bound");
        bytes.extend(secret);
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }
}

/// A keyring that has passed its checksum.
pub struct StoredKeyring<'a> {
    header: &'a Header,
    /// The header and the wrapped key.
    front: &'a [u8],
    secret: &'a [u8],
}

impl<'a> StoredKeyring<'a> {
    /// `None` if it is damaged.
    #[must_use]
    pub fn parse(bytes: &'a [u8]) -> Option<Self> {
        let (bytes, crc) = bytes.split_last_chunk()?;
        let (header, _) = Header::ref_from_prefix(bytes).ok()?;
        let front = size_of::<Header>().checked_add(header.wrapped_bytes.get() as usize)?;
        let (front, secret) = bytes.split_at_checked(front)?;
        let is_sound = header.magic == MAGIC && crc32fast::hash(bytes) == u32::from_le_bytes(*crc);
        is_sound.then_some(Self {
            header,
            front,
            secret,
        })
    }

    /// Of two copies the one with the higher edition counts.
    #[must_use]
    pub const fn edition(&self) -> u64 {
        self.header.edition.get()
    }

    /// The newest key, for the key provider to open.
    #[must_use]
    pub fn wrapped(&self) -> &'a [u8] {
        &self.front[size_of::<Header>()..]
    }

    /// `None` if the key is another one, or the keyring is forged or of another node.
    #[must_use]
    pub fn open(&self, newest: [u8; KEY_BYTES], owner: (u64, u32)) -> Option<Keyring> {
        let mut secret = self.secret.to_vec();
        let nonce = Nonce::assume_unique_for_key(self.header.nonce);
        let clear = cipher(&newest, owner).open_in_place(nonce, Aad::from(self.front), &mut secret);
        let (&stage, older) = clear.ok()?.split_first()?;
        let stages = [Stage::ClearFiles, Stage::ClearRecords, Stage::Encrypted];
        Some(Keyring {
            edition: self.edition(),
            stage: *stages.get(usize::from(stage))?,
            wrapped: self.wrapped().to_vec(),
            newest,
            older: older.as_chunks().0.to_vec(),
        })
    }
}
