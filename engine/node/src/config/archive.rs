//! Options of the archived log, which keeps the entries that are truncated from the log.
//!
//! Archiving is off by default. It is limited by size on the node, and by retention time in the
//! object store.

use std::path::PathBuf;
use std::time::Duration;

use cold::offload::Policy;
use shard::group::sealed_segments::History;

use crate::config::miniature;
use crate::config::size::ByteSize;

/// The default size of the in-memory cache of files from the object store.
const CACHE_BYTES_DEFAULT: u64 = 256 << 20;

/// How blocks of sealed segments are compressed.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compression {
    /// No compression.
    None,
    /// LZ4, which is fast to compress and to decompress.
    Lz4,
    /// Zstandard at this level, 1 to 19.
    Zstd(u8),
    /// Zstandard at its quickest level.
    #[default]
    Usual,
}

/// How long the object store keeps a segment.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Retention {
    /// Segments are kept indefinitely.
    #[default]
    Keep,
    /// Segments are deleted after this time.
    Expire(Duration),
    /// Kept for this long, and locked against deletion.
    Lock(Duration),
}

impl Retention {
    /// Returns the policy by which the store's objects expire.
    pub const fn policy(self) -> Policy {
        match self {
            Self::Keep => Policy::Keep,
            Self::Expire(stay) => Policy::Expire(stay.as_secs()),
            Self::Lock(stay) => Policy::Lock(stay.as_secs()),
        }
    }
}

/// How entries that are truncated from the log are archived.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ArchiveOptions {
    /// The maximum bytes of sealed segments that one core keeps on its disk. Above this limit the
    /// oldest are deleted. With an object store, log truncation waits until they are uploaded.
    pub bytes_max: ByteSize,
    /// The compression of sealed segments.
    pub compression: Compression,
    /// The object store to which sealed segments are uploaded, if any.
    pub cold: Option<ColdOptions>,
}

impl Default for ArchiveOptions {
    fn default() -> Self {
        Self {
            bytes_max: ByteSize(History::of(0).bytes_max),
            compression: Compression::default(),
            cold: None,
        }
    }
}

/// The object store of sealed segments.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ColdOptions {
    /// `file:///folder`, `s3://bucket/prefix?endpoint=URL&region=NAME`, `gs://bucket/prefix` or
    /// `az://account/container/prefix`; credentials come from the environment.
    pub address: String,
    /// The path of the encryption key file. Without it, uploads are not encrypted.
    pub keys: Option<PathBuf>,
    /// How long the object store keeps a segment.
    pub stay: Retention,
    /// The size of the in-memory cache of downloaded files, which serves readers of old entries.
    pub cache: ByteSize,
    /// How often each group's leader runs store maintenance, which removes expired segments, merges
    /// small ones and deletes unreferenced objects.
    pub chores_every: Duration,
    /// Minimum age of an unreferenced object that is deleted.
    pub grace: Duration,
}

impl ColdOptions {
    /// Returns the default options for the store at `address`: no encryption and no expiry.
    #[must_use]
    pub fn at(address: String) -> Self {
        const HOUR: Duration = Duration::from_secs(3_600);
        Self {
            address,
            keys: None,
            stay: Retention::Keep,
            cache: ByteSize(CACHE_BYTES_DEFAULT),
            chores_every: HOUR,
            grace: Duration::from_secs(cold::offload::GRACE),
        }
    }
}

impl From<String> for ColdOptions {
    fn from(address: String) -> Self {
        Self::at(address)
    }
}

impl From<&str> for ColdOptions {
    fn from(address: &str) -> Self {
        Self::at(address.to_owned())
    }
}

/// The options for a node's old history, which is the past transfers that are not in memory. They limit its disk space,
/// and may name a previous object store from which it can be read.
#[derive(Clone, Debug, Default)]
pub struct OldHistoryOptions {
    /// The maximum bytes of old history that stay on the disk after they have been uploaded to the object store.
    pub disk_bytes_max: Option<u64>,
    /// The address of the previous object store.
    pub previous_store: Option<String>,
}

/// The nanoseconds between two restore points while the state changes.
#[derive(Clone, Copy, Debug)]
pub struct Periods {
    /// The period under most loads.
    pub usual: u64,
    /// The period under a sustained light load, where request fees are practically the whole cost of the object store.
    /// With 0, the usual period applies to every load.
    pub light: u64,
}

impl Default for Periods {
    fn default() -> Self {
        let (usual, light) = match miniature::is_on() {
            true => (250_000_000, 0),
            false => (2_000_000_000, 10_000_000_000),
        };
        Self { usual, light }
    }
}

impl ArchiveOptions {
    /// Converts these options to the archive configuration of one core.
    pub(crate) fn of_core(&self, cluster: u64) -> History {
        History {
            codec: match self.compression {
                Compression::None => sealed::Codec::Plain,
                Compression::Lz4 => sealed::Codec::Lz4,
                Compression::Zstd(level) => sealed::Codec::Zstd(level),
                Compression::Usual => History::of(0).codec,
            },
            bytes_max: self.bytes_max.0,
            ..History::of(cluster.into())
        }
    }
}
