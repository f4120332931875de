//! Tests the clock and the barriers that any state machine gets.

use backup::clocked::{LEVEL, MAGIC, replicated};
use backup::restorable::{Label, Labelled, Restorable};
use machine::barriers::{CLOSE_TIME, GET_MARKS, MARK_MOMENT, Marked, Marks};
use machine::ids::Index;
use machine::state_machine::{Admission, Asker, Command, Refusal, RestoreError, StateMachine};
use proptest::prelude::*;
use zerocopy::FromBytes;

/// Keeps the payloads of all commands, and answers each with its time. Every operation is a write.
#[derive(Default)]
struct Tape(Vec<u8>);

impl StateMachine for Tape {
    fn admit(&self, _: u8, _: &[u8]) -> Result<Admission, Refusal> {
        Ok(Admission::Write)
    }

    fn apply(&mut self, command: Command<'_>, reply: &mut Vec<u8>) {
        self.0.extend(command.payload);
        reply.extend(command.time.to_le_bytes());
    }

    fn query(&self, _: u8, _: &[u8], reply: &mut Vec<u8>) {
        reply.extend(&self.0);
    }

    fn digest(&self) -> u128 {
        xxhash_rust::xxh3::xxh3_128(&self.0)
    }

    fn begin_snapshot(&mut self) -> bool {
        true
    }

    fn next_snapshot_piece(&mut self, _: usize, piece: &mut Vec<u8>) -> bool {
        piece.extend(&self.0);
        true
    }

    fn begin_restore(&mut self) {
        self.0.clear();
    }

    fn restore_piece(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        self.0.extend(piece);
        Ok(())
    }

    fn end_restore(&mut self) -> Result<(), RestoreError> {
        Ok(())
    }
}

struct Group {
    tapes: Box<dyn Restorable>,
    state: Box<dyn StateMachine>,
    index: u64,
}

impl Group {
    fn at_level(level: u8) -> Self {
        let (name, version) = ("tape".to_owned(), 1);
        let tapes = Labelled::new(Label { name, version }, |_| Box::new(Tape::default()));
        let (mut state, index) = (tapes.machine(0), 0);
        state.hooks_mut().raise(level);
        let tapes = Box::new(tapes);
        Self {
            tapes,
            state,
            index,
        }
    }

    fn apply(&mut self, time: u64, operation: u8, payload: &[u8]) -> Vec<u8> {
        self.index += 1;
        let (index, mut reply) = (Index(self.index), Vec::new());
        let command = Command {
            index,
            time,
            operation,
            payload,
        };
        self.state.apply(command, &mut reply);
        reply
    }

    /// Applies a command of the application, and returns the time that it got.
    fn write(&mut self, time: u64, payload: &[u8]) -> u64 {
        u64::read_from_bytes(&self.apply(time, 1, payload)).unwrap()
    }

    fn mark(&mut self, time: u64, tag: u64) -> Marked {
        let body = self.tapes.barrier_request(0, MARK_MOMENT, tag).body;
        assert_eq!(self.state.admit(MARK_MOMENT, &body), Ok(Admission::Write));
        Marked::read_from_bytes(&self.apply(time, MARK_MOMENT, &body)).unwrap()
    }

    fn marks(&self) -> Marks {
        let (body, mut reply) = (self.tapes.barrier_request(0, GET_MARKS, 0).body, Vec::new());
        assert_eq!(self.state.admit(GET_MARKS, &body), Ok(Admission::Read));
        self.state.query(GET_MARKS, &body, &mut reply);
        Marks::read_from_bytes(&reply).unwrap()
    }

    fn snapshot(&mut self) -> Vec<u8> {
        let mut snapshot = Vec::new();
        assert!(self.state.begin_snapshot());
        while !self.state.next_snapshot_piece(64, &mut snapshot) {}
        snapshot
    }

    fn restored(snapshot: &[u8], piece_bytes: usize) -> Result<Self, RestoreError> {
        let mut group = Self::at_level(0);
        group.state.begin_restore();
        (snapshot.chunks(piece_bytes)).try_for_each(|piece| group.state.restore_piece(piece))?;
        group.state.end_restore().map(|()| group)
    }
}

#[test]
fn times_rise_whatever_the_leaders_clocks_do_and_are_known_in_advance() {
    let mut group = Group::at_level(LEVEL);
    for (time, expected) in [(100, 100), (100, 101), (7, 102), (500, 500)] {
        let command = Command {
            index: Index(group.index + 1),
            time,
            operation: 1,
            payload: &[],
        };
        let predicted = (group.tapes).first_timestamp(&*group.state, Asker::default(), command);
        assert_eq!([predicted, group.write(time, b"x")], [expected; 2]);
    }
    group.tapes.found(&mut *group.state, 900, &[]);
    let mut restored = Group::restored(&group.snapshot(), 5).unwrap();
    assert_eq!(restored.snapshot(), group.snapshot());
    assert_eq!(restored.write(1, b"y"), 901);
}

#[test]
fn a_barrier_reports_the_digest_and_the_first_change_after_it_and_changes_nothing() {
    let mut group = Group::at_level(LEVEL);
    group.write(10, b"a");
    assert_eq!(group.state.hooks().schedule.backup_mark(), None);
    let (digest, marked) = (group.state.digest(), group.mark(5, 1));
    assert_eq!([marked.index.get(), marked.time.get()], [2, 11]);
    assert_eq!([marked.digest.get(), group.state.digest()], [digest; 2]);
    let close = group.tapes.barrier_request(0, CLOSE_TIME, 0).body;
    assert_eq!(group.apply(20, CLOSE_TIME, &close), 20_u64.to_le_bytes());
    assert!(group.marks().is_unchanged());
    group.write(30, b"b");
    group.write(40, b"c");
    let marks = group.marks();
    assert_eq!([marks.changed_at.get(), marks.first_change.get()], [5, 30]);
    group.mark(50, 0);
    let newest = group.state.hooks().schedule.backup_mark().unwrap();
    assert_eq!(
        (newest.index, newest.snapshot_at),
        (Index(6), Some(Index(2)))
    );
}

#[test]
fn an_application_keeps_its_operation_numbers_and_below_level_7_its_bytes() {
    let mut group = Group::at_level(LEVEL);
    for operation in [CLOSE_TIME, MARK_MOMENT, GET_MARKS] {
        assert_eq!(group.state.admit(operation, &[7; 8]), Ok(Admission::Write));
        group.apply(1, operation, &[7; 8]);
    }
    assert_eq!(group.state.digest(), Tape(vec![7; 24]).digest());

    let mut older = Group::at_level(LEVEL - 1);
    assert_eq!([older.write(9, b"a"), older.write(3, b"b")], [9, 3]);
    assert_eq!(older.snapshot(), b"ab");
    let body = older.tapes.barrier_request(0, MARK_MOMENT, 0).body;
    let refusal = older.state.admit(MARK_MOMENT, &body);
    assert_eq!(refusal, Err(Refusal::UnknownOperation));
    assert_eq!(older.marks().level.get(), u64::from(LEVEL - 1));
}

#[test]
fn a_state_machine_gets_one_clock_and_a_snapshot_without_its_whole_head_is_refused() {
    let mut group = Group::at_level(LEVEL);
    group.state = replicated(group.state);
    group.write(1, b"");
    assert_eq!(
        group.snapshot(),
        [&MAGIC[..], &1_u64.to_le_bytes()].concat()
    );
    let short = Group::restored(&group.snapshot()[..20], 3);
    assert_eq!(short.err(), Some(RestoreError::Incomplete));
}

proptest! {
    #![proptest_config(ProptestConfig {
        rng_seed: proptest::test_runner::RngSeed::Fixed(1),
        failure_persistence: None,
        ..ProptestConfig::default()
    })]

    #[test]
    fn a_snapshot_of_either_level_is_restored_from_pieces_of_any_size(
        level in LEVEL - 1..=LEVEL,
        shared in 0..MAGIC.len(),
        rest in proptest::collection::vec(any::<u8>(), 0..40),
        piece_bytes in 1..50_usize,
    ) {
        let mut group = Group::at_level(level);
        group.write(77, &[&MAGIC[..shared], &rest[..]].concat());
        let snapshot = group.snapshot();
        let mut restored = Group::restored(&snapshot, piece_bytes).unwrap();
        prop_assert_eq!(restored.state.digest(), group.state.digest());
        prop_assert_eq!(restored.snapshot(), snapshot);
    }
}
