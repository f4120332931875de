//! Two-phase commit for linked chains of transfers that span several groups, within one cluster or
//! across regions.
//!
//! Either all transfers of a chain are posted, or none is.
//!
//! ```text
//! reserve (all groups) --> decide (first event's group) --> resolve (the others) --> results
//! ```
//!
//! - The crate does no I/O. It consumes answers and produces requests.
//! - The coordinator keeps no durable state. It may crash at any time, repeat requests, or run the
//!   same chain as another coordinator, because every group answers from its own records
//!   (`ledger::transaction`).
//! - The group of the first event decides by resolving its own part, which is the commit point. The
//!   other groups post only after that.
//! - In a chain that spans regions, all groups of the client's region reserve before the remote
//!   groups do. The decider is either one of those local groups or a decision cluster
//!   ([`decisions`]).
//! - A payment to one region may take a *shortcut* ([`routes`]), in which the payee's region reports straight to the
//!   decision cluster ([`votes`]).
//! - [`resolver::Resolver`] ends the reservations of a coordinator that has failed. It queries the
//!   deciding group, which voids the transaction if it is still undecided.
//! - [`sequence::IntentCoordinator`] gives a request's chains the results that they would have in a
//!   single group. A chain may take several attempts, each of which is a transaction with its own
//!   number ([`numbers`]).
//! - Before a chain is decided, all groups are asked whether they have used its ids ([`id_check`]).
//! - [`cut::CutSearch`] gives a reader a consistent snapshot of all groups.
//! - [`history_check::HistoryCheck`] detects that a remote region has lost posted transactions.
//! - [`reconcile::Reconciler`] settles the transactions that such a loss has left open or partial.

pub mod address;
mod attempt;
pub mod border;
pub mod cut;
pub mod decisions;
#[cfg(feature = "testing")]
pub mod fuzz;
pub mod history_check;
pub mod id_check;
pub mod mutants;
pub mod numbers;
mod part;
pub mod reconcile;
pub mod regions;
pub mod request_chains;
pub mod resolver;
mod round;
pub mod routes;
pub mod sequence;
mod successors;
pub mod syntax;
pub mod versions;
pub mod votes;

use ledger::transaction::{Answer, Resolve, State};
pub use machine::Ask;
use zerocopy::{FromBytes, IntoBytes};

/// Returns a request to a group to resolve these transactions.
fn resolving(group: u64, resolves: impl Iterator<Item = Resolve>) -> Ask {
    Ask {
        group,
        operation: ledger::instruction::operation::RESOLVE,
        body: Vec::from_iter(resolves).as_bytes().to_vec(),
    }
}

/// The event index that a void records if the failed event belongs to another group, so that its
/// position in the chain is unknown.
pub(crate) const ELSEWHERE: u32 = u32::MAX;

/// The error for an answer that is malformed or does not match its request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Garbled;

/// Parses a reply. Returns `None` unless it consists of exactly `count` valid answers.
fn answers(reply: &[u8], count: usize) -> Option<&[Answer]> {
    let answers = <[Answer]>::ref_from_bytes(reply).ok()?;
    let is_valid = |answer: &Answer| State::from_number(answer.state.get()).is_some();
    (answers.len() == count && answers.iter().all(is_valid)).then_some(answers)
}
