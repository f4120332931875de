//! Limits each remote region to a share of a group's capacity for reservations.
//!
//! A region that never resolves its payments thus cannot block the others.
//!
//! - The port queries the group only when a region has used up the quota granted after the last
//!   query.
//! - Each node's port takes a part of the region's unused share as its local quota. All ports together admit less than
//!   twice the share, not counting requests in flight.

use std::cell::RefCell;
use std::collections::BTreeMap;

use ledger::capacity::Reserved;

/// A group's number, and the cluster number of a remote region.
type Key = (u64, u64);

/// The remaining reservation quotas of one peering port.
#[derive(Debug)]
pub(super) struct Shares {
    nodes: u64,
    granted: RefCell<BTreeMap<Key, u64>>,
}

impl Shares {
    pub(super) fn new(nodes: usize) -> Self {
        Self {
            nodes: nodes as u64,
            granted: RefCell::default(),
        }
    }

    /// Takes `events` reservations from the quota. Returns false if the quota is too small, so that
    /// the group must be queried.
    pub(super) fn take(&self, key: Key, events: u64) -> bool {
        let mut granted = self.granted.borrow_mut();
        let granted = granted.entry(key).or_default();
        let left = granted.checked_sub(events);
        *granted = left.unwrap_or(0);
        left.is_some()
    }

    /// Renews the quota from the group's answer, and returns whether `events` reservations fit. A
    /// region without open reservations may always send one request.
    pub(super) fn grant(
        &self,
        key: Key,
        events: u64,
        Reserved { open, most }: Reserved,
        regions: u64,
    ) -> bool {
        let free = (most.get() / (2 * regions)).saturating_sub(open.get());
        self.granted
            .borrow_mut()
            .insert(key, free.saturating_sub(events) / self.nodes);
        events <= free || open.get() == 0
    }
}

#[test]
fn ports_that_save_their_grants_take_less_than_twice_the_share() {
    let ports = [(); 3].map(|()| Shares::new(3));
    let (mut open, mut queries) = (0_u64, 0);
    let first = ports.iter();
    for port in first.chain(ports.iter().flat_map(|port| [port; 2_000])) {
        let fits = port.take((0, 7), 1) || {
            queries += 1;
            let (open, most) = (open.into(), 10_000.into());
            port.grant((0, 7), 1, Reserved { open, most }, 5)
        };
        open += u64::from(fits);
        assert!(open > 900 || queries < 12, "{queries} questions for {open}");
    }
    assert!((1_000..2_000).contains(&open), "{open}");
    assert!(!ports[0].take((0, 8), 1), "another region is asked about");
}
