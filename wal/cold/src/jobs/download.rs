//! Downloads one file, or reads it only to verify that it exists and is intact.
//!
//! During the download, another writer may replace the object by one with the same content and a
//! different key. An object that fails a check is therefore read once more from its start before it
//! is reported as damaged.

use bytes::Bytes;

use super::JobError;
use crate::key::DataKey;
use crate::limits::{GET_BYTES, SEGMENT_BYTES_MAX, WRAPPED_KEY_BYTES_MAX};
use crate::name::Segment;
use crate::object::{Decoder, Headed, ObjectError, object_bytes, read_head};
use crate::store::Task;
use crate::store_port::StorePort;

/// The extent to which a download checks an object, and whether it returns the file.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Depth {
    /// The download verifies the file and returns it.
    Keep,
    /// The download only verifies the file.
    Verify,
    /// The download does not decrypt, so it checks only the length and the checksums of an encrypted object.
    WithoutKeys,
}

impl StorePort {
    /// Reads and verifies an object. If `segment` is given, the object is read in ranges and must
    /// hold that segment. Otherwise it is read in one request.
    ///
    /// # Errors
    /// Fails if the object is missing or damaged, or if the store or the key provider fails.
    pub async fn download(
        &self,
        name: &str,
        segment: Option<Segment>,
        depth: Depth,
    ) -> Result<Option<Vec<u8>>, JobError> {
        let most = |file_bytes| object_bytes(file_bytes, WRAPPED_KEY_BYTES_MAX);
        let end = match segment {
            Some(segment) => most(segment.bytes.min(GET_BYTES)).min(GET_BYTES),
            None => most(SEGMENT_BYTES_MAX),
        };
        let mut is_first = true;
        loop {
            let start = self.get(name, 0..end).await?;
            match self.decode(name, segment, start, depth).await {
                Err(JobError::Object { .. }) if is_first => is_first = false,
                result => return result,
            }
        }
    }

    /// Verifies the object that begins with `bytes`. Unless `segment` is given, `bytes` must be the
    /// whole object.
    ///
    /// # Errors
    /// Fails like [`Self::download`].
    pub async fn decode(
        &self,
        name: &str,
        segment: Option<Segment>,
        mut bytes: Bytes,
        depth: Depth,
    ) -> Result<Option<Vec<u8>>, JobError> {
        let damaged = |error| JobError::Object {
            name: name.to_owned(),
            error,
        };
        let headed = read_head(&bytes).map_err(damaged)?;
        if segment.is_some_and(|segment| !headed.is_of(&segment)) {
            return Err(damaged(ObjectError::Hash));
        }
        let expected = headed.object_bytes;
        let mut decoder = if depth == Depth::WithoutKeys {
            Box::new(Decoder::without_key(headed, &bytes))
        } else {
            let key = self.key_of(headed).await?;
            Box::new(Decoder::new(&bytes, key.as_ref(), depth == Depth::Keep).map_err(damaged)?)
        };
        if segment.is_some() {
            bytes.truncate(expected as usize);
        }
        let mut found = 0;
        while !bytes.is_empty() {
            found += bytes.len() as u64;
            decoder.take(&std::mem::take(&mut bytes)).map_err(damaged)?;
            if segment.is_some() && found < expected {
                bytes = self
                    .get(name, found..expected.min(found + GET_BYTES))
                    .await?;
            }
        }
        decoder.finish().map_err(damaged)
    }

    /// Returns the data key of the object with this header, if it is encrypted.
    ///
    /// # Errors
    /// Fails if the key provider fails.
    pub async fn key_of(&self, headed: Headed) -> Result<Option<DataKey>, JobError> {
        match headed.key {
            Some(wrapped) => Ok(Some(self.key(Task::OpenKey(wrapped)).await?.0)),
            None => Ok(None),
        }
    }
}
