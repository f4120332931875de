//! The text with which each notice appears in the log output.

use std::fmt;

use machine::ids::{GroupId, Index};
use raft::config::Damage as Lost;
use wal::{Damage, DamageKind};

use super::Notice;

impl fmt::Display for Notice {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Leads { group, term } => {
                write!(f, "group {group}: this node leads, term {}", term.0)
            }
            Self::Follows {
                group,
                term,
                leader,
            } => write!(f, "group {group}: node {leader} leads, term {}", term.0),
            Self::Leaderless { group, term } => {
                write!(f, "group {group}: no leader, term {}", term.0)
            }
            Self::PeerConnected(node) => write!(f, "node {node} is connected"),
            Self::PeerDisconnected(node) => write!(f, "the connection to node {node} is closed"),
            Self::ConnectionEnded(ended) => write!(f, "{ended}"),
            Self::PeerSilent(node) => write!(f, "node {node} is silent"),
            Self::PeerHeard(node) => write!(f, "node {node} sends again"),
            Self::PeerFull(node) => write!(f, "the log of node {node} is full"),
            Self::PeerHasRoom(node) => write!(f, "the log of node {node} has space again"),
            Self::LogFull => f.write_str(
                "the log is full, writes are refused: free disk space, or raise --log-max",
            ),
            Self::StoreHoldsUp => f.write_str(
                "the log is full because the object store does not accept sealed segments; writes are refused",
            ),
            Self::LogHasRoom => f.write_str("the log has space again"),
            Self::DiskStalls(nanos) => {
                write!(f, "the disk is slow: a write is not durable after {} ms", nanos / 1_000_000)
            }
            Self::DiskMoves(nanos) => {
                write!(f, "the disk writes again, after {} ms", nanos / 1_000_000)
            }
            Self::LogFailed => f.write_str("the disk of the log failed; the node stops"),
            Self::LogDamaged(damage) => write_damage(f, damage),
            Self::FileDamaged(fault) => write!(f, "{fault}"),
            Self::LogRepaired { entries } => {
                write!(f, "{entries} damaged entries of the log were repaired from valid copies")
            }
            Self::ReplicaLost {
                group,
                lost,
                lacks,
                is_only_copy,
            } => write_loss(f, *group, *lost, *lacks, *is_only_copy),
            Self::ReplicaWhole(group) => {
                write!(f, "group {group}: this replica is complete again")
            }
            Self::TableFills { group, table } => write!(
                f,
                "group {group}: {} of at most {} {}{}",
                table.rows,
                table.rows_max,
                table.name,
                if table.rows >= table.rows_max { ", more are refused" } else { "" }
            ),
            Self::ClockWrong(by) => write!(
                f,
                "this machine's clock is {} ms {} the other nodes' clocks; this node uses their time and hands over its leaderships",
                by.unsigned_abs() / 1_000_000,
                if *by < 0 { "behind" } else { "ahead of" }
            ),
            Self::ClockRight => f.write_str("this machine's clock agrees with the other nodes' again"),
            Self::StoreFails => f.write_str("the object store accepts no files"),
            Self::StoreTakes => f.write_str("the object store accepts files again"),
            Self::LeftOut(count) => {
                write!(f, "{count} notices were omitted, because too many came at once")
            }
        }
    }
}

/// Writes what a replica has lost and how it can be recovered.
fn write_loss(
    f: &mut fmt::Formatter<'_>,
    group: GroupId,
    lost: Lost,
    lacks: Option<(Index, Index)>,
    is_only_copy: bool,
) -> fmt::Result {
    write!(f, "group {group}: this replica lost ")?;
    match (lost, lacks) {
        (Lost::Votes, _) => f.write_str("its votes")?,
        (_, Some((first, last))) => write!(f, "entries {first} to {last}")?,
        _ => f.write_str("entries")?,
    }
    if is_only_copy {
        return write!(
            f,
            " and no other node has a copy: restore a backup, or continue without the lost entries with `quorate start --accept-loss {group}`"
        );
    }
    f.write_str("; it does not count in quorums until its peers have sent what is missing")
}

/// Writes the kind and location of damage in the log, and the affected group and entries if they
/// are known.
fn write_damage(f: &mut fmt::Formatter<'_>, damage: &Damage) -> fmt::Result {
    let what = match damage.kind {
        DamageKind::SegmentHeader => "the header of a segment cannot be read",
        DamageKind::SegmentMissing => "a segment is missing",
        DamageKind::FileMissing => "a file is missing",
        DamageKind::Block => "blocks cannot be read",
        DamageKind::Records => "records lost their headers",
        DamageKind::Payload => "the content of an entry does not match its checksum",
        DamageKind::Metadata => "a hard state does not match its checksum",
        DamageKind::Gap => "entries are missing between others",
    };
    write!(f, "the log is damaged, {what}: ")?;
    match damage.slot {
        Some(file) => write!(f, "file {file}")?,
        None => write!(f, "segment {}", damage.segment)?,
    }
    write!(f, " at byte {}, {} bytes", damage.offset, damage.bytes)?;
    if let Some(group) = damage.group {
        write!(f, ", group {group}")?;
    }
    match (damage.first, damage.last) {
        (Some(first), Some(last)) if first != last => write!(f, ", entries {first} to {last}"),
        (Some(index), _) | (None, Some(index)) => write!(f, ", entry {index}"),
        (None, None) => Ok(()),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::metrics::notice::Severity;

    #[test]
    fn damage_is_told_with_its_place_and_its_entries() {
        let damage = Damage {
            segment: 4,
            slot: Some(2),
            offset: 8192,
            bytes: 4096,
            kind: DamageKind::Block,
            group: Some(7),
            first: Some(10),
            last: Some(12),
        };
        assert_eq!(
            Notice::LogDamaged(damage).to_string(),
            "the log is damaged, blocks cannot be read: file 2 at byte 8192, 4096 bytes, group 7, entries 10 to 12"
        );
    }

    #[test]
    fn a_loss_says_where_the_rest_may_come_from() {
        let lost = |is_only_copy| Notice::ReplicaLost {
            group: GroupId(3),
            lost: Lost::Entries,
            lacks: Some((Index(5), Index(9))),
            is_only_copy,
        };
        let (shared, only) = (lost(false), lost(true));
        assert_eq!(
            (shared.severity(), only.severity()),
            (Severity::Warning, Severity::Error)
        );
        assert_eq!(
            shared.to_string(),
            "group 3: this replica lost entries 5 to 9; it does not count in quorums until its peers have sent what is missing"
        );
        assert_eq!(
            only.to_string(),
            "group 3: this replica lost entries 5 to 9 and no other node has a copy: restore a backup, \
             or continue without the lost entries with `quorate start --accept-loss 3`"
        );
    }
}
