//! Tests that transactions which were prepared at an old format level still end correctly after an upgrade.

use ledger::Ledger;
use ledger::account::Account;
use ledger::instruction::operation::{CREATE_ACCOUNTS, CREATE_TRANSFERS, RESERVE, RESOLVE};
use ledger::mutants::{Mutant, plant};
use ledger::status::{CreateResult, CreateTransferStatus};
use ledger::transaction::{Answer, Reserve, Resolve, State};
use ledger::transfer::Transfer;
use machine::levels::{LEVEL_MIN, SPARSE_LEVEL};
use machine::state_machine::StateMachine;
use zerocopy::{FromBytes, IntoBytes};

use crate::commands::{apply, records};
use crate::script::ROOMY;

const NUMBER: u128 = 1 << 64;

fn payment(credit_account: u128) -> Transfer {
    Transfer::new(7, 1, 1)
        .between(1, credit_account)
        .with_amount(5)
}

/// Applies a request, and returns the state and the status of its answer.
fn state(ledger: &mut Ledger, operation: u8, body: &[u8]) -> (State, u32) {
    let answer = Answer::read_from_bytes(&apply(ledger, 1, operation, body)).expect("one answer");
    let state = State::from_number(answer.state.get()).expect("a state");
    (state, answer.status.get())
}

/// Sends a reserve request without a context, which creates a reservation at every format level.
fn reserve(ledger: &mut Ledger, event: Transfer) -> (State, u32) {
    let head = Reserve {
        number: NUMBER.into(),
        events: 1.into(),
        ..Reserve::default()
    };
    state(
        ledger,
        RESERVE,
        &[head.as_bytes(), event.as_bytes()].concat(),
    )
}

/// Returns a ledger that was asked to reserve the event at format level 4 and was then upgraded. It also returns the
/// answer to that request.
fn risen_after(event: Transfer) -> (Ledger, (State, u32)) {
    let mut ledger = Ledger::new(ROOMY).expect("sound limits");
    ledger.raise(SPARSE_LEVEL);
    let accounts = [1, 2].map(|id| Account::new(id, 1, 1));
    apply(&mut ledger, 1, CREATE_ACCOUNTS, accounts.as_bytes());
    let answer = reserve(&mut ledger, event);
    ledger.raise(LEVEL_MIN);
    (ledger, answer)
}

#[test]
fn an_open_reservation_holds_its_id_until_it_is_posted_or_voided() {
    for (posts, end, repeated) in [
        (1, State::Posted, CreateTransferStatus::Exists),
        (0, State::Void, CreateTransferStatus::Created),
    ] {
        let (mut ledger, answer) = risen_after(payment(2));
        assert_eq!(answer.0, State::Reserved);
        assert!(
            ledger
                .hooks()
                .waiting
                .is_held(CREATE_TRANSFERS, payment(2).as_bytes())
        );
        plant(Some(Mutant::PromiseForgotten));
        assert!(
            !ledger
                .hooks()
                .waiting
                .is_held(CREATE_TRANSFERS, payment(2).as_bytes())
        );
        plant(None);
        let resolve = Resolve {
            number: NUMBER.into(),
            posts: posts.into(),
            ..Resolve::default()
        };
        assert_eq!(state(&mut ledger, RESOLVE, resolve.as_bytes()).0, end);
        assert!(
            !ledger
                .hooks()
                .waiting
                .is_held(CREATE_TRANSFERS, payment(2).as_bytes())
        );
        let reply = apply(&mut ledger, 1, CREATE_TRANSFERS, payment(2).as_bytes());
        assert_eq!(
            records::<CreateResult>(&reply)[0].transfer_status(),
            Some(repeated)
        );
        let payer = ledger.account(1).expect("it was created");
        assert_eq!(
            (payer.debits_pending.get(), payer.debits_posted.get()),
            (0, 5)
        );
    }
}

#[test]
fn a_refused_reservation_keeps_its_answer_although_its_cause_is_gone() {
    let repeats_refusal = |mutant| {
        plant(mutant);
        let (mut ledger, first) = risen_after(payment(3));
        assert_eq!(
            first,
            (
                State::Refused,
                CreateTransferStatus::CreditAccountNotFound.number()
            )
        );
        apply(
            &mut ledger,
            1,
            CREATE_ACCOUNTS,
            Account::new(3, 1, 1).as_bytes(),
        );
        reserve(&mut ledger, payment(3)) == first
    };
    assert!(repeats_refusal(None));
    assert!(!repeats_refusal(Some(Mutant::RefusalForgotten)));
}
