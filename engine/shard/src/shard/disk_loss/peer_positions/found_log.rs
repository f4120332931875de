//! Compares this node's log, as it was found at the start, with what a peer remembers of it.

use std::cmp::Ordering;

/// The identity and the length of this node's log as it was found at startup.
#[derive(Clone, Copy, Debug)]
pub(crate) struct FoundLog {
    /// The time at which the log was created, which distinguishes it from this node's earlier logs.
    pub(crate) birth: u64,
    /// The log sequence number of the last record in the log.
    pub(crate) upto: u64,
    /// True if this log was known to be complete at some time, so that the node's earlier logs do
    /// not matter.
    pub(crate) was_settled: bool,
}

impl FoundLog {
    /// Returns whether the log lacks records that a peer remembers, given the creation time and the
    /// position that the peer has stored. A peer whose own state is outdated may remember an
    /// earlier log of this node.
    pub(super) fn lacks(&self, birth: u64, upto: u64) -> bool {
        match birth.cmp(&self.birth) {
            Ordering::Less => !self.was_settled,
            Ordering::Equal => upto > self.upto,
            Ordering::Greater => true,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::FoundLog;

    #[test]
    fn an_older_log_is_no_reason_for_doubt_once_the_newer_one_was_settled() {
        let found = |was_settled| FoundLog {
            birth: 5,
            upto: 100,
            was_settled,
        };
        for (birth, upto, is_lacking, is_lacking_though_settled) in [
            (5, 100, false, false),
            (5, 101, true, true),
            (4, 1, true, false),
            (6, 1, true, true),
        ] {
            assert_eq!(found(false).lacks(birth, upto), is_lacking);
            assert_eq!(found(true).lacks(birth, upto), is_lacking_though_settled);
        }
    }
}
