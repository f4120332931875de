//! Copies the logs of a stopped node into logs for another number of cores, or into encrypted logs for
//! the same number.
//!
//! Each group's records are copied unchanged and in their order, together with its watermark (the
//! record of how far its log was durable). A new log therefore replays as the old one would have. The
//! old logs are only read.
//!
//! - A log with damage is refused, because a new log cannot express which records are lost.
//! - The new logs inherit the old logs' record of how far the other nodes' logs have reached, so this
//!   node still recognizes a peer that has lost its disk.
//! - The old logs may themselves have been rolled back. Each new log therefore stores where the old
//!   logs (its *predecessors*) ended, and the replicas vote only after the peers have confirmed those
//!   positions.

use std::collections::BTreeMap;

use machine::ids::NodeId;
use net::placement::{self, NodeCore};
use thiserror::Error;
use wal::marks::{PeerMark, Trust};
use wal::offline::{NewLog, StoppedLog};
use wal::{Device, DeviceError, Kind, Lost, Options, Recovered, Visit, WalError};

use crate::mutants::{Mutant, is_planted};
use crate::shard::disk_loss::peer_positions::FoundLog;
use crate::shard::disk_loss::peer_positions::position_marks::{self, Owner, Position};

/// The reason why a node's cores cannot be changed.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Error)]
#[non_exhaustive]
pub enum CoreChangeError {
    /// The log of this core is damaged or missing.
    #[error("the log of core {0} is damaged or missing")]
    Damaged(u16),
    /// The log of this core is a copy.
    #[error(
        "the log of core {0} was copied or moved, and the other nodes have not confirmed yet that it is current"
    )]
    Copied(u16),
    /// The log of this core cannot be read.
    #[error("the log of core {0} cannot be read: {1}")]
    Unreadable(u16, WalError),
    /// A new log cannot be written.
    #[error("the new logs cannot be written: {0}")]
    Unwritable(WalError),
}

/// A request to change a node's number of cores.
#[derive(Clone, Copy, Debug)]
pub struct CoreChange {
    /// The node's id.
    pub node: NodeId,
    /// The number of groups in the cluster.
    pub groups: u64,
    /// The present number of cores.
    pub from: u16,
    /// The new number of cores.
    pub to: u16,
}

/// Returns the device and the options of the log of the core with this number.
pub type OpenLog<'a, D> = &'a mut dyn FnMut(u16) -> Result<(D, Options), WalError>;

impl CoreChange {
    /// Writes the new logs, whose devices must be empty. They are durable when this returns, except
    /// for their watermarks.
    ///
    /// # Errors
    /// Fails if the change is impossible. The new logs must then be discarded.
    pub fn copy_logs<D: Device>(
        self,
        old: OpenLog<'_, D>,
        new: OpenLog<'_, D>,
        now_ns: u64,
    ) -> Result<(), CoreChangeError> {
        // A first pass checks that the change is possible. It also finds the old logs' creation times, because the new
        // logs must get later ones.
        let mut examiner = Examiner::default();
        let mut found = Vec::new();
        for core in 0..self.from {
            let log = read(old, core, &mut examiner)?;
            match log.opening.trust {
                _ if examiner.has_loss || !log.opening.damage.is_empty() => {
                    return Err(CoreChangeError::Damaged(core));
                }
                Trust::New => return Err(CoreChangeError::Damaged(core)),
                Trust::Copied => return Err(CoreChangeError::Copied(core)),
                Trust::Proven | Trust::Likely => found.push(log),
            }
        }
        let birth_min = found.iter().map(|log| log.birth + 1).max().unwrap_or(0);
        let create = |core| {
            let (device, options) = new(core)?;
            NewLog::create(device, options, now_ns, birth_min)
        };
        let logs: Result<_, _> = (0..self.to).map(create).collect();
        let mut copier = Copier {
            logs: logs.map_err(CoreChangeError::Unwritable)?,
            has_loss: false,
            result: Ok(()),
        };
        let unwritable = |error: DeviceError| CoreChangeError::Unwritable(error.into());
        for (core, first) in (0..).zip(&found) {
            let second = read(old, core, &mut copier)?;
            if copier.has_loss || second.upto != first.upto {
                return Err(CoreChangeError::Damaged(core));
            }
            copier.result.map_err(unwritable)?;
        }
        for (core, mut log) in (0..).zip(copier.logs) {
            let marked = |group: u64| {
                let old = &found[usize::from(placement::core_of(group, self.from))];
                let watermark = old.marked((group / u64::from(self.from)) as usize, group);
                watermark.filter(|_| !is_planted(Mutant::CoreChangeForgetsVotes))
            };
            let groups =
                placement::groups_of(core, self.to, self.groups.max(examiner.groups)).map(marked);
            log.mark(&Vec::from_iter(groups), &self.positions(&found, core));
            log.finish().map_err(unwritable)?;
        }
        Ok(())
    }

    /// Returns the watermarks that a new core inherits: the log positions of its peers, and those of
    /// this node's old logs.
    fn positions(self, found: &[StoppedLog], core: u16) -> Vec<PeerMark> {
        let own = NodeCore {
            core,
            cores: self.to,
        };
        let (mut watermarks, mut newest) = (Vec::new(), BTreeMap::new());
        for (core, log) in (0..).zip(found) {
            let old = NodeCore {
                core,
                cores: self.from,
            };
            let mut lineage = FoundLog::new(old, log.birth, log.upto, log.was_settled);
            let decoded = log
                .marked_peers()
                .filter_map(|one| position_marks::decode(&one, old));
            for (owner, position) in decoded {
                let key = match owner {
                    // Keep a log position that the node has stored under its own id. Such a position records that the
                    // node's disk was created after the cluster was founded.
                    Owner::Core(node, _) if node == self.node => (node, own),
                    Owner::Core(node, core) if own.is_peer_of(core) => (node, core),
                    Owner::Predecessor { core, was_settled } if !log.was_settled => {
                        lineage.add_predecessor(core, position, was_settled);
                        continue;
                    }
                    _ => continue,
                };
                let known = newest.entry(key).or_insert(position);
                *known = position.max(*known);
            }
            let (birth, lsn) = (log.birth, log.upto);
            lineage.add_predecessor(old, Position { birth, lsn }, lineage.was_settled);
            watermarks.extend(lineage.predecessor_marks());
        }
        let encode = |((node, core), position)| {
            position_marks::encode(Owner::Core(node, core), position, own)
        };
        watermarks.extend(newest.into_iter().map(encode));
        watermarks
    }
}

fn read<D: Device>(
    old: OpenLog<'_, D>,
    core: u16,
    visit: &mut dyn Visit,
) -> Result<StoppedLog, CoreChangeError> {
    let log = old(core).and_then(|(device, options)| StoppedLog::read(device, &options, visit));
    log.map_err(|error| CoreChangeError::Unreadable(core, error))
}

/// The visitor that reads the old logs first, to check that they can be copied.
#[derive(Default)]
struct Examiner {
    /// One more than the highest group number in the logs. After splits, it can exceed the cluster's
    /// initial number of groups.
    groups: u64,
    has_loss: bool,
}

impl Visit for Examiner {
    fn shown(&mut self, recovered: &Recovered<'_>) {
        self.groups = self.groups.max(recovered.record.group + 1);
    }

    fn lost(&mut self, _lost: Lost) {
        self.has_loss = true;
    }
}

/// The visitor that appends each record to the new log of its group.
struct Copier<D: Device> {
    logs: Vec<NewLog<D>>,
    has_loss: bool,
    result: Result<(), DeviceError>,
}

impl<D: Device> Visit for Copier<D> {
    fn shown(&mut self, recovered: &Recovered<'_>) {
        let record = &recovered.record;
        if record.kind == Kind::Meta && is_planted(Mutant::CoreChangeForgetsVotes) {
            return;
        }
        let core = placement::core_of(record.group, self.logs.len() as u16);
        let log = &mut self.logs[usize::from(core)];
        self.result = self.result.and_then(|()| log.append(record));
    }

    fn lost(&mut self, _lost: Lost) {
        self.has_loss = true;
    }
}
