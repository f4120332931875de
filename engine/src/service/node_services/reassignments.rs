//! The procedure that watches the directory (the assignment of ledgers to groups), and carries out each
//! reassignment of ledgers that group 0 has accepted.
//!
//! Every node runs it, and all steps are idempotent. A split therefore completes even if any one process fails.

use std::collections::BTreeSet;

use ledger::directory::{Directory, Listing, Step, StepStatus};
use ledger::filter::QueryFilter;
use ledger::instruction::operation::{
    GET_DIRECTORY, PROPOSE_REASSIGNMENT, QUERY_ACCOUNTS, QUERY_TRANSFERS, REASSIGN,
};
use net::request::Status;
use zerocopy::{FromZeros, IntoBytes};

use crate::service::background::Calls;

/// The pause between two reads of the directory.
const EVERY_NS: u64 = 500_000_000;

/// The pause before a step is retried. It is short, because payments are blocked meanwhile.
const RETRY_NS: u64 = 10_000_000;

/// The number of times that a step is tried before the directory is read again.
const TRIES: u64 = 50;

/// The reason why a group refuses to release ledgers. None of these reasons goes away by waiting.
#[derive(Clone, Copy, Debug, thiserror::Error)]
enum Refusal {
    #[error("one of the ledgers has accounts")]
    HasAccounts,
    #[error("it has lost old history that the two groups share")]
    LacksSharedHistory,
    #[error("it has booked in ledger {0} since the split, and the new group lacks those bookings")]
    HasBooked(u32),
}

/// The reassignments that were lost with some data and cannot be repeated. Each has its directory version, its new
/// group and its ledgers.
type Refused = BTreeSet<(u32, u64, Vec<u32>)>;

/// The *donors* that this process has yet to notify. A donor is a group that gives half of its timestamps to a new
/// group.
///
/// A split normally notifies its donor. But splits below format level 7 did not, and a donor may forget the
/// notification when an operator accepts a data loss. Accepting a loss restarts a node, so each process notifies all
/// donors once after its start.
#[derive(Default)]
struct UntoldDonors {
    /// The number of groups in the directory from which `untold` was last filled.
    groups: u64,
    untold: BTreeSet<u64>,
}

impl UntoldDonors {
    /// Notifies one donor. The donors take turns, so that a donor without a leader does not delay the others.
    async fn tell_one(&mut self, calls: &Calls, published: &Directory, round: u64) -> Option<()> {
        let known = std::mem::replace(&mut self.groups, published.groups());
        if known < self.groups {
            let mut all = published.lane_donors();
            self.untold.extend(all.split_off(&known).into_values());
        }
        let turn = round.checked_rem(self.untold.len() as u64)?;
        let donor = *self.untold.iter().nth(turn as usize)?;
        narrow_lane(calls, donor, published).await.ok()??;
        self.untold.remove(&donor).then_some(())
    }
}

/// Runs the service. `has_store` says whether the node has an object store.
pub(super) async fn carry_out(calls: Calls, has_store: bool) {
    let (mut refused, mut donors) = (Refused::new(), UntoldDonors::default());
    for round in 0..=u64::MAX {
        let reply = match calls.read_local(0, GET_DIRECTORY, Vec::new()).await {
            Err(Status::UnknownGroup) => calls.request(0, GET_DIRECTORY, Vec::new()).await,
            reply => reply,
        };
        if let Some(Listing {
            published,
            proposed,
        }) = reply.ok().as_deref().and_then(Listing::decode)
        {
            calls.learn(&published);
            if let Some(proposed) = proposed {
                reassign(&calls, &proposed).await;
            } else {
                let group = group_to_check(round, published.groups(), calls.layout().cores);
                repair(&calls, &published, group, has_store, &mut refused).await;
                donors.tell_one(&calls, &published, round).await;
            }
        }
        calls.pause(EVERY_NS).await;
    }
}

/// Returns the group whose directory is compared with group 0's in this round. The rotation covers the known `groups`,
/// and also the next possible group of each core, because group 0 may have forgotten a split.
fn group_to_check(round: u64, groups: u64, cores: u16) -> u64 {
    match 1 + round % groups {
        known if known < groups => known,
        next => next + round / groups % u64::from(cores),
    }
}

/// Repeats a step of a reassignment that group 0 or `group` has forgotten because an operator has
/// accepted a loss of data.
///
/// A group refuses to repeat a split if it has lost files that it shares with the other group in the object store. The
/// operator must then restore a backup. Without a store there is no backup, so the split is repeated, and the two
/// groups stop sharing the lost files.
async fn repair(
    calls: &Calls,
    published: &Directory,
    group: u64,
    has_store: bool,
    refused: &mut Refused,
) -> Option<()> {
    let repeated = |directory: Directory| match has_store {
        true => directory,
        false => directory.without_shared_files(),
    };
    let version = |listing: &Listing| listing.published.version();
    let local = calls
        .read_local(group, GET_DIRECTORY, Vec::new())
        .await
        .ok()?;
    let local = Listing::decode(&local)?;
    // A repeated split may share fewer files than the original. The parent tells group 0, which tells the rest.
    if published.sharing_at_most(&local.published).is_some() {
        take(calls, 0, Step::ShareLess, &local.published).await;
    } else if local.published.sharing_at_most(published).is_some() {
        take(calls, group, Step::ShareLess, published).await;
    }
    (version(&local) != published.version_of(group)).then_some(())?;
    // The versions most likely differ only because a local replica lags, so read both again from the
    // leaders.
    let (all, own) = (read(calls, 0).await?, read(calls, group).await?);
    let is_unpublished = version(&own) > version(&all);
    let next = if is_unpublished {
        let next = all.published.continued_by(&own.published);
        next.filter(|_| all.proposed.is_none())?
    } else {
        let mut later = (1..)
            .zip(all.published.reassignments())
            .skip(version(&own) as usize);
        let (forgotten, one) = later.find(|(_, one)| [one.from, one.to].contains(&group))?;
        let next = all.published.at(forgotten);
        if one.to == group {
            return take(calls, group, Step::Adopt, &next).await.map(drop);
        }
        next
    };
    let next = repeated(next);
    let last = next.reassignments().last()?;
    let key = (next.version(), last.to, last.ledgers.clone());
    (!refused.contains(&key)).then_some(())?;
    let refusal = if let Some(ledger) = ledger_with_later_bookings(calls, &next).await? {
        Refusal::HasBooked(ledger)
    } else if is_unpublished {
        let proposal = next.encode(Step::Propose as u8);
        let reply = calls
            .request(0, PROPOSE_REASSIGNMENT, proposal)
            .await
            .ok()?;
        (StepStatus::decode(&reply)?.0 == StepStatus::Done).then_some(())?;
        reassign(calls, &next).await?.err()?
    } else {
        release(calls, &next).await?.err()?
    };
    let (from, to) = (last.from, last.to);
    log::error!("group {from} cannot give ledgers to group {to} again after a loss: {refusal}");
    refused.insert(key);
    Some(())
}

async fn read(calls: &Calls, group: u64) -> Option<Listing> {
    Listing::decode(&calls.request(group, GET_DIRECTORY, Vec::new()).await.ok()?)
}

/// Carries out the reassignment in a directory version that group 0 has accepted, or withdraws that version. Returns
/// `None` if a step must be tried again.
async fn reassign(calls: &Calls, proposed: &Directory) -> Option<Result<(), Refusal>> {
    let last = proposed.reassignments().last()?;
    let donor = proposed.lane_donors().remove(&last.to);
    let narrowed = match donor.filter(|_| last.is_split) {
        None => None,
        Some(donor) => match narrow_lane(calls, donor, proposed).await {
            // Below format level 7 both groups keep the same set of timestamps, until `UntoldDonors` divides it after
            // the upgrade.
            Err(Status::UnknownOperation | Status::Malformed) => None,
            narrowed => Some(narrowed.ok()??),
        },
    };
    let released = match release(calls, narrowed.as_ref().unwrap_or(proposed)).await? {
        Ok(released) => released,
        Err(refusal) => {
            take(calls, 0, Step::Withdraw, proposed).await?;
            return Some(Err(refusal));
        }
    };
    let last = released.reassignments().last()?;
    if last.is_split {
        // The old group drops the moved accounts and their attachments' keys only at its next write. Repeat the release
        // as such a write, so that an idle group does not keep them.
        take(calls, last.from, Step::Release, proposed).await?;
    }
    let (_, adopted) = take(calls, last.to, Step::Adopt, &released).await?;
    let adopted = adopted.sharing_at_most(&released).unwrap_or(adopted);
    take(calls, 0, Step::Publish, &adopted).await?;
    Some(Ok(()))
}

/// Asks a group to give up half of its timestamps, and returns the directory, which then records the time of that step.
/// Returns `None` if the step must be tried again.
async fn narrow_lane(
    calls: &Calls,
    donor: u64,
    next: &Directory,
) -> Result<Option<Directory>, Status> {
    let body = next.encode(Step::NarrowLane as u8);
    let reply = StepStatus::decode(&calls.request(donor, REASSIGN, body).await?);
    Ok(reply.and_then(|(status, dated)| (status == StepStatus::Done).then_some(dated)))
}

/// Asks the old group to release the ledgers, and returns the directory version as that group has recorded it.
async fn release(calls: &Calls, next: &Directory) -> Option<Result<Directory, Refusal>> {
    let last = next.reassignments().last()?;
    Some(match take(calls, last.from, Step::Release, next).await? {
        (StepStatus::Done, released) => Ok(released),
        (StepStatus::LacksSharedHistory, _) => Err(Refusal::LacksSharedHistory),
        _ => Err(Refusal::HasAccounts),
    })
}

/// After a split was lost, returns a moved ledger in which the old group has booked transfers since, provided that the
/// new group still has its state.
///
/// Repeating the split would hide those bookings. The outer `None` means that a read has failed.
async fn ledger_with_later_bookings(calls: &Calls, next: &Directory) -> Option<Option<u32>> {
    let last = next.reassignments().last()?;
    let child = match last.is_split {
        true => read(calls, last.to).await,
        false => None,
    };
    let Some(child) = child.filter(|child| child.published.has(next)) else {
        return Some(None);
    };
    let mut filter = QueryFilter::new_zeroed();
    (filter.timestamp_min, filter.limit) = (child.published.born_at(last.to).into(), 1.into());
    for &ledger in &last.ledgers {
        filter.ledger = ledger.into();
        for operation in [QUERY_TRANSFERS, QUERY_ACCOUNTS] {
            let rows = calls.request(last.from, operation, filter.as_bytes().to_vec());
            if !rows.await.ok()?.is_empty() {
                return Some(Some(ledger));
            }
        }
    }
    Some(None)
}

async fn take(
    calls: &Calls,
    group: u64,
    step: Step,
    next: &Directory,
) -> Option<(StepStatus, Directory)> {
    for tries in 0..TRIES {
        match calls
            .request(group, REASSIGN, next.encode(step as u8))
            .await
        {
            Ok(reply) if reply.first() != Some(&(StepStatus::Busy as u8)) => {
                return StepStatus::decode(&reply);
            }
            // Transactions are open, or the node has not added the new group yet.
            Ok(_) | Err(Status::UnknownGroup) => {
                calls.pause(RETRY_NS + tries * RETRY_NS / 10).await
            }
            Err(_) => break,
        }
    }
    None
}

#[cfg(test)]
mod tests;
