//! Eras are ranges of Raft terms, and a group begins a new era whenever an operator accepts a loss
//! of data.
//!
//! After an accepted loss, a replica that was offline may hold committed entries that the group no longer has. The jump
//! in terms keeps the group from reusing the terms of those entries. The jump also tells that replica to compare its
//! log with the leader's before following the leader. The new era is derived from the wall clock, because replicas with
//! new disks do not remember the earlier eras.

use machine::ids::Term;

/// The number of terms in a group's first era, which lasts until a loss of data is first accepted.
const FIRST_ERA_TERMS: u64 = 1_000_000_000_000;
/// The number of terms in each later era. If a group uses them up, its replicas merely compare
/// their logs once more than necessary.
const ERA_TERMS: u64 = 1_000_000;
const MINUTE_NS: u64 = 60_000_000_000;

const fn era(term: Term) -> u64 {
    match term.0 {
        ..FIRST_ERA_TERMS => 0,
        term => term / ERA_TERMS,
    }
}

/// Returns whether `term` belongs to a later era than `other`.
#[inline]
pub(crate) const fn is_later(term: Term, other: Term) -> bool {
    term.0 > other.0 && era(term) > era(other)
}

/// Returns the first term of an era after that of `term`. `wall` is the time since the Unix epoch.
pub(crate) fn begin_after(term: Term, wall: u64) -> Term {
    let next = (era(term) + 1).max(wall / MINUTE_NS);
    Term((next * ERA_TERMS).max(FIRST_ERA_TERMS))
}

#[test]
fn a_new_era_is_later_whatever_the_clock_shows() {
    for wall in [0, 1_700_000_000_000_000_000, u64::MAX] {
        let first = begin_after(Term(7), wall);
        let second = begin_after(Term(first.0 + 3), 0);
        assert!(is_later(first, Term(7)) && is_later(second, Term(first.0 + 3)));
        assert!(!is_later(Term(first.0 + 3), first));
        assert!(second.0 < 1 << 53, "JSON readers round larger numbers");
    }
}
