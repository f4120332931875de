//! How an application's state is saved, restored and compared.
//!
//! A type that derives rkyv's traits and `Hash` needs no code. `Hash` is demanded because `HashMap`, `HashSet` and
//! floating-point numbers lack it, so the compiler refuses a state whose replicas could differ. The digest itself is
//! the hash of the archive, which unlike `Hash` is the same with every compiler.

use std::fmt;
use std::hash::{Hash, Hasher};
use std::io::{self, Read, Write};

use xxhash_rust::xxh3::{Xxh3Default, xxh3_128};

use crate::codec::{Archivable, decode, encode};

/// The state of one group.
///
/// Every type that derives `Hash` and rkyv's `Archive`, `Serialize` and `Deserialize` has this trait. While such a
/// state changes, the group's core serializes it about every two seconds, and serves nothing else meanwhile. So a state
/// of more than some megabytes should implement the trait itself.
#[diagnostic::on_unimplemented(
    message = "`{Self}` cannot be the state of an application",
    note = "derive `Hash` and rkyv's `Archive`, `Serialize` and `Deserialize`, or implement `State`",
    note = "replicas must be equal, so use `quorate_app::Map` for `HashMap`, and integers for floating-point numbers"
)]
pub trait State: Sized + Send + 'static {
    /// A number that changes with the format of the snapshot, such as the size of a row. A node refuses data that were
    /// written with another number under the same `VERSION`.
    const SHAPE: usize = 0;

    /// Captures the state. It runs on the core, so it should only clone pointers, and leave the writing to
    /// [`Snapshot::written_by`]. Equal states must give equal bytes.
    fn snapshot(&self) -> Snapshot;

    /// Reads what a snapshot has written.
    ///
    /// # Errors
    /// Fails if the bytes are not such a snapshot.
    fn restore(snapshot: &mut dyn Read) -> io::Result<Self>;

    /// Returns a hash of the whole state, which replicas compare. This runs on the core every few seconds, so a large
    /// state should keep a running sum of the hashes of its rows.
    fn digest(&self) -> u128;

    /// Returns the hash by which the test kit compares replicas. It may be slow, and should also cover the fields that
    /// the digest leaves out.
    fn fingerprint(&self) -> u128 {
        self.digest()
    }
}

#[diagnostic::do_not_recommend]
impl<T: Archivable + Hash> State for T {
    const SHAPE: usize = size_of::<T::Archived>();

    fn snapshot(&self) -> Snapshot {
        Snapshot::of_bytes(encode(self))
    }

    fn restore(snapshot: &mut dyn Read) -> io::Result<Self> {
        let mut bytes = Vec::new();
        // An archive's pointers have 32 bits.
        snapshot.take(u32::MAX.into()).read_to_end(&mut bytes)?;
        decode(&bytes).ok_or_else(|| io::Error::other("it is the archive of another type"))
    }

    fn digest(&self) -> u128 {
        xxh3_128(&encode(self))
    }

    fn fingerprint(&self) -> u128 {
        let mut hasher = Xxh3Default::new();
        self.hash(&mut hasher);
        hasher.finish().into()
    }
}

pub(crate) type Writer = Box<dyn FnOnce(&mut dyn Write) -> io::Result<()> + Send>;

/// A state at one moment, which later commands do not change.
pub struct Snapshot(pub(crate) Content);

pub(crate) enum Content {
    Bytes(Vec<u8>),
    Writer(Writer),
}

impl Snapshot {
    /// Returns a snapshot that has been written already.
    #[must_use]
    pub fn of_bytes(bytes: Vec<u8>) -> Self {
        Self(Content::Bytes(bytes))
    }

    /// Returns a snapshot that `write` produces on a thread of its own, while the core applies further commands.
    #[must_use]
    pub fn written_by(
        write: impl FnOnce(&mut dyn Write) -> io::Result<()> + Send + 'static,
    ) -> Self {
        Self(Content::Writer(Box::new(write)))
    }
}

impl fmt::Debug for Snapshot {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Snapshot").finish_non_exhaustive()
    }
}
