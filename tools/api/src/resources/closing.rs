//! Shows, extends and shortens the closed period of a ledger. The ledger's group decides each change.

use std::time::Duration;

use engine::{ClosedPeriod, PutStatus};
use serde_json::{Value, json};

use super::Exchange;
use crate::books;
use crate::handler::{failed_write, outcome_unknown};
use crate::problem::{BUSY, CONFLICT, FORBIDDEN, IMPLAUSIBLE, Problem};

/// How often, and at what interval, closing a period is retried while open chains may still book transfers into it.
const TRIES: usize = 25;
const PAUSE: Duration = Duration::from_millis(20);

/// Returns the reply, which leaves out the times that the period does not have.
fn to_value(ledger: u32, period: ClosedPeriod) -> Value {
    let mut reply = json!({ "ledger": ledger });
    let times = [
        ("closed_through", period.through),
        ("changed_at", period.changed_at),
        ("reopened_at", period.reopened_at),
    ];
    for (name, time) in times.into_iter().filter(|(_, time)| *time != 0) {
        reply[name] = time.to_string().into();
    }
    reply
}

/// Returns the error for a change that the ledger has refused. `right` is the right that the change needs.
fn refusal(status: Option<PutStatus>, ledger: u32, right: &str) -> Problem {
    match status {
        Some(PutStatus::Forbidden) => FORBIDDEN.because(format!(
            "the rules do not give this client the right `{right}` in ledger {ledger}"
        )),
        Some(PutStatus::AccountNotFound) => CONFLICT.because(format!(
            "ledger {ledger} has no accounts in this region, so it has no books to close; check its number"
        )),
        Some(PutStatus::PeriodNotOver) => {
            CONFLICT.because("that period has not ended yet in UTC; close it once it has")
        }
        Some(PutStatus::ExistsWithDifferentAttachment) => CONFLICT.because(
            "the closed period has just been changed by another request; read it, and send this one again if it still applies",
        ),
        Some(PutStatus::TryAgain) => BUSY.because(
            "an open chain may still book a transfer in that period; `quorate payments transactions` lists it",
        ),
        Some(PutStatus::Full) => {
            CONFLICT.because("the ledger's group has 100,000 closed ledgers; split the group")
        }
        _ => CONFLICT.because("closed periods need format level 7; run `quorate cluster upgrade`"),
    }
}

impl Exchange {
    async fn period(&self, ledger: u32) -> Result<Option<ClosedPeriod>, Problem> {
        Ok(self.reader.closed_periods(&[ledger]).await?.remove(0))
    }

    pub(super) async fn closed_period(&self, ledger: u32) -> Result<Value, Problem> {
        let period = self.period(ledger).await?;
        if period.is_none() && !books::may_read(&self.reader, ledger).await? {
            return Err(FORBIDDEN.because(format!("this needs the right to read ledger {ledger}")));
        }
        Ok(to_value(ledger, period.unwrap_or_default()))
    }

    pub(super) async fn close_period(&self, ledger: u32) -> Result<Value, Problem> {
        let through = self.admitted.parameters.options.timestamp_max.get();
        if through == 0 {
            return Err(
                IMPLAUSIBLE.because("give the end of the period, as in  timestamp_max=2026-06")
            );
        }
        let mut status = None;
        for _ in 0..TRIES {
            let results = self.writer.close_period(ledger, through)?.await;
            status = results.map_err(failed_write)?[0].put_status();
            if status != Some(PutStatus::TryAgain) {
                break;
            }
            tokio::time::sleep(PAUSE).await;
        }
        self.period_after(status, ledger, "mark").await
    }

    pub(super) async fn reopen_period(&self, ledger: u32) -> Result<Value, Problem> {
        let from = self.admitted.parameters.options.timestamp_min.get();
        if from == 0 {
            return Err(
                IMPLAUSIBLE.because("give the first time to reopen, as in  timestamp_min=2026-06")
            );
        }
        let seen = self.period(ledger).await?.unwrap_or_default();
        self.check_deadline()?;
        let results = self.writer.reopen_period(ledger, from, &seen)?.await;
        let status = results.map_err(failed_write)?[0].put_status();
        self.period_after(status, ledger, "unmark").await
    }

    /// Returns the reply to a change that got this status from the ledger. `right` is the right that the change
    /// needs.
    async fn period_after(
        &self,
        status: Option<PutStatus>,
        ledger: u32,
        right: &str,
    ) -> Result<Value, Problem> {
        if !matches!(status, Some(PutStatus::Created | PutStatus::Exists)) {
            return Err(refusal(status, ledger, right));
        }
        let period = self.period(ledger).await;
        let period = period.map_err(|problem| outcome_unknown(&problem.detail))?;
        Ok(to_value(ledger, period.unwrap_or_default()))
    }
}
