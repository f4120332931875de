//! The store's identity, which the uploader checks before it writes, deletes or reads.

use backup::identity::{self, Expectation, Found, IDENTITY};
use backup::ownership::OWNER;
use backup::uploader::{Answer, Settings, Uploader};
use cold::chores::Plan;
use cold::store::memory::Memory;
use machine::old_history::FileError;
use shard::log_archive::orders::{Event, Order, Standing};

use super::{CLUSTER, Leader, SECOND, segment};

/// A node's process, and the newest status of the store that it has received.
struct Node {
    leader: Leader,
    expectation: Expectation,
    origin: u64,
    standing: Standing,
}

impl Node {
    fn start(objects: Memory, origin: u64, remembered: Found) -> Self {
        let (expectation, mut settings) = (
            Expectation::new(CLUSTER as u64, remembered, Default::default()),
            Settings::new(Plan::usual()),
        );
        settings.expectation = Some(expectation.clone());
        let leader = Leader {
            uploader: Uploader::new(objects, settings),
            now: origin,
            files: Default::default(),
            read: Vec::new(),
            skews: Default::default(),
        };
        Self {
            leader,
            expectation,
            origin,
            standing: Standing::default(),
        }
    }

    /// Starts a node that founds a store, and stores a segment there.
    fn founder(origin: u64) -> Self {
        let mut node = Self::start(Memory::new(), origin, Found::Empty);
        assert!(node.leader.survey(CLUSTER).is_some() && node.identify(true).is_own);
        assert!(node.leader.upload(segment(1, 9)));
        node
    }

    /// Waits until the last identity check has expired, and returns the store's new status.
    fn identify(&mut self, is_surveyed: bool) -> &Standing {
        let (cluster, origin) = (CLUSTER as u64, Some(self.origin));
        self.leader.now += 11 * SECOND;
        self.leader.uploader.order(
            0,
            Order::Identify {
                cluster,
                origin,
                is_surveyed,
            },
        );
        while self.leader.uploader.wake_at(self.leader.now).is_some() {
            for answer in self.leader.turn() {
                if let Answer::Event(Event::Identified(standing)) = answer {
                    self.standing = standing;
                }
            }
        }
        &self.standing
    }

    /// Checks that the node reports this fault, and neither changes the store nor trusts its content.
    fn assert_refuses(&mut self, fault: &str) {
        let before = self.leader.names("");
        let standing = self.identify(true).clone();
        assert!(
            !standing.is_own && standing.fault.as_ref().is_some_and(|it| it.contains(fault)),
            "{standing:?}"
        );
        assert!(self.leader.survey(CLUSTER).is_none() && !self.leader.upload(segment(10, 19)));
        let (token, is_previous, file, offset, bytes) = (1, false, 0, 0, 1);
        self.leader.uploader.order(
            0,
            Order::ReadOld {
                token,
                is_previous,
                file,
                offset,
                bytes,
            },
        );
        let read = self.leader.run();
        assert!(matches!(
            read,
            Some(Answer::Event(Event::Old(_, Err(FileError::Failed))))
        ));
        assert_eq!(self.leader.names(""), before);
    }
}

#[test]
fn a_cluster_that_was_formatted_again_does_not_get_the_store_of_its_forerunner() {
    let store = Node::founder(1).leader.take_store();
    Node::start(store, 2, Found::Empty).assert_refuses("another cluster 49");
}

#[test]
fn no_store_is_founded_where_the_node_has_known_one() {
    let mut node = Node::founder(1);
    let (store, remembered) = (node.leader.take_store(), node.expectation.remembered());
    node.assert_refuses("is gone");
    Node::start(Memory::new(), 1, remembered).assert_refuses("is gone");
    *node.leader.uploader.objects() = store;
    assert!(node.identify(true).is_own && node.leader.upload(segment(10, 19)));
}

#[test]
fn two_stores_of_one_history_differ_and_do_not_replace_each_other_unnoticed() {
    let (mut node, mut other) = (
        Node::founder(1),
        Node::start(Memory::new(), 1, Found::Empty),
    );
    other.leader.now += SECOND;
    assert!(other.leader.survey(CLUSTER).is_some());
    assert_ne!(other.identify(true).identity, node.identify(true).identity);
    *node.leader.uploader.objects() = other.leader.take_store();
    node.assert_refuses("has taken the place");
}

#[test]
fn only_a_leader_whose_survey_has_passed_gives_a_store_its_identity() {
    let mut node = Node::start(Memory::new(), 1, Found::Empty);
    assert!(!node.identify(false).is_own && node.leader.names("").is_empty());
    assert!(node.leader.survey(CLUSTER).is_some());
    node.identify(false);
    assert!(node.leader.names(IDENTITY).is_empty());
    node.identify(true);
    assert_eq!(node.leader.names(IDENTITY), [IDENTITY]);
}

#[test]
fn a_store_that_has_lost_only_its_identity_and_its_owner_gets_the_same_ones_again() {
    let mut node = Node::founder(1);
    let read = |node: &mut Node| {
        node.leader
            .with_store(async |store| identity::read(store).await.unwrap())
    };
    let before = read(&mut node).expect("it was founded");
    for name in [IDENTITY, OWNER] {
        node.leader.uploader.objects().lose(name);
    }
    assert!(!node.identify(false).is_own);
    assert!(node.identify(true).is_own && node.leader.names(OWNER).len() == 1);
    assert_eq!(read(&mut node), Some(before));
}
