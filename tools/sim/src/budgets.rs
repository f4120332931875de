//! Memory budgets of a process: fixed amounts for its cores and groups, and a share for each byte of committed commands.
//!
//! - A ledger's state may grow only with the commands of its group.
//! - Each state is also checked by itself, so that the unused budget of others hides no excess.

use crate::machine::Workload;
use crate::plan::Plan;
use crate::verdict::{Broken, Scope};
use crate::world::World;

/// What each core may hold for connections and queues.
const CORE_BYTES: u64 = 8 << 20;
/// What each group may hold beside its window and its state: entries in progress.
const GROUP_BYTES: u64 = 2 << 20;
/// Budget of a state without commands: initial tables, a snapshot in progress.
const STATE_BYTES: u64 = 256 << 10;
/// What a state may hold for each byte of a command. A transfer of 128 bytes is kept in a row of 128 and the balances of 64
/// after it, and with a reservation in a slot of 144, a heap and an index besides.
const STATE_BYTES_PER_BYTE: u64 = 3;

/// Budget of a state whose group has committed commands of this many bytes.
const fn of_state(plan: &Plan, agreed_bytes: u64) -> u64 {
    // An event of a chain over groups is stored twice: as a reservation, and as the transfer that ends it.
    let rows = match plan.asked.workload {
        Workload::Chains => 2,
        _ => 1,
    };
    STATE_BYTES + STATE_BYTES_PER_BYTE * rows * agreed_bytes
}

/// What a process may hold beside its states.
const fn of_process(plan: &Plan, groups: u64) -> u64 {
    plan.cores as u64 * CORE_BYTES + groups * (GROUP_BYTES + plan.window_bytes as u64)
}

impl World {
    /// Every state and every process is within its budget.
    pub(crate) fn budgets(&mut self) -> Result<(), Broken> {
        for node in &mut self.nodes {
            let mut most = of_process(&self.plan, node.groups);
            let (cluster, number) = (node.cluster, node.number);
            for replica in node.cores.iter().flat_map(|core| core.shard.replicas()) {
                let group = replica.group.0;
                let scope = Scope { cluster, group };
                let bytes = replica.machine.bytes() as u64;
                let allowed = of_state(&self.plan, self.chronicle.agreed_bytes(scope));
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
