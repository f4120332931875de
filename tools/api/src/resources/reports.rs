//! The available balance and the trial balance.

use std::sync::Arc;
use std::time::Duration;

use engine::{AccountFlags, GroupId};
use ledger::cut::GroupCut;
use ledger::trial::TrialBalance;
use serde_json::{Value, json};

use super::Exchange;
use super::statements::parse_cursor;
use crate::books::{self, Posted, StatementCursor};
use crate::clients::{blocking, unread};
use crate::details;
use crate::limits::{DETAILED_ROW_BYTES, ROW_BYTES, ROWS_MAX};
use crate::problem::{FORBIDDEN, IMPLAUSIBLE, Problem, UNAVAILABLE, UNKNOWN_CURSOR};
use crate::trial_balance::{Lines, OLD_LEADER, Trial};

/// The memory that is charged for reading a page of a trial balance, and for each entry that is kept between pages.
const PAGE_BYTES: usize = 16 << 20;
const ENTRY_BYTES: usize = 160;
/// The number of accounts whose names are read at once.
const NAMES_AT_ONCE: usize = 256;

fn sums(sums: Posted) -> Value {
    json!({ "debit": sums.debits.to_string(), "credit": sums.credits.to_string() })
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

    /// Returns the trial balance that the request asks for, and the totals of its earlier pages. The cursor holds
    /// the time of the balances, the value date, the position, and those totals.
    fn begin_trial(&self, owner: &str) -> Result<(Trial, StatementCursor), Problem> {
        let parameters = &self.admitted.parameters;
        let options = &parameters.options;
        let time = Some(options.timestamp_max.get()).filter(|time| *time > 0);
        let (until, date) = match options.by_value_date != 0 {
            true => (u64::MAX, time.unwrap_or(self.handler.clients.clock.wall())),
            false => (time.unwrap_or(u64::MAX), 0),
        };
        let cursor = match &parameters.after {
            Some(text) => parse_cursor(text, owner)?,
            None => StatementCursor {
                until,
                after: (date, 0),
                posted: Posted::default(),
            },
        };
        let cut = GroupCut {
            time: cursor.until,
            late: Vec::new(),
        };
        let mut read = TrialBalance::new(cut, options.ledger.get(), options.by_account != 0);
        read.from = Some(cursor.after.1);
        let date = (options.by_value_date != 0).then_some(cursor.after.0);
        Ok((Trial::new(read, date), cursor))
    }

    async fn next_trial_page(
        &self,
        mut trial: Trial,
        mut lines: Lines,
    ) -> Result<(Trial, Lines), Problem> {
        let (handler, holder) = (Arc::clone(&self.handler), self.admitted.holder);
        let timeout =
            Duration::from_millis(self.admitted.parameters.options.timeout_ms.get().into());
        blocking(move || {
            let read = |client: &mut engine::Client| {
                let group = GroupId(client.directory()?.group_of(trial.read.ledger));
                trial.next_page(client, group, &mut lines)
            };
            handler
                .clients
                .with_groups(holder, timeout, read)
                .map_err(|error| match error.is_unknown_operation() {
                    true => {
                        UNAVAILABLE.because(format!("{OLD_LEADER}; try again after the upgrade"))
                    }
                    false => unread(error),
                })?;
            Ok((trial, lines))
        })
        .await
    }

    pub(super) async fn trial_balance(&self) -> Result<Value, Problem> {
        let options = &self.admitted.parameters.options;
        let (ledger, by_account) = (options.ledger.get(), options.by_account != 0);
        if !books::may_read(&self.reader, ledger).await? {
            return Err(FORBIDDEN.because(format!("this needs the right to read ledger {ledger}")));
        }
        let owner = format!(
            "t{ledger:x}.{}{}.",
            options.by_account, options.by_value_date
        );
        let (mut trial, mut cursor) = self.begin_trial(&owner)?;
        // The total of a code depends on all accounts, so only a trial balance by account can be divided into
        // pages.
        let limit = if by_account {
            options.limit.get() as usize
        } else {
            ROWS_MAX + 1
        };
        let mut lines = Lines::new();
        while trial.read.from.is_some() && lines.len() < limit {
            self.reserve(PAGE_BYTES + (trial.entries() + lines.len()) * ENTRY_BYTES)?;
            if by_account {
                trial.read.limit = (limit - lines.len()) as u32;
            }
            (trial, lines) = self.next_trial_page(trial, lines).await?;
        }
        if lines.len() > ROWS_MAX {
            let cause =
                format!("the ledger has more than {ROWS_MAX} codes; read it with by_account=true");
            return Err(IMPLAUSIBLE.because(cause));
        }
        if self.admitted.parameters.after.is_some() && trial.read.cut.time != cursor.until {
            let cause = "the ledger was restored to a time before this cursor; begin the trial balance again";
            return Err(UNKNOWN_CURSOR.because(cause));
        }
        lines.values().for_each(|line| cursor.posted.add(*line));
        let mut report = sums(cursor.posted);
        (report["ledger"], cursor.until) = (ledger.into(), trial.read.cut.time);
        report["timestamp"] = cursor.until.to_string().into();
        if let Some(from) = trial.read.from {
            cursor.after.1 = from;
            report["cursor"] = format!("{owner}{cursor}").into();
        }
        drop(trial);
        report["lines"] = self.trial_lines(lines).await?.into();
        Ok(report)
    }

    /// Returns the lines as JSON, with the names of their accounts if the request wants details.
    async fn trial_lines(&self, lines: Lines) -> Result<Vec<Value>, Problem> {
        let options = &self.admitted.parameters.options;
        let client = self.reader.clone().reading_group_of(options.ledger.get());
        let (lines, mut values) = (Vec::from_iter(lines), Vec::new());
        let mut bytes = 2 * lines.len() * ROW_BYTES + NAMES_AT_ONCE * DETAILED_ROW_BYTES;
        for part in lines.chunks(NAMES_AT_ONCE) {
            self.reserve(bytes)?;
            let is_named = options.by_account != 0 && options.details != 0;
            let ids = part
                .iter()
                .filter(|_| is_named)
                .map(|(key, _)| key.2)
                .collect();
            let mut names = details::names(&client, ids).await?;
            for ((_, code, account), posted) in part {
                let mut line = sums(*posted);
                line["code"] = (*code).into();
                if *account != 0 {
                    line["account_id"] = account.to_string().into();
                }
                if let Some(name) = names.remove(account) {
                    bytes += name.capacity();
                    line["name"] = name.into();
                }
                values.push(line);
            }
        }
        Ok(values)
    }
}
