//! The trait bound for an application's types, and their conversion to and from rkyv's archives.

use std::num::NonZeroUsize;

use rkyv::api::high::{HighDeserializer, HighSerializer, HighValidator};
use rkyv::bytecheck::CheckBytes;
use rkyv::rancor::Failure;
use rkyv::ser::allocator::ArenaHandle;
use rkyv::validation::Validator;
use rkyv::validation::archive::ArchiveValidator;
use rkyv::validation::shared::SharedValidator;
use rkyv::{Archive, Deserialize, Serialize};

/// The deepest nesting of pointers in a request. Validation is recursive, so a deeper one could overflow the stack.
pub(crate) const REQUEST_DEPTH_MAX: Option<NonZeroUsize> = NonZeroUsize::new(128);

/// A type that derives rkyv's `Archive`, `Serialize` and `Deserialize`.
pub trait Archivable: Codec + Send + 'static {
    /// Copies a value out of its archive.
    ///
    /// # Panics
    /// Panics if a `Deserialize` that was written by hand fails.
    fn from_archived(archived: &Self::Archived) -> Self;
}

impl<T> Archivable for T
where
    T: Codec + Send + 'static,
    T::Archived: Deserialize<T, HighDeserializer<Failure>>,
{
    fn from_archived(archived: &T::Archived) -> Self {
        rkyv::deserialize::<T, Failure>(archived).expect("rkyv can deserialize a valid archive")
    }
}

/// The part of [`Archivable`] that only the engine uses. The crate does not export it.
pub trait Codec: Archive + Sized {
    /// Appends the value's archive. Archives have no alignment, so they may begin at any offset.
    fn append_to(&self, bytes: &mut Vec<u8>);

    /// Validates an archive and returns its root. `depth_max` limits how deeply its pointers may be nested.
    fn access(bytes: &[u8], depth_max: Option<NonZeroUsize>) -> Option<&Self::Archived>;
}

impl<T> Codec for T
where
    T: Archive + for<'w, 'a> Serialize<HighSerializer<&'w mut Vec<u8>, ArenaHandle<'a>, Failure>>,
    T::Archived: for<'a> CheckBytes<HighValidator<'a, Failure>>,
{
    fn append_to(&self, bytes: &mut Vec<u8>) {
        let written = rkyv::api::high::to_bytes_in::<_, Failure>(self, bytes);
        assert!(written.is_ok(), "rkyv cannot serialize the value");
    }

    fn access(bytes: &[u8], depth_max: Option<NonZeroUsize>) -> Option<&T::Archived> {
        let archive = ArchiveValidator::with_max_depth(bytes, depth_max);
        let mut validator = Validator::new(archive, SharedValidator::new());
        rkyv::api::access_with_context::<T::Archived, _, Failure>(bytes, &mut validator).ok()
    }
}

/// Returns the archive of a value.
pub(crate) fn encode<T: Archivable>(value: &T) -> Vec<u8> {
    let mut bytes = Vec::new();
    value.append_to(&mut bytes);
    bytes
}

/// Decodes an archive that a node has written. Returns `None` if the archive does not hold a `T`.
pub(crate) fn decode<T: Archivable>(bytes: &[u8]) -> Option<T> {
    T::access(bytes, None).map(T::from_archived)
}
