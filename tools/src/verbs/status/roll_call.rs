//! Decides which nodes a command queries: those at the given addresses, and all members that
//! they name.

use std::collections::{BTreeMap, BTreeSet};

use engine::addresses::place::Place;

use crate::nodes::{QueryError, in_parallel};

pub(crate) struct NodeAnswer<T> {
    pub(crate) node: u32,
    /// The members of the cluster as this node knows them. The list is empty while the node starts.
    pub(crate) members: Vec<(u32, Place)>,
    pub(crate) status: T,
}

/// The cluster's members, as the nodes last reported them. `--watch` remembers them, so that it can
/// continue if only one address was given and that node fails.
#[derive(Default)]
pub(crate) struct MemberPoll {
    members: BTreeMap<u32, Place>,
}

type Answers<T> = Vec<(Place, Result<NodeAnswer<T>, QueryError>)>;

impl MemberPoll {
    /// Queries every node, and returns for each its answer or the reason why there is none.
    pub(crate) fn take<T: Send>(
        &mut self,
        given: &[Place],
        query: impl Fn(&Place) -> Result<NodeAnswer<T>, QueryError> + Sync,
    ) -> Answers<T> {
        let mut answers: Answers<T> = given
            .iter()
            .cloned()
            .zip(in_parallel(given, &query))
            .collect();
        self.learn(&answers);
        let mut present = BTreeSet::new();
        answers.retain(|(_, answer)| answer.as_ref().map_or(true, |one| present.insert(one.node)));
        let others = self
            .members
            .iter()
            .filter(|(node, host)| !present.contains(*node) && !given.contains(host));
        let others: Vec<Place> = others.map(|(_, host)| host.clone()).collect();
        let mut silent = Vec::new();
        for (host, answer) in others.iter().zip(in_parallel(&others, &query)) {
            match &answer {
                Ok(one) if !present.insert(one.node) => {}
                Ok(_) => answers.push((host.clone(), answer)),
                Err(_) => silent.push((host.clone(), answer)),
            }
        }
        self.learn(&answers);
        // Avoid listing a node twice: a given address that does not answer counts as one of the
        // silent members, even if the cluster knows that member under another address.
        let missing = self.members.len().saturating_sub(answers.len());
        if missing < silent.len() {
            let addresses = |host: &Place| host.resolve().unwrap_or_default();
            let queried: Vec<_> = given.iter().flat_map(addresses).collect();
            silent.sort_by_cached_key(|(host, _)| {
                addresses(host).iter().any(|one| queried.contains(one))
            });
            silent.truncate(missing);
        }
        answers.extend(silent);
        answers
    }

    fn learn<T>(&mut self, answers: &Answers<T>) {
        let lists = answers
            .iter()
            .flat_map(|(_, answer)| answer)
            .map(|one| &one.members);
        if let Some(longest) = lists
            .filter(|list| !list.is_empty())
            .max_by_key(|list| list.len())
        {
            self.members = longest.iter().cloned().collect();
        }
    }
}

#[test]
fn every_member_is_listed_once_whichever_addresses_are_given() {
    let host = |port: u32| {
        format!("127.0.0.1:{port}")
            .parse::<Place>()
            .expect("an address")
    };
    // Node n listens on port n, and a tunnel leads to it from port 10 + n.
    let listed = |call: &mut MemberPoll, given: &[u32], running: &[u32]| {
        let given: Vec<Place> = given.iter().copied().map(host).collect();
        let answers = call.take(&given, |at| {
            let (node, members) = (
                u32::from(at.port()) % 10,
                [1, 2, 3].map(|id| (id, host(id))).to_vec(),
            );
            let present = NodeAnswer {
                node,
                members,
                status: (),
            };
            running
                .contains(&node)
                .then_some(present)
                .ok_or(QueryError::Report)
        });
        Vec::from_iter(
            answers
                .iter()
                .map(|(at, answer)| (at.port(), answer.is_ok())),
        )
    };
    let once = |given: &[u32], running: &[u32]| listed(&mut MemberPoll::default(), given, running);
    assert_eq!(once(&[12], &[1, 2, 3]), [(12, true), (1, true), (3, true)]);
    assert_eq!(once(&[1, 11], &[1, 2]), [(1, true), (2, true), (3, false)]);
    assert_eq!(
        once(&[11, 12, 13], &[1, 2]),
        [(11, true), (12, true), (13, false)]
    );
    assert_eq!(once(&[1], &[2, 3]), [(1, false)]);
    let mut watch = MemberPoll::default();
    listed(&mut watch, &[1], &[1, 2, 3]);
    assert_eq!(
        listed(&mut watch, &[1], &[2, 3]),
        [(1, false), (2, true), (3, true)]
    );
}
