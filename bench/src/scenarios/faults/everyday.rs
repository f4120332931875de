//! The everyday faults: killed and paused processes, cut links, and full disks.

use crate::scenarios::faults::lab::Lab;
use crate::scenarios::faults::trouble::Trouble;
use crate::testbed::relay::State;

/// The free space that is left on a disk that should soon be full. One more log file fits, but not
/// two.
const FREE_BYTES: u64 = 6 << 20;

/// Kills one, two or all nodes and restarts them in random order, the last one sometimes late. It
/// does this three times.
pub(super) fn kill(lab: &mut Lab) -> Result<(), Trouble> {
    for _ in 0..3 {
        let writes = lab.random.within(5..30) as u64;
        lab.await_writes(writes)?;
        let mut dead = lab.random.permutation(lab.nodes.count());
        dead.truncate(lab.random.within(1..lab.nodes.count() + 1));
        lab.kill(&dead)?;
        let (&late, first) = dead.split_last().expect("one at least");
        first.iter().try_for_each(|&node| lab.start(node, &[]))?;
        if lab.random.one_of(&[true, false]) {
            // The nodes that are running form a quorum, so writes must continue without the last
            // one.
            lab.await_writes(5)?;
        }
        lab.start(late, &[])?;
    }
    Ok(())
}

/// Pauses one node while the others continue, or two so that none can.
pub(super) fn pause(lab: &mut Lab) -> Result<(), Trouble> {
    for _ in 0..3 {
        let writes = lab.random.within(5..30) as u64;
        lab.await_writes(writes)?;
        let order = lab.random.permutation(lab.nodes.count());
        lab.pause(order[0])?;
        lab.await_writes(5)?;
        if lab.random.one_of(&[true, false]) {
            lab.pause(order[1])?;
            lab.resume(order[0])?;
            lab.await_writes(5)?;
            lab.resume(order[1])?;
        } else {
            lab.resume(order[0])?;
        }
    }
    Ok(())
}

/// Cuts the links between two nodes, or all links of one node, and restores them. A cut link either
/// holds its bytes silently or closes its connections.
pub(super) fn cut(lab: &mut Lab) -> Result<(), Trouble> {
    for _ in 0..2 {
        let writes = lab.random.within(5..30) as u64;
        lab.await_writes(writes)?;
        let order = lab.random.permutation(lab.nodes.count());
        let cut = match lab.random.one_of(&[true, false]) {
            true => &order[1..],
            false => &order[1..2],
        };
        let state = lab.random.one_of(&[State::Held, State::Closed]);
        let ids: Vec<u32> = cut.iter().map(|&node| lab.nodes.id(node)).collect();
        lab.record(format!(
            "links of {} to {ids:?}: {state:?}",
            lab.nodes.id(order[0])
        ));
        let links = lab.nodes.links.of(order[0]);
        cut.iter().for_each(|&node| links.of(node).set(state));
        lab.await_writes(20)?;
        links.set(State::Open);
        lab.record("the links are restored".to_owned());
    }
    Ok(())
}

/// Fills the disks of some nodes until the nodes report it, and frees space again.
pub(super) fn full_disk(lab: &mut Lab) -> Result<(), Trouble> {
    fill(lab)?;
    relieve(lab)
}

/// Fills the disks of some nodes, restarts these nodes without any free space, and then frees
/// space.
pub(super) fn full_disk_restart(lab: &mut Lab) -> Result<(), Trouble> {
    fill(lab)?;
    let small = lab.small.clone();
    lab.kill(&small)?;
    let disks = lab.disks.as_ref().expect("the fault's cluster has them");
    for &node in &small {
        disks.fill(&lab.nodes.folder_of(node), 0)?;
    }
    lab.record("not a byte is left".to_owned());
    small.iter().try_for_each(|&node| lab.start(node, &[]))?;
    lab.until_each(&small, "answer with full disks", |_| true)?;
    relieve(lab)
}

fn fill(lab: &mut Lab) -> Result<(), Trouble> {
    lab.await_writes(5)?;
    let disks = lab.disks.as_ref().expect("the fault's cluster has them");
    for &node in &lab.small {
        disks.fill(&lab.nodes.folder_of(node), FREE_BYTES)?;
    }
    lab.record("the small disks are filled".to_owned());
    // Wait for at most a majority. Once that many disks are full, no write is accepted, so the other
    // disks never fill up.
    let majority = lab.nodes.count() / 2 + 1;
    let wanted = lab.small.len().min(majority);
    lab.until("nodes say that their disks are full", |lab| {
        let says_so = |node: &&usize| {
            let cores = lab.nodes.status(**node).unwrap_or_default();
            cores.iter().any(|core| core["storage"] == "full")
        };
        let full = lab.small.iter().filter(says_so).count();
        Ok((full < wanted).then(|| format!("{full} of {wanted} do")))
    })
}

fn relieve(lab: &mut Lab) -> Result<(), Trouble> {
    let disks = lab.disks.as_ref().expect("the fault's cluster has them");
    for &node in &lab.small {
        disks.relieve(&lab.nodes.folder_of(node))?;
    }
    lab.record("the small disks have room".to_owned());
    lab.await_writes(5)
}
