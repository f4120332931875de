//! Lets the shard sample the newest rows, from which it estimates the load of each ledger.

use std::ops::Range;

use machine::state_machine::TransferRows;

use crate::chapter::event_row::RowKind;
use crate::ledger::Ledger;
use crate::records::row::TransferRow;
use crate::records::transfer::TransferFlags;

impl TransferRows for Ledger {
    fn transfer_count(&self) -> u64 {
        self.books
            .transfers
            .counts()
            .transfers
            .saturating_sub(self.books.ownership.inherited.transfers)
    }

    fn rows_in_memory(&self) -> Range<u64> {
        let rows = self.books.transfers.rows();
        rows.attached() as u64..rows.len() as u64
    }

    fn is_linked(&self, row: u64) -> bool {
        let row = self.books.transfers.event(TransferRow::new(row as usize));
        row.fields().flags().has(TransferFlags::LINKED)
    }

    fn ledger_at(&self, row: u64) -> Option<u32> {
        let row = self.books.transfers.event(TransferRow::new(row as usize));
        (row.kind() == RowKind::Transfer).then(|| row.fields().ledger.get())
    }
}

#[cfg(test)]
impl Ledger {
    pub(crate) const fn books(&self) -> &crate::tables::books::Books {
        &self.books
    }
}
