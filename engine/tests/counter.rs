//! A state machine for tests, which keeps a sum and the number of additions, and the calls of its clients.

use std::collections::BTreeMap;

use engine::{
    Admission, Asker, Client, ClientError, Command, GroupId, NodeId, Refusal, RestoreError,
    StateMachine,
};

use crate::cluster::wait_until;

pub(crate) const ADD: u8 = 1;
pub(crate) const READ: u8 = 2;
/// Like `ADD`, but allows arbitrary padding after the number.
pub(crate) const ADD_MUCH: u8 = 3;

/// Returns an incompressible body of `bytes` bytes that adds `amount`.
pub(crate) fn much(amount: u64, bytes: usize) -> Vec<u8> {
    let mut random = amount | 1;
    let noise = std::iter::repeat_with(|| {
        random ^= random << 13;
        random ^= random >> 7;
        random ^= random << 17;
        random.to_le_bytes()
    });
    let mut body: Vec<u8> = noise.flatten().take(bytes).collect();
    body[..8].copy_from_slice(&amount.to_le_bytes());
    body
}

pub(crate) fn number(bytes: &[u8]) -> u64 {
    u64::from_le_bytes(bytes.try_into().expect("eight bytes"))
}

pub(crate) fn add(client: &mut Client, group: u64, amount: u64) -> Result<u64, ClientError> {
    let reply = client.request(GroupId(group), ADD, amount.to_le_bytes().to_vec())?;
    Ok(number(&reply))
}

pub(crate) fn read(client: &mut Client, group: u64) -> u64 {
    let reply = client.request(GroupId(group), READ, Vec::new());
    number(&reply.expect("a linearizable read"))
}

/// Waits until a node's replica of a group has at least this sum, and returns its sum.
pub(crate) fn await_sum(client: &mut Client, node: u32, group: u64, least: u64) -> u64 {
    let mut sum = 0;
    wait_until(&format!("node {node} has {least} in group {group}"), || {
        let reply = client.read_local(NodeId(node), GroupId(group), READ, Vec::new());
        sum = number(&reply.expect("the node answers"));
        sum >= least
    });
    sum
}

/// Keeps a sum and the number of additions. It applies each client request once, however often it
/// arrives.
#[derive(Default)]
pub(crate) struct Counter {
    sum: u64,
    entries: u64,
    /// The highest request number applied for each client.
    numbers: BTreeMap<u128, u64>,
    image: Vec<u8>,
}

impl StateMachine for Counter {
    fn admit(&self, operation: u8, body: &[u8]) -> Result<Admission, Refusal> {
        match (operation, body.len()) {
            (ADD, 8) => Ok(Admission::Write),
            (ADD_MUCH, 8..) => Ok(Admission::Write),
            (READ, 0) => Ok(Admission::Read),
            (ADD | READ, _) => Err(Refusal::MalformedBody),
            _ => Err(Refusal::UnknownOperation),
        }
    }

    fn apply(&mut self, command: Command<'_>, reply: &mut Vec<u8>) {
        let amount = command.payload.first_chunk();
        self.sum += u64::from_le_bytes(*amount.expect("admitted with eight bytes"));
        self.entries += 1;
        self.query(READ, &[], reply);
    }

    /// Skips duplicates, which occur when a leader logs a request but fails before it answers.
    fn apply_for(&mut self, sender: Asker, command: Command<'_>, reply: &mut Vec<u8>) {
        let highest = self.numbers.entry(sender.client).or_default();
        if sender.number > *highest {
            *highest = sender.number;
            self.apply(command, reply);
        } else {
            self.query(READ, &[], reply);
        }
    }

    fn query(&self, _operation: u8, _body: &[u8], reply: &mut Vec<u8>) {
        reply.extend(self.sum.to_le_bytes());
    }

    fn digest(&self) -> u128 {
        u128::from(self.sum) << 64 | u128::from(self.entries)
    }

    fn begin_snapshot(&mut self) -> bool {
        self.image = self.digest().to_le_bytes().to_vec();
        for (client, number) in &self.numbers {
            self.image.extend(client.to_le_bytes());
            self.image.extend(number.to_le_bytes());
        }
        true
    }

    fn next_snapshot_piece(&mut self, _budget: usize, piece: &mut Vec<u8>) -> bool {
        piece.append(&mut self.image);
        true
    }

    fn begin_restore(&mut self) {
        *self = Self::default();
    }

    fn restore_piece(&mut self, piece: &[u8]) -> Result<(), RestoreError> {
        self.image.extend_from_slice(piece);
        Ok(())
    }

    fn end_restore(&mut self) -> Result<(), RestoreError> {
        let image = std::mem::take(&mut self.image);
        let (digest, numbers) = image.split_first_chunk().ok_or(RestoreError::Incomplete)?;
        let digest = u128::from_le_bytes(*digest);
        (self.sum, self.entries) = ((digest >> 64) as u64, digest as u64);
        for mut row in numbers.chunks(24) {
            let client = take(&mut row).map(u128::from_le_bytes);
            let number = take(&mut row).map(u64::from_le_bytes);
            let row = client.zip(number).ok_or(RestoreError::Incomplete)?;
            self.numbers.extend([row]);
        }
        Ok(())
    }
}

fn take<const BYTES: usize>(row: &mut &[u8]) -> Option<[u8; BYTES]> {
    let (taken, rest) = row.split_first_chunk()?;
    *row = rest;
    Some(*taken)
}
