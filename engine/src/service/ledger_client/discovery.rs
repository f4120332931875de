//! Discovers a cluster's layout from the addresses of some of its nodes.
//!
//! - All addresses are queried in parallel, and any node that answers names the others. After the
//!   first answer, the others get a short grace period.
//! - If the caller's address for a node differs from the one that the cluster reports, the caller's
//!   is used, because the caller may be in a different network.
//! - If no node is found, the most specific error is returned.

use std::net::SocketAddr;
use std::sync::mpsc::{RecvTimeoutError, channel};
use std::thread;
use std::time::Duration;

use net::client::{ClientError, ClientOptions};
use net::inspect::{InspectHead, Topic};
use serde::Deserialize;

use crate::client::connect;
use crate::config::clock::SystemClock;
use crate::config::{Layout, NodeAddress};
use crate::network::tls::Tls;
use crate::service::ledger_client::LedgerClientError;

/// The timeout for connecting to one node, and again for its answer.
const PATIENCE: Duration = Duration::from_secs(5);
/// How long further nodes are waited for when one has answered.
const PATIENCE_MORE: Duration = Duration::from_millis(500);

/// A core's description of its cluster.
#[derive(Deserialize)]
struct ClusterAnswer {
    nodes: Vec<u32>,
    /// The address of core 0 of each node; missing in answers of older versions.
    #[serde(default)]
    addresses: Vec<SocketAddr>,
    core: u16,
    cores: u16,
    groups_total: u64,
}

/// Returns the layout of the cluster to which the nodes at these addresses belong.
///
/// # Errors
/// Returns `NoNode` or `Thread`.
pub(super) fn find(
    cluster: u64,
    addresses: &[SocketAddr],
    tls: Option<&Tls>,
) -> Result<Layout, LedgerClientError> {
    let (sender, answers) = channel();
    for &address in addresses {
        let (sender, tls) = (sender.clone(), tls.cloned());
        let ask = move || {
            // After enough answers nobody receives the rest.
            let _ = sender.send((address, ask_layout(cluster, address, tls.as_ref())));
        };
        let thread = thread::Builder::new().name("quorate-finding".to_owned());
        thread.spawn(ask).map_err(LedgerClientError::Thread)?;
    }
    drop(sender);
    let mut told: Option<ClusterAnswer> = None;
    let mut found = Vec::new();
    let mut cause = None;
    let mut deadline = SystemClock.now().plus(nanos(2 * PATIENCE));
    loop {
        let left = Duration::from_nanos(deadline.since(SystemClock.now()));
        match answers.recv_timeout(left) {
            Ok((address, Ok((id, answer)))) => {
                found.push(NodeAddress {
                    id,
                    address: of_core_0(address, answer.core),
                });
                if told.is_none() && !answer.addresses.is_empty() {
                    deadline = SystemClock.now().plus(nanos(PATIENCE_MORE));
                }
                told.get_or_insert(answer);
            }
            Ok((_, Err(error))) => cause = more_telling(cause, error),
            Err(RecvTimeoutError::Timeout | RecvTimeoutError::Disconnected) => break,
        }
    }
    let told = told.ok_or(LedgerClientError::NoNode(cause))?;
    Ok(Layout::new(
        cluster,
        places(&told, &found),
        told.cores,
        told.groups_total,
    ))
}

/// The addresses of the nodes, in the order of the groups' preferred leaders; nodes without a known
/// address are left out.
fn places(told: &ClusterAnswer, found: &[NodeAddress]) -> Vec<NodeAddress> {
    let place = |(at, &id): (usize, &u32)| {
        let asked = found.iter().find(|node| node.id == id);
        let asked = asked.map(|node| node.address);
        let own_word = told.addresses.get(at).copied();
        // A node that listens on all addresses does not know under which one it is reachable.
        let own_word = own_word.filter(|address| !address.ip().is_unspecified());
        let address = asked.or(own_word)?;
        Some(NodeAddress { id, address })
    };
    told.nodes.iter().enumerate().filter_map(place).collect()
}

/// Returns the address of a node's core 0, given the address at which its core `core` has answered.
fn of_core_0(mut address: SocketAddr, core: u16) -> SocketAddr {
    address.set_port(address.port().saturating_sub(core));
    address
}

fn nanos(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}

/// Returns the more specific of two errors. A refusal is more specific than a failed connection,
/// which is more specific than a timeout.
fn more_telling(one: Option<ClientError>, other: Option<ClientError>) -> Option<ClientError> {
    let weight = |error: &Option<ClientError>| match error {
        None => 0,
        Some(ClientError::TimedOut) => 1,
        Some(ClientError::Session(_)) => 3,
        Some(_) => 2,
    };
    if weight(&other) > weight(&one) {
        other
    } else {
        one
    }
}

fn ask_layout(
    cluster: u64,
    address: SocketAddr,
    tls: Option<&Tls>,
) -> Result<(u32, ClusterAnswer), Option<ClientError>> {
    let options = ClientOptions {
        timeout: PATIENCE,
        clock: || SystemClock.now().0,
        ..ClientOptions::new(cluster)
    };
    let mut connection = connect(address, options, tls)?;
    let question = InspectHead {
        id: 1,
        topic: Topic::Layout,
        argument: 0,
    };
    connection.ask(&question)?;
    let frame = connection.receive(PATIENCE)?;
    let told = serde_json::from_slice(&frame.bulk).map_err(|_| None)?;
    Ok((connection.welcome().node, told))
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_callers_addresses_count_before_the_nodes_own_word() {
        let at = |port| SocketAddr::from(([10, 0, 0, 1], port));
        let told = ClusterAnswer {
            nodes: vec![3, 1, 2],
            addresses: vec![at(30), at(10), SocketAddr::from(([0, 0, 0, 0], 20))],
            core: 0,
            cores: 1,
            groups_total: 1,
        };
        let own = NodeAddress {
            id: 1,
            address: SocketAddr::from(([192, 168, 0, 1], 4000)),
        };
        let found = places(&told, std::slice::from_ref(&own));
        let first = NodeAddress {
            id: 3,
            address: at(30),
        };
        assert_eq!(found, [first, own]);
        assert_eq!(of_core_0(at(4002), 2), at(4000));
    }
}
