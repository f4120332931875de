//! The definitions of ledgers. They stay in memory, because a payment in decimals needs its ledger's scale.

use std::collections::BTreeMap;

use crate::records::details::LedgerDefinition;
use crate::records::status::PutStatus;

/// The most ledgers that can be defined.
const DEFINITIONS_MAX: usize = 100_000;

#[derive(Default)]
pub(crate) struct Definitions {
    /// The definitions, in the order in which their ledgers were first defined.
    pub(crate) all: Vec<LedgerDefinition>,
    positions: BTreeMap<u32, usize>,
}

impl Definitions {
    pub(crate) fn find(&self, ledger: u32) -> Option<&LedgerDefinition> {
        self.all.get(*self.positions.get(&ledger)?)
    }

    pub(crate) fn put(
        &mut self,
        new: LedgerDefinition,
        keeps_scale: bool,
        keeps_currency: bool,
    ) -> PutStatus {
        let is_redenominated = |known: &LedgerDefinition| {
            keeps_currency && !known.currency.is_empty() && known.currency != new.currency
        };
        match self.positions.get(&new.ledger).map(|at| &mut self.all[*at]) {
            Some(known) if *known == new => return PutStatus::Exists,
            Some(known) if keeps_scale && known.scale != new.scale => {
                return PutStatus::ScaleMustNotChange;
            }
            Some(known) if is_redenominated(known) => return PutStatus::CurrencyMustNotChange,
            Some(known) => *known = new,
            None if self.positions.len() == DEFINITIONS_MAX => return PutStatus::Full,
            None => {
                self.positions.insert(new.ledger, self.all.len());
                self.all.push(new);
            }
        }
        PutStatus::Created
    }

    pub(crate) fn encode(&self) -> Vec<u8> {
        self.all.iter().flat_map(LedgerDefinition::encode).collect()
    }

    pub(crate) fn decode(mut bytes: &[u8]) -> Option<Self> {
        let mut table = Self::default();
        while !bytes.is_empty() {
            (table.put(LedgerDefinition::take(&mut bytes)?, true, false) == PutStatus::Created)
                .then_some(())?;
        }
        Some(table)
    }
}
