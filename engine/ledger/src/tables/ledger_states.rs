//! The [states](crate::ledger_state) (closed period and corrected currency) of the group's own ledgers. A ledger whose
//! state was never changed has no entry.

use std::collections::BTreeMap;

use zerocopy::FromBytes;

use crate::records::ledger_state::LedgerState;

/// The maximum number of ledgers with a state in one group.
const STATES_MAX: usize = 100_000;

#[derive(Default)]
pub(crate) struct LedgerStates(BTreeMap<u32, LedgerState>);

impl LedgerStates {
    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    pub(crate) fn find(&self, ledger: u32) -> Option<&LedgerState> {
        self.0.get(&ledger)
    }

    pub(crate) fn of(&self, ledger: u32) -> LedgerState {
        (self.find(ledger).copied()).unwrap_or_else(|| LedgerState::new(ledger))
    }

    /// Returns whether a time lies in a ledger's closed period. The time 0 means "no time", and never lies in that
    /// period.
    #[inline]
    pub(crate) fn is_closed(&self, ledger: u32, time: u64) -> bool {
        time != 0 && (self.find(ledger)).is_some_and(|state| time <= state.closed_through.get())
    }

    /// Stores a state. Returns false if the table is full.
    pub(crate) fn put(&mut self, state: LedgerState) -> bool {
        let has_room = self.0.len() < STATES_MAX || self.0.contains_key(&state.ledger.get());
        if has_room {
            self.0.insert(state.ledger.get(), state);
        }
        has_room
    }

    pub(crate) fn retain(&mut self, keep: impl Fn(u32) -> bool) {
        self.0.retain(|ledger, _| keep(*ledger));
    }

    /// Returns all states, in the order of their ledgers.
    pub(crate) fn all(&self) -> Vec<LedgerState> {
        self.0.values().copied().collect()
    }

    /// Restores the states in one frame of a snapshot. Returns `None` if it is malformed.
    pub(crate) fn restore(&mut self, frame: &[u8]) -> Option<()> {
        let all = <[LedgerState]>::ref_from_bytes(frame).ok()?;
        all.iter().all(|state| self.put(*state)).then_some(())
    }
}
