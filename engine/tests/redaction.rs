//! Tests that a redaction finds the encryption keys of erased attachments in the requests and snapshots of a group with
//! client sessions.

use engine::gateway::once::CREATE_ACCOUNTS_TOLD;
use engine::sessions::number;
use engine::{GroupId, Limits};
use ledger::account::Account;
use ledger::instruction::operation::PUT_ATTACHMENTS;
use ledger::pieces::Events;
use machine::ids::Index;
use machine::state_machine::{Asker, Command, StateMachine};
use net::tigerbeetle::batches;

use crate::machines::bank;

const GROUP: u64 = 1;

fn machine() -> impl StateMachine {
    let mut machine = bank(GroupId(GROUP), Limits::default());
    machine.hooks_mut().assign_group(GROUP, 2);
    machine.hooks_mut().raise(7);
    machine
}

/// Returns a session's request with two batches, which create the accounts 1 and 2.
fn creations() -> Vec<u8> {
    let mut events = Events::default();
    for id in [1, 2] {
        events.account(&Account::new(id, 1, 1), b"Erika Mustermann", [7; 16]);
    }
    batches::close(&mut events.bytes, 0, &[3, 3], size_of::<Account>());
    [&events.bytes[..], &1_u32.to_le_bytes()].concat()
}

const fn command(index: u64, operation: u8, payload: &[u8]) -> Command<'_> {
    Command {
        index: Index(index),
        time: 1_000 * index,
        operation,
        payload,
    }
}

/// Applies a command as the first request of a session, and returns the reply and the digest.
fn apply(machine: &mut impl StateMachine, command: Command<'_>) -> (Vec<u8>, u128) {
    let (number, mut reply) = (number(1, 1), Vec::new());
    machine.apply_for(Asker { client: 9, number }, command, &mut reply);
    (reply, machine.digest())
}

#[test]
fn a_repeated_request_of_a_session_loses_only_the_erased_key() {
    let (mut original, mut replayed, mut erasure) = (machine(), machine(), Events::default());
    let request = original
        .hooks()
        .secrets
        .encrypt(CREATE_ACCOUNTS_TOLD, &creations());
    let request = request.expect("it has attachments");
    erasure.replacement(2, 1, b"", [0; 16], 0);
    let log = [1, 2].map(|index| command(index, CREATE_ACCOUNTS_TOLD, &request));
    let outcomes = log.map(|command| apply(&mut original, command));
    let mut snapshot = Vec::new();
    assert!(original.begin_snapshot());
    while !original.next_snapshot_piece(1 << 20, &mut snapshot) {}
    apply(&mut original, command(3, PUT_ATTACHMENTS, &erasure.bytes));

    let redactor = original
        .hooks()
        .secrets
        .redactor(0)
        .expect("a ledger has one");
    let keys = redactor.keys(7, CREATE_ACCOUNTS_TOLD, &request);
    let has_keys = |bytes: &[u8]| {
        let has = |key: &[u8]| bytes.windows(key.len()).any(|part| part == key);
        Vec::from_iter(keys.iter().map(|key| has(&request[key.bytes.clone()])))
    };
    for (command, outcome) in log.into_iter().zip(outcomes) {
        let payload = &redactor.redact(GROUP, 7, command).expect("it has the key");
        assert_eq!(has_keys(payload), [true, false]);
        let command = Command { payload, ..command };
        assert_eq!(apply(&mut replayed, command), outcome);
    }

    let (mut redaction, mut redacted) = (redactor.snapshot(GROUP), Vec::new());
    for piece in snapshot.chunks(50) {
        redaction.push(piece, &mut redacted).expect("it is intact");
    }
    assert_eq!(redaction.finish().ok(), Some(true));
    assert_eq!(has_keys(&redacted), [true, false]);
    let mut restored = machine();
    restored.begin_restore();
    let result = restored.restore_piece(&redacted);
    (result.and_then(|()| restored.end_restore())).expect("it is valid");
    assert_eq!(restored.digest(), replayed.digest());
}

#[test]
fn a_session_tells_which_requests_it_will_never_execute() {
    let (mut machine, request) = (machine(), creations());
    let executed = |machine: &dyn StateMachine| {
        [1, 2].map(|nth| {
            let (client, number) = (9, number(1, nth));
            machine.hooks().secrets.has_executed(
                Asker { client, number },
                CREATE_ACCOUNTS_TOLD,
                &request,
            )
        })
    };
    assert_eq!(executed(&machine), [false, false]);
    apply(&mut machine, command(1, CREATE_ACCOUNTS_TOLD, &request));
    assert_eq!(executed(&machine), [true, false]);
}
