//! Extracts from a ledger's chapters the ids and the search keys that index volumes store.

use journal::chapter::ChapterFile;
use journal::volumes::row_format::{RowFormat, VolumeKeys};

use crate::chapter::Chapter;
use crate::chapter::event_row::{EventRow, RowKind};
use crate::records::pieces::PIECES_MAX;
use crate::records::transfer::TransferFlags;

/// The row format of a ledger.
pub(crate) struct EventFormat;

fn open(file: &ChapterFile) -> Chapter {
    Chapter::of(file.clone()).expect("volumes are made of accepted chapters")
}

impl RowFormat for EventFormat {
    fn accepts(&self, chapter: &ChapterFile) -> bool {
        Chapter::of(chapter.clone()).is_ok()
    }

    /// Lists the values of searchable fields, and the ids of the pending transfers that rows have ended.
    fn list_keys(&self, chapter: &ChapterFile, keys: &mut VolumeKeys<'_>) {
        keys.add_index(chapter);
        open(chapter).read_flagged(TransferFlags::RESOLVING | TransferFlags::EXPIRY, |row| {
            if ends_pending(row) {
                keys.add(keys.hash(&row.fields().pending_id.to_bytes()));
            }
        });
    }

    fn read_ids(&self, chapter: &ChapterFile, position: usize, ids: &mut [u128]) {
        open(chapter).read_ids(position, ids);
    }

    fn id_near(&self, chapter: &ChapterFile, position: usize) -> u128 {
        // The rows of an attachment have no id.
        let (rows, chapter) = (chapter.rows().len(), open(chapter));
        let mut ids = (position..rows.min(position + PIECES_MAX + 1))
            .map(|row| chapter.row(row).fields().id.get());
        ids.find(|id| *id != 0).unwrap_or(0)
    }
}

/// Returns whether the row posts, voids or expires the pending transfer in its `pending_id`.
pub(super) fn ends_pending(row: &EventRow) -> bool {
    match row.kind() {
        RowKind::Transfer => row.has(TransferFlags::RESOLVING),
        RowKind::Expiry => true,
        RowKind::Spent => false,
    }
}
