//! `quorate transfer` makes, posts, voids, shows and loads transfers and chains, and has the subcommands for transactions.

use std::time::Duration;

use clap::{Args, Subcommand};
use engine::clock::SystemClock;
use ledger::account::Account;
use ledger::details::Details;
use ledger::filter::AccountFilter;
use ledger::transfer::{Transfer, TransferFlags};
use ring::rand::{SecureRandom, SystemRandom};
use serde_json::Value;
use tables::fields::{self, Event};
use tables::plausibility;
use zerocopy::FromZeros;

use super::details::{self, Describing, NamedId, Showing, parse_named_id};
use super::{Amounts, Connection, UserData, booking, for_clap, load, refuse_value, transactions};
use crate::answer::Answer;
use crate::catalogue::{cluster, usage};
use crate::choices::Format;
use crate::client::{Ledger, warn_of_duplicates};
use crate::failure::Failure;
use crate::instants::display_instant;
use crate::names::display_id;
use crate::quantity::parse_positive_duration;
use crate::table::{Cell, Table};
use crate::verbs::balance::{find_all, parse_id};

const EXAMPLES: &str = "\
Examples:
  quorate transfer make --debit 1 --credit 2 --amount 1250 --addresses 127.0.0.1:4000
  quorate transfer make --debit 2 --credit 3 --amount 12.50 --decimals 2 --pending --expires 1h --id 7
  quorate transfer post 7 --amount 1000
  quorate transfer chain 2:4:1000 7:6:1100 --transaction --id @order-17
  quorate transfer refund @order-17 0:250 --id @refund-1
  quorate transfer load payments.csv --ledger 978 --code 1

QUORATE_ADDRESSES saves typing --addresses. A command with --id can be repeated safely, and books \
nothing twice. The exit code is 1 if the ledger refuses a transfer.";

const COLUMNS: [&str; 13] = [
    "id",
    "debit_account_id",
    "credit_account_id",
    "amount",
    "ledger",
    "code",
    "flags",
    "time",
    "pending_id",
    "timeout",
    "user_data_128",
    "user_data_64",
    "user_data_32",
];
/// The most legs that a command line may have. The legs get consecutive ids.
const LEGS_MAX: usize = 1_000;

/// Flags of `quorate transfer`.
#[derive(Clone, Debug, Args)]
#[command(after_help = EXAMPLES)]
pub(crate) struct Arguments {
    #[command(subcommand)]
    action: Action,
}

#[derive(Clone, Debug, Subcommand)]
enum Action {
    /// Move or reserve an amount between two accounts
    Make {
        /// Id of the account that pays
        #[arg(long, value_name = "ACCOUNT", value_parser = parse_id)]
        debit: u128,
        /// Id of the account that is paid
        #[arg(long, value_name = "ACCOUNT", value_parser = parse_id)]
        credit: u128,
        /// The amount, or max with a balancing flag
        #[arg(long, value_name = "AMOUNT", allow_negative_numbers = true)]
        amount: String,
        #[command(flatten)]
        terms: Terms,
    },
    /// Make several transfers, of which all succeed or none, in any ledgers
    Chain {
        /// The transfers, in order; their ids count up from --id
        #[arg(value_name = "DEBIT:CREDIT:AMOUNT", required = true, num_args = 1..=LEGS_MAX, value_parser = parse_leg)]
        legs: Vec<Leg>,
        #[command(flatten)]
        terms: Terms,
    },
    /// Move what pending transfers have reserved; all are posted or none
    Post {
        /// The amount to post, while the rest is released [default: all]
        #[arg(long, value_name = "AMOUNT", allow_negative_numbers = true)]
        amount: Option<String>,
        #[command(flatten)]
        amounts: Amounts,
        #[command(flatten)]
        pendings: Pendings,
    },
    /// Release what pending transfers have reserved; all are voided or none
    Void(Pendings),
    /// Show a hold with its captures, and raise, lower or extend it
    Hold(transactions::Hold),
    /// Post a part of a hold, and keep the rest reserved
    Capture(transactions::Capture),
    /// Pay back a transaction or a capture, as a whole or in parts
    Refund(transactions::Refund),
    /// List the booked transactions with their legs
    Transactions(Box<transactions::Listing>),
    /// Show transfers
    Show {
        /// Ids of the transfers
        #[arg(value_name = "ID", required = true, num_args = 1..=LEGS_MAX, value_parser = parse_id)]
        ids: Vec<u128>,
        #[command(flatten)]
        showing: Showing,
        #[command(flatten)]
        connection: Connection,
    },
    /// Book the transfers of a file; a second load books only what is missing
    Load(load::Arguments),
}

/// The accounts of a transfer, and its amount as it was typed.
#[derive(Clone, Debug)]
struct Leg {
    debit: u128,
    credit: u128,
    amount: String,
}

/// The flags that all transfers of a command line share.
#[derive(Clone, Debug, Args)]
struct Terms {
    /// Only reserve the amount, until the transfer is posted or voided
    #[arg(long)]
    pending: bool,

    /// Time after which the reservation is released [default: never]
    #[arg(long, value_name = "TIME", requires = "pending", value_parser = parse_expiry)]
    expires: Option<u32>,

    /// Book a transaction, which has one final outcome, is listed, and can be refunded
    #[arg(long)]
    transaction: bool,

    /// Your number for the reason of the transfer
    #[arg(long, value_name = "N", default_value_t = 1)]
    code: u16,

    /// Ledger of the accounts [default: that of the account that pays]
    #[arg(long, value_name = "LEDGER")]
    ledger: Option<u32>,

    /// Further flags, separated by commas: balancing_debit, balancing_credit, closing_debit or
    /// closing_credit
    #[arg(long, value_name = "NAMES", default_value = "none", value_parser = parse_flags)]
    flags: u16,

    #[command(flatten)]
    amounts: Amounts,

    #[command(flatten)]
    user_data: UserData,

    #[command(flatten)]
    sending: Sending,
}

#[derive(Clone, Debug, Args)]
struct Pendings {
    /// Ids of the pending transfers
    #[arg(value_name = "PENDING", required = true, num_args = 1..=LEGS_MAX, value_parser = parse_id)]
    ids: Vec<u128>,

    #[command(flatten)]
    sending: Sending,
}

#[derive(Clone, Debug, Args)]
pub(super) struct Sending {
    /// Id of the new transfer, which is its idempotency key [default: from the clock and a random
    /// number]
    #[arg(long, value_name = "ID", value_parser = parse_named_id)]
    id: Option<NamedId>,

    #[command(flatten)]
    describing: Describing,

    /// Date from which the amount counts in statements by value date, as in 2026-06-30
    #[arg(long, value_name = "DATE", value_parser = details::parse_value_date)]
    value_date: Option<u64>,

    #[command(flatten)]
    pub(super) connection: Connection,
}

pub(crate) fn run(arguments: &Arguments, format: Format) -> Result<Answer, Failure> {
    match &arguments.action {
        Action::Make {
            debit,
            credit,
            amount,
            terms,
        } => {
            let (debit, credit, amount) = (*debit, *credit, amount.clone());
            make(
                &[Leg {
                    debit,
                    credit,
                    amount,
                }],
                terms,
                "--amount",
                format,
            )
        }
        Action::Chain { legs, terms } => make(legs, terms, "DEBIT:CREDIT:AMOUNT", format),
        Action::Post {
            amount,
            amounts,
            pendings,
        } => post(amount.as_deref(), amounts, pendings, format),
        Action::Void(pendings) => {
            let ledger = pendings.sending.connection.open()?;
            let found = pendings.look_up(&ledger, false)?;
            pendings.resolve(&ledger, &found, format, |id| {
                Transfer::default().voiding(id)
            })
        }
        Action::Hold(arguments) => transactions::hold(arguments, format),
        Action::Capture(arguments) => transactions::capture(arguments, format),
        Action::Refund(arguments) => transactions::refund(arguments, format),
        Action::Transactions(arguments) => transactions::list(arguments, format),
        Action::Show {
            ids,
            showing,
            connection,
        } => show(ids, *showing, connection, format),
        Action::Load(arguments) => load::run::<Transfer>(arguments, format),
    }
}

fn make(legs: &[Leg], terms: &Terms, location: &str, format: Format) -> Result<Answer, Failure> {
    let mut shared = Transfer {
        flags: terms.flags.into(),
        user_data_128: terms.user_data.user_data_128.into(),
        user_data_64: terms.user_data.user_data_64.into(),
        user_data_32: terms.user_data.user_data_32.into(),
        ..Transfer::new(0, terms.ledger.unwrap_or(0), terms.code)
    };
    if terms.pending {
        shared = shared.pending(terms.expires.unwrap_or(0));
    }
    let mut transfers =
        Vec::from_iter(legs.iter().map(|leg| shared.between(leg.debit, leg.credit)));
    let ledger = terms.sending.connection.open()?;
    if terms.ledger.is_none() {
        let payers = find_all(&ledger, &Vec::from_iter(legs.iter().map(|leg| leg.debit)))?;
        for (transfer, same_id) in transfers.iter_mut().zip(payers) {
            transfer.ledger = same_id[0].ledger;
            if same_id.len() > 1 {
                let payees = find_all(&ledger, &[transfer.credit_account_id.get()])?.concat();
                let has_payee =
                    |payer: &&Account| payees.iter().any(|one| one.ledger == payer.ledger);
                transfer.ledger = same_id.iter().find(has_payee).unwrap_or(&same_id[0]).ledger;
            }
        }
    }
    let ledgers = transfers.iter().map(|transfer| transfer.ledger.get());
    let amounts = terms.amounts.parse(
        &terms.sending.connection,
        &ledger,
        ledgers.zip(legs.iter().map(|leg| &*leg.amount)),
        location,
    )?;
    for (transfer, amount) in transfers.iter_mut().zip(amounts) {
        transfer.amount.set(amount);
        plausibility::of_transfer(transfer)
            .map_or(Ok(()), |fault| Err(refuse_value(fault, location)))?;
    }
    if terms.transaction {
        return transactions::book(&ledger, &transfers, &terms.amounts, &terms.sending, format);
    }
    let retry = terms.sending.link(&mut transfers);
    booking::book(
        &ledger,
        &transfers,
        &terms.sending.details(transfers.len())?,
        format,
        &retry,
    )
}

fn post(
    amount: Option<&str>,
    amounts: &Amounts,
    pendings: &Pendings,
    format: Format,
) -> Result<Answer, Failure> {
    if amount.is_some() && pendings.ids.len() > 1 {
        let cause = "one amount cannot serve several pending transfers";
        let fix = "post them one by one, or leave --amount out to post all in full".to_owned();
        return Err(Failure::new(&usage::VALUES_CONTRADICT, cause, "--amount").with_fix(vec![fix]));
    }
    let ledger = pendings.sending.connection.open()?;
    // The unit of the amount is that of the pending transfer's ledger.
    let needs_ledger = amount.is_some() && !amounts.decimals.is_empty();
    let found = pendings.look_up(&ledger, needs_ledger)?;
    let hold = found
        .iter()
        .find(|one| one.flags().has(TransferFlags::PENDING));
    let own = (hold.or(found.first()).filter(|_| needs_ledger)).map_or(0, |one| one.ledger.get());
    let amount = amounts.parse(
        &pendings.sending.connection,
        &ledger,
        [(own, amount.unwrap_or("max"))].into_iter(),
        "--amount",
    )?[0];
    pendings.resolve(&ledger, &found, format, |id| {
        Transfer::default().posting(id).with_amount(amount)
    })
}

impl Pendings {
    /// Looks up the pending transfers, and warns of ids that several groups have. With one group,
    /// the lookup is skipped unless `are_needed` is true.
    fn look_up(&self, ledger: &Ledger, are_needed: bool) -> Result<Vec<Transfer>, Failure> {
        if !are_needed && ledger.directory()?.groups() == 1 {
            return Ok(Vec::new());
        }
        let found = ledger.read(async |client| client.lookup_holds(&self.ids).await)?;
        warn_of_duplicates(
            "transfer",
            found.iter().map(|one| (one.id.get(), one.ledger.get())),
        );
        Ok(found)
    }

    /// Books the post or the void that `of` makes for each id.
    fn resolve(
        &self,
        ledger: &Ledger,
        found: &[Transfer],
        format: Format,
        of: impl Fn(u128) -> Transfer,
    ) -> Result<Answer, Failure> {
        let mut transfers = Vec::from_iter(self.ids.iter().copied().map(of));
        let retry = self.sending.link(&mut transfers);
        for transfer in &mut transfers {
            let same_id = found.iter().filter(|one| one.id == transfer.pending_id);
            let mut holds = same_id
                .clone()
                .filter(|one| one.flags().has(TransferFlags::PENDING));
            if let Some(hold) = holds.next().filter(|_| same_id.count() > 1) {
                log::warn!(
                    "the pending transfer {} of ledger {} is taken",
                    display_id(hold.id.get()),
                    hold.ledger
                );
                transfer.ledger = hold.ledger;
            }
        }
        booking::book(
            ledger,
            &transfers,
            &self.sending.details(transfers.len())?,
            format,
            &retry,
        )
    }
}

impl Sending {
    /// Gives the transfers their ids, links them, and returns the advice for a retry.
    fn link(&self, transfers: &mut [Transfer]) -> String {
        let (first, count) = (
            self.id.as_ref().map_or_else(new_id, |(id, _)| *id),
            transfers.len(),
        );
        for (at, transfer) in transfers.iter_mut().enumerate() {
            transfer.id.set(first.saturating_add(at as u128));
            if at + 1 < count {
                *transfer = transfer.with_flags(TransferFlags::LINKED);
            }
        }
        self.retry(first)
    }

    /// Books a transaction with a resource of the API. It adds the idempotency key and the details to the body.
    pub(super) fn call(
        &self,
        ledger: &Ledger,
        name: &str,
        variable: &str,
        mut body: Value,
    ) -> Result<Value, Failure> {
        let key = self.id.clone().unwrap_or_else(|| (new_id(), None));
        body["id"] = details::text_of(&key).into();
        self.describing.add_to(&mut body);
        if let Some(date) = self.value_date {
            body["value_date"] = tables::notation::to_iso(date).into();
        }
        let reply = ledger.resource(name, variable, &[], &body);
        reply.map_err(|failure| failure.leaving_open(&self.retry(key.0)))
    }

    /// Returns the advice for a retry of a command whose first transfer has this id.
    fn retry(&self, first: u128) -> String {
        match self.id {
            Some((_, Some(_))) => "run the same command again".to_owned(),
            _ => format!("run the command again with  --id {first}"),
        }
    }

    /// Returns the details for this many transfers. Only the first transfer gets the name.
    fn details(&self, count: usize) -> Result<Vec<Details>, Failure> {
        let mut name = self.id.clone().and_then(|(_, name)| name);
        (0..count)
            .map(|_| {
                let mut details = self.describing.details(name.take())?;
                details.value_date = self.value_date.unwrap_or(0);
                Ok(details)
            })
            .collect()
    }
}

/// Returns an id as TigerBeetle's clients make it: 48 bits of milliseconds and 80 random bits.
fn new_id() -> u128 {
    let mut random = [0; 16];
    SystemRandom::new()
        .fill(&mut random[..10])
        .expect("Linux has random numbers");
    u128::from(SystemClock.wall() / 1_000_000) << 80 | u128::from_le_bytes(random)
}

fn show(
    ids: &[u128],
    showing: Showing,
    connection: &Connection,
    format: Format,
) -> Result<Answer, Failure> {
    let ledger = connection.open()?;
    let found = ledger.request_all_groups(|client| client.lookup_transfers(ids))?;
    warn_of_duplicates(
        "transfer",
        found.iter().map(|one| (one.id.get(), one.ledger.get())),
    );
    if let Some(id) = ids.iter().find(|id| found.iter().all(|one| one.id != **id)) {
        let cause = format!("the ledger has no transfer {}", display_id(*id));
        return Err(Failure::new(&cluster::NO_TRANSFER, cause, "ID"));
    }
    list(&ledger, &found, showing, format)
}

#[derive(Clone, Debug, Args)]
pub(super) struct Holds {
    /// Id of the account, or @ and its name
    #[arg(value_name = "ACCOUNT", value_parser = parse_id)]
    account: u128,

    #[command(flatten)]
    showing: Showing,

    #[command(flatten)]
    connection: Connection,
}

pub(super) fn holds(arguments: &Holds, format: Format) -> Result<Answer, Failure> {
    let (ledger, mut found) = (arguments.connection.open()?, Vec::new());
    let account_id = find_all(&ledger, &[arguments.account])?[0][0].id;
    let mut filter = AccountFilter {
        account_id,
        limit: 8_000.into(),
        timestamp_max: ledger.newest()?.into(),
        ..AccountFilter::new_zeroed()
    };
    filter
        .flags
        .set(AccountFilter::DEBITS | AccountFilter::CREDITS);
    while let page @ [.., last] = &ledger.request(|client| client.open_holds(&filter))?[..] {
        filter.timestamp_min = last.timestamp + 1;
        found.extend_from_slice(page);
    }
    list(&ledger, &found, arguments.showing, format)
}

fn list(
    ledger: &Ledger,
    found: &[Transfer],
    showing: Showing,
    format: Format,
) -> Result<Answer, Failure> {
    let mut table = Table::new(&COLUMNS).showing(8);
    for transfer in found {
        table.push([
            Cell::of(transfer.id.get()),
            Cell::of(transfer.debit_account_id.get()),
            Cell::of(transfer.credit_account_id.get()),
            Cell::of(transfer.amount.get()),
            Cell::of(transfer.ledger.get()),
            Cell::of(transfer.code.get()),
            Cell::Flags(Transfer::FLAGS, transfer.flags.get()),
            Cell::Time(display_instant(transfer.timestamp.get())),
            Cell::of(transfer.pending_id.get()),
            Cell::of(transfer.timeout.get()),
            Cell::of(transfer.user_data_128.get()),
            Cell::of(transfer.user_data_64.get()),
            Cell::of(transfer.user_data_32.get()),
        ]);
    }
    if showing.details {
        let described = ledger.read(async |client| api::books::describe(client, found).await)?;
        table.add_columns(
            details::OF_TRANSFER,
            described
                .into_iter()
                .map(|(stored, attachment)| details::of_transfer(&stored, attachment)),
        );
    }
    showing.scaling.apply(ledger, &mut table, 0)?;
    Ok(Answer::done(table.format(format, "transfers")))
}

fn parse_leg(text: &str) -> Result<Leg, String> {
    // A name may contain colons.
    let parts = text.rsplit_once(':').and_then(|(both, amount)| {
        let at = both.find(":@").or(both.rfind(':'))?;
        Some((&both[..at], &both[at + 1..], amount))
    });
    let Some((debit, credit, amount)) = parts else {
        return Err("expected two accounts and an amount, as in 1:2:1250".to_owned());
    };
    Ok(Leg {
        debit: parse_id(debit)?,
        credit: parse_id(credit)?,
        amount: amount.to_owned(),
    })
}

pub(super) fn parse_expiry(text: &str) -> Result<u32, String> {
    let time = Some(parse_positive_duration(text)?).filter(|time| time.subsec_nanos() == 0);
    let seconds = time
        .as_ref()
        .map(Duration::as_secs)
        .and_then(|one| one.try_into().ok());
    seconds.ok_or_else(|| "expected whole seconds, up to 136 years".to_owned())
}

fn parse_flags(text: &str) -> Result<u16, String> {
    fields::flags::<Transfer>(text).map_err(for_clap)
}
