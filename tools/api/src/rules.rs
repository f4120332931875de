//! Serves the routes that concern a region's rules. They block, so they run on a separate thread.

use engine::Client;
use ledger::amendment::Amendment;
use ledger::customers::{Marked, MarkedFilter, Name, TotalUsage, TotalsFilter};
use rulebook::stored::ReadError;
use rulebook::{customers, explanation};
use serde_json::{Value, json};
use zerocopy::{FromBytes, IntoBytes};

use crate::clients::{unavailable, unread};
use crate::limits::memory_for;
use crate::problem::{NOT_FOUND, Problem};
use crate::records::{ID, MARK_FILTER};
use crate::routes::{Form, Route};

/// A page stops querying the groups once it has this many marked accounts and owners.
const PAGE_MIN: usize = 1_000;

/// Returns the memory charged for a read about the rules.
pub(crate) const fn memory(route: &Route) -> usize {
    memory_for(match route.form {
        // The last reply from a group may add 4,096 rows beyond `PAGE_MIN`.
        Form::Marked => 6 * PAGE_MIN,
        // Each of up to 512 rules has a total, which takes two rows as a tree of JSON values.
        Form::Totals { .. } => 1_024,
        // An explanation reads a version of the rules, and pages of the audit trail.
        _ => 4_096,
    })
}

/// Answers a read about the rules, and returns the JSON. `record` holds the request's parameters.
pub(crate) fn read(
    client: &mut Client,
    route: &Route,
    record: &[u8],
    now: u64,
) -> Result<Vec<u8>, Problem> {
    client
        .with_directory(|client, directory| {
            read_groups(client, directory.groups(), route, record, now)
        })
        .map_err(unread)?
}

fn read_groups(
    client: &mut Client,
    groups: u64,
    route: &Route,
    record: &[u8],
    now: u64,
) -> Result<Vec<u8>, Problem> {
    let reply = match route.form {
        Form::Marked => {
            let (name, after) = (&MARK_FILTER.fields[0], &MARK_FILTER.fields[1]);
            marked(client, groups, name.text(record), after.get(record) as u64)?
        }
        Form::Totals { is_of_owner } => {
            totals(client, groups, ID.fields[0].get(record), is_of_owner, now)?
        }
        _ => return explain(client, groups, ID.fields[0].get(record)),
    };
    Ok(reply.to_string().into_bytes())
}

fn unanswered(error: ReadError) -> Problem {
    match error {
        ReadError::Client(error) => unread(error),
        ReadError::Lost(_) => NOT_FOUND.because(error.to_string()),
        error => unavailable(error),
    }
}

/// Returns a page of the owners and accounts that have a mark, such as `frozen`. The upper half of a
/// cursor selects a table: 0 for the owners, or a group's number plus 1 for that group's accounts. The
/// lower half is a position in that table.
fn marked(client: &mut Client, groups: u64, name: &str, mut cursor: u64) -> Result<Value, Problem> {
    let mark = Name::new(name).expect("its field has that size");
    let (mut all, mut is_partial) = (Vec::new(), false);
    while cursor >> 32 <= groups && all.len() < PAGE_MIN {
        let (table, position) = (cursor >> 32, cursor as u32);
        let filter = MarkedFilter::new(mark, table == 0, position);
        let found = customers::marked_page(client, table.saturating_sub(1), &filter);
        let (page, found) = found.map_err(unanswered)?;
        if page.is_known == 0 && table == 0 {
            return Err(NOT_FOUND.because(format!(
                "no version of the rules has named the mark {name:?}"
            )));
        }
        all.extend(found);
        is_partial |= page.is_partial != 0;
        cursor = match page.next.get() {
            0 => (table + 1) << 32,
            next => table << 32 | u64::from(next),
        };
    }
    let one = |one: &Marked| match one.ledger.get() {
        0 => json!({ "type": "owner", "id": one.id.to_string() }),
        ledger => json!({ "type": "account", "id": one.id.to_string(), "ledger": ledger }),
    };
    let mut page = json!({ "marked": Vec::from_iter(all.iter().map(one)), "partial": is_partial });
    if cursor >> 32 <= groups {
        page["cursor"] = cursor.to_string().into();
    }
    Ok(page)
}

fn totals(
    client: &mut Client,
    groups: u64,
    id: u128,
    is_of_owner: bool,
    now: u64,
) -> Result<Value, Problem> {
    let filter = TotalsFilter::new(id, is_of_owner, now);
    let found = customers::totals(client, groups, &filter).map_err(unanswered)?;
    let found = found.ok_or_else(|| NOT_FOUND.because(format!("there is no account {id}")))?;
    let one = |one: &TotalUsage| {
        let mut usage = json!({
            "rule": one.rule.as_str(),
            "per": one.per(),
            "customer": one.customer.to_string(),
            "most": one.most.to_string(),
            "since": one.since.to_string(),
            "until": one.until.to_string(),
        });
        if let Some(both) = one.used_and_left() {
            [usage["used"], usage["left"]] = both.map(|value| value.to_string().into());
        }
        usage
    };
    Ok(found.iter().map(one).collect())
}

/// Returns a JSON list that explains each refusal of the event with this id.
fn explain(client: &mut Client, groups: u64, id: u128) -> Result<Vec<u8>, Problem> {
    let found = explanation::why(client, groups, id).map_err(unanswered)?;
    if found.is_empty() {
        let cause = format!("no rule and no missing right has refused an event with the id {id}");
        return Err(NOT_FOUND.because(cause));
    }
    Ok(serde_json::to_vec(&found).expect("memory takes any write"))
}

/// Sends amendments, and returns the bytes of their results.
pub(crate) fn amend(client: &mut Client, events: &[u8]) -> Result<Vec<u8>, Problem> {
    let events = <[Amendment]>::ref_from_bytes(events).expect("the route has these records");
    match client.amend_accounts(events) {
        Ok(results) => Ok(results.as_bytes().to_vec()),
        Err(error) => Err(crate::handler::outcome_unknown(&error.to_string())),
    }
}
