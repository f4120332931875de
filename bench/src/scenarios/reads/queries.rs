//! The most expensive reads: searches that must examine every row and match none, and reads with the
//! largest replies.

use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use bytes::Bytes;
use ledger::change::ChangesFilter;
use ledger::filter::{AccountFilter, TransferFilter};
use ledger::instruction::operation as op;
use ledger::limits::{CHANGES_MAX, EVENTS_MAX, MOMENTS_MAX};
use ledger::operations::Operation;
use ledger::period::{Moment, SumsFilter};
use net::checksum::crc;
use net::client::{ClientConnection, ClientError};
use net::request::{ReplyHead, RequestHead, Status};
use serde::Serialize;
use zerocopy::{FromZeros, IntoBytes};

use crate::basics::clock::Clock;
use crate::basics::error::BenchError;
use crate::driver::script::scatter;
use crate::nodes::target::Target;
use crate::scenarios::reads::books::{AMOUNT, BUSY_ACCOUNT, USER_DATA};

/// The timeout for connecting and for sending.
const TIMEOUT: Duration = Duration::from_secs(30);
/// While a reader waits for a reply, it checks at this interval whether it should stop.
const LOOK: Duration = Duration::from_millis(50);

/// The numbers of answers and refusals for one kind of read, and its latency.
#[derive(Clone, Debug, Default, Serialize)]
#[non_exhaustive]
pub struct QueryReport {
    /// The operation, and what makes it expensive.
    pub name: &'static str,
    /// The number of reads that were answered. This excludes the read that was in progress when the run ended.
    pub answered: u64,
    /// The mean time until the answer, or null if there was none.
    pub mean_ns: Option<u64>,
    /// The number of reads that were refused.
    pub refused: u64,
    /// The number of answers with the wrong number of results.
    pub wrong: u64,
}

/// A read, with the number of results that it must have.
pub(super) struct Query {
    name: &'static str,
    operation: u8,
    body: Bytes,
    results: usize,
}

/// Returns the worst read of each kind for a ledger of this size.
pub(super) fn all(accounts: u64, transfers: u64) -> Vec<Query> {
    let query = |name, operation, body: &[u8], results| Query {
        name,
        operation,
        body: Bytes::copy_from_slice(body),
        results,
    };
    let (limit, up_to) = ((EVENTS_MAX as u32).into(), |most| {
        (transfers as usize).min(most)
    });
    let mut account = AccountFilter::new_zeroed();
    (account.account_id, account.code) = (BUSY_ACCOUNT.into(), 9.into());
    (account.limit, account.flags) = (limit, AccountFilter::DEBITS.into());
    let mut reversed = account;
    reversed.flags = (AccountFilter::DEBITS | AccountFilter::REVERSED).into();
    let mut amounts = TransferFilter::new_zeroed();
    amounts.query.limit = limit;
    (amounts.amount_min, amounts.amount_max) = ((AMOUNT + 1).into(), (AMOUNT + 2).into());
    let mut common = amounts.query;
    common.user_data_64 = USER_DATA.into();
    let mut other_code = common;
    other_code.code = 9.into();
    let mut sums = SumsFilter::new_zeroed();
    (sums.account_id, sums.limit) = (BUSY_ACCOUNT.into(), 1.into());
    let mut changes = ChangesFilter::new_zeroed();
    changes.limit = (up_to(CHANGES_MAX) as u32).into();
    let ids = |bound| -> Vec<u128> {
        let numbers = 0..EVENTS_MAX as u64;
        numbers
            .map(|at| u128::from(1 + scatter(at, bound)))
            .collect()
    };
    let balance_query = |id: &u128| Moment {
        account_id: (*id).into(),
        ..Moment::new_zeroed()
    };
    let (accounts, transfers) = (ids(accounts), ids(transfers));
    let balance_queries: Vec<Moment> = accounts[..MOMENTS_MAX].iter().map(balance_query).collect();
    #[rustfmt::skip]
    let all = vec![
        query("get_account_transfers, no match", op::GET_ACCOUNT_TRANSFERS, account.as_bytes(), 0),
        query("get_account_balances, no match", op::GET_ACCOUNT_BALANCES, reversed.as_bytes(), 0),
        query("query_accounts, no match", op::QUERY_ACCOUNTS, common.as_bytes(), 0),
        query("query_transfers, no match", op::QUERY_TRANSFERS, other_code.as_bytes(), 0),
        query("find_transfers, no match", op::FIND_TRANSFERS, amounts.as_bytes(), 0),
        query("audit", op::AUDIT, &[], 1),
        query("get_account_sums, busiest account", op::GET_ACCOUNT_SUMS, sums.as_bytes(), 1),
        query("query_transfers, full page", op::QUERY_TRANSFERS, common.as_bytes(), up_to(EVENTS_MAX)),
        query("get_changes, full page", op::GET_CHANGES, changes.as_bytes(), up_to(CHANGES_MAX)),
        query("lookup_accounts, scattered", op::LOOKUP_ACCOUNTS, accounts.as_bytes(), EVENTS_MAX),
        query("lookup_transfers, scattered", op::LOOKUP_TRANSFERS, transfers.as_bytes(), EVENTS_MAX),
        query("get_balances_at, scattered", op::GET_BALANCES_AT, balance_queries.as_bytes(), MOMENTS_MAX),
    ];
    all
}

impl Query {
    /// Sends the read to a node again and again, until `is_over` is set.
    pub(super) fn repeat(
        &self,
        target: &Target,
        node: usize,
        clock: Clock,
        is_over: &AtomicBool,
    ) -> Result<QueryReport, BenchError> {
        let address = target.address(node, 0);
        let failed = |source| BenchError::Connection {
            node: target.nodes[node].id,
            address,
            source,
        };
        let mut connection =
            ClientConnection::connect(address, target.cluster, TIMEOUT).map_err(failed)?;
        let result_bytes = Operation::find(self.operation).map_or(0, |row| row.reply_bytes);
        let (body, body_crc) = (std::slice::from_ref(&self.body), crc(&self.body));
        let head = RequestHead {
            operation: self.operation,
            ..RequestHead::default()
        };
        let mut report = QueryReport {
            name: self.name,
            ..QueryReport::default()
        };
        let (began, mut is_open) = (clock.now(), false);
        while !is_over.load(Ordering::Relaxed) {
            if !std::mem::replace(&mut is_open, true) {
                connection.send(&head, body, body_crc).map_err(failed)?;
            }
            let frame = match connection.receive(LOOK) {
                Err(ClientError::TimedOut) => continue,
                frame => frame.map_err(failed)?,
            };
            is_open = false;
            if ReplyHead::decode(&frame.head).is_ok_and(|head| head.status == Status::Ok) {
                report.answered += 1;
                report.wrong += u64::from(frame.bulk.len() != self.results * result_bytes);
                report.mean_ns = Some((clock.now() - began) / report.answered);
            } else {
                report.refused += 1;
                std::thread::park_timeout(LOOK);
            }
        }
        Ok(report)
    }
}
