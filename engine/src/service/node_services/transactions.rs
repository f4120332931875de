//! The transaction resolver, which completes cross-group transactions whose coordinator has
//! disappeared.
//!
//! - It polls this node's cores for groups with open transactions, and contacts other nodes only if
//!   there are any.
//! - A group's preferred leader acts first, and each further node waits a little longer. It is
//!   harmless if two nodes resolve the same transaction.
//! - For a cross-region transaction, it gets the outcome from the originating region or from the
//!   decision cluster.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::rc::Rc;

use backup::runner::InOrder;
use bytes::Bytes;
use ledger::instruction::operation;
use machine::ids::{GroupId, NodeId};
use transaction::resolver::{Home, PATIENCE_NS, Resolver};
use transaction::{Ask, address};

use crate::service::background::Calls;

/// The pause between two rounds.
const EVERY_NS: u64 = 500_000_000;

/// The maximum number of requests in flight for one group.
const REQUESTS_AT_ONCE: usize = 64;

/// Loops for ever, and begins a round of resolution for each group that has open transactions. The groups' rounds run
/// independently.
pub(super) async fn resolve(calls: Calls) {
    // The transaction number at which each group's next round begins, or `None` during a round.
    let next = Rc::new(RefCell::new(BTreeMap::<u64, Option<u128>>::new()));
    loop {
        for (group, time) in calls.unfinished_groups().await {
            let Some(from) = next.borrow_mut().insert(group, None).unwrap_or(Some(0)) else {
                continue;
            };
            let (own, next) = (calls.clone(), Rc::clone(&next));
            calls.spawn(async move {
                let end = resolve_group(&own, group, time, from).await;
                next.borrow_mut().insert(group, Some(end.unwrap_or(0)));
            });
        }
        calls.pause(EVERY_NS).await;
    }
}

/// Runs one round for one group, and returns the transaction number at which the next round begins. A missing or
/// invalid answer from this cluster ends the round early.
async fn resolve_group(calls: &Calls, group: u64, time: u64, from: u128) -> Option<u128> {
    let (layout, map) = (calls.layout(), calls.map());
    let node = NodeId(layout.nodes[calls.node_index()].id);
    let rank = layout
        .ranks_of(GroupId(group))
        .position(|ranked| ranked == node)?;
    let local_region = map.as_ref().map(|map| Home {
        cluster: layout.cluster as u32,
        patience_ns: map.patience_ns,
    });
    // If each group lives on only some of the nodes, no node gets a head start, because the preferred
    // nodes may have no copy of the group.
    let head_start = if calls.has_pool() {
        0
    } else {
        rank as u64 * PATIENCE_NS / 2
    };
    let (mut resolver, first) =
        Resolver::begin_at(group, time.saturating_sub(head_start), local_region, from);
    if let Some(map) = &map {
        resolver = resolver.with_map(map).stating_ages(time);
    }
    let mut requests = vec![first];
    while !requests.is_empty() {
        let mut open = InOrder::new(
            requests.into_iter().map(|request| send(calls, request)),
            REQUESTS_AT_ONCE,
        );
        let mut answers = Vec::new();
        while let Some(answer) = open.next_result().await {
            answers.push(answer?);
        }
        requests = resolver.answered(&answers).ok()?;
    }
    Some(resolver.next())
}

async fn send(calls: &Calls, request: Ask) -> Option<Bytes> {
    let group = address::group(request.group);
    let is_here = [0, calls.layout().cluster as u32].contains(&address::cluster(request.group));
    match request.operation {
        operation::GET_OPEN_TRANSACTIONS => calls
            .read_local(group, request.operation, request.body)
            .await
            .ok(),
        _ if is_here => calls
            .request(group, request.operation, request.body)
            .await
            .ok(),
        _ => Some(calls.request_region(&request).await),
    }
}
