//! One round of a coordinator's requests: it batches the sub-requests of many chains by group, and
//! hands each answer to its chain.

use crate::attempt::{Backoff, CommitAttempt, SubRequest};
use crate::successors::Successors;
use crate::{Ask, Garbled};

/// The maximum size of a request body in bytes. The sub-request of a single chain is always
/// smaller.
const BODY_BYTES_MAX: usize = 1_048_320;

/// The shortest pause, in nanoseconds, before a request to a busy group is retried. The pause
/// doubles while a chain waits for another coordinator or a resolver.
const PAUSE_NS_MIN: u64 = 2_000_000;
const PAUSE_NS_MAX: u64 = 100_000_000;

/// The requests in flight, and what a coordinator carries from one round to the next.
pub(crate) struct Round {
    /// For each request in flight, the chain index and part index of each of its sub-requests.
    in_flight: Vec<Vec<(usize, usize)>>,
    /// The latest timestamp seen in the local region.
    pub(crate) after: u64,
    pub(crate) pause_ns: u64,
    /// The decision clusters that have not failed during this request, in order of preference.
    pub(crate) deciders: Vec<u64>,
    pub(crate) successors: Successors,
}

impl Round {
    pub(crate) const fn new(after: u64) -> Self {
        Self {
            in_flight: Vec::new(),
            after,
            pause_ns: 0,
            deciders: Vec::new(),
            successors: Successors::NONE,
        }
    }

    pub(crate) fn begin(&mut self) {
        self.in_flight.clear();
    }

    /// Adds a sub-request of the chain with this index to the round's requests.
    pub(crate) fn add_sub_request(
        &mut self,
        chain: usize,
        sub_request: &SubRequest,
        requests: &mut Vec<Ask>,
    ) {
        let index = put(sub_request, requests);
        self.in_flight.resize_with(requests.len(), Vec::new);
        self.in_flight[index].push((chain, sub_request.part));
    }

    /// Passes the answers of this round to their chains, and returns the indexes of those chains in ascending order.
    pub(crate) fn answered<B: AsRef<[u8]>>(
        &mut self,
        chains: &mut [CommitAttempt],
        answers: &[B],
    ) -> Result<Vec<usize>, Garbled> {
        if answers.len() != self.in_flight.len() {
            return Err(Garbled);
        }
        let mut wait = Backoff::No;
        for (answer, senders) in answers.iter().zip(&self.in_flight) {
            let Some(answers) = crate::answers(answer.as_ref(), senders.len()) else {
                // A malformed answer from a remote region is treated as no answer, so that the region cannot end a
                // client's session. A local group below level 7 gives no answer to a request that only locks ids.
                for &(chain, part) in senders {
                    if chains[chain].is_remote(part) {
                        chains[chain].timed_out(part, &mut self.deciders);
                    } else if !chains[chain].declines(part) {
                        return Err(Garbled);
                    }
                }
                continue;
            };
            for (answer, &(chain, part)) in answers.iter().zip(senders) {
                if !chains[chain].is_remote(part) {
                    self.after = self.after.max(answer.timestamp.get());
                }
                wait = wait.max(chains[chain].answered(part, *answer)?);
            }
        }
        let mut touched: Vec<usize> = self.in_flight.iter().flatten().map(|one| one.0).collect();
        touched.sort();
        touched.dedup();
        touched.iter().for_each(|chain| chains[*chain].advance());
        self.pause(wait);
        Ok(touched)
    }

    /// Sets the pause before the next round.
    pub(crate) fn pause(&mut self, wait: Backoff) {
        self.pause_ns = match wait {
            Backoff::No => 0,
            Backoff::Briefly => PAUSE_NS_MIN,
            Backoff::InQueue(position) => PAUSE_NS_MAX.min(u64::from(position) * PAUSE_NS_MIN),
            Backoff::Exponential => (2 * self.pause_ns).clamp(PAUSE_NS_MIN, PAUSE_NS_MAX),
        };
    }
}

/// Returns whether a sub-request belongs to this batch's group and operation.
fn belongs(sub_request: &SubRequest, request: &Ask) -> bool {
    request.group == sub_request.group && request.operation == sub_request.operation
}

fn fits(sub_request: &SubRequest, request: &Ask) -> bool {
    request.body.len() + sub_request.bytes.len() <= BODY_BYTES_MAX
}

/// Returns whether a sub-request would need a second batch for its group. That matters because two batches may be
/// executed in either order.
pub(crate) fn overflows(sub_request: &SubRequest, requests: &[Ask]) -> bool {
    requests
        .iter()
        .any(|request| belongs(sub_request, request) && !fits(sub_request, request))
}

/// Appends a sub-request to a batch with the same group and operation, or starts a new batch.
/// Returns the batch's index in `requests`.
pub(crate) fn put(sub_request: &SubRequest, requests: &mut Vec<Ask>) -> usize {
    let takes = |request: &Ask| belongs(sub_request, request) && fits(sub_request, request);
    let request = requests.iter().rposition(takes).unwrap_or_else(|| {
        requests.push(Ask {
            group: sub_request.group,
            operation: sub_request.operation,
            body: Vec::new(),
        });
        requests.len() - 1
    });
    requests[request].body.extend_from_slice(&sub_request.bytes);
    request
}
