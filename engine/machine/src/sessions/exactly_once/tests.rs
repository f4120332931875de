//! Tests that a state machine which implements only `apply` executes each request of a session once.

use super::*;
use crate::batch::{BATCH, Commands, REPLY_BYTES_MAX};
use crate::sessions::session_number;

const APPEND: u8 = 1;
const READ: u8 = 2;
/// Replies with as many bytes as the payload says.
const PAD: u8 = 3;

/// A string of bytes, which is also its own snapshot. It refuses to grow beyond `bytes_max`.
#[derive(Debug, Default)]
struct Text {
    bytes: Vec<u8>,
    bytes_max: Option<usize>,
}

impl StateMachine for Text {
    fn admit(&self, operation: u8, _: &[u8]) -> Result<Admission, Refusal> {
        match operation {
            APPEND if self.bytes_max == Some(self.bytes.len()) => Err(Refusal::Full),
            APPEND | PAD | BATCH => Ok(Admission::Write),
            READ => Ok(Admission::Read),
            _ => Err(Refusal::UnknownOperation),
        }
    }

    fn apply(&mut self, command: Command<'_>, reply: &mut Vec<u8>) {
        self.bytes.extend(command.payload);
        match (command.operation, command.payload.try_into()) {
            (PAD, Ok(length)) => *reply = vec![0; u32::from_le_bytes(length) as usize],
            _ => reply.extend((self.bytes.len() as u32).to_le_bytes()),
        }
    }

    fn query(&self, _: u8, _: &[u8], _: &mut Vec<u8>) {}

    fn digest(&self) -> u128 {
        xxhash_rust::xxh3::xxh3_128(&self.bytes)
    }

    fn begin_snapshot(&mut self) -> bool {
        true
    }

    fn next_snapshot_piece(&mut self, _: usize, piece: &mut Vec<u8>) -> bool {
        piece.extend(&self.bytes);
        true
    }

    fn restore_piece(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        self.bytes.extend(piece);
        Ok(())
    }

    fn end_restore(&mut self) -> Result<(), RestoreError> {
        Ok(())
    }
}

fn at_level(level: u8) -> ExactlyOnce<Text> {
    let mut machine = ExactlyOnce::new(Text::default());
    machine.raise(level);
    machine
}

/// Returns the first request of the session that the machine offers to a client.
fn first(machine: &ExactlyOnce<Text>, client: u128) -> Asker {
    let session = machine.next_session(client).expect("it has sessions");
    let number = session_number(session, 1);
    Asker { client, number }
}

/// Returns the reply to a request, or `None` if it is forgotten.
fn send(
    machine: &mut ExactlyOnce<Text>,
    asker: Asker,
    operation: u8,
    payload: &[u8],
) -> Option<Vec<u8>> {
    let (index, time, mut reply) = (Index(1), 1, Vec::new());
    let command = Command {
        index,
        time,
        operation,
        payload,
    };
    machine.apply_for(asker, command, &mut reply);
    (!machine.take_forgotten()).then_some(reply)
}

fn snapshot(machine: &mut ExactlyOnce<Text>) -> Vec<u8> {
    let mut bytes = Vec::new();
    assert!(machine.begin_snapshot());
    while !machine.next_snapshot_piece(7, &mut bytes) {}
    bytes
}

fn restored(snapshot: &[u8], cut: usize) -> ExactlyOnce<Text> {
    let mut machine = at_level(0);
    machine.begin_restore();
    for piece in snapshot.chunks(cut) {
        machine.restore_piece(piece).expect("it is valid");
    }
    machine.end_restore().expect("it is whole");
    machine.raise(7);
    machine
}

#[test]
fn a_repetition_gets_the_first_reply_also_after_a_snapshot_and_from_a_full_state() {
    let mut machine = at_level(7);
    let (one, other) = (first(&machine, 1), first(&machine, 2));
    let reply = send(&mut machine, one, APPEND, b"a");
    send(&mut machine, other, APPEND, b"b");
    let (bytes, digest) = (snapshot(&mut machine), machine.digest());
    for cut in [1, 5, 16, 17, 1000] {
        let mut machine = restored(&bytes, cut);
        assert_eq!(machine.digest(), digest);
        machine.inner.bytes_max = Some(2);
        let next = Asker {
            number: one.number + 1,
            ..one
        };
        let admitted = [one, next].map(|it| crate::hooks::admit_for(&machine, it, APPEND, b"a"));
        assert_eq!(admitted, [Ok(Admission::Write), Err(Refusal::Full)]);
        assert_eq!(send(&mut machine, one, APPEND, b"a"), reply);
        assert!(send(&mut machine, next, APPEND, b"c").is_some());
        assert_eq!(send(&mut machine, one, APPEND, b"a"), None);
        assert_eq!(machine.inner.bytes, b"abc");
    }
}

#[test]
fn the_table_is_bounded_and_an_evicted_session_executes_nothing() {
    let (mut machine, mut askers) = (at_level(7), Vec::new());
    let clients = 3 * SESSIONS_MAX + 5;
    for client in 1..=clients as u128 {
        let asker = first(&machine, client);
        assert!(send(&mut machine, asker, APPEND, b"x").is_some());
        askers.push(asker);
    }
    let mut machine = restored(&snapshot(&mut machine), 100);
    let mut repeat = |asker: &Asker| send(&mut machine, *asker, APPEND, b"x").is_some();
    let remembered = Vec::from_iter(askers.iter().map(&mut repeat));
    let (evicted, kept) = remembered.split_at(clients - SESSIONS_MAX);
    assert!(!evicted.contains(&true) && !kept.contains(&false));
    let invented = Asker {
        client: u128::MAX,
        number: session_number(1 << 30, 1),
    };
    assert!(!repeat(&invented));
    assert_eq!(machine.inner.bytes.len(), clients);
    let again = first(&machine, 1);
    assert!(send(&mut machine, again, APPEND, b"x").is_some());
}

#[test]
fn a_client_that_uses_an_identity_again_gets_no_reply_of_its_predecessor() {
    let mut machine = at_level(7);
    for payload in [b"a", b"b"] {
        let asker = first(&machine, 1);
        send(&mut machine, asker, APPEND, payload);
    }
    assert_eq!(machine.inner.bytes, b"ab");
}

#[test]
fn at_level_6_the_state_and_its_snapshots_are_those_of_the_inner_machine() {
    for text in [
        &b"old"[..],
        &MAGIC[..3],
        &[&MAGIC[..15], b"x"].concat(),
        b"",
    ] {
        let mut machine = at_level(6);
        let asker = first(&machine, 1);
        send(&mut machine, asker, APPEND, text);
        assert_eq!(machine.digest(), machine.inner.digest());
        assert_eq!(snapshot(&mut machine), text);
        for cut in [1, 100] {
            assert_eq!(restored(text, cut).inner.bytes, text);
        }
        send(&mut machine, asker, APPEND, text);
        assert_eq!(machine.inner.bytes, text.repeat(2));
    }
    let batch = Commands::default().payload(0..0);
    let admitted = [6, 7].map(|level| at_level(level).admit(BATCH, &batch));
    let expected = [Err(Refusal::UnknownOperation), Ok(Admission::Write)];
    assert_eq!(admitted, expected);
}

#[test]
fn a_reply_that_is_too_long_to_keep_is_not_produced_by_a_second_execution() {
    let mut machine = at_level(7);
    let (asker, length) = (first(&machine, 1), (KEPT_BYTES_MAX as u32).to_le_bytes());
    let reply = send(&mut machine, asker, PAD, &length);
    assert_eq!(reply.map(|reply| reply.len()), Some(KEPT_BYTES_MAX));
    assert_eq!(send(&mut machine, asker, PAD, &length), None);
    assert_eq!(machine.inner.bytes, length);
}

#[test]
fn a_batch_runs_in_order_until_its_reply_is_full() {
    let (mut machine, mut commands) = (at_level(7), Commands::default());
    let most = REPLY_BYTES_MAX as u32;
    for length in [1, most + 1, most, most, most, most] {
        commands.push(PAD, &length.to_le_bytes());
    }
    let (asker, payload) = (first(&machine, 1), commands.payload(0..6));
    let reply = send(&mut machine, asker, BATCH, &payload).expect("it is new");
    let ranges = batch::replies(&reply).expect("it is valid");
    let lengths = Vec::from_iter(ranges.into_iter().map(|at| Some(at?.len() as u32)));
    assert_eq!(lengths, [Some(1), None, Some(most), Some(most), Some(most)]);
    assert_eq!(send(&mut machine, asker, BATCH, &payload), Some(reply));
    assert_eq!(machine.inner.bytes.len(), 5 * 4);
}

#[test]
fn a_batch_is_refused_for_its_worst_command() {
    let mut machine = at_level(7);
    machine.inner.bytes_max = Some(0);
    let admit = |operations: &[u8], cut: usize| {
        let mut commands = Commands::default();
        operations.iter().for_each(|it| commands.push(*it, b"x"));
        let payload = commands.payload(0..operations.len());
        machine.admit(BATCH, &payload[..payload.len() - cut])
    };
    assert_eq!(admit(&[PAD, PAD], 0), Ok(Admission::Write));
    assert_eq!(admit(&[APPEND, PAD], 0), Err(Refusal::Full));
    assert_eq!(admit(&[APPEND, 9], 0), Err(Refusal::UnknownOperation));
    assert_eq!(admit(&[PAD, READ], 0), Err(Refusal::UnknownOperation));
    assert_eq!(admit(&[APPEND, PAD], 1), Err(Refusal::MalformedBody));
}
