//! Tells a core how long the client calls behind a sub-request have waited, so that the core can measure each call's
//! latency from its arrival.

use machine::ids::Time;
use net::request::RequestHead;
use net::tigerbeetle::batches::Batches;
use net::waits::Waits;

use crate::service::gateway::once::LEDGER_ONCE;
use crate::service::gateway::shapes::shape_of;
use crate::service::sessions::Once;

/// Returns the exactly-once write that an operation stands for, and the batches in its body.
pub(crate) fn unwrap_once(operation: u8, body: &[u8]) -> Option<(&'static Once, &[u8])> {
    let is_it = |once: &&Once| [once.operation, once.told].contains(&operation);
    let once = LEDGER_ONCE.iter().find(is_it)?;
    let identity_bytes = usize::from(operation == once.told) * size_of::<u32>();
    Some((once, &body[..body.len().saturating_sub(identity_bytes)]))
}

/// Returns the waiting times to send with a sub-request, given the client request's operation and the arrival times of
/// its calls. A sub-request that only prepares the request gets no waiting times.
pub(crate) fn of_calls(
    head: &RequestHead,
    body: &[u8],
    operation: u8,
    arrivals: impl Iterator<Item = Option<Time>>,
) -> Waits {
    let waits = arrivals.map(|at| at.map_or(0, |at| Time(head.sent_at).since(at)));
    match unwrap_once(head.operation, body) {
        // Each call is a batch, which is empty if the call has no event for this group.
        Some((once, body)) if once.inner == operation => {
            let batches = Batches::parse(body, once.event_bytes);
            let counts = batches.iter().flat_map(Batches::counts).zip(waits);
            Waits::of(counts.filter_map(|(events, waited)| (events > 0).then_some(waited)))
        }
        _ if head.operation != operation => Waits::default(),
        // Each filter has a sub-request of its own.
        _ if shape_of(operation).is_some_and(|shape| shape.filters) => Waits::of(waits.take(1)),
        _ => Waits::of(waits),
    }
}

#[test]
fn a_group_learns_only_of_the_calls_that_have_events_for_it() {
    use ledger::instruction::operation::{CREATE_ACCOUNTS, LOOKUP_ACCOUNTS, QUERY_ACCOUNTS};

    use crate::service::gateway::once::CREATE_ACCOUNTS_TOLD;

    const SECOND: u64 = 1_000_000_000;
    let mut body = vec![1; 3 * 128];
    net::tigerbeetle::batches::close(&mut body, 0, &[2, 0, 1], 128);
    body.extend([0; 4]);
    let seconds = |sent, operation| {
        let head = RequestHead {
            operation: sent,
            sent_at: 10 * SECOND,
            ..RequestHead::default()
        };
        let arrivals = [1, 2, 3].map(|at| Some(Time(at * SECOND)));
        let waits = of_calls(&head, &body, operation, arrivals.into_iter());
        Vec::from_iter(waits.runs().iter().map(|run| run.waited_ns / SECOND))
    };
    assert_eq!(seconds(CREATE_ACCOUNTS_TOLD, CREATE_ACCOUNTS), [9, 7]);
    assert_eq!(seconds(LOOKUP_ACCOUNTS, LOOKUP_ACCOUNTS), [9, 8, 7]);
    assert_eq!(seconds(QUERY_ACCOUNTS, QUERY_ACCOUNTS), [9]);
    assert_eq!(seconds(LOOKUP_ACCOUNTS, CREATE_ACCOUNTS), [0]);
}
