//! The procedure that watches the directory (the assignment of ledgers to groups), and carries out each
//! reassignment of ledgers that group 0 has accepted.
//!
//! Every node runs it, and all steps are idempotent. So a split is completed whichever process fails.

use ledger::directory::{Directory, Listing, Step, StepStatus};
use ledger::instruction::operation::{GET_DIRECTORY, PROPOSE_REASSIGNMENT, REASSIGN};
use net::request::Status;

use crate::service::background::Calls;

/// The pause between two reads of the directory.
const EVERY_NS: u64 = 500_000_000;

/// The pause before a step is repeated. It is short, because payments wait.
const RETRY_NS: u64 = 10_000_000;

/// The number of times that a step is tried before the directory is read again.
const TRIES: u64 = 50;

/// `has_store` says whether the node has an object store.
pub(super) async fn carry_out(calls: Calls, has_store: bool) {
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
                // Check one group in each round. The range includes the group after the last known one,
                // because group 0 may have forgotten that group.
                repair(
                    &calls,
                    &published,
                    1 + round % published.groups(),
                    has_store,
                )
                .await;
            }
        }
        calls.pause(EVERY_NS).await;
    }
}

/// Repeats a step of a reassignment that group 0 or `group` has forgotten because an operator has
/// accepted a loss of data.
///
/// A group refuses to repeat a split if it has lost files that the store keeps for both groups. Without a store
/// there is no backup to restore instead, and the two groups stop sharing the lost files.
async fn repair(calls: &Calls, published: &Directory, group: u64, has_store: bool) -> Option<()> {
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
    // A repeated split may share fewer files than the original. The parent tells group 0, and that tells the others.
    if published.sharing_at_most(&local.published).is_some() {
        take(calls, 0, Step::ShareLess, &local.published).await;
    } else if local.published.sharing_at_most(published).is_some() {
        take(calls, group, Step::ShareLess, published).await;
    }
    (version(&local) != published.version_of(group)).then_some(())?;
    // The versions most likely differ only because a local replica lags, so read both again from the
    // leaders.
    let read =
        async |group| Listing::decode(&calls.request(group, GET_DIRECTORY, Vec::new()).await.ok()?);
    let (all, own) = (read(0).await?, read(group).await?);
    if version(&own) > version(&all) {
        let next = repeated(own.published.at(version(&all) + 1)).encode(Step::Propose as u8);
        return calls
            .request(0, PROPOSE_REASSIGNMENT, next)
            .await
            .ok()
            .map(drop);
    }
    let mut later = (1..)
        .zip(all.published.reassignments())
        .skip(version(&own) as usize);
    let (forgotten, one) = later.find(|(_, one)| [one.from, one.to].contains(&group))?;
    let (step, next) = match one.from == group {
        true => (Step::Release, repeated(all.published.at(forgotten))),
        false => (Step::Adopt, all.published.at(forgotten)),
    };
    take(calls, group, step, &next).await.map(drop)
}

async fn reassign(calls: &Calls, proposed: &Directory) -> Option<(StepStatus, Directory)> {
    let from = proposed.reassignments().last()?.from;
    let (StepStatus::Done, released) = take(calls, from, Step::Release, proposed).await? else {
        return take(calls, 0, Step::Withdraw, proposed).await;
    };
    let last = released.reassignments().last()?;
    if last.is_split {
        // The former group drops the moved accounts, with the keys of their attachments, at its next write. Repeating
        // the step is such a write, so a quiet group does not keep them.
        take(calls, from, Step::Release, proposed).await?;
    }
    let (_, adopted) = take(calls, last.to, Step::Adopt, &released).await?;
    let adopted = adopted.sharing_at_most(&released).unwrap_or(adopted);
    take(calls, 0, Step::Publish, &adopted).await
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
