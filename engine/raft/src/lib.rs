//! Raft consensus of one group: events in, effects out.
//!
//! The core handles terms, indexes and node ids, never payloads. It has no clock, disk, socket or random numbers of its
//! own. A shard reports events (`step`, `tick`, `persisted`, `applied`, `propose`), then drains the effects (`Effects`):
//! entries to persist, messages to send, the commit index, the next deadline.
//!
//! | part | contains |
//! |---|---|
//! | [`quorum`], [`membership`], [`change`], [`durability`] | voters, quorum sizes, and their changes |
//! | [`term_log`], `configurations`, `storage` | terms and configurations in the log, and what is durable |
//! | `election`, `election_state` | when to campaign, whom to vote for |
//! | `follower`, `follower_state` | a follower's duties |
//! | `leader`, `leader_state`, `progress`, `cut`, `tail` | a leader's duties |
//! | `recovery` | how a replica that lost something recovers |
//! | `reads`, [`quorum_read`], [`freshness`], [`requests`] | reads, transfers, changes |
//! | [`message`], [`wire`] | messages, and their encoding |
//! | [`liveness`] | which nodes are alive: one table for all groups |
//! | [`raft`], `mail`, `alarm`, `prefetch` | the replica: calls, effects, prefetching of its memory |

pub mod change;
pub mod config;
pub mod durability;
pub mod effects;
pub mod freshness;
pub mod ids;
pub mod invariants;
pub mod liveness;
pub mod membership;
pub mod message;
#[cfg(feature = "mutants")]
pub mod mutants;
pub mod progress;
pub mod quorum;
pub mod quorum_read;
pub mod raft;
pub mod rare;
pub mod requests;
pub mod state_machine;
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
