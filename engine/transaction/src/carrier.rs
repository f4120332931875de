//! Carries out the chains of one request.
//!
//! - All requests to a group are sent together, for any number of chains.
//! - Chains that depend on each other are carried out one after the other ([`crate::waves`]).
//! - If a group of another region does not answer, its answer is empty, and the chain continues without it.

use ledger::status::CreateResult;
use ledger::transfer::Transfer;

use crate::running::{Question, Running};
use crate::{Ask, Garbled, waves};

/// Bytes of a body; one question is always shorter.
const BODY_BYTES_MAX: usize = 1_048_320;

/// A chain over several groups.
#[derive(Clone, Debug)]
pub struct Chain {
    /// Which transaction it is (`ledger::transaction::number`).
    pub number: u128,
    /// Its events, each with its group.
    pub events: Vec<(u64, Transfer)>,
    /// Set if the chain leaves its cluster. Then each group is named with its cluster ([`crate::address`]), and at least
    /// one of them is in the own region.
    pub across: Option<Across>,
}

/// The regions of a chain that leaves its cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Across {
    /// The region of the client: the lower half of its cluster's number.
    pub home: u32,
    /// The group that records the decision, in a cluster for decisions. Without it the first group of the own region
    /// decides.
    pub decider: Option<u64>,
}

/// Carries out the chains of a request.
pub struct Carrier {
    chains: Vec<Running>,
    waves: Vec<u32>,
    /// For each request in progress: the chains and their parts that it is about.
    asked: Vec<Vec<(usize, usize)>>,
    /// The latest moment seen.
    after: u64,
    has_to_wait: bool,
}

impl Carrier {
    /// Begins to carry out chains; `after` is the latest timestamp that the client has seen, if known.
    #[must_use]
    pub fn new(chains: Vec<Chain>, after: u64) -> Self {
        let running = |chain: Chain| {
            let (groups, events): (Vec<u64>, Vec<Transfer>) = chain.events.into_iter().unzip();
            let running = Running::new(chain.number, events.clone(), &groups, chain.across);
            (running, events)
        };
        let (chains, events): (Vec<Running>, Vec<Vec<Transfer>>) =
            chains.into_iter().map(running).unzip();
        Self {
            waves: waves::of_chains(events.iter().map(|events| &events[..])),
            chains,
            asked: Vec::new(),
            after,
            has_to_wait: false,
        }
    }

    /// The next requests; none when all chains have ended.
    pub fn asks(&mut self) -> Vec<Ask> {
        let open = self.chains.iter().zip(&self.waves);
        let open = open.filter(|(chain, _)| !chain.is_done());
        let Some(wave) = open.map(|(_, wave)| *wave).min() else {
            return Vec::new();
        };
        let mut asks: Vec<Ask> = Vec::new();
        self.asked.clear();
        for (at, chain) in self.chains.iter().enumerate() {
            if self.waves[at] != wave {
                continue;
            }
            for question in chain.questions(self.after) {
                let ask = put(&question, &mut asks);
                self.asked.resize_with(asks.len(), Vec::new);
                self.asked[ask].push((at, question.part));
            }
        }
        asks
    }

    /// Notifications for groups of other regions, to be sent once all chains have ended. Their answers are not awaited.
    #[must_use]
    pub fn news(&self) -> Vec<Ask> {
        let mut asks = Vec::new();
        for question in self.chains.iter().flat_map(Running::news) {
            put(&question, &mut asks);
        }
        asks
    }

    /// Takes the answers to all requests, in order; an answer is empty if another region does not respond.
    ///
    /// # Errors
    /// If an answer of this cluster does not fit its request.
    pub fn answered<B: AsRef<[u8]>>(&mut self, answers: &[B]) -> Result<(), Garbled> {
        if answers.len() != self.asked.len() {
            return Err(Garbled);
        }
        self.has_to_wait = false;
        let mut touched = Vec::new();
        for (answer, asked) in answers.iter().zip(&self.asked) {
            let Some(answers) = crate::answers(answer.as_ref(), asked.len()) else {
                // Another region must not end a client's session: nonsense counts as silence.
                for &(chain, part) in asked {
                    if !self.chains[chain].is_abroad(part) {
                        return Err(Garbled);
                    }
                    self.chains[chain].unheard(part);
                    touched.push(chain);
                }
                continue;
            };
            for (answer, &(chain, part)) in answers.iter().zip(asked) {
                if !self.chains[chain].is_abroad(part) {
                    self.after = self.after.max(answer.timestamp.get());
                }
                self.has_to_wait |= self.chains[chain].answered(part, *answer)?;
                touched.push(chain);
            }
        }
        touched.sort_unstable();
        touched.dedup();
        for chain in touched {
            self.chains[chain].advance();
        }
        Ok(())
    }

    /// Whether a group was busy, so that the next requests should wait for some milliseconds.
    #[must_use]
    pub const fn has_to_wait(&self) -> bool {
        self.has_to_wait
    }

    /// The latest timestamp in the answers.
    #[must_use]
    pub const fn after(&self) -> u64 {
        self.after
    }

    /// Each chain's results, once there are no more requests.
    #[must_use]
    pub fn results(&self) -> Vec<Vec<CreateResult>> {
        self.chains.iter().map(Running::results).collect()
    }
}

/// Adds a request to those for the same group, and returns its place.
fn put(question: &Question, asks: &mut Vec<Ask>) -> usize {
    let fits = |ask: &Ask| {
        ask.group == question.group
            && ask.operation == question.operation
            && ask.body.len() + question.bytes.len() <= BODY_BYTES_MAX
    };
    let ask = asks.iter().rposition(fits).unwrap_or_else(|| {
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
