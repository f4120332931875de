//! The facts about the sender of a request. A state machine uses them to limit what the request may do.

use std::fmt::Display;
use std::io::{Cursor, Write};

use xxhash_rust::xxh3::xxh3_64;

/// The maximum bytes of a name that are hashed. No certificate's holder has a name this long.
const NAME_BYTES_MAX: usize = 128;

/// Returns the hash of the name of a certificate's holder or of a local user.
#[must_use]
pub fn hash_name(name: &impl Display) -> u32 {
    let mut text = Cursor::new([0; NAME_BYTES_MAX]);
    // A name that does not fit is truncated, so the error is ignored.
    let _ = write!(text, "{name}");
    xxh3_64(&text.get_ref()[..text.position() as usize]) as u32
}

/// The facts that a node knows about the sender of a request. The sender holds a client's or an auditor's certificate.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Sender {
    /// A hash of the role and the name in the certificate.
    pub name: u32,
    /// True if the sender's role only reads.
    pub only_reads: bool,
    /// The latest time that any node would write into an entry now, in nanoseconds since the Unix
    /// epoch. For a sender that only reads, it is the time that this node would write.
    pub latest_time: u64,
}

impl Sender {
    /// Describes a sender.
    #[must_use]
    pub const fn new(name: u32, only_reads: bool, latest_time: u64) -> Self {
        Self {
            name,
            only_reads,
            latest_time,
        }
    }
}
