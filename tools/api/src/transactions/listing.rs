//! Lists the booked transactions, by going through the transfers that match a filter.
//!
//! A transaction is listed at its first leg that matches the filter. It therefore appears exactly once, in either
//! direction of paging, and the cursor needs no extra state.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use engine::Transfer;
use ledger::detail_lookup::DetailKey;
use ledger::filter::{AccountFilter, QueryFilter};
use ledger::instruction::operation::{GET_ACCOUNT_TRANSFERS, QUERY_TRANSFERS};
use ledger::pieces::Subject;
use serde_json::{Value, json};
use tables::attachment::Attachment;
use zerocopy::{FromBytes, FromZeros, IntoBytes};

use crate::clients::call;
use crate::limits::DETAILED_ROW_BYTES;
use crate::paging::Page;
use crate::plausible;
use crate::problem::{CONFLICT, FORBIDDEN, NOT_FOUND, Problem};
use crate::records::{ACCOUNT_FILTER, QUERY_FILTER, TRANSFER};
use crate::resources::Exchange;

/// A request reads the transfers in at most this many steps of at most this many rows.
const STEPS_MAX: usize = 16;
const STEP_ROWS_MAX: usize = 500;
/// The memory that is charged for one step. It assumes that every row has an attachment of the maximum size.
const STEP_BYTES: usize = STEP_ROWS_MAX * (16 << 10);
/// A page ends once its transactions have this many legs.
const LEGS_MAX: usize = 512;

/// The transactions that a request has read, and the ids of the transactions that it will return.
#[derive(Default)]
struct Listing {
    read: BTreeMap<u128, Value>,
    listed: Vec<u128>,
    legs: usize,
}

impl Exchange {
    pub(crate) async fn list_transactions(&self) -> Result<Value, Problem> {
        let limit = self.admitted.parameters.options.limit.get() as usize;
        let (mut listing, mut cursor) =
            (Listing::default(), self.admitted.parameters.after.clone());
        self.reserve(STEP_BYTES)?;
        'steps: for step in 0..STEPS_MAX {
            let rows = STEP_ROWS_MAX.min((2 * limit) << step);
            let (page, found) = self.next_transfers(cursor.as_deref(), rows).await?;
            let (own, next) = page.cut(&TRANSFER, &found);
            cursor = next;
            let transfers = <[Transfer]>::ref_from_bytes(own).unwrap_or_default();
            let key =
                |one: &Transfer| DetailKey::new(Subject::Transfer, one.id.get(), one.ledger.get());
            let ids = self
                .reader
                .details(Vec::from_iter(transfers.iter().map(key)), |found| {
                    Attachment::decode(&found.attachment)
                        .transaction_id?
                        .parse::<u128>()
                        .ok()
                });
            for (at, id) in ids.await?.into_iter().enumerate() {
                let Some(id) = id else { continue };
                self.consider(id, &transfers[at], &mut listing).await?;
                if listing.listed.len() == limit || listing.legs >= LEGS_MAX {
                    if at + 1 < transfers.len() {
                        cursor = page.shortened(at + 1).cut(&TRANSFER, &found).1;
                    }
                    break 'steps;
                }
            }
            if cursor.is_none() {
                break;
            }
        }
        let listed = listing
            .listed
            .iter()
            .filter_map(|id| listing.read.remove(id));
        let mut reply = json!({});
        reply["transactions"] = listed.collect();
        if let Some(cursor) = cursor {
            reply["cursor"] = cursor.into();
        }
        Ok(reply)
    }

    /// Reads the transfers after a cursor.
    async fn next_transfers(
        &self,
        after: Option<&str>,
        rows: usize,
    ) -> Result<(Page, Vec<u8>), Problem> {
        let options = &self.admitted.parameters.options;
        let (timestamp_min, timestamp_max) = (options.timestamp_min, options.timestamp_max);
        let (limit, reversed) = ((rows as u32).into(), options.reversed.get());
        let (of, operation, mut filter) = if options.id == 0 {
            let filter = QueryFilter {
                ledger: options.ledger,
                timestamp_min,
                timestamp_max,
                limit,
                flags: (reversed * QueryFilter::REVERSED).into(),
                ..QueryFilter::new_zeroed()
            };
            (&QUERY_FILTER, QUERY_TRANSFERS, filter.as_bytes().to_vec())
        } else {
            let sides = AccountFilter::DEBITS | AccountFilter::CREDITS;
            let filter = AccountFilter {
                account_id: options.id,
                timestamp_min,
                timestamp_max,
                limit,
                flags: (sides | (reversed * AccountFilter::REVERSED)).into(),
                ..AccountFilter::new_zeroed()
            };
            (
                &ACCOUNT_FILTER,
                GET_ACCOUNT_TRANSFERS,
                filter.as_bytes().to_vec(),
            )
        };
        plausible::check_filter(of, &filter)?;
        let page = Page::begin(of, &mut filter, after, self.handler.clients.layout.groups)?;
        let client = self.reader.clone().reading_group_of(options.ledger.get());
        let found = call(&client, operation, &filter)?.await?;
        Ok((page.with_splits(client.splits_max()), found))
    }

    /// Adds a transaction to the list if this transfer is the transaction's first leg that matches the filter.
    async fn consider(
        &self,
        id: u128,
        leg: &Transfer,
        listing: &mut Listing,
    ) -> Result<(), Problem> {
        let shown = match listing.read.entry(id) {
            Entry::Occupied(known) => known.into_mut(),
            Entry::Vacant(new) => {
                self.reserve(STEP_BYTES + (listing.legs + super::LEGS_MAX) * DETAILED_ROW_BYTES)?;
                let shown = match self.transaction(id).await {
                    // Skip an id that has no readable transaction. Any program can attach such an id to a transfer,
                    // and a transaction's rows may be lost.
                    Err(problem) if [NOT_FOUND, FORBIDDEN, CONFLICT].contains(problem.kind) => {
                        Value::Null
                    }
                    shown => shown?,
                };
                listing.legs += shown["legs"].as_array().map_or(0, Vec::len);
                new.insert(shown)
            }
        };
        let options = &self.admitted.parameters.options;
        let account = options.id.to_string();
        let is_selected = |one: &&Value| {
            one["timestamp"] != "0"
                && (options.ledger == 0 || one["ledger"] == options.ledger.get())
                && (options.id == 0
                    || one["debit_account_id"] == account
                    || one["credit_account_id"] == account)
        };
        let first = shown["legs"]
            .as_array()
            .and_then(|legs| legs.iter().find(is_selected));
        let is_it = |first: &Value| {
            first["id"] == leg.id.to_string() && first["ledger"] == leg.ledger.get()
        };
        // The other groups may not have stored their legs yet.
        if first.is_some_and(is_it)
            || shown["status"] == "unfinished" && !listing.listed.contains(&id)
        {
            listing.listed.push(id);
        }
        Ok(())
    }
}
