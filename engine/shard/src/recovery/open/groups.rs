//! Restores each group from its records in the log and its files in the archive (the core's local file
//! store). Those files are snapshots and their *chapters*, which hold the finished parts of the state.
//!
//! A snapshot with a damaged chapter cannot be loaded, although the log continues from it. The
//! group then rebuilds its state from an older snapshot, if the log reaches back that far.
//! Otherwise the replica keeps its log and its vote, and applies nothing until the chapter has been
//! fetched from a peer. The operator's flag `--accept-loss` changes none of this, because a
//! starting node cannot know whether another node or a store has the chapter.

use std::collections::BTreeMap;

use machine::ids::{EntryId, GroupId, Index, Time};
use machine::state_machine::StateMachine;
use raft::config::{Config, Damage};
use raft::membership::Membership;
use raft::raft::Raft;
use rustc_hash::FxHashMap;
use wal::archive::{Archive, Name};
use wal::marks::GroupMark;
use wal::{Device, Lost, Opening, Options, OwnedRecord, ReadError, Visit, Wal};

use super::OpenError;
use super::adoption::Adoption;
use crate::group::absence::Presence;
use crate::group::fault::Fault;
use crate::group::group_files::GroupFiles;
use crate::group::hard_state::Base;
use crate::group::manifest::Manifest;
use crate::group::replay_time::ReplayTime;
use crate::group::replica::Replica;
use crate::group::splitting;
use crate::group::window::Window;
use crate::limits;
use crate::log_space::gap_repair::GapRepairs;
use crate::mutants::{Mutant, is_planted};
use crate::recovery::losses::Losses;
use crate::recovery::open::later_groups;
use crate::recovery::recover::{self, Overtaken, Recovering, Recovery};
use crate::setup::{Accepting, Setup};
use crate::snapshot::restoring;

/// The open log and the replicas that were restored from it and from the archive.
pub(super) struct Recovered<D: Device> {
    pub(super) wal: Wal<D>,
    pub(super) opening: Opening,
    /// The log sequence number of the last record that was found in the log.
    pub(super) found_upto: u64,
    /// The repairs for replicas that lost entries and know where their logs ended.
    pub(super) gap_repairs: GapRepairs,
    pub(super) replicas: Vec<Replica>,
    pub(super) slots: FxHashMap<GroupId, u32>,
    pub(super) faults: Vec<Fault>,
}

/// The visitor that receives the log's records during the replay.
struct Replay<'a> {
    recovery: &'a mut Recovery,
    setup: &'a Setup,
    machine: &'a mut dyn FnMut(GroupId) -> Box<dyn StateMachine>,
    adoption: &'a mut Adoption,
    archive: &'a mut dyn Archive,
    has_read: &'a mut dyn FnMut(u64),
}

impl Visit for Replay<'_> {
    fn shown(&mut self, recovered: &wal::Recovered<'_>) {
        let group = GroupId(recovered.record.group);
        if self.recovery.machine_mut(group).is_none() && later_groups::may_have(&recovered.record) {
            for group in later_groups::up_to(self.setup, group.0) {
                self.recovery.add_group(group, || (self.machine)(group));
            }
        }
        self.recovery.shown(recovered);
        if let Some(machine) = self.recovery.machine_mut(group) {
            self.adoption.go_on(group, machine, self.archive);
        }
        (self.has_read)(recovered.record.payload.len() as u64);
    }

    fn lost(&mut self, lost: Lost) {
        self.recovery.lost(lost);
    }
}

/// Loads each group's newest valid snapshot and then replays the log. Reports the bytes that it
/// reads to `has_read`.
pub(super) fn recover<D: Device>(
    Accepting {
        setup, accepted, ..
    }: &Accepting,
    device: D,
    archive: &mut dyn Archive,
    options: Options,
    machine: &mut impl FnMut(GroupId) -> Box<dyn StateMachine>,
    now: Time,
    has_read: &mut dyn FnMut(u64),
) -> Result<Recovered<D>, OpenError> {
    let machine = &mut |group| assigned(machine(group), group, setup);
    let (mut faults, mut replicas, mut gap_repairs) = (vec![], vec![], GapRepairs::default());
    let found = snapshots(setup, archive, machine, &mut faults, has_read)?;
    let (mut recovery, mut adoption, mut states) = begin(found, machine);
    let mut replay = Replay {
        recovery: &mut recovery,
        setup,
        machine,
        adoption: &mut adoption,
        archive,
        has_read,
    };
    let (mut wal, opening) = Wal::open_with(device, options, now.0, &mut replay)?;
    let (found_upto, lacks_end) = (wal.appended().0, recovery.lacks_end());
    for (group, recovering) in recovery.finish()? {
        let state = states
            .remove(&group)
            .map(|it| (it.files, it.unread, it.incomplete));
        let (mut files, unread, incomplete) = state.unwrap_or_default();
        can_do_without(unread.as_ref(), recovering.hard_state.base)?;
        let mut recovering = if recovering.is_vacant {
            adoption.forget(group);
            faults.retain(|fault| fault.name.group != group.0);
            vacant(&mut wal, group, &recovering, machine(group), &mut files)
        } else if let Some(incomplete) = incomplete {
            incomplete.rebuild_or_adopt(&mut wal, recovering, &mut files, now)?
        } else if recovering.is_doubtful() {
            adoption.forget(group);
            let anew = from_snapshot(machine(group), &files, archive, has_read)?;
            begin_again(&mut wal, group, &recovering, anew, now)?
        } else {
            recovering
        };
        let slot = replicas.len();
        let (watermark, is_later) = (wal.marked(slot, group.0), group.0 >= setup.groups);
        compare_with_watermark(&mut recovering, watermark, &opening, is_later, lacks_end);
        if is_later {
            later_groups::found(&mut recovering, files.manifest.as_ref());
        }
        files.recovered(&recovering.receipts);
        let (wal, repairs) = (&mut wal, &mut gap_repairs);
        let mut replica = finish(setup, slot, group, recovering, wal, repairs, now)?;
        (replica.is_void, replica.files) = (files.lacks_chapters(), files);
        adoption.record(&mut replica);
        if accepted.covers(group) && has_unusable_files(&replica, &faults) {
            set_aside_strays(&mut replica.files, archive)?;
        }
        replicas.push(replica);
    }
    Ok(Recovered {
        wal,
        opening,
        found_upto,
        gap_repairs,
        slots: replicas.iter().map(|one| one.group).zip(0..).collect(),
        replicas,
        faults,
    })
}

/// Builds the replica of a group whose log was replayed, and begins to repair the entries that it has lost.
fn finish<D: Device>(
    setup: &Setup,
    slot: usize,
    group: GroupId,
    mut recovering: Recovering,
    wal: &mut Wal<D>,
    gap_repairs: &mut GapRepairs,
    now: Time,
) -> Result<Replica, OpenError> {
    give_up(wal, group, recovering.overtaken());
    recovering.is_told(setup.is_rejoining, false);
    let trusts_log = !recovering.is_ambiguous;
    let replay = ReplayTime::after_replay(recovering.replayed_bytes);
    let held = wal.entries(group.0).map(|(first, _)| Index(first));
    let mut replica = restore(
        setup,
        &setup.membership()?,
        group,
        recovering,
        held,
        wal.again_room(),
        now,
    )?;
    replica.replay = replay;
    if let Some(lost_end) = end_to_repair(&mut replica, wal, trusts_log) {
        gap_repairs.begin(slot as u32, lost_end, trusts_log);
    }
    Ok(replica)
}

/// Discards the replayed state of a vacant replica (one whose group lives on other nodes), except for
/// its term and vote. Its files stay until the group's voters have again confirmed that they have
/// complete copies.
fn vacant<D: Device>(
    wal: &mut Wal<D>,
    group: GroupId,
    found: &Recovering,
    empty: Box<dyn StateMachine>,
    files: &mut GroupFiles,
) -> Recovering {
    wal.restart(group.0);
    files.detach_state(group.0);
    let mut vacant = Recovering::begin(empty, None);
    vacant.hard_state.state = found.hard_state.state;
    (vacant.hard_state.damage, vacant.damage) = (Damage::Votes, Damage::Votes);
    vacant.is_vacant = true;
    vacant
}

/// Compares a group's replayed log with its watermark, which records how far that log was durable. A
/// watermark that may be outdated can prove a loss, but not its extent.
fn compare_with_watermark(
    recovering: &mut Recovering,
    watermark: Option<GroupMark>,
    opening: &Opening,
    is_later: bool,
    lacks_end: bool,
) {
    match watermark {
        Some(outdated) if !opening.is_marked => {
            let has_lost = recovering.lacks_hard_state_of(&outdated, is_later);
            recovering.compare(None, lacks_end || has_lost);
        }
        _ => recovering.compare(watermark.as_ref(), lacks_end),
    }
}

/// The files that were found for one group, kept while the log is replayed.
struct State {
    files: GroupFiles,
    unread: Option<(u64, Fault)>,
    incomplete: Option<Incomplete>,
}

/// A group's newest snapshot, which cannot be loaded because some of its chapters are damaged.
struct Incomplete {
    manifest: Manifest,
    /// The state machine with the newest state that could be loaded, which may be the empty state.
    older: Box<dyn StateMachine>,
}

/// Chooses for each group the snapshot on top of which its log is replayed.
fn begin(
    found: BTreeMap<GroupId, restoring::Restored>,
    machine: &mut impl FnMut(GroupId) -> Box<dyn StateMachine>,
) -> (Recovery, Adoption, BTreeMap<GroupId, State>) {
    let (mut machines, mut states) = (Vec::new(), BTreeMap::new());
    for (group, mut one) in found {
        let manifest = (one.incomplete).filter(|_| !is_planted(Mutant::StartRemovesSnapshot));
        let incomplete = manifest.map(|manifest| Incomplete {
            manifest,
            older: std::mem::replace(&mut one.machine, machine(group)),
        });
        machines.push((group, one.machine));
        let state = State {
            files: one.group_files,
            unread: one.unread,
            incomplete,
        };
        states.insert(group, state);
    }
    let mut recovery = Recovery::new(machines.into_iter().map(|(group, machine)| {
        let state = &states[&group];
        let incomplete = state.incomplete.as_ref().map(|one| &one.manifest);
        (group, machine, incomplete.or(state.files.manifest.as_ref()))
    }));
    let mut adoption = Adoption::of(states.iter().map(|(group, one)| (group, &one.files)));
    for (group, _) in states.iter().filter(|(_, one)| one.incomplete.is_some()) {
        recovery.keep_unapplied(*group);
        adoption.forget(*group);
    }
    (recovery, adoption, states)
}

impl Incomplete {
    /// Handles a newest snapshot that has damaged chapters. If the log covers the range from the
    /// older snapshot to this incomplete one, rebuilds the state by replaying it. Otherwise adopts
    /// the incomplete snapshot, whose chapters must then be fetched. `unapplied` is the log as it
    /// was read on top of the incomplete snapshot.
    fn rebuild_or_adopt<D: Device>(
        self,
        wal: &mut Wal<D>,
        unapplied: Recovering,
        files: &mut GroupFiles,
        now: Time,
    ) -> Result<Recovering, OpenError> {
        let (group, last) = (GroupId(self.manifest.group), self.manifest.last);
        let needed = files.snapshot_index().next().0;
        if wal
            .entries(group.0)
            .is_some_and(|(first, _)| first <= needed)
        {
            let older = Recovering::begin(self.older, files.manifest.as_ref());
            let rebuilt = begin_again(wal, group, &unapplied, older, now)?;
            let mut tail = rebuilt.tail.iter();
            let has_last = tail.any(|entry| (entry.index, entry.term) == (last.index, last.term));
            if has_last || rebuilt.applied().index >= last.index {
                return Ok(rebuilt);
            }
        }
        files.adopt_incomplete(self.manifest);
        Ok(unapplied)
    }
}

/// Returns whether a replica has damaged files. The result is false while the replica has no valid state, because it
/// then only waits for the chapters of its snapshot.
fn has_unusable_files(replica: &Replica, faults: &[Fault]) -> bool {
    !replica.is_void && (faults.iter()).any(|fault| fault.name.group == replica.group.0)
}

/// Moves a group's unused files out of the archive after an operator has accepted its loss of data.
///
/// Otherwise the group would later overwrite these files, or mistake them for current files at a later start.
fn set_aside_strays(files: &mut GroupFiles, archive: &mut dyn Archive) -> Result<(), OpenError> {
    let mut strays = std::mem::take(&mut files.strays).into_keys();
    Ok(strays.try_for_each(|name| archive.set_aside_now(name))?)
}

fn assigned(
    mut machine: Box<dyn StateMachine>,
    group: GroupId,
    setup: &Setup,
) -> Box<dyn StateMachine> {
    machine.hooks_mut().assign_group(group.0, setup.groups);
    machine
}

/// Returns the last entry that the log had before a loss, if the replica knows it and has to
/// recover entries up to it.
fn end_to_repair<D: Device>(
    replica: &mut Replica,
    wal: &Wal<D>,
    trusts_log: bool,
) -> Option<EntryId> {
    let lost_end = replica.raft.last_known_id();
    if !replica.raft.knows_lost_end() || lost_end <= replica.raft.last_id() {
        return None;
    }
    // An entry from a leader supersedes everything after the loss, and is written only after the hard state records the
    // loss. So no leader has overwritten the log if no loss is recorded yet, or if the log still ends where it did
    // before.
    let end = wal
        .entries(replica.group.0)
        .map(|(first, count)| first + count - 1);
    if replica.marked == Damage::None || trusts_log && end == Some(lost_end.index.0) {
        replica.raft.set_log_untouched();
    }
    Some(lost_end)
}

/// Loads the group's snapshot into a new state machine, in order to replay the log a second time.
fn from_snapshot(
    mut machine: Box<dyn StateMachine>,
    files: &GroupFiles,
    archive: &mut dyn Archive,
    has_read: &mut dyn FnMut(u64),
) -> Result<Recovering, OpenError> {
    if let Some(manifest) = &files.manifest {
        let restored = restoring::restore_one(archive, manifest, &mut machine, has_read);
        restored.map_err(OpenError::Changed)?;
    }
    Ok(Recovering::begin(machine, files.manifest.as_ref()))
}

/// Replays a group's log a second time, because the result of the first replay cannot be used. The
/// parameter `anew` is the freshly restored snapshot on which the second replay starts.
fn begin_again<D: Device>(
    wal: &mut Wal<D>,
    group: GroupId,
    before: &Recovering,
    mut anew: Recovering,
    now: Time,
) -> Result<Recovering, OpenError> {
    // Release only the superseded prefix, because the end of the log is not known until it has been
    // read again.
    give_up(wal, group, before.overtaken_upto().map(Overtaken::Upto));
    let found = read_again(wal, group, before.first_lost(), &mut anew, now)?;
    anew.damage = recover::worse(before.damage, found);
    (anew.hard_state, anew.is_ambiguous) = (before.hard_state, before.is_ambiguous);
    anew.take_end_of(before);
    Ok(anew)
}

/// Fails if a snapshot with an unsupported format version is needed. Such a snapshot may be ignored only if the log
/// still has the entries that it covers.
fn can_do_without(unread: Option<&(u64, Fault)>, base: Option<Base>) -> Result<(), OpenError> {
    match (unread, base) {
        (Some((index, fault)), Some(base)) if base.last.index.0 >= *index => {
            Err(OpenError::Version(*fault))
        }
        _ => Ok(()),
    }
}

/// Loads the newest valid snapshot of each group into a new state machine.
fn snapshots(
    setup: &Setup,
    archive: &mut dyn Archive,
    machine: &mut impl FnMut(GroupId) -> Box<dyn StateMachine>,
    faults: &mut Vec<Fault>,
    has_read: &mut dyn FnMut(u64),
) -> Result<BTreeMap<GroupId, restoring::Restored>, OpenError> {
    let files = later_groups::files_with_offers(archive)?;
    // A split-off group may have chapters and no manifest, if its first fetch was interrupted.
    let last = files.iter().map(|(name, _)| name.group).max();
    let mut found = BTreeMap::new();
    for group in later_groups::up_to(setup, last.unwrap_or(0)) {
        let names = files.iter().map(|(name, _)| *name);
        let of_group: Vec<Name> = names.filter(|name| name.group == group.0).collect();
        let make = &mut || machine(group);
        let one = restoring::restore(archive, &of_group, make, faults, has_read);
        let one = one.map_err(OpenError::Changed)?;
        if let Some(reason) = one.machine.hooks().health.failure() {
            return Err(OpenError::Machine(group.0, reason.to_owned()));
        }
        found.insert(group, one);
    }
    Ok(found)
}

/// Releases from the log the entries that a snapshot has superseded, so that they are not read again.
fn give_up<D: Device>(wal: &mut Wal<D>, group: GroupId, overtaken: Option<Overtaken>) {
    match overtaken {
        None => {}
        Some(Overtaken::Upto(upto)) => wal.release(group.0, upto.0),
        Some(Overtaken::All) => wal.restart(group.0),
    }
}

/// Replays a group's entries from the log, and stops before the index `lost` or at the first
/// unreadable entry. Returns `Damage::Entries` if an entry that is needed was unreadable.
fn read_again<D: Device>(
    wal: &mut Wal<D>,
    group: GroupId,
    lost: Option<Index>,
    recovering: &mut Recovering,
    now: Time,
) -> Result<Damage, OpenError> {
    let Some((first, count)) = wal.entries(group.0) else {
        return Ok(Damage::None);
    };
    let end = first + count;
    let (mut next, mut end) = (first, lost.map_or(end, |lost| end.min(lost.0)));
    let (mut found, mut span) = (Damage::None, count);
    let mut now = now.0;
    while next < end {
        let records = match read_on(wal, group, next, end.min(next + span) - 1, &mut now) {
            Ok(records) => records,
            Err(ReadError::Damaged { index, .. }) if (next..end).contains(&index) => {
                if recovering.is_covered(index) {
                    // The snapshot covers the damaged entry, so the log can begin after it.
                    next = index + 1;
                } else {
                    (found, end) = (Damage::Entries, index);
                }
                continue;
            }
            Err(error @ ReadError::Device(cause)) if cause.shortage().is_some() => {
                return Err(error.into());
            }
            // The error does not say which entry is unreadable, so read the entries one by one.
            Err(ReadError::Device(_)) if span > 1 => {
                span = 1;
                continue;
            }
            Err(ReadError::Device(_)) => return Ok(Damage::Entries),
            Err(error) => return Err(error.into()),
        };
        next += records.len() as u64;
        for record in &records {
            recovering.take(group, &record.lent(), &mut Losses::default())?;
        }
    }
    Ok(found)
}

/// Reads the entries `first..=last` from the log and blocks until they arrive. Advances `now` while
/// it waits.
fn read_on<D: Device>(
    wal: &mut Wal<D>,
    group: GroupId,
    first: u64,
    last: u64,
    now: &mut u64,
) -> Result<Vec<OwnedRecord>, ReadError> {
    wal.read(group.0, first, last, limits::CATCH_UP_BYTES, 0)?;
    loop {
        wal.submit(*now);
        wal.poll(*now);
        if let Some((_, records)) = wal.next_read() {
            return records;
        }
        // A real device ignores this time, but a simulated one needs it to make progress.
        *now += 1_000;
    }
}

/// Builds a group's replica and its Raft instance from the result of the replay.
/// `held` is the index of the group's first entry in the log, and `again_room` is [`Wal::again_room`].
pub(super) fn restore(
    setup: &Setup,
    founding: &Membership,
    group: GroupId,
    mut recovering: Recovering,
    held: Option<Index>,
    again_room: usize,
    now: Time,
) -> Result<Replica, OpenError> {
    let restored = recovering.restored(founding, held);
    let applied = restored.applied;
    let (recorded, base) = (restored.hard_state, recovering.hard_state.base);
    let marked = recovering.hard_state.damage;
    let defaults = Config::of(setup.node);
    let config = Config {
        election_timeout: setup.election_timeout,
        // A group's uncommitted entries must fit into one block, so that they can be moved to the
        // end of the log while the group has no quorum. An eighth is reserved for headers.
        max_uncommitted_bytes: defaults
            .max_uncommitted_bytes
            .min(again_room as u64 / 8 * 7),
        max_append_entries: limits::APPEND_ENTRIES_MAX,
        max_append_bytes: limits::ENVELOPE_BULK_MAX as u64 / 2,
        rank: setup.rank(group),
        ..defaults
    };
    let seed = setup.seed ^ group.0.wrapping_mul(0x9e37_79b9_7f4a_7c15);
    let mut window = Window::starting_at(applied.next());
    let lost_end = recovering.lost_end();
    let is_restated = recovering.is_restated() || recovering.outdates_loss(restored.damage);
    let shown_terms = recovering.take_shown_terms();
    let mut raft = Raft::new(config, restored, seed, now)?;
    splitting::expect_splits(&mut raft, &recovering.tail);
    if splitting::child_at(&recovering.machine, applied).is_some() {
        raft.delay_repair_until(applied.next());
    }
    recovering
        .tail
        .into_iter()
        .for_each(|entry| window.push(entry));
    if let Some(lost_end) = lost_end.filter(|_| raft.damage() == Damage::Entries) {
        raft.set_lost_end(lost_end);
    }
    if is_restated {
        raft.persist_hard_state_again();
    }
    let level = recovering
        .level
        .max(recovering.machine.hooks().health.level());
    let mut replica = Replica::new(group, raft, recovering.machine, window, applied);
    replica.reach(level);
    replica.behind_loss = recovering.behind_loss.map(Box::new);
    replica.shown_terms = shown_terms;
    replica.is_base_unwritten = recovering.is_base_unwritten;
    if recovering.is_vacant {
        replica.presence = Presence::Vacant;
    }
    (replica.recorded, replica.base, replica.marked) = (recorded, base, marked);
    Ok(replica)
}
