//! The *resources*: routes that need several calls of the ledger to answer one request.

mod closing;
mod reports;
mod statements;
pub(crate) mod turns;

use std::pin::Pin;
use std::sync::{Arc, Mutex, PoisonError};

use engine::{Account, CreateResult, LedgerClient, LedgerClientError, LedgerDefinition, Pending};
use ledger::status::PutStatus;
use serde::Deserialize;
use serde_json::{Value, json};
use tables::attachment::Attachment;

use crate::budget::Share;
use crate::handler::{Admitted, Handler, failed_write, unsent};
use crate::problem::{
    CONFLICT, FORBIDDEN, IMPLAUSIBLE, MALFORMED, NOT_FOUND, Problem, UNAVAILABLE,
};
use crate::records::{
    ATTACHMENT_OPTIONS, BY_VALUE_DATE, CLOSING_OPTIONS, EXCLUSIVE_END, NEW_ATTACHMENT, OF_ACCOUNT,
    OF_ID, OF_LEDGER, PRESENTATION, REOPENING_OPTIONS, REVERSAL_OPTIONS, Record, STATEMENT_PERIOD,
    TIME_ZONE, TRANSACTION_FILTER, TRIAL_BALANCE_OPTIONS,
};
use crate::response::{Reply, Response};
use crate::{books, decode, details, extras};

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Resource {
    Statement,
    Extremes,
    Available,
    TrialBalance,
    ReplaceAttachment,
    EraseAttachment,
    Ledgers,
    Ledger,
    DefineLedger,
    CreateTransaction,
    Transaction,
    Transactions,
    ReverseTransaction,
    CreateReversal,
    Hold,
    ChangeHold,
    CaptureHold,
    ClosedPeriod,
    ClosePeriod,
    ReopenPeriod,
}

impl Resource {
    pub(crate) const fn method(self) -> &'static str {
        match self {
            Self::ReplaceAttachment | Self::DefineLedger => "PUT",
            Self::EraseAttachment => "DELETE",
            Self::CreateTransaction | Self::ReverseTransaction | Self::CreateReversal => "POST",
            Self::ChangeHold | Self::CaptureHold | Self::ClosePeriod | Self::ReopenPeriod => "POST",
            _ => "GET",
        }
    }

    pub(crate) const fn has_body(self) -> bool {
        matches!(
            self,
            Self::ReplaceAttachment
                | Self::DefineLedger
                | Self::CreateTransaction
                | Self::CreateReversal
                | Self::ChangeHold
                | Self::CaptureHold
        )
    }

    /// Returns the parameters of the path and the query, other than the timeout.
    pub(crate) const fn options(self) -> &'static [Record] {
        match self {
            Self::Statement | Self::Extremes => &[
                OF_ACCOUNT,
                STATEMENT_PERIOD,
                EXCLUSIVE_END,
                TIME_ZONE,
                BY_VALUE_DATE,
                PRESENTATION,
            ],
            Self::TrialBalance => &[
                OF_LEDGER,
                TRIAL_BALANCE_OPTIONS,
                TIME_ZONE,
                BY_VALUE_DATE,
                PRESENTATION,
            ],
            Self::Ledger | Self::DefineLedger | Self::ClosedPeriod => &[OF_LEDGER, PRESENTATION],
            Self::ClosePeriod => &[OF_LEDGER, CLOSING_OPTIONS, EXCLUSIVE_END, PRESENTATION],
            Self::ReopenPeriod => &[OF_LEDGER, REOPENING_OPTIONS, PRESENTATION],
            Self::Hold | Self::ChangeHold | Self::CaptureHold => &[OF_ID, PRESENTATION],
            Self::Ledgers | Self::CreateTransaction => &[PRESENTATION],
            Self::ReplaceAttachment | Self::EraseAttachment => {
                &[OF_ID, ATTACHMENT_OPTIONS, PRESENTATION]
            }
            Self::ReverseTransaction => &[OF_ID, REVERSAL_OPTIONS, PRESENTATION],
            Self::Available => &[OF_ACCOUNT, PRESENTATION],
            Self::Transaction | Self::CreateReversal => &[OF_ID, PRESENTATION],
            Self::Transactions => &[TRANSACTION_FILTER, EXCLUSIVE_END, TIME_ZONE, PRESENTATION],
        }
    }
}

impl From<LedgerClientError> for Problem {
    /// Converts the failure of a read, or of a call that was not sent.
    fn from(error: LedgerClientError) -> Self {
        unsent(error)
    }
}

/// One request, with the clients that act for its sender.
pub(crate) struct Exchange {
    pub(crate) handler: Arc<Handler>,
    pub(crate) admitted: Admitted,
    pub(crate) reader: LedgerClient,
    pub(crate) writer: LedgerClient,
    /// The memory for the request and its body. It excludes the memory for the ledger's answers.
    pub(crate) base_bytes: usize,
    pub(crate) share: Mutex<Share>,
}

/// The work of one resource.
type Step<'a> = Pin<Box<dyn Future<Output = Result<Value, Problem>> + Send + 'a>>;

#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
struct NewLedger {
    name: String,
    currency: String,
    /// It is parsed as a float, because JSON Schema counts `2.0` as an integer.
    scale: f64,
}

fn ledger_value(one: &LedgerDefinition) -> Value {
    json!({ "ledger": one.ledger, "name": one.name, "currency": one.currency, "scale": one.scale })
}

/// Waits for the status of a write that stores bytes under a key. Refusals that are common to all such writes become
/// errors.
pub(crate) async fn stored(sent: Pending<CreateResult>, ledger: u32) -> Result<PutStatus, Problem> {
    let results = sent.await.map_err(failed_write)?;
    accepted(results.first().and_then(CreateResult::put_status), ledger)
}

fn accepted(status: Option<PutStatus>, ledger: u32) -> Result<PutStatus, Problem> {
    match status {
        Some(PutStatus::TryAgain) => Err(UNAVAILABLE.because(format!(
            "an account is just being created in ledger {ledger}; repeat the request"
        ))),
        Some(PutStatus::Forbidden) => Err(FORBIDDEN.because(format!(
            "the rules do not give this client the right in ledger {ledger}"
        ))),
        Some(PutStatus::AccountNotFound) => {
            Err(NOT_FOUND.because(format!("ledger {ledger} has no such account")))
        }
        Some(PutStatus::Full) => Err(UNAVAILABLE
            .because("a table of group 0 is full; `quorate cluster limits` shows the limits")),
        Some(PutStatus::MalformedDetails) | None => {
            Err(IMPLAUSIBLE.because("the request is too large to be stored; send less"))
        }
        Some(status) => Ok(status),
    }
}

impl Exchange {
    pub(crate) async fn answer(self, resource: Resource, body: &[u8]) -> Result<Response, Problem> {
        if !resource.has_body() && !matches!(body.trim_ascii(), b"" | b"{}") {
            return Err(MALFORMED.because("this request takes no body; leave it out"));
        }
        if resource == Resource::CreateTransaction {
            let text = Box::pin(self.create_transaction_as_text(body)).await?;
            return Ok(Reply::new(self.into_share()).finish_with(text));
        }
        let Some(reply) = self.reply(resource, body).await? else {
            return self.list_ledgers().await;
        };
        // A write has already reserved the memory for its reply, because the reply must not be refused after the
        // write is executed.
        if self.admitted.route.writes() {
            return Ok(Reply::new(self.into_share()).finish_with(details::to_text(&reply)));
        }
        let mut text = Reply::new(self.into_share());
        text.push_value(&reply)?;
        drop(reply);
        text.finish()
    }

    /// Executes the request, and returns its reply in the chosen forms. Returns `None` for the list of ledgers,
    /// which is too long to be built in this way. Each step is boxed, so that a request's future is only as large
    /// as its own step.
    pub(crate) async fn reply(
        &self,
        resource: Resource,
        body: &[u8],
    ) -> Result<Option<Value>, Problem> {
        let options = &self.admitted.parameters.options;
        let (id, ledger) = (options.id.get(), options.ledger.get());
        let step: Step<'_> = match resource {
            Resource::Statement => Box::pin(self.statement()),
            Resource::Extremes => Box::pin(self.extremes()),
            Resource::Available => Box::pin(self.available()),
            Resource::TrialBalance => Box::pin(self.trial_balance()),
            Resource::ReplaceAttachment => Box::pin(self.replace_attachment(Some(body))),
            Resource::EraseAttachment => Box::pin(self.replace_attachment(None)),
            Resource::Ledgers => return Ok(None),
            Resource::Ledger => Box::pin(self.ledger(ledger)),
            Resource::DefineLedger => Box::pin(self.define_ledger(ledger, body)),
            Resource::ClosedPeriod => Box::pin(self.closed_period(ledger)),
            Resource::ClosePeriod => Box::pin(self.close_period(ledger)),
            Resource::ReopenPeriod => Box::pin(self.reopen_period(ledger)),
            Resource::CreateTransaction => Box::pin(self.create_transaction(body)),
            Resource::Transaction => Box::pin(self.transaction(id)),
            Resource::ReverseTransaction => Box::pin(self.reverse_transaction()),
            Resource::CreateReversal => Box::pin(self.create_reversal(body)),
            Resource::Transactions => Box::pin(self.list_transactions()),
            Resource::Hold => Box::pin(self.show_hold()),
            Resource::ChangeHold => Box::pin(self.change_hold(body)),
            Resource::CaptureHold => Box::pin(self.capture_hold(body)),
        };
        let mut reply = step.await?;
        options
            .present(&self.reader, &self.handler.scales, &mut reply)
            .await?;
        Ok(Some(reply))
    }

    async fn ledger(&self, ledger: u32) -> Result<Value, Problem> {
        match self.reader.ledger_definitions(&[ledger]).await?.remove(0) {
            Some(found) => Ok(ledger_value(&found)),
            None => Err(NOT_FOUND.because(format!("ledger {ledger} is not defined"))),
        }
    }

    /// Makes sure that this much memory is charged for the rows that the request is about to read or build.
    pub(crate) fn reserve(&self, bytes: usize) -> Result<(), Problem> {
        let mut share = self.share.lock().unwrap_or_else(PoisonError::into_inner);
        share.grow_to(self.base_bytes + bytes)
    }

    fn into_share(self) -> Share {
        self.share
            .into_inner()
            .unwrap_or_else(PoisonError::into_inner)
    }

    async fn list_ledgers(self) -> Result<Response, Problem> {
        let all = books::definitions_within(&self.reader, |bytes| self.reserve(bytes)).await?;
        let mut text = Reply::new(self.into_share());
        text.push(b"[")?;
        for (at, one) in all.into_iter().enumerate() {
            text.push(if at == 0 { b"" } else { b"," })?;
            text.push_value(&ledger_value(&one))?;
        }
        text.push(b"]")?;
        text.finish()
    }

    /// Returns the error for a path with an unknown id.
    pub(crate) fn unknown(&self, kind: &str) -> Problem {
        let parameters = &self.admitted.parameters;
        NOT_FOUND.because(format!(
            "there is no {kind} {}",
            parameters.named(parameters.options.id.get())
        ))
    }

    /// Fails if the request's deadline has passed, because the client has then been told to repeat the request. A write
    /// that began after the deadline could overwrite a newer change.
    fn check_deadline(&self) -> Result<(), Problem> {
        match tokio::time::Instant::now() < self.admitted.deadline {
            true => Ok(()),
            false => Err(UNAVAILABLE.because("the cluster has not answered in time")),
        }
    }

    async fn account(&self) -> Result<Account, Problem> {
        let options = &self.admitted.parameters.options;
        let (id, ledger) = (options.id.get(), options.ledger.get());
        let client = self.reader.clone().reading_group_of(ledger);
        let found = client.lookup_accounts(&[id])?.await?.pop();
        found
            .filter(|one| ledger == 0 || one.ledger == ledger)
            .ok_or_else(|| self.unknown("account"))
    }

    async fn replace_attachment(&self, body: Option<&[u8]>) -> Result<Value, Problem> {
        let mut parsed = decode::object(&NEW_ATTACHMENT, body.unwrap_or(b"{}"))?;
        let mut given = extras::details(&NEW_ATTACHMENT, &mut parsed)?.remove(0);
        let account = self.account().await?;
        let (id, ledger) = (account.id.get(), account.ledger.get());
        let demanded = Some(self.admitted.parameters.options.attachment_version.get())
            .filter(|version| *version != 0);
        let _turn = self.handler.turns.take(id, turns::TURN_WAIT_MAX).await;
        // The write is conditional, so that it cannot bring back a name that was erased meanwhile.
        loop {
            let (present, changed_at) = books::attachment_of(
                &self.reader,
                &account,
                body.is_some() && self.admitted.parameters.name.is_none(),
            )
            .await?;
            self.check_deadline()?;
            given.attachment.name = self
                .admitted
                .parameters
                .name
                .clone()
                .or(present.name)
                .filter(|_| body.is_some());
            let bytes = given.clone().encode("the body")?.attachment;
            if stored(
                self.writer.replace_attachment_from(
                    id,
                    ledger,
                    &bytes,
                    demanded.unwrap_or(changed_at),
                )?,
                ledger,
            )
            .await?
                != PutStatus::ExistsWithDifferentAttachment
            {
                let mut reply = json!({});
                details::add_attachment(&mut reply, &Attachment::decode(&bytes));
                return Ok(reply);
            }
            if let Some(version) = demanded {
                return Err(CONFLICT.because(format!(
                    "attachment_version is {version}, but the attachment has changed since; read the account again"
                )));
            }
        }
    }

    async fn define_ledger(&self, ledger: u32, body: &[u8]) -> Result<Value, Problem> {
        let NewLedger {
            name,
            currency,
            scale,
        } = decode::document(body)?;
        let most = LedgerDefinition::SCALE_MAX;
        let scale = (0..=most)
            .find(|one| f64::from(*one) == scale)
            .ok_or_else(|| {
                MALFORMED.because(format!(
                    "/scale: {scale} is invalid; give a whole number from 0 to {most}"
                ))
            })?;
        let definition =
            LedgerDefinition::new(ledger, &name, &currency, scale).ok_or_else(|| {
                let (name, currency) = (
                    LedgerDefinition::NAME_BYTES_MAX,
                    LedgerDefinition::CURRENCY_BYTES_MAX,
                );
                IMPLAUSIBLE.because(format!(
                    "a name may have {name} bytes and a currency {currency}; shorten them"
                ))
            })?;
        // The timeout keeps a step from beginning after the deadline. `check_deadline` explains why that matters.
        let steps = self.writer.redefine_ledger(&definition);
        let result = tokio::time::timeout_at(self.admitted.deadline, steps).await;
        let result = result.unwrap_or(Err(LedgerClientError::TimedOut));
        match accepted(result.map_err(failed_write)?.put_status(), ledger)? {
            PutStatus::CurrencyMustNotChange if currency.is_empty() => Err(CONFLICT.because(format!(
                "ledger {ledger} has a currency, which cannot be removed; give it"
            ))),
            PutStatus::CurrencyMustNotChange => Err(CONFLICT.because(format!(
                "ledger {ledger} has another currency, and it has accounts; keep that currency, or use another ledger"
            ))),
            PutStatus::ScaleMustNotChange => Err(CONFLICT.because(format!(
                "ledger {ledger} has another scale than {scale}, here or in the region that keeps it, and its amounts depend on that; give that scale, or use another ledger"
            ))),
            _ => Ok(ledger_value(&definition)),
        }
    }
}
