//! Statements, the available balance and the trial balance.

use std::collections::BTreeMap;

use engine::{Account, AccountFlags, LedgerClient, Transfer};
use ledger::credit_limit::CreditLimitFilter;
use ledger::detail_lookup::DetailKey;
use ledger::filter::QueryFilter;
use ledger::limits::MOMENTS_MAX;
use ledger::period::Moment;
use ledger::pieces::Subject;
use serde_json::{Value, json};
use zerocopy::FromZeros;

use super::Exchange;
use crate::books::{self, History, Posted};
use crate::details;
use crate::limits::{DETAILED_ROW_BYTES, ROW_BYTES, ROWS_MAX, VALUE_DATES_BYTES};
use crate::problem::{IMPLAUSIBLE, Problem, UNKNOWN_CURSOR, quoted};

fn parse_cursor(text: &str, owner: &str) -> Result<books::StatementCursor, Problem> {
    let cursor = text.strip_prefix(owner).and_then(|rest| rest.parse().ok());
    cursor.ok_or_else(|| {
        UNKNOWN_CURSOR.because(format!(
            "{} is no cursor of this statement; give the `cursor` of the page before",
            quoted(text)
        ))
    })
}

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
    pub(super) async fn statement(&self) -> Result<Value, Problem> {
        let (account, parameters) = (self.account().await?, &self.admitted.parameters);
        let options = &parameters.options;
        let (first, limit) = (options.timestamp_min.get(), options.limit.get() as usize);
        let last = Some(options.timestamp_max.get())
            .filter(|last| *last > 0)
            .unwrap_or(u64::MAX);
        if first > last {
            return Err(IMPLAUSIBLE.because("timestamp_min is later than timestamp_max; swap them"));
        }
        let for_dates = usize::from(options.by_value_date != 0) * VALUE_DATES_BYTES;
        self.reserve(for_dates + limit * ROW_BYTES)?;
        let history = History::open(&self.reader, &account, options.by_value_date != 0).await?;
        // A cursor carries the running balance, so it must not be used for another statement.
        let owner = format!("{:x}.{}.", account.id.get(), options.by_value_date);
        let mut cursor = match &parameters.after {
            None => history.at(first.saturating_sub(1)).await?,
            Some(text) => parse_cursor(text, &owner)?,
        };
        if !history.continues(&cursor).await? {
            return Err(UNKNOWN_CURSOR.because(
                "the ledger was restored to a time before this cursor; begin the statement again",
            ));
        }
        let opening = cursor.posted;
        let (transfers, sums): (Vec<_>, Vec<_>) = history
            .page(&mut cursor, last, limit)
            .await?
            .into_iter()
            .unzip();
        self.reserve(transfers.len() * DETAILED_ROW_BYTES)?;
        let lines = self.statement_lines(&account, &transfers, sums).await?;
        let mut page = json!({
            "ledger": account.ledger.get(),
            "opening_balance": opening.to_string(),
            "closing_balance": cursor.posted.to_string(),
        });
        page["lines"] = lines;
        if transfers.len() == limit {
            page["cursor"] = format!("{owner}{cursor}").into();
        }
        Ok(page)
    }

    /// Returns a line for each of an account's transfers, given the sums after each.
    async fn statement_lines(
        &self,
        account: &Account,
        transfers: &[Transfer],
        sums: Vec<Posted>,
    ) -> Result<Value, Problem> {
        let sides = |one: &Transfer| match one.debit_account_id == account.id {
            true => ("debit", one.credit_account_id.get()),
            false => ("credit", one.debit_account_id.get()),
        };
        let names = details::names(
            &self.reader,
            transfers.iter().map(|one| sides(one).1).collect(),
        )
        .await?;
        let described = books::describe(&self.reader, transfers).await?;
        let lines = transfers.iter().zip(sums).zip(described).map(
            |((transfer, sums), (stored, attachment))| {
                let (side, counterparty) = sides(transfer);
                let mut line = json!({
                    "id": transfer.id.to_string(),
                    "timestamp": transfer.timestamp.to_string(),
                    "type": books::kind_of(transfer).0,
                    "side": side,
                    "counterparty_id": counterparty.to_string(),
                    "code": transfer.code.get(),
                    "amount": transfer.amount.to_string(),
                    "balance": sums.to_string(),
                });
                details::add_stored(&mut line, &stored);
                details::add_attachment(&mut line, &attachment);
                if let Some(name) = names.get(&counterparty) {
                    line["counterparty_name"] = json!(name);
                }
                line
            },
        );
        Ok(lines.collect())
    }

    async fn credit_limit_of(&self, account: &Account) -> Result<u128, Problem> {
        let client = self.reader.clone().reading_group_of(account.ledger.get());
        let filter = CreditLimitFilter {
            account_id: account.id,
            timestamp_max: 0.into(),
            limit: 1.into(),
            reserved: CreditLimitFilter::ONLY_AMOUNT.into(),
        };
        let in_force = client.credit_limits(&filter)?.await?;
        Ok(in_force.first().map_or(0, |limit| limit.amount.get()))
    }

    pub(super) async fn available(&self) -> Result<Value, Problem> {
        let account = self.account().await?;
        let limit = self.credit_limit_of(&account).await?;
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
        match self
            .reader
            .details([DetailKey::new(Subject::Readable, 0, ledger)], Some)
            .await?[0]
        {
            None => Err(crate::problem::FORBIDDEN
                .because(format!("this needs the right to read ledger {ledger}"))),
            Some(_) => Ok(self.reader.clone().reading_group_of(ledger)),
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
