//! The fault in which a cluster of one node permanently loses an entry.
//!
//! The affected group must halt and report the loss, and must continue once the operator accepts
//! it.

use crate::generator::acks::StreamLog;
use crate::scenarios::faults::lab::Lab;
use crate::scenarios::faults::trouble::Trouble;

/// The flag with which an operator accepts that entries are lost.
const ACCEPT: &str = "--accept-loss";

/// Damages one entry of the only copy, and accepts the loss once the node has reported it. Returns
/// the group.
pub(super) fn lone_node(lab: &mut Lab) -> Result<u32, Trouble> {
    lab.await_writes(60)?;
    lab.kill(&[0])?;
    let group = lab.random.within(0..lab.nodes.target.groups as usize) as u32;
    let core = lab.nodes.target.core_of(group);
    let log = lab.log(0, core)?;
    let entries = log.transfers(group.into(), lab.workload.batch());
    let entry = entries[lab.random.within(entries.len() / 4..entries.len() / 2)];
    // Only the payload is damaged, because the rest of its page may hold entries of other groups.
    let description = log.damage_payload(entry, &mut lab.random)?;
    lab.record(description);

    lab.start(0, &[])?;
    let others: Vec<u32> = (0..lab.nodes.target.groups)
        .filter(|&other| other != group)
        .collect();
    lab.await_writes_to(&others, 5)?;
    let is_reported = |text: &str| {
        text.contains(&format!("group {group}")) && text.contains(&entry.index.to_string())
    };
    let wanted = format!("group {group} lacks entry {}", entry.index);
    lab.until(&format!("the start says that {wanted}"), |lab| {
        let stderr = lab.nodes.stderr_of(0);
        Ok((!is_reported(&stderr)).then(|| format!("it said: {stderr:?}")))
    })?;
    let cluster = lab.nodes.target.cluster.to_string();
    let address = lab.nodes.target.address(0, 0).to_string();
    let status = lab
        .nodes
        .run(&["status", "--cluster", &cluster, "--addresses", &address])?;
    if !is_reported(&status) {
        let missing = format!("`quorate status` does not say that {wanted}:\n{status}");
        return Err(Trouble::Unsaid(missing));
    }
    lab.kill(&[0])?;
    lab.start(0, &[ACCEPT])?;
    Ok(group)
}

/// Marks all batches of one group as in doubt, so that the verification allows them to be missing.
pub(super) fn forgive(logs: Vec<StreamLog>, group: u32) -> Vec<StreamLog> {
    let forgiven = |log: StreamLog| {
        if log.group() != group {
            return log;
        }
        let mut doubtful = StreamLog::new(log.stream(), group);
        log.batches().for_each(|_| {
            doubtful.begin();
        });
        doubtful
    };
    logs.into_iter().map(forgiven).collect()
}
