//! Ends abandoned transactions, whose client, gateway or node failed.
//!
//! Each group has one, on the node that leads it. It lists transactions that are open for longer than [`PATIENCE_NS`],
//! asks the deciding group to void them, and follows the answer. Two resolvers of one group do no harm.
//!
//! A transaction over several regions gets more time. Only the region that began it, or the cluster that records its
//! decision, can tell the outcome; until one of them answers, the reservation stays.

use ledger::instruction::operation;
use ledger::status::CreateTransferStatus;
use ledger::transaction::{Answer, OpenFilter, OpenTransaction, Resolve, State};
use zerocopy::{FromBytes, IntoBytes};

use crate::mutants::{Mutant, is_planted};
use crate::{Ask, ELSEWHERE, Garbled, address};

/// Age in nanoseconds after which a reservation counts as abandoned.
pub const PATIENCE_NS: u64 = 3_000_000_000;

/// The status of an abandoned transaction that is voided.
const EXPIRED: u32 = CreateTransferStatus::PendingTransferExpired.number();

/// Maximum number of transactions that one round ends.
const AT_ONCE: u32 = 1_000;

enum Phase {
    /// Lists the open transactions of the group.
    List,
    /// Asks for the outcomes of these.
    Decide(Vec<OpenTransaction>),
    Done,
}

/// The region of a group, if there are several.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Home {
    /// The lower half of its cluster's number.
    pub cluster: u32,
    /// Age in nanoseconds after which a reservation for another region counts as abandoned.
    pub patience_ns: u64,
}

/// One round for one group.
pub struct Resolver {
    group: u64,
    now: u64,
    home: Option<Home>,
    /// The transaction number from which the next round continues.
    next: u128,
    phase: Phase,
    /// For each request of [`Phase::Decide`]: the number of transactions in it.
    asked: Vec<usize>,
}

impl Resolver {
    /// Begins a round at the group's time, in nanoseconds since the Unix epoch; the first request is for the group itself.
    #[must_use]
    pub fn begin(group: u64, now: u64) -> (Self, Ask) {
        Self::begin_at(group, now, None, 0)
    }

    /// The same for a group of a region, from this transaction number on.
    #[must_use]
    pub fn begin_at(group: u64, now: u64, home: Option<Home>, from: u128) -> (Self, Ask) {
        let filter = OpenFilter {
            before: now.saturating_sub(PATIENCE_NS).into(),
            limit: AT_ONCE.into(),
            from: from.into(),
            ..OpenFilter::default()
        };
        let resolver = Self {
            group,
            now,
            home,
            next: 0,
            phase: Phase::List,
            asked: Vec::new(),
        };
        let ask = Ask {
            group,
            operation: operation::GET_OPEN_TRANSACTIONS,
            body: filter.as_bytes().to_vec(),
        };
        (resolver, ask)
    }

    /// Where the next round has to begin, because one answer may not have all open transactions.
    #[must_use]
    pub const fn next(&self) -> u128 {
        self.next
    }

    /// Whether the transaction is old enough to count as abandoned.
    fn is_left(&self, open: &OpenTransaction) -> bool {
        if address::cluster(open.first_group.get()) == 0 {
            return true;
        }
        let home = self.home.as_ref();
        home.is_some_and(|home| open.since.get() < self.now.saturating_sub(home.patience_ns))
    }

    /// The outcome of each transaction in the requests; `None` if there was no valid answer.
    fn ends<B: AsRef<[u8]>>(&self, answers: &[B]) -> Vec<Option<Answer>> {
        let mut ends = Vec::new();
        for (answer, asked) in answers.iter().zip(&self.asked) {
            match crate::answers(answer.as_ref(), *asked) {
                Some(answers) => ends.extend(answers.iter().copied().map(Some)),
                // One decider's nonsense must not keep the others' transactions open.
                None => ends.resize(ends.len() + asked, None),
            }
        }
        ends
    }

    /// Takes the answers, in order; an answer is empty if another region does not respond. Returns the next requests, or
    /// none when the round is over.
    ///
    /// # Errors
    /// If the list is invalid, or the number of answers.
    pub fn answered<B: AsRef<[u8]>>(&mut self, answers: &[B]) -> Result<Vec<Ask>, Garbled> {
        match std::mem::replace(&mut self.phase, Phase::Done) {
            Phase::List => {
                let open = answers.first().ok_or(Garbled)?.as_ref();
                let open = <[OpenTransaction]>::ref_from_bytes(open).map_err(|_| Garbled)?;
                if let Some(last) = open.last().filter(|_| open.len() == AT_ONCE as usize) {
                    self.next = last.number.get() + 1;
                }
                let left = open.iter().filter(|one| self.is_left(one));
                let mut open: Vec<OpenTransaction> = left.copied().collect();
                open.sort_by_key(|one| one.first_group.get());
                let groups = open.chunk_by(|one, other| one.first_group == other.first_group);
                let asks = groups.map(|open| {
                    let voids = open.iter().map(|one| resolve(one, Some((0, EXPIRED))));
                    ask(open[0].first_group.get(), voids)
                });
                let mut asks: Vec<Ask> = asks.collect();
                if is_planted(Mutant::VoidsAlone) {
                    asks.iter_mut().for_each(|ask| ask.group = self.group);
                }
                let bytes = size_of::<Resolve>();
                self.asked = asks.iter().map(|ask| ask.body.len() / bytes).collect();
                if !open.is_empty() {
                    self.phase = Phase::Decide(open);
                }
                Ok(asks)
            }
            Phase::Decide(open) => {
                let ends = self.ends(answers);
                if ends.len() != open.len() {
                    return Err(Garbled);
                }
                let follows = open.iter().zip(&ends);
                let follows = follows.filter_map(|(one, end)| follow(one, end.as_ref()?));
                let ask = ask(self.group, follows);
                // They end here, too, and the round is over.
                Ok(if ask.body.is_empty() {
                    Vec::new()
                } else {
                    vec![ask]
                })
            }
            Phase::Done => Ok(Vec::new()),
        }
    }
}

/// The resolution here that follows from the decider's answer; `None` if it is undecided.
fn follow(open: &OpenTransaction, end: &Answer) -> Option<Resolve> {
    let reason = (end.event.get(), end.status.get());
    let is_across = address::cluster(open.first_group.get()) != 0;
    match State::from_number(end.state.get())? {
        State::Posted => Some(Resolve {
            // Other regions must not advance the clock of this one.
            after: if is_across { 0.into() } else { end.timestamp },
            ..resolve(open, None)
        }),
        State::Void => Some(resolve(open, Some(reason))),
        // The decider has recorded which of its own events it was, and tells it to the chain's process.
        State::Refused => Some(resolve(open, Some((ELSEWHERE, reason.1)))),
        // That region reserves its own part before it asks others, so it has lost the transaction.
        State::Unknown if is_across => Some(resolve(open, Some((0, EXPIRED)))),
        State::Unknown | State::Reserved | State::Busy => None,
    }
}

/// Posts a transaction, or voids it for a reason.
fn resolve(open: &OpenTransaction, broken: Option<(u32, u32)>) -> Resolve {
    let (event, status) = broken.unwrap_or_default();
    Resolve {
        number: open.number,
        posts: u32::from(broken.is_none()).into(),
        event: event.into(),
        status: status.into(),
        ..Resolve::default()
    }
}

fn ask(group: u64, resolves: impl Iterator<Item = Resolve>) -> Ask {
    let mut body = Vec::new();
    for resolve in resolves {
        body.extend_from_slice(resolve.as_bytes());
    }
    Ask {
        group,
        operation: operation::RESOLVE,
        body,
    }
}
