//! Tests that a resolver gives a post a later timestamp than its decision. A restore relies on that order.

use ledger::transaction::{Answer, OpenTransaction, Resolve, State};
use transaction::address;
use transaction::resolver::{Home, Resolver};
use zerocopy::{FromBytes, FromZeros, IntoBytes};

#[test]
fn a_post_has_seen_a_decision_of_its_own_cluster_and_no_other() {
    for (decider, expected) in [(0, 77), (address::of(5, 0), 77), (address::of(6, 0), 0)] {
        let local_region = Home {
            cluster: 5,
            patience_ns: 1,
        };
        let (mut resolver, _) = Resolver::begin_at(1, u64::MAX, Some(local_region), 0);
        let (mut open, mut posted) = (OpenTransaction::new_zeroed(), Answer::default());
        (open.number, open.first_group) = ((1 << 64).into(), decider.into());
        (posted.state, posted.timestamp) = ((State::Posted as u32).into(), 77.into());
        resolver.answered(&[open.as_bytes()]).expect("a list");
        if decider != 0 {
            resolver.answered(&[[0; 0]]).expect("no home groups");
        }
        let requests = resolver.answered(&[posted.as_bytes()]).expect("an answer");
        let post = Resolve::read_from_bytes(&requests[0].body).expect("one request");
        assert_eq!((post.posts.get(), post.after.get()), (1, expected));
    }
}
