//! Verifies the audit trails of all groups, and says what their records mean.
//!
//! A *checkpoint* is a time, and a hash over each group's newest record up to that time. Anyone who keeps a checkpoint
//! outside the cluster can later prove that no earlier record has changed, even if an attacker has rewritten a group's
//! whole hash chain.

use std::fmt;
use std::str::FromStr;

use engine::GroupId;
use engine::changes::Source;
use ledger::instruction::operation::CLOSE_TIME;
use rules::trail::{Change, Event, Hash, Restore, Subject};
use serde::Serialize;
use zerocopy::FromBytes;
use zerocopy::little_endian::U64;

use crate::explanation;
use crate::stored::{self, Accepted, ReadError, Recorded};
use crate::words::{grouped, joined, moment};

/// A summary of the audit trails up to a time.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Checkpoint {
    time: u64,
    hash: blake3::Hash,
}

impl fmt::Display for Checkpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.time, self.hash)
    }
}

impl FromStr for Checkpoint {
    type Err = &'static str;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        let parse = |(time, hash): (&str, &str)| {
            Some(Self {
                time: time.parse().ok()?,
                hash: hash.parse().ok()?,
            })
        };
        let parsed = text.trim().split_once('-').and_then(parse);
        parsed
            .ok_or("expected the whole checkpoint that an earlier `quorate rules log` has printed")
    }
}

impl Checkpoint {
    fn of(time: u64, newest: &[Option<Hash>]) -> Self {
        let mut hasher = blake3::Hasher::new();
        hasher.update(&time.to_le_bytes());
        newest
            .iter()
            .for_each(|hash| _ = hasher.update(&hash.unwrap_or_default()));
        Self {
            time,
            hash: hasher.finalize(),
        }
    }
}

/// One audit record, described for people.
#[derive(Clone, Debug, PartialEq, Eq, Serialize)]
#[non_exhaustive]
pub struct Line {
    /// The time of the record, in nanoseconds since the Unix epoch.
    pub time_ns: u64,
    /// The group that has made the record.
    pub group: u64,
    /// One of `version`, `switch`, `mark`, `unmark`, `mark_owner`, `unmark_owner`, `count`,
    /// `credit_limit`, `refusal`, `release`, `outgoing` and `restore`.
    pub kind: &'static str,
    /// The caller that has caused the event. The field is empty for a switch to another version of the rules, and for a
    /// restore.
    pub client: String,
    /// The version of the rules that checked the event. If the record concerns a version itself, it is that version.
    pub version: u64,
    /// A description of the recorded event.
    pub text: String,
}

/// The result of verifying the audit trails.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Log {
    /// The newest records after the given checkpoint, oldest first.
    pub lines: Vec<Line>,
    /// The number of all records after the given checkpoint.
    pub new: u64,
    /// The number of all records that were verified.
    pub verified: u64,
    /// The checkpoint to keep for the next time.
    pub checkpoint: Checkpoint,
    /// The groups whose older records are lost. Only their records after the loss were verified.
    pub cut_groups: Vec<u64>,
}

/// Returns a timestamp for the present. All future audit records and transfers, in every group, get later timestamps.
///
/// # Errors
/// Fails if a group does not answer.
pub fn close_time(source: &mut impl Source, groups: u64) -> Result<u64, ReadError> {
    (0..stored::directory(source, groups)?.groups()).try_fold(u64::MAX, |now, group| {
        let closed = source.query(GroupId(group), CLOSE_TIME, &[0; 8])?;
        Ok(now.min(
            U64::read_from_bytes(&closed)
                .map_err(|_| ReadError::Malformed(group))?
                .get(),
        ))
    })
}

/// Verifies all audit records of a cluster with this many groups. Returns up to `most` of the newest records after the
/// checkpoint `since`.
///
/// # Errors
/// Fails if a record was altered or removed, or if the checkpoint does not match.
pub fn log(
    source: &mut impl Source,
    groups: u64,
    since: Option<Checkpoint>,
    most: usize,
) -> Result<Log, ReadError> {
    let directory = stored::directory(source, groups)?;
    let groups = directory.groups();
    let now = close_time(source, groups)?;
    let (then, mut lines) = (since.map_or(0, |since| since.time), Vec::new());
    let (mut new, mut verified, now) = (0, 0, now.max(then));
    let [mut newest_now, mut newest_then] = [(); 2].map(|()| vec![None; groups as usize]);
    let mut cut_groups = Vec::new();
    for group in 0..groups {
        let mut own = Vec::new();
        let read = stored::trail(source, group, |record| {
            let is_own = record.time > directory.born_at(group);
            verified += u64::from(is_own);
            for (time, newest) in [(now, &mut newest_now), (then, &mut newest_then)] {
                let newest = &mut newest[group as usize];
                *newest = newest.or((record.time <= time).then_some(record.hash));
            }
            if is_own && then < record.time && record.time <= now {
                new += 1;
                if own.len() < most {
                    own.push(record);
                }
            }
        });
        cut_groups.extend(stored::is_cut(read)?.then_some(group));
        lines.extend(own.into_iter().rev());
        lines.sort_by_key(|record| record.time);
        lines.drain(..lines.len().saturating_sub(most));
    }
    // A checkpoint covers the groups that existed at its time.
    for (time, newest) in [(now, &mut newest_now), (then, &mut newest_then)] {
        newest.truncate(
            (0..groups)
                .filter(|group| directory.born_at(*group) <= time)
                .count(),
        );
    }
    if since.is_some_and(|since| since != Checkpoint::of(then, &newest_then)) {
        let lacks_record = |group: &&u64| newest_then.get(**group as usize) == Some(&None);
        return Err(match cut_groups.iter().find(lacks_record) {
            Some(group) => ReadError::Lost(*group),
            None => ReadError::NotTheCheckpoint(moment(then)),
        });
    }
    let mut versions = explanation::Versions::default();
    let lines = lines
        .into_iter()
        .map(|record| line(source, &mut versions, record))
        .collect::<Result<_, _>>()?;
    Ok(Log {
        lines,
        new,
        verified,
        checkpoint: Checkpoint::of(now, &newest_now),
        cut_groups,
    })
}

fn line(
    source: &mut impl Source,
    versions: &mut explanation::Versions,
    record: Recorded,
) -> Result<Line, ReadError> {
    let (client, version) = (record.entry.caller.clone(), record.version);
    let (kind, text) = match &record.entry.event {
        Event::Switch { from } => (
            "switch",
            format!(
                "version {version} came into force; it is valid from {}",
                moment(*from)
            ),
        ),
        Event::Restore(restore) => ("restore", restored(restore)),
        Event::Change(change) => changed(&client, change),
        Event::Refusal(refusal) => (
            "refusal",
            match versions.explain(source, &record) {
                Err(ReadError::Lost(_)) => format!(
                    "event {} of {client} was refused under version {version}, whose record is lost",
                    refusal.facts.id
                ),
                explained => explained?.summary(),
            },
        ),
        Event::Outgoing {
            transfer,
            is_posted,
        } => (
            "outgoing",
            format!(
                "{client} addressed transfer {} of payer {} to another region, and its chain was {}: {} from account {} to account {} in ledger {}, code {}, user data {}, {} and {}",
                transfer.id,
                transfer.debit.id,
                if *is_posted { "posted" } else { "voided" },
                grouped(transfer.amount),
                transfer.foreign_debit.unwrap_or_default(),
                transfer.credit.id,
                transfer.ledger,
                transfer.code,
                transfer.user_data_128,
                transfer.user_data_64,
                transfer.user_data_32,
            ),
        ),
        other => {
            let accepted = Accepted::of(other.clone()).ok_or(ReadError::Malformed(record.group))?;
            let (approvers, hash) = (
                joined(&accepted.approved_by, "and"),
                blake3::Hash::from(accepted.version.hash()),
            );
            (
                "version",
                format!(
                    "{client} put version {version}, approved by {approvers}, with the hash {hash}"
                ),
            )
        }
    };
    Ok(Line {
        time_ns: record.time,
        group: record.group,
        kind,
        client,
        version,
        text,
    })
}

fn restored(restore: &Restore) -> String {
    let (from, to) = (restore.from, restore.to);
    format!(
        "the ledger of cluster {from} was restored as cluster {to}, and may lack what cluster {from} did last"
    )
}

fn changed(client: &str, change: &Change) -> (&'static str, String) {
    let Change {
        account,
        ledger,
        name,
        value,
        ..
    } = change;
    let account = match ledger {
        0 => format!("owner {account}"),
        _ => format!("account {account} in ledger {ledger}"),
    };
    let case = if *value == 0 {
        String::new()
    } else {
        format!(", in case {value}")
    };
    let marked = || format!("{client} marked {account} as {name:?}{case}");
    let unmarked = || format!("{client} removed the mark {name:?} from {account}{case}");
    match change.subject {
        Subject::Mark => ("mark", marked()),
        Subject::MarkOwner => ("mark_owner", marked()),
        Subject::Unmark => ("unmark", unmarked()),
        Subject::UnmarkOwner => ("unmark_owner", unmarked()),
        Subject::Release => (
            "release",
            format!(
                "{client} released transfer {value} of {account} with the post {}; rule {name:?} had held it",
                change.id
            ),
        ),
        Subject::Count => (
            "count",
            format!(
                "{client} added {} to the total {name:?} of {account}",
                grouped(*value)
            ),
        ),
        Subject::Closing => {
            let time = moment(*value as u64);
            (
                "closing",
                format!("{client} closed ledger {ledger} through {time}"),
            )
        }
        Subject::Reopening => {
            let time = moment(*value as u64);
            (
                "reopening",
                format!("{client} reopened ledger {ledger} from {time}"),
            )
        }
        _ => (
            "credit_limit",
            format!(
                "{client} set the credit limit of {account} to {}",
                grouped(*value)
            ),
        ),
    }
}
