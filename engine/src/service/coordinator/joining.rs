//! Batches simultaneous sub-requests for one group, if their requests have no session.
//!
//! Each sub-request keeps its own retries and timeouts. The sub-requests share only a message and a log entry, and each
//! gets its own answer.

use std::collections::BTreeMap;

use bytes::Bytes;
use ledger::instruction::operation::RESERVE;
use ledger::transaction::{Answer, Resolve, reserves};
use machine::caller::Caller;
use machine::ids::Time;
use net::request::ReplyHead;
use rustc_hash::FxHashMap;
use transaction::address;

use crate::service::coordinator::Effect;
use crate::service::coordinator::requests::Requests;
use crate::service::coordinator::sub_requests::{SubRequest, SubRequestState, SubRequests};
use crate::service::gateway::limits::{JOINED_BYTES_MAX, JOINED_NS};

/// One message with several sub-requests.
#[derive(Debug)]
struct Joined {
    /// The id of each sub-request, and the size of its answer.
    members: Vec<(u64, usize)>,
    caller: Option<Caller>,
    /// The remote cluster to which it is sent, or 0.
    cluster: u32,
    sent_at: Time,
}

/// A message that is being filled: its caller, its sub-requests and their bytes.
type Draft = (Option<Caller>, Vec<u64>, usize);

#[derive(Debug, Default)]
pub(super) struct Joining {
    /// The sub-requests that are sent at the next tick.
    pub(super) unsent: Vec<u64>,
    sent: FxHashMap<u64, Joined>,
}

impl Joining {
    /// Returns the caller of the message with this id, if it carries several sub-requests.
    pub(super) fn caller_of(&self, id: u64) -> Option<Option<Caller>> {
        self.sent.get(&id).map(|joined| joined.caller)
    }

    /// Forgets a message that could not be sent, and returns its sub-requests if it carries
    /// several.
    pub(super) fn take(&mut self, id: u64) -> Option<Vec<u64>> {
        Some(
            self.sent
                .remove(&id)?
                .members
                .iter()
                .map(|(id, _)| *id)
                .collect(),
        )
    }

    /// Returns the answer for each sub-request of a joined message, or `None` for any other message.
    pub(super) fn split_answer(
        &mut self,
        from: u32,
        head: &ReplyHead,
        body: &Bytes,
    ) -> Option<Vec<(ReplyHead, Bytes)>> {
        // Accept the answer only from the message's recipient, because another region could guess
        // the id.
        self.sent
            .get(&head.id)
            .filter(|joined| joined.cluster == from)?;
        let (members, mut body) = (self.sent.remove(&head.id)?.members, body.clone());
        let fits = members.iter().map(|(_, bytes)| bytes).sum::<usize>() == body.len();
        let answer = |(id, bytes)| {
            (
                ReplyHead { id, ..*head },
                body.split_to(if fits { bytes } else { 0 }),
            )
        };
        Some(members.into_iter().map(answer).collect())
    }

    pub(super) fn sweep(&mut self, now: Time) {
        self.sent
            .retain(|_, joined| now.since(joined.sent_at) < JOINED_NS);
    }
}

fn answer_bytes(sub_request: &SubRequest) -> usize {
    let elements = match sub_request.operation {
        RESERVE => reserves(&sub_request.body).map_or(0, |all| all.len()),
        _ => sub_request.body.len() / size_of::<Resolve>(),
    };
    elements * size_of::<Answer>()
}

impl SubRequests {
    /// Repeats a sub-request later in a message of its own.
    ///
    /// A joined message could delay it, because that reply waits for as many sites as the most demanding sub-request
    /// needs.
    pub(super) fn retry_alone(&mut self, id: u64, now: Time) {
        if let Some(sub_request) = self.all.get_mut(&id) {
            sub_request.may_join = false;
        }
        self.retry_later(id, now);
    }

    pub(super) fn send_joined(&mut self, requests: &Requests, now: Time, out: &mut Vec<Effect>) {
        // Reserve requests are sent before resolve requests, because a decision may refer to a reservation of
        // the same round.
        let mut kinds: BTreeMap<_, Vec<Draft>> = BTreeMap::new();
        for id in std::mem::take(&mut self.joining.unsent) {
            let Some(
                one @ SubRequest {
                    state: SubRequestState::Sent(node_index, _),
                    ..
                },
            ) = self.all.get(&id)
            else {
                continue;
            };
            let (caller, bytes) = (requests.caller_of(one.in_flight), one.body.len());
            let messages = kinds
                .entry((one.operation != RESERVE, *node_index, one.group))
                .or_default();
            let fits =
                |message: &&mut Draft| message.0 == caller && message.2 + bytes <= JOINED_BYTES_MAX;
            match messages.iter_mut().rfind(fits) {
                Some((_, ids, sum)) => {
                    ids.push(id);
                    *sum += bytes;
                }
                None => messages.push((caller, vec![id], bytes)),
            }
        }
        for ((_, node_index, _), messages) in kinds {
            for (caller, ids, _) in messages {
                let effect = self.join(&ids, caller, node_index, now);
                out.push(effect);
            }
        }
    }

    fn join(
        &mut self,
        ids: &[u64],
        caller: Option<Caller>,
        node_index: usize,
        now: Time,
    ) -> Effect {
        let first = &self.all[&ids[0]];
        if let [id] = ids {
            return self.routing.effect(*id, first, node_index, now);
        }
        let all = || ids.iter().map(|id| (*id, &self.all[id]));
        let body = Vec::from_iter(all().map(|(_, one)| &one.body[..])).concat();
        let members = all().map(|(id, one)| (id, answer_bytes(one))).collect();
        self.last_id += 1;
        self.joining.sent.insert(
            self.last_id,
            Joined {
                members,
                caller,
                cluster: address::cluster(first.group),
                sent_at: now,
            },
        );
        Effect::Ask {
            place: node_index,
            core: self.routing.core_of(node_index, first.group),
            head: first.head(self.last_id, now),
            crc: net::checksum::crc(&body),
            body: body.into(),
        }
    }
}
