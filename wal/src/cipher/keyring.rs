//! The keyring, which stores all data keys of a node (envelope encryption).
//!
//! A key provider wraps the newest key, and the newest key encrypts the older ones.
//!
//! ```text
//! 0 "QRTKEYS1" | 8 u64 edition | 16 12 B nonce | 28 u32 bytes of the wrapped key | 32 the wrapped key
//! encrypted: u8 stage, the older keys | 16 B tag | u32 CRC-32 of all before
//! ```
//!
//! - The keyring lists no files, so writing or removing data never changes it.
//! - The keyring can be opened only for the cluster and node for which it was written.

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

/// The stage of a node's migration to encryption, which determines what plaintext the node still accepts.
///
/// The keyring's authentication tag covers the stage, so nobody can change the stage without the keys.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum Stage {
    /// Existing files are still being encrypted.
    ClearFiles,
    /// All files are encrypted, but logs may still begin with plaintext records.
    ClearRecords,
    /// All data is encrypted, and no plaintext is accepted.
    Encrypted,
}

/// A decrypted keyring.
#[derive(Clone)]
pub struct Keyring {
    /// A version number that rises with each change. Of two copies, the one with the higher edition
    /// is current.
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

fn cipher(newest: &[u8; KEY_BYTES], cluster: u64, node: u32) -> LessSafeKey {
    let context: [&[u8]; 3] = [b"keyring", &cluster.to_le_bytes(), &node.to_le_bytes()];
    derive(&DataKeys::new(newest, &[]).0[0].1, &context)
}

impl Keyring {
    /// Creates a keyring from its first key, given both in plaintext and wrapped by the key
    /// provider.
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

    /// Adds a key as the newest. Returns false and changes nothing if an existing key has the same
    /// id.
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

    /// Advances to `stage`. The stage never goes back.
    pub fn reach(&mut self, stage: Stage) {
        (self.stage, self.edition) = (self.stage.max(stage), self.edition + 1);
    }

    /// Returns the stage, which decides what plaintext is still accepted.
    #[must_use]
    pub const fn stage(&self) -> Stage {
        self.stage
    }

    /// Returns all data keys of the keyring.
    #[must_use]
    pub fn keys(&self) -> DataKeys {
        DataKeys::new(&self.newest, &self.older)
    }

    /// Encrypts and encodes the keyring for `owner`, a pair of cluster and node. `nonce` must be
    /// random.
    ///
    /// # Panics
    /// Panics if the keys take many gigabytes, which exceeds the cipher's limit.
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
        cipher(&self.newest, owner.0, owner.1)
            .seal_in_place_append_tag(nonce, Aad::from(&bytes), &mut secret)
            .expect("a keyring is far below the cipher's bound");
        bytes.extend(secret);
        bytes.extend(crc32fast::hash(&bytes).to_le_bytes());
        bytes
    }
}

/// A stored keyring whose checksum is valid, but which is not decrypted yet.
pub struct StoredKeyring<'a> {
    header: &'a Header,
    /// The header and the wrapped key, which are authenticated but not encrypted.
    front: &'a [u8],
    secret: &'a [u8],
}

impl<'a> StoredKeyring<'a> {
    /// Parses a stored keyring. Returns `None` if it is damaged.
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

    /// Returns the keyring's edition, which is its version number. Of two copies, the one with the higher edition is
    /// current.
    #[must_use]
    pub const fn edition(&self) -> u64 {
        self.header.edition.get()
    }

    /// Returns the wrapped newest key, which the key provider can unwrap.
    #[must_use]
    pub fn wrapped(&self) -> &'a [u8] {
        &self.front[size_of::<Header>()..]
    }

    /// Decrypts the keyring. Returns `None` if the key is wrong, or if the keyring is forged or
    /// belongs to another node.
    #[must_use]
    pub fn open(&self, newest: [u8; KEY_BYTES], owner: (u64, u32)) -> Option<Keyring> {
        let mut secret = self.secret.to_vec();
        let nonce = Nonce::assume_unique_for_key(self.header.nonce);
        let clear = cipher(&newest, owner.0, owner.1).open_in_place(
            nonce,
            Aad::from(self.front),
            &mut secret,
        );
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
