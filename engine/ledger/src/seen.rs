//! Clamps the timestamps that a request claims to have seen. The ledger advances its time past these timestamps, so a
//! false claim could expire other clients' pending transfers.
//!
//! - A client cannot have seen a later timestamp than the fastest clock of the cluster can give.
//! - A sender that only reads does not advance the time at all.
//! - A `close_time` request waits if its timestamp is slightly beyond those limits. If the timestamp were clamped
//!   instead, the query that follows the request could miss acknowledged writes.
//! - From format level 5 on, a request to reserve or resolve waits too. Clamping its timestamp could date a post before
//!   the decision to commit, and a restore could then include only part of the chain.

use machine::sender::Sender;
use zerocopy::IntoBytes;

use crate::instruction::operation::{CLOSE_TIME, RESERVE, RESOLVE};
use crate::instruction::{Request, Write};
use crate::records::transaction::{Framed, Reserve, Reserves, Resolve, Resolves, Seen};
use crate::tables::lane::Lane;

/// The longest time, in nanoseconds, that a `close_time` request waits for the clock.
const WAIT_NS_MAX: u64 = 2_000_000_000;

/// Returns whether this is a `close_time` request that must wait. It must if its timestamp is slightly later than any
/// timestamp that its sender can have seen.
#[inline]
pub(crate) fn is_early(sender: Sender, lane: Lane, operation: u8, body: &[u8]) -> bool {
    operation == CLOSE_TIME
        && Seen::parse(body).is_some_and(|seen| {
            let lead = if sender.only_reads { 0 } else { lane.lead() };
            let latest = sender.latest_time.saturating_add(lead);
            (1..=WAIT_NS_MAX).contains(&seen.get().saturating_sub(latest))
        })
}

/// Returns the latest timestamp that a request has seen, if its operation has such timestamps.
pub(crate) fn latest(request: &Write<'_>) -> Option<u64> {
    match request {
        Write::Reserve(parts) => parts.iter().map(|(head, _)| head.after.get()).max(),
        Write::Resolve(parts) => parts.iter().map(|one| one.after.get()).max(),
        Write::CloseTime(seen) => Some(seen.get()),
        _ => None,
    }
}

/// Returns whether a reserve or resolve request could be executed before its `after` timestamp, if
/// [`confine`] lowered that timestamp. `last` is the ledger's last timestamp.
#[inline]
pub(crate) fn would_lose_order(
    sender: Sender,
    lane: Lane,
    last: u64,
    operation: u8,
    body: &[u8],
) -> bool {
    let reached = sender.latest_time.saturating_add(lane.lead()).max(last);
    matches!(operation, RESERVE | RESOLVE)
        && matches!(Request::parse(operation, body),
            Ok(Request::Write(request)) if latest(&request) > Some(reached))
}

/// Returns the body with its timestamps clamped to what the sender can have seen. Returns `None` if the request has no
/// such timestamps, or if the sender may not send it.
///
/// A reserve request is large, so it is returned only if it changes.
pub(crate) fn confine(sender: Sender, lane: Lane, operation: u8, body: &[u8]) -> Option<Vec<u8>> {
    let latest = sender.latest_time.saturating_add(lane.lead());
    let mut confined = Vec::new();
    match operation {
        CLOSE_TIME => {
            let seen = Seen::parse(body)?.get().min(latest);
            let seen = if sender.only_reads { 0 } else { seen };
            confined.extend(seen.to_le_bytes());
        }
        RESERVE if !sender.only_reads => {
            let is_ahead = |all: &Reserves| all.iter().any(|(head, _)| head.after > latest);
            for (head, events) in Reserves::parse(body).filter(is_ahead)? {
                let after = head.after.get().min(latest).into();
                confined.extend_from_slice(Reserve { after, ..*head }.as_bytes());
                confined.extend_from_slice(events.as_bytes());
            }
        }
        RESOLVE if !sender.only_reads => {
            for one in Resolves::parse(body)? {
                let after = one.after.get().min(latest).into();
                confined.extend_from_slice(Resolve { after, ..*one }.as_bytes());
            }
        }
        _ => return None,
    }
    Some(confined)
}

#[test]
fn closing_the_time_waits_for_a_timestamp_that_is_a_little_ahead() {
    let lane = Lane::of(0, 2);
    for (only_reads, latest) in [(true, 500), (false, 500 + lane.lead())] {
        let sender = Sender::new(1, only_reads, 500);
        let waits = |seen: u64| is_early(sender, lane, CLOSE_TIME, &seen.to_le_bytes());
        assert_eq!([0, latest, latest + 1].map(waits), [false, false, true]);
        let last = latest + WAIT_NS_MAX;
        assert_eq!([last, last + 1, u64::MAX].map(waits), [true, false, false]);
        assert!(!is_early(sender, lane, RESERVE, &last.to_le_bytes()));
    }
}

#[test]
fn only_timestamps_that_no_clock_has_reached_are_changed() {
    use crate::records::transfer::Transfer;

    let bodies = |after: u64| {
        let (number, events) = ((1_u128 << 64).into(), 1.into());
        let reserve = Reserve {
            number,
            events,
            after: after.into(),
            ..Reserve::default()
        };
        let resolve = Resolve {
            number,
            after: after.into(),
            ..Resolve::default()
        };
        let reserve = [reserve.as_bytes(), Transfer::new(1, 1, 1).as_bytes()].concat();
        [
            (CLOSE_TIME, after.to_le_bytes().to_vec()),
            (RESERVE, reserve.repeat(2)),
            (RESOLVE, resolve.as_bytes().repeat(2)),
        ]
    };
    let confined = |only_reads, after| {
        let sender = Sender::new(1, only_reads, 500);
        bodies(after).map(|(operation, body)| confine(sender, Lane::ALL, operation, &body))
    };
    for (claimed, allowed) in [(0, 0), (499, 499), (501, 500), (u64::MAX, 500)] {
        let mut expected = bodies(allowed).map(|(_, body)| Some(body));
        expected[1].take_if(|_| claimed == allowed);
        assert_eq!(confined(false, claimed), expected);
        assert_eq!(confined(true, claimed), [Some(vec![0; 8]), None, None]);
    }
}
