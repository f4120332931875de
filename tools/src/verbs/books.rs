//! The subcommands that keep books: `account`, `transfer`, `statement` and `trial-balance`, with the
//! flags that they share.

pub(crate) mod account;
mod booking;
pub(crate) mod load;
pub(crate) mod statement;
pub(crate) mod transfer;
pub(crate) mod trial_balance;

use std::time::Duration;

use clap::{Args, ValueEnum};
use engine::clock::SystemClock;
use jiff::tz::TimeZone;
use tables::fault::Fault;
use tables::numbers::{self, Notation};

use crate::catalogue::usage;
use crate::client::Ledger;
use crate::failure::Failure;
use crate::moment::{Moment, Typed, parse_zone};
use crate::nodes::Nodes;
use crate::quantity::parse_positive_duration;
use crate::verbs::balance::times::moment_of;

/// The largest number of rows in a report, which is built in memory.
const ROWS_MAX: usize = 1_000_000;

/// The flags that name the cluster.
#[derive(Clone, Debug, Args)]
#[command(next_help_heading = "Cluster")]
struct Connection {
    #[command(flatten)]
    nodes: Nodes,

    /// How long to wait for an answer
    #[arg(long, value_name = "TIME", default_value = "30s", value_parser = parse_positive_duration)]
    timeout: Duration,
}

impl Connection {
    fn open(&self) -> Result<Ledger<'_>, Failure> {
        Ledger::connect(&self.nodes, self.timeout)
    }
}

#[derive(Clone, Copy, Debug, ValueEnum)]
enum Mark {
    #[value(alias = ".")]
    Point,
    #[value(alias = ",")]
    Comma,
}

/// The flags that say how amounts are written.
#[derive(Clone, Copy, Debug, Args)]
struct Amounts {
    /// Number of decimal places of the ledger's smallest unit: with 2, both 12.5 and 12.50 mean 1250
    /// [default: amounts count smallest units]
    #[arg(long, value_name = "N", value_parser = clap::value_parser!(u8).range(0..=38))]
    decimals: Option<u8>,

    /// The mark before the decimals [default: either, and an amount such as 1.234 is refused]
    #[arg(long, value_name = "MARK", value_enum)]
    decimal_mark: Option<Mark>,
}

impl Amounts {
    fn notation(self) -> Notation {
        let mut notation = Notation::default();
        notation.decimals = self.decimals;
        notation.mark = self.decimal_mark.map(|mark| match mark {
            Mark::Point => '.',
            Mark::Comma => ',',
        });
        notation
    }

    /// Parses an amount of the command line. `place` names its flag.
    fn parse(self, text: &str, place: &str) -> Result<u128, Failure> {
        let refuse = |fault: Fault| {
            Failure::new(&usage::COMMAND_LINE, fault.cause, place).with_fix(vec![fault.fix])
        };
        self.notation().amount(text).map_err(refuse)
    }
}

/// The flags for the fields that the ledger only stores.
#[derive(Clone, Copy, Debug, Args)]
struct UserData {
    /// A value of 128 bits for your own use, such as a UUID
    #[arg(long, value_name = "N", default_value = "0", value_parser = parse_number)]
    user_data_128: u128,

    /// A value of 64 bits for your own use
    #[arg(long, value_name = "N", default_value_t = 0)]
    user_data_64: u64,

    /// A value of 32 bits for your own use
    #[arg(long, value_name = "N", default_value_t = 0)]
    user_data_32: u32,
}

/// The flag for the time zone.
#[derive(Clone, Debug, Args)]
struct Zone {
    /// Time zone of the output, and of times that name no zone: a name such as Europe/Berlin, an
    /// offset, or local
    #[arg(long, value_name = "ZONE", default_value = "UTC", value_parser = parse_zone, env = "QUORATE_TIME_ZONE", allow_hyphen_values = true)]
    time_zone: TimeZone,
}

impl Zone {
    fn resolve(&self, flag: &str, typed: Option<&Typed>) -> Result<Option<Moment>, Failure> {
        let resolve = |typed: &Typed| moment_of(flag, typed, &self.time_zone, SystemClock.wall());
        typed.map(resolve).transpose()
    }
}

fn for_clap(fault: Fault) -> String {
    format!("{}; {}", fault.cause, fault.fix)
}

pub(crate) fn parse_number(text: &str) -> Result<u128, &'static str> {
    numbers::plain(text).ok_or("expected a whole number, hexadecimal digits after 0x, or a UUID")
}

/// Returns the error for a report that would be too long. `fix` says how to ask for less.
fn too_many_rows(fix: &str) -> Failure {
    let cause = format!("it would have more than {ROWS_MAX} rows");
    Failure::new(&usage::REPORT_TOO_LONG, cause, "the command line").with_fix(vec![fix.to_owned()])
}
