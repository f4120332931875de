//! Drives a state machine as a shard does: it applies commands, and writes and restores its files.

#![allow(dead_code, reason = "several programs include this file")]

use std::sync::Arc;

use machine::ids::Index;
use machine::state_machine::{Command, RestoreError, StateMachine};
use zerocopy::FromBytes;

pub(crate) const fn command(index: u64, time: u64, operation: u8, payload: &[u8]) -> Command<'_> {
    Command {
        index: Index(index),
        time,
        operation,
        payload,
    }
}

pub(crate) fn execute(machine: &mut impl StateMachine, command: Command<'_>) -> Vec<u8> {
    let mut reply = Vec::new();
    machine.apply(command, &mut reply);
    reply
}

/// Applies a command whose log index does not matter, and returns its reply.
pub(crate) fn apply(machine: &mut impl StateMachine, time: u64, code: u8, body: &[u8]) -> Vec<u8> {
    execute(machine, command(1, time, code, body))
}

pub(crate) fn reply_to(machine: &impl StateMachine, code: u8, body: &[u8]) -> Vec<u8> {
    let mut reply = Vec::new();
    machine.query(code, body, &mut reply);
    reply
}

/// Runs a read and returns the records of its reply.
pub(crate) fn query<T: FromBytes>(machine: &impl StateMachine, code: u8, body: &[u8]) -> Vec<T> {
    records(&reply_to(machine, code, body))
}

pub(crate) fn records<T: FromBytes>(reply: &[u8]) -> Vec<T> {
    let parse = |record: &[u8]| T::read_from_bytes(record).expect("a whole record");
    reply.chunks(size_of::<T>()).map(parse).collect()
}

/// Writes the chapter that is due in pieces of `budget` bytes, attaches it and returns it.
pub(crate) fn attach_next(machine: &mut impl StateMachine, budget: usize) -> Option<Vec<u8>> {
    let (due, mut bytes) = (machine.due_chapter()?, Vec::new());
    while !machine.next_chapter_piece(budget, &mut bytes) {}
    let attached = machine.attach_chapter(due, Arc::new(bytes.clone()));
    attached.expect("its own chapter");
    Some(bytes)
}

/// Calls [`attach_next`] until no chapter is due.
pub(crate) fn attach_due(machine: &mut impl StateMachine, budget: usize) -> Vec<Vec<u8>> {
    std::iter::from_fn(|| attach_next(machine, budget)).collect()
}

/// Runs the scrub up to the end of its present pass.
pub(crate) fn scrub(machine: &mut impl StateMachine) {
    while !machine.hooks_mut().scrub(&mut 4096) {}
}

/// Writes a whole snapshot in pieces of `budget` bytes.
pub(crate) fn take_snapshot(machine: &mut impl StateMachine, budget: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    assert!(machine.begin_snapshot());
    while !machine.next_snapshot_piece(budget, &mut bytes) {}
    bytes
}

/// Restores a snapshot that arrives in `pieces`, and its chapters from the first on.
pub(crate) fn restore_pieces<'a>(
    machine: &mut impl StateMachine,
    chapters: &[Vec<u8>],
    pieces: impl IntoIterator<Item = &'a [u8]>,
) -> Result<(), RestoreError> {
    machine.begin_restore();
    for piece in pieces {
        machine.restore_piece(piece)?;
    }
    for (number, bytes) in (0..).zip(chapters) {
        machine.attach_chapter(number, Arc::new(bytes.clone()))?;
    }
    machine.end_restore()
}
