//! `quorate changes` prints the changes of a group's ledger as lines of JSON, starting at any
//! position.
//!
//! Each line has the fields of TigerBeetle's change data capture, the number of the change, and a
//! cursor.
//!
//! A ledger that was restored from a backup reuses the numbers of its lost changes. To detect this,
//! every request starts one change early and checks that this change is still the one that was
//! printed.

use std::io::{self, ErrorKind, Write};
use std::thread;
use std::time::Duration;

use clap::Args;
use engine::changes::Cursor;
use engine::gateway::route::group_of;
use engine::{Client, GroupId};
use ledger::change::{Change, ChangeKind, ChangedAccount, ChangesFilter};
use ledger::instruction::operation;
use serde_json::{Value, json};
use zerocopy::{FromBytes, IntoBytes};

use crate::answer::Answer;
use crate::catalogue::{cluster, disk};
use crate::failure::Failure;
use crate::nodes::Nodes;
use crate::quantity::parse_positive_duration;

const EXAMPLES: &str = "\
Examples:
  quorate changes --cluster 1 --addresses 127.0.0.1:4000
  quorate changes --cluster 1 --addresses 127.0.0.1:4000 --ledger 978 --from 120000 --follow

Each line has a number and a cursor. To resume after an interruption, pass the cursor of the last \
line that you have processed to --after. The command fails if the ledger no longer has that \
change, as after a restore from a backup. Each group numbers its changes separately; use --ledger \
to choose the group.";

/// The polling interval of `--follow` when there are no new changes.
const IDLE: Duration = Duration::from_millis(200);
/// The largest integer that a double distinguishes from its neighbours.
const EXACT_MAX: u128 = (1 << 53) - 1;

/// Flags of `quorate changes`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(flatten)]
    pub(crate) nodes: Nodes,

    /// Print the changes of the group that holds this ledger, including its other ledgers [default:
    /// group 0]
    #[arg(long, value_name = "LEDGER")]
    pub(crate) ledger: Option<u32>,

    /// Number of the first change to print
    #[arg(long, value_name = "N", default_value_t = 0)]
    pub(crate) from: u64,

    /// Continue after the line with this cursor, and fail if the ledger no longer has that change
    #[arg(long, value_name = "CURSOR", conflicts_with = "from")]
    pub(crate) after: Option<Cursor>,

    /// Maximum number of changes to print [default: all]
    #[arg(long, value_name = "N")]
    pub(crate) count: Option<u64>,

    /// Keep waiting for new changes after the last one
    #[arg(long)]
    pub(crate) follow: bool,

    /// How long to wait for an answer
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_positive_duration)]
    pub(crate) timeout: Duration,
}

pub(crate) fn run(arguments: &Arguments) -> Result<Answer, Failure> {
    let client = arguments.nodes.client(arguments.timeout)?;
    let group = GroupId(group_of(
        arguments.ledger.unwrap_or(0),
        client.layout().groups,
    ));
    let mut feed = Feed {
        client,
        group,
        nodes: &arguments.nodes,
    };
    let (mut cursor, mut left) = (arguments.after, arguments.count.unwrap_or(u64::MAX));
    let mut next = cursor.map_or(arguments.from, Cursor::next);
    while left > 0 {
        let overlap = u64::from(next > 0);
        let page = feed.read(next - overlap, left.saturating_add(overlap))?;
        let (mut anchor, mut changes) = (None, &page[..]);
        // The number before `--from` may be a gap, and the page then begins with a wanted change.
        if cursor.is_none() && page.first().is_some_and(|first| first.number.get() >= next) {
            changes = &page[..left.min(page.len() as u64) as usize];
        } else if let Some(number) = next.checked_sub(1) {
            let last = changes.split_off_first();
            let last = last.ok_or_else(|| feed.ends_before(number))?;
            let checked = feed.check(last, cursor)?;
            (anchor, cursor) = (Some(checked), Some(Cursor::of(last, &checked)));
        }
        let lines = changes.iter().map(|change| {
            let position = Cursor::advance(&mut anchor, change);
            cursor = Some(position);
            let mut line = line(change);
            line["cursor"] = position.to_string().into();
            line
        });
        match print(lines) {
            // The reader has closed the pipe.
            Err(error) if error.kind() == ErrorKind::BrokenPipe => break,
            Err(error) => {
                let cause = error.to_string();
                return Err(Failure::new(&disk::DISK_FAILED, cause, "standard output"));
            }
            Ok(()) => {}
        }
        next = changes.last().map_or(next, |last| last.number.get() + 1);
        left -= changes.len() as u64;
        if changes.is_empty() {
            if !arguments.follow {
                break;
            }
            thread::park_timeout(IDLE);
        }
    }
    Ok(Answer::done(String::new()))
}

/// A reader of the changes of one group.
struct Feed<'a> {
    client: Client,
    group: GroupId,
    nodes: &'a Nodes,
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
        let body = filter.as_bytes().to_vec();
        let reply = self
            .client
            .request(self.group, operation::GET_CHANGES, body);
        let reply = reply.map_err(|error| {
            Failure::new(
                &cluster::NOBODY_ANSWERS,
                error.to_string(),
                self.nodes.places(),
            )
        })?;
        let changes = <[Change]>::ref_from_bytes(&reply).map_err(|_| {
            let cause = format!(
                "the reply of {} bytes is not a list of changes",
                reply.len()
            );
            Failure::new(&cluster::WRONG_VERSION, cause, self.nodes.places())
        })?;
        Ok(changes.to_vec())
    }

    /// Checks that `last` is the change that the cursor was made for, and returns its anchor.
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

    /// Returns the error for a ledger that lacks this change, with the number of changes it has.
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
        let place = format!("group {} at {}", self.group, self.nodes.places());
        Failure::new(&disk::READER_AHEAD, cause, place)
    }
}

fn print(lines: impl Iterator<Item = Value>) -> io::Result<()> {
    let mut out = io::stdout().lock();
    for line in lines {
        serde_json::to_writer(&mut out, &line)?;
        out.write_all(b"\n")?;
    }
    out.flush()
}

/// Converts an integer to JSON, as a string if a double could not hold it exactly.
fn number(value: impl Into<u128>) -> Value {
    let value = value.into();
    if value <= EXACT_MAX {
        json!(value as u64)
    } else {
        json!(value.to_string())
    }
}

fn line(change: &Change) -> Value {
    let event = &change.event;
    let place = number(change.number.get());
    let kind = match ChangeKind::from_number(event.kind) {
        Some(ChangeKind::SinglePhase) => "single_phase",
        Some(ChangeKind::Pending) => "two_phase_pending",
        Some(ChangeKind::Posted) => "two_phase_posted",
        Some(ChangeKind::Voided) => "two_phase_voided",
        Some(ChangeKind::Expired) => "two_phase_expired",
        Some(ChangeKind::Spent) if event.debit_account.id.get() != 0 => {
            return json!({
                "number": place,
                "timestamp": number(event.timestamp.get()),
                "type": "credit_limit",
                "ledger": event.ledger.get(),
                "id": number(event.transfer_id.get()),
                "account": { "id": number(event.debit_account.id.get()) },
                "limit": number(event.transfer_amount.get()),
            });
        }
        Some(ChangeKind::Spent) | None => {
            let id = number(event.transfer_id.get());
            return json!({ "number": place, "type": "id_failed", "transfer": { "id": id } });
        }
    };
    json!({
        "number": place,
        "timestamp": number(event.timestamp.get()),
        "type": kind,
        "ledger": event.ledger.get(),
        "transfer": {
            "id": number(event.transfer_id.get()),
            "amount": number(event.transfer_amount.get()),
            "pending_id": number(event.transfer_pending_id.get()),
            "user_data_128": number(event.transfer_user_data_128.get()),
            "user_data_64": number(event.transfer_user_data_64.get()),
            "user_data_32": event.transfer_user_data_32.get(),
            "timeout": event.transfer_timeout.get(),
            "code": event.transfer_code.get(),
            "flags": event.transfer_flags.get(),
            "timestamp": number(event.transfer_timestamp.get()),
        },
        "debit_account": account(&event.debit_account, event.debit_account_timestamp.get()),
        "credit_account": account(&event.credit_account, event.credit_account_timestamp.get()),
    })
}

fn account(account: &ChangedAccount, timestamp: u64) -> Value {
    json!({
        "id": number(account.id.get()),
        "debits_pending": number(account.debits_pending.get()),
        "debits_posted": number(account.debits_posted.get()),
        "credits_pending": number(account.credits_pending.get()),
        "credits_posted": number(account.credits_posted.get()),
        "user_data_128": number(account.user_data_128.get()),
        "user_data_64": number(account.user_data_64.get()),
        "user_data_32": account.user_data_32.get(),
        "code": account.code.get(),
        "flags": account.flags.get(),
        "timestamp": number(timestamp),
    })
}
