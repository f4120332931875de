//! The 256-byte header of a TigerBeetle message: 128 bytes of common fields, and 128 bytes that
//! depend on the command.
//!
//! | offset | bytes | field |
//! |---|---|---|
//! | 0 | 16 | checksum of bytes 16 to 255, and 16 zeros |
//! | 32 | 16 | checksum of the body, and 16 zeros |
//! | 64 | 16 | nonce, 0 |
//! | 80 | 16 | cluster |
//! | 96 | 4 | size, header included |
//! | 100 | 4 | epoch, 0 |
//! | 104 | 4 | view |
//! | 108 | 4 | release |
//! | 112 | 2 | protocol, 0 |
//! | 114 | 1 | command |
//! | 115 | 1 | replica |
//! | 116 | 12 | zeros |
//! | 128 | 128 | fields specific to the command |
//!
//! The header is verified before its body is read. `size` is used only if the checksum matches and
//! the size is within the limit.

use thiserror::Error;
use zerocopy::little_endian::{U16, U32, U128};
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout, Unaligned};

use crate::tigerbeetle::checksum::checksum;
use crate::tigerbeetle::operation::MESSAGE_BYTES_MAX;

/// The size of a header in bytes.
pub const HEADER_BYTES: usize = 256;

/// A header as it is in memory and on the wire.
#[derive(Clone, Copy, FromBytes, IntoBytes, KnownLayout, Immutable, Unaligned)]
#[repr(C)]
pub(crate) struct Header {
    pub(crate) checksum: U128,
    checksum_padding: [u8; 16],
    pub(crate) checksum_body: U128,
    checksum_body_padding: [u8; 16],
    nonce: [u8; 16],
    pub(crate) cluster: U128,
    pub(crate) size: U32,
    epoch: [u8; 4],
    pub(crate) view: U32,
    pub(crate) release: U32,
    protocol: U16,
    pub(crate) command: u8,
    pub(crate) replica: u8,
    reserved: [u8; 12],
    pub(crate) own: [u8; 128],
}

const _: () = assert!(size_of::<Header>() == HEADER_BYTES);

/// The reason why bytes are not a valid TigerBeetle message.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
pub enum BadMessage {
    /// The header's checksum does not match.
    #[error("the header's checksum does not match")]
    HeaderChecksum,
    /// The body's checksum does not match.
    #[error("the body's checksum does not match")]
    BodyChecksum,
    /// The message's size is below that of a header, above the limit, or impossible for its
    /// command.
    #[error("{0} bytes is not a valid size for this message")]
    Size(u32),
    /// A reserved byte is set, or a field that must be zero is not.
    #[error("a reserved field is set")]
    Reserved,
    /// The message has a protocol version other than 0.
    #[error("protocol version {0} is not supported")]
    Protocol(u16),
    /// The command is not one that a client sends or receives.
    #[error("command {0} is not part of the client protocol")]
    Command(u8),
    /// A field has a value that its message forbids.
    #[error("a field has a value that its message forbids")]
    Field,
}

impl Header {
    /// Returns a header with the given fields, no body, and all other fields zero.
    pub(crate) fn new(command: u8, cluster: u128, view: u32, release: u32, replica: u8) -> Self {
        Self {
            checksum: 0.into(),
            checksum_padding: [0; 16],
            checksum_body: 0.into(),
            checksum_body_padding: [0; 16],
            nonce: [0; 16],
            cluster: cluster.into(),
            size: (HEADER_BYTES as u32).into(),
            epoch: [0; 4],
            view: view.into(),
            release: release.into(),
            protocol: 0.into(),
            command,
            replica,
            reserved: [0; 12],
            own: [0; 128],
        }
    }

    /// Validates the fields that all headers have in common. The body is not checked.
    pub(crate) fn parse(bytes: &[u8; HEADER_BYTES]) -> Result<&Self, BadMessage> {
        let header = Self::ref_from_bytes(bytes).expect("any 256 bytes are a header");
        if header.checksum.get() != checksum(&bytes[16..]) {
            return Err(BadMessage::HeaderChecksum);
        }
        let size = header.size.get();
        if (size as usize) < HEADER_BYTES || size as usize > MESSAGE_BYTES_MAX {
            return Err(BadMessage::Size(size));
        }
        let zero = [header.checksum_padding, header.checksum_body_padding];
        if zero != [[0; 16]; 2]
            || header.nonce != [0; 16]
            || header.epoch != [0; 4]
            || header.reserved != [0; 12]
        {
            return Err(BadMessage::Reserved);
        }
        match header.protocol.get() {
            0 => Ok(header),
            other => Err(BadMessage::Protocol(other)),
        }
    }

    /// Sets the size and both checksums for `body`, and returns the encoded header.
    pub(crate) fn seal(mut self, body: &[u8]) -> [u8; HEADER_BYTES] {
        let size = u32::try_from(HEADER_BYTES + body.len());
        self.size = size.expect("a body within the longest message").into();
        self.checksum_body = checksum(body).into();
        self.checksum = checksum(&self.as_bytes()[16..]).into();
        zerocopy::transmute!(self)
    }

    /// Acts as `seal`, but copies the size and the body's checksum from `other`, so that the same
    /// body is not hashed twice.
    pub(crate) fn seal_again(mut self, other: &[u8; HEADER_BYTES]) -> [u8; HEADER_BYTES] {
        let other = Self::ref_from_bytes(other).expect("any 256 bytes are a header");
        (self.size, self.checksum_body) = (other.size, other.checksum_body);
        self.checksum = checksum(&self.as_bytes()[16..]).into();
        zerocopy::transmute!(self)
    }

    /// Returns the size in bytes of the body that follows the header.
    pub(crate) fn body_bytes(&self) -> usize {
        self.size.get() as usize - HEADER_BYTES
    }
}
