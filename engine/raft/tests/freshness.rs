//! Tests of bounded-staleness reads: the freshness that a replica reports must be true, and not
//! needlessly old.
//!
//! In addition, `Cluster::check_freshness` checks after every step of every test that no replica
//! overstates its freshness. The random schedules run that check with drifting clocks.

use std::panic::{AssertUnwindSafe, catch_unwind};

use raft::ids::{NodeId, Time};
use raft::mutants::Mutant;

use crate::cluster::{Cluster, TIMEOUT, node};

/// Returns three nodes with an elected leader. The clock of node 1 runs `rate` thousandths fast,
/// and that of node 2 as much slow. The configured bound on drift is a tenth.
fn group(rate: i64, mutant: Option<Mutant>) -> Cluster {
    let mut cluster = Cluster::with(3, |config| {
        config.lease_drift = Some(TIMEOUT / 10);
        config.mutant = mutant;
    });
    for (node, rate) in cluster.nodes.values_mut().zip([rate, -rate, 0]) {
        node.rate = rate;
    }
    cluster.elect();
    cluster.pass(TIMEOUT);
    cluster
}

fn reflects(cluster: &Cluster, id: u32) -> Option<Time> {
    cluster.raft(id).reflects(cluster.local(node(id)))
}

/// Returns the upper bound that a node reports for the staleness of its state.
fn age(cluster: &Cluster, id: u32) -> Option<u64> {
    let now = cluster.local(node(id));
    reflects(cluster, id).map(|at| now.since(at))
}

fn renew(cluster: &mut Cluster) {
    let leader = cluster.leader().expect("a leader");
    cluster.mutate(leader, |raft, now, _| raft.renew(now));
    cluster.settle();
}

#[test]
fn followers_know_how_old_their_state_is_without_a_round_of_their_own() {
    let mut cluster = group(45, None);
    assert_eq!(reflects(&cluster, 2), None, "nothing was stated");
    cluster.propose(node(1));
    cluster.settle();
    renew(&mut cluster);
    cluster.exchange_closed_timestamps();
    for id in [2, 3] {
        // The last exchange of heartbeats is a tenth of a timeout old, and the allowance for drift
        // adds a little to that.
        let age = age(&cluster, id).expect("the leader has stated something");
        assert!(age <= TIMEOUT / 10 + TIMEOUT / 50, "node {id}: {age}");
    }
    // Without new closed timestamps, the reported staleness grows with the clock.
    cluster.pass(5 * TIMEOUT);
    assert!(age(&cluster, 2).is_some_and(|age| age >= 4 * TIMEOUT));
    assert!(cluster.raft(1).term() == cluster.raft(2).term());
}

#[test]
fn what_is_not_applied_is_not_reflected() {
    let mut cluster = group(0, None);
    renew(&mut cluster);
    cluster.exchange_closed_timestamps();
    let before = reflects(&cluster, 3).expect("stated");
    cluster.sever(node(1), node(3));
    cluster.propose(node(1));
    cluster.settle();
    cluster.pass(TIMEOUT / 5);
    renew(&mut cluster);
    // Hand the closed timestamp directly to node 3, which still lacks the entry.
    let closed = cluster
        .raft(1)
        .closed(cluster.local(node(1)))
        .expect("a lease");
    cluster.mutate(node(3), |raft, _, liveness| {
        raft.closed_at(node(1), 1, closed, liveness);
    });
    assert_eq!(reflects(&cluster, 3), Some(before));
    cluster.heal();
    cluster.settle();
    let after = reflects(&cluster, 3);
    assert!(after > Some(before), "{after:?}: applied, and so reflected");
}

#[test]
fn a_leader_without_a_quorum_states_nothing_new() {
    let mut cluster = group(0, None);
    renew(&mut cluster);
    cluster.isolate(node(1));
    cluster.pass(TIMEOUT / 2);
    renew(&mut cluster);
    let now = cluster.local(node(1));
    assert!(
        cluster
            .raft(1)
            .closed(now)
            .is_some_and(|closed| closed.at == now),
        "the lease is in force"
    );
    cluster.pass(TIMEOUT * 45 / 100);
    let now = cluster.local(node(1));
    let closed = cluster.raft(1).closed(now).expect("the past stays closed");
    assert!(now.since(closed.at) > TIMEOUT * 9 / 10);
}

#[test]
fn a_statement_of_another_process_of_the_leader_is_not_translated() {
    let mut cluster = group(0, None);
    renew(&mut cluster);
    cluster.closed_timestamps.clear();
    cluster.exchange_heartbeats();
    let old = *cluster.closed_timestamps.front().expect("the leader spoke");
    assert_eq!(old.from, node(1));
    cluster.restart(node(1));
    cluster.exchange_heartbeats();
    cluster.exchange_heartbeats();
    let at = cluster
        .closed_timestamps
        .iter()
        .position(|statement| statement.closed == old.closed);
    cluster.deliver_closed_timestamp(at.expect("on its way"));
    assert_eq!(reflects(&cluster, old.to.0), None);
}

#[test]
fn without_a_bound_on_drift_no_statement_is_believed() {
    let mut cluster = Cluster::of(3);
    cluster.elect();
    renew(&mut cluster);
    cluster.exchange_closed_timestamps();
    assert_eq!(reflects(&cluster, 2), None);
    assert!(reflects(&cluster, 1).is_some(), "its own clock it knows");
}

/// Cuts the leader off while the others elect a new one and commit, and checks that no node
/// overstates its freshness.
fn deposed(mutant: Option<Mutant>) {
    let mut cluster = group(0, mutant);
    cluster.sever(node(1), node(2));
    cluster.sever(node(1), node(3));
    cluster.mutate(node(2), |raft, now, _| raft.campaign(now));
    cluster.pass(2 * TIMEOUT);
    assert_eq!(cluster.leader(), Some(node(2)));
    cluster.propose(node(2));
    cluster.settle();
    cluster.step_clock(TIMEOUT / 10);
    cluster.check();
}

#[test]
fn a_deposed_leader_does_not_close_the_present() {
    let run = |mutant| {
        let result = catch_unwind(AssertUnwindSafe(|| {
            // Node 1 gets no ticks, so it still considers itself the leader while the others elect
            // a new one.
            let mut cluster = group(0, mutant);
            cluster.isolate(node(1));
            cluster.nodes.get_mut(&node(1)).expect("known").wake = None;
            for _ in 0..30 {
                cluster.now = cluster.now.plus(TIMEOUT / 10);
                for id in [2, 3] {
                    cluster.mutate(node(id), |raft, now, liveness| raft.tick(now, liveness));
                }
                cluster.settle();
            }
            assert_eq!(cluster.leader(), Some(node(2)));
            cluster.propose(node(2));
            cluster.settle();
            cluster.now = cluster.now.plus(TIMEOUT);
            cluster.check();
        }));
        result.is_ok()
    };
    assert!(run(None));
    assert!(!run(Some(Mutant::ClosedWithoutRound)));
    println!("{:?}: caught", Mutant::ClosedWithoutRound);
    deposed(None);
}

#[test]
fn clocks_drift_and_the_claim_allows_for_it() {
    let run = |mutant| {
        let result = catch_unwind(AssertUnwindSafe(|| {
            let mut cluster = group(45, mutant);
            renew(&mut cluster);
            cluster.exchange_closed_timestamps();
            // Let the clocks drift for two timeouts without heartbeats. The leader's is the
            // fastest, and node 2's is the slowest.
            cluster.now = cluster.now.plus(2 * TIMEOUT);
            renew(&mut cluster);
            let closed = cluster.raft(1).closed(cluster.local(node(1)));
            let closed = closed.expect("a round was confirmed");
            cluster.propose(node(1));
            // Commit the entry through node 3, while the packet for node 2 stays in flight.
            let cut: Vec<NodeId> = vec![node(2)];
            while let Some(at) = cluster
                .network
                .iter()
                .position(|packet| !cut.contains(&packet.to))
            {
                cluster.complete(node(1));
                cluster.complete(node(3));
                cluster.deliver(at);
                cluster.complete(node(3));
            }
            cluster.now = cluster.now.plus(TIMEOUT / 20);
            cluster.mutate(node(2), |raft, _, liveness| {
                raft.closed_at(node(1), 1, closed, liveness);
            });
        }));
        result.is_ok()
    };
    assert!(run(None));
    assert!(!run(Some(Mutant::DriftForgotten)));
    println!("{:?}: caught", Mutant::DriftForgotten);
}
