//! `quorate changes` prints the changes of a group's ledger as lines of JSON, starting at any position.
//!
//! When group 0 is split, the command switches to the module `all`, which prints the changes of several groups.
//!
//! A ledger that was restored from a backup reuses the numbers of its lost changes. To detect this, every request
//! starts one change early, and checks that this change still equals the last change that was printed.

mod all;

use std::io::{self, Read, Write};
use std::time::Duration;

use clap::Args;
use engine::changes::{Cursor, Position};
use ledger::directory::Directory;

use engine::{Client, ClientError, GroupId};
use ledger::change::{Change, ChangesFilter};
use ledger::instruction::operation;
use net::refusal::Refusal;
use net::session::SessionError;
use tables::changes::line;
use zerocopy::{FromBytes, IntoBytes};

use self::all::Scope;
use crate::answer::{Answer, is_still_read};
use crate::catalogue::{cluster, disk, usage};
use crate::certificates;
use crate::client::is_forbidden;
use crate::failure::Failure;
use crate::nodes::Nodes;
use crate::polling;
use crate::quantity::parse_positive_duration;

const EXAMPLES: &str = "\
Examples:
  quorate changes --addresses 127.0.0.1:4000 --all --follow
  quorate changes --cluster 1 --addresses 127.0.0.1:4000 --ledger 978 --first 120000 --follow

Each line has a cursor. To resume after an interruption, pass the cursor of the last \
line that you have processed to --after. The command fails if the ledger no longer has that \
change, as after a restore from a backup. Without --all, it prints numbered changes in the fields of \
TigerBeetle's change data capture, and follows the ledgers that a split moves.";

/// The polling interval of `--follow` when there are no new changes.
const IDLE: Duration = Duration::from_millis(200);
/// The pause of `--follow` after a read that has failed.
const OUTAGE_PAUSE: Duration = Duration::from_secs(1);

/// The first character of a cursor that covers group 0 and the groups that were split off it. No other kind of cursor
/// begins with this character.
const FAMILY_PREFIX: char = 'f';
/// The most bytes that are read from standard input. This exceeds the longest cursor of any cluster.
const CURSOR_BYTES_MAX: u64 = 128 << 20;

/// Flags of `quorate changes`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) nodes: Nodes,

    /// Print the changes of all groups and the new accounts, as the HTTP API does
    #[arg(long, conflicts_with_all = ["ledger", "first"])]
    pub(crate) all: bool,

    /// Add the names, descriptions, metadata and value dates of accounts and transfers. It needs --all
    #[arg(long, requires = "all")]
    details: bool,

    /// Print the changes of the group that holds this ledger, including its other ledgers [default:
    /// group 0, and the groups that are split off it]
    #[arg(long, value_name = "LEDGER")]
    pub(crate) ledger: Option<u32>,

    /// Number of the first change to print
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) first: u64,

    /// Continue after the line with this cursor, and fail if the ledger no longer has that change. With -, the cursor is
    /// read from standard input
    #[arg(long, value_name = "CURSOR", conflicts_with = "first", value_parser = parse_after)]
    after: Option<After>,

    /// Maximum number of changes to print [default: all]
    #[arg(long, value_name = "N")]
    pub(crate) count: Option<u64>,

    /// Keep waiting for new changes after the last one, also while the cluster is away
    #[arg(long)]
    pub(crate) follow: bool,

    /// How long to wait for an answer
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_positive_duration)]
    pub(crate) timeout: Duration,
}

/// The cursor of a line.
#[derive(Clone, Debug)]
enum After {
    /// The line was printed for a single group.
    OneGroup(Cursor),
    /// The line was printed after a split, for group 0 or a group that was split off it.
    Family(Position),
    /// The line was printed with `--all`.
    All(Position),
}

fn parse_after(text: &str) -> Result<After, &'static str> {
    let mut input = String::new();
    // A cursor may come from standard input, because with thousands of groups it is too long for an argument.
    let text = match text {
        "-" => {
            let read = io::stdin()
                .take(CURSOR_BYTES_MAX)
                .read_to_string(&mut input);
            read.map_err(|_| "standard input cannot be read as text; pass the cursor there")?;
            input.trim()
        }
        text => text,
    };
    if let Some(position) = text.strip_prefix(FAMILY_PREFIX) {
        return position.parse().map(After::Family);
    }
    let in_group = text.parse().map(After::OneGroup);
    in_group.or_else(|_| text.parse().map(After::All))
}

pub(crate) fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    let connect = || arguments.nodes.client(arguments.timeout);
    let mixed = |cause| Err(Failure::new(&usage::VALUES_CONTRADICT, cause, "--after"));
    let count = arguments.count.unwrap_or(u64::MAX);
    let print = |scope, position| all::print(arguments, connect()?, scope, position, count);
    match arguments.after.clone() {
        Some(After::OneGroup(_) | After::Family(_)) if arguments.all => {
            mixed("this cursor was printed without --all")
        }
        Some(After::All(_)) if arguments.ledger.is_some() => {
            mixed("this cursor is of all groups, and --ledger selects one")
        }
        Some(After::Family(_)) if arguments.ledger.is_some() => {
            mixed("this cursor was printed without --ledger")
        }
        Some(After::All(position)) => print(Scope::All, position),
        Some(After::Family(position)) => print(Scope::FirstFamily, position),
        None if arguments.all => print(Scope::All, Position::default()),
        Some(After::OneGroup(cursor)) => print_group(arguments, connect()?, Some(cursor)),
        None => print_group(arguments, connect()?, None),
    }?;
    Ok(Answer::done(String::new()))
}

/// Returns whether to retry a failed read. `--follow` retries through any outage, but not after a
/// node has refused the client.
fn waits_out(arguments: &Arguments, error: &ClientError) -> bool {
    let is_outage = match error {
        ClientError::TimedOut(Some(cause)) => !is_refusal(cause),
        ClientError::TimedOut(None) | ClientError::Unavailable(_) => true,
        ClientError::Refused(_) => false,
    };
    if arguments.follow && is_outage {
        log::warn!("{error}; waiting for the cluster");
        polling::pause(OUTAGE_PAUSE);
    }
    arguments.follow && is_outage
}

/// Returns whether a node would never serve this client.
fn is_refusal(cause: &net::client::ClientError) -> bool {
    use net::client::ClientError::Session;
    is_forbidden(cause)
        || certificates::fault_of(cause).is_some()
        || matches!(
            cause,
            Session(SessionError::ToldOff(Refusal::WrongCluster(_)))
        )
}

fn print_group(
    arguments: &Arguments,
    client: Client,
    mut cursor: Option<Cursor>,
) -> Result<(), Failure> {
    let mut feed = Feed {
        client,
        group: GroupId(0),
        version: None,
        was_assigned: false,
        was_ever_assigned: false,
        split_at: None,
        arguments,
    };
    let mut left = arguments.count.unwrap_or(u64::MAX);
    let mut next = cursor.map_or(arguments.first, Cursor::next);
    let mut lines = Vec::new();
    while left > 0 {
        let overlap = u64::from(next > 0);
        let page = feed.read(next - overlap, left.saturating_add(overlap))?;
        if std::mem::take(&mut feed.was_assigned) {
            (next, cursor) = (0, None);
            continue;
        }
        if feed.was_ever_assigned && cursor.is_none() && next > 0 {
            return Err(ambiguous_number(next));
        }
        if let Some(split_at) = feed.split_at {
            if cursor.is_some() || next == 0 {
                let position = Position::in_first_group(cursor);
                return all::print(arguments, feed.client, Scope::FirstFamily, position, left);
            }
            check_number(next, page.first(), split_at)?;
        }
        let (mut anchor, mut changes) = (None, &page[..]);
        // The read began one number early. If no change has that number, the page already begins
        // with a change to print.
        if cursor.is_none() && page.first().is_some_and(|first| first.number.get() >= next) {
            changes = &page[..left.min(page.len() as u64) as usize];
        } else if let Some(number) = next.checked_sub(1) {
            let last = changes.split_off_first();
            let last = last.ok_or_else(|| feed.ends_before(number))?;
            let checked = feed.check(last, cursor)?;
            (anchor, cursor) = (Some(checked), Some(Cursor::of(last, &checked)));
        }
        if feed.split_at.is_some() {
            // This page was read only to find the cursor of the change before `--first`.
            continue;
        }
        lines.clear();
        for change in changes {
            let position = Cursor::advance(&mut anchor, change);
            cursor = Some(position);
            line::write(&mut lines, change, &position.to_string());
        }
        if !is_still_read(io::stdout().write_all(&lines))? {
            break;
        }
        next = changes.last().map_or(next, |last| last.number.get() + 1);
        left -= changes.len() as u64;
        if changes.is_empty() {
            if !arguments.follow {
                break;
            }
            polling::pause(IDLE);
        }
    }
    Ok(())
}

/// Refuses to begin at the number `first` if the preceding change is later than the first split of group 0.
///
/// After that split, several groups use the same change numbers, so a single number cannot say what the reader has
/// seen.
fn check_number(first: u64, previous: Option<&Change>, split_at: u64) -> Result<(), Failure> {
    if previous.is_some_and(|one| one.number < first && one.event.timestamp <= split_at) {
        return Ok(());
    }
    let cause = format!(
        "group 0 was split before change {first}, and each of its parts has numbered its changes on; continue with --after and the last line's cursor, or choose one group with --ledger"
    );
    Err(Failure::new(&usage::VALUES_CONTRADICT, cause, "--first"))
}

/// Returns the error for a reader of an assigned ledger that begins at a number. If the number is from the ledger's
/// former group, the reader would skip changes.
fn ambiguous_number(first: u64) -> Failure {
    let cause = format!(
        "the ledger was assigned to another group, and both groups may have a change {first}; continue with --after and the last line's cursor, or begin again with --first 0"
    );
    Failure::new(&usage::VALUES_CONTRADICT, cause, "--first")
}

/// A reader of the changes of one group.
struct Feed<'a> {
    client: Client,
    group: GroupId,
    /// The version of the directory (the map from ledgers to groups) at which this group's set of ledgers last changed.
    /// It is `None` until that is known.
    version: Option<u32>,
    /// True if the ledger was reassigned to a group that numbers its changes independently.
    was_assigned: bool,
    /// True if that has happened at any time, even before this reader began.
    was_ever_assigned: bool,
    /// The time at which group 0 was first split, if the reader has named no ledger.
    split_at: Option<u64>,
    arguments: &'a Arguments,
}

impl Feed<'_> {
    /// Reads up to `count` changes, or as many as one answer holds.
    fn read(&mut self, first: u64, count: u64) -> Result<Vec<Change>, Failure> {
        let filter = ChangesFilter {
            number_min: first.into(),
            timestamp_min: 0.into(),
            limit: u32::try_from(count).unwrap_or(u32::MAX).into(),
            reserved: [0; 44],
        };
        let reply = loop {
            match self.request(filter) {
                Err(error) if waits_out(self.arguments, &error) => {}
                reply => break reply,
            }
        };
        let reply = reply.map_err(|error| {
            Failure::new(
                &cluster::NOBODY_ANSWERS,
                error.to_string(),
                self.arguments.nodes.addresses_text(),
            )
        })?;
        let changes = <[Change]>::ref_from_bytes(&reply).map_err(|_| {
            let cause = format!(
                "the reply of {} bytes is not a list of changes",
                reply.len()
            );
            Failure::new(
                &cluster::WRONG_VERSION,
                cause,
                self.arguments.nodes.addresses_text(),
            )
        })?;
        Ok(changes.to_vec())
    }

    /// Sends a read to the group that has the ledger now. A group that was split off continues its
    /// parent's change numbers.
    fn request(&mut self, mut filter: ChangesFilter) -> Result<Vec<u8>, ClientError> {
        let (ledger, group, known) = (self.arguments.ledger, &mut self.group, &mut self.version);
        self.client.with_directory(|client, directory| {
            *group = GroupId(directory.group_of(ledger.unwrap_or(0)));
            let assigned_at = directory.reassignments().iter().rposition(|one| {
                !one.is_split && ledger.is_some_and(|own| one.ledgers.binary_search(&own).is_ok())
            });
            let is_unseen = |at: usize| known.is_some_and(|version| at >= version as usize);
            self.was_assigned |= assigned_at.is_some_and(is_unseen);
            self.was_ever_assigned = assigned_at.is_some();
            let (groups, version) = (directory.groups(), directory.version_of(group.0));
            let is_new = match (known.replace(version), ledger) {
                (Some(known), Some(_)) => known != version,
                (None, None) => directory.founding_groups() > 1,
                _ => false,
            };
            let mut splits = directory.splits().filter(|_| ledger.is_none());
            self.split_at = splits
                .find(|split| split.parent == 0)
                .map(|split| split.time);
            if is_new {
                warn_of_other_groups(*group, groups);
            }
            filter.reserved[0] = u8::from(version > 0) * ChangesFilter::WITH_INHERITED_ROWS;
            read_with_ancestors(client, directory, *group, &filter)
        })?
    }

    /// Checks that `last` is the change that the cursor was made for. Returns the *anchor*: the latest
    /// change at or before `last` that has a timestamp.
    fn check(&mut self, last: &Change, cursor: Option<Cursor>) -> Result<Change, Failure> {
        let Some(cursor) = cursor else {
            return Ok(*last);
        };
        let anchor = cursor.verify(last, |number| self.read(number, 1).map(|mut one| one.pop()))?;
        anchor.ok_or_else(|| {
            let number = last.number.get();
            self.went_back(format!(
                "the changes up to number {number} are not those that this reader has seen"
            ))
        })
    }

    /// Returns the error for a ledger that does not have this change. The error states how many changes the ledger has.
    fn ends_before(&mut self, number: u64) -> Failure {
        let (mut count, mut most) = (0, number);
        while count < most {
            let middle = count + (most - count) / 2;
            match self.read(middle, 1) {
                Ok(found) if found.is_empty() => most = middle,
                Ok(_) => count = middle + 1,
                Err(failure) => return failure,
            }
        }
        self.went_back(format!(
            "this reader continues after change {number}, but the ledger has only {count} changes"
        ))
    }

    fn went_back(&self, cause: String) -> Failure {
        let location = format!(
            "group {} at {}",
            self.group,
            self.arguments.nodes.addresses_text()
        );
        Failure::new(&disk::READER_AHEAD, cause, location)
    }
}

fn warn_of_other_groups(group: GroupId, groups: u64) {
    log::warn!(
        "these are only the changes of group {group} of {groups}; --all prints those of all groups"
    );
}

/// Reads a group's changes. A change that was inherited in a split may name accounts that the group
/// does not have. Such a change is read from the parent group instead.
fn read_with_ancestors(
    client: &mut Client,
    directory: &Directory,
    group: GroupId,
    filter: &ChangesFilter,
) -> Result<Vec<u8>, ClientError> {
    let mut reply = client
        .request(group, operation::GET_CHANGES, filter.as_bytes().to_vec())?
        .to_vec();
    let lacks_accounts = |Change { event, .. }: &Change| {
        event.transfer_timestamp != 0
            && (event.debit_account_timestamp == 0 || event.credit_account_timestamp == 0)
    };
    let changes = <[Change]>::mut_from_bytes(&mut reply).unwrap_or_default();
    if let Some(split) = directory.splits().find(|split| split.child == group.0)
        && changes.iter().any(lacks_accounts)
    {
        let of_parent = read_with_ancestors(client, directory, GroupId(split.parent), filter)?;
        let of_parent = <[Change]>::ref_from_bytes(&of_parent).unwrap_or_default();
        for change in changes.iter_mut().filter(|one| lacks_accounts(one)) {
            let at = of_parent.binary_search_by_key(&change.number, |one| one.number);
            *change = of_parent
                [at.map_err(|_| ClientError::Unavailable(net::request::Status::Unavailable))?];
        }
    }
    Ok(reply)
}
