//! Requests the manifest and the files of a snapshot from a peer, and writes them to the local
//! disk.

use super::inward::{IncomingFile, Piece};
use super::{Fetch, FetchStage, FetchStep, FetchedSnapshot};
use crate::context::{Context, Interfaces, NextRun};
use crate::group::manifest::Manifest;
use crate::limits;
use crate::log_archive::ArchivedLogs;
use crate::log_archive::offload::Offloading;
use crate::peers::request_kinds::{NEWEST, kind_number};
use crate::snapshot::Snapshots;
use crate::turn::decide;
use bytes::Bytes;
use machine::ids::Time;
use net::fetch::{PartHead, PartStatus};
use wal::archive::{Contents, FileKind, Name, Place};

impl Snapshots {
    pub(super) fn request_manifest<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        fetch: &mut Fetch,
        _now: Time,
    ) {
        let FetchStage::Manifest {
            number,
            request_id,
            bytes,
        } = &mut fetch.stage
        else {
            return;
        };
        if request_id.is_none() {
            let kind = kind_number(FileKind::Manifest);
            let (offset, most) = (bytes.len() as u64, limits::FETCH_PIECE_BYTES);
            *request_id = context.request_part(fetch.from, fetch.slot, kind, *number, offset, most);
        }
    }

    /// Passes a piece of a file from a peer to the fetch that requested it, if there is one.
    pub(crate) fn part_came<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        head: &PartHead,
        bulk: &Bytes,
        now: Time,
    ) {
        let mut list = std::mem::take(&mut self.fetches.list);
        for fetch in &mut list {
            if self.take_part(context, fetch, head, bulk, now) {
                break;
            }
        }
        self.fetches.list = list;
    }

    /// Passes a piece of a file to this fetch. Returns false if the fetch did not request it.
    fn take_part<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        fetch: &mut Fetch,
        head: &PartHead,
        bulk: &Bytes,
        now: Time,
    ) -> bool {
        match &mut fetch.stage {
            FetchStage::Manifest {
                number,
                request_id,
                bytes,
            } if *request_id == Some(head.id) => {
                *request_id = None;
                let so_far = bytes.len() + bulk.len();
                let fits = so_far as u64 <= head.total
                    && head.total <= limits::MANIFEST_BYTES_MAX as u64 + 16
                    && (*number == NEWEST || *number == head.number);
                if head.status != PartStatus::Ok || !fits || bulk.is_empty() {
                    // Wait for the timeout, after which the manifest is requested from the next
                    // peer.
                    fetch.stage = FetchStage::awaiting_timeout();
                    return true;
                }
                fetch.progress_at = now;
                *number = head.number;
                bytes.extend_from_slice(bulk);
                if so_far as u64 == head.total {
                    let bytes = std::mem::take(bytes);
                    self.have_manifest(context, fetch, bytes);
                }
                true
            }
            FetchStage::Files(gathering) => {
                let Some(inward) = &mut gathering.inward else {
                    return false;
                };
                let Some(at) = inward
                    .requested
                    .iter()
                    .position(|piece| piece.id == head.id)
                else {
                    return false;
                };
                match head.status {
                    PartStatus::Ok if bulk.len() == inward.requested[at].bytes => {
                        context.metrics.maintenance.fetched_bytes += bulk.len() as u64;
                        inward.requested[at].got = Some(bulk.clone());
                        fetch.progress_at = now;
                        fetch.tries = 0;
                    }
                    PartStatus::Busy => {}
                    // The peer cannot supply this chapter file. A newer snapshot may need the same
                    // file, so keep this manifest, and try the next peer after the timeout.
                    _ if inward.name.kind == FileKind::Chapter => {}
                    // The peer has replaced this snapshot by a newer one, so request its newest
                    // manifest.
                    _ => {
                        context.io.archive.abandon(now.0, inward.name);
                        fetch.stage = FetchStage::fresh();
                    }
                }
                true
            }
            _ => false,
        }
    }

    /// Parses a completely fetched manifest, and determines which of its files must be fetched.
    fn have_manifest<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        fetch: &mut Fetch,
        bytes: Vec<u8>,
    ) {
        let replica = &context.groups[fetch.slot];
        let parsed = Manifest::parse(&bytes).ok();
        let Some((manifest, digest)) = parsed.filter(|(one, _)| one.group == replica.group.0)
        else {
            context.metrics.maintenance.corrupt_files += 1;
            fetch.stage = FetchStage::fresh();
            return;
        };
        let gathering = FetchedSnapshot::new(manifest, bytes, digest, &replica.files);
        let all: u64 = gathering.manifest.files().map(|one| one.1.length).sum();
        let missing: u64 = gathering.missing.iter().map(|one| one.1.length).sum();
        context.metrics.maintenance.spared_bytes += all - missing;
        fetch.stage = FetchStage::Files(gathering);
    }

    pub(super) fn step_files<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        offloading: &mut Offloading,
        fetch: &mut Fetch,
        now: Time,
    ) -> FetchStep {
        let (from, slot) = (fetch.from, fetch.slot);
        let FetchStage::Files(gathering) = &mut fetch.stage else {
            return FetchStep::Fails;
        };
        let last = gathering.manifest.last;
        let replica = &mut context.groups[slot];
        if fetch.want.index <= replica.applied && !replica.is_void {
            replica.raft.snapshot_installed(fetch.want, now);
            decide::carry(replica, slot, context.turn, now);
            return FetchStep::Ends;
        }
        if last.index < fetch.want.index {
            // This peer's snapshot is older than the requested one, and the leader's log no longer
            // continues from it.
            if let Some(inward) = gathering.inward.take() {
                context.io.archive.abandon(now.0, inward.name);
            }
            fetch.stage = FetchStage::fresh();
            return FetchStep::Fails;
        }
        if gathering.inward.is_none() {
            match gathering.missing.front() {
                Some(&(name, file)) => gathering.inward = Some(IncomingFile::new(name, file)),
                None => return self.write_manifest(context, fetch, now),
            }
        }
        let inward = gathering.inward.as_mut().expect("just made");
        let (name, kind) = (inward.name, kind_number(inward.name.kind));
        let store = fetch.store.filter(|_| name.kind == FileKind::Chapter);
        let later = request_pieces(context, inward, now, |context, offset, bytes| match store {
            Some(store) => Some((self.old).read_for_fetch(offloading, store, name, offset, bytes)),
            None => context.request_part(from, slot, kind, name.number, offset, bytes),
        });
        if !inward.take() {
            context.metrics.maintenance.corrupt_files += 1;
            context.io.archive.abandon(now.0, inward.name);
            gathering.inward = None;
            if context.groups[slot].is_void {
                // Pause, because this fetch never gives up and every peer's copy may be damaged.
                fetch.pause(now);
            }
            return FetchStep::Fails;
        }
        inward.write(&mut *context.io.archive, now);
        FetchStep::Continues(NextRun::Wait(later))
    }

    fn write_manifest<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        fetch: &mut Fetch,
        now: Time,
    ) -> FetchStep {
        let FetchStage::Files(gathering) = &mut fetch.stage else {
            return FetchStep::Fails;
        };
        if gathering.snapshot.is_none() {
            let name = gathering.manifest.snapshot_name();
            match context.io.archive.open_now(name) {
                Ok(snapshot) => gathering.snapshot = Some(snapshot),
                Err(error) => {
                    if !self.maintenance.shortages.note(name, error, true, now) {
                        gathering
                            .missing
                            .push_back((name, gathering.manifest.image));
                    }
                    fetch.pause(now);
                    return FetchStep::Fails;
                }
            }
        }
        let replica = &mut context.groups[fetch.slot];
        if gathering.is_own(replica) {
            replica.machine.begin_restore();
            let stage = std::mem::replace(&mut fetch.stage, FetchStage::fresh());
            if let FetchStage::Files(gathering) = stage {
                fetch.stage = FetchStage::Restoring(gathering, Box::default());
            }
            return FetchStep::Continues(NextRun::Again);
        }
        let name = gathering.manifest.name();
        let pieces = gathering.bytes.chunks(wal::archive::PIECE_BYTES_MAX);
        let count = pieces.len();
        for (nth, piece) in pieces.enumerate() {
            let position = Place {
                is_first: nth == 0,
                is_last: nth + 1 == count,
            };
            let written = context
                .io
                .archive
                .write(now.0, name, piece.to_vec(), position);
            if written.is_err() {
                context.io.archive.abandon(now.0, name);
                return FetchStep::Continues(NextRun::Wait(Some(
                    now.plus(limits::MAINTENANCE_RETRY_NS),
                )));
            }
        }
        let stage = std::mem::replace(&mut fetch.stage, FetchStage::fresh());
        if let FetchStage::Files(gathering) = stage {
            fetch.stage = FetchStage::Writing(gathering);
        }
        FetchStep::Continues(NextRun::Wait(None))
    }

    /// Advances the group's fetch after one of its files has become durable.
    pub(crate) fn fetched<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        archived_log: &mut ArchivedLogs,
        name: Name,
        contents: Contents,
        now: Time,
    ) {
        let slot = context.groups.slot_of(name.group);
        let mut list = std::mem::take(&mut self.fetches.list);
        let found = list.iter_mut().find(|fetch| Some(fetch.slot) == slot);
        if let Some(fetch) = found {
            fetch.progress_at = now;
            self.have_file(context, archived_log, fetch, name, contents, now);
        }
        self.fetches.list = list;
    }

    fn have_file<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        archived_log: &mut ArchivedLogs,
        fetch: &mut Fetch,
        name: Name,
        contents: Contents,
        now: Time,
    ) {
        let files = &mut context.groups[fetch.slot].files;
        match &mut fetch.stage {
            FetchStage::Files(gathering) => {
                let is_it = |inward: &mut IncomingFile| inward.name == name && inward.is_whole;
                let Some(inward) = gathering.inward.take_if(is_it) else {
                    return;
                };
                files.strays.insert(name, inward.file);
                gathering.missing.pop_front();
                if name.kind == FileKind::Chapter && files.lacks_chapters() {
                    context.metrics.maintenance.chapters_repaired += 1;
                    context.metrics.faults.retain(|fault| fault.name != name);
                }
                if name.kind == FileKind::Snapshot {
                    gathering.snapshot = Some(contents);
                }
            }
            FetchStage::Writing(gathering) if gathering.manifest.name() == name => {
                let stage = std::mem::replace(&mut fetch.stage, FetchStage::fresh());
                if let FetchStage::Writing(gathering) = stage {
                    self.begin_restore(context, archived_log, fetch, gathering, now);
                }
            }
            _ => {}
        }
    }

    /// Handles a fetched file that could not be written, by fetching it again after a pause.
    pub(crate) fn fetch_failed<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        name: Name,
        now: Time,
    ) {
        context.metrics.maintenance.archive_failures += 1;
        let slot = context.groups.slot_of(name.group);
        let mut list = std::mem::take(&mut self.fetches.list);
        if let Some(fetch) = list.iter_mut().find(|fetch| Some(fetch.slot) == slot) {
            let stage = std::mem::replace(&mut fetch.stage, FetchStage::fresh());
            fetch.stage = match stage {
                FetchStage::Files(mut gathering) => {
                    gathering.inward.take_if(|inward| inward.name == name);
                    FetchStage::Files(gathering)
                }
                FetchStage::Writing(gathering) => FetchStage::Files(gathering),
                other => other,
            };
            fetch.progress_at = now;
            fetch.pause(now);
        }
        self.fetches.list = list;
    }
}

/// Fills the window of requests for a file's pieces. `request` sends one, and returns its id. Returns the time at which
/// the rate limit allows the next request, if the limit has delayed a request.
fn request_pieces<'a, I: Interfaces>(
    context: &mut Context<'a, I>,
    inward: &mut IncomingFile,
    now: Time,
    mut request: impl FnMut(&mut Context<'a, I>, u64, usize) -> Option<u64>,
) -> Option<Time> {
    while inward.requested.len() < limits::FETCH_WINDOW
        && inward.requested_upto < inward.file.length
    {
        let left = inward.file.length - inward.requested_upto;
        let bytes = left.min(limits::FETCH_PIECE_BYTES as u64);
        if let Err(at) = context.cluster.peer_fetch.bucket.take(bytes, now.0) {
            return Some(Time(at));
        }
        let bytes = usize::try_from(bytes).expect("a piece is small");
        let Some(id) = request(context, inward.requested_upto, bytes) else {
            break;
        };
        inward.requested.push_back(Piece {
            id,
            bytes,
            got: None,
        });
        inward.requested_upto += bytes as u64;
    }
    None
}
