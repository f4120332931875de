//! Carries out the chains of one request.
//!
//! - All requests to a group are sent together, for any number of chains.
//! - Chains that depend on each other are carried out one after the other ([`crate::waves`]).
//! - If a group of another region does not answer, its answer is empty, and the chain continues without it.

use ledger::status::CreateResult;
use ledger::transfer::Transfer;

use crate::running::{Question, Running, Wait};
use crate::{Ask, Garbled, waves};

/// Bytes of a body; one question is always shorter.
const BODY_BYTES_MAX: usize = 1_048_320;

/// The pause before a busy group is asked again. It doubles while a chain waits for another process.
const PAUSE_NS_MIN: u64 = 2_000_000;
const PAUSE_NS_MAX: u64 = 100_000_000;

/// A chain over several groups.
#[derive(Clone, Debug)]
pub struct Chain {
    /// Which transaction it is (`ledger::transaction::number`, or [`crate::numbers::first`]).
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
    pause_ns: u64,
    /// The decision clusters that have not failed this request, the preferred one first.
    deciders: Vec<u64>,
    /// Notifications about attempts that have ended in favour of another.
    early_news: Vec<Ask>,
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
            pause_ns: 0,
            deciders: Vec::new(),
            early_news: Vec::new(),
        }
    }

    /// Lets each chain take several attempts, which the groups of the client's region support from
    /// level 5 on. A chain then waits for a request that holds its ids, and passes over a decision
    /// cluster that does not answer for the next one of `deciders`.
    ///
    /// The caller waits for [`Self::pause_ns`], and sends [`Self::take_early_news`] after each round.
    #[must_use]
    pub fn with_retries(mut self, deciders: &[u64]) -> Self {
        self.chains.iter_mut().for_each(Running::allow_retries);
        self.deciders = deciders.to_vec();
        self
    }

    /// Returns the notifications that release what earlier attempts have reserved in other regions.
    /// Their answers are not awaited.
    pub fn take_early_news(&mut self) -> Vec<Ask> {
        std::mem::take(&mut self.early_news)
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
        for (at, chain) in self.chains.iter_mut().enumerate() {
            if self.waves[at] != wave {
                continue;
            }
            chain.begin(&self.deciders);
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
        let mut wait = Wait::No;
        let mut touched = Vec::new();
        for (answer, asked) in answers.iter().zip(&self.asked) {
            let Some(answers) = crate::answers(answer.as_ref(), asked.len()) else {
                // Another region must not end a client's session: nonsense counts as silence.
                for &(chain, part) in asked {
                    if !self.chains[chain].is_abroad(part) {
                        return Err(Garbled);
                    }
                    self.chains[chain].unheard(part, &mut self.deciders);
                    touched.push(chain);
                }
                continue;
            };
            for (answer, &(chain, part)) in answers.iter().zip(asked) {
                if !self.chains[chain].is_abroad(part) {
                    self.after = self.after.max(answer.timestamp.get());
                }
                wait = wait.max(self.chains[chain].answered(part, *answer)?);
                touched.push(chain);
            }
        }
        touched.sort_unstable();
        touched.dedup();
        for chain in touched {
            let chain = &mut self.chains[chain];
            chain.advance();
            if let Some(next) = chain.next_attempt() {
                for question in std::mem::replace(chain, next).news() {
                    put(&question, &mut self.early_news);
                }
            }
        }
        self.pause_ns = match wait {
            Wait::No => 0,
            Wait::Briefly => PAUSE_NS_MIN,
            Wait::Patiently => (2 * self.pause_ns).clamp(PAUSE_NS_MIN, PAUSE_NS_MAX),
        };
        Ok(())
    }

    /// Whether a group was busy, so that the next requests should wait for some milliseconds.
    #[must_use]
    pub const fn has_to_wait(&self) -> bool {
        self.pause_ns > 0
    }

    /// Returns the nanoseconds that the next requests should wait.
    #[must_use]
    pub const fn pause_ns(&self) -> u64 {
        self.pause_ns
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
