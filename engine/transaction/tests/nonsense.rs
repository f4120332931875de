//! Tests that a malformed or forged answer from a remote region cannot end a session, block a
//! resolver, or set the status of a local transfer.

use ledger::status::CreateTransferStatus;
use ledger::transaction::{Answer, OpenTransaction, Resolve, State, number};
use ledger::transfer::Transfer;
use transaction::address;
use transaction::resolver::{Home, Resolver};
use transaction::sequence::{Across, Chain, IntentCoordinator};
use zerocopy::{FromBytes, FromZeros, IntoBytes};

fn answer(state: u32, status: u32) -> Vec<u8> {
    let mut answer = Answer::new_zeroed();
    (answer.state, answer.status) = (state.into(), status.into());
    answer.first_group = address::of(1, 0).into();
    answer.as_bytes().to_vec()
}

#[test]
fn a_chain_is_cancelled_and_its_own_transfer_only_fails_with_it() {
    use CreateTransferStatus::{Exists, LinkedEventFailed, PendingTransferExpired};
    let own = |state: State| answer(state as u32, 0);
    let forged = answer(State::Void as u32, Exists.number());
    for nonsense in [vec![7; 5], vec![0; 64], answer(99, 0), forged] {
        let event = |cluster: u64| (address::of(cluster, 0), Transfer::default());
        let chain = Chain {
            number: number(1, 1, 1, 0),
            events: vec![event(1), event(2)],
            across: Some(Across {
                home: 1,
                decider: None,
            }),
        };
        let mut carrier = IntentCoordinator::new(vec![chain.into()], 0, &[]);
        let mut reply = own(State::Reserved);
        for step in 0..3 {
            let requests = carrier.asks();
            if step == 1 {
                reply.clone_from(&nonsense);
            } else if step == 2 {
                // The local group answers the void with the reason that the request gave it.
                let requested = Resolve::read_from_bytes(&requests[0].body).expect("one void");
                let mut void = Answer::read_from_bytes(&own(State::Void)).expect("one");
                (void.event, void.status) = (requested.event, requested.status);
                reply = void.as_bytes().to_vec();
            }
            carrier.answered(&[&reply]).expect("the session goes on");
        }
        assert!(carrier.asks().is_empty());
        let statuses = carrier.results().remove(0);
        let statuses = statuses.iter().map(|result| result.transfer_status());
        assert!(statuses.eq([LinkedEventFailed, PendingTransferExpired].map(Some)));
    }
}

#[test]
fn a_resolver_ends_what_other_deciders_have_answered() {
    let local_region = Home {
        cluster: 1,
        patience_ns: 0,
    };
    let (mut resolver, _) = Resolver::begin_at(0, u64::MAX, Some(local_region), 0);
    let open = [2, 3].map(|cluster| OpenTransaction {
        number: number(cluster, 1, 1, 0).into(),
        first_group: address::of(cluster, 0).into(),
        ..OpenTransaction::new_zeroed()
    });
    resolver.answered(&[open.as_bytes()]).expect("a list");
    let requests = resolver.answered(&[[0; 0]]).expect("no home groups");
    assert_eq!(requests.len(), 2);
    let void = answer(
        State::Void as u32,
        CreateTransferStatus::PendingTransferExpired.number(),
    );
    let requests = resolver.answered(&[vec![7; 5], void]).expect("it goes on");
    let ended = Resolve::read_from_bytes(&requests[0].body).expect("one");
    assert_eq!(ended.number, open[1].number);
}
