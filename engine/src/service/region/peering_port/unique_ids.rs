//! Checks the ids of other regions' payments against this cluster's other groups; see [`ledger::id_check`].
//!
//! The payer's coordinator may only reserve and resolve here. The port therefore reads the other groups after its group
//! has reserved, and reports a conflict as the failure of that group's intent.
//!
//! - The intent holds its ids before the other groups are read. A write that the port does not see thus sees the
//!   intent, even if that write goes to a group that is split off later.
//! - The port never ends an intent. Only the deciding group's record is the outcome, so it does no harm if two
//!   coordinators of one payment get different answers.
//! - The port waits for no other transaction. A payment that meets one is restarted.

use std::convert::Infallible;

use bytes::Bytes;
use foundation::executor::try_join_all;
use ledger::directory::Listing;
use ledger::id_check::{REVOKE_CLAIMS, UniqueIds};
use ledger::instruction::operation::{EXAMINE_TRANSFERS, GET_DIRECTORY, GET_UNIQUE_IDS};
use ledger::pieces::is_piece;
use ledger::transaction::{Answer, HAS_SIBLINGS, RESTARTED, State, reserves};
use ledger::transfer::Transfer;
use net::request::Status;
use transaction::Ask;
use transaction::id_check::{self, Conflict, Findings};
use zerocopy::{FromBytes, IntoBytes};

use crate::service::background::Calls;

/// Takes the `reply` that the group `own` gave to a `reserve` with this `body`, and returns it with the conflicts in
/// other groups added.
///
/// # Errors
/// Returns `Unavailable` if a group does not answer. The payer's region then repeats its request, or aborts.
pub(super) async fn check(
    calls: &Calls,
    own: u64,
    body: &[u8],
    reply: Bytes,
) -> Result<Bytes, Status> {
    let answers = <[Answer]>::ref_from_bytes(&reply).unwrap_or_default();
    let has_siblings = |answer: &Answer| {
        answer.state == State::Reserved as u32
            && (calls.layout().groups > 1 || answer.skipped == HAS_SIBLINGS)
    };
    if !answers.iter().any(has_siblings) {
        return Ok(reply);
    }
    let (groups, setting) = groups_and_setting(calls).await?;
    let (mut answers, mut places, mut events) = (answers.to_vec(), Vec::new(), Vec::new());
    let parts = reserves(body).unwrap_or_default();
    for (part, ((head, all), answer)) in parts.into_iter().zip(&answers).enumerate() {
        // A coordinator below format level 5 sends no fingerprint, and takes every reservation for a yes.
        if has_siblings(answer) && head.context().fingerprint != 0 && setting.covers(all) {
            // An event that has failed is checked too, because it may spend its id.
            let is_reached = |at: u32| answer.status == 0 || at <= answer.event.get();
            for (at, event) in (0..).zip(all) {
                if is_reached(at) && !is_piece(event) {
                    places.push((part, at));
                    events.push(*event);
                }
            }
        }
    }
    if events.is_empty() || !may_conflict(calls, own, groups, &events).await? {
        return Ok(reply);
    }
    let examine = |group| Ask {
        group,
        operation: EXAMINE_TRANSFERS,
        body: events.as_bytes().to_vec(),
    };
    let findings = ask_all(calls, (0..groups).map(examine)).await?;
    // The events are visited backwards, so that each answer ends up with its first conflict.
    for (nth, (part, at)) in places.into_iter().enumerate().rev() {
        let status = match Findings::of(&findings, nth).about_id(own) {
            None => continue,
            Some(Conflict::Fails { status, .. }) => status,
            Some(_) => RESTARTED,
        };
        answers[part].event.set(at);
        answers[part].status.set(status);
    }
    Ok(Bytes::copy_from_slice(answers.as_bytes()))
}

/// Returns the number of groups that can have accepted writes, and the setting that says which ids are checked.
async fn groups_and_setting(calls: &Calls) -> Result<(u64, UniqueIds), Status> {
    let read = |operation| Ask {
        group: 0,
        operation,
        body: Vec::new(),
    };
    let replies = ask_all(calls, [GET_DIRECTORY, GET_UNIQUE_IDS].map(read)).await?;
    let listing = Listing::decode(&replies[0]);
    let groups = listing.map_or(calls.layout().groups, |one| one.published.groups());
    Ok((groups, UniqueIds::decode(&replies[1]).unwrap_or_default()))
}

/// Returns whether a group other than `own` may have one of the events' ids, and revokes all claims on these ids. A
/// write whose claim has ended has either added its rows, or will see the intents.
async fn may_conflict(
    calls: &Calls,
    own: u64,
    groups: u64,
    events: &[Transfer],
) -> Result<bool, Status> {
    let mut ids = Vec::from_iter(events.iter().map(|event| (event.id.get(), own)));
    ids.sort_unstable();
    let others = || (0..groups).filter(|group| *group != own);
    let question = |group| id_check::ask(group, &ids, &[], &[]);
    let replies = ask_all(calls, others().map(question)).await?;
    let claimed = (others().zip(&replies)).filter(|(_, reply)| id_check::is_claimed(reply));
    let revocations = claimed.map(|(group, _)| Ask {
        operation: REVOKE_CLAIMS,
        ..question(group)
    });
    ask_all(calls, revocations).await?;
    Ok(replies.iter().any(|reply| !reply.is_empty()))
}

/// Sends the requests at once. A group whose format level lacks an operation gives an empty reply.
async fn ask_all(calls: &Calls, all: impl IntoIterator<Item = Ask>) -> Result<Vec<Bytes>, Status> {
    let send = async |ask: Ask| {
        Ok::<_, Infallible>(calls.request(ask.group, ask.operation, ask.body).await)
    };
    let Ok(outcomes) = try_join_all(Vec::from_iter(all.into_iter().map(send))).await;
    let reply = |outcome: Result<Bytes, Status>| match outcome {
        Err(Status::UnknownOperation) => Ok(Bytes::new()),
        outcome => outcome.map_err(|_| Status::Unavailable),
    };
    outcomes.into_iter().map(reply).collect()
}

#[cfg(test)]
mod tests {
    use std::cell::Cell;
    use std::rc::Rc;

    use ledger::directory::Directory;
    use ledger::id_check::Finding;
    use ledger::instruction::operation::CHECK_TRANSFER_IDS;
    use ledger::status::CreateTransferStatus;
    use ledger::transaction::{Context, HELD, Reserve};
    use machine::ids::Time;
    use node::config::Layout;

    use super::*;
    use crate::service::background::Runner;

    const ID: u128 = 5;

    /// Checks a payment that group 0 has reserved, in a cluster that was formatted with one group. `other` answers for
    /// group 1. Returns the payment's status.
    fn status(
        skipped: u32,
        mut other: impl FnMut(u8) -> Result<Vec<u8>, Status>,
    ) -> Result<u32, Status> {
        let (mut head, mut context, mut answer) =
            (Reserve::default(), Context::default(), Answer::default());
        context.fingerprint.set(1);
        head.number.set(1 << 64);
        head.events.set(1);
        answer.state.set(State::Reserved as u32);
        answer.skipped.set(skipped);
        let (head, event) = (head.with_context(context), Transfer::new(ID, 1, 1));
        let body = [head.as_bytes(), event.as_bytes()].concat();

        let layout = Layout::single_node(1, ([127, 0, 0, 1], 4_000).into(), 1);
        let mut runner = Runner::new(&layout, 0, None, 0);
        let (calls, checked) = (runner.calls.clone(), Rc::new(Cell::new(None)));
        let result = Rc::clone(&checked);
        runner.calls.spawn(async move {
            let reply = Bytes::copy_from_slice(answer.as_bytes());
            result.set(Some(check(&calls, 0, &body, reply).await));
        });
        let split = Directory::new(1).with(&[7], None).expect("a split");
        runner.answer_calls(Time(0), |call| {
            assert_eq!(skipped, HAS_SIBLINGS, "one group is asked nothing");
            match (call.group, call.operation) {
                (0, GET_DIRECTORY) => Ok(split.encode(0).into()),
                (0, _) => Ok(Bytes::new()),
                (_, operation) => other(operation).map(Bytes::from),
            }
        });
        let reply = checked.take().expect("the check has ended")?;
        let answer = Answer::read_from_bytes(&reply).expect("one answer");
        Ok(answer.status.get())
    }

    fn finding(id_status: u32) -> Vec<u8> {
        let mut finding = Finding::default();
        finding.id_status.set(id_status);
        finding.as_bytes().to_vec()
    }

    #[test]
    fn a_payment_to_a_cluster_with_one_group_is_not_checked() {
        assert_eq!(status(0, |_| Err(Status::Unavailable)), Ok(0));
    }

    #[test]
    fn a_payment_yields_to_an_intent_in_another_group() {
        let other = |operation| match operation {
            CHECK_TRANSFER_IDS => Ok(ID.to_le_bytes().to_vec()),
            _ => Ok(finding(HELD)),
        };
        assert_eq!(status(HAS_SIBLINGS, other), Ok(RESTARTED));
    }

    #[test]
    fn a_claim_is_revoked_before_its_write_is_looked_for() {
        let booked = CreateTransferStatus::ExistsWithDifferentLedger.number();
        for expected in [0, booked] {
            let mut operations = Vec::new();
            let other = |operation| {
                operations.push(operation);
                Ok(match operation {
                    CHECK_TRANSFER_IDS => vec![1],
                    _ => finding(expected),
                })
            };
            assert_eq!(status(HAS_SIBLINGS, other), Ok(expected));
            let order = [CHECK_TRANSFER_IDS, REVOKE_CLAIMS, EXAMINE_TRANSFERS];
            assert_eq!(operations, order);
        }
    }

    #[test]
    fn a_silent_group_prevents_a_yes_but_one_of_an_older_level_does_not() {
        let refused = |refusal: Status| status(HAS_SIBLINGS, |_| Err(refusal));
        assert_eq!(refused(Status::Unavailable), Err(Status::Unavailable));
        assert_eq!(refused(Status::UnknownGroup), Err(Status::Unavailable));
        assert_eq!(refused(Status::UnknownOperation), Ok(0));
    }
}
