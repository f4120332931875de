//! Redaction: rebuilds the local sealed segments that still contain erased encryption keys, and zeroes those keys.
//!
//! ```text
//! log purged -> each segment is scanned -> one with erased keys is rebuilt under its name, like a merge
//! ```
//!
//! - A segment that waits for the object store is redacted too, because the store may be unavailable for a long time.
//! - The list of a group's erasures is recorded when the purge of the log begins. When the purge ends, the log no
//!   longer has the affected entries. If a redacted entry is nevertheless used to repair a log block, the block's
//!   checksums reject it.
//! - A segment is scanned once after a start, and again only if it has a key of an owner (such as an account) that
//!   has had data erased since the last scan.
//! - Zeroing keys does not help if an entry contains erased data as plaintext. With an object store, such an entry is
//!   uploaded, and the backup's retention decides how long it stays. Without a store, the plaintext is overwritten with
//!   zeros (*blanked*). A store that is added later never gets a blanked entry ([`crate::log_archive::offload`]).
//! - A damaged segment stays as it is.

use std::collections::BTreeMap;
use std::sync::Arc;

use machine::redaction::Redactor;
use sealed::SegmentReader;

use crate::context::{Context, Interfaces};
use crate::group::redaction::{Erased, Owners};
use crate::group::replica::Replica;
use crate::group::sealed_segments::{History, SealedSegment, SealedSegments};
use crate::log_archive::ArchivedLogs;
use crate::log_archive::segment_builder::{SegmentBuilder, Walk};

/// The state of zeroing erased keys in one shard's sealed segments, by group.
#[derive(Default)]
pub(crate) struct Redactions {
    /// The redactions that start when the log has been purged of erased keys.
    waiting: BTreeMap<u64, GroupRedaction>,
    due: BTreeMap<u64, GroupRedaction>,
}

struct GroupRedaction {
    redactor: Arc<dyn Redactor>,
    erased: Erased,
    /// The log index before which all segments have been scanned and rebuilt.
    next: u64,
    scan: Option<Scan>,
}

/// A scan of one sealed segment for erased keys.
struct Scan {
    file: SealedSegment,
    walk: Walk,
    owners: Owners,
    has_erased_keys: bool,
}

/// The outcome of one step of a group's redaction.
enum Step {
    /// The step has read about this many bytes, and the scan continues.
    Continues(usize),
    /// The segment must be rebuilt.
    Rebuild(SealedSegment),
    Done,
}

impl Redactions {
    pub(crate) fn is_idle(&self) -> bool {
        self.due.is_empty()
    }

    /// Starts the redactions that have waited for the log's purge.
    pub(crate) fn purge_ended(&mut self) {
        self.due.append(&mut self.waiting);
    }
}

impl GroupRedaction {
    /// Returns `None` if the group's log has no erased keys.
    fn of(replica: &Replica) -> Option<Self> {
        let redactor = replica.machine.hooks().secrets.redactor(0)?;
        let erased = Erased::of(&*redactor, replica.group.0);
        (!erased.is_empty()).then_some(Self {
            redactor,
            erased,
            next: 0,
            scan: None,
        })
    }

    fn step(&mut self, group: u64, sealed: &mut SealedSegments, has_store: bool) -> Step {
        let Some(scan) = &mut self.scan else {
            return self.begin_scan(sealed);
        };
        let (redactor, erased) = (&*self.redactor, &self.erased);
        let read = scan.walk.next().map(|entry| {
            let entry = entry.ok()?;
            scan.has_erased_keys |= scan.owners.scan(redactor, erased, group, &entry).ok()?;
            Some(entry.head.len() + entry.payload.len())
        });
        if let Some(Some(bytes)) = read {
            return Step::Continues(bytes);
        }
        let (scan, is_intact) = (self.scan.take().expect("just seen"), read.is_none());
        let is_due = scan.has_erased_keys || !has_store && scan.owners.last_in_clear > 0;
        // Skip a segment that was merged or deleted meanwhile. Scan it again if it was rebuilt.
        match sealed.same_file(&scan.file) {
            None => {}
            Some(_) if is_intact && is_due => return Step::Rebuild(scan.file),
            Some(file) => {
                file.owners = is_intact.then(|| Arc::new(scan.owners));
                self.next = file.last + 1;
            }
        }
        Step::Continues(0)
    }

    fn begin_scan(&mut self, sealed: &SealedSegments) -> Step {
        let is_due = |file: &&SealedSegment| {
            file.last >= self.next
                && (file.owners.as_ref()).is_none_or(|owners| owners.may_have(&self.erased))
        };
        let Some(file) = sealed.files().iter().find(is_due) else {
            return Step::Done;
        };
        match file.segment() {
            Err(_) => self.next = file.last + 1,
            Ok(segment) => {
                self.scan = Some(Scan {
                    file: file.clone(),
                    walk: SegmentReader::walk(Arc::new(segment), 0),
                    owners: Owners::default(),
                    has_erased_keys: false,
                });
            }
        }
        Step::Continues(0)
    }
}

impl ArchivedLogs {
    /// Records the present erasures of all groups. Call it when a purge of erased keys from the log
    /// begins.
    pub(crate) fn purge_began<I: Interfaces>(&mut self, context: &Context<'_, I>) {
        if self.sealing.options.is_some() {
            let redactions = (context.groups.replicas.iter())
                .filter_map(|replica| Some((replica.group.0, GroupRedaction::of(replica)?)));
            self.sealing.redactions.waiting.extend(redactions);
        }
    }

    /// Redacts a group's segments again, because a peer may have sent it entries with erased keys.
    pub(crate) fn redact_backfill(&mut self, replica: &Replica) {
        if let Some(redaction) = GroupRedaction::of(replica) {
            (self.sealing.redactions.due).insert(replica.group.0, redaction);
        }
    }

    /// Performs one step of a redaction, which may start to rebuild a segment. Returns the number of bytes read.
    pub(crate) fn redaction_step<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        options: &History,
    ) -> usize {
        let has_store = self.offloading.has_store();
        let Some(mut due) = self.sealing.redactions.due.first_entry() else {
            return 0;
        };
        let (group, is_sound) = (*due.key(), |slot: &u32| !context.groups[*slot].is_void);
        let Some(slot) = context.groups.slot_of(group).filter(is_sound) else {
            due.remove();
            return 0;
        };
        match (due.get_mut()).step(group, &mut context.groups[slot].files.sealed, has_store) {
            Step::Continues(bytes) => return bytes,
            Step::Done => _ = due.remove(),
            Step::Rebuild(file) => {
                let (first, last, redactor) = (file.first, file.last, due.get().redactor.clone());
                match SegmentBuilder::new(slot, group, first, last, vec![file], options) {
                    Ok(builder) => {
                        self.sealing.builder = Some(builder.redacting(redactor, !has_store));
                    }
                    Err(_) => _ = due.remove(),
                }
            }
        }
        0
    }
}
