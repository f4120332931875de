//! `quorate cluster split --dry-run` says what a split would do, and changes nothing.

use std::fmt;
use std::time::Duration;

use ledger::filter::QueryFilter;
use serde::Serialize;
use zerocopy::FromZeros;

use super::{Pending, SplitArguments, is_done, ledgers_text, listed, listing, next_version};
use crate::answer::{Answer, SCHEMA_VERSION, formatted};
use crate::choices::Output;
use crate::client::Ledger;
use crate::failure::Failure;
use crate::membership_change::Survey;

#[derive(Serialize)]
struct SplitPlan {
    schema_version: u32,
    dry_run: bool,
    /// The split, or `None` if the ledgers have been split off already.
    split: Option<Pending>,
    /// The ledgers that were given as single numbers and have no accounts. Such a number may be a typo, whereas a range
    /// usually includes ledgers for later use.
    without_accounts: Vec<u32>,
    /// The reason why the search for accounts has ended early. This is not an error, because an operator may lack the
    /// right to read accounts.
    unchecked_because: Option<String>,
}

pub(super) fn split(
    arguments: &SplitArguments,
    timeout: Duration,
    output: Output,
) -> Result<Answer, Failure> {
    let (nodes, ledgers) = (&arguments.nodes, listed(&arguments.ledgers));
    let survey = Survey::take(nodes)?;
    let directory = listing(nodes, &mut nodes.client(timeout)?)?.published;
    let split = match is_done(&directory, &ledgers, None) {
        true => None,
        false => Pending::of(&next_version(
            nodes, &survey, &directory, &ledgers, None, timeout,
        )?),
    };
    let books = Ledger::connect(nodes, timeout)?;
    let mut singles = arguments.ledgers.clone();
    singles.retain(|range| range.start() == range.end());
    let mut without_accounts = Vec::new();
    let searched = listed(&singles).into_iter().try_for_each(|ledger| {
        let mut filter = QueryFilter::new_zeroed();
        (filter.ledger, filter.limit) = (ledger.into(), 1.into());
        let found = books.request(|client| client.query_accounts(&filter))?;
        without_accounts.extend(found.is_empty().then_some(ledger));
        Ok::<(), Failure>(())
    });
    let plan = SplitPlan {
        schema_version: SCHEMA_VERSION,
        dry_run: true,
        split,
        without_accounts,
        unchecked_because: searched.err().map(|failure| failure.cause().to_owned()),
    };
    Ok(Answer::done(formatted(output, &plan, ToString::to_string)))
}

impl fmt::Display for SplitPlan {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.split {
            Some(Pending { from, to, ledgers }) => {
                let ledgers = ledgers_text(ledgers);
                writeln!(
                    f,
                    "Group {from} would give the ledgers {ledgers} to the new group {to}."
                )?;
            }
            None => writeln!(f, "These ledgers have been split off already.")?,
        }
        if !self.without_accounts.is_empty() {
            let ledgers = ledgers_text(&self.without_accounts);
            writeln!(
                f,
                "No accounts were found in the ledgers {ledgers}; check these numbers."
            )?;
        }
        if let Some(cause) = &self.unchecked_because {
            writeln!(f, "The ledgers were not all checked for accounts: {cause}")?;
        }
        Ok(())
    }
}
