//! The extra steps for a request that has details, or that asks for decimal amounts, ISO times or UUIDs. Any other
//! request skips them.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex};

use engine::{
    Account, CreateResult, CreateTransferStatus, Details, LedgerClient, LedgerClientError, Pending,
    Transfer, TransferFlags,
};
use futures_lite::FutureExt;
use ledger::instruction::operation::{CREATE_ACCOUNTS, CREATE_TRANSFERS};
use ledger::period::{BalanceAt, Moment};
use ledger::pieces::PIECE_BYTES;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::timeout_at;
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use super::{Admitted, Handler, outcome_unknown};
use crate::books::History;
use crate::budget::Share;
use crate::clients::{Class, blocking, call, caller_of, unavailable};
use crate::details::{Additions, add_balances};
use crate::encode::{self, Writer};
use crate::limits::*;
use crate::presentation::Forms;
use crate::problem::{IMPLAUSIBLE, Problem, TOO_LARGE};
use crate::records::{ACCOUNT, Options, Record, TRANSFER};
use crate::resources::{Exchange, Resource};
use crate::response::{Reply, Response};
use crate::routes::{Form, Statuses};
use crate::timing::Timing;
use crate::transactions::successors::{follow_holds, may_be_outdated};
use crate::{decode, extras, plausible};

/// The events or keys of a body.
#[derive(Default)]
pub(super) struct List {
    pub(super) records: Vec<u8>,
    /// The details of each record. The list is empty if no record has details.
    pub(super) details: Vec<Details>,
    /// The memory reserved for the records and their details. It is held until the request has reserved the memory for
    /// its execution.
    pub(super) share: Option<Share>,
}

fn too_many_pieces() -> Problem {
    TOO_LARGE.because(format!(
        "a request may have {ROWS_MAX} events, and every 100 bytes of names, descriptions and metadata count as one, plus one for each account that has any; send several requests"
    ))
}

/// Sends a write with the details of its events. The list of details is empty if no event has any.
pub(super) fn send(
    client: &LedgerClient,
    operation: u8,
    events: &[u8],
    details: &[Details],
) -> Result<Pending<u8>, Problem> {
    let sent = match operation {
        _ if details.is_empty() => return Ok(call(client, operation, events)?),
        CREATE_ACCOUNTS => {
            let accounts = <[Account]>::ref_from_bytes(events).unwrap_or_default();
            client.create_accounts_with(
                accounts
                    .iter()
                    .zip(details.iter().map(|one| &one.attachment[..])),
            )
        }
        _ => client.create_transfers_with(
            <[Transfer]>::ref_from_bytes(events)
                .unwrap_or_default()
                .iter()
                .zip(details),
        ),
    };
    sent.map(Pending::into_bytes).map_err(|error| match error {
        LedgerClientError::TooMuch => too_many_pieces(),
        error => error.into(),
    })
}

/// Returns whether one of these results may come from a post or a void of an outdated pending transfer. Changing or
/// partly capturing a hold replaces its pending transfer with a new one.
pub(super) fn has_outdated(results: &[u8]) -> bool {
    let results = <[CreateResult]>::ref_from_bytes(results).unwrap_or_default();
    results.iter().any(may_be_outdated)
}

/// Returns whether the first of these rows is a pending transfer.
pub(super) fn is_hold(of: &Record, rows: &[u8]) -> bool {
    of.name == TRANSFER.name
        && Transfer::ref_from_prefix(rows)
            .is_ok_and(|(first, _)| first.flags().has(TransferFlags::PENDING))
}

/// Replaces the posted sums in the reply to `get_balance`, which go by booking time, with the sums by value date.
pub(super) async fn by_value_date(
    client: &LedgerClient,
    admitted: &Admitted,
    found: &mut Vec<u8>,
    now: u64,
) -> Result<(), Problem> {
    let Moment {
        account_id,
        timestamp,
        ..
    } = Moment::read_from_bytes(&admitted.parameters.record).expect("the route has this record");
    let Some(account) = client
        .lookup_accounts(&[account_id.get()])?
        .await?
        .first()
        .copied()
    else {
        return Ok(());
    };
    // A value date may lie before the account was created.
    let mut balance = BalanceAt::read_from_prefix(found).map_or(
        BalanceAt {
            account_id,
            timestamp,
            ..BalanceAt::new_zeroed()
        },
        |(first, _)| first,
    );
    let time = if timestamp == 0 {
        now.max(balance.changed.get())
    } else {
        timestamp.get()
    };
    let posted = History::open(client, &account, true)
        .await?
        .at(time)
        .await?
        .posted;
    (balance.debits_posted, balance.credits_posted) = (posted.debits.into(), posted.credits.into());
    *found = balance.as_bytes().to_vec();
    Ok(())
}

/// Returns the ledger of each of these transfers. An omitted ledger is read from the stored post or void, because
/// its pending transfer may be in old history, which is slow to read.
async fn stored_ledgers(client: &LedgerClient, events: &[Transfer]) -> Result<Vec<u32>, Problem> {
    let ids = Vec::from_iter(
        events
            .iter()
            .filter(|one| one.ledger == 0)
            .map(|one| one.id.get()),
    );
    let stored = match ids[..] {
        [] => Vec::new(),
        _ => client.lookup_holds(&ids).await?,
    };
    let known = BTreeMap::from_iter(
        stored
            .iter()
            .rev()
            .map(|one| ((one.id, one.pending_id), one.ledger)),
    );
    let ledger_of = |one: &Transfer| {
        known
            .get(&(one.id, one.pending_id))
            .unwrap_or(&one.ledger)
            .get()
    };
    Ok(events.iter().map(ledger_of).collect())
}

fn is_stored(result: &CreateResult) -> bool {
    use CreateTransferStatus::{Created, Exists};
    matches!(result.transfer_status(), Some(Created | Exists))
}

impl Options {
    /// Returns the memory for the details of a list with this many rows.
    pub(super) fn memory_of_details(&self, rows: usize) -> usize {
        usize::from(self.details != 0) * rows.min(PART_ROWS_MAX) * DETAILED_ROW_BYTES
    }
}

/// A reply that is written row by row, so that its memory is charged as it grows.
struct Rows<'a> {
    reply: Reply,
    forms: Option<Forms<'a>>,
    is_list: bool,
    /// The text of the newest row.
    row: Vec<u8>,
}

impl<'a> Rows<'a> {
    const fn new(reply: Reply, forms: Option<Forms<'a>>, is_list: bool) -> Self {
        Self {
            reply,
            forms,
            is_list,
            row: Vec::new(),
        }
    }

    fn push(&mut self, write: impl FnOnce(&mut Writer<'_>)) -> Result<(), Problem> {
        let separator = if self.row.is_empty() { b'[' } else { b',' };
        self.row.clear();
        self.row.extend(self.is_list.then_some(separator));
        let mut writer = Writer::new(&mut self.row, self.forms);
        write(&mut writer);
        writer.finish()?;
        self.reply.push(&self.row)
    }

    fn finish(mut self) -> Result<Response, Problem> {
        if self.is_list {
            (self.reply).push(if self.row.is_empty() { b"[]" } else { b"]" })?;
        }
        self.reply.finish()
    }
}

/// Reads the extra data, such as details, for these entries of a reply. `account` is the account that the request
/// names, and `previous` is the data of the preceding entries.
async fn additions(
    client: &LedgerClient,
    options: &Options,
    of: &Record,
    entries: &[&[u8]],
    is_list: bool,
    account: Option<u128>,
    previous: Additions,
) -> Result<Additions, LedgerClientError> {
    if options.details != 0 && [TRANSFER.name, ACCOUNT.name].contains(&of.name) {
        Additions::details(client, of, entries, previous).await
    } else if !is_list && of.name == TRANSFER.name {
        Additions::state(client, entries).await
    } else if options.has_decimals() && of.field("ledger").is_none() {
        let id_of = |rows: &&[u8]| account.or(of.value("account_id", rows)).unwrap_or(0);
        let ids = Vec::from_iter(entries.iter().map(id_of));
        Additions::ledgers(client, ids).await
    } else {
        Ok(Additions::None)
    }
}

/// Runs `work`. Long work gets a thread of its own, so that it does not delay payments.
async fn run<T: Send + 'static>(
    is_long: bool,
    work: impl Future<Output = Result<T, Problem>> + Send + 'static,
) -> Result<T, Problem> {
    if !is_long {
        return work.await;
    }
    // The sender is dropped with this future, which happens when the request's client has gone.
    let (_is_awaited, is_abandoned) = oneshot::channel::<()>();
    let abandoned = async {
        _ = is_abandoned.await;
        Err(unavailable("the client has gone"))
    };
    Box::pin(blocking(|| Handle::current().block_on(abandoned.or(work)))).await
}

impl Handler {
    /// Parses a list, and returns its records with any details that they have.
    pub(super) async fn parse(
        self: &Arc<Self>,
        admitted: &Admitted,
        of: &'static Record,
        text: Vec<u8>,
        mut share: Share,
        timing: &mut Timing<'_>,
    ) -> Result<List, Problem> {
        share.grow_to(share.amount() - text.len() + memory_to_parse(text.len()))?;
        let (handler, most) = (Arc::clone(self), admitted.route.elements_max());
        let is_long = text.len() > INLINE_BODY_BYTES_MAX;
        // The body's memory stays reserved while it is decoded, even if its client has gone.
        let decoding = async move { Ok((handler.decode(of, most, &text)?, share)) };
        let ((mut parsed, details), mut share) = run(is_long, decoding).await?;
        timing.has_body();
        let scales = admitted
            .parameters
            .options
            .has_decimals()
            .then_some(&*self.scales);
        if scales.is_some() || !parsed.extras.is_empty() {
            let reader = self.reader(admitted)?;
            let amounts = Box::pin(extras::amounts(&reader, scales, of, &mut parsed));
            admitted.in_time(amounts).await?;
        }
        plausible::check_list(of, &parsed.records)?;
        let attachments = details.iter().map(|one| one.attachment.capacity());
        let of_details = details.capacity() * size_of::<Details>() + attachments.sum::<usize>();
        share.shrink_to(parsed.records.capacity() + of_details);
        Ok(List {
            records: parsed.records,
            details,
            share: Some(share),
        })
    }

    /// Decodes a list of at most `most` records, and encodes their details.
    fn decode(
        &self,
        of: &'static Record,
        most: usize,
        text: &[u8],
    ) -> Result<(decode::Parsed, Vec<Details>), Problem> {
        let (mut parsed, mut details) = (decode::list(of, most, text)?, Vec::new());
        if !parsed.extras.is_empty() {
            let given = extras::details(of, &mut parsed)?
                .into_iter()
                .enumerate()
                .filter(|_| !of.extras().is_empty());
            let ledgers = Vec::from_iter(of.column("ledger", &parsed.records));
            let mut pieces = 0;
            for (index, mut one) in given {
                // Do not store the name of a transfer for another region. The name would be an attachment, and an
                // attachment may leave the region only if the rules permit it.
                one.attachment.name.take_if(|_| {
                    self.clients
                        .destinations([ledgers[index] as u32].into_iter(), || false)
                        .1
                });
                let encoded = one.encode(&format!("/{index}"))?;
                pieces += encoded.attachment.len() / PIECE_BYTES;
                if pieces > ROWS_MAX {
                    return Err(too_many_pieces());
                }
                details.push(encoded);
            }
        }
        Ok((parsed, details))
    }

    /// Resends each chain that tried to post or void a pending transfer which a newer one has replaced, and updates the
    /// chain's results.
    pub(super) async fn follow_holds(
        &self,
        admitted: &Admitted,
        writer: &LedgerClient,
        events: &[u8],
        details: &[Details],
        results: &mut [u8],
    ) -> Result<(), Problem> {
        let transfers = <[Transfer]>::ref_from_bytes(events).unwrap_or_default();
        let results = <[CreateResult]>::mut_from_bytes(results).unwrap_or_default();
        let followed = async {
            let (reader, writer) = (self.reader(admitted)?, writer.clone().arrived_at(None));
            let _share = (self.writes).take(admitted.holder, PART_ROWS_MAX * DETAILED_ROW_BYTES)?;
            Ok(follow_holds(&reader, &writer, transfers, details, results).await?)
        };
        (admitted.in_time(followed).await).map_err(|problem| outcome_unknown(&problem.detail))
    }

    /// Builds the reply to a read from these rows. It adds their details, and writes values in the requested forms.
    pub(super) async fn adorn_rows(
        &self,
        admitted: &Admitted,
        client: LedgerClient,
        of: &'static Record,
        found: Vec<u8>,
        mut share: Share,
    ) -> Result<Response, Problem> {
        let (route, options, deadline) = (
            admitted.route,
            admitted.parameters.options,
            admitted.deadline,
        );
        let parameter = |name| route.parameters()?.value(name, &admitted.parameters.record);
        if options.has_decimals() && parameter("amount_min").max(parameter("amount_max")) > Some(0)
        {
            return Err(IMPLAUSIBLE.because("amount_min and amount_max count the smallest unit; use them without amounts=decimal"));
        }
        let (account, count) = (parameter("account_id"), found.len() / of.bytes);
        let inline_max = match options.details.get() {
            0 => INLINE_ROWS_MAX,
            _ => INLINE_DETAILED_ROWS_MAX,
        };
        share.grow_to(share.amount() + options.memory_of_details(count))?;
        let (scales, is_list) = (
            Arc::clone(&self.scales),
            !matches!(route.form, Form::Get(..)),
        );
        let work = async move {
            let mut rows = Rows::new(Reply::new(share), options.forms(&scales), is_list);
            let entries = Vec::from_iter(encode::entries(&route.form, of, &found));
            if options.has_decimals() {
                let ledgers = Vec::from_iter(of.column("ledger", &found).map(|one| one as u32));
                scales.learn(&client, ledgers).await?;
            }
            let mut more = Additions::None;
            for part in entries.chunks(PART_ROWS_MAX) {
                more = additions(&client, &options, of, part, is_list, account, more).await?;
                if let Additions::Ledgers(all) = &more {
                    let ledgers = Vec::from_iter(all.iter().flatten().copied());
                    scales.learn(&client, ledgers).await?;
                }
                for (nth, entry) in part.iter().enumerate() {
                    rows.push(|out| more.write(out, of, nth, entry))?;
                }
            }
            drop((entries, more));
            drop(found);
            rows.finish()
        };
        run(count > inline_max, async move {
            timeout_at(deadline, work).await.map_err(super::late)?
        })
        .await
    }

    /// Builds the reply to a write, with values in the requested forms and with the balances after each transfer.
    pub(super) async fn adorn_results(
        &self,
        admitted: &Admitted,
        of: &'static Record,
        statuses: &'static Statuses,
        events: Vec<u8>,
        results: Vec<u8>,
        reply: Reply,
    ) -> Result<Response, Problem> {
        let (options, deadline) = (admitted.parameters.options, admitted.deadline);
        let adds_balances = options.details != 0 && admitted.route.operation == CREATE_TRANSFERS;
        let (client, scales) = (self.reader(admitted), Arc::clone(&self.scales));
        // The results have no attachments.
        let is_long = events.len() > INLINE_ROWS_MAX * size_of::<Transfer>();
        let work = async move {
            let (client, mut rows) = (client?, Rows::new(reply, options.forms(&scales), true));
            let all = <[CreateResult]>::ref_from_bytes(&results).unwrap_or_default();
            for (nth, part) in all.chunks(PART_ROWS_MAX).enumerate() {
                let events = &events[nth * PART_ROWS_MAX * of.bytes..][..part.len() * of.bytes];
                let (mut found, mut ledgers) = (Vec::new(), Vec::new());
                if adds_balances {
                    let transfers = <[Transfer]>::ref_from_bytes(events).unwrap_or_default();
                    found = client.transfer_details(transfers).await?;
                    ledgers = stored_ledgers(&client, transfers).await?;
                }
                if options.has_decimals() {
                    scales.learn(&client, ledgers.clone()).await?;
                }
                for (at, (event, result)) in events.chunks(of.bytes).zip(part).enumerate() {
                    let stored = found
                        .get(at)
                        .and_then(Option::as_ref)
                        .filter(|_| is_stored(result));
                    rows.push(|out| {
                        out.result(of, statuses, event, result, |out| {
                            if let Some(stored) = stored {
                                out.ledger = ledgers[at];
                                out.json("ledger", &ledgers[at]);
                                add_balances(out, stored);
                            }
                        });
                    })?;
                }
            }
            drop((results, events));
            rows.finish()
        };
        run(is_long, async move {
            timeout_at(deadline, work).await.map_err(super::late)?
        })
        .await
        .map_err(|problem| outcome_unknown(&problem.detail))
    }

    pub(super) async fn serve_resource(
        self: Arc<Self>,
        admitted: Admitted,
        resource: Resource,
        body: Vec<u8>,
    ) -> Result<Response, Problem> {
        let (deadline, writes) = (admitted.deadline, admitted.route.writes());
        let budget = if writes {
            &self.resource_writes
        } else {
            &self.reads
        };
        let base_bytes = REQUEST_BYTES + body.capacity() - body.len() + memory_to_parse(body.len());
        let share = Mutex::new(budget.take(admitted.holder, base_bytes)?);
        let (reader, writer) = (
            self.reader(&admitted)?,
            self.clients
                .plain(Class::Write)
                .acting_for(caller_of(admitted.holder)),
        );
        let is_long = match resource {
            Resource::Available | Resource::Ledger => false,
            Resource::Statement | Resource::Extremes => true,
            Resource::TrialBalance | Resource::Ledgers => true,
            Resource::Transaction | Resource::Transactions => true,
            Resource::ReverseTransaction | Resource::CreateReversal => true,
            _ => body.len() > INLINE_RESOURCE_BYTES_MAX,
        };
        let exchange = Exchange {
            handler: self,
            admitted,
            reader,
            writer,
            base_bytes,
            share,
        };
        let work = async move { exchange.answer(resource, &body).await };
        if !writes {
            return run(is_long, async move {
                timeout_at(deadline, work).await.map_err(super::late)?
            })
            .await;
        }
        // A write goes on for a while after its client has stopped waiting, so that the reason for a transaction's
        // refusal is still stored.
        let detached = tokio::spawn(timeout_at(
            deadline + std::time::Duration::from_secs(2),
            run(is_long, work),
        ));
        let ended = timeout_at(deadline, detached)
            .await
            .ok()
            .and_then(|joined| joined.ok()?.ok());
        ended.unwrap_or_else(|| Err(outcome_unknown("the cluster has not answered in time")))
    }
}
