//! A region's rules for transfers, its clients' rights and its data residency requirements, in the form
//! in which nodes store them.
//!
//! People write a file, which the crate `rulebook` compiles to a [`policy::Policy`]. Two approvers sign the file and
//! the policy together, as a [`version::Version`]. The ledger verifies the signatures, checks each transfer with a
//! [`judge::Judge`], and records what happened in the audit [`trail`].
//!
//! - Nothing here reads a clock or a file, so every replica arrives at the same answer.
//! - Nodes never parse the file. A new version of the TOML parser therefore cannot make replicas
//!   diverge.

pub mod calendar;
pub mod facts;
pub mod flaws;
#[cfg(feature = "testing")]
pub mod fuzz;
pub mod judge;
pub mod limits;
mod masks;
pub mod numbers;
pub mod policy;
pub mod residency;
pub mod rights;
pub mod trail;
pub mod version;
pub mod zone;
