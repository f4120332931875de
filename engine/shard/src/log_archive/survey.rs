//! The *survey*: a leader's check that the log in the object store is a part of its own log.
//!
//! A copy of a cluster, or a cluster that lost entries, has the same cluster number and the same log indexes as the
//! cluster that filled the store. If such a cluster uploaded, the store would mix entries of two diverged logs.
//!
//! - A leader writes nothing to the store until a survey in its term has passed. A failed upload
//!   calls for another survey, because somebody else may have stored entries.
//! - The leader waits until it has applied an entry of its term. By then it has applied every entry
//!   that a predecessor can have uploaded, and every upload receipt.
//! - If the last stored entry matches the leader's entry at that index, so do all earlier ones.
//! - If no copy of that entry is left on this node, only its term can be checked.
//! - If the store's newest segment is lost and has no receipt, the leader uploads its own entries in its place. It does
//!   not if a stored snapshot shows that another cluster has confirmed that segment.
//! - Upload receipts for entries beyond the end of the stored log refer to another store, and are
//!   forgotten once the other voters have accepted the change of stores.

use machine::ids::{Index, Term, Time};
use raft::effects::Role;
use sealed::OwnedEntry;
use wal::ReadError;
use zerocopy::IntoBytes;

use crate::context::{Context, Interfaces};
use crate::group::redaction::are_copies;
use crate::group::replica::Replica;
use crate::io::{DynWal, LogRead};
use crate::limits;
use crate::log_archive::ArchivedLogs;
use crate::log_archive::offload::Offloading;
use crate::log_archive::orders::{Mismatch, Order, StoredLog};

/// The flag bit in a log read's token which shows that a survey issued the read.
const READ_BIT: u64 = 1 << 58;
/// The pause before a stored log that did not match the leader's is checked again, in nanoseconds.
const REFUSED_RETRY_NS: u64 = 20_000_000_000;

/// The progress of a leader's check that the log in the object store matches its own.
pub(crate) enum Survey {
    /// The survey begins at this time.
    Due(Time),
    /// The store client is reading the end of the stored log.
    Requested,
    /// The end of the stored log is known, and the leader must find its own entry at that index.
    Answered(StoredLog),
    /// The leader's own entry is being read from the log, with this token.
    Reading(StoredLog, u64),
    /// The read has ended. It has no result if the entry is damaged or was truncated meanwhile.
    Read(StoredLog, Option<OwnedEntry>),
    Passed,
}

/// A leader's record of its group's files in the object store. It is reset in each Raft term.
pub(crate) struct LedGroup {
    pub(crate) term: Term,
    pub(crate) survey: Survey,
    /// True if the last survey found the stored log longer than the leader's.
    was_beyond: bool,
    /// The index of the newest backup barrier (an entry up to which the log must be uploaded at once)
    /// that the leader has handled.
    pub(crate) barrier: Option<Index>,
    /// The index of the newest stored snapshot, or 0.
    pub(crate) newest_state: u64,
    /// The index of a snapshot that may be uploaded only after the log up to that index, or 0.
    pub(crate) waiting_state: u64,
}

impl LedGroup {
    const fn new(term: Term, survey: Survey) -> Self {
        Self {
            term,
            survey,
            was_beyond: false,
            barrier: None,
            newest_state: 0,
            waiting_state: 0,
        }
    }

    pub(crate) const fn has_passed(&self) -> bool {
        matches!(self.survey, Survey::Passed)
    }
}

impl Offloading {
    /// Returns whether the replica leads and has applied an entry of its term. Creates the group's
    /// [`LedGroup`] if so, and removes it otherwise.
    fn leads(&mut self, slot: u32, replica: &Replica) -> bool {
        let term = replica.raft.term();
        if replica.raft.role() != Role::Leader
            || replica.raft.term_at(replica.applied) != Some(term)
        {
            self.led.remove(&slot);
            return false;
        }
        if self.led.get(&slot).is_none_or(|led| led.term != term) {
            let survey = match self.takes_commands() {
                true => Survey::Due(Time(0)),
                false => Survey::Passed,
            };
            self.led.insert(slot, LedGroup::new(term, survey));
        }
        true
    }

    /// Handles the store client's answer to a survey.
    pub(crate) fn surveyed(&mut self, slot: u32, term: u64, log: Option<StoredLog>, now: Time) {
        self.surveys -= 1;
        if let Some(led) = self.led.get_mut(&slot).filter(|led| led.term.0 == term) {
            let again = Survey::Due(now.plus(limits::STORE_RETRY_NS));
            led.survey = log.map_or(again, Survey::Answered);
            self.look_again = true;
        }
    }

    /// Handles the result of a log read if it belongs to a survey, and otherwise returns it to the
    /// caller.
    pub(crate) fn have_read(&mut self, token: u64, read: LogRead) -> Option<(u64, LogRead)> {
        if token & READ_BIT == 0 {
            return Some((token, read));
        }
        let record = read.ok().and_then(|records| records.into_iter().next());
        let own =
            record.map(|it| compared(it.index, it.term, &it.head, &it.payload, it.payload_crc));
        for led in self.led.values_mut() {
            if let Survey::Reading(log, pending) = &led.survey
                && *pending == token
            {
                led.survey = Survey::Read(log.clone(), own.clone());
                self.look_again = true;
            }
        }
        None
    }
}

impl ArchivedLogs {
    /// Advances the check that a group's stored log matches the leader's. Returns true if this node
    /// leads the group and may write to the object store.
    pub(crate) fn survey<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        now: Time,
    ) -> bool {
        let replica = &context.groups[slot];
        let may_write = replica.is_sound() && context.cluster.may_upload(&replica.machine);
        if !self.offloading.leads(slot, replica) || !may_write {
            return false;
        }
        let is_uploading = self.offloading.is_under_way(slot);
        let (Some(options), Some(led)) = (self.sealing.options, self.offloading.led.get_mut(&slot))
        else {
            return false;
        };
        let next = match std::mem::replace(&mut led.survey, Survey::Requested) {
            Survey::Due(at) if at <= now && !is_uploading => {
                let (cluster, term) = (options.cluster, led.term.0);
                self.offloading.surveys += 1;
                (self.offloading).send_command(replica.group.0, Order::Survey { cluster, term });
                Survey::Requested
            }
            Survey::Answered(log) => match self.find_own_entry(context, slot, log, now) {
                Survey::Read(log, own) => self.judge(context, slot, &log, own, now),
                other => other,
            },
            Survey::Read(log, own) => self.judge(context, slot, &log, own, now),
            other => other,
        };
        self.offloading.led.get_mut(&slot).is_some_and(|led| {
            led.survey = next;
            led.has_passed()
        })
    }

    /// Looks for the leader's copy of the last stored entry in memory, the log and sealed segments.
    fn find_own_entry<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        log: StoredLog,
        now: Time,
    ) -> Survey {
        let replica = &context.groups[slot];
        let index = log.entry.as_ref().map(|entry| entry.index);
        let Some(index) = index.filter(|_| log.last <= replica.applied.0) else {
            return Survey::Read(log, None);
        };
        if let Some(entry) = replica.window.get(Index(index)) {
            let head = entry.head.as_bytes();
            let own = compared(index, entry.term.0, head, &entry.payload, entry.payload_crc);
            return Survey::Read(log, Some(own));
        }
        if let Ok(Some(own)) = replica.files.sealed.entry(index) {
            return Survey::Read(log, Some(own));
        }
        let (group, wal) = (replica.group.0, &mut context.io.wal);
        let held = wal
            .entries(group)
            .map(|(first, count)| first..first + count);
        if !held.is_some_and(|held| held.contains(&index)) {
            return Survey::Read(log, None);
        }
        self.offloading.last_token += 1;
        let token = READ_BIT | self.offloading.last_token;
        match wal.read(group, index, index, limits::CATCH_UP_BYTES, token) {
            Ok(()) => {
                wal.submit(now.0);
                Survey::Reading(log, token)
            }
            Err(ReadError::Busy) => Survey::Answered(log),
            Err(_) => Survey::Read(log, None),
        }
    }

    /// Accepts or refuses the stored log, and returns the survey's next stage.
    fn judge<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        slot: u32,
        log: &StoredLog,
        own: Option<OwnedEntry>,
        now: Time,
    ) -> Survey {
        let replica = &context.groups[slot];
        let (group, mut mismatch) = (replica.group.0, mismatch(replica, log, own.as_ref()));
        if mismatch.is_none() && may_lack_uploads(replica, &context.io.wal, log) {
            match self.offloading.is_store_shared(context, slot, now) {
                Some(true) => {}
                Some(false) => mismatch = Some(Mismatch::OtherStore),
                None => return Survey::Read(log.clone(), own),
            }
        }
        let is_beyond = matches!(mismatch, Some(Mismatch::Beyond { .. }));
        let led = self.offloading.led.get_mut(&slot).expect("it is surveyed");
        let was_beyond = std::mem::replace(&mut led.was_beyond, is_beyond);
        if is_beyond && !was_beyond {
            // A newer leader may have uploaded the extra entries. Check once more after a pause,
            // during which a deposed leader would step down.
            return Survey::Due(now.plus(limits::STORE_RETRY_NS));
        }
        if let Some(mismatch) = mismatch {
            self.offloading.send_command(group, Order::Refuse(mismatch));
            return Survey::Due(now.plus(match mismatch {
                Mismatch::Unreadable(_) | Mismatch::OtherStore => limits::STORE_RETRY_NS,
                _ => REFUSED_RETRY_NS,
            }));
        }
        led.newest_state = log.newest_state;
        self.offloading.send_command(group, Order::Accept(log.last));
        let sealed = &mut context.groups[slot].files.sealed;
        if log.is_new || log.last > 0 {
            sealed.forget_stored_after(log.last);
        }
        let is_confirmed = sealed.stored().holding(log.last).is_some();
        if let Some(receipt) = log.receipt.filter(|_| !is_confirmed) {
            self.propose_receipt(context, slot, receipt, now);
        }
        Survey::Passed
    }
}

/// Returns an entry of the log in the form in which it is compared with a stored one.
fn compared(index: u64, term: u64, head: &[u8], payload: &[u8], payload_crc: u32) -> OwnedEntry {
    OwnedEntry {
        index,
        term,
        time: 0,
        head: head.to_vec(),
        payload: payload.to_vec(),
        payload_crc,
    }
}

/// Returns whether entries after the end of the stored log seem to have been uploaded to another store.
fn may_lack_uploads(replica: &Replica, wal: &dyn DynWal, log: &StoredLog) -> bool {
    let (sealed, next) = (&replica.files.sealed, log.last + 1);
    let has_receipt = sealed.last_uploaded() >= next;
    let has_next = (wal.entries(replica.group.0)).is_some_and(|(first, _)| first <= next)
        || sealed.files().iter().any(|file| file.holds(next));
    // A replica that has loaded a snapshot may have missed upload receipts, so the lack of a receipt
    // does not rule out an upload.
    has_receipt || sealed.skipped_upto > next && (log.is_new || !has_next)
}

/// Compares the end of the stored log with the leader's own entry at that index.
fn mismatch(replica: &Replica, log: &StoredLog, own: Option<&OwnedEntry>) -> Option<Mismatch> {
    if log.last > replica.applied.0 {
        let (stored, own) = (log.last, replica.applied.0);
        return Some(Mismatch::Beyond { stored, own });
    }
    let sealed = &replica.files.sealed;
    let is_confirmed = |index| index == 0 || sealed.stored().holding(index).is_some();
    let is_end_own = match log.lost_after.filter(|_| !is_confirmed(log.last)) {
        // A snapshot is stored only after the receipt for its entries, so the leader must have missed that receipt.
        Some(end) if log.newest_state > end => {
            log.entry.is_some() && sealed.skipped_upto > log.last
        }
        Some(end) => log.entry.is_some() || is_confirmed(end),
        None => log.entry.is_some() || is_confirmed(log.last),
    };
    if !is_end_own {
        return Some(Mismatch::Unreadable(log.last));
    }
    let stored = log.entry.as_ref()?;
    let index = stored.index;
    let is_own = match (own, replica.raft.term_at(Index(index))) {
        (Some(own), _) => are_copies(
            replica
                .machine
                .hooks()
                .secrets
                .redactor(u64::MAX)
                .as_deref(),
            [own, stored],
        ),
        (None, Some(term)) => term.0 == stored.term,
        (None, None) => stored.term <= replica.raft.term().0,
    };
    (!is_own).then_some(Mismatch::Differs(index))
}
