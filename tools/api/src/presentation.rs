//! The forms of amounts, times and ids that a request may choose for its reply.
//!
//! Amounts, times and ids are recognized by the names of their JSON members. A record's values are converted while the
//! record is written. The reply of a resource is converted as a tree of values, before it is written.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};

use engine::LedgerClient;
use engine::region::{Region, RemoteScale};
use serde_json::Value;
use tables::notation;

use crate::handler::unsent;
use crate::problem::{IMPLAUSIBLE, Problem, UNAVAILABLE};
use crate::records::Options;

/// The value of `amounts`, `times` or `id_form` that selects the non-default form: decimals, ISO 8601 or UUIDs.
const CHOSEN: u32 = 2;

/// The type of a change whose amounts cannot be shown as decimals, and the name of the member that holds the
/// original change.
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
            "captured_amount" | "reserved_amount" => Some(Self::Amount),
            "expires_at" | "closed_through" | "changed_at" | "reopened_at" => Some(Self::Time),
            "captures" => Some(Self::Id),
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

/// A cache of ledgers' scales (numbers of decimal places). For a ledger of another region, it holds the scale that is
/// defined in that region.
#[derive(Default)]
pub(crate) struct Scales {
    /// Entries are never invalidated, because a stored scale never changes.
    known: Mutex<BTreeMap<u32, u8>>,
    /// The node's region and its cluster.
    region: Option<(Region, u64)>,
}

impl Scales {
    pub(crate) fn new(region: Option<(Region, u64)>) -> Self {
        Self {
            known: Mutex::default(),
            region,
        }
    }

    fn known(&self) -> MutexGuard<'_, BTreeMap<u32, u8>> {
        self.known.lock().unwrap_or_else(PoisonError::into_inner)
    }

    fn remote(&self, ledger: u32) -> RemoteScale {
        (self.region.as_ref()).map_or(RemoteScale::None, |(region, own)| {
            region.remote_scale(*own, ledger)
        })
    }

    pub(crate) async fn learn(
        &self,
        client: &LedgerClient,
        mut ledgers: Vec<u32>,
    ) -> Result<(), Problem> {
        ledgers.sort_unstable();
        ledgers.dedup();
        for &ledger in &ledgers {
            match self.remote(ledger) {
                RemoteScale::None => {}
                RemoteScale::Defined(scale) => _ = self.known().insert(ledger, scale),
                RemoteScale::Unknown => {
                    return Err(UNAVAILABLE.because(format!(
                        "amounts=decimal needs the scale of ledger {ledger}, which its region has not reported; repeat the request, or give amounts in the smallest unit"
                    )));
                }
            }
        }
        ledgers.retain(|ledger| *ledger != 0 && !self.known().contains_key(ledger));
        let found = client.ledger_definitions(&ledgers).await.map_err(unsent)?;
        for one in found.into_iter().flatten() {
            self.known().entry(one.ledger).or_insert(one.scale);
        }
        Ok(())
    }

    pub(crate) fn of(&self, ledger: u32) -> Result<u8, Problem> {
        self.known().get(&ledger).copied().ok_or_else(|| IMPLAUSIBLE.because(match ledger {
            0 => "amounts=decimal needs the ledger of each amount, and one has none that is known; name it".to_owned(),
            _ => format!("amounts=decimal needs the scale of ledger {ledger}; define it with  PUT /v1/ledgers/{ledger}"),
        }))
    }
}

/// The forms that a request has chosen, with the scales that its decimals need.
#[derive(Clone, Copy)]
pub(crate) struct Forms<'a> {
    pub(crate) scales: Option<&'a Scales>,
    has_iso_times: bool,
    has_uuids: bool,
}

impl Forms<'_> {
    /// Converts the string of a member with this name to the chosen form. Returns `None` if the string needs no change.
    pub(crate) fn apply(
        &self,
        name: &str,
        ledger: u32,
        text: &[u8],
    ) -> Result<Option<String>, Problem> {
        match Quantity::named(name).map(|quantity| (quantity, str::from_utf8(text))) {
            Some((quantity, Ok(text))) => self.apply_to(quantity, ledger, text),
            _ => Ok(None),
        }
    }

    fn apply_to(
        &self,
        quantity: Quantity,
        ledger: u32,
        text: &str,
    ) -> Result<Option<String>, Problem> {
        Ok(match (quantity, self.scales) {
            (Quantity::Amount, Some(scales)) => match scales.of(ledger) {
                // Zero is the same in every scale, so an empty account needs no scale.
                Err(_) if text == "0" => None,
                scale => Some(notation::to_decimal(text, scale?)),
            },
            (Quantity::Time, _) if self.has_iso_times && text != "0" => {
                text.parse().ok().map(notation::to_iso)
            }
            (Quantity::Id, _) if self.has_uuids => text.parse().ok().map(notation::to_uuid),
            _ => None,
        })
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

    /// Returns whether the request wants the plain records in its reply, with nothing added or converted.
    pub(crate) fn is_plain(&self) -> bool {
        self.details == 0 && ![self.amounts, self.times, self.id_form].contains(&CHOSEN.into())
    }

    /// Returns the forms that the request has chosen, or `None` if they are all the default ones.
    pub(crate) fn forms<'a>(&self, scales: &'a Scales) -> Option<Forms<'a>> {
        let is_any_chosen = [self.amounts, self.times, self.id_form].contains(&CHOSEN.into());
        is_any_chosen.then_some(Forms {
            scales: self.has_decimals().then_some(scales),
            has_iso_times: self.times == CHOSEN,
            has_uuids: self.id_form == CHOSEN,
        })
    }

    /// Converts the values in a resource's reply to the forms that the request has chosen.
    pub(crate) async fn present(
        &self,
        client: &LedgerClient,
        scales: &Scales,
        reply: &mut Value,
    ) -> Result<(), Problem> {
        let Some(forms) = self.forms(scales) else {
            return Ok(());
        };
        if self.has_decimals() {
            let mut ledgers = BTreeSet::new();
            visit(reply, 0, &mut |quantity, ledger, _| {
                ledgers.extend((quantity == Quantity::Amount).then_some(ledger));
            });
            scales.learn(client, Vec::from_iter(ledgers)).await?;
        }
        let mut outcome = Ok(());
        visit(
            reply,
            0,
            &mut |quantity, ledger, text| match forms.apply_to(quantity, ledger, text) {
                Ok(Some(chosen)) => *text = chosen,
                Ok(None) => {}
                Err(problem) => outcome = Err(problem),
            },
        );
        outcome
    }
}
