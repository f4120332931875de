//! Lets long requests that contend for the same accounts run one after another.
//!
//! Two such requests make each other's results uncertain at every chain, so running them together is many times slower
//! than running them one after another. A request that waits for another one twice within a few chains therefore
//! releases its intents, ends its current chain, and *rests* (backs off). The rests grow exponentially, as after
//! collisions on a network. A request that has been advancing freely does not rest at its first wait, so it keeps its
//! turn.
//!
//! When many such requests collide, their waiting chains end one at a time, each after a pause, and no request advances
//! meanwhile. So if the caller knows of an older competing request, this request rests at its first wait, before it
//! joins a wait queue.

use crate::attempt::CommitAttempt;
use crate::sequence::IntentCoordinator;

/// A request is long if at least this many of its chains remain. A wait counts as repeated if it comes within this many
/// chains of the previous wait.
const LONG_CHAINS: usize = 32;
/// The bounds of a rest, in nanoseconds, before the jitter shortens it by up to half.
const REST_NS_MIN: u64 = 8_000_000;
const REST_NS_MAX: u64 = 512_000_000;
/// The number of rests after which a request stops resting. A steady stream of short requests never leaves the
/// accounts free, so resting must not delay a request by more than a few seconds.
const RESTS_MAX: u32 = 12;
/// After a request has waited for another request, its window (the number of chains that a round may send) starts at
/// one. The window grows by one whenever this many chains have ended.
const CHAINS_PER_INTENT: usize = 4;

/// A request's waits for other requests.
#[derive(Default)]
pub(super) struct Contention {
    /// The index of the last chain that had to wait for another request.
    waited_at: Option<usize>,
    /// The length of the latest rest, or 0 if the last wait was not a repeated one.
    rest_ns: u64,
    rests: u32,
    /// True if the request must pause as soon as it holds no intent.
    owes_rest: bool,
    /// True if the caller is also running an older long request, which has priority.
    is_outranked: bool,
    /// True if the pause may begin before the current chain has ended.
    rests_at_once: bool,
    /// The pause before the next round if the request is resting, and otherwise 0.
    pub(super) pause_ns: u64,
}

impl Contention {
    /// Returns the number of chains that a round may send, if `first` is the first chain that has not ended.
    pub(super) fn window(&self, first: usize) -> usize {
        let Some(waited_at) = self.waited_at else {
            return usize::MAX;
        };
        match (self.owes_rest, self.rest_ns) {
            (true, _) => 1,
            (false, 0) => ((first - waited_at) / CHAINS_PER_INTENT).max(1),
            // The competing requests pause too, so the window can double with every pass.
            (false, _) => (first - waited_at).max(1),
        }
    }
}

impl IntentCoordinator {
    /// Returns whether the request runs chain by chain within one cluster, and has many chains left.
    #[must_use]
    pub fn is_long(&self) -> bool {
        let postponed: usize = self.postponed.iter().map(Vec::len).sum();
        let left = self.chains.len() - self.first + postponed;
        !self.is_combined && self.local_cluster == 0 && left >= LONG_CHAINS
    }

    /// Returns whether the request holds no intent, and pauses so that a competing request can go ahead. The
    /// caller may lengthen this pause.
    #[must_use]
    pub const fn is_resting(&self) -> bool {
        self.contention.pause_ns > 0
    }

    /// Tells the coordinator whether its caller is also running an older long request. If this request has to wait, the
    /// older request is the likely cause.
    pub const fn set_outranked(&mut self, is_outranked: bool) {
        self.contention.is_outranked = is_outranked;
    }

    /// Returns whether the first unfinished chain has had to wait for another request.
    pub(super) fn has_waited(&self) -> bool {
        (self.chains.get(self.first)).is_some_and(CommitAttempt::has_waited)
    }

    /// Releases all intents and schedules a pause, if an older request has priority. The current chain has just begun
    /// to wait, so it has not joined a wait queue yet, and blocks nobody during the pause.
    pub(super) fn give_way(&mut self) {
        let (first, is_long, contention) = (self.first, self.is_long(), &mut self.contention);
        let is_due = contention.is_outranked && is_long && contention.rests < RESTS_MAX;
        if !is_due || !self.yielding.is_empty() {
            return;
        }
        (contention.owes_rest, contention.rests_at_once) = (true, true);
        (contention.waited_at, contention.rest_ns) = (Some(first), REST_NS_MIN);
        self.chains[first].forget_wait();
        for chain in &mut self.chains[first..self.begun] {
            chain.unblock(false);
        }
        self.yield_from(first);
    }

    /// Records that the first chain has to wait for another request.
    pub(super) fn note_contention(&mut self) {
        let (first, is_long, contention) = (self.first, self.is_long(), &mut self.contention);
        let before = contention.waited_at.replace(first);
        if before == Some(first) || contention.owes_rest {
            return;
        }
        let is_repeated = before.is_some_and(|at| first - at <= LONG_CHAINS);
        contention.owes_rest = is_repeated && is_long && contention.rests < RESTS_MAX;
        contention.rest_ns = match contention.owes_rest {
            true => (2 * contention.rest_ns).clamp(REST_NS_MIN, REST_NS_MAX),
            false => 0,
        };
        if contention.owes_rest && self.yielding.is_empty() {
            self.yield_from(first + 1);
        }
    }

    /// Begins the scheduled pause, once the chain that had to wait has ended and the request holds no intent.
    pub(super) fn rest_if_due(&mut self) {
        let at_once = self.contention.rests_at_once && !self.has_waited();
        let contention = &mut self.contention;
        if !contention.owes_rest || contention.waited_at == Some(self.first) && !at_once {
            return;
        }
        let open = &self.chains[self.first..];
        let is_free = open.iter().all(CommitAttempt::holds_nothing);
        if let Some(next) = open.first().filter(|_| is_free) {
            (contention.owes_rest, contention.rests) = (false, contention.rests + 1);
            contention.pause_ns = contention.rest_ns - next.jitter_ns(contention.rest_ns / 2);
            // The caller wakes an outranked request when its turn has come, so the request begins afresh.
            if std::mem::take(&mut contention.rests_at_once) {
                (contention.waited_at, contention.rest_ns) = (None, 0);
            }
        }
    }
}
