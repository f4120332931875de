//! Raft consensus for one group, as a deterministic state machine that performs no I/O.
//!
//! The crate handles terms, indexes and node ids, but never the payloads of entries. It has no
//! clock, disk, socket or source of randomness. Its caller, the shard, reports events to a `Raft`
//! replica (`step`, `tick`, `persisted`, `applied`, `propose`). The shard then calls `drain` to
//! collect the `Effects`: entries to persist, messages to send, the commit index, and the next
//! deadline.
//!
//! Comments cite the Raft paper (Ongaro and Ousterhout, "In Search of an Understandable Consensus
//! Algorithm", extended version) and the Raft dissertation (Ongaro, "Consensus: Bridging Theory and
//! Practice").
//!
//! | modules | subject |
//! |---|---|
//! | [`quorum`], [`membership`], [`change`] | voters, quorum sizes, and their changes |
//! | `target`, `steering` | a desired membership, and the steps that reach it |
//! | [`term_log`], `configurations`, `storage` | the log's terms and configurations, and durability |
//! | `election`, `election_state` | election timeouts, pre-vote and voting |
//! | `follower`, `follower_state` | replication on a follower |
//! | `leader`, `leader_state`, `progress`, `cut`, `tail` | replication and flow control on a leader |
//! | `recovery` | recovery of a replica that lost durable state |
//! | `reads`, [`quorum_read`] | read index and quorum reads |
//! | [`requests`] | calls that start reads, leadership transfers and configuration changes |
//! | [`message`], [`wire`] | messages and their encoding |
//! | [`liveness`] | failure detection, with one table for all groups |
//! | [`raft`], `mail`, `alarm`, `prefetch` | the replica, its outbox and timers, and cache prefetching |

pub mod change;
pub mod config;
pub mod effects;
pub mod invariants;
pub mod liveness;
pub mod membership;
pub mod message;
#[cfg(feature = "testing")]
pub mod mutants;
pub mod pool;
pub mod progress;
pub mod quorum;
pub mod quorum_read;
pub mod raft;
pub mod rare;
pub mod requests;
pub mod steering;
pub mod target;
pub mod term_log;
pub mod wire;

mod alarm;
mod configurations;
mod cut;
mod election;
mod election_state;
mod follower;
mod follower_state;
mod leader;
mod leader_state;
mod mail;
mod prefetch;
mod reads;
mod recovery;
mod ring;
mod status;
mod storage;
mod tail;

pub use crate::raft::Raft;
