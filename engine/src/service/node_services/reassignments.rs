//! The procedure that follows the directory, and carries out the reassignment that group 0 has accepted.
//!
//! Every node runs it, and all steps are idempotent. So a split is completed whichever process fails.

use ledger::directory::{Directory, Listing, Step, StepStatus};
use ledger::instruction::operation::{GET_DIRECTORY, REASSIGN};
use net::request::Status;

use crate::service::background::Calls;

/// The pause between two reads of the directory.
const EVERY_NS: u64 = 500_000_000;

/// The pause before a step is repeated. It is short, because payments wait.
const RETRY_NS: u64 = 10_000_000;

/// The number of times that a step is tried before the directory is read again.
const TRIES: u64 = 50;

pub(super) async fn carry_out(calls: Calls) {
    loop {
        let reply = match calls.read_local(0, GET_DIRECTORY, Vec::new()).await {
            Err(Status::UnknownGroup) => calls.request(0, GET_DIRECTORY, Vec::new()).await,
            reply => reply,
        };
        if let Some(Listing {
            published,
            proposed,
        }) = reply.ok().as_deref().and_then(Listing::decode)
        {
            calls.learn_groups(published.groups());
            if let Some(proposed) = proposed {
                reassign(&calls, &proposed).await;
            }
        }
        calls.pause(EVERY_NS).await;
    }
}

async fn reassign(calls: &Calls, proposed: &Directory) -> Option<(StepStatus, Directory)> {
    let from = proposed.reassignments().last()?.from;
    let (StepStatus::Done, released) = take(calls, from, Step::Release, proposed).await? else {
        return take(calls, 0, Step::Withdraw, proposed).await;
    };
    let (_, adopted) = take(
        calls,
        released.reassignments().last()?.to,
        Step::Adopt,
        &released,
    )
    .await?;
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
