//! The bookkeeping subcommands `account`, `transfer` and `trial-balance`, with the flags that they
//! share.

pub(crate) mod account;
pub(super) mod booking;
mod details;
pub(crate) mod load;
mod statement;
mod transactions;
pub(crate) mod transfer;
pub(crate) mod trial_balance;

use std::time::Duration;

use clap::{Args, ValueEnum};
use engine::clock::SystemClock;
use jiff::tz::TimeZone;
use tables::events::Options;
use tables::fault::Fault;
use tables::units::AmountReader;

use crate::catalogue::usage;
use crate::client::Ledger;
use crate::failure::Failure;
use crate::instants::{TimeSpan, TypedTime, parse_zone};
use crate::names;
use crate::nodes::Nodes;
use crate::quantity::parse_positive_duration;
use crate::verbs::balance::times::span_of;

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
enum DecimalMark {
    #[value(alias = ".")]
    Point,
    #[value(alias = ",")]
    Comma,
}

/// The flags that say how amounts are written.
#[derive(Clone, Debug, Args)]
struct Amounts {
    /// Number of decimal places of the ledger's smallest unit: with 2, both 12.5 and 12.50 mean 1250.
    /// Ledgers that differ are named, as in 978=2,392=0. The word `ledger` takes the places that
    /// `quorate account ledger` has defined [default: amounts count smallest units]
    #[arg(long, value_name = "PLACES", value_delimiter = ',', value_parser = parse_decimals)]
    decimals: Vec<Decimals>,

    /// The mark before the decimals [default: either, and an amount such as 1.234 is refused]
    #[arg(long, value_name = "MARK", value_enum)]
    decimal_mark: Option<DecimalMark>,
}

fn parse_decimals(text: &str) -> Result<Decimals, &'static str> {
    if text == "ledger" {
        return Ok(Decimals::Defined);
    }
    let (ledger, digits) = match text.split_once('=') {
        Some((ledger, digits)) => (ledger.trim().parse().ok().map(Some), digits),
        None => (Some(None), text),
    };
    let digits = digits.trim().parse().ok().filter(|digits| *digits <= 38);
    (ledger.zip(digits)).map(|(ledger, digits)| Decimals::Given(ledger, digits))
        .ok_or("expected a number from 0 to 38, the word ledger, or a ledger with its number, as in 978=2")
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Decimals {
    /// The number of decimal places in one ledger, or in all.
    Given(Option<u32>, u8),
    /// Each ledger has the scale of its definition.
    Defined,
}

impl Amounts {
    /// Returns the options with which the amounts are read.
    fn options(&self, connection: &Connection) -> Result<Options, Failure> {
        let mut options = Options::default();
        options.notation.mark = self.decimal_mark.map(|decimal_mark| match decimal_mark {
            DecimalMark::Point => '.',
            DecimalMark::Comma => ',',
        });
        if self.decimals.contains(&Decimals::Defined) {
            options.decimals_by_ledger = details::scales(&connection.open()?)?;
        }
        for one in &self.decimals {
            let Decimals::Given(ledger, digits) = one else {
                continue;
            };
            let earlier = match ledger {
                Some(ledger) => options.decimals_by_ledger.insert(*ledger, *digits),
                None => options.notation.decimals.replace(*digits),
            };
            if let Some(earlier) = earlier.filter(|earlier| earlier != digits) {
                let cause =
                    format!("the same amounts have both {earlier} and {digits} decimal places");
                let fix = "name the ledger of each, as in  --decimals 978=2,392=0".to_owned();
                return Err(Failure::new(&usage::VALUES_CONTRADICT, cause, "--decimals")
                    .with_fix(vec![fix]));
            }
        }
        Ok(options)
    }

    /// Parses the amounts of a command line, each with its ledger or 0. `location` names their flag.
    fn parse<'a>(
        &self,
        connection: &Connection,
        ledger: &Ledger,
        all: impl Iterator<Item = (u32, &'a str)>,
        location: &str,
    ) -> Result<Vec<u128>, Failure> {
        let mut options = self.options(connection)?;
        if !self.decimals.is_empty() {
            options.definitions = details::definitions(ledger)?;
        }
        let mut reader = AmountReader::new(&options);
        let amounts: Result<Vec<_>, _> = all
            .map(|(ledger, text)| reader.read(ledger, text))
            .collect();
        let amounts = amounts.map_err(|fault| refuse_value(fault, location))?;
        if let Some(warning) = reader
            .finish()
            .map_err(|fault| refuse_value(fault, "--decimals"))?
        {
            log::warn!("{warning}");
        }
        Ok(amounts)
    }
}

fn refuse_value(fault: Fault, location: &str) -> Failure {
    Failure::new(&usage::COMMAND_LINE, fault.cause, location).with_fix(vec![fault.fix])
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
    fn resolve(&self, flag: &str, typed: Option<&TypedTime>) -> Result<Option<TimeSpan>, Failure> {
        let resolve = |typed: &TypedTime| span_of(flag, typed, &self.time_zone, SystemClock.wall());
        typed.map(resolve).transpose()
    }
}

fn for_clap(fault: Fault) -> String {
    format!("{}; {}", fault.cause, fault.fix)
}

pub(crate) fn parse_number(text: &str) -> Result<u128, &'static str> {
    names::parse(text).ok_or("expected a whole number, hexadecimal digits after 0x, or a UUID")
}

/// Returns the error for a report that would be too long. `fix` says how to request less.
fn too_many_rows(fix: &str) -> Failure {
    let cause = format!("it would have more than {ROWS_MAX} rows");
    Failure::new(&usage::REPORT_TOO_LONG, cause, "the command line").with_fix(vec![fix.to_owned()])
}
