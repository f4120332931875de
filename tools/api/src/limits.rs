//! The limits of the API, which `docs/reference/http.md` lists too.

use std::time::Duration;

/// The most connections that are served at once. Each has one request at a time.
pub(crate) const CONNECTIONS_MAX: usize = 1024;
/// The most connections per thread that are not admitted: those that are in their TLS handshake, lack a token or are
/// being refused.
///
/// A further connection replaces the oldest of them, so that silent connections cannot lock out real clients.
pub(crate) const ARRIVALS_MAX: usize = 256;
/// The size limit of a request's first line and headers. The length of the longest cursor of the stream of changes
/// is added to it.
pub(crate) const HEAD_BYTES_MAX: usize = 128 << 10;
/// The size limit of a request's body. It has room for `ROWS_MAX` events with all their fields.
pub(crate) const BODY_BYTES_MAX: usize = 8 << 20;
/// The most events or ids in a request, and the most rows in a reply.
pub(crate) const ROWS_MAX: usize = 8189;
/// The most rows that a connection's own thread writes as JSON. Encoding a longer reply on that thread
/// would delay payments.
pub(crate) const INLINE_ROWS_MAX: usize = 256;
/// The most rows with details that a connection's own thread writes. Encoding an attachment takes up to a millisecond.
pub(crate) const INLINE_DETAILED_ROWS_MAX: usize = 4;
/// The most bytes of a body that a connection's own thread parses.
pub(crate) const INLINE_BODY_BYTES_MAX: usize = 32 << 10;
/// The most bytes of a transaction's body that a connection's own thread parses. This limit is lower than for other
/// bodies, because the attachment is repeated in each leg.
pub(crate) const INLINE_RESOURCE_BYTES_MAX: usize = 2 << 10;
/// Each thread that serves connections may start this many threads for blocking work. The limit exceeds the
/// number of requests that the memory budgets admit.
pub(crate) const BLOCKING_THREADS_MAX: usize = 4 * WRITE_MEMORY_BYTES_MAX / REQUEST_BYTES;

/// The memory limit for all reads, and also for all writes to one set of groups or regions.
pub(crate) const MEMORY_BYTES_MAX: usize = 128 << 20;
/// The memory limit for all readers of changes.
pub(crate) const CHANGES_MEMORY_BYTES_MAX: usize = 2 * MEMORY_BYTES_MAX;
/// The memory limit for all local writes. The writes that wait for other regions or for extra
/// copies have a separate budget of the same size.
pub(crate) const WRITE_MEMORY_BYTES_MAX: usize = 2 * MEMORY_BYTES_MAX;
/// The fixed memory charged for each request, in addition to its rows. This charge limits the number of concurrent
/// requests.
pub(crate) const REQUEST_BYTES: usize = 32 << 10;
/// The memory charged for an event or a result, which covers both its record and its JSON.
pub(crate) const ROW_BYTES: usize = 1 << 10;
/// The room that is allocated for the JSON of a plain row.
pub(crate) const ROW_TEXT_BYTES: usize = 700;
/// The memory charged for a row while it is a tree of JSON values.
pub(crate) const TREE_ROW_BYTES: usize = 4 << 10;
/// The memory charged for a row with details, which may have an attachment and the names of two accounts.
pub(crate) const DETAILED_ROW_BYTES: usize = 32 << 10;
/// The most rows of a list whose details are read at once.
pub(crate) const PART_ROWS_MAX: usize = 200;
/// The memory charged for reading an account's history by value date, besides the rows of the reply.
pub(crate) const VALUE_DATES_BYTES: usize = 4 << 20;
/// The size limit of a reply. It has room for `ROWS_MAX` rows with the longest descriptions.
pub(crate) const REPLY_BYTES_MAX: usize = 48 << 20;
/// The size limit of a string in a body. The longest attachment fits even if each of its characters is escaped.
pub(crate) const STRING_BYTES_MAX: usize = 32 << 10;
/// The most concurrent requests for changes. Requests for audits, limits, amendments and the rules share a second limit
/// of the same size. Each such request has a thread.
pub(crate) const GROUP_READS_MAX: usize = 64;

/// The time in which a handshake or a body must arrive.
pub(crate) const ARRIVAL_TIME: Duration = Duration::from_secs(10);
/// The time after which a connection is closed if it is idle or does not read its reply.
pub(crate) const IDLE_TIME: Duration = Duration::from_secs(75);

/// Returns the memory charged for a request with this many plain rows.
pub(crate) const fn memory_for(rows: usize) -> usize {
    REQUEST_BYTES + rows * ROW_BYTES
}

/// Returns the memory charged for parsing a body of this size. The parser makes up to three copies of the body's
/// strings, and produces at most one row for every 16 bytes.
pub(crate) fn memory_to_parse(bytes: usize) -> usize {
    4 * bytes + ROWS_MAX.min(bytes / 16) * ROW_BYTES
}

// One client may use half of the memory, so its largest read must fit into that.
const _: () = assert!(
    memory_for(ROWS_MAX) + PART_ROWS_MAX * DETAILED_ROW_BYTES + REPLY_BYTES_MAX
        < MEMORY_BYTES_MAX / 2
);
