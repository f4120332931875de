//! One round of a coordinator's requests: it batches the sub-requests of many chains by group, and
//! hands each answer to its chain.

use crate::attempt::{CommitAttempt, Question, Wait};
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
    asked: Vec<Vec<(usize, usize)>>,
    /// The latest timestamp seen in the local region.
    pub(crate) after: u64,
    pub(crate) pause_ns: u64,
    /// The decision clusters that have not failed during this request, in order of preference.
    pub(crate) deciders: Vec<u64>,
}

impl Round {
    pub(crate) const fn new(after: u64) -> Self {
        Self {
            asked: Vec::new(),
            after,
            pause_ns: 0,
            deciders: Vec::new(),
        }
    }

    pub(crate) fn begin(&mut self) {
        self.asked.clear();
    }

    /// Adds a sub-request of the chain with this index to the round's requests.
    pub(crate) fn ask(&mut self, chain: usize, question: &Question, asks: &mut Vec<Ask>) {
        let ask = put(question, asks);
        self.asked.resize_with(asks.len(), Vec::new);
        self.asked[ask].push((chain, question.part));
    }

    /// Advances the chains by the answers to the round's requests, and returns their indexes in
    /// ascending order.
    pub(crate) fn answered<B: AsRef<[u8]>>(
        &mut self,
        chains: &mut [CommitAttempt],
        answers: &[B],
    ) -> Result<Vec<usize>, Garbled> {
        if answers.len() != self.asked.len() {
            return Err(Garbled);
        }
        let mut wait = Wait::No;
        for (answer, asked) in answers.iter().zip(&self.asked) {
            let Some(answers) = crate::answers(answer.as_ref(), asked.len()) else {
                // A malformed answer from a remote region is treated as no answer, so that the
                // region cannot end a client's session.
                for &(chain, part) in asked {
                    if !chains[chain].is_abroad(part) {
                        return Err(Garbled);
                    }
                    chains[chain].unheard(part, &mut self.deciders);
                }
                continue;
            };
            for (answer, &(chain, part)) in answers.iter().zip(asked) {
                if !chains[chain].is_abroad(part) {
                    self.after = self.after.max(answer.timestamp.get());
                }
                wait = wait.max(chains[chain].answered(part, *answer)?);
            }
        }
        let mut touched: Vec<usize> = self.asked.iter().flatten().map(|one| one.0).collect();
        touched.sort();
        touched.dedup();
        touched.iter().for_each(|chain| chains[*chain].advance());
        self.pause(wait);
        Ok(touched)
    }

    /// Sets the pause before the next round.
    pub(crate) fn pause(&mut self, wait: Wait) {
        self.pause_ns = match wait {
            Wait::No => 0,
            Wait::Briefly => PAUSE_NS_MIN,
            Wait::InLine(position) => PAUSE_NS_MAX.min(u64::from(position) * PAUSE_NS_MIN),
            Wait::Patiently => (2 * self.pause_ns).clamp(PAUSE_NS_MIN, PAUSE_NS_MAX),
        };
    }
}

/// Returns whether a sub-request belongs to this batch's group and operation.
fn belongs(question: &Question, ask: &Ask) -> bool {
    ask.group == question.group && ask.operation == question.operation
}

fn fits(question: &Question, ask: &Ask) -> bool {
    ask.body.len() + question.bytes.len() <= BODY_BYTES_MAX
}

/// Returns whether a sub-request would need a second batch for its group. Two batches may be
/// executed in either order.
pub(crate) fn overflows(question: &Question, asks: &[Ask]) -> bool {
    asks.iter()
        .any(|ask| belongs(question, ask) && !fits(question, ask))
}

/// Appends a sub-request to a batch with the same group and operation, or starts a new batch.
/// Returns the batch's index in `asks`.
pub(crate) fn put(question: &Question, asks: &mut Vec<Ask>) -> usize {
    let takes = |ask: &Ask| belongs(question, ask) && fits(question, ask);
    let ask = asks.iter().rposition(takes).unwrap_or_else(|| {
        asks.push(Ask {
            group: question.group,
            operation: question.operation,
            body: Vec::new(),
        });
        asks.len() - 1
    });
    asks[ask].body.extend_from_slice(&question.bytes);
    ask
}
