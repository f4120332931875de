//! Tests that the nodes' resolvers end a cross-group transaction whose coordinator has disappeared.

use engine::{Client, GroupId};
use ledger::instruction::operation::RESERVE;
use ledger::transaction::{Answer, Context, Reserve, State, number};
use ledger::transfer::Transfer;
use zerocopy::{FromBytes, IntoBytes};

use crate::cluster::Cluster;
use crate::processes::{CLUSTER, count_found, create_accounts, transfers, until};

/// Prepares these transfers in a group as its part of a cross-group transaction.
///
/// The transaction names the group at `decider` as the one that decides whether it commits, but that group is never
/// told of it.
#[track_caller]
pub(crate) fn abandon(
    client: &mut Client,
    group: u64,
    number: u128,
    decider: u64,
    events: &[Transfer],
) {
    let head = Reserve {
        number: number.into(),
        first_group: decider.into(),
        events: (events.len() as u32).into(),
        ..Reserve::default()
    };
    let mut context = Context::default();
    context.fingerprint = 1.into();
    let body = [head.with_context(context).as_bytes(), events.as_bytes()].concat();
    let reply = client
        .request(GroupId(group), RESERVE, body)
        .expect("an answer");
    let (answer, _) = Answer::read_from_prefix(&reply).expect("an answer");
    assert_eq!(answer.state.get(), State::Reserved as u32);
}

/// A chain whose coordinator has disappeared is voided by the nodes, and releases everything that it holds.
#[test]
fn a_reservation_that_its_gateway_has_left_is_given_back() {
    let cluster = Cluster::of(3).groups(2).started();
    let mut client = cluster.client(1);
    create_accounts(&mut client);
    abandon(
        &mut client,
        0,
        number(CLUSTER, 1, 1, 0),
        1,
        &transfers(1, 1),
    );
    until("it is given back", || cluster.have_ended_all_chains());
    assert_eq!(count_found(&mut client, [1]), 0);
}
