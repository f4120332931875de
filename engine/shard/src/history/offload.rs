//! Offloading: leaders upload sealed segments to the object store, and the group's log confirms it before any copy is
//! deleted.
//!
//! ```text
//! sealed segment -> uploaded, read back, published -> receipt in the group's log -> applied -> local copies deleted
//! ```
//!
//! - Only leaders upload. A new one reads from the store how far its predecessor had come.
//! - A receipt is an entry like any other: a replica may delete its own copies only after applying it.
//! - A step that fails, or whose answer is lost, is begun anew: names in the store are derived from content.

use std::sync::Arc;

use bytes::Bytes;
use raft::effects::Role;
use raft::ids::{Index, Term, Time};
use rustc_hash::FxHashMap;
use wal::Device;
use wal::archive::Contents;
use zerocopy::{FromBytes, Immutable, IntoBytes};

use crate::context::{Context, Interfaces};
use crate::group::receipt::Receipt;
use crate::group::replica::Replica;
use crate::history::Histories;
use crate::io::Io;
use crate::limits;
use crate::metrics::space_progress::SpaceProgress;
use crate::setup::Setup;
use crate::turn::decide;

/// A sealed segment that is to be uploaded.
#[derive(Clone)]
pub struct Upload {
    /// The group of the file.
    pub group: u64,
    /// Its first entry.
    pub first: u64,
    /// Its last entry.
    pub last: u64,
    /// Its bytes.
    pub contents: Contents,
}

/// The result of an upload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct UploadResult {
    /// The group of the job.
    pub group: u64,
    /// The range that the store has, which may differ from the uploaded one; `None` if the upload failed for now.
    pub receipt: Option<Receipt>,
}

/// What the store has of an entry.
#[derive(Clone)]
pub enum LookupOutcome {
    /// The stored file that holds it, whole.
    File(Contents),
    /// The store does not have the entry; the next entry that it has, if any.
    Nowhere(Option<u64>),
    /// It does not answer.
    Failed,
}

/// The result of a lookup.
pub struct LookupResult {
    /// The question's.
    pub token: u64,
    /// The answer.
    pub found: LookupOutcome,
}

/// Counters of a node's object store since the start; the same for all of its cores.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, FromBytes, IntoBytes, Immutable,
)]
#[repr(C)]
pub struct StoreCounts {
    /// Requests to the store.
    pub requests: u64,
    /// Of them repetitions.
    pub repeated: u64,
    /// Jobs that failed and will be tried again.
    pub failed: u64,
    /// Bytes of files stored.
    pub uploaded_bytes: u64,
    /// Bytes of files brought back.
    pub downloaded_bytes: u64,
    /// Reads answered from the cache.
    pub cache_hits: u64,
    /// Reads that had to wait for the store.
    pub cache_misses: u64,
    /// Bytes in the cache.
    pub cache_bytes: u64,
    /// Bytes that were prefetched.
    pub guessed_bytes: u64,
    /// Of them, read later.
    pub guessed_used_bytes: u64,
    /// Of them, dropped without having been read.
    pub guessed_wasted_bytes: u64,
    /// Groups looked after: expired, joined, swept.
    pub chores: u64,
    /// Groups whose chores failed, to be tried again.
    pub chores_failed: u64,
    /// Segments that expired.
    pub expired_segments: u64,
    /// Segments that others were made of in their place.
    pub joined_segments: u64,
    /// Objects deleted since no manifest named them.
    pub swept_objects: u64,
    /// Such objects that the store holds under a lock.
    pub locked_objects: u64,
    /// Multipart uploads that were abandoned and then aborted.
    pub uploads_given_up: u64,
}

/// A shard's client of the object store: uploads and lookups, submitted and polled, never waited for.
pub trait StoreClient {
    /// Takes an upload; its result follows from `poll`.
    ///
    /// # Errors
    /// The upload, when too many wait: offer it again later.
    fn offer(&mut self, upload: Upload) -> Result<(), Upload>;

    /// Appends the results of uploads that have ended.
    fn poll(&mut self, upload_results: &mut Vec<UploadResult>);

    /// Looks up the stored segment that holds an entry of a group; a result with this token follows. False if too many
    /// lookups are in progress: try again later.
    fn find(&mut self, token: u64, group: u64, index: u64) -> bool;

    /// Appends what was found.
    fn poll_found(&mut self, lookup_results: &mut Vec<LookupResult>);

    /// Sets the groups that are led here, whose stored segments need chores.
    fn tend(&mut self, groups: &[u64]);

    /// What was done since the start.
    fn counts(&self) -> StoreCounts;

    /// The last error of the store, and the second since the Unix epoch when it happened.
    fn trouble(&self) -> Option<(u64, Arc<str>)> {
        None
    }

    /// The second since the Unix epoch from which on the store has refused files, and its last answer; `None` while it
    /// accepts them.
    fn refusal(&self) -> Option<(u64, Arc<str>)> {
        None
    }
}

/// One per shard.
#[derive(Default)]
pub(crate) struct Offloading {
    store_client: Option<Box<dyn StoreClient>>,
    /// Groups with an upload in flight.
    under_way: FxHashMap<u32, ()>,
    retry_at: Time,
    space: SpaceProgress,
    /// Files were sealed, or receipts applied, since the last look at the groups.
    pub(crate) look_again: bool,
    upload_results: Vec<UploadResult>,
    /// Receipts on their way through the log: the group, the term of their leader, their index.
    told: Vec<(u32, Term, Index)>,
    /// When to report the next time which groups this core leads.
    tend_at: Time,
}

impl Offloading {
    pub(crate) const fn has_store(&self) -> bool {
        self.store_client.is_some()
    }

    pub(crate) fn store_client(&mut self) -> Option<&mut (dyn StoreClient + 'static)> {
        self.store_client.as_deref_mut()
    }

    /// The store, for its statistics, if there is one.
    pub(crate) fn store(&self) -> Option<&dyn StoreClient> {
        self.store_client.as_deref()
    }

    pub(crate) fn is_under_way(&self, slot: u32) -> bool {
        self.under_way.contains_key(&slot)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.under_way.is_empty() && !self.look_again
    }
}

impl Histories {
    /// Sets the store that gets sealed segments of groups that this node leads.
    pub(crate) fn set_store_client(&mut self, store_client: Box<dyn StoreClient>) {
        self.offloading.store_client = Some(store_client);
        self.offloading.look_again = true;
    }

    /// Handles the store's results, and submits the next tasks.
    pub(crate) fn offload<I: Interfaces>(&mut self, context: &mut Context<'_, I>, now: Time) {
        let Some(store_client) = &mut self.offloading.store_client else {
            if std::mem::take(&mut self.offloading.look_again) {
                self.remove_all_unneeded(context, now);
            }
            return;
        };
        let mut upload_results = std::mem::take(&mut self.offloading.upload_results);
        store_client.poll(&mut upload_results);
        for upload_result in upload_results.drain(..) {
            self.upload_ended(context, upload_result, now);
        }
        self.offloading.upload_results = upload_results;
        self.receipts_applied(context);
        if !self.offloading.look_again || now < self.offloading.retry_at {
            return;
        }
        self.offloading.look_again = false;
        self.remove_all_unneeded(context, now);
        for slot in 0..context.groups.replicas.len() as u32 {
            self.offer(context, slot, now);
        }
    }

    /// Sealed segments cannot leave, so the log cannot be truncated, and little space is left. That space is reserved for
    /// receipts, which use this same log and free space once the store accepts files again. Clients get "storage full"; if
    /// they filled the log completely, it could take no receipt and would stay full for ever.
    pub(crate) fn is_cut_off<D: Device, T>(&self, io: &Io<D, T>, setup: &Setup) -> bool {
        let Some(history) = self.sealing.history.filter(|_| self.offloading.has_store()) else {
            return false;
        };
        let is_held = self.sealing.bytes >= history.bytes_max && io.presses(setup);
        is_held || (self.sealing.bytes > 0 && io.wal.is_tight())
    }

    /// A full log is about to get space, from this node's files or from the store.
    pub(crate) fn expects_space(&self, files: &SpaceProgress, now: Time) -> bool {
        files.is_expected(now) || self.offloading.space.is_expected(now)
    }

    /// Regularly tells the store which groups this core leads.
    pub(crate) fn tend<I: Interfaces>(&mut self, context: &mut Context<'_, I>, now: Time) {
        let Some(store_client) = &mut self.offloading.store_client else {
            return;
        };
        if now < self.offloading.tend_at {
            return;
        }
        self.offloading.tend_at = now.plus(limits::TEND_NS);
        // A new leader offers what its predecessor could not upload: if sealing has stopped for want of space, nothing
        // else would trigger that.
        self.offloading.look_again = true;
        let is_led = |replica: &&Replica<_>| replica.raft.role() == Role::Leader;
        let led = context.groups.replicas.iter().filter(is_led);
        let groups: Vec<u64> = led.map(|replica| replica.group.0).collect();
        store_client.tend(&groups);
    }

    /// Unblocks groups whose receipt was applied or whose leader stepped down.
    fn receipts_applied<I: Interfaces>(&mut self, context: &mut Context<'_, I>) {
        let (replicas, offloading) = (&context.groups.replicas, &mut self.offloading);
        let under_way = &mut offloading.under_way;
        let look_again = &mut offloading.look_again;
        offloading.told.retain(|&(slot, term, index)| {
            let replica = &replicas[slot as usize];
            let is_open = replica.applied < index
                && replica.raft.term() == term
                && replica.raft.role() == Role::Leader;
            if !is_open {
                under_way.remove(&slot);
                *look_again = true;
            }
            is_open
        });
    }

    fn remove_all_unneeded<I: Interfaces>(&mut self, context: &mut Context<'_, I>, now: Time) {
        for slot in 0..context.groups.replicas.len() as u32 {
            if !context.groups.replicas[slot as usize]
                .files
                .sealed
                .files()
                .is_empty()
            {
                self.remove_unneeded(context, slot, now);
            }
        }
    }

    fn offer<I: Interfaces>(&mut self, context: &mut Context<'_, I>, slot: u32, now: Time) {
        let replica = &mut context.groups.replicas[slot as usize];
        if replica.files.sealed.files().is_empty()
            || replica.raft.role() != Role::Leader
            || !replica.is_sound()
            || self.offloading.under_way.contains_key(&slot)
        {
            return;
        }
        let Some((file, rest)) = replica.files.sealed.next_to_store() else {
            return;
        };
        if rest != (file.first, file.last) {
            // The store already has a part of it, so the rest is sealed as a file of its own first.
            self.sealing.want(slot, replica);
            return;
        }
        if self.offloading.under_way.len() >= limits::UPLOADS_MAX {
            self.offloading.look_again = true;
            return;
        }
        let upload = Upload {
            group: replica.group.0,
            first: file.first,
            last: file.last,
            contents: file.contents.clone(),
        };
        let store_client = self
            .offloading
            .store_client
            .as_mut()
            .expect("who offers has one");
        if store_client.offer(upload).is_ok() {
            self.offloading.under_way.insert(slot, ());
        } else {
            self.offloading.look_again = true;
            self.offloading.retry_at = now.plus(limits::MAINTENANCE_RETRY_NS);
        }
    }

    /// An upload has ended: if this node still leads, a receipt goes into the group's log.
    fn upload_ended<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        upload_result: UploadResult,
        now: Time,
    ) {
        let Some(&slot) = context
            .groups
            .slots
            .get(&raft::ids::GroupId(upload_result.group))
        else {
            return;
        };
        self.offloading.under_way.remove(&slot);
        self.offloading.look_again = true;
        let Some(receipt) = upload_result.receipt else {
            self.sealing.counts.store_failures += 1;
            self.offloading.space.failed();
            self.offloading.retry_at = now.plus(limits::STORE_RETRY_NS);
            return;
        };
        self.offloading.space.finished(now);
        let replica = &mut context.groups.replicas[slot as usize];
        let payload = Bytes::copy_from_slice(receipt.as_bytes());
        let is_told = decide::propose_receipt(replica, slot, payload, context.turn, now);
        if is_told {
            // Nothing more of this group is offered until the receipt is applied.
            self.offloading.under_way.insert(slot, ());
            let (term, index) = (replica.raft.term(), replica.raft.last_index());
            self.offloading.told.push((slot, term, index));
        } else {
            self.offloading.retry_at = now.plus(limits::MAINTENANCE_RETRY_NS);
        }
    }
}
