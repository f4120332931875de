//! The state machine of all tests that need no ledger, and the calls of its clients.

use machine::hooks::{self, Hooks};
use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::{AtomicU64, Ordering};

use engine::clock::SystemClock;
use engine::{
    Admission, Asker, Client, ClientError, Command, GroupId, Index, Io, NodeId, QuerySlice,
    Refusal, RestoreError, StateMachine,
};

use crate::cluster::{Cluster, small_layout, wait_until};

/// Adds the number in the first eight bytes, and ignores the rest.
pub(crate) const ADD: u8 = 1;
pub(crate) const READ: u8 = 2;
/// Acts as `READ`, but takes as many nanoseconds as its body says.
pub(crate) const READ_SLOWLY: u8 = 3;
/// Answers with the command's timestamp. The number is that of a ledger operation, so that a ledger can apply the same
/// log.
pub(crate) const STAMP: u8 = ledger::instruction::operation::CLOSE_TIME;

/// The number of slow reads that have begun on any node of this process.
pub(crate) static SLOW_READS: AtomicU64 = AtomicU64::new(0);

/// Formats a cluster with one group that takes no snapshots, and so never truncates its log.
pub(crate) fn summing(io: Io, nodes: u32, first_disk: Option<&Path>) -> Cluster {
    let layout = small_layout(nodes, 1, 1);
    Cluster::new(io, layout, first_disk, |_, _| Counter::default())
}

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

/// Waits until a node's replica of a group has at least this sum, and returns the replica's actual sum.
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
    takes_snapshots: bool,
    image: Vec<u8>,
    /// The latest timestamp of a `STAMP`.
    time: u64,
}

impl Counter {
    pub(crate) fn with_snapshots() -> Self {
        Self {
            takes_snapshots: true,
            ..Self::default()
        }
    }

    pub(crate) fn at_time(time: u64) -> Self {
        Self {
            time,
            ..Self::default()
        }
    }
}

impl StateMachine for Counter {
    fn admit(&self, operation: u8, body: &[u8]) -> Result<Admission, Refusal> {
        match (operation, body.len()) {
            (ADD | STAMP, 8..) => Ok(Admission::Write),
            (READ, 0) | (READ_SLOWLY, 8) => Ok(Admission::Read),
            (ADD | READ, _) => Err(Refusal::MalformedBody),
            _ => Err(Refusal::UnknownOperation),
        }
    }

    fn apply(&mut self, command: Command<'_>, reply: &mut Vec<u8>) {
        if command.operation == STAMP {
            self.time = self.time.max(command.time);
            return reply.extend(command.time.to_le_bytes());
        }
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

    fn query_slice(&mut self, slice: QuerySlice<'_>) -> Option<Index> {
        if slice.operation == READ_SLOWLY {
            let end = slice.progress.get_or_insert_with(|| {
                SLOW_READS.fetch_add(1, Ordering::Relaxed);
                Box::new(SystemClock.now().0 + number(slice.payload))
            });
            if end.downcast_ref() > Some(&SystemClock.now().0) {
                // The thread parks between readings of the clock, because a busy loop would slow down the other
                // tests.
                std::thread::park_timeout(std::time::Duration::from_millis(1));
                return None;
            }
        }
        self.query(slice.operation, slice.payload, slice.reply);
        Some(slice.applied)
    }

    fn digest(&self) -> u128 {
        u128::from(self.sum) << 64 | u128::from(self.entries)
    }

    fn begin_snapshot(&mut self) -> bool {
        if !self.takes_snapshots {
            return false;
        }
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
        *self = Self::with_snapshots();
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

    fn hooks(&self) -> Hooks<'_> {
        Hooks {
            schedule: self,
            ..Hooks::NONE
        }
    }
}

impl hooks::Schedule for Counter {
    fn time(&self) -> u64 {
        self.time
    }
}

fn take<const BYTES: usize>(row: &mut &[u8]) -> Option<[u8; BYTES]> {
    let (taken, rest) = row.split_first_chunk()?;
    *row = rest;
    Some(*taken)
}
