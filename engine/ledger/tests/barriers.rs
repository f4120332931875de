//! Tests backup barriers (log entries up to which the log is uploaded), and the order of timestamps on
//! which a restore relies.

use ledger::Ledger;
use ledger::instruction::operation as op;
use ledger::mark::{Marked, Marks};
use ledger::transaction::{Answer, Reserve, Resolve, State};
use ledger::transfer::Transfer;
use machine::ids::Index;
use machine::sender::Sender;
use machine::state_machine::{BackupMark, Refusal, StateMachine};
use zerocopy::{FromBytes, IntoBytes};

use crate::commands::{command, execute, query, restore_pieces, take_snapshot};
use crate::script::ROOMY;

const SECOND: u64 = 1_000_000_000;
const NOW: u64 = 1_000 * SECOND;

struct Group(Ledger, u64);

impl Group {
    /// Returns a group with two accounts, whose next entry has the index 2.
    fn new(level: u8) -> Self {
        let mut group = Self(Ledger::new(ROOMY).expect("sound limits"), 0);
        group.0.raise(level);
        let accounts = [1, 2].map(|id| ledger::account::Account::new(id, 1, 1));
        group.apply(SECOND, op::CREATE_ACCOUNTS, accounts.as_bytes());
        group
    }

    fn apply(&mut self, time: u64, operation: u8, payload: &[u8]) -> Vec<u8> {
        self.1 += 1;
        execute(&mut self.0, command(self.1, time, operation, payload))
    }

    fn write_barrier(&mut self, time: u64, wants_snapshot: u64) -> Marked {
        let reply = self.apply(time, op::MARK_MOMENT, wants_snapshot.as_bytes());
        Marked::read_from_bytes(&reply).expect("a mark")
    }

    /// Returns the indexes of the newest barrier and the newest change, and the first change's time.
    fn barrier_status(&self) -> [u64; 3] {
        let barrier_status = query::<Marks>(&self.0, op::GET_MARKS, &[]).remove(0);
        [
            barrier_status.marked_at,
            barrier_status.changed_at,
            barrier_status.first_change,
        ]
        .map(|number| number.get())
    }

    fn states(&mut self, time: u64, operation: u8, payload: &[u8]) -> Vec<Option<State>> {
        let reply = self.apply(time, operation, payload);
        let answers = <[Answer]>::ref_from_bytes(&reply).expect("answers").iter();
        Vec::from_iter(answers.map(|answer| State::from_number(answer.state.get())))
    }
}

fn payment(id: u128) -> Transfer {
    Transfer::new(id, 1, 1).between(1, 2).with_amount(1)
}

fn reserve(id: u128, after: u64) -> Vec<u8> {
    let head = Reserve {
        number: (id << 64).into(),
        after: after.into(),
        events: 1.into(),
        ..Reserve::default()
    };
    [head.as_bytes(), payment(id).as_bytes()].concat()
}

fn post(id: u128, after: u64) -> Resolve {
    Resolve {
        number: (id << 64).into(),
        after: after.into(),
        posts: 1.into(),
        ..Resolve::default()
    }
}

#[test]
fn a_mark_closes_the_time_and_is_forgotten_with_a_snapshot() {
    assert_eq!(
        Group::new(4).0.admit(op::MARK_MOMENT, &[0; 8]),
        Err(Refusal::UnknownOperation)
    );
    let mut group = Group::new(5);
    assert_eq!(group.0.hooks().schedule.backup_mark(), None);
    let digest = group.0.digest();
    let marked = group.write_barrier(NOW, 1);
    assert_eq!(
        (marked.index.get(), marked.time.get(), marked.digest.get()),
        (2, NOW, digest)
    );
    assert_eq!(
        group
            .0
            .first_timestamp(5, op::CREATE_TRANSFERS, payment(1).as_bytes()),
        NOW + 1
    );
    group.write_barrier(NOW, 0);
    assert_eq!(
        group.0.hooks().schedule.backup_mark(),
        Some(BackupMark::new(Index(3), Some(Index(2))))
    );

    let snapshot = take_snapshot(&mut group.0, 1 << 20);
    restore_pieces(&mut group.0, &[], [&snapshot[..]]).expect("its own snapshot");
    assert_eq!(
        (
            group.0.hooks().schedule.backup_mark(),
            group.barrier_status()[0]
        ),
        (None, 0)
    );
    group.write_barrier(NOW, 0);
    assert_eq!(
        group.barrier_status()[..2],
        [4, 3],
        "mark 3 may lack changes, for all that it knows"
    );
}

#[test]
fn only_what_alters_the_books_counts_as_a_change() {
    let mut group = Group::new(5);
    group.write_barrier(NOW, 0);
    group.apply(NOW + 1, op::PULSE, &[]);
    group.apply(NOW + 2, op::CLOSE_TIME, &[0; 8]);
    group.write_barrier(NOW + 3, 0);
    assert_eq!(group.barrier_status()[..2], [5, 1]);
    for (id, time) in [(1, NOW + 10), (2, NOW + 20)] {
        let mut pending = payment(id);
        (pending.flags, pending.timeout) = (2.into(), (id as u32).into());
        group.apply(time, op::CREATE_TRANSFERS, pending.as_bytes());
    }
    assert_eq!(group.barrier_status(), [5, 7, NOW + 10]);
    group.write_barrier(NOW + 30, 0);

    let first_expiry = NOW + SECOND + 50;
    assert_eq!(group.0.first_timestamp(NOW + 40, op::PULSE, &[]), 0);
    assert_eq!(
        group.0.first_timestamp(first_expiry, op::PULSE, &[]),
        first_expiry
    );
    group.apply(first_expiry, op::PULSE, &[]);
    assert_eq!(group.barrier_status(), [8, 9, first_expiry]);
    group.write_barrier(first_expiry, 0);
    group.write_barrier(NOW + 3 * SECOND, 0);
    assert_eq!(
        group.barrier_status()[..2],
        [11, 10],
        "mark 10 lacks the second expiry"
    );
}

#[test]
fn from_level_five_on_a_request_waits_until_it_is_later_than_what_it_has_seen() {
    let (busy, reserved) = (Some(State::Busy), Some(State::Reserved));
    let both = [reserve(1, NOW + SECOND - 1), reserve(2, NOW + SECOND)].concat();
    assert_eq!(Group::new(4).states(NOW, op::RESERVE, &both), [reserved; 2]);
    let mut group = Group::new(5);
    assert_eq!(
        group.0.first_timestamp(NOW, op::RESERVE, &both),
        NOW + SECOND
    );
    assert_eq!(group.states(NOW, op::RESERVE, &both), [reserved, busy]);

    let decided = NOW + 5 * SECOND;
    let post = post(1, decided);
    assert_eq!(
        group.states(NOW + 3 * SECOND, op::RESOLVE, post.as_bytes()),
        [busy]
    );
    assert_eq!(group.0.transfer(1), None);
    let states = group.states(NOW + 4 * SECOND + 1, op::RESOLVE, post.as_bytes());
    assert_eq!(states, [Some(State::Posted)]);
    assert!(group.0.transfer(1).expect("posted").timestamp.get() > decided);
}

#[test]
fn from_level_five_on_a_client_waits_instead_of_having_its_timestamp_lowered() {
    let is_early = |group: &Group, after| {
        let sender = Sender::new(1, false, NOW);
        let bodies = [
            (op::RESERVE, reserve(1, after)),
            (op::RESOLVE, post(1, after).as_bytes().to_vec()),
        ];
        bodies.map(|(operation, body)| group.0.hooks().admitting.is_early(sender, operation, &body))
    };
    assert_eq!(is_early(&Group::new(4), NOW + 1), [false; 2]);
    let mut group = Group::new(5);
    assert_eq!(is_early(&group, NOW), [false; 2]);
    assert_eq!(is_early(&group, NOW + 1), [true; 2]);
    group.write_barrier(NOW + 1, 0);
    assert_eq!(
        is_early(&group, NOW + 1),
        [false; 2],
        "the ledger is there already"
    );
}
