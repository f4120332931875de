//! The limits of the cold tier, and the relations between them.

/// The size in bytes of a chunk, the unit in which a file is checksummed and encrypted.
pub const CHUNK_BYTES: usize = 64 << 10;

/// The size in bytes of the largest file that can be uploaded.
pub const SEGMENT_BYTES_MAX: u64 = 256 << 20;

/// The size in bytes up to which an object is uploaded in one conditional request. Larger objects
/// use a multipart upload.
pub(crate) const PUT_BYTES_MAX: usize = 16 << 20;

/// The size in bytes of a part of a multipart upload. Stores require equal parts of at least 5 MiB.
pub(crate) const PART_BYTES: usize = 8 << 20;

/// The number of bytes that one request reads from an object.
pub(crate) const GET_BYTES: u64 = 8 << 20;

/// The maximum size in bytes of a wrapped data key.
pub const WRAPPED_KEY_BYTES_MAX: usize = 512;

/// The maximum number of segments in a manifest, unless the caller allows splitting it into pages. Older releases
/// cannot read a longer manifest.
pub const MANIFEST_SEGMENTS_MAX: usize = 1 << 16;

/// The number of segments in a full leaf page of a manifest.
pub(crate) const LEAF_LINES: usize = 256;

/// The number of child pages that a full branch page of a manifest lists.
pub(crate) const BRANCH_LINKS: usize = 64;

/// The number of reads that must return damaged bytes before a manifest page counts as damaged in the store.
pub(crate) const PAGE_READS_MAX: u32 = 3;

/// Once this many segments to remove have been found, a manifest edit reads no further pages. A later edit removes the
/// remaining segments.
pub(crate) const GONE_PER_EDIT: usize = 1_024;

/// The number of referenced objects after which a partial sweep (garbage collection) ends one of its passes.
pub(crate) const PASS_OBJECTS: u64 = 4_000;

/// The maximum size in bytes of a manifest's edit, snapshot or page.
pub(crate) const MANIFEST_BYTES_MAX: u64 = 32 << 20;

/// The number of refused deletions after which a sweep stops. The remaining objects wait for the
/// next sweep.
pub const REFUSALS_MAX: usize = 256;

/// The maximum number of lookups that are in progress or whose results have not been collected.
pub(crate) const LOOKUPS_MAX: usize = 32;

/// The maximum number of groups that are queued for store maintenance.
pub(crate) const CHORES_MAX: usize = 4_096;

/// The maximum number of groups for which the time of the last maintenance is remembered. It equals
/// the most groups that a node can have.
pub(crate) const PACED_MAX: usize = 1 << 20;

/// The maximum number of unfinished multipart uploads that are remembered.
pub(crate) const RESUMES_MAX: usize = 64;

/// The minimum number of small adjacent segments in one merge.
pub(crate) const MERGE_MIN: usize = 8;

/// The maximum number of small adjacent segments in one merge.
pub(crate) const MERGE_MAX: usize = 64;

/// The maximum number of merges in one maintenance run of a group, after which other groups get their turn. It is
/// enough for an hour of uploads at one segment every two seconds, whatever their size.
pub(crate) const MERGES_PER_RUN: u32 = 256;

/// The maximum difference in seconds between the expiry times of segments that are merged.
pub(crate) const MERGE_STAY_SPREAD: u64 = 86_400;

/// The maximum number of tasks that are queued or in flight at the store. Further tasks are
/// refused.
pub const TASKS_MAX: usize = 64;

/// The maximum number of objects that one listing returns.
pub const LIST_MAX: usize = 1_000;

/// The maximum number of objects in a short listing, which a caller requests by setting `after` to the
/// prefix.
const SHORT_LIST_MAX: usize = 7;

/// Returns the maximum number of objects in the listing of [`crate::store::Task::List`].
pub(crate) fn list_max(prefix: &str, after: &str) -> usize {
    match !after.is_empty() && after == prefix {
        true => SHORT_LIST_MAX,
        false => LIST_MAX,
    }
}

const _: () = assert!(PUT_BYTES_MAX.is_multiple_of(PART_BYTES) && PART_BYTES >= 5 << 20);
const _: () = assert!(GET_BYTES.is_multiple_of(CHUNK_BYTES as u64));
