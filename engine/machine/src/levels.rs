//! The list of all format levels, and the features that each of them has.
//!
//! A group's level determines the formats and operations that it may use, and includes all lower
//! levels. Log entries carry the level, so every replica changes its behaviour at the same entry
//! ([`crate::hooks::Upkeep::raise`]). Consensus itself does not depend on levels.
//! They are listed in this crate because both the shard and the state machines build on it.
//!
//! A group runs at a level from [`LEVEL_MIN`] to [`LEVEL_MAX`]. The lower levels describe stored
//! entries, which a state machine must replay exactly as the version that wrote them did.

/// The first level at which log entries and chapters store their rows packed.
pub const PACKING_LEVEL: u8 = 1;
/// The first level at which a group takes part in cross-group transactions.
pub(crate) const TRANSACTIONS_LEVEL: u8 = 1;
/// The first level at which accounts may have credit limits.
pub(crate) const CREDIT_LIMITS_LEVEL: u8 = 1;

/// The first level at which row numbers have 64 bits, limits can be raised, and top-tier indexes
/// are written in parts.
pub const LONG_BOOKS_LEVEL: u8 = 2;

/// The first level at which each of `n` groups uses only every `n`-th nanosecond as a timestamp (the group's *lane*).
pub const LANES_LEVEL: u8 = 3;

/// The first level at which indexes above tier 0 are sparse.
pub const SPARSE_LEVEL: u8 = 4;

/// The first level at which cross-group transactions prepare their events without executing them (intents). From this
/// level on, a retried event also gets its original outcome, even after a restore.
pub const SAFE_RETRIES_LEVEL: u8 = 5;
/// The first level at which a group accepts backup barriers, which are log entries that trigger an immediate upload of
/// the log.
pub const BACKUP_LEVEL: u8 = 5;
/// The first level at which a ledger client's session is bound to the client's certificate.
pub(crate) const CERTIFIED_ORIGINS_LEVEL: u8 = 5;

/// The first level at which a group has a horizon, below which its history is not memory-mapped.
pub const HORIZON_LEVEL: u8 = 5;

/// The first level at which a group accepts rules, and its entries may name their callers.
pub const RULES_LEVEL: u8 = 5;

/// The first level at which a group records which fork (timeline) of the cluster its history belongs
/// to, and an operator can accept the loss of old rows.
pub const ORIGINS_LEVEL: u8 = 6;

/// The first level at which an upload receipt names its object store. From this level on, a group also records that an
/// operator has settled another region's lost payments.
///
/// A node that supports this level compares its replicas' digests, whichever level their groups run at.
pub const DIGESTS_LEVEL: u8 = 7;

/// The highest level that this version supports.
pub const LEVEL_MAX: u8 = 7;
/// The lowest level at which a group runs. Entries of lower levels are only replayed.
pub const LEVEL_MIN: u8 = 6;

/// The features of a level, which determine how a state machine executes that level's entries. Only replay and codecs
/// test these fields.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Features {
    /// The level, which is at most [`LEVEL_MAX`].
    pub level: u8,
    /// Log entries and chapters store their rows packed.
    pub packed_rows: bool,
    /// A group takes part in cross-group transactions.
    pub transactions: bool,
    /// Accounts may have credit limits.
    pub credit_limits: bool,
    /// The limits of tables can be raised, and requests wait at a full table.
    pub growing_tables: bool,
    /// Each of `n` groups assigns only every `n`-th nanosecond as a timestamp (its lane).
    pub lanes: bool,
    /// Indexes above tier 0 are sparse.
    pub sparse_indexes: bool,
    /// Cross-group transactions prepare their events without executing them (intents), and not as
    /// pending transfers (reservations).
    pub intents: bool,
    /// A retried event gets its original outcome, even after an import or a restore.
    pub safe_retries: bool,
    /// A group accepts backup barriers, which are log entries that trigger an immediate upload of the log.
    pub backup: bool,
    /// A ledger client's session is bound to the client's certificate.
    pub certified_sessions: bool,
    /// A group has a horizon, below which its transfers are not memory-mapped.
    pub horizon: bool,
    /// A group accepts rules, and its entries may name their callers.
    pub rules: bool,
    /// A group records which fork (timeline) of the cluster its history belongs to, and an operator can
    /// accept the loss of old rows.
    pub origins: bool,
    /// Ledgers can be reassigned to other groups, and groups can be split.
    pub directory: bool,
    /// Rules can use every kind of limit on a customer's running total, and no operation bypasses the
    /// rules.
    pub strict_rules: bool,
    /// Events that wait for a transaction are served first come, first served.
    pub fair_waiting: bool,
    /// The id of a new account is checked against all groups of the cluster.
    pub unique_account_ids: bool,
    /// The group that decides a transaction can be asked last, and then executes its events without preparing them
    /// (the last-agent optimization).
    pub last_agent: bool,
    /// A group does not validate a chain of linked events while an earlier chain of the same request may still be
    /// retried.
    pub ordered_restarts: bool,
    /// Transfers and accounts can have details, such as attachments, and ledgers can be defined.
    pub details: bool,
    /// A ledger's period can be closed, and its currency cannot change once the ledger has accounts.
    pub ledger_states: bool,
    /// A group keeps a summary of each account's transfers whose value dates are far from their booking times.
    pub date_zones: bool,
    /// A transfer can be made conditional on a note, which is a write-once text in its group.
    pub note_conditions: bool,
    /// A request can claim (reserve) the ids of its transfers, so that each id is used only once in the whole cluster.
    pub unique_transfer_ids: bool,
    /// A pending transfer does not expire in the middle of a request if the expiry could make a later batch of that
    /// request wait.
    pub steady_requests: bool,
    /// A group records that an operator has settled another region's lost payments by hand.
    pub settled_losses: bool,
    /// An upload receipt names the object store that it is about.
    pub receipts_name_store: bool,
    /// The digest hashes a command's new rows together, and not each transfer by itself.
    pub hashed_rows: bool,
    /// The object store has records of its damaged objects.
    pub loss_records: bool,
    /// While a split waits for open transactions to end, it blocks only new transactions. It stops blocking them if an
    /// open transaction stalls.
    pub draining_splits: bool,
    /// No two groups assign the same timestamp, however many groups there are.
    pub exclusive_lanes: bool,
    /// After a split, a group drops the other group's pending transfers and sums, and the new group keeps no
    /// inherited transfers in memory.
    pub lean_splits: bool,
    /// A group records the replacements and erasures of attachments, for the stream of changes and for the backup.
    pub erasures: bool,
    /// Log entries and intents (prepared events) store account attachments in encrypted form.
    pub encrypted_attachments: bool,
    /// Every state machine executes each request of a session only once, and accepts batches of commands.
    pub sessions_for_all: bool,
    /// An event whose outcome depends on lost rows is refused, and is not treated as new.
    pub lost_ids: bool,
}

impl Features {
    /// Returns the features of a level.
    #[inline]
    #[must_use]
    pub fn of(level: impl Into<u64>) -> Self {
        let level = level.into().min(LEVEL_MAX.into()) as u8;
        Self {
            level,
            packed_rows: level >= PACKING_LEVEL,
            transactions: level >= TRANSACTIONS_LEVEL,
            credit_limits: level >= CREDIT_LIMITS_LEVEL,
            growing_tables: level >= LONG_BOOKS_LEVEL,
            lanes: level >= LANES_LEVEL,
            sparse_indexes: level >= SPARSE_LEVEL,
            intents: level >= SAFE_RETRIES_LEVEL,
            safe_retries: level >= SAFE_RETRIES_LEVEL,
            backup: level >= BACKUP_LEVEL,
            certified_sessions: level >= CERTIFIED_ORIGINS_LEVEL,
            horizon: level >= HORIZON_LEVEL,
            rules: level >= RULES_LEVEL,
            origins: level >= ORIGINS_LEVEL,
            directory: level >= ORIGINS_LEVEL,
            strict_rules: level >= ORIGINS_LEVEL,
            fair_waiting: level >= ORIGINS_LEVEL,
            unique_account_ids: level >= ORIGINS_LEVEL,
            last_agent: level >= ORIGINS_LEVEL,
            ordered_restarts: level >= ORIGINS_LEVEL,
            details: level >= ORIGINS_LEVEL,
            ledger_states: level >= DIGESTS_LEVEL,
            date_zones: level >= DIGESTS_LEVEL,
            note_conditions: level >= DIGESTS_LEVEL,
            unique_transfer_ids: level >= DIGESTS_LEVEL,
            steady_requests: level >= DIGESTS_LEVEL,
            settled_losses: level >= DIGESTS_LEVEL,
            receipts_name_store: level >= DIGESTS_LEVEL,
            hashed_rows: level >= DIGESTS_LEVEL,
            loss_records: level >= DIGESTS_LEVEL,
            draining_splits: level >= DIGESTS_LEVEL,
            exclusive_lanes: level >= DIGESTS_LEVEL,
            lean_splits: level >= DIGESTS_LEVEL,
            erasures: level >= DIGESTS_LEVEL,
            encrypted_attachments: level >= DIGESTS_LEVEL,
            sessions_for_all: level >= DIGESTS_LEVEL,
            lost_ids: level >= DIGESTS_LEVEL,
        }
    }
}
