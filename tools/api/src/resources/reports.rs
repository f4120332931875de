//! The available balance and the trial balance.

use std::collections::BTreeMap;

use engine::{AccountFlags, LedgerClient};
use ledger::filter::QueryFilter;
use ledger::limits::MOMENTS_MAX;
use ledger::period::Moment;
use serde_json::{Value, json};
use zerocopy::FromZeros;

use super::Exchange;
use crate::books::{self, Posted};
use crate::limits::{ROW_BYTES, ROWS_MAX};
use crate::problem::{IMPLAUSIBLE, Problem};

fn sums(sums: Posted) -> Value {
    json!({ "debit": sums.debits.to_string(), "credit": sums.credits.to_string() })
}

fn trial_line(code: u16, account: Option<u128>, posted: Posted) -> Value {
    let mut line = sums(posted);
    line["code"] = code.into();
    if let Some(id) = account {
        line["account_id"] = id.to_string().into();
    }
    line
}

/// Returns the timestamp of a ledger's last transfer until `end`, which is unlimited if it is 0. The search stops
/// where rows are lost, and the end of the loss then stands for that timestamp.
async fn last_booking(client: &LedgerClient, ledger: u32, end: u64) -> Result<u64, Problem> {
    let last_loss = books::last_loss(client, ledger).await?;
    let last_loss = last_loss
        .filter(|loss| end == 0 || end > *loss)
        .unwrap_or(0);
    let filter = QueryFilter {
        ledger: ledger.into(),
        timestamp_min: (last_loss + 1).into(),
        timestamp_max: end.into(),
        limit: 1.into(),
        flags: QueryFilter::REVERSED.into(),
        ..QueryFilter::new_zeroed()
    };
    let found = client.query_transfers(&filter)?.await?;
    Ok(found.first().map_or(last_loss, |one| one.timestamp.get()))
}

impl Exchange {
    pub(super) async fn available(&self) -> Result<Value, Problem> {
        let account = self.account().await?;
        let limit = books::credit_limit(&self.reader, &account).await?;
        let (received, spent) = match account
            .flags()
            .has(AccountFlags::CREDITS_MUST_NOT_EXCEED_DEBITS)
        {
            true => (
                account.debits_posted,
                account.credits_posted + account.credits_pending,
            ),
            false => (
                account.credits_posted,
                account.debits_posted + account.debits_pending,
            ),
        };
        let is_closed = account.flags().has(AccountFlags::CLOSED);
        let available = Posted {
            debits: spent.get(),
            credits: received.get().saturating_add(limit),
        };
        Ok(json!({
            "ledger": account.ledger.get(),
            "balance": Posted::of(&account).to_string(),
            "available": if is_closed { Posted::default() } else { available }.to_string(),
            "credit_limit": limit.to_string(),
            "version": account.version().to_string(),
        }))
    }

    /// Returns a client for the group of a ledger, unless the sender may not read that ledger.
    async fn reader_of(&self, ledger: u32) -> Result<LedgerClient, Problem> {
        match books::may_read(&self.reader, ledger).await? {
            false => Err(crate::problem::FORBIDDEN
                .because(format!("this needs the right to read ledger {ledger}"))),
            true => Ok(self.reader.clone().reading_group_of(ledger)),
        }
    }

    pub(super) async fn trial_balance(&self) -> Result<Value, Problem> {
        let options = &self.admitted.parameters.options;
        let client = self.reader_of(options.ledger.get()).await?;
        // All balances are read as of one transfer, so they add up even while payments go on.
        let time = last_booking(&client, options.ledger.get(), options.timestamp_max.get()).await?;
        let mut filter = QueryFilter {
            ledger: options.ledger,
            timestamp_min: 1.into(),
            timestamp_max: time.into(),
            limit: (MOMENTS_MAX as u32).into(),
            ..QueryFilter::new_zeroed()
        };
        let (mut lines, mut total) = (BTreeMap::<_, Posted>::new(), Posted::default());
        while filter.timestamp_min <= time {
            self.reserve((MOMENTS_MAX + 2 * lines.len()) * ROW_BYTES)?;
            let accounts = client.query_accounts(&filter)?.await?;
            let Some(last) = accounts.last() else { break };
            filter.timestamp_min = last.timestamp + 1;
            let moment = |account_id| Moment {
                account_id,
                timestamp: time.into(),
                reserved: Moment::WITHOUT_CHANGED.into(),
            };
            let moments = Vec::from_iter(accounts.iter().map(|one| moment(one.id)));
            let balances = client.balances_at(&moments)?.await?;
            if balances.len() != accounts.len() {
                return Err(crate::clients::unavailable(
                    "the balance of an account is missing",
                ));
            }
            for (account, balance) in accounts
                .iter()
                .zip(balances)
                .filter(|(_, one)| one.debits_posted != one.credits_posted)
            {
                let (debits, credits) = (balance.debits_posted.get(), balance.credits_posted.get());
                let key = (
                    account.code.get(),
                    (options.by_account != 0).then_some(account.id.get()),
                );
                for sums in [lines.entry(key).or_default(), &mut total] {
                    sums.debits = sums.debits.saturating_add(debits.saturating_sub(credits));
                    sums.credits = sums.credits.saturating_add(credits.saturating_sub(debits));
                }
            }
            if lines.len() > ROWS_MAX {
                return Err(IMPLAUSIBLE.because(format!("it would have more than {ROWS_MAX} lines; leave by_account out, or run `quorate trial-balance`")));
            }
        }
        self.reserve(2 * lines.len() * ROW_BYTES)?;
        let mut report = sums(total);
        (report["ledger"], report["timestamp"]) =
            (options.ledger.get().into(), time.to_string().into());
        report["lines"] = lines
            .into_iter()
            .map(|((code, account), posted)| trial_line(code, account, posted))
            .collect();
        Ok(report)
    }
}
