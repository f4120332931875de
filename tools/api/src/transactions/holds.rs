//! Shows a hold with its [successors](super::successors), changes it, and captures it in parts.
//!
//! A change or a capture is a transaction. Its stored hash covers the request and not the legs, so the legs can be
//! rebuilt. If another request ends the pending transfer first, the legs fail without using up an id, and are rebuilt
//! for the new pending transfer.

use engine::{HoldState, Transfer, TransferFlags};
use ledger::detail_lookup::DetailKey;
use ledger::pieces::Subject;
use serde_json::{Value, json};
use tables::attachment::Attachment;
use tables::notation::derived_id;

use super::outcome::OVERTAKEN;
use super::reading::{lost, request_note};
use super::successors::lineages;
use super::{Chain, Members, REQUEST_NOTE, view};
use crate::decode::{self, Parsed};
use crate::details;
use crate::extras::{self, Given};
use crate::limits::{DETAILED_ROW_BYTES, ROW_BYTES};
use crate::problem::{CONFLICT, IMPLAUSIBLE, Problem};
use crate::records::{NEW_CAPTURE, NEW_HOLD_CHANGE, NEW_LEG, Record};
use crate::resources::Exchange;
use crate::resources::turns::TURN_WAIT_MAX;

/// The maximum number of times that a hold can be changed or partly captured. The next constant is the reason for
/// refusing a further one.
const SUCCESSORS_MAX: usize = 100;
const TOO_MANY: &str = "too_many_hold_changes";

const SECOND: u64 = 1_000_000_000;

/// A hold as it is now.
struct Hold {
    /// The pending transfer that created the hold, with its attachment.
    first: Transfer,
    attachment: Attachment,
    /// The pending transfer that currently represents the hold, with its state.
    newest: Transfer,
    state: HoldState,
    /// The posts and the voids that have ended the hold's pending transfers.
    endings: Vec<Transfer>,
}

/// What a request asks of a hold.
#[derive(Clone, Copy)]
enum Request {
    Capture {
        amount: u128,
        is_final: bool,
    },
    /// `amount` includes the amounts that were captured already. A field that is `None` stays unchanged.
    Change {
        amount: Option<u128>,
        timeout: Option<u32>,
    },
}

impl Request {
    /// Returns the numbers that identify this request in its hash. They are part of the stored format.
    fn numbers(self) -> [u128; 4] {
        match self {
            Self::Capture { amount, is_final } => [0, amount, is_final.into(), 0],
            Self::Change { amount, timeout } => [
                1,
                amount.unwrap_or(0),
                amount.is_some().into(),
                timeout.map_or(u128::MAX, u128::from),
            ],
        }
    }
}

impl Hold {
    fn captures(&self) -> impl Iterator<Item = &Transfer> {
        (self.endings.iter()).filter(|one| one.flags().has(TransferFlags::POST_PENDING_TRANSFER))
    }

    fn captured(&self) -> u128 {
        (self.captures()).fold(0, |sum, one| sum.saturating_add(one.amount.get()))
    }

    /// Returns the leg that ends the hold's current pending transfer, and a new pending transfer if some amount
    /// remains reserved.
    fn legs(&self, request: Request, now: u64) -> Vec<Transfer> {
        let (newest, reserved) = (&self.newest, self.newest.amount.get());
        let leg = Transfer {
            user_data_128: newest.user_data_128,
            user_data_64: newest.user_data_64,
            user_data_32: newest.user_data_32,
            ..Transfer::new(0, newest.ledger.get(), newest.code.get()).between(
                newest.debit_account_id.get(),
                newest.credit_account_id.get(),
            )
        };
        let (ending, rest, timeout) = match request {
            Request::Capture { amount, is_final } => {
                let post = leg.posting(newest.id.get()).with_amount(amount);
                let rest = reserved
                    .checked_sub(amount)
                    .filter(|rest| *rest > 0 && !is_final);
                (post, rest, None)
            }
            Request::Change { amount, timeout } => {
                let rest = match amount {
                    Some(total) => total.checked_sub(self.captured()).filter(|rest| *rest > 0),
                    None => Some(reserved),
                };
                (leg.voiding(newest.id.get()), rest, timeout)
            }
        };
        // A timeout has whole seconds. It is rounded up, so that the hold never ends before its time.
        let left = newest.expires_at().map_or(0, |end| {
            let nanoseconds = end.saturating_sub(now.max(newest.timestamp.get()));
            nanoseconds.div_ceil(SECOND).max(1) as u32
        });
        let successor = rest.map(|rest| leg.with_amount(rest).pending(timeout.unwrap_or(left)));
        [ending].into_iter().chain(successor).collect()
    }

    /// Returns the attachment for a hold's new pending transfer. As much of the hold's attachment as fits is copied
    /// into it.
    fn attachment_in(&self, transaction: u128) -> Vec<u8> {
        let ids = Attachment {
            transaction_id: Some(transaction.to_string()),
            hold_id: Some(self.first.id.to_string()),
            ..Attachment::default()
        };
        let named = Attachment {
            name: self.attachment.name.clone(),
            ..ids.clone()
        };
        let whole = Attachment {
            description: self.attachment.description.clone(),
            metadata: self.attachment.metadata.clone(),
            ..named.clone()
        };
        let fitting = [whole, named, ids]
            .into_iter()
            .find_map(|one| one.encode().ok());
        fitting.expect("two ids fit")
    }

    fn to_value(&self) -> Value {
        let (first, is_open) = (&self.first, self.state == HoldState::Open);
        let (captured, reserved) = (
            self.captured(),
            u128::from(is_open) * self.newest.amount.get(),
        );
        let mut shown = json!({
            "id": first.id.to_string(),
            "debit_account_id": first.debit_account_id.to_string(),
            "credit_account_id": first.credit_account_id.to_string(),
            "ledger": first.ledger.get(),
            "code": first.code.get(),
            "timestamp": first.timestamp.to_string(),
            "state": self.state.name(),
            "amount": captured.saturating_add(reserved).to_string(),
            "captured_amount": captured.to_string(),
            "reserved_amount": reserved.to_string(),
            "pending_id": self.newest.id.to_string(),
        });
        shown["captures"] = self.captures().map(|one| one.id.to_string()).collect();
        if let Some(end) = self.newest.expires_at().filter(|_| is_open) {
            shown["expires_at"] = end.to_string().into();
        }
        details::add_attachment(&mut shown, &self.attachment);
        shown
    }
}

/// Converts an error's JSON pointer, which refers to a list of one element, so that it refers to the body itself.
fn in_body(problem: Problem) -> Problem {
    match problem.detail.strip_prefix("/0/") {
        Some(rest) => problem.kind.because(format!("/{rest}")),
        None => problem,
    }
}

/// Parses a body of this type into its details and its other fields, which have the layout of a transfer.
pub(super) fn parse(of: &Record, body: &[u8]) -> Result<(Given, Parsed), Problem> {
    let mut parsed = decode::object(of, body)?;
    let head = extras::details(of, &mut parsed).map_err(in_body)?.remove(0);
    match view(&mut parsed.records)[0].id.get() {
        0 | u128::MAX => Err(IMPLAUSIBLE.because("/id: use a name, or an id from 1 to 2^128 - 2")),
        _ => Ok((head, parsed)),
    }
}

impl Exchange {
    pub(crate) async fn show_hold(&self) -> Result<Value, Problem> {
        let (first, attachment) = self.first_of_hold().await?;
        Ok(self.hold(first, attachment).await?.to_value())
    }

    pub(crate) async fn capture_hold(&self, body: &[u8]) -> Result<Value, Problem> {
        self.continue_hold(parse(&NEW_CAPTURE, body)?, |given| {
            Ok(Request::Capture {
                amount: given.amount.get(),
                is_final: given.user_data_32 != 0,
            })
        })
        .await
    }

    pub(crate) async fn change_hold(&self, body: &[u8]) -> Result<Value, Problem> {
        let parsed = parse(&NEW_HOLD_CHANGE, body)?;
        // The record cannot distinguish a 0 from an omitted field, so look at the body's members.
        let members = decode::document::<Members<'_>>(body)?.0;
        let [has_amount, has_timeout] = ["amount", "timeout"]
            .map(|name| (members.iter()).any(|one| one.0 == name && one.1.get() != "null"));
        if !has_amount && !has_timeout {
            return Err(
                IMPLAUSIBLE.because("the body changes nothing; give `amount`, `timeout` or both")
            );
        }
        self.continue_hold(parsed, move |given| match given.amount.get() {
            u128::MAX => {
                Err(IMPLAUSIBLE.because("/amount: give the hold's new total, and not `max`"))
            }
            amount => Ok(Request::Change {
                amount: has_amount.then_some(amount),
                timeout: has_timeout.then_some(given.timeout.get()),
            }),
        })
        .await
    }

    /// Returns the pending transfer that created the hold in the request's path. The path may also name a later
    /// pending transfer of that hold.
    async fn first_of_hold(&self) -> Result<(Transfer, Attachment), Problem> {
        self.reserve(4 * DETAILED_ROW_BYTES + SUCCESSORS_MAX * ROW_BYTES)?;
        let id = self.admitted.parameters.options.id.get();
        let (named, attachment) = self.pending_transfer(id).await?;
        match attachment.hold_id.as_ref().and_then(|id| id.parse().ok()) {
            Some(id) => self.pending_transfer(id).await,
            None => Ok((named, attachment)),
        }
    }

    async fn pending_transfer(&self, id: u128) -> Result<(Transfer, Attachment), Problem> {
        let found = self.reader.lookup_holds(&[id]).await?;
        let hold = (found.into_iter()).find(|one| one.flags().has(TransferFlags::PENDING));
        let hold = hold.ok_or_else(|| self.unknown("hold"))?;
        let key = DetailKey::new(Subject::Transfer, id, hold.ledger.get());
        let read =
            (self.reader).details([key], |found| Some(Attachment::decode(&found.attachment)));
        Ok((hold, read.await?.remove(0).unwrap_or_default()))
    }

    async fn hold(&self, first: Transfer, attachment: Attachment) -> Result<Hold, Problem> {
        let lineage = lineages(&self.reader, &[first]).await?.remove(0);
        let ids = [&lineage.ended_by[..], &[lineage.newest]].concat();
        let mut rows = vec![first];
        if ids.len() > 1 {
            let client = self.reader.clone().reading_group_of(first.ledger.get());
            rows = client.lookup_transfers(&ids)?.await?;
        }
        let newest = rows.pop().filter(|_| rows.len() + 1 == ids.len());
        let (newest, state) = newest.zip(lineage.state).ok_or_else(lost)?;
        Ok(Hold {
            first,
            attachment,
            newest,
            state,
            endings: rows,
        })
    }

    /// Books a change or a capture. `request_of` gets the fields of the body, with the amount in the smallest unit.
    async fn continue_hold(
        &self,
        body: (Given, Parsed),
        request_of: impl FnOnce(&Transfer) -> Result<Request, Problem>,
    ) -> Result<Value, Problem> {
        let ((mut head, mut parsed), (first, attachment)) = (body, self.first_of_hold().await?);
        if first.flags().has(TransferFlags::CLOSING) {
            return Err(CONFLICT.because("this hold closes an account, so it can only be voided"));
        }
        view(&mut parsed.records)[0].ledger = first.ledger;
        let has_decimals = self.admitted.parameters.options.has_decimals();
        let scales = has_decimals.then_some(&*self.handler.scales);
        let amounts = extras::amounts(&self.reader, scales, &NEW_LEG, &mut parsed);
        amounts.await.map_err(in_body)?;
        let given = view(&mut parsed.records)[0];
        let (id, request) = (given.id.get(), request_of(&given)?);
        let _turn = self.handler.turns.take(first.id.get(), TURN_WAIT_MAX).await;
        loop {
            let hold = self.hold(first, attachment.clone()).await?;
            let chain = self.hold_chain(id, head.clone(), &hold, request)?;
            let conflict = match self.book_and_show(&chain).await {
                Err(problem) if *problem.kind == CONFLICT => problem,
                outcome => return outcome,
            };
            if conflict.detail != OVERTAKEN {
                // A repetition may give the id as a name where the first request gave a number, or the reverse.
                let earlier = request_note(&self.reader, id).await?;
                match earlier.filter(|note| note.name != head.attachment.name) {
                    Some(note) => head.attachment.name = note.name,
                    None => return Err(conflict),
                }
            }
        }
    }

    fn hold_chain(
        &self,
        id: u128,
        head: Given,
        hold: &Hold,
        request: Request,
    ) -> Result<Chain, Problem> {
        let legs = hold.legs(request, self.handler.clients.clock.wall());
        let mut chain = self.chain(id, head, legs, None)?;
        if let Some(details) = chain.details.get_mut(1) {
            (details.attachment, details.value_date) = (hold.attachment_in(id), 0);
        }
        let (own, hold_id) = (&chain.details[0], hold.first.id.get());
        let numbers = request
            .numbers()
            .into_iter()
            .chain([hold_id, own.value_date.into()]);
        let bytes = numbers
            .flat_map(u128::to_le_bytes)
            .chain(own.attachment.iter().copied());
        chain.note.hash = derived_id(REQUEST_NOTE, &Vec::from_iter(bytes));
        (chain.note.hold, chain.note.ledgers) = (Some(hold_id), vec![hold.first.ledger.get(); 2]);
        chain.may_be_overtaken = hold.state == HoldState::Open;
        let is_too_many = chain.legs.len() > 1 && hold.endings.len() >= SUCCESSORS_MAX;
        chain.obstacle = (is_too_many && chain.may_be_overtaken).then_some(TOO_MANY);
        Ok(chain)
    }
}
