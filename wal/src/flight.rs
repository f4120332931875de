//! Tracks the blocks that are being written, in log order, until they and all earlier blocks are
//! durable.
//!
//! - Writes complete in any order, but blocks leave only from the front of the queue. Durability is
//!   therefore reported in order.
//! - If a full disk refuses a block, the block keeps its position and its buffer, and is later written again
//!   completely.

use std::collections::VecDeque;

use crate::block::buffer::Buffer;
use crate::block::tally::Tally;
use crate::device::{Device, DeviceError, Operation};
use crate::limits::FULL_WRITE_RETRY_NS;
use crate::mutants::{Mutant, is_planted};

/// The state that the log reaches once a block and all earlier blocks are durable.
#[derive(Debug, Clone, Copy)]
pub(crate) struct DurableState {
    pub(crate) last_lsn: u64,
    /// The oldest segment needed, as of this block.
    pub(crate) live: u64,
    /// The segment and offset at which the block ends.
    pub(crate) end: (u64, u32),
    /// The counts of metadata records and of superseding entries, up to the end of the block.
    pub(crate) tally: Tally,
}

#[derive(Debug)]
enum WriteState {
    Writing,
    Durable,
    Refused(Operation),
}

#[derive(Debug)]
struct Block {
    landing: DurableState,
    begun_ns: u64,
    state: WriteState,
}

/// The outcome of a block's write.
pub(crate) enum Written {
    /// The block is durable. The fields are its buffer and the write's latency in nanoseconds.
    Durable(Buffer, u64),
    /// The disk was full or the write was short, so the block will be written again.
    Refused,
    /// The disk failed.
    Failed(Buffer, DeviceError),
}

#[derive(Debug)]
pub(crate) struct Flight {
    blocks: VecDeque<Block>,
    /// The sequence number of the first block in the queue.
    first: u64,
    writing: usize,
    retry_ns: Option<u64>,
}

impl Flight {
    /// Creates an empty queue. `first` is the sequence number of the next block.
    pub(crate) fn new(first: u64, capacity: usize) -> Self {
        Self {
            blocks: VecDeque::with_capacity(capacity),
            first,
            writing: 0,
            retry_ns: None,
        }
    }

    /// Returns whether all blocks have become durable and have left the queue.
    pub(crate) fn is_empty(&self) -> bool {
        self.blocks.is_empty()
    }

    /// Returns the number of writes that the device has not completed.
    pub(crate) const fn writing(&self) -> usize {
        self.writing
    }

    /// Returns whether a block is waiting for a retry because the disk was full.
    pub(crate) const fn is_refused(&self) -> bool {
        self.retry_ns.is_some()
    }

    /// Records that the write of the next block has started.
    pub(crate) fn begun(&mut self, landing: DurableState, now_ns: u64) {
        self.blocks.push_back(Block {
            landing,
            begun_ns: now_ns,
            state: WriteState::Writing,
        });
        self.writing += 1;
    }

    /// Records the completion of a write, and returns what it means for the block.
    pub(crate) fn written(
        &mut self,
        operation: Operation,
        result: Result<(), DeviceError>,
        now_ns: u64,
    ) -> Written {
        let nth =
            usize::try_from(operation.token - self.first).expect("only blocks in flight complete");
        let block = &mut self.blocks[nth];
        self.writing -= 1;
        match result {
            Ok(()) => {
                block.state = WriteState::Durable;
                Written::Durable(operation.buffer, now_ns.saturating_sub(block.begun_ns))
            }
            // The buffer still holds the complete block, so the same write can be repeated.
            Err(DeviceError::Full | DeviceError::Short { .. }) => {
                block.state = WriteState::Refused(operation);
                self.retry_ns = Some(now_ns.saturating_add(FULL_WRITE_RETRY_NS));
                Written::Refused
            }
            Err(_) if is_planted(Mutant::FailedWriteTakenAsDone) => {
                block.state = WriteState::Durable;
                Written::Durable(operation.buffer, 0)
            }
            Err(error) => Written::Failed(operation.buffer, error),
        }
    }

    /// Restarts the writes that a full disk refused, once the retry delay has passed. Returns the
    /// number of writes started.
    pub(crate) fn retry(&mut self, device: &mut impl Device, now_ns: u64) -> usize {
        let mut begun = 0;
        if self.retry_ns.is_none_or(|due_ns| now_ns < due_ns) {
            return begun;
        }
        for block in &mut self.blocks {
            if !matches!(block.state, WriteState::Refused(_)) {
                continue;
            }
            let WriteState::Refused(operation) =
                std::mem::replace(&mut block.state, WriteState::Writing)
            else {
                unreachable!("asked just before");
            };
            if let Err(operation) = device.write(now_ns, operation) {
                block.state = WriteState::Refused(operation);
                return begun;
            }
            block.begun_ns = now_ns;
            self.writing += 1;
            begun += 1;
        }
        self.retry_ns = None;
        begun
    }

    /// Removes the first block from the queue if it is durable, and returns the log's new durable state.
    pub(crate) fn next_landed(&mut self) -> Option<DurableState> {
        let block = self
            .blocks
            .pop_front_if(|block| matches!(block.state, WriteState::Durable))?;
        self.first += 1;
        Some(block.landing)
    }
}
