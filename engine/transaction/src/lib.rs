//! Carries out chains of transfers over several groups, of one cluster or of several regions: all of a chain happens, or
//! nothing.
//!
//! ```text
//!  reserve, at all groups --> decide, at the first event's group --> resolve, at the others --> results
//! ```
//!
//! - Sans-IO: answers in, requests out. The process that sends the requests may fail at any moment, repeat them, or be one
//!   of several that carry out the same chain, because every group answers from its records (`ledger::transaction`).
//! - The first event's group decides by resolving its own part. The other groups post only after that.
//! - In a chain over several regions, the groups of the client's region reserve first, and the others after all of these.
//!   One of the former decides, or a cluster that records decisions ([`decisions`]).
//! - [`resolver::Resolver`] ends abandoned reservations: it asks the deciding group, which voids undecided transactions.
//! - From level 5 on a chain may take several attempts ([`carrier::Carrier::with_retries`]), each a
//!   transaction with a number of its own ([`numbers`]).
//! - [`history_check::HistoryCheck`] notices that another region has lost posted transactions.

pub mod address;
pub mod border;
pub mod carrier;
pub mod decisions;
pub mod fuzz;
pub mod history_check;
#[doc(hidden)]
pub mod mutants;
pub mod numbers;
mod part;
pub mod regions;
pub mod resolver;
mod running;
pub mod waves;

use ledger::transaction::{Answer, Resolve, State};
use zerocopy::{FromBytes, IntoBytes};

/// A request for a group, to be repeated until it is answered.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Ask {
    /// The group; named with its cluster if it may be in another one ([`address`]).
    pub group: u64,
    /// The ledger's operation.
    pub operation: u8,
    /// Its body.
    pub body: Vec<u8>,
}

impl Ask {
    /// Returns the request that asks a group to resolve these transactions.
    fn resolving(group: u64, resolves: impl Iterator<Item = Resolve>) -> Self {
        Self {
            group,
            operation: ledger::instruction::operation::RESOLVE,
            body: Vec::from_iter(resolves).as_bytes().to_vec(),
        }
    }
}

/// Replaces the event that broke a chain, if that event belongs to another group.
pub(crate) const ELSEWHERE: u32 = u32::MAX;

/// An answer that does not fit its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Garbled;

/// The answers in a reply; `None` unless it has this many, all valid.
fn answers(reply: &[u8], count: usize) -> Option<&[Answer]> {
    let answers = <[Answer]>::ref_from_bytes(reply).ok()?;
    let is_valid = |answer: &Answer| State::from_number(answer.state.get()).is_some();
    (answers.len() == count && answers.iter().all(is_valid)).then_some(answers)
}
