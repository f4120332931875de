//! Tests that a gateway's clients wait when a ledger's table is full, while native clients get a status
//! that says so.

use engine::gateway::once::CREATE_ACCOUNTS_ONCE;
use engine::gateway::with_sessions;
use engine::sessions;
use engine::{GroupId, Io};
use ledger::Ledger;
use ledger::capacity::{Capacity, TableRows};
use ledger::instruction::operation::RAISE_LIMITS;
use ledger::limits::Limits;
use machine::ids::Index;
use machine::state_machine::{Asker, Command, StateMachine};
use net::tigerbeetle::operation::CREATE_ACCOUNTS;
use zerocopy::{FromBytes, IntoBytes};

use crate::gateway::caller::{Caller, account, batch, statuses};
use crate::gateway::{Bank, CREATED};

#[test]
fn requests_wait_whole_at_a_full_table_until_its_limit_is_raised() {
    let bank = Bank::open(Io::Threads, 1, 1, 1);
    let mut callers = [1, 2].map(|client| Caller::registered(bank.gateway(0), client));
    // The table has room for either request but not for both, so both may pass the check before the log.
    for (caller, first) in callers.iter_mut().zip([1, 10_001]) {
        let accounts: Vec<_> = (first..first + 8000).map(|id| account(id, 1)).collect();
        caller.send(&caller.bytes_of(1, CREATE_ACCOUNTS, &batch(accounts.as_bytes(), 128)));
    }
    let mut operator = bank.group_client();
    let mut raise = |accounts: u64| {
        let most = TableRows {
            accounts: accounts.into(),
            ..TableRows::default()
        };
        let reply = operator
            .request(GroupId(0), RAISE_LIMITS, most.as_bytes().to_vec())
            .expect("an answer");
        let capacity = Capacity::read_from_bytes(&reply);
        capacity.expect("the limits").used.accounts.get()
    };
    let repeated = bank.count(0, "parts_again");
    let waits = (0..100_000).any(|_| raise(0) > 0 && bank.count(0, "parts_again") > repeated + 2);
    assert!(waits);
    assert_eq!(raise(16_000), 8000, "nothing of the other one was done");
    for caller in &mut callers {
        assert_eq!(statuses(&caller.reply().1), [CREATED; 8000]);
    }
}

#[test]
fn a_request_whose_room_was_taken_after_its_admission_is_not_remembered() {
    let limits = Limits {
        accounts_max: 1,
        ..Limits::default()
    };
    let mut machine = with_sessions(GroupId(0), Ledger::new(limits).expect("valid limits"));
    machine.hooks_mut().raise(machine::levels::LEVEL_MAX);
    let mut apply = |client: u32, request, operation, payload: &[u8]| {
        let sender = Asker {
            client: client.into(),
            number: sessions::number(client, request),
        };
        let (index, mut reply) = (Index(1), Vec::new());
        machine.apply_for(
            sender,
            Command {
                index,
                time: 1,
                operation,
                payload,
            },
            &mut reply,
        );
        let results = sessions::verdict(&reply).map(|(results, ..)| results.to_vec());
        assert!(operation == RAISE_LIMITS || results.is_none() == sessions::lacks_room(&reply));
        results
    };
    let (official, own) = (1, 2);
    apply(official, 0, sessions::REGISTER, &7_u32.to_le_bytes());
    apply(own, 0, sessions::REGISTER, &[]);
    let two = batch([account(1, 1), account(2, 1)].as_bytes(), 128);
    assert_eq!(apply(official, 1, CREATE_ACCOUNTS_ONCE, &two), None);
    let received = apply(own, 1, CREATE_ACCOUNTS_ONCE, &two).expect("it knows the status");
    assert_eq!(statuses(&received), [CREATED, 1001]);
    apply(own, 2, RAISE_LIMITS, [2_u64, 0, 0].as_bytes());
    let received = apply(official, 1, CREATE_ACCOUNTS_ONCE, &two).expect("there is room");
    assert_eq!(statuses(&received), [21, CREATED]);
}
