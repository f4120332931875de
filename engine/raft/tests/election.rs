//! Tests of leader election: which replica wins, when a leader steps down, and that an idle group
//! sends nothing.

use machine::ids::Term;
use raft::change::{Change, Transition};
use raft::effects::Role;
use raft::message::{Body, Message};
use raft::requests::MembershipChange;

use crate::cluster::{Cluster, Packet, TIMEOUT, node};

#[test]
fn the_first_rank_leads_at_first_start_quickly() {
    for count in [1, 2, 3, 5, 7] {
        let mut cluster = Cluster::of(count);
        cluster.pass(TIMEOUT / 5);
        assert_eq!(cluster.leader(), Some(node(1)), "of {count}");
        assert_eq!(cluster.raft(1).term(), Term(1));
        let command = cluster.propose(node(1));
        cluster.settle();
        cluster.assert_all_applied(command);
    }
}

/// When a partition ends, a connection delivers all the messages that were queued during the partition at once.
#[test]
fn a_backlog_of_pre_votes_does_not_repeat_the_entries_of_a_probe() {
    let mut cluster = Cluster::of(3);
    let (leader, away) = (cluster.elect(), node(3));
    cluster.isolate(away);
    let command = cluster.propose(leader);
    cluster.pass(3 * TIMEOUT);
    cluster.heal();
    let pre_vote = Packet {
        serial: 0,
        from: away,
        to: leader,
        message: Message {
            term: Term(2),
            body: Body::PreVote {
                last: cluster.raft(3).last_id(),
            },
        },
        entries: Vec::new(),
    };
    (0..10).for_each(|_| cluster.arrive(pre_vote.clone()));
    let has_entries = |packet: &&Packet| packet.to == away && !packet.entries.is_empty();
    assert_eq!(cluster.network.iter().filter(has_entries).count(), 1);
    cluster.settle();
    cluster.assert_all_applied(command);
}

#[test]
fn a_group_at_rest_costs_nothing() {
    let mut cluster = Cluster::of(3);
    let leader = cluster.elect();
    cluster.propose(leader);
    cluster.pass(3 * TIMEOUT);
    for id in cluster.alive() {
        assert_eq!(cluster.nodes[&id].wake, None, "node {id}");
    }
    let sent = cluster.sent;
    cluster.pass(50 * TIMEOUT);
    assert_eq!(cluster.sent, sent);
    assert_eq!(cluster.leader(), Some(leader));
}

#[test]
fn the_next_rank_follows_a_silent_leader() {
    let mut cluster = Cluster::of(3);
    assert_eq!(cluster.elect(), node(1));
    cluster.pass(3 * TIMEOUT);
    cluster.crash(node(1));
    cluster.pass(TIMEOUT * 16 / 10);
    assert_eq!(cluster.elect(), node(2));
    cluster
        .start(node(1), raft::config::Damage::None)
        .expect("sound");
    cluster.pass(3 * TIMEOUT);
    assert_eq!(
        cluster.leader(),
        Some(node(2)),
        "a live leader is not disturbed"
    );
    assert_eq!(cluster.raft(1).leader(), Some(node(2)));
    let command = cluster.propose(node(2));
    cluster.settle();
    cluster.assert_all_applied(command);
}

#[test]
fn connections_that_keep_reopening_to_a_silent_leader_do_not_postpone_the_election() {
    let mut cluster = Cluster::of(3);
    let leader = cluster.elect();
    cluster.pass(3 * TIMEOUT);
    cluster.crash(leader);
    for _ in 0..8 {
        for id in cluster.alive() {
            cluster.mutate(id, |raft, now, _| raft.peer_reset(leader, now));
        }
        cluster.pass(TIMEOUT / 2);
    }
    assert!(cluster.leader().is_some(), "{}", cluster.describe());
}

#[test]
fn a_leader_without_a_quorum_steps_down() {
    let mut cluster = Cluster::of(3);
    let leader = cluster.elect();
    cluster.isolate(leader);
    cluster.pass(2 * TIMEOUT);
    assert_eq!(cluster.raft(leader.0).role(), Role::PreCandidate);
    assert_eq!(
        cluster.raft(leader.0).term(),
        Term(1),
        "a pre-vote raises no term"
    );
    let other = cluster.elect();
    assert_ne!(other, leader);
    cluster.heal();
    cluster.pass(3 * TIMEOUT);
    assert_eq!(cluster.leader(), Some(other));
    assert_eq!(cluster.raft(leader.0).role(), Role::Follower);
}

#[test]
fn a_restarted_leader_is_followed_by_somebody() {
    let mut cluster = Cluster::of(3);
    let leader = cluster.elect();
    cluster.pass(3 * TIMEOUT);
    cluster.restart(leader);
    cluster.pass(3 * TIMEOUT);
    let leader = cluster.elect();
    let command = cluster.propose(leader);
    cluster.settle();
    cluster.assert_all_applied(command);
}

/// Delayed messages must not make a replica follow a leader that has resigned. That leader's node keeps
/// sending heartbeats, so the replica would never start an election.
#[test]
fn a_leader_that_resigned_is_not_followed_again_for_what_it_said_before() {
    let mut cluster = Cluster::of(3);
    let leader = cluster.elect();
    cluster.propose(leader);
    let earlier_packets: Vec<Packet> = cluster.network.iter().cloned().collect();
    assert!(
        earlier_packets.len() > 1 && earlier_packets.iter().all(|packet| packet.from == leader)
    );
    cluster.settle();
    let removal = MembershipChange {
        changes: vec![Change::Remove { node: leader }],
        quorum: None,
        transition: Transition::Auto,
    };
    let taken = cluster.mutate(leader, |raft, _, _| raft.change_membership(&removal));
    assert!(taken.is_ok());
    // Let the removed leader step down, but drop its `TimeoutNow` so that nobody takes over.
    while cluster.raft(leader.0).role() == Role::Leader || !cluster.network.is_empty() {
        let is_lost = |packet: &Packet| matches!(packet.message.body, Body::TimeoutNow);
        cluster.network.retain(|packet| !is_lost(packet));
        cluster.deliver(0);
        for id in cluster.alive() {
            while cluster.complete(id) {}
        }
    }
    let term = cluster.raft(leader.0).term();
    for packet in earlier_packets {
        assert_eq!(packet.message.term, term, "of the term that it led");
        cluster.arrive(packet);
    }
    for id in cluster.alive() {
        assert_eq!(cluster.raft(id.0).leader(), None, "node {id}");
    }
    cluster.pass(3 * TIMEOUT);
    let next = cluster.leader();
    assert!(next.is_some_and(|next| next != leader), "{next:?}");
}
