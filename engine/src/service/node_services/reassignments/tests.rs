//! Tests that a split is repeated after a data loss has undone it. A bare ledger stands in for each group.

use ledger::account::Account;
use ledger::instruction::operation::{CREATE_ACCOUNTS, CREATE_TRANSFERS};
use ledger::ledger::Ledger;
use ledger::limits::Limits;
use ledger::transfer::Transfer;
use machine::ids::{Index, Time};
use machine::state_machine::{Admission, Command, StateMachine};

use super::*;
use crate::service::background::Runner;
use node::config::Layout;

const MOVED: u32 = 7;
const SECOND: u64 = 1_000_000_000;

fn empty(group: u64) -> Ledger {
    let mut ledger = Ledger::new(Limits::default()).expect("valid limits");
    ledger.assign_group(group, 1);
    ledger.raise(u8::MAX);
    ledger
}

fn apply(ledger: &mut Ledger, time: u64, operation: u8, payload: &[u8]) -> Vec<u8> {
    let command = Command {
        index: Index(1),
        time,
        operation,
        payload,
    };
    let mut reply = Vec::new();
    ledger.apply(command, &mut reply);
    reply
}

/// Returns group 0, which has lost its split, and the new group.
fn after_the_loss() -> [Ledger; 2] {
    let accounts = [1, 2].map(|id| Account::new(id, MOVED, 1));
    let split = Directory::new(1).with(&[MOVED], None).expect("a split");
    let [mut parent, mut lost] = [0, 0].map(empty);
    for group in [&mut parent, &mut lost] {
        apply(group, SECOND, CREATE_ACCOUNTS, accounts.as_bytes());
    }
    let release = split.encode(Step::Release as u8);
    let released = apply(&mut lost, 2 * SECOND, REASSIGN, &release);
    let (_, released) = StepStatus::decode(&released).expect("a status");
    let (mut child, adoption) = (empty(1), released.encode(Step::Adopt as u8));
    apply(&mut child, 3 * SECOND, REASSIGN, &adoption);
    [parent, child]
}

/// Runs the service for a minute, and returns the number of its proposals. If `refusal` is given, group 0 gives that
/// answer when it is asked to release the ledger.
fn proposals(groups: &mut [Ledger; 2], refusal: Option<StepStatus>) -> usize {
    let layout = Layout::single_node(1, ([127, 0, 0, 1], 4_000).into(), 1);
    let (mut runner, mut proposals) = (Runner::new(&layout, 0, None, 0), 0);
    runner.calls.spawn(carry_out(runner.calls.clone(), true));
    for now in (10 * SECOND..70 * SECOND).step_by(EVERY_NS as usize) {
        runner.answer_calls(Time(now), |mut call| {
            let group = groups.get_mut(call.group as usize);
            let (group, mut reply) = (group.ok_or(Status::UnknownGroup)?, Vec::new());
            proposals += usize::from(call.operation == PROPOSE_REASSIGNMENT);
            let is_release = call.operation == REASSIGN && call.body[0] == Step::Release as u8;
            if let Some(status) = refusal.filter(|_| is_release) {
                call.body[0] = status as u8;
                reply = call.body;
            } else if group.admit(call.operation, &call.body) == Ok(Admission::Read) {
                group.query(call.operation, &call.body, &mut reply);
            } else {
                reply = apply(group, now, call.operation, &call.body);
            }
            Ok(reply.into())
        });
    }
    proposals
}

fn has_split(group: &Ledger) -> bool {
    group
        .hooks()
        .placement
        .ownership()
        .is_some_and(|own| own.has_split_off(1))
}

#[test]
fn a_lost_split_is_repeated() {
    let mut groups = after_the_loss();
    assert_eq!(proposals(&mut groups, None), 1);
    assert!(has_split(&groups[0]));
}

#[test]
fn a_refused_split_is_proposed_only_once() {
    let refusal = Some(StepStatus::LacksSharedHistory);
    assert_eq!(proposals(&mut after_the_loss(), refusal), 1);
}

#[test]
fn a_split_is_not_repeated_if_that_would_hide_a_payment() {
    let mut groups = after_the_loss();
    let payment = Transfer::new(1, MOVED, 1).between(1, 2).with_amount(5);
    apply(
        &mut groups[0],
        4 * SECOND,
        CREATE_TRANSFERS,
        payment.as_bytes(),
    );
    assert_eq!(proposals(&mut groups, None), 0);
    assert!(!has_split(&groups[0]));
}
