//! An in-memory object store for tests of shards. It outlives the nodes, and tests can make it fail.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;
use std::sync::Arc;

use sealed::SegmentReader;
use shard::group::manifest::{FileId, Manifest};
use shard::group::receipt::Receipt;
use shard::group::redaction::blanked_in;
use shard::log_archive::offload::{
    LookupOutcome, LookupResult, StoreClient, StoreCounts, Upload, UploadResult,
};
use shard::log_archive::orders::{Event, Mismatch, Order, Standing, StoredLog};

#[derive(Default)]
struct Inner {
    /// The stored files by group and first index, each with its last index and its bytes.
    files: BTreeMap<(u64, u64), (u64, Vec<u8>)>,
    number: u64,
    /// The number of upload attempts so far. `failing` lists the numbers of the attempts that fail.
    steps: u64,
    failing: Vec<u64>,
    /// The numbers of the upload attempts whose reply is lost although the file was stored.
    mute: Vec<u64>,
    /// The uploads in flight from all nodes, each with the number of its client.
    waiting: Vec<(u64, Upload)>,
    store_clients: u64,
    /// The numbers of the clients that are cut off, so that their uploads fail.
    cut: Vec<u64>,
    /// True if lookups get no reply. If `is_down` is true, they fail instead.
    is_deaf: bool,
    is_down: bool,
    /// The number of times that store maintenance was requested for each group.
    tended: BTreeMap<u64, u64>,
    /// The indexes of group 0's stored snapshots.
    states: Vec<u64>,
    /// True while uploads of snapshots are stalled, so that their files are not read.
    holds_states: bool,
    mismatches: Vec<Mismatch>,
    /// The number in the store's identity, or 0 if it has none.
    identity: u64,
    /// True if the files are unreadable when a new leader checks the stored log (a *survey*).
    has_lost_all: bool,
}

/// A handle to the in-memory object store. All clones share the same store.
#[derive(Clone, Default)]
pub(crate) struct Vault(Rc<RefCell<Inner>>);

/// One node's client of the store. Its uploads in flight are dropped when the node is killed.
pub(crate) struct VaultClient {
    vault: Vault,
    number: u64,
    lookups: Vec<(u64, u64, u64)>,
    events: Vec<(u64, Event)>,
    /// The snapshot that is being stored, and the number of its files that were read.
    state: Option<(Manifest, usize)>,
    is_reading: bool,
}

impl Vault {
    /// Returns an empty store whose identity has this number.
    pub(crate) fn identified(identity: u64) -> Self {
        let vault = Self::default();
        vault.0.borrow_mut().identity = identity;
        vault
    }

    /// Returns an independent copy of the stored files, without uploads in flight or planned
    /// failures.
    pub(crate) fn copy(&self) -> Self {
        let inner = self.0.borrow();
        Self(Rc::new(RefCell::new(Inner {
            files: inner.files.clone(),
            number: inner.number,
            ..Inner::default()
        })))
    }

    /// Returns an independent copy in which the first `arrived` uploads in flight have completed.
    pub(crate) fn copy_after(&self, arrived: usize) -> Self {
        let copy = self.copy();
        for (_, upload) in self.0.borrow().waiting.iter().take(arrived) {
            // The result is dropped, because the node that would receive it has crashed.
            let _ = copy.0.borrow_mut().store(upload);
        }
        copy
    }

    pub(crate) fn in_flight(&self) -> usize {
        self.0.borrow().waiting.len()
    }

    pub(crate) fn store_client(&self) -> VaultClient {
        let mut inner = self.0.borrow_mut();
        inner.store_clients += 1;
        VaultClient {
            vault: self.clone(),
            number: inner.store_clients,
            lookups: Vec::new(),
            events: Vec::new(),
            state: None,
            is_reading: false,
        }
    }

    /// Makes the upload attempts in `failing` fail, and those in `mute` lose their reply. Attempts
    /// are numbered from 0.
    pub(crate) fn fail(&self, failing: &[u64], mute: &[u64]) {
        let mut inner = self.0.borrow_mut();
        inner.failing = failing.to_vec();
        inner.mute = mute.to_vec();
    }

    /// Cuts off exactly these clients from now on. Clients are numbered from 1 in the order in
    /// which their nodes started.
    pub(crate) fn cut(&self, ways: &[u64]) {
        self.0.borrow_mut().cut = ways.to_vec();
    }

    /// Makes lookups get no reply if `is_deaf` is true, or fail if `is_down` is true.
    pub(crate) fn silence(&self, is_deaf: bool, is_down: bool) {
        let mut inner = self.0.borrow_mut();
        (inner.is_deaf, inner.is_down) = (is_deaf, is_down);
    }

    /// Returns how often the group's leaders have requested store maintenance.
    pub(crate) fn tended(&self, group: u64) -> u64 {
        self.0.borrow().tended.get(&group).copied().unwrap_or(0)
    }

    /// Deletes the group's files that end at or before the index `upto`, as if they had expired.
    pub(crate) fn expire(&self, group: u64, upto: u64) {
        let mut inner = self.0.borrow_mut();
        let is_kept = |of: u64, last: u64| of != group || last > upto;
        inner.files.retain(|(of, _), (last, _)| is_kept(*of, *last));
    }

    /// Simulates the loss of all files. When a leader checks the store, they are still listed but cannot be read.
    pub(crate) fn lose_all(&self) {
        self.0.borrow_mut().has_lost_all = true;
    }

    pub(crate) fn states(&self) -> Vec<u64> {
        self.0.borrow().states.clone()
    }

    pub(crate) fn hold_states(&self, holds: bool) {
        self.0.borrow_mut().holds_states = holds;
    }

    /// Returns the reasons for which leaders have refused this store.
    pub(crate) fn mismatches(&self) -> Vec<Mismatch> {
        self.0.borrow().mismatches.clone()
    }

    pub(crate) fn steps(&self) -> u64 {
        self.0.borrow().steps
    }

    /// Returns the payload of a stored entry.
    pub(crate) fn entry(&self, group: u64, index: u64) -> Option<Vec<u8>> {
        let inner = self.0.borrow();
        let (_, (last, bytes)) = inner.files.range((group, 0)..=(group, index)).next_back()?;
        if *last < index {
            return None;
        }
        let segment = SegmentReader::open(bytes).expect("what is stored is sound");
        let entry = segment.entry(index).expect("a sound block");
        Some(entry.expect("it is inside").payload)
    }

    /// Returns the first and the last index of each of the group's stored files.
    pub(crate) fn files(&self, group: u64) -> Vec<(u64, u64)> {
        let inner = self.0.borrow();
        let files = inner.files.range((group, 0)..=(group, u64::MAX));
        files
            .map(|((_, first), (last, _))| (*first, *last))
            .collect()
    }
}

impl Inner {
    fn receipt(&self, group: u64, first: u64) -> Receipt {
        let (last, bytes) = &self.files[&(group, first)];
        let mut since = first;
        for ((_, first), (last, _)) in self.files.range((group, 0)..(group, first)).rev() {
            if last + 1 != since {
                break;
            }
            since = *first;
        }
        Receipt::new(
            since,
            (first, *last),
            bytes.len() as u64,
            self.number,
            [7; 32],
        )
    }

    fn survey(&self, group: u64) -> StoredLog {
        let mut log = StoredLog::default();
        log.is_new = self.number == 0;
        log.newest_state = self.states.last().copied().unwrap_or(0);
        let newest = self.files.range((group, 0)..=(group, u64::MAX)).next_back();
        if let Some(((_, first), (last, bytes))) = newest {
            let entry = SegmentReader::open(bytes)
                .expect("a segment")
                .entry(*last)
                .expect("a readable entry")
                .expect("the segment has it");
            (log.last, log.entry) = (*last, Some(entry));
            log.receipt = Some(self.receipt(group, *first));
            if self.has_lost_all {
                (log.entry, log.receipt, log.lost_after) = (None, None, Some(first - 1));
            }
        }
        log
    }

    fn store(&mut self, upload: &Upload) -> UploadResult {
        let group = upload.group;
        let step = self.steps;
        self.steps += 1;
        let segment = SegmentReader::open(upload.contents.as_ref().as_ref());
        let nothing = UploadResult {
            group,
            receipt: None,
            blanked: segment.map(|it| blanked_in(&it)).unwrap_or_default(),
        };
        if self.failing.contains(&step) || !nothing.blanked.is_empty() {
            return nothing;
        }
        let files = self.files.range((group, 0)..=(group, upload.last));
        let overlapping = files
            .filter(|(_, (last, _))| *last >= upload.first)
            .map(|((_, first), _)| *first)
            .next();
        let first = overlapping.unwrap_or_else(|| {
            let bytes = upload.contents.as_ref().as_ref().to_vec();
            self.files
                .insert((group, upload.first), (upload.last, bytes));
            self.number += 1;
            upload.first
        });
        if self.mute.contains(&step) {
            return nothing;
        }
        UploadResult {
            receipt: Some(self.receipt(group, first)),
            ..nothing
        }
    }
}

impl StoreClient for VaultClient {
    fn offer(&mut self, upload: Upload) -> Result<(), Upload> {
        let waiting = &mut self.vault.0.borrow_mut().waiting;
        if waiting.iter().filter(|(of, _)| *of == self.number).count() >= 2 {
            return Err(upload);
        }
        waiting.push((self.number, upload));
        Ok(())
    }

    fn poll(&mut self, upload_results: &mut Vec<UploadResult>) {
        let mut inner = self.vault.0.borrow_mut();
        let (ours, others) = std::mem::take(&mut inner.waiting)
            .into_iter()
            .partition(|(of, _)| *of == self.number);
        inner.waiting = others;
        let ours: Vec<(u64, Upload)> = ours;
        let is_cut = inner.cut.contains(&self.number);
        upload_results.extend(ours.iter().map(|(_, upload)| match is_cut {
            true => UploadResult {
                group: upload.group,
                receipt: None,
                blanked: Vec::new(),
            },
            false => inner.store(upload),
        }));
    }

    fn find(&mut self, token: u64, group: u64, index: u64) -> bool {
        if self.lookups.len() >= 2 {
            return false;
        }
        self.lookups.push((token, group, index));
        true
    }

    fn poll_found(&mut self, lookup_results: &mut Vec<LookupResult>) {
        let inner = self.vault.0.borrow();
        if inner.is_deaf {
            return;
        }
        lookup_results.extend(self.lookups.drain(..).map(|(token, group, index)| {
            let holding = inner.files.range((group, 0)..=(group, index)).next_back();
            let holding = holding.filter(|(_, (last, _))| *last >= index);
            let later = inner.files.range((group, index + 1)..=(group, u64::MAX));
            let found = match holding {
                _ if inner.is_down => LookupOutcome::Failed,
                Some((_, (_, bytes))) => LookupOutcome::File(Arc::new(bytes.clone())),
                None => LookupOutcome::Nowhere(later.map(|((_, first), _)| *first).next()),
            };
            LookupResult { token, found }
        }));
    }

    fn tend(&mut self, groups: &[u64]) {
        let mut inner = self.vault.0.borrow_mut();
        for group in groups {
            *inner.tended.entry(*group).or_default() += 1;
        }
    }

    fn takes_orders(&self) -> bool {
        true
    }

    fn order(&mut self, group: u64, command: Order) {
        let mut inner = self.vault.0.borrow_mut();
        match command {
            Order::Survey { term, .. } => {
                let log = Some(inner.survey(group));
                self.events.push((group, Event::Surveyed { term, log }));
            }
            Order::Identify { .. } if inner.identity != 0 => {
                let mut standing = Standing::default();
                standing.store = inner.identity;
                self.events.push((group, Event::Identified(standing)));
            }
            Order::Refuse(mismatch) => inner.mismatches.push(mismatch),
            Order::StoreState { manifest, .. } => self.state = Some((*manifest, 0)),
            Order::AbandonState => self.state = None,
            Order::Piece(_, bytes) => {
                self.is_reading = false;
                if let Some((manifest, read)) = &mut self.state {
                    let (name, id) = manifest.files().nth(*read).expect("it is there");
                    assert_eq!(bytes.map(|bytes| FileId::of(&bytes)), Some(id), "{name}");
                    *read += 1;
                }
            }
            _ => {}
        }
    }

    fn poll_events(&mut self, events: &mut Vec<(u64, Event)>) {
        events.append(&mut self.events);
        let mut inner = self.vault.0.borrow_mut();
        let may_read = !inner.holds_states && !self.is_reading;
        let Some((manifest, read)) = self.state.clone().filter(|_| may_read) else {
            return;
        };
        let (index, next) = (manifest.last.index.0, manifest.files().nth(read));
        let event = if let Some((name, id)) = next {
            self.is_reading = true;
            let (token, offset, bytes) = (read as u64, 0, id.length as usize);
            Event::Read {
                token,
                name,
                offset,
                bytes,
            }
        } else {
            assert!(
                inner.survey(manifest.group).last >= index,
                "the log comes first"
            );
            inner.states.push(index);
            self.state = None;
            Event::StateEnded {
                index,
                is_stored: true,
            }
        };
        events.push((manifest.group, event));
    }

    fn counts(&self) -> StoreCounts {
        StoreCounts::default()
    }
}

impl Drop for VaultClient {
    fn drop(&mut self) {
        let waiting = &mut self.vault.0.borrow_mut().waiting;
        waiting.retain(|(of, _)| *of != self.number);
    }
}
