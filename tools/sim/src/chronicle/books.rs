//! Records the state of a ledger after each of its entries. Restores are checked against these states.

use std::collections::BTreeMap;

use engine::sessions::Sessions;
use ledger::audit::Audit;
use ledger::instruction::operation::CLOSE_TIME;
use ledger::ledger::Ledger;
use machine::ids::Index;
use machine::state_machine::{Command, StateMachine};
use xxhash_rust::xxh3::xxh3_64_with_seed;
use zerocopy::IntoBytes;

use super::Chronicle;
use crate::ledger_reads::{open_transactions, state_of};
use crate::verdict::Scope;

/// A ledger after one entry.
#[derive(Clone, Copy, Debug)]
pub(crate) struct Books {
    pub(crate) audit: Audit,
    /// A hash of the open transactions and their states, or 0 if there are none.
    open: u64,
    /// True if the entry added an account or a transfer, used up an id, or opened, decided or ended
    /// a transaction.
    pub(crate) has_changed: bool,
    /// True if the entry added an account or posted an amount, which assigns a timestamp.
    has_booked: bool,
    /// The simulated time at which the first replica applied the entry.
    pub(crate) seen_at: u64,
}

impl Books {
    /// Returns the last timestamp that the ledger has assigned.
    pub(crate) const fn time(&self) -> u64 {
        self.audit.timestamp.get()
    }

    /// Returns whether the entry certainly began at or before the ledger time `time`.
    ///
    /// Some entries assign no timestamp, such as the abort of an unknown transaction. After such an
    /// entry, the ledger's clock shows one nanosecond before the entry's start.
    pub(crate) fn has_begun_by(&self, time: u64) -> bool {
        self.time() + u64::from(!self.has_booked) <= time
    }
}

impl Chronicle {
    /// Calls `look` with the state of a group's ledger after each entry, by the entry's index.
    pub(crate) fn books<T>(
        &self,
        scope: Scope,
        look: impl FnOnce(&BTreeMap<u64, Books>) -> T,
    ) -> T {
        look(
            self.0
                .borrow()
                .books
                .get(&scope)
                .unwrap_or(&BTreeMap::new()),
        )
    }

    /// Records the state of a ledger that has just applied this entry, unless another replica applied
    /// the entry first.
    pub(super) fn note_books(&self, scope: Scope, index: Index, ledger: &Ledger) {
        let inner = &mut *self.0.borrow_mut();
        let all = inner.books.entry(scope).or_default();
        let before = all.last_key_value();
        if before.is_some_and(|(last, _)| *last >= index.0) {
            return;
        }
        let audit = ledger.audit();
        let rows = |it: &Audit| it.accounts.get() + it.transfers.get() + it.ids_spent.get();
        let sums = |it: &Audit| (it.accounts, it.debits_posted);
        let open = open_transactions(ledger).iter().fold(0, |hash, one| {
            let state = state_of(ledger, one.number.get()).state;
            xxh3_64_with_seed(&[one.as_bytes(), state.as_bytes()].concat(), hash)
        });
        let (rows_before, open_before) =
            before.map_or((0, 0), |(_, books)| (rows(&books.audit), books.open));
        let books = Books {
            audit,
            open,
            has_changed: rows(&audit) > rows_before || open != open_before,
            has_booked: before.is_some_and(|(_, books)| sums(&books.audit) != sums(&audit)),
            seen_at: inner.now,
        };
        all.insert(index.0, books);
    }

    /// Records the first log entry of a restored group, and discards the ledger states from before the
    /// restore. That entry is the `CLOSE_TIME` command with which the restore advanced the ledger's
    /// clock to `time`.
    pub(crate) fn begin_restored(
        &self,
        scope: Scope,
        index: Index,
        time: u64,
        machine: &Sessions<Ledger>,
    ) {
        let command = Command {
            index,
            time,
            operation: CLOSE_TIME,
            payload: &time.to_le_bytes(),
        };
        // The states of higher-numbered groups are discarded too. Those groups are either restored
        // next, or were split off after the restored time.
        self.0
            .borrow_mut()
            .books
            .retain(|other, _| other.cluster != scope.cluster || other.group < scope.group);
        let digest = machine.digest();
        let hashes = super::Hashes { reply: 0, digest };
        self.note(
            scope,
            usize::MAX,
            0,
            machine.hooks().health.level(),
            command,
            hashes,
        );
        self.note_books(scope, index, machine.inner());
    }
}
