//! The interface through which a reconciliation, which is an `async` procedure, sends requests to the groups.

use std::collections::BTreeMap;

use foundation::executor::Port;
use ledger::limits::EVENTS_MAX;
use zerocopy::{FromBytes, Immutable, IntoBytes};

use crate::Ask;
use crate::mutants::{Mutant, is_planted};
use crate::reconcile::Interrupted;

/// The elements of requests or replies, by the address of their group.
pub(super) type ByGroup<T> = BTreeMap<u64, Vec<T>>;

/// Sends rounds of requests, and returns an answer or `None` for each request. Clones share the same channel.
#[derive(Clone, Default)]
pub(super) struct Exchange(pub(super) Port<Vec<Ask>, Vec<Option<Vec<u8>>>>);

impl Exchange {
    /// Sends one round of requests, and returns one answer or `None` for each.
    pub(super) async fn round(&self, requests: Vec<Ask>) -> Vec<Option<Vec<u8>>> {
        let count = requests.len();
        if count == 0 {
            return Vec::new();
        }
        let mut answers = self.0.send(requests).await;
        answers.resize(count, None);
        answers
    }

    /// Sends one round of requests, and joins the elements of each group's replies.
    pub(super) async fn all<R: FromBytes + Immutable + Clone>(
        &self,
        requests: Vec<Ask>,
    ) -> Result<ByGroup<R>, Interrupted> {
        let groups: Vec<u64> = requests.iter().map(|request| request.group).collect();
        let mut replies = ByGroup::new();
        for (group, answer) in groups.into_iter().zip(self.round(requests).await) {
            let answer =
                answer.or_else(|| is_planted(Mutant::VoidsBeforeAllAnswered).then(Vec::new));
            let elements = answer
                .as_deref()
                .and_then(|bytes| <[R]>::ref_from_bytes(bytes).ok());
            let elements = elements.ok_or(Interrupted { group })?;
            replies
                .entry(group)
                .or_default()
                .extend_from_slice(elements);
        }
        Ok(replies)
    }

    /// Sends each group its elements, in as many requests as they need.
    pub(super) async fn each<Q: IntoBytes + Immutable, R: FromBytes + Immutable + Clone>(
        &self,
        operation: u8,
        elements: &ByGroup<Q>,
    ) -> Result<ByGroup<R>, Interrupted> {
        let requests = elements.iter().flat_map(|(&group, all)| {
            all.chunks(EVENTS_MAX / 2).map(move |some| Ask {
                group,
                operation,
                body: some.as_bytes().to_vec(),
            })
        });
        self.all(requests.collect()).await
    }

    /// Queries each group for the records with these ids or numbers.
    pub(super) async fn look_up<R: FromBytes + Immutable + Clone>(
        &self,
        operation: u8,
        ids: ByGroup<u128>,
    ) -> Result<ByGroup<R>, Interrupted> {
        let convert = |ids: Vec<u128>| ids.into_iter().map(u128::to_le_bytes).collect();
        let ids = ids.into_iter().map(|(group, ids)| (group, convert(ids)));
        self.each::<[u8; 16], R>(operation, &ids.collect()).await
    }

    /// Sends one filter to one group.
    pub(super) async fn one<R: FromBytes + Immutable + Clone>(
        &self,
        group: u64,
        operation: u8,
        filter: &[u8],
    ) -> Result<Vec<R>, Interrupted> {
        let body = filter.to_vec();
        let mut replies = self
            .all(vec![Ask {
                group,
                operation,
                body,
            }])
            .await?;
        Ok(replies.remove(&group).unwrap_or_default())
    }
}
