//! The list of all format levels.
//!
//! A group's level determines the formats and operations that it may use, and includes all lower
//! levels. Log entries carry the level, so every replica changes its behaviour at the same entry
//! ([`crate::state_machine::StateMachine::raise`]). Consensus itself does not depend on levels.
//! They are listed in this crate because both the shard and the state machines build on it.

/// The first level at which log entries and chapters store their rows packed.
pub const PACKING_LEVEL: u8 = 1;
/// The first level at which a group takes part in cross-group transactions.
pub const TRANSACTIONS_LEVEL: u8 = 1;
/// The first level at which accounts may have credit limits.
pub const CREDIT_LIMITS_LEVEL: u8 = 1;

/// The first level that allows membership changes.
pub const MEMBERS_LEVEL: u8 = 2;
/// The first level whose nodes understand relayed packets.
pub const RELAY_LEVEL: u8 = 2;
/// The first level at which row numbers have 64 bits, limits can be raised, and top-tier indexes
/// are written in parts.
pub const LONG_BOOKS_LEVEL: u8 = 2;

/// The first level at which each group assigns only the timestamps of its own lane.
pub const LANES_LEVEL: u8 = 3;

/// The first level at which indexes above tier 0 are sparse.
pub const SPARSE_LEVEL: u8 = 4;

/// The first level at which a group follows the rules that make retries and restores safe.
pub const SAFE_RETRIES_LEVEL: u8 = 5;
/// The first level at which a group's manifest in the object store may have pages.
pub const MANIFEST_PAGES_LEVEL: u8 = 5;
/// The first level at which a group accepts the marks of a backup.
pub const BACKUP_LEVEL: u8 = 5;
/// The first level whose nodes can compare their logs, as an accepted loss requires.
pub const COMPARISONS_LEVEL: u8 = 5;
/// The first level at which the sessions of ledger clients belong to their certificates.
pub const CERTIFIED_ORIGINS_LEVEL: u8 = 5;

/// The first level at which a group has a horizon, below which its history is not mapped.
pub const HORIZON_LEVEL: u8 = 5;

/// The first level at which a group accepts rules, and its entries may name their callers.
pub const RULES_LEVEL: u8 = 5;

/// The first level at which a history has an origin, and an operator can accept the loss of old rows.
pub const ORIGINS_LEVEL: u8 = 6;

/// The highest level that this version supports.
pub const LEVEL_MAX: u8 = 6;
