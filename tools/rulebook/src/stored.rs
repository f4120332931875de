//! Reads the versions of the rules and the audit trail that a cluster has stored.

use std::collections::BTreeMap;

use engine::changes::Source;
use engine::{ClientError, GroupId};
use ledger::detail_lookup::DetailKey;
use ledger::directory::Directory;
use ledger::instruction::operation::{GET_RESIDENCY, GET_RULES, GET_TRAIL};
use ledger::pieces::Subject;
use ledger::regime::{RECORD_LOST, RulesState, TrailFilter};
use rules::policy::Policy;
use rules::residency::CopyDemands;
use rules::trail::{Entry, Event, Hash, Record};
use rules::version::Version;
use zerocopy::{FromBytes, IntoBytes};

/// The reason why a cluster's rules or its audit trail could not be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// A request has failed, and can be repeated.
    #[error(transparent)]
    Client(#[from] ClientError),
    /// A group's audit record at this position does not match the hash that the next record stores for it.
    #[error("in group {0}, the record at position {1} has been altered or removed")]
    Tampered(u64, u64),
    /// The audit trail is a valid hash chain, but does not match the checkpoint.
    #[error("the records up to {0} are not those of the checkpoint")]
    NotTheCheckpoint(String),
    /// A group has given an answer that this release of the program cannot read.
    #[error("the answer of group {0} is malformed; use the version that the nodes run")]
    Malformed(u64),
    /// The answer needs a lost audit record of this group. An operator has accepted the loss.
    #[error("the audit records that this needs may be among the old rows which group {0} has lost")]
    Lost(u64),
}

/// A version of the rules that a group has accepted.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Accepted {
    /// The version itself.
    pub version: Version,
    /// The names of the approvers who had signed it.
    pub approved_by: Vec<String>,
}

impl Accepted {
    pub(crate) fn of(event: Event) -> Option<Self> {
        let Event::Version {
            encoded,
            approved_by,
        } = event
        else {
            return None;
        };
        Some(Self {
            version: Version::decode(&encoded)?,
            approved_by,
        })
    }
}

/// Returns the state of a group's rules, and the oldest version whose number is at least the given one. With the number
/// 0, no version is returned.
///
/// # Errors
/// Fails if the group does not answer.
pub fn version(
    source: &mut impl Source,
    group: u64,
    number: u64,
) -> Result<(RulesState, Option<Accepted>), ReadError> {
    let reply = source.query(GroupId(group), GET_RULES, &number.to_le_bytes())?;
    if reply == RECORD_LOST {
        return Err(ReadError::Lost(group));
    }
    let (state, mut rest) =
        RulesState::read_from_prefix(&reply).map_err(|_| ReadError::Malformed(group))?;
    let accepted = Record::take(&mut rest).map(|record| Accepted::of(record.entry()?.event));
    Ok((
        state,
        accepted
            .map(|one| one.ok_or(ReadError::Malformed(group)))
            .transpose()?,
    ))
}

/// Returns the state of the region's rules and its newest version, which group 0 always has.
///
/// # Errors
/// Fails if the group does not answer.
pub fn newest(source: &mut impl Source) -> Result<(RulesState, Option<Accepted>), ReadError> {
    let (state, _) = version(source, 0, 0)?;
    Ok((state, version(source, 0, state.newest.get())?.1))
}

/// Returns the requirements that the region's rules place on any copy of the region's data.
///
/// # Errors
/// Fails if group 0 does not answer.
pub fn copy_demands(source: &mut impl Source) -> Result<CopyDemands, ReadError> {
    let reply = source.query(GroupId(0), GET_RESIDENCY, &[])?;
    CopyDemands::decode(&reply).ok_or(ReadError::Malformed(0))
}

/// The rules that group 0 has in memory.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Active {
    /// The numbers of the versions, and the hash of the newest.
    pub state: RulesState,
    /// The policy in force, followed by the policy that is not yet in force. Either may be absent.
    pub policies: Vec<Policy>,
}

impl Active {
    /// Returns the policy in force.
    #[must_use]
    pub fn in_force(&self) -> Option<&Policy> {
        self.policies.first().filter(|_| self.state.in_force > 0)
    }
}

/// Returns the region's active rules. This needs no old history, so it works while the object store is away.
///
/// # Errors
/// Fails if group 0 does not answer.
pub fn active(source: &mut impl Source) -> Result<Active, ReadError> {
    let body = RulesState::ACTIVE_POLICIES.to_le_bytes();
    let reply = source.query(GroupId(0), GET_RULES, &body)?;
    let (state, mut rest) =
        RulesState::read_from_prefix(&reply).map_err(|_| ReadError::Malformed(0))?;
    let mut policies = Vec::new();
    while let Some((length, after)) = rest.split_first_chunk() {
        let encoded;
        (encoded, rest) = (after.split_at_checked(u32::from_le_bytes(*length) as usize))
            .ok_or(ReadError::Malformed(0))?;
        policies.push(Policy::decode(encoded).ok_or(ReadError::Malformed(0))?);
    }
    Ok(Active { state, policies })
}

/// A record of the audit trail that has been verified.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Recorded {
    /// The group that has made the record.
    pub group: u64,
    /// The number of the record's first row plus 1. It gives the record's position among the group's changes.
    pub position: u64,
    /// The time of the record, in nanoseconds since the Unix epoch.
    pub time: u64,
    /// The version of the rules that checked the event. If the record concerns a version itself, it is that version.
    pub version: u64,
    /// The record's hash.
    pub hash: Hash,
    /// The recorded event, and the client that caused it.
    pub entry: Entry,
}

impl Recorded {
    pub(crate) fn of(group: u64, record: &Record<'_>) -> Result<Self, ReadError> {
        Ok(Self {
            group,
            position: record.head.position.get(),
            time: record.head.time.get(),
            version: record.head.version.get(),
            hash: record.hash(),
            entry: record.entry().ok_or(ReadError::Malformed(group))?,
        })
    }
}

/// Passes each record of a group's audit trail to `each`, newest first, and verifies the hash chain on the way.
///
/// # Errors
/// Returns `Tampered` at the first record whose hash differs, and `Lost` at the first that is lost.
pub fn trail(
    source: &mut impl Source,
    group: u64,
    each: impl FnMut(Recorded),
) -> Result<(), ReadError> {
    newest_records(source, group, u64::MAX, each)
}

/// Acts as [`trail`], but stops at the end of a reply once it has read at least `most` records.
pub(crate) fn newest_records(
    source: &mut impl Source,
    group: u64,
    mut most: u64,
    mut each: impl FnMut(Recorded),
) -> Result<(), ReadError> {
    let (state, _) = version(source, group, 0)?;
    let (mut position, mut expected) = (state.trail_position.get(), state.trail_hash);
    while position != 0 && most > 0 {
        let reply = source.query(
            GroupId(group),
            GET_TRAIL,
            TrailFilter::from_position(position).as_bytes(),
        )?;
        if reply == RECORD_LOST {
            return Err(ReadError::Lost(group));
        }
        let mut rest = &reply[..];
        loop {
            let record = Record::take(&mut rest).filter(|record| record.hash() == expected);
            let record = record.ok_or(ReadError::Tampered(group, position))?;
            (position, expected) = (record.head.previous.get(), record.head.previous_hash);
            each(Recorded::of(group, &record)?);
            most = most.saturating_sub(1);
            if rest.is_empty() {
                break;
            }
        }
    }
    Ok(())
}

/// Returns the time of a group's last lost row, if an operator has accepted a loss in that group.
pub(crate) fn last_loss(source: &mut impl Source, group: u64) -> Result<Option<u64>, ReadError> {
    let key = DetailKey::new(Subject::LastLoss, 0, 0);
    Ok(source
        .details(GroupId(group), vec![key])?
        .remove(0)
        .map(|loss| loss.timestamp))
}

/// Returns whether this version's record is lost, and an operator has accepted a loss in group 0.
pub fn is_version_lost(source: &mut impl Source, number: u64) -> bool {
    matches!(last_loss(source, 0), Ok(Some(_)))
        && matches!(version(source, 0, number), Err(ReadError::Lost(_)))
}

/// Returns whether a read of the audit trail stopped at a lost record. That is not a failure for a caller that needs
/// only the newer records.
pub(crate) fn is_cut(read: Result<(), ReadError>) -> Result<bool, ReadError> {
    match read {
        Err(ReadError::Lost(_)) => Ok(true),
        read => read.map(|()| false),
    }
}

/// Returns the policies of all versions. If records were lost, it returns only the policies that group 0 has in memory
/// or in the records after the loss.
pub(crate) fn policies(source: &mut impl Source) -> Result<BTreeMap<u64, Policy>, ReadError> {
    let (mut all, mut next) = (BTreeMap::new(), 1);
    let mut keep = |policy: &Policy| all.insert(policy.version, policy.clone());
    loop {
        match version(source, 0, next) {
            Ok((_, Some(accepted))) => {
                keep(accepted.version.policy());
                next = accepted.version.policy().version.max(next) + 1;
            }
            Ok((_, None)) => return Ok(all),
            Err(ReadError::Lost(_)) => break,
            Err(error) => return Err(error),
        }
    }
    for policy in active(source)?.policies {
        keep(&policy);
    }
    is_cut(trail(source, 0, |record| {
        if let Some(accepted) = Accepted::of(record.entry.event) {
            keep(accepted.version.policy());
        }
    }))?;
    Ok(all)
}

/// Returns the cluster's directory, which assigns ledgers to groups. `groups` is the number of groups
/// to assume if none was split.
pub(crate) fn directory(source: &mut impl Source, groups: u64) -> Result<Directory, ReadError> {
    Ok(source
        .reassignments(GroupId(0))?
        .unwrap_or(Directory::new(groups)))
}
