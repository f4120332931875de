//! Prefaults memory for the rows of transfers, because the first touch of a page costs more than
//! the rest of a transfer.
//!
//! - One background thread touches the memory, one huge page at a time, while the node serves
//!   requests.
//! - By default only a little memory is kept ready, and the amount grows with demand, so an idle
//!   node uses only what its data need. The thread works at most a quarter of the time. It
//!   prefaults at most an eighth of the memory, which nodes on one host share.
//! - If an expected number of transfers is given, memory for all of them is prefaulted without
//!   pauses, and the thread then ends.
//! - Taking a chunk never blocks. If none is ready, or another thread holds the lock, the caller
//!   maps memory as usual.
//! - The system may reclaim prefaulted memory that has not been written to yet.

use std::sync::mpsc::{Receiver, RecvTimeoutError, Sender, channel};
use std::sync::{Arc, Mutex};
use std::thread;
use std::time::Duration;

use ledger::ledger::{CHUNK_BYTES, ChunkSource};
use machine::ids::NodeId;
use memmap2::{Advice, MmapMut};

use node::config::Layout;
use node::config::clock::SystemClock;
use node::runtime::driver::slice;
use node::runtime::memory;

/// The bytes of one transfer's row plus the account balances stored with it.
const TRANSFER_BYTES: u64 = 128 + 64;

/// The bytes that are touched in one uninterrupted step. This is one huge page, which takes about a millisecond if the
/// host has to allocate it.
const TOUCHED_BYTES: usize = 2 << 20;

/// After each step, the thread sleeps for this multiple of the step's duration.
const RESTS: u32 = 3;

/// Transfers that have not been written to a chapter (an immutable file of transfers) yet may use
/// `1 / MEMORY_SHARE` of the memory.
const MEMORY_SHARE: u64 = 8;
/// The default cap per core on memory for transfers that are not in a chapter file yet.
///
/// At full load, filling this memory takes several times as long as the longest pause between two chapter writes. A
/// follower may need 50 % more, which is still below a gigabyte.
const CORE_BYTES: u64 = 512 << 20;
/// Memory of a transfer that is not yet in a chapter file: its row, its balances and its index
/// entries.
const WAITING_TRANSFER_BYTES: u64 = 240;

/// The minimum and the maximum number of prefaulted chunks to keep ready.
const AHEAD_MIN: u64 = 2;
const AHEAD_MAX: u64 = 64;

/// The thread's name. A benchmark uses it to wait until a fixed amount has been prefaulted.
const THREAD: &str = "prefault";

/// Returns how many transfers of each group may by default stay in memory until they are written to
/// a chapter file.
#[must_use]
pub(crate) fn waiting_max(layout: &Layout, node: NodeId) -> u64 {
    let most = CORE_BYTES * u64::from(layout.cores);
    waiting_within(layout, share(layout, node).min(most))
}

/// Returns how many transfers of each group fit into `bytes` of memory until they are written to a
/// chapter file.
#[must_use]
pub(crate) fn waiting_within(layout: &Layout, bytes: u64) -> u64 {
    bytes / WAITING_TRANSFER_BYTES / layout.groups.max(1)
}

/// Returns the bytes of memory that a node may use for transfers that are not yet in a chapter file. Nodes that share a
/// host get equal parts of the amount.
#[must_use]
pub(crate) fn share(layout: &Layout, node: NodeId) -> u64 {
    let host = |id: u32| layout.nodes.iter().find(|known| known.id == id);
    let own = host(node.0).map(|known| known.address.ip());
    let neighbours = layout
        .nodes
        .iter()
        .filter(|known| Some(known.address.ip()) == own);
    memory::bytes() / MEMORY_SHARE / neighbours.count().max(1) as u64
}

/// Starts prefaulting memory ahead of demand, for up to `waiting_max` transfers of each group.
///
/// # Errors
/// Fails if the system cannot start a thread.
pub(crate) fn begin(
    layout: &Layout,
    node: NodeId,
    waiting_max: u64,
) -> std::io::Result<ChunkSource> {
    let wanted = bytes_of(layout, waiting_max);
    of(Plan::Ahead(chunks(wanted, share(layout, node))))
}

/// Starts prefaulting all the memory for `transfers` transfers of each group, without pauses.
///
/// # Errors
/// Fails if the system cannot start a thread.
pub(crate) fn reserve(layout: &Layout, transfers: u64) -> std::io::Result<ChunkSource> {
    of(Plan::All(chunks(bytes_of(layout, transfers), u64::MAX)))
}

const fn bytes_of(layout: &Layout, transfers: u64) -> u64 {
    transfers
        .saturating_mul(TRANSFER_BYTES)
        .saturating_mul(layout.groups)
}

/// The prefaulting strategy, with the total number of chunks to prefault.
#[derive(Clone, Copy, Debug)]
enum Plan {
    /// Prefault a little ahead of demand.
    Ahead(u64),
    /// Prefault everything immediately.
    All(u64),
}

impl Plan {
    /// Returns how many prefaulted chunks to keep ready after `requested` chunks have been requested.
    fn at_hand(self, requested: u64) -> u64 {
        match self {
            Self::Ahead(_) => requested.clamp(AHEAD_MIN, AHEAD_MAX),
            Self::All(all) => all,
        }
    }

    const fn most(self) -> u64 {
        match self {
            Self::Ahead(most) | Self::All(most) => most,
        }
    }

    const fn rests(self) -> u32 {
        match self {
            Self::Ahead(_) => RESTS,
            Self::All(_) => 0,
        }
    }
}

/// A request for a chunk, and whether it got one.
struct ChunkRequest {
    got: bool,
}

/// Starts the prefault thread, and returns the source of its chunks.
fn of(plan: Plan) -> std::io::Result<ChunkSource> {
    let (ready, prefault) = channel();
    let (drawer, requested) = channel();
    let thread = thread::Builder::new().name(THREAD.to_owned());
    thread.spawn(move || {
        slice::request();
        fill(&ready, &requested, plan);
    })?;
    let prefault = Mutex::new((prefault, drawer));
    Ok(Arc::new(move |bytes| {
        let prefault = prefault.try_lock().ok()?;
        let chunk: Option<MmapMut> = prefault.0.try_recv().ok();
        // If the thread has ended, no more chunks will come.
        let _ = prefault.1.send(ChunkRequest {
            got: chunk.is_some(),
        });
        chunk.filter(|chunk| chunk.len() == bytes)
    }))
}

/// Returns the number of chunks needed for `wanted` bytes, limited to those that fit into `share`
/// bytes.
const fn chunks(wanted: u64, share: u64) -> u64 {
    let (wanted, share) = (
        wanted.div_ceil(CHUNK_BYTES as u64),
        share / CHUNK_BYTES as u64,
    );
    if wanted < share { wanted } else { share }
}

/// Runs until all chunks are made, all users are gone, or the system has no memory.
fn fill(ready: &Sender<MmapMut>, requested: &Receiver<ChunkRequest>, plan: Plan) {
    let (mut demand, mut drawn) = (0, 0);
    let mut note = |one: ChunkRequest| {
        demand += 1;
        drawn += u64::from(one.got);
        (demand, drawn)
    };
    let (mut wanted, mut gone) = (0, 0);
    for made in 0..plan.most() {
        while made - gone >= plan.at_hand(wanted) {
            let Ok(one) = requested.recv() else {
                return;
            };
            (wanted, gone) = note(one);
        }
        let Ok(chunk) = MmapMut::map_anon(CHUNK_BYTES) else {
            return;
        };
        // These calls are only hints. If they fail, the pages are small, or are faulted in when they
        // are first written.
        let _ = chunk.advise(Advice::HugePage);
        for start in (0..CHUNK_BYTES).step_by(TOUCHED_BYTES) {
            let before = SystemClock.now();
            let _ = chunk.advise_range(Advice::PopulateWrite, start, TOUCHED_BYTES);
            let rest = Duration::from_nanos(SystemClock.now().since(before)) * plan.rests();
            match requested.recv_timeout(rest) {
                Ok(one) => (wanted, gone) = note(one),
                Err(RecvTimeoutError::Timeout) => {}
                Err(RecvTimeoutError::Disconnected) => return,
            }
        }
        if ready.send(chunk).is_err() {
            return;
        }
    }
}

#[cfg(test)]
mod tests {
    use super::{AHEAD_MAX, AHEAD_MIN, CHUNK_BYTES, Plan, chunks, of};

    #[test]
    fn it_gives_as_many_chunks_as_there_are_and_then_none() {
        for plan in [Plan::All(3), Plan::Ahead(3)] {
            let prefault = of(plan).expect("a thread");
            let mut drawn = Vec::new();
            while drawn.len() < 3 {
                drawn.extend(prefault(CHUNK_BYTES));
                std::thread::yield_now();
            }
            assert!(
                drawn
                    .iter()
                    .all(|chunk| chunk.iter().all(|&byte| byte == 0))
            );
            assert!(prefault(CHUNK_BYTES).is_none());
        }
    }

    #[test]
    fn a_little_is_at_hand_and_more_the_more_is_asked_for() {
        let at_hand = |requested| Plan::Ahead(1000).at_hand(requested);
        assert_eq!((at_hand(0), at_hand(10)), (AHEAD_MIN, 10));
        assert_eq!(at_hand(1000), AHEAD_MAX);
        assert_eq!(Plan::All(1000).at_hand(0), 1000);
    }

    #[test]
    fn it_is_as_large_as_what_is_wanted_or_as_its_share() {
        let chunk = CHUNK_BYTES as u64;
        assert_eq!((chunks(0, 9 * chunk), chunks(1, 9 * chunk)), (0, 1));
        assert_eq!(chunks(3 * chunk + 1, 9 * chunk), 4);
        assert_eq!(
            (chunks(u64::MAX, 2 * chunk), chunks(chunk, chunk - 1)),
            (2, 0)
        );
    }
}
