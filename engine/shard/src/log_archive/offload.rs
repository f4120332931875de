//! Offloading: leaders upload sealed segments to the object store, and confirm each upload in the group's log.
//!
//! ```text
//! sealed segment -> uploaded, read back, published -> receipt in the group's log
//!     -> receipt applied -> local copies deleted
//! ```
//!
//! - Only leaders upload. A new leader first compares the stored log with its own (the *survey*), which
//!   shows how far its predecessor got and whether the two logs have diverged.
//! - A leader without encryption keys uploads nothing while any peer encrypts its uploads.
//! - The confirmation of an upload, called a *receipt*, is an ordinary log entry. A replica may delete
//!   its local copies only after it has applied the receipt, and only if the receipt is for its own store.
//! - A step that fails or whose reply is lost is repeated. That is idempotent, because an upload
//!   first looks for its entries in the store's manifest.
//! - A [blanked](crate::group::redaction) entry is never uploaded, because a restore must not replay it. It counts as
//!   stored and expired, so the next receipt makes all replicas delete it. The backup gets a snapshot after the gap.
//! - Nodes may compress the same entries to different bytes, so replicas compare entries and never files.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use machine::ids::{Index, Term, Time};
use machine::levels::Features;
use raft::effects::Role;
use rustc_hash::FxHashMap;
use wal::Device;
use wal::archive::Contents;
use zerocopy::{FromBytes, Immutable, IntoBytes};

use crate::context::{Context, Interfaces};
use crate::group::receipt::Receipt;
use crate::io::Io;
use crate::limits;
use crate::log_archive::ArchivedLogs;
use crate::log_archive::orders::{Event, Order, Standing};
use crate::log_archive::peer_stores::PeerStores;
use crate::log_archive::survey::{LedGroup, Survey};
use crate::metrics::space_progress::SpaceProgress;
use crate::setup::Setup;
use crate::turn::decide;

/// A sealed segment that is to be uploaded.
#[derive(Clone)]
pub struct Upload {
    /// The group to which the segment belongs.
    pub group: u64,
    /// The index of the segment's first entry.
    pub first: u64,
    /// The index of the segment's last entry.
    pub last: u64,
    /// The contents of the segment's file.
    pub contents: Contents,
}

/// The result of an upload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct UploadResult {
    /// The group whose segment was uploaded.
    pub group: u64,
    /// The receipt for the range that the store holds, which may differ from the uploaded range. It
    /// is `None` if the upload failed and must be retried.
    pub receipt: Option<Receipt>,
    /// The indexes of the segment's blanked entries. If there are any, nothing was uploaded, and the other entries must
    /// be offered again without them.
    pub blanked: Vec<u64>,
}

/// The outcome of looking up an entry in the object store.
#[derive(Clone)]
pub enum LookupOutcome {
    /// The complete sealed segment that holds the entry.
    File(Contents),
    /// The store does not have the entry. The value is the index of the next entry that it has, if
    /// any.
    Nowhere(Option<u64>),
    /// The store did not answer.
    Failed,
}

/// The result of a lookup.
pub struct LookupResult {
    /// The token that was passed to `StoreClient::find`.
    pub token: u64,
    /// The outcome of the lookup.
    pub found: LookupOutcome,
}

/// Counters of a node's use of the object store since the node started. All of its cores report the
/// same values.
#[derive(
    Clone, Copy, Debug, Default, PartialEq, Eq, serde::Serialize, FromBytes, IntoBytes, Immutable,
)]
#[repr(C)]
pub struct StoreCounts {
    /// The number of requests that were sent to the store.
    pub requests: u64,
    /// The number of requests to the store that were retries.
    pub repeated: u64,
    /// The number of jobs that failed and will be tried again.
    pub failed: u64,
    /// The bytes of files that were uploaded.
    pub uploaded_bytes: u64,
    /// The bytes of files that were downloaded.
    pub downloaded_bytes: u64,
    /// The number of reads that were answered from the local cache.
    pub cache_hits: u64,
    /// The number of reads that had to wait for the store.
    pub cache_misses: u64,
    /// The bytes that the local cache holds.
    pub cache_bytes: u64,
    /// The bytes that were prefetched.
    pub guessed_bytes: u64,
    /// The prefetched bytes that were read later.
    pub guessed_used_bytes: u64,
    /// The prefetched bytes that were evicted without having been read.
    pub guessed_wasted_bytes: u64,
    /// The number of times that a group's store maintenance ran. Maintenance expires, merges and deletes the group's
    /// files in the store.
    pub chores: u64,
    /// The number of times that a group's store maintenance failed and had to be tried again.
    pub chores_failed: u64,
    /// The number of segments in the store that expired.
    pub expired_segments: u64,
    /// The number of segments in the store that were merged into larger ones.
    pub joined_segments: u64,
    /// The number of objects that were deleted because no manifest lists them.
    pub swept_objects: u64,
    /// The number of unlisted objects that could not be deleted because the store has locked them.
    pub locked_objects: u64,
    /// The number of abandoned multipart uploads that were aborted.
    pub uploads_given_up: u64,
}

/// A shard's non-blocking client of the object store. The shard submits uploads and lookups, and
/// polls for their results.
pub trait StoreClient {
    /// Submits an upload, whose result `poll` returns later.
    ///
    /// # Errors
    /// Returns the upload if too many are waiting. The caller should offer it again later.
    fn offer(&mut self, upload: Upload) -> Result<(), Upload>;

    /// Appends the results of the uploads that have finished to `upload_results`.
    fn poll(&mut self, upload_results: &mut Vec<UploadResult>);

    /// Submits a lookup of the stored segment that holds an entry of a group. `poll_found` later
    /// returns a result with the same token. Returns false if too many lookups are in progress, and
    /// the caller should then try again later.
    fn find(&mut self, token: u64, group: u64, index: u64) -> bool;

    /// Appends the results of the lookups that have finished to `lookup_results`.
    fn poll_found(&mut self, lookup_results: &mut Vec<LookupResult>);

    /// Sets the groups that this core leads. The client expires, merges and deletes the stored
    /// segments of these groups.
    fn tend(&mut self, groups: &[u64]);

    /// Returns true if the client carries out commands ([`Order`]). Otherwise leaders neither check
    /// the stored log nor store snapshots.
    fn takes_orders(&self) -> bool {
        false
    }

    /// Returns true if the client can read old history (past transfers that are not kept in memory)
    /// from an object store that the cluster used before the present one.
    fn has_previous_store(&self) -> bool {
        false
    }

    /// Submits a command of a group's leader.
    fn order(&mut self, _group: u64, _command: Order) {}

    /// Appends the client's messages for leaders to `events`, each with its group.
    fn poll_events(&mut self, _events: &mut Vec<(u64, Event)>) {}

    /// Returns the counters since the node started.
    fn counts(&self) -> StoreCounts;

    /// Returns the time of the store's last error, in seconds since the Unix epoch, and the error's
    /// text.
    fn trouble(&self) -> Option<(u64, Arc<str>)> {
        None
    }

    /// Returns the time since which the store has been refusing files, in seconds since the Unix epoch, and its last
    /// response. Returns `None` while it accepts files.
    fn refusal(&self) -> Option<(u64, Arc<str>)> {
        None
    }
}

/// The state of one shard's uploads to the object store.
#[derive(Default)]
pub(crate) struct Offloading {
    store_client: Option<Box<dyn StoreClient>>,
    /// The slots of the groups whose upload is in flight, or whose receipt is not yet applied.
    under_way: FxHashMap<u32, ()>,
    retry_at: Time,
    space: SpaceProgress,
    /// True if the groups must be checked again for files to upload or delete, for example after a
    /// file was sealed or a receipt applied.
    pub(crate) look_again: bool,
    upload_results: Vec<UploadResult>,
    /// The receipts that were proposed but not yet applied, each as the group's slot and the
    /// entry's term and index.
    proposed_receipts: Vec<(u32, Term, Index)>,
    /// The time at which the store client is next informed which groups this core leads.
    tend_at: Time,
    /// The slot of the group that gets the first chance to upload. It rotates, so that no group starves.
    first_slot: u32,
    /// The groups that this core leads, by slot.
    pub(crate) led: BTreeMap<u32, LedGroup>,
    /// The number of surveys (checks of a stored log) that the store client has not answered yet.
    pub(crate) surveys: usize,
    /// The counter for the tokens of the log reads that surveys make.
    pub(crate) last_token: u64,
    /// The groups that must upload a snapshot, by slot. The value is the lowest log index that the snapshot may have.
    pub(crate) states_due: BTreeMap<u32, Index>,
    /// The store client's messages about stored snapshots, each with the slot of its group.
    pub(crate) state_events: Vec<(u32, Event)>,
    /// The store client's replies to commands about old history, each with its token.
    pub(crate) old_answers: Vec<(u64, machine::old_history::FileAnswer)>,
    pub(crate) standing: Standing,
    pub(super) peer_stores: PeerStores,
    /// The *origin*, which identifies this fork of the cluster's history, if a peer has reported it. The node needs the
    /// origin to recognize its object store.
    pub(crate) peers_origin: Option<u64>,
    /// The number of the cluster, once it was sent to the store client.
    pub(crate) cluster: Option<u64>,
    /// The values of `origin` and `is_surveyed` in the last `Order::Identify` that was sent.
    identified: (Option<u64>, bool),
}

impl Offloading {
    pub(crate) const fn has_store(&self) -> bool {
        self.store_client.is_some()
    }

    pub(crate) fn store_client(&mut self) -> Option<&mut (dyn StoreClient + 'static)> {
        self.store_client.as_deref_mut()
    }

    /// Returns the store client for reading its statistics, if an object store is configured.
    pub(crate) fn store(&self) -> Option<&dyn StoreClient> {
        self.store_client.as_deref()
    }

    /// Returns whether the store is failing, or has not been verified to belong to this cluster.
    pub(crate) fn doubts_store(&self) -> bool {
        !self.standing.is_own || self.store().is_some_and(|store| store.refusal().is_some())
    }

    pub(crate) fn is_under_way(&self, slot: u32) -> bool {
        self.under_way.contains_key(&slot)
    }

    pub(crate) fn awaits_receipt(&self, slot: u32) -> bool {
        self.proposed_receipts
            .iter()
            .any(|proposed| proposed.0 == slot)
    }

    pub(crate) fn takes_commands(&self) -> bool {
        self.store().is_some_and(StoreClient::takes_orders)
    }

    pub(crate) fn send_command(&mut self, group: u64, command: Order) {
        if let Some(store_client) = &mut self.store_client {
            store_client.order(group, command);
        }
    }

    /// Passes the id of this node's object store to every replica, so that each knows which upload
    /// receipts count.
    fn announce_store<I: Interfaces>(&mut self, context: &mut Context<'_, I>) {
        for replica in &mut context.groups.replicas {
            if replica.files.sealed.set_store(self.standing.store) {
                (self.look_again, context.turn.look_at_log) = (true, true);
            }
        }
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.under_way.is_empty()
            && !self.look_again
            && self.surveys == 0
            && self.states_due.is_empty()
    }
}

impl ArchivedLogs {
    /// Sets the client that uploads the sealed segments of the groups that this node leads.
    pub(crate) fn set_store_client(&mut self, store_client: Box<dyn StoreClient>) {
        self.offloading.store_client = Some(store_client);
        self.offloading.look_again = true;
    }

    /// Handles finished uploads, deletes local files that are no longer needed, and submits the
    /// next uploads.
    pub(crate) fn offload<I: Interfaces>(&mut self, context: &mut Context<'_, I>, now: Time) {
        let Some(store_client) = &mut self.offloading.store_client else {
            if std::mem::take(&mut self.offloading.look_again) {
                self.remove_all_unneeded(context, now);
            }
            return;
        };
        let mut upload_results = std::mem::take(&mut self.offloading.upload_results);
        let mut events = Vec::new();
        store_client.poll(&mut upload_results);
        store_client.poll_events(&mut events);
        for upload_result in upload_results.drain(..) {
            self.upload_ended(context, upload_result, now);
        }
        self.offloading.upload_results = upload_results;
        for (group, event) in events {
            self.store_event(context, group, event, now);
        }
        self.receipts_applied(context);
        if !self.offloading.look_again || now < self.offloading.retry_at {
            return;
        }
        self.offloading.look_again = false;
        // Repeat the announcement for replicas that were added to the core after the store was identified.
        self.offloading.announce_store(context);
        self.remove_all_unneeded(context, now);
        let first = self.offloading.first_slot;
        let slots = context.groups.replicas.len() as u32;
        for slot in (first..slots).chain(0..first) {
            if self.survey(context, slot, now) {
                self.follow_barrier(context, slot);
                self.offer(context, slot, now);
            }
        }
    }

    fn store_event<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        group: u64,
        event: Event,
        now: Time,
    ) {
        let Some(slot) = context.groups.slot_of(group) else {
            return;
        };
        match event {
            Event::Surveyed { term, log } => self.offloading.surveyed(slot, term, log, now),
            Event::Damaged(first) => {
                // The damaged file would block all later uploads. Delete it if the log still has its entries, so that
                // they can be sealed again.
                let log = context.io.wal.entries(group);
                let is_in_log = log.is_some_and(|log| log.0 <= first);
                if is_in_log && !self.sealing.is_sealing(slot) {
                    self.remove_sealed(context, slot, first, now);
                }
            }
            Event::Identified(standing) => {
                let before = std::mem::replace(&mut self.offloading.standing, standing);
                if before.store != self.offloading.standing.store {
                    self.offloading.announce_store(context);
                }
            }
            Event::Old(token, answer) => self.offloading.old_answers.push((token, answer)),
            event => self.offloading.state_events.push((slot, event)),
        }
    }

    /// Returns whether writes must be refused because the object store takes no files and the log
    /// is almost full.
    ///
    /// The log cannot be truncated until sealed segments are uploaded, and each upload needs a
    /// receipt in this same log. So the remaining space is reserved for receipts, and clients get
    /// "storage full". If clients filled the log completely, it would stay full permanently.
    pub(crate) fn is_cut_off<D: Device, T>(&self, io: &Io<D, T>, setup: &Setup) -> bool {
        let Some(options) = self.sealing.options.filter(|_| self.offloading.has_store()) else {
            return false;
        };
        // The sealed segments exceed their limit by more than one file only during a purge of
        // erased keys from the log.
        let usual_bytes = options.bytes_max.saturating_add(options.file_bytes);
        let purged_bytes = self.sealing.bytes.saturating_sub(usual_bytes);
        let is_held = self.sealing.bytes >= options.bytes_max
            && io.would_be_short_of_space(setup, purged_bytes);
        is_held || (self.sealing.bytes > 0 && io.wal.is_tight())
    }

    /// Returns whether a full log is likely to get free space soon, because local files or uploads
    /// are making progress.
    pub(crate) fn expects_space(&self, files: &SpaceProgress, now: Time) -> bool {
        files.is_expected(now) || self.offloading.space.is_expected(now)
    }

    /// Sends the cluster's identity to the store client, if that is due or has changed.
    fn identify<I: Interfaces>(&mut self, context: &Context<'_, I>, is_due: bool) {
        let (offloading, options) = (&mut self.offloading, self.sealing.options);
        let first = context.groups.replicas.first();
        let Some((replica, options)) = first.zip(options).filter(|_| offloading.takes_commands())
        else {
            return;
        };
        let (cluster, raft) = (options.cluster as u64, &replica.raft);
        let old = (replica.machine.old_history()).filter(|_| replica.group.0 == 0);
        let origin = old.and_then(|old| old.report().origin.filter(|origin| origin.0 == cluster));
        let origin = origin.map(|(_, origin)| origin).or(offloading.peers_origin);
        let is_surveyed = offloading.led.get(&0).is_some_and(|led| {
            (raft.role(), raft.term()) == (Role::Leader, led.term) && led.has_passed()
        }) && context.cluster.may_upload(&replica.machine);
        offloading.cluster = Some(cluster);
        let previous = std::mem::replace(&mut offloading.identified, (origin, is_surveyed));
        if is_due || previous != offloading.identified {
            let identify = Order::Identify {
                cluster,
                origin,
                is_surveyed,
            };
            offloading.send_command(replica.group.0, identify);
        }
    }

    /// Periodically informs the store client which groups this core leads. A group is included only
    /// after its stored log was found to match the leader's.
    pub(crate) fn tend<I: Interfaces>(&mut self, context: &mut Context<'_, I>, now: Time) {
        let is_due = now >= self.offloading.tend_at;
        self.identify(context, is_due);
        if is_due {
            self.offloading.request_origin(context);
        }
        let Some(store_client) = &mut self.offloading.store_client else {
            return;
        };
        if now < self.offloading.tend_at {
            return;
        }
        self.offloading.tend_at = now.plus(limits::TEND_NS);
        // A new leader must upload what its predecessor could not. If sealing has stopped for lack
        // of space, nothing else would trigger that.
        self.offloading.look_again = true;
        let led = self.offloading.led.iter().filter_map(|(slot, led)| {
            let replica = &context.groups[*slot];
            let leads = (replica.raft.role(), replica.raft.term()) == (Role::Leader, led.term);
            (leads && led.has_passed() && context.cluster.may_upload(&replica.machine))
                .then_some(replica.group.0)
        });
        let groups: Vec<u64> = led.collect();
        store_client.tend(&groups);
    }

    /// Allows the next upload for each group whose receipt was applied, or which this node no
    /// longer leads.
    fn receipts_applied<I: Interfaces>(&mut self, context: &mut Context<'_, I>) {
        let (replicas, offloading) = (&context.groups.replicas, &mut self.offloading);
        let under_way = &mut offloading.under_way;
        let look_again = &mut offloading.look_again;
        offloading.proposed_receipts.retain(|&(slot, term, index)| {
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
            if !context.groups[slot].files.sealed.files().is_empty() {
                self.remove_unneeded(context, slot, now);
            }
        }
    }

    fn offer<I: Interfaces>(&mut self, context: &mut Context<'_, I>, slot: u32, now: Time) {
        let replica = &mut context.groups[slot];
        if self.offloading.under_way.contains_key(&slot) {
            return;
        }
        let Some((file, rest)) = replica.files.sealed.next_to_store() else {
            return;
        };
        if rest != (file.first, file.last) {
            // The store already has part of this file, so the rest is first sealed as a separate
            // file.
            if !self.sealing.is_sealing(slot) {
                self.sealing.want(slot, replica);
            }
            return;
        }
        if self.offloading.under_way.len() >= limits::UPLOADS_MAX {
            // Too many uploads are in flight. The file is considered again whenever one of them ends.
            return;
        }
        let upload = Upload {
            group: replica.group.0,
            first: file.first,
            last: file.last,
            contents: file.contents.clone(),
        };
        let store_client = self.offloading.store_client().expect("who offers has one");
        if store_client.offer(upload).is_ok() {
            self.offloading.under_way.insert(slot, ());
            self.offloading.first_slot = slot + 1;
        } else {
            self.offloading.look_again = true;
            self.offloading.retry_at = now.plus(limits::MAINTENANCE_RETRY_NS);
        }
    }

    /// Handles a finished upload by proposing its receipt, if this node still leads the group.
    fn upload_ended<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        upload_result: UploadResult,
        now: Time,
    ) {
        let Some(slot) = context.groups.slot_of(upload_result.group) else {
            return;
        };
        self.offloading.under_way.remove(&slot);
        self.offloading.look_again = true;
        if !upload_result.blanked.is_empty() {
            for index in upload_result.blanked {
                context.groups[slot].files.sealed.confirm(0, index, index);
            }
            return;
        }
        let Some(receipt) = upload_result.receipt else {
            self.sealing.counts.store_failures += 1;
            self.offloading.space.failed();
            self.offloading.retry_at = now.plus(limits::STORE_RETRY_NS);
            let takes_commands = self.offloading.takes_commands();
            let led = self.offloading.led.get_mut(&slot);
            if let Some(led) = led.filter(|led| takes_commands && led.has_passed()) {
                led.survey = Survey::Due(now);
            }
            return;
        };
        self.offloading.space.finished(now);
        self.propose_receipt(context, slot, receipt, now);
    }

    pub(crate) fn propose_receipt<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        receipt: Receipt,
        now: Time,
    ) {
        let replica = &mut context.groups[slot];
        let mut receipt = receipt.including(replica.files.sealed.stored());
        if Features::of(replica.level).receipts_name_store {
            receipt = receipt.of_store(self.offloading.standing.store);
        }
        let payload = Bytes::copy_from_slice(receipt.as_bytes());
        let is_proposed = decide::propose_receipt(replica, slot, payload, context.turn, now);
        if is_proposed {
            // The group uploads nothing more until the receipt is applied.
            self.offloading.under_way.insert(slot, ());
            let (term, index) = (replica.raft.term(), replica.raft.last_index());
            self.offloading.proposed_receipts.push((slot, term, index));
        } else {
            self.offloading.retry_at = now.plus(limits::MAINTENANCE_RETRY_NS);
        }
    }
}
