//! The extra steps for a request that has details, or that asks for decimal amounts, ISO times or UUIDs. Any other
//! request skips them.

use std::collections::BTreeMap;
use std::sync::Arc;

use engine::{Account, Details, LedgerClient, LedgerClientError, Pending, Transfer, TransferFlags};
use futures_lite::FutureExt;
use ledger::instruction::operation::{CREATE_ACCOUNTS, CREATE_TRANSFERS};
use ledger::period::{BalanceAt, Moment};
use serde_json::Value;
use tokio::runtime::Handle;
use tokio::sync::oneshot;
use tokio::time::timeout_at;
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use super::{Admitted, Handler, memory_for, outcome_unknown};
use crate::books::History;
use crate::budget::Share;
use crate::clients::{Class, blocking, call, caller_of, unavailable};
use crate::limits::{
    DETAILED_ROW_WEIGHT, INLINE_BODY_BYTES_MAX, INLINE_DETAILED_ROWS_MAX,
    INLINE_RESOURCE_BYTES_MAX, INLINE_ROWS_MAX, ROWS_MAX,
};
use crate::problem::{IMPLAUSIBLE, Problem, TOO_LARGE};
use crate::records::{ACCOUNT, Options, Record, TRANSFER};
use crate::resources::{Exchange, Resource};
use crate::response::{self, Response};
use crate::timing::Timing;
use crate::{decode, details, extras, plausible};

/// Sends a write, whose events have these details unless the list is empty.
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
        LedgerClientError::TooMuch => TOO_LARGE.because(format!(
            "a request may have {ROWS_MAX} events, and every 100 bytes of names, descriptions and metadata count as one, plus one for each account that has any; send several requests"
        )),
        error => error.into(),
    })
}

/// Returns whether the first of these rows is a pending transfer.
pub(super) fn is_hold(of: &Record, rows: &[u8]) -> bool {
    of.name == TRANSFER.name
        && Transfer::ref_from_prefix(rows)
            .is_ok_and(|(first, _)| first.flags().has(TransferFlags::PENDING))
}

/// Replaces the posted sums in the reply to `get_balance` by those by value date.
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

/// Returns the ledger of each of these transfers. One that was left out comes from the stored transfer, because the hold
/// that it has ended may be in old history.
async fn stored_ledgers(client: &LedgerClient, events: &[u8]) -> Result<Vec<u32>, Problem> {
    let events = <[Transfer]>::ref_from_bytes(events).unwrap_or_default();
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

fn rows_of(reply: &mut Value) -> &mut [Value] {
    match reply {
        Value::Array(rows) => rows,
        one => std::slice::from_mut(one),
    }
}

/// Runs `work`, on a thread of its own if it is so long that it would delay payments.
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
    blocking(|| Handle::current().block_on(abandoned.or(work))).await
}

/// Returns whether adorning these rows of JSON would delay payments.
fn is_long(options: &Options, text: &[u8]) -> bool {
    let most = match options.details.get() {
        0 => INLINE_ROWS_MAX,
        _ => INLINE_DETAILED_ROWS_MAX,
    };
    text.iter()
        .filter(|byte| **byte == b'{')
        .nth(most)
        .is_some()
}

impl Handler {
    /// Parses a list, and returns its records with their details, if any has some.
    pub(super) async fn parse(
        self: &Arc<Self>,
        admitted: &Admitted,
        of: &'static Record,
        text: Vec<u8>,
        shares: Vec<Share>,
        timing: &mut Timing<'_>,
    ) -> Result<(Vec<u8>, Vec<Details>), Problem> {
        let (handler, most) = (Arc::clone(self), admitted.route.elements_max());
        let is_long = text.len() > INLINE_BODY_BYTES_MAX;
        // The body's memory stays reserved while it is decoded, even if its client has gone.
        let decoding = async move { Ok((handler.decode(of, most, &text)?, shares)) };
        let ((mut parsed, details), _shares) = run(is_long, decoding).await?;
        timing.has_body();
        let scales = admitted
            .parameters
            .options
            .has_decimals()
            .then_some(&*self.scales);
        if scales.is_some() || !parsed.extras.is_empty() {
            admitted
                .in_time(extras::amounts(
                    &self.reader(admitted)?,
                    scales,
                    of,
                    &mut parsed,
                ))
                .await?;
        }
        plausible::check_list(of, &parsed.records).map(|()| (parsed.records, details))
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
            for (index, mut one) in given {
                // Do not store the name of a transfer for another region. The name would be an attachment, and an
                // attachment may leave the region only if the rules permit it.
                one.attachment.name.take_if(|_| {
                    self.clients
                        .destinations([ledgers[index] as u32].into_iter(), || false)
                        .1
                });
                details.push(one.encode(&format!("/{index}"))?);
            }
        }
        Ok((parsed, details))
    }

    /// Adds details to the JSON of a read, and gives its values the chosen forms.
    pub(super) async fn adorn_rows(
        &self,
        admitted: &Admitted,
        client: LedgerClient,
        of: &'static Record,
        text: Vec<u8>,
        share: Share,
    ) -> Result<(Vec<u8>, Share), Problem> {
        let (options, scales, deadline) = (
            admitted.parameters.options,
            Arc::clone(&self.scales),
            admitted.deadline,
        );
        let parameter = |name| {
            admitted
                .route
                .parameters()?
                .value(name, &admitted.parameters.record)
        };
        if options.has_decimals() && parameter("amount_min").max(parameter("amount_max")) > Some(0)
        {
            return Err(IMPLAUSIBLE.because("amount_min and amount_max count the smallest unit; use them without amounts=decimal"));
        }
        let (account, is_long) = (parameter("account_id"), is_long(&options, &text));
        let work = async move {
            let mut reply: Value = serde_json::from_slice(&text).expect("it was just written");
            let is_single = reply.is_object();
            match rows_of(&mut reply) {
                rows if options.details != 0 && of.name == TRANSFER.name => {
                    details::of_transfers(&client, rows, true).await?
                }
                rows if options.details != 0 && of.name == ACCOUNT.name => {
                    details::of_accounts(&client, rows).await?
                }
                [row] if is_single && of.name == TRANSFER.name => {
                    details::add_state(&client, row).await?
                }
                rows if options.has_decimals() && of.field("ledger").is_none() => {
                    details::add_ledgers(&client, rows, account).await?
                }
                _ => {}
            }
            options.present(&client, &scales, &mut reply).await?;
            Ok((details::to_text(&reply), share))
        };
        run(is_long, async move {
            timeout_at(deadline, work).await.map_err(super::late)?
        })
        .await
    }

    /// Adds the balances that the transfers have left to the JSON of a write's results, and gives its values the chosen forms.
    pub(super) async fn adorn_results(
        &self,
        admitted: &Admitted,
        events: Vec<u8>,
        text: Vec<u8>,
        share: Share,
    ) -> Result<(Vec<u8>, Share), Problem> {
        let (options, deadline) = (admitted.parameters.options, admitted.deadline);
        let adds_balances = options.details != 0 && admitted.route.operation == CREATE_TRANSFERS;
        let (client, scales) = (self.reader(admitted), Arc::clone(&self.scales));
        // The results have no attachments.
        let is_long = events.len() > INLINE_ROWS_MAX * size_of::<Transfer>();
        let work = async move {
            let client = client?;
            let mut reply: Value = serde_json::from_slice(&text).expect("it was just written");
            if adds_balances {
                let found = client
                    .transfer_details(<[Transfer]>::ref_from_bytes(&events).unwrap_or_default())
                    .await?;
                let ledgers = stored_ledgers(&client, &events).await?;
                for ((result, stored), ledger) in
                    rows_of(&mut reply).iter_mut().zip(found).zip(ledgers)
                {
                    if let Some(stored) = stored
                        .filter(|_| result["status"] == "created" || result["status"] == "exists")
                    {
                        result["ledger"] = ledger.into();
                        details::add_balances(result, &stored);
                    }
                }
            }
            options.present(&client, &scales, &mut reply).await?;
            Ok((details::to_text(&reply), share))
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
        let (options, deadline, writes) = (
            &admitted.parameters.options,
            admitted.deadline,
            admitted.route.writes(),
        );
        let rows = if options.by_account != 0 {
            ROWS_MAX
        } else {
            DETAILED_ROW_WEIGHT * options.limit.get() as usize
        };
        let budget = if writes {
            &self.resource_writes
        } else {
            &self.reads
        };
        let share = budget.take(admitted.holder, memory_for(rows) + body.len())?;
        let (reader, writer) = (
            self.reader(&admitted)?,
            self.clients
                .plain(Class::Write)
                .acting_for(caller_of(admitted.holder)),
        );
        let is_long = match resource {
            Resource::Available | Resource::Ledger => false,
            Resource::Statement | Resource::TrialBalance | Resource::Ledgers => true,
            Resource::Transaction | Resource::ReverseTransaction => true,
            _ => body.len() > INLINE_RESOURCE_BYTES_MAX,
        };
        let exchange = Exchange {
            handler: self,
            admitted,
            reader,
            writer,
        };
        let work = async move {
            let reply = exchange.answer(resource, &body).await?;
            Ok(response::json(
                [&details::to_text(&reply)[..], b"\n"].concat(),
                share,
            ))
        };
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
