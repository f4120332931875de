//! TigerBeetle's client protocol, from release 0.16.4 on: a codec and a blocking client.
//!
//! ```text
//! client                     a blocking client over TCP, for tools and benchmarks
//! reader                     splits a byte stream into messages, within size limits
//! message                    the five messages that a client sends or receives
//! header    checksum         the 256-byte header before each body, and the checksum function
//! batches                    the encoding of several batches in one body
//! operation                  operation codes, element sizes and batch limits
//! older                      translation for clients before release 0.17
//! ```
//!
//! - Only `client` performs I/O. The other modules work on bytes and do not interpret operations.
//! - Every length is compared with its limit before memory is allocated for it.
//! - Decoding never panics, and every accepted message encodes to the same bytes again.
//! - The protocol has no authentication and no encryption, so by default a node serves it only on
//!   the loopback interface.
//!
//! `docs/internals/formats-tigerbeetle.md` describes the wire format.

pub mod batches;
pub mod checksum;
pub mod client;
pub mod header;
pub mod message;
pub mod older;
pub mod operation;
pub mod reader;

/// A TigerBeetle release in its wire form: the major, minor and patch numbers in 16, 8 and 8 bits.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub struct Release(pub u32);

impl Release {
    /// The oldest release whose clients are served: see [`older`].
    pub const OLDEST: Release = Release::new(0, 16, 4);
    /// The oldest release that uses the current operation codes.
    pub const MIN: Release = Release::new(0, 17, 0);
    /// The newest release whose clients were tested.
    pub const MAX: Release = Release::new(0, 17, 9);

    /// Returns the release `major.minor.patch`.
    #[must_use]
    pub const fn new(major: u16, minor: u8, patch: u8) -> Release {
        Release((major as u32) << 16 | (minor as u32) << 8 | patch as u32)
    }
}

impl std::fmt::Display for Release {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let Release(all) = *self;
        write!(f, "{}.{}.{}", all >> 16, all >> 8 & 0xff, all & 0xff)
    }
}
