//! Finds and builds the replicas of *later groups*, which were split off other groups and are therefore
//! not in the cluster's initial layout.

use machine::ids::{GroupId, Time};
use machine::ownership::SPLITS_MAX;
use machine::state_machine::StateMachine;
use raft::config::Damage;
use raft::membership::Membership;
use wal::archive::{Archive, ArchiveError, FileKind, Name};
use wal::{Kind, Record};

use crate::group::hard_state::{Base, HardStateRecord};
use crate::group::manifest::Manifest;
use crate::group::replica::Replica;
use crate::group::splitting::FIRST_ENTRY;
use crate::recovery::open::groups::restore;
use crate::recovery::recover::Recovering;
use crate::setup::Setup;

/// Returns this core's groups up to the group `last`. The result always includes the core's groups from the initial
/// layout.
pub(super) fn up_to(setup: &Setup, last: u64) -> impl Iterator<Item = GroupId> + use<> {
    let groups = last
        .saturating_add(1)
        .clamp(setup.groups, setup.groups + SPLITS_MAX);
    net::placement::groups_of(setup.core, setup.cores, groups).map(GroupId)
}

/// Adopts the files that a parent group offered to a newly split-off group before the node stopped.
/// Returns the names of all files in the local file archive.
pub(super) fn files_with_offers(
    archive: &mut dyn Archive,
) -> Result<Vec<(Name, u64)>, ArchiveError> {
    let mut files = archive.list_now()?;
    for group in archive.heirs_now() {
        let has_state = files
            .iter()
            .any(|(name, _)| (name.group, name.kind) == (group, FileKind::Manifest));
        archive.inherit_now(group, !has_state)?;
        files = archive.list_now()?;
    }
    Ok(files)
}

/// Returns whether a record can belong to a group that was split off another, and thus began with a snapshot.
///
/// The first records of a group from the initial layout fail this test, so a log that was written under another cluster
/// layout is still detected.
pub(super) fn may_have(record: &Record<'_>) -> bool {
    let is_later = |state: HardStateRecord| state.base.is_some() || state.damage != Damage::None;
    match record.kind {
        Kind::Entry => record.index > FIRST_ENTRY.index.0,
        Kind::Meta => HardStateRecord::parse(record.head).is_ok_and(is_later),
    }
}

/// Gives a split-off group its first hard state, unless the log already has one that names a snapshot.
///
/// If the replica lacks the snapshot that it should inherit from the parent group, it counts as damaged, because this
/// node may have voted in the group before.
pub(super) fn found(recovering: &mut Recovering, manifest: Option<&Manifest>) {
    let hard_state = &mut recovering.hard_state;
    match manifest.filter(|manifest| manifest.last == FIRST_ENTRY) {
        _ if hard_state.base.is_some() => return,
        Some(manifest) => {
            hard_state.state.term = hard_state.state.term.max(FIRST_ENTRY.term);
            hard_state.base = Some(Base {
                last: FIRST_ENTRY,
                digest: manifest.encode().1,
                is_fetched: false,
            });
        }
        None if hard_state.damage == Damage::Entries => return,
        None => recovering.damage = Damage::Votes,
    }
    recovering.is_restated = true;
}

/// Builds the replica of a group that is added to a running shard. Its state machine is still empty.
pub(super) fn replica(
    setup: &Setup,
    founding: &Membership,
    group: GroupId,
    machine: Box<dyn StateMachine>,
    manifest: Option<Manifest>,
    again_room: usize,
    now: Time,
) -> Replica {
    let mut recovering = Recovering::begin(machine, manifest.as_ref());
    found(&mut recovering, manifest.as_ref());
    let replica = restore(setup, founding, group, recovering, None, again_room, now);
    let mut replica = replica.expect("an empty log is valid");
    (replica.led_since, replica.damaged_since) = (now, now);
    if let Some(manifest) = manifest {
        replica.files.strays.extend(manifest.files());
        replica.files.adopt_incomplete(manifest);
        replica.files.recovered(&[]);
        replica.is_void = true;
    }
    replica
}
