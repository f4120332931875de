//! Finds the encryption keys of erased attachments in a ledger's log entries and snapshots, so that they can be zeroed.
//!
//! - In a log, an erasure applies to the entries before its own index. The time of an entry is the leader's clock,
//!   which may run backwards, so a bound by time could zero a live key.
//! - An erasure also applies to a later entry that is certain to fail because that entry creates the account again or
//!   expects an earlier version of the attachment.
//! - In a snapshot, an erasure applies to the keys from before its timestamp, because timestamps only rise.
//! - Below format level 7 nothing is redacted, because applying an entry there needs the texts and the keys. Such
//!   entries are reported if their account has any erasure, and their texts can be zeroed in a log that nobody replays.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};

use machine::caller;
use machine::levels::Features;
use machine::redaction::{KeyPlace, Redactor, SnapshotRedaction};
use machine::state_machine::{Command, RestoreError};
use zerocopy::{FromBytes, IntoBytes};

use crate::ledger::encryption::{Attachment, Part};
use crate::persist::snapshot::{FRAME_BYTES_MAX, FrameHead, Head, Section, frame_checksum};
use crate::records::directory::Directory;
use crate::records::encryption::{Fingerprint, KEY_AT, Seal};
use crate::records::erasure::Erasure;
use crate::records::pieces::{self, is_piece};
use crate::records::transaction::Context;
use crate::records::transfer::Transfer;
use crate::tables::account_details::AccountEntry;
use crate::tables::intents::IntentHead;

/// The erasures of any number of groups, as a [`Redactor`].
#[derive(Clone, Debug, Default)]
pub struct Redaction {
    /// For each group and account, a log index and a fingerprint. The account's keys are erased in the entries before
    /// that index.
    ///
    /// In the last of those entries, the attachment with this fingerprint keeps its key.
    indexes: BTreeMap<(u64, u128), (u64, Fingerprint)>,
    /// For each account and each of the cluster's original groups, the timestamp before which the account's keys are
    /// erased.
    ///
    /// The timestamp also applies to all groups that were split off that group, because a new group's first snapshot
    /// has all accounts of its parent.
    times: BTreeMap<(u64, u128), u64>,
    /// For each group, the original group of the cluster from which it was split off, directly or indirectly.
    founders: BTreeMap<u64, u64>,
}

impl Redaction {
    /// Adds erasures that `get_erasures` has returned for a group.
    ///
    /// The erasures also apply to the logs of the group's ancestors in the `directory`, and to the snapshots of all
    /// groups that share an ancestor with the group.
    ///
    /// The backup's lists of erasures cannot be used here, because they do not say to which group's log their indexes
    /// refer.
    pub fn add(&mut self, group: u64, directory: &Directory, erasures: &[Erasure]) {
        let founder_of = |group| (group, directory.ancestor_at(group, 0));
        let groups = (0..directory.groups()).chain([group]);
        self.founders.extend(groups.map(founder_of));
        let ancestors = ancestors_of(group, directory);
        for erasure in erasures {
            let (account, time) = (erasure.account.get(), erasure.time.get());
            self.raise(group, account, time, (erasure.log_end.get(), erasure.kept));
            for ancestor in ancestors.iter().filter(|_| covers_ancestors(erasure)) {
                self.raise(*ancestor, account, time, WHOLE_LOG);
            }
        }
    }

    /// Adds the erasures that happened after the time `after` and concern accounts that have left a group.
    pub(super) fn add_moved(&mut self, group: u64, moved: &MovedErasures, after: u64) {
        let times = moved.times();
        for (&(_, account), &time) in times.range((group, 0)..=(group, u128::MAX)) {
            if time > after {
                self.raise(group, account, time, WHOLE_LOG);
            }
        }
    }

    fn raise(&mut self, group: u64, account: u128, time: u64, end: (u64, Fingerprint)) {
        let founder = self.founder_of(group);
        let known = self.times.entry((founder, account)).or_default();
        *known = time.max(*known);
        let known = self.indexes.entry((group, account)).or_default();
        *known = end.max(*known);
    }

    fn founder_of(&self, group: u64) -> u64 {
        self.founders.get(&group).copied().unwrap_or(group)
    }
}

/// The bound that erases an account's keys in a whole log. It is used for a group that the account has left, because an
/// account never returns.
const WHOLE_LOG: (u64, Fingerprint) = (u64::MAX, [0; 8]);

/// Returns whether an erasure also applies to the logs of the groups from which this one was split off. An erasure from
/// before the split does not, because those logs may have a later key that is still in use.
fn covers_ancestors(erasure: &Erasure) -> bool {
    erasure.log_end != 0
}

fn ancestors_of(group: u64, directory: &Directory) -> Vec<u64> {
    let versions = 0..directory.version();
    let mut ancestors = Vec::from_iter(versions.map(|at| directory.ancestor_at(group, at)));
    ancestors.dedup();
    ancestors.retain(|ancestor| *ancestor != group);
    ancestors
}

/// The erasures of accounts that splits have moved to other groups. All groups on a node share this list, because a
/// group's own log has no erasures of accounts that have left it.
#[derive(Debug, Default)]
pub struct MovedErasures {
    /// The number of erasures that were added, which can be read without waiting.
    count: AtomicU64,
    /// The time of the erasure, for each account and each group that it has left.
    times: Mutex<BTreeMap<(u64, u128), u64>>,
}

impl MovedErasures {
    /// Adds erasures that `get_erasures` has returned for a group.
    pub fn add(&self, group: u64, directory: &Directory, erasures: &[Erasure]) {
        let ancestors = ancestors_of(group, directory);
        for erasure in erasures.iter().filter(|erasure| covers_ancestors(erasure)) {
            let (account, time) = (erasure.account.get(), erasure.time.get());
            let left = ancestors.iter().map(|group| ((*group, account), time));
            self.times().extend(left);
        }
        let count = erasures.len() as u64;
        self.count.fetch_add(count, Ordering::Release);
    }

    pub(super) fn count(&self) -> u64 {
        self.count.load(Ordering::Acquire)
    }

    fn times(&self) -> MutexGuard<'_, BTreeMap<(u64, u128), u64>> {
        self.times.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// Describes an attachment that was logged below format level 7, and is therefore not encrypted.
fn in_clear(at: usize, own: &[Transfer]) -> KeyPlace {
    KeyPlace {
        owner: own[0].id.get(),
        bytes: at..at,
        version: 0,
        fingerprint: Fingerprint::default(),
    }
}

impl Redactor for Redaction {
    fn keys(&self, level: u8, operation: u8, payload: &[u8]) -> Vec<KeyPlace> {
        let mut keys = Vec::new();
        let features = Features::of(level);
        if !features.details {
            return keys;
        }
        let (_, operation, body) = caller::split(operation, payload);
        for part in Part::all_of(operation, body) {
            for Attachment { at, own, version } in part.attachments() {
                if !features.encrypted_attachments {
                    keys.push(in_clear(at, own));
                    continue;
                }
                keys.extend(Seal::of(&own[0]).map(|seal| KeyPlace {
                    owner: own[0].id.get(),
                    bytes: at + KEY_AT.start..at + KEY_AT.end,
                    version,
                    fingerprint: seal.fingerprints[0],
                }));
            }
        }
        keys
    }

    fn is_erased(&self, group: u64, index: u64, key: &KeyPlace) -> bool {
        let erased_at = self.times.get(&(self.founder_of(group), key.owner));
        let is_covered = |&(end, kept): &(u64, Fingerprint)| {
            index < end && (index + 1 < end || key.fingerprint != kept)
        };
        erased_at.is_some_and(|time| key.version < *time)
            || self
                .indexes
                .get(&(group, key.owner))
                .is_some_and(is_covered)
    }

    fn blank(&self, group: u64, level: u8, command: Command<'_>) -> Option<Vec<u8>> {
        let features = Features::of(level);
        (features.details && !features.encrypted_attachments).then_some(())?;
        let (_, operation, body) = caller::split(command.operation, command.payload);
        let mut copy = None;
        for part in Part::all_of(operation, body) {
            for Attachment { at, own, .. } in part.attachments() {
                if self.is_erased(group, command.index.0, &in_clear(at, own)) {
                    let bytes = &mut copy.get_or_insert_with(|| command.payload.to_vec())[at..];
                    let (own, _) = <[Transfer]>::mut_from_prefix_with_elems(bytes, own.len())
                        .expect("the original has them");
                    // Zero the client's secret too, because a reader of the history could use it to test guesses of the
                    // text.
                    pieces::blank(own);
                }
            }
        }
        copy.filter(|copy| copy != command.payload)
    }

    fn erasures(&self, group: u64) -> Vec<(u128, u64)> {
        let founder = self.founder_of(group);
        let times = self.times.range((founder, 0)..=(founder, u128::MAX));
        Vec::from_iter(times.map(|((_, account), time)| (*account, *time)))
    }

    fn snapshot(&self, group: u64) -> Box<dyn SnapshotRedaction + '_> {
        Box::new(Frames {
            redaction: self,
            founder: self.founder_of(group),
            partial: Vec::new(),
            frames: 0,
            offset: 0,
            has_details: false,
            is_redactable: false,
            intent: IntentHead::default(),
            elements_left: 0,
            has_changed: false,
            keeps_erased_data: false,
            has_ended: false,
        })
    }
}

/// Redacts a snapshot frame by frame.
struct Frames<'a> {
    redaction: &'a Redaction,
    founder: u64,
    /// The bytes of the frame that is not complete yet.
    partial: Vec<u8>,
    /// The number of complete frames so far, and their total size.
    frames: u64,
    offset: u64,
    has_details: bool,
    is_redactable: bool,
    /// The latest intent, whose events and rule decision may continue in the next frame.
    intent: IntentHead,
    elements_left: usize,
    has_changed: bool,
    keeps_erased_data: bool,
    has_ended: bool,
}

impl SnapshotRedaction for Frames<'_> {
    fn push(&mut self, piece: &[u8], out: &mut Vec<u8>) -> Result<(), RestoreError> {
        let mut bytes = std::mem::take(&mut self.partial);
        bytes.extend_from_slice(piece);
        let mut done = 0;
        while let Ok((head, rest)) = FrameHead::mut_from_prefix(&mut bytes[done..]) {
            let length = head.bytes.get() as usize;
            if length > FRAME_BYTES_MAX || self.has_ended {
                return Err(RestoreError::Malformed(self.offset));
            }
            let Some(elements) = rest.get_mut(..length) else {
                break;
            };
            (self.frame(head, elements)).ok_or(RestoreError::Malformed(self.offset))?;
            done += size_of::<FrameHead>() + length;
            self.offset += (size_of::<FrameHead>() + length) as u64;
            self.frames += 1;
        }
        out.extend(bytes.drain(..done));
        self.partial = bytes;
        Ok(())
    }

    fn finish(&self) -> Result<bool, RestoreError> {
        match self.has_ended && self.partial.is_empty() {
            true => Ok(self.has_changed),
            false => Err(RestoreError::Incomplete),
        }
    }

    fn keeps_erased_data(&self) -> bool {
        self.keeps_erased_data
    }
}

impl Frames<'_> {
    /// Redacts one frame. Returns `None` if it is damaged.
    fn frame(&mut self, head: &mut FrameHead, elements: &mut [u8]) -> Option<()> {
        let section = head.section.get();
        (head.checksum == frame_checksum(self.frames, section, elements)).then_some(())?;
        let mut kinds = Section::ALL.into_iter();
        let has_changed = match kinds.find(|one| *one as u32 == section)? {
            Section::Head => {
                let features = Head::ref_from_bytes(elements).ok()?.features();
                (self.has_details, self.is_redactable) =
                    (features.details, features.encrypted_attachments);
                false
            }
            Section::End => {
                self.has_ended = true;
                false
            }
            _ if !self.has_details => false,
            Section::AccountDetails => self.details(FromBytes::mut_from_bytes(elements).ok()?),
            Section::Intents => self.intents(FromBytes::mut_from_bytes(elements).ok()?),
            _ => false,
        };
        if has_changed {
            (head.checksum).set(frame_checksum(self.frames, section, elements));
            self.has_changed = true;
        }
        Some(())
    }

    fn details(&mut self, entries: &mut [AccountEntry]) -> bool {
        let mut has_changed = false;
        for entry in entries.iter_mut().filter(|entry| entry.position != 0) {
            has_changed |= self.zero(entry.account.get(), entry.changed_at.get(), &mut entry.key);
        }
        has_changed
    }

    fn intents(&mut self, elements: &mut [Transfer]) -> bool {
        let mut has_changed = false;
        for element in elements {
            let decision_bytes = |intent: &IntentHead| intent.decision_bytes.get() as usize;
            let after_events = |intent| decision_bytes(intent).div_ceil(size_of::<Transfer>());
            if self.elements_left == 0 {
                let intent: IntentHead = zerocopy::transmute!(*element);
                self.elements_left = intent.held.get() as usize + after_events(&intent);
                self.intent = intent;
                continue;
            }
            let is_event = self.elements_left > after_events(&self.intent);
            self.elements_left -= 1;
            let has_secret = match self.is_redactable {
                true => Seal::of(element).is_some(),
                false => is_piece(element),
            };
            if is_event && self.intent.context.has(Context::ACCOUNTS) && has_secret {
                let (account, since) = (element.id.get(), self.intent.since.get());
                has_changed |= self.zero(account, since, &mut element.as_mut_bytes()[KEY_AT]);
            }
        }
        has_changed
    }

    /// If the account's attachment was erased after this time, zeroes the key that the account has had since this time.
    /// Returns whether any byte changed.
    fn zero(&mut self, account: u128, since: u64, key: &mut [u8]) -> bool {
        let erased_at = self.redaction.times.get(&(self.founder, account));
        if !self.is_redactable {
            self.keeps_erased_data |= erased_at.is_some_and(|time| since < *time);
            return false;
        }
        let is_due =
            erased_at.is_some_and(|time| since < *time) && key.iter().any(|byte| *byte != 0);
        if is_due {
            key.fill(0);
        }
        is_due
    }
}
