//! Tests the new cluster's compliance rules on the source's history, so that an import does not stop
//! halfway.

use engine::clock::SystemClock;
use ledger::change::ChangeEvent;
use rulebook::stored;
use rulebook::trial::{Refused, Trying};

use super::Arguments;
use crate::catalogue::cluster;
use crate::client::{Ledger, rules_if_readable};
use crate::failure::Failure;

/// The advice for an import that the rules do not allow.
pub(super) const LIFT_RULES: &str = "put a version without that rule, and run the import again; then put the \
    rule back, and add the present period to its total with  quorate rules try --counts";

/// A dry run of the active rules on the transfers that have not been imported yet.
#[derive(Default)]
pub(super) struct RulesTrial {
    trying: Option<Trying>,
    /// The timestamp up to which an earlier run may have imported transfers.
    known: u64,
    /// The first transfer that the rules would refuse, and the number of transfers that they would
    /// refuse.
    refused: Option<(Refused, u64)>,
}

impl RulesTrial {
    pub(super) fn begin(arguments: &Arguments, known: u64) -> Result<Self, Failure> {
        let mut client = arguments.nodes.client(arguments.timeout)?;
        let active = rules_if_readable(stored::active(&mut client), &arguments.nodes)?;
        Ok(Self {
            trying: active.in_force().map(Trying::new),
            known,
            refused: None,
        })
    }

    pub(super) fn take(&mut self, changes: &[ChangeEvent]) {
        let Some(trying) = &mut self.trying else {
            return;
        };
        let (now, new) = (
            SystemClock.wall(),
            changes.iter().filter(|one| one.timestamp > self.known),
        );
        for refused in new.filter_map(|change| trying.import(change, now)) {
            self.refused.get_or_insert((refused, 0)).1 += 1;
        }
    }

    /// Fails if the rules would refuse one of the transfers so far.
    pub(super) fn check(&self, target: &Ledger<'_>) -> Result<(), Failure> {
        let failure =
            |cause| Failure::new(&cluster::IMPORT_STOPPED, cause, target.addresses_text());
        let failure = self.first_refusal().map(failure);
        failure.map_or(Ok(()), |failure| {
            Err(failure.with_fix(vec![LIFT_RULES.to_owned()]))
        })
    }

    /// Says what the rules would refuse, if anything.
    pub(super) fn first_refusal(&self) -> Option<String> {
        let (
            Refused {
                id, rule, cause, ..
            },
            count,
        ) = self.refused.as_ref()?;
        Some(format!(
            "the rules of the new cluster would refuse {count} of the transfers, and imported ones count in the present period. \
             The first is transfer {id}, by rule {rule:?}: {cause}"
        ))
    }
}
