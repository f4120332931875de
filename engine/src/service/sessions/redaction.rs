//! Applies a state machine's [`Redactor`] to the requests of sessions, and to snapshots that begin with a session table.

use std::sync::Arc;

use machine::caller;
use machine::redaction::{KeyPlace, Redactor, SnapshotRedaction};
use machine::sessions::SESSIONS_MAX;
use machine::sessions::snapshot::Restoring;
use machine::sessions::table::Table;
use machine::state_machine::{Command, RestoreError};
use net::tigerbeetle::batches::Batches;

use crate::service::sessions::{Once, find_once};

/// The redactor for the entries and snapshots of [`Sessions`](crate::service::sessions::Sessions).
pub struct SessionRedactor {
    inner: Arc<dyn Redactor>,
    once: &'static [Once],
}

impl SessionRedactor {
    /// Wraps the redactor of the inner state machine. `once` must be the same list that was given to `Sessions`.
    #[must_use]
    pub fn new(inner: Arc<dyn Redactor>, once: &'static [Once]) -> Self {
        Self { inner, once }
    }
}

impl Redactor for SessionRedactor {
    fn keys(&self, level: u8, operation: u8, payload: &[u8]) -> Vec<KeyPlace> {
        let (_, unnamed, body) = caller::split(operation, payload);
        let Some((once, batches, _)) = find_once(self.once, unnamed, body) else {
            return self.inner.keys(level, operation, payload);
        };
        let (mut keys, mut start) = (Vec::new(), 0);
        let Ok(batches) = Batches::parse(batches, once.event_bytes) else {
            return keys;
        };
        for batch in batches.iter() {
            for key in self.inner.keys(level, once.inner, batch) {
                let bytes = start + key.bytes.start..start + key.bytes.end;
                keys.push(KeyPlace { bytes, ..key });
            }
            start += batch.len();
        }
        keys
    }

    fn is_erased(&self, group: u64, index: u64, key: &KeyPlace) -> bool {
        self.inner.is_erased(group, index, key)
    }

    fn blank(&self, group: u64, level: u8, command: Command<'_>) -> Option<Vec<u8>> {
        let (_, unnamed, body) = caller::split(command.operation, command.payload);
        let Some((once, batches, _)) = find_once(self.once, unnamed, body) else {
            return self.inner.blank(group, level, command);
        };
        let (mut copy, mut start) = (None, 0);
        for batch in Batches::parse(batches, once.event_bytes).ok()?.iter() {
            let inner = Command {
                operation: once.inner,
                payload: batch,
                ..command
            };
            if let Some(blanked) = self.inner.blank(group, level, inner) {
                let copy = copy.get_or_insert_with(|| command.payload.to_vec());
                copy[start..][..batch.len()].copy_from_slice(&blanked);
            }
            start += batch.len();
        }
        copy
    }

    fn erasures(&self, group: u64) -> Vec<(u128, u64)> {
        self.inner.erasures(group)
    }

    fn snapshot(&self, group: u64) -> Box<dyn SnapshotRedaction + '_> {
        Box::new(AfterTable {
            restoring: Restoring::default(),
            table: Table::new(SESSIONS_MAX, group == 0),
            inner: self.inner.snapshot(group),
        })
    }
}

/// Copies the session table, which is parsed only to find its end, and redacts the rest.
struct AfterTable<'a> {
    restoring: Restoring,
    table: Table,
    inner: Box<dyn SnapshotRedaction + 'a>,
}

impl SnapshotRedaction for AfterTable<'_> {
    fn push(&mut self, piece: &[u8], out: &mut Vec<u8>) -> Result<(), RestoreError> {
        let rest = self.restoring.take(piece, &mut self.table)?;
        out.extend_from_slice(&piece[..piece.len() - rest.len()]);
        self.inner.push(rest, out)
    }

    fn finish(&self) -> Result<bool, RestoreError> {
        self.inner.finish()
    }

    fn keeps_erased_data(&self) -> bool {
        self.inner.keeps_erased_data()
    }
}
