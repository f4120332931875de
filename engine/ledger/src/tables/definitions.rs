//! The definitions of ledgers (name, currency and scale). They stay in memory, because converting a decimal amount
//! needs the ledger's scale (its number of decimal places).
//!
//! From format level 7 on, a definition keeps its first currency. Only the ledger's own group can tell whether the
//! currency may be corrected, so readers take corrections from that group. This table's copy of a correction cannot be
//! verified, and is used only to validate later definitions.

use std::collections::BTreeMap;

use crate::records::details::LedgerDefinition;
use crate::records::status::PutStatus;

/// The maximum number of ledgers that can be defined.
const DEFINITIONS_MAX: usize = 100_000;

/// How to treat a new definition whose currency differs from the stored one.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(crate) enum OtherCurrency {
    Replaces,
    IsRefused,
    CopiesCorrection,
}

#[derive(Default)]
pub(crate) struct Definitions {
    /// The definitions, in the order in which their ledgers were first defined.
    pub(crate) all: Vec<LedgerDefinition>,
    positions: BTreeMap<u32, usize>,
    corrections: BTreeMap<u32, String>,
}

impl Definitions {
    pub(crate) fn find(&self, ledger: u32) -> Option<&LedgerDefinition> {
        self.all.get(*self.positions.get(&ledger)?)
    }

    pub(crate) fn put(
        &mut self,
        mut new: LedgerDefinition,
        keeps_scale: bool,
        other: OtherCurrency,
    ) -> PutStatus {
        let Some(known) = self.positions.get(&new.ledger).map(|at| &mut self.all[*at]) else {
            if self.positions.len() == DEFINITIONS_MAX {
                return PutStatus::Full;
            }
            self.positions.insert(new.ledger, self.all.len());
            self.all.push(new);
            return PutStatus::Created;
        };
        if keeps_scale && known.scale != new.scale {
            return PutStatus::ScaleMustNotChange;
        }
        let mut is_corrected = false;
        if other != OtherCurrency::Replaces && !known.currency.is_empty() {
            let given = std::mem::replace(&mut new.currency, known.currency.clone());
            is_corrected = given != *self.corrections.get(&new.ledger).unwrap_or(&new.currency);
            if is_corrected && (other == OtherCurrency::IsRefused || given.is_empty()) {
                return PutStatus::CurrencyMustNotChange;
            } else if is_corrected {
                self.corrections.insert(new.ledger, given);
            }
        }
        if *known == new && !is_corrected {
            return PutStatus::Exists;
        }
        *known = new;
        PutStatus::Created
    }

    /// Replaces the currency in a ledger's definition by its copied correction. The ledger must be known to have no
    /// accounts.
    pub(crate) fn accept_correction(&mut self, ledger: u32) {
        if let Some((currency, at)) =
            (self.corrections.remove(&ledger)).zip(self.positions.get(&ledger))
        {
            self.all[*at].currency = currency;
        }
    }

    /// Encodes all definitions. Each definition that has a correction is then encoded a second time, with the corrected
    /// currency.
    pub(crate) fn encode(&self) -> Vec<u8> {
        let mut bytes = Vec::from_iter(self.all.iter().flat_map(LedgerDefinition::encode));
        for (ledger, currency) in &self.corrections {
            let mut corrected = self.all[self.positions[ledger]].clone();
            corrected.currency.clone_from(currency);
            bytes.extend(corrected.encode());
        }
        bytes
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut table = Self::default();
        while !bytes.is_empty() {
            let one = LedgerDefinition::take(&mut bytes)?;
            if table.positions.contains_key(&one.ledger) {
                table.corrections.insert(one.ledger, one.currency);
            } else if table.put(one, true, OtherCurrency::IsRefused) != PutStatus::Created {
                return None;
            }
        }
        Some(table)
    }
}
