//! Stores pieces of details in rows of the transfer table, so that they reach chapters, backups and the
//! object store as transfers do. These rows have no id, and do not count against the limit on transfers.

use crate::chapter::event_row::EventRow;
use crate::records::pieces::{Content, PIECES_MAX, Terms};
use crate::records::row::TransferRow;
use crate::tables::digest::Digest;
use crate::tables::transfer_table::TransferTable;

impl TransferTable {
    #[inline]
    pub(crate) fn push_pieces(
        &mut self,
        digest: &mut Digest,
        contents: impl ExactSizeIterator<Item = Content>,
    ) {
        let (count, timestamp) = (contents.len(), self.last_timestamp());
        for (nth, content) in (1..).zip(contents) {
            self.push_details(digest, EventRow::piece(&content, nth == count, timestamp));
        }
    }

    /// Appends a piece, or the change of an attachment.
    #[inline]
    pub(crate) fn push_details(&mut self, digest: &mut Digest, row: EventRow) {
        digest.attached(row.fields());
        self.rows_mut().push(row);
        self.rows_mut().settle_nothing();
    }

    /// Returns the row of the newest transfer. Only that transfer's pieces may follow it in the table.
    #[inline]
    pub(crate) fn newest_transfer(&self) -> TransferRow {
        let mut rows = (0..self.len()).map(TransferRow::new);
        rows.rfind(|row| !self.event(*row).is_hidden())
            .expect("the command has added one")
    }

    /// Returns whether an operator has accepted the loss of this row.
    pub(crate) fn is_lost(&self, row: usize) -> bool {
        self.rows().old().end_of_loss(row).is_some()
    }

    /// Returns whether a lost row may have had this id, or has ended the pending transfer with this id. It holds for
    /// the ids of the log entry that is being applied.
    #[inline]
    pub(crate) fn is_lost_id(&self, id: u128) -> bool {
        self.rows().old().is_lost_id(id)
    }

    /// Returns the time of the last lost row. Only losses that an operator has accepted count.
    pub(crate) fn last_loss(&self) -> Option<u64> {
        let losses = self.rows().old().losses.all();
        losses.map(|lost| lost.timestamp_last.get()).max()
    }

    /// Returns the terms and the attachment in the pieces that begin at this row.
    pub(crate) fn pieces_at(&self, first: usize) -> (Terms, Vec<u8>) {
        let (old, mut has_ended) = (self.rows().old(), false);
        let (terms, attachment) =
            Content::join((first..self.len()).take(PIECES_MAX).map_while(|row| {
                // Replicas differ in which old chapters (files of history) they have mapped into memory. To stay
                // deterministic, applying a log entry must not read those files, and uses the prefetched rows.
                let event = match row < old.rows() && old.reading().is_none() {
                    _ if has_ended || self.is_lost(row) => return None,
                    true => old.row(row),
                    false => *self.event(TransferRow::new(row)),
                };
                let content;
                (content, has_ended) = event.as_piece()?;
                Some(content)
            }));
        // If an attachment's last piece is lost, return no attachment, because the remaining pieces could be mistaken
        // for all of it.
        (terms, if has_ended { attachment } else { Vec::new() })
    }

    /// Returns the terms and the attachment of the transfer at this row.
    pub(crate) fn details_of(&self, row: TransferRow) -> (Terms, Vec<u8>) {
        match self.event(row).is_detailed() {
            true => self.pieces_at(row.0 as usize + 1),
            false => Default::default(),
        }
    }
}
