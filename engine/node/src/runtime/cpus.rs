//! Chooses the CPU to which each core of a node is pinned.
//!
//! - CPUs listed in the options are used as given, including isolated ones (`isolcpus`). Listing a
//!   CPU that this process may not use is an error.
//! - Otherwise, cores are pinned only if the host has a CPU for every core of all the cluster's
//!   nodes on that host, because two cores pinned to one CPU are slower than two unpinned ones.
//!   CPUs reserved by nodes of other clusters are avoided.
//! - Under a CPU quota, no core is pinned, because other containers may use the same CPUs and the
//!   node cannot see them.
//! - A node that is alone on its host pins core 0 to the CPU that handles its disk's interrupts,
//!   which saves one wake-up for each write.

mod interrupts;
pub(crate) mod reservations;

use std::path::Path;
use std::thread;

use crate::config::error::EngineError;
use crate::config::{Layout, Options};
use crate::runtime::cpus::reservations::CpuReservations;
use machine::ids::NodeId;

/// Returns the CPU for each core of a node whose log is in `folder`, and the reservations of these
/// CPUs.
///
/// # Errors
/// Returns `Pin` if the options list a CPU that this process may not use.
pub(crate) fn choose(
    layout: &Layout,
    node: NodeId,
    options: &Options,
    folder: &Path,
) -> Result<(Vec<Option<usize>>, CpuReservations), EngineError> {
    let near = || interrupts::processor_of(folder);
    let mut reserved = CpuReservations::default();
    if let Some(named) = listed(layout, options)? {
        // Reserve each listed CPU so that other nodes avoid it. The CPU is used even if the reservation fails.
        for &cpu in named.iter().flatten() {
            let _ = reserved.take(cpu);
        }
        return Ok((named, reserved));
    }
    let usable = quota().map_or_else(usable, |_| Vec::new());
    let chosen = choose_from(&usable, near, layout, node, |cpu| reserved.take(cpu));
    if chosen.contains(&None) {
        reserved.clear();
    }
    Ok((chosen, reserved))
}

/// Returns the CPUs that the options list, if they list any.
///
/// # Errors
/// Returns `Pin` for a CPU that this process may not use.
pub(crate) fn listed(
    layout: &Layout,
    options: &Options,
) -> Result<Option<Vec<Option<usize>>>, EngineError> {
    let may_run_on = |cpu| usable().contains(&cpu) || can_run_on(cpu);
    let named = options.cpus.as_deref();
    let named = named.map(|named| checked(layout.cores, named, may_run_on));
    named
        .transpose()
        .map_err(|(core, cpu)| EngineError::Pin { core, cpu })
}

/// Returns the CPU quota of the process's control group, in whole CPUs and at least 1. Returns `None` if the process
/// may use all CPUs of its affinity mask.
pub(crate) fn quota() -> Option<usize> {
    // The standard library takes the lower of the mask and the quota, in both versions of cgroups.
    let allowed = thread::available_parallelism().ok()?.get();
    (allowed < usable().len()).then_some(allowed)
}

/// Returns the CPUs in this thread's affinity mask.
fn usable() -> Vec<usize> {
    let usable = core_affinity::get_core_ids().unwrap_or_default();
    usable.into_iter().map(|core| core.id).collect()
}

/// Returns whether a thread can be pinned to `cpu`, by trying it. The affinity mask cannot show
/// this, because it omits isolated CPUs.
fn can_run_on(cpu: usize) -> bool {
    // The number of bits in an affinity mask. Setting a bit beyond them aborts the process.
    const CPU_SETSIZE: usize = 1024;
    if cpu >= CPU_SETSIZE {
        return false;
    }
    let id = core_affinity::CoreId { id: cpu };
    let tried = thread::Builder::new().spawn(move || core_affinity::set_for_current(id));
    tried.is_ok_and(|tried| tried.join().unwrap_or(false))
}

/// Assigns the listed CPUs to the cores. Fails with the first pair of core and CPU that this
/// process may not use.
fn checked(
    cores: u16,
    named: &[usize],
    may_run_on: impl Fn(usize) -> bool,
) -> Result<Vec<Option<usize>>, (u16, usize)> {
    let named = (0..cores).zip(named);
    let checked = named.map(|(core, &cpu)| {
        if may_run_on(cpu) {
            Ok(Some(cpu))
        } else {
            Err((core, cpu))
        }
    });
    checked.collect()
}

fn choose_from(
    usable: &[usize],
    near: impl FnOnce() -> Option<usize>,
    layout: &Layout,
    node: NodeId,
    take: impl FnMut(usize) -> bool,
) -> Vec<Option<usize>> {
    let cores = usize::from(layout.cores);
    let own = layout
        .nodes
        .iter()
        .find(|known| known.id == node.0)
        .map(|known| known.address.ip());
    let mut neighbours = layout
        .nodes
        .iter()
        .filter(|known| Some(known.address.ip()) == own);
    let nodes = neighbours.clone().count();
    let rank = neighbours.position(|known| known.id == node.0).unwrap_or(0);
    if usable.len() < nodes * cores {
        return vec![None; cores];
    }
    let mut order = usable.to_vec();
    // Only a node that is alone on its host prefers its disk's CPU. Several nodes could prefer the
    // same CPU, and must not share it.
    if nodes == 1
        && let Some(near) = near()
    {
        order.sort_by_key(|&cpu| cpu != near);
    }
    // Each node of this cluster starts at its own range of CPUs, and skips CPUs that another node
    // has reserved.
    order.rotate_left(rank * cores);
    let mut take = take;
    let free = order.into_iter().filter(|&cpu| take(cpu));
    let chosen: Vec<Option<usize>> = free.take(cores).map(Some).collect();
    if chosen.len() == cores {
        chosen
    } else {
        vec![None; cores]
    }
}

#[cfg(test)]
mod tests {
    use machine::ids::NodeId;

    use super::{checked, choose_from};
    use crate::config::{Layout, NodeAddress};

    /// Nodes 1 and 2 on one host, node 3 on another, two cores each.
    fn layout() -> Layout {
        let node = |id, address: &str| {
            let address = address.parse().expect("an address");
            NodeAddress { id, address }
        };
        let nodes = vec![
            node(1, "10.0.0.1:7000"),
            node(2, "10.0.0.1:7010"),
            node(3, "10.0.0.2:7000"),
        ];
        Layout::new(1, nodes, 2, 1)
    }

    /// Checks the CPUs chosen for `node`, when nodes of other clusters have reserved the CPUs in
    /// `taken`.
    #[track_caller]
    fn check(
        usable: &[usize],
        near: Option<usize>,
        node: u32,
        taken: &[usize],
        expected: [Option<usize>; 2],
    ) {
        let is_free = |cpu| !taken.contains(&cpu);
        let chosen = choose_from(usable, || near, &layout(), NodeId(node), is_free);
        assert_eq!(chosen, expected);
    }

    #[test]
    fn neighbours_on_one_host_never_share_a_cpu() {
        check(&[0, 1, 4, 5], Some(4), 1, &[], [Some(0), Some(1)]);
        check(&[0, 1, 4, 5], Some(1), 2, &[], [Some(4), Some(5)]);
        check(&[0, 1], None, 3, &[], [Some(0), Some(1)]);
    }

    #[test]
    fn what_a_node_of_another_layout_has_is_left_to_it() {
        check(&[0, 1, 4, 5], Some(4), 3, &[4, 0], [Some(1), Some(5)]);
        check(&[0, 1, 4, 5], None, 3, &[0, 1, 4], [None, None]);
    }

    #[test]
    fn a_node_alone_on_its_host_begins_where_its_disk_interrupts() {
        check(&[0, 1, 4, 5], Some(4), 3, &[], [Some(4), Some(0)]);
        check(&[0, 1, 4, 5], Some(7), 3, &[], [Some(0), Some(1)]);
    }

    #[test]
    fn where_cpus_are_too_few_cores_float() {
        check(&[0, 1, 2], Some(1), 1, &[], [None, None]);
        check(&[0], Some(0), 3, &[], [None, None]);
        check(&[], Some(0), 3, &[], [None, None]);
    }

    #[test]
    fn named_cpus_are_taken_or_refused() {
        let may_run_on = |cpu| cpu < 3;
        assert_eq!(checked(2, &[2, 0], may_run_on), Ok(vec![Some(2), Some(0)]));
        assert_eq!(checked(2, &[2, 7], may_run_on), Err((1, 7)));
        assert!(super::can_run_on(
            core_affinity::get_core_ids().expect("every Linux tells")[0].id
        ));
        assert!(
            ![1000, 1024, usize::MAX].into_iter().any(super::can_run_on),
            "no test runs on so large a machine"
        );
    }

    #[test]
    fn a_cpu_outside_the_own_mask_can_be_named_as_isolated_ones_are() {
        let all = core_affinity::get_core_ids().expect("every Linux tells");
        let pinned = std::thread::spawn(move || {
            assert!(core_affinity::set_for_current(all[0]));
            all.iter().all(|cpu| super::can_run_on(cpu.id))
        });
        assert!(pinned.join().expect("it pins itself"));
    }
}
