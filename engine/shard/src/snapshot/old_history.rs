//! Carries out the commands with which state machines manage their old history ([`machine::old_history`]), meaning the
//! past rows that are not kept in memory.
//!
//! The commands go to the local file archive, the object store client and the peers.
//!
//! - Every command gets one answer, unless its state machine was restored meanwhile.
//! - The files are named like the chapter files of a snapshot. Each new file is *retired* at once,
//!   which keeps it readable but omits it from the archive's listing at startup.

use std::collections::{BTreeMap, BTreeSet, VecDeque};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use bytes::Bytes;
use machine::ids::GroupId;
use machine::ids::Time;
use machine::levels::LEVEL_MIN;
use machine::old_history::{Conditions, FileAnswer, FileError, FileOrder, PEER_READ_BYTES, Source};
use net::fetch::{PartHead, PartStatus};
use raft::effects::Role;
use wal::archive::{ArchiveError, FileKind, Name};

use crate::context::{Context, Interfaces};
use crate::group::chapter_list::ChapterList;
use crate::group::manifest::chapter_name;
use crate::group::replica::Replica;
use crate::limits;
use crate::log_archive::offload::Offloading;
use crate::log_archive::orders::Order;
use crate::peers::request_kinds::kind_number;
use crate::turn::prefetch;

/// The bit that marks the token of an archive read as belonging to old history.
pub(crate) const READ_BIT: u64 = 1 << 57;

/// The flag bit in the token of an object store read which shows that a snapshot fetch issued the read. The ids of
/// requests to peers never have this bit.
const FETCH_BIT: u64 = 1 << 63;

/// The bytes of old history that a node reads back from the object store for verification, per period of the store
/// maintenance.
const STORE_SCRUB_BYTES: u64 = 32 << 20;

const _: () = assert!(PEER_READ_BYTES <= limits::FETCH_PIECE_BYTES);

/// The state machine that waits for an answer.
#[derive(Clone, Copy)]
struct Requester {
    slot: u32,
    /// The value of `Replica::restores` when the command was given, to detect a replaced state.
    restores: u64,
    /// The state machine's own token.
    token: u64,
}

/// The commands of one shard's state machines that are in progress.
#[derive(Default)]
pub(crate) struct OldHistories {
    /// The groups whose state machines may have new commands.
    pub(crate) due: BTreeSet<u32>,
    /// The groups whose indexing of old history lags, so that the archive's writes are urgent.
    pub(crate) late: BTreeSet<u32>,
    /// True if a replica may be missing old history that the object store does not have either.
    pub(crate) is_lacking: bool,
    pub(crate) disk_bytes_max: Option<u64>,
    /// The highest number of groups that any core of the node knows. Each core learns only of the splits that add a
    /// group to that core, so its own count would give it too large a share of the disk.
    pub(crate) group_count: Arc<AtomicU64>,
    scrub_bytes_per_second: u64,
    requesters: BTreeMap<u64, Requester>,
    last_token: u64,
    /// The reads that the archive has not accepted yet: token, file, offset and length.
    reads: VecDeque<(u64, Name, u64, usize)>,
    /// The token of each file that is being written, in the order of the commands.
    writes: Vec<(Name, u64)>,
    /// The token and the time of each request to a peer, by the request's id.
    of_peers: BTreeMap<u64, (u64, Time)>,
    answers: Vec<(u64, FileAnswer)>,
    pub(super) answers_for_fetches: Vec<(u64, FileAnswer)>,
}

/// Returns whether a replica depends on its peers for some of its old history.
pub(crate) fn lacks_rows(replica: &Replica) -> bool {
    replica.files.chapters.listed().0 > 0
        && (replica.machine.old_history()).is_some_and(|old| old.report().lacks_rows)
}

/// Returns the cluster's number if this replica must record the *origin*: when, and in which cluster, the current fork
/// of the cluster's history (its *timeline*) began. Only group 0 records the origin.
fn origin_in(offloading: &Offloading, replica: &Replica) -> Option<u64> {
    (offloading.cluster).filter(|_| replica.group.0 == 0 && replica.level >= LEVEL_MIN)
}

/// Returns the number of the first chapter that one of the replica's snapshots needs.
fn needed_chapter(replica: &Replica) -> u64 {
    let is_kept =
        |(index, _): &&(u64, u64)| replica.files.retired.iter().any(|one| one.0 == *index);
    let older = replica
        .first_chapters
        .iter()
        .filter(is_kept)
        .map(|(_, first)| *first);
    older.fold(replica.files.chapters.listed().0, u64::min)
}

fn read_store(
    offloading: &mut Offloading,
    token: u64,
    store: Source,
    name: Name,
    offset: u64,
    bytes: usize,
) {
    let read = Order::ReadOld {
        token,
        is_previous: store == Source::PreviousStore,
        file: name.number,
        offset,
        bytes,
    };
    offloading.send_command(name.group, read);
}

impl OldHistories {
    pub(crate) fn new(scrub_bytes_per_second: u64) -> Self {
        Self {
            scrub_bytes_per_second,
            ..Self::default()
        }
    }

    pub(crate) fn is_writing(&self, group: GroupId) -> bool {
        self.writes.iter().any(|(name, _)| name.group == group.0)
    }

    pub(crate) fn is_idle(&self) -> bool {
        self.due.is_empty() && self.requesters.is_empty()
    }

    /// Schedules a check of every group that has chapters, and gives up requests that no peer
    /// answers. With a store, group 0 is checked too, because it may have to record where the
    /// cluster's timeline began.
    pub(crate) fn tick<I: Interfaces>(
        &mut self,
        context: &Context<'_, I>,
        offloading: &Offloading,
        now: Time,
    ) {
        let has_history = |replica: &Replica| {
            replica.machine.old_history().is_some_and(|old| {
                let has_origin = |cluster| old.report().origin.is_some_and(|it| it.0 == cluster);
                !replica.files.chapters.is_empty()
                    || origin_in(offloading, replica).is_some_and(|cluster| !has_origin(cluster))
            })
        };
        let replicas = (0..).zip(&context.groups.replicas);
        let due = replicas.filter(|(_, replica)| has_history(replica));
        self.due.extend(due.map(|(slot, _)| slot));
        let is_lost =
            |_: &u64, (_, at): &mut (u64, Time)| now.since(*at) > context.setup.patience();
        let lost = self.of_peers.extract_if(.., is_lost);
        self.answers
            .extend(lost.map(|(_, (token, _))| (token, Err(FileError::Failed))));
    }

    /// Delivers the answers, and submits the new commands. Returns true if a waiting read or prefetch may be able to
    /// continue.
    pub(crate) fn advance<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        offloading: &mut Offloading,
        now: Time,
    ) -> bool {
        let for_fetches =
            (offloading.old_answers).extract_if(.., |(token, _)| *token & FETCH_BIT != 0);
        self.answers_for_fetches.extend(for_fetches);
        self.answers.append(&mut offloading.old_answers);
        let has_news = !self.answers.is_empty() || !self.due.is_empty();
        let mut commands = Vec::new();
        while !self.answers.is_empty() || !self.due.is_empty() {
            self.deliver(&mut context.groups.replicas);
            while let Some(slot) = self.due.pop_first() {
                let conditions = self.conditions(context, offloading, slot, now);
                let replica = &mut context.groups[slot];
                offloading.report_splits(replica);
                let old = replica.machine.old_history_mut();
                let Some(old) = old.filter(|_| !replica.is_void) else {
                    continue;
                };
                old.advance(&conditions, &mut commands);
                match old.report().is_late {
                    true => self.late.insert(slot),
                    false => self.late.remove(&slot),
                };
                if prefetch::is_due(replica) {
                    context.turn.prefetching.insert(slot);
                }
                let (restores, group) = (replica.restores, replica.group.0);
                for (token, file, command) in commands.drain(..) {
                    self.last_token += 1;
                    let requester = Requester {
                        slot,
                        restores,
                        token,
                    };
                    self.requesters.insert(self.last_token, requester);
                    let name = chapter_name(group, file);
                    self.submit(context, offloading, slot, name, command, now);
                }
            }
        }
        while let Some(&(token, name, offset, bytes)) = self.reads.front()
            && (context.io.archive).read_some(now.0, name, offset, bytes, READ_BIT | token)
        {
            self.reads.pop_front();
        }
        has_news
    }

    fn deliver(&mut self, replicas: &mut [Replica]) {
        for (token, answer) in self.answers.drain(..) {
            if let Some(requester) = self.requesters.remove(&token)
                && let replica = &mut replicas[requester.slot as usize]
                && replica.restores == requester.restores
                && let Some(old) = replica.machine.old_history_mut()
            {
                old.answer(requester.token, answer);
                self.due.insert(requester.slot);
            }
        }
    }

    fn conditions<I: Interfaces>(
        &self,
        context: &Context<'_, I>,
        offloading: &Offloading,
        slot: u32,
        now: Time,
    ) -> Conditions {
        let replica = &context.groups[slot];
        let mut conditions = Conditions::default();
        let leads = |term| (replica.raft.role(), replica.raft.term()) == (Role::Leader, term);
        let led = offloading
            .led
            .get(&slot)
            .filter(|led| leads(led.term) && led.has_passed());
        conditions.now = now.0;
        conditions.peers = context.cluster.peers.connected(replica.group).count();
        conditions.has_store = offloading.takes_commands();
        conditions.has_previous_store = offloading
            .store()
            .is_some_and(|store| store.has_previous_store());
        conditions.may_upload = led.is_some() && context.cluster.may_upload(&replica.machine);
        let on_node = |held: u64| held.max(1) * u64::from(context.setup.cores);
        if self.group_count.load(Ordering::Relaxed) < context.setup.groups {
            self.group_count
                .fetch_max(context.setup.groups, Ordering::Relaxed);
        }
        let all = self.group_count.load(Ordering::Relaxed);
        let groups = context.cluster.groups_held.map_or(all, on_node);
        conditions.disk_bytes_max = self.disk_bytes_max.map(|bytes| bytes / groups);
        conditions.scrub_bytes_per_second =
            self.scrub_bytes_per_second / context.groups.replicas.len() as u64;
        conditions.needed_chapter = needed_chapter(replica);
        let others = (context.cluster.peers.running(replica.group))
            .filter(|peer| peer.node != context.setup.node);
        conditions.absent_peers = others.filter(|peer| peer.connection.is_none()).count();
        conditions.doubts_store = offloading.doubts_store();
        conditions.may_repair =
            offloading.standing.is_own && context.cluster.may_upload(&replica.machine);
        conditions.store_scrub_every =
            (offloading.standing.chores_every).saturating_mul(1_000_000_000);
        conditions.store_scrub_bytes = STORE_SCRUB_BYTES / context.setup.groups;
        conditions.origin_in = origin_in(offloading, replica);
        conditions
    }

    /// Begins the command with the token `last_token`.
    fn submit<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        offloading: &mut Offloading,
        slot: u32,
        name: Name,
        command: FileOrder,
        now: Time,
    ) {
        let (token, file) = (self.last_token, name.number);
        match command {
            FileOrder::Read {
                source,
                offset,
                bytes,
            } => match source {
                Source::Disk => self.reads.push_back((token, name, offset, bytes)),
                Source::Peer(nth) => {
                    let peer = context
                        .cluster
                        .peers
                        .connected(context.groups[slot].group)
                        .nth(nth);
                    let kind = kind_number(FileKind::Chapter);
                    match peer.and_then(|peer| {
                        context.request_part(peer, slot, kind, file, offset, bytes)
                    }) {
                        Some(id) => _ = self.of_peers.insert(id, (token, now)),
                        None => self.answers.push((token, Err(FileError::Failed))),
                    }
                }
                _ => read_store(offloading, token, source, name, offset, bytes),
            },
            FileOrder::Write(mut work) => {
                let maker =
                    move |piece: &mut Vec<u8>| work.next_piece(limits::CHAPTER_PIECE_BYTES, piece);
                context.io.archive.make(now.0, name, Box::new(maker));
                self.writes.push((name, token));
            }
            FileOrder::Remove => {
                context.io.archive.evict(now.0, name);
                self.answers.push((token, Ok(Vec::new())));
            }
            FileOrder::Upload(pieces) => offloading.send_command(
                name.group,
                Order::StoreOld {
                    token,
                    file,
                    pieces,
                },
            ),
            FileOrder::List => offloading.send_command(name.group, Order::ListOld { token, file }),
            _ => self.answers.push((token, Err(FileError::Failed))),
        }
    }

    /// Reads a piece of a chapter from an object store for a snapshot fetch, and returns the token that
    /// its answer will have in `answers_for_fetches`.
    pub(super) fn read_for_fetch(
        &mut self,
        offloading: &mut Offloading,
        store: Source,
        name: Name,
        offset: u64,
        bytes: usize,
    ) -> u64 {
        self.last_token += 1;
        let token = FETCH_BIT | self.last_token;
        read_store(offloading, token, store, name, offset, bytes);
        token
    }

    /// Handles the result of an archive read whose token has [`READ_BIT`].
    pub(crate) fn have_read(&mut self, token: u64, result: Result<Bytes, ArchiveError>) {
        // An unreadable file counts as missing, unless the process lacked a resource to read it.
        let result = result
            .map(Vec::from)
            .map_err(|error| match error.shortage() {
                Some(_) => FileError::Failed,
                None => FileError::Missing,
            });
        self.answers.push((token & !READ_BIT, result));
    }

    /// Handles a finished write. Returns false if the file does not belong to old history.
    pub(crate) fn written<I: Interfaces>(
        &mut self,
        context: &mut Context<'_, I>,
        name: Name,
        is_durable: bool,
        now: Time,
    ) -> bool {
        let Some(at) = self.writes.iter().position(|(own, _)| *own == name) else {
            return false;
        };
        if is_durable {
            context.io.archive.retire(now.0, name);
        }
        let answer = is_durable.then(Vec::new).ok_or(FileError::Failed);
        self.answers.push((self.writes.remove(at).1, answer));
        true
    }

    /// Handles a part of a file from a peer. Returns false if no command has requested it.
    pub(crate) fn part_came(&mut self, head: &PartHead, bulk: &Bytes) -> bool {
        let Some((token, _)) = self.of_peers.remove(&head.id) else {
            return false;
        };
        let answer = match head.status {
            PartStatus::Ok => Ok(bulk.to_vec()),
            PartStatus::Busy => Err(FileError::Failed),
            _ => Err(FileError::Missing),
        };
        self.answers.push((token, answer));
        true
    }
}
