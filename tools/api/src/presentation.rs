//! Rewrites the amounts, times and ids of a reply in the forms that its request has chosen.
//!
//! It works on the finished JSON and recognizes values by their names, so a request that chooses nothing pays nothing.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};

use engine::LedgerClient;
use serde_json::{Value, json};
use tables::notation;

use crate::handler::unsent;
use crate::problem::{IMPLAUSIBLE, Problem};
use crate::records::Options;

/// The value that `amounts`, `times` or `id_form` has if the request chooses the form that is not the default:
/// decimals, ISO 8601 or UUIDs.
const CHOSEN: u32 = 2;

/// The type of a change that wraps one whose amounts cannot be decimals, and the name of that member.
pub(crate) const UNSCALED: &str = "unscaled";

/// The kinds of value that have two forms.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum Quantity {
    Amount,
    Time,
    Id,
}

impl Quantity {
    /// Returns what the member with this name holds in a reply.
    pub(crate) fn named(name: &str) -> Option<Self> {
        match name {
            "amount" | "reversed_amount" | "balance" | "available" | "credit_limit"
            | "opening_balance" | "closing_balance" | "lowest_balance" | "highest_balance"
            | "debit" | "credit" => Some(Self::Amount),
            "debits_pending" | "debits_posted" | "debits_reserved" | "credits_pending"
            | "credits_posted" | "credits_reserved" => Some(Self::Amount),
            "timestamp" | "timestamp_first" | "timestamp_last" | "changed" | "next"
            | "value_date" | "ended_at" => Some(Self::Time),
            "id" | "user_data_128" | "ended_by" | "reverses" | "reversed_by" | "reversals" => {
                Some(Self::Id)
            }
            _ => name.ends_with("_id").then_some(Self::Id),
        }
    }
}

/// The scales of the ledgers that requests have needed. A scale never changes.
#[derive(Default)]
pub(crate) struct Scales(Mutex<BTreeMap<u32, u8>>);

impl Scales {
    fn known(&self) -> MutexGuard<'_, BTreeMap<u32, u8>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(crate) async fn learn(
        &self,
        client: &LedgerClient,
        mut ledgers: Vec<u32>,
    ) -> Result<(), Problem> {
        ledgers.sort_unstable();
        ledgers.dedup();
        ledgers.retain(|ledger| *ledger != 0 && !self.known().contains_key(ledger));
        let found = client.ledger_definitions(&ledgers).await.map_err(unsent)?;
        self.known().extend(
            found
                .into_iter()
                .flatten()
                .map(|one| (one.ledger, one.scale)),
        );
        Ok(())
    }

    pub(crate) fn of(&self, ledger: u32) -> Result<u8, Problem> {
        self.known().get(&ledger).copied().ok_or_else(|| IMPLAUSIBLE.because(match ledger {
            0 => "amounts=decimal needs the ledger of each amount, and one has none that is known; name it".to_owned(),
            _ => format!("amounts=decimal needs the scale of ledger {ledger}; define it with  PUT /v1/ledgers/{ledger}"),
        }))
    }
}

/// Calls `each` for every amount, time and id, with the ledger of the innermost object that names one.
fn visit(value: &mut Value, ledger: u32, each: &mut dyn FnMut(Quantity, u32, &mut String)) {
    let ledger = value["ledger"].as_u64().map_or(ledger, |own| own as u32);
    match value {
        Value::Array(all) => all.iter_mut().for_each(|one| visit(one, ledger, each)),
        Value::Object(members) => {
            for (name, member) in members {
                match (Quantity::named(name), member) {
                    (Some(quantity), Value::String(text)) => each(quantity, ledger, text),
                    (Some(quantity), Value::Array(all)) => {
                        for one in all {
                            if let Value::String(text) = one {
                                each(quantity, ledger, text);
                            }
                        }
                    }
                    (_, other) => visit(other, ledger, each),
                }
            }
        }
        _ => {}
    }
}

impl Options {
    pub(crate) fn has_decimals(&self) -> bool {
        self.amounts == CHOSEN
    }

    /// Returns whether the request wants its reply as the ledger's records give it.
    pub(crate) fn is_plain(&self) -> bool {
        self.details == 0 && ![self.amounts, self.times, self.id_form].contains(&CHOSEN.into())
    }

    pub(crate) async fn present(
        &self,
        client: &LedgerClient,
        scales: &Scales,
        reply: &mut Value,
    ) -> Result<(), Problem> {
        self.learn_scales(client, scales, reply).await?;
        self.rewrite(scales, reply)
    }

    /// Acts as [`Self::present`] for a change. One with an amount that has no scale must neither stop the stream nor
    /// be taken for a decimal, so it is wrapped in a change of a type of its own.
    pub(crate) async fn present_change(
        &self,
        client: &LedgerClient,
        scales: &Scales,
        change: &mut Value,
    ) -> Result<(), Problem> {
        if self.learn_scales(client, scales, change).await? {
            return self.rewrite(scales, change);
        }
        let mut in_units = *self;
        in_units.amounts.set(0);
        in_units.rewrite(scales, change)?;
        let inner = change.take();
        *change = json!({ "type": UNSCALED, "group": inner["group"] });
        change[UNSCALED] = inner;
        Ok(())
    }

    /// Looks up the scales that the reply's amounts need, and returns whether all of them exist.
    async fn learn_scales(
        &self,
        client: &LedgerClient,
        scales: &Scales,
        reply: &mut Value,
    ) -> Result<bool, Problem> {
        if !self.has_decimals() {
            return Ok(true);
        }
        let mut needs = BTreeMap::<u32, bool>::new();
        visit(reply, 0, &mut |quantity, ledger, text| {
            if quantity == Quantity::Amount {
                *needs.entry(ledger).or_default() |= text != "0";
            }
        });
        scales
            .learn(client, needs.keys().copied().collect())
            .await?;
        let known = scales.known();
        Ok((needs.iter()).all(|(ledger, is_needed)| !is_needed || known.contains_key(ledger)))
    }

    fn rewrite(&self, scales: &Scales, reply: &mut Value) -> Result<(), Problem> {
        let mut outcome = Ok(());
        visit(
            reply,
            0,
            &mut |quantity, ledger, text| match (quantity, text.parse::<u128>()) {
                (Quantity::Amount, _) if self.has_decimals() => match scales.of(ledger) {
                    Ok(scale) => *text = notation::to_decimal(text, scale),
                    // Nothing is nothing in every scale, so an empty account needs none.
                    Err(_) if text == "0" => {}
                    Err(problem) => outcome = Err(problem),
                },
                (Quantity::Time, Ok(time @ 1..)) if self.times == CHOSEN => {
                    *text = notation::to_iso(time as u64)
                }
                (Quantity::Id, Ok(id)) if self.id_form == CHOSEN => *text = notation::to_uuid(id),
                _ => {}
            },
        );
        outcome
    }
}
