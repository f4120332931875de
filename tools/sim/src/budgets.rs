//! Checks that every process stays within its memory budget.
//!
//! The budget has a fixed amount for each core and group, plus an allowance for each byte of committed commands.
//!
//! - A ledger's state may grow only in proportion to the commands of its group.
//! - Each state machine is also checked by itself, so that the unused budget of other groups cannot
//!   hide its excess.

use crate::chronicle::Watched;
use crate::machine::Workload;
use crate::plan::Plan;
use crate::verdict::{Broken, Scope};
use crate::world::World;

/// The memory that each core may use for connections and queues.
const CORE_BYTES: u64 = 8 << 20;
/// The memory that each group may use for entries in progress, in addition to its cache of recent
/// entries and its state.
const GROUP_BYTES: u64 = 2 << 20;
/// The budget of an empty state machine, which covers its initial tables and a snapshot in
/// progress.
const STATE_BYTES: u64 = 256 << 10;
/// The bytes that a state machine may use for each byte of a command. A transfer of 128 bytes needs
/// a row of 128 bytes and 64 bytes of balances. A pending transfer also needs a slot of 144 bytes
/// and entries in a heap and an index.
const STATE_BYTES_PER_BYTE: u64 = 3;

/// Returns the budget of a state machine whose group has committed `agreed_bytes` of commands.
const fn of_state(plan: &Plan, agreed_bytes: u64) -> u64 {
    // An event of a cross-group transaction is held twice: as an intent, and as the transfer that
    // posts it.
    let rows = match plan.asked.workload {
        Workload::Chains => 2,
        _ => 1,
    };
    STATE_BYTES + STATE_BYTES_PER_BYTE * rows * agreed_bytes
}

/// Returns the memory that a process may use in addition to its state machines.
fn of_process(plan: &Plan, groups: u64) -> u64 {
    u64::from(plan.cores_max()) * CORE_BYTES + groups * (GROUP_BYTES + plan.window_bytes as u64)
}

impl World {
    /// Checks that every state machine and every process is within its budget.
    pub(crate) fn budgets(&mut self) -> Result<(), Broken> {
        for node in &mut self.nodes {
            let mut most = of_process(&self.plan, node.groups);
            let (cluster, number) = (node.cluster, node.number);
            for replica in node.replicas() {
                let group = replica.group.0;
                let scope = Scope { cluster, group };
                let bytes = Watched::of(replica).bytes() as u64;
                let allowed = of_state(
                    &self.plan,
                    self.plan
                        .lineage(scope)
                        .map(|one| self.chronicle.agreed_bytes(one))
                        .sum(),
                );
                most += allowed;
                if bytes > allowed {
                    return Err(Broken::StateOverBudget {
                        scope,
                        node: number,
                        bytes,
                        most: allowed,
                    });
                }
            }
            let bytes = node.memory();
            self.memory_max = self.memory_max.max((bytes * 1000 / most, bytes, most));
            if bytes > most {
                let node = number;
                return Err(Broken::OverBudget { node, bytes, most });
            }
        }
        Ok(())
    }
}
