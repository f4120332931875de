//! An account's statement, and the extremes of its running balance.

use engine::{Account, Transfer};
use serde_json::{Value, json};

use super::Exchange;
use crate::books::{self, History, Line, Posted, Selection, StatementCursor};
use crate::clients::caller_of;
use crate::details;
use crate::limits::{DETAILED_ROW_BYTES, ROW_BYTES, TREE_ROW_BYTES, VALUE_DATES_BYTES};
use crate::problem::{IMPLAUSIBLE, Problem, UNKNOWN_CURSOR, quoted};

/// A request for a balance's extremes reads the statement in steps. These constants limit the steps, and the lines in
/// each step.
const STEPS_MAX: usize = 10;
const STEP_LINES: usize = 10_000;

/// One request's progress through a statement.
struct Reading {
    account: Account,
    history: History,
    selection: Selection,
    cursor: StatementCursor,
    /// The posted sums at the position where this request began to read.
    start: Posted,
    has_more: bool,
    /// The prefix that ties a cursor to this statement. A cursor carries the running balance, so it must not be used
    /// for another statement.
    owner: String,
}

impl Reading {
    async fn next(&mut self, limit: usize) -> Result<Vec<Line>, Problem> {
        let page = (self.history).page(&mut self.cursor, self.selection, limit);
        let (lines, has_more) = page.await?;
        self.has_more = has_more;
        Ok(lines)
    }

    /// Builds the reply from these lines, which must cover everything that this request has read.
    fn reply(self, lines: Value) -> Value {
        let (opening, closing) = match self.selection.is_reversed {
            true => (self.cursor.posted, self.start),
            false => (self.start, self.cursor.posted),
        };
        let mut page = json!({
            "ledger": self.account.ledger.get(),
            "opening_balance": opening.to_string(),
            "closing_balance": closing.to_string(),
        });
        page["lines"] = lines;
        if self.has_more {
            page["cursor"] = format!("{}{}", self.owner, self.cursor).into();
        }
        page
    }
}

/// Consecutive lines of a statement.
#[derive(Clone, Copy)]
struct Period {
    first: u64,
    last: u64,
    lowest: Posted,
    highest: Posted,
    closing: Posted,
}

/// Sorts lines into periods of equal length, and doubles that length whenever there are too many periods. The length
/// thus adapts to the data, and need not be known in advance.
struct Periods {
    all: Vec<Period>,
    most: usize,
    /// The binary logarithm of a period's length in nanoseconds.
    shift: u32,
    is_reversed: bool,
}

impl Periods {
    fn add(&mut self, line: &Line) {
        let (time, posted) = (line.time, line.posted);
        let new = Period {
            first: time,
            last: time,
            lowest: posted,
            highest: posted,
            closing: posted,
        };
        let (shift, is_reversed) = (self.shift, self.is_reversed);
        if !(self.all.last_mut()).is_some_and(|last| last.absorb(&new, shift, is_reversed)) {
            self.all.push(new);
        }
        while self.all.len() > self.most {
            self.shift += 1;
            let shift = self.shift;
            (self.all).dedup_by(|next, kept| kept.absorb(next, shift, is_reversed));
        }
    }
}

impl Period {
    /// Merges `next` into this period if both fall into the same period of the length that `shift` gives.
    fn absorb(&mut self, next: &Self, shift: u32, is_reversed: bool) -> bool {
        if self.first.unbounded_shr(shift) != next.first.unbounded_shr(shift) {
            return false;
        }
        self.lowest = std::cmp::min_by(self.lowest, next.lowest, Posted::cmp_balance);
        self.highest = std::cmp::max_by(self.highest, next.highest, Posted::cmp_balance);
        match is_reversed {
            true => self.first = next.first,
            false => (self.last, self.closing) = (next.last, next.closing),
        }
        true
    }

    fn to_value(self) -> Value {
        json!({
            "timestamp_first": self.first.to_string(),
            "timestamp_last": self.last.to_string(),
            "lowest_balance": self.lowest.to_string(),
            "highest_balance": self.highest.to_string(),
            "closing_balance": self.closing.to_string(),
        })
    }
}

pub(super) fn parse_cursor(text: &str, owner: &str) -> Result<StatementCursor, Problem> {
    let cursor = text.strip_prefix(owner).and_then(|rest| rest.parse().ok());
    cursor.ok_or_else(|| {
        UNKNOWN_CURSOR.because(format!(
            "{} is no cursor of this report; give the `cursor` of the page before",
            quoted(text)
        ))
    })
}

impl Exchange {
    /// Finds the point at which the request begins, and reserves this much memory for its lines.
    async fn begin_reading(&self, bytes: usize) -> Result<Reading, Problem> {
        let (account, parameters) = (self.account().await?, &self.admitted.parameters);
        let options = &parameters.options;
        let selection = Selection {
            first: options.timestamp_min.get(),
            last: Some(options.timestamp_max.get())
                .filter(|last| *last > 0)
                .unwrap_or(u64::MAX),
            is_reversed: options.reversed != 0,
        };
        if selection.first > selection.last {
            return Err(IMPLAUSIBLE.because("the period ends before it begins; swap its bounds"));
        }
        let by_value_date = options.by_value_date != 0;
        self.reserve(usize::from(by_value_date) * VALUE_DATES_BYTES + bytes)?;
        let history = History::open(&self.reader, &account, by_value_date).await?;
        let history = history.with_index(&self.handler.dates, caller_of(self.admitted.holder));
        let order = u8::from(by_value_date) + 2 * u8::from(selection.is_reversed);
        let owner = format!("{:x}.{order}.", account.id.get());
        let cursor = match &parameters.after {
            None => history.begin(selection).await?,
            Some(text) => parse_cursor(text, &owner)?,
        };
        if !history.continues(&cursor).await? {
            return Err(UNKNOWN_CURSOR.because(
                "the ledger was restored to a time before this cursor; begin the statement again",
            ));
        }
        Ok(Reading {
            account,
            history,
            selection,
            cursor,
            start: cursor.posted,
            has_more: true,
            owner,
        })
    }

    pub(super) async fn statement(&self) -> Result<Value, Problem> {
        let limit = self.admitted.parameters.options.limit.get() as usize;
        let mut reading = self.begin_reading(limit * ROW_BYTES).await?;
        let lines = reading.next(limit).await?;
        self.reserve(lines.len() * DETAILED_ROW_BYTES)?;
        let lines = self.described(&reading.account, &lines).await?;
        Ok(reading.reply(lines))
    }

    pub(super) async fn extremes(&self) -> Result<Value, Problem> {
        let most = self.admitted.parameters.options.limit.get() as usize;
        let bytes = STEP_LINES * ROW_BYTES + most * TREE_ROW_BYTES;
        let mut reading = self.begin_reading(bytes).await?;
        let mut periods = Periods {
            all: Vec::new(),
            most,
            shift: 0,
            is_reversed: reading.selection.is_reversed,
        };
        for _ in 0..STEPS_MAX {
            if reading.has_more {
                let lines = reading.next(STEP_LINES).await?;
                lines.iter().for_each(|line| periods.add(line));
            }
        }
        Ok(reading.reply(periods.all.into_iter().map(Period::to_value).collect()))
    }

    /// Returns the lines as JSON, with their details and the names of their counterparties.
    async fn described(&self, account: &Account, lines: &[Line]) -> Result<Value, Problem> {
        let transfers = Vec::from_iter(lines.iter().map(|line| line.transfer));
        let sides = |one: &Transfer| match one.debit_account_id == account.id {
            true => ("debit", one.credit_account_id.get()),
            false => ("credit", one.debit_account_id.get()),
        };
        let counterparties = transfers.iter().map(|one| sides(one).1).collect();
        let client = self.reader.clone().reading_group_of(account.ledger.get());
        let names = details::names(&client, counterparties).await?;
        let described = books::describe(&self.reader, &transfers).await?;
        let all = lines.iter().zip(described);
        let values = all.map(|(line, (stored, attachment))| {
            let transfer = &line.transfer;
            let (side, counterparty) = sides(transfer);
            let mut value = json!({
                "id": transfer.id.to_string(),
                "timestamp": transfer.timestamp.to_string(),
                "type": books::kind_of(transfer).0,
                "side": side,
                "counterparty_id": counterparty.to_string(),
                "code": transfer.code.get(),
                "amount": transfer.amount.to_string(),
                "balance": line.posted.to_string(),
            });
            details::add_stored(&mut value, &stored);
            details::add_attachment(&mut value, &attachment);
            if let Some(name) = names.get(&counterparty) {
                value["counterparty_name"] = json!(name);
            }
            value
        });
        Ok(values.collect())
    }
}
