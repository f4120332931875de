//! The rules' *totals*, which are running sums for each customer. This module also records what each open pending
//! transfer has added to the totals.
//!
//! - A row holds the sum for only one period, which is the latest in which its customer had a transfer counted.
//!   Subtracting an amount after its period has ended, as for a late void, therefore changes nothing.
//! - A total over a rolling window has a ring of consecutive rows for each customer, with one row for
//!   each time step of the window.
//! - Every customer has an account, so no table has more customers than there are accounts.
//! - Each total has a table of sums, which is identified by a serial number that is never reused.

use std::cell::Cell;
use std::collections::BTreeMap;

use rkyv::{Archive, Deserialize, Serialize};
use rules::calendar::Period;
use rules::facts::{Facts, Field, Party};
use rules::limits::{LEDGER_TOTALS_MAX, TOTAL_MAX};
use rules::policy::Sum;
use zerocopy::{FromBytes, Immutable, IntoBytes, KnownLayout};

use crate::memory::freezing::{Freeze, Freezing};
use crate::memory::hints::Hints;
use crate::memory::id_index::{IdHasher, IdIndex};
use crate::records::mutants::{Mutant, is_planted};
use crate::tables::account_table::AccountRow;
use crate::tables::pending::Slot;

/// The size in bytes of a sum or of a [`Counted`] in a snapshot.
pub(crate) const ELEMENT_BYTES: usize = 32;

/// The expected number of customers, which sets the number of an index's partitions.
const CUSTOMERS_EXPECTED: usize = 1 << 22;

/// One customer's sum. `packed` has the number of the period in its lowest 32 bits.
#[derive(Clone, Copy, FromBytes, IntoBytes, Immutable, KnownLayout)]
#[repr(C, align(32))]
struct Row {
    key: u128,
    packed: u128,
}

impl Freeze for Row {}

impl Row {
    #[inline(always)]
    const fn period(&self) -> u32 {
        self.packed as u32
    }

    #[inline(always)]
    const fn sum(&self) -> u128 {
        self.packed >> 32
    }
}

/// Records to which running totals a transfer was added.
#[derive(
    Clone,
    Copy,
    Debug,
    Default,
    PartialEq,
    Eq,
    FromBytes,
    IntoBytes,
    Immutable,
    KnownLayout,
    Archive,
    Serialize,
    Deserialize,
)]
#[repr(C)]
pub(crate) struct Counted {
    /// The time at which the transfer was counted, which determines its period in each total.
    pub(crate) at: u64,
    /// The serial numbers of the tables, followed by zeros.
    pub(crate) serials: [u32; LEDGER_TOTALS_MAX],
    padding: u64,
}

impl Freeze for Counted {}

impl Counted {
    #[inline]
    pub(crate) fn new(at: u64, serials: impl Iterator<Item = u32>) -> Self {
        let mut counted = Self {
            at,
            ..Self::default()
        };
        (counted.serials.iter_mut().zip(serials)).for_each(|(slot, serial)| *slot = serial);
        counted
    }

    #[inline]
    pub(crate) const fn is_empty(&self) -> bool {
        self.serials[0] == 0
    }
}

/// The sums of one rule.
pub(crate) struct SumTable {
    serial: u32,
    pub(crate) sum: Sum,
    /// The number of rows that each customer has. `index` and `hints` point to the first of them.
    ring: u32,
    rows: Freezing<Row>,
    index: IdIndex,
    /// For each account, a cache of the row to which the account's last transfer was added. It saves an index lookup.
    hints: Hints,
    hasher: IdHasher,
    /// A cache of the period that was used last, because finding a period takes calendar arithmetic.
    period: Cell<Period>,
}

impl SumTable {
    #[inline(always)]
    fn period(&self, at: u64) -> u32 {
        if !self.period.get().contains(at) {
            self.period.set(self.sum.calendar.period(at));
        }
        self.period.get().number
    }

    /// Returns the row of a customer. The lookup is faster if `account` is one of the customer's accounts.
    #[inline(always)]
    fn find(&self, key: u128, account: AccountRow) -> Option<u32> {
        self.hinted(key, account).or_else(|| self.search(key))
    }

    #[inline(always)]
    fn hinted(&self, key: u128, account: AccountRow) -> Option<u32> {
        let row = self.hints.get(account.0)?;
        (self.rows.get(row as usize).key == key).then_some(row)
    }

    /// Returns the row of a customer, and adds the row if it is missing. It is used when the cache has no hint for
    /// `account`.
    #[inline(never)]
    fn find_or_insert(&mut self, key: u128, account: AccountRow) -> u32 {
        let found = self.search(key);
        let row = found.unwrap_or_else(|| {
            let first = self.rows.len() as u32;
            (0..self.ring).for_each(|_| self.push(Row { key, packed: 0 }));
            first
        });
        self.hints.set(account.0, row);
        row
    }

    #[inline(never)]
    fn search(&self, key: u128) -> Option<u32> {
        let is_it = |row| self.rows.get(row as usize).key == key;
        self.index.find(self.hasher.hash(key), is_it)
    }

    fn push(&mut self, row: Row) {
        self.rows.push(row);
        self.enter(self.rows.len() as u32 - 1);
    }

    /// Adds a row to the index, if it is its customer's first row.
    fn enter(&mut self, row: u32) {
        if row.is_multiple_of(self.ring) {
            let key = self.rows.get(row as usize).key;
            self.index.insert(self.hasher.hash(key), row);
            self.hints.fit((row / self.ring) as usize + 1);
        }
    }

    /// Returns what a customer has used at the time `at`.
    #[inline(always)]
    pub(crate) fn used(&self, key: u128, account: AccountRow, at: u64) -> u128 {
        let Some(first) = self.find(key, account) else {
            return 0;
        };
        let (row, period) = (self.rows.get(first as usize), self.period(at));
        match self.ring {
            1 if row.period() == period => row.sum(),
            1 => 0,
            _ if is_planted(Mutant::RingCutShort) => row.sum(),
            _ => self.sum_of_ring(first, period),
        }
    }

    fn ring_from(&self, first: u32) -> impl Iterator<Item = &Row> {
        (first..first + self.ring).map(|row| self.rows.get(row as usize))
    }

    /// Returns the sum of a customer's rows that still count in this period.
    #[inline(never)]
    fn sum_of_ring(&self, first: u32, period: u32) -> u128 {
        let counts = |row: &&Row| period.wrapping_sub(row.period()) < self.ring;
        self.ring_from(first).filter(counts).map(Row::sum).sum()
    }

    /// Returns a customer's sum as of the last transfer that was counted.
    pub(crate) fn used_last(&self, key: u128) -> u128 {
        self.search(key).map_or(0, |first| {
            let newest = self.ring_from(first).map(Row::period).max();
            self.sum_of_ring(first, newest.unwrap_or_default())
        })
    }

    /// Runs the first prefetch step for an account's customer.
    #[inline(always)]
    pub(crate) fn prefetch_hint(&self, account: AccountRow) {
        self.hints.prefetch(account.0);
    }

    /// Runs the second prefetch step for an account's customer. `key` returns the customer's key.
    #[inline(always)]
    pub(crate) fn prefetch_row(&self, account: AccountRow, key: impl FnOnce() -> u128) {
        match self.hints.get(account.0) {
            Some(row) => self.rows.prefetch(row as usize),
            None => self.index.prefetch(self.hasher.hash(key())),
        }
    }
}

/// A step that undoes part of a linked chain.
enum Undo {
    Sum {
        table: usize,
        row: u32,
        packed: u128,
    },
    Pending(Slot, Counted),
}

pub(crate) struct Totals {
    /// The tables for the rules in force and for those that await activation, ordered by serial number.
    tables: Vec<SumTable>,
    /// The tables that were dropped during a snapshot, which still needs them.
    dropped: Vec<SumTable>,
    /// The serial numbers of the tables that a snapshot has yet to write, in reverse order.
    frozen: Vec<u32>,
    pub(crate) serial_last: u32,
    /// For each slot of the table of pending transfers, the totals that include the slot's transfer. The list ends at
    /// the highest slot that has ever had such totals.
    pendings: Freezing<Counted>,
    /// The number of prepared transactions (intents) that change each sum, keyed by serial number and
    /// customer.
    pub(crate) of_intents: BTreeMap<(u32, u128), u64>,
    /// The debit and the credit account of the transfer that was judged last. They only speed up
    /// finding the sums, so no result depends on them.
    pub(crate) sides: [AccountRow; 2],
    undo: Vec<Undo>,
    is_in_chain: bool,
    hasher: IdHasher,
}

impl Totals {
    pub(crate) const fn new(hasher: IdHasher) -> Self {
        Self {
            tables: Vec::new(),
            dropped: Vec::new(),
            frozen: Vec::new(),
            serial_last: 0,
            pendings: Freezing::new(),
            of_intents: BTreeMap::new(),
            sides: [AccountRow(0); 2],
            undo: Vec::new(),
            is_in_chain: false,
            hasher,
        }
    }

    #[inline(always)]
    fn table_index(&self, serial: u32) -> Option<usize> {
        // The serial numbers have no gaps until a version drops a total.
        let guess = serial.wrapping_sub(self.tables.first()?.serial) as usize;
        match self.tables.get(guess) {
            Some(table) if table.serial == serial => Some(guess),
            _ => (self
                .tables
                .binary_search_by_key(&serial, |table| table.serial))
            .ok(),
        }
    }

    /// Returns how much a transfer's customer has used of a total, which must belong to the rules in
    /// force.
    #[inline(always)]
    pub(crate) fn used(&self, serial: u32, facts: &Facts, at: u64) -> u128 {
        let table = self.table(serial).expect("the version in force has it");
        let account = self.sides[usize::from(table.sum.per.is_of_credit())];
        table.used(table.sum.customer(facts), account, at)
    }

    #[inline(always)]
    pub(crate) fn table(&self, serial: u32) -> Option<&SumTable> {
        Some(&self.tables[self.table_index(serial)?])
    }

    /// Adds an empty table, unless there is one with this serial number.
    pub(crate) fn add_table(&mut self, serial: u32, sum: Sum) {
        if let Err(index) = self
            .tables
            .binary_search_by_key(&serial, |table| table.serial)
        {
            let table = SumTable {
                serial,
                sum,
                ring: sum.calendar.periods_summed(),
                rows: Freezing::new(),
                index: IdIndex::new(CUSTOMERS_EXPECTED),
                hints: Hints::default(),
                hasher: self.hasher,
                period: Cell::default(),
            };
            self.tables.insert(index, table);
        }
    }

    /// Switches a table to the calendar of the rules that come into force at the time `at`. In the
    /// new time zone, `at` may still lie in the previous period. The sums then move to that period,
    /// because no row may belong to a future one.
    pub(crate) fn set_sum(&mut self, serial: u32, sum: Sum, at: u64) {
        let index = self.table_index(serial).expect("the version has it");
        let table = &mut self.tables[index];
        let before = table.period(at);
        (table.sum, table.period) = (sum, Cell::default());
        let now = table.period(at);
        for row in (0..table.rows.len()).take_while(|_| now < before) {
            if table.rows.get(row).period() > now {
                let row = table.rows.get_mut(row);
                row.packed = row.sum() << 32 | u128::from(now);
            }
        }
    }

    /// Drops the tables that no version needs any more.
    pub(crate) fn keep_tables(&mut self, is_needed: impl Fn(u32) -> bool) {
        let unneeded = self.tables.extract_if(.., |table| !is_needed(table.serial));
        (self.dropped).extend(unneeded.filter(|table| self.frozen.contains(&table.serial)));
    }

    /// Returns one flag for each row of each table. The flag is true if the row belongs to the customer of one of these
    /// accounts.
    pub(crate) fn rows_of(&self, accounts: impl Iterator<Item = Party>) -> Vec<Vec<bool>> {
        let mut marks =
            Vec::from_iter((self.tables.iter()).map(|table| vec![false; table.rows.len()]));
        for account in accounts.take_while(|_| !self.tables.is_empty()) {
            for (table, marks) in self.tables.iter().zip(&mut marks) {
                if let Some(first) = table.search(table.sum.per.key(&account)) {
                    marks[first as usize..][..table.ring as usize].fill(true);
                }
            }
        }
        marks
    }

    /// Keeps only the rows for which [`Self::rows_of`] has returned true, and the totals of the pending transfers that
    /// remain.
    pub(crate) fn retain(&mut self, rows: &[Vec<bool>], slots: &[bool]) {
        self.pendings.retain_marked(slots);
        for (table, marks) in self.tables.iter_mut().zip(rows) {
            table.rows.retain_marked(marks);
            (table.index, table.hints) = (IdIndex::new(CUSTOMERS_EXPECTED), Hints::default());
            (0..table.rows.len() as u32).for_each(|row| table.enter(row));
        }
    }

    /// Changes a customer's sum in the period of `at`, unless a later period has begun. Returns the
    /// new sum.
    #[inline(always)]
    pub(crate) fn change(
        &mut self,
        serial: u32,
        key: u128,
        at: u64,
        new: impl Fn(u128) -> u128,
    ) -> u128 {
        let Some(index) = self.table_index(serial) else {
            return 0;
        };
        let table = &mut self.tables[index];
        let period = table.period(at);
        let account = self.sides[usize::from(table.sum.per.is_of_credit())];
        let mut row = match table.hinted(key, account) {
            Some(row) => row,
            None => table.find_or_insert(key, account),
        };
        if table.ring > 1 {
            row += period % table.ring;
        }
        let packed = &mut table.rows.get_mut(row as usize).packed;
        if self.is_in_chain {
            self.undo.push(Undo::Sum {
                table: index,
                row,
                packed: *packed,
            });
        }
        if *packed as u32 <= period {
            let used = if *packed as u32 == period {
                *packed >> 32
            } else {
                0
            };
            *packed = new(used).min(TOTAL_MAX + 1) << 32 | u128::from(period);
        }
        *packed >> 32
    }

    /// Adds a transfer to the tables with these serial numbers. Returns a number that depends on the
    /// new sums.
    #[inline(always)]
    pub(crate) fn count(
        &mut self,
        serials: impl Iterator<Item = u32>,
        at: u64,
        facts: &Facts,
    ) -> u128 {
        let mut mixed = 0;
        for serial in serials {
            let sum = &self.table(serial).expect("the version in force has it").sum;
            let (key, value) = (sum.customer(facts), sum.of.of(facts));
            mixed += self.change(serial, key, at, |used| used.saturating_add(value));
        }
        mixed
    }

    /// Subtracts a transfer from its totals, except for the amount that is `posted`.
    ///
    /// If a total sums a field other than the amount, a post subtracts nothing from it, because such a field cannot be
    /// posted in part.
    pub(crate) fn give_back(&mut self, counted: &Counted, facts: &Facts, posted: Option<u128>) {
        for serial in counted.serials {
            let Some(sum) = self.table(serial).map(|table| table.sum) else {
                continue;
            };
            let value = match (posted, sum.of) {
                (None, of) => of.of(facts),
                (Some(posted), Field::Amount) => facts.amount - posted,
                (Some(_), _) => continue,
            };
            let key = sum.customer(facts);
            self.change(serial, key, counted.at, |used| used.saturating_sub(value));
        }
    }

    /// Returns the totals that include the pending transfer in this slot, if there are any.
    #[inline]
    pub(crate) fn of_pending(&self, slot: Slot) -> Option<Counted> {
        let counted =
            (slot.index() < self.pendings.len()).then(|| *self.pendings.get(slot.index()));
        counted.filter(|counted| !counted.is_empty())
    }

    pub(crate) fn set_pending(&mut self, slot: Slot, counted: Counted) {
        while self.pendings.len() <= slot.index() {
            self.pendings.push(Counted::default());
        }
        let before = std::mem::replace(self.pendings.get_mut(slot.index()), counted);
        if self.is_in_chain {
            self.undo.push(Undo::Pending(slot, before));
        }
    }

    #[inline]
    pub(crate) fn begin_chain(&mut self) {
        self.is_in_chain = true;
    }

    /// Returns the sums that the chain has changed so far, by serial number and customer.
    pub(crate) fn changed_by_chain(&self) -> impl Iterator<Item = (u32, u128)> {
        self.undo.iter().filter_map(|step| match step {
            Undo::Sum { table, row, .. } => {
                let table = &self.tables[*table];
                Some((table.serial, table.rows.get(*row as usize).key))
            }
            Undo::Pending(..) => None,
        })
    }

    /// Ends a linked chain, and undoes its changes if it has failed.
    #[inline]
    pub(crate) fn end_chain(&mut self, is_broken: bool) {
        self.is_in_chain = false;
        while is_broken && let Some(step) = self.undo.pop() {
            match step {
                Undo::Sum { table, row, packed } => {
                    self.tables[table].rows.get_mut(row as usize).packed = packed;
                }
                Undo::Pending(slot, counted) => *self.pendings.get_mut(slot.index()) = counted,
            }
        }
        self.undo.clear();
    }

    /// Returns the serial number and the number of rows of each table, and the number of slots in
    /// `pendings`.
    pub(crate) fn sizes(&self) -> (Vec<(u32, u64)>, u64) {
        let tables = self
            .tables
            .iter()
            .map(|table| (table.serial, table.rows.len() as u64));
        (tables.collect(), self.pendings.len() as u64)
    }

    pub(crate) fn freeze(&mut self) {
        self.thaw();
        self.frozen = self.tables.iter().rev().map(|table| table.serial).collect();
        self.tables.iter_mut().for_each(|table| table.rows.freeze());
        self.pendings.freeze();
    }

    pub(crate) fn thaw(&mut self) {
        (self.frozen, self.dropped) = (Vec::new(), Vec::new());
        self.tables.iter_mut().for_each(|table| table.rows.thaw());
        self.pendings.thaw();
    }

    /// Appends up to `count` further sums of the snapshot to `out`. Returns false if none were left.
    pub(crate) fn take_frozen_sums(&mut self, count: usize, out: &mut Vec<u8>) -> bool {
        while let Some(serial) = self.frozen.last() {
            let mut tables = self.tables.iter_mut().chain(&mut self.dropped);
            let table = tables
                .find(|table| table.serial == *serial)
                .expect("a frozen table is kept");
            let each =
                |row: &Row| out.extend([row.key, row.packed].map(u128::to_le_bytes).as_flattened());
            if table.rows.take_frozen(count, each) {
                return true;
            }
            self.frozen.pop();
        }
        false
    }

    /// Acts as [`Self::take_frozen_sums`] for the totals of pending transfers.
    pub(crate) fn take_frozen_pendings(&mut self, count: usize, out: &mut Vec<u8>) -> bool {
        self.pendings.take_frozen(count, |counted| {
            out.extend(counted.at.to_le_bytes());
            out.extend(counted.serials.map(u32::to_le_bytes).as_flattened());
            out.extend([0; 8]);
        })
    }

    /// Restores the next row of a table. Returns `None` if there is no such table, or the row is out of order.
    pub(crate) fn restore_sum(&mut self, serial: u32, element: &[u8]) -> Option<()> {
        let index = self.table_index(serial)?;
        let table = &mut self.tables[index];
        let [key, packed] = <[[u8; 16]; 2]>::read_from_bytes(element)
            .ok()?
            .map(u128::from_le_bytes);
        let fits = match (table.rows.len() as u32).is_multiple_of(table.ring) {
            true => table.search(key).is_none(),
            false => table.rows.last()?.key == key,
        };
        fits.then(|| table.push(Row { key, packed }))
    }

    /// Restores the totals of the pending transfer in the next slot.
    pub(crate) fn restore_pending(&mut self, element: &[u8]) -> Option<()> {
        let (at, rest) = element.split_first_chunk()?;
        let serials = rest
            .as_chunks()
            .0
            .iter()
            .map(|bytes| u32::from_le_bytes(*bytes));
        self.pendings
            .push(Counted::new(u64::from_le_bytes(*at), serials));
        Some(())
    }

    pub(crate) fn bytes(&self) -> usize {
        let tables = self.tables.iter().chain(&self.dropped);
        tables
            .map(|table| table.rows.bytes() + table.index.bytes() + table.hints.bytes())
            .sum::<usize>()
            + self.pendings.bytes()
    }
}

#[test]
fn only_the_sums_of_the_remaining_accounts_and_of_their_owners_are_kept() {
    use rules::calendar::{Calendar, Every};
    use rules::policy::{Per, Total};

    const AT: u64 = 1_800_000_000_000_000_000;
    let mut totals = Totals::new(IdHasher::new(0));
    let tables = [
        (1, Per::Account, Calendar::new(Every::Day), 0),
        (2, Per::Owner, Calendar::rolling(86_400), 100),
    ];
    for (serial, per, calendar, first_key) in tables {
        totals.add_table(serial, Total::new(Field::Amount, per, calendar, 99).sum);
        for id in 1..=10 {
            totals.change(serial, first_key + id, AT, |_| id);
        }
    }
    let accounts = [3, 8].map(|id| {
        let mut account = Party::default();
        (account.id, account.owner) = (id, 100 + id);
        account
    });
    let rows = totals.rows_of(accounts.into_iter());
    totals.retain(&rows, &[]);
    for (serial, _, calendar, first_key) in tables {
        let table = totals.table(serial).expect("it was added");
        let used = [2, 3, 8, 9].map(|id| table.used(first_key + id, AccountRow(0), AT));
        assert_eq!(used, [0, 3, 8, 0]);
        assert_eq!(table.rows.len(), 2 * calendar.periods_summed() as usize);
    }
}
