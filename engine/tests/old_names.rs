//! Tests that programs written against the first public version, with its names, still compile and
//! work.
//!
//! `old_names/engine.rs` and `old_names/ledger.rs` name everything that was public in that version
//! (commit 3cd7a42).

#![allow(deprecated, reason = "old names are what this is about")]
#![allow(
    unused_imports,
    irrefutable_let_patterns,
    reason = "names are only named"
)]

/// Checks at compile time that types have these functions and constants.
macro_rules! names {
    ($($($part:ident)::+: $($name:ident)*;)*) => {$(
        const _: () = {
            use $($part)::+ as Type;
            fn _named() {
                $(let _ = Type::$name;)*
            }
        };
    )*};
}

/// Checks at compile time that structs have these public fields.
macro_rules! fields {
    ($($($part:ident)::+: $($name:ident)*;)*) => {$(
        const _: () = {
            use $($part)::+ as Type;
            fn _named(it: &Type) {
                $(let _ = &it.$name;)*
            }
        };
    )*};
}

/// Checks at compile time that enums have these variants and fields.
macro_rules! variants {
    ($($($part:ident)::+: $($name:ident($($field:ident)*))*;)*) => {$(
        const _: () = {
            use $($part)::+ as Type;
            fn _named(it: &Type) {
                $(if let Type::$name { $($field: _,)* .. } = it {})*
            }
        };
    )*};
}

#[path = "old_names/engine.rs"]
#[allow(clippy::all, reason = "names are only named")]
mod of_engine;
#[path = "old_names/ledger.rs"]
#[allow(clippy::all, reason = "names are only named")]
mod of_ledger;
#[path = "old_names/raft.rs"]
#[allow(clippy::all, reason = "names are only named")]
mod of_raft;

use std::sync::Arc;
use std::time::Duration;

use engine::door::{DoorOptions, with_sessions};
use engine::history::{HistoryOptions, Stay};
use engine::past::PastEntry;
use engine::{
    Admission, Client, Command, FormatOptions, GroupId, Io, Layout, Node, NodeAddress, Options,
    Pending, Refusal, RestoreError, Shelved, StateMachine, Teller, TellerError,
};
use ledger::ledger::Ledger;
use ledger::status::CreateResult;
use ledger::transfer::Transfer;

use crate::gateway::caller::{account, transfer};
use crate::ports::free_address;

const ADD: u8 = 1;

/// A state machine that implements the trait with the method names of the first version.
#[derive(Default)]
struct Counter {
    sum: u64,
    image: Vec<u8>,
    shelved: u64,
}

impl StateMachine for Counter {
    fn admit(&self, operation: u8, body: &[u8]) -> Result<Admission, Refusal> {
        match (operation, body.len()) {
            (ADD, 8) => Ok(Admission::Write),
            (ADD, _) => Err(Refusal::MalformedBody),
            _ => Err(Refusal::UnknownOperation),
        }
    }

    fn apply(&mut self, command: Command<'_>, reply: &mut Vec<u8>) {
        self.sum += command.payload.try_into().map_or(0, u64::from_le_bytes);
        reply.extend(self.sum.to_le_bytes());
    }

    fn query(&self, _operation: u8, _body: &[u8], reply: &mut Vec<u8>) {
        reply.extend(self.sum.to_le_bytes());
    }

    fn digest(&self) -> u128 {
        self.sum.into()
    }

    fn begin_image(&mut self) -> bool {
        self.image = self.sum.to_le_bytes().to_vec();
        true
    }

    fn next_image_piece(&mut self, _budget: usize, piece: &mut Vec<u8>) -> bool {
        piece.append(&mut self.image);
        true
    }

    fn abandon_image(&mut self) {
        self.image.clear();
    }

    fn begin_restore(&mut self) {
        *self = Self::default();
    }

    fn restore_piece(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        self.image.extend_from_slice(piece);
        Ok(())
    }

    fn end_restore(&mut self) -> Result<(), RestoreError> {
        let image = self.image.as_slice().try_into();
        self.sum = u64::from_le_bytes(image.map_err(|_| RestoreError::Incomplete)?);
        Ok(())
    }

    fn shelve(&mut self, chapter: u64, bytes: Arc<dyn Shelved>) -> Result<(), RestoreError> {
        assert_eq!(bytes.bytes(), [7], "the chapter");
        self.shelved = chapter + 1;
        Ok(())
    }

    fn reshelve(&mut self, chapter: u64, bytes: Arc<dyn Shelved>) -> Result<(), RestoreError> {
        self.shelve(chapter, bytes)
    }

    fn chapters(&self) -> u64 {
        self.shelved
    }
}

/// A wrapper that calls another state machine by the method names of the first version.
struct Around<M>(M);

impl<M: StateMachine> Around<M> {
    fn copy_into(&mut self, other: &mut M) {
        let mut image = Vec::new();
        assert!(self.0.begin_image(), "it keeps images");
        while !self.0.next_image_piece(1 << 16, &mut image) {}
        self.0.abandon_image();
        other.begin_restore();
        other.restore_piece(&image).expect("an image");
        other.end_restore().expect("a whole one");
        assert_eq!(self.0.digest(), other.digest());
    }
}

#[test]
fn the_engine_reaches_the_methods_of_an_old_state_machine() {
    let mut machine = Counter {
        sum: 5,
        ..Counter::default()
    };
    assert!(machine.begin_snapshot(), "it keeps snapshots");
    let mut snapshot = Vec::new();
    assert!(machine.next_snapshot_piece(1, &mut snapshot));
    assert_eq!(snapshot, 5_u64.to_le_bytes());
    machine.abandon_snapshot();
    let chapter = Arc::new(vec![7_u8]);
    machine.attach_chapter(0, chapter.clone()).expect("taken");
    machine.replace_chapter(1, chapter).expect("taken");
    assert_eq!(machine.chapters(), 2);
}

#[test]
fn an_old_program_may_call_the_ledger_by_the_old_names() {
    let ledger = || Ledger::new(ledger::limits::Limits::default()).expect("limits");
    let (one, mut other) = (ledger(), ledger());
    assert_eq!(one.unshelved(), 0);
    Around(one).copy_into(&mut other);
    let with_sessions = || with_sessions(GroupId(0), ledger());
    Around(with_sessions()).copy_into(&mut with_sessions());
}

fn layout() -> Layout {
    let address = free_address(1);
    let mut layout = Layout::new(5, vec![NodeAddress { id: 1, address }], 1, 1);
    layout.segment_bytes = 4 << 20;
    layout
}

#[test]
fn an_old_state_machine_runs_and_comes_back() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let layout = layout();
    engine::format(dir.path(), &FormatOptions::new(layout.clone(), 1)).expect("an empty folder");
    let options = Options {
        io: Io::Threads,
        history: Some(HistoryOptions::default()),
        ..Options::default()
    };
    for start in 1..=2_u64 {
        let machine = |_, _| Counter::default();
        let node = Node::start(dir.path(), &options, machine).expect("it starts");
        let mut client = Client::new(layout.clone(), start.into());
        let sum = client.request(GroupId(0), ADD, 5_u64.to_le_bytes().to_vec());
        assert_eq!(sum.expect("an answer")[..], (5 * start).to_le_bytes());
        let past = client.history(GroupId(0), 1).expect("the entries");
        let is_command = |entry: &&PastEntry| entry.operation == ADD && entry.payload.len() == 8;
        assert_eq!(past.entries.iter().filter(is_command).count() as u64, start);
        assert!(node.door().is_none());
        node.stop().expect("it stops in order");
    }
    assert_eq!(Stay::default(), Stay::Keep);
}

#[test]
fn an_old_client_of_the_ledger_moves_money() {
    let dir = tempfile::tempdir().expect("a temporary folder");
    let layout = layout();
    engine::format(dir.path(), &FormatOptions::new(layout.clone(), 1)).expect("an empty folder");
    let options = Options {
        io: Io::Threads,
        tigerbeetle: Some(DoorOptions {
            address: free_address(1),
            anywhere: false,
        }),
        ..Options::default()
    };
    let node = Node::start(dir.path(), &options, crate::machines::bank).expect("it starts");
    assert!(node.door().is_some());
    let teller = Teller::connect(5, &[layout.nodes[0].address]).expect("it answers");
    let pending = teller.create_accounts(&[account(1, 1), account(2, 1)]);
    assert_eq!(pending.expect("room").wait().expect("an answer").len(), 2);
    let pending: Result<Pending<CreateResult>, TellerError> =
        teller.create_transfers(&[transfer(1, 1, 1, 2)]);
    let results = pending.expect("room").wait_for(Duration::from_secs(60));
    assert_eq!(results.expect("an answer")[0].status.get(), u32::MAX);
    let found: Vec<Transfer> = teller
        .lookup_transfers(&[1])
        .expect("room")
        .wait()
        .expect("it");
    assert_eq!(found[0].amount.get(), 1);
    drop(teller);
    node.stop().expect("it stops in order");
}
