//! Property tests with nearly valid requests and arbitrary answers from a remote region.

use ledger::transaction::{Answer, Reserve, number};
use ledger::transfer::Transfer;
use proptest::collection::vec;
use proptest::prelude::any;
use proptest::proptest;
use transaction::address;
use transaction::fuzz::{ALLOWED, check};
use zerocopy::{FromZeros, IntoBytes};

fn request(debit: u128) -> Vec<u8> {
    let head = Reserve {
        number: number(2, 1, 1, 0).into(),
        first_group: address::of(2, 0).into(),
        events: 1.into(),
        ..Reserve::new_zeroed()
    };
    let event = Transfer {
        id: 1.into(),
        debit_account_id: debit.into(),
        ledger: 1.into(),
        ..Transfer::default()
    };
    [head.as_bytes(), event.as_bytes()].concat()
}

#[test]
fn only_the_allowed_account_is_debited() {
    assert_eq!([ALLOWED, 8].map(|debit| check(&request(debit))), [1, 0]);
}

proptest! {
    #[test]
    fn a_changed_request_passes_only_if_the_map_allows_it(changes in vec((0..192_usize, any::<u8>()), 0..4)) {
        let mut bytes = request(ALLOWED);
        changes.into_iter().for_each(|(at, byte)| bytes[at] = byte);
        assert!(check(&bytes) <= 1);
    }

    #[test]
    fn any_answers_are_taken_or_refused(told in vec((0..8_u32, any::<u32>(), 0..4_u32), 0..12)) {
        let answers = told.into_iter().map(|(state, status, event)| Answer {
            state: state.into(),
            status: status.into(),
            event: event.into(),
            ..Answer::default()
        });
        assert_eq!(check(answers.collect::<Vec<_>>().as_bytes()), 0);
    }
}
